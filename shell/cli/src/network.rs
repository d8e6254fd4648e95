//! `holdfast network`.

mod check;
mod user;

use crate::failure::Failure;
use crate::global::Context;
use crate::host_names::HostNames;
use crate::{output, value};
use clap::{ArgGroup, Args, Subcommand};
use holdfast_api::networks::{
    self, ADD_NETWORK, AddNetwork, CHANGE_NETWORK, ChangeNetwork, DELETE_NETWORK, NETWORK, NETWORKS,
};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_settings::{USER_NETWORK, VlanSet};

/// Manage networks for virtual machines
#[derive(Subcommand)]
pub enum Network {
    /// Add a network, using an existing bridge or a bridge that Holdfast creates on every host
    #[command(after_help = "Examples:
  holdfast network add lan --bridge br0
  holdfast network add office --bridge vs0 --vlan 30
  holdfast network add dmz --uplink eth1 --vlan 20
  holdfast network add edge --uplink bond0 --trunk 10,20-29

Holdfast does not take over a device that has one of the host's addresses. Create a bridge on it
yourself and use --bridge, or use a VLAN on it.")]
    Add {
        /// Network name: 1 to 63 characters from a-z, 0-9 and inner hyphens
        #[arg(value_parser = value::name)]
        name: String,
        #[command(flatten)]
        way: BridgeOrUplink,
        /// VLAN ID, 1 to 4094; the hosts tag the guests' frames
        #[arg(long, value_parser = clap::value_parser!(u16).range(1..=4094))]
        vlan: Option<u16>,
        /// VLANs that the guests may use with their own tags, such as 10,20-29
        #[arg(long, value_name = "VLANS", conflicts_with = "vlan")]
        trunk: Option<VlanSet>,
    },
    Check(check::Check),
    /// List the networks
    #[command(after_help = "Examples:
  holdfast network ls
  holdfast --json network ls | jq -r '.[].name'")]
    Ls,
    /// Change a network's bridge, uplink or VLANs, or what guests reach from the built-in network
    #[command(after_help = "Examples:
  holdfast network set dmz --vlan 21
  holdfast network set lan --bridge br1 --untagged
  holdfast network set edge --trunk 10,20-39 --force
  holdfast network set user --add-ranges 10.20.0.0/16
  holdfast network set user --narrow web,db

The command refuses another device or VLAN while virtual machines run on the network. With --force
their ports move at once, and a guest is cut off if its host lacks the new bridge or device.")]
    Set(Set),
    /// Show a network, the hosts on which it is available, and why it is unavailable on the others
    #[command(after_help = "Examples:
  holdfast network show dmz
  holdfast network show user
  holdfast --json network show dmz | jq .missing")]
    Show {
        /// Network name
        #[arg(value_parser = value::object)]
        name: String,
    },
    /// Delete an unused network and the bridges created for it
    #[command(after_help = "Examples:
  holdfast network rm dmz
  holdfast network rm dmz --yes")]
    Rm {
        /// Network name
        #[arg(value_parser = value::object)]
        name: String,
    },
}

/// The bridge or uplink that backs a network on each host.
#[derive(Args)]
#[group(required = true, multiple = false)]
pub struct BridgeOrUplink {
    /// A Linux bridge or Open vSwitch bridge that already exists on each host
    #[arg(long, value_name = "BRIDGE")]
    bridge: Option<String>,
    /// Network device, such as eth1, on which Holdfast creates a bridge on each host at every boot
    #[arg(long, value_name = "DEVICE")]
    uplink: Option<String>,
}

/// The arguments of `network set`.
#[derive(Args)]
#[command(group(ArgGroup::new("change").required(true).multiple(true)))]
pub struct Set {
    /// Network name
    #[arg(value_parser = value::name)]
    name: String,
    /// A Linux bridge or Open vSwitch bridge that already exists on each host
    #[arg(long, value_name = "BRIDGE", group = "change")]
    bridge: Option<String>,
    /// Network device, such as eth1, on which Holdfast creates a bridge on each host at every boot
    #[arg(long, value_name = "DEVICE", group = "change", conflicts_with = "bridge")]
    uplink: Option<String>,
    /// VLAN ID, 1 to 4094; the hosts tag the guests' frames
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=4094), group = "change")]
    vlan: Option<u16>,
    /// VLANs that the guests may use with their own tags, such as 10,20-29
    #[arg(long, value_name = "VLANS", group = "change", conflicts_with = "vlan")]
    trunk: Option<VlanSet>,
    /// Use neither a VLAN nor a trunk
    #[arg(long, group = "change", conflicts_with_all = ["vlan", "trunk"])]
    untagged: bool,
    /// Change the network even if virtual machines run on it
    #[arg(long)]
    force: bool,
    /// Show what would happen, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    reach: user::ReachFlags,
}

impl Set {
    fn run(self, context: &Context) -> Result<(), Failure> {
        let Set { name, bridge, uplink, vlan, trunk, untagged, force, dry_run, reach } = self;
        let vlan = vlan.or(untagged.then_some(0));
        let request = ChangeNetwork { bridge, uplink, vlan, trunk: trunk.map(String::from), force };
        let reach = reach.into_request();

        let is_built_in = name == USER_NETWORK;
        if is_built_in && request != ChangeNetwork::default() {
            let error = ApiError::new(ErrorKind::Invalid, "the built-in network has no device and no VLAN");
            return Err(error.hint("`holdfast network add` adds a network that has them").into());
        }
        if is_built_in {
            return user::set(context, &reach, dry_run);
        }
        if reach != Default::default() {
            let error = ApiError::new(
                ErrorKind::Invalid,
                "only the built-in network `user` limits what guests reach",
            );
            return Err(error.hint(format!("filter the traffic of network {name} at its router")).into());
        }

        let network = context.dry_run(dry_run).send(&CHANGE_NETWORK, &name, &request)?;

        let device = network.device();
        let text = match dry_run {
            true => format!("Network {name} would use {device}. Nothing was changed."),
            false => format!(
                "Network {name} is set to {device}. `holdfast network show {name}` lists each host as pending until it \
                 has tried the change."
            ),
        };
        output::done(context.json(), &network, &text)
    }
}

impl Network {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Network::Add { name, way: BridgeOrUplink { bridge, uplink }, vlan, trunk } => {
                let request = AddNetwork { name, bridge, uplink, vlan, trunk: trunk.map(String::from) };
                let network = context.send(&ADD_NETWORK, (), &request)?;
                if context.json() {
                    return output::json(&network);
                }

                let name = &network.name;
                output::line(&format!(
                    "Network {name} is added; `holdfast network show {name}` lists the hosts that have it."
                ))
            }

            Network::Check(check) => check.run(context),
            Network::Set(set) => set.run(context),
            Network::Ls => {
                let all = context.all_pages(&NETWORKS, ())?;
                if context.json() {
                    return output::json(&all);
                }

                let row = |network: &networks::Network| {
                    let all = network.hosts.len() + network.missing.len();
                    let hosts = format!("{} of {all}", ready_hosts(network).count());
                    [network.name.clone(), network.device(), hosts, network.vms.len().to_string()]
                };
                let empty = "No networks; `holdfast network add NAME --bridge BRIDGE` adds one.";
                output::table(["NETWORK", "DEVICE", "HOSTS", "VMS"], all.iter().map(row).collect(), empty)
            }

            Network::Show { name } if name == USER_NETWORK => user::show(context),
            Network::Show { name } => {
                let network = context.ask(&NETWORK, &name)?;
                if context.json() {
                    output::json(&network)
                } else {
                    output::line(&text(&network, &context.host_names()?))
                }
            }

            Network::Rm { name } => {
                let done = context.ask(&DELETE_NETWORK, &name)?;
                let losses = crate::bin::losses_text(&done.losses);
                output::done(context.json(), &done, &format!("Network {name} is deleted.{losses}"))
            }
        }
    }
}

/// Returns the hosts that have the network, without those whose report is pending.
fn ready_hosts(network: &networks::Network) -> impl Iterator<Item = &u16> {
    network.hosts.iter().filter(|host| !network.pending.contains(host))
}

fn text(network: &networks::Network, names: &HostNames) -> String {
    let mut rows = vec![("name", network.name.clone()), ("device", network.device())];
    rows.extend(network.uplink.iter().map(|_| ("bridge", network.bridge.clone())));
    rows.extend(ready_hosts(network).map(|host| ("ready", names.of(*host))));
    rows.extend(network.pending.iter().map(|host| ("pending", names.of(*host))));
    let missing = network.missing.iter().filter(|m| !network.pending.contains(&m.host));
    rows.extend(missing.map(|m| ("missing", format!("{}: {}", names.of(m.host), m.reason))));
    rows.extend(network.vms.iter().map(|vm| ("vm", vm.clone())));
    rows.push(("added", output::time(network.created_ms)));
    output::fields(10, &rows)
}
