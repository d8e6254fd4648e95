//! The package database, as far as it can be trusted (dpkg(1), deb-md5sums(5), dpkg-divert(1)).
//!
//! Root can edit the database, so every entry is compared with the [`Ledger`].

mod ledger;
mod status;

use crate::path::{HostPath, MERGED_FOLDERS, SYSTEM_FOLDERS, escape};
use crate::tree::{Root, existing};
use holdfast_guard_core::{Condition, Fact, FindingCode, Fingerprint, Level};
pub use ledger::Ledger;
use ledger::Seal;
use rustix::process::{Flock, FlockType, fcntl_getlk};
pub use status::Package;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsStr;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

pub const FOLDER: &str = "/var/lib/dpkg";
pub const STATUS: &str = "/var/lib/dpkg/status";
const DIVERSIONS: &str = "/var/lib/dpkg/diversions";
const LOCKS: [&str; 2] = ["/var/lib/dpkg/lock", "/var/lib/dpkg/lock-frontend"];
const SCRIPTS: [&str; 5] = ["preinst", "postinst", "prerm", "postrm", "config"];
/// Maximum size of a file of the database. The status file of a host with 5,000 packages has about 5 MB.
const MAX_FILE_BYTES: u64 = 32 << 20;
const MAX_ENTRIES: usize = 2_000_000;
const MAX_NOT_CHECKED: usize = 5;
const MAX_TEMPLATES: usize = 20_000;
/// Endings of the many files in /usr/share that are no templates.
const DATA_ENDINGS: [&str; 14] = [
    ".gz", ".png", ".svg", ".js", ".json", ".html", ".css", ".xml", ".pm", ".pl", ".vim", ".m4", ".crt",
    ".txt",
];
/// The folders of /usr/share that hold neither code nor templates.
pub const DOCUMENT_FOLDERS: [&str; 12] = [
    "doc", "doc-base", "man", "info", "locale", "i18n", "lintian", "bug", "icons", "fonts", "zoneinfo",
    "misc",
];

pub type Md5 = [u8; 16];

/// The database's statement about a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shipped {
    File(Md5),
    /// A configuration file, which the administrator may edit.
    Conffile(Md5),
    /// A link or a folder, of which dpkg knows only the name.
    Listed,
    /// A file whose checksum was changed without a new version of its package.
    Forged,
}

/// The identity of the status file, which changes whenever dpkg has run.
pub type Stamp = (u64, i64, i64);

/// All packages of a host with their files.
#[derive(Debug, Default)]
pub struct Database {
    pub packages: Vec<Package>,
    /// The entries with the index of their package. The key is a keyed hash of the path, which saves memory.
    entries: HashMap<u64, (Shipped, u32)>,
    keys: RandomState,
    /// The files from which package scripts may generate configuration files, by their names.
    templates: BTreeMap<String, Vec<HostPath>>,
    modules: BTreeSet<String>,
    /// The new path of a diverted file, and the package that keeps the old one.
    diversions: BTreeMap<HostPath, (HostPath, String)>,
    merged: Vec<&'static str>,
    /// The changes of the database itself.
    pub conditions: Vec<Condition>,
    /// Some of the files of the database that could not be read, each with the reason.
    pub not_checked: Vec<String>,
}

/// Returns true from dpkg's first change until dpkg and apt have given up their locks. An apt that downloads, or waits at
/// its question, holds the locks too, but the database is still true. dpkg keeps a file in `updates` while it runs.
pub fn is_at_work(root: &Root, has_begun: bool) -> bool {
    locks(root).next().is_some()
        && (has_begun
            || root.list(&HostPath::new(FOLDER).join(b"updates")).is_ok_and(|files| !files.is_empty()))
}

/// Returns the process IDs of the dpkg and the apt that are at work.
pub fn workers(root: &Root) -> Vec<u32> {
    let holders = locks(root).filter_map(|lock| Some(lock.pid?.as_raw_nonzero().get().unsigned_abs()));
    if is_at_work(root, false) { holders.collect() } else { Vec::new() }
}

/// Returns the locks that dpkg or apt holds. Never takes a lock itself.
fn locks(root: &Root) -> impl Iterator<Item = Flock> {
    let files = LOCKS.iter().filter_map(|lock| root.open_regular(&HostPath::new(lock)).ok());
    files.filter_map(|file| fcntl_getlk(file, &Flock::from(FlockType::WriteLock)).ok()?)
}

pub fn stamp(root: &Root) -> io::Result<Stamp> {
    let missing = || {
        io::Error::other(
            "there is no dpkg database, so packaged jobs are reported too, and programs are not checked",
        )
    };
    let about = existing(root.metadata(&HostPath::new(STATUS)))?.ok_or_else(missing)?;
    Ok((about.ino(), about.ctime(), about.ctime_nsec()))
}

fn info(package: &Package, kind: &str) -> HostPath {
    HostPath::new(FOLDER).join(b"info").join(format!("{}.{kind}", package.name).as_bytes())
}

/// Reads a file of the database. Anything else at its path counts as empty, so that it cannot blind the guard.
fn read(root: &Root, path: &HostPath) -> Vec<u8> {
    root.bytes(path, MAX_FILE_BYTES).unwrap_or_default()
}

fn raw_path(bytes: &[u8]) -> HostPath {
    HostPath::of_raw(Path::new(OsStr::from_bytes(bytes)))
}

fn lines(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    bytes.split(|byte| *byte == b'\n').filter(|line| !line.is_empty())
}

fn parse_md5(text: &[u8]) -> Option<Md5> {
    let mut md5 = Md5::default();
    hex::decode_to_slice(text, &mut md5).ok().map(|()| md5)
}

/// Returns the paths and checksums that a package lists, before any diversion.
fn md5sums(content: &[u8]) -> Vec<(HostPath, Md5)> {
    let entry = |line: &[u8]| Some((raw_path(line.get(34..)?), parse_md5(&line[..32])?));
    lines(content).filter_map(entry).collect()
}

impl Database {
    /// Returns a database without packages, which gives each file the same path as the full one does.
    pub fn empty(root: &Root) -> Database {
        let is_merged = |top: &&str| root.link(&HostPath::new(top)).is_some();
        Database { merged: MERGED_FOLDERS.into_iter().filter(is_merged).collect(), ..Database::default() }
    }

    /// Reads the database, and adds the packages of new versions to the ledger.
    pub fn load(root: &Root, ledger: &mut Ledger) -> io::Result<Database> {
        let mut database = Database::empty(root);
        database.read_diversions(root);
        let mut seals = BTreeMap::new();
        for mut package in status::parse(&root.bytes(&HostPath::new(STATUS), MAX_FILE_BYTES)?) {
            let mut seal = ledger.seal(&package);
            database.add(root, &mut package, &mut seal);
            seals.insert(package.name.clone(), seal);
            database.packages.push(package);
            if database.entries.len() > MAX_ENTRIES {
                return Err(io::Error::other("it lists too many files"));
            }
        }
        ledger.update(seals);
        database.entries.shrink_to_fit();
        Ok(database)
    }

    fn read_diversions(&mut self, root: &Root) {
        let content = read(root, &HostPath::new(DIVERSIONS));
        for [from, to, package] in Vec::from_iter(lines(&content)).as_chunks().0 {
            let from = raw_path(from);
            let to = raw_path(to);
            let package = escape(package);
            if package == ":" {
                let text = format!("a local diversion keeps packages from installing {from}");
                self.report(
                    HostPath::new(DIVERSIONS),
                    from.as_str().as_bytes(),
                    text,
                    "see `dpkg-divert --list`".into(),
                );
            }
            self.diversions.insert(from, (to, package));
        }
    }

    fn report(&mut self, path: HostPath, identity: &[u8], text: String, remedy: String) {
        let fingerprint = Fingerprint::of(&[path.as_str().as_bytes(), identity]);
        let fact = Fact::new(FindingCode::PackageDatabaseChanged, fingerprint, Level::Warning, text);
        self.conditions.push(Condition::new(path.as_str(), fact, &remedy));
    }

    /// Reads a file whose entries the ledger records. If the read fails, the recording is postponed, so that the true
    /// content does not count as forged later.
    fn read_sealed(&mut self, root: &Root, package: &Package, part: &str, seal: &mut Seal) -> Vec<u8> {
        let path = info(package, part);
        root.bytes(&path, MAX_FILE_BYTES).unwrap_or_else(|error| {
            seal.postpone(part);
            self.not_checked
                .extend((self.not_checked.len() < MAX_NOT_CHECKED).then(|| format!("{path}: {error}")));
            Vec::new()
        })
    }

    /// Adds the files of one package to the database. `seal` holds the hashes that were recorded for this version of the
    /// package. A script or checksum that the seal lacks counts as forged, and is reported.
    fn add(&mut self, root: &Root, package: &mut Package, seal: &mut Seal) {
        let conffiles = std::mem::take(&mut package.conffiles);
        let sums = md5sums(&self.read_sealed(root, package, "md5sums", seal));
        let list = read(root, &info(package, "list"));

        let mut forged = BTreeMap::<HostPath, Vec<u8>>::new();
        for name in SCRIPTS {
            let script = self.read_sealed(root, package, name, seal);
            if !script.is_empty() && !seal.has(name, name, &script) {
                forged.insert(info(package, name), script);
            }
        }

        // `is_obsolete` is `None` for an ordinary file, and has a value for a configuration file.
        let files = sums.into_iter().map(|(path, md5)| (path, md5, None));
        for (path, md5, is_obsolete) in
            files.chain(conffiles.into_iter().map(|file| (file.path, file.md5, Some(file.is_obsolete))))
        {
            root.step();
            let is_conffile = is_obsolete.is_some();
            let mut shipped = if is_conffile { Shipped::Conffile(md5) } else { Shipped::File(md5) };

            // dpkg keeps the checksum of a configuration file in its status file, and any other in the package's md5sums.
            let sealed_part = if is_conffile { "status" } else { "md5sums" };
            if !seal.has(sealed_part, path.as_str(), &md5) {
                let checksum_file =
                    if is_conffile { HostPath::new(STATUS) } else { info(package, "md5sums") };
                forged.entry(checksum_file).or_default().extend(path.as_str().bytes().chain(md5));
                shipped = Shipped::Forged;
            }

            let path = self.installed_path(package, path);
            if matches!(shipped, Shipped::File(_)) {
                self.index(&path);
            }
            // A file that has moved to another package stays listed in the first as obsolete.
            if is_obsolete != Some(true) || self.shipped(&path).is_none_or(|other| other == Shipped::Listed) {
                self.entries.insert(self.keys.hash_one(&path), (shipped, self.packages.len() as u32));
            }
        }

        for path in lines(&list).map(raw_path) {
            root.step();
            let key = self.keys.hash_one(self.installed_path(package, path.clone()));
            // A name matters only for a link, and only if its target is explained too.
            self.entries.entry(key).or_insert((Shipped::Listed, self.packages.len() as u32));
        }

        for (path, identity) in forged {
            let text =
                format!("the database of the package {} has changed, but not its version", package.name);
            self.report(path, &identity, text, package.reinstall());
        }
    }

    fn index(&mut self, path: &HostPath) {
        match path.names()[..] {
            ["usr", "lib", "modules", .., name] => {
                self.modules.extend(name.split_once(".ko").map(|(module, _)| module.replace('-', "_")));
            }
            ["usr", "share", folder, name] | ["usr", "share", folder, _, name]
                if !DATA_ENDINGS.iter().any(|ending| name.ends_with(ending))
                    && !DOCUMENT_FOLDERS.contains(&folder)
                    && self.templates.len() < MAX_TEMPLATES =>
            {
                // base-files ships root's .bashrc as dot.bashrc.
                let name = name.strip_prefix("dot").filter(|rest| rest.starts_with('.')).unwrap_or(name);
                let name = if folder == "pam-configs" { folder } else { name };
                self.templates.entry(name.into()).or_default().push(path.clone());
            }
            _ => {}
        }
    }

    fn installed_path(&self, package: &Package, path: HostPath) -> HostPath {
        let diverted = self.diversions.get(&path).filter(|(_, owner)| owner != package.base_name());
        self.canonical(diverted.map_or(path, |(to, _)| to.clone()))
    }

    /// Returns the path below /usr for one that goes through /bin, /sbin or /lib, if those are links.
    pub fn canonical(&self, path: HostPath) -> HostPath {
        match path.as_str().split('/').nth(1).is_some_and(|top| self.merged.contains(&top)) {
            true => HostPath::new(format!("/usr{path}")),
            false => path,
        }
    }

    /// Returns the installed paths of a package's files, except for its configuration files.
    pub fn files(&self, root: &Root, package: &Package) -> Vec<HostPath> {
        md5sums(&read(root, &info(package, "md5sums")))
            .into_iter()
            .map(|(path, _)| self.installed_path(package, path))
            .collect()
    }

    pub fn shipped(&self, path: &HostPath) -> Option<Shipped> {
        self.entries.get(&self.keys.hash_one(path)).map(|(shipped, _)| *shipped)
    }

    pub fn package(&self, path: &HostPath) -> Option<&Package> {
        self.packages.get(self.entries.get(&self.keys.hash_one(path))?.1 as usize)
    }

    /// Returns a file's trusted checksum in hexadecimal.
    pub fn md5(&self, path: &HostPath) -> Option<String> {
        match self.shipped(path)? {
            Shipped::File(md5) | Shipped::Conffile(md5) => Some(hex::encode(md5)),
            Shipped::Listed | Shipped::Forged => None,
        }
    }

    /// Returns the packaged files of this name below /usr/share. The name `pam-configs` gives PAM's profiles.
    pub fn templates(&self, name: &str) -> &[HostPath] {
        self.templates.get(name).map_or(&[], Vec::as_slice)
    }

    pub fn has_module(&self, name: &str) -> bool {
        self.modules.contains(&name.replace('-', "_"))
    }

    /// Returns true if a package has a program of this name on every user's path, or on root's.
    pub fn has_program(&self, name: &str) -> bool {
        SYSTEM_FOLDERS.iter().any(|folder| self.shipped(&HostPath::new(format!("{folder}/{name}"))).is_some())
    }
}
