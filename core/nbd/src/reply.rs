//! Encodes replies to options and commands.

use crate::wire::{self, NbdError, chunk};
use alloc::vec::Vec;
use bytes::{BufMut, Bytes};
use holdfast_types::SessionOutput;

/// Maximum number of ranges in a block status reply. The protocol allows a partial reply, and the client then
/// requests the rest.
const STATUS_RUNS_MAX: usize = 64 << 10;

/// Encodes a reply to an option.
pub(crate) fn option_reply(option: u32, kind: u32, data: &[u8]) -> SessionOutput {
    let mut out = Vec::with_capacity(20 + data.len());
    out.put_u64(wire::OPTION_REPLY_MAGIC);
    out.put_u32(option);
    out.put_u32(kind);
    out.put_u32(data.len() as u32);
    out.put_slice(data);
    SessionOutput::Send(out.into())
}

/// Encodes a "Simple reply message". An `error` of `None` means success.
pub(crate) fn simple(cookie: u64, error: Option<NbdError>) -> SessionOutput {
    let mut out = Vec::with_capacity(16);
    out.put_u32(wire::SIMPLE_REPLY_MAGIC);
    out.put_u32(error.map_or(0, |e| e as u32));
    out.put_u64(cookie);
    SessionOutput::Send(out.into())
}

fn chunk_header(kind: u16, cookie: u64, payload: usize, capacity: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(20 + capacity);
    out.put_u32(wire::STRUCTURED_REPLY_MAGIC);
    out.put_u16(chunk::FLAG_DONE);
    out.put_u16(kind);
    out.put_u64(cookie);
    out.put_u32(payload as u32);
    out
}

/// Encodes a structured reply with a single error chunk.
pub(crate) fn structured_error(cookie: u64, error: NbdError) -> SessionOutput {
    let mut out = chunk_header(chunk::ERROR, cookie, 6, 6);
    out.put_u32(error as u32);
    // Length of the human-readable message, which is omitted because the error code is enough.
    out.put_u16(0);
    SessionOutput::Send(out.into())
}

/// Encodes a structured read reply. All data goes into one chunk, which also satisfies the DF flag.
pub(crate) fn structured_data(cookie: u64, offset: u64, data: Vec<Bytes>, out: &mut Vec<SessionOutput>) {
    let len: usize = data.iter().map(Bytes::len).sum();
    let mut header = chunk_header(chunk::OFFSET_DATA, cookie, 8 + len, 8);
    header.put_u64(offset);
    out.push(SessionOutput::Send(header.into()));
    out.extend(data.into_iter().filter(|piece| !piece.is_empty()).map(SessionOutput::Send));
}

/// Encodes a `base:allocation` reply that covers at most `len` bytes. If `one` is true, only the first range
/// is reported. Returns `None` if `runs` covers no bytes.
pub(crate) fn block_status(
    cookie: u64,
    len: u32,
    one: bool,
    runs: &[holdfast_types::StatusRange],
) -> Option<SessionOutput> {
    let mut ranges: Vec<(u32, bool)> = Vec::new();
    let mut left = u64::from(len);
    for run in runs {
        let part = run.len.min(left) as u32;
        left -= u64::from(part);
        if part == 0 {
            continue;
        }

        let has_enough_ranges = one || ranges.len() == STATUS_RUNS_MAX;
        match ranges.last_mut() {
            // Merge with the previous range. The sum cannot overflow, because all parts together are at most `len`.
            Some((last, allocated)) if *allocated == run.allocated => *last += part,
            Some(_) if has_enough_ranges => break,
            _ => ranges.push((part, run.allocated)),
        }
    }

    if ranges.is_empty() {
        return None;
    }

    // The payload holds the context's ID in 4 bytes, and then 8 bytes for each range.
    let payload = 4 + ranges.len() * 8;
    let mut out = chunk_header(chunk::BLOCK_STATUS, cookie, payload, payload);
    out.put_u32(wire::ALLOCATION_ID);
    for (len, allocated) in ranges {
        out.put_u32(len);
        out.put_u32(if allocated { 0 } else { wire::STATE_HOLE_ZERO });
    }
    Some(SessionOutput::Send(out.into()))
}
