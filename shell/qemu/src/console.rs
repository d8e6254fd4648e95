//! Shares the guest's serial port among several clients.
//!
//! QEMU serves only one client, so the daemon connects once and forwards the output. A new console starts
//! with the guest's recent output. A slow client loses output and blocks neither the guest nor other clients.

use crate::process_dir::ProcessDir;
use holdfast_vm::{CONSOLE, CONSOLE_LOG};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex, split};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{broadcast, mpsc};

/// Amount of earlier output that is replayed to a new console.
const RECENT_BYTES: usize = 16 << 10;
/// Buffer size per client and direction.
const PIPE_BYTES: usize = 64 << 10;
/// Maximum number of output chunks queued for a client before it loses some.
const MAX_QUEUED_CHUNKS: usize = 256;

/// A client's end of the guest's serial port. The stream closes when the process exits.
pub type Console = DuplexStream;

/// All consoles of one process.
#[derive(Debug, Default)]
pub(crate) struct Consoles {
    hub: tokio::sync::Mutex<Option<Hub>>,
}

/// A handle to the shared connection to QEMU. The connection closes when the last handle is dropped.
#[derive(Clone, Debug)]
struct Hub {
    output: Arc<Mutex<Output>>,
    input: mpsc::Sender<Vec<u8>>,
}

#[derive(Debug)]
struct Output {
    recent: VecDeque<u8>,
    /// The channel that broadcasts the guest's output. `None` once the connection to QEMU is closed.
    clients: Option<broadcast::Sender<Vec<u8>>>,
}

impl Consoles {
    /// Opens a console, connecting to QEMU if necessary.
    pub(crate) async fn open(&self, folder: &ProcessDir) -> io::Result<Console> {
        let mut hub = self.hub.lock().await;
        if let Some(console) = hub.as_ref().and_then(Hub::console) {
            return Ok(console);
        }
        let stream = folder.connect(CONSOLE).await?;
        // Read the earlier output from the log only after connecting. Output written between the two steps
        // may be shown twice, which is better than losing it.
        let recent = folder.tail(CONSOLE_LOG, RECENT_BYTES);
        let new = hub.insert(Hub::new(stream, recent));
        new.console().ok_or_else(|| io::ErrorKind::ConnectionReset.into())
    }
}

impl Hub {
    fn new(stream: UnixStream, recent: Vec<u8>) -> Self {
        let clients = Some(broadcast::Sender::new(MAX_QUEUED_CHUNKS));
        let output = Arc::new(Mutex::new(Output { recent: recent.into(), clients }));
        let (input, typed) = mpsc::channel(16);
        let (read, write) = stream.into_split();
        let to = Arc::clone(&output);
        tokio::spawn(async move {
            tokio::select! {
                () = broadcast_output(read, &to) => {}
                () = forward_input(write, typed) => {}
            }
            to.lock().clients = None;
        });
        Self { output, input }
    }

    /// Adds a client. Returns `None` if the connection is closed.
    fn console(&self) -> Option<Console> {
        let (near, far) = duplex(PIPE_BYTES);
        let (recent, output) = {
            let output = self.output.lock();
            let recent: Vec<u8> = output.recent.iter().copied().collect();
            (recent, output.clients.as_ref()?.subscribe())
        };
        tokio::spawn(serve(far, recent, output, self.input.clone()));
        Some(near)
    }
}

/// Reads the guest's output continuously and broadcasts it, so that the guest never waits for a client.
async fn broadcast_output(mut from: OwnedReadHalf, to: &Mutex<Output>) {
    let mut bytes = vec![0; 4096];
    while let Ok(n @ 1..) = from.read(&mut bytes).await {
        let mut output = to.lock();
        output.recent.extend(&bytes[..n]);
        let old = output.recent.len().saturating_sub(RECENT_BYTES);
        output.recent.drain(..old);
        if let Some(clients) = &output.clients {
            // Ignore the error, which only means that no client is connected.
            let _ = clients.send(bytes[..n].to_vec());
        }
    }
}

async fn forward_input(mut to: OwnedWriteHalf, mut typed: mpsc::Receiver<Vec<u8>>) {
    while let Some(bytes) = typed.recv().await {
        if to.write_all(&bytes).await.is_err() {
            return;
        }
    }
}

/// Forwards bytes between a client and QEMU until either disconnects.
async fn serve(
    client: DuplexStream,
    recent: Vec<u8>,
    mut output: broadcast::Receiver<Vec<u8>>,
    input: mpsc::Sender<Vec<u8>>,
) {
    let (mut from, mut to) = split(client);
    let show_output = async {
        let mut bytes = recent;
        while to.write_all(&bytes).await.is_ok() {
            bytes = match output.recv().await {
                Ok(bytes) => bytes,
                Err(broadcast::error::RecvError::Lagged(_)) => b"\r\n[output was lost here]\r\n".to_vec(),
                Err(broadcast::error::RecvError::Closed) => return,
            };
        }
    };

    let forward_input = async {
        let mut bytes = [0; 1024];
        while let Ok(n @ 1..) = from.read(&mut bytes).await {
            if input.send(bytes[..n].to_vec()).await.is_err() {
                return;
            }
        }
    };

    tokio::select! {
        () = show_output => {}
        () = forward_input => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_stalled_client_blocks_neither_the_guest_nor_other_clients() {
        let (mut guest, stream) = UnixStream::pair().unwrap();
        let hub = Hub::new(stream, b"before ".to_vec());
        let mut deaf = hub.console().unwrap();
        let written = vec![b'.'; 8 << 20];
        guest.write_all(&written).await.unwrap();
        guest.write_all(b"the end").await.unwrap();
        guest.shutdown().await.unwrap();

        let mut heard = Vec::new();
        deaf.read_to_end(&mut heard).await.unwrap();
        assert!(heard.starts_with(b"before ...") && heard.ends_with(b"...the end"));
        assert!(heard.len() < written.len(), "something was lost");
        assert!(heard.windows(8).any(|w| w == b"was lost"), "and is said to be");
        assert!(hub.console().is_none(), "there is nobody to talk with any more");
    }
}
