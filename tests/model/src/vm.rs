//! A model of write access to a VM's disk. It has two segments, four processes of one guest, and hosts that
//! are declared dead, rightly or wrongly.
//!
//! A guest writes number 1 to segment 1, number 2 to segment 0, and so on. Like a journal, it waits for each
//! acknowledgement before the next write. A segment stores the highest number written and a fence.
//! `docs/replication.md` guarantees that a segment behaves as one ordered log. The control plane designates
//! one writer, with a generation. A replaced process may keep running, a migration's source or target may
//! resume on its own, and requests may arrive late.
//!
//! Invariants:
//! - A running guest finds each segment as it left it.
//! - A booting guest finds a crash-consistent disk that contains every acknowledged write.
//!
//! Omitting any [`Rule`] violates one of them. Not modelled: multiple disks, changes of segment owner (see
//! the segment model) and control plane faults.

use crate::explore::{Explored, breadth_first};
use std::fmt;

const SEGMENTS: usize = 2;
const PROCESSES: usize = 4;
/// The highest number that a guest writes.
const LAST_WRITE: u8 = 6;

/// A rule that prevents two processes from writing to the same disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// The first read of a new writer generation already fences older generations out of a segment, not only
    /// its first write.
    ReadsFence,
    /// Every segment, accessed or not, is fenced before a migration target resumes. This is needed because a
    /// migrated guest keeps its memory and assumes that the disk is unchanged.
    MigrationFencesAll,
    /// A segment serves no generation below its fence.
    OldIsRefused,
    /// A generation is never used again.
    GenerationsAreNew,
    /// A migration target resumes only after the control plane has recorded that step. From then on, the
    /// source cannot get the disk back.
    TargetNeedsApproval,
}

/// The rules, each with a description of the behaviour without it.
pub const RULES: [(Rule, &str); 5] = [
    (Rule::ReadsFence, "only a write fences a segment"),
    (Rule::MigrationFencesAll, "a migration fences only what is touched"),
    (Rule::OldIsRefused, "an old generation is served"),
    (Rule::GenerationsAreNew, "generations are used again"),
    (Rule::TargetNeedsApproval, "the target of a migration goes on without asking"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum ProcessState {
    /// The process has never run.
    Off,
    /// The guest is booting and reads the segments in order. The value is the next segment.
    Boots(usize),
    Runs,
    /// A migration target that is still receiving the guest's memory.
    Loads,
    /// A paused migration source. QEMU may resume it automatically.
    Stopped,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Process {
    life: ProcessState,
    generation: u8,
    /// The highest write number that the guest believes to be on each segment.
    knows: [u8; SEGMENTS],
    /// The number of the write that is in flight, if any.
    sent: Option<u8>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Segment {
    /// The highest write number stored on this segment.
    newest: u8,
    /// The lowest writer generation that this segment still serves.
    fence: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct State {
    /// The process that the control plane allows to write.
    writer: usize,
    /// The writer's generation, as recorded by the control plane.
    generation: u8,
    /// The source process of a migration, as recorded by the control plane until the target asks to resume.
    migrates_from: Option<usize>,
    processes: [Process; PROCESSES],
    segments: [Segment; SEGMENTS],
    /// The highest write number that was acknowledged to any guest.
    acknowledged: u8,
}

/// An atomic event in the model. Processes and segments are identified by index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// A guest sends a write.
    Sends { process: usize, number: u8 },
    /// A write arrives, however late.
    Writes { process: usize, number: u8 },
    /// A booting guest reads a segment.
    Reads { process: usize, segment: usize },
    /// The control plane declares the writer dead, and another process boots.
    TakesOver { process: usize },
    /// The guest's memory is transferred to another process.
    Migrates { from: usize, to: usize },
    /// The migration target resumes the guest.
    TargetResumes { process: usize },
    /// The migration source resumes without being instructed to.
    SourceResumes { process: usize },
    /// The target appears to have failed, so the control plane makes the source the writer again.
    ReturnedToSource { process: usize },
}

/// An invariant violation that a guest observes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Another process wrote to the disk while the guest was running.
    ForeignWrite { process: usize, segment: usize, left: u8, found: u8 },
    /// A guest booted from a disk state that no crash of a single guest could produce.
    InconsistentBoot { newest: [u8; SEGMENTS], acknowledged: u8 },
}

/// Visits every state, optionally with one rule omitted.
pub fn explore(left_out: Option<Rule>) -> Explored<Step, Fault> {
    breadth_first(State::start(), |state| state.next(left_out))
}

type Next = Vec<(Step, Result<State, Fault>)>;

impl State {
    /// Returns the initial state, in which process 0 runs on an empty disk.
    fn start() -> State {
        let off = Process { life: ProcessState::Off, generation: 0, knows: [0; SEGMENTS], sent: None };
        let mut processes = [off; PROCESSES];
        processes[0] = Process { life: ProcessState::Runs, generation: 1, ..off };
        State {
            writer: 0,
            generation: 1,
            migrates_from: None,
            processes,
            segments: [Segment { newest: 0, fence: 1 }; SEGMENTS],
            acknowledged: 0,
        }
    }

    /// Returns all possible steps, each with its resulting state or fault.
    ///
    /// Each process is a QEMU process of the same VM. `left_out` is the safety rule that this run omits, to show that it
    /// is needed.
    fn next(&self, left_out: Option<Rule>) -> Next {
        let mut next = Vec::new();

        // An unfinished migration may be cancelled at any time, which gives the disk back to its source.
        if let Some(source) = self.migrates_from {
            let mut state = *self;
            state.hand_over(source, left_out);
            state.processes[source].life = ProcessState::Runs;
            next.push((Step::ReturnedToSource { process: source }, Ok(state)));
        }

        for process in 0..PROCESSES {
            match self.processes[process].life {
                ProcessState::Off => {
                    let mut state = *self;
                    state.grant(process, left_out);
                    state.processes[process].life = ProcessState::Boots(0);
                    next.push((Step::TakesOver { process }, Ok(state)));
                }
                ProcessState::Boots(segment) => self.boots(process, segment, left_out, &mut next),
                ProcessState::Runs => self.runs(process, left_out, &mut next),
                ProcessState::Loads => {
                    // A migration target may resume only once it is the recorded writer.
                    let needs_approval = left_out != Some(Rule::TargetNeedsApproval);
                    if !needs_approval || self.writer == process {
                        let mut state = *self;
                        state.processes[process].life = ProcessState::Runs;
                        state.migrates_from = self.migrates_from.filter(|_| !needs_approval);
                        next.push((Step::TargetResumes { process }, Ok(state)));
                    }
                }
                ProcessState::Stopped => {
                    let mut state = *self;
                    state.processes[process].life = ProcessState::Runs;
                    next.push((Step::SourceResumes { process }, Ok(state)));
                }
            }
            self.writes(process, left_out, &mut next);
        }
        next
    }

    /// Adds the step in which a booting guest reads `segment`. After the last segment, checks the whole disk.
    fn boots(&self, process: usize, segment: usize, left_out: Option<Rule>, next: &mut Next) {
        let mut state = *self;
        if !state.admits(process, segment, false, left_out) {
            return;
        }
        let is_last = segment + 1 == SEGMENTS;
        let guest = &mut state.processes[process];
        guest.knows[segment] = self.segments[segment].newest;
        guest.life = if is_last { ProcessState::Runs } else { ProcessState::Boots(segment + 1) };
        let newest = guest.knows;
        let acknowledged = self.acknowledged;
        // Check that the disk is crash-consistent and has the last acknowledged write. Writes alternate
        // between the two segments, so their newest numbers may differ by at most one.
        let is_one_crash = newest[0].abs_diff(newest[1]) <= 1 && newest.iter().any(|n| *n >= acknowledged);
        let is_fine = !is_last || is_one_crash;
        let result = if is_fine { Ok(state) } else { Err(Fault::InconsistentBoot { newest, acknowledged }) };
        next.push((Step::Reads { process, segment }, result));
    }

    /// Adds the steps of a running guest with no write in flight: sending a write or migrating.
    fn runs(&self, process: usize, left_out: Option<Rule>, next: &mut Next) {
        let guest = self.processes[process];
        if guest.sent.is_some() {
            return;
        }
        let number = guest.knows.iter().fold(0, |newest, known| newest.max(*known)) + 1;
        if number <= LAST_WRITE {
            let mut state = *self;
            state.processes[process].sent = Some(number);
            next.push((Step::Sends { process, number }, Ok(state)));
        }
        let unused = self.processes.iter().position(|other| other.life == ProcessState::Off);
        if let Some(target) = unused.filter(|_| self.writer == process) {
            let mut state = *self;
            state.processes[process].life = ProcessState::Stopped;
            state.processes[target] = Process { life: ProcessState::Loads, ..guest };
            state.hand_over(target, left_out);
            state.migrates_from = Some(process);
            next.push((Step::Migrates { from: process, to: target }, Ok(state)));
        }
    }

    /// Adds the arrival of a process's in-flight write, even if the process has since been stopped.
    fn writes(&self, process: usize, left_out: Option<Rule>, next: &mut Next) {
        let Some(number) = self.processes[process].sent else { return };
        let mut state = *self;
        let segment = usize::from(number) % SEGMENTS;
        if !state.admits(process, segment, true, left_out) {
            return;
        }
        let left = self.processes[process].knows[segment];
        let found = self.segments[segment].newest;
        state.segments[segment].newest = number;
        state.processes[process].knows[segment] = number;
        state.processes[process].sent = None;
        state.acknowledged = state.acknowledged.max(number);
        let is_fine = left == found;
        let result =
            if is_fine { Ok(state) } else { Err(Fault::ForeignWrite { process, segment, left, found }) };
        next.push((Step::Writes { process, number }, result));
    }

    /// Returns true if the segment serves the process. A process of a newer generation raises the segment's
    /// fence.
    fn admits(&mut self, process: usize, segment: usize, writes: bool, left_out: Option<Rule>) -> bool {
        let generation = self.processes[process].generation;
        let fence = &mut self.segments[segment].fence;
        if generation > *fence {
            // Accept the newer generation and raise the fence to it. No further check is needed, because a
            // request can only carry a generation that the control plane has committed.
            if writes || left_out != Some(Rule::ReadsFence) {
                *fence = generation;
            }
            return true;
        }
        generation == *fence || left_out == Some(Rule::OldIsRefused)
    }

    /// Makes `process` the writer in the control plane.
    fn grant(&mut self, process: usize, left_out: Option<Rule>) {
        if left_out != Some(Rule::GenerationsAreNew) {
            self.generation += 1;
        }
        self.writer = process;
        self.migrates_from = None;
        self.processes[process].generation = self.generation;
    }

    /// Makes `process` the writer when it already has the guest's memory, which requires fencing all
    /// segments.
    fn hand_over(&mut self, process: usize, left_out: Option<Rule>) {
        self.grant(process, left_out);
        if left_out != Some(Rule::MigrationFencesAll) {
            self.segments.iter_mut().for_each(|segment| segment.fence = self.generation);
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Step::Sends { process, number } => write!(f, "process {process} sends write {number}"),
            Step::Writes { process, number } => write!(f, "write {number} of process {process} arrives"),
            Step::Reads { process, segment } => write!(f, "process {process} reads segment {segment}"),
            Step::TakesOver { process } => {
                write!(f, "control lets process {process} boot in the writer's place")
            }
            Step::Migrates { from, to } => write!(f, "process {from} is migrated to process {to}"),
            Step::TargetResumes { process } => write!(f, "process {process} goes on as the target"),
            Step::SourceResumes { process } => write!(f, "process {process} is started again by itself"),
            Step::ReturnedToSource { process } => {
                write!(f, "control gives the disk back to process {process}")
            }
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Fault::ForeignWrite { process, segment, left, found } => {
                write!(f, "process {process} left write {left} on segment {segment} and finds write {found}")
            }
            Fault::InconsistentBoot { newest, acknowledged } => {
                write!(f, "a guest boots from writes {newest:?}, and write {acknowledged} was acknowledged")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_all_rules_no_two_processes_write_to_one_disk() {
        assert_eq!(explore(None), Explored { states: 139_394, fault: None });
    }

    #[test]
    fn without_any_one_of_the_rules_a_guest_finds_a_wrong_disk() {
        for (rule, _) in RULES {
            assert!(explore(Some(rule)).fault.is_some(), "nothing is lost without {rule:?}");
        }
    }
}
