//! The system calls that wait. A thread never waits in Linux: it stays stopped until its call would return at once.

use super::calls::{Call, Outcome, fail};
use super::{Kernel, Pid};
use anyhow::Result;
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::net::sockopt::{Timeout, socket_timeout};
use std::fs::File;
use std::time::Duration;

/// Simulated cost of `sched_yield`, with which a thread polls.
const YIELD_TIME: Duration = Duration::from_micros(50);

/// The event that ends a wait before its deadline.
pub enum Condition {
    Nothing,
    Futex {
        address: u64,
    },
    /// A descriptor in [`Kernel::watches`] is ready.
    Ready,
    ProcessEnded,
}

/// A thread that waits in a system call.
pub struct Wait {
    call: Call,
    condition: Condition,
}

/// A descriptor for which a thread waits.
pub struct Watch {
    thread: Pid,
    file: File,
    events: PollFlags,
}

/// Returns the threads that have a ready descriptor.
fn ready_threads(watches: &[Watch]) -> Result<Vec<Pid>> {
    let mut polled = Vec::from_iter(watches.iter().map(|watch| PollFd::new(&watch.file, watch.events)));
    let count = rustix::event::poll(&mut polled, Some(&Timespec::default()))?;
    let ready = watches.iter().zip(polled).filter(|(_, polled)| !polled.revents().is_empty());
    Ok(ready.take(count).map(|(watch, _)| watch.thread).collect())
}

impl Kernel {
    pub(super) fn begin_wait(&mut self, call: Call, condition: Condition) {
        self.deadlines.extend(call.deadline.map(|deadline| (deadline, call.thread)));
        self.waits.insert(call.thread, Wait { call, condition });
    }

    pub(super) fn end_wait(&mut self, thread: Pid) -> Option<Call> {
        let call = self.waits.remove(&thread)?.call;
        self.watches.retain(|watch| watch.thread != thread);
        if let Some(deadline) = call.deadline {
            self.deadlines.remove(&(deadline, thread));
        }
        Some(call)
    }

    fn wake(&mut self, thread: Pid, outcome: Outcome) {
        if let Some(call) = self.end_wait(thread) {
            self.make_runnable(call, outcome);
        }
    }

    fn waiting(&self, is_wanted: impl Fn(&Call, &Condition) -> bool) -> Vec<Pid> {
        let wanted = self.waits.values().filter(|wait| is_wanted(&wait.call, &wait.condition));
        wanted.map(|wait| wait.call.thread).collect()
    }

    /// Lets these waiting calls check their conditions again.
    pub(super) fn recheck(&mut self, is_affected: impl Fn(&Call, &Condition) -> bool) {
        for thread in self.waiting(is_affected) {
            self.wake(thread, Outcome::Handle);
        }
    }

    pub(super) fn wake_due_threads(&mut self) {
        while let Some(&(deadline, thread)) = self.deadlines.first()
            && deadline <= self.now
        {
            self.wake(thread, Outcome::Handle);
        }
    }

    pub(super) fn wake_ready_threads(&mut self) -> Result<()> {
        for thread in ready_threads(&self.watches)? {
            self.wake(thread, Outcome::Handle);
        }
        Ok(())
    }

    /// Waits for a condition. The call ends with `expired` when `timeout` has passed on its host's clock.
    pub(super) fn wait(
        &self,
        call: &Call,
        condition: Condition,
        timeout: Option<Duration>,
        expired: Outcome,
    ) -> Outcome {
        let first_deadline =
            || Some(self.now.saturating_add(self.hosts[call.host].clock.true_length(timeout?)));
        match call.deadline.or_else(first_deadline) {
            Some(deadline) if deadline <= self.now => expired,
            deadline => Outcome::Wait(condition, deadline),
        }
    }

    fn execute_when_ready(
        &mut self,
        call: &Call,
        descriptors: Vec<(File, PollFlags)>,
        timeout: Option<Duration>,
        expired: Outcome,
    ) -> Result<Outcome> {
        let watch = |(file, events)| Watch { thread: call.thread, file, events };
        let watches = Vec::from_iter(descriptors.into_iter().map(watch));
        if !ready_threads(&watches)?.is_empty() {
            return Ok(Outcome::Execute);
        }

        let outcome = self.wait(call, Condition::Ready, timeout, expired);
        if matches!(outcome, Outcome::Wait(..)) {
            self.watches.extend(watches);
        }
        Ok(outcome)
    }

    pub(super) fn epoll_wait(&mut self, call: &Call) -> Result<Outcome> {
        let Some(epoll) = self.descriptor(call, call.int(0)) else { return Ok(Outcome::Execute) };
        self.execute_when_ready(
            call,
            vec![(epoll, PollFlags::IN)],
            milliseconds(call.int(3)),
            Outcome::Return(0),
        )
    }

    pub(super) fn poll(&mut self, call: &Call) -> Result<Outcome> {
        let timeout = match call.number() {
            libc::SYS_poll => milliseconds(call.int(2)),
            _ => self.read_timespec(call, call.arguments[2])?,
        };
        if timeout == Some(Duration::ZERO) {
            return Ok(Outcome::Execute);
        }

        // A `pollfd` has the descriptor, the wanted events and the returned events.
        let mut descriptors = Vec::new();
        for entry in (call.arguments[0]..).step_by(size_of::<libc::pollfd>()).take(call.int(1) as usize) {
            let number = i32::from_ne_bytes(self.read_memory(call, entry)?);
            let events = PollFlags::from_bits_retain(u16::from_ne_bytes(self.read_memory(call, entry + 4)?));
            self.write_memory(call, entry + 6, &[0; 2])?;
            descriptors.extend(self.descriptor(call, number).map(|file| (file, events)));
        }
        self.execute_when_ready(call, descriptors, timeout, Outcome::Return(0))
    }

    /// Returns the descriptor of a call that reads or writes, unless that call never waits.
    fn blocking_descriptor(&self, call: &Call) -> Option<File> {
        let flags = match call.number() {
            libc::SYS_recvfrom | libc::SYS_sendto => call.int(3),
            libc::SYS_recvmsg | libc::SYS_sendmsg => call.int(2),
            _ => 0,
        };
        let file = self.descriptor(call, call.int(0))?;
        let may_wait =
            flags & libc::MSG_DONTWAIT == 0 && !fcntl_getfl(&file).ok()?.contains(OFlags::NONBLOCK);
        (may_wait && !file.metadata().ok()?.is_file()).then_some(file)
    }

    pub(super) fn receive(&mut self, call: &Call) -> Result<Outcome> {
        let Some(file) = self.blocking_descriptor(call) else { return Ok(Outcome::Execute) };
        let timeout = socket_timeout(&file, Timeout::Recv).ok().flatten();
        self.execute_when_ready(call, vec![(file, PollFlags::IN)], timeout, fail(libc::EAGAIN))
    }

    fn note_first_line(&mut self, call: &Call) -> Result<()> {
        let first_piece = u64::from_ne_bytes(self.read_memory(call, call.arguments[1])?);
        let start = self.read_memory::<256>(call, first_piece).unwrap_or([0; _]);
        let line = start.split(|byte| *byte == b'\r').next().and_then(|line| str::from_utf8(line).ok());
        self.first_lines.get_or_insert_default().extend(line.map(String::from));
        Ok(())
    }

    pub(super) fn send(&mut self, call: &Call) -> Result<Outcome> {
        if self.first_lines.is_some() && call.number() == libc::SYS_writev {
            self.note_first_line(call)?;
        }

        let Some(file) = self.blocking_descriptor(call) else { return Ok(Outcome::Execute) };
        let timeout = socket_timeout(&file, Timeout::Send).ok().flatten();
        let room = vec![(file.try_clone()?, PollFlags::OUT)];
        let outcome = self.execute_when_ready(call, room, timeout, fail(libc::EAGAIN))?;
        if !matches!(outcome, Outcome::Execute) {
            return Ok(outcome);
        }

        // A long write would wait in the middle, so it becomes a short one.
        let flags = fcntl_getfl(&file)?;
        fcntl_setfl(&file, flags | OFlags::NONBLOCK)?;
        let written = call.execute_with(call.arguments)?;
        fcntl_setfl(&file, flags)?;
        Ok(Outcome::Return(written))
    }

    pub(super) fn sleep(&mut self, call: &Call) -> Result<Outcome> {
        let length = match call.number() {
            libc::SYS_sched_yield => Some(YIELD_TIME),
            libc::SYS_nanosleep => self.read_timespec(call, call.arguments[0])?,
            _ if call.int(1) == libc::TIMER_ABSTIME => {
                self.time_until(call, call.int(0), call.arguments[2])?
            }
            _ => self.read_timespec(call, call.arguments[2])?,
        };
        Ok(self.wait(call, Condition::Nothing, length, Outcome::Return(0)))
    }

    pub(super) fn futex(&mut self, call: &Call) -> Result<Outcome> {
        let address = call.arguments[0];
        let uses_wall_clock = call.int(1) & libc::FUTEX_CLOCK_REALTIME != 0;
        let clock = if uses_wall_clock { libc::CLOCK_REALTIME } else { libc::CLOCK_MONOTONIC };

        let timeout = match call.int(1) & libc::FUTEX_CMD_MASK {
            libc::FUTEX_WAIT => self.read_timespec(call, call.arguments[3])?,
            libc::FUTEX_WAIT_BITSET => self.time_until(call, clock, call.arguments[3])?,
            libc::FUTEX_WAKE | libc::FUTEX_WAKE_BITSET => return Ok(self.wake_futex(call)),
            other => anyhow::bail!("the simulator lacks the futex operation {other}"),
        };
        if i32::from_ne_bytes(self.read_memory(call, address)?) != call.int(2) {
            return Ok(fail(libc::EAGAIN));
        }
        Ok(self.wait(call, Condition::Futex { address }, timeout, fail(libc::ETIMEDOUT)))
    }

    fn wake_futex(&mut self, call: &Call) -> Outcome {
        let mut threads = self.waiting(|waiter, condition| {
            waiter.process == call.process
                && matches!(condition, Condition::Futex { address } if *address == call.arguments[0])
        });
        threads.truncate(call.int(2) as usize);

        for thread in &threads {
            self.wake(*thread, Outcome::Return(0));
        }
        Outcome::Return(threads.len() as i64)
    }
}

/// Converts a timeout whose negative values mean "never".
fn milliseconds(timeout: i32) -> Option<Duration> {
    u64::try_from(timeout).ok().map(Duration::from_millis)
}
