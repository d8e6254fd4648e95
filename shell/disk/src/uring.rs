//! The io_uring backend. A single system call submits all queued requests or collects all completions.
//!
//! The kernel signals the eventfd when completions are available. On Linux 6.1 and later, completion work
//! runs only when this thread requests it (DEFER_TASKRUN) and never interrupts the thread. The ring then
//! belongs to the thread that created it, which is why `Disks` is not `Send`.

use crate::{
    event::Event,
    job::{Call, Job, Outcome},
};
use io_uring::{IoUring, opcode, types};
use std::{
    io,
    os::fd::{AsFd, AsRawFd, BorrowedFd},
    sync::atomic::{Ordering, fence},
    time::{Duration, Instant},
};

/// Maximum number of requests in the ring. All of them fit in the submission queue, so one call can submit
/// them.
pub(crate) const IN_FLIGHT_MAX: usize = 1024;
/// Time that `drop` waits for requests that the kernel is still processing.
const DROP_WAIT: Duration = Duration::from_secs(5);
/// The io_uring_enter(2) flag that delivers completions.
const ENTER_GETEVENTS: u32 = 1;
/// Number of requests whose deferred work one plain call is sure to finish. Recent kernels stop after 20 items
/// (IO_LOCAL_TW_DEFAULT_MAX). They signal neither the rest, nor work that is queued behind it.
const DEFERRED_PER_CALL: usize = 8;

pub(crate) struct Uring {
    ring: IoUring,
    event: Event,
    /// Jobs indexed by the `user_data` of their completion. A job stays here while the kernel uses its
    /// memory.
    jobs: Vec<Option<Job>>,
    free: Vec<usize>,
    /// True if the kernel did not accept all entries, so the rest must be submitted again.
    unsent: bool,
    /// True if the kernel may hold deferred work that it will not signal.
    may_have_leftover: bool,
}

/// Checks that the kernel allows a ring with the required features.
pub(crate) fn probe() -> io::Result<()> {
    build(8).map(drop)
}

fn build(entries: u32) -> io::Result<IoUring> {
    let deferred =
        IoUring::builder().setup_single_issuer().setup_defer_taskrun().setup_taskrun_flag().build(entries);
    match deferred {
        Err(e) if e.raw_os_error() == Some(libc::EINVAL) => IoUring::new(entries),
        other => other,
    }
}

impl Uring {
    pub(crate) fn new() -> io::Result<Uring> {
        let ring = build(IN_FLIGHT_MAX as u32)?;
        let event = Event::new()?;
        ring.submitter().register_eventfd(event.as_fd().as_raw_fd())?;
        Ok(Uring { ring, event, jobs: Vec::new(), free: Vec::new(), unsent: false, may_have_leftover: false })
    }

    pub(crate) fn push(&mut self, job: Job) {
        let index = self.free.pop().unwrap_or_else(|| {
            self.jobs.push(None);
            self.jobs.len() - 1
        });
        assert!(self.jobs.len() <= IN_FLIGHT_MAX, "the caller bounds what is in flight");
        self.jobs[index] = Some(job);
        self.may_have_leftover |= self.in_flight() > DEFERRED_PER_CALL;
        self.push_call(index);
    }

    fn push_call(&mut self, index: usize) {
        let call = self.jobs[index].as_mut().expect("a job stays until it is done").call();
        let entry = match call {
            // Use RWF_DSYNC instead of a write linked to fdatasync. It needs one request instead of two and
            // no io_uring worker thread, and it uses FUA if the device supports it.
            //
            // Measured with `examples/raw.rs` (ext4 on virtio without FUA, idle two-core machine): 69,416
            // versus 52,971 writes per second at depth 32. There is no difference at depth 1 (8,544 versus
            // 8,520, medians of four rounds).
            Call::Write { fd, pieces, count, offset, durable } => {
                let flags = if durable { libc::RWF_DSYNC } else { 0 };
                opcode::Writev::new(types::Fd(fd), pieces, count).offset(offset).rw_flags(flags).build()
            }
            Call::Read { fd, into, len, offset } => {
                opcode::Read::new(types::Fd(fd), into, len).offset(offset).build()
            }
            Call::Flush { fd } => {
                opcode::Fsync::new(types::Fd(fd)).flags(types::FsyncFlags::DATASYNC).build()
            }
        };
        let entry = entry.user_data(index as u64);
        // SAFETY: the job owns the memory that the entry points to and stays in `jobs` until its completion
        // is seen. A job that never completes is leaked rather than freed (see `drop`).
        let pushed = unsafe { self.ring.submission().push(&entry) };
        assert!(pushed.is_ok(), "the queue holds every job there can be");
    }

    pub(crate) fn submit(&mut self) {
        while !self.ring.submission().is_empty() {
            match self.without_signal(IoUring::submit) {
                Ok(_) => self.unsent = false,
                Err(e) if e.raw_os_error() == Some(libc::EINTR) => {}
                Err(_) => {
                    // The kernel is short of memory or of space for completions. The remaining entries stay
                    // queued and are submitted at the next poll.
                    self.unsent = true;
                    return;
                }
            }
        }
    }

    /// Runs the completion work that the kernel has deferred to this thread.
    fn run_deferred(&mut self) {
        if self.ring.submission().taskrun() {
            let _ = self.without_signal(|ring| {
                // SAFETY: no pointer is passed to the kernel. Errors can be ignored: nothing was delivered, and a
                // later call retries.
                unsafe { ring.submitter().enter::<libc::sigset_t>(0, 0, ENTER_GETEVENTS, None) }
            });
        }
    }

    /// Enters the kernel with the eventfd disabled. The completions that this thread posts itself would otherwise
    /// end its next sleep for nothing. Work that is deferred meanwhile sets the flag that [`Self::has_done`] reads.
    fn without_signal<T>(&mut self, enter: impl FnOnce(&IoUring) -> T) -> T {
        if !self.ring.params().is_setup_single_issuer() {
            return enter(&self.ring);
        }
        self.ring.completion().disable_eventfd();
        let result = enter(&self.ring);
        self.ring.completion().enable_eventfd();
        // The kernel sets its flag and then reads this thread's flag, so at least one side sees the other's change.
        fence(Ordering::SeqCst);
        result
    }

    /// Runs all deferred work without blocking. Asking for many completions raises the kernel's limit on the work per
    /// call.
    fn run_all_deferred(&mut self) {
        let no_wait = types::Timespec::new();
        // The result is at best a timeout, and the caller looks at the completion queue anyway.
        let _ = self
            .ring
            .submitter()
            .submit_with_args(2 * IN_FLIGHT_MAX, &types::SubmitArgs::new().timespec(&no_wait));
        self.may_have_leftover = self.in_flight() > DEFERRED_PER_CALL;
    }

    /// Returns false only if the eventfd will signal the next completion.
    pub(crate) fn has_done(&mut self) -> bool {
        self.run_deferred();
        // The flag is only a hint. The kernel may set it after this thread has run the work, and then leaves it set.
        if (self.may_have_leftover || self.ring.submission().taskrun())
            && self.ring.completion().is_empty()
            && self.ring.params().is_setup_single_issuer()
        {
            self.run_all_deferred();
        }
        self.unsent || !self.ring.completion().is_empty()
    }

    pub(crate) fn reap(&mut self, out: &mut Vec<(Job, Outcome)>) {
        self.run_deferred();

        let mut again: Vec<usize> = Vec::new();
        let Self { ring, jobs, free, .. } = self;
        for done in ring.completion() {
            let index = done.user_data() as usize;
            let job = jobs[index].as_mut().expect("a completion belongs to a job in flight");
            match job.handle_result(i64::from(done.result())) {
                None => again.push(index),
                Some(outcome) => {
                    let job = jobs[index].take().expect("it was there a line ago");
                    free.push(index);
                    out.push((job, outcome));
                }
            }
        }

        let resubmit = self.unsent || !again.is_empty();
        for index in again {
            self.push_call(index);
        }
        if resubmit {
            self.submit();
        }
    }

    pub(crate) fn event_fd(&self) -> BorrowedFd<'_> {
        self.event.as_fd()
    }

    fn in_flight(&self) -> usize {
        self.jobs.len() - self.free.len()
    }
}

impl Drop for Uring {
    fn drop(&mut self) {
        self.submit();
        let deadline = Instant::now() + DROP_WAIT;
        let mut done = Vec::new();
        while self.in_flight() > 0 && Instant::now() < deadline {
            let pause = types::Timespec::from(Duration::from_millis(100));
            let args = types::SubmitArgs::new().timespec(&pause);
            // Collect completions even after a timeout or an interruption.
            let _ = self.ring.submitter().submit_with_args(1, &args);
            self.reap(&mut done);
        }
        // Leak the jobs that have not completed. The kernel may still write to their buffers, so that memory
        // must never be reused.
        for job in self.jobs.drain(..).flatten() {
            std::mem::forget(job);
        }
    }
}
