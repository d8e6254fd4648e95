//! Passes new maps to the data thread, and dispatches its reports to the services.

use crate::services::Services;
use anyhow::Context;
use holdfast_cluster::{ClusterMap, Command, CommandResult, CopyCommand, HostCommand};
use holdfast_data::Report;
use holdfast_engine::shards::ShardId;
use holdfast_engine::{EngineEvent, Input};
use holdfast_host::{RETRY_DELAY, Shared};
use holdfast_net::Purpose;
use holdfast_replication::ReplicationEvent;
use holdfast_storage::disks::{self, disk_failed, reports};
use holdfast_storage::volumes::{check, proposals, reservations, sessions};
use holdfast_store::StoreEvent;
use holdfast_types::HostId;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::mpsc;

/// Sends every new cluster map and every change of peer addresses to the data thread.
pub async fn forward_maps(shared: Arc<Shared>) -> anyhow::Result<()> {
    let mut maps = shared.control.map();
    let mut known = BTreeMap::new();
    loop {
        let map = maps.borrow_and_update().clone();
        let peers = data_addresses(&map);
        if peers != known {
            shared.data.set_peers(&peers);
            known = peers;
        }
        shared.data.input(Input::Map(map));
        maps.changed().await.context("consensus has ended")?;
    }
}

fn data_addresses(map: &ClusterMap) -> BTreeMap<HostId, SocketAddr> {
    let data = |address: &str| Purpose::Data.address(address.parse().ok()?);
    map.members().filter_map(|n| Some((n.id, data(&n.address)?))).collect()
}

/// Handles reports from the engine on the data thread.
pub async fn handle_reports(
    services: Arc<Services>,
    mut reports: mpsc::UnboundedReceiver<Report>,
    proposals: proposals::Queues,
    freed: mpsc::UnboundedSender<CopyCommand>,
) -> anyhow::Result<()> {
    let shared = &services.shared;
    let mut registrations = sessions::Registrations::default();

    while let Some(report) = reports.recv().await {
        match report {
            Report::Propose { number, command } => proposals.push(number, command),
            // A host that owns segments but cannot serve them must not appear alive.
            Report::Ended(shard) => anyhow::bail!("data thread {} has ended", shard.0),
            Report::RefreshMap(shard) => drop(tokio::spawn(fetch_map_for_engine(shared.clone(), shard))),
            Report::RenewGateway { ended } => {
                if shared.data.begins_renewal(ended) {
                    tokio::spawn(renew_gateway(shared.clone()));
                }
            }
            Report::RegisterSession { connection, registration } => {
                registrations.begin(shared, connection, registration);
            }
            Report::EndSession(registration) => registrations.end(shared, registration),
            Report::ServeReservations { from, request } => {
                tokio::spawn(reservations::serve(shared.clone(), from, request));
            }
            Report::Fenced { number, asked, committed } => {
                shared.replies.fences.complete(number, asked, committed);
            }
            Report::Freed { segment, disk, map_version } => {
                drop(freed.send(CopyCommand::Freed { segment, disk, map_version }))
            }
            Report::DiskOpened { disk, report } => {
                tokio::spawn(disks::disk_opened(shared.clone(), services.disks.clone(), disk, report));
            }
            Report::DiskRefused { disk, error } => {
                tokio::spawn(disks::disk_refused(shared.clone(), services.disks.clone(), disk, error));
            }
            Report::ReopenDisk(disk) => {
                tokio::spawn(disks::reopen(shared.clone(), services.disks.clone(), disk));
            }
            Report::Checked { number, report } => shared.replies.checks.complete(number, report),
            Report::SnapshotsQueried { number, answer } => {
                shared.replies.snapshot_queries.complete(number, answer)
            }
            Report::Rewritten { number, result } => shared.replies.rewrites.complete(number, result),
            Report::Event(event) => handle_event(&services, event),
        }
    }
    anyhow::bail!("the data threads have ended")
}

/// Logs an event of the engine, and passes it to the service that must react to it.
fn handle_event(services: &Services, event: EngineEvent) {
    let shared = &services.shared;
    shared.events.engine(&event);
    reports::note_damage(&services.disk_reports, &event);

    match event {
        EngineEvent::Store { disk, event: StoreEvent::DiskFailed { .. } } => {
            tokio::spawn(disk_failed(shared.clone(), disk));
        }
        EngineEvent::Store {
            event:
                StoreEvent::DiskSilent { .. }
                | StoreEvent::DiskAnswers { .. }
                | StoreEvent::DiskSlow { .. }
                | StoreEvent::DiskKeepsUp { .. }
                | StoreEvent::Breached(_),
            ..
        }
        | EngineEvent::Replication { event: ReplicationEvent::Breached { .. }, .. } => {
            services.disk_reports.note_health_change()
        }
        EngineEvent::Replication { segment, event: ReplicationEvent::Unreadable { .. } } => {
            services.disk_reports.note_unreadable(segment.segment);
        }
        EngineEvent::Replication { segment, event: ReplicationEvent::ResyncConflicts { replica } } => {
            tokio::spawn(check::report_conflict(shared.clone(), segment, replica));
        }
        _ => {}
    }
}

async fn fetch_map_for_engine(shared: Arc<Shared>, shard: ShardId) {
    let newest = shared.control.linearizable_map().await;
    let found = newest.is_some();
    match newest {
        Some(map) => shared.data.input(Input::Map(map)),
        // The control plane did not reply. Wait before telling the engine, which retries immediately if it
        // still needs the map.
        None => tokio::time::sleep(RETRY_DELAY).await,
    }
    shared.data.input(Input::MapRefreshDone { shard, found });
}

async fn renew_gateway(shared: Arc<Shared>) {
    let Some(incarnation) = shared.map().hosts.get(&shared.host).map(|n| n.incarnation) else { return };
    let command = Command::Host(HostCommand::GatewayRenewed { host: shared.host, incarnation });
    match shared.propose_until_done(command).await {
        Ok(CommandResult::Incarnation(run)) => {
            tracing::info!(run = run.0, "this host's gateway has a new incarnation");
            // The engine must first learn which VMs lost their disks while this host was away. The new
            // incarnation releases their waiting requests otherwise.
            shared.data.input(Input::Map(shared.wait_for_newest_map().await));
            shared.data.input(Input::GatewayRenewed(run));
        }
        Ok(_) => {
            tracing::error!("unexpected response from the control plane: expected a process incarnation")
        }
        Err(error) => tracing::error!(%error, "cannot obtain a new incarnation for this host's gateway"),
    }
}
