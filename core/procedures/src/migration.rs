//! The steps of a migration's source host. [`OutgoingMigration`] explains why their order is safe.
//!
//! The driver closes the connection to the target when the procedure ends. The target process then exits, unless
//! it has received all memory.
//!
//! If one side of a migration gives up, the other side fails too, and the task keeps the first error that is reported.
//! The source therefore reports its own reason before it cancels, and lets the target report first if the connection ends.

use crate::fencing::Fences;
use crate::{Context, Fallible, Procedure, Reply};
use alloc::{string::String, vec::Vec};
use core::task::{Poll, ready};
use holdfast_agent::{MigrationState, OutgoingMigration};
use holdfast_cluster::ProposeError;
use holdfast_types::{Duration, Time};
use holdfast_vm::{CONVERGE_MINUTES, MemoryTransfer, downtime_limit_ms};

/// Time to wait for the target host to report why it rejected the guest.
const TARGET_ERROR_WAIT: Duration = Duration::from_secs(3);
/// Time for which the source waits for the report of its own failure. The guest may be paused meanwhile.
const REPORT_TIMEOUT: Duration = Duration::from_millis(300);
/// Time for which a paused guest waits for its TPM, before it resumes on the source.
const TPM_TIMEOUT: Duration = Duration::from_secs(3);
/// Time without progress of the disks' handover, after which the paused guest resumes on the source.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between polls of the migration progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// The work that a migration leaves to its driver.
#[derive(Clone, Debug, PartialEq)]
pub enum MigrationAction {
    /// Connects to the target process, waiting until it has started.
    Connect(Reply<Fallible>),
    /// Makes QEMU send the memory over that connection.
    SendMemory(Reply<Fallible>),
    /// Asks QEMU for its progress, and shows it in the task.
    QueryProgress(Reply<Fallible<MemoryTransfer>>),
    AllowDowntime {
        milliseconds: u64,
        reply: Reply<Fallible>,
    },
    /// Waits for any event of QEMU.
    AwaitEvent(Reply<Fallible>),
    /// Waits until QEMU counts as unresponsive.
    AwaitUnresponsive(Reply),
    /// Makes QEMU send the rest of the memory. An error means that nothing was sent.
    SwitchOver(Reply<Fallible>),
    /// Proposes once that the task fails with this error.
    ReportFailure {
        error: MigrationError,
        reply: Reply,
    },
    /// Asks whether the guest must stay paused, because another host may restart its VM.
    IsHeldPaused(Reply<bool>),
    /// Cancels the transfer, and resumes the guest.
    Cancel(Reply<Fallible>),
}

/// The reason why a VM stays on its host.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum MigrationError {
    #[error("the migration was aborted")]
    Aborted,
    #[error("its QEMU does not answer")]
    Unresponsive,
    #[error("its TPM did not answer in time: the VM stays on its host")]
    TpmTimedOut,
    #[error(
        "a disk error has paused the guest, and its pvscsi disks cannot migrate until that error is gone"
    )]
    PvscsiRequestFailed,
    #[error("{0}")]
    Connection(String),
    #[error("{0}")]
    Qemu(String),
    #[error("QEMU did not wait for the disk handover")]
    NoPause,
    #[error(
        "for {CONVERGE_MINUTES} minutes the guest changed its memory faster than it could be sent: raise the cluster's limit for migrations, or try again when the guest is less busy"
    )]
    TooBusy,
    #[error(transparent)]
    HandoverRefused(ProposeError),
    #[error("the disk handover timed out")]
    HandoverTimedOut,
    #[error("the target did not receive all memory: the VM stays on its host")]
    NotReceived,
}

/// The times of a completed migration.
#[derive(Clone, Copy, Debug)]
pub struct Migrated {
    pub total: Duration,
    pub paused: Duration,
}

/// Migrates a VM away from this host.
pub struct SendVm {
    migration: OutgoingMigration,
    began: Time,
    state: State,
}

enum State {
    Copying(Precopy),
    HandingOver {
        paused_at: Time,
        step: Handover,
    },
    SwitchingOver {
        paused_at: Time,
    },
    /// The target may run the guest, so only the agent may resume it here.
    AwaitingArrival {
        paused_at: Time,
    },
    Reporting {
        error: MigrationError,
        until: Time,
    },
    Failed(MigrationError),
    Resuming(MigrationError),
}

impl SendVm {
    pub fn new(now: Time, migration: OutgoingMigration) -> Self {
        let precopy = Precopy {
            repeats_since: None,
            paused_at: None,
            downtime_ms: downtime_limit_ms(0),
            step: CopyStep::Connecting,
        };
        Self { migration, began: now, state: State::Copying(precopy) }
    }
}

impl Procedure for SendVm {
    type Action = MigrationAction;
    type Outcome = Result<Migrated, MigrationError>;

    /// `cx.act` starts an action or polls it. `AwaitUnresponsive` completes only if the local QEMU hangs.
    fn advance(&mut self, cx: &mut Context<'_, MigrationAction>) -> Poll<Self::Outcome> {
        let migration = &self.migration;
        let now = cx.now;
        let give_up = |error| State::Reporting { error, until: now + REPORT_TIMEOUT };

        Poll::Ready(loop {
            self.state = match &mut self.state {
                State::Copying(_) if migration.state(cx.map) != MigrationState::UnderWay => {
                    State::Failed(MigrationError::Aborted)
                }
                State::Copying(_) if cx.act(MigrationAction::AwaitUnresponsive).is_ready() => {
                    give_up(MigrationError::Unresponsive)
                }
                State::Copying(precopy) => match ready!(precopy.advance(cx)) {
                    Ok(()) => State::HandingOver {
                        paused_at: precopy.paused_at.unwrap_or(now),
                        step: Handover::Proposing { until: now + HANDOVER_TIMEOUT },
                    },
                    Err(error) => give_up(error),
                },
                State::HandingOver { paused_at, step } => match ready!(step.advance(cx, migration)) {
                    Ok(()) => State::SwitchingOver { paused_at: *paused_at },
                    Err(error) => give_up(error),
                },
                // QEMU may block on the connection before it has answered.
                State::SwitchingOver { .. } if cx.act(MigrationAction::AwaitUnresponsive).is_ready() => {
                    break Err(MigrationError::Unresponsive);
                }
                State::SwitchingOver { paused_at } => {
                    match ready!(command_qemu(cx, MigrationAction::SwitchOver)) {
                        Ok(()) => State::AwaitingArrival { paused_at: *paused_at },
                        Err(error) => give_up(error),
                    }
                }
                State::AwaitingArrival { paused_at } => match migration.state(cx.map) {
                    MigrationState::UnderWay => {
                        // The target would wait for the rest of the memory until the connection closes.
                        ready!(cx.act(MigrationAction::AwaitUnresponsive));
                        break Err(MigrationError::Unresponsive);
                    }
                    MigrationState::Arrived => {
                        break Ok(Migrated { total: now.since(self.began), paused: now.since(*paused_at) });
                    }
                    MigrationState::Aborted => break Err(MigrationError::NotReceived),
                },
                State::Reporting { error, until } => {
                    if !cx.has_passed(*until) {
                        ready!(
                            cx.act(|reply| MigrationAction::ReportFailure { error: error.clone(), reply })
                        );
                    }
                    State::Failed(error.clone())
                }
                // If this host is cut off or its QEMU hangs, the agent resumes the guest later.
                State::Failed(error) => {
                    let is_held_paused = ready!(cx.act(MigrationAction::IsHeldPaused));
                    if is_held_paused {
                        break Err(error.clone());
                    }
                    State::Resuming(error.clone())
                }
                State::Resuming(error) => {
                    // Wait until the cancellation is done or QEMU hangs, whichever comes first.
                    if cx.act(MigrationAction::Cancel).is_pending() {
                        ready!(cx.act(MigrationAction::AwaitUnresponsive));
                    }
                    break Err(error.clone());
                }
            };
        })
    }
}

/// Sends memory while the guest runs. On success, the guest is paused for the switchover.
struct Precopy {
    /// The time at which all memory had been sent once.
    repeats_since: Option<Time>,
    /// The time since which the guest waits for its TPM.
    paused_at: Option<Time>,
    downtime_ms: Option<u64>,
    step: CopyStep,
}

enum CopyStep {
    Connecting,
    /// The target host gets time to abort the migration with its own, more specific error.
    Rejected {
        why: String,
        until: Time,
    },
    Starting,
    Querying,
    AllowingDowntime {
        milliseconds: u64,
    },
    Waiting {
        until: Time,
    },
}

impl Precopy {
    /// Copies the guest's memory to the target, until QEMU has paused the guest for the switchover. After a failed
    /// connection it waits briefly, so that the target can report its own error first.
    fn advance(&mut self, cx: &mut Context<'_, MigrationAction>) -> Poll<Result<(), MigrationError>> {
        Poll::Ready(loop {
            self.step = match self.step {
                CopyStep::Connecting => match ready!(cx.act(MigrationAction::Connect)) {
                    Err(why) => CopyStep::Rejected { why, until: cx.now + TARGET_ERROR_WAIT },
                    Ok(()) => CopyStep::Starting,
                },
                CopyStep::Rejected { ref why, until } => {
                    ready!(cx.wait_until(until));
                    break Err(MigrationError::Connection(why.clone()));
                }
                CopyStep::Starting => {
                    ready!(command_qemu(cx, MigrationAction::SendMemory))?;
                    CopyStep::Querying
                }
                CopyStep::Querying => match ready!(command_qemu(cx, MigrationAction::QueryProgress))? {
                    MemoryTransfer::PreSwitchover => break Ok(()),
                    MemoryTransfer::AwaitingTpm => {
                        let paused_at = *self.paused_at.get_or_insert(cx.now);
                        if cx.now.since(paused_at) >= TPM_TIMEOUT {
                            break Err(MigrationError::TpmTimedOut);
                        }
                        CopyStep::Waiting { until: cx.now + PROGRESS_INTERVAL }
                    }
                    MemoryTransfer::PvscsiRequestFailed => break Err(MigrationError::PvscsiRequestFailed),
                    // QEMU has resumed the guest by itself.
                    MemoryTransfer::Failed(why) => {
                        CopyStep::Rejected { why, until: cx.now + TARGET_ERROR_WAIT }
                    }
                    MemoryTransfer::Copying { is_repeating, .. } => self.pace(cx.now, is_repeating)?,
                    _ => break Err(MigrationError::NoPause),
                },
                CopyStep::AllowingDowntime { milliseconds } => {
                    ready!(command_qemu(cx, |reply| MigrationAction::AllowDowntime { milliseconds, reply }))?;
                    CopyStep::Waiting { until: cx.now + PROGRESS_INTERVAL }
                }
                CopyStep::Waiting { until } => {
                    ready!(cx.act_before(until, MigrationAction::AwaitEvent));
                    CopyStep::Querying
                }
            };
        })
    }

    /// Raises the allowed downtime while the guest keeps changing its memory.
    fn pace(&mut self, now: Time, is_repeating: bool) -> Result<CopyStep, MigrationError> {
        self.repeats_since = self.repeats_since.or(is_repeating.then_some(now));
        let seconds = self.repeats_since.map_or(0, |since| now.since(since).as_millis() / 1000);
        let milliseconds = downtime_limit_ms(seconds).ok_or(MigrationError::TooBusy)?;
        Ok(match self.downtime_ms.replace(milliseconds) == Some(milliseconds) {
            true => CopyStep::Waiting { until: now + PROGRESS_INTERVAL },
            false => CopyStep::AllowingDowntime { milliseconds },
        })
    }
}

/// Passes the disks of the paused guest to the target process.
enum Handover {
    Proposing { until: Time },
    ReadingMap { until: Time },
    Fencing(Vec<Fences>),
}

impl Handover {
    /// Hands the disks to the target's process: proposes the change, and then fences the old process on every disk.
    /// `until` is the deadline for the steps before the fences.
    fn advance(
        &mut self,
        cx: &mut Context<'_, MigrationAction>,
        migration: &OutgoingMigration,
    ) -> Poll<Result<(), MigrationError>> {
        loop {
            *self = match self {
                Self::Proposing { until } | Self::ReadingMap { until } if cx.has_passed(*until) => {
                    return Poll::Ready(Err(MigrationError::HandoverTimedOut));
                }
                Self::Proposing { until } => {
                    ready!(cx.propose(migration.handover())).map_err(MigrationError::HandoverRefused)?;
                    Self::ReadingMap { until: *until }
                }
                Self::ReadingMap { .. } => {
                    let map = ready!(cx.newest_map());
                    let disks = migration.fences(&map).ok_or(MigrationError::Aborted)?;
                    let fences =
                        disks.iter().map(|(volume, target)| Fences::of_volume(&map, *volume, &[*target]));
                    Self::Fencing(fences.collect())
                }
                Self::Fencing(disks) => {
                    disks.retain_mut(|fences| fences.advance(cx).is_pending());
                    if disks.iter().any(|fences| fences.is_stuck(cx, HANDOVER_TIMEOUT)) {
                        return Poll::Ready(Err(MigrationError::HandoverTimedOut));
                    }
                    return if disks.is_empty() { Poll::Ready(Ok(())) } else { Poll::Pending };
                }
            };
        }
    }
}

fn command_qemu<T: 'static>(
    cx: &mut Context<'_, MigrationAction>,
    action: impl Fn(Reply<Fallible<T>>) -> MigrationAction,
) -> Poll<Result<T, MigrationError>> {
    cx.act(action).map_err(MigrationError::Qemu)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Order, Output, Running};
    use alloc::{format, vec};
    use holdfast_cluster::{ClusterMap, Migration, Vm, VmRun};
    use holdfast_types::VmId;

    /// Migrates a guest whose QEMU always answers with `progress`. Returns the reports and cancellations, each with its
    /// time in milliseconds. Without a quorum, a report gets no answer.
    fn give_up_on(progress: &MemoryTransfer, has_quorum: bool) -> Vec<String> {
        let target = Migration::default();
        let vm = Vm { id: VmId(1), run: Some(VmRun::default()), migration: Some(target), ..Vm::default() };
        let mut map = ClusterMap::default();
        map.vms.insert(vm.id, vm.into());
        let migration = OutgoingMigration::of_task(&map, target.task).expect("the VM migrates");

        let mut now = Time(0);
        let mut running = Running::new(SendVm::new(now, migration));
        let mut answers = vec![];
        let mut seen = vec![];
        loop {
            let mut outputs = vec![];
            if running.handle(now, &map, answers.pop(), &mut outputs).is_some() {
                return seen;
            }

            let at = now.since(Time(0)).as_millis();
            for output in outputs {
                let Output::Start(_, Order::Act(action)) = output else { continue };
                match action {
                    MigrationAction::Connect(reply) | MigrationAction::SendMemory(reply) => {
                        answers.push(reply.with(Ok(())));
                    }
                    MigrationAction::QueryProgress(reply) => answers.push(reply.with(Ok(progress.clone()))),
                    MigrationAction::IsHeldPaused(reply) => answers.push(reply.with(false)),
                    MigrationAction::ReportFailure { error, reply } => {
                        seen.push(format!("{at} {error:?}"));
                        answers.extend(has_quorum.then(|| reply.done()));
                    }
                    MigrationAction::Cancel(reply) => {
                        seen.push(format!("{at} cancel"));
                        answers.push(reply.with(Ok(())));
                    }
                    _ => {}
                }
            }

            if answers.is_empty() {
                now = running.next_timer().expect("the procedure does not hang");
            }
        }
    }

    #[test]
    fn the_source_reports_its_reason_before_the_cancellation_ends_the_target() {
        assert_eq!(give_up_on(&MemoryTransfer::AwaitingTpm, true), ["3000 TpmTimedOut", "3000 cancel"]);
        assert_eq!(
            give_up_on(&MemoryTransfer::PvscsiRequestFailed, true),
            ["0 PvscsiRequestFailed", "0 cancel"]
        );
    }

    #[test]
    fn a_report_without_a_quorum_delays_the_paused_guest_only_briefly() {
        assert_eq!(give_up_on(&MemoryTransfer::AwaitingTpm, false), ["3000 TpmTimedOut", "3300 cancel"]);
    }

    #[test]
    fn the_target_gets_time_to_say_why_it_closed_the_connection() {
        let broken = MemoryTransfer::Failed("Broken pipe".into());
        assert_eq!(give_up_on(&broken, true), ["3000 Connection(\"Broken pipe\")", "3000 cancel"]);
    }
}
