//! Finds the restarts of a daemon by its process ID.
//!
//! A process that logged for some time falls silent, and another one of the same program begins at once.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_evidence::civil::MICROS;
use holdfast_evidence::place::Place;
use holdfast_evidence::text::printable;

use super::kinds::Parsed;
use super::{Line, LogTime, MAX_TEXT, hash};

/// Minimum number of lines and minimum lifetime of the old process. A short command stays below these limits.
const OLD_LINES: u64 = 5;
const OLD_LIFETIME: i64 = 10 * MICROS;
/// Number of lines after which the new process counts as a restart.
const NEW_LINES: u64 = 3;
/// Maximum time between the last line of the old process and the first of the new one.
const MAX_PAUSE: i64 = 120 * MICROS;
/// Limits per file: programs that are followed, processes of each, and restarts. The latest are kept.
const MAX_PROGRAMS: usize = 512;
const MAX_PROCESSES: usize = 4;
const MAX_RESTARTS: usize = 32;

/// A change of a program's process ID.
#[derive(Debug, Clone)]
pub struct Restart {
    /// The host name in the lines, or empty if they have none.
    pub host: String,
    pub program: String,
    pub old_pid: u32,
    pub new_pid: u32,
    /// The last line of the old process.
    pub last_line: Line,
    /// The time of the new process's first line.
    pub at: LogTime,
}

struct Process {
    pid: u32,
    lines: u64,
    /// The time and number of its first line.
    first: (LogTime, u64),
    /// The time, number and offset of its last line.
    last: (LogTime, u64, u64),
    last_text: Vec<u8>,
    is_replaced: bool,
}

/// The recent processes of each program in the file that is being scanned.
#[derive(Default)]
pub(super) struct Restarts {
    programs: BTreeMap<u64, Vec<Process>>,
    pub found: Vec<Restart>,
}

impl Restarts {
    /// Notes that process `pid` logged a line, and detects restarts. A restart is a new process of a program that begins
    /// to log just after a long-lived one has fallen silent. It is withdrawn if the old process logs again.
    pub fn follow(&mut self, path: &Arc<str>, host: &str, now: LogTime, line: &Parsed<'_>, pid: u32) {
        let key = hash(line.program) ^ hash(host.as_bytes()).rotate_left(17);
        if self.programs.len() >= MAX_PROGRAMS && !self.programs.contains_key(&key) {
            return;
        }

        let processes = self.programs.entry(key).or_default();
        let last = (now, line.number, line.offset);
        let index = processes.iter().position(|process| process.pid == pid).unwrap_or_else(|| {
            // If the list is full, drop the oldest process and reuse its buffer.
            let last_text =
                if processes.len() >= MAX_PROCESSES { processes.remove(0).last_text } else { Vec::new() };
            processes.push(Process {
                pid,
                lines: 0,
                first: (now, line.number),
                last,
                last_text,
                is_replaced: false,
            });
            processes.len() - 1
        });

        let process = &mut processes[index];
        process.lines += 1;
        process.last = last;
        if process.lines >= OLD_LINES {
            process.last_text.clear();
            process.last_text.extend_from_slice(&line.text[..line.text.len().min(MAX_TEXT)]);
        }

        if std::mem::take(&mut process.is_replaced) {
            // The two processes run side by side.
            self.found.retain(|restart| restart.old_pid != pid);
        }

        // Once the new process has logged enough lines, look for the daemon that it replaced.
        let (began, first_number) = process.first;
        if process.lines != NEW_LINES {
            return;
        }

        let has_ended = |old: &&mut Process| {
            let (old_began, _) = old.first;
            let (old_ended, last_number, _) = old.last;
            let was_daemon =
                || old.lines >= OLD_LINES && old_ended.micros() - old_began.micros() >= OLD_LIFETIME;
            let has_just_ended = || {
                last_number < first_number && (0..=MAX_PAUSE).contains(&(began.micros() - old_ended.micros()))
            };
            !old.is_replaced && was_daemon() && has_just_ended()
        };
        let Some(old) = processes.iter_mut().rev().find(has_ended) else { return };
        old.is_replaced = true;

        let (old_ended, last_number, last_offset) = old.last;
        let place = Place { file: Arc::clone(path), line: last_number, offset: last_offset };
        if self.found.len() >= MAX_RESTARTS {
            self.found.remove(0);
        }
        self.found.push(Restart {
            host: host.to_owned(),
            program: printable(line.program, 64),
            old_pid: old.pid,
            new_pid: pid,
            last_line: Line { place, at: old_ended, text: printable(&old.last_text, MAX_TEXT) },
            at: began,
        });
    }
}
