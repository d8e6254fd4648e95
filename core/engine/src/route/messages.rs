//! Exchanges frames with peers, tracks links, and dispatches messages to local components.

use super::formats::message_format;
use crate::io::{EngineEvent, Lane, Output, Outputs, PeerConnection};
use crate::shards::Content;
use crate::{Engine, Work};
use alloc::string::ToString;
use bytes::Bytes;
use holdfast_replication::{Body, Envelope, Message, SegmentReply, SegmentRequest, SegmentResult, wire};
use holdfast_types::{Epoch, HostId, Time};

impl Engine {
    /// Decodes and delivers a frame from an authenticated peer.
    pub(crate) fn frame(
        &mut self,
        now: Time,
        from: PeerConnection,
        header: &[u8],
        payload: Bytes,
        out: &mut Outputs,
    ) {
        let bytes = header.len() + payload.len();
        match wire::decode(header, payload) {
            Ok(message) => {
                if let Some(message) =
                    self.forward(message, |message| Content::Received { from, message, bytes }, out)
                {
                    self.deliver_in_order(now, from, message, out);
                }
            }
            Err(error) => {
                out.push(Output::Event(EngineEvent::BadFrame { from: from.host, error: error.to_string() }));
            }
        }
    }

    /// Delivers a peer's message, unless a newer connection from that peer has already delivered one. In that case the
    /// peer has resent the message, or has abandoned it and relies on it not arriving after its next request.
    pub(crate) fn deliver_in_order(
        &mut self,
        now: Time,
        from: PeerConnection,
        message: Message,
        out: &mut Outputs,
    ) {
        let latest = self.latest_connections.entry((from.host, from.shard, from.lane)).or_default();
        if from.number >= *latest {
            *latest = from.number;
            self.format_of_peers = self.format_of_peers.max(message_format(&message));
            self.deliver(now, from.host, message, out);
        }
    }

    /// Tells the gateways of all shards that replies of a peer may be lost.
    pub(crate) fn peer_up(&mut self, now: Time, host: HostId, out: &mut Outputs) {
        self.tell_other_shards(&Content::PeerUp(host), out);
        self.with_gateway(out, |gateway, o| gateway.peer_up(now, host, o));
    }

    /// Sends a message to a host. Messages to the local host bypass encoding and the network.
    pub(crate) fn send(&mut self, to: HostId, message: Message, out: &mut Outputs) {
        if to == self.config.host {
            let message = self.forward(message, Content::Own, out);
            return self.work.extend(message.map(Work::Message));
        }
        debug_assert!(
            message_format(&message) <= self.map.format.max(self.format_of_peers),
            "a host of an earlier version may get {message:?}"
        );
        if !self.links.contains(&to) {
            // Drop the message. The sender is notified when the link is back, and resends it.
            return;
        }
        let lane = if message.is_bulk() { Lane::Bulk } else { Lane::Io };
        out.push(Output::Send { to, lane, frame: wire::encode(&message) });
    }

    /// Dispatches a message to the owner, replica or gateway that it addresses.
    pub(crate) fn deliver(&mut self, now: Time, from: HostId, message: Message, out: &mut Outputs) {
        if is_client_io(&message) {
            self.note_client_activity(now, out);
        }
        match message {
            Message::Request(request) => self.deliver_request(now, from, request, out),
            Message::Reply(reply) => self.with_gateway(out, |gateway, o| gateway.reply(now, reply, o)),
            Message::SnapshotRequest { id, segment, op } => {
                self.serve_snapshot(now, (from, id), segment, op, out)
            }
            Message::SnapshotReply { id, answer } => self.snapshot_answered(now, from, id, answer, out),
            Message::Replication(envelope) if envelope.body.is_for_owner() => {
                self.with_owner(now, envelope.segment, out, |owner, o| owner.receive(now, from, envelope, o));
            }
            Message::Replication(envelope) => {
                // If this host does not have the copy yet, the message is dropped and the owner retries.
                let copy = (envelope.segment, envelope.replica.disk);
                self.with_replica(now, copy, out, |replica, o| replica.receive(now, from, envelope, o));
            }
        }
    }

    fn deliver_request(&mut self, now: Time, from: HostId, request: SegmentRequest, out: &mut Outputs) {
        if !self.copies.owners.contains_key(&request.segment) {
            let id = request.id;
            let segment = request.segment;
            let reply = SegmentReply { id, segment, epoch: Epoch(0), result: SegmentResult::NotOwner };
            return self.send(from, Message::Reply(reply), out);
        }
        // If a write comes from a dead gateway incarnation, fence that incarnation first, so that the owner
        // rejects the stale write.
        if !request.op.is_read() && self.map.is_gateway_dead(request.id.gateway) {
            self.fence_gateway(now, request.segment, request.id.gateway, out);
        }
        // Do not count a rewrite as the segment's I/O, because that could move the ownership away from the real client.
        if !request.op.is_rewrite() {
            self.follow.note(now, request.segment, from);
        }
        self.with_owner(now, request.segment, out, |owner, o| owner.request(now, from, request, o));
    }

    /// Notifies the owners and the gateway that the link to a peer came up or went down.
    pub(crate) fn link_changed(&mut self, now: Time, host: HostId, up: bool, out: &mut Outputs) {
        if up {
            self.links.insert(host);
        } else {
            self.links.remove(&host);
        }
        let owned: alloc::vec::Vec<_> = self.copies.owners.keys().copied().collect();
        for segment in owned {
            self.with_owner(now, segment, out, |owner, o| owner.link(now, host, up, o));
        }
        self.with_gateway(out, |gateway, o| gateway.link(now, host, up, o));
    }
}

/// Returns true if the message is part of client I/O, which has priority over checks and resyncs.
fn is_client_io(message: &Message) -> bool {
    match message {
        Message::Request(_) | Message::SnapshotRequest { .. } => true,
        Message::Replication(Envelope { body: Body::Append { records, .. }, .. }) => {
            records.iter().any(|record| record.is_client_io())
        }
        Message::Replication(_) | Message::Reply(_) | Message::SnapshotReply { .. } => false,
    }
}
