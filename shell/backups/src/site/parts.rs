//! Pairs the objects of a site's description with their backups, and puts them in the order of their restore.

use super::description::{Chosen, Object};
use super::origins::Origin;
use crate::new_object::restored;
use crate::store::map_version;
use crate::{Description, networks, subject_type_of};
use holdfast_api::backups::RestoreBackup;
use holdfast_api::site_restore::RestoreSite;
use holdfast_api::snapshots::{Schedule, SubjectType};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_backup_core::Backup;
use holdfast_backup_core::site::{LatestBackup, cluster_of};
use holdfast_cluster::{ClusterMap, Command, Restored, SnapshotCommand, Subject};
use holdfast_host::view::schedules::cluster_schedule;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// A VM, volume or image of the site.
pub(super) struct Part {
    pub object: Object,
    pub latest: Option<LatestBackup>,
    /// The object in this cluster, if it has one.
    pub here: Option<Subject>,
    /// The snapshot schedules of a VM's single disks, by the disks' identities.
    pub disk_schedules: BTreeMap<String, Schedule>,
    /// The volumes of which a VM's disks become clones, by the disks' positions in the backup.
    pub origins: BTreeMap<u16, Origin>,
    /// True if the VM's firmware, buses or boot disk have changed since its backup.
    pub has_earlier_hardware: bool,
    /// The parsed description in the manifest of `latest`.
    description: Option<Description>,
}

impl Part {
    pub fn new(object: Object, latest: Option<LatestBackup>) -> Self {
        let manifest = latest.as_ref().and_then(|latest| latest.manifest.as_ref().ok());
        let description = manifest.and_then(|manifest| serde_json::from_str(&manifest.description).ok());
        let (disk_schedules, origins) = Default::default();
        Self { object, latest, here: None, disk_schedules, origins, has_earlier_hardware: false, description }
    }

    pub fn backup(&self) -> Option<&Backup> {
        self.latest.as_ref().map(|latest| &latest.backup)
    }

    pub fn description(&self) -> Option<&Description> {
        self.description.as_ref()
    }

    pub fn data_bytes(&self) -> u64 {
        let bytes = |it: &LatestBackup| {
            it.data_bytes.iter().copied().reduce(u64::saturating_add).unwrap_or(it.backup.size)
        };
        self.latest.as_ref().map_or(0, bytes)
    }

    /// Returns the bytes that a new volume of `size` bytes needs for a disk of the backup. It may be a clone of its origin.
    pub fn bytes_needed(&self, position: u16, size: u64, is_clone: bool) -> u64 {
        let stored = self.latest.as_ref().and_then(|it| it.data_bytes.get(usize::from(position)).copied());
        let measured = self.description().and_then(|it| it.bytes_needed(position, is_clone));
        let extra = self.origins.get(&position).filter(|_| is_clone).map_or(0, |origin| origin.extra_bytes);
        stored.into_iter().chain(measured.map(|bytes| bytes + extra)).fold(size, u64::min)
    }

    /// Returns the commands that give `subject`, which was restored from this part, its schedules and its clients.
    pub fn protections(&self, map: &ClusterMap, subject: Subject) -> Result<Vec<Command>, ApiError> {
        let mut schedules = Vec::from_iter(self.object.snapshot_schedule.iter().map(|it| (subject, it)));
        if let Subject::Vm(id) = subject
            && let Some(vm) = map.vms.get(&id)
        {
            for (identity, schedule) in &self.disk_schedules {
                schedules.extend(map.identified_disk(vm, identity).map(|id| (Subject::Volume(id), schedule)));
            }
        }

        let mut commands = Vec::new();
        for (subject, schedule) in schedules {
            let schedule = Some(cluster_schedule(schedule.clone())?);
            commands.push(Command::Snapshot(SnapshotCommand::SetSchedule { subject, schedule }));
        }
        commands.extend(super::clients::restore(map, subject, &self.object)?);
        Ok(commands)
    }

    fn cdroms(&self) -> &[String] {
        self.description().and_then(|it| it.vm.as_ref()).map_or(&[], |vm| vm.cdroms())
    }

    /// Returns true if this is a VM that has the image `other` in a CD-ROM drive, or becomes a clone of `other`. That
    /// must return first.
    pub fn needs(&self, other: &Part) -> bool {
        let Object { subject_type, name, .. } = &other.object;
        *subject_type == SubjectType::Image && self.cdroms().contains(name) || self.is_clone_of(&other.object)
    }

    pub fn is_clone_of(&self, other: &Object) -> bool {
        self.origins
            .values()
            .any(|origin| origin.name == other.name && origin.subject_type() == other.subject_type)
    }

    /// Returns the backup, and the object that it becomes.
    pub fn restored(&self, map: &ClusterMap, request: &RestoreSite) -> Result<(&Backup, Restored), ApiError> {
        let latest = self.latest.as_ref().ok_or_else(holdfast_host::tasks::worker::deleted)?;
        let manifest = latest.manifest.clone().map_err(holdfast_host::tasks::worker::api_error)?;
        let vm = self.description().and_then(|it| it.vm.as_ref());
        let image = self.description().and_then(|it| it.image.as_ref());
        let used = vm.map(networks::names).or(image.map(|image| image.networks())).unwrap_or_default();
        let mut networks = request.networks.clone();
        networks.retain(|old, _| used.contains(old.as_str()));
        // The VM would return as a copy, and start beside the other import of its source.
        if let Some(other) =
            vm.and_then(|vm| map.vms.values().find(|it| vm.clashes_with(it) && !vm.is_of(it)))
        {
            let what = format!("virtual machine {} has the same UUID, but is another machine", other.name);
            return Err(ApiError::new(ErrorKind::Conflict, what).hint("delete that virtual machine first"));
        }
        let single = RestoreBackup {
            pool: request.pool.clone(),
            copies: request.copies,
            networks,
            ..RestoreBackup::default()
        };
        Ok((&latest.backup, restored(map, &manifest, self.object.name.clone(), &single)?))
    }

    /// Gives a VM the settings and the interfaces that it had last, in place of those in its backup.
    fn take_last_settings(&mut self) -> Option<()> {
        let description = self.description.as_mut()?;
        let later = self.object.machine.as_ref()?;
        self.has_earlier_hardware =
            !description.has_hardware_of(later, &self.object.disk_settings, self.object.boot_disk.as_ref());
        description.vm.as_mut()?.take_settings_of(later);
        description.take_disk_settings(&self.object.disk_settings);
        description.networks.clear();
        self.latest.as_mut()?.manifest.as_mut().ok()?.description =
            serde_json::to_string(&description).ok()?;
        Some(())
    }
}

/// Returns the objects that existed, and the deleted ones that have backups.
///
/// It pairs each object in the site's description with its latest backup. An owner is the name under which the repository
/// files an object's backups, and an object may have inherited several.
pub(super) fn pair(chosen: &Chosen, mut backups: Vec<LatestBackup>) -> (Vec<Part>, Vec<Part>) {
    // A VM is the same machine in the site's predecessors, even if it was restored singly.
    let key = |owner: &String| match subject_type_of(owner) {
        SubjectType::Vm if chosen.includes(cluster_of(owner)) => owner.replace(cluster_of(owner), ""),
        _ => owner.clone(),
    };
    // The site may have been lost after a backup, but before it stored its next description.
    let is_newer = |backup: &Backup| {
        cluster_of(&backup.owner) == chosen.stored.cluster && map_version(backup) > chosen.stored.version
    };

    backups.retain(|it| !chosen.stored.has_rejected(&it.backup));
    backups.sort_by_key(|it| it.backup.sequence);
    let mut unmatched: BTreeMap<_, _> = backups.into_iter().map(|it| (key(&it.backup.owner), it)).collect();

    let mut alive = Vec::new();
    let mut deleted = Vec::new();
    for object in &chosen.site.objects {
        let its_backups = object.owners.iter().filter_map(|owner| unmatched.remove(&key(owner)));
        let mut part = Part::new(object.clone(), its_backups.max_by_key(|it| it.backup.sequence));
        if !part.backup().is_some_and(is_newer) {
            part.take_last_settings();
        }
        alive.push(part);
    }

    // The description lacks the objects of the remaining backups. They were deleted, unless they are newer than the
    // description or the site had never restored them.
    for latest in unmatched.into_values().filter(|it| chosen.includes(cluster_of(&it.backup.owner))) {
        let Backup { owner, name, .. } = latest.backup.clone();
        let existed = is_newer(&latest.backup) || chosen.site.left_behind.contains(&owner);
        let object =
            Object { subject_type: subject_type_of(&owner), name, owners: vec![owner], ..Object::default() };
        let list = if existed { &mut alive } else { &mut deleted };
        list.push(Part::new(object, Some(latest)));
    }

    pass_schedules_to_vms(&mut alive);
    drop_covered_disks(&mut alive);
    put_in_order(&mut alive);
    (alive, deleted)
}

/// Gives each VM the snapshot schedules of its single disks, because these return with it.
fn pass_schedules_to_vms(parts: &mut [Part]) {
    let disks = parts.iter().map(|part| &part.object).filter(|object| object.disk_of.is_some());
    let schedules: BTreeMap<String, Schedule> =
        disks.filter_map(|disk| Some((disk.name.clone(), disk.snapshot_schedule.clone()?))).collect();

    for Part { object, disk_schedules, .. } in parts {
        for (name, identity) in &object.disks {
            disk_schedules.extend(schedules.get(name).map(|schedule| (identity.clone(), schedule.clone())));
        }
    }
}

/// Keeps a VM's disk as a part of its own only if its own backup has newer data than that of the VM.
fn drop_covered_disks(parts: &mut Vec<Part>) {
    let mut covered = BTreeMap::new();
    for (part, description) in parts.iter().filter_map(|part| Some((part, part.description()?))) {
        let stored =
            part.object.disks.iter().filter(|(_, identity)| description.identities.contains(identity));
        covered.extend(stored.map(|(name, _)| (name.clone(), part.backup().map(|it| it.sequence))));
    }
    parts.retain(|part| {
        let in_vm = covered.get(&part.object.name).copied().flatten();
        part.object.disk_of.is_none() || part.backup().map(|it| it.sequence) > in_vm
    });
}

/// Puts the highest priority first, and within one priority the VMs that ran. Volumes follow, and images come last.
fn put_in_order(parts: &mut [Part]) {
    // A volume that a VM has or had as a disk holds newer data than the VM's backup. It is restored before the VM, so that
    // it keeps its name.
    let vms = parts.iter().filter(|part| part.object.subject_type == SubjectType::Vm);
    let manifests = vms.flat_map(|part| &part.latest).flat_map(|latest| &latest.manifest);
    let disks: BTreeSet<String> = manifests.flat_map(|it| &it.disks).map(|disk| disk.name.clone()).collect();
    parts.sort_by_cached_key(|Part { object, .. }| {
        let was_disk = object.subject_type == SubjectType::Volume && disks.contains(&object.name);
        let urgency = Reverse((was_disk || object.disk_of.is_some(), object.priority, object.ran));
        (urgency, object.subject_type == SubjectType::Image, object.name.clone())
    });
}

/// Moves each image before the first VM that needs it.
pub(super) fn put_needed_first(parts: &mut [Part]) {
    for at in 0..parts.len() {
        if parts[at].object.subject_type == SubjectType::Image
            && let Some(user) = parts[..at].iter().position(|part| part.needs(&parts[at]))
        {
            parts[user..=at].rotate_right(1);
        }
    }
}
