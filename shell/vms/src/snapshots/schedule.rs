//! Takes the scheduled snapshots that fall to this host (holdfast-director).

use super::{take, timed_name};
use futures::{StreamExt, stream};
use holdfast_cluster::Subject;
use holdfast_director::schedules::due_snapshots;
use holdfast_events::AlarmEvent;
use holdfast_host::events::object_of;
use holdfast_host::{Shared, unix_seconds};
use holdfast_types::SnapshotKind;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const TICK_INTERVAL: Duration = Duration::from_secs(1);
const MAX_CONCURRENT_SNAPSHOTS: usize = 4;

/// Pause before a failed snapshot is tried again, unless its schedule is faster.
const RETRY_SECONDS: u64 = 60;

/// Takes scheduled snapshots until the host stops.
pub async fn take_snapshots(shared: Arc<Shared>) -> anyhow::Result<()> {
    // After a failed snapshot, its VM or volume is skipped until the time noted here.
    let mut paused: BTreeMap<Subject, Instant> = BTreeMap::new();
    loop {
        sleep(TICK_INTERVAL).await;
        paused.retain(|_, until| Instant::now() < *until);
        if due_snapshots(&shared.map(), shared.host, unix_seconds()).is_empty() {
            continue;
        }

        // The local map may be stale, so decide again with the newest one.
        let map = shared.wait_for_newest_map().await;
        let mut due = due_snapshots(&map, shared.host, unix_seconds());
        due.retain(|subject| !paused.contains_key(subject));

        let take_one = |subject| {
            let shared = shared.clone();
            let name = timed_name(&map, subject, "auto-");
            async move { (subject, take(&shared, subject, name, SnapshotKind::Scheduled).await) }
        };
        let results: Vec<_> =
            stream::iter(due).map(take_one).buffer_unordered(MAX_CONCURRENT_SNAPSHOTS).collect().await;

        for (subject, result) in results {
            let Err(error) = result else { continue };
            shared.events.record(AlarmEvent::SnapshotFailed {
                of: object_of(&map, subject),
                reason: error.to_string(),
            });
            let every = map.snapshot_schedules.get(&subject).map_or(0, |schedule| schedule.every_seconds);
            paused.insert(subject, Instant::now() + Duration::from_secs(every.min(RETRY_SECONDS)));
        }
    }
}
