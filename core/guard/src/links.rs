//! Joins the changes of network interfaces to their authors, and keeps them.
//!
//! The kernel's notification names the interface but no process. A sample in the kernel's code names the process but
//! no interface. At least one sample precedes each notification, and more may follow it. The two are joined by time.

use crate::Author;
use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use holdfast_types::{Duration, RaisedLink, Time, UnixSeconds};
use serde::{Deserialize, Serialize};

/// Time for which further samples of a notification's author are taken to belong to that notification.
const TRAILING_TIME: Duration = Duration::from_secs(1);
/// Time that a driver may take between the first sample and the notification.
const DRIVER_TIME: Duration = Duration::from_secs(10);
/// Maximum number of entries in the log.
const MAX_CHANGES: usize = 400;

#[derive(Debug)]
struct Sample {
    at: Time,
    pid: u32,
    author: Author,
}

/// The processes that have recently changed some interface.
#[derive(Debug, Default)]
pub struct LinkAuthors {
    samples: Vec<Sample>,
    /// The last sample before those in `samples`.
    earlier: Option<Sample>,
    /// The processes that the last notifications were joined to, and when those were read.
    credited: (Vec<u32>, Time),
}

impl LinkAuthors {
    /// Records which process is changing an interface. Ignores kernel threads.
    pub fn sampled(&mut self, at: Time, pid: u32, author: Author) {
        if author.processes.first().is_some_and(|process| !process.program.is_empty()) {
            self.samples.pop_if(|last| last.pid == pid);
            self.samples.push(Sample { at, pid, author });
        }
    }

    /// Returns the author of the notifications that were read up to `now`. The caller must first record all samples up
    /// to `now`. With several candidates, the author is their common ancestor, or that of the scheduled jobs among
    /// them.
    pub fn credit(&mut self, now: Time) -> Author {
        let (credited, then) = &self.credited;
        let is_new =
            |sample: &&Sample| !credited.contains(&sample.pid) || sample.at.since(*then) > TRAILING_TIME;
        let mut candidates = Vec::from_iter(self.samples.iter().filter(is_new));
        if candidates.is_empty() {
            candidates.extend(&self.samples);
        }
        // The common ancestor of a job and another process would hide the job.
        let has_job = candidates.iter().any(|sample| !sample.author.job().is_empty());
        let authors = candidates.iter().map(|sample| &sample.author);
        let mut authors = authors.filter(|author| !has_job || !author.job().is_empty());
        let author = match (authors.next(), &self.earlier) {
            (Some(first), _) if candidates.len() == 1 => first.clone(),
            (Some(first), _) => {
                let ancestor = authors.fold(first.clone(), Author::common_ancestor);
                if has_job && ancestor.job().is_empty() { first.clone() } else { ancestor }.inferred()
            }
            (None, Some(earlier)) if now.since(earlier.at) < DRIVER_TIME => earlier.author.clone().inferred(),
            (None, _) => Author::UNKNOWN,
        };
        self.credited = (candidates.iter().map(|sample| sample.pid).collect(), now);
        author
    }

    /// Declares that the notifications that were sent before `at` have been read.
    pub fn settle(&mut self, at: Time) {
        let count = self.samples.iter().take_while(|sample| sample.at < at).count();
        self.earlier = self.samples.drain(..count).next_back().or(self.earlier.take());
    }
}

/// Equal changes of an interface by the same programs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkChange {
    /// The name of the interface.
    pub link: String,
    /// True if the interface was raised, and false if it was lowered.
    pub is_up: bool,
    /// The author of the last change.
    pub author: Author,
    pub count: u64,
    pub first: UnixSeconds,
    pub last: UnixSeconds,
}

impl LinkChange {
    /// Returns "raised" or "lowered".
    pub fn verb(&self) -> &'static str {
        if self.is_up { "raised" } else { "lowered" }
    }
}

/// The recent changes of interfaces, the least recent first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LinkLog(Vec<LinkChange>);

impl LinkLog {
    pub fn record(&mut self, now: UnixSeconds, link: String, is_up: bool, author: Author) {
        let is_same =
            |old: &LinkChange| old.link == link && old.is_up == is_up && old.author.is_like(&author);
        let before = self.0.iter().position(is_same).map(|at| self.0.remove(at));
        let (count, first) = before.map_or((1, now), |before| (before.count + 1, before.first));
        if self.0.len() >= MAX_CHANGES {
            // Prefer to drop a change that no scheduled job made, so that the taps of guests cannot displace evidence.
            self.0.remove(self.0.iter().position(|old| old.author.job().is_empty()).unwrap_or(0));
        }
        self.0.push(LinkChange { link, is_up, author, count, first, last: now });
    }

    pub fn raised(&self) -> Vec<RaisedLink> {
        let mut last = BTreeMap::new();
        last.extend(self.0.iter().map(|change| (&change.link, change)));
        let raised = last.into_values().filter(|change| change.is_up).map(|change| RaisedLink {
            link: change.link.clone(),
            at: change.last,
            author: change.author.to_string(),
            is_by_job: !change.author.job().is_empty(),
        });
        raised.collect()
    }

    pub fn changes(&self) -> &[LinkChange] {
        &self.0
    }
}
