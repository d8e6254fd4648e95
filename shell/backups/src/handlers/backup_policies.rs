//! API handlers for backup policies and the state of each object's backups.

use super::backups::attempt;
use super::rehearsals;
use crate::losses;
use crate::policies::{api_policy, cluster_policy};
use holdfast_api::backup_policies::{
    ADD_BACKUP_POLICY, BACKUP_POLICIES, BACKUP_POLICY, BACKUP_STATUS, BackupChange, BackupPolicy,
    BackupStatus, REMOVE_BACKUP_POLICY, SET_BACKUP_POLICY,
};
use holdfast_api::list::{List, ListQuery};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{BackupCommand, ClusterMap, Command, Moment, ObjectType, Subject};
use holdfast_events::BackupAction;
use holdfast_host::request::target::single;
use holdfast_host::request::{Context, Routes};
use holdfast_host::view::schedules::subject_type;
use holdfast_host::{unix_seconds, view};
use std::collections::BTreeSet;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&BACKUP_POLICIES, |ask| backup_policies(ask.host, ask.query))
        .on(&BACKUP_POLICY, |ask| {
            single(ObjectType::BackupPolicy, "name", ask.path, |query| backup_policies(ask.host, query))
        })
        .on(&ADD_BACKUP_POLICY, |ask| set_backup_policy(ask.host, None, ask.body))
        .on(&SET_BACKUP_POLICY, |ask| set_backup_policy(ask.host, Some(ask.path), ask.body))
        .on(&REMOVE_BACKUP_POLICY, |ask| remove_backup_policy(ask.host, ask.path))
        .on(&BACKUP_STATUS, |ask| backup_status(ask.host, ask.query))
}

fn shown(map: &ClusterMap, name: &str, policy: &holdfast_cluster::BackupPolicy) -> BackupPolicy {
    BackupPolicy {
        id: map.assigned_id(ObjectType::BackupPolicy, name),
        revision: view::revision_of(map, ObjectType::BackupPolicy, name),
        ..api_policy(map, name, policy)
    }
}

/// Returns an entry for each target of the subject, or one without a target.
///
/// Its targets are those for which the map has a state of its backups, and those for which a policy plans some.
fn statuses(map: &ClusterMap, subject: Subject, now: Moment) -> Vec<BackupStatus> {
    let bare = BackupStatus {
        subject_type: subject_type(subject),
        name: map.name_of(subject).unwrap_or_default().into(),
        excepted: map.is_excepted_from_backups(subject),
        ..BackupStatus::default()
    };

    let planned = map.backup_plans(subject).map(|plan| plan.target);
    let targets: BTreeSet<&str> =
        map.backup_states(subject).map(|(target, _)| target).chain(planned).collect();
    if targets.is_empty() {
        return vec![bare];
    }

    // The uptime gives the age of a backup that a wrong clock has dated in the future.
    let age = |then: Moment| now.date.0.checked_sub(then.date.0).unwrap_or(now.uptime.since(then.uptime));
    let status = |target: &str| {
        let state = map.backup_state(subject, target);
        let plans = map.backup_plans_to(subject, target);
        BackupStatus {
            target: Some(target.into()),
            policies: plans.iter().map(|plan| plan.name.into()).collect(),
            last_ms: state.and_then(|state| state.last.as_ref()).map(|last| last.created.date.as_millis()),
            verified_age_seconds: map.last_verified_backup(subject, target).map(age),
            next_ms: plans.iter().map(|plan| plan.due(now).as_millis()).min(),
            attempt: state.and_then(|state| state.attempt.as_deref()).map(attempt),
            target_check: map.backup_targets.get(target).and_then(|it| it.verified.as_deref()).map(attempt),
            damage: map.backup_damage(target).map(|damage| damage.reason.clone()),
            rehearsals: rehearsals::status(map, subject, target),
            ..bare.clone()
        }
    };
    targets.into_iter().map(status).collect()
}

/// Proposes a change to policies or targets. A dry run returns what the change would delete or leave out.
pub(super) async fn change_backups(cx: &Context, command: BackupCommand) -> Result<Vec<String>, ApiError> {
    if !cx.caller().dry_run {
        return cx.propose(Command::Backup(command)).await.map(|_| Vec::new());
    }
    let before = cx.confirmed_map().await?;
    cx.simulate(Command::Backup(command)).await?;
    let after = cx.newest_map().await;
    Ok(losses::between(&cx.shared, &before, &after).await)
}

async fn backup_policies(cx: Context, query: ListQuery) -> Result<List<BackupPolicy>, ApiError> {
    let map = cx.newest_map().await;
    let all = map.backup_policies.iter().map(|(name, policy)| shown(&map, name, policy)).collect();
    query.page(all, map.version, |policy: &BackupPolicy| policy.name.clone())
}

/// Replaces the policy named `existing`, or adds one.
async fn set_backup_policy(
    cx: Context,
    existing: Option<String>,
    given: BackupPolicy,
) -> Result<BackupChange, ApiError> {
    let map = cx.newest_map().await;
    let name = given.name.clone();
    let is_new = existing.is_none();
    if let Some(existing) = existing.filter(|existing| *existing != name) {
        let what =
            format!("backup policy {existing:?} cannot be renamed, because its backups carry its name");
        return Err(ApiError::new(ErrorKind::Invalid, what).hint("add another policy"));
    }

    let has_other_id = given.id.is_some() && given.id != map.assigned_id(ObjectType::BackupPolicy, &name);
    let revision = holdfast_host::view::revision_of(&map, ObjectType::BackupPolicy, &name);
    let is_stale = !given.revision.is_empty() && given.revision != revision;
    if !is_new && !revision.is_empty() && (has_other_id || is_stale) {
        return Err(holdfast_host::request::target::changed(ObjectType::BackupPolicy, &name));
    }

    let policy = cluster_policy(&map, given)?;
    let command = BackupCommand::SetPolicy { name: name.clone(), policy: policy.clone().into(), is_new };
    let losses = change_backups(&cx, command).await?;
    let shown = shown(&*cx.newest_map().await, &name, &policy);
    cx.audit(BackupAction::Policy { name, is_set: true });
    Ok(BackupChange { policy: Some(shown), losses })
}

async fn remove_backup_policy(cx: Context, name: String) -> Result<BackupChange, ApiError> {
    let losses = change_backups(&cx, BackupCommand::RemovePolicy { name: name.clone() }).await?;
    cx.audit(BackupAction::Policy { name, is_set: false });
    Ok(BackupChange { policy: None, losses })
}

async fn backup_status(cx: Context, query: ListQuery) -> Result<List<BackupStatus>, ApiError> {
    let map = cx.newest_map().await;
    let now = map.moment(unix_seconds());
    let visible = cx.visible(&map);
    let subjects = map.backup_subjects().filter(|subject| visible.has(*subject));
    let mut all: Vec<_> = subjects.flat_map(|subject| statuses(&map, subject, now)).collect();
    // Hide a target's findings from a limited role, because they may name the backups of any VM.
    for status in all.iter_mut().filter(|_| !visible.is_everything()) {
        let error = status.target_check.as_mut().and_then(|check| check.error.as_mut());
        status.damage.iter_mut().chain(error).for_each(|text| *text = "ask an admin for the details".into());
    }
    query.page(cx.without_locations(all), map.version, |s: &BackupStatus| {
        format!("{} {} {}", s.name, s.subject_type.command(), s.target.as_deref().unwrap_or_default())
    })
}
