//! The VLANs of the ports of VLAN-aware Linux bridges (bridge(8)).

use holdfast_settings::Vlans;
use holdfast_subprocess::run;
use serde::Deserialize;
use std::io;

/// The VLANs of all bridge ports.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Memberships(Vec<Member>);

#[derive(Debug, Deserialize)]
struct Member {
    ifname: String,
    #[serde(default)]
    vlans: Vec<Entry>,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
struct Entry {
    vlan: u16,
    #[serde(rename = "vlanEnd")]
    last: Option<u16>,
    #[serde(default)]
    flags: Vec<String>,
}

/// Returns the entries that a port needs. Untagged frames belong to the bridge's `default` VLAN.
fn wanted(vlans: &Vlans, default: u16) -> Vec<Entry> {
    let access =
        |vlan| vec![Entry { vlan, last: None, flags: vec!["PVID".into(), "Egress Untagged".into()] }];
    let tagged =
        |&(vlan, last): &(u16, u16)| Entry { vlan, last: (last != vlan).then_some(last), flags: vec![] };
    match vlans {
        Vlans::Untagged => access(default),
        Vlans::Access(id) => access(*id),
        Vlans::Trunk(set) => set.ranges().iter().map(tagged).collect(),
    }
}

impl Memberships {
    pub(crate) async fn list() -> io::Result<Self> {
        Ok(serde_json::from_slice(&run("bridge", &["-json", "-compressvlans", "vlan", "show"]).await?)?)
    }

    /// Returns true if a port is in exactly these VLANs.
    pub(crate) fn matches(&self, device: &str, vlans: &Vlans, default: u16) -> bool {
        self.0.iter().any(|member| member.ifname == device && member.vlans == wanted(vlans, default))
    }
}

/// Sets the VLANs of a port that has just joined its bridge.
pub(crate) async fn assign(device: &str, vlans: &Vlans, default: u16) -> io::Result<()> {
    if default != 0 {
        run("bridge", &["vlan", "del", "dev", device, "vid", &default.to_string()]).await?;
    }
    for Entry { vlan, last, flags } in wanted(vlans, default) {
        let ids = last.map_or(vlan.to_string(), |last| format!("{vlan}-{last}"));
        let flags: &[&str] = if flags.is_empty() { &[] } else { &["pvid", "untagged"] };
        run("bridge", &[&["vlan", "add", "dev", device, "vid", &ids], flags].concat()).await?;
    }
    Ok(())
}
