//! Leases, which keep a guest from running beside its successor (docs/decisions/0073).
//!
//! The daemon renews each process's lease while no other host can be about to restart its VM. The watchdog, a process
//! that outlives the daemon, freezes a guest whose lease has ended. Only the leader's newest map begins a lease.

use crate::HEARTBEAT_TIMEOUT;
use crate::agent::assigned_processes;
use alloc::collections::BTreeMap;
use holdfast_cluster::{ClusterMap, Vm};
use holdfast_director::ha::{Contact, can_fail_over, may_run_elsewhere};
use holdfast_director::vms::{RESTART_WITHIN, TAKEOVER_AFTER};
use holdfast_types::{Duration, NodeId, ProcessId, Time};

/// Interval between calls of [`Leases::renew`].
pub const RENEW_INTERVAL: Duration = Duration::from_millis(500);
/// Time by which a lease ends before a successor may start. It covers an old heartbeat and a late watchdog.
const MARGIN: Duration = Duration(HEARTBEAT_TIMEOUT.0 + Duration::from_secs(1).0);
/// The length of a lease.
pub const LEASE: Duration = Duration(TAKEOVER_AFTER.0 - MARGIN.0);
const LEASE_AFTER_STOP: Duration = Duration(RESTART_WITHIN.0 - MARGIN.0);
/// The end of a lease on a cluster's only node. A pinned VM does not get it, because an operator can release the pin.
const NEVER: Time = Time::NEVER;

/// The daemon's record of the leases that have not ended.
#[derive(Debug)]
pub struct Leases {
    node: NodeId,
    ends: BTreeMap<ProcessId, Time>,
}

impl Leases {
    pub fn new(node: NodeId) -> Self {
        Self { node, ends: BTreeMap::new() }
    }

    /// Returns the end of a process's lease, or `None` if this daemon has none for it.
    pub fn end(&self, process: ProcessId) -> Option<Time> {
        self.ends.get(&process).copied()
    }

    /// Returns the processes that have a lease.
    pub fn processes(&self) -> impl Iterator<Item = ProcessId> {
        self.ends.keys().copied()
    }

    /// Renews the leases that are safe. Returns true if a process needs [`Leases::grant`].
    pub fn renew(&mut self, now: Time, map: &ClusterMap, contact: &Contact) -> bool {
        let assigned = assigned_processes(map, self.node);
        self.ends.retain(|_, end| now < *end);
        for (process, end) in &mut self.ends {
            if *end == NEVER {
                *end = now + LEASE;
            }
            if assigned.get(process).is_some_and(|(_, vm)| !may_run_elsewhere(map, self.node, contact, vm)) {
                *end = (*end).max(if map.nodes.len() > 1 { now + LEASE } else { NEVER });
            }
        }
        assigned.iter().any(|(process, (_, vm))| !self.ends.contains_key(process) && self.may_grant(map, vm))
    }

    /// Begins the missing leases. `newest` must be at least as new as the control plane's map was at `asked_at`.
    pub fn grant(&mut self, asked_at: Time, newest: &ClusterMap) {
        for (process, (_, vm)) in assigned_processes(newest, self.node) {
            if self.may_grant(newest, vm) {
                self.ends.entry(process).or_insert(asked_at + LEASE);
            }
        }
    }

    /// Extends the leases for a planned stop, which the control plane has recorded after `asked_at`.
    pub fn extend_for_stop(&mut self, asked_at: Time) {
        self.ends.values_mut().for_each(|end| *end = (*end).max(asked_at + LEASE_AFTER_STOP));
    }

    fn may_grant(&self, map: &ClusterMap, vm: &Vm) -> bool {
        !can_fail_over(map, vm) || map.nodes.get(&self.node).is_some_and(|node| node.state.is_responsive())
    }
}

/// The watchdog's copy of one lease.
#[derive(Clone, Copy, Debug)]
pub struct Deadline(Time);

impl Deadline {
    /// The deadline of a process that has not had a lease.
    pub const PASSED: Self = Self(Time(0));

    /// Takes the result of [`Leases::end`].
    pub fn update(&mut self, end: Option<Time>) {
        self.0 = end.unwrap_or(self.0);
    }

    /// Ends the extension for a planned stop. The leader does not wait that long for a daemon that fails after its start.
    pub fn daemon_started(&mut self, now: Time) {
        self.0 = if self.0 == NEVER { NEVER } else { self.0.min(now + LEASE) };
    }

    /// Returns true if the guest must not run.
    pub fn has_passed(self, now: Time) -> bool {
        now >= self.0
    }
}
