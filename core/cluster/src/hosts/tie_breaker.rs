//! Tie-breakers, and the default number of copies (docs/design/control-plane.md#tie-breakers).
//!
//! A tie-breaker is a host that only votes. It says so when it joins, and never changes. Missing disks make no
//! tie-breaker, because the disks of a new host may be yet to come.

use crate::{ClusterMap, CommandError, DEFAULT_POOL, Host, Volume};
use holdfast_types::HostId;

pub use holdfast_settings::DEFAULT_COPIES;

impl ClusterMap {
    pub fn is_tie_breaker(&self, host: HostId) -> bool {
        self.hosts.get(&host).is_some_and(|host| host.is_tie_breaker)
    }

    /// Refuses to give a tie-breaker work.
    pub fn check_not_tie_breaker(&self, host: HostId) -> Result<(), CommandError> {
        match self.is_tie_breaker(host) {
            true => Err(CommandError::TieBreaker { host: self.host_name(host) }),
            false => Ok(()),
        }
    }

    /// Returns the members that are no tie-breakers.
    pub fn working_hosts(&self) -> impl Iterator<Item = &Host> + Clone {
        self.members().filter(|host| !host.is_tie_breaker)
    }

    /// Returns true if the cluster is meant to have two hosts and a tie-breaker. One of the two hosts may be missing.
    pub fn is_pair(&self) -> bool {
        let others = self.hosts.values().filter(|host| !host.is_tie_breaker).count();
        others <= 2 && others < self.hosts.len()
    }

    /// Returns true for a pair and for two rooms, of which one may be lost, as may the tie-breaker. A new volume has at most one copy on each side.
    pub fn has_two_sides(&self) -> bool {
        self.is_pair() || self.has_two_domains() || matches!(self.rooms(), Some(1 | 2))
    }

    /// Returns the number of copies of a new volume. Hosts count even while they are down or have no disk.
    pub fn default_copies(&self) -> u8 {
        let by_hosts = self.hosts.len().clamp(1, DEFAULT_COPIES.into()) as u8;
        if self.has_two_sides() { 2 } else { self.fitting_copies(by_hosts) }
    }

    /// Lowers `copies` to the number of hosts that are not declared lost, but not below two. Changes nothing unless the
    /// cluster spreads over domains.
    pub fn fitting_copies(&self, copies: u8) -> u8 {
        if !self.spreads_over_domains {
            return copies;
        }
        let remaining = self.working_hosts().filter(|host| !host.is_declared_lost).count();
        remaining.max(2).min(copies.into()) as u8
    }

    /// Returns the volumes that keep fewer copies than new ones, if the default has risen since the map `before`.
    pub fn outgrown_volumes(&self, before: &ClusterMap) -> impl Iterator<Item = &Volume> {
        let copies = self.default_copies();
        // Where a lost host counts, its replacement raises the default only until that host is removed.
        let counts_lost_host = !self.spreads_over_domains && self.hosts.keys().any(|id| self.is_lost(*id));
        let has_grown = copies > before.default_copies() && !counts_lost_host;
        let listed =
            self.volumes.values().filter(|volume| volume.pool == DEFAULT_POOL && !volume.is_hidden());
        listed.filter(move |volume| has_grown && volume.copies < copies)
    }
}
