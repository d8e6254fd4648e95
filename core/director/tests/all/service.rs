//! Tests the verdicts on hosts that answer but do not serve.

use crate::common::{CLOCK, TERMS, all_alive, apply_decision, at, cluster, must_apply, vms};
use holdfast_cluster::{ClusterMap, Command, HostCommand, HostFault, HostState, ServicePhase, VolumeCommand};
use holdfast_director::{HostObservation, Leader, Probes, ServiceMonitor};
use holdfast_types::{HostId, VolumeId};

const HOST: HostId = HostId(2);

/// Lets a leader decide at each of these seconds, with changed observations. Returns the state and fault of `HOST`.
fn judged(
    map: &mut ClusterMap,
    seconds: &[u64],
    change: impl Fn(HostId, u64, &mut HostObservation),
) -> (HostState, Option<HostFault>) {
    let mut leader = Leader::new(TERMS);
    for second in seconds {
        let mut seen = all_alive(map);
        seen.iter_mut().for_each(|(host, it)| change(*host, *second, it));
        let decision = leader.decide(at(*second), CLOCK, map, &seen);
        apply_decision(map, &decision);
    }
    (map.hosts[&HOST].state, map.hosts[&HOST].service.fault)
}

fn restart(map: &mut ClusterMap, host: HostId, boot_nonce: u64) {
    must_apply(map, Command::Host(HostCommand::Started { host, boot_nonce, address: "a".into() }));
}

#[test]
fn a_slow_thread_is_not_stuck_and_a_single_answer_does_not_free_a_stuck_one() {
    let rounds_with_fault = |answer_every: u32| {
        let mut monitor = ServiceMonitor::default();
        let probes = |round: u32| Probes {
            data_thread_answered: round.is_multiple_of(answer_every),

            ..Probes::PASSED
        };
        (0..200).filter(|round| monitor.record(probes(*round)).fault.is_some()).count()
    };
    assert_eq!([rounds_with_fault(18), rounds_with_fault(30)], [0, 180]);
}

#[test]
fn a_stuck_control_thread_fails_its_host_only_while_most_others_serve() {
    let mut map = cluster(3, 3, 3);
    let fault = Some(HostFault::ControlThreadStuck);
    assert_eq!(
        judged(&mut map, &[0], |host, _, it| it.service.fault = fault.filter(|_| host == HOST)),
        (HostState::Down, fault)
    );
    assert_eq!(judged(&mut map, &[0], |_, _, it| it.service.fault = fault), (HostState::Up, fault));
}

#[test]
fn a_map_that_stands_still_fails_its_host_and_one_that_lags_does_not() {
    let mut map = cluster(3, 3, 3);
    assert_eq!(
        judged(&mut map, &[0, 15, 30], |_, second, it| it.map_version = second / 15),
        (HostState::Up, None)
    );
    // The second leader has no timer yet.
    for seconds in [&[0, 20][..], &[21]] {
        let verdict =
            judged(&mut map, seconds, |host, _, it| it.map_version = if host == HOST { 1 } else { u64::MAX });
        assert_eq!(verdict, (HostState::Down, Some(HostFault::MapOutdated)));
    }
}

#[test]
fn a_leader_whose_proposals_fail_blames_no_host_for_an_old_map() {
    let map = cluster(3, 3, 3);
    let mut leader = Leader::new(TERMS);
    let mut seen = all_alive(&map);
    seen.entry(HOST).and_modify(|it| it.map_version = 1);
    for second in [0, 15, 30] {
        leader.observe_failed_proposal();
        assert_eq!(leader.decide(at(second), CLOCK, &map, &seen).down, []);
    }
    assert_eq!(leader.decide(at(50), CLOCK, &map, &seen).down, [HOST]);
}

#[test]
fn a_host_in_a_crash_loop_is_up_only_after_it_has_served() {
    let mut map = cluster(3, 3, 3);
    (10..15).for_each(|nonce| restart(&mut map, HOST, nonce));
    let mut in_phase = |phase| judged(&mut map, &[0], |_, _, it| it.service.phase = phase);
    assert_eq!(in_phase(ServicePhase::Starting), (HostState::Down, Some(HostFault::CrashLoop)));
    assert_eq!(in_phase(ServicePhase::Serving), (HostState::Up, None));
    assert_eq!(map.hosts[&HOST].service.crashes, 5);
}

#[test]
fn a_host_that_cannot_write_stays_up_and_gets_no_vm() {
    let mut map = cluster(3, 3, 3);
    let fault = Some(HostFault::CannotWrite);
    vms(&mut map, &["a", "b", "c"], 400);
    assert_eq!(
        judged(&mut map, &[0], |host, _, it| it.service.fault = fault.filter(|_| host == HOST)),
        (HostState::Up, fault)
    );
    assert!(map.vms.values().all(|vm| vm.run.is_some_and(|run| run.host != HOST)));
    assert!(!holdfast_director::outage::has_majority_without(&map, &[1, 2, 3].map(HostId), HostId(3)));
}

#[test]
fn in_the_first_format_an_owner_gets_a_limited_number_of_grants_at_once_after_a_power_cut() {
    let mut map = cluster(3, 3, 1);
    map.format = holdfast_cluster::Format::FIRST;
    map.disks.values_mut().for_each(|disk| (disk.size, disk.free) = (1 << 43, 1 << 43));
    must_apply(&mut map, Command::Volume(VolumeCommand::Resize { volume: VolumeId(1), size: 4000 << 30 }));
    (1..=3).for_each(|host| restart(&mut map, HostId(host), 9));
    judged(&mut map, &[0; 10], |_, _, _| {});
    assert_eq!(map.segments.values().filter(|it| it.granted.owner_incarnation.0 == 2).count(), 3 * 1024);
}
