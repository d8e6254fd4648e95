//! Converts backup policies between the API, which has names, and the map, which has IDs.

use holdfast_api::backup_policies::BackupPolicy;
use holdfast_api::rehearsals::RehearsalPlan;
use holdfast_api::snapshots::SubjectType;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, ObjectType, Subject};
use holdfast_host::view::schedules::{api_schedule, cluster_schedule, subject_type};
use holdfast_types::{DiskRole, VmId, VolumeId};
use std::collections::BTreeSet;

/// Returns the names of those subjects of one type that still exist.
fn names(map: &ClusterMap, of: SubjectType, all: impl IntoIterator<Item = Subject>) -> Vec<String> {
    let all = all.into_iter().filter(|subject| subject_type(*subject) == of && map.has_subject(*subject));
    all.filter_map(|subject| map.name_of(subject)).map(String::from).collect()
}

/// Returns a policy's settings. It leaves out the identity, which version 0.1 would refuse in the description of a site.
pub fn api_policy(map: &ClusterMap, name: &str, policy: &holdfast_cluster::BackupPolicy) -> BackupPolicy {
    let holdfast_cluster::BackupPolicy {
        target,
        schedule,
        all_vms_except,
        subjects,
        excluded_disks,
        rehearsal,
        tags,
        excepted_data,
    } = policy;
    BackupPolicy {
        name: name.into(),
        id: None,
        revision: String::new(),
        target: target.clone(),
        schedule: api_schedule(schedule),
        all: all_vms_except.is_some(),
        tags: tags.iter().cloned().collect(),
        except: names(map, SubjectType::Vm, all_vms_except.iter().flatten().copied().map(Subject::Vm)),
        except_volumes: names(map, SubjectType::Volume, excepted_data.iter().copied()),
        except_images: names(map, SubjectType::Image, excepted_data.iter().copied()),
        vms: names(map, SubjectType::Vm, subjects.iter().copied()),
        volumes: names(map, SubjectType::Volume, subjects.iter().copied()),
        images: names(map, SubjectType::Image, subjects.iter().copied()),
        rehearse: rehearsal.map(api_plan),
        exclude_disks: names(map, SubjectType::Volume, excluded_disks.iter().copied().map(Subject::Volume)),
    }
}

fn invalid<T>(field: &str, what: &str, hint: &str) -> Result<T, ApiError> {
    Err(ApiError::new(ErrorKind::Invalid, what).hint(hint).field(field))
}

/// Refuses lists that select nothing, or that contradict each other.
fn check_selection(map: &ClusterMap, given: &BackupPolicy) -> Result<(), ApiError> {
    let selects_vms = !given.vms.is_empty() || !given.tags.is_empty();
    if !given.all && !selects_vms && given.volumes.is_empty() && given.images.is_empty() {
        return invalid(
            "all",
            "the policy covers nothing",
            "give `all`, `vms`, `tags`, `volumes` or `images`",
        );
    }
    if given.all && selects_vms {
        return invalid(
            "all",
            "a policy for all virtual machines cannot name some",
            "omit either `all`, or `vms` and `tags`",
        );
    }

    for (field, excepted, named) in [
        ("except", &given.except, &given.vms),
        ("except_volumes", &given.except_volumes, &given.volumes),
        ("except_images", &given.except_images, &given.images),
    ] {
        if !given.all && !excepted.is_empty() {
            let hint = format!("use `all`, or omit `{field}`");
            return invalid(field, "only a policy for all virtual machines has exceptions", &hint);
        }
        if let Some(name) = excepted.iter().find(|name| named.contains(name)) {
            let what = format!("the policy both names {name} and leaves it out");
            return invalid(field, &what, "remove it from one of the lists");
        }
    }

    for name in given.except.iter().filter(|name| map.vm_named(name).is_none()) {
        if map.volume_named(name).is_some() {
            let hint = "use `except_volumes`, or `exclude_disks` for the disk of a virtual machine";
            return invalid("except", &format!("{name} is a volume, not a virtual machine"), hint);
        }
        if map.images.contains_key(name) {
            let what = format!("{name} is an image, not a virtual machine");
            return invalid("except", &what, "use `except_images`");
        }
    }
    Ok(())
}

/// Validates a backup policy from the API, and converts it to the form in the map, which has IDs in place of names.
pub fn cluster_policy(
    map: &ClusterMap,
    given: BackupPolicy,
) -> Result<holdfast_cluster::BackupPolicy, ApiError> {
    check_selection(map, &given)?;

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
    let data = |volume_names: &[String], image_names: &[String]| -> Result<BTreeSet<Subject>, ApiError> {
        let mut all = BTreeSet::from_iter(volumes(volume_names)?.into_iter().map(Subject::Volume));
        for name in image_names {
            let image = map.images.get(name).ok_or_else(|| ApiError::not_found(ObjectType::Image, name))?;
            all.insert(Subject::Image(image.volume));
        }
        Ok(all)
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
    Ok(holdfast_cluster::BackupPolicy {
        subjects: named.chain(data(&given.volumes, &given.images)?).collect(),
        excepted_data: data(&given.except_volumes, &given.except_images)?,
        all_vms_except: given.all.then_some(vms(&given.except)?),
        excluded_disks,
        rehearsal: given.rehearse.map(cluster_plan),
        target: given.target,
        tags: given.tags.into_iter().collect(),
        schedule: cluster_schedule(given.schedule)?,
    })
}

fn api_plan(plan: holdfast_cluster::RehearsalPlan) -> RehearsalPlan {
    RehearsalPlan { every_seconds: plan.every_seconds, wait_seconds: Some(plan.wait_seconds) }
}

fn cluster_plan(plan: RehearsalPlan) -> holdfast_cluster::RehearsalPlan {
    let wait_seconds = plan.wait_seconds.unwrap_or(holdfast_cluster::RehearsalPlan::DEFAULT_WAIT_SECONDS);
    holdfast_cluster::RehearsalPlan { every_seconds: plan.every_seconds, wait_seconds }
}
