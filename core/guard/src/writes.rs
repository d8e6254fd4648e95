//! Collects the writers of each file, and decides when its content is ready to be recorded.
//!
//! A file is ready shortly after its last writer has closed it. A file that stays open is recorded as partial, and
//! once more when it is closed.

use crate::Author;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use holdfast_types::{Duration, Time};

/// Time without an event after which a closed file is recorded. An editor replaces a file in several steps.
const QUIET_TIME: Duration = Duration::from_millis(100);
/// Time after which a change is recorded although its writers have not finished.
const MAX_DELAY: Duration = Duration::from_secs(2);
/// Maximum number of authors of one change.
const MAX_AUTHORS: usize = 4;

/// The action of a process on a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Write {
    /// The process wrote or truncated the file, which it may still have open.
    Modified,
    /// The process closed the file after opening it for writing. A write through a mapping shows only as this.
    Closed,
    /// The process created, renamed or removed the file.
    Replaced,
    /// The process changed the owner, mode, times or extended attributes.
    Attributes,
}

/// The processes behind one change of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Writers {
    pub authors: Vec<Author>,
    /// True if a writer had not finished, so that the content may be incomplete.
    pub is_partial: bool,
    /// True if a process wrote the file while another one was writing it.
    pub collided: bool,
    /// True if the author was seen to touch the file, but not to write it.
    pub is_indirect: bool,
}

#[derive(Debug, Default)]
struct Pending {
    /// The times of the first and the last event that no recorded version covers.
    unrecorded: Option<(Time, Time)>,
    authors: Vec<Author>,
    /// The last process that touched the file without visibly writing it.
    bystander: Option<Author>,
    /// The processes that have written the file and have not closed it.
    open: BTreeMap<u32, Author>,
    /// The members of `open` that still had the file open when another process wrote it.
    overtaken: BTreeSet<u32>,
    collided: bool,
}

impl Pending {
    fn add(&mut self, author: Author) {
        if !self.authors.contains(&author) {
            if self.authors.len() == MAX_AUTHORS {
                // Keep the first and the last writers, which explain the most. Dropping another writer must not hide a
                // stranger.
                let dropped = self.authors.remove(MAX_AUTHORS / 2);
                self.authors[1] = dropped.common_ancestor(&self.authors[1]);
            }
            self.authors.push(author);
        }
    }

    /// Records that a process has finished writing. Its parents and children finish too, because they share
    /// descriptors.
    fn finish(&mut self, pid: u32, author: &Author) {
        let count = self.open.len();
        self.open
            .retain(|other, of| *other != pid && !author.descends_from(*other) && !of.descends_from(pid));
        if self.open.len() < count || self.authors.contains(author) {
            self.overtaken.extend(self.open.keys());
        }
    }

    fn due(&self) -> Option<Time> {
        let (first, last) = self.unrecorded?;
        Some(if self.open.is_empty() {
            (last + QUIET_TIME).min(first + MAX_DELAY)
        } else {
            first + MAX_DELAY
        })
    }
}

/// The changes that are not recorded yet, by path.
#[derive(Debug, Default)]
pub struct PendingWrites(BTreeMap<String, Pending>);

impl PendingWrites {
    /// Notes that a file may have changed, without an author.
    pub fn touch(&mut self, now: Time, path: &str) {
        let pending = self.0.entry(path.into()).or_default();
        pending.unrecorded = Some((pending.unrecorded.map_or(now, |(first, _)| first), now));
    }

    /// Notes the action of the process `pid`.
    pub fn note(&mut self, now: Time, path: &str, write: Write, pid: u32, author: &Author) {
        self.touch(now, path);
        let Some(pending) = self.0.get_mut(path) else { return };
        match write {
            Write::Modified => {
                pending.add(author.clone());
                pending.open.insert(pid, author.clone());
            }
            Write::Replaced => {
                pending.add(author.clone());
                pending.finish(pid, author);
            }
            Write::Closed => {
                pending.collided |= pending.overtaken.remove(&pid);
                pending.finish(pid, author);
                pending.bystander = Some(author.clone());
            }
            Write::Attributes => pending.bystander = Some(author.clone()),
        }
    }

    /// Ends the writes of the processes that have exited. No close event follows a truncate(2) by path.
    pub fn forget_exited(&mut self, now: Time, is_running: impl Fn(u32) -> bool) {
        for pending in self.0.values_mut().filter(|pending| !pending.open.is_empty()) {
            pending.open.retain(|pid, _| is_running(*pid));
            if pending.open.is_empty() {
                pending.unrecorded.get_or_insert((now, now));
            }
        }
    }

    /// Returns true if a process was seen to touch the file.
    pub fn has_writer(&self, path: &str) -> bool {
        self.0.get(path).is_some_and(|pending| !pending.authors.is_empty() || pending.bystander.is_some())
    }

    /// Returns the time when the next file is due.
    pub fn next_due(&self) -> Option<Time> {
        self.0.values().filter_map(Pending::due).min()
    }

    /// Returns the files that should be read now.
    pub fn due(&self, now: Time) -> Vec<String> {
        let due = self.0.iter().filter(|(_, pending)| pending.due().is_some_and(|due| due <= now));
        due.map(|(path, _)| path.clone()).collect()
    }

    /// Returns the writers of the content that was read after `read_at`. The caller must first record all events.
    /// Returns `None` if a new write has begun, so that the file must be read again.
    pub fn take(&mut self, read_at: Time, path: &str) -> Option<Writers> {
        let pending =
            self.0.get_mut(path).filter(|pending| pending.due().is_some_and(|due| due <= read_at))?;
        let raced = pending.unrecorded.take().map(|(_, last)| last).filter(|last| *last > read_at);
        let authors = match pending.authors.is_empty() {
            true => Vec::from_iter(pending.bystander.clone()),
            false => pending.authors.clone(),
        };
        let is_partial = raced.is_some() || !pending.open.is_empty();
        let writers = Writers {
            authors,
            is_partial,
            collided: pending.collided,
            is_indirect: pending.authors.is_empty(),
        };
        pending.unrecorded = raced.map(|last| (last, last));
        if !is_partial {
            self.0.remove(path);
        }
        Some(writers)
    }
}
