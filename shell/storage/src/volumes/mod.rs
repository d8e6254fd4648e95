//! The services of volumes: sessions, reservations, checks, scrubs, and the proposals of segment owners.

pub mod check;
pub mod losses;
pub mod proposals;
pub mod reservations;
pub mod scrub;
pub mod sessions;

use holdfast_engine::{Input, SnapshotQuery};
use holdfast_host::Shared;
use holdfast_types::{SegmentId, SnapshotAnswer};
use tokio::sync::oneshot;

/// Sends a query to the copies of a segment. The answer is `None` if no copy gives one.
pub fn ask_segment(
    shared: &Shared,
    segment: SegmentId,
    query: SnapshotQuery,
) -> oneshot::Receiver<Option<SnapshotAnswer>> {
    let (number, answer) = shared.replies.snapshot_queries.expect();
    shared.data.input(Input::QuerySnapshots { number, segment, query });
    answer
}
