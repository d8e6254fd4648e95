//! Drives the planned stop of the daemon.

use crate::services::Services;
use holdfast_cluster::{ClusterMap, VmRun};
use holdfast_data::boot_time;
use holdfast_engine::Input;
use holdfast_host::procedures::drive;
use holdfast_procedures::Answer;
use holdfast_procedures::stop::{PlannedStop, StopAction};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Timeout for recording a clean stop, because the disk may hang.
const RECORD_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// Hands over this host's segments, writes back all data, and shuts down consensus.
pub async fn stop(services: &Arc<Services>, leases: &holdfast_vms::leases::LeaseThread, with_cluster: bool) {
    let shared = &services.shared;
    let began = boot_time();
    let procedure = match with_cluster {
        true => PlannedStop::with_cluster(began, shared.host),
        false => PlannedStop::new(began, &shared.map(), shared.host),
    };
    // The stop was requested even if its steps time out, as they do without a majority.
    let recorded = tokio::time::timeout(RECORD_TIMEOUT, holdfast_vms::boots::record_clean_stop(shared));
    let steps = drive(shared, procedure, |action| Box::pin(act(services, leases, action)));
    let (outcome, _) = tokio::join!(steps, recorded);

    if outcome.timed_out {
        tracing::warn!("the clean shutdown timed out; stopping anyway");
    } else {
        tracing::info!(ms = boot_time().since(began).as_millis(), "handed over");
    }
    if outcome.tried_handover && has_unreported_exit(services, &shared.map()) {
        tracing::warn!("cannot report the exit of a VM; it will restart on another host after a delay");
    }
}

/// Performs one action of the procedure that stops the daemon in good order, and returns its answer.
async fn act(services: &Services, leases: &holdfast_vms::leases::LeaseThread, action: StopAction) -> Answer {
    let shared = &services.shared;
    match action {
        StopAction::CountOwnedSegments(reply) => {
            reply.with(shared.data.status().await.map_or(0, |status| status.owned.len()))
        }
        StopAction::HandOverSegments(reply) => {
            shared.data.input(Input::HandOver);
            reply.done()
        }
        StopAction::AwaitExitReports(reply) => {
            _ = shared.control.map().wait_for(|map| !has_unreported_exit(services, map)).await;
            reply.done()
        }
        StopAction::ExtendLeases { asked_at, reply } => {
            leases.extend_for_stop(asked_at).await;
            reply.done()
        }
        StopAction::HandOverLead(reply) => {
            shared.control.hand_over_lead(&BTreeSet::new()).await;
            reply.done()
        }
        StopAction::WriteBack(reply) => {
            shared.data.checkpoint().await;
            holdfast_storage::disks::record_generations(shared, &services.disks).await;
            reply.done()
        }
        StopAction::Close(reply) => {
            shared.events.stopped();
            shared.control.stop().await;
            reply.done()
        }
    }
}

fn has_unreported_exit(services: &Services, map: &ClusterMap) -> bool {
    let shared = &services.shared;
    let is_gone = |run: VmRun| {
        run.host == shared.host && services.vms.process(run.process).is_some_and(|p| p.is_gone())
    };
    map.vms.values().filter_map(|vm| vm.run).any(is_gone)
}
