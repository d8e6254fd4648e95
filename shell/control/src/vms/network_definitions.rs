//! Converts the definitions of networks between the API and the map.

use crate::unix_seconds;
use holdfast_api::networks::AddNetwork;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{Command, Network, NetworkCommand};
use holdfast_settings::{VlanSetError, Vlans};

/// Validates a request for a new network and builds the control plane command.
pub fn create_command(request: AddNetwork) -> Result<Command, ApiError> {
    let AddNetwork { name, bridge, uplink, vlan, trunk } = request;
    let invalid = |field: &str, what: &str, next: &str| {
        Err(ApiError::new(ErrorKind::Invalid, what).hint(next).field(field))
    };

    let bad_trunk = |error: VlanSetError| ApiError::new(ErrorKind::Invalid, error.to_string()).field("trunk");
    let vlans = match (vlan, trunk) {
        (None, None) => Vlans::Untagged,
        (Some(id), None) => Vlans::Access(id),
        (None, Some(trunk)) => Vlans::Trunk(trunk.parse().map_err(bad_trunk)?),
        _ => return invalid("trunk", "a network is either one VLAN or a trunk", "use `vlan` or `trunk`"),
    };

    let bridge = match (bridge, &uplink) {
        (Some(bridge), None) => bridge,
        (None, Some(_)) => String::new(),
        _ => {
            return invalid(
                "bridge",
                "a network needs either an existing bridge or an uplink, and only one of them",
                "use `bridge` or `uplink`",
            );
        }
    };

    let network = Network { name, bridge, uplink, vlans, created: unix_seconds(), ..Default::default() };
    Ok(Command::Network(NetworkCommand::Create(network.into())))
}

/// Returns the request that would add a network again.
pub(crate) fn definition(network: &Network) -> AddNetwork {
    let Network { name, bridge, uplink, vlans, id: _, created: _ } = network;
    let (vlan, trunk) = match vlans {
        Vlans::Untagged => (None, None),
        Vlans::Access(id) => (Some(*id), None),
        Vlans::Trunk(set) => (None, Some(set.to_string())),
    };
    let bridge = uplink.is_none().then(|| bridge.clone());
    AddNetwork { name: name.clone(), bridge, uplink: uplink.clone(), vlan, trunk }
}
