//! The command line of the simulator of whole clusters. Each history runs in a process and a sandbox of its own.

use anyhow::{Context, Result};
use clap::{Parser, Subcommand};
use holdfast_cluster_sim::faults::Fault;
use holdfast_cluster_sim::history::{self, Plot};
use holdfast_cluster_sim::{operations, sandbox};
use nix::sys::resource::{UsageWho, getrusage};
use parking_lot::Mutex;
use rustix::thread::CpuSet;
use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime};

/// Number of histories between two lines of progress.
const PROGRESS_INTERVAL: u32 = 20;
/// A search loses domains in one of this many histories, which cost more than the others. It shares no factor with the
/// number of layouts.
const DOMAINS_INTERVAL: u64 = 13;

/// Plays histories on a simulated cluster of real Holdfast daemons. It needs root.
///
/// HOLDFAST_BIN names the program under test. The default is the holdfast beside this program.
#[derive(Parser)]
struct Options {
    #[command(subcommand)]
    task: Task,
    /// Copy the logs and the data directories of the hosts into this folder at the end.
    #[arg(long, global = true, value_name = "FOLDER")]
    keep: Option<PathBuf>,
    /// Write a line for each system call to this file.
    #[arg(long, global = true, value_name = "FILE")]
    trace: Option<PathBuf>,
}

#[derive(Subcommand)]
enum Task {
    /// Play and print the random history of a seed.
    Seed { seed: u64 },
    /// Play and print the random history of a seed in which whole racks or rooms fail.
    Domains { seed: u64 },
    /// Play random histories on all cores, and print those that fail.
    Search {
        #[arg(long, default_value_t = 2)]
        minutes: u64,
        /// The first seed. The default comes from the clock.
        #[arg(long)]
        from: Option<u64>,
        /// Play only histories in which whole racks or rooms fail.
        #[arg(long)]
        domains: bool,
    },
    /// Interrupt an operation after each of its proposals. Without a name, do so for all, and print those that fail.
    Interrupt {
        operation: Option<String>,
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Inflict a single fault, and check that `holdfast why` names it. Without a name, do so for all, and print those that
    /// fail.
    Explain {
        fault: Option<String>,
        /// The seed also chooses the host: 1 hits the first one, which leads.
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Play each operation once, and check that they use the whole API.
    Tour,
    /// Play a fixed history.
    Script { script: history::Script },
}

fn main() -> ExitCode {
    match run(&Options::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            println!("FAILED {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Returns true if every history has passed.
fn run(options: &Options) -> Result<bool> {
    let operations = operations::all();
    match &options.task {
        Task::Seed { seed } => play(options, *seed, &Plot::Random),
        Task::Domains { seed } => play(options, *seed, &Plot::Domains),
        Task::Script { script } => play(options, 1, &Plot::Script(*script)),
        Task::Tour => play(options, 1, &Plot::Tour),
        Task::Interrupt { operation: Some(name), seed } => {
            let names = Vec::from_iter(operations.iter().map(|(_, operation)| operation.name)).join(", ");
            let found = operations.into_iter().find(|(_, operation)| operation.name == name);
            let (theme, operation) =
                found.with_context(|| format!("{name} is none of the operations {names}"))?;
            play(options, *seed, &Plot::Interruptions(theme, operation))
        }
        Task::Interrupt { operation: None, seed } => play_all(
            operations.iter().map(|(_, operation)| format!("interrupt {} --seed {seed}", operation.name)),
        ),
        Task::Explain { fault: Some(name), seed } => {
            let names = Vec::from_iter(Fault::all().map(|(_, name)| name)).join(", ");
            let found = Fault::all().find(|(_, known)| known == name);
            let (fault, _) = found.with_context(|| format!("{name} is none of the faults {names}"))?;
            play(options, *seed, &Plot::Explanation(fault))
        }
        Task::Explain { fault: None, seed } => {
            play_all(Fault::all().map(|(_, name)| format!("explain {name} --seed {seed}")))
        }
        Task::Search { minutes, from, domains } => {
            let first = from.unwrap_or(SystemTime::UNIX_EPOCH.elapsed()?.as_micros() as u64);
            let end = Instant::now() + Duration::from_secs(minutes * 60);
            let family = |seed| if *domains || seed % DOMAINS_INTERVAL == 0 { "domains" } else { "seed" };
            let seeds = (first..).take_while(|_| Instant::now() < end);
            play_all(seeds.map(|seed| format!("{} {seed}", family(seed))))
        }
    }
}

fn play(options: &Options, seed: u64, plot: &Plot) -> Result<bool> {
    if !sandbox::is_inside() {
        return Ok(sandbox::command()?.args(std::env::args_os().skip(1)).status()?.success());
    }

    let beside = std::env::current_exe()?.with_file_name("holdfast");
    sandbox::furnish(&std::env::var_os("HOLDFAST_BIN").map_or(beside, PathBuf::from))?;
    let trace = options.trace.as_ref().map(std::fs::File::create).transpose()?;
    let result = history::play(
        seed,
        plot,
        trace.map(|file| Box::new(std::io::LineWriter::new(file)) as Box<dyn Write>),
    );

    if let Some(folder) = &options.keep {
        sandbox::copy_out(folder)?;
    }
    result.map(|()| true)
}

/// Runs this program with each of these lines of arguments, on all cores that it may use.
fn play_all(lines: impl Iterator<Item = String> + Send) -> Result<bool> {
    let lines = &Mutex::new(lines);
    let allowed = rustix::thread::sched_getaffinity(None)?;
    let (results, outputs) = std::sync::mpsc::channel();
    let mut played = 0;
    let mut failed = 0;
    let mut counts = BTreeMap::<String, u32>::new();

    std::thread::scope(|threads| {
        for core in (0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core)) {
            let results = results.clone();
            let play = move |line: String| {
                sandbox::stay_on(core)?;
                anyhow::Ok((sandbox::command()?.args(line.split(' ')).output()?, line))
            };
            threads.spawn(move || {
                std::iter::from_fn(|| lines.lock().next()).all(|line| results.send(play(line)).is_ok())
            });
        }
        drop(results);

        for result in outputs {
            let (output, line) = result?;
            played += 1;
            let text = String::from_utf8_lossy(&output.stdout);
            for events in text.lines().filter_map(|line| line.strip_prefix(history::COUNTED)) {
                *counts.entry(events.into()).or_default() += 1;
            }

            if !output.status.success() {
                failed += 1;
                std::io::stdout().write_all(&[output.stdout, output.stderr].concat())?;
                println!("Repeat it with: holdfast-cluster-sim {line}\n");
            }
            if played % PROGRESS_INTERVAL == 0 || !output.status.success() {
                print_totals(played, failed)?;
            }
        }

        for (events, count) in counts {
            println!("{count:6} {events}");
        }
        print_totals(played, failed).map(|()| failed == 0)
    })
}

fn print_totals(played: u32, failed: u32) -> Result<()> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    let seconds = (usage.user_time() + usage.system_time()).tv_sec();
    println!("{played} histories have taken {seconds} processor seconds, and {failed} have failed.");
    Ok(())
}
