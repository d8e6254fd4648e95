//! Asks the owners of segments to log a fence, and passes such requests to this host's engines. A fence is a log record
//! after which an old session or writer generation can no longer write (replication.md H13).
//!
//! A segment without quorum commits its fence only when quorum returns, which may take hours. Requests that
//! stayed open so long could fill the connection that consensus also uses. The caller therefore promptly learns
//! which fences are committed so far, and must ask again for the others.

use crate::rpc::engine_replies::NEXT_REQUEST_ID;
use crate::rpc::peers::PeerClient;
use crate::rpc::{SegmentList, host_requests, segment_list};
use holdfast_cluster::FenceTarget;
use holdfast_data::DataHandle;
use holdfast_engine::Input;
use holdfast_engine::route::fences::REPLY_AFTER;
use holdfast_types::{HostId, SegmentKey, VolumeId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

/// Time after which a shard that hangs is left out of the reply.
const SHARD_TIMEOUT: Duration = Duration::from_nanos(5 * REPLY_AFTER.0);
host_requests! {
    /// Asks for a fence in the segments with these indexes. The reply has the indexes of the committed ones.
    FenceSegments { target: FenceTarget, volume: VolumeId, segments: SegmentList } -> Vec<u32>;
}

/// A shard's answer.
struct Part {
    asked: usize,
    committed: Vec<u32>,
}

/// The requests for fences that the engines are working on, by request ID.
#[derive(Default)]
pub struct Fences(Mutex<BTreeMap<u64, mpsc::UnboundedSender<Part>>>);

impl Fences {
    /// Delivers a shard's answer, unless the caller has stopped waiting.
    pub fn complete(&self, number: u64, asked: usize, committed: Vec<u32>) {
        if let Some(caller) = self.0.lock().get(&number) {
            let _ = caller.send(Part { asked, committed });
        }
    }

    fn expect(&self) -> (u64, mpsc::UnboundedReceiver<Part>) {
        let number = NEXT_REQUEST_ID.fetch_add(1, Ordering::Relaxed);
        let (sender, parts) = mpsc::unbounded_channel();

        let mut callers = self.0.lock();
        callers.retain(|_, caller| !caller.is_closed());
        callers.insert(number, sender);
        (number, parts)
    }
}

/// Logs a fence in segments that this host owns. Returns the indexes of those that have committed it.
pub async fn fence(
    fences: &Fences,
    data: &DataHandle,
    target: FenceTarget,
    segments: Vec<SegmentKey>,
) -> Vec<u32> {
    let (number, mut parts) = fences.expect();
    let mut unanswered = segments.len();
    data.input(Input::Fence { number, target, segments });

    let deadline = Instant::now() + SHARD_TIMEOUT;
    let mut committed = Vec::new();
    while unanswered > 0
        && let Ok(Some(part)) = timeout_at(deadline, parts.recv()).await
    {
        unanswered -= part.asked;
        committed.extend(part.committed);
    }
    committed
}

/// Asks an owner for a fence in segments of one volume. Returns the indexes of those that have committed it.
pub async fn ask_owner(
    peers: &PeerClient,
    owner: HostId,
    target: FenceTarget,
    keys: &[SegmentKey],
) -> Vec<u32> {
    let Some(first) = keys.first() else { return Vec::new() };
    let segments = segment_list(keys);

    let request = FenceSegments { target, volume: first.segment.volume, segments };
    peers.call_host(owner, &request).await.unwrap_or_default()
}
