//! API handlers for VM networks.

use crate::network_definitions::{change_command, create_command};
use crate::view;
use holdfast_api::ApiError;
use holdfast_api::list::{List, ListQuery};
use holdfast_api::losses::Removed;
use holdfast_api::networks::{
    ADD_NETWORK, AddNetwork, CHANGE_NETWORK, ChangeNetwork, DELETE_NETWORK, NETWORK, NETWORKS, Network,
};
use holdfast_cluster::{ClusterMap, Command, NetworkCommand, ObjectType};
use holdfast_director::references;
use holdfast_events::ClusterAction;
use holdfast_host::rejection::naming_users;
use holdfast_host::request::{Context, Routes};
use holdfast_host::view as cluster_view;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&NETWORKS, |ask| networks(ask.host, ask.query))
        .on(&NETWORK, |ask| network(ask.host, ask.path))
        .on(&ADD_NETWORK, |ask| add_network(ask.host, ask.body))
        .on(&CHANGE_NETWORK, |ask| change_network(ask.host, ask.path, ask.body))
        .on(&DELETE_NETWORK, |ask| delete_network(ask.host, ask.path))
}

/// Lists networks, sorted by name.
async fn networks(cx: Context, query: ListQuery) -> Result<List<Network>, ApiError> {
    let map = cluster_view::observed_map(&cx.shared);
    let all = view::networks(&map).collect();
    query.page(all, map.version, |network: &Network| network.name.clone())
}

async fn network(cx: Context, name: String) -> Result<Network, ApiError> {
    find(&cluster_view::observed_map(&cx.shared), &name)
}

async fn add_network(cx: Context, request: AddNetwork) -> Result<Network, ApiError> {
    let name = request.name.clone();
    let has_bridge = request.bridge.is_some();
    cx.propose(create_command(request)?).await.map_err(|error| blame_device(error, has_bridge))?;
    let network = find(&*cx.newest_map().await, &name)?;
    cx.audit(ClusterAction::NetworkAdded { name, device: network.device() });
    Ok(network)
}

async fn change_network(cx: Context, name: String, request: ChangeNetwork) -> Result<Network, ApiError> {
    let from = find(&*cx.newest_map().await, &name)?.device();
    let has_bridge = request.bridge.is_some();
    cx.propose(change_command(name.clone(), request)?)
        .await
        .map_err(|error| blame_device(error, has_bridge))?;
    let network = find(&*cx.newest_map().await, &name)?;
    if network.device() != from {
        cx.audit(ClusterAction::NetworkChanged { name, from, to: network.device() });
    }
    Ok(network)
}

/// Deletes a network that no VM uses, and the bridges created for it.
async fn delete_network(cx: Context, name: String) -> Result<Removed, ApiError> {
    let deleted = cx.propose(Command::Network(NetworkCommand::Delete { name: name.clone() })).await;
    deleted.map_err(|error| {
        naming_users(error, &find(&cx.shared.map(), &name).map(|it| it.vms).unwrap_or_default())
    })?;
    cx.audit(ClusterAction::NetworkDeleted { name: name.clone() });
    let map = cx.newest_map().await;
    Ok(Removed { losses: cx.show_losses(&map, references::to_network(&map, &name)) })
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
