//! Converts backup policies between the API, which has names, and the map, which has IDs.

use crate::view::schedules::{api_schedule, cluster_schedule};
use holdfast_api::backup_policies::BackupPolicy;
use holdfast_api::rehearsals::RehearsalPlan;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{self as cluster, ClusterMap, ObjectType, Subject};
use holdfast_types::{DiskRole, VmId, VolumeId};
use std::collections::BTreeSet;

fn is_vm(subject: &Subject) -> bool {
    matches!(subject, Subject::Vm(_))
}

/// Returns the names of the subjects that still exist.
fn names(map: &ClusterMap, all: impl Iterator<Item = Subject>) -> Vec<String> {
    let all = all.filter(|subject| is_vm(subject) || map.has_data_to_back_up(*subject));
    all.filter_map(|subject| map.name_of(subject)).map(String::from).collect()
}

/// Returns a policy's settings. It leaves out the identity, which version 0.1 would refuse in the description of a site.
pub fn api_policy(map: &ClusterMap, name: &str, policy: &cluster::BackupPolicy) -> BackupPolicy {
    let cluster::BackupPolicy { target, schedule, all_vms_except, subjects, excluded_disks, rehearsal, tags } =
        policy;
    BackupPolicy {
        name: name.into(),
        id: None,
        revision: String::new(),
        target: target.clone(),
        schedule: api_schedule(schedule),
        all: all_vms_except.is_some(),
        tags: tags.iter().cloned().collect(),
        except: names(map, all_vms_except.iter().flatten().copied().map(Subject::Vm)),
        vms: names(map, subjects.iter().copied().filter(is_vm)),
        volumes: names(map, subjects.iter().copied().filter(|subject| !is_vm(subject))),
        rehearse: rehearsal.map(api_plan),
        exclude_disks: names(map, excluded_disks.iter().copied().map(Subject::Volume)),
    }
}

/// Validates a backup policy from the API, and converts it to the form in the map, which has IDs in place of names.
pub fn cluster_policy(map: &ClusterMap, given: BackupPolicy) -> Result<cluster::BackupPolicy, ApiError> {
    let invalid = |field: &str, what: &str, hint: &str| {
        Err(ApiError::new(ErrorKind::Invalid, what).hint(hint).field(field))
    };

    let selects_vms = !given.vms.is_empty() || !given.tags.is_empty();
    if !given.all && !selects_vms && given.volumes.is_empty() {
        return invalid("all", "the policy covers nothing", "give `all`, `vms`, `tags` or `volumes`");
    }
    if given.all && selects_vms {
        return invalid(
            "all",
            "a policy for all virtual machines cannot name some",
            "omit either `all`, or `vms` and `tags`",
        );
    }
    if !given.all && !given.except.is_empty() {
        return invalid(
            "except",
            "only a policy for all virtual machines has exceptions",
            "use `all`, or omit `except`",
        );
    }

    let vms = |names: &[String]| -> Result<BTreeSet<VmId>, ApiError> {
        let find = |name: &String| {
            map.vm_named(name).map(|vm| vm.id).ok_or_else(|| ApiError::not_found(ObjectType::Vm, name))
        };
        names.iter().map(find).collect()
    };
    let volumes = |names: &[String]| -> Result<BTreeSet<VolumeId>, ApiError> {
        let find = |name: &String| {
            map.volume_named(name)
                .map(|volume| volume.id)
                .ok_or_else(|| ApiError::not_found(ObjectType::Volume, name))
        };
        names.iter().map(find).collect()
    };

    let excluded_disks = volumes(&given.exclude_disks)?;
    let mut attached = map.vms.values().flat_map(|vm| vm.attachments());
    if let Some((volume, _)) = attached
        .find(|(volume, attachment)| attachment.role != DiskRole::Disk && excluded_disks.contains(volume))
    {
        let what = format!("{} holds firmware or cloud-init data", map.describe(Subject::Volume(volume)));
        return invalid("exclude_disks", &what, "exclude only ordinary disks");
    }

    let named = vms(&given.vms)?.into_iter().map(Subject::Vm);
    Ok(cluster::BackupPolicy {
        subjects: named.chain(volumes(&given.volumes)?.into_iter().map(Subject::Volume)).collect(),
        all_vms_except: given.all.then_some(vms(&given.except)?),
        excluded_disks,
        rehearsal: given.rehearse.map(cluster_plan),
        target: given.target,
        tags: given.tags.into_iter().collect(),
        schedule: cluster_schedule(given.schedule)?,
    })
}

fn api_plan(plan: cluster::RehearsalPlan) -> RehearsalPlan {
    RehearsalPlan { every_seconds: plan.every_seconds, wait_seconds: Some(plan.wait_seconds) }
}

fn cluster_plan(plan: RehearsalPlan) -> cluster::RehearsalPlan {
    let wait_seconds = plan.wait_seconds.unwrap_or(cluster::RehearsalPlan::DEFAULT_WAIT_SECONDS);
    cluster::RehearsalPlan { every_seconds: plan.every_seconds, wait_seconds }
}
