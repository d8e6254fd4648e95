//! Tests which hosts are awaited after an outage of the control plane.

use crate::common::*;
use crate::protection::start;
use holdfast_cluster::{Command, NodeCommand};
use holdfast_director::MajorityClock;
use holdfast_types::NodeId;

#[test]
fn the_first_heartbeat_of_a_late_host_does_not_end_its_grace() {
    let (mut map, mut clock, node) = (start(), MajorityClock::default(), NodeId(3));
    let incarnation = map.nodes[&node].incarnation;
    must_apply(&mut map, Command::Node(NodeCommand::Down { node, incarnation }));
    clock.note_heartbeat(node, &map);
    assert!(clock.awaited_since(node).is_some());
    must_apply(&mut map, Command::Node(NodeCommand::Up { node, incarnation }));
    clock.note_heartbeat(node, &map);
    assert_eq!(clock.awaited_since(node), None);
}
