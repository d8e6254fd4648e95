//! The stream of state. What there is is put together once for all who read, at most once a second, and only while somebody does.

use super::api::NodeBackend;
use super::vms::tasks::progress;
use super::{alarms, health, unix_seconds, view, vms::view as vm_view};
use futures::stream::{self, StreamExt};
use holdfast_alarm::{Alarm, AlarmRegistry};
use holdfast_api::backend::Answer;
use holdfast_api::cluster::Noun;
use holdfast_api::watch::{Objects, Watch, WatchEvent, WatchEventStream, changes};
use holdfast_cluster::{ClusterMap, UnixSeconds};
use serde::Serialize;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// What changed is said at most so often.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(1);
/// When nothing changes, that is said after this time: a connection that has died is noticed.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// Alarms that ended so lately are watched, too.
const RECENT_SECONDS: u64 = 86_400;

/// What there is, and the version of the map that it is of.
type Snapshot = Arc<(Objects, u64)>;

/// What those who read the stream have in common.
pub struct WatchState {
    snapshot: watch::Sender<Option<Snapshot>>,
    /// Whether somebody looks for them.
    is_polling: Mutex<bool>,
}

impl Default for WatchState {
    fn default() -> Self {
        Self { snapshot: watch::Sender::new(None), is_polling: Mutex::default() }
    }
}

impl WatchState {
    /// Whether to go on looking. Who comes later has it begun anew.
    fn continue_polling(&self) -> bool {
        let mut is_looked = self.is_polling.lock().unwrap_or_else(|e| e.into_inner());
        *is_looked = self.snapshot.receiver_count() > 0;
        if !*is_looked {
            // What was seen is of no use to who comes later.
            self.snapshot.send_replace(None);
        }
        *is_looked
    }
}

/// What storage is made of, which changes with the map only.
#[derive(Default)]
struct MapObjectCache {
    map: Option<Arc<ClusterMap>>,
    objects: Objects,
}

fn add(to: &mut Objects, noun: Noun, id: impl ToString, object: &impl Serialize) {
    // Plain fields: it can be written.
    to.insert((noun, id.to_string()), serde_json::to_value(object).unwrap_or_default());
}

impl NodeBackend {
    /// Everything that is watched. `before` spares the work for what is as it was.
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
            Noun::Cluster,
            "",
            &view::cluster_summary(&map, leader, alone.as_ref(), shared.node, problems),
        );
        let ((reports, raw), clock) = (self.fetch_vm_reports(&map).await, unix_seconds());
        for vm in map.vms.values() {
            add(&mut all, Noun::Vm, &vm.name, &vm_view::vm(&map, vm, &reports, clock));
        }
        for alarm in map.alarms.iter().flat_map(|book| recent_alarms(book, clock)) {
            let until = map.alarms.as_ref().and_then(|book| book.muted_until(alarm, clock));
            add(&mut all, Noun::Alarm, alarm.id, &alarms::show(alarm, until));
        }
        let progress = progress(&raw);
        for task in map.tasks.values() {
            let so_far = progress.get(&task.id.0).copied();
            add(&mut all, Noun::Task, task.id.0, &vm_view::task(task, so_far));
        }
        Arc::new((all, map.version))
    }

    /// Looks for as long as somebody reads.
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
    view::nodes(map, leader).iter().for_each(|node| add(&mut all, Noun::Node, node.id, node));
    view::pools(map).iter().for_each(|pool| add(&mut all, Noun::Pool, &pool.name, pool));
    map.disks.values().for_each(|disk| add(&mut all, Noun::Disk, disk.id, &view::disk(map, disk)));
    map.volumes.values().for_each(|v| add(&mut all, Noun::Volume, &v.name, &view::volume(map, v)));
    map.images
        .values()
        .for_each(|image| add(&mut all, Noun::Image, &image.name, &vm_view::image(map, image)));
    map.networks.values().for_each(|n| add(&mut all, Noun::Network, &n.name, &vm_view::network(map, n)));
    all
}

/// Those that are so still, and those that ended lately.
fn recent_alarms(book: &AlarmRegistry, now: UnixSeconds) -> impl Iterator<Item = &Alarm> {
    let is_recent = move |alarm: &&Alarm| alarm.ended.is_none_or(|ended| now.0 < ended.0 + RECENT_SECONDS);
    book.alarms.values().map(|alarm| &**alarm).filter(is_recent)
}

/// A reader, and what it was told.
struct Reader {
    snapshots: watch::Receiver<Option<Snapshot>>,
    last_sent: Snapshot,
}

impl Reader {
    async fn next(mut self) -> Option<(stream::Iter<std::vec::IntoIter<WatchEvent>>, Self)> {
        let now = loop {
            // Without news it says that it lives.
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
            // What the others know already is news to this one.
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
