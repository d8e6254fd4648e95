//! A session is registered: the earlier ones of its initiator port, and those of the initiator's other ports that nobody uses
//! any more, are fenced in the log of each segment of the volume, asked of one owner after the other until each has done
//! it, as the daemon does (its `control/sessions.rs`); then control hears of it, and only then may the session write.

use crate::control::OnReply;
use crate::event::Event;
use crate::failure::Failure;
use crate::world::World;
use holdfast_cluster::{Command, FenceTarget, SessionKey, SiblingSessions};
use holdfast_engine::{Input, Registration};
use holdfast_types::{ConnectionId, Duration, NodeId, SegmentKey, Time};
use std::collections::BTreeMap;

/// An owner that does not answer for so long is asked again, or its successor; so is a node about a session of its.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// A session of which nobody says for so long that its initiator is there counts as left.
const ABANDONED_AFTER: Duration = Duration::from_secs(5);

/// What was asked of owners, by number.
#[derive(Debug, Default)]
pub(crate) struct Fencing {
    pending: BTreeMap<u64, PendingRegistration>,
    next: u64,
}

#[derive(Debug)]
struct PendingRegistration {
    /// Who asks, in which of its runs.
    node: NodeId,
    process: u64,
    connection: ConnectionId,
    registration: Registration,
    since: Time,
    /// The initiator may have gone on since it logged in.
    is_overtaken: bool,
    /// Its other sessions, as far as it is not known whether it uses them.
    other_sessions: BTreeMap<SessionKey, Vec<FenceTarget>>,
    /// What is left to be fenced; the last is next.
    remaining: Vec<(SegmentKey, FenceTarget)>,
    /// Control is to hear that what was registered before this session is fenced.
    supersedes: bool,
    /// Sessions that are over when everything is fenced.
    to_end: Vec<(SessionKey, FenceTarget)>,
}

impl World {
    /// Control took a registration, and says what is to be fenced before its session may write.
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

    /// These sessions in each segment of the volume.
    fn targets_per_segment(
        &self,
        of: &Registration,
        targets: &[FenceTarget],
    ) -> Vec<(SegmentKey, FenceTarget)> {
        let map = self.map();
        let segments = map.segments_of(of.volume).map(|s| s.key);
        segments.flat_map(|key| targets.iter().map(move |target| (key, *target))).collect()
    }

    /// Finds out which sessions the initiator still uses. False: that is not known yet, or it has left this one.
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

    /// A node is asked whether the initiator of a session of its is there. One that went on elsewhere has hung up, or its
    /// host does not answer any more.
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

    /// Asks the next owner, soon.
    fn schedule_fence(&mut self, asked: PendingRegistration) {
        self.fencing.next += 1;
        let number = self.fencing.next;
        self.fencing.pending.insert(number, asked);
        let delay = Duration::from_micros(300 + self.rng.below(2000));
        self.queue.after(delay, Event::Fence(number));
    }

    /// A question reaches an owner; it is asked again if no answer comes.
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
            // Its volume was deleted.
            return self.fenced(number, true);
        };
        let owner = info.granted.owner;
        if !self.nodes[&owner].is_running() || owner != node && !self.net.open(node, owner) {
            return Ok(());
        }
        let FenceTarget { gateway, session } = target;
        self.input(owner, Input::FenceSession { number, segment, gateway, session })
    }

    /// An owner answers.
    pub(crate) fn fence_answered(&mut self, owner: NodeId, number: u64, done: bool) {
        let Some(asked) = self.fencing.pending.get(&number) else { return };
        if owner == asked.node || self.net.open(owner, asked.node) {
            let delay = Duration::from_micros(300 + self.rng.below(2000));
            self.queue.after(delay, Event::Fenced { number, done });
        }
    }

    /// The answer reaches who asked. One that was not done is asked again in time.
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
                let fenced = Command::SessionFenced { nexus: nexus.clone(), gateway, session, volume };
                self.call(node, fenced, OnReply::Nothing);
                self.call(node, Command::EndSession { nexus, gateway, session, volume }, OnReply::Nothing);
            }
            if !supersedes {
                return self.input(node, Input::SessionRegistered { connection, registration });
            }
            let Registration { nexus, volume, gateway, session, .. } = registration.clone();
            let done = Command::SessionFenced { nexus, gateway, session, volume };
            self.call(node, done, OnReply::Fenced(connection, registration));
        }
        Ok(())
    }
}
