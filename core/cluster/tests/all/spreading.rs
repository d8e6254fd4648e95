//! Tests for the place of copies in failure domains.

use crate::common::*;
use holdfast_cluster::*;
use holdfast_types::*;
use proptest::prelude::*;

const POOL: &str = "default";

fn must(map: &mut ClusterMap, command: Command) {
    apply(map, command).expect("it is allowed");
}

/// Puts each host into the domain that its letter names, and turns the switch on. A dash stands for no domain.
fn name_domains(map: &mut ClusterMap, layout: &str) {
    for (host, letter) in (1..).map(HostId).zip(layout.chars()) {
        let name = (letter != '-').then(|| letter.into());
        must(map, Command::Host(HostCommand::SetFailureDomain { host, name }));
    }
    must(map, Command::Host(HostCommand::SpreadOverDomains { on: true }));
}

/// Returns a cluster whose volume was placed before the domains were named, and has been spread since.
fn racks(layout: &str, copies: u8, segments: u64) -> ClusterMap {
    let mut map = cluster(layout.len() as u16, copies, segments);
    name_domains(&mut map, layout);
    spread_out(&mut map);
    map
}

/// Returns the rooms `a` and `b` with two hosts each, and a tie-breaker.
fn rooms(copies: u8) -> ClusterMap {
    let mut map = racks("aabb", copies, 8);
    must(&mut map, Command::Host(HostCommand::Add(new_host(5))));
    map.hosts.get_mut(&HostId(5)).expect("it was added").is_tie_breaker = true;
    map
}

fn misplaced(map: &ClusterMap) -> usize {
    let of = |info: &SegmentInfo| {
        let copies = map.volumes[&info.key.segment.volume].copies.into();
        map.spread(POOL).misplaced(copies, info.members.iter().map(|copy| copy.host))
    };
    map.segments.values().map(|info| of(info)).sum()
}

/// Moves misplaced copies until none can move. Asserts that every move mends one.
fn spread_out(map: &mut ClusterMap) {
    for turn in 0.. {
        let before = misplaced(map);
        let moves = start_spreading(map, POOL, turn, &mut Slots::default());
        if moves.is_empty() {
            return;
        }

        moves.iter().for_each(|it| assert_eq!(propose(map, it.command.clone()), DONE));
        finish_moves(map);
        free_tombstones(map);
        assert_eq!(misplaced(map), before - moves.len());
    }
}

fn create(map: &mut ClusterMap, gib: u64, copies: u8) -> Result<CommandResult, CommandError> {
    let name = format!("v{}", map.next_volume);
    let created = UnixSeconds(1);
    apply(
        map,
        Command::Volume(VolumeCommand::Create { name, size: gib << 30, copies, pool: POOL.into(), created }),
    )
}

fn set_copies(map: &mut ClusterMap, copies: u8) -> Result<CommandResult, CommandError> {
    let subject = Subject::Volume(VolumeId(1));
    apply(map, Command::Volume(VolumeCommand::SetCopies { subject, copies, may_lower: true }))
}

/// Stops hosts, and lets the others take over their segments.
fn stop(map: &mut ClusterMap, hosts: &[u16]) {
    hosts.iter().for_each(|host| down(map, *host));
    for grant in plan_grants(map, &Default::default()).grants {
        assert_eq!(propose(map, grant), DONE);
    }
    activate(map);
}

/// Drops the unreachable copies from all in-sync sets, as their owners would.
fn drop_absent(map: &mut ClusterMap) {
    for info in map.segments.clone().values() {
        let holdfast_types::Grant { epoch: expect, owner, owner_incarnation, mut set } = info.granted.clone();
        set.retain(|copy| map.reachable(copy));
        let reason = GrantReason::Drop;
        segment(
            map,
            SegmentCommand::Grant { segment: info.key, expect, owner, owner_incarnation, set, reason },
        );
    }
    activate(map);
}

fn plan_after_grace(map: &ClusterMap, hosts: &[u16]) -> ReplacementPlan {
    let hosts = hosts.iter().copied().map(HostId).collect();
    plan_replacements(map, &ExpiredOutages::without_grace_period(map, hosts))
}

#[test]
fn new_segments_obey_the_domains_also_while_one_is_down() {
    for (layout, copies, stopped, is_created) in [
        ("aabbcc", 3, &[][..], true),
        ("aabbcc", 5, &[1, 2], true),
        ("aabbcc", 3, &[1, 2], true),
        ("aabbcc", 3, &[1, 2, 3, 4], false),
        ("aabb", 2, &[1, 2], true),
        ("abc--", 3, &[], true),
        ("abc--", 3, &[1, 2], false),
        ("ab---", 3, &[], false),
    ] {
        let mut map = racks(layout, 1, 1);
        stop(&mut map, stopped);
        match create(&mut map, 12, copies) {
            Ok(_) => assert!(is_created, "{layout}"),
            Err(error) => {
                assert!(!is_created && matches!(error, CommandError::NotEnoughDomains { .. }), "{error}")
            }
        }

        stop(&mut map, &[]);
        assert_eq!(misplaced(&map), 0, "{layout}");
        for info in map.segments_of(VolumeId(2)) {
            let reachable = info.active.set.iter().filter(|copy| map.reachable(copy)).count();
            assert!(reachable >= write_quorum(info.active.set.len()), "{layout}: {info:?}");
        }
    }
}

#[test]
fn a_rack_that_is_down_is_rebuilt_only_when_it_is_declared_lost() {
    for layout in ["aabbcc", "aabbccdd"] {
        let mut map = racks(layout, 3, 8);
        stop(&mut map, &[1]);
        drop_absent(&mut map);
        assert!(!plan_after_grace(&map, &[1]).replacements.is_empty(), "one host is no rack");

        stop(&mut map, &[2]);
        drop_absent(&mut map);
        assert_eq!(plan_after_grace(&map, &[1, 2]), ReplacementPlan::default());

        for host in [1, 2].map(HostId) {
            assert!(map.volume_needing_host(host).is_none());
            must(&mut map, Command::Host(HostCommand::Lost { host, accept_loss: false }));
        }
        settle(&mut map, 2);
        assert_eq!((map.segments_to_check().count(), misplaced(&map)), (0, 0));
    }
}

#[test]
fn the_copies_of_the_only_disk_of_a_rack_wait_for_a_disk_in_that_rack() {
    let mut map = racks("aabbc", 3, 4);
    let disk = disk_of(5, 0);
    assert!(!map.may_evacuate_failing(&map.disks[&disk]));
    must(&mut map, Command::Disk(DiskCommand::Failed { disk, incarnation: DiskIncarnation(1) }));
    stop(&mut map, &[]);
    settle(&mut map, 2);

    let unplaced = plan(&map).unplaced;
    let waiting = Waiting::of_unplaced(&map, &Vec::from_iter(&unplaced));
    assert_eq!((waiting.copies, waiting.shortage, waiting.domains), (4, None, ["c".into()].into()));

    add_disk(&mut map, 5, 1);
    settle(&mut map, 2);
    assert_eq!((map.segments_to_check().count(), misplaced(&map)), (0, 0));
}

#[test]
fn a_rack_is_not_given_up_with_its_only_disk() {
    let mut map = racks("aabbc", 3, 4);
    stop(&mut map, &[5]);
    must(&mut map, Command::Disk(DiskCommand::Lost { disk: disk_of(5, 0), accept_loss: false }));
    assert!(map.is_lost(HostId(5)) && map.spread(POOL).is_safe(3));

    must(&mut map, Command::Host(HostCommand::Lost { host: HostId(5), accept_loss: false }));
    assert!(!map.spread(POOL).is_safe(3));
}

#[test]
fn new_volumes_keep_two_copies_after_a_room_is_declared_lost() {
    let mut map = rooms(2);
    stop(&mut map, &[3, 4]);
    for host in [3, 4].map(HostId) {
        must(&mut map, Command::Host(HostCommand::Lost { host, accept_loss: true }));
    }
    assert_eq!(map.default_copies(), 2);
}

#[test]
fn a_move_does_not_stand_in_for_the_copy_of_a_rack_that_is_down() {
    let mut map = racks("abcc", 3, 1);
    let from = info(&map, 0).members.into_iter().find(|copy| copy.host.0 > 2).expect("one is in c");
    must(&mut map, Command::Disk(DiskCommand::Evacuate { disk: from.disk, on: true }));
    assert!(lead(&mut map));

    stop(&mut map, &[1]);
    drop_absent(&mut map);
    assert_eq!(plan_after_grace(&map, &[1]), ReplacementPlan::default());
}

#[test]
fn a_change_of_the_number_of_copies_keeps_the_spread() {
    for (layout, numbers) in [("aabbcc", [5, 3, 2]), ("aaaabc", [2, 3, 2]), ("aaabbb", [3, 2, 1])] {
        let mut map = racks(layout, numbers[0], 12);
        for copies in numbers {
            set_copies(&mut map, copies).expect("there are enough hosts");
            settle(&mut map, 1);
            free_tombstones(&mut map);
            assert_eq!((map.unsettled_segments().count(), misplaced(&map)), (0, 0), "{copies} in {layout}");
        }
    }
}

#[test]
fn two_rooms_get_two_copies_and_refuse_a_third() {
    let mut map = rooms(3);
    let refused = Err(CommandError::TooManyCopiesForTwoRooms { copies: 3 });
    assert_eq!((map.default_copies(), map.copies_of_clone(VolumeId(1), None)), (2, Ok(2)));
    assert_eq!(create(&mut map, 1, 3), refused);
    must(&mut map, Command::Volume(VolumeCommand::Resize { volume: VolumeId(1), size: 9 << 30 }));
    activate(&mut map);

    set_copies(&mut map, 2).expect("lowering is allowed");
    settle(&mut map, 2);
    assert_eq!((misplaced(&map), set_copies(&mut map, 3)), (0, refused));
}

#[test]
fn two_rooms_keep_their_two_copies_while_the_tie_breaker_is_replaced() {
    let mut map = rooms(2);
    map.hosts.retain(|_, host| !host.is_tie_breaker);
    assert_eq!(map.default_copies(), 2);
}

/// Clones a volume with all its copies, and returns the clone.
fn clone_of(map: &mut ClusterMap, volume: VolumeId) -> VolumeId {
    let clone = VolumeId(map.next_volume);
    let name = format!("v{}", clone.0);
    let now = UnixSeconds(1);
    let subject = Subject::Volume(volume);
    let new = NewSnapshot { subject, name: name.clone(), description: None, kind: SnapshotKind::Manual, now };
    must(map, Command::Snapshot(SnapshotCommand::Begin(new.into())));

    let origin = SnapshotId { volume, number: map.lineages[&volume].last };
    must(
        map,
        Command::Snapshot(SnapshotCommand::Finish { subject, snapshots: vec![origin], was_frozen: false }),
    );
    let new = NewClone { origin, name, now, copies: None };
    must(map, Command::Snapshot(SnapshotCommand::CreateClone(new.into())));
    activate(map);
    clone
}

#[test]
fn deleted_volumes_follow_their_relatives_to_two_copies_in_two_rooms() {
    // Volume 1 has the clones 2 and 3, and volume 3 has the clone 4. In the states, `d` is deleted and `b` is in the bin.
    for (states, spreads, lowered, copies, expected) in [
        ("d---", true, &[2][..], 2, Ok([3, 2, 3, 3])),
        ("d---", true, &[2, 4, 3], 2, Ok([2, 2, 2, 2])),
        ("dbd-", true, &[4], 2, Ok([2, 2, 2, 2])),
        ("-bd-", true, &[4], 2, Ok([3, 3, 2, 2])),
        ("-bd-", true, &[4, 1], 2, Ok([2, 2, 2, 2])),
        ("dbd-", true, &[1], 2, Err("v4")),
        ("dbd-", true, &[4], 1, Ok([3, 3, 3, 1])),
        ("dbd-", false, &[4], 2, Ok([3, 3, 3, 2])),
        ("dbd-", false, &[1], 2, Err("v2~2")),
    ] {
        let mut map = rooms(3);
        map.spreads_over_domains = false;
        for origin in [1, 1, 3] {
            clone_of(&mut map, VolumeId(origin));
        }
        for (volume, state) in (1..).map(VolumeId).zip(states.chars()) {
            let into_bin = BinCommand::Add { subject: Subject::Volume(volume), now: UnixSeconds(1) };
            match state {
                'd' => must(&mut map, Command::Volume(VolumeCommand::Delete { volume })),
                'b' => must(&mut map, Command::Bin(into_bin)),
                _ => {}
            }
        }
        map.spreads_over_domains = spreads;

        let outcome = lowered.iter().try_for_each(|id| {
            let subject = Subject::Volume(VolumeId(*id));
            apply(&mut map, Command::Volume(VolumeCommand::SetCopies { subject, copies, may_lower: true }))
                .map(drop)
        });
        let found = match &outcome {
            Ok(()) => Ok([1, 2, 3, 4].map(|id| map.volumes[&VolumeId(id)].copies)),
            Err(CommandError::CloneHasMoreCopies { clone, .. }) => Err(clone.as_str()),
            Err(other) => panic!("{other}"),
        };
        assert_eq!(found, expected, "{lowered:?} of {states}");
    }
}

#[test]
fn new_volumes_and_clones_get_copies_that_fit_after_a_rack_is_declared_lost() {
    for (layout, lost, copies) in [("abc", &[3][..], 2), ("abcc", &[3, 4], 2), ("aabbc", &[5], 3)] {
        let mut map = racks(layout, 3, 1);
        stop(&mut map, lost);
        assert_eq!(map.default_copies(), 3, "the rack may return");
        for host in lost.iter().copied().map(HostId) {
            must(&mut map, Command::Host(HostCommand::Lost { host, accept_loss: false }));
        }

        assert_eq!(map.default_copies(), copies, "{layout}");
        create(&mut map, 1, copies).expect("the default fits");
        let clone = clone_of(&mut map, VolumeId(1));
        assert_eq!(map.volumes[&clone].copies, copies, "{layout}");

        let before = map.clone();
        must(&mut map, Command::Host(HostCommand::Add(new_host(9))));
        assert_eq!(map.outgrown_volumes(&before).count(), if copies == 2 { 2 } else { 0 });
        assert_eq!(ClusterMap { spreads_over_domains: false, ..before }.default_copies(), 3);
    }
}

#[test]
fn the_spreading_of_a_pool_is_done_only_when_no_copy_is_misplaced() {
    type Change = fn(&mut ClusterMap);
    let cases: [(Change, Spreading); 5] = [
        (|_| {}, Spreading::Moves),
        (spread_out, Spreading::Done),
        (|map| map.spreads_over_domains = false, Spreading::Done),
        (|map| down(map, 5), Spreading::Waits(MoveObstacle::HostAway(HostId(5)))),
        (|map| (1..=5).for_each(|host| set_used(map, disk_of(host, 0), 10 << 30)), Spreading::LacksTarget),
    ];
    for (change, expected) in cases {
        let mut map = cluster(5, 3, 8);
        name_domains(&mut map, "aabbc");
        change(&mut map);
        assert_eq!(map.spreading(POOL), expected);
    }
}

#[test]
fn the_smallest_rack_limits_the_pool() {
    let mut map = racks("aabbc", 3, 1);
    assert_eq!(map.usable_bytes(POOL, map.copies_in_pool(POOL), |disk| disk.size), 30 << 30);
    assert!(
        matches!(create(&mut map, 100, 3), Err(CommandError::DomainTooSmall { limit, .. }) if limit == 100 << 30)
    );
    create(&mut map, 99, 3).expect("it fits");
}

#[test]
fn disks_count_as_even_if_only_the_domains_keep_them_apart() {
    for (layout, used_gib, moves) in [
        ("aabbc-", [3, 3, 3, 3, 6, 0], &[][..]),
        ("aabbc-", [5, 1, 3, 3, 6, 0], &[(1, 2)]),
        ("aabbcc", [6, 6, 6, 6, 1, 1], &[]),
    ] {
        let mut map = racks(layout, 3, 12);
        (1..).zip(used_gib).for_each(|(host, gib)| set_used(&mut map, disk_of(host, 0), gib << 30));

        let planned = plan_balance(&map, POOL, 0, 1);
        assert_eq!(Vec::from_iter(planned.iter().map(|it| (it.from.host.0, it.to.host.0))), moves);
        assert_eq!(map.is_uneven(POOL), !moves.is_empty(), "{used_gib:?}");
    }
}

#[test]
fn a_misplaced_copy_waits_rather_than_fill_a_disk() {
    let mut map = cluster(5, 3, 10);
    name_domains(&mut map, "aaabc");
    [4, 5].into_iter().for_each(|host| set_used(&mut map, disk_of(host, 0), 9 << 30));
    assert!(misplaced(&map) > 0 && start_spreading(&map, POOL, 0, &mut Slots::default()).is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 50, ..ProptestConfig::default() })]

    #[test]
    fn the_moves_end_with_no_copy_misplaced(layout in "[a-d]{5}[a-d-]{0,3}", copies in 1..=5u8) {
        prop_assert_eq!(misplaced(&racks(&layout, copies, 12)), 0);
    }
}
