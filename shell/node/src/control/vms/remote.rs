//! Connections between nodes that belong to one process of a virtual machine. Each begins with the process's number; one byte says that it is
//! there, and what follows is between the two ends.

use crate::control::Shared;
use holdfast_net::{ConnectError, NodeStream, Purpose, dial};
use holdfast_types::{NodeId, ProcessId};
use std::net::SocketAddr;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy_bidirectional};

/// A connection with a process of another node. None: that node has no such process now, and hung up.
pub(super) async fn connect(
    shared: &Shared,
    (node, address): (NodeId, SocketAddr),
    purpose: Purpose,
    process: ProcessId,
) -> Result<Option<NodeStream>, ConnectError> {
    let mut stream = dial(&shared.identity, node, address, purpose).await?.stream;
    let begun = async {
        stream.write_u64(process.0).await?;
        stream.flush().await?;
        stream.read_u8().await
    };
    Ok(begun.await.is_ok().then_some(stream))
}

/// Says that the process is there, and carries what it and the other node have for each other, until either ends.
pub(super) async fn proxy(mut stream: NodeStream, mut process: impl AsyncRead + AsyncWrite + Unpin) {
    if stream.write_u8(1).await.is_ok() && stream.flush().await.is_ok() {
        let _ = copy_bidirectional(&mut stream, &mut process).await;
    }
}
