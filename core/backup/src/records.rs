//! The backups of a repository, their contents, and the findings of a check.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use serde::{Deserialize, Serialize};

/// A complete backup. `NewBackup` in `shell/backup` explains its fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    /// ID of the restic snapshot, as 64 hexadecimal digits.
    pub id: String,
    /// The ID that the snapshot had before `restic tag` rewrote it.
    pub original: Option<String>,
    pub name: String,
    pub owner: String,
    pub source: String,
    pub created: u64,
    pub sequence: u64,
    /// Sum of the disks' sizes in bytes.
    pub size: u64,
    /// The names of the disks. The list is empty if restic has rewritten the snapshot.
    #[serde(default)]
    pub disks: Vec<String>,
    /// The bytes that the cluster had lost when it made the backup. The manifest has their ranges.
    #[serde(default)]
    pub missing_bytes: u64,
}

impl Backup {
    /// Returns the IDs under which the backup may be recorded.
    pub fn ids(&self) -> impl Iterator<Item = &String> {
        self.original.iter().chain([&self.id])
    }
}

/// The cost of one backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statistics {
    pub read_bytes: u64,
    /// Growth of the repository, after deduplication and compression.
    pub added_bytes: u64,
}

/// The contents of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub description: String,
    pub disks: Vec<Disk>,
}

/// A disk in a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disk {
    pub name: String,
    pub size: u64,
    /// Ascending byte ranges that include all blocks which the cluster had lost. The backup has zeros for those blocks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<Range<u64>>,
}

impl Disk {
    /// Fails if a part of `window` is missing. The repository is not at fault for that.
    pub fn check_present(&self, window: Range<u64>) -> crate::Result<()> {
        let Some(Range { start, end }) = crate::ranges::within(&self.missing, window).next() else {
            return Ok(());
        };
        let name = &self.name;
        let bytes = end - start;
        let message = alloc::format!(
            "{bytes} bytes at offset {start} of disk {name} were lost before the backup was made"
        );
        Err(crate::Error::new(crate::ErrorKind::Invalid, message))
    }
}

/// The files that a check downloads, besides new ones and the packs that are known to be bad.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reading {
    Nothing,
    /// Slice `number` out of `count`. A pack's ID decides its slice, so `count` consecutive numbers cover all packs.
    Slice {
        number: u64,
        count: u64,
        /// The first four bytes of the lowest ID to read. Earlier checks have read the packs before it.
        from: u32,
        /// Limit on the total size of the packs to read. The first pack is read even if it is larger, so that every check
        /// advances.
        bytes_max: Option<u64>,
    },
    Everything,
}

impl Reading {
    /// Returns true if this check reads the file whose ID begins with the four bytes `start`.
    pub fn is_due(self, start: u32) -> bool {
        match self {
            Self::Nothing => false,
            Self::Slice { number, count, from, .. } => {
                start >= from && u64::from(start).checked_rem(count) == number.checked_rem(count)
            }
            Self::Everything => true,
        }
    }

    /// Chooses the packs to read. `packs` must ascend, and gives the first four bytes of each ID and each size. Returns
    /// the chosen packs, and the value for [`Findings::unread_from`].
    pub fn choose<T>(self, packs: impl Iterator<Item = (u32, u64, T)>) -> (Vec<T>, Option<u32>) {
        let (from, bytes_max) = match self {
            Self::Slice { from, bytes_max, .. } => (from, bytes_max),
            Self::Nothing | Self::Everything => (0, None),
        };
        let mut chosen = Vec::new();
        let mut bytes = 0;
        for (start, size, pack) in packs.filter(|(start, ..)| self.is_due(*start)) {
            bytes += size;
            if bytes_max.is_some_and(|max| bytes > max) && !chosen.is_empty() && start > from {
                return (chosen, Some(start));
            }
            chosen.push(pack);
        }
        (chosen, None)
    }
}

/// The damage that a check has found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// The packs and index files that are missing or wrong, as paths within the repository. They may affect no backup.
    pub files: Vec<String>,
    /// The paths of snapshot files that are wrong, or that another program has written and that lack data.
    pub snapshots: Vec<String>,
    /// The IDs of the backups that need data which no sound pack has.
    pub backups: Vec<String>,
    /// The IDs of all packs that are known to have wrong content.
    pub bad_packs: BTreeSet<String>,
    /// The first four bytes of the ID of the first pack that the size limit left unread. `None` if the slice is finished.
    pub unread_from: Option<u32>,
    /// Total size of the packs that the check has chosen to read.
    pub read_bytes: u64,
}
