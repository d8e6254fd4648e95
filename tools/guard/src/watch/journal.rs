//! Collects the records of the journal, flushes them, and only then lets the witnesses have them.

use crate::host;
use crate::sensors::clock;
use crate::socket::Published;
use holdfast_guard_core::{Accepted, Fingerprint, JournalPolicy, Record, RecordKind};
use holdfast_journal::Journal;
use std::io;
use std::path::{Path, PathBuf};

/// Maximum number of changes and findings that wait for a disk which takes no writes.
const MAX_WAITING: usize = 5000;

/// The journal, with the records that it does not have yet.
pub struct JournalWriter {
    folder: PathBuf,
    journal: Option<Journal>,
    policy: JournalPolicy,
    waiting: Vec<Record>,
    is_published: bool,
}

impl JournalWriter {
    pub fn open(folder: &Path) -> JournalWriter {
        // `flush` tries again, and reports the error.
        let journal = Journal::open(folder).ok();
        let policy = JournalPolicy::new(journal.as_ref().map_or(&[], Journal::entries));
        JournalWriter { folder: folder.into(), journal, policy, waiting: Vec::new(), is_published: false }
    }

    /// Adds the first record of this run, before the waiting records. `history` is `None` if the guard cannot store
    /// one.
    pub fn note_start(&mut self, history: Option<Fingerprint>, text: &str) {
        let kind = history.map_or(RecordKind::Guard, RecordKind::Start);
        self.waiting.insert(0, Record::new(kind, host::now(), "/", text));
    }

    /// Adds a line about the guard itself.
    pub fn note(&mut self, text: &str) {
        self.waiting.push(Record::new(RecordKind::Guard, host::now(), "/", text));
    }

    /// Adds a change or a finding whose cause belongs to the user `owner`.
    pub fn add(&mut self, owner: u32, record: Record) {
        if self.waiting.len() < MAX_WAITING {
            self.waiting.extend(self.policy.admit(clock(), owner, record));
        }
    }

    pub fn add_acceptances(&mut self, accepted: &Accepted) {
        self.waiting.extend(self.policy.follow_acceptances(host::now(), accepted));
    }

    pub fn add_approvals(&mut self, approvals: &[holdfast_alarm::Approval]) {
        self.waiting.extend(self.policy.follow_approvals(host::now(), approvals));
    }

    /// Stores the waiting records. Fails also while changes of root's files are too many to record.
    pub fn flush(&mut self, published: &Published) -> io::Result<()> {
        let journal = match self.journal.take().filter(|journal| !journal.is_stale()) {
            Some(journal) => self.journal.insert(journal),
            None => {
                self.is_published = false;
                // If the journal cannot be opened, stop serving the old entries. They would hide from the witnesses that
                // the file is gone.
                self.journal.insert(Journal::open(&self.folder).inspect_err(|_| published.set_journal(None))?)
            }
        };
        let appended = if self.waiting.is_empty() { Ok(()) } else { journal.append(&self.waiting) };
        if !std::mem::replace(&mut self.is_published, true) || !self.waiting.is_empty() {
            published.set_journal(Some(journal.clone()));
        }
        appended?;
        self.waiting.clear();
        match self.policy.is_overrun(clock()) {
            true => Err(io::Error::other("root's files change too often")),
            false => Ok(()),
        }
    }
}
