//! Finds the other programs of Holdfast, and hands the hosts' logs to `holdfast-diagnose`.
//!
//! The logs stay in memory, because a full disk may be the incident.

use crate::diagnosis::LogBundle;
use crate::why::Explanation;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustix::fs::{MemfdFlags, memfd_create};
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::path::PathBuf;

/// Returns the path of another program of Holdfast: beside this one if it is there, and otherwise on the `PATH`.
pub fn sibling_program(name: &str) -> PathBuf {
    let beside = std::env::current_exe().map(|own| own.with_file_name(name));
    beside.ok().filter(|path| path.exists()).unwrap_or_else(|| name.into())
}

/// The logs of a cluster's hosts, as files in memory.
#[derive(Default)]
pub struct ClusterLogs {
    files: Vec<File>,
    silent: Vec<String>,
    conclusion: Option<File>,
}

impl ClusterLogs {
    /// Adds the bundle of a host. Without a valid one, the host counts as silent.
    pub fn add(&mut self, host: &str, bundle: Option<LogBundle>) -> io::Result<()> {
        match bundle.and_then(|bundle| STANDARD.decode(bundle.base64).ok()) {
            Some(bytes) => self.files.push(in_memory(host, &bytes)?),
            None => self.silent.push(host.to_owned()),
        }
        Ok(())
    }

    /// Adds the cluster's own explanation, with which the report begins.
    pub fn conclude(&mut self, conclusion: &Explanation) -> io::Result<()> {
        self.conclusion = Some(in_memory("conclusion", &serde_json::to_vec(conclusion)?)?);
        Ok(())
    }

    /// Returns true if no host has sent its logs.
    pub fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Returns the names of the hosts that have sent no logs.
    pub fn silent(&self) -> &[String] {
        &self.silent
    }

    /// Returns the arguments that give the logs to a child of this process. They are valid while `self` lives.
    pub fn arguments(&self, at_ms: Option<u64>) -> Vec<String> {
        let path = |file: &File| format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
        let files = self.files.iter().map(|file| format!("--fetched={}", path(file)));
        files
            .chain(self.conclusion.iter().map(|file| format!("--conclusion={}", path(file))))
            .chain(self.silent.iter().map(|host| format!("--silent={host}")))
            .chain(time_argument("at", at_ms))
            .collect()
    }
}

pub fn in_memory(name: &str, bytes: &[u8]) -> io::Result<File> {
    let mut file = File::from(memfd_create(name.replace('/', "_"), MemfdFlags::CLOEXEC)?);
    file.write_all(bytes).map(|()| file)
}

/// Wraps the output of `holdfast collect`.
pub fn bundle(bytes: &[u8]) -> LogBundle {
    LogBundle { base64: STANDARD.encode(bytes) }
}

/// Formats an option such as `--at`. Returns `None` also for a time beyond all dates.
pub fn time_argument(option: &str, at_ms: Option<u64>) -> Option<String> {
    let at = time::OffsetDateTime::from_unix_timestamp((at_ms? / 1000) as i64).ok()?;
    Some(format!("--{option}={}T{:02}:{:02}:{:02}Z", at.date(), at.hour(), at.minute(), at.second()))
}
