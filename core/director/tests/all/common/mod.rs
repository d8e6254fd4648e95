//! Test fixtures: a healthy cluster map, and helpers that apply the leader's decisions.
#![allow(dead_code, unused_imports, reason = "each test file uses its part")]

#[path = "../../../../cluster/tests/all/common/mod.rs"]
mod clusters;

pub use clusters::{
    activate, add_disk, cluster, disk_of, finish_moves, free_tombstones, new_host, set_size, set_used,
};
use holdfast_cluster::*;
use holdfast_director::{
    ACTIVATION_TIMEOUT, BALANCE_PAUSE, Decision, DecisionOutcome, HostObservation, LeaderTimeouts,
};
use holdfast_liveness::Liveness;
use holdfast_types::{Duration, HostId, Time};
use std::collections::BTreeMap;

pub const TERMS: LeaderTimeouts = LeaderTimeouts {
    stuck_after: ACTIVATION_TIMEOUT,
    replace_after: Duration::from_secs(600),
    balance_pause: Some(BALANCE_PAUSE),
    evacuate_after: Some(Duration::from_secs(3600)),
    localize_after: None,
};

pub const CLOCK: UnixSeconds = UnixSeconds(1000);

pub fn at(seconds: u64) -> Time {
    Time(seconds * 1_000_000_000)
}

/// Returns observations in which every host is alive.
pub fn all_alive(map: &ClusterMap) -> BTreeMap<HostId, HostObservation> {
    let alive = |run| HostObservation::new(Liveness::Alive, run);
    map.hosts.values().map(|n| (n.id, alive(n.incarnation))).collect()
}

pub fn apply_decision(map: &mut ClusterMap, decision: &Decision) -> DecisionOutcome {
    let result = apply(map, Command::Batch(decision.commands.clone())).expect("a batch");
    decision.outcome(&result)
}

/// Gives every host 1300 MiB of memory for VMs, and creates VMs whose desired state is `Running`.
pub fn vms(map: &mut ClusterMap, names: &[&str], memory_mib: u32) {
    vms_with_copies(map, names, memory_mib, 1);
}

pub fn vms_with_copies(map: &mut ClusterMap, names: &[&str], memory_mib: u32, copies: u8) {
    let facts =
        HostCapabilities { cpus: 4, memory_mib: 2600, qemu: "7.2".into(), ..HostCapabilities::default() };
    for host in map.hosts.keys().copied().collect::<Vec<_>>() {
        must_apply(map, Command::Host(HostCommand::SetCapabilities { host, facts: facts.clone().into() }));
    }

    for name in names {
        let disk = NewDisk {
            name: (*name).into(),
            size: 1 << 20,
            copies,
            pool: "default".into(),
            ..NewDisk::default()
        };
        let spec = VmSpec::sized(1, memory_mib).into();
        let uuid = name.bytes().fold(0, |sum, byte| sum << 8 | u128::from(byte));
        let name = (*name).into();
        let disks = vec![disk.into()];
        let wanted = DesiredState::Running;

        must_apply(
            map,
            Command::Vm(VmCommand::Create(
                NewVm { name, uuid, spec, disks, wanted, ..NewVm::default() }.into(),
            )),
        );
    }
}

pub fn must_apply(map: &mut ClusterMap, command: Command) {
    apply(map, command).expect("it is allowed");
}

/// Returns the view of a host that receives heartbeats from the hosts in `heard`. The first `voters` hosts are the voters.
pub fn contact(voters: u16, heard: impl IntoIterator<Item = u16>) -> holdfast_director::ha::Contact {
    let heard = heard.into_iter().map(|host| (HostId(host), true)).collect();
    holdfast_director::ha::Contact { voter_sets: vec![(1..=voters).map(HostId).collect()], heard }
}
