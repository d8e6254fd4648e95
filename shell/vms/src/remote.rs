//! Connections from one host to a VM process on another host.
//!
//! The client sends the process ID, and the server replies with one byte if the process exists.

use holdfast_host::Shared;
use holdfast_net::{ConnectError, HostStream, Purpose, dial};
use holdfast_types::{HostId, ProcessId};
use std::net::SocketAddr;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy_bidirectional_with_sizes};

/// Size of the buffer for each direction.
const BUFFER_BYTES: usize = 128 << 10;

/// Connects to a process on another host. Returns `None` if that host hangs up because it has no such
/// process.
pub(super) async fn connect(
    shared: &Shared,
    (host, address): (HostId, SocketAddr),
    purpose: Purpose,
    process: ProcessId,
) -> Result<Option<HostStream>, ConnectError> {
    let mut stream = dial(&shared.identity, host, address, purpose).await?.stream;
    let begun = async {
        stream.write_u64(process.0).await?;
        stream.flush().await?;
        stream.read_u8().await
    };
    Ok(begun.await.is_ok().then_some(stream))
}

/// Sends the client one byte to confirm that the requested VM process exists.
pub(super) async fn confirm(stream: &mut HostStream) -> std::io::Result<()> {
    stream.write_u8(1).await?;
    stream.flush().await
}

/// Confirms the connection, and copies data in both directions until it ends.
pub(super) async fn proxy(mut stream: HostStream, mut process: impl AsyncRead + AsyncWrite + Unpin) {
    if confirm(&mut stream).await.is_ok() {
        let _ = copy_bidirectional_with_sizes(&mut stream, &mut process, BUFFER_BYTES, BUFFER_BYTES).await;
    }
}
