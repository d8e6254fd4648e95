//! A minimal iSCSI initiator that performs no I/O itself. It logs in to one target without digests, and
//! supports reads, writes, single-sector COMPARE AND WRITE, reservations, and aborts.
//!
//! Source: RFC 7143 11 (PDUs), SBC-4 5.3 (COMPARE AND WRITE), SPC-4 4.5 (sense data).

use crate::client::{NO_SPACE, NOT_PERMITTED};
use crate::nbd::ServerMessage;
use crate::reservations::unit::{Change, Query};
use bytes::{Buf, Bytes, BytesMut};
use holdfast_types::SECTOR_BYTES;
use std::collections::BTreeMap;

/// Error code in [`ServerMessage::Reply`] for a COMPARE AND WRITE whose comparison failed.
pub const MISCOMPARE: u32 = u32::MAX;
/// Error code for a command that the target rejected without starting it.
pub const NOT_BEGUN: u32 = u32::MAX - 1;
/// Error codes for the status RESERVATION CONFLICT, the status TASK ABORTED, and the sense key ILLEGAL REQUEST.
pub(crate) const CONFLICT: u32 = OTHER_STATUS + 0x18;
pub(crate) const TASK_ABORTED: u32 = OTHER_STATUS + 0x40;
pub(crate) const ILLEGAL_REQUEST: u32 = OTHER_STATUS + CHECK_CONDITION as u32 + (5 << 16);
/// Base of the error codes that contain a status and a sense key.
const OTHER_STATUS: u32 = 0x1000;

const HEADER_LEN: usize = 48;
const NO_TAG: u32 = u32::MAX;
/// Tag of the first command, which only clears the power-on unit attention.
const FIRST: u32 = u32::MAX - 1;
const FINAL: u8 = 0x80;
const READS: u8 = 0x40;
const WRITES: u8 = 0x20;
/// Login flags for the transition from the operational stage to the full feature phase.
const LOGIN_FLAGS: u8 = FINAL | 1 << 2 | 3;
const LOGIN: u8 = 0x43;
const SCSI_COMMAND: u8 = 0x01;
const NOP_OUT: u8 = 0x40;
const TASK_MANAGEMENT: u8 = 0x42;
const ABORT_TASK: u8 = 1;
/// Tag bit that marks an abort request. The other bits are the tag of the command to abort.
const ABORTS: u32 = 1 << 31;
const LOGIN_RESPONSE: u8 = 0x23;
const SCSI_RESPONSE: u8 = 0x21;
const DATA_IN: u8 = 0x25;
const NOP_IN: u8 = 0x20;
const TASK_MANAGEMENT_RESPONSE: u8 = 0x22;
const ASYNC_MESSAGE: u8 = 0x32;
const RESERVE_6: u8 = 0x16;
const RELEASE_6: u8 = 0x17;
const PERSISTENT_RESERVE_IN: u8 = 0x5e;
const PERSISTENT_RESERVE_OUT: u8 = 0x5f;
const READ_16: u8 = 0x88;
const COMPARE_AND_WRITE: u8 = 0x89;
const WRITE_16: u8 = 0x8a;
const CHECK_CONDITION: u8 = 0x02;
const BUSY: u8 = 0x08;
const TASK_SET_FULL: u8 = 0x28;

/// The initiator's side of a connection.
#[derive(Debug)]
pub struct Iscsi {
    input: BytesMut,
    command_sn: u32,
    last_stat_sn: u32,
    /// The data received so far for each read, keyed by tag.
    reads: BTreeMap<u32, BytesMut>,
}

impl Iscsi {
    /// Creates a connection and returns its login request. The session replaces any earlier one with the same
    /// `name` and `port`.
    pub fn login(name: &str, target: &str, port: u64) -> (Self, Bytes) {
        let mut this =
            Self { input: BytesMut::new(), command_sn: 1, last_stat_sn: 0, reads: BTreeMap::new() };
        let text = format!("InitiatorName=iqn.2026-11.sim:{name}\0TargetName={target}\0SessionType=Normal\0");
        let mut header = [0; HEADER_LEN];
        header[0] = LOGIN;
        header[1] = LOGIN_FLAGS;
        header[8] = 0x80;
        header[9..14].copy_from_slice(&port.to_be_bytes()[3..]);
        let bytes = this.pdu(header, text.as_bytes());
        (this, bytes)
    }

    fn pdu(&mut self, mut header: [u8; HEADER_LEN], data: &[u8]) -> Bytes {
        header[5..8].copy_from_slice(&(data.len() as u32).to_be_bytes()[1..]);
        header[24..28].copy_from_slice(&self.command_sn.to_be_bytes());
        header[28..32].copy_from_slice(&self.last_stat_sn.wrapping_add(1).to_be_bytes());
        let mut bytes = BytesMut::from(&header[..]);
        bytes.extend_from_slice(data);
        bytes.resize(bytes.len().next_multiple_of(4), 0);
        bytes.freeze()
    }

    fn command(&mut self, tag: u32, flags: u8, cdb: &[u8], expected: u32, data: &[u8]) -> Bytes {
        let mut header = [0; HEADER_LEN];
        header[0] = SCSI_COMMAND;
        header[1] = FINAL | flags | 1;
        header[16..20].copy_from_slice(&tag.to_be_bytes());
        header[20..24].copy_from_slice(&expected.to_be_bytes());
        header[32..32 + cdb.len()].copy_from_slice(cdb);
        let bytes = self.pdu(header, data);
        self.command_sn = self.command_sn.wrapping_add(1);
        bytes
    }

    /// Encodes a READ (16).
    pub fn read(&mut self, tag: u64, offset: u64, len: u32) -> Bytes {
        self.reads.insert(tag as u32, BytesMut::new());
        self.command(tag as u32, READS, &cdb_16(READ_16, offset, len), len, &[])
    }

    /// Encodes a WRITE (16) with immediate data.
    pub fn write(&mut self, tag: u64, offset: u64, data: &[u8]) -> Bytes {
        let len = data.len() as u32;
        self.command(tag as u32, WRITES, &cdb_16(WRITE_16, offset, len), len, data)
    }

    /// Encodes a COMPARE AND WRITE for one sector.
    pub fn compare_and_write(&mut self, tag: u64, offset: u64, compare: &[u8], write: &[u8]) -> Bytes {
        let mut cdb = [0; 16];
        cdb[0] = COMPARE_AND_WRITE;
        cdb[13] = 1;
        cdb[2..10].copy_from_slice(&(offset / SECTOR_BYTES as u64).to_be_bytes());
        let data = [compare, write].concat();
        self.command(tag as u32, WRITES, &cdb, data.len() as u32, &data)
    }

    /// Encodes a PERSISTENT RESERVE IN.
    pub(crate) fn query(&mut self, tag: u64, query: Query) -> Bytes {
        self.reads.insert(tag as u32, BytesMut::new());
        let cdb = [PERSISTENT_RESERVE_IN, query as u8, 0, 0, 0, 0, 0, 0, u8::MAX];
        self.command(tag as u32, READS, &cdb, u8::MAX.into(), &[])
    }

    /// Encodes a PERSISTENT RESERVE OUT, a RESERVE (6) or a RELEASE (6).
    pub(crate) fn change(&mut self, tag: u64, change: Change) -> Bytes {
        let (action, kind, key, action_key) = match change {
            Change::Register { key: Some(key), new_key } => (0, 0, key, new_key),
            Change::Reserve { key, kind } => (1, kind, key, 0),
            Change::Release { key, kind } => (2, kind, key, 0),
            Change::Clear { key } => (3, 0, key, 0),
            Change::Preempt { key, victim, kind, abort } => (4 + u8::from(abort), kind, key, victim),
            Change::Register { key: None, new_key } => (6, 0, 0, new_key),
            Change::Reserve6 => return self.command(tag as u32, 0, &[RESERVE_6], 0, &[]),
            Change::Release6 => return self.command(tag as u32, 0, &[RELEASE_6], 0, &[]),
        };
        let list = [key, action_key, 0].map(u64::to_be_bytes).concat();
        let cdb = [PERSISTENT_RESERVE_OUT, action, kind, 0, 0, 0, 0, 0, list.len() as u8];
        self.command(tag as u32, WRITES, &cdb, list.len() as u32, &list)
    }

    /// Encodes an ABORT TASK.
    pub fn abort(&mut self, tag: u64) -> Bytes {
        let mut header = [0; HEADER_LEN];
        header[0] = TASK_MANAGEMENT;
        header[1] = FINAL | ABORT_TASK;
        header[16..20].copy_from_slice(&(tag as u32 | ABORTS).to_be_bytes());
        header[20..24].copy_from_slice(&(tag as u32).to_be_bytes());
        self.pdu(header, &[])
    }

    /// Parses bytes from the target. Appends any PDUs to send back to `send`.
    pub fn received(&mut self, bytes: &[u8], send: &mut Vec<Bytes>) -> Vec<ServerMessage> {
        self.input.extend_from_slice(bytes);
        let mut said = Vec::new();
        while self.input.len() >= HEADER_LEN {
            let len = u32::from_be_bytes([0, self.input[5], self.input[6], self.input[7]]) as usize;
            let whole = HEADER_LEN + len.next_multiple_of(4);
            if self.input.len() < whole {
                break;
            }
            let mut pdu = self.input.split_to(whole).freeze();
            let header = pdu.split_to(HEADER_LEN);
            pdu.truncate(len);
            said.extend(self.handle_pdu(&header, &pdu, send));
        }
        said
    }

    /// Handles one PDU from the target, and adds any answer to `send`. The byte offsets are those of the header in RFC
    /// 7143: 16 is the task tag, 20 the target's transfer tag, and 24 the status number.
    fn handle_pdu(&mut self, header: &[u8], data: &Bytes, send: &mut Vec<Bytes>) -> Option<ServerMessage> {
        let word = |at: usize| (&header[at..at + 4]).get_u32();
        let opcode = header[0] & 0x3f;
        let status = header[3];
        let tag = word(16);
        if opcode != NOP_IN || tag != NO_TAG {
            self.last_stat_sn = word(24);
        }

        // Byte 36 is the status class of a login. After a login, a first command (TEST UNIT READY) must be answered.
        match opcode {
            LOGIN_RESPONSE if header[36] != 0 => Some(ServerMessage::NoExport),
            LOGIN_RESPONSE => {
                send.push(self.command(FIRST, 0, &[0; 6], 0, &[]));
                None
            }
            SCSI_RESPONSE if tag == FIRST => Some(ServerMessage::Ready),
            SCSI_RESPONSE => Some(self.reply(tag, status, data)),
            DATA_IN => {
                self.reads.get_mut(&tag)?.extend_from_slice(data);

                // The lowest flag says that this PDU also carries the status.
                (header[1] & 1 == 1).then(|| self.reply(tag, status, &Bytes::new()))
            }
            NOP_IN => {
                // A ping with a transfer tag demands an answer.
                if word(20) != NO_TAG {
                    let mut answer = [0; HEADER_LEN];
                    answer[0] = NOP_OUT;
                    answer[1] = FINAL;
                    answer[16..20].copy_from_slice(&NO_TAG.to_be_bytes());
                    answer[20..24].copy_from_slice(&header[20..24]);
                    send.push(self.pdu(answer, &[]));
                }
                None
            }

            // The responses 0 and 1 mean "function complete" and "task does not exist".
            TASK_MANAGEMENT_RESPONSE if header[2] <= 1 => {
                Some(ServerMessage::Aborted(u64::from(tag & !ABORTS)))
            }
            ASYNC_MESSAGE => None,
            _ => Some(ServerMessage::ProtocolError),
        }
    }

    fn reply(&mut self, tag: u32, status: u8, sense: &Bytes) -> ServerMessage {
        let data = self.reads.remove(&tag).unwrap_or_default().freeze();
        let sense = sense.get(2..).unwrap_or_default();
        let error = match (status, sense) {
            (0, _) => 0,
            (BUSY | TASK_SET_FULL, _) => NOT_BEGUN,
            (CHECK_CONDITION, [0x70 | 0xf0, _, key, ..]) if key & 0xf == 0xe => MISCOMPARE,
            (CHECK_CONDITION, [0x70 | 0xf0, _, key, ..]) if key & 0xf == 6 => NOT_BEGUN,
            (CHECK_CONDITION, [0x70 | 0xf0, _, 7, _, _, _, _, _, _, _, _, _, 0x27, 0x07, ..]) => NO_SPACE,
            (CHECK_CONDITION, [0x70 | 0xf0, _, 7, _, _, _, _, _, _, _, _, _, 0x27, 0x00, ..]) => {
                NOT_PERMITTED
            }
            _ => OTHER_STATUS + u32::from(status) + sense.get(2).map_or(0, |k| u32::from(*k) << 16),
        };
        ServerMessage::Reply { cookie: tag.into(), error, data: if error == 0 { data } else { Bytes::new() } }
    }
}

/// Returns the tag if the bytes are a SCSI command.
pub(crate) fn command_tag(bytes: &[u8]) -> Option<u64> {
    bytes.get(16..20).filter(|_| bytes[0] == SCSI_COMMAND).map(|mut tag| tag.get_u32().into())
}

fn cdb_16(code: u8, offset: u64, len: u32) -> [u8; 16] {
    let mut cdb = [0; 16];
    cdb[0] = code;
    cdb[2..10].copy_from_slice(&(offset / SECTOR_BYTES as u64).to_be_bytes());
    cdb[10..14].copy_from_slice(&(len / SECTOR_BYTES as u32).to_be_bytes());
    cdb
}
