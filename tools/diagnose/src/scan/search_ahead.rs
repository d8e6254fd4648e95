//! Searches the upcoming blocks of a long file for the rules' literals (fixed strings) on helper threads.
//!
//! Blocks are returned in submission order, with the same matches as a single-threaded search. The result is
//! therefore independent of the number of cores. Only a few blocks are in flight. The lines themselves are
//! processed on one thread, because each line depends on state from the lines before it.

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::Scope;

use holdfast_evidence::read::Block;

use crate::literals::Candidate;
use crate::rules::RuleSet;

/// File offset at which the helper threads are started. Shorter files are not worth the cost.
pub(super) const FROM_BYTES: u64 = 1 << 20;
/// Maximum number of blocks in flight per helper.
const IN_FLIGHT: usize = 3;
/// Maximum number of helper threads. With more, the single thread that processes the lines would be the
/// bottleneck.
const MAX_HELPERS: usize = 3;

/// A block with the literals found in it.
pub(super) struct SearchedBlock {
    bytes: Vec<u8>,
    offset: u64,
    first_line: u64,
    candidates: Vec<Candidate>,
}

impl SearchedBlock {
    pub(super) fn block(&self) -> Block<'_> {
        Block { bytes: &self.bytes, offset: self.offset, first_line: self.first_line }
    }

    pub(super) fn candidates(&self) -> &[Candidate] {
        &self.candidates
    }
}

/// The helper threads for one file.
pub(super) struct SearchPool {
    lanes: Vec<(SyncSender<SearchedBlock>, Receiver<SearchedBlock>)>,
    given: usize,
    taken: usize,
}

impl SearchPool {
    /// Starts the helper threads. They exit when the pool is dropped.
    pub(super) fn start<'scope, 'env: 'scope>(
        scope: &'scope Scope<'scope, 'env>,
        rules: &'env RuleSet,
        helpers: usize,
    ) -> SearchPool {
        let lane = |_| {
            let (give, work) = sync_channel::<SearchedBlock>(IN_FLIGHT);
            let (done, take) = sync_channel(IN_FLIGHT);
            scope.spawn(move || {
                for mut searched in work {
                    rules.candidates(&searched.bytes, &mut searched.candidates);
                    if done.send(searched).is_err() {
                        return;
                    }
                }
            });
            (give, take)
        };
        SearchPool { lanes: (0..helpers.clamp(1, MAX_HELPERS)).map(lane).collect(), given: 0, taken: 0 }
    }

    /// Submits a block. If the pipeline is full, waits for the oldest block and returns it.
    pub(super) fn push(&mut self, block: Block<'_>) -> Option<SearchedBlock> {
        let searched = SearchedBlock {
            bytes: block.bytes.to_vec(),
            offset: block.offset,
            first_line: block.first_line,
            candidates: Vec::new(),
        };
        let oldest = if self.given - self.taken >= IN_FLIGHT * self.lanes.len() { self.next() } else { None };
        let lane = self.given % self.lanes.len();
        // The send only fails if the helper panicked, and the scope propagates that panic.
        if self.lanes[lane].0.send(searched).is_ok() {
            self.given += 1;
        }
        oldest
    }

    /// Waits for the oldest block in flight. Returns `None` if there is none.
    pub(super) fn next(&mut self) -> Option<SearchedBlock> {
        if self.taken == self.given {
            return None;
        }
        let lane = self.taken % self.lanes.len();
        self.taken += 1;
        self.lanes[lane].1.recv().ok()
    }
}
