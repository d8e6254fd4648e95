//! Chooses the files, lines and processes that a quarantine takes.
//!
//! An ordinary user chooses the paths that their own jobs and links name. A plan therefore takes only that user's files
//! and processes, and never anything that a package has shipped or that was accepted.

use super::files::{Edit, FileStep};
use super::holder_of;
use crate::activity::Suspect;
use crate::activity::programs::{FileId, Programs, file_id};
use crate::facts::{lines_of, without_lines};
use crate::host::Host;
use crate::path::HostPath;
use crate::places::{Names, is_required};
use crate::proc::{self, ProcessId};
use crate::tree::TIMEOUT;
use holdfast_guard_core::{ExaminedFile, Fact, Finding, FindingCode, Level, Origin, Source};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::iter::successors;

/// Maximum length of a chain of scripts that is searched for a script of an ordinary user.
const MAX_CHAIN: usize = 32;

/// The description of the processes to freeze. Their descendants are frozen with them.
///
/// Each program has its controller: the ordinary user who has chosen it, or else root. Only root's choice applies to the
/// processes of other users.
#[derive(Clone, Debug, Default)]
struct Targets {
    processes: BTreeSet<ProcessId>,
    /// The programs of these processes, which further processes may run.
    programs: BTreeMap<FileId, u32>,
    /// Programs and scripts by their paths.
    paths: BTreeMap<HostPath, u32>,
    accepted: BTreeSet<ProcessId>,
}

/// The steps that a quarantine will take.
pub struct Plan {
    finding: Finding,
    files: Vec<FileStep>,
    targets: Targets,
}

/// A builder that collects the steps of a plan.
struct Planner<'a> {
    host: &'a Host,
    findings: &'a [Finding],
    plan: Plan,
}

fn refusal<T>(why: String) -> io::Result<T> {
    Err(io::Error::other(why))
}

/// Fails if the folder of a path cannot be changed safely.
fn check_folder(host: &Host, path: &HostPath) -> io::Result<()> {
    let folder = path.split().0;
    host.tree().change(move |root| root.real_folder(&folder).map(drop))
}

impl Plan {
    /// Plans the quarantine of one of `findings`. An error says why there can be none.
    pub fn new(host: &Host, findings: &[Finding], finding: &Finding) -> io::Result<Plan> {
        let plan = Plan { finding: finding.clone(), files: Vec::new(), targets: Targets::default() };
        let mut planner = Planner { host, findings, plan };
        let path = HostPath::new(&finding.path);
        let accepted = host.activity().suspects().iter().filter(|it| planner.is_accepted(&it.condition.fact));
        planner.plan.targets.accepted = accepted.flat_map(|suspect| suspect.processes.clone()).collect();
        match finding.fact.code {
            FindingCode::ProcessUnexplained | FindingCode::ListenerUnexplained => planner.add_process()?,
            FindingCode::AutostartUnexplained | FindingCode::ProgramChanged => planner.add_file(&path)?,
            FindingCode::AccessUnexplained if has_keys(&path) || path.is_within_any(&["/etc/sudoers.d"]) => {
                planner.add_file(&path)?
            }
            _ => refusal(format!("it has no process, job or key of its own; {}", finding.advice))?,
        }
        Ok(planner.plan)
    }

    pub fn finding(&self) -> &Finding {
        &self.finding
    }

    pub fn files(&self) -> &[FileStep] {
        &self.files
    }

    /// Returns the processes that are still to be frozen, apart from `frozen`. Fails if one of them must keep running.
    pub fn find_processes(&self, host: &Host, frozen: &[ProcessId]) -> io::Result<Vec<ProcessId>> {
        if !host.is_live() {
            return Ok(Vec::new());
        }
        let request = host.activity_request();
        let mut targets = self.targets.clone();
        targets.processes.extend(frozen);
        let mut job =
            host.tree().start(move |root| targets.find(&Programs::new(root, &request), || root.step()))?;
        let found = job.finish(TIMEOUT, || {})??;
        Ok(found.into_iter().filter(|id| !frozen.contains(id) && holder_of(id.pid).is_none()).collect())
    }
}

fn has_keys(path: &HostPath) -> bool {
    path.split().1.starts_with("authorized_keys")
}

impl Planner<'_> {
    fn is_accepted(&self, fact: &Fact) -> bool {
        !self.findings.iter().any(|finding| finding.covers(fact))
    }

    /// Returns the ordinary user who can decide what a path holds, or else root.
    fn controller(&self, path: &HostPath) -> u32 {
        let target = self.host.tree().target(path);
        let entries = path.ancestors().chain(target.iter().flat_map(HostPath::ancestors));
        entries.filter_map(|entry| self.host.tree().owner(&entry)).find(|uid| *uid != 0).unwrap_or(0)
    }

    /// Fails unless the quarantine may move a file whose path the user `controller` has chosen.
    fn check_move(&self, path: &HostPath, controller: u32) -> io::Result<()> {
        let uses_it = |fact: &&Fact| fact.programs.iter().any(|program| program == path.as_str());
        let users = self.host.files().flat_map(|(_, file)| &file.facts).filter(uses_it);
        let own = self.host.examined(path).into_iter().flat_map(|file| &file.facts);
        if self.host.database().shipped(path).is_some() || is_required(path) {
            refusal(format!("the host needs {path}; restore it, or reinstall its package"))
        } else if own.chain(users).any(|fact| self.is_accepted(fact)) {
            refusal(format!("{path}, a part of it, or a job that runs it is accepted"))
        } else if self.host.tree().owner(path).is_none_or(|owner| ![0, owner].contains(&controller)) {
            refusal(format!(
                "only a file of user {controller} names {path}, which is not theirs; quarantine that file's finding"
            ))
        } else {
            check_folder(self.host, path)
        }
    }

    fn add_move(&mut self, path: &HostPath) {
        self.plan.files.push(FileStep { path: path.to_string(), edit: None });
    }

    /// Plans the quarantine of a finding about a process: freeze its processes, and move their program files where that is
    /// allowed. An interpreter, and any program that an accepted process runs too, stays in place.
    fn add_process(&mut self) -> io::Result<()> {
        let host = self.host;
        let controller = self.plan.finding.owner;
        if self.plan.finding.fact.level == Level::Note {
            return refusal("it is in quarantine already".into());
        }

        let is_covered = |suspect: &&Suspect| self.plan.finding.covers(&suspect.condition.fact);
        let Some(suspect) = host.activity().suspects().iter().find(is_covered) else { return Ok(()) };
        self.plan.targets.processes.clone_from(&suspect.processes);
        if suspect.origin == Origin::Interpreter {
            return Ok(());
        }

        // Collect the programs of all processes, because one finding covers the copies of a program under other names.
        let request = host.activity_request();
        let lists = [suspect.processes.clone(), self.plan.targets.accepted.clone()];
        let mut job = host.tree().start(move |root| {
            let programs = Programs::new(root, &request);
            lists.map(|ids| {
                BTreeSet::from_iter(
                    ids.iter()
                        .filter_map(|id| programs.of(id.pid))
                        .map(|program| (program.path, program.file)),
                )
            })
        })?;
        let [suspected, accepted] = job.finish(TIMEOUT, || {})?;

        for (path, file) in suspected.difference(&accepted) {
            if host.tree().metadata(path)?.is_some_and(|about| file_id(&about) == *file) {
                if self.check_move(path, controller).is_err() {
                    continue;
                }
                self.add_move(path);
            } else if !matches!(suspect.origin, Origin::Deleted | Origin::Memory) {
                // It may be a packaged program under another name.
                continue;
            }
            self.plan.targets.programs.insert(*file, controller);
        }
        Ok(())
    }

    /// Plans the quarantine of a file: take out the lines that the finding covers, or else move the whole file. It also
    /// targets the programs that belong to the file.
    fn add_file(&mut self, path: &HostPath) -> io::Result<()> {
        let host = self.host;
        let finding = self.plan.finding.clone();
        let (Some(file), Some(examined)) = (host.tree().read(path)?, host.examined(path)) else {
            return refusal(format!("{path} does not exist"));
        };

        // Follow the chain of files that run this one. `chosen_by` is the last ordinary user who controls one of them, or
        // else root (0).
        let naming = successors(host.run_by(path), |by| host.run_by(by)).take(MAX_CHAIN);
        let chosen_by = naming.map(|by| self.controller(by)).filter(|uid| *uid != 0).last().unwrap_or(0);

        let (covered, others): (Vec<_>, Vec<_>) =
            examined.facts.iter().partition(|fact| finding.covers(fact));
        let lines = covered
            .iter()
            .map(|fact| fact.line)
            .collect::<Option<Vec<u64>>>()
            .filter(|lines| !lines.is_empty());

        // `lines` is `None` unless each covered fact has a line. `target` is set if the file is a link.
        match (lines, &file.target, &file.content) {
            (_, None, _) if examined.file.as_ref() != Some(&file.state) => {
                refusal(format!("{path} has just changed; check again"))?
            }
            (Some(_), Some(target), _) if others.iter().any(|fact| fact.line.is_some()) => {
                refusal(format!("{path} is a link to {target}, which has other lines too; edit that file"))?
            }
            (Some(lines), None, Some(content)) => {
                check_folder(host, path)?;
                let is_on_these_lines = |fact: &Fact| fact.line.is_some_and(|line| lines.contains(&line));
                if others.iter().any(|fact| self.is_accepted(fact) && is_on_these_lines(fact)) {
                    return refusal(format!("it shares a line with something that is accepted; edit {path}"));
                }
                let edit = match covered.iter().all(|fact| fact.stands_alone) {
                    true => Some(Edit::new(content, lines)),
                    false => self.edit_of_dependent_lines(examined, content, lines, chosen_by)?,
                };
                self.plan.files.push(FileStep { path: path.to_string(), edit });
            }
            _ => {
                self.check_move(path, chosen_by)?;
                self.add_move(path);
                self.plan.targets.paths.insert(path.clone(), chosen_by);
            }
        }

        self.add_programs(path, if chosen_by == 0 { self.controller(path) } else { chosen_by });
        Ok(())
    }

    /// Chooses how to remove lines from a file whose other lines may depend on them. Returns `None` to move the whole
    /// file. An edit must result in an earlier version, because the meaning of any other remainder is unknown.
    fn edit_of_dependent_lines(
        &self,
        file: &ExaminedFile,
        content: &[u8],
        lines: Vec<u64>,
        controller: u32,
    ) -> io::Result<Option<Edit>> {
        let path = HostPath::new(&file.path);
        let versions = file.history.versions();
        let is_unit = self.host.homes().place(&path).is_some_and(|place| place.names == Names::Units);
        let rest = Vec::from_iter(lines_of(&without_lines(content, &lines)));
        let edit = Edit::new(content, lines);
        let whole = || versions.iter().filter(|version| version.is_whole());

        // The guard may have recorded a drop-in between its empty `ExecStart=` and the new one.
        let lacks_command = is_unit
            && rest
                .iter()
                .rfind(|line| line.text.starts_with("ExecStart="))
                .is_some_and(|line| line.text.ends_with('='));
        let restores_earlier_version =
            whole().flat_map(|version| &version.file).any(|earlier| earlier.sha256 == edit.after);
        if restores_earlier_version && !lacks_command {
            return Ok(Some(edit));
        }

        // A file that had another content before may hold the operator's own settings.
        let came_as_a_whole =
            whole().filter(|version| version.file.is_some()).all(|version| version.file == file.file)
                && (is_unit || versions.first().is_some_and(|first| first.source == Source::Changed));
        let may_move_file =
            (came_as_a_whole || rest.is_empty()) && self.check_move(&path, controller).is_ok();
        if may_move_file {
            return Ok(None);
        }
        refusal(format!(
            "the rest of {path} may mean something else without these lines; edit the file, or see `holdfast guard restore`"
        ))
    }

    /// Adds the unexplained scripts and programs that the finding's file runs, and those that they run.
    fn add_programs(&mut self, first: &HostPath, controller: u32) {
        let named = |finding: &Finding, by| {
            Vec::from_iter(finding.fact.programs.iter().map(|it| (HostPath::new(it), by)))
        };
        let mut waiting = named(&self.plan.finding, controller);
        let mut seen = BTreeSet::from([first.clone()]);

        while let Some((program, controller)) = waiting.pop() {
            let is_about_program = |finding: &&Finding| {
                finding.path == program.as_str() && finding.fact.code == FindingCode::AutostartUnexplained
            };
            let open = self.findings.iter().filter(is_about_program).find(|it| it.fact.line.is_none());
            match open
                .filter(|_| seen.insert(program.clone()) && self.check_move(&program, controller).is_ok())
            {
                Some(open) => {
                    self.add_move(&program);
                    waiting.extend(named(
                        open,
                        if controller == 0 { self.controller(&program) } else { controller },
                    ));
                }
                // A program may delete itself once it runs.
                None if self.host.tree().metadata(&program).is_ok_and(|about| about.is_none()) => {}
                None => continue,
            }
            self.plan.targets.paths.insert(program, controller);
        }
    }
}

impl Targets {
    /// Returns the processes to freeze: the targets and their descendants. Refuses if a target must keep running. `step`
    /// is called for each process, as a sign of progress.
    fn find(&self, programs: &Programs<'_>, step: impl Fn()) -> io::Result<Vec<ProcessId>> {
        let own_ancestry = Vec::from_iter(proc::ancestry(std::process::id()));
        let protection = |stat: &proc::Stat| match stat.id.pid {
            1 => Some("it is the init process"),
            pid if programs.is_holdfast(pid) => Some("it is part of Holdfast"),
            pid if programs.of(pid).is_some_and(|it| programs.is_qemu(&it)) => {
                Some("it is a virtual machine")
            }
            _ if own_ancestry.iter().any(|it| it.id == stat.id)
                || own_ancestry.first().is_some_and(|it| it.session == stat.session) =>
            {
                Some("it belongs to your own session; log in anew")
            }
            _ => None,
        };

        let mut children = BTreeMap::<u32, Vec<proc::Stat>>::new();
        let mut waiting = Vec::new();
        for stat in proc::pids().filter_map(proc::stat).filter(|stat| !self.accepted.contains(&stat.id)) {
            step();
            if !self.includes(programs, stat.id) {
                children.entry(stat.parent).or_default().push(stat);
            } else if let Some(why) = protection(&stat) {
                return refusal(format!("process {} ({}) must keep running: {why}", stat.id.pid, stat.name));
            } else {
                waiting.push(stat.id);
            }
        }

        // Add the descendants of the chosen processes, except for those that must keep running.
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
        let controller = || {
            let program = programs.of(id.pid)?;
            let script =
                || (program.is_interpreter() && !self.paths.is_empty()).then(|| programs.script(&program))?;
            self.programs
                .get(&program.file)
                .or(self.paths.get(&program.path))
                .or_else(|| self.paths.get(&script()?))
        };
        self.processes.contains(&id)
            || controller().is_some_and(|user| *user == 0 || proc::user(id.pid) == Some(*user))
    }
}
