//! An NBD client without a socket. It keeps a row's number of requests in flight, and checks every reply.

use super::Volumes;
use super::null_disk::DATA_BYTE;
use crate::error::BenchError;
use crate::row::Row;
use bytes::{BufMut, Bytes};
use holdfast_types::SEGMENT_BYTES;
use std::hash::{BuildHasher, RandomState};

/// The client's flags (fixed newstyle, no zeroes), and the start of `NBD_OPT_EXPORT_NAME`.
const LOGIN: &[u8] = b"\0\0\0\x03IHAVEOPT\0\0\0\x01";
/// Length of the server's greeting and of its answer to the login.
const HANDSHAKE_BYTES: usize = 18 + 10;
const REQUEST_MAGIC: u32 = 0x2560_9513;
const REQUEST_BYTES: usize = 28;
/// The start of a simple reply without an error.
const SUCCESS: &[u8] = b"\x67\x44\x66\x98\0\0\0\0";
const REPLY_BYTES: usize = 16;

/// The client of one volume.
pub struct Client {
    volumes: Volumes,
    /// The source of random offsets.
    hasher: RandomState,
    sent: u64,
    in_flight: usize,
    /// Bytes that sequential requests have covered.
    filled: u64,
    handshake_left: usize,
    /// Bytes of the current reply that have arrived.
    received: usize,
}

impl Client {
    pub fn new(volumes: Volumes) -> Self {
        Self {
            volumes,
            hasher: RandomState::new(),
            sent: 0,
            in_flight: 0,
            filled: 0,
            handshake_left: HANDSHAKE_BYTES,
            received: 0,
        }
    }

    pub fn login(volume: &str) -> Bytes {
        [LOGIN, &(volume.len() as u32).to_be_bytes(), volume.as_bytes()].concat().into()
    }

    pub fn is_idle(&self) -> bool {
        self.in_flight == 0 && self.handshake_left == 0
    }

    /// Returns the requests that fill the queue, or `None` if there is nothing to send. A client sends only after its
    /// handshake, and only if its volume is one of `volumes`. A sequential row passes over the volume only once.
    pub fn requests(&mut self, volumes: Volumes, row: Row) -> Option<Bytes> {
        if self.handshake_left > 0 || volumes != self.volumes {
            return None;
        }

        let len = u64::from(row.kib) << 10;
        let region = volumes.region_bytes();
        let span = region * volumes.segments;
        let payload = if row.write { len as usize } else { 0 };
        let mut bytes = Vec::with_capacity((row.depth - self.in_flight) * (REQUEST_BYTES + payload));

        while self.in_flight < row.depth && (row.random || self.filled < span) {
            let at =
                if row.random { self.hasher.hash_one(self.sent) % (span / len) * len } else { self.filled };
            self.filled += if row.random { 0 } else { len };

            bytes.put_u32(REQUEST_MAGIC);
            bytes.put_u32(row.write.into());
            bytes.put_u64(self.sent);
            bytes.put_u64(at / region * SEGMENT_BYTES + at % region);
            bytes.put_u32(len as u32);
            bytes.put_bytes(DATA_BYTE, payload);

            self.sent += 1;
            self.in_flight += 1;
        }

        (!bytes.is_empty()).then(|| bytes.into())
    }

    /// Takes the next part of the server's stream. Returns the number of replies that it completes.
    pub fn receive(&mut self, bytes: &[u8], row: Row) -> Result<u64, BenchError> {
        let (handshake, mut bytes) = bytes.split_at(self.handshake_left.min(bytes.len()));
        self.handshake_left -= handshake.len();

        let reply_bytes = REPLY_BYTES + if row.write { 0 } else { (row.kib as usize) << 10 };
        let mut replies = 0;
        while !bytes.is_empty() {
            let (part, rest) = bytes.split_at((reply_bytes - self.received).min(bytes.len()));

            let is_success = SUCCESS.iter().skip(self.received).zip(part).all(|(a, b)| a == b);
            self.received += part.len();
            let is_wrong_data = self.received > REPLY_BYTES && part.last() != Some(&DATA_BYTE);
            if !is_success || is_wrong_data || self.in_flight == 0 {
                return Err(BenchError::Reply {
                    row: row.key,
                    start: part[..part.len().min(REPLY_BYTES)].to_vec(),
                });
            }

            if self.received == reply_bytes {
                self.received = 0;
                self.in_flight -= 1;
                replies += 1;
            }
            bytes = rest;
        }
        Ok(replies)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shards::ROWS;

    #[test]
    fn only_a_successful_read_of_the_written_data_counts() {
        let volumes = Volumes { key: "", title: "", segments: 2 };
        for (error, data, expected) in [(0, DATA_BYTE, Some(1)), (5, DATA_BYTE, None), (0, 0, None)] {
            let mut client = Client::new(volumes);
            client.receive(&[0; HANDSHAKE_BYTES], ROWS[0]).expect("it is the handshake");
            client.requests(volumes, ROWS[0]);
            let reply = [&SUCCESS[..7], &[error], &[0; 8], &[data; 4096]].concat();
            let replies: Option<u64> = reply.chunks(5).map(|part| client.receive(part, ROWS[0]).ok()).sum();
            assert_eq!(replies, expected);
        }
    }
}
