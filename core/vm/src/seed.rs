//! What a new machine's guest is told when it boots first: its name, its user, its addresses.
//!
//! A [`Seed`] becomes a small disk that cloud-init in the guest finds by its label. The same seed always gives the same
//! bytes. What people typed is checked, and written as JSON, which is YAML as well: no value can become anything else.
//!
//! Source: cloud-init's reference, "NoCloud", "Users and groups" and "Networking config version 2".

use crate::{fat, mac_text};
use alloc::{format, string::String, vec::Vec};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// What the guest is told.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seed {
    /// The guest takes a new one for a new machine, and sets itself up again.
    pub instance_id: String,
    /// Its name, with or without a domain.
    pub hostname: String,
    /// Who may log in.
    pub user: Option<SeedUser>,
    /// The operator's own user-data as it is: `#cloud-config`, a script or MIME. It takes the place of `user`.
    pub user_data: Option<String>,
    /// The network interfaces, in the order of their names: `eth0`, `eth1`. Empty: the guest asks for an address by DHCP
    /// on its first.
    pub network: Vec<SeedInterface>,
}

/// A user, who has the rights, groups and shell that the image gives to its own first user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeedUser {
    /// The name to log in with.
    pub name: String,
    /// The password as crypt(5) has it. Without one there is no login with a password.
    pub password_hash: Option<String>,
    /// Public keys, each as its `.pub` file has it, without the end of the line.
    pub ssh_keys: Vec<String>,
}

/// One network interface.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeedInterface {
    /// Its address on the wire, by which the guest finds it.
    pub mac: [u8; 6],
    /// Its address.
    pub address: SeedAddress,
    /// Whom the guest asks for names, besides those that DHCP tells it.
    pub nameservers: Vec<IpAddr>,
}

/// Where an interface has its address from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SeedAddress {
    /// It asks.
    Dhcp,
    /// It is told here.
    Static {
        /// The address.
        address: IpAddr,
        /// How many bits of it are the network's.
        prefix: u8,
        /// The way out of the network.
        gateway: Option<IpAddr>,
    },
}

/// Why there is no disk: something was typed that cannot be.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SeedError {
    /// The instance's id.
    #[error("{0:?} cannot be the id of an instance: it has 1 to 64 letters, digits and hyphens")]
    InstanceId(String),
    /// The host's name.
    #[error(
        "{0:?} cannot be a host name: it has letters, digits and hyphens, at most 63 between two dots and 253 in all, and no \
         hyphen at either end"
    )]
    Hostname(String),
    /// The user's name.
    #[error(
        "{0:?} cannot be a user name: it has 1 to 32 small letters, digits, hyphens and underscores, and begins with a letter \
         or an underscore"
    )]
    UserName(String),
    /// The password's hash, which is not shown: it may be the password.
    #[error("the password is not hashed: `openssl passwd -6` makes a hash, which begins with $6$")]
    PasswordHash,
    /// An SSH key, by its place, counted from 1. It is not shown: it may be the private one.
    #[error("SSH key {0} is no public key: it is one line, such as \"ssh-ed25519 AAAAC3... name\"")]
    SshKey(usize),
    /// A network's size.
    #[error("{address}/{prefix} cannot be an address: the network has at most {max} bits", max = bits(address))]
    Prefix {
        /// The address.
        address: IpAddr,
        /// The size that it cannot have.
        prefix: u8,
    },
    /// A gateway that the guest would not reach.
    #[error("the gateway {gateway} is not in the network of {address}/{prefix}")]
    Gateway {
        /// The guest's address.
        address: IpAddr,
        /// Its network's size.
        prefix: u8,
        /// The gateway.
        gateway: IpAddr,
    },
    /// More than fits.
    #[error("user-data, keys and addresses take more than 10 MiB together")]
    TooLarge,
}

impl Seed {
    /// The disk: a multiple of 4096 bytes, and as small as its files allow.
    ///
    /// It is best plugged in as a disk: Debian's kernel for clouds has no driver for the CD-ROMs of a q35.
    pub fn image(&self) -> Result<Vec<u8>, SeedError> {
        let files = self.files()?;
        let files: Vec<(&str, &[u8])> = files.iter().map(|(name, text)| (*name, text.as_bytes())).collect();
        fat::disk(b"cidata     ", &files).ok_or(SeedError::TooLarge)
    }

    /// The files by their names.
    pub(crate) fn files(&self) -> Result<Vec<(&'static str, String)>, SeedError> {
        let mut files = Vec::from([("meta-data", self.meta_data()?), ("user-data", self.user_data()?)]);
        if !self.network.is_empty() {
            files.push(("network-config", self.network_config()?));
        }
        Ok(files)
    }

    fn meta_data(&self) -> Result<String, SeedError> {
        let Self { instance_id, hostname, .. } = self;
        if !(1..=64).contains(&instance_id.len()) || !instance_id.bytes().all(is_label_byte) {
            return Err(SeedError::InstanceId(instance_id.clone()));
        }
        let is_label = |label: &str| {
            (1..=63).contains(&label.len())
                && label.bytes().all(is_label_byte)
                && !label.starts_with('-')
                && !label.ends_with('-')
        };
        if hostname.len() > 253 || !hostname.split('.').all(is_label) {
            return Err(SeedError::Hostname(hostname.clone()));
        }
        Ok(text(&json!({ "instance-id": instance_id, "local-hostname": hostname })))
    }

    fn user_data(&self) -> Result<String, SeedError> {
        if let Some(own) = &self.user_data {
            return Ok(own.clone());
        }
        let mut config = json!({});
        if let Some(user) = &self.user {
            config["user"] = user.config()?;
        }
        Ok(format!("#cloud-config\n{}", text(&config)))
    }

    fn network_config(&self) -> Result<String, SeedError> {
        let mut ethernets = json!({});
        for (number, interface) in self.network.iter().enumerate() {
            let name = format!("eth{number}");
            ethernets[&name] = interface.config(&name)?;
        }
        Ok(text(&json!({ "ethernets": ethernets, "version": 2 })))
    }
}

impl SeedUser {
    fn config(&self) -> Result<Value, SeedError> {
        let Self { name, password_hash, ssh_keys } = self;
        let is_of_a_name = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
        if !(1..=32).contains(&name.len())
            || !name.bytes().all(is_of_a_name)
            || name.starts_with(|first: char| first == '-' || first.is_ascii_digit())
        {
            return Err(SeedError::UserName(name.clone()));
        }
        if password_hash.as_ref().is_some_and(|hash| !is_hash(hash)) {
            return Err(SeedError::PasswordHash);
        }
        if let Some(place) = ssh_keys.iter().position(|key| !is_public_key(key)) {
            return Err(SeedError::SshKey(place + 1));
        }
        let mut config =
            json!({ "lock_passwd": password_hash.is_none(), "name": name, "ssh_authorized_keys": ssh_keys });
        if let Some(hash) = password_hash {
            // Not "passwd", which a user who is in the image already does not get.
            config["hashed_passwd"] = json!(hash);
        }
        Ok(config)
    }
}

impl SeedInterface {
    fn config(&self, name: &str) -> Result<Value, SeedError> {
        // Without a name to set, guests that have no netplan look for an interface that is called as its entry is.
        let mut config = json!({ "match": { "macaddress": mac_text(self.mac) }, "set-name": name });
        match self.address {
            SeedAddress::Dhcp => config["dhcp4"] = json!(true),
            SeedAddress::Static { address, prefix, gateway } => {
                if prefix > bits(&address) {
                    return Err(SeedError::Prefix { address, prefix });
                }
                config["addresses"] = json!([format!("{address}/{prefix}")]);
                if let Some(gateway) = gateway {
                    if !is_on_link(gateway, address, prefix) {
                        return Err(SeedError::Gateway { address, prefix, gateway });
                    }
                    // Older guests do not know "default".
                    let everywhere = if gateway.is_ipv4() { "0.0.0.0/0" } else { "::/0" };
                    config["routes"] = json!([{ "to": everywhere, "via": gateway }]);
                }
            }
        }
        if !self.nameservers.is_empty() {
            config["nameservers"] = json!({ "addresses": self.nameservers });
        }
        Ok(config)
    }
}

/// A file's text, for people too.
fn text(value: &Value) -> String {
    format!("{value:#}\n")
}

fn is_label_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'-'
}

/// Whether it is `$METHOD$...` of crypt(5), and no password that somebody forgot to hash.
fn is_hash(hash: &str) -> bool {
    let is_of_a_hash = |byte: u8| byte.is_ascii_graphic() && !b":;*!\\".contains(&byte);
    hash.bytes().all(is_of_a_hash)
        && hash
            .strip_prefix('$')
            .is_some_and(|rest| rest.split('$').filter(|part| !part.is_empty()).count() >= 3)
}

/// Whether it is `TYPE KEY COMMENT`, in characters that YAML may have and that end no line.
fn is_public_key(key: &str) -> bool {
    let is_of_a_line =
        |c: char| c == ' ' || !(c.is_control() || c.is_whitespace() || matches!(c, '\u{fffe}' | '\u{ffff}'));
    let mut words = key.split(' ');
    let kind = words.next().unwrap_or_default();
    // Every key begins with the length of its type's name, which is below 256: three bytes of zeros.
    let is_key = |word: &str| {
        word.starts_with("AAAA") && word.bytes().all(|b| b.is_ascii_alphanumeric() || b"+/=".contains(&b))
    };
    ["ssh-", "ecdsa-", "sk-"].iter().any(|start| kind.starts_with(start))
        && words.next().is_some_and(is_key)
        && key.chars().all(is_of_a_line)
}

/// How many bits such an address has.
fn bits(address: &IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

/// Whether a gateway is on the network of an address, or on every network.
fn is_on_link(gateway: IpAddr, address: IpAddr, prefix: u8) -> bool {
    let host_bits = u32::from(bits(&address) - prefix);
    match (gateway, address) {
        (IpAddr::V4(gateway), IpAddr::V4(address)) => {
            (gateway.to_bits() ^ address.to_bits()).checked_shr(host_bits).unwrap_or(0) == 0
        }
        (IpAddr::V6(gateway), IpAddr::V6(address)) => {
            gateway.is_unicast_link_local()
                || (gateway.to_bits() ^ address.to_bits()).checked_shr(host_bits).unwrap_or(0) == 0
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests;
