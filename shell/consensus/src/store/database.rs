//! A database file, behind the version of redb that may write it.
//!
//! redb 5 reads the files of redb 2, but does not promise the reverse. Holdfast 0.2 has redb 2, so that version writes
//! until the upgrade is confirmed. The empty file [`UPGRADED`] then records that redb 5 has taken over.

use super::StoreError;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::RangeInclusive;
use std::path::Path;

pub(super) const UPGRADED: &str = "control.upgraded";

/// A change in a transaction.
pub(super) enum Change<'a> {
    Put(&'a str, &'a [u8]),
    Remove(&'a str),
    Append(u64, &'a [u8]),
    RemoveEntries(RangeInclusive<u64>),
}

/// The rows of both tables.
#[derive(Default)]
pub(super) struct Content {
    pub(super) meta: BTreeMap<String, Vec<u8>>,
    pub(super) log: BTreeMap<u64, Vec<u8>>,
}

/// The reason why redb has failed.
pub(super) enum Failure {
    Io(io::Error),
    InUse,
    Damage(String),
}

impl Failure {
    pub(super) fn at(self, path: &Path) -> StoreError {
        let path = path.into();
        match self {
            Self::Io(source) => StoreError::Io { path, source },
            Self::InUse => StoreError::InUse { path },
            Self::Damage(what) => StoreError::Corrupt { path, what },
        }
    }
}

/// An open file.
pub(super) trait Database: Send + Sync {
    /// Returns everything in the file. A new file has nothing.
    fn read(&self) -> Result<Content, Failure>;

    /// Makes the changes in one transaction. Without a flush, a crash may undo it.
    fn commit(&self, changes: &[Change], flushes: bool) -> Result<(), Failure>;
}

/// Opens or creates a file.
pub(super) fn open(path: &Path) -> Result<Box<dyn Database>, Failure> {
    if path.with_file_name(UPGRADED).try_exists().map_err(Failure::Io)? {
        return Ok(Box::new(redb::Database::create(path).map_err(redb::Error::from)?));
    }
    let earlier = redb_2::Database::builder().create_with_file_format_v3(true).create(path);
    Ok(Box::new(earlier.map_err(redb_2::Error::from)?))
}

/// Lets redb 5 open the files in `dir` from now on.
pub(super) fn mark_upgraded(dir: &Path) -> io::Result<()> {
    File::create(dir.join(UPGRADED))?.sync_all()?;
    File::open(dir)?.sync_all()
}

/// Implements [`Database`] for one version of redb. `$skip_flush` takes the transaction.
macro_rules! implement {
    ($redb:ident, $skip_flush:expr) => {
        const META: $redb::TableDefinition<&str, &[u8]> = $redb::TableDefinition::new("meta");
        const LOG: $redb::TableDefinition<u64, &[u8]> = $redb::TableDefinition::new("log");

        impl From<$redb::Error> for Failure {
            fn from(error: $redb::Error) -> Self {
                match error {
                    $redb::Error::DatabaseAlreadyOpen => Self::InUse,
                    $redb::Error::Io(source) if source.kind() != io::ErrorKind::InvalidData => {
                        Self::Io(source)
                    }
                    other => Self::Damage(other.to_string()),
                }
            }
        }

        fn failure(error: impl Into<$redb::Error>) -> Failure {
            error.into().into()
        }

        impl Database for $redb::Database {
            fn read(&self) -> Result<Content, Failure> {
                let transaction = self.begin_read().map_err(failure)?;
                let mut content = Content::default();
                let meta = match transaction.open_table(META) {
                    Err($redb::TableError::TableDoesNotExist(_)) => return Ok(content),
                    meta => meta.map_err(failure)?,
                };

                for row in meta.iter().map_err(failure)? {
                    let (key, value) = row.map_err(failure)?;
                    content.meta.insert(key.value().into(), value.value().into());
                }
                for row in transaction.open_table(LOG).map_err(failure)?.iter().map_err(failure)? {
                    let (index, entry) = row.map_err(failure)?;
                    content.log.insert(index.value(), entry.value().into());
                }
                Ok(content)
            }

            fn commit(&self, changes: &[Change], flushes: bool) -> Result<(), Failure> {
                let mut transaction = self.begin_write().map_err(failure)?;
                if !flushes {
                    $skip_flush(&mut transaction)?;
                }

                let mut meta = transaction.open_table(META).map_err(failure)?;
                let mut log = transaction.open_table(LOG).map_err(failure)?;
                for change in changes {
                    let done = match change {
                        Change::Put(key, value) => meta.insert(*key, *value).map(drop),
                        Change::Remove(key) => meta.remove(*key).map(drop),
                        Change::Append(index, entry) => log.insert(index, *entry).map(drop),
                        Change::RemoveEntries(range) => log.retain_in(range.clone(), |_, _| false),
                    };
                    done.map_err(failure)?;
                }

                drop((meta, log));
                transaction.commit().map_err(failure)
            }
        }
    };
}

mod current {
    use super::{Change, Content, Database, Failure, io};
    use redb::{Durability, ReadableDatabase, ReadableTable, WriteTransaction};

    implement!(redb, |transaction: &mut WriteTransaction| {
        transaction.set_durability(Durability::None).map_err(failure)
    });
}

mod earlier {
    use super::{Change, Content, Database, Failure, io};
    use redb_2::{Durability, ReadableTable, WriteTransaction};

    implement!(redb_2, |transaction: &mut WriteTransaction| {
        transaction.set_durability(Durability::None);
        Ok::<(), Failure>(())
    });
}
