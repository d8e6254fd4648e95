//! The FUSE handlers, which translate kernel requests into calls on a `Drive`.

use crate::{
    drive::Drive,
    power::{ROOT, Shared, State, open_backing},
};
use bytes::Bytes;
use fuser::{
    Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, KernelConfig,
    LockOwner, Mode, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory,
    ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs, ReplyWrite, Request, SecurityContext, SetAttr,
    WriteFlags,
};
use rustix::fs::{FallocateFlags, OFlags, statvfs};
use std::{
    ffi::OsStr,
    fs::Permissions,
    io,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};

/// A zero cache lifetime, so that the kernel uses no stale entries or attributes after a power cut.
const NO_CACHE: Duration = Duration::ZERO;
/// Maximum number of background requests that the kernel keeps in flight.
const BACKGROUND_MAX: u16 = 128;
/// Flags for every open file. Direct I/O bypasses the page cache, so a completed write has reached this file
/// system. Writes may run in parallel.
const OPEN_FLAGS: FopenFlags = FopenFlags::FOPEN_DIRECT_IO.union(FopenFlags::FOPEN_PARALLEL_DIRECT_WRITES);

pub(crate) struct PowerFs {
    shared: Arc<Shared>,
}

type Answer<T> = Result<T, Errno>;

fn powered(state: &State) -> Answer<()> {
    if state.powered { Ok(()) } else { Err(Errno::EIO) }
}

impl PowerFs {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    fn path(&self, name: &OsStr) -> PathBuf {
        self.shared.backing.join(name)
    }

    /// Runs `call` on an open file's drive. Fails with EIO if the power is off or `handle` was opened before
    /// the last power cut.
    fn on_open<T>(
        &self,
        ino: INodeNo,
        handle: FileHandle,
        call: impl FnOnce(&mut Drive) -> io::Result<T>,
    ) -> Answer<T> {
        self.shared.inject_delay();
        let state = self.shared.state();
        powered(&state)?;
        if handle.0 != state.life {
            return Err(Errno::EIO);
        }
        let drive = state.files.get(&ino.0).ok_or(Errno::ENOENT)?;
        Ok(call(&mut drive.lock())?)
    }

    fn attributes(&self, state: &State, ino: u64) -> Answer<FileAttr> {
        powered(state)?;
        if ino == ROOT {
            let meta = std::fs::metadata(&self.shared.backing)?;
            return Ok(attributes(ROOT, FileType::Directory, 4096, &meta));
        }
        let drive = state.files.get(&ino).ok_or(Errno::ENOENT)?.lock();
        let meta = drive.backing().metadata()?;
        Ok(attributes(ino, FileType::RegularFile, drive.size(), &meta))
    }

    fn find(&self, name: &OsStr) -> Answer<FileAttr> {
        let state = self.shared.state();
        powered(&state)?;
        let ino = *state.names.get(name).ok_or(Errno::ENOENT)?;
        self.attributes(&state, ino)
    }

    fn make(&self, name: &OsStr, mode: u32) -> Answer<(FileAttr, u64)> {
        let mut state = self.shared.state_mut();
        powered(&state)?;
        let file = open_backing(&self.path(name), true)?;
        file.set_permissions(Permissions::from_mode(mode & 0o777))?;
        let ino = state.add(name, Drive::new(file)?);
        Ok((self.attributes(&state, ino)?, state.life))
    }

    fn remove(&self, name: &OsStr) -> Answer<()> {
        let mut state = self.shared.state_mut();
        powered(&state)?;
        std::fs::remove_file(self.path(name))?;
        // Remove only the name. The entry in `state.files` stays for processes that still have the file open.
        state.names.remove(name);
        Ok(())
    }

    fn move_over(&self, from: &OsStr, to: &OsStr) -> Answer<()> {
        let mut state = self.shared.state_mut();
        powered(&state)?;
        std::fs::rename(self.path(from), self.path(to))?;
        if let Some(ino) = state.names.remove(from) {
            state.names.insert(to.to_os_string(), ino);
        }
        Ok(())
    }

    fn change(&self, ino: INodeNo, mode: Option<Mode>, size: Option<u64>) -> Answer<FileAttr> {
        let state = self.shared.state();
        powered(&state)?;
        if let Some(drive) = state.files.get(&ino.0) {
            let mut drive = drive.lock();
            if let Some(mode) = mode {
                drive.backing().set_permissions(Permissions::from_mode(u32::from(mode.bits()) & 0o777))?;
            }
            if let Some(size) = size {
                drive.set_size(size)?;
            }
        }
        self.attributes(&state, ino.0)
    }

    fn reserve(&self, ino: INodeNo, handle: FileHandle, offset: u64, len: u64, mode: i32) -> Answer<()> {
        // Refuse every mode except plain allocation. Other modes, such as punching holes, change data and
        // would bypass the simulated write cache.
        let flags = FallocateFlags::from_bits(mode as u32).ok_or(Errno::EOPNOTSUPP)?;
        if !(flags - FallocateFlags::KEEP_SIZE).is_empty() {
            return Err(Errno::EOPNOTSUPP);
        }
        self.on_open(ino, handle, |drive| {
            rustix::fs::fallocate(drive.backing(), flags, offset, len)?;
            if flags.is_empty() {
                drive.grown_to(offset + len);
            }
            Ok(())
        })
    }
}

fn attributes(ino: u64, kind: FileType, size: u64, meta: &std::fs::Metadata) -> FileAttr {
    let modified = meta.modified().unwrap_or(SystemTime::UNIX_EPOCH);
    FileAttr {
        ino: INodeNo(ino),
        size,
        blocks: meta.blocks(),
        atime: modified,
        mtime: modified,
        ctime: modified,
        crtime: modified,
        kind,
        perm: (meta.mode() & 0o7777) as u16,
        nlink: 1,
        uid: meta.uid(),
        gid: meta.gid(),
        rdev: 0,
        blksize: 4096,
        flags: 0,
    }
}

impl Filesystem for PowerFs {
    fn init(&mut self, _req: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // Ignore an error: an old kernel with a lower limit is slower but still correct.
        let _ = config.set_max_background(BACKGROUND_MAX);
        Ok(())
    }

    fn lookup(&self, _req: &Request, _parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        match self.find(name) {
            Ok(attr) => reply.entry(&NO_CACHE, &attr, Generation(0)),
            Err(e) => reply.error(e),
        }
    }

    fn getattr(&self, _req: &Request, ino: INodeNo, _fh: Option<FileHandle>, reply: ReplyAttr) {
        match self.attributes(&self.shared.state(), ino.0) {
            Ok(attr) => reply.attr(&NO_CACHE, &attr),
            Err(e) => reply.error(e),
        }
    }

    fn setattr(
        &self,
        _req: &Request,
        ino: INodeNo,
        changes: SetAttr,
        _fh: Option<FileHandle>,
        _kill_suid_gid: bool,
        reply: ReplyAttr,
    ) {
        match self.change(ino, changes.mode, changes.size) {
            Ok(attr) => reply.attr(&NO_CACHE, &attr),
            Err(e) => reply.error(e),
        }
    }

    fn create(
        &self,
        _req: &Request,
        _parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        _flags: OpenFlags,
        _kill_suid_gid: bool,
        _owner: Owner,
        _security_contexts: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        match self.make(name, (mode - umask).bits().into()) {
            Ok((attr, life)) => reply.created(&NO_CACHE, &attr, Generation(0), FileHandle(life), OPEN_FLAGS),
            Err(e) => reply.error(e),
        }
    }

    fn unlink(&self, _req: &Request, _parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        finish(self.remove(name), reply);
    }

    fn rename(
        &self,
        _req: &Request,
        _parent: INodeNo,
        name: &OsStr,
        _newparent: INodeNo,
        newname: &OsStr,
        flags: RenameFlags,
        _owner: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let done = if flags.is_empty() { self.move_over(name, newname) } else { Err(Errno::EINVAL) };
        finish(done, reply);
    }

    fn open(&self, _req: &Request, _ino: INodeNo, _flags: OpenFlags, _kill_suid_gid: bool, reply: ReplyOpen) {
        let state = self.shared.state();
        match powered(&state) {
            Ok(()) => reply.opened(FileHandle(state.life), OPEN_FLAGS),
            Err(e) => reply.error(e),
        }
    }

    fn read(
        &self,
        _req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        size: u32,
        _flags: OpenFlags,
        _lock_owner: Option<LockOwner>,
        reply: ReplyData,
    ) {
        match self.on_open(ino, fh, |drive| drive.read(offset, size as usize)) {
            Ok(data) => reply.data(&Bytes::from(data)),
            Err(e) => reply.error(e),
        }
    }

    fn write(
        &self,
        _req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        data: &[u8],
        _write_flags: WriteFlags,
        flags: OpenFlags,
        _lock_owner: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        // This flag covers O_DSYNC and O_SYNC on the file as well as RWF_DSYNC and RWF_SYNC on the write.
        let durable = flags.0 & OFlags::DSYNC.bits() as i32 != 0;
        if durable {
            self.shared.counters.lock().durable_writes += 1;
        }
        match self.on_open(ino, fh, |drive| drive.write(offset, data, durable)) {
            Ok(()) => reply.written(data.len() as u32),
            Err(e) => reply.error(e),
        }
    }

    fn flush(
        &self,
        _req: &Request,
        _ino: INodeNo,
        _fh: FileHandle,
        _lock_owner: LockOwner,
        reply: ReplyEmpty,
    ) {
        // FUSE sends `flush` for close(2), which makes nothing durable. After ENOSYS, the kernel stops sending `flush`.
        // Otherwise a process that serves this file system and exits with an open file would wait for its own reply, and
        // not even SIGKILL would end it.
        reply.error(Errno::ENOSYS);
    }

    fn fsync(&self, _req: &Request, ino: INodeNo, fh: FileHandle, _datasync: bool, reply: ReplyEmpty) {
        self.shared.counters.lock().flushes += 1;
        finish(self.on_open(ino, fh, Drive::flush), reply);
    }

    fn fsyncdir(&self, _req: &Request, _ino: INodeNo, _fh: FileHandle, _datasync: bool, reply: ReplyEmpty) {
        finish(powered(&self.shared.state()), reply);
    }

    fn fallocate(
        &self,
        _req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        length: u64,
        mode: fuser::FallocateFlags,
        reply: ReplyEmpty,
    ) {
        finish(self.reserve(ino, fh, offset, length, mode.bits()), reply);
    }

    fn readdir(
        &self,
        _req: &Request,
        _ino: INodeNo,
        _fh: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let state = self.shared.state();
        if let Err(e) = powered(&state) {
            return reply.error(e);
        }
        let dots =
            [(ROOT, FileType::Directory, OsStr::new(".")), (ROOT, FileType::Directory, OsStr::new(".."))];
        let files = state.names.iter().map(|(name, ino)| (*ino, FileType::RegularFile, name.as_os_str()));
        for (at, (ino, kind, name)) in dots.into_iter().chain(files).enumerate().skip(offset as usize) {
            if reply.add(INodeNo(ino), at as u64 + 1, kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn statfs(&self, _req: &Request, _ino: INodeNo, reply: ReplyStatfs) {
        match statvfs(&self.shared.backing) {
            Ok(s) => reply.statfs(
                s.f_blocks,
                s.f_bfree,
                s.f_bavail,
                s.f_files,
                s.f_ffree,
                s.f_bsize as u32,
                s.f_namemax as u32,
                s.f_frsize as u32,
            ),
            Err(e) => reply.error(io::Error::from(e).into()),
        }
    }
}

fn finish(done: Answer<()>, reply: ReplyEmpty) {
    match done {
        Ok(()) => reply.ok(),
        Err(e) => reply.error(e),
    }
}
