//! Tests of the start order, with the leader and the map. The simulator adds the agents and random faults.

use crate::common::{CLOCK, TERMS, all_alive, apply_decision, at, cluster, must_apply, vms_with_copies};
use holdfast_cluster::*;
use holdfast_director::{HostObservation, Leader};
use holdfast_liveness::Liveness;
use holdfast_types::*;
use std::ops::Range;

const DB: VmId = VmId(1);
const APP: VmId = VmId(2);
const WEB: VmId = VmId(3);

fn start_after(vm: VmId, after: &[VmId]) -> Command {
    let after = Some(after.iter().copied().collect());
    let start_order = StartOrderChange { after, wait_seconds: Some(60), ..Default::default() }.into();
    Command::Vm(VmCommand::Change { vm, change: VmChange { start_order, ..VmChange::default() }.into() })
}

/// Three VMs that start one after the other.
struct Chain {
    map: ClusterMap,
    leader: Leader,
    /// A host that has sent no heartbeat to the leader, but is not declared dead yet.
    unheard: Option<HostId>,
}

impl Chain {
    fn new() -> Self {
        let mut map = cluster(3, 3, 3);
        // Each host has memory for only one VM.
        vms_with_copies(&mut map, &["db", "app", "web"], 1000, 3);
        must_apply(&mut map, start_after(APP, &[DB]));
        must_apply(&mut map, start_after(WEB, &[APP]));
        Self { map, leader: Leader::new(TERMS), unheard: None }
    }

    /// Decides once per second, with a wall clock that jumps by a month each time. Describes the starts.
    fn run(&mut self, seconds: Range<u64>) -> Vec<String> {
        let mut starts = Vec::new();
        for second in seconds {
            let mut seen = all_alive(&self.map);
            seen.extend(
                self.unheard.map(|host| (host, HostObservation::new(Liveness::Alive, ProcessIncarnation(0)))),
            );
            let clock = UnixSeconds(CLOCK.0 + second % 2 * 30 * 86_400);
            let decision = self.leader.decide(at(second), clock, &self.map, &seen);
            for start in apply_decision(&mut self.map, &decision).started {
                let missed = start.waited.iter().flat_map(|it| &it.unready);
                starts
                    .push(missed.fold(format!("{second} {}", start.name), |all, it| all + " without " + it));
            }
            self.leader.observe_map(at(second), &self.map);
        }
        starts
    }

    fn report_ready(&mut self, vm: VmId) {
        let (process, daemon) = self.map.readiness_stamp(self.map.vms[&vm].run.unwrap()).unwrap();
        must_apply(&mut self.map, Command::Vm(VmCommand::Ready { vm, process, daemon }));
    }

    fn lose(&mut self, vm: VmId) {
        let VmRun { process, host, .. } = self.map.vms[&vm].run.unwrap();
        let ended = VmExit { ending: VmExitKind::Lost, host, ..VmExit::default() }.into();
        must_apply(&mut self.map, Command::Vm(VmCommand::Ended { vm, process, ended }));
    }
}

#[test]
fn readiness_from_before_a_power_cut_does_not_count() {
    let mut chain = Chain::new();
    assert_eq!(chain.run(0..10), ["0 db"]);
    chain.report_ready(DB);
    assert_eq!(chain.run(10..11), ["10 app"]);
    let host = chain.map.vms[&DB].run.unwrap().host;
    chain.lose(APP);
    chain.unheard = Some(host);
    assert!(chain.map.is_ready(&chain.map.vms[&DB]));
    assert_eq!(chain.run(11..20), [""; 0], "the database's host has not returned");
    must_apply(
        &mut chain.map,
        Command::Host(HostCommand::Started { host, boot_nonce: 77, address: "a".into() }),
    );
    chain.unheard = None;
    assert_eq!(chain.run(20..30), [""; 0], "its new daemon has not looked at the process");
    chain.lose(DB);
    assert_eq!(chain.run(30..40), ["30 db"]);
    chain.report_ready(DB);
    assert_eq!(chain.run(40..50), ["40 app"]);
}

#[test]
fn the_limits_of_a_chain_pass_one_after_the_other() {
    let mut chain = Chain::new();
    assert_eq!(chain.run(0..200), ["0 db", "61 app without db", "121 web without app"]);
    assert_eq!(chain.map.vms[&APP].start_progress.started_before, Some([DB].into()));
    chain.report_ready(DB);
    assert_eq!(chain.map.vms[&APP].start_progress.started_before, Some([].into()));
}

#[test]
fn a_wait_ends_although_the_daemons_and_the_predecessor_restart_again_and_again() {
    let mut chain = Chain::new();
    for _ in 0..12 {
        assert!(chain.map.vms[&APP].run.is_none());
        chain.leader = Leader::new(TERMS);
        chain.run(0..7);
        chain.lose(DB);
    }
    assert!(chain.map.vms[&APP].run.is_some());
}

#[test]
fn a_wait_without_a_host_begins_anew_but_only_once() {
    let mut chain = Chain::new();
    let mut run = |on, seconds| {
        for host in (1..=3).map(HostId) {
            must_apply(&mut chain.map, Command::Host(HostCommand::SetMaintenance { host, on, now: CLOCK }));
        }
        chain.run(seconds)
    };
    assert_eq!(run(true, 0..200), [""; 0]);
    assert_eq!(run(false, 200..220), ["200 db"]);
    assert_eq!(run(true, 220..240), [""; 0]);
    assert_eq!(run(false, 240..280), ["261 app without db"]);
}

#[test]
fn after_a_shutdown_a_vm_that_was_pending_displaces_none_that_ran() {
    let mut chain = Chain { map: cluster(3, 3, 3), ..Chain::new() };
    vms_with_copies(&mut chain.map, &["pending", "a", "b", "c"], 1000, 3);
    for (vm, host) in (2..).map(VmId).zip((1..=3).map(HostId)) {
        must_apply(&mut chain.map, Command::Vm(VmCommand::Start { vm, expect: None, host, now: CLOCK }));
        let process = chain.map.vms[&vm].run.unwrap().process;
        let ended = VmExit { ending: VmExitKind::WithCluster, host, ..VmExit::default() }.into();
        must_apply(&mut chain.map, Command::Vm(VmCommand::Ended { vm, process, ended }));
    }
    assert_eq!(chain.run(0..10), ["0 a", "0 b", "0 c"]);
}

#[test]
fn nothing_waits_for_a_vm_that_is_switched_off() {
    let mut chain = Chain::new();
    let wanted = DesiredState::Stopped;
    must_apply(&mut chain.map, Command::Vm(VmCommand::SetDesiredState { vm: DB, wanted, now: CLOCK }));
    assert_eq!(chain.run(0..10), ["0 app"]);
}

#[test]
fn a_waiting_vm_keeps_its_room() {
    let mut chain = Chain::new();
    vms_with_copies(&mut chain.map, &["test"], 1000, 3);
    assert_eq!(chain.run(0..10), ["0 db"]);
}

#[test]
fn a_cycle_is_refused_and_does_not_return_from_the_bin() {
    let mut map = Chain::new().map;
    let cycle = CommandError::StartCycle { name: "db".into(), other: "web".into() };
    assert_eq!(apply(&mut map, start_after(DB, &[WEB])), Err(cycle));
    assert_eq!(
        apply(&mut map, start_after(DB, &[DB])),
        Err(CommandError::StartsAfterItself { name: "db".into() })
    );
    let mut stages_after_the_bin = |meanwhile| {
        must_apply(&mut map, Command::Bin(BinCommand::Add { subject: Subject::Vm(APP), now: CLOCK }));
        must_apply(&mut map, meanwhile);
        let entry = *map.bin.keys().next().unwrap();
        must_apply(&mut map, Command::Bin(BinCommand::Restore { entry, name: "new".into(), identity: None }));
        StartGraph::new(&map).stages()
    };
    assert_eq!(stages_after_the_bin(start_after(DB, &[])), [(APP, 1), (WEB, 2)].into());
    assert_eq!(stages_after_the_bin(start_after(DB, &[WEB])), [(WEB, 1), (DB, 2)].into());
}
