//! Templates, from the snapshot of their original to the end of their task.

use crate::common::*;
use holdfast_cluster::*;
use holdfast_director::new_vm::FirstBoot;
use holdfast_director::references::to_network;
use holdfast_director::vm_requests::{
    Creation, ImageDisk, Refusal, SeedRenewal, TemplateRequest, change_seed, make_template, volumes_to_clone,
};
use holdfast_types::{HostId, SnapshotId, SnapshotKind, VmId};
use holdfast_vm::{Seed, SeedAddress, SeedUser};

/// Returns a map with a VM that has two disks and a nameless snapshot, and the command for its template.
fn prepared() -> (ClusterMap, Vec<SnapshotId>, NewImage) {
    let mut map = cluster(3, 3, 3);
    vms(&mut map, &["web"], 64);
    let new = NewDisk {
        name: "data".into(),
        size: 2 << 20,
        copies: 1,
        pool: "default".into(),
        ..NewDisk::default()
    };
    let disk = AddedDisk { new, ..AddedDisk::default() }.into();
    must_apply(&mut map, Command::Vm(VmCommand::AddDisk { vm: VmId(1), disk }));

    let subject = Subject::Vm(VmId(1));
    let new = NewSnapshot {
        subject,
        name: String::new(),
        description: None,
        kind: SnapshotKind::Origin,
        now: CLOCK,
    };
    let Ok(CommandResult::Snapshots(parts)) =
        apply(&mut map, Command::Snapshot(SnapshotCommand::Begin(new.into())))
    else {
        panic!("no snapshot")
    };
    let finish = SnapshotCommand::Finish { subject, snapshots: parts.clone(), was_frozen: false };
    must_apply(&mut map, Command::Snapshot(finish));

    let request = TemplateRequest { name: "gold".into(), ..TemplateRequest::default() };
    let image = make_template(&map, &map.vms[&VmId(1)], &parts, &request).expect("it is valid");
    (map, parts, image)
}

fn create(image: NewImage) -> Command {
    Command::Image(ImageCommand::Create(image.into()))
}

#[test]
fn the_task_of_a_template_leaves_no_snapshot_and_after_a_failure_no_volume() {
    for (error, images, added) in [(None, 1, 2), (Some("its host has failed".to_owned()), 0, 0)] {
        let (mut map, parts, image) = prepared();
        let volumes = map.volumes.len() + added;
        let Ok(CommandResult::Task(task)) = apply(&mut map, create(image)) else { panic!("no task") };
        assert!(
            parts.iter().all(|id| map.snapshot(*id).is_some_and(|it| it.is_listed())),
            "the task can read them"
        );

        must_apply(&mut map, Command::Task(TaskCommand::End { task, error, now: CLOCK }));
        assert!(parts.iter().all(|id| map.snapshot(*id).is_none()));
        assert_eq!((map.images.len(), map.volumes.len()), (images, volumes));
    }
}

/// Returns a map with the finished template `gold`, whose original was on the deleted network `lan`.
pub fn finished() -> ClusterMap {
    let (mut map, _, mut image) = prepared();
    let interface = Interface { network: "lan".into(), ..Interface::default() };
    image.template.as_mut().expect("it is one").make_mut().interfaces = vec![interface.into()];
    let Ok(CommandResult::Task(task)) = apply(&mut map, create(image)) else { panic!("no task") };
    must_apply(&mut map, Command::Task(TaskCommand::End { task, error: None, now: CLOCK }));
    map
}

#[test]
fn a_template_passes_every_setting_of_its_devices_on() {
    // The snapshot has the bus and the mode of each disk.
    let (mut map, parts, _) = prepared();
    let disk_settings = DiskSettings { bus: DiskBus::default(), read_only: false, ..DiskSettings::unusual() };
    let interface = Interface { network: "lan".into(), ..Interface::default() };
    let spec = map.vms.get_mut(&VmId(1)).unwrap().make_mut().spec.make_mut();
    spec.disks[1] = VmDisk::clone(&spec.disks[1]).with_settings(disk_settings).into();
    spec.interfaces = vec![interface.with_settings(InterfaceSettings::unusual()).into()];

    let request = TemplateRequest { name: "gold".into(), ..TemplateRequest::default() };
    let template = make_template(&map, &map.vms[&VmId(1)], &parts, &request).unwrap().template.unwrap();
    assert_eq!(template.parts[1].settings(), disk_settings);
    assert_eq!(template.interfaces[0].settings(), InterfaceSettings::unusual());

    let mut map = finished();
    let template = map.images.get_mut("gold").unwrap().make_mut().template.as_mut().unwrap().make_mut();
    template.parts[1] = TemplatePart::clone(&template.parts[1]).with_settings(DiskSettings::unusual()).into();
    let image = ImageDisk { name: "gold".into(), keeps_pools: true, full_copy: true, ..ImageDisk::default() };
    let request = Creation {
        name: "copy".into(),
        uuid: 77,
        history: 77,
        image: Some(image),
        pool: "default".into(),
        is_stopped: true,
        ..Creation::default()
    };
    let command = holdfast_director::vm_requests::create(&map, &request, &[]).unwrap();
    must_apply(&mut map, command);
    assert_eq!(map.vm_named("copy").unwrap().spec.disks[1].settings(), DiskSettings::unusual());
}

#[test]
fn a_template_never_changes() {
    let mut map = finished();
    let set_kind = |kind| Command::Image(ImageCommand::SetKind { name: "gold".into(), kind });
    must_apply(&mut map, set_kind(ImageKind::Disk));
    let mut attempts = vec![set_kind(ImageKind::Iso)];

    for volume in Vec::from_iter(map.images["gold"].volumes()) {
        let subject = Subject::Volume(volume);
        let kind = SnapshotKind::Manual;
        let new = NewSnapshot { subject, name: "one".into(), description: None, kind, now: CLOCK };
        let begun = apply(&mut map, Command::Snapshot(SnapshotCommand::Begin(new.into())));
        let Ok(CommandResult::Snapshots(snapshots)) = begun else { panic!("no snapshot") };
        let finish = SnapshotCommand::Finish { subject, snapshots: snapshots.clone(), was_frozen: false };
        must_apply(&mut map, Command::Snapshot(finish));
        assert_eq!(
            map.writers[&volume].process,
            Some(holdfast_types::ProcessId::NOBODY),
            "no client may write"
        );

        let disk = AddedDisk { volume: Some(volume), ..AddedDisk::default() }.into();
        let task = NewTask::default().into();
        attempts.extend([
            Command::Volume(VolumeCommand::Resize { volume, size: map.volumes[&volume].size * 2 }),
            Command::Volume(VolumeCommand::Delete { volume }),
            Command::Vm(VmCommand::AddDisk { vm: VmId(1), disk }),
            Command::Snapshot(SnapshotCommand::Rollback { subject, snapshots, task, now: CLOCK }),
        ]);
    }

    for attempt in attempts {
        let outcome = apply(&mut map, attempt.clone());
        let is_refused =
            matches!(outcome, Err(CommandError::TemplateIsFixed { .. } | CommandError::VolumeUsed { .. }));
        assert!(is_refused, "{attempt:?}: {outcome:?}");
    }
}

#[test]
fn a_template_is_named_when_its_network_is_deleted_and_when_a_new_vm_misses_it() {
    let map = finished();
    let holders = |network| Vec::from_iter(to_network(&map, network).into_iter().map(|it| it.name));
    assert_eq!((holders("lan"), holders("dmz")), (vec!["gold".to_owned()], vec![]));

    for (network, is_refused) in [("lan", true), (USER_NETWORK, false)] {
        let request = Creation {
            image: Some(ImageDisk { name: "gold".into(), keeps_pools: true, ..ImageDisk::default() }),
            interfaces: vec![Interface { network: network.into(), ..Interface::default() }.into()],
            ..Creation::default()
        };
        let outcome = volumes_to_clone(&map, &request);
        assert_eq!(matches!(outcome, Err(Refusal::TemplateNetworkMissing { .. })), is_refused, "{outcome:?}");
    }
}

#[test]
fn a_template_is_created_whole_or_not_at_all_and_waits_for_the_upgrade() {
    let (mut map, _, mut image) = prepared();
    assert!(!create(image.clone()).is_allowed_in(Format::FIRST));

    image.further_disks[0].make_mut().pool = "absent".into();
    let before = map.clone();
    assert!(apply(&mut map, create(image)).is_err());
    assert!(map == before);
}

#[test]
fn a_copy_takes_an_unapplied_login_but_never_an_address() {
    let user = |name: &str| Some(SeedUser { name: name.into(), password_hash: None, ssh_keys: Vec::new() });
    let address = SeedAddress::Static { address: [192, 0, 2, 10].into(), prefix: 24, gateway: None };
    let original = FirstBoot { user: user("ops"), address, ..FirstBoot::default() };
    let copy = |user| FirstBoot { user, is_copy: true, ..FirstBoot::default() };

    assert_eq!(FirstBoot::of_copy(None, Some(original.clone())), copy(user("ops")));
    assert_eq!(FirstBoot::of_copy(Some(copy(user("ada"))), Some(original)), copy(user("ada")));
    assert_eq!(FirstBoot::of_copy(None, None).custom_user_data(), None);
}

#[test]
fn a_guest_has_not_run_while_every_start_was_refused() {
    use VmExitKind::{Crashed, Refused};
    let cases: [(&[VmExitKind], bool); 4] = [
        (&[Refused], false),
        (&[Refused, Refused], false),
        (&[Refused, Crashed], true),
        (&[Crashed, Refused], true),
    ];
    for (endings, has_run) in cases {
        let (mut map, ..) = prepared();
        let vm = VmId(1);
        for &ending in endings {
            must_apply(
                &mut map,
                Command::Vm(VmCommand::Start { vm, expect: None, host: HostId(1), now: CLOCK }),
            );
            let process = map.vms[&vm].run.expect("it has started").process;
            let ended = VmExit { ending, ..VmExit::default() }.into();
            must_apply(&mut map, Command::Vm(VmCommand::Ended { vm, process, ended }));
        }
        assert_eq!(map.vms[&vm].ran_before(map.version + 1), has_run, "{endings:?}");
    }
}

#[test]
fn the_same_data_keeps_its_instance_id_until_the_vm_gets_a_new_identity() {
    let (map, ..) = prepared();
    let mut vm = Vm::clone(&map.vms[&VmId(1)]);
    vm.spec.make_mut().interfaces =
        [1, 2].map(|n| Interface { mac: [n; 6], ..Interface::default() }.into()).into();
    vm.ended = Some(VmExit::default());
    let set = |vm: &Vm, old: Option<&Seed>, wanted: FirstBoot| {
        let later = ClusterMap { version: map.version + u64::from(old.is_some()), ..map.clone() };
        Seed::read(&change_seed(&later, vm, old, wanted, CLOCK).expect("it is valid").image).expect("a seed")
    };
    let with = |text: &str| FirstBoot { user_data: Some(text.into()), ..FirstBoot::default() };

    for (data, renewal) in [
        (FirstBoot::default(), SeedRenewal::Automatic),
        (FirstBoot::of_copy(None, None), SeedRenewal::Automatic),
        (with("#!/bin/sh\n"), SeedRenewal::RepeatsUserData),
        (with(r#"{"ignition": {"version": "3.4.0"}}"#), SeedRenewal::Needless),
    ] {
        let old = set(&vm, None, data.clone());
        let shown = FirstBoot { user_data: data.custom_user_data().map(String::from), ..data };
        assert_eq!(set(&vm, Some(&old), shown.clone()), old);

        let renewed = set(&Vm { uuid: !vm.uuid, ..vm.clone() }, Some(&old), shown);
        assert_ne!(renewed.instance_id, old.instance_id);
        assert_eq!(SeedRenewal::of(&map, &vm, &old), renewal);
    }
}

#[test]
fn the_task_of_a_template_avoids_a_taken_name_and_explains_a_deleted_source() {
    let (mut map, parts, image) = prepared();
    let subject = Subject::Vm(VmId(1));
    let name = format!("template-{}", map.last_task + 1);
    let new = NewSnapshot {
        subject,
        name: name.clone(),
        description: None,
        kind: SnapshotKind::Manual,
        now: CLOCK,
    };
    let Ok(CommandResult::Snapshots(snapshots)) =
        apply(&mut map, Command::Snapshot(SnapshotCommand::Begin(new.into())))
    else {
        panic!("no snapshot")
    };
    must_apply(
        &mut map,
        Command::Snapshot(SnapshotCommand::Finish { subject, snapshots, was_frozen: false }),
    );
    let Ok(CommandResult::Task(task)) = apply(&mut map, create(image)) else { panic!("no task") };
    assert_eq!(map.snapshot(parts[0]).expect("it exists").name, format!("{name}-2"));
    assert_eq!(map.lost_source(task, &map), None);

    for (command, words) in [
        (Command::Snapshot(SnapshotCommand::Delete { snapshots: parts }), "-2 was deleted"),
        (
            Command::Bin(BinCommand::Add { subject, now: CLOCK }),
            "machine web or one of its disks was deleted",
        ),
        (Command::Vm(VmCommand::Delete { vm: VmId(1) }), "machine web or one of its disks was deleted"),
    ] {
        let mut later = map.clone();
        must_apply(&mut later, command);
        assert!(map.lost_source(task, &later).is_some_and(|why| why.contains(words)), "{words}");
    }
}
