//! API handlers for the rehearsals of backups.

use super::backups::begin_backup_task;
use crate::pictures;
use crate::rehearsal::show;
use holdfast_api::rehearsals::{REHEARSAL_SCREEN, REHEARSE, RehearsalScreen, RehearsalStatus, Rehearse};
use holdfast_api::tasks::Task;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, Subject};
use holdfast_director::{HostIndex, delegation, rehearsals};
use holdfast_events::{BackupAction, Object};
use holdfast_host::request::delegation::denied;
use holdfast_host::request::{Context, Routes};
use holdfast_host::unix_seconds;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&REHEARSE, |ask| rehearse(ask.host, ask.path.0, ask.path.1, ask.body))
        .on(&REHEARSAL_SCREEN, |ask| rehearsal_screen(ask.host, ask.path.0, ask.path.1))
}

pub(super) fn status(map: &ClusterMap, subject: Subject, target: &str) -> RehearsalStatus {
    let records = map.backup_state(subject, target).map(|state| state.rehearsals.clone()).unwrap_or_default();
    RehearsalStatus {
        planned: map.rehearsal_plan(subject, target).is_some(),
        last: records.last.as_deref().map(show),
        passed: records.passed.as_deref().map(show),
        postponed: records.postponed.clone().map(|(_, error)| error),
    }
}

async fn rehearse(cx: Context, name: String, target: String, request: Rehearse) -> Result<Task, ApiError> {
    let map = cx.newest_map().await;
    let vm = cx.find_vm(&map, &name)?;
    delegation::check_rehearsal(&map, &cx.caller().rights, (vm.id, &target)).map_err(denied)?;
    let asker = cx.new_task(&map, String::new());
    let command =
        rehearsals::begin(&HostIndex::new(&map), (vm, &target), request.wait_seconds, asker, unix_seconds());
    let command = command.map_err(|reason| {
        ApiError::new(ErrorKind::Refused, format!("a copy of {name} cannot start: {reason}"))
            .hint("make room on a host that can run it, and try again")
    })?;
    let task = begin_backup_task(&cx, command).await?;
    cx.audit(BackupAction::Requested { of: Object::Vm(name), task: task.id, work: task.description.clone() });
    Ok(task)
}

async fn rehearsal_screen(cx: Context, name: String, target: String) -> Result<RehearsalScreen, ApiError> {
    let map = cx.newest_map().await;
    let vm = cx.find_vm(&map, &name)?;
    let state = map.backup_state(Subject::Vm(vm.id), &target);
    pictures::fetch(&cx.shared, &map, state.and_then(|state| state.rehearsals.last.as_deref())).await
}
