//! Tests for the flattening of clones, and for the holders of deleted origins.

use super::vms::NOW;
use super::*;

const BASE: VolumeId = VolumeId(1);

pub(super) fn take(
    map: &mut ClusterMap,
    subject: Subject,
    name: &str,
    kind: SnapshotKind,
) -> Vec<SnapshotId> {
    let new = NewSnapshot { subject, name: name.into(), description: None, kind, now: NOW };
    let CommandResult::Snapshots(snapshots) = ok(map, Command::Snapshot(SnapshotCommand::Begin(new.into())))
    else {
        panic!("a snapshot has IDs")
    };
    ok(
        map,
        Command::Snapshot(SnapshotCommand::Finish {
            subject,
            snapshots: snapshots.clone(),
            was_frozen: false,
        }),
    );
    snapshots
}

fn snapshot(map: &mut ClusterMap, volume: VolumeId, name: &str) -> SnapshotId {
    take(map, Subject::Volume(volume), name, SnapshotKind::Manual)[0]
}

fn clone(map: &mut ClusterMap, origin: SnapshotId, name: &str) -> VolumeId {
    ok(map, Command::Snapshot(SnapshotCommand::Clone { origin, name: name.into(), now: NOW }));
    map.volume_named(name).expect("the clone exists").id
}

fn delete(map: &mut ClusterMap, id: SnapshotId) {
    ok(map, Command::Snapshot(SnapshotCommand::Delete { snapshots: vec![id] }));
}

fn flattened(volume: VolumeId) -> Command {
    Command::Snapshot(SnapshotCommand::Flattened { volume, salvages: 0 })
}

/// Reports all copies of a volume's first segment as damaged, and accepts the loss.
fn salvage(map: &mut ClusterMap, volume: VolumeId) {
    let info = (*map.segments[&SegmentId { volume, index: 0 }]).clone();
    let epoch = info.active.epoch;
    let trimmed = LogPosition::new(epoch, Lsn(50));
    let report = CopyReport { condition: CopyCondition::Damaged, trimmed, last: trimmed, last_write: Lsn(0) };
    for copy in info.members {
        ok(map, Command::Copy(CopyCommand::Report { segment: info.key, epoch, copy, report: report.into() }));
    }

    apply(map, Command::Volume(VolumeCommand::Salvage { volume, now: NOW }))
        .expect("damaged copies are left");
}

/// Returns a map with a clone, the clone, and its origin.
fn cloned() -> (ClusterMap, VolumeId, SnapshotId) {
    let mut map = cluster(3);
    ok(&mut map, create("base", 1 << 30, 3));
    let origin = snapshot(&mut map, BASE, "gold");
    let volume = clone(&mut map, origin, "child");
    (map, volume, origin)
}

fn holders(map: &ClusterMap) -> Vec<Holder> {
    Holders::new(map).of_volumes(&[BASE]).into_iter().collect()
}

#[test]
fn a_deleted_origin_is_freed_when_its_last_clone_is_flattened() {
    let (mut map, first, origin) = cloned();
    let second = clone(&mut map, origin, "second");
    ok(&mut map, Command::Volume(VolumeCommand::Delete { volume: BASE }));
    assert_eq!(holders(&map), [Holder::Clone(first), Holder::Clone(second)]);
    ok(&mut map, flattened(first));
    ok(&mut map, flattened(first));
    assert_eq!(holders(&map), [Holder::Clone(second)]);
    assert!(matches!(map.segments_to_flatten(first), Err(CommandError::NotAClone { .. })));
    ok(&mut map, flattened(second));
    assert!(!map.volumes.contains_key(&BASE) && map.tombstones.len() == 1);
}

#[test]
fn only_the_earlier_snapshots_of_a_flattened_clone_and_their_clones_keep_the_origin() {
    let (mut map, child, origin) = cloned();
    let early = snapshot(&mut map, child, "early");
    let grandchild = clone(&mut map, early, "grandchild");
    ok(&mut map, Command::Volume(VolumeCommand::Delete { volume: BASE }));
    ok(&mut map, flattened(child));
    let late = snapshot(&mut map, child, "late");
    let states = [early, late, SnapshotId::live(child)];
    assert_eq!(states.map(|state| map.origin_of(state, 0)), [Some(origin), None, None]);
    assert_eq!(holders(&map), [Holder::Snapshot(early)]);
    delete(&mut map, early);
    assert_eq!(holders(&map), [Holder::Clone(grandchild)]);
    ok(&mut map, Command::Bin(BinCommand::Add { subject: Subject::Volume(grandchild), now: NOW }));
    let entry = map.version;
    assert_eq!(holders(&map), [Holder::BinEntry(entry)]);
    ok(&mut map, Command::Bin(BinCommand::Delete { entry }));
    assert_eq!(Vec::from_iter(map.volumes.keys()), [&child]);
    assert!(map.snapshot(late).is_some() && Holders::new(&map).all().is_empty());
}

#[test]
fn deleting_a_flattened_clone_frees_the_origin_although_a_later_snapshot_has_clones() {
    let (mut map, child, _) = cloned();
    snapshot(&mut map, child, "early");
    ok(&mut map, flattened(child));
    let late = snapshot(&mut map, child, "late");
    clone(&mut map, late, "grandchild");
    ok(&mut map, Command::Volume(VolumeCommand::Delete { volume: BASE }));
    ok(&mut map, Command::Volume(VolumeCommand::Delete { volume: child }));
    assert!(!map.volumes.contains_key(&BASE) && map.snapshot(late).is_some());
}

#[test]
fn a_clone_that_was_salvaged_while_it_was_flattened_keeps_its_origin() {
    let (mut map, child, origin) = cloned();
    salvage(&mut map, child);
    assert!(refused(&mut map, flattened(child)).contains("was salvaged"));
    assert_eq!(map.origin_at(SnapshotId::live(child)), Some(origin));
}

#[test]
fn held_space_is_what_would_be_freed_without_the_holders() {
    let (mut map, _, gold) = cloned();
    let named = snapshot(&mut map, BASE, "named");
    let newest = snapshot(&mut map, BASE, "newest");
    clone(&mut map, newest, "other");

    let part = |id: SnapshotId, exclusive, held_last| SnapshotUsage {
        snapshot: id.number,
        blocks: 999,
        exclusive,
        held_last,
    };
    let mut usage =
        vec![part(gold, 1, 1), part(named, 2, 4), part(newest, 8, 16), part(SnapshotId::live(BASE), 32, 64)];
    let held = |map: &ClusterMap, usage: &[SnapshotUsage]| {
        let holders = Holders::new(map);
        Vec::from_iter(holders.all().iter().map(|held| (held.is_deleted, holders.bytes(held, usage) / 4096)))
    };

    assert_eq!(held(&map, &usage), [], "a snapshot with a name is listed with its volume");

    delete(&mut map, gold);
    delete(&mut map, newest);
    assert_eq!(held(&map, &usage), [(false, 1 + 8)]);

    ok(&mut map, Command::Volume(VolumeCommand::Delete { volume: BASE }));
    usage.remove(1);
    assert_eq!(held(&map, &usage), [(true, 1 + 16 + 64)]);
}
