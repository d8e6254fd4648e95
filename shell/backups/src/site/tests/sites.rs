//! Builds sites as cluster maps, backs them up, and restores them with the commands of the real restore.

use crate::site::description::Site;
use crate::site::devices::Devices;
use crate::site::plan::Plan;
use crate::site::trial::{begin_restore, end_task, share_origins};
use crate::store::{describe, owner};
use holdfast_api::site_restore::RestoreSite;
use holdfast_backup_core::site::{Inventory, LatestBackup, StoredSite};
use holdfast_backup_core::{Backup, Disk, Manifest};
use holdfast_cluster::*;
use holdfast_types::{ClusterId, DiskId, HostId, KeyHash, SnapshotId, SnapshotKind, VmId, VolumeId};

pub const TARGET: &str = "offsite";
pub const NOW: UnixSeconds = UnixSeconds(1000);

pub fn must(map: &mut ClusterMap, command: Command) -> CommandResult {
    apply(map, command.clone()).unwrap_or_else(|error| panic!("{error}: {command:?}"))
}

/// Returns a cluster with a backup target. Each host has a disk of 10 GiB, and 8 GiB of memory.
pub fn cluster(id: u128, hosts: u16) -> ClusterMap {
    let new =
        |n: u16| NewHost { name: format!("n{n}"), address: format!("n{n}"), key: KeyHash([n as u8; 32]) };
    let mut map = ClusterMap::default();
    must(&mut map, Command::Bootstrap { cluster: ClusterId(id), name: "office".into(), first: new(1) });
    map.format = Format::KNOWN;
    map.backup_targets.entry(TARGET.into()).or_default();

    for n in 1..=hosts {
        if n > 1 {
            must(&mut map, Command::Host(HostCommand::Add(new(n))));
        }
        let host = HostId(n);
        must(&mut map, Command::Host(HostCommand::Started { host, boot_nonce: 5, address: format!("n{n}") }));

        let qemu = "7.2".into();
        let facts = HostCapabilities {
            cpus: 8,
            memory_mib: 8 << 10,
            qemu,
            uefi: true,
            tpm: true,
            ..Default::default()
        };
        must(&mut map, Command::Host(HostCommand::SetCapabilities { host, facts: facts.into() }));

        let disk = DiskId(n.into());
        let pool = DEFAULT_POOL.into();
        must(
            &mut map,
            Command::Disk(DiskCommand::Add {
                disk,
                host,
                size: 10 << 30,
                path: "/dev/sdb".into(),
                pool,
                boot_nonce: 1,
            }),
        );
    }
    map
}

pub fn blank(name: &str, size: u64) -> NewDisk {
    NewDisk { name: name.into(), size, copies: 1, pool: DEFAULT_POOL.into(), ..NewDisk::default() }
}

/// Returns a VM that should run, with one disk.
pub fn plain_vm(map: &ClusterMap, name: &str, memory_mib: u32, disk: NewDisk) -> NewVm {
    let spec = VmSpec::sized(1, memory_mib).into();
    let uuid = u128::from(map.last_vm) + 1;
    NewVm {
        name: name.into(),
        uuid,
        spec,
        disks: vec![disk.into()],
        wanted: DesiredState::Running,
        ..NewVm::default()
    }
}

pub fn create(map: &mut ClusterMap, new: NewVm) -> VmId {
    let name = new.name.clone();
    must(map, Command::Vm(VmCommand::Create(new.into())));
    map.vm_named(&name).unwrap().id
}

pub fn snapshot(map: &mut ClusterMap, subject: Subject, kind: SnapshotKind) -> Vec<SnapshotId> {
    let name = if kind == SnapshotKind::Origin { String::new() } else { format!("s{}", map.version) };
    let new = NewSnapshot { subject, name, description: None, kind, now: NOW };
    let CommandResult::Snapshots(parts) = must(map, Command::Snapshot(SnapshotCommand::Begin(new.into())))
    else {
        panic!("no snapshot")
    };
    must(
        map,
        Command::Snapshot(SnapshotCommand::Finish { subject, snapshots: parts.clone(), was_frozen: false }),
    );
    parts
}

/// Returns a backup in which each disk has `data_bytes` of data.
pub fn back_up(map: &mut ClusterMap, subject: Subject, data_bytes: u64) -> LatestBackup {
    let parts = snapshot(map, subject, SnapshotKind::Manual);
    let description = serde_json::to_string(&describe(map, subject, &parts, &[]).unwrap()).unwrap();
    let disk = |id: VolumeId| Disk {
        name: map.volumes[&id].name.clone(),
        size: map.volumes[&id].size,
        missing: Vec::new(),
    };
    let manifest = Manifest { description, disks: parts.iter().map(|part| disk(part.volume)).collect() };

    let owner = owner(map, subject);
    let backup = Backup {
        id: format!("{:08x}", map.version),
        original: None,
        name: map.name_of(subject).unwrap().into(),
        source: format!("{owner}.{}.0.0", map.version),
        owner,
        created: NOW.0,
        sequence: map.version,
        size: manifest.disks.iter().map(|disk| disk.size).sum(),
        disks: Vec::new(),
        missing_bytes: 0,
    };
    LatestBackup {
        backup,
        manifest: Ok(manifest),
        data_bytes: vec![data_bytes; parts.len()],
        last_whole: None,
    }
}

pub fn back_up_all_vms(map: &mut ClusterMap, data_bytes: u64) -> Vec<LatestBackup> {
    let vms = Vec::from_iter(map.vms.keys().copied());
    vms.into_iter().map(|vm| back_up(map, Subject::Vm(vm), data_bytes)).collect()
}

/// Plans the restore of the site `old` into the cluster `new`.
pub fn plan(old: &ClusterMap, backups: Vec<LatestBackup>, new: &ClusterMap, request: &RestoreSite) -> Plan {
    plan_among(old, backups, Vec::new(), new, request)
}

/// Works like [`plan`], for a target that lists these backups.
pub fn plan_among(
    old: &ClusterMap,
    backups: Vec<LatestBackup>,
    listed: Vec<Backup>,
    new: &ClusterMap,
    request: &RestoreSite,
) -> Plan {
    let text = serde_json::to_string(&Site::of(old, TARGET)).unwrap();
    let sites = vec![StoredSite { text, ..crate::site::stored(old, TARGET) }];
    let inventory = Inventory { sites, backups, ..Inventory::default() };
    Plan::new(new, TARGET, inventory, listed, request, &Devices([].into())).unwrap()
}

/// Applies the commands that the task of a plan proposes.
pub fn follow(plan: Plan, map: &mut ClusterMap) {
    plan.settings.into_iter().for_each(|command| _ = must(map, command));
    for part in plan.parts {
        let (_, mut new) = part.restored(map, &plan.shown.request).unwrap();
        share_origins(map, &part, &mut new).unwrap();
        let task = begin_restore(map, TARGET, new).unwrap();
        end_task(map, task, false);

        if let Some(vm) = map.vm_named(&part.object.name).map(|vm| vm.id) {
            let commands = part.protections(map, Subject::Vm(vm)).unwrap();
            commands.into_iter().for_each(|command| _ = must(map, command));
        }
    }
}
