//! The API's stream of state changes.
//!
//! A single task builds a snapshot for all subscribers, at most once per second. The task runs only while
//! there are subscribers.

use crate::alarms;
use crate::health::{self, Findings};
use futures::stream::{self, StreamExt};
use holdfast_alarm::{Alarm, AlarmRegistry};
use holdfast_api::ApiError;
use holdfast_api::cluster::{Cluster, Code, Problem};
use holdfast_api::tasks::Progress;
use holdfast_api::watch::{Object, Objects, WATCH, WatchEvent, WatchEventStream};
use holdfast_cluster::{ClusterMap, ObjectType, Reach, Task, UnixSeconds};
use holdfast_director::HostIndex;
use holdfast_health::SegmentHealth;
use holdfast_host::reports::Reports;
use holdfast_host::request::{Context, Routes};
use holdfast_host::{unix_seconds, view};
use holdfast_types::HostId;
use holdfast_vms::view as vm_view;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::iter;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Interval between snapshots of the cluster state for the API's watch stream.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(1);
/// Idle time after which a keep-alive is sent, so that dead connections are detected.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// Time for which the API's watch stream still includes an alarm after it has ended.
const RECENT_SECONDS: u64 = 86_400;

pub(super) fn routes(routes: Routes) -> Routes {
    routes.stream(&WATCH, |ask| watch(ask.host))
}

/// All watched objects, and the map that they were built from.
type Snapshot = (Arc<Objects>, Arc<ClusterMap>);

/// State shared by all subscribers of the watch stream.
pub struct WatchState {
    snapshot: watch::Sender<Option<Snapshot>>,
    /// True while the snapshot task is running.
    is_polling: Mutex<bool>,
}

impl Default for WatchState {
    fn default() -> Self {
        Self { snapshot: watch::Sender::new(None), is_polling: Mutex::default() }
    }
}

impl WatchState {
    /// Returns true if subscribers remain. Otherwise marks the snapshot task as stopped, so that the next
    /// subscriber restarts it.
    fn continue_polling(&self) -> bool {
        let mut is_looked = self.is_polling.lock();
        *is_looked = self.snapshot.receiver_count() > 0;
        if !*is_looked {
            // Drop the snapshot, because it would be stale for the next subscriber.
            self.snapshot.send_replace(None);
        }
        *is_looked
    }
}

/// The state from which the watched objects are built.
pub struct WatchedState<'a> {
    pub map: &'a ClusterMap,
    pub segments: &'a SegmentHealth,
    pub summary: Cluster,
    pub leader: Option<HostId>,
    pub voters: Vec<HostId>,
    pub reports: &'a Reports,
    /// Progress of the running tasks, by task ID.
    pub progress: BTreeMap<u64, Progress>,
    pub clock: UnixSeconds,
}

impl WatchedState<'_> {
    pub fn objects(self) -> Objects {
        let Self { map, segments, summary, leader, voters, reports, progress, clock } = self;
        let hosts = HostIndex::with_waiting_placed(map);
        let has_majority = summary.control_quorum;
        let vm = |vm| vm_view::vm(map, &hosts, vm, reports, clock, has_majority);
        let task =
            |task: &Task| holdfast_host::view::tasks::task(map, task, progress.get(&task.id.0).copied());
        let alarms = map.alarms.iter().flat_map(|book| {
            let causes = holdfast_alarm::Causes::new(book);
            recent_alarms(book, clock)
                .map(move |alarm| alarms::alarm(alarm, book.muted_until(alarm, clock), &causes))
        });
        iter::once(Object::Cluster(summary.into()))
            .chain(view::hosts(map, leader, &voters).into_iter().map(Object::Host))
            .chain(view::pools(map).into_iter().map(Object::Pool))
            .chain(view::disks(map, map.disks.values()).map(Object::Disk))
            .chain(view::volumes(map, segments).map(Object::Volume))
            .chain(vm_view::images(map).map(Object::Image))
            .chain(vm_view::networks(map).map(Object::Network))
            .chain(map.vms.values().map(|its| Object::Vm(vm(its).into())))
            .chain(alarms.map(|alarm| Object::Alarm(alarm.into())))
            .chain(map.tasks.values().map(|its| Object::Task(task(its).into())))
            .collect()
    }
}

async fn build_snapshot(cx: &Context) -> Snapshot {
    let shared = &cx.shared;
    let alone = Some(view::Connectivity::now(shared)).filter(view::Connectivity::lost_majority);
    let map = view::observed_map(shared);
    let segments = &SegmentHealth::new(&map);
    let leader = shared.control.leader();
    let problems =
        health::problems(shared, &cx.state::<Findings>(), &map, segments, alone.as_ref(), Vec::new());
    let mut summary = view::cluster_summary(&map, segments, leader, alone.as_ref(), shared.host, problems);
    health::add_rebuild(&cx.state::<Findings>(), segments, &mut summary);
    let (reports, progress) = cx.fetch_vm_reports(&map).await;
    let reports = &reports;
    let clock = unix_seconds();
    let voters = cx.shared.control.metrics().voters;
    let broken = shared.peers.heartbeats().broken_paths();
    summary.domains = view::domains::promise(&map, &segments.exposure, &voters, &broken, alone.is_none());
    let state = WatchedState { map: &map, segments, summary, leader, voters, reports, progress, clock };
    (Arc::new(state.objects()), map)
}

/// Publishes changed snapshots for as long as there are subscribers.
async fn publish_snapshots(cx: Context) {
    while cx.state::<WatchState>().continue_polling() {
        let seen = build_snapshot(&cx).await;
        cx.state::<WatchState>().snapshot.send_if_modified(|known| {
            let is_news = known.as_ref().is_none_or(|known| known.0 != seen.0);
            if is_news {
                *known = Some(seen);
            }
            is_news
        });
        sleep(SNAPSHOT_INTERVAL).await;
    }
}

/// Streams a full snapshot and then every change, until the stream is dropped.
async fn watch(cx: Context) -> Result<WatchEventStream, ApiError> {
    let watched = &cx.state::<WatchState>();
    let mut is_looked = watched.is_polling.lock();
    let mut seen = watched.snapshot.subscribe();
    // Mark the existing snapshot as unseen, so that the new subscriber receives it without waiting
    // for a change.
    seen.mark_changed();
    if !std::mem::replace(&mut *is_looked, true) {
        tokio::spawn(publish_snapshots(cx.clone()));
    }
    drop(is_looked);
    let reader = Reader { host: cx.clone(), snapshots: seen, last_sent: Arc::default() };
    Ok(stream::unfold(reader, Reader::next).flatten().boxed())
}

/// Returns the alarms that are active or ended recently.
fn recent_alarms(book: &AlarmRegistry, now: UnixSeconds) -> impl Iterator<Item = &Alarm> {
    let is_recent = move |alarm: &&Alarm| alarm.ended.is_none_or(|ended| now.0 < ended.0 + RECENT_SECONDS);
    book.alarms.values().map(|alarm| &**alarm).filter(is_recent)
}

/// Returns what a role that is limited to tags sees of an object.
fn limited(object: &Object, visible: &Reach) -> Option<Object> {
    let is_visible = match object {
        Object::Cluster(whole) => {
            let Cluster { answered_by, control_quorum, map_age_ms, health, .. } = **whole;
            let problems = whole.problems.iter().filter_map(|it| limited_problem(it, visible)).collect();
            let name = whole.name.clone();
            let version = whole.version.clone();
            let part = Cluster {
                name,
                version,
                answered_by,
                control_quorum,
                map_age_ms,
                health,
                problems,
                ..Cluster::default()
            };
            return Some(Object::Cluster(part.into()));
        }
        Object::Host(host) => return Some(Object::Host(holdfast_host::request::scope::bare_host(host))),
        Object::Vm(vm) => visible.has_named(ObjectType::Vm, &vm.name),
        Object::Volume(volume) => visible.has_named(ObjectType::Volume, &volume.name),
        Object::Alarm(alarm) => visible.has_alarm(alarm.id),
        Object::Task(task) => visible.has_task(task.id),
        _ => false,
    };
    is_visible.then(|| object.clone())
}

/// Returns what a role that is limited to tags sees of a problem. Such a role sees a shutdown, but not its details.
fn limited_problem(problem: &Problem, visible: &Reach) -> Option<Problem> {
    if problem.code == Code::ClusterShutdown {
        let summary = "the cluster shuts down, or waits for its hosts".into();
        return Some(Problem { summary, advice: String::new(), ..problem.clone() });
    }
    visible.is_concerned_by(&problem.subject).then(|| problem.clone())
}

/// A subscriber and the last snapshot that was sent to it.
struct Reader {
    snapshots: watch::Receiver<Option<Snapshot>>,
    last_sent: Arc<Objects>,
    host: Context,
}

impl Reader {
    async fn next(mut self) -> Option<(WatchEventStream, Self)> {
        let (all, map) = loop {
            // On timeout, continue anyway to send a keep-alive.
            if let Ok(ended) = timeout(KEEPALIVE_INTERVAL, self.snapshots.changed()).await {
                ended.ok()?;
            }
            let now = self.snapshots.borrow_and_update().clone();
            if let Some(now) = now {
                break now;
            }
        };
        let visible = self.host.visible(&map);
        let now = match visible.is_everything() {
            true => all,
            false => Arc::new(all.iter().filter_map(|object| limited(object, &visible)).collect::<Objects>()),
        };
        let changed = now.changed_since(&self.last_sent);
        let current = WatchEvent::Current { revision: map.version };
        self.last_sent = now.clone();
        // Build each event only when the connection takes it. The first batch has every object.
        let events = changed.into_iter().map(move |key| now.event(key)).chain([current]);
        Some((stream::iter(events).boxed(), self))
    }
}
