//! Chooses the replacement disk for a lost copy.
//!
//! Another disk on the same host is preferred, because this preserves the distribution of copies. The next choice is the
//! disk with the least work ahead, and then the one with the fewest copies relative to its size. A disk that has far
//! more than its share gets no copy, or a small disk would fill as fast as a large one.

use crate::place::{Candidate, Shares, lighter};
use alloc::vec::Vec;
use holdfast_types::{HostId, ReplicaRef};

impl Candidate {
    /// Returns true if this disk may take the place of `lost`. `admits` says which hosts may hold the copy.
    pub fn may_replace(&self, lost: &ReplicaRef, admits: impl Fn(HostId) -> bool) -> bool {
        self.up && self.replica.disk != lost.disk && admits(self.replica.host)
    }
}

/// Returns the disk that replaces `lost`, or `None` if no eligible host is up and has space. `admits` says
/// which hosts may hold the copy; see [`crate::Spread`].
///
/// `work` returns the number of copies that a disk has yet to send or receive, or `None` if the disk is too busy for
/// another.
/// The result can be a busy disk, which means that the copy should wait for it. A copy waits rather than take a slow disk.
/// Unless `is_urgent` is true, it also waits rather than leave its host.
pub fn replacement<'a>(
    candidates: impl IntoIterator<Item = &'a Candidate>,
    lost: &ReplicaRef,
    admits: impl Fn(HostId) -> bool,
    is_urgent: bool,
    work: impl Fn(ReplicaRef) -> Option<usize>,
) -> Option<ReplicaRef> {
    let disks = Vec::from_iter(candidates.into_iter().filter(|c| c.may_replace(lost, &admits)));
    // A disk is compared only with equally preferred ones, so one of them always remains.
    let class = |c: &Candidate| usize::from(c.slow) * 2 + usize::from(c.replica.host != lost.host);
    let shares = [0, 1, 2, 3].map(|n| Shares::new(disks.iter().copied().filter(|c| class(c) == n)));
    let ranked = disks.into_iter().filter(|c| shares[class(c)].allow_another_copy(c)).map(|c| {
        let work = work(c.replica);
        let leaves = c.replica.host != lost.host;
        ((c.slow, is_urgent && work.is_none(), leaves, work.unwrap_or(usize::MAX)), c)
    });
    // Ties go to the lower ID, so the result does not depend on input order.
    let best = ranked.min_by(|(x, a), (y, b)| {
        x.cmp(y).then_with(|| (lighter(b, a), a.replica).cmp(&(lighter(a, b), b.replica)))
    });
    best.map(|(_, c)| c.replica)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use holdfast_types::{DiskId, DiskIncarnation};

    fn copy(host: u16, id: u128) -> ReplicaRef {
        ReplicaRef { host: HostId(host), disk: DiskId(id), incarnation: DiskIncarnation(1) }
    }

    fn disk(host: u16, id: u128, copies: u64) -> Candidate {
        Candidate { replica: copy(host, id), size: 6 << 30, copies, up: true, slow: false }
    }

    fn replacement(disks: &[Candidate], lost: &ReplicaRef, others: &[HostId]) -> Option<ReplicaRef> {
        super::replacement(disks, lost, |host| !others.contains(&host), true, |_| Some(0))
    }

    #[test]
    fn a_small_disk_gets_little_more_than_its_share_even_if_it_alone_is_idle() {
        for hosts in [[1, 1], [2, 3]] {
            let sized = |n: usize, gib: u64| Candidate { size: gib << 30, ..disk(hosts[n], n as u128, 0) };
            let mut disks = [sized(0, 1000), sized(1, 8000)];
            for _ in 0..4500 {
                let to = super::replacement(
                    &disks,
                    &copy(1, 10),
                    |_| true,
                    true,
                    |to| (to.disk.0 == 0).then_some(0),
                );
                disks[to.expect("a disk").disk.0 as usize].copies += 1;
            }
            assert_eq!(disks[0].copies, 599, "its share of 499, and a tenth of its size");
        }
    }

    #[test]
    fn only_an_urgent_copy_leaves_its_busy_host_and_never_for_a_slow_disk() {
        let disks =
            [disk(1, 11, 0), Candidate { slow: true, ..disk(2, 20, 0) }, disk(3, 30, 0), disk(4, 40, 3)];
        let work = |to: ReplicaRef| [None, Some(0), Some(2), Some(1)][usize::from(to.host.0) - 1];
        let choice =
            |count, is_urgent| super::replacement(&disks[..count], &copy(1, 10), |_| true, is_urgent, work);
        assert_eq!(choice(4, true), Some(copy(4, 40)));
        assert_eq!(choice(4, false), Some(copy(1, 11)));
        assert_eq!(choice(2, true), Some(copy(1, 11)));
    }

    #[test]
    fn replacement_prefers_the_same_host_and_then_the_least_loaded_disk_elsewhere() {
        let mut disks = vec![disk(4, 40, 3), disk(2, 20, 0), disk(5, 50, 1), disk(1, 11, 9)];
        let others = [HostId(2), HostId(3)];
        let lost = copy(1, 10);
        assert_eq!(replacement(&disks, &lost, &others), Some(copy(1, 11)));
        disks[3].up = false;
        assert_eq!(replacement(&disks, &lost, &others), Some(copy(5, 50)));
        disks.remove(2);
        assert_eq!(replacement(&disks, &lost, &others), Some(copy(4, 40)));
        disks.remove(0);
        assert_eq!(replacement(&disks, &lost, &others), None, "host 2 has a copy, host 1 is down");
    }

    #[test]
    fn a_disk_is_not_its_own_replacement_and_the_order_does_not_matter() {
        let lost = copy(1, 10);
        assert_eq!(replacement(&[disk(1, 10, 0)], &lost, &[]), None);
        let a = disk(2, 20, 1);
        let b = disk(3, 30, 1);
        assert_eq!(replacement(&[a, b], &lost, &[]), Some(copy(2, 20)));
        assert_eq!(replacement(&[b, a], &lost, &[]), Some(copy(2, 20)));
    }
}
