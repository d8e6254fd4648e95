//! Message framing: `{header_len u32, payload_len u32, header, payload}`, with little-endian lengths. The
//! header is a message in the core's codec, and the payload holds its data blocks.
//!
//! The reader returns each payload in one buffer of exactly its size. The writer batches queued frames into
//! vectored writes without copying payloads. Both store their progress, so a read or flush can be cancelled
//! and resumed at any point. Neither interprets the frames.

use bytes::{Buf, Bytes, BytesMut};
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

pub const MAX_HEADER_BYTES: usize = 1 << 20;
pub const MAX_PAYLOAD_BYTES: usize = 8 << 20;
/// Maximum amount of unsent data in a writer. This is far more than the core keeps in flight.
pub const MAX_QUEUED_BYTES: usize = 64 << 20;
const LENGTHS: usize = 8;
/// Memory alignment that most disks require for direct I/O: the sector size.
const ALIGN: usize = 512;
/// Minimum payload size that gets a buffer aligned for direct I/O. Shorter payloads need none: they are
/// merged into one buffer before the disk write, which is cheaper than one I/O vector each.
const ALIGNED_FROM: usize = 16 << 10;
/// Maximum number of slices per system call. `IOV_MAX` is 1024.
const MAX_SLICES: usize = 64;

const _: () = assert!(MAX_QUEUED_BYTES > MAX_HEADER_BYTES + MAX_PAYLOAD_BYTES);
const _: () = assert!(MAX_PAYLOAD_BYTES >= holdfast_types::MAX_RECORD_BYTES);

/// A received frame.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Frame {
    /// The encoded message.
    pub header: Bytes,
    /// The data blocks of the message.
    pub payload: Bytes,
}

/// An error in reading or writing a frame.
#[derive(Debug, Error)]
pub enum FrameError {
    /// The header length exceeds [`MAX_HEADER_BYTES`].
    #[error("a frame with a header of {announced} bytes, at most {MAX_HEADER_BYTES} are allowed")]
    HeaderTooLong { announced: u64 },
    /// The payload length exceeds [`MAX_PAYLOAD_BYTES`].
    #[error("a frame with a payload of {announced} bytes, at most {MAX_PAYLOAD_BYTES} are allowed")]
    PayloadTooLong { announced: u64 },
    /// The connection closed in the middle of a frame.
    #[error("the connection ended inside a frame")]
    Truncated,
    /// The send queue is full, which does not happen with a responsive peer.
    #[error("{MAX_QUEUED_BYTES} bytes are queued already")]
    QueueFull,
    #[error("the connection failed: {0}")]
    Stream(#[from] io::Error),
}

/// A reader that splits a byte stream into frames.
pub struct FrameReader<R> {
    stream: R,
    state: Reading,
}

enum Reading {
    Lengths { bytes: [u8; LENGTHS], have: usize },
    Header { buffer: BytesMut, header_len: usize, payload_len: usize },
    Payload { header: Bytes, buffer: BytesMut, payload_len: usize },
}

impl Reading {
    const START: Reading = Reading::Lengths { bytes: [0; LENGTHS], have: 0 };
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    /// Creates a reader. `stream` must be at the start of a frame.
    pub fn new(stream: R) -> Self {
        Self { stream, state: Reading::START }
    }

    /// Returns the next frame, or `None` if the peer closed the connection between frames. After an error the
    /// stream is unusable. Cancel safe.
    ///
    /// A frame consists of two lengths, a header and a payload. Each state has two arms: one reads the missing bytes, and
    /// the other advances once they are complete.
    pub async fn read(&mut self) -> Result<Option<Frame>, FrameError> {
        loop {
            match &mut self.state {
                Reading::Lengths { bytes, have } if *have < LENGTHS => {
                    let count = self.stream.read(&mut bytes[*have..]).await?;
                    if count == 0 {
                        let is_between_frames = *have == 0;
                        return if is_between_frames { Ok(None) } else { Err(FrameError::Truncated) };
                    }
                    *have += count;
                }
                Reading::Lengths { bytes, .. } => {
                    let (header_len, payload_len) = lengths(bytes)?;
                    let buffer = BytesMut::with_capacity(header_len);
                    self.state = Reading::Header { buffer, header_len, payload_len };
                }
                Reading::Header { buffer, header_len, .. } if buffer.len() < *header_len => {
                    fill(&mut self.stream, buffer, *header_len).await?;
                }
                Reading::Header { buffer, payload_len, .. } => {
                    let header = buffer.split().freeze();
                    let payload_len = *payload_len;
                    let buffer = payload_buffer(payload_len);
                    self.state = Reading::Payload { header, buffer, payload_len };
                }
                Reading::Payload { buffer, payload_len, .. } if buffer.len() < *payload_len => {
                    fill(&mut self.stream, buffer, *payload_len).await?;
                }
                Reading::Payload { header, buffer, .. } => {
                    let header = std::mem::take(header);
                    let payload = buffer.split().freeze();
                    self.state = Reading::START;
                    return Ok(Some(Frame { header, payload }));
                }
            }
        }
    }
}

fn lengths(bytes: &[u8; LENGTHS]) -> Result<(usize, usize), FrameError> {
    let [a, b, c, d, e, f, g, h] = *bytes;
    let header = u32::from_le_bytes([a, b, c, d]) as usize;
    let payload = u32::from_le_bytes([e, f, g, h]) as usize;
    if header > MAX_HEADER_BYTES {
        return Err(FrameError::HeaderTooLong { announced: header as u64 });
    }
    if payload > MAX_PAYLOAD_BYTES {
        return Err(FrameError::PayloadTooLong { announced: payload as u64 });
    }
    Ok((header, payload))
}

/// Allocates an empty buffer for a payload. Large buffers are aligned for direct I/O, so that the data
/// reaches the disk without another copy.
fn payload_buffer(len: usize) -> BytesMut {
    if len < ALIGNED_FROM {
        return BytesMut::with_capacity(len);
    }
    let mut buffer = BytesMut::with_capacity(len + ALIGN - 1);
    let pad = buffer.as_ptr().addr().wrapping_neg() % ALIGN;
    buffer.resize(pad, 0);
    buffer.advance(pad);
    buffer
}

/// Reads once into `buffer`, up to a total length of `want`.
async fn fill<R: AsyncRead + Unpin>(
    stream: &mut R,
    buffer: &mut BytesMut,
    want: usize,
) -> Result<(), FrameError> {
    let missing = want - buffer.len();
    let mut limited = bytes::BufMut::limit(&mut *buffer, missing);
    match stream.read_buf(&mut limited).await? {
        0 => Err(FrameError::Truncated),
        _ => Ok(()),
    }
}

/// A writer that queues frames and sends them in batches.
pub struct FrameWriter<W> {
    stream: W,
    /// Unsent buffers in order, all non-empty. The first may be the rest of a partially sent buffer.
    queue: VecDeque<Bytes>,
    queued_bytes: usize,
}

impl<W: AsyncWrite + Unpin> FrameWriter<W> {
    pub fn new(stream: W) -> Self {
        Self { stream, queue: VecDeque::new(), queued_bytes: 0 }
    }

    pub fn get_ref(&self) -> &W {
        &self.stream
    }

    /// Queues a frame whose payload is the concatenation of `payload`. Nothing is sent before
    /// [`Self::flush`]. On error the queue is unchanged.
    pub fn queue(&mut self, header: Bytes, payload: Vec<Bytes>) -> Result<(), FrameError> {
        let payload_len: usize = payload.iter().map(Bytes::len).sum();
        if header.len() > MAX_HEADER_BYTES {
            return Err(FrameError::HeaderTooLong { announced: header.len() as u64 });
        }
        if payload_len > MAX_PAYLOAD_BYTES {
            return Err(FrameError::PayloadTooLong { announced: payload_len as u64 });
        }
        let total = LENGTHS + header.len() + payload_len;
        if self.queued_bytes + total > MAX_QUEUED_BYTES {
            return Err(FrameError::QueueFull);
        }
        // Copy the lengths and the header into one buffer. Headers are small, and this saves one slice in the
        // vectored write.
        let mut first = BytesMut::with_capacity(LENGTHS + header.len());
        first.extend_from_slice(&(header.len() as u32).to_le_bytes());
        first.extend_from_slice(&(payload_len as u32).to_le_bytes());
        first.extend_from_slice(&header);
        self.queue.push_back(first.freeze());
        self.queue.extend(payload.into_iter().filter(|p| !p.is_empty()));
        self.queued_bytes += total;
        Ok(())
    }

    pub fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// Sends all queued data. Cancel safe: unsent data stays queued.
    pub async fn flush(&mut self) -> Result<(), FrameError> {
        while !self.queue.is_empty() {
            let mut slices = [IoSlice::new(&[]); MAX_SLICES];
            let mut count = 0;
            for (slice, piece) in slices.iter_mut().zip(&self.queue) {
                *slice = IoSlice::new(piece);
                count += 1;
            }
            let sent = self.stream.write_vectored(&slices[..count]).await?;
            if sent == 0 {
                return Err(FrameError::Stream(io::ErrorKind::WriteZero.into()));
            }
            self.advance(sent);
        }
        Ok(self.stream.flush().await?)
    }

    /// Drops `sent` bytes from the front of the queue.
    fn advance(&mut self, mut sent: usize) {
        assert!(sent <= self.queued_bytes, "more was sent than was queued");
        self.queued_bytes -= sent;
        while sent > 0 {
            // The queue cannot be empty here: the assertion above showed that it holds at least `sent` bytes.
            let front = self.queue.front_mut().expect("the queue holds what was sent");
            let step = sent.min(front.len());
            front.advance(step);
            sent -= step;
            if front.is_empty() {
                self.queue.pop_front();
            }
        }
    }
}
