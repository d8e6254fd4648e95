//! The network devices of all hosts, with which the plan of a site compares that site's networks.

use holdfast_cluster::ClusterMap;
use holdfast_host::Shared;
use holdfast_host::rpc::host_requests;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

host_requests! {
    /// Asks for the names of a host's network devices. The reply is `None` if it cannot list them.
    ListDevices {} -> Option<BTreeSet<String>>;
}

pub fn local() -> Option<BTreeSet<String>> {
    let table = std::fs::read_to_string("/proc/self/net/dev").ok()?;
    Some(table.lines().filter_map(|line| Some(line.split_once(':')?.0.trim().to_owned())).collect())
}

/// The devices of each host that has answered, by its name.
pub(super) struct Devices(pub BTreeMap<String, BTreeSet<String>>);

impl Devices {
    pub async fn ask(shared: &Shared, map: &ClusterMap) -> Self {
        let hosts = map.working_hosts().map(|host| host.id).collect();
        let answers = shared.peers.ask_hosts(map, hosts, ANSWER_TIMEOUT, |_| ListDevices {}, |it| it).await;
        Self(answers.answered.into_iter().map(|(host, all)| (map.host_name(host), all)).collect())
    }

    /// Returns the hosts that certainly lack the device.
    pub fn hosts_without(&self, device: &str) -> Vec<String> {
        self.0.iter().filter(|(_, all)| !all.contains(device)).map(|(host, _)| host.clone()).collect()
    }
}
