//! Tests the network checks with three faults at once. `./x test networks` has the other faults.

use holdfast_tests::namespaces::isolated;
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::wired::{drop_from, on_host, on_switch, three_hosts};
use std::time::Instant;

/// Each host gets one fault. Host 1 raises a device of the switch that must stay down, host 2 loses VLAN 31, and host 3
/// gets too small an MTU. Each must cause one alarm, and show in the table of `network check`.
#[test]
fn each_network_fault_is_one_alarm_that_names_its_host_and_device() {
    isolated(|| {
        let mut cluster = three_hosts();
        let _switches = cluster.add_guest_networks();

        let began = Instant::now();
        on_host(1, "ip link set ovs-netdev up");
        drop_from("eth2-2", "vlan id 31");
        on_switch("ip link set eth1-3 mtu 1400");

        cluster.wait_named(began, 1, "switch-port-raised", "device ovs-netdev");
        cluster.wait_named(
            began,
            2,
            "network-unreachable",
            "vs0: on network edge (VLAN 31), no frames pass to host-1, host-3",
        );
        cluster.wait_named(began, 3, "mtu-mismatch", "eth1: on network lan, no frames with 1500 bytes pass");
        assert_eq!(
            cluster.network_alarms(),
            ["mtu-mismatch 3/lan", "network-unreachable 2/edge", "switch-port-raised 1/ovs-netdev"]
        );

        let said = cluster.refused(2, &["network", "check", "--no-wait"]);
        println!("{said}");
        let table = Vec::from_iter(said.split_whitespace()).join(" ");
        for cells in ["STORAGE dmz edge lan", "ok ok network-unreachable ok host-3", "ok ok ok mtu-mismatch"]
        {
            assert!(table.contains(cells), "{said}");
        }

        // Each host has one probe tap for each guest network, so two of three remain.
        let taps = |host| on_host(host, "ip tuntap list").matches("hfp-").count();
        cluster.cli(1, &["network", "rm", "edge", "--yes"]);
        until("the probe tap of a deleted network is gone", LIMIT, || (1..=3).all(|host| taps(host) == 2));

        cluster.kill(2);
        until("the table says that the host is down", LIMIT, || {
            cluster.network_check()["hosts"][1]["storage"]["code"] == "host-down"
        });
    });
}
