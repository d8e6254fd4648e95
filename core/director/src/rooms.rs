//! Decides which of two rooms leads when only the link between them is broken (docs/design/control-plane.md#two-rooms).
//!
//! The tie-breaker relays nothing then, so only the leader's room can commit, and it takes over all segments and VMs. The
//! rules here keep the lead in a room that has the data. They never affect safety: a stale copy serves nothing, whoever
//! leads.

use crate::is_majority;
use alloc::collections::{BTreeMap, BTreeSet};
use holdfast_cluster::ClusterMap;
use holdfast_types::{Duration, HostId, Time};

/// Time without a leader before the tie-breaker stands for election. Its log may be the only one that can win.
const STAND_AFTER: Duration = Duration::from_secs(2);
/// Time without a leader for which the tie-breaker supports only the room that is ahead. It covers a restart of a daemon.
const HEAD_START: Duration = Duration::from_secs(15);
/// Time for which the room that is ahead must ask for a leader before the tie-breaker deposes the other room's leader.
const DEPOSE_AFTER: Duration = Duration::from_secs(3);
/// Minimum time between two such attempts.
const DEPOSE_EVERY: Duration = Duration::from_secs(60);
/// Time after its last pre-vote at which a host no longer counts as asking.
const ASKING_ENDS_AFTER: Duration = Duration::from_secs(2);

/// Returns true if the host is the tie-breaker of two rooms. It then relays nothing, and decides nothing as a leader.
pub fn stands_between_rooms(map: &ClusterMap, host: HostId) -> bool {
    map.is_tie_breaker(host) && map.has_two_rooms()
}

/// Returns the hosts of the room that is ahead: it has more segments whose copy in the other room is stale. With equal
/// data, it is the only room that may run VMs, if the other is in maintenance. The result is empty if neither room is ahead.
pub fn room_ahead(map: &ClusterMap) -> BTreeSet<HostId> {
    if !map.has_two_rooms() {
        return BTreeSet::new();
    }

    let mut leads = BTreeMap::<&str, usize>::new();
    for info in map.unsettled_segments() {
        let Some(room) = info.granted.set.first().and_then(|copy| map.domain_of(copy.host)) else { continue };
        let is_inside = |host| map.domain_of(host) == Some(room);
        let is_current_only_here = info.granted.set.iter().all(|copy| is_inside(copy.host));
        if is_current_only_here && !info.members.iter().all(|copy| is_inside(copy.host)) {
            *leads.entry(room).or_default() += 1;
        }
    }

    let total: usize = leads.values().sum();
    let newer = leads.into_iter().find(|(_, count)| 2 * count > total).map(|(room, _)| room);
    let ahead = newer.or_else(|| only_room_in_service(map));
    let is_inside = |host: &HostId| ahead.is_some_and(|room| map.domain_of(*host) == Some(room));
    map.members().filter(|host| !host.is_tie_breaker).map(|host| host.id).filter(is_inside).collect()
}

fn only_room_in_service(map: &ClusterMap) -> Option<&str> {
    let in_service = map.working_hosts().filter(|host| host.maintenance_since.is_none());
    let rooms = BTreeSet::from_iter(in_service.filter_map(|host| map.domain_of(host.id)));
    rooms.first().copied().filter(|_| rooms.len() == 1)
}

/// The tie-breaker's part in elections.
#[derive(Clone, Debug, Default)]
pub struct TieBreak {
    /// The result of [`room_ahead`].
    ahead: BTreeSet<HostId>,
    /// The other host that last led, and the time of its last message.
    leader: Option<HostId>,
    leader_heard: Time,
    asking: BTreeMap<HostId, Asking>,
    next_deposal: Time,
}

/// The times of the first and the latest pre-vote in an unbroken series.
#[derive(Clone, Copy, Debug)]
struct Asking {
    since: Time,
    last: Time,
}

impl TieBreak {
    pub fn set_ahead(&mut self, hosts: BTreeSet<HostId>) {
        self.ahead = hosts;
    }

    pub fn ahead(&self) -> &BTreeSet<HostId> {
        &self.ahead
    }

    pub fn leader_heard(&mut self, now: Time, leader: HostId) {
        self.leader = Some(leader);
        self.leader_heard = now;
    }

    /// Returns true if the rooms have had their time to elect one of their own hosts.
    pub fn may_stand(&self, now: Time) -> bool {
        now.since(self.leader_heard) >= STAND_AFTER
    }

    /// Records a pre-vote, and returns true if the tie-breaker may agree to it. The room that is behind only has to wait,
    /// because the other room may be unable to win.
    pub fn supports(&mut self, now: Time, candidate: HostId) -> bool {
        self.asking.retain(|_, asking| now.since(asking.last) < ASKING_ENDS_AFTER);
        self.asking.entry(candidate).or_insert(Asking { since: now, last: now }).last = now;

        !self.is_behind(candidate) || now.since(self.leader_heard) >= HEAD_START
    }

    /// Returns true if the tie-breaker `me` must start an election: the room that is behind leads, while the other room is
    /// cut off from it and could win.
    pub fn deposes(&mut self, now: Time, me: HostId, voter_sets: &[BTreeSet<HostId>]) -> bool {
        let is_led_from_behind =
            self.leader.is_some_and(|leader| self.is_behind(leader)) && !self.may_stand(now);
        let keeps_asking = |host: &HostId| {
            self.asking.get(host).is_some_and(|asking| {
                now.since(asking.last) < ASKING_ENDS_AFTER && asking.last.since(asking.since) >= DEPOSE_AFTER
            })
        };
        let cut_off = self.ahead.iter().copied().filter(keeps_asking).chain([me]).collect();

        let is_due = is_led_from_behind && now >= self.next_deposal && is_majority(&cut_off, voter_sets);
        if is_due {
            self.next_deposal = now + DEPOSE_EVERY;
        }
        is_due
    }

    fn is_behind(&self, host: HostId) -> bool {
        !self.ahead.is_empty() && !self.ahead.contains(&host)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    fn at(seconds: u64) -> Time {
        Time(seconds * 1_000_000_000)
    }

    /// Hosts 1 and 2 are ahead, hosts 3 and 4 are behind, and host 5 is the tie-breaker.
    fn tie_break() -> TieBreak {
        let mut tie_break = TieBreak::default();
        tie_break.set_ahead([HostId(1), HostId(2)].into());
        tie_break
    }

    #[test]
    fn the_room_that_is_behind_gets_the_vote_only_after_the_other_had_its_time() {
        let mut tie_break = tie_break();
        tie_break.leader_heard(at(100), HostId(1));
        assert!(tie_break.supports(at(101), HostId(2)) && !tie_break.supports(at(114), HostId(3)));
        assert!(tie_break.supports(at(115), HostId(3)));

        tie_break.set_ahead(BTreeSet::new());
        tie_break.leader_heard(at(200), HostId(1));
        assert!(tie_break.supports(at(201), HostId(3)));
        assert!(!tie_break.may_stand(at(201)) && tie_break.may_stand(at(202)));
    }

    #[test]
    fn a_leader_is_deposed_only_for_a_room_that_is_ahead_and_can_win() {
        let voters = [(1..=5).map(HostId).collect()];
        for (leader, asking, seconds) in
            [(3, &[1, 2][..], &[3, 63][..]), (3, &[1], &[]), (1, &[3, 4], &[]), (3, &[1, 4], &[])]
        {
            let mut tie_break = tie_break();
            let deposes = |second: &u64| {
                tie_break.leader_heard(at(*second), HostId(leader));
                for host in asking {
                    tie_break.supports(at(*second), HostId(*host));
                }
                tie_break.deposes(at(*second), HostId(5), &voters)
            };
            assert_eq!(Vec::from_iter((0..100).filter(deposes)), seconds, "{leader} leads, {asking:?} ask");
        }
    }
}
