//! NOP-Out and NOP-In: the pings with which each side checks that the other is alive.
//!
//! Source: RFC 7143 11.18, 11.19.

use crate::{
    full_feature::FullFeature,
    pdu::{Header, NO_TAG, Pdu, response},
    session::PING_AFTER,
};
use alloc::vec::Vec;
use bytes::Bytes;
use holdfast_types::{SessionOutput, Time};

/// The transfer tag of all pings from the target. Replies do not need to be distinguished.
const PING_TAG: u32 = 1;

impl FullFeature {
    /// Replies to a ping and echoes its data. Ignores a NOP-Out without a task tag, which is a reply to the
    /// target's own ping.
    pub(crate) fn nop_out(&mut self, pdu: Pdu, out: &mut Vec<SessionOutput>) {
        if pdu.header.task_tag() == NO_TAG {
            return;
        }
        let mut header = Header::new(response::NOP_IN);
        header.set(8, &pdu.header.lun());
        header.set(16, &pdu.header.0[16..20]);
        header.set_u32(20, NO_TAG);
        self.sequence.stamp(&mut header);
        let mut data: Vec<Bytes> = Vec::new();
        let mut room = self.params.max_send_bytes as usize;
        for piece in pdu.data {
            let len = piece.len().min(room);
            room -= len;
            data.push(piece.slice(..len));
        }
        self.send(header, data, out);
    }

    /// Returns the time of the next ping, or `None` while a ping is outstanding.
    pub(crate) fn ping_at(&self) -> Option<Time> {
        (!self.ping_outstanding).then_some(self.last_received + PING_AFTER)
    }

    /// Sends one ping once the initiator has been silent for `PING_AFTER`.
    pub(crate) fn ping_when_due(&mut self, now: Time, out: &mut Vec<SessionOutput>) {
        if self.ping_at().is_none_or(|due| now < due) {
            return;
        }
        self.ping_outstanding = true;
        self.ping(out);
    }

    /// Sends a NOP-In that requests a reply.
    pub(crate) fn ping(&mut self, out: &mut Vec<SessionOutput>) {
        let mut header = Header::new(response::NOP_IN);
        header.set_u32(16, NO_TAG);
        header.set_u32(20, PING_TAG);
        self.sequence.stamp_unnumbered(&mut header);
        self.send(header, Vec::new(), out);
    }
}
