//! Maintains the bridges of the VM networks on this host.

use crate::services::Services;
use holdfast_bridges::HostNetwork;
use std::sync::Arc;

/// Keeps this host's bridges in sync with the cluster map, and reports them to the VM agent.
pub async fn maintain_bridges(services: Arc<Services>) -> anyhow::Result<()> {
    // Wait for the latest map, so that no bridges are created for deleted networks.
    services.wait_for_newest_map().await;
    let mut maps = services.control.map();
    loop {
        let map = maps.borrow_and_update().clone();
        let needed: Vec<HostNetwork> = map.networks.values().map(|network| host_network(network)).collect();
        if services.vms.bridges.reconcile(&format!("holdfast {}", map.cluster), &needed).await {
            services.vms.changed.notify_one();
        }
        tokio::select! {
            changed = maps.wait_for(|newer| newer.networks != map.networks) => drop(changed?),
            () = services.vms.bridges.due() => {}
        }
    }
}

fn host_network(network: &holdfast_cluster::Network) -> HostNetwork {
    let holdfast_cluster::Network { id, bridge, uplink, vlans, .. } = network.clone();
    HostNetwork { id, bridge, uplink, vlans }
}
