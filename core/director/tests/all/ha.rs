//! Tests for failover predictions, and for an isolated host's check whether its VMs may run elsewhere.

use crate::common::{CLOCK, TERMS, all_alive, at, cluster, contact, must_apply, vms, vms_with_copies};
use holdfast_cluster::*;
use holdfast_director::Leader;
use holdfast_director::fit::{Demand, check_fit};
use holdfast_director::ha::{may_run_elsewhere, predict_failover, unprotected_vms, vms_without_capacity};
use holdfast_liveness::Liveness;
use holdfast_types::*;

fn start(map: &mut ClusterMap, vm: u64, host: u16) {
    must_apply(
        map,
        Command::Vm(VmCommand::Start { vm: VmId(vm), expect: None, host: HostId(host), now: CLOCK }),
    );
}

#[test]
fn failover_simulation_finds_unplaceable_vms_and_respects_priority() {
    let mut map = cluster(3, 3, 3);
    vms_with_copies(&mut map, &["a", "b", "c", "d", "e", "f"], 400, 3);
    (1..=6).for_each(|vm| start(&mut map, vm, (vm as u16 - 1) / 2 + 1));
    let goes = predict_failover(&map, &[1, 2, 3].map(HostId), HostId(1), CLOCK);
    assert_eq!(goes.len(), 2);
    assert!(
        goes.iter().all(|l| l.to.as_ref().is_err_and(|why| why.contains("no host has 532 MiB"))),
        "{goes:?}"
    );
    assert_eq!(vms_without_capacity(&map, CLOCK).count(), 6);
    let ended = VmExit { at: CLOCK, ..VmExit::default() };
    let process = map.vms[&VmId(6)].run.unwrap().process;
    must_apply(
        &mut map,
        Command::Vm(VmCommand::SetDesiredState { vm: VmId(6), wanted: DesiredState::Stopped, now: CLOCK }),
    );
    must_apply(&mut map, Command::Vm(VmCommand::Ended { vm: VmId(6), process, ended: ended.into() }));
    map.vms.get_mut(&VmId(2)).unwrap().make_mut().settings_mut().priority = 1;
    let goes = predict_failover(&map, &[1, 2, 3].map(HostId), HostId(1), CLOCK);
    assert_eq!((goes[0].name.as_str(), goes[0].to.clone()), ("b", Ok(HostId(3))));
    assert!(goes[1].to.is_err());
}

#[test]
fn a_vm_whose_only_copy_is_on_its_host_is_not_protected() {
    let mut map = cluster(3, 3, 3);
    vms(&mut map, &["a"], 100);
    let disk = map.vms[&VmId(1)].spec.disks[0].volume;
    let home = map.segments_of(disk).next().unwrap().active.set[0].host;
    start(&mut map, 1, home.0);
    let left = unprotected_vms(&map, &[1, 2, 3].map(HostId), CLOCK);
    assert!(left[0].1.to.as_ref().unwrap_err().contains("too few current copies"), "{left:?}");
}

#[test]
fn a_new_vm_leaves_room_for_the_loss_of_a_host() {
    let mut map = cluster(3, 3, 3);
    vms(&mut map, &["a", "b", "c", "d"], 400);
    [1, 2, 3, 2].into_iter().zip(1..).for_each(|(host, vm)| start(&mut map, vm, host));
    let new = |memory_mib| {
        let disk = NewDisk {
            name: "new".into(),
            size: 1 << 20,
            copies: 1,
            pool: "default".into(),
            ..NewDisk::default()
        };
        let spec = VmSpec::sized(1, memory_mib).into();
        NewVm { name: "new".into(), uuid: 1000, spec, disks: vec![disk.into()], ..NewVm::default() }
    };
    assert!(check_fit(&map, Demand::New(&new(100)), CLOCK).is_ok());
    assert!(
        check_fit(&map, Demand::New(&new(450)), CLOCK).is_err(),
        "the two of host 2 would not find a place"
    );
    let mut without_ha = new(450);
    without_ha.spec.make_mut().settings.make_mut().high_availability = false;
    assert!(check_fit(&map, Demand::New(&without_ha), CLOCK).is_err(), "it takes the same memory");
}

#[test]
fn a_host_limits_simultaneous_vm_starts() {
    let mut map = cluster(1, 1, 1);
    vms(&mut map, &["a", "b", "c", "d", "e", "f"], 50);
    let mut leader = Leader::new(TERMS);
    let seen = all_alive(&map);
    let mut starts = |map: &mut ClusterMap, clock: u64| {
        leader.observe_map(at(0), map);
        let decision = leader.decide(at(0), UnixSeconds(clock), map, &seen);
        crate::common::apply_decision(map, &decision).started.len()
    };
    assert_eq!((starts(&mut map, 1000), starts(&mut map, 1004), starts(&mut map, 1005)), (4, 0, 2));
}

#[test]
fn a_disarmed_cluster_starts_no_vm_of_a_dead_host() {
    let mut map = cluster(3, 3, 3);
    vms_with_copies(&mut map, &["a"], 400, 3);
    start(&mut map, 1, 1);
    let incarnation = map.hosts[&HostId(1)].incarnation;
    must_apply(&mut map, Command::Host(HostCommand::Down { host: HostId(1), incarnation }));
    must_apply(&mut map, Command::Vm(VmCommand::DisarmHa { until: UnixSeconds(2000) }));
    let mut leader = Leader::new(TERMS);
    let mut seen = all_alive(&map);
    seen.get_mut(&HostId(1)).unwrap().liveness = Liveness::Dead;
    leader.observe_map(at(0), &map);
    assert!(leader.decide(at(60), UnixSeconds(1999), &map, &seen).starts.is_empty());
    assert_eq!(leader.decide(at(60), UnixSeconds(2000), &map, &seen).starts.len(), 1);
}

#[test]
fn an_isolated_host_assumes_failover_unless_it_holds_the_vms_disks() {
    let mut map = cluster(3, 3, 3);
    vms(&mut map, &["a"], 400);

    let alone = |map: &ClusterMap, hears: &[u16]| {
        let host = map.segments.values().next().unwrap().members[0].host;
        may_run_elsewhere(map, host, &contact(3, hears.iter().copied()), &map.vms[&VmId(1)])
    };
    assert!(!alone(&map, &[]), "its disk has one copy, which is here");

    let members = map.segments.values().next().unwrap().members.clone();
    let elsewhere = (1..=3).map(HostId).find(|n| *n != members[0].host).unwrap();
    let vm = map.vms[&VmId(1)].clone();
    assert!(may_run_elsewhere(&map, elsewhere, &contact(3, []), &vm));
    assert!(
        !may_run_elsewhere(
            &map,
            elsewhere,
            &contact(3, (1..=3).filter(|other| *other != members[0].host.0)),
            &vm
        ),
        "it hears a majority"
    );

    map.vms.get_mut(&VmId(1)).unwrap().make_mut().settings_mut().high_availability = false;
    assert!(
        !may_run_elsewhere(&map, elsewhere, &contact(3, []), &map.vms[&VmId(1)]),
        "nobody starts it elsewhere"
    );
}

fn down(map: &mut ClusterMap, host: HostId) {
    let incarnation = map.hosts[&host].incarnation;
    must_apply(map, Command::Host(HostCommand::Down { host, incarnation }));
}

#[test]
fn no_restart_is_promised_if_the_failure_would_leave_no_majority() {
    let mut map = cluster(3, 3, 3);
    vms_with_copies(&mut map, &["a"], 100, 3);
    start(&mut map, 1, 2);
    let voters = [1, 2, 3].map(HostId);
    assert!(unprotected_vms(&map, &voters, CLOCK).is_empty());
    down(&mut map, HostId(1));
    assert!(vms_without_capacity(&map, CLOCK).next().is_none(), "host 3 has the memory");
    let goes = predict_failover(&map, &voters, HostId(2), CLOCK);
    assert!(goes[0].to.as_ref().is_err_and(|why| why.contains("no majority")), "{goes:?}");
    assert_eq!(unprotected_vms(&map, &voters, CLOCK).len(), 1);
    let goes = predict_failover(&map, &[HostId(3)], HostId(2), CLOCK);
    assert!(!format!("{goes:?}").contains("no majority"), "only voters count");
}

#[test]
fn a_stop_blocks_only_volumes_that_would_keep_too_few_copies() {
    // Each case lists the copies, how many others are down, and whether stopping one more host blocks I/O.
    for (copies, absent, blocks) in
        [(1, 0, true), (2, 0, false), (2, 1, true), (3, 0, false), (3, 1, true), (5, 1, false), (5, 2, true)]
    {
        let mut map = cluster(5, 5, 5);
        let name = "v".into();
        let pool = "default".into();
        must_apply(
            &mut map,
            Command::Volume(VolumeCommand::Create { name, size: 1 << 30, copies, pool, created: CLOCK }),
        );
        let volume = map.volume_named("v").unwrap().id;
        let members = map.segments_of(volume).next().unwrap().members.clone();
        members[1..=absent].iter().for_each(|copy| down(&mut map, copy.host));
        let is_blocked = |host| map.volumes_stopped_by(&[host]).contains(&volume);
        assert_eq!(is_blocked(members[0].host), blocks, "{copies} copies, {absent} down");
        let mut uninvolved = map.hosts.keys().filter(|host| members.iter().all(|copy| copy.host != **host));
        assert!(!uninvolved.any(|host| is_blocked(*host)));
    }
}

#[test]
fn vms_that_are_still_being_created_use_up_failover_capacity() {
    let mut map = cluster(2, 2, 1);
    vms(&mut map, &["a", "b"], 400);
    map.vms.values_mut().for_each(|vm| vm.make_mut().creation_task = Some(TaskId(1)));
    let disk =
        NewDisk { name: "c".into(), size: 1 << 20, copies: 1, pool: "default".into(), ..NewDisk::default() };
    let spec = VmSpec::sized(1, 400).into();
    let new = NewVm { name: "c".into(), uuid: 1000, spec, disks: vec![disk.into()], ..NewVm::default() };
    assert!(check_fit(&map, Demand::New(&new), CLOCK).is_err());
    let outdated = NewVm { checked_after: Some(1), ..new };
    assert_eq!(
        apply(&mut map, Command::Vm(VmCommand::Create(outdated.into()))),
        Err(CommandError::MapChanged)
    );
}

#[test]
fn the_safety_of_a_partition_depends_on_its_voters_and_not_its_hosts() {
    let mut map = cluster(9, 3, 1);
    vms(&mut map, &["a"], 400);
    map.vms.get_mut(&VmId(1)).unwrap().make_mut().spec.make_mut().disks.clear();
    assert!(may_run_elsewhere(&map, HostId(9), &contact(7, 5..=8), &map.vms[&VmId(1)]));
    assert!(!may_run_elsewhere(&map, HostId(1), &contact(7, 2..=4), &map.vms[&VmId(1)]));
}

#[test]
fn a_host_that_returns_from_a_partition_with_a_stuck_thread_keeps_its_vm_until_the_lease_ends() {
    let mut map = cluster(3, 3, 3);
    vms(&mut map, &["a"], 400);
    // The host has the disk's only copy, so it renews its guest's lease beyond the partition.
    let host = map.segments.values().next().unwrap().members[0].host;
    start(&mut map, 1, host.0);
    down(&mut map, host);
    let mut scheduler = holdfast_director::vms::VmScheduler::default();
    scheduler.observe_map(at(0), &map);
    map.hosts.get_mut(&host).unwrap().service.fault = Some(HostFault::DataThreadStuck);
    scheduler.observe_map(at(100), &map);
    assert_eq!([109, 110].map(|second| scheduler.plan(at(second), CLOCK, &map).len()), [0, 1]);
}

#[test]
fn no_restart_is_promised_while_it_needs_a_confirmation() {
    // The second of two hosts keeps its guests running when it is cut off.
    let mut map = cluster(2, 2, 2);
    vms_with_copies(&mut map, &["a"], 100, 2);
    start(&mut map, 1, 2);
    down(&mut map, HostId(2));
    let predict = |map: &ClusterMap| predict_failover(map, &[HostId(1)], HostId(2), CLOCK).remove(0).to;
    assert!(predict(&map).unwrap_err().contains("confirm-off n2"));
    map.hosts.get_mut(&HostId(2)).unwrap().is_confirmed_off = true;
    assert_eq!(predict(&map), Ok(HostId(1)));
}

#[test]
fn no_vm_is_predicted_to_restart_while_high_availability_is_disarmed() {
    let mut map = cluster(3, 3, 3);
    vms_with_copies(&mut map, &["a"], 100, 3);
    start(&mut map, 1, 1);
    let until = UnixSeconds(CLOCK.0 + 60);
    must_apply(&mut map, Command::Vm(VmCommand::DisarmHa { until }));

    let destination = |clock| predict_failover(&map, &[1, 2, 3].map(HostId), HostId(1), clock).remove(0).to;
    assert!(destination(CLOCK).is_err_and(|why| why.contains("disarmed")));
    assert!(destination(until).is_ok());
}

#[test]
fn no_restart_is_promised_for_a_vm_whose_disk_would_wait() {
    let mut map = cluster(5, 5, 5);
    vms_with_copies(&mut map, &["a"], 100, 3);
    let volume = map.vms[&VmId(1)].spec.disks[0].volume;
    let members = map.segments_of(volume).next().unwrap().members.clone();
    start(&mut map, 1, members[0].host.0);

    let voters = [1, 2, 3, 4, 5].map(HostId);
    let predict = |map: &ClusterMap| predict_failover(map, &voters, members[0].host, CLOCK).remove(0).to;
    assert!(predict(&map).is_ok());
    down(&mut map, members[1].host);
    assert!(predict(&map).unwrap_err().contains("too few current copies"));
    assert_eq!(unprotected_vms(&map, &voters, CLOCK).len(), 1);
}
