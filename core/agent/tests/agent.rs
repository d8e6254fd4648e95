//! Tests of the decisions that depend on time, or on earlier steps.

#[path = "../../director/tests/all/common/mod.rs"]
mod common;
mod freeze;
mod shutdown;

use common::{CLOCK, at, cluster, must_apply, vms};
use holdfast_agent::{Action, Agent, HostFeatures, LocalProcess, Outcome, OutgoingMigration, Step, launch};
use holdfast_cluster::{ClusterMap, Command, DesiredState, Interface, VmCommand, VmExitKind, VmStall};
use holdfast_director::migration;
use holdfast_types::{HostId, VmId};
use holdfast_vm::{LaunchInterface, Lifecycle, PauseReason};
use std::sync::Arc;

const HOST: HostId = HostId(2);
const VM: VmId = VmId(1);

/// A host with one running guest.
struct Host {
    map: ClusterMap,
    agent: Agent,
    processes: Vec<LocalProcess>,
    hears_others: bool,
}

impl Host {
    fn new() -> Self {
        let mut map = cluster(3, 3, 1);
        vms(&mut map, &["a"], 400);
        // The VM's disk has one copy. Run the VM on a host without that copy, so that it may be restarted elsewhere.
        let volume = map.vms[&VM].spec.disks[0].volume;
        assert!(map.segments_of(volume).all(|segment| segment.members[0].host != HOST));
        must_apply(&mut map, Command::Vm(VmCommand::Start { vm: VM, expect: None, host: HOST, now: CLOCK }));
        let process = map.vms[&VM].run.expect("it was started").process;
        let launch = launch(&map, &HostFeatures::default(), &map.vms[&VM], process).into();
        let processes = vec![LocalProcess {
            launch,
            life: Lifecycle::Running,
            is_unresponsive: false,
            is_tpm_stalled: false,
            resets: 0,
            removals: 0,
        }];
        let mut host =
            Self { map, agent: Agent::new(HOST, HostFeatures::default()), processes, hears_others: true };
        assert!(matches!(host.run(1..3, Outcome::Done)[..], [(1, Action::Thaw), (2, Action::Grow(_))]));
        host
    }

    fn plan(&mut self, second: u64) -> Option<Step> {
        self.agent
            .plan(
                at(second),
                &self.map,
                &self.processes,
                &common::contact(3, (1..=3).filter(|_| self.hears_others)),
            )
            .pop()
    }

    /// Plans once per second. Applies reports, and ends all other steps with `outcome`.
    fn run(&mut self, seconds: std::ops::Range<u64>, outcome: Outcome) -> Vec<(u64, Action)> {
        let execute = |second| {
            let step = self.plan(second)?;
            let command = step.command(HOST, CLOCK);
            self.agent.finish(
                at(second),
                &step,
                if command.is_some() { Outcome::Done } else { outcome.clone() },
            );
            command.into_iter().for_each(|command| must_apply(&mut self.map, command));
            Some((second, step.action))
        };
        seconds.filter_map(execute).collect()
    }

    /// Creates a second VM, and makes `second` start after `first`.
    fn add_order(&mut self, first: VmId, second: VmId) {
        vms(&mut self.map, &["b"], 400);
        let history = self.map.vms[&first].history;
        self.map.vms.get_mut(&second).unwrap().make_mut().start_order.after.insert(history);
    }

    fn want(&mut self, wanted: DesiredState) {
        must_apply(&mut self.map, Command::Vm(VmCommand::SetDesiredState { vm: VM, wanted, now: CLOCK }));
    }
}

#[test]
fn a_failing_action_is_retried_with_backoff_and_delays_no_other() {
    let mut host = Host::new();
    must_apply(
        &mut host.map,
        Command::Vm(VmCommand::AddInterface {
            vm: VM,
            interface: Interface { network: "user".into(), ..Interface::default() }.into(),
        }),
    );
    let times: Vec<u64> =
        host.run(10..110, Outcome::Failed("no bridge".into())).into_iter().map(|(at, _)| at).collect();
    assert_eq!(times, [10, 11, 13, 17, 25, 41, 71, 101]);
    host.want(DesiredState::ShutDown);
    assert_eq!(host.run(110..125, Outcome::Done), [(110, Action::ShutDown), (120, Action::ShutDown)]);
}

#[test]
fn each_removal_of_a_device_is_followed_by_a_search_until_one_succeeds() {
    let mut host = Host::new();
    host.processes[0].removals = 1;
    assert_eq!(host.run(10..11, Outcome::TimedOut), [(10, Action::FindReleased(1))]);
    assert_eq!(host.run(11..20, Outcome::Done), [(11, Action::FindReleased(1))]);
    host.processes[0].removals = 2;
    assert_eq!(host.run(20..30, Outcome::Done), [(20, Action::FindReleased(2))]);
}

#[test]
fn a_stop_waits_for_no_other_action_and_is_not_undone_by_a_start() {
    let mut host = Host::new();
    host.want(DesiredState::ShutDown);
    assert_eq!(host.plan(10).map(|step| step.action), Some(Action::ShutDown));
    host.want(DesiredState::Stopped);
    host.want(DesiredState::Running);
    assert_eq!(host.plan(11).map(|step| step.action), Some(Action::Stop));
    assert_eq!(host.plan(12), None);
}

#[test]
fn a_process_that_cannot_start_is_reported_and_not_started_again() {
    let mut host = Host::new();
    host.agent = Agent::new(HOST, HostFeatures::default());
    host.processes = Vec::new();
    let refused = Action::ReportExit(VmExitKind::Refused, "no firmware".into());
    assert_eq!(host.run(10..20, Outcome::Failed("no firmware".into())), [(10, Action::Start), (11, refused)]);
}

#[test]
fn a_guest_with_a_full_disk_is_reported_once_retried_and_gets_its_clock_set() {
    let mut host = Host::new();
    host.processes[0].life = Lifecycle::Paused(PauseReason::IoError);
    let stalled = Action::ReportStall(Some(VmStall::DiskError));
    assert_eq!(
        host.run(10..25, Outcome::Done),
        [(10, Action::RetryDisk), (11, stalled), (20, Action::RetryDisk)]
    );
    host.processes[0].life = Lifecycle::Running;
    assert_eq!(host.run(25..60, Outcome::Done), [(25, Action::SetClock), (29, Action::ReportStall(None))]);
}

#[test]
fn an_adapter_without_a_backend_is_reported_until_the_guest_releases_it() {
    let mut host = Host::new();
    let reports = |host: &mut Host, seconds| {
        let steps = host.run(seconds, Outcome::TimedOut).into_iter();
        Vec::from_iter(steps.filter(|(_, action)| matches!(action, Action::ReportStall(_))).map(|it| it.1))
    };

    let lost = LaunchInterface { is_unplugging: true, ..LaunchInterface::default() };
    Arc::make_mut(&mut host.processes[0].launch).interfaces.push(lost);
    assert_eq!(reports(&mut host, 10..20).first(), Some(&Action::ReportStall(Some(VmStall::Disconnected))));

    Arc::make_mut(&mut host.processes[0].launch).interfaces.pop();
    host.map.vms.get_mut(&VM).expect("it exists").make_mut().stall = Some(VmStall::Disconnected);
    assert_eq!(reports(&mut host, 100..110).first(), Some(&Action::ReportStall(None)));
}

#[test]
fn an_isolated_host_holds_its_guest_although_qemu_does_not_confirm_the_pause() {
    let mut host = Host::new();
    let process = host.map.vms[&VM].run.expect("it runs").process;
    host.hears_others = false;
    assert_eq!(host.run(10..20, Outcome::TimedOut), [(13, Action::Pause)]);
    assert!(host.agent.holds_paused(process));
    let again = host.plan(23).expect("the request is repeated");
    assert!(again.is_repeat, "it is not logged again");
    host.agent.finish(at(23), &again, Outcome::TimedOut);
    host.hears_others = true;
    host.processes[0].life = Lifecycle::Paused(PauseReason::ByUs);
    assert_eq!(host.run(24..25, Outcome::Done), [(24, Action::Resume)]);
    assert!(!host.agent.holds_paused(process));
    host.processes[0].life = Lifecycle::Running;
    assert_eq!(host.run(25..40, Outcome::Done), [(25, Action::SetClock)]);
}

#[test]
fn a_short_pause_leaves_the_clock_alone() {
    let mut host = Host::new();
    host.processes[0].life = Lifecycle::Paused(PauseReason::Outgoing);
    assert_eq!(host.run(10..11, Outcome::Done), [(10, Action::Resume)]);
    host.processes[0].life = Lifecycle::Running;
    assert_eq!(host.run(11..20, Outcome::Done), []);
}

#[test]
fn a_migration_fences_nothing_before_its_handover() {
    let mut host = Host::new();
    let command = migration::command(&host.map, &host.map.vms[&VM], HostId(3), CLOCK).expect("it runs");
    must_apply(&mut host.map, command);
    let task = host.map.vms[&VM].migration.expect("it has begun").task;
    let migration = OutgoingMigration::of_task(&host.map, task).expect("it is the task's");
    assert_eq!(migration.fences(&host.map), None, "the target does not own the disks yet");
}

#[test]
fn a_lease_ends_without_its_daemon_unless_its_vm_is_pinned_and_heartbeats_do_not_revive_it() {
    let Host { mut map, .. } = Host::new();
    let mut leases = holdfast_agent::Leases::new(HOST);
    let contact = common::contact(3, 1..=3);
    let process = map.vms[&VM].run.expect("it runs").process;
    leases.grant(at(0), &map);
    assert_eq!((leases.renew(at(1), &map, &contact), leases.end(process)), (false, Some(at(8))));
    assert_eq!((leases.renew(at(8), &map, &contact), leases.end(process)), (true, None));
    map.vms.get_mut(&VM).expect("the VM").make_mut().settings_mut().high_availability = false;
    leases.grant(at(9), &map);
    leases.renew(at(9), &map, &contact);
    assert!(leases.end(process) > Some(at(1_000_000)));
}

#[test]
fn a_predecessor_is_ready_a_while_after_its_guest_agent_has_answered() {
    let mut host = Host::new();
    let vm = host.map.vms.get_mut(&VM).unwrap().make_mut();
    vm.start_order.ready = holdfast_cluster::Readiness::Agent;
    vm.start_order.ready_delay_seconds = 20;
    assert_eq!(host.run(3..5, Outcome::Done), [], "nothing starts after it");
    host.add_order(VM, VmId(2));
    assert_eq!(host.run(5..50, Outcome::TimedOut).pop(), Some((49, Action::PingAgent)));
    let ready = Action::ReportReady(host.map.hosts[&HOST].incarnation);
    assert_eq!(host.run(50..90, Outcome::Done), [(50, Action::PingAgent), (70, ready)]);
}

#[test]
fn a_new_daemon_leaves_the_start_of_a_vm_with_predecessors_to_the_leader() {
    let mut host = Host::new();
    host.add_order(VmId(2), VM);
    host.agent = Agent::new(HOST, HostFeatures::default());
    host.processes = Vec::new();
    assert!(matches!(host.run(3..9, Outcome::Done)[..], [(3, Action::ReportExit(VmExitKind::Stopped, _))]));
    must_apply(&mut host.map, Command::Vm(VmCommand::Start { vm: VM, expect: None, host: HOST, now: CLOCK }));
    assert_eq!(host.run(9..10, Outcome::Done), [(9, Action::Start)]);
}
