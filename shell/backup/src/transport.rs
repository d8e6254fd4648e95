//! The interface of the places that store a repository's files.

use std::time::Duration;

use bytes::Bytes;
use holdfast_backup_core::Result;
use rustic_core::{FileType, Id};

/// A kind of file in a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Content(FileType),
    Lock,
    /// Filler that pruning deletes when the target is full.
    Reserve,
}

impl Kind {
    pub(crate) const CONFIG: Self = Self::Content(FileType::Config);
    pub(crate) const INDEX: Self = Self::Content(FileType::Index);
    pub(crate) const KEY: Self = Self::Content(FileType::Key);
    pub(crate) const PACK: Self = Self::Content(FileType::Pack);

    pub(crate) fn dirname(self) -> &'static str {
        match self {
            Self::Content(kind) => kind.dirname(),
            Self::Lock => "locks",
            Self::Reserve => "reserve",
        }
    }

    /// Returns a file's name in restic's REST protocol.
    pub(crate) fn file_name(self, id: &Id) -> String {
        match self {
            Self::CONFIG => self.dirname().to_owned(),
            _ => format!("{}/{}", self.dirname(), id.to_hex().as_str()),
        }
    }

    /// Returns true if a missing folder of this kind counts as empty. The configuration and the keys may be missing,
    /// because they are listed to find out whether a repository exists. The index may be missing, because it can be
    /// rebuilt.
    pub(crate) fn may_be_missing(self) -> bool {
        matches!(self, Self::CONFIG | Self::KEY | Self::INDEX | Self::Lock | Self::Reserve)
    }
}

/// A folder or a server. The methods are those of [`crate::storage::Files`], for all kinds of files.
pub(crate) trait Transport: Send + Sync {
    fn create(&self) -> Result<()>;
    fn list(&self, kind: Kind) -> Result<Vec<(Id, u32)>>;
    fn read(&self, kind: Kind, id: &Id, range: Option<(u32, u32)>) -> Result<Bytes>;
    fn write(&self, kind: Kind, id: &Id, content: &[Bytes]) -> Result<()>;
    fn remove(&self, kind: Kind, id: &Id) -> Result<()>;
    /// Tries to delete the files of writes that were interrupted at least `_age` ago.
    fn remove_unfinished(&self, _age: Duration) {}
    /// Aborts the uploads that were interrupted at least `_age` ago, and that a server keeps apart from its files.
    fn abort_uploads(&self, _age: Duration) -> Result<()> {
        Ok(())
    }
}
