//! Tests the clients of volumes, the CHAP accounts, and what the upgrade to format 56 makes of the earlier access.

use super::devices::attach;
use super::vms::new_vm;
use super::*;

const SHARE: VolumeId = VolumeId(2);

fn account(user: &str) -> Command {
    let chap = Some(Chap { user: user.into(), secret: "0123456789abcdef".into() });
    Command::Session(SessionCommand::SetChap { chap, disconnect: false })
}

fn clients(texts: &[&str]) -> Vec<VolumeClient> {
    texts.iter().map(|text| text.parse().expect("it is a client")).collect()
}

/// Returns a cluster with the VM `web`, the volume `share` and the CHAP account `files`.
fn site(format: Format) -> ClusterMap {
    let mut map = cluster(3);
    map.format = format;
    ok(&mut map, new_vm("web", &["web"], false));
    ok(&mut map, create("share", 1 << 20, 2));
    ok(&mut map, account("files"));
    map
}

fn confirm(kept: &[&str]) -> Command {
    let inherit = SingleCommand::Volume(VolumeCommand::InheritClients(clients(kept)));
    Command::Batch(vec![inherit, SingleCommand::RaiseFormat { to: Format::V0_3 }])
}

/// Returns the volumes that a client at 192.0.2.7 gets.
fn open_to(map: &ClusterMap, chap_user: Option<&str>) -> Vec<String> {
    let origin = ClientOrigin::Remote([192, 0, 2, 7].into());
    map.exports().open_to(ConnectedClient { origin: &origin, chap_user }).volumes.into_keys().collect()
}

#[test]
fn an_upgrade_closes_the_disks_of_vms_at_once_and_keeps_the_other_volumes_open() {
    let mut map = site(Format::V0_2);
    assert_eq!(open_to(&map, Some("files")), ["share"]);
    assert_eq!(open_to(&map, None), ["share"]);

    ok(&mut map, confirm(&["nbd:0.0.0.0/0"]));
    ok(&mut map, create("later", 1 << 20, 2));
    ok(&mut map, confirm(&["nbd:0.0.0.0/0"]));
    assert_eq!(open_to(&map, Some("files")), ["share"]);
    assert_eq!(open_to(&map, None), ["share"]);
    assert_eq!((&map.chap, map.has_chap_account("files")), (&None, true));

    // No admin has named these clients, so they do not get what is now a VM's disk.
    ok(&mut map, attach(SHARE.0));
    assert_eq!(map.volumes[&SHARE].clients, []);
}

#[test]
fn an_upgrade_opens_nothing_that_no_host_has_served() {
    let mut map = site(Format::V0_2);
    ok(&mut map, confirm(&[]));
    assert_eq!(map.volumes[&SHARE].clients, clients(&["chap:files"]));
}

#[test]
fn a_named_client_keeps_its_volume_in_a_vm_and_ends_with_its_account() {
    let mut map = site(Format::V0_3);
    ok(&mut map, account("other"));
    assert_eq!(open_to(&map, Some("files")), [""; 0]);

    ok(
        &mut map,
        Command::Volume(VolumeCommand::SetClients {
            volume: SHARE,
            clients: clients(&["chap:files"]),
            are_inherited: false,
        }),
    );
    ok(&mut map, attach(SHARE.0));
    assert_eq!(open_to(&map, Some("files")), ["share"]);
    assert_eq!(open_to(&map, Some("other")), [""; 0]);

    ok(&mut map, Command::Session(SessionCommand::RemoveChap { user: "files".into() }));
    ok(&mut map, account("files"));
    assert_eq!(open_to(&map, Some("files")), [""; 0]);
    assert_eq!(map.all_chap_accounts().count(), 2);
}
