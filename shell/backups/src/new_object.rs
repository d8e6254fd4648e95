//! Decides which VM, volume or image a restore creates from a backup.

use super::Description;
use super::networks::{self, MissingNetworks};
use holdfast_api::backups::RestoreBackup;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_backup_core::Manifest;
use holdfast_cluster::{ClusterMap, DEFAULT_POOL, Format, NewDisk, ObjectType, Restored, follow_owner};
use holdfast_director::divergence::Copying;
use holdfast_director::new_vm::pool_and_copies;
use holdfast_vms::blueprint::Identity;

/// Returns the position of the only disk that the request wants, if it names one.
pub fn chosen_disk(manifest: &Manifest, request: &RestoreBackup) -> Result<Option<u16>, ApiError> {
    let Some(name) = &request.disk else { return Ok(None) };
    let names: Vec<&str> = manifest.disks.iter().map(|disk| disk.name.as_str()).collect();
    names.iter().position(|its| its == name).map(|at| Some(at as u16)).ok_or_else(|| {
        ApiError::new(ErrorKind::NotFound, format!("the backup has no disk {name:?}"))
            .hint(format!("choose one of these: {}", names.join(", ")))
    })
}

/// Returns the object that a backup becomes.
///
/// It is a volume if the backup is of a volume or the request chooses a single disk, and otherwise a VM or an image. A
/// disk's position is its index among the disks that the backup stores. An excluded disk has none.
pub fn restored(
    map: &ClusterMap,
    manifest: &Manifest,
    name: String,
    request: &RestoreBackup,
) -> Result<Restored, ApiError> {
    let chosen_position = chosen_disk(manifest, request)?;
    let unknown = || {
        ApiError::new(ErrorKind::Refused, "this version cannot read the backup's description")
            .hint("use the version that stored the backup, or restore the disks with restic")
    };
    let description: Description = serde_json::from_str(&manifest.description).map_err(|_| unknown())?;
    let (blueprint, mut originals) = description.whole(manifest);
    originals.retain(|disk| chosen_position.is_none() || disk.position == chosen_position);

    // Choose the pool and the number of copies of each new disk.
    let mut sources = Vec::new();
    let exists = |pool: &str| pool == DEFAULT_POOL || map.pools.contains_key(pool);
    let first_stored = originals.iter().find(|disk| disk.position.is_some());
    for disk in &originals {
        // An excluded disk returns empty, so its pool is no reason to refuse the restore. If that pool is missing, the
        // disk takes the pool of the first stored disk.
        let is_excluded = disk.position.is_none();
        let lacks_pool = disk.pool.as_ref().is_some_and(|(pool, _)| !exists(pool));
        let model = if is_excluded && lacks_pool { first_stored.unwrap_or(disk) } else { disk };
        let (pool, copies) = pool_and_copies(map, request.pool.clone(), request.copies, model.pool.clone());
        if !exists(&pool) {
            return Err(ApiError::not_found(ObjectType::Pool, &pool)
                .hint("create it, or choose another with `pool`")
                .field("pool"));
        }
        sources.push(NewDisk { size: disk.size, pool, copies, ..NewDisk::default() });
    }

    if let Some(image) = description.image.as_ref().filter(|_| chosen_position.is_none()) {
        let replacements =
            networks::replacements(&image.networks(), request.network.as_deref(), &request.networks)?;
        return Ok(Restored::Image(
            image.new_image(name, sources, &replacements).ok_or_else(unknown)?.into(),
        ));
    }

    let is_confirmed = map.format >= Format::V0_3;
    let uncounted =
        |position: u16| description.uncounted_bytes.get(usize::from(position)).copied().unwrap_or(0);

    // The backup of a volume has no blueprint of a VM. It becomes a volume, as does a single chosen disk.
    let Some(mut blueprint) = blueprint.filter(|_| chosen_position.is_none()) else {
        let disk = NewDisk { name, ..sources.into_iter().next().ok_or_else(unknown)? }.into();
        let position = chosen_position.unwrap_or(0);
        return Ok(match uncounted(position) {
            bytes if bytes > 0 && is_confirmed => Restored::FormerClone(disk, position, bytes),
            _ => Restored::Volume(disk, position),
        });
    };

    let replacements =
        networks::replacements(&networks::names(&blueprint), request.network.as_deref(), &request.networks)?;
    let mut missing = MissingNetworks::default();
    missing.connect(map, &mut blueprint, &description.networks, &replacements);
    missing.check()?;

    // The VM gets a new identity on request, or if its original one would clash with an existing VM.
    let is_copy = request.new_identity || map.vms.values().any(|vm| blueprint.clashes_with(vm));
    let identity = if is_copy { Identity::New } else { Identity::Original };
    let (mut new, order) = blueprint.new_vm(map, &name, &sources, identity)?;

    // Line the original disks up with the new VM's disks, and derive the new names from the original ones.
    let originals: Vec<_> = order.into_iter().map(|at| originals.get(usize::from(at?))).collect();
    for (disk, old) in new.disks.iter_mut().zip(&originals) {
        let Some(old) = old else { continue };
        disk.make_mut().name =
            follow_owner(&old.name, &description.name, &name).unwrap_or_else(|| old.name.clone());
    }

    let positions: Vec<_> = originals.iter().map(|&old| old?.position).collect();
    if is_confirmed {
        new.uncounted_bytes = positions.iter().map(|position| position.map_or(0, uncounted)).collect();
    }

    // Only a VM that keeps its identity also keeps those of its disks.
    let identities = originals.iter().map_while(|&old| old?.identity.clone().filter(|_| !is_copy)).collect();
    Ok(Restored::Vm(new.into(), positions, blueprint.hardware, identities))
}

/// Says how the object `new` differs from the original of its backup.
pub fn differences(
    map: &ClusterMap,
    manifest: &Manifest,
    new: &Restored,
    request: &RestoreBackup,
) -> Vec<String> {
    let name = match new {
        Restored::Vm(vm, ..) => &vm.name,
        Restored::Volume(disk, _) | Restored::FormerClone(disk, ..) => &disk.name,
        Restored::Image(_) => return Vec::new(),
    };
    let mut found = vec![Copying::Backup.general_warning(name)];

    let blueprint = serde_json::from_str::<Description>(&manifest.description).ok().and_then(|it| it.vm);
    let Some(blueprint) = blueprint else { return found };
    if request.disk.is_some() {
        found.push(
            "A guest sees a single restored disk under a new serial number. A restore in place keeps it."
                .into(),
        );
    } else if let Some(other) = map.vms.values().find(|vm| blueprint.clashes_with(vm)) {
        found.push(format!(
            "{name} gets a new UUID and new MAC addresses, and no tags, because {} has those of the backup.",
            other.name
        ));
    }
    found
}
