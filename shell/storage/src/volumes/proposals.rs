//! Batches the proposals of this host's segment owners, and the reports of freed copies.
//!
//! A host shutdown, a takeover or a volume deletion affects many segments at once. Queued commands are
//! combined into one proposal, so hundreds of segments need only a few consensus rounds.
//!
//! Grants that add a copy have their own queue. A returning host brings one for each of its copies, and each starts a new
//! epoch. The clients of a segment wait until that epoch is active, so its activation must not wait behind the other grants.

use futures::future::BoxFuture;
use holdfast_cluster::{Command, CommandError, CommandResult, CopyCommand, SingleCommand, SingleResult};
use holdfast_consensus::ProposeError;
use holdfast_engine::Input;
use holdfast_host::Shared;
use holdfast_types::{GrantReason, SegmentCommand, SegmentCommandResult, SegmentKey};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// Maximum number of commands per proposal. A full batch is far below the size limit for proposals.
const MAX_BATCH: usize = 256;
/// Maximum number of freed copies per proposal. Each proposal makes every host copy and compare all tombstones, so a large
/// volume must need only a few proposals.
const MAX_FREED_BATCH: usize = holdfast_cluster::MAX_BATCH;
/// Time after which an unanswered batch of additions no longer holds up the next one. Slow system disks extend it.
const ADDITIONS_PATIENCE: Duration = Duration::from_secs(1);

/// A request ID for matching the reply, and an owner's command.
pub type Proposal = (u64, SegmentCommand);

/// The queues of the owners' commands.
pub struct Queues {
    /// The input of [`run`].
    pub prompt: mpsc::UnboundedSender<Proposal>,
    /// The input of [`run_additions`].
    pub additions: mpsc::UnboundedSender<Proposal>,
}

impl Queues {
    pub fn push(&self, number: u64, command: SegmentCommand) {
        let is_addition = matches!(command, SegmentCommand::Grant { reason: GrantReason::Add, .. });
        let queue = if is_addition { &self.additions } else { &self.prompt };
        // The receiving tasks live as long as the daemon, so the send cannot fail.
        _ = queue.send((number, command));
    }
}

/// The additions that wait for a batch, at most one for each segment.
#[derive(Default)]
struct Backlog {
    order: VecDeque<SegmentKey>,
    latest: BTreeMap<SegmentKey, Proposal>,
}

impl Backlog {
    /// Queues a proposal. If it replaces an earlier proposal, returns the number of the earlier one.
    fn push(&mut self, (number, command): Proposal) -> Option<u64> {
        let (SegmentCommand::Grant { segment, .. } | SegmentCommand::Activated { segment, .. }) = command;
        let replaced = self.latest.insert(segment, (number, command));
        if replaced.is_none() {
            self.order.push_back(segment);
        }
        replaced.map(|(number, _)| number)
    }

    fn take_batch(&mut self) -> Vec<Proposal> {
        let count = self.order.len().min(MAX_BATCH);
        self.order.drain(..count).filter_map(|segment| self.latest.remove(&segment)).collect()
    }
}

/// Proposes queued commands in batches. Several batches may be in flight at once. Reordering them is safe,
/// because each command is a compare-and-set.
pub async fn run(
    shared: Arc<Shared>,
    mut proposals: mpsc::UnboundedReceiver<Proposal>,
) -> anyhow::Result<()> {
    let mut together = Vec::new();
    while proposals.recv_many(&mut together, MAX_BATCH).await > 0 {
        let delay = shared.control.proposal_delay();
        let answered = spawn_batch(shared.clone(), std::mem::take(&mut together));
        // Owners repeat their commands. On slow system disks, a batch for each repetition would crowd out all others.
        _ = tokio::time::timeout(delay, answered).await;
    }
    Ok(())
}

/// Proposes the grants that add copies. Only one batch is in flight, because the control plane's log keeps the order of
/// arrival. Any other command thus waits for at most one such batch of each host.
pub async fn run_additions(
    shared: Arc<Shared>,
    additions: mpsc::UnboundedReceiver<Proposal>,
) -> anyhow::Result<()> {
    let submit = |batch: Vec<Proposal>| {
        let patience = ADDITIONS_PATIENCE + shared.control.proposal_delay();
        tokio::time::timeout(patience, spawn_batch(shared.clone(), batch))
    };
    let give_up =
        |number: u64| shared.data.input(Input::Proposed { number, result: SegmentCommandResult::Unknown });

    submit_in_turns(additions, submit, give_up).await;
    Ok(())
}

/// Submits one batch after the other. An owner repeats an unanswered command under a new number, and the earlier number is
/// then given up. The repetitions could otherwise arrive faster than a long queue shrinks.
async fn submit_in_turns<F: Future>(
    mut additions: mpsc::UnboundedReceiver<Proposal>,
    mut submit: impl FnMut(Vec<Proposal>) -> F,
    mut give_up: impl FnMut(u64),
) {
    let mut backlog = Backlog::default();
    while let Some(first) = additions.recv().await {
        backlog.push(first);

        while !backlog.order.is_empty() {
            while let Ok(addition) = additions.try_recv() {
                if let Some(replaced) = backlog.push(addition) {
                    give_up(replaced);
                }
            }
            submit(backlog.take_batch()).await;
        }
    }
}

/// Starts a task that proposes the batch, and passes the results to the owners.
fn spawn_batch(shared: Arc<Shared>, batch: Vec<Proposal>) -> JoinHandle<()> {
    tokio::spawn(async move {
        let control = shared.control.clone();
        let propose = move |command| -> BoxFuture<'static, Result<CommandResult, ProposeError>> {
            let control = control.clone();
            Box::pin(async move { control.propose(command).await })
        };
        for (number, result) in propose_batch(batch, propose).await {
            shared.data.input(Input::Proposed { number, result });
        }
    })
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
    use futures::FutureExt;
    use holdfast_types::{Epoch, HostId, LogPosition, ProcessIncarnation, SegmentId, VolumeId};

    fn grant(index: u64, reason: GrantReason) -> SegmentCommand {
        let segment = SegmentId { volume: VolumeId(1), index: index as u32 };
        SegmentCommand::Grant {
            segment: SegmentKey { segment, ..SegmentKey::default() },
            expect: Epoch(1),
            owner: HostId(1),
            owner_incarnation: ProcessIncarnation(1),
            set: Vec::new(),
            reason,
        }
    }

    #[test]
    fn an_activation_or_a_drop_waits_behind_one_batch_of_a_returning_host() {
        const SEGMENTS: u64 = 16_384;
        let (prompt, mut prompt_queue) = mpsc::unbounded_channel();
        let (additions, additions_queue) = mpsc::unbounded_channel();
        let queues = Queues { prompt, additions };

        (0..SEGMENTS).for_each(|index| queues.push(index, grant(index, GrantReason::Add)));
        let segment = SegmentKey::default();
        queues
            .push(SEGMENTS, SegmentCommand::Activated { segment, epoch: Epoch(2), tail: LogPosition::ZERO });
        queues.push(SEGMENTS + 1, grant(SEGMENTS, GrantReason::Drop));

        let mut in_flight = 0;
        let never_answer = |batch: Vec<Proposal>| {
            in_flight += batch.len();
            std::future::pending::<()>()
        };
        assert_eq!(submit_in_turns(additions_queue, never_answer, |_| {}).now_or_never(), None);
        assert_eq!(in_flight, MAX_BATCH);

        let prompt = std::iter::from_fn(|| prompt_queue.try_recv().ok()).map(|(number, _)| number);
        assert_eq!(Vec::from_iter(prompt), [SEGMENTS, SEGMENTS + 1]);
    }

    #[test]
    fn a_repeated_addition_keeps_its_place_and_is_proposed_once() {
        const SEGMENTS: u64 = 1000;
        let (additions, queue) = mpsc::unbounded_channel();
        for number in 0..SEGMENTS {
            additions.send((number, grant(number, GrantReason::Add))).expect("the queue is open");
        }
        additions.send((SEGMENTS, grant(0, GrantReason::Add))).expect("the queue is open");
        drop(additions);

        let mut submitted: Vec<u64> = Vec::new();
        let mut given_up: Vec<u64> = Vec::new();
        let answer = |batch: Vec<Proposal>| {
            submitted.extend(batch.into_iter().map(|(number, _)| number));
            std::future::ready(())
        };
        assert_eq!(submit_in_turns(queue, answer, |number| given_up.push(number)).now_or_never(), Some(()));

        assert_eq!(submitted, Vec::from_iter(std::iter::once(SEGMENTS).chain(1..SEGMENTS)));
        assert_eq!(given_up, [0]);
    }

    #[test]
    fn the_freed_copies_of_a_large_volume_need_few_proposals_and_each_fits() {
        use holdfast_types::DiskId;

        let segment = SegmentId { volume: VolumeId(u64::MAX), index: 65_535 };
        let segment = SegmentKey { segment, ..SegmentKey::default() };
        let freed = CopyCommand::Freed { segment, disk: DiskId(u128::MAX), map_version: u64::MAX };
        let batch = Command::Batch(vec![SingleCommand::Copy(freed); MAX_FREED_BATCH]);

        let mut limit = vec![0; 256 << 10];
        postcard::to_slice(&batch, &mut limit).expect("the control plane accepts this size");
        const { assert!(65_536 / MAX_FREED_BATCH <= 16) };
    }

    fn batch() -> Vec<Proposal> {
        let segment = SegmentKey::default();
        let tail = LogPosition::ZERO;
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
