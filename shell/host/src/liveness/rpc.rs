//! RPC between hosts, over one control connection per peer. It carries consensus messages, forwarded
//! proposals and `HostRequest`s.
//!
//! A frame's header holds the request ID and, in a request, the kind. The payload is the request or the
//! reply. An empty reply is a refusal, and its header has the reason.

use super::PeerWork;
use bytes::Bytes;
use futures::future::{BoxFuture, Either, TryFutureExt, select};
use holdfast_consensus::{Control, Transport, TransportError, TransportFault};
use holdfast_net::connect::Rejection;
use holdfast_net::{
    ConnectError, Dialled, FrameReader, FrameWriter, HostStream, Identity, MovedHosts, Purpose, Route,
    connect, dial, outdated,
};
use holdfast_types::{HostId, ProcessIncarnation};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, oneshot};

/// Timeout for a consensus request. The consensus library has shorter timeouts of its own.
const CONSENSUS_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a `HostRequest`. It is long because a segment check reads every copy in full.
const HOST_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum number of concurrently served requests of each kind per peer.
const MAX_IN_FLIGHT: usize = 256;
/// Time for which a host's known address is tried alone, before the address to which it may have moved.
const KNOWN_ADDRESS_HEAD_START: Duration = Duration::from_millis(50);

/// The service to which a request is addressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RpcKind {
    /// A request for the consensus adapter.
    Consensus,
    /// A `HostRequest`.
    Host,
}

impl RpcKind {
    const fn code(self) -> u8 {
        match self {
            RpcKind::Consensus => 1,
            RpcKind::Host => 2,
        }
    }
    fn from_code(code: u8) -> Option<Self> {
        [RpcKind::Consensus, RpcKind::Host].into_iter().find(|k| k.code() == code)
    }
}

/// The reason why a host gives no reply. The numbers are part of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoReply {
    Busy = 1,
    Stopping = 2,
    FormerMember = 3,
    UnknownRequest = 4,
}

impl NoReply {
    const ALL: [Self; 4] = [Self::Busy, Self::Stopping, Self::FormerMember, Self::UnknownRequest];

    fn text(self) -> &'static str {
        match self {
            Self::Busy => "it has too many requests in progress",
            Self::Stopping => "its daemon is stopping",
            Self::FormerMember => "it says that this host was expelled or removed",
            Self::UnknownRequest => "its version does not know the request",
        }
    }
}

/// Returns the header and the payload of the reply to request `number`.
fn encode_reply(number: [u8; 8], reply: Result<Bytes, NoReply>) -> (Bytes, Bytes) {
    let reason = reply.as_ref().err().map(|reason| *reason as u8);
    (number.into_iter().chain(reason).collect(), reply.unwrap_or_default())
}

/// The text for a refusal without a reason. Only version 0.1 gives none.
pub const NO_REASON: &str = "it refused the request";

/// Interprets a reply. `reason` is the header after the number.
fn decode_reply(reason: &[u8], payload: Bytes) -> Result<Bytes, TransportFault> {
    if !payload.is_empty() {
        return Ok(payload);
    }
    let known = NoReply::ALL.into_iter().find(|known| reason.first() == Some(&(*known as u8)));
    Err(TransportFault::NoAnswer { why: known.map_or(NO_REASON, NoReply::text).into() })
}

/// Client for requests to other hosts. Cheap to clone.
#[derive(Clone)]
pub struct RpcClient(Arc<Inner>);

struct Inner {
    identity: Identity,
    /// The runtime on which the connections run.
    runtime: Handle,
    peers: Mutex<BTreeMap<HostId, Peer>>,
    moved: OnceLock<MovedHosts>,
}

struct Peer {
    address: SocketAddr,
    requests: mpsc::Sender<Request>,
}

/// Channel that delivers a reply to the waiting caller.
type ReplySender = oneshot::Sender<Result<Bytes, TransportFault>>;

struct Request {
    kind: RpcKind,
    payload: Bytes,
    answer: ReplySender,
}

impl RpcClient {
    /// Creates a client. Connections are opened on first use.
    pub fn new(identity: Identity, runtime: Handle) -> Self {
        Self(Arc::new(Inner { identity, runtime, peers: Mutex::default(), moved: OnceLock::new() }))
    }

    /// Sets further addresses at which hosts are looked for. Only the first call has an effect.
    pub fn look_for(&self, moved: MovedHosts) {
        self.0.moved.get_or_init(|| moved);
    }

    /// Sends a request to a host and waits for the reply.
    pub async fn request(
        &self,
        to: HostId,
        address: &str,
        kind: RpcKind,
        payload: Bytes,
    ) -> Result<Bytes, TransportError> {
        let fault = |fault| TransportError { host: to, fault };
        let address: SocketAddr = address.parse().map_err(|_| {
            fault(TransportFault::NotSent { why: format!("{address:?} is not an address with a port") })
        })?;

        let (answer, wait) = oneshot::channel();
        let requests = self.requests(to, address);
        let no_answer = || fault(TransportFault::NoAnswer { why: "the connection ended".into() });
        if requests.send(Request { kind, payload, answer }).await.is_err() {
            return Err(no_answer());
        }

        let limit = match kind {
            RpcKind::Consensus => CONSENSUS_TIMEOUT,
            RpcKind::Host => HOST_TIMEOUT,
        };

        // The three results are those of the timeout, the reply channel and the request.
        match tokio::time::timeout(limit, wait).await {
            Ok(Ok(result)) => result.map_err(fault),
            Ok(Err(_)) => Err(no_answer()),
            Err(_) => Err(fault(TransportFault::NoAnswer { why: "no answer in time".into() })),
        }
    }

    fn requests(&self, to: HostId, address: SocketAddr) -> mpsc::Sender<Request> {
        let mut peers = self.0.peers.lock();
        match peers.get(&to) {
            Some(peer) if peer.address == address && !peer.requests.is_closed() => peer.requests.clone(),
            _ => {
                let (requests, receive) = mpsc::channel(MAX_IN_FLIGHT);
                let other = self.0.moved.get().and_then(|moved| moved.other_address(to, address));
                self.0.runtime.spawn(run_peer(self.0.identity.clone(), to, (address, other), receive));
                peers.insert(to, Peer { address, requests: requests.clone() });
                requests
            }
        }
    }
}

impl Transport for RpcClient {
    fn call(
        &self,
        to: HostId,
        address: String,
        request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let caller = self.clone();
        Box::pin(async move { caller.request(to, &address, RpcKind::Consensus, request).await })
    }
}

/// Connects to a peer on the first request, then sends requests and delivers replies. Returns when the
/// connection closes or the route changes, which fails all pending requests.
///
/// The peer may be reached at its `known` address, or at an `other` one. Each request carries a number, which its reply
/// repeats, so replies may arrive in any order.
async fn run_peer(
    identity: Identity,
    to: HostId,
    (known, other): (SocketAddr, Option<SocketAddr>),
    mut requests: mpsc::Receiver<Request>,
) {
    let Some(first) = requests.recv().await else { return };
    let (address, Dialled { stream, route }) = match dial_either(&identity, to, known, other).await {
        Ok(dialled) => dialled,
        Err(error) => return fail_queued(first, requests, &error),
    };

    let waiting: Mutex<BTreeMap<u64, ReplySender>> = Mutex::default();
    let (read, write) = stream.into_split();
    let answers = async {
        let mut reader = FrameReader::new(read);
        while let Ok(Some(frame)) = reader.read().await {
            let Some((number, reason)) = frame.header.split_first_chunk::<8>() else { return };
            let number = u64::from_le_bytes(*number);
            let answer = waiting.lock().remove(&number);
            if let Some(answer) = answer {
                let _ = answer.send(decode_reply(reason, frame.payload));
            }
        }
    };

    let asking = async {
        let mut writer = FrameWriter::new(write);
        let mut number = 0_u64;
        let mut next = Some(first);
        while let Some(request) = next {
            number += 1;
            {
                let mut waiting = waiting.lock();
                // Drop the entries of callers that stopped waiting.
                waiting.retain(|_, answer| !answer.is_closed());
                waiting.insert(number, request.answer);
            }

            let header = [&number.to_le_bytes()[..], &[request.kind.code()]].concat();
            if writer.queue(header.into(), vec![request.payload]).is_err() || writer.flush().await.is_err() {
                return;
            }
            next = requests.recv().await;
        }
    };

    tokio::select! {
        () = answers => {}
        () = asking => {}
        () = outdated(&identity, route, to, address, Purpose::Control) => {}
    }
}

/// Connects to host `to` at the first address that reaches it. On failure, returns the error for `known`.
async fn dial_either(
    identity: &Identity,
    to: HostId,
    known: SocketAddr,
    other: Option<SocketAddr>,
) -> Result<(SocketAddr, Dialled), ConnectError> {
    let at_known = dial(identity, to, known, Purpose::Control).map_ok(|dialled| (known, dialled));
    let Some(other) = other else { return at_known.await };
    // Use no relay here. A relay finds the host by its ID, so it would seem to confirm a wrong address.
    let at_other = async {
        tokio::time::sleep(KNOWN_ADDRESS_HEAD_START).await;
        let stream = connect(identity, to, other, Purpose::Control, ProcessIncarnation(0)).await?;
        Ok::<_, ConnectError>((other, Dialled { stream, route: Route::default() }))
    };
    match select(pin!(at_known), pin!(at_other)).await {
        Either::Left((Ok(reached), _)) | Either::Right((Ok(reached), _)) => Ok(reached),
        Either::Left((Err(error), at_other)) => at_other.await.map_err(|_| error),
        Either::Right((Err(_), at_known)) => at_known.await,
    }
}

fn fail_queued(first: Request, mut requests: mpsc::Receiver<Request>, error: &ConnectError) {
    requests.close();
    let fault = match error {
        ConnectError::PeerRefuses { reason: Rejection::Removed, .. } => TransportFault::Removed,
        _ => TransportFault::NotSent { why: error.to_string() },
    };
    let mut next = Some(first);
    while let Some(request) = next {
        let _ = request.answer.send(Err(fault.clone()));
        next = requests.try_recv().ok();
    }
}

/// Serves requests on an incoming control connection until it closes.
///
/// A request's header has its number in 8 bytes, and then its kind. The reply repeats the number, and is empty if the
/// request is refused. Each request runs in a task of its own.
pub(super) async fn serve(from: HostId, stream: HostStream, control: Control, work: mpsc::Sender<PeerWork>) {
    let (read, write) = stream.into_split();
    let mut reader = FrameReader::new(read);
    let (answers, mut to_write) = mpsc::channel::<(Bytes, Bytes)>(MAX_IN_FLIGHT);
    let [consensus_permits, host_permits] = [(); 2].map(|()| Arc::new(Semaphore::new(MAX_IN_FLIGHT)));

    let writing = tokio::spawn(async move {
        let mut writer = FrameWriter::new(write);
        while let Some((header, payload)) = to_write.recv().await {
            if writer.queue(header, vec![payload]).is_err() || writer.flush().await.is_err() {
                return;
            }
        }
    });

    while let Ok(Some(frame)) = reader.read().await {
        let Some((number, rest)) = frame.header.split_first_chunk::<8>() else { break };
        let Some(kind) = rest.first().and_then(|code| RpcKind::from_code(*code)) else { break };
        let number = *number;

        // Further consensus requests wait in the socket. Further host requests are refused instead, because
        // a busy control thread would otherwise hold up the consensus requests behind them.
        let permit = match kind {
            RpcKind::Consensus => consensus_permits.clone().acquire_owned().await.ok(),
            RpcKind::Host => host_permits.clone().try_acquire_owned().ok(),
        };
        let Some(permit) = permit else {
            // The peer may have disconnected; ignore the error.
            let _ = answers.send(encode_reply(number, Err(NoReply::Busy))).await;
            continue;
        };

        let control = control.clone();
        let work = work.clone();
        let answers = answers.clone();
        tokio::spawn(async move {
            let reply = match kind {
                RpcKind::Consensus => Ok(control.serve(from, frame.payload).await),
                RpcKind::Host => ask_control_thread(&work, from, frame.payload).await,
            };
            let _ = answers.send(encode_reply(number, reply)).await;
            drop(permit);
        });
    }

    writing.abort();
}

async fn ask_control_thread(
    work: &mpsc::Sender<PeerWork>,
    from: HostId,
    request: Bytes,
) -> Result<Bytes, NoReply> {
    let (reply, replied) = oneshot::channel();
    work.send(PeerWork::Request { from, request, reply }).await.map_err(|_| NoReply::Stopping)?;
    replied.await.map_err(|_| NoReply::Stopping)?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_stopping_daemon_says_so_and_a_missing_reason_is_not_guessed() {
        let (work, _) = mpsc::channel(1);
        let (header, payload) =
            encode_reply([0; 8], ask_control_thread(&work, HostId(1), Bytes::new()).await);
        let said = |reason: &[u8]| decode_reply(reason, payload.clone()).unwrap_err().to_string();
        assert_eq!(said(&header[8..]), "did not answer: its daemon is stopping");
        assert_eq!(said(&[]), "did not answer: it refused the request");
    }
}
