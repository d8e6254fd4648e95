//! All integration tests of the crate in one binary. Each additional binary would link the library and
//! compile its generic code again.

mod across_hosts;
mod break_ins;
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
mod first_rows;
mod first_screen;
mod headlines;
mod healthy;
mod holdfast_logs;
mod incident;
mod journal;
mod nul_runs;
mod own_rules;
mod pack;
mod poor_input;
mod programs;
mod real;
mod selection;
mod shapes;
mod synth;
