//! Recovers the kernel panic message of the previous boot from pstore, because the recorder cannot write its
//! own file after a panic. Some hosts preserve the message in firmware or memory
//! (Documentation/admin-guide/ramoops.rst), and systemd-pstore moves it to its own directory.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// Directories that contain pstore records.
pub(crate) const PSTORE_DIRS: [&str; 2] = ["/sys/fs/pstore", "/var/lib/systemd/pstore"];
/// Maximum directory depth to search.
const DEPTH: u32 = 3;
/// Maximum number of bytes read per file. A pstore record is a part of the kernel log, typically tens of KiB.
const MAX_READ_BYTES: u64 = 1 << 20;
const PANIC: &str = "Kernel panic";

/// Returns the kernel panic line from a pstore record newer than `after`.
pub(crate) fn panic_message(folders: &[&str], after: SystemTime) -> Option<String> {
    folders.iter().flat_map(|folder| files(Path::new(folder), DEPTH)).find_map(|path| {
        let is_new = fs::metadata(&path).and_then(|found| found.modified()).is_ok_and(|at| at > after);
        let mut bytes = Vec::new();
        File::open(path).ok().filter(|_| is_new)?.take(MAX_READ_BYTES).read_to_end(&mut bytes).ok()?;
        let text = String::from_utf8_lossy(&bytes);
        let line = text.lines().find_map(|line| line.get(line.find(PANIC)?..))?;
        Some(line.chars().take(250).collect())
    })
}

fn files(folder: &Path, depth: u32) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let of = |path: PathBuf| match path.is_dir() {
        true if depth > 1 => files(&path, depth - 1),
        true => Vec::new(),
        false => vec![path],
    };
    entries.flat_map(of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_panic_of_the_last_boot_is_found() {
        let folder = tempfile::tempdir().expect("there is room");
        let inner = folder.path().join("1766200000");
        fs::create_dir(&inner).expect("there is room");
        let text = "Panic#1 Part1\n<4>[  9.1] a line\n<0>[  9.2] Kernel panic - not syncing: Fatal exception\n<0>[  9.3] ---\n";
        fs::write(inner.join("dmesg-efi-1"), text).expect("there is room");
        let path = folder.path().to_str().expect("it is text");
        let found = panic_message(&["/nothing/there", path], SystemTime::UNIX_EPOCH);
        assert_eq!(found.as_deref(), Some("Kernel panic - not syncing: Fatal exception"));
        let later = SystemTime::now() + std::time::Duration::from_secs(60);
        assert_eq!(panic_message(&[path], later), None);
    }
}
