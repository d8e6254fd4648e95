//! What initiators had done by this node, volume by volume, in numbers that only count up. What failed is not among it.

use alloc::collections::BTreeMap;
use holdfast_types::{BlockRequest, Duration, VolumeId};

/// Requests of one kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// How many were answered.
    pub requests: u64,
    /// What they read or wrote.
    pub bytes: u64,
    /// How long they took together.
    pub time: Duration,
}

/// Everything that a volume was asked for. Flushes and questions about its layout are neither.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VolumeTraffic {
    /// Reads.
    pub reads: Traffic,
    /// Writes, and what else changes it.
    pub writes: Traffic,
}

/// What a request adds once it is answered.
#[derive(Clone, Copy, Debug)]
pub(super) struct Io {
    pub(super) is_read: bool,
    bytes: u64,
}

impl Io {
    pub(super) fn from_request(request: &BlockRequest) -> Option<Self> {
        let (is_read, bytes) = match request {
            BlockRequest::Read { len, .. } => (true, u64::from(*len)),
            BlockRequest::Write { data, .. } => (false, data.iter().map(|piece| piece.len() as u64).sum()),
            BlockRequest::CompareAndWrite { data, .. } => (false, data.len() as u64),
            // What is only marked as empty takes no bandwidth.
            BlockRequest::Zero { .. } => (false, 0),
            BlockRequest::Flush | BlockRequest::Status { .. } => return None,
        };
        Some(Self { is_read, bytes })
    }

    pub(super) fn count(
        self,
        took: Duration,
        volume: VolumeId,
        totals: &mut BTreeMap<VolumeId, VolumeTraffic>,
    ) {
        let total = totals.entry(volume).or_default();
        let traffic = if self.is_read { &mut total.reads } else { &mut total.writes };
        traffic.requests += 1;
        traffic.bytes += self.bytes;
        traffic.time = traffic.time + took;
    }
}
