//! Says how much of a VM's data is on its host, and starts the moves that bring the rest there (docs/design/copies.md#locality).
//!
//! Only a VM's own disks follow it. The origin of a clone may serve VMs on many hosts, which would fight over its copies.

use crate::pools::balance::{
    MAX_SEARCHED_SEGMENTS, may_balance, movable, rotated, start_move, start_moves, usages,
};
use crate::pools::candidates::candidates;
use crate::volumes::space::Room;
use crate::{ClusterMap, Replacement, ReplacementReason, Slots, Vm, Volume};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use holdfast_placement::{Candidate, DiskUsage, Goal, Shares, localize, mix};
use holdfast_types::{DiskId, HostId, SnapshotId, VolumeId};

/// Weight of a reported extent. Each segment adds a weight of 1, so that a VM with too little data to report still gets a
/// result.
const EXTENT_WEIGHT: u64 = 1 << 20;
/// Number of a volume's remote segments that one plan considers, so that a few large VMs do not hide all others.
const MAX_SEARCHED_PER_VOLUME: usize = 16;

impl Vm {
    /// Returns the host that should have the VM's data: where it runs, last ran, or is expected to start.
    pub(crate) fn data_host(&self) -> Option<HostId> {
        self.run.map(|run| run.host).or(self.ended.as_ref().map(|ended| ended.host)).or(self.first_host)
    }
}

impl ClusterMap {
    /// Returns the percentage of a running VM's data that has an in-sync copy on its host. It is an estimate from the
    /// reported sizes, which include the blocks of snapshots. The origins of clones count in full.
    pub fn local_data_percent(&self, vm: &Vm) -> Option<u8> {
        let host = vm.run?.host;
        let mut local = 0;
        let mut all = 0;
        let layers =
            |volume| core::iter::successors(Some(SnapshotId::live(volume)), |state| self.origin_at(*state));
        let states = vm.spec.disks.iter().flat_map(|disk| layers(disk.volume));
        for volume in states.filter_map(|state| self.volumes.get(&state.volume)) {
            let mut sizes = volume.space.extents.iter().peekable();
            for (index, is_local) in (0..).zip(self.segments.in_sync_on(volume.id, host)) {
                let extents = sizes.next_if(|(at, _)| **at == index).map_or(0, |(_, extents)| *extents);
                let weight = u128::from(1 + u64::from(extents) * EXTENT_WEIGHT);
                all += weight;
                local += if is_local { weight } else { 0 };
            }
        }
        Some((100 * local + all / 2).checked_div(all)? as u8)
    }

    /// Returns the [`Vm::data_host`] of each disk of a VM.
    pub(crate) fn data_hosts(&self) -> BTreeMap<VolumeId, HostId> {
        self.real_vms().flat_map(|vm| disks_with_host(vm)).collect()
    }
}

fn disks_with_host(vm: &Vm) -> impl Iterator<Item = (VolumeId, HostId)> {
    vm.spec.disks.iter().filter_map(|disk| Some((disk.volume, vm.data_host()?)))
}

/// Returns the commands for one round of moves to the hosts of `vms`, unless the pool must wait. The disks must have
/// reported the effects of all earlier moves. `turn` selects the segments that are tried first.
///
/// If no copy can follow its VM, the round evens out the disks instead, with one move for each waiting host.
///
/// `slots` limits the resyncs that run at once. `mix` derives from `turn` the position at which a search starts.
pub fn start_localizing(
    map: &ClusterMap,
    pool: &str,
    vms: &[&Vm],
    turn: u64,
    slots: &mut Slots,
) -> Vec<Replacement> {
    let in_pool = |id| map.volumes.get(&id).filter(|volume: &&Volume| volume.pool == pool);
    let hosts = BTreeSet::from_iter(map.disks_to_balance(pool).map(|disk| disk.host));
    let vm_disks = rotated(vms, mix(0, turn))
        .flat_map(|vm| disks_with_host(vm))
        .filter(|(_, host)| hosts.contains(host));

    // Search a limited number of the segments that have no in-sync copy on the host of their VM.
    let segments = vm_disks.filter_map(|(id, host)| Some((in_pool(id)?, host))).flat_map(|(volume, host)| {
        let all = map.segments.of_volume(volume.id).iter().zip(map.segments.in_sync_on(volume.id, host));
        let remote = Vec::from_iter(all.filter_map(|(info, is_local)| (!is_local).then_some(info)));
        let sample = rotated(&remote, mix(volume.id.0, turn)).take(MAX_SEARCHED_PER_VOLUME);
        Vec::from_iter(sample.map(|info| (volume, *info, host)))
    });

    let candidate_segments: Vec<_> = (segments.take(MAX_SEARCHED_SEGMENTS))
        .filter(|(_, info, _)| may_balance(map, info))
        .map(|(volume, info, host)| movable(map, volume, info, Some(host)))
        .collect();
    if candidate_segments.is_empty() || map.is_balancing_paused(pool) || map.move_obstacle(pool).is_some() {
        return Vec::new();
    }

    let room = Room::new(map);
    let candidates = candidates(map, pool);
    let spread = map.spread(pool);

    // A saturated failure domain may stay fuller or emptier than the others, so its disks are compared only with each other.
    let mut disks = usages(map, pool, |d| if map.is_good_target(d) { room.on(d.id) } else { 0 });
    disks.sort_by_key(|disk| disk.saturated_domain);
    let mut moves = Vec::new();
    for group in disks.chunk_by_mut(|a, b| a.saturated_domain == b.saturated_domain) {
        close_crowded_disks(group, &candidates);
        moves.extend(localize(group, &candidate_segments, &spread));
    }
    if moves.is_empty() {
        let waiting = BTreeSet::from_iter(candidate_segments.iter().map(|segment| segment.user));
        return start_moves(map, pool, turn, Goal::Locality, waiting.len(), slots);
    }

    moves.retain(|planned| slots.take(map, &map.segments[&planned.segment.segment], planned.to).is_ok());
    moves.into_iter().map(|planned| start_move(map, planned, ReplacementReason::Locality)).collect()
}

/// Takes the room from the disks that are too far above their share of the group's copies.
fn close_crowded_disks(group: &mut [DiskUsage], candidates: &[Candidate]) {
    let ids = BTreeSet::from_iter(group.iter().map(|disk| disk.replica.disk));
    let members = || candidates.iter().filter(|d| ids.contains(&d.replica.disk));
    let shares = Shares::new(members());
    let open: BTreeSet<DiskId> =
        members().filter(|d| shares.allow_another_copy(d)).map(|d| d.replica.disk).collect();
    group.iter_mut().filter(|disk| !open.contains(&disk.replica.disk)).for_each(|disk| disk.room = 0);
}
