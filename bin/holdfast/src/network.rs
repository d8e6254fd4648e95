//! `holdfast network`.

use crate::failure::Failure;
use crate::global::Context;
use crate::{output, value};
use clap::{Args, Subcommand};
use holdfast_api::networks::{self, AddNetwork};

/// Keep the networks that virtual machines are on
#[derive(Subcommand)]
pub enum Network {
    /// Add a network: a bridge that each host has, or one that Holdfast makes on every host
    #[command(after_help = "Examples:
  holdfast network add lan --bridge br0
  holdfast network add dmz --uplink eth1 --vlan 20

A device with an address of the host's own is left alone: make a bridge of it yourself, and use --bridge; or use a VLAN on it.")]
    Add {
        /// Its name: 1 to 63 of a-z, 0-9 and inner hyphens
        #[arg(value_parser = value::name)]
        name: String,
        #[command(flatten)]
        way: BridgeOrUplink,
        /// The VLAN on that device: 1 to 4094
        #[arg(long, conflicts_with = "bridge", value_parser = clap::value_parser!(u16).range(1..=4094))]
        vlan: Option<u16>,
    },
    /// List the networks
    #[command(after_help = "Examples:
  holdfast network ls
  holdfast --json network ls | jq -r '.[].name'")]
    Ls,
    /// Show one network: which hosts have it, and what the others lack
    #[command(after_help = "Examples:
  holdfast network show dmz
  holdfast --json network show dmz | jq .missing")]
    Show {
        /// Its name
        #[arg(value_parser = value::name)]
        name: String,
    },
    /// Delete a network that no virtual machine is on, and the bridges that were made for it
    #[command(after_help = "Examples:
  holdfast network rm dmz
  holdfast network rm dmz --yes")]
    Rm {
        /// Its name
        #[arg(value_parser = value::name)]
        name: String,
        /// Do not ask; needed where no terminal is
        #[arg(long, short)]
        yes: bool,
    },
}

/// What a network is on each host.
#[derive(Args)]
#[group(required = true, multiple = false)]
pub struct BridgeOrUplink {
    /// A bridge that each host has already
    #[arg(long, value_name = "BRIDGE")]
    bridge: Option<String>,
    /// The device of each host on which a bridge is made, and made again at each boot
    #[arg(long, value_name = "DEVICE")]
    uplink: Option<String>,
}

impl Network {
    /// Runs it.
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Network::Add { name, way: BridgeOrUplink { bridge, uplink }, vlan } => {
                let request = AddNetwork { name, bridge, uplink, vlan };
                let network = context.call(|c| async move { c.add_network(&request).await })?;
                if context.json() {
                    return output::json(&network);
                }
                let name = &network.name;
                output::line(&format!(
                    "Network {name} is added; `holdfast network show {name}` says which hosts have it."
                ))
            }
            Network::Ls => {
                let all = context.call(|c| async move { c.networks().await })?;
                if context.json() {
                    return output::json(&all);
                }
                let row = |network: &networks::Network| {
                    let hosts = network.nodes.len();
                    let hosts = format!("{hosts} of {}", hosts + network.missing.len());
                    [network.name.clone(), describe_backing(network), hosts, network.vms.len().to_string()]
                };
                let empty = "No networks; `holdfast network add NAME --bridge BRIDGE` adds one.";
                output::table(["NETWORK", "IS", "HOSTS", "MACHINES"], all.iter().map(row).collect(), empty)
            }
            Network::Show { name } => {
                let network = context.call(|c| async move { c.network(&name).await })?;
                if context.json() { output::json(&network) } else { output::line(&text(&network)) }
            }
            Network::Rm { name, yes } => {
                crate::volume::require_confirmation(yes, &name, &format!("This deletes network {name}."))?;
                let asked = name.clone();
                let done = context.call(|c| async move { c.delete_network(&asked).await })?;
                output::done(context.json(), &done, &format!("Network {name} is deleted."))
            }
        }
    }
}

/// What a network is on each host, in words.
fn describe_backing(network: &networks::Network) -> String {
    match (&network.uplink, network.vlan) {
        (None, _) => format!("bridge {}", network.bridge),
        (Some(device), None) => device.clone(),
        (Some(device), Some(vlan)) => format!("VLAN {vlan} on {device}"),
    }
}

fn text(network: &networks::Network) -> String {
    let mut rows = vec![("name", network.name.clone()), ("is", describe_backing(network))];
    rows.extend(network.uplink.iter().map(|_| ("bridge", network.bridge.clone())));
    rows.extend(network.nodes.iter().map(|node| ("there on", format!("node {node}"))));
    rows.extend(network.missing.iter().map(|m| ("not on", format!("node {}: {}", m.node, m.reason))));
    rows.extend(network.vms.iter().map(|vm| ("machine", vm.clone())));
    rows.push(("added", output::time(network.created_ms)));
    output::fields(10, &rows)
}
