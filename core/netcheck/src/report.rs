//! The messages between the leader and the hosts.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{string::String, vec::Vec};
use holdfast_alarm::Code;
use holdfast_types::HostId;
use serde::{Deserialize, Serialize};

pub type Mac = [u8; 6];
/// The tag of a probe frame. Only the frames of a trunk have one.
pub(crate) type Vlan = Option<u16>;

/// A network that is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Scope {
    Storage,
    /// A guest network, by its ID.
    Guest(u64),
}

/// The probes that a host sends, and expects, on one guest network in one round.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    pub(crate) vlans: Vec<Vlan>,
    pub(crate) peers: BTreeSet<HostId>,
    /// The peers that missed the last probes. A guest may have taken their MAC address, but cannot divert a broadcast.
    pub(crate) broadcast_to: BTreeSet<HostId>,
}

/// The way in which the probes of one direction fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Lost {
    All,
    /// Small probes arrive, but full-size ones do not.
    Large,
}

/// A failure, and the number of consecutive rounds that have shown it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Streak {
    pub lost: Lost,
    pub rounds: u32,
}

impl Streak {
    pub fn after(before: Option<Streak>, lost: Lost) -> Streak {
        let rounds = before.filter(|before| before.lost == lost).map_or(0, |before| before.rounds);
        Streak { lost, rounds: rounds.saturating_add(1) }
    }

    pub fn is_confirmed(self) -> bool {
        self.rounds >= crate::CONFIRM_ROUNDS
    }
}

/// The result of a round on a host that has sent all its probes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TapReport {
    pub(crate) mtu: u16,
    /// The probes that did not arrive. `None` if a flood may have pushed them out of the tap's queue.
    pub(crate) missed: Option<Vec<(Vlan, HostId, Lost)>>,
}

/// A failing direction of the storage network, from the reporting host to a peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FailingPath {
    pub streak: Streak,
    pub mtu: u16,
    /// The size of the largest ping that was answered.
    pub passes: u16,
}

/// A fault that a host sees on one of its own devices.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceFault {
    pub code: Code,
    pub device: String,
    /// The networks that use the device.
    pub scopes: BTreeSet<Scope>,
    pub text: String,
}

/// A host's observations. [`crate::Pinger::report`] fills in the storage network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostReport {
    /// The peers that answer pings of every size.
    pub(crate) reaches: BTreeSet<HostId>,
    pub(crate) failing: Vec<(HostId, FailingPath)>,
    /// The hosts, including this one, that have found another machine with their address.
    pub(crate) rivals: Vec<(HostId, Mac)>,
    /// The storage devices of this host and of the other hosts that this report names.
    pub(crate) devices: Vec<(HostId, String)>,
    pub faults: Vec<DeviceFault>,
    /// The IDs of the guest networks whose bridge or uplink is down on this host.
    pub unplugged: BTreeSet<u64>,
    /// The results of the round, by network ID.
    pub taps: BTreeMap<u64, TapReport>,
}
