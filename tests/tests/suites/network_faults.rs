//! Tests that each network fault becomes one alarm with a name, and that nothing else does. `./x test networks` runs these
//! tests and prints the time until each alarm.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::guard::GuardedTree;
use holdfast_tests::guest::in_debian_kernel;
use holdfast_tests::namespaces::{self, Cut, isolated};
use holdfast_tests::ovs::OpenVswitch;
use holdfast_tests::post::WebServer;
use holdfast_tests::process::{Signal, clusters_dir};
use holdfast_tests::tap::Tap;
use holdfast_tests::wait::{LIMIT, holds_within};
use holdfast_tests::wired::{drop_from, on_host, on_switch, three_hosts};
use holdfast_tests::{succeed, until};
use std::time::{Duration, Instant};

/// Number of rounds that outlast the hold time of any network alarm.
const ALL_HOLDS: usize = 20;
const NONE: [&str; 0] = [];

fn tested_hosts() -> Cluster {
    let cluster = three_hosts();
    cluster.wait_networks_ok();
    cluster
}

fn assert_only(cluster: &Cluster, alarms: &[&str]) {
    cluster.wait_network_rounds(ALL_HOLDS);
    assert_eq!(cluster.network_alarms(), alarms);
}

/// Takes a port of the switch down for one round and up for one round, several times.
fn flap(cluster: &Cluster, port: &str, times: usize) {
    for state in ["down", "up"].repeat(times) {
        on_switch(&format!("ip link set {port} {state}"));
        cluster.wait_network_rounds(1);
    }
}

/// Starts one host with the spare devices `eth1` and `eth2`.
fn host_for_bond(options: Options) -> Cluster {
    let cluster = Cluster::with(Options { namespaces: true, ..options });
    ["eth1", "eth2"].iter().for_each(|device| cluster.namespaces().plug(&[1], device));
    cluster
}

/// Breaks the members of `bond0` in turn.
fn check_bond(cluster: &Cluster) {
    cluster.wait_network_rounds(3);
    let began = Instant::now();
    on_switch("ip link set eth1-1 down");
    cluster.wait_named(began, 1, "bond-degraded", "device bond0: the bond has only eth2 left");
    on_switch("ip link set eth1-1 up");
    until("the bond is whole", LIMIT, || cluster.network_check()["faults"][0].is_null());
    let began = Instant::now();
    flap(cluster, "eth2-1", 3);
    cluster.wait_named(began, 1, "link-flapping", "device eth2: this member of bond bond0");
    assert_eq!(cluster.network_alarms(), ["bond-degraded 1/bond0", "link-flapping 1/eth2"]);
}

/// Acts as a guest without any filter on a host's `lan`. It repeats every probe that it sees 600 times, which fills a
/// tap's queue and takes over the sender's MAC address. Returns the number of frames that it has sent.
fn replay_probes(host: usize, is_done: impl Fn() -> bool) -> usize {
    namespaces::enter(&namespaces::loopback(host));
    let tap = Tap::open("hostile");
    let mut sent = 0;
    // The bridge floods the probes of the other hosts, because it cannot learn the probe tap's address.
    on_host(
        host,
        "cd /sys/class/net; b=$(echo hfb-*); ip link set hostile master $b up; p=$(cd $b/brif; echo hfp-*)
                   ip link set $p type bridge_slave learning off fdb_flush",
    );
    while !is_done() {
        for frame in tap.receive().iter().filter(|frame| frame[12..14] == [0x88, 0xb5]) {
            (0..600).for_each(|_| tap.send(frame));
            sent += 600;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    sent
}

#[test]
#[ignore = "takes minutes: ./x test networks"]
fn a_storage_port_with_a_small_mtu_is_named() {
    isolated(|| {
        let cluster = tested_hosts();
        let began = Instant::now();
        on_switch("ip link set port3 mtu 1400");
        cluster.wait_named(
            began,
            3,
            "mtu-mismatch",
            "net: the storage network carries packets of 1400 bytes, but not of 1500",
        );
        assert_only(&cluster, &["mtu-mismatch 3"]);
        on_switch("ip link set port3 mtu 1500");
        cluster.wait_networks_ok();
    });
}

/// The heartbeats queue behind the first large packet, so host 3 is declared dead although it runs.
#[test]
#[ignore = "takes minutes: ./x test networks"]
fn a_host_that_a_small_mtu_cuts_off_is_not_called_dead() {
    isolated(|| {
        let cluster = tested_hosts();
        // A virtual port with a small MTU still passes the large segments of TCP, so a filter must drop them.
        for port in ["port1", "port2"] {
            drop_from(port, &format!("ip daddr {} meta length gt 1400", namespaces::address(3)));
        }
        drop_from("port3", "meta length gt 1400");
        cluster.fill(VOLUME, 0..8, 1);
        cluster.wait_alarm(1, "host-down", "host-3");

        for question in [&["why"][..], &["why", "host:3"]] {
            let answer = cluster.wait_leading(question, &["but not of 1500", "host-3", "unreachable"]);
            let advice = answer["advice"].to_string();
            assert!(advice.contains("the same MTU") && !advice.contains("bring the host back"), "{answer:#}");
        }
    });
}

#[test]
#[ignore = "takes minutes: ./x test networks"]
fn partial_loss_towards_a_host_is_named() {
    isolated(|| {
        let cluster = tested_hosts();
        let began = Instant::now();
        cluster.namespaces().cut(3, &[1, 2], Cut::Loss);
        cluster.wait_named(began, 3, "packets-lost", "host-3 (device net) loses packets");
        assert_only(&cluster, &["packets-lost 3"]);
    });
}

#[test]
#[ignore = "takes minutes: ./x test networks"]
fn total_loss_in_one_direction_is_named() {
    isolated(|| {
        let cluster = tested_hosts();
        let began = Instant::now();
        drop_from("port2", &format!("ip daddr {}", namespaces::address(3)));
        cluster.wait_named(
            began,
            3,
            "path-one-way",
            "net: the storage network loses all packets on the path from host-2 to host-3",
        );
        assert_only(&cluster, &["path-one-way 2-3"]);
    });
}

#[test]
#[ignore = "takes minutes: ./x test networks"]
fn a_second_machine_with_the_address_of_a_host_is_named() {
    isolated(|| {
        let cluster = tested_hosts();
        let began = Instant::now();
        let mac = "02:00:00:00:0b:ad";
        let address = namespaces::address(3);
        on_switch(&format!("ip link set bridge address {mac}; ip address add {address}/24 dev bridge"));
        // In the worst case, all other hosts send to the second machine, so the leader cannot reach host 3.
        for host in [1, 2] {
            on_host(host, &format!("ip neighbour replace {address} lladdr {mac} dev net"));
        }
        cluster.wait_named(
            began,
            3,
            "address-duplicate",
            &format!("device net: the machine with MAC address {mac}"),
        );
        assert_only(&cluster, &["address-duplicate 3"]);
    });
}

#[test]
#[ignore = "takes minutes: ./x test networks"]
fn a_storage_link_that_flaps_sends_one_message() {
    isolated(|| {
        let cluster = tested_hosts();
        on_switch(&format!("ip address add {}/24 dev bridge", namespaces::address(200)));
        let pager = WebServer::start(namespaces::enter(&format!("{}%switch", namespaces::address(200))));
        cluster.cli(1, &["alarm", "target", "add", "pager", "--webhook", &pager.url()]);
        pager.clear();
        let began = Instant::now();
        std::thread::scope(|scope| {
            scope.spawn(|| flap(&cluster, "port3", 15));
            cluster.wait_named(began, 3, "link-flapping", "device net: the link keeps going down and up");
        });
        assert_eq!(cluster.network_alarms(), ["link-flapping 3/net"]);
        until("the message arrives", LIMIT, || !pager.posts().is_empty());
        let messages = Vec::from_iter(pager.posts().into_iter().map(|post| post.body));
        assert_eq!(messages.len(), 1, "{messages:?}");
    });
}

#[test]
#[ignore = "takes minutes: ./x test networks"]
fn the_members_of_an_open_vswitch_bond_are_named() {
    isolated(|| {
        let cluster = host_for_bond(Options::new(1));
        on_host(1, "ip link set eth1 up; ip link set eth2 up");
        let switch = OpenVswitch::start(1, cluster.folder());
        switch.vsctl(&["add-br", "vs0", "--", "set", "Bridge", "vs0", "datapath_type=netdev"]);
        switch.vsctl(&["add-bond", "vs0", "bond0", "eth1", "eth2"]);
        cluster.cli(1, &["network", "add", "lan", "--bridge", "vs0"]);
        check_bond(&cluster);
    });
}

#[test]
#[ignore = "takes minutes: ./x test networks"]
fn the_members_of_a_kernel_bond_are_named() {
    in_debian_kernel(|| {
        // This kernel's tmpfs has no O_DIRECT.
        let disks = clusters_dir().join("disks");
        let script = r#"mkdir "$0"; mkfs.ext4 -q "$0.img" 2G; mount -o loop "$0.img" "$0""#;
        succeed("sh", &["-ec", script, &disks.to_string_lossy()]);
        let cluster = host_for_bond(Options { disk_dirs: vec![disks], ..Options::new(1) });
        on_host(1, "ip link add bond0 up type bond mode active-backup miimon 100");
        on_host(1, "ip link set eth1 master bond0; ip link set eth2 master bond0");
        cluster.cli(1, &["network", "add", "lan", "--uplink", "bond0", "--vlan", "20"]);
        check_bond(&cluster);
    });
}

/// Host 1 raises the internal port of Open vSwitch, host 2 loses its uplink, and the switch of host 3 hangs. Each fault
/// must cause one alarm. Host 2 raises its port too, but gives it an address, so that is no fault.
#[test]
#[ignore = "takes minutes: ./x test networks"]
fn a_raised_port_a_dead_uplink_and_a_hanging_switch_are_named() {
    isolated(|| {
        let mut cluster = three_hosts();
        let switches = cluster.add_guest_networks();
        let mut tree = GuardedTree::of_host(&cluster, 1);
        tree.baseline();
        tree.watch_under(&["nsenter", "--net=/run/netns/host1"]);

        let began = Instant::now();
        on_host(1, "ip link set vs0 up; true");
        on_host(2, "ip address add 192.0.2.2/24 dev vs0; ip link set vs0 up");
        on_switch("ip link set eth2-2 nomaster");

        cluster.wait_named(
            began,
            1,
            "switch-port-raised",
            "device vs0: this internal port of Open vSwitch was raised by ip < sh",
        );
        cluster.wait_named(
            began,
            2,
            "network-unreachable",
            "vs0: on networks dmz (VLAN 20), edge (VLANs 30, 31, 32, 33)",
        );

        let began = Instant::now();
        switches[2].signal_switch(Signal::Stop);
        cluster.wait_named(began, 3, "switch-unresponsive", "device vs0: Open vSwitch does not answer");

        // The alarms outlast the daemon that has found them.
        cluster.kill(1);
        cluster.start_host(1);
        assert_only(
            &cluster,
            &["network-unreachable 2/vs0", "switch-port-raised 1/vs0", "switch-unresponsive 3"],
        );
        assert!(cluster.network_check()["faults"][2].is_object());
        assert!(!tree.log().contains("hfp-"), "the guard reports the probes: {}", tree.log());

        switches[2].signal_switch(Signal::Cont);
        on_host(1, "ip link set vs0 down");
        on_switch("ip link set eth2-2 master eth2");
        cluster.wait_networks_ok();
    });
}

#[test]
#[ignore = "takes minutes: ./x test networks"]
fn a_hostile_guest_neither_causes_nor_hides_an_alarm() {
    isolated(|| {
        let cluster = three_hosts();
        let _switches = cluster.add_guest_networks();
        std::thread::scope(|scope| {
            let test = scope.spawn(|| {
                assert_only(&cluster, &NONE);
                let began = Instant::now();
                on_switch("ip link set eth1-3 nomaster");
                cluster.wait_named(began, 3, "network-unreachable", "device eth1: on network lan");
            });
            assert!(replay_probes(3, || test.is_finished()) > 10_000);
        });
        assert_eq!(cluster.network_alarms(), ["network-unreachable 3/lan"]);
    });
}

#[test]
#[ignore = "takes minutes: ./x test networks"]
fn a_stalling_stopped_or_dead_host_raises_no_network_alarm() {
    isolated(|| {
        let mut cluster = three_hosts();
        let _switches = cluster.add_guest_networks();
        for rounds in [1, 1, 1, 1, 2, 10] {
            cluster.signal(3, Signal::Stop);
            cluster.wait_network_rounds(rounds);
            cluster.signal(3, Signal::Cont);
            cluster.wait_network_rounds(1);
        }
        cluster.signal(3, Signal::Term);
        cluster.wait_exit(3);
        assert!(!on_host(3, "ip link").contains("hfp-"), "a stopped daemon leaves no probe tap");
        cluster.wait_network_rounds(10);
        cluster.start_host(3);
        cluster.wait_networks_ok();
        on_switch("for port in port3 eth1-3 eth2-3; do ip link set $port down; done");
        cluster.kill(3);
        assert_only(&cluster, &NONE);
    });
}

#[test]
#[ignore = "takes minutes: ./x test networks"]
fn a_healthy_network_stays_silent() {
    isolated(|| {
        let minutes =
            std::env::var("HOLDFAST_SILENT_MINUTES").map_or(60, |text| text.parse().expect("a number"));
        let cluster = three_hosts();
        let _switches = cluster.add_guest_networks();
        println!("{}", cluster.cli(2, &["network", "check"]));
        for minute in 1..=minutes {
            // Print any fault that the network check finds before it becomes an alarm.
            holds_within(Duration::from_secs(60), || {
                let faults = cluster.network_check()["faults"].take();
                faults[0].as_object().inspect(|_| println!("not yet an alarm: {faults}"));
                false
            });
            assert_eq!(cluster.network_alarms(), NONE, "in minute {minute}");
            println!("silent for {minute} min, in round {}", cluster.network_check()["round"]);
        }
        cluster.wait_networks_ok();
        println!("figure: a healthy network raised no alarm in {minutes} min");
    });
}

#[test]
#[ignore = "takes minutes: ./x test networks"]
fn a_duplicate_ipv6_address_is_named() {
    isolated(|| {
        let mut cluster = Cluster::with(Options { namespaces: true, ..Options::new(1) });
        on_host(1, "ip address add fd00::1/64 dev net nodad");
        cluster.kill(1);
        on_host(
            1,
            &format!(
                "sed -i s/{}/fd00::1/ '{}/holdfast.toml'",
                namespaces::address(1),
                cluster.dir(1).display()
            ),
        );
        cluster.start_host(1);
        cluster.wait_network_rounds(5);
        assert_eq!(cluster.network_alarms(), NONE);
        let began = Instant::now();
        on_switch("ip link set bridge address 02:00:00:00:00:06; ip address add fd00::1/64 dev bridge nodad");
        cluster.wait_named(began, 1, "address-duplicate", "02:00:00:00:00:06");
    });
}

#[test]
#[ignore = "takes minutes: ./x test networks"]
fn a_bridge_that_is_down_and_an_uplink_without_carrier_are_both_named() {
    isolated(|| {
        let cluster = tested_hosts();
        cluster.namespaces().plug(&[1, 2, 3], "eth7");
        (1..=3).for_each(|host| {
            on_host(host, "ip link add br7 up type bridge; ip link set eth7 master br7 up");
        });
        cluster.cli(1, &["network", "add", "dmz", "--bridge", "br7"]);
        cluster.wait_networks_ok();
        let began = Instant::now();
        on_host(2, "ip link set br7 down");
        on_switch("ip link set eth7-3 down");
        for host in [2, 3] {
            cluster.wait_named(began, host, "network-unreachable", "the bridge or its uplink is down");
        }
        assert_eq!(cluster.network_alarms(), ["network-unreachable 2/dmz", "network-unreachable 3/dmz"]);
    });
}
