//! The first-boot configuration of a new guest: host name, user and addresses.
//!
//! A [`Seed`] becomes a small disk that cloud-init in the guest finds by its label. The same seed always
//! yields the same bytes. User input is validated and written as JSON, which is also valid YAML. A value
//! therefore cannot inject other settings.
//!
//! Talos and Ignition read the same disk. A Windows answer file becomes a CD instead (docs/design/snapshots.md#first-boot-data).
//!
//! Source: cloud-init's reference, "NoCloud", "Users and groups", "Vendor-data" and "Networking config version 2".

mod read;

use crate::{UserDataKind, check_user_data, fat, iso, mac_text};
use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The script that gives a copy its own machine ID, which cloud-init leaves alone. The variable `id` precedes it.
const RENEW_MACHINE_ID: &str = include_str!("seed/renew_machine_id.sh");

/// The cloud-init configuration of a guest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seed {
    /// The cloud-init instance ID. If it changes, the guest repeats its first-boot setup.
    pub instance_id: String,
    /// The guest's host name, with or without a domain.
    pub hostname: String,
    /// The login account to create.
    pub user: Option<SeedUser>,
    /// User-data from the operator, passed on unchanged: `#cloud-config`, a script or MIME. Overrides `user`.
    pub user_data: Option<String>,
    /// The network interfaces, named `eth0`, `eth1` and so on. If empty, the guest uses DHCP on its first
    /// interface.
    pub network: Vec<SeedInterface>,
    /// The value for `/etc/machine-id`, if the disk may have that of another guest.
    #[serde(default)]
    pub machine_id: Option<u128>,
}

/// A user account. It gets the privileges, groups and shell of the image's default user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeedUser {
    pub name: String,
    /// The password hash in crypt(5) format. `None` disables password login.
    pub password_hash: Option<String>,
    /// Public keys in `.pub` file format, without the trailing newline.
    pub ssh_keys: Vec<String>,
}

/// The configuration of a guest's network interface.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeedInterface {
    /// The MAC address, by which the guest identifies the interface.
    pub mac: [u8; 6],
    pub address: SeedAddress,
    /// DNS servers, in addition to any provided by DHCP.
    pub nameservers: Vec<IpAddr>,
}

/// The IP address configuration of an interface.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SeedAddress {
    #[default]
    Dhcp,
    Static {
        address: IpAddr,
        /// The prefix length in bits.
        prefix: u8,
        /// The default gateway.
        gateway: Option<IpAddr>,
    },
}

impl SeedAddress {
    /// Says why no guest can use this address, if so. Only requests are checked, because existing seeds may have one.
    pub fn conflict(&self) -> Option<&'static str> {
        match *self {
            Self::Static { address, gateway, .. } if gateway == Some(address) => Some("that of the gateway"),
            Self::Static { address, prefix, .. } => reserved_use(address, prefix),
            Self::Dhcp => None,
        }
    }

    /// Says why no router can have the gateway's address, if so.
    pub fn gateway_conflict(&self) -> Option<&'static str> {
        match *self {
            // Routers answer to the first address of an IPv6 network (RFC 4291, 2.6.1).
            Self::Static { address: IpAddr::V4(_), prefix, gateway: Some(gateway) } => {
                reserved_use(gateway, prefix)
            }
            _ => None,
        }
    }

    /// Returns a static address with its prefix length.
    pub fn text(&self) -> Option<String> {
        let Self::Static { address, prefix, .. } = self else { return None };
        Some(format!("{address}/{prefix}"))
    }
}

/// Invalid input in a [`Seed`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SeedError {
    #[error("{0:?} is not a valid instance ID: use 1 to 64 letters, digits and hyphens")]
    InstanceId(String),
    #[error(
        "{0:?} is not a valid host name: use letters, digits and hyphens, at most 63 between dots and 253 in \
         total, with no hyphen at either end"
    )]
    Hostname(String),
    #[error(
        "{0:?} is not a valid user name: use 1 to 32 lower-case letters, digits, hyphens and underscores, \
         starting with a letter or an underscore"
    )]
    UserName(String),
    /// An invalid password hash. The value is not shown, because it may be the plaintext password.
    #[error("the password is not hashed: `openssl passwd -6` makes a hash, which begins with $6$")]
    PasswordHash,
    /// An invalid SSH key, given by its 1-based position. The value is not shown, because it may be a private
    /// key.
    #[error("SSH key {0} is not a public key: expected one line, such as \"ssh-ed25519 AAAAC3... name\"")]
    SshKey(usize),
    /// A prefix length that is too large for the address family.
    #[error("{address}/{prefix} is not a valid address: the prefix has at most {max} bits", max = bits(address))]
    Prefix { address: IpAddr, prefix: u8 },
    /// A gateway outside the guest's subnet, which the guest cannot reach.
    #[error("the gateway {gateway} is not in the network of {address}/{prefix}")]
    Gateway {
        /// The guest's address.
        address: IpAddr,
        prefix: u8,
        gateway: IpAddr,
    },
    #[error(
        "Ignition and Windows Setup take no address or name servers from outside: put them into the user-data"
    )]
    NetworkIgnored,
    /// The files do not fit on the seed disk.
    #[error("user-data, keys and addresses take more than 10 MiB together")]
    TooLarge,
}

impl Seed {
    /// Builds the smallest disk image that holds the seed's cloud-init files. Its size is a multiple of 4096
    /// bytes.
    ///
    /// Attach the image of an answer file as a CD-ROM, and any other as a disk. Debian's cloud kernel has no driver for
    /// the CD-ROMs of QEMU's q35 machine.
    pub fn image(&self) -> Result<Vec<u8>, SeedError> {
        let is_plain = |it: &SeedInterface| it.address == SeedAddress::Dhcp && it.nameservers.is_empty();
        if !self.configures_network() && !self.network.iter().all(is_plain) {
            return Err(SeedError::NetworkIgnored);
        }
        if self.kind() == UserDataKind::AnswerFile {
            return Ok(iso::disc(self.user_data()?.as_bytes()));
        }

        let files = self.files()?;
        let files: Vec<(&str, &[u8])> = files.iter().map(|(name, text)| (*name, text.as_bytes())).collect();
        fat::disk(b"cidata     ", &files).ok_or(SeedError::TooLarge)
    }

    pub fn kind(&self) -> UserDataKind {
        let recognised = self.user_data.as_deref().and_then(|text| check_user_data(text).ok());
        recognised.unwrap_or(UserDataKind::CloudInit)
    }

    fn configures_network(&self) -> bool {
        matches!(self.kind(), UserDataKind::CloudInit | UserDataKind::Talos)
    }

    fn renews_machine_id(&self) -> bool {
        self.machine_id.is_some() && self.kind() == UserDataKind::CloudInit
    }

    /// Returns the static addresses with their prefix lengths, by MAC address.
    pub fn static_addresses(&self) -> BTreeMap<[u8; 6], String> {
        self.network.iter().filter_map(|interface| Some((interface.mac, interface.address.text()?))).collect()
    }

    pub fn to_json(&self) -> String {
        // Serialising strings and lists cannot fail.
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Returns the name and content of each file.
    pub(crate) fn files(&self) -> Result<Vec<(&'static str, String)>, SeedError> {
        let mut files = Vec::from([("meta-data", self.meta_data()?), ("user-data", self.user_data()?)]);
        if !self.network.is_empty() && self.configures_network() {
            files.push(("network-config", self.network_config()?));
        }
        // Vendor-data leaves the operator's user-data untouched, and no key of that can replace a boot hook.
        if let Some(id) = self.machine_id.filter(|_| self.renews_machine_id()) {
            files.push((
                "vendor-data",
                format!("#cloud-boothook\n#!/bin/sh\nid={id:032x}\n{RENEW_MACHINE_ID}"),
            ));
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
            let mut config = interface.config(&name, self.kind())?;
            if self.renews_machine_id() && interface.address == SeedAddress::Dhcp {
                // The guest asks for an address before the script has run, and must not pass for its original then.
                config["dhcp-identifier"] = json!("mac");
            }
            if number > 0 && interface.address == SeedAddress::Dhcp {
                // The boot must not wait for an additional interface whose network lacks DHCP. The higher route metric
                // leaves the default route to the first interface.
                config["optional"] = json!(true);
                config["dhcp4-overrides"] = json!({ "route-metric": 100 * (number + 1) });
            }
            ethernets[&name] = config;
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
            // Do not use `passwd`: cloud-init ignores it for users that already exist in the image.
            config["hashed_passwd"] = json!(hash);
        }
        Ok(config)
    }
}

impl SeedInterface {
    fn config(&self, name: &str, kind: UserDataKind) -> Result<Value, SeedError> {
        // Rename the interface to `name` with `set-name`. Guests that lack netplan otherwise look for an
        // existing interface of that name.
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
                    if kind == UserDataKind::Talos {
                        // Older versions of Talos ignore `routes`.
                        config[if gateway.is_ipv4() { "gateway4" } else { "gateway6" }] = json!(gateway);
                    } else {
                        // Write the default route as a `/0` network, because older guests do not support the
                        // keyword `default`.
                        let everywhere = if gateway.is_ipv4() { "0.0.0.0/0" } else { "::/0" };
                        config["routes"] = json!([{ "to": everywhere, "via": gateway }]);
                    }
                }
            }
        }
        if !self.nameservers.is_empty() {
            config["nameservers"] = json!({ "addresses": self.nameservers });
        }
        Ok(config)
    }
}

/// Pretty-prints `value` as file content.
fn text(value: &Value) -> String {
    format!("{value:#}\n")
}

fn is_label_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'-'
}

/// Returns true if `hash` has the crypt(5) form `$METHOD$...`. This catches passwords left unhashed by
/// mistake.
fn is_hash(hash: &str) -> bool {
    let is_of_a_hash = |byte: u8| byte.is_ascii_graphic() && !b":;*!\\".contains(&byte);
    hash.bytes().all(is_of_a_hash)
        && hash
            .strip_prefix('$')
            .is_some_and(|rest| rest.split('$').filter(|part| !part.is_empty()).count() >= 3)
}

/// Returns true if `key` has the form `TYPE KEY COMMENT`, with no line breaks and no characters that YAML
/// forbids. Only requests are checked in full, because existing seeds may have a cut key beside good ones.
fn is_public_key(key: &str) -> bool {
    let is_of_a_line =
        |c: char| c == ' ' || !(c.is_control() || c.is_whitespace() || matches!(c, '\u{fffe}' | '\u{ffff}'));
    let mut words = key.split(' ');
    let kind = words.next().unwrap_or_default();
    // Every key begins with the 32-bit length of its type name. The length is below 256, so the first three
    // bytes are zero (`AAAA` in Base64).
    let is_key = |word: &str| {
        word.starts_with("AAAA") && word.bytes().all(|b| b.is_ascii_alphanumeric() || b"+/=".contains(&b))
    };
    ["ssh-", "ecdsa-", "sk-"].iter().any(|start| kind.starts_with(start))
        && words.next().is_some_and(is_key)
        && key.chars().all(is_of_a_line)
}

/// Says what an address is for, if no interface can have it.
fn reserved_use(address: IpAddr, prefix: u8) -> Option<&'static str> {
    if address.is_unspecified() || address.is_loopback() || address.is_multicast() {
        return Some("reserved, and not for an interface");
    }

    // A network with one or two addresses reserves none (RFC 3021, RFC 6164).
    let host_bits = u32::from(bits(&address).checked_sub(prefix).filter(|bits| *bits > 1)?);
    let zeros = match address {
        IpAddr::V4(address) if address.to_bits().trailing_ones() >= host_bits => {
            return Some("the broadcast address of its network");
        }
        IpAddr::V4(address) => address.to_bits().trailing_zeros(),
        IpAddr::V6(address) => address.to_bits().trailing_zeros(),
    };
    (zeros >= host_bits).then_some("that of the network itself")
}

/// Returns the length of `address` in bits.
fn bits(address: &IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

/// Returns true if `gateway` is in the subnet of `address` or is an IPv6 link-local address.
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
