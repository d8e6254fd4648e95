//! Tests for the VM network commands.

use super::*;

fn add(name: &str, bridge: &str, uplink: Option<(&str, Option<u16>)>) -> Command {
    let uplink = uplink.map(|(device, vlan)| Uplink { device: device.into(), vlan });
    let (name, bridge) = (name.into(), bridge.into());
    Command::CreateNetwork(Network { name, bridge, uplink, created: UnixSeconds(5) }.into())
}

fn new_vm(name: &str, network: &str) -> Command {
    let disk =
        NewDisk { name: name.into(), size: 1 << 30, copies: 1, pool: "default".into(), ..NewDisk::default() };
    let interfaces = vec![Interface { network: network.into(), ..Interface::default() }.into()];
    let definition = Definition { cpus: 1, memory_mib: 256, interfaces, ..Definition::default() };
    let (uuid, disks) = (name.len() as u128, vec![disk.into()]);
    let new = NewVm { name: name.into(), uuid, definition: definition.into(), disks, ..NewVm::default() };
    Command::CreateVm(new.into())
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
    ok(&mut map, Command::DeleteNetwork { name: "dmz".into() });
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
        (new_vm("web", "wan"), "there is no network named 'wan'"),
        (Command::DeleteNetwork { name: "wan".into() }, "there is no network named 'wan'"),
    ];
    for (command, why) in cases {
        let said = refused(&mut map, command);
        assert!(said.starts_with(why), "{said}");
    }
    ok(&mut map, add("untagged", "", Some(("eth1", None))));
}

#[test]
fn a_network_stays_while_a_machine_is_on_it() {
    let mut map = cluster(1);
    ok(&mut map, add("lan", "br0", None));
    ok(&mut map, new_vm("web", "lan"));
    let delete = Command::DeleteNetwork { name: "lan".into() };
    assert_eq!(refused(&mut map, delete.clone()), "network lan is used by virtual machine web");
    ok(&mut map, Command::DeleteVm { vm: VmId(1) });
    ok(&mut map, delete);
    assert!(map.networks.is_empty());
}
