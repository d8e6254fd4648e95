//! READ, WRITE, WRITE AND VERIFY, PRE-FETCH and SYNCHRONIZE CACHE. FUA and DPO are accepted and change nothing:
//! every completed write is on stable storage.
//!
//! Source: SBC-4 5.15 to 5.18 (READ), 5.40 to 5.43 (WRITE), 5.44 to 5.47 (WRITE AND VERIFY), 5.33.

use crate::{
    Cdb, Context, Sense, Step, StepResult,
    extent::Extent,
    task::{DataTask, RunningTask, total},
    unit::{LOGICAL_BLOCK_BYTES, MAX_TRANSFER_BLOCKS},
    verify::{Expected, Verify},
};
use alloc::vec::Vec;
use bytes::Bytes;
use holdfast_types::BlockRequest;

/// The size of a CDB, which determines the layout of its LBA and length fields.
#[derive(Clone, Copy, Debug)]
enum CdbLayout {
    /// A 21-bit LBA, an 8-bit length, and no protection field.
    Six,
    Ten,
    Twelve,
    Sixteen,
}

impl CdbLayout {
    fn from_cdb(cdb: &Cdb) -> CdbLayout {
        match cdb.opcode() >> 5 {
            0 => CdbLayout::Six,
            4 => CdbLayout::Sixteen,
            5 => CdbLayout::Twelve,
            _ => CdbLayout::Ten,
        }
    }
    /// Returns the LBA and the number of blocks. In a 6-byte CDB, a length of zero means 256.
    fn fields(self, cdb: &Cdb) -> (u64, u64) {
        match self {
            CdbLayout::Six => {
                let blocks = if cdb.byte(4) == 0 { 256 } else { u64::from(cdb.byte(4)) };
                (u64::from(cdb.u32(0) & 0x1f_ffff), blocks)
            }
            CdbLayout::Ten => (u64::from(cdb.u32(2)), u64::from(cdb.u16(7))),
            CdbLayout::Twelve => (u64::from(cdb.u32(2)), u64::from(cdb.u32(6))),
            CdbLayout::Sixteen => (cdb.u64(2), u64::from(cdb.u32(10))),
        }
    }
    fn length_byte(self) -> u16 {
        match self {
            CdbLayout::Six => 4,
            CdbLayout::Ten => 7,
            CdbLayout::Twelve => 6,
            CdbLayout::Sixteen => 10,
        }
    }
}

/// Returns the bounds-checked block range of a CDB of any size.
pub(crate) fn extent(cdb: &Cdb, cx: &Context<'_>) -> Result<Extent, Sense> {
    let (lba, blocks) = CdbLayout::from_cdb(cdb).fields(cdb);
    Extent::checked(cx.unit.blocks(), lba, blocks)
}

/// Returns the block range of a command that transfers the blocks. Rejects protection information, which is
/// unsupported, and lengths above MAXIMUM TRANSFER LENGTH.
pub(crate) fn transfer(cdb: &Cdb, cx: &Context<'_>) -> Result<Extent, Sense> {
    let form = CdbLayout::from_cdb(cdb);
    if !matches!(form, CdbLayout::Six) {
        cdb.reject_if_set(1, 0xe0)?;
    }
    let extent = extent(cdb, cx)?;
    //= SBC-4 6.6.4
    if extent.blocks > u64::from(MAX_TRANSFER_BLOCKS) {
        return Err(Sense::cdb_field(form.length_byte(), None));
    }
    Ok(extent)
}

/// Handles READ (6), (10), (12) and (16).
pub(crate) fn read(cdb: &Cdb, cx: &mut Context<'_>) -> StepResult {
    let extent = transfer(cdb, cx)?;
    if extent.blocks == 0 {
        return Ok(Step::good());
    }
    let request = BlockRequest::Read { offset: extent.offset(), len: extent.bytes() as u32 };
    Ok(Step::Submit { request, task: RunningTask::Read(extent.bytes()) })
}

/// Handles WRITE (6), (10), (12) and (16).
pub(crate) fn write(cdb: &Cdb, cx: &mut Context<'_>) -> StepResult {
    Ok(need_data(transfer(cdb, cx)?, AfterWrite::Nothing))
}

/// Handles WRITE AND VERIFY (10), (12) and (16).
pub(crate) fn write_and_verify(cdb: &Cdb, cx: &mut Context<'_>) -> StepResult {
    let extent = transfer(cdb, cx)?;
    let after = match (cdb.byte(1) >> 1) & 0b11 {
        0b00 => AfterWrite::Read,
        0b01 => AfterWrite::Compare,
        _ => return Err(Sense::cdb_field(1, Some(2))),
    };
    Ok(need_data(extent, after))
}

fn need_data(extent: Extent, after: AfterWrite) -> Step {
    if extent.blocks == 0 {
        return Step::good();
    }
    Step::NeedData { bytes: extent.bytes() as u32, task: DataTask::Write(Write { extent, after }) }
}

/// The verification that follows a write.
#[derive(Clone, Copy, Debug)]
enum AfterWrite {
    Nothing,
    /// Checks that the blocks are readable.
    Read,
    /// Checks that the blocks match the written data.
    Compare,
}

/// A write that is waiting for its data.
#[derive(Debug)]
pub struct Write {
    extent: Extent,
    after: AfterWrite,
}

impl Write {
    /// Submits the write. If the initiator sent fewer whole blocks than the CDB specifies, only those are
    /// written. The transport reports the rest as a residual.
    pub(crate) fn data(mut self, data: Vec<Bytes>) -> StepResult {
        let given = total(&data);
        if given > self.extent.bytes() || !given.is_multiple_of(u64::from(LOGICAL_BLOCK_BYTES)) {
            return Err(Sense::wrong_length());
        }
        self.extent.blocks = given / u64::from(LOGICAL_BLOCK_BYTES);
        if self.extent.blocks == 0 {
            return Ok(Step::good());
        }
        let task = match self.after {
            AfterWrite::Nothing => RunningTask::Last,
            AfterWrite::Read => RunningTask::ThenVerify(Verify::new(self.extent, Expected::Anything)),
            AfterWrite::Compare => {
                RunningTask::ThenVerify(Verify::new(self.extent, Expected::Data(data.clone())))
            }
        };
        Ok(Step::Submit { request: BlockRequest::Write { offset: self.extent.offset(), data }, task })
    }
}

/// Handles PRE-FETCH (10) and (16). A gateway has no cache, so it answers GOOD, which for this command means that the
/// blocks did not fit into the cache.
pub(crate) fn pre_fetch(cdb: &Cdb, cx: &mut Context<'_>) -> StepResult {
    extent(cdb, cx)?;
    Ok(Step::good())
}

//= SBC-4 5.33
/// Handles SYNCHRONIZE CACHE (10) and (16). The range is validated, but the flush covers all earlier writes.
pub(crate) fn synchronize_cache(cdb: &Cdb, cx: &mut Context<'_>) -> StepResult {
    extent(cdb, cx)?;
    Ok(Step::Submit { request: BlockRequest::Flush, task: RunningTask::Last })
}
