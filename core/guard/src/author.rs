//! The author of a change: a process with all its parents, and the login of the person who started it.

use crate::Actor;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use holdfast_alarm::Login;
use serde::{Deserialize, Serialize};

/// Programs that start scheduled jobs.
const SCHEDULERS: [&str; 4] = ["/sbin/cron", "/sbin/crond", "/sbin/anacron", "/sbin/atd"];
const INSTALLERS: [&str; 1] = ["/usr/bin/dpkg"];
/// The services that install updates by themselves, each with its name and the start of its interpreter's path. They are
/// apt-daily-upgrade.service, unattended-upgrades.service and holdfast-update.service.
const UPDATERS: [(&str, &str); 3] = [
    ("apt.systemd.dai", "/usr/bin/dash"),
    ("unattended-upgr", "/usr/bin/python3"),
    ("update", "/usr/bin/bash"),
];
const LOGIN_SERVERS: [&str; 2] = ["/usr/sbin/sshd", "/usr/lib/openssh/sshd-session"];
const CONSOLE_LOGINS: [&str; 2] = ["/usr/bin/login", "/bin/login"];
/// Programs that run commands for whoever connects to them.
const MULTIPLEXERS: [&str; 2] = ["/usr/bin/tmux", "/usr/bin/screen"];
/// Length to which the kernel cuts a process's name (TASK_COMM_LEN, without the NUL).
const NAME_BYTES: usize = 15;

/// A program that a process has executed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    pub pid: u32,
    /// The name of the executed file, which may be a script.
    pub name: String,
    /// The path of the binary, which is the interpreter of a script. Empty if it is unknown.
    pub program: String,
    /// The start of the program, in milliseconds since the boot. It tells two processes with one ID apart.
    pub started_ms: u64,
}

impl Process {
    /// Returns true if the process runs one of `programs`, even if an upgrade has replaced the binary since.
    fn runs(&self, programs: &[&str]) -> bool {
        programs.contains(&self.program.trim_end_matches(" (deleted)"))
    }

    /// Returns true if both processes run the same program or script, of whatever version.
    pub(crate) fn is_like(&self, other: &Process) -> bool {
        self.name == other.name && self.runs(&[other.program.trim_end_matches(" (deleted)")])
    }

    pub fn is_sshd(&self) -> bool {
        self.runs(&LOGIN_SERVERS)
    }

    fn lets_people_in(&self) -> bool {
        self.is_sshd() || self.runs(&CONSOLE_LOGINS)
    }

    fn is_scheduler(&self) -> bool {
        SCHEDULERS.iter().any(|scheduler| self.program.trim_end_matches(" (deleted)").ends_with(scheduler))
    }
}

/// The strength of the evidence for an author.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Certainty {
    /// The kernel named this process.
    Seen,
    /// The process was inferred, or records about it may be missing.
    Probable,
    /// The lineage is not known.
    Unknown,
}

/// The process that made a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    pub certainty: Certainty,
    /// The process itself, followed by its parents. Empty if the author is unknown.
    pub processes: Vec<Process>,
    /// Number of leading entries of `processes` that were still running. For a daemon, the count stops at the parent that
    /// has exited.
    pub running: usize,
    /// `None` for a service or a scheduled job, and for a login that the logs do not show.
    pub login: Option<Login>,
    /// True if an approval expected this author at the time of the change. `None` if no guard has checked that, as in
    /// the records of version 0.1.
    #[serde(default, rename = "approved")]
    pub is_approved: Option<bool>,
}

impl Author {
    pub const UNKNOWN: Author = Author {
        certainty: Certainty::Unknown,
        processes: Vec::new(),
        running: 0,
        login: None,
        is_approved: None,
    };

    /// Returns the end of a sentence about a change, which names its authors.
    pub fn credits(authors: &[Author]) -> String {
        authors.iter().map(|author| format!("; by {author}")).collect()
    }

    /// Lowers the certainty to [`Certainty::Probable`].
    #[must_use]
    pub fn inferred(mut self) -> Author {
        if self.certainty == Certainty::Seen {
            self.certainty = Certainty::Probable;
        }
        self
    }

    /// Returns the processes below the nearest scheduler. Empty if no scheduled job made the change.
    pub(crate) fn job(&self) -> &[Process] {
        &self.processes[..self.processes.iter().position(Process::is_scheduler).unwrap_or(0)]
    }

    /// Returns the processes below the nearest sshd, console login or scheduler. The person who has started such a
    /// server is not the author of what it runs for others.
    pub(crate) fn session(&self) -> &[Process] {
        let server = self.processes.iter().position(|it| it.lets_people_in() || it.is_scheduler());
        &self.processes[..server.unwrap_or(self.processes.len())]
    }

    /// Returns the processes of sshd or login(1) that have let this author in, the nearest first.
    pub fn entrance(&self) -> &[Process] {
        let above = &self.processes[self.session().len()..];
        &above[..above.iter().take_while(|process| process.lets_people_in()).count()]
    }

    /// Returns the processes that have waited for this author. The list stops at a daemon or tmux, which may run commands
    /// for somebody other than the person who started it.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = &Process> {
        let running = self.processes.iter().take(self.running.min(self.session().len() + 1));
        running.take_while(|process| !process.runs(&MULTIPLEXERS))
    }

    /// Returns the login, unless a daemon or tmux lies between it and this author.
    pub fn direct_login(&self) -> Option<&Login> {
        self.login.as_ref().filter(|_| self.waiting().any(Process::lets_people_in))
    }

    /// Returns false for a login that is not known to have used an ssh key.
    pub fn can_be_approved(&self) -> bool {
        self.entrance().is_empty() || self.login.as_ref().is_some_and(|login| login.key.is_some())
    }

    pub(crate) fn actor(&self) -> Option<Actor> {
        // Leave out the init process, the last one of a lineage, because all services descend from it.
        let below_init = self.session().len().min(self.processes.len().saturating_sub(1));
        let first = self.entrance().first().or(self.processes[..below_init].last());
        self.login.clone().map(Actor::Login).or(first.cloned().map(Actor::Process))
    }

    /// Returns the first process of the author's service. A login has none. Nor has a scheduled job, because all jobs
    /// begin with the same shell.
    pub(crate) fn service(&self) -> Option<&Process> {
        // Both the init process and its child may have executed several programs. The child's last one is the service.
        let init = self.processes.last().filter(|_| self.session().len() == self.processes.len())?;
        let child = self.processes.iter().rfind(|process| process.pid != init.pid)?;
        self.processes.iter().find(|process| process.pid == child.pid)
    }

    /// Returns true for the init process itself, which links units for whoever runs `systemctl`.
    pub(crate) fn is_init(&self) -> bool {
        !self.processes.is_empty() && self.processes.iter().all(|process| process.pid == 1)
    }

    /// Returns true if a scheduled job made the change while it ran the program or script at `path`. The kernel
    /// records only the name of a script, so use the answer to raise suspicion, never to trust.
    pub(crate) fn is_job_of(&self, path: &str) -> bool {
        let name = path.rsplit('/').next().unwrap_or(path);
        let name = &name[..name.floor_char_boundary(NAME_BYTES)];
        self.job().iter().any(|process| process.program == path || process.name == name)
    }

    /// Returns the nearest dpkg in the lineage, unless a server that it has started lies in between.
    pub fn installer(&self) -> Option<&Process> {
        self.session().iter().find(|process| process.runs(&INSTALLERS))
    }

    /// Returns true if the author belongs to a service that installs updates. A login that runs the same script does not.
    pub(crate) fn is_updater(&self) -> bool {
        self.service().is_some_and(|service| {
            UPDATERS
                .iter()
                .any(|(name, program)| service.name == *name && service.program.starts_with(program))
        })
    }

    pub(crate) fn is_remote(&self) -> bool {
        self.processes.iter().any(Process::is_sshd)
    }

    pub(crate) fn descends_from(&self, pid: u32) -> bool {
        self.processes.iter().any(|process| process.pid == pid)
    }

    /// Returns true if both authors ran the same programs, with whatever process IDs.
    pub(crate) fn is_like(&self, other: &Author) -> bool {
        self.login == other.login
            && self.processes.len() == other.processes.len()
            && self.processes.iter().zip(&other.processes).all(|(a, b)| a.is_like(b))
    }

    /// Returns the nearest ancestor that both authors have.
    pub(crate) fn common_ancestor(mut self, other: &Author) -> Author {
        let pairs = self.processes.iter().rev().zip(other.processes.iter().rev());
        let shared = pairs.take_while(|(a, b)| a == b).count();
        let running_above = |it: &Author| it.running.saturating_sub(it.processes.len() - shared);
        self.running = running_above(&self).min(running_above(other));
        self.processes.drain(..self.processes.len() - shared);
        self.login.take_if(|login| Some(&*login) != other.login.as_ref());
        if shared == 0 { Author::UNKNOWN } else { self.inferred() }
    }
}

/// Formats the lineage as in `sed < cron.sh < sh < cron`, followed by the login.
impl fmt::Display for Author {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.processes.is_empty() {
            return f.write_str("an unknown process");
        }
        f.write_str(&Vec::from_iter(self.processes.iter().map(|process| &*process.name)).join(" < "))?;
        f.write_str(if self.certainty == Certainty::Seen { "" } else { " (probably)" })?;
        let how = if self.direct_login().is_some() { "logged in as" } else { "left running by" };
        self.login.iter().try_for_each(|login| write!(f, ", {how} {login}"))
    }
}
