//! Turns the blocks that a round writes to one extent into disk requests.

use super::{RoundOrder, WRITE_BLOCKS};
use crate::api::DiskActivity;
use crate::layout::BLOCK;
use crate::overlay::{Content, OverlayBlock};
use alloc::{vec, vec::Vec};
use bytes::Bytes;
use holdfast_types::DiskOrderKind;

/// Returns one write for each run of adjacent blocks. `piece` is the maximum length of a resync's runs.
pub(super) fn in_place_writes(
    start: u64,
    blocks: Vec<(u32, OverlayBlock)>,
    piece: Option<usize>,
) -> impl Iterator<Item = (DiskOrderKind, RoundOrder)> {
    let piece = piece.filter(|_| blocks.iter().any(|(_, block)| block.image && !block.heal));
    let longest = piece.unwrap_or(WRITE_BLOCKS);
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
        let order = if piece.is_some() { RoundOrder::Piece } else { RoundOrder::Write(DiskActivity::Data) };
        (DiskOrderKind::Write { offset, data, durable: false }, order)
    })
}
