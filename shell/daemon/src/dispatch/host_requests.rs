//! Passes each request of a host to the service that has declared it.

use crate::services::Services;
use bytes::Bytes;
use holdfast_access::{clients, login_links, token_sync, trust};
use holdfast_backups::site::devices;
use holdfast_backups::{folders, pictures, rehearsal, targets};
use holdfast_host::liveness::PeerWork;
use holdfast_host::liveness::rpc::NoReply;
use holdfast_host::membership::{members, raft_group};
use holdfast_host::reports;
use holdfast_host::rpc::peers::OwnRequest;
use holdfast_host::rpc::{HostRequest, fences, segment_keys};
use holdfast_host::system::share_probe;
use holdfast_net::Purpose;
use holdfast_observe::{
    alarms, guard, history, load, log_bundles, measurements, network_check, recorder, report,
};
use holdfast_operations::update;
use holdfast_storage::disks::encryption;
use holdfast_storage::volumes::{check, reservations, sessions};
use holdfast_types::Duration;
use holdfast_vms::{guest_agent, shutdown, snapshots, thumbnail};
use std::sync::Arc;
use std::sync::atomic::Ordering;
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
                PeerWork::Request { from, reply, .. } if services.shared.map().is_former_member(from) => {
                    // A removed host must not receive any information.
                    drop(reply.send(Err(NoReply::FormerMember)));
                }
                PeerWork::Request { request, reply, .. } => {
                    drop(reply.send(handle_request(&services, request).await.ok_or(NoReply::UnknownRequest)));
                }
                PeerWork::Stream(accepted) => match accepted.purpose {
                    Purpose::Memory => {
                        holdfast_vms::migration::receive(&services.shared, &services.vms, *accepted).await
                    }
                    Purpose::Throughput => _ = measurements::receive(accepted.stream).await,
                    which => holdfast_vms::console::serve(&services.vms, accepted.stream, which).await,
                },
            }
        });
    }
    anyhow::bail!("the liveness thread has ended")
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
                answer = handle_request(&services, request) => drop(reply.send(answer.unwrap_or_default())),
                () = reply.closed() => {}
            }
        });
    }
    Ok(())
}

/// Matches an encoded request, and encodes the value of its arm. That value must have the type of the request's reply.
macro_rules! serve {
    ($encoded:ident: $($module:ident::$request:ident { $($field:ident),* } => $reply:expr,)*) => {
        match std::str::from_utf8(&$encoded).ok()?.split_once(' ')? {
            $(($module::$request::NAME, fields) => {
                let $module::$request { $($field),* } = serde_json::from_str(fields).ok()?;
                serde_json::to_vec::<<$module::$request as HostRequest>::Reply>(&$reply).ok().map(Bytes::from)
            })*
            _ => None,
        }
    };
}

/// Returns the encoded reply, or `None` if this version does not understand the request.
async fn handle_request(services: &Services, request: Bytes) -> Option<Bytes> {
    let Services { shared, vms, disks, findings, witnesses, .. } = services;
    serve! { request:
        fences::FenceSegments { target, volume, segments } => {
            fences::fence(&shared.replies.fences, &shared.data, target, segment_keys(volume, &segments)).await
        },
        members::GetMembers {} => members::roster(&shared.map()),
        members::Reach { host } => members::reaches(shared, host).await,
        members::Announce { announcement } => drop(shared.control.propose(announcement.command()).await),
        members::Stop {} => services.stop.notify_one(),
        raft_group::IsNew {} => {
            // A host whose data thread hangs does not reply, and so gets no vote.
            shared.data.status().await;
            services.shared.is_new.load(Ordering::Relaxed)
        },
        token_sync::GetAdminToken {} => {
            token_sync::current(shared).await.filter(|_| members::has_current_keys(shared)).map(|t| t.to_string())
        },
        trust::GetAuthority {} => trust::share_authority(shared).await,
        login_links::OpenLoginLink { proof } => services.links.open(&proof),
        check::CheckSegment { segment } => check::check_local(shared, segment, Duration::ZERO).await,
        check::CheckEmptySegments { volume, segments } => {
            check::check_empty(shared, &segment_keys(volume, &segments)).await
        },
        clients::GetAdmittedClients {} => clients::admitted_here(&shared.config),
        sessions::AskInitiator { target } => sessions::is_initiator_alive(shared, target).await,
        reservations::NotifyGateway { notice } => reservations::take_notice(shared, notice).await,
        shutdown::ExchangeShutdown { from, report } => vms.shutdown.exchange(shared, from, report),
        shutdown::GetClientVolumes {} => shutdown::client_volumes(shared).await,
        update::GetClientsIfReady {} => update::clients_if_ready(shared, vms).await,
        update::GetNbdVolumes {} => update::nbd_volumes(shared).await,
        holdfast_vms::ResetVm { process } => vms.reset(process).await,
        guest_agent::Freeze { process, seconds } => {
            guest_agent::freeze(vms, process, Duration::from_secs(seconds)).await
        },
        guest_agent::Thaw { process } => guest_agent::thaw(vms, process).await,
        thumbnail::GetThumbnail { process } => thumbnail::take(vms, process).await,
        snapshots::Snapshot { new } => snapshots::take_here(shared.clone(), vms.clone(), new).await,
        holdfast_imports::GetImportReport { request } => services.imports.get(request),
        reports::GetReport {} => report::report(shared, vms, disks).await,
        report::GetCondition {} => report::condition(shared, &services.listeners, &services.attempts.lock()),
        alarms::TargetTested { name, delivery } => alarms::record_test(findings, &name, &delivery),
        history::GetEvents { query } => history::events(shared, query).await,
        history::GetClues {} => history::clues(shared).await,
        history::GetRecorded { around_ms } => history::recorded(shared, around_ms).await,
        load::GetLoad {} => services.load.current(std::time::Instant::now()),
        recorder::GetStats { asked } => recorder::read_stats(shared, asked).await,
        log_bundles::GetLogs { at_ms, max_kib } => log_bundles::collect(shared, at_ms, max_kib).await,
        guard::GetJournal { from } => guard::journal(shared, from).await,
        guard::HasDelivered { host, keys } => witnesses.has_delivered(host, &keys),
        guard::HasWitnessed { host, approval } => witnesses.has_witnessed(host, &approval),
        network_check::ListenForProbes { key } => findings.network_check.listen(key),
        network_check::SendProbes { key, orders } => findings.network_check.send(key, orders).await,
        network_check::ReportProbes { key } => findings.network_check.report(shared, key),
        network_check::GetNetworkTable {} => {
            shared.control.is_leader().then(|| network_check::table(shared, findings))
        },
        encryption::GetEncryption {} => encryption::of_host(shared).await,
        measurements::GetCounters { volume } => measurements::counters(shared, volume).await,
        measurements::MeasureLink { to } => measurements::link(shared, to).await.map_err(|e| e.to_string()),
        rehearsal::PingAgent { process } => rehearsal::agent_answers(vms, process).await,
        pictures::GetPicture { task } => pictures::read_here(shared, task).await,
        targets::OpenBackupTarget { name } => targets::open_here(shared, &name).await,
        folders::OpenProbe { probe } => share_probe::open(probe).await,
        devices::ListDevices {} => devices::local(),
    }
}
