//! Plans a template: an image with copies of a VM's disks, and with its hardware (docs/design/snapshots.md#templates).

use super::Refusal;
use crate::new_vm::{pool_and_copies, volume_name};
use alloc::{format, string::String, vec::Vec};
use holdfast_cluster::{
    ClusterMap, CommandError, Format, Interface, InterfaceSettings, NewDisk, NewImage, NewTask, Template,
    TemplatePart, UnixSeconds, Vm, VmSettings, image_stem,
};
use holdfast_types::{Attachment, DiskRole, Growing, SnapshotId};

/// A request for a template.
#[derive(Clone, Debug, Default)]
pub struct TemplateRequest {
    pub name: String,
    /// The pool of all volumes. With `None`, each stays in the pool of its disk.
    pub pool: Option<String>,
    pub copies: Option<u8>,
    /// The task that copies the disks. The plan writes its description.
    pub task: NewTask,
    pub now: UnixSeconds,
}

/// Returns the template that is copied from `snapshots`, the parts of a nameless snapshot of `vm`.
pub fn make_template(
    map: &ClusterMap,
    vm: &Vm,
    snapshots: &[SnapshotId],
    request: &TemplateRequest,
) -> Result<NewImage, Refusal> {
    let mut sources = Vec::new();
    for &id in snapshots {
        let snapshot = map.snapshot(id).ok_or(CommandError::SnapshotGone)?;
        let attachment = snapshot.attachment.ok_or(CommandError::SnapshotGone)?;
        let is_leaving = vm.spec.disks.iter().any(|disk| disk.volume == id.volume && disk.detaching);
        let is_needed = match attachment.role {
            DiskRole::Disk => true,
            // A guest that has run has applied the seed, so the template need not keep its secrets.
            DiskRole::Seed => !vm.ran_before(snapshot.generation.version()),
            DiskRole::Uefi => attachment.uefi,
        };
        if is_needed && !is_leaving {
            sources.push((id, snapshot.size, attachment));
        }
    }
    sources.sort_by_key(|(.., attachment)| attachment.role);

    let Some(&(.., Attachment { role: DiskRole::Disk, uefi, secure_boot, tpm, .. })) = sources.first() else {
        return Err(Refusal::TemplateWithoutDisk { vm: vm.name.clone() });
    };
    // The disks need the firmware under which they were written.
    let settings =
        VmSettings { uefi, secure_boot, tpm, cdroms: Vec::new(), ..vm.settings_at_start().clone() };
    let mut template = Template {
        settings: settings.into(),
        interfaces: interfaces_without_identity(vm),
        parts: Vec::new(),
        seed_slot: vm.seed().map(|seed| seed.slot),
    };

    let stem = image_stem(&request.name);
    let mut disks = Vec::new();
    for (source, size, attachment) in sources {
        let Attachment { role, slot, .. } = attachment;
        let related = map.volumes.get(&source.volume).map(|volume| (volume.pool.clone(), volume.copies));
        let (pool, copies) = pool_and_copies(map, request.pool.clone(), request.copies, related);
        let name = volume_name(&stem, role, disks.len());
        disks.push(Growing::from(NewDisk { name, size, pool, copies, ..NewDisk::default() }));

        let part = TemplatePart { role, slot, source, ..TemplatePart::default() };
        let mut part = part.with_settings(vm.disk_settings_at(source.volume, &attachment));
        if map.format < Format::V0_3 {
            part.serial_number = 0;
        }
        template.parts.push(part.into());
    }

    let source = format!("virtual machine {}", vm.name);
    let description = format!("create template {} from {source}", request.name);
    let disk = disks.remove(0);
    Ok(NewImage {
        name: request.name.clone(),
        disk,
        further_disks: disks,
        template: Some(template.into()),
        source,
        format: "raw".into(),
        task: NewTask { description, ..request.task.clone() }.into(),
        created: request.now,
        ..NewImage::default()
    })
}

fn interfaces_without_identity(vm: &Vm) -> Vec<Growing<Interface>> {
    let bare = |it: &Growing<Interface>| {
        let settings = InterfaceSettings { model: it.pending_model.unwrap_or(it.model), ..it.settings() };
        Interface { network: it.network.clone(), slot: it.slot, ..Interface::default() }
            .with_settings(settings)
    };
    vm.spec.interfaces.iter().filter(|it| !it.detaching).map(|it| bare(it).into()).collect()
}

/// Returns the hardware of the image with this name, if it is a template.
pub fn template_named<'a>(map: &'a ClusterMap, image: Option<&str>) -> Option<&'a Template> {
    map.images.get(image?)?.template.as_deref()
}

/// Returns the slots for the disks that a request adds to those of its image. A template's disks keep their slots, so
/// that the guest finds them under their old names.
pub fn extra_slots(map: &ClusterMap, image: Option<&str>) -> impl Iterator<Item = u8> + use<> {
    let taken: Vec<u8> = match template_named(map, image) {
        Some(it) => it.parts_with(DiskRole::Disk).map(|part| part.slot).chain(it.seed_slot).collect(),
        None => image.map(|_| 0).into_iter().collect(),
    };
    // The map refuses a VM with too many disks, so a slot may repeat at the end.
    (0..u8::MAX).filter(move |slot| !taken.contains(slot)).chain(core::iter::repeat(u8::MAX))
}
