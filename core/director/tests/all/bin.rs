//! Tests what the recycle bin keeps of templates and of snapshot schedules.

use crate::common::*;
use crate::protection::{DAY, DEMO};
use crate::templates::finished;
use holdfast_cluster::*;
use holdfast_types::{SnapshotKind, VmId};

/// Moves the subject to the bin, and returns its entry.
fn remove(map: &mut ClusterMap, subject: Subject) -> u64 {
    must_apply(map, Command::Bin(BinCommand::Add { subject, now: CLOCK }));
    *map.bin.keys().next_back().expect("an entry")
}

fn restore(entry: u64, name: &str) -> Command {
    Command::Bin(BinCommand::Restore { entry, name: name.into(), identity: None })
}

/// Returns a map with the template `gold`, and with the volume `copy`, which is a clone of its first disk.
fn cloned() -> (ClusterMap, Image) {
    let mut map = finished();
    let image = Image::clone(&map.images["gold"]);

    let subject = Subject::Volume(image.volume);
    let new = NewSnapshot {
        subject,
        name: "one".into(),
        description: None,
        kind: SnapshotKind::Manual,
        now: CLOCK,
    };
    let begun = apply(&mut map, Command::Snapshot(SnapshotCommand::Begin(new.into())));
    let Ok(CommandResult::Snapshots(snapshots)) = begun else { panic!("no snapshot") };
    let origin = snapshots[0];
    must_apply(
        &mut map,
        Command::Snapshot(SnapshotCommand::Finish { subject, snapshots, was_frozen: false }),
    );
    must_apply(
        &mut map,
        Command::Snapshot(SnapshotCommand::Clone { origin, name: "copy".into(), now: CLOCK }),
    );
    (map, image)
}

#[test]
fn a_template_returns_whole_and_still_never_changes() {
    let (mut map, image) = cloned();
    let before = map.clone();
    let entry = remove(&mut map, Subject::Image(image.volume));
    assert!(map.images.is_empty() && image.volumes().all(|id| map.volumes[&id].is_hidden()));

    must_apply(&mut map, restore(entry, "gold"));
    assert!(map.images == before.images && map.lineages == before.lineages && map.bin.is_empty());
    for volume in image.volumes() {
        assert_eq!(map.volumes[&volume].name, before.volumes[&volume].name);
        assert_eq!(
            map.writers[&volume].process,
            Some(holdfast_types::ProcessId::NOBODY),
            "no client may write"
        );
    }
}

#[test]
fn a_template_whose_name_is_reused_returns_under_another() {
    let (mut map, image) = cloned();
    let entry = remove(&mut map, Subject::Image(image.volume));
    let disk = NewDisk {
        name: image_stem("gold"),
        size: 1 << 20,
        copies: 1,
        pool: "default".into(),
        ..NewDisk::default()
    };
    let successor = NewImage { name: "gold".into(), disk: disk.into(), ..NewImage::default() };
    must_apply(&mut map, Command::Image(ImageCommand::Create(successor.into())));

    let refused = apply(&mut map, restore(entry, "gold"));
    assert!(matches!(refused, Err(CommandError::NameTaken { what: ObjectType::Image, .. })), "{refused:?}");

    must_apply(&mut map, restore(entry, "old"));
    assert_eq!(map.images["old"].template, image.template);
    assert_eq!(
        Vec::from_iter(image.volumes().map(|id| &*map.volumes[&id].name)),
        ["image-old", "image-old-2"]
    );
}

#[test]
fn a_purged_template_leaves_only_what_its_clones_need() {
    let (mut map, image) = cloned();
    let entry = remove(&mut map, Subject::Image(image.volume));
    must_apply(&mut map, Command::Bin(BinCommand::Delete { entry }));
    let remaining =
        |map: &ClusterMap| Vec::from_iter(image.volumes().map(|id| map.volumes.contains_key(&id)));
    assert_eq!(remaining(&map), [true, false]);

    let volume = map.volume_named("copy").expect("the clone lives").id;
    must_apply(&mut map, Command::Volume(VolumeCommand::Delete { volume }));
    assert_eq!(remaining(&map), [false, false]);
}

#[test]
fn schedules_return_with_a_vm_its_disk_and_a_volume_once_the_upgrade_is_confirmed() {
    for (format, do_return) in [(Format::V0_3, true), (Format::V0_2, false)] {
        let mut map = finished();
        map.format = format;
        let vm = Subject::Vm(VmId(1));
        let disk = Subject::Volume(map.volumes_of(vm)[0]);
        for (last, subject) in (1..).zip([vm, disk, DEMO]) {
            let retention = Retention { last, ..Retention::default() };
            let schedule = Some(Schedule { every_seconds: DAY, retention, ..Schedule::default() }.into());
            must_apply(&mut map, Command::Snapshot(SnapshotCommand::SetSchedule { subject, schedule }));
        }
        let before = map.snapshot_schedules.clone();

        let entries = [vm, DEMO].map(|subject| remove(&mut map, subject));
        assert!(map.snapshot_schedules.is_empty(), "nothing in the bin gets snapshots");
        for (entry, name) in entries.into_iter().zip(["other", "demo"]) {
            must_apply(&mut map, restore(entry, name));
        }
        assert_eq!(map.snapshot_schedules == before, do_return);
    }
}
