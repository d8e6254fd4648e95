//! A database file of redb, with its two tables.

use super::StoreError;
use redb::{Durability, ReadableTable, TableDefinition, TableError};
use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::path::Path;

const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta");
const LOG: TableDefinition<u64, &[u8]> = TableDefinition::new("log");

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

impl<E: Into<redb::Error>> From<E> for Failure {
    fn from(error: E) -> Self {
        match error.into() {
            redb::Error::DatabaseAlreadyOpen => Self::InUse,
            redb::Error::Io(source) if source.kind() != io::ErrorKind::InvalidData => Self::Io(source),
            other => Self::Damage(other.to_string()),
        }
    }
}

/// An open file.
pub(super) struct Database(redb::Database);

/// Opens or creates a file.
pub(super) fn open(path: &Path) -> Result<Database, Failure> {
    Ok(Database(redb::Database::builder().create_with_file_format_v3(true).create(path)?))
}

impl Database {
    /// Returns everything in the file. A new file has nothing.
    pub(super) fn read(&self) -> Result<Content, Failure> {
        let transaction = self.0.begin_read()?;
        let mut content = Content::default();
        let meta = match transaction.open_table(META) {
            Err(TableError::TableDoesNotExist(_)) => return Ok(content),
            meta => meta?,
        };

        for row in meta.iter()? {
            let (key, value) = row?;
            content.meta.insert(key.value().into(), value.value().into());
        }
        for row in transaction.open_table(LOG)?.iter()? {
            let (index, entry) = row?;
            content.log.insert(index.value(), entry.value().into());
        }
        Ok(content)
    }

    /// Makes the changes in one transaction. Without a flush, a crash may undo it.
    pub(super) fn commit(&self, changes: &[Change], flushes: bool) -> Result<(), Failure> {
        let mut transaction = self.0.begin_write()?;
        if !flushes {
            transaction.set_durability(Durability::None);
        }

        let mut meta = transaction.open_table(META)?;
        let mut log = transaction.open_table(LOG)?;
        for change in changes {
            match change {
                Change::Put(key, value) => drop(meta.insert(*key, *value)?),
                Change::Remove(key) => drop(meta.remove(*key)?),
                Change::Append(index, entry) => drop(log.insert(index, *entry)?),
                Change::RemoveEntries(range) => log.retain_in(range.clone(), |_, _| false)?,
            }
        }

        drop((meta, log));
        Ok(transaction.commit()?)
    }
}
