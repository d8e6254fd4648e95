//! The leader's decision state. Every host keeps this state up to date, so a new leader already knows how
//! long a host has been down. A daemon restart resets all timers.

use crate::Decision;
use crate::disks::{Balancer, FailingDisks};
use crate::hosts::{HostJudge, HostObservation};
use crate::mover::Mover;
use crate::protection::SnapshotKeeper;
use crate::rehearsals::Rehearser;
use crate::uptime::UptimeCounter;
use crate::vms::VmScheduler;
use alloc::borrow::Cow;
use alloc::collections::{BTreeMap, BTreeSet};
use holdfast_cluster::{
    ACTIVATION_WINDOW, ClusterMap, OutageTracker, ShutdownPhase, UnixSeconds, apply, plan_grants,
    plan_replacements,
};
use holdfast_types::{Duration, Epoch, HostId, SegmentId, Time};

/// Timeout for a new owner to activate its grant. After it, the segment gets another owner.
pub const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(3);

/// Timeouts for the leader's decisions.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeaderTimeouts {
    /// Time after which an unactivated grant goes to another owner, normally [`ACTIVATION_TIMEOUT`].
    pub stuck_after: Duration,
    /// Grace period before replacing copies that are on a down host or silent disk, or that lack space.
    pub replace_after: Duration,
    /// Pause between two rounds of balancing, normally [`crate::BALANCE_PAUSE`]. `None` disables balancing.
    pub balance_pause: Option<Duration>,
    /// Time for which a disk must be slow before it is evacuated. `None` disables all automatic evacuations.
    pub evacuate_after: Option<Duration>,
    /// Time for which a VM must run on a host before copies follow it there. `None` disables these moves.
    pub localize_after: Option<Duration>,
}

/// The leader's decision logic, with the timers that it keeps outside the cluster map.
#[derive(Clone, Debug, Default)]
pub struct Leader {
    terms: LeaderTimeouts,
    proposal_delay: Duration,
    /// The epoch of each unactivated grant, and the time when it was first seen.
    unactivated: BTreeMap<SegmentId, (Epoch, Time)>,
    hosts: HostJudge,
    outages: OutageTracker,
    balancer: Balancer,
    failing: FailingDisks,
    mover: Mover,
    vms: VmScheduler,
    snapshots: SnapshotKeeper,
    uptime: UptimeCounter,
    rehearser: Rehearser,
}

impl Leader {
    pub fn new(terms: LeaderTimeouts) -> Self {
        Self { terms, ..Self::default() }
    }

    /// Records that a decision was not committed in time. A leader that is too busy to reach the voters also leaves other
    /// hosts without the map, so their lag is no sign of a fault.
    pub fn observe_failed_proposal(&mut self) {
        self.hosts.restart_timers();
    }

    /// Records how much longer than usual a proposal may take, because the control plane's disks are slow.
    pub fn observe_proposal_delay(&mut self, delay: Duration) {
        self.proposal_delay = delay;
    }

    /// Updates the timers from `map`. Call for every new map, on every host.
    pub fn observe_map(&mut self, now: Time, map: &ClusterMap) {
        self.outages.observe_map(now, map);
        self.balancer.observe_map(now, map);
        self.failing.observe_map(now, map);
        self.mover.observe_map(now, map);
        self.vms.observe_map(now, map);
        self.uptime.observe_map(now, map);
    }

    /// Returns the commands to propose now. `now` comes from a [`crate::MajorityClock`];
    /// `clock` is wall-clock time.
    ///
    /// The order is: the states of hosts, epoch grants, replacements of copies, VMs, and then routine work.
    pub fn decide(
        &mut self,
        now: Time,
        clock: UnixSeconds,
        map: &ClusterMap,
        seen: &BTreeMap<HostId, HostObservation>,
    ) -> Decision {
        let mut decision = self.hosts.judge(now, clock, map, seen);
        self.vms.observe_hosts(map, seen);

        // Plan everything else on `next`, the map in which the hosts have their new states.
        let mut next = Cow::Borrowed(map);
        for command in &decision.commands {
            // The commands were derived from this map, so they cannot fail.
            let _ = apply(next.to_mut(), command.clone());
        }

        // While the cluster is halted, plan no grants. They would drop the copies of the hosts that stop first or boot
        // last.
        if next.shutdown.phase == ShutdownPhase::Halted {
            return decision;
        }

        let stuck = self.stuck(now, &next);
        let grants = plan_grants(&next, &stuck);
        for id in &stuck {
            // Reset the activation timer, so that the segment's next owner gets the full timeout.
            self.unactivated.remove(id);
        }

        decision.waiting = grants.waiting;
        decision.is_partial = grants.is_partial;
        decision.commands.extend(grants.grants);

        if next.is_shut_down() {
            decision.commands.extend(self.vms.lost_migrations(now, clock, &next));
            return decision;
        }

        // Plan the replacement of lost copies on `next`, which lacks the grants planned above. If one of
        // these grants makes a replacement stale, the next decision plans that replacement again.
        let mut expired = self.outages.expired(now, self.terms.replace_after);
        expired.hosts.retain(|host| Some(*host) != next.rebooting_host());
        let lost = plan_replacements(&next, &expired);
        decision.unplaced = lost.unplaced;
        decision.commands.extend(lost.drops);
        decision.commands.extend(lost.replacements.iter().map(|r| r.command.clone()));
        decision.replacements = lost.replacements;

        if decision.commands.is_empty() {
            self.plan_optional_moves(now, &next, &mut decision);
        }

        decision.commands.extend(self.vms.lost_tasks(now, clock, &next));
        decision.commands.extend(self.vms.ended_with_their_host(now, clock, &next));
        decision.commands.extend(self.vms.lost_migrations(now, clock, &next));
        decision.commands.extend(self.vms.count_waits(now, clock, &next));
        decision.commands.extend(self.vms.free_held_host(now, clock, &next));

        // Starts come first. The evacuations continue with a decision whose map has them.
        decision.starts = self.vms.plan(now, clock, &next);
        if decision.starts.is_empty() {
            for command in self.vms.migrations(clock, &next) {
                // The later plans must see where these VMs go. A command that fails here fails in the batch too.
                let _ = apply(next.to_mut(), command.clone());
                decision.commands.push(command);
            }
        }

        decision.commands.extend(self.rehearser.plan(now, clock, &next, &decision.starts));
        decision.commands.extend(decision.starts.iter().map(|start| start.command.clone()));

        self.mover.plan((now, clock), &next, seen, &mut decision);
        self.snapshots.plan(now, &next, &mut decision);
        decision.commands.extend(self.uptime.plan(now, &next));
        decision
    }

    /// Adds the evacuation of a failing disk or, if there is none, a round of balancing.
    fn plan_optional_moves(&mut self, now: Time, map: &ClusterMap, decision: &mut Decision) {
        if let Some(command) = self.terms.evacuate_after.and_then(|after| self.failing.plan(now, map, after))
        {
            decision.commands.push(command);
        } else if let Some(pause) = self.terms.balance_pause {
            let overdue = self.outages.expired(now, self.terms.replace_after).resyncs;
            decision.replacements = self.balancer.plan(now, map, pause, self.terms.localize_after, &overdue);
            decision.commands.extend(decision.replacements.iter().map(|r| r.command.clone()));
        }
    }

    /// Returns the segments whose activation has timed out. A host with many grants activates them in turns, so their
    /// timeouts restart whenever that host completes an activation.
    fn stuck(&mut self, now: Time, map: &ClusterMap) -> BTreeSet<SegmentId> {
        // Forget the timers of grants that are activated or superseded, and note each owner's progress.
        let mut progress: BTreeMap<HostId, Progress> = BTreeMap::new();
        self.unactivated.retain(|id, (epoch, _)| {
            let Some(info) = map.segments.get(id).filter(|info| info.granted.epoch == *epoch) else {
                return false;
            };
            let is_active = info.active.epoch == *epoch;
            let of_owner = progress.entry(info.granted.owner).or_default();
            of_owner.grants += 1;
            of_owner.has_activated |= is_active;
            !is_active
        });

        let timeout = self.terms.stuck_after + self.proposal_delay;
        let mut stuck = BTreeSet::new();
        for info in map.unsettled_segments().filter(|info| info.active.epoch != info.granted.epoch) {
            let (_, since) = self.unactivated.entry(info.key.segment).or_insert((info.granted.epoch, now));

            let owner_progress = progress.get(&info.granted.owner);
            let waits_its_turn =
                owner_progress.is_some_and(|it| it.has_activated && it.grants > ACTIVATION_WINDOW);
            if waits_its_turn {
                *since = now;
            }

            if now >= *since + timeout {
                stuck.insert(info.key.segment);
            }
        }
        stuck
    }
}

/// A host's progress in activating the grants that were still unactivated at the last decision.
#[derive(Default)]
struct Progress {
    grants: usize,
    has_activated: bool,
}
