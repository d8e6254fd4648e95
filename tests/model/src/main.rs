//! A model checker for the rules that keep data safe. `segment` models the replication of one segment as
//! described in `docs/replication.md`. `vm` models the fencing of a VM's disk, and `reservations` that of SCSI
//! initiators. This crate is independent of the rest of the project.
//!
//! Exit codes:
//! - 0: all results are as expected.
//! - 1: the rules allow data loss, or omitting a rule causes none.
//! - 2: the command line is invalid.

mod explore;
mod options;
mod reservations;
mod segment;
mod vm;

use clap::Parser;
use explore::Explored;
use options::{Command, Exploration, Options};
use segment::mutants::MUTANTS;
use segment::search::{self, End};
use std::fmt::Display;
use std::io::{self, Write};
use std::process::ExitCode;
use std::time::{Duration, Instant};

fn main() -> ExitCode {
    let mut out = std::io::stdout().lock();
    let is_good = match Command::parse() {
        Command::Segment(Exploration::Suite) => suite(&mut out),
        Command::Segment(Exploration::Dfs(options)) => every_state(&options, &mut out),
        Command::Segment(Exploration::Walk(options)) => walks(&options, &mut out),
        Command::Vm => each_rule(&vm::RULES, vm::explore, &mut out),
        Command::Reservations { changes } => {
            each_rule(&reservations::RULES, |rule| reservations::explore(changes, rule), &mut out)
        }
    };
    match is_good {
        Ok(true) => ExitCode::SUCCESS,
        // `Err` means that writing to stdout failed because its reader has gone, so fail without a message.
        Ok(false) | Err(_) => ExitCode::FAILURE,
    }
}

fn print_counterexample(
    out: &mut impl Write,
    steps: &[impl Display],
    fault: &impl Display,
) -> io::Result<()> {
    for step in steps {
        writeln!(out, "    {step}")?;
    }
    writeln!(out, "    => {fault}")
}

/// Omits each replication rule in turn. Returns true if every omission has a counterexample.
fn suite(out: &mut impl Write) -> io::Result<bool> {
    let mut is_good = true;
    for mutant in MUTANTS {
        writeln!(out, "{} (breaks {}):", mutant.name, mutant.rule)?;
        match mutant.find() {
            Some(found) => print_counterexample(out, &found.steps, &found.fault)?,
            None => {
                is_good = false;
                writeln!(out, "    NOT FOUND")?;
            }
        }
    }
    Ok(is_good)
}

fn every_state(options: &Options, out: &mut impl Write) -> io::Result<bool> {
    let within = Duration::from_secs(options.seconds);
    let explored = search::explore(&options.bounds, options.rules(), options.states, within);
    let end = match &explored.end {
        End::Complete => "complete, no fault".to_owned(),
        End::Stopped => "not complete, no fault so far".to_owned(),
        End::Fault(fault) => fault.to_string(),
    };
    writeln!(out, "{} states, {} transitions: {end}", explored.states, explored.transitions)?;
    Ok(!matches!(explored.end, End::Fault(_)))
}

fn walks(options: &Options, out: &mut impl Write) -> io::Result<bool> {
    let began = Instant::now();
    let within = Duration::from_secs(options.seconds);
    let mut seed = options.seed;
    let mut steps = 0;
    while began.elapsed() < within {
        match search::walk(&options.bounds, options.rules(), seed) {
            Ok(taken) => steps += taken,
            Err(found) => {
                writeln!(out, "seed {seed}:")?;
                print_counterexample(out, &found.steps, &found.fault)?;
                return Ok(false);
            }
        }
        seed = seed.wrapping_add(1);
    }
    writeln!(out, "{} walks, {steps} steps: no fault", seed.wrapping_sub(options.seed))?;
    Ok(true)
}

/// Explores a model, first with all rules and then with each rule omitted.
fn each_rule<Rule: Copy, Step: Display, Fault: Display>(
    rules: &[(Rule, &str)],
    explore: impl Fn(Option<Rule>) -> Explored<Step, Fault>,
    out: &mut impl Write,
) -> io::Result<bool> {
    let all = explore(None);
    writeln!(out, "all rules: {} states", all.states)?;
    let mut is_good = all.fault.is_none();
    if let Some((steps, fault)) = &all.fault {
        print_counterexample(out, steps, fault)?;
    }
    for &(rule, without) in rules {
        writeln!(out, "{without}:")?;
        match explore(Some(rule)).fault {
            Some((steps, fault)) => print_counterexample(out, &steps, &fault)?,
            None => {
                is_good = false;
                writeln!(out, "    NOT FOUND")?;
            }
        }
    }
    Ok(is_good)
}
