//! Command-line parsing: the commands and their options.

use crate::reservations::MAX_CHANGES;
use crate::segment::mutants::MUTANTS;
use crate::segment::rules::{Bounds, Mutation, Rules};
use clap::{Args, Parser, Subcommand, value_parser};

/// Explores models of the rules that keep data safe (docs/replication.md)
#[derive(Debug, Parser)]
pub enum Command {
    /// Explore the replication of one segment
    #[command(subcommand)]
    Segment(Exploration),
    /// Explore who may write to a VM's disk, with all rules and without each
    Vm,
    /// Explore how reservations fence an initiator, with all rules and without each
    Reservations {
        /// The number of changes to the cluster map
        #[arg(long, default_value_t = 4, value_parser = value_parser!(u8).range(3..=MAX_CHANGES as i64))]
        changes: u8,
    },
}

/// The search strategy.
#[derive(Debug, Subcommand)]
pub enum Exploration {
    /// Leave out each rule, and show what is lost then
    Suite,
    /// Visit every state within the bounds
    Dfs(Options),
    /// Follow random histories within the bounds
    #[command(mut_arg("epochs", |it| it.default_value("7")), mut_arg("writes", |it| it.default_value("4")))]
    #[command(mut_arg("crashes", |it| it.default_value("4")))]
    Walk(Options),
}

/// The model to explore, and the limits of the search.
#[derive(Debug, Args)]
pub struct Options {
    #[command(flatten)]
    pub bounds: Bounds,
    /// Leave out a rule, by its name in the suite; may be repeated
    #[arg(long, value_name = "NAME", value_parser = mutation)]
    change: Vec<Mutation>,
    /// Stop after this time
    #[arg(long, default_value_t = 60)]
    pub seconds: u64,
    /// Stop dfs after this many states, each of which takes about 20 bytes
    #[arg(long, default_value_t = 50_000_000)]
    pub states: usize,
    /// The first history of a walk
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
}

impl Options {
    pub fn rules(&self) -> Rules {
        self.change.iter().copied().fold(Rules::default(), Rules::with)
    }
}

fn mutation(name: &str) -> Result<Mutation, &'static str> {
    MUTANTS.iter().find(|it| it.name == name).map(|it| it.change).ok_or("`segment suite` prints the names")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Command, clap::Error> {
        Command::try_parse_from(["model"].into_iter().chain(line.split_whitespace()))
    }

    #[test]
    fn bounds_are_parsed_and_oversized_ones_are_refused() {
        let Ok(Command::Segment(Exploration::Dfs(options))) =
            parsed("segment dfs --epochs 2 --writes 1 --leases")
        else {
            panic!("it is a command");
        };
        let expected = Bounds { epochs: 2, writes: 1, crashes: 1, leases: true, ..Bounds::default() };
        assert_eq!(options.bounds, expected);
        assert!(parsed("segment dfs --epochs 8").unwrap_err().to_string().contains("1..=7"));
        let Ok(Command::Segment(Exploration::Walk(Options { bounds, .. }))) =
            parsed("segment walk --releases")
        else {
            panic!("it is a command")
        };
        assert_eq!((bounds.epochs, bounds.leases), (7, true));
    }

    #[test]
    fn invalid_options_are_refused_with_a_reason() {
        for line in ["", "segment", "disk", "vm all", "segment dfs --epochs", "segment walk --change x"] {
            assert!(parsed(line).is_err(), "{line}");
        }
    }
}
