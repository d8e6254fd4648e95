//! Makes the shards of a host look like one engine to the control plane.

use super::{Layout, ShardId};
use crate::Input;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::{vec, vec::Vec};
use holdfast_cluster::{ClusterMap, FenceTarget};
use holdfast_types::{DiskId, HostId, ProcessIncarnation, SegmentKey};

/// The owner of a host's [`Layout`]. Each shard must get its inputs in the order in which they were dispatched.
#[derive(Debug)]
pub struct Dispatcher {
    layout: Arc<Layout>,
    map: Arc<ClusterMap>,
    /// The latest gateway incarnation for which a successor was requested.
    renewed: ProcessIncarnation,
}

impl Dispatcher {
    pub fn new(host: HostId, shards: u8) -> Self {
        Self {
            layout: Arc::new(Layout::new(host, shards)),
            map: Arc::default(),
            renewed: ProcessIncarnation(0),
        }
    }

    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Returns the latest map. A shard must get it before it handles bytes that an initiator has sent since, even ahead of
    /// its queue. The disks of a VM then enter a snapshot at one instant, although they have different shards
    /// (replication.md N2).
    pub fn latest(&self) -> (Arc<Layout>, Arc<ClusterMap>) {
        (self.layout.clone(), self.map.clone())
    }

    /// Returns the shard to which a disk must be attached. The other shards learn the assignment with the map that lists
    /// the disk.
    pub fn assign_disk(&mut self, disk: DiskId) -> ShardId {
        Arc::make_mut(&mut self.layout).assign_disk(&self.map, disk)
    }

    /// Returns true for the first [`crate::Output::RenewGateway`] about `ended`. All shards share the gateway's
    /// incarnation, so a second renewal would fence the result of the first.
    pub fn begins_renewal(&mut self, ended: ProcessIncarnation) -> bool {
        let is_first = ended > self.renewed;
        self.renewed = self.renewed.max(ended);
        is_first
    }

    /// Addresses an input of the control plane to the shards that it concerns.
    ///
    /// # Panics
    /// For an input from a shard's own disks, sockets or timer.
    pub fn dispatch(&mut self, input: Input) -> Vec<(ShardId, Input)> {
        let shard = match &input {
            Input::Map(map) => return self.map_changed(map),
            Input::Started(run) => return self.to_all(|| Input::Started(*run)),
            Input::GatewayRenewed(run) => return self.to_all(|| Input::GatewayRenewed(*run)),
            Input::NotJoined => return self.to_all(|| Input::NotJoined),
            Input::HandOver => return self.to_all(|| Input::HandOver),
            Input::Checkpoint => return self.to_all(|| Input::Checkpoint),
            // Shards without the connection ignore these.
            Input::PingInitiator(id) => return self.to_all(|| Input::PingInitiator(*id)),
            Input::SessionMoved(id) => return self.to_all(|| Input::SessionMoved(*id)),
            Input::RegistrationDelayed(id) => return self.to_all(|| Input::RegistrationDelayed(*id)),
            &Input::ReservationsServed { connection, tag, request, result } => {
                return self.to_all(|| Input::ReservationsServed { connection, tag, request, result });
            }
            Input::UnitReset { sender, .. } => self.layout.of_volume(sender.volume),
            Input::SessionRegistered { connection, registration } => {
                match self.layout.of_volume(registration.volume) {
                    // The volume was deleted, but its session still waits for an answer.
                    None => return self.to_all(|| Input::SessionMoved(*connection)),
                    shard => shard,
                }
            }
            Input::MapRefreshDone { shard, .. } => Some(*shard),
            Input::Proposed { number, .. } => Some(ShardId::of_number(*number)),
            Input::Fence { number, target, segments } => return self.split_fence(*number, *target, segments),
            Input::Check { segment, .. } => self.layout.of_owner(&self.map, segment.segment),
            Input::QuerySnapshots { segment, .. }
            | Input::Rewrite { segment, .. }
            | Input::Unwrite { segment, .. } => self.layout.of_volume(segment.volume),
            Input::DiskAttached { .. }
            | Input::DiskDone { .. }
            | Input::LinkUp(_)
            | Input::LinkDown(_)
            | Input::PeerUp(_)
            | Input::Frame { .. }
            | Input::SessionOpened { .. }
            | Input::SessionBytes { .. }
            | Input::SessionWritable { .. }
            | Input::SessionClosed(_)
            | Input::SessionTransferred { .. }
            | Input::Layout { .. }
            | Input::Local(_)
            | Input::Timer => {
                unreachable!("only inputs of the control plane are dispatched")
            }
        };

        // Any shard can answer that the segment is not here.
        vec![(shard.unwrap_or_default(), input)]
    }

    fn map_changed(&mut self, map: &Arc<ClusterMap>) -> Vec<(ShardId, Input)> {
        if map.version > self.map.version {
            self.map = map.clone();
            if !self.layout.covers(map) {
                Arc::make_mut(&mut self.layout).extend(map);
            }
        }
        self.to_all(|| Input::Layout { layout: self.layout.clone(), map: self.map.clone() })
    }

    /// Splits a fence request by the shards that own its segments. A shard that owns none of them is not asked, because it
    /// may hang.
    fn split_fence(
        &self,
        number: u64,
        target: FenceTarget,
        segments: &[SegmentKey],
    ) -> Vec<(ShardId, Input)> {
        let mut parts: BTreeMap<ShardId, Vec<SegmentKey>> = BTreeMap::new();
        for key in segments {
            let shard = self.layout.of_owner(&self.map, key.segment).unwrap_or_default();
            parts.entry(shard).or_default().push(*key);
        }

        parts
            .into_iter()
            .map(|(shard, segments)| (shard, Input::Fence { number, target, segments }))
            .collect()
    }

    fn to_all(&self, input: impl Fn() -> Input) -> Vec<(ShardId, Input)> {
        self.layout.shards().map(|shard| (shard, input())).collect()
    }
}
