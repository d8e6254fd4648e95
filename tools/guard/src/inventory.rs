//! Looks at every file of a host, and returns the few that need a closer look. `facts::programs` judges those.
//!
//! The memory is bounded by the largest package and the depth of the tree. A package's files are hashed again only if
//! an inode or a change time differs, and once a week.

use crate::facts::programs;
use crate::host::now;
use crate::packages::{Database, Shipped};
use crate::path::{HostPath, unescape};
use crate::places::Homes;
use crate::tree::{Root, existing};
use holdfast_guard_core::{Condition, Fact, FindingCode, Fingerprint, Level};
use holdfast_types::UnixSeconds;
use parking_lot::Mutex;
use rustix::fs::{AtFlags, Dir, FileType, OFlags, statat};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const REHASH_SECONDS: u64 = 7 * 24 * 3600;
/// Size above which a packaged file counts as changed without being hashed.
const MAX_HASHED_BYTES: u64 = 2 << 30;
/// Maximum number of suspects below each top-level folder. Root's files are counted separately, so that a user cannot
/// hide them behind a flood of files.
const MAX_SUSPECTS: usize = 500;
const BATCH_FILES: usize = 2000;
const MAX_LISTED: usize = 10;
const MAX_LIST_BYTES: u64 = 512 << 20;
/// The types of file systems that are searched. The others are the kernel's own, or may hang.
const LOCAL_TYPES: [&str; 14] = [
    "ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "bcachefs", "jfs", "tmpfs", "devtmpfs", "overlay",
    "vfat", "rootfs",
];
/// The folders that are skipped: the kernel's file systems, and folders that hold other systems and only root may enter.
const SKIPPED: [&str; 10] = [
    "/proc",
    "/sys",
    "/var/lib/docker",
    "/var/lib/containerd",
    "/var/lib/containers",
    "/var/lib/machines",
    "/var/lib/lxc",
    "/var/lib/lxd",
    "/var/lib/incus",
    "/.snapshots",
];

/// A path that grants rights or brings code, although it is no regular file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Oddity {
    LooseFolder,
    ForeignLink,
    OpenDevice,
}

/// The part of an inventory that is kept for the next one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Memory {
    /// The time when every file was last hashed.
    hashed: UnixSeconds,
    /// A hash of the inodes and change times of each batch whose files were all intact.
    intact: BTreeMap<String, String>,
    oddities: BTreeMap<String, Oddity>,
    /// The installed packages that no source of apt offers.
    foreign_packages: Vec<String>,
}

/// The result of an inventory.
#[derive(Debug, Default)]
pub struct Inventory {
    pub suspects: BTreeSet<HostPath>,
    pub memory: Memory,
    pub not_checked: BTreeMap<HostPath, String>,
    /// The number of suspects, by their top-level folder and by whether root owns them.
    counts: BTreeMap<(HostPath, bool), usize>,
}

impl Memory {
    /// Returns what the inventory has found apart from changed files: unsafe folders, links and devices, and packages that
    /// no source of apt offers.
    pub fn conditions(&self) -> impl Iterator<Item = Condition> {
        let condition = |path: &str, code, level, text: String, remedy: &str| {
            let fact = Fact::new(code, Fingerprint::of(&[path.as_bytes(), text.as_bytes()]), level, text);
            Condition::new(path, fact, remedy)
        };

        let oddities = self.oddities.iter().map(move |(path, oddity)| {
            let (code, text, remedy) = match oddity {
                Oddity::LooseFolder => (
                    FindingCode::AccessUnexplained,
                    "ordinary users may replace the programs or the configuration in this folder",
                    "give it to root, and run chmod go-w on it",
                ),
                Oddity::ForeignLink => (
                    FindingCode::ProgramChanged,
                    "this link puts a folder that no package has shipped among the system's programs",
                    "look at the folder, and remove the link",
                ),
                Oddity::OpenDevice => (
                    FindingCode::AccessUnexplained,
                    "this device opens a disk to ordinary users",
                    "remove it",
                ),
            };
            condition(path, code, Level::Warning, text.into(), remedy)
        });

        oddities.chain(self.foreign_packages.iter().map(move |name| {
            let code = FindingCode::PackageDatabaseChanged;
            let text = format!("no source of apt offers the package {name}");
            condition(crate::packages::STATUS, code, Level::Note, text, "find out where it came from")
        }))
    }
}

/// Takes the inventory of the tree at `real_root` with this many threads.
pub fn take(root: &Root, real_root: &Path, database: &Database, last: &Memory, threads: usize) -> Inventory {
    // Trust the batches that were intact last time, unless everything is due to be hashed again.
    let is_fresh = now().0.abs_diff(last.hashed.0) < REHASH_SECONDS;
    let known = if is_fresh { &last.intact } else { &BTreeMap::new() };

    // Split the packages into batches, so that several threads can share a large package.
    let batches = Mutex::new(database.packages.iter().flat_map(|package| {
        let files = database.files(root, package);
        let batches = files.chunks(BATCH_FILES).enumerate();
        Vec::from_iter(batches.map(|(at, files)| (format!("{} {at}", package.name), files.to_vec())))
    }));
    let next_batch = || batches.lock().next();
    let verify_rest = || {
        let mut part = Inventory::default();
        while let Some((name, files)) = next_batch() {
            part.verify(root, database, files, known.get(&name), name);
        }
        part
    };

    // This thread first walks the tree, and then joins the others in verifying the batches.
    let mut inventory = Inventory::default();
    std::thread::scope(|scope| {
        let helpers = Vec::from_iter(
            (1..threads).flat_map(|_| std::thread::Builder::new().spawn_scoped(scope, verify_rest)),
        );
        inventory.walk(root, database, &foreign_mounts(real_root));
        for part in [verify_rest()].into_iter().chain(helpers.into_iter().flat_map(|helper| helper.join())) {
            inventory.suspects.extend(part.suspects);
            inventory.memory.intact.extend(part.memory.intact);
            inventory.not_checked.extend(part.not_checked);
        }
    });

    inventory.memory.hashed = if is_fresh { last.hashed } else { now() };
    inventory.memory.foreign_packages = foreign_packages(root, database);
    inventory
}

impl Inventory {
    fn skip(&mut self, path: &HostPath, why: &impl ToString) {
        if self.not_checked.len() < MAX_LISTED {
            self.not_checked.insert(path.clone(), why.to_string());
        }
    }

    fn suspect(&mut self, path: HostPath, is_roots: bool) {
        let top = path.ancestors().take_while(|folder| folder.as_str() != "/").last().unwrap_or(path.clone());
        let count = self.counts.entry((top.clone(), is_roots)).or_default();
        *count += 1;
        if *count <= if is_roots { MAX_SUSPECTS } else { MAX_LISTED } {
            self.suspects.insert(path);
        } else {
            self.not_checked.insert(top, "it has too many unexplained files to list all".into());
        }
    }

    /// Compares a batch of a package's files with their checksums. Skips the batch if its stamp, a hash of the files'
    /// inodes, sizes and change times, still equals `known`.
    fn verify(
        &mut self,
        root: &Root,
        database: &Database,
        files: Vec<HostPath>,
        known: Option<&String>,
        name: String,
    ) {
        let mut stamp = Sha256::new();
        for path in &files {
            let about =
                root.metadata(path).map(|file| (file.ino(), file.size(), file.ctime(), file.ctime_nsec()));
            stamp.update(format!("{path} {:?} {:?}\n", database.md5(path), about.ok()));
        }
        let stamp = hex::encode(&stamp.finalize()[..16]);

        if known == Some(&stamp) {
            self.memory.intact.insert(name, stamp);
            return;
        }

        let mut is_intact = true;
        for path in files {
            let is_changed = match database.shipped(&path) {
                // dpkg may have been told to leave out documents, so a missing file is no change.
                Some(Shipped::File(md5)) => {
                    existing(checksum(root, &path)).map(|now| now.is_some_and(|now| now != Some(md5)))
                }
                shipped => Ok(shipped == Some(Shipped::Forged)),
            };
            is_intact &= matches!(is_changed, Ok(false));
            match is_changed {
                Ok(false) => {}
                Ok(true) => {
                    let is_roots = true;
                    self.suspect(path, is_roots);
                }
                Err(error) => self.skip(&path, &error),
            }
        }

        if is_intact {
            self.memory.intact.insert(name, stamp);
        }
    }

    fn walk(&mut self, root: &Root, database: &Database, mounts: &BTreeMap<HostPath, Option<String>>) {
        let owner = root.metadata(&HostPath::new("/etc")).map_or(0, |about| about.uid());
        let mut waiting = vec![HostPath::new("/")];
        while let Some(folder) = waiting.pop() {
            let visited = self.visit_folder(root, database, mounts, owner, &folder, &mut waiting);
            if let Err(error) = existing(visited) {
                self.skip(&folder, &error);
            }
        }
    }

    /// Notes the suspects and oddities in one folder, and adds its subfolders to `waiting`. `owner` owns the tree.
    ///
    /// A suspect is a file that needs a closer look. An oddity is an unsafe folder, link or device, and is reported as it
    /// is. A file is loose if ordinary users may change it.
    fn visit_folder(
        &mut self,
        root: &Root,
        database: &Database,
        mounts: &BTreeMap<HostPath, Option<String>>,
        owner: u32,
        folder: &HostPath,
        waiting: &mut Vec<HostPath>,
    ) -> io::Result<()> {
        let handle = root.open(folder, OFlags::DIRECTORY | OFlags::NOFOLLOW)?;
        for entry in Dir::read_from(&handle)? {
            root.step();
            let entry = entry?;
            let name = entry.file_name();
            let path = folder.join(name.to_bytes());
            if name == c"." || name == c".." || SKIPPED.contains(&path.as_str()) {
                continue;
            } else if let Some(kind) = mounts.get(&path) {
                if let Some(kind) = kind {
                    self.skip(&path, &format!("it is a file system of the type {kind}"));
                }
                continue;
            }

            let Ok(about) = statat(&handle, name, AtFlags::SYMLINK_NOFOLLOW | AtFlags::NO_AUTOMOUNT) else {
                continue;
            };

            let is_loose = programs::is_loose(about.st_mode, about.st_uid, about.st_gid, owner);
            let is_suspect = match FileType::from_raw_mode(about.st_mode) {
                FileType::Directory => {
                    self.note_folder(&path, is_loose && !database.packages.is_empty());
                    waiting.push(path);
                    continue;
                }
                FileType::RegularFile => {
                    let has_capabilities = || {
                        let file = format!("/proc/self/fd/{}/", handle.as_raw_fd());
                        let file = Path::new(&file).join(std::ffi::OsStr::from_bytes(name.to_bytes()));
                        rustix::fs::lgetxattr(file, programs::CAPABILITIES, &mut [0_u8; 0]).is_ok()
                    };

                    // The bits 0o6000 are set-user-ID and set-group-ID.
                    let is_executable = about.st_mode & 0o111 != 0;
                    is_executable && (about.st_mode & 0o6000 != 0 || has_capabilities())
                        || programs::needs_look(database, &path, is_executable, is_loose)
                }
                FileType::Symlink => {
                    programs::link_needs_look(database, &path, || root.resolve(&path))
                        && !self.note_link(root, database, &path)
                }
                FileType::BlockDevice if about.st_mode & 0o006 != 0 || is_loose => {
                    self.note(&path, Oddity::OpenDevice);
                    false
                }
                _ => false,
            };

            if is_suspect {
                let is_roots = about.st_uid == owner || programs::is_territory(&path);
                self.suspect(path, is_roots);
            }
        }
        Ok(())
    }

    fn note(&mut self, path: &HostPath, oddity: Oddity) {
        let oddities = &mut self.memory.oddities;
        if oddities.len() < MAX_SUSPECTS && !path.ancestors().any(|up| oddities.contains_key(up.as_str())) {
            oddities.insert(path.to_string(), oddity);
        }
    }

    fn note_folder(&mut self, path: &HostPath, is_loose: bool) {
        let leads_to_place =
            || path.is_within_any(&["/etc", "/usr"]) && Homes::default().leads_to_place(path);
        if is_loose
            && (programs::is_territory(path)
                || ["/root", "/root/.ssh"].contains(&path.as_str())
                || leads_to_place())
        {
            self.note(path, Oddity::LooseFolder);
        }
    }

    /// Returns true if a link leads to a folder, and notes it if that folder is foreign.
    fn note_link(&mut self, root: &Root, database: &Database, path: &HostPath) -> bool {
        let is_folder = root.metadata(path).is_ok_and(|about| about.is_dir());
        let is_foreign = |target: HostPath| {
            // Packages link to folders that their scripts make.
            let is_made = database.shipped(path).is_some()
                && target.is_within_any(&["/etc", "/run", "/usr", "/var/lib", "/var/cache", "/var/log"]);
            database.shipped(&target).is_none() && !programs::is_territory(&target) && !is_made
        };
        if is_folder && is_foreign(root.resolve(path)) {
            self.note(path, Oddity::ForeignLink);
        }
        is_folder && !matches!(database.shipped(path), Some(Shipped::File(_)))
    }
}

/// Returns a file's MD5, or `None` if it is too large to be a package's.
fn checksum(root: &Root, path: &HostPath) -> io::Result<Option<[u8; 16]>> {
    let file = root.open_regular(path)?;
    let mut md5 = md5::Md5::default();
    if file.metadata()?.size() > MAX_HASHED_BYTES {
        return Ok(None);
    }
    root.feed(&file, MAX_HASHED_BYTES, |chunk| md5::Digest::update(&mut md5, chunk))?;
    Ok(Some(md5::Digest::finalize(md5).into()))
}

/// Returns the mount points below the root that are not searched, each with its type if it may hold set-id programs.
/// Source: proc_pid_mountinfo(5).
fn foreign_mounts(real_root: &Path) -> BTreeMap<HostPath, Option<String>> {
    let real_root = real_root.canonicalize().unwrap_or_default();
    let mut mounts = BTreeMap::new();
    for line in crate::path::escape(&std::fs::read("/proc/self/mountinfo").unwrap_or_default()).split(r"\x0a")
    {
        // Fields 4 and 5 are the mount point and its options. The type follows the separator "-".
        let fields = Vec::from_iter(line.split(' '));
        let (Some([point, options]), Some(kind)) = (
            fields.get(4..6).and_then(<[_]>::first_chunk),
            fields.iter().skip_while(|field| **field != "-").nth(1),
        ) else {
            continue;
        };

        // The kernel writes white space and backslashes in octal. Convert them to the form that `unescape` reads.
        let octal = [("040", "20"), ("011", "09"), ("012", "0a"), ("134", "5c")];
        let point = octal.iter().fold((*point).to_owned(), |point, (from, to)| {
            point.replace(&format!(r"\x5c{from}"), &format!(r"\x{to}"))
        });
        let Ok(path) =
            PathBuf::from(unescape(point.as_bytes())).strip_prefix(&real_root).map(HostPath::of_raw)
        else {
            continue;
        };

        // A later mount hides an earlier one.
        mounts.remove(&path);
        if !LOCAL_TYPES.contains(kind) {
            let may_grant =
                !options.contains("nosuid") && !path.is_within_any(&["/dev", "/run"]) && *kind != "autofs";
            mounts.insert(path, may_grant.then(|| (*kind).to_owned()));
        }
    }
    mounts
}

/// Returns some installed packages whose names are in none of apt's lists. Without readable lists, it returns none.
fn foreign_packages(root: &Root, database: &Database) -> Vec<String> {
    let installed = database.packages.iter().filter(|package| package.is_installed);
    let mut names = BTreeSet::from_iter(installed.map(|package| package.base_name().as_bytes()));
    let all = names.len();
    let lists = root.list(&HostPath::new("/var/lib/apt/lists")).unwrap_or_default();

    for list in lists
        .iter()
        .filter(|list| list.as_str().ends_with("_Packages"))
        .filter_map(|list| root.open_regular(list).ok())
    {
        let mut line = Vec::new();
        _ = root.feed(&list, MAX_LIST_BYTES, |chunk| {
            for piece in chunk.split_inclusive(|byte| *byte == b'\n') {
                line.extend(&piece[..piece.len().min(256_usize.saturating_sub(line.len()))]);
                if piece.ends_with(b"\n") {
                    if let Some(name) = line.strip_prefix(b"Package: ") {
                        names.remove(name.trim_ascii());
                    }
                    line.clear();
                }
            }
        });
    }

    // If most packages are in no list, apt's main list is missing.
    let foreign = names.iter().take(if names.len() * 2 < all { MAX_LISTED } else { 0 });
    foreign.map(|name| crate::path::escape(name)).collect()
}
