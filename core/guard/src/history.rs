//! The recorded versions of one file.

use crate::{Author, Fact, FindingCode, Fingerprint, Writers};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use holdfast_types::UnixSeconds;
use serde::{Deserialize, Serialize};

/// Number of recent versions that are kept. Older ones stay only while they are evidence or can be restored.
const RECENT_VERSIONS: usize = 50;
/// Time within which the writers of two versions count as writing at once.
const SAME_MOMENT_SECONDS: u64 = 5;

/// A file's content and attributes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileState {
    /// The hash of the content, in hexadecimal. For a file that is too large to read, the hash of its identity.
    pub sha256: String,
    /// The hash that dpkg uses. `None` for a file that is too large to read.
    pub md5: Option<String>,
    /// True if the file is too large for the guard to keep a copy.
    pub is_large: bool,
    pub size: u64,
    /// The permission bits.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    /// The extended attributes, which hold ACLs and security labels.
    pub xattrs: BTreeMap<String, Vec<u8>>,
    /// The target, if the path is a symbolic link. The other fields then describe the target.
    pub link: Option<String>,
}

/// The way in which a version came about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Source {
    /// The file was there when the guard first looked at the host.
    Baseline,
    Changed,
    /// The package manager or one of its scripts made the change.
    Installed,
    /// An operator restored this earlier version.
    Restored(u32),
    /// The guard restored this earlier version at boot.
    Repaired(u32),
    /// The file was damaged or empty at boot, and the repair did not change the file.
    Unrepaired,
}

/// A state of a file that is to be recorded.
#[derive(Clone, Debug)]
pub struct Change<'a> {
    pub at: UnixSeconds,
    pub source: Source,
    /// `None` if the file does not exist.
    pub file: Option<&'a FileState>,
    pub facts: &'a [Fact],
    pub writers: Writers,
}

/// A recorded state of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// The position in the history, starting at 1. The numbers give the order, because a clock may be wrong.
    pub number: u32,
    pub at: UnixSeconds,
    pub source: Source,
    /// `None` if the file was removed.
    pub file: Option<FileState>,
    /// The processes that made the change. Empty if the guard did not see the change happen.
    pub authors: Vec<Author>,
    /// True if the file was read while it was being written.
    pub is_partial: bool,
    pub(crate) collided: bool,
    /// True if the content is new, and the authors were only seen to touch the file.
    pub(crate) is_indirect: bool,
    /// True if a package has shipped this content.
    pub(crate) is_packaged: bool,
    pub(crate) facts: BTreeMap<Fingerprint, FindingCode>,
    /// The effects that a package has brought, which are not in `facts`. They stay explained after an upgrade.
    pub(crate) stock: BTreeSet<Fingerprint>,
}

impl Version {
    /// Returns true if the file had NUL bytes or a syntax error, or two programs wrote it at once.
    pub fn is_damaged(&self) -> bool {
        self.collided || self.facts.values().any(|code| code.is_damage())
    }

    pub fn is_whole(&self) -> bool {
        !self.is_partial && !self.is_damaged()
    }

    pub(crate) fn has_md5(&self, md5: Option<&str>) -> bool {
        md5.is_some() && self.file.as_ref().and_then(|file| file.md5.as_deref()) == md5
    }
}

/// The versions of a file, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileHistory(Vec<Version>);

impl FileHistory {
    pub fn versions(&self) -> &[Version] {
        &self.0
    }

    /// Returns the states that the file has had.
    pub fn states(&self) -> impl Iterator<Item = &FileState> {
        self.0.iter().flat_map(|version| &version.file)
    }

    /// Returns true if a version had this effect from a package.
    pub fn has_stock(&self, fact: &Fingerprint) -> bool {
        self.0.iter().any(|version| version.stock.contains(fact))
    }

    pub(crate) fn last_whole(&self) -> Option<&Version> {
        self.0.iter().rfind(|version| version.is_whole())
    }

    /// Returns the number of the first whole version after `number` that lacks a fact.
    pub(crate) fn end_of(&self, fact: &Fingerprint, number: u32) -> Option<u32> {
        let lacks_it = |it: &&Version| it.number > number && it.is_whole() && !it.facts.contains_key(fact);
        self.0.iter().find(lacks_it).map(|version| version.number)
    }

    /// Returns the last repair at boot, unless an operator has restored a version since.
    pub(crate) fn last_repair(&self) -> Option<&Version> {
        let last = self
            .0
            .iter()
            .rfind(|version| matches!(version.source, Source::Restored(_) | Source::Repaired(_)));
        last.filter(|version| matches!(version.source, Source::Repaired(_)))
    }

    /// Adds a version, unless the file is as it was last recorded.
    ///
    /// An unchanged file only updates its last version. Each version keeps the file's facts in two groups: `stock` for
    /// those that a package explains, and `facts` for the rest.
    pub fn record(&mut self, Change { at, source, file, facts, writers }: Change<'_>) {
        let Writers { mut authors, is_partial, collided, is_indirect } = writers;

        // If the content is new but the authors were only seen to touch the file, they are not certain.
        let last_file = self.0.last().and_then(|last| last.file.as_ref());
        let has_new_content = last_file.map(|file| &file.sha256) != file.map(|file| &file.sha256);
        let is_indirect = is_indirect && has_new_content;
        if is_indirect {
            authors = authors.into_iter().map(Author::inferred).collect();
        }

        // Separate the effects that come from a package from all other facts.
        let has_changed = self.0.last().is_none_or(|last| last.file.as_ref() != file);
        let is_installed = |fact: &Fact| {
            let is_new = has_changed && self.origin(&fact.fingerprint).is_none();
            source == Source::Installed && is_new && !fact.code.is_damage()
        };
        let (stock, facts): (Vec<_>, Vec<_>) = facts
            .iter()
            .partition(|fact| fact.is_stock || self.has_stock(&fact.fingerprint) || is_installed(fact));
        let stock = stock.iter().map(|fact| fact.fingerprint.clone()).collect();
        let facts = facts.iter().map(|fact| (fact.fingerprint.clone(), fact.code)).collect();

        // Skip a file that has never existed, update the last version of an unchanged file, or else add a version.
        match self.0.last_mut() {
            None if file.is_none() => {}
            Some(last) if last.file.as_ref() == file => {
                // A restore records its version before the watching guard has seen who made it.
                let is_unclaimed = last.authors.is_empty() && last.source != Source::Baseline;
                let is_same_write = last.is_partial || is_unclaimed && is_same_moment(last.at, at);
                if is_same_write && !authors.is_empty() {
                    last.authors = authors;
                    last.is_partial = is_partial;
                    last.collided = collided;
                }

                if source == Source::Unrepaired && last.is_partial {
                    last.source = source;
                    last.is_partial = false;
                }

                // A later version of Holdfast may read the same content differently.
                last.facts = facts;
                last.stock = stock;
            }
            last => {
                let number = last.map_or(1, |last| last.number + 1);
                let file = file.cloned();
                self.0.push(Version {
                    number,
                    at,
                    source,
                    file,
                    authors,
                    is_partial,
                    collided,
                    is_indirect,
                    is_packaged: false,
                    facts,
                    stock,
                });
            }
        }
    }

    /// Remembers which versions have the package's checksum, because an upgrade replaces that checksum.
    pub fn note_package(&mut self, md5: Option<&str>) {
        self.0.iter_mut().for_each(|version| version.is_packaged |= version.has_md5(md5));
    }

    /// Drops a version whose content is lost.
    pub fn forget(&mut self, number: u32) {
        self.0.retain(|version| version.number != number);
    }

    /// Drops old versions. Keeps the first version, the versions in `keep`, the last whole, packaged or repaired
    /// version, and each version that introduced a fact which the file still has.
    pub fn trim(&mut self, keep: impl IntoIterator<Item = u32>) {
        let Some(present) = self.0.last() else { return };
        let origins =
            present.facts.keys().flat_map(|fact| self.origin(fact)).flat_map(|origin| self.moment(origin));
        let packaged = self.0.iter().rfind(|version| version.is_packaged);
        let recent = self.0.iter().rev().take(RECENT_VERSIONS);
        let kept = origins
            .chain(packaged)
            .chain(self.last_repair())
            .chain(self.last_whole())
            .chain(recent)
            .chain(self.0.first());
        let kept: BTreeSet<u32> = kept.map(|version| version.number).chain(keep).collect();
        self.0.retain(|version| kept.contains(&version.number));
    }

    /// Returns the version since which the file has had this fact. A damaged or partial version that lacks an effect
    /// does not count as the end of that effect.
    pub(crate) fn origin(&self, fact: &Fingerprint) -> Option<&Version> {
        let run =
            self.0.iter().rev().take_while(|version| version.facts.contains_key(fact) || !version.is_whole());
        run.filter(|version| version.facts.contains_key(fact)).last()
    }

    /// Returns a version and, if it is damaged, the change just before it. The writers of both may have caused the damage.
    pub(crate) fn moment<'a>(&'a self, version: &'a Version) -> impl Iterator<Item = &'a Version> {
        let before = self.0.iter().find(|before| before.number + 1 == version.number).filter(|before| {
            version.is_damaged() && before.source == Source::Changed && is_same_moment(before.at, version.at)
        });
        [version].into_iter().chain(before)
    }
}

fn is_same_moment(a: UnixSeconds, b: UnixSeconds) -> bool {
    a.0.abs_diff(b.0) <= SAME_MOMENT_SECONDS
}
