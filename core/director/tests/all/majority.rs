//! Tests which hosts are awaited after an outage of the control plane.

use crate::common::*;
use crate::protection::start;
use holdfast_cluster::{Command, HostCommand};
use holdfast_director::MajorityClock;
use holdfast_types::HostId;

#[test]
fn the_first_heartbeat_of_a_late_host_does_not_end_its_grace() {
    let mut map = start();
    let mut clock = MajorityClock::default();
    let host = HostId(3);
    let incarnation = map.hosts[&host].incarnation;
    must_apply(&mut map, Command::Host(HostCommand::Down { host, incarnation }));
    clock.note_heartbeat(host, &map);
    assert!(clock.awaited_since(host).is_some());
    must_apply(&mut map, Command::Host(HostCommand::Up { host, incarnation }));
    clock.note_heartbeat(host, &map);
    assert_eq!(clock.awaited_since(host), None);
}
