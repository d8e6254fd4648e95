//! Finds out what kind of bridge a name stands for, and which ports the bridges have.

use crate::links::Link;
use crate::ovs::{self, Database};
use crate::vlan_aware::Memberships;
use holdfast_settings::{CREATED_BRIDGE_PREFIX, Vlans};
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// The implementation of a bridge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Switch {
    /// A Linux bridge that ignores tags.
    Linux,
    VlanAware {
        default: u16,
    },
    OpenVswitch {
        is_in_user_space: bool,
    },
}

/// The reason why a port cannot join a bridge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Unusable {
    pub(crate) reason: String,
    /// True if Open vSwitch does not answer. Its ports may still work.
    pub(crate) is_silent: bool,
}

/// The host's devices and bridges at one moment.
pub(crate) struct Survey {
    links: Vec<Link>,
    /// See [`Survey::host_macs`].
    pub(crate) host_macs: BTreeSet<[u8; 6]>,
    memberships: Memberships,
    database: io::Result<Database>,
    /// The error for each bridge that Open vSwitch has, but does not serve.
    unserved: BTreeMap<String, io::Error>,
    /// True if Holdfast has had ports on Open vSwitch, which therefore ought to run.
    expects_open_vswitch: bool,
}

impl Survey {
    /// Returns the MAC addresses at which the host receives frames. Omits the ports of guests and containers, because they
    /// come and go, and would change every filter each time.
    fn host_macs(links: &[Link]) -> BTreeSet<[u8; 6]> {
        let is_for_guests = |link: &Link| {
            link.kind() == "tun"
                || link.kind() == "veth" && link.master.is_some()
                || link.name.starts_with(holdfast_settings::CREATED_BRIDGE_PREFIX)
        };
        links.iter().filter(|link| !is_for_guests(link)).filter_map(Link::mac).collect()
    }

    /// Examines `bridges`. Asks Open vSwitch only if it is expected to run, or if one of the bridges is neither a
    /// Linux bridge nor one that Holdfast creates.
    pub(crate) async fn take(
        links: Vec<Link>,
        bridges: BTreeSet<&str>,
        expects_open_vswitch: bool,
    ) -> io::Result<Self> {
        let linux = |name: &str| links.iter().find(|link| link.name == name && link.is_bridge());
        let is_aware = bridges.iter().any(|name| linux(name).and_then(Link::default_vlan).is_some());
        let memberships = if is_aware { Memberships::list().await? } else { Memberships::default() };
        let is_unknown = |name: &&str| linux(name).is_none() && !name.starts_with(CREATED_BRIDGE_PREFIX);
        let asks = expects_open_vswitch || bridges.iter().any(is_unknown);
        let database = if asks { Database::read().await } else { Ok(Database::default()) };
        let mut probes = Vec::new();
        for name in bridges {
            if database.as_ref().is_ok_and(|database| database.is_in_user_space(name).is_some()) {
                probes.push(async move { Some((name.to_owned(), ovs::probe(name).await.err()?)) });
            }
        }
        let unserved = futures::future::join_all(probes).await.into_iter().flatten().collect();
        Ok(Self {
            host_macs: Self::host_macs(&links),
            links,
            memberships,
            database,
            unserved,
            expects_open_vswitch,
        })
    }

    pub(crate) fn link(&self, name: &str) -> Option<&Link> {
        self.links.iter().find(|link| link.name == name)
    }

    pub(crate) fn memberships(&self) -> &Memberships {
        &self.memberships
    }

    /// Returns `None` if the database did not answer.
    pub(crate) fn database(&self) -> Option<&Database> {
        self.database.as_ref().ok()
    }

    /// Returns the kind of a bridge that can carry `vlans`.
    ///
    /// Otherwise returns why the bridge is unusable. The error is marked as silent if Open vSwitch did not answer, so that
    /// the bridge may well exist.
    pub(crate) fn switch(&self, bridge: &str, vlans: &Vlans) -> Result<Switch, Unusable> {
        let lacks = |reason| Err(Unusable { reason, is_silent: false });
        let silent = |error| {
            Err(Unusable { reason: format!("Open vSwitch does not answer: {error}"), is_silent: true })
        };

        let link = self.link(bridge);
        let is_created = bridge.starts_with(CREATED_BRIDGE_PREFIX);
        if let Some(link) = link.filter(|link| link.is_bridge()) {
            return match (link.default_vlan(), vlans) {
                // A created bridge has a VLAN device as its uplink, which does the tagging.
                _ if is_created => Ok(Switch::Linux),
                (None, Vlans::Access(id)) => lacks(format!(
                    "bridge {bridge} is not VLAN-aware: turn on its vlan_filtering, or name it as `uplink`, with `vlan` {id}"
                )),
                (None, _) => Ok(Switch::Linux),
                (Some(0), Vlans::Untagged) => {
                    lacks(format!("bridge {bridge} has no default VLAN: choose one with `vlan`"))
                }
                (Some(default), _) => Ok(Switch::VlanAware { default }),
            };
        }

        // It is no Linux bridge, so ask the database of Open vSwitch.
        let may_be_open_vswitch =
            link.map_or(self.expects_open_vswitch && !is_created, Link::may_be_open_vswitch);
        match (self.database.as_ref().map(|all| all.is_in_user_space(bridge)), self.unserved.get(bridge)) {
            (Ok(Some(is_in_user_space)), None) => Ok(Switch::OpenVswitch { is_in_user_space }),
            (_, Some(error)) => silent(error),
            (Err(error), _) if may_be_open_vswitch => silent(error),
            _ if link.is_some_and(Link::may_be_open_vswitch) => {
                lacks(format!("{bridge} is a port or a fake bridge: name its parent bridge, with `vlan`"))
            }
            _ if link.is_some() => {
                lacks(format!("{bridge} is no bridge: name its bridge, or name it as `uplink`"))
            }
            _ => lacks(format!("there is no bridge {bridge}")),
        }
    }
}
