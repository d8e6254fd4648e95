//! `holdfast recording`.

use crate::value;
use clap::Args;
use std::path::PathBuf;

/// Show a flight recorder file, which records a host's state every second; no daemon is needed
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast recording /var/lib/holdfast/recorder.ring
  holdfast recording from-the-dead-host.ring --at 03:12
  holdfast --json recording recorder.ring | jq -c 'select(.data.Kernel)'

Shows the last recorded minute, or one minute before and after the given time.")]
pub struct Recording {
    /// The `recorder.ring` file in a host's data directory, or a copy of it
    pub file: PathBuf,
    /// Show records around this time, in UTC
    #[arg(long, value_name = "TIME", value_parser = value::time)]
    pub at: Option<u64>,
}
