//! WRITE SAME: fills a range with one repeated block.
//!
//! A zero block becomes a request to zero the range, with or without UNMAP, because unallocated blocks read
//! as zeros. Other patterns are written in steps to bound memory use.
//!
//! Source: SBC-4 5.52, 5.53.

use crate::{
    Cdb, Context, Sense, Step, StepResult,
    extent::Extent,
    read_write,
    task::{DataTask, RunningTask, total},
    unit::{LOGICAL_BLOCK_BYTES, MAX_WRITE_SAME_BLOCKS, STEP_BLOCKS},
};
use alloc::{vec, vec::Vec};
use bytes::Bytes;
use holdfast_types::BlockRequest;

const OPCODE_16: u8 = 0x93;
/// Size of the pattern buffer, which all chunks of a write share.
const PATTERN_BYTES: usize = 64 << 10;

/// A WRITE SAME that is waiting for its data block.
#[derive(Debug)]
pub struct WriteSame {
    extent: Extent,
}

/// Handles WRITE SAME (10) and (16).
pub(crate) fn write_same(cdb: &Cdb, cx: &mut Context<'_>) -> StepResult {
    // Reject the unsupported fields WRPROTECT and ANCHOR, and the obsolete PBDATA and LBDATA.
    cdb.reject_if_set(1, 0xe0 | 0x10 | 0x06)?;
    let sixteen = cdb.opcode() == OPCODE_16;
    if !sixteen {
        cdb.reject_if_set(1, 0x01)?;
    }
    let mut extent = read_write::extent(cdb, cx)?;
    //= SBC-4 6.6.4
    // A block count of zero means "to the end of the unit". The first block must exist.
    if extent.blocks == 0 {
        extent = Extent::checked(cx.unit.blocks(), extent.lba, (cx.unit.blocks() - extent.lba).max(1))?;
    }
    if extent.blocks > u64::from(MAX_WRITE_SAME_BLOCKS) {
        return Err(Sense::cdb_field(if sixteen { 10 } else { 7 }, None));
    }
    let no_data = sixteen && cdb.bits(1, 0x01);
    if no_data {
        return Ok(zero(extent));
    }
    Ok(Step::NeedData { bytes: LOGICAL_BLOCK_BYTES, task: DataTask::WriteSame(WriteSame { extent }) })
}

fn zero(extent: Extent) -> Step {
    let request = BlockRequest::Zero { offset: extent.offset(), len: extent.bytes(), is_discard: false };
    Step::Submit { request, task: RunningTask::Last }
}

impl WriteSame {
    pub(crate) fn data(self, data: Vec<Bytes>) -> StepResult {
        if total(&data) != u64::from(LOGICAL_BLOCK_BYTES) {
            return Err(Sense::wrong_length());
        }
        let block = data.concat();
        if block.iter().all(|byte| *byte == 0) {
            return Ok(zero(self.extent));
        }
        let pattern = Bytes::from(block.repeat(PATTERN_BYTES / block.len()));
        Ok(Fill { rest: self.extent, pattern }.next())
    }
}

/// A range that is being filled with a pattern.
#[derive(Debug)]
pub struct Fill {
    rest: Extent,
    pattern: Bytes,
}

impl Fill {
    /// Submits the next write, or completes the command.
    pub(crate) fn next(mut self) -> Step {
        let (now, rest) = self.rest.split(STEP_BLOCKS);
        if now.blocks == 0 {
            return Step::good();
        }
        let bytes = now.bytes() as usize;
        let mut data = vec![self.pattern.clone(); bytes / PATTERN_BYTES];
        if !bytes.is_multiple_of(PATTERN_BYTES) {
            data.push(self.pattern.slice(..bytes % PATTERN_BYTES));
        }
        self.rest = rest;
        let request = BlockRequest::Write { offset: now.offset(), data };
        Step::Submit { request, task: RunningTask::Fill(self) }
    }
}
