//! The NBD target: negotiation and transmission.
//!
//! Besides the rules in `gateway.rs`, every reply must be well formed, and every command must get exactly one reply.

use crate::gateway::{self, Client, FIRST_OF_PROTOCOL, Gateway, Input, RAW, deliver};
use crate::script::{Script, repeat, take};
use bytes::{Buf, BufMut};
use holdfast_nbd::{Session, SessionConfig};
use holdfast_types::{Exports, SessionId, SessionOutput, Time};
use std::collections::BTreeMap;

/// Sends an option: one byte with its number, then its data.
const OPTION: u8 = FIRST_OF_PROTOCOL;
/// Sends a command: its flags, type, offset and length, then the pattern of the data to write.
const COMMAND: u8 = FIRST_OF_PROTOCOL + 1;
const FOR_VMS: u8 = 0x80;

const READ: u16 = 0;
const WRITE: u16 = 1;
const DISCONNECT: u16 = 2;
/// Limit on the data that is sent for a write. A longer write stays incomplete.
const WRITE_BYTES_MAX: usize = 256 << 10;

/// Runs an input, and returns the number of block requests that it caused.
pub fn run(input: &[u8]) -> usize {
    gateway::run::<Nbd>(input)
}

struct Nbd {
    session: Session,
    logged_in: bool,
    /// The type and length of the commands that await their reply, by cookie.
    unanswered: BTreeMap<u64, (u16, u32)>,
    last_cookie: u64,
    /// True once the session may have seen other commands than those in `unanswered`.
    out_of_step: bool,
}

impl Client for Nbd {
    fn connect(settings: u8) -> Self {
        let config = SessionConfig { for_vms: settings & FOR_VMS != 0, ..SessionConfig::default() };
        let session = Session::new(Time(0), SessionId(1), config);
        Nbd { session, logged_in: false, unanswered: BTreeMap::new(), last_cookie: 0, out_of_step: false }
    }
    fn deliver(&mut self, now: Time, input: Input, exports: &Exports, out: &mut Vec<SessionOutput>) {
        deliver!(self.session, now, input, exports, out);
    }
    fn wants_input(&self) -> bool {
        self.session.wants_input()
    }
    fn next_timer(&self) -> Option<Time> {
        self.session.next_timer()
    }

    /// Returns the bytes that the client sends for one step of a script: raw bytes, an option of the negotiation, or a
    /// command. A cookie is the number that matches a reply to its command. `out_of_step` notes that the session may have
    /// seen other commands than those in `unanswered`.
    fn encode(&mut self, action: u8, argument: &[u8], round: u8) -> Vec<u8> {
        let mut bytes = Vec::new();
        match action {
            RAW => {
                // The first four bytes are the client's flags.
                self.out_of_step |= self.last_cookie > 0 || argument.len() != 4;
                self.last_cookie += 1;
                bytes.extend(argument);
            }
            OPTION => {
                let ([number], data) = take(argument);
                self.out_of_step |= self.logged_in || self.last_cookie == 0;
                bytes.put_slice(b"IHAVEOPT");
                bytes.put_u32(number.into());
                bytes.put_u32(data.len() as u32);
                bytes.put_slice(data);
            }
            _ => {
                let (fields, pattern) = take::<16>(argument);
                let mut fields = &fields[..];
                let flags = fields.get_u16();
                let kind = fields.get_u16();
                let offset = fields.get_u64();
                let len = fields.get_u32();

                const REQUEST_MAGIC: u32 = 0x2560_9513;
                self.last_cookie += 1;
                bytes.put_u32(REQUEST_MAGIC);
                bytes.put_u16(flags);
                bytes.put_u16(kind);
                bytes.put_u64(self.last_cookie);
                bytes.put_u64(offset.wrapping_add(u64::from(round) * u64::from(len)));
                bytes.put_u32(len);
                let data_bytes = if kind == WRITE { len as usize } else { 0 };
                bytes.extend(repeat(pattern, data_bytes.min(WRITE_BYTES_MAX)));

                self.out_of_step |= !self.logged_in || data_bytes > WRITE_BYTES_MAX;
                if kind != DISCONNECT {
                    self.unanswered.insert(self.last_cookie, (kind, len));
                }
            }
        }
        bytes
    }

    fn check_replies(&mut self, mut bytes: &[u8], logged_in: bool) {
        self.logged_in = logged_in;
        if !logged_in {
            return check_negotiation(bytes);
        }

        while !bytes.is_empty() && !self.out_of_step {
            let magic = bytes.get_u32();
            let word = bytes.get_u32();
            let cookie = bytes.get_u64();
            let (kind, len) = self.unanswered.remove(&cookie).expect("the command awaits a reply");

            let data_bytes = match magic {
                0x6744_6698 if kind == READ && word == 0 => len,
                0x6744_6698 => 0,
                0x668e_33ef => {
                    const LAST_CHUNK_WITH_DATA: u32 = 0x0001_0001;
                    let chunk_bytes = bytes.get_u32();
                    assert!(word != LAST_CHUNK_WITH_DATA || (kind, chunk_bytes) == (READ, 8 + len));
                    chunk_bytes
                }
                _ => panic!("{magic:#x} does not begin a reply"),
            };
            bytes.advance(data_bytes as usize);
        }
    }

    fn check_idle(gateway: &mut Gateway<Self>) {
        let Nbd { session, unanswered, out_of_step, .. } = &gateway.client;
        assert!(*out_of_step || unanswered.is_empty(), "{unanswered:?} got no reply");
        assert!(session.wants_input(), "an idle session accepts no input");
    }
}

fn check_negotiation(mut bytes: &[u8]) {
    bytes = bytes.strip_prefix(b"NBDMAGICIHAVEOPT\0\x03").unwrap_or(bytes);
    while let Some(mut reply) = bytes.strip_prefix(&0x0003_e889_0455_65a9_u64.to_be_bytes()) {
        let _option_and_type = reply.get_u64();
        let len = reply.get_u32();
        bytes = &reply[len as usize..];
    }
    // Only the reply to `NBD_OPT_EXPORT_NAME` has no header.
    assert!(matches!(bytes.len(), 0 | 10 | 134), "{bytes:?} is not a reply to an option");
}

/// Returns valid conversations.
///
/// A script's first step has the settings and the chunk size, and its second the client's flags. Each option begins with
/// its number.
pub fn seeds() -> Vec<Vec<u8>> {
    use gateway::{COMPLETE_ALL, FINISH_LOOKUP, MANY_VOLUMES, NOT_JOINED, SLOW_LOOKUP, VOLUME};

    // These are the numbers of the options.
    const EXPORT_NAME: u8 = 1;
    const ABORT: u8 = 2;
    const LIST: u8 = 3;
    const INFO: u8 = 6;
    const GO: u8 = 7;
    const STRUCTURED_REPLY: u8 = 8;
    const LIST_META_CONTEXT: u8 = 9;
    const SET_META_CONTEXT: u8 = 10;

    let string = |text: &str| [&(text.len() as u32).to_be_bytes(), text.as_bytes()].concat();
    // The flags ask for the fixed newstyle negotiation, and for no padding with zeros.
    let greeted = |settings| Script::default().step(settings, &[0]).step(RAW, &[0, 0, 0, 3]);
    // This asks for two details of an export: its name (1) and its description (2).
    let info = |number: u8, name| [&[number][..], &string(name), &[0, 2, 0, 1, 0, 2]].concat();
    // This sends one query for metadata contexts.
    let meta = |number: u8, query| [&[number][..], &string(VOLUME), &[0, 0, 0, 1], &string(query)].concat();
    // A command has no flags, and starts at byte 8192.
    let command = |kind: u8, len: u32| {
        [&[0, 0, 0, kind][..], &8192_u64.to_be_bytes(), &len.to_be_bytes(), b"data"].concat()
    };

    // These two negotiations open the volume, with simple and with structured replies.
    let export_name = [&[EXPORT_NAME][..], b"demo"].concat();
    let simple = Script::default().step(0, &[5]).step(RAW, &[0, 0, 0, 1]).step(OPTION, &export_name);
    let structured = greeted(0)
        .step(OPTION, &[STRUCTURED_REPLY])
        .step(OPTION, &meta(SET_META_CONTEXT, "base:allocation"))
        .step(OPTION, &info(GO, VOLUME));

    let mut seeds = vec![
        greeted(MANY_VOLUMES)
            .step(OPTION, &[LIST])
            .step(OPTION, &meta(LIST_META_CONTEXT, "base:"))
            .step(OPTION, &[ABORT]),
        greeted(FOR_VMS).step(OPTION, &info(INFO, "")).step(OPTION, &info(GO, "demo=7@web.12")),
        greeted(SLOW_LOOKUP)
            .step(OPTION, &info(GO, "new"))
            .step(FINISH_LOOKUP, &[0])
            .step(FINISH_LOOKUP, &[1]),
        greeted(NOT_JOINED).step(OPTION, &info(GO, VOLUME)),
    ];

    // Leave a read, write, flush, trim, cache, write-zeroes and block-status command pending. Then try the gateway's
    // events, or complete them, read (0) 16 MiB and disconnect (2).
    for opened in [simple, structured] {
        let busy = [0, 1, 3, 4, 5, 6, 7]
            .iter()
            .fold(opened, |script, kind| script.step(COMMAND, &command(*kind, 4096)));
        seeds.extend(gateway::with_events(&busy));
        seeds.push(
            busy.step(COMPLETE_ALL, &[]).step(COMMAND, &command(0, 16 << 20)).step(COMMAND, &command(2, 0)),
        );
    }
    seeds.into_iter().map(|script| script.0).collect()
}
