//! The guard's picture of one host: its watched files, their histories, and what explains them.

mod database;
mod surveys;

pub use surveys::LOG_SECONDS;

use crate::activity::Activity;
use crate::error::Error;
use crate::exposure::Exposure;
use crate::facts::{self, Account, Context};
use crate::inventory::Inventory;
use crate::output;
use crate::packages::{Database, Ledger};
use crate::path::HostPath;
use crate::places::{Found, Homes, is_required, is_vendor};
use crate::state::State;
use crate::tree::{HostFile, Tree, is_no_file};
use holdfast_guard_core::{
    Acceptance, Accepted, Author, Change, Condition, ExaminedFile, FileHistory, FileState, Finding,
    Fingerprint, InstallLog, Judge, LinkLog, Record, RecordKind, Source, Version, Window, Writers,
};
use holdfast_types::UnixSeconds;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const WAITING_FOR_DPKG: &str = "the checksums of programs, the processes from /usr and /opt, and changes of root's files \
                                without an author: dpkg is at work, and they are judged when it has ended";
const PASSWD: &str = "/etc/passwd";
/// Maximum number of files that are watched because an effect runs or reads them.
const MAX_FOLLOWED: usize = 2000;
/// Maximum length of a chain of scripts that a command follows.
const MAX_FOLLOW_DEPTH: usize = 8;
/// Time without progress after which a command gives up a survey or the package database.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);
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
    database: Arc<Database>,
    refresh: database::Refresh,
    accounts: Vec<Account>,
    homes: Homes,
    /// The files that an effect runs or reads, each with the file that has the effect.
    followed: BTreeMap<HostPath, HostPath>,
    inventory: Inventory,
    exposure: Exposure,
    activity: Activity,
    conditions: Vec<Condition>,
    accepted: Accepted,
    links: LinkLog,
    installs: InstallLog,
    files: BTreeMap<HostPath, ExaminedFile>,
    unsaved: BTreeMap<HostPath, Unsaved>,
    /// The changes that the journal has not taken yet, each with the owner of its file.
    news: Vec<(u32, Record)>,
    unsaved_bytes: usize,
    unsaved_ledger: Option<Ledger>,
    has_unsaved_surveys: bool,
    has_unsaved_links: bool,
    has_unsaved_installs: bool,
    has_unsaved_baseline: bool,
    /// True while the first histories are written, which are flushed together.
    has_unflushed_files: bool,
    /// The things that the guard could not check, by name, each with the reason.
    not_checked: BTreeMap<String, io::Error>,
}

impl Host {
    /// Opens a tree. The caller must read the package database before it examines a file.
    pub fn open(root: &Path, state: Option<State>) -> Result<Host, Error> {
        let tree = Tree::open(root).map_err(|source| Error::Root { root: root.into(), source })?;
        let is_new = state.as_ref().map(State::has_baseline).transpose()? != Some(true);
        let empty = tree.attempt(&HostPath::new("/"), |root, _| Ok(Database::empty(root)));

        let mut host = Host {
            root: root.into(),
            tree,
            state,
            is_new,
            database: Arc::new(empty.ok().flatten().unwrap_or_default()),
            refresh: database::Refresh::default(),
            accounts: Vec::new(),
            homes: Homes::default(),
            followed: BTreeMap::new(),
            inventory: Inventory::default(),
            exposure: Exposure::default(),
            activity: Activity::default(),
            news: Vec::new(),
            conditions: Vec::new(),
            unsaved_ledger: None,
            has_unsaved_surveys: false,
            accepted: Accepted::default(),
            links: LinkLog::default(),
            installs: InstallLog::default(),
            files: BTreeMap::new(),
            unsaved: BTreeMap::new(),
            unsaved_bytes: 0,
            has_unsaved_links: false,
            has_unsaved_installs: false,
            has_unsaved_baseline: false,
            has_unflushed_files: false,
            not_checked: BTreeMap::new(),
        };

        host.links = host.load("the history of interfaces", State::links).unwrap_or_default();
        host.installs = host.load("the installations by strangers", State::installs).unwrap_or_default();
        host.inventory.memory = host.load("the last inventory", State::inventory).unwrap_or_default();
        host.exposure.memory = host.load("the last logins", State::exposure).unwrap_or_default();
        host.refresh_accepted();
        host.refresh_accounts();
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
        result.map_err(|error| self.not_checked.insert(name.into(), error)).ok()
    }

    fn load<T>(&mut self, name: &str, read: impl FnOnce(&State) -> io::Result<T>) -> Option<T> {
        let result = read(self.state.as_ref()?);
        self.checked(name, result)
    }

    /// Reads the acceptances again. Returns true if they have changed.
    pub fn refresh_accepted(&mut self) -> bool {
        let accepted =
            self.load("the accepted findings", State::accepted).filter(|new| *new != self.accepted);
        accepted.map(|accepted| self.accepted = accepted).is_some()
    }

    /// Reads the accounts again. Returns true if their home folders have changed.
    pub fn refresh_accounts(&mut self) -> bool {
        // `Host::read` reports a file that cannot be read.
        let content = self.tree.read(&HostPath::new(PASSWD)).ok().flatten().and_then(|file| file.content);
        self.accounts = content.map_or(std::mem::take(&mut self.accounts), |content| Account::all(&content));
        self.accounts
            .iter_mut()
            .for_each(|account| account.home = self.database.canonical(account.home.clone()));
        let homes = Homes::new(&self.accounts);
        std::mem::replace(&mut self.homes, homes) != self.homes
    }

    /// Returns the path by which the guard knows a file that may also be reached through /bin, /sbin or /lib.
    pub fn canonical(&self, path: HostPath) -> HostPath {
        self.database.canonical(path)
    }

    pub fn homes(&self) -> &Homes {
        &self.homes
    }

    /// Returns true if a change of this path must be examined.
    pub fn is_watched(&self, path: &HostPath) -> bool {
        self.files.contains_key(path) || self.followed.contains_key(path) || self.homes.place(path).is_some()
    }

    /// Returns true if a folder is at this path, or was there with watched files.
    pub fn is_or_was_folder(&self, path: &HostPath) -> bool {
        let first = self.files.range(path.join(b"")..).next();
        first.is_some_and(|(first, _)| first.is_within(path)) || self.tree.is_folder(path).unwrap_or(true)
    }

    /// Returns the watched files at or below `folder` that exist, may exist, or did exist, and their folders.
    pub fn search(&mut self, folder: &HostPath) -> Found {
        let mut found = self.homes.search(&self.tree, folder);
        found.files = found.files.into_iter().map(|path| self.canonical(path)).collect();
        let is_folder_error =
            |name: &String| name.strip_suffix('/').is_some_and(|name| HostPath::new(name).is_within(folder));
        self.not_checked.retain(|name, _| !is_folder_error(name));
        self.not_checked.extend(
            std::mem::take(&mut found.errors).into_iter().map(|(path, why)| (format!("{path}/"), why)),
        );
        let stored =
            (self.files.is_empty() && !self.is_new).then(|| self.load("the list of histories", State::paths));
        let known = self
            .files
            .keys()
            .chain(self.followed.keys())
            .cloned()
            .chain(stored.flatten().into_iter().flatten());
        found.files.extend(known.filter(|path| path.is_within(folder)));
        found
    }

    /// Works out which files the open and the accepted effects use. Returns those that have come or gone.
    pub fn follow(&mut self) -> Vec<HostPath> {
        let has_reader = |path: &HostPath| self.homes.reader(path).is_some();
        let with_effects = self.files.iter().filter(|(_, file)| !file.facts.is_empty());
        let mut waiting = Vec::from_iter(with_effects.map(|(path, _)| path.clone()).filter(has_reader));
        // Follow the system's own places first, because users can fill their places up to the limit.
        waiting.sort_by_key(|path| self.files.get(path).and_then(|file| Some(file.file.as_ref()?.uid == 0)));

        let mut followed = BTreeMap::new();
        while let Some(by) = waiting.pop() {
            let programs =
                self.files.get(&by).into_iter().flat_map(|file| &file.facts).flat_map(|fact| &fact.programs);
            for path in programs.map(HostPath::new).filter(|path| !has_reader(path)) {
                if followed.len() < MAX_FOLLOWED && !followed.contains_key(&path) {
                    followed.insert(path.clone(), by.clone());
                    waiting.push(path);
                }
            }
        }

        let full = (followed.len() == MAX_FOLLOWED).then(|| io::Error::other("there are too many"));
        self.checked("the files that jobs run", full.map_or(Ok(()), Err));

        let before = std::mem::replace(&mut self.followed, followed);
        let changed = before.keys().chain(self.followed.keys());
        changed
            .filter(|path| before.contains_key(path) != self.followed.contains_key(path))
            .cloned()
            .collect()
    }

    fn context(&self) -> Context<'_> {
        Context {
            tree: &self.tree,
            state: self.state.as_ref(),
            database: &self.database,
            accounts: &self.accounts,
            homes: &self.homes,
            is_first_look: self.is_new,
        }
    }

    /// Reads a file. Returns `None`, and notes the reason, if it cannot be read.
    pub fn read(&mut self, path: &HostPath) -> Option<Option<HostFile>> {
        // A link that only enables its target does not change with that target's content.
        let as_link = |file: HostFile| match facts::is_explained_link(self.context(), path, &file) {
            true => HostFile {
                state: FileState { link: file.state.link, ..FileState::default() },
                content: None,
                ..file
            },
            false => file,
        };
        let read = self.tree.read(path).map(|file| file.map(as_link));
        let is_no_file = read.as_ref().is_err_and(is_no_file);
        self.checked(path.as_str(), read).or(is_no_file.then_some(None))
    }

    /// Returns all facts about a file, with its history.
    fn extract(&mut self, path: &HostPath, file: Option<&HostFile>) -> ExaminedFile {
        let in_memory = self.files.remove(path).map(|known| known.history);
        let stored = match self.unsaved.contains_key(path) {
            true => None,
            false => self.load(&format!("the history of {path}"), |state| state.history(path)),
        };
        let history = stored.or(in_memory).unwrap_or_default();
        ExaminedFile {
            path: path.to_string(),
            file: file.map(|file| file.state.clone()),
            facts: facts::of(self.context(), path, file, &history, self.followed.get(path)),
            package_md5: self.database.md5(path),
            history,
        }
    }

    /// Takes `file` as the present state of a path, and loads its history.
    pub fn examine(&mut self, path: &HostPath, file: Option<&HostFile>) -> &ExaminedFile {
        let mut examined = self.extract(path, file);
        examined.drop_explained();
        self.files.entry(path.clone()).or_insert(examined)
    }

    /// Calls `visit` for every watched file, for `more`, and for the files that their effects use.
    fn visit_all(&mut self, more: BTreeSet<HostPath>, visit: fn(&mut Host, &HostPath, Option<&HostFile>)) {
        let mut paths = Vec::from_iter(self.search(&HostPath::new("/")).files.union(&more).cloned());
        // Files that keep changing must not keep the command from ending.
        for _ in 0..MAX_FOLLOW_DEPTH {
            for path in paths {
                if let Some(file) = self.read(&path) {
                    visit(self, &path, file.as_ref());
                }
            }
            paths = self.follow();
        }
    }

    /// Examines every watched file and `suspects`, and writes nothing.
    pub fn examine_all(&mut self, suspects: BTreeSet<HostPath>) {
        self.visit_all(suspects, |host, path, file| _ = host.examine(path, file));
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
        // Keep the history and the facts as they were in memory, to tell later what has changed.
        let (old_history, old_facts) = self
            .files
            .get(path)
            .map(|known| (known.history.clone(), known.facts.clone()))
            .unwrap_or_default();
        let mut examined = self.extract(path, file);
        let stored = examined.history.clone();

        // An upgrade is one line in the record of packages, and not a version of each program.
        let has_history =
            !is_vendor(path) && self.homes.place(path).is_some_and(|place| place.is_configuration());
        let is_quiet = examined.facts.is_empty()
            || source == Source::Installed && examined.facts.iter().all(|fact| !fact.code.is_damage());
        if stored.versions().is_empty() && !has_history && is_quiet {
            return false;
        }

        let source = if self.is_new && stored.versions().is_empty() { Source::Baseline } else { source };
        examined.history.record(Change {
            at: now(),
            source,
            file: examined.file.as_ref(),
            facts: &examined.facts,
            writers,
        });
        examined.history.note_package(examined.package_md5.as_deref());
        examined.drop_explained();
        let good = self.judge().good_version(&examined).map(|version| version.number);
        examined.history.trim(good);
        if examined.history.versions().is_empty() {
            return false;
        }

        let has_changed = examined.history != old_history || examined.facts != old_facts;
        let is_stored = examined.history == stored;
        let previous_history = if old_history.versions().is_empty() { &stored } else { &old_history };
        self.note_news(path, previous_history, &examined.history);
        self.files.insert(path.clone(), examined);

        // Queue the content for saving, unless it is already queued or stored.
        let lacks = |file: &&HostFile| {
            let mut waiting = self.unsaved.get(path).into_iter().flat_map(|unsaved| &unsaved.contents);
            file.content.is_some()
                && waiting.all(|waiting| waiting.state.sha256 != file.state.sha256)
                && self.state.iter().any(|state| state.content(path, &file.state).is_none())
        };
        // If the state folder accepts no writes, the memory limit is reached. The content is then dropped, and a later
        // scan stores it.
        let content = file.filter(lacks).filter(|_| self.unsaved_bytes < MAX_UNSAVED_BYTES);
        if content.is_some() || !is_stored {
            let unsaved =
                self.unsaved.entry(path.clone()).or_insert(Unsaved { stored, contents: Vec::new() });
            unsaved.contents.extend(content.cloned());
            self.unsaved_bytes += content.map_or(0, |file| file.state.size as usize);
        }

        if self.unsaved_bytes >= MAX_UNSAVED_BYTES {
            // Ignore the error here. The caller saves again, and reports the error then.
            _ = self.save(|| true);
        }
        has_changed
    }

    fn note_news(&mut self, path: &HostPath, known: &FileHistory, history: &FileHistory) {
        let last = known.versions().last().map_or(0, |last| last.number);
        let mut before = None;
        for version in history.versions() {
            // Skip the versions that packages wrote, because the journal gets one line for the whole run of dpkg.
            if version.number > last && !matches!(version.source, Source::Baseline | Source::Installed) {
                let by = Author::credits(&version.authors);
                let text =
                    format!("version {} {}{by}", version.number, output::change(path, before, version));
                let owner = [Some(version), before].into_iter().find_map(|it| Some(it?.file.as_ref()?.uid));
                self.news.push((
                    owner.unwrap_or(0),
                    Record::new(RecordKind::Change, version.at, path.as_str(), &text),
                ));
            }
            before = Some(version);
        }
    }

    /// Returns the changes since the last call, each with the owner of its file.
    pub fn take_news(&mut self) -> Vec<(u32, Record)> {
        std::mem::take(&mut self.news)
    }

    /// Records every watched file and `suspects`, without an author.
    pub fn record_all(&mut self, suspects: BTreeSet<HostPath>) {
        self.has_unflushed_files = self.is_new;
        self.visit_all(suspects, |host, path, file| {
            _ = host.record(path, file, Source::Changed, Writers::default())
        });
        self.has_unsaved_baseline = self.is_new
            || self.state.iter().any(|state| state.root().ok().flatten() != self.root.canonicalize().ok());
        self.is_new = false;
    }

    pub fn record_link(&mut self, link: String, is_up: bool, author: Author) {
        self.links.record(now(), link, is_up, author);
        self.has_unsaved_links = true;
    }

    pub fn links(&self) -> &LinkLog {
        &self.links
    }

    /// Judges a process that writes the package database. Returns true if it works for a stranger.
    pub fn record_install(&mut self, author: Author) -> bool {
        let is_strangers = self.installs.record(now(), author, &self.accepted);
        self.has_unsaved_installs |= is_strangers;
        self.collect_conditions();
        is_strangers
    }

    pub fn installs(&self) -> &InstallLog {
        &self.installs
    }

    pub fn is_saved(&self) -> bool {
        self.unsaved.is_empty()
            && !self.has_unsaved_links
            && !self.has_unsaved_installs
            && !self.has_unsaved_baseline
            && !self.has_unsaved_surveys
            && self.unsaved_ledger.is_none()
    }

    /// Stores what was recorded, for as long as `goes_on` returns true. The caller holds the state's lock.
    pub fn save(&mut self, goes_on: impl Fn() -> bool) -> io::Result<()> {
        let Some(state) = &self.state else { return Ok(()) };
        if self.has_unsaved_links {
            state.set_links(&self.links)?;
            self.has_unsaved_links = false;
        }
        if self.has_unsaved_installs {
            state.set_installs(&self.installs)?;
            self.has_unsaved_installs = false;
        }

        // Store the required files first, because a flood of files in one folder must not delay them.
        let mut paths = Vec::from_iter(self.unsaved.keys().cloned());
        paths.sort_by_cached_key(|path| !is_required(path));
        for path in paths {
            let (Some(unsaved), Some(file)) = (self.unsaved.get(&path), self.files.get(&path)) else {
                continue;
            };
            let is_kept =
                |kept: &&HostFile| file.history.states().any(|state| state.sha256 == kept.state.sha256);

            if self.has_unflushed_files && unsaved.stored.versions().is_empty() {
                state.set_first_history(&path, &file.history, &unsaved.contents)?;
            } else {
                for HostFile { state: about, content, .. } in unsaved.contents.iter().filter(is_kept) {
                    state.set_content(&path, about, content.as_deref().unwrap_or_default())?;
                }
                state.set_history(&path, &unsaved.stored, &file.history)?;
            }

            self.unsaved_bytes -= unsaved.contents.iter().map(|file| file.state.size as usize).sum::<usize>();
            self.unsaved.remove(&path);
            if !goes_on() {
                return Ok(());
            }
        }

        self.unsaved_ledger.iter().try_for_each(|ledger| state.set_ledger(ledger))?;
        self.unsaved_ledger = None;
        if self.has_unsaved_surveys {
            state.set_inventory(&self.inventory.memory)?;
            state.set_exposure(&self.exposure.memory)?;
            self.has_unsaved_surveys = false;
        }
        if self.has_unsaved_baseline {
            state.set_root(&self.root)?;
            self.has_unsaved_baseline = false;
            self.has_unflushed_files = false;
        }
        Ok(())
    }

    /// Deletes the histories of the files that were removed longest ago, if there are too many removed files.
    pub fn forget_removed(&mut self) -> io::Result<()> {
        let last = |file: &ExaminedFile| file.history.versions().last().map(|version| version.at);
        let removed = self.files.iter().filter(|(path, file)| file.file.is_none() && !is_required(path));
        let removed = removed.filter(|(path, _)| !self.unsaved.contains_key(*path));
        let removed = BTreeSet::from_iter(removed.map(|(path, file)| (last(file), path.clone())));
        for (_, path) in removed.into_iter().rev().skip(MAX_REMOVED_FILES) {
            self.files.remove(&path);
            self.state.iter().try_for_each(|state| state.forget(&path))?;
        }
        Ok(())
    }

    pub fn judge(&self) -> Judge<'_> {
        Judge { now: now(), accepted: &self.accepted, links: &self.links, conditions: &self.conditions }
    }

    /// Returns the findings about the files that have been examined.
    pub fn findings(&self) -> Vec<Finding> {
        self.judge().findings(&Vec::from_iter(self.files.values()))
    }

    /// Returns the acceptances of the findings that these approvals cover.
    pub fn approved(&self, windows: &[Window<'_>]) -> Vec<(Fingerprint, Acceptance, &Version)> {
        self.judge().approved(&Vec::from_iter(self.files.values()), windows)
    }

    pub fn account_name(&self, uid: u32) -> String {
        self.accounts.iter().find(|it| it.uid == uid).map_or(format!("user {uid}"), |it| it.name.clone())
    }

    /// Returns the paths whose file systems did not answer the last look.
    pub fn timed_out(&self) -> impl Iterator<Item = HostPath> {
        let late = self.not_checked.iter().filter(|(_, error)| error.kind() == io::ErrorKind::TimedOut);
        late.map(|(name, _)| HostPath::new(name))
    }

    /// Returns the facts about an examined file that no package explains.
    pub fn examined(&self, path: &HostPath) -> Option<&ExaminedFile> {
        self.files.get(path)
    }

    /// Returns the file whose effect runs or reads this one, unless this one has a place of its own.
    pub fn run_by(&self, path: &HostPath) -> Option<&HostPath> {
        self.followed.get(path)
    }

    pub fn database(&self) -> &Database {
        &self.database
    }

    /// Returns the examined files that exist.
    pub fn files(&self) -> impl Iterator<Item = (&HostPath, &ExaminedFile)> {
        self.files.iter().filter(|(_, file)| file.file.is_some())
    }

    /// Returns the things that could not be looked at, each with the reason.
    pub fn not_checked(&self) -> Vec<String> {
        let is_text = |path: &HostPath| self.homes.place(path).is_some_and(|place| place.is_configuration());
        let large = self
            .files()
            .filter(|(path, file)| file.file.as_ref().is_some_and(|state| state.is_large) && is_text(path));
        let large = large.map(|(path, _)| format!("{path}: it is too large to parse and to keep"));
        let of_inventory = self.inventory.not_checked.iter().map(|(path, why)| format!("{path}: {why}"));
        let named = self.not_checked.iter().map(|(name, why)| format!("{name}: {why}"));
        let of_surveys = self.exposure.not_checked.iter().chain(&self.activity.not_checked).cloned();
        let of_packages = self
            .is_installing()
            .then(|| WAITING_FOR_DPKG.into())
            .into_iter()
            .chain(self.database.not_checked.clone());
        of_packages.chain(named).chain(large).chain(of_inventory).chain(of_surveys).collect()
    }
}
