//! Graceful shutdown. The steps are ordered so that no I/O has to wait for this host:
//!
//! 1. Hand over segment ownership, so that the new owners need not wait for leases to expire. Meanwhile,
//!    report the VMs that have exited, so that other hosts restart them at once.
//! 2. Hand over the Raft leadership.
//! 3. Report this host as down while it still serves I/O, so that two-copy volumes can continue with their
//!    other copy.
//! 4. Write back all data once no write depends on this host's disks.
//!
//! If a step times out, failure detection takes over. No data is lost in either case.

use crate::{Context, Procedure, Reply};
use core::task::{Poll, ready};
use holdfast_cluster::{ClusterMap, Command, HostCommand, HostState};
use holdfast_types::{Duration, HostId, ProcessIncarnation, Time};

/// Timeout for announcing the stop, on which the guests' leases depend. Only slow system disks make it take so long.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for the rest of the graceful shutdown, after which the daemon exits anyway.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for handing over segment ownership.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for reporting the VMs that have exited.
const EXIT_REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time to wait until writes no longer need this host's copies.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between polls of the number of segments still owned.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The work that a planned stop leaves to its driver.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum StopAction {
    /// Asks the engine how many segments it owns.
    CountOwnedSegments(Reply<usize>),
    /// Asks the engine to begin handing over its segments.
    HandOverSegments(Reply),
    /// Waits until the VM agent has reported every VM whose process is gone. When the host shuts down, the agent
    /// holds these reports back until the host has announced its stop. Without a report, the leader assumes that
    /// the VM still runs and waits for the daemon to return.
    AwaitExitReports(Reply),
    /// Extends the guests' leases for a stop that the control plane has recorded after `asked_at`.
    ExtendLeases { asked_at: Time, reply: Reply },
    /// Passes the Raft leadership to another voter, if this host has it.
    HandOverLead(Reply),
    /// Writes all committed data back to the extents.
    WriteBack(Reply),
    /// Logs the stop, and shuts down consensus.
    Close(Reply),
}

/// The way in which a planned stop has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StopOutcome {
    pub timed_out: bool,
    /// False if no other host could take over this host's segments and VMs.
    pub tried_handover: bool,
}

/// Prepares the exit of a daemon.
pub struct PlannedStop {
    host: HostId,
    began: Time,
    deadline: Time,
    tries_handover: bool,
    state: State,
}

enum State {
    Announcing(ProcessIncarnation),
    /// The handover of segments, the reports of exited VMs and the extension of leases run at the same time.
    HandingOver {
        since: Time,
        segments: Option<Handover>,
        has_reports: bool,
        has_leases: bool,
    },
    HandingOverLead {
        is_announced: bool,
    },
    ReportingDown(ProcessIncarnation),
    ReleasingCopies {
        until: Time,
    },
    WritingBack,
    Closing,
}

enum Handover {
    Counting { at: Time, before: usize },
    Requesting { owned: usize },
}

impl PlannedStop {
    pub fn new(now: Time, map: &ClusterMap, host: HostId) -> Self {
        let has_peer = map.hosts.values().any(|other| other.id != host && other.state == HostState::Up);
        let state = match map.hosts.get(&host) {
            Some(known) if has_peer => State::Announcing(known.incarnation),
            _ => State::HandingOverLead { is_announced: false },
        };
        let tries_handover = matches!(state, State::Announcing(_));
        let timeout = if tries_handover { ANNOUNCE_TIMEOUT } else { STOP_TIMEOUT };
        Self { host, began: now, deadline: now + timeout, tries_handover, state }
    }

    /// Returns the stop of a daemon whose whole cluster shuts down. No host is left to hand anything over to.
    pub fn with_cluster(now: Time, host: HostId) -> Self {
        Self {
            host,
            began: now,
            deadline: now + STOP_TIMEOUT,
            tries_handover: false,
            state: State::WritingBack,
        }
    }
}

impl Procedure for PlannedStop {
    type Action = StopAction;
    type Outcome = StopOutcome;

    /// Stops the daemon in good order, until the deadline. It announces the stop, hands over its segments and the lead of
    /// the control plane, reports itself down, writes back its data and closes. A failed announcement skips the steps that
    /// depend on it.
    fn advance(&mut self, cx: &mut Context<'_, StopAction>) -> Poll<StopOutcome> {
        let host = self.host;
        let now = cx.now;
        let clean = StopOutcome { timed_out: false, tried_handover: self.tries_handover };

        while !cx.has_passed(self.deadline) {
            self.state = match &mut self.state {
                &mut State::Announcing(incarnation) => {
                    let announced =
                        ready!(cx.propose_once(Command::Host(HostCommand::Stopping { host, incarnation })));
                    self.deadline = now + STOP_TIMEOUT;
                    match announced {
                        Ok(_) => {
                            let segments = Some(Handover::Counting { at: now, before: 0 });
                            State::HandingOver { since: now, segments, has_reports: false, has_leases: false }
                        }
                        Err(_) => State::HandingOverLead { is_announced: false },
                    }
                }
                State::HandingOver { since, segments, has_reports, has_leases } => {
                    // Three jobs run at once: handing over the segments, awaiting the reports of VM exits, and extending
                    // the guests' leases. `segments` becomes `None` when its job is done or timed out.
                    segments.take_if(|step| {
                        cx.has_passed(*since + HANDOVER_TIMEOUT) || step.advance(cx).is_ready()
                    });

                    *has_reports = *has_reports
                        || cx
                            .act_before(*since + EXIT_REPORT_TIMEOUT, StopAction::AwaitExitReports)
                            .is_ready();

                    let extend = |reply| StopAction::ExtendLeases { asked_at: self.began, reply };
                    *has_leases = *has_leases || cx.act(extend).is_ready();

                    if segments.is_some() || !*has_reports || !*has_leases {
                        return Poll::Pending;
                    }
                    State::HandingOverLead { is_announced: true }
                }
                State::HandingOverLead { is_announced } => {
                    ready!(cx.act(StopAction::HandOverLead));
                    match cx.map.hosts.get(&host) {
                        Some(known) if *is_announced => State::ReportingDown(known.incarnation),
                        _ => State::WritingBack,
                    }
                }
                &mut State::ReportingDown(incarnation) => {
                    match ready!(cx.propose_once(Command::Host(HostCommand::Down { host, incarnation }))) {
                        Ok(_) => State::ReleasingCopies { until: now + RELEASE_TIMEOUT },
                        Err(_) => State::WritingBack,
                    }
                }
                State::ReleasingCopies { until } => {
                    if cx.map.is_needed(host) {
                        ready!(cx.wait_until(*until));
                    }
                    State::WritingBack
                }
                State::WritingBack => {
                    ready!(cx.act(StopAction::WriteBack));
                    State::Closing
                }
                State::Closing => return cx.act(StopAction::Close).map(|_| clean),
            };
        }

        Poll::Ready(StopOutcome { timed_out: true, ..clean })
    }
}

impl Handover {
    /// Waits until the host owns no segment.
    fn advance(&mut self, cx: &mut Context<'_, StopAction>) -> Poll<()> {
        loop {
            *self = match *self {
                Self::Counting { at, before } => {
                    ready!(cx.wait_until(at));
                    match ready!(cx.act(StopAction::CountOwnedSegments)) {
                        // Ask again if the number has not fallen. A segment cannot be handed over while an
                        // activation or another grant is in flight.
                        owned @ 1.. if owned >= before => Self::Requesting { owned },
                        owned @ 1.. => Self::Counting { at: cx.now + POLL_INTERVAL, before: owned },
                        0 => return Poll::Ready(()),
                    }
                }
                Self::Requesting { owned } => {
                    ready!(cx.act(StopAction::HandOverSegments));
                    Self::Counting { at: cx.now + POLL_INTERVAL, before: owned }
                }
            };
        }
    }
}
