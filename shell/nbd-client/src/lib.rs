//! A blocking NBD client with one request in flight, for this host's own server. Source: the NBD protocol document,
//! "Fixed newstyle negotiation" and "Structured reply chunk message".
#![forbid(unsafe_code)]

use bytes::{Buf, BufMut};
use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;

/// The NBD socket that serves every volume, relative to the directory of the VM processes.
pub const TRUSTED_SOCKET: &str = "disks/nbd.sock";

const OPTION_MAGIC: u64 = 0x4948_4156_454f_5054;
const REQUEST_MAGIC: u32 = 0x2560_9513;
const SIMPLE_REPLY_MAGIC: u32 = 0x6744_6698;
/// Fixed newstyle, without padding.
const CLIENT_FLAGS: u32 = 3;

const OPTION_GO: u32 = 7;
const OPTION_STRUCTURED_REPLY: u32 = 8;
const OPTION_SET_META_CONTEXT: u32 = 10;
const REPLY_ACK: u32 = 1;
const REPLY_INFO: u32 = 3;
const REPLY_ERROR: u32 = 1 << 31;
const INFO_EXPORT: u16 = 0;

const READ: u16 = 0;
const WRITE: u16 = 1;
const FLUSH: u16 = 3;
const WRITE_ZEROES: u16 = 6;
const BLOCK_STATUS: u16 = 7;

const CHUNK_DONE: u16 = 1;
const CHUNK_DATA: u16 = 1;
const CHUNK_HOLE: u16 = 2;
const CHUNK_STATUS: u16 = 5;
const CHUNK_ERROR: u16 = 1 << 15;
const STATE_ZERO: u32 = 2;
/// Maximum length of a status request. The engine serves no other client while it answers such a request.
const MAX_STATUS_BYTES: u64 = 32 << 20;

/// A connection to one export.
pub struct Nbd {
    stream: UnixStream,
    /// The export's name without IDs, for messages.
    name: String,
    pub size: u64,
}

impl Nbd {
    pub fn connect(export: &str) -> io::Result<Nbd> {
        Self::connect_to(TRUSTED_SOCKET, export)
    }

    pub fn connect_to(socket: &str, export: &str) -> io::Result<Nbd> {
        Self::open(UnixStream::connect(socket)?, export)
    }

    /// Opens an export over a connection that the caller has made, and may have given timeouts.
    pub fn open(stream: UnixStream, export: &str) -> io::Result<Nbd> {
        let name =
            export.split('=').next().filter(|name| !name.is_empty()).unwrap_or("the volume").to_owned();
        let mut nbd = Nbd { stream, name, size: 0 };
        nbd.take(18)?;
        nbd.stream.write_all(&CLIENT_FLAGS.to_be_bytes())?;
        let text = |text: &str| [&(text.len() as u32).to_be_bytes(), text.as_bytes()].concat();
        nbd.option(OPTION_STRUCTURED_REPLY, &[])?;
        nbd.option(
            OPTION_SET_META_CONTEXT,
            &[text(export), vec![0, 0, 0, 1], text("base:allocation")].concat(),
        )?;
        nbd.option(OPTION_GO, &[text(export), vec![0, 0]].concat())?;
        Ok(nbd)
    }

    fn take(&mut self, len: usize) -> io::Result<bytes::Bytes> {
        let mut bytes = vec![0; len];
        let lost =
            |_| io::Error::other(format!("{} was deleted, or this host's daemon has stopped", self.name));
        self.stream.read_exact(&mut bytes).map_err(lost)?;
        Ok(bytes.into())
    }

    fn option(&mut self, option: u32, data: &[u8]) -> io::Result<()> {
        let mut request = Vec::new();
        request.put_u64(OPTION_MAGIC);
        request.put_u32(option);
        request.put_u32(data.len() as u32);
        self.stream.write_all(&[&request, data].concat())?;
        loop {
            let mut head = self.take(20)?.slice(12..);
            let kind = head.get_u32();
            let len = head.get_u32();
            let mut data = self.take(len as usize)?;
            match kind {
                REPLY_ACK => return Ok(()),
                REPLY_INFO if data.try_get_u16()? == INFO_EXPORT => self.size = data.try_get_u64()?,
                REPLY_ERROR.. => return Err(io::Error::other(format!("{} no longer exists", self.name))),
                _ => {}
            }
        }
    }

    /// Sends a request, and returns the type and the payload of each chunk of the reply.
    fn request(
        &mut self,
        command: u16,
        offset: u64,
        len: u32,
        data: &[u8],
    ) -> io::Result<Vec<(u16, bytes::Bytes)>> {
        // The flags are zero and share a word with the command. The cookie is zero too, since only one request is in
        // flight.
        let mut request = Vec::new();
        request.put_u32(REQUEST_MAGIC);
        request.put_u32(command.into());
        request.put_u64(0);
        request.put_u64(offset);
        request.put_u32(len);
        self.stream.write_all(&request)?;
        self.stream.write_all(data)?;

        // A simple reply has 16 bytes and no payload. A structured reply is a series of chunks, each with 4 more bytes of
        // header for its length.
        let mut chunks = Vec::new();
        let mut error = 0;
        loop {
            let mut head = self.take(16)?;
            if head.get_u32() == SIMPLE_REPLY_MAGIC {
                error = head.get_u32();
                break;
            }

            let flags = head.get_u16();
            let kind = head.get_u16();
            let len = self.take(4)?.get_u32();
            let mut payload = self.take(len as usize)?;
            match kind {
                CHUNK_ERROR.. => error = payload.try_get_u32()?,
                _ => chunks.push((kind, payload)),
            }
            if flags & CHUNK_DONE != 0 {
                break;
            }
        }

        // NBD's error numbers are those of Linux.
        let failed =
            || format!("{} at byte {offset}: {}", self.name, io::Error::from_raw_os_error(error as i32));
        if error == 0 { Ok(chunks) } else { Err(io::Error::other(failed())) }
    }

    /// Fills the buffer. Bytes after the export's end read as zeros.
    pub fn read(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        buffer.fill(0);
        let len = self.size.saturating_sub(offset).min(buffer.len() as u64) as usize;
        if len == 0 {
            return Ok(());
        }
        let mut received = 0;
        for (kind, mut payload) in self.request(READ, offset, len as u32, &[])? {
            match kind {
                CHUNK_DATA => {
                    let start = payload.try_get_u64()?.wrapping_sub(offset) as usize;
                    let place = buffer.get_mut(start..).and_then(|rest| rest.get_mut(..payload.len()));
                    place.ok_or(io::ErrorKind::InvalidData)?.copy_from_slice(&payload);
                    received += payload.len();
                }
                CHUNK_HOLE => received += payload.try_get_u64().and_then(|_| payload.try_get_u32())? as usize,
                _ => {}
            }
        }
        if received == len { Ok(()) } else { Err(io::ErrorKind::InvalidData.into()) }
    }

    pub fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.request(WRITE, offset, data.len() as u32, data).map(drop)
    }

    pub fn flush(&mut self) -> io::Result<()> {
        self.request(FLUSH, 0, 0, &[]).map(drop)
    }

    pub fn write_zeros(&mut self, offset: u64, len: u32) -> io::Result<()> {
        self.request(WRITE_ZEROES, offset, len, &[]).map(drop)
    }

    /// Returns false only if the whole range reads as zeros.
    pub fn has_data(&mut self, mut offset: u64, len: u64) -> io::Result<bool> {
        let end = (offset + len).min(self.size);
        while offset < end {
            let before = offset;
            let chunks =
                self.request(BLOCK_STATUS, offset, (end - offset).min(MAX_STATUS_BYTES) as u32, &[])?;
            for (_, mut runs) in chunks.into_iter().filter(|(kind, _)| *kind == CHUNK_STATUS) {
                runs.try_get_u32()?;
                while runs.has_remaining() && offset < end {
                    offset += u64::from(runs.try_get_u32()?);
                    if runs.try_get_u32()? & STATE_ZERO == 0 {
                        return Ok(true);
                    }
                }
            }
            if offset == before {
                return Err(io::ErrorKind::InvalidData.into());
            }
        }
        Ok(false)
    }
}
