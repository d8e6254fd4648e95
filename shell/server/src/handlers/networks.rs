//! API handlers for VM networks.

use crate::context::Context;
use crate::routes::Routes;
use holdfast_api::ApiError;
use holdfast_api::list::{List, ListQuery};
use holdfast_api::losses::Removed;
use holdfast_api::networks::{
    ADD_NETWORK, AddNetwork, CHANGE_NETWORK, ChangeNetwork, DELETE_NETWORK, NETWORK, NETWORKS, Network,
};
use holdfast_cluster::{ClusterMap, Command, NetworkCommand, ObjectType};
use holdfast_control::rejection::naming_users;
use holdfast_control::view as cluster_view;
use holdfast_control::vms::network_definitions::{change_command, create_command};
use holdfast_control::vms::view;
use holdfast_director::references;
use holdfast_events::ClusterAction;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&NETWORKS, |ask| ask.host.networks(ask.query))
        .on(&NETWORK, |ask| ask.host.network(ask.path))
        .on(&ADD_NETWORK, |ask| ask.host.add_network(ask.body))
        .on(&CHANGE_NETWORK, |ask| ask.host.change_network(ask.path, ask.body))
        .on(&DELETE_NETWORK, |ask| ask.host.delete_network(ask.path))
}

impl Context {
    /// Lists networks, sorted by name.
    async fn networks(self, query: ListQuery) -> Result<List<Network>, ApiError> {
        let map = cluster_view::observed_map(&self.shared);
        let all = view::networks(&map).collect();
        query.page(all, map.version, |network: &Network| network.name.clone())
    }

    async fn network(self, name: String) -> Result<Network, ApiError> {
        find(&cluster_view::observed_map(&self.shared), &name)
    }

    async fn add_network(self, request: AddNetwork) -> Result<Network, ApiError> {
        let name = request.name.clone();
        let has_bridge = request.bridge.is_some();
        self.propose(create_command(request)?).await.map_err(|error| blame_device(error, has_bridge))?;
        let network = find(&*self.newest_map().await, &name)?;
        self.audit(ClusterAction::NetworkAdded { name, device: network.device() });
        Ok(network)
    }

    async fn change_network(self, name: String, request: ChangeNetwork) -> Result<Network, ApiError> {
        let from = find(&*self.newest_map().await, &name)?.device();
        let has_bridge = request.bridge.is_some();
        self.propose(change_command(name.clone(), request)?)
            .await
            .map_err(|error| blame_device(error, has_bridge))?;
        let network = find(&*self.newest_map().await, &name)?;
        if network.device() != from {
            self.audit(ClusterAction::NetworkChanged { name, from, to: network.device() });
        }
        Ok(network)
    }

    /// Deletes a network that no VM uses, and the bridges created for it.
    async fn delete_network(self, name: String) -> Result<Removed, ApiError> {
        let deleted = self.propose(Command::Network(NetworkCommand::Delete { name: name.clone() })).await;
        deleted.map_err(|error| {
            naming_users(error, &find(&self.shared.map(), &name).map(|it| it.vms).unwrap_or_default())
        })?;
        self.audit(ClusterAction::NetworkDeleted { name: name.clone() });
        let map = self.newest_map().await;
        Ok(Removed { losses: self.show_losses(&map, references::to_network(&map, &name)) })
    }
}

/// Names the field with the invalid device. The map's error does not tell a bridge from an uplink.
fn blame_device(error: ApiError, has_bridge: bool) -> ApiError {
    if has_bridge && &*error.code == "bad-device" { error.field("bridge") } else { error }
}

fn find(map: &ClusterMap, name: &str) -> Result<Network, ApiError> {
    view::networks(map)
        .find(|network| network.name == name)
        .ok_or_else(|| ApiError::not_found(ObjectType::Network, name))
}
