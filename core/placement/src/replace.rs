//! Chooses the replacement disk for a lost copy.
//!
//! Another disk on the same host is preferred, because this preserves the distribution of copies. Otherwise
//! the least loaded disk, relative to its size, on a host without a copy of the segment is chosen.

use crate::place::{Candidate, lighter};
use holdfast_types::{HostId, ReplicaRef};

/// Returns the disk that replaces `lost`, or `None` if no eligible host is up and has space. `others` lists
/// the hosts of the segment's other copies.
pub fn replacement<'a>(
    candidates: impl IntoIterator<Item = &'a Candidate>,
    lost: &ReplicaRef,
    others: &[HostId],
) -> Option<ReplicaRef> {
    let may = |c: &&Candidate| c.up && c.replica.disk != lost.disk && !others.contains(&c.replica.host);
    let mut best: Option<&Candidate> = None;
    for disk in candidates.into_iter().filter(may) {
        best = match best {
            Some(b) if !better(disk, b, lost.host) => Some(b),
            _ => Some(disk),
        };
    }
    best.map(|c| c.replica)
}

/// Returns true if `a` is preferable to `b`. Ties go to the lower ID, so the result does not depend on input
/// order.
fn better(a: &Candidate, b: &Candidate, home: HostId) -> bool {
    let is_home = |c: &Candidate| c.replica.host == home && !c.slow;
    let (a_home, b_home) = (is_home(a), is_home(b));
    if a_home != b_home {
        return a_home;
    }
    lighter(a, b) || !lighter(b, a) && a.replica < b.replica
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
        let (a, b) = (disk(2, 20, 1), disk(3, 30, 1));
        assert_eq!(replacement(&[a, b], &lost, &[]), Some(copy(2, 20)));
        assert_eq!(replacement(&[b, a], &lost, &[]), Some(copy(2, 20)));
    }
}
