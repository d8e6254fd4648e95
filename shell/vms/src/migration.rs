//! Live migration of VMs.
//!
//! The target host starts a process when the cluster map assigns it one. The source host sends the guest's memory to that
//! process over several streams between the hosts, in the steps that [`SendVm`] describes. This module only connects
//! the streams. The memory passes through the threads of [`Carriers`].

use super::{LocalVms, remote};
use anyhow::{Context, ensure};
use holdfast_agent::{MigrationState, OutgoingMigration};
use holdfast_api::tasks::Progress;
use holdfast_cluster::{ClusterMap, Command, Migration, TaskCommand};
use holdfast_data::boot_time;
use holdfast_events::VmEvent;
use holdfast_host::procedures::drive;
use holdfast_host::tasks::TASK_FAILED;
use holdfast_host::{RETRY_DELAY, Shared, unix_seconds};
use holdfast_net::stripes::{Carriers, Limit, THREADS, Transfer};
use holdfast_net::{Accepted, HostStream, Purpose};
use holdfast_procedures::Answer;
use holdfast_procedures::migration::{Migrated, MigrationAction, MigrationError, SendVm};
use holdfast_qemu::Process;
use holdfast_types::{HostId, PeerPath, ProcessId};
use holdfast_vm::{Event, Lifecycle, MemoryTransfer, PauseReason};
use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Mutex, broadcast, mpsc};
use tokio::time::{sleep, timeout};

/// Timeout for a QEMU process of a migration to start. It is long because the VM's disks may respond slowly.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Time in which the last bytes of a source that has exited may still arrive.
const LAST_BYTES_TIME: Duration = Duration::from_secs(5);

/// The state that this host's migrations share.
#[derive(Default)]
pub(super) struct Migrations {
    carriers: Carriers,
    /// The target processes that have their first stream, and wait for the others.
    gathering: parking_lot::Mutex<BTreeMap<ProcessId, mpsc::Sender<HostStream>>>,
}

/// Migrates a VM away from this host. On failure, the VM continues to run here.
pub async fn send(shared: &Shared, vms: &LocalVms, migration: &OutgoingMigration) -> Result<(), String> {
    _ = timeout(START_TIMEOUT, wait_for_source_process(shared, vms, migration)).await;
    let process = vms.process(migration.source).ok_or("the VM has no process on this host yet")?;
    if let Some(adapter) = migration.outdated_adapter(&shared.map(), &process.launch().interfaces) {
        let mac = holdfast_vm::mac_text(adapter.mac);
        return Err(format!(
            "the guest has not released the old adapter of interface {mac}: wait for that, or restart the VM"
        ));
    }
    let events = Mutex::new(process.events());
    let (streams, links, transfer) = Default::default();
    let source = Source { shared, vms, migration, process, events, streams, links, transfer };
    let sent =
        drive(shared, SendVm::new(boot_time(), migration.clone()), |action| Box::pin(source.act(action)))
            .await;
    let Migrated { total, paused } = sent.map_err(|error| error.to_string())?;
    let took = Duration::from_nanos(total.0);
    let downtime = Duration::from_nanos(paused.0);
    shared.events.record(VmEvent::Migrated { to: migration.target.host, took, downtime }.of(&migration.name));
    Ok(())
}

/// The process that a guest leaves, and its connection to the target.
struct Source<'a> {
    shared: &'a Shared,
    vms: &'a LocalVms,
    migration: &'a OutgoingMigration,
    process: Arc<Process>,
    events: Mutex<broadcast::Receiver<Event>>,
    /// The streams, until the transfer takes them.
    streams: Mutex<Vec<HostStream>>,
    /// The speeds of the links of this host and of the target.
    links: OnceLock<[Option<NonZeroU64>; 2]>,
    transfer: OnceLock<Transfer>,
}

impl Source<'_> {
    async fn act(&self, action: MigrationAction) -> Answer {
        let process = &self.process;
        match action {
            MigrationAction::Connect(reply) => reply.with_result(self.connect().await),
            MigrationAction::SendMemory(reply) => reply.with_result(self.send_memory().await),
            MigrationAction::QueryProgress(reply) => reply.with(self.query_progress().await),
            MigrationAction::AllowDowntime { milliseconds, reply } => {
                reply.with_result(process.allow_downtime(milliseconds).await)
            }
            MigrationAction::AwaitEvent(reply) => {
                reply.with_result(self.events.lock().await.recv().await.map(drop))
            }
            MigrationAction::AwaitUnresponsive(reply) => {
                process.until_unresponsive().await;
                reply.done()
            }
            MigrationAction::SwitchOver(reply) => reply.with_result(process.switch_over().await),
            MigrationAction::ReportFailure { error, reply } => {
                self.report_failure(&error).await;
                reply.done()
            }
            MigrationAction::IsHeldPaused(reply) => reply.with(self.vms.holds_paused(self.migration.source)),
            MigrationAction::Cancel(reply) => reply.with_result(self.cancel().await),
        }
    }

    /// Ignores a failed proposal, because the end of the task is reported again until it is recorded.
    async fn report_failure(&self, error: &MigrationError) {
        let format = self.shared.map().format;
        let task = self.migration.target.task;
        let failure = TaskCommand::failure(format, task, error.to_string(), TASK_FAILED, unix_seconds());
        _ = self.shared.control.propose(Command::Task(failure)).await;
    }

    /// Cancels the migration and resumes the guest, which may not have run yet.
    async fn cancel(&self) -> anyhow::Result<()> {
        ensure!(
            self.vms.await_watchdog(self.migration.source).await,
            "the watchdog does not know the process"
        );
        Ok(self.process.cancel_migration().await?)
    }

    /// Opens one stream after the other, so that both hosts have them in the same order.
    async fn connect(&self) -> anyhow::Result<()> {
        let shared = self.shared;
        let target = self.migration.target;
        let (first, own_link) = tokio::join!(connect_to_target(shared, target), link_speed(shared));
        let mut first = first?;
        // A relay forwards all streams on the thread that also sends its heartbeats.
        let is_relayed = shared.identity.paths().get(target.host) == Some(PeerPath::Relayed);
        let count = if is_relayed { 1 } else { THREADS };
        let greeted = async {
            first.write_u8(count).await?;
            first.flush().await?;
            first.read_u64().await
        };
        let other_link = greeted.await.with_context(|| not_accepted(shared, target))?;
        _ = self.links.set([own_link, NonZeroU64::new(other_link)]);
        let mut streams = vec![first];
        for _ in 1..count {
            streams.push(connect_to_target(shared, target).await?);
        }
        *self.streams.lock().await = streams;
        Ok(())
    }

    fn limit(&self) -> Limit {
        self.migration.rate(&self.shared.map(), *self.links.get()?)
    }

    async fn send_memory(&self) -> anyhow::Result<()> {
        let streams = std::mem::take(&mut *self.streams.lock().await);
        let limit = self.limit();
        let rate = limit.map_or("no limit".into(), |bits| {
            format!("at most {} Mbit/s", (bits.get() / 1000) as f64 / 1000.0)
        });
        tracing::info!(
            vm = self.migration.name,
            streams = streams.len(),
            "sending a guest's memory with {rate}"
        );
        let memory = self.process.send_memory().await?.into_std()?;
        _ = self.transfer.set(self.vms.migrations.carriers.carry(memory, streams, limit)?);
        Ok(())
    }

    async fn query_progress(&self) -> Result<MemoryTransfer, String> {
        let transfer = self.process.migration_progress().await;
        if let Some(running) = self.transfer.get() {
            // A limit would only prolong the pause of a guest that waits for the rest of its memory.
            running
                .set_limit(self.limit().filter(|_| matches!(transfer, Ok(MemoryTransfer::Copying { .. }))));
        }
        if let Ok(MemoryTransfer::Failed(why)) = &transfer {
            // The task may get the target's error instead.
            tracing::warn!(vm = self.migration.name, why, "QEMU has ended a migration");
        }
        if let Ok(MemoryTransfer::Copying { done, total, .. }) = transfer {
            self.shared.tasks.set_progress(self.migration.target.task, Progress::new(done, total));
        }
        transfer.map_err(|error| error.to_string())
    }
}

async fn link_speed(shared: &Shared) -> Option<NonZeroU64> {
    holdfast_bridges::probes::link_speed(shared.config.address).await
}

fn not_accepted(shared: &Shared, target: Migration) -> String {
    format!("{} did not accept the migration", shared.map().host_name(target.host))
}

/// Connects to the target process, waiting until it has started.
async fn connect_to_target(shared: &Shared, target: Migration) -> anyhow::Result<HostStream> {
    let address = shared.map().hosts.get(&target.host).and_then(|n| n.address.parse().ok());
    let address = address.context("the destination was removed from the cluster")?;
    let reached = remote::connect(shared, (target.host, address), Purpose::Memory, target.process).await?;
    reached.with_context(|| not_accepted(shared, target))
}

/// Receives one stream of a guest that migrates to this host.
pub async fn receive(shared: &Shared, vms: &LocalVms, Accepted { host, stream, .. }: Accepted) {
    match timeout(START_TIMEOUT, gather(shared, vms, host, stream)).await {
        // QEMU exits if any memory is missing, and the agent reports that.
        Ok(Ok(Some((process, transfer)))) => tokio::select! {
            _ = transfer.finish() => {}
            () = await_loss_of_source(shared, process) => {}
        },
        Ok(Err(error)) => tracing::warn!(%error, "cannot receive a migrating VM"),
        Ok(Ok(None)) | Err(_) => {}
    }
}

/// Waits until the source will send nothing more to the target process. A hung daemon keeps its connections open.
async fn await_loss_of_source(shared: &Shared, target: ProcessId) {
    let is_lost = |map: &Arc<ClusterMap>| map.vms.values().any(|vm| vm.loads_without_source(target));
    _ = shared.control.map().wait_for(is_lost).await;
    sleep(LAST_BYTES_TIME).await;
}

/// Collects the streams of a migration. The call with the first stream returns the target process and the transfer.
/// The calls with later streams
/// pass them to that call, and return `None`.
///
/// This runs on the target host, and a stream is a connection that carries a part of the guest's memory.
async fn gather(
    shared: &Shared,
    vms: &LocalVms,
    from: HostId,
    mut stream: HostStream,
) -> anyhow::Result<Option<(ProcessId, Transfer)>> {
    let id = ProcessId(stream.read_u64().await?);
    let Migrations { carriers, gathering } = &vms.migrations;
    let process = wait_for_incoming_process(vms, id).await;

    let map = shared.map();
    let vm = map.vms.values().find(|vm| vm.migration.is_some_and(|target| target.process == id));
    ensure!(
        vm.and_then(|vm| vm.run).is_some_and(|run| run.host == from),
        "{} is not its source",
        map.host_name(from)
    );

    // If a first call is already collecting the streams for this process, pass this one to it.
    gathering.lock().retain(|_, first| !first.is_closed());
    if let Some(first) = gathering.lock().get(&id) {
        _ = first.try_send(stream);
        return Ok(None);
    }

    // QEMU refuses a second attempt.
    let (memory, link) = tokio::join!(process.receive_memory(), link_speed(shared));
    let memory = memory?.into_std()?;
    let (sender, mut later) = mpsc::channel(1);
    gathering.lock().insert(id, sender);

    // The source announces the number of its streams, and is told the speed of this host's link, or 0 if that is unknown.
    remote::confirm(&mut stream).await?;
    let count = stream.read_u8().await?;
    ensure!((1..=THREADS).contains(&count), "{} announced {count} streams", map.host_name(from));
    stream.write_u64(link.map_or(0, NonZeroU64::get)).await?;
    stream.flush().await?;

    let mut streams = vec![stream];
    for _ in 1..count {
        // The source sends nothing before all streams are confirmed, so this read ends only if it gives up.
        let mut next = tokio::select! {
            Some(next) = later.recv() => next,
            _ = streams[0].read_u8() => return Ok(None),
        };
        remote::confirm(&mut next).await?;
        streams.push(next);
    }

    Ok(Some((id, carriers.carry(memory, streams, None)?)))
}

/// Waits until the source process has started, or the migration has ended. A VM may have to follow its group at once.
async fn wait_for_source_process(shared: &Shared, vms: &LocalVms, migration: &OutgoingMigration) {
    let is_starting =
        || vms.process(migration.source).is_none_or(|it| *it.state().borrow() == Lifecycle::Starting);
    while is_starting() && migration.state(&shared.map()) == MigrationState::UnderWay {
        sleep(RETRY_DELAY).await;
    }
}

/// Waits until the migration's target process is ready to receive the guest. The VM agent starts that process
/// once it appears in this host's cluster map.
async fn wait_for_incoming_process(vms: &LocalVms, process: ProcessId) -> Arc<Process> {
    loop {
        let process = vms.process(process);
        let waits = |p: &Arc<Process>| *p.state().borrow() == Lifecycle::Paused(PauseReason::Incoming);
        if let Some(process) = process.filter(waits) {
            return process;
        }
        sleep(RETRY_DELAY).await;
    }
}
