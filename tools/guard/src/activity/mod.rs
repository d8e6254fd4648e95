//! Looks at what a running host is doing: its processes, its listeners, and what it sends.

mod floods;
pub mod programs;

use crate::host::now;
use crate::packages::Database;
use crate::path::HostPath;
use crate::proc::{self, ProcessId, Protocol, TICKS_PER_SECOND};
use crate::quarantine;
use crate::tree::Root;
use floods::Floods;
use holdfast_guard_core::{Author, Condition, Listener, ObservedProcess, Origin};
use holdfast_types::UnixSeconds;
use programs::{FileId, Program, Programs};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

/// Maximum number of findings, and of hashed programs, for each user in one survey. A user can start any number of
/// programs.
const MAX_PER_USER: usize = 20;

/// The knowledge about the host that a survey needs.
pub struct Request {
    pub real_root: PathBuf,
    pub database: Arc<Database>,
    /// The files that jobs and units run. They have findings of their own, or are accepted.
    pub followed: BTreeSet<HostPath>,
    /// True if the package database may lack the programs that dpkg has just installed.
    pub is_installing: bool,
}

/// A finding about processes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspect {
    pub condition: Condition,
    pub origin: Origin,
    pub processes: BTreeSet<ProcessId>,
    /// True until the table of processes has named the author.
    needs_author: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct SeenProgram {
    /// The time since which every survey has seen this finding, in seconds since boot.
    since: u64,
    hash: Option<(FileId, String)>,
}

/// The result of a survey, from which the next survey starts. `check` starts from the watching guard's result.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Activity {
    suspects: Vec<Suspect>,
    floods: Floods,
    /// The finding about events that the watching guard keeps losing.
    pub losses: Option<Condition>,
    pub not_checked: Vec<String>,
    /// The unexplained programs that ran at the last survey, by device and inode.
    seen: BTreeMap<String, SeenProgram>,
}

impl Activity {
    pub fn suspects(&self) -> &[Suspect] {
        &self.suspects
    }

    pub fn conditions(&self) -> impl Iterator<Item = &Condition> {
        self.suspects
            .iter()
            .map(|suspect| &suspect.condition)
            .chain(self.floods.conditions())
            .chain(&self.losses)
    }

    /// Adds to each new finding the ancestry of its process, as recorded at its start. `author` gets the process's
    /// ID and the time of that start.
    pub fn name_authors(&mut self, mut author: impl FnMut(u32, UnixSeconds) -> Author) {
        for suspect in self.suspects.iter_mut().filter(|suspect| suspect.needs_author) {
            let since = suspect.condition.since.unwrap_or_else(now);
            let known = suspect.processes.first().map(|first| author(first.pid, since));
            if let Some(known) = known.filter(|it| !it.processes.is_empty()) {
                suspect.condition.authors = vec![known];
                suspect.needs_author = false;
            }
        }
    }
}

/// Samples the outbound traffic, and looks for running processes that nothing explains. `last` is the previous survey,
/// whose suspects, ages and hashes carry over.
pub fn survey(root: &Root, request: &Request, mut last: Activity) -> Activity {
    let mut activity = Activity { floods: std::mem::take(&mut last.floods), ..Activity::default() };
    if let Err(error) = activity.floods.sample() {
        activity.not_checked.push(format!("outbound floods: {error}"));
    }
    if !rustix::process::geteuid().is_root() {
        activity.not_checked.push("the processes of other users: run this as root".into());
    }

    let programs = Programs::new(root, request);
    let is_known = |id: ProcessId| last.suspects.iter().any(|suspect| suspect.processes.contains(&id));
    let ports = LazyCell::new(reachable_ports);
    let uptime = clock_gettime(ClockId::Boottime).tv_sec as u64;
    let mut hashed = BTreeMap::<u32, usize>::new();

    for pid in proc::pids() {
        root.step();
        let Some(program) = programs.of(pid) else { continue };
        let Some(origin) = programs.origin(&program, is_known) else { continue };
        let (Some(stat), Some(uid)) = (proc::stat(pid), proc::user(pid)) else { continue };

        let mut process = ObservedProcess {
            origin,
            program: program.path.to_string(),
            uid,
            age_seconds: uptime.saturating_sub(stat.id.start / TICKS_PER_SECOND + 1),
            listeners: listeners(&program, origin, || &ports),
            quarantine: None,
        };

        // Skip a new process that a running installation may explain.
        if request.is_installing && !is_known(stat.id) && programs.may_be_installed(&program, &process) {
            continue;
        }

        if origin == Origin::Interpreter {
            // An interpreter counts only if it takes its input from the network, or listens without an explanation.
            let takes_network_input = process.listeners.contains(&Listener::Input);
            let is_explained = || programs.is_service(&program) || programs.runs_explained_script(&program);
            let is_suspect = takes_network_input || (!process.listeners.is_empty() && !is_explained());
            if !is_suspect {
                continue;
            }
        } else {
            let key = format!("{} {} {uid}", program.file.0, program.file.1);
            let before = last.seen.get(&key).cloned().unwrap_or(SeenProgram { since: uptime, hash: None });
            let seen = activity.seen.entry(key).or_insert(before);
            // Count the age from when the program was first seen, because a program that keeps forking has no old process.
            process.age_seconds = process.age_seconds.max(uptime.saturating_sub(seen.since));
            if process.fact().is_none() {
                continue;
            }

            // Hash the program unless its hash is known, within the limit for each user.
            seen.hash.take_if(|(file, _)| *file != program.file);
            if seen.hash.is_none() {
                let hashed_for_user = hashed.entry(uid).or_default();
                *hashed_for_user += 1;
                if *hashed_for_user > MAX_PER_USER {
                    activity.note_crowd(uid);
                    continue;
                }
            }

            // Identify the program by its hash instead of its path.
            let (_, hash) = seen.hash.get_or_insert_with(|| (program.file, programs.hash(&program, uid)));
            process.program.clone_from(hash);
        }

        process.quarantine = quarantine::holder_of(pid);
        activity.add(&process, stat.id, &program.path, &last);
    }
    activity
}

impl Activity {
    fn note_crowd(&mut self, uid: u32) {
        let line = format!("some processes of user {uid}: there are too many without an explanation");
        self.not_checked.extend((!self.not_checked.contains(&line)).then_some(line));
    }

    fn add(&mut self, process: &ObservedProcess, id: ProcessId, path: &HostPath, last: &Activity) {
        let Some(fact) = process.fact() else { return };

        let is_same = |other: &Suspect| other.condition.fact == fact;
        if let Some(same) = self.suspects.iter_mut().find(|suspect| is_same(suspect)) {
            same.processes.insert(id);
        } else if self.suspects.iter().filter(|other| other.condition.owner == process.uid).count()
            >= MAX_PER_USER
        {
            self.note_crowd(process.uid);
        } else {
            let new = || Suspect {
                condition: Condition {
                    since: Some(UnixSeconds(now().0.saturating_sub(process.age_seconds))),
                    authors: vec![proc::author(id.pid)],
                    owner: process.uid,
                    ..Condition::of(path.as_str(), fact.clone())
                },
                origin: process.origin,
                processes: BTreeSet::new(),
                needs_author: true,
            };
            let suspect = last.suspects.iter().find(|suspect| is_same(suspect)).cloned().unwrap_or_else(new);
            self.suspects.push(Suspect { processes: [id].into(), ..suspect });
        }
    }
}

/// Returns the TCP ports that other hosts can reach, by their sockets' inodes.
fn reachable_ports() -> BTreeMap<u64, u16> {
    let reachable = proc::tcp_listeners().filter(|it| !it.local.ip().to_canonical().is_loopback());
    reachable.map(|it| (it.inode, it.local.port())).collect()
}

fn listeners<'a>(
    program: &Program,
    origin: Origin,
    ports: impl Fn() -> &'a BTreeMap<u64, u16>,
) -> BTreeSet<Listener> {
    let (sockets, is_complete) = proc::sockets(&program.folder);
    let listeners = sockets.into_iter().filter_map(|socket| match socket.protocol {
        Protocol::Tcp => {
            let is_input = socket.descriptor == 0 && origin == Origin::Interpreter;
            ports()
                .get(&socket.inode)
                .map(|port| Listener::Port(*port))
                .or(is_input.then_some(Listener::Input))
        }
        Protocol::Raw | Protocol::Packet => Some(Listener::Raw),
        Protocol::Udp => None,
    });
    listeners.chain((!is_complete).then_some(Listener::Uncounted)).collect()
}
