//! A witness's copy of another host's journal. The copy is only appended to, even after that host has rewritten its
//! journal.

use crate::{decode, encode, open};
use holdfast_atomic::{self as atomic, CheckedError, PRIVATE};
use holdfast_guard_core::{Entry, WitnessMemory};
use holdfast_types::HostId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};

const COPIES: &str = "witness";
const STATE: &str = "witness.json";
const FILE_BYTES: u64 = 4 << 20;
/// Number of files that are kept for a host. A host that floods its journal needs two weeks to fill them.
const MAX_FILES: usize = 32;

#[derive(Default, Serialize, Deserialize)]
struct State {
    name: String,
    memory: WitnessMemory,
    /// The files that the witness has created, oldest first. The list is stored, so that foreign files in the folder
    /// cannot cause deletions.
    files: Vec<u64>,
}

/// The folder of one host's copy, which need not exist yet.
#[derive(Clone, Debug)]
pub struct JournalCopy {
    host: HostId,
    folder: PathBuf,
}

impl JournalCopy {
    /// Returns the copy of a host's journal below a host's data directory.
    pub fn new(data: &Path, host: HostId) -> JournalCopy {
        JournalCopy { host, folder: data.join(COPIES).join(host.to_string()) }
    }

    /// Returns all copies below a host's data directory, the host with the highest ID first.
    pub fn all(data: &Path) -> io::Result<Vec<JournalCopy>> {
        let hosts =
            numbers(&data.join(COPIES), "")?.into_iter().rev().filter_map(|id| u16::try_from(id).ok());
        Ok(hosts.map(|id| JournalCopy::new(data, HostId(id))).collect())
    }

    pub fn host(&self) -> HostId {
        self.host
    }

    /// Returns the host's name, and what the witness knew. Both are empty for a new copy.
    pub fn load(&self) -> io::Result<(String, WitnessMemory)> {
        self.state().map(|state| (state.name, state.memory))
    }

    fn state(&self) -> io::Result<State> {
        match atomic::read_checked(&self.folder.join(STATE)) {
            Ok(checked) => Ok(serde_json::from_str(&checked.content)?),
            Err(CheckedError::Missing { .. }) => Ok(State::default()),
            Err(error) => Err(io::Error::other(error)),
        }
    }

    /// Stores new entries, and then the witness's `memory`, which already includes these entries.
    pub fn store(&self, name: &str, entries: &[Entry], memory: &WitnessMemory) -> io::Result<()> {
        if !self.folder.is_dir() {
            DirBuilder::new().recursive(true).mode(0o700).create(&self.folder)?;
            self.folder.ancestors().skip(1).take(2).try_for_each(atomic::sync_dir)?;
        }
        let mut files = self.state().unwrap_or_default().files;
        if !entries.is_empty() {
            self.append(&mut files, entries)?;
        }
        let surplus = Vec::from_iter(files.drain(..files.len().saturating_sub(MAX_FILES)));
        let state = State { name: name.into(), memory: memory.clone(), files };
        atomic::write_checked(&self.folder.join(STATE), &serde_json::to_string(&state)?, PRIVATE)?;
        surplus.into_iter().try_for_each(|old| fs::remove_file(self.folder.join(file_name(old))))
    }

    fn append(&self, files: &mut Vec<u64>, entries: &[Entry]) -> io::Result<()> {
        let newest = files.last().map(|number| open(&self.folder, &file_name(*number))).transpose()?;
        let mut file = match newest.filter(|file| file.metadata().is_ok_and(|about| about.len() < FILE_BYTES))
        {
            Some(file) => file,
            None => {
                let taken = numbers(&self.folder, ".jsonl")?;
                let first = files.last().map_or(1, |last| last + 1);
                let free = (first..).find(|number| !taken.contains(number)).unwrap_or(first);
                open(&self.folder, &file_name(*files.push_mut(free)))?
            }
        };
        // A power cut may have torn the last line.
        let mut last = *b"\n";
        file.read_at(&mut last, file.metadata()?.len().saturating_sub(1))?;
        let bytes = [if last == *b"\n" { &b""[..] } else { b"\n" }, &encode(entries)?].concat();
        file.write_all(&bytes).and_then(|()| file.sync_data())
    }

    /// Calls `visit` for each entry, in the order of arrival. Returns the number of lines that are damaged.
    pub fn read(&self, mut visit: impl FnMut(Entry)) -> io::Result<usize> {
        // Entries are fetched twice after a rewrite, and after a power cut of the witness.
        let mut seen = BTreeSet::new();
        let mut damaged = 0;
        for number in numbers(&self.folder, ".jsonl")? {
            let path = self.folder.join(file_name(number));
            let is_own =
                fs::metadata(&path).is_ok_and(|about| about.is_file() && about.len() < 4 * FILE_BYTES);
            let bytes = if is_own { fs::read(path)? } else { Vec::new() };
            for line in bytes.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
                match decode(line) {
                    Some(entry) if seen.insert(entry.hash().clone()) => visit(entry),
                    Some(_) => {}
                    None => damaged += 1,
                }
            }
        }
        Ok(damaged)
    }
}

fn file_name(number: u64) -> String {
    format!("{number:06}.jsonl")
}

/// Returns the numbers that name entries of a folder, before their ending. A missing folder has none.
fn numbers(folder: &Path, ending: &str) -> io::Result<BTreeSet<u64>> {
    match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
        entries => {
            let names = entries?.flatten().map(|entry| entry.file_name());
            Ok(names.filter_map(|name| name.to_str()?.strip_suffix(ending)?.parse().ok()).collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_guard_core::{Record, RecordKind};
    use holdfast_types::UnixSeconds;

    #[test]
    fn a_copy_survives_a_torn_line_and_foreign_names_and_lists_each_entry_once() {
        let data = tempfile::tempdir().unwrap();
        let copy = JournalCopy::new(data.path(), HostId(2));
        let memory = WitnessMemory::default();
        let record = Record::new(RecordKind::Guard, UnixSeconds(1), "/", "started");
        let first = Entry::after(None, record.clone());
        let both = [first.clone(), Entry::after(Some(&first), record)];
        copy.store("b", &both[..1], &memory).unwrap();
        open(&copy.folder, &file_name(1)).unwrap().write_all(b"{\"num").unwrap();
        (2..99).for_each(|number| fs::create_dir(copy.folder.join(file_name(number))).unwrap());
        fs::File::create(copy.folder.join(file_name(99))).unwrap().set_len(1 << 30).unwrap();
        copy.store("b", &[both[1].clone(), first], &memory).unwrap();
        let mut read = Vec::new();
        assert_eq!(JournalCopy::all(data.path()).unwrap()[0].read(|entry| read.push(entry)).unwrap(), 1);
        assert_eq!((&read[..], copy.load().unwrap().0.as_str()), (&both[..], "b"));
    }
}
