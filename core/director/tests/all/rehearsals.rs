//! Tests when rehearsals begin and give way, and what they prove.

use crate::common::*;
use crate::protection::{DAY, HOUR};
use holdfast_cluster::*;
use holdfast_director::rehearsals::{BOOT_BYTES, BootFacts, give_way, judge};
use holdfast_director::{Leader, ha};
use holdfast_types::{SegmentId, VmId};

/// Lets a new leader decide. Returns the ID of the VM whose backup is then being rehearsed, if any.
fn decide(map: &mut ClusterMap) -> Option<u64> {
    let decision = Leader::new(TERMS).decide(at(0), CLOCK, map, &all_alive(map));
    apply_decision(map, &decision);
    Some(map.running_rehearsal()?.work.rehearsal()?.original.0)
}

fn step(map: &mut ClusterMap, command: RehearsalCommand) {
    must_apply(map, Command::Backup(BackupCommand::Rehearsal(command)));
}

/// Returns three hosts with room for one VM each. Two run VMs, and the third has the unfilled copy of the first.
///
/// The copy is the temporary VM of a test restore, whose task is returned too. The first VM has the longest possible name.
fn rehearsing() -> (ClusterMap, TaskId) {
    let mut map = cluster(3, 3, 1);
    vms_with_copies(&mut map, &[&"a".repeat(MAX_NAME_CHARS), "b"], 1000, 3);
    map.backup_targets.entry("nas".into()).or_default();

    let retention = Retention { last: 1, ..Retention::default() };
    let policy = BackupPolicy {
        target: "nas".into(),
        schedule: Schedule { every_seconds: DAY, retention, ..Schedule::default() }.into(),
        all_vms_except: Some([].into()),
        rehearsal: Some(RehearsalPlan { every_seconds: 7 * DAY, wait_seconds: 60 }),
        ..BackupPolicy::default()
    };
    must_apply(
        &mut map,
        Command::Backup(BackupCommand::SetPolicy { name: "p".into(), policy: policy.into(), is_new: true }),
    );
    assert_eq!([decide(&mut map), decide(&mut map)], [None; 2], "there is no backup yet");

    for subject in [1, 2].map(|id| Subject::Vm(VmId(id))) {
        let backup = StoredBackup { target: "nas".into(), ..StoredBackup::default() }.into();
        must_apply(&mut map, Command::Backup(BackupCommand::Stored { subject, backup, plans: vec![] }));
    }

    // With a backup of each VM, the leader begins with VM 1.
    assert_eq!(decide(&mut map), Some(1));
    let task = TaskId(map.last_task);
    let name = rehearsal_name(&map.vms[&VmId(1)].name, task);

    let disk = NewDisk {
        name: name.clone(),
        size: 1 << 20,
        copies: 3,
        pool: "default".into(),
        ..NewDisk::default()
    };
    let spec = VmSpec { interfaces: vec![interface().into()], ..VmSpec::sized(1, 1000) }.into();
    let new = NewVm { name, uuid: 7, spec, disks: vec![disk.into()], ..NewVm::default() }.into();
    step(&mut map, RehearsalCommand::Create { task, new, positions: vec![Some(0)], hardware: None });
    (map, task)
}

fn booting() -> (ClusterMap, TaskId) {
    let (mut map, task) = rehearsing();
    step(&mut map, RehearsalCommand::Boot { task, now: CLOCK });
    assert_eq!(decide(&mut map), Some(1));
    (map, task)
}

fn interface() -> Interface {
    Interface { network: USER_NETWORK.into(), ..Interface::default() }
}

fn assert_postponed(map: &ClusterMap, words: &str) {
    let records = &map.backup_state(Subject::Vm(VmId(1)), "nas").expect("a state").rehearsals;
    assert!(
        records.last.is_none() && records.postponed.as_ref().is_some_and(|it| it.1.contains(words)),
        "{records:?}"
    );
    assert!(map.bin.is_empty() && map.vms.values().all(|vm| !vm.is_temporary));
    assert_eq!(map.volumes.len(), map.vms.len() + 1);
}

#[test]
fn the_copy_has_no_network_no_policy_and_no_claim_to_its_memory() {
    let (mut map, task) = booting();
    let copy = map.rehearsal_copy(task).expect("a copy").clone();
    assert!(copy.run.is_some() && copy.is_temporary && copy.spec.interfaces.is_empty());
    let add = Command::Vm(VmCommand::AddInterface { vm: copy.id, interface: interface().into() });
    assert!(matches!(apply(&mut map, add), Err(CommandError::VmIsRehearsal { .. })));
    assert_eq!(map.backup_subjects().filter(|it| matches!(it, Subject::Vm(_))).count(), 2);
    assert!(map.standalone_subjects().into_iter().eq([crate::protection::DEMO]));
    assert_eq!(ha::vms_without_capacity(&map, CLOCK).count(), 0);
    vms(&mut map, &["c"], 1000);
    assert_eq!(decide(&mut map), None);
    assert!(map.vms.values().all(|vm| vm.run.is_some()));
    assert_postponed(&map, "no room");
    assert_eq!(decide(&mut map), None, "no host has room for the next one");
}

#[test]
fn a_rehearsal_gives_way_to_a_failover_and_ends_with_its_host() {
    for (vm, words) in [(2, "failed host"), (3, "stopped while running")] {
        let (mut map, _) = booting();
        let lost = map.vms[&VmId(vm)].run.expect("it runs").host;
        let mut leader = Leader::new(TERMS);
        let mut seen = all_alive(&map);
        seen.remove(&lost);
        map.hosts
            .entry(lost)
            .and_modify(|host| (host.state, host.is_confirmed_off) = (HostState::Down, true));
        let decision = leader.decide(at(0), CLOCK, &map, &seen);
        apply_decision(&mut map, &decision);
        assert_postponed(&map, words);
        assert!(map.vms.values().all(|vm| vm.run.is_some_and(|run| run.host != lost)));
    }
}

#[test]
fn a_rehearsal_leaves_more_space_than_other_jobs() {
    let (mut map, task) = rehearsing();
    let disk = map.disks.values().next().expect("a disk").clone();
    let mut need = SpaceNeed::default();
    let volume = map.vms[&VmId(3)].spec.disks[0].volume;
    need.add(SegmentId { volume, index: 0 }, disk.size / 10 * 9);
    assert_eq!(map.check_space(&need), Ok(()));
    must_apply(&mut map, Command::Task(TaskCommand::ClaimSpace { task, need }));
    assert_postponed(&map, "% of disk");

    let (mut map, _) = booting();
    set_used(&mut map, disk.id, disk.size / 10 * 9);
    decide(&mut map);
    assert_postponed(&map, "% of disk");
}

/// The test restore of VM 1 is cancelled at hour 0, and retried an hour later. That of VM 2 fails at hour 0, and is
/// repeated after a day. After a success, the next one follows in a week (168 hours). `begun` has the hour and the VM of
/// each.
#[test]
fn vms_take_turns_and_the_outcome_decides_the_pause() {
    let (mut map, task) = rehearsing();
    must_apply(
        &mut map,
        Command::Task(TaskCommand::End { task, error: Some("cancelled".into()), now: CLOCK }),
    );
    assert_postponed(&map, "cancelled");

    let mut begun = Vec::new();
    for hour in 0..8 * 24 {
        map.uptime = Uptime(hour * HOUR);
        while let Some(vm) = decide(&mut map) {
            begun.push((hour, vm));

            let task = TaskId(map.last_task);
            let ended = map.moment(CLOCK);
            let verdict = if hour == 0 { BootVerdict::Failed("no".into()) } else { BootVerdict::Booted };
            let result = Rehearsal {
                task,
                ended,
                content: ended,
                verdict,
                restore_seconds: 1,
                boot_seconds: 1,
                picture_on: None,
            };

            step(&mut map, RehearsalCommand::Record(result.into()));
            must_apply(&mut map, Command::Task(TaskCommand::End { task, error: None, now: CLOCK }));
        }
    }

    assert_eq!(begun, [(0, 2), (1, 1), (24, 2), (169, 1)]);
}

#[test]
fn a_verdict_claims_no_more_than_was_seen() {
    let order =
        Rehearsing { original: VmId(1), content: Moment::default(), wait_seconds: 60, had_agent: false };
    let copy = Vm { wanted: DesiredState::Running, ..Vm::default() };
    let ended = |ending| Vm { ended: Some(VmExit { ending, ..VmExit::default() }), ..copy.clone() };
    let late = BootFacts { run_seconds: 60, read_bytes: BOOT_BYTES, ..BootFacts::default() };
    let early = BootFacts { run_seconds: 59, ..late };
    assert_eq!(judge(&order, Some(&copy), early), Ok(None));
    assert_eq!(
        judge(&order, Some(&copy), BootFacts { agent_answers: true, ..early }),
        Ok(Some(BootVerdict::Booted))
    );
    assert_eq!(judge(&order, Some(&copy), late), Ok(Some(BootVerdict::Unconfirmed)));
    assert!(judge(&order, Some(&ended(VmExitKind::Stopped)), late).is_err());
    for (order, copy, facts) in [
        (order, &copy, BootFacts { read_bytes: 512, ..late }),
        (order, &copy, BootFacts { original_agent_answers: true, ..late }),
        (Rehearsing { had_agent: true, ..order }, &copy, late),
        (order, &ended(VmExitKind::Panicked), early),
    ] {
        assert!(matches!(judge(&order, Some(copy), facts), Ok(Some(BootVerdict::Failed(_)))), "{facts:?}");
    }
}

#[test]
fn a_rehearsal_gives_its_space_to_a_task_that_lacks_it() {
    let (mut map, task) = rehearsing();
    let size = map.disks.values().next().expect("a disk").size;
    let other = TaskId(99);
    let [own, small, large] = [(3, 6), (2, 1), (2, 6)].map(|(vm, tenths)| {
        let mut need = SpaceNeed::default();
        let volume = map.vms[&VmId(vm)].spec.disks[0].volume;
        need.add(SegmentId { volume, index: 0 }, size / 10 * tenths);
        need
    });
    must_apply(&mut map, Command::Task(TaskCommand::ClaimSpace { task, need: own }));
    assert_eq!([give_way(&map, other, &small, CLOCK), give_way(&map, task, &large, CLOCK)], [None, None]);
    let postpone = give_way(&map, other, &large, CLOCK).expect("the rehearsal is in the way");
    step(&mut map, postpone);
    assert_postponed(&map, "task 99 needs its space");
    assert_eq!(map.check_space(&large), Ok(()));
}
