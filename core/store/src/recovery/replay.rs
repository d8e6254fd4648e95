//! Reconstruction of the segments from journal entries and extent pages. This module performs no I/O.

use crate::api::{StoreConfig, StoreOutput};
use crate::device::Device;
use crate::disk::Disk;
use crate::format::journal::{Entry, SegmentState};
use crate::format::page::{BlockSet, Page, PageSummary};
use crate::jobs::Jobs;
use crate::journal::{BatchPosition, Journal};
use crate::pages::PageCache;
use crate::segment::{ExtentEntry, LogEntry, RecordLocation, Segment};
use crate::snapshots::{PageIndex, Upkeep};
use crate::space::Space;
use crate::writeback::Writeback;
use alloc::{boxed::Box, collections::BTreeMap, collections::BTreeSet, vec::Vec};
use holdfast_types::{BLOCK_BYTES, Boundary, ExtentIndex, LogPosition, Lsn, RecordBody, SegmentKey, Time};

/// A valid page found while opening the disk.
#[derive(Debug)]
pub(crate) struct FoundPage {
    key: SegmentKey,
    life: u64,
    extent: u32,
    entry: ExtentEntry,
    versions: Option<Box<PageIndex>>,
    /// For an extent whose records may need versions: its present blocks, and those of them that precede the last
    /// boundary before its newest block.
    blocks: Option<Box<[BlockSet; 2]>>,
}

impl FoundPage {
    pub(crate) fn belongs_to(&self, key: SegmentKey, life: u64, extent: ExtentIndex) -> bool {
        (self.key, self.life, self.extent) == (key, life, extent.0)
    }
    pub(crate) fn has_blocks(&self) -> bool {
        self.entry.present > 0
    }
    pub(crate) fn sequence(&self) -> u64 {
        self.entry.sequence
    }
}

/// The result of scanning all pages while opening the disk.
#[derive(Debug, Default)]
pub(crate) struct FoundPages {
    pub found: Vec<FoundPage>,
    /// Pages up to this sequence were durable.
    pub durable: u64,
    /// The highest sequence number of any page, valid or not.
    pub newest: u64,
    /// Pages that were durable and are damaged, with their numbers.
    pub lost: Vec<(u32, PageSummary)>,
}

#[derive(Debug, Default)]
struct Replayed {
    segment: Segment,
    log: BTreeMap<Lsn, LogEntry>,
    commit: Lsn,
}

/// The state built by replaying journal entries in order.
#[derive(Debug, Default)]
pub(crate) struct Replay {
    segments: BTreeMap<SegmentKey, Replayed>,
    life: u64,
    records: u64,
}

impl Replay {
    /// Adds a batch whose data starts at byte `data` of the disk.
    pub(crate) fn batch(&mut self, batch: BatchPosition, data: u64, entries: Vec<(SegmentKey, Entry)>) {
        for (key, entry) in entries {
            if let Entry::State(state) = entry {
                self.state(key, batch, state);
                continue;
            }
            let r = self.segments.entry(key).or_default();
            match entry {
                Entry::Record { record, commit, data_block, direct } => {
                    self.records += 1;
                    r.commit = r.commit.max(commit);
                    let in_batch = data + u64::from(data_block) * BLOCK_BYTES as u64;
                    let place = RecordLocation { batch, data: direct.unwrap_or(in_batch) };
                    r.log.insert(record.position.lsn, LogEntry { record, place: Some(place), direct });
                }
                Entry::Seal(epoch) => r.segment.sealed = r.segment.sealed.max(epoch),
                Entry::Cut(after) => drop(r.log.split_off(&after.next())),
                Entry::Mark(lsn) => r.commit = r.commit.max(lsn),
                Entry::State(_) => {}
            }
        }
    }

    fn state(&mut self, key: SegmentKey, batch: BatchPosition, state: SegmentState) {
        self.life = self.life.max(state.life);
        if state.dropped {
            self.segments.remove(&key);
            return;
        }
        let r = self.segments.entry(key).or_default();
        if r.segment.state_batch.is_some() && r.segment.life != state.life {
            *r = Replayed::default();
        }
        if state.reset {
            r.log.clear();
            r.commit = state.commit;
        }
        r.commit = r.commit.max(state.commit);
        let s = &mut r.segment;
        s.life = state.life;
        s.state_batch = Some(batch.sequence);
        s.sealed = s.sealed.max(state.sealed);
        (s.trim, s.settled) = (state.trim, state.applied);
        s.versions.note_deleted(state.deleted_until);
        s.incomplete_since = state.incomplete_since;
        s.floor = state.floor;
        s.repeats = state.repeats;
        s.versions.boundaries = state.boundaries;
    }

    /// Returns the segments, each with a contiguous log after its trim position. Returns `None` if a segment
    /// has a gap or no state entry, which means that the journal is corrupt.
    pub(crate) fn finish(self) -> Option<Recovered> {
        let (mut segments, mut versioned) = (BTreeMap::new(), BTreeSet::new());
        for (key, mut r) in self.segments {
            r.segment.state_batch?;
            let mut s = r.segment;
            let log = r.log.split_off(&s.trim.lsn.next());
            let mut expected = s.trim.lsn;
            for (lsn, entry) in log {
                expected = expected.next();
                if lsn != expected {
                    return None;
                }
                s.log.push_back(entry);
            }
            let last = s.last().lsn;
            s.settled = s.settled.clamp(s.trim.lsn, last);
            (s.commit, s.durable, s.marked) = (s.settled, last, r.commit.min(last));
            s.versions.note_opened(s.marked, last, s.incomplete_since.map(|_| s.trim.lsn));
            let (mut logged, mut fences) = (Boundary::default(), Vec::new());
            for record in s.unsettled() {
                if s.versions.may_keep(s.versions.follow(&mut logged, record).snapshot) {
                    versioned.extend(s.unapplied_parts(record).map(|(extent, _)| (key, extent)));
                }
                if let (RecordBody::Fence { gateway, .. }, true) =
                    (&record.body, record.position.lsn <= s.marked)
                {
                    fences.push((record.position.lsn, *gateway));
                }
            }
            fences.into_iter().for_each(|(lsn, gateway)| s.versions.note_fence(lsn, gateway));
            segments.insert(key, s);
        }
        Some(Recovered { segments, versioned, life: self.life, records: self.records })
    }
}

/// The segments recovered from the journal, before their committed records are applied.
#[derive(Debug, Default)]
pub(crate) struct Recovered {
    segments: BTreeMap<SegmentKey, Segment>,
    /// The extents whose records may need versions.
    versioned: BTreeSet<(SegmentKey, ExtentIndex)>,
    life: u64,
    /// Number of records that were read back.
    pub records: u64,
}

impl Recovered {
    /// Returns what the open disk must know about a valid page.
    pub(crate) fn describe(&self, number: u32, slot: bool, page: &Page) -> FoundPage {
        let older = self.segments.get(&page.key).map(|s| s.older_blocks(page, s.marked)).unwrap_or_default();
        let entry = ExtentEntry { older: older.count() as u16, ..ExtentEntry::new(number, slot, page) };
        let is_versioned = self.versioned.contains(&(page.key, page.extent));
        let blocks = is_versioned.then(|| Box::new([page.blocks_before(Lsn(u64::MAX)), older]));
        let versions = PageIndex::of(page).map(Box::new);
        FoundPage { key: page.key, life: page.life, extent: page.extent.0, entry, versions, blocks }
    }

    /// Returns true if recovery cannot tolerate damage to this record's data in `batch`. This is the case if
    /// the log stores the record there and it is not known to be committed. This copy may be part of the
    /// quorum that acknowledged the record.
    pub(crate) fn needs(&self, key: SegmentKey, position: LogPosition, batch: BatchPosition) -> bool {
        let Some(s) = self.segments.get(&key) else { return false };
        let lies_there =
            |e: &&LogEntry| e.record.position == position && e.place.is_some_and(|p| p.batch == batch);
        position.lsn > s.marked && s.entry(position.lsn).filter(lies_there).is_some()
    }
}

impl Disk {
    /// Builds an open disk from the recovered segments and pages.
    pub(crate) fn opened(
        now: Time,
        config: StoreConfig,
        device: Device,
        journal: Journal,
        recovered: Recovered,
        pages: FoundPages,
        out: &mut Vec<StoreOutput>,
    ) -> Disk {
        let FoundPages { mut found, durable, newest, lost } = pages;
        let life = found.iter().map(|f| f.life).max().unwrap_or(0).max(recovered.life);
        let mut disk = Disk {
            config,
            layout: journal.superblock().layout.clone(),
            device,
            space: Space::new(&journal.superblock().layout),
            journal,
            cache: PageCache::new(config.page_cache_bytes),
            jobs: Jobs::default(),
            writeback: Writeback::new(now, newest.max(durable), durable),
            upkeep: Upkeep::default(),
            segments: recovered.segments,
            next_life: life + 1,
            dirty_bytes: 0,
            log_memory: 0,
            refusing: BTreeMap::new(),
        };
        for (page, remains) in lost {
            disk.page_lost_at_open(page, &remains, &mut found, out);
        }
        // Adopt the newest pages first, so that the newer page wins if two claim the same extent.
        found.sort_by_key(|f| core::cmp::Reverse(f.entry.sequence));
        found.retain_mut(|page| disk.adopt_page(page).is_some() && page.blocks.is_some());
        let keys: Vec<SegmentKey> = disk.segments.keys().copied().collect();
        for key in keys {
            let s = &disk.segments[&key];
            s.unsettled().for_each(|record| disk.journal.add_uncommitted(record));
            disk.space.adopt_log(key, s);
            disk.commit(now, key, s.marked);
        }
        // Charge exactly. An interrupted round may have stored versions, which must not count twice.
        for FoundPage { key, extent, entry, blocks, .. } in found {
            let (s, [present, older]) = (&disk.segments[&key], *blocks.unwrap_or_default());
            disk.space.note_page(key, s, extent, |boundary| {
                s.versions.without_version(
                    extent,
                    boundary,
                    if boundary.lsn > entry.newest { present } else { older },
                )
            });
        }
        disk.adopt_shadows();
        disk
    }

    /// Attaches a page to its copy. Returns `None` if the page is obsolete; it then stays free.
    fn adopt_page(&mut self, found: &mut FoundPage) -> Option<()> {
        let FoundPage { key, life, extent, mut entry, .. } = *found;
        let s = self.segments.get_mut(&key).filter(|s| s.life == life)?;
        if s.extents.contains_key(&extent) || !self.space.adopt_page(entry.page) {
            return None;
        }
        // Drop a location that is invalid or already taken. The extent's blocks then read as bad and are
        // repaired one by one.
        entry.location = entry.location.filter(|location| self.space.adopt_location(*location));
        if entry.present == 0 && entry.location.is_some() {
            s.empty_extents.insert(extent);
            self.writeback.note_dirty(key);
        }
        if let Some(versions) = found.versions.take() {
            s.versions.adopt_extent(extent, *versions, entry.location.is_some());
        }
        s.set_extent(extent, entry);
        Some(())
    }
}
