//! Applies updates from the control plane: this host's copies and owned segments, request routes, and dead
//! gateways.

use crate::Engine;
use crate::gateway::Route;
use crate::io::{Output, Outputs};
use crate::route::changed::MapDiff;
use crate::route::copies::OwnedSegment;
use crate::timers::TimerKey;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use holdfast_cluster::{ClusterMap, HostState};
use holdfast_replication::{Owner, QueuedWork, Replica};
use holdfast_types::{
    BlockError, DiskId, GatewayId, HostId, ProcessIncarnation, ReplicaRef, SegmentId, SegmentIncarnation,
    SegmentInfo, SegmentKey, SnapshotId, SnapshotNumber, Time, VolumeId,
};

impl Engine {
    /// Starts to serve once the control plane has registered this daemon incarnation. The gateway uses the
    /// same number as its first incarnation.
    pub(crate) fn started(&mut self, now: Time, incarnation: ProcessIncarnation, out: &mut Outputs) {
        // A session from another shard may already have delivered this incarnation.
        if self.incarnation.replace(incarnation) == Some(incarnation) {
            return;
        }
        self.gateway_renewed(now, incarnation, out);
        self.refresh(now, out);
        self.open_early(now, out);
    }

    /// Switches the gateway to a new incarnation from the control plane.
    pub(crate) fn gateway_renewed(&mut self, now: Time, run: ProcessIncarnation, out: &mut Outputs) {
        // Call `register_all` before `send_all`. It holds back the sessions that must not send anything until
        // they are registered under the new incarnation.
        self.gateway.renew(run);
        self.register_all(now, out);
        self.with_gateway(out, |gateway, o| gateway.send_all(now, o));
    }

    /// Applies a new cluster map. Ignores an older map, which a follower may deliver after its leader has
    /// restarted.
    pub(crate) fn map_changed(&mut self, now: Time, map: Arc<ClusterMap>, out: &mut Outputs) {
        if map.version <= self.map.version {
            return;
        }

        let before = core::mem::replace(&mut self.map, map);
        // Aborts come first, before any request can get this map's generation (replication.md P4).
        if before.reservations != self.map.reservations {
            self.reservations_changed(now, &before, out);
        }

        let exports = self.map.exports();
        if exports != self.exports {
            self.exports = exports;
            self.exports_changed(now, out);
        }
        if before.iscsi_disconnects != self.map.iscsi_disconnects {
            self.end_iscsi_sessions(now, out);
        }

        self.end_replaced_sessions(now, &before, out);
        if before.writers != self.map.writers {
            self.writers_changed(now, out);
        }
        self.review_superseded(now, out);

        let changed = MapDiff::since(&before, &self.map, self.config.host);
        self.reconcile(now, &changed, out);
        self.close_removed_disks(now, &before, out);
        self.watch_failed_disks(now);
    }

    /// Reconciles all replicas, owners and routes with the map. Idempotent.
    pub(crate) fn refresh(&mut self, now: Time, out: &mut Outputs) {
        let everything = MapDiff::everything(&self.map, Vec::new());
        self.reconcile(now, &everything, out);
    }

    /// Brings the local copies, the local owners and the gateway's routes in line with the `changed` parts of the map.
    fn reconcile(&mut self, now: Time, changed: &MapDiff, out: &mut Outputs) {
        self.raise_disk_versions(now, out);

        let map = self.map.clone();
        for key in &changed.gone {
            // A segment that is still listed was lost, and has a new incarnation.
            let error = if map.segments.contains_key(&key.segment) {
                BlockError::Unreadable
            } else {
                BlockError::Gone
            };
            self.with_gateway(out, |gateway, o| gateway.segment_removed(now, *key, error, o));
            self.lose_owner(*key, out);
        }

        self.refresh_copies(now, changed, out);
        for volume in &changed.lineages {
            self.keep_snapshots_of(now, *volume, out);
        }
        self.free_deleted(now, &map, changed, out);

        for info in &changed.infos {
            self.accept_loss(now, info, out);
            self.refresh_owner(now, info, out);

            // Only the shard that serves a volume needs routes to its segments.
            if self.layout.of_volume(info.key.segment.volume).is_some_and(|shard| shard != self.shard) {
                continue;
            }

            let route = Route { owner: info.granted.owner, epoch: info.granted.epoch };
            self.with_gateway(out, |gateway, o| gateway.route(now, info.key, route, o));
        }

        self.leave_slow_disks(now, out);
        self.fence_dead_gateways(now, &map, changed, out);

        // The gateway needs a new incarnation if the map has declared it dead. Incarnation 0 means that it has none yet.
        let (gateway_id, _) = self.gateway.id();
        if gateway_id.incarnation.0 > 0 && map.is_gateway_dead(gateway_id) {
            self.with_gateway(out, |gateway, o| gateway.end_incarnation(o));
        }
    }

    /// Starts a replica for each usable copy that the changed segments have on this host, and ends their other replicas.
    fn refresh_copies(&mut self, now: Time, changed: &MapDiff, out: &mut Outputs) {
        let host = self.config.host;
        let mine = |r: &&ReplicaRef| r.host == host;
        let members = changed.infos.iter().flat_map(|s| s.members.iter().filter(mine).map(|r| (s.key, *r)));

        let is_usable = |(key, r): &(SegmentKey, ReplicaRef)| {
            self.disk_in_use(r.disk) == Some(r.incarnation)
                && !self.map.has_tombstone(*key, r)
                && !self.map.is_paused_copy(key.segment, r.disk)
        };
        let wanted: Vec<(SegmentKey, ReplicaRef)> = members.filter(is_usable).collect();
        let keep: BTreeSet<_> = wanted.iter().map(|(key, r)| (*key, r.disk)).collect();

        if changed.is_everything {
            self.copies.end_replicas(.., |copy| !keep.contains(copy));
        } else {
            for key in changed.infos.iter().map(|s| s.key).chain(changed.gone.iter().copied()) {
                let on_any_disk = (key, DiskId(0))..=(key, DiskId(u128::MAX));
                self.copies.end_replicas(on_any_disk, |copy| !keep.contains(copy));
            }
        }

        for &(key, copy) in &wanted {
            if self.copies.replicas.contains_key(&(key, copy.disk)) {
                continue;
            }

            let mut state = None;
            self.with_store(now, copy.disk, out, |store, o| {
                store.create_replica(key, o);
                state = store.replica_state(key);
            });

            if let Some(state) = state {
                let replica = Replica::new(now, key, copy, state, self.config.replica.clone());
                let replica = replica.numbered_from(self.copies.first_unused_number.max(1));
                self.copies.replicas.insert((key, copy.disk), replica);
            }
        }

        self.keep_snapshots(now, &wanted, out);
    }

    /// Tells the stores which snapshots their copies must keep.
    fn keep_snapshots(&mut self, now: Time, copies: &[(SegmentKey, ReplicaRef)], out: &mut Outputs) {
        for of_volume in copies.chunk_by(|a, b| a.0.segment.volume == b.0.segment.volume) {
            let Some(lineage) = self.map.lineages.get(&of_volume[0].0.segment.volume) else { continue };
            let kept = lineage.kept();
            for (key, me) in of_volume {
                self.with_store(now, me.disk, out, |store, _| store.keep_snapshots(*key, &kept));
            }
        }
    }

    /// Tells the stores about a volume whose snapshots have changed. The volume's owners and routes are not affected.
    fn keep_snapshots_of(&mut self, now: Time, volume: VolumeId, out: &mut Outputs) {
        let first =
            SegmentKey { segment: SegmentId { volume, index: 0 }, incarnation: SegmentIncarnation(0) };
        let replicas = self.copies.replicas.range((first, DiskId(0))..);
        let copies = replicas.map(|((key, _), replica)| (*key, replica.me()));
        let copies: Vec<_> = copies.take_while(|(key, _)| key.segment.volume == volume).collect();
        self.keep_snapshots(now, &copies, out);
    }

    /// Frees the local copies that have a tombstone. Absence from the map never frees a copy (replication.md
    /// H19).
    ///
    /// The control plane is notified once the removal is durable. If the host crashes before that, the
    /// tombstone remains and the copy is freed after the restart.
    fn free_deleted(&mut self, now: Time, map: &ClusterMap, changed: &MapDiff, out: &mut Outputs) {
        let host = self.config.host;
        for (key, tombstone) in changed.freed.iter().filter_map(|key| Some((key, map.tombstones.get(key)?))) {
            for copy in tombstone.copies.iter().filter(|c| c.host == host) {
                if self.disk_in_use(copy.disk) != Some(copy.incarnation) {
                    continue;
                }
                self.with_store(now, copy.disk, out, |store, o| store.drop_replica(now, *key, o));
            }
        }
    }

    /// Starts, updates or ends this host's owner of a segment, as the segment's epoch grant demands.
    fn refresh_owner(&mut self, now: Time, info: &SegmentInfo, out: &mut Outputs) {
        let grant = &info.granted;
        let is_mine = grant.owner == self.config.host && Some(grant.owner_incarnation) == self.incarnation;

        if let Some(owned) = self.copies.owners.get(&info.key) {
            let is_current = is_mine && owned.epoch == grant.epoch;
            self.with_owner(now, info.key, out, |owner, o| owner.info_changed(now, info, o));
            if is_current {
                return;
            }
            self.lose_owner(info.key, out);
        }

        if !is_mine {
            return;
        }
        let local_copy = grant.set.iter().find(|r| r.host == self.config.host);
        let Some(local_copy) = local_copy.filter(|r| self.copies.replicas.contains_key(&(info.key, r.disk)))
        else {
            // Do not start the owner yet, because the local copy's disk is not open. `refresh` runs again
            // when it is.
            return;
        };

        let config = self.config.owner.clone();
        let mut owner = Owner::new(now, self.config.host, info, &self.links, config);
        owner.disk_silent(self.disks.slots.get(&local_copy.disk).is_some_and(|slot| slot.store.is_silent()));
        // A flattened clone marks its discards while older snapshots exist, because `Changed` compares the marks.
        let oldest = SnapshotId { volume: info.key.segment.volume, number: SnapshotNumber::NONE };
        if self.map.has_base(oldest, info.key.segment.index) {
            owner.note_origin();
        }

        let disk = local_copy.disk;
        let epoch = grant.epoch;
        let owned = OwnedSegment { owner, epoch, disk, checks: Vec::new(), fenced: BTreeSet::new() };
        self.copies.owners.insert(info.key, owned);
        self.activations.push(info.key, QueuedWork::Activation);
        self.restore_fence(now, info.key, out);
    }

    pub(super) fn lose_owner(&mut self, segment: SegmentKey, out: &mut Outputs) {
        if let Some(owned) = self.copies.end_owner(segment) {
            out.extend(owned.checks.into_iter().map(|number| Output::Checked { number, report: None }));
            self.fences.forget_owner(segment);
        }
        self.timers.set(TimerKey::Owner(segment), None);
        self.copies.touched.remove(&segment);
        self.activations.forget(segment);
        self.follow.forget(segment);
        self.reader.forget_owner(segment);
    }

    /// Fences dead gateways in the owned segments, so that their unlogged writes never enter the log
    /// (replication.md R9). The death of a gateway changes its host, so `changed` then lists all segments.
    fn fence_dead_gateways(&mut self, now: Time, map: &ClusterMap, changed: &MapDiff, out: &mut Outputs) {
        let dead = |gateway| map.is_gateway_dead(gateway);
        let owners =
            changed.infos.iter().filter_map(|info| Some((info.key, self.copies.owners.get(&info.key)?)));
        let owned = owners.flat_map(|(segment, owned)| {
            owned.owner.unfenced(dead).into_iter().map(move |gateway| (segment, gateway))
        });
        for (segment, gateway) in owned.collect::<Vec<_>>() {
            self.fence_gateway(now, segment, gateway, out);
        }
    }

    /// Appends a gateway fence to the log of an owned segment, unless that fence was already requested.
    pub(crate) fn fence_gateway(
        &mut self,
        now: Time,
        segment: SegmentKey,
        gateway: GatewayId,
        out: &mut Outputs,
    ) {
        let Some(owned) = self.copies.owners.get_mut(&segment) else { return };
        owned.fenced.extract_if(gateway.earlier_incarnations(), |_| true).for_each(drop);
        if owned.fenced.insert(gateway) {
            self.with_owner(now, segment, out, |owner, o| owner.fence(now, gateway, None, o));
        }
    }

    /// Returns the other hosts that could own the segment. They must be up and connected, and hold a
    /// reachable in-sync copy.
    pub(crate) fn owner_candidates<'a>(&'a self, info: &'a SegmentInfo) -> impl Iterator<Item = HostId> + 'a {
        let up = |n: &HostId| self.map.hosts.get(n).is_some_and(|n| n.state == HostState::Up);
        let is_other = move |n: &HostId| *n != self.config.host && up(n) && self.links.contains(n);
        info.granted.set.iter().filter(|r| self.map.reachable(r)).map(|r| r.host).filter(is_other)
    }
}
