//! Tracks SCSI commands from arrival to response.
//!
//! ```text
//! (arrived) --> Receiving --> Ready --> Running --> (responded)
//!      \______________________^  \________^ |
//!                                          \_/ next step
//! ```
//!
//! At most [`MAX_IN_FLIGHT_BYTES`] of data are solicited or being processed at a time. Further commands queue
//! in arrival order. To guarantee progress, the first queued command starts regardless of its size when
//! nothing is in flight.
//!
//! All task attributes are treated as SIMPLE (SAM-5 8.6).
//!
//! Source: RFC 7143 11.3, SAM-5 5.

use crate::{
    data_out::Receiving,
    full_feature::{FullFeature, RejectReason},
    params::SessionKind,
    pdu::{FINAL, Pdu},
    sequence::QUEUE_DEPTH,
    session::MAX_IN_FLIGHT_BYTES,
};
use alloc::{
    collections::{BTreeMap, VecDeque},
    vec::Vec,
};
use bytes::Bytes;
use core::ops::RangeInclusive;
use holdfast_scsi::{Access, Cdb, Lun, Response, RunningTask, Sense, SenseCode, SenseKey, Step, execute};
use holdfast_types::{
    BlockRequest, BlockResult, Exports, ReservationChange, ReservationRequest, SessionOutput,
};

/// Number of immediate commands allowed in addition to the command window.
const IMMEDIATE_COMMANDS: usize = 16;
/// Minimum number of bytes that a request counts against `MAX_IN_FLIGHT_BYTES`. This also bounds the number
/// of requests without data.
const MIN_REQUEST_COST: usize = 4096;
const READ: u8 = 0x40;
const WRITE: u8 = 0x20;

/// The details of a command that are needed to build its response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommandInfo {
    pub(crate) lun: [u8; 8],
    pub(crate) reads: bool,
    pub(crate) writes: bool,
    /// The initiator's Expected Data Transfer Length in bytes.
    pub(crate) expected: u32,
    /// Number of bytes that the CDB requires from the initiator.
    pub(crate) wanted: u32,
    /// Number of R2Ts sent.
    pub(crate) r2ts: u32,
}

/// The content of a request to the volume.
#[derive(Debug)]
pub(crate) enum Work {
    Block(BlockRequest),
    Reservations(ReservationRequest),
}

#[derive(Debug)]
pub(crate) enum State {
    /// Waiting for data from the initiator.
    Receiving(Receiving),
    /// Waiting until the request fits within [`MAX_IN_FLIGHT_BYTES`].
    Ready { request: Work, task: RunningTask },
    /// Waiting for the volume.
    Running { tag: u64, task: RunningTask },
}

#[derive(Debug)]
pub(crate) struct Task {
    pub(crate) about: CommandInfo,
    pub(crate) state: State,
    /// This task's share of `Tasks::in_flight`, in bytes.
    pub(crate) reserved: usize,
}

/// A request that was submitted to the volume and has not completed.
#[derive(Debug)]
struct Request {
    /// The tag of the request's command, or `None` for the request of a reset or a logout.
    task_tag: Option<u32>,
    /// True if the initiator has aborted the request's command.
    aborted: bool,
    /// True for a block request that has not been abandoned yet.
    abandonable: bool,
    writes: bool,
    bytes: usize,
}

/// All commands of a session, by initiator task tag.
#[derive(Debug, Default)]
pub(crate) struct Tasks {
    pub(crate) table: BTreeMap<u32, Task>,
    /// Task tags of the commands that are waiting until they fit within [`MAX_IN_FLIGHT_BYTES`].
    waiting: VecDeque<u32>,
    requests: BTreeMap<u64, Request>,
    /// Tags of in-flight requests whose command was aborted. The volume has not been told of these aborts
    /// yet.
    aborted: Vec<u64>,
    last_tag: u64,
    /// Number of commands that are receiving solicited data.
    pub(crate) soliciting: usize,
    pub(crate) next_transfer_tag: u32,
    in_flight: usize,
    /// True while the initiator is not reading its responses. Commands are held back, so that no more output
    /// accumulates.
    pub(crate) output_blocked: bool,
}

impl Tasks {
    pub(crate) fn len(&self) -> usize {
        self.table.len()
    }
    pub(crate) fn held_bytes(&self) -> usize {
        self.in_flight
    }
    /// Charges `bytes` to `task` and to the in-flight total.
    pub(crate) fn reserve(&mut self, task: &mut Task, bytes: usize) {
        task.reserved += bytes;
        self.in_flight += bytes;
    }
    fn release(&mut self, bytes: usize) {
        assert!(bytes <= self.in_flight, "released more than was reserved");
        self.in_flight -= bytes;
    }
    /// Returns true if another `bytes` bytes may be put in flight.
    fn admits(&self, bytes: usize) -> bool {
        let idle = self.requests.is_empty() && self.soliciting == 0;
        !self.output_blocked && (idle || self.in_flight + bytes <= MAX_IN_FLIGHT_BYTES)
    }
    /// Returns the tag of the most recently submitted request.
    pub(crate) fn last_request(&self) -> u64 {
        self.last_tag
    }
    /// Returns true if any of `requests` is still in flight. Requests that do not write count only if `reads`
    /// is true.
    pub(crate) fn any_in_flight(&self, requests: &RangeInclusive<u64>, reads: bool) -> bool {
        self.requests.range(requests.clone()).any(|(_, request)| reads || request.writes)
    }
    /// Returns the latest in-flight request of an aborted command with `task_tag`.
    pub(crate) fn aborted_request(&self, task_tag: u32) -> Option<u64> {
        let mut latest = self.requests.iter().rev();
        latest.find(|(_, request)| request.aborted && request.task_tag == Some(task_tag)).map(|(tag, _)| *tag)
    }
    pub(crate) fn wait(&mut self, tag: u32) {
        self.waiting.push_back(tag);
    }

    //= SAM-5 7.2
    /// Removes a command without responding to it. If its request is in flight, the result will be discarded.
    pub(crate) fn remove(&mut self, tag: u32) -> Option<CommandInfo> {
        let task = self.table.remove(&tag)?;
        self.waiting.retain(|waiting| *waiting != tag);
        self.release(task.reserved);
        match task.state {
            State::Running { tag, .. } => {
                if let Some(request) = self.requests.get_mut(&tag) {
                    request.aborted = true;
                }
                self.abandon(tag);
            }
            State::Receiving(receiving) if receiving.is_soliciting() => self.soliciting -= 1,
            State::Receiving(_) | State::Ready { .. } => {}
        }
        Some(task.about)
    }

    /// Removes all commands without responding to them.
    pub(crate) fn drain(&mut self) -> Vec<(u32, CommandInfo)> {
        let tags: Vec<u32> = self.table.keys().copied().collect();
        tags.into_iter().filter_map(|tag| Some((tag, self.remove(tag)?))).collect()
    }

    /// Aborts the commands for PREEMPT AND ABORT. Removes and returns those that have no request in flight. A
    /// reservation request in flight keeps its result, because it may be the cause of the abort.
    pub(crate) fn preempt(&mut self) -> Vec<(u32, CommandInfo)> {
        let mut removed = Vec::new();
        for task_tag in Vec::from_iter(self.table.keys().copied()) {
            let State::Running { tag, .. } = self.table[&task_tag].state else {
                removed.extend(self.remove(task_tag).map(|about| (task_tag, about)));
                continue;
            };
            if self.abandon(tag)
                && let Some(task) = self.table.get_mut(&task_tag)
            {
                task.state = State::Running { tag, task: RunningTask::Aborted };
            }
        }
        removed
    }

    /// Abandons a request. Returns false if it is not a block request, or was already abandoned.
    fn abandon(&mut self, tag: u64) -> bool {
        let abandons =
            self.requests.get_mut(&tag).is_some_and(|request| core::mem::take(&mut request.abandonable));
        if abandons {
            self.aborted.push(tag);
        }
        abandons
    }

    /// Tells the volume which requests have been abandoned.
    pub(crate) fn report_aborts(&mut self, out: &mut Vec<SessionOutput>) {
        out.extend(self.aborted.drain(..).map(|tag| SessionOutput::Abandon { tag }));
    }

    /// Returns the number of requests in flight that belong to no command.
    pub(crate) fn management_requests(&self) -> usize {
        self.requests.values().filter(|request| request.task_tag.is_none()).count()
    }
}

fn writes(request: &Work) -> bool {
    match request {
        Work::Block(request) => Access::of_request(request) == Access::Write,
        Work::Reservations(request) => *request != ReservationRequest::Refresh,
    }
}

/// Returns the number of bytes that a request counts against the in-flight limit.
fn cost(request: &Work) -> usize {
    // Charge a reservation request for the longest response to PERSISTENT RESERVE IN, whose length field has 16 bits.
    let Work::Block(request) = request else { return usize::from(u16::MAX) };
    let bytes = match request {
        BlockRequest::Read { len, .. } => *len as usize,
        BlockRequest::Write { data, .. } => data.iter().map(Bytes::len).sum(),
        BlockRequest::CompareAndWrite { compare, data, .. } => compare.len() + data.len(),
        BlockRequest::Zero { .. } | BlockRequest::Flush | BlockRequest::Status { .. } => 0,
    };
    bytes.max(MIN_REQUEST_COST)
}

impl FullFeature {
    /// Handles a SCSI Command PDU.
    ///
    /// Rejects it if the session cannot accept another command. Otherwise decodes its command descriptor block (CDB), and
    /// then receives the command's data or runs it.
    pub(crate) fn command(&mut self, pdu: Pdu, exports: &Exports, out: &mut Vec<SessionOutput>) {
        let tag = pdu.header.task_tag();
        if self.kind == SessionKind::Discovery {
            return self.reject(&pdu.header, RejectReason::NotSupported, out);
        }
        if self.tasks.table.contains_key(&tag) {
            return self.reject(&pdu.header, RejectReason::TaskInProgress, out);
        }
        if self.tasks.len() >= QUEUE_DEPTH as usize + IMMEDIATE_COMMANDS {
            return self.reject(&pdu.header, RejectReason::TooManyImmediate, out);
        }

        // Bytes 20 to 23 of the header hold the expected transfer length, and bytes 32 to 47 the CDB.
        let flags = pdu.header.flags();
        let about = CommandInfo {
            lun: pdu.header.lun(),
            reads: flags & READ != 0,
            writes: flags & WRITE != 0,
            expected: pdu.header.u32(20),
            wanted: 0,
            r2ts: 0,
        };
        if let Err(sense) = self.unsolicited_data_is_agreed(&pdu, about) {
            return self.respond(tag, about, Response::check(sense), out);
        }

        let mut bytes = [0; 16];
        bytes.copy_from_slice(&pdu.header.0[32..48]);
        let unit = self.target.as_mut().and_then(|target| FullFeature::unit(target, exports));
        let step = match unit {
            Some((unit, attentions)) => execute(&Cdb(bytes), Lun::from_bytes(about.lun), unit, attentions),
            None => Step::check(Sense::illegal(SenseCode::LOGICAL_UNIT_NOT_SUPPORTED)),
        };

        let final_data = flags & FINAL != 0;
        match step {
            Step::NeedData { bytes, task } => match task.check_transfer_length(about.expected) {
                Ok(()) => {
                    let receiving = Receiving::new(task, about, bytes, final_data);
                    self.receive(tag, about, receiving, pdu.data, exports, out);
                }
                Err(sense) => self.respond(tag, about, Response::check(sense), out),
            },
            step => {
                let reserved_bytes = 0;
                self.step(tag, about, reserved_bytes, step, exports, out);
            }
        }

        self.start_queued(exports, out);
    }

    //= RFC 7143 13.10, 13.11, 13.14
    fn unsolicited_data_is_agreed(&self, pdu: &Pdu, about: CommandInfo) -> Result<(), Sense> {
        let immediate = pdu.header.data_bytes();
        let follows = about.writes && !pdu.header.is_final();
        let unexpected =
            (immediate > 0 && !self.params.immediate_data) || (follows && self.params.initial_r2t);
        if unexpected {
            return Err(Sense::new(SenseKey::AbortedCommand, SenseCode::UNEXPECTED_UNSOLICITED_DATA));
        }
        let most = if about.writes { about.expected.min(self.params.first_burst) } else { 0 };
        if immediate > most as usize {
            return Err(Sense::new(SenseKey::AbortedCommand, SenseCode::INCORRECT_AMOUNT_OF_DATA));
        }
        Ok(())
    }

    /// Executes the next step of a command. `reserved` is the number of bytes that the command already counts
    /// against the in-flight limit.
    pub(crate) fn step(
        &mut self,
        tag: u32,
        about: CommandInfo,
        reserved: usize,
        step: Step,
        exports: &Exports,
        out: &mut Vec<SessionOutput>,
    ) {
        match step {
            Step::Respond(response) => {
                self.tasks.release(reserved);
                self.respond(tag, about, response, out);
            }
            Step::NeedData { bytes, task } => {
                self.tasks.release(reserved);
                let receiving = Receiving::new(task, about, bytes, true);
                self.receive(tag, about, receiving, Vec::new(), exports, out);
            }
            Step::Submit { request, task } => {
                self.enqueue(tag, about, reserved, Work::Block(request), task, out)
            }
            Step::Reservations { request, task } => {
                self.enqueue(tag, about, reserved, Work::Reservations(request), task, out)
            }
        }
    }

    /// Submits a command's request, or queues it until it fits within the in-flight limit.
    fn enqueue(
        &mut self,
        tag: u32,
        about: CommandInfo,
        reserved: usize,
        request: Work,
        task: RunningTask,
        out: &mut Vec<SessionOutput>,
    ) {
        let more = cost(&request).saturating_sub(reserved);
        let mut entry = Task { about, state: State::Ready { request, task }, reserved };
        // A command that has already reserved memory bypasses the in-flight limit, because making it
        // wait would free nothing.
        let admitted = reserved > 0 || self.tasks.admits(more);
        if admitted {
            self.tasks.reserve(&mut entry, more);
        }
        self.tasks.table.insert(tag, entry);
        if admitted {
            self.submit(tag, out);
        } else {
            self.tasks.wait(tag);
        }
    }

    /// Submits a ready task's request to the volume.
    fn submit(&mut self, tag: u32, out: &mut Vec<SessionOutput>) {
        let Some(Task { about, state: State::Ready { request, task }, reserved }) =
            self.tasks.table.remove(&tag)
        else {
            return;
        };
        let Some(sent) = self.send_request(Some(tag), request, reserved, out) else { return };
        let state = State::Running { tag: sent, task };
        self.tasks.table.insert(tag, Task { about, state, reserved: 0 });
    }

    /// Submits the change of reservations that a reset or a logout causes.
    pub(crate) fn submit_change(&mut self, change: ReservationChange, out: &mut Vec<SessionOutput>) {
        self.send_request(None, Work::Reservations(ReservationRequest::Change(change)), 0, out);
    }

    /// Sends a request to the volume. Returns the request's tag, or `None` in a discovery session.
    fn send_request(
        &mut self,
        task_tag: Option<u32>,
        work: Work,
        bytes: usize,
        out: &mut Vec<SessionOutput>,
    ) -> Option<u64> {
        let target = self.target.as_ref()?;
        self.tasks.last_tag += 1;
        let tag = self.tasks.last_tag;
        let volume = target.volume;
        let abandonable = matches!(work, Work::Block(_));
        self.tasks
            .requests
            .insert(tag, Request { task_tag, aborted: false, abandonable, writes: writes(&work), bytes });
        out.push(match work {
            Work::Block(request) => SessionOutput::Submit { tag, volume, request },
            Work::Reservations(request) => SessionOutput::Reservations { tag, volume, request },
        });
        Some(tag)
    }

    /// Starts queued commands while there is capacity.
    ///
    /// A queued command either is ready for the volume, or must first solicit its write data from the initiator. Both need
    /// a reservation of memory.
    pub(crate) fn start_queued(&mut self, exports: &Exports, out: &mut Vec<SessionOutput>) {
        while let Some(&tag) = self.tasks.waiting.front() {
            // Take the task out of the table while it is changed. Skip it if it has been removed meanwhile.
            let Some(mut task) = self.tasks.table.remove(&tag) else {
                self.tasks.waiting.pop_front();
                continue;
            };

            let extra_bytes = match &task.state {
                State::Ready { request, .. } => cost(request).saturating_sub(task.reserved),
                State::Receiving(receiving) => receiving.missing() as usize,
                State::Running { .. } => 0,
            };
            if !self.tasks.admits(extra_bytes) {
                self.tasks.table.insert(tag, task);
                return;
            }

            self.tasks.waiting.pop_front();
            self.tasks.reserve(&mut task, extra_bytes);

            let solicits = match &mut task.state {
                State::Receiving(receiving) => {
                    receiving.solicit();
                    self.tasks.soliciting += 1;
                    true
                }
                State::Ready { .. } | State::Running { .. } => false,
            };
            self.tasks.table.insert(tag, task);

            if solicits {
                self.continue_receiving(tag, exports, out);
            } else {
                self.submit(tag, out);
            }
        }
    }

    /// Handles the result of a volume request.
    pub(crate) fn completed(
        &mut self,
        request_tag: u64,
        result: BlockResult,
        exports: &Exports,
        out: &mut Vec<SessionOutput>,
    ) {
        let Some(request) = self.tasks.requests.remove(&request_tag) else { return };
        let Some(target) = &self.target else { return };
        let tag = request.task_tag.filter(|_| !request.aborted);
        match tag.and_then(|tag| self.tasks.table.remove_entry(&tag)) {
            Some((tag, Task { about, state: State::Running { task, .. }, .. })) => {
                let step = task.completed(result, &target.reservations);
                // Pass the memory reserved for this request (`request.bytes`) on to the command's next step.
                // The final step releases it.
                self.step(tag, about, request.bytes, step, exports, out);
            }
            _ => self.tasks.release(request.bytes),
        }
        self.complete_pending_management(out);
        self.open_window();
        self.start_queued(exports, out);
    }
}
