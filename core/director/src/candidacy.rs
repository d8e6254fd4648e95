//! Decides when a voter may stand for election: only after a pre-vote (Ongaro's dissertation, 9.6; docs/design/control-plane.md#elections).
//!
//! A candidate raises its term, and a higher term deposes the leader even if the candidate gets no vote. A voter
//! that merely misses the leader's messages must therefore not stand. It first asks the others whether they have a
//! leader.

use alloc::collections::BTreeSet;
use holdfast_types::{Duration, HostId, Time};

/// Time for which a leader may be silent, and time that an election may take, as a number of disk flushes.
const PATIENCE_FLUSHES: u64 = 4;
/// Number of votes that a host stores in an election without a retry.
const VOTES_PER_ELECTION: u64 = 3;
/// Pause that each further vote adds before the next election, because the other voters may have slow disks.
const BACKOFF_STEP: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(3);

/// A voter's knowledge of whether the group needs an election.
#[derive(Clone, Debug, Default)]
pub struct Candidacy {
    /// The time until which this host assumes that its leader is alive.
    led_until: Time,
    /// The time until which a silent leader may just be waiting for its disk, assuming that disk is as slow as this
    /// host's.
    leader_flushes_until: Time,
    /// The time until which this host does not stand for election, because it is receiving a snapshot or an election may
    /// be under way.
    waits_until: Time,
    /// Number of votes that this host has stored since it last had a leader.
    votes: u64,
    /// True if the leader is alive, and this host has not measured its own disk since it heard the leader.
    must_probe_disk: bool,
    /// True if a majority had no leader in the latest pre-vote.
    has_won_pre_vote: bool,
    /// True if the failure detector has declared the leader dead.
    is_urgent: bool,
    /// True while this host leaves elections to others, because it is deaf.
    abstains: bool,
}

impl Candidacy {
    /// Records a message from a leader, whose next message is due within `lease`.
    pub fn leader_heard(&mut self, now: Time, lease: Duration) {
        *self = Self {
            led_until: now + lease,
            must_probe_disk: true,
            abstains: self.abstains,
            ..Self::default()
        };
    }

    /// Extends the current leader's lease by the time that a few disk flushes take.
    pub fn allow_for_flushes(&mut self, flush: Duration) {
        self.leader_flushes_until = self.led_until + Duration(PATIENCE_FLUSHES * flush.0);
    }

    /// Returns true if this host must measure its disk before it stands for election. The leader may be silent only
    /// because all disks have just become slow.
    pub fn must_probe_disk(&self) -> bool {
        self.must_probe_disk
    }

    pub fn disk_probed(&mut self, flush: Duration) {
        if core::mem::take(&mut self.must_probe_disk) {
            self.allow_for_flushes(flush);
        }
    }

    /// Records that this host is storing a vote, and gives that election the time for its flushes. `is_new` is false
    /// when the same vote is reported again.
    pub fn voted(&mut self, now: Time, flush: Duration, is_new: bool) {
        self.votes += u64::from(is_new);
        let backoff = (BACKOFF_STEP.0 * self.votes.saturating_sub(VOTES_PER_ELECTION)).min(MAX_BACKOFF.0);
        let election = Duration(PATIENCE_FLUSHES * flush.0);
        self.led_until = self.led_until.max(now + election);
        // A pause of varying length keeps the voters from standing all at once.
        let jitter = now.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) % (election.0 / 2 + backoff + 1);
        self.waits_until = now + election + Duration(backoff + jitter);
        self.has_won_pre_vote = false;
    }

    /// Records that the leader sends nothing but the chunks of a snapshot, the next one within `timeout`. This host
    /// does not stand meanwhile, but it lets others replace a leader that has died.
    pub fn chunk_expected(&mut self, now: Time, timeout: Duration) {
        self.waits_until = now + timeout;
    }

    /// Records that the leader is dead. If this host `is_first` in the line of successors, it need not wait for its random
    /// election timeout.
    pub fn leader_died(&mut self, is_first: bool) {
        self.is_urgent = is_first;
        self.leader_flushes_until = Time(0);
        self.must_probe_disk = false;
    }

    pub fn set_abstains(&mut self, abstains: bool) {
        self.abstains = abstains;
    }

    /// Returns how much longer this host assumes that its leader is alive. `None` means that this host has no leader. It
    /// then agrees to the pre-votes of other hosts, and holds its own pre-vote.
    pub fn remaining_lease(&self, now: Time) -> Option<Duration> {
        let until = if now < self.led_until { self.led_until } else { self.leader_flushes_until };
        (now < until).then(|| until.since(now))
    }

    /// Records the result of a pre-vote. Returns true if the election must start at once.
    pub fn pre_vote_ended(&mut self, now: Time, is_won: bool) -> bool {
        self.has_won_pre_vote = is_won && self.remaining_lease(now).is_none() && now >= self.waits_until;
        self.may_stand() && core::mem::take(&mut self.is_urgent)
    }

    /// Returns true if this host may stand when its election timeout expires.
    pub fn may_stand(&self) -> bool {
        self.has_won_pre_vote && !self.abstains
    }
}

/// Returns true if the `agreeing` hosts are a majority of each set of voters. There are two sets while the voters
/// change (joint consensus).
pub fn is_majority(agreeing: &BTreeSet<HostId>, voter_sets: &[BTreeSet<HostId>]) -> bool {
    voter_sets.iter().all(|voters| 2 * voters.intersection(agreeing).count() > voters.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_millis(600);

    fn ms(n: u64) -> Time {
        Time(n * 1_000_000)
    }

    #[test]
    fn a_voter_is_a_candidate_only_between_a_won_pre_vote_and_the_next_leader_message() {
        let mut host = Candidacy::default();
        assert!(!host.may_stand());
        host.pre_vote_ended(ms(0), true);
        assert!(host.may_stand());
        host.leader_heard(ms(100), LEASE);
        assert!(!host.may_stand());
        host.pre_vote_ended(ms(200), true);
        assert!(!host.may_stand(), "the leader spoke during the pre-vote");
        host.pre_vote_ended(ms(700), true);
        host.set_abstains(true);
        assert!(!host.may_stand());
    }

    #[test]
    fn a_voter_that_receives_a_snapshot_votes_but_is_no_candidate() {
        let mut host = Candidacy::default();
        host.leader_heard(ms(0), LEASE);
        host.chunk_expected(ms(0), Duration::from_secs(10));
        host.pre_vote_ended(ms(5_000), true);
        assert!(!host.may_stand() && host.remaining_lease(ms(5_000)).is_none());
    }

    #[test]
    fn a_dead_leader_causes_one_early_election_after_a_won_pre_vote() {
        let mut host = Candidacy::default();
        host.leader_died(true);
        assert_eq!(
            [false, true, true].map(|is_won| host.pre_vote_ended(ms(0), is_won)),
            [false, true, false]
        );
    }

    #[test]
    fn a_change_of_voters_needs_a_majority_of_the_old_and_of_the_new() {
        let hosts = |ids: &[u16]| ids.iter().copied().map(HostId).collect::<BTreeSet<_>>();
        let sets = [hosts(&[1, 2, 3]), hosts(&[1, 2, 3, 4])];
        assert!(is_majority(&hosts(&[1, 2]), &sets[..1]));
        assert!(!is_majority(&hosts(&[1, 2]), &sets));
        assert!(is_majority(&hosts(&[1, 2, 4]), &sets));
    }
}
