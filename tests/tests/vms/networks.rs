//! Tests VM networking with real guests on host bridges. Each host is a network namespace with its own
//! virtual links.

use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::namespaces::{Cut, isolated};
use holdfast_tests::ovs::OpenVswitch;
use holdfast_tests::process::{ChildGuard, Signal, binary};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{fail_run, until, wait_for};
use serde_json::Value;
use std::process::Command;

fn cluster_of_hosts(members: usize) -> Cluster {
    let cluster = Cluster::with(Options { namespaces: true, ..Options::new(members) });
    cluster.add_image();
    cluster
}

/// Creates the bridge `br0` on a host, with `eth1` as its uplink.
fn make_bridge(cluster: &Cluster, host: usize) {
    cluster.namespaces().ip(host, &["link", "add", "br0", "type", "bridge"]);
    for device in ["eth1", "br0"] {
        cluster.namespaces().ip(host, &["link", "set", device, "up"]);
    }
    cluster.namespaces().ip(host, &["link", "set", "eth1", "master", "br0"]);
}

/// Returns a host's network devices whose names start with `begin`.
fn devices(cluster: &Cluster, host: usize, begin: &str) -> Vec<String> {
    let all = cluster.namespaces().ip(host, &["-brief", "link"]);
    let names = all.lines().filter_map(|line| line.split(['@', ' ']).next());
    // The ends of a tap's relay have its name and a letter.
    names.filter(|name| name.starts_with(begin) && !name.ends_with(['i', 'o'])).map(str::to_owned).collect()
}

/// Waits until guest `from` can ping guest `to`. Assigns both IP addresses on every attempt, because a guest
/// that has just booted may still reconfigure its interface.
fn wait_reached(cluster: &Cluster, from: &str, to: &str) {
    until(&format!("{from} reaches {to}"), LIMIT, || {
        cluster.type_into(to, 1, "ip link set eth0 up; ip address replace 10.9.0.2/24 dev eth0\n");
        let ping = "ip address replace 10.9.0.1/24 dev eth0; ping -c 1 -W 2 10.9.0.2 >/dev/null && echo \"has\" reached it\n";
        cluster.type_into(from, 1, ping).contains("has reached it")
    });
}

/// Only hosts 1 and 2 have the bridge `br0`, so the two VMs must run there. The variables `web` and `db` are their hosts.
/// The names of the VMs' tap devices begin with `hft`.
#[test]
fn guests_on_two_hosts_reach_each_other_and_a_host_without_the_bridge_gets_no_vm() {
    isolated(|| {
        let mut cluster = cluster_of_hosts(3);
        cluster.namespaces().plug(&[1, 2], "eth1");
        (1..=2).for_each(|host| make_bridge(&cluster, host));
        cluster.cli(3, &["network", "add", "lan", "--bridge", "br0"]);

        for vm in ["web", "db"] {
            cluster.run_vm(vm, &["--network", "lan"]);
        }
        let web = cluster.wait_vm_runs("web", None);
        let db = cluster.wait_vm_runs("db", None);
        assert_eq!(web + db, 3, "each is on one of the hosts with the bridge: {web}, {db}");
        assert_eq!(cluster.vm("web")["interfaces"][0]["network"], "lan");
        wait_reached(&cluster, "web", "db");

        // The guest `db` forges its MAC address, so its frames must be dropped and reported.
        let began = std::time::SystemTime::now();
        cluster.type_into(
            "db",
            1,
            "ip link set eth0 down; ip link set eth0 address 02:00:00:00:00:09 up; ping -c 1 -W 1 10.9.0.7\n",
        );
        cluster.wait_event("vm-frames-dropped", "db", "--allow mac-spoofing");
        cluster.wait_diagnosed_since(
            1,
            began,
            &["the filter of virtual machine db has dropped", "--allow mac-spoofing"],
        );

        let interface = &cluster.vm("db")["interfaces"][0];
        assert!(interface["dropped_frames"]["mac-spoofing"].as_u64() > Some(0), "{interface}");

        cluster.type_into(
            "db",
            1,
            &format!("ip link set eth0 down; ip link set eth0 address {} up\n", interface["mac"]),
        );

        // Delete and recreate the bridge on the host of `web` while that guest is running. The guest must
        // regain its network connection.
        cluster.namespaces().ip(web, &["link", "delete", "br0"]);
        until("the host is known to lack it", LIMIT, || {
            cluster.json(3, &["network", "show", "lan"])["hosts"].as_array().map(Vec::len) == Some(1)
        });
        until("an alarm says so", LIMIT, || {
            cluster.json(3, &["alarm", "ls"]).to_string().contains("running VMs have lost their network")
        });

        make_bridge(&cluster, web);
        wait_reached(&cluster, "web", "db");

        // A guest whose tap is deleted gets its adapter anew.
        let tap = devices(&cluster, db, "hft");
        cluster.namespaces().ip(db, &["link", "delete", &tap[0]]);
        until("the tap is back", LIMIT, || devices(&cluster, db, "hft") == tap);
        wait_reached(&cluster, "web", "db");

        assert!(
            cluster.refused(1, &["network", "rm", "lan", "--yes"]).contains("is used by virtual machine")
        );

        // Move the running guests to a bridge that Holdfast creates on other links.
        cluster.namespaces().plug(&[1, 2], "eth2");
        let change = ["network", "set", "lan", "--uplink", "eth2"];
        assert!(cluster.refused(1, &change).contains("runs on network lan"));
        cluster.cli(1, &[&change[..], &["--force", "--yes"]].concat());
        (1..=2).for_each(|host| drop(cluster.namespaces().ip(host, &["link", "set", "eth1", "down"])));
        wait_reached(&cluster, "web", "db");

        // Kill the VM `db` while its host's daemon is down. The restarted daemon must remove the leftover tap
        // device.
        let tap = devices(&cluster, db, "hft");
        cluster.kill(db);
        cluster.signal_vms(db, Signal::Kill);
        cluster.start_host(db);
        until("its tap is taken away", LIMIT, || !devices(&cluster, db, "hft").contains(&tap[0]));

        for vm in ["web", "db"] {
            cluster.cli(1, &["vm", "rm", vm, "--yes", "--force"]);
        }
        until("no tap is left", LIMIT, || (1..=3).all(|host| devices(&cluster, host, "hft").is_empty()));
        cluster.cli(1, &["network", "rm", "lan", "--yes"]);
        assert_eq!(devices(&cluster, web, "br0"), ["br0"], "it is the host's own");
    });
}

#[test]
fn bridges_are_created_and_restored_on_each_host_but_never_take_its_own_devices() {
    isolated(|| {
        let cluster = cluster_of_hosts(2);
        cluster.namespaces().plug(&[1, 2], "eth1");
        let network = cluster.json(1, &["network", "add", "dmz", "--uplink", "eth1"]);
        let bridge = network["bridge"].as_str().expect("control named it").to_owned();

        let has_it = |host| {
            let ports = cluster.namespaces().ip(host, &["-brief", "link", "show", "master", &bridge]);
            ports.contains("eth1")
        };
        until("each host has it", LIMIT, || {
            let seen = cluster.json(1, &["network", "show", "dmz"]);
            seen["hosts"].as_array().map(Vec::len) == Some(2)
        });
        assert!(has_it(1) && has_it(2));

        cluster.namespaces().ip(1, &["link", "delete", &bridge]);
        until("it is back", LIMIT, || !devices(&cluster, 1, &bridge).is_empty() && has_it(1));

        // Choose the device that carries the host's own address as a network's uplink. The host must not
        // bridge that device, so a VM on this network must wait and report why.
        cluster.cli(1, &["network", "add", "own", "--uplink", "net"]);
        let make = ["vm", "create", "tiny", "web", "--memory", "128M", "--network", "own"];
        cluster.cli(1, &make);
        let _start = ChildGuard::spawn_quiet(
            Command::new(binary()).args(["vm", "start", "web", "--dir"]).arg(cluster.dir(1)),
        );
        until("the machine says what it waits for", LIMIT, || {
            let vm = cluster.vm("web");
            let why = "net has the host's own address 10.77.0.1: make a bridge yourself";
            vm["state"] == "pending" && vm["reason"].as_str().is_some_and(|said| said.contains(why))
        });
        cluster.wait_healthy();

        cluster.cli(1, &["network", "rm", "dmz", "--yes"]);
        until("it is taken away", LIMIT, || (1..=2).all(|host| devices(&cluster, host, "hfb").is_empty()));
        assert_eq!(devices(&cluster, 1, "eth1"), ["eth1"]);
    });
}

/// Returns the number of frames that a guest has sent through `tap` to its host's bridge. A `tiny` guest sends
/// a DHCP request every few seconds until it gets an answer, and these networks have no DHCP server.
fn frames(cluster: &Cluster, host: usize, tap: &str) -> u64 {
    let said = cluster.namespaces().ip(host, &["-json", "-statistics", "link", "show", tap]);
    let links: Value = serde_json::from_str(&said).expect("ip prints JSON");
    links[0]["stats64"]["rx"]["packets"].as_u64().expect("ip prints counters")
}

/// Waits until a guest sends frames on one of `hosts`, ignoring the tap `except`. Returns its host and tap.
fn wait_for_sender(cluster: &Cluster, hosts: &[usize], except: Option<&str>) -> (usize, String) {
    wait_for(&format!("a guest sends on one of the hosts {hosts:?}"), LIMIT, || {
        let taps = |host: &usize| {
            let host = *host;
            devices(cluster, host, "hft").into_iter().map(move |tap| (host, tap))
        };
        let mut all = hosts.iter().flat_map(taps);
        all.find(|(host, tap)| Some(tap.as_str()) != except && frames(cluster, *host, tap) > 0)
    })
}

/// Host 1 loses the cluster's network but keeps the guests' network. The VM with `--no-ha` is the control: it
/// shows that a guest keeps sending without its disk, unless its host pauses it.
#[test]
fn an_isolated_host_silences_a_guest_before_its_replacement_sends_but_not_one_without_ha() {
    isolated(|| {
        let cluster = cluster_of_hosts(3);
        cluster.namespaces().plug(&[1, 2, 3], "eth1");
        let wait_hosts_with_lan = |count| {
            until(&format!("{count} hosts have the network"), LIMIT, || {
                let lan = cluster.query_any(&["network", "show", "lan"]);
                let hosts = |list: &str| lan[list].as_array().map_or(0, Vec::len);
                (hosts("hosts"), hosts("missing")) == (count, 3 - count)
            });
        };
        // The same name is an Open vSwitch bridge here, and a Linux bridge on the other hosts.
        let ovs = OpenVswitch::start(1, cluster.dir(1));
        ovs.add_bridge("br0", "eth1");
        cluster.cli(1, &["network", "add", "lan", "--bridge", "br0"]);
        wait_hosts_with_lan(1);

        // Only host 1 has the network so far, so a VM on it could not fail over.
        let said = cluster.refused(1, &["vm", "run", "tiny", "web", "--memory", "128M", "--network", "lan"]);
        assert!(said.contains("accept the risk with --overcommit"), "{said}");
        cluster.run_vm("web", &["--network", "lan", "--overcommit"]);
        let (_, old) = wait_for_sender(&cluster, &[1], None);
        cluster.run_vm("pinned", &["--network", "lan", "--no-ha"]);
        let (_, pinned) = wait_for_sender(&cluster, &[1], Some(&old));
        (2..=3).for_each(|host| make_bridge(&cluster, host));
        wait_hosts_with_lan(3);

        cluster.namespaces().cut(1, &[2, 3], Cut::All);
        let (host, new) = wait_for_sender(&cluster, &[2, 3], None);

        // Counts the frames of the old guest, of the one without HA, and of the new guest.
        let count =
            || (frames(&cluster, 1, &old), frames(&cluster, 1, &pinned), frames(&cluster, host, &new));
        let before @ (old_before, pinned_before, new_before) = count();
        until("the new guest and the one without HA keep sending", LIMIT, || {
            let now @ (old_now, pinned_now, new_now) = count();
            if old_now != old_before {
                fail_run(format!(
                    "two instances of a VM are on the network: {before:?} frames, then {now:?}"
                ));
            }
            pinned_now >= pinned_before + 3 && new_now >= new_before + 3
        });

        let vm = wait_for("the VM is shown", LIMIT, || cluster.try_json(host, &["vm", "show", "pinned"]));
        if vm["host"] != 1 {
            fail_run(format!("a VM with --no-ha left its host: {vm}"));
        }

        // The returning host ends the old guest. The VM without HA keeps its process, and therefore its tap.
        cluster.namespaces().heal(1);
        until("only the VM without HA is left on host 1", LIMIT, || {
            devices(&cluster, 1, "hft") == [&*pinned]
        });
    });
}

/// Returns the VLANs of the guests' ports on a host's bridge `vs0`.
fn guest_vlans(ovs: &OpenVswitch) -> Vec<String> {
    let ports = ovs.vsctl(&["--format=csv", "--columns=name,tag", "list", "Port"]);
    ports
        .lines()
        .filter(|line| line.starts_with("hft"))
        .filter_map(|line| Some(line.split_once(',')?.1.into()))
        .collect()
}

/// Two running guests move to the network `lan`, which is VLAN 20 on Open vSwitch. The port, the link state and the queues
/// of `web` must survive a migration.
#[test]
fn a_guest_on_open_vswitch_changes_its_network_and_its_port_follows_a_migration() {
    isolated(|| {
        let mut cluster = cluster_of_hosts(2);
        cluster.namespaces().plug(&[1, 2], "eth1");
        let mut switches = [1, 2].map(|host| OpenVswitch::start(host, cluster.dir(host)));
        switches.iter().for_each(|ovs| ovs.add_bridge("vs0", "eth1"));
        for (network, vlan) in [("lan", "20"), ("dmz", "30")] {
            cluster.cli(1, &["network", "add", network, "--bridge", "vs0", "--vlan", vlan]);
        }
        cluster.run_vm("web", &["--network", "dmz", "--overcommit", "--cpus", "2"]);
        cluster.run_vm("db", &["--overcommit", "--cpus", "2"]);

        let set = |cluster: &Cluster, vm: &str, options: &[&str]| {
            let mac = cluster.vm(vm)["interfaces"][0]["mac"].as_str().unwrap().to_owned();
            // A guest that still boots releases no device, and the command says so.
            until(&format!("{vm} has {options:?}"), LIMIT, || {
                cluster.try_cli(1, &[&["vm", "interface", "set", vm, &mac], options].concat()).is_ok()
            });
        };
        let wait_carrier = |cluster: &Cluster, state: &str| {
            until("the guest sees its link change", LIMIT, || {
                cluster
                    .type_into("web", 1, "echo link=$(cat /sys/class/net/eth0/carrier)\n")
                    .contains(&format!("link={state}"))
            });
        };

        let home = cluster.wait_vm_runs("web", None);
        let [first_switch, second_switch] = &mut switches;
        let (home_switch, other_switch) =
            if home == 1 { (first_switch, second_switch) } else { (second_switch, first_switch) };
        assert_eq!(guest_vlans(home_switch), ["30"]);
        wait_carrier(&cluster, "1");
        set(&cluster, "web", &["--network", "lan", "--rate", "100M", "--down"]);
        assert_eq!(guest_vlans(home_switch), ["20"]);
        assert!(cluster.cli(1, &["vm", "show", "web"]).contains(", down, at most 100 Mbit/s"));

        // The target must have the queues of the running guest, not those of its next start.
        cluster.cli(1, &["vm", "set", "web", "--cpus", "1"]);
        cluster.cli(1, &["vm", "migrate", "web"]);
        until("the source logs half of a veth's speed as its limit", LIMIT, || {
            std::fs::read_to_string(cluster.log(home)).unwrap().contains("memory with at most 5000 Mbit/s")
        });
        assert_eq!(guest_vlans(other_switch), ["20"]);
        until("the old port is gone", LIMIT, || guest_vlans(home_switch).is_empty());

        wait_carrier(&cluster, "0");
        set(&cluster, "web", &["--up"]);
        set(&cluster, "db", &["--network", "lan"]);
        if cluster.wait_vm_runs("db", None) != home {
            cluster.cli(1, &["vm", "migrate", "db"]);
        }
        wait_reached(&cluster, "web", "db");

        // `web` has kept its queues through the migration, and `db` got them when it left the network `user`.
        for vm in ["web", "db"] {
            let queues = cluster.type_into(vm, 1, "echo $(ls /sys/class/net/eth0/queues).\n");
            assert!(queues.contains("rx-0 rx-1 tx-0 tx-1."), "{vm}: {queues}");
        }

        cluster.kill(home);
        home_switch.restart_empty();
        cluster.start_host(home);
        home_switch.add_bridge("vs0", "eth1");
        cluster.wait_healthy();
        wait_reached(&cluster, "web", "db");

        for vm in ["web", "db"] {
            cluster.cli(1, &["vm", "rm", vm, "--yes", "--force"]);
        }
        until("no port is left", LIMIT, || switches.iter().all(|ovs| guest_vlans(ovs).is_empty()));
    });
}
