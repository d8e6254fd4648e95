//! What the leader proposes in one batch, and what came of it.

use crate::vms::PlannedStart;
use alloc::vec::Vec;
use holdfast_cluster::{
    BlockedSegment, CommandResult, Format, Replacement, SingleCommand, SingleResult, Unplaced,
};
use holdfast_types::{NodeId, SegmentCommandResult};

/// Commands for one batch, and why there are no others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// To be proposed, in this order.
    pub commands: Vec<SingleCommand>,
    /// Nodes that these commands call down.
    pub down: Vec<NodeId>,
    /// Nodes that they call up.
    pub up: Vec<NodeId>,
    /// Lost copies that they place anew.
    pub replacements: Vec<Replacement>,
    /// Segments with too few copies in reach.
    pub waiting: Vec<BlockedSegment>,
    /// Lost copies that no disk can take over.
    pub unplaced: Vec<Unplaced>,
    /// Virtual machines that these commands start.
    pub starts: Vec<PlannedStart>,
}

/// What a decision changed, once control applied it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DecisionOutcome {
    /// How many segments were granted anew.
    pub grants: usize,
    /// The copies that were placed anew.
    pub replaced: Vec<Replacement>,
    /// The format that the cluster has from now on.
    pub raised: Option<Format>,
    /// The virtual machines that were given a process.
    pub started: Vec<PlannedStart>,
}

impl Decision {
    /// What came of it, by control's answer to the batch.
    pub fn outcome(&self, result: &CommandResult) -> DecisionOutcome {
        let results: &[_] = match result {
            CommandResult::Batch(results) => results,
            _ => &[],
        };
        let mut outcome = DecisionOutcome::default();
        for (command, result) in self.commands.iter().zip(results) {
            match (command, result) {
                (SingleCommand::RaiseFormat { to }, Ok(_)) => outcome.raised = Some(*to),
                (SingleCommand::StartVm { .. }, Ok(_)) => {
                    outcome
                        .started
                        .extend(self.starts.iter().find(|start| start.command == *command).cloned());
                }
                (command, Ok(SingleResult::Segment(SegmentCommandResult::Done))) => {
                    outcome.grants += usize::from(matches!(command, SingleCommand::Segment(_)));
                    outcome
                        .replaced
                        .extend(self.replacements.iter().find(|r| r.command == *command).cloned());
                }
                _ => {}
            }
        }
        outcome
    }
}
