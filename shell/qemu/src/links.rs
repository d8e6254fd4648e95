//! Network devices of this host, seen and changed by iproute2's `ip`.

use serde::Deserialize;
use std::io;
use tokio::process::Command;

const PROGRAM: &str = "ip";

/// A network device.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(crate) struct Link {
    #[serde(rename = "ifname")]
    pub(crate) name: String,
    /// The device that it is on.
    #[serde(rename = "link")]
    pub(crate) on: Option<String>,
    /// The bridge or bond that it belongs to.
    pub(crate) master: Option<String>,
    pub(crate) mtu: u32,
    /// What somebody wrote on it.
    #[serde(rename = "ifalias")]
    pub(crate) alias: String,
    flags: Vec<String>,
    #[serde(rename = "linkinfo")]
    info: Info,
    #[serde(rename = "addr_info")]
    addresses: Vec<Address>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Info {
    info_kind: String,
    info_data: Data,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Data {
    id: Option<u16>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Address {
    family: String,
    scope: String,
    local: String,
}

impl Link {
    pub(crate) fn is_bridge(&self) -> bool {
        self.info.info_kind == "bridge"
    }

    pub(crate) fn is_up(&self) -> bool {
        self.flags.iter().any(|flag| flag == "UP")
    }

    /// The VLAN that it is, of the device that it is on.
    pub(crate) fn vlan(&self) -> Option<u16> {
        self.info.info_data.id.filter(|_| self.info.info_kind == "vlan")
    }

    /// An address that the host has there. Those that IPv6 gives any device by itself are none.
    pub(crate) fn address(&self) -> Option<&str> {
        let is_own = |address: &&Address| address.family == "inet" || address.scope != "link";
        self.addresses.iter().find(is_own).map(|address| address.local.as_str())
    }
}

/// Every device.
pub(crate) async fn all() -> io::Result<Vec<Link>> {
    let text = run(&["-json", "-details", "address", "show"]).await?;
    Ok(serde_json::from_slice(&text)?)
}

/// Runs `ip`. What it says is the error.
pub(crate) async fn run(arguments: &[&str]) -> io::Result<Vec<u8>> {
    let output = Command::new(PROGRAM).args(arguments).kill_on_drop(true).output().await;
    let output = output.map_err(|e| io::Error::new(e.kind(), format!("{PROGRAM} does not run: {e}")))?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let said = said.trim().trim_start_matches("RTNETLINK answers: ").trim_start_matches("Error: ");
    Err(io::Error::other(format!("`{PROGRAM} {}` says: {}", arguments.join(" "), said.replace('\n', "; "))))
}

/// Keeps the host from having an address on a device by itself: guests would reach the host there.
pub(crate) fn disable_ipv6(device: &str) -> io::Result<()> {
    match std::fs::write(format!("/proc/sys/net/ipv6/conf/{device}/disable_ipv6"), "1") {
        // A kernel without IPv6.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        written => written,
    }
}
