//! Plans the replacement of a VM's first-boot configuration (docs/design/snapshots.md#first-boot-data).

use super::Refusal;
use crate::new_vm::{FirstBoot, pool_and_copies, seed_bus, volume_name};
use alloc::{format, vec::Vec};
use holdfast_cluster::{
    ClusterMap, CommandError, MAX_SEED_BYTES, NewDisk, NewSeed, SingleCommand, UnixSeconds, Vm, VmCommand,
};
use holdfast_types::DiskRole;
use holdfast_vm::{Seed, UserDataKind};

/// The two steps of a replacement. A repeated request completes one that was interrupted between them.
#[derive(Debug)]
pub struct SeedChange {
    pub command: SingleCommand,
    /// The content to write to the volume that the command returns.
    pub image: Vec<u8>,
}

/// Plans the change from the seed `old`, which is `None` if the VM has no readable one.
///
/// Other data gets a new instance ID, because cloud-init would ignore it otherwise. The same data keeps its ID.
pub fn change_seed(
    map: &ClusterMap,
    vm: &Vm,
    old: Option<&Seed>,
    wanted: FirstBoot,
    now: UnixSeconds,
) -> Result<SeedChange, Refusal> {
    let machine_id = old.and_then(|old| old.machine_id);
    // A copy of Talos has no machine ID on its seed, but lists its interfaces like any copy.
    let lists_interfaces =
        old.is_some_and(|old| old.kind() == UserDataKind::Talos && !old.network.is_empty());
    let wanted = FirstBoot { is_copy: machine_id.is_some() || lists_interfaces, ..wanted };
    let wanted = wanted.replacing(&old.cloned().map(FirstBoot::from).unwrap_or_default());
    let mut seed = Seed { machine_id, ..wanted.seed(&vm.name, vm.uuid, &vm.spec.interfaces) };

    // Compare what the disk would hold, because some kinds of data leave fields out. An ID from an earlier UUID must go,
    // because the guest has tied its network to the MAC addresses of that time.
    let is_same = |old: &&Seed| {
        let image = Seed { instance_id: old.instance_id.clone(), ..seed.clone() }.image();
        old.instance_id.starts_with(&seed.instance_id)
            && image.is_ok_and(|image| Seed::read(&image).as_ref() == Some(*old))
    };
    seed.instance_id = match old.filter(is_same) {
        Some(old) => old.instance_id.clone(),
        None => format!("{}-{}", seed.instance_id, map.version),
    };

    let bytes = seed.to_json().len();
    if bytes > MAX_SEED_BYTES {
        let what = "text for the guest's first boot".into();
        return Err(CommandError::TooLong { what, bytes, max: MAX_SEED_BYTES }.into());
    }
    let image = seed.image().map_err(Refusal::Seed)?;

    let first = vm.spec.disks.first().and_then(|disk| map.volumes.get(&disk.volume));
    let (pool, copies) = pool_and_copies(map, None, None, first.map(|it| (it.pool.clone(), it.copies)));
    let bus = vm.seed().map(|disk| disk.pending_bus.unwrap_or(disk.bus)).unwrap_or_default();
    let disk = NewDisk {
        name: volume_name(&vm.name, DiskRole::Seed, 0),
        size: image.len() as u64,
        pool,
        copies,
        bus: seed_bus(&seed, bus),
        ..NewDisk::default()
    };

    let has_other_data = Seed::read(&image).as_ref() != old;
    let seed =
        NewSeed { disk: disk.into(), static_address: wanted.static_address(), now, has_other_data }.into();
    Ok(SeedChange { command: SingleCommand::Vm(VmCommand::PrepareSeed { vm: vm.id, seed }), image })
}

/// The treatment of a seed whose VM has got new MAC addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeedRenewal {
    /// The guest takes no network configuration from the seed.
    Needless,
    /// The same data is written again, for the new addresses.
    Automatic,
    /// The guest would run the operator's user-data a second time, so the operator must decide.
    RepeatsUserData,
}

impl SeedRenewal {
    pub fn of(map: &ClusterMap, vm: &Vm, seed: &Seed) -> Self {
        let has_user_data = FirstBoot::from(seed.clone()).custom_user_data().is_some();
        match seed.kind() {
            _ if vm.spec.interfaces.is_empty() => Self::Needless,
            UserDataKind::Ignition | UserDataKind::AnswerFile => Self::Needless,
            UserDataKind::CloudInit if has_user_data && vm.ran_before(map.version + 1) => {
                Self::RepeatsUserData
            }
            UserDataKind::CloudInit | UserDataKind::Talos => Self::Automatic,
        }
    }
}
