//! Limits the worker processes for requests. Any viewer can cause one, and each derives a key.
//!
//! Each target has its own limit, so that a hung target delays only the requests for itself.

use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};

const WORKERS_PER_TARGET: usize = 2;

static LIMITS: Mutex<BTreeMap<String, Arc<Semaphore>>> = Mutex::const_new(BTreeMap::new());

/// Waits until a request may start a worker for `target`. The turn ends when the result is dropped.
pub(super) async fn wait(target: &str) -> Option<OwnedSemaphorePermit> {
    let mut all = LIMITS.lock().await;
    all.retain(|_, limit| Arc::strong_count(limit) > 1);
    let limit =
        all.entry(target.into()).or_insert_with(|| Arc::new(Semaphore::new(WORKERS_PER_TARGET))).clone();
    drop(all);
    limit.acquire_owned().await.ok()
}
