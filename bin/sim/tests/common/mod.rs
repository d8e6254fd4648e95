//! What the tests have in common.

use holdfast_sim::run::Summary;
use holdfast_sim::{Options, run_seed};
use std::ops::Range;

/// Set by `./x sim`, which searches: every seed of each test runs.
const SEARCH: &str = "HOLDFAST_SIM_SEARCH";

/// Whether every seed of each test runs.
pub fn runs_all_seeds() -> bool {
    std::env::var_os(SEARCH).is_some()
}

/// The seeds of a test under `./x sim`; otherwise one in fifteen, the first ones: what a run of every test of the tree has time for.
pub fn seeds(all: Range<u64>) -> Range<u64> {
    let few = (all.end - all.start).div_ceil(15);
    if runs_all_seeds() { all } else { all.start..all.end.min(all.start + few) }
}

/// What a test is about happened at least so often in all of its runs. A few of them tell nothing about that.
pub fn assert_happened(what: &str, count: u64, least: u64) {
    assert!(count >= least || !runs_all_seeds(), "{what}: {count} times, and not {least}");
}

/// Nothing may fail.
pub fn run(options: &Options) -> Summary {
    match run_seed(options) {
        Ok(summary) => summary,
        Err(report) => panic!("{}\n{report}\n{options:?}", report.trace.join("\n")),
    }
}
