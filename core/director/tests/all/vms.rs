//! Tests for VM placement and failover.

use crate::common::{CLOCK, TERMS, all_alive, apply_decision, at, cluster, must_apply, vms, vms_with_copies};
use holdfast_cluster::*;
use holdfast_director::HostIndex;
use holdfast_director::{DecisionOutcome, Leader};
use holdfast_liveness::Liveness;
use holdfast_types::*;

fn starts(outcome: &DecisionOutcome) -> Vec<(&str, u16, Option<u16>)> {
    outcome.started.iter().map(|s| (s.name.as_str(), s.host.0, s.failed_host.map(|n| n.0))).collect()
}

/// Four VMs of 400 MiB start on three hosts that have room for two each. The first VM's host goes down at second 2, and
/// its VMs start elsewhere ten seconds later. `starts` lists each VM's name, its new host and its failed host.
#[test]
fn vms_start_where_memory_is_free_and_fail_over_after_the_timeout() {
    let mut map = cluster(3, 3, 3);
    vms_with_copies(&mut map, &["a", "b", "c", "d"], 400, 3);
    let mut leader = Leader::new(TERMS);
    leader.observe_map(at(0), &map);
    let seen = all_alive(&map);

    let decision = leader.decide(at(1), CLOCK, &map, &seen);
    let outcome = apply_decision(&mut map, &decision);
    let hosts: Vec<u16> = starts(&outcome).iter().map(|(_, host, _)| *host).collect();
    assert_eq!(hosts.len(), 4);
    assert!(
        (1..=3).all(|host| hosts.iter().filter(|n| **n == host).count() <= 2),
        "two fit a host: {hosts:?}"
    );

    let home = hosts[0];
    let down = Command::Host(HostCommand::Down {
        host: HostId(home),
        incarnation: map.hosts[&HostId(home)].incarnation,
    });
    must_apply(&mut map, down);
    leader.observe_map(at(2), &map);
    let mut seen = seen;
    seen.get_mut(&HostId(home)).expect("it was seen").liveness = Liveness::Dead;

    let early = leader.decide(at(2 + 9), CLOCK, &map, &seen);
    assert_eq!(early.starts, [], "a host may come back");

    let decision = leader.decide(at(2 + 10), CLOCK, &map, &seen);
    let outcome = apply_decision(&mut map, &decision);
    assert!(!outcome.started.is_empty());
    assert!(
        starts(&outcome).iter().all(|(_, host, gone)| *host != home && *gone == Some(home)),
        "{outcome:?}"
    );
}

#[test]
fn the_vms_of_a_deliberately_stopped_daemon_fail_over_after_60_seconds() {
    let mut map = cluster(3, 3, 3);
    vms(&mut map, &["a"], 400);
    let host = HostId(2);
    must_apply(&mut map, Command::Vm(VmCommand::Start { vm: VmId(1), expect: None, host, now: CLOCK }));
    let mut leader = Leader::new(TERMS);
    let incarnation = map.hosts[&host].incarnation;
    must_apply(&mut map, Command::Host(HostCommand::Stopping { host, incarnation }));
    leader.observe_map(at(0), &map);
    // The time that the daemon takes to hand over its segments does not count.
    must_apply(&mut map, Command::Host(HostCommand::Down { host, incarnation }));
    leader.observe_map(at(5), &map);
    let mut seen = all_alive(&map);
    seen.get_mut(&host).expect("it was seen").liveness = Liveness::Dead;
    assert_eq!(leader.decide(Time(at(5 + 60).0 - 1), CLOCK, &map, &seen).starts, []);
    let decision = leader.decide(at(5 + 60), CLOCK, &map, &seen);
    let outcome = apply_decision(&mut map, &decision);
    assert!(matches!(starts(&outcome)[..], [("a", 1 | 3, Some(2))]), "{outcome:?}");
}

#[test]
fn a_host_that_returns_late_keeps_the_vms_that_no_other_host_has_taken() {
    let mut map = cluster(3, 3, 3);
    vms(&mut map, &["a"], 400);
    let host = HostId(2);
    must_apply(&mut map, Command::Vm(VmCommand::Start { vm: VmId(1), expect: None, host, now: CLOCK }));
    let run = map.vms[&VmId(1)].run;
    let incarnation = map.hosts[&host].incarnation;
    must_apply(&mut map, Command::Host(HostCommand::Down { host, incarnation }));
    let mut leader = Leader::new(TERMS);
    leader.observe_map(at(0), &map);
    let decision = leader.decide(at(100), CLOCK, &map, &all_alive(&map));
    apply_decision(&mut map, &decision);
    assert_eq!((map.hosts[&host].state, map.vms[&VmId(1)].run), (HostState::Up, run));
}

/// A VM crashes nine times, each time in the second of its start. The first restart is immediate. The pause then doubles
/// from 5 seconds, up to a limit of 300.
#[test]
fn a_vm_that_crashes_at_once_waits_longer_each_time_and_says_so() {
    let mut map = cluster(3, 3, 3);
    vms(&mut map, &["a"], 400);

    let mut clock = 10_000;
    let mut pauses = Vec::new();
    for _ in 0..9 {
        let waited = clock;
        while HostIndex::new(&map).place(&map.vms[&VmId(1)], UnixSeconds(clock)).is_err() {
            clock += 1;
        }
        pauses.push(clock - waited);

        let now = UnixSeconds(clock);
        must_apply(
            &mut map,
            Command::Vm(VmCommand::Start { vm: VmId(1), expect: None, host: HostId(1), now }),
        );
        let process = map.vms[&VmId(1)].run.expect("it was started").process;
        let ended = VmExit { ending: VmExitKind::Crashed, at: now, ..VmExit::default() };
        must_apply(&mut map, Command::Vm(VmCommand::Ended { vm: VmId(1), process, ended: ended.into() }));
    }

    assert_eq!(pauses, [0, 0, 5, 10, 20, 40, 80, 160, 300]);

    let said = HostIndex::new(&map)
        .place(&map.vms[&VmId(1)], UnixSeconds(clock))
        .expect_err("it waits")
        .describe(&map);
    assert!(said.starts_with("it exited 9 times"), "{said}");
}

#[test]
fn starts_and_crashes_that_a_wrong_clock_dated_next_year_delay_no_vm() {
    let mut map = cluster(1, 1, 1);
    vms(&mut map, &["a", "b", "c", "d", "e"], 100);
    let now = UnixSeconds(CLOCK.0 + 365 * 86_400);
    let start = |vm| Command::Vm(VmCommand::Start { vm: VmId(vm), expect: None, host: HostId(1), now });
    (1..=4).for_each(|vm| must_apply(&mut map, start(vm)));
    for _ in 0..3 {
        must_apply(&mut map, start(5));
        let process = map.vms[&VmId(5)].run.expect("it was started").process;
        let ended = VmExit { ending: VmExitKind::Crashed, at: now, ..VmExit::default() };
        must_apply(&mut map, Command::Vm(VmCommand::Ended { vm: VmId(5), process, ended: ended.into() }));
    }
    let mut leader = Leader::new(TERMS);
    leader.observe_map(at(0), &map);
    let decision = leader.decide(at(1), CLOCK, &map, &all_alive(&map));
    assert_eq!(starts(&apply_decision(&mut map, &decision)), [("e", 1, None)]);
}

#[test]
fn a_vm_that_fits_no_host_is_pending_with_a_reason() {
    let mut map = cluster(3, 3, 3);
    vms(&mut map, &["a"], 1200);
    let said = |map: &ClusterMap| {
        HostIndex::new(map).place(&map.vms[&VmId(1)], CLOCK).expect_err("it waits").describe(map)
    };
    assert_eq!(said(&map), "no host has 1340 MiB of memory free for it and its QEMU");

    let mut dark = map.clone();
    dark.hosts.values_mut().for_each(|host| host.state = HostState::Down);
    assert_eq!(said(&dark), "no host that could run it is up");

    for host in 1..=3 {
        let facts = HostCapabilities {
            lacks: "QEMU is not installed".into(),
            memory_mib: 4000,
            ..HostCapabilities::default()
        };
        must_apply(
            &mut map,
            Command::Host(HostCommand::SetCapabilities { host: HostId(host), facts: facts.into() }),
        );
    }
    assert_eq!(said(&map), "no host can run virtual machines: QEMU is not installed");
}

/// At first no host has a TPM emulator or UEFI firmware. `report` gives a host the emulator, and the firmware too if its
/// second argument is true.
#[test]
fn a_vm_waits_for_a_host_with_its_tpm_emulator_and_its_firmware() {
    let mut map = cluster(3, 3, 3);
    vms(&mut map, &["a"], 100);
    let mut vm = Vm::clone(&map.vms[&VmId(1)]);
    vm.spec.make_mut().settings.make_mut().tpm = true;

    let said = HostIndex::new(&map).place(&vm, CLOCK).expect_err("it waits").describe(&map);
    assert!(said.ends_with("apt-get install swtpm"), "{said}");

    let facts = HostCapabilities {
        tpm: true,
        cpus: 4,
        memory_mib: 2600,
        qemu: "7.2".into(),
        ..HostCapabilities::default()
    };
    let report = |host, uefi| {
        let facts = HostCapabilities { uefi, ..facts.clone() }.into();
        Command::Host(HostCommand::SetCapabilities { host: HostId(host), facts })
    };
    must_apply(&mut map, report(2, false));
    assert_eq!(HostIndex::new(&map).place(&vm, CLOCK).ok(), Some(HostId(2)));

    let settings = vm.spec.make_mut().settings.make_mut();
    settings.uefi = true;
    settings.secure_boot = true;
    must_apply(&mut map, report(1, false));
    must_apply(&mut map, report(3, false));
    let said = HostIndex::new(&map).place(&vm, CLOCK).expect_err("it waits").describe(&map);
    assert!(said.ends_with("apt-get install ovmf"), "{said}");

    must_apply(&mut map, report(3, true));
    assert_eq!(HostIndex::new(&map).place(&vm, CLOCK).ok(), Some(HostId(3)));
}

/// `facts` describes a host by its networks, its error for the network lan, and its memory in MiB. `tell` reports them for
/// one host, and tries to place a VM that needs lan and 400 MiB, or 532 MiB with its QEMU.
#[test]
fn a_vm_starts_only_where_its_network_is_and_says_why_it_waits() {
    let mut map = cluster(3, 3, 3);
    vms(&mut map, &[], 0);
    let network = Network { name: "lan".into(), bridge: "br0".into(), ..Network::default() };
    must_apply(&mut map, Command::Network(NetworkCommand::Create(network.into())));
    let interfaces = vec![Interface { network: "lan".into(), ..Interface::default() }.into()];
    let vm = Vm { spec: VmSpec { interfaces, ..VmSpec::sized(1, 400) }.into(), ..Vm::default() };

    let lan = map.networks["lan"].id;
    let facts = |networks: &[u64], why: &str, memory_mib| {
        let network_errors = [(lan, why.to_owned())].into_iter().filter(|_| !why.is_empty()).collect();
        HostCapabilities {
            memory_mib,
            networks: networks.into(),
            network_errors,
            ..HostCapabilities::default()
        }
    };

    let mut tell = |host, facts: HostCapabilities| {
        must_apply(
            &mut map,
            Command::Host(HostCommand::SetCapabilities { host: HostId(host), facts: facts.into() }),
        );
        HostIndex::new(&map).place(&vm, CLOCK).map_err(|waits| waits.describe(&map))
    };

    assert_eq!(
        tell(1, facts(&[], "eth0 has an address", 9000)),
        Err("no host has network lan: on n1 eth0 has an address".into())
    );
    assert_eq!(tell(2, facts(&[lan], "", 2600)), Ok(HostId(2)), "although others have more room");
    assert_eq!(
        tell(2, facts(&[lan], "", 100)),
        Err("no host with its networks has 532 MiB of memory free for it and its QEMU".into())
    );
}

/// A task on host 2 is creating an image. A start with a new boot nonce shows that the daemon has restarted, so the leader
/// fails the task, which deletes the unfinished image.
#[test]
fn a_task_ends_when_its_daemon_restarts() {
    let mut map = cluster(3, 3, 3);
    let disk = NewDisk {
        name: "image-i".into(),
        size: 1 << 20,
        copies: 1,
        pool: "default".into(),
        ..NewDisk::default()
    };
    let task = NewTask {
        description: "make image i".into(),
        host: HostId(2),
        run: map.hosts[&HostId(2)].incarnation,
        ..NewTask::default()
    };
    must_apply(
        &mut map,
        Command::Image(ImageCommand::Create(
            NewImage { name: "i".into(), disk: disk.into(), task: task.into(), ..NewImage::default() }.into(),
        )),
    );

    let mut leader = Leader::new(TERMS);
    let seen = all_alive(&map);
    assert_eq!(leader.decide(at(1), CLOCK, &map, &seen).commands, []);

    must_apply(
        &mut map,
        Command::Host(HostCommand::Started { host: HostId(2), boot_nonce: 99, address: "10.0.0.2".into() }),
    );
    let seen = all_alive(&map);
    let decision = leader.decide(at(2), CLOCK, &map, &seen);
    apply_decision(&mut map, &decision);

    assert!(map.images.is_empty(), "the unfinished image remains: {:?}", map.tasks);
    for task in map.tasks.values() {
        assert!(task.error.as_ref().is_some_and(|error| error.contains("n2 stopped")), "{task:?}");
    }
}

fn change_host(map: &mut ClusterMap, host: u16, change: impl FnOnce(&mut HostCapabilities)) {
    let mut facts = map.capabilities(HostId(host)).expect("the host has reported").clone();
    change(facts.make_mut());
    must_apply(map, Command::Host(HostCommand::SetCapabilities { host: HostId(host), facts }));
}

fn place(map: &ClusterMap) -> Result<u16, String> {
    HostIndex::new(map).place(&map.vms[&VmId(1)], CLOCK).map(|host| host.0).map_err(|why| why.describe(map))
}

#[test]
fn a_host_keeps_memory_for_itself_and_each_qemu() {
    let usable = |memory_mib| usable_mib(&HostCapabilities { memory_mib, ..Default::default() });
    assert_eq!([2048, 16_384, 100_000].map(usable), [1024, 14_336, 90_000]);
    assert_eq!([512, 65_536].map(needed_mib), [645, 66_319]);
}

#[test]
fn a_host_without_kvm_starts_no_vm_if_another_has_it() {
    let mut map = cluster(2, 2, 1);
    vms(&mut map, &["a"], 400);
    change_host(&mut map, 1, |host| host.memory_mib = 90_000);
    change_host(&mut map, 2, |host| host.kvm = true);
    assert_eq!(place(&map), Ok(2));
    change_host(&mut map, 2, |host| host.memory_mib = 100);
    assert_eq!(place(&map), Err("no host with KVM has 532 MiB of memory free for it and its QEMU".into()));
    must_apply(
        &mut map,
        Command::Host(HostCommand::SetMaintenance { host: HostId(2), on: true, now: CLOCK }),
    );
    assert_eq!(place(&map), Err("no host with KVM can take it, and n1 would have to emulate it".into()));
    change_host(&mut map, 2, |host| host.kvm = false);
    assert_eq!(place(&map), Ok(1), "a cluster without any KVM emulates");
}

/// `restart_with` installs a version of QEMU, changes the VM and restarts it. It returns the version of the VM's virtual
/// hardware, or the reason why the VM cannot start.
#[test]
fn only_a_windows_guest_keeps_its_hardware_until_it_is_upgraded() {
    let mut map = cluster(1, 1, 1);
    vms(&mut map, &["a"], 400);
    let restart_with = |map: &mut ClusterMap, qemu: &str, change: VmChange| {
        change_host(map, 1, |host| host.qemu = qemu.into());
        must_apply(map, Command::Vm(VmCommand::Change { vm: VmId(1), change: change.into() }));
        place(map)?;
        let expect = map.vms[&VmId(1)].run.map(|run| run.process);
        must_apply(map, Command::Vm(VmCommand::Start { vm: VmId(1), expect, host: HostId(1), now: CLOCK }));
        Ok::<_, String>(map.vms[&VmId(1)].hardware.clone().expect("the VM has started"))
    };

    let none = VmChange::default;
    assert_eq!(restart_with(&mut map, "7.2.22", none()), Ok("7.2".into()));
    assert_eq!(restart_with(&mut map, "8.2.0", none()), Ok("8.2".into()));

    // As a Windows guest, the VM keeps version 8.2 on a newer QEMU, and cannot start on an older one.
    assert_eq!(
        restart_with(
            &mut map,
            "10.0.2",
            VmSettingsPatch { windows: Some(true), ..Default::default() }.into()
        ),
        Ok("8.2".into())
    );
    assert!(restart_with(&mut map, "7.2.22", none()).is_err_and(|why| why.contains("hardware of QEMU 8.2")));

    assert_eq!(
        restart_with(&mut map, "10.0.2", VmChange { upgrade_hardware: true, ..none() }),
        Ok("10.0".into())
    );
    assert_eq!(restart_with(&mut map, "11.0.0", none()), Ok("10.0".into()));
}

#[test]
fn a_vm_that_is_cut_off_with_its_disk_gets_a_successor_only_after_its_lease() {
    let mut map = cluster(3, 3, 1);
    vms_with_copies(&mut map, &["a"], 400, 3);
    must_apply(
        &mut map,
        Command::Vm(VmCommand::Start { vm: VmId(1), expect: None, host: HostId(1), now: CLOCK }),
    );
    let mut scheduler = holdfast_director::vms::VmScheduler::default();
    let incarnation = map.hosts[&HostId(1)].incarnation;
    for host in [1, 2].map(HostId) {
        must_apply(&mut map, Command::Host(HostCommand::Down { host, incarnation }));
    }
    scheduler.observe_map(at(0), &map);
    assert_eq!(scheduler.plan(at(60), CLOCK, &map), []);
    must_apply(&mut map, Command::Host(HostCommand::Up { host: HostId(2), incarnation }));
    scheduler.observe_map(at(60), &map);
    assert_eq!([69, 70].map(|second| scheduler.plan(at(second), CLOCK, &map).len()), [0, 1]);
}

#[test]
fn a_disk_error_keeps_only_a_vm_with_pvscsi_from_migrating() {
    use holdfast_cluster::{DiskBus, Vm, VmDisk, VmSpec, VmStall};
    use holdfast_director::migration::check_can_leave;
    for bus in DiskBus::ALL {
        let spec = VmSpec { disks: vec![VmDisk { bus, ..VmDisk::default() }.into()], ..VmSpec::default() };
        let vm = Vm { spec: spec.into(), ..Vm::default() };
        assert_eq!(check_can_leave(&vm), Ok(()));
        let paused = Vm { stall: Some(VmStall::DiskError), ..vm };
        assert_eq!(check_can_leave(&paused).is_err(), bus == DiskBus::Pvscsi);
    }
}
