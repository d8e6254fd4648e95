//! Rules for a deaf host, which receives no heartbeats from a majority of the voters (docs/design/control-plane.md#elections).
//!
//! Heartbeats arrive on connections that other hosts open, while consensus uses connections that the leader
//! opens. A leader whose host drops incoming connections could therefore commit that all other hosts are
//! dead. So a deaf host makes no decisions, transfers its leadership, and does not stand for election against
//! a leader.

use holdfast_liveness::Liveness;
use holdfast_types::{Duration, HostId, Time};

/// Pause between a deaf host's searches for a leader.
const SEARCH_EVERY: Duration = Duration::from_millis(500);
/// Time for which a deaf leader must reach a majority before it resigns. The delay lets hosts that have just
/// started send their first heartbeats.
const RESIGN_AFTER: Duration = Duration::from_millis(1500);
/// Time without a leader before a deaf host may stand for election. The delay gives hosts that are not deaf a
/// head start.
const STAND_AFTER: Duration = Duration::from_secs(2);
/// Maximum time after this host stops being deaf during which it declares no host dead. The delay lets the
/// remaining peers reconnect.
const GRACE: Duration = Duration::from_secs(1);

/// The result of querying all other voters for the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaderSearch {
    /// The given host leads.
    Found(HostId),
    /// A majority answered, counting this host, and none of the others leads.
    NoOtherLeader,
    /// Too few voters answered to tell.
    NoMajority,
}

/// A host's record of whether it is deaf (receives no heartbeats from a majority), and since when.
#[derive(Clone, Debug, Default)]
pub struct DeafnessTracker {
    deaf: Option<Deaf>,
    grace_until: Time,
}

#[derive(Clone, Copy, Debug)]
struct Deaf {
    since: Time,
    /// The last time that this or another host was known to lead.
    leader_seen: Time,
    next_search: Time,
    /// The latest search result, and the time when it was first returned.
    search: Option<(LeaderSearch, Time)>,
}

impl DeafnessTracker {
    /// Records the liveness of every voter, including this host. Called once per heartbeat.
    pub fn tick(&mut self, now: Time, voters: &[Liveness], leads: bool) {
        // Count only `Alive` voters as heard, not suspects. Peers that fall silent together may become `Dead`
        // in different ticks, and this host must notice its deafness before the first one does.
        let heard = voters.iter().filter(|liveness| **liveness == Liveness::Alive).count();
        if 2 * heard <= voters.len() {
            let deaf = self.deaf.get_or_insert(Deaf {
                since: now,
                leader_seen: now,
                next_search: now,
                search: None,
            });
            if leads {
                deaf.leader_seen = now;
            }
        } else if let Some(deaf) = self.deaf.take() {
            // This host is no longer deaf, so start the grace period in which it declares no host dead. Limit
            // the period to the duration of the deafness, so that a few late heartbeats barely delay a real
            // failover.
            self.grace_until = now + now.since(deaf.since).min(GRACE);
        }
    }

    /// Returns true if this host receives no heartbeats from a majority. It must then propose no decisions.
    pub fn is_deaf(&self) -> bool {
        self.deaf.is_some()
    }

    /// Returns true if this host is deaf and its own requests do not reach a majority either.
    pub fn is_isolated(&self) -> bool {
        matches!(self.deaf, Some(Deaf { search: Some((LeaderSearch::NoMajority, _)), .. }))
    }

    /// Returns whether a leader search is due. Report its result to [`DeafnessTracker::searched`].
    pub fn wants_search(&self, now: Time) -> bool {
        self.deaf.is_some_and(|deaf| now >= deaf.next_search)
    }

    /// Records the result of a leader search and schedules the next search. Does nothing if this host is no
    /// longer deaf.
    pub fn searched(&mut self, now: Time, result: LeaderSearch) {
        let Some(deaf) = &mut self.deaf else { return };
        deaf.next_search = now + SEARCH_EVERY;
        deaf.search = deaf.search.filter(|(before, _)| *before == result).or(Some((result, now)));
        if let LeaderSearch::Found(_) = result {
            deaf.leader_seen = now;
        }
    }

    /// Returns whether this host may stand for election.
    ///
    /// A deaf host stands only if it reaches a majority and has seen no leader for `STAND_AFTER`. It cannot
    /// be excluded altogether, because it may be the only host whose log can win. A host is also deaf if its
    /// peers have restarted, as they send no heartbeats until there is a leader.
    pub fn may_stand(&self, now: Time) -> bool {
        self.deaf.is_none_or(|deaf| {
            matches!(deaf.search, Some((LeaderSearch::NoOtherLeader, _)))
                && now.since(deaf.leader_seen) >= STAND_AFTER
        })
    }

    /// Returns whether this host should transfer its leadership: the other voters respond, but their
    /// heartbeats do not arrive.
    pub fn should_resign(&self, now: Time) -> bool {
        let search = self.deaf.and_then(|deaf| deaf.search);
        matches!(search, Some((LeaderSearch::NoOtherLeader, since)) if now.since(since) >= RESIGN_AFTER)
    }

    /// Returns whether this deaf host should stop its heartbeats, so that the leader fails over this host's
    /// segments and VMs.
    ///
    /// Returns false while the leader's heartbeats still arrive. Otherwise several hosts that stopped their
    /// heartbeats could keep each other deaf permanently.
    pub fn should_fall_silent(&self, liveness: impl Fn(HostId) -> Liveness) -> bool {
        let search = self.deaf.and_then(|deaf| deaf.search);
        matches!(search, Some((LeaderSearch::Found(leader), _)) if liveness(leader) == Liveness::Dead)
    }

    /// Returns `detected`, but weakens `Dead` to `Suspect` if this host was deaf a moment ago. The peer may
    /// not have had time to reconnect yet.
    pub fn verdict(&self, now: Time, detected: Liveness) -> Liveness {
        match detected {
            Liveness::Dead if now < self.grace_until => Liveness::Suspect,
            other => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Liveness::{Alive, Dead, Suspect};

    fn ms(n: u64) -> Time {
        Time(n * 1_000_000)
    }

    fn hearing(voters: &[Liveness]) -> DeafnessTracker {
        let mut hearing = DeafnessTracker::default();
        hearing.tick(ms(0), voters, false);
        hearing
    }

    #[test]
    fn a_host_is_deaf_unless_most_voters_are_alive() {
        assert!(!hearing(&[Alive]).is_deaf());
        assert!(!hearing(&[Alive, Alive, Dead]).is_deaf());
        assert!(hearing(&[Alive, Suspect, Dead]).is_deaf());
        assert!(hearing(&[Alive, Alive, Dead, Dead]).is_deaf());
    }

    #[test]
    fn a_deaf_host_is_a_candidate_only_after_a_majority_had_time_to_elect_another() {
        let mut host = hearing(&[Alive, Dead, Dead]);
        for (at, result, stands) in [
            (5_000, LeaderSearch::NoMajority, false),
            (6_000, LeaderSearch::Found(HostId(2)), false),
            (7_000, LeaderSearch::NoOtherLeader, false),
            (8_000, LeaderSearch::NoOtherLeader, true),
        ] {
            host.searched(ms(at), result);
            assert_eq!(host.may_stand(ms(at)), stands, "at {at} ms");
        }
        host.tick(ms(9_000), &[Alive, Dead, Dead], true);
        assert!(!host.may_stand(ms(9_500)), "it must not compete with its successor");
    }

    #[test]
    fn a_deaf_leader_resigns_only_if_the_others_keep_answering() {
        let mut host = hearing(&[Alive, Dead, Dead]);
        host.searched(ms(100), LeaderSearch::NoMajority);
        assert!(host.is_isolated() && !host.should_resign(ms(60_000)));
        for (at, resigns) in [(60_000, false), (61_000, false), (61_500, true)] {
            host.searched(ms(at), LeaderSearch::NoOtherLeader);
            assert_eq!(host.should_resign(ms(at)), resigns, "at {at} ms");
        }
    }

    #[test]
    fn a_deaf_host_falls_silent_only_under_a_leader_that_it_does_not_hear() {
        let mut host = hearing(&[Alive, Dead, Dead]);
        assert!(!host.should_fall_silent(|_| Dead));
        host.searched(ms(100), LeaderSearch::Found(HostId(2)));
        assert!(host.should_fall_silent(|_| Dead) && !host.should_fall_silent(|_| Alive));
    }

    #[test]
    fn the_first_host_to_reconnect_does_not_get_the_second_declared_dead() {
        let mut host = hearing(&[Alive, Dead, Dead]);
        host.tick(ms(5_000), &[Alive, Alive, Dead], true);
        assert_eq!(host.verdict(ms(5_900), Dead), Suspect);
        assert_eq!(host.verdict(ms(6_000), Dead), Dead);
    }
}
