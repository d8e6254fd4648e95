//! A small NBD client: one request at a time, simple replies only. It is based on the protocol specification,
//! not on Holdfast's server, so each checks the other.

use crate::namespaces;
use crate::wait::TIMEOUT_MARK;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const MAGIC: u64 = 0x4e42_444d_4147_4943;
const OPTION_MAGIC: u64 = 0x4948_4156_454f_5054;
const OPTION_REPLY_MAGIC: u64 = 0x0003_e889_0455_65a9;
const REQUEST_MAGIC: u32 = 0x2560_9513;
const REPLY_MAGIC: u32 = 0x6744_6698;
const OPT_GO: u32 = 7;
const REP_ACK: u32 = 1;
const REP_INFO: u32 = 3;
const FIXED_NEWSTYLE_NO_ZEROES: u32 = 3;
/// Maximum length of an option reply, in bytes.
const OPTION_MAX: u32 = 1 << 16;
/// The error code for "no space left on device".
pub const NO_SPACE: u32 = 28;

/// An NBD request type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    Read = 0,
    Write = 1,
    Flush = 3,
    Trim = 4,
}

/// An error code that the NBD server sent in a reply, as opposed to a connection failure.
#[derive(Debug)]
pub struct Refused(pub u32);

impl std::fmt::Display for Refused {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the server answered with error {}", self.0)
    }
}
impl std::error::Error for Refused {}

/// Returns true if the error is a reply from the server and not a connection failure.
pub fn is_refusal(error: &io::Error) -> bool {
    refused_with(error).is_some()
}

/// Returns the server's error code, or `None` for a connection failure.
pub fn refused_with(error: &io::Error) -> Option<u32> {
    error.get_ref()?.downcast_ref::<Refused>().map(|refused| refused.0)
}

/// A connection to one export.
pub struct Client {
    stream: TcpStream,
    cookie: u64,
    size: u64,
}

impl Client {
    /// Connects to an export. `limit` is the response timeout.
    pub fn connect(address: &str, export: &str, limit: Duration) -> io::Result<Client> {
        let mut client = Self::begin_login(address, export, limit)?;
        client.finish_login()?;
        Ok(client)
    }

    /// Asks for an export, and does not wait for the answer.
    pub fn begin_login(address: &str, export: &str, limit: Duration) -> io::Result<Client> {
        let stream = TcpStream::connect((namespaces::enter(address), 10809))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(limit))?;
        let mut client = Client { stream, cookie: 0, size: 0 };
        client.request_export(export)?;
        Ok(client)
    }

    fn receive(&mut self, into: &mut [u8]) -> io::Result<()> {
        self.stream.read_exact(into).map_err(|error| match error.kind() {
            kind @ io::ErrorKind::WouldBlock => io::Error::new(kind, format!("{TIMEOUT_MARK} no answer")),
            _ => error,
        })
    }

    fn request_export(&mut self, export: &str) -> io::Result<()> {
        let mut greeting = [0; 18];
        self.receive(&mut greeting)?;
        if greeting[..8] != MAGIC.to_be_bytes() || greeting[8..16] != OPTION_MAGIC.to_be_bytes() {
            return Err(io::Error::other("this is no NBD server of the newstyle"));
        }
        let mut go = FIXED_NEWSTYLE_NO_ZEROES.to_be_bytes().to_vec();
        go.extend(OPTION_MAGIC.to_be_bytes());
        go.extend(OPT_GO.to_be_bytes());
        go.extend((export.len() as u32 + 6).to_be_bytes());
        go.extend((export.len() as u32).to_be_bytes());
        go.extend(export.as_bytes());
        go.extend([0, 0]);
        self.stream.write_all(&go)
    }

    /// Returns true if the server has already accepted the login that [`Self::begin_login`] sent.
    pub fn is_accepted(mut self) -> bool {
        self.stream.set_nonblocking(true).expect("the socket is open");
        self.finish_login().is_ok()
    }

    fn finish_login(&mut self) -> io::Result<()> {
        loop {
            let mut head = [0; 20];
            self.receive(&mut head)?;
            let kind = be32(&head[12..]);
            let len = be32(&head[16..]);
            if head[..8] != OPTION_REPLY_MAGIC.to_be_bytes() || len > OPTION_MAX {
                return Err(io::Error::other("an option reply is malformed"));
            }
            let mut data = vec![0; len as usize];
            self.receive(&mut data)?;
            match kind {
                REP_ACK => return Ok(()),
                REP_INFO if data.len() == 12 && data[..2] == [0, 0] => {
                    self.size = u64::from_be_bytes(data[2..10].try_into().expect("eight bytes"));
                }
                REP_INFO => {}
                error => return Err(io::Error::other(Refused(error))),
            }
        }
    }

    /// Returns the size of the export in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Sends a request without waiting for its reply; returns its cookie.
    pub fn send(&mut self, command: Command, offset: u64, len: u32, data: &[u8]) -> io::Result<u64> {
        self.cookie += 1;
        let mut request = Vec::with_capacity(28 + data.len());
        request.extend(REQUEST_MAGIC.to_be_bytes());
        request.extend(0u16.to_be_bytes());
        request.extend((command as u16).to_be_bytes());
        request.extend(self.cookie.to_be_bytes());
        request.extend(offset.to_be_bytes());
        request.extend(len.to_be_bytes());
        request.extend(data);
        self.stream.write_all(&request)?;
        Ok(self.cookie)
    }

    /// Waits for the next reply, which must match `cookie`, and reads `len` bytes of payload.
    pub fn reply(&mut self, cookie: u64, len: usize) -> io::Result<Vec<u8>> {
        let mut head = [0; 16];
        self.receive(&mut head)?;
        if be32(&head) != REPLY_MAGIC || head[8..] != cookie.to_be_bytes() {
            return Err(io::Error::other("this is not the reply to the request"));
        }
        match be32(&head[4..]) {
            0 => {}
            error => return Err(io::Error::other(Refused(error))),
        }
        let mut data = vec![0; len];
        self.receive(&mut data)?;
        Ok(data)
    }

    /// Receives and discards the replies to `count` reads of `len` bytes each, in any order.
    pub fn drain_replies(&mut self, count: usize, len: usize) -> io::Result<()> {
        let mut data = vec![0; len];
        for _ in 0..count {
            let mut head = [0; 16];
            self.receive(&mut head)?;
            match (be32(&head), be32(&head[4..])) {
                (REPLY_MAGIC, 0) => self.receive(&mut data)?,
                (REPLY_MAGIC, error) => return Err(io::Error::other(Refused(error))),
                _ => return Err(io::Error::other("this is no reply")),
            }
        }
        Ok(())
    }

    pub fn read(&mut self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let cookie = self.send(Command::Read, offset, len as u32, &[])?;
        self.reply(cookie, len)
    }

    pub fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        let cookie = self.send(Command::Write, offset, data.len() as u32, data)?;
        self.reply(cookie, 0).map(drop)
    }

    pub fn flush(&mut self) -> io::Result<()> {
        let cookie = self.send(Command::Flush, 0, 0, &[])?;
        self.reply(cookie, 0).map(drop)
    }

    pub fn trim(&mut self, offset: u64, len: u32) -> io::Result<()> {
        let cookie = self.send(Command::Trim, offset, len, &[])?;
        self.reply(cookie, 0).map(drop)
    }
}

fn be32(bytes: &[u8]) -> u32 {
    u32::from_be_bytes(bytes[..4].try_into().expect("four bytes"))
}
