//! Networks for VMs.

use crate::danger::Danger;
use crate::endpoint::{Empty, Endpoint, Role};
use crate::list::{List, ListQuery};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A network for virtual machines.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Network {
    /// Network name.
    pub name: String,
    /// ID, which is never reused. A path takes it as `id:ID`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// Revision for use with `If-Match`. Changes whenever a setting changes that is no secret.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub revision: String,
    /// Name of the network's bridge on each host.
    pub bridge: String,
    /// The host network device, such as `eth1`, on which Holdfast creates the bridge; null if the network
    /// uses an existing bridge.
    pub uplink: Option<String>,
    /// The VLAN of the network. The hosts tag the guests' frames.
    pub vlan: Option<u16>,
    /// The VLANs of a trunk, such as `10,20-29`. The guests tag their frames themselves.
    pub trunk: Option<String>,
    /// Hosts that have the bridge. Only these hosts can run the network's virtual machines.
    pub hosts: Vec<u16>,
    /// Hosts that lack the bridge.
    pub missing: Vec<MissingBridge>,
    /// Responsive hosts that have not yet reported on the present settings. Their entries in `hosts` and `missing`
    /// are older than the last change.
    #[serde(default)]
    pub pending: Vec<u16>,
    /// The virtual machines attached to the network.
    pub vms: Vec<String>,
    /// Time when the network was added.
    pub created_ms: u64,
}

impl Network {
    /// Describes the bridge or uplink, and the VLANs.
    pub fn device(&self) -> String {
        let device = self.uplink.clone().unwrap_or_else(|| format!("bridge {}", self.bridge));
        match (self.vlan, &self.trunk) {
            (Some(vlan), _) => format!("VLAN {vlan} on {device}"),
            (None, Some(trunk)) => format!("trunk {trunk} on {device}"),
            (None, None) => device,
        }
    }
}

/// A host that lacks the bridge of a network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MissingBridge {
    /// Host ID.
    pub host: u16,
    /// The reason why the bridge is missing.
    pub reason: String,
}

/// A request to add a network. Specify either `bridge` or `uplink`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AddNetwork {
    /// Network name.
    pub name: String,
    /// A Linux bridge or Open vSwitch bridge that already exists on each host.
    #[serde(default)]
    pub bridge: Option<String>,
    /// The network device, such as `eth1`, on which Holdfast creates a bridge on each host.
    #[serde(default)]
    pub uplink: Option<String>,
    /// The VLAN of the network. The hosts tag the guests' frames.
    #[serde(default)]
    pub vlan: Option<u16>,
    /// The VLANs of a trunk, such as `10,20-29`. The guests tag their frames themselves.
    #[serde(default)]
    pub trunk: Option<String>,
}

/// A change of a network. Omitted fields stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ChangeNetwork {
    /// A bridge that already exists on each host. It replaces the present bridge or uplink.
    pub bridge: Option<String>,
    /// The device on which Holdfast creates a bridge on each host. It replaces the present bridge or uplink.
    pub uplink: Option<String>,
    /// The VLAN that replaces the present VLAN or trunk. 0 makes the network untagged.
    pub vlan: Option<u16>,
    /// The VLANs of a trunk that replaces the present VLAN or trunk. An empty text makes the network untagged.
    pub trunk: Option<String>,
    /// Change the network even if virtual machines run on it. Their ports move at once, and stay without a connection on
    /// a host that lacks the new bridge or device.
    pub force: bool,
}

/// The built-in network `user`. Its guests reach public addresses, DNS at their host's name servers, and these ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserNetwork {
    /// The private ranges that guests reach, such as `10.20.0.0/16`. The subnets of the hosts stay closed.
    pub ranges: Vec<String>,
    /// The virtual machines that have kept the wide reach of version 0.2: all private ranges outside the subnets of the
    /// hosts, and all ports of the name servers.
    pub wide_vms: Vec<String>,
}

/// A change of the built-in network. Omitted fields stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ChangeUserNetwork {
    /// The private ranges that replace the present ones. A single address is a range too.
    pub ranges: Option<Vec<String>>,
    /// Ranges to add.
    pub add_ranges: Vec<String>,
    /// Ranges to remove.
    pub remove_ranges: Vec<String>,
    /// The virtual machines that lose the wide reach, for good.
    pub narrow: Vec<String>,
    /// True if all virtual machines lose it, including those in the recycle bin.
    pub narrow_all: bool,
}

pub const USER_NETWORK: Endpoint<(), Empty, Empty, UserNetwork> =
    Endpoint::get("/v1/user-network", "Show what guests reach from the built-in network");
pub const CHANGE_USER_NETWORK: Endpoint<(), Empty, ChangeUserNetwork, UserNetwork> =
    Endpoint::patch("/v1/user-network", Role::Admin, "Change what guests reach from the built-in network")
        .dry_run()
        .dangerous(&[Danger::disruptive(
            "All guests on the network `user` lose their connections to private ranges that are not listed.",
        )
        .when("narrow_all")]);
pub const NETWORKS: Endpoint<(), ListQuery, Empty, List<Network>> =
    Endpoint::get("/v1/networks", "List networks, sorted by name");
pub const NETWORK: Endpoint<String, Empty, Empty, Network> =
    Endpoint::get("/v1/networks/{network}", "Get a network");
pub const ADD_NETWORK: Endpoint<(), Empty, AddNetwork, Network> =
    Endpoint::post("/v1/networks", Role::Admin, "Add a network").dry_run().harmless();
pub const CHANGE_NETWORK: Endpoint<String, Empty, ChangeNetwork, Network> = Endpoint::patch(
    "/v1/networks/{network}",
    Role::Admin,
    "Change a network's bridge, uplink or VLANs",
)
.dry_run()
.dangerous(&[Danger::disruptive(
    "The running guests of network {network} move at once. They are cut off if the new setting is wrong.",
)
.when("force")]);
pub const DELETE_NETWORK: Endpoint<String, Empty, Empty, crate::losses::Removed> = Endpoint::delete(
    "/v1/networks/{network}",
    Role::Admin,
    "Delete an unused network and the bridges created for it",
)
.dry_run()
.dangerous(&[Danger::disruptive(
    "Network {network} is deleted, with the bridges that Holdfast created for it.",
)]);
