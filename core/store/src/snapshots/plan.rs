//! Decides what a [`super::VersionPass`] does for one copy: which versions it adds, removes and moves, and which
//! pages it needs for that. This module performs no I/O.

use super::Install;
use crate::format::page::Page;
use crate::jobs::slot::Source;
use crate::layout::{BLOCK, Layout};
use crate::segment::{ExtentEntry, Segment};
use crate::space::Space;
use crate::writeback::RoundExtent;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{boxed::Box, vec::Vec};
use bytes::Bytes;
use holdfast_types::{BlockIndex, Duration, EXTENT_BLOCKS, KeptSnapshots, Lsn, SegmentKey, Time, Version};

/// Maximum number of pages that one pass checks for versions of deleted snapshots, per copy.
const SWEEP_PAGES: usize = 64;
/// Time for which compaction pauses if records may need the free positions that it would use.
const CROWDED_PAUSE: Duration = Duration::from_secs(1);

/// A version that the pass stores.
pub(super) struct NewVersion {
    pub version: Version,
    pub source: Source,
    /// Index in the round of the extent that must not be overwritten without this version.
    pub part: Option<usize>,
    /// The version's disk offset, once it has one.
    pub offset: u64,
}

/// The page of a version extent that the pass may change.
pub(super) struct OpenPage {
    /// The extent's entry before the pass. `None` if the page is new.
    pub old: Option<ExtentEntry>,
    pub number: u32,
    /// The page's content, or `None` until it has been read.
    pub page: Option<Box<Page>>,
    pub is_changed: bool,
}

/// The work of a pass for one copy.
pub(super) struct Work {
    pub key: SegmentKey,
    pub life: u64,
    /// The kept snapshots when the work was planned.
    pub kept: KeptSnapshots,
    pub new: Vec<NewVersion>,
    pub pages: BTreeMap<u32, OpenPage>,
    /// The `Install` jobs that wait for the pass.
    pub jobs: Vec<u64>,
    /// Damaged versions that installed ones replace, as (extent, position, version).
    replaced: Vec<(u32, u32, Version)>,
    /// Damaged versions that get their right content in place.
    rewritten: Vec<((u32, u32, Version), Bytes)>,
    /// The extent whose versions move to other extents.
    pub compacted: Option<u32>,
    /// The extent that an earlier pass has vacated.
    pub vacated: Option<u32>,
    /// True if some of the new versions may exist already.
    may_repeat: bool,
    /// True if some versions found no place. This needs a damaged page or a reset during the round.
    pub is_partial: bool,
}

impl Work {
    pub fn new(key: SegmentKey, s: &Segment) -> Work {
        Work {
            key,
            life: s.life,
            kept: s.versions.kept.clone(),
            new: Vec::new(),
            pages: BTreeMap::new(),
            jobs: Vec::new(),
            replaced: Vec::new(),
            rewritten: Vec::new(),
            compacted: None,
            vacated: None,
            may_repeat: false,
            is_partial: false,
        }
    }

    /// Adds the blocks that snapshots need and that the round's extent number `part` overwrites or discards.
    pub fn keep_overwritten(&mut self, part: usize, e: &RoundExtent, s: &Segment, layout: &Layout) {
        let (Some(page), Some(old), false) = (&e.page, e.old, e.is_withdrawn) else { return };
        let written = e.blocks.iter().filter(|(_, b)| !b.image).map(|(i, b)| (*i, b.lsn));
        let zeroed = e.zeroed_at.into_iter().flat_map(|lsn| (0..EXTENT_BLOCKS).map(move |i| (i, lsn)));
        let successors: BTreeMap<u32, Lsn> = written.chain(zeroed).collect();
        for (i, lsn) in successors.into_iter().filter(|(i, _)| page.is_present(*i)) {
            let version = Version {
                block: e.extent.first_block().plus(i),
                first: s.versions.boundary_before(page.lsns[i as usize]).snapshot.next(),
                last: s.versions.boundary_before(lsn).snapshot,
                checksum: page.checksums[i as usize],
            };
            if s.versions.last_reader(&version).is_some() {
                self.may_repeat |= e.first_change <= s.versions.repeats_until;
                let source = block_source(old, i, layout);
                self.new.push(NewVersion { version, source, part: Some(part), offset: 0 });
            }
        }
    }

    /// Adds versions from another copy, and returns the number that they were charged for.
    pub fn install(&mut self, install: Install) -> u64 {
        let count = install.versions.len() as u64;
        self.jobs.push(install.job);
        self.replaced.extend(install.replaced);
        self.rewritten.extend(install.rewritten);
        let new =
            |(version, data)| NewVersion { version, source: Source::Memory(data), part: None, offset: 0 };
        self.new.extend(install.versions.into_iter().map(new));
        count
    }

    /// Chooses the pages to read. `upkeep` allows freeing and compaction.
    ///
    /// These are the pages of the version extents that this pass may change: those with versions to replace or free, those
    /// with room for new versions, and one to compact. A compaction moves an extent's versions into the gaps of others.
    pub fn choose_pages(&mut self, now: Time, segment: &mut Segment, space: &mut Space, upkeep: bool) {
        let mut wanted: BTreeSet<u32> = self.replaced.iter().map(|(extent, ..)| *extent).collect();
        wanted.extend(self.rewritten.iter().map(|((extent, ..), _)| *extent));

        let versions = &mut segment.versions;
        // A damaged page belongs to the ordinary part of the round, which frees its extent.
        let entry =
            |extent: u32| segment.extents.get(extent).filter(|_| !segment.empty_extents.contains(&extent));
        let mut needed = self.new.len() as u32;

        if upkeep {
            self.vacated = versions.vacated;
            wanted.extend(core::iter::from_fn(|| versions.to_sweep.pop_first()).take(SWEEP_PAGES));
        }

        // Compact the emptiest extent only if the pass has nothing else to do.
        if upkeep && wanted.is_empty() && needed == 0 {
            let fits = |_: &(u32, u32)| versions.index.room() >= EXTENT_BLOCKS.into();
            let emptiest = versions.index.partial().next().filter(fits);
            versions.is_fragmented = emptiest.is_some();
            match emptiest {
                Some((present, extent)) if space.begin_compaction(self.key) => {
                    needed = present;
                    self.compacted = Some(extent);
                }
                Some(_) => versions.paused_until = now + CROWDED_PAUSE,
                None => {}
            }
        }

        // Add partly filled extents until they have room for all versions that need a place.
        for (present, extent) in
            versions.index.partial().filter(|(_, extent)| self.compacted != Some(*extent))
        {
            if needed == 0 {
                break;
            }
            wanted.insert(extent);
            needed = needed.saturating_sub(EXTENT_BLOCKS - present);
        }

        // An interrupted round may have stored some new versions already. Read their pages to avoid duplicates.
        if self.may_repeat {
            let sought = self
                .new
                .iter()
                .filter_map(|new| Some((versions.last_reader(&new.version)?, new.version.block)));
            wanted.extend(versions.index.find(sought).into_values());
        }

        for extent in wanted.into_iter().chain(self.compacted).chain(self.vacated) {
            if let Some(old) = entry(extent).filter(|_| versions.index.contains(extent)) {
                self.pages.insert(
                    extent,
                    OpenPage { old: Some(old), number: old.page, page: None, is_changed: false },
                );
            }
        }
    }

    /// Adds the writes that repair damaged versions in place, if those versions still exist. Call this after the new
    /// versions have been placed.
    pub fn add_rewrites(&mut self, layout: &Layout) {
        for ((extent, position, version), data) in core::mem::take(&mut self.rewritten) {
            let Some(OpenPage { old: Some(old), page: Some(page), .. }) = self.pages.get(&extent) else {
                continue;
            };
            if let Source::At(offset) = block_source(*old, position, layout)
                && page.versions().any(|held| held == (position, version))
            {
                self.new.push(NewVersion { version, source: Source::Memory(data), part: None, offset });
            }
        }
    }

    /// Removes the versions that are no longer needed from the pages, and the new versions that exist already
    /// from the work. Returns true if a version was removed from a page.
    pub fn remove_unneeded(&mut self, segment: &Segment, layout: &Layout) -> bool {
        let mut existing = BTreeMap::<BlockIndex, Vec<Version>>::new();
        let mut has_removed = false;
        let compares = self.may_repeat || self.compacted.is_some();

        // Remove the obsolete versions, and move the others out of the extent that is being compacted. If duplicates are
        // possible, note the remaining versions for the comparison below.
        for (extent, open) in &mut self.pages {
            let (Some(page), Some(old)) = (&mut open.page, open.old) else { continue };
            for (i, version) in page.versions().collect::<Vec<_>>() {
                let is_gone = self.vacated == Some(*extent) || self.replaced.contains(&(*extent, i, version));
                let is_unneeded =
                    || super::may_free_versions(segment) && segment.versions.last_reader(&version).is_none();
                if is_gone || is_unneeded() {
                    page.set(i, Lsn(0), None);
                    open.is_changed = true;
                    has_removed = true;
                } else if self.compacted == Some(*extent) {
                    self.new.push(NewVersion {
                        version,
                        source: block_source(old, i, layout),
                        part: None,
                        offset: 0,
                    });
                } else if compares {
                    existing.entry(version.block).or_default().push(version);
                }
            }
        }

        // Keep a new version only if a snapshot reads it, and no stored version gives that snapshot the same content.
        self.new.retain(|new| {
            let Some(reader) = segment.versions.last_reader(&new.version) else { return false };
            let is_same = |v: &Version| v.covers(reader) && v.checksum == new.version.checksum;
            !existing.get(&new.version.block).is_some_and(|all| all.iter().any(is_same))
        });
        has_removed
    }
}

fn block_source(entry: ExtentEntry, i: u32, layout: &Layout) -> Source {
    entry.location.map_or(Source::Lost, |l| Source::At(layout.extent_offset(l) + u64::from(i) * BLOCK))
}
