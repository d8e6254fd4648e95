//! Chooses the files, lines and processes that a quarantine takes.
//!
//! An ordinary user chooses the paths that their own jobs name. A plan therefore takes only that user's files and
//! processes, and never anything that a package has shipped or that was accepted.

use super::files::{Edit, FileStep};
use super::holder_of;
use crate::activity::programs::{FileId, Programs, file_id};
use crate::host::Host;
use crate::path::HostPath;
use crate::proc::{self, ProcessId};
use crate::tree::TIMEOUT;
use holdfast_guard_core::{Finding, FindingCode, Level, Origin};
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// The description of the processes to freeze. Their descendants are frozen with them.
#[derive(Clone, Debug, Default)]
struct Targets {
    processes: Vec<ProcessId>,
    /// The programs of these processes, which further processes may run.
    programs: BTreeSet<FileId>,
    /// Programs and scripts by their paths.
    paths: BTreeSet<HostPath>,
    /// The only user whose processes may be frozen, unless it is root.
    owner: u32,
}

/// The steps that a quarantine will take.
pub struct Plan {
    finding: Finding,
    files: Vec<FileStep>,
    targets: Targets,
}

impl Plan {
    /// Plans the quarantine of one of `findings`. An error says why there can be none.
    pub fn new(host: &Host, findings: &[Finding], finding: &Finding) -> io::Result<Plan> {
        let targets = Targets { owner: finding.owner, ..Targets::default() };
        let (mut plan, path) =
            (Plan { finding: finding.clone(), files: Vec::new(), targets }, HostPath::new(&finding.path));
        let is_key_or_rule =
            path.split().1.starts_with("authorized_keys") || path.is_within_any(&["/etc/sudoers.d"]);
        match finding.fact.code {
            FindingCode::ProcessUnexplained | FindingCode::ListenerUnexplained => plan.add_process(host)?,
            FindingCode::AutostartUnexplained | FindingCode::ProgramChanged => {
                plan.add_file(host, findings, path)?
            }
            FindingCode::AccessUnexplained if is_key_or_rule => plan.add_file(host, findings, path)?,
            _ => {
                return Err(io::Error::other(format!(
                    "it has no process, job or key of its own; {}",
                    finding.advice
                )));
            }
        }
        Ok(plan)
    }

    pub fn finding(&self) -> &Finding {
        &self.finding
    }

    pub fn files(&self) -> &[FileStep] {
        &self.files
    }

    fn add_process(&mut self, host: &Host) -> io::Result<()> {
        if self.finding.fact.level == Level::Note {
            return Err(io::Error::other("it is in quarantine already"));
        }
        let is_it = |suspect: &&crate::activity::Suspect| suspect.condition.fact == self.finding.fact;
        let Some(suspect) = host.activity().suspects().iter().find(is_it) else { return Ok(()) };
        self.targets.processes.clone_from(&suspect.processes);
        if suspect.origin == Origin::Interpreter {
            return Ok(());
        }
        // Copies under other names are one finding.
        let (request, processes) = (host.activity_request(), suspect.processes.clone());
        let mut job = host.tree().start(move |root| {
            let programs = Programs::new(root, &request);
            BTreeSet::from_iter(
                processes.iter().filter_map(|id| programs.of(id.pid)).map(|it| (it.path, it.file)),
            )
        })?;
        for (path, file) in job.finish(TIMEOUT, || {})? {
            // The loader is the program of many processes.
            if host.database().shipped(&path).is_none() {
                self.targets.programs.insert(file);
                if host.tree().metadata(&path)?.is_some_and(|about| file_id(&about) == file) {
                    self.add_whole(host, &path);
                }
            }
        }
        Ok(())
    }

    fn add_file(&mut self, host: &Host, findings: &[Finding], path: HostPath) -> io::Result<()> {
        let (Some(file), Some(examined)) = (host.tree().read(&path)?, host.examined(&path)) else {
            return Err(io::Error::other(format!("{path} does not exist")));
        };
        host.tree().real_folder(&path.split().0)?;
        let covered = examined.facts.iter().filter(|fact| self.finding.covers(fact));
        let lines: Option<Vec<u64>> = covered.map(|fact| fact.line).collect();
        match (lines.filter(|lines| !lines.is_empty() && file.target.is_none()), &file.content) {
            _ if examined.file.as_ref() != Some(&file.state) && file.target.is_none() => {
                return Err(io::Error::other(format!("{path} has just changed; check again")));
            }
            (Some(lines), Some(content)) => {
                self.files.push(FileStep { path: path.to_string(), edit: Some(Edit::new(content, lines)) });
            }
            _ if host.database().shipped(&path).is_some() || crate::places::is_required(&path) => {
                return Err(io::Error::other(format!("the host needs {path}; {}", self.finding.advice)));
            }
            _ if !self.add_whole(host, &path) => {
                return Err(io::Error::other(format!("{path} cannot be moved")));
            }
            _ => _ = self.targets.paths.insert(path.clone()),
        }
        let (mut waiting, mut seen) = (self.finding.fact.programs.clone(), BTreeSet::from([path]));
        while let Some(program) = waiting.pop().map(HostPath::new) {
            let open = Vec::from_iter(
                findings.iter().filter(|it| it.path == program.as_str() && it.fact.line.is_none()),
            );
            let is_unexplained = open.iter().any(|it| it.fact.code == FindingCode::AutostartUnexplained);
            let is_free = is_unexplained
                && host.database().shipped(&program).is_none()
                && !self.is_needed(host, findings, &program);
            if seen.insert(program.clone()) && is_free && self.add_whole(host, &program) {
                waiting.extend(open.iter().flat_map(|it| it.fact.programs.clone()));
                self.targets.paths.insert(program);
            } else if host.tree().metadata(&program).is_ok_and(|about| about.is_none()) {
                // A program may delete itself once it runs.
                self.targets.paths.insert(program);
            }
        }
        Ok(())
    }

    /// Returns true if an accepted job or unit runs this file too.
    fn is_needed(&self, host: &Host, findings: &[Finding], program: &HostPath) -> bool {
        let mut facts = host.files().flat_map(|(_, file)| &file.facts);
        facts.any(|fact| {
            fact.programs.iter().any(|it| it == program.as_str())
                && !findings.iter().any(|it| it.covers(fact))
        })
    }

    /// Adds a whole file, if it is the owner's to lose. Returns true if it is.
    fn add_whole(&mut self, host: &Host, path: &HostPath) -> bool {
        let owner = host
            .tree()
            .metadata(path)
            .ok()
            .flatten()
            .map(|about| std::os::unix::fs::MetadataExt::uid(&about));
        let is_owners = owner.is_some_and(|uid| [0, uid].contains(&self.targets.owner));
        let may_go = is_owners && host.tree().real_folder(&path.split().0).is_ok();
        self.files.extend(may_go.then(|| FileStep { path: path.to_string(), edit: None }));
        may_go
    }

    /// Returns the processes that are still to be frozen, apart from `frozen`. Fails if one of them must keep running.
    pub fn find_processes(&self, host: &Host, frozen: &[ProcessId]) -> io::Result<Vec<ProcessId>> {
        if !host.is_live() {
            return Ok(Vec::new());
        }
        let (request, mut targets) = (host.activity_request(), self.targets.clone());
        targets.processes.extend(frozen);
        let mut job =
            host.tree().start(move |root| targets.find(&Programs::new(root, &request), || root.step()))?;
        let found = job.finish(TIMEOUT, || {})??;
        Ok(found.into_iter().filter(|id| !frozen.contains(id) && holder_of(id.pid).is_none()).collect())
    }
}

impl Targets {
    fn find(&self, programs: &Programs<'_>, step: impl Fn()) -> io::Result<Vec<ProcessId>> {
        let own = Vec::from_iter(proc::ancestry(std::process::id()));
        let protection = |stat: &proc::Stat| match stat.id.pid {
            1 => Some("it is the init process"),
            pid if programs.is_holdfast(pid) => Some("it is part of Holdfast"),
            pid if programs.of(pid).is_some_and(|it| programs.is_qemu(&it)) => {
                Some("it is a virtual machine")
            }
            _ if own.iter().any(|it| it.id == stat.id)
                || own.first().is_some_and(|it| it.session == stat.session) =>
            {
                Some("it belongs to your own session; log in anew")
            }
            _ => None,
        };
        let (mut children, mut waiting) = (BTreeMap::<u32, Vec<proc::Stat>>::new(), Vec::new());
        for stat in proc::pids().filter_map(proc::stat) {
            step();
            if !self.includes(programs, stat.id) {
                children.entry(stat.parent).or_default().push(stat);
            } else if let Some(why) = protection(&stat) {
                return Err(io::Error::other(format!(
                    "process {} ({}) must keep running: {why}",
                    stat.id.pid, stat.name
                )));
            } else {
                waiting.push(stat.id);
            }
        }
        let mut found = Vec::new();
        while let Some(id) = waiting.pop() {
            let own_children = children.remove(&id.pid).into_iter().flatten();
            waiting.extend(own_children.filter(|child| protection(child).is_none()).map(|child| child.id));
            found.push(id);
        }
        found.sort_unstable();
        Ok(found)
    }

    fn includes(&self, programs: &Programs<'_>, id: ProcessId) -> bool {
        let runs_it = || {
            let program = programs.of(id.pid)?;
            let script = || program.is_interpreter().then(|| programs.script(&program)).flatten();
            let is_named = self.paths.contains(&program.path)
                || !self.paths.is_empty() && script().is_some_and(|it| self.paths.contains(&it));
            Some(
                (is_named || self.programs.contains(&program.file))
                    && [Some(0), proc::user(id.pid)].contains(&Some(self.owner)),
            )
        };
        self.processes.contains(&id) || runs_it() == Some(true)
    }
}
