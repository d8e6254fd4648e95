//! Finds the objects that continue those of another cluster, and takes over that cluster's backups and policies.

use super::description::{Chosen, Object};
use super::some_names;
use crate::backups::policies::cluster_policy;
use crate::backups::store::owner;
use crate::backups::subject_type_of;
use crate::rejection::rejected;
use holdfast_api::backup_policies::BackupPolicy;
use holdfast_api::site_restore::Adoption;
use holdfast_api::snapshots::SubjectType;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_backup_core::Backup;
use holdfast_backup_core::site::StoredSite;
use holdfast_cluster::{BackupCommand, ClusterMap, CommandError, SiteCommand, Subject};
use std::collections::BTreeMap;

/// Returns the ID of the cluster in a backup's owner.
pub(super) fn cluster_of(owner: &str) -> &str {
    owner.split('.').nth(1).unwrap_or_default()
}

/// Returns the owner that an object's backups would have if this cluster had made them.
fn local_owner(map: &ClusterMap, foreign: &str) -> String {
    match (subject_type_of(foreign), map.heirs.get(foreign)) {
        // A VM keeps its UUID in every cluster.
        (SubjectType::Vm, _) => foreign.replacen(cluster_of(foreign), &map.cluster.to_string(), 1),
        (_, Some(heir)) => owner(map, heir.subject),
        (_, None) => foreign.into(),
    }
}

/// Gives the adopted backups of a listing their owners in this cluster. The repository is not changed.
pub(crate) fn claim(map: &ClusterMap, target: &str, listed: &mut [Backup]) {
    let Some(target) = map.backup_targets.get(target) else { return };
    for backup in listed.iter_mut().filter(|backup| target.predecessors.contains(cluster_of(&backup.owner))) {
        backup.owner = local_owner(map, &backup.owner);
    }
}

/// The VMs and volumes of this cluster, by the owners of their backups.
pub(super) struct Successors<'a>(&'a ClusterMap, BTreeMap<String, Subject>);

impl<'a> Successors<'a> {
    pub fn new(map: &'a ClusterMap) -> Self {
        let volumes = map.volumes.values().filter(|it| !it.is_hidden()).map(|it| Subject::Volume(it.id));
        let all = map.vms.keys().copied().map(Subject::Vm).chain(volumes);
        Self(map, all.map(|subject| (owner(map, subject), subject)).collect())
    }

    /// Returns the object that is, or continues, one of these owners.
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
}

impl NewNames {
    fn new(map: &ClusterMap, objects: &[Object]) -> Self {
        let (successors, mut names) = (Successors::new(map), Self::default());
        for (object, subject) in objects.iter().filter_map(|it| Some((it, successors.of_any(&it.owners)?))) {
            let entry = map.name_of(subject).map(|new| (object.name.clone(), new.into()));
            let Subject::Vm(id) = subject else {
                names.volumes.extend(entry);
                continue;
            };
            names.vms.extend(entry);
            names.volumes.extend(object.disks.iter().filter_map(|(old, identity)| {
                Some((old.clone(), map.export_name(map.identified_disk(map.vms.get(&id)?, identity)?)?))
            }));
        }
        names
    }

    /// Renames the members of a policy. Drops those that are not here, and returns the ones that it covered.
    fn apply(&self, policy: &mut BackupPolicy) -> Vec<String> {
        let rename = |list: &mut Vec<String>, names: &BTreeMap<String, String>| {
            let absent = Vec::from_iter(list.iter().filter(|old| !names.contains_key(*old)).cloned());
            *list = list.iter().filter_map(|old| names.get(old)).cloned().collect();
            absent
        };
        rename(&mut policy.except, &self.vms);
        rename(&mut policy.exclude_disks, &self.volumes);
        [rename(&mut policy.vms, &self.vms), rename(&mut policy.volumes, &self.volumes)].concat()
    }
}

/// Returns the commands of an adoption, and what it leaves out. A repeated adoption adds only the missing policies.
pub fn plan(
    map: &ClusterMap,
    target: &str,
    sites: Vec<StoredSite>,
    wanted: Option<&str>,
) -> Result<(Vec<BackupCommand>, Adoption), ApiError> {
    if let Some((task, _)) = map.site_restore() {
        return Err(rejected(CommandError::TaskRuns(*task)));
    }
    let Chosen { stored, site, .. } = Chosen::among(map, sites, wanted)?;
    let names = NewNames::new(map, &site.objects);
    if stored.cluster == map.cluster.to_string() {
        return Err(ApiError::new(
            ErrorKind::Refused,
            "these backups are this cluster's own, and need no adoption",
        ));
    }
    if names.vms.is_empty() && names.volumes.is_empty() {
        return Err(ApiError::new(ErrorKind::Refused, format!("nothing of cluster {} is here", site.name))
            .hint("run `holdfast backup restore --all` first, and give the same --before to both commands"));
    }
    let clusters = site.predecessors.into_iter().chain([stored.cluster]).collect();
    let mut commands = vec![BackupCommand::Site(SiteCommand::Adopt { target: target.into(), clusters })];
    let mut policies = Vec::new();
    let mut losses = vec![format!(
        "This cluster takes over target {target}. Cluster {} must never use it again, because two clusters can delete each other's data.",
        site.name
    )];
    for mut policy in site.policies {
        let (name, absent) = (policy.name.clone(), names.apply(&mut policy));
        if map.backup_policies.contains_key(&name) {
            losses.push(format!("This cluster has a policy {name} already, which stays as it is."));
            continue;
        }
        if !absent.is_empty() {
            losses.push(format!("Policy {name} leaves out what is not here: {}.", some_names(&absent)));
        }
        match cluster_policy(map, BackupPolicy { target: target.into(), ..policy }) {
            Ok(policy) => {
                commands.push(BackupCommand::SetPolicy {
                    name: name.clone(),
                    policy: policy.into(),
                    is_new: true,
                });
                policies.push(name);
            }
            Err(error) => losses.push(format!("Policy {name} is not added: {}.", error.message)),
        }
    }
    Ok((commands, Adoption { cluster: site.name, policies, losses }))
}
