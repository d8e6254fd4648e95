//! Fences and ends sessions that no gateway holds any more (`holdfast_cluster::abandoned_sessions`).
//!
//! This cleanup is not urgent, because a new login under the same name fences the old session anyway.

use super::{Shared, sessions};
use holdfast_cluster::{FenceTarget, SessionKey, abandoned_sessions};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Interval between scans for abandoned sessions. A session is ended only if two consecutive scans find it
/// abandoned.
const SCAN_INTERVAL: Duration = Duration::from_secs(30);
/// Timeout for fencing a session in one segment. After a timeout, the next scan for abandoned sessions tries
/// again.
const FENCE_TIMEOUT: Duration = Duration::from_secs(5);

/// Periodically ends abandoned sessions. Never returns.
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

/// Fences a session and any earlier sessions that it replaced and that are still unfenced. Then ends the
/// session in the cluster map. Segments are fenced one at a time, because each fence writes a record to the
/// journal of every copy.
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
