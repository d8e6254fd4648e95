//! Plans the creation of a VM.

use super::{Refusal, hardware};
use crate::fit::{Demand, check_fit};
use crate::new_vm::{self, FirstBoot};
use alloc::{format, string::String, vec::Vec};
use holdfast_cluster::{
    ClusterMap, Command, CommandError, DesiredState, DiskBus, DiskContent, ImageKind, ImportOrigin,
    Interface, Labels, NewDisk, NewTask, NewVm, TaskCommand, TaskId, UnixSeconds, VmCommand, VmSettings,
    VmSettingsPatch, VmSpec, check_boots, check_hard_disk,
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
    /// The disks in the slots after that of the image.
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
    /// The task that fills the disks. The plan writes its description.
    pub task: NewTask,
    /// The size of a volume for UEFI variables, or `None` if the firmware is not installed.
    pub uefi_bytes: Option<u64>,
    pub now: UnixSeconds,
}

/// A first disk that starts as an image.
#[derive(Clone, Debug, Default)]
pub struct ImageDisk {
    pub name: String,
    pub size: Option<u64>,
    pub bus: Option<DiskBus>,
    pub full_copy: bool,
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

/// Returns the image's volume if the first disk should be a clone of it. A clone must be as safe as the request demands.
///
/// The caller then takes a snapshot, so wrong settings and disks are refused here already.
pub fn image_to_clone(map: &ClusterMap, request: &Creation) -> Result<Option<VolumeId>, Refusal> {
    Parts::of(map, request, None)?;

    let image = request.image.as_ref().filter(|image| !image.full_copy);
    let source = image.and_then(|image| map.volumes.get(&map.images.get(&image.name)?.volume));
    Ok(source.filter(|it| it.pool == request.pool && it.copies >= request.copies_in(map)).map(|it| it.id))
}

/// Returns the command that creates the VM. `origin` is the snapshot of [`image_to_clone`]; without it, the image is copied.
pub fn create(map: &ClusterMap, request: &Creation, origin: Option<SnapshotId>) -> Result<Command, Refusal> {
    let Parts { settings, disks } = Parts::of(map, request, origin)?;
    let name = &request.name;
    let image = request.image.as_ref().map(|image| image.name.clone());
    let description = match &image {
        None => format!("create the disks of virtual machine {name}"),
        Some(image) if origin.is_some() => format!("clone image {image} for virtual machine {name}"),
        Some(image) => format!("copy image {image} to the disk of virtual machine {name}"),
    };

    let interfaces = request.interfaces.clone();
    let new = NewVm {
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
        ..NewVm::default()
    };
    let (mut new, _) = new_vm::build(map, new, disks, request.first_boot.as_ref()).map_err(Refusal::Seed)?;

    // The map does not check that a new VM can boot, because it must not refuse a restore.
    if let Some(first) = new.disks.first() {
        check_boots(name, &new.spec.settings, first.bus)?;
    }
    if request.must_fit() {
        check_fit(map, Demand::New(&new), request.now)?;
        new.checked_after = Some(map.last_vm);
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
}

impl Parts {
    fn of(map: &ClusterMap, request: &Creation, origin: Option<SnapshotId>) -> Result<Self, Refusal> {
        let has_system = request.image.is_some() || request.disks.iter().any(|disk| disk.source.is_some());
        let hardware = hardware::complete(&request.settings, has_system)?;
        new_vm::check_memory(map, hardware.settings.memory)?;
        hardware::check_cpu(map, &request.settings)?;
        if let Some(other) = map.vms.values().find(|vm| vm.uuid == request.uuid) {
            return Err(Refusal::UuidTaken { by: other.name.clone() });
        }

        let template =
            NewDisk { copies: request.copies_in(map), pool: request.pool.clone(), ..NewDisk::default() };
        let mut disks = Vec::new();
        if let Some(image) = &request.image {
            let (size, volume) = size_by_image(map, &image.name, image.size)?;
            let content = Some(origin.map_or(DiskContent::Image(volume), DiskContent::Clone));
            let bus = image.bus.unwrap_or(hardware.bus);
            disks.push((NewDisk { size, slot: Some(0), bus, content, ..template.clone() }, None));
        }

        for disk in &request.disks {
            let new = NewDisk {
                size: size_by_source(disk)?,
                slot: u8::try_from(disks.len()).ok(),
                bus: disk.bus.unwrap_or(hardware.bus),
                read_only: disk.read_only,
                content: disk.source.clone().map(|it| DiskContent::File { path: it.path, format: it.format }),
                ..template.clone()
            };
            disks.push((new, disk.boot_rank));
        }

        if request.first_boot.is_some() {
            disks.push((NewDisk { role: DiskRole::Seed, ..template.clone() }, None));
        }
        if hardware.settings.uefi {
            disks.push((hardware::uefi_variables(template, request.uefi_bytes)?, None));
        }
        Ok(Self { settings: hardware.settings, disks })
    }
}

/// Returns the size of a disk that starts as an image, and the image's volume. Fails if the image is missing,
/// unfinished or larger than the requested size.
pub fn size_by_image(map: &ClusterMap, name: &str, size: Option<u64>) -> Result<(u64, VolumeId), Refusal> {
    let image = map.images.get(name).ok_or_else(|| Refusal::NoSuchImage { name: name.into() })?;
    if image.creation_task.is_some() {
        return Err(CommandError::ImageUnfinished { name: name.into() }.into());
    }
    check_hard_disk(name, image.kind).map_err(Refusal::WrongImage)?;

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
