//! A fake two-node cluster behind the API, for testing the server, the client and the command line. It keeps
//! volumes and tokens in memory and returns fixed values for everything else.

mod alarms;
mod backups;
mod networks;
mod rebalancing;
mod snapshots;
mod vms;

use crate::access::{Access, ApiToken, CreateApiToken, NewApiToken};
use crate::backend::{Answer, Backend, EventStream};
use crate::bin::Deleted;
use crate::certificate::{CertificateStatus, Certificates, SetCertificate};
use crate::chap::{Logins, SetChap};
use crate::checks::{CheckFinding, CheckReport};
use crate::cluster::{Cluster, Clusters, Health, SegmentCounts, Status};
use crate::disks::{AddDisk, Disk, Disks, Evacuation, SetEvacuation};
use crate::endpoint::{Caller, Role};
use crate::error::{ApiError, ErrorKind};
use crate::event_log::{EventLog, LogQuery};
use crate::events::{EventCursor, EventQuery, Events, EventsOfNodes};
use crate::idempotency::{IdempotencyLookup, IdempotencyStore};
use crate::joining::{JoinAnswer, JoinRequest, Joining, Peer, Token};
use crate::list::{List, ListQuery};
use crate::login::{ConsoleUser, CreateLoginLink, Links, LoginLink, WebLogins};
use crate::nodes::{DeclareLost, Node, NodeDetail, NodeState, Nodes};
use crate::pools::{Pool, Pools, SetReclaim};
use crate::tasks::Task;
use crate::token::{AdminToken, JoinToken, Secret, from_hex};
use crate::volumes::{
    CopyState, CreateVolume, DeleteVolume, ResizeVolume, ResyncProgress, Segment, SegmentCopy, Session,
    Volume, VolumeDetail, VolumeUrls, Volumes,
};
use futures::future::{FutureExt, ready};
use holdfast_cluster::{ClusterMap, CommandError, OVERCOMMIT};
use holdfast_health::{HealthFacts, problems};
use holdfast_net::{Authority, CaPin};
use holdfast_types::{ClusterId, KeyHash, NodeId, ProcessIncarnation};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};

/// Task ID that the fake cluster gives to every volume check.
const CHECK: u64 = 8;
/// Capacity of the fake pool.
const POOL_BYTES: u64 = 10 << 30;
/// A fixed timestamp for reproducible output: 2026-01-02 03:04:05 UTC.
const FIXED_TIME_MS: u64 = 1_767_323_045_000;

/// A fake cluster that implements [`Backend`].
#[derive(Clone)]
pub struct Fake {
    /// The cluster's certificate authority.
    pub authority: Arc<Authority>,
    pub admin_token: AdminToken,
    events: EventLog,
    api: SocketAddr,
    state: Arc<Mutex<State>>,
    links: Arc<Links>,
    caller: Caller,
}

/// The status and body of a response; `None` while the request is in progress.
type StoredResponse = Option<(u16, Vec<u8>)>;

#[derive(Default)]
struct State {
    volumes: BTreeMap<String, Volume>,
    /// Join tokens by the hash of their secret. The value is true once the token has been used.
    tokens: BTreeMap<[u8; 32], bool>,
    joined: u16,
    chap: Option<SetChap>,
    stopped: Vec<String>,
    removed: Vec<String>,
    callers: Vec<Caller>,
    /// The most recent volume check.
    checked: Task,
    /// Request hash and stored response for each idempotency key.
    requests: BTreeMap<[u8; 32], (u64, StoredResponse)>,
}

impl Fake {
    /// Creates a cluster that reports `api` as its API address.
    pub fn new(events: EventLog, api: SocketAddr) -> Self {
        // Creating the certificate authority cannot fail, because it needs only kernel randomness and default
        // parameters.
        let authority = Authority::create(ClusterId(0xfa4e)).expect("an authority can be made");
        let admin_token =
            AdminToken { pin: CaPin::from_certificate(authority.certificate()), secret: Secret::generate() };
        let authority = Arc::new(authority);
        let (state, links, caller) = Default::default();
        Self { authority, admin_token, events, api, state, links, caller }
    }

    /// Returns the CHAP credentials that were set last.
    pub fn chap(&self) -> Option<SetChap> {
        self.state().chap.clone()
    }
    /// Returns the nodes that were stopped.
    pub fn stopped(&self) -> Vec<String> {
        self.state().stopped.clone()
    }
    /// Returns one entry for each request so far that removed an object, declared it lost or salvaged it.
    pub fn removed(&self) -> Vec<String> {
        self.state().removed.clone()
    }

    /// Returns the callers of all requests so far, oldest first.
    pub fn callers(&self) -> Vec<Caller> {
        self.state().callers.clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(|e| e.into_inner())
    }

    fn some_nodes(&self) -> Vec<Node> {
        let node = |id: u16, name: &str, state, leader| Node {
            failure_domain: None,
            fault: None,
            voter: true,
            id,
            name: name.into(),
            address: format!("127.0.0.{id}"),
            state,
            leader,
            incarnation: 3,
            disks: 2 - u32::from(id),
            owned_segments: u64::from(leader) * 4,
            copies: 4,
            maintenance: false,
            quarantine_reason: None,
            guard: None,
        };
        vec![node(1, "alpha", NodeState::Up, true), node(2, "beta", NodeState::Down, false)]
    }

    fn some_disks(&self) -> Vec<Disk> {
        vec![Disk {
            id: "3fa2".repeat(8),
            node: 1,
            path: "/dev/sdb".into(),
            incarnation: 1,
            pool: "default".into(),
            size: POOL_BYTES,
            free: POOL_BYTES / 2,
            copies: 4,
            ..Disk::default()
        }]
    }

    fn some_pools(&self) -> Vec<Pool> {
        let volumes = self.state().volumes.len() as u32;
        let (size, free) = (POOL_BYTES, POOL_BYTES / 2);
        vec![Pool {
            name: "default".into(),
            disks: 1,
            size,
            free,
            used: size - free,
            volumes,
            ..Pool::default()
        }]
    }

    fn a_volume(&self, name: &str) -> Result<Volume, ApiError> {
        self.state().volumes.get(name).cloned().ok_or_else(|| ApiError::not_found("volume", name))
    }

    fn check_capacity(size: u64) -> Result<(), ApiError> {
        let limit = OVERCOMMIT * POOL_BYTES;
        if size <= limit {
            return Ok(());
        }
        let (pool, raw, overcommit) = ("default".into(), POOL_BYTES, OVERCOMMIT);
        Err(CommandError::PoolTooSmall { pool, asked: size, used: 0, limit, raw, copies: 1, overcommit }
            .into())
    }

    fn create(&self, request: CreateVolume) -> Result<Volume, ApiError> {
        Self::check_capacity(request.size)?;
        let mut state = self.state();
        if state.volumes.contains_key(&request.name) {
            return Err(CommandError::NameTaken { what: "volume".into(), name: request.name }.into());
        }
        let volume = Volume {
            id: state.volumes.len() as u64 + 1,
            iqn: format!("iqn.2026-11.io.holdfast:{}", request.name),
            name: request.name.clone(),
            size: request.size,
            pool: request.pool.unwrap_or_else(|| "default".into()),
            copies: request.copies.unwrap_or(2),
            health: Health::Degraded,
            created_ms: FIXED_TIME_MS,
            revision: "1f".into(),
            ..Volume::default()
        };
        state.volumes.insert(request.name, volume.clone());
        Ok(volume)
    }

    fn detail(&self, name: &str) -> Result<VolumeDetail, ApiError> {
        let volume = self.a_volume(name)?;
        let url = |node: u16| VolumeUrls {
            node,
            iscsi: format!("iscsi://127.0.0.{node}:3260/{}/0", volume.iqn),
            nbd: format!("nbd://127.0.0.{node}:10809/{name}"),
        };
        let resync =
            ResyncProgress { kind: "changed-extents".into(), done_bytes: 256 << 20, total_bytes: 512 << 20 };
        let copies = vec![
            SegmentCopy { node: 1, disk: "3fa2".repeat(8), ..SegmentCopy::default() },
            SegmentCopy { node: 2, disk: "77".repeat(16), state: CopyState::Resyncing, resync: Some(resync) },
        ];
        let segment = Segment { index: 0, owner: 1, granted_epoch: 4, active_epoch: 3, copies };
        let session = Session {
            protocol: "iscsi".into(),
            initiator: "iqn.2004-01.example:\u{1b}[2Jhost".into(),
            volume: Some(name.into()),
            node: 1,
        };
        Ok(VolumeDetail {
            urls: vec![url(1), url(2)],
            segments: vec![segment],
            sessions: vec![session],
            volume,
        })
    }

    fn admit(&self, request: JoinRequest) -> Result<JoinAnswer, ApiError> {
        let invalid = |what: &str| ApiError::new(ErrorKind::Invalid, what);
        let secret = Secret::from_hex(&request.secret).ok_or_else(|| invalid("the secret is garbled"))?;
        let key = from_hex(&request.public_key).ok_or_else(|| invalid("the public key is garbled"))?;
        let mut state = self.state();
        match state.tokens.get_mut(&secret.hash()) {
            None => return Err(CommandError::NoSuchToken.into()),
            Some(true) => return Err(CommandError::TokenUsed { by: NodeId(2) }.into()),
            Some(used) => *used = true,
        }
        state.joined += 1;
        let node = 1 + state.joined;
        let certificate = self.authority.issue(NodeId(node), &key).map_err(|e| invalid(&e.to_string()))?;
        Ok(JoinAnswer {
            cluster: self.authority.cluster().to_string(),
            cluster_name: "lab".into(),
            node,
            certificate,
            authority: self.authority.certificate_pem().into(),
            authority_key: self.authority.key_pem(),
            admin_token: self.admin_token.to_string(),
            peers: [(1, Peer { address: "127.0.0.1:7400".into(), key: KeyHash([7; 32]) })].into(),
            format: holdfast_cluster::Format::FIRST.0,
        })
    }

    fn new_token(&self) -> Token {
        let secret = Secret::generate();
        self.state().tokens.insert(secret.hash(), false);
        let token = JoinToken { address: self.api, pin: self.admin_token.pin, secret }.to_string();
        Token {
            command: format!("holdfast join {token} --addr ADDRESS --disk PATH"),
            token,
            expires_ms: FIXED_TIME_MS,
        }
    }
}

fn answer<T: Send + 'static>(result: Result<T, ApiError>) -> Answer<'static, T> {
    ready(result).boxed()
}

impl Backend for Fake {
    fn with_caller(&self, caller: Caller) -> Arc<dyn Backend> {
        self.state().callers.push(caller.clone());
        Arc::new(Self { caller, ..self.clone() })
    }
}

impl Clusters for Fake {
    fn status(&self) -> Answer<'_, Status> {
        let mut map = ClusterMap::default();
        let down = holdfast_cluster::Node {
            id: NodeId(2),
            name: "beta".into(),
            address: String::new(),
            incarnation: ProcessIncarnation(3),
            state: holdfast_cluster::NodeState::Down,
            boot_nonce: 1,
            highest_incarnation: 3,
            service: Default::default(),
            outages: 0,
            failure_domain: Default::default(),
            key: KeyHash([7; 32]),
            maintenance_since: None,
            capabilities: None,
            guard: None,
            witness: Default::default(),
        };
        map.nodes.insert(down.id, down);
        let mut problems = problems(&HealthFacts::from_map(&map, NodeId(1)));
        problems.iter_mut().for_each(|problem| problem.since_ms = Some(FIXED_TIME_MS));
        answer(Ok(Status {
            whole: Cluster {
                cluster: self.authority.cluster().to_string(),
                name: "lab".into(),
                answered_by: 1,
                version: "0.1.0".into(),
                leader: Some(1),
                control_quorum: true,
                map_version: 12,
                map_age_ms: None,
                unreachable_nodes: Vec::new(),
                health: Health::Degraded,
                problems,
                segments: SegmentCounts { total: 4, healthy: 3, degraded: 1, resyncing: 0, stalled: 0 },
            },
            nodes: self.some_nodes(),
            pools: self.some_pools(),
            volumes: self.state().volumes.values().cloned().collect(),
        }))
    }
}

impl Nodes for Fake {
    fn nodes(&self, query: ListQuery) -> Answer<'_, List<Node>> {
        answer(query.page(self.some_nodes(), 12, |node| format!("{:05}", node.id)))
    }
    fn node(&self, node: String) -> Answer<'_, NodeDetail> {
        let found = self.some_nodes().into_iter().find(|n| n.name == node || n.id.to_string() == node);
        let detail = |n| NodeDetail {
            node: n,
            api: Some(self.api),
            attached: self.some_disks(),
            ..NodeDetail::default()
        };
        answer(found.map(detail).ok_or_else(|| ApiError::not_found("node", &node)))
    }
    fn stop_node(&self, node: String) -> Answer<'_, ()> {
        self.state().stopped.push(node);
        answer(Ok(()))
    }
    fn lose_node(&self, node: String, request: DeclareLost) -> Answer<'_, ()> {
        self.state().removed.push(format!("{node}, accepting {}", request.accept_loss));
        answer(Ok(()))
    }
    fn change_node(&self, _node: String, _request: crate::nodes::ChangeNode) -> Answer<'_, ()> {
        answer(Ok(()))
    }
    fn remove_node(&self, node: String) -> Answer<'_, ()> {
        let found = self.some_nodes().into_iter().find(|n| n.name == node || n.id.to_string() == node);
        answer(match found {
            None => Err(ApiError::not_found("node", &node)),
            Some(Node { state: NodeState::Down, .. }) => {
                self.state().removed.push(node);
                Ok(())
            }
            Some(found) => Err(CommandError::NodeAnswers { node: NodeId(found.id) }.into()),
        })
    }
}

impl Disks for Fake {
    fn disks(&self, query: ListQuery) -> Answer<'_, List<Disk>> {
        answer(query.page(self.some_disks(), 12, |disk| disk.id.clone()))
    }
    fn disk(&self, disk: String) -> Answer<'_, Disk> {
        let found = self.some_disks().into_iter().find(|d| d.id.starts_with(&disk) || d.path == disk);
        answer(found.ok_or_else(|| ApiError::not_found("disk", &disk)))
    }
    fn add_disk(&self, request: AddDisk) -> Answer<'_, Disk> {
        let size = request.size.unwrap_or(POOL_BYTES);
        answer(Ok(Disk {
            id: "88".repeat(16),
            node: 1,
            path: request.path,
            size,
            pool: "default".into(),
            ..Disk::default()
        }))
    }
    fn lose_disk(&self, disk: String, request: DeclareLost) -> Answer<'_, ()> {
        self.state().removed.push(format!("{disk}, accepting {}", request.accept_loss));
        answer(Ok(()))
    }
    fn evacuate_disk(&self, disk: String, request: SetEvacuation) -> Answer<'_, Disk> {
        let evacuation = request.on.then_some(Evacuation::default());
        Box::pin(async move { Ok(Disk { evacuation, ..self.disk(disk).await? }) })
    }
    fn remove_disk(&self, disk: String) -> Answer<'_, ()> {
        self.state().removed.push(disk);
        answer(Ok(()))
    }
}

impl Pools for Fake {
    fn pools(&self, query: ListQuery) -> Answer<'_, List<Pool>> {
        answer(query.page(self.some_pools(), 12, |pool| pool.name.clone()))
    }
    fn set_reclaim(&self, pool: String, request: SetReclaim) -> Answer<'_, Pool> {
        let found = self.some_pools().into_iter().find(|other| other.name == pool);
        let changed = found.map(|pool| Pool { reclaim_after_seconds: request.after_seconds, ..pool });
        answer(changed.ok_or_else(|| ApiError::not_found("pool", &pool)))
    }
}

impl Volumes for Fake {
    fn volumes(&self, query: ListQuery) -> Answer<'_, List<Volume>> {
        let all = self.state().volumes.values().cloned().collect();
        answer(query.page(all, 12, |volume: &Volume| volume.name.clone()))
    }
    fn volume(&self, name: String) -> Answer<'_, VolumeDetail> {
        answer(self.detail(&name))
    }
    fn create_volume(&self, request: CreateVolume) -> Answer<'_, Volume> {
        answer(self.create(request))
    }
    fn resize_volume(&self, name: String, request: ResizeVolume) -> Answer<'_, Volume> {
        answer(Self::check_capacity(request.size).and_then(|()| self.a_volume(&name)).map(|mut volume| {
            volume.size = request.size;
            self.state().volumes.insert(name, volume.clone());
            volume
        }))
    }
    fn delete_volume(&self, name: String, request: DeleteVolume) -> Answer<'_, Deleted> {
        if name == "busy" && !request.disconnect {
            return answer(
                self.detail(&name).and_then(|d| Err(ApiError::in_use(&name, &d.sessions, "--disconnect"))),
            );
        }
        let deleted = self
            .a_volume(&name)
            .map(|_| Deleted { bin_entry: (!request.now).then_some(41), held_by: Vec::new() });
        self.state().volumes.remove(&name);
        answer(deleted)
    }
    fn salvage_volume(&self, name: String) -> Answer<'_, ()> {
        self.state().removed.push(name);
        answer(Ok(()))
    }
    fn check_volume(&self, name: String) -> Answer<'_, Task> {
        answer(self.a_volume(&name).map(|volume| {
            let finding = CheckFinding {
                offset: 8192,
                len: 4096,
                node: 2,
                disk: "77".repeat(16),
                description: "wrong checksum".into(),
                ..CheckFinding::default()
            };
            let (findings, unlisted) = if volume.name == "bad" { (vec![finding], 3) } else { (vec![], 0) };
            let unsettled = if volume.name == "busy" { 12 } else { 0 };
            let (segments, bytes, skipped) = (1, 1 << 20, vec![]);
            let report = CheckReport {
                volume: volume.name,
                segments,
                bytes,
                skipped,
                busy_blocks: unsettled,
                findings,
                omitted_blocks: unlisted,
            };
            let result = serde_json::to_value(&report).ok();
            let task = Task { id: CHECK, result, ..vms::a_task(format!("check volume {}", report.volume)) };
            self.state().checked = task.clone();
            task
        }))
    }
}

impl EventsOfNodes for Fake {
    fn events(&self, query: EventQuery) -> Answer<'_, Events> {
        let mut read_to = EventCursor::parse(query.after.as_deref().unwrap_or_default()).unwrap_or_default();
        let tail = LogQuery { since: read_to.0.get(&1).copied(), last: query.last, about: None };
        let items = self.events.tail(tail).map_err(|e| ApiError::new(ErrorKind::Internal, e.to_string()));
        answer(items.map(|items| {
            items.iter().for_each(|event| read_to.advance(event));
            Events { items, next: read_to.to_string(), unreachable_nodes: vec![2] }
        }))
    }
    fn follow_events(&self, query: EventQuery) -> Answer<'_, EventStream> {
        let events = self.events.follow(LogQuery { since: None, last: query.last, about: None });
        answer(events.map_err(|e| ApiError::new(ErrorKind::Internal, e.to_string())))
    }
}

impl Joining for Fake {
    fn create_token(&self) -> Answer<'_, Token> {
        answer(Ok(self.new_token()))
    }
    fn join(&self, request: JoinRequest) -> Answer<'_, JoinAnswer> {
        answer(self.admit(request))
    }
}

impl Logins for Fake {
    fn set_chap(&self, chap: Option<SetChap>) -> Answer<'_, ()> {
        self.state().chap = chap;
        answer(Ok(()))
    }
}

impl Certificates for Fake {
    fn certificate(&self) -> Answer<'_, CertificateStatus> {
        answer(Ok(CertificateStatus::new(None, self.api)))
    }
    fn set_certificate(&self, request: SetCertificate) -> Answer<'_, CertificateStatus> {
        answer(request.validate().map(|certificate| CertificateStatus::new(Some(&certificate), self.api)))
    }
    fn remove_certificate(&self) -> Answer<'_, ()> {
        answer(Ok(()))
    }
}

impl WebLogins for Fake {
    fn create_login_link(&self, request: CreateLoginLink) -> Answer<'_, LoginLink> {
        answer(self.links.create(&self.caller, request, NodeId(1), self.api, None))
    }
    fn open_login_link(&self, code: String) -> Answer<'_, ConsoleUser> {
        answer(self.links.open(&code))
    }
}

impl Access for Fake {
    fn api_tokens(&self, query: ListQuery) -> Answer<'_, List<ApiToken>> {
        let token = |name: &str, role, used_ms| ApiToken {
            name: name.into(),
            role,
            created_ms: FIXED_TIME_MS,
            expires_ms: Some(FIXED_TIME_MS + 90 * 86_400_000),
            last_used_ms: used_ms,
        };
        let all = vec![
            token("graphs", Role::Viewer, Some(FIXED_TIME_MS + 3_600_000)),
            token("night", Role::Operator, None),
        ];
        answer(query.page(all, 12, |token| token.name.clone()))
    }
    fn create_api_token(&self, request: CreateApiToken) -> Answer<'_, NewApiToken> {
        let token = AdminToken { pin: self.admin_token.pin, secret: Secret::generate() }.to_string();
        let expires_ms = request.days.map(|days| FIXED_TIME_MS + u64::from(days) * 86_400_000);
        let CreateApiToken { name, role, .. } = request;
        answer(Ok(NewApiToken {
            token,
            about: ApiToken { name, role, created_ms: FIXED_TIME_MS, expires_ms, last_used_ms: None },
        }))
    }
    fn delete_api_token(&self, name: String) -> Answer<'_, ()> {
        self.state().removed.push(name);
        answer(Ok(()))
    }
    fn rotate_admin_token(&self) -> Answer<'_, ()> {
        answer(Ok(()))
    }
}

impl IdempotencyStore for Fake {
    fn begin_request(&self, key: [u8; 32], asked: u64) -> Answer<'_, IdempotencyLookup> {
        let mut state = self.state();
        answer(match state.requests.get(&key) {
            Some((was, Some((status, body)))) if *was == asked => {
                Ok(IdempotencyLookup::Answered { status: *status, body: body.clone() })
            }
            Some(_) => Err(CommandError::RequestKnown.into()),
            None => {
                state.requests.insert(key, (asked, None));
                Ok(IdempotencyLookup::New { attempt: 1 })
            }
        })
    }
    fn end_request(&self, key: [u8; 32], _attempt: u64, told: Option<(u16, Vec<u8>)>) -> Answer<'_, ()> {
        let mut state = self.state();
        match told {
            None => drop(state.requests.remove(&key)),
            told => state.requests.entry(key).or_default().1 = told,
        }
        answer(Ok(()))
    }
}
