//! Tests for the place of a VM's data. `core/cluster/tests/all/locality.rs` tests that the moves end.

use crate::common::*;
use holdfast_cluster::*;
use holdfast_director::{HostIndex, Leader, LeaderTimeouts, new_vm};
use holdfast_types::*;
use std::collections::BTreeSet;

const FIRST: VmId = VmId(1);

fn five_hosts() -> ClusterMap {
    let mut map = cluster(5, 3, 5);
    vms(&mut map, &[], 0);
    for disk in (1..=5).map(|host| disk_of(host, 0)) {
        must_apply(&mut map, Command::Disk(DiskCommand::Free { disk, size: 1 << 40, free: 1 << 39 }));
    }
    map
}

fn disk() -> NewDisk {
    NewDisk { name: "added".into(), size: 10 << 30, copies: 3, pool: "default".into(), ..NewDisk::default() }
}

fn creation(map: &ClusterMap, uuid: u128) -> Command {
    let name = format!("vm{uuid}");
    let spec = VmSpec::sized(1, 128).into();
    let wanted = DesiredState::Running;
    let new = NewVm { name, uuid, spec, wanted, ..NewVm::default() };
    let (new, _) = new_vm::build(map, new, vec![(disk(), None)], None).expect("it is valid");
    Command::Vm(VmCommand::Create(new.into()))
}

fn start(map: &mut ClusterMap, vm: VmId, host: HostId) {
    let expect = map.vms[&vm].run.map(|run| run.process);
    must_apply(map, Command::Vm(VmCommand::Start { vm, expect, host, now: CLOCK }));
}

/// Returns a cluster whose only VM has its data on host 5, and runs on host 1.
fn displaced() -> ClusterMap {
    let mut map = five_hosts();
    must_apply(&mut map, creation(&five_hosts(), 1));
    activate(&mut map);
    start(&mut map, FIRST, HostId(1));
    map
}

#[test]
fn vms_that_are_created_before_any_starts_spread_and_then_own_all_their_segments() {
    for is_at_once in [false, true] {
        let mut map = five_hosts();
        let before = five_hosts();
        for uuid in 1..=5 {
            let command = creation(if is_at_once { &before } else { &map }, uuid);
            must_apply(&mut map, command);
        }
        assert_eq!(BTreeSet::from_iter(map.vms.values().map(|vm| vm.first_host)).len(), 5);
        for vm in map.clone().vms.values() {
            let host = HostIndex::new(&map).place(vm, CLOCK).expect("there is room");
            start(&mut map, vm.id, host);
            assert!(map.segments_of(vm.spec.disks[0].volume).all(|info| info.granted.owner == host));
        }
    }
}

#[test]
fn added_and_grown_disks_go_to_the_current_host_and_the_local_share_counts_bytes() {
    let mut map = displaced();
    let volume = VolumeId(2);
    must_apply(&mut map, Command::Volume(VolumeCommand::Resize { volume, size: 20 << 30 }));
    let disk = AddedDisk { new: disk(), ..AddedDisk::default() }.into();
    must_apply(&mut map, Command::Vm(VmCommand::AddDisk { vm: FIRST, disk }));
    let new = map.segments_of(volume).skip(10).chain(map.segments_of(VolumeId(3)));
    assert_eq!(Vec::from_iter(new.map(|info| info.granted.owner)), [HostId(1); 20]);

    let remote = map.segments_of(volume).find(|info| info.members.iter().all(|copy| copy.host != HostId(1)));
    let sizes =
        vec![(remote.expect("half of them are").key.segment, 300), (SegmentId { volume, index: 15 }, 100)];
    must_apply(&mut map, Command::Volume(VolumeCommand::ReportSizes(sizes)));
    assert_eq!(map.local_data_percent(&map.vms[&FIRST]), Some(25));
}

fn leader() -> Leader {
    Leader::new(LeaderTimeouts { localize_after: Some(Duration::from_secs(3600)), ..TERMS })
}

/// Returns the number of copies that begin to follow a VM at this time.
fn moves(leader: &mut Leader, map: &mut ClusterMap, seconds: u64) -> usize {
    leader.observe_map(at(seconds), map);
    let decision = leader.decide(at(seconds), CLOCK, map, &all_alive(map));
    apply_decision(map, &decision);
    decision.replacements.iter().filter(|it| it.reason == ReplacementReason::Locality).count()
}

#[test]
fn copies_follow_one_at_a_time_when_the_vm_has_stayed_for_an_hour() {
    let mut map = displaced();
    let mut leader = leader();
    assert_eq!([0, 10, 3000].map(|time| moves(&mut leader, &mut map, time)), [0; 3]);
    start(&mut map, FIRST, HostId(2));
    assert_eq!([3100, 6600].map(|time| moves(&mut leader, &mut map, time)), [0; 2]);
    for round in (7000..).step_by(100).take(5) {
        assert_eq!([0, 50].map(|time| moves(&mut leader, &mut map, round + time)), [1, 0]);
        finish_moves(&mut map);
        free_tombstones(&mut map);
        assert_eq!([60, 69].map(|time| moves(&mut leader, &mut map, round + time)), [0, 0]);
    }
    assert_eq!(
        (map.local_data_percent(&map.vms[&FIRST]), moves(&mut leader, &mut map, 9000)),
        (Some(100), 0)
    );
}

#[test]
fn no_copy_follows_during_a_pause_maintenance_or_a_fault_or_to_a_slow_or_fuller_disk() {
    let disk = disk_of(1, 0);
    let incarnation = DiskIncarnation(1);
    for obstacle in [
        Command::Pool(PoolCommand::PauseBalancing { pool: "default".into(), paused: true }),
        Command::Host(HostCommand::SetMaintenance { host: HostId(5), on: true, now: CLOCK }),
        Command::Disk(DiskCommand::Silent { disk: disk_of(3, 0), incarnation, silent: true }),
        Command::Disk(DiskCommand::Slow { disk, incarnation, slow: true }),
        Command::Disk(DiskCommand::Free { disk, size: 1 << 40, free: 440 << 30 }),
    ] {
        let mut map = displaced();
        let plan = |map: &ClusterMap| {
            start_localizing(map, "default", &[&map.vms[&FIRST]], 0, &mut Slots::default())
        };
        assert_eq!(plan(&map).len(), 1);
        let is_fuller = matches!(obstacle, Command::Disk(DiskCommand::Free { .. }));
        must_apply(&mut map, obstacle);
        assert!(
            plan(&map).iter().all(|it| is_fuller && it.from.disk == disk),
            "a fuller disk only gives up copies"
        );
    }
}

#[test]
fn misplaced_copies_go_first_and_take_slots_as_these_become_free() {
    let mut map = displaced();
    must_apply(&mut map, Command::Volume(VolumeCommand::Resize { volume: VolumeId(1), size: 100 << 30 }));
    activate(&mut map);
    for (host, name) in (1..).map(HostId).zip(["a", "a", "a", "b", "c"]) {
        must_apply(&mut map, Command::Host(HostCommand::SetFailureDomain { host, name: Some(name.into()) }));
    }
    must_apply(&mut map, Command::Host(HostCommand::SpreadOverDomains { on: true }));

    let mut leader = leader();
    leader.observe_map(at(0), &map);
    for second in 4000..4003 {
        leader.observe_map(at(second), &map);
        let decision = leader.decide(at(second), CLOCK, &map, &all_alive(&map));
        let reasons = Vec::from_iter(decision.replacements.iter().map(|it| it.reason));
        assert!(
            reasons.len() > 1 && reasons.iter().all(|it| *it == ReplacementReason::Spreading),
            "{reasons:?}"
        );

        apply_decision(&mut map, &decision);
        leader.observe_map(at(second), &map);
        finish_moves(&mut map);
    }
}
