//! Sealed frames, which replace TLS records on a data connection after its hello (docs/decisions/0136).
//!
//! TLS authenticates both hosts and exports a secret for this connection alone (RFC 8446, section 7.5). Each frame is
//! then one AES-GCM message, so a large payload is decrypted in the buffer that goes to the disk. Only the host that
//! dialled sends. A frame that was changed, repeated, left out or moved ends the connection. A connection may end
//! between any two frames, which its user must expect anyway. docs/formats.md has the layout.

use crate::HostStream;
use crate::admission::{Admission, Half};
use crate::frame::{Frame, FrameError, LENGTHS, decode_lengths, encode_lengths};
use crate::stream::Wire;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use holdfast_types::BLOCK_BYTES;
use ring::aead::{AES_128_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// The label under which TLS exports the secret. RFC 5705 reserves this prefix for private use.
const LABEL: &[u8] = b"EXPERIMENTAL holdfast sealed frames";
/// Size of the lengths and their complement. A damaged length must not make the reader wait for bytes that never come.
const PREFIX_BYTES: usize = 2 * LENGTHS;
const KEY_BYTES: usize = 16;
const TAG_BYTES: usize = 16;
/// Number of frames under one key. The largest frames then reach a tenth of the limit in RFC 8446, section 5.5.
const FRAMES_PER_KEY: u64 = 4096;
/// Size of the buffer into which one system call reads many small frames.
const RECEIVE_BYTES: usize = 64 << 10;
/// Minimum size of a frame that is read into a buffer of its own, aligned for direct I/O.
const LARGE_FRAME_BYTES: usize = 16 << 10;
/// Largest buffer that an idle writer keeps.
const KEPT_SEND_BYTES: usize = 16 << 10;

const _: () = assert!(PREFIX_BYTES + LARGE_FRAME_BYTES <= RECEIVE_BYTES);

/// The sequence of keys and nonces, which both ends compute alike.
struct Keys {
    secret: hmac::Key,
    frames: u64,
    current: Option<(LessSafeKey, [u8; NONCE_LEN])>,
}

impl Keys {
    fn new(secret: &[u8]) -> Self {
        Self { secret: hmac::Key::new(hmac::HMAC_SHA256, secret), frames: 0, current: None }
    }

    /// Returns the next frame's key and nonce. The nonce is built as in RFC 8446, section 5.3.
    fn advance(&mut self) -> (&LessSafeKey, Nonce) {
        let number = self.frames.to_be_bytes();
        if self.frames.is_multiple_of(FRAMES_PER_KEY) {
            self.current = None;
        }
        self.frames += 1;
        let (key, vector) = self.current.get_or_insert_with(|| {
            let derived = hmac::sign(&self.secret, &number);
            let (key, rest) = derived.as_ref().split_at(KEY_BYTES);
            let key = UnboundKey::new(&AES_128_GCM, key).expect("the key has the cipher's length");
            (LessSafeKey::new(key), std::array::from_fn(|index| rest[index]))
        });
        let mut nonce = *vector;
        nonce[NONCE_LEN - number.len()..].iter_mut().zip(number).for_each(|(byte, digit)| *byte ^= digit);
        (key, Nonce::assume_unique_for_key(nonce))
    }

    fn open(&mut self, lengths: [u8; LENGTHS], sealed: &mut [u8]) -> Result<(), FrameError> {
        let (key, nonce) = self.advance();
        key.open_in_place(nonce, Aad::from(lengths), sealed).map(drop).map_err(|_| FrameError::Forged)
    }
}

/// A connection that has left TLS.
struct Channel {
    wire: Wire,
    admission: Arc<Admission>,
    keys: Keys,
}

impl Channel {
    fn new(stream: HostStream) -> io::Result<Self> {
        let (wire, admission, secret) = stream.leave_tls(LABEL)?;
        Ok(Self { wire, admission, keys: Keys::new(&secret) })
    }

    async fn read(&mut self, into: &mut impl BufMut) -> io::Result<usize> {
        let mut read = pin!(self.wire.read_buf(into));
        poll_fn(|cx| self.admission.poll(Half::Read, cx, |cx| read.as_mut().poll(cx))).await
    }
}

/// The sending end of a data connection.
pub struct SealedWriter {
    channel: Channel,
    sealed: Vec<u8>,
    /// Number of bytes of `sealed` that the socket has taken.
    sent: usize,
}

impl SealedWriter {
    /// Takes over a connection that this host has just dialled.
    pub fn new(stream: HostStream) -> io::Result<Self> {
        assert!(stream.is_dialled(), "a second writer would repeat the nonces of the first");
        Ok(Self { channel: Channel::new(stream)?, sealed: Vec::new(), sent: 0 })
    }

    /// Makes room for `frames` frames with `bytes` in all, so that sealing them moves nothing.
    pub fn reserve(&mut self, frames: usize, bytes: usize) {
        self.sealed.reserve(bytes + frames * (PREFIX_BYTES + TAG_BYTES));
    }

    /// Encrypts a frame for [`Self::poll_flush`]. The caller limits how much it seals between two flushes.
    pub fn seal(&mut self, header: &[u8], payload: &[Bytes]) -> Result<(), FrameError> {
        let lengths = encode_lengths(header.len(), payload.iter().map(Bytes::len).sum())?;
        self.sealed.extend_from_slice([lengths, lengths.map(|byte| !byte)].as_flattened());
        let start = self.sealed.len();
        payload.iter().for_each(|piece| self.sealed.extend_from_slice(piece));
        self.sealed.extend_from_slice(header);
        let (key, nonce) = self.channel.keys.advance();
        let tag = key.seal_in_place_separate_tag(nonce, Aad::from(lengths), &mut self.sealed[start..]);
        self.sealed.extend_from_slice(tag.expect("a frame is far below the cipher's limit").as_ref());
        Ok(())
    }

    /// Sends all sealed frames.
    pub fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { channel: Channel { wire, admission, .. }, sealed, sent } = self;
        if sealed.is_empty() {
            return Poll::Ready(Ok(()));
        }
        ready!(admission.poll(Half::Write, cx, |cx| {
            while *sent < sealed.len() {
                match ready!(Pin::new(&mut *wire).poll_write(cx, &sealed[*sent..]))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    count => *sent += count,
                }
            }
            Pin::new(wire).poll_flush(cx)
        }))?;
        *sent = 0;
        sealed.clear();
        if sealed.capacity() > KEPT_SEND_BYTES {
            *sealed = Vec::new();
        }
        Poll::Ready(Ok(()))
    }

    /// Waits until the connection ends. The peer never sends, so a byte counts as the end too.
    pub fn poll_closed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Channel { wire, admission, .. } = &mut self.channel;
        admission
            .poll(Half::Read, cx, |cx| Pin::new(wire).poll_read(cx, &mut ReadBuf::new(&mut [0])))
            .map(drop)
    }
}

/// The receiving end of a data connection.
pub struct SealedReader {
    channel: Channel,
    received: Vec<u8>,
    /// Number of bytes of `received` that belong to earlier frames.
    taken: usize,
}

impl SealedReader {
    /// Takes over a connection that this host has just accepted.
    pub fn new(stream: HostStream) -> io::Result<Self> {
        Ok(Self { channel: Channel::new(stream)?, received: Vec::with_capacity(RECEIVE_BYTES), taken: 0 })
    }

    /// Returns a second handle of the socket.
    pub fn duplicate_socket(&self) -> io::Result<std::net::TcpStream> {
        self.channel.wire.duplicate_socket()
    }

    /// Makes the calling thread's runtime poll a connection that another runtime has accepted.
    pub fn move_to_this_runtime(&mut self) -> io::Result<()> {
        self.channel.wire.move_to_this_runtime()
    }

    /// Returns the next frame, or `None` if the connection has ended between frames. After an error or a
    /// cancellation, the reader must be dropped.
    pub async fn read(&mut self) -> Result<Option<Frame>, FrameError> {
        self.channel.admission.check()?;
        if !self.fill(PREFIX_BYTES).await? {
            return if self.received.is_empty() { Ok(None) } else { Err(FrameError::Truncated) };
        }
        let prefix = &self.received[self.taken..][..PREFIX_BYTES];
        let lengths: [u8; LENGTHS] = std::array::from_fn(|index| prefix[index]);
        if prefix[LENGTHS..] != lengths.map(|byte| !byte) {
            return Err(FrameError::Forged);
        }
        self.taken += PREFIX_BYTES;
        let (header_len, payload_len) = decode_lengths(&lengths)?;
        let len = payload_len + header_len + TAG_BYTES;
        let header = |opened: &[u8]| Bytes::copy_from_slice(&opened[payload_len..][..header_len]);
        if len >= LARGE_FRAME_BYTES {
            let mut buffer = self.read_large(len).await?;
            self.channel.keys.open(lengths, &mut buffer[..len])?;
            let header = header(&buffer);
            buffer.truncate(payload_len);
            return Ok(Some(Frame { header, payload: buffer.freeze() }));
        }
        if !self.fill(len).await? {
            return Err(FrameError::Truncated);
        }
        let buffer = &mut self.received[self.taken..][..len];
        self.taken += len;
        self.channel.keys.open(lengths, buffer)?;
        Ok(Some(Frame { header: header(buffer), payload: Bytes::copy_from_slice(&buffer[..payload_len]) }))
    }

    /// Reads until `len` bytes wait in `received`. Returns false if the connection ends first.
    async fn fill(&mut self, len: usize) -> io::Result<bool> {
        while self.received.len() - self.taken < len {
            self.received.drain(..std::mem::take(&mut self.taken));
            if self.channel.read(&mut self.received).await? == 0 {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns an aligned buffer that begins with the next `len` bytes.
    async fn read_large(&mut self, len: usize) -> Result<BytesMut, FrameError> {
        let mut buffer = BytesMut::with_capacity(BLOCK_BYTES + len + PREFIX_BYTES);
        let padding = buffer.as_ptr().addr().wrapping_neg() % BLOCK_BYTES;
        buffer.resize(padding, 0);
        buffer.advance(padding);
        let waiting = &self.received[self.taken..];
        buffer.extend_from_slice(&waiting[..len.min(waiting.len())]);
        self.taken += buffer.len();
        if buffer.len() < len {
            // Reading the next prefix too saves a system call, and keeps a further large frame out of `received`.
            while buffer.len() < len {
                let wanted = len + PREFIX_BYTES - buffer.len();
                if self.channel.read(&mut (&mut buffer).limit(wanted)).await? == 0 {
                    return Err(FrameError::Truncated);
                }
            }
            self.received.drain(..std::mem::take(&mut self.taken));
            self.received.extend_from_slice(&buffer[len..]);
        }
        Ok(buffer)
    }
}

#[cfg(test)]
mod tests;
