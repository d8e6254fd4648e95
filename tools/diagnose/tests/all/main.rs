//! All integration tests of the crate in one binary. Each additional binary would link the library and
//! compile its generic code again.

mod across_hosts;
mod browser;
mod bundles;
mod cli;
mod clocks;
mod collect;
mod collected;
mod common;
mod crashed;
mod decides;
mod fence_timing;
mod field_notes;
mod first_screen;
mod healthy;
mod holdfast_logs;
mod journal;
mod nul_runs;
mod poor_input;
mod programs;
mod real;
mod shapes;
