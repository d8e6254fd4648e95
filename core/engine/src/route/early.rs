//! Handles initiators that connect before this host knows its exports.
//!
//! Initiators can connect while the daemon is starting, because systemd keeps the listening socket open. The
//! daemon then has at best a stale cluster map, and could wrongly reply "no such volume". An early connection
//! therefore waits without a response until the control plane has registered this daemon incarnation. The map
//! then includes all earlier acknowledged changes, and the session opens as if it had just connected.
//!
//! A host that has never been admitted to its cluster cannot expect a registration, so it rejects logins with
//! that reason.

use crate::Engine;
use crate::io::{ConnectionInfo, Output, Outputs};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;
use holdfast_types::{CloseReason, ConnectionId, Time};

/// Maximum number of connections that wait for the host to become ready. Beyond it, the oldest is closed,
/// because its client is the most likely to have given up. Waiting sockets are not read, so an actual
/// disconnect goes unnoticed.
const MAX_EARLY_CONNECTIONS: usize = 256;

/// Connections that wait for the host to become ready, in arrival order.
#[derive(Default)]
pub struct EarlyConnections {
    waiting: BTreeMap<ConnectionId, Waiting>,
}

struct Waiting {
    opening: ConnectionInfo,
    /// Data received before the shell stopped reading.
    bytes: Vec<Bytes>,
}

impl EarlyConnections {
    /// Buffers data from a waiting connection. Returns false if the connection is not waiting.
    pub(crate) fn buffer(&mut self, connection: ConnectionId, bytes: &Bytes) -> bool {
        let waiting = self.waiting.get_mut(&connection);
        waiting.map(|w| w.bytes.push(bytes.clone())).is_some()
    }

    /// Removes a connection that was closed.
    pub(crate) fn forget(&mut self, connection: ConnectionId) {
        self.waiting.remove(&connection);
    }
}

impl Engine {
    /// Returns true if the host knows enough to respond to a login.
    fn can_answer(&self) -> bool {
        self.incarnation.is_some() || self.exports.not_joined
    }

    /// Opens a session for a new connection, or queues the connection if the host is not ready.
    pub(crate) fn session_opened(
        &mut self,
        now: Time,
        connection: ConnectionId,
        opening: ConnectionInfo,
        out: &mut Outputs,
    ) {
        if self.can_answer() {
            return self.open_session(now, connection, opening, out);
        }
        let waiting = &mut self.early.waiting;
        waiting.insert(connection, Waiting { opening, bytes: Vec::new() });
        if waiting.len() > MAX_EARLY_CONNECTIONS
            && let Some((connection, _)) = waiting.pop_first()
        {
            out.push(Output::SessionClose { connection, reason: CloseReason::NotReady });
        }
    }

    /// Records that this host has never been admitted to its cluster, so that logins are rejected with that
    /// reason.
    pub(crate) fn not_joined(&mut self, now: Time, out: &mut Outputs) {
        if self.map.version == 0 && self.incarnation.is_none() {
            self.exports.not_joined = true;
            self.open_early(now, out);
        }
    }

    /// Opens sessions for all waiting connections and replays their buffered data.
    pub(crate) fn open_early(&mut self, now: Time, out: &mut Outputs) {
        for (connection, waiting) in core::mem::take(&mut self.early.waiting) {
            self.open_session(now, connection, waiting.opening, out);
            for piece in waiting.bytes {
                self.session_bytes(now, connection, piece, out);
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::EngineConfig;
    use crate::io::{FrontEndKind, Input};
    use crate::shards::ShardId;
    use alloc::string::String;
    use alloc::sync::Arc;
    use alloc::vec;
    use holdfast_cluster::{ClusterMap, UnixSeconds, Volume};
    use holdfast_replication::{OwnerConfig, ReplicaConfig};
    use holdfast_store::StoreConfig;
    use holdfast_types::{HostId, ProcessIncarnation, VolumeId};

    pub(crate) const CLIENT: ConnectionId = ConnectionId(1);
    /// The client's side of an NBD handshake: its flags, then NBD_OPT_GO for the export "demo".
    const GO: &[u8] = b"\0\0\0\x03IHAVEOPT\0\0\0\x07\0\0\0\x0a\0\0\0\x04demo\0\0";
    const GREETING: &[u8] = b"NBDMAGICIHAVEOPT\0\x03";

    pub(crate) fn engine() -> Engine {
        let config = EngineConfig {
            host: HostId(1),
            shards: 1,
            owner: OwnerConfig::default(),
            replica: ReplicaConfig::default(),
            store: StoreConfig::default(),
            iscsi_needs_chap: false,
        };
        Engine::new(config, ShardId(0))
    }

    pub(crate) fn map(names: &[&str]) -> Input {
        let mut map = ClusterMap { version: 1 + names.len() as u64, ..ClusterMap::default() };
        for name in names {
            let id = VolumeId(1);
            let name = String::from(*name);
            let volume = Volume {
                id,
                name,
                size: 1 << 20,
                pool: String::new(),
                copies: 1,
                unique_id: 1,
                created: UnixSeconds(0),
                former_name: None,
                space: Default::default(),
                departures: Default::default(),
                clients: Vec::new(),
                has_inherited_clients: false,
            };
            map.volumes.insert(id, volume);
        }
        Input::Map(Arc::new(map))
    }

    /// Feeds `inputs` to the engine. Returns the bytes sent to the connection `to`, and whether it was
    /// closed.
    pub(crate) fn feed(engine: &mut Engine, inputs: Vec<Input>, to: ConnectionId) -> (Vec<u8>, bool) {
        let mut out = Outputs::new();
        inputs.into_iter().for_each(|input| engine.handle(Time(1), input, &mut out));
        let mut bytes = Vec::new();
        let mut closed = false;
        for output in out {
            match output {
                Output::SessionSend { connection, bytes: more } if connection == to => bytes.extend(more),
                Output::SessionClose { connection, .. } if connection == to => closed = true,
                _ => {}
            }
        }
        (bytes, closed)
    }

    fn opened(connection: ConnectionId) -> Input {
        let opening = ConnectionInfo {
            kind: FrontEndKind::Nbd,
            client: crate::ClientKind::Initiator,
            origin: holdfast_types::ClientOrigin::Privileged,
            portal: String::new(),
            entropy: [0; 32],
        };
        Input::SessionOpened { connection, opening }
    }

    pub(crate) fn login_on(connection: ConnectionId) -> Vec<Input> {
        vec![opened(connection), Input::SessionBytes { connection, bytes: Bytes::from_static(GO) }]
    }

    fn login() -> Vec<Input> {
        login_on(CLIENT)
    }

    /// Returns the type of the first option reply.
    pub(crate) fn reply_type(bytes: &[u8]) -> u32 {
        let reply = bytes.strip_prefix(GREETING).unwrap_or(bytes);
        u32::from_be_bytes(reply[12..16].try_into().expect("four bytes"))
    }

    #[test]
    fn a_client_that_connects_before_the_first_map_waits_and_is_served() {
        let mut engine = engine();
        assert_eq!(feed(&mut engine, login(), CLIENT), (vec![], false));
        assert!(!engine.wants_input(CLIENT), "no more is read from it");
        // The client must keep waiting when the host loads its stored map, which may lack a volume that was
        // created while the host was down.
        assert_eq!(feed(&mut engine, vec![map(&[])], CLIENT), (vec![], false));
        let inputs = vec![map(&["demo"]), Input::Started(ProcessIncarnation(2))];
        let (bytes, closed) = feed(&mut engine, inputs, CLIENT);
        assert!(reply_type(&bytes) == 3 && !closed, "NBD_REP_INFO, not {bytes:?}");
        assert!(engine.wants_input(CLIENT));
    }

    #[test]
    fn a_volume_that_the_map_does_not_name_is_refused_once_there_is_a_map() {
        let mut engine = engine();
        feed(&mut engine, login(), CLIENT);
        let looked = Input::MapRefreshDone { shard: ShardId(0), found: true };
        let inputs = vec![map(&["other"]), Input::Started(ProcessIncarnation(2)), looked];
        assert_eq!(reply_type(&feed(&mut engine, inputs, CLIENT).0), 1 << 31 | 6, "NBD_REP_ERR_UNKNOWN");
    }

    #[test]
    fn a_host_that_never_joined_says_so_and_serves_once_it_has() {
        let mut engine = engine();
        feed(&mut engine, login(), CLIENT);
        let (bytes, _) = feed(&mut engine, vec![Input::NotJoined], CLIENT);
        assert_eq!(reply_type(&bytes), 1 << 31 | 2, "NBD_REP_ERR_POLICY");
        assert!(bytes.ends_with(holdfast_types::NOT_JOINED.as_bytes()));
        feed(&mut engine, vec![map(&["demo"]), Input::Started(ProcessIncarnation(1))], CLIENT);
        let next = ConnectionId(2);
        let bytes = Bytes::from_static(GO);
        let inputs = vec![opened(next), Input::SessionBytes { connection: next, bytes }];
        assert_eq!(reply_type(&feed(&mut engine, inputs, next).0), 3);
    }

    #[test]
    fn the_oldest_waiting_connection_is_closed_at_the_limit() {
        let mut engine = engine();
        let some = (1..=MAX_EARLY_CONNECTIONS as u64).map(|n| opened(ConnectionId(n))).collect();
        assert!(!feed(&mut engine, some, ConnectionId(1)).1);
        let one_more = opened(ConnectionId(MAX_EARLY_CONNECTIONS as u64 + 1));
        assert!(feed(&mut engine, vec![one_more], ConnectionId(1)).1);
        assert_eq!(engine.early.waiting.len(), MAX_EARLY_CONNECTIONS);
        feed(&mut engine, vec![Input::SessionClosed(ConnectionId(2))], ConnectionId(2));
        assert_eq!(engine.early.waiting.len(), MAX_EARLY_CONNECTIONS - 1);
    }
}
