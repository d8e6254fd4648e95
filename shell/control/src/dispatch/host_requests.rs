//! Requests and replies that hosts exchange outside consensus, mostly to serve the API.

use crate::access::token_sync;
use crate::backups::{pictures, rehearsal};
use crate::disks::preparing::{self, PreparingDisk};
use crate::events::log::LogQuery;
use crate::liveness::PeerWork;
use crate::membership::members;
use crate::observe::{guard, log_bundles, measurements, network_check, recorder, why};
use crate::rpc::fences;
use crate::rpc::peers::{OwnRequest, REPORT_TIMEOUT};
use crate::services::Services;
use crate::vms::{self, ProcessReport, guest_agent};
use crate::volumes::check::{self, SegmentCheckResult};
use crate::volumes::sessions;
use crate::{Shared, snapshots, unix_ms};
use bytes::Bytes;
use holdfast_api::ApiError;
use holdfast_api::events::Event;
use holdfast_api::tasks::Progress;
use holdfast_api::volumes::{ResyncProgress, Session};
use holdfast_cluster::FenceTarget;
use holdfast_engine::FrontEndKind;
use holdfast_guard_core::{Entry, Fingerprint};
use holdfast_net::{Purpose, Roster};
use holdfast_types::{Duration as Pace, GatewayId, HostId, Lsn, ProcessId, SegmentKey, SessionId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::UNIX_EPOCH;
use tokio::sync::mpsc;

/// Handles the requests and connections that the liveness thread receives from other hosts.
pub async fn work_for_peers(
    services: Arc<Services>,
    mut work: mpsc::Receiver<PeerWork>,
) -> anyhow::Result<()> {
    while let Some(work) = work.recv().await {
        let services = services.clone();
        tokio::spawn(async move {
            match work {
                PeerWork::Request { from, reply, .. } if services.map().is_former_member(from) => {
                    drop(reply.send(refusal_reply()));
                }
                PeerWork::Request { request, reply, .. } => {
                    drop(reply.send(handle_request(&services, request).await));
                }
                PeerWork::Stream(accepted) => match accepted.purpose {
                    Purpose::Memory => vms::migration::receive(services, accepted.stream).await,
                    Purpose::Throughput => _ = measurements::receive(accepted.stream).await,
                    which => vms::console::serve(services, accepted.stream, which).await,
                },
            }
        });
    }
    anyhow::bail!("the liveness thread has ended")
}

/// A request from one host to another. Encoded as JSON, because the hosts may run different versions during
/// an upgrade.
#[derive(Debug, Serialize, Deserialize)]
pub enum HostRequest {
    /// Requests the host's `HostReport`.
    Report,
    /// Checks a segment that the host owns.
    Check(SegmentKey),
    /// Writes a session fence to the log of a segment that the host owns.
    Fence { segment: SegmentKey, gateway: GatewayId, session: SessionId },
    /// Queries whether the initiator of one of the host's sessions is still alive.
    AskInitiator { gateway: GatewayId, session: SessionId },
    /// Makes the host hand over its segments and stop.
    Stop,
    /// Requests the cluster members according to the host's map.
    Members,
    /// Asks whether a daemon of `host` answers the receiver.
    Reach { host: HostId },
    /// Requests the current admin token.
    AdminToken,
    /// Requests the authority that a trust reset has created.
    Authority,
    /// Resets a VM, like a hardware reset button.
    ResetVm { process: ProcessId },
    /// Freezes a guest's file systems for `seconds`.
    FreezeVm { process: ProcessId, seconds: u64 },
    /// Thaws a guest's file systems.
    ThawVm { process: ProcessId },
    /// Asks whether a guest's agent answers.
    PingAgent { process: ProcessId },
    /// Requests the picture that the host took in a rehearsal.
    RehearsalScreen { task: holdfast_cluster::TaskId },
    /// Requests the host's recorded history for `holdfast why`.
    Past(why::HistoryRequest),
    /// Requests load statistics from the host's flight recorder.
    Stats(holdfast_recorder::StatsRequest),
    /// Requests entries from the host's event log.
    Events(LogQuery),
    /// Requests the host's clock and certificate expiry.
    Host,
    /// Asks the receiver to register a daemon that has a new address and cannot find the leader.
    Announce(members::Announcement),
    /// Takes a snapshot, and freezes the guest for it if the guest runs on the host.
    Snapshot(holdfast_cluster::NewSnapshot),
    /// Requests a page of the journal of the host's guard.
    Journal { from: u64 },
    /// Requests a bundle of the host's logs.
    Logs(log_bundles::LogRequest),
    /// Asks another witness of a host whether it has sent a notice.
    HasDelivered { host: HostId, keys: Vec<Fingerprint> },
    /// Asks a witness of a host whether it has made the notice of an approval that was given there.
    HasWitnessed { host: HostId, approval: Fingerprint },
    /// Takes a step of the network checks.
    Network(network_check::CheckRequest),
    /// Redeems a login link that the host has created.
    OpenLoginLink { proof: String },
    /// Tests whether the host can open the repository of a backup target.
    OpenBackupTarget { name: String },
    /// Requests the counters of the host's disks, and of its clients' reads from one volume.
    Counters { volume: Option<holdfast_types::VolumeId> },
    /// Measures the link from the host to another one.
    MeasureLink { to: HostId },
}

/// The reply to a [`HostRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub enum HostAnswer {
    Report(HostReport),
    /// The result of a segment check. `None` if the host does not own the segment.
    Checked(Option<SegmentCheckResult>),
    /// True if the fence is committed.
    Fenced(bool),
    /// Whether the initiator is alive, or `None` if that is not known yet.
    IsThere(Option<bool>),
    Stopping,
    Members(Roster),
    Reached(bool),
    /// The current admin token. `None` if the host does not have it.
    AdminToken(Option<String>),
    /// `None` if the host does not have the current authority.
    Authority(Option<crate::access::trust::AuthorityPem>),
    /// `None` on success, otherwise the error message.
    VmReset(Option<String>),
    /// The number of frozen or thawed file systems, or an error message.
    VmFrozen(Result<u64, String>),
    RehearsalScreen(Option<holdfast_api::rehearsals::RehearsalScreen>),
    Past(why::HistoryReply),
    /// Load statistics for each time step. `None` if the flight recorder cannot be read.
    Stats(Option<Vec<holdfast_recorder::Sums>>),
    /// The requested events. `None` if the event log cannot be read.
    Events(Option<Vec<Event>>),
    /// The host's clock in Unix milliseconds, and its certificate expiry in Unix seconds.
    Host {
        clock_ms: u64,
        certificate_ends: u64,
        listen_error: Option<String>,
        lacks_time_server: bool,
        missing_shards: u8,
    },
    /// The announcement was proposed. Its sender learns the outcome from the leader.
    Announced,
    Snapshot(Result<Vec<holdfast_types::SnapshotId>, ApiError>),
    /// `None` if the guard does not answer.
    Journal(Option<Vec<Entry>>),
    HasDelivered(bool),
    HasWitnessed(bool),
    BackupTargetOpened(Result<(), ApiError>),
    Network(Option<network_check::CheckReply>),
    LoginLink(Result<crate::access::login_links::ConsoleUser, ApiError>),
    /// The bundle, or an error message.
    Logs(Result<holdfast_api::diagnosis::LogBundle, String>),
    Counters(Option<measurements::Counters>),
    Link(Result<measurements::Link, String>),
    NotUnderstood,
}

/// The state of a host that is not in the cluster map.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct HostReport {
    /// Listen address of the console and the API.
    pub api: Option<std::net::SocketAddr>,
    pub sessions: Vec<Session>,
    pub resyncs: Vec<Resync>,
    pub preparing: Vec<PreparingDisk>,
    pub vms: Vec<ProcessReport>,
    /// Progress of the host's tasks, by task ID.
    pub tasks: Vec<(u64, Progress)>,
    /// See [`Services::is_new`].
    pub is_new: bool,
}

/// A resync of a segment that the reporting host owns.
#[derive(Debug, Serialize, Deserialize)]
pub struct Resync {
    pub segment: SegmentKey,
    pub disk: String,
    pub progress: ResyncProgress,
}

/// Handles an encoded `HostRequest` and returns the encoded `HostAnswer`.
pub async fn handle_request(services: &Arc<Services>, request: Bytes) -> Bytes {
    let answer = match serde_json::from_slice(&request) {
        Ok(HostRequest::Report) => HostAnswer::Report(report(services).await),
        Ok(HostRequest::Check(segment)) => {
            HostAnswer::Checked(check::check_local(services, segment, Pace::ZERO).await)
        }
        Ok(HostRequest::Fence { segment, gateway, session }) => {
            HostAnswer::Fenced(fences::fence(services, (segment, gateway, session)).await)
        }
        Ok(HostRequest::AskInitiator { gateway, session }) => HostAnswer::IsThere(
            sessions::is_initiator_alive(services, FenceTarget { gateway, session }).await,
        ),
        Ok(HostRequest::Stop) => {
            services.request_stop();
            HostAnswer::Stopping
        }
        Ok(HostRequest::AdminToken) => HostAnswer::AdminToken(
            token_sync::current(services)
                .await
                .filter(|_| members::has_current_keys(services))
                .map(|t| t.to_string()),
        ),
        Ok(HostRequest::Authority) => {
            HostAnswer::Authority(crate::access::trust::share_authority(services).await)
        }
        Ok(HostRequest::ResetVm { process }) => HostAnswer::VmReset(services.vms.reset(process).await.err()),
        Ok(HostRequest::FreezeVm { process, seconds }) => {
            HostAnswer::VmFrozen(guest_agent::freeze(services, process, Pace::from_secs(seconds)).await)
        }
        Ok(HostRequest::ThawVm { process }) => {
            HostAnswer::VmFrozen(guest_agent::thaw(services, process).await)
        }
        Ok(HostRequest::PingAgent { process }) => {
            HostAnswer::Reached(rehearsal::agent_answers(services, process).await)
        }
        Ok(HostRequest::RehearsalScreen { task }) => {
            HostAnswer::RehearsalScreen(pictures::read_here(services, task).await)
        }
        Ok(HostRequest::Past(asked)) => HostAnswer::Past(why::read_history(services, asked).await),
        Ok(HostRequest::Stats(asked)) => HostAnswer::Stats(recorder::read_stats(services, asked).await),
        Ok(HostRequest::Events(query)) => {
            let log = services.events.log().clone();
            let read = tokio::task::spawn_blocking(move || log.tail(query)).await;
            HostAnswer::Events(read.ok().and_then(Result::ok))
        }
        Ok(HostRequest::Host) => {
            let ends = services.identity.expires_at().and_then(|ends| ends.duration_since(UNIX_EPOCH).ok());
            let certificate_ends = ends.map_or(u64::MAX, |ends| ends.as_secs());
            let shards = services.config.shards_for(services.map().disks_of(services.host).count());
            HostAnswer::Host {
                lacks_time_server: !services.is_demo() && !holdfast_probes::is_clock_synchronised(),
                missing_shards: shards.saturating_sub(services.engine.shards),
                listen_error: services.listeners.error(&services.config),
                clock_ms: unix_ms(),
                certificate_ends,
            }
        }
        Ok(HostRequest::Members) => HostAnswer::Members(members::roster(&services.map())),
        Ok(HostRequest::Reach { host: host_id }) => {
            HostAnswer::Reached(members::reaches(services, host_id).await)
        }
        Ok(HostRequest::Announce(announcement)) => {
            let _ = services.control.propose(announcement.command()).await;
            HostAnswer::Announced
        }
        Ok(HostRequest::Snapshot(new)) => {
            HostAnswer::Snapshot(snapshots::take_here(services.clone(), new).await)
        }
        Ok(HostRequest::Journal { from }) => HostAnswer::Journal(guard::journal(services, from).await),
        Ok(HostRequest::HasDelivered { host, keys }) => {
            HostAnswer::HasDelivered(services.witnesses.has_delivered(host, &keys))
        }
        Ok(HostRequest::HasWitnessed { host, approval }) => {
            HostAnswer::HasWitnessed(services.witnesses.has_witnessed(host, &approval))
        }
        Ok(HostRequest::Logs(request)) => HostAnswer::Logs(log_bundles::collect(services, request).await),
        Ok(HostRequest::OpenLoginLink { proof }) => HostAnswer::LoginLink(services.links.open(&proof)),
        Ok(HostRequest::OpenBackupTarget { name }) => {
            HostAnswer::BackupTargetOpened(crate::backups::targets::open_here(services, &name).await)
        }
        Ok(HostRequest::Network(request)) => {
            HostAnswer::Network(network_check::serve(services, request).await)
        }
        Ok(HostRequest::Counters { volume }) => {
            HostAnswer::Counters(measurements::counters(services, volume).await)
        }
        Ok(HostRequest::MeasureLink { to }) => {
            HostAnswer::Link(measurements::link(services, to).await.map_err(|error| error.to_string()))
        }
        Err(_) => HostAnswer::NotUnderstood,
    };
    serde_json::to_vec(&answer).unwrap_or_default().into()
}

/// Returns the reply for a removed host, which must not receive any information.
pub fn refusal_reply() -> Bytes {
    serde_json::to_vec(&HostAnswer::NotUnderstood).unwrap_or_default().into()
}

async fn report(services: &Services) -> HostReport {
    let (preparing, vms) = (preparing::local_disks(services).await, services.vms.report().await);
    let tasks = services.vms.task_progress();
    let (api, is_new) = (Some(services.config.api_address()), services.is_new.load(Ordering::Relaxed));
    let Some(status) = services.data.status().await else {
        return HostReport { api, preparing, vms, tasks, is_new, ..HostReport::default() };
    };
    let map = services.map();
    let session = |s: &holdfast_engine::route::sessions::SessionStatus| Session {
        protocol: match s.kind {
            FrontEndKind::Iscsi => "iscsi".into(),
            FrontEndKind::Nbd => "nbd".into(),
        },
        initiator: s.initiator.clone(),
        volume: s.volume.and_then(|volume| map.export_name(volume)),
        host: services.host.0,
    };
    let resyncs = status.owned.iter().flat_map(|(segment, owner)| {
        owner.copies.iter().filter_map(move |copy| {
            let resync = copy.resync.as_ref()?;
            let extent = holdfast_types::EXTENT_BYTES as u64;
            let progress = ResyncProgress {
                kind: match (resync.extents_total, resync.since) {
                    (0, _) => "journal".into(),
                    (_, Lsn(0)) => "full".into(),
                    _ => "changed-extents".into(),
                },
                done_bytes: u64::from(resync.extents_done) * extent,
                total_bytes: u64::from(resync.extents_total) * extent,
            };
            Some(Resync { segment: *segment, disk: copy.replica.disk.to_string(), progress })
        })
    });
    HostReport {
        api,
        sessions: status.sessions.iter().map(session).collect(),
        resyncs: resyncs.collect(),
        preparing,
        vms,
        tasks,
        is_new,
    }
}

/// Requests a session fence from the owner of a segment. Returns false if the fence is not committed yet and
/// the caller must retry.
pub async fn fence(shared: &Arc<Shared>, owner: HostId, segment: SegmentKey, target: FenceTarget) -> bool {
    let FenceTarget { gateway, session } = target;
    let answer = shared.peers.call_host(owner, &HostRequest::Fence { segment, gateway, session }).await;
    matches!(answer, Ok(HostAnswer::Fenced(true)))
}

/// Asks the host that serves a session whether the initiator is still alive. Returns `None` if the host does
/// not know yet or does not reply.
pub async fn is_initiator_alive(shared: &Arc<Shared>, target: FenceTarget) -> Option<bool> {
    let FenceTarget { gateway, session } = target;
    match shared.peers.call_host(gateway.host, &HostRequest::AskInitiator { gateway, session }).await {
        Ok(HostAnswer::IsThere(is_there)) => is_there,
        _ => None,
    }
}

/// Returns the report of a host whose daemon replies, even if the map shows the host as down.
pub async fn fetch_report(shared: &Arc<Shared>, host: HostId) -> Option<HostReport> {
    let answer =
        tokio::time::timeout(REPORT_TIMEOUT, shared.peers.call_host(host, &HostRequest::Report)).await;
    if let Ok(Ok(HostAnswer::Report(report))) = answer { Some(report) } else { None }
}

/// Answers this host's requests to itself. A request is cancelled when its caller stops waiting.
pub async fn answer_own(
    services: Arc<Services>,
    mut requests: mpsc::Receiver<OwnRequest>,
) -> anyhow::Result<()> {
    while let Some((request, mut reply)) = requests.recv().await {
        let services = services.clone();
        tokio::spawn(async move {
            tokio::select! {
                answer = handle_request(&services, request) => drop(reply.send(answer)),
                () = reply.closed() => {}
            }
        });
    }
    Ok(())
}
