//! Receives data from the initiator: immediate, unsolicited, and solicited by R2T. The data stays in the
//! chunks it arrived in, without copying.
//!
//! Source: RFC 7143 4.2.5, 11.7, 11.8.

use crate::{
    command::{CommandInfo, State, Task},
    full_feature::FullFeature,
    pdu::{Header, NO_TAG, Pdu, response},
};
use alloc::{collections::VecDeque, vec::Vec};
use bytes::Bytes;
use holdfast_scsi::{DataTask, Response, Sense, SenseCode, SenseKey};
use holdfast_types::{Exports, SessionOutput};

/// The data requested by one R2T.
#[derive(Debug)]
struct Burst {
    transfer_tag: u32,
    end: u32,
    next_sn: u32,
}

/// A command that is receiving its data.
#[derive(Debug)]
pub(crate) struct Receiving {
    task: DataTask,
    /// The transfer length according to the CDB.
    cdb_bytes: u32,
    /// Number of bytes to collect: `cdb_bytes`, limited to the length that the initiator announced.
    wanted: u32,
    pieces: Vec<Bytes>,
    /// Number of bytes received, including any excess.
    received: u32,
    /// The DataSN of the next unsolicited PDU, or `None` if no more will follow.
    unsolicited: Option<u32>,
    /// True once R2Ts may be sent.
    soliciting: bool,
    /// The offset up to which R2Ts have requested data.
    solicited: u32,
    bursts: VecDeque<Burst>,
}

/// The sense for an amount of data that was not negotiated or requested.
const WRONG_AMOUNT: Sense = Sense::new(SenseKey::AbortedCommand, SenseCode::INCORRECT_AMOUNT_OF_DATA);
//= RFC 7143 7.9
/// The sense for out-of-order data, which implies that a PDU was lost.
const OUT_OF_ORDER: Sense = Sense::new(SenseKey::AbortedCommand, SenseCode::PROTOCOL_SERVICE_CRC_ERROR);

impl Receiving {
    pub(crate) fn new(task: DataTask, about: CommandInfo, asked: u32, final_data: bool) -> Self {
        Self {
            task,
            cdb_bytes: asked,
            wanted: if about.writes { asked.min(about.expected) } else { 0 },
            pieces: Vec::new(),
            received: 0,
            unsolicited: if final_data { None } else { Some(0) },
            soliciting: false,
            solicited: 0,
            bursts: VecDeque::new(),
        }
    }
    pub(crate) fn is_soliciting(&self) -> bool {
        self.soliciting
    }
    /// Allows R2Ts to be sent.
    pub(crate) fn solicit(&mut self) {
        self.soliciting = true;
        self.solicited = self.received;
    }
    /// Returns the number of bytes still to be received.
    pub(crate) fn missing(&self) -> u32 {
        self.wanted.saturating_sub(self.received)
    }
    /// Stores received data and discards any excess. Returns the number of bytes stored.
    fn store(&mut self, data: Vec<Bytes>) -> usize {
        let mut kept = 0;
        for mut piece in data {
            let len = piece.len();
            piece.truncate(self.missing() as usize);
            self.received += len as u32;
            kept += piece.len();
            if !piece.is_empty() {
                self.pieces.push(piece);
            }
        }
        kept
    }

    /// Validates a Data-Out PDU and stores its data. Returns the number of bytes that the caller must add to
    /// the session's in-flight total.
    fn data_out(&mut self, pdu: Pdu, most_unsolicited: u32) -> Result<usize, Sense> {
        let data_sn = pdu.header.u32(36);
        let offset = pdu.header.u32(40);
        let len = pdu.header.data_bytes() as u32;
        let last = pdu.header.is_final();
        if offset != self.received {
            return Err(OUT_OF_ORDER);
        }

        let end = self.received + len;

        // Data without a transfer tag is unsolicited: the initiator sent it without being asked.
        if pdu.header.transfer_tag() == NO_TAG {
            match &mut self.unsolicited {
                Some(next) if *next == data_sn => *next += 1,
                Some(_) => return Err(OUT_OF_ORDER),
                None => {
                    return Err(Sense::new(SenseKey::AbortedCommand, SenseCode::UNEXPECTED_UNSOLICITED_DATA));
                }
            }

            if end > most_unsolicited {
                return Err(WRONG_AMOUNT);
            }

            if last {
                self.unsolicited = None;
            }
            return Ok(self.store(pdu.data));
        }

        // Solicited data must continue the oldest burst, which is a range that the target requested with an R2T PDU.
        let Some(burst) = self.bursts.front_mut() else { return Err(OUT_OF_ORDER) };
        if burst.transfer_tag != pdu.header.transfer_tag() || burst.next_sn != data_sn {
            return Err(OUT_OF_ORDER);
        }
        burst.next_sn += 1;

        //= RFC 7143 11.7.1
        if end > burst.end || last != (end == burst.end) {
            return Err(WRONG_AMOUNT);
        }

        if last {
            self.bursts.pop_front();
        }

        // Return 0 bytes to reserve: memory for solicited data was reserved before the R2Ts were sent.
        self.store(pdu.data);
        Ok(0)
    }
}

impl FullFeature {
    /// Starts collecting a command's data, beginning with any immediate data.
    pub(crate) fn receive(
        &mut self,
        tag: u32,
        mut about: CommandInfo,
        mut receiving: Receiving,
        immediate: Vec<Bytes>,
        exports: &Exports,
        out: &mut Vec<SessionOutput>,
    ) {
        about.wanted = receiving.cdb_bytes;
        let kept = receiving.store(immediate);
        let mut task = Task { about, state: State::Receiving(receiving), reserved: 0 };
        self.tasks.reserve(&mut task, kept);
        self.tasks.table.insert(tag, task);
        self.continue_receiving(tag, exports, out);
    }

    /// Handles a Data-Out PDU. A PDU with an unknown task tag is dropped, because it was in transit when its
    /// command ended.
    pub(crate) fn data_out(&mut self, pdu: Pdu, exports: &Exports, out: &mut Vec<SessionOutput>) {
        let tag = pdu.header.task_tag();
        let Some(mut task) = self.tasks.table.remove(&tag) else { return };
        let most_unsolicited = task.about.expected.min(self.params.first_burst);
        let result = match &mut task.state {
            State::Receiving(receiving) => receiving.data_out(pdu, most_unsolicited),
            State::Ready { .. } | State::Running { .. } => Ok(0),
        };
        if let Ok(kept) = result {
            self.tasks.reserve(&mut task, kept);
        }
        let receives = matches!(task.state, State::Receiving(_));
        self.tasks.table.insert(tag, task);
        match result {
            Err(sense) => self.fail_receiving(tag, sense, exports, out),
            Ok(_) if receives => self.continue_receiving(tag, exports, out),
            Ok(_) => {}
        }
        self.start_queued(exports, out);
    }

    /// Fails a command that received invalid data.
    pub(crate) fn fail_receiving(
        &mut self,
        tag: u32,
        sense: Sense,
        exports: &Exports,
        out: &mut Vec<SessionOutput>,
    ) {
        if matches!(self.tasks.table.get(&tag), Some(Task { state: State::Receiving(_), .. }))
            && let Some(about) = self.tasks.remove(tag)
        {
            self.respond(tag, about, Response::check(sense), out);
            self.start_queued(exports, out);
        }
    }

    /// Advances a command that is receiving data: passes the complete data on, requests more, or waits.
    pub(crate) fn continue_receiving(&mut self, tag: u32, exports: &Exports, out: &mut Vec<SessionOutput>) {
        let Some(Task { mut about, state: State::Receiving(mut receiving), reserved }) =
            self.tasks.table.remove(&tag)
        else {
            return;
        };
        if receiving.unsolicited.is_none() && receiving.missing() == 0 {
            if receiving.soliciting {
                self.tasks.soliciting -= 1;
            }
            let step = receiving.task.data(receiving.pieces);
            return self.step(tag, about, reserved, step, exports, out);
        }
        if receiving.soliciting {
            self.send_r2ts(tag, &mut about, &mut receiving, out);
        } else if receiving.unsolicited.is_none() {
            self.tasks.wait(tag);
        }
        self.tasks.table.insert(tag, Task { about, state: State::Receiving(receiving), reserved });
    }

    //= RFC 7143 11.8
    fn send_r2ts(
        &mut self,
        tag: u32,
        about: &mut CommandInfo,
        receiving: &mut Receiving,
        out: &mut Vec<SessionOutput>,
    ) {
        while receiving.solicited < receiving.wanted && receiving.bursts.len() < self.params.max_r2ts as usize
        {
            let len = (receiving.wanted - receiving.solicited).min(self.params.max_burst);
            self.tasks.next_transfer_tag = (self.tasks.next_transfer_tag + 1) % NO_TAG;
            let transfer_tag = self.tasks.next_transfer_tag;
            let mut header = Header::new(response::R2T);
            header.set(8, &about.lun);
            header.set_u32(16, tag);
            header.set_u32(20, transfer_tag);
            self.sequence.stamp_unnumbered(&mut header);
            header.set_u32(36, about.r2ts);
            header.set_u32(40, receiving.solicited);
            header.set_u32(44, len);
            self.send(header, Vec::new(), out);
            about.r2ts += 1;
            receiving.solicited += len;
            receiving.bursts.push_back(Burst { transfer_tag, end: receiving.solicited, next_sn: 0 });
        }
    }
}
