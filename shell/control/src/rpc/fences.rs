//! Writes session fences to the logs of segments that this host owns. A session fence is a log record after
//! which an old initiator session can no longer write (replication.md H13).
//!
//! A segment without quorum commits its fence only when quorum returns, which may take hours. Requests that
//! stayed open so long could fill the connection that consensus also uses. The caller therefore promptly gets
//! the reply "not yet", and must retry.

use crate::rpc::engine_replies::NEXT_REQUEST_ID;
use crate::rpc::host_requests;
use holdfast_data::DataHandle;
use holdfast_engine::Input;
use holdfast_types::{GatewayId, SegmentKey, SessionId};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;

/// Time to wait for a fence to commit before replying "not yet".
const REPLY_TIMEOUT: Duration = Duration::from_millis(200);

host_requests! {
    /// Asks the owner of a segment for a fence. The reply is that of [`fence`].
    Fence { segment: SegmentKey, gateway: GatewayId, session: SessionId } -> bool;
}

/// The segment and the session to fence.
type Target = (SegmentKey, GatewayId, SessionId);

/// A fence and the channel for its result.
type PendingFence = (Target, watch::Sender<Option<bool>>);

/// Fences in progress in the engine, by request ID. A retry waits for the existing fence instead of starting
/// a second one.
#[derive(Default)]
pub struct Fences(Mutex<BTreeMap<u64, PendingFence>>);

impl Fences {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, PendingFence>> {
        self.0.lock()
    }

    /// Delivers the engine's result for a fence. `done` is false if this host no longer owns the segment.
    pub fn complete(&self, number: u64, done: bool) {
        if let Some((_, told)) = self.lock().remove(&number) {
            told.send_replace(Some(done));
        }
    }
}

/// Starts a fence or joins the one in progress. Returns true once it is committed; otherwise the caller must
/// retry.
pub async fn fence(fences: &Fences, data: &DataHandle, target: Target) -> bool {
    let mut wait = {
        let mut under_way = fences.lock();
        match under_way.values().find(|(of, _)| *of == target) {
            Some((_, told)) => told.subscribe(),
            None => {
                let (told, wait) = watch::channel(None);
                let number = NEXT_REQUEST_ID.fetch_add(1, Ordering::Relaxed);
                under_way.insert(number, (target, told));
                let (segment, gateway, session) = target;
                data.input(Input::FenceSession { number, segment, gateway, session });
                wait
            }
        }
    };
    let done = tokio::time::timeout(REPLY_TIMEOUT, wait.wait_for(Option::is_some)).await;
    matches!(done, Ok(Ok(done)) if *done == Some(true))
}
