//! SCSI block commands: the transport-independent device model of one logical unit (SAM-5, SPC-4, SBC-4). A
//! CDB becomes requests to the volume, and their results become data, status and sense.
//!
//! [`execute`] starts a command. Each [`Step`] tells the caller what is needed next, until [`Step::Respond`]
//! ends the command.
//!
//! This crate does not depend on iSCSI, has no clock, and holds no data across commands. No input from an
//! initiator makes it panic.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod capacity;
mod cdb;
pub mod compare_and_write;
mod extent;
mod inquiry;
pub mod lba_status;
pub mod mode;
mod opcodes;
pub mod read_write;
pub mod reservations;
pub mod response;
pub mod sense;
pub mod task;
pub mod unit;
pub mod unmap;
pub mod verify;
mod vpd;
pub mod write_same;

pub use cdb::Cdb;
pub use reservations::{Access, Outcome, Registration, Reservations};
pub use response::{Response, Status, Step, StepResult};
pub use sense::{FieldPointer, Sense, SenseCode, SenseKey};
pub use task::{DataTask, RunningTask};
pub use unit::{Attentions, LogicalUnit};

/// The context in which a command executes.
pub(crate) struct Context<'a> {
    pub(crate) unit: LogicalUnit<'a>,
    pub(crate) attentions: &'a mut Attentions,
}

/// The logical unit that a command is for (SAM-5 4.6).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lun {
    Zero,
    /// The REPORT LUNS well known logical unit.
    ReportLuns,
    /// A logical unit that does not exist.
    Other,
}

impl Lun {
    //= SAM-5 4.6.4
    /// Decodes the transport's 8-byte LUN field. Supports peripheral and flat addressing.
    pub fn from_bytes(bytes: [u8; 8]) -> Lun {
        match bytes {
            [0x00 | 0x40, 0, 0, 0, 0, 0, 0, 0] => Lun::Zero,
            [0xc1, 0x01, 0, 0, 0, 0, 0, 0] => Lun::ReportLuns,
            _ => Lun::Other,
        }
    }
}

const REQUEST_SENSE: u8 = 0x03;
const INQUIRY: u8 = 0x12;
const REPORT_LUNS: u8 = 0xa0;

/// Starts a command and returns its first step.
pub fn execute(cdb: &Cdb, lun: Lun, unit: LogicalUnit<'_>, attentions: &mut Attentions) -> Step {
    let mut cx = Context { unit, attentions };
    dispatch(cdb, lun, &mut cx).unwrap_or_else(Step::check)
}

fn dispatch(cdb: &Cdb, lun: Lun, cx: &mut Context<'_>) -> StepResult {
    match (lun, cdb.opcode()) {
        (Lun::Zero, _) | (Lun::ReportLuns, REPORT_LUNS) => {}
        (_, INQUIRY) => return inquiry::absent_unit(cdb),
        //= SPC-4 6.39
        (_, REQUEST_SENSE) => {
            return Ok(capacity::sense_data(cdb, Sense::illegal(SenseCode::LOGICAL_UNIT_NOT_SUPPORTED)));
        }
        _ => return Err(Sense::illegal(SenseCode::LOGICAL_UNIT_NOT_SUPPORTED)),
    }
    let command = opcodes::find(cdb);
    let conflicts =
        command.is_ok_and(|command| !cx.unit.reservations.allows(cx.unit.nexus, command.access(cdb)));
    //= SAM-5 5.3.3
    if conflicts && !cx.attentions.has_reset() {
        return Ok(Step::status(Status::ReservationConflict));
    }
    //= SAM-5 5.14
    let reports_attention = !matches!(cdb.opcode(), INQUIRY | REPORT_LUNS | REQUEST_SENSE);
    if reports_attention && let Some(attention) = cx.attentions.take() {
        return Err(attention);
    }
    (command?.run)(cdb, cx)
}

#[cfg(test)]
mod tests;
