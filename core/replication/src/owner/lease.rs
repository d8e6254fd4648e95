//! Proves, after a read, that no newer owner can have acknowledged a write in the meantime (replication.md
//! H9, H10).
//!
//! The proof needs a write quorum of copies. Either their leases are still valid, or they reply to a probe
//! sent after the read arrived. A copy replies to a probe only if no newer owner has sealed it.
//!
//! A restarted copy cannot grant a lease yet, because an earlier lease may still be valid. Its refusal counts
//! as a probe reply, so reads continue at the cost of one round trip per burst.
//!
//! Leases are acquired on demand and renewed only while reads arrive, so an idle segment costs nothing.

use alloc::collections::{BTreeMap, BTreeSet};
use holdfast_types::{Duration, ReplicaRef, Time};

/// Resend interval for unanswered lease requests and probes.
const RETRY: Duration = Duration::from_millis(50);
/// Maximum number of outstanding probes whose replies are tracked.
const MAX_PROBES: usize = 64;

#[derive(Debug)]
pub(crate) struct Leases {
    length: Duration,
    /// Expiry time of each copy's lease, counted from when the request was sent.
    until: BTreeMap<ReplicaRef, Time>,
    asked: BTreeMap<u64, Time>,
    last_asked: Option<Time>,
    next: u64,
    probes: BTreeMap<u64, BTreeSet<ReplicaRef>>,
    confirmed: u64,
}

impl Leases {
    pub(crate) fn new(length: Duration, drift_per_mille: u64) -> Self {
        let length = Duration(length.0 / 1000 * (1000 - drift_per_mille.min(1000)));
        Self {
            length,
            until: BTreeMap::new(),
            asked: BTreeMap::new(),
            last_asked: None,
            next: 1,
            probes: BTreeMap::new(),
            confirmed: 0,
        }
    }

    /// Returns true if at least `quorum` leases are valid at `now`.
    pub(crate) fn valid(&self, now: Time, quorum: usize) -> bool {
        self.until.values().filter(|until| **until > now).count() >= quorum
    }

    /// Returns true if fewer than `quorum` leases have two thirds of their duration left, and no request was
    /// sent recently.
    pub(crate) fn needs_renewal(&self, now: Time, quorum: usize) -> bool {
        let fresh = Duration(self.length.0 / 3 * 2);
        let recent = self.last_asked.is_some_and(|at| now.since(at) < RETRY);
        !recent && !self.valid(now + fresh, quorum)
    }

    /// Registers a lease request that is sent at `now`, and returns its number.
    pub(crate) fn request(&mut self, now: Time) -> u64 {
        let number = self.next;
        self.next += 1;
        self.asked.retain(|_, at| now.since(*at) < self.length);
        self.asked.insert(number, now);
        self.last_asked = Some(now);
        // Track the lease request as a probe too. Even a reply that refuses the lease confirms that no newer
        // owner has sealed the copy.
        self.await_probe(number);
        number
    }

    pub(crate) fn retry_at(&self) -> Option<Time> {
        self.last_asked.map(|at| at + RETRY)
    }

    /// Releases all leases, including requested leases that are not granted yet. Returns the highest
    /// invalidated request number.
    pub(crate) fn release(&mut self) -> u64 {
        self.until.clear();
        self.asked.clear();
        self.last_asked = None;
        self.next - 1
    }

    pub(crate) fn granted(&mut self, from: ReplicaRef, number: u64) {
        if let Some(sent) = self.asked.get(&number) {
            let until = self.until.entry(from).or_default();
            *until = (*until).max(*sent + self.length);
        }
    }

    /// Returns the number of the next probe. Only replies to this probe or a later one can confirm ownership
    /// for a read that arrives now.
    pub(crate) fn next_probe(&self) -> u64 {
        self.next
    }

    /// Returns true if a quorum has replied to probe `number` or a later probe.
    pub(crate) fn proved(&self, number: u64) -> bool {
        self.confirmed >= number
    }

    pub(crate) fn probe(&mut self, now: Time) -> u64 {
        let number = self.next;
        self.next += 1;
        self.last_asked = Some(now);
        self.await_probe(number);
        number
    }

    fn await_probe(&mut self, number: u64) {
        self.probes.insert(number, BTreeSet::new());
        while self.probes.len() > MAX_PROBES {
            self.probes.pop_first();
        }
    }

    pub(crate) fn probed(&mut self, from: ReplicaRef, number: u64, quorum: usize) {
        let Some(replies) = self.probes.get_mut(&number) else { return };
        replies.insert(from);
        if replies.len() >= quorum {
            self.confirmed = self.confirmed.max(number);
            self.probes = self.probes.split_off(&(number + 1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::HostId;
    fn copy(n: u16) -> ReplicaRef {
        ReplicaRef { host: HostId(n), ..ReplicaRef::default() }
    }

    #[test]
    fn a_lease_counts_from_when_it_was_asked_for_and_is_shorter_by_the_drift() {
        let mut leases = Leases::new(Duration::from_secs(1), 10);
        let number = leases.request(Time(0));
        leases.granted(copy(1), number);
        leases.granted(copy(2), number);
        assert!(leases.valid(Time(0) + Duration::from_millis(989), 2));
        assert!(!leases.valid(Time(0) + Duration::from_millis(990), 2));
    }

    #[test]
    fn a_release_voids_all_earlier_lease_requests() {
        let mut leases = Leases::new(Duration::from_secs(1), 10);
        let first = leases.request(Time(0));
        let second = leases.request(Time(0));
        leases.granted(copy(1), first);
        leases.granted(copy(2), first);
        assert_eq!(leases.release(), second);
        leases.granted(copy(1), second);
        leases.granted(copy(2), second);
        assert!(!leases.valid(Time(1), 2), "the answer was on its way");
        let third = leases.request(Time(1));
        leases.granted(copy(1), third);
        leases.granted(copy(2), third);
        assert!(leases.valid(Time(2), 2) && third > second);
    }

    #[test]
    fn one_copys_lease_is_no_quorum() {
        let mut leases = Leases::new(Duration::from_secs(1), 10);
        let number = leases.request(Time(0));
        leases.granted(copy(1), number);
        leases.granted(copy(1), number);
        assert!(!leases.valid(Time(1), 2));
    }

    #[test]
    fn a_probe_sent_before_the_read_proves_nothing() {
        let mut leases = Leases::new(Duration::from_secs(1), 10);
        let early = leases.probe(Time(0));
        let read = leases.next_probe();
        leases.probed(copy(1), early, 2);
        leases.probed(copy(2), early, 2);
        assert!(leases.proved(early) && !leases.proved(read));
    }
}
