//! Implements openraft's network interface on top of the caller's [`Transport`].

use crate::codec;
use crate::control::stopped;
use crate::group::Group;
use crate::pace::Pace;
use crate::raft_types::{LogId, Snapshot, TypeConfig, Vote, host_id};
use crate::runtime::MAX_RPC_TIME;
use crate::transfer::chunks;
use crate::wire::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use crate::wire::{Fault, MAX_MESSAGE_BYTES, Request, Response};
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_cluster::ClusterMap;
use holdfast_types::HostId;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory};
use openraft::raft::{AppendError, AppendResult, SnapshotResponse};
use openraft::{BasicNode, OptionalSend};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::sync::watch;

/// A transport for control plane requests to other hosts.
pub trait Transport: Send + Sync + 'static {
    /// Sends a request to the host at `address` and returns its response. The receiver must pass the request
    /// to [`crate::Control::serve`], with a verified identity as `from`.
    fn call(
        &self,
        to: HostId,
        address: String,
        request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>>;
}

/// The error for a request that received no response.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("host {host} {fault}")]
pub struct TransportError {
    /// The destination of the request.
    pub host: HostId,
    pub fault: TransportFault,
}

/// The reason why a request received no response.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum TransportFault {
    /// The request was not sent: the connection was refused, or the host is unreachable.
    #[error("cannot be reached: {why}")]
    NotSent { why: String },
    /// The request may have been sent, but no response arrived.
    #[error("did not answer: {why}")]
    NoAnswer { why: String },
    /// The request was not sent, because the destination knows this host as a former member.
    #[error("says that this host was expelled or removed")]
    Removed,
}

/// The reason why a call to a peer failed.
#[derive(Debug, Error)]
pub(crate) enum CallError {
    #[error(transparent)]
    Transport(#[from] TransportError),
    #[error("no answer within {0:?}")]
    TimedOut(Duration),
    #[error("the message cannot be read or written: {0}")]
    Codec(#[from] codec::CodecError),
    #[error("the message is too long: {0} bytes")]
    TooLong(usize),
}

impl CallError {
    /// Returns true if the request certainly did not arrive.
    pub(crate) fn not_sent(&self) -> bool {
        match self {
            CallError::Transport(e) => {
                matches!(e.fault, TransportFault::NotSent { .. } | TransportFault::Removed)
            }
            CallError::TooLong(_) => true,
            _ => false,
        }
    }
}

/// A client that resolves the addresses of peers and sends requests to them.
#[derive(Clone)]
pub(crate) struct Peers {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) map: watch::Receiver<Arc<ClusterMap>>,
    /// This host's Raft group state, which records the error responses of peers. A removed host receives no
    /// more log entries, so it learns of its removal only from these responses.
    pub(crate) group: Group,
    pub(crate) pace: Pace,
    /// The last log entry that each follower has acknowledged. Heartbeats and entries have separate clients.
    pub(crate) acknowledged: Arc<Mutex<BTreeMap<u64, Option<LogId>>>>,
}

impl Peers {
    /// Returns the host's address from the map. Falls back to `otherwise`, the address in the Raft
    /// membership.
    pub(crate) fn address(&self, host: HostId, otherwise: &str) -> String {
        self.map.borrow().hosts.get(&host).map_or_else(|| otherwise.to_owned(), |n| n.address.clone())
    }

    /// Sends a request to a peer and returns its response. Records it if the peer reports that this host was removed, that
    /// this host's group was superseded, or that the peer has lost its Raft state.
    pub(crate) async fn call(
        &self,
        to: HostId,
        address: String,
        request: &Request,
        timeout: Duration,
    ) -> Result<Response, CallError> {
        // The transport learns of an expulsion a moment later. No log entry may reach the host in between.
        if self.map.borrow().is_expelled(to) {
            let fault = TransportFault::NotSent { why: "it was expelled".into() };
            return Err(TransportError { host: to, fault }.into());
        }

        let bytes = codec::encode_message(self.group.generation(), request)?;
        if bytes.len() > MAX_MESSAGE_BYTES {
            return Err(CallError::TooLong(bytes.len()));
        }

        let answer = self.transport.call(to, address, bytes.into());
        let answer = tokio::time::timeout(timeout, answer).await.map_err(|_| CallError::TimedOut(timeout))?;
        if matches!(answer, Err(TransportError { fault: TransportFault::Removed, .. })) {
            self.group.record_fault(to, Fault::Removed);
        }

        let answer = answer?;
        if answer.len() > MAX_MESSAGE_BYTES {
            return Err(CallError::TooLong(answer.len()));
        }

        let response = codec::decode(&answer)?;
        if let Response::Fault(fault) = response {
            self.group.record_fault(to, fault);
        }
        Ok(response)
    }
}

impl RaftNetworkFactory<TypeConfig> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, host: &BasicNode) -> Peer {
        // Under another leader, the follower may rightly have dropped entries.
        self.acknowledged.lock().remove(&target);
        Peer { peers: self.clone(), target, listed: host.addr.clone() }
    }
}

/// The Raft client for one peer.
pub(crate) struct Peer {
    peers: Peers,
    target: u64,
    listed: String,
}

/// Delay before retrying an unreachable host. It is short because the host may return at any moment.
const BACKOFF: Duration = Duration::from_millis(150);
const CHUNK_REPEATS: usize = 4;

impl Peer {
    async fn ask(&self, request: Request, option: &RPCOption) -> Result<Response, RPCError<TypeConfig>> {
        let to = host_id(self.target);
        let address = self.peers.address(to, &self.listed);
        // A late vote still counts. An append must end soon, because openraft waits for it when the members change.
        let limit = match request {
            Request::Vote(_) => MAX_RPC_TIME,
            _ => option.hard_ttl() + self.peers.pace.request_delay(to),
        };
        let answer = self.peers.call(to, address, &request, limit).await;
        answer.map_err(|e| RPCError::Unreachable(Unreachable::new(&e)))
    }

    /// Sends a chunk of a snapshot. Within a transfer it tries several times, because a failure would start it again.
    async fn send_chunk(
        &self,
        chunk: InstallSnapshotRequest,
        option: &RPCOption,
    ) -> Result<Response, RPCError<TypeConfig>> {
        let repeats = if chunk.offset == 0 { 0 } else { CHUNK_REPEATS };
        for _ in 0..repeats {
            match self.ask(Request::Snapshot(chunk.clone()), option).await {
                Ok(Response::Fault(Fault::Busy)) | Err(_) => tokio::time::sleep(BACKOFF).await,
                answer => return answer,
            }
        }
        self.ask(Request::Snapshot(chunk), option).await
    }

    /// Tracks the last entry that the follower acknowledged, and reports if the follower later lacks an
    /// acknowledged entry. Under a single leader, a follower's log must only grow.
    fn track_append_response(
        &self,
        before: Option<LogId>,
        last: Option<LogId>,
        answer: &AppendEntriesResponse,
    ) {
        let mut all = self.peers.acknowledged.lock();
        let acknowledged = all.entry(self.target).or_default();
        match answer {
            AppendEntriesResponse::Success => *acknowledged = last.max(*acknowledged),
            AppendEntriesResponse::PartialSuccess(upto) => *acknowledged = *upto.max(acknowledged),
            AppendEntriesResponse::Conflict if before <= *acknowledged => {
                self.peers.group.reverted(host_id(self.target));
                *acknowledged = None;
            }
            AppendEntriesResponse::Conflict | AppendEntriesResponse::HigherVote(_) => {}
        }
    }
}

/// Reports a peer that cannot serve a request as unreachable, so that openraft backs off.
fn unexpected(response: &Response) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(format!("{response:?}")))
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        rpc: openraft::raft::AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let openraft::raft::AppendEntriesRequest { vote, prev_log_id, entries, leader_commit } = rpc;
        let last = entries.last().map(|entry| entry.log_id).or(prev_log_id);
        let request = AppendEntriesRequest { vote, prev_log_id, entries, leader_commit };
        let response = self.ask(Request::Append(request), &option).await?;
        let Response::Append(answer) = &response else { return Err(unexpected(&response)) };

        self.track_append_response(prev_log_id, last, answer);
        Ok(match answer {
            AppendEntriesResponse::Success => Ok(last),
            AppendEntriesResponse::PartialSuccess(upto) => Ok(*upto),
            AppendEntriesResponse::HigherVote(vote) => Err(AppendError::HigherVote(*vote)),
            AppendEntriesResponse::Conflict => {
                let log_id = prev_log_id.ok_or_else(|| unexpected(&response))?;
                Err(AppendError::Conflict { log_id, hint: None })
            }
        })
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let transfer = async {
            for chunk in chunks(vote, &snapshot) {
                match self.send_chunk(chunk, &option).await? {
                    Response::Snapshot(answer) if answer.vote > vote => return Ok(answer.vote),
                    Response::Snapshot(_) => {}
                    other => return Err(unexpected(&other)),
                }
            }
            Ok(vote)
        };

        tokio::select! {
            vote = transfer => Ok(SnapshotResponse { vote: vote? }),
            closed = cancel => Err(closed.into()),
        }
    }

    async fn vote(
        &mut self,
        rpc: openraft::raft::VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<openraft::raft::VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = VoteRequest { vote: rpc.vote, last_log_id: rpc.last_log_id };
        match self.ask(Request::Vote(request), &option).await? {
            Response::Vote(VoteResponse { vote, vote_granted, last_log_id }) => {
                Ok(openraft::raft::VoteResponse { vote, vote_granted, last_log_id })
            }
            other => Err(unexpected(&other)),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
    }
}

impl crate::Control {
    /// Passes a leader's append to Raft.
    pub(crate) async fn answer_append(&self, request: AppendEntriesRequest) -> Response {
        let AppendEntriesRequest { vote, prev_log_id, entries, leader_commit } = request;
        let last = entries.last().map(|entry| entry.log_id).or(prev_log_id);
        let rpc = openraft::raft::AppendEntriesRequest { vote, prev_log_id, entries, leader_commit };

        Response::Append(match self.raft.append_entries(rpc).await {
            Ok(Ok(stored)) if stored == last => AppendEntriesResponse::Success,
            Ok(Ok(stored)) => AppendEntriesResponse::PartialSuccess(stored),
            Ok(Err(AppendError::Conflict { .. })) => AppendEntriesResponse::Conflict,
            Ok(Err(AppendError::HigherVote(vote))) => AppendEntriesResponse::HigherVote(vote),
            Err(_) => return stopped(),
        })
    }

    /// Passes a candidate's request to Raft.
    pub(crate) async fn answer_vote(&self, VoteRequest { vote, last_log_id }: VoteRequest) -> Response {
        match self.raft.vote(openraft::raft::VoteRequest::new(vote, last_log_id)).await {
            Ok(openraft::raft::VoteResponse { vote, vote_granted, last_log_id }) => {
                Response::Vote(VoteResponse { vote, vote_granted, last_log_id })
            }
            Err(_) => stopped(),
        }
    }

    /// Keeps a chunk of a leader's snapshot, and passes the snapshot to Raft after the last one.
    pub(crate) async fn answer_chunk(&self, chunk: InstallSnapshotRequest) -> Response {
        let vote = chunk.vote;
        let own = self.raft_metrics().vote;
        // A deposed leader must not disturb the transfer of its successor.
        if own > vote {
            return Response::Snapshot(InstallSnapshotResponse { vote: own });
        }

        let added = self.arrival.lock().add(chunk);
        match added {
            Ok(None) => Response::Snapshot(InstallSnapshotResponse { vote: own }),
            Ok(Some(snapshot)) => match self.raft.install_full_snapshot(vote, snapshot).await {
                Ok(answer) => Response::Snapshot(InstallSnapshotResponse { vote: answer.vote }),
                Err(_) => stopped(),
            },
            Err(mismatch) => Response::SnapshotMismatch(mismatch),
        }
    }
}
