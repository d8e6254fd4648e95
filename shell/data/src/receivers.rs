//! The connections on which peers send. Any shard may accept a connection. The connections are then spread over the
//! shards, so that all shards share the decryption. The reading shard's engine forwards the messages.

use crate::inbox::Inbox;
use crate::mail::{Mail, Mailboxes};
use holdfast_engine::shards::ShardId;
use holdfast_engine::{Input, Lane, PeerConnection};
use holdfast_net::{Accepted, FrameReader, HostStream, Listener, Purpose};
use std::io;
use std::net::TcpStream;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;

/// Bytes that a connection receives between two checks for hung or congested shards.
const BYTES_PER_LOOK: usize = 256 << 10;
/// Interval between checks of whether a shard's queue is still full.
const CONGESTION_PAUSE: Duration = Duration::from_millis(1);

/// An accepted connection.
pub(crate) struct Incoming {
    from: PeerConnection,
    stream: HostStream,
    /// The argument for [`Mailboxes::working_shard`].
    preferred: usize,
    /// A second handle, through which another thread can close the connection.
    _socket: Arc<TcpStream>,
}

/// Starts the tasks that receive for one shard.
#[derive(Clone)]
pub(crate) struct Receivers {
    shard: ShardId,
    mailboxes: Mailboxes,
    inbox: Rc<Inbox>,
}

impl Receivers {
    /// Accepts connections on `listener` until the thread exits.
    pub(crate) fn start(shard: ShardId, listener: Listener, mailboxes: Mailboxes, inbox: Rc<Inbox>) -> Self {
        let receivers = Self { shard, mailboxes: mailboxes.clone(), inbox };
        tokio::task::spawn_local(async move {
            // A peer dials again after an error.
            loop {
                tokio::task::spawn_local(assign(listener.accept().await, mailboxes.clone()));
            }
        });
        receivers
    }

    pub(crate) fn adopt(&self, incoming: Incoming) {
        let receivers = self.clone();
        let host = incoming.from.host;
        tokio::task::spawn_local(async move {
            if let Err(error) = receivers.receive(incoming).await {
                tracing::debug!(host = host.0, %error, "a peer's connection ended");
            }
        });
    }

    async fn receive(&self, incoming: Incoming) -> anyhow::Result<()> {
        let Incoming { from, mut stream, preferred, _socket } = incoming;
        stream.move_to_this_runtime()?;
        // Earlier frames may be lost. Only the I/O connection carries replies to client requests.
        if from.lane == Lane::Io {
            self.inbox.put(Input::PeerUp(from.host));
        }
        let mut reader = FrameReader::new(stream);
        let mut bytes = 0;
        while let Some(frame) = reader.read().await? {
            bytes += frame.header.len() + frame.payload.len();
            self.inbox.put(Input::Frame { from, header: frame.header, payload: frame.payload });
            if bytes >= BYTES_PER_LOOK {
                bytes = 0;
                // End the connection if another shard should read it, for example one that no longer hangs. The peer then
                // dials again.
                if self.mailboxes.working_shard(preferred) != self.shard {
                    break;
                }
                while self.mailboxes.is_congested() {
                    tokio::time::sleep(CONGESTION_PAUSE).await;
                }
            }
        }
        Ok(())
    }
}

/// Reads the greeting, which has the dialling shard and the peer's number of shards. Then posts the connection to the
/// shard that should read it.
async fn assign(accepted: Accepted, mailboxes: Mailboxes) -> io::Result<()> {
    let Accepted { host, purpose, number, mut stream, .. } = accepted;
    let lane = match purpose {
        Purpose::Data => Lane::Io,
        Purpose::Bulk => Lane::Bulk,
        _ => return Ok(()),
    };
    let shard = ShardId(stream.read_u8().await?);
    let shards = stream.read_u8().await?;
    let preferred = usize::from(host.0) * usize::from(shards) + shard.index();
    let reader = mailboxes.working_shard(preferred);
    let socket = Arc::new(stream.duplicate_socket()?);
    mailboxes.watch_socket(reader, &socket);
    let from = PeerConnection { host, shard, lane, number };
    mailboxes.post(reader, Mail::Peer(Box::new(Incoming { from, stream, preferred, _socket: socket })));
    Ok(())
}
