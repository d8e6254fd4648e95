//! The control thread. It runs the API, alarms and the VM agent, opens disks, and handles the engine's requests
//! to the control plane.
//!
//! All tasks share one current-thread runtime. None of them is on the I/O path, and none proves this node alive
//! (see [`crate::liveness`]). A slow task still delays new maps for the engine, and with them a takeover.

pub mod admin;
pub mod alarms;
pub mod api;
mod ask;
mod backups;
pub mod check;
mod curl;
pub mod diagnosis;
mod disk_reports;
pub mod disks;
pub mod events;
pub mod fences;
pub mod group;
mod guard;
pub mod health;
pub mod members;
pub mod metrics;
mod network_check;
mod node_requests;
pub mod preparing;
mod procedures;
pub mod proposals;
mod recorder;
pub mod refusals;
mod repeats;
mod replies;
pub mod scrub;
pub mod sessions;
mod snapshots;
mod space;
pub mod stop;
mod usage;
pub mod view;
pub mod vms;
pub mod watch;
mod why;
mod worker;

use crate::config::{Bootstrap, BootstrapMode, Config, DataDir};
use crate::liveness::{Liveness, PeerWork, heartbeat::Heartbeats, probes::Probed, rpc::RpcClient};
use crate::setup::check_still_unused;
use anyhow::Context;
use disks::{LocalDisks, fresh_nonce};
use events::Events;
use holdfast_api::login::Links;
use holdfast_api::token::AcceptedTokens;
use holdfast_cluster::{
    AccessCommand, ClusterMap, Command, CommandResult, Disk, DiskCommand, DiskState, Format, NewNode,
    NodeCommand, TokenHash, UnixSeconds,
};
use holdfast_consensus::{Control, Director, DirectorConfig, ProposeError, blocking};
use holdfast_data::{DataHandle, Order, Peers, Report, boot_time};
use holdfast_director::{ACTIVATION_TIMEOUT, BALANCE_PAUSE, LeaderTimeouts};
use holdfast_engine::{EngineConfig, EngineEvent, Input};
use holdfast_events::{DiskEvent, MemberEvent, NodeEvent};
use holdfast_net::{Identity, Listener, Purpose, Refusals};
use holdfast_replication::ReplicationEvent;
use holdfast_store::StoreEvent;
use holdfast_types::{DiskId, ExtentIndex, NodeId, ProcessIncarnation, SegmentId, SegmentKey};
use replies::Replies;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::{Notify, mpsc};

/// Number of retries to open a disk before the failure is reported.
const ATTACH_TRIES: u32 = 10;
const ATTACH_RETRY_DELAY: Duration = Duration::from_millis(300);
/// Delay between retries of operations that must eventually succeed.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Maximum number of director events queued for logging.
const DIRECTOR_EVENTS: usize = 256;
/// Maximum number of requests and connections from other nodes that wait for the control thread.
const PEER_WORK_QUEUE: usize = 256;
/// Interval between checks whether the certificate needs renewal. It is short, because a corrected clock can make
/// the certificate expire at any moment.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);

/// State shared by all tasks of the control thread.
pub struct Shared {
    /// The ID of this node.
    pub node: NodeId,
    pub dir: DataDir,
    pub config: Config,
    pub engine: EngineConfig,
    /// This node's certificate and key.
    pub identity: Identity,
    /// This node's member of the Raft group.
    pub control: Control,
    /// RPC client for requests to other nodes.
    pub rpc: RpcClient,
    pub heartbeats: Arc<Heartbeats>,
    /// Counters of the connections that this node's listeners refused.
    pub refusals: Refusals,
    /// Handle to the data thread, which runs the engine.
    pub data: DataHandle,
    pub events: Events,
    /// Reply channels for the segment checks that the engine is running, by request ID.
    pub checks: Replies<Option<holdfast_replication::CheckReport>>,
    /// Session fences that the engine is writing to segment logs.
    pub fences: fences::Fences,
    pub snapshot_queries: Replies<Option<holdfast_types::SnapshotAnswer>>,
    pub rewrites: Replies<Result<(), holdfast_types::BlockError>>,
    /// This node's disks and the nonces with which they were opened.
    pub disks: tokio::sync::Mutex<LocalDisks>,
    /// The disk that is being added through the API. `Weak::upgrade` returns `None` when no disk is being
    /// added.
    pub adding: Mutex<Weak<preparing::PreparingDisk>>,
    /// Notified when a local disk hangs, becomes slow or recovers.
    pub disk_health_changed: Notify,
    /// Segments in which no copy could read a block, until they are reported to the control plane.
    pub unreadable: Mutex<BTreeSet<SegmentId>>,
    /// Damaged extents of each disk, until they are reported to the control plane.
    pub damage: Mutex<BTreeMap<DiskId, BTreeSet<(SegmentId, ExtentIndex)>>>,
    /// Notified when this node receives a stop request.
    pub stop: Notify,
    /// Time for which a node may be down before its copies are rebuilt elsewhere.
    pub replace_after: Duration,
    /// Time for which a disk must be slow before it is evacuated. Zero disables all automatic evacuations.
    pub evacuate_after: Duration,
    /// Period within which the scrub reads and compares the copies of every segment once. Zero disables
    /// scrubbing.
    pub scrub_every: Duration,
    /// The socket on which this host's guard serves its summary.
    pub guard_socket: std::path::PathBuf,
    /// The last summary of this host's guard. Unlike the map's copy, it is current without a quorum.
    pub guard: tokio::sync::watch::Sender<Option<holdfast_alarm::GuardSummary>>,
    /// The guards of other hosts that this node witnesses.
    pub witnesses: guard::Witnesses,
    pub management: api::listen::ManagementListener,
    /// Scrub counters for the metrics page.
    pub scrubbed: scrub::ScrubCounters,
    /// The tokens that the API accepts.
    pub accepted: AcceptedTokens,
    /// Login links to the web console that are still unused.
    pub links: Links,
    /// The VMs on this host.
    pub vms: vms::LocalVms,
    /// The sockets on which the VMs reach their disks.
    pub disk_sockets: Arc<holdfast_qemu::DiskSockets>,
    /// Start time of the last successful query for the newest map on behalf of an unknown join token.
    pub join_lookup: tokio::sync::Mutex<Option<std::time::Instant>>,
    /// The time when each current problem was first seen.
    pub problems_since: health::FirstSeen,
    /// Alarm state that is not in the cluster map.
    pub alarms: alarms::LocalAlarmState,
    pub network_check: network_check::NetworkChecker,
    /// Cluster state for API clients that watch for changes.
    pub watched: watch::WatchState,
}

impl Shared {
    /// Returns this node's copy of the cluster map, which may be stale.
    pub fn map(&self) -> Arc<ClusterMap> {
        self.control.map().borrow().clone()
    }

    /// Reads or writes the data directory on a blocking thread, because its disk may hang.
    pub async fn with_dir<T: Send + 'static>(&self, work: impl FnOnce(&DataDir) -> T + Send + 'static) -> T {
        let dir = self.dir.clone();
        blocking(move || work(&dir)).await
    }

    /// Returns the latest cluster map, or the local copy if the control plane has no quorum.
    pub async fn newest_map(&self) -> Arc<ClusterMap> {
        match self.control.linearizable_map().await {
            Some(map) => map,
            None => self.map(),
        }
    }

    /// Returns the latest cluster map, waiting for a quorum if necessary.
    pub async fn wait_for_newest_map(&self) -> Arc<ClusterMap> {
        loop {
            match self.control.linearizable_map_within(Duration::MAX).await {
                Some(map) => return map,
                None => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Proposes `command`, retrying while the control plane has no quorum. Fails only if the command is
    /// rejected.
    pub async fn propose_until_done(&self, command: Command) -> anyhow::Result<CommandResult> {
        loop {
            match self.control.propose(command.clone()).await {
                Ok(result) => return Ok(result),
                Err(error @ (ProposeError::Rejected(_) | ProposeError::TooLong { .. })) => {
                    return Err(error.into());
                }
                Err(ProposeError::Unavailable | ProposeError::Unknown) => {
                    tokio::time::sleep(RETRY_DELAY).await
                }
            }
        }
    }
}

pub fn unix_seconds() -> UnixSeconds {
    UnixSeconds(unix_ms() / 1000)
}

pub fn unix_ms() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.unwrap_or_default().as_millis() as u64
}

/// Starts all tasks of the control thread and runs until the node stops.
pub async fn run(
    shared: Arc<Shared>,
    reports: mpsc::UnboundedReceiver<Report>,
    listener: Listener,
    liveness: Liveness,
) -> anyhow::Result<()> {
    let (record, to_record) = std::sync::mpsc::sync_channel(usage::QUEUE_LEN);
    let _recorder = recorder::start(&shared, to_record);
    // Check for lost Raft state before accepting connections. After that, other nodes may readmit this node,
    // which clears the flag.
    let had_forgotten = shared.control.has_lost_state();
    let mut tasks = tokio::task::JoinSet::new();
    let (work, to_do) = mpsc::channel(PEER_WORK_QUEUE);
    tasks.spawn(liveness.clone().serve_peers(
        listener,
        shared.control.clone(),
        shared.heartbeats.clone(),
        work,
    ));
    tasks.spawn(work_for_peers(shared.clone(), to_do));
    // The two unbounded channels below cannot grow without limit. Each segment owner has at most one proposal
    // (grant or activation) in flight, and a node can free only the copies that it holds.
    let (propose, to_propose) = mpsc::unbounded_channel();
    tasks.spawn(proposals::run(shared.clone(), to_propose));
    let (free, to_free) = mpsc::unbounded_channel();
    tasks.spawn(proposals::run_freed(shared.clone(), to_free));
    tasks.spawn(handle_reports(shared.clone(), reports, propose, free));
    tasks.spawn(forward_maps(shared.clone()));
    tasks.spawn(admin::sync_admin_token(shared.clone()));
    tasks.spawn(admin::sync_named_tokens(shared.clone()));
    tasks.spawn(alarms::run(shared.clone()));
    tasks.spawn(guard::run(shared.clone()));
    tasks.spawn(network_check::run(shared.clone()));
    tasks.spawn(members::follow_map(shared.clone()));
    tasks.spawn(members::refresh_on_unknown_peer(shared.clone()));
    tasks.spawn(group::reconcile(shared.clone()));
    tasks.spawn(group::notice_removal(shared.clone()));
    tasks.spawn(group::report_reversions(shared.clone()));
    tasks.spawn(group::report_write_failures(shared.clone()));
    let control = shared.control.clone();
    tasks.spawn(async move {
        control.follow_while_stalled().await;
        Ok(())
    });
    tasks.spawn(renew_certificate(shared.clone()));
    tasks.spawn(disk_reports::report(shared.clone()));
    tasks.spawn(usage::record(shared.clone(), record));
    tasks.spawn(refusals::report(shared.clone()));
    tasks.spawn(refusals::report_browsers(shared.clone()));
    tasks.spawn(shared.events.clone().log_repeats());
    tasks.spawn(scrub::run(shared.clone()));
    tasks.spawn(snapshots::schedules::take_snapshots(shared.clone()));
    tasks.spawn(snapshots::schedules::start_backup_jobs(shared.clone()));
    tasks.spawn(snapshots::shortage::report(shared.clone()));
    tasks.spawn(api::listen::serve(shared.clone()));
    let (leases, renewals) = vms::leases::start(shared.clone())?;
    tasks.spawn(renewals);
    tasks.spawn(vms::run(shared.clone()));
    tasks.spawn(vms::networks::maintain_bridges(shared.clone()));
    tasks.spawn(start_up(shared.clone(), liveness, had_forgotten));
    let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
    let mut interrupt = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::interrupt())?;
    let result = loop {
        tokio::select! {
            _ = terminate.recv() => break Ok(()),
            _ = interrupt.recv() => break Ok(()),
            () = shared.stop.notified() => break Ok(()),
            Some(ended) = tasks.join_next() => {
                // Stop the daemon if a task fails. The fault must be local, because no task fails on a loss
                // of peers or quorum.
                match ended {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => break Err(error),
                    Err(error) => break Err(error.into()),
                }
            }
        }
    };
    if result.is_ok() {
        shared.network_check.stop().await;
        stop::stop(&shared, &leases).await;
    }
    result
}

/// Registers this daemon incarnation, and then takes part in failure detection and opens the disks.
async fn start_up(shared: Arc<Shared>, liveness: Liveness, had_forgotten: bool) -> anyhow::Result<()> {
    let bootstrap = shared.dir.load_bootstrap()?;
    match &bootstrap {
        Some(bootstrap) if matches!(bootstrap.start, BootstrapMode::Init { .. }) => {
            first_run(&shared, bootstrap).await?
        }
        // Make the engine reject logins while a new node waits to be admitted. Do not do this for a former
        // member that rejoins after `holdfast recover --follow`, because its initiators must keep waiting.
        Some(_) if !shared.control.has_joined().await => shared.data.input(Input::NotJoined),
        _ => {}
    }
    let announcement = members::Announcement {
        node: shared.node,
        boot_nonce: fresh_nonce(),
        address: shared.config.node_address().to_string(),
    };
    let registered = tokio::select! {
        registered = shared.propose_until_done(announcement.command()) => registered?,
        never = members::announce_through_members(&shared, &announcement) => match never {},
    };
    let CommandResult::Incarnation(incarnation) = registered else {
        anyhow::bail!("unexpected response from the control plane: expected a process incarnation");
    };
    let (started, has_started) = tokio::sync::watch::channel(false);
    let storage = async {
        // Give the engine the latest map before opening the disks, because opening needs the cluster ID. With a
        // stale map, the engine would refuse recently created volumes.
        let map = shared.wait_for_newest_map().await;
        shared.data.input(Input::Map(map.clone()));
        shared.data.input(Input::Started(incarnation));
        tracing::info!(node = shared.node.0, incarnation = incarnation.0, "started");
        shared.events.record(NodeEvent::Started { run: incarnation.0 });
        if had_forgotten {
            shared.events.record(MemberEvent::Readmitted);
        }
        open_disks(&shared, bootstrap.as_ref(), &map).await?;
        add_first_disks(&shared, bootstrap.as_ref()).await?;
        let opened = async {
            disk_reports::wait_until_opened(&shared).await;
            started.send_replace(true);
        };
        tokio::join!(opened, sessions::end_abandoned_sessions(shared.clone()));
        Ok(())
    };
    // Other nodes expect heartbeats from now on, however long the disks take.
    tokio::try_join!(
        direct(&shared, liveness, incarnation, has_started),
        storage,
        fail_if_superseded(&shared, incarnation)
    )?;
    Ok(())
}

/// Ends this daemon when the map has a later one. Other nodes ignore it from then on, and only a new start helps.
async fn fail_if_superseded(shared: &Shared, incarnation: ProcessIncarnation) -> anyhow::Result<()> {
    let is_later = |map: &Arc<ClusterMap>| {
        map.nodes.get(&shared.node).is_some_and(|node| node.incarnation > incarnation)
    };
    drop(shared.control.map().wait_for(is_later).await.context("consensus has ended")?);
    anyhow::bail!(
        "another daemon has registered as this node: either an earlier daemon's request came late, or a copy \
         of this host is running; stop any copy, and start this daemon again"
    )
}

/// Runs the director on the liveness thread, and logs its events.
async fn direct(
    shared: &Shared,
    liveness: Liveness,
    incarnation: ProcessIncarnation,
    has_started: tokio::sync::watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let (events, mut directed) = mpsc::channel(DIRECTOR_EVENTS);
    let config = DirectorConfig {
        detector: holdfast_liveness::DetectorConfig::default(),
        paths: holdfast_liveness::PathConfig::default(),
        incarnation,
        max_format: Format::KNOWN,
        terms: LeaderTimeouts {
            stuck_after: ACTIVATION_TIMEOUT,
            replace_after: holdfast_types::Duration(shared.replace_after.as_nanos() as u64),
            balance_pause: Some(BALANCE_PAUSE),
            evacuate_after: (!shared.evacuate_after.is_zero())
                .then_some(holdfast_types::Duration(shared.evacuate_after.as_nanos() as u64)),
        },
        service: liveness.probe(Probed {
            data: shared.data.clone(),
            control_thread: tokio::runtime::Handle::current(),
            control: shared.control.clone(),
            renewals: shared.vms.renewals(),
            has_started,
        }),
        now: boot_time,
    };
    let director = Director::new(shared.control.clone(), shared.heartbeats.clone(), config, events);
    let log = async {
        while let Some(event) = directed.recv().await {
            shared.events.director(&shared.map(), &event);
        }
        Ok(())
    };
    tokio::try_join!(liveness.run_director(director), log)?;
    Ok(())
}

/// Creates the cluster that `init` prepared. Does nothing on a joining node, which waits to be admitted to
/// the Raft group.
async fn first_run(shared: &Shared, bootstrap: &Bootstrap) -> anyhow::Result<()> {
    let BootstrapMode::Init { token_hash, token_expires_ms } = &bootstrap.start else { return Ok(()) };
    let command = Command::Bootstrap {
        cluster: bootstrap.cluster,
        name: bootstrap.cluster_name.clone(),
        first: NewNode {
            name: shared.config.name.clone(),
            address: shared.config.node_address().to_string(),
            key: shared.identity.key(),
        },
    };
    shared.control.bootstrap(command).await.context("cannot create the cluster")?;
    let hash = holdfast_api::token::from_hex(token_hash).and_then(|h| h.try_into().ok());
    let hash = TokenHash(hash.context("bootstrap.json: invalid token hash")?);
    let expires = UnixSeconds(token_expires_ms / 1000);
    shared.propose_until_done(Command::Access(AccessCommand::CreateJoinToken { hash, expires })).await?;
    Ok(())
}

/// Opens the disks listed in `disks.json`.
///
/// A disk is registered with the control plane before it is listed. A listed disk that is absent from `map`
/// was therefore removed, and is not opened.
async fn open_disks(
    shared: &Arc<Shared>,
    bootstrap: Option<&Bootstrap>,
    map: &ClusterMap,
) -> anyhow::Result<()> {
    let mut disks = shared.disks.lock().await;
    let (mut listed, removed): (Vec<_>, Vec<_>) =
        shared.with_dir(DataDir::load_disks).await?.into_iter().partition(|d| map.disks.contains_key(&d.id));
    removed.iter().for_each(|disk| {
        shared.events.record(DiskEvent::Skipped { disk: disk.id, path: disk.path.display().to_string() })
    });
    // If several disks were added at the same path, only the last one still exists.
    let superseded = |n: usize| listed[n + 1..].iter().any(|later| later.path == listed[n].path);
    listed = (0..listed.len()).filter(|n| !superseded(*n)).map(|n| listed[n].clone()).collect();
    for disk in listed.clone() {
        // Retry a few times, because a daemon that was just killed may still hold the disk's lock.
        let mut tries = 0;
        while let Err(error) = disks.attach(shared, &disk).await {
            tries += 1;
            if tries > ATTACH_TRIES || disks::would_lose_data(&error) {
                disks::open_later(shared.clone(), disk, error);
                break;
            }
            tokio::time::sleep(ATTACH_RETRY_DELAY).await;
        }
    }
    // Report this node's disks as missing if they are in the cluster map but not in `disks.json`. Either the
    // daemon exited while adding the disk, or another disk took its path.
    let first = bootstrap.map_or(&[][..], |b| &b.disks);
    let is_unknown = |d: &&Disk| !listed.iter().chain(first).any(|of| of.id == d.id);
    let serves = |d: &&Disk| !matches!(d.state, DiskState::Failed | DiskState::Missing);
    for disk in map.disks_of(shared.node).filter(is_unknown).filter(serves) {
        let why = format!(
            "{} is not listed in this node's disks.json: `holdfast disk add` was \
            interrupted, another disk was added at its path, or disks.json was lost",
            disk.path
        );
        refuse_disk(shared, disk.id, &why).await;
    }
    Ok(())
}

/// Formats the disks that were given to `init` or `join`, which completes the first start.
async fn add_first_disks(shared: &Shared, bootstrap: Option<&Bootstrap>) -> anyhow::Result<()> {
    let Some(bootstrap) = bootstrap else { return Ok(()) };
    let mut disks = shared.disks.lock().await;
    let mut listed = shared.with_dir(DataDir::load_disks).await?;
    for disk in &bootstrap.disks {
        if listed.iter().any(|d| d.id == disk.id) {
            continue;
        }
        let (first, resumes) = (disk.clone(), shared.map().disks.contains_key(&disk.id));
        tokio::task::spawn_blocking(move || check_still_unused(&first, resumes)).await??;
        disks.prewrite(shared, disk).await?;
        disks.add(shared, &shared.data, disk, &bootstrap.pool).await?;
        listed.push(disk.clone());
        shared.dir.save_disks(&listed)?;
    }
    Ok(shared.dir.remove_bootstrap()?)
}

pub(super) async fn refuse_disk(shared: &Shared, disk: DiskId, why: &str) {
    tracing::error!(%disk, why, "a disk is not used");
    shared.events.record(DiskEvent::Refused { disk, reason: why.into() });
    if let Some(entry) = shared.map().disks.get(&disk) {
        let command = Command::Disk(DiskCommand::Missing { disk, incarnation: entry.incarnation });
        if let Err(error) = shared.propose_until_done(command).await {
            tracing::warn!(%error, "cannot report a missing disk to the control plane");
        }
    }
}

/// Handles the requests and connections that the liveness thread receives from other nodes.
async fn work_for_peers(shared: Arc<Shared>, mut work: mpsc::Receiver<PeerWork>) -> anyhow::Result<()> {
    while let Some(work) = work.recv().await {
        let shared = shared.clone();
        tokio::spawn(async move {
            match work {
                PeerWork::Request { from, reply, .. } if shared.map().was_removed(from) => {
                    drop(reply.send(node_requests::refusal_reply()));
                }
                PeerWork::Request { request, reply, .. } => {
                    drop(reply.send(node_requests::handle_request(&shared, request).await));
                }
                PeerWork::Stream(accepted) => match accepted.purpose {
                    Purpose::Memory => vms::migration::receive(shared, accepted.stream).await,
                    which => vms::console::serve(shared, accepted.stream, which).await,
                },
            }
        });
    }
    anyhow::bail!("the liveness thread has ended")
}

/// Sends every new cluster map and every change of peer addresses to the data thread.
async fn forward_maps(shared: Arc<Shared>) -> anyhow::Result<()> {
    let mut maps = shared.control.map();
    let mut known = Peers::default();
    loop {
        let map = maps.borrow_and_update().clone();
        let peers = Peers { addresses: data_addresses(&map), removed: map.removed_nodes().collect() };
        if peers != known {
            known = peers.clone();
            shared.data.order(Order::Peers(peers));
        }
        shared.data.input(Input::Map(map));
        maps.changed().await.context("consensus has ended")?;
    }
}

fn data_addresses(map: &ClusterMap) -> BTreeMap<NodeId, SocketAddr> {
    let data = |address: &str| Purpose::Data.address(address.parse().ok()?);
    map.nodes.values().filter_map(|n| Some((n.id, data(&n.address)?))).collect()
}

/// Renews this node's certificate before it expires.
async fn renew_certificate(shared: Arc<Shared>) -> anyhow::Result<()> {
    let mut said = String::new();
    loop {
        let identity = shared.identity.clone();
        let renewed = blocking(move || identity.renew_if_due(std::time::SystemTime::now())).await;
        let error = renewed.as_ref().err().map(ToString::to_string).unwrap_or_default();
        match renewed {
            Ok(true) => tracing::info!("this node's certificate was renewed"),
            Err(_) if error != said => tracing::error!(error, "this node's certificate cannot be renewed"),
            _ => {}
        }
        tokio::time::sleep(RENEWAL_INTERVAL).await;
        said = error;
    }
}

/// Handles reports from the engine on the data thread.
async fn handle_reports(
    shared: Arc<Shared>,
    mut reports: mpsc::UnboundedReceiver<Report>,
    proposals: mpsc::UnboundedSender<proposals::Proposal>,
    freed: mpsc::UnboundedSender<(SegmentKey, DiskId)>,
) -> anyhow::Result<()> {
    let mut registrations = sessions::Registrations::default();
    // The loop ends when the data thread exits, and the error below then stops the daemon. A node that owns
    // segments but cannot serve them must not appear alive.
    while let Some(report) = reports.recv().await {
        match report {
            Report::Propose { number, command } => {
                // The receiving task lives as long as this task, so the send cannot fail.
                let _ = proposals.send((number, command));
            }
            Report::RefreshMap => drop(tokio::spawn(fetch_map_for_engine(shared.clone()))),
            Report::RenewGateway => drop(tokio::spawn(renew_gateway(shared.clone()))),
            Report::RegisterSession { connection, registration } => {
                registrations.begin(&shared, connection, registration);
            }
            Report::EndSession(registration) => registrations.end(&shared, registration),
            Report::SessionFenced { number, done } => {
                shared.fences.complete(number, done);
            }
            Report::Freed { segment, disk } => drop(freed.send((segment, disk))),
            Report::DiskOpened { disk, report } => {
                tokio::spawn(disks::disk_opened(shared.clone(), disk, report));
            }
            Report::DiskRefused { disk, error } => {
                tokio::spawn(disks::disk_refused(shared.clone(), disk, error));
            }
            Report::Checked { number, report } => shared.checks.complete(number, report),
            Report::SnapshotsQueried { number, answer } => shared.snapshot_queries.complete(number, answer),
            Report::Rewritten { number, result } => shared.rewrites.complete(number, result),
            Report::Event(event) => {
                shared.events.engine(&event);
                disk_reports::note_damage(&shared, &event);
                match event {
                    EngineEvent::Store { disk, event: StoreEvent::DiskFailed { .. } } => {
                        tokio::spawn(disk_failed(shared.clone(), disk));
                    }
                    EngineEvent::Store {
                        event:
                            StoreEvent::DiskSilent { .. }
                            | StoreEvent::DiskAnswers { .. }
                            | StoreEvent::DiskSlow { .. }
                            | StoreEvent::DiskKeepsUp { .. },
                        ..
                    } => shared.disk_health_changed.notify_one(),
                    EngineEvent::Replication { segment, event: ReplicationEvent::Unreadable { .. } } => {
                        shared.unreadable.lock().unwrap_or_else(|e| e.into_inner()).insert(segment.segment);
                    }
                    _ => {}
                }
            }
        }
    }
    anyhow::bail!("the data thread has ended")
}

async fn fetch_map_for_engine(shared: Arc<Shared>) {
    let newest = shared.control.linearizable_map().await;
    let found = newest.is_some();
    match newest {
        Some(map) => shared.data.input(Input::Map(map)),
        // The control plane did not reply. Wait before telling the engine, which retries immediately if it
        // still needs the map.
        None => tokio::time::sleep(RETRY_DELAY).await,
    }
    shared.data.input(Input::MapRefreshDone { found });
}

async fn renew_gateway(shared: Arc<Shared>) {
    let Some(incarnation) = shared.map().nodes.get(&shared.node).map(|n| n.incarnation) else { return };
    let command = Command::Node(NodeCommand::GatewayRenewed { node: shared.node, incarnation });
    match shared.propose_until_done(command).await {
        Ok(CommandResult::Incarnation(run)) => {
            tracing::info!(run = run.0, "this node's gateway has a new incarnation");
            // The engine must first learn which VMs lost their disks while this node was away. The new
            // incarnation releases their waiting requests otherwise.
            shared.data.input(Input::Map(shared.wait_for_newest_map().await));
            shared.data.input(Input::GatewayRenewed(run));
        }
        Ok(_) => {
            tracing::error!("unexpected response from the control plane: expected a process incarnation")
        }
        Err(error) => tracing::error!(%error, "cannot obtain a new incarnation for this node's gateway"),
    }
}

async fn disk_failed(shared: Arc<Shared>, disk: DiskId) {
    if let Some(entry) = shared.map().disks.get(&disk) {
        let command = Command::Disk(DiskCommand::Failed { disk, incarnation: entry.incarnation });
        if let Err(error) = shared.propose_until_done(command).await {
            tracing::warn!(%error, "cannot report a failed disk to the control plane");
        }
    }
}
