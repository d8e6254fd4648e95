//! The guest's serial port for several people at once. QEMU serves one client: that is this daemon, and each console is fed
//! from there. A console begins with the last of what the guest wrote; a slow one loses output, and holds up nobody.

use crate::process_dir::ProcessDir;
use holdfast_vm::{CONSOLE, CONSOLE_LOG};
use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex, split};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{broadcast, mpsc};

/// A console begins with so much of what was written before.
const RECENT_BYTES: usize = 16 << 10;
/// What lies between the guest and a client in each direction.
const PIPE_BYTES: usize = 64 << 10;
/// So many pieces of output wait for a client before it loses some.
const MAX_QUEUED_CHUNKS: usize = 256;

/// One client's end of the guest's serial port. It ends when the process does.
pub type Console = DuplexStream;

/// All consoles of one process.
#[derive(Debug, Default)]
pub(crate) struct Consoles {
    hub: tokio::sync::Mutex<Option<Hub>>,
}

/// The connection with QEMU, seen from a client. It lasts as long as one of these does.
#[derive(Clone, Debug)]
struct Hub {
    output: Arc<Mutex<Output>>,
    input: mpsc::Sender<Vec<u8>>,
}

#[derive(Debug)]
struct Output {
    recent: VecDeque<u8>,
    /// `None` once the connection is gone.
    clients: Option<broadcast::Sender<Vec<u8>>>,
}

impl Consoles {
    /// Another console.
    pub(crate) async fn open(&self, folder: &ProcessDir) -> io::Result<Console> {
        let mut hub = self.hub.lock().await;
        if let Some(console) = hub.as_ref().and_then(Hub::console) {
            return Ok(console);
        }
        let stream = folder.connect(CONSOLE).await?;
        // What is written at this very moment may be shown twice, which is better than not at all.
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
            lock(&to).clients = None;
        });
        Self { output, input }
    }

    /// Another client, if there is still a connection.
    fn console(&self) -> Option<Console> {
        let (near, far) = duplex(PIPE_BYTES);
        let (recent, output) = {
            let output = lock(&self.output);
            let recent: Vec<u8> = output.recent.iter().copied().collect();
            (recent, output.clients.as_ref()?.subscribe())
        };
        tokio::spawn(serve(far, recent, output, self.input.clone()));
        Some(near)
    }
}

/// Reads what the guest writes, always: a guest must not wait for who looks at it.
async fn broadcast_output(mut from: OwnedReadHalf, to: &Mutex<Output>) {
    let mut bytes = vec![0; 4096];
    while let Ok(n @ 1..) = from.read(&mut bytes).await {
        let mut output = lock(to);
        output.recent.extend(&bytes[..n]);
        let old = output.recent.len().saturating_sub(RECENT_BYTES);
        output.recent.drain(..old);
        if let Some(clients) = &output.clients {
            // Nobody may be looking.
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

/// Carries bytes between one client and the connection with QEMU, until one of them is gone.
async fn serve(
    client: DuplexStream,
    recent: Vec<u8>,
    mut output: broadcast::Receiver<Vec<u8>>,
    input: mpsc::Sender<Vec<u8>>,
) {
    let (mut from, mut to) = split(client);
    let shown = async {
        let mut bytes = recent;
        while to.write_all(&bytes).await.is_ok() {
            bytes = match output.recv().await {
                Ok(bytes) => bytes,
                Err(broadcast::error::RecvError::Lagged(_)) => b"\r\n[output was lost here]\r\n".to_vec(),
                Err(broadcast::error::RecvError::Closed) => return,
            };
        }
    };
    let typed = async {
        let mut bytes = [0; 1024];
        while let Ok(n @ 1..) = from.read(&mut bytes).await {
            if input.send(bytes[..n].to_vec()).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = shown => {}
        () = typed => {}
    }
}

fn lock(output: &Mutex<Output>) -> std::sync::MutexGuard<'_, Output> {
    // No holder leaves it half changed.
    output.lock().unwrap_or_else(PoisonError::into_inner)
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
