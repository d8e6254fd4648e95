//! Reconstruction of the segments from journal entries and extent pages. This module performs no I/O.

use crate::api::{StoreConfig, StoreOutput};
use crate::batch::Journal;
use crate::disk::{Disk, WriteLimits};
use crate::format::journal::{Entry, SegmentState};
use crate::format::page::{Page, PageSummary};
use crate::format::superblock::Superblock;
use crate::log::journal_cost;
use crate::no_space::WriteRetries;
use crate::overtaken::Reads;
use crate::pace::LatencyMonitor;
use crate::pages::PageCache;
use crate::ring::{BatchPosition, Ring};
use crate::segment::{ExtentEntry, LogEntry, RecordLocation, Segment, written_extents};
use crate::silence::SilenceDetector;
use crate::snapshots::{Summary, Upkeep};
use crate::space::Slots;
use crate::throttle::Throttle;
use alloc::{collections::BTreeMap, collections::BTreeSet, collections::VecDeque, vec::Vec};
use holdfast_types::{BLOCK_BYTES, ExtentIndex, LogPosition, Lsn, SegmentKey, Time};

/// A valid page found while opening the disk.
#[derive(Debug)]
pub(crate) struct FoundPage {
    key: SegmentKey,
    life: u64,
    extent: u32,
    entry: ExtentEntry,
    versions: Option<alloc::boxed::Box<Summary>>,
}

impl FoundPage {
    pub(crate) fn new(number: u32, slot: bool, page: &Page) -> Self {
        let entry = ExtentEntry::new(number, slot, page);
        Self {
            key: page.key,
            life: page.life,
            extent: page.extent.0,
            entry,
            versions: Summary::of(page).map(Into::into),
        }
    }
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
    /// Number of records replayed.
    pub records: u64,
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
        s.trim = state.trim;
        s.incomplete_since = state.incomplete_since;
        s.floor = state.floor;
        s.repeats = state.repeats;
        s.versions.boundaries = state.boundaries;
    }

    /// Returns the segments, each with a contiguous log after its trim position. Returns `None` if a segment
    /// has a gap or no state entry, which means that the journal is corrupt.
    pub(crate) fn finish(self) -> Option<Recovered> {
        let mut segments = BTreeMap::new();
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
            (s.commit, s.settled, s.durable) = (s.trim.lsn, s.trim.lsn, last);
            s.marked = r.commit.min(last);
            s.versions.note_opened(last, s.incomplete_since.map(|_| s.trim.lsn));
            segments.insert(key, s);
        }
        Some(Recovered { segments, life: self.life })
    }
}

/// The segments recovered from the journal, before their committed records are applied.
#[derive(Debug)]
pub(crate) struct Recovered {
    segments: BTreeMap<SegmentKey, Segment>,
    life: u64,
}

impl Recovered {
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
        config: StoreConfig,
        superblock: Superblock,
        ring: Ring,
        recovered: Recovered,
        pages: FoundPages,
        last_token: u64,
        out: &mut Vec<StoreOutput>,
    ) -> Disk {
        let FoundPages { mut found, durable, newest, lost } = pages;
        let life = found.iter().map(|f| f.life).max().unwrap_or(0).max(recovered.life);
        let mut disk = Disk {
            config,
            // Recovery wrote the same limits to both superblocks.
            newer_limits: WriteLimits::from_superblock(&superblock),
            page_limit: superblock.page_limit,
            superblock_in_flight: false,
            superblock_wanted: false,
            ring,
            journal: Journal::default(),
            segments: recovered.segments,
            next_life: life + 1,
            extents: Slots::new(superblock.layout.extent_count()),
            pages: Slots::new(superblock.layout.pages()),
            promised: 0,
            reservation_expiries: BTreeSet::new(),
            page_sequence: newest.max(durable),
            pages_durable: durable,
            unrecorded_losses: Vec::new(),
            lost_pages: Vec::new(),
            cache: PageCache::new(config.page_cache_bytes),
            purposes: BTreeMap::new(),
            reads: Reads::default(),
            silence: SilenceDetector::default(),
            retries: WriteRetries::default(),
            pace: LatencyMonitor::new(Time(0)),
            next_token: last_token + 1,
            jobs: BTreeMap::new(),
            next_job: 0,
            page_waiters: BTreeMap::new(),
            extent_waiters: BTreeMap::new(),
            postponed: BTreeMap::new(),
            round: None,
            throttle: Throttle::default(),
            retired_locations: Vec::new(),
            space_wanted: false,
            checkpoint: Vec::new(),
            writeback_due: false,
            last_commit: Time::default(),
            dirty: BTreeSet::new(),
            dirty_bytes: 0,
            shadow_count: 0,
            last_selected: None,
            log_memory: 0,
            uncommitted: 0,
            refusing: BTreeMap::new(),
            upkeep: Upkeep::default(),
            unreadable: 0,
            failed: false,
            superblock,
        };
        for (page, remains) in lost {
            disk.page_lost_at_open(page, &remains, &mut found, out);
        }
        // Adopt the newest pages first, so that the newer page wins if two claim the same extent.
        found.sort_by_key(|f| core::cmp::Reverse(f.entry.sequence));
        for f in found {
            disk.adopt_page(f);
        }
        disk.adopt_shadows();
        let keys: Vec<SegmentKey> = disk.segments.keys().copied().collect();
        for key in keys {
            disk.adopt_log(key);
        }
        disk
    }

    /// Attaches a page to its copy. A page that belongs to no live copy is obsolete and stays free.
    fn adopt_page(&mut self, found: FoundPage) {
        let FoundPage { key, life, extent, mut entry, versions } = found;
        let Some(s) = self.segments.get_mut(&key).filter(|s| s.life == life) else { return };
        if s.extents.contains_key(&extent) || !self.pages.take_this(entry.page) {
            return;
        }
        // Drop a location that is invalid or already taken. The extent's blocks then read as bad and are
        // repaired one by one.
        entry.location = entry.location.filter(|l| self.extents.take_this(*l));
        if entry.present == 0 && entry.location.is_some() {
            s.empty_extents.insert(extent);
            self.dirty.insert(key);
        }
        versions.into_iter().for_each(|summary| s.versions.adopt_extent(extent, *summary));
        s.extents.insert(extent, entry);
    }

    fn adopt_log(&mut self, key: SegmentKey) {
        let Some(s) = self.segments.get(&key) else { return };
        let log: &VecDeque<LogEntry> = &s.log;
        let mut extents = Vec::new();
        for entry in log {
            self.uncommitted += journal_cost(&entry.record);
            extents.extend(written_extents(&entry.record).map(|e| e.0));
        }
        let commit = s.marked;
        for extent in extents {
            self.pending_add(key, extent);
        }
        self.commit(Time::default(), key, commit);
    }
}
