//! The reads that open a disk. Many are in flight at a time, because a large disk has gigabytes of pages.
//!
//! A read that fails is repeated block by block, and an unreadable block is treated as damaged
//! (`device/unreadable.rs`).

use crate::device::{FailedReads, UNREADABLE, is_medium_error};
use crate::layout::BLOCK;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::{vec, vec::Vec};
use bytes::Bytes;
use holdfast_types::{BLOCK_BYTES, DiskDone, DiskFault, DiskOrderKind, DiskToken};

/// Number of bytes per read of the journal or the pages.
pub(super) const CHUNK: u64 = 1 << 20;
/// Maximum number of reads in flight.
pub(super) const DEPTH: u64 = 16;
/// Maximum number of unreadable blocks. With more, the cable may be at fault, so the disk is best left untouched.
const MAX_UNREADABLE: usize = 64;

/// A range that was asked for, or one of its blocks.
#[derive(Clone, Copy, Debug)]
struct Read {
    /// The disk offset of the whole range.
    start: u64,
    offset: u64,
    len: usize,
}

#[derive(Debug, Default)]
pub(super) struct Reads {
    queued: VecDeque<Read>,
    in_flight: BTreeMap<DiskToken, Read>,
    /// The ranges that are read block by block, each with its content and its number of missing blocks.
    blockwise: BTreeMap<u64, (Vec<u8>, usize)>,
    failed: FailedReads,
    /// The error of each unreadable block, by its disk offset.
    pub unreadable: BTreeMap<u64, DiskFault>,
}

impl Reads {
    /// Asks for a range. No other range with the same start may be outstanding.
    pub(super) fn request(&mut self, offset: u64, len: u64) {
        self.queued.push_back(Read { start: offset, offset, len: len as usize });
    }

    pub(super) fn is_idle(&self) -> bool {
        self.queued.is_empty() && self.in_flight.is_empty()
    }
    pub(super) fn awaits(&self, token: DiskToken) -> bool {
        self.in_flight.contains_key(&token)
    }

    /// Returns the next read to submit with `token`, if the queue is not too deep.
    pub(super) fn submit(&mut self, token: DiskToken) -> Option<DiskOrderKind> {
        let read = self.queued.pop_front_if(|_| self.in_flight.len() < DEPTH as usize)?;
        self.in_flight.insert(token, read);
        Some(DiskOrderKind::Read { offset: read.offset, len: read.len })
    }

    /// Confirms the failed read of a single block; see [`FailedReads::follow_up`].
    pub(super) fn follow_up(&mut self, done: &DiskDone) -> Result<Option<DiskOrderKind>, DiskFault> {
        match self.in_flight.get(&done.token) {
            Some(read) if read.len == BLOCK_BYTES => self.failed.follow_up(done, read.offset, read.len),
            _ => Ok(None),
        }
    }

    /// Handles a completion. Returns the offset and the content of a range once it is whole.
    pub(super) fn done(
        &mut self,
        token: DiskToken,
        result: Result<Bytes, DiskFault>,
    ) -> Result<Option<(u64, Bytes)>, DiskFault> {
        let Some(Read { start, offset, len }) = self.in_flight.remove(&token) else { return Ok(None) };
        let data = match result {
            Ok(data) if data.len() == len => data,
            Ok(_) => return Err(DiskFault::Short),
            Err(fault) if !is_medium_error(fault) => return Err(fault),
            Err(_) if len > BLOCK_BYTES => {
                // A single bad sector fails a whole read, so read its blocks again one by one.
                self.blockwise.insert(start, (vec![0; len], len / BLOCK_BYTES));
                for offset in (start..start + len as u64).step_by(BLOCK_BYTES) {
                    self.queued.push_front(Read { start, offset, len: BLOCK as usize });
                }
                return Ok(None);
            }
            Err(fault) => {
                self.unreadable.insert(offset, fault);
                if self.unreadable.len() > MAX_UNREADABLE {
                    return Err(fault);
                }
                Bytes::from_static(&UNREADABLE)
            }
        };

        // A range that is read block by block is whole when its last missing block has arrived.
        let Some((whole, missing)) = self.blockwise.get_mut(&start) else { return Ok(Some((start, data))) };
        whole[(offset - start) as usize..][..len].copy_from_slice(&data);
        *missing -= 1;
        if *missing > 0 {
            return Ok(None);
        }
        Ok(self.blockwise.remove(&start).map(|(whole, _)| (start, whole.into())))
    }
}
