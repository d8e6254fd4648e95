//! Failure reports: the violated property, the seed and the last lines of the trace.

use std::collections::VecDeque;
use std::fmt;
use thiserror::Error;

/// Number of trace lines to retain.
const TRACE_LINES: usize = 200;

/// A property that every run must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checker {
    /// Each block behaves as a register: a read returns the latest completed write or a concurrent one.
    Linearizability,
    /// After all faults have healed, every acknowledged write is still present.
    Durability,
    /// After all faults have healed, every request completes and every copy returns to the in-sync set S.
    Progress,
    /// All copies are identical at the end of a run.
    EqualCopies,
    /// Each engine's memory usage stays within its limits.
    BoundedMemory,
    /// At most one owner activates each epoch (invariant I3).
    OneOwner,
    /// No addition to an in-sync set gives one room a write quorum (invariant I17).
    Rooms,
    /// A segment that has served a newer process of a VM no longer serves that VM's older processes.
    OneProcess,
    /// No guest on a running host is restarted, unless a standing majority had that host as down for the takeover time.
    Patience,
    /// A guest that stands still changes the cluster's health, and each critical alarm leads to a message.
    Told,
    /// A VM starts after its predecessors are ready, or at its limit and with a warning.
    StartOrder,
    /// No placement breaks a strict rule, no preference keeps a VM off, and the moves come to an end.
    Placement,
    /// A shutdown of the cluster keeps its deadline, and its VMs return.
    Shutdown,
    /// No request fails and no error is reported, unless an injected fault explains it.
    NoError,
    /// A snapshot never changes, and its space is freed when it is deleted.
    Snapshots,
    /// A rollback that succeeds leaves its volume equal to the snapshot.
    Rollbacks,
    /// Reservations behave as on a single machine, and no request takes effect after it has lost its right.
    Reservations,
    /// After every input, each disk's free space covers the worst-case need of its records.
    Space,
    /// After all faults have healed, each disk writes back all committed records although nothing is deleted.
    Settling,
    /// No store, owner or replica finds one of its invariants broken.
    NoBreach,
    /// The engine does not panic.
    NoPanic,
}

impl fmt::Display for Checker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Checker::Linearizability => "linearizability",
            Checker::Durability => "durability",
            Checker::Progress => "progress",
            Checker::Snapshots => "snapshots",
            Checker::Rollbacks => "rollbacks",
            Checker::Reservations => "reservations",
            Checker::Space => "space",
            Checker::Settling => "settling",
            Checker::EqualCopies => "equal copies",
            Checker::BoundedMemory => "bounded memory",
            Checker::OneOwner => "one owner",
            Checker::Rooms => "rooms",
            Checker::OneProcess => "one process",
            Checker::Patience => "patience",
            Checker::Told => "told",
            Checker::StartOrder => "start order",
            Checker::Placement => "placement",
            Checker::Shutdown => "shutdown",
            Checker::NoError => "no error",
            Checker::NoBreach => "no breach",
            Checker::NoPanic => "no panic",
        })
    }
}

/// A property that did not hold.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{checker}: {detail}")]
pub struct Failure {
    pub checker: Checker,
    /// Human-readable description of the violation.
    pub detail: String,
}

impl Failure {
    pub fn new(checker: Checker, detail: impl Into<String>) -> Self {
        Self { checker, detail: detail.into() }
    }
}

/// A failure with the information needed to reproduce it.
#[derive(Clone, Debug, Error)]
#[error("seed {seed}: {failure}")]
pub struct Report {
    pub seed: u64,
    #[source]
    pub failure: Failure,
    /// The last lines of the trace, oldest first.
    pub trace: Vec<String>,
}

/// A ring buffer of the most recent trace lines.
#[derive(Debug)]
pub struct Trace {
    lines: VecDeque<String>,
    /// True to also print each line immediately.
    pub echo: bool,
}

impl Trace {
    pub fn new(echo: bool) -> Self {
        Self { lines: VecDeque::new(), echo }
    }

    /// Appends a line, dropping the oldest one if the buffer is full.
    pub fn note(&mut self, line: String) {
        if self.echo {
            println!("{line}");
        }
        if self.lines.len() == TRACE_LINES {
            self.lines.pop_front();
        }
        self.lines.push_back(line);
    }

    /// Returns the lines, oldest first.
    pub fn lines(&self) -> Vec<String> {
        self.lines.iter().cloned().collect()
    }
}
