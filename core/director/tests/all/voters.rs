//! Tests the choice of the voters.

use crate::common::{at, cluster, must_apply};
use holdfast_cluster::{ClusterMap, Command, NodeCommand};
use holdfast_director::VoterPlanner;
use holdfast_types::NodeId;

/// Plans once a second with node 1 as the leader, and returns the swaps as `(second, from, to)`.
fn swaps(map: &ClusterMap) -> Vec<(u64, u16, u16)> {
    let (mut planner, mut nodes) = (VoterPlanner::default(), Vec::from_iter(map.nodes.keys().copied()));
    let plan = |second| {
        let swap = planner.plan(at(second), map, NodeId(1), &nodes[..7], &nodes[7..])?;
        let [from, to] =
            [swap.from, swap.to].map(|node| nodes.iter().position(|it| *it == node).expect("a node"));
        nodes.swap(from, to);
        Some((second, swap.from.0, swap.to.0))
    };
    (0..100).filter_map(plan).collect()
}

#[test]
fn healthy_voters_stay_unless_a_swap_spreads_them_better() {
    let mut map = cluster(13, 3, 1);
    assert_eq!(swaps(&map), []);
    for node in 8..=13 {
        must_apply(
            &mut map,
            Command::Node(NodeCommand::SetFailureDomain {
                node: NodeId(node),
                name: Some(format!("rack{}", node % 2)),
            }),
        );
    }
    assert_eq!(swaps(&map), [(0, 7, 8), (1, 6, 9), (2, 5, 10), (3, 4, 11)]);
}

#[test]
fn a_voter_that_stays_down_is_replaced_by_a_live_node() {
    let mut map = cluster(9, 3, 1);
    for node in [NodeId(2), NodeId(8)] {
        let incarnation = map.nodes[&node].incarnation;
        must_apply(&mut map, Command::Node(NodeCommand::Down { node, incarnation }));
    }
    assert_eq!(swaps(&map), [(30, 2, 9)]);
}
