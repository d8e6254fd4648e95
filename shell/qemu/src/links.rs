//! Queries and configures this host's network devices with iproute2's `ip`.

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
    /// The parent device.
    #[serde(rename = "link")]
    pub(crate) on: Option<String>,
    /// The bridge or bond that this device belongs to.
    pub(crate) master: Option<String>,
    pub(crate) mtu: u32,
    /// A free-text label. Holdfast uses it to mark the devices that it created.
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

    /// Returns the VLAN ID if this is a VLAN device.
    pub(crate) fn vlan(&self) -> Option<u16> {
        self.info.info_data.id.filter(|_| self.info.info_kind == "vlan")
    }

    /// Returns one of the host's addresses on this device, ignoring IPv6 link-local addresses.
    pub(crate) fn address(&self) -> Option<&str> {
        let is_own = |address: &&Address| address.family == "inet" || address.scope != "link";
        self.addresses.iter().find(is_own).map(|address| address.local.as_str())
    }
}

/// Lists all network devices.
pub(crate) async fn all() -> io::Result<Vec<Link>> {
    let text = run(&["-json", "-details", "address", "show"]).await?;
    Ok(serde_json::from_slice(&text)?)
}

/// Runs `ip` and returns its stdout. On failure the error contains its stderr.
pub(crate) async fn run(arguments: &[&str]) -> io::Result<Vec<u8>> {
    let output = crate::program::output(Command::new(PROGRAM).args(arguments)).await;
    let output = output.map_err(|e| io::Error::new(e.kind(), format!("cannot run {PROGRAM}: {e}")))?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let said = said.trim().trim_start_matches("RTNETLINK answers: ").trim_start_matches("Error: ");
    Err(io::Error::other(format!("`{PROGRAM} {}` failed: {}", arguments.join(" "), said.replace('\n', "; "))))
}

/// Disables IPv6 on `device`. Otherwise the host would get an automatic address there that guests could
/// reach.
pub(crate) fn disable_ipv6(device: &str) -> io::Result<()> {
    match std::fs::write(format!("/proc/sys/net/ipv6/conf/{device}/disable_ipv6"), "1") {
        // The kernel has no IPv6, so there is nothing to disable.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        written => written,
    }
}
