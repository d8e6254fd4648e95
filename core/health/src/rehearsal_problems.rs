//! Rehearsals of backups that have failed or cannot run. Each kind is one problem of the cluster.

use crate::coverage_problems::MAX_NAMED;
use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use holdfast_alarm::{Code, Problem, Subject};
use holdfast_cluster::ClusterMap;
use holdfast_director::{HostIndex, rehearsals};
use holdfast_types::DiskId;
use holdfast_types::text::name_some;

pub(crate) fn check_rehearsals(map: &ClusterMap) -> impl Iterator<Item = Problem> {
    failed(map).into_iter().chain(overdue(map))
}

/// Reports a failure until a rehearsal passes. If no policy repeats it, the next backup ends the problem too.
fn failed(map: &ClusterMap) -> Option<Problem> {
    let all = Vec::from_iter(map.backups.iter().filter_map(|((subject, target), state)| {
        let last = state.rehearsals.last.as_ref()?;
        let counts = state.rehearsals.planned_since.is_some()
            || state.last.as_ref().is_some_and(|backup| backup.created == last.content);
        Some((last.error().filter(|_| counts)?, map.name_of(*subject)?, target))
    }));
    let (error, first, _) = all.first()?;
    let names = name_some(all.iter().map(|(_, vm, target)| format!("{vm} from {target}")), MAX_NAMED);
    let what = format!("the rehearsal of {names} failed{}", cause(all.len(), first, error));
    Some(Problem::new(Code::RehearsalFailed, Subject::cluster(), what).affecting(all.len()))
}

fn overdue(map: &ClusterMap) -> Option<Problem> {
    let all = Vec::from_iter(rehearsals::due(map).filter(|it| it.is_overdue(map)));
    let first = all.first()?;
    let names = name_some(all.iter().map(|it| format!("{} from {}", it.vm.name, it.target)), MAX_NAMED);
    let reason = HostIndex::new(map).rehearsal_host(first.vm).err();
    let reason = reason.as_ref().or(first.records.postponed.as_ref().map(|(_, error)| error));
    let reason = reason.map_or("the rehearsals take longer than their interval", String::as_str);
    let what = format!("the rehearsal of {names} is overdue{}", cause(all.len(), &first.vm.name, reason));
    Some(Problem::new(Code::RehearsalOverdue, Subject::cluster(), what).affecting(all.len()))
}

fn cause(count: usize, first: &str, reason: &str) -> String {
    if count == 1 { format!(": {reason}") } else { format!("; for {first}: {reason}") }
}

/// Returns the free bytes of each disk once the copy of a rehearsal is gone. That copy is no sign that a disk fills up.
pub(crate) fn lasting_free(map: &ClusterMap) -> BTreeMap<DiskId, u64> {
    let mut free = BTreeMap::from_iter(map.disks.iter().map(|(id, disk)| (*id, disk.free)));
    let copy = map.running_rehearsal().and_then(|task| map.rehearsal_copy(task.id));
    for segment in copy.iter().flat_map(|vm| vm.spec.volumes()).flat_map(|volume| map.segments_of(volume)) {
        for member in &segment.members {
            free.entry(member.disk).and_modify(|free| *free += map.copy_bytes(segment.key.segment));
        }
    }
    free
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_cluster::{BackupPolicy, RehearsalPlan, Uptime, Vm};
    use holdfast_types::VmId;

    #[test]
    fn a_rehearsal_without_a_host_is_overdue_after_its_interval() {
        let mut map = ClusterMap::default();
        let week = 7 * 24 * 3600;
        map.vms.insert(VmId(1), Vm { name: "erp".into(), ..Vm::default() }.into());
        let rehearsal = Some(RehearsalPlan { every_seconds: week, wait_seconds: 1 });
        let policy = BackupPolicy {
            target: "nas".into(),
            all_vms_except: Some([].into()),
            rehearsal,
            ..Default::default()
        };
        map.backup_policies.insert("nightly".into(), policy.into());
        let state =
            map.backups.entry((holdfast_cluster::Subject::Vm(VmId(1)), "nas".into())).or_default().make_mut();
        state.last = Some(Default::default());
        state.rehearsals.make_mut().planned_since = Some(Uptime(1));
        map.uptime = Uptime(week);
        assert!(overdue(&map).is_none());
        map.uptime = Uptime(week + 1);
        assert!(overdue(&map).unwrap().summary.contains("erp from nas is overdue: no host that"));
    }
}
