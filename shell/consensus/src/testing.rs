//! Access to the private messages of the control plane, for the fuzzer and for the samples of released formats.

use crate::codec::{decode, decode_message, encode, encode_message};
use crate::heartbeat::{Beat, HeartbeatStatus};
use crate::raft_types::{Entry, LogId, Proposal, StoredMembership, Vote};
use crate::recover::GroupGeneration;
use crate::wire::raft::{
    AppendEntriesRequest, AppendEntriesResponse, ChunkMeta, InstallSnapshotRequest, InstallSnapshotResponse,
    SnapshotMismatch, SnapshotSegmentId, VoteRequest, VoteResponse,
};
use crate::wire::{Request, Response};
use holdfast_cluster::{ClusterMap, Command, CommandError, Format};
use holdfast_types::{HostId, ProcessIncarnation};
use openraft::vote::leader_id_adv::CommittedLeaderId;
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
    let members = Membership::new(vec![BTreeSet::from([1])], BTreeMap::from([(1, BasicNode::new("n1"))]))
        .expect("the voter has an address");
    let first = LogId::new(CommittedLeaderId { term: 0, node_id: 0 }, 0);
    let entries = [EntryPayload::Membership(members), EntryPayload::Normal(Proposal(command))];
    let append = Request::Append(AppendEntriesRequest {
        vote: Vote::new_committed(7, 1),
        prev_log_id: Some(first),
        entries: entries.map(|payload| Entry { log_id: first, payload }).into(),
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

/// Decodes `bytes` as a receiver does, and lists all fields. Returns `None` if the bytes are rejected.
pub fn describe(kind: Received, bytes: &[u8]) -> Option<String> {
    Some(match kind {
        Received::Request => format!("{:#?}", decode_message::<Request>(bytes).ok()?),
        Received::Response => format!("{:#?}", decode::<Response>(bytes).ok()?),
        Received::Heartbeat => format!("{:#?}", decode::<Beat>(bytes).ok()?),
        Received::Snapshot => format!("{:#?}", decode::<ClusterMap>(bytes).ok()?),
    })
}

/// Returns each message whose layout openraft defines. The fields have different values, to reveal swapped fields.
pub fn raft_samples() -> Vec<(Received, Vec<u8>)> {
    let vote = Vote::new_committed(7, 2);
    let at = |index| LogId::new(CommittedLeaderId { term: 6, node_id: 3 }, index);
    let members = Membership::new(vec![BTreeSet::from([4])], BTreeMap::from([(4, BasicNode::new("h4"))]))
        .expect("the voter has an address");
    let meta = ChunkMeta {
        last_log_id: Some(at(10)),
        last_membership: StoredMembership::new(Some(at(9)), members),
        snapshot_id: "10-8".into(),
    };

    let requests = [
        Request::Append(AppendEntriesRequest {
            vote,
            prev_log_id: Some(at(12)),
            entries: vec![Entry { log_id: at(13), payload: EntryPayload::Blank }],
            leader_commit: Some(at(11)),
        }),
        Request::Vote(VoteRequest { vote, last_log_id: Some(at(14)) }),
        Request::Snapshot(InstallSnapshotRequest { vote, meta, offset: 15, data: vec![16], done: false }),
    ];

    let responses = [
        Response::Append(AppendEntriesResponse::Success),
        Response::Append(AppendEntriesResponse::PartialSuccess(Some(at(17)))),
        Response::Append(AppendEntriesResponse::Conflict),
        Response::Append(AppendEntriesResponse::HigherVote(vote)),
        Response::Vote(VoteResponse { vote, vote_granted: false, last_log_id: Some(at(18)) }),
        Response::Snapshot(InstallSnapshotResponse { vote }),
        Response::SnapshotMismatch(SnapshotMismatch {
            expect: SnapshotSegmentId { id: "a".into(), offset: 19 },
            got: SnapshotSegmentId { id: "b".into(), offset: 20 },
        }),
    ];

    let requests = requests.iter().map(|it| (Received::Request, encode_message(GroupGeneration(5), it)));
    let all = requests.chain(responses.iter().map(|it| (Received::Response, encode(it))));
    all.map(|(kind, encoded)| (kind, encoded.expect("a sample can be encoded"))).collect()
}
