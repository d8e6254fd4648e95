//! Tests for the promise that any one failure domain may fail, and for the capacity and the moves behind it.

use crate::common::{
    CLOCK, TERMS, activate, all_alive, apply_decision, at, cluster, disk_of, must_apply, set_size, set_used,
    vms_with_copies,
};
use holdfast_cluster::*;
use holdfast_director::fit::{Demand, NoRoom, check_fit};
use holdfast_director::ha::{predict_domain_loss, predict_failover, reserves_for_domains};
use holdfast_director::new_vm::reduced_copies_warning;
use holdfast_director::promise::{
    ObstacleKind, broken_path, caveats, obstacles, warnings_for_change, warnings_for_maintenance,
};
use holdfast_director::spread_plan::SpreadPlan;
use holdfast_director::{Leader, waits_for_host};
use holdfast_liveness::Liveness;
use holdfast_types::*;

const DEMO: SegmentId = SegmentId { volume: VolumeId(1), index: 0 };

/// Returns a cluster that spreads. Each letter of `layout` is a host's domain, and `T` is a tie-breaker without one. The
/// volume "demo" has one segment on the hosts `holders`.
fn racks(layout: &str, holders: &[u16]) -> ClusterMap {
    let mut map = cluster(layout.len() as u16, holders.len() as u8, 1);
    vms_with_copies(&mut map, &[], 0, 1);
    place(&mut map, DEMO, holders);
    for (host, letter) in map.hosts.values_mut().zip(layout.chars()) {
        host.is_tie_breaker = letter == 'T';
        host.failure_domain = letter.is_lowercase().then(|| letter.into());
    }
    map.disks.retain(|_, disk| !map.hosts[&disk.host].is_tie_breaker);
    map.spreads_over_domains = true;
    map
}

fn copies_on(map: &ClusterMap, hosts: &[u16]) -> Vec<ReplicaRef> {
    hosts.iter().map(|host| map.disks[&disk_of(*host, 0)].copy()).collect()
}

fn place(map: &mut ClusterMap, segment: SegmentId, hosts: &[u16]) {
    let set = copies_on(map, hosts);
    map.segments.update(segment, |info| {
        info.granted.owner = set[0].host;
        info.active.set = set.clone();
        info.granted.set = set.clone();
        info.members = set;
    });
}

/// Starts a VM on `host`, with a disk on the hosts `holders`. Each host has 1300 MiB for VMs.
fn run_vm(map: &mut ClusterMap, memory_mib: u32, host: u16, holders: &[u16]) {
    let name = format!("vm{}", map.vms.len());
    vms_with_copies(map, &[&name], memory_mib, holders.len() as u8);
    activate(map);
    let vm = map.vm_named(&name).unwrap().clone();
    place(map, SegmentId { volume: vm.spec.disks[0].volume, index: 0 }, holders);
    must_apply(
        map,
        Command::Vm(VmCommand::Start { vm: vm.id, expect: None, host: HostId(host), now: CLOCK }),
    );
}

fn host(map: &mut ClusterMap, id: u16) -> &mut Host {
    map.hosts.get_mut(&HostId(id)).unwrap()
}

fn voters(map: &ClusterMap) -> Vec<HostId> {
    map.hosts.keys().copied().collect()
}

fn missing(map: &ClusterMap) -> Vec<ObstacleKind> {
    obstacles(map, &Exposure::of(map), &voters(map), CLOCK).iter().map(|it| it.kind).collect()
}

#[test]
fn the_promise_follows_from_the_domains_of_hosts_and_copies() {
    use ObstacleKind::*;
    for (layout, holders, expected) in [
        ("abc", &[1, 2, 3][..], &[][..]),
        ("aabbcc", &[1, 3, 5], &[]),
        ("aabbcc", &[1, 2, 3, 4, 5], &[]),
        ("aabbcc", &[1], &[]),
        ("aabbT", &[1, 3], &[]),
        ("aabbcc", &[1, 2, 3], &[CopiesMisplaced]),
        ("aabbT", &[1, 2], &[CopiesMisplaced]),
        ("aabbT", &[1, 2, 3], &[VolumeUnspreadable]),
        ("aabb", &[1, 3], &[NoTieBreaker]),
        ("aaa", &[1, 2, 3], &[TooFewDomains]),
        ("aaabc", &[1, 4, 5], &[Votes]),
        ("aabbcc-", &[1, 3, 5], &[HostWithoutDomain]),
        ("abc-", &[1, 2, 4], &[HostWithoutDomain, Votes, CopiesMisplaced]),
    ] {
        assert_eq!(missing(&racks(layout, holders)), expected, "{holders:?} in {layout}");
    }
}

#[test]
fn each_fault_of_a_sound_cluster_is_named() {
    use ObstacleKind::*;
    type Fault = fn(&mut ClusterMap);
    let cases: [(&str, Fault, &[ObstacleKind]); 16] = [
        ("nothing", |_| {}, &[]),
        ("the switch", |map| map.spreads_over_domains = false, &[SpreadOff]),
        ("a voter", |map| host(map, 2).state = HostState::Down, &[Votes]),
        ("a stop", |map| host(map, 2).state = HostState::Stopping, &[PlannedStop]),
        (
            "a full disk",
            |map| map.disks.get_mut(&disk_of(3, 0)).unwrap().state = DiskState::Full,
            &[DiskFull],
        ),
        ("an update", begin_update, &[PlannedStop]),
        ("a holder", |map| host(map, 3).state = HostState::Down, &[Votes, CopiesMissing]),
        (
            "a disk",
            |map| map.disks.get_mut(&disk_of(3, 0)).unwrap().state = DiskState::Silent,
            &[CopiesMissing],
        ),
        (
            "a resync",
            |map| _ = map.segments.update(DEMO, |info| info.active.set.truncate(2)),
            &[CopiesMissing],
        ),
        ("a drop", |map| _ = map.segments.update(DEMO, drop_pending), &[CopiesMissing]),
        ("damage", damage, &[CopiesMissing]),
        ("a move in its rack", |map| place(map, DEMO, &[1, 2, 3, 5]), &[]),
        ("one copy", |map| run_vm(map, 100, 2, &[4]), &[VmOnOneCopy]),
        ("memory", |map| (2..=5).for_each(|host| run_vm(map, 1000, host, &[1, 3, 5])), &[Capacity]),
        ("a lease", lengthen_leases, &[NeedsConfirmation]),
        ("disarmed", |map| map.disarmed_until = UnixSeconds(CLOCK.0 + 1), &[HaDisarmed]),
    ];
    for (name, fault, expected) in cases {
        let mut map = racks("aabbcc", &[1, 3, 5]);
        run_vm(&mut map, 1000, 1, &[1, 3, 5]);
        fault(&mut map);
        assert_eq!(missing(&map), expected, "{name}");
    }
}

fn begin_update(map: &mut ClusterMap) {
    let terms = UpdateTerms { boot_seconds: 1800, ..UpdateTerms::default() }.into();
    let hosts = map.hosts.keys().copied().collect();
    must_apply(map, Command::Update(UpdateCommand::Begin { number: 1, hosts, terms, now: CLOCK }));
}

fn drop_pending(info: &mut SegmentInfo) {
    info.granted.set.truncate(2);
    info.granted.epoch.0 += 1;
}

fn damage(map: &mut ClusterMap) {
    let last = map.segments[&DEMO].active.tail;
    let report = CopyReport { condition: CopyCondition::Damaged, trimmed: last, last, last_write: last.lsn };
    map.copy_reports.entry(DEMO).or_default().insert(disk_of(3, 0), report.into());
}

/// Leaves two hosts that have ever started. Their guests' leases have no end.
fn lengthen_leases(map: &mut ClusterMap) {
    (3..=6).for_each(|id| host(map, id).incarnation = ProcessIncarnation(0));
}

#[test]
fn a_relayed_path_between_running_hosts_ends_the_promise() {
    let mut map = racks("aabbT", &[1, 3]);
    let broken = [(HostId(3), HostId(5))].into();
    assert_eq!(broken_path(&map, &broken).map(|it| it.kind), Some(ObstacleKind::BrokenPath));

    host(&mut map, 3).state = HostState::Down;
    assert_eq!(broken_path(&map, &broken), None);
}

#[test]
fn a_prediction_names_the_relays_and_updates_that_it_leaves_out() {
    use ObstacleKind::*;
    let mut map = racks("aabbT", &[1, 3]);
    let broken = [(HostId(3), HostId(5))].into();
    let kinds = |map: &ClusterMap, failed: [u16; 2]| {
        Vec::from_iter(caveats(map, &broken, &failed.map(HostId)).iter().map(|it| it.kind))
    };
    assert_eq!(kinds(&map, [1, 2]), [BrokenPath]);
    assert_eq!(kinds(&map, [3, 4]), []);

    begin_update(&mut map);
    assert_eq!(kinds(&map, [1, 2]), [BrokenPath, PlannedStop]);

    map.spreads_over_domains = false;
    assert_eq!(kinds(&map, [1, 2]), []);
}

#[test]
fn the_reserve_covers_a_whole_domain_only_while_the_cluster_spreads() {
    let mut map = racks("aabbcc", &[1, 3, 5]);
    (1..=4).for_each(|host| run_vm(&mut map, 1000, host, &[1, 3, 5]));
    let disk = NewDisk {
        name: "new".into(),
        size: 1 << 20,
        copies: 3,
        pool: "default".into(),
        ..NewDisk::default()
    };
    let spec = VmSpec::sized(1, 1000).into();
    let new = NewVm { name: "new".into(), uuid: 77, spec, disks: vec![disk.into()], ..NewVm::default() };
    assert_eq!(check_fit(&map, Demand::New(&new), CLOCK), Err(NoRoom::Failover));

    map.hosts.values_mut().for_each(|host| host.failure_domain = Some("a".into()));
    assert_eq!(check_fit(&map, Demand::New(&new), CLOCK), Ok(()), "no reserve covers the only domain");
    host(&mut map, 6).failure_domain = Some("b".into());
    map.spreads_over_domains = false;
    assert_eq!(check_fit(&map, Demand::New(&new), CLOCK), Ok(()));
}

#[test]
fn the_prediction_for_a_domain_places_its_vms_outside_it_and_names_stopped_volumes() {
    let mut map = racks("aabbcc", &[1, 3, 5]);
    run_vm(&mut map, 100, 1, &[1, 3, 5]);
    run_vm(&mut map, 100, 2, &[1, 2, 5]);
    map.spreads_over_domains = false;

    let loss = predict_domain_loss(&map, &voters(&map), "a", CLOCK);
    assert_eq!((loss.keeps_majority, Vec::from_iter(loss.stopped)), (true, vec![VolumeId(3)]));
    let target = |name: &str| loss.vms.iter().find(|vm| vm.name == name).unwrap().to.clone().ok();
    assert!(target("vm0") > Some(HostId(2)));
    assert_eq!(target("vm1"), None);
}

#[test]
fn the_plan_counts_the_moves_and_names_the_domain_that_lacks_space() {
    let mut map = racks("aabbc", &[1, 2, 3]);
    let said = |map: &ClusterMap| SpreadPlan::of(map).sentences(map).join(" ");
    assert!(said(&map).starts_with("1 copy has to move to another domain. No size is reported yet"));
    assert!(!said(&map).contains("has the space"));

    set_size(&mut map, 0, 1 << 30);
    assert!(said(&map).starts_with("1 copy with about 1") && said(&map).contains("has the space"));
    assert_eq!(SpreadPlan::of(&map), SpreadPlan { copies: 1, bytes: 1 << 30, ..SpreadPlan::default() });

    set_used(&mut map, disk_of(5, 0), 10 << 30);
    assert_eq!(SpreadPlan::of(&map).shortages[0].domains, ["c"]);
    assert!(!Exposure::of(&map).is_mending);

    let learner = copies_on(&map, &[5]);
    map.segments.update(DEMO, |info| info.members.extend(learner));
    assert_eq!((SpreadPlan::of(&map).copies, Exposure::of(&map).is_mending), (1, true));
    place(&mut map, DEMO, &[1, 2, 3, 5]);
    assert_eq!(SpreadPlan::of(&map), SpreadPlan::default());
}

#[test]
fn the_reserve_is_kept_per_host_while_only_one_domain_is_up() {
    for (layout, down, expected) in
        [("aabbT", &[1][..], true), ("aabbT", &[1, 2], false), ("aabbcc", &[1, 2], true)]
    {
        let mut map = racks(layout, &[1, 3]);
        down.iter().for_each(|id| host(&mut map, *id).state = HostState::Down);
        assert_eq!(reserves_for_domains(&map), expected, "{down:?} of {layout}");
    }
}

#[test]
fn the_advice_fits_the_copies_the_tie_breaker_and_the_bin() {
    type Change = fn(&mut ClusterMap);
    let pause: Change = |map| map.pools.get_mut("default").unwrap().is_balancing_paused = true;
    let into_bin: Change = |map| {
        let entry = BinEntry { name: "gone".into(), volumes: vec![DEMO.volume], ..BinEntry::default() };
        map.bin.insert(1, entry.into());
    };
    let delete: Change = |map| {
        let volume = map.volumes.get_mut(&DEMO.volume).unwrap();
        volume.former_name = Some(std::mem::replace(&mut volume.name, "demo~1".into()));
    };
    let cases: [(&str, &[u16], Change, &str); 9] = [
        ("aabbT", &[1, 2, 3], delete, ": demo (deleted, but it has clones);"),
        ("aabbT", &[1, 2, 3], delete, "`holdfast volume set demo~1 --copies 2`"),
        ("aabbT", &[1, 2], pause, "`holdfast pool rebalance default --resume`"),
        ("aabb", &[1, 3], |_| {}, "; add a host at a third site"),
        ("aabb", &[1, 2, 3], |_| {}, "; add a host in a third domain"),
        ("aabbT", &[1, 3], |map| host(map, 5).failure_domain = Some("a".into()), "--failure-domain ''"),
        ("aabbT", &[1, 2, 3], |_| {}, ": demo; lower each volume to two copies"),
        ("aabbT", &[1, 2, 3], into_bin, ": gone (in the bin);"),
        ("aabbT", &[1, 2, 3], into_bin, "`holdfast bin rm`"),
    ];
    for (layout, holders, change, words) in cases {
        let mut map = racks(layout, holders);
        change(&mut map);
        let first = obstacles(&map, &Exposure::of(&map), &voters(&map), CLOCK).remove(0);
        let said = format!("{}; {}", first.text, first.advice);
        assert!(said.contains(words), "{said}");
    }

    let rooms = racks("aabbT", &[1, 2, 3]);
    assert!(SpreadPlan::of(&rooms).sentences(&rooms).concat().contains("lower each volume to two copies"));
}

#[test]
fn a_change_of_a_domain_warns_only_of_what_the_cluster_cannot_mend() {
    for (layout, holders, id, domain, words) in [
        ("aabbcc", &[1, 3, 5][..], 3, "a", None),
        ("aabb", &[1, 3], 2, "b", None),
        ("aabbT", &[1, 3], 5, "a", Some("no tie-breaker is outside them")),
        ("abc", &[1, 2, 3], 3, "a", Some("not every failure domain may fail")),
        ("aabbT", &[1, 3], 4, "typo", Some("become the failure domains a, b, typo")),
    ] {
        let before = racks(layout, holders);
        let mut after = before.clone();
        host(&mut after, id).failure_domain = Some(domain.into());
        let said = warnings_for_change(&before, &after, CLOCK).concat();
        assert!(words.map_or(said.is_empty(), |words| said.contains(words)), "{layout}: {said}");
    }
}

#[test]
fn a_rule_warns_if_it_ends_the_promise_or_loses_its_last_host() {
    let mut free = racks("aabbcc", &[1, 3, 5]);
    run_vm(&mut free, 100, 1, &[1, 3, 5]);
    let rule = Rule {
        kind: RuleKind::OnlyOn([].into()),
        vms: [free.vm_named("vm0").unwrap().history].into(),
        is_strict: true,
        tags: [].into(),
        by_domain: false,
        domains: ["a".into()].into(),
    };
    let mut bound = free.clone();
    bound.rules.insert("home".into(), rule.into());
    assert!(warnings_for_change(&free, &bound, CLOCK).concat().contains("vm0 could not restart"));

    let mut renamed = bound.clone();
    (1..=2).for_each(|id| host(&mut renamed, id).failure_domain = Some("d".into()));
    assert!(warnings_for_change(&bound, &renamed, CLOCK).concat().contains("rule home has no host left"));
}

/// Kills the hosts one after the other. The deaths are `gap` seconds apart, and the leader decides every two seconds.
fn kill_in_turn(map: &mut ClusterMap, hosts: &[u16], gap: u64) {
    let mut leader = Leader::new(TERMS);
    let mut seen = all_alive(map);
    let mut deaths = hosts.iter().map(|id| HostId(*id));
    for second in (0..hosts.len() as u64 * gap + 20).step_by(2) {
        if second % gap == 0
            && let Some(host) = deaths.next()
        {
            must_apply(
                map,
                Command::Host(HostCommand::Down { host, incarnation: map.hosts[&host].incarnation }),
            );
            seen.get_mut(&host).unwrap().liveness = Liveness::Dead;
        }
        leader.observe_map(at(second), map);
        let decision = leader.decide(at(second), UnixSeconds(CLOCK.0 + second), map, &seen);
        apply_decision(map, &decision);
    }
}

#[test]
fn all_vms_return_in_whichever_order_the_hosts_of_a_promised_domain_die() {
    let sizes = [100, 450, 1000];
    let mut promised = 0;
    for case in 0..sizes.len().pow(4) {
        let mut map = racks("aabbc", &[1]);
        for (digit, host) in [2, 1, 1, 3].into_iter().enumerate() {
            let memory_mib = sizes[case / sizes.len().pow(digit as u32) % sizes.len()];
            run_vm(&mut map, memory_mib, host, &[1, 3, 5]);
        }
        if !missing(&map).is_empty() {
            continue;
        }

        promised += 1;
        for (order, gap) in [([1, 2], 2), ([2, 1], 2), ([1, 2], 14), ([2, 1], 14)] {
            let mut map = map.clone();
            kill_in_turn(&mut map, &order, gap);
            let off = map.real_vms().find(|vm| waits_for_host(&map, vm));
            assert_eq!(off.map(|vm| &vm.name), None, "case {case}: hosts {order:?} die {gap} s apart");
        }

        let predicted = predict_failover(&map, &voters(&map), HostId(1), CLOCK);
        kill_in_turn(&mut map, &[1], 2);
        for vm in predicted {
            assert_eq!(vm.to.ok(), map.vms[&vm.vm].run.map(|run| run.host), "case {case}");
        }
    }
    assert!(promised > 40, "{promised}");
}

#[test]
fn a_new_vm_is_told_that_a_lost_rack_costs_it_a_copy() {
    for (layout, spreads, is_told) in
        [("abc", true, true), ("abc", false, false), ("abcd", true, false), ("abcT", true, false)]
    {
        let mut map = racks(layout, &[1, 2]);
        run_vm(&mut map, 100, 1, &[1, 2]);
        host(&mut map, 3).is_declared_lost = true;
        map.spreads_over_domains = spreads;
        let said = reduced_copies_warning(&map, "vm0");
        assert_eq!(said.is_some_and(|it| it.contains("get 2 copies")), is_told, "{layout}");
    }
}

#[test]
fn a_maintenance_warns_if_it_ends_the_promise_and_names_its_own_end_as_the_remedy() {
    for (layout, holders, vm_host, ends_promise) in [
        ("abT", [1, 2], 2, true),
        ("abT", [1, 2], 1, true),
        ("aabbT", [1, 3], 3, false),
        ("aabbT", [1, 3], 1, false),
    ] {
        let mut map = racks(layout, &holders);
        map.hosts.values_mut().filter(|host| host.is_tie_breaker).for_each(|host| host.capabilities = None);
        run_vm(&mut map, 100, vm_host, &holders);
        assert_eq!(warnings_for_maintenance(&map, HostId(1), CLOCK), [""; 0]);

        must_apply(
            &mut map,
            Command::Host(HostCommand::SetMaintenance { host: HostId(1), on: true, now: CLOCK }),
        );
        let said = warnings_for_maintenance(&map, HostId(1), CLOCK).concat();
        assert_eq!(!said.is_empty(), ends_promise, "{layout}, VM on {vm_host}: {said}");
        assert_eq!(said.contains("`holdfast host maintenance off n1`"), ends_promise, "{said}");
    }
}
