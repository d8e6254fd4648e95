//! Owner requests that do not change the log, such as leases, log fetches, block repairs and resync
//! transfers. A replica serves them only for the latest owner that sealed it, and only once that seal is
//! durable.

use super::{Peer, Replica, ReplicaOutput};
use crate::message::Body;
use alloc::vec::Vec;
use holdfast_checksum::block_checksum;
use holdfast_types::{
    BlockIndex, ImageBlock, LOST_BLOCK, Lsn, SnapshotOp, StoreOrder, StoreOutcome, StoreRefusal, Time,
};

/// Maximum number of owner requests that wait for the store as a `Service`. Further requests are dropped, and
/// the owner retries them.
const MAX_SERVICES: usize = 256;

/// An owner request that waits for a store operation.
#[derive(Debug)]
pub(crate) enum Service {
    Fetch { peer: Peer, number: u64 },
    Read { peer: Peer, number: u64, block: BlockIndex },
    Heal { peer: Peer, number: u64 },
    Image { peer: Peer, number: u64 },
    Digest { peer: Peer, number: u64 },
    ListExtents { peer: Peer, number: u64 },
    ReserveSpace { peer: Peer, number: u64 },
    Snapshot { peer: Peer, number: u64 },
}

impl Service {
    pub(crate) fn peer(&self) -> Peer {
        match self {
            Service::Fetch { peer, .. }
            | Service::Read { peer, .. }
            | Service::Heal { peer, .. }
            | Service::Image { peer, .. }
            | Service::Digest { peer, .. }
            | Service::ListExtents { peer, .. }
            | Service::Snapshot { peer, .. }
            | Service::ReserveSpace { peer, .. } => *peer,
        }
    }
}

impl Replica {
    /// Serves an owner's request that does not change the log. The request is handled at once, or becomes a store order
    /// whose outcome `served` sends back. It is ignored unless this copy is durably sealed at the owner's epoch and has
    /// capacity.
    pub(super) fn serve(&mut self, peer: Peer, body: Body, now: Time, out: &mut Vec<ReplicaOutput>) {
        if peer.epoch != self.promised
            || self.durable_promise != peer.epoch
            || self.services.len() >= MAX_SERVICES
        {
            return;
        }

        let (service, order) = match body {
            Body::Lease { number, owner_disk } => {
                let granted = self.lease.grant(now, (peer.host, owner_disk), (peer.epoch, number));
                return self.send(peer, Body::LeaseReply { number, granted }, out);
            }
            Body::Release { number, owner_disk } => {
                return self.lease.release(now, (peer.host, owner_disk), (peer.epoch, number));
            }
            Body::Probe { number } => return self.send(peer, Body::ProbeReply { number }, out),
            Body::Fetch { number, after, max_bytes } => {
                let order = StoreOrder::ReadLog { after, max_bytes: max_bytes as usize };
                (Service::Fetch { peer, number }, order)
            }
            Body::Read { number, block, min_lsn } => {
                if self.incomplete_since.is_some() {
                    return self.send(peer, Body::ReadReply { number, block: None }, out);
                }
                if self.committed < min_lsn {
                    // A copy that lags is not damaged. Without a reply the owner asks again.
                    return;
                }

                // An image has the content and the LSN of the same instant, even if the block keeps changing.
                let order = StoreOrder::ReadImage { extent: block.extent(), since: Lsn(0) };
                (Service::Read { peer, number, block }, order)
            }
            Body::Heal { number, block } => {
                if !is_intact(&block) {
                    return self.send(peer, Body::HealReply { number, replaced: false }, out);
                }
                (Service::Heal { peer, number }, StoreOrder::Heal { block })
            }
            Body::Image { number, blocks } => {
                if self.incomplete_since.is_none() || self.keeps_versions {
                    // This copy is no longer learning, perhaps because it was freed and created again. Without
                    // a reply the owner times out and restarts the resync, instead of repeating the image.
                    return;
                }
                if !blocks.iter().all(|b| b.is_lost() || is_intact(b)) {
                    return self.send(peer, Body::ImageReply { number, installed: false }, out);
                }
                (Service::Image { peer, number }, StoreOrder::InstallImage { blocks })
            }
            Body::Digest { number, extent } => {
                (Service::Digest { peer, number }, StoreOrder::Digest { extent })
            }
            Body::ListExtents { number } => (Service::ListExtents { peer, number }, StoreOrder::ListExtents),
            Body::ReserveSpace { number, wanted, after } => {
                (Service::ReserveSpace { peer, number }, StoreOrder::ReserveSpace { wanted, after })
            }
            Body::Snapshot { number, op } if self.accepts(&op) => {
                self.keeps_versions |= matches!(op, SnapshotOp::Resume { .. });
                (Service::Snapshot { peer, number }, StoreOrder::Snapshot(op))
            }
            // The remaining messages are replies, which copies never receive, or were handled by `receive`.
            _ => return,
        };

        let order = self.submit(order, out);
        self.services.insert(order, service);
    }

    /// Returns false if the operation belongs to an earlier resync, or carries versions that were damaged in transit.
    fn accepts(&self, op: &SnapshotOp) -> bool {
        match op {
            SnapshotOp::Resume { base, .. } => {
                self.incomplete_since.is_some() && !self.lost && *base >= self.restarted_at
            }
            SnapshotOp::Install { versions, data } => versions
                .iter()
                .zip(data)
                .all(|(version, data)| block_checksum(data) == version.checksum || data[..] == LOST_BLOCK),
            _ => true,
        }
    }

    /// Replies to the owner's request `service` with the store's outcome, unless a newer epoch has sealed this copy
    /// meanwhile.
    pub(super) fn served(&mut self, service: Service, outcome: StoreOutcome, out: &mut Vec<ReplicaOutput>) {
        let peer = service.peer();
        if self.halted || peer.epoch != self.promised {
            return;
        }

        let body = match (service, outcome) {
            (Service::Fetch { number, .. }, StoreOutcome::Log { records }) => {
                Body::FetchReply { number, records }
            }
            (Service::Fetch { number, .. }, _) => Body::FetchReply { number, records: Vec::new() },
            (Service::Read { number, block, .. }, StoreOutcome::Image { blocks, .. }) => {
                let unwritten = ImageBlock { block, lsn: Lsn(0), checksum: 0, data: None };
                let found = blocks.into_iter().find(|b| b.block == block).unwrap_or(unwritten);
                Body::ReadReply { number, block: Some(found).filter(is_intact) }
            }
            (Service::Read { number, .. }, _) => Body::ReadReply { number, block: None },
            (Service::Heal { number, .. }, outcome) => {
                Body::HealReply { number, replaced: outcome == StoreOutcome::Healed { replaced: true } }
            }
            (Service::Image { number, .. }, outcome) => {
                if let StoreOutcome::Refused(reason @ StoreRefusal::Full) = outcome {
                    // Tell the owner that the disk is full, so that it can report the cause. Without this
                    // message, the resync would only appear slow.
                    self.send(peer, Body::Refused { reason }, out);
                }
                Body::ImageReply { number, installed: outcome == StoreOutcome::Installed }
            }
            (Service::Digest { number, .. }, StoreOutcome::Digest { at, blocks }) => {
                // The owner may have missed the earlier report, and would take this copy's gaps for differences.
                self.report_incomplete(peer, out);
                Body::DigestReply { number, at, blocks }
            }
            (Service::ListExtents { number, .. }, StoreOutcome::Extents(extents)) => {
                Body::ExtentsReply { number, extents }
            }
            (Service::ReserveSpace { number, .. }, StoreOutcome::SpaceReserved { spare, credit }) => {
                Body::ReserveSpaceReply { number, refusal: None, spare, credit }
            }
            (Service::ReserveSpace { number, .. }, StoreOutcome::Refused(refusal)) => {
                Body::ReserveSpaceReply { number, refusal: Some(refusal), spare: 0, credit: 0 }
            }
            (Service::Snapshot { number, .. }, outcome) => {
                Body::SnapshotReply { number, answer: outcome.into_snapshot_answer() }
            }
            (Service::ReserveSpace { .. }, _) => return,
            // Send no reply if the store refused. The owner will retry.
            (Service::Digest { .. } | Service::ListExtents { .. }, _) => return,
        };

        self.send(peer, body, out);
    }
}

fn is_intact(block: &ImageBlock) -> bool {
    block.data.as_ref().is_none_or(|data| block_checksum(data) == block.checksum)
}
