//! Shares the device among volumes, writeback and resyncs (docs/design/copies.md#rebuilds and docs/design/store.md#sharing-a-disk).
//!
//! A request waits for everything that the device has accepted before it. While several flows use a disk, the store
//! therefore keeps the device's queue short, and holds the rest back. Large requests are cut into pieces, and the flows
//! take turns. A volume that has the disk to itself is not limited.
//!
//! A [`Window`] says how many bytes may be in flight. It follows the device, so that a request takes a small multiple of
//! the time that it takes on the idle device. Resyncs have a narrower window, because they yield to clients.
//!
//! A hard disk has fixed, wide windows instead. Its seeks cost the same for any size, so short turns would waste it.
//!
//! To the rest of the store, a held piece is a request in flight that the device is slow to execute. The journal's
//! appends take their turns before they are admitted (`journal/admission.rs`), and ask here for the size of a batch.

use super::bytes_of;
use crate::fair_queue::FairQueue;
use alloc::collections::{BTreeMap, VecDeque};
use holdfast_types::{
    BLOCK_BYTES, DequeMap, DiskOrder, DiskOrderKind, DiskToken, Duration, SegmentKey, Time, VolumeId,
};

/// Size of the smallest piece and of the narrowest window. An SSD transfers it in about the time of a small request.
const PIECE_BYTES: u64 = 32 << 10;
const MAX_PIECE_BYTES: u64 = 256 << 10;
const MAX_WINDOW_BYTES: u64 = 4 << 20;
/// Size of a resync's pieces while no client uses the disk.
const IDLE_PIECE_BYTES: u64 = 128 << 10;
/// A resync's window while no client uses the disk. A wider one would delay the journal so much that the disk counts as slow.
const IDLE_WINDOW_BYTES: u64 = 4 * IDLE_PIECE_BYTES;
/// Time after a flow's last request from which it no longer counts. A client that waits for other disks sends requests
/// rarely, and must not find this disk overloaded too.
const IDLE_AFTER: Duration = Duration::from_secs(2);
/// The window of a hard disk. A journal batch of this size transfers data for longer than it seeks.
const HARD_DISK_WINDOW_BYTES: u64 = 4 << 20;
/// The bytes that a hard disk could transfer during a short seek. Each piece counts as that much longer.
const SEEK_BYTES: u64 = 512 << 10;
/// The time that a request may take on a shared device, in quarters of its time on the idle one.
const TARGET_QUARTERS: u64 = 8;
/// The same for a device that a resync fills.
const RESYNC_TARGET_QUARTERS: u64 = 5;
/// The shortest time that counts as that of the idle device. A client's request spends as long in the network and the hosts.
const MIN_IDLE_TIME: Duration = Duration::from_micros(150);

/// A user of the device that gets its own share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Flow {
    /// The clients of a volume.
    Volume(VolumeId),
    /// The readers of a volume's snapshots, such as a backup or a clone.
    Snapshots(VolumeId),
    Writeback,
    Resync,
}

impl Flow {
    /// Returns the flow of a client that uses a copy, or its snapshots.
    pub(crate) fn of_client(key: SegmentKey, reads_snapshots: bool) -> Self {
        if reads_snapshots { Flow::Snapshots(key.segment.volume) } else { Flow::Volume(key.segment.volume) }
    }
}

/// The pieces that are held back from one disk. It needs no timer, because a piece is held only while another is in flight.
#[derive(Debug, Default)]
pub(super) struct Sharing {
    is_rotational: bool,
    now: Time,
    /// The last client, or `None` before the first.
    last_client: Option<Flow>,
    clients_until: Time,
    /// The time until which the last but one client counts.
    others_until: Time,
    resync_until: Time,
    held: FairQueue<Flow, (Flow, DiskOrder)>,
    /// The number of pieces that each flow has held back or in flight, except resyncs.
    pending: BTreeMap<Flow, usize>,
    held_resyncs: VecDeque<DiskOrder>,
    in_flight: DequeMap<DiskToken, Piece>,
    /// The bytes of the pieces in flight, and the part of them that serves resyncs.
    piece_bytes: u64,
    resync_bytes: u64,
    /// The journal's batch in flight.
    batch: Option<Load>,
    window: Window,
    resync_window: Window,
    /// The times of a small read and of a small journal batch on the idle device.
    idle_read: Average,
    idle_batch: Average,
    /// The time until which the journal counts as in use.
    batches_until: Time,
}

/// The state of the device when it got a request.
#[derive(Clone, Copy, Debug)]
struct Load {
    at: Time,
    own_bytes: u64,
    /// The bytes in flight, including `own_bytes`.
    bytes: u64,
}

impl Load {
    /// Returns true for a small request that had the device to itself.
    fn was_idle(self) -> bool {
        self.bytes == self.own_bytes && self.bytes <= PIECE_BYTES
    }
}

#[derive(Debug)]
struct Piece {
    load: Load,
    is_read: bool,
    flow: Flow,
}

/// A moving average of times, which is zero before the first.
#[derive(Debug, Default)]
struct Average(Duration);

impl Average {
    fn note(&mut self, took: Duration) {
        let mean = self.0.0;
        let took = took.0.max(1);
        // Limit the sample and the average, so that a stall is soon forgotten.
        self.0.0 = if mean == 0 { took } else { ((7 * mean + took.min(4 * mean)) / 8).min(4 * took) };
    }
}

/// The number of bytes that the device completes within a target time.
#[derive(Debug)]
struct Window(u64);

impl Default for Window {
    fn default() -> Self {
        Self(PIECE_BYTES)
    }
}

impl Window {
    /// Moves towards the bytes that would have taken `target` (Little's law). A request that was fast with few bytes in
    /// flight says nothing against a wider window.
    fn note(&mut self, load: Load, took: Duration, target: Duration) {
        let fitting = load.bytes.saturating_mul(target.0) / took.0.max(1);
        if took > target || fitting > self.0 {
            self.0 = ((7 * self.0 + fitting.min(4 * self.0)) / 8).clamp(PIECE_BYTES, MAX_WINDOW_BYTES);
        }
    }
}

impl Sharing {
    pub fn new(is_rotational: bool) -> Self {
        Self { is_rotational, ..Self::default() }
    }

    pub fn set_time(&mut self, now: Time) {
        self.now = now;
    }

    /// Notes a request of a client.
    pub fn note_client(&mut self, flow: Flow) {
        if self.last_client.replace(flow) != Some(flow) {
            self.others_until = self.clients_until;
        }
        self.clients_until = self.now + IDLE_AFTER;
    }

    fn has_clients(&self) -> bool {
        self.now < self.clients_until
    }

    /// Returns true if a client uses the disk beside another one, or beside a resync.
    pub fn is_shared(&self) -> bool {
        self.now < self.others_until || self.has_clients() && self.now < self.resync_until
    }

    /// Returns the maximum number of blocks in a request of `flow`.
    pub fn piece_blocks(&self, flow: Flow) -> usize {
        let piece_of = |window: &Window| (window.0 / 4).clamp(PIECE_BYTES, MAX_PIECE_BYTES);
        let bytes = match flow {
            Flow::Resync if !self.has_clients() => IDLE_PIECE_BYTES,
            Flow::Resync if self.is_rotational => SEEK_BYTES,
            Flow::Resync => piece_of(&self.resync_window),
            _ if self.is_shared() && !self.is_rotational => piece_of(&self.window),
            _ => return usize::MAX,
        };
        bytes as usize / BLOCK_BYTES
    }

    /// Returns the bytes of appends that the next journal batch should take from a shared disk.
    pub fn batch_bytes(&self) -> u64 {
        if self.is_rotational {
            return HARD_DISK_WINDOW_BYTES;
        }
        let free = self.window.0.saturating_sub(self.piece_bytes);
        free.max(self.window.0 / 2)
    }

    /// Returns the bytes that a piece counts as. A resync's window limits only its data.
    fn cost_of(&self, flow: Flow, piece: &DiskOrder) -> u64 {
        let seek = if self.is_rotational && flow != Flow::Resync { SEEK_BYTES } else { 0 };
        seek + bytes_of(&piece.kind) as u64
    }

    /// Takes a piece. Returns it if it need not wait for its turn. Otherwise [`Self::release`] returns it later.
    pub fn submit(&mut self, flow: Flow, piece: DiskOrder) -> Option<DiskOrder> {
        if flow == Flow::Resync {
            self.resync_until = self.now + IDLE_AFTER;
            self.held_resyncs.push_back(piece);
            return None;
        }

        // A flow's only piece would be next anyway. Held back, it could miss its place before the next journal batch.
        let pending = self.pending.entry(flow).or_default();
        *pending += 1;
        if *pending == 1 || self.held.is_empty() && self.has_room() {
            return Some(self.start(flow, piece));
        }

        self.held.push(flow, self.cost_of(flow, &piece), (flow, piece));
        None
    }

    /// Returns the next piece, if it may be submitted to the device now.
    pub fn release(&mut self) -> Option<DiskOrder> {
        let is_narrow = self.has_clients() && !self.is_rotational;
        let window = if is_narrow { self.resync_window.0 } else { IDLE_WINDOW_BYTES };
        let fits = |piece: &mut DiskOrder| {
            self.resync_bytes == 0 || self.resync_bytes + bytes_of(&piece.kind) as u64 <= window
        };
        if let Some(piece) = self.held_resyncs.pop_front_if(fits) {
            return Some(self.start(Flow::Resync, piece));
        }

        if self.held.is_empty() || !self.has_room() {
            return None;
        }
        let (flow, piece) = self.held.pop()?;
        Some(self.start(flow, piece))
    }

    /// Returns true if another piece of a client or of writeback fits. Neither the journal nor resyncs can take all room.
    fn has_room(&self) -> bool {
        let window = if self.is_rotational { HARD_DISK_WINDOW_BYTES } else { self.window.0 };
        let has_guaranteed_room = self.piece_bytes - self.resync_bytes < window / 4;
        !self.is_shared() || has_guaranteed_room || self.load(0).bytes < window
    }

    fn load(&self, own_bytes: u64) -> Load {
        let batch_bytes = self.batch.map_or(0, |batch| batch.own_bytes);
        Load { at: self.now, own_bytes, bytes: own_bytes + self.piece_bytes + batch_bytes }
    }

    fn start(&mut self, flow: Flow, piece: DiskOrder) -> DiskOrder {
        let load = self.load(self.cost_of(flow, &piece));
        let is_read = matches!(piece.kind, DiskOrderKind::Read { .. });
        self.in_flight.insert(piece.token, Piece { load, is_read, flow });

        self.piece_bytes += load.own_bytes;
        if flow == Flow::Resync {
            self.resync_bytes += load.own_bytes;
        }
        piece
    }

    /// Notes the completion of any request.
    pub fn completed(&mut self, token: DiskToken) {
        let Some(Piece { load, is_read, flow }) = self.in_flight.remove(&token) else { return };
        let took = self.now.since(load.at);
        self.piece_bytes -= load.own_bytes;

        if is_read && load.was_idle() {
            self.idle_read.note(took);
        }
        if flow == Flow::Resync {
            self.resync_bytes -= load.own_bytes;
            return self.resync_window.note(load, took, self.target(RESYNC_TARGET_QUARTERS));
        }

        let is_last = |_: &Flow, pending: &mut usize| {
            *pending -= 1;
            *pending == 0
        };
        self.pending.extract_if(flow..=flow, is_last).for_each(drop);
        // A write of writeback ends in the device's cache. Its cost shows in the time of the next batch.
        if is_read {
            self.window.note(load, took, self.target(TARGET_QUARTERS));
        }
    }

    /// Notes that the journal submits a batch. `bytes` includes the data that bypasses the ring.
    pub fn batch_began(&mut self, bytes: u64) {
        self.batch = Some(self.load(bytes));
    }

    /// Notes that the journal's batch is durable.
    pub fn batch_ended(&mut self) {
        let Some(load) = self.batch.take() else { return };
        let took = self.now.since(load.at);
        self.batches_until = self.now + IDLE_AFTER;

        if load.was_idle() {
            self.idle_batch.note(took);
        }
        self.window.note(load, took, self.target(TARGET_QUARTERS));
    }

    /// Returns a multiple of the idle device's time. Reads wait for the journal's flushes too, so those count while they occur.
    fn target(&self, quarters: u64) -> Duration {
        let batch = if self.now < self.batches_until { self.idle_batch.0 } else { Duration::ZERO };
        let idle = self.idle_read.0.max(batch).max(MIN_IDLE_TIME);
        Duration(idle.0 * quarters / 4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A device transfers one request at a time. Each then takes an access time, which overlaps with other requests.
    #[test]
    fn the_window_keeps_any_device_busy_and_its_queue_short() {
        // These are an NVMe drive, a SATA SSD and a network disk: access time in microseconds, and bytes per microsecond.
        for (access, speed) in [(80, 3000), (120, 500), (8000, 200)] {
            let [busy, quiet] = [1, 2].map(|id| Flow::Volume(VolumeId(id)));
            let mut sharing = Sharing::default();
            let mut device = VecDeque::<(Time, Time, DiskToken, u64)>::new();
            let mut free_at = Time(0);
            let mut submitted = 0;
            let mut longest = Duration::ZERO;
            let mut transferred = 0;
            let mut measured_from = Time(0);

            for completed in 0..4000 {
                sharing.note_client(busy);
                sharing.note_client(quiet);
                // The first reads find the device idle.
                let depth = if completed < 10 { 1 } else { 500 };
                let mut started = alloc::vec::Vec::new();
                while submitted < completed + depth {
                    submitted += 1;
                    let blocks = if completed < 10 { 1 } else { sharing.piece_blocks(busy) };
                    let kind = DiskOrderKind::Read { offset: 0, len: blocks * BLOCK_BYTES };
                    started.extend(sharing.submit(busy, DiskOrder { token: DiskToken(submitted), kind }));
                }
                for piece in started
                    .into_iter()
                    .chain(core::iter::from_fn(|| sharing.release()))
                    .collect::<VecDeque<_>>()
                {
                    let bytes = bytes_of(&piece.kind) as u64;
                    free_at = free_at.max(sharing.now) + Duration(bytes * 1000 / speed);
                    device.push_back((
                        sharing.now,
                        free_at + Duration::from_micros(access),
                        piece.token,
                        bytes,
                    ));
                }

                let (began, ends, token, bytes) = device.pop_front().expect("a piece is in flight");
                sharing.set_time(ends);
                sharing.completed(token);
                if completed < 2000 {
                    measured_from = ends;
                } else {
                    longest = longest.max(ends.since(began));
                    transferred += bytes;
                }
            }

            let percent = transferred * 100 / (speed * sharing.now.since(measured_from).as_micros());
            assert!(percent >= 90, "{percent} % of {speed} MB/s");
            assert!(
                longest.as_micros() <= 3 * access.max(MIN_IDLE_TIME.as_micros()),
                "{longest:?} at {access} µs"
            );
        }
    }
}
