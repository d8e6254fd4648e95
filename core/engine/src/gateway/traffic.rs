//! Monotonic per-volume counters of the initiator I/O through this host. Failed requests are not counted.

use alloc::collections::BTreeMap;
use holdfast_types::{BlockRequest, Duration, Time, VolumeId};

/// Counters for one kind of request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Number of successful requests.
    pub requests: u64,
    /// Total bytes read or written.
    pub bytes: u64,
    /// Sum of the request latencies.
    pub time: Duration,
}

/// Read and write counters of a volume. Flushes and allocation status queries are not counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VolumeTraffic {
    pub reads: Traffic,
    /// All requests that modify the volume.
    pub writes: Traffic,
    /// The number of `writes` that were discards.
    pub discards: u64,
    /// The lengths of the other requests to zero a range. `writes` has no bytes for them, because they transfer no data.
    pub zeroed_bytes: u64,
}

/// The amount that a request adds to the counters when it succeeds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Io {
    pub(super) is_read: bool,
    bytes: u64,
    is_discard: bool,
    zeroed_bytes: u64,
}

impl Io {
    pub(super) fn from_request(request: &BlockRequest) -> Option<Self> {
        let write = |bytes| Self { bytes, ..Self::default() };
        Some(match request {
            BlockRequest::Read { len, .. } => {
                Self { is_read: true, bytes: u64::from(*len), ..Self::default() }
            }
            BlockRequest::Write { data, .. } => write(data.iter().map(|piece| piece.len() as u64).sum()),
            BlockRequest::CompareAndWrite { data, .. } => write(data.len() as u64),
            BlockRequest::Zero { is_discard: true, .. } => Self { is_discard: true, ..Self::default() },
            BlockRequest::Zero { len, .. } => Self { zeroed_bytes: *len, ..Self::default() },
            BlockRequest::Flush | BlockRequest::Status { .. } => return None,
        })
    }

    pub(super) fn count(
        self,
        took: Duration,
        volume: VolumeId,
        totals: &mut BTreeMap<VolumeId, VolumeTraffic>,
    ) {
        let total = totals.entry(volume).or_default();
        total.discards += u64::from(self.is_discard);
        total.zeroed_bytes += self.zeroed_bytes;

        let traffic = if self.is_read { &mut total.reads } else { &mut total.writes };
        traffic.requests += 1;
        traffic.bytes += self.bytes;
        traffic.time = traffic.time + took;
    }
}

impl super::Gateway {
    /// Returns the start of each volume's oldest unanswered request.
    pub fn oldest_requests(&self) -> BTreeMap<VolumeId, Time> {
        // Requests are numbered in their order of arrival, and the last entry for a key stays.
        self.requests.values().rev().map(|request| (request.volume, request.began)).collect()
    }
}
