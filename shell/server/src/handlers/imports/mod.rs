//! API handlers for the import of VMs (docs/decisions/0122).

mod run;

use crate::context::Context;
use crate::routes::Routes;
use holdfast_api::imports::{
    IMPORT_REPORT, IMPORT_VMS, ImportReport, ImportState, ImportVms, PLAN_IMPORT, SCAN_SOURCE,
};
use holdfast_api::tasks::Task;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, Command, ObjectType, TaskCommand, TaskId, TaskWork};
use holdfast_control::images::sources::OFFER_GRACE;
use holdfast_control::imports::{GetImportReport, LiveReport, Source, digest, source_keys};
use holdfast_control::rejection::TypedResult;
use holdfast_control::unix_seconds;
use holdfast_control::vms::blueprint::new_uuid;
use holdfast_events::ClusterAction;
use holdfast_import::printable;
use run::Import;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&IMPORT_VMS, |ask| ask.host.import_vms(ask.body, false))
        .on(&PLAN_IMPORT, |ask| ask.host.import_vms(ask.body, true))
        .on(&IMPORT_REPORT, |ask| ask.host.import_report(TaskId(ask.path)))
        .on(&SCAN_SOURCE, |ask| async move { source_keys(ask.host.caller(), &ask.body.source).await })
}

impl Context {
    /// Starts the task that imports VMs, or that only plans the import if `is_plan`. If this host already runs the same
    /// request, returns that task.
    async fn import_vms(self, request: ImportVms, is_plan: bool) -> Result<Task, ApiError> {
        let map = self.confirmed_map().await?;

        let request_digest = digest(&(request.without_secrets(), is_plan));
        // A client that has lost its connection repeats the request.
        let running = map.tasks.values().find(|task| {
            self.services.executes(task)
                && matches!(task.work, TaskWork::Import { digest, .. } if digest == request_digest)
        });
        if let Some(task) = running {
            return self.show_new_task(task.id).await;
        }

        let report = LiveReport::default();
        let source = Source::new(&self.shared, self.caller(), request, &report).await?;
        let verb = if is_plan { "plan the import of" } else { "import" };
        let what = format!("{verb} {}", printable(&source.request.source));

        let import_id = new_uuid();
        let task = self.new_task(&map, what.clone()).into();
        let work = TaskWork::Import { request: import_id, digest: request_digest };
        let begin = TaskCommand::Begin { task, work: work.clone(), now: unix_seconds() };
        self.services.imports.add(import_id, &report);

        let host = self.clone();
        // The task must run even if this request is never answered. Its executor therefore starts before the proposal, and
        // waits until the task appears.
        tokio::spawn(async move {
            let Some(task) = host.task_with(&work).await else { return };
            host.audit(ClusterAction::ImportStarted { task: task.0, work: what });
            Import { host, task, source, report, is_plan }.run().await;
        });

        let task = self.propose(Command::Task(begin)).await?.into_task()?;
        self.show_new_task(task).await
    }

    /// Waits for a task that is being proposed. Returns `None` if the proposal has failed.
    async fn task_with(&self, work: &TaskWork) -> Option<TaskId> {
        let find = |map: &ClusterMap| map.tasks.values().find(|task| task.work == *work).map(|task| task.id);
        _ = tokio::time::timeout(OFFER_GRACE, self.shared.control.map().wait_for(|map| find(map).is_some()))
            .await;
        find(&*self.shared.wait_for_newest_map().await)
    }

    async fn import_report(self, id: TaskId) -> Result<ImportReport, ApiError> {
        let map = self.newest_map().await;
        let task =
            map.tasks.get(&id).ok_or_else(|| ApiError::not_found(ObjectType::Task, &id.0.to_string()))?;
        let TaskWork::Import { request, .. } = task.work else {
            return Err(ApiError::new(ErrorKind::NotFound, format!("task {} is not an import", id.0)));
        };

        let mut report =
            self.shared.peers.call_host(task.host, &GetImportReport { request }).await?.ok_or_else(|| {
                let what = format!("{} no longer has the report of task {}", map.host_name(task.host), id.0);
                ApiError::new(ErrorKind::NotFound, what)
                    .hint("repeat the import; it skips what is already here")
            })?;

        report.interruption.take_if(|_| task.ended.is_some());
        // After a cancellation, only the map knows whether the last copy has ended in time.
        for row in report.vms.iter_mut().filter(|_| task.ended.is_some()) {
            let origin = map.vm_named(&row.name).and_then(|vm| vm.imported_from);
            row.progress = None;
            row.state = match row.state {
                ImportState::Copying if origin.is_some_and(|it| it.task == Some(id)) => ImportState::Imported,
                ImportState::Waiting | ImportState::Checking | ImportState::Copying => ImportState::Cancelled,
                ended => ended,
            };
        }
        Ok(report)
    }
}
