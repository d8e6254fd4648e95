//! The final response to a command, and the steps that lead to it.

use crate::{DataTask, RunningTask, Sense};
use alloc::{vec, vec::Vec};
use bytes::Bytes;
use holdfast_types::{BlockRequest, ReservationRequest};

/// A status code (SAM-5 5.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Good = 0x00,
    /// The command failed, and the sense data gives the reason.
    CheckCondition = 0x02,
    ReservationConflict = 0x18,
    /// The target cannot queue another command at the moment.
    TaskSetFull = 0x28,
    /// Another initiator has aborted the command, which may have taken effect in part.
    TaskAborted = 0x40,
}

/// The final result of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    pub status: Status,
    /// Data for the initiator, as consecutive chunks.
    pub data: Vec<Bytes>,
    /// The reason for a failure.
    pub sense: Option<Sense>,
}

impl Response {
    /// Returns a response without data or sense.
    pub fn status(status: Status) -> Self {
        Self { status, data: Vec::new(), sense: None }
    }
    /// Returns a GOOD response with the given chunks of data.
    pub fn pieces(data: Vec<Bytes>) -> Self {
        Self { status: Status::Good, data, sense: None }
    }
    /// Returns a GOOD response with `data`, truncated to the initiator's `allocation` length.
    pub fn data(mut data: Vec<u8>, allocation: usize) -> Self {
        data.truncate(allocation);
        Self::pieces(vec![Bytes::from(data)])
    }
    /// Returns a CHECK CONDITION response.
    pub fn check(sense: Sense) -> Self {
        Self { status: Status::CheckCondition, data: Vec::new(), sense: Some(sense) }
    }
    /// Returns the total length of the data.
    pub fn data_bytes(&self) -> usize {
        self.data.iter().map(Bytes::len).sum()
    }
}

/// The action that a command needs next from the transport.
#[derive(Debug)]
pub enum Step {
    /// Send this response. The command is complete.
    Respond(Response),
    /// Receive data from the initiator, then call [`DataTask::data`].
    NeedData {
        /// The transfer length according to the CDB.
        bytes: u32,
        task: DataTask,
    },
    /// Submit a request to the volume, then call [`RunningTask::completed`].
    Submit { request: BlockRequest, task: RunningTask },
    /// Read or change the volume's reservations, then call [`RunningTask::completed`].
    Reservations { request: ReservationRequest, task: RunningTask },
}

impl Step {
    /// Completes the command with CHECK CONDITION.
    pub fn check(sense: Sense) -> Step {
        Step::Respond(Response::check(sense))
    }
    /// Completes the command with `data`, truncated to the initiator's `allocation` length.
    pub fn data(data: Vec<u8>, allocation: usize) -> Step {
        Step::Respond(Response::data(data, allocation))
    }
    /// Completes the command with GOOD and no data.
    pub fn good() -> Step {
        Step::status(Status::Good)
    }
    /// Completes the command with `status` alone.
    pub fn status(status: Status) -> Step {
        Step::Respond(Response::status(status))
    }
}

/// The next step, or the sense that fails the command. This lets handlers use `?`.
pub type StepResult = Result<Step, Sense>;
