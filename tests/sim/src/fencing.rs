//! Simulates the registration of iSCSI sessions, mirroring the daemon's `control/sessions.rs`. A new session
//! fences the earlier sessions of its initiator port, and the abandoned sessions of the initiator's other
//! ports. The new session's node asks each segment's owner in turn to log the fences, then reports to the
//! control plane. Only then may the session write.

use crate::control::OnReply;
use crate::event::Event;
use crate::failure::Failure;
use crate::world::World;
use holdfast_cluster::{Command, FenceTarget, SessionCommand, SessionKey, SiblingSessions};
use holdfast_engine::{Input, Registration};
use holdfast_types::{ConnectionId, Duration, NodeId, SegmentKey, Time};
use std::collections::BTreeMap;

/// Retry interval for fence requests to a segment's current owner, and for queries about a node's sessions.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Time after which a session counts as abandoned if no node confirms that it is in use.
const ABANDONED_AFTER: Duration = Duration::from_secs(5);

/// Session registrations that are waiting for fences, keyed by request ID.
#[derive(Debug, Default)]
pub(crate) struct Fencing {
    pending: BTreeMap<u64, PendingRegistration>,
    next: u64,
}

#[derive(Debug)]
struct PendingRegistration {
    /// The registering node. `process` is its daemon incarnation.
    node: NodeId,
    process: u64,
    connection: ConnectionId,
    registration: Registration,
    since: Time,
    /// True if the initiator may have switched to a newer session since this login.
    is_overtaken: bool,
    /// The initiator's other sessions for which it is still unknown whether they are in use.
    other_sessions: BTreeMap<SessionKey, Vec<FenceTarget>>,
    /// The remaining fences, processed from the end.
    remaining: Vec<(SegmentKey, FenceTarget)>,
    /// True if the new session replaces earlier sessions of its initiator port. The control plane must then
    /// be notified once they are fenced.
    supersedes: bool,
    /// Sessions to end once all fences are complete.
    to_end: Vec<(SessionKey, FenceTarget)>,
}

impl World {
    /// Handles an accepted registration. `targets` are the sessions to fence before the new session may
    /// write.
    pub(crate) fn registered(
        &mut self,
        node: NodeId,
        connection: ConnectionId,
        registration: Registration,
        targets: &[FenceTarget],
    ) -> Result<(), Failure> {
        let map = self.map();
        let Registration { nexus, volume, seen, renews, .. } = registration.clone();
        let beside = match renews {
            None => SiblingSessions::find(&map, &SessionKey { nexus, volume }, seen),
            Some(_) => SiblingSessions::default(),
        };
        if targets.is_empty() && beside == SiblingSessions::default() {
            return self.input(node, Input::SessionRegistered { connection, registration });
        }
        let SiblingSessions { open: beside, is_overtaken } = beside;
        let (process, since) = (self.nodes[&node].run, self.queue.now());
        let (left, over, supersedes) =
            (self.targets_per_segment(&registration, targets), Vec::new(), !targets.is_empty());
        self.schedule_fence(PendingRegistration {
            node,
            process,
            connection,
            registration,
            since,
            is_overtaken,
            other_sessions: beside,
            remaining: left,
            supersedes,
            to_end: over,
        });
        Ok(())
    }

    /// Pairs each target with each segment of the volume.
    fn targets_per_segment(
        &self,
        of: &Registration,
        targets: &[FenceTarget],
    ) -> Vec<(SegmentKey, FenceTarget)> {
        let map = self.map();
        let segments = map.segments_of(of.volume).map(|s| s.key);
        segments.flat_map(|key| targets.iter().map(move |target| (key, *target))).collect()
    }

    /// Finds out, for pending registration `number`, which of the initiator's other sessions are abandoned,
    /// and queues fences for them. Returns false if some are still undecided, or if the initiator has
    /// abandoned the registering session itself.
    fn resolve_sessions_in_use(&mut self, number: u64) -> Result<bool, Failure> {
        let Some(mut asked) = self.fencing.pending.remove(&number) else { return Ok(false) };
        let (gateway, session) = (asked.registration.gateway, asked.registration.session);
        if asked.is_overtaken {
            match self.is_in_use(asked.node, FenceTarget { gateway, session })? {
                Some(true) => asked.is_overtaken = false,
                Some(false) => {
                    let moved = Input::SessionMoved(asked.connection);
                    return self.input(asked.node, moved).map(|()| false);
                }
                None => {}
            }
        }
        let is_late = self.queue.now().since(asked.since) >= ABANDONED_AFTER;
        for (key, targets) in core::mem::take(&mut asked.other_sessions) {
            let Some(target) = targets.last().copied() else { continue };
            match self.is_in_use(asked.node, target)? {
                Some(true) => {}
                None if !is_late => drop(asked.other_sessions.insert(key, targets)),
                Some(false) | None => {
                    asked.remaining.extend(self.targets_per_segment(&asked.registration, &targets));
                    asked.to_end.push((key, target));
                }
            }
        }
        let knows = !asked.is_overtaken && asked.other_sessions.is_empty();
        self.fencing.pending.insert(number, asked);
        Ok(knows)
    }

    /// Simulates node `asks` asking the gateway of session `of` whether the initiator still uses that
    /// session. Returns `None` if there is no reply yet. An abandoned session randomly appears either
    /// disconnected or unresponsive.
    fn is_in_use(&mut self, asks: NodeId, of: FenceTarget) -> Result<Option<bool>, Failure> {
        let (node, connection) = (of.gateway.node, ConnectionId(of.session.0));
        let map = self.map();
        let Some(known) = map.nodes.get(&node).filter(|n| n.state.is_responsive()) else {
            return Ok(Some(false));
        };
        if !self.nodes[&node].is_running() || node != asks && !self.net.open(asks, node) {
            return Ok(None);
        }
        if of.gateway.incarnation < known.incarnation {
            return Ok(Some(false));
        }
        let process = self.nodes[&node].process.as_ref();
        if let Some(false) | None = process.and_then(|p| p.engine.is_in_use(connection)) {
            return Ok(Some(process.is_some_and(|p| p.engine.is_in_use(connection).is_some())));
        }
        if self.clients.iter().any(|c| c.uses(connection)) {
            return Ok(Some(true));
        }
        if self.rng.one_in(2) {
            return Ok(None);
        }
        self.connections.remove(&connection);
        self.input(node, Input::SessionClosed(connection))?;
        Ok(Some(false))
    }

    /// Schedules the next fence request after a short delay.
    fn schedule_fence(&mut self, asked: PendingRegistration) {
        self.fencing.next += 1;
        let number = self.fencing.next;
        self.fencing.pending.insert(number, asked);
        let delay = Duration::from_micros(300 + self.rng.below(2000));
        self.queue.after(delay, Event::Fence(number));
    }

    /// Delivers a fence request to the owner, and schedules a retry in case no reply arrives.
    pub(crate) fn fence(&mut self, number: u64) -> Result<(), Failure> {
        let Some(asked) = self.fencing.pending.get(&number) else { return Ok(()) };
        let (node, process) = (asked.node, asked.process);
        if self.nodes[&node].run != process || self.nodes[&node].process.is_none() {
            self.fencing.pending.remove(&number);
            return Ok(());
        }
        self.queue.after(RETRY_INTERVAL, Event::Fence(number));
        if !self.nodes[&node].is_running() {
            return Ok(());
        }
        if !self.resolve_sessions_in_use(number)? {
            return Ok(());
        }
        let next = self.fencing.pending.get(&number).and_then(|asked| asked.remaining.last().copied());
        let Some((segment, target)) = next else { return self.all_fenced(number) };
        let map = self.map();
        let Some(info) = map.segments.get(&segment.segment).filter(|s| s.key == segment) else {
            // The segment's volume was deleted, so count the fence as done.
            return self.fenced(number, true);
        };
        let owner = info.granted.owner;
        if !self.nodes[&owner].is_running() || owner != node && !self.net.open(node, owner) {
            return Ok(());
        }
        let FenceTarget { gateway, session } = target;
        self.input(owner, Input::FenceSession { number, segment, gateway, session })
    }

    /// Sends an owner's fence reply to the requesting node, if that node is reachable.
    pub(crate) fn fence_answered(&mut self, owner: NodeId, number: u64, done: bool) {
        let Some(asked) = self.fencing.pending.get(&number) else { return };
        if owner == asked.node || self.net.open(owner, asked.node) {
            let delay = Duration::from_micros(300 + self.rng.below(2000));
            self.queue.after(delay, Event::Fenced { number, done });
        }
    }

    /// Handles a fence reply at the requesting node. A failed fence is retried by its timer.
    pub(crate) fn fenced(&mut self, number: u64, done: bool) -> Result<(), Failure> {
        if done && let Some(mut asked) = self.fencing.pending.remove(&number) {
            asked.remaining.pop();
            self.schedule_fence(asked);
        }
        Ok(())
    }

    fn all_fenced(&mut self, number: u64) -> Result<(), Failure> {
        if let Some(asked) = self.fencing.pending.remove(&number) {
            let PendingRegistration { node, connection, registration, supersedes, to_end: over, .. } = asked;
            for (SessionKey { nexus, volume }, FenceTarget { gateway, session }) in over {
                let fenced = Command::Session(SessionCommand::Fenced {
                    nexus: nexus.clone(),
                    gateway,
                    session,
                    volume,
                });
                self.call(node, fenced, OnReply::Nothing);
                self.call(
                    node,
                    Command::Session(SessionCommand::End { nexus, gateway, session, volume }),
                    OnReply::Nothing,
                );
            }
            if !supersedes {
                return self.input(node, Input::SessionRegistered { connection, registration });
            }
            let Registration { nexus, volume, gateway, session, .. } = registration.clone();
            let done = Command::Session(SessionCommand::Fenced { nexus, gateway, session, volume });
            self.call(node, done, OnReply::Fenced(connection, registration));
        }
        Ok(())
    }
}
