//! Tests that no host is overfilled, and that no request leaves a VM without a host. A host holds four VMs of the usual size.

use crate::common::{CLOCK, at, must_apply};
use crate::rules::{Rig, only_on};
use holdfast_cluster::*;
use holdfast_director::HostIndex;
use holdfast_director::fit::{Demand, NoRoom, check_fit};
use holdfast_director::ha::{predict_failover, vms_without_capacity};
use holdfast_director::migration::command;
use holdfast_director::outlook::blocked_restarts;
use holdfast_director::vms::{PendingReason, VmScheduler};
use holdfast_types::HostId;

impl Rig {
    fn change(&mut self, name: char, patch: VmSettingsPatch) {
        let change = VmCommand::Change { vm: self.vm(name).id, change: VmChange::from(patch).into() };
        must_apply(&mut self.map, Command::Vm(change));
    }

    pub fn resize(&mut self, name: char, mib: u64) {
        self.change(name, VmSettingsPatch { memory: Some(mib << 20), ..Default::default() });
    }

    pub fn end(&mut self, name: char, ending: VmExitKind) {
        let vm = self.vm(name).id;
        let VmRun { process, host, .. } = self.vm(name).run.unwrap();
        let ended = VmExit { ending, host, at: CLOCK, ..VmExit::default() }.into();
        must_apply(&mut self.map, Command::Vm(VmCommand::Ended { vm, process, ended }));
    }

    /// Ends the VM's process with the last of several crashes. The fifth delays the start by 40 s, and the ninth by 5 minutes.
    pub fn crash(&mut self, name: char, crashes: u32) {
        self.end(name, VmExitKind::Crashed);
        let id = self.vm(name).id;
        self.map.vms.get_mut(&id).unwrap().make_mut().ended.as_mut().unwrap().crashes = crashes;
    }

    pub fn want(&mut self, name: char, wanted: DesiredState) {
        let vm = self.vm(name).id;
        must_apply(&mut self.map, Command::Vm(VmCommand::SetDesiredState { vm, wanted, now: CLOCK }));
    }

    /// Returns the current and the pending memory, in MiB.
    fn memory(&self, name: char) -> (u32, Option<u32>) {
        let vm = self.vm(name);
        (vm.spec.settings.memory_mib(), vm.pending_config.as_ref().map(VmSettings::memory_mib))
    }
}

#[test]
fn a_pinned_vm_waits_until_its_host_has_the_memory() {
    let mut rig = Rig::new("abcd||", "e").rule(only_on(&[1]), "e", true);
    rig.settings('a').high_availability = false;
    rig.end('a', VmExitKind::ShutDown);
    assert_eq!(rig.run(10), "bcde||");

    rig.want('a', DesiredState::Running);
    assert_eq!(rig.run(10), "bcde||");
    let place = HostIndex::new(&rig.map).place(rig.vm('a'), CLOCK);
    assert!(matches!(place, Err(PendingReason::HostFull { .. })), "{place:?}");

    rig.end('b', VmExitKind::ShutDown);
    assert_eq!(rig.run(10), "acde||");
}

#[test]
fn a_pinned_vm_gets_its_host_before_a_vm_that_has_a_choice() {
    let mut rig = Rig::new("a|bcde|", "").rule(only_on(&[2]), "a", false);
    rig.settings('e').high_availability = false;
    rig.end('a', VmExitKind::Lost);
    rig.end('e', VmExitKind::Lost);
    assert_eq!(rig.run(10), "|bcde|a");
}

#[test]
fn the_later_of_two_simultaneous_placements_cannot_overfill_a_host() {
    type Placement = fn(&Rig) -> Command;
    let migrate_a: Placement = |rig| command(&rig.map, rig.vm('a'), HostId(3), CLOCK).unwrap();
    let migrate_b: Placement = |rig| command(&rig.map, rig.vm('b'), HostId(3), CLOCK).unwrap();
    let start: Placement =
        |rig| Command::Vm(VmCommand::Start { vm: rig.vm('c').id, expect: None, host: HostId(3), now: CLOCK });

    for (layout, format, is_refused) in
        [("a|b|xyz", Format::V0_2, true), ("a|b|xy", Format::V0_2, false), ("a|b|xyz", Format::FIRST, false)]
    {
        for placements in [[migrate_a, migrate_b], [migrate_a, start], [start, migrate_a]] {
            let mut rig = Rig::new(layout, "c");
            rig.map.format = format;
            let [first, second] = placements.map(|plan| plan(&rig));
            must_apply(&mut rig.map, first);
            match apply(&mut rig.map, second) {
                Ok(_) if !is_refused => {}
                Err(CommandError::MemoryTaken { .. }) if is_refused => {}
                other => panic!("{layout} in {format:?}: {other:?}"),
            }
        }
    }
}

#[test]
fn a_restart_is_refused_exactly_if_a_vm_would_stay_off() {
    type Cause = fn(&mut Rig);
    let cases: [(&str, Cause, Option<&str>); 7] = [
        ("a", |_| (), None),
        ("a", |rig| rig.resize('a', 400), None),
        ("a", |rig| rig.resize('a', 600), Some("of memory free")),
        ("ab", |rig| "ab".chars().for_each(|name| rig.resize(name, 400)), Some("of memory free")),
        ("a", |rig| rig.maintain(1, true), Some("is in maintenance")),
        ("a", |rig| rig.try_rule(only_on(&[2]), "a", true).unwrap(), Some("strict rule")),
        ("d", |rig| rig.settings('d').high_availability = false, None),
    ];
    for (names, cause, expected) in cases {
        let mut rig = Rig::new("abc|defg|hijk", "");
        rig.map.format = Format::V0_2;
        cause(&mut rig);
        let vms = Vec::from_iter(names.chars().map(|name| rig.vm(name)));
        match (check_fit(&rig.map, Demand::Restart(&vms), CLOCK), expected) {
            (Ok(()), None) => {}
            (Err(NoRoom::StaysOff { reason, .. }), Some(text))
                if reason.describe(&rig.map).contains(text) => {}
            other => panic!("{names}: {other:?}"),
        }

        for name in names.chars() {
            let vm = rig.vm(name).id;
            must_apply(&mut rig.map, Command::Vm(VmCommand::Restart { vm }));
            rig.end(name, VmExitKind::ShutDown);
        }
        rig.run(10);
        assert_eq!(names.chars().all(|name| rig.vm(name).run.is_some()), expected.is_none(), "{expected:?}");
    }
}

#[test]
fn new_settings_must_keep_the_failover_capacity() {
    type Change = fn(&mut VmSettings);
    let cases: [(&str, Change, bool); 6] = [
        ("a|bc|de", |it| it.memory = 400 << 20, true),
        ("a|bc|de", |it| it.memory = 800 << 20, false),
        ("ab|cd|ef", |it| it.memory = 1000 << 20, false),
        ("a|bc|de", |it| it.tpm = true, false),
        ("abcd|efgh|ijkl", |it| it.memory = 100 << 20, true),
        ("abcd|efgh|ijkl", |it| it.priority = 5, true),
    ];
    for (layout, change, fits) in cases {
        let rig = Rig::new(layout, "");
        let mut settings = rig.vm('a').settings_at_start().clone();
        change(&mut settings);
        let verdict = check_fit(&rig.map, Demand::Settings(rig.vm('a'), &settings), CLOCK);
        assert_eq!(verdict.is_ok(), fits, "{layout}: {settings:?}");
    }
}

#[test]
fn a_failover_leaves_added_memory_pending() {
    let mut rig = Rig::new("a|bc|de", "");
    rig.map.format = Format::V0_2;
    rig.resize('a', 800);
    rig.dead = vec![1];
    assert_eq!((rig.run(60).as_str(), rig.memory('a')), ("|bc|ade", (190, Some(800))));

    let obstacle = HostIndex::new(&rig.map).obstacle_to_failover(rig.vm('a'), CLOCK);
    assert!(!obstacle.is_some_and(|why| why.contains("memory")));
}

#[test]
fn added_memory_outlasts_failures_and_arrives_with_a_stop() {
    for ending in [VmExitKind::Crashed, VmExitKind::Lost, VmExitKind::WithCluster] {
        let mut rig = Rig::new("abcd|efgh|ijkl", "");
        rig.map.format = Format::V0_2;
        rig.resize('a', 800);
        rig.end('a', ending);
        rig.change('a', VmSettingsPatch { cpus: Some(2), ..Default::default() });
        assert_eq!((rig.run(10).as_str(), rig.memory('a')), ("abcd|efgh|ijkl", (190, Some(800))));
        assert_eq!(rig.vm('a').spec.settings.cpus, 2);

        rig.end('a', ending);
        rig.want('a', DesiredState::Stopped);
        assert_eq!(rig.memory('a'), (800, None));
    }
}

#[test]
fn balancing_leaves_a_crashed_vm_its_room() {
    let mut rig = Rig::new("a|bcde|fghi", "");
    rig.settings('a').memory = 1000 << 20;
    rig.order(PlacementCommand::SetAutomatic { on: true });
    rig.crash('a', 9);
    assert_eq!(rig.run(400), "a|bcde|fghi");
}

#[test]
fn an_evacuation_takes_neither_the_memory_nor_the_only_allowed_host_of_a_waiting_vm() {
    type Exit = fn(&mut Rig);
    let restart: Exit = |rig| {
        let vm = rig.vm('b').id;
        must_apply(&mut rig.map, Command::Vm(VmCommand::Restart { vm }));
        rig.end('b', VmExitKind::ShutDown);
    };
    let crash: Exit = |rig| rig.crash('b', 5);
    for exit in [restart, crash] {
        for (layout, is_apart) in [("a|bcde|wxyz", false), ("a|b|wxyz", true)] {
            let mut rig = Rig::new(layout, "");
            if is_apart {
                rig = rig.rule(RuleKind::Apart, "ab", true);
            }
            rig.maintain(1, true);

            exit(&mut rig);
            assert_eq!(rig.run(60), layout);
        }
    }
}

#[test]
fn an_evacuation_leaves_room_for_a_failover_that_is_not_due_yet() {
    let mut rig = Rig::new("a|b|wxy", "");
    rig.maintain(1, true);
    rig.dead = vec![2];
    assert_eq!(rig.run(60), "a||bwxy");
}

#[test]
fn the_mover_does_not_ban_a_crashed_vm_from_its_host() {
    let mut rig = Rig::new("a|b|wxyz", "").rule(RuleKind::Apart, "ab", true).rule(only_on(&[2]), "a", false);
    rig.settings('b').high_availability = false;
    rig.crash('b', 9);
    assert_eq!(rig.run(400), "a|b|wxyz");
}

#[test]
fn the_room_of_a_crashed_vm_is_no_failover_capacity() {
    let mut rig = Rig::new("a|bcde|wxyz", "");
    rig.crash('b', 5);

    let restarts = predict_failover(&rig.map, &[1, 2, 3].map(HostId), HostId(1), CLOCK);
    assert!(restarts.iter().any(|it| it.name == "a" && it.to.is_err()), "{restarts:?}");
    assert!(vms_without_capacity(&rig.map, CLOCK).any(|(_, it)| it.name == "a"));
}

/// Returns a full cluster in which the pinned VM `a` waits for the first host.
fn with_pending_vm(format: Format) -> Rig {
    let mut rig = Rig::new("abcd|fghi|jklm", "e");
    rig.map.format = format;
    rig.settings('a').high_availability = false;
    rig.end('a', VmExitKind::ShutDown);
    rig.run(10);
    rig.want('a', DesiredState::Running);
    rig
}

#[test]
fn a_pending_vm_does_not_get_the_room_of_a_vm_that_has_failed() {
    for format in [Format::V0_2, Format::KNOWN] {
        for (ending, crashes) in [(VmExitKind::Lost, 0), (VmExitKind::Crashed, 1), (VmExitKind::Crashed, 5)] {
            let mut rig = with_pending_vm(format);
            rig.end('b', ending);
            let id = rig.vm('b').id;
            rig.map.vms.get_mut(&id).unwrap().make_mut().ended.as_mut().unwrap().crashes = crashes;

            assert_eq!(rig.run(60), "bcde|fghi|jklm", "{ending:?} {crashes} in {format}");
        }
    }
}

#[test]
fn a_pending_vm_names_the_vm_that_keeps_its_room() {
    let mut rig = with_pending_vm(Format::V0_2);
    rig.crash('b', 5);

    let hosts = HostIndex::with_waiting_placed(&rig.map);
    assert_eq!(
        hosts.place(rig.vm('a'), CLOCK),
        Err(PendingReason::RoomKept { host: HostId(1), name: "b".into() })
    );
    assert!(matches!(hosts.place(rig.vm('b'), CLOCK), Err(PendingReason::Backoff { .. })));
    assert!(hosts.can_take(rig.vm('f'), HostId(1)).is_err());
}

#[test]
fn a_waiting_member_of_a_group_needs_room_on_the_target_but_no_migration() {
    let mut rig = Rig::new("ab|xyz|", "").rule(RuleKind::Together, "ab", true);
    rig.crash('b', 5);

    let hosts = HostIndex::with_waiting_placed(&rig.map);
    assert_eq!([2, 3].map(|host| hosts.can_take(rig.vm('a'), HostId(host)).is_ok()), [false, true]);
    assert!(hosts.followers(rig.vm('a'), HostId(3)).is_empty());
}

#[test]
fn a_member_of_a_group_is_starting_only_while_nothing_delays_it() {
    let is_starting = |rig: &Rig| {
        let hosts = HostIndex::with_waiting_placed(&rig.map);
        hosts.starting_companion(rig.vm('a'), CLOCK).is_some()
    };
    let group = |layout, waiting| Rig::new(layout, waiting).rule(RuleKind::Together, "ab", true);
    assert!(is_starting(&group("a||", "b")));
    assert!(!is_starting(&group("axyz||", "b")), "it has no room");

    let mut rig = group("ab||", "");
    assert!(!is_starting(&rig), "it runs");
    rig.crash('b', 5);
    assert!(!is_starting(&rig), "it waits after its crashes");
}

#[test]
fn a_vm_keeps_its_room_while_its_rollback_runs() {
    for (task, expected) in [(Some(TaskId(1)), "bcde|fghi|jklm"), (None, "acde|fghi|jklm")] {
        let mut rig = with_pending_vm(Format::V0_2);
        assert_eq!(check_fit(&rig.map, Demand::Restart(&[rig.vm('b')]), CLOCK), Ok(()));
        rig.end('b', VmExitKind::Stopped);

        let mut rolling = rig.map.clone();
        rolling
            .rollbacks
            .insert(rig.vm('b').spec.disks[0].volume, Rollback { task, ..Rollback::default() }.into());
        for start in VmScheduler::default().plan(at(0), CLOCK, &rolling) {
            must_apply(&mut rig.map, Command::Batch(vec![start.command]));
        }
        assert_eq!(rig.run(10), expected);
    }
}

#[test]
fn the_pending_memory_of_other_vms_counts() {
    for (grown, fits) in [("", true), ("bc", false)] {
        let mut rig = Rig::new("a|b|c", "");
        rig.map.format = Format::V0_2;
        grown.chars().for_each(|name| rig.resize(name, 700));

        let settings = VmSettings { memory: 700 << 20, ..rig.vm('a').settings_at_start().clone() };
        let disk = NewDisk {
            name: "new".into(),
            size: 1 << 20,
            copies: 1,
            pool: "default".into(),
            ..NewDisk::default()
        };
        let spec = VmSpec::sized(1, 700).into();
        let new = NewVm { name: "new".into(), uuid: 1, spec, disks: vec![disk.into()], ..NewVm::default() };
        for demand in [Demand::Settings(rig.vm('a'), &settings), Demand::New(&new)] {
            assert_eq!(check_fit(&rig.map, demand, CLOCK).is_ok(), fits, "{demand:?}");
        }
    }
}

#[test]
fn a_failure_during_a_restart_leaves_added_memory_pending() {
    for (ending, mib) in [(VmExitKind::ShutDown, 400), (VmExitKind::Crashed, 190), (VmExitKind::Lost, 190)] {
        let mut rig = Rig::new("a||", "");
        rig.map.format = Format::V0_2;
        rig.resize('a', 400);
        let vm = rig.vm('a').id;
        must_apply(&mut rig.map, Command::Vm(VmCommand::Restart { vm }));

        rig.end('a', ending);
        assert_eq!(rig.memory('a').0, mib, "{ending:?}");
    }
}

/// Returns a cluster in which `a` waits for its guest, and then needs a whole host.
fn with_growing_restart(layout: &str, waiting: &str) -> Rig {
    let mut rig = Rig::new(layout, waiting);
    rig.map.format = Format::V0_2;
    rig.resize('a', 1000);
    let vm = rig.vm('a').id;
    must_apply(&mut rig.map, Command::Vm(VmCommand::Restart { vm }));
    rig
}

#[test]
fn a_waiting_restart_keeps_its_room_except_against_failovers_and_higher_priorities() {
    type Rival = fn(&mut Rig);
    let cases: [(&str, &str, Rival, &str); 6] = [
        ("a|bcde|fghi", "z", |_| (), "a|bcde|fghi"),
        ("a|bcde|fghi", "z", |rig| rig.settings('z').priority += 1, "az|bcde|fghi"),
        ("a|b|wxyz", "", |rig| rig.maintain(2, true), "a|b|wxyz"),
        ("a|b|wxyz", "", |rig| rig.try_rule(only_on(&[1]), "b", false).unwrap(), "a|b|wxyz"),
        ("a|b|wxyz", "", |rig| rig.dead = vec![2], "ab||wxyz"),
        ("ab||wxyz", "", |rig| rig.try_rule(only_on(&[2]), "w", false).unwrap(), "ab||wxyz"),
    ];
    for (layout, waiting, rival, expected) in cases {
        let mut rig = with_growing_restart(layout, waiting);
        rival(&mut rig);
        assert_eq!(rig.run(400), expected);
    }
}

#[test]
fn a_waiting_restart_is_named_by_those_that_it_keeps_off_and_gets_its_room() {
    let mut rig = with_growing_restart("a|bcde|fghi", "z");
    let kept = PendingReason::RoomKept { host: HostId(1), name: "a".into() };
    assert_eq!(HostIndex::with_waiting_placed(&rig.map).place(rig.vm('z'), CLOCK), Err(kept.clone()));

    rig.resize('b', 500);
    let second = check_fit(&rig.map, Demand::Restart(&[rig.vm('b')]), CLOCK);
    assert_eq!(second, Err(NoRoom::StaysOff { name: "b".into(), reason: kept }));

    rig.end('a', VmExitKind::ShutDown);
    assert_eq!((rig.run(10).as_str(), rig.memory('a')), ("a|bcde|fghi", (1000, None)));
}

#[test]
fn a_refused_restart_names_the_pending_vm_that_would_take_its_room() {
    let mut rig = Rig::new("abcd|efgh|ijkl", "z");
    rig.map.format = Format::V0_2;
    rig.settings('z').priority += 1;

    let verdict = check_fit(&rig.map, Demand::Restart(&[rig.vm('a')]), CLOCK);
    let Err(NoRoom::StaysOff { reason, .. }) = verdict else { panic!("{verdict:?}") };
    assert!(reason.describe(&rig.map).starts_with("z waits for a host"), "{reason:?}");
}

#[test]
fn a_strict_group_that_must_move_keeps_its_room_until_its_last_guest_has_ended() {
    let mut rig = Rig::new("ab|cd|efgh", "z").rule(RuleKind::Together, "ab", true);
    rig.map.format = Format::V0_2;
    for name in ['a', 'b'] {
        let vm = rig.vm(name).id;
        must_apply(&mut rig.map, Command::Vm(VmCommand::Restart { vm }));
    }
    rig.maintain(1, true);
    assert_eq!(rig.run(10), "ab|cd|efgh");

    rig.end('a', VmExitKind::ShutDown);
    assert_eq!(rig.run(10), "b|cd|efgh");

    rig.end('b', VmExitKind::ShutDown);
    assert_eq!(rig.run(10), "|abcd|efgh");
}

#[test]
fn a_start_yields_to_the_sum_of_the_rooms_that_have_at_least_its_priority() {
    for (raised, expected) in [("", "ab|cdef|ghij"), ("abz", "ab|cdef|ghij"), ("bz", "abz|cdef|ghij")] {
        let mut rig = Rig::new("ab|cdef|ghij", "z");
        rig.map.format = Format::V0_2;
        raised.chars().for_each(|name| rig.settings(name).priority += 1);
        for name in ['a', 'b'] {
            rig.resize(name, 450);
            let vm = rig.vm(name).id;
            must_apply(&mut rig.map, Command::Vm(VmCommand::Restart { vm }));
        }
        assert_eq!(rig.run(10), expected, "{raised}");
    }
}

#[test]
fn a_member_that_outgrows_its_host_during_the_restart_of_its_strict_group_causes_a_warning() {
    let mut rig = Rig::new("abcd||", "").rule(RuleKind::Together, "ab", true);
    rig.map.format = Format::V0_2;
    for name in "ab".chars() {
        let vm = rig.vm(name).id;
        must_apply(&mut rig.map, Command::Vm(VmCommand::Restart { vm }));
    }
    assert!(blocked_restarts(&rig.map).is_empty());

    rig.resize('b', 400);
    assert_eq!(Vec::from_iter(blocked_restarts(&rig.map).into_keys()), [rig.vm('b').id]);
}

#[test]
fn a_strict_group_restarts_only_if_no_member_depends_on_the_exit_of_another() {
    let cases = [
        ("abc||", [190, 400], true, true),
        ("abcd||", [190, 400], true, false),
        ("abcd||", [400, 190], true, false),
        ("abcd||", [190, 400], false, true),
        ("abc||", [400, 400], true, false),
        ("abc||", [100, 600], true, false),
    ];
    for (layout, sizes, is_strict, fits) in cases {
        for order in ["ab", "ba"] {
            let mut rig = Rig::new(layout, "").rule(RuleKind::Together, "ab", is_strict);
            rig.map.format = Format::V0_2;
            "ab".chars().zip(sizes).for_each(|(name, mib)| rig.resize(name, mib));

            let vms = Vec::from_iter(order.chars().map(|name| rig.vm(name)));
            let verdict = check_fit(&rig.map, Demand::Restart(&vms), CLOCK);
            assert_eq!(verdict.is_ok(), fits, "{layout} {sizes:?} {order}: {verdict:?}");
            if !fits {
                continue;
            }

            for name in order.chars() {
                let vm = rig.vm(name).id;
                must_apply(&mut rig.map, Command::Vm(VmCommand::Restart { vm }));
            }
            for name in order.chars() {
                rig.end(name, VmExitKind::ShutDown);
                assert!(rig.run(10).contains(name), "{layout} {sizes:?} {order}");
            }
        }
    }
}
