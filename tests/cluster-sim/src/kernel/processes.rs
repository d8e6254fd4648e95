//! Starts, pauses and ends processes, and follows their threads and children.
//!
//! A process has ended completely before another thread runs, so its sockets and locks go at a repeatable moment.

use super::calls::{self, Call, Outcome};
use super::clock::Vdso;
use super::waits::Condition;
use super::{HostIndex, Kernel, Pid, Thread, next_stop, sys};
use anyhow::{Context, Result};
use nix::sys::ptrace::{self, Options};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use rustix::process::{PidfdFlags, pidfd_open};
use std::fs::File;
use std::os::fd::OwnedFd;
use std::process::Command;

/// A traced process.
pub struct Process {
    pub host: HostIndex,
    pub pidfd: OwnedFd,
    pub memory: File,
    pub vdso: u64,
    /// The threads that would be runnable, while the process is paused.
    pub paused: Option<Vec<Pid>>,
    /// The thread that waits in `vfork` until this process starts a program.
    vfork_parent: Option<Pid>,
}

impl Kernel {
    pub fn spawn(&mut self, host: HostIndex, command: &mut Command) -> Result<Pid> {
        // A traced child could not report a failed `exec`, and this process would wait for ever.
        let program = command.get_program();
        rustix::fs::access(program, rustix::fs::Access::EXEC_OK)
            .with_context(|| format!("cannot start {program:?}"))?;
        sys::trace(command, &calls::handled());
        let child = command.spawn()?;
        let process = Pid::from_raw(child.id() as i32);

        next_stop(process)?;
        let children =
            Options::PTRACE_O_TRACECLONE | Options::PTRACE_O_TRACEFORK | Options::PTRACE_O_TRACEVFORK;
        let calls = Options::PTRACE_O_TRACESECCOMP | Options::PTRACE_O_TRACESYSGOOD;
        ptrace::setoptions(
            process,
            children | calls | Options::PTRACE_O_TRACEEXEC | Options::PTRACE_O_TRACEEXIT,
        )?;

        self.add_process(host, process, None)?;
        Ok(process)
    }

    /// Registers a new process, or the new program of a known one.
    fn add_process(&mut self, host: HostIndex, id: Pid, vfork_parent: Option<Pid>) -> Result<()> {
        let number = rustix::process::Pid::from_raw(id.as_raw()).context("a process has no ID")?;
        let process = Process {
            host,
            pidfd: pidfd_open(number, PidfdFlags::empty())?,
            memory: File::options().read(true).write(true).open(format!("/proc/{id}/mem"))?,
            vdso: Vdso::range(id)?.start,
            paused: None,
            vfork_parent,
        };
        self.vdso.patch(&process)?;

        self.remove_process(id);
        self.processes.insert(id, process);
        self.add_thread(id, id);
        Ok(())
    }

    fn remove_process(&mut self, id: Pid) {
        let parent = self.processes.remove(&id).and_then(|process| process.vfork_parent);
        self.runnable.extend(parent.filter(|thread| self.threads.contains_key(thread)));
    }

    fn add_thread(&mut self, process: Pid, thread: Pid) {
        self.threads.insert(thread, Thread { process, pending: None });
        self.runnable.push(thread);
    }

    /// Follows an event of ptrace. Returns false if it ends the thread's turn.
    pub(super) fn follow_event(&mut self, process: Pid, thread: Pid, event: i32) -> Result<bool> {
        let host = self.processes[&process].host;
        let new_child = || {
            let child = Pid::from_raw(ptrace::getevent(thread)? as i32);
            next_stop(child).map(|_| child)
        };

        match event {
            libc::PTRACE_EVENT_CLONE => self.add_thread(process, new_child()?),
            libc::PTRACE_EVENT_FORK => self.add_process(host, new_child()?, None)?,
            libc::PTRACE_EVENT_VFORK => self.add_process(host, new_child()?, Some(thread))?,
            libc::PTRACE_EVENT_EXEC => self.add_process(host, process, None)?,
            _ if thread != process && ptrace::getregs(thread)?.orig_rax == libc::SYS_exit as u64 => {
                self.reap(thread)?;
                // Linux has cleared the futex on which `pthread_join` waits.
                self.recheck(|call, condition| {
                    call.process == process && matches!(condition, Condition::Futex { .. })
                });
            }
            _ => self.reap_process(process)?,
        }
        Ok(matches!(event, libc::PTRACE_EVENT_CLONE | libc::PTRACE_EVENT_FORK))
    }

    /// Lets a dying thread end. Returns its exit code, as a shell would show it.
    fn reap(&mut self, thread: Pid) -> Result<i32> {
        self.end_wait(thread);
        self.threads.remove(&thread);
        self.runnable.retain(|other| *other != thread);

        loop {
            // This fails unless the thread has reached its last stop.
            _ = ptrace::cont(thread, None);
            match next_stop(thread)? {
                WaitStatus::Exited(_, code) => return Ok(code),
                WaitStatus::Signaled(_, signal, _) => return Ok(128 + signal as i32),
                _ => {}
            }
        }
    }

    fn reap_process(&mut self, process: Pid) -> Result<()> {
        // Linux reports the end of the first thread only after all others.
        let others = self.threads.iter().filter(|(id, thread)| thread.process == process && **id != process);
        for thread in Vec::from_iter(others.map(|(id, _)| *id)) {
            self.reap(thread)?;
        }
        let code = self.reap(process)?;
        self.exit_codes.insert(process, code);
        self.remove_process(process);

        // The simulator is process 1, so it inherits the zombies of that process.
        while waitpid(None, Some(WaitPidFlag::WNOHANG)).is_ok_and(|status| status != WaitStatus::StillAlive) {
        }
        self.recheck(|_, condition| matches!(condition, Condition::ProcessEnded));
        Ok(())
    }

    /// Returns `None` while the process runs.
    pub fn exit_code(&self, process: Pid) -> Option<i32> {
        self.exit_codes.get(&process).copied()
    }

    pub fn host_of(&self, process: Pid) -> Option<HostIndex> {
        Some(self.processes.get(&process)?.host)
    }

    pub fn processes_of(&self, host: HostIndex) -> Vec<Pid> {
        self.processes.iter().filter(|(_, process)| process.host == host).map(|(id, _)| *id).collect()
    }

    pub fn kill(&mut self, process: Pid) -> Result<()> {
        self.signal(process, Signal::SIGKILL)
    }

    /// Sends a signal, unless the process has ended. A handler runs at the next turn of any of its threads.
    pub fn signal(&mut self, id: Pid, signal: Signal) -> Result<()> {
        let Some(process) = self.processes.get_mut(&id) else { return Ok(()) };
        match signal {
            Signal::SIGSTOP => _ = process.paused.get_or_insert_default(),
            Signal::SIGCONT => self.runnable.extend(process.paused.take().unwrap_or_default()),
            Signal::SIGKILL => {
                kill(id, signal)?;
                self.reap_process(id)?;
            }
            _ => kill(id, signal)?,
        }
        Ok(())
    }

    pub(super) fn send_signal(&mut self, call: &Call) -> Result<Outcome> {
        let target = match call.number() {
            libc::SYS_kill => Pid::from_raw(call.int(0)),
            _ => process_behind(call, call.int(0))?,
        };
        let is_other_process = target != call.process && self.processes.contains_key(&target);
        match Signal::try_from(call.int(1)) {
            Ok(signal) if is_other_process => self.signal(target, signal).map(|()| Outcome::Return(0)),
            _ => Ok(Outcome::Execute),
        }
    }

    pub(super) fn wait_for_child(&mut self, call: &Call) -> Result<Outcome> {
        let (wanted, options) = match (call.number(), call.int(0) as libc::idtype_t) {
            (libc::SYS_wait4, _) => (call.int(0), call.int(2)),
            (_, libc::P_PIDFD) => (process_behind(call, call.int(1))?.as_raw(), call.int(3)),
            _ => (call.int(1), call.int(3)),
        };
        if options & libc::WNOHANG != 0 {
            return Ok(Outcome::Execute);
        }

        let children = if wanted > 0 { vec![Pid::from_raw(wanted)] } else { children_of(call.process)? };
        let would_wait =
            !children.is_empty() && children.iter().all(|child| self.processes.contains_key(child));
        Ok(if would_wait { Outcome::Wait(Condition::ProcessEnded, None) } else { Outcome::Execute })
    }
}

/// Reads a process ID from a file of `/proc` that has one field on each line.
fn read_id(path: &str, field: &str) -> Option<Pid> {
    let text = std::fs::read_to_string(path).ok()?;
    text.lines().find_map(|line| line.strip_prefix(field))?.trim().parse().ok().map(Pid::from_raw)
}

fn process_behind(call: &Call, pidfd: i32) -> Result<Pid> {
    read_id(&format!("/proc/{}/fdinfo/{pidfd}", call.process), "Pid:").context("a descriptor is no pidfd")
}

/// Returns the children of a process, with its zombies.
fn children_of(parent: Pid) -> Result<Vec<Pid>> {
    let all = std::fs::read_dir("/proc")?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    Ok(all
        .map(Pid::from_raw)
        .filter(|id| read_id(&format!("/proc/{id}/status"), "PPid:") == Some(parent))
        .collect())
}
