//! Groups findings by the person or the process behind them, and ranks them by that author (docs/design/guard.md#strangers).
//!
//! A stranger is an author whom no approval expected, and of whom this host has accepted neither approved work nor code
//! of root.

use crate::{Acceptance, Accepted, Author, ExaminedFile, Finding, FindingCode, Level, Process};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::vec::Vec;
use core::fmt;
use holdfast_alarm::Login;

/// Time within which an author's new access and new code count as one intrusion.
const ONE_DEED_SECONDS: u64 = 3600;

/// The person or the process behind a finding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Actor {
    /// A person. All connections of one account with one key from one address count as one.
    Login(Login),
    /// The first process of a service, of a scheduled job, or of a login about which nothing is known.
    Process(Process),
}

impl Actor {
    /// Returns true if both actors may be the same person. Two logins from one address may be, because an intruder
    /// returns with the key that they planted.
    fn may_be(&self, other: &Actor) -> bool {
        self == other || matches!((self, other), (Actor::Login(a), Actor::Login(b)) if a.address == b.address)
    }
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Actor::Login(login) => write!(f, "the login of {login}"),
            Actor::Process(Process { name, pid, .. }) => write!(f, "{name} (process {pid}) and its children"),
        }
    }
}

/// Groups findings by their actors. The stories keep the order of their first findings, and each story is in the order
/// of time. The findings without an actor are one group, which keeps its order.
pub fn stories(findings: &[Finding]) -> Vec<(Option<Actor>, Vec<&Finding>)> {
    let mut stories: Vec<(Option<Actor>, Vec<&Finding>)> = Vec::new();
    for (actor, finding) in findings.iter().map(|finding| (finding.actor(), finding)) {
        match stories.iter_mut().find(|(known, _)| *known == actor) {
            Some((_, story)) => story.push(finding),
            None => stories.push((actor, [finding].into())),
        }
    }
    for (_, story) in stories.iter_mut().filter(|(actor, _)| actor.is_some()) {
        story.sort_by_key(|finding| finding.since);
    }
    stories
}

/// Returns true unless an approval expected the author, or the host has accepted work of its login or its service. A
/// login is known by its account, key and address, so a login without a key is never known.
pub(crate) fn is_stranger(author: &Author, accepted: &Accepted) -> bool {
    let login = author.login.as_ref().filter(|login| login.key.is_some());
    let service = author.service();
    let is_own_work = |work: &Acceptance| {
        let is_same_login = login.is_some() && login == work.login.as_ref();
        is_same_login || service.zip(work.service.as_ref()).is_some_and(|(a, b)| a.is_like(b))
    };
    // A writer whose lineage is lost is a stranger too, because an intruder can cause that loss.
    let is_unexpected = author.is_approved.map_or(!author.processes.is_empty(), |is_approved| !is_approved);
    is_unexpected && !accepted.values().any(is_own_work)
}

/// Returns the paths of the files that root's jobs, units and hooks run, directly or through other scripts.
fn scripts_of_root<'a>(files: &[&'a ExaminedFile]) -> BTreeSet<&'a str> {
    let with_facts = files.iter().filter(|file| !file.facts.is_empty());
    let facts = BTreeMap::from_iter(with_facts.map(|file| (file.path.as_str(), &file.facts)));
    let mut waiting = Vec::from_iter(facts.values().copied().flatten().filter(|fact| fact.is_run_by_root));
    let mut scripts = BTreeSet::new();
    while let Some(fact) = waiting.pop() {
        let new = fact.programs.iter().filter(|path| scripts.insert(path.as_str()));
        waiting.extend(new.filter_map(|path| facts.get(path.as_str()).copied()).flatten());
    }
    scripts
}

/// Raises findings to critical if they are about code that root runs, and a stranger has brought it.
pub(crate) fn rank_code_of_root(findings: &mut [Finding], files: &[&ExaminedFile], accepted: &Accepted) {
    let scripts = scripts_of_root(files);
    for finding in findings {
        finding.fact.is_run_by_root |= scripts.contains(finding.path.as_str());
        let is_suspect = |author: &&Author| {
            let is_routine = finding.is_passing() && author.entrance().is_empty();
            author.is_approved.is_some() && !is_routine && is_stranger(author, accepted)
        };
        let may_rise = finding.fact.level == Level::Warning && finding.is_code_of_root();
        let Some(stranger) = finding.authors.iter().find(is_suspect).filter(|_| may_rise) else { continue };

        // The guard cannot see for whom a service works, so an approval must not cover it.
        if let Some(Process { name, .. }) = stranger.service() {
            finding.advice += &format!(
                ". No approval covers the service {name}, even if it worked for an approved command. Accepting this \
                 finding makes its later changes on this host warnings"
            );
        }
        finding.fact.level = Level::Critical;
        finding
            .details
            .push("root runs this code, and its author is neither approved nor known on this host".into());
    }
}

/// Raises findings to critical if one stranger has added both a way to log in and code that runs. A deed is a finding's
/// index with its author and time.
pub(crate) fn rank_stories(findings: &mut [Finding], accepted: &Accepted) {
    use FindingCode::{
        AccessUnexplained, AutostartUnexplained, ListenerUnexplained, ProcessUnexplained, ProgramChanged,
    };
    let deeds = |codes: &[FindingCode]| {
        let chosen = findings
            .iter()
            .enumerate()
            .filter(|(_, finding)| finding.fact.level > Level::Note && codes.contains(&finding.fact.code));
        let foreign =
            chosen.filter(|(_, finding)| finding.authors.iter().any(|it| is_stranger(it, accepted)));
        Vec::from_iter(foreign.filter_map(|(index, finding)| Some((index, finding.actor()?, finding.since?))))
    };
    let access = deeds(&[AccessUnexplained]);
    let code = deeds(&[AutostartUnexplained, ProgramChanged, ListenerUnexplained, ProcessUnexplained]);

    // Raise each deed for which the same author has a deed of the other kind at about the same time.
    for (deeds, others, what) in [(&access, &code, "code that runs"), (&code, &access, "a way in")] {
        for (index, actor, since) in deeds {
            let other = others
                .iter()
                .find(|(_, by, then)| by.may_be(actor) && then.0.abs_diff(since.0) <= ONE_DEED_SECONDS);
            if let Some((other, ..)) = other {
                let detail = format!("the same author also added {what}, in {}", findings[*other].path);
                findings[*index].fact.level = Level::Critical;
                findings[*index].details.push(detail);
            }
        }
    }
}
