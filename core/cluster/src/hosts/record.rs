//! The record of a host, and the queries about hosts.

use crate::{ClusterMap, DiskState, NewHost, Volume};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{string::String, vec::Vec};
use holdfast_alarm::{GuardSummary, WitnessReport};
use holdfast_types::{Growing, HostId, KeyHash, ProcessIncarnation, UnixSeconds, write_quorum};
use serde::{Deserialize, Serialize};

/// Number of unexpected reboots within [`QUARANTINE_SECONDS`] that make a host the last choice for VMs.
pub const QUARANTINE_RESETS: usize = 3;
pub const QUARANTINE_SECONDS: u64 = 30 * 60;

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Host {
    pub id: HostId,
    /// The host's name, unique in the cluster.
    pub name: String,
    /// The host's IP address. Never used to identify the host.
    pub address: String,
    /// The current daemon incarnation. Zero before the first start.
    pub incarnation: ProcessIncarnation,
    pub state: HostState,
    /// Random value that the daemon chose at startup. It identifies a retried `HostCommand::Started` command.
    pub boot_nonce: u64,
    /// The highest incarnation assigned so far to the daemon or its gateway.
    pub highest_incarnation: u64,
    /// Hash of the host's key. A certificate for this host with any other key is rejected.
    pub key: KeyHash,
    pub service: crate::HostService,
    /// Number of times that the host has stopped being responsive. It tells two outages apart.
    pub outages: u64,
    /// The rack or room with which the host may fail. Hosts without one count as one domain.
    pub failure_domain: Option<String>,
    /// The time when the host entered maintenance mode, in which it should run no VMs.
    pub maintenance_since: Option<UnixSeconds>,
    /// The host's capabilities for running VMs. `None` until the daemon has first reported them.
    pub capabilities: Option<Growing<HostCapabilities>>,
    /// The last summary of the host's guard. `None` if the guard has never run.
    pub guard: Option<Growing<GuardSummary>>,
    /// The host's last report as a witness of other hosts.
    pub witness: Growing<WitnessReport>,
    /// True if the host was expelled. It never becomes responsive again, and only its copies keep it in the map.
    pub is_expelled: bool,
    /// The longer leases that the host may still hold. `None` if its leases are no longer than the map allows.
    pub former_leases: Option<crate::FormerLeases>,
    /// True from an operator's confirmation that the host is off until the host responds again.
    pub is_confirmed_off: bool,
    /// The resets that no longer count, because an operator has ended the quarantine.
    pub forgiven_resets: Vec<UnixSeconds>,
    /// True if the host only votes. It has no disks, and gets no VMs or other work.
    pub is_tie_breaker: bool,
    /// Number of unplanned outages since the host last stayed up for a long time.
    pub recent_failures: u32,
    /// Number of migrations to this host that have failed in a row.
    pub failed_arrivals: u32,
    /// True from `holdfast host lost` until the host responds again. Unlike [`ClusterMap::is_lost`], it is the operator's word.
    pub is_declared_lost: bool,
}

impl Host {
    /// Returns the record of a host that has never started.
    pub fn new(id: HostId, NewHost { name, address, key }: NewHost) -> Self {
        Self {
            id,
            name,
            address,
            key,
            incarnation: ProcessIncarnation(0),
            state: HostState::Down,
            boot_nonce: 0,
            highest_incarnation: 0,
            service: Default::default(),
            outages: 0,
            recent_failures: 0,
            failed_arrivals: 0,
            is_declared_lost: false,
            failure_domain: None,
            maintenance_since: None,
            is_expelled: false,
            former_leases: None,
            is_confirmed_off: false,
            forgiven_resets: Vec::new(),
            is_tie_breaker: false,
            capabilities: None,
            guard: None,
            witness: Growing::default(),
        }
    }
}

/// The state of a host according to the control plane.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HostState {
    /// The host responds.
    Up,
    /// The host does not respond, does not serve, or has never started.
    Down,
    /// The host responds but is shutting down. It hands over its segments and receives no new ones.
    Stopping,
    /// The host was shut down on request.
    Stopped,
}

impl HostState {
    /// Returns true if the control plane considers the host responsive.
    pub fn is_responsive(self) -> bool {
        match self {
            HostState::Up | HostState::Stopping => true,
            HostState::Down | HostState::Stopped => false,
        }
    }
}

/// A host's self-reported resources and features for running VMs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostCapabilities {
    pub cpus: u32,
    pub memory_mib: u32,
    /// The installed QEMU version, which is `unknown` if QEMU does not start. Empty without QEMU.
    pub qemu: String,
    /// True if KVM is available. Otherwise QEMU emulates the CPU.
    pub kvm: bool,
    /// The reason why the host cannot run VMs. Empty if it can.
    pub lacks: String,
    /// The times of the host's unexpected reboots within the last [`QUARANTINE_SECONDS`].
    pub resets: Vec<UnixSeconds>,
    pub cpu: crate::HostCpu,
    /// False in a demo, where emulation is no fault.
    pub expects_kvm: bool,
    /// The IDs of the networks that guests can connect to on this host.
    pub networks: Vec<u64>,
    /// The reason why each other network is unavailable, by its ID.
    pub network_errors: BTreeMap<u64, String>,
    /// True if UEFI firmware for guests is installed.
    pub uefi: bool,
    /// The host's addresses, such as `192.0.2.1/24`. Guests on the built-in network cannot reach their subnets.
    pub addresses: Vec<String>,
    /// True if the TPM emulator is installed.
    pub tpm: bool,
    /// The highest [`crate::Network::last_change`] that `networks` and `network_errors` take into account.
    pub last_network_change: u64,
}

impl ClusterMap {
    /// Returns the capabilities of a host, or `None` if it has not reported them or is a tie-breaker.
    pub fn capabilities(&self, host: HostId) -> Option<&Growing<HostCapabilities>> {
        self.hosts.get(&host).filter(|host| !host.is_tie_breaker)?.capabilities.as_ref()
    }

    /// Returns the hosts that have reported their capabilities, without tie-breakers.
    pub fn all_capabilities(&self) -> impl Iterator<Item = (&HostId, &Growing<HostCapabilities>)> {
        let working = self.hosts.iter().filter(|(_, host)| !host.is_tie_breaker);
        working.filter_map(|(id, host)| Some((id, host.capabilities.as_ref()?)))
    }

    pub fn guard(&self, host: HostId) -> Option<&Growing<GuardSummary>> {
        self.hosts.get(&host)?.guard.as_ref()
    }

    /// Returns the last summary of each guard that has ever run.
    pub fn guards(&self) -> impl Iterator<Item = (&HostId, &Growing<GuardSummary>)> {
        self.hosts.iter().filter_map(|(id, host)| Some((id, host.guard.as_ref()?)))
    }

    /// Returns true if the host exists, and the control plane considers it responsive.
    pub fn is_responsive(&self, host: HostId) -> bool {
        self.hosts.get(&host).is_some_and(|host| host.state.is_responsive())
    }

    /// Returns true if a gateway incarnation is no longer valid, because its host was declared down or has a
    /// later incarnation.
    pub fn is_gateway_dead(&self, gateway: holdfast_types::GatewayId) -> bool {
        self.hosts.get(&gateway.host).is_none_or(|host| gateway.incarnation.0 < host.highest_incarnation)
    }

    pub fn maintenance_since(&self, host: HostId) -> Option<UnixSeconds> {
        self.hosts.get(&host)?.maintenance_since
    }

    pub fn is_in_maintenance(&self, host: HostId) -> bool {
        self.maintenance_since(host).is_some()
    }

    /// Returns the hosts that are in maintenance mode.
    pub fn in_maintenance(&self) -> impl Iterator<Item = HostId> {
        self.hosts.values().filter(|host| host.maintenance_since.is_some()).map(|host| host.id)
    }

    pub fn host_named(&self, name: &str) -> Option<&Host> {
        self.hosts.values().find(|n| n.name == name)
    }

    /// Returns true if the host is not running and all its disks have failed, as after `holdfast host lost`.
    pub fn is_lost(&self, host: HostId) -> bool {
        self.hosts.get(&host).is_some_and(|n| !n.state.is_responsive())
            && self.disks_of(host).next().is_some()
            && self.disks_of(host).all(crate::Disk::is_lost)
    }

    /// Returns a volume whose copies cannot leave `host`, because too few other hosts may hold copies in its pool.
    pub fn volume_needing_host(&self, host: HostId) -> Option<&Volume> {
        let usable = self.disks.values().filter(|disk| disk.host != host && disk.state != DiskState::Failed);
        let mut others: BTreeMap<&str, BTreeSet<HostId>> = BTreeMap::new();
        for disk in usable {
            others.entry(&disk.pool).or_default().insert(disk.host);
        }

        let mut places = BTreeMap::new();
        self.volumes.values().find(|volume| {
            let pool = volume.pool.as_str();
            let copies = usize::from(volume.copies);
            let hosts = others.get(pool).into_iter().flatten().copied();
            let count = || self.spread(pool).without(host).places(copies, hosts);
            *places.entry((pool, copies)).or_insert_with(count) < copies
                && self.segments.hosts_of_volume(volume.id).any(|holder| holder == host)
        })
    }

    /// Returns a host's name for messages, or its ID if it has left the cluster.
    pub fn host_name(&self, host: HostId) -> String {
        holdfast_alarm::host_label(host, self.hosts.get(&host).map(|host| host.name.as_str()))
    }

    /// Returns the names of several hosts for messages, separated by commas.
    pub fn host_names(&self, hosts: impl IntoIterator<Item = HostId>) -> String {
        Vec::from_iter(hosts.into_iter().map(|host| self.host_name(host))).join(", ")
    }

    /// Returns the reason why a running host is the last choice for VMs after repeated resets.
    pub fn quarantine_reason(&self, host: HostId) -> Option<String> {
        let host = self.hosts.get(&host).filter(|n| n.state.is_responsive() && !n.is_tie_breaker)?;
        let resets =
            host.capabilities.as_ref()?.resets.iter().filter(|at| !host.forgiven_resets.contains(at)).count();
        (resets >= QUARANTINE_RESETS)
            .then(|| alloc::format!("it was reset {resets} times within {} minutes", QUARANTINE_SECONDS / 60))
    }

    /// Returns true if this ID belonged to a removed host. The ID never becomes valid again.
    pub fn was_removed(&self, host: HostId) -> bool {
        (1..self.next_host).contains(&host.0) && !self.hosts.contains_key(&host)
    }

    pub fn is_expelled(&self, host: HostId) -> bool {
        self.hosts.get(&host).is_some_and(|host| host.is_expelled)
    }

    /// Returns true if the host was expelled or removed. Other hosts send nothing to such a host, and ignore its messages.
    pub fn is_former_member(&self, host: HostId) -> bool {
        self.is_expelled(host) || self.was_removed(host)
    }

    /// Returns the hosts that are not expelled.
    pub fn members(&self) -> impl Iterator<Item = &Host> + Clone {
        self.hosts.values().filter(|host| !host.is_expelled)
    }

    /// Returns the number of segments that each host owns.
    pub fn owned_by_host(&self) -> BTreeMap<HostId, u64> {
        let mut owned = BTreeMap::new();
        for ((host, _), count) in self.segments.count_by_owner() {
            *owned.entry(*host).or_default() += count;
        }
        owned
    }

    /// Returns true if some segment would lose its write quorum without `host`, but has another reachable
    /// in-sync copy. Dropping the host from the in-sync set lets such a segment continue.
    pub fn is_needed(&self, host: HostId) -> bool {
        self.segments.on_host(host).any(|segment| {
            let set = &segment.active.set;
            let mine = set.iter().any(|r| r.host == host);
            let others = set.iter().filter(|r| r.host != host && self.reachable(r)).count();
            mine && others > 0 && others < write_quorum(set.len())
        })
    }
}
