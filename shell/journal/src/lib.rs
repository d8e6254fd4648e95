//! The files of a guard's journal (docs/formats.md). Each line is one [`Entry`] in JSON.
//!
//! - [`Journal`] is the guard's own file.
//! - [`JournalCopy`] is the folder in which a witness keeps another host's entries.
#![forbid(unsafe_code)]

mod copy;
mod own;

pub use copy::JournalCopy;
pub use own::Journal;

use holdfast_guard_core::Entry;
use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

fn encode(entries: &[Entry]) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    for entry in entries {
        serde_json::to_writer(&mut bytes, entry)?;
        bytes.push(b'\n');
    }
    Ok(bytes)
}

fn decode(line: &[u8]) -> Option<Entry> {
    serde_json::from_slice(line).ok().filter(Entry::is_intact)
}

/// Opens a file for appending, and creates it durably. It also opens the file for reading, so a FIFO cannot block it.
fn open(folder: &Path, name: &str) -> io::Result<File> {
    let file = File::options()
        .read(true)
        .append(true)
        .create(true)
        .mode(holdfast_atomic::PRIVATE)
        .open(folder.join(name))?;
    match file.metadata()? {
        about if !about.is_file() => Err(io::Error::other(format!("{name} is not a regular file"))),
        about if about.len() == 0 => holdfast_atomic::sync_dir(folder).map(|()| file),
        _ => Ok(file),
    }
}
