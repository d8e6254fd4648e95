//! `holdfast vm cloud-init`, and the options for a guest's first boot that other commands share.

use super::series::Member;
use crate::failure::Failure;
use crate::global::Context;
use crate::{output, value};
use clap::{ArgGroup, Args, Subcommand};
use holdfast_api::cloud_init::{CLOUD_INIT, SET_CLOUD_INIT, USER_DATA, UserDataKind, VmCloudInit};
use holdfast_api::vms::CloudInit;
use holdfast_text::{ssh_keys, xml};
use std::path::{Path, PathBuf};

/// Options for a guest's first boot.
#[derive(Args)]
pub struct CloudInitOptions {
    /// Login user to create at first boot; requires cloud-init, which cloud images include
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// File with public SSH keys for the user given with --user; may be repeated
    #[arg(long, value_name = "FILE", requires = "user")]
    ssh_key: Vec<PathBuf>,
    /// File with user-data for cloud-init, Ignition or Talos, or with a Windows answer file
    #[arg(long, value_name = "FILE", conflicts_with = "user")]
    user_data: Option<PathBuf>,
    /// Static address of the first interface, such as 192.0.2.10/24; requires cloud-init [default: DHCP]
    #[arg(long, value_name = "ADDRESS/PREFIX")]
    ip: Option<String>,
    /// Default gateway for --ip
    #[arg(long, value_name = "ADDRESS", requires = "ip")]
    gateway: Option<String>,
    /// DNS servers; requires cloud-init
    #[arg(long, value_name = "ADDRESS,...", value_delimiter = ',')]
    name_servers: Vec<String>,
}

impl CloudInitOptions {
    /// Builds the configuration of one VM. Returns `None` if no option was given.
    pub fn read(&self, vm: &Member) -> Result<Option<CloudInit>, Failure> {
        let path =
            |pattern: &PathBuf| pattern.to_str().map_or_else(|| pattern.clone(), |text| vm.fill(text).into());

        let mut ssh_keys = Vec::new();
        for file in &self.ssh_key {
            ssh_keys.extend(read_ssh_keys(&path(file))?);
        }

        let given = CloudInit {
            user: self.user.clone(),
            ssh_keys,
            password_hash: None,
            user_data: self.user_data.as_ref().map(|file| read_user_data(&path(file))).transpose()?,
            ip: self.ip.as_ref().map(|first| vm.address(first, self.gateway.as_deref())).transpose()?,
            gateway: self.gateway.clone(),
            name_servers: self.name_servers.clone(),
        };
        Ok((given != CloudInit::default()).then_some(given))
    }
}

/// Parses the keys here, so that a private key never leaves this computer.
fn read_ssh_keys(path: &Path) -> Result<Vec<String>, Failure> {
    let keys = ssh_keys::parse(&value::read_text(path)?)
        .map_err(|why| value::unusable_file(path, why, why.advice()))?;
    if keys.is_empty() {
        return Err(value::unusable_file(path, "it has no key", "give the file that ends in .pub"));
    }
    Ok(keys.into_iter().map(|key| key.line).collect())
}

fn read_user_data(path: &Path) -> Result<String, Failure> {
    value::read_text_or_advise(path, "save it as UTF-8, and unpack it if it is compressed")
        .map(xml::declare_utf8)
}

/// Show or replace the data that a guest applies at its first boot
#[derive(Subcommand)]
pub enum Command {
    /// Show a virtual machine's cloud-init data, without the password and the user-data
    #[command(after_help = "Examples:
  holdfast vm cloud-init show web
  holdfast vm cloud-init show web --user-data >web.yaml")]
    Show {
        /// Name of the virtual machine
        #[arg(value_parser = value::name)]
        name: String,
        /// Print the user-data instead; the audit trail records this
        #[arg(long)]
        user_data: bool,
    },
    /// Replace all of a virtual machine's cloud-init data; the guest applies it at its next boot
    #[command(
        group(ArgGroup::new("data").args(["user", "user_data", "ip", "name_servers"]).required(true).multiple(true)),
        after_help = "Examples:
  holdfast vm cloud-init set web --user admin --ssh-key ~/.ssh/id_ed25519.pub
  holdfast vm cloud-init set web --user-data web.yaml --ip 192.0.2.10/24 --gateway 192.0.2.1

An option that you omit is removed: without --ip, the guest uses DHCP. The guest treats its next boot
as a first one. It runs the user-data again, and makes new SSH host keys."
    )]
    Set {
        /// Name of the virtual machine
        #[arg(value_parser = value::name)]
        name: String,
        #[command(flatten)]
        options: CloudInitOptions,
    },
}

impl Command {
    pub(super) fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::Show { name, user_data: false } => {
                let shown = context.ask(&CLOUD_INIT, &name)?;
                output::done(context.json(), &shown, describe(&name, &shown).trim_end())
            }
            Self::Show { name, user_data: true } => {
                let read = context.ask(&USER_DATA, &name)?;
                if context.json() {
                    return output::json(&read);
                }
                output::raw(read.user_data.unwrap_or_default().as_bytes())
            }
            Self::Set { name, options } => {
                let request = options.read(&Member::only(&name))?.unwrap_or_default();
                let set = context.send(&SET_CLOUD_INIT, &name, &request)?;
                let when = match set.user_data_kind {
                    None | Some(UserDataKind::CloudInit) => {
                        "If it is new, the guest applies it at its next boot, and makes new SSH host keys."
                    }
                    Some(_) => "The guest reads it only if it is not set up yet.",
                };
                output::done(context.json(), &set, &format!("Virtual machine {name} has the data. {when}"))
            }
        }
    }
}

fn describe(name: &str, shown: &VmCloudInit) -> String {
    let Some(volume) = &shown.volume else {
        return format!("Virtual machine {name} has no cloud-init data.");
    };
    let data = &shown.data;
    let user_data = shown.user_data_kind.zip(shown.user_data_sha256.as_ref());
    let user_data = user_data.map(|(kind, digest)| format!("{}, SHA-256 {digest}", output::api_name(&kind)));

    let mut rows = vec![
        ("volume", volume.clone()),
        ("instance ID", output::or_dash(shown.instance_id.as_ref())),
        ("user", output::or_dash(data.user.as_ref())),
        ("password", if shown.has_password { "set" } else { "-" }.into()),
    ];
    rows.extend(data.ssh_keys.iter().map(|key| ("SSH key", key.clone())));
    rows.push(("user-data", output::or_dash(user_data)));
    rows.push(("address", data.ip.clone().unwrap_or_else(|| "DHCP".into())));
    rows.push(("gateway", output::or_dash(data.gateway.as_ref())));
    rows.extend(data.name_servers.iter().map(|address| ("name server", address.clone())));
    output::fields(13, &rows)
}
