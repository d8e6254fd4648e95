//! Seeded runs in which a VM gets new processes while the old ones keep running. See `seeds.rs` for how to
//! reproduce a failing seed.

use crate::common::{assert_happened, seeds};
use holdfast_sim::run::drive;
use holdfast_sim::{FaultKind, Options, World};
use holdfast_types::{Duration, HostId};
use std::collections::BTreeSet;

/// Counters summed over several runs.
#[derive(Default)]
struct Totals {
    taken_over: u64,
    ended: u64,
    kept_out: u64,
    superseded: u64,
}

impl Totals {
    fn run(&mut self, all: std::ops::Range<u64>, hosts: u16, faults: &[FaultKind]) {
        for seed in seeds(all) {
            let faults = faults.iter().copied().chain([FaultKind::Vms]).collect();
            let summary = crate::common::run(&Options { seed, hosts, faults, ..Options::default() });
            self.taken_over += summary.vms_taken_over;
            self.ended += summary.vms_ended;
            self.kept_out += summary.kept_out;
            self.superseded += summary.superseded;
        }
    }
}

/// The first read or write of a VM's new process must fence its old process. Without any fence, half of these
/// seeds fail. If only writes set the fence, a third of the seeds fail.
#[test]
fn only_the_newer_process_of_a_vm_reads_and_writes() {
    let mut happened = Totals::default();
    happened.run(11_000..11_060, 3, &[FaultKind::Pause]);
    assert_happened("a machine was taken over", happened.taken_over, 100);
    assert_happened("a process ended", happened.ended, 30);
    assert_happened("somebody else's write was refused", happened.kept_out, 600);
    assert_happened("an earlier process had something under way", happened.superseded, 600);
}

#[test]
fn vms_are_taken_over_under_random_faults() {
    use FaultKind::{Control, Crash, Disconnect, Partition, Pause, Stop};
    let mut happened = Totals::default();
    happened.run(11_100..11_160, 3, &[Crash, Partition, Pause, Control, Disconnect, Stop]);
    happened.run(11_200..11_230, 5, &[Crash, Partition, Pause, Control, Disconnect]);
    assert_happened("a machine was taken over", happened.taken_over, 100);
    assert_happened("an earlier process had something under way", happened.superseded, 600);
}

/// An owner must not serve reads to a VM's new process until the fence against the old process is replicated.
/// The test isolates the owner just as a new process starts on its host. The next owner knows of no fence and
/// accepts the old process's pending writes. Any data already returned to the new process would then be
/// stale.
#[test]
fn nothing_is_read_for_a_new_process_before_every_later_owner_knows_of_it() {
    let mut superseded = 0;
    for seed in seeds(11_319..11_364) {
        let options = Options { seed, faults: BTreeSet::from([FaultKind::Vms]), ..Options::default() };
        let mut world = World::new(&options).expect("a cluster starts");

        let result = drive(&mut world, |world| {
            world.watch.requests_left = u64::MAX;
            world.watch.think_us = 20_000;
            let segment = world.disk_of_machine().expect("there is a machine");
            let owner = world.owner_of(segment);
            let others: Vec<HostId> = world.hosts.keys().copied().filter(|n| *n != owner).collect();

            // The old process runs on another host, which learns late that a new one has started on the owner's host.
            world.start_machine_on(others[0]);
            world.run_for(Duration::from_millis(400))?;

            world.delay_map_updates(others[0], Duration::from_millis(100));
            world.start_machine_on(owner);
            let version = world.map().version;
            let knows =
                |w: &World| w.hosts[&owner].process.as_ref().is_some_and(|p| p.map_version() >= version);
            world.run_until(Duration::from_secs(1), "the new process may begin", knows)?;

            // Isolate the owner until it is replaced. `finish` then checks the history for stale reads.
            others.iter().for_each(|n| world.cut(owner, *n));
            let replaced = |w: &World| w.owner_of(segment) != owner;
            world.run_until(Duration::from_secs(30), "another host takes over", replaced)?;
            world.run_for(Duration::from_secs(1))?;

            others.iter().for_each(|n| world.restore_path(owner, *n));
            world.finish()
        });

        if let Err(failure) = result {
            panic!("{}\nseed {seed}: {failure}", world.trace.lines().join("\n"));
        }
        superseded += world.watch.superseded;
    }

    assert_happened("the earlier process had something under way", superseded, 45);
}
