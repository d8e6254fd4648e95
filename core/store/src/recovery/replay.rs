//! Reconstruction of the segments from journal entries and extent pages. This module performs no I/O.

use super::FoundPage;
use crate::api::{StoreConfig, StoreOutput};
use crate::device::Device;
use crate::disk::Disk;
use crate::format::journal::{Entry, SegmentState};
use crate::format::page::{BlockSet, Page, PageSummary};
use crate::format::runs::ExtentRuns;
use crate::jobs::Jobs;
use crate::journal::{BatchPosition, Journal};
use crate::layout::Layout;
use crate::pages::PageCache;
use crate::segment::{ExtentEntry, LogEntry, RecordLocation, Segment};
use crate::snapshots::Upkeep;
use crate::space::Space;
use crate::writeback::Writeback;
use alloc::{collections::BTreeMap, collections::BTreeSet, vec::Vec};
use holdfast_types::{BLOCK_BYTES, Boundary, ExtentIndex, LogPosition, Lsn, RecordBody, SegmentKey, Time};

/// The page of an extent whose records may need versions.
#[derive(Debug)]
struct VersionedPage {
    key: SegmentKey,
    extent: u32,
    number: u32,
    present: BlockSet,
    /// The present blocks that precede the last boundary before the newest block.
    older: BlockSet,
}

/// The result of scanning all pages while opening the disk.
#[derive(Debug, Default)]
pub(crate) struct FoundPages {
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
    pages: ExtentRuns,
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
        r.pages = state.pages;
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
    pub(crate) fn finish(self, layout: &Layout) -> Option<Recovered> {
        let (mut segments, mut listed, mut versioned) = (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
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
            // A copy that needs a full resync anyway erases lost pages without a new state.
            if s.incomplete_since != Some(Lsn(0)) {
                listed.insert(key, r.pages);
            }
            segments.insert(key, s);
        }
        Some(Recovered {
            segments,
            listed,
            versioned,
            life: self.life,
            records: self.records,
            ..Recovered::empty(layout)
        })
    }
}

/// The segments recovered from the journal, before their committed records are applied.
#[derive(Debug)]
pub(crate) struct Recovered {
    space: Space,
    contested: Vec<FoundPage>,
    versioned_pages: Vec<VersionedPage>,
    segments: BTreeMap<SegmentKey, Segment>,
    /// See [`SegmentState::pages`].
    listed: BTreeMap<SegmentKey, ExtentRuns>,
    /// The extents whose records may need versions.
    versioned: BTreeSet<(SegmentKey, ExtentIndex)>,
    life: u64,
    /// Number of records that were read back.
    pub records: u64,
}

impl Recovered {
    pub(crate) fn empty(layout: &Layout) -> Self {
        Self {
            space: Space::new(layout),
            contested: Vec::new(),
            versioned_pages: Vec::new(),
            segments: BTreeMap::new(),
            listed: BTreeMap::new(),
            versioned: BTreeSet::new(),
            life: 0,
            records: 0,
        }
    }

    /// Adopts a valid page, unless it is contested or its copy was dropped.
    pub(crate) fn add_page(&mut self, number: u32, slot: bool, page: &Page, has_lost_slot: bool) {
        self.life = self.life.max(page.life);
        let Some(s) = self.segments.get_mut(&page.key).filter(|s| s.life == page.life) else { return };
        let older = s.older_blocks(page, s.marked);
        if self.versioned.contains(&(page.key, page.extent)) {
            let (key, extent, present) = (page.key, page.extent.0, page.blocks_before(Lsn(u64::MAX)));
            self.versioned_pages.push(VersionedPage { key, extent, number, present, older });
        }
        let entry = ExtentEntry { older: older.count() as u16, ..ExtentEntry::new(number, slot, page) };
        let found = FoundPage::new(page, entry);
        if has_lost_slot || found.has_rival(s, &self.space) {
            self.contested.push(found);
        } else {
            found.adopt(s, &mut self.space);
        }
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
        let FoundPages { durable, lost, .. } = pages;
        let mut disk = Disk {
            config,
            layout: journal.superblock().layout.clone(),
            device,
            space: recovered.space,
            journal,
            cache: PageCache::new(config.page_cache_bytes),
            jobs: Jobs::default(),
            writeback: Writeback::new(now, durable),
            upkeep: Upkeep::default(),
            next_life: recovered.life + 1,
            segments: recovered.segments.into_iter().collect(),
            dirty_bytes: 0,
            log_memory: 0,
            refusing: BTreeMap::new(),
        };
        disk.settle_contests(recovered.contested, lost, &recovered.listed, out);
        let keys: Vec<SegmentKey> = disk.segments.keys().copied().collect();
        for key in keys {
            let s = &disk.segments[&key];
            if !s.empty_extents.is_empty() {
                disk.writeback.note_dirty(key);
            }
            s.unsettled().for_each(|record| disk.journal.add_uncommitted(record));
            disk.space.adopt_log(key, s);
            disk.commit(now, key, s.marked);
        }
        // Charge exactly. An interrupted round may have stored versions, which must not count twice.
        for VersionedPage { key, extent, number, present, older } in recovered.versioned_pages {
            let s = &disk.segments[&key];
            let Some(entry) = s.extents.get(extent).filter(|entry| entry.page == number) else { continue };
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
}
