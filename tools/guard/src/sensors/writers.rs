//! Remembers who has touched each name of whole file systems (fanotify(7)), while planned work is approved.
//!
//! A script is watched only once a job names it, and a home folder only once its account exists. Their first versions
//! would have no author, and no approval could cover them. An editor replaces a file with a changed copy, so a name
//! keeps the writers of all files that it has had. A file from before the sensor's start has an unknown writer.

use super::files::{RawEvent, open_group, read_group};
use super::sys;
use crate::path::HostPath;
use crate::tree::Tree;
use holdfast_guard_core::Author;
use nix::fcntl::AT_FDCWD;
use nix::sys::fanotify::{Fanotify, MarkFlags, MaskFlags};
use std::collections::BTreeMap;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;

/// The folders whose file systems are watched.
const FOLDERS: [&str; 8] = ["/", "/etc", "/home", "/opt", "/root", "/srv", "/usr/local", "/var"];
/// Number of entries in each of the two generations that are remembered.
const GENERATION_ENTRIES: usize = 5000;
/// Maximum number of one name's writers. An unknown author stands for the others.
const MAX_WRITERS: usize = 32;

/// A file or a group of files whose writers are remembered.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    /// The handle of a folder, and a name in it.
    Name(Vec<u8>, Vec<u8>),
    /// All files that a process has renamed. The kernel merges events, so the halves of a rename cannot be paired.
    MovedBy(u32),
}

/// A fanotify group, with the writers that it has reported.
pub struct WriterSensor {
    group: Fanotify,
    generations: [BTreeMap<Key, Vec<Author>>; 2],
    /// The new names of the renames that may yet turn out to have replaced an older file, by process.
    renames: BTreeMap<u32, Key>,
}

impl WriterSensor {
    /// Fails if no file system can be watched.
    pub fn open(tree: &Tree) -> io::Result<WriterSensor> {
        let group = open_group()?;
        let mask = MaskFlags::FAN_CREATE
            | MaskFlags::FAN_MOVE
            | MaskFlags::FAN_MOVE_SELF
            | MaskFlags::FAN_MODIFY
            | MaskFlags::FAN_CLOSE_WRITE
            | MaskFlags::FAN_ATTRIB;
        let marks =
            FOLDERS.iter().filter_map(|folder| tree.locate(&HostPath::new(folder)).ok()?).map(|folder| {
                let name = format!("/proc/self/fd/{}", folder.as_raw_fd());
                group.mark(
                    MarkFlags::FAN_MARK_ADD | MarkFlags::FAN_MARK_FILESYSTEM,
                    mask,
                    AT_FDCWD,
                    Some(name.as_str()),
                )
            });
        marks.reduce(Result::or).transpose()?;
        Ok(WriterSensor { group, generations: Default::default(), renames: BTreeMap::new() })
    }

    /// Returns the events that have arrived, without waiting. Pass them to [`WriterSensor::note`].
    pub fn read(&self) -> Vec<RawEvent> {
        read_group(&self.group)
    }

    /// Records `author` as a writer of the file name in a fanotify event. A rename passes the writers of the old name on
    /// to the new one, through the key `MovedBy`.
    pub fn note(&mut self, author: Author, RawEvent { mask, pid, objects }: RawEvent) {
        // After lost events, or with too many unfinished renames, forget everything.
        if mask.contains(MaskFlags::FAN_Q_OVERFLOW) || self.renames.len() > GENERATION_ENTRIES {
            (self.generations, self.renames) = Default::default();
        }

        let renamed = self.renames.remove(&pid);
        let Some(name) = objects.into_iter().find_map(|(folder, name)| Some(Key::Name(folder, name?))) else {
            // A rename ends with FAN_MOVE_SELF. Before that, the kernel reports the link count of a replaced file.
            if let Some(name) = renamed.filter(|_| mask.contains(MaskFlags::FAN_ATTRIB)) {
                self.add(name, vec![Author::UNKNOWN]);
            }
            return;
        };

        // A file that is older than the sensor's records has an unknown writer too.
        let is_older = self.get(&name).is_empty() && !mask.contains(MaskFlags::FAN_CREATE);
        let mut writers = vec![author];
        if mask.contains(MaskFlags::FAN_MOVED_TO) {
            writers.extend(self.get(&Key::MovedBy(pid)));
            if is_older {
                self.renames.insert(pid, name.clone());
            }
        }
        // A rename onto the name replaces the older content, so its writer no longer matters.
        let is_only_moved_to =
            mask.contains(MaskFlags::FAN_MOVED_TO) && !mask.contains(MaskFlags::FAN_MOVED_FROM);
        if is_older && !is_only_moved_to {
            writers.push(Author::UNKNOWN);
        }
        self.add(name.clone(), writers);

        if mask.contains(MaskFlags::FAN_MOVED_FROM) {
            self.add(Key::MovedBy(pid), self.get(&name));
            // A merged event does not tell whether the name was created first, or after an older file was moved away.
            self.add(name, Vec::from_iter(mask.contains(MaskFlags::FAN_CREATE).then_some(Author::UNKNOWN)));
        }
    }

    fn get(&self, key: &Key) -> Vec<Author> {
        self.generations.iter().find_map(|entries| entries.get(key)).cloned().unwrap_or_default()
    }

    fn add(&mut self, key: Key, authors: Vec<Author>) {
        let [new, old] = &mut self.generations;
        let mut writers = new.remove(&key).or_else(|| old.remove(&key)).unwrap_or_default();
        for author in authors {
            if !writers.contains(&author) && writers.len() <= MAX_WRITERS {
                writers.push(if writers.len() < MAX_WRITERS { author } else { Author::UNKNOWN });
            }
        }
        if new.len() >= GENERATION_ENTRIES {
            *old = std::mem::take(new);
        }
        new.insert(key, writers);
    }

    /// Returns the writers of a path, or `None` unless all of them are known.
    pub fn writers(&self, tree: &Tree, path: &HostPath) -> Option<Vec<Author>> {
        let folder = sys::file_handle(&tree.locate(&path.split().0).ok()??).ok()?;
        let writers = self.get(&Key::Name(folder, path.raw().file_name()?.as_bytes().into()));
        Some(writers).filter(|writers| !writers.is_empty() && !writers.contains(&Author::UNKNOWN))
    }
}
