//! Checks the proof of docs/design/copies.md#locality in random pools: balancing and the moves to VMs never undo each other.

use crate::common::*;
use holdfast_cluster::*;
use holdfast_types::*;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

const POOL: &str = "default";
const HOSTS: u16 = 5;

/// The real usage of the disks. Each has a size in GiB, and a percentage that never moves.
struct Contents {
    disks: Vec<(u64, u64)>,
    written: Vec<u64>,
}

impl Contents {
    /// Returns the size and the used bytes of each disk.
    fn usage(&self, map: &ClusterMap) -> BTreeMap<DiskId, (u64, u64)> {
        let fixed = self.disks.iter().map(|(gib, percent)| (gib << 30, (gib << 30) / 100 * percent));
        let mut usage = BTreeMap::from_iter(map.disks.keys().copied().zip(fixed));
        for (info, bytes) in map.segments.values().zip(self.written.iter().cycle()) {
            info.members.iter().for_each(|copy| usage.entry(copy.disk).or_default().1 += bytes);
        }
        usage
    }

    fn report(&self, map: &mut ClusterMap, percent_errors: impl Iterator<Item = i64>) {
        for ((disk, (size, used)), error) in self.usage(map).into_iter().zip(percent_errors) {
            let free = size.saturating_sub(used.saturating_add_signed(size as i64 / 100 * error));
            apply(map, Command::Disk(DiskCommand::Free { disk, size, free })).expect("a report");
        }
    }

    /// Returns the fills of the disks from which some reports could make balancing take a copy.
    fn high_disks(&self, map: &ClusterMap) -> BTreeMap<DiskId, f64> {
        let fills = self.usage(map).into_iter().map(|(disk, (size, used))| (disk, used as f64 / size as f64));
        let mut fills = BTreeMap::from_iter(fills);
        let lowest = fills.values().copied().fold(f64::MAX, f64::min);
        fills.retain(|_, fill| *fill >= (lowest + 0.08).min(0.84));
        fills
    }
}

fn run_vm(map: &mut ClusterMap, host: HostId, copies: u8) {
    let vm = VmId(map.last_vm + 1);
    let name = format!("vm{}", map.last_vm);
    let disk = NewDisk { name: name.clone(), size: 8 << 30, copies, pool: POOL.into(), ..NewDisk::default() };
    let spec = VmSpec::sized(1, 128).into();
    let disks = vec![disk.into()];
    let wanted = DesiredState::Running;
    let new = NewVm { name, uuid: vm.0.into(), spec, disks, wanted, ..NewVm::default() };
    apply(map, Command::Vm(VmCommand::Create(new.into()))).expect("a VM");
    apply(map, Command::Vm(VmCommand::Start { vm, expect: None, host, now: UnixSeconds(1) }))
        .expect("a start");
}

#[test]
fn copies_follow_a_vm_although_balancing_has_left_a_new_disk_emptier() {
    let mut map = cluster(HOSTS, 2, 100);
    let mut contents = Contents { disks: vec![(200, 0); 5], written: vec![SEGMENT_BYTES] };
    contents.report(&mut map, std::iter::repeat(0));
    run_vm(&mut map, HostId(2), 2);
    add_disk(&mut map, 1, 1);
    contents.disks.push((200, 0));
    activate(&mut map);
    let local = |map: &ClusterMap| map.local_data_percent(&map.vms[&VmId(1)]);
    assert!(local(&map) < Some(100));
    for turn in 0..60 {
        contents.report(&mut map, std::iter::repeat(0));
        play_round(&mut map, turn);
    }
    assert_eq!(local(&map), Some(100));
    assert_eq!(play_round(&mut map, 0), []);
}

/// Plans and finishes one round of moves, and returns them.
fn play_round(map: &mut ClusterMap, turn: u64) -> Vec<Replacement> {
    let slots = &mut Slots::default();
    let mut moves = start_balancing(map, POOL, turn, slots);
    if moves.is_empty() {
        let vms = Vec::from_iter(map.vms.values().map(|vm| &**vm));
        moves = start_localizing(map, POOL, &vms, turn, slots);
    }
    moves.iter().for_each(|planned| assert_eq!(propose(map, planned.command.clone()), DONE));
    finish_moves(map);
    free_tombstones(map);
    moves
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    /// `users` has the host of each VM. Each of `disks` has a size in GiB, and a percentage by which its fixed content
    /// exceeds `level`. `errors` distorts the reports, in percent. A high disk is one from which balancing might take a
    /// copy.
    #[test]
    fn copies_follow_their_vms_without_work_for_balancing_and_all_moves_end(
        copies in 1..=3u8,
        users in prop::collection::vec(1..=HOSTS, 1..4),
        disks in prop::collection::vec((60..150u64, prop_oneof![6 => 0..3u64, 1 => 0..15u64]), 7),
        level in prop_oneof![Just(5), 70..80u64],
        written in prop::collection::vec(prop_oneof![1 => Just(0), 4 => Just(SEGMENT_BYTES), 1 => 0..SEGMENT_BYTES], 11),
        errors in prop::collection::vec(-1..=1i64, 9),
    ) {
        let mut map = cluster(HOSTS, copies, 4);
        (1..=2).for_each(|host| add_disk(&mut map, host, 1));
        let disks = disks.into_iter().map(|(gib, percent)| (gib, level + percent)).collect();
        let contents = Contents { disks, written };
        contents.report(&mut map, std::iter::repeat(0));
        users.into_iter().for_each(|host| run_vm(&mut map, HostId(host), copies));
        activate(&mut map);

        let mut last_move = 0;
        for turn in 0.. {
            prop_assert!(turn < 200, "copies keep moving");
            // The pool must rest under each pattern of errors.
            if turn > last_move + errors.len() {
                break;
            }

            contents.report(&mut map, errors.iter().copied().cycle().skip(turn));
            let before = contents.high_disks(&map);
            let moves = play_round(&mut map, turn as u64);
            if !moves.is_empty() {
                last_move = turn;
            }

            let after = contents.high_disks(&map);
            for Replacement { segment, to, .. } in moves.iter().filter(|it| it.reason == ReplacementReason::Locality) {
                let vm = map.vm_with_disk(segment.segment.volume).expect("only the disks of VMs follow");
                let hosts = BTreeSet::from_iter(map.segments[&segment.segment].active.set.iter().map(|copy| copy.host));
                prop_assert!(hosts.len() == usize::from(copies) && vm.hosts().all(|host| hosts.contains(&host)));
                prop_assert!(!after.contains_key(&to.disk), "balancing may take the copy away again");
                prop_assert!(after.iter().all(|(disk, fill)| before.get(disk) >= Some(fill)), "a disk has become high");
            }
        }
    }
}
