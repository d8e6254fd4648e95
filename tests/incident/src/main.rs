//! `./x incident`: replays the incident of `examples/incident` on Holdfast, narrates it, and checks the outcome.
//!
//! `story` has the steps, `site` the simulated hosts, and `sandbox` keeps both away from the real machine.

mod guests;
mod narrator;
mod sandbox;
mod site;
mod story;
mod table;

use clap::{Parser, value_parser};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// Replay the incident of January 2016 on Holdfast
#[derive(Parser)]
#[command(bin_name = "./x incident")]
struct Arguments {
    /// Number of hosts
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = value_parser!(u8).range(3..=7))]
    hosts: u8,
    /// Duration of the storage network's failure; it lasts at least until cron's next minute
    #[arg(long, value_name = "SECONDS", default_value_t = 120)]
    outage: u16,
    /// Save the logs of all hosts in this tar.gz file, also after a failure
    #[arg(long, value_name = "FILE")]
    logs: Option<PathBuf>,
}

fn main() -> ExitCode {
    let Arguments { hosts, outage, logs } = Arguments::parse();
    sandbox::run(logs, || story::play(hosts.into(), Duration::from_secs(outage.into())))
}
