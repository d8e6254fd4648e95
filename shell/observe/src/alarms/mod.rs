//! Raises alarms and sends notifications.
//!
//! The leader checks for problems every second, updates the alarm registry and notifies the targets. Alarms
//! matter most when quorum is lost. In that case, the host with the lowest ID in each partition sends
//! notifications on its own.
//!
//! `core/alarm` decides when alarms begin and end, and how they are grouped into messages.

mod chat;
mod mail;
mod post;
pub mod send;
mod text;

use super::report::{Condition, GetCondition};
use crate::health::{self, Findings};
use futures::future::join_all;
use holdfast_alarm::{
    Alarm, AlarmChange, AlarmRegistry, Causes, Debouncer, Delivery, DeliveryMethod, Message, MessageKind,
    NotificationTarget, Outbox, PartitionAlarms, Problem, due_messages,
};
use holdfast_api::alarms::Acknowledged;
use holdfast_cluster::{ClusterMap, Command, HostFault};
use holdfast_data::boot_time;
use holdfast_events::AlarmEvent;
use holdfast_health::HostFacts;
use holdfast_host::rpc::host_requests;
use holdfast_host::rpc::peers::{Answers, REPORT_TIMEOUT};
use holdfast_host::{Shared, unix_ms, unix_seconds, view};
use holdfast_types::{HostId, UnixSeconds};
use parking_lot::{Mutex, MutexGuard};
use send::SEND_TIMEOUT;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which the list of problems is cached while the cluster map is unchanged. Computing the list is
/// expensive, because it simulates a VM failover for every host.
const PROBLEM_CACHE_TTL: Duration = Duration::from_secs(5);
/// Time without quorum after which a host evaluates alarms on its own. The first notification follows after
/// the alarm's hold time and `COLLECT_SECONDS`.
const NO_QUORUM_GRACE: Duration = Duration::from_secs(20);
/// Interval between queries for each host's clock and certificate expiry.
const HOST_POLL_INTERVAL: Duration = Duration::from_secs(30);
const HOST_POLL_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which an Alertmanager hears of the open alarms again. By default, it resolves them after five minutes.
const RENEW_INTERVAL: Duration = Duration::from_secs(60);

host_requests! {
    /// Tells the leader how a test of a target has ended on another host.
    TargetTested { name: String, delivery: Delivery } -> ();
}

/// Alarm state of this host that is not in the cluster map.
#[derive(Default)]
pub struct LocalAlarmState {
    /// The clock offset and certificate expiry of each host. Only the leader polls the hosts for them.
    hosts: Mutex<Vec<HostFacts>>,
    outbox: Mutex<Outbox>,
}

impl LocalAlarmState {
    pub fn hosts(&self) -> Vec<HostFacts> {
        self.hosts.lock().clone()
    }

    pub(crate) fn delivery_errors(&self) -> BTreeMap<String, String> {
        self.outbox.lock().failures()
    }
}

/// Has the leader treat a test message like its own: it retries a failed one, and raises an alarm for it.
pub async fn report_test(shared: &Shared, name: String, delivery: Delivery) {
    if let Some(leader) = shared.control.leader() {
        // A leader that misses this finds the failure with its next message.
        shared.peers.ask_host(&shared.map(), leader, REPORT_TIMEOUT, TargetTested { name, delivery }).await;
    }
}

pub fn record_test(findings: &Findings, name: &str, delivery: &Delivery) {
    findings.alarms.outbox.lock().tested(boot_time(), name, delivery);
}

/// State of the task that raises alarms and sends notifications.
struct Notifier {
    shared: Arc<Shared>,
    findings: Arc<Findings>,
    debouncer: Debouncer,
    own: PartitionAlarms,
    /// The last time at which a leader could record alarms, as far as this host knows.
    registry_worked_at: Instant,
    /// True if the last tick could not update the registry.
    has_failed: bool,
    hosts_polled_at: Option<Instant>,
    renewed_at: Instant,
    /// Cached problems, with the map they were computed from and the time of computation.
    cached_problems: Option<(Arc<ClusterMap>, Instant, Vec<Problem>)>,
}

/// Raises alarms and sends notifications until the host stops.
pub async fn run(shared: Arc<Shared>, findings: Arc<Findings>) -> anyhow::Result<()> {
    let mut notifier = Notifier {
        shared,
        findings,
        debouncer: Debouncer::default(),
        own: PartitionAlarms::default(),
        registry_worked_at: Instant::now(),
        has_failed: false,
        hosts_polled_at: None,
        renewed_at: Instant::now(),
        cached_problems: None,
    };
    loop {
        sleep(TICK_INTERVAL).await;
        notifier.tick().await;
    }
}

impl Notifier {
    /// Normally the leader records the alarms in the map's registry, and notifies the targets. While the registry cannot
    /// be changed, one host keeps alarms of its own in `self.own` and sends those instead.
    async fn tick(&mut self) {
        let shared = self.shared.clone();
        let findings = self.findings.clone();
        let connectivity = view::Connectivity::now(&shared);
        let now = unix_seconds();
        let map = shared.map();
        let statuses = shared.peers.heartbeats().statuses();
        let has_leader =
            shared.control.is_leader() || statuses.values().any(|it| it.lead.is_some() && !it.write_stalled);
        let is_overdue = self.registry_worked_at.elapsed() >= NO_QUORUM_GRACE;

        // After a power cut, a host may never have had a majority, and so cannot lose it. It then lacks a leader.
        if connectivity.lost_majority() || !has_leader {
            self.debouncer = Debouncer::default();
            let is_stuck = |host| {
                statuses.get(host).is_some_and(|it| it.service.fault == Some(HostFault::ControlThreadStuck))
            };

            // The working host with the lowest ID speaks for its partition, once the grace period is over.
            let speaker =
                map.hosts.keys().find(|host| !connectivity.silent.contains(host) && !is_stuck(*host));
            let speaks = speaker == Some(&shared.host) && is_overdue;
            let has_own_alarms = speaks || self.own.registry().active().next().is_some();
            let find_problems = || {
                let map = view::map_with_silent_down(&shared, &connectivity);
                findings.problems(&shared, &map, Some(&connectivity))
            };

            if has_own_alarms {
                let has_quorum = false;
                self.tick_own(find_problems(), has_quorum, now).await;
            } else if health::first_seen(&findings).is_due(now) {
                // No alarm records when a problem began, so the other hosts search too. The search notes the times.
                find_problems();
            }
            return;
        }

        // A leader cannot commit while most data directories are full, although it hears their hosts.
        let cannot_commit = is_overdue && self.has_failed && shared.control.is_leader();
        let problems = if cannot_commit || self.own.is_busy() { self.problems(&map) } else { Vec::new() };
        let has_quorum = !cannot_commit;
        self.tick_own(problems, has_quorum, now).await;
        if !self.has_failed {
            self.registry_worked_at = Instant::now();
        }
        self.has_failed = false;

        findings.forecasts.sample(now, &map);
        if !shared.control.is_leader() {
            self.debouncer = Debouncer::default();
            return;
        }

        // The rest is the leader's work: record the changes of the alarms, then send the messages that are due.
        self.poll_hosts().await;
        let mut problems = self.problems(&map);
        problems.extend(holdfast_health::restart_report(&map, now));
        let registry = map.alarms.clone().unwrap_or_default();
        if let Some(change) = self.debouncer.evaluate(now, &problems, &registry) {
            self.has_failed = !self.propose(change.clone()).await;
            if self.has_failed {
                return;
            }
            log(&shared, &registry, &change);
        }

        let registry = shared.map().alarms.clone().unwrap_or_default();
        for message in due_messages(&registry, now) {
            if let Some(told) = self.notify_targets(&registry, &message).await {
                self.propose(told).await;
            }
        }
    }

    fn problems(&mut self, map: &Arc<ClusterMap>) -> Vec<Problem> {
        match &self.cached_problems {
            Some((known, at, problems)) if Arc::ptr_eq(known, map) && at.elapsed() < PROBLEM_CACHE_TTL => {
                problems.clone()
            }
            _ => {
                let problems = self.findings.problems(&self.shared, map, None);
                self.cached_problems = Some((map.clone(), Instant::now(), problems.clone()));
                problems
            }
        }
    }

    async fn tick_own(&mut self, problems: Vec<Problem>, has_quorum: bool, now: UnixSeconds) {
        let cluster = self.shared.map().alarms.clone().unwrap_or_default();
        if let Some(change) = self.own.evaluate(now, problems, &cluster, has_quorum) {
            log(&self.shared, self.own.registry(), &change);
        }
        // A former leader leaves its messages to the new one.
        if self.own.is_busy() || self.shared.control.is_leader() {
            self.retry_waiting(has_quorum && self.shared.control.is_leader()).await;
        } else {
            self.outbox().clear();
        }
        for message in due_messages(self.own.registry(), now) {
            if let Some(told) = self.notify_targets(&cluster, &message).await {
                self.own.apply(told);
            }
        }
        if self.renewed_at.elapsed() >= RENEW_INTERVAL {
            self.renew_alerts(&cluster, has_quorum && self.shared.control.is_leader()).await;
            self.renewed_at = Instant::now();
        }
    }

    /// Repeats the open alarms that were already sent, to each Alertmanager. Only the leader repeats the cluster's alarms,
    /// because only it knows that they are still open.
    async fn renew_alerts(&self, cluster: &AlarmRegistry, is_leader: bool) {
        let open = cluster.active().filter(|_| is_leader).chain(self.own.registry().active());
        let alarms = open.filter(|alarm| alarm.was_sent()).cloned().collect();
        let message = Message { kind: MessageKind::Reminder, alarms, effects: Vec::new() };
        for target in cluster.targets.values() {
            if matches!(target.kind, DeliveryMethod::Alertmanager { .. })
                && let Some(message) = for_target(&message, target.min_severity)
            {
                self.send_or_queue(target, message).await;
            }
        }
    }

    /// Returns false on failure. The next tick then produces the same change.
    async fn propose(&self, change: AlarmChange) -> bool {
        let result = self.shared.control.propose(Command::Alarm(change.into())).await;
        result
            .inspect_err(|error| tracing::debug!(%error, "cannot update the alarm registry; will retry"))
            .is_ok()
    }

    /// Sends `message` to all matching targets. Returns the change that records the delivery, or `None` if no
    /// target received the message.
    async fn notify_targets(&self, book: &AlarmRegistry, message: &Message) -> Option<AlarmChange> {
        let mut attempts = Vec::new();
        for target in book.targets.values() {
            let Some(message) = for_target(message, target.min_severity) else { continue };
            if !self.outbox().holds(&target.name, &message) {
                attempts.push(self.send_or_queue(target, message));
            }
        }

        // A target that does not answer must not delay the others.
        let is_told = join_all(attempts).await.contains(&true);
        let alarms = message.alarms.iter().map(|alarm| alarm.id).collect();
        is_told.then(|| AlarmChange::Notified { alarms, now: unix_seconds() })
    }

    fn outbox(&self) -> MutexGuard<'_, Outbox> {
        self.findings.alarms.outbox.lock()
    }

    /// Returns true if a recipient has taken the message at once.
    async fn send_or_queue(&self, target: &NotificationTarget, message: Message) -> bool {
        let delivery = deliver(&self.shared, target, None, &message).await;
        self.outbox().sent(boot_time(), &target.name, message, &delivery);
        delivery.has_arrived()
    }

    /// Retries one message, because a target that does not answer must not hold back new alarms for long.
    async fn retry_waiting(&mut self, may_propose: bool) {
        let book = self.shared.map().alarms.clone().unwrap_or_default();
        self.outbox().drop_removed(&book);
        let Some(late) = self.outbox().due(boot_time()) else { return };
        let Some(target) = book.targets.get(&late.target) else { return };

        let delivery = deliver(&self.shared, target, late.recipients.as_deref(), &late.message).await;
        self.outbox().retried(boot_time(), &late, &delivery);
        if !delivery.has_arrived() {
            return;
        }

        // If no other target has taken these alarms, they count as sent from now on.
        let now = unix_seconds();
        let alarms = late.message.still_due(self.own.registry(), now);
        self.own.apply(AlarmChange::Notified { alarms, now });
        let alarms = late.message.still_due(&book, now);
        if may_propose && !alarms.is_empty() {
            self.propose(AlarmChange::Notified { alarms, now }).await;
        }

        if let Some(end) = late.message.missed_end(&book).or(late.message.missed_end(self.own.registry())) {
            self.send_or_queue(target, end).await;
        }
    }

    /// Queries each host's clock and certificate expiry, at most once per `HOST_POLL_INTERVAL`.
    async fn poll_hosts(&mut self) {
        if self.hosts_polled_at.is_some_and(|asked| asked.elapsed() < HOST_POLL_INTERVAL) {
            return;
        }
        self.hosts_polled_at = Some(Instant::now());
        let map = self.shared.map();
        let asked = ask_hosts(&self.shared, &map).await;
        // Keep the last facts about a host that is up but late. Its alarms would otherwise end and begin again.
        let is_up = |host_id: &HostId| map.is_responsive(*host_id);
        let mut hosts = self.findings.alarms.hosts.lock();
        hosts.retain(|host| asked.silent.get(&host.host).is_some_and(is_up));
        hosts.extend(asked.answered.into_values());
    }
}

/// Sends a message, and logs a failure.
async fn deliver(
    shared: &Shared,
    target: &NotificationTarget,
    only: Option<&[String]>,
    message: &Message,
) -> Delivery {
    let delivery = send::send(shared, &target.kind, only, message, SEND_TIMEOUT).await;
    if let Some(why) = delivery.reason() {
        tracing::warn!(target = target.name, why, "cannot deliver an alarm notification");
    }
    delivery
}

/// The targets that have taken a notice, by name. Each has the recipients whom its mail server has refused.
pub(crate) type Told = BTreeMap<String, Vec<String>>;

/// Sends a witness's notice to all who lack it according to `told`, regardless of the alarm registry, and updates `told`.
/// Returns true if everybody now has the notice.
pub(crate) async fn send_notice(
    shared: &Shared,
    targets: &[NotificationTarget],
    problem: &Problem,
    told: &mut Told,
) -> bool {
    let alarms = vec![Alarm::new(0, problem.clone(), unix_seconds())];
    let message = Message { kind: MessageKind::Notice, alarms, effects: Vec::new() };
    let lacks_it = |target: &&NotificationTarget| {
        problem.severity >= target.min_severity && !told.get(&target.name).is_some_and(Vec::is_empty)
    };
    let due = Vec::from_iter(targets.iter().filter(lacks_it));

    let mut attempts = Vec::new();
    for target in &due {
        attempts.push(deliver(shared, target, told.get(&target.name).map(Vec::as_slice), &message));
    }
    let deliveries = join_all(attempts).await;

    for (target, delivery) in due.iter().zip(&deliveries) {
        if delivery.has_arrived() {
            told.insert(target.name.clone(), delivery.refused().unwrap_or_default());
        }
    }
    deliveries.iter().all(|delivery| *delivery == Delivery::Accepted)
}

/// Filters `message` to the alarms of at least `min_severity`. Returns `None` if nothing remains to be
/// sent.
fn for_target(message: &Message, min_severity: holdfast_alarm::Severity) -> Option<Message> {
    let alarms: Vec<_> =
        message.alarms.iter().filter(|alarm| alarm.severity >= min_severity).cloned().collect();
    (!alarms.is_empty() || message.kind == MessageKind::Test).then(|| Message { alarms, ..message.clone() })
}

/// Asks each host for the state of its clock, its certificate and its threads.
pub async fn ask_hosts(shared: &Shared, map: &ClusterMap) -> Answers<HostFacts> {
    let hosts = map.hosts.keys().copied().collect();
    let begun = unix_ms();
    let read = |answer| Some((answer, unix_ms()));
    let Answers { answered, silent } =
        shared.peers.ask_hosts(map, hosts, HOST_POLL_TIMEOUT, |_| GetCondition {}, read).await;
    let facts = |(host, (answer, arrived))| Some((host, host_facts(host, answer, arrived, begun)?));
    Answers { answered: answered.into_iter().filter_map(facts).collect(), silent }
}

/// Reads a host's answer to a request that was sent at `begun`.
fn host_facts(host: HostId, answer: Condition, arrived: u64, begun: u64) -> Option<HostFacts> {
    let Condition {
        clock_ms,
        certificate_ends,
        listen_error,
        lacks_time_server,
        failed_login,
        misused_token,
        missing_shards,
    } = answer;
    // Assume that the host read its clock halfway through the round trip.
    let between = begun.midpoint(arrived);
    let clock_ms = i64::try_from(clock_ms).ok()?.checked_sub(i64::try_from(between).ok()?)?;
    Some(HostFacts {
        host,
        clock_ms,
        certificate_ends: UnixSeconds(certificate_ends),
        listen_error,
        lacks_time_server,
        failed_login,
        misused_token,
        missing_shards,
    })
}

fn log(shared: &Shared, book: &AlarmRegistry, change: &AlarmChange) {
    let AlarmChange::Evaluated { raised, ended, .. } = change else { return };
    raised.iter().for_each(|problem| shared.events.record(AlarmEvent::Raised { problem: problem.clone() }));
    let over = ended.iter().filter_map(|id| book.alarms.get(id));
    over.for_each(|alarm| {
        shared.events.record(AlarmEvent::Ended {
            code: alarm.code,
            subject: alarm.subject.clone(),
            summary: alarm.summary.clone(),
        })
    });
}

/// Converts an alarm to its API representation.
pub fn alarm(
    alarm: &holdfast_alarm::Alarm,
    muted_until: Option<UnixSeconds>,
    causes: &Causes,
) -> holdfast_api::alarms::Alarm {
    let who = Some(alarm.acknowledged_by.clone()).filter(|who| !who.is_empty());
    holdfast_api::alarms::Alarm {
        id: alarm.id,
        code: alarm.code,
        severity: alarm.severity,
        subject: alarm.subject.clone(),
        summary: alarm.summary.clone(),
        impact: alarm.code.entry().impact.into(),
        advice: alarm.advice.clone(),
        since_ms: alarm.since.as_millis(),
        ended_ms: alarm.ended.map(UnixSeconds::as_millis),
        acknowledged: who.map(|who| Acknowledged { actor: who, at_ms: alarm.acknowledged.as_millis() }),
        muted_until_ms: muted_until.map(UnixSeconds::as_millis),
        notified_ms: Some(alarm.notified.as_millis()).filter(|at| *at > 0),
        caused_by: causes.of(alarm),
    }
}
