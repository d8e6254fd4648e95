//! The guard's journal: a hash chain of what happened on a host, which other hosts copy (docs/design/guard.md#witnesses).
//!
//! An entry holds no file content and no argument of a command.

use crate::budget::DailyBudget;
use crate::{Accepted, Finding, Fingerprint, SharedApprovals, approval_key};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use holdfast_alarm::Approval;
use holdfast_types::{Time, UnixSeconds};
use serde::{Deserialize, Serialize};

/// Maximum number of entries in one answer to a witness.
pub const PAGE_ENTRIES: usize = 200;
const MAX_PATH_BYTES: usize = 256;
const MAX_TEXT_BYTES: usize = 900;
/// Size of a stored entry without its path and text, roughly.
const FIXED_BYTES: usize = 150;
/// Daily allowances for changes and findings. Ordinary users have their own, so they cannot crowd out root's.
const ROOT_BYTES_PER_DAY: u64 = 3 << 20;
const USER_BYTES_PER_DAY: u64 = 512 << 10;

/// A request on the guard's socket, as one line of JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GuardRequest {
    /// The answer is a `GuardSummary`.
    Summary,
    /// The answer is a list of at most [`PAGE_ENTRIES`] flushed entries, beginning with this number or the next one.
    Journal { from: u64 },
    /// The answer is what only a watching guard knows about processes. Its shape is private to the guard's program.
    Activity,
    /// The answer is a list of `RaisedLink`.
    RaisedLinks,
    /// The daemon passes on the cluster's approvals. The answer is a `GuardSummary`.
    Exchange(SharedApprovals),
    /// The answer is the progress of this host's approvals. Its shape is private to the guard's program.
    Approvals,
    /// The answer is the `Author` of the process `pid`, or null until the guard has looked it up.
    Author { pid: u32 },
}

/// The type of a journal entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RecordKind {
    /// The guard has started. The value identifies the history that it works with.
    Start(Fingerprint),
    /// The guard has stopped, or has left records out of the journal.
    Guard,
    Change,
    Finding,
    /// An operator has accepted a finding. The key identifies that acceptance.
    Acceptance {
        key: Fingerprint,
        is_critical: bool,
        /// The key of the approval that has covered the finding.
        approval: Option<Fingerprint>,
    },
    Withdrawal(Fingerprint),
    /// An operator has approved planned work. The value is the approval's key.
    Approval(Fingerprint),
}

impl RecordKind {
    /// Returns the kind's number in an entry's hash, and its values.
    fn parts(&self) -> (u8, [Option<&Fingerprint>; 2]) {
        match self {
            RecordKind::Start(history) => (0, [Some(history), None]),
            RecordKind::Guard => (1, [None; 2]),
            RecordKind::Change => (2, [None; 2]),
            RecordKind::Finding => (3, [None; 2]),
            RecordKind::Acceptance { key, is_critical, approval } => {
                (4 + u8::from(*is_critical), [Some(key), approval.as_ref()])
            }
            RecordKind::Withdrawal(key) => (6, [Some(key), None]),
            RecordKind::Approval(key) => (7, [Some(key), None]),
        }
    }
}

/// The statement of a journal entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub kind: RecordKind,
    /// The time by the host's clock.
    pub at: UnixSeconds,
    pub path: String,
    pub text: String,
}

impl Record {
    /// Creates a record. The texts are cut to their limits, and lose their control characters.
    pub fn new(kind: RecordKind, at: UnixSeconds, path: &str, text: &str) -> Record {
        let cut = |text: &str, bytes| text[..text.floor_char_boundary(bytes)].replace(char::is_control, "");
        Record { kind, at, path: cut(path, MAX_PATH_BYTES), text: cut(text, MAX_TEXT_BYTES) }
    }

    pub fn of_finding(at: UnixSeconds, finding: &Finding) -> Record {
        let text = format!("{} {}: {}", finding.fact.level, finding.id(), finding.description());
        Record::new(RecordKind::Finding, at, &finding.path, &text)
    }

    pub(crate) fn bytes(&self) -> u64 {
        (FIXED_BYTES + self.path.len() + self.text.len()) as u64
    }
}

/// A record with its place in the chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The position, starting at 1.
    pub number: u64,
    previous: Option<Fingerprint>,
    pub record: Record,
    hash: Fingerprint,
}

impl Entry {
    pub fn after(last: Option<&Entry>, record: Record) -> Entry {
        let (number, previous) = last.map_or((1, None), |last| (last.number + 1, Some(last.hash.clone())));
        Entry { hash: hash(number, previous.as_ref(), &record), number, previous, record }
    }

    pub fn hash(&self) -> &Fingerprint {
        &self.hash
    }

    /// Returns true if a guard could have written this entry. Entries may come from a damaged file or a hostile host.
    pub fn is_intact(&self) -> bool {
        let Record { kind, at, path, text } = &self.record;
        self.previous.iter().chain(kind.parts().1.into_iter().flatten()).all(Fingerprint::is_well_formed)
            && self.number < u64::MAX
            && self.record == Record::new(kind.clone(), *at, path, text)
            && self.hash == hash(self.number, self.previous.as_ref(), &self.record)
    }

    pub fn follows(&self, before: &Entry) -> bool {
        self.number == before.number + 1 && self.previous.as_ref() == Some(&before.hash)
    }
}

fn hash(
    number: u64,
    previous: Option<&Fingerprint>,
    Record { kind, at, path, text }: &Record,
) -> Fingerprint {
    let (tag, [key, approval]) = kind.parts();
    let [previous, key, approval] =
        [previous, key, approval].map(|part| part.map_or(&[][..], Fingerprint::as_bytes));
    let number = number.to_le_bytes();
    let at = at.0.to_le_bytes();
    Fingerprint::of(&[
        &number,
        previous,
        &[tag],
        &[key, approval].concat(),
        &at,
        path.as_bytes(),
        text.as_bytes(),
    ])
}

/// Decides which records enter the journal.
#[derive(Debug)]
pub struct JournalPolicy {
    /// The allowances of ordinary users and of root, each with the number of records that it has left out.
    budgets: [(DailyBudget, u64); 2],
    /// The acceptances that the journal has recorded and not yet withdrawn, by their keys.
    acceptances: BTreeMap<Fingerprint, Record>,
    /// The keys of the approvals that the journal has.
    approvals: BTreeSet<Fingerprint>,
}

impl JournalPolicy {
    /// Continues a journal with these entries. An acceptance whose entry has been dropped is written again.
    pub fn new(entries: &[Entry]) -> JournalPolicy {
        let mut acceptances = BTreeMap::new();
        let mut approvals = BTreeSet::new();
        for Entry { record, .. } in entries {
            match &record.kind {
                RecordKind::Acceptance { key, .. } => _ = acceptances.insert(key.clone(), record.clone()),
                RecordKind::Withdrawal(key) => _ = acceptances.remove(key),
                RecordKind::Approval(key) => _ = approvals.insert(key.clone()),
                _ => {}
            }
        }
        let budgets = [USER_BYTES_PER_DAY, ROOT_BYTES_PER_DAY].map(|bytes| (DailyBudget::new(bytes), 0));
        JournalPolicy { budgets, acceptances, approvals }
    }

    /// Returns the records to write for a change or a finding whose cause belongs to the user `owner`.
    pub fn admit(&mut self, now: Time, owner: u32, record: Record) -> Vec<Record> {
        let (budget, left_out) = &mut self.budgets[usize::from(owner == 0)];
        if budget.is_spent(now) {
            *left_out += 1;
            return Vec::new();
        }
        let whose = if owner == 0 { "root" } else { "ordinary users" };
        let gap = (*left_out > 0).then(|| {
            let text = format!("{left_out} changes and findings of {whose} were too many to record");
            Record::new(RecordKind::Guard, record.at, "/", &text)
        });
        let records = Vec::from_iter(gap.into_iter().chain([record]));
        budget.spend(now, records.iter().map(Record::bytes).sum());
        *left_out = 0;
        records
    }

    /// Returns true while changes of root's files are being left out.
    pub fn is_overrun(&self, now: Time) -> bool {
        let (budget, left_out) = &self.budgets[1];
        *left_out > 0 && budget.is_spent(now)
    }

    /// Returns a record for each of this host's approvals that is new.
    pub fn follow_approvals(&mut self, at: UnixSeconds, approvals: &[Approval]) -> Vec<Record> {
        let before = core::mem::replace(&mut self.approvals, approvals.iter().map(approval_key).collect());
        let record = |(key, approval): (Fingerprint, &Approval)| {
            let id = key.id();
            let minutes = approval.seconds.div_ceil(60);
            let approver = &approval.approver;
            let text =
                format!("approval {id} covers, for at most {minutes} min, {approval}; given by {approver}");
            Record::new(RecordKind::Approval(key), at, "/", &text)
        };
        approvals
            .iter()
            .map(|it| (approval_key(it), it))
            .filter(|(key, _)| !before.contains(key))
            .map(record)
            .collect()
    }

    /// Returns a record for each acceptance that has come or gone, however the list was changed.
    ///
    /// An acceptance is the decision that a finding is harmless. Its key is a hash that includes its version and time, so
    /// a renewed acceptance appears as a withdrawal and a new record.
    pub fn follow_acceptances(&mut self, at: UnixSeconds, accepted: &Accepted) -> Vec<Record> {
        let present = BTreeMap::from_iter(accepted.iter().map(|(fact, acceptance)| {
            let covers = Fingerprint::of_all(&acceptance.covers);
            let version = acceptance.version.to_le_bytes();
            let key = Fingerprint::of(&[
                fact.as_bytes(),
                covers.as_bytes(),
                &version,
                &acceptance.at.0.to_le_bytes(),
            ]);

            let kind = RecordKind::Acceptance {
                key: key.clone(),
                is_critical: acceptance.is_critical,
                approval: acceptance.approval.clone(),
            };
            (key, Record::new(kind, at, &acceptance.path, &acceptance.describe(fact)))
        }));

        let before = core::mem::replace(&mut self.acceptances, present);
        let gone = before.iter().filter(|(key, _)| !self.acceptances.contains_key(key)).map(|(key, old)| {
            Record::new(
                RecordKind::Withdrawal(key.clone()),
                at,
                &old.path,
                &format!("no longer {}", old.text),
            )
        });
        let new = self.acceptances.iter().filter(|(key, _)| !before.contains_key(key));
        gone.chain(new.map(|(_, record)| record.clone())).collect()
    }
}
