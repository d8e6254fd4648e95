//! Simulated links between hosts. Each shard dials every other host, and each link preserves order. While a
//! path is blocked, frames are queued as in TCP. When a link breaks, all frames in flight are lost, and the
//! sender notices after a delay.

use crate::event::{Event, Queue};
use crate::shards::ShardRef;
use bytes::Bytes;
use holdfast_engine::shards::ShardId;
use holdfast_store::testing::Rng;
use holdfast_types::{Duration, HostId, Time};
use std::collections::{BTreeMap, BTreeSet};

/// A one-way connection from the shard that dialled it.
#[derive(Debug, Default)]
struct Link {
    up: bool,
    /// The peer's shard that reads the connection.
    reader: ShardId,
    generation: u64,
    /// Arrival time of the most recently sent frame.
    last: Time,
    /// Frames held back while the path is blocked.
    stalled: Vec<(Bytes, Bytes)>,
}

/// All links and all blocked paths between hosts.
#[derive(Debug, Default)]
pub struct Net {
    links: BTreeMap<(ShardRef, HostId), Link>,
    cuts: BTreeSet<(HostId, HostId)>,
}

fn pair(a: HostId, b: HostId) -> (HostId, HostId) {
    (a.min(b), a.max(b))
}

impl Net {
    /// Returns true if the path between two hosts is not blocked, whether or not they are running.
    pub fn open(&self, a: HostId, b: HostId) -> bool {
        a == b || !self.cuts.contains(&pair(a, b))
    }

    /// Marks a link as up and starts its next generation.
    pub fn connect(&mut self, from: ShardRef, reader: ShardRef) {
        let link = self.links.entry((from, reader.host)).or_default();
        link.reader = reader.shard;
        link.generation += 1;
        link.up = true;
    }

    /// Breaks the links for which `selects` returns true, after a delay. `selects` gets the sending and the reading shard
    /// of a link.
    pub fn break_links(
        &self,
        queue: &mut Queue,
        delay: Duration,
        selects: impl Fn(ShardRef, ShardRef) -> bool,
    ) {
        for (&(from, to), link) in &self.links {
            if link.up && selects(from, ShardRef { host: to, shard: link.reader }) {
                queue.after(delay, Event::LinkLost { from, to, generation: link.generation });
            }
        }
    }

    /// Returns the links from all shards of `a` to `b`, and then those in the other direction.
    fn between(&self, a: HostId, b: HostId) -> Vec<(ShardRef, HostId)> {
        let one_way = |ends| self.links.keys().copied().filter(move |(from, to)| (from.host, *to) == ends);
        one_way((a, b)).chain(one_way((b, a))).collect()
    }

    /// Marks this generation of a link as broken. Returns false if it was already down or replaced.
    pub fn lost(&mut self, from: ShardRef, to: HostId, generation: u64) -> bool {
        let Some(link) = self.links.get_mut(&(from, to)).filter(|l| l.up && l.generation == generation)
        else {
            return false;
        };
        link.up = false;
        link.stalled.clear();
        true
    }

    /// Sends a frame with a random delay. Drops the frame if the link is down.
    pub fn send(
        &mut self,
        queue: &mut Queue,
        rng: &mut Rng,
        from: ShardRef,
        to: HostId,
        header: Bytes,
        payload: Bytes,
    ) {
        let Some(link) = self.links.get_mut(&(from, to)).filter(|l| l.up) else { return };
        let slow = if rng.one_in(50) { 20_000 } else { 0 };
        let arrives = queue.now() + Duration::from_micros(20 + rng.below(200) + rng.below(slow + 1));
        link.last = link.last.max(arrives);
        queue.at(link.last, Event::Frame { from, to, generation: link.generation, header, payload });
    }

    /// Returns the reader and the frame if it can be delivered. Queues it if the path is blocked, and drops it if its link
    /// has broken.
    pub fn arrive(
        &mut self,
        from: ShardRef,
        to: HostId,
        generation: u64,
        frame: (Bytes, Bytes),
    ) -> Option<(ShardId, (Bytes, Bytes))> {
        let cut = !self.open(from.host, to);
        let link = self.links.get_mut(&(from, to)).filter(|l| l.up && l.generation == generation)?;
        // Preserve order: a new frame must not overtake stalled ones.
        if cut || !link.stalled.is_empty() {
            link.stalled.push(frame);
            return None;
        }
        Some((link.reader, frame))
    }

    /// Blocks the path between two hosts, and schedules their links to break after a random timeout.
    pub fn cut(&mut self, queue: &mut Queue, rng: &mut Rng, a: HostId, b: HostId) {
        if a == b || !self.cuts.insert(pair(a, b)) {
            return;
        }
        for (from, to) in self.between(a, b) {
            if let Some(link) = self.links.get(&(from, to)).filter(|l| l.up) {
                let generation = link.generation;
                let noticed = Duration::from_millis(200 + rng.below(2500));
                queue.after(noticed, Event::LinkLost { from, to, generation });
            }
        }
    }

    /// Unblocks a path and delivers the stalled frames. A link that is scheduled to break still breaks
    /// afterwards, as real links can.
    pub fn restore_path(&mut self, queue: &mut Queue, a: HostId, b: HostId) {
        self.cuts.remove(&pair(a, b));
        for (from, to) in self.between(a, b) {
            let Some(link) = self.links.get_mut(&(from, to)) else { continue };
            let generation = link.generation;
            for (header, payload) in std::mem::take(&mut link.stalled) {
                link.last = link.last.max(queue.now());
                queue.at(link.last, Event::Frame { from, to, generation, header, payload });
            }
        }
    }

    /// Unblocks all paths.
    pub fn restore_all_paths(&mut self, queue: &mut Queue) {
        for (a, b) in self.cuts.clone() {
            self.restore_path(queue, a, b);
        }
    }

    /// Handles the death of a host's daemon. Its outgoing links close at once. Its peers notice within
    /// milliseconds, or only after a timeout if `silently` is true.
    pub fn died(&mut self, queue: &mut Queue, rng: &mut Rng, host: HostId, silently: bool) {
        for ((from, to), link) in &mut self.links {
            if from.host == host {
                link.up = false;
                link.stalled.clear();
            } else if *to == host && link.up {
                // Frames queued for the dead daemon are lost.
                link.stalled.clear();
                let generation = link.generation;
                let late = if silently { 500 + rng.below(2500) } else { rng.below(5) };
                queue
                    .after(Duration::from_millis(late), Event::LinkLost { from: *from, to: *to, generation });
            }
        }
    }
}
