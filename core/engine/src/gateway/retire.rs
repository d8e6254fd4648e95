//! Tells a segment's owner that the last burst of writes is answered (docs/design/store.md#headroom).
//!
//! The copies remember each write until a later record carries a higher `low`, and this takes room in their journals.
//! A segment that gets no further write therefore gets a notice.
//!
//! The notice is sent once, because no retry would cover the death of this host. The cost of a lost notice is bounded:
//!
//! - A fault loses only the notices of the bursts that end around that time.
//! - A copy keeps at most [`super::WRITE_SEQ_WINDOW`] writes of each host. The host's next write removes them, also after
//!   a restart, so the losses in one segment never add up.
//! - The journal's ledger charges these writes. They count towards the fill that raises alarms and refuses new copies.

use super::{Gateway, GatewayOutput, Queue};
use alloc::vec::Vec;
use holdfast_replication::dedup::RETIRE_SESSION;
use holdfast_replication::{SegmentOp, SegmentRequest};
use holdfast_types::{Duration, GatewayId, Generation, RequestId, SECTOR_BYTES, Time};

/// Time between two checks. A segment gets its notice after a whole interval without a new write.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Number of writes that the copies may remember without causing a notice. Scattered small writes thus cost no extra
/// record.
const TOLERATED_WRITES: u64 = 4;

impl Queue {
    /// Returns true if the copies remember many writes, all of which are answered.
    pub(super) fn needs_notice(&self, gateway: GatewayId) -> bool {
        self.remembered > TOLERATED_WRITES && self.low(gateway) > self.next_seq
    }
}

impl Gateway {
    /// Sends the notices that are due.
    pub(super) fn retire(&mut self, now: Time, out: &mut Vec<GatewayOutput>) {
        if self.retire_at.is_none_or(|at| at > now) {
            return;
        }

        let gateway = self.id;
        for key in core::mem::take(&mut self.retiring) {
            let Some(queue) = self.queues.get_mut(&key) else { continue };
            if !self.started || !queue.needs_notice(gateway) {
                continue;
            }
            if core::mem::take(&mut queue.has_new_write) {
                self.retiring.insert(key);
                continue;
            }
            let Some(route) = queue.route.filter(|r| self.links.contains(&r.owner)) else { continue };

            queue.remembered = 0;
            let request = SegmentRequest {
                id: RequestId { gateway, seq: queue.number(true) },
                session: RETIRE_SESSION,
                generation: Generation::NONE,
                low: queue.low(gateway),
                segment: key,
                op: SegmentOp::Status { offset: 0, len: SECTOR_BYTES as u64 },
            };
            out.push(GatewayOutput::Send { to: route.owner, request });
        }
        self.retire_at = (!self.retiring.is_empty()).then(|| now + CHECK_INTERVAL);
    }
}
