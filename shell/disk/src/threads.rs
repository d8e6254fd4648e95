//! A thread pool backend that uses blocking system calls, for hosts that refuse io_uring. Threads start on
//! demand, up to a limit, and exit when the backend is dropped.

use crate::{
    event::Event,
    job::{Call, Job, Outcome},
};
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::{
    collections::VecDeque,
    io,
    os::fd::{AsFd, BorrowedFd},
    sync::Arc,
    time::Duration,
};

/// Maximum number of threads, and thus of concurrent calls. A device's own queue is rarely deeper.
const THREADS_MAX: usize = 32;
/// Stack size per thread. A small stack is enough, because the threads only make system calls.
const STACK_BYTES: usize = 128 << 10;
/// Time that `drop` waits for running calls. Threads that a device blocks for longer are abandoned.
const DROP_WAIT: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
struct State {
    queue: VecDeque<Job>,
    done: Vec<(Job, Outcome)>,
    threads: usize,
    idle: usize,
    stop: bool,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    wake: Condvar,
    event: Event,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

#[derive(Debug)]
pub(crate) struct Threads {
    shared: Arc<Shared>,
    pushed: Vec<Job>,
}

impl Threads {
    pub(crate) fn new() -> io::Result<Threads> {
        let shared = Shared { state: Mutex::default(), wake: Condvar::new(), event: Event::new()? };
        let threads = Threads { shared: Arc::new(shared), pushed: Vec::new() };
        // At least one thread must run, or no request would ever complete.
        threads.start_thread()?;
        Ok(threads)
    }

    pub(crate) fn push(&mut self, job: Job) {
        self.pushed.push(job);
    }

    pub(crate) fn submit(&mut self) {
        if self.pushed.is_empty() {
            return;
        }
        let mut state = self.shared.state();
        state.queue.extend(self.pushed.drain(..));
        let missing = state.queue.len().saturating_sub(state.idle);
        let start = missing.min(THREADS_MAX.saturating_sub(state.threads));
        let waiting = state.queue.len();
        drop(state);
        for _ in 0..start {
            // If no further thread can be started, leave the work to the existing threads.
            if self.start_thread().is_err() {
                break;
            }
        }
        for _ in 0..waiting.min(THREADS_MAX) {
            self.shared.wake.notify_one();
        }
    }

    fn start_thread(&self) -> io::Result<()> {
        let shared = self.shared.clone();
        self.shared.state().threads += 1;
        let started = std::thread::Builder::new()
            .name("holdfast-disk".into())
            .stack_size(STACK_BYTES)
            .spawn(move || run(&shared));
        if started.is_err() {
            self.shared.state().threads -= 1;
        }
        started.map(drop)
    }

    pub(crate) fn has_done(&mut self) -> bool {
        !self.shared.state().done.is_empty()
    }

    pub(crate) fn reap(&mut self, out: &mut Vec<(Job, Outcome)>) {
        out.append(&mut self.shared.state().done);
    }

    pub(crate) fn event_fd(&self) -> BorrowedFd<'_> {
        self.shared.event.as_fd()
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        let mut state = self.shared.state();
        state.stop = true;
        state.queue.clear();
        self.shared.wake.notify_all();
        // Wait for the threads to exit, but only up to `DROP_WAIT`. Abandoning a hung thread is safe, because
        // it owns its job and a reference to the shared state.
        self.shared.wake.wait_while_for(&mut state, |state| state.threads > 0, DROP_WAIT);
        // Drop the finished jobs now, so that their disks are released. Otherwise, an exiting thread could
        // keep them alive a little longer through the shared state.
        state.done.clear();
    }
}

fn run(shared: &Shared) {
    let mut state = shared.state();
    loop {
        if state.stop {
            break;
        }
        let Some(mut job) = state.queue.pop_front() else {
            state.idle += 1;
            shared.wake.wait(&mut state);
            state.idle -= 1;
            continue;
        };

        drop(state);
        let outcome = loop {
            let answer = execute(job.call());
            if let Some(outcome) = job.handle_result(answer) {
                break outcome;
            }
        };

        state = shared.state();
        state.done.push((job, outcome));
        shared.event.signal();
    }

    state.threads -= 1;
    drop(state);
    shared.wake.notify_all();
}

/// Executes the system call and returns its byte count or a negative errno.
fn execute(call: Call) -> i64 {
    let result = match call {
        Call::Write { fd, pieces, count, offset, durable } => {
            let flags = if durable { libc::RWF_DSYNC } else { 0 };
            // SAFETY: the job that produced the call is alive and owns `count` iovecs and their memory.
            unsafe { libc::pwritev2(fd, pieces, count as i32, offset as i64, flags) as i64 }
        }
        Call::Read { fd, into, len, offset } => {
            // SAFETY: the job that produced the call is alive and owns the `len` bytes at `into`.
            unsafe { libc::pread(fd, into.cast(), len as usize, offset as i64) as i64 }
        }
        // SAFETY: `fdatasync` takes no pointers.
        Call::Flush { fd } => unsafe { libc::fdatasync(fd) as i64 },
    };
    if result < 0 {
        -i64::from(io::Error::last_os_error().raw_os_error().unwrap_or(libc::EIO))
    } else {
        result
    }
}
