//! Splits the byte stream into PDUs. Data segments stay in the chunks they arrived in, while headers and
//! digests are copied. Data segments above the declared limit are rejected, so buffering is bounded by one
//! PDU.
//!
//! Source: RFC 7143 11.1, 7.8.

use crate::pdu::{BHS_BYTES, DIGEST_BYTES, Digests, Header, Pdu, data_digest, digest};
use alloc::{collections::VecDeque, vec::Vec};
use bytes::{Buf, Bytes};

/// An error that makes the rest of the stream unusable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FrameError {
    /// The header digest is wrong, so the start of the next PDU is unknown.
    HeaderDigest,
    /// A data segment exceeds this target's `MaxRecvDataSegmentLength`.
    TooLong,
}

/// A buffer for received bytes that have not been parsed into PDUs yet.
#[derive(Debug, Default)]
pub(crate) struct Framer {
    input: VecDeque<Bytes>,
    buffered: usize,
}

impl Framer {
    pub(crate) fn push(&mut self, bytes: Bytes) {
        if !bytes.is_empty() {
            self.buffered += bytes.len();
            self.input.push_back(bytes);
        }
    }

    /// Returns the number of buffered bytes.
    pub(crate) fn buffered(&self) -> usize {
        self.buffered
    }

    /// Returns the next complete PDU, if any.
    ///
    /// A PDU consists of the basic header (BHS), additional headers (AHS), a header digest, data, padding and a data
    /// digest. The digests are optional checksums. Nothing is consumed before the whole PDU has arrived.
    pub(crate) fn next(&mut self, digests: Digests, max_data: usize) -> Result<Option<Pdu>, FrameError> {
        if self.buffered < BHS_BYTES {
            return Ok(None);
        }

        let mut header = Header([0; BHS_BYTES]);
        self.peek(&mut header.0);
        let ahs = header.ahs_bytes();
        let data = header.data_bytes();
        let header_digest = if digests.header { DIGEST_BYTES } else { 0 };
        let whole_header = BHS_BYTES + ahs + header_digest;

        if self.buffered < whole_header {
            return Ok(None);
        }
        if digests.header && !self.header_matches(BHS_BYTES + ahs) {
            return Err(FrameError::HeaderDigest);
        }
        if data > max_data {
            return Err(FrameError::TooLong);
        }

        let padding = data.next_multiple_of(4) - data;
        let data_digest_bytes = if digests.data && data > 0 { DIGEST_BYTES } else { 0 };
        if self.buffered < whole_header + data + padding + data_digest_bytes {
            return Ok(None);
        }

        self.take(whole_header);
        let pieces = self.take(data);
        let pad = self.take(padding);
        let received_digest = self.take(data_digest_bytes).concat();

        let data_damaged = !received_digest.is_empty() && {
            let mut padded = pieces.clone();
            padded.extend(pad);
            data_digest(&padded, 0)[..] != received_digest[..]
        };
        Ok(Some(Pdu { header, data: pieces, data_damaged }))
    }

    /// Fills `into` without consuming input. Enough bytes must be buffered.
    fn peek(&self, into: &mut [u8]) {
        let mut at = 0;
        for piece in &self.input {
            let len = piece.len().min(into.len() - at);
            into[at..at + len].copy_from_slice(&piece[..len]);
            at += len;
            if at == into.len() {
                return;
            }
        }
    }

    fn header_matches(&self, bytes: usize) -> bool {
        let mut head = alloc::vec![0; bytes + DIGEST_BYTES];
        self.peek(&mut head);
        digest(&head[..bytes])[..] == head[bytes..]
    }

    /// Removes and returns the first `bytes` bytes. Enough bytes must be buffered.
    fn take(&mut self, mut bytes: usize) -> Vec<Bytes> {
        self.buffered -= bytes;
        let mut taken = Vec::new();
        while bytes > 0 {
            let Some(first) = self.input.front_mut() else { break };
            if first.len() <= bytes {
                bytes -= first.len();
                taken.extend(self.input.pop_front());
            } else {
                taken.push(first.slice(..bytes));
                first.advance(bytes);
                bytes = 0;
            }
        }
        taken
    }
}
