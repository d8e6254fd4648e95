//! UNMAP: deallocates ranges of blocks, which then read as zeros (LBPRZ).
//!
//! Source: SBC-4 5.34.

use crate::{
    Cdb, Context, Sense, SenseCode, Step, StepResult,
    extent::Extent,
    task::{DataTask, RunningTask, total},
    unit::{MAX_UNMAP_BLOCKS, MAX_UNMAP_DESCRIPTORS},
};
use alloc::{collections::VecDeque, vec::Vec};
use bytes::Bytes;
use holdfast_types::BlockRequest;

const HEADER_BYTES: usize = 8;
const DESCRIPTOR_BYTES: usize = 16;

/// An UNMAP that is waiting for its parameter list.
#[derive(Debug)]
pub struct UnmapList {
    bytes: usize,
    /// The size of the unit in logical blocks.
    capacity: u64,
}

pub(crate) fn unmap(cdb: &Cdb, cx: &mut Context<'_>) -> StepResult {
    // Reject the ANCHOR bit, which is not supported.
    cdb.reject_if_set(1, 0x01)?;
    let bytes = cdb.u16(7);
    if bytes == 0 {
        return Ok(Step::good());
    }
    if usize::from(bytes) < HEADER_BYTES {
        return Err(Sense::illegal(SenseCode::PARAMETER_LIST_LENGTH_ERROR));
    }
    let task = UnmapList { bytes: usize::from(bytes), capacity: cx.unit.blocks() };
    Ok(Step::NeedData { bytes: u32::from(bytes), task: DataTask::Unmap(task) })
}

impl UnmapList {
    pub(crate) fn data(self, data: Vec<Bytes>) -> StepResult {
        if total(&data) != self.bytes as u64 {
            return Err(Sense::wrong_length());
        }
        let list = data.concat();
        Ok(Unmap { ranges: parse(&list, self.capacity)? }.next())
    }
}

/// Parses the ranges of a parameter list. All are validated before any is unmapped.
///
/// Bytes 2 and 3 of the list state the length of its descriptors. Each descriptor holds a block address in 8 bytes and a
/// block count in 4. An error names the offset of the invalid field.
fn parse(list: &[u8], capacity: u64) -> Result<VecDeque<Extent>, Sense> {
    // The indexing cannot panic: `unmap` has checked that the list is long enough for the header.
    let stated_bytes = usize::from(u16::from_be_bytes([list[2], list[3]]));
    let descriptors = stated_bytes / DESCRIPTOR_BYTES;
    if HEADER_BYTES + descriptors * DESCRIPTOR_BYTES > list.len() {
        return Err(Sense::parameter_field(2));
    }
    if descriptors > MAX_UNMAP_DESCRIPTORS as usize {
        return Err(Sense::parameter_field(2));
    }

    let mut ranges: VecDeque<Extent> = VecDeque::new();
    let mut blocks_total = 0u64;
    let (entries, _) = list[HEADER_BYTES..].as_chunks::<DESCRIPTOR_BYTES>();
    for (index, entry) in entries.iter().take(descriptors).enumerate() {
        let lba = entry[..8].iter().fold(0u64, |n, byte| (n << 8) | u64::from(*byte));
        let blocks = entry[8..12].iter().fold(0u64, |n, byte| (n << 8) | u64::from(*byte));
        let extent = Extent::checked(capacity, lba, blocks)?;

        blocks_total += blocks;
        if blocks_total > u64::from(MAX_UNMAP_BLOCKS) {
            return Err(Sense::parameter_field((HEADER_BYTES + index * DESCRIPTOR_BYTES + 8) as u16));
        }

        match ranges.back_mut() {
            // Merge adjacent ranges, because each range costs one write to the volume.
            Some(last) if last.lba + last.blocks == lba => last.blocks += blocks,
            _ if blocks > 0 => ranges.push_back(extent),
            _ => {}
        }
    }
    Ok(ranges)
}

/// An UNMAP in progress, which deallocates its ranges one at a time.
#[derive(Debug)]
pub struct Unmap {
    ranges: VecDeque<Extent>,
}

impl Unmap {
    /// Submits the next range, or completes the command.
    pub(crate) fn next(mut self) -> Step {
        match self.ranges.pop_front() {
            None => Step::good(),
            Some(range) => {
                let request =
                    BlockRequest::Zero { offset: range.offset(), len: range.bytes(), is_discard: true };
                Step::Submit { request, task: RunningTask::Unmap(self) }
            }
        }
    }
}
