//! Fences against sessions, in the logs of segments that this node owns (replication.md H13). A segment without a quorum commits
//! its fence when that is back, hours later perhaps. Whoever asks is answered soon all the same, and asks again: the connection
//! that carries the answer carries consensus as well.

use super::Shared;
use super::api::NEXT_REQUEST_ID;
use holdfast_engine::Input;
use holdfast_types::{GatewayId, SegmentKey, SessionId};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::watch;

/// Then the answer is: not yet.
const REPLY_TIMEOUT: Duration = Duration::from_millis(200);

/// Whose session is fenced, and where.
type Target = (SegmentKey, GatewayId, SessionId);

/// A fence, and what came of it once that is known.
type PendingFence = (Target, watch::Sender<Option<bool>>);

/// Those that the engine has under way, by number. Asked for again, one is waited for, and no second one begun.
#[derive(Default)]
pub struct Fences(Mutex<BTreeMap<u64, PendingFence>>);

impl Fences {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, PendingFence>> {
        self.0.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// The engine says what came of one. False: this node does not own the segment any more.
    pub fn complete(&self, number: u64, done: bool) {
        if let Some((_, told)) = self.lock().remove(&number) {
            told.send_replace(Some(done));
        }
    }
}

/// Whether the session is fenced there; asked for again until it is.
pub async fn fence(shared: &Shared, target: Target) -> bool {
    let mut wait = {
        let mut under_way = shared.fences.lock();
        match under_way.values().find(|(of, _)| *of == target) {
            Some((_, told)) => told.subscribe(),
            None => {
                let (told, wait) = watch::channel(None);
                let number = NEXT_REQUEST_ID.fetch_add(1, Ordering::Relaxed);
                under_way.insert(number, (target, told));
                let (segment, gateway, session) = target;
                shared.data.input(Input::FenceSession { number, segment, gateway, session });
                wait
            }
        }
    };
    let done = tokio::time::timeout(REPLY_TIMEOUT, wait.wait_for(Option::is_some)).await;
    matches!(done, Ok(Ok(done)) if *done == Some(true))
}
