//! The rule that says which hosts may hold the copies of one segment (docs/decisions/0179).
//!
//! No host holds two copies. With failure domains, no domain holds a write quorum either. If a pool has too few domains
//! for that, the copies are spread as evenly as its hosts allow.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use holdfast_types::{HostId, write_quorum};

/// The failure domains of the hosts that have disks in one pool. The default has none, and only keeps hosts apart.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Spread {
    /// The position of each host's domain in `sizes`.
    domains: BTreeMap<HostId, usize>,
    /// The number of hosts in each domain.
    sizes: Vec<usize>,
}

impl Spread {
    /// Takes the hosts of each domain. A host that is not listed gets no copies, unless there are no domains.
    pub fn new(domains: impl IntoIterator<Item = Vec<HostId>>) -> Self {
        let mut spread = Self::default();
        for hosts in domains.into_iter().filter(|hosts| !hosts.is_empty()) {
            spread.domains.extend(hosts.iter().map(|host| (*host, spread.sizes.len())));
            spread.sizes.push(hosts.len());
        }
        spread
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
        if others.contains(&host) {
            return false;
        }
        match self.domains.get(&host) {
            Some(domain) => {
                others.iter().filter(|other| self.domains.get(other) == Some(domain)).count()
                    < self.limit(copies)
            }
            None => self.sizes.is_empty(),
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
        let misplaced = |sizes, hosts: [u16; 3]| spread(sizes).misplaced(3, hosts.map(HostId));
        assert_eq!(misplaced(&[3, 1, 1], [10, 20, 30]), 0);
        assert_eq!(misplaced(&[3, 1, 1], [10, 11, 12]), 2);
        assert_eq!(misplaced(&[3, 1, 1], [10, 20, 99]), 1);
        assert_eq!(misplaced(&[], [10, 11, 99]), 0);
    }
}
