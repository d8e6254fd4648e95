//! Collects the cluster's problems as seen from this host, and tracks when each began.

use holdfast_alarm::{Alarm, Code, ObjectType, Problem, Subject};
use holdfast_api::cluster::{Cluster, Rebuild};
use holdfast_cluster::ClusterMap;
use holdfast_health::{ClientWatch, FirstSeen, HealthFacts, Outlook, RebuildForecast, SegmentHealth};
use holdfast_host::view::Connectivity;
use holdfast_host::{Shared, unix_seconds};
use holdfast_storage::disks::forecasts::PoolForecasts;
use holdfast_types::HostId;
use holdfast_vms::LocalVms;
use parking_lot::{Mutex, MutexGuard};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Interval between two checks of this host's guests and clients.
const CLIENT_INTERVAL: Duration = Duration::from_secs(2);
/// Shortest interval between two counts of the missing copies.
const REBUILD_INTERVAL: Duration = Duration::from_secs(2);
const MAX_REBUILD_INTERVAL: Duration = Duration::from_secs(20);
/// The interval between two counts as a multiple of the time that one count takes, within the limits above.
const REBUILD_REST_FACTOR: u32 = 100;

/// The evidence for problems that this host has gathered, beside the map and the heartbeats.
#[derive(Default)]
pub struct Findings {
    shutdown: Arc<holdfast_vms::shutdown::LocalShutdown>,
    pub forecasts: Arc<PoolForecasts>,
    problems_since: Mutex<FirstSeen>,
    rebuild: Mutex<RebuildForecast>,
    /// The guests and clients that this host does not serve.
    pub clients: tokio::sync::watch::Sender<holdfast_cluster::ClientReport>,
    pub alarms: super::alarms::LocalAlarmState,
    pub login_providers: Arc<holdfast_access::oidc::checks::ProviderChecks>,
    pub network_check: super::network_check::NetworkChecker,
}

impl Findings {
    pub fn new(vms: &LocalVms, forecasts: Arc<PoolForecasts>) -> Self {
        Self { shutdown: vms.shutdown.clone(), forecasts, ..Self::default() }
    }

    /// Calls [`problems`] for a caller that needs nothing else of the segments, and knows of no disk being prepared.
    pub fn problems(&self, shared: &Shared, map: &ClusterMap, alone: Option<&Connectivity>) -> Vec<Problem> {
        problems(shared, self, map, &SegmentHealth::new(map), alone, Vec::new())
    }
}

pub(crate) fn first_seen(findings: &Findings) -> MutexGuard<'_, FirstSeen> {
    findings.problems_since.lock()
}

/// Returns all current problems. `alone` is set if this host cannot confirm that `map` is current.
/// `preparing` lists the disks being prepared on hosts that have no disk yet.
pub fn problems(
    shared: &Shared,
    findings: &Findings,
    map: &ClusterMap,
    segments: &SegmentHealth,
    alone: Option<&Connectivity>,
    preparing: Vec<(HostId, String)>,
) -> Vec<Problem> {
    let voters = shared.control.metrics().voters;
    let statuses = shared.peers.heartbeats().statuses();
    let own_stall = shared.control.write_stall_reason().map(|why| (shared.host, Some(why)));
    let others = statuses.iter().filter(|(host, status)| status.write_stalled && **host != shared.host);
    let hosts = findings.alarms.hosts();
    let room = findings.forecasts.history();

    let mut problems = holdfast_health::problems(&HealthFacts {
        me: shared.host,
        now: unix_seconds(),
        map,
        segments: Cow::Borrowed(segments),
        voters: &voters,
        isolation: alone.map(|alone| isolation_reason(shared, alone)),
        write_failures: own_stall.into_iter().chain(others.map(|(host, _)| (*host, None))).collect(),
        slow_to_write: statuses
            .iter()
            .filter(|(_, s)| s.slow && !s.write_stalled)
            .map(|(host, _)| *host)
            .collect(),
        broken: shared.peers.heartbeats().broken_paths(),
        lossy: shared.peers.heartbeats().lossy_paths(),
        devices: findings.network_check.storage_devices(),
        preparing,
        // A daemon sends no heartbeats until it has reached a majority.
        clients: statuses
            .iter()
            .map(|(host, status)| (*host, status.clients.clone()))
            .chain([(shared.host, findings.clients.borrow().clone())])
            .collect(),
        format_support: shared.peers.heartbeats().format_support(),
        hosts: &hosts,
        space_history: &room,
    });

    problems.extend(findings.login_providers.problems(map));
    problems.extend(findings.network_check.problems(map));
    if let Some(summary) = findings.shutdown.excuse(map) {
        holdfast_health::excuse_for_shutdown(map, summary, &mut problems);
    }
    problems.sort_by_key(|problem| std::cmp::Reverse(problem.severity));

    let delivery_errors = findings.alarms.delivery_errors();
    problems.extend(delivery_errors.into_iter().map(|(target, why)| {
        let what = format!("cannot notify alarm target {target}: {why}");
        Problem::new(Code::NotificationsFailing, Subject::new(ObjectType::Alarm, target), what)
    }));

    first_seen(findings).update(unix_seconds(), &mut problems);
    let alarms = || map.alarms.iter().flat_map(|book| book.active());
    let by_key: BTreeMap<_, _> = alarms().map(|alarm| (alarm.key(), alarm)).collect();
    for problem in &mut problems {
        // Prefer the alarm's start time, so that all hosts report the same time.
        let since = by_key.get(&problem.key()).map(|alarm| alarm.since.as_millis());
        problem.since_ms = since.or(problem.since_ms);
    }

    // Only the leader can find some problems, so the other hosts take those from the active alarms. If the leader did so
    // too, each alarm would keep itself active.
    if !shared.control.is_leader() {
        let found: BTreeSet<Code> = problems.iter().map(|problem| problem.code).collect();
        let missing =
            alarms().filter(|alarm| alarm.code.entry().is_leader_only && !found.contains(&alarm.code));
        problems.extend(missing.map(Alarm::last_problem));
    }

    problems
}

/// Keeps this host's report on its guests and clients current, until the host stops.
pub async fn watch_clients(
    shared: Arc<Shared>,
    vms: Arc<LocalVms>,
    findings: Arc<Findings>,
) -> anyhow::Result<()> {
    let mut watch = ClientWatch::default();
    loop {
        tokio::time::sleep(CLIENT_INTERVAL).await;
        let requests = shared.data.oldest_requests().await;
        let me = (shared.host, shared.control.is_leader());
        let guest = |process| vms.guest_state(process);
        findings.clients.send_replace(watch.report(
            holdfast_data::boot_time(),
            &shared.map(),
            me,
            &requests,
            guest,
        ));
    }
}

fn isolation_reason(shared: &Shared, alone: &Connectivity) -> holdfast_health::Isolation {
    if let Some(exclusion) = holdfast_host::exclusion(*shared.control.membership_status().borrow()) {
        return holdfast_health::Isolation::Excluded(exclusion.advice().into());
    }
    if shared.control.has_lost_state() {
        return holdfast_health::Isolation::RaftStateLost(holdfast_events::RAFT_STATE_LOST.into());
    }
    let (heard, of) = alone.voters;
    match alone.hears_majority() {
        true => holdfast_health::Isolation::Unanswered { heard, of },
        false => {
            holdfast_health::Isolation::NoQuorum { heard, of, seconds: alone.age.map(|age| age.as_secs()) }
        }
    }
}

/// Records the progress of rebuilds, until the host stops.
pub async fn watch_rebuilds(shared: Arc<Shared>, findings: Arc<Findings>) -> anyhow::Result<()> {
    loop {
        let map = shared.map();
        let began = std::time::Instant::now();
        let backlog = tokio::task::spawn_blocking(move || SegmentHealth::new(&map).backlog).await?;
        findings.rebuild.lock().observe(holdfast_data::boot_time(), backlog);
        let rest = began.elapsed() * REBUILD_REST_FACTOR;
        tokio::time::sleep(rest.clamp(REBUILD_INTERVAL, MAX_REBUILD_INTERVAL)).await;
    }
}

/// Sets the copies that have yet to be built, and their remaining time.
pub fn add_rebuild(findings: &Findings, segments: &SegmentHealth, cluster: &mut Cluster) {
    let backlog = segments.backlog;
    let mut rebuild = Rebuild { copies: backlog.copies, bytes: backlog.bytes, ..Rebuild::default() };
    let lacks_disk = cluster.problems.iter().any(|problem| problem.code == Code::CopiesUnplaceable);
    let seconds = |time: holdfast_types::Duration| Some(Duration::from_nanos(time.0).as_secs().max(1));
    match findings.rebuild.lock().outlook(holdfast_data::boot_time(), backlog) {
        _ if lacks_disk || !cluster.control_quorum => rebuild.waiting = true,
        Outlook::Waiting => rebuild.waiting = true,
        Outlook::Starting => {}
        Outlook::Stalled(time) => rebuild.stalled_seconds = seconds(time),
        Outlook::Remaining(time) => rebuild.remaining_seconds = seconds(time),
    }
    cluster.rebuild = (backlog.copies > 0).then_some(rebuild);
}
