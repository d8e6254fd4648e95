//! Collects the cluster's problems as seen from this host, and tracks when each began.

use crate::membership::raft_group;
use crate::services::Services;
use crate::view::Connectivity;
use crate::{Shared, unix_seconds};
use holdfast_alarm::{Alarm, Code, ObjectType, Problem, Subject};
use holdfast_cluster::ClusterMap;
use holdfast_health::{self as health, ClientWatch, FirstSeen, HealthFacts, SegmentHealth};
use holdfast_types::HostId;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

/// Interval between two looks at this host's guests and clients.
const CLIENT_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) fn first_seen(services: &Services) -> MutexGuard<'_, FirstSeen> {
    services.problems_since.lock().unwrap_or_else(|e| e.into_inner())
}

/// Returns all current problems. `alone` is set if this host cannot confirm that `map` is current.
/// `preparing` lists the disks being prepared on hosts that have no disk yet.
pub fn problems(
    services: &Services,
    map: &ClusterMap,
    segments: &SegmentHealth,
    alone: Option<&Connectivity>,
    preparing: Vec<(HostId, String)>,
) -> Vec<Problem> {
    let (voters, said) = (services.control.metrics().voters, services.peers.heartbeats().statuses());
    let own = services.control.write_stall_reason().map(|why| (services.host, Some(why)));
    let others = said.iter().filter(|(host, said)| said.write_stalled && **host != services.host);
    let hosts = services.alarms.hosts();
    let room = services.alarms.space_history();
    let mut problems = health::problems(&HealthFacts {
        me: services.host,
        now: unix_seconds(),
        map,
        segments: Cow::Borrowed(segments),
        voters: &voters,
        isolation: alone.map(|alone| isolation_reason(services, alone)),
        write_failures: own.into_iter().chain(others.map(|(host, _)| (*host, None))).collect(),
        slow_to_write: said
            .iter()
            .filter(|(_, s)| s.slow && !s.write_stalled)
            .map(|(host, _)| *host)
            .collect(),
        broken: services.peers.heartbeats().broken_paths(),
        lossy: services.peers.heartbeats().lossy_paths(),
        devices: services.network_check.storage_devices(),
        preparing,
        // A daemon sends no heartbeats until it has reached a majority.
        clients: said
            .iter()
            .map(|(host, said)| (*host, said.clients.clone()))
            .chain([(services.host, services.clients.borrow().clone())])
            .collect(),
        hosts: &hosts,
        space_history: &room,
    });
    problems.extend(services.network_check.problems(map));
    problems.sort_by_key(|problem| std::cmp::Reverse(problem.severity));
    let untold = services.alarms.delivery_errors();
    problems.extend(untold.into_iter().map(|(target, why)| {
        let what = format!("cannot notify alarm target {target}: {why}");
        Problem::new(Code::NotificationsFailing, Subject::new(ObjectType::Alarm, target), what)
    }));
    first_seen(services).update(unix_seconds(), &mut problems);
    let alarms = || map.alarms.iter().flat_map(|book| book.active());
    let by_key: BTreeMap<_, _> = alarms().map(|alarm| (alarm.key(), alarm)).collect();
    for problem in &mut problems {
        // Prefer the alarm's start time, so that all hosts report the same time.
        let since = by_key.get(&problem.key()).map(|alarm| alarm.since.as_millis());
        problem.since_ms = since.or(problem.since_ms);
    }
    // If the leader took problems from the alarms too, each alarm would keep itself active.
    if !services.control.is_leader() {
        let found: BTreeSet<Code> = problems.iter().map(|problem| problem.code).collect();
        let missing =
            alarms().filter(|alarm| alarm.code.entry().is_leader_only && !found.contains(&alarm.code));
        problems.extend(missing.map(Alarm::last_problem));
    }
    problems
}

/// Keeps this host's report on its guests and clients current, until the host stops.
pub async fn watch_clients(services: Arc<Services>) -> anyhow::Result<()> {
    let mut watch = ClientWatch::default();
    loop {
        tokio::time::sleep(CLIENT_INTERVAL).await;
        let (requests, me) =
            (services.data.oldest_requests().await, (services.host, services.control.is_leader()));
        let guest = |process| services.vms.guest_state(process);
        services.clients.send_replace(watch.report(
            holdfast_data::boot_time(),
            &services.map(),
            me,
            &requests,
            guest,
        ));
    }
}

fn isolation_reason(shared: &Shared, alone: &Connectivity) -> health::Isolation {
    if let Some(exclusion) = raft_group::exclusion(*shared.control.membership_status().borrow()) {
        return health::Isolation::Excluded(exclusion.advice().into());
    }
    if shared.control.has_lost_state() {
        return health::Isolation::RaftStateLost(holdfast_events::RAFT_STATE_LOST.into());
    }
    let (heard, of) = alone.voters;
    match alone.hears_majority() {
        true => health::Isolation::Unanswered { heard, of },
        false => health::Isolation::NoQuorum { heard, of, seconds: alone.age.map(|age| age.as_secs()) },
    }
}
