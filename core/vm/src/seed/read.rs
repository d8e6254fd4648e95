//! Reads a [`Seed`] back from its disk, which is the only place that keeps it. This includes the disks of version 0.1.

use super::{Seed, SeedAddress, SeedInterface, SeedUser};
use crate::{fat, iso};
use alloc::{format, string::String, vec::Vec};
use serde::de::DeserializeOwned;
use serde_json::Value;

impl Seed {
    /// Returns the seed whose image begins `disk`, or `None` if the disk has other content.
    ///
    /// The CD of an answer file has nothing else, so the other fields are then empty.
    pub fn read(disk: &[u8]) -> Option<Seed> {
        let text = |name| fat::file(disk, name).and_then(|bytes| core::str::from_utf8(bytes).ok());
        let mut seed = Seed::default();
        let Some(meta_data) = text("meta-data") else {
            seed.user_data = Some(core::str::from_utf8(iso::file(disk)?).ok()?.into());
            return Some(seed);
        };

        let meta_data: Value = serde_json::from_str(meta_data).ok()?;
        seed.instance_id = typed(&meta_data["instance-id"])?;
        seed.hostname = typed(&meta_data["local-hostname"])?;

        // The text is the operator's own unless a user yields exactly the same.
        let user_data = text("user-data")?;
        seed.user = user(user_data);
        if seed.user_data().ok().as_deref() != Some(user_data) {
            seed.user = None;
            seed.user_data = Some(user_data.into());
        }

        if let Some(config) = text("network-config") {
            seed.network = network(&serde_json::from_str(config).ok()?)?;
        }
        let id =
            text("vendor-data").and_then(|script| script.lines().find_map(|line| line.strip_prefix("id=")));
        seed.machine_id = id.and_then(|id| u128::from_str_radix(id, 16).ok());
        Some(seed)
    }
}

fn typed<T: DeserializeOwned>(value: &Value) -> Option<T> {
    T::deserialize(value).ok()
}

fn user(user_data: &str) -> Option<SeedUser> {
    let config: Value = serde_json::from_str(user_data.strip_prefix("#cloud-config\n")?).ok()?;
    let user = &config["user"];
    Some(SeedUser {
        name: typed(&user["name"])?,
        password_hash: typed(&user["hashed_passwd"]),
        ssh_keys: typed(&user["ssh_authorized_keys"])?,
    })
}

fn network(config: &Value) -> Option<Vec<SeedInterface>> {
    (0..).map_while(|number| config["ethernets"].get(format!("eth{number}"))).map(interface).collect()
}

fn interface(config: &Value) -> Option<SeedInterface> {
    let mac: String = typed(&config["match"]["macaddress"])?;
    let mac = *u64::from_str_radix(&mac.replace(':', ""), 16).ok()?.to_be_bytes().last_chunk()?;

    let address = match config["addresses"][0].as_str() {
        None => SeedAddress::Dhcp,
        Some(text) => {
            let (address, prefix) = text.split_once('/')?;
            let gateways = [&config["routes"][0]["via"], &config["gateway4"], &config["gateway6"]];
            let gateway = gateways.into_iter().find_map(typed);
            SeedAddress::Static { address: address.parse().ok()?, prefix: prefix.parse().ok()?, gateway }
        }
    };
    Some(SeedInterface {
        mac,
        address,
        nameservers: typed(&config["nameservers"]["addresses"]).unwrap_or_default(),
    })
}
