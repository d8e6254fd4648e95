//! A client that writes now and then, and remembers its longest wait.

use crate::error::BenchError;
use holdfast_tests::nbd::{Client, Command};
use std::io;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Time after which a request or a step counts as failed.
pub const TIMEOUT: Duration = Duration::from_secs(600);
/// Pause between two writes to the same place. More frequent writes would move the segment to the client's host.
const PAUSE: Duration = Duration::from_millis(100);
pub const BLOCK: [u8; 4096] = [0xa5; 4096];

/// Writes `data` to all `offsets` at once, and waits for the replies.
pub fn write_all(client: &mut Client, offsets: &[u64], data: &[u8]) -> io::Result<()> {
    for offset in offsets {
        client.send(Command::Write, *offset, data.len() as u32, data)?;
    }
    client.drain_replies(offsets.len(), 0)
}

/// A running client. It ends when it is dropped.
pub struct Probe {
    volume: String,
    stop: mpsc::Sender<()>,
    thread: JoinHandle<io::Result<Duration>>,
}

impl Probe {
    pub fn start(address: &str, volume: &str, offsets: Vec<u64>) -> Result<Self, BenchError> {
        let mut client = Client::connect(address, volume, TIMEOUT).map_err(BenchError::io(volume))?;
        let (stop, stopped) = mpsc::channel();
        let thread = thread::spawn(move || {
            let mut longest = Duration::ZERO;
            loop {
                let began = Instant::now();
                write_all(&mut client, &offsets, &BLOCK)?;
                longest = longest.max(began.elapsed());
                if stopped.recv_timeout(PAUSE) != Err(RecvTimeoutError::Timeout) {
                    return Ok(longest);
                }
            }
        });
        Ok(Self { volume: volume.into(), stop, thread })
    }

    /// Waits for the writes in flight, and returns the longest wait in seconds.
    pub fn finish(self) -> Result<f64, BenchError> {
        drop(self.stop);
        let longest = self.thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        longest.map(|longest| longest.as_secs_f64()).map_err(BenchError::io(&self.volume))
    }
}
