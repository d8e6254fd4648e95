//! The iSCSI target: login with CHAP, text requests, SCSI commands with their data, reservations, and task management.
//!
//! These rules are checked besides those in `gateway.rs`:
//!
//! - No login succeeds without the CHAP secret.
//! - Every response is a whole PDU with correct digests and the next StatSN.
//! - The session stays within its memory limit, and holds nothing after a reset.

use crate::gateway::{
    self, CHAP_SECRET, CHAP_USER, Client, FIRST_OF_PROTOCOL, Gateway, Input, OTHER_SECRET, RAW, WITH_CHAP,
    deliver,
};
use crate::script::{Script, repeat, take};
use holdfast_checksum::crc32c;
use holdfast_iscsi::session::MAX_HELD_BYTES;
use holdfast_iscsi::{Session, SessionConfig};
use holdfast_scsi::Reservations;
use holdfast_types::{Exports, SessionId, SessionOutput, Time};
use md5::{Digest, Md5};
use std::collections::VecDeque;
use std::sync::Arc;

/// Sends a PDU: its header, then its data. The header's CmdSN is relative to the next one. A data segment
/// length other than zero repeats the data up to that length.
const PDU: u8 = FIRST_OF_PROTOCOL;
/// Sends a PDU like `PDU`, but with a wrong last byte, which may belong to a digest.
const DAMAGED_PDU: u8 = FIRST_OF_PROTOCOL + 1;
/// Sends the data that the oldest unanswered R2T requests. The argument is the pattern of that data.
const ANSWER_R2T: u8 = FIRST_OF_PROTOCOL + 2;
const NEEDS_CHAP: u8 = 0x80;

const ENTROPY: [u8; 32] = [9; 32];
/// Limit on the data that is sent in one PDU. It is slightly more than the target accepts.
const DATA_BYTES_MAX: usize = 257 << 10;
const NO_TAG: u32 = u32::MAX;
const IMMEDIATE: u8 = 0x40;
const FINAL: u8 = 0x80;

type Header = [u8; 48];

/// Runs an input, and returns the number of block requests that it caused.
pub fn run(input: &[u8]) -> usize {
    gateway::run::<Iscsi>(input)
}

fn word(header: &Header, at: usize) -> u32 {
    u32::from_be_bytes(take(&header[at..]).0)
}

fn set_word(header: &mut Header, at: usize, value: u32) {
    header[at..at + 4].copy_from_slice(&value.to_be_bytes());
}

fn header(opcode: u8, flags: u8, task_tag: u32, transfer_tag: u32) -> Header {
    let mut header = take(&[opcode, flags]).0;
    set_word(&mut header, 16, task_tag);
    set_word(&mut header, 20, transfer_tag);
    header
}

#[derive(Clone, Copy, Default)]
struct Digests {
    header: bool,
    data: bool,
}

struct Iscsi {
    session: Session,
    may_log_in: bool,
    /// The digests that the target has agreed to. They take effect after the login.
    agreed: Digests,
    digests: Digests,
    command_sn: u32,
    stat_sn: u32,
    r2ts: VecDeque<Header>,
    /// True once the session may be in the middle of a PDU.
    out_of_step: bool,
}

impl Iscsi {
    fn frame(&self, mut header: Header, data: &[u8]) -> Vec<u8> {
        header[5..8].copy_from_slice(&(data.len() as u32).to_be_bytes()[1..]);
        let mut bytes = header.to_vec();
        bytes.resize(header.len() + usize::from(header[4]) * 4, 0);
        if self.digests.header {
            bytes.extend(crc32c(&bytes).to_le_bytes());
        }
        let start = bytes.len();
        bytes.extend(data);
        bytes.resize(bytes.len().next_multiple_of(4), 0);
        if self.digests.data && !data.is_empty() {
            bytes.extend(crc32c(&bytes[start..]).to_le_bytes());
        }
        bytes
    }

    fn check_response(&mut self, header: &Header, data: &[u8]) {
        let has_status = match header[0] {
            // A NOP-In without a task tag is the target's own ping.
            0x20 => word(header, 16) != NO_TAG,
            0x21..=0x24 | 0x26 | 0x3f => true,
            0x25 => header[1] & 1 != 0,
            0x31 => {
                self.r2ts.push_back(*header);
                false
            }
            opcode => panic!("{opcode:#x} is not the opcode of a response"),
        };

        if has_status {
            self.stat_sn += 1;
            assert_eq!(word(header, 24), self.stat_sn, "the StatSN of {header:x?}");
        }

        // A Login Response agrees on the digests. They apply once the session enters the full feature phase.
        if header[0] == 0x23 {
            self.command_sn = word(header, 28);
            let says = |pair: &[u8]| data.split(|byte| *byte == 0).any(|said| said == pair);
            self.agreed.header |= says(b"HeaderDigest=CRC32C");
            self.agreed.data |= says(b"DataDigest=CRC32C");
            if header[1] & 0x83 == 0x83 {
                assert!(self.may_log_in, "a login succeeded without the secret");
                self.digests = self.agreed;
            }
        }
    }
}

impl Client for Iscsi {
    fn connect(settings: u8) -> Self {
        let needs_chap = settings & NEEDS_CHAP != 0;
        let config = SessionConfig {
            portal: "192.0.2.1:3260".into(),
            needs_chap,
            origin: holdfast_types::ClientOrigin::Privileged,
            entropy: ENTROPY,
        };
        Iscsi {
            session: Session::new(Time(0), SessionId(1), config),
            may_log_in: if settings & WITH_CHAP == 0 { !needs_chap } else { settings & OTHER_SECRET == 0 },
            agreed: Digests::default(),
            digests: Digests::default(),
            command_sn: 0,
            stat_sn: 0,
            r2ts: VecDeque::new(),
            out_of_step: false,
        }
    }
    fn deliver(&mut self, now: Time, input: Input, exports: &Exports, out: &mut Vec<SessionOutput>) {
        deliver!(self.session, now, input, exports, out);
        // The session checks its memory limit only between reads, so it may exceed the limit by one PDU.
        let held = self.session.held_bytes();
        assert!(held <= MAX_HELD_BYTES + DATA_BYTES_MAX, "the session holds {held} bytes");
    }
    fn share(
        &mut self,
        state: &Arc<Reservations>,
        reset: Option<bool>,
        exports: &Exports,
        out: &mut Vec<SessionOutput>,
    ) {
        self.session.reservations_changed(state, exports, out);
        if let Some(cold) = reset {
            self.session.unit_reset(cold, out);
        }
    }
    fn wants_input(&self) -> bool {
        self.session.wants_input()
    }
    fn next_timer(&self) -> Option<Time> {
        self.session.next_timer()
    }

    /// Returns the bytes that the initiator sends for one step of a script. A PDU is an iSCSI message, and an R2T is the
    /// target's request for write data. `out_of_step` notes that the two sides may no longer agree on where PDUs begin.
    fn encode(&mut self, action: u8, argument: &[u8], round: u8) -> Vec<u8> {
        // A login that waits for a lookup has no timer. PDUs that follow it lack the digests that it agrees on.
        let awaits_lookup = self.stat_sn == 0 && self.session.next_timer().is_none();
        self.out_of_step |= action == RAW || awaits_lookup;
        if action == RAW {
            return argument.to_vec();
        }

        if action == ANSWER_R2T {
            let Some(r2t) = self.r2ts.pop_front() else { return Vec::new() };
            // A Data-Out PDU (0x05) repeats the R2T's task tag (byte 16), transfer tag (20) and offset (40).
            // The R2T has the wanted length at byte 44.
            let mut header = header(0x05, FINAL, word(&r2t, 16), word(&r2t, 20));
            set_word(&mut header, 40, word(&r2t, 40));
            return self.frame(header, &repeat(argument, DATA_BYTES_MAX.min(word(&r2t, 44) as usize)));
        }

        // The script supplies the header. Each repetition gets another task tag (byte 16), and the command number (byte
        // 24) is relative to the next one.
        let (mut header, data) = take::<48>(argument);
        let task_tag = word(&header, 16);
        let ahead = word(&header, 24);
        set_word(&mut header, 16, task_tag.wrapping_add(round.into()));
        set_word(&mut header, 24, self.command_sn.wrapping_add(ahead));

        // These requests use up a command number unless they are immediate: NOP, SCSI command, task management, text and
        // logout.
        let opcode_and_immediate_bit = header[0] & 0x7f;
        let uses_number = matches!(opcode_and_immediate_bit, 0x00..=0x02 | 0x04 | 0x06);
        if ahead == 0 && uses_number {
            self.command_sn = self.command_sn.wrapping_add(1);
        }

        // Bytes 5 to 7 state the length of the data. If it is not zero, repeat the data up to that length.
        let mut bytes = match word(&header, 4) as usize & 0xff_ffff {
            0 => self.frame(header, data),
            len => self.frame(header, &repeat(data, len.min(DATA_BYTES_MAX))),
        };
        if action == DAMAGED_PDU {
            *bytes.last_mut().expect("a PDU has a header") ^= 1;
        }
        bytes
    }

    fn check_replies(&mut self, mut bytes: &[u8], _logged_in: bool) {
        while !bytes.is_empty() {
            let header: Header = *bytes.first_chunk().expect("the header is complete");
            let start = header.len() + if self.digests.header { 4 } else { 0 };
            let data = &bytes[start..][..word(&header, 4) as usize];
            bytes =
                bytes.strip_prefix(&self.frame(header, data)[..]).expect("padding and digests are correct");
            self.check_response(&header, data);
        }
    }

    fn check_idle(gateway: &mut Gateway<Self>) {
        if gateway.client.out_of_step {
            return;
        }
        // A target reset ends all commands. An empty text request ends any earlier one.
        for (opcode, flags) in [(0x02, FINAL | 6), (0x04, FINAL)] {
            let before = gateway.client.stat_sn;
            gateway.send(gateway.client.frame(header(IMMEDIATE | opcode, flags, 1, NO_TAG), &[]));
            gateway.complete_all();
            assert_eq!(gateway.client.stat_sn, before + 1, "the request {opcode} got no response");
        }
        assert_eq!(gateway.client.session.held_bytes(), 0, "memory is still reserved after a reset");
    }
}

const NAMES: &str = "InitiatorName=iqn.2026-11.test:a\0TargetName=iqn.2026-11.io.holdfast:demo\0";
const TO_OPERATIONAL: u8 = FINAL | 1;
const TO_FULL_FEATURE: u8 = FINAL | 4 | 3;
const READS: u8 = FINAL | 0x40;
const WRITES: u8 = FINAL | 0x20;

/// Builders for the steps of seeds.
impl Script {
    fn pdu(self, header: Header, data: &[u8]) -> Self {
        self.step(PDU, &[&header, data].concat())
    }
    fn login(self, flags: u8, text: &str) -> Self {
        self.pdu(header(IMMEDIATE | 0x03, flags, 0, 0), text.as_bytes())
    }
    fn scsi(self, task_tag: u32, flags: u8, expected: u32, cdb: &[u8]) -> Self {
        let mut header = header(0x01, flags, task_tag, expected);
        header[32..32 + cdb.len()].copy_from_slice(cdb);
        self.pdu(header, &[])
    }
    /// Sends PERSISTENT RESERVE OUT with the two `keys`, ALL_TG_PT and APTPL.
    fn reserve_out(self, action: u8, kind: u8, keys: [u64; 2]) -> Self {
        let list = [keys[0], keys[1], 5 << 24].map(u64::to_be_bytes).concat();
        self.scsi(7, WRITES, 24, &[0x5f, action, kind, 0, 0, 0, 0, 0, 24]).step(ANSWER_R2T, &list)
    }
    /// Completes the oldest request. If that request changes the reservations, the change is attributed to the initiator
    /// `sender`.
    fn sent_by(self, sender: u8) -> Self {
        self.step(gateway::COMPLETE_ONE, &[0, sender])
    }
}

/// Returns conversations in which another initiator changes the reservations while commands are in flight.
fn reservation_seeds(ready: &Script, write: &[u8]) -> Vec<Script> {
    let registered = ready.clone().reserve_out(0, 0, [0, 1]).sent_by(0).reserve_out(6, 0, [0, 2]).sent_by(1);
    let mut seeds = Vec::new();
    for (action, kind, victim) in [(0, 1, 0), (2, 8, 0), (3, 3, 0), (4, 7, 0), (4, 6, 1), (5, 5, 1)] {
        let changing =
            registered.clone().reserve_out(1, kind, [1, 0]).sent_by(0).reserve_out(action, kind, [2, victim]);
        let busy = changing.scsi(1, WRITES, 2048, write).step(ANSWER_R2T, b"a").scsi(2, WRITES, 2048, write);
        let changed = busy.sent_by(1).scsi(3, WRITES, 2048, write).scsi(4, FINAL, 0, &[]);
        let report = |script: Script, action: u8| {
            script.scsi(10 + u32::from(action), READS, 255, &[0x5e, action, 0, 0, 0, 0, 0, 0, 255])
        };
        seeds.push((0..4).fold(changed, report));
    }
    for sender in [0, 1] {
        let reserved = ready.clone().scsi(1, FINAL, 0, &[0x16]).sent_by(sender).scsi(2, WRITES, 2048, write);
        seeds.push(reserved.clone().scsi(3, FINAL, 0, &[0x17]));
        seeds.push(reserved.pdu(header(0x06, FINAL, 3, 0), &[]));
    }
    seeds
}

/// Returns valid conversations.
///
/// `scsi` takes a task tag, flags, the expected length and the command's bytes. `header` takes an opcode, flags, a task
/// tag and a transfer tag.
pub fn seeds() -> Vec<Vec<u8>> {
    use gateway::{FINISH_LOOKUP, MANY_VOLUMES, SLOW_LOOKUP};

    // These are opcodes of PDUs.
    const NOP_OUT: u8 = 0x00;
    const TASK_MANAGEMENT: u8 = 0x02;
    const TEXT_REQUEST: u8 = 0x04;
    const DATA_OUT: u8 = 0x05;
    const LOGOUT_REQUEST: u8 = 0x06;
    // These are flags of a login and of a SCSI command.
    const TEXT_CONTINUES: u8 = 0x40;
    const WRITES_UNSOLICITED: u8 = 0x20;

    let start = |settings, chunk_bytes| Script::default().step(settings, &[chunk_bytes]);
    // The first command only clears the unit attention.
    let ready =
        |keys: &str| start(0, 0).login(TO_FULL_FEATURE, &[NAMES, keys].concat()).scsi(0, FINAL, 0, &[]);

    // READ (10) and WRITE (10) of 4 sectors, or 2048 bytes, from sector 8.
    let read = [0x28, 0, 0, 0, 0, 8, 0, 0, 4];
    let write = [0x2a, 0, 0, 0, 0, 8, 0, 0, 4];
    let mut seeds = reservation_seeds(&ready(""), &write);

    // Log in with CHAP: once with the right proof in hexadecimal, and once with an arbitrary one in base64.
    let challenge = Md5::digest(ENTROPY);
    let proof = Md5::digest([&ENTROPY[..1], CHAP_SECRET.as_bytes(), &challenge].concat());
    let proof: String = proof.iter().map(|byte| format!("{byte:02x}")).collect();
    for (secret, proof) in [(0, format!("0x{proof}")), (OTHER_SECRET, "0bAAECAwQFBgcICQoLDA0ODw==".into())] {
        let script = start(WITH_CHAP | NEEDS_CHAP | secret, 7)
            .login(0, &[NAMES, "AuthMethod=CHAP,None\0"].concat())
            .login(0, "CHAP_A=7,5\0")
            .login(TO_OPERATIONAL, &format!("CHAP_N={CHAP_USER}\0CHAP_R={proof}\0"))
            .login(TO_FULL_FEATURE, "");
        seeds.push(script.scsi(0, FINAL, 0, &[]).scsi(1, READS, 2048, &read));
    }

    // A discovery session, whose first login text continues in a second PDU. It lists the targets, and logs out.
    let discovery = start(MANY_VOLUMES | SLOW_LOOKUP, 0)
        .login(TEXT_CONTINUES, "InitiatorName=iqn.2026-")
        .login(TO_OPERATIONAL, "11.test:a\0SessionType=Discovery\0AuthMethod=None\0")
        .step(FINISH_LOOKUP, &[1])
        .login(TO_FULL_FEATURE, "MaxRecvDataSegmentLength=4096\0")
        .pdu(header(TEXT_REQUEST, FINAL, 1, NO_TAG), b"SendTargets=All\0");
    seeds.push(
        discovery.pdu(header(TEXT_REQUEST, FINAL, 1, 2), &[]).pdu(header(LOGOUT_REQUEST, FINAL, 2, 0), &[]),
    );

    // Negotiate digests and small bursts. Then write with unsolicited data, followed by two requested bursts.
    let keys = "HeaderDigest=CRC32C\0DataDigest=CRC32C,None\0InitialR2T=No\0ImmediateData=Yes\0\
                MaxBurstLength=1024\0FirstBurstLength=0x200\0MaxOutstandingR2T=2\0DefaultTime2Wait=2\0\
                MaxRecvDataSegmentLength=512\0ErrorRecoveryLevel=2\0TaskReporting=RFC3720\0IFMarker=No\0";
    let unsolicited = ready(keys)
        .scsi(1, WRITES_UNSOLICITED, 2048, &write)
        .pdu(header(DATA_OUT, FINAL, 1, NO_TAG), &[7; 512]);
    seeds.push(unsolicited.step(ANSWER_R2T, b"a").step(ANSWER_R2T, b"b").scsi(2, READS, 2048, &read));

    // With three commands pending, try the gateway's events, each task management function, and a ping.
    let busy = ready("").scsi(1, WRITES, 2048, &write).step(ANSWER_R2T, b"a").scsi(2, WRITES, 2048, &write);
    let busy = busy.scsi(3, READS, 2048, &read);
    seeds.extend(gateway::with_events(&busy));
    seeds.extend(
        (1..=8).map(|function| {
            busy.clone().pdu(header(IMMEDIATE | TASK_MANAGEMENT, FINAL | function, 9, 1), &[])
        }),
    );
    seeds.push(busy.pdu(header(NOP_OUT, FINAL, 9, NO_TAG), b"ping"));

    seeds.extend(command_seeds(&ready("")));
    seeds.into_iter().map(|script| script.0).collect()
}

/// Returns conversations that each send one SCSI command after `ready`.
///
/// Each row has the flags, the expected transfer length, the command's bytes, and the pattern of the data to write. The
/// first byte of a command is its SCSI opcode.
fn command_seeds(ready: &Script) -> Vec<Script> {
    // These are the parameters of UNMAP for 256 sectors from sector 8, and of MODE SELECT for the control page.
    let unmap = [&[0, 22, 0, 16, 0, 0, 0, 0][..], &[0, 0, 0, 0, 0, 0, 0, 8, 0, 0, 1, 0, 0, 0, 0, 0]].concat();
    let control_page = [0, 0, 0, 0, 0x0a, 0x0a, 0, 0x10, 0, 0x40, 0, 0, 0xff, 0xff, 0, 0];
    let commands: [(u8, u32, &[u8], &[u8]); 27] = [
        // REQUEST SENSE and READ (6).
        (READS, 255, &[0x03, 0, 0, 0, 255], &[]),
        (READS, 512, &[0x08, 0, 0, 8, 1], &[]),
        // INQUIRY, for the standard data and for the device's identifiers.
        (READS, 255, &[0x12, 0, 0, 0, 255], &[]),
        (READS, 255, &[0x12, 1, 0x83, 0, 255], &[]),
        // MODE SELECT (6) and MODE SENSE (6).
        (WRITES, 16, &[0x15, 0x10, 0, 0, 16], &control_page),
        (READS, 255, &[0x1a, 0, 0x3f, 0, 255], &[]),
        // START STOP UNIT, PREVENT ALLOW MEDIUM REMOVAL and READ CAPACITY (10).
        (FINAL, 0, &[0x1b, 0, 0, 0, 1], &[]),
        (FINAL, 0, &[0x1e], &[]),
        (READS, 8, &[0x25], &[]),
        // WRITE AND VERIFY (10) and VERIFY (10).
        (WRITES, 512, &[0x2e, 2, 0, 0, 0, 8, 0, 0, 1], &[]),
        (WRITES, 512, &[0x2f, 2, 0, 0, 0, 8, 0, 0, 1], &[]),
        // PRE-FETCH (10), SYNCHRONIZE CACHE (10) and READ DEFECT DATA (10).
        (FINAL, 0, &[0x34], &[]),
        (FINAL, 0, &[0x35], &[]),
        (READS, 4, &[0x37, 0, 0x18, 0, 0, 0, 0, 0, 4], &[]),
        // WRITE SAME (10) and UNMAP.
        (WRITES, 512, &[0x41, 0, 0, 0, 0, 8, 0, 0, 9], b"a"),
        (WRITES, 24, &[0x42, 0, 0, 0, 0, 0, 0, 0, 24], &unmap),
        // MODE SELECT (10) and MODE SENSE (10).
        (WRITES, 20, &[0x55, 0x10, 0, 0, 0, 0, 0, 0, 20], &[0, 0, 0, 0, 0, 0, 0, 0, 0x1c, 0x0a]),
        (READS, 255, &[0x5a, 0x10, 0x3f, 0, 0, 0, 0, 0, 255], &[]),
        // READ (16), COMPARE AND WRITE and WRITE SAME (16).
        (READS, 512, &[0x88, 0, 0, 0, 0, 0, 0, 0, 0, 8, 0, 0, 0, 1], &[]),
        (WRITES, 1024, &[0x89, 0, 0, 0, 0, 0, 0, 0, 0, 8, 0, 0, 0, 1], b"a"),
        (WRITES, 512, &[0x93, 8, 0, 0, 0, 0, 0, 0, 0, 8, 0, 0, 1, 0], &[]),
        // READ CAPACITY (16), GET LBA STATUS and REPORT LUNS.
        (READS, 32, &[0x9e, 0x10, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 32], &[]),
        (READS, 64, &[0x9e, 0x12, 0, 0, 0, 0, 0, 0, 0, 8, 0, 0, 0, 64], &[]),
        (READS, 255, &[0xa0, 0, 0, 0, 0, 0, 0, 0, 0, 255], &[]),
        // The reports of supported opcodes and task management functions, and READ DEFECT DATA (12).
        (READS, 255, &[0xa3, 0x0c, 1, 0x28, 0, 0, 0, 0, 0, 255], &[]),
        (READS, 16, &[0xa3, 0x0d, 0x80, 0, 0, 0, 0, 0, 0, 16], &[]),
        (READS, 8, &[0xb7, 0x18, 0, 0, 0, 0, 0, 0, 0, 8], &[]),
    ];

    let mut seeds = Vec::new();
    for (flags, expected, cdb, data) in commands {
        seeds.push(
            ready
                .clone()
                .scsi(1, flags, expected, cdb)
                .step(ANSWER_R2T, data)
                .step(gateway::COMPLETE_ALL, &[]),
        );
    }

    // Ask INQUIRY for its other pages: the list of pages, the serial number, block limits, characteristics and
    // provisioning.
    let pages = [0x00, 0x80, 0xb0, 0xb1, 0xb2];
    seeds.extend(pages.map(|page| ready.clone().scsi(1, READS, 255, &[0x12, 1, page, 0, 255])));
    seeds
}
