//! Drives the planned stop of the daemon.

use super::procedures::drive;
use super::{Shared, vms};
use holdfast_cluster::{ClusterMap, VmRun};
use holdfast_data::boot_time;
use holdfast_engine::Input;
use holdfast_procedures::Answer;
use holdfast_procedures::stop::{PlannedStop, StopAction, StopOutcome};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Hands over this node's segments, writes back all data, and shuts down consensus.
pub async fn stop(shared: &Arc<Shared>, leases: &vms::leases::LeaseThread) {
    let began = boot_time();
    let procedure = PlannedStop::new(began, &shared.map(), shared.node);
    match drive(shared, procedure, |action| Box::pin(act(shared, leases, action))).await {
        StopOutcome::Clean => tracing::info!(ms = boot_time().since(began).as_millis(), "handed over"),
        StopOutcome::TimedOut => tracing::warn!("the clean shutdown timed out; stopping anyway"),
    }
    if has_unreported_exit(shared, &shared.map()) {
        tracing::warn!("cannot report the exit of a VM; it will restart on another host after a delay");
    }
}

async fn act(shared: &Shared, leases: &vms::leases::LeaseThread, action: StopAction) -> Answer {
    match action {
        StopAction::CountOwnedSegments => {
            return Answer::Count(shared.data.status().await.map_or(0, |status| status.owned.len()));
        }
        StopAction::HandOverSegments => shared.data.input(Input::HandOver),
        StopAction::AwaitExitReports => {
            _ = shared.control.map().wait_for(|map| !has_unreported_exit(shared, map)).await
        }
        StopAction::ExtendLeases { asked_at } => leases.extend_for_stop(asked_at).await,
        StopAction::HandOverLead => {
            shared.control.hand_over_lead(&BTreeSet::new()).await;
        }
        StopAction::WriteBack => shared.data.checkpoint().await,
        StopAction::Close => {
            shared.events.stopped();
            vms::boots::record_clean_stop(shared);
            shared.control.stop().await;
        }
    }
    Answer::Done
}

fn has_unreported_exit(shared: &Shared, map: &ClusterMap) -> bool {
    let is_gone =
        |run: VmRun| run.node == shared.node && shared.vms.process(run.process).is_some_and(|p| p.is_gone());
    map.vms.values().filter_map(|vm| vm.run).any(is_gone)
}
