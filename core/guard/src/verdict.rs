//! Decides which facts are findings, and which version of a file is good.
//!
//! The first rule that applies decides:
//!
//! 1. An operator has accepted the fact: silent. Accepted damage is a finding again if the file was whole in between.
//!    So is access or approved work that was removed and has come back.
//! 2. The fact is damage: a finding, unless the package manager has removed the file.
//! 3. The file equals its package's checksum: silent.
//! 4. A packaged version or template of the file had the same effect, or the package manager was seen to add it: silent.
//! 5. Otherwise a finding. It is critical if the job has changed the host, if its author logged in after a burst of
//!    failures, or if a stranger has added code that root runs, or both access and code.

use crate::repair::is_empty;
use crate::story::{rank_code_of_root, rank_stories};
use crate::{
    Author, Condition, Fact, FileHistory, FileState, Finding, FindingCode, Fingerprint, Level, LinkChange,
    LinkLog, Process, Source, Version, Window, approval_key,
};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;
use holdfast_alarm::Login;
use holdfast_types::UnixSeconds;
use serde::{Deserialize, Serialize};

/// Maximum number of details of one finding.
const MAX_DETAILS: usize = 8;
/// Time after its last repetition at which a job's change of an interface stops being a finding.
const LINK_FINDING_SECONDS: u64 = 24 * 3600;
/// Time after a suspicious login within which the changes of ssh sessions are critical.
const SESSION_SECONDS: u64 = 24 * 3600;

/// An operator's statement that a fact is intended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acceptance {
    pub at: UnixSeconds,
    pub path: String,
    /// The description of the finding.
    pub text: String,
    pub reason: String,
    /// True if the finding was critical.
    pub(crate) is_critical: bool,
    /// The number of the file's newest version when the finding was accepted.
    pub(crate) version: u32,
    /// The facts of a finding that joins several lines.
    pub(crate) covers: Vec<Fingerprint>,
    /// The login that made the change, if this acceptance makes it known.
    pub(crate) login: Option<Login>,
    /// The first process of the service that made the change, if this acceptance makes it known.
    #[serde(default)]
    pub(crate) service: Option<Process>,
    /// The key of the approval under which the guard has accepted the finding by itself.
    pub approval: Option<Fingerprint>,
}

impl Acceptance {
    pub fn describe(&self, fact: &Fingerprint) -> String {
        let under =
            String::from_iter(self.approval.iter().map(|key| format!(" under the approval {}", key.id())));
        format!("accepted {} ({}){under}: {}", fact.id(), self.text, self.reason)
    }
}

/// All acceptances of a host.
pub type Accepted = BTreeMap<Fingerprint, Acceptance>;

/// Everything that is known about one path.
#[derive(Clone, Debug, Default)]
pub struct ExaminedFile {
    pub path: String,
    /// The present state. `None` if the file does not exist.
    pub file: Option<FileState>,
    /// The file's damage and its effects. Call [`ExaminedFile::drop_explained`] before the judge reads them.
    pub facts: Vec<Fact>,
    /// The checksum that the package database has for the path.
    pub package_md5: Option<String>,
    pub history: FileHistory,
}

impl ExaminedFile {
    /// Drops the effects that a package explains, which are nearly all. The caller must first record them in the history.
    pub fn drop_explained(&mut self) {
        let md5 = self.file.as_ref().and_then(|state| state.md5.as_ref());
        let is_packaged = md5.is_some() && md5 == self.package_md5.as_ref();
        let mut facts = core::mem::take(&mut self.facts);
        facts.retain(|fact| {
            let is_shipped = is_packaged && fact.code != FindingCode::ProgramChanged;
            fact.code.is_damage() || !(is_shipped || fact.is_stock || self.was_shipped(&fact.fingerprint))
        });
        facts.shrink_to_fit();
        self.facts = facts;
    }

    fn is_packaged(&self, version: &Version) -> bool {
        version.is_packaged || version.has_md5(self.package_md5.as_deref())
    }

    /// Returns true if a package has given the file this effect at some time. A checksum says nothing about modes.
    fn was_shipped(&self, fact: &Fingerprint) -> bool {
        let is_content = |code: &FindingCode| *code != FindingCode::ProgramChanged;
        let has_it =
            |version: &Version| self.is_packaged(version) && version.facts.get(fact).is_some_and(is_content);
        self.history.has_stock(fact) || self.history.versions().iter().any(has_it)
    }
}

/// The rules, with the knowledge about a host that is not part of a file.
#[derive(Clone, Copy, Debug)]
pub struct Judge<'a> {
    pub now: UnixSeconds,
    pub accepted: &'a Accepted,
    pub links: &'a LinkLog,
    pub conditions: &'a [Condition],
}

impl Judge<'_> {
    /// Returns the findings of a host, the most severe first.
    pub fn findings(&self, files: &[&ExaminedFile]) -> Vec<Finding> {
        let mut findings = self.single_findings(files);
        rank_stories(&mut findings, self.accepted);
        rank_code_of_root(&mut findings, files, self.accepted);
        findings.sort_by_key(|finding| Reverse(finding.fact.level));
        findings
    }

    /// Returns the acceptances for the changes of files that an approval covers, each with its finding's fingerprint and
    /// the version that brought it. Damage and critical findings stay open. The `windows` must be in force.
    pub fn approved<'a>(
        &self,
        files: &[&'a ExaminedFile],
        windows: &[Window<'_>],
    ) -> Vec<(Fingerprint, Acceptance, &'a Version)> {
        let acceptance = |finding: Finding| {
            let file = files.iter().find(|file| file.path == finding.path)?;
            let facts = Vec::from_iter(finding.covers.iter().chain([&finding.fact.fingerprint]));
            let origin = file.history.origin(facts[0])?;
            let Window { approval, .. } = windows.iter().find(|window| {
                self.is_work_of(window, file, origin, &facts) && !self.is_foreign_copy(window, files, origin)
            })?;
            let acceptance = finding.acceptance(self.now, approval.reason.clone());
            // Only root can give an approval, so any approved work makes its login known. But the approval of one
            // command says nothing about the other work of the service that has started it.
            let login = finding.login();
            Some((
                finding.fact.fingerprint,
                Acceptance { approval: Some(approval_key(approval)), login, service: None, ..acceptance },
                origin,
            ))
        };
        let is_routine = |it: &Finding| it.fact.level < Level::Critical && !it.fact.code.is_damage();
        self.single_findings(files).into_iter().filter(is_routine).filter_map(acceptance).collect()
    }

    /// Returns true if only the approved author is responsible for `facts`, which the version `origin` has introduced.
    fn is_work_of(
        &self,
        window: &Window<'_>,
        file: &ExaminedFile,
        origin: &Version,
        facts: &[&Fingerprint],
    ) -> bool {
        let is_covered = |version: &Version| window.covers_version(version);
        let was_open = |version: &Version, fact: &Fingerprint| self.was_open(file, version, fact);
        let earlier =
            || file.history.versions().iter().rev().filter(|version| version.number < origin.number);
        // The approved work may only have disabled and enabled a job that a stranger had added.
        let is_revived = earlier().any(|it| !is_covered(it) && facts.iter().any(|fact| was_open(it, fact)));
        // An edited script is a new effect as a whole, although it may still hold lines that a stranger had added.
        let has_vanished_effect =
            |it: &Version| it.facts.keys().any(|fact| !origin.facts.contains_key(fact) && was_open(it, fact));
        let last_foreign = earlier().find(|it| !is_covered(it) && (it.is_whole() || has_vanished_effect(it)));
        is_covered(origin) && !is_revived && !last_foreign.is_some_and(has_vanished_effect)
    }

    /// Returns true if a version has the content of a stranger's open change, as after a rename or a copy.
    fn is_foreign_copy(&self, window: &Window<'_>, files: &[&ExaminedFile], copy: &Version) -> bool {
        let is_same = |it: &&Version| {
            it.file.as_ref().zip(copy.file.as_ref()).is_some_and(|(a, b)| a.sha256 == b.sha256)
        };
        files.iter().any(|file| {
            let mut foreign =
                file.history.versions().iter().filter(is_same).filter(|it| !window.covers_version(it));
            foreign.any(|version| version.facts.keys().any(|fact| self.was_open(file, version, fact)))
        })
    }

    /// Returns true if a version had this effect, and neither a package nor an acceptance explains it there.
    fn was_open(&self, file: &ExaminedFile, version: &Version, fact: &Fingerprint) -> bool {
        let was_valid =
            |it: &Acceptance| file.history.end_of(fact, it.version).is_none_or(|end| version.number < end);
        version.facts.get(fact).is_some_and(|code| !code.is_damage())
            && !file.was_shipped(fact)
            && !self.acceptances(fact).any(was_valid)
    }

    /// Returns the findings of a host, each ranked without regard to its author's other findings.
    fn single_findings(&self, files: &[&ExaminedFile]) -> Vec<Finding> {
        let mut findings: Vec<Finding> = files.iter().flat_map(|file| self.file_findings(file)).collect();
        // Collect the few changes that scheduled jobs have made, so that each finding is compared only with these.
        let changes = files
            .iter()
            .flat_map(|file| file.history.versions().iter().map(|version| (&*file.path, version)));
        let by_jobs =
            changes.flat_map(|(path, version)| version.authors.iter().map(move |author| (path, author)));
        let by_jobs = Vec::from_iter(by_jobs.filter(|(_, author)| !author.job().is_empty()));
        findings.iter_mut().for_each(|finding| self.add_changes_by_job(finding, &by_jobs));
        let conditions = Vec::from_iter(self.condition_findings());
        findings.iter_mut().for_each(|finding| add_login(finding, &conditions));
        findings.extend(conditions.into_iter().chain(self.link_findings()));
        findings
    }

    /// Returns the findings of one file. Lines that one change has added with the same description are one finding.
    fn file_findings(&self, file: &ExaminedFile) -> Vec<Finding> {
        let mut seen = BTreeSet::new();
        let open = file.facts.iter().filter(|fact| {
            seen.insert(&fact.fingerprint) && self.is_open(file, &fact.fingerprint, fact.code)
        });
        let open = open.map(|fact| (fact.clone(), file.history.origin(&fact.fingerprint)));
        let is_removal = |origin: &Version| origin.source == Source::Installed && origin.file.is_none();
        let open = open.filter(|(_, origin)| !origin.is_some_and(is_removal));
        let recorded =
            recorded_facts(file).filter(|(fact, _)| !self.accepted.contains_key(&fact.fingerprint));

        let mut groups: Vec<(Vec<Fact>, Option<&Version>)> = Vec::new();
        for (fact, origin) in open.chain(recorded) {
            let key = (&fact.text, fact.level, origin.map(|origin| origin.number));
            match groups.iter_mut().find(|(facts, version)| {
                (&facts[0].text, facts[0].level, version.map(|version| version.number)) == key
            }) {
                Some((facts, _)) => facts.push(fact),
                None => groups.push(([fact].into(), origin)),
            }
        }

        let can_restore = !groups.is_empty() && self.good_version(file).is_some();
        groups.into_iter().map(|(facts, origin)| Self::finding(file, facts, origin, can_restore)).collect()
    }

    fn acceptances(&self, fact: &Fingerprint) -> impl Iterator<Item = &Acceptance> {
        self.accepted
            .get(fact)
            .into_iter()
            .chain(self.accepted.values().filter(|accepted| accepted.covers.contains(fact)))
    }

    pub(crate) fn is_open(&self, file: &ExaminedFile, fact: &Fingerprint, code: FindingCode) -> bool {
        let has_ended = |accepted: &Acceptance| file.history.end_of(fact, accepted.version).is_some();
        if code.is_damage() {
            return self.accepted.get(fact).is_none_or(has_ended);
        }
        let has_returned = |accepted: &Acceptance| {
            let ends_with_removal = accepted.approval.is_some() || code == FindingCode::AccessUnexplained;
            let is_edit = |origin: &Version| origin.source == Source::Changed;
            ends_with_removal && has_ended(accepted) && file.history.origin(fact).is_some_and(is_edit)
        };
        !file.was_shipped(fact) && self.acceptances(fact).all(has_returned)
    }

    /// Merges one or more facts about a file into one finding. `origin` is the version of the file that introduced them,
    /// and supplies the authors and the time.
    fn finding(
        file: &ExaminedFile,
        mut facts: Vec<Fact>,
        origin: Option<&Version>,
        can_restore: bool,
    ) -> Finding {
        let mut covers = Vec::from_iter(facts.iter().map(|fact| fact.fingerprint.clone()));
        let mut fact = facts.remove(0);
        let mut details = Vec::new();

        // The first fact stands for the finding. `covers` lists the fingerprints only if several facts are merged.
        if facts.is_empty() {
            covers.clear();
        } else {
            fact.fingerprint = Fingerprint::of_all(&covers);
            fact.text = format!("{} ({} lines)", fact.text, covers.len());
            fact.programs.extend(facts.iter().flat_map(|other| other.programs.clone()));
            // An acceptance covers every line, so every line is shown.
            for other in &facts {
                let Some(line) = other.line else { continue };
                let quote = other.quote.as_ref().map(|quote| format!(": {quote}")).unwrap_or_default();
                details.push(format!("also line {line}{quote}"));
            }
        }

        let authors = origin.map(|origin| authors(&file.history, origin, fact.code)).unwrap_or_default();
        let source = origin.map(|origin| origin.source);
        let advice = Self::advice(file, &fact, source, can_restore);

        // The author may only have brought back a stranger's line, for example by undoing a quarantine. So name the
        // first earlier version that had the leading fact.
        if let Some(origin) = origin {
            let leading_fact = covers.first().unwrap_or(&fact.fingerprint);
            let mut earlier_versions =
                file.history.versions().iter().take_while(|earlier| earlier.number < origin.number);
            if let Some(first) = earlier_versions.find(|earlier| earlier.facts.contains_key(leading_fact)) {
                details.push(format!(
                    "version {} had this before{}",
                    first.number,
                    Author::credits(&first.authors)
                ));
            }
        }
        if source == Some(Source::Baseline) {
            details.push("it was there when the guard first looked".into());
        }

        Finding {
            fact,
            path: file.path.clone(),
            since: origin.map(|origin| origin.at),
            authors,
            covers,
            version: file.history.versions().last().map_or(0, |last| last.number),
            owner: file.file.as_ref().map_or(0, |state| state.uid),
            details,
            advice,
        }
    }

    /// Returns the advice for a fact of a file. `source` tells how the version that introduced the fact came about.
    fn advice(file: &ExaminedFile, fact: &Fact, source: Option<Source>, can_restore: bool) -> String {
        let path = quoted(&file.path);
        let accept = format!("`holdfast guard accept {} --reason TEXT`", fact.fingerprint.id());

        match (can_restore, fact.code.is_damage()) {
            _ if fact.remedy.is_some() => remedy(fact),
            (_, true) if matches!(source, Some(Source::Repaired(_))) => {
                format!("see `holdfast guard changes {path} --diff`, and then {accept}")
            }
            (_, true) if source == Some(Source::Unrepaired) => {
                format!(
                    "choose a version from `holdfast guard changes {path} --diff`, and run `holdfast guard restore {path} \
                     --version N`; if the file shall stay as it is, run {accept}"
                )
            }
            (true, true) => format!("run `holdfast guard restore {path}`"),
            (false, true) => {
                "correct the file by hand; the guard has no version of it without a finding".into()
            }
            (true, false) => format!("run `holdfast guard restore {path}`, or if it is intended, {accept}"),
            (false, false) if fact.code == FindingCode::AutostartUnexplained => {
                format!(
                    "if it is yours, run {accept}; otherwise `holdfast guard quarantine {}`",
                    fact.fingerprint.id()
                )
            }
            (false, false) => format!("if it is yours, run {accept}; otherwise undo the change"),
        }
    }

    /// Adds to a job's finding the files and interfaces that the job has changed. Any such change makes it critical.
    fn add_changes_by_job(&self, finding: &mut Finding, writes: &[(&str, &Author)]) {
        let is_by_job =
            |author: &Author| finding.fact.programs.iter().any(|program| author.is_job_of(program));
        let links = self.links.changes().iter().filter(|change| is_by_job(&change.author));
        let writes = writes.iter().filter(|(_, author)| is_by_job(author));
        let writes: BTreeSet<String> =
            writes.map(|(path, author)| format!("wrote {path} ({author})")).collect();
        let deeds = writes.into_iter().chain(links.map(describe)).map(|deed| format!("this job {deed}"));
        let deeds = Vec::from_iter(deeds.take(MAX_DETAILS));
        if !deeds.is_empty() && finding.fact.level > Level::Note {
            finding.fact.level = Level::Critical;
            finding.details.extend(deeds);
        }
    }

    fn condition_findings(&self) -> impl Iterator<Item = Finding> {
        let open = self.conditions.iter().filter(|it| {
            !(it.fact.code.can_be_accepted() && self.accepted.contains_key(&it.fact.fingerprint))
        });
        open.cloned().map(|Condition { path, fact, since, authors, owner }| Finding {
            advice: remedy(&fact),
            fact,
            path,
            since,
            authors,
            covers: Vec::new(),
            version: 0,
            owner,
            details: Vec::new(),
        })
    }

    /// Returns a finding for each interface that a scheduled job has recently raised or lowered. It ends by itself,
    /// because an acceptance would also cover an intruder who returns.
    fn link_findings(&self) -> impl Iterator<Item = Finding> {
        // Keep one change for each job, interface and direction, unless it was accepted.
        let mut by_fact: BTreeMap<Fingerprint, &LinkChange> = BTreeMap::new();
        let is_recent = |change: &&LinkChange| self.now.0 < change.last.0 + LINK_FINDING_SECONDS;
        for change in
            self.links.changes().iter().filter(is_recent).filter(|change| !change.author.job().is_empty())
        {
            let programs = change.author.job().iter().flat_map(|process| [&*process.name, &process.program]);
            let identity = programs.chain([&*change.link, change.verb()]).map(str::as_bytes);
            by_fact.insert(Fingerprint::of(&Vec::from_iter(identity)), change);
        }
        by_fact.retain(|fact, _| !self.accepted.contains_key(fact));

        by_fact.into_iter().map(|(fact, change)| {
            let text = format!("a scheduled job {} the interface {}", change.verb(), change.link);
            let advice = format!(
                "stop the job, and this finding ends a day later; to allow it for good, run \
                 `holdfast guard accept {} --reason TEXT`",
                fact.id()
            );
            Finding {
                fact: Fact::new(FindingCode::LinkChanged, fact, Level::Warning, text),
                path: format!("/sys/class/net/{}", change.link),
                since: Some(change.first),
                authors: [change.author.clone()].into(),
                covers: Vec::new(),
                version: 0,
                owner: 0,
                details: [format!("it {}", describe(change))].into(),
                advice,
            }
        })
    }

    /// Returns the newest whole version without an open finding, apart from the present state. The last valid
    /// version is not good enough, because it may hold an intruder's line.
    pub fn good_version<'a>(&self, file: &'a ExaminedFile) -> Option<&'a Version> {
        let is_good = |version: &&Version| {
            version.is_whole() && !version.facts.iter().any(|(fact, code)| self.is_open(file, fact, *code))
        };
        let mut earlier =
            file.history.versions().iter().rev().skip_while(|version| version.file == file.file);
        // If the newest good version is a removed or empty file, do not look further back. The versions before it were
        // switched off on purpose.
        let good = earlier.find(is_good).filter(|version| version.file != file.file);
        good.filter(|version| version.file.as_ref().is_some_and(|state| state.size > 0 && !state.is_large))
    }

    /// Returns true if the file is missing or empty, or has a finding that a restore would end.
    pub fn needs_restore(&self, file: &ExaminedFile) -> bool {
        let is_notice = |finding: &Finding| {
            file.history.last_repair().is_some_and(|repair| finding.fact.fingerprint == event(file, repair))
        };
        file.file.as_ref().is_none_or(|state| state.size == 0)
            || !self.file_findings(file).iter().all(is_notice)
    }

    /// Returns true if the file is missing or empty, or has a finding about damage.
    pub fn is_damaged(&self, file: &ExaminedFile) -> bool {
        file.file.as_ref().is_none_or(|state| state.size == 0)
            || self.file_findings(file).iter().any(|finding| finding.fact.code.is_damage())
    }
}

/// Returns the writers behind a fact. A shell that only opened the file for its child is left out.
fn authors(history: &FileHistory, origin: &Version, code: FindingCode) -> Vec<Author> {
    let versions = history.moment(origin).take(if code.is_damage() { usize::MAX } else { 1 });
    let mut authors: Vec<Author> = Vec::new();
    for author in versions.flat_map(|version| &version.authors) {
        if !authors.iter().any(|known| known.processes.ends_with(&author.processes)) {
            authors.retain(|known| !author.processes.ends_with(&known.processes));
            authors.push(author.clone());
        }
    }
    // Damage is the work of all writers, but only one of them has added a line.
    if authors.len() > 1 && !code.is_damage() {
        authors.into_iter().map(Author::inferred).collect()
    } else {
        authors
    }
}

fn remedy(fact: &Fact) -> String {
    let remedy = fact.remedy.as_deref().unwrap_or("look for the cause");
    let id = fact.fingerprint.id();
    match fact.code.can_be_accepted() {
        true => format!("{remedy}; if it is intended, run `holdfast guard accept {id} --reason TEXT`"),
        false => remedy.into(),
    }
}

/// Makes a change critical if an ssh session made it after a login that followed a burst of failures.
fn add_login(finding: &mut Finding, conditions: &[Finding]) {
    let is_before = |login: &&Finding| {
        let is_soon = |(login, change): (UnixSeconds, UnixSeconds)| {
            (login.0..login.0 + SESSION_SECONDS).contains(&change.0)
        };
        login.fact.code == FindingCode::LoginAfterFailures
            && login.since.zip(finding.since).is_some_and(is_soon)
    };
    if let Some(login) = conditions.iter().find(is_before)
        && finding.fact.level > Level::Note
        && finding.authors.iter().any(Author::is_remote)
    {
        finding.fact.level = Level::Critical;
        finding.details.push(format!("an ssh session made this change after {}", login.fact.text));
    }
}

/// Returns the facts that only the history shows, each with its version.
fn recorded_facts(file: &ExaminedFile) -> impl Iterator<Item = (Fact, Option<&Version>)> {
    let fact =
        |code, version, text| (Fact::new(code, event(file, version), Level::Warning, text), Some(version));
    let repair = file.history.last_repair().map(|repair| {
        fact(
            FindingCode::FileDamaged,
            repair,
            "the file was damaged at boot, and its last whole version replaced it, without any line that had a finding".into(),
        )
    });

    let present = file.history.versions().last().filter(|last| last.file == file.file);
    let hidden_damage =
        present.filter(|_| !file.facts.iter().any(|fact| fact.code.is_damage())).and_then(|present| {
            let (code, text) = if present.source == Source::Unrepaired && is_empty(file.file.as_ref()) {
                (
                    FindingCode::FileDamaged,
                    "the file was empty after an unclean shutdown, and the guard has left it so",
                )
            } else if present.collided {
                (FindingCode::WritersCollide, "two programs wrote the file at once, so a change may be lost")
            } else {
                return None;
            };
            Some(fact(code, present, text.into()))
        });

    repair.into_iter().chain(hidden_damage)
}

fn event(file: &ExaminedFile, version: &Version) -> Fingerprint {
    Fingerprint::of(&[file.path.as_bytes(), &version.number.to_le_bytes(), &version.at.0.to_le_bytes()])
}

fn describe(change: &LinkChange) -> String {
    let times = if change.count == 1 { "once".into() } else { format!("{} times", change.count) };
    format!("{} {} ({}), {times}", change.verb(), change.link, change.author)
}

/// Quotes a path for a shell, because an intruder chooses the names that the advice repeats.
///
/// The guard's commands read `\xNN`, so the path needs no character that would seem to end the quotes or the command.
fn quoted(path: &str) -> String {
    holdfast_text::shell_word(&path.replace('\'', r"\x27").replace('`', r"\x60")).into()
}
