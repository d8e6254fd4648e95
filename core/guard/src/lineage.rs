//! The table of processes, filled from the kernel's records of each fork and exec.
//!
//! A lineage is a chain of executions. A forked process shares its parent's execution until it executes a program of
//! its own. Each execution holds the one before, so a lineage stays whole when a parent exits.
//!
//! The kernel also reports an exit for a process that lives on: one that executes a set-id program, a program with file
//! capabilities, or a program that it may not read (`begin_new_exec` in fs/exec.c). That record lies between the exec and
//! the mapping of the program, so only this one mapping cancels an exit (docs/design/guard.md#lineage).

use crate::{Author, Certainty, Process};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::rc::Rc;
use alloc::string::String;
use alloc::vec::Vec;
use core::cell::OnceCell;
use core::iter::successors;
use holdfast_types::{Duration, Time};

/// Maximum length of a lineage. A program that executes itself again and again would otherwise fill the memory.
const MAX_DEPTH: usize = 24;
/// Time for which an exited process is kept after all events were read. The kernel reports the files that it closes
/// for the process after the exit.
const KEEP_EXITED: Duration = Duration::from_secs(10);
/// Time by which the report of a change may follow the exit of its author or of a parent.
const REPORT_DELAY: Duration = Duration::from_secs(1);

/// A record of the kernel. A `pid` names a process, and a `tid` one of its threads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProcessEvent {
    Forked {
        pid: u32,
        parent: u32,
    },
    ThreadStarted {
        pid: u32,
        tid: u32,
    },
    Executed {
        pid: u32,
        name: String,
    },
    /// The process mapped executable code. The first mapping after an exec is the program.
    Mapped {
        pid: u32,
        path: String,
    },
    Exited {
        pid: u32,
        tid: u32,
    },
    /// The thread is in the guard's network namespace from now on, or in another.
    JoinedNetwork {
        tid: u32,
        is_local: bool,
    },
    /// The kernel has dropped records.
    Lost,
}

/// A process that /proc lists.
#[derive(Clone, Debug)]
pub struct RunningProcess {
    pub process: Process,
    pub parent: u32,
    /// The threads that have not exited. The main thread need not be among them.
    pub threads: Vec<u32>,
    /// The threads that are in the guard's network namespace.
    pub local_threads: Vec<u32>,
}

#[derive(Debug)]
struct Execution {
    pid: u32,
    name: String,
    started_ms: u64,
    program: OnceCell<String>,
    parent: Option<Rc<Execution>>,
}

impl Execution {
    fn new(pid: u32, name: String, started_ms: u64, mut parent: Option<Rc<Execution>>) -> Execution {
        if let Some(execution) = parent.take_if(|execution| execution.chain().count() >= MAX_DEPTH) {
            parent = execution.parent.clone();
        }
        Execution { pid, name, started_ms, program: OnceCell::new(), parent }
    }

    fn chain(&self) -> impl Iterator<Item = &Execution> {
        successors(Some(self), |execution| execution.parent.as_deref())
    }

    fn runs(&self, process: &Process) -> bool {
        self.name == process.name && self.program.get() == Some(&process.program)
    }
}

#[derive(Debug)]
struct Entry {
    execution: Rc<Execution>,
    /// The latest possible start of the process, in milliseconds. A process that started later has only reused the ID.
    born_ms: u64,
    /// The threads that have not exited. A process ends with its last thread, which need not be the main one.
    threads: BTreeSet<u32>,
    exited: Option<Time>,
    /// True if the last thread was in the guard's network namespace at its exit.
    was_local: bool,
    /// The time when the ID last passed from another process, or from another program of this one. An event that
    /// is read later may belong to that predecessor.
    replaced: Option<Time>,
}

impl Entry {
    fn new(pid: u32, execution: Rc<Execution>, born_ms: u64, replaced: Option<Time>) -> Entry {
        Entry { execution, born_ms, threads: [pid].into(), exited: None, was_local: false, replaced }
    }
}

/// The lineage of all running and recently exited processes.
#[derive(Debug, Default)]
pub struct ProcessTable {
    entries: BTreeMap<u32, Entry>,
    local_threads: BTreeSet<u32>,
    /// The time before which every change has been attributed to its author.
    settled: Time,
    /// The time when the kernel last dropped records, until the processes of that time are forgotten.
    lost: Option<Time>,
}

impl ProcessTable {
    /// Applies a record. Records must arrive in the order of their times.
    ///
    /// A record is a process event from the kernel. An entry's `replaced` is the time when its ID last passed from another
    /// process or program, to which a file event that is read later may still belong.
    pub fn apply(&mut self, at: Time, event: ProcessEvent) {
        let at_ms = at.0 / 1_000_000;
        match event {
            ProcessEvent::Forked { pid, parent } => {
                // The child runs its parent's program. An earlier holder of the ID matters only if it exited after the
                // time up to which all changes have their authors.
                let earlier_holder = self.entries.remove(&pid);
                let may_have_unread_events =
                    earlier_holder.is_some_and(|entry| entry.exited >= Some(self.settled));
                let replaced = may_have_unread_events.then_some(at);
                if let Some(execution) = self.execution(parent) {
                    self.entries.insert(pid, Entry::new(pid, execution, at_ms, replaced));
                }
            }
            ProcessEvent::ThreadStarted { pid, tid } => {
                if let Some(entry) = self.entries.get_mut(&pid) {
                    entry.threads.insert(tid);
                }
            }
            ProcessEvent::Executed { pid, name } => {
                // A forked child shares its parent's execution. So an execution with the process's own ID means that
                // the process has executed a program before, and now replaces it.
                let before = self.entries.remove(&pid);
                let replaced = match &before {
                    Some(entry) if entry.execution.pid == pid => Some(at),
                    Some(entry) => entry.replaced,
                    None => None,
                };

                let born_ms = before.as_ref().map_or(at_ms, |entry| entry.born_ms);
                let execution = Execution::new(pid, name, at_ms, before.map(|entry| entry.execution));
                self.entries.insert(pid, Entry::new(pid, Rc::new(execution), born_ms, replaced));
            }
            ProcessEvent::Mapped { pid, path } => {
                // The first file that a process maps after an exec is its program. It proves that the exec has succeeded.
                if let Some(entry) = self.entries.get_mut(&pid).filter(|entry| entry.execution.pid == pid)
                    && entry.execution.program.set(path).is_ok()
                {
                    entry.exited = None;
                    entry.threads.insert(pid);
                    self.local_threads.extend(entry.was_local.then_some(pid));
                }
            }
            ProcessEvent::Exited { pid, tid } => {
                let was_local = self.local_threads.remove(&tid);

                if let Some(entry) = self.entries.get_mut(&pid)
                    && entry.threads.remove(&tid)
                    && entry.threads.is_empty()
                {
                    entry.exited = Some(at);
                    entry.was_local = was_local;
                }
            }
            ProcessEvent::JoinedNetwork { tid, is_local: true } => _ = self.local_threads.insert(tid),
            ProcessEvent::JoinedNetwork { tid, is_local: false } => _ = self.local_threads.remove(&tid),
            ProcessEvent::Lost => self.lost = Some(at),
        }
    }

    /// Aligns the table with the list of all running processes. Call this at the start, and after lost records.
    pub fn align(&mut self, now: Time, running: Vec<RunningProcess>) {
        self.local_threads = running.iter().flat_map(|found| &found.local_threads).copied().collect();
        let mut waiting = BTreeMap::from_iter(running.into_iter().map(|found| (found.process.pid, found)));
        let mut threads =
            BTreeMap::from_iter(waiting.iter().map(|(pid, found)| (*pid, found.threads.clone())));
        while let Some((_, first)) = waiting.pop_first() {
            // Add parents before their children. Sorting by ID would not do that, because IDs wrap around.
            let family = Vec::from_iter(successors(Some(first), |child| waiting.remove(&child.parent)));
            family.into_iter().rev().for_each(|found| self.add(found));
        }

        for (pid, entry) in &mut self.entries {
            entry.threads = threads.remove(pid).into_iter().flatten().collect();
            entry.exited = entry.threads.is_empty().then(|| entry.exited.unwrap_or(now));
        }
    }

    fn add(&mut self, RunningProcess { process, parent, .. }: RunningProcess) {
        // The lost records may hide that the ID has passed to another process, which must not inherit the lineage.
        let born_ms = process.started_ms;
        let is_same = |entry: &Entry| born_ms <= entry.born_ms && entry.execution.runs(&process);
        if self.entries.get(&process.pid).is_some_and(is_same) {
            return;
        }
        let execution = match self.execution(parent) {
            // A forked sshd gets an execution of its own, because the log names a login by that process's ID.
            Some(parent) if parent.runs(&process) && !process.is_sshd() => parent,
            parent => Rc::new(Execution {
                program: process.program.into(),
                ..Execution::new(process.pid, process.name, process.started_ms, parent)
            }),
        };
        self.entries.insert(process.pid, Entry::new(process.pid, execution, born_ms, None));
    }

    fn execution(&self, pid: u32) -> Option<Rc<Execution>> {
        self.entries.get(&pid).map(|entry| entry.execution.clone())
    }

    /// Declares that all changes before `at` have their authors, and forgets the processes that exited long before.
    pub fn settle(&mut self, at: Time) {
        let is_recent = |then: &Time| at.since(*then) < KEEP_EXITED;
        self.entries.retain(|_, entry| entry.exited.as_ref().is_none_or(is_recent));
        self.settled = at;
        self.lost = self.lost.filter(is_recent);
    }

    /// Returns a process with all its parents.
    pub fn author(&self, pid: u32) -> Author {
        let Some(entry) = self.entries.get(&pid) else { return Author::UNKNOWN };
        let process = |execution: &Execution| Process {
            pid: execution.pid,
            name: execution.name.clone(),
            program: execution.program.get().cloned().unwrap_or_default(),
            started_ms: execution.started_ms,
        };
        let was_running = |execution: &&Execution| {
            self.entries.get(&execution.pid).is_some_and(|owner| {
                owner.exited.is_none_or(|at| at + REPORT_DELAY >= self.settled)
                    && owner.execution.chain().any(|own| core::ptr::eq(own, *execution))
            })
        };
        let author = Author {
            running: entry.execution.chain().take_while(was_running).count(),
            certainty: Certainty::Seen,
            processes: entry.execution.chain().map(process).collect(),
            ..Author::UNKNOWN
        };
        if self.lost.is_some() || entry.replaced >= Some(self.settled) { author.inferred() } else { author }
    }

    /// Returns true if the process is known, and has not exited.
    pub fn is_running(&self, pid: u32) -> bool {
        self.entries.get(&pid).is_some_and(|entry| entry.exited.is_none())
    }

    /// Returns true if the thread is in the guard's network namespace.
    pub fn is_local(&self, tid: u32) -> bool {
        self.local_threads.contains(&tid)
    }
}
