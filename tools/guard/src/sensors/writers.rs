//! Remembers who has written each file of whole file systems (fanotify(7)), while planned work is approved.
//!
//! A script is watched only once a job names it, and a home folder only once its account exists. Their first versions
//! would have no author, and no approval could cover them. This sensor sees only the closing of a written file, so the
//! writes to a VM's disk cost nothing.

use crate::path::HostPath;
use crate::tree::Tree;
use holdfast_guard_core::Author;
use nix::fcntl::AT_FDCWD;
use nix::sys::fanotify::{EventFFlags, Fanotify, InitFlags, MarkFlags, MaskFlags};
use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::time::SystemTime;

/// The folders whose file systems are watched.
const FOLDERS: [&str; 8] = ["/", "/etc", "/home", "/opt", "/root", "/srv", "/usr/local", "/var"];
/// The types of ext4, XFS, Btrfs, ZFS, tmpfs and overlayfs (statfs(2)). Each event opens a file, and a share may hang.
const LOCAL_TYPES: [u32; 6] = [0xef53, 0x5846_5342, 0x9123_683e, 0x2fc1_2fc1, 0x0102_1994, 0x794c_7630];
/// Number of files in each of the two generations that are remembered.
const GENERATION_FILES: usize = 10_000;
/// Maximum number of one file's writers. An unknown author stands for the others.
const MAX_WRITERS: usize = 8;
/// Maximum number of reads in a row, so that a flood of events does not starve the other sensors.
const MAX_READS: usize = 100;

/// The device, the inode and the birth time of a file. A rename keeps them.
type Inode = (u64, u64, Option<SystemTime>);

fn inode(about: &Metadata) -> Inode {
    (about.dev(), about.ino(), about.created().ok())
}

/// A fanotify group, with the size and the writers of each written file.
pub struct WriterSensor {
    group: Fanotify,
    generations: [BTreeMap<Inode, (u64, Vec<Author>)>; 2],
}

impl WriterSensor {
    pub fn open(tree: &Tree) -> io::Result<WriterSensor> {
        let of_events = EventFFlags::O_RDONLY | EventFFlags::O_NONBLOCK | EventFFlags::O_CLOEXEC;
        let group = Fanotify::init(InitFlags::FAN_CLOEXEC | InitFlags::FAN_NONBLOCK, of_events)?;
        for folder in FOLDERS.map(HostPath::new) {
            let local = tree.attempt(&folder, |root, path| {
                let folder = root.open(path, rustix::fs::OFlags::PATH)?;
                Ok(LOCAL_TYPES.contains(&(rustix::fs::fstatfs(&folder)?.f_type as u32)).then_some(folder))
            });
            if let Ok(Some(Some(folder))) = local {
                let (flags, name) = (
                    MarkFlags::FAN_MARK_ADD | MarkFlags::FAN_MARK_FILESYSTEM,
                    format!("/proc/self/fd/{}", folder.as_raw_fd()),
                );
                group.mark(flags, MaskFlags::FAN_CLOSE_WRITE, AT_FDCWD, Some(name.as_str()))?;
            }
        }
        Ok(WriterSensor { group, generations: Default::default() })
    }

    /// Returns the files that were closed, each with its process, without waiting.
    pub fn read(&mut self) -> Vec<(Metadata, u32)> {
        let mut closed = Vec::new();
        for event in (0..MAX_READS).map_while(|_| self.group.read_events().ok()).flatten() {
            match event.fd().and_then(|file| File::from(file.try_clone_to_owned().ok()?).metadata().ok()) {
                Some(about) => closed.push((about, event.pid() as u32)),
                // The queue has overflowed, so a stranger's write may be missing.
                None => (closed, self.generations) = Default::default(),
            }
        }
        closed.retain(|(about, pid)| about.nlink() > 0 && *pid != std::process::id());
        closed
    }

    pub fn note(&mut self, about: &Metadata, author: Author) {
        let ([new, old], key) = (&mut self.generations, inode(about));
        let (_, mut writers) = new.remove(&key).or_else(|| old.remove(&key)).unwrap_or_default();
        if !writers.contains(&author) && writers.len() <= MAX_WRITERS {
            writers.push(if writers.len() < MAX_WRITERS { author } else { Author::UNKNOWN });
        }
        if new.len() >= GENERATION_FILES {
            *old = std::mem::take(new);
        }
        new.insert(key, (about.len(), writers));
    }

    /// Returns the writers of a file. Returns none if somebody who keeps it open has changed its size since.
    pub fn writers(&self, about: &Metadata) -> &[Author] {
        let known = self.generations.iter().find_map(|files| files.get(&inode(about)));
        known.filter(|(size, _)| *size == about.len()).map_or(&[], |(_, writers)| writers)
    }
}
