//! Installation of blocks from another copy: blocks sent during a resync (images) and replacements for
//! damaged blocks. Like committed records, the blocks wait in the in-memory overlay for writeback. A request
//! completes when its extents have been written back.

use super::JobKind;
use crate::api::StoreOutput;
use crate::disk::{Disk, bad_image_blocks, refuse};
use crate::overlay::{Content, OverlayBlock};
use alloc::{collections::BTreeSet, vec::Vec};
use holdfast_types::{
    BlockRange, EXTENT_BLOCKS, ExtentIndex, ImageBlock, Lsn, OrderToken, SEGMENT_EXTENTS, SegmentKey,
    StoreOutcome, StoreRefusal,
};

impl Disk {
    /// Returns the extents that changed after `since`.
    pub(crate) fn changed(&self, key: SegmentKey, since: Lsn) -> StoreOutcome {
        let Some(s) = self.segments.get(&key) else { return StoreOutcome::Refused(StoreRefusal::Unknown) };
        let of_pages = s.extents.iter().filter(|(_, e)| e.newest > since).map(|(i, _)| i);
        let of_overlay = s.overlay.extents.iter().filter(|(_, e)| e.newest() > since).map(|(i, _)| *i);
        let changed: BTreeSet<u32> = of_pages.chain(of_overlay).collect();
        let is_full = |i: &u32| s.extents.get(*i).is_some_and(|e| e.present == EXTENT_BLOCKS);
        let unknown = (0..SEGMENT_EXTENTS).filter(|i| s.floor > since && !changed.contains(i) && !is_full(i));
        let maybe_discarded = unknown.map(ExtentIndex).collect();
        StoreOutcome::Changed { extents: changed.into_iter().map(ExtentIndex).collect(), maybe_discarded }
    }

    /// Installs blocks that another copy sent during a resync. The request completes when their extents have
    /// been written back.
    pub(crate) fn install(
        &mut self,
        key: SegmentKey,
        token: OrderToken,
        blocks: Vec<ImageBlock>,
        out: &mut Vec<StoreOutput>,
    ) {
        assert!(
            blocks.iter().all(|b| BlockRange::new(b.block, 1).in_segment()),
            "an image lies in its segment"
        );
        let bad = bad_image_blocks(blocks.iter().filter(|b| !b.is_lost()));
        if !bad.is_empty() {
            let outcome = StoreOutcome::BadBlocks { blocks: bad };
            return out.push(StoreOutput::Done { segment: key, token, outcome });
        }

        // Only the extents that receive data need space. A block without data records a discard.
        let extents: BTreeSet<u32> = blocks.iter().map(|b| b.block.extent().0).collect();
        let has_data =
            |extent: &u32| blocks.iter().any(|b| b.data.is_some() && b.block.extent().0 == *extent);
        let with_data: Vec<u32> = extents.iter().copied().filter(has_data).collect();
        if let Err(refusal) = self.admit_images(key, &with_data) {
            return refuse(key, token, refusal, out);
        }

        // Make sure that the journal records this copy. Recovery ignores the pages of a copy that has no
        // state entry.
        self.ensure_state_entry(key);

        // Put the blocks into the overlay, from where writeback takes them.
        let Some(segment) = self.segments.get_mut(&key) else { return };
        for incoming in blocks {
            let content = incoming.data.map_or(Content::Absent, Content::Memory);
            let state = OverlayBlock {
                lsn: incoming.lsn,
                checksum: incoming.checksum,
                content,
                heal: false,
                image: true,
                direct: None,
            };
            segment.counting_dirty(&mut self.dirty_bytes, |segment| {
                segment.overlay.insert(incoming.block.extent(), incoming.block.in_extent(), state)
            });
        }

        // A job waits for the writeback of each extent, and then answers the request.
        self.writeback.note_dirty(key);
        let kind = JobKind::Install { extents: with_data };
        let Some(id) = self.new_job(key, Some(token), kind) else { return };
        if let Some(job) = self.jobs.get_mut(&id) {
            job.waiting += extents.len() as u32;
        }
        for extent in extents {
            self.writeback.wait_for(key, extent, id);
        }
        self.job_step(id, out);
    }

    /// Queues the replacement block of heal job `id` for writeback. Does nothing unless the damaged block, in
    /// its extent or in the journal, still has the same LSN as the replacement.
    pub(crate) fn place_heal(&mut self, id: u64, extent: ExtentIndex) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        let JobKind::Heal { block, placed } = &mut job.kind else { return };
        let Some(segment) = self.segments.get_mut(&job.key) else { return };

        // The damaged block is in its extent if the extent's page lists it with this LSN.
        let index = block.block.in_extent();
        let page = segment.extents.get(extent.0).and_then(|e| self.cache.get(e.page));
        let in_place = page.is_some_and(|p| p.lsns[index as usize] == block.lsn && p.is_present(index));

        // It is in the journal if the overlay has it with this LSN, and refers to the journal for its data.
        let newest = segment.overlay.extent(extent).and_then(|part| part.block(index, block.lsn.next()));
        let in_journal = match newest {
            Some((_, Some(state))) => state.lsn == block.lsn && matches!(state.content, Content::Journal(_)),
            _ => false,
        };
        if !in_place && !in_journal {
            return;
        }
        let Some(data) = block.data.clone() else { return };

        let content = Content::Memory(data);
        let state = OverlayBlock {
            lsn: block.lsn,
            checksum: block.checksum,
            content,
            heal: true,
            image: true,
            direct: None,
        };

        // If the overlay takes the replacement, the job waits until it has been written back.
        let is_taken = segment
            .counting_dirty(&mut self.dirty_bytes, |segment| segment.overlay.insert(extent, index, state));
        if is_taken {
            *placed = true;
            job.waiting += 1;
            self.writeback.note_dirty(job.key);
            self.writeback.wait_for(job.key, extent.0, id);
        }
    }
}
