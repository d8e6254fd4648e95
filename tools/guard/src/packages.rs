//! The checksums of configuration files in dpkg's database (dpkg(1), deb-control(5)).

use crate::path::HostPath;
use crate::places::Place;
use crate::tree::Tree;
use rustix::process::{Flock, FlockType, fcntl_getlk};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::MetadataExt;

pub const STATUS: &str = "/var/lib/dpkg/status";
const LOCK: &str = "/var/lib/dpkg/lock";
/// The status of a host with 5,000 packages has about 5 MB.
const MAX_STATUS_BYTES: u64 = 32 << 20;

/// The part of the package database that covers the watched files.
#[derive(Debug, Default)]
pub struct Packages {
    md5: BTreeMap<HostPath, String>,
    /// The inode and change time of the status file that was read.
    stamp: Option<(u64, i64, i64)>,
    installer: Option<u32>,
}

impl Packages {
    /// Reads the database again if it has changed. Returns true if anything differs.
    pub fn refresh(&mut self, tree: &Tree) -> io::Result<bool> {
        // dpkg writes the status before it gives up the lock, so the lock is looked at first. It is never taken.
        let holder =
            |file: File| Ok(fcntl_getlk(file, &Flock::from(FlockType::WriteLock))?.and_then(|lock| lock.pid));
        let installer = tree.with_file(&HostPath::new(LOCK), holder).ok().flatten().flatten();
        let installer = installer.map(|pid| pid.as_raw_nonzero().get() as u32);
        let (known, is_other_installer) =
            (self.stamp, std::mem::replace(&mut self.installer, installer) != installer);
        let read = move |file: File| {
            let stamp =
                file.metadata().map(|about| Some((about.ino(), about.ctime(), about.ctime_nsec())))?;
            (stamp != known).then(|| Ok((stamp, conffiles(file)?))).transpose()
        };
        let missing = || io::Error::other("there is no dpkg database, so packaged jobs are reported too");
        let Some(read) = tree.with_file(&HostPath::new(STATUS), read)?.ok_or_else(missing)? else {
            return Ok(is_other_installer);
        };
        (self.stamp, self.md5) = read;
        Ok(true)
    }

    pub fn md5(&self, path: &HostPath) -> Option<&str> {
        self.md5.get(path).map(String::as_str)
    }

    /// Returns the process that holds the database's lock.
    pub fn installer(&self) -> Option<u32> {
        self.installer
    }
}

fn conffiles(status: File) -> io::Result<BTreeMap<HostPath, String>> {
    let (mut sums, mut is_in_list) = (BTreeMap::new(), false);
    for line in BufReader::new(status.take(MAX_STATUS_BYTES)).split(b'\n') {
        let line = line?;
        if !line.starts_with(b" ") {
            is_in_list = line == b"Conffiles:";
        } else if is_in_list
            && let [path, md5, flags @ ..] =
                &Vec::from_iter(String::from_utf8_lossy(&line).split_whitespace())[..]
        {
            let path = HostPath::new(path);
            // A file that has moved to another package stays listed in the first as obsolete.
            if Place::of(&path).is_some() && (flags.is_empty() || !sums.contains_key(&path)) {
                sums.insert(path, (*md5).to_owned());
            }
        }
    }
    Ok(sums)
}
