//! Plans the restore of a site. The dry run shows this plan, and the task follows it.
//!
//! A plan compares the description with the map, so a repeated restore does only what is left.

use super::adoption::{Successors, claim};
use super::description::{Chosen, Object};
use super::devices::Devices;
use super::origins;
use super::parts::{Part, pair, put_needed_first};
use super::some_names;
use super::trial::{Failure, end_task, share_origins};
use crate::losses::Histories;
use holdfast_api::ApiError;
use holdfast_api::site_restore::{PoolSpace, RestoreSite, SiteObject, SitePlan, SiteStep};
use holdfast_api::size::show;
use holdfast_api::snapshots::SubjectType;
use holdfast_backup_core::Backup;
use holdfast_backup_core::site::{Inventory, cluster_of};
use holdfast_cluster::{
    ClusterMap, Command, DiskContent, Heir, Image, NewDisk, Restored, Subject, TaskId, apply,
};
use holdfast_host::rejection::rejected;
use holdfast_host::unix_seconds;
use holdfast_types::VmId;
use std::collections::{BTreeMap, BTreeSet};

const DELETED_HERE: &str = "These were restored and then deleted here, and return only with `afresh`";
const NAMESAKES: &str = "These images are not restored, because this cluster has others with their names";
pub(super) const HALF_WRITTEN: &str = "it is here, but an interrupted task may have left it half-written; \
    copy what you need from it, delete it, and restore it with `afresh`";

/// The plan as it is shown to operators, with the steps that the task executes.
#[derive(Default)]
pub(super) struct Plan {
    pub shown: SitePlan,
    /// The command for each of [`SitePlan::settings`].
    pub settings: Vec<Command>,
    /// The objects that should be here at the end, in the order of their restore.
    pub parts: Vec<Part>,
    /// The names of the VMs that must not start, because one of their disks returns as a separate volume.
    pub held: BTreeSet<String>,
}

/// Returns the running task that creates or restores an object.
pub(super) fn filling_task(map: &ClusterMap, subject: Subject) -> Option<TaskId> {
    match subject {
        Subject::Vm(id) => map.vms.get(&id)?.creation_task,
        Subject::Volume(id) => map.restoring(id),
        Subject::Image(id) => map.image(id)?.creation_task,
    }
}

/// Returns true if a rollback, restore or creation of the object was interrupted.
pub(super) fn is_half_written(map: &ClusterMap, subject: Subject) -> bool {
    let volumes = map.volumes_of(subject);
    volumes.iter().filter_map(|volume| map.rollbacks.get(volume)).any(|rollback| rollback.task.is_none())
}

fn heir_of<'a>(map: &'a ClusterMap, part: &Part) -> Option<&'a Heir> {
    map.heirs.get(part.object.owners.first()?)
}

/// Returns the step for an object that the site had.
pub(super) fn step_for(map: &ClusterMap, part: &Part, request: &RestoreSite) -> SiteStep {
    let heir = heir_of(map, part);
    // A drill leaves old data here. A restore without a time may have brought the data of an intruder.
    let differs = heir.is_some_and(|heir| {
        part.backup().is_some_and(|latest| latest.sequence > heir.sequence)
            || request.before_ms.is_some_and(|ms| heir.content.0 >= ms / 1000)
    });
    match part.here {
        _ if request.except.contains(&part.object.name) => SiteStep::Excepted,
        Some(subject) if filling_task(map, subject).is_some() => SiteStep::Restoring,
        Some(_) if differs => SiteStep::Differs,
        Some(_) => SiteStep::Exists,
        None if heir.is_some() && !differs && !request.afresh => SiteStep::DeletedHere,
        None if part.latest.is_none() => SiteStep::NoBackup,
        None => SiteStep::Restore,
    }
}

impl Plan {
    /// Plans the restore of a site, which is a whole cluster as `target` describes it. A part is one of the site's
    /// objects with its latest backup. Problems become obstacles or warnings in the plan. `listed` has the backups that
    /// retention must not delete unasked.
    pub fn new(
        map: &ClusterMap,
        target: &str,
        inventory: Inventory,
        mut listed: Vec<Backup>,
        request: &RestoreSite,
        devices: &Devices,
    ) -> Result<Self, ApiError> {
        let mut chosen = Chosen::among(map, inventory.sites, request.cluster.as_deref())?;
        let (mut parts, deleted) = pair(&chosen, inventory.backups);
        let successors = Successors::new(map);
        successors.find(&mut parts);

        // A backup may need a network that is newer than the description.
        let networks = &mut chosen.site.settings.networks;
        for old in parts.iter().filter_map(Part::description).flat_map(|it| &it.networks) {
            if networks.iter().all(|known| known.name != old.name) {
                networks.push(old.clone());
            }
        }

        let (plan, totals, new_rules, histories) = Default::default();
        let mut planner =
            Planner { map: map.clone(), target, request, devices, new_rules, histories, plan, totals };
        planner.check_source(&chosen, &inventory.unreadable);
        let mut namesakes = BTreeSet::new();
        for part in parts.iter_mut().filter(|part| part.object.subject_type == SubjectType::Image) {
            if part.here.is_none()
                && let Some(namesake) = successors.in_place_of(&part.object)
            {
                part.here = Some(namesake);
                namesakes.insert(part.object.name.clone());
                planner.warn_of(&part.object.name, NAMESAKES);
            }
            planner.expect_image(&part.object.name, step_for(map, part, request));
        }
        origins::link(&mut parts, |part| {
            let is_namesake =
                part.object.subject_type == SubjectType::Image && namesakes.contains(&part.object.name);
            let step = step_for(map, part, request);
            !is_namesake && matches!(step, SiteStep::Restore | SiteStep::Restoring | SiteStep::Exists)
        });
        put_needed_first(&mut parts);

        chosen.site.settings.plan(&mut planner);
        claim(&planner.map, target, &mut listed);
        planner.histories = crate::store::histories(&listed);

        for name in request.except.iter().filter(|name| parts.iter().all(|part| part.object.name != **name)) {
            planner.refuse(format!("The site has no virtual machine, volume or image {name} to leave out."));
        }

        // Warn of objects that were restored from this site earlier, but match none of the parts.
        let known: BTreeSet<Subject> = parts.iter().filter_map(|part| part.here).collect();
        for (_, heir) in map.heirs.iter().filter(|(owner, _)| cluster_of(owner) == chosen.stored.cluster) {
            if let Some(name) = map.name_of(heir.subject)
                && map.has_data_to_back_up(heir.subject)
                && !known.contains(&heir.subject)
            {
                planner
                    .warn_of(name, "An earlier restore has brought these, but this description lacks them");
            }
        }

        for part in parts {
            let step = step_for(map, &part, request);
            planner.add(part, step);
        }
        for part in deleted {
            planner.add(part, SiteStep::Deleted);
        }
        Ok(planner.finish(map, &chosen))
    }
}

/// A plan that is being made.
pub(super) struct Planner<'a> {
    /// The map in which the steps that are planned so far have happened.
    pub map: ClusterMap,
    pub target: &'a str,
    pub request: &'a RestoreSite,
    pub devices: &'a Devices,
    /// The rules that the plan creates, each with the warning for the case that it is left out.
    pub new_rules: BTreeMap<String, String>,
    /// The listed backups, by their owners in this cluster.
    pub histories: Histories<'a>,
    plan: Plan,
    totals: Totals,
}

/// The findings about single objects, which the plan states once for all.
#[derive(Default)]
struct Totals {
    /// The names of the objects to which each obstacle or warning applies.
    obstacles: BTreeMap<String, Vec<String>>,
    warnings: BTreeMap<String, Vec<String>>,
    /// The bytes of all copies, by pool.
    bytes: BTreeMap<String, u64>,
    /// The names of the objects whose data would not fit.
    too_large: Vec<String>,
    /// The VMs that ran at the site, and may start here.
    ran: Vec<VmId>,
    /// The names of the objects with [`SiteStep::Differs`].
    differing: Vec<String>,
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

    /// Works like [`Self::set`], but returns false if an operator has removed the setting since an earlier restore. Use
    /// this for each setting that the restore of the data does not need.
    pub fn set_once(&mut self, what: String, command: Command) -> bool {
        let key = (self.plan.shown.cluster_id.clone(), what.clone());
        if !self.request.afresh && self.map.restored_settings.contains(&key) {
            self.warn_of(&what, DELETED_HERE);
            return false;
        }
        self.set(what, Ok(command));
        true
    }

    /// Takes one of [`Self::new_rules`] out of the plan.
    pub fn leave_out_rule(&mut self, name: &str) {
        self.map.rules.remove(name);
        let what = format!("rule {name}");
        if let Some(at) = self.plan.shown.settings.iter().position(|setting| *setting == what) {
            self.plan.shown.settings.remove(at);
            self.plan.settings.remove(at);
        }

        let warning = self.new_rules.remove(name);
        self.plan.shown.warnings.extend(warning);
    }

    pub fn warn_of(&mut self, name: &str, warning: impl Into<String>) {
        self.totals.warnings.entry(warning.into()).or_default().push(name.into());
    }

    /// Notes in the plan which cluster it restores, and reports the problems of the backup target.
    fn check_source(&mut self, Chosen { stored, site, others }: &Chosen, unreadable: &[String]) {
        let shown = &mut self.plan.shown;
        shown.cluster = site.name.clone();
        shown.cluster_id = stored.cluster.clone();
        shown.request = self.request.clone();
        shown.described_ms = stored.created.saturating_mul(1000);
        shown.adopted = stored.cluster == self.map.cluster.to_string()
            || self
                .map
                .backup_targets
                .get(self.target)
                .is_some_and(|it| it.adopted.predecessors.contains_key(&stored.cluster));

        if !others.is_empty() {
            self.warn(format!(
                "The target also describes {}; `cluster` ID chooses another cluster.",
                some_names(others)
            ));
        }

        if !unreadable.is_empty() {
            self.refuse(format!(
                "These files of the target cannot be read, and may be newer than the rest: {}. `force` does without them.",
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

    /// Puts a stand-in for an image that will return into the map, so that the trials of the VMs find their CD-ROMs.
    fn expect_image(&mut self, name: &str, step: SiteStep) {
        if matches!(step, SiteStep::Restore | SiteStep::Restoring) {
            self.map.images.insert(name.into(), Image { name: name.into(), ..Image::default() }.into());
        }
    }

    /// Adds one of the site's objects to the plan. `step` says what the restore does with it.
    fn add(&mut self, part: Part, step: SiteStep) {
        let Object { subject_type, name, priority, ran, disk_of, .. } = part.object.clone();
        let backup = part.backup();

        // If the object was restored earlier, this is the time of the backup that it came from.
        let restored_from = heir_of(&self.map, &part).map(|heir| heir.content.0);

        let mut subject = part.here;
        match step {
            SiteStep::NoBackup => self.warn_of(&name, "This target has no backup of"),
            SiteStep::DeletedHere => self.warn_of(&name, DELETED_HERE),
            SiteStep::Differs => self.totals.differing.push(name.clone()),
            SiteStep::Exists if part.here.is_some_and(|subject| is_half_written(&self.map, subject)) => {
                self.totals.obstacles.entry(HALF_WRITTEN.into()).or_default().push(name.clone());
            }
            SiteStep::Restore => match self.try_restore(&part) {
                Ok(vm) => subject = vm.map(Subject::Vm),
                Err(Failure::NoSpace) => self.totals.too_large.push(name.clone()),
                Err(Failure::LacksBlocks(obstacle)) => self.refuse(obstacle),
                Err(Failure::Refused(error)) => {
                    self.totals.obstacles.entry(error.to_string()).or_default().push(name.clone());
                }
            },
            SiteStep::Restoring => {
                let task = part.here.and_then(|subject| filling_task(&self.map, subject));
                task.into_iter().for_each(|task| end_task(&mut self.map, task, false));
            }
            _ => {}
        }

        let may_start = ran && step != SiteStep::Excepted && !self.plan.held.contains(&name);
        if let Some(Subject::Vm(vm)) = subject.filter(|_| may_start) {
            self.totals.ran.push(vm);
        }

        // A VM whose disk returns as a separate volume is held back from starting.
        let was_restored = part.here.is_some() && restored_from.is_some();
        if let Some(vm) = disk_of
            && (step == SiteStep::Restore || was_restored)
        {
            let warning = "These disks have newer backups than their VMs, and return as separate volumes. Attach each in \
                           place of the VM's own disk, and start that VM yourself";
            self.warn_of(&format!("{name} of {vm}"), warning);
            self.plan.held.insert(vm);
        }

        let content = if part.here.is_some() { restored_from } else { backup.map(|it| it.created) };
        self.plan.shown.objects.push(SiteObject {
            subject_type,
            name,
            priority,
            ran,
            step,
            backup: backup.map(|it| it.id.clone()),
            backup_ms: content.map(|seconds| seconds.saturating_mul(1000)),
            data_bytes: part.data_bytes(),
        });

        if matches!(step, SiteStep::Restore | SiteStep::Restoring | SiteStep::Exists | SiteStep::Differs) {
            self.plan.parts.push(part);
        }
    }

    /// Counts what an object needs, and plays its restore. Returns the VM, if the object is one.
    fn try_restore(&mut self, part: &Part) -> Result<Option<VmId>, Failure> {
        let (_, mut new) = part.restored(&self.map, self.request)?;
        share_origins(&mut self.map, part, &mut new)?;
        let Some(old) = part.description() else {
            return Ok(None);
        };

        // Pair each new disk with its position in the backup, if the backup has its content.
        let disks: Vec<(&NewDisk, Option<u16>)> = match &new {
            Restored::Volume(disk, position) | Restored::FormerClone(disk, position, _) => {
                vec![(disk, Some(*position))]
            }
            Restored::Image(image) => {
                let all = [&image.disk].into_iter().chain(&image.further_disks);
                all.map(|disk| &**disk).zip((0..).map(Some)).collect()
            }
            Restored::Vm(vm, positions, ..) => {
                for image in old.vm.iter().flat_map(|old| old.cdroms_missing_from(&vm.spec)) {
                    self.warn_of(
                        &part.object.name,
                        format!("Unless you add image {image} first, that CD-ROM is left out of"),
                    );
                }
                vm.disks.iter().map(|disk| &**disk).zip(positions.iter().copied()).collect()
            }
        };

        // Warn of the disks that the VM had at the site, but that its backup lacks.
        for (name, _) in part.object.disks.iter().filter(|(_, identity)| !old.identities.contains(identity)) {
            let what = if old.excluded.contains(name) {
                "were excluded from their VMs' backups, so those VMs get empty ones"
            } else {
                "were attached after their VMs' backups, so those VMs lack them"
            };
            self.warn_of(name, format!("These disks {what}"));
        }

        if part.has_earlier_hardware {
            let what = "These VMs get the firmware, the buses and the boot disk of their backups, which they have changed since";
            self.warn_of(&part.object.name, what);
        }

        // Add the data to the pool's total.
        for (disk, position) in &disks {
            let Some(position) = *position else { continue };
            let data =
                part.bytes_needed(position, disk.size, matches!(disk.content, Some(DiskContent::Clone(_))));
            let all_copies = self.totals.bytes.entry(disk.pool.clone()).or_default();
            *all_copies = all_copies.saturating_add(data * u64::from(disk.copies));

            let had_more_copies =
                old.pools.get(usize::from(position)).is_some_and(|(_, copies)| *copies > disk.copies);
            if self.request.copies.is_none() && had_more_copies {
                self.warn_of(&disk.name, "Unless you have enough hosts and give `copies`, these volumes may get fewer copies than they had");
            }
        }

        // `finish` reports a pool without disks once. The trial below would report it again for each of its volumes.
        if disks.iter().any(|(disk, at)| at.is_some() && self.lacks_disks(&disk.pool)) {
            return Ok(None);
        }
        self.play_restore(part, new)
    }

    fn lacks_disks(&self, pool: &str) -> bool {
        self.map.disks.values().all(|disk| disk.pool != pool)
    }

    /// Turns the totals of all objects into obstacles and warnings, and returns the plan. `before` is the real map.
    fn finish(mut self, before: &ClusterMap, chosen: &Chosen) -> Plan {
        let Totals { obstacles, warnings, bytes, too_large, ran, differing } =
            std::mem::take(&mut self.totals);

        if !differing.is_empty() {
            self.refuse(format!(
                "These came from other backups than the plan would take: {}. Remove them to restore them anew, or keep them with `force`.",
                some_names(&differing)
            ));
        }

        for (pool, needed_bytes) in bytes {
            if self.lacks_disks(&pool) {
                self.refuse(format!(
                    "Pool {pool} needs {}, and has no disks. Create it and add disks, or choose another with `pool`.",
                    show(needed_bytes)
                ));
            }
            let free_bytes = before.room_by_host(&pool).values().sum();
            self.plan.shown.space.push(PoolSpace { pool, needed_bytes, free_bytes });
        }
        if !too_large.is_empty() {
            self.refuse(format!(
                "The disks have no space left for the data of {}. Add disks, or leave something out with `except`.",
                some_names(&too_large)
            ));
        }

        for (error, names) in &obstacles {
            self.refuse(format!("The restore of {} would fail: {error}.", some_names(names)));
        }
        for (warning, names) in &warnings {
            self.warn(format!("{warning}: {}.", some_names(names)));
        }

        let has_domains = before.members().any(|host| host.failure_domain.is_some());
        if !before.spreads_over_domains && (has_domains || chosen.site.spreads_over_domains) {
            let unlike = if chosen.site.spreads_over_domains { ", unlike the site" } else { "" };
            self.warn(format!(
                "This cluster does not spread over its failure domains{unlike}. Name the domain of each host and run \
                 `holdfast domain spread on` before the restore, or copies have to move afterwards."
            ));
        }

        // The hosts have yet to report the new networks. The plan has compared those with the hosts' devices.
        self.map.networks.retain(|name, _| before.networks.contains_key(name));
        self.play_starts(&ran, unix_seconds());
        self.plan
    }
}
