//! `holdfast init`.

use crate::failure::Failure;
use crate::global::Context;
use crate::start_advice::start_advice;
use crate::{output, value};
use clap::Args;
use holdfast_api::joining::{InitReport, Token};
use holdfast_api::token::JOIN_TOKEN_HOURS;
use holdfast_control::config::Ports;
use holdfast_control::disks::new_disk::{DiskSpec, DiskSpecError};
use holdfast_daemon::setup::{self, SetupOptions};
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

impl SetupArguments {
    /// Converts the arguments into the host crate's setup options.
    pub fn options(&self, context: &Context) -> Result<SetupOptions, Failure> {
        Ok(SetupOptions {
            is_for_unit: context.is_for_unit(),
            dir: context.local_dir()?.path().to_owned(),
            address: self.addr,
            management_address: self.management_addr,
            name: self.host_name.clone().unwrap_or_else(|| default_name(self.addr)),
            ports: Ports::default(),
            disks: self.disk.clone(),
            wipe: self.wipe_disk,
        })
    }
}

fn disk(text: &str) -> Result<DiskSpec, String> {
    text.parse().map_err(|e: DiskSpecError| e.to_string())
}

/// Returns the default name of this host: its hostname, reduced to the allowed characters. For an IPv4 loopback
/// address, derives the name from the address instead, because several daemons may share one machine.
fn default_name(address: IpAddr) -> String {
    if let (true, IpAddr::V4(v4)) = (address.is_loopback(), address) {
        return format!("host-{}", v4.octets()[3]);
    }
    let uname = rustix::system::uname();
    let host = uname.nodename().to_string_lossy().to_lowercase();
    let host: String = host.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '-').take(63).collect();
    match value::name(&host) {
        Ok(name) => name,
        Err(_) => "host".to_owned(),
    }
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
    name: String,
    #[command(flatten)]
    setup: SetupArguments,
}

impl Init {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let options = self.setup.options(context)?;

        let bar = output::progress(0, context.json());
        bar.set_message("reserving disk space");
        let done = setup::init(&options, &self.name, &mut |done, total| {
            bar.set_length(total);
            bar.set_position(done);
        });
        bar.finish_and_clear();
        let done = done?;

        let dir = options.dir.display().to_string();
        let command = holdfast_api::joining::join_command(&done.token.to_string());
        if context.json() {
            let id = holdfast_control::callers::token_id(&done.token.secret.hash());
            let token =
                Token { id, token: done.token.to_string(), expires_ms: done.token_expires_ms, command };
            return output::json(&InitReport {
                cluster: done.cluster.to_string(),
                name: self.name,
                dir,
                token,
            });
        }

        output::line(&format!(
            "Cluster {} is created; this host is {}.\n\n\
             {}\n\n\
             Then run this on the next host (valid once, for {JOIN_TOKEN_HOURS} hours; \
             `holdfast join-token create` prints another):\n  \
             {command}",
            self.name,
            options.name,
            start_advice(context)
        ))
    }
}
