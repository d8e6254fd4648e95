//! Plans the creation of a VM.

use super::{Refusal, extra_slots, hardware, template_named};
use crate::fit::{Demand, check_fit};
use crate::new_vm::{self, FirstBoot};
use alloc::{format, string::String, vec::Vec};
use holdfast_cluster::{
    ClusterMap, Command, CommandError, DesiredState, DiskBus, DiskContent, DiskSettings, ImageKind,
    ImportOrigin, ImportRun, Interface, Labels, NewDisk, NewTask, NewVm, TaskCommand, TaskId, Template,
    TemplatePart, UnixSeconds, VmCommand, VmSettings, VmSettingsPatch, VmSpec, check_boots, check_hard_disk,
};
use holdfast_types::{BLOCK_BYTES, DiskRole, Growing, SnapshotId, VolumeId};

/// A request for a new VM.
#[derive(Clone, Debug, Default)]
pub struct Creation {
    pub name: String,
    pub uuid: u128,
    /// A random value for [`NewVm::history`].
    pub history: u128,
    pub settings: VmSettingsPatch,
    pub image: Option<ImageDisk>,
    /// The disks besides those of the image, in the slots of [`extra_slots`].
    pub disks: Vec<ExtraDisk>,
    pub pool: String,
    pub copies: Option<u8>,
    pub interfaces: Vec<Growing<Interface>>,
    pub first_boot: Option<FirstBoot>,
    pub labels: Labels,
    pub is_stopped: bool,
    pub overcommit: bool,
    /// The task that the VM must not outlast.
    pub owner: Option<TaskId>,
    pub imported_from: Option<ImportOrigin>,
    pub import_run: Option<ImportRun>,
    /// The task that fills the disks. The plan writes its description.
    pub task: NewTask,
    /// The size of a volume for UEFI variables, or `None` if the firmware is not installed.
    pub uefi_bytes: Option<u64>,
    pub now: UnixSeconds,
}

/// A first disk that starts as an image. A template brings its further disks along.
#[derive(Clone, Debug, Default)]
pub struct ImageDisk {
    pub name: String,
    pub size: Option<u64>,
    pub bus: Option<DiskBus>,
    pub full_copy: bool,
    /// True if the request names no pool, so that a template's disks stay in theirs.
    pub keeps_pools: bool,
    /// The configuration on a template's seed, which the caller has read.
    pub unapplied: Option<FirstBoot>,
}

/// A disk that starts empty, or as a copy of a file.
#[derive(Clone, Debug, Default)]
pub struct ExtraDisk {
    pub size: Option<u64>,
    pub source: Option<SourceFile>,
    pub bus: Option<DiskBus>,
    pub read_only: bool,
    pub boot_rank: Option<u32>,
}

/// A file that the caller has examined.
#[derive(Clone, Debug, Default)]
pub struct SourceFile {
    pub path: String,
    pub format: String,
    pub kind: ImageKind,
    pub size: u64,
}

impl Creation {
    /// Returns true if the VM must leave the failover capacity intact. The map then refuses its command if another VM is
    /// created first.
    pub fn must_fit(&self) -> bool {
        self.owner.is_none() && !self.overcommit
    }

    fn copies_in(&self, map: &ClusterMap) -> u8 {
        self.copies.unwrap_or_else(|| map.default_copies())
    }
}

/// Returns the image's volumes that should be cloned. A clone must be as safe as the request demands.
///
/// The caller then takes their snapshots, so wrong settings and disks are refused here already.
pub fn volumes_to_clone(map: &ClusterMap, request: &Creation) -> Result<Vec<VolumeId>, Refusal> {
    let Parts { disks, .. } = Parts::of(map, request, &[])?;
    if request.image.as_ref().is_none_or(|image| image.full_copy) {
        return Ok(Vec::new());
    }

    let to_clone = |(disk, _): (NewDisk, Option<u32>)| {
        let Some(DiskContent::Image(id)) = disk.content else { return None };
        let source = map.volumes.get(&id)?;
        (disk.role == DiskRole::Disk && source.pool == disk.pool && source.copies >= disk.copies)
            .then_some(id)
    };
    Ok(disks.into_iter().filter_map(to_clone).collect())
}

/// Returns the command that creates the VM. `origins` has the snapshots of [`volumes_to_clone`]. A volume without one is
/// copied.
pub fn create(map: &ClusterMap, request: &Creation, origins: &[SnapshotId]) -> Result<Command, Refusal> {
    let Parts { settings, disks, first_boot } = Parts::of(map, request, origins)?;
    let name = &request.name;
    let image = request.image.as_ref().map(|image| image.name.clone());
    let description = match &image {
        None => format!("create the disks of virtual machine {name}"),
        Some(image) if !origins.is_empty() => format!("clone image {image} for virtual machine {name}"),
        Some(image) => format!("copy image {image} to the disk of virtual machine {name}"),
    };

    let interfaces = request.interfaces.clone();
    let mut new = NewVm {
        name: name.clone(),
        uuid: request.uuid,
        history: Some(request.history),
        image,
        labels: request.labels.clone().into(),
        spec: VmSpec { settings: settings.into(), interfaces, ..VmSpec::default() }.into(),
        wanted: if request.is_stopped { DesiredState::Stopped } else { DesiredState::Running },
        task: Some(NewTask { description, ..request.task.clone() }.into()),
        created: request.now,
        imported_from: request.imported_from,
        import_run: request.import_run.clone().map(Growing::from),
        ..NewVm::default()
    };
    let template = template_named(map, new.image.as_deref());
    let disks =
        disks.into_iter().map(|(disk, rank)| (inherit_settings(&mut new, disk, template), rank)).collect();
    let (mut new, _) = new_vm::build(map, new, disks, first_boot.as_ref()).map_err(Refusal::Seed)?;

    // The map does not check that a new VM can boot, because it must not refuse a restore.
    if let Some(first) = new.disks.first() {
        check_boots(name, &new.spec.settings, first.bus)?;
    }
    if request.must_fit() {
        check_fit(map, Demand::New(&new), request.now)?;
        new.checked_after = Some(map.last_vm);
        new.checked_memory = Some(map.wanted_memory());
    }

    Ok(match request.owner {
        Some(task) => Command::Task(TaskCommand::CreateVm { task, vm: new.into() }),
        None => Command::Vm(VmCommand::Create(new.into())),
    })
}

/// The checked settings and disks of a request, with their defaults.
struct Parts {
    settings: VmSettings,
    /// The requested disks with their boot ranks, and then the internal ones for cloud-init and UEFI.
    disks: Vec<(NewDisk, Option<u32>)>,
    first_boot: Option<FirstBoot>,
}

impl Parts {
    fn of(map: &ClusterMap, request: &Creation, origins: &[SnapshotId]) -> Result<Self, Refusal> {
        let image_name = request.image.as_ref().map(|image| image.name.as_str());
        let template = template_named(map, image_name);
        let has_system = request.image.is_some() || request.disks.iter().any(|disk| disk.source.is_some());
        let hardware = match template {
            Some(template) => hardware::of_template(template, &request.settings)?,
            None => hardware::complete(&request.settings, has_system)?,
        };
        new_vm::check_memory(map, hardware.settings.memory)?;
        hardware::check_cpu(map, &request.settings)?;
        if let Some((name, template)) = image_name.zip(template) {
            check_inherited_networks(map, request, name, template)?;
        }
        let replaced = request.import_run.as_ref().and_then(|run| run.continues).map(|(vm, _)| vm);
        if let Some(other) = map.vms.values().find(|vm| vm.uuid == request.uuid && Some(vm.id) != replaced) {
            return Err(Refusal::UuidTaken { by: other.name.clone() });
        }

        let mut disks = Vec::new();
        if let Some(image) = &request.image {
            let all = disks_of_image(map, request, image, hardware.bus, origins)?;
            disks.extend(all.into_iter().map(|disk| (disk, None)));
        }

        // All other volumes are placed like the first.
        let blank = match disks.first() {
            Some((first, _)) => {
                NewDisk { copies: first.copies, pool: first.pool.clone(), ..NewDisk::default() }
            }
            None => {
                NewDisk { copies: request.copies_in(map), pool: request.pool.clone(), ..NewDisk::default() }
            }
        };
        for (disk, slot) in request.disks.iter().zip(extra_slots(map, image_name)) {
            let new = NewDisk {
                size: size_by_source(disk)?,
                slot: Some(slot),
                bus: disk.bus.unwrap_or(hardware.bus),
                read_only: disk.read_only,
                content: disk.source.clone().map(|it| DiskContent::File { path: it.path, format: it.format }),
                ..blank.clone()
            };
            disks.push((new, disk.boot_rank));
        }

        let first_boot = first_boot(request, template);
        if first_boot.is_some() {
            let slot = template.and_then(|template| template.seed_slot);
            disks.push((NewDisk { role: DiskRole::Seed, slot, ..blank.clone() }, None));
        }
        if hardware.settings.uefi {
            // A template's variables have the boot entries of its system.
            let part = template.and_then(|template| template.parts_with(DiskRole::Uefi).next());
            let source = part.and_then(|part| map.volumes.get(&part.volume));
            let content = source.map(|volume| DiskContent::Image(volume.id));
            let bytes = source.map(|volume| volume.size).or(request.uefi_bytes);
            disks.push((hardware::uefi_variables(NewDisk { content, ..blank }, bytes)?, None));
        }
        Ok(Self { settings: hardware.settings, disks, first_boot })
    }
}

/// Fails if the VM would be on a network of the template `name` that was deleted.
fn check_inherited_networks(
    map: &ClusterMap,
    request: &Creation,
    name: &str,
    template: &Template,
) -> Result<(), Refusal> {
    let mut inherited = request.interfaces.iter().filter(|it| it.is_bridged() && template.uses(&it.network));
    match inherited.find(|it| !map.networks.contains_key(&it.network)) {
        Some(it) => {
            Err(Refusal::TemplateNetworkMissing { template: name.into(), network: it.network.clone() })
        }
        None => Ok(()),
    }
}

/// Returns the disks that start as the volumes of an image. `bus` is the default for an image that is no template.
fn disks_of_image(
    map: &ClusterMap,
    request: &Creation,
    image: &ImageDisk,
    bus: DiskBus,
    origins: &[SnapshotId],
) -> Result<Vec<NewDisk>, Refusal> {
    let (size, volume) = size_by_image(map, &image.name, image.size)?;
    let template = template_named(map, Some(&image.name));
    let parts: Vec<TemplatePart> = match template {
        Some(template) => template.parts_with(DiskRole::Disk).cloned().collect(),
        None => Vec::from([TemplatePart { volume, bus, ..TemplatePart::default() }]),
    };

    let disk = |TemplatePart { volume: id, slot, bus, read_only, .. }| {
        let source = map.volumes.get(&id).ok_or(Refusal::VolumeMissing)?;
        let related = template.map(|_| (source.pool.clone(), source.copies));
        let pool = (related.is_none() || !image.keeps_pools).then(|| request.pool.clone());
        let (pool, copies) = new_vm::pool_and_copies(map, pool, request.copies, related);

        let origin = origins.iter().find(|origin| origin.volume == id);
        let content = Some(origin.map_or(DiskContent::Image(id), |origin| DiskContent::Clone(*origin)));
        let disk = NewDisk {
            size: source.size,
            pool,
            copies,
            slot: Some(slot),
            bus,
            read_only,
            content,
            ..NewDisk::default()
        };
        Ok(if id == volume { NewDisk { size, bus: image.bus.unwrap_or(bus), ..disk } } else { disk })
    };
    parts.into_iter().map(disk).collect()
}

/// Gives a disk the settings of the template's disk in its slot. The request has chosen its bus already.
fn inherit_settings(new: &mut NewVm, disk: NewDisk, template: Option<&Template>) -> NewDisk {
    let mut parts = template.into_iter().flat_map(|template| &template.parts);
    let Some(part) = parts.find(|part| part.role == disk.role && Some(part.slot) == disk.slot) else {
        return disk;
    };
    let settings = DiskSettings { bus: disk.bus, read_only: disk.read_only, ..part.settings() };
    new.configure(disk, settings)
}

/// Returns the configuration for the VM's seed, or `None` if it gets none.
///
/// A VM from a template gets one unasked, because its guest must give up the original's name, keys and machine ID.
/// Windows is exempt unless the original had a seed, because it seldom has Cloudbase-Init or a driver for that disk.
fn first_boot(request: &Creation, template: Option<&Template>) -> Option<FirstBoot> {
    let given = request.first_boot.clone();
    let Some(template) = template else { return given };
    let unapplied = request.image.as_ref().and_then(|image| image.unapplied.clone());
    let needs_seed = given.is_some() || template.seed_slot.is_some() || !template.settings.windows;
    needs_seed.then(|| FirstBoot::of_copy(given, unapplied))
}

/// Returns the size of a disk that starts as an image, and the image's volume. Fails if the image is missing,
/// unfinished, incomplete or larger than the requested size.
pub fn size_by_image(map: &ClusterMap, name: &str, size: Option<u64>) -> Result<(u64, VolumeId), Refusal> {
    let image = map.images.get(name).ok_or_else(|| Refusal::NoSuchImage { name: name.into() })?;
    if image.creation_task.is_some() {
        return Err(CommandError::ImageUnfinished { name: name.into() }.into());
    }
    check_hard_disk(name, image.kind).map_err(Refusal::WrongImage)?;
    // Nobody can write the lost blocks of an image again.
    if image.volumes().any(|volume| !map.segments_with_losses(SnapshotId::live(volume)).is_empty()) {
        return Err(Refusal::ImageWithLostBlocks { name: name.into() });
    }

    let needs = map.volumes.get(&image.volume).ok_or(Refusal::VolumeMissing)?.size;
    match size.unwrap_or(needs) {
        size if size < needs => Err(Refusal::SmallerThanImage { image: name.into(), size, needs }),
        size => Ok((size, image.volume)),
    }
}

fn size_by_source(disk: &ExtraDisk) -> Result<u64, Refusal> {
    let Some(file) = &disk.source else { return disk.size.ok_or(Refusal::DiskWithoutSize) };
    check_hard_disk(&file.path, file.kind)?;

    let needs = file.size.next_multiple_of(BLOCK_BYTES as u64);
    match disk.size.unwrap_or(needs) {
        size if size < needs => Err(Refusal::SmallerThanFile { path: file.path.clone(), size, needs }),
        size => Ok(size),
    }
}
