//! Follows the processes that write the package database, and decides which changes count as theirs.

use super::Watch;
use crate::path::HostPath;
use crate::{host, packages};
use holdfast_guard_core::{Author, Process, ProcessTable, Write};
use holdfast_types::{Duration, Time};
use std::collections::BTreeMap;

/// Time after its exit for which the descendants of a dpkg count as the package manager.
const INSTALLER_TIME: Duration = Duration::from_secs(60);

struct Installer {
    /// The time when the process was last seen running.
    seen: Time,
    is_strangers: bool,
}

/// The runs of the package manager that are going on.
#[derive(Default)]
pub struct Installers {
    /// The processes that have written the package database, by their ID and their start.
    writers: BTreeMap<(u32, u64), Installer>,
    /// The dpkg and the apt that were at work when the guard started. An earlier guard has judged them, or they are
    /// installing the first one.
    inherited: Vec<Process>,
}

fn key(process: &Process) -> (u32, u64) {
    (process.pid, process.started_ms)
}

impl Installers {
    /// Returns true if a change by this author is part of an installation. Of a stranger's run, only the files that dpkg
    /// unpacks are. The changes of its scripts and hooks are judged like any other.
    pub fn explain(&self, author: &Author) -> bool {
        author.installer().is_some_and(|dpkg| {
            let is_dpkg_itself = author.processes.first() == Some(dpkg);
            self.writers.get(&key(dpkg)).is_some_and(|run| is_dpkg_itself || !run.is_strangers)
        })
    }

    pub fn forget_exited(&mut self, now: Time, table: &ProcessTable) {
        self.writers.retain(|(pid, _), run| {
            if table.is_running(*pid) {
                run.seen = now;
            }
            now.since(run.seen) < INSTALLER_TIME
        });
    }
}

impl Watch {
    /// Takes over an installation that began before the guard. A package's script may have restarted the guard, and its
    /// dpkg does not write the database again until that script has ended.
    pub(super) fn inherit_installers(&mut self, now: Time) {
        let holders =
            self.host.tree().attempt(&HostPath::new(packages::FOLDER), |root, _| Ok(packages::workers(root)));
        for pid in holders.ok().flatten().unwrap_or_default() {
            let Some(process) = self.table.author(pid).processes.into_iter().next() else { continue };
            let is_strangers = self.host.installs().involves(pid);
            self.installers.writers.insert(key(&process), Installer { seen: now, is_strangers });
            self.installers.inherited.extend((!is_strangers).then_some(process));
        }
    }

    /// Notes that a process has touched a file of the package database. Only root can do that. The name dpkg proves
    /// nothing, because anybody can run dpkg on a tree of their own.
    pub(super) fn note_installer(&mut self, now: Time, path: &HostPath, write: Write, pid: u32) {
        let author = self.table.author(pid);
        let Some(process) = author.processes.first().cloned() else { return };
        // Any program can add a package to the status file, such as an editor or a copy of dpkg.
        let is_installer = match author.installer() {
            Some(dpkg) if dpkg.pid == pid => true,
            _ => path.as_str() == packages::STATUS && write != Write::Attributes,
        };
        if !is_installer || self.installers.writers.contains_key(&key(&process)) {
            return;
        }

        let is_inherited = self.installers.inherited.iter().any(|it| author.processes.contains(it));
        let is_strangers = !is_inherited && {
            let author = self.approvals.classify(host::now(), self.logins.identify(&self.host, author));
            self.host.record_install(author)
        };
        self.is_stale |= is_strangers;
        self.installers.writers.insert(key(&process), Installer { seen: now, is_strangers });
    }
}
