//! Tests for changes of a volume's number of copies.

use crate::common::*;
use holdfast_cluster::*;
use holdfast_types::*;

fn set(map: &mut ClusterMap, copies: u8, may_lower: bool) -> Result<(), CommandError> {
    let subject = Subject::Volume(VolumeId(1));
    apply(map, Command::Volume(VolumeCommand::SetCopies { subject, copies, may_lower })).map(drop)
}

fn assert_settled(map: &ClusterMap, copies: u8) {
    assert_eq!(map.unsettled_segments().count(), 0);
    for info in map.segments.values() {
        assert_eq!((info.members.len(), info.min_copies), (copies.into(), copies.div_ceil(2)), "{info:?}");
    }
}

#[test]
fn every_number_of_copies_becomes_every_other_and_writes_never_wait() {
    for (from, to) in (1..=5).flat_map(|from| (1..=5).map(move |to| (from, to))) {
        let mut map = cluster(5, from, 4);
        set(&mut map, to, true).expect("five hosts suffice");
        assert!(map.segments.values().all(|info| usize::from(info.min_copies) <= info.active.set.len()));
        settle(&mut map, from.min(to).into());
        assert_settled(&map, to);
        assert_eq!(map.tombstones.len(), if to < from { 4 } else { 0 });
    }
}

#[test]
fn the_number_changes_while_a_copy_moves() {
    for (copies, to_same_host) in [(2, true), (2, false), (4, true), (4, false)] {
        let mut map = cluster(5, 3, 1);
        let old = info(&map, 0).members[1];
        to_same_host.then(|| add_disk(&mut map, old.host.0, 1));
        apply(&mut map, Command::Disk(DiskCommand::Evacuate { disk: old.disk, on: true }))
            .expect("it exists");
        assert!(lead(&mut map));
        set(&mut map, copies, true).expect("five hosts suffice");
        while lead(&mut map) {
            activate(&mut map);
        }
        settle(&mut map, 2);
        assert_settled(&map, copies);
        assert!(!info(&map, 0).members.contains(&old));
    }
}

#[test]
fn lowering_needs_consent_and_keeps_only_copies_that_are_in_sync() {
    let mut map = cluster(5, 5, 1);
    assert!(matches!(set(&mut map, 3, false), Err(CommandError::WouldLower { copies: 5, .. })));
    let members = info(&map, 0).members;
    members[1..3].iter().for_each(|copy| down(&mut map, copy.host.0));
    assert!(matches!(set(&mut map, 4, true), Err(CommandError::TooFewInSync { segments: 1, .. })));
    set(&mut map, 3, true).expect("three are in sync");
    settle(&mut map, 3);
    assert_eq!(info(&map, 0).members, [members[0], members[3], members[4]]);
}

#[test]
fn raising_is_refused_as_a_whole_without_hosts_or_space() {
    let mut map = cluster(2, 1, 4);
    assert!(matches!(set(&mut map, 3, false), Err(CommandError::NotEnoughDisks { have: 2, need: 3, .. })));
    (0..4).for_each(|index| set_size(&mut map, index, 1 << 30));
    set_used(&mut map, disk_of(2, 0), 8 << 30);
    let before = map.clone();
    assert!(matches!(set(&mut map, 2, false), Err(CommandError::NoSpace(_))));
    assert_eq!(map, before);
}
