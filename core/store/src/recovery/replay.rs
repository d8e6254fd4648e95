//! Reconstruction of the segments from journal entries and extent pages. This module performs no I/O.

use super::FoundPage;
use super::twins::PageVerdict;
use crate::api::{StoreConfig, StoreEvent, StoreOutput};
use crate::device::Device;
use crate::disk::Disk;
use crate::format::journal::{Batch, BatchHeader, Entry, SegmentState};
use crate::format::page::{BlockSet, PageSummary};
use crate::format::runs::PageList;
use crate::format::table::{TablePart, TableRow};
use crate::format::tally::VersionTally;
use crate::jobs::Jobs;
use crate::journal::{BatchPosition, Journal};
use crate::layout::Layout;
use crate::pages::PageCache;
use crate::segment::{ExtentEntry, LogEntry, RecordLocation, Segment};
use crate::snapshots::{PageIndex, Upkeep};
use crate::space::Space;
use crate::writeback::Writeback;
use alloc::{collections::BTreeMap, vec::Vec};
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

#[derive(Debug, Default)]
struct Replayed {
    segment: Segment,
    log: BTreeMap<Lsn, LogEntry>,
    commit: Lsn,
    /// The sequence number of the batch that holds the copy's last `Mark` entry.
    mark_batch: u64,
    pages: PageList,
}

/// The state built by replaying journal entries in order.
#[derive(Debug, Default)]
pub(crate) struct Replay {
    /// The boot nonce of the disk's previous opening.
    boot_nonce: u64,
    segments: BTreeMap<SegmentKey, Replayed>,
    life: u64,
    records: u64,
    /// The records whose data is damaged, each with its batch.
    damaged: Vec<(SegmentKey, LogPosition, BatchPosition)>,
    /// The encoded rows of each part of the table that the previous opening saved, as long as all parts are intact.
    table: Vec<Vec<u8>>,
    is_table_whole: bool,
}

impl Replay {
    pub(crate) fn new(boot_nonce: u64) -> Self {
        Self { boot_nonce, ..Self::default() }
    }

    /// Adds the next batch.
    pub(crate) fn batch(&mut self, header: &BatchHeader, Batch { entries, damaged, data, .. }: Batch) {
        let batch = header.position();
        self.damaged.extend(damaged.into_iter().map(|(key, position)| (key, position, batch)));

        for (key, entry) in entries {
            match entry {
                Entry::Record { record, data_block, direct } => {
                    self.records += 1;
                    let in_batch = header.data_offset() + u64::from(data_block) * BLOCK_BYTES as u64;
                    let place = Some(RecordLocation { batch, data: direct.unwrap_or(in_batch) });
                    self.copy(key).log.insert(record.position.lsn, LogEntry { record, place, direct });
                }
                Entry::Seal(epoch) => {
                    let segment = &mut self.copy(key).segment;
                    segment.sealed = segment.sealed.max(epoch);
                }
                Entry::Cut(after) => drop(self.copy(key).log.split_off(&after.next())),
                Entry::Mark(lsn) => {
                    let replayed = self.copy(key);
                    replayed.commit = replayed.commit.max(lsn);
                    replayed.mark_batch = batch.sequence;
                }
                Entry::State(state) => self.state(key, batch, state),
                Entry::Table(part) => self.table_part(part, &data),
            }
        }
    }

    /// Returns the copies as their last state entries describe them.
    pub(crate) fn copies(&self) -> impl Iterator<Item = &Segment> {
        self.segments.values().map(|replayed| &replayed.segment)
    }

    fn copy(&mut self, key: SegmentKey) -> &mut Replayed {
        self.segments.entry(key).or_default()
    }

    fn table_part(&mut self, part: TablePart, data: &[u8]) {
        let is_next = part.boot_nonce == self.boot_nonce && part.number as usize == self.table.len();
        if let Some(rows) = is_next.then(|| part.rows(data)).flatten() {
            self.table.push(rows.to_vec());
            self.is_table_whole = part.is_last;
            self.life = self.life.max(part.next_life.saturating_sub(1));
        }
    }

    /// Replays a state entry, which holds the state of a copy and was found in `batch`. A copy's `life` tells it from an
    /// earlier copy of the same segment, whose replayed entries are then discarded.
    fn state(&mut self, key: SegmentKey, batch: BatchPosition, state: SegmentState) {
        self.life = self.life.max(state.life);
        if state.dropped {
            self.segments.remove(&key);
            return;
        }

        let replayed = self.segments.entry(key).or_default();
        if replayed.segment.account.state_batch.is_some() && replayed.segment.life != state.life {
            *replayed = Replayed::default();
        }
        if state.reset {
            replayed.log.clear();
            replayed.commit = state.commit;
        }

        // A later commit position may have overtaken the state on its way to the journal.
        let state_batch = if replayed.commit > state.commit { replayed.mark_batch } else { batch.sequence };
        replayed.commit = replayed.commit.max(state.commit);
        replayed.pages = state.pages;

        let segment = &mut replayed.segment;
        segment.life = state.life;
        segment.account.state_batch = Some(state_batch);
        segment.account.deleted_until = state.deleted_until;
        segment.sealed = segment.sealed.max(state.sealed);
        segment.trim = state.trim;
        segment.settled = state.applied;
        segment.versions.note_deleted(state.deleted_until);
        segment.incomplete_since = state.incomplete_since;
        segment.floor = state.floor;
        segment.repeats = state.repeats;
        segment.versions.boundaries = state.boundaries;
    }

    /// Returns the segments, each with a contiguous log after its trim position. Returns `None` if a segment
    /// has a gap or no state entry, which means that the journal is corrupt.
    pub(crate) fn finish(self, layout: &Layout, pages_durable: u64) -> Option<Recovered> {
        let mut segments = BTreeMap::new();
        let mut listed = BTreeMap::new();
        let mut versioned = BTreeMap::new();
        for (key, replayed) in self.segments {
            // Every copy needs a state entry.
            replayed.segment.account.state_batch?;
            let mut segment = replayed.segment;
            restore_log(&mut segment, replayed.log)?;

            // Restore the log's positions. Records up to `settled` are written back, and those up to `marked` are known to
            // be committed. The store commits the records between them again when it opens.
            let last = segment.last().lsn;
            segment.settled = segment.settled.clamp(segment.trim.lsn, last);
            segment.commit = segment.settled;
            segment.durable = last;
            segment.marked = replayed.commit.min(last);
            let gap_until = segment.incomplete_since.map(|_| segment.trim.lsn);
            segment.versions.note_opened(segment.marked, last, gap_until);

            scan_unsettled(key, &mut segment, &mut versioned);

            segment.extents.tally.until = replayed.pages.newest;
            // A copy that needs a full resync anyway erases lost pages without a new state.
            if segment.incomplete_since != Some(Lsn(0)) {
                listed.insert(key, replayed.pages);
            }
            segments.insert(key, segment);
        }

        // A damaged record counts as lost if it is still in the log and not known to be committed. This copy may be part
        // of the quorum that acknowledged it.
        let mut damaged = BTreeMap::new();
        for (key, position, batch) in self.damaged {
            let Some(segment) = segments.get(&key) else { continue };
            if position.lsn <= segment.marked {
                continue;
            }
            let Some(entry) = segment.entry(position.lsn) else { continue };
            if entry.record.position == position && entry.place.is_some_and(|place| place.batch == batch) {
                damaged.insert(key, position.lsn);
            }
        }

        Some(Recovered {
            damaged,
            tallies: (!self.is_table_whole).then(BTreeMap::new),
            table: if self.is_table_whole { self.table } else { Vec::new() },
            space: Space::new(layout),
            contested: Vec::new(),
            versioned_pages: Vec::new(),
            lost: Vec::new(),
            segments,
            listed,
            versioned,
            life: self.life,
            records: self.records,
            pages_durable,
            newest_page: 0,
        })
    }
}

/// Appends the records after the copy's trim position to its log. Returns `None` if their LSNs have a gap.
fn restore_log(segment: &mut Segment, mut records: BTreeMap<Lsn, LogEntry>) -> Option<()> {
    for (lsn, entry) in records.split_off(&segment.trim.lsn.next()) {
        if lsn != segment.last().lsn.next() {
            return None;
        }

        // A record that lies in a later batch than its successor has been copied forward.
        let batch = |entry: &LogEntry| entry.place.map(|place| place.batch);
        if segment.log.back().is_some_and(|previous| batch(previous) > batch(&entry)) {
            segment.account.moved_until = segment.last().lsn;
        }
        segment.log.push_back(entry);
    }
    Some(())
}

/// Scans the records that are not written back. Notes their committed fences in the copy, and adds the extents in
/// which they may need versions to `versioned`.
fn scan_unsettled(
    key: SegmentKey,
    segment: &mut Segment,
    versioned: &mut BTreeMap<(SegmentKey, ExtentIndex), Lsn>,
) {
    let mut logged = Boundary::default();
    let mut fences = Vec::new();
    for record in segment.unsettled() {
        let lsn = record.position.lsn;
        let boundary = segment.versions.follow(&mut logged, record);
        if segment.versions.may_keep(boundary.snapshot) {
            versioned.extend(segment.unapplied_parts(record).map(|(extent, _)| ((key, extent), lsn)));
        }

        if let RecordBody::Fence { gateway, .. } = &record.body
            && lsn <= segment.marked
        {
            fences.push((lsn, *gateway));
        }
    }

    for (lsn, gateway) in fences {
        segment.versions.note_fence(lsn, gateway);
    }
}

/// The segments recovered from the journal, before their committed records are applied.
#[derive(Debug)]
pub(crate) struct Recovered {
    space: Space,
    contested: Vec<FoundPage>,
    versioned_pages: Vec<VersionedPage>,
    /// Pages that were durable and cannot be used, with their numbers.
    lost: Vec<(u32, PageSummary)>,
    segments: BTreeMap<SegmentKey, Segment>,
    /// See [`SegmentState::pages`].
    listed: BTreeMap<SegmentKey, PageList>,
    /// The tallies that are newer than their copy's list. `None` if the extent table names all pages.
    tallies: Option<BTreeMap<SegmentKey, VersionTally>>,
    /// The extents whose records may need versions, each with the LSN of the last such record.
    versioned: BTreeMap<(SegmentKey, ExtentIndex), Lsn>,
    /// The copies that need a record whose data is damaged, each with the LSN of one such record.
    damaged: BTreeMap<SegmentKey, Lsn>,
    /// The rows of the table's parts that have not been adopted yet.
    table: Vec<Vec<u8>>,
    life: u64,
    /// Number of records that were read back.
    pub records: u64,
    /// Pages up to this sequence were durable.
    pub pages_durable: u64,
    /// The highest sequence number of any page that was read, valid or not.
    newest_page: u64,
}

impl Recovered {
    /// Returns true if the previous opening has ended with an extent table, so that few pages need to be read.
    pub(crate) fn has_table(&self) -> bool {
        !self.table.is_empty()
    }

    /// Adopts the rows of one part of the table. Returns the numbers of the pages that must be read despite the table, or
    /// `None` if no part is left.
    pub(crate) fn adopt_table_part(&mut self) -> Option<Vec<u32>> {
        let rows = self.table.pop()?;
        let mut copy = Default::default();
        let mut needed = Vec::new();
        for row in TableRow::decode_all(&rows) {
            copy = row.copy.unwrap_or(copy);
            match self.awaits_versions(copy.0, ExtentIndex(row.extent), row.entry.applied) {
                true => needed.push(row.entry.page),
                false => self.adopt(copy, FoundPage::new(copy, row.extent, row.entry, row.versions), false),
            }
        }
        Some(needed)
    }

    /// Returns true if an extent has records after `applied` that may need versions.
    fn awaits_versions(&self, key: SegmentKey, extent: ExtentIndex, applied: Lsn) -> bool {
        self.versioned.get(&(key, extent)).is_some_and(|last| *last > applied)
    }

    /// Takes the result of reading the page with this number.
    ///
    /// The page is attached to its copy, unless it is contested. It is ignored if that copy no longer exists, and counts
    /// as lost if it does not match the journal.
    pub(crate) fn add_page(&mut self, number: u32, PageVerdict { found, lost, newest, .. }: PageVerdict) {
        self.newest_page = self.newest_page.max(newest);
        let has_lost_slot = !lost.is_empty();
        self.lost.extend(lost.into_iter().map(|lost| (number, lost)));

        let Some((slot, page)) = found else { return };
        self.life = self.life.max(page.life);
        let Some(segment) = self.segments.get(&page.key).filter(|segment| segment.life == page.life) else {
            return;
        };
        let key = page.key;
        let extent = page.extent.0;

        // A page that is ahead of the log means that the journal has lost its last batches. Such a page would hide the
        // next records.
        let is_outdated =
            self.listed.get(&key).is_some_and(|listed| listed.is_outdated(extent, page.sequence));
        if is_outdated || page.applied > segment.last().lsn {
            if !has_lost_slot {
                self.lost.push((number, PageSummary::from_page(&page)));
            }
            return;
        }

        // A page that is newer than the journal's list carries a tally of the pages of versions. Collect it to find
        // missing ones.
        if let Some(tallies) = &mut self.tallies
            && self.listed.get(&key).is_some_and(|listed| page.tally.until > listed.newest)
        {
            tallies.entry(key).or_default().merge(page.tally);
        }

        // `older` holds the blocks that precede the last snapshot boundary below the page's newest block, or all blocks if
        // that boundary is unknown.
        let older = segment.older_blocks(&page, segment.marked);
        if self.awaits_versions(key, page.extent, page.applied) {
            let present = page.blocks_before(Lsn(u64::MAX));
            self.versioned_pages.push(VersionedPage { key, extent, number, present, older });
        }

        let entry = ExtentEntry { older: older.count() as u16, ..ExtentEntry::new(number, slot, &page) };
        let copy = (key, page.life);
        self.adopt(copy, FoundPage::new(copy, extent, entry, PageIndex::of(&page)), has_lost_slot);
    }

    /// Adopts a valid page, unless it is contested or its copy was dropped.
    fn adopt(&mut self, (key, life): (SegmentKey, u64), found: FoundPage, has_lost_slot: bool) {
        let Some(s) = self.segments.get_mut(&key).filter(|s| s.life == life) else { return };
        if has_lost_slot || found.has_rival(s, &self.space) {
            self.contested.push(found);
        } else {
            found.adopt(s, &mut self.space);
        }
    }

    /// Notes that all pages that were read are durable, and returns the sequence number that covers them.
    pub(crate) fn note_pages_flushed(&mut self) -> u64 {
        self.pages_durable = self.pages_durable.max(self.newest_page);
        self.pages_durable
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
        out: &mut Vec<StoreOutput>,
    ) -> Disk {
        let mut disk = Disk {
            config,
            layout: journal.superblock().layout.clone(),
            device,
            space: recovered.space,
            journal,
            cache: PageCache::new(config.page_cache_bytes),
            jobs: Jobs::default(),
            writeback: Writeback::new(now, recovered.pages_durable),
            upkeep: Upkeep::default(),
            next_life: recovered.life + 1,
            segments: recovered.segments.into_iter().collect(),
            dirty_bytes: 0,
            log_memory: 0,
            refusing: BTreeMap::new(),
            closing: None,
        };

        disk.segments.iter_mut().for_each(|(_, copy)| disk.journal.adopt(copy));
        disk.journal.accept_shortfall();
        disk.settle_contests(
            recovered.contested,
            recovered.lost,
            &recovered.listed,
            &recovered.tallies.unwrap_or_default(),
            out,
        );

        // A copy is incomplete if it has lost a record that may have been acknowledged.
        for (segment, lsn) in recovered.damaged {
            disk.make_incomplete(segment, disk.segments[&segment].life);
            out.push(StoreOutput::Event(StoreEvent::RecordLost { segment, lsn }));
        }

        // Charge each log for its space, and apply the records that are known to be committed.
        let keys: Vec<SegmentKey> = disk.segments.keys().copied().collect();
        for key in keys {
            let copy = &disk.segments[&key];
            if !copy.empty_extents.is_empty() {
                disk.writeback.note_dirty(key);
            }
            disk.space.adopt_log(key, copy);
            disk.commit(now, key, copy.marked);
        }

        // Correct the charges for versions. An interrupted round may have stored some, and they must not count twice.
        for VersionedPage { key, extent, number, present, older } in recovered.versioned_pages {
            let copy = &disk.segments[&key];
            let Some(entry) = copy.extents.get(extent).filter(|entry| entry.page == number) else { continue };
            disk.space.note_page(key, copy, extent, |boundary| {
                copy.versions.without_version(
                    extent,
                    boundary,
                    if boundary.lsn >= entry.newest { present } else { older },
                )
            });
        }
        disk.adopt_shadows();
        disk
    }
}
