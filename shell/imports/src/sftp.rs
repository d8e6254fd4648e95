//! An SFTP client that can only read. Any number of calls may run at once, and their requests share the connection.
//!
//! A call must be polled to its end while the session lives, because a dropped one may leave a file open.
//!
//! Source: draft-ietf-secsh-filexfer-02, which is version 3 of the protocol.

use bytes::{Buf, Bytes, BytesMut, TryGetError};
use futures::future::try_join_all;
use holdfast_image_files::folder::Entry;
use parking_lot::Mutex;
use rustix::fs::FileType;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::{OnceCell, mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout};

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
const STATUS_NO_SUCH_FILE: u32 = 2;
/// The flags and the empty attributes with which a file is opened.
const FOR_READING: [u8; 8] = [0, 0, 0, 1, 0, 0, 0, 0];
/// The longest read that old versions of OpenSSH answer in full. Shorter ones are slower.
pub(super) const PIECE_BYTES: usize = 64 << 10;
/// The largest packet that OpenSSH allows.
const MAX_PACKET_BYTES: usize = 256 << 10;
const MAX_LISTING_BYTES: usize = 16 << 20;
/// The longest handle that the protocol allows (section 6.2).
const MAX_HANDLE_BYTES: usize = 256;
/// Number of open files at which those without a running read are closed.
const MAX_OPEN_FILES: usize = 32;
/// Number of requests that may await their answers. Their data must exceed the 2 MiB that OpenSSH lets travel at once.
pub(super) const MAX_REQUESTS: usize = 512;
/// Time without a byte after which a connection is given up, although its server still answers keepalives.
const STALL_TIMEOUT: Duration = Duration::from_secs(180);

/// The failure of a request.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum Fault {
    /// The session has ended, and another one may succeed.
    #[error("the connection has closed or stalled")]
    Connection,
    #[error("the server does not follow the SFTP protocol")]
    Protocol,
    #[error("the file is shorter than expected")]
    End,
    #[error("it is not a regular file")]
    NoFile,
    #[error("the server answers {0:?}")]
    Missing(String),
    #[error("the server answers {0:?}")]
    Refused(String),
}

impl From<TryGetError> for Fault {
    fn from(_: TryGetError) -> Self {
        Self::Protocol
    }
}

impl From<io::Error> for Fault {
    fn from(_: io::Error) -> Self {
        Self::Connection
    }
}

/// The handle of a file, or the failure to open it. All running reads of the file share one.
type OpenFile = Arc<OnceCell<Result<Bytes, Fault>>>;

/// A connection to a server.
pub(super) struct Session {
    requests: mpsc::Sender<Request>,
    /// The reason for which the session has ended.
    end: Arc<OnceLock<Fault>>,
    /// The files by their paths.
    files: Mutex<BTreeMap<String, OpenFile>>,
}

struct Request {
    kind: u8,
    /// A path or a handle.
    subject: Bytes,
    rest: Vec<u8>,
    reply: oneshot::Sender<Answer>,
}

struct Answer {
    kind: u8,
    body: Bytes,
}

impl Session {
    /// Greets the server, and starts the task that uses `stream`. The task ends with the session.
    pub(super) async fn begin(mut stream: UnixStream) -> Result<Self, Fault> {
        timeout(STALL_TIMEOUT, greet(&mut stream)).await.map_err(|_| Fault::Connection)??;

        let (requests, mut queue) = mpsc::channel(MAX_REQUESTS);
        let end = Arc::new(OnceLock::new());
        let session = Self { requests, end: end.clone(), files: Mutex::default() };
        tokio::spawn(async move {
            // The callers wake when `queue` and `pending` are dropped, and must then find the reason.
            let mut pending = BTreeMap::new();
            if let Err(fault) = exchange(stream, &mut queue, &mut pending).await {
                end.get_or_init(|| fault);
            }
        });
        Ok(session)
    }

    /// Returns the reason if the session has ended.
    pub(super) fn end(&self) -> Option<Fault> {
        self.requests.is_closed().then(|| self.reason())
    }

    /// Returns the path without links, and true for a folder.
    pub(super) async fn resolve(&self, path: &str) -> Result<(String, bool), Fault> {
        let mut names = self.ask_about(REALPATH, path, &[], NAME).await?;
        names.try_get_u32()?;
        let real = take_text(&mut names)?;
        let is_folder = self.file_type(&real).await? == FileType::Directory;
        Ok((real, is_folder))
    }

    /// Lists a folder without following links.
    ///
    /// ESXi locks an open file, and on NFS that lock would appear in the list. No read may therefore run meanwhile.
    pub(super) async fn list(&self, path: &str) -> Result<Vec<(Entry, FileType)>, Fault> {
        self.close_idle_files().await?;
        let handle = take_handle(self.ask_about(OPENDIR, path, &[], HANDLE).await?)?;
        let entries = self.entries(&handle).await;
        self.ask(CLOSE, handle, &[], STATUS).await?;
        entries
    }

    async fn entries(&self, folder: &Bytes) -> Result<Vec<(Entry, FileType)>, Fault> {
        let mut entries = Vec::new();
        let mut budget = MAX_LISTING_BYTES;
        loop {
            let mut names = match self.ask(READDIR, folder.clone(), &[], NAME).await {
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
        entries.retain(|(it, _)| !matches!(&*it.name, "" | "." | "..") && !it.name.contains('/'));
        Ok(entries)
    }

    /// Reads exactly `length` bytes. All pieces are requested at once, so that the connection stays busy.
    pub(super) async fn read(&self, path: &str, offset: u64, length: usize) -> Result<Vec<u8>, Fault> {
        // Holding `file` keeps it open.
        let file = self.files.lock().entry(path.into()).or_default().clone();
        let handle = file.get_or_init(|| self.open(path)).await.clone()?;

        let mut data = vec![0; length];
        let pieces = data.chunks_mut(PIECE_BYTES).enumerate().map(|(index, piece)| {
            self.fill(&handle, offset.saturating_add((index * PIECE_BYTES) as u64), piece)
        });
        try_join_all(pieces).await?;
        Ok(data)
    }

    /// Reads one piece. The server may return only a part of it at a time.
    async fn fill(&self, handle: &Bytes, mut offset: u64, mut missing: &mut [u8]) -> Result<(), Fault> {
        while !missing.is_empty() {
            let range = [&offset.to_be_bytes()[..], &(missing.len() as u32).to_be_bytes()].concat();
            let bytes = take_string(&mut self.ask(READ, handle.clone(), &range, DATA).await?)?;
            let part = missing.split_off_mut(..bytes.len()).filter(|part| !part.is_empty());
            part.ok_or(Fault::Protocol)?.copy_from_slice(&bytes);
            offset = offset.saturating_add(bytes.len() as u64);
        }
        Ok(())
    }

    /// Opens a file that is in `files`. A failure removes it from there, so that a later read tries again.
    async fn open(&self, path: &str) -> Result<Bytes, Fault> {
        let opening = async {
            if self.files.lock().len() > MAX_OPEN_FILES {
                self.close_idle_files().await?;
            }
            if self.file_type(path).await? != FileType::RegularFile {
                return Err(Fault::NoFile);
            }
            take_handle(self.ask_about(OPEN, path, &FOR_READING, HANDLE).await?)
        };
        opening.await.inspect_err(|_| drop(self.files.lock().remove(path)))
    }

    async fn close_idle_files(&self) -> Result<(), Fault> {
        let idle = Vec::from_iter(self.files.lock().extract_if(.., |_, file| Arc::strong_count(file) == 1));
        let handles = idle.into_iter().filter_map(|(_, file)| file.get()?.clone().ok());
        try_join_all(handles.map(|handle| self.ask(CLOSE, handle, &[], STATUS))).await.map(drop)
    }

    async fn file_type(&self, path: &str) -> Result<FileType, Fault> {
        let mut attributes = self.ask_about(LSTAT, path, &[], ATTRS).await?;
        Ok(take_attributes(String::new(), &mut attributes)?.1)
    }

    async fn ask_about(&self, kind: u8, path: &str, rest: &[u8], expected: u8) -> Result<Bytes, Fault> {
        self.ask(kind, Bytes::copy_from_slice(path.as_bytes()), rest, expected).await
    }

    /// Returns the body of the answer, or the server's refusal.
    async fn ask(&self, kind: u8, subject: Bytes, rest: &[u8], expected: u8) -> Result<Bytes, Fault> {
        let (reply, answer) = oneshot::channel();
        let request = Request { kind, subject, rest: rest.into(), reply };
        self.requests.send(request).await.map_err(|_| self.reason())?;

        let Answer { kind, mut body } = answer.await.map_err(|_| self.reason())?;
        match kind {
            _ if kind == expected => Ok(body),
            STATUS => Err(match body.try_get_u32()? {
                STATUS_EOF => Fault::End,
                STATUS_NO_SUCH_FILE => Fault::Missing(take_text(&mut body)?),
                _ => Fault::Refused(take_text(&mut body)?),
            }),
            _ => Err(Fault::Protocol),
        }
    }

    fn reason(&self) -> Fault {
        self.end.get().cloned().unwrap_or(Fault::Connection)
    }
}

async fn greet(stream: &mut UnixStream) -> Result<(), Fault> {
    stream.write_all(&string(&[&[INIT][..], &PROTOCOL_VERSION.to_be_bytes()].concat())).await?;
    let mut packet = vec![0; packet_length(stream.read_u32().await?)?];
    stream.read_exact(&mut packet).await?;
    if packet.first() == Some(&VERSION) { Ok(()) } else { Err(Fault::Protocol) }
}

/// Sends the requests of `queue`, and hands out their answers, until the session is dropped or the connection fails.
async fn exchange(
    mut stream: UnixStream,
    queue: &mut mpsc::Receiver<Request>,
    pending: &mut BTreeMap<u32, oneshot::Sender<Answer>>,
) -> Result<(), Fault> {
    let (mut reader, mut writer) = stream.split();
    let mut outgoing = BytesMut::new();
    let mut incoming = BytesMut::new();
    let mut id = 0_u32;
    let mut silent_since = Instant::now();
    loop {
        incoming.reserve(MAX_PACKET_BYTES);
        // A server could answer requests without reading them.
        let has_room = pending.len() < MAX_REQUESTS && outgoing.len() < MAX_PACKET_BYTES;

        // The order collects many requests for one write.
        tokio::select! {
            biased;
            next = queue.recv(), if has_room => {
                let Some(Request { kind, subject, rest, reply }) = next else { return Ok(()) };
                if pending.is_empty() {
                    silent_since = Instant::now();
                }
                id = id.wrapping_add(1);
                pending.insert(id, reply);
                outgoing.extend_from_slice(&request(kind, id, &subject, &rest));
            }
            written = writer.write_buf(&mut outgoing), if !outgoing.is_empty() => drop(written?),
            count = reader.read_buf(&mut incoming) => {
                if count? == 0 {
                    return Err(Fault::Connection);
                }
                silent_since = Instant::now();
                while let Some(mut body) = take_packet(&mut incoming)? {
                    let kind = body.try_get_u8()?;
                    let reply = pending.remove(&body.try_get_u32()?).ok_or(Fault::Protocol)?;
                    // The read may have failed at another piece.
                    _ = reply.send(Answer { kind, body });
                }
            }
            () = sleep_until(silent_since + STALL_TIMEOUT), if !pending.is_empty() || !has_room => {
                return Err(Fault::Connection);
            }
        }
    }
}

fn packet_length(stated: u32) -> Result<usize, Fault> {
    Some(stated as usize).filter(|length| *length <= MAX_PACKET_BYTES).ok_or(Fault::Protocol)
}

/// Removes the first packet from `incoming`, if it is complete.
fn take_packet(incoming: &mut BytesMut) -> Result<Option<Bytes>, Fault> {
    let Some((stated, rest)) = incoming.split_first_chunk() else { return Ok(None) };
    let length = packet_length(u32::from_be_bytes(*stated))?;
    if rest.len() < length {
        return Ok(None);
    }
    incoming.advance(size_of::<u32>());
    Ok(Some(incoming.split_to(length).freeze()))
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

fn take_handle(mut packet: Bytes) -> Result<Bytes, Fault> {
    let handle = take_string(&mut packet)?;
    // A copy does not keep the receive buffer alive.
    (handle.len() <= MAX_HANDLE_BYTES).then(|| Bytes::copy_from_slice(&handle)).ok_or(Fault::Protocol)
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
mod tests;
