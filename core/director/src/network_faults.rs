//! Ranks hosts by the active alarms about their networks.
//!
//! The rank is only a preference. Even if every host has an alarm, a VM must still get a host.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use holdfast_alarm::{Code, ObjectType};
use holdfast_cluster::{ClusterMap, Vm};
use holdfast_types::HostId;

/// The state of a host's network for one VM, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NetworkRank {
    /// A network of the VM is broken on this host.
    Broken,
    /// The host has a fault that may affect any VM.
    Unreliable,
    Sound,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct NetworkFaults<'a> {
    /// The broken networks of each host, by their own names or those of their devices.
    broken: BTreeSet<(HostId, &'a str)>,
    unreliable: BTreeSet<HostId>,
}

impl<'a> NetworkFaults<'a> {
    pub fn new(map: &'a ClusterMap) -> Self {
        let mut faults = Self::default();
        for alarm in map.alarms.iter().flat_map(|registry| registry.active()) {
            let (code, subject) = alarm.key();
            let is_of_host = code.is_network_fault() && subject.object_type == ObjectType::Host;
            if is_of_host || code == Code::LinkFlapping {
                faults.unreliable.extend(subject.hosts());
            } else if matches!(code, Code::NetworkUnreachable | Code::MtuMismatch) {
                faults.broken.extend(subject.hosts().zip(subject.link_name()));
            }
        }
        faults
    }

    /// Returns a function that ranks each host for this VM.
    pub fn ranking(&self, map: &'a ClusterMap, vm: &Vm) -> impl Fn(HostId) -> NetworkRank {
        let interfaces = vm.spec.interfaces.iter().filter(|_| !self.broken.is_empty());
        let networks = interfaces.filter_map(|interface| map.networks.get(&interface.network));
        let names =
            Vec::from_iter(networks.flat_map(|it| [&it.name, it.uplink.as_ref().unwrap_or(&it.bridge)]));
        move |host| match names.iter().any(|name| self.broken.contains(&(host, name.as_str()))) {
            true => NetworkRank::Broken,
            false if self.unreliable.contains(&host) => NetworkRank::Unreliable,
            false => NetworkRank::Sound,
        }
    }
}
