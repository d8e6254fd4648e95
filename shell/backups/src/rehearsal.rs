//! Executes a rehearsal: restores a temporary copy of a VM, boots it on this host, and watches its guest
//! (docs/design/backups.md#rehearsals). The map deletes the copy when the task ends, so nothing here cleans up.

use super::{Description, Repository, pictures};
use holdfast_api::{ApiError, ErrorKind, rehearsals as api};
use holdfast_backup_core::{ErrorKind as Kind, Manifest};
use holdfast_cluster::{
    BackupCommand, BackupWork, BootVerdict, ClusterMap, Command, NewDisk, NewVm, Rehearsal, RehearsalCommand,
    Rehearsing, TaskId, Vm, rehearsal_name,
};
use holdfast_director::rehearsals::{BootFacts, judge};
use holdfast_host::rpc::host_requests;
use holdfast_host::tasks::worker::{api_error, deleted};
use holdfast_host::{Shared, unix_seconds};
use holdfast_qemu::Process;
use holdfast_types::{ProcessId, VmId};
use holdfast_vm::Lifecycle;
use holdfast_vms::LocalVms;
use holdfast_vms::blueprint::{Identity, new_uuid};
use holdfast_worker::Operation;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for a question to QEMU or to another host.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// Time for which the guest may be starting or paused, or its QEMU silent.
const MAX_STANDSTILL: Duration = Duration::from_secs(600);

host_requests! {
    /// Asks whether a guest's agent answers.
    PingAgent { process: ProcessId } -> bool;
}

pub fn show(result: &Rehearsal) -> api::Rehearsal {
    api::Rehearsal {
        ended_ms: result.ended.date.as_millis(),
        backup_ms: result.content.date.as_millis(),
        error: result.error().cloned(),
        confirmed: result.verdict == BootVerdict::Booted,
        restore_seconds: result.restore_seconds,
        boot_seconds: result.boot_seconds,
        has_screen: result.picture_on.is_some(),
    }
}

fn refused(reason: impl ToString) -> ApiError {
    ApiError::new(ErrorKind::Refused, reason.to_string())
}

async fn propose(shared: &Shared, step: RehearsalCommand) -> Result<Arc<ClusterMap>, ApiError> {
    shared.propose_until_done(Command::Backup(BackupCommand::Rehearsal(step))).await.map_err(refused)?;
    Ok(shared.wait_for_newest_map().await)
}

/// Returns the command that creates the copy. Its disks are placed like those of the original.
fn creation(
    map: &ClusterMap,
    task: TaskId,
    original: &Vm,
    manifest: &Manifest,
) -> Result<RehearsalCommand, ApiError> {
    let description: Description = serde_json::from_str(&manifest.description).unwrap_or_default();
    let (blueprint, disks) = description.whole(manifest);
    let blueprint = blueprint.ok_or_else(|| refused("this version cannot read the backup's description"))?;
    let mut sources = Vec::new();
    for disk in &disks {
        let same = disk.identity.as_ref().and_then(|identity| map.identified_disk(original, identity));
        let model = same
            .or(original.spec.volumes().next())
            .and_then(|id| map.volumes.get(&id))
            .ok_or_else(deleted)?;
        let size = disk.size;
        let pool = model.pool.clone();
        let copies = model.copies;
        sources.push(NewDisk { size, pool, copies, ..NewDisk::default() });
    }
    // The guest keeps its cloud-init seed, as after a real restore. Its UUID and its history are new.
    let (new, order) =
        blueprint.new_vm(map, &rehearsal_name(&original.name, task), &sources, Identity::Original)?;
    let positions = order.into_iter().map(|at| disks.get(usize::from(at?))?.position).collect();
    let new = NewVm { uuid: new_uuid(), history: None, ..new }.into();
    Ok(RehearsalCommand::Create { task, new, positions, hardware: blueprint.hardware })
}

impl Repository<'_> {
    /// Runs a rehearsal and records its verdict. An error before there is a verdict only postpones the rehearsal.
    pub(super) async fn rehearse(
        &self,
        vms: &LocalVms,
        task: TaskId,
        backup: &str,
        order: Rehearsing,
    ) -> Result<api::Rehearsal, ApiError> {
        let shared = self.shared;
        let began = Instant::now();
        let restored = self.restore_copy(task, backup, order.original).await?;
        let restore_seconds = began.elapsed().as_secs();

        let (verdict, boot_seconds, process) = match restored {
            Ok(()) => boot(shared, vms, task, &order).await?,
            Err(error) => (BootVerdict::Failed(format!("the backup cannot be restored: {error}")), 0, None),
        };

        // Keep a screenshot of the guest if possible. `picture_on` is the host that stores it.
        let picture = async {
            let png = timeout(ANSWER_TIMEOUT, process?.screen()).await.ok()?.ok()?;
            pictures::save(shared, task, png).await.then_some(shared.host)
        };
        let picture_on = picture.await;

        let ended = shared.map().moment(unix_seconds());
        let result = Rehearsal {
            task,
            ended,
            content: order.content,
            verdict,
            restore_seconds,
            boot_seconds,
            picture_on,
        };
        propose(shared, RehearsalCommand::Record(result.clone().into())).await?;
        pictures::sweep(shared).await;

        if let Some(error) = result.error() {
            return Err(refused(error));
        }
        Ok(show(&result))
    }

    /// Creates and fills the copy. The inner error is a fault of the backup, and fails the rehearsal.
    async fn restore_copy(
        &self,
        task: TaskId,
        backup: &str,
        original: VmId,
    ) -> Result<Result<(), ApiError>, ApiError> {
        let manifest: Manifest = match self.outcome(Operation::Manifest { backup: backup.into() }).await? {
            Err(error) if matches!(error.kind, Kind::Damaged | Kind::NoBackup) => {
                return Ok(Err(api_error(error)));
            }
            other => other.map_err(api_error)?,
        };
        let map = self.shared.map();
        let create = creation(&map, task, map.vms.get(&original).ok_or_else(deleted)?, &manifest)?;
        let map = propose(self.shared, create).await?;
        let Some(BackupWork::Restore { volumes, .. }) = map.backup_job(task).map(|job| &job.work) else {
            return Err(deleted());
        };
        let restored = self.restore(task, backup, volumes).await;
        let map = self.shared.wait_for_newest_map().await;
        map.rehearsal_copy(task).ok_or_else(deleted)?;
        match restored {
            // A server that is away, or a fault of this cluster, says nothing about the backup.
            Err(error) if map.backup_warning(self.name, backup).is_none() => Err(error),
            restored => Ok(restored.map(drop)),
        }
    }
}

/// Starts the copy and watches it. Returns the verdict, the seconds for which the guest ran, and its process.
///
/// The copy is the temporary VM that was restored from the backup. Only the rounds in which its process runs and answers
/// count as running time. Fails once the other rounds add up to `MAX_STANDSTILL`.
async fn boot(
    shared: &Shared,
    vms: &LocalVms,
    task: TaskId,
    order: &Rehearsing,
) -> Result<(BootVerdict, u64, Option<Arc<Process>>), ApiError> {
    let original_agent_answers = ask_original(shared, order.original).await;
    let mut facts = BootFacts { original_agent_answers, ..BootFacts::default() };
    propose(shared, RehearsalCommand::Boot { task, now: unix_seconds() }).await?;

    let began = Instant::now();
    let mut ran = Duration::ZERO;
    let mut process = None;
    while began.elapsed() < ran + MAX_STANDSTILL {
        let map = shared.map();
        let round_began = Instant::now();
        let copy = map.rehearsal_copy(task).map(|copy| &**copy);
        if let Some(verdict) = judge(order, copy, facts).map_err(refused)? {
            return Ok((verdict, facts.run_seconds, process));
        }

        process = process.or_else(|| vms.process(copy?.run?.process));
        sleep(POLL_INTERVAL).await;
        if let Some(process) = process.as_ref().filter(|it| *it.state().borrow() == Lifecycle::Running)
            && let Ok(Ok(read_bytes)) = timeout(ANSWER_TIMEOUT, process.most_read_bytes()).await
        {
            let agent_answers = agent_answers(vms, ProcessId(process.launch().process)).await;
            ran += round_began.elapsed();
            facts = BootFacts { run_seconds: ran.as_secs(), read_bytes, agent_answers, ..facts };
        }
    }

    Err(refused("the copy stood still for too long; `holdfast status` shows whether its disks work"))
}

/// Returns true if the agent of a guest on this host answers.
pub async fn agent_answers(vms: &LocalVms, process: ProcessId) -> bool {
    let Some(process) = vms.process(process) else { return false };
    matches!(timeout(ANSWER_TIMEOUT, process.ping_agent()).await, Ok(Ok(())))
}

async fn ask_original(shared: &Shared, vm: VmId) -> bool {
    let Some(run) = shared.map().vms.get(&vm).and_then(|vm| vm.run) else { return false };
    let request = PingAgent { process: run.process };
    let answer = timeout(ANSWER_TIMEOUT, shared.peers.call_host(run.host, &request)).await;
    matches!(answer, Ok(Ok(true)))
}
