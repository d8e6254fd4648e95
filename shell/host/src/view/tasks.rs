//! Builds the API representation of tasks.

use holdfast_api::tasks::{Progress, Task, TaskState};
use holdfast_cluster::{BackupJob, BackupWork, ClusterMap, TaskObjectKind, TaskWork};
use serde_json::Value;

pub fn task(map: &ClusterMap, task: &holdfast_cluster::Task, progress: Option<Progress>) -> Task {
    let state = match (task.ended, task.error.is_none()) {
        (None, _) => TaskState::Running,
        (Some(_), true) => TaskState::Done,
        (Some(_), false) => TaskState::Failed,
    };

    let vm = task.work.subject().filter(|_| task.ended.is_none()).and_then(|subject| match subject {
        holdfast_cluster::Subject::Vm(id) => map.vms.get(&id),
        holdfast_cluster::Subject::Volume(id) => map.vm_with_disk(id),
        holdfast_cluster::Subject::Image(_) => None,
    });

    Task {
        is_import: matches!(task.work, TaskWork::Import { .. }),
        id: task.id.0,
        description: task.description.clone(),
        host: task.host.0,
        state,
        progress,
        error: task.error.as_ref().map(|error| with_undo(map, task, error)),
        error_code: error_code(task),
        cancelled: task.is_cancelled,
        started_ms: task.started.as_millis(),
        ended_ms: task.ended.map(|at| at.as_millis()),
        actor: task.actor.clone(),
        is_by_admin: task.is_by_admin,
        is_scheduled: holdfast_director::delegation::is_scheduled(task),
        vm: vm.map(|vm| vm.name.clone()),
        result: task_result(map, task, state),
        warnings: Vec::new(),
        follower_tasks: Vec::new(),
    }
}

fn error_code(task: &holdfast_cluster::Task) -> Option<String> {
    let general = if task.is_cancelled { "cancelled" } else { crate::tasks::TASK_FAILED };
    task.error.as_ref().map(|_| task.error_code.as_deref().unwrap_or(general).into())
}

/// Returns a task's report. After a success, the type, ID and name of its object are added.
fn task_result(map: &ClusterMap, task: &holdfast_cluster::Task, state: TaskState) -> Option<Value> {
    let report: Option<Value> = task.result.as_ref().and_then(|result| serde_json::from_str(result).ok());
    let Some(object) = map.object_of_task(task).filter(|_| state == TaskState::Done) else { return report };
    let kind = match object.kind {
        TaskObjectKind::Vm => "vm",
        TaskObjectKind::Volume => "volume",
        TaskObjectKind::Image => "image",
    };

    let mut result = report.unwrap_or_else(|| Value::Object(serde_json::Map::new()));
    if let Some(fields) = result.as_object_mut() {
        fields.insert("type".into(), kind.into());
        fields.insert("id".into(), object.id.to_string().into());
        fields.insert("name".into(), object.name.into());
    }
    Some(result)
}

/// Adds the command that undoes a failed restore in place, for as long as that is unfinished.
fn with_undo(map: &ClusterMap, task: &holdfast_cluster::Task, error: &str) -> String {
    let TaskWork::Backup(BackupJob { work: BackupWork::Restore { volumes, .. }, .. }) = &task.work else {
        return error.into();
    };
    let former = map.content_before_overwrite(volumes.iter().map(|(volume, _)| *volume));
    match former.and_then(|id| map.rollback_command(id)) {
        Some(undo) => format!("{error}; `{undo}` brings the former content back"),
        None => error.into(),
    }
}
