//! Tests for planning live migrations and evacuations.

use crate::common::{CLOCK, TERMS, all_alive, at, cluster, must_apply, vms};
use holdfast_cluster::*;
use holdfast_director::HostIndex;
use holdfast_director::Leader;
use holdfast_director::migration::{Obstacle, evacuation};
use holdfast_liveness::Liveness;
use holdfast_types::*;

/// Returns a three-host cluster with all the named VMs running on host 1.
fn on_host_1(names: &[&str], memory_mib: u32) -> ClusterMap {
    let mut map = cluster(3, 3, 3);
    vms(&mut map, names, memory_mib);
    for vm in map.vms.keys().copied().collect::<Vec<_>>() {
        must_apply(&mut map, Command::Vm(VmCommand::Start { vm, expect: None, host: HostId(1), now: CLOCK }));
    }
    map
}

fn facts(map: &mut ClusterMap, host: u16, change: impl FnOnce(&mut HostCapabilities)) {
    let mut facts = map.capabilities(HostId(host)).expect("the host has reported").clone();
    change(facts.make_mut());
    must_apply(map, Command::Host(HostCommand::SetCapabilities { host: HostId(host), facts }));
}

fn obstacle(map: &ClusterMap, host: u16) -> Option<Obstacle> {
    HostIndex::new(map).can_take(&map.vms[&VmId(1)], HostId(host)).err()
}

#[test]
fn only_a_host_with_the_hardware_that_a_guest_sees_can_take_it() {
    let mut map = on_host_1(&["a"], 400);
    assert_eq!((obstacle(&map, 1), obstacle(&map, 2)), (Some(Obstacle::SameHost), None));
    facts(&mut map, 2, |host| host.qemu = "7.1.0".into());
    assert_eq!(obstacle(&map, 2).unwrap().to_string(), "it has QEMU 7.1.0, but the VM was started with 7.2");
    facts(&mut map, 2, |host| host.qemu = "10.0.2".into());
    assert_eq!(obstacle(&map, 2), None, "a later QEMU has it, too");
    facts(&mut map, 2, |host| host.cpu.flags = ["avx".into()].into());
    assert_eq!(HostIndex::new(&map).migration_target(&map.vms[&VmId(1)]), Ok(HostId(3)));
    facts(&mut map, 3, |host| host.memory_mib = 400);
    assert_eq!(
        HostIndex::new(&map).migration_target(&map.vms[&VmId(1)]).unwrap_err(),
        "n2: it would add the CPU flags avx to a guest with the CPU model `host`; n3: it has 200 MiB of memory free, but the VM needs 532"
    );
}

#[test]
fn a_host_that_could_not_start_a_vm_is_no_target() {
    for (faulty, sound) in [(2, 3), (3, 2)] {
        let mut map = on_host_1(&["a"], 400);
        map.hosts.get_mut(&HostId(faulty)).unwrap().service.fault = Some(HostFault::CannotWrite);
        assert_eq!(obstacle(&map, faulty).unwrap().to_string(), "it cannot write its data directory");
        assert_eq!(evacuation(&map, HostId(1))[0].to, Ok(HostId(sound)));
    }
}

#[test]
fn an_evacuation_lists_a_guest_that_has_not_shut_down_yet() {
    let mut map = on_host_1(&["a"], 400);
    map.vms.get_mut(&VmId(1)).unwrap().make_mut().is_restarting = true;
    assert!(evacuation(&map, HostId(1))[0].to.as_ref().unwrap_err().contains("waits for its guest"));
}

/// Five VMs of 400 MiB run on host 1. Each of the two other hosts has room for two, so one VM must stay.
#[test]
fn evacuation_migrates_two_vms_at_a_time_and_predicts_unplaceable_vms() {
    let mut map = on_host_1(&["a", "b", "c", "d", "e"], 400);

    let plan = evacuation(&map, HostId(1));
    let stays: Vec<&str> = plan.iter().filter(|l| l.to.is_err()).map(|l| l.name.as_str()).collect();
    assert_eq!(stays, ["e"], "each other host has room for two VMs");
    assert!(map.in_maintenance().next().is_none(), "planning an evacuation changes nothing");

    must_apply(
        &mut map,
        Command::Host(HostCommand::SetMaintenance { host: HostId(1), on: true, now: CLOCK }),
    );
    let mut leader = Leader::new(TERMS);
    let seen = all_alive(&map);

    let mut moved = 0;
    for round in 0..4 {
        leader.observe_map(at(round), &map);
        let decision = leader.decide(at(round), CLOCK, &map, &seen);
        let moves =
            decision.commands.iter().filter(|c| matches!(c, SingleCommand::Vm(VmCommand::Migrate { .. })));
        let moves: Vec<SingleCommand> = moves.cloned().collect();
        assert!(moves.len() <= 2, "{moves:?}");
        moved += moves.len();

        for command in moves {
            let SingleCommand::Vm(VmCommand::Migrate { vm, .. }) = command else { continue };
            apply(&mut map, command).expect("it is allowed");
            let process = map.vms[&vm].migration.expect("it moves").process;
            must_apply(&mut map, Command::Vm(VmCommand::Switch { vm, process }));
            must_apply(&mut map, Command::Vm(VmCommand::Loaded { vm, process, now: CLOCK }));
        }
    }

    assert_eq!(moved, 4);
    assert_eq!(map.vms.values().filter(|vm| vm.run.unwrap().host == HostId(1)).count(), 1);
}

#[test]
fn a_failed_migration_is_retried_after_a_delay() {
    let mut map = on_host_1(&["a"], 400);
    must_apply(
        &mut map,
        Command::Host(HostCommand::SetMaintenance { host: HostId(1), on: true, now: CLOCK }),
    );

    let mut leader = Leader::new(TERMS);
    let seen = all_alive(&map);
    let mut moves = |map: &ClusterMap, clock: u64| {
        leader.observe_map(at(0), map);
        let commands = leader.decide(at(0), UnixSeconds(clock), map, &seen).commands;
        commands.into_iter().find(|c| matches!(c, SingleCommand::Vm(VmCommand::Migrate { .. })))
    };

    let begin = moves(&map, 1000).expect("it leaves");
    apply(&mut map, begin).expect("it is allowed");
    assert_eq!(moves(&map, 1001), None, "it is on its way");

    let task = map.vms[&VmId(1)].migration.expect("it moves").task;
    must_apply(
        &mut map,
        Command::Task(TaskCommand::End { task, error: Some("no".into()), now: UnixSeconds(1002) }),
    );

    assert_eq!(moves(&map, 1061), None);
    assert!(moves(&map, 1062).is_some());
}

/// The source has not learnt that its handover was recorded, and has resumed the guest. It keeps its lease, because
/// the disk has a write quorum on its side.
#[test]
fn a_migration_source_beyond_a_partition_is_not_taken_for_exited() {
    let mut map = on_host_1(&["a"], 400);
    let vm = VmId(1);
    let source = map.vms[&vm].run.unwrap().process;
    let begin = holdfast_director::migration::command(&map, &map.vms[&vm], HostId(2), CLOCK).unwrap();
    must_apply(&mut map, begin);
    let process = map.vms[&vm].migration.unwrap().process;
    must_apply(&mut map, Command::Vm(VmCommand::Switch { vm, process }));
    let mut leader = Leader::new(TERMS);
    let mut seen = all_alive(&map);
    for host in [HostId(1), HostId(2)] {
        let incarnation = map.hosts[&host].incarnation;
        must_apply(&mut map, Command::Host(HostCommand::Down { host, incarnation }));
        seen.get_mut(&host).unwrap().liveness = Liveness::Dead;
    }
    leader.observe_map(at(0), &map);
    let decision = leader.decide(at(10), CLOCK, &map, &seen);
    crate::common::apply_decision(&mut map, &decision);
    assert_eq!(map.vms[&vm].run.map(|run| run.process), Some(source));
}

/// The target host dies after it has taken ownership of the disks, but before it has loaded all memory. The
/// VM must resume in its source process instead of being restarted.
#[test]
fn a_vm_continues_on_the_source_if_the_migration_target_is_lost() {
    let mut map = on_host_1(&["a"], 400);

    let task = NewTask { host: HostId(1), run: map.hosts[&HostId(1)].incarnation, ..NewTask::default() };
    let source = map.vms[&VmId(1)].run.unwrap();
    let command = Command::Vm(VmCommand::Migrate {
        vm: VmId(1),
        expect: source.process,
        host: HostId(2),
        task: task.into(),
        now: CLOCK,
    });
    must_apply(&mut map, command);

    let process = map.vms[&VmId(1)].migration.unwrap().process;
    must_apply(&mut map, Command::Vm(VmCommand::Switch { vm: VmId(1), process }));

    let incarnation = map.hosts[&HostId(2)].incarnation;
    must_apply(&mut map, Command::Host(HostCommand::Down { host: HostId(2), incarnation }));
    let mut leader = Leader::new(TERMS);
    let mut seen = all_alive(&map);
    seen.get_mut(&HostId(2)).unwrap().liveness = Liveness::Dead;

    // The leader waits ten seconds for the lost host. It then ends the migration, and starts no process.
    leader.observe_map(at(0), &map);
    assert!(leader.decide(at(9), CLOCK, &map, &seen).starts.is_empty());
    let decision = leader.decide(at(10), CLOCK, &map, &seen);
    assert!(decision.starts.is_empty());

    crate::common::apply_decision(&mut map, &decision);
    let run = map.vms[&VmId(1)].run.unwrap();
    assert_eq!((run.process, run.loading_memory, map.vms[&VmId(1)].migration), (source.process, false, None));
}

#[test]
fn a_failure_that_a_wrong_clock_dated_next_year_delays_no_evacuation() {
    let mut map = on_host_1(&["a"], 400);
    must_apply(
        &mut map,
        Command::Host(HostCommand::SetMaintenance { host: HostId(1), on: true, now: CLOCK }),
    );
    for (failed, planned) in [(CLOCK.0 - 59, 0), (CLOCK.0 - 60, 1), (CLOCK.0 + 365 * 86_400, 1)] {
        map.vms.values_mut().for_each(|vm| vm.make_mut().migration_failed = Some(UnixSeconds(failed)));
        assert_eq!(holdfast_director::vms::VmScheduler::default().migrations(CLOCK, &map).len(), planned);
    }
}

/// A VM on host 1 uses the network lan on the bridge br0. `choices` raises some alarms, and returns the host for a new
/// start and the host for an evacuation, or 0 if there is none.
#[test]
fn a_host_with_a_broken_network_is_the_last_choice_but_stays_a_choice() {
    use holdfast_alarm::{AlarmChange, Code, ObjectType, Problem, Subject};
    let mut map = on_host_1(&["a"], 400);
    let lan = Network { id: 7, name: "lan".into(), bridge: "br0".into(), ..Network::default() };
    map.networks.insert("lan".into(), lan.into());
    (1..=3).for_each(|host_id| facts(&mut map, host_id, |host| host.networks = vec![7]));
    let spec = map.vms.get_mut(&VmId(1)).unwrap().make_mut().spec.make_mut();
    spec.interfaces.push(Interface { network: "lan".into(), ..Interface::default() }.into());

    let choices = |alarms: &[(Code, Subject)]| {
        let mut map = map.clone();
        let raised = alarms.iter().cloned().map(|(code, subject)| Problem::new(code, subject, String::new()));
        let change =
            AlarmChange::Evaluated { raised: raised.collect(), changed: vec![], ended: vec![], now: CLOCK };
        must_apply(&mut map, Command::Alarm(change.into()));
        let start = HostIndex::new(&map).place(&map.vms[&VmId(1)], CLOCK).unwrap();
        (start.0, evacuation(&map, HostId(1))[0].to.clone().map_or(0, |host_id| host_id.0))
    };

    let cut = |host_id, name| (Code::NetworkUnreachable, Subject::link(HostId(host_id), name));
    let lossy = |host_id| (Code::PacketsLost, Subject::new(ObjectType::Host, host_id));

    // A cut of the unused network dmz does not count, and lost packets are less bad than a cut.
    for (good, bad) in [(2, 3), (3, 2)] {
        assert_eq!(choices(&[cut(1, "lan"), cut(bad, "br0"), cut(good, "dmz")]), (good, good));
        assert_eq!(choices(&[lossy(1), lossy(bad)]), (good, good));
        assert_eq!(choices(&[cut(1, "lan"), cut(bad, "lan"), lossy(good)]), (good, good));
    }

    assert_eq!(choices(&[cut(1, "lan"), cut(2, "lan"), cut(3, "lan")]), choices(&[]));
    assert_eq!(
        choices(&[cut(2, "lan"), cut(3, "lan")]),
        (1, 0),
        "a working VM is not moved onto a dead network"
    );
}

#[test]
fn a_pending_vm_blames_maintenance_only_if_that_host_has_room() {
    for (memory_mib, reason) in [(400, "n1 is in maintenance"), (4000, "no host has")] {
        let mut map = cluster(1, 1, 1);
        vms(&mut map, &["a"], memory_mib);
        must_apply(
            &mut map,
            Command::Host(HostCommand::SetMaintenance { host: HostId(1), on: true, now: CLOCK }),
        );
        let said = HostIndex::new(&map).place(&map.vms[&VmId(1)], CLOCK).unwrap_err().describe(&map);
        assert!(said.starts_with(reason), "{said}");
    }
}

#[test]
fn two_hosts_in_maintenance_are_not_promised_the_same_room() {
    let mut rig = crate::rules::Rig::new("abc|def|", "");
    [1, 2].into_iter().for_each(|host| rig.maintain(host, true));
    let planned = [1, 2].map(|host| evacuation(&rig.map, HostId(host))).concat();
    let leaving = String::from_iter(planned.iter().filter(|it| it.to.is_ok()).map(|it| it.name.as_str()));
    assert_eq!(Some(leaving.as_str()), rig.run(60).split('|').next_back());
}
