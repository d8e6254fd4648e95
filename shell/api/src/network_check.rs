//! The state of every network on every host.

use crate::cluster::{Code, Problem};
use crate::endpoint::{Empty, Endpoint};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The latest results of the network checks, which run all the time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NetworkCheck {
    /// Number of rounds that the current leader has completed.
    pub round: u64,
    /// The names of the guest networks.
    pub networks: Vec<String>,
    /// The results of each host.
    pub hosts: Vec<HostNetworks>,
    /// The faults, including those that are too recent for an alarm.
    pub faults: Vec<Problem>,
}

impl NetworkCheck {
    /// Returns true if some network of some host is in this state.
    pub fn has(&self, state: NetworkState) -> bool {
        self.hosts.iter().flat_map(HostNetworks::results).any(|result| result.state == state)
    }

    /// Returns true if every network has a result on every host that has it. A network on a single host needs none.
    pub fn is_complete(&self) -> bool {
        (0..=self.networks.len()).all(|column| {
            let states = self.hosts.iter().filter_map(|host| Some(host.results().nth(column)?.state));
            let states = Vec::from_iter(
                states.filter(|state| !matches!(state, NetworkState::Missing | NetworkState::Unused)),
            );
            states.len() < 2
                || !states
                    .iter()
                    .any(|state| matches!(state, NetworkState::Checking | NetworkState::Untested))
        })
    }
}

/// The state of one host's networks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HostNetworks {
    /// Host ID.
    pub host: u16,
    /// Host name.
    pub name: String,
    /// The network between the hosts.
    pub storage: NetworkResult,
    /// The guest networks, in the order of their names in the check.
    pub networks: Vec<NetworkResult>,
}

impl HostNetworks {
    /// Returns the result of the storage network, and then those of the guest networks.
    pub fn results(&self) -> impl Iterator<Item = &NetworkResult> {
        [&self.storage].into_iter().chain(&self.networks)
    }
}

/// The result for one network on one host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NetworkResult {
    /// The outcome of the check.
    pub state: NetworkState,
    /// The code of the fault, if there is one. It is `host-down` if that is why the network is untested.
    pub code: Option<Code>,
}

/// The outcome of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum NetworkState {
    /// The probes arrive.
    Ok,
    /// More rounds are needed.
    Checking,
    /// The host does not answer, cannot send probes, or has no peer on the network.
    Untested,
    /// The host lacks the network's bridge.
    Missing,
    /// The host is a tie-breaker, which needs no guest network.
    Unused,
    /// The network has a fault on this host.
    Faulty,
}

impl From<NetworkState> for NetworkResult {
    fn from(state: NetworkState) -> Self {
        Self { state, code: None }
    }
}

impl From<Code> for NetworkResult {
    fn from(code: Code) -> Self {
        Self { state: NetworkState::Faulty, code: Some(code) }
    }
}

pub const NETWORK_CHECK: Endpoint<(), Empty, Empty, NetworkCheck> =
    Endpoint::get("/v1/network-check", "Get the state of every network on every host");
