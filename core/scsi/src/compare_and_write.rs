//! COMPARE AND WRITE, which initiators use for locking. The volume performs the comparison, in order with its
//! other writes.
//!
//! Source: SBC-4 5.3.

use crate::{
    Cdb, Context, Sense, Step, StepResult,
    extent::Extent,
    task::{DataTask, RunningTask, total},
    unit::MAX_COMPARE_AND_WRITE_BLOCKS,
};
use alloc::vec::Vec;
use bytes::Bytes;
use holdfast_types::BlockRequest;

/// A COMPARE AND WRITE that is waiting for its compare data and write data.
#[derive(Debug)]
pub struct CompareAndWrite {
    extent: Extent,
}

pub(crate) fn compare_and_write(cdb: &Cdb, cx: &mut Context<'_>) -> StepResult {
    cdb.reject_if_set(1, 0xe0)?;
    let blocks = cdb.byte(13);
    let extent = Extent::checked(cx.unit.blocks(), cdb.u64(2), u64::from(blocks))?;
    if blocks > MAX_COMPARE_AND_WRITE_BLOCKS {
        return Err(Sense::cdb_field(13, None));
    }
    let bytes = 2 * extent.bytes() as u32;
    Ok(Step::NeedData { bytes, task: DataTask::CompareAndWrite(CompareAndWrite { extent }) })
}

impl CompareAndWrite {
    /// Validates the transfer length that the initiator announced.
    ///
    /// A block count of zero is rejected if the command comes with data. The initiator may have meant 256
    /// blocks, which wraps to zero in the one-byte field. Accepting the command would falsely report those
    /// blocks as written.
    pub(crate) fn check_transfer_length(&self, bytes: u32) -> Result<(), Sense> {
        match (self.extent.blocks, bytes) {
            (0, 1..) => Err(Sense::cdb_field(13, None)),
            (_, bytes) if u64::from(bytes) == 2 * self.extent.bytes() => Ok(()),
            _ => Err(Sense::wrong_length()),
        }
    }

    pub(crate) fn data(self, data: Vec<Bytes>) -> StepResult {
        if self.extent.blocks == 0 {
            return Ok(Step::good());
        }
        if total(&data) != 2 * self.extent.bytes() {
            return Err(Sense::wrong_length());
        }
        let mut compare = Bytes::from(data.concat());
        let data = compare.split_off(compare.len() / 2);
        let request = BlockRequest::CompareAndWrite { offset: self.extent.offset(), compare, data };
        Ok(Step::Submit { request, task: RunningTask::Last })
    }
}
