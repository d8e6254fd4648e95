//! Passes messages and news to the other shards of the host.

use super::{Layout, ShardId};
use crate::Engine;
use crate::io::{Output, Outputs, PeerConnection};
use alloc::sync::Arc;
use holdfast_cluster::ClusterMap;
use holdfast_replication::Message;
use holdfast_types::{Duration, HostId, Time};

/// Interval at which the shards tell each other about client I/O. It is half of the time for which resyncs and checks
/// give way after a request.
const ACTIVITY_INTERVAL: Duration = Duration::from_millis(50);

/// A message between two shards of a host.
#[derive(Debug)]
pub struct ShardMessage(pub(crate) Content);

#[derive(Clone, Debug)]
pub(crate) enum Content {
    /// A message from a component of the sending shard.
    Own(Message),
    /// A peer's message, and the size of its frame.
    Received {
        from: PeerConnection,
        message: Message,
        bytes: usize,
    },
    PeerUp(HostId),
    ClientsAreActive,
}

impl ShardMessage {
    /// Returns the bytes of memory that this message may keep alive. A request can outlive the session that sent it.
    pub fn bytes(&self) -> usize {
        size_of::<Self>()
            + match &self.0 {
                Content::Received { bytes, .. } => *bytes,
                Content::Own(Message::Request(request)) => request.op.data_bytes(),
                Content::Own(_) | Content::PeerUp(_) | Content::ClientsAreActive => 0,
            }
    }
}

impl Engine {
    pub(crate) fn layout_changed(
        &mut self,
        now: Time,
        layout: Arc<Layout>,
        map: Arc<ClusterMap>,
        out: &mut Outputs,
    ) {
        if layout.is_newer_than(&self.layout) {
            self.layout = layout;
        }
        self.map_changed(now, map, out);
    }

    /// Forwards a message to the shard that it is addressed to. Returns the message instead if this shard must handle it.
    pub(crate) fn forward(
        &self,
        message: Message,
        wrap: impl Fn(Message) -> Content,
        out: &mut Outputs,
    ) -> Option<Message> {
        match self.layout.only_shard().or_else(|| self.shard_for(&message)) {
            Some(to) if to != self.shard => {
                out.push(Output::Local { to, message: ShardMessage(wrap(message)) });
                return None;
            }
            // A shard with a newer map may be the gateway of a volume that this one does not know yet.
            None if matches!(message, Message::Reply(_)) => {
                self.tell_other_shards(&wrap(message.clone()), out)
            }
            _ => {}
        }
        Some(message)
    }

    fn shard_for(&self, message: &Message) -> Option<ShardId> {
        match message {
            Message::Request(request) => self.layout.of_owner(&self.map, request.segment.segment),
            Message::Reply(reply) => self.layout.of_volume(reply.segment.segment.volume),
            Message::Replication(envelope) if envelope.body.is_for_owner() => {
                self.layout.of_owner(&self.map, envelope.segment.segment)
            }
            Message::Replication(envelope) => self.layout.of_disk(envelope.replica.disk),
            Message::SnapshotRequest { segment, .. } => {
                self.layout.of_complete_copy(&self.map, segment.segment)
            }
            // The number may come from an earlier process that had more shards.
            Message::SnapshotReply { id, .. } => {
                Some(ShardId::of_number(id.seq)).filter(|shard| shard.0 < self.config.shards)
            }
        }
    }

    pub(crate) fn tell_other_shards(&self, content: &Content, out: &mut Outputs) {
        let others = self.layout.shards().filter(|shard| *shard != self.shard);
        out.extend(others.map(|to| Output::Local { to, message: ShardMessage(content.clone()) }));
    }

    /// Handles a message from another shard. It is never forwarded again, because the maps of two shards may disagree.
    pub(crate) fn shard_message(&mut self, now: Time, message: ShardMessage, out: &mut Outputs) {
        match message.0 {
            Content::Own(message) => self.deliver(now, self.config.host, message, out),
            Content::Received { from, message, .. } => self.deliver_in_order(now, from, message, out),
            Content::PeerUp(host) => self.with_gateway(out, |gateway, o| gateway.peer_up(now, host, o)),
            Content::ClientsAreActive => {
                self.copies.last_client_activity = Some(now);
                self.copies.next_activity_notice = now + ACTIVITY_INTERVAL;
            }
        }
    }

    /// Makes the resyncs and checks of all shards give way, because they share the network with this client.
    pub(crate) fn note_client_activity(&mut self, now: Time, out: &mut Outputs) {
        self.copies.last_client_activity = Some(now);
        if now >= self.copies.next_activity_notice {
            self.copies.next_activity_notice = now + ACTIVITY_INTERVAL;
            self.tell_other_shards(&Content::ClientsAreActive, out);
        }
    }
}
