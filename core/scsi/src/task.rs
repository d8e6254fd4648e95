//! The state of a command between steps. Waiting for the initiator's data and waiting for the volume are
//! separate types, so neither can receive the wrong input.
//!
//! A task has at most one volume request in flight.

use crate::{
    Reservations, Response, Sense, SenseCode, SenseKey, Status, Step,
    compare_and_write::CompareAndWrite,
    lba_status::LbaStatus,
    mode::ModeSelect,
    read_write::Write,
    reservations::{
        commands::{INVALID_TYPE, ReserveOut},
        reports::Report,
    },
    unit::LOGICAL_BLOCK_BYTES,
    unmap::{Unmap, UnmapList},
    verify::Verify,
    write_same::{Fill, WriteSame},
};
use alloc::vec::Vec;
use bytes::Bytes;
use holdfast_types::{BlockError, BlockReply, BlockResult, ReservationError};

/// A command that is waiting for data from the initiator.
#[derive(Debug)]
pub enum DataTask {
    /// WRITE, WRITE AND VERIFY
    Write(Write),
    /// VERIFY with data to compare
    Verify(Verify),
    WriteSame(WriteSame),
    Unmap(UnmapList),
    CompareAndWrite(CompareAndWrite),
    ModeSelect(ModeSelect),
    /// PERSISTENT RESERVE OUT
    ReserveOut(ReserveOut),
}

impl DataTask {
    /// Validates the transfer length that the initiator announced. For most commands it may differ from the
    /// length in the CDB, and excess data is ignored.
    pub fn check_transfer_length(&self, bytes: u32) -> Result<(), Sense> {
        match self {
            DataTask::WriteSame(_) if bytes != LOGICAL_BLOCK_BYTES => Err(Sense::wrong_length()),
            DataTask::CompareAndWrite(task) => task.check_transfer_length(bytes),
            _ => Ok(()),
        }
    }
    /// Continues the command with the initiator's data, given as consecutive chunks. Less data than
    /// [`Step::NeedData`] requested is an error, except for a write of whole blocks.
    pub fn data(self, data: Vec<Bytes>) -> Step {
        let step = match self {
            DataTask::Write(task) => task.data(data),
            DataTask::Verify(task) => task.data(data),
            DataTask::WriteSame(task) => task.data(data),
            DataTask::Unmap(task) => task.data(data),
            DataTask::CompareAndWrite(task) => task.data(data),
            DataTask::ReserveOut(task) => task.data(data),
            DataTask::ModeSelect(task) => task.data(data),
        };
        step.unwrap_or_else(Step::check)
    }
}

/// A command that is waiting for the volume.
#[derive(Debug)]
pub enum RunningTask {
    /// READ, with the expected length in bytes.
    Read(u64),
    /// Any command that is complete once its pending volume request succeeds.
    Last,
    /// The write of WRITE AND VERIFY, with the verification that follows it.
    ThenVerify(Verify),
    Verify(Verify),
    /// WRITE SAME with a non-zero pattern.
    Fill(Fill),
    Unmap(Unmap),
    /// GET LBA STATUS
    LbaStatus(LbaStatus),
    /// PERSISTENT RESERVE IN
    Report(Report),
    /// Any command that another initiator has aborted. It takes no further step.
    Aborted,
}

impl RunningTask {
    /// Continues the command with the result of its volume request. PERSISTENT RESERVE IN reports `reservations`.
    pub fn completed(self, result: BlockResult, reservations: &Reservations) -> Step {
        let reply = match result {
            _ if matches!(self, RunningTask::Aborted) => return Step::status(Status::TaskAborted),
            Ok(reply) => reply,
            Err(error) => return failed(error),
        };
        let step = match (self, reply) {
            (RunningTask::Read(bytes), BlockReply::Data(data)) if total(&data) == bytes => {
                Ok(Step::Respond(Response::pieces(data)))
            }
            (RunningTask::Last, BlockReply::Done) => Ok(Step::good()),
            (RunningTask::ThenVerify(task), BlockReply::Done) => Ok(task.next()),
            (RunningTask::Verify(task), BlockReply::Data(data)) => task.read(&data),
            (RunningTask::Fill(task), BlockReply::Done) => Ok(task.next()),
            (RunningTask::Unmap(task), BlockReply::Done) => Ok(task.next()),
            (RunningTask::LbaStatus(task), BlockReply::Status(runs)) => Ok(task.status(&runs)),
            (RunningTask::Report(task), BlockReply::Done) => Ok(task.answer(reservations)),
            // The reply does not match the request. Report this internal error instead of hiding it.
            _ => Err(Sense::new(SenseKey::HardwareError, SenseCode::INTERNAL_TARGET_FAILURE)),
        };
        step.unwrap_or_else(Step::check)
    }
}

/// Returns the total length of `pieces` in bytes.
pub(crate) fn total(pieces: &[Bytes]) -> u64 {
    pieces.iter().map(|piece| piece.len() as u64).sum()
}

/// Ends a command with the status and sense of a volume error.
fn failed(error: BlockError) -> Step {
    Step::check(match error {
        //= SBC-4 5.3
        BlockError::Miscompare { at } => {
            Sense::new(SenseKey::Miscompare, SenseCode::MISCOMPARE_DURING_VERIFY)
                .with_information(u64::from(at))
        }
        BlockError::OutOfRange => Sense::illegal(SenseCode::LBA_OUT_OF_RANGE),
        //= SBC-4 4.7.3.6
        BlockError::NoSpace => Sense::new(SenseKey::DataProtect, SenseCode::SPACE_ALLOCATION_FAILED),
        BlockError::Unreadable => Sense::new(SenseKey::MediumError, SenseCode::UNRECOVERED_READ_ERROR),
        BlockError::Gone => Sense::illegal(SenseCode::LOGICAL_UNIT_NOT_SUPPORTED),
        BlockError::InUse => Sense::new(SenseKey::DataProtect, SenseCode::WRITE_PROTECTED),
        BlockError::Fenced => {
            Sense::new(SenseKey::AbortedCommand, SenseCode::COMMANDS_CLEARED_BY_DEVICE_SERVER)
        }
        BlockError::Invalid => Sense::new(SenseKey::HardwareError, SenseCode::INTERNAL_TARGET_FAILURE),
        BlockError::Reservation(error) => match error {
            ReservationError::Conflict => return Step::status(Status::ReservationConflict),
            ReservationError::InvalidRelease => Sense::illegal(SenseCode::INVALID_RELEASE),
            ReservationError::InvalidType => INVALID_TYPE,
            ReservationError::NoVictim => Sense::parameter_field(8),
            ReservationError::TooManyKeys => Sense::illegal(SenseCode::INSUFFICIENT_REGISTRATION_RESOURCES),
            ReservationError::Unsupported => Sense::illegal(SenseCode::INVALID_OPERATION_CODE),
        },
    })
}
