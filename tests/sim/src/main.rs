//! Runs the simulator. `cargo run --bin holdfast-sim -- --help` lists the options.
#![forbid(unsafe_code)]

use clap::Parser;
use holdfast_sim::options::{CommandLine, FIRST_SMALL_SEED};
use holdfast_sim::run_seed;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

/// The runs of one invocation, on all its threads.
struct Runs {
    line: CommandLine,
    total: AtomicU64,
    failed: AtomicU64,
}

/// Consecutive seeds of one size.
struct Series {
    next_seed: AtomicU64,
    spent_us: AtomicU64,
}

impl Runs {
    /// Runs seeds on all cores until `limit` has passed. Large and small worlds each get half of the time.
    fn search(&self, limit: Duration) {
        let first = self.line.seeds().start;
        let small = (self.line.mixed && first < FIRST_SMALL_SEED).then(|| first + FIRST_SMALL_SEED);
        let starts = [first].into_iter().chain(small);
        let all: Vec<Series> =
            starts.map(|seed| Series { next_seed: seed.into(), spent_us: 0.into() }).collect();

        let started = Instant::now();
        let work = || {
            while started.elapsed() < limit
                && let Some(series) = all.iter().min_by_key(|series| series.spent_us.load(Relaxed))
            {
                let began = Instant::now();
                self.run(series.next_seed.fetch_add(1, Relaxed));
                series.spent_us.fetch_add(began.elapsed().as_micros() as u64, Relaxed);
            }
        };
        thread::scope(|scope| {
            for _ in 1..thread::available_parallelism().map_or(1, usize::from) {
                scope.spawn(work);
            }
            work();
        });
    }

    /// Runs one seed, and prints its result in one piece.
    fn run(&self, seed: u64) {
        let options = self.line.options(seed);
        let result = run_seed(&options);

        self.total.fetch_add(1, Relaxed);
        match result {
            Ok(summary) => println!("seed {seed}: {summary}"),
            Err(report) => {
                self.failed.fetch_add(1, Relaxed);
                let trace = if options.verbose { String::new() } else { report.trace.join("\n") };
                println!("{trace}\n{options:?}\nFAILED {report}");
            }
        }
    }
}

fn main() -> ExitCode {
    let runs = Runs { line: CommandLine::parse(), total: 0.into(), failed: 0.into() };
    match runs.line.seconds {
        Some(seconds) => runs.search(Duration::from_secs(seconds)),
        None => runs.line.seeds().for_each(|seed| runs.run(seed)),
    }

    let failed = runs.failed.into_inner();
    println!("{} runs, {failed} failed", runs.total.into_inner());
    if failed > 0 { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}
