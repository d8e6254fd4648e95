//! Checks that a failover never restarts a running guest too early, and that the operators are told when a guest stands
//! still.

use super::host::Host;
use super::{Cluster, TICK};
use crate::failure::{Checker, Failure};
use holdfast_alarm::{AlarmChange, AlarmRegistry, Code, Debouncer, MessageKind, Severity, due_messages};
use holdfast_cluster::{ClusterMap, DesiredState, StartGraph, Vm, VmRun};
use holdfast_director::vms::PlannedStart;
use holdfast_health::{Health, HealthFacts, SegmentHealth, health, problems};
use holdfast_types::{Duration, HostId, Time, VmId};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// Time without a majority that counts as an outage. After an outage, the wait for absent hosts begins again.
const OUTAGE: Duration = Duration::from_secs(3);
/// Interval between two evaluations of the cluster's health.
pub(super) const HEALTH_INTERVAL: Duration = Duration::from_secs(5);
/// Time after which a guest that stands still must show in the cluster's health.
const SHOWN_WITHIN: Duration = Duration::from_secs(45);
/// Time after which a critical alarm must have led to a message.
const SENT_WITHIN_SECONDS: u64 = 60;

/// Measures how long each host has been marked as down while the cluster had a majority.
#[derive(Default)]
pub(super) struct Patience {
    down_for: BTreeMap<HostId, Duration>,
    had_majority: Time,
    /// The time for which each host has stayed away since the majority returned.
    awaited_for: BTreeMap<HostId, Duration>,
}

impl Patience {
    /// Counts a tick with a majority.
    pub fn tick(&mut self, now: Time, map: &ClusterMap, hosts: &BTreeMap<HostId, Host>) {
        if now.since(std::mem::replace(&mut self.had_majority, now)) >= OUTAGE {
            self.awaited_for = hosts.keys().map(|host| (*host, Duration::ZERO)).collect();
        }
        self.awaited_for.retain(|host, _| !hosts[host].has_control);
        self.awaited_for.values_mut().for_each(|time| time.0 += TICK.0);
        for host in map.hosts.values() {
            let time = self.down_for.entry(host.id).or_default();
            time.0 = if host.state.is_responsive() { 0 } else { time.0 + TICK.0 };
        }
    }

    pub fn check(
        &self,
        start: &PlannedStart,
        map: &ClusterMap,
        hosts: &BTreeMap<HostId, Host>,
    ) -> Result<(), Failure> {
        let Some(run) = map.vm_named(&start.name).and_then(|vm| vm.run) else { return Ok(()) };
        let is_alive = hosts[&run.host].processes.get(&run.process).is_some_and(|qemu| qemu.life.is_alive());
        let down_for = self.down_for[&run.host];
        let waited = self.awaited_for.get(&run.host).map_or(down_for, |awaited| down_for.min(*awaited));
        if is_alive && waited < map.takeover_time() && !map.is_expelled(run.host) {
            let detail = format!("{} leaves host {} after {waited:?} with a majority", start.name, run.host);
            return Err(Failure::new(Checker::Patience, detail));
        }
        Ok(())
    }
}

/// The leader's alarms, and what the operators have heard of them.
#[derive(Default)]
pub(super) struct Operators {
    debouncer: Debouncer,
    registry: AlarmRegistry,
    /// The codes of the critical alarms that the operators were notified of, and that they still believe to be open.
    heard: BTreeMap<u64, Code>,
    /// For each VM whose guest stands still: since when, in which process, and under which daemon.
    suffering: BTreeMap<VmId, (Time, Option<VmRun>, Option<Time>)>,
    /// Number of evaluations in which each critical alarm was open and unknown to the operators.
    unheard: BTreeMap<u64, u64>,
}

impl Operators {
    /// Notes which guests stand still. Without a majority, the hosts raise their own alarm, which is not simulated.
    pub fn observe(&mut self, cluster: &Cluster, hosts: &BTreeMap<HostId, Host>) {
        let first = hosts.values().find(|host| host.has_control && host.daemon.is_some());
        for vm in cluster.map.vms.values() {
            let host = vm.run.map(|run| &hosts[&run.host]).or(first);
            let daemon =
                host.filter(|host| host.has_control).and_then(|host| Some(host.daemon.as_ref()?.since));
            let is_served = first.is_none()
                || vm.wanted != DesiredState::Running
                || cluster.checks.written_at(vm.id) == Some(cluster.now)
                || cluster.map.is_shut_down()
                || StartGraph::new(&cluster.map).is_waiting(vm);
            let known =
                self.suffering.remove(&vm.id).filter(|(_, run, since)| (*run, *since) == (vm.run, daemon));
            self.suffering
                .extend((!is_served).then(|| (vm.id, known.unwrap_or((cluster.now, vm.run, daemon)))));
        }
    }

    /// Evaluates the cluster's health and sends the due messages, as a leader does.
    pub fn evaluate(&mut self, cluster: &mut Cluster, hosts: &BTreeMap<HostId, Host>) -> Result<(), Failure> {
        let map = &cluster.map;
        let now = cluster.clock();
        let heard = hosts.iter().filter(|(_, host)| host.has_control);
        let found = problems(&HealthFacts {
            now,
            // No segment is ever activated here.
            segments: Cow::Owned(SegmentHealth::new(&ClusterMap::default())),
            clients: heard
                .filter_map(|(host_id, host)| Some((*host_id, host.daemon.as_ref()?.clients.clone())))
                .collect(),
            ..HealthFacts::from_map(map, HostId(1))
        });
        cluster.check_problems_of_order(&found)?;

        // A VM that has stood still for too long must show as a critical problem.
        let is_shown =
            health(&found) != Health::Healthy && found.iter().any(|it| it.severity == Severity::Critical);
        let has_suffered = |vm: &Vm| {
            self.suffering.get(&vm.id).is_some_and(|(since, ..)| cluster.now >= *since + SHOWN_WITHIN)
        };
        if let Some(vm) = map.vms.values().find(|vm| !is_shown && has_suffered(vm)) {
            return Err(Failure::new(
                Checker::Told,
                format!("{} stands still, and the problems are {found:?}", vm.name),
            ));
        }

        // Raise and end alarms, and record which critical ones the operators have been told about.
        if let Some(change) = self.debouncer.evaluate(now, &found, &self.registry) {
            self.registry.apply(change).expect("it names no entry");
        }
        for message in due_messages(&self.registry, now) {
            cluster.counts.messages += 1;
            for alarm in &message.alarms {
                match message.kind != MessageKind::Ended && alarm.severity == Severity::Critical {
                    true => self.heard.insert(alarm.id, alarm.code),
                    false => self.heard.remove(&alarm.id),
                };
            }
            let alarms = message.alarms.iter().map(|alarm| alarm.id).collect();
            self.registry.apply(AlarmChange::Notified { alarms, now }).expect("it names no entry");
        }

        // The operators must soon hear of each critical alarm, or of another alarm that explains it.
        let codes = BTreeSet::from_iter(self.heard.values());
        let before = std::mem::take(&mut self.unheard);
        for alarm in self.registry.active().filter(|alarm| alarm.severity == Severity::Critical) {
            let is_heard = codes.iter().any(|code| **code == alarm.code || code.explains(alarm.code));
            if is_heard {
                continue;
            }

            let unheard_rounds = before.get(&alarm.id).unwrap_or(&0) + 1;
            self.unheard.insert(alarm.id, unheard_rounds);
            if unheard_rounds * HEALTH_INTERVAL.as_millis() > 1000 * SENT_WITHIN_SECONDS {
                return Err(Failure::new(Checker::Told, format!("nobody has heard of {alarm:?}")));
            }
        }
        Ok(())
    }
}
