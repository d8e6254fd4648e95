//! Tells other hosts those facts about this host that the cluster map does not have.

use holdfast_access::attempts::Attempts;
use holdfast_api::volumes::{ResyncProgress, Session};
use holdfast_engine::FrontEndKind;
use holdfast_host::listeners::Listeners;
use holdfast_host::reports::{HostReport, Resync};
use holdfast_host::rpc::host_requests;
use holdfast_host::{Shared, unix_ms};
use holdfast_storage::disks::{DiskService, preparing};
use holdfast_types::Lsn;
use holdfast_vms::LocalVms;
use serde::{Deserialize, Serialize};
use std::time::UNIX_EPOCH;

host_requests! {
    GetCondition {} -> Condition;
}

/// The state of a host's clock, certificate, ports and threads.
#[derive(Serialize, Deserialize)]
pub struct Condition {
    pub clock_ms: u64,
    /// The expiry of the certificate, in Unix seconds.
    pub certificate_ends: u64,
    pub listen_error: Option<String>,
    pub lacks_time_server: bool,
    pub missing_shards: u8,
    /// The user and source of the last failed login, if many have failed recently.
    pub failed_login: Option<String>,
    /// The ID and source of a spent or revoked join token that was used recently.
    #[serde(default)]
    pub misused_token: Option<String>,
}

pub fn condition(shared: &Shared, listeners: &Listeners, attempts: &Attempts) -> Condition {
    let ends = shared.identity.expires_at().and_then(|ends| ends.duration_since(UNIX_EPOCH).ok());
    let certificate_ends = ends.map_or(u64::MAX, |ends| ends.as_secs());
    let shards = shared.config.shards_for(shared.map().disks_of(shared.host).count());
    Condition {
        lacks_time_server: !shared.is_demo() && !holdfast_bridges::probes::is_clock_synchronised(),
        missing_shards: shards.saturating_sub(shared.engine.shards),
        listen_error: listeners.error(&shared.config),
        failed_login: attempts.alarming_failure(std::time::Instant::now()),
        misused_token: attempts.misused_token(std::time::Instant::now()),
        clock_ms: unix_ms(),
        certificate_ends,
    }
}

/// Returns the state of this host that the map lacks: its VMs, tasks, client sessions, resyncs and disks in preparation.
/// Sessions and resyncs are left out if the data threads do not answer.
pub async fn report(shared: &Shared, vms: &LocalVms, service: &DiskService) -> HostReport {
    let preparing = preparing::local_disks(shared, service).await;
    let vms = vms.report().await;
    let tasks = shared.tasks.progress();
    let api = Some(shared.config.api_address());
    let Some(status) = shared.data.status().await else {
        return HostReport { api, preparing, vms, tasks, ..HostReport::default() };
    };

    let map = shared.map();
    let session = |client: &holdfast_engine::route::sessions::SessionStatus| Session {
        protocol: match client.kind {
            FrontEndKind::Iscsi => "iscsi".into(),
            FrontEndKind::Nbd => "nbd".into(),
        },
        initiator: client.initiator.clone(),
        of_vm: client.is_vm,
        volume: client.volume.and_then(|volume| map.export_name(volume)),
        host: shared.host.0,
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
    }
}
