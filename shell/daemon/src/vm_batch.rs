//! API handlers for batches, which do the same work for many VMs in turn.
//!
//! Each VM's step runs the handler of the single request, with the same checks of the caller's rights. A batch goes on
//! when its client disconnects. It is not replicated, so it ends with this daemon.

use holdfast_api::backups::CreateBackup;
use holdfast_api::endpoint::Scope;
use holdfast_api::paths::ID_PREFIX;
use holdfast_api::snapshots::SubjectType;
use holdfast_api::tasks::Task;
use holdfast_api::vm_batch::{
    END_VM_BATCH, OwnVmBatch, START_VM_BATCH, StartVmBatch, VM_BATCH, VmBatch, VmFailure, VmWork,
};
use holdfast_api::vm_devices::ChangeVm;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_backups::handlers::backups::create_backup;
use holdfast_cluster::{ObjectType, Role, TaskId};
use holdfast_host::request::scope::check_role;
use holdfast_host::request::target::Target;
use holdfast_host::request::{Context, Routes};
use holdfast_types::{HostId, VmId};
use holdfast_vms::handlers::snapshots::create_snapshot;
use holdfast_vms::handlers::vm_devices::change;
use holdfast_vms::handlers::vms::{migrate, select};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Number of batches that a host remembers. Ended ones are forgotten to make room.
const MAX_BATCHES: usize = 64;
/// Number of a batch's backups that run at once. Other work takes one VM at a time; a migration may take other VMs along.
const BACKUPS_AT_ONCE: usize = 2;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&START_VM_BATCH, |ask| start_batch(ask.host, ask.body))
        .on(&VM_BATCH, |ask| async move { Ok(own_batch(&ask.host)) })
        .on(&END_VM_BATCH, |ask| async move { Ok(end_batch(&ask.host)) })
}

/// The batches of this host, by their owners.
#[derive(Default)]
pub(crate) struct Batches(Mutex<BTreeMap<String, Arc<Mutex<Batch>>>>);

struct Batch {
    queue: VecDeque<Queued>,
    progress: VmBatch,
}

/// A VM as it was when the batch began.
struct Queued {
    id: VmId,
    name: String,
    host: Option<HostId>,
}

impl Batches {
    fn add(&self, owner: String, batch: Arc<Mutex<Batch>>) -> Result<(), ApiError> {
        let is_running = |batch: &Arc<Mutex<Batch>>| !batch.lock().progress.has_ended();
        let mut all = self.0.lock();
        if all.get(&owner).is_some_and(is_running) {
            let error = ApiError::new(ErrorKind::Conflict, "your previous batch is still running");
            return Err(error.hint("wait for its end, or cancel it"));
        }

        if all.len() >= MAX_BATCHES {
            all.retain(|_, batch| is_running(batch));
        }
        if all.len() >= MAX_BATCHES {
            let error =
                ApiError::new(ErrorKind::TooManyRequests, format!("this host runs {MAX_BATCHES} batches"));
            return Err(error.hint("try again later, or use another host"));
        }

        all.insert(owner, batch);
        Ok(())
    }
}

impl Batch {
    fn new(queue: VecDeque<Queued>, work: VmWork) -> Self {
        let progress = VmBatch {
            work,
            waiting: queue.len(),
            active: Vec::new(),
            done: 0,
            cancelled: 0,
            failures: Vec::new(),
            warnings: Vec::new(),
        };
        Self { queue, progress }
    }

    fn begin_next(&mut self) -> Option<Queued> {
        let vm = self.queue.pop_front()?;
        self.progress.waiting = self.queue.len();
        self.progress.active.push(vm.name.clone());
        Some(vm)
    }

    fn record(&mut self, vm: String, outcome: Result<Vec<String>, ApiError>) {
        self.progress.active.retain(|name| *name != vm);
        match outcome {
            Ok(warnings) => {
                self.progress.done += 1;
                self.progress.warnings.extend(warnings);
            }
            Err(error) => {
                self.progress.failures.push(VmFailure { vm, error: error.message, hint: error.hint })
            }
        }
    }

    fn cancel(&mut self) {
        self.progress.cancelled += self.queue.len();
        self.progress.waiting = 0;
        self.queue.clear();
    }
}

/// Returns the key of the caller's batch. A token and the sessions of its login links share an account, but not a name.
fn batch_owner(cx: &Context) -> String {
    format!("{} {}", cx.caller().account(), cx.caller().who)
}

fn own_batch(cx: &Context) -> OwnVmBatch {
    let batch = cx.state::<Batches>().0.lock().get(&batch_owner(cx)).map(|it| it.lock().progress.clone());
    cx.without_locations(OwnVmBatch { batch })
}

fn end_batch(cx: &Context) -> OwnVmBatch {
    let owner = batch_owner(cx);
    let batches = cx.state::<Batches>();
    let mut all = batches.0.lock();
    match all.get(&owner).cloned() {
        Some(batch) if !batch.lock().progress.has_ended() => batch.lock().cancel(),
        _ => drop(all.remove(&owner)),
    }
    drop(all);

    own_batch(cx)
}

async fn start_batch(
    cx: Context,
    StartVmBatch { names, work }: StartVmBatch,
) -> Result<OwnVmBatch, ApiError> {
    if matches!(work, VmWork::Tag { .. }) {
        check_role(cx.caller().clone(), Role::Admin, Scope::Cluster)?;
    }
    cx.confirm_caller().await?;

    let map = cx.newest_map().await;
    let mut selected = select(cx.visible_vms(&map), &names, &[])?;
    selected.iter().try_for_each(|vm| cx.require_vm(vm))?;
    selected.sort_by(|a, b| a.name.cmp(&b.name));

    let queue = selected
        .iter()
        .map(|vm| Queued { id: vm.id, name: vm.name.clone(), host: vm.run.map(|run| run.host) })
        .collect();
    let batch = Arc::new(Mutex::new(Batch::new(queue, work.clone())));
    cx.state::<Batches>().add(batch_owner(&cx), batch.clone())?;

    let workers = if matches!(work, VmWork::Backup { .. }) { BACKUPS_AT_ONCE } else { 1 };
    for _ in 0..workers {
        tokio::spawn(work_through(cx.clone(), batch.clone(), work.clone()));
    }
    Ok(own_batch(&cx))
}

async fn work_through(cx: Context, batch: Arc<Mutex<Batch>>, work: VmWork) {
    loop {
        let Some(vm) = batch.lock().begin_next() else { return };
        let outcome = Box::pin(work_on(cx.follow_up(), &vm, work.clone())).await;
        if let Err(error) = &outcome {
            tracing::warn!(vm = vm.name, error = error.message, "a step of a batch has failed");
        }
        batch.lock().record(vm.name, outcome);
    }
}

/// Does the work for one VM, and returns its warnings. The VM may have been renamed or moved while it waited.
async fn work_on(cx: Context, queued: &Queued, work: VmWork) -> Result<Vec<String>, ApiError> {
    cx.confirm_caller().await?;
    let map = cx.newest_map().await;
    let vm = map.vms.get(&queued.id).ok_or_else(|| ApiError::not_found(ObjectType::Vm, &queued.name))?;
    cx.require_vm(vm)?;
    cx.set_target(Target::of_vm(&map, vm.id));

    match work {
        VmWork::Migrate(request) => {
            let host = vm.run.map(|run| run.host);
            let has_arrived = match &request.host {
                Some(destination) => host == Some(cx.find_host(destination)?),
                None => host.zip(queued.host).is_some_and(|(now, before)| now != before),
            };
            if !has_arrived {
                let task = migrate(&cx, &vm.name, request).await?;
                let warnings = failures_of(&cx, &task.follower_tasks).await?;
                return success_of(&cx, task).await.map(|()| warnings);
            }
        }
        VmWork::Snapshot(request) => {
            create_snapshot(cx, SubjectType::Vm, vm.name.clone(), request).await?;
        }
        VmWork::Backup { target } => {
            let request = CreateBackup { name: format!("vm:{ID_PREFIX}{}", vm.id.0) };
            let task = create_backup(cx.clone(), target, request).await?;
            success_of(&cx, task).await?;
        }
        VmWork::Tag { add, mut remove } => {
            // A single request refuses to remove a tag that its VM lacks.
            remove.retain(|tag| vm.labels.tags.contains(tag));
            let request = ChangeVm { add_tags: add, remove_tags: remove, ..ChangeVm::default() };

            // Nobody is there to confirm a loss.
            let losses = change(&cx.dry_run_on(map.clone()), &vm.name, request.clone()).await?.losses;
            if !losses.is_empty() {
                let hint = "change the tags of this virtual machine by itself, and confirm the loss";
                return Err(ApiError::new(ErrorKind::Refused, losses.join(" ")).hint(hint));
            }
            return Ok(change(&cx, &vm.name, request).await?.warnings);
        }
    }
    Ok(Vec::new())
}

/// Waits for the end of these tasks. Returns a sentence for each one that has failed.
async fn failures_of(cx: &Context, tasks: &[u64]) -> Result<Vec<String>, ApiError> {
    let mut failures = Vec::new();
    for id in tasks.iter().copied().map(TaskId) {
        let what = cx.show_new_task(id).await?.description;
        failures.extend(cx.end_of_task(id).await.map(|why| format!("Could not {what}: {why}.")));
    }
    Ok(failures)
}

/// Waits for the end of a task, and fails with its error.
async fn success_of(cx: &Context, task: Task) -> Result<(), ApiError> {
    let error = cx.end_of_task(TaskId(task.id)).await;
    error.map_or(Ok(()), |why| Err(ApiError::new(ErrorKind::Refused, why)))
}
