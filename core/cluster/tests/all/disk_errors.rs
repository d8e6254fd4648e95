//! Tests of what becomes of a disk after an error (replication.md H21).

use crate::common::*;
use holdfast_cluster::*;
use holdfast_types::*;

const FIRST: DiskIncarnation = DiskIncarnation(1);

fn disk(map: &ClusterMap, host: u16) -> &Disk {
    &map.disks[&disk_of(host, 0)]
}

fn order(map: &mut ClusterMap, command: DiskCommand) -> Result<CommandResult, CommandError> {
    apply(map, Command::Disk(command))
}

fn fail(map: &mut ClusterMap, host: u16) {
    let incarnation = disk(map, host).incarnation;
    order(map, DiskCommand::Failed { disk: disk_of(host, 0), incarnation }).expect("the disk exists");
}

/// Opens the host's disk. Returns true if it has kept its data.
fn open(map: &mut ClusterMap, host: u16, is_outdated: bool) -> Result<bool, CommandError> {
    let expect_nonce = disk(map, host).boot_nonce;
    let new_nonce = expect_nonce + 1;
    order(map, DiskCommand::Opened { disk: disk_of(host, 0), expect_nonce, new_nonce, is_outdated })?;

    assert!(disk(map, host).serves());
    Ok(disk(map, host).incarnation == FIRST)
}

fn give_up(map: &mut ClusterMap, host: u16) {
    order(map, DiskCommand::Lost { disk: disk_of(host, 0), accept_loss: true }).expect("it has failed");
}

fn salvage(map: &mut ClusterMap) -> Result<CommandResult, CommandError> {
    apply(map, Command::Volume(VolumeCommand::Salvage { volume: VolumeId(1), now: UnixSeconds(0) }))
}

#[test]
fn a_failed_disk_keeps_its_data_and_is_awaited_unless_the_working_disks_can_spare_it() {
    // The number of copies, the other hosts that are down, those whose disks have failed, and the verdict.
    let cases: [(u8, &[u16], &[u16], bool); 8] = [
        (1, &[], &[], true),
        (2, &[], &[], false),
        (2, &[2], &[], true),
        (2, &[], &[2], true),
        (3, &[], &[], false),
        (3, &[2], &[], true),
        (3, &[], &[2], true),
        (3, &[], &[2, 3], true),
    ];
    for (copies, absent, failed, is_needed) in cases {
        let mut map = cluster(copies.into(), copies, 1);
        absent.iter().for_each(|host| down(&mut map, *host));
        failed.iter().chain(&[1]).for_each(|host| fail(&mut map, *host));

        let case = format!("{copies} copies, down {absent:?}, failed {failed:?}");
        assert_eq!(losses(&map), [], "{case}");
        assert!(salvage(&mut map).is_err(), "{case}");
        assert_eq!(map.waits_for_disk(disk(&map, 1)), is_needed, "{case}");
        assert_eq!(open(&mut map, 1, false), Ok(true), "{case}");
    }
}

#[test]
fn a_failed_disk_is_awaited_until_those_that_returned_are_checked() {
    let mut map = cluster(3, 3, 1);
    (1..=3).for_each(|host| fail(&mut map, host));
    for host in [1, 2] {
        assert_eq!(open(&mut map, host, false), Ok(true));
    }

    for host in [1, 2] {
        assert!(map.waits_for_disk(disk(&map, 3)));
        let Disk { id, boot_nonce, .. } = *disk(&map, host);
        let of_earlier_opening = DiskCommand::Checked { disk: id, boot_nonce: boot_nonce - 1 };
        assert_eq!(order(&mut map, of_earlier_opening), Err(CommandError::MapChanged));
        order(&mut map, DiskCommand::Checked { disk: id, boot_nonce }).expect("it is open");
    }
    assert!(!map.waits_for_disk(disk(&map, 3)));
}

#[test]
fn an_old_image_neither_stands_in_for_a_needed_disk_nor_empties_it() {
    let mut map = cluster(1, 1, 1);
    fail(&mut map, 1);
    assert_eq!(open(&mut map, 1, true), Err(CommandError::WouldLose { segments: 1 }));
}

#[test]
fn a_disk_that_was_given_up_returns_only_when_it_is_taken_back() {
    let mut map = cluster(1, 1, 1);
    fail(&mut map, 1);
    let careful = DiskCommand::Lost { disk: disk_of(1, 0), accept_loss: false };
    assert_eq!(order(&mut map, careful), Err(CommandError::WouldLose { segments: 1 }));
    give_up(&mut map, 1);

    // A late report of the error must not undo the operator's decision.
    fail(&mut map, 1);
    assert!(!map.waits_for_disk(disk(&map, 1)));
    assert_eq!(open(&mut map, 1, false), Err(CommandError::WouldLose { segments: 1 }));

    order(&mut map, DiskCommand::TakeBack { disk: disk_of(1, 0) }).expect("the disk exists");
    assert_eq!(open(&mut map, 1, false), Ok(true));
}

#[test]
fn a_lost_disk_opens_only_if_its_host_hears_the_hosts_with_the_other_copies() {
    type Verdict = Result<(), KeepDisk>;
    const NEEDED: Verdict = Err(KeepDisk::Needed { segments: 1 });
    const UNCONFIRMED: Verdict = Err(KeepDisk::Unconfirmed);

    // The number of copies, the hosts that are down in the map, those that host 1 hears, and the verdict.
    let cases: [(u8, &[u16], &[u16], Verdict); 8] = [
        (1, &[], &[], NEEDED),
        (2, &[], &[2], Ok(())),
        (2, &[], &[], UNCONFIRMED),
        (2, &[], &[3], UNCONFIRMED),
        (2, &[2], &[2], NEEDED),
        (3, &[], &[2, 3], Ok(())),
        (3, &[], &[2], UNCONFIRMED),
        (3, &[3], &[2], NEEDED),
    ];
    for format in [Format::FIRST, Format::V0_2] {
        for (copies, absent, heard, verdict) in cases {
            let case = format!("format {format}, {copies} copies, down {absent:?}, heard {heard:?}");
            let heard = heard.iter().copied().map(HostId).collect();
            let mut map = cluster_in(format, copies.into(), copies, 1);
            absent.iter().for_each(|host| down(&mut map, *host));
            assert_eq!(map.check_may_open(disk_of(1, 0), &heard), Ok(()), "{case}");

            fail(&mut map, 1);
            give_up(&mut map, 1);
            assert_eq!(map.check_may_open(disk_of(1, 0), &heard), verdict, "{case}");
        }
    }
}

#[test]
fn only_the_current_daemon_confirms_its_disks_and_only_after_it_has_opened_them() {
    let map = cluster(2, 2, 1);

    // The heartbeat's host, incarnation and phase, and the verdict.
    let cases = [
        (2, 1, ServicePhase::Serving, true),
        (2, 1, ServicePhase::Stable, true),
        (2, 1, ServicePhase::Starting, false),
        (2, 0, ServicePhase::Stable, false),
        (2, 2, ServicePhase::Stable, false),
        (3, 1, ServicePhase::Stable, false),
    ];
    for (host, daemon, phase, confirms) in cases {
        let verdict = map.is_confirmed_by(HostId(host), ProcessIncarnation(daemon), phase);
        assert_eq!(verdict, confirms, "host {host}, daemon {daemon}, {phase:?}");
    }
}

#[test]
fn a_disk_that_failed_before_the_upgrade_can_be_taken_back_after_it() {
    let mut map = cluster_in(Format::FIRST, 1, 1, 1);
    fail(&mut map, 1);
    assert!(disk(&map, 1).is_lost());

    map.format = Format::V0_2;
    order(&mut map, DiskCommand::TakeBack { disk: disk_of(1, 0) }).expect("the disk exists");
    assert_eq!(open(&mut map, 1, false), Ok(true));
}

#[test]
fn a_copy_that_a_salvage_has_passed_over_never_returns() {
    for format in [Format::FIRST, Format::V0_2] {
        let mut map = cluster_in(format, 3, 3, 1);
        for host in [1, 2] {
            fail(&mut map, host);
            give_up(&mut map, host);
        }
        salvage(&mut map).expect("one copy is left");
        map.format = Format::V0_2;
        down(&mut map, 3);

        order(&mut map, DiskCommand::TakeBack { disk: disk_of(1, 0) }).expect("the disk exists");
        assert!(map.tombstones[&info(&map, 0).key].copies.contains(&disk(&map, 1).copy()), "{format}");
    }
}

#[test]
fn a_disk_that_keeps_failing_stays_away_ever_longer_and_counts_as_failing() {
    let mut map = cluster(1, 1, 1);
    let mut seconds = Vec::new();
    for _ in 0..8 {
        fail(&mut map, 1);
        seconds.push(disk(&map, 1).return_delay().0 / 1_000_000_000);
        assert_eq!(open(&mut map, 1, false), Ok(true));
    }

    assert_eq!(seconds, [5, 10, 20, 40, 80, 160, 320, 320]);
    assert_eq!(map.symptom(disk_of(1, 0)), Some(Symptom::Errors));
}
