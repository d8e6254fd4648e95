//! Plays shutdowns of a cluster of three, with the real leader and one round per second.

use crate::common::{CLOCK, all_alive, apply_decision, at, cluster, must_apply, vms_with_copies};
use holdfast_agent::shutdown::{Activity, Facts, Participant, Timetable};
use holdfast_agent::{Action, Step};
use holdfast_cluster::{
    ClusterMap, Command, DesiredState, HostCommand, ShutdownCommand, ShutdownMemory, ShutdownOrder,
    ShutdownPhase, ShutdownReport, VmCommand, VmExitKind, apply,
};
use holdfast_director::{Leader, migration};
use holdfast_liveness::Liveness;
use holdfast_types::{Duration, HostId, ProcessId, VmId, VolumeId};
use holdfast_vm::{ExitReason, Lifecycle};
use std::collections::{BTreeMap, BTreeSet};

/// The first three VMs start in this order. Each VM runs on the host of its position in `HOMES`.
const NAMES: [&str; 4] = ["db", "app", "web", "lone"];
const HOMES: [Option<u16>; 4] = [Some(1), Some(2), Some(3), Some(1)];
const WAIT: u64 = 600;

#[derive(Default)]
struct Site {
    second: u64,
    map: ClusterMap,
    leader: Leader,
    daemons: BTreeMap<HostId, Participant>,
    files: BTreeMap<HostId, ShutdownMemory>,
    exits: BTreeMap<ProcessId, ExitReason>,
    /// The guests that ignore requests.
    deaf: &'static str,
    has_no_majority: bool,
    clients: BTreeSet<VolumeId>,
    /// The second in which each guest has ended.
    ends: BTreeMap<String, u64>,
}

impl Site {
    fn new() -> Self {
        let mut map = cluster(3, 3, 1);
        vms_with_copies(&mut map, &NAMES, 100, 2);
        for (vm, host) in (1..).map(VmId).zip(HOMES.into_iter().flatten().map(HostId)) {
            must_apply(&mut map, Command::Vm(VmCommand::Start { vm, expect: None, host, now: CLOCK }));
        }
        for id in [2, 3] {
            let before = map.vms[&VmId(id - 1)].history;
            let order = &mut map.vms.get_mut(&VmId(id)).unwrap().make_mut().start_order;
            order.after = [before].into();
            order.wait_seconds = 0;
        }
        let mut site = Self { map, ..Self::default() };
        site.boot(&[1, 2, 3]);
        site
    }

    fn boot(&mut self, hosts: &[u16]) {
        for host in hosts.iter().copied().map(HostId) {
            let memory = self.files.get(&host).cloned().unwrap_or_default();
            self.daemons.insert(host, Participant::new(at(self.second), host, memory));
        }
    }

    fn request(&mut self, host: u16, seconds: u64) {
        let length = Duration::from_secs(seconds);
        let waits_for_clients = !self.clients.is_empty();
        let order =
            ShutdownOrder { length, wait_seconds: WAIT, waits_for_clients, ..ShutdownOrder::default() };
        self.daemons.get_mut(&HostId(host)).unwrap().request(at(self.second), &self.map, order);
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.second += 1;
            Vec::from_iter(self.daemons.keys().copied()).into_iter().for_each(|host| self.round(host));
            if self.has_majority() {
                let mut seen = all_alive(&self.map);
                seen.iter_mut()
                    .filter(|(host, _)| !self.daemons.contains_key(host))
                    .for_each(|(_, it)| it.liveness = Liveness::Dead);
                self.leader.observe_map(at(self.second), &self.map);
                let decision = self.leader.decide(at(self.second), CLOCK, &self.map, &seen);
                apply_decision(&mut self.map, &decision);
            }
        }
    }

    fn has_majority(&self) -> bool {
        self.daemons.len() >= 2 && !self.has_no_majority
    }

    /// Plays one round of the daemon on `host`: it plans, its guests react, and it exchanges reports with the others.
    fn round(&mut self, host: HostId) {
        let now = at(self.second);
        let map = self.map.clone();
        let has_majority = self.has_majority();

        let here =
            || map.vms.values().filter_map(|vm| Some((vm, vm.run.filter(|run| run.host == host)?.process)));
        let life = |process| self.exits.get(&process).cloned().map_or(Lifecycle::Running, Lifecycle::Ended);
        let processes = Some(here().map(|(_, process)| (process, life(process))).collect());
        let heard = self.daemons.keys().copied().collect();
        let clients = self.clients.clone();

        let mut daemon = self.daemons.remove(&host).unwrap();
        let round = daemon.plan(
            now,
            &Facts {
                clock: CLOCK,
                map: &map,
                processes,
                heard,
                has_majority,
                is_ready: has_majority,
                clients,
            },
        );
        self.files.insert(host, daemon.memory().clone());

        // Report earlier exits to the map. End each guest that is forced off, or that is asked and does not ignore it.
        for (vm, process) in here() {
            let is_forced = round.force.contains(&process);
            let obeys_request = round.ask.contains(&process) && !self.deaf.contains(&vm.name);
            if let Some(exit) = self.exits.get(&process).filter(|_| has_majority) {
                let kind = match exit {
                    ExitReason::Stopped => VmExitKind::Stopped,
                    ExitReason::HostRestarted => VmExitKind::Lost,
                    _ => VmExitKind::ShutDown,
                };
                let mut step = Step {
                    process,
                    vm: Some(vm.id),
                    action: Action::ReportExit(kind, "".into()),
                    is_repeat: false,
                };
                daemon.explain(process, &mut step.action);
                must_apply(&mut self.map, step.command(host, CLOCK).unwrap());
            } else if is_forced || obeys_request {
                let reason = if is_forced { ExitReason::Stopped } else { ExitReason::ShutDownByGuest };
                self.exits.insert(process, reason);
                self.ends.insert(vm.name.clone(), self.second);
            }
        }

        if has_majority && let Some(command) = round.propose {
            must_apply(&mut self.map, Command::Shutdown(command));
        }

        for (id, other) in &mut self.daemons {
            if let Some(report) = daemon.report(now) {
                other.receive(now, &map, host, report);
            }
            if let Some(report) = other.report(now) {
                daemon.receive(now, &map, *id, report);
            }
        }

        // A daemon that halts is not put back, so it takes no further part.
        if daemon.activity(&map) != Activity::Halting {
            self.daemons.insert(host, daemon);
        }
    }

    fn hosts(&self) -> Vec<Option<u16>> {
        let runs =
            self.map.vms.values().map(|vm| vm.run.filter(|run| !self.exits.contains_key(&run.process)));
        runs.map(|run| run.map(|run| run.host.0)).collect()
    }

    fn assert_halts_within(&mut self, seconds: u64) {
        self.run(seconds);
        assert!(self.daemons.is_empty(), "{:?}", self.daemons);
    }

    fn assert_returns(&mut self, hosts: &[u16]) {
        self.boot(hosts);
        self.run(10);
        assert_eq!(self.hosts(), HOMES);
    }
}

#[test]
fn stages_share_the_time_and_a_stopped_vm_takes_none() {
    let mut map = Site::new().map;
    let turns = |map: &ClusterMap| {
        let table = Timetable::new(map, Duration::from_secs(325));
        [1, 3, 4]
            .map(|id| table.turn(&map.vms[&VmId(id)]))
            .map(|it| [it.ask, it.force].map(|time| time.as_millis() / 1000))
    };
    assert_eq!(turns(&map), [[200, 300], [0, 100], [0, 300]]);
    let app = map.vms.get_mut(&VmId(2)).unwrap().make_mut();
    app.run = None;
    app.wanted = DesiredState::Stopped;
    assert_eq!(turns(&map), [[0, 300]; 3]);
}

#[test]
fn guests_stop_in_reverse_order_and_return_to_their_hosts_with_or_without_a_majority() {
    for has_no_majority in [false, true] {
        let mut site = Site { has_no_majority, deaf: "app", ..Site::new() };
        site.request(2, 115);
        site.assert_halts_within(70);
        let [db, app, web, lone] = NAMES.map(|name| site.ends[name]);
        assert!(web.max(lone) < 5 && app == 60 && db >= app, "{:?}", site.ends);
        site.has_no_majority = false;
        site.assert_returns(&[1, 2, 3]);
        let forced =
            site.map.vms.values().map(|vm| vm.ended.as_ref().unwrap().ending == VmExitKind::ForcedOff);
        assert_eq!(Vec::from_iter(forced), [false, true, false, false]);
    }
}

#[test]
fn with_a_majority_no_guest_is_asked_before_the_map_has_the_order() {
    let mut site = Site::new();
    site.request(1, 300);
    site.run(1);
    assert!(!site.map.is_shut_down() && site.ends.is_empty(), "{:?}", site.ends);
    site.assert_halts_within(20);
}

#[test]
fn the_earliest_deadline_holds_although_one_daemon_restarts_and_another_dies() {
    let mut site = Site { deaf: "db app web lone", ..Site::new() };
    [(1, 300), (3, 100), (2, 200)].into_iter().for_each(|(host, seconds)| site.request(host, seconds));
    site.run(5);
    site.daemons.remove(&HostId(3));
    site.boot(&[1]);
    site.assert_halts_within(85);
    assert_eq!(site.hosts(), [None, None, Some(3), None], "nothing fails over");
}

/// After a shutdown of three hosts, the cluster waits `WAIT` seconds for host 3 before its VMs start elsewhere. The time
/// that host 1 spends alone does not count. `site.hosts()` lists the host of each of the four VMs.
#[test]
fn only_the_time_with_a_majority_ends_the_wait_for_a_host() {
    for returns in [true, false] {
        let mut site = Site::new();

        // Ask host 1 for a shutdown of at most 300 seconds.
        site.request(1, 300);
        site.assert_halts_within(15);
        let segments = site.map.segments.clone();

        site.boot(&[1]);
        site.run(2 * WAIT);
        assert_eq!(
            site.daemons[&HostId(1)].wait_left(&site.map),
            Duration::ZERO,
            "the lone host raises alarms"
        );

        // Host 2 completes a majority. Five seconds before the wait ends, no VM runs and no segment has changed.
        site.boot(&[2]);
        site.run(WAIT - 5);
        assert_eq!((site.hosts(), &site.map.segments), (vec![None; 4], &segments));

        if returns {
            site.assert_returns(&[3]);
        } else {
            site.run(10);
            assert!(
                matches!(site.hosts()[..], [Some(1), Some(2), Some(1 | 2), Some(1)]),
                "{:?}",
                site.hosts()
            );
        }
    }
}

#[test]
fn a_tie_breaker_delays_the_start_by_one_minute_at_most() {
    let mut site = Site::new();
    site.request(1, 300);
    site.assert_halts_within(15);
    site.map.hosts.get_mut(&HostId(3)).unwrap().is_tie_breaker = true;
    site.boot(&[1, 2]);
    site.run(55);
    assert!(site.map.is_shut_down());
    site.run(10);
    assert!(!site.map.is_shut_down());
}

#[test]
fn a_power_failure_in_the_middle_ends_the_order_but_not_the_wait() {
    let mut site = Site { deaf: "app", ..Site::new() };
    site.request(1, 300);
    site.run(10);
    site.daemons.clear();
    site.exits
        .extend(site.map.vms.values().filter_map(|vm| Some((vm.run?.process, ExitReason::HostRestarted))));
    site.boot(&[1, 3]);
    site.run(400);
    assert_eq!(site.hosts(), [None; 4]);
    site.assert_returns(&[2]);
}

#[test]
fn after_a_cancellation_a_guest_that_was_asked_starts_again_and_another_may_power_off() {
    let mut site = Site { deaf: "app", ..Site::new() };
    site.request(1, 300);
    site.run(10);
    must_apply(&mut site.map, Command::Shutdown(ShutdownCommand::Cancel { number: 1 }));
    site.run(400);
    site.assert_returns(&[]);
    site.exits
        .extend([1, 2].map(|id| (site.map.vms[&VmId(id)].run.unwrap().process, ExitReason::ShutDownByGuest)));
    site.run(5);
    assert_eq!(site.hosts(), [None, Some(2), Some(3), Some(1)]);
    site.request(3, 50);
    site.assert_halts_within(40);
    assert_eq!(site.map.shutdown.phase, ShutdownPhase::Halted);
    assert!(apply(&mut site.map, Command::Shutdown(ShutdownCommand::Cancel { number: 2 })).is_err());
}

#[test]
fn after_a_cancellation_a_guest_that_was_asked_starts_again_although_it_has_migrated() {
    let mut site = Site { deaf: "web", ..Site::new() };
    let vm = VmId(3);
    site.request(1, 300);
    site.run(10);
    must_apply(&mut site.map, Command::Shutdown(ShutdownCommand::Cancel { number: 1 }));

    let migrate: Command = migration::command(&site.map, &site.map.vms[&vm], HostId(2), CLOCK).unwrap();
    must_apply(&mut site.map, migrate);
    let process = site.map.vms[&vm].migration.unwrap().process;
    must_apply(&mut site.map, Command::Vm(VmCommand::Switch { vm, process }));
    must_apply(&mut site.map, Command::Vm(VmCommand::Loaded { vm, process, now: CLOCK }));

    site.exits.insert(process, ExitReason::ShutDownByGuest);
    site.run(5);
    assert!(site.map.vms[&vm].run.is_some_and(|run| run.process != process));
}

#[test]
fn a_migration_ends_at_once_and_a_client_is_served_while_there_is_time() {
    let mut site = Site { clients: [VolumeId(1)].into(), deaf: "web", ..Site::new() };
    let migrate: Command = migration::command(&site.map, &site.map.vms[&VmId(1)], HostId(2), CLOCK).unwrap();
    must_apply(&mut site.map, migrate.clone());
    site.request(1, 100);
    site.run(3);
    assert!(site.map.vms[&VmId(1)].migration.is_none() && apply(&mut site.map, migrate).is_err());
    site.run(70);
    assert_eq!((site.daemons.len(), site.hosts()), (3, vec![None; 4]));
    site.assert_halts_within(5);
}

#[test]
fn a_second_shutdown_keeps_the_copies_of_a_late_host() {
    let mut site = Site::new();
    site.request(1, 300);
    site.assert_halts_within(15);
    let segments = site.map.segments.clone();
    site.boot(&[1, 2]);
    site.run(100);
    site.request(1, 300);
    site.run(2);
    assert_eq!((site.map.shutdown.number, site.map.shutdown.phase), (2, ShutdownPhase::Halted));
    site.assert_halts_within(15);
    assert_eq!(site.map.segments, segments);
    site.assert_returns(&[1, 2, 3]);
}

#[test]
fn a_vm_without_high_availability_returns_to_its_host_in_maintenance() {
    let mut site = Site::new();
    site.map
        .vms
        .get_mut(&VmId(3))
        .unwrap()
        .make_mut()
        .spec
        .make_mut()
        .settings
        .make_mut()
        .high_availability = false;
    must_apply(
        &mut site.map,
        Command::Host(HostCommand::SetMaintenance { host: HostId(3), on: true, now: CLOCK }),
    );
    site.request(1, 300);
    site.assert_halts_within(15);
    site.assert_returns(&[1, 2, 3]);
}

#[test]
fn only_hosts_without_a_majority_follow_an_unconfirmed_order() {
    let length = Duration::from_secs(300);
    let order = ShutdownOrder { number: 1, length, is_unconfirmed: true, ..ShutdownOrder::default() };
    for has_no_majority in [false, true] {
        let mut site = Site { has_no_majority, ..Site::new() };
        site.run(1);
        let report = ShutdownReport { order: Some((order, length)), ..ShutdownReport::default() };
        site.daemons.get_mut(&HostId(1)).unwrap().request(at(1), &site.map, order);
        site.daemons.get_mut(&HostId(2)).unwrap().receive(at(1), &site.map, HostId(1), report);
        site.run(20);
        assert_eq!((site.daemons.len(), site.ends.len()), if has_no_majority { (0, 4) } else { (3, 0) });
    }
}
