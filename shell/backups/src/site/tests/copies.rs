//! Takes random VMs through every way that copies one, and compares what the guest sees and what protects it.
//!
//! No literal of settings here has `..`, so a new setting does not compile until it gets random values.

use super::sites::*;
use crate::new_object::restored;
use crate::site::trial::{begin_restore, end_task};
use fastrand::Rng;
use holdfast_agent::{HostFeatures, launch};
use holdfast_api::backups::RestoreBackup;
use holdfast_api::site_restore::RestoreSite;
use holdfast_backup_core::site::LatestBackup;
use holdfast_cluster::*;
use holdfast_director::divergence::{Copying, Divergence};
use holdfast_director::vm_requests::{self, Creation, ImageDisk, TemplateRequest, make_template};
use holdfast_settings::{Allowance, DiskLimits, PortSettings, Rate};
use holdfast_types::{DiskRole, ProcessId, SnapshotKind, VmId, VolumeClient};
use holdfast_vm::{Firmware, Launch};
use holdfast_vms::blueprint::Blueprint;
use std::collections::BTreeSet;

const SEEDS: u64 = 40;
const CDROM: &str = "rescue";

/// Copies the VM `db`, and returns the map with the copy, and its name.
type Way = fn(ClusterMap, VmId) -> (ClusterMap, &'static str);

const WAYS: [(Copying, Way); 5] = [
    (Copying::Clone, clone),
    (Copying::Template, template),
    (Copying::Bin, bin),
    (Copying::Backup, backup),
    (Copying::Site, site),
];

fn clone(mut map: ClusterMap, vm: VmId) -> (ClusterMap, &'static str) {
    let parts = snapshot(&mut map, Subject::Vm(vm), SnapshotKind::Manual);
    let source = |part: &_| NewDisk { content: Some(DiskContent::Clone(*part)), ..blank("", 1 << 20) };
    let blueprint = Blueprint::of(&map, &map.vms[&vm], &parts).unwrap();
    let new = blueprint.new_clone(&map, "copy", parts.iter().map(source).collect(), None, None).unwrap();
    create(&mut map, new);
    (map, "copy")
}

fn template(mut map: ClusterMap, vm: VmId) -> (ClusterMap, &'static str) {
    let parts = snapshot(&mut map, Subject::Vm(vm), SnapshotKind::Origin);
    let request = TemplateRequest { name: "gold".into(), ..TemplateRequest::default() };
    let image = make_template(&map, &map.vms[&vm], &parts, &request).unwrap();
    let mut interfaces = image.template.as_ref().unwrap().interfaces.clone();
    add_image(&mut map, image);

    (0..)
        .zip(&mut interfaces)
        .for_each(|(number, interface)| interface.make_mut().mac = [2, 0, 0, 0, 1, number]);
    let image = ImageDisk { name: "gold".into(), keeps_pools: true, full_copy: true, ..ImageDisk::default() };
    let request = Creation {
        name: "copy".into(),
        uuid: 77,
        history: 77,
        image: Some(image),
        interfaces,
        pool: DEFAULT_POOL.into(),
        overcommit: true,
        ..Creation::default()
    };
    let command = vm_requests::create(&map, &request, &[]).unwrap();
    must(&mut map, command);
    (map, "copy")
}

fn bin(mut map: ClusterMap, vm: VmId) -> (ClusterMap, &'static str) {
    must(&mut map, Command::Bin(BinCommand::Add { subject: Subject::Vm(vm), now: NOW }));
    let entry = *map.bin.keys().next().unwrap();
    must(&mut map, Command::Bin(BinCommand::Restore { entry, name: "db".into(), identity: None }));
    (map, "db")
}

fn backup(mut map: ClusterMap, vm: VmId) -> (ClusterMap, &'static str) {
    let manifest = back_up(&mut map, Subject::Vm(vm), 0).manifest.unwrap();
    let mut new = surroundings(2);
    let vm = restored(&new, &manifest, "db".into(), &RestoreBackup::default()).unwrap();
    let task = begin_restore(&mut new, TARGET, vm).unwrap();
    end_task(&mut new, task, false);
    (new, "db")
}

/// The backups date from before the VM got its limits, so these must come from the site's description.
fn site(map: ClusterMap, vm: VmId) -> (ClusterMap, &'static str) {
    let mut earlier = map.clone();
    let disks = &mut earlier.vms.get_mut(&vm).unwrap().make_mut().spec.make_mut().disks;
    disks.iter_mut().for_each(|disk| disk.make_mut().limits = DiskLimits::default());
    let image = Subject::Image(map.images[CDROM].volume);
    let mut backups: Vec<LatestBackup> = back_up_all_vms(&mut earlier, 0);
    backups.push(back_up(&mut earlier, image, 0));

    let mut new = cluster(2, 1);
    let described = ClusterMap { version: earlier.version, ..map };
    let planned = plan(&described, backups, &new, &RestoreSite { force: true, ..RestoreSite::default() });
    follow(planned, &mut new);
    (new, "db")
}

fn add_image(map: &mut ClusterMap, image: NewImage) {
    let CommandResult::Task(task) = must(map, Command::Image(ImageCommand::Create(image.into()))) else {
        panic!("no task")
    };
    end_task(map, task, false);
}

/// Returns a cluster with everything that the random VMs refer to. The IDs of its volumes depend on `id`.
fn surroundings(id: u128) -> ClusterMap {
    let mut map = cluster(id, 1);
    map.next_volume += 3 - id as u64;

    let network = Network { name: "lan".into(), bridge: "br0".into(), ..Network::default() };
    must(&mut map, Command::Network(NetworkCommand::Create(network.into())));
    let disk = blank("image-rescue", 1 << 20).into();
    add_image(&mut map, NewImage { name: CDROM.into(), disk, kind: ImageKind::Iso, ..NewImage::default() });
    map
}

fn random_settings(random: &mut Rng) -> VmSettings {
    let uefi = random.bool();
    let mut boot = vec![BootDevice::Disk, BootDevice::Cdrom, BootDevice::Network];
    random.shuffle(&mut boot);
    VmSettings {
        cpus: 2 * random.u16(1..4),
        memory: random.u64(128..1024) << 20,
        uefi,
        windows: random.bool(),
        boot,
        cdroms: Vec::from_iter(random.bool().then(|| CDROM.into())),
        high_availability: random.bool(),
        priority: random.u8(..),
        cpu: if random.bool() { "host".into() } else { VmSettings::default().cpu },
        physical_block_size: if random.bool() { 512 } else { 4096 },
        secure_boot: uefi && random.bool(),
        tpm: uefi && random.bool(),
        freeze: random.bool(),
        cores_per_socket: random.u16(..=2),
    }
}

fn random_disk(random: &mut Rng, is_first: bool) -> DiskSettings {
    let bus = random
        .choice(Vec::from_iter(DiskBus::ALL.into_iter().filter(|bus| !is_first || bus.can_boot(true))))
        .unwrap();
    let limits = DiskLimits { iops: 10 * random.u64(..3), bandwidth: random.u64(..3) << 20 };
    DiskSettings {
        bus,
        read_only: !is_first && bus != DiskBus::Sata && random.bool(),
        limits: if bus.takes_limits() { limits } else { DiskLimits::default() },
        // The small numbers collide with each other, and with the IDs of volumes.
        serial_number: random.u64(..8),
    }
}

fn random_interface(random: &mut Rng, slot: u8) -> Interface {
    let network = if random.bool() { "lan" } else { USER_NETWORK };
    let port = PortSettings {
        is_down: random.bool(),
        rate: Rate::try_from(random.u64(..3) * 80_000_000).ok(),
        allowed: Allowance::ALL.into_iter().filter(|_| random.bool()).collect(),
    };
    let model = random.choice([InterfaceModel::default(), InterfaceModel::E1000e]).unwrap();
    let interface =
        Interface { mac: [2, 0, 0, 0, 0, slot], network: network.into(), slot, ..Interface::default() };
    interface.with_settings(InterfaceSettings { model, port }.fitting(network))
}

/// Returns a cluster with the random VM `db`.
fn random_vm(random: &mut Rng) -> (ClusterMap, VmId) {
    let mut map = surroundings(1);
    let settings = random_settings(random);
    let mut slots = Vec::from_iter(0..8);
    random.shuffle(&mut slots);

    let interfaces =
        slots[..random.usize(..3)].iter().map(|slot| random_interface(random, *slot).into()).collect();
    let labels =
        Labels { tags: [format!("tag-{}", random.u8(..))].into(), note: random.alphanumeric().into() };
    let start_order = StartOrder {
        after: [random.u128(100..)].into(),
        wait_seconds: random.u32(1..100),
        ready: if random.bool() { Readiness::Agent } else { Readiness::default() },
        ready_delay_seconds: random.u32(..100),
    };
    let mut new =
        NewVm { name: "db".into(), uuid: 5, labels: labels.into(), start_order, ..NewVm::default() };

    for (position, slot) in slots[..random.usize(1..5)].iter().copied().enumerate() {
        let disk = NewDisk { slot: Some(slot), ..blank(&format!("db-{slot}"), 1 << 20) };
        let disk = new.configure(disk, random_disk(random, position == 0));
        new.disks.push(disk.into());
        new.outliving_slots.extend((position > 0 && random.bool()).then_some(slot));
    }
    if settings.uefi {
        new.disks.push(NewDisk { role: DiskRole::Uefi, ..blank("db-uefi", 1 << 20) }.into());
    }
    new.spec = VmSpec { settings: settings.into(), interfaces, ..VmSpec::default() }.into();
    let vm = create(&mut map, new);

    let volumes = Vec::from_iter(map.vms[&vm].spec.disks.iter().map(|disk| disk.volume));
    for subject in volumes.iter().copied().map(Subject::Volume).chain([Subject::Vm(vm)]) {
        let given = serde_json::json!({ "every_seconds": 3600 * random.u64(1..9), "keep": random.u16(1..9) });
        let schedule =
            holdfast_host::view::schedules::cluster_schedule(serde_json::from_value(given).unwrap());
        let schedule = random.bool().then(|| schedule.unwrap());
        must(&mut map, Command::Snapshot(SnapshotCommand::SetSchedule { subject, schedule }));
    }
    for volume in volumes.into_iter().filter(|_| random.bool()) {
        let clients = vec![VolumeClient::Nbd("192.0.2.7".into())];
        must(&mut map, Command::Volume(VolumeCommand::SetClients { volume, clients, are_inherited: false }));
    }
    (map, vm)
}

/// Everything about a VM that does not depend on the IDs of its cluster.
#[derive(Debug, PartialEq)]
struct View {
    guest: Launch,
    settings: VmSettings,
    labels: Labels,
    start_order: StartOrder,
    /// The snapshot schedule of the VM, and then that of each disk.
    schedules: Vec<Option<(u64, Retention)>>,
    clients: Vec<Vec<VolumeClient>>,
    attached_slots: Vec<u8>,
}

fn view(map: &ClusterMap, name: &str, ignored: &[Divergence]) -> View {
    let mut map = map.clone();
    let mut vm = Vm::clone(map.vm_named(name).unwrap());
    for difference in ignored {
        let spec = vm.spec.make_mut();
        match difference {
            Divergence::Identity => {
                spec.interfaces.iter_mut().for_each(|interface| interface.make_mut().mac = [0; 6]);
                spec.disks.retain(|disk| disk.role != DiskRole::Seed);
                vm.uuid = 0;
            }
            Divergence::Labels => vm.labels = Default::default(),
            Divergence::Predecessors => vm.start_order.after.clear(),
            Divergence::Readiness => {
                vm.start_order = StartOrder { after: vm.start_order.after, ..Default::default() }
            }
            Divergence::Cdroms => spec.settings.make_mut().cdroms.clear(),
            Divergence::Schedules => map.snapshot_schedules.clear(),
            Divergence::Clients => map.volumes.values_mut().for_each(|volume| volume.clients.clear()),
            Divergence::Ownership => {
                spec.disks.iter_mut().for_each(|disk| disk.make_mut().outlives_vm = false)
            }
            Divergence::AttachedVolumes => spec.disks.retain(|disk| !disk.outlives_vm),
        }
    }

    // The guest does not see the names of its exports.
    let mut guest = launch(&map, &HostFeatures::default(), &vm, ProcessId(1));
    guest.disks.iter_mut().for_each(|disk| disk.export.clear());
    guest.tpm.iter_mut().for_each(String::clear);
    if let Firmware::Uefi { variables, .. } = &mut guest.firmware {
        variables.clear();
    }

    let disks = || vm.spec.disks.iter();
    let subjects = [Subject::Vm(vm.id)].into_iter().chain(disks().map(|disk| Subject::Volume(disk.volume)));
    let schedule = |subject| map.snapshot_schedules.get(&subject).map(|it| (it.every_seconds, it.retention));
    View {
        guest: Launch { name: String::new(), generation_id: 0, ..guest },
        settings: VmSettings::clone(&vm.spec.settings),
        labels: Labels::clone(&vm.labels),
        start_order: vm.start_order.clone(),
        schedules: subjects.map(schedule).collect(),
        clients: disks().map(|disk| map.volumes[&disk.volume].clients.clone()).collect(),
        attached_slots: disks().filter(|disk| disk.outlives_vm).map(|disk| disk.slot).collect(),
    }
}

fn assert_serials_differ(vm: &Vm) {
    let serials = BTreeSet::from_iter(vm.spec.disks.iter().map(|disk| disk.settings().serial()));
    assert_eq!(serials.len(), vm.spec.disks.len(), "{:?}", vm.spec.disks);
}

#[test]
fn a_copy_differs_from_its_vm_exactly_as_intended() {
    for (way, copy) in WAYS {
        let intended = way.divergences();
        let mut seen = BTreeSet::new();
        for seed in 0..SEEDS {
            let (original, vm) = random_vm(&mut Rng::with_seed(seed));
            let (after, name) = copy(original.clone(), vm);
            assert_eq!(
                view(&after, name, intended),
                view(&original, "db", intended),
                "{way:?} with seed {seed}"
            );
            assert_serials_differ(after.vm_named(name).unwrap());

            for difference in intended {
                let others = Vec::from_iter(intended.iter().copied().filter(|other| other != difference));
                let differs = view(&after, name, &others) != view(&original, "db", &others);
                let is_reported = difference.affects(&original, &original.vms[&vm]);
                assert_eq!(is_reported, differs, "{difference:?} of {way:?} with seed {seed}");
                seen.extend(differs.then_some(*difference));
            }
        }
        assert_eq!(seen, intended.iter().copied().collect(), "{way:?} no longer has all these differences");
    }
}

#[test]
fn a_restored_disk_keeps_its_serial_number_when_it_is_attached_again_and_no_new_disk_takes_it() {
    for seed in 0..SEEDS {
        let (original, vm) = random_vm(&mut Rng::with_seed(seed));
        let (mut map, name) = backup(original, vm);
        let before = map.vm_named(name).unwrap().clone();
        let vm = before.id;
        let [_, .., last] = &before.spec.disks[..] else { continue };

        must(&mut map, Command::Vm(VmCommand::RemoveDevice { vm, device: VmDevice::Disk(last.volume) }));
        for (volume, name) in [(None, "a"), (None, "b"), (Some(last.volume), "")] {
            let disk = AddedDisk { volume, new: blank(name, 1 << 20), created: NOW }.into();
            must(&mut map, Command::Vm(VmCommand::AddDisk { vm, disk }));
        }
        assert_eq!(map.vms[&vm].spec.disks.last().unwrap().settings().serial(), last.settings().serial());
        assert_serials_differ(&map.vms[&vm]);

        // The new disks keep theirs too, in whichever order they return.
        let serials = |map: &ClusterMap| {
            BTreeSet::from_iter(map.vms[&vm].spec.disks.iter().map(|it| (it.volume, it.settings().serial())))
        };
        let expected = serials(&map);
        let added = ["b", "a"].map(|name| map.volume_named(name).unwrap().id);
        for volume in added {
            must(&mut map, Command::Vm(VmCommand::RemoveDevice { vm, device: VmDevice::Disk(volume) }));
        }
        for volume in added {
            let disk = AddedDisk { volume: Some(volume), new: blank("", 1 << 20), created: NOW }.into();
            must(&mut map, Command::Vm(VmCommand::AddDisk { vm, disk }));
        }
        assert_eq!(serials(&map), expected, "seed {seed}");
    }
}

#[test]
fn a_backup_of_version_0_2_gives_its_disks_the_serial_numbers_of_their_volumes() {
    let mut map = surroundings(1);
    let new = plain_vm(&map, "db", 128, blank("db", 1 << 20));
    let vm = create(&mut map, new);
    let settings = map.vms[&vm].spec.disks[0].settings();

    let mut manifest = back_up(&mut map, Subject::Vm(vm), 0).manifest.unwrap();
    manifest.description = manifest.description.replace("serial_number", "unknown");
    let Restored::Vm(new, ..) =
        restored(&cluster(2, 1), &manifest, "db".into(), &RestoreBackup::default()).unwrap()
    else {
        panic!("no VM")
    };
    assert_eq!(new.settings_of(&new.disks[0], 0), settings);
}
