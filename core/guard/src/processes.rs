//! Decides which running processes and listeners are findings.

use crate::{Fact, FindingCode, Fingerprint, Level};
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Age below which no process is reported. Installers and test suites run such programs for a moment.
const MIN_SECONDS: u64 = 3;
/// Age from which a program in an ordinary folder counts as a service.
const SERVICE_SECONDS: u64 = 60;
/// The first port that the kernel assigns at random (ip_local_port_range).
const FIRST_RANDOM_PORT: u16 = 32768;

/// The place that a process's code comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Origin {
    /// A packaged shell, interpreter or relay that runs no packaged script.
    Interpreter,
    Unpackaged,
    Temporary,
    Deleted,
    /// A file that only exists in memory (memfd_create(2)).
    Memory,
    /// Another file than the one that the host has at that path.
    Disguised,
    /// A file whose path the kernel cannot tell, because it is too long.
    Unnamed,
}

/// A way in which a process takes orders from the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Listener {
    /// A TCP port that other hosts can reach.
    Port(u16),
    /// A raw socket or a packet socket, which needs no port.
    Raw,
    /// The process's standard input is a TCP connection.
    Input,
    /// The process has too many open files to examine, so it may have a listening socket that the guard has not seen.
    Uncounted,
}

/// A process whose code no package explains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedProcess {
    pub origin: Origin,
    /// The identity of the program: the hash of its content, or an interpreter's path.
    pub program: String,
    pub uid: u32,
    pub age_seconds: u64,
    pub listeners: BTreeSet<Listener>,
    /// The ID of the finding whose quarantine has frozen the process.
    pub quarantine: Option<String>,
}

impl ObservedProcess {
    /// Returns the fact to report. It does not depend on the program's name, which may differ on each host.
    pub fn fact(&self) -> Option<Fact> {
        let has_input = self.listeners.contains(&Listener::Input);
        let (what, level) = match self.origin {
            _ if self.age_seconds < MIN_SECONDS => return None,
            Origin::Interpreter if self.listeners.is_empty() => return None,
            Origin::Unpackaged if self.listeners.is_empty() && self.age_seconds < SERVICE_SECONDS => {
                return None;
            }
            Origin::Interpreter if has_input => ("a shell or interpreter runs", Level::Critical),
            Origin::Interpreter => ("a program that runs no packaged script is active", Level::Warning),
            Origin::Unpackaged => ("a program runs that no package has shipped", Level::Warning),
            Origin::Temporary => ("a program runs from a temporary folder", Level::Critical),
            Origin::Deleted => ("a program runs whose file was deleted", Level::Critical),
            Origin::Unnamed => ("a program runs whose path is too long to read", Level::Critical),
            Origin::Memory => ("a program runs that has no file", Level::Critical),
            Origin::Disguised => ("another program runs under this path", Level::Critical),
        };

        let ways = BTreeSet::from_iter(self.listeners.iter().map(|listener| match listener {
            Listener::Port(FIRST_RANDOM_PORT..) => {
                format!("listens on a port above {}", FIRST_RANDOM_PORT - 1)
            }
            Listener::Port(port) => format!("listens on port {port}"),
            Listener::Uncounted => "has too many open files to look at".into(),
            Listener::Raw => "has a raw socket".into(),
            Listener::Input => "takes its input from a network connection".into(),
        }));
        let user = if self.uid == 0 { "root".into() } else { format!("user {}", self.uid) };
        let parts = [format!("{what}, as {user}")].into_iter().chain(ways);
        let text = Vec::from_iter(parts).join("; it ");

        let code = match level == Level::Critical || self.listeners.is_empty() {
            true => FindingCode::ProcessUnexplained,
            false => FindingCode::ListenerUnexplained,
        };
        let fingerprint = Fingerprint::of(&[self.program.as_bytes(), text.as_bytes()]);
        let Some(id) = &self.quarantine else {
            let remedy = Some(format!("run `holdfast guard quarantine {}`", fingerprint.id()));
            let is_run_by_root = self.uid == 0;
            return Some(Fact { remedy, is_run_by_root, ..Fact::new(code, fingerprint, level, text) });
        };

        // A frozen process gets its own fingerprint, because the same program may run again beside it.
        let fingerprint = Fingerprint::of(&[fingerprint.as_bytes(), id.as_bytes()]);
        let remedy =
            Some(format!("expel and reinstall the host, or run `holdfast guard quarantine {id} --undo`"));
        Some(Fact {
            remedy,
            ..Fact::new(code, fingerprint, Level::Note, "a program is frozen in quarantine".into())
        })
    }
}
