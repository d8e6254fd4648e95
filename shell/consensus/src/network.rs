//! Implements openraft's network interface on top of the caller's [`Transport`].

use crate::codec;
use crate::group::Group;
use crate::pace::Pace;
use crate::raft_types::{LogId, TypeConfig, host_id};
use crate::runtime::MAX_RPC_TIME;
use crate::wire::{Fault, MAX_MESSAGE_BYTES, Request, Response};
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_cluster::ClusterMap;
use holdfast_types::HostId;
use openraft::error::{InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::{AnyError, BasicNode};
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
    #[error("unexpected response: {0:?}")]
    Unexpected(Box<Response>),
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
        Peer { peers: self.clone(), target, listed: host.addr.clone(), acknowledged: None }
    }
}

/// The Raft client for one peer.
pub(crate) struct Peer {
    peers: Peers,
    target: u64,
    listed: String,
    /// The last log entry that the peer acknowledged.
    acknowledged: Option<LogId>,
}

/// Delay before retrying an unreachable host. It is short because the host may return at any moment.
const BACKOFF: Duration = Duration::from_millis(150);

impl Peer {
    #[expect(clippy::result_large_err, reason = "openraft chooses the type of the error")]
    async fn ask<E: std::error::Error>(
        &self,
        request: Request,
        option: &RPCOption,
    ) -> Result<Response, RPCError<u64, BasicNode, E>> {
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
}

impl Peer {
    /// Tracks the last entry that the follower acknowledged, and reports if the follower later lacks an
    /// acknowledged entry. Under a single leader, a follower's log must only grow.
    fn track_append_response(
        &mut self,
        before: Option<LogId>,
        last: Option<LogId>,
        answer: &AppendEntriesResponse<u64>,
    ) {
        match answer {
            AppendEntriesResponse::Success => self.acknowledged = self.acknowledged.max(last),
            AppendEntriesResponse::PartialSuccess(upto) => self.acknowledged = self.acknowledged.max(*upto),
            AppendEntriesResponse::Conflict if before <= self.acknowledged => {
                self.peers.group.reverted(host_id(self.target));
                self.acknowledged = None;
            }
            AppendEntriesResponse::Conflict | AppendEntriesResponse::HigherVote(_) => {}
        }
    }
}

fn unexpected<E: std::error::Error>(response: Response) -> RPCError<u64, BasicNode, E> {
    match response {
        // The peer cannot serve the request now. Report it as unreachable, so that openraft backs off.
        Response::Fault(fault) => {
            RPCError::Unreachable(Unreachable::new(&AnyError::error(format!("{fault:?}"))))
        }
        other => RPCError::Network(NetworkError::new(&CallError::Unexpected(Box::new(other)))),
    }
}

impl RaftNetwork<TypeConfig> for Peer {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, RPCError<u64, BasicNode, RaftError<u64>>> {
        let before = rpc.prev_log_id;
        let last = rpc.entries.last().map(|entry| entry.log_id);
        match self.ask(Request::Append(rpc), &option).await? {
            Response::Append(answer) => {
                self.track_append_response(before, last.or(before), &answer);
                Ok(answer)
            }
            other => Err(unexpected(other)),
        }
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, RPCError<u64, BasicNode, RaftError<u64, InstallSnapshotError>>>
    {
        match self.ask(Request::Snapshot(rpc), &option).await? {
            Response::Snapshot(answer) => Ok(answer),
            Response::SnapshotMismatch(mismatch) => {
                let error = RaftError::APIError(InstallSnapshotError::SnapshotMismatch(mismatch));
                Err(RPCError::RemoteError(RemoteError::new(self.target, error)))
            }
            other => Err(unexpected(other)),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<u64>,
        option: RPCOption,
    ) -> Result<VoteResponse<u64>, RPCError<u64, BasicNode, RaftError<u64>>> {
        match self.ask(Request::Vote(rpc), &option).await? {
            Response::Vote(answer) => Ok(answer),
            other => Err(unexpected(other)),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(BACKOFF))
    }
}
