//! `holdfast recording`.

use crate::failure::Failure;
use crate::global::Context;
use crate::{output, value};
use clap::Args;
use holdfast_api::why::format_utc;
use holdfast_recorder::{Record, records};
use std::path::PathBuf;

/// Time span shown before and after the time given with `--at`, or around the last record by default.
const WINDOW_MS: u64 = 60_000;

/// Show a flight recorder file, which records a host's state every second; no daemon is needed
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast recording /var/lib/holdfast/recorder.ring
  holdfast recording from-the-dead-host.ring --at 03:12
  holdfast --json recording recorder.ring | jq -c 'select(.data.Kernel)'

Shows the last recorded minute, or one minute before and after the given time.")]
pub struct Recording {
    /// The `recorder.ring` file in a host's data directory, or a copy of it
    file: PathBuf,
    /// Show records around this time, in UTC
    #[arg(long, value_name = "TIME", value_parser = value::time)]
    at: Option<u64>,
}

impl Recording {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let ring = std::fs::read(&self.file).map_err(|source| Failure::File { path: self.file, source })?;
        let Some(around) = self.at.or_else(|| records(&ring).last().map(|record| record.at_ms)) else {
            return output::line("This file contains no records.");
        };
        for record in records(&ring).filter(|record| record.at_ms.abs_diff(around) <= WINDOW_MS) {
            match context.json() {
                true => output::json_line(&record)?,
                false => output::line(&text(&record))?,
            }
        }
        Ok(())
    }
}

fn text(record: &Record) -> String {
    output::printable(&format!("{}  {:?}", format_utc(record.at_ms), record.data))
}
