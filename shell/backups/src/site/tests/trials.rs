//! Tests that the plan of a site foresees what its restores and starts will meet.

use super::sites::*;
use holdfast_api::site_restore::RestoreSite;
use holdfast_cluster::*;
use holdfast_types::{SnapshotKind, VmId};
use std::collections::BTreeSet;

/// Returns a site of one host with VMs that ran. They are named `vm-1`, `vm-2` and so on, and have the tag `dc`.
fn site(vms: usize, memory_mib: u32, disk_bytes: u64) -> ClusterMap {
    let mut map = cluster(1, 1);
    for number in 1..=vms {
        let name = format!("vm-{number}");
        let labels = Labels { tags: ["dc".into()].into(), ..Labels::default() }.into();
        let new = NewVm { labels, ..plain_vm(&map, &name, memory_mib, blank(&name, disk_bytes)) };
        create(&mut map, new);
    }
    map
}

#[test]
fn clones_return_beyond_the_overcommit_limit_and_leave_as_much_of_it_as_before() {
    let mut old = site(1, 128, 30 << 30);
    let origin = snapshot(&mut old, Subject::Vm(VmId(1)), SnapshotKind::Manual)[0];
    for name in ["a", "b", "c", "d", "e"] {
        let disk = NewDisk { content: Some(DiskContent::Clone(origin)), ..blank(name, 30 << 30) };
        let new = plain_vm(&old, name, 128, disk);
        create(&mut old, new);
    }
    let clone = NewDisk { content: Some(DiskContent::Clone(origin)), ..blank("f", 30 << 30) };
    let lender = NewVm {
        disks: vec![blank("small", 1 << 20).into(), clone.into()],
        ..plain_vm(&old, "lender", 128, NewDisk::default())
    };
    let lender = create(&mut old, lender);
    let volume = old.volume_named("f").unwrap().id;
    must(&mut old, Command::Vm(VmCommand::RemoveDevice { vm: lender, device: VmDevice::Disk(volume) }));

    let mut backups = back_up_all_vms(&mut old, 4 << 20);
    backups.push(back_up(&mut old, Subject::Volume(volume), 4 << 20));

    let mut new = cluster(2, 1);
    let planned = plan(&old, backups.clone(), &new, &RestoreSite::default());
    assert_eq!(planned.shown.obstacles, [""; 0]);
    follow(planned, &mut new);
    assert_eq!(new.volumes.len(), old.volumes.len());

    let fits = |map: &ClusterMap, size| {
        let pool = DEFAULT_POOL.into();
        let create = VolumeCommand::Create { name: "more".into(), size, copies: 1, pool, created: NOW };
        apply(&mut map.clone(), Command::Volume(create)).is_ok()
    };
    for map in [&old, &new] {
        assert!(fits(map, 69 << 30) && !fits(map, 70 << 30));
    }

    // Before the upgrade is confirmed, the limit holds, and the plan says for whom.
    let unconfirmed = ClusterMap { format: Format::V0_2, ..cluster(3, 1) };
    let obstacles = plan(&old, backups, &unconfirmed, &RestoreSite::default()).shown.obstacles.concat();
    assert!(
        obstacles.contains("d, e") && obstacles.contains("too large") && !obstacles.contains("of a"),
        "{obstacles}"
    );
}

#[test]
fn the_plan_names_the_vms_whose_data_finds_no_space_after_that_of_the_others() {
    let mut old = site(4, 128, 4 << 30);
    let backups = back_up_all_vms(&mut old, 4 << 30);
    let obstacles = plan(&old, backups, &cluster(2, 1), &RestoreSite::default()).shown.obstacles;
    assert!(
        matches!(&obstacles[..], [only] if only.contains("vm-3") && !only.contains("vm-2")),
        "{obstacles:?}"
    );
}

#[test]
fn a_rule_by_tag_is_left_out_only_if_it_would_keep_a_vm_off() {
    for (hosts, is_strict, is_kept) in [(2, true, false), (3, true, true), (2, false, true)] {
        let mut old = site(3, 128, 1 << 20);
        let none = BTreeSet::new;
        let tags = ["dc".into()].into();
        let rule = Rule {
            kind: RuleKind::Apart,
            vms: BTreeSet::new(),
            is_strict,
            tags,
            by_domain: false,
            domains: none(),
        };
        old.rules.insert("spread".into(), rule.into());
        let backups = back_up_all_vms(&mut old, 0);

        let planned = plan(&old, backups, &cluster(2, hosts), &RestoreSite::default());
        let warnings = planned.shown.warnings.concat();
        assert_eq!(planned.shown.settings.contains(&"rule spread".into()), is_kept, "{hosts} {is_strict}");
        assert_eq!(planned.settings.len(), planned.shown.settings.len());
        assert_eq!(
            warnings.contains("Rule spread kept the VMs with the tag dc apart"),
            !is_kept,
            "{warnings}"
        );
        assert!(!warnings.contains("would stay off"), "{warnings}");
    }
}

/// A host has room for one of these VMs, although the sum of two hosts' memory would take three.
#[test]
fn the_plan_warns_of_vms_that_find_no_host_or_take_the_reserve() {
    for (vms, hosts, stay_off, lack_reserve) in
        [(1, 1, false, false), (2, 3, false, false), (2, 2, false, true), (3, 2, true, true)]
    {
        let mut old = site(vms, 4 << 10, 1 << 20);
        let backups = back_up_all_vms(&mut old, 0);
        let warnings =
            plan(&old, backups, &cluster(2, hosts), &RestoreSite::default()).shown.warnings.concat();
        assert_eq!(warnings.contains("would stay off here: vm-3."), stay_off, "{vms} {hosts}: {warnings}");
        assert_eq!(
            warnings.contains("could not restart all VMs if n"),
            lack_reserve,
            "{vms} {hosts}: {warnings}"
        );
    }
}

#[test]
fn a_backup_that_lacks_blocks_is_an_obstacle_that_names_the_whole_one() {
    let mut old = site(1, 128, 1 << 30);
    let whole = back_up_all_vms(&mut old, 0).remove(0).backup;
    let mut lacking = back_up_all_vms(&mut old, 0);
    lacking[0].backup.missing_bytes = 4096;
    lacking[0].manifest.as_mut().unwrap().disks[0].missing.push(0..4096);
    lacking[0].last_whole = Some(whole.clone());

    let shown = |accept_loss| {
        let request = RestoreSite { accept_loss, ..RestoreSite::default() };
        plan(&old, lacking.clone(), &cluster(2, 1), &request).shown
    };
    let obstacles = shown(false).obstacles.concat();
    assert!(obstacles.contains(&lacking[0].backup.id), "{obstacles}");
    assert!(obstacles.contains(&format!("holdfast backup restore {}", whole.id)), "{obstacles}");
    assert!(shown(true).obstacles.is_empty() && shown(true).warnings.concat().contains("get zeros"));
}

#[test]
fn the_plan_says_that_the_site_spread_over_its_domains() {
    let old = ClusterMap { spreads_over_domains: true, ..cluster(1, 1) };
    let warnings = plan(&old, Vec::new(), &cluster(2, 1), &RestoreSite::default()).shown.warnings.concat();
    assert!(warnings.contains("unlike the site"), "{warnings}");
}

#[test]
fn the_plan_names_the_vm_whose_adopted_backups_a_policy_would_delete() {
    let mut old = site(1, 128, 1 << 30);
    let backups = back_up_all_vms(&mut old, 0);
    let scheduled = |day: u64| holdfast_backup_core::Backup {
        id: format!("{day:08x}"),
        source: format!("{}nightly.{day}.0.{}", crate::SCHEDULED_SOURCE, day * 86400),
        created: day * 86400,
        sequence: day,
        ..backups[0].backup.clone()
    };

    let mut new = cluster(2, 1);
    let target = new.backup_targets.get_mut(TARGET).unwrap().make_mut();
    target.had_backups = true;
    target.adopted.make_mut().predecessors.insert(old.cluster.to_string(), u64::MAX);
    let given = serde_json::json!({ "every_seconds": 86400, "keep": 2 });
    let schedule = holdfast_host::view::schedules::cluster_schedule(serde_json::from_value(given).unwrap());
    let all_vms_except = Some(BTreeSet::new());
    let policy = BackupPolicy {
        target: TARGET.into(),
        schedule: schedule.unwrap(),
        all_vms_except,
        ..Default::default()
    };
    new.backup_policies.insert("nightly".into(), policy.into());

    let obstacles = |days| {
        let listed = (1..=days).map(scheduled).collect();
        plan_among(&old, backups.clone(), listed, &new, &RestoreSite::default()).shown.obstacles.concat()
    };
    assert_eq!(obstacles(1), "");
    assert!(obstacles(9).contains("The restore of vm-1 would fail"), "{}", obstacles(9));
}

#[test]
fn a_strict_rule_stays_while_its_only_host_is_in_maintenance() {
    let mut old = site(1, 128, 1 << 30);
    let kind = RuleKind::OnlyOn([holdfast_types::HostId(1)].into());
    let rule =
        Rule { kind, vms: [old.vms[&VmId(1)].history].into(), is_strict: true, ..Rule::default() }.into();
    must(&mut old, Command::Placement(PlacementCommand::AddRule { name: "licence".into(), rule }));
    let backups = back_up_all_vms(&mut old, 0);

    let mut new = cluster(2, 2);
    must(
        &mut new,
        Command::Host(HostCommand::SetMaintenance { host: holdfast_types::HostId(1), on: true, now: NOW }),
    );
    let shown = plan(&old, backups, &new, &RestoreSite::default()).shown;
    assert!(shown.settings.contains(&"rule licence".into()), "{shown:?}");
    assert!(shown.warnings.concat().contains("would stay off here: vm-1"), "{shown:?}");
}

#[test]
fn the_plan_names_a_vm_that_has_changed_its_boot_disk_since_its_backup() {
    let mut old = cluster(1, 1);
    let mut new = plain_vm(&old, "db", 128, blank("a", 1 << 20));
    new.disks.push(blank("b", 1 << 20).into());
    let vm = create(&mut old, new);
    let backups = back_up_all_vms(&mut old, 0);
    let is_named = |old: &ClusterMap| {
        let shown = plan(old, backups.clone(), &cluster(2, 1), &RestoreSite::default()).shown;
        shown.warnings.concat().contains("which they have changed since: db")
    };
    assert!(!is_named(&old));

    let disk =
        VmDiskChange { volume: old.volume_named("b").unwrap().id, boot_first: true, ..Default::default() };
    let change = VmChange { disk: Some(disk.into()), ..Default::default() }.into();
    must(&mut old, Command::Vm(VmCommand::Change { vm, change }));
    assert!(is_named(&old));
}
