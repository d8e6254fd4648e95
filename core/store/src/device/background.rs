//! Makes the disk requests of resyncs yield to clients (docs/decisions/0137).
//!
//! A client's request waits for everything that the device has accepted before it. While clients use a disk, the store
//! therefore cuts a resync's reads and writes into small pieces, and the device gets one batch of them at a time. A batch
//! is as large as the device can transfer in half of the time that any request waits. That is one piece for an SSD, and
//! more for a hard disk, a network disk or a long queue.
//!
//! Without clients, the pieces are larger, but their queue at the device is still short. A long one would delay the
//! journal so much that the disk counts as slow.
//!
//! To the rest of the store, a held piece is a request in flight that the device is slow to execute.

use super::bytes_of;
use alloc::collections::{BTreeMap, VecDeque};
use holdfast_types::{BLOCK_BYTES, DiskOrder, DiskToken, Duration, Time};

/// Maximum number of blocks in a piece. An SSD transfers them in about the time that a small request takes.
const PIECE_BLOCKS: usize = 8;
/// Maximum number of blocks in a piece while no client uses the disk.
const IDLE_PIECE_BLOCKS: usize = 32;
/// Maximum number of pieces in flight while no client uses the disk.
const IDLE_PIECES: usize = 4;
/// Time after a client's last request from which resyncs have the disk to themselves. A client that waits for other disks
/// sends requests rarely, and must not find this disk overloaded too.
const IDLE_AFTER: Duration = Duration::from_secs(2);
/// Number of batch sizes, called levels. A batch of level `n` has 2ⁿ pieces.
const LEVELS: usize = 5;
/// Number of batches in which the lowest level, and the one above the chosen level, are each measured once.
const PROBE_PERIOD: u64 = 64;

/// The queue of resync pieces for one disk. It needs no timer, because a piece is held back only while another is in
/// flight.
#[derive(Debug, Default)]
pub(super) struct Background {
    now: Time,
    clients_until: Time,
    held: VecDeque<DiskOrder>,
    /// The size in bytes of each piece that is in flight on the device.
    in_flight: BTreeMap<DiskToken, usize>,
    batch: Batch,
    /// The moving average of each level's time in nanoseconds, or 0 before its first batch.
    times: [u64; LEVELS],
}

/// The pieces that were submitted since the device last had no piece in flight.
#[derive(Debug, Default)]
struct Batch {
    number: u64,
    level: usize,
    began: Time,
    bytes: usize,
}

impl Batch {
    fn limit(&self) -> usize {
        (PIECE_BLOCKS * BLOCK_BYTES) << self.level
    }
}

impl Background {
    pub fn note_order(&mut self, now: Time, is_client: bool) {
        self.now = now;
        if is_client {
            self.clients_until = now + IDLE_AFTER;
        }
    }

    pub fn piece_blocks(&self) -> usize {
        if self.has_clients() { PIECE_BLOCKS } else { IDLE_PIECE_BLOCKS }
    }

    fn has_clients(&self) -> bool {
        self.now < self.clients_until
    }

    pub fn hold(&mut self, piece: DiskOrder) {
        self.held.push_back(piece);
    }

    /// Notes the completion of any request.
    pub fn completed(&mut self, now: Time, token: DiskToken) {
        self.now = now;
        let has_ended = self.in_flight.remove(&token).is_some() && self.in_flight.is_empty();
        if has_ended && (self.batch.limit() * 3 / 4..=self.batch.limit()).contains(&self.batch.bytes) {
            let mean = &mut self.times[self.batch.level];
            let took = now.since(self.batch.began).0.max(1);
            // Limit the sample and the average, so that a stalled batch is soon forgotten.
            *mean = if *mean == 0 { took } else { ((7 * *mean + took.min(2 * *mean)) / 8).min(2 * took) };
        }
    }

    /// Returns the next piece, if it may be submitted to the device now.
    pub fn release(&mut self) -> Option<DiskOrder> {
        let bytes = bytes_of(&self.held.front()?.kind);
        if self.in_flight.is_empty() {
            let number = self.batch.number + 1;
            self.batch = Batch { number, level: self.level_of(number), began: self.now, bytes: 0 };
        } else if !self.has_room(bytes) {
            return None;
        }
        let piece = self.held.pop_front()?;
        self.batch.bytes += bytes;
        self.in_flight.insert(piece.token, bytes);
        Some(piece)
    }

    fn has_room(&self, bytes: usize) -> bool {
        match self.has_clients() {
            true => self.batch.began == self.now && self.batch.bytes + bytes <= self.batch.limit(),
            false => self.in_flight.values().sum::<usize>() < IDLE_PIECES * IDLE_PIECE_BLOCKS * BLOCK_BYTES,
        }
    }

    fn level_of(&self, number: u64) -> usize {
        // A batch of n pieces takes wait + n × transfer. This solves n × transfer ≤ wait / 2 for two measured times.
        let is_short = |level: usize| self.times[level] * ((2 << level) + 1) <= self.times[0] * (3 << level);
        let chosen = (1..LEVELS).take_while(|level| self.times[level - 1] > 0 && is_short(*level)).count();
        match number % PROBE_PERIOD {
            0 => 0,
            1 if self.times[chosen] > 0 => (chosen + 1).min(LEVELS - 1),
            _ => chosen,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;
    use holdfast_types::DiskOrderKind;

    fn with_pieces(count: u64) -> Background {
        let piece =
            |n| DiskOrder { token: DiskToken(n), kind: DiskOrderKind::Read { offset: 0, len: 32 << 10 } };
        Background { held: (1..=count).map(piece).collect(), ..Background::default() }
    }

    fn released(background: &mut Background) -> Vec<u64> {
        core::iter::from_fn(|| background.release()).map(|piece| piece.token.0).collect()
    }

    #[test]
    fn the_next_batch_waits_for_the_last_one_until_the_clients_leave() {
        let mut background = with_pieces(40);
        background.note_order(Time(0), true);
        assert_eq!(released(&mut background), [1]);
        background.completed(Time(IDLE_AFTER.0 - 1), DiskToken(98));
        assert!(released(&mut background).is_empty(), "that was a client's request");
        background.completed(Time(IDLE_AFTER.0), DiskToken(99));
        assert_eq!(released(&mut background), Vec::from_iter(2..=16));
    }

    #[test]
    fn the_size_of_a_batch_follows_the_device_and_its_queue() {
        let mut background = with_pieces(200_000);
        let mut now = Time(0);
        for (wait_us, transfer_us, batches, expected, device) in [
            (8000, 210, 10, 16, "a hard disk"),
            (60, 60, 1000, 1, "an SSD"),
            (800, 60, 3000, 4, "an SSD with a long queue"),
            (60, 60, 1000, 1, "its queue is gone"),
        ] {
            let mut last = Vec::new();
            for _ in 0..batches {
                background.note_order(now, true);
                last = released(&mut background);
                now = Time(now.0 + (wait_us + transfer_us * last.len() as u64) * 1000);
                last.iter().for_each(|token| background.completed(now, DiskToken(*token)));
            }
            assert_eq!(last.len(), expected, "{device}");
        }
    }
}
