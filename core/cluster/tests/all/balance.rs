//! Tests for the balancing of a pool, with the test acting as the segments' owners and as the disks.

use crate::common::*;
use holdfast_cluster::*;
use holdfast_types::*;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

const POOL: &str = "default";

fn must(map: &mut ClusterMap, command: Command) {
    apply(map, command).expect("it is allowed");
}

fn planned(map: &ClusterMap) -> Vec<Replacement> {
    start_balancing(map, POOL, 0, &mut Slots::default())
}

/// Returns three hosts with three copies of six segments, and an empty second disk on `host`. It is the first
/// disk of a new host if `host` is 4.
fn uneven(host: u16) -> ClusterMap {
    let mut map = cluster(3, 3, 6);
    (1..=3).for_each(|n| set_used(&mut map, disk_of(n, 0), 6 << 30));
    if host == 4 {
        must(&mut map, Command::Host(HostCommand::Add(new_host(4))));
        must(
            &mut map,
            Command::Host(HostCommand::Started { host: HostId(4), boot_nonce: 5, address: "n4".into() }),
        );
    }
    add_disk(&mut map, host, 1);
    map
}

/// Starts one move to the new disk of [`uneven`].
fn moving(host: u16) -> (ClusterMap, Replacement) {
    let mut map = uneven(host);
    let first = planned(&map).remove(0);
    assert_eq!(propose(&mut map, first.command.clone()), DONE);
    (map, first)
}

#[test]
fn a_copy_moves_within_its_host_or_to_a_new_host_and_the_owner_stays() {
    for host in [1, 4] {
        let (mut map, Replacement { command, segment, from, to, .. }) = moving(host);
        let started = map.clone();
        assert_eq!((propose(&mut map, command), &map), (DONE, &started), "a retry changes nothing");
        assert_eq!(map.running_moves(POOL).collect::<Vec<_>>(), [BalanceMove { segment, from, to }]);
        assert_eq!(plan_replacements(&map, &ExpiredOutages::default()), ReplacementPlan::default());
        finish_moves(&mut map);
        let after = &map.segments[&segment.segment];
        assert!(after.active.set.contains(&to) && map.has_tombstone(segment, &from));
        assert_eq!(after.granted.owner, started.segments[&segment.segment].granted.owner);
        assert!(map.balancing.is_empty());
    }
}

#[test]
fn nothing_moves_while_a_host_is_away_or_copies_need_repair() {
    use MoveObstacle::{HostAway, Repair};
    let host = HostId(3);
    let disk = disk_of(3, 0);
    let incarnation = DiskIncarnation(1);
    let run = ProcessIncarnation(1);
    for (command, obstacle) in [
        (Command::Host(HostCommand::Down { host, incarnation: run }), HostAway(host)),
        (Command::Host(HostCommand::Stopping { host, incarnation: run }), HostAway(host)),
        (Command::Host(HostCommand::SetMaintenance { host, on: true, now: UnixSeconds(1) }), HostAway(host)),
        (Command::Disk(DiskCommand::Failed { disk, incarnation }), Repair),
        (Command::Disk(DiskCommand::Silent { disk, incarnation, silent: true }), Repair),
        (Command::Disk(DiskCommand::NewIncarnation { disk, expect: incarnation, boot_nonce: 9 }), Repair),
    ] {
        let mut map = uneven(1);
        must(&mut map, command);
        assert_eq!((map.move_obstacle(POOL), planned(&map)), (Some(obstacle), vec![]));
    }
}

#[test]
fn an_evacuation_goes_first() {
    let mut map = uneven(1);
    add_disk(&mut map, 2, 1);
    must(&mut map, Command::Disk(DiskCommand::Evacuate { disk: disk_of(2, 0), on: true }));
    let first = plan_replacements(&map, &ExpiredOutages::default()).replacements.remove(0);
    assert_eq!(propose(&mut map, first.command), DONE);
    assert_eq!(map.move_obstacle(POOL), Some(MoveObstacle::Repair));
}

#[test]
fn a_paused_pool_finishes_its_moves_and_starts_none() {
    let (mut map, _) = moving(1);
    let late = planned(&map).remove(0);
    must(&mut map, Command::Pool(PoolCommand::PauseBalancing { pool: POOL.into(), paused: true }));
    assert_eq!(propose(&mut map, late.command), REFUSED);
    finish_moves(&mut map);
    assert!(planned(&map).is_empty() && !plan_balance(&map, POOL, 0, 1).is_empty());
    must(&mut map, Command::Pool(PoolCommand::PauseBalancing { pool: POOL.into(), paused: false }));
    assert!(!planned(&map).is_empty());
    assert!(
        apply(&mut map, Command::Pool(PoolCommand::PauseBalancing { pool: "other".into(), paused: true }))
            .is_err()
    );
}

#[test]
fn a_move_is_abandoned_if_its_target_goes_away_or_fills_up() {
    let disk = disk_of(4, 1);
    let incarnation = DiskIncarnation(1);
    for fault in [
        Command::Host(HostCommand::Down { host: HostId(4), incarnation: ProcessIncarnation(1) }),
        Command::Disk(DiskCommand::Failed { disk, incarnation }),
        Command::Disk(DiskCommand::Free { disk, size: 10 << 30, free: 1 << 20 }),
        Command::Disk(DiskCommand::Evacuate { disk, on: true }),
    ] {
        let (mut map, Replacement { segment, from, to, .. }) = moving(4);
        must(&mut map, fault);
        for command in plan_replacements(&map, &ExpiredOutages::default()).drops {
            assert_eq!(propose(&mut map, command), DONE);
        }
        assert!(map.segments[&segment.segment].active.set.contains(&from));
        assert!(map.has_tombstone(segment, &to) && map.balancing.is_empty());
    }
}

#[test]
fn a_deleted_volume_ends_its_moves() {
    let (mut map, Replacement { segment, to, .. }) = moving(1);
    must(&mut map, Command::Volume(VolumeCommand::Delete { volume: VolumeId(1) }));
    assert!(map.has_tombstone(segment, &to) && map.balancing.is_empty());
}

#[test]
fn a_copy_whose_versions_would_reverse_the_imbalance_stays() {
    let mut map = cluster(1, 1, 1);
    add_disk(&mut map, 1, 1);
    set_used(&mut map, disk_of(1, 0), 4 << 30);
    assert_eq!(planned(&map).len(), 1);
    set_size(&mut map, 0, 4 << 30);
    assert_eq!(planned(&map), []);
}

/// The real usage of the disks, which the planner knows only from inexact reports.
struct Contents {
    /// Bytes in each segment, versions included.
    written: Vec<u64>,
    /// The error of a report, in thousandths of the disk's size.
    errors: Vec<i64>,
}

impl Contents {
    fn used(&self, map: &ClusterMap) -> BTreeMap<DiskId, u64> {
        let mut used: BTreeMap<DiskId, u64> = map.disks.keys().map(|disk| (*disk, 0)).collect();
        for (info, bytes) in map.segments.values().zip(&self.written) {
            info.members.iter().for_each(|copy| *used.entry(copy.disk).or_default() += bytes);
        }
        used
    }

    fn report(&self, map: &mut ClusterMap, turn: usize) {
        // An earlier size stays in the map unless the real one differs enough.
        let segments: Vec<SegmentId> = map.segments.values().map(|info| info.key.segment).collect();
        for ((segment, bytes), error) in segments.iter().zip(&self.written).zip(self.errors.iter().cycle()) {
            set_size(map, segment.index, bytes.saturating_add_signed(*bytes as i64 / 50 * error));
        }
        if let Some(report) = map.size_report(segments.into_iter().zip(self.written.iter().copied())) {
            apply(map, report).expect("a report");
        }
        for ((disk, used), error) in self.used(map).into_iter().zip(self.errors.iter().cycle().skip(turn)) {
            let size = map.disks[&disk].size;
            set_used(map, disk, used.saturating_add_signed(size as i64 / 1000 * error).min(size));
        }
    }

    /// Returns the lowest fill, the highest fill, and the sum of `used² / size`, which every useful move lowers.
    fn measure(&self, map: &ClusterMap) -> (f64, f64, f64) {
        self.used(map).into_iter().fold((f64::MAX, 0.0, 0.0), |(least, most, sum), (disk, used)| {
            let fill = used as f64 / map.disks[&disk].size as f64;
            (least.min(fill), fill.max(most), sum + fill * used as f64)
        })
    }
}

/// Returns true if some copy could still move to a much emptier disk. This is a slow second opinion.
fn has_obvious_move(map: &ClusterMap) -> bool {
    let fill = |d: &Disk, bytes: u64| bytes as f64 / d.size as f64;
    let helps = |info: &SegmentInfo, from: &Disk, to: &Disk| {
        let bytes = map.max_copy_bytes(info.key.segment).max(SEGMENT_BYTES);
        let step = fill(from, bytes).max(fill(to, bytes));
        fill(from, from.used()) - fill(to, to.used()) > (step + 0.021).max(0.101)
            && bytes + to.job_reserve() <= to.free
    };
    map.segments.values().any(|info| {
        info.members.iter().any(|from| {
            let is_free = |to: &&Disk| info.members.iter().all(|m| m == from || m.host != to.host);
            map.disks.values().filter(is_free).any(|to| helps(info, &map.disks[&from.disk], to))
        })
    })
}

proptest! {
    /// Balancing runs on a pool with `added` disks, each a host and a size in GiB. `written` has the bytes in each
    /// segment, and `errors` distorts the disks' reports, in thousandths of their size.
    #[test]
    fn balancing_ends_and_never_makes_the_spread_worse(
        hosts in 3..6u16,
        copies in 1..=3u8,
        added in prop::collection::vec((0..5u16, 2..60u64), 1..5),
        written in prop::collection::vec(prop_oneof![Just(0), Just(SEGMENT_BYTES), 0..SEGMENT_BYTES], 30),
        // Snapshots make copies, and the disks for them, this many times larger.
        scale in prop_oneof![Just(1), 2..100u64],
        errors in prop::collection::vec(-10..=10i64, 7),
    ) {
        // The first disks are full if all their copies have the largest size.
        let mut map = cluster(hosts, copies, (u64::from(hosts) * 10 / u64::from(copies)).min(30));
        let resize = |map: &mut ClusterMap, disk, gib: u64| {
            must(map, Command::Disk(DiskCommand::Free { disk, size: (gib * scale) << 30, free: (gib * scale) << 30 }));
        };
        (1..=hosts).for_each(|host| resize(&mut map, disk_of(host, 0), 10));
        for ((host, gib), nth) in added.into_iter().zip(1..) {
            let host = host % hosts + 1;
            add_disk(&mut map, host, nth);
            resize(&mut map, disk_of(host, nth), gib);
        }

        let written = written.into_iter().map(|bytes| (bytes * scale).next_multiple_of(1 << 20)).collect();
        let contents = Contents { written, errors };

        for turn in 0.. {
            prop_assert!(turn < 200, "copies keep moving");
            contents.report(&mut map, turn);

            // `measure` returns the lowest fill, the highest fill, and a sum of squares that every useful move lowers.
            let (least, most, squares) = contents.measure(&map);
            let moves = start_balancing(&map, POOL, turn as u64, &mut Slots::default());
            if moves.is_empty() {
                break;
            }

            let has_data = moves.iter().any(|m| contents.written[m.segment.segment.index as usize] > scale << 20);
            for planned in moves {
                prop_assert_eq!(propose(&mut map, planned.command), DONE);
            }
            finish_moves(&mut map);
            free_tombstones(&mut map);

            let (new_least, new_most, new_squares) = contents.measure(&map);
            prop_assert!(new_least >= least && new_most <= most, "the spread grew");
            prop_assert!(new_squares < squares || !has_data, "a move did not help");
            for info in map.segments.values() {
                let apart: BTreeSet<HostId> = info.members.iter().map(|m| m.host).collect();
                prop_assert_eq!(apart.len(), usize::from(copies));
            }
        }

        prop_assert!(!has_obvious_move(&map));
    }
}
