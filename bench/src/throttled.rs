//! A throttled disk: a FUSE file system with one file, which behaves like a slow SSD.
//!
//! The disk transfers one request at a time, in the order of arrival, so a small request waits behind a large one. Each
//! request then takes a fixed access time, which overlaps with other requests. Flushes are free. The kernel's own throttle
//! is no substitute, because it admits requests in bursts, and its time slices would decide the percentiles.
//!
//! With a seek time, it behaves like a hard disk. Each flush then costs that time, and so does each request that does not
//! begin where the previous one ended.

use fuser::{
    BackgroundSession, Config, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation,
    INodeNo, InitFlags, KernelConfig, LockOwner, OpenFlags, ReplyAttr, ReplyData, ReplyEmpty, ReplyEntry,
    ReplyOpen, ReplyWrite, Request, WriteFlags,
};
use parking_lot::{Mutex, MutexGuard};
use std::ffi::OsStr;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant, UNIX_EPOCH};

/// The access time equals the transfer time of this many bytes. For a SATA SSD, that is about 60 µs.
const ACCESS_BYTES: usize = 32 << 10;
const QUEUE_DEPTH: u16 = 256;
const FILE_NAME: &str = "disk";
const FILE: INodeNo = INodeNo(2);
const CACHE_TIME: Duration = Duration::from_secs(3600);

/// The switches and counters of a disk.
#[derive(Default)]
pub struct State {
    /// Bytes per second, for reads and writes together. `None` lifts the throttle.
    pub rate: Option<f64>,
    /// The seek time under the throttle, which is zero for an SSD.
    pub seek: Duration,
    pub is_broken: bool,
    /// The time of the first request that found the disk broken.
    pub refused_at: Option<Instant>,
    /// The bytes that were transferred under the throttle.
    pub bytes: u64,
    /// The end of the last transfer that was too large for metadata.
    pub last_data: Option<Instant>,
    busy_until: Option<Instant>,
    /// The offset at which the last transfer ended.
    head: u64,
}

/// A mounted disk. Dropping it unmounts the file system.
pub struct ThrottledDisk {
    pub path: PathBuf,
    state: Arc<Mutex<State>>,
    _mounted: BackgroundSession,
}

impl ThrottledDisk {
    /// Creates the folder `mount`, and mounts a disk of `size` bytes on it. Its content goes to a sparse file beneath.
    pub fn mount(mount: &Path, size: u64) -> std::io::Result<Self> {
        std::fs::create_dir(mount)?;
        let content = tempfile::tempfile_in(mount)?;
        let state = Arc::<Mutex<State>>::default();
        content.set_len(size)?;
        let (replies, due) = mpsc::sync_channel::<Reply>(QUEUE_DEPTH.into());
        std::thread::spawn(move || {
            for (at, reply) in due {
                std::thread::sleep(at.saturating_duration_since(Instant::now()));
                reply();
            }
        });
        let server = Server { content, size, state: state.clone(), replies };
        Ok(Self {
            path: mount.join(FILE_NAME),
            state,
            _mounted: fuser::spawn_mount(server, mount, &Config::default())?,
        })
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

type Reply = (Instant, Box<dyn FnOnce() + Send>);

struct Server {
    content: File,
    size: u64,
    state: Arc<Mutex<State>>,
    replies: mpsc::SyncSender<Reply>,
}

impl Server {
    /// Calls `reply` when a transfer of `bytes` is complete. The argument of `reply` is false if the disk is broken.
    /// A flush has no `offset`.
    fn transfer(&self, offset: Option<u64>, bytes: usize, reply: impl FnOnce(bool) + Send + 'static) {
        let now = Instant::now();
        let mut state = self.state.lock();
        if state.is_broken {
            state.refused_at.get_or_insert(now);
            return reply(false);
        }
        let time = |bytes: usize| {
            state.rate.map_or(Duration::ZERO, |rate| Duration::from_secs_f64(bytes as f64 / rate))
        };
        let seeks = state.rate.is_some() && offset != Some(state.head);
        let seek = if seeks { state.seek } else { Duration::ZERO };
        let end = state.busy_until.map_or(now, |until| until.max(now)) + seek + time(bytes);
        let due = end + time(ACCESS_BYTES);

        state.head = offset.map_or(state.head, |offset| offset + bytes as u64);
        state.busy_until = Some(end);
        state.bytes += state.rate.map_or(0, |_| bytes as u64);
        if bytes >= ACCESS_BYTES {
            state.last_data = Some(end);
        }
        // The receiving thread outlives this sender.
        let _ = self.replies.send((due, Box::new(|| reply(true))));
    }

    fn attributes(&self, ino: INodeNo) -> FileAttr {
        FileAttr {
            ino,
            size: self.size,
            blocks: self.size / 512,
            atime: UNIX_EPOCH,
            mtime: UNIX_EPOCH,
            ctime: UNIX_EPOCH,
            crtime: UNIX_EPOCH,
            kind: if ino == FILE { FileType::RegularFile } else { FileType::Directory },
            perm: 0o700,
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            blksize: 4096,
            flags: 0,
        }
    }
}

impl Filesystem for Server {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> std::io::Result<()> {
        let has_queue = config.add_capabilities(InitFlags::FUSE_ASYNC_DIO).is_ok()
            && config.set_max_background(QUEUE_DEPTH).is_ok();
        if has_queue { Ok(()) } else { Err(std::io::ErrorKind::Unsupported.into()) }
    }

    fn lookup(&self, _: &Request, _: INodeNo, name: &OsStr, reply: ReplyEntry) {
        match name == FILE_NAME {
            true => reply.entry(&CACHE_TIME, &self.attributes(FILE), Generation(0)),
            false => reply.error(Errno::ENOENT),
        }
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply.attr(&CACHE_TIME, &self.attributes(ino));
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.opened(FileHandle(0), FopenFlags::FOPEN_DIRECT_IO | FopenFlags::FOPEN_PARALLEL_DIRECT_WRITES);
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let mut data = vec![0; size as usize];
        let read = self.content.read_at(&mut data, offset);
        self.transfer(Some(offset), data.len(), move |works| match read {
            Ok(len) if works => reply.data(&data[..len]),
            _ => reply.error(Errno::EIO),
        });
    }

    fn fsync(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        // After this error, the kernel completes all flushes without asking.
        if self.state.lock().seek.is_zero() {
            return reply.error(Errno::ENOSYS);
        }
        self.transfer(None, 0, |works| if works { reply.ok() } else { reply.error(Errno::EIO) });
    }

    fn write(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let written = self.content.write_all_at(data, offset);
        let len = data.len();
        self.transfer(Some(offset), len, move |works| match written {
            Ok(()) if works => reply.written(len as u32),
            _ => reply.error(Errno::EIO),
        });
    }
}
