//! Reports which process touched a watched file (fanotify(7)).
//!
//! Folders are marked for their entries. Each file is marked too, because a folder's mark misses a write through a
//! hard or symbolic link.

use super::{field, sys, until_nul};
use crate::path::HostPath;
use holdfast_guard_core::Write;
use nix::fcntl::AT_FDCWD;
use nix::sys::fanotify::{EventFFlags, Fanotify, InitFlags, MarkFlags, MaskFlags};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};

const READ_BYTES: usize = 64 << 10;
/// Maximum number of reads in a row, so that a flood of events does not starve the other sensors.
const MAX_READS: usize = 32;
const ENTRY_EVENTS: MaskFlags = MaskFlags::FAN_CREATE.union(MaskFlags::FAN_DELETE).union(MaskFlags::FAN_MOVE);
const CONTENT_EVENTS: MaskFlags =
    MaskFlags::FAN_MODIFY.union(MaskFlags::FAN_CLOSE_WRITE).union(MaskFlags::FAN_ATTRIB);
const SELF_EVENTS: MaskFlags = MaskFlags::FAN_DELETE_SELF.union(MaskFlags::FAN_MOVE_SELF);

/// The reason for marking a path.
#[derive(Clone, Copy, Debug)]
pub enum Role {
    File,
    /// A folder that holds watched files.
    Folder,
    /// A folder above a folder that holds watched files.
    Ancestor,
}

/// A report of the kernel.
#[derive(Debug)]
pub enum FileEvent {
    Touched {
        path: HostPath,
        write: Write,
        pid: u32,
    },
    /// The queue has overflowed.
    Lost,
}

/// A fanotify group with its marks.
pub struct FileSensor {
    group: Fanotify,
    handles: BTreeMap<HostPath, Vec<u8>>,
    /// The reverse of `handles`. Links give a handle several paths.
    paths: BTreeMap<Vec<u8>, BTreeSet<HostPath>>,
}

/// A `fanotify_event_metadata` with the `fanotify_event_info_fid` records after it.
pub struct RawEvent {
    pub mask: MaskFlags,
    pub pid: u32,
    /// The files and folders that the event concerns, as pairs of a file handle and a name. A file handle is the kernel's
    /// ID of a file or folder (name_to_handle_at(2)). If there is a name, the handle is a folder's, and the event concerns
    /// the entry with that name in it.
    pub objects: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

pub fn open_group() -> io::Result<Fanotify> {
    let names = InitFlags::from_bits_retain(libc::FAN_REPORT_DFID_NAME | libc::FAN_REPORT_FID);
    // Unlimited marks need the same right as seeing the writers' process IDs. Without that right, this call fails,
    // which is better than events without authors.
    let flags = InitFlags::FAN_CLOEXEC | InitFlags::FAN_NONBLOCK | InitFlags::FAN_UNLIMITED_MARKS;
    Ok(Fanotify::init(flags | names, EventFFlags::O_RDONLY)?)
}

/// Returns the events that have arrived, without waiting.
pub fn read_group(group: &Fanotify) -> Vec<RawEvent> {
    let mut events = Vec::new();
    let mut buffer = vec![0; READ_BYTES];
    for _ in 0..MAX_READS {
        let Ok(length) = rustix::io::read(group, &mut buffer) else { break };
        let mut rest = &buffer[..length];
        while let Some((event, after)) =
            field(rest, 0).and_then(|n| rest.split_at_checked(u32::from_ne_bytes(n).max(1) as usize))
        {
            events.extend(parse(event));
            rest = after;
        }
    }
    events
}

fn parse(event: &[u8]) -> Option<RawEvent> {
    let mask = MaskFlags::from_bits_retain(u64::from_ne_bytes(field(event, 8)?));
    let pid = u32::from_ne_bytes(field(event, 20)?);
    let mut objects = Vec::new();
    let mut rest = event.get(usize::from(u16::from_ne_bytes(field(event, 6)?))..)?;
    while let Some(length) = field(rest, 2).map(u16::from_ne_bytes) {
        let (record, after) = rest.split_at_checked(length.into())?;
        let (handle, name) =
            record.get(16..)?.split_at_checked(4 + u32::from_ne_bytes(field(record, 12)?) as usize)?;
        let name = Some(until_nul(name))
            .filter(|name| record[0] == libc::FAN_EVENT_INFO_TYPE_DFID_NAME && name != b".");
        objects.push((handle.into(), name.map(Vec::from)));
        rest = after;
    }
    Some(RawEvent { mask, pid, objects })
}

impl FileSensor {
    pub fn open() -> io::Result<FileSensor> {
        Ok(FileSensor { group: open_group()?, handles: BTreeMap::new(), paths: BTreeMap::new() })
    }

    /// Watches the file that `path` leads to now, or nothing if it does not exist.
    pub fn mark(&mut self, path: &HostPath, located: Option<&File>, role: Role) -> io::Result<()> {
        if let Some(old) = self.handles.remove(path)
            && self.paths.get_mut(&old).is_some_and(|paths| paths.remove(path) && paths.is_empty())
        {
            self.paths.remove(&old);
        }

        let Some(file) = located else { return Ok(()) };
        let mask = match role {
            Role::File => CONTENT_EVENTS | SELF_EVENTS,
            Role::Folder => {
                ENTRY_EVENTS | MaskFlags::FAN_ONDIR | CONTENT_EVENTS | MaskFlags::FAN_EVENT_ON_CHILD
            }
            Role::Ancestor => ENTRY_EVENTS | MaskFlags::FAN_ONDIR,
        };

        let kind = file.metadata()?.file_type();
        let fits_role = if matches!(role, Role::File) { kind.is_file() } else { kind.is_dir() };
        if fits_role {
            let name = format!("/proc/self/fd/{}", file.as_raw_fd());
            self.group.mark(MarkFlags::FAN_MARK_ADD, mask, AT_FDCWD, Some(name.as_str()))?;
            let handle = sys::file_handle(file)?;
            self.paths.entry(handle.clone()).or_default().insert(path.clone());
            self.handles.insert(path.clone(), handle);
        }
        Ok(())
    }

    /// Returns the events that have arrived, without waiting.
    pub fn read(&self) -> Vec<FileEvent> {
        let mut events = Vec::new();
        read_group(&self.group).into_iter().for_each(|event| self.convert(event, &mut events));
        events
    }

    fn convert(&self, RawEvent { mask, pid, objects }: RawEvent, events: &mut Vec<FileEvent>) {
        if mask.contains(MaskFlags::FAN_Q_OVERFLOW) {
            events.push(FileEvent::Lost);
        }
        let paths = BTreeSet::from_iter(objects.iter().flat_map(|(handle, name)| {
            self.paths
                .get(handle)
                .into_iter()
                .flatten()
                .map(|path| name.as_ref().map_or(path.clone(), |name| path.join(name)))
        }));
        // The kernel merges the events of one process. This is the order in which they can have happened.
        let writes = [
            (ENTRY_EVENTS, Write::Replaced),
            (MaskFlags::FAN_MODIFY, Write::Modified),
            (MaskFlags::FAN_ATTRIB | SELF_EVENTS, Write::Attributes),
            (MaskFlags::FAN_CLOSE_WRITE, Write::Closed),
        ];
        for (_, write) in writes.into_iter().filter(|(bits, _)| mask.intersects(*bits)) {
            events.extend(paths.iter().map(|path| FileEvent::Touched { path: path.clone(), write, pid }));
        }
    }
}

impl AsFd for FileSensor {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.group.as_fd()
    }
}
