//! Tables of requests that create, change or restart VMs. Each row has a part of the expected plan or refusal.

use crate::common::{CLOCK, activate, must_apply};
use crate::rules::Rig;
use holdfast_cluster::*;
use holdfast_director::new_vm::FirstBoot;
use holdfast_director::vm_requests::{
    self, Change, Copies, Creation, DiskAddition, ExtraDisk, ImageDisk, Power, Refusal, SourceFile, map_after,
};
use holdfast_types::{SnapshotId, VolumeId};

const MIB: u64 = 1 << 20;
/// A layout that has just enough room for the failure of one host.
const FULL: &str = "abc|def|gh";

type Row<R> = (fn(&mut R), &'static str);

/// Edits `base` as each row says, and compares the outcome.
#[track_caller]
fn check<R: Clone>(base: &R, plan: impl Fn(R) -> Result<String, Refusal>, rows: &[Row<R>]) {
    let mut wrong = Vec::new();
    for (number, (edit, expected)) in rows.iter().enumerate() {
        let mut request = base.clone();
        edit(&mut request);
        let outcome = plan(request).unwrap_or_else(|refusal| format!("{refusal:?}"));
        if !outcome.contains(expected) {
            wrong.push(format!("row {number}: expected {expected}, found {outcome}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

fn creation() -> Creation {
    Creation {
        name: "new".into(),
        uuid: 1,
        settings: VmSettingsPatch { memory: Some(256 * MIB), ..Default::default() },
        disks: vec![ExtraDisk { size: Some(MIB), ..Default::default() }],
        pool: DEFAULT_POOL.into(),
        uefi_bytes: Some(MIB),
        now: CLOCK,
        ..Default::default()
    }
}

fn image(name: &str, size: Option<u64>) -> Option<ImageDisk> {
    Some(ImageDisk { name: name.into(), size, ..Default::default() })
}

fn file(size: u64, kind: ImageKind) -> Option<SourceFile> {
    Some(SourceFile { size, kind, ..Default::default() })
}

fn create(map: &ClusterMap, request: &Creation) -> Result<String, Refusal> {
    let origins =
        Vec::from_iter(vm_requests::volumes_to_clone(map, request)?.into_iter().map(SnapshotId::live));
    let (kind, new) = match vm_requests::create(map, request, &origins)? {
        Command::Vm(VmCommand::Create(new)) => ("lasting", new),
        Command::Task(TaskCommand::CreateVm { vm, .. }) => ("temporary", vm),
        other => panic!("{other:?}"),
    };
    let disks =
        Vec::from_iter(new.disks.iter().map(|disk| format!("{}*{}", disk.name, disk.copies))).join(" ");
    let NewDisk { bus, size, .. } = &*new.disks[0];
    let task = &new.task.as_ref().unwrap().description;
    Ok(format!("{kind} after {:?}, {:?}, [{disks}] {bus:?} of {size}, {task}", new.checked_after, new.wanted))
}

#[test]
fn a_creation_is_checked_again_if_another_vm_has_grown_meanwhile() {
    let mut map = Rig::new("a||", "").map;
    let creation = vm_requests::create(&map, &creation(), &[]).unwrap();

    map.vms.values_mut().for_each(|vm| vm.make_mut().settings_mut().memory += 1 << 20);

    assert_eq!(holdfast_cluster::apply(&mut map, creation), Err(holdfast_cluster::CommandError::MapChanged));
}

#[test]
fn a_new_vm_gets_its_defaults_or_is_refused() {
    let map = Rig::new("a||", "").map;
    let rows: &[Row<Creation>] = &[
        (|_| (), "Running, [new*3]"),
        (|it| it.is_stopped = true, "Stopped"),
        (|it| it.copies = Some(2), "[new*2]"),
        (|it| it.first_boot = Some(FirstBoot::default()), "[new*3 new-seed*3]"),
        (|it| it.settings.tpm = Some(true), "[new*3 new-uefi*3]"),
        (|it| it.settings.windows = Some(true), "[new*3 new-uefi*3] Sata"),
        (|it| it.disks.push(ExtraDisk { boot_rank: Some(1), ..it.disks[0].clone() }), "[new-2*3 new*3]"),
        (
            |it| it.disks[0] = ExtraDisk { source: file(5000, ImageKind::Disk), ..Default::default() },
            "of 8192,",
        ),
        (|it| it.disks[0].source = file(MIB + 1, ImageKind::Disk), "SmallerThanFile"),
        (|it| it.disks[0].source = file(MIB, ImageKind::Iso), "IsoAsHardDisk"),
        (|it| it.disks[0].size = None, "DiskWithoutSize"),
        (|it| it.uuid = b'a'.into(), "UuidTaken"),
        (|it| it.settings.cpu = Some("z80".into()), "UnknownCpu"),
    ];
    check(&creation(), |it| create(&map, &it), rows);

    let mut secure = creation();
    secure.settings.secure_boot = Some(true);
    let rows: &[Row<Creation>] = &[
        (|it| it.settings.uefi = Some(false), "SecureBootNeedsUefi"),
        (|it| it.settings.memory = Some(255 * MIB), "TooLittleMemoryForUefi"),
        (|it| it.disks[0].source = file(MIB, ImageKind::Disk), "FirmwareUnstated"),
        (|it| it.disks[0].bus = Some(DiskBus::LsiSas), "Unbootable"),
        (|it| it.uefi_bytes = None, "NoUefiFirmware"),
    ];
    check(&secure, |it| create(&map, &it), rows);
}

#[test]
fn an_image_is_cloned_only_if_the_clone_is_as_safe_as_requested() {
    let mut map = Rig::new("||", "").map;
    let ready = Image { volume: VolumeId(1), ..Image::default() };
    map.images.insert("iso".into(), Image { kind: ImageKind::Iso, ..ready.clone() }.into());
    map.images.insert("half".into(), Image { creation_task: Some(TaskId(1)), ..ready.clone() }.into());
    map.images.insert("os".into(), ready.into());

    let rows: &[Row<Creation>] = &[
        (|_| (), "of 3221225472, clone image os"),
        (|it| it.copies = Some(2), "clone image os"),
        (|it| it.copies = Some(4), "copy image os"),
        (|it| it.pool = "fast".into(), "copy image os"),
        (|it| it.image.as_mut().unwrap().full_copy = true, "copy image os"),
        (|it| it.image = image("os", Some(MIB)), "SmallerThanImage"),
        (|it| it.image = image("iso", None), "WrongImage"),
        (|it| it.image = image("half", None), "ImageUnfinished"),
        (|it| it.image = image("other", None), "NoSuchImage"),
        (|it| it.settings.windows = Some(true), "FirmwareUnstated"),
    ];
    check(
        &Creation { image: image("os", None), overcommit: true, ..creation() },
        |it| create(&map, &it),
        rows,
    );
}

#[test]
fn an_image_with_lost_blocks_gives_no_vm() {
    let mut map = Rig::new("||", "").map;
    let name = "image-os".into();
    let pool = DEFAULT_POOL.into();
    let make = VolumeCommand::Create { name, size: MIB, copies: 1, pool, created: CLOCK };
    must_apply(&mut map, Command::Volume(make));
    let volume = map.volume_named("image-os").unwrap().id;
    map.images.insert("os".into(), Image { volume, ..Image::default() }.into());
    let request = Creation { image: image("os", None), overcommit: true, copies: Some(1), ..creation() };
    assert!(create(&map, &request).is_ok());

    let host = map.segments_of(volume).next().unwrap().members[0].host;
    let down = HostCommand::Down { host, incarnation: map.hosts[&host].incarnation };
    must_apply(&mut map, Command::Host(down));
    must_apply(&mut map, Command::Host(HostCommand::Lost { host, accept_loss: true }));
    must_apply(&mut map, Command::Volume(VolumeCommand::Salvage { volume, now: CLOCK }));
    assert!(format!("{:?}", create(&map, &request)).contains("ImageWithLostBlocks"));
}

#[test]
fn a_new_vm_must_fit_unless_it_is_temporary_or_overcommitted() {
    assert!(create(&Rig::new("a|b|", "").map, &creation()).unwrap().contains("lasting after Some(2)"));

    let map = Rig::new(FULL, "").map;
    let rows: &[Row<Creation>] = &[
        (|_| (), "NoRoom(Failover)"),
        (|it| it.is_stopped = true, "NoRoom(Failover)"),
        (|it| it.settings.high_availability = Some(false), "NoRoom(Failover)"),
        (|it| it.overcommit = true, "lasting after None"),
        (|it| it.owner = Some(TaskId(1)), "temporary after None"),
        (|it| it.settings.memory = Some(4000 * MIB), "NoRoom(Memory"),
    ];
    check(&creation(), |it| create(&map, &it), rows);
}

fn settings(change: &mut Change) -> &mut VmSettingsPatch {
    change.record.settings.make_mut()
}

/// Changes VM `a`, and returns its memory and the copies of its volumes.
fn change(rig: &Rig, mut request: Change) -> Result<String, Refusal> {
    request.record.now = CLOCK;
    let after = map_after(&rig.map, &vm_requests::change(&rig.map, rig.vm('a'), request)?)?;
    let vm = after.vm_named("a").unwrap();
    let copies = Vec::from_iter(vm.spec.volumes().map(|id| after.volumes[&id].copies));
    Ok(format!("{} MiB {copies:?}", vm.settings_at_start().memory_mib()))
}

#[test]
fn a_change_must_fit_and_agree_with_the_firmware() {
    let mut rig = Rig::new(FULL, "");
    let mut larger = Change::default();
    settings(&mut larger).memory = Some(400 * MIB);
    let rows: &[Row<Change>] = &[
        (|_| (), "NoRoom(Failover)"),
        (|it| it.overcommit = true, "400 MiB [3]"),
        (|it| settings(it).memory = Some(128 * MIB), "128 MiB [3]"),
        (|it| settings(it).memory = Some(4000 * MIB), "NoRoom(Memory"),
        (|it| settings(it).cpu = Some("z80".into()), "UnknownCpu"),
        (|it| settings(it).tpm = Some(true), "TpmNeedsUefi"),
    ];
    check(&larger, |it| change(&rig, it), rows);

    rig.settings('a').uefi = true;
    rig.settings('a').tpm = true;
    let rows: &[Row<Change>] = &[
        (|it| settings(it).uefi = Some(false), "BiosWouldDrop { secure_boot: false, tpm: true }"),
        (|it| settings(it).memory = Some(128 * MIB), "TooLittleMemoryForUefi"),
    ];
    check(&larger, |it| change(&rig, it), rows);
}

#[test]
fn settings_and_copies_change_together_or_not_at_all() {
    let mut rig = Rig::new("a|||", "");
    activate(&mut rig.map);
    let copies = Some(Copies { count: 2, may_lower: true });
    let mut both = Change { copies, overcommit: true, uefi_bytes: Some(MIB), ..Change::default() };
    settings(&mut both).memory = Some(300 * MIB);

    let rows: &[Row<Change>] = &[
        (|_| (), "300 MiB [2]"),
        (|it| settings(it).uefi = Some(true), "300 MiB [2, 2]"),
        (|it| it.copies = Some(Copies { count: 4, may_lower: false }), "300 MiB [4]"),
        (|it| it.copies = Some(Copies { count: 2, may_lower: false }), "WouldLower"),
        (|it| it.copies = Some(Copies { count: 5, may_lower: false }), "Command("),
        (|it| settings(it).cpus = Some(0), "Processors"),
    ];
    check(&both, |it| change(&rig, it), rows);
}

#[test]
fn an_added_disk_has_a_size_exactly_if_its_volume_is_new() {
    let rig = Rig::new("a||", "");
    let add = |request| {
        let disk = vm_requests::add_disk(&rig.map, rig.vm('a'), request, CLOCK)?;
        Ok(format!("{} {}*{}", disk.volume.map_or("create", |_| "attach"), disk.new.name, disk.new.copies))
    };
    let rows: &[Row<DiskAddition>] = &[
        (|_| (), "create a-2*3"),
        (|it| it.copies = Some(1), "create a-2*1"),
        (|it| it.size = None, "NoSizeForNewVolume"),
        (|it| it.volume = Some("demo".into()), "SizeForExistingVolume"),
        (|it| *it = DiskAddition { volume: Some("demo".into()), ..Default::default() }, "attach demo"),
    ];
    check(&DiskAddition { size: Some(MIB), ..Default::default() }, add, rows);
}

#[test]
fn only_a_restart_must_fit_and_predecessors_come_first() {
    // The cluster has room for the added memory of `a` or of `b`. VM `z` is off, and `d` starts after `e`.
    let mut rig = Rig::new("abc|defg|hijk", "z");
    rig.want('z', DesiredState::Stopped);
    rig.resize('a', 400);
    rig.resize('b', 400);
    let order = StartOrderChange { add_after: [rig.vm('e').id].into(), ..Default::default() };
    let change = VmChange { start_order: order.into(), ..VmChange::default() }.into();
    let vm = rig.vm('d').id;
    must_apply(&mut rig.map, Command::Vm(VmCommand::Change { vm, change }));

    let rows = [
        ("a", Power::Restart, "[a restarts]"),
        ("az", Power::Restart, "[a restarts]"),
        ("ab", Power::Restart, "StaysOff"),
        ("ab", Power::Want(DesiredState::ShutDown), "[a ShutDown, b ShutDown]"),
        ("z", Power::Want(DesiredState::Running), "[z Running]"),
        ("de", Power::Want(DesiredState::Running), "[e Running, d Running]"),
    ];
    let describe = |(vm, command): &(&Vm, SingleCommand)| match command {
        SingleCommand::Vm(VmCommand::Restart { .. }) => format!("{} restarts", vm.name),
        SingleCommand::Vm(VmCommand::SetDesiredState { wanted, .. }) => format!("{} {wanted:?}", vm.name),
        other => panic!("{other:?}"),
    };
    for (names, request, expected) in rows {
        let vms = names.chars().map(|name| rig.vm(name)).collect();
        let outcome = match vm_requests::power(&rig.map, vms, request, CLOCK) {
            Ok(planned) => format!("[{}]", Vec::from_iter(planned.iter().map(describe)).join(", ")),
            Err(refusal) => format!("{refusal:?}"),
        };
        assert!(outcome.contains(expected), "{request:?} of {names}: {outcome}");
    }
}
