//! Finds out where a process's code comes from. The path and the file decide, never the process's name.

use super::Request;
use crate::facts::accounts::FIRST_USER_ID;
use crate::facts::shell::TEMPORARY_FOLDERS;
use crate::packages::{self, Shipped};
use crate::path::{HostPath, unescape};
use crate::proc::{self, ProcessId, TICKS_PER_SECOND};
use crate::tree::Root;
use holdfast_guard_core::{Listener, ObservedProcess, Origin};
use rustix::time::{ClockId, clock_gettime};
use sha2::{Digest, Sha256};
use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Programs that run whatever they are told to. A version or a variant may follow the name.
const INTERPRETERS: [&str; 20] = [
    "sh", "bash", "dash", "zsh", "ksh", "busybox", "python", "perl", "ruby", "php", "node", "nodejs", "lua",
    "tclsh", "gawk", "mawk", "nc", "ncat", "netcat", "socat",
];
/// The letters of the options after which an interpreter's next word is code or a module, and no script.
const CODE_OPTIONS: &[u8] = b"cemr";
const SHELL_CODE_OPTIONS: &[u8] = b"cis";
/// The options whose value is the next word.
const VALUE_OPTIONS: [&[u8]; 3] = [b"-W", b"-X", b"-o"];
const OWN_PROGRAMS: [&str; 3] = ["holdfast", holdfast_grammar::PROGRAM, holdfast_grammar::guard::PROGRAM];
/// Maximum number of a program's bytes that are hashed. Users get a lower limit than root, because they can start any
/// number of programs.
const MAX_HASHED_BYTES: u64 = 256 << 20;
const MAX_USER_HASHED_BYTES: u64 = 2 << 20;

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
    /// True if root owns the file, and no user can have mounted it at this path.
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
        let name = self.path.split().1.split('.').next().unwrap_or_default();
        INTERPRETERS.contains(&name.trim_end_matches(|c: char| c.is_ascii_digit()))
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

    /// Returns the program that a process runs, or `None` for a kernel thread, a container's process, and a process
    /// outside the tree.
    pub fn of(&self, pid: u32) -> Option<Program> {
        let (folder, link) = proc::folder(pid)?;

        // Find the program's path within the tree.
        let has_root = || {
            let own = self.root.metadata(&HostPath::new("/")).ok();
            own.zip(fs::metadata(folder.join("root")).ok()).is_some_and(|(own, its)| is_same_file(&own, &its))
        };
        let inside = link.strip_prefix(&self.real_root).ok().or_else(|| has_root().then_some(&*link))?;
        if !proc::shares_namespace(&folder, "pid") && !has_root() {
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
            is_roots: about.is_file() && about.uid() == 0 && proc::shares_namespace(&folder, "user"),
            folder,
        })
    }

    /// Returns the origin of an unexplained program, or `None` if the program is explained. `is_known` returns true for
    /// the processes that were reported before.
    pub fn origin(&self, program: &Program, is_known: impl Fn(ProcessId) -> bool) -> Option<Origin> {
        let present = self.root.metadata(&program.path).ok();
        let is_present = present.as_ref().is_some_and(|about| file_id(about) == program.file);
        let is_packaged = self.is_packaged(&program.path);
        // An upgrade leaves the old file running. Only root can have put that file there.
        let is_replaced = program.is_deleted && present.is_some() && program.is_roots;
        let came_from_its_path = is_present || is_replaced;

        let is_older_than_upgrade = || {
            let is_vendors =
                program.path.is_within_any(&["/usr"]) && !program.path.is_within_any(&["/usr/local"]);
            let id = proc::stat(program.pid).map(|stat| stat.id);
            is_vendors && program.is_roots && id.is_some_and(|id| id.start < self.upgraded && !is_known(id))
        };

        // The guard does not count as a daemon, because `guard expect` is the parent of an operator's command.
        let is_guard =
            |pid| proc::stat(pid).is_some_and(|stat| stat.name == holdfast_grammar::guard::PROGRAM);
        // Only root's Holdfast counts, because any user can start a program of their own below Holdfast's.
        let is_daemon = |pid| self.is_holdfast(pid) && proc::user(pid) == Some(0) && !is_guard(pid);
        let is_started_by_holdfast = || proc::ancestry(program.pid).any(|it| is_daemon(it.id.pid));

        match () {
            () if program.path.as_str() == proc::UNNAMED => Some(Origin::Unnamed),
            () if is_packaged && came_from_its_path && program.is_loader() => {
                (!self.runs_explained_script(program)).then_some(Origin::Disguised)
            }
            () if is_packaged && came_from_its_path => {
                program.is_interpreter().then_some(Origin::Interpreter)
            }
            () if came_from_its_path && self.request.followed.contains(&program.path) => None,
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

    /// Returns true if the package that dpkg is installing may explain a process.
    pub fn may_be_installed(&self, program: &Program, process: &ObservedProcess) -> bool {
        let is_for_packages = |path: &HostPath| {
            path.is_within_any(&["/usr", "/opt", packages::FOLDER]) && !path.is_within_any(&["/usr/local"])
        };
        match process.origin {
            Origin::Interpreter => {
                !process.listeners.contains(&Listener::Input)
                    && self.script(program).is_some_and(|it| is_for_packages(&it))
            }
            _ => program.is_roots && is_for_packages(&program.path),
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
            && proc::shares_namespace(&folder, "user")
            && owner(&folder.join("exe")) == owner(path)
    }

    /// Returns true if the process is a virtual machine.
    pub fn is_qemu(&self, program: &Program) -> bool {
        program.path.split().1.starts_with("qemu-system") && program.is_roots && !program.is_temporary()
    }

    /// Returns the file that an interpreter was told to run.
    pub fn script(&self, program: &Program) -> Option<HostPath> {
        let code_options =
            if program.path.split().1.ends_with("sh") { SHELL_CODE_OPTIONS } else { CODE_OPTIONS };
        let mut words = proc::arguments(&program.folder).into_iter();
        let word = loop {
            match words.next()? {
                word if VALUE_OPTIONS.contains(&&word[..]) => _ = words.next(),
                word if word.starts_with(b"--") => {}
                word if word.starts_with(b"-") && !word.iter().any(|c| code_options.contains(c)) => {}
                word => break word,
            }
        };
        let path = Path::new(OsStr::from_bytes(&word));
        let inside = path.strip_prefix(&self.real_root).unwrap_or(path);
        path.is_absolute().then(|| self.root.resolve(&HostPath::of_raw(inside)))
    }

    /// Returns true if an interpreter runs an explained script. A process can rewrite its command line, so the command
    /// line of an ordinary user proves nothing.
    pub fn runs_explained_script(&self, program: &Program) -> bool {
        let is_explained =
            |script: HostPath| self.is_packaged(&script) || self.request.followed.contains(&script);
        proc::user(program.pid).is_some_and(|uid| uid < FIRST_USER_ID)
            && self.script(program).is_some_and(is_explained)
    }

    /// Returns true if a system service's first process runs this program, and is this process or a parent of it. The
    /// service's unit is judged as a file. Many daemons overwrite their command lines.
    pub fn is_service(&self, program: &Program) -> bool {
        let first = || {
            let group = proc::cgroup(program.pid)
                .filter(|it| it.starts_with("/system.slice/") && it.ends_with(".service"))?;
            let members = fs::read_to_string(
                proc::hierarchy()?.join(unescape(&group.as_bytes()[1..])).join("cgroup.procs"),
            )
            .ok()?;
            members
                .lines()
                .filter_map(|pid| proc::stat(pid.parse().ok()?))
                .map(|it| (it.id.start, it.id.pid))
                .min()
        };
        let mut family = proc::ancestry(program.pid)
            .take_while(|it| self.of(it.id.pid).is_some_and(|it| it.file == program.file));
        first().is_some_and(|(_, first)| family.any(|it| it.id.pid == first))
    }

    /// Returns the SHA-256 hash of a program that the user `uid` runs, or its path if it cannot be read.
    pub fn hash(&self, program: &Program, uid: u32) -> String {
        let mut hash = Sha256::new();
        let limit = if uid == 0 { MAX_HASHED_BYTES } else { MAX_USER_HASHED_BYTES };
        let read = File::open(program.folder.join("exe")).and_then(|file| {
            hash.update(file.metadata()?.len().to_le_bytes());
            self.root.feed(&file, limit, |chunk| hash.update(chunk))
        });
        read.map_or_else(|_| program.path.to_string(), |()| hex::encode(hash.finalize()))
    }
}
