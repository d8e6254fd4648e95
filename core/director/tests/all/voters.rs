//! Tests the choice of the voters.

use crate::common::{at, cluster, must_apply, vms_with_copies};
use holdfast_cluster::{ClusterMap, Command, HostCommand};
use holdfast_director::VoterPlanner;
use holdfast_director::rooms::room_ahead;
use holdfast_types::HostId;

/// Plans once a second with host 1 as the leader, and returns the swaps as `(second, from, to)`.
fn swaps(map: &ClusterMap) -> Vec<(u64, u16, u16)> {
    let mut planner = VoterPlanner::default();
    let mut hosts = Vec::from_iter(map.hosts.keys().copied());
    let plan = |second| {
        let swap = planner.plan(at(second), map, HostId(1), &hosts[..7], &hosts[7..])?;
        let [from, to] =
            [swap.from, swap.to].map(|host| hosts.iter().position(|it| *it == host).expect("a host"));
        hosts.swap(from, to);
        Some((second, swap.from.0, swap.to.0))
    };
    (0..100).filter_map(plan).collect()
}

#[test]
fn healthy_voters_stay_unless_a_swap_spreads_them_better() {
    let mut map = cluster(13, 3, 1);
    assert_eq!(swaps(&map), []);
    for host in 8..=13 {
        must_apply(
            &mut map,
            Command::Host(HostCommand::SetFailureDomain {
                host: HostId(host),
                name: Some(format!("rack{}", host % 2)),
            }),
        );
    }
    assert_eq!(swaps(&map), [(0, 7, 8), (1, 6, 9), (2, 5, 10), (3, 4, 11)]);
}

#[test]
fn a_voter_that_stays_down_is_replaced_by_a_live_host() {
    let mut map = cluster(9, 3, 1);
    for host in [HostId(2), HostId(8)] {
        let incarnation = map.hosts[&host].incarnation;
        must_apply(&mut map, Command::Host(HostCommand::Down { host, incarnation }));
    }
    assert_eq!(swaps(&map), [(30, 2, 9)]);
}

/// Returns a cluster with one host for each letter, which names its domain. `T` is a tie-breaker, and `-` has no domain.
fn spread(letters: &str) -> ClusterMap {
    let mut map = cluster(letters.len() as _, 1, 1);
    map.spreads_over_domains = true;
    for (id, letter) in (1..).map(HostId).zip(letters.chars()) {
        let name = letter.is_lowercase().then(|| letter.to_string());
        must_apply(&mut map, Command::Host(HostCommand::SetFailureDomain { host: id, name }));
        map.hosts.get_mut(&id).expect("a host").is_tie_breaker = letter == 'T';
    }
    map
}

fn take_down(map: &mut ClusterMap, host: u16) {
    let incarnation = map.hosts[&HostId(host)].incarnation;
    must_apply(map, Command::Host(HostCommand::Down { host: HostId(host), incarnation }));
}

/// Plans once a second with host 1 as the leader, and returns the last voters. Each digit is a host.
fn settled_voters(map: &ClusterMap, voters: &str) -> String {
    let mut planner = VoterPlanner::default();
    let mut voters = Vec::from_iter(voters.bytes().map(|digit| HostId(u16::from(digit - b'0'))));
    for second in 0..100 {
        let others = Vec::from_iter(map.hosts.keys().copied().filter(|host| !voters.contains(host)));
        if let Some(next) = planner.plan_by_domain(at(second), map, HostId(1), &voters, &others) {
            assert!(second == 0 || second == 30, "the voters change again after {second} s");
            voters = Vec::from_iter(next);
        }
    }
    voters.iter().map(|host| host.0.to_string()).collect()
}

#[test]
fn no_domain_keeps_half_of_the_votes() {
    for (why, hosts, down, before, after) in [
        ("a large rack gives up a vote", "aabc", &[][..], "1234", "134"),
        ("equal racks keep all votes", "aabbcc", &[], "123456", "123456"),
        ("rooms get equal votes", "aaabbT", &[], "123456", "12456"),
        ("both rooms gain a vote at once", "aaabbbT", &[], "12457", "1234567"),
        ("no room gains a vote alone", "aaabbbT", &[6], "12457", "12457"),
        ("the tie-breaker gets a vote", "aaaabbbbT", &[], "1234567", "1235679"),
        ("the tie-breaker's vote stays", "aaabbbccT", &[9], "1245789", "1245789"),
        ("a room that is down keeps its votes", "aaaabbbT", &[5, 6, 7], "1235678", "1235678"),
        ("a vote moves within its room", "aaabbT", &[2], "12456", "13456"),
        ("a rack that is down keeps its vote", "aabc", &[3], "134", "134"),
        ("a host without a domain gets no vote", "abc-", &[], "123", "123"),
        ("a leader without a domain loses its vote", "-abc", &[], "1234", "234"),
        ("a third vote is never withheld", "ab-", &[], "12", "123"),
        ("two domains cannot be made safe", "aaab", &[], "123", "1234"),
        ("the present majority stays", "aaabc", &[4, 5], "12345", "12345"),
    ] {
        let mut map = spread(hosts);
        down.iter().for_each(|host| take_down(&mut map, *host));
        assert_eq!(settled_voters(&map, before), after, "{why}");
    }
}

#[test]
fn the_votes_of_a_room_pass_on_once_it_is_declared_lost() {
    let mut map = spread("aaabbT");
    for host in [4, 5] {
        take_down(&mut map, host);
        must_apply(&mut map, Command::Host(HostCommand::Lost { host: HostId(host), accept_loss: true }));
    }
    assert_eq!(settled_voters(&map, "12456"), "1236");
}

#[test]
fn a_tie_breaker_that_is_declared_lost_gives_its_vote_to_its_successor() {
    let mut map = spread("abTT");
    take_down(&mut map, 3);
    must_apply(&mut map, Command::Host(HostCommand::Lost { host: HostId(3), accept_loss: false }));
    assert_eq!(settled_voters(&map, "123"), "124");
}

#[test]
fn a_room_is_ahead_once_the_copies_in_the_other_are_dropped() {
    let mut map = cluster(3, 1, 1);
    vms_with_copies(&mut map, &["web"], 128, 2);
    let newest = map.volumes.values().last().expect("the disk").id;
    let holders = Vec::from_iter(map.segments.hosts_of_volume(newest));
    map.spreads_over_domains = true;
    for host in (1..=3).map(HostId) {
        let record = map.hosts.get_mut(&host).expect("a host");
        record.is_tie_breaker = !holders.contains(&host);
        record.failure_domain = Some(format!("room{}", host.0));
    }
    assert!(map.has_two_rooms() && room_ahead(&map).is_empty());

    // A room in maintenance could start no VM if it won. Newer data still counts more.
    let now = holdfast_cluster::UnixSeconds(1);
    must_apply(&mut map, Command::Host(HostCommand::SetMaintenance { host: holders[1], on: true, now }));
    assert_eq!(room_ahead(&map), [holders[0]].into());

    take_down(&mut map, holders[0].0);
    for grant in holdfast_cluster::plan_grants(&map, &Default::default()).grants {
        must_apply(&mut map, Command::Batch(vec![grant]));
    }
    assert_eq!(room_ahead(&map), [holders[1]].into());
}
