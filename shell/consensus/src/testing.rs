//! Access to the private messages of the control plane, for the fuzzer.

use crate::codec::{decode, decode_message, encode, encode_message};
use crate::heartbeat::{Beat, HeartbeatStatus};
use crate::raft_types::{Entry, LogId, Vote};
use crate::recover::GroupGeneration;
use crate::wire::{Request, Response};
use holdfast_cluster::{ClusterMap, Command, CommandError, Format};
use holdfast_types::{HostId, ProcessIncarnation};
use openraft::raft::AppendEntriesRequest;
use openraft::{BasicNode, EntryPayload, Membership};
use std::collections::{BTreeMap, BTreeSet};

/// A kind of value that a host receives from another host.
#[derive(Clone, Copy, Debug)]
pub enum Received {
    Request,
    Response,
    Heartbeat,
    Snapshot,
}

/// Decodes `bytes` as a receiver does, and encodes the value again. Returns `None` if they are rejected.
pub fn reencode(kind: Received, bytes: &[u8]) -> Option<Vec<u8>> {
    let encoded = match kind {
        Received::Request => {
            let (generation, request) = decode_message::<Request>(bytes).ok()?;
            encode_message(generation, &request)
        }
        Received::Response => encode(&decode::<Response>(bytes).ok()?),
        Received::Heartbeat => encode(&decode::<Beat>(bytes).ok()?),
        Received::Snapshot => encode(&decode::<ClusterMap>(bytes).ok()?),
    };
    Some(encoded.expect("a decoded value can be encoded"))
}

/// Returns an encoded value of each kind.
pub fn samples(command: Command, map: &ClusterMap) -> [(Received, Vec<u8>); 4] {
    let members = Membership::new(vec![BTreeSet::from([1])], BTreeMap::from([(1, BasicNode::new("n1"))]));
    let entries = [EntryPayload::Membership(members), EntryPayload::Normal(command)];
    let append = Request::Append(AppendEntriesRequest {
        vote: Vote::new_committed(7, 1),
        prev_log_id: Some(LogId::default()),
        entries: entries.map(|payload| Entry { log_id: LogId::default(), payload }).into(),
        leader_commit: None,
    });
    let beat = Beat {
        incarnation: ProcessIncarnation(1),
        deaf: false,
        status: HeartbeatStatus { broken: vec![HostId(2)], ..HeartbeatStatus::default() },
        filler: "filler".into(),
        max_format: Format::KNOWN,
    };
    let samples = [
        (Received::Request, encode_message(GroupGeneration(1), &append)),
        (Received::Response, encode(&Response::Proposed(Err(CommandError::NoSuchToken)))),
        (Received::Heartbeat, encode(&beat)),
        (Received::Snapshot, encode(map)),
    ];
    samples.map(|(kind, encoded)| (kind, encoded.expect("a sample can be encoded")))
}
