//! Plans the restore of a site. The dry run shows this plan, and the task follows it.
//!
//! A plan compares the description with the map, so a repeated restore does only what is left.

use super::adoption::{Successors, cluster_of};
use super::description::{Chosen, Object};
use super::some_names;
use crate::backups::{Description, networks, new_object::restored, subject_type_of};
use crate::rejection::rejected;
use holdfast_api::ApiError;
use holdfast_api::backups::RestoreBackup;
use holdfast_api::site_restore::{PoolSpace, RestoreSite, SiteObject, SitePlan, SiteStep};
use holdfast_api::size::show;
use holdfast_api::snapshots::SubjectType;
use holdfast_backup_core::site::{Inventory, LatestBackup};
use holdfast_cluster::{BackupCommand, ClusterMap, Command, NewDisk, Restored, Subject, TaskId, apply};
use holdfast_director::{needed_mib, usable_mib};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The plan for people, and the same plan for the task.
#[derive(Default)]
pub(super) struct Plan {
    pub shown: SitePlan,
    /// The command for each of [`SitePlan::settings`].
    pub settings: Vec<Command>,
    /// The objects that should be here at the end, in the order of their restore.
    pub parts: Vec<Part>,
}

/// A VM or volume of the site.
pub(super) struct Part {
    pub object: Object,
    pub latest: Option<LatestBackup>,
    /// The object in this cluster, if it has one.
    pub here: Option<Subject>,
}

/// Returns the running task that creates or restores an object.
pub(super) fn filling_task(map: &ClusterMap, subject: Subject) -> Option<TaskId> {
    match subject {
        Subject::Vm(id) => map.vms.get(&id)?.creation_task,
        Subject::Volume(id) => map.restoring(id),
    }
}

fn description_of(latest: &LatestBackup) -> Option<Description> {
    serde_json::from_str(&latest.manifest.as_ref().ok()?.description).ok()
}

impl Part {
    pub fn data_bytes(&self) -> u64 {
        let bytes = |it: &LatestBackup| {
            it.data_bytes.iter().copied().reduce(u64::saturating_add).unwrap_or(it.backup.size)
        };
        self.latest.as_ref().map_or(0, bytes)
    }

    /// Returns the ID of the backup, and the object that it becomes.
    pub fn restored(&self, map: &ClusterMap, request: &RestoreSite) -> Result<(String, Restored), ApiError> {
        let latest = self.latest.as_ref().ok_or_else(crate::worker::deleted)?;
        let manifest = latest.manifest.clone().map_err(crate::worker::api_error)?;
        let (vm, mut networks) = (description_of(latest).and_then(|it| it.vm), request.networks.clone());
        networks.retain(|old, _| vm.as_ref().is_some_and(|vm| networks::names(vm).contains(old.as_str())));
        let single = RestoreBackup {
            pool: request.pool.clone(),
            copies: request.copies,
            networks,
            ..RestoreBackup::default()
        };
        Ok((latest.backup.id.clone(), restored(map, &manifest, self.object.name.clone(), &single)?))
    }
}

/// Returns `map` as it would be after a restore has begun.
pub(super) fn after_restore(map: &ClusterMap, target: &str, new: Restored) -> Result<ClusterMap, ApiError> {
    let (mut after, (backup, task, now)) = (map.clone(), Default::default());
    let command =
        BackupCommand::Restore { target: target.into(), backup, new, accept_loss: false, task, now };
    apply(&mut after, Command::Backup(command)).map_err(rejected)?;
    Ok(after)
}

/// Pairs the objects of a site with their latest backups. Also returns the deleted objects that have backups.
fn pair(chosen: &Chosen, backups: Vec<LatestBackup>) -> (Vec<Part>, Vec<Part>) {
    // A VM is the same machine in the site's predecessors, even if it was restored singly.
    let key = |owner: &String| match subject_type_of(owner) {
        SubjectType::Vm if chosen.includes(cluster_of(owner)) => owner.replace(cluster_of(owner), ""),
        _ => owner.clone(),
    };
    let mut sorted = backups;
    sorted.sort_by_key(|it| it.backup.sequence);
    let mut left: BTreeMap<_, _> = sorted.into_iter().map(|it| (key(&it.backup.owner), it)).collect();
    let part = |object: &Object| {
        let latest = object
            .owners
            .iter()
            .filter_map(|owner| left.remove(&key(owner)))
            .max_by_key(|it| it.backup.sequence);
        Part { object: object.clone(), latest, here: None }
    };
    let (mut alive, mut deleted) = (Vec::from_iter(chosen.site.objects.iter().map(part)), Vec::new());
    let disks: BTreeSet<&String> = chosen.site.objects.iter().flat_map(|it| it.disks.keys()).collect();
    for latest in left.into_values().filter(|it| chosen.includes(cluster_of(&it.backup.owner))) {
        let (owner, name) = (latest.backup.owner.clone(), latest.backup.name.clone());
        let subject_type = subject_type_of(&owner);
        // The site may have ended between the first backup of an object and the next description.
        let is_newer = cluster_of(&owner) == chosen.stored.cluster
            && crate::backups::store::map_version(&latest.backup) > chosen.stored.version;
        if subject_type == SubjectType::Vm || !disks.contains(&name) {
            let object = Object { subject_type, name, owners: vec![owner], ..Object::default() };
            if is_newer { &mut alive } else { &mut deleted }.push(Part {
                object,
                latest: Some(latest),
                here: None,
            });
        }
    }
    (alive, deleted)
}

/// Puts the highest priority first, and within one priority the VMs that ran. Volumes come last.
fn put_in_order(parts: &mut [Part]) {
    // A VM's backup may still have a disk that was detached later. The volume has newer data, and must get the name.
    let vms = parts.iter().filter(|part| part.object.subject_type == SubjectType::Vm);
    let manifests = vms.flat_map(|part| &part.latest).flat_map(|latest| &latest.manifest);
    let disks: BTreeSet<String> = manifests.flat_map(|it| &it.disks).map(|disk| disk.name.clone()).collect();
    parts.sort_by_cached_key(|Part { object, .. }| {
        let was_detached = object.subject_type == SubjectType::Volume && disks.contains(&object.name);
        (Reverse((was_detached, object.priority, object.ran)), object.name.clone())
    });
}

impl Plan {
    pub fn new(
        map: &ClusterMap,
        target: &str,
        inventory: Inventory,
        request: &RestoreSite,
        has_device: &dyn Fn(&str) -> bool,
    ) -> Result<Self, ApiError> {
        let mut chosen = Chosen::among(map, inventory.sites, request.cluster.as_deref())?;
        let (mut parts, deleted) = pair(&chosen, inventory.backups);
        put_in_order(&mut parts);
        // A backup may need a network that the site has deleted since.
        let networks = &mut chosen.site.settings.networks;
        for old in
            parts.iter().flat_map(|part| &part.latest).filter_map(description_of).flat_map(|it| it.networks)
        {
            if networks.iter().all(|known| known.name != old.name) {
                networks.push(old);
            }
        }
        let (plan, totals) = Default::default();
        let mut planner = Planner { map: map.clone(), target, request, has_device, plan, totals };
        planner.check_source(&chosen, &inventory.unreadable);
        chosen.site.settings.plan(&mut planner);
        for name in request.except.iter().filter(|name| parts.iter().all(|part| part.object.name != **name)) {
            planner.refuse(format!("The site has no virtual machine or volume {name} to leave out."));
        }
        let (successors, is_own) = (Successors::new(map), chosen.stored.cluster == map.cluster.to_string());
        for mut part in parts {
            let (name, owners) = (&part.object.name, &part.object.owners);
            part.here = successors.of_any(owners);
            let was_restored = !is_own && owners.first().is_some_and(|owner| map.heirs.contains_key(owner));
            let step = match part.here {
                _ if request.except.contains(name) => SiteStep::Excepted,
                Some(subject) if filling_task(map, subject).is_some() => SiteStep::Restoring,
                Some(_) => SiteStep::Exists,
                None if was_restored => SiteStep::Deleted,
                None if part.latest.is_none() => SiteStep::NoBackup,
                None => SiteStep::Restore,
            };
            planner.add(part, step);
        }
        deleted.into_iter().for_each(|part| planner.add(part, SiteStep::Deleted));
        Ok(planner.finish())
    }
}

/// A plan that is being made.
pub(super) struct Planner<'a> {
    /// The map with the planned settings.
    pub map: ClusterMap,
    target: &'a str,
    pub request: &'a RestoreSite,
    pub has_device: &'a dyn Fn(&str) -> bool,
    plan: Plan,
    totals: Totals,
}

/// The findings about single objects, which the plan states once for all.
#[derive(Default)]
struct Totals {
    /// The names of the objects to which each obstacle or warning applies.
    obstacles: BTreeMap<String, Vec<String>>,
    warnings: BTreeMap<String, Vec<String>>,
    /// The bytes of one copy and of all copies, by pool.
    bytes: BTreeMap<String, (u64, u64)>,
    memory_mib: u64,
}

impl Planner<'_> {
    pub fn refuse(&mut self, obstacle: String) {
        self.plan.shown.obstacles.push(obstacle);
    }

    pub fn warn(&mut self, warning: String) {
        self.plan.shown.warnings.push(warning);
    }

    /// Plans the command that creates the setting `what`.
    pub fn set(&mut self, what: String, command: Result<Command, ApiError>) {
        match command
            .and_then(|command| apply(&mut self.map, command.clone()).map(|_| command).map_err(rejected))
        {
            Ok(command) => {
                self.plan.shown.settings.push(what);
                self.plan.settings.push(command);
            }
            Err(error) => self.refuse(format!("The restore cannot create {what}: {error}.")),
        }
    }

    fn warn_of(&mut self, name: &str, warning: impl Into<String>) {
        self.totals.warnings.entry(warning.into()).or_default().push(name.into());
    }

    fn check_source(&mut self, Chosen { stored, site, others }: &Chosen, unreadable: &[String]) {
        let shown = &mut self.plan.shown;
        (shown.cluster, shown.cluster_id) = (site.name.clone(), stored.cluster.clone());
        shown.described_ms = stored.created.saturating_mul(1000);
        shown.adopted = stored.cluster == self.map.cluster.to_string()
            || self
                .map
                .backup_targets
                .get(self.target)
                .is_some_and(|it| it.predecessors.contains(&stored.cluster));
        if !others.is_empty() {
            self.warn(format!(
                "The target also describes {}; --cluster ID chooses another cluster.",
                some_names(others)
            ));
        }
        if !unreadable.is_empty() {
            self.refuse(format!(
                "These files of the target cannot be read, and may be newer than the rest: {}. --force does without them.",
                some_names(unreadable)
            ));
        }
        if let Some(damage) = self.map.backup_damage(self.target) {
            self.warn(format!(
                "The target is damaged, so older backups replace those that a check has rejected: {}.",
                damage.reason
            ));
        }
    }

    fn add(&mut self, part: Part, step: SiteStep) {
        let (Object { subject_type, name, priority, ran, .. }, backup) =
            (part.object.clone(), part.latest.as_ref().map(|it| &it.backup));
        if step == SiteStep::NoBackup {
            self.warn_of(&name, "This target has no backup of");
        }
        if step == SiteStep::Restore
            && let Err(error) = self.try_restore(&part)
        {
            self.totals.obstacles.entry(error.to_string()).or_default().push(name.clone());
        }
        self.plan.shown.objects.push(SiteObject {
            subject_type,
            name,
            priority,
            ran,
            step,
            backup: backup.map(|it| it.id.clone()),
            backup_ms: backup.map(|it| it.created.saturating_mul(1000)),
            data_bytes: part.data_bytes(),
        });
        if matches!(step, SiteStep::Restore | SiteStep::Restoring | SiteStep::Exists) {
            self.plan.parts.push(part);
        }
    }

    /// Counts what an object needs, and fails if the cluster would refuse its restore.
    fn try_restore(&mut self, part: &Part) -> Result<(), ApiError> {
        let (_, new) = part.restored(&self.map, self.request)?;
        let Some((latest, old)) = part.latest.as_ref().and_then(|it| Some((it, description_of(it)?))) else {
            return Ok(());
        };
        let disks: Vec<(&NewDisk, Option<u16>)> = match &new {
            Restored::Volume(disk, position) => vec![(disk, Some(*position))],
            Restored::Vm(vm, positions, ..) => {
                if part.object.ran {
                    self.totals.memory_mib +=
                        needed_mib(u32::try_from(vm.spec.settings.memory >> 20).unwrap_or(u32::MAX));
                }
                for image in old.vm.iter().flat_map(|old| old.cdroms_missing_from(&vm.spec)) {
                    self.warn_of(
                        &part.object.name,
                        format!("Unless you add image {image} first, that CD-ROM is left out of"),
                    );
                }
                vm.disks.iter().map(|disk| &**disk).zip(positions.iter().copied()).collect()
            }
        };
        for (name, _) in part.object.disks.iter().filter(|(_, identity)| !old.identities.contains(identity)) {
            let what = if old.excluded.contains(name) {
                "were excluded from their VMs' backups, and return empty"
            } else {
                "are newer than their VMs' backups, and do not return"
            };
            self.warn_of(name, format!("These disks {what}"));
        }
        for (disk, position) in disks.iter().filter_map(|(disk, at)| Some((disk, usize::from((*at)?)))) {
            let data = latest.data_bytes.get(position).map_or(disk.size, |bytes| disk.size.min(*bytes));
            let (one, all) = self.totals.bytes.entry(disk.pool.clone()).or_default();
            (*one, *all) = (one.saturating_add(data), all.saturating_add(data * u64::from(disk.copies)));
            if self.request.copies.is_none()
                && old.pools.get(position).is_some_and(|(_, copies)| *copies > disk.copies)
            {
                self.warn_of(&disk.name, "Unless you add hosts first or give --copies, these volumes get fewer copies than they had");
            }
        }
        // A pool without disks is one obstacle, and not one for each of its volumes.
        if disks.iter().any(|(disk, at)| at.is_some() && self.map.room_by_node(&disk.pool).is_empty()) {
            return Ok(());
        }
        after_restore(&self.map, self.target, new).map(drop)
    }

    fn finish(mut self) -> Plan {
        let Totals { obstacles, warnings, bytes, memory_mib } = std::mem::take(&mut self.totals);
        for (pool, (one_copy, needed_bytes)) in bytes {
            let room = self.map.room_by_node(&pool);
            // A host holds at most one copy of anything.
            let usable: u64 = room.values().map(|free| one_copy.min(*free)).sum();
            if room.is_empty() {
                self.refuse(format!(
                    "Pool {pool} needs {}, and has no disks. Create it and add disks, or choose another with --pool.",
                    show(needed_bytes)
                ));
            } else if usable < needed_bytes {
                self.refuse(format!(
                    "Pool {pool} needs up to {} for all copies, but its hosts can take only {}. Add disks, or leave \
                     something out with --except.",
                    show(needed_bytes),
                    show(usable)
                ));
            }
            self.plan.shown.space.push(PoolSpace { pool, needed_bytes, free_bytes: room.values().sum() });
        }
        obstacles.iter().for_each(|(error, names)| {
            self.refuse(format!("The restore of {} would fail: {error}.", some_names(names)))
        });
        warnings.iter().for_each(|(warning, names)| self.warn(format!("{warning}: {}.", some_names(names))));
        let hosts_mib: u64 = self.map.hosts().map(|(_, host)| usable_mib(host)).sum();
        if memory_mib > hosts_mib {
            let [needed, there] = [memory_mib, hosts_mib].map(|mib| show(mib << 20));
            self.warn(format!(
                "The VMs that ran need {needed} of memory, but the hosts have {there} for guests."
            ));
        }
        self.plan
    }
}
