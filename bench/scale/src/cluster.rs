//! A cluster that exists only as its map. The real leader decides, and its commands take effect at once.

use crate::cpu_time;
use holdfast_cluster::{
    ClusterMap, Command, CopyCommand, DesiredState, DiskCommand, HostCapabilities, HostCommand, Interface,
    Network, NetworkCommand, NewDisk, NewHost, NewVm, PlacementCommand, ReplacementReason, Rule, RuleKind,
    SingleCommand, UnixSeconds, VmCommand, VmExit, VmExitKind, VmSpec, apply,
};
use holdfast_director::{ACTIVATION_TIMEOUT, Decision, HostObservation, Leader, LeaderTimeouts};
use holdfast_liveness::Liveness;
use holdfast_types::{
    ClusterId, DiskId, GrantReason, HostId, KeyHash, LogPosition, SegmentCommand, SegmentInfo, Time,
};
use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

pub const VOLUMES_PER_VM: usize = 4;
const VOLUME_BYTES: u64 = 40 << 30;
const VM_MEMORY_MIB: u32 = 4096;
const DISKS_PER_HOST: u16 = 4;
const DISK_BYTES: u64 = 8 << 40;
const POOL: &str = "default";
const NETWORK: &str = "lan";
const BRIDGE: &str = "br0";
/// The wall clock at the start, in Unix seconds.
const EPOCH: u64 = 1_800_000_000;

/// Returns three placement rules for every 25 VMs. They keep three VMs apart, two together, and five on one half of the
/// hosts.
fn rules(hosts: u16, vms: usize) -> impl Iterator<Item = PlacementCommand> {
    (0..vms / 25).flat_map(move |block| {
        let half = (1..=hosts).filter(|host| usize::from(*host) % 2 == block % 2).map(HostId).collect();
        [(RuleKind::Apart, 0..3), (RuleKind::Together, 3..5), (RuleKind::OnlyOn(half), 5..10)].map(
            |(kind, members)| {
                let name = format!("rule-{block}-{}", members.start);
                let vms = members.map(|n| new_vm(25 * block + n).uuid).collect();
                PlacementCommand::AddRule { name, rule: Rule { kind, vms, ..Rule::default() }.into() }
            },
        )
    })
}

/// A cluster map, and the leader that keeps it healthy.
#[derive(Clone)]
pub struct Cluster {
    pub map: Arc<ClusterMap>,
    leader: Leader,
    /// The host that sends no heartbeats.
    dead: Option<HostId>,
    /// Time since the start. Each step advances it by the step's CPU time, or by a second if the leader is idle.
    pub now: Duration,
}

impl Cluster {
    /// Returns a healthy cluster in which all VMs run. With `racks`, it spreads over that many failure domains.
    pub fn new(hosts: u16, vms: usize, racks: Option<NonZeroU16>) -> Self {
        let mut map = ClusterMap::default();
        let mut change = |command| drop(apply(&mut map, command).expect("the command is valid"));
        let host =
            |n: u16| NewHost { name: format!("host{n}"), address: address(n), key: KeyHash([n as u8; 32]) };

        change(Command::Bootstrap { cluster: ClusterId(1), name: "scale".into(), first: host(1) });
        change(Command::RaiseFormat { to: holdfast_cluster::Format::KNOWN });
        for n in 2..=hosts {
            change(Command::Host(HostCommand::Add(host(n))));
        }

        let network = Network { name: NETWORK.into(), bridge: BRIDGE.into(), ..Network::default() };
        change(Command::Network(NetworkCommand::Create(network.into())));
        let networks = vec![map.networks[NETWORK].id];

        // Borrow the map again, because reading the network's ID ended the first borrow.
        let mut change = |command| drop(apply(&mut map, command).expect("the command is valid"));
        // The VMs use about two thirds of the memory.
        let memory_mib = vms.div_ceil(hosts.into()) as u32 * VM_MEMORY_MIB * 5 / 3;
        let capabilities =
            HostCapabilities { cpus: 64, memory_mib, qemu: "7.2".into(), networks, ..Default::default() };
        for host in (1..=hosts).map(HostId) {
            change(Command::Host(HostCommand::Started { host, boot_nonce: 1, address: address(host.0) }));
            change(Command::Host(HostCommand::SetCapabilities { host, facts: capabilities.clone().into() }));

            for n in 0..DISKS_PER_HOST {
                // Spread the disk IDs over the whole range, so that they are unique and as long as real ones.
                let disk = DiskId(u128::MAX / 1000 * u128::from(host.0) + u128::from(n));
                let path = format!("/dev/nvme{n}n1");
                change(Command::Disk(DiskCommand::Add {
                    disk,
                    host,
                    size: DISK_BYTES,
                    path,
                    pool: POOL.into(),
                    boot_nonce: 1,
                }));
            }
        }

        if let Some(racks) = racks {
            map.hosts
                .values_mut()
                .for_each(|host| host.failure_domain = Some(format!("rack{}", host.id.0 % racks)));
            map.spreads_over_domains = true;
        }

        let mut change = |command| drop(apply(&mut map, command).expect("the command is valid"));
        (0..vms).for_each(|n| change(Command::Vm(VmCommand::Create(new_vm(n).into()))));
        rules(hosts, vms).for_each(|command| change(Command::Placement(command)));
        change(Command::Placement(PlacementCommand::SetAutomatic { on: true }));

        let timeouts = LeaderTimeouts {
            stuck_after: ACTIVATION_TIMEOUT,
            replace_after: holdfast_types::Duration::from_secs(600),
            // Let every decision plan a round of balancing.
            balance_pause: Some(holdfast_types::Duration::ZERO),
            evacuate_after: None,
            localize_after: Some(holdfast_types::Duration::ZERO),
        };

        let mut cluster =
            Self { map: Arc::new(map), leader: Leader::new(timeouts), dead: None, now: Duration::ZERO };
        cluster.activate_grants();
        while !cluster.all_vms_run() {
            cluster.step();
        }
        cluster
    }

    pub fn clock(&self) -> UnixSeconds {
        UnixSeconds(EPOCH + self.now.as_secs())
    }

    /// Returns the leader's next decision, without applying it.
    pub fn decide(&mut self) -> Decision {
        let seen: BTreeMap<_, _> = (self.map.hosts.values())
            .map(|host| {
                let liveness = if self.dead == Some(host.id) { Liveness::Dead } else { Liveness::Alive };
                (host.id, HostObservation::new(liveness, host.incarnation))
            })
            .collect();
        let now = Time(self.now.as_nanos() as u64);
        self.leader.observe_map(now, &self.map);
        self.leader.decide(now, self.clock(), &self.map, &seen)
    }

    /// Applies the next decision and activates its grants. Returns the time that the decision took.
    pub fn step(&mut self) -> Duration {
        let (decision, deciding) = cpu_time(|| self.decide());
        let ((), applying) = cpu_time(|| {
            // Skip migrations and moves of a copy to its VM's host, because no daemon exists here to finish them.
            let moved = decision.mover.as_ref().map(|(command, _)| command);
            let follows = decision.replacements.iter().filter(|it| it.reason == ReplacementReason::Locality);
            let skipped = Vec::from_iter(follows.map(|it| &it.command).chain(moved));
            self.commit(decision.commands.iter().filter(|command| !skipped.contains(command)).cloned());
            self.activate_grants();
        });
        let is_idle =
            decision.commands.iter().all(|it| matches!(it, SingleCommand::Copy(CopyCommand::Balance { .. })));
        self.now += if is_idle { Duration::from_secs(1) } else { deciding + applying };
        deciding
    }

    /// Applies commands to a copy of the map, as the Raft state machine does while readers still hold the old map.
    pub fn commit(&mut self, commands: impl IntoIterator<Item = SingleCommand>) {
        let _published = self.map.clone();
        for command in commands {
            apply(Arc::make_mut(&mut self.map), command).expect("the command is valid");
        }
    }

    fn activate_grants(&mut self) {
        let granted = self.map.unsettled_segments().filter(|info| info.active.epoch != info.granted.epoch);
        let activate = |info: &Arc<SegmentInfo>| {
            let segment = info.key;
            let epoch = info.granted.epoch;
            let tail = LogPosition::new(epoch, info.active.tail.lsn.next());
            SingleCommand::Segment(SegmentCommand::Activated { segment, epoch, tail })
        };
        self.commit(granted.map(activate).collect::<Vec<_>>());
    }

    /// Returns true if every VM has a process on a live host.
    pub fn all_vms_run(&self) -> bool {
        self.map.vms.values().all(|vm| vm.run.is_some_and(|run| Some(run.host) != self.dead))
    }

    /// Returns true if every segment is granted to a daemon that still runs.
    pub fn all_segments_are_served(&self) -> bool {
        let mut owners = self.map.segments.count_by_owner().keys();
        owners.all(|(host, run)| Some(*host) != self.dead && self.map.hosts[host].incarnation == *run)
    }

    /// Reports all disks as half full, and adds an empty one.
    pub fn add_empty_disk(&mut self) {
        let size = DISK_BYTES;
        let free = DISK_BYTES / 2;
        self.commit(
            self.map
                .clone()
                .disks
                .keys()
                .map(|&disk| SingleCommand::Disk(DiskCommand::Free { disk, size, free })),
        );
        let disk = DiskId(1);
        let host = HostId(1);
        let path = "/dev/new".into();
        let pool = POOL.into();
        self.commit([SingleCommand::Disk(DiskCommand::Add { disk, host, size, path, pool, boot_nonce: 1 })]);
    }

    /// Stops the heartbeats of a host.
    pub fn kill(&mut self, host: HostId) {
        self.dead = Some(host);
    }

    /// Drops the dead host's copies from their in-sync sets, as the owners do when they write.
    pub fn drop_dead_copies(&mut self) {
        let drop = |info: &Arc<SegmentInfo>| {
            SingleCommand::Segment(SegmentCommand::Grant {
                segment: info.key,
                expect: info.granted.epoch,
                owner: info.granted.owner,
                owner_incarnation: info.granted.owner_incarnation,
                set: info.active.set.iter().filter(|copy| Some(copy.host) != self.dead).copied().collect(),
                reason: GrantReason::Drop,
            })
        };
        let drops: Vec<_> =
            self.dead.iter().flat_map(|host| self.map.segments.on_host(*host)).map(drop).collect();
        self.commit(drops);
        self.activate_grants();
    }

    /// Restarts all daemons, which then report that their VMs are gone.
    pub fn cut_power(&mut self) {
        let map = self.map.clone();
        let at = self.clock();
        let started = |host: &HostId| {
            SingleCommand::Host(HostCommand::Started { host: *host, boot_nonce: 2, address: address(host.0) })
        };
        self.commit(map.hosts.keys().map(started));
        self.commit(map.vms.values().filter_map(|vm| {
            let run = vm.run?;
            let ended = VmExit { ending: VmExitKind::Crashed, host: run.host, at, ..VmExit::default() };
            Some(SingleCommand::Vm(VmCommand::Ended { vm: vm.id, process: run.process, ended: ended.into() }))
        }));
    }
}

fn address(host: u16) -> String {
    format!("192.0.2.{host}:7400")
}

pub fn new_vm(number: usize) -> NewVm {
    let name = format!("machine-{number}");
    let disk = |n| NewDisk {
        name: format!("{name}-{n}"),
        size: VOLUME_BYTES,
        copies: 3,
        pool: POOL.into(),
        ..Default::default()
    };
    let [.., high, low] = number.to_be_bytes();
    let interface =
        Interface { mac: [0x52, 0, 0, 0, high, low], network: NETWORK.into(), ..Default::default() };
    let interfaces = vec![interface.into()];
    NewVm {
        uuid: number as u128 + 1,
        spec: VmSpec { interfaces, ..VmSpec::sized(2, VM_MEMORY_MIB) }.into(),
        disks: (0..VOLUMES_PER_VM).map(|n| disk(n).into()).collect(),
        wanted: DesiredState::Running,
        name,
        ..NewVm::default()
    }
}
