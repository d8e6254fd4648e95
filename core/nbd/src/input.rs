//! The buffer for received but unparsed input. Payloads are returned as slices of the received chunks. Only
//! headers and heavily fragmented input are copied.

use alloc::{collections::VecDeque, vec::Vec};
use bytes::{Buf, Bytes};

/// Average size of the received chunks below which they are merged into one. A peer that sends single bytes
/// then uses no more memory than one that sends large buffers.
const SMALL_CHUNK_BYTES: usize = 2048;
/// Number of small chunks that are tolerated before compaction.
const SMALL_CHUNKS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Input {
    pieces: VecDeque<Bytes>,
    len: usize,
}

impl Input {
    pub(crate) fn push(&mut self, piece: Bytes) {
        if piece.is_empty() {
            return;
        }
        self.len += piece.len();
        self.pieces.push_back(piece);
        if self.pieces.len() > SMALL_CHUNKS_MAX + self.len / SMALL_CHUNK_BYTES {
            let mut whole = Vec::with_capacity(self.len);
            for piece in self.pieces.drain(..) {
                whole.extend_from_slice(&piece);
            }
            self.pieces.push_back(Bytes::from(whole));
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns the first `N` bytes without consuming them.
    pub(crate) fn peek<const N: usize>(&self) -> Option<[u8; N]> {
        if self.len < N {
            return None;
        }
        if let Some(header) = self.pieces.front()?.first_chunk() {
            return Some(*header);
        }
        let mut header = [0; N];
        let bytes = self.pieces.iter().flat_map(|piece| piece.iter());
        for (to, from) in header.iter_mut().zip(bytes) {
            *to = *from;
        }
        Some(header)
    }

    /// Discards the first `count` bytes. Panics if fewer are buffered.
    pub(crate) fn skip(&mut self, count: usize) {
        match self.pieces.front_mut().filter(|first| first.len() > count) {
            Some(first) => {
                first.advance(count);
                self.len -= count;
            }
            None => drop(self.take(count)),
        }
    }

    /// Removes the first `count` bytes and returns them as consecutive chunks. Panics if fewer are buffered.
    pub(crate) fn take(&mut self, mut count: usize) -> Vec<Bytes> {
        assert!(count <= self.len, "the caller looks at the length first");
        self.len -= count;
        let mut taken = Vec::new();
        while count > 0 {
            let Some(first) = self.pieces.front_mut() else { break };
            if first.len() > count {
                taken.push(first.split_to(count));
                break;
            }
            count -= first.len();
            taken.extend(self.pieces.pop_front());
        }
        taken
    }

    /// Removes the first `count` bytes and returns them as one buffer. Panics if fewer are buffered.
    pub(crate) fn take_whole(&mut self, count: usize) -> Bytes {
        let mut pieces = self.take(count);
        if pieces.len() == 1 {
            return pieces.swap_remove(0);
        }
        Bytes::from(pieces.concat())
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}

/// A parser for the numbers and strings in an option's data. Reads return `None` if the data is too short.
pub(crate) struct Fields(pub(crate) Bytes);

impl Fields {
    pub(crate) fn u16(&mut self) -> Option<u16> {
        self.0.try_get_u16().ok()
    }
    pub(crate) fn u32(&mut self) -> Option<u32> {
        self.0.try_get_u32().ok()
    }
    /// Reads a length-prefixed string.
    pub(crate) fn string(&mut self) -> Option<Bytes> {
        let len = self.u32()? as usize;
        (len <= self.0.len()).then(|| self.0.split_to(len))
    }
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
