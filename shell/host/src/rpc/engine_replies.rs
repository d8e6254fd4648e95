//! Passes the engine's answers to the tasks that wait for them.

use crate::rpc::fences::Fences;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::oneshot;

pub(crate) static NEXT_REQUEST_ID: AtomicU64 = AtomicU64::new(1);

/// The reply channels of the requests that the engine is running, by request ID.
pub struct Replies<T>(Mutex<BTreeMap<u64, oneshot::Sender<T>>>);

impl<T> Default for Replies<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> Replies<T> {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, oneshot::Sender<T>>> {
        self.0.lock()
    }

    /// Returns a new request ID, and the channel of its reply.
    pub fn expect(&self) -> (u64, oneshot::Receiver<T>) {
        let number = NEXT_REQUEST_ID.fetch_add(1, Ordering::Relaxed);
        let (send, reply) = oneshot::channel();
        self.lock().insert(number, send);
        (number, reply)
    }

    pub fn complete(&self, number: u64, answer: T) {
        // The caller may have stopped waiting.
        let _ = self.lock().remove(&number).map(|caller| caller.send(answer));
    }
}

/// The requests that the data thread has not answered yet.
#[derive(Default)]
pub struct EngineReplies {
    /// Reply channels for the segment checks that the engine is running, by request ID.
    pub checks: Replies<Option<holdfast_replication::CheckReport>>,
    /// Session fences that the engine is writing to segment logs.
    pub fences: Fences,
    pub snapshot_queries: Replies<Option<holdfast_types::SnapshotAnswer>>,
    pub rewrites: Replies<Result<(), holdfast_types::BlockError>>,
}
