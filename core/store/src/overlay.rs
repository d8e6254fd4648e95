//! The overlay: committed data that has not been written back, indexed by extent and block. The highest LSN,
//! in the overlay or in the extent's page, determines a block's state. Data may therefore be added in any
//! order.
//!
//! A snapshot's boundary starts a new layer in each extent that is written afterwards. Writeback takes one layer
//! at a time, oldest first, so every state that a snapshot needs passes through the extent. Within a layer, a later
//! record replaces an earlier one's blocks. The earlier record then counts as settled, although its blocks are not in place.

use alloc::collections::{BTreeMap, btree_map::Entry};
use alloc::vec::Vec;
use bytes::Bytes;
use holdfast_checksum::block_checksum;
use holdfast_types::{BLOCK_BYTES, BlockIndex, ExtentIndex, LOST_BLOCK, Lsn};

/// Memory that one discarded block takes in the overlay, in bytes.
const TOMBSTONE_BYTES: u64 = 128;

/// The location of a block's data before writeback.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// The block is absent and has no data.
    Absent,
    Memory(Bytes),
    /// The data is in the journal, at this disk offset.
    Journal(u64),
}

/// The state of a block in the overlay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OverlayBlock {
    /// LSN of the record that produced this state.
    pub lsn: Lsn,
    /// The content's checksum.
    pub checksum: u32,
    pub content: Content,
    /// True if the block on disk is damaged and must be written even if the page already has the same LSN.
    pub heal: bool,
    /// True if the block came from another copy, in a resync or a repair, and is not in this copy's log.
    pub image: bool,
    /// Disk offset at which the block is already stored, if its write bypassed the journal (`shadow.rs`).
    pub direct: Option<u64>,
}

impl OverlayBlock {
    /// Returns true if another copy sent a placeholder because it could not read the block.
    pub(crate) fn is_lost(&self) -> bool {
        self.image
            && matches!(&self.content, Content::Memory(data) if data[..] == LOST_BLOCK && block_checksum(data) != self.checksum)
    }
}

/// The changes to one extent between two boundaries.
#[derive(Debug, Default)]
pub(crate) struct Layer {
    /// LSN after which this layer begins. It is that of the boundary before it, or zero, unless it follows a closed layer.
    starts_after: Lsn,
    /// True if no further record may enter this layer.
    is_closed: bool,
    /// Lower bound of the LSNs of all records that entered this layer, including those that were replaced since.
    pub first: Lsn,
    /// LSN of the last record that entered this layer, or zero once a page says that it is applied.
    pub last: Lsn,
    /// LSN of a record that zeroed the whole extent. All blocks not in `blocks` are then absent.
    pub zeroed_at: Option<Lsn>,
    /// Blocks by their index in the extent.
    pub blocks: BTreeMap<u32, OverlayBlock>,
}

/// The overlay of one extent.
#[derive(Debug, Default)]
pub(crate) struct ExtentOverlay {
    /// The layers, oldest first.
    pub layers: Vec<Layer>,
}

/// The overlay of one segment.
#[derive(Debug, Default)]
pub(crate) struct Overlay {
    pub extents: BTreeMap<u32, ExtentOverlay>,
    /// Bytes of data and of tombstones in memory.
    pub bytes: u64,
}

fn memory_bytes(block: &OverlayBlock) -> u64 {
    match block.content {
        Content::Memory(_) => BLOCK_BYTES as u64,
        Content::Absent => TOMBSTONE_BYTES,
        Content::Journal(_) => 0,
    }
}

impl Overlay {
    pub(crate) fn is_empty(&self) -> bool {
        self.extents.is_empty()
    }
    pub(crate) fn extent(&self, extent: ExtentIndex) -> Option<&ExtentOverlay> {
        self.extents.get(&extent.0)
    }

    /// Prepares the extent for record `lsn`, which follows the boundary at LSN `boundary`. The caller must then add
    /// the record's changes.
    pub(crate) fn open_layer(&mut self, extent: ExtentIndex, lsn: Lsn, boundary: Lsn) {
        let layers = &mut self.extents.entry(extent.0).or_default().layers;
        let starts_after = match layers.last_mut() {
            Some(top) if top.is_closed => Lsn(lsn.0 - 1),
            Some(top) if top.starts_after >= boundary => return top.last = lsn,
            _ => boundary,
        };
        layers.push(Layer { starts_after, first: lsn, last: lsn, ..Layer::default() });
    }

    /// Keeps later records from replacing the present states. The committed records then settle only once each block that
    /// they have changed is overwritten in place, and has left its version.
    pub(crate) fn close_layers(&mut self) {
        let tops = self.extents.values_mut().filter_map(|part| part.layers.last_mut());
        tops.for_each(|top| top.is_closed = true);
    }

    /// Adds a block's state unless its layer has a newer one. Returns true if the state was added.
    ///
    /// A layer holds an extent's changes between two snapshots. A discard of the whole extent (`zeroed_at`) counts as a
    /// state of each block. At the same LSN, a lost block never replaces another state.
    pub(crate) fn insert(&mut self, extent: ExtentIndex, index: u32, block: OverlayBlock) -> bool {
        let layer = self.extents.entry(extent.0).or_default().layer_for(block.lsn);
        let is_outdated_by = |lsn: Lsn| block.lsn < lsn || block.lsn == lsn && block.is_lost();
        if is_outdated_by(layer.zeroed_at.unwrap_or_default()) {
            return false;
        }

        let old = match layer.blocks.entry(index) {
            Entry::Occupied(old) if is_outdated_by(old.get().lsn) => return false,
            Entry::Occupied(old) => old.into_mut(),
            Entry::Vacant(place) => {
                self.bytes += memory_bytes(place.insert(block));
                return true;
            }
        };

        if old.lsn == block.lsn && !old.is_lost() {
            // Merge the two states: they have the same LSN, so they come from the same record. `image` stays
            // true only if neither came from the log. Prefer incoming data in memory, which has been
            // verified, to data in the journal, which may be damaged.
            old.heal |= block.heal;
            old.image &= block.image;
            old.direct = old.direct.filter(|_| !block.heal);
            if matches!((&old.content, &block.content), (Content::Journal(_), Content::Memory(_))) {
                self.bytes += memory_bytes(&block);
                old.content = block.content;
            }
            return true;
        }

        self.bytes += memory_bytes(&block);
        self.bytes -= memory_bytes(&core::mem::replace(old, block));
        true
    }

    /// Evicts the data that record `lsn` wrote to `block` from memory. The journal holds the data at disk
    /// offset `at`.
    pub(crate) fn evict_data(&mut self, block: BlockIndex, lsn: Lsn, at: u64) {
        let layers = self.extents.get_mut(&block.extent().0).into_iter().flat_map(|part| &mut part.layers);
        let mut states = layers.filter_map(|layer| layer.blocks.get_mut(&block.in_extent()));
        let Some(found) = states.find(|state| state.lsn == lsn) else { return };
        self.bytes -= memory_bytes(found);
        found.content = Content::Journal(at);
    }

    /// Marks all blocks of an extent as absent at `lsn`, except for newer blocks.
    pub(crate) fn clear_extent(&mut self, extent: ExtentIndex, lsn: Lsn) {
        let part = self.extents.entry(extent.0).or_default().layer_for(lsn);
        part.zeroed_at = Some(part.zeroed_at.map_or(lsn, |w| w.max(lsn)));
        let bytes = &mut self.bytes;
        part.blocks.retain(|_, b| {
            let stays = b.lsn > lsn;
            *bytes -= if stays { 0 } else { memory_bytes(b) };
            stays
        });
    }

    /// Removes the blocks for which `gone` returns true. `gone` receives the block's index in the extent and
    /// its state. Also clears the extent's `zeroed_at` if it is at most `whole_up_to`, and `last` if it is at most `applied`.
    pub(crate) fn remove(
        &mut self,
        extent: ExtentIndex,
        whole_up_to: Lsn,
        applied: Lsn,
        gone: impl Fn(u32, &OverlayBlock) -> bool,
    ) {
        let Some(part) = self.extents.get_mut(&extent.0) else { return };
        let bytes = &mut self.bytes;
        part.layers.retain_mut(|layer| {
            // Usually all blocks are removed. Removing them one by one would rebalance the tree again and again.
            if layer.blocks.iter().all(|(i, b)| gone(*i, b)) {
                *bytes -= core::mem::take(&mut layer.blocks).values().map(memory_bytes).sum::<u64>();
            }
            layer.blocks.retain(|i, b| {
                let stays = !gone(*i, b);
                *bytes -= if stays { 0 } else { memory_bytes(b) };
                stays
            });
            layer.zeroed_at = layer.zeroed_at.filter(|w| *w > whole_up_to);
            layer.last = if layer.last > applied { layer.last } else { Lsn(0) };
            !layer.blocks.is_empty() || layer.zeroed_at.is_some() || layer.last > Lsn(0)
        });
        if part.layers.is_empty() {
            self.extents.remove(&extent.0);
        }
    }

    /// Returns the lowest LSN among the changes that came from the log.
    pub(crate) fn oldest(&self) -> Option<Lsn> {
        self.extents
            .values()
            .flat_map(|part| &part.layers)
            .flat_map(|e| {
                let blocks = e.blocks.values().filter(|b| !b.image).map(|b| b.lsn);
                blocks.chain(e.zeroed_at).chain((e.last > Lsn(0)).then_some(e.last))
            })
            .min()
    }
}

impl Layer {
    fn block(&self, index: u32) -> Option<(Lsn, Option<&OverlayBlock>)> {
        self.blocks.get(&index).map(|b| (b.lsn, Some(b))).or(self.zeroed_at.map(|lsn| (lsn, None)))
    }
}

impl ExtentOverlay {
    fn layer_for(&mut self, lsn: Lsn) -> &mut Layer {
        if self.layers.is_empty() {
            self.layers.push(Layer::default());
        }
        let position = self.layers.iter().rposition(|layer| layer.starts_after < lsn);
        &mut self.layers[position.unwrap_or(0)]
    }

    /// Returns the LSN and newest state of block `index` before LSN `before`, or `None` if the overlay has no
    /// such change. The state is `None` if the block was zeroed with the whole extent.
    pub(crate) fn block(&self, index: u32, before: Lsn) -> Option<(Lsn, Option<&OverlayBlock>)> {
        let states = self.layers.iter().filter_map(|layer| layer.block(index));
        states.filter(|(lsn, _)| *lsn < before).max_by_key(|(lsn, _)| *lsn)
    }
    /// Returns true if the overlay discards blocks that may be stored in the extent.
    pub(crate) fn discards_data(&self) -> bool {
        let is_absent = |b: &OverlayBlock| matches!(b.content, Content::Absent);
        self.layers.iter().any(|layer| layer.zeroed_at.is_some() || layer.blocks.values().any(is_absent))
    }
    /// Returns the highest LSN in this extent's overlay.
    pub(crate) fn newest(&self) -> Lsn {
        let layers = self.layers.iter();
        layers.flat_map(|l| l.blocks.values().map(|b| b.lsn).chain(l.zeroed_at)).max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data(lsn: u64) -> OverlayBlock {
        let content = Content::Memory(Bytes::from_static(&[0; BLOCK_BYTES]));
        OverlayBlock { lsn: Lsn(lsn), checksum: 0, content, heal: false, image: false, direct: None }
    }
    const E: ExtentIndex = ExtentIndex(3);

    #[test]
    fn the_highest_lsn_wins_in_any_order() {
        let mut o = Overlay::default();
        assert!(o.insert(E, 1, data(5)));
        assert!(!o.insert(E, 1, data(4)));
        o.clear_extent(E, Lsn(4));
        assert_eq!(o.extent(E).and_then(|e| e.block(1, Lsn(9))).map(|b| b.0), Some(Lsn(5)));
        o.clear_extent(E, Lsn(6));
        assert_eq!(o.extent(E).and_then(|e| e.block(1, Lsn(9))), Some((Lsn(6), None)));
        assert!(!o.insert(E, 1, data(5)));
        assert_eq!(o.bytes, 0);
    }

    #[test]
    fn bytes_in_memory_are_counted_once() {
        let mut o = Overlay::default();
        o.insert(E, 1, data(1));
        o.insert(E, 1, data(2));
        o.insert(E, 2, data(3));
        assert_eq!((o.bytes, o.oldest()), (2 * BLOCK_BYTES as u64, Some(Lsn(2))));
        o.remove(E, Lsn(0), Lsn(0), |i, _| i == 1);
        assert_eq!(o.bytes, BLOCK_BYTES as u64);
        o.remove(E, Lsn(0), Lsn(0), |_, _| true);
        assert!(o.is_empty() && o.bytes == 0);
    }
}
