//! The API's stream of state changes.
//!
//! A single task builds a snapshot for all subscribers, at most once per second. The task runs only while
//! there are subscribers.

use super::api::NodeBackend;
use super::vms::tasks::progress;
use super::{alarms, health, unix_seconds, view, vms::view as vm_view};
use futures::stream::{self, StreamExt};
use holdfast_alarm::{Alarm, AlarmRegistry};
use holdfast_api::backend::Answer;
use holdfast_api::cluster::ObjectType;
use holdfast_api::watch::{Objects, Watch, WatchEvent, WatchEventStream, changes};
use holdfast_cluster::{ClusterMap, UnixSeconds};
use serde::Serialize;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Interval between snapshots of the cluster state for the API's watch stream.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(1);
/// Idle time after which a keep-alive is sent, so that dead connections are detected.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// Time for which the API's watch stream still includes an alarm after it has ended.
const RECENT_SECONDS: u64 = 86_400;

/// All watched objects, and the version of the map that they were built from.
type Snapshot = Arc<(Objects, u64)>;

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
        let mut is_looked = self.is_polling.lock().unwrap_or_else(|e| e.into_inner());
        *is_looked = self.snapshot.receiver_count() > 0;
        if !*is_looked {
            // Drop the snapshot, because it would be stale for the next subscriber.
            self.snapshot.send_replace(None);
        }
        *is_looked
    }
}

/// Cache of the objects that change only with the cluster map.
#[derive(Default)]
struct MapObjectCache {
    map: Option<Arc<ClusterMap>>,
    objects: Objects,
}

fn add(to: &mut Objects, object_type: ObjectType, id: impl ToString, object: &impl Serialize) {
    // Serialising plain fields cannot fail.
    to.insert((object_type, id.to_string()), serde_json::to_value(object).unwrap_or_default());
}

impl NodeBackend {
    /// Builds a snapshot of all watched objects. Reuses the objects in `before` if the map is unchanged.
    async fn build_snapshot(&self, before: &mut MapObjectCache) -> Snapshot {
        let shared = &self.0;
        let alone = Some(view::Connectivity::now(shared)).filter(view::Connectivity::lost_majority);
        let map = view::observed_map(shared);
        if before.map.as_ref().is_none_or(|known| !Arc::ptr_eq(known, &map)) {
            *before = MapObjectCache {
                objects: map_objects(&map, shared.control.leader()),
                map: Some(map.clone()),
            };
        }
        let mut all = before.objects.clone();
        let problems = health::problems(shared, &map, alone.as_ref(), Vec::new());
        let leader = shared.control.leader();
        add(
            &mut all,
            ObjectType::Cluster,
            "",
            &view::cluster_summary(&map, leader, alone.as_ref(), shared.node, problems),
        );
        let ((reports, raw), clock) = (self.fetch_vm_reports(&map).await, unix_seconds());
        for vm in map.vms.values() {
            add(&mut all, ObjectType::Vm, &vm.name, &vm_view::vm(&map, vm, &reports, clock, alone.is_none()));
        }
        for alarm in map.alarms.iter().flat_map(|book| recent_alarms(book, clock)) {
            let until = map.alarms.as_ref().and_then(|book| book.muted_until(alarm, clock));
            add(&mut all, ObjectType::Alarm, alarm.id, &alarms::show(alarm, until));
        }
        let progress = progress(&raw);
        for task in map.tasks.values() {
            let so_far = progress.get(&task.id.0).copied();
            add(&mut all, ObjectType::Task, task.id.0, &vm_view::task(task, so_far));
        }
        Arc::new((all, map.version))
    }

    /// Publishes changed snapshots for as long as there are subscribers.
    async fn publish_snapshots(self) {
        let mut of_map = MapObjectCache::default();
        while self.0.watched.continue_polling() {
            let seen = self.build_snapshot(&mut of_map).await;
            self.0.watched.snapshot.send_if_modified(|known| {
                let is_news = known.as_ref().is_none_or(|known| known.0 != seen.0);
                if is_news {
                    *known = Some(seen);
                }
                is_news
            });
            sleep(SNAPSHOT_INTERVAL).await;
        }
    }
}

fn map_objects(map: &ClusterMap, leader: Option<holdfast_types::NodeId>) -> Objects {
    let mut all = Objects::new();
    view::nodes(map, leader).iter().for_each(|node| add(&mut all, ObjectType::Node, node.id, node));
    view::pools(map).iter().for_each(|pool| add(&mut all, ObjectType::Pool, &pool.name, pool));
    map.disks.values().for_each(|disk| add(&mut all, ObjectType::Disk, disk.id, &view::disk(map, disk)));
    map.volumes.values().for_each(|v| add(&mut all, ObjectType::Volume, &v.name, &view::volume(map, v)));
    map.images
        .values()
        .for_each(|image| add(&mut all, ObjectType::Image, &image.name, &vm_view::image(map, image)));
    map.networks
        .values()
        .for_each(|n| add(&mut all, ObjectType::Network, &n.name, &vm_view::network(map, n)));
    all
}

/// Returns the alarms that are active or ended recently.
fn recent_alarms(book: &AlarmRegistry, now: UnixSeconds) -> impl Iterator<Item = &Alarm> {
    let is_recent = move |alarm: &&Alarm| alarm.ended.is_none_or(|ended| now.0 < ended.0 + RECENT_SECONDS);
    book.alarms.values().map(|alarm| &**alarm).filter(is_recent)
}

/// A subscriber and the last snapshot that was sent to it.
struct Reader {
    snapshots: watch::Receiver<Option<Snapshot>>,
    last_sent: Snapshot,
}

impl Reader {
    async fn next(mut self) -> Option<(stream::Iter<std::vec::IntoIter<WatchEvent>>, Self)> {
        let now = loop {
            // On timeout, continue anyway to send a keep-alive.
            if let Ok(ended) = timeout(KEEPALIVE_INTERVAL, self.snapshots.changed()).await {
                ended.ok()?;
            }
            let now = self.snapshots.borrow_and_update().clone();
            if let Some(now) = now {
                break now;
            }
        };
        let mut said = changes(&self.last_sent.0, &now.0);
        said.push(WatchEvent::Current { revision: now.1 });
        self.last_sent = now;
        Some((stream::iter(said), self))
    }
}

impl Watch for NodeBackend {
    fn watch(&self) -> Answer<'_, WatchEventStream> {
        Box::pin(async move {
            let watched = &self.0.watched;
            let mut is_looked = watched.is_polling.lock().unwrap_or_else(|e| e.into_inner());
            let mut seen = watched.snapshot.subscribe();
            // Mark the existing snapshot as unseen, so that the new subscriber receives it without waiting
            // for a change.
            seen.mark_changed();
            if !std::mem::replace(&mut *is_looked, true) {
                tokio::spawn(NodeBackend::new(&self.0).publish_snapshots());
            }
            drop(is_looked);
            let reader = Reader { snapshots: seen, last_sent: Arc::default() };
            Ok(stream::unfold(reader, Reader::next).flatten().boxed())
        })
    }
}
