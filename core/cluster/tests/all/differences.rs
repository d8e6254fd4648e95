//! Tests for copies that hold different data.

use crate::common::*;
use holdfast_cluster::*;
use holdfast_types::*;

fn report(map: &mut ClusterMap, expect: Epoch, wrong: Option<Vec<DiskId>>) -> SegmentCommandResult {
    let segment = info(map, 0).key;
    let copies = info(map, 0).active.set;
    let difference = Difference { copies, wrong }.into();
    propose(map, SingleCommand::Copy(CopyCommand::ReportDifference { segment, expect, difference }))
}

#[test]
fn a_wrong_owner_leaves_the_set_and_returns_only_after_it_was_emptied() {
    let mut map = cluster(3, 3, 1);
    let wrong = info(&map, 0).members[0];
    assert!(matches!(report(&mut map, Epoch(0), Some(vec![wrong.disk])), SegmentCommandResult::Stale { .. }));
    assert_eq!(report(&mut map, Epoch(1), Some(vec![wrong.disk])), DONE);
    assert!(lead(&mut map));
    activate(&mut map);
    let dropped = info(&map, 0);
    assert!(dropped.granted.owner != wrong.host && map.differences.is_empty());
    assert_eq!(add(&mut map, &dropped, wrong), REFUSED);
    free_tombstones(&mut map);
    let late = add(&mut map, &dropped, wrong);
    assert!(
        matches!(late, SegmentCommandResult::Stale { .. }),
        "a resync from before the emptying: {late:?}"
    );
    settle(&mut map, 2);
    assert_eq!(map.unsettled_segments().count(), 0);
}

#[test]
fn no_copy_is_built_from_one_in_doubt_until_an_operator_keeps_it() {
    let mut map = cluster(3, 2, 1);
    let [kept, lost] = info(&map, 0).members[..] else { panic!("there are two copies") };
    assert_eq!(report(&mut map, Epoch(1), None), DONE);
    apply(&mut map, Command::Disk(DiskCommand::Failed { disk: lost.disk, incarnation: lost.incarnation }))
        .expect("the disk exists");
    settle(&mut map, 1);
    let segment = info(&map, 0).key.segment;
    apply(&mut map, Command::Copy(CopyCommand::ReportEqual { segment, copies: vec![kept] }))
        .expect("a report");
    assert!(!lead(&mut map), "one copy alone proves nothing");

    let resolve = |host| Command::Volume(VolumeCommand::Resolve { volume: VolumeId(1), host });
    assert!(matches!(apply(&mut map, resolve(lost.host)), Err(CommandError::NothingToResolve { .. })));
    apply(&mut map, resolve(kept.host)).expect("the copy is in sync");
    settle(&mut map, 1);
    assert_eq!((map.unsettled_segments().count(), info(&map, 0).active.set.len()), (0, 2));
}

#[test]
fn a_doubt_ends_when_the_same_copies_are_equal_again() {
    let mut map = cluster(3, 2, 1);
    assert_eq!(report(&mut map, Epoch(1), None), DONE);
    let segment = info(&map, 0).key.segment;
    let copies = info(&map, 0).members;
    apply(&mut map, Command::Copy(CopyCommand::ReportEqual { segment, copies })).expect("a report");
    assert!(map.differences.is_empty());
}
