//! Relays connections through a third host when two hosts cannot reach each other.
//!
//! The caller connects to the relay and asks it to connect to the destination. The caller then runs a second
//! TLS handshake with the destination inside that connection, so the relay is trusted only to forward bytes.
//! A relay forwards only between members, and never through a second relay. The tie-breaker of two rooms is no relay.
//!
//! Heartbeats normally determine the path (see `paths.rs`). A direct connection can still fail when they show
//! no problem, for example just after a daemon starts or if a port is blocked. The connection then uses a
//! relay on its own initiative, which is called a detour. The reverse detour takes the direct path while no relay
//! works: busy hosts may judge all their paths as broken, and would otherwise cut each other off.

use crate::connect::{CONNECT_TIMEOUT, ConnectError, ConnectStage, check_not_removed, connect, connect_over};
use crate::hello::{ANSWER_BYTES, Hello, HelloResponse, Purpose};
use crate::paths::Route;
use crate::stream::{configure, relayed};
use crate::{HostStream, Identity};
use holdfast_types::{HostId, PeerPath, ProcessIncarnation};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional_with_sizes};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Number of relays that are tried. The first to succeed is used.
const RELAY_CANDIDATES: usize = 3;
/// Time for which a relay may try alone, because each attempt costs two handshakes (as in RFC 8305, section 5).
const RELAY_HEAD_START: Duration = Duration::from_millis(100);
/// Timeout for a relay to connect to the destination. It is shorter than `CONNECT_TIMEOUT`, for which the
/// requesting host waits.
const REACH_TIMEOUT: Duration = Duration::from_millis(500);
/// Initial delay before a connection that makes a detour tries the chosen path again. The delay is
/// short, because a daemon that has just started soon becomes reachable. It doubles up to
/// `PROBE_MAX_DELAY`.
const PROBE_MIN_DELAY: Duration = Duration::from_millis(250);
const PROBE_MAX_DELAY: Duration = Duration::from_secs(10);
/// Timeout for a relay to receive the request that names the destination.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// A relay's buffer size per direction.
const RELAY_BUFFER_BYTES: usize = 64 << 10;
/// Size of an encoded relay request.
const REQUEST_BYTES: usize = 4;

/// An outgoing connection and its route.
pub struct Dialled {
    pub stream: HostStream,
    pub route: Route,
}

/// Connects to host `to`, directly or through a relay as needed. `address` is the host's own address, with
/// the port for `purpose`.
///
/// Heartbeats determine the known path. After some kinds of failure on that path, the other one is tried. Such a
/// connection is called a detour.
pub async fn dial(
    identity: &Identity,
    to: HostId,
    address: SocketAddr,
    purpose: Purpose,
) -> Result<Dialled, ConnectError> {
    let known_path = identity.paths().get(to);
    if known_path == Some(PeerPath::Relayed) {
        return match dial_relayed(identity, to, address, purpose).await {
            Err(error @ ConnectError::NoRelay { .. }) => {
                let stream = connect(identity, to, address, purpose, ProcessIncarnation(0))
                    .await
                    .map_err(|_| error)?;
                Ok(Dialled { stream, route: Route { relay: None, is_detour: true } })
            }
            relayed => relayed,
        };
    }

    let error = match connect(identity, to, address, purpose, ProcessIncarnation(0)).await {
        Ok(stream) => return Ok(Dialled { stream, route: Route::default() }),
        Err(error) => error,
    };

    let is_path_failure = match &error {
        // If heartbeats pass, so do large packets. The handshake is then late because a host is busy, and
        // more handshakes would make that worse.
        ConnectError::TimedOut { stage: ConnectStage::Handshake, .. } => known_path.is_none(),
        ConnectError::TimedOut { .. } | ConnectError::Network { .. } => true,
        // After a refusal, try a relay only if heartbeats reach the host. Its daemon is then running, so
        // something on the path must have refused the connection.
        ConnectError::Refused { .. } => known_path.is_some(),
        ConnectError::NotThePeer { .. } | ConnectError::PeerRefuses { .. } | ConnectError::NoRelay { .. } => {
            false
        }
    };
    if !is_path_failure || !identity.paths().may_make_detour(to, purpose) {
        return Err(error);
    }

    let Ok(mut dialled) = dial_relayed(identity, to, address, purpose).await else { return Err(error) };
    dialled.route.is_detour = true;
    tracing::warn!(host = to.0, %purpose, %error, "the direct path is failing; relaying through another host");
    Ok(dialled)
}

/// Waits until a connection should be replaced, because the path has changed or its relay is lost. Poll this
/// for the lifetime of the connection. Cancel safe.
///
/// A detour is a connection that was made after the preferred path had failed. It is outdated once that path works, which
/// is probed with growing pauses.
pub async fn outdated(identity: &Identity, route: Route, to: HostId, address: SocketAddr, purpose: Purpose) {
    let paths = identity.paths();
    let path_changed = async {
        if !route.is_detour {
            return paths.path_changed(route.path(), to).await;
        }

        // While this guard lives, the host is listed as reached through a relay.
        let _detour = route.relay.map(|_| paths.detour(to));

        let mut pause = PROBE_MIN_DELAY;
        loop {
            sleep(pause).await;
            pause = (pause * 2).min(PROBE_MAX_DELAY);

            // Compare the connection's path with that of the heartbeats, and probe the path that is not in use.
            let works = match (route.path(), paths.get(to)) {
                (PeerPath::Relayed, _) => {
                    connect(identity, to, address, purpose, ProcessIncarnation(0)).await.is_ok()
                }
                (PeerPath::Direct, Some(PeerPath::Relayed)) => {
                    dial_relayed(identity, to, address, purpose).await.is_ok()
                }
                (PeerPath::Direct, _) => return paths.path_changed(PeerPath::Direct, to).await,
            };
            if works {
                return;
            }
        }
    };

    tokio::select! {
        () = path_changed => {}
        () = paths.relay_lost(route) => {}
    }
}

/// Connects to host `to` through the first relay that succeeds.
///
/// The attempts overlap: the next relay is tried when an attempt fails, or after `RELAY_HEAD_START`.
pub async fn dial_relayed(
    identity: &Identity,
    to: HostId,
    address: SocketAddr,
    purpose: Purpose,
) -> Result<Dialled, ConnectError> {
    check_not_removed(identity, to, address)?;

    let mut attempts = JoinSet::new();
    let mut candidates = relays(identity, to, purpose).into_iter();
    loop {
        if let Some((relay, at)) = candidates.next() {
            let identity = identity.clone();
            attempts.spawn(async move {
                let stream = connect_via_relay(&identity, (relay, at), to, address, purpose).await?;
                Ok(Dialled { stream, route: Route { relay: Some(relay), is_detour: false } })
            });
        }

        let ended = tokio::select! {
            ended = attempts.join_next() => ended,
            () = sleep(RELAY_HEAD_START), if candidates.len() > 0 => continue,
        };

        // No attempt is running, and no relay is left.
        let Some(ended) = ended else { break };

        match ended {
            Ok(Ok(dialled)) => return Ok(dialled),
            // Give up if the peer is the wrong host or rejects this host. Trying another relay would lead to
            // the same peer.
            Ok(Err(error @ (ConnectError::NotThePeer { .. } | ConnectError::PeerRefuses { .. }))) => {
                return Err(error);
            }
            Ok(Err(_)) | Err(_) => {}
        }
    }
    Err(ConnectError::NoRelay { host: to, address })
}

/// Returns the relay candidates and their addresses, directly reachable hosts first. The member list is
/// rotated by the two host IDs, so different pairs of hosts prefer different relays.
fn relays(identity: &Identity, to: HostId, purpose: Purpose) -> Vec<(HostId, SocketAddr)> {
    let Some(roster) = identity.members().roster() else { return Vec::new() };
    let me = identity.host();
    let is_third = |host: &HostId| *host != me && *host != to;
    let at = |address: &str| purpose.address(address.parse().ok()?);
    let mut candidates: Vec<(HostId, SocketAddr)> = roster
        .members
        .iter()
        .filter(|(host, _)| is_third(host) && identity.paths().may_relay(**host))
        .filter_map(|(host, member)| Some((*host, at(&member.address)?)))
        .collect();

    if !candidates.is_empty() {
        let first = usize::from(me.0.wrapping_add(to.0)) % candidates.len();
        candidates.rotate_left(first);
    }

    let rank = |host: &HostId| match identity.paths().get(*host) {
        Some(PeerPath::Direct) => 0,
        None => 1,
        Some(PeerPath::Relayed) => 2,
    };
    candidates.sort_by_key(|(host, _)| rank(host));
    candidates.truncate(RELAY_CANDIDATES);
    candidates
}

async fn connect_via_relay(
    identity: &Identity,
    (relay, at): (HostId, SocketAddr),
    to: HostId,
    address: SocketAddr,
    purpose: Purpose,
) -> Result<HostStream, ConnectError> {
    let mut stream = connect(identity, relay, at, Purpose::Relay, ProcessIncarnation(0)).await?;
    let no_relay = || ConnectError::NoRelay { host: to, address };
    let asked = async {
        stream.write_all(&request(to, purpose)).await?;
        stream.flush().await?;
        let mut answer = [0; ANSWER_BYTES];
        stream.read_exact(&mut answer).await?;
        std::io::Result::Ok(HelloResponse::decode(&answer))
    };
    match timeout(CONNECT_TIMEOUT, asked).await {
        Ok(Ok(Some(HelloResponse::Welcome))) => {}
        _ => return Err(no_relay()),
    }
    tracing::debug!(host = to.0, relay = relay.0, %purpose, "relayed");
    let hello =
        Hello { purpose, host: identity.host(), incarnation: ProcessIncarnation(0), path: PeerPath::Relayed };
    connect_over(identity, to, address, relayed(stream), hello).await
}

fn request(to: HostId, purpose: Purpose) -> [u8; REQUEST_BYTES] {
    let [low, high] = to.0.to_le_bytes();
    [purpose.code(), 0, low, high]
}

/// Serves a member's relay request, forwarding bytes until either side closes.
pub(crate) async fn serve(mut stream: HostStream, identity: &Identity) -> std::io::Result<()> {
    let mut request = [0; REQUEST_BYTES];
    timeout(REQUEST_TIMEOUT, stream.read_exact(&mut request)).await??;
    let reached = match target(&request, identity).filter(|_| identity.paths().may_relay(identity.host())) {
        Some(address) => timeout(REACH_TIMEOUT, TcpStream::connect(address)).await.ok().and_then(Result::ok),
        None => None,
    };
    let permit = identity.paths().relay_permit();
    let Some((mut socket, _permit)) = reached.zip(permit) else {
        stream.write_all(&HelloResponse::Unreachable.encode()).await?;
        return stream.shutdown().await;
    };
    configure(&socket)?;
    if let Some(purpose) = Purpose::from_code(request[0]) {
        crate::stream::suit(&socket, purpose)?;
        stream.suit(purpose)?;
    }
    stream.write_all(&HelloResponse::Welcome.encode()).await?;
    stream.flush().await?;
    let copy =
        copy_bidirectional_with_sizes(&mut stream, &mut socket, RELAY_BUFFER_BYTES, RELAY_BUFFER_BYTES);
    tokio::select! {
        copied = copy => copied.map(drop),
        () = identity.paths().relaying_ended(identity.host()) => Ok(()),
    }
}

/// Returns the destination address of a relay request, or `None` if the request is not allowed. The
/// destination must be another cluster member, and this host must not need a relay to reach it.
fn target(request: &[u8; REQUEST_BYTES], identity: &Identity) -> Option<SocketAddr> {
    let [code, zero, low, high] = *request;
    let host = HostId(u16::from_le_bytes([low, high]));
    let purpose = Purpose::from_code(code).filter(|p| *p != Purpose::Relay && zero == 0)?;
    let roster = identity.members().roster()?;
    let is_broken = identity.paths().get(host) == Some(PeerPath::Relayed);
    let member = roster.members.get(&host).filter(|_| host != identity.host() && !is_broken)?;
    purpose.address(member.address.parse().ok()?)
}
