//! Tests two hosts with a tie-breaker, and the salvage of a stale copy.

use crate::common::*;
use holdfast_cluster::*;
use holdfast_types::*;

const DEMO: VolumeId = VolumeId(1);
const NOW: UnixSeconds = UnixSeconds(1);

fn join(map: &mut ClusterMap, n: u16, is_tie_breaker: bool) {
    let hash = TokenHash([n as u8; 32]);
    apply(map, Command::Access(AccessCommand::CreateJoinToken { hash, expires: UnixSeconds(9) })).unwrap();
    apply(map, Command::Host(HostCommand::Join { hash, now: NOW, host: new_host(n), is_tie_breaker }))
        .unwrap();
}

fn start(map: &mut ClusterMap, n: u16) {
    let started = HostCommand::Started { host: HostId(n), boot_nonce: map.version, address: "a".into() };
    apply(map, Command::Host(started)).unwrap();
}

fn pair() -> ClusterMap {
    let mut map = cluster(2, 2, 1);
    join(&mut map, 3, true);
    start(&mut map, 3);
    map
}

fn take_over(map: &mut ClusterMap) {
    plan_grants(map, &Default::default()).grants.into_iter().for_each(|grant| _ = propose(map, grant));
    activate(map);
}

/// Lets host 1 continue alone and fail. Host 2 then returns, and reports a log that ends at `last`.
fn lose_the_survivor(condition: CopyCondition, last: LogPosition) -> ClusterMap {
    let mut map = pair();
    down(&mut map, 2);
    take_over(&mut map);
    down(&mut map, 1);
    start(&mut map, 2);
    let info = info(&map, 0);
    let copy = learner(&info).unwrap();
    let report = CopyReport { condition, trimmed: last, last, last_write: Lsn(0) }.into();
    apply(
        &mut map,
        Command::Copy(CopyCommand::Report { segment: info.key, epoch: info.active.epoch, copy, report }),
    )
    .unwrap();
    map
}

fn at(epoch: u64) -> LogPosition {
    LogPosition::new(Epoch(epoch), Lsn(9))
}

fn give_up(map: &mut ClusterMap) {
    apply(map, Command::Host(HostCommand::Lost { host: HostId(1), accept_loss: true })).unwrap();
}

fn salvage(map: &mut ClusterMap) -> bool {
    apply(map, Command::Volume(VolumeCommand::Salvage { volume: DEMO, now: NOW })).is_ok()
}

#[test]
fn only_a_tie_breaker_keeps_the_default_at_two_copies() {
    let mut growing = cluster(2, 2, 1);
    join(&mut growing, 3, false);
    assert_eq!(growing.default_copies(), 3, "the third host is down and has no disk yet");
    let mut half = cluster(1, 1, 1);
    join(&mut half, 2, true);
    assert_eq!(half.default_copies(), 2, "the second host of the pair is yet to come");
    let mut map = pair();
    down(&mut map, 2);
    assert_eq!((map.default_copies(), map.outgrown_volumes(&cluster(2, 2, 1)).count()), (2, 0));
    join(&mut map, 4, false);
    assert_eq!((map.default_copies(), map.outgrown_volumes(&pair()).count()), (3, 1));
}

#[test]
fn the_hardware_of_a_tie_breaker_does_not_count() {
    let mut map = pair();
    for (n, models) in [(1, &["new", "old"][..]), (3, &["old"])] {
        let cpu = HostCpu { models: models.iter().map(ToString::to_string).collect(), ..HostCpu::default() };
        let facts = HostCapabilities { cpu, ..HostCapabilities::default() }.into();
        apply(&mut map, Command::Host(HostCommand::SetCapabilities { host: HostId(n), facts })).unwrap();
    }
    assert_eq!(map.common_cpus()[""].name(), "new");
    assert_eq!(Vec::from_iter(map.all_capabilities().map(|(host, _)| host.0)), [1]);
}

#[test]
fn a_stale_copy_serves_only_after_the_survivor_is_given_up_and_the_volume_is_salvaged() {
    let mut map = lose_the_survivor(CopyCondition::Stale, at(1));
    assert!(!salvage(&mut map) && map.volumes_to_salvage().is_empty());
    give_up(&mut map);
    assert_eq!(plan_grants(&map, &Default::default()).grants, []);
    let heard = [HostId(2)].into();
    assert!(
        map.check_may_open(disk_of(1, 0), &heard).is_err(),
        "the latest writes are kept until the salvage"
    );
    assert_eq!(map.volumes_to_salvage(), [DEMO].into());
    assert!(salvage(&mut map) && !salvage(&mut map));
    take_over(&mut map);
    assert_eq!(Vec::from_iter(info(&map, 0).active.set.iter().map(|copy| copy.host.0)), [2]);
    assert!(map.copy_reports.is_empty() && map.check_may_open(disk_of(1, 0), &heard).is_ok());
}

#[test]
fn a_salvage_continues_with_neither_an_empty_nor_an_absent_copy() {
    let mut absent = lose_the_survivor(CopyCondition::Stale, at(1));
    let gone = HostCommand::Down { host: HostId(2), incarnation: absent.hosts[&HostId(2)].incarnation };
    apply(&mut absent, Command::Host(gone)).unwrap();
    give_up(&mut absent);
    assert!(!salvage(&mut absent));

    let mut empty = lose_the_survivor(CopyCondition::Stale, LogPosition::ZERO);
    give_up(&mut empty);
    assert!(salvage(&mut empty));
    assert!(empty.lost_blocks(SnapshotId::live(DEMO), 0).is_some(), "its blocks must not read as zeros");
}
