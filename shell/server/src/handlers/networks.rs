//! API handlers for VM networks.

use crate::context::Context;
use crate::routes::Routes;
use holdfast_api::list::{List, ListQuery};
use holdfast_api::networks::{ADD_NETWORK, AddNetwork, DELETE_NETWORK, NETWORK, NETWORKS, Network};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, Command, NetworkCommand, ObjectType};
use holdfast_control::vms::view;
use holdfast_control::{unix_seconds, view as cluster_view};
use holdfast_events::ClusterAction;
use holdfast_network::{VlanSetError, Vlans};

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&NETWORKS, |ask| ask.node.networks(ask.query))
        .on(&NETWORK, |ask| ask.node.network(ask.path))
        .on(&ADD_NETWORK, |ask| ask.node.add_network(ask.body))
        .on(&DELETE_NETWORK, |ask| ask.node.delete_network(ask.path))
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

impl Context {
    /// Lists networks, sorted by name.
    async fn networks(self, query: ListQuery) -> Result<List<Network>, ApiError> {
        let map = cluster_view::observed_map(&self.services);
        let all = view::networks(&map).collect();
        query.page(all, map.version, |network: &Network| network.name.clone())
    }

    async fn network(self, name: String) -> Result<Network, ApiError> {
        find(&cluster_view::observed_map(&self.services), &name)
    }

    async fn add_network(self, request: AddNetwork) -> Result<Network, ApiError> {
        let name = request.name.clone();
        self.propose(command(request)?).await?;
        let network = find(&*self.newest_map().await, &name)?;
        self.audit(ClusterAction::NetworkAdded { name, device: network.device() });
        Ok(network)
    }

    /// Deletes a network that no VM uses, and the bridges created for it.
    async fn delete_network(self, name: String) -> Result<(), ApiError> {
        self.propose(Command::Network(NetworkCommand::Delete { name: name.clone() })).await?;
        self.audit(ClusterAction::NetworkDeleted { name });
        self.newest_map().await;
        Ok(())
    }
}

fn find(map: &ClusterMap, name: &str) -> Result<Network, ApiError> {
    view::networks(map)
        .find(|network| network.name == name)
        .ok_or_else(|| ApiError::not_found(ObjectType::Network, name))
}
