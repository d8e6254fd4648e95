//! Alarms reach somebody: the leader looks each second at what is wrong, keeps the book of alarms, and tells who is to be told. Without a majority a
//! node that hears none does it by itself, of those who hear each other the one with the lowest number: that is the night in which it is
//! needed.
//!
//! When what begins and ends, and what is told together, is decided in core/alarm.

mod answers;
mod send;
mod text;

pub(super) use answers::alarm as show;

use super::api::NodeBackend;
use super::node_requests::{NodeAnswer, NodeRequest};
use super::{Shared, health, unix_ms, unix_seconds, view};
use holdfast_alarm::{AlarmChange, AlarmRegistry, Debouncer, Message, MessageKind, Problem, due_messages};
use holdfast_cluster::{ClusterMap, Command, Format};
use holdfast_health::{HostFacts, SpaceHistory};
use holdfast_types::{Growing, NodeId, UnixSeconds};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// While the map is the same, what is wrong is looked at anew so often: where each machine would go if a host died takes its time.
const PROBLEM_CACHE_TTL: Duration = Duration::from_secs(5);
/// A node without a majority waits so long for one before it speaks for itself.
const NO_QUORUM_GRACE: Duration = Duration::from_secs(20);
/// What only hosts know of themselves is asked for so often.
const HOST_POLL_INTERVAL: Duration = Duration::from_secs(30);
const HOST_POLL_TIMEOUT: Duration = Duration::from_secs(3);
/// A target that did not take a message is tried again after so long, and twice that each time.
const RETRY_DELAY: Duration = Duration::from_secs(15);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(3600);

/// What this node knows of alarms that the map does not tell.
#[derive(Default)]
pub struct LocalAlarmState {
    /// What hosts said of themselves when this node led.
    pub hosts: Mutex<Vec<HostFacts>>,
    /// How much room disks had.
    pub space_history: Mutex<SpaceHistory>,
    /// Targets that did not take a message, and why.
    pub delivery_errors: Mutex<BTreeMap<String, String>>,
}

/// A message that a target did not take.
struct Undelivered {
    target: String,
    message: Message,
    wait: Duration,
    next: Instant,
}

/// Somebody who looks and tells.
struct Notifier {
    shared: Arc<Shared>,
    debouncer: Debouncer,
    undelivered: Vec<Undelivered>,
    /// The book as this node keeps it while it hears no majority, and until what it told then is over.
    local_registry: Option<AlarmRegistry>,
    hosts_polled_at: Option<Instant>,
    /// What was wrong by that map, and when.
    cached_problems: Option<(Arc<ClusterMap>, Instant, Vec<Problem>)>,
}

/// Runs for as long as this node does.
pub async fn run(shared: Arc<Shared>) -> anyhow::Result<()> {
    let (watchman, late, own, asked, wrong) = (Debouncer::default(), Vec::new(), None, None, None);
    let mut speaker = Notifier {
        shared,
        debouncer: watchman,
        undelivered: late,
        local_registry: own,
        hosts_polled_at: asked,
        cached_problems: wrong,
    };
    loop {
        sleep(TICK_INTERVAL).await;
        speaker.tick().await;
    }
}

impl Notifier {
    async fn tick(&mut self) {
        let shared = self.shared.clone();
        let (alone, now) = (view::Connectivity::now(&shared), unix_seconds());
        let map = view::observed_map(&shared);
        if map.format < Format::ACCESS {
            return;
        }
        if alone.lost_majority() {
            let heard = map.nodes.keys().find(|node| !alone.silent.contains(node));
            let speaks = heard == Some(&shared.node) && alone.age.is_some_and(|age| age >= NO_QUORUM_GRACE);
            if speaks || self.local_registry.is_some() {
                let problems = health::problems(&shared, &map, Some(&alone), Vec::new());
                self.tick_local(&problems, now).await;
            }
            return;
        }
        if let Some(own) = &self.local_registry {
            // Those who were told while it was alone hear that it is over.
            let is_owed = own.alarms.values().any(|alarm| alarm.notified.0 > 0 && !alarm.end_notified);
            let problems = health::problems(&shared, &map, None, Vec::new());
            self.tick_local(&problems, now).await;
            if !is_owed {
                (self.local_registry, self.debouncer) = (None, Debouncer::default());
            }
            return;
        }
        if !shared.control.is_leader() {
            self.debouncer = Debouncer::default();
            return;
        }
        self.poll_hosts().await;
        shared.alarms.space_history.lock().unwrap_or_else(|e| e.into_inner()).sample(now, &map);
        let problems = self.problems(&map);
        let book = map.alarms.clone().unwrap_or_default();
        if let Some(change) = self.debouncer.evaluate(now, &problems, &book) {
            log(&shared, &book, &change);
            self.propose(change).await;
        }
        self.retry_undelivered().await;
        for message in due_messages(&book, now) {
            if let Some(told) = self.notify_targets(&book, &message).await {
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
                let problems = health::problems(&self.shared, map, None, Vec::new());
                self.cached_problems = Some((map.clone(), Instant::now(), problems.clone()));
                problems
            }
        }
    }

    async fn tick_local(&mut self, problems: &[Problem], now: UnixSeconds) {
        let shared = self.shared.clone();
        let known = || AlarmRegistry::clone(&shared.map().alarms.clone().unwrap_or_default());
        let mut book = self.local_registry.take().unwrap_or_else(known);
        if let Some(change) = self.debouncer.evaluate(now, problems, &book) {
            log(&shared, &book, &change);
            // It names what the book has.
            let _ = book.apply(change);
        }
        self.retry_undelivered().await;
        for message in due_messages(&book, now) {
            if let Some(told) = self.notify_targets(&book, &message).await {
                let _ = book.apply(told);
            }
        }
        self.local_registry = Some(book);
    }

    async fn propose(&self, change: AlarmChange) {
        // Without an answer the next look comes to the same.
        if let Err(error) = self.shared.control.propose(Command::Alarm(change.into())).await {
            tracing::debug!(%error, "the book of alarms is not changed yet");
        }
    }

    /// Tells all that are to be told. What that changes in the book; None: nobody was told.
    async fn notify_targets(&mut self, book: &AlarmRegistry, message: &Message) -> Option<AlarmChange> {
        let mut is_told = false;
        for target in book.targets.values() {
            let Some(message) = for_target(message, target.min_severity) else { continue };
            if self.undelivered.iter().any(|late| late.target == target.name && late.message == message) {
                continue;
            }
            match self.send(target, &message).await {
                true => is_told = true,
                false => {
                    let (target, wait) = (target.name.clone(), RETRY_DELAY);
                    self.undelivered.push(Undelivered {
                        target,
                        message,
                        wait,
                        next: Instant::now() + RETRY_DELAY,
                    });
                }
            }
        }
        let alarms = message.alarms.iter().map(|alarm| alarm.id).collect();
        is_told.then(|| AlarmChange::Notified { alarms, now: unix_seconds() })
    }

    async fn retry_undelivered(&mut self) {
        let map = self.shared.map();
        let targets = map.alarms.as_ref().map(|book| book.targets.clone()).unwrap_or_default();
        // Who is not to be told any more is owed nothing.
        self.undelivered.retain(|late| targets.contains_key(&late.target));
        let (due, rest) = std::mem::take(&mut self.undelivered)
            .into_iter()
            .partition(|late: &Undelivered| late.next <= Instant::now());
        self.undelivered = rest;
        for mut late in due {
            let Some(target) = targets.get(&late.target) else { continue };
            if !self.send(target, &late.message).await {
                late.wait = (late.wait * 2).min(MAX_RETRY_DELAY);
                late.next = Instant::now() + late.wait;
                self.undelivered.push(late);
            }
        }
        let mut untold = self.shared.alarms.delivery_errors.lock().unwrap_or_else(|e| e.into_inner());
        untold.retain(|target, _| self.undelivered.iter().any(|late| late.target == *target));
    }

    async fn send(&self, target: &Growing<holdfast_alarm::NotificationTarget>, message: &Message) -> bool {
        let sent = send::send(&self.shared, &target.kind, message).await;
        if let Err(why) = &sent {
            tracing::warn!(target = target.name, why, "a message about alarms is not taken");
            let mut untold = self.shared.alarms.delivery_errors.lock().unwrap_or_else(|e| e.into_inner());
            untold.insert(target.name.clone(), why.clone());
        }
        sent.is_ok()
    }

    /// Asks hosts for what only they know.
    async fn poll_hosts(&mut self) {
        if self.hosts_polled_at.is_some_and(|asked| asked.elapsed() < HOST_POLL_INTERVAL) {
            return;
        }
        self.hosts_polled_at = Some(Instant::now());
        let (backend, map) = (NodeBackend::new(&self.shared), self.shared.map());
        let answers = map.nodes.values().filter(|node| node.state.is_responsive());
        let asked = answers.map(|node| poll_host(&backend, node.id));
        let hosts = futures::future::join_all(asked).await.into_iter().flatten().collect();
        *self.shared.alarms.hosts.lock().unwrap_or_else(|e| e.into_inner()) = hosts;
    }
}

/// The part of a message that is for somebody who is told only of what is so grave.
fn for_target(message: &Message, least: holdfast_alarm::Severity) -> Option<Message> {
    let alarms: Vec<_> = message.alarms.iter().filter(|alarm| alarm.severity >= least).cloned().collect();
    (!alarms.is_empty() || message.kind == MessageKind::Test).then(|| Message { alarms, ..message.clone() })
}

async fn poll_host(backend: &NodeBackend, node: NodeId) -> Option<HostFacts> {
    let begun = unix_ms();
    let answer = timeout(HOST_POLL_TIMEOUT, backend.call_node(node, &NodeRequest::Host)).await;
    let Ok(Ok(NodeAnswer::Host { clock_ms, certificate_ends })) = answer else { return None };
    // It was asked at some moment between.
    let between = begun.midpoint(unix_ms());
    let clock_ms = i64::try_from(clock_ms).ok()?.checked_sub(i64::try_from(between).ok()?)?;
    Some(HostFacts { node, clock_ms, certificate_ends: UnixSeconds(certificate_ends) })
}

fn log(shared: &Shared, book: &AlarmRegistry, change: &AlarmChange) {
    let AlarmChange::Evaluated { raised, ended, .. } = change else { return };
    raised.iter().for_each(|problem| shared.events.alarm_raised(problem));
    let over = ended.iter().filter_map(|id| book.alarms.get(id));
    over.for_each(|alarm| shared.events.alarm_ended(alarm));
}
