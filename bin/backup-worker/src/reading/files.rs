//! Answers a client's requests for the files in a backup (see [`holdfast_api::backup_files`]).

use super::guestfish::{Fault, Guestfish};
use super::mounts::{Layout, MOUNTS_MAX, Mounts, NAME_BYTES_MAX};
use super::{Disks, export, holes};
use holdfast_api::backup_files::{
    FileEntry, FileKind, FileReply, FileRequest, Filesystem, MESSAGE_BYTES_MAX, Mount, Omission, escape,
    is_entry_name, join, unescape,
};
use rustix::fs::FileType;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::ops::Range;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::thread::Scope;
use std::time::Duration;

/// Time after which an idle client loses its appliance, so that a forgotten browser tab frees the memory.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// Minimum total size of a file's holes for which the extra commands to find them are worthwhile.
const HOLES_BYTES_MIN: u64 = 16 << 20;
/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;
/// The start of the target of the link that ntfs-3g shows in place of a file that it cannot read.
const REPARSE_LINK: &str = "unsupported reparse ";

struct Browser<'a, 'r> {
    disks: &'a Disks<'r>,
    client: &'a UnixStream,
    fish: Guestfish,
    layout: Layout,
    mounts: Mounts,
}

/// Answers a client until it disconnects. A thread in `scope` remains until the process ends.
pub(super) fn serve<'a>(
    scope: &'a Scope<'a, '_>,
    disks: &'a Disks<'_>,
    client: &'a UnixStream,
) -> io::Result<()> {
    client.set_read_timeout(Some(IDLE_TIMEOUT))?;
    let mut requests = BufReader::new(client);
    let mut browser = Browser::start(scope, disks, client);
    loop {
        let mut line = String::new();
        (&mut requests).take(MESSAGE_BYTES_MAX as u64).read_line(&mut line)?;
        let result = match (&mut browser, serde_json::from_str(&line)) {
            (Err(fault), _) => return send(client, &FileReply::Failed { message: explain(disks, fault) }),
            (_, Err(error)) => Err(io::Error::from(error).into()),
            (Ok(browser), Ok(FileRequest::Mount { filesystem })) => browser.mount(filesystem),
            (Ok(browser), Ok(FileRequest::List { path })) => browser.list(&path),
            (Ok(browser), Ok(FileRequest::Read { path })) => browser.read(&path),
        };
        match &result {
            Ok(()) => send(client, &FileReply::Done)?,
            Err(fault) => send(client, &FileReply::Failed { message: explain(disks, fault) })?,
        }
        if let Err(Fault::Broken(error)) = result {
            return Err(error);
        }
    }
}

impl<'a, 'r> Browser<'a, 'r> {
    fn start(scope: &'a Scope<'a, '_>, disks: &'a Disks<'r>, client: &'a UnixStream) -> Result<Self, Fault> {
        let (mut fish, listener) = Guestfish::start()?;
        scope.spawn(move || {
            for connection in listener.incoming().map_while(Result::ok) {
                scope.spawn(move || export::serve(disks, &connection));
            }
        });
        fish.boot((0..disks.sizes().count()).map(export::name))?;
        Ok(Self { disks, client, fish, layout: Layout::of(disks.manifest), mounts: Mounts::new() })
    }

    /// Tells the client the backup's file systems, and mounts them read-only in the `guestfish` appliance. A `chosen`
    /// device is mounted alone, as the root. Otherwise the guest's own mount points are used.
    fn mount(&mut self, chosen: Option<String>) -> Result<(), Fault> {
        self.mounts.clear();
        self.fish.ask("umount-all", &[])?;

        let mut filesystems = pairs(&self.fish.ask("list-filesystems", &[])?);
        filesystems.retain(|(_, format)| !["swap", "unknown"].contains(&format.as_str()));
        for (device, format) in filesystems.iter().cloned() {
            let disk = self.layout.disk_of(&device).cloned();
            send(self.client, &FileReply::Filesystem(Filesystem { device, format, disk }))?;
        }

        let as_root = |device| Mounts::from([("/".into(), Ok(device))]);
        let mounts = match (chosen, &filesystems[..]) {
            (_, []) => return Err(Fault::Refused("the backup has no file system that guestfish knows; `holdfast backup nbd` serves its raw disks".into())),
            (Some(device), _) => as_root(device),

            // A single file system may hold no operating system, and then becomes the root.
            (None, [(device, _)]) => Fault::optional(self.guest_mounts())?.unwrap_or_else(|| as_root(device.clone())),
            (None, _) => self.guest_mounts()?,
        };

        // Only the root must mount. Any other refusal is recorded at its mount point.
        for (path, mut device) in mounts {
            if let Ok(name) = &device {
                match self.fish.ask("mount-ro", &[&unescape(name), &unescape(&path)]) {
                    Err(Fault::Refused(why)) if path != "/" => device = Err(why),
                    Err(Fault::Refused(why)) => {
                        return Err(Fault::Refused(format!(
                            "cannot read the file system on {name} ({why}); the host's kernel may lack its driver, \
                             or it is damaged; restore the disk instead, and attach it to a virtual machine"
                        )));
                    }
                    other => _ = other?,
                }
            }
            let path = self.real_path(&path)?;
            self.mounts.insert(path, device);
        }
        Ok(())
    }

    /// Returns the mounts of the guest's only operating system.
    fn guest_mounts(&mut self) -> Result<Mounts, Fault> {
        let roots = self.fish.ask("inspect-os", &[])?;
        let root = roots.trim_ascii_end();
        if root.is_empty() || root.contains(&b'\n') {
            return Err(Fault::Refused(
                "the backup has several file systems, and not exactly one operating system".into(),
            ));
        }
        let guessed = pairs(&self.fish.ask("inspect-get-mountpoints", &[root])?);
        self.fish.ask("mount-ro", &[root, b"/"])?;
        let fstab = self.fstab();
        self.fish.ask("umount-all", &[])?;
        Ok(self.layout.mounts(&escape(root), &fstab?, &guessed))
    }

    /// Returns the content of the guest's fstab. Windows has none.
    fn fstab(&mut self) -> Result<Vec<u8>, Fault> {
        const PATH: &[u8] = b"/etc/fstab";
        let exists = self.fish.ask("is-file", &[PATH, b"followsymlinks:true"])?.starts_with(b"true");
        if exists { self.fish.ask("download", &[PATH, b"-"]) } else { Ok(Vec::new()) }
    }

    /// Resolves the links in a path, if it exists.
    fn real_path(&mut self, path: &str) -> Result<String, Fault> {
        let line = Fault::optional(self.fish.ask("realpath", &[&inside(path)]))?;
        Ok(escape(line.as_ref().and_then(|line| line.strip_suffix(b"\n")).unwrap_or(&inside(path))))
    }

    /// Returns the mount that contains a path. Fails if that file system could not be mounted, because its mount point
    /// would look like an empty folder.
    fn origin(&mut self, path: &str) -> Result<Mount, Fault> {
        let real = self.real_path(path)?;
        let found = self.mounts.iter().rfind(|(point, _)| Path::new(&real).starts_with(point));
        let (path, device) = found.ok_or_else(|| Fault::Refused("no file system is mounted".into()))?;
        let device = device.clone().map_err(Fault::Refused)?;
        Ok(Mount { path: path.clone(), disk: self.layout.disk_of(&device).cloned(), device })
    }

    fn list(&mut self, path: &str) -> Result<(), Fault> {
        send(self.client, &FileReply::Mounted(self.origin(path)?))?;
        let (own, _) = self.followed_entry(path)?;
        let is_folder = own.kind == FileKind::Folder;
        send(self.client, &FileReply::Entry(own))?;
        if !is_folder {
            return Ok(());
        }
        let names = self.fish.ask("ls0", &[&inside(path), b"-"])?;
        for name in names.split(|byte| *byte == 0).filter(|name| !matches!(*name, b"" | b"." | b"..")) {
            if !is_entry_name(name) || name.len() > NAME_BYTES_MAX {
                self.omit(path.into(), Fault::Refused("an entry has an impossible name".into()))?;
                continue;
            }
            let path = join(path, &escape(name));
            match self.entry("lstatns", &path) {
                Ok((entry, _)) => send(self.client, &FileReply::Entry(entry))?,
                Err(fault) => self.omit(path, fault)?,
            }
        }
        Ok(())
    }

    fn followed_entry(&mut self, path: &str) -> Result<(FileEntry, u64), Fault> {
        match self.entry("statns", path) {
            // Look at the link itself, so that a Windows reparse point gets its own error instead of seeming not to exist.
            Err(fault @ Fault::Refused(_)) => self.entry("lstatns", path).and(Err(fault)),
            other => other,
        }
    }

    /// Returns an entry, and the bytes that it occupies on its disk.
    ///
    /// `command` is the `guestfish` command that prints the `stat` fields of `path`.
    fn entry(&mut self, command: &str, path: &str) -> Result<(FileEntry, u64), Fault> {
        let fields = pairs(&self.fish.ask(command, &[&inside(path)])?);
        let number = |name: &str| -> u64 {
            fields.iter().find(|(key, _)| key == name).and_then(|(_, value)| value.parse().ok()).unwrap_or(0)
        };

        let mode = number("st_mode") as u32;
        let (kind, link) = match FileType::from_raw_mode(mode) {
            FileType::RegularFile => (FileKind::File, None),
            FileType::Directory => (FileKind::Folder, None),
            FileType::Symlink => {
                let line = self.fish.ask("readlink", &[&inside(path)])?;
                let without_newline = line.len().saturating_sub(1);
                let link_target = &line[..without_newline.min(NAME_BYTES_MAX)];
                (FileKind::Link, Some(escape(link_target)))
            }
            _ => (FileKind::Special, None),
        };

        if let Some(tag) = link.as_ref().and_then(|link| link.strip_prefix(REPARSE_LINK)) {
            return Err(Fault::Refused(format!(
                "only Windows can read this entry (reparse {tag}); restore its disk with \
                 `holdfast backup restore --disk`, and attach that to a Windows machine"
            )));
        }

        let entry = FileEntry {
            name: path.rsplit('/').find(|name| !name.is_empty()).unwrap_or("/").into(),
            kind,
            size: number("st_size"),
            mode: mode & 0o7777,
            uid: number("st_uid") as u32,
            gid: number("st_gid") as u32,
            modified_ms: number("st_mtime_sec").min(u32::MAX.into()) * 1000,
            link,
        };
        Ok((entry, number("st_blocks").saturating_mul(STAT_BLOCK_BYTES)))
    }

    fn read(&mut self, path: &str) -> Result<(), Fault> {
        let (entry, occupied) = self.followed_entry(path)?;
        // Read only regular files, because reading a pipe or a device may never end.
        if entry.kind != FileKind::File {
            return Err(Fault::Refused(format!("{path} is not a regular file")));
        }
        let mut ranges = None;
        if entry.size.saturating_sub(occupied) >= HOLES_BYTES_MIN {
            let real = unescape(&self.real_path(path)?);
            ranges = holes::data_ranges(&mut self.fish, &real, entry.size)?;
        }
        let Some(ranges) = ranges else { return self.send_range(path, 0..entry.size) };
        let mut sent = 0;
        for range in ranges {
            send(self.client, &FileReply::Hole { length: range.start - sent })?;
            sent = range.end;
            self.send_range(path, range)?;
        }
        Ok(())
    }

    fn send_range(&mut self, path: &str, range: Range<u64>) -> Result<(), Fault> {
        let mut client = self.client;
        let mut left = range.end - range.start;
        let [offset, length] = [range.start, left].map(|number| number.to_string().into_bytes());
        self.fish.stream("download-offset", &[&inside(path), b"-", &offset, &length], &mut |piece| {
            left = left
                .checked_sub(piece.len() as u64)
                .ok_or_else(|| io::Error::other(format!("{path} is longer than its size")))?;
            if piece.iter().all(|byte| *byte == 0) {
                return send(client, &FileReply::Hole { length: piece.len() as u64 });
            }
            send(client, &FileReply::Data { bytes: piece.len() })?;
            client.write_all(piece)
        })?;
        if left == 0 { Ok(()) } else { Err(Fault::Refused(format!("{path} is shorter than its size"))) }
    }

    /// Reports an unreadable place, unless the fault ends the session.
    fn omit(&self, path: String, fault: Fault) -> Result<(), Fault> {
        let Fault::Refused(_) = fault else { return Err(fault) };
        Ok(send(self.client, &FileReply::Unreadable(Omission { path, reason: explain(self.disks, &fault) }))?)
    }
}

/// Adds the repository's last error, which the appliance knows only as an I/O error.
fn explain(disks: &Disks<'_>, fault: &Fault) -> String {
    match disks.last_error() {
        Some(error) => format!("{fault} (a part of the backup was unreadable: {})", error.message),
        None => fault.to_string(),
    }
}

/// Returns an absolute path that `guestfish` never takes for one of the appliance's devices.
fn inside(path: &str) -> Vec<u8> {
    let path = unescape(&format!("/{}", path.trim_start_matches('/')));
    if path.starts_with(b"/dev/") { [b"/.", &path[..]].concat() } else { path }
}

/// Parses lines of the form `KEY: VALUE`, and escapes both.
fn pairs(output: &[u8]) -> Vec<(String, String)> {
    let lines =
        output.split(|byte| *byte == b'\n').filter(|line| line.len() <= NAME_BYTES_MAX).take(MOUNTS_MAX);
    lines
        .filter_map(|line| escape(line).rsplit_once(": ").map(|(key, value)| (key.into(), value.into())))
        .collect()
}

fn send(mut client: &UnixStream, reply: &FileReply) -> io::Result<()> {
    client.write_all((serde_json::to_string(reply)? + "\n").as_bytes())
}
