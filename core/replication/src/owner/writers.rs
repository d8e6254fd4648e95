//! Who may use the segment: of the processes that a virtual machine had, only the latest (docs/replication.md, W1 to W5).
//!
//! The first request of a later generation puts a fence into the log. What the earlier ones have in the log by then counts; nothing more of
//! them ever does, whichever gateway it comes over and however late.

use super::Owner;
use crate::dedup::LatestWriter;
use crate::message::SegmentRequest;
use holdfast_types::{Generation, Lsn, RecordBody, Time};

/// Whether a request may be carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    Now,
    /// Once the fence that decides it is committed.
    Later,
    /// A later generation has the volume.
    Superseded(Generation),
}

impl Owner {
    /// Whether the request is of the latest generation. One of a later generation than the segment has seen fences the others first.
    pub(super) fn admit(&mut self, now: Time, generation: Generation, is_read: bool) -> Admission {
        if is_read && generation == Generation::NONE {
            // Nobody builds on what a bystander reads.
            return Admission::Now;
        }
        let none = LatestWriter { generation: Generation::NONE, lsn: Lsn(0) };
        let latest = self.dedup.latest_writer().unwrap_or(none);
        if generation > latest.generation {
            self.dedup.fold(self.commit);
            self.append_record(now, RecordBody::Fence { gateway: generation.fence(), session: None }, None);
            // A write stands behind the fence in the log; a read would pass it.
            return if is_read { Admission::Later } else { Admission::Now };
        }
        let is_settled = latest.lsn <= self.commit;
        match generation == latest.generation {
            true if is_read && !is_settled => Admission::Later,
            true => Admission::Now,
            false if is_settled => Admission::Superseded(latest.generation),
            false => Admission::Later,
        }
    }

    /// Whether a later generation came while the request was under way.
    pub(super) fn is_superseded(&self, request: &SegmentRequest) -> bool {
        let latest = self.dedup.latest_writer();
        latest.is_some_and(|latest| request.generation < latest.generation)
    }
}
