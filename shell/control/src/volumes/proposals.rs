//! Batches the proposals of this host's segment owners, and the reports of freed copies.
//!
//! A host shutdown, a takeover or a volume deletion affects many segments at once. Queued commands are
//! combined into one proposal, so hundreds of segments need only a few consensus rounds.

use crate::Shared;
use futures::future::BoxFuture;
use holdfast_cluster::{Command, CommandError, CommandResult, CopyCommand, SingleCommand, SingleResult};
use holdfast_consensus::ProposeError;
use holdfast_engine::Input;
use holdfast_types::{SegmentCommand, SegmentCommandResult};
use std::sync::Arc;
use tokio::sync::mpsc;

/// Maximum number of commands per proposal. A full batch is far below the size limit for proposals.
const MAX_BATCH: usize = 256;
/// The same for freed copies. Each proposal makes every host copy and compare all tombstones, so a large volume must need
/// only a few.
const MAX_FREED_BATCH: usize = holdfast_cluster::MAX_BATCH;

/// A request ID for matching the reply, and an owner's command.
pub type Proposal = (u64, SegmentCommand);

/// Proposes queued commands in batches. Several batches may be in flight at once. Reordering them is safe,
/// because each command is a compare-and-set.
pub async fn run(
    shared: Arc<Shared>,
    mut proposals: mpsc::UnboundedReceiver<Proposal>,
) -> anyhow::Result<()> {
    let mut together = Vec::new();
    while proposals.recv_many(&mut together, MAX_BATCH).await > 0 {
        let (batch, shared, delay) =
            (std::mem::take(&mut together), shared.clone(), shared.control.proposal_delay());
        let answered = tokio::spawn(async move {
            let control = shared.control.clone();
            let propose = move |command| -> BoxFuture<'static, Result<CommandResult, ProposeError>> {
                let control = control.clone();
                Box::pin(async move { control.propose(command).await })
            };
            for (number, result) in propose_batch(batch, propose).await {
                shared.data.input(Input::Proposed { number, result });
            }
        });
        // Owners repeat their commands. On slow system disks, a batch for each repetition would crowd out all others.
        _ = tokio::time::timeout(delay, answered).await;
    }
    Ok(())
}

/// Reports copies that were freed on this host's disks to the control plane.
pub async fn run_freed(
    shared: Arc<Shared>,
    mut freed: mpsc::UnboundedReceiver<CopyCommand>,
) -> anyhow::Result<()> {
    let mut together = Vec::new();
    while freed.recv_many(&mut together, MAX_FREED_BATCH).await > 0 {
        let commands = together.drain(..).map(SingleCommand::Copy);
        // Only warn on failure. Copies whose report is lost are freed again when their disk is next opened.
        if let Err(error) = shared.propose_until_done(Command::Batch(commands.collect())).await {
            tracing::warn!(%error, "cannot report freed copies to the control plane");
        }
    }
    Ok(())
}

async fn propose_batch(
    batch: Vec<Proposal>,
    propose: impl Fn(Command) -> BoxFuture<'static, Result<CommandResult, ProposeError>>,
) -> Vec<(u64, SegmentCommandResult)> {
    let (numbers, commands): (Vec<u64>, Vec<SingleCommand>) =
        batch.into_iter().map(|(number, command)| (number, SingleCommand::Segment(command))).unzip();
    let results = match propose(Command::Batch(commands)).await {
        Ok(CommandResult::Batch(results)) if results.len() == numbers.len() => {
            results.into_iter().map(segment_result).collect()
        }
        Ok(_) | Err(ProposeError::Rejected(_) | ProposeError::TooLong { .. }) => {
            vec![SegmentCommandResult::Refused; numbers.len()]
        }
        Err(ProposeError::Unavailable | ProposeError::Unknown) => {
            vec![SegmentCommandResult::Unknown; numbers.len()]
        }
    };
    numbers.into_iter().zip(results).collect()
}

fn segment_result(result: Result<SingleResult, CommandError>) -> SegmentCommandResult {
    match result {
        Ok(SingleResult::Segment(result)) => result,
        Ok(_) | Err(_) => SegmentCommandResult::Refused,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{Epoch, LogPosition, SegmentKey};

    #[test]
    fn the_freed_copies_of_a_large_volume_need_few_proposals_and_each_fits() {
        use holdfast_types::{DiskId, SegmentId, VolumeId};

        let segment = SegmentId { volume: VolumeId(u64::MAX), index: 65_535 };
        let segment = SegmentKey { segment, ..SegmentKey::default() };
        let freed = CopyCommand::Freed { segment, disk: DiskId(u128::MAX), map_version: u64::MAX };
        let batch = Command::Batch(vec![SingleCommand::Copy(freed); MAX_FREED_BATCH]);

        let mut limit = vec![0; 256 << 10];
        postcard::to_slice(&batch, &mut limit).expect("the control plane accepts this size");
        const { assert!(65_536 / MAX_FREED_BATCH <= 16) };
    }

    fn batch() -> Vec<Proposal> {
        let (segment, tail) = (SegmentKey::default(), LogPosition::ZERO);
        (7..9).map(|n| (n, SegmentCommand::Activated { segment, epoch: Epoch(n), tail })).collect()
    }

    async fn answers(said: Result<CommandResult, ProposeError>) -> Vec<(u64, SegmentCommandResult)> {
        let propose = move |command: Command| -> BoxFuture<'static, Result<CommandResult, ProposeError>> {
            assert!(matches!(command, Command::Batch(commands) if commands.len() == 2));
            let said = said.clone();
            Box::pin(async move { said })
        };
        propose_batch(batch(), propose).await
    }

    #[tokio::test]
    async fn each_command_of_a_batch_gets_its_own_answer() {
        let stale = SegmentCommandResult::Stale { granted: Epoch(9) };
        let each = [stale.clone(), SegmentCommandResult::Done].map(|r| Ok(SingleResult::Segment(r)));
        let said = Ok(CommandResult::Batch(each.to_vec()));
        assert_eq!(answers(said).await, [(7, stale), (8, SegmentCommandResult::Done)]);
    }

    #[tokio::test]
    async fn without_control_every_command_of_a_batch_is_unknown() {
        use SegmentCommandResult::{Refused, Unknown};
        assert_eq!(answers(Err(ProposeError::Unavailable)).await, [(7, Unknown), (8, Unknown)]);
        assert_eq!(answers(Ok(CommandResult::Done)).await, [(7, Refused), (8, Refused)]);
    }
}
