//! API handlers for VM networks, and the task that maintains their bridges on this host.

use super::view;
use crate::control::api::NodeBackend;
use crate::control::{Shared, unix_seconds, view as cluster_view};
use holdfast_api::backend::Answer;
use holdfast_api::list::{List, ListQuery};
use holdfast_api::networks::{AddNetwork, Network, Networks};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, Command, Uplink};
use holdfast_qemu::{Bridge, BridgeStatus, reconcile_bridges};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Interval between bridge checks. An administrator or the host's network manager may have removed a bridge.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(5);

/// Keeps this host's bridges in sync with the cluster map, and reports them to the VM agent.
pub async fn maintain_bridges(shared: Arc<Shared>) -> anyhow::Result<()> {
    // Wait for the latest map, so that no bridges are created for deleted networks.
    shared.wait_for_newest_map().await;
    let mut maps = shared.control.map();
    loop {
        let map = maps.borrow_and_update().clone();
        let is_kept = match apply_networks(&shared, &map).await {
            Ok(found) => {
                shared.vms.set_bridges(found);
                true
            }
            Err(error) => {
                tracing::warn!(%error, "cannot configure this host's bridges");
                false
            }
        };
        let changed = maps.wait_for(|newer| newer.networks != map.networks);
        if is_kept && map.networks.is_empty() {
            changed.await?;
        } else if let Ok(ended) = timeout(RECONCILE_INTERVAL, changed).await {
            ended?;
        }
    }
}

async fn apply_networks(shared: &Shared, map: &ClusterMap) -> std::io::Result<BridgeStatus> {
    let uplink = |uplink: &Uplink| holdfast_qemu::Uplink { device: uplink.device.clone(), vlan: uplink.vlan };
    let needed = map
        .networks
        .values()
        .map(|network| Bridge { name: network.bridge.clone(), uplink: network.uplink.as_ref().map(uplink) });
    let found = reconcile_bridges(&format!("holdfast {}", map.cluster), &needed.collect::<Vec<_>>()).await?;
    if let Some(driver) = shared.vms.driver.get() {
        driver.processes.reattach_taps().await?;
    }
    Ok(found)
}

/// Validates a request for a new network and builds the control plane command.
fn command(request: AddNetwork) -> Result<Command, ApiError> {
    let AddNetwork { name, bridge, uplink, vlan } = request;
    let invalid = |what: &str, next: &str| Err(ApiError::new(ErrorKind::Invalid, what).hint(next));
    let (bridge, uplink) = match (bridge, uplink) {
        (Some(_), None) if vlan.is_some() => {
            return invalid("a VLAN cannot be set for an existing bridge", "use --uplink with --vlan");
        }
        (Some(bridge), None) => (bridge, None),
        (None, Some(device)) => (String::new(), Some(Uplink { device, vlan })),
        _ => {
            return invalid(
                "a network needs either an existing bridge or an uplink, but not both",
                "use --bridge or --uplink",
            );
        }
    };
    let network = holdfast_cluster::Network { name, bridge, uplink, created: unix_seconds() };
    Ok(Command::CreateNetwork(network.into()))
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
            let what = format!("network {name} added: bridge {}", network.bridge);
            self.audit("network-added", what);
            Ok(network)
        })
    }
    fn delete_network(&self, name: String) -> Answer<'_, ()> {
        Box::pin(async move {
            self.propose(Command::DeleteNetwork { name: name.clone() }).await?;
            self.audit("network-deleted", format!("network {name} deleted"));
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
