//! Tests of the duty to thaw a guest's file systems.

use super::*;
use holdfast_agent::{Freeze, FreezeRefusal};
use holdfast_cluster::Format;
use holdfast_types::{Duration, ProcessId};

const LIMIT: Duration = Duration::from_secs(10);
const OVERDUE: Action = Action::ReportStall(Some(VmStall::ThawOverdue));

impl Host {
    fn freeze(&mut self) -> &mut Freeze {
        self.agent.freeze(ProcessId(self.processes[0].launch.process)).expect("it was planned")
    }

    fn begin_migration(&mut self) {
        let command = migration::command(&self.map, &self.map.vms[&VM], HostId(3), CLOCK).expect("it runs");
        must_apply(&mut self.map, command);
    }
}

#[test]
fn an_unanswered_freeze_is_thawed_until_the_guest_confirms_and_is_reported_meanwhile() {
    for outcome in [Outcome::TimedOut, Outcome::NoGuestAgent, Outcome::Failed("busy".into())] {
        let mut host = Host::new();
        host.map.format = Format::V0_2;
        host.freeze().begin(at(10), LIMIT).unwrap();

        let steps = host.run(10..1000, outcome.clone());
        assert_eq!(steps.first(), Some(&(20, Action::Thaw)));
        assert!(steps.contains(&(51, OVERDUE)));
        assert_eq!(host.freeze().begin(at(999), LIMIT), Err(FreezeRefusal::Thawing));

        assert_eq!(host.run(1000..1002, Outcome::Done)[0], (1000, Action::Thaw));
        assert_eq!(host.map.vms[&VM].stall, None);
        assert_eq!(host.run(1002..1100, Outcome::Done), []);
    }
}

#[test]
fn a_freeze_ends_on_time_and_its_late_release_leaves_the_next_one_alone() {
    let mut host = Host::new();
    let first = host.freeze().begin(at(10), LIMIT).unwrap();
    assert!(host.freeze().hold(at(11), first, Duration::from_secs(2)));
    assert_eq!(host.agent.next_plan_in(at(12)), Duration::from_secs(1));
    assert_eq!(host.run(11..20, Outcome::Done), [(13, Action::Thaw)]);

    let second = host.freeze().begin(at(20), LIMIT).unwrap();
    assert!(host.freeze().hold(at(20), second, LIMIT));
    assert!(!host.freeze().release(at(21), first));
    assert_eq!(host.freeze().begin(at(21), LIMIT), Err(FreezeRefusal::Frozen));
    assert!(host.freeze().release(at(22), second));
    assert_eq!(host.run(22..40, Outcome::Done), [(22, Action::Thaw)]);
}

#[test]
fn a_migration_ends_a_freeze_and_allows_no_other() {
    let mut host = Host::new();
    let id = host.freeze().begin(at(10), LIMIT).unwrap();
    host.freeze().hold(at(10), id, LIMIT);
    host.begin_migration();
    assert_eq!(host.run(11..30, Outcome::Done), [(11, Action::Thaw)]);
    assert_eq!(host.freeze().begin(at(30), LIMIT), Err(FreezeRefusal::Migrating));
}

#[test]
fn a_guest_that_arrives_is_thawed_but_one_that_boots_is_not() {
    for arrives in [true, false] {
        let mut host = Host::new();
        let mut local = host.processes.remove(0);
        host.agent = Agent::new(if arrives { HostId(3) } else { HOST }, HostFeatures::default());
        if arrives {
            host.begin_migration();
        }
        assert_eq!(host.run(10..11, Outcome::Done), [(10, Action::Start)]);

        if let Some(process) = host.map.vms[&VM].migration.map(|target| target.process) {
            must_apply(&mut host.map, Command::Vm(VmCommand::Switch { vm: VM, process }));
            must_apply(&mut host.map, Command::Vm(VmCommand::Loaded { vm: VM, process, now: CLOCK }));
            local.launch = launch(&host.map, &HostFeatures::default(), &host.map.vms[&VM], process).into();
        }
        host.processes.push(local);
        assert_eq!(host.run(11..200, Outcome::TimedOut).contains(&(199, Action::Thaw)), arrives);
    }
}

#[test]
fn an_adopted_guest_without_an_agent_is_reported_only_if_its_thaw_was_overdue_before() {
    for stall in [None, Some(VmStall::ThawOverdue)] {
        let mut host = Host::new();
        host.map.format = Format::V0_2;
        host.map.vms.get_mut(&VM).unwrap().make_mut().stall = stall;
        host.agent = Agent::new(HOST, HostFeatures::default());
        host.run(10..200, Outcome::NoGuestAgent);
        assert_eq!(host.map.vms[&VM].stall, stall);
        assert!(host.run(200..240, Outcome::Done).iter().any(|(_, action)| *action == Action::Thaw));
    }
}

#[test]
fn a_thaw_in_progress_delays_no_other_action() {
    let mut host = Host::new();
    host.freeze().begin(at(10), LIMIT).unwrap();
    assert_eq!(host.plan(20).map(|step| step.action), Some(Action::Thaw));
    assert_eq!(host.plan(21), None);
    host.processes[0].life = Lifecycle::Paused(PauseReason::ByUs);
    assert_eq!(host.plan(22).map(|step| step.action), Some(Action::Resume));
}

#[test]
fn the_alarm_for_a_precautionary_thaw_ends_with_the_guest_agent() {
    let mut host = Host::new();
    host.map.format = Format::V0_2;
    host.agent = Agent::new(HOST, HostFeatures::default());
    host.run(10..100, Outcome::TimedOut);
    assert_eq!(host.map.vms[&VM].stall, Some(VmStall::ThawOverdue));

    host.run(100..200, Outcome::NoGuestAgent);
    assert_eq!(host.map.vms[&VM].stall, None);
    assert!(host.run(200..240, Outcome::Done).iter().any(|(_, action)| *action == Action::Thaw));
}

#[test]
fn a_reset_ends_the_alarm_for_its_own_freeze_but_not_for_a_later_one() {
    // The guest is reset while it is asked to freeze, before the thaw is overdue, or afterwards.
    for second in [15, 30, 100] {
        let mut host = Host::new();
        host.map.format = Format::V0_2;
        host.freeze().begin(at(10), LIMIT).unwrap();
        host.run(10..second, Outcome::NoGuestAgent);
        assert_eq!(host.map.vms[&VM].stall.is_some(), second == 100);

        host.processes[0].resets += 1;
        let steps = host.run(second..200, Outcome::NoGuestAgent);
        assert!(steps.iter().any(|(_, action)| *action == Action::Thaw));
        assert!(steps.iter().all(|(time, action)| *time >= 20 && *action != OVERDUE));
        assert_eq!(host.map.vms[&VM].stall, None);

        host.freeze().begin(at(200), LIMIT).unwrap();
        host.run(200..300, Outcome::NoGuestAgent);
        assert_eq!(host.map.vms[&VM].stall, Some(VmStall::ThawOverdue));
    }
}
