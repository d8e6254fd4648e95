//! A batch of commands proposed by the leader, and the outcome of that batch.

use crate::vms::PlannedStart;
use alloc::{string::String, vec::Vec};
use holdfast_cluster::{
    BlockedSegment, CommandResult, Replacement, SingleCommand, SingleResult, Unplaced, VmCommand,
};
use holdfast_types::{HostId, SegmentCommandResult};

/// The commands for one batch, plus the problems that no command can currently solve.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// The commands to propose, in order.
    pub commands: Vec<SingleCommand>,
    /// Hosts that the batch marks as down.
    pub down: Vec<HostId>,
    /// The hosts of `down` whose only fault is that they send no heartbeats.
    pub silent: Vec<HostId>,
    /// Hosts that the batch marks as up.
    pub up: Vec<HostId>,
    /// Copies that the batch replaces or starts to move.
    pub replacements: Vec<Replacement>,
    /// Segments with too few reachable copies.
    pub waiting: Vec<BlockedSegment>,
    /// True if more segments need grants than one batch holds. `waiting` may then be incomplete.
    pub is_partial: bool,
    /// Lost copies for which no replacement disk is available.
    pub unplaced: Vec<Unplaced>,
    /// VMs that the batch starts.
    pub starts: Vec<PlannedStart>,
    /// The deletions that the batch makes because a disk is short of space, each with a description.
    pub reclaimed: Vec<(SingleCommand, String)>,
    /// The step that improves the placement of VMs, with its command.
    pub mover: Option<(SingleCommand, crate::MoverStep)>,
}

/// The changes that took effect when the control plane applied a decision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DecisionOutcome {
    /// Number of accepted grants.
    pub grants: usize,
    /// The accepted replacements of lost copies.
    pub replaced: Vec<Replacement>,
    /// The VMs that were assigned a new process.
    pub started: Vec<PlannedStart>,
    /// The descriptions of the accepted deletions that free space.
    pub reclaimed: Vec<String>,
    pub mover: Option<crate::MoverStep>,
}

impl Decision {
    /// Derives the outcome from the control plane's result for the batch.
    ///
    /// The outcome has the parts of this decision whose commands were accepted. The mover is the planner that migrates
    /// running VMs for rules and for balance.
    pub fn outcome(&self, result: &CommandResult) -> DecisionOutcome {
        let results: &[_] = match result {
            CommandResult::Batch(results) => results,
            _ => &[],
        };

        let mut outcome = DecisionOutcome::default();
        for (command, result) in self.commands.iter().zip(results) {
            if let Some((planned, step)) = &self.mover
                && planned == command
                && result.is_ok()
            {
                outcome.mover = Some(step.clone());
            }

            match (command, result) {
                (command @ (SingleCommand::Snapshot(_) | SingleCommand::Bin(_)), Ok(_)) => {
                    let found = self.reclaimed.iter().find(|(other, _)| other == command);
                    outcome.reclaimed.extend(found.map(|(_, description)| description.clone()));
                }
                (SingleCommand::Vm(VmCommand::Start { .. }), Ok(_)) => {
                    let start = self.starts.iter().find(|start| start.command == *command);
                    outcome.started.extend(start.cloned());
                }
                // Epoch grants and replacements of copies have the same kind of result.
                (command, Ok(SingleResult::Segment(SegmentCommandResult::Done))) => {
                    if matches!(command, SingleCommand::Segment(_)) {
                        outcome.grants += 1;
                    }
                    let replacement = self.replacements.iter().find(|planned| planned.command == *command);
                    outcome.replaced.extend(replacement.cloned());
                }
                _ => {}
            }
        }

        outcome
    }
}
