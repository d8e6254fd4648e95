//! The control thread: this node's part in consensus, heartbeats, the disks' openings, the API, and what the data
//! thread's engine asks of control. One current-thread runtime; nothing here is on the way of an I/O.

mod abandoned;
pub mod admin;
pub mod alarms;
pub mod api;
pub mod check;
pub mod disk_reports;
pub mod disks;
pub mod events;
pub mod fences;
pub mod group;
pub mod health;
pub mod heartbeat;
pub mod members;
pub mod metrics;
mod node_requests;
pub mod preparing;
pub mod proposals;
mod recorder;
pub mod refusals;
pub mod rpc;
pub mod scrub;
pub mod sessions;
pub mod stop;
mod usage;
pub mod view;
pub mod vms;
pub mod watch;
mod why;

use crate::config::{Bootstrap, BootstrapMode, Config, DataDir};
use crate::setup::check_still_unused;
use anyhow::Context;
use bytes::Bytes;
use disks::{LocalDisks, fresh_nonce};
use events::Events;
use futures::future::BoxFuture;
use heartbeat::Heartbeats;
use holdfast_api::login::Links;
use holdfast_api::token::AcceptedTokens;
use holdfast_cluster::{
    ClusterMap, Command, CommandResult, Disk, DiskState, Format, NewNode, TokenHash, UnixSeconds,
};
use holdfast_consensus::{Control, Director, DirectorConfig, ProposeError};
use holdfast_data::{DataHandle, Order, Peers, Report, boot_time};
use holdfast_director::{ACTIVATION_TIMEOUT, LeaderTimeouts};
use holdfast_engine::{EngineConfig, EngineEvent, Input};
use holdfast_net::{Identity, Listener, Purpose, Refusals};
use holdfast_store::StoreEvent;
use holdfast_types::{DiskId, NodeId, SegmentKey};
use rpc::{RpcClient, RpcKind};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::{Notify, mpsc, oneshot};

/// How often a disk that cannot be opened is tried again before anybody hears of it, and how long between.
const ATTACH_TRIES: u32 = 10;
const ATTACH_RETRY_DELAY: Duration = Duration::from_millis(300);
/// Between attempts of what must succeed in the end.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Directors' events that wait to be logged.
const DIRECTOR_EVENTS: usize = 256;
/// Between looks at the certificate.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// While it cannot be renewed: whoever has mended that sees it soon.
const RENEWAL_RETRY_DELAY: Duration = Duration::from_secs(60);

/// What the tasks of the control thread share.
pub struct Shared {
    /// This node.
    pub node: NodeId,
    /// Its data folder.
    pub dir: DataDir,
    /// Its configuration.
    pub config: Config,
    /// The engine's.
    pub engine: EngineConfig,
    /// Its certificate.
    pub identity: Identity,
    /// Its part in consensus.
    pub control: Control,
    /// The way to other nodes.
    pub rpc: RpcClient,
    /// Heartbeats to other nodes, and theirs.
    pub heartbeats: Arc<Heartbeats>,
    /// Whom its listeners did not let in.
    pub refusals: Refusals,
    /// The way to the engine.
    pub data: DataHandle,
    /// The event log.
    pub events: Events,
    /// Checks that the engine is carrying out.
    pub checks: Mutex<BTreeMap<u64, oneshot::Sender<Option<holdfast_replication::CheckReport>>>>,
    /// Fences that the engine is putting into logs.
    pub fences: fences::Fences,
    /// The disks' openings.
    pub disks: tokio::sync::Mutex<LocalDisks>,
    /// The disk that is being added to this running node, for as long as that lasts.
    pub adding: Mutex<Weak<preparing::PreparingDisk>>,
    /// A disk of this node's does not answer, or answers again.
    pub disk_health_changed: Notify,
    /// This node was asked to stop.
    pub stop: Notify,
    /// The copies of a node that has been away for so long are placed anew.
    pub replace_after: Duration,
    /// Every segment is read and compared once in so long; zero: never.
    pub scrub_every: Duration,
    /// What that came to.
    pub scrubbed: scrub::ScrubCounters,
    /// The admin token that the API takes.
    pub accepted: AcceptedTokens,
    /// Links to the web console that nobody has opened yet.
    pub links: Links,
    /// The virtual machines of this host.
    pub vms: vms::LocalVms,
    /// Since when something is wrong.
    pub problems_since: health::FirstSeen,
    /// What is known of alarms.
    pub alarms: alarms::LocalAlarmState,
    /// What those see who watch the cluster.
    pub watched: watch::WatchState,
}

impl Shared {
    /// The map as this node knows it.
    pub fn map(&self) -> Arc<ClusterMap> {
        self.control.map().borrow().clone()
    }

    /// The newest map there is, or, while control has no majority, the one that this node knows.
    pub async fn newest_map(&self) -> Arc<ClusterMap> {
        match self.control.linearizable_map().await {
            Some(map) => map,
            None => self.map(),
        }
    }

    /// The newest map there is, as soon as control has a majority.
    pub async fn wait_for_newest_map(&self) -> Arc<ClusterMap> {
        loop {
            match self.control.linearizable_map().await {
                Some(map) => return map,
                None => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Proposes until control has answered. What it refuses is an error; that there is no majority is not.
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

/// Seconds since 1970.
pub fn unix_seconds() -> UnixSeconds {
    UnixSeconds(unix_ms() / 1000)
}

/// Milliseconds since 1970.
pub fn unix_ms() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.unwrap_or_default().as_millis() as u64
}

/// Starts everything that is on the control thread and runs until this node is to stop.
pub async fn run(
    shared: Arc<Shared>,
    reports: mpsc::UnboundedReceiver<Report>,
    listener: Listener,
) -> anyhow::Result<()> {
    let heartbeats = shared.heartbeats.clone();
    let (record, to_record) = std::sync::mpsc::sync_channel(usage::QUEUE_LEN);
    let _recorder = recorder::start(&shared, to_record);
    // Before anybody can have let it in again.
    let had_forgotten = shared.control.has_lost_state();
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(accept(shared.clone(), heartbeats.clone(), listener));
    // Bounded by what the owners have under way, as each has one grant or activation, and by the copies on this node.
    let (propose, to_propose) = mpsc::unbounded_channel();
    tasks.spawn(proposals::run(shared.clone(), to_propose));
    let (free, to_free) = mpsc::unbounded_channel();
    tasks.spawn(proposals::run_freed(shared.clone(), to_free));
    tasks.spawn(handle_reports(shared.clone(), reports, propose, free));
    tasks.spawn(forward_maps(shared.clone()));
    tasks.spawn(admin::sync_admin_token(shared.clone()));
    tasks.spawn(admin::sync_named_tokens(shared.clone()));
    tasks.spawn(alarms::run(shared.clone()));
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
    tasks.spawn(scrub::run(shared.clone()));
    tasks.spawn(api::serve(shared.clone()));
    tasks.spawn(vms::run(shared.clone()));
    tasks.spawn(vms::networks::maintain_bridges(shared.clone()));
    tasks.spawn(start_up(shared.clone(), heartbeats, had_forgotten));
    let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
    let mut interrupt = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::interrupt())?;
    let result = loop {
        tokio::select! {
            _ = terminate.recv() => break Ok(()),
            _ = interrupt.recv() => break Ok(()),
            () = shared.stop.notified() => break Ok(()),
            Some(ended) = tasks.join_next() => {
                // Losing peers or quorum ends none of these; what ends one is a fault of this node's own.
                match ended {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => break Err(error),
                    Err(error) => break Err(error.into()),
                }
            }
        }
    };
    if result.is_ok() {
        stop::stop(&shared).await;
    }
    result
}

/// Registers this run, opens the disks, and then takes part in failure detection.
async fn start_up(
    shared: Arc<Shared>,
    heartbeats: Arc<Heartbeats>,
    had_forgotten: bool,
) -> anyhow::Result<()> {
    let bootstrap = shared.dir.load_bootstrap()?;
    match &bootstrap {
        Some(bootstrap) if matches!(bootstrap.start, BootstrapMode::Init { .. }) => {
            first_run(&shared, bootstrap).await?
        }
        // One that was in the group and follows a recovered one has initiators, which wait.
        Some(_) if !shared.control.has_joined().await => shared.data.input(Input::NotJoined),
        _ => {}
    }
    let command = Command::NodeStarted {
        node: shared.node,
        boot_nonce: fresh_nonce(),
        address: shared.config.node_address().to_string(),
    };
    let CommandResult::Incarnation(incarnation) = shared.propose_until_done(command).await? else {
        anyhow::bail!("control answered something else than a run");
    };
    // The engine needs the cluster's id from the map to open a disk, and every volume that there is to serve: a map of
    // before would have it refuse one that was made meanwhile.
    let map = shared.wait_for_newest_map().await;
    shared.data.input(Input::Map(map.clone()));
    shared.data.input(Input::Started(incarnation));
    tracing::info!(node = shared.node.0, incarnation = incarnation.0, "started");
    shared.events.started(incarnation);
    if had_forgotten {
        shared.events.readmitted();
    }
    open_disks(&shared, bootstrap.as_ref(), &map).await?;
    let (events, mut directed) = mpsc::channel(DIRECTOR_EVENTS);
    let config = DirectorConfig {
        detector: holdfast_cluster::DetectorConfig::default(),
        paths: holdfast_cluster::PathConfig::default(),
        incarnation,
        max_format: Format::KNOWN,
        terms: LeaderTimeouts {
            stuck_after: ACTIVATION_TIMEOUT,
            replace_after: holdfast_types::Duration(shared.replace_after.as_nanos() as u64),
        },
        now: boot_time,
    };
    let director = Director::new(shared.control.clone(), heartbeats, config, events);
    let log = async {
        while let Some(event) = directed.recv().await {
            shared.events.director(&event);
        }
    };
    let running = async {
        tokio::join!(director.run(), log, abandoned::end_abandoned_sessions(shared.clone()));
        Ok(())
    };
    // Preparing a disk can take a minute, and the node sends heartbeats meanwhile.
    tokio::try_join!(add_first_disks(&shared, bootstrap.as_ref()), running)?;
    Ok(())
}

/// What `init` left to do: make the cluster. A node that joined waits to be let into the group.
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
    shared.control.bootstrap(command).await.context("the cluster could not be made")?;
    let hash = holdfast_api::token::from_hex(token_hash).and_then(|h| h.try_into().ok());
    let hash = TokenHash(hash.context("bootstrap.json: the token's hash is not one")?);
    let expires = UnixSeconds(token_expires_ms / 1000);
    shared.propose_until_done(Command::CreateToken { hash, expires }).await?;
    Ok(())
}

/// `map` has every disk of the list, for each was made known to control before it was listed, unless it was removed
/// since: then it is not opened.
async fn open_disks(
    shared: &Arc<Shared>,
    bootstrap: Option<&Bootstrap>,
    map: &ClusterMap,
) -> anyhow::Result<()> {
    let mut disks = shared.disks.lock().await;
    let (mut listed, removed): (Vec<_>, Vec<_>) =
        shared.dir.load_disks()?.into_iter().partition(|d| map.disks.contains_key(&d.id));
    removed.iter().for_each(|disk| shared.events.disk_skipped(disk));
    // Of disks that were added at one path the last is there. Its content is not that of the others.
    let superseded = |n: usize| listed[n + 1..].iter().any(|later| later.path == listed[n].path);
    listed = (0..listed.len()).filter(|n| !superseded(*n)).map(|n| listed[n].clone()).collect();
    for disk in listed.clone() {
        // The lock of a process that was killed may outlive it for a moment.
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
    // One that control knows of and the list does not: the daemon ended while it was added, or another took its path.
    let first = bootstrap.map_or(&[][..], |b| &b.disks);
    let is_unknown = |d: &&Disk| !listed.iter().chain(first).any(|of| of.id == d.id);
    let serves = |d: &&Disk| !matches!(d.state, DiskState::Failed | DiskState::Missing);
    for disk in map.disks_of(shared.node).filter(is_unknown).filter(serves) {
        let why = format!("{} was not added to the end, or another disk was added at its path", disk.path);
        refuse_disk(shared, disk.id, &why).await;
    }
    Ok(())
}

/// Formats the disks that were given to `init` or `join`, which completes the first run.
async fn add_first_disks(shared: &Shared, bootstrap: Option<&Bootstrap>) -> anyhow::Result<()> {
    let Some(bootstrap) = bootstrap else { return Ok(()) };
    let mut disks = shared.disks.lock().await;
    let mut listed = shared.dir.load_disks()?;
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
    shared.events.disk_refused(disk, why);
    if let Some(entry) = shared.map().disks.get(&disk) {
        let command = Command::DiskMissing { disk, incarnation: entry.incarnation };
        if let Err(error) = shared.propose_until_done(command).await {
            tracing::warn!(%error, "control does not know that the disk is missing");
        }
    }
}

/// Peers that dial: consensus and requests, and heartbeats.
async fn accept(shared: Arc<Shared>, heartbeats: Arc<Heartbeats>, listener: Listener) -> anyhow::Result<()> {
    loop {
        let accepted = listener.accept().await;
        match accepted.purpose {
            Purpose::Heartbeat => {
                drop(tokio::spawn(heartbeats.clone().serve(accepted.node, accepted.path, accepted.stream)))
            }
            Purpose::Control => {
                let shared = shared.clone();
                let answer = move |from, kind, request| -> BoxFuture<'static, Bytes> {
                    let shared = shared.clone();
                    Box::pin(async move {
                        match kind {
                            RpcKind::Consensus => shared.control.serve(from, request).await,
                            RpcKind::Node if shared.map().was_removed(from) => node_requests::refusal_reply(),
                            RpcKind::Node => node_requests::handle_request(&shared, request).await,
                        }
                    })
                };
                tokio::spawn(rpc::serve(accepted.node, accepted.stream, answer));
            }
            which @ (Purpose::Console | Purpose::Screen) => {
                drop(tokio::spawn(vms::console::serve(shared.clone(), accepted.stream, which)));
            }
            Purpose::Memory => drop(tokio::spawn(vms::migration::receive(shared.clone(), accepted.stream))),
            // Those belong to the data listener, and what is relayed to the one below this.
            Purpose::Data | Purpose::Bulk | Purpose::Relay => {}
        }
    }
}

/// Every newer map goes to the engine, and the peers' addresses to the links.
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

/// Renews this node's certificate before it ends.
async fn renew_certificate(shared: Arc<Shared>) -> anyhow::Result<()> {
    let mut said = String::new();
    loop {
        let renewed = shared.identity.renew_if_due(std::time::SystemTime::now());
        let error = renewed.as_ref().err().map(ToString::to_string).unwrap_or_default();
        match renewed {
            Ok(true) => tracing::info!("this node's certificate was renewed"),
            Err(_) if error != said => tracing::error!(error, "this node's certificate cannot be renewed"),
            _ => {}
        }
        tokio::time::sleep(if error.is_empty() { RENEWAL_INTERVAL } else { RENEWAL_RETRY_DELAY }).await;
        said = error;
    }
}

/// What the data thread's engine has to say.
async fn handle_reports(
    shared: Arc<Shared>,
    mut reports: mpsc::UnboundedReceiver<Report>,
    proposals: mpsc::UnboundedSender<proposals::Proposal>,
    freed: mpsc::UnboundedSender<(SegmentKey, DiskId)>,
) -> anyhow::Result<()> {
    let mut registrations = sessions::Registrations::default();
    // Ends with the data thread: a node that owns segments and serves nobody must not look alive.
    while let Some(report) = reports.recv().await {
        match report {
            Report::Propose { number, command } => {
                // Its task runs for as long as this one.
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
                let shared = shared.clone();
                tokio::spawn(async move { refuse_disk(&shared, disk, &error.to_string()).await });
            }
            Report::Checked { number, report } => {
                let check = shared.checks.lock().unwrap_or_else(|e| e.into_inner()).remove(&number);
                if let Some(check) = check {
                    let _ = check.send(report);
                }
            }
            Report::Event(event) => {
                shared.events.engine(&event);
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
        // Who still needs it asks again at once.
        None => tokio::time::sleep(RETRY_DELAY).await,
    }
    shared.data.input(Input::MapRefreshDone { found });
}

async fn renew_gateway(shared: Arc<Shared>) {
    let Some(incarnation) = shared.map().nodes.get(&shared.node).map(|n| n.incarnation) else { return };
    let command = Command::GatewayRenewed { node: shared.node, incarnation };
    match shared.propose_until_done(command).await {
        Ok(CommandResult::Incarnation(run)) => {
            tracing::info!(run = run.0, "this node's gateway has a new number");
            shared.data.input(Input::GatewayRenewed(run));
        }
        Ok(_) => tracing::error!("control answered something else than a run"),
        Err(error) => tracing::error!(%error, "this node's gateway has no number"),
    }
}

async fn disk_failed(shared: Arc<Shared>, disk: DiskId) {
    if let Some(entry) = shared.map().disks.get(&disk) {
        let command = Command::DiskFailed { disk, incarnation: entry.incarnation };
        if let Err(error) = shared.propose_until_done(command).await {
            tracing::warn!(%error, "control does not know that the disk has failed");
        }
    }
}
