//! Answers a client's requests for the files in a backup (see [`holdfast_api::backup_files`]).

use super::guestfish::{Fault, Guestfish};
use super::{Disks, export};
use holdfast_api::backup_files::{
    FileEntry, FileKind, FileReply, FileRequest, Filesystem, MESSAGE_BYTES_MAX, Omission, escape,
    is_entry_name, join, unescape,
};
use rustix::fs::FileType;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::thread::Scope;
use std::time::Duration;

/// Time after which an idle client loses its appliance, so that a forgotten browser tab frees the memory.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// Maximum number of file systems and of mount points.
const MOUNTS_MAX: usize = 1000;
/// Maximum length of a name or of a link's target.
const NAME_BYTES_MAX: usize = 4096;

struct Browser<'a, 'r> {
    disks: &'a Disks<'r>,
    client: &'a UnixStream,
    fish: Guestfish,
}

/// Answers a client until it disconnects. A thread in `scope` remains until the process ends.
pub(super) fn serve<'a>(
    scope: &'a Scope<'a, '_>,
    disks: &'a Disks<'_>,
    client: &'a UnixStream,
) -> io::Result<()> {
    client.set_read_timeout(Some(IDLE_TIMEOUT))?;
    let (mut requests, mut browser) = (BufReader::new(client), Browser::start(scope, disks, client));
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
        Ok(Self { disks, client, fish })
    }

    fn mount(&mut self, chosen: Option<String>) -> Result<(), Fault> {
        self.fish.ask("umount-all", &[])?;
        let mut all = pairs(&self.fish.ask("list-filesystems", &[])?);
        all.retain(|(_, format)| !["swap", "unknown"].contains(&format.as_str()));
        for (device, format) in all.iter().cloned() {
            send(self.client, &FileReply::Filesystem(Filesystem { device, format }))?;
        }
        let mounts = match (chosen, &all[..]) {
            (_, []) => return Err(Fault::Refused("the backup has no file system that guestfish knows; `holdfast backup nbd` serves its raw disks".into())),
            (Some(device), _) => vec![("/".into(), device)],
            (None, [(device, _)]) => match self.guest_mounts() {
                Err(Fault::Refused(_)) => vec![("/".into(), device.clone())],
                other => other?,
            },
            (None, _) => self.guest_mounts()?,
        };
        for (path, device) in mounts {
            match self.fish.ask("mount-ro", &[&unescape(&device), &unescape(&path)]) {
                Err(fault) if path == "/" => return Err(fault),
                Err(fault) => self.omit(path, fault)?,
                Ok(_) => {}
            }
        }
        Ok(())
    }

    /// Returns the mount points and devices of the guest's only operating system, outer ones first.
    fn guest_mounts(&mut self) -> Result<Vec<(String, String)>, Fault> {
        let roots = self.fish.ask("inspect-os", &[])?;
        let root = roots.trim_ascii_end();
        if root.is_empty() || root.contains(&b'\n') {
            return Err(Fault::Refused(
                "the backup has several file systems, and not exactly one operating system".into(),
            ));
        }
        let mut mounts = pairs(&self.fish.ask("inspect-get-mountpoints", &[root])?);
        // The guest's fstab may lack the root, or use a name that only the guest knows.
        mounts.retain(|(path, _)| path != "/");
        mounts.push(("/".into(), escape(root)));
        mounts.sort_by_key(|(path, _)| path.len());
        Ok(mounts)
    }

    fn list(&mut self, path: &str) -> Result<(), Fault> {
        let own = self.entry("statns", path)?;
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
                Ok(entry) => send(self.client, &FileReply::Entry(entry))?,
                Err(fault) => self.omit(path, fault)?,
            }
        }
        Ok(())
    }

    fn entry(&mut self, command: &str, path: &str) -> Result<FileEntry, Fault> {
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
                (FileKind::Link, Some(escape(&line[..line.len().saturating_sub(1).min(NAME_BYTES_MAX)])))
            }
            _ => (FileKind::Special, None),
        };
        Ok(FileEntry {
            name: path.rsplit('/').find(|name| !name.is_empty()).unwrap_or("/").into(),
            kind,
            size: number("st_size"),
            mode: mode & 0o7777,
            uid: number("st_uid") as u32,
            gid: number("st_gid") as u32,
            modified_ms: number("st_mtime_sec").min(u32::MAX.into()) * 1000,
            link,
        })
    }

    fn read(&mut self, path: &str) -> Result<(), Fault> {
        let entry = self.entry("statns", path)?;
        // A pipe or a device may never end.
        if entry.kind != FileKind::File {
            return Err(Fault::Refused(format!("{path} is not a regular file")));
        }
        let (mut client, mut left) = (self.client, entry.size);
        self.fish.stream("download", &[&inside(path), b"-"], &mut |piece| {
            left = left
                .checked_sub(piece.len() as u64)
                .ok_or_else(|| io::Error::other(format!("{path} is longer than its size")))?;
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
