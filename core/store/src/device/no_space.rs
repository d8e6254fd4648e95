//! Retries writes that fail because the file system or thin pool under the disk is full.
//!
//! This error leaves nothing in doubt, unlike a failed flush: a complete retry has the same effect as a
//! slow write. The disk therefore counts as full, not as failed. Whatever depends on the write waits, and the
//! store refuses new data until all retries have succeeded.

use crate::api::{StoreEvent, StoreOutput};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use holdfast_types::{DequeMap, DiskDone, DiskOrder, DiskOrderKind, DiskToken, Duration, Time};

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The writes that have not succeeded yet.
#[derive(Debug, Default)]
pub(crate) struct WriteRetries {
    writes: DequeMap<DiskToken, DiskOrderKind>,
    /// The writes that have lacked space at least once.
    refused: BTreeSet<DiskToken>,
    /// The refused writes that wait for `retry_at`.
    waiting: Vec<DiskToken>,
    retry_at: Option<Time>,
}

impl WriteRetries {
    pub(crate) fn submitted(&mut self, token: DiskToken, kind: &DiskOrderKind) {
        if matches!(kind, DiskOrderKind::Write { .. }) {
            self.writes.insert(token, kind.clone());
        }
    }

    /// Handles a completion. Returns true if it is a write that will be retried.
    pub(crate) fn will_retry(&mut self, now: Time, done: &DiskDone, out: &mut Vec<StoreOutput>) -> bool {
        let lacks_space = done.result.as_ref().is_err_and(|fault| fault.is_no_space());
        if !lacks_space || !self.writes.contains_key(&done.token) {
            self.writes.remove(&done.token);
            if self.is_backing_full()
                && self.refused.remove(&done.token)
                && self.refused.is_empty()
                && done.result.is_ok()
            {
                out.push(StoreOutput::Event(StoreEvent::BackingSpaceAvailable));
            }
            return false;
        }
        if self.refused.is_empty() {
            out.push(StoreOutput::Event(StoreEvent::BackingFull));
        }
        self.refused.insert(done.token);
        self.waiting.push(done.token);
        self.retry_at.get_or_insert(now + RETRY_INTERVAL);
        true
    }

    pub(crate) fn is_backing_full(&self) -> bool {
        !self.refused.is_empty()
    }

    pub(crate) fn refused(&self) -> impl Iterator<Item = &DiskToken> {
        self.refused.iter()
    }

    pub(crate) fn next_timer(&self) -> Option<Time> {
        self.retry_at
    }

    /// Submits the retries that are due, and returns their number.
    pub(crate) fn timer(&mut self, now: Time, out: &mut Vec<StoreOutput>) -> usize {
        if self.retry_at.take_if(|at| *at <= now).is_none() {
            return 0;
        }
        let count = self.waiting.len();
        let retry =
            |token| Some(StoreOutput::Disk(DiskOrder { token, kind: self.writes.get(&token)?.clone() }));
        out.extend(self.waiting.drain(..).filter_map(retry));
        count
    }
}
