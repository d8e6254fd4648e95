//! Reads and changes the SCSI reservations of a volume, and passes resets on (replication.md P1 to P9).
//!
//! A change waits for the control plane and for its fences without a timeout, like a write. Reports and plain resets
//! wait only briefly, because they must work wherever I/O works.

use crate::fencing::Fences;
use crate::{Context, Order, Procedure, Reply};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{string::String, vec::Vec};
use core::convert::Infallible;
use core::task::{Poll, ready};
use holdfast_cluster::{
    ChangeVerdict, ClusterMap, Command, FenceTarget, ProposeError, Requester, ReservationCommand, SessionKey,
};
use holdfast_engine::Input;
use holdfast_types::{
    ConnectionId, Duration, Generation, HostId, ReservationChange, ReservationError, ReservationKey,
    ReservationRequest, Time, VolumeId,
};
use serde::{Deserialize, Serialize};

/// Time after which a report or a reset falls back to the host's own map. The engine must then get the report confirmed
/// (replication.md P9).
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after which a host that has not confirmed a [`Notice`] is skipped.
pub const NOTICE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for which a pending change is left to the host that made it.
const ORPHAN_DELAY: Duration = Duration::from_secs(1);

/// A notification about a volume's reservations, for a host with sessions on that volume.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Notice {
    /// The version that the host's map must reach.
    pub version: u64,
    volume: VolumeId,
    /// The nexus that has sent a reset, and whether the reset is a cold reset.
    reset: Option<(String, bool)>,
}

impl Notice {
    /// Returns the input that the host's engines must get after the map.
    pub fn into_input(self) -> Option<Input> {
        let (nexus, cold) = self.reset?;
        Some(Input::UnitReset { sender: SessionKey { nexus, volume: self.volume }, cold })
    }
}

/// Asks a host, which may be this one, to wait for the notice's map version, and then to pass the map and the notice to
/// its engines. The result is true if the host has done so.
#[derive(Clone, Debug, PartialEq)]
pub struct Notify(pub HostId, pub Notice, pub Reply<bool>);

/// The delivery of a notice to several hosts (P8).
struct Delivery {
    notice: Notice,
    own: HostId,
    hosts: BTreeSet<HostId>,
    until: Time,
}

impl Delivery {
    fn to_own_host(cx: &Context<'_, Notify>, own: HostId, volume: VolumeId) -> Self {
        let notice = Notice { version: cx.map.version, volume, reset: None };
        Self { notice, own, hosts: BTreeSet::from([own]), until: cx.now + NOTICE_TIMEOUT }
    }

    fn to_gateways(cx: &Context<'_, Notify>, own: HostId, volume: VolumeId) -> Self {
        let mut delivery = Self::to_own_host(cx, own, volume);
        let open = cx.map.sessions.iter().filter(|(key, session)| key.volume == volume && !session.ended);
        delivery.hosts.extend(open.map(|(_, session)| session.gateway.host));
        delivery
    }

    fn advance(&mut self, cx: &mut Context<'_, Notify>) -> Poll<()> {
        self.hosts.retain(|&host| {
            let order = |reply| Order::Act(Notify(host, self.notice.clone(), reply));
            let is_awaited = host == self.own || cx.map.is_responsive(host) && !cx.has_passed(self.until);
            is_awaited && cx.ask_until(order, |is_done| is_done.then_some(())).is_pending()
        });
        if self.hosts.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    }
}

/// The fencing of a pending change (P2). Several hosts may do it at once.
struct Settlement {
    volume: VolumeId,
    fence: Generation,
    delivery: Delivery,
    fences: Fences,
    is_proposed: bool,
}

impl Settlement {
    /// Prepares the fencing. Returns `None` if the volume has no pending change.
    fn new(cx: &Context<'_, Notify>, own: HostId, volume: VolumeId) -> Option<Self> {
        let fence = cx.map.pending_reservation_fence(volume)?;
        let target = FenceTarget::below(fence);
        let fences = Fences::of_volume(cx.map, volume, &[target]);
        Some(Self {
            volume,
            fence,
            delivery: Delivery::to_gateways(cx, own, volume),
            fences,
            is_proposed: false,
        })
    }

    /// Waits until the host's map shows the change as settled.
    fn advance(&mut self, cx: &mut Context<'_, Notify>) -> Poll<()> {
        let volume = self.volume;
        let fence = self.fence;
        if cx.map.pending_reservation_fence(volume) != Some(fence) {
            return Poll::Ready(());
        }
        // Deliver the map before the fence, because a fence stops the I/O of every gateway that lacks the map.
        ready!(self.delivery.advance(cx));
        ready!(self.fences.advance(cx));
        let settle = Command::Reservation(ReservationCommand::Settle { volume, fence });
        self.is_proposed = self.is_proposed || cx.propose(settle).is_ready();
        Poll::Pending
    }
}

/// Serves a session's request about reservations. The outcome is the answer for the engine.
pub struct ServeReservations {
    from: Requester,
    request: ReservationRequest,
    read_until: Time,
    /// The consequences of the last proposal, if it is applied.
    expected: holdfast_scsi::Outcome,
    is_applied: bool,
    state: State,
}

enum State {
    Reading,
    Judging,
    Proposing(ReservationCommand),
    Settling(Settlement),
    Answering(Delivery, Result<(), ReservationError>),
}

impl ServeReservations {
    pub fn new(now: Time, from: Requester, request: ReservationRequest) -> Self {
        let read_until = now + READ_TIMEOUT;
        let expected = holdfast_scsi::Outcome::default();
        Self { from, request, read_until, expected, is_applied: false, state: State::Reading }
    }

    /// Returns the keys that the request has removed, by nexus. They are returned once, as soon as the change is applied.
    pub fn take_removed(&mut self) -> Vec<(String, ReservationKey)> {
        if self.is_applied { core::mem::take(&mut self.expected.removed) } else { Vec::new() }
    }

    /// Returns the change that the request must make to the map, if any.
    fn change(&self, map: &ClusterMap) -> Option<ReservationChange> {
        match self.request {
            ReservationRequest::Change(change) if !map.is_plain_reset(self.from.key.volume, change) => {
                Some(change)
            }
            _ => None,
        }
    }

    fn answer(&self, cx: &Context<'_, Notify>, result: Result<(), ReservationError>) -> State {
        let own = self.from.gateway.host;
        let volume = self.from.key.volume;
        let mut delivery = match (self.request, result) {
            (ReservationRequest::Change(_), Ok(())) => Delivery::to_gateways(cx, own, volume),
            _ => Delivery::to_own_host(cx, own, volume),
        };
        if let ReservationRequest::Change(ReservationChange::Reset { cold }) = self.request {
            delivery.notice.reset = Some((self.from.key.nexus.clone(), cold));
            // Without a quorum, the other hosts may never get this host's latest map.
            delivery.notice.version = cx.map.reservations_version(volume);
        }
        State::Answering(delivery, result)
    }

    /// Returns the next state, or `None` if the session is gone.
    fn judge(&mut self, cx: &mut Context<'_, Notify>) -> Poll<Option<State>> {
        let own = self.from.gateway.host;
        let volume = self.from.key.volume;
        let Some(change) = self.change(cx.map) else {
            // A report should not contradict the conflicts that a pending change already causes.
            if cx.map.pending_reservation_fence(volume).is_some() {
                ready!(cx.wait_until(self.read_until));
            }
            return Poll::Ready(Some(self.answer(cx, Ok(()))));
        };

        Poll::Ready(match cx.map.judge_change(&self.from, change) {
            ChangeVerdict::Accepted(_, outcome) => {
                self.expected = outcome;
                let from = self.from.clone();
                let version = cx.map.reservations_version(volume);
                Some(State::Proposing(ReservationCommand::Change { from, change, version }))
            }
            ChangeVerdict::AlreadyApplied => {
                self.is_applied = true;
                // A key that was added since the proposal can make a fence necessary, so only the map knows.
                let settlement = Settlement::new(cx, own, volume);
                Some(settlement.map_or_else(|| self.answer(cx, Ok(())), State::Settling))
            }
            ChangeVerdict::Refused(error) => Some(self.answer(cx, Err(error))),
            ChangeVerdict::Unsettled => Settlement::new(cx, own, volume).map(State::Settling),
            ChangeVerdict::SessionGone => None,
            ChangeVerdict::Later => return Poll::Pending,
        })
    }
}

impl Procedure for ServeReservations {
    type Action = Notify;
    type Outcome = Input;

    /// Serves one reservation request of an initiator, and returns the result as an input for the iSCSI target. It judges
    /// the request by the map, proposes a change if one is needed, and then judges again. Settling completes the fence of
    /// a pending change.
    fn advance(&mut self, cx: &mut Context<'_, Notify>) -> Poll<Input> {
        let connection = ConnectionId(self.from.session.0);
        let input = loop {
            self.state = match &mut self.state {
                State::Reading => {
                    if self.change(cx.map).is_some() || !cx.has_passed(self.read_until) {
                        ready!(cx.newest_map());
                    }
                    State::Judging
                }
                State::Judging => match ready!(self.judge(cx)) {
                    Some(next) => next,
                    None => break Input::SessionMoved(connection),
                },
                State::Proposing(command) => {
                    _ = ready!(cx.propose(Command::Reservation(command.clone())));
                    State::Reading
                }
                // An initiator that reconnects while a segment is unavailable must not pile up procedures.
                State::Settling(_) if cx.map.session_of(&self.from).is_none() => {
                    break Input::SessionMoved(connection);
                }
                State::Settling(settlement) => {
                    ready!(settlement.advance(cx));
                    if self.is_applied { self.answer(cx, Ok(())) } else { State::Judging }
                }
                State::Answering(delivery, result) => {
                    ready!(delivery.advance(cx));
                    break Input::ReservationsServed {
                        connection,
                        tag: self.from.tag,
                        request: self.request,
                        result: *result,
                    };
                }
            };
        };

        Poll::Ready(input)
    }
}

/// Removes a volume's keys and reservations for an administrator. It needs no segment, and fails without a quorum.
pub struct ClearReservations {
    host: HostId,
    volume: VolumeId,
    state: Clearing,
}

enum Clearing {
    Proposing,
    Reading,
    Notifying(Delivery),
}

impl ClearReservations {
    pub fn new(host: HostId, volume: VolumeId) -> Self {
        Self { host, volume, state: Clearing::Proposing }
    }
}

impl Procedure for ClearReservations {
    type Action = Notify;
    type Outcome = Result<(), ProposeError>;

    fn advance(&mut self, cx: &mut Context<'_, Notify>) -> Poll<Self::Outcome> {
        let volume = self.volume;
        loop {
            self.state = match &mut self.state {
                Clearing::Proposing => {
                    ready!(cx.propose_once(Command::Reservation(ReservationCommand::Clear { volume })))?;
                    Clearing::Reading
                }
                Clearing::Reading => {
                    ready!(cx.refresh_map());
                    Clearing::Notifying(Delivery::to_gateways(cx, self.host, volume))
                }
                Clearing::Notifying(delivery) => return delivery.advance(cx).map(Ok),
            };
        }
    }
}

/// Settles the changes whose host or session has failed (replication.md P5). The procedure runs on every host, but only
/// the first host that is up acts.
pub struct SettleOrphans {
    host: HostId,
    /// The pending changes, each with the time at which this host steps in.
    pending: BTreeMap<VolumeId, (Time, Settlement)>,
}

impl SettleOrphans {
    pub fn new(host: HostId) -> Self {
        Self { host, pending: BTreeMap::new() }
    }
}

impl Procedure for SettleOrphans {
    type Action = Notify;
    type Outcome = Infallible;

    fn advance(&mut self, cx: &mut Context<'_, Notify>) -> Poll<Infallible> {
        let map = cx.map;
        self.pending.retain(|volume, (_, known)| map.pending_reservation_fence(*volume) == Some(known.fence));
        if map.members().find(|host| host.state.is_responsive()).is_some_and(|first| first.id == self.host) {
            for volume in map.reservations.keys() {
                if !self.pending.contains_key(volume) {
                    let found = Settlement::new(cx, self.host, *volume);
                    self.pending
                        .extend(found.map(|settlement| (*volume, (cx.now + ORPHAN_DELAY, settlement))));
                }
            }
        }
        self.pending.retain(|_, (at, settlement)| !cx.has_passed(*at) || settlement.advance(cx).is_pending());
        Poll::Pending
    }
}
