//! Tells an initiator that it is not admitted. Its bytes never reach the engine, and it does not count as a session.
//!
//! Source: the NBD protocol document ("Fixed newstyle negotiation"), and RFC 7143, section 11.13.

use holdfast_engine::FrontEndKind;
use std::collections::VecDeque;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

/// Maximum number of refused connections that a listener keeps open. A new one displaces the oldest.
const MAX_REFUSED: usize = 16;
/// Time that a client gets to fetch its refusal.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of bytes that are discarded after a request's header.
const MAX_DISCARDED_BYTES: u32 = 16 << 10;

/// The greeting, with the flags for fixed newstyle and no zeroes.
const NBD_GREETING: &[u8] = b"NBDMAGICIHAVEOPT\0\x03";
const NBD_REPLY_MAGIC: u64 = 0x0003_e889_0455_65a9;
const NBD_OPT_EXPORT_NAME: u32 = 1;
const NBD_OPT_ABORT: u32 = 2;
const NBD_REP_ERR_POLICY: u32 = 1 << 31 | 2;
/// Maximum number of options that are answered. Clients try a few extensions before they report an error.
const MAX_NBD_OPTIONS: usize = 8;

const ISCSI_HEADER_BYTES: usize = 48;
const ISCSI_LOGIN_RESPONSE: u8 = 0x23;
const ISCSI_AUTHORIZATION_FAILURE: [u8; 2] = [2, 2];

/// The latest refused connections of one listener, oldest first.
#[derive(Default)]
pub(crate) struct Refused(VecDeque<JoinHandle<()>>);

impl Refused {
    /// Answers a client and closes its connection. Only NBD can carry `text`.
    pub(crate) fn answer(&mut self, kind: FrontEndKind, stream: TcpStream, text: String) {
        if self.0.len() == MAX_REFUSED
            && let Some(oldest) = self.0.pop_front()
        {
            oldest.abort();
        }
        self.0.push_back(tokio::task::spawn_local(async move {
            // The client may be gone or silent; ignore the error.
            let _ = match kind {
                FrontEndKind::Nbd => tokio::time::timeout(TIMEOUT, nbd(stream, &text)).await,
                FrontEndKind::Iscsi => tokio::time::timeout(TIMEOUT, iscsi(stream)).await,
            };
        }));
    }
}

async fn nbd(mut stream: TcpStream, text: &str) -> io::Result<()> {
    stream.write_all(NBD_GREETING).await?;
    let _flags = stream.read_u32().await?;
    for _ in 0..MAX_NBD_OPTIONS {
        let _magic = stream.read_u64().await?;
        let option = stream.read_u32().await?;
        let length = stream.read_u32().await?;
        if matches!(option, NBD_OPT_EXPORT_NAME | NBD_OPT_ABORT) || length > MAX_DISCARDED_BYTES {
            break;
        }
        discard(&mut stream, length).await?;
        let fields = [option, NBD_REP_ERR_POLICY, text.len() as u32].map(u32::to_be_bytes);
        stream
            .write_all(&[&NBD_REPLY_MAGIC.to_be_bytes(), fields.as_flattened(), text.as_bytes()].concat())
            .await?;
    }
    Ok(())
}

async fn iscsi(mut stream: TcpStream) -> io::Result<()> {
    let mut request = [0; ISCSI_HEADER_BYTES];
    let mut response = [0; ISCSI_HEADER_BYTES];
    stream.read_exact(&mut request).await?;
    response[0] = ISCSI_LOGIN_RESPONSE;
    // Repeat the session's ID and the task tag.
    response[8..20].copy_from_slice(&request[8..20]);
    response[36..38].copy_from_slice(&ISCSI_AUTHORIZATION_FAILURE);
    stream.write_all(&response).await?;
    // Closing with unread data would reset the connection before the client has read the response.
    discard(&mut stream, MAX_DISCARDED_BYTES).await
}

async fn discard(stream: &mut TcpStream, bytes: u32) -> io::Result<()> {
    tokio::io::copy(&mut stream.take(bytes.into()), &mut tokio::io::sink()).await.map(drop)
}
