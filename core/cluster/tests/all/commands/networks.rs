//! Tests for the VM network commands.

use super::*;
use holdfast_settings::{Allowance, Vlans};

fn add(name: &str, bridge: &str, uplink: Option<(&str, Option<u16>)>) -> Command {
    let vlans = uplink.and_then(|(_, vlan)| vlan).map_or(Vlans::Untagged, Vlans::Access);
    let name = name.into();
    let bridge = bridge.into();
    let uplink = uplink.map(|(device, _)| device.into());
    Command::Network(NetworkCommand::Create(
        Network { name, bridge, uplink, vlans, ..Network::default() }.into(),
    ))
}

fn add_trunk(name: &str, vlans: &str) -> Command {
    let uplink = Some("eth1".into());
    let vlans = Vlans::Trunk(vlans.parse().unwrap());
    Command::Network(NetworkCommand::Create(
        Network { name: name.into(), uplink, vlans, ..Network::default() }.into(),
    ))
}

fn new_vm(name: &str, network: &str) -> Command {
    let disk =
        NewDisk { name: name.into(), size: 1 << 30, copies: 1, pool: "default".into(), ..NewDisk::default() };
    let interfaces = vec![Interface { network: network.into(), ..Interface::default() }.into()];
    let spec = VmSpec { interfaces, ..VmSpec::sized(1, 256) };
    let uuid = name.len() as u128;
    let disks = vec![disk.into()];
    let new = NewVm { name: name.into(), uuid, spec: spec.into(), disks, ..NewVm::default() };
    Command::Vm(VmCommand::Create(new.into()))
}

#[test]
fn a_network_uses_an_existing_bridge_or_gets_a_unique_bridge_name() {
    let mut map = cluster(1);
    ok(&mut map, add("lan", "br0", None));
    assert_eq!(map.networks["lan"].bridge, "br0");
    let uplink = Some(("enp129s0f0np0", Some(20)));
    ok(&mut map, add("dmz", "", uplink));
    let first = map.networks["dmz"].bridge.clone();
    assert!(first.starts_with("hfb-") && first.len() <= MAX_DEVICE_BYTES, "{first}");
    ok(&mut map, Command::Network(NetworkCommand::Delete { name: "dmz".into() }));
    ok(&mut map, add("dmz", "", uplink));
    assert_ne!(map.networks["dmz"].bridge, first, "a host that was away tells one from the other");
}

#[test]
fn invalid_networks_are_rejected_with_a_reason() {
    let mut map = cluster(1);
    ok(&mut map, add("lan", "br0", None));
    ok(&mut map, add("dmz", "", Some(("eth1", Some(20)))));

    let cases = [
        (add("lan", "br1", None), "there is a network named 'lan' already"),
        (add("user", "br1", None), "there is a network named 'user' already"),
        (add("Lan", "br1", None), "the network name 'Lan' is not allowed: it contains 'L'"),
        (add("a", "a-very-long-name", None), "'a-very-long-name' is not a valid network device name"),
        (add("a", "", None), "'' is not a valid"),
        (add("a", "-j", None), "'-j' is not a valid"),
        (add("a", "", Some(("../x", None))), "'../x' is not a valid"),
        (add("a", "", Some(("eth1", Some(0)))), "there is no VLAN 0"),
        (add("a", "", Some(("eth1", Some(4095)))), "there is no VLAN 4095"),
        (add("a", "", Some(("eth1", Some(20)))), "VLAN 20 on eth1 already belongs to network dmz"),
        (add_trunk("a", "10,15-25"), "VLAN 20 on eth1 already belongs to network dmz"),
        (add("a", "hfb-1", None), "bridge hfb-1 has a name that Holdfast keeps"),
        (new_vm("web", "wan"), "there is no network named 'wan'"),
        (Command::Network(NetworkCommand::Delete { name: "wan".into() }), "there is no network named 'wan'"),
    ];

    for (command, why) in cases {
        let said = refused(&mut map, command);
        assert!(said.starts_with(why), "{said}");
    }

    ok(&mut map, add("untagged", "", Some(("eth1", None))));
}

#[test]
fn a_network_in_use_cannot_be_removed() {
    let mut map = cluster(1);
    ok(&mut map, add("lan", "br0", None));
    ok(&mut map, new_vm("web", "lan"));
    let delete = Command::Network(NetworkCommand::Delete { name: "lan".into() });
    assert_eq!(refused(&mut map, delete.clone()), "network lan is used by virtual machine web");
    ok(&mut map, Command::Vm(VmCommand::Delete { vm: VmId(1) }));
    ok(&mut map, delete);
    assert!(map.networks.is_empty());
}

#[test]
fn trunks_share_their_uplinks_bridge_and_no_vlan_is_taken_from_them() {
    let mut map = cluster(1);
    ok(&mut map, add_trunk("edge", "10,20-29"));
    ok(&mut map, add_trunk("lab", "25-40"));
    ok(&mut map, add("lan", "", Some(("eth1", None))));
    ok(&mut map, add("dmz", "", Some(("eth1", Some(11)))));
    let shares = |name: &str| map.networks[name].bridge == map.networks["edge"].bridge;
    assert_eq!(["lab", "lan", "dmz"].map(shares), [true, true, false]);
    let said = refused(&mut map, add("a", "", Some(("eth1", Some(10)))));
    assert_eq!(said, "VLAN 10 on eth1 already belongs to network edge");
}

#[test]
fn a_change_of_an_interface_keeps_its_other_settings() {
    let mut map = cluster(1);
    for (network, vm) in [("lan", "web"), ("dmz", "mail")] {
        ok(&mut map, add(network, network, None));
        ok(&mut map, new_vm(vm, network));
    }

    let change = |change: InterfaceChange| {
        Command::Vm(VmCommand::ChangeInterface { vm: VmId(1), change: change.into() })
    };

    let rate = "100M".parse().ok();
    ok(
        &mut map,
        change(InterfaceChange { rate: Some(rate), allow: Allowance::ALL.into(), ..Default::default() }),
    );
    ok(&mut map, change(InterfaceChange { deny: [Allowance::DhcpServer].into(), ..Default::default() }));
    let settings = &map.vms[&VmId(1)].spec.interfaces[0].port;
    assert_eq!((settings.rate, settings.allowed.len()), (rate, 2));

    for (network, why) in [("wan", "no network named"), (USER_NETWORK, "rate limit"), ("dmz", "mail")] {
        let said = refused(
            &mut map,
            change(InterfaceChange { network: Some(network.into()), ..Default::default() }),
        );
        assert!(said.contains(why), "{said}");
    }
}

#[test]
fn a_host_is_pending_until_it_reports_on_the_present_settings_and_keeps_the_network_meanwhile() {
    let mut map = cluster(2);
    let report = |map: &mut ClusterMap, host, networks: &[u64], last_network_change| {
        let facts = HostCapabilities { networks: networks.into(), last_network_change, ..Default::default() };
        ok(map, Command::Host(HostCommand::SetCapabilities { host: HostId(host), facts: facts.into() }));
    };
    let set_bridge = |map: &mut ClusterMap, bridge: &str| {
        let change =
            NetworkChange { device: Some(NetworkDevice::Bridge(bridge.into())), ..Default::default() };
        ok(map, Command::Network(NetworkCommand::Change { name: "lan".into(), change: change.into() }));
        map.networks["lan"].last_change
    };
    let pending = |map: &ClusterMap, name: &str| {
        Vec::from_iter(map.hosts_yet_to_report(&map.networks[name]).map(|it| it.0))
    };

    ok(&mut map, add("lan", "br0", None));
    ok(&mut map, add("dmz", "br9", None));
    let both = [map.networks["lan"].id, map.networks["dmz"].id];
    report(&mut map, 1, &both, 0);
    report(&mut map, 2, &[], 0);
    assert_eq!(pending(&map, "lan"), [2]);
    report(&mut map, 2, &both, 0);
    set_bridge(&mut map, "br0");
    assert!(pending(&map, "lan").is_empty(), "nothing has changed");

    let first = set_bridge(&mut map, "br1");
    assert_eq!((pending(&map, "lan"), pending(&map, "dmz")), (vec![1, 2], vec![]));
    assert_eq!(map.capabilities(HostId(1)).unwrap().lacks_network(&map.networks["lan"]), None);

    let second = set_bridge(&mut map, "br0");
    report(&mut map, 1, &both, second);
    report(&mut map, 2, &both, first);
    assert_eq!(pending(&map, "lan"), [2], "a late report on the first change does not count");
}

#[test]
fn a_changed_network_keeps_its_identity_but_never_gives_its_bridge_another_device() {
    let mut map = cluster(1);
    ok(&mut map, add_trunk("edge", "10"));
    ok(&mut map, add("dmz", "", Some(("eth1", Some(20)))));
    let change = |device, vlans| {
        let change = NetworkChange { device, vlans, may_move_guests: false }.into();
        Command::Network(NetworkCommand::Change { name: "edge".into(), change })
    };
    let trunk = |set: &str| Some(Vlans::Trunk(set.parse().unwrap()));
    assert!(refused(&mut map, change(None, trunk("10-20"))).contains("belongs to network dmz"));

    for (device, vlans, keeps_bridge) in [
        (None, trunk("10-19"), true),
        (None, Some(Vlans::Untagged), true),
        (Some(NetworkDevice::Uplink("eth2".into())), None, false),
        (None, Some(Vlans::Access(5)), false),
        (None, Some(Vlans::Access(6)), false),
        (Some(NetworkDevice::Bridge("br0".into())), None, false),
        (None, Some(Vlans::Untagged), true),
        (Some(NetworkDevice::Uplink("eth2".into())), None, false),
    ] {
        let old = map.networks["edge"].clone();
        ok(&mut map, change(device, vlans));
        let new = &map.networks["edge"];
        assert!(
            *new != old && new.id == old.id && (new.bridge == old.bridge) == keeps_bridge,
            "{old:?} {new:?}"
        );
    }
}

#[test]
fn a_mac_address_is_taken_on_every_network_of_the_same_vlan() {
    let mut map = cluster(1);
    map.format = Format::V0_2;
    ok(&mut map, add("lan", "br0", None));
    ok(&mut map, add("same", "br0", None));
    ok(&mut map, add("other", "br1", None));
    ok(&mut map, add_trunk("low", "10-19"));
    ok(&mut map, add_trunk("high", "19-29"));
    ok(&mut map, new_vm("a", "lan"));
    ok(&mut map, new_vm("bb", "low"));
    ok(&mut map.clone(), new_vm("ccc", "same"));

    map.format = Format::V0_3;
    assert!(refused(&mut map, new_vm("ccc", "same")).ends_with("on network lan"));
    assert!(refused(&mut map, new_vm("ccc", "high")).ends_with("on network low"));
    ok(&mut map, new_vm("ccc", "other"));
}

fn change_user_network(change: UserNetworkChange) -> Command {
    Command::Network(NetworkCommand::ChangeUser(change.into()))
}

/// The names of the VMs differ in length, because `new_vm` derives their UUIDs from it.
#[test]
fn only_vms_that_used_the_built_in_network_before_the_upgrade_keep_the_wide_reach() {
    let wide = |map: &ClusterMap| Vec::from_iter(map.vms_with_wide_reach().map(|vm| vm.name.clone()));
    let mut map = cluster(1);
    map.format = Format::V0_2;
    ok(&mut map, add("lan", "br0", None));
    for (name, network) in [("a", USER_NETWORK), ("bb", USER_NETWORK), ("ccc", "lan")] {
        ok(&mut map, new_vm(name, network));
    }

    // Version 0.2 must compute the same map.
    assert!(map.vms.values().all(|vm| !vm.has_narrow_reach));
    assert!(!change_user_network(UserNetworkChange::default()).is_allowed_in(map.format));
    assert_eq!(wide(&map), ["a", "bb"]);

    ok(&mut map, Command::RaiseFormat { to: Format::V0_3 });
    ok(&mut map, new_vm("dddd", USER_NETWORK));
    assert_eq!(wide(&map), ["a", "bb"]);

    let narrowed = [map.vm_named("a").unwrap().id].into();
    ok(&mut map, change_user_network(UserNetworkChange { narrowed, ..UserNetworkChange::default() }));
    assert_eq!(wide(&map), ["bb"]);

    // A deleted VM keeps its reach, unless an admin ends that of all VMs meanwhile.
    let subject = Subject::Vm(map.vm_named("bb").unwrap().id);
    for (narrows_all, expected) in [(false, &["bb"][..]), (true, &[])] {
        ok(&mut map, Command::Bin(BinCommand::Add { subject, now: UnixSeconds(9) }));
        ok(&mut map, change_user_network(UserNetworkChange { narrows_all, ..UserNetworkChange::default() }));
        let entry = *map.bin.keys().next().unwrap();
        ok(&mut map, Command::Bin(BinCommand::Restore { entry, name: "bb".into(), identity: None }));
        assert_eq!(wide(&map), expected);
    }
}

#[test]
fn the_private_ranges_of_the_built_in_network_are_a_bounded_list() {
    let ranges =
        |numbers: std::ops::Range<usize>| Vec::from_iter(numbers.map(|it| format!("10.{it}.0.0/16")));
    let mut map = cluster(1);
    let all = UserNetworkChange { ranges: Some(ranges(0..MAX_USER_RANGES)), ..UserNetworkChange::default() };
    ok(&mut map, change_user_network(all));

    let more = UserNetworkChange { add_ranges: ranges(64..65), ..UserNetworkChange::default() };
    assert!(refused(&mut map, change_user_network(more.clone())).contains("private ranges"));
    ok(&mut map, change_user_network(UserNetworkChange { remove_ranges: ranges(0..63), ..more }));
    assert_eq!(map.user_network.ranges, ranges(63..65));
}
