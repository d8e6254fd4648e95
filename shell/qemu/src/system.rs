//! A process as the system sees it: found by its working folder, held by a descriptor that no other process can take over.
//!
//! No file says which process is ours: one that is written after a start is missing when the daemon dies between the two. A
//! process of ours is the one that works in its folder and has its machine's UUID in its command line.

use crate::process_dir::ProcessDir;
use rustix::process::{Pid, PidfdFlags, Signal, WaitId, WaitIdOptions};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

#[derive(Debug)]
pub(crate) struct SystemProcess {
    pid: Pid,
    descriptor: AsyncFd<OwnedFd>,
}

impl SystemProcess {
    /// A child of ours that nobody has waited for, so that its number is still its own.
    pub(crate) fn child(child: &std::process::Child) -> io::Result<Self> {
        Self::hold(Pid::from_child(child))
    }

    // What took its place is unsafe, for types whose descriptor changes. An `OwnedFd` has the same one always.
    #[allow(deprecated)]
    fn hold(pid: Pid) -> io::Result<Self> {
        let descriptor = rustix::process::pidfd_open(pid, PidfdFlags::empty())?;
        Ok(Self { pid, descriptor: AsyncFd::with_interest(descriptor, Interest::READABLE)? })
    }

    /// The process that works in a folder and has `word` as an argument.
    pub(crate) fn find(folder: &ProcessDir, word: &str) -> io::Result<Option<Self>> {
        let own = folder.path().metadata()?;
        let own = (own.dev(), own.ino());
        for entry in std::fs::read_dir("/proc")?.flatten() {
            let number = entry.file_name().to_str().and_then(|n| n.parse().ok()).and_then(Pid::from_raw);
            let Some(pid) = number.filter(|_| is_ours(&entry.path(), own, word)) else { continue };
            let Ok(process) = Self::hold(pid) else { continue };
            // Its number may have gone to another process before it was held.
            if is_ours(&entry.path(), own, word) {
                return Ok(Some(process));
            }
        }
        Ok(None)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.pid.as_raw_nonzero().get().unsigned_abs()
    }

    /// Comes back when the process is gone.
    pub(crate) async fn exited(&self) {
        if let Err(e) = self.descriptor.readable().await {
            // Only a runtime that shuts down says so.
            tracing::debug!(error = %e, "a process is not watched any longer");
            std::future::pending::<()>().await;
        }
    }

    /// Ends it at once.
    pub(crate) fn kill(&self) {
        if let Err(e) = rustix::process::pidfd_send_signal(self.descriptor.get_ref(), Signal::KILL)
            && e != rustix::io::Errno::SRCH
        {
            tracing::warn!(pid = self.pid(), error = %e, "a process cannot be killed");
        }
    }

    /// How it ended, if it was a child of this daemon. The system forgets it with that.
    pub(crate) fn status(&self) -> Option<String> {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG;
        let status = rustix::process::waitid(WaitId::PidFd(self.descriptor.get_ref().as_fd()), options);
        let status = status.ok().flatten()?;
        let signal = status.terminating_signal().map(|n| format!("ended by signal {n}"));
        signal.or_else(|| status.exit_status().map(|n| format!("ended with status {n}")))
    }
}

fn is_ours(entry: &Path, folder: (u64, u64), word: &str) -> bool {
    let works_there = entry.join("cwd").metadata().is_ok_and(|m| (m.dev(), m.ino()) == folder);
    let arguments = || std::fs::read(entry.join("cmdline")).unwrap_or_default();
    works_there && arguments().split(|b| *b == 0).any(|a| a == word.as_bytes())
}
