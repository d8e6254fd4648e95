//! The read lease that a copy grants.
//!
//! A seal reply reports the remaining lease time, so that the next owner can wait before it serves
//! (replication.md H9). A restarted copy does not remember its lease and reports the full duration.
//!
//! A lease belongs to the host and the disk of the owner's own copy. One engine serves that disk. It ends its old
//! ownership before it starts the next, and a dead process cannot read. An owner therefore never waits for a lease of
//! its own disk, and changing the in-sync set causes no pause. Another disk of the host may belong to another shard,
//! which may still read under an older map.
//!
//! A holder may release its lease (Gray and Cheriton, "Leases", 1989). Before a handover, the owner stops
//! reading and sends a release, so the next owner need not wait. A release carries the number of the last
//! lease request, so that a delayed release cannot end a newer lease.

use holdfast_types::{DiskId, Duration, Epoch, HostId, Time};

/// The host and the disk of an owner's own copy.
pub(crate) type Holder = (HostId, DiskId);

#[derive(Debug)]
pub(crate) struct Lease {
    length: Duration,
    holder: Holder,
    /// Epoch and number of the latest lease request.
    last_request: (Epoch, u64),
    until: Time,
    /// The time until which a lease granted before this process started may be valid.
    unknown_until: Time,
}

impl Lease {
    /// Creates the lease state of a newly opened copy. Assumes that a lease from before the restart is still
    /// running, unless `sealed` is zero. A copy that was never sealed cannot have granted a lease.
    pub(crate) fn new(now: Time, length: Duration, sealed: Epoch) -> Self {
        let unknown_until = if sealed == Epoch(0) { now } else { now + length };
        Self { length, holder: Holder::default(), last_request: (Epoch(0), 0), until: now, unknown_until }
    }

    /// Grants or renews the lease of `owner`. Returns false if another holder's lease may still be
    /// valid. The caller must have checked that the owner's epoch is current.
    pub(crate) fn grant(&mut self, now: Time, owner: Holder, asked: (Epoch, u64)) -> bool {
        if self.left(now, owner) > Duration::ZERO {
            return false;
        }
        // Keep the highest request number if the holder's requests arrive out of order. Otherwise an old
        // release could end a lease that was requested after it.
        let asked = if self.holder == owner { self.last_request.max(asked) } else { asked };
        self.holder = owner;
        self.last_request = asked;
        self.until = now + self.length;
        true
    }

    /// Ends the lease of `owner`, unless that owner has sent a lease request newer than `upto`
    /// (epoch and request number).
    pub(crate) fn release(&mut self, now: Time, owner: Holder, upto: (Epoch, u64)) {
        if self.holder == owner && self.last_request <= upto {
            self.until = now;
        }
    }

    /// Returns how long a holder other than `owner` may still read.
    pub(crate) fn left(&self, now: Time, owner: Holder) -> Duration {
        let other = if self.holder == owner { now } else { self.until };
        other.max(self.unknown_until).since(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    const L: Duration = Duration::from_secs(1);
    const A: (Epoch, u64) = (Epoch(4), 1);

    fn on(host: u16) -> Holder {
        (HostId(host), DiskId(1))
    }

    #[test]
    fn another_disk_of_the_host_waits_for_the_lease_and_cannot_release_it() {
        let mut lease = Lease::new(Time(0), L, Epoch(0));
        let neighbour = (HostId(1), DiskId(2));
        assert!(lease.grant(Time(0), on(1), A));
        lease.release(Time(0), neighbour, (Epoch(5), 0));
        assert_eq!(lease.left(Time(0), neighbour), L);
    }

    #[test]
    fn a_restarted_copy_reports_a_full_lease_and_gives_none() {
        let mut lease = Lease::new(Time(0), L, Epoch(3));
        assert_eq!(lease.left(Time(0), on(4)), L);
        assert!(!lease.grant(Time(1), on(4), A));
        assert!(lease.grant(Time(0) + L, on(4), A));
    }

    #[test]
    fn a_lease_of_another_owner_must_run_out_first() {
        let mut lease = Lease::new(Time(0), L, Epoch(0));
        assert!(lease.grant(Time(0), on(1), A));
        assert!(lease.grant(Time(10), on(1), A), "its own is renewed");
        assert_eq!(lease.left(Time(10), on(2)), L);
        assert!(!lease.grant(Time(10), on(2), A));
        assert!(lease.grant(Time(10) + L, on(2), A));
    }

    #[test]
    fn a_lease_that_was_given_up_causes_no_delay() {
        let mut lease = Lease::new(Time(0), L, Epoch(0));
        assert!(lease.grant(Time(0), on(1), A));
        lease.release(Time(5), on(2), A);
        assert_eq!(lease.left(Time(5), on(2)), L - Duration(5), "only its holder ends it");
        lease.release(Time(5), on(1), A);
        assert_eq!(lease.left(Time(5), on(2)), Duration::ZERO);
    }

    #[test]
    fn a_stale_release_does_not_end_a_newer_lease() {
        let mut lease = Lease::new(Time(0), L, Epoch(0));
        assert!(lease.grant(Time(0), on(1), (Epoch(4), 2)));
        assert!(lease.grant(Time(1), on(1), (Epoch(4), 1)), "an older question comes late");
        lease.release(Time(1), on(1), (Epoch(4), 1));
        assert_eq!(lease.left(Time(1), on(2)), L);
        lease.release(Time(1), on(1), (Epoch(5), 0));
        assert_eq!(lease.left(Time(1), on(2)), Duration::ZERO, "a later owner on the disk ends it");
    }

    #[test]
    fn a_restarted_copy_ignores_the_release_of_an_unknown_lease() {
        let mut lease = Lease::new(Time(0), L, Epoch(3));
        lease.release(Time(0), on(1), A);
        assert_eq!(lease.left(Time(0), on(2)), L);
    }
}
