//! Converts the definitions of networks between the API and the map.

use holdfast_api::networks::{AddNetwork, ChangeNetwork};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{Command, Network, NetworkChange, NetworkCommand, NetworkDevice};
use holdfast_host::unix_seconds;
use holdfast_settings::{VlanSetError, Vlans};

/// Validates a request for a new network and builds the control plane command.
pub fn create_command(request: AddNetwork) -> Result<Command, ApiError> {
    let AddNetwork { name, bridge, uplink, vlan, trunk } = request;
    let vlans = parse_vlans(vlan, trunk)?;
    let bridge = match (bridge, &uplink) {
        (Some(bridge), None) => bridge,
        (None, Some(_)) => String::new(),
        _ => return Err(needs_one_device()),
    };

    let network = Network { name, bridge, uplink, vlans, created: unix_seconds(), ..Default::default() };
    Ok(Command::Network(NetworkCommand::Create(network.into())))
}

/// Validates a request to change a network and builds the control plane command.
pub fn change_command(name: String, request: ChangeNetwork) -> Result<Command, ApiError> {
    let ChangeNetwork { bridge, uplink, vlan, trunk, force } = request;
    let device = match (bridge, uplink) {
        (Some(_), Some(_)) => return Err(needs_one_device()),
        (bridge, uplink) => bridge.map(NetworkDevice::Bridge).or(uplink.map(NetworkDevice::Uplink)),
    };

    let sets_vlans = vlan.is_some() || trunk.is_some();
    let vlans = parse_vlans(vlan.filter(|id| *id != 0), trunk.filter(|set| !set.is_empty()))?;
    let change = NetworkChange { device, vlans: sets_vlans.then_some(vlans), may_move_guests: force };
    Ok(Command::Network(NetworkCommand::Change { name, change: change.into() }))
}

fn parse_vlans(vlan: Option<u16>, trunk: Option<String>) -> Result<Vlans, ApiError> {
    let invalid = |what: &str| ApiError::new(ErrorKind::Invalid, what).field("trunk");
    match (vlan, trunk) {
        (None, None) => Ok(Vlans::Untagged),
        (Some(id), None) => Ok(Vlans::Access(id)),
        (None, Some(trunk)) => {
            trunk.parse().map(Vlans::Trunk).map_err(|error: VlanSetError| invalid(&error.to_string()))
        }
        _ => Err(invalid("a network is either one VLAN or a trunk").hint("use `vlan` or `trunk`")),
    }
}

fn needs_one_device() -> ApiError {
    let what = "a network needs either an existing bridge or an uplink, and only one of them";
    ApiError::new(ErrorKind::Invalid, what).hint("use `bridge` or `uplink`").field("bridge")
}

/// Returns the request that would add a network again.
pub fn definition(network: &Network) -> AddNetwork {
    let Network { name, bridge, uplink, vlans, id: _, created: _, last_change: _ } = network;
    let (vlan, trunk) = match vlans {
        Vlans::Untagged => (None, None),
        Vlans::Access(id) => (Some(*id), None),
        Vlans::Trunk(set) => (None, Some(set.to_string())),
    };
    let bridge = uplink.is_none().then(|| bridge.clone());
    AddNetwork { name: name.clone(), bridge, uplink: uplink.clone(), vlan, trunk }
}
