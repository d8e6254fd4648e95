//! Tests that copies and snapshots are refused before they fill a journal or a host's memory.

use crate::common::*;
use holdfast_cluster::*;
use holdfast_types::*;

const DEMO: VolumeId = VolumeId(1);
const NOW: UnixSeconds = UnixSeconds(9);

/// Returns a cluster with a volume of four segments, which has the snapshot `gold`.
fn with_snapshot(hosts: u16, copies: u8) -> ClusterMap {
    let mut map = cluster(hosts, copies, 4);
    let Ok(CommandResult::Snapshots(snapshots)) = apply(&mut map, snapshot("gold")) else {
        panic!("refused")
    };
    let finish = SnapshotCommand::Finish { subject: Subject::Volume(DEMO), snapshots, was_frozen: false };
    apply(&mut map, Command::Snapshot(finish)).expect("it is pending");
    map
}

/// Reports a journal that is filled to `percent`. A copy takes 2 % of it, and each of its snapshots 1 %.
fn set_fill(map: &mut ClusterMap, host: u16, percent: u64) {
    let disk = &map.disks[&disk_of(host, 0)];
    let extra = (percent - 2 * map.copies_on_disk(disk)) * 100;
    let fill = JournalFill { size: 40_000, limit: 10_000, per_copy: 200, per_snapshot: 100, extra };
    let report = map.journal_report(disk, fill).expect("it is news");
    apply(map, Command::Disk(report)).expect("the disk exists");
}

fn create(segments: u64) -> Command {
    let name = "new".into();
    let pool = "default".into();
    Command::Volume(VolumeCommand::Create { name, size: segments << 30, copies: 2, pool, created: NOW })
}

fn snapshot(name: &str) -> Command {
    Command::Snapshot(SnapshotCommand::Begin(
        NewSnapshot {
            subject: Subject::Volume(DEMO),
            name: name.into(),
            description: None,
            kind: SnapshotKind::default(),
            now: NOW,
        }
        .into(),
    ))
}

fn copies_on(map: &ClusterMap, host: u16) -> u64 {
    map.copies_on_host(HostId(host))
}

#[test]
fn each_command_is_accepted_up_to_its_limit_and_then_names_the_disk() {
    let origin = SnapshotId { volume: DEMO, number: SnapshotNumber(1) };
    let raise = VolumeCommand::SetCopies { subject: Subject::Volume(DEMO), copies: 2, may_lower: false };
    // The columns are the volume's copies, the command, and the highest fill at which it fits.
    let cases = [
        (2, create(5), 70),
        (2, Command::Volume(VolumeCommand::Resize { volume: DEMO, size: 7 << 30 }), 74),
        (2, Command::Snapshot(SnapshotCommand::Clone { origin, name: "twin".into(), now: NOW }), 72),
        (2, snapshot("next"), 96),
        (1, Command::Volume(raise), 74),
    ];
    for (copies, command, highest) in cases {
        let mut fitting = with_snapshot(2, copies);
        let mut full = fitting.clone();
        set_fill(&mut fitting, 2, highest);
        apply(&mut fitting, command.clone()).expect("it fits");

        set_fill(&mut full, 2, highest + 1);
        let before = full.clone();
        let error = apply(&mut full, command.clone()).expect_err("it does not fit");
        assert!(error.to_string().starts_with("the journal of disk /dev/sd0 of n2 has no room"), "{error}");
        assert_eq!(full, before, "{command:?}");
    }
}

#[test]
fn a_new_volume_avoids_a_full_journal_but_keeps_its_write_quorum_on_running_hosts() {
    let mut map = with_snapshot(3, 3);
    set_fill(&mut map, 2, 76);
    let mut degraded = map.clone();
    apply(&mut map, create(20)).expect("two disks have room");
    assert_eq!(copies_on(&map, 2), 4 + 2);

    down(&mut degraded, 3);
    assert!(matches!(apply(&mut degraded, create(20)), Err(CommandError::JournalFull { .. })));
}

#[test]
fn neither_an_evacuation_nor_balancing_fills_a_journal() {
    let mut map = with_snapshot(2, 2);
    add_disk(&mut map, 1, 1);
    let target = |map: &mut ClusterMap, extra| {
        let fill = JournalFill { size: 400, limit: 100, per_copy: 2, per_snapshot: 1, extra }.into();
        apply(map, Command::Disk(DiskCommand::ReportJournal { disk: disk_of(1, 1), fill }))
            .expect("a report");
    };
    set_used(&mut map, disk_of(1, 0), 8 << 30);
    for (extra, moves) in [(69, true), (70, false)] {
        target(&mut map, extra);
        assert_eq!(!plan_balance(&map, "default", 0, 4).is_empty(), moves);
    }

    apply(&mut map, Command::Disk(DiskCommand::Evacuate { disk: disk_of(1, 0), on: true })).expect("a disk");
    for (extra, moves) in [(77, true), (78, false)] {
        target(&mut map, extra);
        assert_eq!(!plan(&map).replacements.is_empty(), moves);
        assert_eq!(unmovable_copies(&map).values().any(|w| w.full_journal.is_some()), !moves);
    }
}

#[test]
fn copies_get_a_quarter_of_a_hosts_memory_once_the_format_is_confirmed() {
    let mut map = with_snapshot(2, 2);
    let capabilities = HostCapabilities { memory_mib: 1, ..HostCapabilities::default() };
    map.hosts.get_mut(&HostId(2)).expect("a host").capabilities = Some(capabilities.into());
    assert_eq!(apply(&mut map, create(12)), Err(CommandError::MemoryFull { host: "n2".into() }));
    apply(&mut map.clone(), create(11)).expect("15 copies fit");

    map.format = Format::FIRST;
    assert_eq!(map.journal_report(&map.disks[&disk_of(1, 0)], JournalFill::default()), None);
    apply(&mut map, create(12)).expect("a host of version 0.1 accepts it too");
}

#[test]
fn a_new_volume_leaves_room_for_the_snapshots_that_raised_copies_have_yet_to_receive() {
    let mut map = with_snapshot(2, 1);
    set_fill(&mut map, 2, 70);
    let raise = VolumeCommand::SetCopies { subject: Subject::Volume(DEMO), copies: 2, may_lower: false };
    apply(&mut map, Command::Volume(raise)).expect("two copies and their snapshots take 6 %");

    assert!(matches!(apply(&mut map, create(3)), Err(CommandError::JournalFull { .. })));
    apply(&mut map, create(2)).expect("4 % are left");
}
