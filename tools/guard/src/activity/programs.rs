//! Finds out where a process's code comes from. The path and the file decide, never the process's name.

use super::Request;
use crate::facts::shell::TEMPORARY_FOLDERS;
use crate::packages::{self, Shipped};
use crate::path::HostPath;
use crate::proc::{self, ProcessId, TICKS_PER_SECOND};
use crate::tree::Root;
use holdfast_guard_core::Origin;
use rustix::time::{ClockId, clock_gettime};
use sha2::{Digest, Sha256};
use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Programs that run whatever they are told to. A version or a variant may follow the name.
const INTERPRETERS: [&str; 19] = [
    "sh", "bash", "dash", "zsh", "ksh", "busybox", "python", "perl", "ruby", "php", "node", "lua", "tclsh",
    "gawk", "mawk", "nc", "ncat", "netcat", "socat",
];
/// The letters of the options after which an interpreter's next word is code or a module, and no script.
const CODE_OPTIONS: &[u8] = b"cemr";
const OWN_PROGRAMS: [&str; 3] = ["holdfast", holdfast_grammar::PROGRAM, holdfast_grammar::guard::PROGRAM];
/// Maximum number of a program's bytes that are hashed.
const MAX_HASHED_BYTES: u64 = 256 << 20;

/// The device, the inode and the time of the last change of a file.
pub type FileId = (u64, u64, i64, i64);

/// The program of a process that belongs to the host.
pub struct Program {
    pid: u32,
    /// The folder in /proc.
    pub folder: PathBuf,
    pub path: HostPath,
    pub file: FileId,
    is_deleted: bool,
    is_roots: bool,
}

/// Explains the programs of one host.
pub struct Programs<'a> {
    root: &'a Root,
    request: &'a Request,
    real_root: PathBuf,
    /// The folder from which Holdfast runs.
    own_folder: PathBuf,
    /// The time when dpkg last wrote its database, in ticks since boot.
    upgraded: u64,
}

pub fn file_id(about: &Metadata) -> FileId {
    (about.dev(), about.ino(), about.ctime(), about.ctime_nsec())
}

fn is_same_file(a: &Metadata, b: &Metadata) -> bool {
    (a.dev(), a.ino()) == (b.dev(), b.ino())
}

impl Program {
    pub fn is_interpreter(&self) -> bool {
        let name = self.path.split().1;
        INTERPRETERS.contains(&name.split(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or(name))
    }

    fn is_loader(&self) -> bool {
        self.path.split().1.starts_with("ld-linux")
    }

    fn is_temporary(&self) -> bool {
        self.path.is_within_any(&TEMPORARY_FOLDERS)
            || self.path.is_within_any(&["/dev", "/run/lock", "/run/user"])
    }
}

impl<'a> Programs<'a> {
    pub fn new(root: &'a Root, request: &'a Request) -> Programs<'a> {
        let booted = crate::host::now().0.saturating_sub(clock_gettime(ClockId::Boottime).tv_sec as u64);
        let status = root.metadata(&HostPath::new(packages::STATUS)).map_or(0, |about| about.ctime() as u64);
        Programs {
            root,
            request,
            real_root: request.real_root.canonicalize().unwrap_or_default(),
            own_folder: std::env::current_exe()
                .ok()
                .and_then(|own| Some(own.parent()?.into()))
                .unwrap_or_default(),
            upgraded: status.saturating_sub(booted).saturating_mul(TICKS_PER_SECOND),
        }
    }

    /// Returns `None` for a kernel thread, a container's process, and a process outside the tree.
    pub fn of(&self, pid: u32) -> Option<Program> {
        let (folder, link) = proc::folder(pid)?;
        let has_root = || {
            let own = self.root.metadata(&HostPath::new("/")).ok();
            own.zip(fs::metadata(folder.join("root")).ok()).is_some_and(|(own, its)| is_same_file(&own, &its))
        };
        let inside = link.strip_prefix(&self.real_root).ok().or_else(|| has_root().then_some(&*link))?;
        let namespace = |folder: &Path| fs::read_link(folder.join("ns/pid")).ok();
        if namespace(&folder) != namespace(Path::new("/proc/self")) && !has_root() {
            return None;
        }
        // A user's own file system may refuse even root.
        let about = fs::metadata(folder.join("exe")).ok().or_else(|| fs::metadata(&folder).ok())?;
        let name = inside.as_os_str().as_bytes();
        let unlinked = name.strip_suffix(b" (deleted)");
        Some(Program {
            pid,
            path: self
                .request
                .database
                .canonical(HostPath::of_raw(Path::new(OsStr::from_bytes(unlinked.unwrap_or(name))))),
            file: file_id(&about),
            is_deleted: unlinked.is_some(),
            is_roots: about.is_file() && about.uid() == 0,
            folder,
        })
    }

    /// Returns `None` if the program is explained. `is_known` tells the processes that were reported before.
    pub fn origin(&self, program: &Program, is_known: impl Fn(ProcessId) -> bool) -> Option<Origin> {
        let present = self.root.metadata(&program.path).ok();
        let is_present = present.as_ref().is_some_and(|about| file_id(about) == program.file);
        let is_packaged = self.is_packaged(&program.path);
        // An upgrade leaves the old file running. Only root can have put that file there.
        let is_replaced = program.is_deleted && present.is_some() && program.is_roots;
        let is_older_than_upgrade = || {
            let is_vendors =
                program.path.is_within_any(&["/usr"]) && !program.path.is_within_any(&["/usr/local"]);
            let id = proc::stat(program.pid).map(|stat| stat.id);
            is_vendors && program.is_roots && id.is_some_and(|id| id.start < self.upgraded && !is_known(id))
        };
        let is_started_by_holdfast = || proc::ancestry(program.pid).any(|it| self.is_holdfast(it.id.pid));
        match () {
            () if is_packaged && (is_present || is_replaced) && program.is_loader() => {
                (!self.runs_explained_script(program)).then_some(Origin::Disguised)
            }
            () if is_packaged && (is_present || is_replaced) => {
                program.is_interpreter().then_some(Origin::Interpreter)
            }
            () if (is_present || is_replaced) && self.request.followed.contains(&program.path) => None,
            () if self.is_holdfast(program.pid) => None,
            () if program.is_deleted && program.path.as_str().starts_with("/memfd:") => Some(Origin::Memory),
            () if program.is_deleted && present.is_none() => {
                (!is_older_than_upgrade()).then_some(Origin::Deleted)
            }
            () if program.is_temporary() => Some(Origin::Temporary),
            () if is_packaged => Some(Origin::Disguised),
            () if self.request.database.packages.is_empty() || is_started_by_holdfast() => None,
            () => Some(Origin::Unpackaged),
        }
    }

    fn is_packaged(&self, path: &HostPath) -> bool {
        // The inventory reports a packaged program whose content has changed.
        self.request.database.shipped(path).is_some_and(|shipped| shipped != Shipped::Listed)
    }

    /// Returns true if the process runs one of the programs that lie beside the guard's own.
    pub fn is_holdfast(&self, pid: u32) -> bool {
        let Some((folder, link)) = proc::folder(pid) else { return false };
        let link = link.as_os_str().as_bytes();
        let path = Path::new(OsStr::from_bytes(link.strip_suffix(b" (deleted)").unwrap_or(link)));
        let owner = |path: &Path| fs::metadata(path).map(|about| about.uid()).ok();
        OWN_PROGRAMS.iter().any(|name| self.own_folder.join(name) == path)
            && owner(&folder.join("exe")) == owner(path)
    }

    /// Returns true if the process is a virtual machine.
    pub fn is_qemu(&self, program: &Program) -> bool {
        program.path.split().1.starts_with("qemu-system") && program.is_roots && !program.is_temporary()
    }

    /// Returns the file that an interpreter was told to run.
    pub fn script(&self, program: &Program) -> Option<HostPath> {
        let is_code_option =
            |word: &[u8]| !word.starts_with(b"--") && word.iter().any(|c| CODE_OPTIONS.contains(c));
        let is_shell = program.path.split().1.ends_with("sh");
        let mut words = proc::arguments(&program.folder).into_iter();
        let word = words.find(|word| {
            !word.starts_with(b"-") || is_code_option(word) && (!is_shell || word.contains(&b'c'))
        })?;
        let path = Path::new(OsStr::from_bytes(&word));
        let inside = path.strip_prefix(&self.real_root).unwrap_or(path);
        path.is_absolute().then(|| self.root.resolve(&HostPath::of_raw(inside)))
    }

    pub fn runs_explained_script(&self, program: &Program) -> bool {
        self.script(program)
            .is_some_and(|script| self.is_packaged(&script) || self.request.followed.contains(&script))
    }

    /// Returns the SHA-256 hash of a program, or its path if it cannot be read.
    pub fn hash(&self, program: &Program) -> String {
        let mut hash = Sha256::new();
        let file = File::open(program.folder.join("exe"));
        let read = file.and_then(|file| self.root.feed(&file, MAX_HASHED_BYTES, |chunk| hash.update(chunk)));
        read.map_or_else(|_| program.path.to_string(), |()| hex::encode(hash.finalize()))
    }
}
