//! A host's handle to the control plane: starting, stopping, serving peers and proposing commands.

use crate::codec;
use crate::group::Group;
use crate::network::{Peers, Transport};
use crate::pace::Pace;
use crate::pre_vote::PreVotes;
use crate::raft_types::{Proposal, Raft, RaftMetrics, TypeConfig, host_id, raft_id};
use crate::recover::GroupGeneration;
use crate::state_machine::StateMachine;
use crate::store::{DatabaseDamage, Loaded, LogStore, StoreError, WriteMonitor, Writer, put_both_aside};
use crate::wire::{Fault, MAX_APPEND_ENTRIES, MAX_COMMAND_BYTES, MAX_MESSAGE_BYTES, Request, Response};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use holdfast_cluster::{
    ClusterMap, Command, CommandError, CommandResult, Format, NewHost, ProposeError, SingleCommand,
};
use holdfast_director::LeaderSearch;
use holdfast_types::{ClusterId, HostId};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardReason, InitializeError, RaftError};
use openraft::raft::linearizable_read::LinearizerOption;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{BasicNode, Config, ServerState, SnapshotPolicy};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout, timeout_at};

/// Configuration of the control plane on one host.
#[derive(Clone, Debug)]
pub struct ControlConfig {
    /// ID of this host.
    pub host: HostId,
    /// Directory of the control plane's database.
    pub dir: PathBuf,
    pub timings: Timings,
    /// A nonce, chosen at each start, if this host has been a member of the Raft group. A missing or damaged
    /// database then means that the host lost its Raft state and must be readmitted. `None` means that an
    /// empty database is expected.
    pub returning: Option<u64>,
}

/// Timing parameters of the Raft group. A dead leader is replaced after `election_max` (its lease) plus a
/// random delay between `election_min` and `election_max`.
#[derive(Clone, Copy, Debug)]
pub struct Timings {
    /// Interval between the leader's Raft heartbeats.
    pub heartbeat: Duration,
    /// Minimum election timeout.
    pub election_min: Duration,
    /// Maximum election timeout, and the duration of the leader's lease.
    pub election_max: Duration,
    /// Timeout for a proposal, including retries. Slow disks extend it.
    pub propose: Duration,
    /// Maximum number of log entries between snapshots. Half as many entries are retained for lagging hosts.
    pub snapshot_every: u64,
}

impl Default for Timings {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(350),
            election_max: Duration::from_millis(600),
            propose: Duration::from_secs(3),
            snapshot_every: 2000,
        }
    }
}

/// Time after which a pending database write is reported as stalled.
const REPORT_STALL_AFTER: Duration = Duration::from_secs(2);
/// Timeout for one chunk of a snapshot. A late chunk restarts the transfer, and the answer to the last one
/// comes only when the whole snapshot is stored.
pub(crate) const SNAPSHOT_CHUNK_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay between attempts to reach the leader.
const LEADER_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Number of failed attempts to reach the leader after which this host asks all voters whether they lead.
const SEARCH_AFTER_ATTEMPTS: usize = 10;
/// Maximum number of requests from other hosts that wait for Raft while its database cannot be written. Raft
/// handles none in that time, and the leader repeats its request several times a second.
const MAX_QUEUED_REQUESTS: usize = 16;
/// Maximum number of proposals that a leader has handed to openraft. openraft flushes them one by one, and commits none
/// while more are queued. Without a limit, retries would keep that queue full on a slow disk.
const MAX_PROPOSALS: usize = 3;

/// The reason why the control plane could not start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The database could not be opened.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The timings contradict each other.
    #[error("inconsistent control plane timeouts: {0}")]
    Timings(#[from] openraft::ConfigError),
    /// openraft failed to start because the log or snapshot is unusable.
    #[error("the control plane could not start: {0}")]
    Library(Box<dyn std::error::Error + Send + Sync>),
}

/// A snapshot of the Raft state, for status output and metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControlMetrics {
    /// The election term.
    pub term: u64,
    /// The index of the last log entry.
    pub last_log: Option<u64>,
    /// The index of the last applied log entry.
    pub applied: Option<u64>,
    /// The index of the last log entry that the latest snapshot covers.
    pub snapshot: Option<u64>,
    /// The leader, as far as this host knows.
    pub leader: Option<HostId>,
    pub is_leader: bool,
    pub voters: Vec<HostId>,
    /// The non-voting members.
    pub learners: Vec<HostId>,
    /// True during a voter change (joint consensus), when both the old and the new voters must form a
    /// majority.
    pub joint: bool,
    /// The fatal error, such as a database failure, that stopped Raft on this host.
    pub failed: Option<String>,
}

/// A host's handle to the control plane. Clones share the same state.
#[derive(Clone)]
pub struct Control {
    host: HostId,
    pub(crate) raft: Raft,
    raft_metrics: WatchReceiverOf<TypeConfig, RaftMetrics>,
    pub(crate) peers: Peers,
    timings: Timings,
    damage: Option<DatabaseDamage>,
    pub(crate) writing: WriteMonitor,
    /// A counter of other hosts' requests that wait for Raft. Each holds a permit.
    queue: Arc<Semaphore>,
    proposals: Arc<Semaphore>,
    pub(crate) pre_votes: Arc<PreVotes>,
    pub(crate) following: Arc<crate::stalled::Following>,
    pub(crate) rooms: Arc<crate::rooms::Rooms>,
    pub(crate) arrival: Arc<parking_lot::Mutex<crate::transfer::Arrival>>,
    /// The sender that publishes new cluster maps to the watch channel `peers.map`.
    pub(crate) map_sender: watch::Sender<Arc<ClusterMap>>,
}

impl Control {
    /// Opens the database and starts Raft. A host without a log waits to be bootstrapped or added.
    pub fn start(
        config: ControlConfig,
        transport: Arc<dyn Transport>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        async move {
            let ControlConfig { host, dir, timings, returning } = config;
            let (writer, mut loaded, damage) = open(&dir, host, returning.is_some())?;

            // A host that was a member before, but has an empty database, has lost its Raft state.
            let forgot = returning.filter(|_| loaded.is_empty());

            // Mark this host's vote for itself as uncommitted, so that it must win a new election. Otherwise
            // openraft would resume the stored leadership. If the database was restored from an older copy,
            // the host would then reuse log IDs that its peers already have (docs/design/control-plane.md#elections).
            if let Some(vote) = loaded.vote.as_mut().filter(|vote| vote.leader_id.node_id == raft_id(host)) {
                vote.committed = false;
            }

            let snapshot = loaded.snapshot.take();
            let (machine, shown) = StateMachine::new(writer.clone(), snapshot)
                .map_err(|e| StoreError::Corrupt { path: dir, what: format!("snapshot: {e}") })?;
            let map = shown.subscribe();
            let group = Group::new(loaded.generation, forgot, writer.clone());
            let pace = Pace::new(writer.monitor());
            let peers = Peers { transport, map, group, pace, acknowledged: Arc::default() };

            let writing = writer.monitor();
            let log = LogStore::new(writer, loaded);
            let raft_config = Arc::new(raft_config(&timings, host).validate()?);
            let raft = Raft::new(raft_id(host), raft_config, peers.clone(), log.clone(), machine).await;
            let raft = raft.map_err(|e| StartError::Library(e.into()))?;

            let queue = Arc::new(Semaphore::new(Semaphore::MAX_PERMITS));
            let pre_votes = Arc::new(PreVotes::new(log));
            let control = Self {
                host,
                raft_metrics: raft.metrics(),
                raft,
                peers,
                timings,
                damage,
                writing,
                queue,
                proposals: Arc::new(Semaphore::new(MAX_PROPOSALS)),
                pre_votes,
                following: Arc::default(),
                rooms: Arc::default(),
                arrival: Arc::default(),
                map_sender: shown,
            };

            control.start_pre_votes();
            Ok(control)
        }
        .boxed()
    }

    /// Returns the database damage found at startup, if any. The database is mirrored in two files, and one
    /// damaged file is repaired from the other. If both were unusable, this host has lost its Raft state.
    pub fn damage(&self) -> Option<&DatabaseDamage> {
        self.damage.as_ref()
    }

    /// Returns the reason why database writes are failing or stalled, if they are. Until they resume, this
    /// host looks slow to its peers.
    pub fn write_stall_reason(&self) -> Option<String> {
        self.writing.stall_reason(REPORT_STALL_AFTER)
    }

    /// Returns true if this host's database writes are slow, so another host should lead.
    pub fn writes_slowly(&self) -> bool {
        self.writing.is_slow()
    }

    /// Returns the number of requests from other hosts that wait for Raft.
    pub fn queued_requests(&self) -> usize {
        Semaphore::MAX_PERMITS - self.queue.available_permits()
    }

    /// Returns true if this host lost its Raft state and is waiting to be readmitted.
    pub fn has_lost_state(&self) -> bool {
        self.peers.group.lost_state_nonce().is_some()
    }

    /// Makes this host a single-host cluster that begins in the newest format. Safe to retry: a cluster that
    /// exists keeps its format.
    pub fn bootstrap(
        &self,
        cluster: ClusterId,
        name: String,
        first: NewHost,
    ) -> BoxFuture<'_, Result<(), ProposeError>> {
        async move {
            let members = BTreeMap::from([(raft_id(self.host), BasicNode::new(&first.address))]);
            match self.raft.initialize(members).await {
                // `NotAllowed` means that the group is already initialised.
                Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
                Err(_) => return Err(ProposeError::Unavailable),
            }

            let mut commands = vec![SingleCommand::Bootstrap { cluster, name, first }];
            let map = self.linearizable_map().await.ok_or(ProposeError::Unavailable)?;
            if map.cluster == ClusterId::default() {
                commands.push(SingleCommand::RaiseFormat { to: Format::KNOWN });
            }

            let CommandResult::Batch(results) = self.propose(Command::Batch(commands)).await? else {
                return Err(ProposeError::Unknown);
            };
            results.into_iter().try_for_each(|result| result.map(drop).map_err(ProposeError::Rejected))
        }
        .boxed()
    }

    /// Subscribes to this host's cluster map. Updates arrive in order but may lag behind the leader.
    pub fn map(&self) -> watch::Receiver<Arc<ClusterMap>> {
        self.peers.map.clone()
    }

    /// Returns true if this host's map has a format that this build only reads. It proposes nothing else than the next format then.
    pub fn awaits_served_format(&self) -> bool {
        let map = self.peers.map.borrow();
        map.cluster != ClusterId::default() && map.format < Format::OLDEST_SERVED
    }

    /// Returns the state of Raft. Do not keep it across an `await`.
    pub(crate) fn raft_metrics(&self) -> watch::Ref<'_, RaftMetrics> {
        self.raft_metrics.borrow_watched()
    }

    /// Waits for a state of Raft. Returns false if Raft has stopped.
    pub(crate) async fn wait_for_metrics(&self, is_reached: impl Fn(&RaftMetrics) -> bool) -> bool {
        let mut metrics = self.raft.metrics();
        while !is_reached(&metrics.borrow_and_update()) {
            if metrics.changed().await.is_err() {
                return false;
            }
        }
        true
    }

    /// Returns true once a majority has confirmed that this host leads, and the map has every committed command.
    pub(crate) async fn confirm_lead(&self) -> bool {
        // The followers answer only after the flushes that they have begun.
        let patience = self.timings.election_max + self.proposal_delay();
        let option = LinearizerOption::new(Some(Duration::ZERO), true).with_wait_timeout(patience);
        self.raft.ensure_linearizable(option).await.is_ok()
    }

    /// Returns the leader, as far as this host knows.
    pub fn leader(&self) -> Option<HostId> {
        self.raft_metrics().current_leader.map(host_id)
    }

    /// Returns true if this host believes that it is the leader.
    pub fn is_leader(&self) -> bool {
        self.raft_metrics().state == ServerState::Leader
    }

    /// Starts an election at once. The voters still wait for the leader's lease to expire.
    pub(crate) async fn elect(&self) {
        // This fails only if Raft has stopped.
        let _ = self.raft.trigger().elect(false).await;
    }

    /// Returns true if this host has a log, which means that it was admitted to a Raft group.
    pub fn has_joined(&self) -> BoxFuture<'_, bool> {
        async move {
            // An error means that Raft has stopped. Treat the host as joined in that case.
            self.raft.is_initialized().await.unwrap_or(true)
        }
        .boxed()
    }

    pub(crate) fn timings(&self) -> &Timings {
        &self.timings
    }

    /// Returns the time that the system disks may add to a proposal at present.
    pub fn proposal_delay(&self) -> Duration {
        self.peers.pace.proposal_delay()
    }

    pub(crate) fn proposal_timeout(&self) -> Duration {
        self.timings.propose + self.proposal_delay()
    }

    pub fn host(&self) -> HostId {
        self.host
    }

    pub fn metrics(&self) -> ControlMetrics {
        let voters = BTreeSet::from_iter(self.voter_sets().into_iter().flatten());
        let m = self.raft_metrics();
        let membership = m.membership_config.membership();
        ControlMetrics {
            term: m.current_term,
            last_log: m.last_log_index,
            applied: m.last_applied.map(|id| id.index),
            snapshot: m.snapshot.map(|id| id.index),
            leader: m.current_leader.map(host_id),
            is_leader: m.state == ServerState::Leader,
            voters: voters.into_iter().collect(),
            learners: membership.non_write_voter_ids().map(host_id).collect(),
            joint: membership.get_joint_config().len() > 1,
            failed: m.running_state.as_ref().err().map(ToString::to_string),
        }
    }

    /// Stops Raft on this host. All acknowledged changes are already on disk.
    pub fn stop(&self) -> BoxFuture<'_, ()> {
        async move {
            self.stop_pre_votes().await;
            // This fails only if Raft has already stopped.
            let _ = self.raft.shutdown().await;
        }
        .boxed()
    }

    /// Proposes a command and waits until the leader has applied it. Retries across leader changes as long as
    /// a retry is safe.
    pub fn propose(&self, command: Command) -> BoxFuture<'_, Result<CommandResult, ProposeError>> {
        async move {
            let bytes = codec::encode(&command).map_or(0, |b| b.len());
            if bytes > MAX_COMMAND_BYTES {
                return Err(ProposeError::TooLong { bytes, max: MAX_COMMAND_BYTES });
            }

            if self.awaits_served_format() && !matches!(command, Command::RaiseFormat { .. }) {
                return Err(ProposeError::Unavailable);
            }

            // The leader cannot check this, because an older build does not see the new fields of a command.
            if !command.is_allowed_in(self.peers.map.borrow().format) {
                return Err(ProposeError::Rejected(CommandError::FormatNotAgreed));
            }

            // A command without a clear answer may have been applied. Retry it only if applying it twice is harmless.
            let repeatable = command.is_idempotent();
            let mut maybe_done = false;
            let answer =
                self.with_leader(
                    self.proposal_timeout(),
                    Request::Propose(command),
                    |response| match response {
                        Some(Response::Proposed(result)) => {
                            ResponseAction::Return(result.map_err(ProposeError::Rejected))
                        }
                        Some(Response::NotLeader | Response::Fault(_)) => ResponseAction::Retry,
                        _ if repeatable => {
                            maybe_done = true;
                            ResponseAction::Retry
                        }
                        _ => ResponseAction::Return(Err(ProposeError::Unknown)),
                    },
                );
            let answer = answer.await;
            answer.unwrap_or(Err(if maybe_done { ProposeError::Unknown } else { ProposeError::Unavailable }))
        }
        .boxed()
    }

    /// Returns a map that includes every command acknowledged before this call. Returns `None` if the leader
    /// is unreachable or has no majority.
    pub fn linearizable_map(&self) -> BoxFuture<'_, Option<Arc<ClusterMap>>> {
        self.linearizable_map_within(self.proposal_timeout())
    }

    /// Like [`Control::linearizable_map`], but waits up to `transfer` for the map that the leader has named. A retry
    /// cannot replace this wait while a large map keeps changing, because each retry would ask for a later map.
    pub fn linearizable_map_within(&self, transfer: Duration) -> BoxFuture<'_, Option<Arc<ClusterMap>>> {
        async move {
            let wait = self.proposal_timeout();
            let version = self.with_leader(wait, Request::ReadIndex, |response| match response {
                Some(Response::ReadIndex(version)) => ResponseAction::Return(version),
                _ => ResponseAction::Retry,
            });
            // Wait for the map and not for the log, because a host that cannot write fetches only maps.
            let version = version.await?;
            let mut maps = self.map();
            let map = timeout(transfer, maps.wait_for(|map| map.version >= version)).await.ok()?.ok()?;
            Some(map.clone())
        }
        .boxed()
    }

    /// Sends a request to the leader, retrying until `judge` accepts a response or `wait` has elapsed.
    /// `judge` receives `None` if there was no response but the request may have arrived.
    pub(crate) async fn with_leader<T>(
        &self,
        wait: Duration,
        request: Request,
        mut judge: impl FnMut(Option<Response>) -> ResponseAction<T>,
    ) -> Option<T> {
        // Disks that turn out to be slow meanwhile extend the wait.
        let end = Instant::now() + wait;
        let initial_delay = self.proposal_delay();
        let deadline = || end + self.proposal_delay().saturating_sub(initial_delay);

        let mut request = request;
        let mut searched_leader = None;
        for attempt in 0.. {
            if let Some(leader) = searched_leader.take().or_else(|| self.presumed_leader(attempt)) {
                let response = if leader == self.host {
                    // Serving consumes the request, so keep a copy for the next attempt.
                    let copy = copy_of(&request);
                    let served = before(deadline, self.serve_as_leader(request)).await;
                    request = copy;
                    served
                } else {
                    let listed = self.listed_address(leader);
                    let address = self.peers.address(leader, &listed);
                    match before(deadline, self.peers.call(leader, address, &request, Duration::MAX)).await {
                        Some(Ok(response)) => Some(response),
                        // A request that was never sent is as safe to repeat as one that a follower refused.
                        Some(Err(e)) if e.not_sent() => Some(Response::NotLeader),
                        _ => None,
                    }
                };
                if let ResponseAction::Return(answer) = judge(response) {
                    return Some(answer);
                }
            }

            self.leader_change(deadline()).await?;
            // After repeated failures, ask the voters for the leader. The leader's own messages may not reach
            // this host, for example because this host has a new address.
            if (attempt + 1) % SEARCH_AFTER_ATTEMPTS == 0
                && let LeaderSearch::Found(leader) =
                    timeout_at(deadline(), self.search_leader()).await.ok()?
            {
                searched_leader = Some(leader);
            }
        }
        None
    }

    /// Waits briefly, or until a different leader is known. Returns `None` if the deadline is too close for another attempt.
    async fn leader_change(&self, deadline: Instant) -> Option<()> {
        // An attempt that has no time for its answer would turn a certain failure into an unknown outcome.
        if Instant::now() + 3 * LEADER_RETRY_DELAY >= deadline {
            return None;
        }
        let before = self.raft_metrics().current_leader;
        let other = self.wait_for_metrics(|m| m.current_leader != before && m.current_leader.is_some());
        // A re-elected leader does not show up as a change, so always retry after a short delay.
        let _ = timeout(LEADER_RETRY_DELAY, other).await;
        Some(())
    }

    pub(crate) fn listed_address(&self, host: HostId) -> String {
        let m = self.raft_metrics();
        let listed = m.membership_config.membership().get_node(&raft_id(host));
        listed.map(|n| n.addr.clone()).unwrap_or_default()
    }

    /// Handles a request from a peer. `from` must be the peer's verified identity.
    pub fn serve(&self, from: HostId, request: Bytes) -> BoxFuture<'_, Bytes> {
        async move {
            let readable = request.len() <= MAX_MESSAGE_BYTES;
            let response = match readable.then(|| codec::decode_message::<Request>(&request)) {
                Some(Ok((group, request))) => self.answer(from, group, request).await,
                Some(Err(codec::CodecError::Version { found })) => {
                    tracing::error!(
                        format = found,
                        "this version cannot read the cluster's changes; install the version of the other hosts"
                    );
                    Response::Fault(Fault::Malformed)
                }
                Some(Err(_)) | None => Response::Fault(Fault::Malformed),
            };
            // Encoding cannot fail: a response contains only decoded values and the map's own types.
            codec::encode(&response).unwrap_or_default().into()
        }
        .boxed()
    }

    /// Answers a control plane request from the host `from`, whose Raft group has the generation `group`. Refuses former
    /// members, other groups and forged votes before Raft sees the request.
    pub(crate) async fn answer(&self, from: HostId, group: GroupGeneration, request: Request) -> Response {
        if self.peers.map.borrow().is_former_member(from) {
            return Response::Fault(Fault::Removed);
        }

        // A host that has lost its Raft state takes no part in the group until it is readmitted.
        if let Some(nonce) = self.peers.group.lost_state_nonce()
            && self.peers.group.may_enter(group)
        {
            return self.serve_with_lost_state(from, group, nonce, request).await;
        }

        match self.peers.group.admits(group).await {
            Ok(true) => {}
            Ok(false) => {
                self.peers.group.record_fault(from, Fault::OtherGroup { generation: group.0 });
                let generation = self.peers.group.generation().0;
                return Response::Fault(Fault::OtherGroup { generation });
            }
            // The database has failed, which stops the control plane on this host.
            Err(_) => return stopped(),
        }

        if request.vote().is_some_and(|vote| vote.leader_id.node_id != raft_id(from)) {
            return Response::Fault(Fault::Impostor);
        }
        self.note_leader(from, &request);

        // Limit the Raft requests that pile up while this host's disk is stalled. The permit counts this request until it
        // is answered.
        let is_for_raft = request.vote().is_some();
        if is_for_raft && self.queued_requests() >= MAX_QUEUED_REQUESTS && self.write_stall_reason().is_some()
        {
            return Response::Fault(Fault::Busy);
        }
        let _queued = is_for_raft.then(|| self.queue.try_acquire());

        match request {
            Request::Append(request) => self.answer_append(request).await,
            Request::Vote(request) => self.answer_vote(request).await,
            Request::Snapshot(chunk) => self.answer_chunk(chunk).await,
            // Report success for a repeated readmission, because this host already participates in the group.
            Request::Readmit { .. } => Response::MemberChanged,
            Request::Elect => {
                // Start an election without checking that the sender is the leader. Another sender gains
                // nothing, because the voters still decide the result.
                self.elect().await;
                Response::Electing
            }
            Request::PreVote => self.answer_pre_vote(from).await,
            for_leader => self.serve_as_leader(for_leader).await,
        }
    }

    /// Handles a request that only the leader can serve.
    async fn serve_as_leader(&self, request: Request) -> Response {
        if !self.is_leader() || self.is_stalled() || self.yields_lead() {
            return Response::NotLeader;
        }
        tokio::select! {
            response = self.dispatch_leader_request(request) => response,
            // Stop waiting if this host's database stalls. The outcome is unknown, because the next leader
            // may still commit the request.
            () = self.until_stalled() => Response::Unknown,
        }
    }

    /// Executes a request that only the leader serves. A proposal first waits for a turn, which limits the number of
    /// commands in flight.
    async fn dispatch_leader_request(&self, request: Request) -> Response {
        match request {
            Request::Propose(command) => {
                let turn = self.proposals.clone().acquire_owned();
                let Ok(turn) = timeout(self.proposal_timeout(), turn).await else {
                    return Response::Fault(Fault::Busy);
                };

                // The task keeps the turn if the caller gives up, because openraft still has the command.
                let raft = self.raft.clone();
                let limit = self.proposal_timeout();
                let write = tokio::spawn(async move {
                    let _turn = turn;
                    timeout(limit, raft.client_write(Proposal(command))).await
                });
                match write.await {
                    Ok(Ok(Ok(written))) => Response::Proposed(written.data),
                    // openraft takes no command while a majority's last answer is older than its lease.
                    Ok(Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(refusal)))))
                        if refusal.reason == ForwardReason::LeaseExpired =>
                    {
                        Response::NotLeader
                    }
                    // This host accepted the command as the leader, so the log entry may still be committed.
                    _ => Response::Unknown,
                }
            }
            Request::ReadIndex => match self.confirm_lead().await {
                true => Response::ReadIndex(self.peers.map.borrow().version),
                false => Response::NotLeader,
            },
            Request::Map { than } => self.lead_map(than).await,
            Request::MapChunk { version, offset } => self.following.chunk(version, offset),
            Request::AddMember { host, address, votes } => self.lead_add_member(host, address, votes).await,
            Request::RemoveMember { host } => self.lead_remove_member(host).await,
            Request::Append(_)
            | Request::Vote(_)
            | Request::Snapshot(_)
            | Request::Elect
            | Request::PreVote
            | Request::Readmit { .. } => Response::Fault(Fault::Malformed),
        }
    }
}

/// Awaits `future` until a deadline that may move.
async fn before<T>(deadline: impl Fn() -> Instant, future: impl Future<Output = T>) -> Option<T> {
    let mut future = Box::pin(future);
    loop {
        match timeout_at(deadline(), &mut future).await {
            Err(_) if Instant::now() < deadline() => {}
            result => return result.ok(),
        }
    }
}

/// Opens the database. If neither of its two mirrored files is usable and this host has been a member before,
/// moves them aside and starts empty.
fn open(
    dir: &Path,
    host: HostId,
    is_returning: bool,
) -> Result<(Writer, Loaded, Option<DatabaseDamage>), StoreError> {
    match Writer::open(dir, host) {
        Err(StoreError::Corrupt { what, .. }) if is_returning => {
            let kept = put_both_aside(dir)?;
            let (writer, loaded, _) = Writer::open(dir, host)?;
            Ok((writer, loaded, Some(DatabaseDamage { what, kept })))
        }
        other => other,
    }
}

/// The action that `with_leader` takes after a response.
pub(crate) enum ResponseAction<T> {
    Return(T),
    Retry,
}

pub(crate) fn stopped() -> Response {
    Response::Fault(Fault::Stopped)
}

/// Clones a request to the leader for a retry.
fn copy_of(request: &Request) -> Request {
    match request {
        Request::Propose(command) => Request::Propose(command.clone()),
        Request::AddMember { host, address, votes } => {
            Request::AddMember { host: *host, address: address.clone(), votes: *votes }
        }
        Request::RemoveMember { host } => Request::RemoveMember { host: *host },
        Request::Map { than } => Request::Map { than: *than },
        Request::MapChunk { version, offset } => Request::MapChunk { version: *version, offset: *offset },
        // `ReadIndex` is the only other request that is retried.
        _ => Request::ReadIndex,
    }
}

/// Returns the number of log entries between a host's snapshots. It differs from host to host by up to a quarter, so
/// that they do not all stall on a large snapshot at once.
fn snapshot_interval(timings: &Timings, host: HostId) -> u64 {
    const STEPS: u64 = 101;
    timings.snapshot_every - timings.snapshot_every * (u64::from(host.0) * 39 % STEPS) / (4 * STEPS)
}

fn raft_config(timings: &Timings, host: HostId) -> Config {
    let ms = |d: Duration| d.as_millis() as u64;
    Config {
        cluster_name: "holdfast".into(),
        heartbeat_interval: ms(timings.heartbeat),
        election_timeout_min: ms(timings.election_min),
        election_timeout_max: ms(timings.election_max),
        // Elections are enabled only after this host has won a pre-vote.
        enable_elect: false,
        // The leader keeps running when a follower has lost entries that it acknowledged. `network.rs` reports that follower.
        allow_log_reversion: Some(true),
        max_payload_entries: MAX_APPEND_ENTRIES,
        install_snapshot_timeout: ms(SNAPSHOT_CHUNK_TIMEOUT),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshot_interval(timings, host)),
        max_in_snapshot_log_to_keep: timings.snapshot_every / 2,
        replication_lag_threshold: timings.snapshot_every * 2,
        ..Config::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_of_a_hundred_hosts_stores_its_snapshot_at_another_entry() {
        let intervals = (1..=100).map(|host| snapshot_interval(&Timings::default(), HostId(host)));
        assert_eq!(BTreeSet::from_iter(intervals).len(), 100);
    }
}
