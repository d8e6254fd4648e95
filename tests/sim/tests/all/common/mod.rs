//! Helpers shared by the simulator tests.

use holdfast_sim::run::Summary;
use holdfast_sim::{Options, run_seed};
use std::ops::Range;

/// Environment variable that `./x sim` sets to run every seed of each test.
const SEARCH: &str = "HOLDFAST_SIM_SEARCH";

/// Returns true if every seed of each test should run.
pub fn runs_all_seeds() -> bool {
    std::env::var_os(SEARCH).is_some()
}

/// Returns all seeds under `./x sim`. Otherwise returns the first twenty-fifth, to keep the normal test suite
/// fast.
pub fn seeds(all: Range<u64>) -> Range<u64> {
    let few = (all.end - all.start).div_ceil(25);
    if runs_all_seeds() { all } else { all.start..all.end.min(all.start + few) }
}

/// Runs the [`seeds`], and then further seeds of `all` until a rare situation has occurred. A fixed seed would not do,
/// because any change in the order of events moves the situation to other seeds.
pub fn run_until(
    all: Range<u64>,
    options: impl Fn(u64) -> Options,
    is_met: impl Fn(&Summary) -> bool,
) -> Vec<Summary> {
    let usual = seeds(all.clone());
    let mut summaries = Vec::new();
    for seed in all {
        if usual.contains(&seed) || !summaries.iter().any(&is_met) {
            summaries.push(run(&options(seed)));
        }
    }
    summaries
}

/// Asserts that the tested situation occurred at least `least` times. With only a few seeds,
/// it must occur at least once, so that a fault injection that stops working is noticed.
pub fn assert_happened(what: &str, count: u64, least: u64) {
    let least = if runs_all_seeds() { least } else { 1 };
    assert!(count >= least, "{what}: {count} times, and not {least}");
}

/// Runs one seed. Panics with the trace on failure.
pub fn run(options: &Options) -> Summary {
    match run_seed(options) {
        Ok(summary) => summary,
        Err(report) => panic!("{}\n{report}\n{options:?}", report.trace.join("\n")),
    }
}
