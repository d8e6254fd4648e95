//! Failure domains: the racks or rooms whose hosts may fail together (docs/design/copies.md#failure-domains).
//!
//! The names alone only spread the votes, as in version 0.1. Everything here is empty or false until an operator turns
//! [`ClusterMap::spreads_over_domains`] on.

use crate::{ClusterMap, Host};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use holdfast_placement::Spread;
use holdfast_types::HostId;

impl ClusterMap {
    /// Returns the failure domain of a host, if the cluster spreads over domains.
    pub fn domain_of(&self, host: HostId) -> Option<&str> {
        self.hosts.get(&host)?.failure_domain.as_deref().filter(|_| self.spreads_over_domains)
    }

    /// Returns the hosts of each domain, with tie-breakers. A host that an operator has declared lost is in none.
    pub fn domains(&self) -> BTreeMap<&str, Vec<&Host>> {
        let mut domains = BTreeMap::<_, Vec<_>>::new();
        for host in self.members() {
            if let Some(domain) = self.domain_of(host.id).filter(|_| !host.is_declared_lost) {
                domains.entry(domain).or_default().push(host);
            }
        }
        domains
    }

    /// Returns true if the cluster has a tie-breaker, and its other hosts are in exactly two domains.
    pub fn has_two_rooms(&self) -> bool {
        self.rooms() == Some(2)
    }

    /// Returns true if the cluster spreads over exactly two domains, even if it lacks a tie-breaker. A domain that was
    /// declared lost counts until its hosts are removed.
    pub(crate) fn has_two_domains(&self) -> bool {
        BTreeSet::from_iter(self.working_hosts().filter_map(|host| self.domain_of(host.id))).len() == 2
    }

    /// Returns the number of domains beside the tie-breaker. Returns `None` without one, or without the spreading.
    pub(crate) fn rooms(&self) -> Option<usize> {
        let is_room = |hosts: &&Vec<&Host>| hosts.iter().any(|host| !host.is_tie_breaker);
        let applies = self.spreads_over_domains && self.members().any(|host| host.is_tie_breaker);
        applies.then(|| self.domains().values().filter(is_room).count())
    }

    /// Returns the rule for the copies in a pool. Hosts count while they are down, so an outage does not relax it.
    pub fn spread(&self, pool: &str) -> Spread {
        if !self.spreads_over_domains {
            return Spread::default();
        }

        let holders =
            BTreeSet::from_iter(self.disks.values().filter(|disk| disk.pool == pool).map(|disk| disk.host));
        let in_pool =
            |hosts: Vec<&Host>| hosts.iter().map(|host| host.id).filter(|id| holders.contains(id)).collect();
        Spread::new(self.domains().into_values().map(in_pool))
    }
}
