//! Tests of the migrations that mend rules, return VMs and balance memory.

use crate::common::{CLOCK, TERMS, all_alive, at, must_apply};
use crate::rules::{Rig, only_on};
use holdfast_cluster::PlacementCommand::{Rebalance, Recall, SetAutomatic};
use holdfast_cluster::RuleKind::{Apart, Together};
use holdfast_cluster::*;
use holdfast_director::Leader;
use holdfast_director::moves::{Plan, Purpose};
use holdfast_types::{HostId, VmId};
use std::collections::BTreeSet;

fn breach(rig: &Rig) -> String {
    Plan::new(&rig.map, false).describe_breach(&RuleBook::new(&rig.map).rules[0], CLOCK).unwrap()
}

#[test]
fn a_rebalancing_moves_one_vm_at_a_time_outlives_its_leader_and_ends() {
    let mut rig = Rig::new("abcd||", "");
    assert_eq!(rig.run(60), "abcd||");
    rig.order(Rebalance);
    assert_eq!(rig.run(10), "bcd|a|");
    rig.leader = Leader::new(TERMS);
    assert_eq!(rig.run(120), "cd|a|b");
    assert_eq!((rig.migrations, rig.map.has_requested_moves()), ((2, 1), false));
}

#[test]
fn balancing_keeps_rules_pinned_vms_and_the_last_room_for_the_largest_vm() {
    let mut rig = Rig::new("abcd||", "").rule(Together, "ab", false).rule(only_on(&[1]), "c", false);
    rig.settings('d').high_availability = false;
    assert_eq!(Plan::new(&rig.map, true).next(), None);
    let mut rig = Rig::new("x|abcd|", "");
    rig.settings('x').memory = 1000 << 20;
    assert_eq!(Plan::new(&rig.map, true).next(), None);
}

#[test]
fn a_group_moves_to_its_hosts_and_gathers_around_a_pinned_vm() {
    let mut rig = Rig::new("abc|xy|", "").rule(Together, "abc", true).rule(only_on(&[2, 3]), "b", false);
    assert_eq!((rig.run(120).as_str(), rig.migrations), ("|xy|abc", (3, 1)));
    let mut rig = Rig::new("a|bc|", "").rule(Together, "abc", false);
    rig.settings('a').high_availability = false;
    assert_eq!(rig.run(120), "abc||");
}

#[test]
fn vms_return_after_maintenance_only_on_request_and_never_against_a_rule() {
    for is_recalled in [true, false] {
        let mut rig = Rig::new("abcd||", "").rule(Together, "abc", true);
        rig.maintain(1, true);
        assert_eq!(rig.run(60), "|d|abc");
        rig = rig.rule(only_on(&[2]), "d", false);
        if is_recalled {
            rig.order(Recall { host: HostId(1) })
        } else {
            rig.maintain(1, false)
        }
        assert_eq!(rig.run(60), if is_recalled { "abc|d|" } else { "|d|abc" });
        assert!(rig.map.vms.values().all(|vm| vm.home.is_none()));
    }
}

#[test]
fn a_rule_that_maintenance_has_broken_is_mended_by_the_vm_that_returns() {
    let mut rig = Rig::new("a|b|c", "").rule(Apart, "abc", false);
    rig.maintain(3, true);
    assert!(rig.run(60).ends_with('|'));
    rig.order(Recall { host: HostId(3) });
    assert_eq!(rig.run(60), "a|b|c");
}

#[test]
fn a_vm_that_is_recalled_during_its_evacuation_returns() {
    let mut rig = Rig::new("a||", "");
    rig.maintain(1, true);
    rig.begin_migration('a', 2);
    rig.order(Recall { host: HostId(1) });
    assert_eq!((rig.run(60).as_str(), rig.migrations.0), ("a||", 2));
}

#[test]
fn failing_migrations_are_given_up_until_an_operator_asks_again() {
    let mut rig = Rig::new("a||", "").rule(only_on(&[2]), "a", false);
    rig.migrations_fail = true;
    assert_eq!((rig.run(900).as_str(), rig.migrations.0), ("a||", 3));
    assert_eq!(breach(&rig), "n1 runs a; a stays, because its last 3 migrations have failed");
    rig.migrations_fail = false;
    rig.order(Rebalance);
    assert_eq!(rig.run(20), "|a|");

    let mut rig = Rig::new("abcd||", "").rule(only_on(&[2]), "abcd", false);
    rig.migrations_fail = true;
    rig.run(900);
    assert!(breach(&rig).ends_with("n2 gets no VM, because the last 6 migrations to it have failed"));
}

#[test]
fn nothing_moves_during_an_outage_and_a_flapping_host_gets_nothing() {
    let mut rig = Rig::new("abc||", "");
    rig.order(SetAutomatic { on: true });
    for (dead, seconds) in [(vec![3], 120), (vec![], 20), (vec![3], 20)] {
        rig.dead = dead;
        assert_eq!(rig.run(seconds), "abc||");
    }
    rig.dead.clear();
    rig.leader = Leader::new(TERMS);
    assert_eq!(rig.run(1700), "bc|a|");
    assert_eq!(rig.run(200), "c|a|b");
}

#[test]
fn a_rule_is_mended_on_a_flapping_host_only_if_all_hosts_flap() {
    for (failures, is_mended) in [([0, 2, 2], false), ([2, 2, 2], true)] {
        let mut rig = Rig::new("ab||", "").rule(holdfast_cluster::RuleKind::Apart, "ab", false);
        rig.map.hosts.values_mut().zip(failures).for_each(|(host, count)| host.recent_failures = count);
        assert_eq!(rig.run(120) != "ab||", is_mended, "{failures:?}");
    }
}

#[test]
fn the_mover_pauses_while_the_cluster_shuts_down() {
    let mut rig = Rig::new("abcd||", "");
    rig.run(60);
    rig.order(Rebalance);
    let order = ShutdownOrder { number: 1, ..ShutdownOrder::default() };
    for (second, step, is_paused) in [
        (65, ShutdownCommand::Begin { order, now: CLOCK }, true),
        (70, ShutdownCommand::Cancel { number: 1 }, false),
    ] {
        must_apply(&mut rig.map, Command::Shutdown(step));
        let decision = rig.leader.decide(at(second), CLOCK, &rig.map, &all_alive(&rig.map));
        assert_eq!(decision.mover.is_none(), is_paused);
    }
}

/// Computes the potential of docs/design/failover.md#mover from its definition. Also checks that no host is overfull.
///
/// The potential measures how bad a placement is, and each move must lower it. Its terms, from index 0, are: breaches of
/// strict rules, breaches of other rules, recalled VMs that have not returned, separated pairs of a group, and the
/// imbalance of memory.
fn potential(map: &ClusterMap) -> [u128; 5] {
    const STRICT_BREACHES: usize = 0;
    const OTHER_BREACHES: usize = 1;
    const NOT_RETURNED: usize = 2;
    const SEPARATED: usize = 3;
    const IMBALANCE: usize = 4;

    let mut terms = [0; 5];
    let breaches = |is_strict: bool| if is_strict { STRICT_BREACHES } else { OTHER_BREACHES };
    let host = |vm: &Vm| vm.run.unwrap().host;

    for bound in RuleBook::new(map).rules {
        for one in bound.members.values() {
            let is_on_wrong_host = bound.hosts().is_some_and(|allowed| !allowed.contains(&host(one.vm)));
            terms[breaches(one.is_strict)] += u128::from(is_on_wrong_host);

            // Count each pair of members once.
            for other in bound.members.values().filter(|other| other.through < one.through) {
                let both_move = [one, other].iter().all(|it| it.vm.spec.settings.high_availability);
                match (&bound.rule.kind, host(one.vm) == host(other.vm)) {
                    (Apart, true) => terms[breaches(one.is_strict && other.is_strict)] += 1,
                    (Together, false) => {
                        terms[SEPARATED] += if both_move { 1 } else { MAX_GROUP_VMS as u128 }
                    }
                    _ => {}
                }
            }
        }
    }

    terms[NOT_RETURNED] = map.vms.values().filter(|vm| vm.recalled_to().is_some()).count() as u128;

    // Sum assigned² / usable over the hosts. A common denominator keeps the sum exact.
    let denominator: u128 = map.all_capabilities().map(|(_, it)| u128::from(usable_mib(it))).product();
    for (id, capabilities) in map.all_capabilities() {
        let here = map.vms.values().filter(|vm| host(vm) == *id);
        let assigned: u64 = here.map(|vm| needed_mib(vm.spec.settings.memory_mib())).sum();
        assert!(assigned <= usable_mib(capabilities));
        terms[IMBALANCE] +=
            u128::from(assigned).pow(2) * (denominator / u128::from(usable_mib(capabilities)));
    }

    terms
}

fn random_cluster(mut state: u64) -> Rig {
    let mut below = |limit: u64| {
        state = state.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        (state >> 33) % limit
    };
    let mut rig = Rig::new("abcd|efgh|ij|", "");
    for host in rig.map.hosts.values_mut() {
        host.capabilities.as_mut().unwrap().make_mut().memory_mib = 4700 + below(4000) as u32;
    }
    for vm in rig.map.vms.values_mut().map(|vm| vm.make_mut()) {
        vm.settings_mut().memory = (32 + below(480)) << 20;
        vm.settings_mut().high_availability = below(8) > 0;
        let host = HostId(1 + below(16) as u16);
        vm.home = (host.0 <= 4 && host != vm.run.unwrap().host).then_some(Home { host, is_recalled: true });
    }
    for _ in 0..below(8) {
        let vms = String::from_iter((0..2 + below(3)).map(|_| char::from(b'a' + below(10) as u8)));
        let hosts = only_on(&[1 + below(4) as u16, 1 + below(4) as u16]);
        // Ignore the error: a rule that contradicts an earlier rule is simply not added.
        let _ = rig.try_rule([Apart, Together, hosts][below(3) as usize].clone(), &vms, below(2) == 0);
    }
    rig
}

#[test]
fn every_move_lowers_the_potential_and_the_dry_run_predicts_them_all() {
    let mut lowered = [0; 5];
    for seed in 0..500 {
        let mut rig = random_cluster(seed);
        for predicted in Vec::from_iter(Plan::new(&rig.map, true).take(100)) {
            assert_eq!(Plan::new(&rig.map, true).next().as_ref(), Some(&predicted), "seed {seed}");
            let before = potential(&rig.map);
            rig.begin_migration(predicted.name.parse().unwrap(), predicted.to.0);
            rig.end_migrations();
            let after = potential(&rig.map);
            assert!(after < before, "seed {seed}: {predicted:?} leads from {before:?} to {after:?}");
            assert!(predicted.purpose != Purpose::Balance || after[4] < before[4], "seed {seed}");
            lowered[(0..5).find(|term| after[*term] != before[*term]).unwrap()] += 1;
        }
        assert_eq!(Plan::new(&rig.map, true).next(), None, "seed {seed}");
    }
    assert!(lowered.iter().all(|moves| *moves >= 50), "a term is hardly tested: {lowered:?}");
}

#[test]
fn an_empty_host_among_100_gets_vms_although_5000_have_rules() {
    let Rig { mut map, .. } = Rig::new("a||", "");
    let mut host = map.hosts[&HostId(1)].clone();
    let vm = Vm::clone(&map.vms[&VmId(1)]);
    host.capabilities.as_mut().unwrap().make_mut().memory_mib = 24_000;
    map.hosts = (1..=100).map(HostId).map(|id| (id, Host { id, ..host.clone() })).collect();
    for n in 0..5000_u16 {
        let id = VmId(n.into());
        let run = Some(VmRun { host: HostId(1 + n % 99), ..VmRun::default() });
        map.vms.insert(id, Vm { id, history: n.into(), run, ..vm.clone() }.into());
        map.rules.entry(format!("r{}", n / 5)).or_default().make_mut().vms.insert(n.into());
    }
    let moves = Vec::from_iter(Plan::new(&map, true).take(10));
    assert!(moves.iter().all(|it| it.to == HostId(100)), "{moves:?}");
    assert_eq!(BTreeSet::from_iter(moves.iter().map(|it| it.vm.0 / 5)).len(), 10, "no two share a rule");
}
