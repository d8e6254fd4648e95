//! Facts, which the grammars extract from files, and findings, which are the facts that nothing explains.

use crate::{Acceptance, Actor, Author};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;
use holdfast_alarm::{
    Code, GuardFinding, GuardSummary, Login, MAX_GUARD_FINDINGS, MAX_UNLISTED_FINDINGS, Severity,
};
use holdfast_types::UnixSeconds;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

const FINGERPRINT_BYTES: usize = 16;
const ID_CHARS: usize = 8;
/// Maximum number of one file's findings in a summary, so that a long file does not hide the others.
const MAX_SUMMARISED_PER_PATH: usize = 4;

/// The type of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FindingCode {
    /// The file has NUL bytes, or has lost its content.
    FileDamaged,
    /// The program that reads the file rejects it.
    FileInvalid,
    /// Two programs wrote the file at once.
    WritersCollide,
    /// A program starts by itself.
    AutostartUnexplained,
    /// Somebody can log in, or gains rights.
    AccessUnexplained,
    /// A program or a library is not as its package shipped it.
    ProgramChanged,
    /// The package database has changed without a new version of the package.
    PackageDatabaseChanged,
    /// A scheduled job raised or lowered a network interface.
    LinkChanged,
    /// A password was accepted after many wrong ones from the same address.
    LoginAfterFailures,
    /// A program runs that no package explains.
    ProcessUnexplained,
    /// A program that no package explains takes orders from the network.
    ListenerUnexplained,
    /// The host sends very many packets.
    OutboundFlood,
    /// The guard has missed changes, or cannot write its journal.
    EventsLost,
    /// sshd lets root log in with a password.
    RootPasswordLogin,
    /// A password is empty or easy to guess.
    PasswordWeak,
    /// A service for the cluster's own use listens on a public address.
    PortPublic,
}

impl FindingCode {
    /// Returns true if a fact with this code means that its file is damaged.
    pub const fn is_damage(self) -> bool {
        matches!(self.alarm(), Code::HostFileDamaged)
    }

    /// Returns false for a finding about the guard itself. Its acceptance might never reach a witness.
    pub const fn can_be_accepted(self) -> bool {
        !matches!(self.alarm(), Code::GuardSilent)
    }

    const fn alarm(self) -> Code {
        match self {
            Self::FileDamaged | Self::FileInvalid | Self::WritersCollide => Code::HostFileDamaged,
            Self::AutostartUnexplained
            | Self::AccessUnexplained
            | Self::ProgramChanged
            | Self::PackageDatabaseChanged
            | Self::LinkChanged => Code::HostChanged,
            Self::LoginAfterFailures
            | Self::ProcessUnexplained
            | Self::ListenerUnexplained
            | Self::OutboundFlood => Code::HostSuspicious,
            Self::EventsLost => Code::GuardSilent,
            Self::RootPasswordLogin | Self::PasswordWeak | Self::PortPublic => Code::HostExposed,
        }
    }
}

/// The urgency of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Level {
    /// The fact does no harm now, but the guard does not restore a version that has the fact.
    Note,
    Warning,
    Critical,
}

impl core::fmt::Display for Level {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(match self {
            Level::Note => "note",
            Level::Warning => "warning",
            Level::Critical => "critical",
        })
    }
}

/// The identity of a fact, in hexadecimal. It is the same on every host, and does not depend on the line number.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Fingerprint(String);

impl Fingerprint {
    pub fn of(parts: &[&[u8]]) -> Fingerprint {
        let mut hash = Sha256::new();
        for part in parts {
            hash.update((part.len() as u64).to_le_bytes());
            hash.update(part);
        }
        Fingerprint(hash.finalize()[..FINGERPRINT_BYTES].iter().map(|byte| format!("{byte:02x}")).collect())
    }

    pub(crate) fn of_all(parts: &[Fingerprint]) -> Fingerprint {
        Fingerprint::of(&Vec::from_iter(parts.iter().map(|part| part.0.as_bytes())))
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }

    pub(crate) fn is_well_formed(&self) -> bool {
        self.0.len() == 2 * FINGERPRINT_BYTES && self.0.bytes().all(|byte| byte.is_ascii_hexdigit())
    }

    /// Returns the short form that people type. An acceptance covers the whole fingerprint.
    pub fn id(&self) -> &str {
        self.0.get(..ID_CHARS).unwrap_or(&self.0)
    }
}

/// A file's damage, or one of its effects: what runs as whom, what is loaded, or who gains access.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fact {
    pub code: FindingCode,
    pub fingerprint: Fingerprint,
    /// The level of the finding, if nothing explains the fact.
    pub level: Level,
    /// Line number, starting at 1.
    pub line: Option<u64>,
    /// True if the rest of the file keeps its meaning without this line.
    pub stands_alone: bool,
    /// A description of the fact. It is sent to other hosts, so it must hold no secret.
    pub text: String,
    /// The line as it is written. It never leaves the host.
    pub quote: Option<String>,
    /// The paths of the files that the effect runs or reads, except for the system's own programs.
    pub programs: Vec<String>,
    /// True if a package's template has the same effect, or if every host has it.
    pub is_stock: bool,
    /// The way to end the finding, if that is not a restore.
    pub remedy: Option<String>,
    /// True if the effect is code that root runs. For a file that only another effect runs, that effect decides.
    #[serde(default)]
    pub is_run_by_root: bool,
}

impl Fact {
    /// Creates a fact about a whole file.
    pub fn new(code: FindingCode, fingerprint: Fingerprint, level: Level, text: String) -> Fact {
        Fact {
            code,
            fingerprint,
            level,
            line: None,
            stands_alone: false,
            text,
            quote: None,
            programs: Vec::new(),
            is_stock: false,
            remedy: None,
            is_run_by_root: false,
        }
    }
}

/// A fact about the host that no single file's content decides.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// The file that an operator looks at first.
    pub path: String,
    pub fact: Fact,
    pub since: Option<UnixSeconds>,
    /// The processes that cause the condition. Empty if the condition is not about processes.
    pub authors: Vec<Author>,
    /// The ID of the user who can cause the condition at will. Zero is root.
    pub owner: u32,
}

impl Condition {
    /// Creates a condition whose start is unknown. No restore ends it, so it needs a remedy.
    pub fn new(path: &str, fact: Fact, remedy: &str) -> Condition {
        Condition::of(path, Fact { remedy: Some(remedy.into()), ..fact })
    }

    /// Creates a condition from a fact that already contains a remedy.
    pub fn of(path: &str, fact: Fact) -> Condition {
        Condition { path: path.into(), fact, since: None, authors: Vec::new(), owner: 0 }
    }
}

/// A fact that needs an operator's attention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub fact: Fact,
    /// The path as the host sees it.
    pub path: String,
    /// The time when the guard recorded the change. `None` if it has no record.
    pub since: Option<UnixSeconds>,
    /// The processes that made the change. Empty if the guard did not see it happen.
    pub authors: Vec<Author>,
    /// The facts that the finding stands for, if it joins several lines.
    pub(crate) covers: Vec<Fingerprint>,
    /// The number of the file's newest version. Zero if the finding is not about a file.
    pub(crate) version: u32,
    /// The user who owns the file or the process.
    pub owner: u32,
    /// Further evidence, one sentence each.
    pub details: Vec<String>,
    pub advice: String,
}

impl Finding {
    pub fn id(&self) -> &str {
        self.fact.fingerprint.id()
    }

    /// Returns the path with the line number, if there is one.
    pub fn place(&self) -> String {
        self.fact.line.map_or(self.path.clone(), |line| format!("{}:{line}", self.path))
    }

    /// Returns one line with the place, the description and the authors. It holds no secret.
    pub fn summary(&self) -> String {
        format!("{}: {}", self.place(), self.description())
    }

    pub(crate) fn description(&self) -> String {
        format!("{}{}", self.fact.text, Author::credits(&self.authors))
    }

    /// Returns the person or the process behind the finding, if all its authors have the same one.
    pub fn actor(&self) -> Option<Actor> {
        let (first, others) = self.authors.split_first()?;
        first.actor().filter(|actor| others.iter().all(|other| other.actor().as_ref() == Some(actor)))
    }

    /// Returns true if the finding stands for this fact of its file.
    pub fn covers(&self, fact: &Fact) -> bool {
        self.fact.fingerprint == fact.fingerprint || self.covers.contains(&fact.fingerprint)
    }

    /// Returns true if the finding is about code that root runs.
    pub(crate) fn is_code_of_root(&self) -> bool {
        self.fact.is_run_by_root && self.fact.level > Level::Note && !self.fact.code.is_damage()
    }

    /// Returns true for a process or a file in /run. Services make those all the time, and a reboot ends both.
    pub(crate) fn is_passing(&self) -> bool {
        self.path.starts_with("/run/")
            || matches!(self.fact.code, FindingCode::ProcessUnexplained | FindingCode::ListenerUnexplained)
    }

    pub(crate) fn login(&self) -> Option<Login> {
        if let Some(Actor::Login(login)) = self.actor() { Some(login) } else { None }
    }

    /// Returns an operator's statement that this finding is intended. It makes the author known only if the finding is
    /// lasting code of root, because anything less does not show that the author may manage the host.
    pub fn acceptance(&self, at: UnixSeconds, reason: String) -> Acceptance {
        let vouches = self.is_code_of_root() && !self.is_passing();
        Acceptance {
            at,
            path: self.path.clone(),
            text: self.fact.text.clone(),
            reason,
            is_critical: self.fact.level == Level::Critical,
            version: self.version,
            covers: self.covers.clone(),
            login: self.login().filter(|_| vouches),
            service: self.actor().filter(|_| vouches).and_then(|_| self.authors.first()?.service().cloned()),
            approval: None,
        }
    }
}

/// Returns the findings that are more severe than a note, in the form that the cluster stores.
///
/// The most severe and newest findings are listed in full, up to a limit per path and in total. The others are `unlisted`:
/// only their IDs are kept.
pub fn summarise(findings: &[Finding], not_checked: Vec<String>) -> GuardSummary {
    let mut open = Vec::from_iter(findings.iter().filter(|finding| finding.fact.level > Level::Note));
    open.sort_by_key(|finding| Reverse((finding.fact.level, finding.since)));

    let mut summary =
        GuardSummary { is_running: true, total: open.len() as u32, not_checked, ..GuardSummary::default() };
    let mut per_path = BTreeMap::new();
    let mut unlisted = Vec::new();
    for finding in open {
        let of_path = per_path.entry(&finding.path).and_modify(|count| *count += 1).or_insert(1);
        if *of_path > MAX_SUMMARISED_PER_PATH || summary.findings.len() == MAX_GUARD_FINDINGS {
            unlisted.push(finding);
            continue;
        }

        summary.findings.push(GuardFinding {
            id: finding.id().into(),
            alarm: finding.fact.code.alarm(),
            severity: if finding.fact.level == Level::Critical {
                Severity::Critical
            } else {
                Severity::Warning
            },
            text: finding.summary(),
            advice: finding.advice.clone(),
            since: finding.since,
        });
    }

    // If there are too many IDs, keep the most severe. Within a level, keep the oldest, which may already have an alarm.
    unlisted.sort_by_key(|finding| (Reverse(finding.fact.level), finding.since));
    summary.unlisted =
        unlisted.iter().take(MAX_UNLISTED_FINDINGS).map(|finding| finding.id().into()).collect();
    summary
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(level: Level, since: u64) -> Finding {
        let fingerprint = Fingerprint::of(&[&since.to_le_bytes()]);
        Finding {
            fact: Fact::new(FindingCode::FileInvalid, fingerprint, level, String::new()),
            path: "/etc/crontab".into(),
            since: Some(UnixSeconds(since)),
            authors: Vec::new(),
            covers: Vec::new(),
            version: 0,
            owner: 0,
            details: Vec::new(),
            advice: String::new(),
        }
    }

    #[test]
    fn a_flood_of_warnings_pushes_out_neither_a_critical_finding_nor_the_oldest_warning() {
        let critical = (0..10).map(|since| finding(Level::Critical, since));
        let warnings = (10..1000).map(|since| finding(Level::Warning, since));
        let findings = Vec::from_iter(critical.chain(warnings));

        let summary = summarise(&findings, Vec::new());

        let listed = summary.findings.iter().map(|finding| finding.id.as_str());
        let ids = Vec::from_iter(listed.chain(summary.unlisted.iter().map(String::as_str)));
        assert!(findings[..=10].iter().all(|finding| ids.contains(&finding.id())));
        assert_eq!(summary.unlisted.len(), MAX_UNLISTED_FINDINGS);
    }
}
