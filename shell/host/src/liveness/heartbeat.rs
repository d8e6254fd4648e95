//! Sends heartbeats over dedicated connections, so that bulk data cannot delay them.
//!
//! Each host connects to every other host and sends its own heartbeats on that connection. At the director's
//! request, it also sends them through a relay host.

use crate::events::Events;
use crate::events::refused_connections::ConnectFailureLog;
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_cluster::{ClusterMap, FormatSupport};
use holdfast_consensus::{HeartbeatEvent, HeartbeatNetwork, HeartbeatStatus};
use holdfast_net::{
    ConnectError, Delivery, Dialled, FrameReader, FrameWriter, HostStream, Identity, Purpose, connect,
    dial_relayed,
};
use holdfast_types::{HostId, Packets, PeerPath, ProcessIncarnation};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

/// Maximum number of `HeartbeatEvent`s queued for the director.
const FACT_QUEUE_LEN: usize = 1024;
/// Maximum number of heartbeats queued for a peer. Stale heartbeats are useless, so the queue is short.
const SEND_QUEUE_LEN: usize = 2;
/// Time without an outgoing heartbeat after which a connection is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for which a heartbeat may lack its acknowledgement. If a daemon does not read, its kernel waits 40 ms before it
/// acknowledges. This is less than the interval of heartbeats, so a broken path shows at the next one.
const ACK_TIMEOUT: Duration = Duration::from_millis(80);
/// Time for which a host's reported status stays valid after its last heartbeat.
const STATUS_TTL: Duration = Duration::from_nanos(holdfast_agent::HEARTBEAT_TIMEOUT.0);

/// The heartbeat connections of this host, and the latest status received from each peer.
pub struct Heartbeats {
    identity: Identity,
    unreachable: Arc<ConnectFailureLog>,
    peers: Mutex<BTreeMap<(HostId, PeerPath), Peer>>,
    facts: mpsc::Sender<HeartbeatEvent>,
    received: tokio::sync::Mutex<mpsc::Receiver<HeartbeatEvent>>,
    /// Arrival time of each host's last heartbeat.
    last_received: Mutex<BTreeMap<HostId, Instant>>,
    /// The status that each host last reported, including this host.
    statuses: Mutex<BTreeMap<HostId, LastBeat>>,
    packets: Arc<Mutex<PacketTotals>>,
}

/// The content of a host's last heartbeat.
struct LastBeat {
    status: HeartbeatStatus,
    support: FormatSupport,
}

/// Numbers of packets `(sent, lost)` on the direct path to each host since the daemon started.
pub type PacketTotals = BTreeMap<HostId, (u64, u64)>;

/// A peer's address and its queue of outgoing heartbeats.
type Peer = (SocketAddr, mpsc::Sender<Bytes>);

impl Heartbeats {
    pub fn new(identity: Identity, events: Events) -> Arc<Self> {
        let (facts, received) = mpsc::channel(FACT_QUEUE_LEN);
        Arc::new(Self {
            identity,
            unreachable: Arc::new(ConnectFailureLog::new(events)),
            peers: Mutex::default(),
            facts,
            received: tokio::sync::Mutex::new(received),
            last_received: Mutex::default(),
            statuses: Mutex::default(),
            packets: Arc::default(),
        })
    }

    /// Returns the arrival time of each host's last heartbeat. Omits hosts that have sent none since the
    /// daemon started.
    pub fn last_received(&self) -> BTreeMap<HostId, Instant> {
        self.last_received.lock().clone()
    }

    /// Returns the reported status of this host and of all hosts with a recent heartbeat.
    pub fn statuses(&self) -> BTreeMap<HostId, HeartbeatStatus> {
        self.recent(|beat| beat.status.clone())
    }

    /// Returns the formats that this host and all hosts with a recent heartbeat support.
    pub fn format_support(&self) -> BTreeMap<HostId, FormatSupport> {
        self.recent(|beat| beat.support)
    }

    /// Returns the hosts whose recent heartbeats confirm what `map` says about their disks.
    pub fn confirmed_hosts(&self, map: &ClusterMap) -> BTreeSet<HostId> {
        let beats = self.recent(|beat| (beat.support.daemon, beat.status.service.phase));
        beats
            .into_iter()
            .filter(|(host, (daemon, phase))| map.is_confirmed_by(*host, *daemon, *phase))
            .map(|(host, _)| host)
            .collect()
    }

    fn recent<T>(&self, part: impl Fn(&LastBeat) -> T) -> BTreeMap<HostId, T> {
        let heard = self.last_received();
        let now = Instant::now();
        let me = self.identity.host();
        let is_current =
            |host: &HostId| *host == me || heard.get(host).is_some_and(|at| now - *at < STATUS_TTL);
        let said = self.statuses.lock();
        said.iter().filter(|(host, _)| is_current(host)).map(|(host, said)| (*host, part(said))).collect()
    }

    /// Returns the pairs of hosts whose direct path is reported as broken, with the lower ID first.
    pub fn broken_paths(&self) -> BTreeSet<(HostId, HostId)> {
        let said = self.statuses();
        let pairs = said.iter().flat_map(|(from, said)| said.broken.iter().map(|to| (*from, *to)));
        pairs.map(|(a, b)| (a.min(b), a.max(b))).collect()
    }

    /// Returns the paths with reported packet loss as `(from, to, recent packet counts)`.
    pub fn lossy_paths(&self) -> Vec<(HostId, HostId, Packets)> {
        let said = self.statuses();
        let lossy = said.iter().flat_map(|(from, said)| said.lossy.iter().map(move |l| (*from, l)));
        lossy.map(|(from, (to, packets))| (from, *to, *packets)).collect()
    }

    /// Returns the packet totals of the heartbeat connections.
    pub fn packets(&self) -> PacketTotals {
        self.packets.lock().clone()
    }

    /// Receives heartbeats on an incoming connection until it closes.
    pub async fn serve(self: Arc<Self>, from: HostId, path: PeerPath, stream: HostStream) {
        let mut reader = FrameReader::new(stream);
        while let Ok(Some(frame)) = reader.read().await {
            self.last_received.lock().insert(from, Instant::now());
            // If the queue is full, the director is so far behind that a dropped heartbeat does not matter.
            let _ = self.facts.try_send(HeartbeatEvent::Beat { from, path, beat: frame.payload });
        }
    }
}

impl HeartbeatNetwork for Heartbeats {
    fn send(&self, to: HostId, address: &str, path: PeerPath, beat: Bytes) {
        let Ok(address) = address.parse::<SocketAddr>() else { return };

        let mut peers = self.peers.lock();
        let alive = peers.get(&(to, path)).is_some_and(|(a, beats)| *a == address && !beats.is_closed());
        if !alive {
            let (beats, receive) = mpsc::channel(SEND_QUEUE_LEN);
            let identity = self.identity.clone();
            match path {
                PeerPath::Direct => {
                    let tell = ConnectionReporter {
                        to,
                        facts: self.facts.clone(),
                        packets: self.packets.clone(),
                        unreachable: self.unreachable.clone(),
                    };
                    tokio::spawn(send_direct(identity, address, receive, tell))
                }
                PeerPath::Relayed => tokio::spawn(send_relayed(identity, to, address, receive)),
            };
            peers.insert((to, path), (address, beats));
        }

        if let Some((_, beats)) = peers.get(&(to, path)) {
            let _ = beats.try_send(beat);
        }
    }

    fn keep_paths(&self, hosts: &BTreeSet<HostId>) {
        let me = self.identity.host();
        self.identity.paths().retain(hosts);
        self.packets.lock().retain(|host, _| hosts.contains(host));
        self.statuses.lock().retain(|host, _| *host == me || hosts.contains(host));
    }

    fn use_path(&self, to: HostId, path: Option<PeerPath>) {
        self.identity.paths().set(to, path);
    }

    fn broken(&self) -> Vec<HostId> {
        self.identity.paths().relayed()
    }

    fn record_status(&self, from: HostId, status: HeartbeatStatus, support: FormatSupport) {
        self.statuses.lock().insert(from, LastBeat { status, support });
    }

    fn receive(&self) -> BoxFuture<'_, HeartbeatEvent> {
        Box::pin(async move {
            match self.received.lock().await.recv().await {
                Some(fact) => fact,
                // The channel never closes, because `self` holds a sender.
                None => std::future::pending().await,
            }
        })
    }
}

/// Reporter for the packet counts and failures of the heartbeat connection to host `to`.
struct ConnectionReporter {
    to: HostId,
    facts: mpsc::Sender<HeartbeatEvent>,
    packets: Arc<Mutex<PacketTotals>>,
    unreachable: Arc<ConnectFailureLog>,
}

impl ConnectionReporter {
    fn sent(&self, packets: Packets, is_acknowledged: bool) {
        let mut totals = self.packets.lock();
        let (sent, lost) = totals.entry(self.to).or_default();
        *sent += u64::from(packets.sent);
        *lost += u64::from(packets.lost);
        // If the queue is full, the director is so far behind that a dropped count does not matter.
        let _ = self.facts.try_send(HeartbeatEvent::Sent { to: self.to, packets, is_acknowledged });
    }
}

/// Connects once and sends heartbeats until the connection ends. The next heartbeat then triggers a new
/// attempt.
async fn send_direct(
    identity: Identity,
    address: SocketAddr,
    mut beats: mpsc::Receiver<Bytes>,
    tell: ConnectionReporter,
) {
    match connect(&identity, tell.to, address, Purpose::Heartbeat, ProcessIncarnation(0)).await {
        Ok(stream) => send_beats(stream, &mut beats, Some(&tell)).await,
        Err(ConnectError::Refused { host, .. }) => {
            drop(tell.facts.try_send(HeartbeatEvent::Refused { host }))
        }
        Err(error) => {
            tell.unreachable.report(tell.to, &error);
            tracing::debug!(host = tell.to.0, %error, "no heartbeat connection");
        }
    }
    tell.sent(Packets::default(), false);
}

/// Sends heartbeats through a relay host. Returns when the relayed connection is idle or lost.
async fn send_relayed(identity: Identity, to: HostId, address: SocketAddr, mut beats: mpsc::Receiver<Bytes>) {
    match dial_relayed(&identity, to, address, Purpose::Heartbeat).await {
        Ok(Dialled { stream, route }) => {
            let paths = identity.paths();
            tokio::select! {
                () = send_beats(stream, &mut beats, None) => {}
                () = paths.relay_lost(route) => {}
            }
        }
        Err(error) => tracing::debug!(host = to.0, %error, "no relayed heartbeat connection"),
    }
}

async fn send_beats(
    stream: HostStream,
    beats: &mut mpsc::Receiver<Bytes>,
    tell: Option<&ConnectionReporter>,
) {
    let mut writer = FrameWriter::new(stream);
    let mut before = Delivery::default();
    let mut acks = AckWatch::default();
    while let Ok(Some(beat)) = timeout(IDLE_TIMEOUT, beats.recv()).await {
        // Look before sending, when the previous heartbeat has usually been acknowledged.
        let looked = Instant::now();
        if let Some((tell, now)) = tell.zip(writer.get_ref().delivery()) {
            tell.sent(
                now.packets.since(before.packets),
                acks.keeps_up(looked, now.progressed_since(&before)),
            );
            before = now;
        }
        if writer.queue(Bytes::new(), vec![beat]).is_err() || writer.flush().await.is_err() {
            return;
        }
        acks.note_sent(Instant::now());
    }
}

/// A watch over the acknowledgements of one connection. A busy sender may send two heartbeats in quick succession, so a
/// missing acknowledgement counts only once it is overdue.
#[derive(Default)]
struct AckWatch {
    /// The time of the first heartbeat since the peer's kernel was last seen to acknowledge data.
    awaited_since: Option<Instant>,
}

impl AckWatch {
    fn note_sent(&mut self, now: Instant) {
        self.awaited_since.get_or_insert(now);
    }

    /// Returns true unless an acknowledgement is overdue. `has_progressed` tells whether one has arrived since the last call.
    fn keeps_up(&mut self, now: Instant, has_progressed: bool) -> bool {
        self.awaited_since.take_if(|_| has_progressed);
        self.awaited_since.is_none_or(|since| now < since + ACK_TIMEOUT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_counts_as_unacknowledged_only_after_the_kernels_delay() {
        let began = Instant::now();
        let mut acks = AckWatch::default();
        for (ms, has_progressed, expected) in [
            (0, true, true),
            // The sender catches up after a pause.
            (2, false, true),
            (102, true, true),
            // The path breaks. Further heartbeats do not extend the wait.
            (202, false, false),
            (204, false, false),
            (304, true, true),
        ] {
            let now = began + Duration::from_millis(ms);
            assert_eq!(acks.keeps_up(now, has_progressed), expected, "at {ms} ms");
            acks.note_sent(now);
        }
    }
}
