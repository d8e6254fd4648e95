//! `holdfast init`.

use crate::value;
use clap::Args;
use holdfast_api::disk_spec::{DiskSpec, DiskSpecError};
use std::net::IpAddr;

/// Options that init and join have in common.
#[derive(Args)]
pub struct SetupArguments {
    /// IP address at which other hosts reach this host
    #[arg(long, value_name = "IP")]
    pub addr: IpAddr,
    /// IP address of this host for the console and the API [default: --addr]
    #[arg(long, value_name = "IP")]
    pub management_addr: Option<IpAddr>,
    /// Disk to use: a block device, or a file and the size to create it with. May be repeated
    #[arg(long, value_name = "PATH[:SIZE]", value_parser = disk)]
    pub disk: Vec<DiskSpec>,
    /// Destroy any existing data on the disks
    #[arg(long)]
    pub wipe_disk: bool,
    /// The name of this host in the cluster [default: its hostname]
    #[arg(long, value_name = "NAME", value_parser = value::name)]
    pub host_name: Option<String>,
}

fn disk(text: &str) -> Result<DiskSpec, String> {
    text.parse().map_err(|e: DiskSpecError| e.to_string())
}

/// Create a cluster with this host as its first member
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast init --addr 192.0.2.1 --disk /dev/sdb --name lab
  holdfast init --addr 198.51.100.1 --management-addr 192.0.2.1 --disk /dev/sdb
  holdfast init --dir ./one --addr 127.0.0.1 --disk ./one/disk0:6G
  holdfast --json init --addr 192.0.2.1 --disk /dev/sdb | jq -r .token.command")]
pub struct Init {
    /// The name of the cluster
    #[arg(long, default_value = "holdfast", value_name = "CLUSTER", value_parser = value::name)]
    pub name: String,
    #[command(flatten)]
    pub setup: SetupArguments,
}
