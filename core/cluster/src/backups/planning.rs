//! Command handlers for backup policies and schedules.

use super::apply::check_target;
use crate::apply::{Changed, Outcome, check_limit, check_name};
use crate::{
    BackupPolicy, BackupState, ClusterMap, CommandError, OWN_SCHEDULE, ObjectType, Schedule, SingleResult,
    Subject, snapshots,
};
use alloc::string::String;
use holdfast_types::Growing;

const MAX_POLICIES: usize = 64;

pub(super) fn set_policy(
    map: &mut ClusterMap,
    name: String,
    mut policy: Growing<BackupPolicy>,
    is_new: bool,
) -> Outcome {
    check_name("backup policy", &name)?;
    match (is_new, map.backup_policies.contains_key(&name)) {
        (true, true) => return Err(CommandError::NameTaken { what: ObjectType::BackupPolicy, name }),
        (false, false) => return Err(CommandError::NoSuchName { what: ObjectType::BackupPolicy, name }),
        (true, false) => check_limit("backup policies", map.backup_policies.len(), MAX_POLICIES)?,
        (false, true) => {}
    }
    check_target(map, &policy.target)?;
    snapshots::check_schedule(&policy.schedule)?;
    policy.subjects.iter().try_for_each(|subject| snapshots::check_exists(map, *subject))?;
    policy.make_mut().schedule = policy.schedule.starting(map.uptime, None).into();
    map.backup_policies.insert(name, policy);
    Ok((SingleResult::Done, Changed::Yes))
}

pub(super) fn remove_policy(map: &mut ClusterMap, name: String) -> Outcome {
    if map.backup_policies.remove(&name).is_none() {
        return Err(CommandError::NoSuchName { what: ObjectType::BackupPolicy, name });
    }
    for state in map.backups.values_mut().filter(|state| state.last_runs.contains_key(&name)) {
        state.make_mut().last_runs.remove(&name);
    }
    Ok((SingleResult::Done, Changed::Yes))
}

pub(super) fn set_schedule(
    map: &mut ClusterMap,
    subject: Subject,
    target: String,
    schedule: Option<Growing<Schedule>>,
) -> Outcome {
    snapshots::check_exists(map, subject)?;
    check_target(map, &target)?;
    schedule.as_deref().map_or(Ok(()), snapshots::check_schedule)?;
    let key = (subject, target);
    let state = map.backups.entry(key.clone()).or_default().make_mut();
    if state.schedule.is_none() && schedule.is_some() {
        // The first run is at once, whatever happened before.
        state.attempt = None;
        state.last_runs.remove(OWN_SCHEDULE);
    }
    state.schedule = schedule.map(|new| new.starting(map.uptime, None).into());
    if *state == BackupState::default() {
        map.backups.remove(&key);
    }
    Ok((SingleResult::Done, Changed::Yes))
}
