//! Ensures that only the latest process of a VM can use the segment (docs/replication.md, W1 to W5).
//!
//! Each request carries the writer generation of its VM process. The first request of a later generation
//! appends a fence to the log. Records that earlier generations have already logged remain valid. All their
//! further requests are rejected, from any gateway and after any delay.

use super::Owner;
use crate::dedup::LatestWriter;
use crate::message::SegmentRequest;
use holdfast_types::{Generation, Lsn, RecordBody, Time};

/// The decision whether a request may be executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    Now,
    /// The request must wait until the fence of the latest writer generation is committed.
    Later,
    /// A later generation holds the volume.
    Superseded(Generation),
}

impl Owner {
    /// Decides whether a request of writer generation `generation` may be executed. If this generation is
    /// newer than any in the log, first appends a fence against all earlier generations.
    pub(super) fn admit(&mut self, now: Time, generation: Generation, is_read: bool) -> Admission {
        if is_read && generation == Generation::NONE {
            // A reader without a generation is only an observer, so it needs no fencing.
            return Admission::Now;
        }
        let generation = if generation == Generation::INITIAL { Generation::NONE } else { generation };
        let none = LatestWriter { generation: Generation::NONE, lsn: Lsn(0) };
        let latest = self.dedup.latest_writer().unwrap_or(none);
        if generation > latest.generation {
            self.dedup.fold(self.commit);
            self.append_record(now, RecordBody::Fence { gateway: generation.fence(), session: None }, None);
            // A write may proceed, because it is logged after the fence and cannot commit before it. A read
            // bypasses the log, so it must wait until the fence is committed.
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

    /// Returns true if a later generation has appeared while the request was in progress.
    pub(super) fn is_superseded(&self, request: &SegmentRequest) -> bool {
        let latest = self.dedup.latest_writer();
        !request.op.is_rewrite() && latest.is_some_and(|latest| request.generation < latest.generation)
    }
}
