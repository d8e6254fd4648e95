//! The files of a host: the latency and the faults of its disks, and a `/proc` that hides the real machine.
//!
//! The files are real, and lie in memory. A power cut undoes positioned writes that were not flushed, which covers the
//! data disks and Raft's database. It keeps appended data, new files and renames; `tests/powercut` drops those too.

use super::calls::{Call, Outcome, fail};
use super::waits::Condition;
use super::{Kernel, Pid};
use anyhow::Result;
use rustix::fs::{FlockOperation, flock};
use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Interval at which a call looks again at a hanging disk or at a held lock.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const FLUSH_MICROSECONDS: std::ops::Range<u64> = 200..2000;
/// The file that a program gets instead of an invented one.
const SUBSTITUTE: &str = "/run/substitute";

/// A fault of the disk below a file or a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    Fails,
    Hangs,
    FlushesIn(Duration),
}

/// The earlier content of a range that was written, but not flushed.
struct Overwritten {
    offset: u64,
    bytes: Vec<u8>,
}

/// The state of a host's disks.
#[derive(Default)]
pub struct Storage {
    pub faults: BTreeMap<PathBuf, DiskFault>,
    flushes: BTreeMap<PathBuf, u64>,
    unflushed: BTreeMap<PathBuf, Vec<Overwritten>>,
}

impl Storage {
    /// Returns how often a file has been flushed.
    pub fn flushes(&self, path: &Path) -> u64 {
        self.flushes.get(path).copied().unwrap_or_default()
    }

    /// Undoes a random number of the latest unflushed writes to each file.
    pub(super) fn lose_unflushed(&mut self, random: &mut fastrand::Rng) -> Result<()> {
        for (path, writes) in std::mem::take(&mut self.unflushed) {
            let Ok(file) = File::options().write(true).open(path) else { continue };
            for write in writes.iter().rev().take(random.usize(..=writes.len())) {
                file.write_all_at(&write.bytes, write.offset)?;
            }
        }
        Ok(())
    }

    fn note_write(&mut self, path: PathBuf, offset: u64, len: u64, is_durable: bool) -> Result<()> {
        if is_durable {
            let is_elsewhere = |old: &Overwritten| {
                old.offset >= offset + len || old.offset + old.bytes.len() as u64 <= offset
            };
            self.unflushed.entry(path).or_default().retain(is_elsewhere);
        } else if let Ok(file) = File::open(&path) {
            let mut bytes = vec![0; len as usize];
            let existing = file.read_at(&mut bytes, offset)?;
            bytes.truncate(existing);
            self.unflushed.entry(path).or_default().push(Overwritten { offset, bytes });
        }
        Ok(())
    }
}

/// The way in which a program sees a file.
enum View {
    Real,
    Missing,
    Invented(String),
}

impl Kernel {
    pub(super) fn use_disk(&mut self, call: &Call) -> Result<Outcome> {
        let Ok(path) = std::fs::read_link(format!("/proc/{}/fd/{}", call.process, call.int(0))) else {
            return Ok(Outcome::Execute);
        };
        let is_flush = matches!(call.number(), libc::SYS_fsync | libc::SYS_fdatasync);
        let is_durable =
            is_flush || call.number() == libc::SYS_pwritev2 && call.int(5) & libc::RWF_DSYNC != 0;

        let faults = &self.hosts[call.host].storage.faults;
        let latency = match faults.iter().find(|(faulty, _)| path.starts_with(faulty)) {
            Some((_, DiskFault::Fails)) => return Ok(fail(libc::EIO)),
            Some((_, DiskFault::Hangs)) => return Ok(self.retry_later()),
            Some((_, DiskFault::FlushesIn(time))) => *time,
            None => Duration::from_micros(self.random.u64(FLUSH_MICROSECONDS)),
        };
        if is_durable && call.deadline.is_none() {
            return Ok(Outcome::Wait(Condition::Nothing, Some(self.now + latency)));
        }

        let written = self.written_bytes(call)?;
        let storage = &mut self.hosts[call.host].storage;
        if is_flush {
            storage.unflushed.remove(&path);
            *storage.flushes.entry(path).or_default() += 1;
        } else if written > 0 {
            storage.note_write(path, call.arguments[3], written, is_durable)?;
        }
        Ok(Outcome::Execute)
    }

    fn written_bytes(&self, call: &Call) -> Result<u64> {
        let [_, pieces, count, ..] = call.arguments;
        // An `iovec` has an address and a length.
        let length = |piece| self.read_memory(call, pieces + piece * 16 + 8).map(u64::from_ne_bytes);
        match call.number() {
            libc::SYS_pwrite64 => Ok(count),
            libc::SYS_pwritev2 => (0..count).map(length).sum(),
            _ => Ok(0),
        }
    }

    fn retry_later(&self) -> Outcome {
        Outcome::Wait(Condition::Nothing, Some(self.now + RETRY_INTERVAL))
    }

    /// Extends a file, but leaves it sparse.
    pub(super) fn fallocate(&mut self, call: &Call) -> Result<Outcome> {
        let Some(file) = self.descriptor(call, call.int(0)).filter(|_| call.int(1) == 0) else {
            return Ok(Outcome::Execute);
        };
        file.set_len(file.metadata()?.len().max(call.arguments[2] + call.arguments[3]))?;
        Ok(Outcome::Return(0))
    }

    pub(super) fn flock(&mut self, call: &Call) -> Result<Outcome> {
        let operation = match call.int(1) {
            libc::LOCK_EX => FlockOperation::NonBlockingLockExclusive,
            libc::LOCK_SH => FlockOperation::NonBlockingLockShared,
            _ => return Ok(Outcome::Execute),
        };
        let result = self.descriptor(call, call.int(0)).map(|file| flock(file, operation));
        Ok(if result == Some(Err(rustix::io::Errno::WOULDBLOCK)) {
            self.retry_later()
        } else {
            Outcome::Execute
        })
    }

    pub(super) fn open(&mut self, call: &Call) -> Result<Outcome> {
        let position = usize::from(call.number() == libc::SYS_openat);
        let mut start = [0; 64];
        let len = self.memory(call).read_at(&mut start, call.arguments[position])?;
        let path = start[..len].split(|byte| *byte == 0).next().unwrap_or_default();

        // Before Linux 6.6, a file in memory refuses O_DIRECT.
        let mut arguments = call.arguments;
        arguments[position + 1] &= !(libc::O_DIRECT as u64);
        match self.view(call, &String::from_utf8_lossy(path)) {
            View::Real if arguments == call.arguments => Ok(Outcome::Execute),
            View::Real => call.execute_with(arguments).map(Outcome::Return),
            View::Missing => Ok(fail(libc::ENOENT)),
            View::Invented(text) => {
                std::fs::write(SUBSTITUTE, text)?;
                arguments[position] = call.scratch();
                self.write_memory(call, call.scratch(), format!("{SUBSTITUTE}\0").as_bytes())?;
                let result = call.execute_with(arguments)?;
                std::fs::remove_file(SUBSTITUTE)?;
                Ok(Outcome::Return(result))
            }
        }
    }

    fn view(&mut self, call: &Call, path: &str) -> View {
        let host = &self.hosts[call.host];
        match path.split('/').collect::<Vec<_>>()[..] {
            ["", "proc", "meminfo"] => {
                View::Invented(format!("MemTotal: {0} kB\nMemAvailable: {0} kB\n", host.memory_mib << 10))
            }
            ["", "proc", "sys", "kernel", "random", "boot_id"] => {
                View::Invented(format!("{:032x}\n", host.boot_id))
            }
            ["", "proc", id, "status"] => {
                match id.parse().ok().and_then(|id| self.processes.get(&Pid::from_raw(id))) {
                    Some(process) if process.paused.is_some() => View::Invented("Name:\nState:\tT\n".into()),
                    Some(_) => View::Invented("Name:\nState:\tS\n".into()),
                    None => View::Missing,
                }
            }
            ["", "dev", "urandom"] => View::Invented((0..4096).map(|_| self.random.alphanumeric()).collect()),
            ["", "proc"]
            | ["", "proc", _, "fd" | "cmdline" | "exe" | "comm" | "uid_map", ..]
            | ["", "dev", "null"] => View::Real,
            ["", "proc" | "sys" | "dev", ..] => View::Missing,
            _ => View::Real,
        }
    }
}
