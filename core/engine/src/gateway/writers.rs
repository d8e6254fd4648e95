//! Moves requests to a later writer generation, when a VM's process gets its disks or a snapshot is taken
//! (replication.md §4 and §5).

use super::{Gateway, GatewayOutput, Part};
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use holdfast_cluster::VolumeWriter;
use holdfast_types::{
    BlockError, Generation, SegmentId, SegmentIncarnation, SegmentKey, SessionId, Time, VolumeId,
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

    /// Decides about the writes of ordinary clients that a later generation has superseded, once the cluster map
    /// has that generation. They continue if only snapshots were taken in between, and fail if a VM ran.
    pub fn review_superseded(
        &mut self,
        now: Time,
        writer_of: impl Fn(VolumeId) -> VolumeWriter,
        out: &mut Vec<GatewayOutput>,
    ) {
        for key in core::mem::take(&mut self.superseded) {
            let Some(queue) = self.queues.get_mut(&key) else { continue };
            let writer = writer_of(key.segment.volume);
            let is_known = |part: &Part| part.superseded_by.is_some_and(|by| by <= writer.generation);
            let fails =
                |part: &Part| is_known(part) && (writer.process.is_some() || part.generation < writer.since);
            let (failed, waiting): (VecDeque<Part>, _) = queue.waiting.drain(..).partition(fails);
            queue.waiting = waiting;
            for part in queue.waiting.iter_mut().filter(|part| is_known(part)) {
                (part.generation, part.superseded_by) = (writer.generation, None);
            }
            if queue.waiting.iter().any(|part| part.superseded_by.is_some()) {
                self.superseded.insert(key);
            }
            for part in failed {
                self.part_done(now, part.request, part.index, Err(BlockError::InUse), out);
            }
            self.send(now, key, out);
        }
    }
}
