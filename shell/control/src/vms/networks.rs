//! API handlers for VM networks, and the task that maintains their bridges on this host.

use super::view;
use crate::control::api::NodeBackend;
use crate::control::{Shared, unix_seconds, view as cluster_view};
use holdfast_api::backend::Answer;
use holdfast_api::list::{List, ListQuery};
use holdfast_api::networks::{AddNetwork, Network, Networks};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_bridges::HostNetwork;
use holdfast_cluster::{ClusterMap, Command, NetworkCommand};
use holdfast_events::ClusterAction;
use holdfast_network::{VlanSetError, Vlans};
use std::sync::Arc;

/// Keeps this host's bridges in sync with the cluster map, and reports them to the VM agent.
pub async fn maintain_bridges(shared: Arc<Shared>) -> anyhow::Result<()> {
    // Wait for the latest map, so that no bridges are created for deleted networks.
    shared.wait_for_newest_map().await;
    let mut maps = shared.control.map();
    loop {
        let map = maps.borrow_and_update().clone();
        let needed: Vec<HostNetwork> = map.networks.values().map(|network| host_network(network)).collect();
        if shared.vms.bridges.reconcile(&format!("holdfast {}", map.cluster), &needed).await {
            shared.vms.changed.notify_one();
        }
        tokio::select! {
            changed = maps.wait_for(|newer| newer.networks != map.networks) => drop(changed?),
            () = shared.vms.bridges.due() => {}
        }
    }
}

fn host_network(network: &holdfast_cluster::Network) -> HostNetwork {
    let holdfast_cluster::Network { id, bridge, uplink, vlans, .. } = network.clone();
    HostNetwork { id, bridge, uplink, vlans }
}

/// Validates a request for a new network and builds the control plane command.
fn command(request: AddNetwork) -> Result<Command, ApiError> {
    let AddNetwork { name, bridge, uplink, vlan, trunk } = request;
    let invalid = |what: &str, next: &str| Err(ApiError::new(ErrorKind::Invalid, what).hint(next));
    let bad_trunk = |error: VlanSetError| ApiError::new(ErrorKind::Invalid, error.to_string());
    let vlans = match (vlan, trunk) {
        (None, None) => Vlans::Untagged,
        (Some(id), None) => Vlans::Access(id),
        (None, Some(trunk)) => Vlans::Trunk(trunk.parse().map_err(bad_trunk)?),
        _ => return invalid("a network is either one VLAN or a trunk", "use --vlan or --trunk"),
    };
    let bridge = match (bridge, &uplink) {
        (Some(bridge), None) => bridge,
        (None, Some(_)) => String::new(),
        _ => {
            return invalid(
                "a network needs either an existing bridge or an uplink, but not both",
                "use --bridge or --uplink",
            );
        }
    };
    let network = holdfast_cluster::Network {
        name,
        bridge,
        uplink,
        vlans,
        created: unix_seconds(),
        ..Default::default()
    };
    Ok(Command::Network(NetworkCommand::Create(network.into())))
}

impl Networks for NodeBackend {
    fn networks(&self, query: ListQuery) -> Answer<'_, List<Network>> {
        Box::pin(async move {
            let map = cluster_view::observed_map(&self.0);
            let all = view::networks(&map).collect();
            query.page(all, map.version, |network: &Network| network.name.clone())
        })
    }
    fn network(&self, name: String) -> Answer<'_, Network> {
        Box::pin(async move { find(&cluster_view::observed_map(&self.0), &name) })
    }
    fn add_network(&self, request: AddNetwork) -> Answer<'_, Network> {
        Box::pin(async move {
            let name = request.name.clone();
            self.propose(command(request)?).await?;
            let network = find(&*self.newest_map().await, &name)?;
            self.audit(ClusterAction::NetworkAdded { name, device: network.device() });
            Ok(network)
        })
    }
    fn delete_network(&self, name: String) -> Answer<'_, ()> {
        Box::pin(async move {
            self.propose(Command::Network(NetworkCommand::Delete { name: name.clone() })).await?;
            self.audit(ClusterAction::NetworkDeleted { name });
            self.newest_map().await;
            Ok(())
        })
    }
}

fn find(map: &ClusterMap, name: &str) -> Result<Network, ApiError> {
    view::networks(map)
        .find(|network| network.name == name)
        .ok_or_else(|| ApiError::not_found("network", name))
}
