//! Turns the blocks that a round writes to one extent into disk requests.

use super::RoundOrder;
use crate::api::DiskActivity;
use crate::layout::BLOCK;
use crate::overlay::{Content, OverlayBlock};
use alloc::{vec, vec::Vec};
use bytes::Bytes;
use holdfast_types::DiskOrderKind;

/// Returns one write for each run of adjacent blocks. A resync's runs have at most `resync_blocks`, and all others
/// `other_blocks`. Without `resync_blocks`, a resync's blocks are written like the others.
pub(super) fn in_place_writes(
    start: u64,
    blocks: Vec<(u32, OverlayBlock)>,
    resync_blocks: Option<usize>,
    other_blocks: usize,
) -> impl Iterator<Item = (DiskOrderKind, RoundOrder)> {
    let piece = resync_blocks.filter(|_| blocks.iter().any(|(_, block)| block.image && !block.heal));
    let longest = piece.unwrap_or(other_blocks);
    let mut runs = Vec::<(u64, Vec<Bytes>)>::new();
    let mut next = None;
    for (i, block) in blocks {
        let Content::Memory(data) = block.content else { continue };
        match runs.last_mut() {
            Some((_, run)) if next == Some(i) && run.len() < longest => run.push(data),
            _ => runs.push((start + u64::from(i) * BLOCK, vec![data])),
        }
        next = Some(i + 1);
    }
    runs.into_iter().map(move |(offset, data)| {
        let order = if piece.is_some() { RoundOrder::Resync } else { RoundOrder::Write(DiskActivity::Data) };
        (DiskOrderKind::Write { offset, data, durable: false }, order)
    })
}
