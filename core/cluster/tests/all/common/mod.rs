//! Test fixtures: a cluster map with one disk per host and one volume, and helpers that act as segment
//! owners.
#![allow(dead_code, reason = "each test file uses its part")]

use holdfast_cluster::*;
use holdfast_types::*;

pub const DONE: SegmentCommandResult = SegmentCommandResult::Done;
pub const REFUSED: SegmentCommandResult = SegmentCommandResult::Refused;

pub fn disk_of(host: u16, nth: u16) -> DiskId {
    DiskId(u128::from(host) * 10 + u128::from(nth))
}

pub fn add_disk(map: &mut ClusterMap, host: u16, nth: u16) {
    let command = Command::Disk(DiskCommand::Add {
        disk: disk_of(host, nth),
        host: HostId(host),
        size: 10 << 30,
        path: format!("/dev/sd{nth}"),
        pool: "default".into(),
        boot_nonce: 1,
    });
    apply(map, command).expect("a disk");
}

pub fn new_host(n: u16) -> NewHost {
    NewHost { name: format!("n{n}"), address: format!("n{n}"), key: KeyHash([n as u8; 32]) }
}

/// Returns a map with `hosts` hosts, one disk per host, and a volume of `segments` activated segments.
pub fn cluster(hosts: u16, copies: u8, segments: u64) -> ClusterMap {
    cluster_in(Format::KNOWN, hosts, copies, segments)
}

/// Returns a map in `format` with `hosts` running hosts that have one disk each. Its volume "demo" has `segments` active
/// segments with `copies` copies each.
pub fn cluster_in(format: Format, hosts: u16, copies: u8, segments: u64) -> ClusterMap {
    let mut map = ClusterMap::default();
    let name = |n: u16| format!("n{n}");
    let first = Command::Bootstrap { cluster: ClusterId(7), name: "c".into(), first: new_host(1) };
    apply(&mut map, first).expect("a cluster");
    map.format = format;

    for n in 1..=hosts {
        if n > 1 {
            apply(&mut map, Command::Host(HostCommand::Add(new_host(n)))).expect("a host");
        }
        let started =
            Command::Host(HostCommand::Started { host: HostId(n), boot_nonce: 5, address: name(n) });
        apply(&mut map, started).expect("it runs");
    }

    for n in 1..=hosts {
        add_disk(&mut map, n, 0);
    }

    let create = Command::Volume(VolumeCommand::Create {
        name: "demo".into(),
        size: segments << 30,
        copies,
        pool: "default".into(),
        created: UnixSeconds(1),
    });
    apply(&mut map, create).expect("a volume");
    activate(&mut map);
    map
}

/// Activates all pending grants, as the owners would.
pub fn activate(map: &mut ClusterMap) {
    let segments: Vec<_> = map.segments.values().cloned().collect();
    for info in segments.iter().filter(|i| i.active.epoch != i.granted.epoch) {
        let epoch = info.granted.epoch;
        let tail = LogPosition::new(epoch, info.active.tail.lsn.next());
        segment(map, SegmentCommand::Activated { segment: info.key, epoch, tail });
    }
}

pub fn segment(map: &mut ClusterMap, command: SegmentCommand) -> SegmentCommandResult {
    propose(map, SingleCommand::Segment(command))
}

pub fn propose(map: &mut ClusterMap, command: SingleCommand) -> SegmentCommandResult {
    match apply(map, command).expect("it is a segment's command") {
        CommandResult::Segment(result) => result,
        other => panic!("{other:?}"),
    }
}

pub fn info(map: &ClusterMap, index: u32) -> SegmentInfo {
    (*map.segments[&SegmentId { volume: VolumeId(1), index }]).clone()
}

pub fn down(map: &mut ClusterMap, host: u16) {
    let command = Command::Host(HostCommand::Down { host: HostId(host), incarnation: ProcessIncarnation(1) });
    apply(map, command).expect("it is down");
}

/// Proposes what the owner proposes when a learner is complete.
pub fn add(map: &mut ClusterMap, info: &SegmentInfo, copy: ReplicaRef) -> SegmentCommandResult {
    let holdfast_types::Grant { epoch: expect, owner, owner_incarnation, set } = info.granted.clone();
    let set = set.into_iter().filter(|r| r.host != copy.host).chain([copy]).collect();
    let reason = GrantReason::Add;
    segment(map, SegmentCommand::Grant { segment: info.key, expect, owner, owner_incarnation, set, reason })
}

pub fn learner(info: &SegmentInfo) -> Option<ReplicaRef> {
    info.members.iter().find(|m| !info.active.set.contains(m)).copied()
}

/// Reports that the disk uses this many bytes.
pub fn set_used(map: &mut ClusterMap, disk: DiskId, used: u64) {
    let size = map.disks[&disk].size;
    apply(map, Command::Disk(DiskCommand::Free { disk, size, free: size - used })).expect("the disk exists");
}

/// Reports the size of a segment's copies.
pub fn set_size(map: &mut ClusterMap, index: u32, bytes: u64) {
    let size = (SegmentId { volume: VolumeId(1), index }, (bytes / EXTENT_BYTES as u64) as u32);
    apply(map, Command::Volume(VolumeCommand::ReportSizes(vec![size]))).expect("a report");
}

/// Completes the moves in progress, as the owners and the leader would. Asserts that no in-sync set shrinks
/// below the volume's number of copies.
pub fn finish_moves(map: &mut ClusterMap) {
    let check = |map: &ClusterMap| {
        for info in map.unsettled_segments() {
            let copies = usize::from(map.volumes[&info.key.segment.volume].copies);
            assert!(info.active.set.len() >= copies && info.granted.set.len() >= copies, "{info:?}");
        }
    };
    for info in map.clone().unsettled_segments() {
        assert_eq!(add(map, info, learner(info).expect("a copy is moving")), DONE);
    }
    check(map);
    activate(map);
    for command in plan_replacements(map, &ExpiredOutages::default()).drops {
        assert_eq!(propose(map, command), DONE);
    }
    check(map);
    activate(map);
    assert_eq!(map.unsettled_segments().count(), 0);
}

pub fn free_tombstones(map: &mut ClusterMap) {
    for (segment, tombstone) in map.tombstones.clone() {
        for copy in tombstone.copies {
            apply(
                map,
                Command::Copy(CopyCommand::Freed { segment, disk: copy.disk, map_version: tombstone.since }),
            )
            .expect("it is freed");
        }
    }
}

pub fn plan(map: &ClusterMap) -> ReplacementPlan {
    plan_replacements(map, &ExpiredOutages::default())
}

/// Applies the leader's plan, and returns false if it is empty.
pub fn lead(map: &mut ClusterMap) -> bool {
    let plan = plan(map);
    let commands = [plan.drops, plan.replacements.into_iter().map(|r| r.command).collect()].concat();
    for command in &commands {
        assert_eq!(propose(map, command.clone()), DONE, "{command:?}");
        let applied = map.clone();
        assert_eq!((propose(map, command.clone()), &*map), (DONE, &applied), "a retry changes nothing");
    }
    !commands.is_empty()
}

/// Lets the leader and the owners work until nothing changes. Asserts that no in-sync set shrinks below
/// `least` copies, and that the leader does not interrupt an activation.
pub fn settle(map: &mut ClusterMap, least: usize) {
    let check = |map: &ClusterMap| {
        assert_eq!(plan_grants(map, &Default::default()), ControlPlan::default());
        for info in map.segments.values() {
            assert!(info.active.set.len() >= least && info.granted.set.len() >= least, "{info:?}");
        }
    };

    for _ in 0..50 {
        let version = map.version;
        lead(map);
        check(map);
        activate(map);

        for info in map.segments.clone().values() {
            if let Some(copy) = learner(info).filter(|copy| map.reachable(copy)) {
                assert_eq!(add(map, info, copy), DONE);
            }
        }
        check(map);
        activate(map);

        if map.version == version {
            return;
        }
    }
    panic!("copies keep moving");
}
