//! Who may write to a virtual machine's disk: two segments, four processes of one guest, and hosts that are taken for dead,
//! rightly or not.
//!
//! A guest writes number 1 to segment 1, number 2 to segment 0, and so on, each after the one before was acknowledged, as a
//! journal does. A segment keeps the highest number written and a fence; that it is one log in one order is what
//! `docs/replication.md` gives. Control names one writer, with a generation. A process that control replaced may live on, a
//! migration's source or target may go on by itself, and requests may arrive late.
//!
//! What must hold: a running guest finds each segment as it left it, and a guest that boots finds the disk as one crash would have
//! left it, with everything that was ever acknowledged. The rules are [`Rule`]; without any of them one of the two breaks. Not in
//! the model: several disks, owners of segments that change (the other model has those), faults of control itself.

use std::collections::{HashSet, VecDeque};
use std::fmt;

const SEGMENTS: usize = 2;
const PROCESSES: usize = 4;
/// A guest writes no more than so many numbers.
const LAST_WRITE: u8 = 6;

/// What keeps two processes from writing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// A segment is fenced by the first read of a new generation, and not only by its first write.
    ReadsFence,
    /// Before the target of a migration goes on, every segment is fenced, touched or not: it brings its memory, and believes to
    /// know what is there.
    MigrationFencesAll,
    /// A segment serves no generation below its fence.
    OldIsRefused,
    /// A generation is never used again.
    GenerationsAreNew,
    /// The target of a migration goes on only once control has noted that it does; after that the source cannot have the
    /// disk back.
    TargetNeedsApproval,
}

/// The rules, and what is left when one of them is not kept.
pub const RULES: [(Rule, &str); 5] = [
    (Rule::ReadsFence, "only a write fences a segment"),
    (Rule::MigrationFencesAll, "a migration fences only what is touched"),
    (Rule::OldIsRefused, "an old generation is served"),
    (Rule::GenerationsAreNew, "generations are used again"),
    (Rule::TargetNeedsApproval, "the target of a migration goes on without asking"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum ProcessState {
    /// It never ran.
    Off,
    /// It reads the segments one by one, as a boot does; this one is next.
    Boots(usize),
    Runs,
    /// The target of a migration, until it has the whole memory.
    Loads,
    /// The source of a migration. QEMU may start it again by itself.
    Stopped,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Process {
    life: ProcessState,
    generation: u8,
    /// The highest number that the guest believes to be on each segment.
    knows: [u8; SEGMENTS],
    /// The write under way.
    sent: Option<u8>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Segment {
    /// The highest number written.
    newest: u8,
    /// No generation below this one is served.
    fence: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct State {
    /// Control: which process may write.
    writer: usize,
    /// Control: the generation of that process.
    generation: u8,
    /// Control: the source of a migration whose target has not asked yet whether it may go on.
    migrates_from: Option<usize>,
    processes: [Process; PROCESSES],
    segments: [Segment; SEGMENTS],
    /// The highest number that any guest knows to be written.
    acknowledged: u8,
}

/// One thing that happens. Processes and segments have numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// A guest sends a write.
    Sends { process: usize, number: u8 },
    /// A write arrives, however late.
    Writes { process: usize, number: u8 },
    /// A guest that boots reads a segment.
    Reads { process: usize, segment: usize },
    /// Control takes the writer for dead, and another process boots.
    TakesOver { process: usize },
    /// The guest's memory goes to another process.
    Migrates { from: usize, to: usize },
    /// The target of a migration runs.
    TargetResumes { process: usize },
    /// The source of a migration runs again without being told to.
    SourceResumes { process: usize },
    /// The target does not seem to come up: control names the source again.
    ReturnedToSource { process: usize },
}

/// What a guest must never see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Another one has written to its disk while it ran.
    ForeignWrite { process: usize, segment: usize, left: u8, found: u8 },
    /// No crash of one guest leaves such a disk.
    InconsistentBoot { newest: [u8; SEGMENTS], acknowledged: u8 },
}

/// What an exploration saw.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explored {
    pub states: usize,
    /// The shortest history that breaks a promise.
    pub fault: Option<(Vec<Step>, Fault)>,
}

/// Visits every state, nearest first, with one of the rules left out or with all.
pub fn explore(left_out: Option<Rule>) -> Explored {
    let start = State::start();
    let mut seen = HashSet::from([start]);
    let mut open = VecDeque::from([(start, None)]);
    // How each state was reached: the step, and the place here of the one before.
    let mut trail: Vec<(Option<usize>, Step)> = Vec::new();
    while let Some((state, reached)) = open.pop_front() {
        for (step, result) in state.next(left_out) {
            match result {
                Ok(next) => {
                    if seen.insert(next) {
                        trail.push((reached, step));
                        open.push_back((next, Some(trail.len() - 1)));
                    }
                }
                Err(fault) => {
                    let (mut steps, mut before) = (vec![step], reached);
                    while let Some(place) = before {
                        steps.push(trail[place].1);
                        before = trail[place].0;
                    }
                    steps.reverse();
                    return Explored { states: seen.len(), fault: Some((steps, fault)) };
                }
            }
        }
    }
    Explored { states: seen.len(), fault: None }
}

type Next = Vec<(Step, Result<State, Fault>)>;

impl State {
    /// Process 0 runs on an empty disk.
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

    /// Everything that can happen now, with what comes of it.
    fn next(&self, left_out: Option<Rule>) -> Next {
        let mut next = Vec::new();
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
                    let asks = left_out != Some(Rule::TargetNeedsApproval);
                    if !asks || self.writer == process {
                        let mut state = *self;
                        state.processes[process].life = ProcessState::Runs;
                        state.migrates_from = self.migrates_from.filter(|_| !asks);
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

    /// A guest reads one segment after the other, and with the last one it has seen a whole disk.
    fn boots(&self, process: usize, segment: usize, left_out: Option<Rule>, next: &mut Next) {
        let mut state = *self;
        if !state.admits(process, segment, false, left_out) {
            return;
        }
        let is_last = segment + 1 == SEGMENTS;
        let guest = &mut state.processes[process];
        guest.knows[segment] = self.segments[segment].newest;
        guest.life = if is_last { ProcessState::Runs } else { ProcessState::Boots(segment + 1) };
        let (newest, acknowledged) = (guest.knows, self.acknowledged);
        // Numbers alternate between the segments: those of one crash are side by side.
        let is_one_crash = newest[0].abs_diff(newest[1]) <= 1 && newest.iter().any(|n| *n >= acknowledged);
        let is_fine = !is_last || is_one_crash;
        let result = if is_fine { Ok(state) } else { Err(Fault::InconsistentBoot { newest, acknowledged }) };
        next.push((Step::Reads { process, segment }, result));
    }

    /// A running guest writes, or is migrated while it has nothing under way.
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

    /// What a process has sent arrives, be it stopped since.
    fn writes(&self, process: usize, left_out: Option<Rule>, next: &mut Next) {
        let Some(number) = self.processes[process].sent else { return };
        let (mut state, segment) = (*self, usize::from(number) % SEGMENTS);
        if !state.admits(process, segment, true, left_out) {
            return;
        }
        let (left, found) = (self.processes[process].knows[segment], self.segments[segment].newest);
        state.segments[segment].newest = number;
        state.processes[process].knows[segment] = number;
        state.processes[process].sent = None;
        state.acknowledged = state.acknowledged.max(number);
        let is_fine = left == found;
        let result =
            if is_fine { Ok(state) } else { Err(Fault::ForeignWrite { process, segment, left, found }) };
        next.push((Step::Writes { process, number }, result));
    }

    /// Whether a segment serves a process now. One of a newer generation fences it.
    fn admits(&mut self, process: usize, segment: usize, writes: bool, left_out: Option<Rule>) -> bool {
        let generation = self.processes[process].generation;
        let fence = &mut self.segments[segment].fence;
        if generation > *fence {
            // Control has committed this generation, or there would be no request of it.
            if writes || left_out != Some(Rule::ReadsFence) {
                *fence = generation;
            }
            return true;
        }
        generation == *fence || left_out == Some(Rule::OldIsRefused)
    }

    /// Control names another writer.
    fn grant(&mut self, process: usize, left_out: Option<Rule>) {
        if left_out != Some(Rule::GenerationsAreNew) {
            self.generation += 1;
        }
        (self.writer, self.migrates_from) = (process, None);
        self.processes[process].generation = self.generation;
    }

    /// Control names a writer that has a guest's memory.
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
    fn no_two_processes_write_to_a_disk_by_all_rules() {
        assert_eq!(explore(None), Explored { states: 139_394, fault: None });
    }

    #[test]
    fn without_any_one_of_the_rules_a_guest_finds_a_wrong_disk() {
        for (rule, _) in RULES {
            assert!(explore(Some(rule)).fault.is_some(), "nothing is lost without {rule:?}");
        }
    }
}
