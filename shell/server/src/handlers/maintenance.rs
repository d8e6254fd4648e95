//! API handlers for host maintenance. The leader plans which VMs are evacuated to which nodes
//! (holdfast-director).

use crate::context::Context;
use crate::routes::Routes;
use holdfast_api::ApiError;
use holdfast_api::maintenance::{MAINTAIN, MAINTENANCE, Maintenance, SetMaintenance, VmRelocation};
use holdfast_cluster::{ClusterMap, Command, NodeCommand, Vm};
use holdfast_control::{unix_seconds, view};
use holdfast_director::migration::{PlannedMigration, evacuation, has_just_failed};
use holdfast_director::outage::{has_majority_without, volumes_blocked_without};
use holdfast_events::NodeEvent;
use holdfast_types::NodeId;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&MAINTENANCE, |ask| ask.node.maintenance(ask.path))
        .on(&MAINTAIN, |ask| ask.node.maintain(ask.path, ask.body))
}

/// Converts a planned migration to its API representation: the target node, or the reason why the VM stays.
pub(super) fn leaving(leaves: PlannedMigration) -> VmRelocation {
    let to = leaves.to.as_ref().ok().map(|to| to.0);
    VmRelocation { vm: leaves.name, to, task: None, reason: leaves.to.err() }
}

fn maintenance(map: &ClusterMap, voters: &[NodeId], node: NodeId) -> Maintenance {
    let on_its_way = |vm: &Vm| {
        let target = vm.migration.filter(|_| vm.run.is_some_and(|run| run.node == node))?;
        Some(VmRelocation {
            vm: vm.name.clone(),
            to: Some(target.node.0),
            task: Some(target.task.0),
            reason: None,
        })
    };
    let failure = |vm: &Vm| {
        let has_failed = map.maintenance_since(node).is_some_and(|since| Some(since) <= vm.migration_failed);
        let why = "its migration failed and is retried every minute; `holdfast task ls` shows the error";
        (has_failed && has_just_failed(vm, unix_seconds())).then(|| why.to_owned())
    };
    let waits = evacuation(map, node).into_iter().map(|planned| {
        let failure = map.vms.get(&planned.vm).and_then(|vm| failure(vm));
        leaving(PlannedMigration { to: planned.to.and_then(|to| failure.map_or(Ok(to), Err)), ..planned })
    });
    let blocked = volumes_blocked_without(map, node);
    let names = |is_single: bool| {
        let volumes = blocked.iter().filter_map(|id| map.volumes.get(id));
        volumes.filter(|v| (v.copies == 1) == is_single).map(|v| v.name.clone()).collect()
    };
    Maintenance {
        node: node.0,
        since_ms: map.maintenance_since(node).map(|since| since.as_millis()),
        vms: map.vms.values().filter_map(|vm| on_its_way(vm)).chain(waits).collect(),
        stop_blocks_writes: !blocked.is_empty(),
        single_copy_volumes: names(true),
        degraded_volumes: names(false),
        stop_loses_majority: !has_majority_without(map, voters, node),
    }
}

impl Context {
    /// Returns the maintenance state of a node, given by ID or name.
    async fn maintenance(self, node: String) -> Result<Maintenance, ApiError> {
        let voters = self.services.control.metrics().voters;
        Ok(maintenance(&view::observed_map(&self.services), &voters, self.find_node(&node)?))
    }

    /// Enters or leaves maintenance mode.
    async fn maintain(self, node: String, request: SetMaintenance) -> Result<Maintenance, ApiError> {
        let node = self.find_node(&node)?;
        self.propose(Command::Node(NodeCommand::SetMaintenance {
            node,
            on: request.on,
            now: unix_seconds(),
        }))
        .await?;
        self.audit(NodeEvent::Maintenance { node, on: request.on });
        let voters = self.services.control.metrics().voters;
        Ok(maintenance(&*self.newest_map().await, &voters, node))
    }
}
