//! Tests for recovering the map after a majority of the control plane is permanently lost. New IDs and epochs
//! exceed all earlier ones, segments continue with their surviving copies, and lost hosts return empty.

use crate::common::*;
use holdfast_cluster::*;
use holdfast_types::*;
use std::collections::BTreeSet;

fn lost(hosts: impl IntoIterator<Item = u16>) -> BTreeSet<HostId> {
    hosts.into_iter().map(HostId).collect()
}

fn start(map: &mut ClusterMap, host: u16, nonce: u64) -> ProcessIncarnation {
    let started = Command::Host(HostCommand::Started {
        host: HostId(host),
        boot_nonce: nonce,
        address: format!("n{host}"),
    });
    match apply(map, started).expect("it runs") {
        CommandResult::Incarnation(run) => run,
        other => panic!("{other:?}"),
    }
}

/// Applies and activates the grants that the leader would plan for segments without an owner. Returns their
/// number.
fn take_over(map: &mut ClusterMap) -> usize {
    let grants = plan_grants(map, &BTreeSet::new()).grants;
    for grant in &grants {
        assert_eq!(propose(map, grant.clone()), DONE);
    }
    activate(map);
    grants.len()
}

fn copies(set: &[ReplicaRef]) -> Vec<u16> {
    set.iter().map(|r| r.host.0).collect()
}

/// Three segments have a copy on each of two hosts, and host 2 is lost. The last argument of `start` is an arbitrary boot
/// nonce.
#[test]
fn the_survivor_of_two_hosts_has_all_data_and_continues() {
    let mut map = cluster(2, 2, 3);
    assert_eq!(losses_without(&map, &lost([2])), []);

    let before = map.clone();
    recover(&mut map, &lost([2]));
    assert_eq!(plan_grants(&map, &BTreeSet::new()).grants, [], "nobody runs yet");

    // A recovery raises incarnations and epochs by 2^32. Half of that proves the leap.
    let half_leap: u64 = 1 << 31;
    let run = start(&mut map, 1, 77);
    assert!(run.0 > before.hosts[&HostId(2)].highest_incarnation + half_leap);
    assert_eq!(take_over(&mut map), 3);
    for (id, info) in map.segments.values().map(|info| (&info.key.segment, info)) {
        assert_eq!(copies(&info.active.set), [1], "{id}");
        assert!(info.active.epoch.0 > before.segments[id].granted.epoch.0 + half_leap, "{id}");
    }

    // Add a third host. It must receive the replacements for host 2's copies without a grace period, because
    // host 2 was declared lost.
    let CommandResult::Host(third) =
        apply(&mut map, Command::Host(HostCommand::Add(new_host(3)))).expect("it is admitted")
    else {
        panic!("no host")
    };
    assert!(third.0 > before.next_host, "the lost part of the log may have used the next host ID");
    start(&mut map, third.0, 5);
    add_disk(&mut map, third.0, 0);

    let plan = plan_replacements(&map, &ExpiredOutages::default());
    assert_eq!(plan.replacements.len(), 3, "{plan:?}");
    for replacement in plan.replacements {
        assert_eq!(
            (replacement.from.host, replacement.to.host, replacement.reason),
            (HostId(2), third, ReplacementReason::Failed)
        );
        assert_eq!(propose(&mut map, replacement.command), DONE);
    }

    apply(&mut map, Command::Host(HostCommand::Remove { host: HostId(2) }))
        .expect("the host has no needed copy");
}

/// A segment has copies on three hosts. A first recovery loses no host, and only starts a second epoch, whose START record
/// has LSN 2. A second recovery leaves host 1 alone. The last argument of `start` is an arbitrary boot nonce.
#[test]
fn possible_data_loss_is_reported_beforehand_and_accepted_by_recovery() {
    let mut map = cluster(3, 3, 1);
    assert_eq!(losses_without(&map, &lost([3])), [], "two of three have every acknowledged write");
    let loss = Loss { volume: "demo".into(), segments: 1, in_doubt: 1, gone: 0 };
    assert_eq!(losses_without(&map, &lost([2, 3])), [loss]);

    // Assume that the surviving copy never received the second START record, at `tail`. After recovery, an
    // activation that reuses this LSN must be accepted.
    recover(&mut map, &lost([]));
    (1..=3).for_each(|host| _ = start(&mut map, host, 76));
    let grant = plan_grants(&map, &BTreeSet::new()).grants[0].clone();
    assert_eq!(propose(&mut map, grant), DONE);
    activate(&mut map);
    let tail = info(&map, 0).active.tail;
    assert_eq!(tail.lsn, Lsn(2));

    recover(&mut map, &lost([2, 3]));
    assert_eq!(info(&map, 0).active.tail.lsn, Lsn(1), "an empty survivor still counts as outdated");

    start(&mut map, 1, 77);
    assert_eq!(plan_grants(&map, &BTreeSet::new()).grants.len(), 1);
    let grant = plan_grants(&map, &BTreeSet::new()).grants[0].clone();
    assert_eq!(propose(&mut map, grant), DONE);

    let key = info(&map, 0).key;
    let epoch = info(&map, 0).granted.epoch;
    let activated =
        SegmentCommand::Activated { segment: key, epoch, tail: LogPosition::new(epoch, tail.lsn) };
    assert_eq!(segment(&mut map, activated), DONE, "the survivor may reuse the LSN");
    assert_eq!(copies(&info(&map, 0).active.set), [1]);
    assert_eq!(info(&map, 0).members.len(), 3, "the lost copies wait for a place");
}

/// A segment has copies on three hosts, and `others[0]` leaves S. `take_over` returns the number of segments that get a
/// new owner. The last argument of `start` is an arbitrary boot nonce.
#[test]
fn a_set_that_had_shrunk_to_the_survivors_loses_nothing() {
    let mut map = cluster(3, 3, 1);
    let owner = info(&map, 0).granted.owner.0;
    let others: Vec<u16> = (1..=3).filter(|n| *n != owner).collect();

    // A host fails and is dropped from the in-sync set. Either remaining host must then be able to recover
    // alone without data loss.
    down(&mut map, others[0]);
    let grant = SegmentCommand::Grant {
        segment: info(&map, 0).key,
        expect: info(&map, 0).granted.epoch,
        owner: HostId(owner),
        owner_incarnation: ProcessIncarnation(1),
        set: info(&map, 0).active.set.iter().filter(|r| r.host.0 != others[0]).copied().collect(),
        reason: GrantReason::Drop,
    };
    assert_eq!(segment(&mut map, grant), DONE);
    activate(&mut map);

    for left in [owner, others[1]] {
        let gone: Vec<u16> = (1..=3).filter(|n| *n != left).collect();
        assert_eq!(losses_without(&map, &lost(gone.clone())), []);
        let mut map = map.clone();
        recover(&mut map, &lost(gone));
        start(&mut map, left, 77);
        take_over(&mut map);
        assert_eq!(copies(&info(&map, 0).active.set), [left]);
    }

    // If only the host that was dropped from the in-sync set survives, the segment must count as gone,
    // because that host's copy is outdated.
    let gone = lost((1..=3).filter(|n| *n != others[0]));
    let loss = Loss { volume: "demo".into(), segments: 1, in_doubt: 0, gone: 1 };
    assert_eq!(losses_without(&map, &gone), [loss]);
    recover(&mut map, &gone);
    start(&mut map, others[0], 77);
    assert_eq!(take_over(&mut map), 0, "it waits");
}

/// A segment has copies on three hosts. With two copies in S, each has every write. A pending grant that adds the third
/// makes that uncertain. The last argument of `start` is an arbitrary boot nonce.
#[test]
fn recovery_assumes_that_a_granted_set_may_have_been_activated() {
    let mut map = cluster(3, 3, 1);
    let owner = info(&map, 0).granted.owner.0;
    let others: Vec<u16> = (1..=3).filter(|n| *n != owner).collect();
    let all = info(&map, 0).active.set;

    let grant = |map: &ClusterMap, set: &[ReplicaRef], reason| SegmentCommand::Grant {
        segment: info(map, 0).key,
        expect: info(map, 0).granted.epoch,
        owner: HostId(owner),
        owner_incarnation: ProcessIncarnation(1),
        set: set.to_vec(),
        reason,
    };

    let two: Vec<_> = all.iter().filter(|r| r.host.0 != others[0]).copied().collect();
    let drop = grant(&map, &two, GrantReason::Drop);
    assert_eq!(segment(&mut map, drop), DONE);
    activate(&mut map);
    assert_eq!(losses_without(&map, &lost([others[0], others[1]])), [], "the owner has everything");

    let add = grant(&map, &all, GrantReason::Add);
    assert_eq!(segment(&mut map, add), DONE);
    // The segment must count as in doubt, because the pending grant may have been activated in the lost part
    // of the log. The two other copies may then have acknowledged writes that the owner's copy lacks.
    let loss = Loss { volume: "demo".into(), segments: 1, in_doubt: 1, gone: 0 };
    assert_eq!(losses_without(&map, &lost([others[0], others[1]])), [loss]);

    recover(&mut map, &lost([others[0], others[1]]));
    start(&mut map, owner, 77);
    assert_eq!(take_over(&mut map), 1);
    assert_eq!(copies(&info(&map, 0).active.set), [owner]);
}

#[test]
fn a_lost_host_that_reappears_comes_back_empty() {
    let mut map = cluster(3, 3, 1);
    let nonce = map.disks[&disk_of(3, 0)].boot_nonce;
    recover(&mut map, &lost([2, 3]));
    start(&mut map, 1, 77);
    take_over(&mut map);
    let beat_of_before =
        Command::Host(HostCommand::Up { host: HostId(3), incarnation: ProcessIncarnation(1) });
    apply(&mut map, beat_of_before).expect_err("a run of before is not heard");
    start(&mut map, 3, 78);
    // The disk of the host that was declared lost must get a new, empty incarnation, even though its nonce
    // matches the map.
    let opened = Command::Disk(DiskCommand::Opened {
        disk: disk_of(3, 0),
        expect_nonce: nonce,
        new_nonce: 9,
        is_outdated: false,
    });
    let answer = apply(&mut map, opened).expect("it is opened");
    assert_eq!(answer, CommandResult::DiskIncarnation(DiskIncarnation(2)));
    let member = info(&map, 0).members.into_iter().find(|m| m.host == HostId(3)).expect("a member still");
    assert_eq!(member.incarnation, DiskIncarnation(2));
    assert_eq!(copies(&info(&map, 0).active.set), [1], "and it counts only when it was resynced");
}

/// Four segments have three copies each on five hosts, and only hosts 1 and 2 survive. Their disks keep their incarnation,
/// and thus their data. The new nonces 77 and 9 are arbitrary.
#[test]
fn survivors_keep_their_disks_and_tokens_are_forgotten() {
    let mut map = cluster(5, 3, 4);
    let token = Command::Access(AccessCommand::CreateJoinToken {
        hash: TokenHash([7; 32]),
        expires: UnixSeconds(u64::MAX),
    });
    apply(&mut map, token).expect("a token");
    let nonce = map.disks[&disk_of(2, 0)].boot_nonce;

    recover(&mut map, &lost([3, 4, 5]));
    assert!(map.tokens.is_empty());

    for survivor in [1, 2] {
        start(&mut map, survivor, 77);
    }
    let opened = Command::Disk(DiskCommand::Opened {
        disk: disk_of(2, 0),
        expect_nonce: nonce,
        new_nonce: 9,
        is_outdated: false,
    });
    let answer = apply(&mut map, opened).expect("it is opened");
    assert_eq!(answer, CommandResult::DiskIncarnation(DiskIncarnation(1)), "the disk keeps its data");

    take_over(&mut map);
    for info in map.segments.values() {
        let left = copies(&info.members).into_iter().filter(|n| *n <= 2).count();
        let active = info.active.epoch == info.granted.epoch;
        // A segment must be active exactly if at least one of its three copies survived. Two survivors form a
        // seal quorum, and recovery makes a single survivor the whole in-sync set.
        assert_eq!(active, left > 0, "{info:?}");
        assert!(!active || info.active.set.iter().all(|r| r.host.0 <= 2), "{info:?}");
    }
}

#[test]
fn a_recovery_reuses_no_id_of_a_vm_or_task_from_the_lost_part_of_the_log() {
    let mut map = cluster(2, 2, 1);
    recover(&mut map, &lost([2]));
    assert!(map.last_vm.min(map.last_task) > MAX_VMS as u64);
}
