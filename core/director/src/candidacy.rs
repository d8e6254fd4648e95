//! Decides when a voter may stand for election: only after a pre-vote (Ongaro's dissertation, 9.6; decision 0047).
//!
//! A candidate raises its term, and a higher term deposes the leader even if the candidate gets no vote. A voter
//! that merely misses the leader's messages must therefore not stand. It first asks the others whether they have a
//! leader.

use alloc::collections::BTreeSet;
use holdfast_types::{Duration, NodeId, Time};

/// A voter's knowledge of whether the group needs an election.
#[derive(Clone, Debug, Default)]
pub struct Candidacy {
    /// The time until which this node counts on its leader.
    led_until: Time,
    /// The time until which this node waits for the next chunk of a snapshot.
    receives_until: Time,
    /// True if a majority had no leader in the latest pre-vote.
    has_won_pre_vote: bool,
    /// True if the failure detector has declared the leader dead.
    is_urgent: bool,
    /// True while this node leaves elections to others, because it is deaf.
    abstains: bool,
}

impl Candidacy {
    /// Records a message from a leader, whose next message is due within `lease`.
    pub fn leader_heard(&mut self, now: Time, lease: Duration) {
        *self = Self { led_until: now + lease, abstains: self.abstains, ..Self::default() };
    }

    /// Records that the leader sends nothing but the chunks of a snapshot, the next one within `timeout`. This node
    /// does not stand meanwhile, but it lets others replace a leader that has died.
    pub fn chunk_expected(&mut self, now: Time, timeout: Duration) {
        self.receives_until = now + timeout;
    }

    /// Records that the leader is dead, so the election need not wait for its random timeout.
    pub fn leader_died(&mut self) {
        self.is_urgent = true;
    }

    pub fn set_abstains(&mut self, abstains: bool) {
        self.abstains = abstains;
    }

    /// Returns the time for which this node still counts on its leader. `None` means that it has none: it then
    /// agrees to the pre-votes of others, and holds its own.
    pub fn remaining_lease(&self, now: Time) -> Option<Duration> {
        (now < self.led_until).then(|| self.led_until.since(now))
    }

    /// Records the result of a pre-vote. Returns true if the election must start at once.
    pub fn pre_vote_ended(&mut self, now: Time, is_won: bool) -> bool {
        self.has_won_pre_vote = is_won && now >= self.led_until.max(self.receives_until);
        self.may_stand() && core::mem::take(&mut self.is_urgent)
    }

    /// Returns true if this node may stand when its election timeout expires.
    pub fn may_stand(&self) -> bool {
        self.has_won_pre_vote && !self.abstains
    }
}

/// Returns true if the `agreeing` nodes are a majority of each set of voters. There are two sets while the voters
/// change (joint consensus).
pub fn is_majority(agreeing: &BTreeSet<NodeId>, voter_sets: &[BTreeSet<NodeId>]) -> bool {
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
        let mut node = Candidacy::default();
        assert!(!node.may_stand());
        node.pre_vote_ended(ms(0), true);
        assert!(node.may_stand());
        node.leader_heard(ms(100), LEASE);
        assert!(!node.may_stand());
        node.pre_vote_ended(ms(200), true);
        assert!(!node.may_stand(), "the leader spoke during the pre-vote");
        node.pre_vote_ended(ms(700), true);
        node.set_abstains(true);
        assert!(!node.may_stand());
    }

    #[test]
    fn a_voter_that_receives_a_snapshot_votes_but_is_no_candidate() {
        let mut node = Candidacy::default();
        node.leader_heard(ms(0), LEASE);
        node.chunk_expected(ms(0), Duration::from_secs(10));
        node.pre_vote_ended(ms(5_000), true);
        assert!(!node.may_stand() && node.remaining_lease(ms(5_000)).is_none());
    }

    #[test]
    fn a_dead_leader_causes_one_early_election_after_a_won_pre_vote() {
        let mut node = Candidacy::default();
        node.leader_died();
        assert_eq!(
            [false, true, true].map(|is_won| node.pre_vote_ended(ms(0), is_won)),
            [false, true, false]
        );
    }

    #[test]
    fn a_change_of_voters_needs_a_majority_of_the_old_and_of_the_new() {
        let nodes = |ids: &[u16]| ids.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
        let sets = [nodes(&[1, 2, 3]), nodes(&[1, 2, 3, 4])];
        assert!(is_majority(&nodes(&[1, 2]), &sets[..1]));
        assert!(!is_majority(&nodes(&[1, 2]), &sets));
        assert!(is_majority(&nodes(&[1, 2, 4]), &sets));
    }
}
