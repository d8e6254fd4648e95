//! Carries the bytes of one local socket over several streams to another host, on threads of their own (docs/design/vms.md#streams).
//!
//! The streams take turns. A stream reads a chunk from the socket, passes the turn on, and then encrypts and sends that
//! chunk. The other host writes the chunks in the same order. Its socket therefore gets a prefix of the bytes, whichever
//! stream breaks. Both directions work alike, and a stream holds one chunk for each.

use crate::HostStream;
use parking_lot::Mutex;
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::num::NonZeroU64;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Interest};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// Number of threads, and so the largest useful number of streams for one socket.
pub const THREADS: u8 = 4;
const HEADER_BYTES: usize = size_of::<u32>();
const MAX_CHUNK_BYTES: usize = 256 << 10;
/// Size of the chunks under the lowest limits.
const MIN_CHUNK_BYTES: usize = 8 << 10;
/// Number of chunks per second under a limit. Other traffic waits for a whole chunk in the link's queue.
const CHUNKS_PER_SECOND: u64 = 1000;
/// The longest delay that a rate-limited sender catches up on. Timers fire late, but a longer burst would fill the link's
/// queue.
const MAX_CATCH_UP: Duration = Duration::from_millis(4);

/// A rate in bits per second. `None` sets no limit.
pub type Limit = Option<NonZeroU64>;

/// The threads that all transfers of a host share. They start on first use, and end when this is dropped.
#[derive(Default)]
pub struct Carriers(Mutex<Vec<(Handle, oneshot::Sender<()>)>>);

/// A running transfer. Dropping it closes the socket and the streams.
pub struct Transfer {
    stripes: JoinSet<io::Result<()>>,
    limit: watch::Sender<Limit>,
}

impl Carriers {
    /// Connects `socket` to the socket at the other end of `streams`. Both hosts must list the streams in the same order.
    pub fn carry(&self, socket: UnixStream, streams: Vec<HostStream>, limit: Limit) -> io::Result<Transfer> {
        socket.set_nonblocking(true)?;
        rustix::net::sockopt::set_socket_send_buffer_size(&socket, MAX_CHUNK_BYTES)?;
        let mut transfer = Transfer { stripes: JoinSet::new(), limit: watch::Sender::new(limit) };
        let source =
            Source { socket: socket.try_clone()?, limit: transfer.limit.subscribe(), due: Instant::now() };
        let turns = ring(source, streams.len()).zip(ring(socket.try_clone()?, streams.len()));
        let socket = Arc::new(socket);
        let threads = self.threads()?;
        for ((stream, (reading, writing)), thread) in
            streams.into_iter().zip(turns).zip(threads.iter().cycle())
        {
            let socket = socket.clone();
            // The shutdown tells the local process, and wakes the stripes that wait for it.
            let fail = move |_: &io::Error| drop(socket.shutdown(Shutdown::Both));
            transfer
                .stripes
                .spawn_on(async { stripe(stream, reading, writing).await.inspect_err(fail) }, thread);
        }
        Ok(transfer)
    }

    fn threads(&self) -> io::Result<Vec<Handle>> {
        let mut threads = self.0.lock();
        for number in threads.len()..THREADS.into() {
            let (started, start) = std::sync::mpsc::sync_channel(1);
            let (stop, stopped) = oneshot::channel();
            std::thread::Builder::new().name(format!("migration-{number}")).spawn(move || {
                match Builder::new_current_thread().enable_all().build() {
                    Ok(runtime) => {
                        _ = started.send(Ok(runtime.handle().clone()));
                        _ = runtime.block_on(stopped);
                    }
                    Err(error) => _ = started.send(Err(error)),
                }
            })?;
            threads.push((start.recv().map_err(io::Error::other)??, stop));
        }
        Ok(threads.iter().map(|(thread, _)| thread.clone()).collect())
    }
}

impl Transfer {
    /// Changes the rate at which this host sends over all streams together.
    pub fn set_limit(&self, limit: Limit) {
        self.limit.send_replace(limit);
    }

    /// Waits until both directions have ended, or one stream has failed.
    pub async fn finish(mut self) -> io::Result<()> {
        while let Some(ended) = self.stripes.join_next().await {
            ended??;
        }
        Ok(())
    }
}

/// A member of a ring that passes one value around. The passing stops when a member is dropped.
struct Turn<T> {
    own: mpsc::Receiver<T>,
    next: mpsc::Sender<T>,
}

fn ring<T>(value: T, places: usize) -> impl Iterator<Item = Turn<T>> {
    let (mut senders, receivers): (Vec<_>, Vec<_>) = (0..places).map(|_| mpsc::channel(1)).unzip();
    if let Some(first) = senders.first() {
        _ = first.try_send(value);
        senders.rotate_left(1);
    }
    receivers.into_iter().zip(senders).map(|(own, next)| Turn { own, next })
}

/// The local socket, read no faster than the limit.
struct Source {
    socket: UnixStream,
    limit: watch::Receiver<Limit>,
    /// The earliest time for the next chunk.
    due: Instant,
}

impl Source {
    async fn read(&mut self, chunk: &mut [u8]) -> io::Result<usize> {
        if self.due > Instant::now() {
            sleep_until(self.due).await;
        }
        let rate = self.limit.borrow().unwrap_or(NonZeroU64::MAX);
        let size = ((rate.get() / 8 / CHUNKS_PER_SECOND) as usize).clamp(MIN_CHUNK_BYTES, MAX_CHUNK_BYTES);
        let count =
            when_ready(&self.socket, Interest::READABLE, |mut it| it.read(&mut chunk[..size])).await?;
        self.due += self.due.elapsed().saturating_sub(MAX_CATCH_UP);
        self.due += Duration::from_nanos(count as u64 * 8 * 1_000_000_000 / rate);
        Ok(count)
    }
}

/// Repeats `call` until it does not block. The socket is polled only during this call, because it would otherwise wake all
/// threads.
#[allow(deprecated, reason = "the replacement is unsafe, and the borrow keeps this descriptor open")]
async fn when_ready(
    socket: &UnixStream,
    interest: Interest,
    mut call: impl FnMut(&UnixStream) -> io::Result<usize>,
) -> io::Result<usize> {
    match call(socket) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            AsyncFd::with_interest(socket.as_fd(), interest)?.async_io(interest, |_| call(socket)).await
        }
        result => result,
    }
}

async fn stripe(mut stream: HostStream, reading: Turn<Source>, writing: Turn<UnixStream>) -> io::Result<()> {
    stream.move_to_this_runtime()?;
    let (from, to) = stream.into_split();
    tokio::try_join!(send(reading, to), receive(from, writing)).map(drop)
}

async fn send(mut turn: Turn<Source>, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut frame = vec![0; HEADER_BYTES + MAX_CHUNK_BYTES];
    while let Some(mut source) = turn.own.recv().await {
        let count @ 1.. = source.read(&mut frame[HEADER_BYTES..]).await? else { break };
        _ = turn.next.try_send(source);
        frame[..HEADER_BYTES].copy_from_slice(&(count as u32).to_be_bytes());
        to.write_all(&frame[..HEADER_BYTES + count]).await?;
        to.flush().await?;
    }
    to.write_u32(0).await?;
    to.flush().await
}

async fn receive(mut from: impl AsyncRead + Unpin, mut turn: Turn<UnixStream>) -> io::Result<()> {
    let mut buffer = vec![0; MAX_CHUNK_BYTES];
    loop {
        let count = from.read_u32().await? as usize;
        let chunk =
            buffer.get_mut(..count).ok_or_else(|| io::Error::other("the peer sent an oversized chunk"))?;
        from.read_exact(chunk).await?;
        let Some(socket) = turn.own.recv().await else { return Ok(()) };
        if count == 0 {
            return socket.shutdown(Shutdown::Write);
        }
        let mut rest = &*chunk;
        while !rest.is_empty() {
            let written = when_ready(&socket, Interest::WRITABLE, |mut it| it.write(rest)).await?;
            rest = &rest[written..];
        }
        _ = turn.next.try_send(socket);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_source_keeps_its_limit_and_makes_up_for_no_long_pause() {
        let (mut writer, socket) = UnixStream::pair().unwrap();
        let ten_chunks_per_second = NonZeroU64::new(MIN_CHUNK_BYTES as u64 * 8 * 10);
        let mut source =
            Source { socket, limit: watch::channel(ten_chunks_per_second).1, due: Instant::now() };
        tokio::time::advance(Duration::from_secs(60)).await;
        let began = Instant::now();
        let mut chunk = vec![0; MAX_CHUNK_BYTES];
        for _ in 0..=10 {
            writer.write_all(&[1; MIN_CHUNK_BYTES]).unwrap();
            assert_eq!(source.read(&mut chunk).await.unwrap(), MIN_CHUNK_BYTES);
        }
        assert_eq!(began.elapsed(), Duration::from_secs(1) - MAX_CATCH_UP);
    }
}
