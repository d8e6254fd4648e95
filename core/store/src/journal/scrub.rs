//! Verifies the superblocks and the headers of the retained batches, which are otherwise read only when the disk is
//! opened. Their redundancy survives damage in one place, so damage must be repaired before a second place fails.
//!
//! A damaged superblock is written again. A damaged batch is left behind by moving the tail past it.

use crate::api::{StoreEvent, StoreOutput};
use crate::device::Purpose;
use crate::disk::Disk;
use crate::format::journal::Head;
use crate::format::superblock::{SUPERBLOCK_OFFSETS, Superblock};
use alloc::vec::Vec;
use bytes::Bytes;
use holdfast_types::{BLOCK_BYTES, DiskOrderKind, Duration, Time};

/// Pause after a pass, as a multiple of the time that the pass took.
const PAUSE_FACTOR: u64 = 100;

/// The subject of a scrub's read.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ScrubRead {
    /// The superblock with this index in [`SUPERBLOCK_OFFSETS`].
    Superblock(usize),
    /// The header of the batch with this sequence number.
    Header(u64),
}

#[derive(Debug, Default)]
pub(super) struct Scrub {
    /// The start time of the current pass, and the sequence number of the first batch that the pass does not verify.
    pass: Option<(Time, u64)>,
    not_before: Time,
}

impl Disk {
    /// Starts a pass in the background, unless one is running or has ended recently.
    pub(crate) fn scrub_journal(&mut self, now: Time, out: &mut Vec<StoreOutput>) {
        let journal = &mut self.journal;
        if journal.scrub.pass.is_none() && now >= journal.scrub.not_before {
            let end =
                journal.in_flight.as_ref().map_or(journal.next_sequence(), |batch| batch.place.sequence);
            journal.scrub.pass = Some((now, end));
            self.read_for_scrub(now, ScrubRead::Superblock(0), out);
        }
    }

    /// Reads `next`, or else the first later superblock or header that can be verified now.
    fn read_for_scrub(&mut self, now: Time, next: ScrubRead, out: &mut Vec<StoreOutput>) {
        let journal = &mut self.journal;
        let Some((began, end)) = journal.scrub.pass else { return };
        let (read, offset, len) = match next {
            ScrubRead::Superblock(index)
                if index < SUPERBLOCK_OFFSETS.len() && !journal.superblocks.is_writing() =>
            {
                (next, SUPERBLOCK_OFFSETS[index], BLOCK_BYTES)
            }
            ScrubRead::Superblock(_) => return self.read_for_scrub(now, ScrubRead::Header(0), out),
            ScrubRead::Header(sequence) => {
                let sequence = sequence.max(journal.ring.tail().sequence);
                let Some((offset, len)) = journal.ring.header(sequence).filter(|_| sequence < end) else {
                    let not_before = now + Duration(now.since(began).0 * PAUSE_FACTOR);
                    return journal.scrub = Scrub { pass: None, not_before };
                };
                (ScrubRead::Header(sequence), offset, len)
            }
        };
        self.device.submit(DiskOrderKind::Read { offset, len }, Purpose::Scrub(read, offset), out);
    }

    /// Handles a completed read at disk offset `offset`. `data` is empty if the read failed, and `None` if a write has
    /// overtaken it.
    pub(crate) fn scrub_read(
        &mut self,
        now: Time,
        (read, offset): (ScrubRead, u64),
        data: Option<Bytes>,
        out: &mut Vec<StoreOutput>,
    ) {
        let nonce = self.nonce();
        let journal = &mut self.journal;
        let (is_damaged, next) = match read {
            ScrubRead::Superblock(index) => {
                // Up to two further superblock writes may have begun since the read.
                let is_recent = |found: Superblock| found.generation + 2 >= journal.superblock().generation;
                let is_damaged = data.is_some_and(|data| !Superblock::decode(&data).is_ok_and(is_recent));
                is_damaged.then(|| journal.renew_superblocks());
                (is_damaged, ScrubRead::Superblock(index + 1))
            }
            ScrubRead::Header(sequence) => {
                let is_intact = |data: Bytes| {
                    Head::decode(&data, nonce).is_some_and(|(head, _)| head.header.sequence == sequence)
                };
                let is_damaged =
                    sequence >= journal.reclaim.urged_before && data.is_some_and(|data| !is_intact(data));
                is_damaged.then(|| journal.leave_behind(sequence));
                (is_damaged, ScrubRead::Header(sequence + 1))
            }
        };
        out.extend(is_damaged.then_some(StoreOutput::Event(StoreEvent::JournalRecovered { offset })));
        self.read_for_scrub(now, next, out);
    }
}
