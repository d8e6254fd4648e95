//! Sends data and status to the initiator. A successful command that returns data carries its status in the
//! last Data-In PDU. All other commands get a separate SCSI Response.
//!
//! Source: RFC 7143 11.4, 11.7.

use crate::{
    command::CommandInfo,
    full_feature::FullFeature,
    pdu::{FINAL, Header, NO_TAG, response},
};
use alloc::{vec, vec::Vec};
use bytes::{Buf, Bytes};
use holdfast_scsi::{Response, Status};
use holdfast_types::SessionOutput;

const STATUS: u8 = 0x01;
const UNDERFLOW: u8 = 0x02;
const OVERFLOW: u8 = 0x04;

//= RFC 7143 11.4.5
/// Returns the overflow or underflow flag and the residual count.
fn residual(about: CommandInfo, response: &Response) -> (u8, u32) {
    let moved = if about.writes { u64::from(about.wanted) } else { response.data_bytes() as u64 };
    let expected = u64::from(about.expected);
    let flag = match moved.cmp(&expected) {
        core::cmp::Ordering::Less => UNDERFLOW,
        core::cmp::Ordering::Equal => 0,
        core::cmp::Ordering::Greater => OVERFLOW,
    };
    (flag, u32::try_from(moved.abs_diff(expected)).unwrap_or(u32::MAX))
}

impl FullFeature {
    /// Sends the response to a command, which must not be in the task table.
    pub(crate) fn respond(
        &mut self,
        tag: u32,
        about: CommandInfo,
        response: Response,
        out: &mut Vec<SessionOutput>,
    ) {
        self.open_window();

        // The residual is the difference between the expected and the actual length. `flag` says which is larger.
        let (flag, residual) = residual(about, &response);
        let sent = if about.reads { response.data_bytes().min(about.expected as usize) } else { 0 };

        // A successful read carries its status in the last Data-In PDU, and needs no separate response.
        if sent > 0 && response.status == Status::Good {
            return self.data_in(tag, about, response, (sent, flag, residual), out);
        }

        let mut header = Header::new(response::SCSI_RESPONSE);
        // RFC 7143 11.4 defines the offsets in the header.
        header.0[1] |= flag;
        header.0[3] = response.status as u8;
        header.set_u32(16, tag);
        self.sequence.stamp(&mut header);
        header.set_u32(36, about.r2ts);
        header.set_u32(44, residual);

        // Error details (sense data) follow the header, preceded by their length.
        let mut data = Vec::new();
        if let Some(sense) = response.sense {
            let sense = sense.fixed();
            let mut segment = (sense.len() as u16).to_be_bytes().to_vec();
            segment.extend(sense);
            data.push(Bytes::from(segment));
        }

        self.send(header, data, out);
    }

    //= RFC 7143 11.7
    /// Sends the first `total` bytes of a response as Data-In PDUs. The last PDU also carries the status and the
    /// `residual`, which is the difference from the expected length. `flag` says whether that is an overflow or an
    /// underflow. RFC 7143 11.7 defines the header offsets.
    fn data_in(
        &mut self,
        tag: u32,
        about: CommandInfo,
        response: Response,
        (total, flag, residual): (usize, u8, u32),
        out: &mut Vec<SessionOutput>,
    ) {
        let mut pieces = Pieces { rest: response.data.into_iter(), current: Bytes::new() };
        let mut offset = 0;
        let mut data_sn = 0u32;
        let burst = self.params.max_burst as usize;

        while offset < total {
            // A Data-In sequence ends after `MaxBurstLength` bytes.
            let room = burst - offset % burst;
            let len = (total - offset).min(self.params.max_send_bytes as usize).min(room);
            let last = offset + len == total;

            let mut header = Header::new(response::DATA_IN);
            header.0[1] = if last || len == room { FINAL } else { 0 };
            header.set(8, &about.lun);
            header.set_u32(16, tag);
            header.set_u32(20, NO_TAG);

            if last {
                header.0[1] |= STATUS | flag;
                header.0[3] = response.status as u8;
                self.sequence.stamp(&mut header);
                header.set_u32(44, residual);
            } else {
                self.sequence.stamp_without_status(&mut header);
            }

            header.set_u32(36, data_sn);
            header.set_u32(40, offset as u32);

            self.send(header, pieces.take(len), out);
            offset += len;
            data_sn = data_sn.wrapping_add(1);
        }
    }
}

/// A cursor that splits data into PDUs without copying.
struct Pieces {
    rest: vec::IntoIter<Bytes>,
    current: Bytes,
}

impl Pieces {
    fn take(&mut self, mut bytes: usize) -> Vec<Bytes> {
        let mut taken = Vec::new();
        while bytes > 0 {
            if self.current.is_empty() {
                let Some(next) = self.rest.next() else { break };
                self.current = next;
                continue;
            }
            let len = bytes.min(self.current.len());
            taken.push(self.current.slice(..len));
            self.current.advance(len);
            bytes -= len;
        }
        taken
    }
}
