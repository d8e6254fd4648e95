//! Tests the choice of the voters.

use crate::common::{at, cluster, must_apply};
use holdfast_cluster::{ClusterMap, Command, HostCommand};
use holdfast_director::VoterPlanner;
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
