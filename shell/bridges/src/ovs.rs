//! Queries and configures Open vSwitch with its own programs (ovs-vsctl(8), ovs-vswitchd.conf.db(5)). Every call has a
//! short time limit, because these programs wait for ever if a daemon hangs.

use holdfast_settings::{Port, Vlans, mac_text};
use holdfast_subprocess::run_within;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

/// Time in which Open vSwitch must answer.
pub const LIMIT: Duration = Duration::from_secs(5);
/// Marks Holdfast's ports and interfaces in the database.
const MARK: &str = "external_ids:owner=holdfast";

/// Runs `ovs-vsctl` and returns its stdout. After a change it waits until the switch has applied it.
async fn vsctl(arguments: &[&str]) -> io::Result<Vec<u8>> {
    run_within(LIMIT, "ovs-vsctl", arguments).await
}

/// Runs the `N` commands of `query` in one transaction, and returns the rows that each one lists.
pub async fn tables<const N: usize>(query: &str) -> io::Result<[Vec<Value>; N]> {
    let text = vsctl(&Vec::from_iter(["--format=json"].into_iter().chain(query.split(' ')))).await?;
    let tables: Vec<Value> =
        serde_json::Deserializer::from_slice(&text).into_iter().collect::<Result<_, _>>()?;
    Ok(std::array::from_fn(|at| {
        tables.get(at).and_then(|table| table["data"].as_array()).cloned().unwrap_or_default()
    }))
}

/// Checks that `ovs-vswitchd` serves a bridge. The database runs in another process, and answers even without
/// `ovs-vswitchd`.
pub(crate) async fn probe(bridge: &str) -> io::Result<()> {
    let versions = "--protocols=OpenFlow10,OpenFlow11,OpenFlow12,OpenFlow13,OpenFlow14,OpenFlow15";
    run_within(LIMIT, "ovs-ofctl", &["--verbose=off", versions, "probe", bridge]).await.map(drop)
}

/// The bridges of Open vSwitch, and Holdfast's ports on them.
#[derive(Debug, Default)]
pub(crate) struct Database {
    /// For each bridge, true if its datapath is in user space.
    bridges: BTreeMap<String, bool>,
    ports: BTreeMap<String, Record>,
}

#[derive(Debug, PartialEq, Eq)]
struct Record {
    bridge: String,
    vlan_mode: String,
    tag: Vec<u16>,
    trunks: Vec<u16>,
    /// True if the switch has opened the device.
    is_open: bool,
}

impl Record {
    fn wanted(port: &Port) -> Self {
        let (mode, tag, trunks) = match &port.vlans {
            // VLAN 0 stands for untagged frames. An empty list would mean all VLANs.
            Vlans::Untagged => ("trunk", vec![], vec![0]),
            Vlans::Access(id) => ("access", vec![*id], vec![]),
            Vlans::Trunk(set) => ("trunk", vec![], set.iter().collect()),
        };
        Self { bridge: port.bridge.clone(), vlan_mode: mode.into(), tag, trunks, is_open: true }
    }
}

impl Database {
    pub(crate) async fn read() -> io::Result<Self> {
        let query = format!(
            "-- --columns=name,datapath_type,ports list Bridge \
             -- --columns=name,_uuid,vlan_mode,tag,trunks find Port {MARK} \
             -- --columns=name find Interface {MARK} ofport>0"
        );
        let [bridges, ports, interfaces] = tables(&query).await?;

        // Each row is an array with the columns in the order of the query.
        let text = |cell: &Value| cell.as_str().unwrap_or_default().to_owned();
        let ids = |cell: &Value| members(cell).iter().filter_map(|id| id.as_u64()?.try_into().ok()).collect();
        let record = |port: &Value| {
            let bridge = text(&bridges.iter().find(|bridge| members(&bridge[2]).contains(&port[1]))?[0]);
            let is_open = interfaces.iter().any(|interface| interface[0] == port[0]);
            Some((
                text(&port[0]),
                Record {
                    bridge,
                    vlan_mode: text(&port[2]),
                    tag: ids(&port[3]),
                    trunks: ids(&port[4]),
                    is_open,
                },
            ))
        };

        let bridges = bridges.iter().map(|bridge| (text(&bridge[0]), bridge[1] == "netdev")).collect();
        Ok(Self { bridges, ports: ports.iter().filter_map(record).collect() })
    }

    /// Returns `None` if there is no such bridge.
    pub(crate) fn is_in_user_space(&self, bridge: &str) -> Option<bool> {
        self.bridges.get(bridge).copied()
    }

    /// Returns the names of Holdfast's ports.
    pub(crate) fn ports(&self) -> impl Iterator<Item = &str> {
        self.ports.keys().map(String::as_str)
    }

    /// Returns true if the switch serves `device` on the bridge and in the VLANs of `port`.
    pub(crate) fn serves(&self, device: &str, port: &Port) -> bool {
        self.ports.get(device) == Some(&Record::wanted(port))
    }
}

/// Returns the members of a set. A set of one is written as that member (RFC 7047, 5.1).
pub fn members(cell: &Value) -> &[Value] {
    cell[1].as_array().filter(|_| cell[0] == "set").map_or(std::slice::from_ref(cell), Vec::as_slice)
}

/// Puts `device` on the bridge and into the VLANs of `port`. It must be on no bridge.
pub(crate) async fn attach(device: &str, port: &Port) -> io::Result<()> {
    let Record { bridge, vlan_mode, tag, trunks, .. } = Record::wanted(port);
    let mode = format!("vlan_mode={vlan_mode}");
    let tag = format!("tag={tag:?}");
    let trunks = format!("trunks={trunks:?}");
    let mac = format!("external_ids:attached-mac=\"{}\"", mac_text(port.mac));

    vsctl(&[
        "add-port",
        &bridge,
        device,
        &mode,
        &tag,
        &trunks,
        MARK,
        "--",
        "set",
        "Interface",
        device,
        &mac,
        MARK,
    ])
    .await?;

    // ovs-vsctl succeeds even if the switch cannot open the device.
    let error = vsctl(&["--bare", "--columns=error", "list", "Interface", device]).await?;
    match String::from_utf8_lossy(&error).trim() {
        "" => Ok(()),
        error => Err(io::Error::other(format!("Open vSwitch cannot use {device}: {error}"))),
    }
}

/// Removes the ports of these devices, and waits until the switch has released them.
pub(crate) async fn detach(devices: [&str; 2]) -> io::Result<()> {
    vsctl(&devices.map(|device| ["--", "--if-exists", "del-port", device]).concat()).await.map(drop)
}

/// Removes the record of a port whose device is gone.
pub(crate) async fn forget(device: &str) -> io::Result<()> {
    vsctl(&["--no-wait", "--if-exists", "del-port", device]).await.map(drop)
}
