//! Hands the hosts' logs to `holdfast-diagnose`, for the daemon and for the command line.
//!
//! The logs stay in memory, because a full disk may be the incident.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_api::diagnosis::LogBundle;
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

/// The logs of a cluster's nodes, as files in memory.
#[derive(Default)]
pub struct ClusterLogs {
    files: Vec<File>,
    silent: Vec<String>,
}

impl ClusterLogs {
    /// Adds the bundle of a node. Without a valid one, the node counts as silent.
    pub fn add(&mut self, node: &str, bundle: Option<LogBundle>) -> io::Result<()> {
        match bundle.and_then(|bundle| STANDARD.decode(bundle.base64).ok()) {
            Some(bytes) => {
                let mut file = File::from(memfd_create(node.replace('/', "_"), MemfdFlags::CLOEXEC)?);
                file.write_all(&bytes)?;
                self.files.push(file);
            }
            None => self.silent.push(node.to_owned()),
        }
        Ok(())
    }

    /// Returns true if no node has sent its logs.
    pub fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Returns the names of the nodes that have sent no logs.
    pub fn silent(&self) -> &[String] {
        &self.silent
    }

    /// Returns the arguments that give the logs to a child of this process. They are valid while `self` lives.
    pub fn arguments(&self, at_ms: Option<u64>) -> Vec<String> {
        let files = self
            .files
            .iter()
            .map(|file| format!("--fetched=/proc/{}/fd/{}", std::process::id(), file.as_raw_fd()));
        files
            .chain(self.silent.iter().map(|node| format!("--silent={node}")))
            .chain(at_argument(at_ms))
            .collect()
    }
}

/// Wraps the output of `holdfast collect`.
pub(crate) fn bundle(bytes: &[u8]) -> LogBundle {
    LogBundle { base64: STANDARD.encode(bytes) }
}

/// Formats `--at`. Returns `None` also for a time beyond all dates.
pub fn at_argument(at_ms: Option<u64>) -> Option<String> {
    let at = time::OffsetDateTime::from_unix_timestamp((at_ms? / 1000) as i64).ok()?;
    Some(format!("--at={}T{:02}:{:02}:{:02}Z", at.date(), at.hour(), at.minute(), at.second()))
}
