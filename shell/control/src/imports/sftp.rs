//! A blocking SFTP client that can only read.
//!
//! Source: draft-ietf-secsh-filexfer-02, which is version 3 of the protocol.

use crate::images::folder::Entry;
use bytes::{Buf, Bytes, TryGetError};
use rustix::fs::FileType;
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;

const PROTOCOL_VERSION: u32 = 3;
const INIT: u8 = 1;
const VERSION: u8 = 2;
const OPEN: u8 = 3;
const CLOSE: u8 = 4;
const READ: u8 = 5;
const LSTAT: u8 = 7;
const OPENDIR: u8 = 11;
const READDIR: u8 = 12;
const REALPATH: u8 = 16;
const STATUS: u8 = 101;
const HANDLE: u8 = 102;
const DATA: u8 = 103;
const NAME: u8 = 104;
const ATTRS: u8 = 105;
const STATUS_EOF: u32 = 1;
/// The flags and the empty attributes with which a file is opened.
const FOR_READING: [u8; 8] = [0, 0, 0, 1, 0, 0, 0, 0];
/// The length of a read that every server supports (section 3).
const PIECE_BYTES: usize = 32 << 10;
/// The largest packet that OpenSSH allows.
const MAX_PACKET_BYTES: usize = 256 << 10;
const MAX_LISTING_BYTES: usize = 16 << 20;
const MAX_OPEN_FILES: usize = 32;

/// The failure of a request.
#[derive(Debug, thiserror::Error)]
pub(super) enum Fault {
    /// The session is unusable, and another one may succeed.
    #[error("{0}")]
    Connection(#[from] io::Error),
    #[error("the server does not follow the SFTP protocol")]
    Protocol,
    #[error("the file is shorter than expected")]
    End,
    #[error("it is not a regular file")]
    NoFile,
    #[error("the server answers {0:?}")]
    Refused(String),
}

impl From<TryGetError> for Fault {
    fn from(_: TryGetError) -> Self {
        Self::Protocol
    }
}

/// A connection to a server. It must be dropped after [`Fault::Connection`] or [`Fault::Protocol`].
pub(super) struct Session {
    stream: UnixStream,
    /// The handles of the open files, by path.
    handles: BTreeMap<String, Bytes>,
}

impl Session {
    pub(super) fn begin(mut stream: UnixStream) -> Result<Self, Fault> {
        stream.write_all(&string(&[&[INIT][..], &PROTOCOL_VERSION.to_be_bytes()].concat()))?;
        let mut session = Self { stream, handles: BTreeMap::new() };
        session.receive(VERSION)?.1.map(|_| session)
    }

    /// Returns the path without links, and true for a folder.
    pub(super) fn resolve(&mut self, path: &str) -> Result<(String, bool), Fault> {
        let mut names = self.ask(REALPATH, path.as_bytes(), &[], NAME)?;
        names.try_get_u32()?;
        let real = take_text(&mut names)?;
        let is_folder = self.file_type(&real)? == FileType::Directory;
        Ok((real, is_folder))
    }

    /// Lists a folder without following links.
    pub(super) fn list(&mut self, path: &str) -> Result<Vec<(Entry, FileType)>, Fault> {
        // ESXi locks an open file, and on NFS that lock would appear in the list.
        self.close_files()?;
        let handle = take_string(&mut self.ask(OPENDIR, path.as_bytes(), &[], HANDLE)?)?;
        let mut entries = Vec::new();
        let mut budget = MAX_LISTING_BYTES;
        loop {
            let mut names = match self.ask(READDIR, &handle, &[], NAME) {
                Err(Fault::End) => break,
                names => names?,
            };
            budget = budget.checked_sub(names.len()).ok_or(Fault::Protocol)?;
            for _ in 0..names.try_get_u32()? {
                let name = take_text(&mut names)?;
                let _long_name = take_string(&mut names)?;
                entries.push(take_attributes(name, &mut names)?);
            }
        }
        self.ask(CLOSE, &handle, &[], STATUS)?;
        entries.retain(|(it, _)| !matches!(&*it.name, "" | "." | "..") && !it.name.contains('/'));
        Ok(entries)
    }

    /// Reads exactly `length` bytes. All pieces are requested at once, so that the connection stays busy.
    ///
    /// A piece is a range of at most `PIECE_BYTES`. If the server returns only a part of one, the next round asks for the
    /// rest.
    pub(super) fn read(&mut self, path: &str, offset: u64, length: usize) -> Result<Vec<u8>, Fault> {
        let handle = self.open(path)?;
        let mut data = vec![0; length];
        let starts = (0..length).step_by(PIECE_BYTES);
        let mut missing = Vec::from_iter(starts.map(|start| start..length.min(start + PIECE_BYTES)));

        while !missing.is_empty() {
            let mut asked = BTreeMap::from_iter((0..).zip(std::mem::take(&mut missing)));
            let requests = asked.iter().flat_map(|(id, piece)| {
                let start = offset.saturating_add(piece.start as u64).to_be_bytes();
                request(READ, *id, &handle, &[&start[..], &(piece.len() as u32).to_be_bytes()].concat())
            });
            self.stream.write_all(&Vec::from_iter(requests))?;

            // Receive all answers before looking at one, so that a refusal leaves the session usable.
            let answers: Vec<_> = asked.keys().map(|_| self.receive(DATA)).collect::<Result<_, _>>()?;
            for (id, answer) in answers {
                let bytes = take_string(&mut answer?)?;
                let piece = asked.remove(&id).filter(|piece| (1..=piece.len()).contains(&bytes.len()));
                let piece = piece.ok_or(Fault::Protocol)?;

                let end = piece.start + bytes.len();
                data[piece.start..end].copy_from_slice(&bytes);
                if end < piece.end {
                    missing.push(end..piece.end);
                }
            }
        }

        Ok(data)
    }

    fn open(&mut self, path: &str) -> Result<Bytes, Fault> {
        if let Some(handle) = self.handles.get(path) {
            return Ok(handle.clone());
        }
        if self.handles.len() >= MAX_OPEN_FILES {
            self.close_files()?;
        }
        if self.file_type(path)? != FileType::RegularFile {
            return Err(Fault::NoFile);
        }
        let handle = take_string(&mut self.ask(OPEN, path.as_bytes(), &FOR_READING, HANDLE)?)?;
        self.handles.insert(path.into(), handle.clone());
        Ok(handle)
    }

    fn close_files(&mut self) -> Result<(), Fault> {
        std::mem::take(&mut self.handles)
            .values()
            .try_for_each(|it| self.ask(CLOSE, it, &[], STATUS).map(drop))
    }

    fn file_type(&mut self, path: &str) -> Result<FileType, Fault> {
        Ok(take_attributes(String::new(), &mut self.ask(LSTAT, path.as_bytes(), &[], ATTRS)?)?.1)
    }

    fn ask(&mut self, kind: u8, subject: &[u8], rest: &[u8], expected: u8) -> Result<Bytes, Fault> {
        self.stream.write_all(&request(kind, 0, subject, rest))?;
        self.receive(expected)?.1
    }

    /// Returns the ID of the next answer, and its body or the server's refusal.
    fn receive(&mut self, expected: u8) -> Result<(u32, Result<Bytes, Fault>), Fault> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length)?;
        let length = Some(u32::from_be_bytes(length) as usize).filter(|length| *length <= MAX_PACKET_BYTES);
        let mut packet = vec![0; length.ok_or(Fault::Protocol)?];
        self.stream.read_exact(&mut packet)?;
        let mut packet = Bytes::from(packet);
        match (packet.try_get_u8()?, packet.try_get_u32()?) {
            (kind, id) if kind == expected => Ok((id, Ok(packet))),
            (STATUS, id) => match packet.try_get_u32()? {
                STATUS_EOF => Ok((id, Err(Fault::End))),
                _ => Ok((id, Err(Fault::Refused(take_text(&mut packet)?)))),
            },
            _ => Err(Fault::Protocol),
        }
    }
}

fn string(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes()[..], bytes].concat()
}

/// Encodes a request about a path or a handle.
fn request(kind: u8, id: u32, subject: &[u8], rest: &[u8]) -> Vec<u8> {
    string(&[&[kind][..], &id.to_be_bytes(), &string(subject), rest].concat())
}

fn take_string(packet: &mut Bytes) -> Result<Bytes, Fault> {
    let length = packet.try_get_u32()? as usize;
    (length <= packet.len()).then(|| packet.split_to(length)).ok_or(Fault::Protocol)
}

fn take_text(packet: &mut Bytes) -> Result<String, Fault> {
    Ok(String::from_utf8_lossy(&take_string(packet)?).into_owned())
}

/// Decodes the attributes of a file (section 5).
fn take_attributes(name: String, packet: &mut Bytes) -> Result<(Entry, FileType), Fault> {
    let flags = packet.try_get_u32()?;
    let mut field =
        |bit: u32, bytes| if (flags >> bit) & 1 == 1 { packet.try_get_uint(bytes) } else { Ok(0) };
    let length = field(0, 8)?;
    let _owner = field(1, 8)?;
    let mode = field(2, 4)?;
    let _accessed = field(3, 4)?;
    let modified = field(3, 4)?;
    let extensions = field(31, 4)?;
    (0..2 * extensions).try_for_each(|_| take_string(packet).map(drop))?;
    let kind = FileType::from_raw_mode(mode as u32);
    let is_folder = kind == FileType::Directory;
    let is_link = kind == FileType::Symlink;
    Ok((Entry { name, is_folder, is_link, length, modified }, kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(length: usize, answers: &[(u32, &[u8])]) -> Result<Vec<u8>, Fault> {
        let (stream, mut server) = UnixStream::pair().unwrap();
        answers.iter().for_each(|(id, data)| server.write_all(&request(DATA, *id, data, &[])).unwrap());
        server.shutdown(std::net::Shutdown::Write).unwrap();
        Session { stream, handles: [("a".into(), Bytes::new())].into() }.read("a", 0, length)
    }

    #[test]
    fn answers_may_be_short_or_out_of_order_but_never_leave_a_gap() {
        let first = [7; PIECE_BYTES];
        let data = read(PIECE_BYTES + 3, &[(1, b"a"), (0, &first), (0, b"bc")]).unwrap();
        assert_eq!(data, [&first[..], b"abc"].concat());
        assert!(matches!(read(PIECE_BYTES + 1, &[(1, b"a"), (1, b"a")]), Err(Fault::Protocol)));
        assert!(matches!(read(1, &[(0, b"ab")]), Err(Fault::Protocol)));
        assert!(matches!(read(1, &[(0, b"")]), Err(Fault::Protocol)));
        assert!(matches!(read(2, &[(0, b"a")]), Err(Fault::Connection(_))));
    }
}
