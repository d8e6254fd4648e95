//! The rule that says which hosts may hold the copies of one segment (docs/design/copies.md#failure-domains).
//!
//! No host holds two copies. With failure domains, no domain holds a write quorum either. If a pool has too few domains
//! for that, the copies are spread as evenly as its hosts allow.

use alloc::collections::BTreeSet;
use alloc::{vec, vec::Vec};
use holdfast_types::{HostId, ReplicaRef, write_quorum};

/// The failure domains of the hosts that have disks in one pool. The default has none, and only keeps hosts apart.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Spread {
    /// The position of each host's domain in `sizes`, indexed by host ID. A search reads it for every copy of a pool.
    domains: Vec<Option<usize>>,
    /// The number of hosts in each domain.
    sizes: Vec<usize>,
}

impl Spread {
    /// Takes the hosts of each domain. A host that is not listed gets no copies, unless there are no domains.
    pub fn new(domains: impl IntoIterator<Item = Vec<HostId>>) -> Self {
        let mut spread = Self::default();
        for hosts in domains.into_iter().filter(|hosts| !hosts.is_empty()) {
            for at in hosts.iter().map(|host| usize::from(host.0)) {
                spread.domains.resize(spread.domains.len().max(at + 1), None);
                spread.domains[at] = Some(spread.sizes.len());
            }
            spread.sizes.push(hosts.len());
        }
        spread
    }

    /// Returns the rule that applies once `host` is gone for good.
    pub fn without(mut self, host: HostId) -> Self {
        if let Some(domain) = self.domains.get_mut(usize::from(host.0)).and_then(Option::take) {
            self.sizes[domain] -= 1;
        }
        self
    }

    pub fn has_domains(&self) -> bool {
        self.sizes.iter().any(|hosts| *hosts > 0)
    }

    /// Returns a number that all hosts of one domain share.
    pub fn domain(&self, host: HostId) -> Option<usize> {
        *self.domains.get(usize::from(host.0))?
    }

    /// Returns the most copies that one domain may hold, if a segment has `copies`.
    pub fn limit(&self, copies: usize) -> usize {
        let places = |limit: usize| self.sizes.iter().map(|hosts| limit.min(*hosts)).sum::<usize>();
        (write_quorum(copies) - 1..copies).find(|limit| places(*limit) >= copies).unwrap_or(copies)
    }

    /// Returns true if so many copies can be placed such that any one domain may fail.
    pub fn is_safe(&self, copies: usize) -> bool {
        self.limit(copies) < write_quorum(copies)
    }

    /// Returns true if `host` may hold one of a segment's `copies`, beside those on the hosts `others`.
    pub fn admits(&self, copies: usize, others: &[HostId], host: HostId) -> bool {
        self.admits_beside(copies, others.iter().copied(), host)
    }

    /// Returns true if the copy `from`, which is one of `members`, may move to `host`.
    pub fn admits_move(
        &self,
        copies: usize,
        members: &[ReplicaRef],
        from: &ReplicaRef,
        host: HostId,
    ) -> bool {
        self.admits_beside(copies, members.iter().filter(|copy| *copy != from).map(|copy| copy.host), host)
    }

    fn admits_beside(
        &self,
        copies: usize,
        others: impl Iterator<Item = HostId> + Clone,
        host: HostId,
    ) -> bool {
        if others.clone().any(|other| other == host) {
            return false;
        }
        let Some(domain) = self.domain(host) else { return !self.has_domains() };

        let neighbours = others.filter(|other| self.domain(*other) == Some(domain)).count();
        neighbours == 0 || neighbours < self.limit(copies)
    }

    /// Returns the number of places that `hosts` offer to a segment with so many `copies`.
    pub fn places(&self, copies: usize, hosts: impl IntoIterator<Item = HostId>) -> usize {
        let hosts = BTreeSet::from_iter(hosts);
        if !self.has_domains() {
            return hosts.len();
        }

        let mut counts = vec![0; self.sizes.len()];
        hosts.into_iter().filter_map(|host| self.domain(host)).for_each(|domain| counts[domain] += 1);
        let limit = self.limit(copies);
        counts.into_iter().map(|count| limit.min(count)).sum()
    }

    /// Returns the most copies of one segment that each domain can hold, indexed by [`Self::domain`].
    pub fn places_by_domain(&self, copies: usize) -> impl Iterator<Item = usize> {
        let limit = self.limit(copies);
        self.sizes.iter().map(move |hosts| limit.min(*hosts))
    }

    /// Returns the part of the hosts' `bytes` that segments with so many `copies` can fill. Small domains limit it.
    pub fn usable(&self, copies: usize, bytes: impl IntoIterator<Item = (HostId, u64)>) -> u64 {
        if !self.has_domains() {
            return bytes.into_iter().map(|(_, bytes)| bytes).fold(0, u64::saturating_add);
        }

        let mut sums = vec![0_u64; self.sizes.len()];
        for (domain, bytes) in bytes.into_iter().filter_map(|(host, bytes)| Some((self.domain(host)?, bytes)))
        {
            sums[domain] = sums[domain].saturating_add(bytes);
        }
        let rooms = || self.sizes.iter().zip(&sums).map(|(hosts, room)| ((), *hosts, *room));
        let fits = |data: u64| self.shortage(&[(copies, data)], rooms()).0 == 0;

        // Find the most data that fits, bit by bit.
        let with_bit = |data: u64, bit: u32| if fits(data | 1 << bit) { data | 1 << bit } else { data };
        (0..u64::BITS).rev().fold(0, with_bit).saturating_mul(copies as u64)
    }

    /// Returns the bytes of copies that find no room, and the domains in which further room would help.
    ///
    /// `data` has pairs of a number of copies and the bytes of one copy. `rooms` has each domain with the number of its
    /// hosts and its room in bytes.
    pub fn shortage<D>(
        &self,
        data: &[(usize, u64)],
        rooms: impl Iterator<Item = (D, usize, u64)>,
    ) -> (u64, Vec<D>) {
        let mut left: u128 = data.iter().map(|(copies, bytes)| *copies as u128 * u128::from(*bytes)).sum();
        let mut full = Vec::new();
        for (domain, hosts, room) in rooms {
            let share =
                |(copies, bytes): &(usize, u64)| self.limit(*copies).min(hosts) as u128 * u128::from(*bytes);
            let most: u128 = data.iter().map(share).sum();
            left = left.saturating_sub(most.min(room.into()));
            full.extend((u128::from(room) < most).then_some(domain));
        }
        (u64::try_from(left).unwrap_or(u64::MAX), full)
    }

    /// Returns a quick test for whether [`Self::misplaced`] exceeds zero. The test takes distinct hosts.
    pub fn has_misplaced(&self, copies: usize) -> impl Fn(&[HostId]) -> bool {
        let limit = self.limit(copies);
        move |hosts| {
            hosts.iter().enumerate().any(|(at, host)| match self.domain(*host) {
                None => self.has_domains(),
                domain => hosts[..at].iter().filter(|other| self.domain(**other) == domain).count() >= limit,
            })
        }
    }

    /// Returns the number of copies that must move, if a segment has one on each of `hosts`.
    pub fn misplaced(&self, copies: usize, hosts: impl IntoIterator<Item = HostId>) -> usize {
        let mut kept = Vec::new();
        let mut misplaced = 0;
        for host in hosts {
            match self.admits(copies, &kept, host) {
                true => kept.push(host),
                false => misplaced += 1,
            }
        }
        misplaced
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns domains of these sizes. The hosts of the first are 10, 11 and so on, and those of the second begin at 20.
    fn spread(sizes: &[u16]) -> Spread {
        Spread::new(
            (1..).zip(sizes).map(|(domain, size)| (0..*size).map(|n| HostId(10 * domain + n)).collect()),
        )
    }

    #[test]
    fn no_domain_gets_a_write_quorum_unless_there_are_too_few() {
        for (sizes, copies, limit, is_safe) in [
            (&[2, 2, 2][..], 3, 1, true),
            (&[2, 2, 2], 5, 2, true),
            (&[3, 1, 1], 5, 3, false),
            (&[3, 3], 2, 1, true),
            (&[3, 3], 3, 2, false),
            (&[3], 2, 2, false),
            (&[2, 2, 2], 1, 1, false),
            (&[], 3, 3, false),
        ] {
            let spread = spread(sizes);
            assert_eq!(
                (spread.limit(copies), spread.is_safe(copies)),
                (limit, is_safe),
                "{copies} in {sizes:?}"
            );
        }
    }

    #[test]
    fn a_copy_is_misplaced_in_a_crowded_domain_and_outside_all_domains() {
        let misplaced = |sizes, hosts: [u16; 3]| {
            let count = spread(sizes).misplaced(3, hosts.map(HostId));
            assert_eq!(spread(sizes).has_misplaced(3)(&hosts.map(HostId)), count > 0);
            assert_eq!(spread(sizes).places(3, hosts.map(HostId)), 3 - count);
            count
        };
        assert_eq!(misplaced(&[3, 1, 1], [10, 20, 30]), 0);
        assert_eq!(misplaced(&[3, 1, 1], [10, 11, 12]), 2);
        assert_eq!(misplaced(&[3, 1, 1], [10, 20, 99]), 1);
        assert_eq!(misplaced(&[], [10, 11, 99]), 0);
    }

    #[test]
    fn small_domains_limit_the_usable_space() {
        for (sizes, copies, usable) in [
            (&[2, 2, 2][..], 3, 600),
            (&[4, 4, 1], 3, 300),
            (&[4, 4, 1], 1, 900),
            (&[4, 4, 1], 2, 900),
            (&[9, 1, 1, 2], 3, 600),
            (&[3, 1], 2, 200),
            (&[2], 3, 0),
        ] {
            let hosts = (1..).zip(sizes).flat_map(|(domain, size)| (0..*size).map(move |n| 10 * domain + n));
            let bytes = hosts.chain([99]).map(|host| (HostId(host), 100));
            assert_eq!(spread(sizes).usable(copies, bytes), usable, "{copies} in {sizes:?}");
        }
    }
}
