//! Reads lists of clients, and asks the hosts which clients they admit.

use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::ClusterMap;
use holdfast_host::Shared;
use holdfast_host::config::Config;
use holdfast_host::rpc::host_requests;
use holdfast_types::VolumeClient;
use std::collections::BTreeSet;
use std::time::Duration;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

host_requests! {
    /// Asks for the clients without a CHAP account that a host's configuration admits.
    GetAdmittedClients {} -> Vec<VolumeClient>;
}

pub fn admitted_here(config: &Config) -> Vec<VolumeClient> {
    let mut clients: Vec<_> = config.local_users.iter().cloned().map(VolumeClient::Local).collect();
    if !config.nbd.is_loopback() {
        clients.extend(["0.0.0.0/0", "::/0"].map(|all| VolumeClient::Nbd(all.into())));
    }
    clients
}

/// Returns the clients without a CHAP account that any host admits. Fails unless every host that is not lost answers.
pub async fn admitted_anywhere(shared: &Shared, map: &ClusterMap) -> Result<Vec<VolumeClient>, ApiError> {
    let hosts = map.members().map(|host| host.id).filter(|host| !map.is_lost(*host)).collect();
    let answers = shared.peers.ask_hosts(map, hosts, ANSWER_TIMEOUT, |_| GetAdmittedClients {}, Some).await;
    if let Some(host) = answers.silent.first() {
        let what = format!("{} does not say which clients it admits", map.host_name(*host));
        return Err(ApiError::new(ErrorKind::Unavailable, what).hint("try again when that host answers"));
    }

    let all: BTreeSet<_> = answers.answered.into_values().flatten().collect();
    Ok(all.into_iter().collect())
}

/// Parses the API's form of clients.
pub fn parse(texts: &[String]) -> Result<Vec<VolumeClient>, ApiError> {
    let one = |text: &String| {
        text.parse::<VolumeClient>().map_err(|why| {
            let what = format!("{:?} is no client", text.chars().take(80).collect::<String>());
            ApiError::new(ErrorKind::Invalid, what).hint(why.to_string()).field("clients")
        })
    };
    texts.iter().map(one).collect()
}

pub fn texts(clients: &[VolumeClient]) -> Vec<String> {
    clients.iter().map(ToString::to_string).collect()
}
