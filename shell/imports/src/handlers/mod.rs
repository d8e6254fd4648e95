//! API handlers for the import of VMs (docs/design/vms.md#imports).

mod guest;
mod run;
mod trial;

use crate::{GetImportReport, LiveReport, Reports, Source, digest, source_keys};
use holdfast_api::imports::{
    IMPORT_REPORT, IMPORT_VMS, ImportReport, ImportState, ImportVms, PLAN_IMPORT, SCAN_SOURCE,
};
use holdfast_api::tasks::Task;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{Command, ObjectType, TaskCommand, TaskId, TaskWork};
use holdfast_events::ClusterAction;
use holdfast_host::callers::Caller;
use holdfast_host::rejection::TypedResult;
use holdfast_host::request::{Context, Routes};
use holdfast_host::unix_seconds;
use holdfast_import::printable;
use holdfast_vms::blueprint::new_uuid;
use holdfast_vms::images::sources::OFFER_GRACE;
use holdfast_vms::images::uploads::Uploads;
use parking_lot::Mutex;
use run::Import;
use std::collections::BTreeMap;

pub fn routes(routes: Routes) -> Routes {
    routes
        .on(&IMPORT_VMS, |ask| import_vms(ask.host, ask.body, false))
        .on(&PLAN_IMPORT, |ask| import_vms(ask.host, ask.body, true))
        .on(&IMPORT_REPORT, |ask| import_report(ask.host, TaskId(ask.path)))
        .on(&SCAN_SOURCE, |ask| async move { source_keys(ask.host.caller(), &ask.body.source).await })
}

/// The part of an import's request that the map must not hold (docs/design/security.md#host-files).
struct Offer {
    caller: Caller,
    source: Source,
    report: LiveReport,
    is_plan: bool,
}

/// The offers that wait for their tasks, by the IDs of their requests.
#[derive(Default)]
pub struct Offers(Mutex<BTreeMap<u128, Offer>>);

impl Offers {
    fn add(&self, request: u128, offer: Offer) {
        self.0.lock().insert(request, offer);
    }

    fn take(&self, request: u128) -> Option<Offer> {
        self.0.lock().remove(&request)
    }

    /// Returns true if this work has not begun, and only plans an import.
    pub fn is_plan(&self, work: &TaskWork) -> bool {
        let TaskWork::Import { request, .. } = work else { return false };
        self.0.lock().get(request).is_some_and(|offer| offer.is_plan)
    }
}

/// Starts the task that imports VMs, or that only plans the import if `is_plan`. If this host already runs the same
/// request, returns that task.
async fn import_vms(cx: Context, request: ImportVms, is_plan: bool) -> Result<Task, ApiError> {
    let map = cx.confirmed_map().await?;

    let request_digest = digest(&(request.without_secrets(), is_plan));
    // A client that has lost its connection repeats the request.
    let running = map.tasks.values().find(|task| {
        cx.shared.executes(task)
            && matches!(task.work, TaskWork::Import { digest, .. } if digest == request_digest)
    });
    if let Some(task) = running {
        return cx.show_new_task(task.id).await;
    }

    let report = LiveReport::default();
    let source = Source::new(&cx.shared, cx.caller(), request, &report, &cx.state::<Uploads>()).await?;
    let verb = if is_plan { "plan the import of" } else { "import" };
    let what = format!("{verb} {}", printable(&source.request.source));

    let import_id = new_uuid();
    let task = cx.new_task(&map, what.clone()).into();
    let work = TaskWork::Import { request: import_id, digest: request_digest };
    let begin = TaskCommand::Begin { task, work, now: unix_seconds() };
    cx.state::<Reports>().add(import_id, &report);

    // The offer outlives this request, because the proposal may succeed after the client has left.
    cx.state::<Offers>().add(import_id, Offer { caller: cx.caller().clone(), source, report, is_plan });
    let offers = cx.state::<Offers>();
    tokio::spawn(async move {
        tokio::time::sleep(OFFER_GRACE).await;
        offers.take(import_id);
    });

    let task = cx.propose(Command::Task(begin)).await?.into_task()?;
    cx.audit(ClusterAction::ImportStarted { task: task.0, work: what });
    cx.show_new_task(task).await
}

/// Does the work of an import's task.
pub async fn run_import(
    cx: &Context,
    task: &holdfast_cluster::Task,
    request: u128,
) -> Result<String, String> {
    let offer = cx.state::<Offers>().take(request);
    let Offer { caller, source, report, is_plan } =
        offer.ok_or("no recent request to this host has named the source; repeat the command")?;

    let host = cx.with_caller(caller);
    Import { host, task: task.id, source, report, is_plan }.all_vms().await?;
    Ok(String::new())
}

async fn import_report(cx: Context, id: TaskId) -> Result<ImportReport, ApiError> {
    let map = cx.newest_map().await;
    let task = map.tasks.get(&id).ok_or_else(|| ApiError::not_found(ObjectType::Task, &id.0.to_string()))?;
    let TaskWork::Import { request, .. } = task.work else {
        return Err(ApiError::new(ErrorKind::NotFound, format!("task {} is not an import", id.0)));
    };

    let mut report =
        cx.shared.peers.call_host(task.host, &GetImportReport { request }).await?.ok_or_else(|| {
            let what = format!("{} no longer has the report of task {}", map.host_name(task.host), id.0);
            ApiError::new(ErrorKind::NotFound, what).hint("repeat the import; it skips what is already here")
        })?;

    report.interruption.take_if(|_| task.ended.is_some());
    // After a cancellation, only the map knows whether the last copy has ended in time.
    for row in report.vms.iter_mut().filter(|_| task.ended.is_some()) {
        let vm = map.vm_named(&row.name).filter(|vm| vm.creation_task.is_none());
        let origin = vm.and_then(|vm| vm.imported_from);
        let is_prepared = vm.is_some_and(|vm| vm.prepared.is_some());
        row.progress = None;
        row.state = match row.state {
            ImportState::Copying if origin.is_some_and(|it| it.task == Some(id)) => ImportState::Imported,
            ImportState::Waiting | ImportState::Checking | ImportState::Copying => ImportState::Cancelled,
            ImportState::Preparing if is_prepared => ImportState::Imported,
            ImportState::Preparing => ImportState::Unprepared,
            ended => ended,
        };
    }
    Ok(report)
}
