//! Command handlers for backup policies.

use super::apply::check_target;
use crate::apply::{Changed, Outcome, check_limit, check_name};
use crate::{BackupPolicy, ClusterMap, CommandError, ObjectType, SingleResult, snapshots};
use alloc::{string::String, vec::Vec};
use holdfast_types::Growing;

const MAX_POLICIES: usize = 256;

/// Creates the backup policy `name` if `is_new` is true, and otherwise replaces the existing one.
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
    policy.tags.iter().try_for_each(|tag| check_name("tag", tag))?;
    snapshots::check_schedule(&policy.schedule)?;
    policy.rehearsal.iter().try_for_each(crate::RehearsalPlan::check)?;
    policy.subjects.iter().try_for_each(|subject| snapshots::check_lasts(map, *subject))?;

    policy.make_mut().schedule = policy.schedule.starting(map.uptime, None).into();
    let is_newly_covered =
        |(subject, target): &&(_, String)| is_new && *target == policy.target && policy.covers(map, *subject);
    for key in Vec::from_iter(map.backups.keys().filter(is_newly_covered).cloned()) {
        if let Some(state) = map.backups.get_mut(&key) {
            // The pause after a failure must not delay the policy's first backup.
            state.make_mut().attempt.take_if(|attempt| attempt.error.is_some());
        }
    }

    map.backup_policies.insert(name, policy);
    super::rehearsal::note_plans(map, None);
    Ok((SingleResult::Done, Changed::Yes))
}

pub(super) fn remove_policy(map: &mut ClusterMap, name: String) -> Outcome {
    if map.backup_policies.remove(&name).is_none() {
        return Err(CommandError::NoSuchName { what: ObjectType::BackupPolicy, name });
    }
    for state in map.backups.values_mut().filter(|state| state.last_runs.contains_key(&name)) {
        state.make_mut().last_runs.remove(&name);
    }
    super::rehearsal::note_plans(map, None);
    Ok((SingleResult::Done, Changed::Yes))
}
