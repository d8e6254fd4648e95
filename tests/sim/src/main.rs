//! Runs the simulator.
//!
//! ```text
//! cargo run -p holdfast-sim -- --seed N [--steps M] [--hosts 1|3|5] [--disks 1..4] [--shards 1..3] [--faults crash,partition,pause,hang,slow,bitflip,control,disconnect,gone,move,stop,volumes,lost,fail,unreadable,add,abort,vms,away,nospace,blackout,lastcopy,evacuate,balance,snapshots,rollbacks,shardpause,link,flood,droppedwrite,copies|none]
//! cargo run -p holdfast-sim -- --seeds A..B ...
//! ```
//!
//! - `--verbose` prints the trace during the run.
//! - `--disks-lie` makes disks acknowledge before they flush, which must fail the run.
//! - `--small-disks` uses disks that occasionally fill up.
//! - `--discards` makes clients also zero whole extents and segments.
//! - `--wide` makes clients use more extents than a disk has pages.
//! - `--nearly-full` adds to `--wide` smaller disks, and clients that fill extents and trim most of each.
//! - `--one-checksum` makes clients write blocks that all have the same checksum.
//! - `--mixed` derives the cluster, the workload and the faults from each seed.
//! - `--agents` simulates the VM agents instead of the storage. It takes only seeds and `--verbose`.
//! - `--seconds N` runs consecutive seeds for this long.
//!
//! The exit status is 1 if a run failed and 2 for an invalid command line.
#![forbid(unsafe_code)]

use holdfast_sim::{Options, agents, options, run_seed};
use std::process::ExitCode;
use std::time::Instant;

fn main() -> ExitCode {
    let line = match options::parse(std::env::args().skip(1)) {
        Ok(line) => line,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::from(2);
        }
    };
    let (mut failed, mut total) = (0_u64, 0_u64);
    let started = Instant::now();
    let has_time = |_: &u64| line.seconds.is_none_or(|limit| started.elapsed().as_secs() < limit);
    for seed in (line.options.seed..line.end).take_while(has_time) {
        total += 1;
        let options = match line.mixed {
            true => Options { verbose: line.options.verbose, ..Options::mixed(seed) },
            false => Options { seed, ..line.options.clone() },
        };
        let result = match line.agents {
            true => agents::run(seed, options.verbose).map(|counts| format!("{counts:?}")),
            false => run_seed(&options).map(|summary| summary.to_string()),
        };
        match result {
            Ok(summary) => println!("seed {seed}: {summary}"),
            Err(report) => {
                failed += 1;
                if !line.options.verbose {
                    report.trace.iter().for_each(|line| println!("{line}"));
                }
                println!("{options:?}\nFAILED {report}");
            }
        }
    }
    println!("{total} runs, {failed} failed");
    if failed > 0 { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}
