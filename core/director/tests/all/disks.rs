//! Tests for the pace of balancing, and for the automatic evacuation of failing disks.

use crate::common::*;
use holdfast_cluster::*;
use holdfast_director::{Decision, Leader, LeaderTimeouts};
use holdfast_types::*;

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;

/// A leader and its map: three hosts with three copies of six segments.
struct Rig {
    map: ClusterMap,
    leader: Leader,
}

impl Rig {
    fn new(terms: LeaderTimeouts) -> Self {
        let mut map = cluster(3, 3, 6);
        (1..=3).for_each(|host| set_used(&mut map, disk_of(host, 0), 6 << 30));
        Self { map, leader: Leader::new(terms) }
    }

    /// Returns a rig that does not balance, with an empty second disk on each of `hosts`.
    fn with_spares(hosts: &[u16]) -> Self {
        let mut rig = Self::new(LeaderTimeouts { balance_pause: None, ..TERMS });
        hosts.iter().for_each(|host| add_disk(&mut rig.map, *host, 1));
        rig
    }

    fn step(&mut self, seconds: u64) -> Decision {
        self.leader.observe_map(at(seconds), &self.map);
        let seen = all_alive(&self.map);
        let decision = self.leader.decide(at(seconds), CLOCK, &self.map, &seen);
        apply_decision(&mut self.map, &decision);
        decision
    }

    /// Returns the evacuating disks after a step.
    fn evacuating(&mut self, seconds: u64) -> Vec<DiskId> {
        self.step(seconds);
        self.map.evacuating().collect()
    }

    fn slow(&mut self, host: u16, slow: bool) {
        let disk = disk_of(host, 0);
        let incarnation = DiskIncarnation(1);
        must_apply(&mut self.map, Command::Disk(DiskCommand::Slow { disk, incarnation, slow }));
    }

    fn damage(&mut self, host: u16, extents: std::ops::Range<usize>, now: u64) {
        let disk = disk_of(host, 0);
        let now = UnixSeconds(now);
        let segment = SegmentId { volume: VolumeId(1), index: 0 };
        for extent in extents.map(|n| ExtentIndex(n as u32)) {
            must_apply(
                &mut self.map,
                Command::Disk(DiskCommand::ReportDamage { disk, segment, extent, now }),
            );
        }
    }
}

#[test]
fn the_next_round_waits_until_the_moved_copies_are_freed_and_reported() {
    let mut rig = Rig::new(TERMS);
    add_disk(&mut rig.map, 1, 1);
    let moves = |rig: &mut Rig, seconds| rig.step(seconds).replacements.len();
    assert_eq!([0, 9, 10, 100].map(|seconds| moves(&mut rig, seconds)), [0, 0, 3, 0]);
    finish_moves(&mut rig.map);
    assert_eq!([101, 200].map(|seconds| moves(&mut rig, seconds)), [0, 0]);
    free_tombstones(&mut rig.map);
    set_used(&mut rig.map, disk_of(1, 0), 4 << 30);
    set_used(&mut rig.map, disk_of(1, 1), 2 << 30);
    assert_eq!([300, 309, 310].map(|seconds| moves(&mut rig, seconds)), [0, 0, 1]);
}

#[test]
fn a_round_grows_with_the_disks_and_a_stuck_one_does_not_block_the_next() {
    for (new_disks, expected) in [(1, 4), (2, 8)] {
        let mut rig = Rig { map: cluster(3, 3, 60), leader: Leader::new(TERMS) };
        (1..=new_disks).for_each(|host| add_disk(&mut rig.map, host, 1));
        for disk in Vec::from_iter(rig.map.disks.keys().copied()) {
            let free = if disk.0 % 10 == 0 { 40 << 30 } else { 100 << 30 };
            must_apply(&mut rig.map, Command::Disk(DiskCommand::Free { disk, size: 100 << 30, free }));
        }
        let moves = [0, 10, 11, 130, 131, 141].map(|seconds| rig.step(seconds).replacements.len());
        assert_eq!(moves, [0, expected, 0, 0, 0, expected]);
    }
}

#[test]
fn a_new_leader_waits_for_the_moves_of_the_old_one() {
    let mut rig = Rig::new(TERMS);
    add_disk(&mut rig.map, 1, 1);
    rig.step(0);
    rig.step(10);
    rig.leader = Leader::new(TERMS);
    assert_eq!([20, 100].map(|seconds| rig.step(seconds).commands), [[], []]);
}

#[test]
fn a_disk_is_evacuated_only_after_it_was_slow_without_a_break() {
    let mut rig = Rig::with_spares(&[1]);
    for (seconds, slow) in [(0, true), (HOUR - 1, false), (HOUR, true), (2 * HOUR - 1, true)] {
        rig.slow(1, slow);
        assert_eq!(rig.evacuating(seconds), []);
    }
    assert_eq!(rig.evacuating(2 * HOUR), [disk_of(1, 0)]);
    assert_eq!(rig.map.symptom(disk_of(1, 0)), Some(Symptom::Slowness));
}

#[test]
fn nothing_is_evacuated_if_most_disks_are_slow_or_the_feature_is_off() {
    let mut rig = Rig::with_spares(&[1]);
    (1..=3).for_each(|host| rig.slow(host, true));
    assert_eq!([0, DAY].map(|seconds| rig.evacuating(seconds)), [[], []]);
    let mut rig = Rig::with_spares(&[1]);
    rig.leader = Leader::new(LeaderTimeouts { evacuate_after: None, ..TERMS });
    rig.damage(1, 0..FAILING_EXTENTS, 0);
    assert_eq!(rig.evacuating(0), []);
}

#[test]
fn damage_counts_once_per_extent_and_is_forgotten() {
    let mut rig = Rig::with_spares(&[1]);
    let later = DAMAGE_MEMORY_DAYS * DAY;
    rig.damage(1, 0..FAILING_EXTENTS - 1, 0);
    rig.damage(1, 0..FAILING_EXTENTS - 1, DAY);
    rig.damage(1, 100..99 + FAILING_EXTENTS, later);
    assert_eq!(rig.evacuating(0), []);
    rig.damage(1, 0..1, later);
    assert_eq!(rig.evacuating(1), [disk_of(1, 0)]);
    assert_eq!(rig.map.symptom(disk_of(1, 0)), Some(Symptom::Damage));
}

#[test]
fn a_failing_disk_waits_for_a_target_with_room_and_for_all_hosts() {
    let mut rig = Rig::with_spares(&[2]);
    (0..6).for_each(|index| set_size(&mut rig.map, index, 960 << 20));
    rig.damage(1, 0..FAILING_EXTENTS, 0);
    assert_eq!(rig.evacuating(0), [], "host 2 has a copy of each segment");
    add_disk(&mut rig.map, 1, 1);
    set_used(&mut rig.map, disk_of(1, 1), 4 << 30);
    assert_eq!(rig.evacuating(100), [], "the target would be full");
    set_used(&mut rig.map, disk_of(1, 1), 3 << 30);
    let maintenance = |on| Command::Host(HostCommand::SetMaintenance { host: HostId(3), on, now: CLOCK });
    must_apply(&mut rig.map, maintenance(true));
    assert_eq!(rig.evacuating(200), []);
    must_apply(&mut rig.map, maintenance(false));
    assert_eq!(rig.evacuating(300), [disk_of(1, 0)]);
}

#[test]
fn the_next_failing_disk_waits_until_the_first_is_removed() {
    let mut rig = Rig::with_spares(&[1, 2]);
    (1..=2).for_each(|host| rig.damage(host, 0..FAILING_EXTENTS, 0));
    for round in 0..5 {
        assert_eq!(rig.evacuating(100 * round), [disk_of(1, 0)]);
        finish_moves(&mut rig.map);
    }
    must_apply(&mut rig.map, Command::Disk(DiskCommand::Remove { disk: disk_of(1, 0) }));
    assert_eq!(rig.evacuating(1000), [disk_of(2, 0)]);
}

#[test]
fn a_cancelled_evacuation_is_not_started_again() {
    let mut rig = Rig::with_spares(&[1]);
    let disk = disk_of(1, 0);
    rig.slow(1, true);
    rig.step(0);
    assert_eq!(rig.evacuating(HOUR), [disk]);
    must_apply(&mut rig.map, Command::Disk(DiskCommand::Evacuate { disk, on: false }));
    // The command may come from a leader that has not seen the cancellation.
    must_apply(&mut rig.map, Command::Disk(DiskCommand::EvacuateFailing { disk }));
    rig.damage(1, 0..FAILING_EXTENTS, 0);
    assert_eq!((rig.step(DAY).commands, rig.evacuating(2 * DAY)), (vec![], vec![]));
    assert_eq!(rig.map.symptom(disk), None);
}

#[test]
fn a_drives_warning_stays_until_an_operator_keeps_the_disk_and_a_new_one_counts_again() {
    use holdfast_cluster::{Smart, Symptom};
    let mut map = crate::common::cluster(3, 3, 3);
    let disk = *map.disks.keys().next().unwrap();
    let report = |warning: Option<&str>| {
        let report = Smart { warnings: warning.into_iter().map(String::from).collect(), ..Smart::default() };
        DiskCommand::ReportSmart { disk, report }
    };
    let keep = DiskCommand::Evacuate { disk, on: false };

    let fails = [
        report(None),
        report(Some("a")),
        report(None),
        keep,
        report(Some("a")),
        report(None),
        report(Some("a")),
    ]
    .map(|command| {
        must_apply(&mut map, Command::Disk(command));
        map.symptom(disk) == Some(Symptom::Warning)
    });
    assert_eq!(fails, [false, true, true, false, false, false, true]);
}
