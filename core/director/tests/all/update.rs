//! Tests of the update of the hosts, together with the leader's other decisions.

use crate::common::{CLOCK, activate, at, must_apply};
use crate::rules::Rig;
use holdfast_cluster::UpdateStep::*;
use holdfast_cluster::*;
use holdfast_director::migration::command;
use holdfast_director::update::{Delay, UpdateFacts, Updater};
use holdfast_types::*;
use std::collections::BTreeSet;

/// A cluster whose hosts each have two updates, and learn only from the installation that they need a reboot.
struct Site {
    rig: Rig,
    updater: Updater,
    second: u64,
    problem: Option<Delay>,
    clients: BTreeSet<VolumeId>,
    error: Option<String>,
    predicts_reboot: bool,
    /// The installations and reboots so far, each with its host and the places of the VMs.
    done: Vec<String>,
}

impl Site {
    fn new(layout: &str, terms: UpdateTerms) -> Self {
        let mut rig = Rig::new(layout, "");
        let hosts = rig.map.hosts.keys().copied().collect();
        let terms = UpdateTerms { boot_seconds: 1800, ..terms }.into();
        must_apply(
            &mut rig.map,
            Command::Update(UpdateCommand::Begin { number: 1, hosts, terms, now: CLOCK }),
        );
        let (updater, clients, done) = Default::default();
        Self { rig, updater, second: 0, problem: None, clients, error: None, predicts_reboot: false, done }
    }

    fn order(&mut self, command: UpdateCommand) {
        must_apply(&mut self.rig.map, Command::Update(command));
    }

    fn resume(&mut self, skips_host: bool) {
        self.order(UpdateCommand::Resume { attempt: self.rig.map.update.attempt, skips_host });
    }

    fn report(&mut self) -> Option<()> {
        let host = self.rig.map.updating_host().filter(|host| !self.rig.dead.contains(&host.0))?;
        let UpdateOrder { attempt, action } = self.rig.map.update_order(host)?;
        let (word, needs_reboot, boot) = match action {
            UpdateAction::Refresh => (None, self.predicts_reboot, BootId(1)),
            UpdateAction::Install => (Some("install"), true, BootId(1)),
            UpdateAction::Reboot { .. } => (Some("boot"), false, BootId(2)),
        };
        self.done.extend(word.map(|word| format!("{word} {} {}", host.0, self.rig.run(0))));
        let report =
            UpdateReport { error: self.error.take(), packages: 2, needs_reboot, boot, ..Default::default() };
        self.order(UpdateCommand::Report { host, attempt, report: report.into() });
        Some(())
    }

    /// Lets five seconds pass.
    fn tick(&mut self) {
        self.second += 5;
        assert!(self.second < 4000, "{:?}", self.rig.map.update);
        self.report();
        self.rig.run(5);
        activate(&mut self.rig.map);
        let map = &self.rig.map;
        let problem = self.problem.clone();
        let clients = Some(self.clients.clone());
        let facts = UpdateFacts {
            map,
            clock: CLOCK,
            voters: &[1, 2, 3].map(HostId),
            problem,
            clients,
            nbd_volumes: BTreeSet::new(),
        };
        let attempt = map.update.attempt;
        if let Some(change) = self.updater.plan(at(self.second), &facts) {
            self.order(UpdateCommand::Advance { attempt, change, now: CLOCK });
        }
    }

    fn reach(&mut self, step: UpdateStep) {
        while self.rig.map.update.step != step {
            self.tick();
        }
    }

    /// Runs until the update ends or stops, and returns the reason for a stop.
    fn finish(&mut self) -> String {
        while self.rig.map.updating_host().is_some() {
            self.tick();
        }
        self.rig.map.update.reason.clone().unwrap_or_default()
    }
}

#[test]
fn each_host_reboots_empty_and_gets_its_vms_back_whichever_leader_goes_on() {
    let mut site = Site::new("ab|c|", UpdateTerms::default());
    for step in [Refreshing, Installing, Draining, Rebooting, Settling, Returning] {
        site.reach(step);
        site.updater = Updater::default();
        assert!(site.rig.map.move_obstacle("default").is_some());
    }
    site.predicts_reboot = true;
    assert_eq!((site.finish().as_str(), site.rig.run(0).as_str()), ("", "ab|c|"));
    assert_eq!(site.done[0], "install 1 ab|c|");
    assert!(site.done[1].starts_with("boot 1 |"), "{:?}", site.done);
    assert_eq!(site.done[2..], ["install 2 ab||c", "boot 2 ab||c", "install 3 ab|c|", "boot 3 ab|c|"]);
    assert_eq!((site.rig.map.in_maintenance().count(), site.rig.map.move_obstacle("default")), (0, None));
}

#[test]
fn a_fault_during_the_evacuation_prevents_the_reboot_and_a_cancellation_brings_the_vms_back() {
    type Fault = fn(&mut Site);
    let faults: [(Fault, &str); 4] = [
        (
            |site| site.problem = Some(Delay::Obstacle("a disk is slow".into())),
            "after 10 min, a disk is slow",
        ),
        (|site| site.rig.dead = vec![2], "no majority"),
        (|site| site.clients = [VolumeId(1)].into(), "no other path"),
        (|site| site.rig.migrations_fail = true, "the migrations of a fail"),
    ];
    for (fault, expected) in faults {
        let mut site = Site::new("a||", UpdateTerms::default());
        site.reach(Draining);
        fault(&mut site);
        assert!(site.finish().contains(expected), "{}", site.finish());
        assert_eq!(site.done, ["install 1 a||"]);
        site.rig.dead.clear();
        site.order(UpdateCommand::Cancel { number: 1 });
        assert_eq!((site.rig.run(60).as_str(), site.rig.map.in_maintenance().count()), ("a||", 0));
    }
}

#[test]
fn an_update_that_has_broken_a_host_reaches_no_other() {
    type Fault = fn(&mut Rig);
    let lose_qemu: Fault = |rig| {
        rig.map.hosts.get_mut(&HostId(1)).unwrap().capabilities.as_mut().unwrap().make_mut().qemu.clear();
    };
    for (fault, expected) in [(lose_qemu, "has lost QEMU"), (|rig| rig.migrations_fail = true, "back to it")]
    {
        let mut site = Site::new("a||", UpdateTerms::default());
        site.reach(Rebooting);
        fault(&mut site.rig);
        assert!(site.finish().contains(expected), "{:?}", site.rig.map.update);
        assert_eq!(site.done.len(), 2);
    }
}

#[test]
fn the_next_update_finishes_a_cancelled_turn_first_unless_an_operator_has_taken_the_host() {
    for is_taken in [false, true] {
        let mut site = Site::new("a||", UpdateTerms::default());
        site.reach(Rebooting);
        site.order(UpdateCommand::Cancel { number: 1 });
        if is_taken {
            site.rig.maintain(1, true);
        }
        let hosts = vec![HostId(3), HostId(1)];
        let terms = site.rig.map.update.terms.clone();
        site.order(UpdateCommand::Begin { number: 2, hosts, terms, now: CLOCK });
        assert_eq!(site.rig.map.updating_host(), Some(HostId(1)));
        site.finish();
        assert_eq!(
            (site.rig.map.is_in_maintenance(HostId(1)), site.rig.run(0) != "a||"),
            (is_taken, is_taken)
        );
    }
}

#[test]
fn no_vm_leaves_while_it_could_not_return() {
    let mut site = Site::new("a||", UpdateTerms::default());
    site.rig.map.disarmed_until = UnixSeconds(CLOCK.0 + 86_400);
    assert!(site.finish().contains("disarmed"));
    assert_eq!(site.rig.run(0), "a||");
}

#[test]
fn a_reboot_that_is_forbidden_moves_no_vm() {
    let mut site = Site::new("a||", UpdateTerms { reboot: RebootPolicy::Never, ..UpdateTerms::default() });
    site.predicts_reboot = true;
    assert_eq!((site.finish().as_str(), site.rig.migrations.0), ("", 0));
}

#[test]
fn a_vm_that_cannot_leave_goes_down_only_with_permission() {
    for allows_downtime in [false, true] {
        let mut site = Site::new("a||", UpdateTerms { allows_downtime, ..UpdateTerms::default() });
        site.rig.settings('a').high_availability = false;
        assert_eq!(site.finish().contains("virtual machine a cannot leave"), !allows_downtime);
        assert_eq!(site.done.contains(&"boot 1 a||".into()), allows_downtime);
    }
}

#[test]
fn a_slow_boot_causes_no_rebuild_but_a_host_that_stays_away_stops_the_update_and_is_rebuilt() {
    let mut site = Site::new("a|||", UpdateTerms::default());
    let copies = |site: &Site| {
        site.rig.map.segments.values().flat_map(|it| &it.members).filter(|it| it.host == HostId(1)).count()
    };
    site.reach(Rebooting);
    let before = copies(&site);
    site.rig.dead = vec![1];
    site.tick();
    // The owners drop the absent copies from their in-sync sets.
    for info in site.rig.map.clone().segments.on_host(HostId(1)) {
        let holdfast_types::Grant { epoch: expect, owner, owner_incarnation, mut set } = info.granted.clone();
        set.retain(|copy| copy.host != HostId(1));
        let segment = info.key;
        let reason = GrantReason::Drop;
        let grant = SegmentCommand::Grant { segment, expect, owner, owner_incarnation, set, reason };
        must_apply(&mut site.rig.map, Command::Segment(grant));
    }
    assert_eq!(site.finish(), "after 30 min, it is not back from its reboot");
    assert_eq!((copies(&site), site.rig.map.update_order(HostId(1))), (before, None));
    site.tick();
    assert!(copies(&site) < before);
}

#[test]
fn a_failed_host_is_retried_or_skipped_and_one_in_maintenance_is_left_alone() {
    let mut site = Site::new("||", UpdateTerms { reboot: RebootPolicy::Never, ..UpdateTerms::default() });
    site.rig.maintain(2, true);
    for skips_host in [false, true] {
        site.reach(Installing);
        let attempt = site.rig.map.update.attempt - 1;
        site.order(UpdateCommand::Report { host: HostId(1), attempt, report: Growing::default() });
        site.error = Some("dpkg has failed".into());
        assert_eq!(site.finish(), "dpkg has failed");
        site.resume(skips_host);
    }
    assert_eq!(site.finish(), "");
    assert_eq!(site.done, ["install 1 ||", "install 1 ||", "install 3 ||"]);
    assert!(site.rig.map.in_maintenance().eq([HostId(2)]));
}

#[test]
fn a_vm_that_an_operator_has_moved_stays_and_a_shutdown_withdraws_the_order() {
    let mut site = Site::new("a||", UpdateTerms::default());
    site.reach(Rebooting);
    let to = HostId(5 - site.rig.vm('a').run.unwrap().host.0);
    let mut begin: Command = command(&site.rig.map, site.rig.vm('a'), to, CLOCK).unwrap();
    if let Command::Vm(VmCommand::Migrate { task, .. }) = &mut begin {
        task.make_mut().actor = Some("ada".into());
    }
    must_apply(&mut site.rig.map, begin);
    site.reach(Installing);
    assert_eq!(site.rig.vm('a').run.unwrap().host, to);
    let order = ShutdownOrder { number: 1, ..ShutdownOrder::default() };
    must_apply(&mut site.rig.map, Command::Shutdown(ShutdownCommand::Begin { order, now: CLOCK }));
    assert_eq!(
        (site.rig.map.update.phase, site.rig.map.update_order(HostId(2))),
        (UpdatePhase::Stopped, None)
    );
}

/// The other hosts are full once host 1 is evacuated. The update either runs, or is cancelled in the given step.
#[test]
fn an_update_gives_its_host_to_a_failover_unless_that_host_installs_or_reboots() {
    for (step, yields) in [(Installing, false), (Draining, true), (Rebooting, false), (Settling, true)] {
        for is_cancelled in [false, true] {
            let mut site = Site::new("|abcd|efgh", UpdateTerms::default());
            site.predicts_reboot = true;
            site.reach(step);
            if is_cancelled {
                site.order(UpdateCommand::Cancel { number: 1 });
            }

            site.rig.dead = vec![2];
            assert_eq!(site.rig.run(60), if yields { "abcd||efgh" } else { "|abcd|efgh" }, "{step:?}");
            assert_eq!(site.rig.map.update.phase == UpdatePhase::Stopped, yields && !is_cancelled);
        }
    }
}

#[test]
fn an_update_gives_its_host_to_a_failover_after_a_refused_reboot() {
    for format in [Format::V0_2, Format::KNOWN] {
        let mut site = Site::new("|abcd|efgh", UpdateTerms::default());
        site.rig.map.format = format;
        site.reach(Rebooting);
        site.error = Some("systemd has refused".into());
        assert_eq!(site.finish(), "systemd has refused");

        site.rig.dead = vec![2];
        assert_eq!(site.rig.run(60), "abcd||efgh");
    }
}

#[test]
fn an_update_gives_its_host_to_a_failover_once_a_withdrawn_order_has_ended() {
    let sequels: [fn(&mut Site); 3] =
        [|_| (), |site| site.resume(false), |site| site.order(UpdateCommand::Cancel { number: 1 })];
    for (format, expected) in [(Format::V0_2, "abcd||efgh"), (Format::KNOWN, "abcd||efgh")] {
        for sequel in sequels {
            let mut site = Site::new("|abcd|efgh", UpdateTerms::default());
            site.rig.map.format = format;
            site.reach(Rebooting);
            let change = UpdateChange::Stop("it is late".into());
            site.order(UpdateCommand::Advance { attempt: site.rig.map.update.attempt, change, now: CLOCK });
            sequel(&mut site);
            site.rig.dead = vec![2];

            // Neither an earlier report nor that of another host counts.
            let current = site.rig.map.update.attempt;
            for (host, attempt, layout) in
                [(1, current - 1, "|abcd|efgh"), (3, current, "|abcd|efgh"), (1, current, expected)]
            {
                site.order(UpdateCommand::Report { host: HostId(host), attempt, report: Growing::default() });
                assert_eq!(site.rig.run(60), layout, "host {host}, attempt {attempt} in {format}");
            }
        }
    }
}

#[test]
fn an_update_gives_its_host_to_a_vm_whose_other_room_is_kept_for_a_crashed_vm() {
    let mut site = Site::new("|abcd|efgh", UpdateTerms::default());
    site.reach(Draining);
    site.rig.settings('a').priority = 1;
    site.rig.crash('a', 9);
    site.rig.end('b', VmExitKind::Lost);
    site.rig.settings('b').memory = 400 << 20;

    site.rig.run(30);
    assert!(site.rig.vm('b').run.is_some());
}

#[test]
fn a_maintenance_stays_if_the_vms_fit_elsewhere_or_an_operator_has_asked_for_it() {
    for (layout, is_taken, expected) in [("|a|b", false, "||ab"), ("|a|bcde", true, "|a|bcde")] {
        let mut site = Site::new(layout, UpdateTerms::default());
        site.reach(Draining);
        if is_taken {
            site.rig.maintain(1, true);
        }
        site.rig.dead = vec![2];
        assert_eq!((site.rig.run(60).as_str(), site.rig.map.updating_host()), (expected, Some(HostId(1))));
    }
}

#[test]
fn an_accepted_downtime_does_not_stop_the_update() {
    let mut site = Site::new("a||", UpdateTerms { allows_downtime: true, ..UpdateTerms::default() });
    site.rig.settings('a').high_availability = false;
    site.reach(Rebooting);
    site.rig.end('a', VmExitKind::Lost);
    assert_eq!((site.finish().as_str(), site.rig.run(0).as_str()), ("", "a||"));
}

#[test]
fn a_failing_evacuation_gives_up_until_an_operator_asks_again() {
    let retries: [fn(&mut Site); 2] = [|site| site.resume(false), |site| site.rig.maintain(1, true)];
    for retry in retries {
        let mut site = Site::new("a||", UpdateTerms::default());
        site.rig.map.format = Format::V0_2;
        site.rig.migrations_fail = true;
        site.finish();
        assert_eq!((site.rig.run(600).as_str(), site.rig.migrations.0), ("a||", 3));

        site.rig.migrations_fail = false;
        retry(&mut site);
        (0..3).for_each(|_| site.tick());
        assert_eq!(site.rig.run(20), "||a");
    }
}

#[test]
fn an_nbd_client_has_no_other_path_even_beside_a_multipath_initiator() {
    let volume = VolumeId(1);
    let mut map = Site::new("a||", UpdateTerms::default()).rig.map;
    for host in [HostId(1), HostId(2)] {
        let gateway = holdfast_types::GatewayId { host, incarnation: map.hosts[&host].incarnation };
        let session = holdfast_types::SessionId(1);
        let nexus = format!("iqn.2026-11.test:a,i,0x{}", host.0);
        let register =
            holdfast_cluster::SessionCommand::Register { nexus, gateway, session, volume, seen: map.version };
        holdfast_cluster::apply(&mut map, holdfast_cluster::Command::Session(register)).expect("it logs in");
    }

    let is_cut_off = |nbd_volumes| {
        let voters = &[1, 2, 3].map(HostId);
        let clients = Some([volume].into());
        let facts = UpdateFacts { map: &map, clock: CLOCK, voters, problem: None, clients, nbd_volumes };
        facts.downtime(HostId(1)).iter().any(|text| text.contains("no other path"))
    };
    assert!(!is_cut_off(BTreeSet::new()));
    assert!(is_cut_off([volume].into()));
}

#[test]
fn another_host_in_maintenance_counts_as_off_during_a_reboot() {
    let mut map = Site::new("a||", UpdateTerms::default()).rig.map;
    let downtime = |map: &holdfast_cluster::ClusterMap| {
        let voters = &[1, 2, 3].map(HostId);
        UpdateFacts {
            map,
            clock: CLOCK,
            voters,
            problem: None,
            clients: Some([].into()),
            nbd_volumes: [].into(),
        }
        .downtime(HostId(2))
    };
    assert_eq!(downtime(&map), [""; 0]);

    map.hosts.get_mut(&HostId(3)).unwrap().maintenance_since = Some(CLOCK);
    let said = downtime(&map).join("; ");
    assert!(said.contains("no majority") && said.contains("count as switched off (n3)"), "{said}");
}
