//! Fences and ends the sessions that nobody holds any more (`holdfast_cluster::abandoned_sessions`). There is no hurry: whoever
//! logs in again under the same name does it by itself.

use super::{Shared, sessions};
use holdfast_cluster::{FenceTarget, SessionKey, abandoned_sessions};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How often it looks. What it finds twice is abandoned.
const SCAN_INTERVAL: Duration = Duration::from_secs(30);
/// A segment that does not serve is left for the next time.
const FENCE_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs for as long as the daemon.
pub async fn end_abandoned_sessions(shared: Arc<Shared>) {
    let mut before = BTreeMap::new();
    loop {
        tokio::time::sleep(SCAN_INTERVAL).await;
        let map = shared.map();
        if map.sessions.values().all(|s| s.ended) {
            continue;
        }
        let Some(status) = shared.data.status().await else { continue };
        let open = status.sessions.iter().map(|s| s.session).collect();
        let found = abandoned_sessions(&map, shared.node, &open);
        for (key, target) in found.iter().filter(|(key, target)| before.get(*key) == Some(*target)) {
            fence_and_forget(&shared, key, *target).await;
        }
        before = found;
    }
}

/// One segment after the other, since each fence is a record in three journals. With it goes what it had still to fence itself.
async fn fence_and_forget(shared: &Arc<Shared>, key: &SessionKey, target: FenceTarget) {
    let map = shared.map();
    let unfenced = map.sessions.get(key).map(|s| s.unfenced.clone()).unwrap_or_default();
    for segment in map.segments_of(key.volume) {
        for target in unfenced.iter().chain([&target]) {
            let fenced = sessions::fence(shared, segment.key, *target);
            if tokio::time::timeout(FENCE_TIMEOUT, fenced).await.is_err() {
                return;
            }
        }
    }
    sessions::forget(shared, key, target).await;
}
