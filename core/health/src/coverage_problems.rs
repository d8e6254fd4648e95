//! Overdue backups, and VMs, volumes and images without a verified backup.
//!
//! Each kind is one problem of the cluster, because one target that fails can affect thousands of VMs.

use crate::shutdown::is_catching_up;
use alloc::{format, string::String, vec::Vec};
use holdfast_alarm::{self as alarm, Code, Problem};
use holdfast_cluster::{ClusterMap, Moment, Subject, UnixSeconds};
use holdfast_types::text::name_some;

/// Time for the first backup of a new object or in a first target, and for the daily check after it.
const FIRST_BACKUP_SECONDS: u64 = 2 * 24 * 3600;
/// Age up to which a backup counts if no plan renews it. With a plan, an old backup is overdue instead.
const UNPLANNED_SECONDS: u64 = 30 * 24 * 3600;
/// Number of subjects that a problem names.
pub(crate) const MAX_NAMED: usize = 8;

pub(crate) fn check_coverage(map: &ClusterMap, now: Moment) -> impl Iterator<Item = Problem> {
    overdue(map, now).into_iter().chain(missing(map, now.date))
}

/// Returns one problem for `all`, unless it is empty. The problem carries their number, so that an open alarm notifies
/// again when the number rises.
pub(crate) fn problem_of_all<T>(code: Code, all: &[T], what: String) -> Option<Problem> {
    (!all.is_empty()).then(|| Problem::new(code, alarm::Subject::cluster(), what).affecting(all.len()))
}

fn overdue(map: &ClusterMap, now: Moment) -> Option<Problem> {
    let mut all = Vec::from_iter(map.all_backup_plans().filter(|(subject, plan)| {
        plan.is_overdue(now)
            && !is_catching_up(map, Code::BackupOverdue, plan.schedule, now.date)
            && map.has_data_to_back_up(*subject)
    }));
    all.dedup_by_key(|(subject, _)| *subject);

    let error = all.iter().find_map(|(_, plan)| plan.state?.attempt.as_ref()?.error.as_ref());
    let cause = error.map(|error| format!(": {error}")).unwrap_or_default();
    let names = all.iter().map(|(subject, plan)| format!("{} to {}", map.describe(*subject), plan.target));
    let names = name_some(names, MAX_NAMED);
    problem_of_all(Code::BackupOverdue, &all, format!("the backup of {names} is overdue{cause}"))
}

fn missing(map: &ClusterMap, now: UnixSeconds) -> Option<Problem> {
    // A date far in the future comes from a wrong clock, and must not silence the alarm.
    let is_new = |created: UnixSeconds| created.0.abs_diff(now.0) < FIRST_BACKUP_SECONDS;
    // A cluster without a target is backed up by other means, or not at all.
    if map.backup_targets.values().all(|target| is_new(target.created)) {
        return None;
    }
    let counts = |subject, target: &str| {
        map.passed_backup(subject, target).is_some_and(|passed| {
            passed.created.date.0.abs_diff(now.0) < UNPLANNED_SECONDS
                || map.backup_plans(subject).any(|plan| plan.target == target)
        })
    };
    let lacks = |subject| {
        !map.backup_targets.keys().any(|target| counts(subject, target))
            && map.has_data_to_back_up(subject)
            && !map.is_excepted_from_backups(subject)
    };

    let vms = map.real_vms().filter(|vm| !is_new(vm.created) && !vm.awaits_last_run());
    let mut all = Vec::from_iter(vms.filter(|vm| lacks(Subject::Vm(vm.id))).map(|vm| vm.name.clone()));
    let needs_backup = |subject: &Subject| match *subject {
        Subject::Volume(id) => map.volumes.get(&id).is_some_and(|volume| !is_new(volume.created)),
        Subject::Image(id) => map.image(id).is_some_and(|it| !is_new(it.created) && !it.is_downloaded()),
        Subject::Vm(_) => false,
    };
    let others = map.standalone_subjects().into_iter().filter(needs_backup);
    all.extend(others.filter(|subject| lacks(*subject)).map(|subject| map.describe(subject)));

    let names = name_some(&all, MAX_NAMED);
    problem_of_all(Code::BackupMissing, &all, format!("there is no recent, verified backup of {names}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_cluster::{BackupCommand, BackupPolicy, Command, Format, Image, Vm, VmDisk, VmSpec, Volume};
    use holdfast_types::{VmId, VolumeId};

    #[test]
    fn a_missing_backup_is_reported_unless_the_vm_is_new_or_excepted_or_there_is_no_target() {
        let mut map = ClusterMap::default();
        let now = UnixSeconds(FIRST_BACKUP_SECONDS);
        map.cluster = holdfast_types::ClusterId(1);
        for (id, name, created) in [(1, "web", 0), (2, "scratch", 0), (3, "new", now.0 - 60)] {
            let spec = VmSpec { disks: [VmDisk::default().into()].into(), ..VmSpec::default() }.into();
            let vm =
                Vm { id: VmId(id), name: name.into(), created: UnixSeconds(created), spec, ..Vm::default() };
            map.vms.insert(vm.id, vm.into());
        }
        assert_eq!(missing(&map, now), None);

        map.backup_targets.entry("nas".into()).or_default();
        let policy = BackupPolicy { all_vms_except: Some([VmId(2)].into()), ..BackupPolicy::default() };
        map.backup_policies.insert("nightly".into(), policy.into());
        let found = missing(&map, now).unwrap();
        assert_eq!((&*found.summary, found.affected), ("there is no recent, verified backup of web", 1));

        let passed = [(Subject::Vm(VmId(1)), holdfast_cluster::PassedBackup::default())].into();
        let result = holdfast_cluster::CheckResult { passed, ..Default::default() }.into();
        let expired = BackupCommand::Expired { target: "nas".into(), backup: String::new() };
        for (command, is_shown) in
            [(BackupCommand::Checked { target: "nas".into(), result }, true), (expired, false)]
        {
            holdfast_cluster::apply(&mut map, Command::Backup(command)).unwrap();
            assert_eq!(map.last_verified_backup(Subject::Vm(VmId(1)), "nas").is_some(), is_shown);
            assert_eq!(missing(&map, now), None);
        }
        assert!(missing(&map, UnixSeconds(UNPLANNED_SECONDS)).unwrap().summary.contains("web"));
    }

    fn volume(id: VolumeId, name: &str) -> Volume {
        Volume {
            id,
            name: name.into(),
            size: 1 << 20,
            pool: "default".into(),
            copies: 1,
            unique_id: 1,
            created: UnixSeconds(0),
            former_name: None,
            space: Default::default(),
            departures: Default::default(),
            clients: Vec::new(),
            has_inherited_clients: false,
        }
    }

    #[test]
    fn a_volume_and_an_image_need_a_backup_unless_they_are_excepted_or_downloaded() {
        let mut map = ClusterMap { format: Format::V0_3, ..ClusterMap::default() };
        map.backup_targets.entry("nas".into()).or_default();
        for (id, name) in (1..).map(VolumeId).zip(["lun", "scratch", "gold", "upload", "debian"]) {
            map.volumes.insert(id, volume(id, name));
        }
        let sources =
            [("gold", "virtual machine web"), ("upload", "a.iso"), ("debian", "https://example.org/a")];
        for (volume, (name, source)) in (3..).map(VolumeId).zip(sources) {
            let image = Image { name: name.into(), volume, source: source.into(), ..Image::default() };
            map.images.insert(name.into(), image.into());
        }

        let excepted_data = [Subject::Volume(VolumeId(2))].into();
        let policy =
            BackupPolicy { all_vms_except: Some([].into()), excepted_data, ..BackupPolicy::default() };
        map.backup_policies.insert("nightly".into(), policy.into());

        let found = missing(&map, UnixSeconds(FIRST_BACKUP_SECONDS)).unwrap();
        assert!(["volume lun", "image gold", "image upload"].iter().all(|it| found.summary.contains(it)));
        assert_eq!(found.affected, 3, "{}", found.summary);
    }
}
