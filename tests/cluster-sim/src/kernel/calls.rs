//! The table of the system calls that the simulator handles. Linux executes all others.

use super::waits::Condition;
use super::{HostIndex, Kernel, Pid, next_stop};
use anyhow::{Result, ensure};
use libc::*;
use nix::sys::ptrace;
use nix::sys::wait::WaitStatus;
use rustix::process::{PidfdGetfdFlags, pidfd_getfd};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::Duration;

type Handler = fn(&mut Kernel, &Call) -> Result<Outcome>;

const HANDLERS: &[(&[i64], Handler)] = &[
    (&[SYS_epoll_wait, SYS_epoll_pwait], Kernel::epoll_wait),
    (&[SYS_futex], Kernel::futex),
    (&[SYS_read, SYS_readv, SYS_recvfrom, SYS_recvmsg], Kernel::receive),
    (&[SYS_write, SYS_writev, SYS_sendto, SYS_sendmsg], Kernel::send),
    (&[SYS_poll, SYS_ppoll], Kernel::poll),
    (&[SYS_nanosleep, SYS_clock_nanosleep, SYS_sched_yield], Kernel::sleep),
    (&[SYS_clock_gettime, SYS_gettimeofday, SYS_time], Kernel::read_clock),
    (&[SYS_getrandom], Kernel::getrandom),
    (&[SYS_open, SYS_openat], Kernel::open),
    (&[SYS_pread64, SYS_pwrite64, SYS_pwritev2, SYS_fsync, SYS_fdatasync], Kernel::use_disk),
    (&[SYS_fallocate], Kernel::fallocate),
    (&[SYS_flock], Kernel::flock),
    (&[SYS_socket], Kernel::socket),
    (&[SYS_bind], Kernel::bind),
    (&[SYS_connect], Kernel::connect),
    (&[SYS_accept, SYS_accept4], Kernel::accept),
    (&[SYS_getsockname, SYS_getpeername], Kernel::socket_address),
    (&[SYS_setsockopt], Kernel::setsockopt),
    (&[SYS_getsockopt], Kernel::getsockopt),
    (&[SYS_wait4, SYS_waitid], Kernel::wait_for_child),
    (&[SYS_kill, SYS_pidfd_send_signal], Kernel::send_signal),
    // These calls would only slow down the real machine.
    (&[SYS_mlockall, SYS_setpriority], |_, _| Ok(Outcome::Return(0))),
    // Programs do without these calls, which would run or look beyond the simulation.
    (&[SYS_io_uring_setup, SYS_splice, SYS_sendfile, SYS_adjtimex, SYS_clock_adjtime], |_, _| {
        Ok(fail(ENOSYS))
    }),
    (
        &[SYS_select, SYS_pselect6, SYS_epoll_pwait2, SYS_pause, SYS_rt_sigsuspend, SYS_rt_sigtimedwait],
        unknown,
    ),
    (&[SYS_timerfd_create, SYS_timer_create, SYS_setitimer, SYS_alarm], unknown),
];

pub fn handled() -> Vec<i64> {
    HANDLERS.iter().flat_map(|(calls, _)| calls.iter().copied()).collect()
}

fn unknown(_: &mut Kernel, call: &Call) -> Result<Outcome> {
    let program = std::fs::read_to_string(format!("/proc/{}/comm", call.thread))?;
    anyhow::bail!("{} uses system call {}; give it a handler in {}", program.trim(), call.number(), file!())
}

/// A system call at which a thread is stopped.
pub struct Call {
    pub host: HostIndex,
    pub process: Pid,
    pub thread: Pid,
    pub arguments: [u64; 6],
    /// The deadline of this call's first wait, if it has waited with one.
    pub deadline: Option<Duration>,
    registers: Box<user_regs_struct>,
}

/// The fate of a system call.
pub enum Outcome {
    /// The call's handler decides.
    Handle,
    /// Linux executes the call, which does not wait.
    Execute,
    Return(i64),
    /// The thread waits for the condition or the deadline. The call is then handled again.
    Wait(Condition, Option<Duration>),
}

pub fn fail(error: c_int) -> Outcome {
    Outcome::Return(-i64::from(error))
}

impl Call {
    pub fn read(host: HostIndex, process: Pid, thread: Pid) -> Result<Self> {
        let registers = Box::new(ptrace::getregs(thread)?);
        let user_regs_struct { rdi, rsi, rdx, r10, r8, r9, .. } = *registers;
        Ok(Self { host, process, thread, arguments: [rdi, rsi, rdx, r10, r8, r9], deadline: None, registers })
    }

    pub fn number(&self) -> i64 {
        self.registers.orig_rax as i64
    }

    pub fn int(&self, argument: usize) -> c_int {
        self.arguments[argument] as c_int
    }

    /// Returns the address of 256 unused bytes, below the red zone of the thread's stack.
    pub fn scratch(&self) -> u64 {
        self.registers.rsp - 128 - 256
    }

    /// Executes the call with these arguments. The handler must end with [`Outcome::Return`], which restores the others.
    pub fn execute_with(&self, [rdi, rsi, rdx, r10, r8, r9]: [u64; 6]) -> Result<i64> {
        ptrace::setregs(self.thread, user_regs_struct { rdi, rsi, rdx, r10, r8, r9, ..*self.registers })?;
        ptrace::syscall(self.thread, None)?;
        let stop = next_stop(self.thread)?;
        ensure!(
            matches!(stop, WaitStatus::PtraceSyscall(_)),
            "system call {} led to {stop:?}",
            self.number()
        );
        Ok(ptrace::getregs(self.thread)?.rax as i64)
    }
}

impl Kernel {
    /// Gives a call its outcome. Returns false if the thread must wait.
    pub(super) fn complete(&mut self, call: Call, outcome: Outcome) -> Result<bool> {
        match outcome {
            Outcome::Handle => {
                let row = HANDLERS.iter().find(|(calls, _)| calls.contains(&call.number()));
                let outcome = row.map_or(unknown as Handler, |(_, handler)| *handler)(self, &call)?;
                return self.complete(call, outcome);
            }
            Outcome::Execute => {}
            Outcome::Return(result) => {
                // Linux skips a call whose number is -1.
                let skipped = user_regs_struct { orig_rax: u64::MAX, rax: result as u64, ..*call.registers };
                ptrace::setregs(call.thread, skipped)?;
            }
            Outcome::Wait(condition, deadline) => {
                self.begin_wait(Call { deadline, ..call }, condition);
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) fn memory(&self, call: &Call) -> &File {
        &self.processes[&call.process].memory
    }

    pub(super) fn read_memory<const N: usize>(&self, call: &Call, address: u64) -> Result<[u8; N]> {
        let mut bytes = [0; N];
        self.memory(call).read_exact_at(&mut bytes, address)?;
        Ok(bytes)
    }

    pub(super) fn write_memory(&self, call: &Call, address: u64, bytes: &[u8]) -> Result<()> {
        Ok(self.memory(call).write_all_at(bytes, address)?)
    }

    /// Returns a duplicate of one of the caller's descriptors.
    pub(super) fn descriptor(&self, call: &Call, number: c_int) -> Option<File> {
        pidfd_getfd(&self.processes[&call.process].pidfd, number, PidfdGetfdFlags::empty())
            .ok()
            .map(File::from)
    }

    fn getrandom(&mut self, call: &Call) -> Result<Outcome> {
        let mut bytes = vec![0; call.arguments[1] as usize];
        self.random.fill(&mut bytes);
        self.write_memory(call, call.arguments[0], &bytes)?;
        Ok(Outcome::Return(bytes.len() as i64))
    }
}
