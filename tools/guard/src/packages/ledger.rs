//! The guard's own record of the package database. An entry may change only together with its package's version.

use super::Package;
use holdfast_types::UnixSeconds;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// Number of bytes of SHA-256 that are kept for each entry.
const HASH_BYTES: usize = 8;
const MAX_LOG_ENTRIES: usize = 200;
/// Maximum number of packages that an entry of the log names for each action.
const MAX_NAMED: usize = 12;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    version: String,
    /// The hashes of the package's checksums and scripts, in hexadecimal and without separators.
    hashes: String,
    /// The parts of this version that could never be read, such as `md5sums`.
    unread: BTreeSet<String>,
}

/// The record of every package as it was first seen in its present version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    packages: BTreeMap<String, Record>,
    /// A line for each run of the package manager, the oldest first.
    pub log: Vec<(UnixSeconds, String)>,
}

/// The entries of a package that are trusted.
pub struct Seal {
    version: String,
    /// True if the package is configured.
    is_installed: bool,
    /// The parts of the package that no earlier reading has recorded, and those that this reading leaves unrecorded.
    unread_before: BTreeSet<String>,
    unread: BTreeSet<String>,
    /// True if this version is not recorded yet, so that every entry is taken as it is.
    is_new: bool,
    hashes: BTreeSet<[u8; HASH_BYTES]>,
}

impl Seal {
    fn has_unrecorded_parts(&self) -> bool {
        self.is_new || !self.unread_before.is_empty()
    }

    fn is_unrecorded(&self, part: &str) -> bool {
        self.is_new || self.unread_before.contains(part)
    }

    /// Leaves the recording of a part to a later reading. A recorded part stays as it is.
    pub fn postpone(&mut self, part: &str) {
        self.unread.extend(self.is_unrecorded(part).then(|| part.into()));
    }

    /// Returns true if an entry of this part is trusted.
    pub fn has(&mut self, part: &str, name: &str, content: &[u8]) -> bool {
        let hash = Sha256::new().chain_update(name).chain_update([0]).chain_update(content).finalize();
        let hash = std::array::from_fn(|at| hash[at]);
        self.hashes.extend(self.is_unrecorded(part).then_some(hash));
        self.hashes.contains(&hash)
    }
}

impl Ledger {
    pub(super) fn seal(&self, package: &Package) -> Seal {
        let record = self.packages.get(&package.name).filter(|record| record.version == package.version);
        let bytes = record.and_then(|record| hex::decode(&record.hashes).ok()).unwrap_or_default();
        let hashes = bytes.as_chunks().0.iter().copied().collect();
        Seal {
            version: package.version.clone(),
            is_installed: package.is_installed,
            unread_before: record.map(|record| record.unread.clone()).unwrap_or_default(),
            unread: BTreeSet::new(),
            is_new: record.is_none(),
            hashes,
        }
    }

    /// Records the new versions among all present packages, and forgets the packages that are gone.
    ///
    /// A seal holds a package's version and the hashes of its entries in dpkg's database. Every update but the first logs
    /// what was installed, upgraded or purged.
    pub(super) fn update(&mut self, seals: BTreeMap<String, Seal>) {
        let is_first = self.packages.is_empty();
        let mut actions = BTreeMap::<&str, Vec<String>>::new();
        for (name, _) in self.packages.extract_if(.., |name, _| !seals.contains_key(name)) {
            actions.entry("purged").or_default().push(name);
        }

        // Record a package only once it is configured, because the checksums of its configuration files change until then.
        for (name, seal) in
            seals.into_iter().filter(|(_, seal)| seal.is_installed && seal.has_unrecorded_parts())
        {
            let text = format!("{name} {}", seal.version);
            let hashes = hex::encode(Vec::from_iter(seal.hashes.into_iter().flatten()));
            let before =
                self.packages.insert(name, Record { version: seal.version, hashes, unread: seal.unread });
            if seal.is_new {
                actions
                    .entry(if before.is_some() { "upgraded" } else { "installed" })
                    .or_default()
                    .push(text);
            }
        }

        let describe = |(action, names): (&&str, &Vec<String>)| {
            format!("{action} {}", holdfast_types::text::name_some(names, MAX_NAMED))
        };
        if !is_first && !actions.is_empty() {
            self.log.push((crate::host::now(), Vec::from_iter(actions.iter().map(describe)).join("; ")));
            self.log.drain(..self.log.len().saturating_sub(MAX_LOG_ENTRIES));
        }
    }
}
