//! Leases, which keep a guest from running on after its VM was restarted elsewhere (docs/design/failover.md#leases).
//!
//! The daemon renews each process's lease while no other host can be about to restart its VM. The watchdog, a process
//! that outlives the daemon, freezes a guest whose lease has ended. Only the leader's newest map begins a lease.
//! A lease has no end if nobody could start the VM elsewhere (docs/design/failover.md#leases).

use crate::HEARTBEAT_TIMEOUT;
use crate::agent::assigned_processes;
use alloc::collections::BTreeMap;
use holdfast_cluster::{ClusterMap, Command, HostCommand, HostState, RESTART_WITHIN, Vm};
use holdfast_director::ha::{Contact, may_run_elsewhere};
use holdfast_types::{Duration, HostId, ProcessId, Time};

/// Interval between calls of [`Leases::renew`].
pub const RENEW_INTERVAL: Duration = Duration::from_millis(500);
/// Time between the end of a lease and the earliest restart of the VM elsewhere. It allows for an old heartbeat and a late
/// watchdog.
const MARGIN: Duration = Duration(HEARTBEAT_TIMEOUT.0 + Duration::from_secs(1).0);

/// Returns the length of a finite lease.
pub fn lease_length(takeover_time: Duration) -> Duration {
    Duration(takeover_time.0 - MARGIN.0)
}

/// The daemon's record of the leases that have not ended.
#[derive(Debug)]
pub struct Leases {
    host: HostId,
    ends: BTreeMap<ProcessId, Time>,
    /// The time until which a planned stop has extended the leases.
    extended_until: Time,
}

impl Leases {
    pub fn new(host: HostId) -> Self {
        Self { host, ends: BTreeMap::new(), extended_until: Time(0) }
    }

    /// Returns the end of a process's lease, or `None` if this daemon has none for it.
    pub fn end(&self, process: ProcessId) -> Option<Time> {
        self.ends.get(&process).copied()
    }

    /// Returns the processes that have a lease.
    pub fn processes(&self) -> impl Iterator<Item = ProcessId> {
        self.ends.keys().copied()
    }

    /// Renews the lease of each VM that no other host can be about to restart. Returns true if a process needs
    /// [`Leases::grant`].
    pub fn renew(&mut self, now: Time, map: &ClusterMap, contact: &Contact) -> bool {
        let assigned = assigned_processes(map, self.host);
        self.ends.retain(|_, end| now < *end);
        let longest = (now + lease_length(map.takeover_time())).max(self.extended_until);
        for (process, end) in &mut self.ends {
            *end = match assigned.get(process) {
                Some((_, vm)) if map.allows_endless_lease(self.host, vm) => Time::NEVER,
                Some((_, vm)) if !may_run_elsewhere(map, self.host, contact, vm) => longest,
                _ => longest.min(*end),
            };
        }
        assigned.iter().any(|(process, (_, vm))| !self.ends.contains_key(process) && self.may_grant(map, vm))
    }

    /// Begins the missing leases. `newest` must be at least as new as the control plane's map was at `asked_at`.
    pub fn grant(&mut self, asked_at: Time, newest: &ClusterMap) {
        for (process, (_, vm)) in assigned_processes(newest, self.host) {
            if self.may_grant(newest, vm) {
                self.ends.entry(process).or_insert(asked_at + lease_length(newest.takeover_time()));
            }
        }
    }

    /// Extends the leases for a planned stop, which the control plane has recorded after `asked_at`.
    pub fn extend_for_stop(&mut self, asked_at: Time) {
        self.extended_until = asked_at + lease_length(RESTART_WITHIN);
        self.ends.values_mut().for_each(|end| *end = (*end).max(self.extended_until));
    }

    /// Returns the command that confirms that the former leases have ended, if the map waits for that. The watchdog must
    /// already have the result of a renewal with this map.
    ///
    /// Returns `None` while a process has no lease from this daemon, because the watchdog then keeps the earlier daemon's
    /// lease.
    pub fn confirmation(&self, map: &ClusterMap) -> Option<Command> {
        map.hosts
            .get(&self.host)
            .filter(|host| host.former_leases.is_some() && host.state == HostState::Up)?;
        let has_all =
            assigned_processes(map, self.host).keys().all(|process| self.ends.contains_key(process));
        has_all.then_some(Command::Host(HostCommand::ConfirmLeases {
            host: self.host,
            map_version: map.version,
        }))
    }

    fn may_grant(&self, map: &ClusterMap, vm: &Vm) -> bool {
        map.allows_endless_lease(self.host, vm) || map.is_responsive(self.host)
    }
}

/// The watchdog's copy of one lease.
#[derive(Clone, Copy, Debug)]
pub struct Deadline(Time);

impl Deadline {
    /// The deadline of a process that has not had a lease.
    pub const PASSED: Self = Self(Time(0));

    /// Sets the deadline to the result of [`Leases::end`]. `None` keeps the current deadline.
    pub fn update(&mut self, end: Option<Time>) {
        self.0 = end.unwrap_or(self.0);
    }

    /// Returns true if the guest must not run.
    pub fn has_passed(self, now: Time) -> bool {
        now >= self.0
    }
}
