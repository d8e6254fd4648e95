//! A table of balancing plans. `core/cluster/tests/all/balance.rs` tests whole histories.

use super::*;
use alloc::{format, string::String};
use holdfast_types::{DiskIncarnation, SegmentId, VolumeId};

/// Returns a copy on this disk. The tens of a disk's ID give its host: disk 21 is on host 2.
fn copy(disk: u16) -> ReplicaRef {
    ReplicaRef { host: HostId(disk / 10), disk: DiskId(disk.into()), incarnation: DiskIncarnation(1) }
}

/// A disk's ID, its size in GiB and its used GiB.
type Row = (u16, u64, u64);

fn usage(&(disk, size, used): &Row) -> DiskUsage {
    DiskUsage {
        replica: copy(disk),
        size: size << 30,
        used: used << 30,
        room: (size - used) << 30,
        saturated_domain: None,
    }
}

/// Draws a plan as "segment:from>to". Each segment lists its disks, with the owner's first.
fn plan(disks: &[DiskUsage], segments: &[&[u16]]) -> String {
    let copies: Vec<Vec<_>> =
        segments.iter().map(|disks| disks.iter().copied().map(copy).collect()).collect();
    let segments = copies.iter().zip(0..).map(|(copies, index)| MovableSegment {
        key: SegmentKey { segment: SegmentId { volume: VolumeId(1), index }, ..SegmentKey::default() },
        max_bytes: 1 << 30,
        owner: copies[0].host,
        user: None,
        copies,
    });
    let moves =
        balance(disks, &segments.collect::<Vec<_>>(), &Spread::default(), Goal::Balance, 3, |_| Ok(()));
    assert!(moves.is_empty() || is_uneven(disks, Goal::Balance));
    let draw = |m: &BalanceMove| format!("{}:{}>{}", m.segment.segment.index, m.from.disk.0, m.to.disk.0);
    moves.iter().map(draw).collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn check(disks: &[Row], segments: &[&[u16]], expected: &str) {
    let mut disks: Vec<_> = disks.iter().map(usage).collect();
    assert_eq!(plan(&disks, segments), expected);
    disks.reverse();
    assert_eq!(plan(&disks, segments), expected, "the order of the disks does not matter");
}

#[test]
fn the_copy_on_the_host_of_a_vm_leaves_last_and_not_because_others_are_busy() {
    let disks = [(10, 100, 60), (30, 100, 0)].map(|row| usage(&row));
    let copies = [copy(10), copy(20)];
    let segments = [(0, 2, 1), (1, 1, 2), (2, 2, 2)].map(|(index, owner, user)| MovableSegment {
        key: SegmentKey { segment: SegmentId { volume: VolumeId(1), index }, ..SegmentKey::default() },
        max_bytes: 1 << 30,
        owner: HostId(owner),
        user: Some(HostId(user)),
        copies: &copies,
    });
    let order = |busy: u32| {
        let admit =
            |m: &BalanceMove| if m.segment.segment.index == busy { Err(Busy::Source) } else { Ok(()) };
        Vec::from_iter(
            balance(&disks, &segments, &Spread::default(), Goal::Balance, 3, admit)
                .iter()
                .map(|m| m.segment.segment.index),
        )
    };
    assert_eq!(order(9), [2, 1, 0]);
    assert_eq!(order(1), [2]);
}

const ON_10: &[&[u16]] = &[&[10], &[10], &[10], &[10]];

#[test]
fn copies_go_from_the_fullest_disk_to_the_emptiest_up_to_the_limit() {
    check(&[(10, 100, 60), (11, 100, 0), (12, 100, 30)], ON_10, "0:10>11 1:10>11 2:10>11");
    check(&[(10, 100, 60), (11, 100, 0), (12, 100, 0)], ON_10, "0:10>11 1:10>12 2:10>11");
    check(&[(10, 100, 50), (20, 100, 60), (30, 100, 0)], &[&[10], &[20]], "1:20>30 0:10>30");
}

#[test]
fn a_small_difference_is_left_alone_unless_the_disk_is_filling_up() {
    check(&[(10, 100, 59), (11, 100, 50)], ON_10, "");
    check(&[(10, 100, 60), (11, 100, 50)], ON_10, "0:10>11");
    check(&[(10, 100, 95), (11, 100, 90)], ON_10, "0:10>11");
    check(&[(10, 100, 100), (11, 100, 97)], ON_10, "");
}

#[test]
fn disks_of_different_sizes_are_compared_by_their_used_share() {
    check(&[(10, 1000, 500), (11, 100, 50)], ON_10, "");
    check(&[(10, 100, 50), (11, 1000, 390)], ON_10, "0:10>11");
}

#[test]
fn a_copy_stays_if_a_whole_segment_could_reverse_the_imbalance() {
    check(&[(10, 100, 40), (11, 2, 0)], ON_10, "");
    check(&[(10, 4, 2), (11, 4, 1)], ON_10, "");
    check(&[(10, 4, 3), (11, 4, 1)], ON_10, "0:10>11");
}

#[test]
fn a_host_never_gets_a_second_copy() {
    check(&[(10, 100, 60), (20, 100, 0)], &[&[10, 20]], "");
    check(&[(10, 100, 60), (20, 100, 5), (21, 100, 0), (30, 100, 30)], &[&[20, 10]], "0:10>30");
}

#[test]
fn a_segment_moves_one_copy_at_a_time() {
    check(&[(10, 100, 60), (20, 100, 60), (30, 100, 0), (40, 100, 0)], &[&[10, 20]], "0:10>30");
}

#[test]
fn the_owners_copy_leaves_its_host_last() {
    check(&[(10, 100, 60), (30, 100, 50)], &[&[10, 20], &[20, 10]], "1:10>30");
    check(&[(10, 100, 60), (11, 100, 40), (30, 100, 0)], &[&[10, 20]], "0:10>11");
    check(&[(10, 100, 60), (30, 100, 0)], &[&[10]], "0:10>30");
}

#[test]
fn a_disk_gets_no_more_than_it_has_room_for() {
    for (room, expected) in [(0, ""), ((1 << 30) - 1, ""), (2 << 30, "0:10>11 1:10>11")] {
        let target = DiskUsage { room, ..usage(&(11, 100, 0)) };
        assert_eq!(plan(&[usage(&(10, 100, 60)), target], ON_10), expected);
    }
}
