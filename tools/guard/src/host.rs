//! The guard's picture of one host: its watched files, their histories, and what explains them.

use crate::error::Error;
use crate::facts;
use crate::packages::{self, Packages};
use crate::path::HostPath;
use crate::places::{PLACES, Place, Shape, is_in_folder};
use crate::state::State;
use crate::tree::{HostFile, Tree, is_no_file};
use holdfast_guard_core::{
    Accepted, Author, Change, ExaminedFile, FileHistory, Finding, Judge, LinkLog, Source, Writers,
};
use holdfast_types::UnixSeconds;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

/// Maximum number of removed files whose histories are kept.
const MAX_REMOVED_FILES: usize = 1000;
/// Maximum size of the contents that wait in memory to be stored.
const MAX_UNSAVED_BYTES: usize = 16 << 20;

pub fn now() -> UnixSeconds {
    UnixSeconds(SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs()))
}

/// The part of a file's history that is only in memory.
struct Unsaved {
    /// The history as the state folder has it.
    stored: FileHistory,
    contents: Vec<HostFile>,
}

/// A tree, with its history if it has one.
pub struct Host {
    root: PathBuf,
    tree: Tree,
    state: Option<State>,
    /// True until the first look at all files is recorded.
    is_new: bool,
    packages: Packages,
    accepted: Accepted,
    links: LinkLog,
    files: BTreeMap<HostPath, ExaminedFile>,
    unsaved: BTreeMap<HostPath, Unsaved>,
    unsaved_bytes: usize,
    has_unsaved_links: bool,
    has_unsaved_baseline: bool,
    /// The reason why something could not be looked at, by its name.
    not_checked: BTreeMap<String, String>,
}

impl Host {
    pub fn open(root: &Path, state: Option<State>) -> Result<Host, Error> {
        let tree = Tree::open(root).map_err(|source| Error::Root { root: root.into(), source })?;
        let is_new = state.as_ref().map(State::has_baseline).transpose()? != Some(true);
        let mut host = Host {
            root: root.into(),
            tree,
            state,
            is_new,
            packages: Packages::default(),
            accepted: Accepted::default(),
            links: LinkLog::default(),
            files: BTreeMap::new(),
            unsaved: BTreeMap::new(),
            unsaved_bytes: 0,
            has_unsaved_links: false,
            has_unsaved_baseline: false,
            not_checked: BTreeMap::new(),
        };
        host.links = host.load("the history of interfaces", State::links).unwrap_or_default();
        host.refresh();
        Ok(host)
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    pub fn tree(&self) -> &Tree {
        &self.tree
    }

    /// Returns the value, or notes why `name` was not checked.
    fn checked<T>(&mut self, name: &str, result: io::Result<T>) -> Option<T> {
        self.not_checked.remove(name);
        result.map_err(|error| self.not_checked.insert(name.into(), error.to_string())).ok()
    }

    fn load<T>(&mut self, name: &str, read: impl FnOnce(&State) -> io::Result<T>) -> Option<T> {
        let result = read(self.state.as_ref()?);
        self.checked(name, result)
    }

    /// Reads the package database and the acceptances again. Returns true if the findings may have changed.
    pub fn refresh(&mut self) -> bool {
        let refreshed = self.packages.refresh(&self.tree);
        let has_new_packages = self.checked(packages::STATUS, refreshed).unwrap_or(false);
        if has_new_packages {
            for (path, file) in &mut self.files {
                file.package_md5 = self.packages.md5(path).map(str::to_owned);
            }
        }
        let accepted =
            self.load("the accepted findings", State::accepted).filter(|new| *new != self.accepted);
        accepted.map(|accepted| self.accepted = accepted).is_some() || has_new_packages
    }

    /// Returns the watched paths at or below `folder` that exist, may exist, or did exist.
    pub fn paths(&mut self, folder: &HostPath) -> BTreeSet<HostPath> {
        let mut paths = BTreeSet::from_iter(self.files.keys().cloned());
        if paths.is_empty() && !self.is_new {
            paths.extend(self.load("the list of histories", State::paths).unwrap_or_default());
        }
        for (place, path) in PLACES.iter().map(|place| (place, HostPath::new(place.path))) {
            if place.shape != Shape::Folder {
                paths.insert(path);
            } else if path.is_within(folder) {
                let listed = self.tree.list(&path).and_then(|(entries, is_complete)| {
                    paths.extend(entries);
                    if is_complete {
                        Ok(())
                    } else {
                        Err(io::Error::other("it has too many files to look at all"))
                    }
                });
                self.checked(place.path, listed);
            }
        }
        paths.retain(|path| path.is_within(folder) && Place::of(path).is_some());
        paths
    }

    /// Reads a file. Returns `None`, and notes the reason, if it cannot be read.
    pub fn read(&mut self, path: &HostPath) -> Option<Option<HostFile>> {
        let read = self.tree.read(path);
        let is_no_file = read.as_ref().is_err_and(is_no_file);
        self.checked(path.as_str(), read).or(is_no_file.then_some(None))
    }

    /// Takes `file` as the present state of a path, and loads its history.
    pub fn examine(&mut self, path: &HostPath, file: Option<&HostFile>) -> &ExaminedFile {
        let in_memory = self.files.remove(path).map(|known| known.history);
        let stored = match self.unsaved.contains_key(path) {
            true => None,
            false => self.load(&format!("the history of {path}"), |state| state.history(path)),
        };
        let history = stored.or(in_memory).unwrap_or_default();
        self.files.entry(path.clone()).or_insert(ExaminedFile {
            path: path.to_string(),
            file: file.map(|file| file.state.clone()),
            facts: facts::of(path, file, &history),
            package_md5: self.packages.md5(path).map(str::to_owned),
            history,
        })
    }

    /// Examines every watched file, and writes nothing.
    pub fn examine_all(&mut self) {
        for path in self.paths(&HostPath::new("/")) {
            if let Some(file) = self.read(&path) {
                self.examine(&path, file.as_ref());
            }
        }
    }

    /// Examines a file and adds it to its history in memory. Returns true if anything has changed. The caller holds
    /// the state's lock, and calls [`Host::save`] next.
    pub fn record(
        &mut self,
        path: &HostPath,
        file: Option<&HostFile>,
        source: Source,
        writers: Writers,
    ) -> bool {
        let known = self.files.get(path).map(|known| known.history.clone()).unwrap_or_default();
        let mut examined = self.examine(path, file).clone();
        let stored = examined.history.clone();
        let source = if self.is_new && stored.versions().is_empty() { Source::Baseline } else { source };
        examined.history.record(Change {
            at: now(),
            source,
            file: examined.file.as_ref(),
            facts: &examined.facts,
            writers,
        });
        examined.history.note_package(examined.package_md5.as_deref());
        let restorable = [self.judge().good_version(&examined), self.judge().repair_version(&examined)];
        let keep = restorable.map(|version| version.map(|version| version.number));
        examined.history.trim(keep.into_iter().flatten());
        if examined.history.versions().is_empty() {
            self.files.remove(path);
            return false;
        }
        let (has_changed, is_stored) = (examined.history != known, examined.history == stored);
        self.files.insert(path.clone(), examined);
        let lacks = |file: &&HostFile| {
            let mut waiting = self.unsaved.get(path).into_iter().flat_map(|unsaved| &unsaved.contents);
            file.content.is_some()
                && waiting.all(|waiting| waiting.state.sha256 != file.state.sha256)
                && self.state.iter().any(|state| state.content(path, &file.state).is_none())
        };
        // If the state folder takes nothing, the content is dropped here, and a later scan stores it.
        let content = file.filter(lacks).filter(|_| self.unsaved_bytes < MAX_UNSAVED_BYTES);
        if content.is_some() || !is_stored {
            let unsaved =
                self.unsaved.entry(path.clone()).or_insert(Unsaved { stored, contents: Vec::new() });
            unsaved.contents.extend(content.cloned());
            self.unsaved_bytes += content.map_or(0, |file| file.state.size as usize);
        }
        if self.unsaved_bytes >= MAX_UNSAVED_BYTES {
            // The caller's own attempt reports an error.
            _ = self.save(|| true);
        }
        has_changed
    }

    /// Records every watched file without an author.
    pub fn record_all(&mut self) {
        for path in self.paths(&HostPath::new("/")) {
            if let Some(file) = self.read(&path) {
                self.record(&path, file.as_ref(), Source::Changed, Writers::default());
            }
        }
        (self.is_new, self.has_unsaved_baseline) = (false, true);
    }

    pub fn record_link(&mut self, link: String, is_up: bool, author: Author) {
        self.links.record(now(), link, is_up, author);
        self.has_unsaved_links = true;
    }

    pub fn is_saved(&self) -> bool {
        self.unsaved.is_empty() && !self.has_unsaved_links && !self.has_unsaved_baseline
    }

    /// Stores what was recorded, for as long as `goes_on` returns true. The caller holds the state's lock.
    pub fn save(&mut self, goes_on: impl Fn() -> bool) -> io::Result<()> {
        let Some(state) = &self.state else { return Ok(()) };
        if self.has_unsaved_links {
            state.set_links(&self.links)?;
            self.has_unsaved_links = false;
        }
        // A folder may have been flooded, so the single files come first.
        let mut paths = Vec::from_iter(self.unsaved.keys().cloned());
        paths.sort_by_cached_key(is_in_folder);
        for path in paths {
            let (Some(unsaved), Some(file)) = (self.unsaved.get(&path), self.files.get(&path)) else {
                continue;
            };
            let is_kept =
                |kept: &&HostFile| file.history.states().any(|state| state.sha256 == kept.state.sha256);
            for HostFile { state: about, content } in unsaved.contents.iter().filter(is_kept) {
                state.set_content(&path, about, content.as_deref().unwrap_or_default())?;
            }
            state.set_history(&path, &unsaved.stored, &file.history)?;
            self.unsaved_bytes -= unsaved.contents.iter().map(|file| file.state.size as usize).sum::<usize>();
            self.unsaved.remove(&path);
            if !goes_on() {
                return Ok(());
            }
        }
        if self.has_unsaved_baseline {
            state.set_root(&self.root)?;
            self.has_unsaved_baseline = false;
        }
        Ok(())
    }

    /// Deletes the histories of the files that have left a folder longest ago, beyond a limit.
    pub fn forget_removed(&mut self) -> io::Result<()> {
        let last = |file: &ExaminedFile| file.history.versions().last().map(|version| version.at);
        let removed = self.files.iter().filter(|(path, file)| file.file.is_none() && is_in_folder(path));
        let removed = removed.filter(|(path, _)| !self.unsaved.contains_key(*path));
        let removed = BTreeSet::from_iter(removed.map(|(path, file)| (last(file), path.clone())));
        for (_, path) in removed.into_iter().rev().skip(MAX_REMOVED_FILES) {
            self.files.remove(&path);
            self.state.iter().try_for_each(|state| state.forget(&path))?;
        }
        Ok(())
    }

    pub fn judge(&self) -> Judge<'_> {
        Judge {
            now: now(),
            accepted: &self.accepted,
            links: &self.links,
            installer: self.packages.installer(),
        }
    }

    /// Returns the findings about the files that have been examined.
    pub fn findings(&self) -> Vec<Finding> {
        self.judge().findings(&Vec::from_iter(self.files.values()))
    }

    /// Returns the examined files that exist.
    pub fn files(&self) -> impl Iterator<Item = (&HostPath, &ExaminedFile)> {
        self.files.iter().filter(|(_, file)| file.file.is_some())
    }

    /// Returns the things that could not be looked at, each with the reason.
    pub fn not_checked(&self) -> Vec<String> {
        let large =
            self.files().filter(|(_, file)| file.file.as_ref().is_some_and(|state| state.md5.is_none()));
        let large = large.map(|(path, _)| format!("{path}: it is too large to read and to keep"));
        self.not_checked.iter().map(|(name, why)| format!("{name}: {why}")).chain(large).collect()
    }
}
