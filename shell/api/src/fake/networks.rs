//! Networks of the fake cluster: a single network that is available on two hosts.

use super::{FIXED_TIME_MS, Fake, answer};
use crate::backend::Answer;
use crate::error::ApiError;
use crate::list::{List, ListQuery};
use crate::network_check::{HostNetworks, NetworkCheck, NetworkChecks, NetworkState};
use crate::networks::{AddNetwork, MissingBridge, Network, Networks};

fn a_network(name: &str) -> Network {
    Network {
        name: name.into(),
        bridge: "hfb-1f".into(),
        uplink: Some("eth1".into()),
        vlan: Some(20),
        trunk: None,
        nodes: vec![1, 2],
        missing: vec![MissingBridge { node: 3, reason: "there is no device eth1".into() }],
        vms: vec!["web".into()],
        created_ms: FIXED_TIME_MS,
    }
}

impl Networks for Fake {
    fn networks(&self, query: ListQuery) -> Answer<'_, List<Network>> {
        answer(query.page(vec![a_network("dmz")], 12, |network| network.name.clone()))
    }
    fn network(&self, name: String) -> Answer<'_, Network> {
        answer(if name == "dmz" { Ok(a_network(&name)) } else { Err(ApiError::not_found("network", &name)) })
    }
    fn add_network(&self, request: AddNetwork) -> Answer<'_, Network> {
        let AddNetwork { name, bridge, uplink, vlan, trunk } = request;
        let bridge = bridge.unwrap_or_else(|| "hfb-1f".into());
        answer(Ok(Network {
            name,
            bridge,
            uplink,
            vlan,
            trunk,
            created_ms: FIXED_TIME_MS,
            ..Network::default()
        }))
    }
    fn delete_network(&self, _name: String) -> Answer<'_, ()> {
        answer(Ok(()))
    }
}

impl NetworkChecks for Fake {
    fn network_check(&self) -> Answer<'_, NetworkCheck> {
        let ok = NetworkState::Ok.into();
        let hosts = vec![HostNetworks { node: 1, name: "alpha".into(), storage: ok, networks: vec![ok] }];
        answer(Ok(NetworkCheck { round: 12, networks: vec!["dmz".into()], hosts, faults: Vec::new() }))
    }
}
