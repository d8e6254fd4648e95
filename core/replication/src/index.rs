//! A run-length index of the epochs in a log.
//!
//! Two logs are equal up to any LSN at which both have the same epoch (replication.md I4, after Raft §5.3).
//! Comparing two indexes therefore shows where the logs diverge, without reading any record.

use crate::event::Breach;
use alloc::vec::Vec;
use holdfast_types::{Epoch, LogPosition, Lsn, ReplicaState};
use serde::{Deserialize, Serialize};

/// Maximum number of runs (ranges of records with the same epoch) in a log index. Beyond it, the index
/// forgets its oldest runs by advancing its trim point.
pub const MAX_RUNS: usize = 512;

/// A log's index: the point before its first record, and the runs of equal epochs after it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogIndex {
    trim: LogPosition,
    /// First LSN and epoch of each run. Both are strictly increasing.
    runs: Vec<(Lsn, Epoch)>,
    last: LogPosition,
}

impl LogIndex {
    /// Creates the index of an empty log that starts after `trim`.
    pub fn starting_at(trim: LogPosition) -> Self {
        Self { trim, runs: Vec::new(), last: trim }
    }

    /// Builds the index from a copy's stored state.
    pub fn from_state(state: &ReplicaState) -> Self {
        Self { trim: state.trim, runs: state.epochs.clone(), last: state.last }
    }

    /// Returns true if the runs, the trim point and the end are consistent. An index received from the
    /// network may not be.
    pub fn is_valid(&self) -> bool {
        let mut before = (self.trim.lsn, Epoch(0));
        for (first, epoch) in &self.runs {
            let follows = if before.1 == Epoch(0) { first.0 == before.0.0 + 1 } else { first.0 > before.0.0 };
            if !follows || *epoch <= before.1 || *epoch < self.trim.epoch {
                return false;
            }
            before = (*first, *epoch);
        }
        match self.runs.last() {
            None => self.last == self.trim,
            Some((first, epoch)) => {
                self.last.epoch == *epoch && self.last.lsn >= *first && self.last.lsn.0 < u64::MAX
            }
        }
    }

    /// Returns the position before the first record.
    pub fn trim(&self) -> LogPosition {
        self.trim
    }

    /// Returns the position of the last record.
    pub fn last(&self) -> LogPosition {
        self.last
    }

    /// Returns the epoch of the record or trim point at `lsn`.
    pub fn epoch_at(&self, lsn: Lsn) -> Option<Epoch> {
        if lsn == self.trim.lsn {
            return Some(self.trim.epoch);
        }
        if lsn < self.trim.lsn || lsn > self.last.lsn {
            return None;
        }
        let after = self.runs.partition_point(|(first, _)| *first <= lsn);
        after.checked_sub(1).map(|i| self.runs[i].1)
    }

    pub fn position(&self, lsn: Lsn) -> Option<LogPosition> {
        self.epoch_at(lsn).map(|epoch| LogPosition { epoch, lsn })
    }

    /// Returns true if the log has a record or its trim point at exactly this position.
    pub fn has(&self, position: LogPosition) -> bool {
        self.epoch_at(position.lsn) == Some(position.epoch)
    }

    /// Checks that a record at `next` continues the log.
    pub(crate) fn check_next(&self, next: LogPosition) -> Result<(), Breach> {
        let last = self.last;
        let follows = next.lsn == last.lsn.next() && next.epoch >= last.epoch;
        if follows { Ok(()) } else { Err(Breach::OutOfOrder { last, next }) }
    }

    /// Checks that the log reaches `commit`.
    pub(crate) fn check_commit(&self, commit: Lsn) -> Result<(), Breach> {
        let last = self.last.lsn;
        if commit <= last { Ok(()) } else { Err(Breach::CommitBeyondLog { commit, last }) }
    }

    /// Adds the next record. The caller has checked its position, or has derived it from the log's end.
    pub fn push(&mut self, position: LogPosition) {
        assert_eq!(self.check_next(position), Ok(()));
        if self.runs.last().is_none_or(|(_, epoch)| *epoch != position.epoch) {
            self.runs.push((position.lsn, position.epoch));
        }
        self.last = position;
    }

    /// Truncates the index after `lsn`.
    pub fn cut_after(&mut self, lsn: Lsn) {
        assert!(lsn >= self.trim.lsn, "what was trimmed cannot be cut");
        if lsn >= self.last.lsn {
            return;
        }
        self.runs.retain(|(first, _)| *first <= lsn);
        self.last = match self.runs.last() {
            Some((_, epoch)) => LogPosition { epoch: *epoch, lsn },
            None => self.trim,
        };
    }

    /// Bounds the index to [`MAX_RUNS`] runs by advancing the trim point over the oldest runs. Never moves
    /// the trim point past `committed`.
    pub fn fold(&mut self, committed: Lsn) {
        while self.runs.len() > MAX_RUNS && self.runs[1].0.0 - 1 <= committed.0 {
            let lsn = Lsn(self.runs[1].0.0 - 1);
            self.trim = LogPosition { epoch: self.runs[0].1, lsn };
            self.runs.remove(0);
        }
    }

    /// Returns the last position up to which both logs are equal, or `None` if their untrimmed parts share no
    /// position.
    pub fn common(&self, other: &LogIndex) -> Option<LogPosition> {
        let low = self.trim.lsn.max(other.trim.lsn);
        let mut high = self.last.lsn.min(other.last.lsn);
        while high >= low {
            let mine = self.epoch_at(high)?;
            let theirs = other.epoch_at(high)?;
            if mine == theirs {
                return Some(LogPosition { epoch: mine, lsn: high });
            }
            // The logs cannot match anywhere in the run with the higher epoch, so skip that run.
            let start = if mine > theirs { self.run_start(high) } else { other.run_start(high) };
            high = Lsn(start.0.checked_sub(1)?);
        }
        None
    }

    fn run_start(&self, lsn: Lsn) -> Lsn {
        let after = self.runs.partition_point(|(first, _)| *first <= lsn);
        match after.checked_sub(1) {
            Some(i) if lsn > self.trim.lsn => self.runs[i].0,
            _ => self.trim.lsn,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index(trim: (u64, u64), epochs: &[u64]) -> LogIndex {
        let mut index = LogIndex::starting_at(LogPosition::new(Epoch(trim.0), Lsn(trim.1)));
        for epoch in epochs {
            index.push(LogPosition::new(Epoch(*epoch), index.last().lsn.next()));
        }
        assert!(index.is_valid());
        index
    }
    fn at(epoch: u64, lsn: u64) -> LogPosition {
        LogPosition::new(Epoch(epoch), Lsn(lsn))
    }

    #[test]
    fn the_common_prefix_ends_where_the_epochs_differ() {
        let a = index((0, 0), &[1, 1, 1, 2, 2]);
        assert_eq!(a.common(&index((0, 0), &[1, 1, 1, 3])), Some(at(1, 3)));
        assert_eq!(a.common(&index((0, 0), &[1, 1, 1, 2])), Some(at(2, 4)));
        assert_eq!(a.common(&index((0, 0), &[])), Some(at(0, 0)));
        assert_eq!(a.common(&index((1, 2), &[4])), Some(at(1, 2)));
    }

    #[test]
    fn disjoint_logs_have_no_common_prefix() {
        assert_eq!(index((3, 10), &[3]).common(&index((0, 0), &[1, 1])), None);
        assert_eq!(index((0, 0), &[1, 1]).common(&index((3, 10), &[])), None);
    }

    #[test]
    fn truncation_removes_the_later_runs() {
        let mut a = index((0, 0), &[1, 1, 2, 3]);
        a.cut_after(Lsn(2));
        assert_eq!(a, index((0, 0), &[1, 1]));
        a.cut_after(Lsn(0));
        assert_eq!(a, index((0, 0), &[]));
    }

    #[test]
    fn an_index_that_contradicts_itself_is_not_valid() {
        let bad = LogIndex { trim: at(0, 0), runs: alloc::vec![(Lsn(2), Epoch(1))], last: at(1, 2) };
        assert!(!bad.is_valid());
        let bad = LogIndex {
            trim: at(0, 0),
            runs: alloc::vec![(Lsn(1), Epoch(2)), (Lsn(2), Epoch(1))],
            last: at(1, 2),
        };
        assert!(!bad.is_valid());
        let bad = LogIndex { trim: at(0, 0), runs: Vec::new(), last: at(1, 2) };
        assert!(!bad.is_valid());
    }
}
