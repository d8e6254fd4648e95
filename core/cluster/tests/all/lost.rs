//! Tests for declaring hosts and disks lost, and for salvaging volumes.

use crate::common::*;
use holdfast_cluster::*;
use holdfast_types::*;
use std::collections::BTreeSet;

fn lose(map: &mut ClusterMap, host: u16, accept_loss: bool) -> Result<CommandResult, CommandError> {
    apply(map, Command::Host(HostCommand::Lost { host: HostId(host), accept_loss }))
}

fn salvage(map: &mut ClusterMap) -> Result<CommandResult, CommandError> {
    apply(map, Command::Volume(VolumeCommand::Salvage { volume: VolumeId(1), now: UnixSeconds(0) }))
}

fn losses_now(map: &ClusterMap) -> Option<(usize, usize)> {
    losses(map).first().map(|l| (l.in_doubt, l.gone))
}

/// A segment has copies on three of five hosts, the `carriers`. The last argument of `lose` accepts a loss of data.
/// `losses_now` counts the segments that are in doubt, and those that are gone.
#[test]
fn a_host_that_is_lost_is_replaced_at_once_and_only_if_others_have_everything() {
    let mut map = cluster(5, 3, 1);
    let carriers: Vec<u16> = info(&map, 0).members.iter().map(|m| m.host.0).collect();
    assert_eq!(
        lose(&mut map, carriers[1], false),
        Err(CommandError::HostAnswers { host: map.host_name(HostId(carriers[1])) })
    );

    // Take two of the five hosts down. With more than a third down, their copies are replaced only after the
    // hosts are declared lost.
    down(&mut map, carriers[1]);
    down(&mut map, carriers[2]);
    lose(&mut map, carriers[1], false).expect("two of three are left, one of them away");
    let again = lose(&mut map, carriers[1], false);
    assert_eq!(again, Ok(CommandResult::Done), "a repeat succeeds");

    // Losing a second carrier leaves one copy, which may lack writes. That needs consent, and then a salvage.
    let would_lose = CommandError::WouldLose { segments: 1 };
    let before = map.clone();
    assert_eq!(lose(&mut map, carriers[2], false), Err(would_lose));
    assert_eq!(map, before);
    let nothing = CommandError::NothingToSalvage { name: "demo".into(), gone: 0 };
    assert_eq!(salvage(&mut map), Err(nothing), "a host that is only down may return");

    lose(&mut map, carriers[2], true).expect("it is accepted");
    assert_eq!(losses_now(&map), Some((1, 0)));
    assert_eq!(plan_grants(&map, &BTreeSet::new()).grants, [], "no takeover happens without a salvage");

    salvage(&mut map).expect("one copy is left");
    assert_eq!(losses_now(&map), None);

    let grants = plan_grants(&map, &BTreeSet::new()).grants;
    assert_eq!(grants.len(), 1);
    assert_eq!(propose(&mut map, grants[0].clone()), DONE);
    activate(&mut map);
    let set: Vec<u16> = info(&map, 0).active.set.iter().map(|r| r.host.0).collect();
    assert_eq!(set, [carriers[0]]);

    // Each of the two lost copies is replaced in a plan of its own.
    for _ in 0..2 {
        let plan = plan_replacements(&map, &ExpiredOutages::default());
        assert_eq!(plan.replacements[0].reason, ReplacementReason::Failed, "{plan:?}");
        assert_eq!(propose(&mut map, plan.replacements[0].command.clone()), DONE);
    }

    for lost in [carriers[1], carriers[2]] {
        apply(&mut map, Command::Host(HostCommand::Remove { host: HostId(lost) }))
            .expect("the host has no needed copy");
    }
}

/// A segment has copies on three hosts, and the disks of hosts 1 and 2 go missing. The last argument of `lose` accepts a
/// loss of data. `losses_now` counts the segments that are in doubt, and those that are gone.
#[test]
fn a_missing_disk_is_awaited_until_it_is_declared_lost() {
    let mut map = cluster(3, 3, 1);
    let lose = |map: &mut ClusterMap, host: u16, accept_loss: bool| {
        apply(map, Command::Disk(DiskCommand::Lost { disk: disk_of(host, 0), accept_loss }))
    };
    assert_eq!(lose(&mut map, 1, true), Err(CommandError::DiskServes { disk: disk_of(1, 0) }));

    for host in [1, 2] {
        let missing =
            Command::Disk(DiskCommand::Missing { disk: disk_of(host, 0), incarnation: DiskIncarnation(1) });
        apply(&mut map, missing).expect("it is not found");
    }
    assert_eq!(losses_now(&map), None, "they may be found");

    lose(&mut map, 1, false).expect("the other one may be found");
    assert_eq!(lose(&mut map, 2, false), Err(CommandError::WouldLose { segments: 1 }));
    assert_eq!(map.disks[&disk_of(2, 0)].state, DiskState::Missing);

    lose(&mut map, 2, true).expect("it is accepted");
    assert_eq!(losses_now(&map), Some((1, 0)));

    // A disk that reappears after it was declared lost starts empty, once no volume needs it.
    let opened = Command::Disk(DiskCommand::Opened {
        disk: disk_of(2, 0),
        expect_nonce: 1,
        new_nonce: 2,
        is_outdated: false,
    });
    assert_eq!(apply(&mut map, opened.clone()), Err(CommandError::WouldLose { segments: 1 }));

    salvage(&mut map).expect("one copy is left");
    let answer = apply(&mut map, opened).expect("it is opened");
    assert_eq!(answer, CommandResult::DiskIncarnation(DiskIncarnation(2)));
}

#[test]
fn a_silent_disk_of_a_host_that_answers_may_be_given_up() {
    let mut map = cluster(3, 3, 1);
    let disk = disk_of(1, 0);
    let silent = Command::Disk(DiskCommand::Silent { disk, incarnation: DiskIncarnation(1), silent: true });
    apply(&mut map, silent).expect("the report is accepted");
    assert_eq!(losses_now(&map), None, "it may answer again");
    apply(&mut map, Command::Disk(DiskCommand::Lost { disk, accept_loss: false }))
        .expect("two others are left");
    assert_eq!(map.disks[&disk].state, DiskState::Failed);
    let answers = Command::Disk(DiskCommand::Silent { disk, incarnation: DiskIncarnation(1), silent: false });
    apply(&mut map, answers).expect("the report is accepted");
    assert_eq!(map.disks[&disk].state, DiskState::Failed, "for good");
}

#[test]
fn a_slow_disk_may_be_given_up_although_it_serves() {
    let mut map = cluster(3, 3, 1);
    let lose = |map: &mut ClusterMap, host: u16| {
        apply(map, Command::Disk(DiskCommand::Lost { disk: disk_of(host, 0), accept_loss: false }))
    };
    for host in 1..=3 {
        let incarnation = DiskIncarnation(1);
        let slow = Command::Disk(DiskCommand::Slow { disk: disk_of(host, 0), incarnation, slow: true });
        apply(&mut map, slow).expect("the report is accepted");
    }
    lose(&mut map, 1).expect("two others are left");
    assert_eq!(map.disks[&disk_of(1, 0)].state, DiskState::Failed);
    assert_eq!(lose(&mut map, 2), Err(CommandError::WouldLose { segments: 1 }), "slow is not gone");
}

/// Two segments have copies on three hosts. After two disks have failed, a salvage continues on host 3. After all three
/// have failed, nothing is left. `losses_now` counts the segments that are in doubt, and those that are gone.
#[test]
fn in_the_first_format_a_failed_disk_is_lost_and_a_salvage_needs_one_copy() {
    let mut map = cluster_in(Format::FIRST, 3, 3, 2);
    let fail = |map: &mut ClusterMap, host: u16| {
        let failed =
            Command::Disk(DiskCommand::Failed { disk: disk_of(host, 0), incarnation: DiskIncarnation(1) });
        apply(map, failed).expect("it has failed");
    };

    fail(&mut map, 1);
    // The copies on an emptied disk still count as lost.
    let opened = Command::Disk(DiskCommand::Opened {
        disk: disk_of(1, 0),
        expect_nonce: 1,
        new_nonce: 2,
        is_outdated: false,
    });
    apply(&mut map, opened).expect("it is opened");
    fail(&mut map, 2);
    assert_eq!(losses_now(&map), Some((2, 0)));

    let mut gone = map.clone();
    salvage(&mut map).expect("one copy is left");
    assert!(map.segments.values().all(|s| s.active.set.len() == 1 && s.active.set[0].host == HostId(3)));
    let nothing = CommandError::NothingToSalvage { name: "demo".into(), gone: 0 };
    assert_eq!(salvage(&mut map), Err(nothing));

    fail(&mut gone, 3);
    let nothing = CommandError::NothingToSalvage { name: "demo".into(), gone: 2 };
    assert_eq!(salvage(&mut gone), Err(nothing));
    assert_eq!(losses_now(&gone), Some((0, 2)));
}

#[test]
fn a_disk_is_needed_while_acknowledged_writes_may_be_nowhere_else() {
    let mut map = cluster(3, 3, 1);
    let needed = |map: &ClusterMap| [1, 2, 3].map(|host| segments_needing_disk(map, disk_of(host, 0)));
    let fail = |map: &mut ClusterMap, host| {
        let failed =
            Command::Disk(DiskCommand::Failed { disk: disk_of(host, 0), incarnation: DiskIncarnation(1) });
        apply(map, failed).expect("it is known")
    };
    assert_eq!(needed(&map), [0, 0, 0]);
    fail(&mut map, 1);
    assert_eq!(needed(&map), [0, 1, 1], "the two others have everything");
    down(&mut map, 2);
    assert_eq!(needed(&map), [1, 1, 1], "the absent host may never return");

    lose(&mut map, 2, false).expect("the failed disk may return");
    apply(&mut map, Command::Disk(DiskCommand::Lost { disk: disk_of(1, 0), accept_loss: true }))
        .expect("it has failed");
    assert_eq!(needed(&map), [1, 1, 1], "the last one may lack the last writes");
    salvage(&mut map).expect("one copy is left");
    assert_eq!(needed(&map), [0, 0, 1], "an operator said that it goes on without");

    let mut only = cluster(1, 1, 1);
    fail(&mut only, 1);
    assert_eq!(segments_needing_disk(&only, disk_of(1, 0)), 1);
    apply(&mut only, Command::Volume(VolumeCommand::Delete { volume: VolumeId(1) }))
        .expect("nobody wants it");
    assert_eq!(segments_needing_disk(&only, disk_of(1, 0)), 0);
}

#[test]
fn a_host_is_needed_until_another_host_can_take_its_copies() {
    let map = cluster(3, 3, 1);
    assert_eq!(map.volume_needing_host(HostId(1)).map(|v| v.name.as_str()), Some("demo"));
    for map in [cluster(4, 3, 1), cluster(3, 2, 1)] {
        assert!(map.hosts.keys().all(|host| map.volume_needing_host(*host).is_none()));
    }
}

/// The owner of a segment with two copies is granted an S with only its own copy, and is expelled before it activates that
/// epoch. None of its later commands may make the other copy outdated.
#[test]
fn the_late_commands_of_an_expelled_owner_change_nothing() {
    let mut map = cluster(3, 2, 1);
    let segment = info(&map, 0).key;
    let granted = info(&map, 0).granted.clone();
    let host = granted.owner;
    let incarnation = granted.owner_incarnation;
    let epoch = Epoch(granted.epoch.0 + 1);
    let owners_copy = *granted.set.iter().find(|copy| copy.host == host).expect("an owner has a copy");

    let shrink = |expect| {
        Command::Segment(SegmentCommand::Grant {
            segment,
            expect,
            owner: host,
            owner_incarnation: incarnation,
            set: vec![owners_copy],
            reason: GrantReason::Drop,
        })
    };
    let expel = Command::Host(HostCommand::Expel { host, accept_loss: false, now: UnixSeconds(1) });

    apply(&mut map, shrink(granted.epoch)).expect("it is granted");
    apply(&mut map, expel.clone()).expect("the other copy has every write");

    let before = map.clone();
    for late in [
        expel,
        shrink(epoch),
        Command::Segment(SegmentCommand::Activated {
            segment,
            epoch,
            tail: LogPosition { epoch, lsn: Lsn(999) },
        }),
        Command::Host(HostCommand::Up { host, incarnation }),
        Command::Host(HostCommand::Started { host, boot_nonce: 99, address: "a".into() }),
    ] {
        let _ = apply(&mut map, late.clone());
        assert_eq!(map, before, "{late:?}");
    }

    assert_eq!(plan_grants(&map, &BTreeSet::new()).grants.len(), 1, "the other copy takes over");
}
