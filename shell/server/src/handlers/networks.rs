//! API handlers for VM networks.

use crate::context::Context;
use crate::routes::Routes;
use holdfast_api::ApiError;
use holdfast_api::list::{List, ListQuery};
use holdfast_api::networks::{ADD_NETWORK, AddNetwork, DELETE_NETWORK, NETWORK, NETWORKS, Network};
use holdfast_cluster::{ClusterMap, Command, NetworkCommand, ObjectType};
use holdfast_control::view as cluster_view;
use holdfast_control::vms::network_definitions::create_command;
use holdfast_control::vms::view;
use holdfast_events::ClusterAction;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&NETWORKS, |ask| ask.host.networks(ask.query))
        .on(&NETWORK, |ask| ask.host.network(ask.path))
        .on(&ADD_NETWORK, |ask| ask.host.add_network(ask.body))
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
        self.propose(create_command(request)?).await?;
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
