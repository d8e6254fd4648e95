//! Runs work on a thread of its own, so that a file system or a socket that hangs costs only a timeout.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// Work that counts its steps, and has stalled if the count stands still.
pub struct Job<T> {
    result: Receiver<T>,
    steps: Arc<AtomicU64>,
    /// The last count of steps that was seen, and the time when it was first seen.
    seen: (u64, Instant),
}

/// A thread that does one short job after another. A new thread for each would cost more than the job.
pub struct Worker(Sender<Box<dyn FnOnce() + Send>>);

impl Worker {
    /// Starts a thread, which ends when the worker is dropped and its job is done.
    pub fn new() -> io::Result<Worker> {
        let (send, jobs) = channel::<Box<dyn FnOnce() + Send>>();
        std::thread::Builder::new().spawn(move || jobs.into_iter().for_each(|job| job()))?;
        Ok(Worker(send))
    }

    pub fn start<T: Send + 'static>(
        &self,
        work: impl FnOnce(Arc<AtomicU64>) -> T + Send + 'static,
    ) -> Job<T> {
        let (send, result) = channel();
        let steps = Arc::<AtomicU64>::default();
        let counter = steps.clone();
        // Ignore the error. If the thread has failed, the job's result reports that.
        _ = self.0.send(Box::new(move || _ = send.send(work(counter))));
        Job { result, steps, seen: (0, Instant::now()) }
    }
}

impl<T: Send + 'static> Job<T> {
    pub fn start(work: impl FnOnce(Arc<AtomicU64>) -> T + Send + 'static) -> io::Result<Job<T>> {
        Ok(Worker::new()?.start(work))
    }

    pub fn stalled() -> io::Error {
        io::Error::new(io::ErrorKind::TimedOut, "its file system does not answer")
    }

    /// Returns the result if the work has ended.
    pub fn poll(&mut self) -> Option<io::Result<T>> {
        self.wait(Duration::ZERO)
    }

    /// Returns the time since the last step.
    pub fn idle_time(&mut self) -> Duration {
        let steps = self.steps.load(Ordering::Relaxed);
        if steps != self.seen.0 {
            self.seen = (steps, Instant::now());
        }
        self.seen.1.elapsed()
    }

    /// Waits for the result, or until the work has made no step for `timeout`. Calls `progress` meanwhile.
    pub fn finish(&mut self, timeout: Duration, progress: impl Fn()) -> io::Result<T> {
        loop {
            if let Some(result) = self.wait(PROGRESS_INTERVAL) {
                return result;
            } else if self.idle_time() >= timeout {
                return Err(Self::stalled());
            }
            progress();
        }
    }

    /// Returns the result if the work ends within `timeout`.
    pub fn wait(&self, timeout: Duration) -> Option<io::Result<T>> {
        match self.result.recv_timeout(timeout) {
            Ok(result) => Some(Ok(result)),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => Some(Err(io::Error::other("its thread has failed"))),
        }
    }
}
