//! Property tests with random commands, biased so that many of them succeed. The tests check that:
//!
//! - no map breaks an invariant (`apply` asserts them in debug builds);
//! - epochs and incarnations never decrease;
//! - the active in-sync set S is always a set that was granted;
//! - the planner's grants are always accepted;
//! - no command misplaces a copy.

use holdfast_cluster::*;
use holdfast_types::*;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

/// A step in a random history. Indexes are taken modulo the number of existing items.
#[derive(Clone, Debug)]
enum Step {
    Start(u16, u64),
    Down(u16),
    Up(u16),
    Stopping(u16),
    Disk(u16),
    Open(u16, bool),
    Fail(u16),
    TakeBack(u16),
    Wipe(u16),
    Full(u16, bool),
    Silent(u16, bool),
    Slow(u16, bool),
    Create(u8, u8),
    Grow(u8),
    Delete(u8),
    Grant {
        segment: u8,
        owner: u16,
        mask: u16,
        reason: u8,
        late: bool,
    },
    Activate(u8),
    Freed(u8, u16),
    Plan,
    Replace(u8),
    RemoveHost(u16),
    RemoveDisk(u16),
    Session(u8, u16, u8),
    Lost(u16, bool),
    LostDisk(u16, bool),
    Salvage(u8),
    /// Adds a second disk to a host.
    Spare(u16),
    Evacuate(u16, bool),
    /// Proposes to add a learner, as its owner would.
    Resynced(u8),
    /// Proposes to move a copy to any disk for balance.
    Balance(u8, u16),
    /// Proposes the automatic evacuation of a disk.
    Failing(u16),
    Copies(u8, u8),
    /// Reports that the copies of a segment differ, and perhaps which one is wrong.
    Differ(u8, Option<u8>),
    Resolve(u8, u16),
    /// Puts each host into a failure domain, or into none for zero, and turns the switch on.
    Domains([u8; 5]),
    /// Starts the planned moves of misplaced copies.
    Spread(u8),
}

/// Generates one step of a random history on the hosts 1 to 5. The number before each arrow is the step's weight. Small
/// numbers select a volume, a segment or a count.
fn step() -> impl Strategy<Value = Step> {
    let host = 1..=5u16;
    prop_oneof![
        1 => (host.clone(), any::<u64>()).prop_map(|(n, x)| Step::Start(n, x)),
        1 => host.clone().prop_map(Step::Down),
        1 => host.clone().prop_map(Step::Up),
        1 => host.clone().prop_map(Step::Stopping),
        1 => host.clone().prop_map(Step::Disk),
        1 => (host.clone(), any::<bool>()).prop_map(|(n, x)| Step::Open(n, x)),
        1 => host.clone().prop_map(Step::Fail),
        1 => host.clone().prop_map(Step::TakeBack),
        1 => host.clone().prop_map(Step::Wipe),
        1 => (host.clone(), any::<bool>()).prop_map(|(n, x)| Step::Full(n, x)),
        1 => (host.clone(), any::<bool>()).prop_map(|(n, x)| Step::Silent(n, x)),
        1 => (host.clone(), any::<bool>()).prop_map(|(n, x)| Step::Slow(n, x)),
        3 => (0..6u8, 0..6u8).prop_map(|(s, c)| Step::Create(s, c)),
        1 => (0..8u8).prop_map(Step::Grow),
        1 => (0..8u8).prop_map(Step::Delete),
        8 => (any::<u8>(), host.clone(), any::<u16>(), 0..6u8, prop::bool::weighted(0.1)).prop_map(
            |(segment, owner, mask, reason, late)| Step::Grant { segment, owner, mask, reason, late }
        ),
        8 => any::<u8>().prop_map(Step::Activate),
        1 => (any::<u8>(), host.clone()).prop_map(|(s, n)| Step::Freed(s, n)),
        4 => Just(Step::Plan),
        4 => any::<u8>().prop_map(Step::Replace),
        1 => host.clone().prop_map(Step::RemoveHost),
        1 => host.clone().prop_map(Step::RemoveDisk),
        1 => (0..3u8, host.clone(), any::<u8>()).prop_map(|(x, n, s)| Step::Session(x, n, s)),
        1 => (host.clone(), any::<bool>()).prop_map(|(n, accept)| Step::Lost(n, accept)),
        1 => host.clone().prop_map(Step::Spare),
        2 => (host.clone(), prop::bool::weighted(0.7)).prop_map(|(n, on)| Step::Evacuate(n, on)),
        4 => any::<u8>().prop_map(Step::Resynced),
        6 => (any::<u8>(), any::<u16>()).prop_map(|(s, d)| Step::Balance(s, d)),
        1 => host.clone().prop_map(Step::Failing),
        3 => (0..8u8, 0..7u8).prop_map(|(v, copies)| Step::Copies(v, copies)),
        1 => (any::<u8>(), any::<Option<u8>>()).prop_map(|(s, wrong)| Step::Differ(s, wrong)),
        1 => (0..8u8, host.clone()).prop_map(|(v, n)| Step::Resolve(v, n)),
        1 => (host, any::<bool>()).prop_map(|(n, accept)| Step::LostDisk(n, accept)),
        1 => (0..8u8).prop_map(Step::Salvage),
        1 => prop::array::uniform5(0..5u8).prop_map(Step::Domains),
        3 => any::<u8>().prop_map(Step::Spread),
    ]
}

fn new_host(n: u16) -> NewHost {
    NewHost { name: format!("n{n}"), address: format!("a{n}"), key: KeyHash([n as u8; 32]) }
}

fn format() -> impl Strategy<Value = Format> {
    prop_oneof![1 => Just(Format::FIRST), 3 => Just(Format::KNOWN)]
}

fn fresh(format: Format) -> ClusterMap {
    let mut map = ClusterMap::default();
    let first = SingleCommand::Bootstrap { cluster: ClusterId(1), name: "c".into(), first: new_host(1) };
    apply(&mut map, first).expect("a new map");
    map.format = format;
    for n in 2..=5 {
        apply(&mut map, SingleCommand::Host(HostCommand::Add(new_host(n)))).expect("a host");
    }
    for n in 1..=5 {
        for command in [commands(&map, &Step::Start(n, 1)), commands(&map, &Step::Disk(n))].concat() {
            apply(&mut map, command).expect("a host and a disk");
        }
    }
    map
}

fn pick(map: &ClusterMap, n: u8) -> Option<SegmentInfo> {
    let count = map.segments.len();
    map.segments.values().nth(usize::from(n) % count.max(1)).map(|s| (**s).clone())
}

fn volume(map: &ClusterMap, n: u8) -> VolumeId {
    let count = map.volumes.len().max(1);
    map.volumes.keys().nth(usize::from(n) % count).copied().unwrap_or(VolumeId(99))
}

/// Translates a random step into commands for the current map. They may well be invalid. Mostly `n` is a host, whose first
/// disk has the same number and whose spare disk is `n + 10`. Otherwise it selects a segment or a volume.
fn commands(map: &ClusterMap, step: &Step) -> Vec<SingleCommand> {
    // Fall back to incarnation 1 for a removed host, so that late commands about removed hosts are tested
    // too.
    let run = |n: u16| map.hosts.get(&HostId(n)).map_or(ProcessIncarnation(1), |n| n.incarnation);
    let disk = |n: u16| DiskId(u128::from(n));
    let disk_incarnation = |n: u16| map.disks.get(&disk(n)).map_or(DiskIncarnation(0), |d| d.incarnation);

    let command = match *step {
        Step::Start(n, nonce) => SingleCommand::Host(HostCommand::Started {
            host: HostId(n),
            boot_nonce: nonce,
            address: format!("a{n}"),
        }),
        Step::Down(n) => SingleCommand::Host(HostCommand::Down { host: HostId(n), incarnation: run(n) }),
        Step::Up(n) => SingleCommand::Host(HostCommand::Up { host: HostId(n), incarnation: run(n) }),
        Step::Stopping(n) => {
            SingleCommand::Host(HostCommand::Stopping { host: HostId(n), incarnation: run(n) })
        }
        Step::Disk(n) | Step::Spare(n) => SingleCommand::Disk(DiskCommand::Add {
            disk: disk(if matches!(step, Step::Spare(_)) { n + 10 } else { n }),
            host: HostId(n),
            size: 10 << 30,
            path: "p".into(),
            pool: "default".into(),
            boot_nonce: 1,
        }),
        Step::Open(n, knows) => {
            let nonce = map.disks.get(&disk(n)).map_or(0, |d| d.boot_nonce);

            SingleCommand::Disk(DiskCommand::Opened {
                disk: disk(n),
                expect_nonce: nonce,
                new_nonce: nonce + 1,
                is_outdated: !knows,
            })
        }
        Step::Fail(n) => {
            SingleCommand::Disk(DiskCommand::Failed { disk: disk(n), incarnation: disk_incarnation(n) })
        }
        Step::TakeBack(n) => SingleCommand::Disk(DiskCommand::TakeBack { disk: disk(n) }),
        Step::Wipe(n) => SingleCommand::Disk(DiskCommand::NewIncarnation {
            disk: disk(n),
            expect: disk_incarnation(n),
            boot_nonce: 7,
        }),
        Step::Full(n, full) => SingleCommand::Disk(DiskCommand::Free {
            disk: disk(n),
            size: 10 << 30,
            free: if full { 0 } else { 9 << 30 },
        }),
        Step::Slow(n, slow) => {
            SingleCommand::Disk(DiskCommand::Slow { disk: disk(n), incarnation: disk_incarnation(n), slow })
        }
        Step::Silent(n, silent) => SingleCommand::Disk(DiskCommand::Silent {
            disk: disk(n),
            incarnation: disk_incarnation(n),
            silent,
        }),
        Step::Create(segments, copies) => SingleCommand::Volume(VolumeCommand::Create {
            name: format!("v{}", map.next_volume),
            size: u64::from(segments) << 30,
            copies,
            pool: "default".into(),
            created: UnixSeconds(0),
        }),
        Step::Grow(n) => {
            let id = volume(map, n);
            let size = map.volumes.get(&id).map_or(4096, |v| v.size + (1 << 29));
            SingleCommand::Volume(VolumeCommand::Resize { volume: id, size })
        }
        Step::Delete(n) => SingleCommand::Volume(VolumeCommand::Delete { volume: volume(map, n) }),
        Step::Grant { segment, owner, mask, reason, late } => {
            let Some(info) = pick(map, segment) else { return vec![] };

            // The bits of `mask` select the copies of the new S. A late grant expects the previous epoch.
            let all: BTreeSet<_> = info.members.iter().chain(&info.active.set).copied().collect();
            let set =
                all.into_iter().enumerate().filter(|(i, _)| mask >> i & 1 == 1).map(|(_, r)| r).collect();
            let reasons = [
                GrantReason::Takeover,
                GrantReason::Drop,
                GrantReason::Add,
                GrantReason::FollowIo,
                GrantReason::Handover,
                GrantReason::Create,
            ];
            SingleCommand::Segment(SegmentCommand::Grant {
                segment: info.key,
                expect: Epoch(info.granted.epoch.0 - u64::from(late)),
                owner: HostId(owner),
                owner_incarnation: run(owner),
                set,
                reason: reasons[usize::from(reason)],
            })
        }
        Step::Evacuate(n, on) => SingleCommand::Disk(DiskCommand::Evacuate { disk: disk(n), on }),
        Step::Failing(n) => SingleCommand::Disk(DiskCommand::EvacuateFailing { disk: disk(n) }),
        Step::Balance(n, target) => {
            let target = map.disks.values().nth(usize::from(target) % map.disks.len().max(1));
            let Some((info, target_disk)) = pick(map, n).zip(target) else { return vec![] };
            let from = info.members[usize::from(n) % info.members.len()];
            let to = ReplicaRef {
                host: target_disk.host,
                disk: target_disk.id,
                incarnation: target_disk.incarnation,
            };
            SingleCommand::Copy(CopyCommand::Balance {
                segment: info.key,
                expect: info.granted.epoch,
                from,
                to,
            })
        }
        Step::Resynced(n) => {
            let Some(SegmentInfo { key, granted, members, .. }) = pick(map, n) else { return vec![] };
            let Some(copy) = members.into_iter().rfind(|m| !granted.set.contains(m)) else { return vec![] };
            SingleCommand::Segment(SegmentCommand::Grant {
                segment: key,
                expect: granted.epoch,
                owner: granted.owner,
                owner_incarnation: granted.owner_incarnation,
                set: granted.set.into_iter().filter(|r| r.host != copy.host).chain([copy]).collect(),
                reason: GrantReason::Add,
            })
        }
        Step::Activate(n) => {
            let Some(info) = pick(map, n) else { return vec![] };
            let epoch = info.granted.epoch;
            let tail = LogPosition::new(epoch, info.active.tail.lsn.next());
            SingleCommand::Segment(SegmentCommand::Activated { segment: info.key, epoch, tail })
        }
        Step::Freed(n, host) => {
            let count = map.tombstones.len().max(1);
            let Some(key) = map.tombstones.keys().nth(usize::from(n) % count) else { return vec![] };
            SingleCommand::Copy(CopyCommand::Freed {
                segment: *key,
                disk: disk(host),
                map_version: map.version,
            })
        }
        Step::Domains(domains) => {
            let named = (1..).map(HostId).zip(domains).map(|(host, n)| HostCommand::SetFailureDomain {
                host,
                name: (n > 0).then(|| format!("r{n}")),
            });
            return named
                .chain([HostCommand::SpreadOverDomains { on: true }])
                .map(SingleCommand::Host)
                .collect();
        }
        Step::Spread(turn) => {
            let moves = start_spreading(map, "default", turn.into(), &mut Slots::default());
            return moves.into_iter().map(|planned| planned.command).collect();
        }
        Step::Plan => return plan_grants(map, &BTreeSet::new()).grants,
        // The planned drops and replacements can all be applied in sequence, because each is for a different
        // segment.
        Step::Replace(away) => {
            // Bit `n` of `away` tells whether host `n` has been away for too long.
            let away = (1..=5u16).filter(|n| away >> n & 1 == 1).map(HostId).collect();
            let plan = plan_replacements(map, &ExpiredOutages::without_grace_period(map, away));
            return plan.drops.into_iter().chain(plan.replacements.into_iter().map(|r| r.command)).collect();
        }
        Step::RemoveHost(n) => SingleCommand::Host(HostCommand::Remove { host: HostId(n) }),
        Step::RemoveDisk(n) => SingleCommand::Disk(DiskCommand::Remove { disk: disk(n) }),
        Step::Lost(n, accept_loss) => SingleCommand::Host(HostCommand::Lost { host: HostId(n), accept_loss }),
        Step::LostDisk(n, accept_loss) => {
            SingleCommand::Disk(DiskCommand::Lost { disk: disk(n), accept_loss })
        }
        Step::Copies(n, copies) => {
            let subject = Subject::Volume(volume(map, n));
            SingleCommand::Volume(VolumeCommand::SetCopies { subject, copies, may_lower: true })
        }
        Step::Differ(n, wrong) => {
            let Some(SegmentInfo { key, active, .. }) = pick(map, n) else { return vec![] };
            let wrong = wrong.map(|n| vec![active.set[usize::from(n) % active.set.len()].disk]);
            let difference = Difference { copies: active.set, wrong }.into();
            SingleCommand::Copy(CopyCommand::ReportDifference {
                segment: key,
                expect: active.epoch,
                difference,
            })
        }
        Step::Resolve(v, n) => {
            SingleCommand::Volume(VolumeCommand::Resolve { volume: volume(map, v), host: HostId(n) })
        }
        Step::Salvage(n) => {
            SingleCommand::Volume(VolumeCommand::Salvage { volume: volume(map, n), now: UnixSeconds(0) })
        }
        Step::Session(nexus, n, session) if session % 4 == 3 => {
            // A quarter of the session steps renew the session with the previous number under the host's next gateway.
            let session = session - 1;
            let was = GatewayId { host: HostId(n), incarnation: run(n) };
            SingleCommand::Session(SessionCommand::Renew {
                nexus: format!("x{nexus}"),
                gateway: GatewayId { incarnation: ProcessIncarnation(was.incarnation.0 + 1), ..was },
                session: SessionId(u64::from(session)),
                volume: volume(map, session),
                was,
            })
        }
        Step::Session(nexus, n, session) => SingleCommand::Session(SessionCommand::Register {
            nexus: format!("x{nexus}"),
            gateway: GatewayId { host: HostId(n), incarnation: run(n) },
            session: SessionId(u64::from(session)),
            volume: volume(map, session),
            seen: map.version.saturating_sub(u64::from(session) % 3),
        }),
    };
    vec![command]
}

/// Asserts that no counter decreased and no copy vanished between two consecutive maps.
fn compare(before: &ClusterMap, after: &ClusterMap) {
    assert!(after.version >= before.version);
    assert!(after.next_volume >= before.next_volume && after.next_host >= before.next_host);
    for (id, old) in before.segments.values().map(|old| (&old.key.segment, old)) {
        let Some(new) = after.segments.get(id) else {
            // A segment that left the map must have a tombstone (invariant I14).
            assert!(after.tombstones.contains_key(&old.key), "{id} is gone without a tombstone");
            continue;
        };

        for copy in &old.members {
            // Every old member must remain a member, in any incarnation of its disk, or be listed in a
            // tombstone.
            let stays = new.members.iter().any(|m| m.disk == copy.disk);
            let tombstone = after.tombstones.get(&old.key);
            let freed = tombstone.is_some_and(|t| t.copies.iter().any(|c| c.disk == copy.disk));
            assert!(stays || freed, "{id}: a copy is gone without a tombstone");
        }

        // Epochs and the active log position must never decrease (the control plane's part of invariant I5).
        assert!(new.granted.epoch >= old.granted.epoch, "{id}: the granted epoch fell");
        assert!(new.granted.epoch.0 <= old.granted.epoch.0 + 1, "{id}: an epoch was skipped");
        assert!(
            new.active.epoch >= old.active.epoch && new.active.tail >= old.active.tail,
            "{id}: the active epoch or its tail decreased"
        );

        // A configuration must not change within its epoch (invariant I11), and only a granted configuration
        // may become active.
        if new.granted.epoch == old.granted.epoch {
            assert_eq!(new.granted, old.granted, "{id}: a grant changed within its epoch");
        } else {
            assert_eq!(new.active, old.active, "{id}: granted and activated at once");
        }
        if new.active.epoch != old.active.epoch {
            assert_eq!((new.active.epoch, &new.active.set), (old.granted.epoch, &old.granted.set), "{id}");
        } else {
            assert_eq!(new.active, old.active, "{id}: the active configuration changed within its epoch");
        }
    }

    let had_copy = |is_match: &dyn Fn(&ReplicaRef) -> bool| {
        let copies = before.segments.values().flat_map(|s| [&s.members, &s.active.set, &s.granted.set]);
        copies.flatten().any(is_match)
    };
    for (id, old) in &before.disks {
        match after.disks.get(id) {
            Some(new) => assert!(new.incarnation >= old.incarnation, "a disk's incarnation fell"),
            None => assert!(!had_copy(&|copy| copy.disk == *id), "a disk was removed with a copy"),
        }
    }

    for (id, old) in &before.hosts {
        match after.hosts.get(id) {
            Some(new) => assert!(new.incarnation >= old.incarnation, "a host's run fell"),
            None => {
                assert!(!old.state.is_responsive(), "a host was removed that answers");
                assert!(!had_copy(&|copy| copy.host == *id), "a host was removed with a copy");
            }
        }
    }
}

/// Checks the change that `step` made to the map. Uses `compare` for every step except `Salvage`.
///
/// `Salvage` may shrink the in-sync set S to its surviving copies, but only if they are fewer than a seal
/// quorum.
fn compare_after(step: &Step, before: &ClusterMap, after: &ClusterMap) {
    if !matches!(step, Step::Salvage(_)) {
        return compare(before, after);
    }
    for (id, old) in before.segments.values().map(|old| (&old.key.segment, old)) {
        let new = &after.segments[id];
        if **new == **old {
            continue;
        }
        assert_eq!(new.granted.epoch.0, old.granted.epoch.0 + 1, "{id}");
        if new.key != old.key {
            assert!(!old.active.set.iter().any(|copy| is_left(before, copy)), "{id}: given up without need");
            continue;
        }

        assert_eq!(new.members, old.members, "{id}");
        assert!(new.active.set.len() < seal_quorum(old.active.set.len()), "{id}: cut without need");
        for copy in &old.active.set {
            assert_eq!(new.active.set.contains(copy), is_left(after, copy), "{id}");
        }
    }
}

/// Asserts that a command has misplaced no copy. A moving segment is judged without the copy that leaves.
fn check_spread(before: &ClusterMap, after: &ClusterMap) {
    let spread = before.spread("default");
    for info in after.segments.values() {
        let copies = usize::from(after.volumes[&info.key.segment.volume].copies);
        let misplaced =
            |members: &[ReplicaRef]| spread.misplaced(copies, members.iter().map(|copy| copy.host));
        let old = before.segments.get(&info.key.segment).map_or(&[][..], |old| &old.members);

        let has_begun_move = info.members.len() > copies.max(old.len());
        let leaving = (0..old.len()).filter(|_| has_begun_move);
        let outcomes = leaving.map(|at| [&info.members[..at], &info.members[at + 1..]].concat());
        let least = outcomes.map(|members| misplaced(&members)).fold(misplaced(&info.members), usize::min);
        assert!(least <= misplaced(old), "{old:?} became {info:?}");
    }
}

/// Returns true if the copy's disk was neither emptied nor given up.
fn is_left(map: &ClusterMap, copy: &ReplicaRef) -> bool {
    map.disks.get(&copy.disk).is_some_and(|disk| disk.incarnation == copy.incarnation && !disk.is_lost())
}

/// Asserts that the index of the segments is current, and that it hides no segment that needs attention.
fn check_index(map: &ClusterMap) {
    assert_eq!(map.segments, map.segments.values().cloned().collect(), "the index differs from a new one");
    let plain: BTreeMap<_, _> = map.segments.values().map(|info| (info.key.segment, info)).collect();
    assert_eq!(postcard::to_vec(&map.segments), postcard::to_vec(&plain), "the stored form");
    let unsettled: BTreeSet<_> = map.unsettled_segments().map(|info| info.key).collect();
    let to_repair: BTreeSet<_> = map.segments_to_repair().map(|info| info.key).collect();
    let to_check: BTreeSet<_> = map.segments_to_check().map(|info| info.key).collect();
    assert!(unsettled.is_subset(&to_repair) && to_repair.is_subset(&to_check));
    for info in map.segments.values() {
        let SegmentInfo { key, active, granted, members, .. } = &**info;
        let copies = usize::from(map.volumes[&key.segment.volume].copies);
        let in_sync = members.iter().filter(|copy| active.set.contains(copy)).count();
        let is_settled =
            active.epoch == granted.epoch && [members.len(), active.set.len(), in_sync] == [copies; 3];
        let differs = map.differences.keys().any(|segment| segment.volume == key.segment.volume);
        assert_eq!(unsettled.contains(key), !is_settled || differs, "{info:?}");
        let is_faulty = |copy: &ReplicaRef| !map.reachable(copy) || map.is_evacuating(copy.disk);
        assert!(to_repair.contains(key) || !members.iter().any(is_faulty), "{info:?}");
        assert!(to_check.contains(key) || map.hosts[&granted.owner].incarnation == granted.owner_incarnation);
        assert!(members.iter().all(|copy| map.segments.on_host(copy.host).any(|other| other.key == *key)));
    }
}

/// Returns the number of random histories per test: many under `./x sim`, fewer in a normal test run.
fn cases() -> u32 {
    if std::env::var_os("HOLDFAST_SIM_SEARCH").is_some() { 5000 } else { 200 }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: cases(), ..ProptestConfig::default() })]

    #[test]
    fn no_history_of_commands_breaks_an_invariant(
        format in format(),
        steps in prop::collection::vec(step(), 1..120),
    ) {
        let mut map = fresh(format);
        for step in &steps {
            for command in commands(&map, step) {
                let before = map.clone();
                let answer = apply(&mut map, command.clone());
                if answer.is_err() {
                    prop_assert_eq!(&before, &map, "a refused command changed the map");
                }
                if matches!(step, Step::Plan | Step::Replace(_) | Step::Spread(_)) {
                    let done = CommandResult::Segment(SegmentCommandResult::Done);
                    prop_assert_eq!(answer, Ok(done), "a planned grant is refused: {:?}", command);
                }
                compare_after(step, &before, &map);
                check_spread(&before, &map);
                check_index(&map);
            }
            if matches!(step, Step::Plan) {
                // After a plan is applied, the next plan must be empty.
                prop_assert_eq!(plan_grants(&map, &BTreeSet::new()).grants, vec![]);
            }
        }
    }

    /// A random history runs, the cluster is recovered, and a second history follows. Bit `n` of `lost` tells whether host
    /// `n` is lost.
    #[test]
    fn a_recovered_map_keeps_the_invariants_and_reuses_no_id(
        format in format(),
        steps in prop::collection::vec(step(), 1..80),
        lost in any::<u8>(),
        later in prop::collection::vec(step(), 1..60),
    ) {
        let mut map = fresh(format);
        let run = |map: &mut ClusterMap, steps: &[Step]| {
            for step in steps {
                for command in commands(map, step) {
                    let before = map.clone();
                    let _ = apply(map, command);
                    compare_after(step, &before, map);
                }
            }
        };

        run(&mut map, &steps);
        let lost: BTreeSet<HostId> = (1..=5u16).filter(|n| lost >> n & 1 == 1).map(HostId).collect();
        let before = map.clone();
        recover(&mut map, &lost);

        // Each epoch leaps ahead. S may only shrink, to its survivors, and only if they are too few for a seal quorum.
        for (id, old) in before.segments.values().map(|old| (&old.key.segment, old)) {
            let new = &map.segments[id];
            prop_assert!(new.granted.epoch.0 > old.granted.epoch.0 + 1);
            prop_assert_eq!(&new.members, &old.members);
            prop_assert!(new.active.set.iter().all(|copy| old.active.set.contains(copy)));
            let has_shrunk = new.active.set.len() < old.active.set.len();
            prop_assert!(!has_shrunk || new.active.set.iter().all(|copy| !lost.contains(&copy.host)));
            prop_assert!(!has_shrunk || new.active.set.len() < seal_quorum(old.active.set.len()), "S shrank although a quorum survived");
        }
        for (id, old) in before.hosts.iter().filter(|(_, n)| n.incarnation.0 > 0) {
            prop_assert!(map.hosts[id].incarnation.0 > old.highest_incarnation);
        }

        run(&mut map, &later);
    }

    #[test]
    fn two_hosts_that_apply_the_same_commands_have_the_same_map(
        format in format(),
        steps in prop::collection::vec(step(), 1..60)
    ) {
        let mut a = fresh(format);
        let mut b = fresh(format);
        for step in &steps {
            for command in commands(&a, step) {
                prop_assert_eq!(apply(&mut a, command.clone()), apply(&mut b, command));
            }
        }
        let bytes = |m: &ClusterMap| postcard::to_vec(m).expect("it can be written");
        prop_assert_eq!(bytes(&a), bytes(&b));
    }
}
