//! Keeps the runs of the package manager that strangers have started (docs/design/guard.md#strangers).
//!
//! A package explains its own files, whoever has made it. So the run itself is the finding, and one run with a thousand
//! files is one finding.

use crate::story::is_stranger;
use crate::{Accepted, Author, Condition, Fact, FindingCode, Fingerprint, Level};
use alloc::string::ToString;
use alloc::vec::Vec;
use holdfast_types::UnixSeconds;
use serde::{Deserialize, Serialize};

/// Maximum number of runs in the log.
const MAX_RUNS: usize = 50;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Run {
    at: UnixSeconds,
    author: Author,
}

impl Run {
    fn fingerprint(&self) -> Fingerprint {
        let process = self.author.processes.first().map(|it| [it.pid.into(), it.started_ms]);
        let numbers = process.into_iter().flatten().chain([self.at.0]).flat_map(u64::to_le_bytes);
        Fingerprint::of(&[self.author.to_string().as_bytes(), &Vec::from_iter(numbers)])
    }
}

/// The strangers who have written the package database, the oldest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct InstallLog(Vec<Run>);

impl InstallLog {
    /// Judges a process that writes the package database. Returns true if it works for a stranger.
    pub fn record(&mut self, at: UnixSeconds, author: Author, accepted: &Accepted) -> bool {
        if author.is_updater() || !is_stranger(&author, accepted) {
            return false;
        }

        // apt starts dpkg several times, so an actor has at most one open finding.
        let is_open = |run: &Run| !accepted.contains_key(&run.fingerprint());
        if !self.0.iter().any(|run| run.author.actor() == author.actor() && is_open(run)) {
            if self.0.len() >= MAX_RUNS {
                // A flood of runs must not displace the first evidence.
                self.0.remove(self.0.iter().position(|run| !is_open(run)).unwrap_or(MAX_RUNS - 1));
            }
            self.0.push(Run { at, author });
        }
        true
    }

    /// Returns true if this process, or one of its descendants, has made a recorded run.
    pub fn involves(&self, pid: u32) -> bool {
        self.0.iter().any(|run| run.author.descends_from(pid))
    }

    /// Returns a condition for each run. `path` names the package database.
    pub fn conditions<'a>(&'a self, path: &'a str) -> impl Iterator<Item = Condition> + 'a {
        self.0.iter().map(move |run| {
            let text = "packages were installed or changed without an approval".into();
            let fact = Fact::new(FindingCode::PackageDatabaseChanged, run.fingerprint(), Level::Warning, text);
            let remedy = "see which ones with `holdfast guard changes /var/lib/dpkg`, and list their files with `dpkg -L`";
            Condition {
                since: Some(run.at),
                authors: [run.author.clone()].into(),
                ..Condition::new(path, Fact { is_run_by_root: true, ..fact }, remedy)
            }
        })
    }
}
