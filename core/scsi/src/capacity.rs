//! READ CAPACITY, READ DEFECT DATA, REPORT LUNS, TEST UNIT READY and REQUEST SENSE. Also START STOP UNIT and
//! PREVENT ALLOW MEDIUM REMOVAL, which have no effect on a volume.
//!
//! Source: SBC-4 5.19, 5.20, 5.31; SPC-4 6.33, 6.39, 6.47.

use crate::{
    Cdb, Context, Sense, Step, StepResult,
    unit::{LOGICAL_BLOCK_BYTES, PHYSICAL_BLOCK_EXPONENT},
};
use alloc::{vec, vec::Vec};

pub(crate) fn read_capacity_10(cdb: &Cdb, cx: &mut Context<'_>) -> StepResult {
    // The PMI and LBA fields are obsolete. A non-zero LBA without PMI is an error.
    if cdb.u32(2) != 0 && !cdb.bits(8, 0x01) {
        return Err(Sense::cdb_field(2, None));
    }
    let last = u32::try_from(cx.unit.blocks().saturating_sub(1)).unwrap_or(u32::MAX);
    let mut data = last.to_be_bytes().to_vec();
    data.extend(LOGICAL_BLOCK_BYTES.to_be_bytes());
    Ok(Step::data(data, usize::MAX))
}

pub(crate) fn read_capacity_16(cdb: &Cdb, cx: &mut Context<'_>) -> StepResult {
    let mut data = vec![0; 32];
    data[..8].copy_from_slice(&cx.unit.blocks().saturating_sub(1).to_be_bytes());
    data[8..12].copy_from_slice(&LOGICAL_BLOCK_BYTES.to_be_bytes());
    data[13] = PHYSICAL_BLOCK_EXPONENT;
    data[14] = 0x80 | 0x40; // LBPME: thin provisioning; LBPRZ: unmapped blocks read as zeros
    Ok(Step::data(data, cdb.u32(10) as usize))
}

/// Handles READ DEFECT DATA (10). The requested lists are valid and empty in every format.
pub(crate) fn read_defect_data_10(cdb: &Cdb, _cx: &mut Context<'_>) -> StepResult {
    Ok(Step::data(vec![0, cdb.byte(2) & 0x1f, 0, 0], usize::from(cdb.u16(7))))
}

pub(crate) fn read_defect_data_12(cdb: &Cdb, _cx: &mut Context<'_>) -> StepResult {
    Ok(Step::data(vec![0, cdb.byte(1) & 0x1f, 0, 0, 0, 0, 0, 0], cdb.u32(6) as usize))
}

pub(crate) fn test_unit_ready(_cdb: &Cdb, _cx: &mut Context<'_>) -> StepResult {
    Ok(Step::good())
}

pub(crate) fn report_luns(cdb: &Cdb, _cx: &mut Context<'_>) -> StepResult {
    let luns: &[u64] = match cdb.byte(2) {
        0x00 | 0x02 => &[0],
        0x01 => &[],
        _ => return Err(Sense::cdb_field(2, None)),
    };
    let mut data: Vec<u8> = ((luns.len() * 8) as u32).to_be_bytes().to_vec();
    data.extend([0; 4]);
    for lun in luns {
        data.extend(lun.to_be_bytes());
    }
    Ok(Step::data(data, cdb.u32(6) as usize))
}

/// Handles REQUEST SENSE, which reports and clears the next pending unit attention.
pub(crate) fn request_sense(cdb: &Cdb, cx: &mut Context<'_>) -> StepResult {
    let sense = cx.attentions.take().unwrap_or(Sense::NONE);
    Ok(sense_data(cdb, sense))
}

/// Builds the REQUEST SENSE response for `sense`.
pub(crate) fn sense_data(cdb: &Cdb, sense: Sense) -> Step {
    let data = if cdb.bits(1, 0x01) { sense.descriptor() } else { sense.fixed() };
    Step::data(data, usize::from(cdb.byte(4)))
}

/// Handles START STOP UNIT. Start and stop succeed without effect, because the volume is shared. Eject and
/// power conditions are rejected.
pub(crate) fn start_stop_unit(cdb: &Cdb, _cx: &mut Context<'_>) -> StepResult {
    cdb.reject_if_set(4, 0xf0)?;
    cdb.reject_if_set(4, 0x02)?;
    Ok(Step::good())
}

/// Handles PREVENT ALLOW MEDIUM REMOVAL, which has no effect because the medium is not removable.
pub(crate) fn prevent_allow(cdb: &Cdb, _cx: &mut Context<'_>) -> StepResult {
    cdb.reject_if_set(4, 0x02)?;
    Ok(Step::good())
}
