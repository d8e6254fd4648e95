//! The adapter between rustic and a place that stores files.
//!
//! Rustic's worker threads often replace a storage error with "channel closed". The adapter therefore keeps
//! the first error, and [`Storage::explain`] prefers it.

use parking_lot::Mutex;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_backup_core::{Error, ErrorKind, Result};
use rustic_core::{BytesList, FileType, Id, ReadBackend, RusticError, RusticResult, WriteBackend};

use crate::cache::Copies;

/// The files of a repository. Failures must be reported: pruning after a partial listing would lose data.
pub(crate) trait Files: Send + Sync {
    fn create(&self) -> Result<()>;
    /// Returns the IDs and sizes of all files of a type. The configuration has the default ID.
    fn list(&self, kind: FileType) -> Result<Vec<(Id, u32)>>;
    /// Returns a whole file, or the range with the given offset and length.
    fn read(&self, kind: FileType, id: &Id, range: Option<(u32, u32)>) -> Result<Bytes>;
    fn write(&self, kind: FileType, id: &Id, content: &[Bytes]) -> Result<()>;
    /// Removes a file. A missing file is no error.
    fn remove(&self, kind: FileType, id: &Id) -> Result<()>;
}

pub(crate) struct Storage {
    pub(crate) location: String,
    pub(crate) files: Box<dyn Files>,
    /// The only key file that rustic sees, because rustic would give up at the first wrong key file.
    key: Option<(Id, u32)>,
    failure: Mutex<Option<Error>>,
    /// The copies that answer rustic's reads. [`Self::read`] always asks the target.
    copies: Mutex<Option<Arc<Copies>>>,
}

impl Storage {
    pub(crate) fn new(location: String, files: Box<dyn Files>) -> Self {
        Self { location, files, key: None, failure: Mutex::new(None), copies: Mutex::new(None) }
    }

    pub(crate) fn with_key(self, key: (Id, u32)) -> Self {
        Self { key: Some(key), ..self }
    }

    pub(crate) fn set_copies(&self, copies: Option<Arc<Copies>>) {
        *self.copies.lock() = copies;
    }

    fn copies(&self) -> Option<Arc<Copies>> {
        self.copies.lock().clone()
    }

    pub(crate) fn take_failure(&self) -> Option<Error> {
        self.failure.lock().take()
    }

    /// Converts an error of rustic. If the storage did not fail, the content is at fault.
    pub(crate) fn explain(&self, error: &RusticError) -> Error {
        if let Some(failure) = self.take_failure() {
            return failure;
        }
        if error.is_incorrect_password() {
            let message = format!(
                "the password does not open the repository at {}; give the password that it was created with",
                self.location
            );
            return Error::new(ErrorKind::WrongPassword, message);
        }
        let text = error.display_log().replace('\n', " ");
        let text = text.trim_start_matches("Error: ").split(" (kind: ").next().unwrap_or_default();
        Error::damaged(text.trim_end_matches('.'))
    }

    /// Reads like [`Files::read`]. A file is damaged if a folder reports a bad sector twice. A pack is also damaged if
    /// the listing lacks it or shows it too short: only the index leads to packs, and pruning removes a pack from the
    /// index long before it deletes it. Every other failure may pass, and proves nothing about the file.
    ///
    /// A pack is a file with the backups' data. A failure is returned as damage only if that is proven, and otherwise as a
    /// failure of the storage.
    pub(crate) fn read(&self, kind: FileType, id: &Id, range: Option<(u32, u32)>) -> Result<Bytes> {
        let read = || self.files.read(kind, id, range);
        let is_unreadable = |error: &Error| error.kind == ErrorKind::Damaged;

        // Only a bad sector or the failed read of a pack can mean damage. Every other result is final.
        let error = match read() {
            Err(error) if kind == FileType::Pack || is_unreadable(&error) => error,
            result => return result,
        };

        // An unmounted share has no keys, and an unreachable server gives no list.
        let is_storage_present = || match kind {
            FileType::Pack => self.files.list(FileType::Key).is_ok_and(|keys| !keys.is_empty()),
            _ => self.files.list(kind).is_ok_and(|all| all.iter().any(|(other, _)| other == id)),
        };

        // Read again, because one report of a bad sector proves nothing.
        let error = if is_unreadable(&error) && is_storage_present() {
            match read() {
                Ok(data) => return Ok(data),
                Err(error) => error,
            }
        } else {
            error
        };

        // Only the list tells that a file is gone. Rclone also answers "not found" when its own storage fails.
        let end = range.map_or(0, |(offset, length)| offset.saturating_add(length));
        let is_missing_or_short = || {
            self.files
                .list(kind)
                .is_ok_and(|all| !all.iter().any(|(other_id, size)| other_id == id && *size >= end))
        };
        let is_lost = || is_unreadable(&error) || is_missing_or_short();

        // The storage must be present both before and after the listing.
        Err(match is_storage_present() && is_lost() && is_storage_present() {
            true => Error::damaged(format!("the file {} is missing or unreadable", file_name(kind, id))),
            false => Error { kind: ErrorKind::Storage, ..error },
        })
    }

    /// Returns true if downloads work in general. A file that still fails is then withheld.
    pub(crate) fn sends_files(&self) -> bool {
        self.files.read(FileType::Config, &Id::default(), None).is_ok()
    }

    fn record<T>(&self, result: Result<T>) -> RusticResult<T> {
        result.map_err(|error| {
            let converted = RusticError::new(rustic_core::ErrorKind::Backend, error.message.clone());
            self.failure.lock().get_or_insert(error);
            converted
        })
    }
}

impl ReadBackend for Storage {
    fn location(&self) -> String {
        self.location.clone()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        match self.key {
            Some(key) if kind == FileType::Key => Ok(vec![key]),
            _ => self.record(self.files.list(kind)),
        }
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        let copy = self.copies().and_then(|copies| copies.file(kind, id));
        copy.map_or_else(|| self.record(self.read(kind, id, None)), Ok)
    }

    fn read_partial(
        &self,
        kind: FileType,
        id: &Id,
        has_folders: bool,
        offset: u32,
        length: u32,
    ) -> RusticResult<Bytes> {
        let copies = self.copies().filter(|_| has_folders);
        if let Some(copy) = copies.and_then(|copies| copies.range(&*self.files, id, offset, length)) {
            return Ok(copy);
        }
        self.record(self.read(kind, id, Some((offset, length))).and_then(|data| {
            if data.len() == length as usize {
                Ok(data)
            } else {
                Err(Error::damaged(format!("the file {} is too short", file_name(kind, id))))
            }
        }))
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        file_name(kind, id)
    }
}

impl WriteBackend for Storage {
    fn create(&self) -> RusticResult<()> {
        self.record(self.files.create())
    }

    fn write_bytes(&self, kind: FileType, id: &Id, _: bool, content: BytesList) -> RusticResult<()> {
        self.record(self.files.write(kind, id, content.slice()))
    }

    fn remove(&self, kind: FileType, id: &Id, _: bool) -> RusticResult<()> {
        self.record(self.files.remove(kind, id))
    }
}

/// Returns a file's name in restic's REST protocol.
pub(crate) fn file_name(kind: FileType, id: &Id) -> String {
    crate::transport::Kind::Content(kind).file_name(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A server that lists one file of ten bytes, and refuses every read.
    struct Busy;

    impl Files for Busy {
        fn create(&self) -> Result<()> {
            Ok(())
        }
        fn list(&self, _: FileType) -> Result<Vec<(Id, u32)>> {
            Ok(vec![(Id::default(), 10)])
        }
        fn read(&self, _: FileType, _: &Id, _: Option<(u32, u32)>) -> Result<Bytes> {
            Err(Error::new(ErrorKind::Storage, "429"))
        }
        fn write(&self, _: FileType, _: &Id, _: &[Bytes]) -> Result<()> {
            Ok(())
        }
        fn remove(&self, _: FileType, _: &Id) -> Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_refused_read_is_damage_only_if_the_pack_is_missing_or_short() {
        let storage = Storage::new(String::new(), Box::new(Busy));
        let kind = |id, length| storage.read(FileType::Pack, &id, Some((0, length))).unwrap_err().kind;
        assert_eq!(kind(Id::default(), 10), ErrorKind::Storage);
        assert_eq!([kind(Id::default(), 11), kind(Id::random(), 10)], [ErrorKind::Damaged; 2]);
    }
}
