//! Runs the simulator. `cargo run -p holdfast-sim -- --help` lists the options.
#![forbid(unsafe_code)]

use clap::Parser;
use holdfast_sim::options::CommandLine;
use holdfast_sim::{agents, run_seed};
use std::process::ExitCode;
use std::time::Instant;

fn main() -> ExitCode {
    let line = CommandLine::parse();
    let (mut failed, mut total) = (0_u64, 0_u64);
    let started = Instant::now();
    let has_time = |_: &u64| line.seconds.is_none_or(|limit| started.elapsed().as_secs() < limit);
    for seed in line.seeds().take_while(has_time) {
        total += 1;
        let options = line.options(seed);
        let result = match line.agents {
            true => agents::run(seed, options.verbose).map(|counts| format!("{counts:?}")),
            false => run_seed(&options).map(|summary| summary.to_string()),
        };
        match result {
            Ok(summary) => println!("seed {seed}: {summary}"),
            Err(report) => {
                failed += 1;
                if !options.verbose {
                    report.trace.iter().for_each(|line| println!("{line}"));
                }
                println!("{options:?}\nFAILED {report}");
            }
        }
    }
    println!("{total} runs, {failed} failed");
    if failed > 0 { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}
