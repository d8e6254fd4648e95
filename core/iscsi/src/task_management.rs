//! Task management: aborts and resets. An aborted command gets no response, and the result of its request is
//! discarded.
//!
//! After a write is aborted, the initiator may write the same blocks again, possibly over another path. The
//! abort is therefore confirmed only when the volume has answered the write. By then the write has either
//! finished or can never take effect (docs/design/clients.md#abandoned-sessions). An abort does not wait for reads.
//!
//! A reset is confirmed only when the volume has answered all earlier requests. If resets appeared to succeed
//! during an outage, the initiator would repeat them and then fail its commands (Linux after five attempts).
//! An initiator whose abort or reset gets no response instead logs in again, for as long as necessary
//! (docs/design/clients.md#aborts-and-resets).
//!
//! A reset ends RESERVE (6), and gives the volume's initiators on all gateways a unit attention. Their commands run
//! to completion, because aborting them would use up their retries during an outage. A cold reset also closes all
//! sessions of the volume.
//!
//! Source: RFC 7143 11.5, 11.6; SAM-5 7.

use crate::{
    full_feature::{FullFeature, RejectReason},
    params::SessionKind,
    pdu::{Header, Pdu, response},
    sequence::QUEUE_DEPTH,
};
use alloc::vec::Vec;
use core::ops::RangeInclusive;
use holdfast_scsi::Lun;
use holdfast_types::{CloseReason, Exports, ReservationChange, SessionOutput};

//= RFC 7143 11.5.1
const ABORT_TASK: u8 = 1;
const ABORT_TASK_SET: u8 = 2;
const CLEAR_TASK_SET: u8 = 4;
const LOGICAL_UNIT_RESET: u8 = 5;
const TARGET_WARM_RESET: u8 = 6;
const TARGET_COLD_RESET: u8 = 7;
const TASK_REASSIGN: u8 = 8;
/// Maximum number of pending task management requests. Beyond it, the oldest is dropped without a response.
const MAX_PENDING_MANAGEMENT: usize = 2 * QUEUE_DEPTH as usize;
/// Maximum number of resets that are on their way to the other gateways. Further ones are rejected.
const MAX_RESETS: usize = 16;

/// An abort, reset or logout whose response is delayed until the volume requests with tags in `requests`
/// have completed.
#[derive(Debug)]
pub(crate) struct PendingManagement {
    requests: RangeInclusive<u64>,
    /// True if the response waits for reads as well as writes. Resets do, and aborts do not.
    reads: bool,
    response: Header,
}

//= RFC 7143 11.6.1
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Complete = 0,
    NoSuchTask = 1,
    NoSuchUnit = 2,
    ReassignNotSupported = 4,
    NotSupported = 5,
    Rejected = 255,
}

impl FullFeature {
    pub(crate) fn task_management(&mut self, pdu: &Pdu, exports: &Exports, out: &mut Vec<SessionOutput>) {
        if self.kind == SessionKind::Discovery {
            return self.reject(&pdu.header, RejectReason::NotSupported, out);
        }
        let (outcome, requests) = self.manage(&pdu.header, out);
        self.tasks.report_aborts(out);
        self.open_window();
        let mut header = Header::new(response::TASK_MANAGEMENT);
        header.0[2] = outcome as u8;
        header.set_u32(16, pdu.header.task_tag());
        if outcome == Outcome::Complete {
            let reads = matches!(
                pdu.header.flags() & 0x7f,
                LOGICAL_UNIT_RESET | TARGET_WARM_RESET | TARGET_COLD_RESET
            );
            self.answer_after(header, requests, reads, out);
        } else {
            self.send_response(header, out);
        }
        self.start_queued(exports, out);
    }

    /// Sends `response` as soon as `requests` have completed.
    pub(crate) fn answer_after(
        &mut self,
        response: Header,
        requests: RangeInclusive<u64>,
        reads: bool,
        out: &mut Vec<SessionOutput>,
    ) {
        self.pending_management.push(PendingManagement { requests, reads, response });
        if self.pending_management.len() > MAX_PENDING_MANAGEMENT {
            self.pending_management.remove(0);
        }
        self.complete_pending_management(out);
    }

    pub(crate) fn send_response(&mut self, mut header: Header, out: &mut Vec<SessionOutput>) {
        self.sequence.stamp(&mut header);
        self.send(header, Vec::new(), out);
    }

    /// Responds to each pending abort or reset that no longer has volume requests to wait for.
    pub(crate) fn complete_pending_management(&mut self, out: &mut Vec<SessionOutput>) {
        let tasks = &self.tasks;
        let done = self.pending_management.extract_if(.., |m| !tasks.any_in_flight(&m.requests, m.reads));
        for managed in done.collect::<Vec<_>>() {
            self.send_response(managed.response, out);
        }
    }

    /// Executes a task management function. Returns its outcome and the volume requests that must complete
    /// before the response is sent.
    ///
    /// The requests are given as a range of their numbers.
    fn manage(&mut self, header: &Header, out: &mut Vec<SessionOutput>) -> (Outcome, RangeInclusive<u64>) {
        const NO_REQUESTS: RangeInclusive<u64> = 0..=0;

        let function = header.flags() & 0x7f;
        let addresses_unit = matches!(function, ABORT_TASK_SET | CLEAR_TASK_SET | LOGICAL_UNIT_RESET);
        if addresses_unit && Lun::from_bytes(header.lun()) != Lun::Zero {
            return (Outcome::NoSuchUnit, NO_REQUESTS);
        }

        let outcome = match function {
            //= RFC 7143 11.5.5
            ABORT_TASK => {
                let task = header.transfer_tag();
                let was_in_table = self.tasks.remove(task).is_some();
                return match self.tasks.aborted_request(task) {
                    // The aborted command still has a volume request in flight, which the response may have
                    // to wait for. This also applies if the initiator repeats the abort.
                    Some(request) => (Outcome::Complete, request..=request),
                    None if was_in_table => (Outcome::Complete, NO_REQUESTS),
                    // Report an unknown command as nonexistent. On a single ordered connection it cannot
                    // arrive later: it has either completed or was never sent.
                    None => (Outcome::NoSuchTask, NO_REQUESTS),
                };
            }
            ABORT_TASK_SET | CLEAR_TASK_SET => {
                self.tasks.drain();
                Outcome::Complete
            }
            LOGICAL_UNIT_RESET | TARGET_WARM_RESET | TARGET_COLD_RESET => {
                self.reset(function == TARGET_COLD_RESET, out)
            }
            TASK_REASSIGN => Outcome::ReassignNotSupported,
            _ => Outcome::NotSupported,
        };

        let all_requests_so_far = 0..=self.tasks.last_request();
        (outcome, all_requests_so_far)
    }

    fn reset(&mut self, cold: bool, out: &mut Vec<SessionOutput>) -> Outcome {
        if self.tasks.management_requests() >= MAX_RESETS {
            return Outcome::Rejected;
        }
        self.tasks.drain();
        self.tasks.report_aborts(out);
        self.raise_reset();
        self.closing = cold.then_some(CloseReason::ColdReset);
        self.submit_change(ReservationChange::Reset { cold }, out);
        Outcome::Complete
    }
}
