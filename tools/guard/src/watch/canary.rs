//! Tests that the sensors still report, because a dead sensor looks like a quiet host.

use crate::path::HostPath;
use crate::sensors::files::{FileSensor, Role};
use holdfast_types::{Duration, Time};
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const INTERVAL: Duration = Duration::from_secs(30);
/// The name under which the file sensor knows the canary. No file of a host has it.
const NAME: &str = "/proc/holdfast-canary";

/// A file that the guard touches, and the reports that are still due. The guard's own threads cause process records.
pub struct Canary {
    file: PathBuf,
    next: Time,
    /// The inode that has the mark. A new mark for each test would hide the loss of the old ones.
    marked: Option<u64>,
    awaits_file: bool,
    awaits_process: bool,
}

impl Canary {
    pub fn new(now: Time, folder: &Path) -> Canary {
        Canary {
            file: folder.join("canary"),
            next: now + INTERVAL,
            marked: None,
            awaits_file: false,
            awaits_process: false,
        }
    }

    /// Returns true if an event is about the canary.
    pub fn takes_event(&mut self, path: &HostPath) -> bool {
        let is_canary = path.as_str() == NAME;
        self.awaits_file &= !is_canary;
        is_canary
    }

    pub fn note_process_record(&mut self) {
        self.awaits_process = false;
    }

    /// Starts the next test if it is due. Returns the kinds of reports that did not arrive during the last test.
    pub fn advance(
        &mut self,
        now: Time,
        files: Option<&mut FileSensor>,
        has_processes: bool,
    ) -> Vec<&'static str> {
        if now < self.next {
            return Vec::new();
        }
        let missing =
            [(self.awaits_file, "the events of files"), (self.awaits_process, "the records of processes")];
        // Closing a file that was opened for writing causes an event, and needs no disk space. If the file cannot be
        // created, the folder is already listed under "not checked".
        let open = || File::options().read(true).append(true).create(true).open(&self.file);
        let marked = self.marked.take().filter(|_| !self.awaits_file);
        self.marked = files.and_then(|sensor| {
            let file = open().ok()?;
            let inode = file.metadata().ok().filter(|about| about.is_file())?.ino();
            let is_marked =
                marked == Some(inode) || sensor.mark(&HostPath::new(NAME), Some(&file), Role::File).is_ok();
            is_marked.then_some(inode)
        });
        self.awaits_file = self.marked.is_some();
        self.awaits_process = has_processes;
        self.next = now + INTERVAL;
        missing.into_iter().filter(|(is_missing, _)| *is_missing).map(|(_, name)| name).collect()
    }
}
