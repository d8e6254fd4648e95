//! Runs unchanged Linux programs one thread at a time, on a simulated clock and network.
//!
//! A seccomp filter stops a thread at each system call that may wait, or whose result may differ between two runs
//! (`calls.rs`). The simulator answers that call, lets Linux execute it, or keeps the thread stopped. When all threads
//! wait, the clock jumps to the next deadline. A seed chooses among the runnable threads, so it repeats exactly.
//!
//! This module knows nothing of Holdfast. It needs x86-64, and must be process 1 of its own PID namespace.
//! Sources: ptrace(2), seccomp(2), vdso(7).

mod calls;
mod clock;
mod files;
mod network;
mod processes;
mod sockets;
mod sys;
mod waits;

pub use clock::Clock;
pub use files::{DiskFault, Storage};
pub use network::Network;
pub use nix::unistd::Pid;

use anyhow::{Context, Result};
use calls::{Call, Outcome};
use nix::sys::ptrace;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use processes::Process;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Write;
use std::time::Duration;
use waits::Wait;

/// Simulated cost of a system call. It lets the clock advance while a thread polls.
const CALL_TIME: Duration = Duration::from_micros(2);
/// Average number of system calls after which another thread gets its turn.
const CALLS_PER_TURN: u32 = 64;

/// The position of a host in [`Kernel::hosts`].
pub type HostIndex = usize;

/// A simulated machine.
#[derive(Default)]
pub struct Host {
    pub clock: Clock,
    pub storage: Storage,
    pub memory_mib: u64,
    boot_id: u128,
}

struct Thread {
    process: Pid,
    /// The system call at which the thread is stopped, and what becomes of it. A new thread has none.
    pending: Option<(Call, Outcome)>,
}

/// The hosts, with all their threads.
pub struct Kernel {
    pub hosts: Vec<Host>,
    pub network: Network,
    /// The first lines of all vectored writes, if somebody wants them. They include those of HTTP requests.
    pub first_lines: Option<BTreeSet<String>>,
    now: Duration,
    random: fastrand::Rng,
    processes: BTreeMap<Pid, Process>,
    exit_codes: BTreeMap<Pid, i32>,
    threads: BTreeMap<Pid, Thread>,
    runnable: Vec<Pid>,
    waits: BTreeMap<Pid, Wait>,
    deadlines: BTreeSet<(Duration, Pid)>,
    /// The descriptors for which threads wait.
    watches: Vec<waits::Watch>,
    /// The TCP sockets, by the inodes of the Unix sockets that stand for them.
    sockets: BTreeMap<u64, sockets::Socket>,
    vdso: clock::Vdso,
    digest: DefaultHasher,
    trace: Option<Box<dyn Write>>,
}

impl Kernel {
    /// Creates hosts that are powered off. `trace` gets a line for each system call.
    pub fn new(seed: u64, hosts: usize, trace: Option<Box<dyn Write>>) -> Result<Self> {
        let mut random = fastrand::Rng::with_seed(seed);
        Ok(Self {
            hosts: (0..hosts).map(|_| Host::default()).collect(),
            network: Network::new(random.fork())?,
            first_lines: None,
            now: Duration::ZERO,
            random,
            processes: BTreeMap::new(),
            exit_codes: BTreeMap::new(),
            threads: BTreeMap::new(),
            runnable: Vec::new(),
            waits: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            watches: Vec::new(),
            sockets: BTreeMap::new(),
            vdso: clock::Vdso::of_this_kernel()?,
            digest: DefaultHasher::new(),
            trace,
        })
    }

    /// Returns the true time since the simulation began.
    pub fn now(&self) -> Duration {
        self.now
    }

    /// Returns a hash of all system calls so far, with their threads and times, and of all bytes on the network.
    pub fn digest(&self) -> u64 {
        self.digest.finish() ^ self.network.digest()
    }

    pub fn power_on(&mut self, host: HostIndex) {
        self.hosts[host].clock.boot(self.now);
        self.hosts[host].boot_id = self.random.u128(..);
        self.network.attach(host);
    }

    /// Ends the host's processes and drops its unflushed writes. Its peers get no sign of that.
    pub fn power_off(&mut self, host: HostIndex) -> Result<()> {
        self.network.detach(self.now, host);
        for process in self.processes_of(host) {
            self.kill(process)?;
        }
        self.hosts[host].storage.lose_unflushed(&mut self.random)
    }

    /// Runs until `end`, or until `is_done` holds after a thread's turn.
    pub fn run_until(&mut self, end: Duration, mut is_done: impl FnMut(&Self) -> bool) -> Result<()> {
        while self.now < end {
            self.network.collect(self.now)?;
            self.network.deliver_due(self.now)?;
            self.wake_ready_threads()?;
            self.wake_due_threads();

            if self.runnable.is_empty() {
                let deadline = self.deadlines.first().map(|(time, _)| *time);
                self.now = deadline.into_iter().chain(self.network.next_delivery()).fold(end, Duration::min);
                self.wake_due_threads();
            }

            for _ in 0..self.runnable.len() {
                // A process that ends takes its runnable threads with it.
                let Some(position) = self.random.choice(0..self.runnable.len()) else { break };
                let thread = self.runnable.swap_remove(position);
                self.take_turn(thread).with_context(|| format!("cannot run thread {thread}"))?;
                if is_done(self) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Runs a thread until it waits, ends or is preempted.
    fn take_turn(&mut self, id: Pid) -> Result<()> {
        let thread = self.threads.get_mut(&id).context("it has ended")?;
        let process = self.processes.get_mut(&thread.process).context("its process has ended")?;
        if let Some(held) = &mut process.paused {
            held.push(id);
            return Ok(());
        }
        self.vdso.set_time(process, &self.hosts[process.host].clock, self.now)?;

        let mut pending = thread.pending.take();
        loop {
            if let Some((call, outcome)) = pending
                && !self.complete(call, outcome)?
            {
                return Ok(());
            }

            let Some(call) = self.run_to_next_call(id)? else { return Ok(()) };
            self.record(&call)?;
            if self.random.u32(..CALLS_PER_TURN) == 0 {
                self.make_runnable(call, Outcome::Handle);
                return Ok(());
            }
            pending = Some((call, Outcome::Handle));
        }
    }

    fn record(&mut self, call: &Call) -> Result<()> {
        self.now += CALL_TIME;
        (self.now, call.thread, call.number()).hash(&mut self.digest);

        if let Some(trace) = &mut self.trace {
            let Call { process, thread, .. } = call;
            let time = self.now.as_secs_f64();
            writeln!(
                trace,
                "{time:.6} {process}/{thread} call {} {:x?}",
                call.number(),
                &call.arguments[..3]
            )?;
        }
        Ok(())
    }

    fn make_runnable(&mut self, call: Call, outcome: Outcome) {
        self.runnable.push(call.thread);
        self.threads.insert(call.thread, Thread { process: call.process, pending: Some((call, outcome)) });
    }

    /// Resumes a thread. Returns its next system call, or `None` if its turn has ended without one.
    fn run_to_next_call(&mut self, thread: Pid) -> Result<Option<Call>> {
        let process = self.threads[&thread].process;
        let mut signal = None;
        loop {
            ptrace::cont(thread, signal.take())?;
            match next_stop(thread)? {
                WaitStatus::PtraceEvent(_, _, libc::PTRACE_EVENT_SECCOMP) => {
                    return Call::read(self.processes[&process].host, process, thread).map(Some);
                }
                WaitStatus::PtraceEvent(_, _, event) => {
                    if !self.follow_event(process, thread, event)? {
                        return Ok(None);
                    }
                }
                WaitStatus::Stopped(_, pending) => signal = Some(pending),
                other => anyhow::bail!("it has ended without notice: {other:?}"),
            }
        }
    }
}

fn next_stop(thread: Pid) -> nix::Result<WaitStatus> {
    waitpid(thread, Some(WaitPidFlag::__WALL))
}
