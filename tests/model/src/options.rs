//! Command-line parsing: the commands, their options and the allowed ranges.

use crate::segment::mutants::MUTANTS;
use crate::segment::rules::{Bounds, Rules};
use crate::segment::state::{MAX_EPOCHS, MAX_WRITES};
use std::str::FromStr;

pub const USAGE: &str = "\
Explores models of the rules that keep data safe (docs/replication.md).

  holdfast-model segment suite    leave out each rule of a segment's replication: what is lost then
  holdfast-model segment dfs      visit every state within the bounds
  holdfast-model segment walk     follow random histories within the bounds
  holdfast-model vm               who may write to a virtual machine's disk: all rules, and each left out

Bounds of dfs and walk:
  --epochs N         epochs that control grants, 1 to 7 (dfs: 3, walk: 7)
  --writes N         different writes of clients, 0 to 6 (dfs: 2, walk: 4)
  --crashes N        daemons that crash and start again (dfs: 1, walk: 4)
  --wipes N          disks that come back empty (0)
  --leases           owners read under leases
  --releases         owners read under leases, and may release them
  --shared-host      copies A and B are on two disks of one host, each with its own engine
  --single-copies    control also grants sets of one copy
  --change NAME      leave a rule out, by its name in the suite; may be given several times
  --seconds N        stop after that time (60)
  --states N         dfs: stop after so many states, some 20 bytes of memory for each (50000000)
  --seed N           walk: the first history (1)

Exit: 0 as it should be, 1 something is lost that should not be, or nothing where it should, 2 bad input.
";

/// The action that the command line requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    Help,
    Suite,
    Segment(Exploration, Options),
    Vm,
}

/// The search strategy: exhaustive, or random walks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exploration {
    EveryState,
    Walks,
}

/// The model to explore, and the limits of the search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    pub bounds: Bounds,
    pub rules: Rules,
    pub seconds: u64,
    pub states: usize,
    pub seed: u64,
}

/// Parses the arguments, excluding the program name. The error is a sentence fragment.
pub fn parse(arguments: &[String]) -> Result<Command, String> {
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    if words.iter().any(|word| ["--help", "-h"].contains(word)) {
        return Ok(Command::Help);
    }
    match words.as_slice() {
        ["segment", "suite"] => Ok(Command::Suite),
        ["vm"] => Ok(Command::Vm),
        ["segment", "dfs", rest @ ..] => {
            let bounds = Bounds { epochs: 3, writes: 2, crashes: 1, ..Bounds::default() };
            Ok(Command::Segment(Exploration::EveryState, options(bounds, rest)?))
        }
        ["segment", "walk", rest @ ..] => {
            let bounds = Bounds { epochs: 7, writes: 4, crashes: 4, ..Bounds::default() };
            Ok(Command::Segment(Exploration::Walks, options(bounds, rest)?))
        }
        [] => Err("nothing to do".to_owned()),
        [first, ..] => Err(format!("{first:?} and what follows is no command")),
    }
}

fn options(bounds: Bounds, words: &[&str]) -> Result<Options, String> {
    let mut options = Options { bounds, rules: Rules::default(), seconds: 60, states: 50_000_000, seed: 1 };
    let mut words = words.iter().copied();
    while let Some(name) = words.next() {
        let mut value = || words.next().ok_or_else(|| format!("{name} lacks its value"));
        match name {
            "--leases" => options.bounds.leases = true,
            "--releases" => (options.bounds.leases, options.bounds.releases) = (true, true),
            "--shared-host" => options.bounds.shared_host = true,
            "--single-copies" => options.bounds.single_copies = true,
            "--epochs" => options.bounds.epochs = number(name, value()?, 1, MAX_EPOCHS)?,
            "--writes" => options.bounds.writes = number(name, value()?, 0, MAX_WRITES)?,
            // Limit these counts to 31, because `fingerprint` packs each into five bits.
            "--crashes" => options.bounds.crashes = number(name, value()?, 0, 31)?,
            "--wipes" => options.bounds.wipes = number(name, value()?, 0, 31)?,
            "--seconds" => options.seconds = number(name, value()?, 1, 1_000_000)?,
            "--states" => options.states = number(name, value()?, 1, 10_000_000_000)?,
            "--seed" => options.seed = number(name, value()?, 0, u64::MAX)?,
            "--change" => {
                let change = value()?;
                let mutant = MUTANTS.iter().find(|mutant| mutant.name == change);
                let mutant = mutant.ok_or_else(|| format!("the suite has no {change:?}"))?;
                options.rules = options.rules.with(mutant.change);
            }
            _ => return Err(format!("{name:?} is no option here")),
        }
    }
    Ok(options)
}

fn number<N: FromStr + PartialOrd + std::fmt::Display>(
    name: &str,
    value: &str,
    least: N,
    most: N,
) -> Result<N, String> {
    let number = value.parse().ok().filter(|number| *number >= least && *number <= most);
    number.ok_or_else(|| format!("{name} takes a number from {least} to {most}, not {value:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Command, String> {
        parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn bounds_are_parsed_and_oversized_ones_are_refused() {
        let Ok(Command::Segment(Exploration::EveryState, options)) =
            parsed("segment dfs --epochs 2 --writes 1 --leases")
        else {
            panic!("it is a command");
        };
        let expected = Bounds { epochs: 2, writes: 1, crashes: 1, leases: true, ..Bounds::default() };
        assert_eq!(options.bounds, expected);
        assert_eq!(
            parsed("segment dfs --epochs 8").unwrap_err(),
            "--epochs takes a number from 1 to 7, not \"8\""
        );
    }

    #[test]
    fn invalid_options_are_refused_with_a_reason() {
        for line in ["", "segment", "disk", "vm all", "segment dfs --epochs", "segment walk --change x"] {
            assert!(parsed(line).is_err(), "{line}");
        }
    }
}
