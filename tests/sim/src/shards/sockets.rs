//! The daemon's ends of its clients' connections. Any shard may accept a connection, and may pass it to another shard at
//! the login.

use super::{Mail, Sender, ShardRef};
use crate::event::Event;
use crate::failure::Failure;
use crate::world::World;
use holdfast_engine::route::sessions::SessionTransfer;
use holdfast_engine::shards::ShardId;
use holdfast_engine::{ClientKind, ConnectionInfo, FrontEndKind, Input};
use holdfast_types::{ConnectionId, HostId};
use std::collections::VecDeque;

#[derive(Default)]
pub(crate) struct Socket {
    shard: ShardId,
    /// True while the socket is being transferred to `shard`.
    is_moving: bool,
    unread: VecDeque<Input>,
}

impl World {
    pub(crate) fn accept(
        &mut self,
        host: HostId,
        connection: ConnectionId,
        kind: FrontEndKind,
    ) -> Result<(), Failure> {
        let at = self.any_working_shard(host);
        let Some(socket) = self.socket(host, connection) else { return Ok(()) };
        socket.shard = at.shard;
        let opening = ConnectionInfo {
            kind,
            client: ClientKind::Trusted,
            origin: holdfast_types::ClientOrigin::Privileged,
            portal: String::new(),
            entropy: [0; 32],
        };
        self.run_engine(at, Input::SessionOpened { connection, opening })
    }

    /// Passes a connection's bytes, or the news that it has closed, to its shard as soon as the shard can read.
    pub(crate) fn socket_input(
        &mut self,
        host: HostId,
        connection: ConnectionId,
        input: Input,
    ) -> Result<(), Failure> {
        let Some(socket) = self.socket(host, connection) else { return Ok(()) };
        socket.unread.push_back(input);
        self.read_socket(host, connection)
    }

    pub(crate) fn read_socket(&mut self, host: HostId, connection: ConnectionId) -> Result<(), Failure> {
        while let Some(process) = self.host(host).process.as_mut()
            && let Some(socket) = process.sockets.get_mut(&connection).filter(|socket| !socket.is_moving)
        {
            let at = ShardRef { host, shard: socket.shard };
            let shard = &mut process.shards[socket.shard.index()];
            if let Some(held) = &mut shard.paused {
                held.push(Event::Readable { host, connection });
                break;
            }

            // Give the shard the newest map before it gets further bytes of the session.
            let (layout, map) = process.dispatcher.latest();
            if shard.map < map.version && matches!(socket.unread.front(), Some(Input::SessionBytes { .. })) {
                self.run_engine(at, Input::Layout { layout, map })?;
                continue;
            }

            let (Some(input), version) = (socket.unread.pop_front(), shard.map) else { break };
            if let Input::SessionBytes { bytes, .. } = &input {
                self.show_arrival_to_oracle(connection, version, bytes);
                if let Some(&(client, _)) = self.connections.get(&connection) {
                    self.reaches_gateway(client, version, bytes);
                }
            }
            self.run_engine(at, input)?;
        }
        Ok(())
    }

    /// Moves a client's session and its socket to another shard of the same host. The socket counts as moving until that
    /// shard has adopted the session. If the message is lost, the client is disconnected.
    pub(crate) fn transfer_session(
        &mut self,
        from: ShardRef,
        to: ShardId,
        connection: ConnectionId,
        session: Box<SessionTransfer>,
    ) -> Result<(), Failure> {
        let Some(socket) = self.socket(from.host, connection) else { return Ok(()) };
        socket.shard = to;
        socket.is_moving = true;
        let to = ShardRef { shard: to, ..from };
        let version = self.shard(from).map_or(0, |shard| shard.map);
        if self.loses_mail(to) {
            self.send_to_client(connection, None);
            return Ok(());
        }
        let adopt = move |world: &mut World| {
            world.note(|| format!("shard {to} takes connection {} from {from}", connection.0));
            world.watch.shards.transfers += 1;
            if let Some(socket) = world.socket(to.host, connection) {
                socket.is_moving = false;
            }
            // The session carries the map of its old shard, so the new shard now has at least that version.
            if let Some(shard) = world.shard(to) {
                shard.map = shard.map.max(version);
            }
            world.run_engine(to, Input::SessionTransferred { connection, session })?;
            world.read_socket(to.host, connection)
        };
        self.post(Sender::Shard(from.shard), to, Mail::Job(Box::new(adopt)))
    }

    fn socket(&mut self, host: HostId, connection: ConnectionId) -> Option<&mut Socket> {
        Some(self.host(host).process.as_mut()?.sockets.entry(connection).or_default())
    }
}
