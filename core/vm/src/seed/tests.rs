//! Tests of seeds: golden files, error messages and random input.

use super::*;
use alloc::{string::ToString, vec};
use core::net::{Ipv4Addr, Ipv6Addr};
use proptest::prelude::*;
use std::prelude::rust_2024::*;

const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIPLuY0mXAaY0mYlA2Jc0M0MUKvXKpO9uvLeQvKyqzkVs ada \"the first\" #1: [x]";

fn seed() -> Seed {
    Seed {
        instance_id: "00112233-4455-6677-8899-aabbccddeeff".into(),
        hostname: "web.example.org".into(),
        user: None,
        user_data: None,
        ..Seed::default()
    }
}

fn ada() -> SeedUser {
    SeedUser { name: "ada".into(), password_hash: Some("$6$salt$hash/.".into()), ssh_keys: vec![KEY.into()] }
}

fn fixed(address: impl Into<IpAddr>, prefix: u8, gateway: Option<IpAddr>) -> SeedInterface {
    let address = SeedAddress::Static { address: address.into(), prefix, gateway };
    SeedInterface { mac: [0x52, 0x54, 0, 0xab, 0xcd, 0xef], address, nameservers: vec![] }
}

/// Concatenates the seed's files, each under a heading with its name.
fn shown(seed: &Seed) -> String {
    let files = seed.files().unwrap();
    files.iter().map(|(name, text)| format!("=== {name}\n{text}")).collect()
}

#[test]
fn a_full_seed_matches_its_snapshot() {
    let v4 = fixed(Ipv4Addr::new(10, 0, 0, 5), 24, Some(Ipv4Addr::new(10, 0, 0, 1).into()));
    let v6 = fixed(
        Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 5),
        64,
        Some(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1).into()),
    );
    let asks = SeedInterface { address: SeedAddress::Dhcp, ..fixed(Ipv4Addr::LOCALHOST, 8, None) };
    let network = vec![SeedInterface { nameservers: vec![Ipv4Addr::new(9, 9, 9, 9).into()], ..v4 }, v6, asks];
    insta::assert_snapshot!(shown(&Seed { user: Some(ada()), network, ..seed() }));
}

#[test]
fn a_default_seed_matches_its_snapshot() {
    insta::assert_snapshot!(shown(&seed()));
}

#[test]
fn the_operators_user_data_is_left_as_it_is() {
    let own = "#!/bin/sh\necho \"$0\" \u{1f980}\0";
    let seed = Seed { user: Some(ada()), user_data: Some(own.into()), ..seed() };
    assert_eq!(seed.files().unwrap()[1], ("user-data", own.to_string()));
}

/// A seed is a VM's cloud-init configuration. Each one here changes the valid `seed()` or its user `ada()` in one invalid
/// way, and the snapshot records the error messages.
#[test]
fn an_invalid_seed_is_refused_with_advice() {
    let user = |user| Seed { user: Some(user), ..seed() };
    let network = |interface| Seed { network: vec![interface], ..seed() };
    let here = Ipv4Addr::new(10, 0, 0, 5);
    let there = Ipv4Addr::new(10, 0, 1, 1);

    // These have a path as their ID, 11 MiB of user data, a 33-bit prefix, a gateway outside the subnet, and an IPv6
    // gateway for IPv4.
    let mut seeds = vec![
        Seed { instance_id: "../x".into(), ..seed() },
        Seed { user_data: Some("x".repeat(11 << 20)), ..seed() },
        network(fixed(here, 33, None)),
        network(fixed(here, 24, Some(there.into()))),
        network(fixed(here, 0, Some(Ipv6Addr::LOCALHOST.into()))),
    ];

    let hostnames = ["", "web\nusers: []", "web_1", "-web", "web.", "wéb"];
    seeds.extend(hostnames.map(|name| Seed { hostname: name.into(), ..seed() }));

    seeds.extend(["", "Ada", "1st", "a:b"].map(|name| user(SeedUser { name: name.into(), ..ada() })));
    let hashes = ["secret", "$ecret", "$6$salt$ha:sh", "$6$salt$ha\nsh"];
    seeds.extend(hashes.map(|hash| user(SeedUser { password_hash: Some(hash.into()), ..ada() })));

    let keys = [
        "",
        "-----BEGIN OPENSSH PRIVATE KEY-----",
        "ssh-rsa",
        "ssh-rsa AAAAB3 a\nssh-rsa AAAAB3 b",
        "ssh-rsa AAAAB3 \u{2028}",
    ];
    seeds.extend(keys.map(|key| user(SeedUser { ssh_keys: vec![KEY.into(), key.into()], ..ada() })));

    let said: Vec<String> = seeds.iter().map(|seed| seed.image().unwrap_err().to_string()).collect();
    insta::assert_snapshot!(said.join("\n"));
}

#[test]
fn a_gateway_may_be_anywhere_in_the_network() {
    let far = Ipv4Addr::new(200, 0, 0, 1).into();
    for (prefix, reached) in [(0, true), (1, false), (32, false)] {
        let seed = Seed { network: vec![fixed(Ipv4Addr::new(10, 0, 0, 5), prefix, Some(far))], ..seed() };
        assert_eq!(seed.image().is_ok(), reached, "/{prefix}");
    }
}

#[test]
fn a_guest_cannot_have_the_address_of_its_gateway_or_the_broadcast_address() {
    let gateway = Some(Ipv4Addr::new(10, 0, 0, 8).into());
    for (last, prefix, conflicts) in
        [(7, 24, false), (8, 24, true), (255, 24, true), (255, 23, false), (11, 30, true), (9, 31, false)]
    {
        let address = fixed(Ipv4Addr::new(10, 0, 0, last), prefix, gateway).address;
        assert_eq!(address.conflict().is_some(), conflicts, "{address:?}");
    }
}

#[test]
fn a_guest_cannot_have_the_address_of_its_network_or_a_reserved_one() {
    for (address, prefix, conflicts) in [
        ("192.0.2.0", 24, true),
        ("192.0.3.0", 23, false),
        ("192.0.2.0", 31, false),
        ("192.0.2.0", 32, false),
        ("0.0.0.0", 32, true),
        ("224.0.0.5", 24, true),
        ("2001:db8::", 64, true),
        ("2001:db8::", 127, false),
    ] {
        let address = SeedAddress::Static { address: address.parse().unwrap(), prefix, gateway: None };
        assert_eq!(address.conflict().is_some(), conflicts, "{address:?}");
    }
}

const IGNITION: &str = r#"{"ignition": {"version": "3.4.0"}}"#;
const TALOS: &str = "version: v1alpha1\nmachine:\n  type: worker\n";

#[test]
fn a_seed_is_read_back_from_its_disk() {
    let own = |text: &str| Seed { user_data: Some(text.into()), ..seed() };
    let first = fixed(Ipv4Addr::new(10, 0, 0, 5), 24, Some(Ipv4Addr::new(10, 0, 0, 1).into()));
    let second = SeedInterface { address: SeedAddress::Dhcp, ..first.clone() };
    let network = vec![SeedInterface { nameservers: vec![Ipv6Addr::LOCALHOST.into()], ..first }, second];
    for seed in [
        seed(),
        Seed { user: Some(ada()), network: network.clone(), machine_id: Some(u128::MAX - 1), ..seed() },
        own(&"#!/bin/sh\n".repeat(2000)),
        own("#cloud-config\n{\"user\": {\"name\": \"ada\", \"ssh_authorized_keys\": []}, \"runcmd\": []}"),
        own(IGNITION),
        Seed { network, ..own(TALOS) },
    ] {
        let mut disk = seed.image().unwrap();
        disk.resize(1 << 17, 0);
        assert_eq!(Seed::read(&disk), Some(seed));
    }
    assert_eq!(Seed::read(&vec![0; 1 << 17]), None);
    assert_eq!(Seed::read(&[]), None);
}

#[test]
fn a_copy_asks_for_its_address_by_its_own_mac_address() {
    let dhcp = SeedInterface { mac: [2; 6], address: SeedAddress::Dhcp, nameservers: Vec::new() };
    let original = Seed { network: vec![dhcp], ..seed() };
    let copy = Seed { machine_id: Some(1), ..original.clone() };

    assert!(shown(&copy).contains(r#""dhcp-identifier": "mac""#));
    assert!(!shown(&original).contains("dhcp-identifier"));
}

#[test]
fn each_system_gets_only_what_it_reads() {
    let network = vec![fixed(Ipv4Addr::new(10, 0, 0, 5), 24, Some(Ipv4Addr::new(10, 0, 0, 1).into()))];
    let with = |text: &str| Seed {
        user_data: Some(text.into()),
        network: network.clone(),
        machine_id: Some(1),
        ..seed()
    };
    let talos = shown(&with(TALOS));
    assert!(talos.contains(r#""gateway4": "10.0.0.1""#) && !talos.contains("vendor-data"), "{talos}");
    assert_eq!(with(IGNITION).image(), Err(SeedError::NetworkIgnored));
    assert!(shown(&with("#cloud-config\n")).contains("=== vendor-data\n#cloud-boothook\n"));
}

proptest! {
    #[test]
    fn no_damage_makes_the_reader_panic(at in 0..28_672_usize, byte: u8, length in 0..40_000_usize) {
        let mut disk = Seed { user: Some(ada()), machine_id: Some(1), ..seed() }.image().unwrap();
        disk[at] = byte;
        disk.truncate(length);
        let _ = Seed::read(&disk);
    }

    #[test]
    fn no_input_makes_it_panic_or_breaks_out_of_its_value(
        texts in proptest::collection::vec(prop_oneof![any::<String>(), "[a-z$:\"'\\\\\n -]{0,9}"], 5),
        address: IpAddr, gateway: Option<IpAddr>, prefix: u8,
    ) {
        let [id, host, name, hash, comment] = &texts[..] else { unreachable!("there are five") };
        let key = format!("ssh-rsa AAAAB3 {comment}");
        let all = Seed {
            instance_id: id.clone(),
            hostname: host.clone(),
            user: Some(SeedUser { name: name.clone(), password_hash: Some(hash.clone()), ssh_keys: vec![key.clone()] }),
            user_data: None,
            network: vec![fixed(address, prefix, gateway)],
            machine_id: None,
        };
        let _ = all.image();
        let user = SeedUser { ssh_keys: vec![key.clone()], ..ada() };
        if let Ok(files) = (Seed { user: Some(user), ..seed() }).files() {
            let config: Value = serde_json::from_str(files[1].1.strip_prefix("#cloud-config\n").unwrap()).unwrap();
            prop_assert_eq!(&config["user"]["ssh_authorized_keys"], &json!([key]));
            prop_assert_eq!(files[1].1.lines().filter(|line| line.contains("ssh-rsa")).count(), 1);
        }
    }
}
