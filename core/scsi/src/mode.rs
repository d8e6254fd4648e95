//! MODE SENSE and MODE SELECT. All settings are fixed: no volatile cache, commands may be reordered, and
//! sense uses the fixed format. MODE SELECT succeeds only if it changes nothing.
//!
//! Source: SPC-4 6.11 to 6.14, 7.5; SBC-4 6.5.

use crate::{
    Cdb, Context, Sense, SenseCode, Step, StepResult,
    task::{DataTask, total},
    unit::LOGICAL_BLOCK_BYTES,
};
use alloc::{vec, vec::Vec};
use bytes::Bytes;

const CACHING: u8 = 0x08;
const CONTROL: u8 = 0x0a;
const INFORMATIONAL_EXCEPTIONS: u8 = 0x1c;
const ALL_PAGES: u8 = 0x3f;
const ALL_SUBPAGES: u8 = 0xff;
const PAGES: [u8; 3] = [CACHING, CONTROL, INFORMATIONAL_EXCEPTIONS];

const MODE_SENSE_6: u8 = 0x1a;
const MODE_SELECT_6: u8 = 0x15;
/// Bits of the device-specific parameter in the mode header (SBC-4 6.5.1).
const DPOFUA: u8 = 0x10;
const WRITE_PROTECT: u8 = 0x80;
const HEADER_6_BYTES: usize = 4;
const HEADER_10_BYTES: usize = 8;
const SHORT_DESCRIPTOR_BYTES: usize = 8;
const LONG_DESCRIPTOR_BYTES: usize = 16;
/// Value of the page control field that requests the mask of changeable bits (SPC-4 table 171).
const CHANGEABLE: u8 = 1;
const SAVED: u8 = 3;

/// Returns a page's current values, or its mask of changeable bits, which is all zero.
fn page(code: u8, control: u8) -> Vec<u8> {
    let mut page = match code {
        CACHING => vec![CACHING, 0x12],
        CONTROL => vec![CONTROL, 0x0a],
        _ => vec![INFORMATIONAL_EXCEPTIONS, 0x0a],
    };
    page.resize(2 + usize::from(page[1]), 0);
    if code == CONTROL && control != CHANGEABLE {
        page[3] = 0x10; // QUEUE ALGORITHM MODIFIER: reordering is not restricted
        page[5] = 0x40; // TAS: commands that another initiator aborts end with TASK ABORTED
        page[8] = 0xff; // BUSY TIMEOUT PERIOD: unlimited
        page[9] = 0xff;
    }
    page
}

fn descriptor(blocks: u64, long: bool) -> Vec<u8> {
    let mut bytes = Vec::new();
    if long {
        bytes.extend(blocks.to_be_bytes());
        bytes.extend([0; 4]);
    } else {
        bytes.extend(u32::try_from(blocks).unwrap_or(u32::MAX).to_be_bytes());
    }
    bytes.extend(LOGICAL_BLOCK_BYTES.to_be_bytes());
    bytes
}

/// Handles MODE SENSE (6) and (10).
///
/// The reply consists of a header, an optional block descriptor with the capacity, and the requested mode pages, which are
/// groups of device settings. `control` selects their current, changeable or default values. Saved values are refused.
pub(crate) fn mode_sense(cdb: &Cdb, cx: &mut Context<'_>) -> StepResult {
    let is_six_byte_command = cdb.opcode() == MODE_SENSE_6;
    let control = cdb.byte(2) >> 6;
    let code = cdb.byte(2) & 0x3f;
    let subpage = cdb.byte(3);
    if control == SAVED {
        return Err(Sense::illegal(SenseCode::SAVING_NOT_SUPPORTED));
    }

    let codes: Vec<u8> = match (code, subpage) {
        (ALL_PAGES, 0 | ALL_SUBPAGES) => PAGES.to_vec(),
        (code, 0 | ALL_SUBPAGES) if PAGES.contains(&code) => vec![code],
        // Point the error at the invalid field: the subpage in byte 3, or the page code from bit 5 of byte 2.
        (code, _) if code == ALL_PAGES || PAGES.contains(&code) => return Err(Sense::cdb_field(3, None)),
        _ => return Err(Sense::cdb_field(2, Some(5))),
    };

    // Bit 0x10 (LLBAA) allows a long block descriptor, and bit 0x08 (DBD) asks for none.
    let long = !is_six_byte_command && cdb.bits(1, 0x10);
    let block_descriptor = if cdb.bits(1, 0x08) { Vec::new() } else { descriptor(cx.unit.blocks(), long) };
    let pages: Vec<u8> = codes.into_iter().flat_map(|code| page(code, control)).collect();

    // The header begins with the length of the reply, which excludes the length field itself.
    let following = block_descriptor.len() + pages.len();
    let flags = DPOFUA | if cx.unit.export.is_read_only() { WRITE_PROTECT } else { 0 };
    let mut data = if is_six_byte_command {
        vec![(HEADER_6_BYTES - 1 + following) as u8, 0, flags, block_descriptor.len() as u8]
    } else {
        let [high, low] = ((HEADER_10_BYTES - 2 + following) as u16).to_be_bytes();
        vec![high, low, 0, flags, u8::from(long), 0, 0, block_descriptor.len() as u8]
    };
    data.extend(block_descriptor);
    data.extend(pages);

    let allocation = if is_six_byte_command { usize::from(cdb.byte(4)) } else { usize::from(cdb.u16(7)) };
    Ok(Step::data(data, allocation))
}

/// A MODE SELECT that is waiting for its parameter list.
#[derive(Debug)]
pub struct ModeSelect {
    bytes: usize,
    six: bool,
    blocks: u64,
}

/// Handles MODE SELECT (6) and (10).
pub(crate) fn mode_select(cdb: &Cdb, cx: &mut Context<'_>) -> StepResult {
    // Reject the SP (save pages) bit, because pages cannot be saved. Require the PF (page format) bit,
    // because the format is otherwise unknown.
    cdb.reject_if_set(1, 0x01)?;
    if !cdb.bits(1, 0x10) {
        return Err(Sense::cdb_field(1, Some(4)));
    }
    let six = cdb.opcode() == MODE_SELECT_6;
    let bytes = if six { usize::from(cdb.byte(4)) } else { usize::from(cdb.u16(7)) };
    if bytes == 0 {
        return Ok(Step::good());
    }
    let task = ModeSelect { bytes, six, blocks: cx.unit.blocks() };
    Ok(Step::NeedData { bytes: bytes as u32, task: DataTask::ModeSelect(task) })
}

impl ModeSelect {
    pub(crate) fn data(self, data: Vec<Bytes>) -> StepResult {
        if total(&data) != self.bytes as u64 {
            return Err(Sense::wrong_length());
        }
        let list = data.concat();
        let too_short = Sense::illegal(SenseCode::PARAMETER_LIST_LENGTH_ERROR);
        let header = if self.six { HEADER_6_BYTES } else { HEADER_10_BYTES };
        if list.len() < header {
            return Err(too_short);
        }
        let long = !self.six && list[4] & 1 != 0;
        let described = usize::from(list[header - 1]) + if self.six { 0 } else { usize::from(list[6]) << 8 };
        let pages = list.get(header + described..).ok_or(too_short)?;
        self.check_descriptor(&list[header..header + described], header, long)?;
        check_pages(pages, header + described)?;
        Ok(Step::good())
    }

    /// Checks that a block descriptor matches the current values. A block count of zero means "unchanged".
    fn check_descriptor(&self, given: &[u8], at: usize, long: bool) -> Result<(), Sense> {
        if given.is_empty() {
            return Ok(());
        }
        let expected = if long { LONG_DESCRIPTOR_BYTES } else { SHORT_DESCRIPTOR_BYTES };
        if given.len() != expected {
            return Err(Sense::parameter_field(at as u16 - 1));
        }
        let current = descriptor(self.blocks, long);
        let unchanged = descriptor(0, long);
        if given != current && given != unchanged {
            return Err(Sense::parameter_field(at as u16));
        }
        Ok(())
    }
}

/// Checks that every page is supported and matches its current values.
fn check_pages(mut pages: &[u8], mut at: usize) -> Result<(), Sense> {
    while !pages.is_empty() {
        // Mask out the PS (parameters saveable) bit, which is reserved in MODE SELECT.
        let code = pages[0] & 0x7f;
        if !PAGES.contains(&code) {
            return Err(Sense::parameter_field(at as u16));
        }
        let current = page(code, 0);
        if pages.len() < current.len() {
            return Err(Sense::illegal(SenseCode::PARAMETER_LIST_LENGTH_ERROR));
        }
        if let Some(byte) = (1..current.len()).find(|i| pages[*i] != current[*i]) {
            return Err(Sense::parameter_field((at + byte) as u16));
        }
        at += current.len();
        pages = &pages[current.len()..];
    }
    Ok(())
}
