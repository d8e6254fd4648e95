//! Finds the objects that continue those of another cluster, and takes over that cluster's backups and policies.

use super::description::{Chosen, Object};
use super::parts::{Part, pair};
use super::plan::step_for;
use super::some_names;
use crate::policies::cluster_policy;
use crate::store::owner;
use crate::{all_subjects, subject_type_of};
use holdfast_api::backup_policies::BackupPolicy;
use holdfast_api::site_restore::{Adoption, RestoreSite, SiteStep};
use holdfast_api::snapshots::SubjectType;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_backup_core::Backup;
use holdfast_backup_core::site::{Inventory, cluster_of};
use holdfast_cluster::{AdoptedBackups, BackupCommand, ClusterMap, CommandError, SiteCommand, Subject};
use holdfast_host::rejection::rejected;
use std::collections::{BTreeMap, BTreeSet};

/// Limit that keeps an adoption within one command. Further objects count as deleted, and can be restored singly.
const MAX_LEFT_BEHIND: usize = 2000;

/// Returns the owner that an object's backups would have if this cluster had made them.
fn local_owner(map: &ClusterMap, foreign: &str) -> String {
    match (subject_type_of(foreign), map.heirs.get(foreign)) {
        // A VM keeps its history in every cluster.
        (SubjectType::Vm, _) => foreign.replacen(cluster_of(foreign), &map.cluster.to_string(), 1),
        (_, Some(heir)) => owner(map, heir.subject),
        (_, None) => foreign.into(),
    }
}

/// Gives the adopted backups of a listing their owners in this cluster. The repository is not changed.
pub(crate) fn claim(map: &ClusterMap, target: &str, listed: &mut [Backup]) {
    let adopted_owner = adopted_owners(map, target);
    for backup in listed {
        if let Some(owner) = adopted_owner(backup) {
            backup.owner = owner;
        }
    }
}

/// Returns a function that finds the owner in this cluster of an adopted backup.
pub(crate) fn adopted_owners(map: &ClusterMap, target: &str) -> impl Fn(&Backup) -> Option<String> {
    let site = super::stored(map, target);
    // A restored VM's disk continues the backups of its volume too.
    let disks = map.vms.values().flat_map(|vm| &vm.restored_disks);
    let disks: BTreeMap<&str, _> =
        disks.map(|(id, identity)| (identity.as_str(), Subject::Volume(*id))).collect();
    move |backup: &Backup| {
        let is_adopted =
            site.predecessors.contains_key(cluster_of(&backup.owner)) && !site.has_rejected(backup);
        is_adopted.then(|| {
            let local = local_owner(map, &backup.owner);
            let disk = local.split_once('.').and_then(|(_, identity)| disks.get(identity));
            disk.map_or(local, |disk| owner(map, *disk))
        })
    }
}

/// The VMs, volumes and images of this cluster, by the owners of their backups.
pub(super) struct Successors<'a>(&'a ClusterMap, BTreeMap<String, Subject>);

impl<'a> Successors<'a> {
    pub fn new(map: &'a ClusterMap) -> Self {
        let all = all_subjects(map).filter(|subject| map.has_subject(*subject));
        Self(map, all.map(|subject| (owner(map, subject), subject)).collect())
    }

    /// Sets [`Part::here`].
    pub fn find(&self, parts: &mut [Part]) {
        parts.iter_mut().for_each(|part| part.here = self.of_any(&part.object.owners));
    }

    /// Returns the successor of an object, or else the image that has the name of a described one. An operator may have
    /// added that image again, and VMs refer to it by its name.
    pub fn in_place_of(&self, object: &Object) -> Option<Subject> {
        let namesake = self.0.images.get(&object.name).filter(|_| object.subject_type == SubjectType::Image);
        self.of_any(&object.owners).or(namesake.map(|image| Subject::Image(image.volume)))
    }

    /// Returns the object that is one of these owners, or that was restored from one of them.
    pub fn of_any(&self, owners: &[String]) -> Option<Subject> {
        owners
            .iter()
            .find_map(|owner| self.1.get(owner).or_else(|| self.1.get(&local_owner(self.0, owner))))
            .copied()
    }
}

/// The names that the objects of a site have here, by their former names.
#[derive(Default)]
struct NewNames {
    vms: BTreeMap<String, String>,
    volumes: BTreeMap<String, String>,
    images: BTreeMap<String, String>,
}

impl NewNames {
    fn new(map: &ClusterMap, objects: &[Object]) -> Self {
        let successors = Successors::new(map);
        let mut names = Self::default();
        for (object, subject) in objects.iter().filter_map(|it| Some((it, successors.in_place_of(it)?))) {
            let entry = map.name_of(subject).map(|new| (object.name.clone(), new.into()));
            let Subject::Vm(id) = subject else {
                let is_image = matches!(subject, Subject::Image(_));
                let list = if is_image { &mut names.images } else { &mut names.volumes };
                list.extend(entry);
                continue;
            };
            names.vms.extend(entry);
            names.volumes.extend(object.disks.iter().filter_map(|(old, identity)| {
                Some((old.clone(), map.export_name(map.identified_disk(map.vms.get(&id)?, identity)?)?))
            }));
        }
        names
    }

    /// Renames the members of a policy. Drops those that are not here, and returns their names.
    fn apply(&self, policy: &mut BackupPolicy) -> Vec<String> {
        let rename = |list: &mut Vec<String>, names: &BTreeMap<String, String>| {
            let absent = Vec::from_iter(list.iter().filter(|old| !names.contains_key(*old)).cloned());
            *list = list.iter().filter_map(|old| names.get(old)).cloned().collect();
            absent
        };
        let vms = [&mut policy.vms, &mut policy.except].map(|list| rename(list, &self.vms));
        let volumes = [&mut policy.volumes, &mut policy.except_volumes, &mut policy.exclude_disks]
            .map(|list| rename(list, &self.volumes));
        let images = [&mut policy.images, &mut policy.except_images].map(|list| rename(list, &self.images));
        [vms.concat(), volumes.concat(), images.concat()].concat()
    }
}

/// Returns the commands of an adoption, and what it leaves out. `request` has the choices of the restore.
///
/// A repeated adoption adds only the missing policies.
///
/// In an adoption, this cluster takes over the backups and the policies that another cluster, the site, has in `target`. A
/// part is one of the site's objects with its latest backup.
pub fn plan(
    map: &ClusterMap,
    target: &str,
    inventory: Inventory,
    request: &RestoreSite,
) -> Result<(Vec<BackupCommand>, Adoption), ApiError> {
    if let Some((task, _)) = map.site_restore() {
        return Err(rejected(CommandError::TaskRuns(*task)));
    }

    let chosen = Chosen::among(map, inventory.sites, request.cluster.as_deref())?;
    // A cluster that has restored itself from a target that it added anew must still claim that target.
    let is_awaited = map.backup_targets.get(target).is_some_and(|it| it.awaits_adoption);
    if chosen.stored.cluster == map.cluster.to_string() && !is_awaited {
        let what =
            format!("cluster {} is this cluster, which cannot adopt its own backups", chosen.site.name);
        return Err(ApiError::new(ErrorKind::Refused, what)
            .hint("to back up to this target, use `holdfast backup policy add`"));
    }

    let number = inventory.last_adoption.saturating_add(1);

    // If the site has adopted this cluster's backups, this cluster takes its target back. The exception is a site that has
    // only taken its own target back: it has rejected all backups of this cluster, and is adopted as usual.
    let rejected_from = chosen.stored.predecessors.get(&map.cluster.to_string());
    let is_successor = rejected_from.is_some_and(|seconds| *seconds != ALL_REJECTED);
    if is_successor {
        return Ok(take_back(map, target, chosen, number));
    }

    let (mut parts, _) = pair(&chosen, inventory.backups);
    Successors::new(map).find(&mut parts);
    let Chosen { stored, site, .. } = chosen;
    if parts.iter().all(|part| part.here.is_none()) {
        return Err(ApiError::new(ErrorKind::Refused, format!("nothing of cluster {} is here", site.name))
            .hint("run `holdfast backup restore --all` first"));
    }

    // Compare the whole site with what is here: some objects came from other backups, and some were not restored.
    let whole = RestoreSite { except: Vec::new(), ..request.clone() };
    let with_step = |step| Vec::from_iter(parts.iter().filter(|part| step_for(map, part, &whole) == step));
    let names =
        |parts: &[&Part]| some_names(&Vec::from_iter(parts.iter().map(|part| part.object.name.clone())));
    let differing = with_step(SiteStep::Differs);
    let absent = with_step(SiteStep::Restore);
    if !differing.is_empty() && !request.force {
        let what = format!(
            "these did not come from their latest backups, which retention would delete: {}",
            names(&differing)
        );
        return Err(ApiError::new(ErrorKind::Conflict, what)
            .hint("remove them and repeat `holdfast backup restore --all`, or use `force`"));
    }

    // The site and its predecessors become this cluster's predecessors. Each has the time, in seconds, from which its
    // backups are rejected.
    let mut predecessors = super::stored(map, target).predecessors;
    predecessors.extend(stored.predecessors);
    predecessors.insert(stored.cluster, request.before_ms.map_or(u64::MAX, |ms| ms / 1000));
    predecessors.remove(&map.cluster.to_string());

    let left_behind = absent
        .iter()
        .filter_map(|part| part.backup())
        .map(|it| it.owner.clone())
        .take(MAX_LEFT_BEHIND)
        .collect();
    let adopted = AdoptedBackups { number, predecessors, left_behind }.into();
    let mut commands = vec![BackupCommand::Site(SiteCommand::Adopt { target: target.into(), adopted })];

    let mut adoption = Adoption { cluster: site.name, ..Adoption::default() };
    adoption.losses.push(format!("This cluster takes over target {target}. If the old site is alive, its backups there fail from now on."));
    if !absent.is_empty() {
        adoption.losses.push(format!("These were not restored, and their backups stay: {}.", names(&absent)));
    }

    let new_names = NewNames::new(map, &site.objects);
    for policy in site.policies {
        let policy = BackupPolicy { target: target.into(), ..policy };
        commands.extend(adopt_policy(map, policy, &new_names, request.force, &mut adoption)?);
    }
    Ok((commands, adoption))
}

/// The time from which a predecessor's backups are rejected if the target was only taken back from it.
const ALL_REJECTED: u64 = 0;

/// Undoes the adoption of this cluster's backups by another cluster. The VMs here do not continue the other cluster's
/// backups, so all of its backups are rejected.
fn take_back(map: &ClusterMap, target: &str, other: Chosen, number: u64) -> (Vec<BackupCommand>, Adoption) {
    let mut adopted = map.backup_targets.get(target).map(|it| it.adopted.clone()).unwrap_or_default();
    adopted.make_mut().number = number;
    adopted.make_mut().predecessors.insert(other.stored.cluster, ALL_REJECTED);
    let cluster = other.site.name;
    let losses = vec![format!(
        "This cluster takes target {target} back from cluster {cluster}, whose backups there fail from now on."
    )];
    let adopt = BackupCommand::Site(SiteCommand::Adopt { target: target.into(), adopted });
    (vec![adopt], Adoption { cluster, losses, ..Adoption::default() })
}

/// Returns the command that adds one of the site's policies, and notes the outcome in `adoption`.
///
/// A policy of the same name in this cluster stays as it is. Unless `is_forced` is set, it is an error if that policy
/// misses something that the site's policy would back up.
fn adopt_policy(
    map: &ClusterMap,
    mut policy: BackupPolicy,
    names: &NewNames,
    is_forced: bool,
    adoption: &mut Adoption,
) -> Result<Option<BackupCommand>, ApiError> {
    let name = policy.name.clone();
    let absent = names.apply(&mut policy);
    let policy = match cluster_policy(map, policy) {
        Ok(policy) => policy,
        Err(error) => {
            adoption.losses.push(format!("Policy {name} is not added: {}.", error.message));
            return Ok(None);
        }
    };

    if let Some(existing) = map.backup_policies.get(&name) {
        let is_dropped = |subject: &Subject| {
            policy.covers(map, *subject)
                && !(existing.target == policy.target && existing.covers(map, *subject))
        };
        let named = policy.subjects.iter().copied();
        let all = BTreeSet::from_iter(map.backup_subjects().chain(named)).into_iter();
        let dropped =
            Vec::from_iter(all.filter(is_dropped).filter_map(|it| map.name_of(it)).map(String::from));
        if !dropped.is_empty() && !is_forced {
            let what = format!(
                "this cluster's own policy {name} does not back up {} to that target",
                some_names(&dropped)
            );
            return Err(ApiError::new(ErrorKind::Conflict, what)
                .hint("remove that policy to get the old site's, or keep it with `force`"));
        }

        adoption.losses.push(format!("This cluster has a policy {name} already, which stays as it is."));
        return Ok(None);
    }

    if !absent.is_empty() {
        adoption.losses.push(format!(
            "Policy {name} forgets the members, exceptions and excluded disks that are not here: {}.",
            some_names(&absent)
        ));
    }

    adoption.policies.push(name.clone());
    Ok(Some(BackupCommand::SetPolicy { name, policy: policy.into(), is_new: true }))
}
