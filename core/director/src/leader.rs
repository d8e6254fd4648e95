//! The leader's judgement. Every node keeps it up to date, leading or not, so that whoever leads next knows since when a node
//! has been away; a daemon that starts gives everybody a full term.

use crate::Decision;
use crate::vms::VmScheduler;
use alloc::collections::{BTreeMap, BTreeSet};
use holdfast_cluster::{
    ClusterMap, Format, Liveness, Node, NodeState, OutageTracker, SingleCommand, UnixSeconds, apply,
    plan_grants, plan_replacements,
};
use holdfast_types::{Duration, Epoch, NodeId, ProcessIncarnation, SegmentId, Time};

/// The most grants of one decision; the rest follows in the next.
const MAX_GRANTS: usize = 512;

/// A segment whose new owner has not begun by then gets another one.
pub const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the leader waits.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeaderTimeouts {
    /// A grant that was not activated for so long goes to another owner: [`STUCK_AFTER`].
    pub stuck_after: Duration,
    /// The copies of a node that has been away for so long are placed anew, and those that lacked room for so long.
    pub replace_after: Duration,
}

/// What the leader's node knows of a node, itself included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeObservation {
    /// Whether it answers.
    pub liveness: Liveness,
    /// The run of its daemon that was heard last; zero: none.
    pub run: ProcessIncarnation,
    /// The latest format that this run knows.
    pub max_format: Format,
}

/// What the leader goes by besides the map.
#[derive(Clone, Debug, Default)]
pub struct Leader {
    terms: LeaderTimeouts,
    /// Since when a segment's grant has not been activated.
    unactivated: BTreeMap<SegmentId, (Epoch, Time)>,
    outages: OutageTracker,
    hosts: VmScheduler,
}

impl Leader {
    /// With nothing to wait for yet.
    pub fn new(terms: LeaderTimeouts) -> Self {
        Self { terms, ..Self::default() }
    }

    /// Takes note of a map. To be called for each that comes, on every node.
    pub fn observe_map(&mut self, now: Time, map: &ClusterMap) {
        self.outages.observe_map(now, map);
        self.hosts.observe_map(now, map);
    }

    /// What is to be proposed now. `now` is on a clock that stands still while the host sleeps, `clock` on the wall's.
    pub fn decide(
        &mut self,
        now: Time,
        clock: UnixSeconds,
        map: &ClusterMap,
        seen: &BTreeMap<NodeId, NodeObservation>,
    ) -> Decision {
        let mut decision = judge_nodes(map, seen);
        let mut next = map.clone();
        for command in &decision.commands {
            // Made from this map: each applies.
            let _ = apply(&mut next, command.clone());
        }
        let stuck = self.stuck(now, &next);
        let grants = plan_grants(&next, &stuck);
        for id in &stuck {
            // Its next owner gets a full term.
            self.unactivated.remove(id);
        }
        decision.waiting = grants.waiting;
        decision.commands.extend(grants.grants.into_iter().take(MAX_GRANTS));
        // Made from the map before these grants: a replacement that one of them makes stale is planned again.
        let lost = plan_replacements(&next, &self.outages.expired(now, self.terms.replace_after));
        decision.unplaced = lost.unplaced;
        decision.commands.extend(lost.drops);
        decision.commands.extend(lost.replacements.iter().map(|r| r.command.clone()));
        decision.replacements = lost.replacements;
        decision.commands.extend(self.hosts.lost_tasks(now, clock, &next));
        decision.commands.extend(self.hosts.ended_with_their_host(now, clock, &next));
        decision.commands.extend(self.hosts.lost_migrations(now, clock, &next));
        decision.commands.extend(self.hosts.migrations(clock, &next));
        decision.starts = self.hosts.plan(now, clock, &next);
        decision.commands.extend(decision.starts.iter().map(|start| start.command.clone()));
        let known = known_to_all(map, seen);
        if known > map.format {
            decision.commands.push(SingleCommand::RaiseFormat { to: known });
        }
        decision
    }

    /// The segments whose grant has not been activated for too long.
    fn stuck(&mut self, now: Time, map: &ClusterMap) -> BTreeSet<SegmentId> {
        let mut still = BTreeMap::new();
        for (id, info) in map.segments.iter().filter(|(_, i)| i.active.epoch != i.granted.epoch) {
            let since = match self.unactivated.get(id) {
                Some((epoch, since)) if *epoch == info.granted.epoch => *since,
                _ => now,
            };
            still.insert(*id, (info.granted.epoch, since));
        }
        self.unactivated = still;
        let is_late = |since: &Time| now.since(*since) >= self.terms.stuck_after;
        self.unactivated.iter().filter(|(_, (_, since))| is_late(since)).map(|(id, _)| *id).collect()
    }
}

fn judge_nodes(map: &ClusterMap, seen: &BTreeMap<NodeId, NodeObservation>) -> Decision {
    let mut decision = Decision::default();
    for node in map.nodes.values().filter(|n| n.incarnation.0 > 0) {
        let (id, incarnation) = (node.id, node.incarnation);
        let liveness = seen.get(&id).map(|s| s.liveness);
        match node.state {
            NodeState::Up | NodeState::Stopping if liveness == Some(Liveness::Dead) => {
                decision.down.push(id);
                decision.commands.push(SingleCommand::NodeDown { node: id, incarnation });
            }
            NodeState::Down if liveness == Some(Liveness::Alive) && current(node, seen).is_some() => {
                decision.up.push(id);
                decision.commands.push(SingleCommand::NodeUp { node: id, incarnation });
            }
            _ => {}
        }
    }
    decision
}

/// What is known of the node's current run.
fn current<'a>(node: &Node, seen: &'a BTreeMap<NodeId, NodeObservation>) -> Option<&'a NodeObservation> {
    seen.get(&node.id).filter(|s| s.run == node.incarnation && s.run.0 > 0)
}

/// The latest format that every node knows. One that was never heard may come with an earlier build.
fn known_to_all(map: &ClusterMap, seen: &BTreeMap<NodeId, NodeObservation>) -> Format {
    let known = map.nodes.values().map(|node| current(node, seen).map_or(Format::FIRST, |s| s.max_format));
    known.min().unwrap_or_default()
}
