//! Templates, from the snapshot of their original to the end of their task.

use crate::common::*;
use holdfast_cluster::*;
use holdfast_director::new_vm::FirstBoot;
use holdfast_director::vm_requests::{TemplateRequest, make_template};
use holdfast_types::{SnapshotId, SnapshotKind, VmId};
use holdfast_vm::{SeedAddress, SeedUser};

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
