//! The API handler that creates a VM. It parses the request and opens its files, and `vm_requests` decides the rest.

use super::clones::image_origin;
use super::cloud_init::{IN_NEW_VM, dropped_login, first_boot};
use super::vm_devices::{self, check_block_size, uefi_bytes};
use super::vm_refusals::explain;
use super::vms::restarts_blocked_by;
use crate::blueprint::{new_mac, new_uuid};
use crate::images::allocation::{self, Estimate};
use crate::images::sources::{Offers, RequestSources, SourceInfo, disk_key};
use crate::imported::Imported;
use holdfast_api::tasks::Task;
use holdfast_api::vms::{CreateDisk, CreateInterface, CreateVm};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    ClusterMap, Command, CommandResult, DEFAULT_POOL, Interface, Labels, TaskCommand, TaskId, Template,
    USER_NETWORK,
};
use holdfast_director::new_vm::reduced_copies_warning;
use holdfast_director::outlook::rule_conflicts;
use holdfast_director::vm_requests::{self, Creation, ExtraDisk, ImageDisk, NewHardware, SourceFile};
use holdfast_events::VmEvent;
use holdfast_host::request::Context;
use holdfast_host::unix_seconds;
use holdfast_storage::handlers::preparing::propose_volume;
use holdfast_types::{DiskRole, Growing, SnapshotId};

/// Number of times that a creation is checked again, because other hosts have created VMs in the meantime.
const CREATE_ATTEMPTS: usize = 100;

/// Lock that serialises this host's proposals of new VMs.
#[derive(Default)]
pub struct Creations(tokio::sync::Mutex<()>);

/// Creates a VM. With an `owner`, it lasts only as long as that task.
pub async fn create_vm(cx: Context, request: CreateVm, owner: Option<TaskId>) -> Result<Task, ApiError> {
    create_vm_with(&cx, request, owner, None).await
}

/// Works like [`create_vm`]. An `import` has opened the sources of the disks already.
///
/// Returns the task that fills the disks.
pub async fn create_vm_with(
    cx: &Context,
    request: CreateVm,
    owner: Option<TaskId>,
    import: Option<Imported<'_>>,
) -> Result<Task, ApiError> {
    let map = cx.newest_map().await;
    let offers = cx.state::<Offers>();
    let mut sources = RequestSources::new(&cx.shared, &offers, cx.caller());
    sources.opened = import.map(|it| it.images);
    let dropped_login = request.cloud_init.as_ref().and_then(dropped_login);
    let request = translate_creation(cx, &map, request, owner, import, &mut sources).await?;

    let mut origins = Vec::new();
    for volume in vm_requests::volumes_to_clone(&map, &request).map_err(|why| explain(&map, why))? {
        origins.extend(image_origin(cx, volume).await?);
    }
    let created = propose_creation(cx, &request, &origins).await?;

    // A dry run also checks that the data of the source files would fit.
    let mut space_doubt = None;
    if cx.caller().dry_run {
        let map = cx.newest_map().await;
        let vm = cx.find_vm(&map, &request.name)?;
        let Estimate { need, doubt } = allocation::space_for_files(&cx.shared, &map, vm, &sources).await?;
        space_doubt = doubt;
        // The plan of an import keeps the space, so that its later VMs cannot count on it.
        let task = request.imported_from.and_then(|it| it.task).unwrap_or(TaskId(map.last_task));
        cx.propose(Command::Task(TaskCommand::ClaimSpace { task, need })).await?;
    }

    // The event takes the VM's ID from this host's map, which has it only afterwards.
    let task = cx.show_creation_task(created).await;
    cx.audit(VmEvent::Created { image: request.image.map(|image| image.name) }.of(&request.name));

    let after = cx.newest_map().await;
    let mut warnings = restarts_blocked_by(cx, &map, &after, None);
    warnings.extend(after.vm_named(&request.name).into_iter().flat_map(|vm| rule_conflicts(&after, vm)));
    warnings.extend(reduced_copies_warning(&after, &request.name).filter(|_| request.copies.is_none()));
    warnings.extend(dropped_login);
    warnings.extend(space_doubt.map(|shortage| {
        format!(
            "The data may not fit: the copy {shortage}. Unused parts of a disk take no space, but only the copy finds \
             them. It stops if the space runs out."
        )
    }));
    Ok(Task { warnings, ..task? })
}

/// Parses a request, draws its random values, and adds its files to `sources`.
async fn translate_creation(
    cx: &Context,
    map: &ClusterMap,
    request: CreateVm,
    owner: Option<TaskId>,
    import: Option<Imported<'_>>,
    sources: &mut RequestSources<'_>,
) -> Result<Creation, ApiError> {
    let imported_from = import.map(|it| it.origin);
    check_block_size(&request.settings)?;
    let uuid = request.uuid.as_deref().map(parse_uuid).transpose()?.unwrap_or_else(new_uuid);
    let template = vm_requests::template_named(map, request.image.as_deref());
    let interfaces = interfaces(&request, template)?;
    let network = interfaces.first().map(|first| first.network.as_str());
    let first_boot = request.cloud_init.map(|given| first_boot(given, network, IN_NEW_VM)).transpose()?;
    let seed = template.and_then(|it| it.parts_with(DiskRole::Seed).next()).map(|part| part.volume);
    let unapplied = super::cloud_init::unapplied(cx, seed).await?;

    let CreateVm { disk_size: size, disk_bus: bus, full_copy, .. } = request;
    let slots = vm_requests::extra_slots(map, request.image.as_deref());
    let keeps_pools = request.pool.is_none();
    let image = request.image.map(|name| ImageDisk { name, size, bus, full_copy, keeps_pools, unapplied });
    let mut disks = Vec::new();
    for (slot, disk) in slots.zip(request.disks) {
        disks.push(open_disk(disk, &disk_key(uuid, imported_from, slot.into()), sources).await?);
    }

    let uefi_bytes = uefi_bytes(&request.settings).await;
    Ok(Creation {
        name: request.name,
        uuid,
        history: new_uuid(),
        settings: request.settings,
        image,
        disks,
        pool: request.pool.unwrap_or_else(|| DEFAULT_POOL.into()),
        copies: request.copies,
        interfaces,
        first_boot,
        labels: Labels { tags: request.tags.into_iter().collect(), note: request.note },
        is_stopped: request.stopped,
        overcommit: request.overcommit,
        owner,
        imported_from,
        import_run: import.and_then(|it| it.run.cloned()),
        task: cx.new_task(map, String::new()),
        uefi_bytes,
        now: unix_seconds(),
    })
}

/// Plans and proposes a creation. Repeats both if another new VM has overtaken the check of the capacity.
async fn propose_creation(
    cx: &Context,
    request: &Creation,
    origins: &[SnapshotId],
) -> Result<CommandResult, ApiError> {
    // Only one of several concurrent proposals could succeed, so take turns.
    let creations = cx.state::<Creations>();
    let _turn = if request.must_fit() { Some(creations.0.lock().await) } else { None };
    for _ in 0..CREATE_ATTEMPTS {
        let map = cx.newest_map().await;
        let command = vm_requests::create(&map, request, origins).map_err(|why| explain(&map, why))?;
        match propose_volume(cx, command, &request.pool).await {
            Err(error) if error.kind == ErrorKind::Changed && request.must_fit() => {}
            result => return result,
        }
    }
    Err(ApiError::new(ErrorKind::Unavailable, "too many VMs are being created at once")
        .hint("try again in a moment"))
}

/// Converts a requested disk. Its file, if it has one, is examined and added to `sources` under `key`.
async fn open_disk(
    disk: CreateDisk,
    key: &str,
    sources: &mut RequestSources<'_>,
) -> Result<ExtraDisk, ApiError> {
    let CreateDisk { size, source, format, read_only, boot_order, bus } = disk;
    let source = match source {
        Some(path) => {
            let SourceInfo { size, format, kind, .. } =
                sources.add_file(key, &path, format.as_deref()).await?;
            Some(SourceFile { path, format, kind, size })
        }
        None => None,
    };
    Ok(ExtraDisk { size, source, bus, read_only, boot_rank: boot_order })
}

/// Parses a hexadecimal UUID, with or without hyphens.
fn parse_uuid(text: &str) -> Result<u128, ApiError> {
    let digits = text.replace('-', "");
    let uuid = u128::from_str_radix(&digits, 16).ok().filter(|_| digits.len() == 32);
    uuid.ok_or_else(|| {
        ApiError::new(ErrorKind::Invalid, format!("invalid UUID {text:?}"))
            .hint("use the form 123e4567-e89b-42d3-a456-426614174000")
    })
}

/// Returns one interface per entry of `request.networks`, followed by `request.interfaces`. Defaults to those of
/// the template, or to one interface on the user network.
fn interfaces(request: &CreateVm, template: Option<&Template>) -> Result<Vec<Growing<Interface>>, ApiError> {
    let on = |network: &str| CreateInterface { network: network.into(), ..CreateInterface::default() };
    let mut all: Vec<_> = request.networks.iter().map(|network| on(network)).collect();
    all.extend(request.interfaces.iter().flatten().cloned());
    if all.is_empty() && request.interfaces.is_none() {
        if let Some(template) = template {
            let with_mac =
                |it: &Growing<Interface>| Interface { mac: new_mac(), ..Interface::clone(it) }.into();
            return Ok(template.interfaces.iter().map(with_mac).collect());
        }
        all.push(on(USER_NETWORK));
    }

    let model = match template.and_then(|template| template.interfaces.first()) {
        Some(first) => first.model,
        None => NewHardware::of_guest(request.settings.windows == Some(true)).model,
    };
    all.iter().map(|interface| Ok(vm_devices::interface(interface, model)?.into())).collect()
}
