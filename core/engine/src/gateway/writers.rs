//! Moves requests to a later writer generation, when a VM's process gets its disks, a snapshot is taken or a
//! reservation changes (replication.md §4 to §6).

use super::{Gateway, GatewayOutput, Part};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use holdfast_cluster::ClusterMap;
use holdfast_replication::SegmentOp;
use holdfast_scsi::Access;
use holdfast_types::{
    BlockError, Generation, SECTOR_BYTES, SegmentId, SegmentIncarnation, SegmentKey, SessionId, Time,
    VolumeId,
};

impl Gateway {
    /// Marks the session as a VM process and sets the generation of its requests.
    ///
    /// `None` holds the requests, because another process or no process holds the VM's disks.
    /// [`Generation::NONE`] marks a migration target, which may only read while the source still writes.
    pub fn admit(
        &mut self,
        now: Time,
        session: SessionId,
        generation: Option<Generation>,
        out: &mut Vec<GatewayOutput>,
    ) {
        let had = self.processes.entry(session).or_default();
        let Some(generation) = generation.filter(|given| given > had) else {
            match generation {
                None => drop(self.held.insert(session)),
                Some(Generation::NONE) => self.release(now, session, out),
                Some(_) => {}
            }
            return;
        };
        *had = generation;
        self.held.remove(&session);
        for key in self.segments_in_use_by(session) {
            let Some(queue) = self.queues.get_mut(&key) else { continue };
            queue.waiting.iter_mut().filter(|p| p.session == session).for_each(|p| p.generation = generation);
            for (id, part) in queue.parts.iter_mut().filter(|(_, p)| p.session == session) {
                part.generation = generation;
                queue.unsent.insert(*id);
            }
            self.send(now, key, out);
        }
    }

    /// Returns the busy segments of the volumes for which the session has requests.
    fn segments_in_use_by(&self, session: SessionId) -> Vec<SegmentKey> {
        let requests = self.requests.values().filter(|request| request.session == session);
        let volumes: BTreeSet<VolumeId> = requests.map(|request| request.volume).collect();
        let of_volume = |volume: VolumeId| {
            let first =
                SegmentKey { segment: SegmentId { volume, index: 0 }, incarnation: SegmentIncarnation(0) };
            self.busy.range(first..).copied().take_while(move |key| key.segment.volume == volume)
        };
        volumes.into_iter().flat_map(of_volume).collect()
    }

    /// Confirms that this host's map is current for the volume (replication.md P9). Completes `tag` once the volume's
    /// first segment has committed the map's generation and knows no later generation. The request reads no data, so a
    /// damaged block cannot fail it.
    pub fn confirm_map(
        &mut self,
        now: Time,
        (session, tag): (SessionId, u64),
        map: &ClusterMap,
        volume: VolumeId,
        out: &mut Vec<GatewayOutput>,
    ) {
        let Some(first) = map.segments.get(&SegmentId { volume, index: 0 }) else {
            return out.push(GatewayOutput::Complete { session, tag, result: Err(BlockError::Gone) });
        };
        let generation = map.writers.get(&volume).map(|writer| writer.generation).unwrap_or_default();
        let number = self.begin_single(now, session, tag, volume);
        let op = SegmentOp::Status { offset: 0, len: SECTOR_BYTES as u64 };
        let part = Part::new((number, 0), session, generation.max(Generation::INITIAL), op);
        self.enqueue(now, first.key, Part { confirms_map: true, ..part }, out);
    }

    /// Resends or fails the requests of ordinary clients that a later generation has superseded, once `map` has that
    /// generation. `check_access` applies the reservations of `map`.
    pub fn review_superseded(
        &mut self,
        now: Time,
        map: &ClusterMap,
        check_access: impl Fn(SessionId, VolumeId, Access) -> Result<(), BlockError>,
        out: &mut Vec<GatewayOutput>,
    ) {
        for key in core::mem::take(&mut self.superseded) {
            let Some(queue) = self.queues.get_mut(&key) else { continue };
            let volume = key.segment.volume;

            // Give each superseded part its new generation, or take it out of the queue to fail it. Other parts stay.
            let mut failed = Vec::new();
            queue.waiting.retain_mut(|part| {
                let Some(next) = part.next_generation(map, volume) else { return true };
                let access = match part.op.is_read() {
                    true if part.confirms_map => Access::Free,
                    true => Access::Read,
                    false => Access::Write,
                };

                let verdict = check_access(part.session, volume, access).and(next);
                match verdict {
                    Ok(generation) => (part.generation, part.superseded_by) = (generation, None),
                    Err(error) => failed.push((part.request, part.index, error)),
                }
                verdict.is_ok()
            });

            // Some parts may need a newer map, so review this segment again.
            if queue.waiting.iter().any(|part| part.superseded_by.is_some()) {
                self.superseded.insert(key);
            }

            for (request, index, error) in failed {
                self.part_done(now, request, index, Err(error), out);
            }
            self.send(now, key, out);
        }
    }
}

impl Part {
    /// Returns the generation under which a superseded part may continue, or `None` if nothing can be decided. A write
    /// fails if a VM ran in between.
    fn next_generation(&self, map: &ClusterMap, volume: VolumeId) -> Option<Result<Generation, BlockError>> {
        let by = self.superseded_by.filter(|by| by.version() <= map.version)?;
        let writer = map.writers.get(&volume)?;
        match self.op.is_read() {
            // The VM has started meanwhile. Other clients may still read, as observers.
            true if writer.process.is_some() && !self.confirms_map => Some(Ok(Generation::NONE)),
            // A read need not wait for a pending snapshot, because its segment already has the boundary.
            true => Some(Ok(writer.generation.max(by))),
            false if writer.generation < by => None,
            false if writer.process.is_some() || self.generation < writer.since => {
                Some(Err(BlockError::InUse))
            }
            false => Some(Ok(writer.generation)),
        }
    }
}
