//! Tests each command's effect, its error cases, and that a retry returns the same result.

use holdfast_cluster::*;
use holdfast_types::*;

mod access;
mod clients;
mod clones;
mod creators;
mod deletion;
mod devices;
mod encoding;
mod imports;
mod migration;
mod networks;
mod people;
mod preparation;
mod reservation_changes;
mod sessions;
mod vm_snapshots;
mod vms;

fn run(map: &mut ClusterMap, command: Command) -> Result<CommandResult, CommandError> {
    let before = map.clone();
    let answer = apply(map, command.clone());
    if answer.is_err() {
        assert_eq!(*map, before, "a refused command changes nothing: {command:?}");
    }
    if command.is_idempotent()
        && answer.is_ok()
        && !matches!(command, Command::Host(HostCommand::GatewayRenewed { .. }))
    {
        let after = map.clone();
        assert_eq!(apply(map, command.clone()), answer, "a repeat gets the same answer: {command:?}");
        assert_eq!(*map, after, "a repeat changes nothing: {command:?}");
    }
    answer
}

fn ok(map: &mut ClusterMap, command: Command) -> CommandResult {
    run(map, command.clone()).unwrap_or_else(|e| panic!("{command:?}: {e}"))
}

fn refused(map: &mut ClusterMap, command: Command) -> String {
    run(map, command.clone()).err().unwrap_or_else(|| panic!("{command:?} is not refused")).to_string()
}

fn bootstrap(id: u128) -> Command {
    Command::Bootstrap { cluster: ClusterId(id), name: "site".into(), first: new_host("n1", 1) }
}

fn new_host(name: &str, n: u8) -> NewHost {
    NewHost { name: name.into(), address: format!("10.0.0.{n}"), key: KeyHash([n; 32]) }
}

fn started(host: u16, boot_nonce: u64) -> Command {
    Command::Host(HostCommand::Started { host: HostId(host), boot_nonce, address: format!("10.0.0.{host}") })
}

fn add_disk(host: u16, gib: u64) -> Command {
    Command::Disk(DiskCommand::Add {
        disk: DiskId(u128::from(host)),
        host: HostId(host),
        size: gib << 30,
        path: "/dev/sdb".into(),
        pool: "default".into(),
        boot_nonce: 1,
    })
}

fn create(name: &str, size: u64, copies: u8) -> Command {
    Command::Volume(VolumeCommand::Create {
        name: name.into(),
        size,
        copies,
        pool: "default".into(),
        created: UnixSeconds(5),
    })
}

/// Returns a map with `hosts` running hosts, each with one 10 GiB disk.
fn cluster(hosts: u16) -> ClusterMap {
    let mut map = ClusterMap::default();
    ok(&mut map, bootstrap(7));
    map.format = Format::KNOWN;
    for n in 2..=hosts {
        ok(&mut map, Command::Host(HostCommand::Add(new_host(&format!("n{n}"), n as u8))));
    }
    for n in 1..=hosts {
        ok(&mut map, started(n, 100 + u64::from(n)));
        ok(&mut map, add_disk(n, 10));
    }
    map
}

fn info(map: &ClusterMap, index: u32) -> SegmentInfo {
    (*map.segments[&SegmentId { volume: VolumeId(1), index }]).clone()
}

fn grant(
    map: &mut ClusterMap,
    owner: u16,
    set: Vec<ReplicaRef>,
    reason: GrantReason,
) -> SegmentCommandResult {
    let info = info(map, 0);
    let command = SegmentCommand::Grant {
        segment: info.key,
        expect: info.granted.epoch,
        owner: HostId(owner),
        owner_incarnation: map.hosts[&HostId(owner)].incarnation,
        set,
        reason,
    };
    segment(map, command)
}

fn activate(map: &mut ClusterMap) -> SegmentCommandResult {
    let info = info(map, 0);
    let epoch = info.granted.epoch;
    let tail = LogPosition::new(epoch, info.active.tail.lsn.next());
    segment(map, SegmentCommand::Activated { segment: info.key, epoch, tail })
}

fn segment(map: &mut ClusterMap, command: SegmentCommand) -> SegmentCommandResult {
    match ok(map, Command::Segment(command)) {
        CommandResult::Segment(result) => result,
        other => panic!("{other:?}"),
    }
}

const DONE: SegmentCommandResult = SegmentCommandResult::Done;
const REFUSED: SegmentCommandResult = SegmentCommandResult::Refused;

#[test]
fn nothing_works_before_bootstrap_and_bootstrap_works_once() {
    let mut map = ClusterMap::default();
    assert_eq!(run(&mut map, started(1, 1)), Err(CommandError::NotBootstrapped));
    assert_eq!(ok(&mut map, bootstrap(7)), CommandResult::Host(HostId(1)));
    assert_eq!(map.version, 1);
    assert_eq!(run(&mut map, bootstrap(8)), Err(CommandError::AlreadyBootstrapped { have: ClusterId(7) }));
    assert!(map.pools.contains_key("default"));
}

#[test]
fn names_are_checked_and_the_message_says_what_is_allowed() {
    let mut map = cluster(1);
    let long = "x".repeat(300);
    let table = [
        ("", "it is empty; 1 to 63 characters are allowed"),
        ("Demo", "it contains 'D'; a to z, 0 to 9 and '-' are allowed"),
        ("a/b", "it contains '/'"),
        (long.as_str(), "it has 300 characters; 1 to 63 are allowed"),
    ];
    for (name, why) in table {
        let said = refused(&mut map, create(name, 4096, 1));
        assert!(said.contains(why), "{said}");
        assert!(said.len() < 200, "{said}");
    }
}

#[test]
fn each_host_start_is_a_new_incarnation_and_stale_reports_are_rejected() {
    let mut map = cluster(1);
    let run_of = |n| CommandResult::Incarnation(ProcessIncarnation(n));
    assert_eq!(ok(&mut map, started(1, 9)), run_of(2));
    let late = Command::Host(HostCommand::Down { host: HostId(1), incarnation: ProcessIncarnation(1) });
    assert!(refused(&mut map, late).contains("incarnation 2"));
    assert_eq!(map.hosts[&HostId(1)].state, HostState::Up);
    let incarnation = ProcessIncarnation(2);
    ok(&mut map, Command::Host(HostCommand::Stopping { host: HostId(1), incarnation }));
    ok(&mut map, Command::Host(HostCommand::Up { host: HostId(1), incarnation }));
    assert_eq!(map.hosts[&HostId(1)].state, HostState::Stopping, "answering is not staying");
    assert_eq!(
        ok(&mut map, Command::Host(HostCommand::GatewayRenewed { host: HostId(1), incarnation })),
        run_of(3)
    );
    assert_eq!(ok(&mut map, started(1, 10)), run_of(4), "a gateway's number is not given to a daemon again");
}

#[test]
fn a_disk_with_an_outdated_nonce_gets_a_new_incarnation_and_leaves_every_set() {
    let mut map = cluster(3);
    ok(&mut map, create("demo", 1 << 30, 3));
    let disk = DiskId(2);
    let opened = |expect_nonce, new_nonce, is_outdated| {
        Command::Disk(DiskCommand::Opened { disk, expect_nonce, new_nonce, is_outdated })
    };
    let incarnation = |n| CommandResult::DiskIncarnation(DiskIncarnation(n));
    assert_eq!(ok(&mut map, opened(1, 50, false)), incarnation(1));
    assert_eq!(
        run(&mut map, opened(1, 49, false)),
        Err(CommandError::MapChanged),
        "a late command empties no disk"
    );
    // Open an outdated image of the disk, which still has the previous nonce. The disk must get a new
    // incarnation.
    assert_eq!(ok(&mut map, opened(50, 60, true)), incarnation(2));
    let info = info(&map, 0);
    let now = ReplicaRef { host: HostId(2), disk, incarnation: DiskIncarnation(2) };
    assert!(info.members.contains(&now), "it is a member, to be resynced");
    assert!(!info.active.set.contains(&now) && !info.granted.set.contains(&now));
    assert!(info.active.set.iter().all(|r| r.disk != disk || !map.reachable(r)), "its old copy is lost");
}

#[test]
fn a_lost_disk_comes_back_only_in_a_new_incarnation() {
    let mut map = cluster(1);
    let disk = DiskId(1);
    let incarnation = DiskIncarnation(1);
    ok(&mut map, Command::Disk(DiskCommand::Failed { disk, incarnation }));
    ok(&mut map, Command::Disk(DiskCommand::Lost { disk, accept_loss: false }));
    ok(&mut map, Command::Disk(DiskCommand::Missing { disk, incarnation }));
    ok(&mut map, Command::Disk(DiskCommand::Free { disk, size: 10 << 30, free: 1 << 30 }));
    assert_eq!(map.disks[&disk].state, DiskState::Failed);
    let opened =
        Command::Disk(DiskCommand::Opened { disk, expect_nonce: 1, new_nonce: 2, is_outdated: false });
    assert_eq!(ok(&mut map, opened), CommandResult::DiskIncarnation(DiskIncarnation(2)));
    assert_eq!(map.disks[&disk].state, DiskState::Ok);
    let again =
        Command::Disk(DiskCommand::NewIncarnation { disk, expect: DiskIncarnation(2), boot_nonce: 3 });
    assert_eq!(ok(&mut map, again), CommandResult::DiskIncarnation(DiskIncarnation(3)));
    let stale =
        Command::Disk(DiskCommand::NewIncarnation { disk, expect: DiskIncarnation(1), boot_nonce: 4 });
    assert!(refused(&mut map, stale).contains("incarnation 3, not 1"));
}

#[test]
fn copies_on_a_silent_disk_are_intact_but_unreachable() {
    let mut map = cluster(3);
    ok(&mut map, create("demo", 1 << 30, 3));
    let disk = DiskId(1);
    let incarnation = DiskIncarnation(1);
    let says = |silent| Command::Disk(DiskCommand::Silent { disk, incarnation, silent });
    ok(&mut map, says(true));
    let copy = ReplicaRef { host: HostId(1), disk, incarnation };
    assert!(map.intact(&copy) && !map.reachable(&copy));
    assert!(refused(&mut map, create("other", 1 << 30, 3)).contains("in pool 'default': found 2 (2 up)"));
    // A free-space report does not clear the `Silent` state.
    ok(&mut map, Command::Disk(DiskCommand::Free { disk, size: 10 << 30, free: 0 }));
    assert_eq!(map.disks[&disk].state, DiskState::Silent);
    ok(&mut map, says(false));
    assert_eq!(map.disks[&disk].state, DiskState::Full);
    assert!(map.reachable(&copy));
    ok(&mut map, Command::Disk(DiskCommand::Missing { disk, incarnation }));
    ok(&mut map, says(true));
    ok(&mut map, says(false));
    assert_eq!(map.disks[&disk].state, DiskState::Missing, "that is another trouble");
}

#[test]
fn a_slow_disk_serves_and_counts_as_slow_only_beside_faster_ones() {
    let mut map = cluster(3);
    let incarnation = DiskIncarnation(1);
    let says = |disk, slow| Command::Disk(DiskCommand::Slow { disk: DiskId(disk), incarnation, slow });
    let slow = |map: &ClusterMap| (1..=3).filter(|d| map.is_slow(DiskId(*d))).collect::<Vec<_>>();

    ok(&mut map, says(1, true));
    assert_eq!(slow(&map), [1]);
    ok(&mut map, create("demo", 1 << 30, 3));
    assert_eq!(info(&map, 0).granted.set.len(), 3);
    assert_ne!(info(&map, 0).granted.owner, HostId(1));

    ok(&mut map, says(2, true));
    assert_eq!(slow(&map), [0u128; 0], "most are: no place is better");
    ok(&mut map, Command::Disk(DiskCommand::Missing { disk: DiskId(2), incarnation }));
    assert_eq!(slow(&map), [1], "one of two that serve");

    ok(&mut map, says(1, false));
    ok(&mut map, says(2, true));
    assert_eq!(slow(&map), [0u128; 0], "it does not serve");

    ok(
        &mut map,
        Command::Disk(DiskCommand::NewIncarnation { disk: DiskId(2), expect: incarnation, boot_nonce: 3 }),
    );
    assert_eq!((slow(&map), map.disks[&DiskId(2)].slow), (vec![], false), "that was another device, perhaps");
    assert!(refused(&mut map, says(2, true)).contains("incarnation 2, not 1"));
}

#[test]
fn a_disk_that_runs_full_takes_no_new_segments() {
    let mut map = cluster(2);
    ok(&mut map, Command::Disk(DiskCommand::Free { disk: DiskId(1), size: 10 << 30, free: 1000 }));
    assert_eq!(map.disks[&DiskId(1)].state, DiskState::Full);
    let said = refused(&mut map, create("demo", 1 << 30, 2));
    assert!(said.contains("in pool 'default': found 1 (1 up), but a volume with 2 copies needs 2"), "{said}");
    ok(&mut map, Command::Disk(DiskCommand::Free { disk: DiskId(1), size: 20 << 30, free: 10 << 30 }));
    ok(&mut map, create("demo", 1 << 30, 2));
}

#[test]
fn a_volume_gets_segments_spread_over_disks_and_owners_in_the_first_epoch() {
    let mut map = cluster(3);
    assert_eq!(ok(&mut map, create("demo", 4 << 30, 3)), CommandResult::Volume(VolumeId(1)));
    let owners: Vec<u16> = map.segments.values().map(|s| s.granted.owner.0).collect();
    assert_eq!(owners, [1, 2, 3, 1]);
    let first = info(&map, 0);
    assert_eq!((first.active.epoch, first.granted.epoch), (Epoch(0), Epoch(1)));
    assert_eq!(first.active.set, first.members);
    assert_eq!(first.granted.set, first.members);
    assert_eq!(first.min_copies, 2);
    ok(&mut map, create("odd", (1 << 30) + 4096, 1));
    assert_eq!(map.segments_of(VolumeId(2)).count(), 2);
    assert_ne!(map.volumes[&VolumeId(1)].unique_id, map.volumes[&VolumeId(2)].unique_id);
    assert_eq!(map.exports().volumes["odd"].size, (1 << 30) + 4096);
}

/// The pool has three disks of 10 GiB, and may be overcommitted tenfold. `create` takes a name, a size in bytes and a
/// number of copies.
#[test]
fn impossible_volumes_are_refused_with_figures() {
    let mut map = cluster(3);
    ok(&mut map, create("demo", 1 << 30, 3));

    let table = [
        (create("demo", 4096, 1), "there is a volume named 'demo' already"),
        (create("v", 0, 1), "a volume of 0 bytes is not possible"),
        (create("v", 4095, 1), "4095 bytes is not possible: sizes are positive multiples of 4 KiB"),
        (
            create("v", 1 << 50, 1),
            "a volume of 1 PiB is too large for pool 'default': with 1 copy the limit is",
        ),
        (create("v", 4096, 0), "a volume has 1 to 5 copies, not 0"),
        (create("v", 4096, 9), "not 9"),
        (
            create("v", 4096, 4),
            "too few hosts have a disk with free space in pool 'default': found 3 (3 up), but a volume with 4 copies needs 4",
        ),
        (
            create("v", 1 << 40, 3),
            "a volume of 1 TiB is too large for pool 'default': with 3 copies the limit is 100 GiB, and 1 GiB is already provisioned",
        ),
    ];

    for (command, why) in table {
        let said = refused(&mut map, command);
        assert!(said.contains(why), "{said}");
    }

    // Grow one disk to 100 TiB, so that only the maximum size of a volume is in the way.
    let size = 100 << 40;
    ok(&mut map, Command::Disk(DiskCommand::Free { disk: DiskId(1), size, free: size }));
    let said = refused(&mut map, create("v", 65 << 40, 1));
    assert_eq!(said, "a volume of 65 TiB is too large: the maximum is 64 TiB");

    let no_pool = Command::Volume(VolumeCommand::Create {
        name: "v".into(),
        size: 4096,
        copies: 1,
        pool: "x".into(),
        created: UnixSeconds(0),
    });
    assert_eq!(refused(&mut map, no_pool), "there is no pool named 'x'");
}

#[test]
fn a_volume_is_refused_while_a_write_quorum_of_its_hosts_is_down() {
    let mut map = cluster(3);
    ok(&mut map, Command::Host(HostCommand::Down { host: HostId(2), incarnation: ProcessIncarnation(1) }));
    ok(&mut map, create("demo", 1 << 30, 3));
    ok(&mut map, Command::Host(HostCommand::Down { host: HostId(3), incarnation: ProcessIncarnation(1) }));
    assert!(
        refused(&mut map, create("two", 1 << 30, 3))
            .contains("(1 up), but a volume with 3 copies needs 3 (2 up)")
    );
}

#[test]
fn a_volume_grows_and_does_not_shrink() {
    let mut map = cluster(3);
    ok(&mut map, create("demo", 1 << 30, 3));
    let resize = |size| Command::Volume(VolumeCommand::Resize { volume: VolumeId(1), size });
    ok(&mut map, resize(3 << 30));
    assert_eq!(map.segments_of(VolumeId(1)).map(|s| s.key.segment.index).collect::<Vec<_>>(), [0, 1, 2]);
    assert!(refused(&mut map, resize(2 << 30)).contains("is 3 GiB and cannot shrink to 2 GiB"));
    assert!(refused(&mut map, resize(50 << 40)).contains("50 TiB is too large for pool 'default'"));
    assert!(
        refused(&mut map, Command::Volume(VolumeCommand::Resize { volume: VolumeId(9), size: 4096 }))
            .contains("no volume 9")
    );
}

#[test]
fn a_deleted_volume_leaves_tombstones_until_every_copy_is_freed_and_its_id_is_not_reused() {
    let mut map = cluster(2);
    ok(&mut map, create("demo", 1 << 30, 2));
    let key = info(&map, 0).key;
    let freed =
        |disk| Command::Copy(CopyCommand::Freed { segment: key, disk: DiskId(disk), map_version: u64::MAX });
    assert!(refused(&mut map, freed(1)).contains("is not being deleted"));
    ok(&mut map, Command::Volume(VolumeCommand::Delete { volume: VolumeId(1) }));
    assert!(map.segments.is_empty());
    assert_eq!(map.tombstones[&key].copies.len(), 2);
    ok(&mut map, freed(1));
    assert_eq!(map.tombstones[&key].copies.len(), 1);
    ok(&mut map, freed(2));
    assert!(map.tombstones.is_empty());
    assert_eq!(ok(&mut map, create("demo", 1 << 30, 2)), CommandResult::Volume(VolumeId(2)));
}

#[test]
fn grants_and_activations_are_compare_and_set() {
    let mut map = cluster(3);
    ok(&mut map, create("demo", 1 << 30, 3));
    let all = info(&map, 0).members;

    assert_eq!(activate(&mut map), DONE);
    assert_eq!(info(&map, 0).active.epoch, Epoch(1));

    assert_eq!(grant(&mut map, 2, all.clone(), GrantReason::Takeover), DONE);
    let key = info(&map, 0).key;
    let stale = SegmentCommand::Grant {
        segment: key,
        expect: Epoch(1),
        owner: HostId(3),
        owner_incarnation: ProcessIncarnation(1),
        set: all,
        reason: GrantReason::Takeover,
    };
    assert_eq!(segment(&mut map, stale), SegmentCommandResult::Stale { granted: Epoch(2) });

    let late = |epoch, lsn| SegmentCommand::Activated {
        segment: key,
        epoch: Epoch(epoch),
        tail: LogPosition::new(Epoch(epoch), Lsn(lsn)),
    };
    assert_eq!(segment(&mut map, late(1, 1)), SegmentCommandResult::Stale { granted: Epoch(2) });
    assert_eq!(segment(&mut map, late(2, 1)), REFUSED, "its START would overwrite the last one");
    assert_eq!(segment(&mut map, late(2, 2)), DONE);
    assert_eq!(segment(&mut map, late(2, 3)), REFUSED, "one epoch starts once");
}

/// A segment has copies on three hosts. `grant` proposes the next epoch, with the owner's host, the new S and a reason.
#[test]
fn a_takeover_never_adds_and_only_the_active_owner_adds_a_resynced_member() {
    let mut map = cluster(3);
    ok(&mut map, create("demo", 1 << 30, 3));
    let all = info(&map, 0).members;
    let two = vec![all[0], all[1]];
    assert_eq!(activate(&mut map), DONE);

    // S must not be empty, lack the owner's copy, list a copy twice, or include a copy that is no member.
    let stranger = ReplicaRef { host: HostId(3), disk: DiskId(99), incarnation: DiskIncarnation(1) };
    assert_eq!(grant(&mut map, 1, vec![], GrantReason::Takeover), REFUSED);
    assert_eq!(
        grant(&mut map, 3, two.clone(), GrantReason::Takeover),
        REFUSED,
        "the owner has no copy in it"
    );
    assert_eq!(grant(&mut map, 1, vec![all[0], all[0]], GrantReason::Takeover), REFUSED);
    assert_eq!(grant(&mut map, 1, vec![all[0], stranger], GrantReason::Add), REFUSED);

    assert_eq!(grant(&mut map, 1, two.clone(), GrantReason::Drop), DONE);
    assert_eq!(
        grant(&mut map, 1, all.clone(), GrantReason::Add),
        REFUSED,
        "the dropped copy is still in the active S"
    );

    assert_eq!(activate(&mut map), DONE);
    assert_eq!(grant(&mut map, 1, all.clone(), GrantReason::Takeover), REFUSED, "a takeover never adds");
    assert_eq!(grant(&mut map, 1, two.clone(), GrantReason::Takeover), DONE);
    assert_eq!(
        grant(&mut map, 1, all.clone(), GrantReason::Add),
        REFUSED,
        "the owner has not activated its epoch"
    );

    assert_eq!(activate(&mut map), DONE);
    assert_eq!(grant(&mut map, 2, all.clone(), GrantReason::Add), REFUSED, "an addition must keep the owner");
    assert_eq!(grant(&mut map, 1, all.clone(), GrantReason::Add), DONE);
    assert_eq!(activate(&mut map), DONE);

    assert_eq!(
        grant(&mut map, 2, two, GrantReason::FollowIo),
        REFUSED,
        "a grant that follows the I/O must keep S"
    );
    assert_eq!(grant(&mut map, 2, all, GrantReason::FollowIo), DONE);
}

#[test]
fn a_grant_to_an_ended_run_of_a_daemon_is_refused() {
    let mut map = cluster(3);
    ok(&mut map, create("demo", 1 << 30, 3));
    ok(&mut map, started(2, 999));
    let info = info(&map, 0);
    let command = SegmentCommand::Grant {
        segment: info.key,
        expect: Epoch(1),
        owner: HostId(2),
        owner_incarnation: ProcessIncarnation(1),
        set: info.members,
        reason: GrantReason::Takeover,
    };
    assert_eq!(segment(&mut map, command), REFUSED);
}

/// The join token expires at second 100. `spend` tries to join at a given second under a given name.
#[test]
fn a_token_admits_one_host_once() {
    let mut map = cluster(1);
    let hash = TokenHash([3; 32]);
    let spend = |now, name: &str| {
        Command::Host(HostCommand::Join {
            is_tie_breaker: false,
            hash,
            now: UnixSeconds(now),
            host: new_host(name, 2),
        })
    };

    assert_eq!(run(&mut map, spend(0, "n2")), Err(CommandError::NoSuchToken));
    ok(&mut map, Command::Access(AccessCommand::CreateJoinToken { hash, expires: UnixSeconds(100) }));
    assert_eq!(run(&mut map, spend(100, "n2")), Err(CommandError::TokenExpired));
    assert!(refused(&mut map, spend(99, "n1")).contains("there is a host named 'n1' already"));

    assert_eq!(ok(&mut map, spend(99, "n2")), CommandResult::Host(HostId(2)));
    assert_eq!(run(&mut map, spend(99, "n3")), Err(CommandError::TokenUsed { by: "n2".into() }));
    assert_eq!(ok(&mut map, spend(99, "n2")), CommandResult::Host(HostId(2)), "the answer was lost");

    // Only format 54 lets a retry replace the key, and only until the host first starts.
    let again = |n| {
        Command::Host(HostCommand::Join {
            is_tie_breaker: false,
            hash,
            now: UnixSeconds(99),
            host: NewHost { key: KeyHash([n; 32]), ..new_host("n2", 2) },
        })
    };
    assert_eq!(run(&mut map, again(10)), Err(CommandError::TokenUsed { by: "n2".into() }));
    map.format = Format::FIRST;
    assert_eq!(ok(&mut map, again(10)), CommandResult::Host(HostId(2)));
    assert_eq!(map.hosts[&HostId(2)].key, KeyHash([10; 32]));

    // In every format, the secrets go only to a requester who has proved that it holds the host's key.
    let gets_secrets = |map: &ClusterMap, proven: Option<u8>| {
        map.check_join_token(hash, UnixSeconds(99), proven.map(|n| KeyHash([n; 32]))).is_ok()
    };
    assert_eq!([None, Some(11), Some(10)].map(|key| gets_secrets(&map, key)), [false, false, true]);

    ok(&mut map, started(2, 1));
    assert!(!gets_secrets(&map, Some(10)));
    // Once the host has started, a retried join must fail even with the host's own key. Host keys are public,
    // so anyone who finds the spent token could supply that key.
    for key in [10, 11] {
        assert_eq!(run(&mut map, again(key)), Err(CommandError::TokenUsed { by: "n2".into() }));
    }
    assert_eq!(map.hosts[&HostId(2)].key, KeyHash([10; 32]));
}

#[test]
fn rotating_the_admin_token_revokes_the_join_tokens() {
    let mut map = cluster(1);
    let [spent, open, admin] = [1, 2, 3].map(|n| TokenHash([n; 32]));
    for hash in [spent, open] {
        ok(&mut map, Command::Access(AccessCommand::CreateJoinToken { hash, expires: UnixSeconds(100) }));
    }
    let join = |hash, n| {
        Command::Host(HostCommand::Join {
            is_tie_breaker: false,
            hash,
            now: UnixSeconds(1),
            host: new_host(&format!("n{n}"), n),
        })
    };
    ok(&mut map, join(spent, 2));
    let mut unconfirmed = ClusterMap { format: Format::FIRST, ..map.clone() };
    for map in [&mut map, &mut unconfirmed] {
        ok(map, Command::Access(AccessCommand::RotateAdminToken { hash: admin }));
    }
    assert_eq!(map.admin_token, Some(admin));
    assert_eq!(run(&mut map, join(open, 3)), Err(CommandError::NoSuchToken));
    assert_eq!(run(&mut map, join(spent, 2)), Err(CommandError::NoSuchToken));
    assert_eq!(Vec::from_iter(unconfirmed.tokens.into_keys()), [spent], "as version 0.1 computes it");
}

#[test]
fn a_batch_succeeds_command_by_command() {
    let mut map = cluster(1);
    let started = |host, boot_nonce| {
        SingleCommand::Host(HostCommand::Started {
            host: HostId(host),
            boot_nonce,
            address: "10.0.0.1".into(),
        })
    };
    let batch = Command::Batch(vec![started(1, 5), started(9, 5)]);
    let CommandResult::Batch(results) = ok(&mut map, batch) else { panic!("a batch answers as one") };
    assert_eq!(results[0], Ok(SingleResult::Incarnation(ProcessIncarnation(2))));
    assert_eq!(results[1], Err(CommandError::NoSuchHost(HostId(9))));
}

fn down(map: &mut ClusterMap, host: HostId) {
    let incarnation = map.hosts[&host].incarnation;
    ok(map, Command::Host(HostCommand::Down { host, incarnation }));
}

/// A volume has two copies on three hosts. The host `busy` holds one of them, and `idle` holds none.
#[test]
fn only_a_down_host_without_copies_can_be_removed() {
    let mut map = cluster(3);
    ok(&mut map, create("demo", 1 << 30, 2));
    let members = info(&map, 0).members;
    let busy = members[0].host;
    let idle =
        (1..=3).map(HostId).find(|n| members.iter().all(|m| m.host != *n)).expect("three hosts, two copies");

    assert_eq!(
        run(&mut map, Command::Host(HostCommand::Remove { host: idle })),
        Err(CommandError::HostAnswers { host: map.host_name(idle) })
    );

    down(&mut map, busy);
    assert!(
        refused(&mut map, Command::Host(HostCommand::Remove { host: busy })).contains("still holds 1 copies")
    );

    down(&mut map, idle);
    assert!(!map.was_removed(idle));
    ok(&mut map, Command::Host(HostCommand::Remove { host: idle }));
    assert!(map.was_removed(idle) && map.disks_of(idle).next().is_none());

    // The removed host's daemon and disk cannot rejoin, and its ID is not reused.
    assert_eq!(run(&mut map, started(idle.0, 9)), Err(CommandError::NoSuchHost(idle)));
    let disk = DiskId(u128::from(idle.0));
    let opened =
        Command::Disk(DiskCommand::Opened { disk, expect_nonce: 1, new_nonce: 2, is_outdated: false });
    assert_eq!(run(&mut map, opened), Err(CommandError::NoSuchDisk(disk)));
    assert_eq!(
        ok(&mut map, Command::Host(HostCommand::Add(new_host("new", 9)))),
        CommandResult::Host(HostId(4))
    );

    let never = HostId(5);
    assert_eq!(
        run(&mut map, Command::Host(HostCommand::Remove { host: never })),
        Err(CommandError::NoSuchHost(never))
    );
    assert!(!map.was_removed(never));
}

#[test]
fn only_a_lost_disk_without_copies_can_be_removed() {
    let mut map = cluster(3);
    ok(&mut map, create("demo", 1 << 30, 2));
    let members = info(&map, 0).members;
    let busy = members[1].disk;
    let incarnation = DiskIncarnation(1);
    let idle = (1..=3).map(DiskId).find(|d| members.iter().all(|m| m.disk != *d)).expect("it has no copy");
    let remove = |disk| Command::Disk(DiskCommand::Remove { disk });
    assert_eq!(run(&mut map, remove(idle)), Err(CommandError::DiskServes { disk: idle }));
    ok(&mut map, Command::Disk(DiskCommand::Missing { disk: busy, incarnation }));
    assert!(refused(&mut map, remove(busy)).contains("still holds 1 copies"));
    ok(&mut map, Command::Disk(DiskCommand::Missing { disk: idle, incarnation }));
    ok(&mut map, remove(idle));
    assert_eq!(run(&mut map, remove(idle)), Err(CommandError::NoSuchDisk(idle)));
    // Removing a disk also removes its copies from the tombstones of a deleted volume.
    ok(&mut map, Command::Volume(VolumeCommand::Delete { volume: VolumeId(1) }));
    assert!(map.tombstones.values().any(|t| t.copies.iter().any(|c| c.disk == busy)));
    ok(&mut map, remove(busy));
    assert!(!map.tombstones.values().any(|t| t.copies.iter().any(|c| c.disk == busy)));
    // The disk of a down host can be removed too, because it may have been lost with its host.
    let last = DiskId(u128::from(members[0].host.0));
    down(&mut map, members[0].host);
    ok(&mut map, remove(last));
    assert!(map.disks.is_empty() && map.tombstones.is_empty());
}

#[test]
fn chap_secrets_are_bounded_and_never_printed() {
    let mut map = cluster(1);
    let chap = |secret: &str| {
        Command::Session(SessionCommand::SetChap {
            chap: Some(Chap { user: "u".into(), secret: secret.into() }),
            disconnect: false,
        })
    };
    assert!(refused(&mut map, chap("short")).contains("12 to 255 are allowed"));
    ok(&mut map, chap("a-long-enough-secret"));
    assert!(!format!("{map:?}").contains("long-enough"));
}

#[test]
fn the_map_survives_being_written_and_read() {
    let mut map = cluster(3);
    ok(&mut map, create("demo", 4 << 30, 3));
    let bytes = postcard::to_vec(&map).expect("it can be written");
    assert_eq!(postcard::from_bytes::<ClusterMap>(&bytes), Ok(map));
}

#[test]
fn a_host_that_was_stopped_on_purpose_is_not_reported_as_missing() {
    let mut map = cluster(3);
    let incarnation = ProcessIncarnation(1);
    let host = HostId(2);
    ok(&mut map, Command::Host(HostCommand::Stopping { host, incarnation }));
    ok(&mut map, Command::Host(HostCommand::Down { host, incarnation }));
    assert_eq!(map.hosts[&host].state, HostState::Stopped);
    // The host must stay `Stopped`, even if it responds for a moment longer and is then reported down again.
    ok(&mut map, Command::Host(HostCommand::Up { host, incarnation }));
    ok(&mut map, Command::Host(HostCommand::Down { host, incarnation }));
    assert_eq!(map.hosts[&host].state, HostState::Stopped);
    ok(&mut map, started(2, 77));
    assert_eq!(map.hosts[&host].state, HostState::Up);
}

#[test]
fn a_new_host_cannot_have_a_number_as_its_name() {
    let result = run(&mut cluster(2), Command::Host(HostCommand::Add(new_host("2", 9))));
    assert!(matches!(result, Err(CommandError::BadName { .. })), "{result:?}");
}
