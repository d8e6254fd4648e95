//! Live migration of VMs.
//!
//! The target host starts a process when the cluster map assigns it one. The source host sends the guest's memory to that
//! process over a connection between the hosts, in the steps that [`SendVm`] describes.

use super::{LocalVms, remote};
use crate::procedures::drive;
use crate::{RETRY_DELAY, Shared};
use holdfast_agent::OutgoingMigration;
use holdfast_api::tasks::Progress;
use holdfast_cluster::Migration;
use holdfast_data::boot_time;
use holdfast_events::VmEvent;
use holdfast_net::{HostStream, Purpose};
use holdfast_procedures::Answer;
use holdfast_procedures::migration::{Migrated, MigrationAction, SendVm};
use holdfast_qemu::Process;
use holdfast_types::ProcessId;
use holdfast_vm::{Event, Lifecycle, MemoryTransfer, PauseReason};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::sync::{Mutex, broadcast};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Timeout for the QEMU process on the migration target to start. It is long because the VM's disks may
/// respond slowly.
const TARGET_START_TIMEOUT: Duration = Duration::from_secs(60);

/// Migrates a VM away from this host. On failure, the VM continues to run here.
pub(crate) async fn send(
    shared: &Shared,
    vms: &LocalVms,
    migration: &OutgoingMigration,
) -> Result<(), String> {
    let process = vms.process(migration.source).ok_or("the VM has no process on this host yet")?;
    let events = Mutex::new(process.events());
    let (stream, carrier) = Default::default();
    let source = Source { shared, vms, migration, process, events, stream, carrier };
    let sent =
        drive(shared, SendVm::new(boot_time(), migration.clone()), |action| Box::pin(source.act(action)))
            .await;
    let Migrated { total, paused } = sent.map_err(|error| error.to_string())?;
    let (took, downtime) = (Duration::from_nanos(total.0), Duration::from_nanos(paused.0));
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
    /// The connection, until the carrier takes it.
    stream: Mutex<Option<HostStream>>,
    /// The task that forwards the guest's memory. Dropping it closes the connection.
    carrier: Mutex<JoinSet<()>>,
}

impl Source<'_> {
    async fn act(&self, action: MigrationAction) -> Answer {
        let process = &self.process;
        match action {
            MigrationAction::Thaw(reply) => reply.with_result(process.thaw().await.map(drop)),
            MigrationAction::Connect(reply) => {
                let mut stream = self.stream.lock().await;
                let connected = connect_to_target(self.shared, self.migration.target).await;
                reply.with_result(connected.map(|new| *stream = Some(new)))
            }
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
            MigrationAction::IsHeldPaused(reply) => reply.with(self.vms.holds_paused(self.migration.source)),
            MigrationAction::Cancel(reply) => reply.with_result(process.cancel_migration().await),
        }
    }

    async fn send_memory(&self) -> Result<(), String> {
        let stream = self.stream.lock().await.take().ok_or("the target is not connected")?;
        let memory = self.process.send_memory().await.map_err(|e| e.to_string())?;
        self.carrier.lock().await.spawn(remote::carry(stream, memory));
        Ok(())
    }

    async fn query_progress(&self) -> Result<MemoryTransfer, String> {
        let transfer = self.process.migration_progress().await;
        if let Ok(MemoryTransfer::Copying { done, total, .. }) = transfer {
            self.shared
                .tasks
                .set_progress(self.migration.target.task, Progress { done_bytes: done, total_bytes: total });
        }
        transfer.map_err(|error| error.to_string())
    }
}

/// Connects to the target process, waiting until it has started.
async fn connect_to_target(shared: &Shared, target: Migration) -> Result<HostStream, String> {
    let address = shared.map().hosts.get(&target.host).and_then(|n| n.address.parse().ok());
    let address = address.ok_or("the destination was removed from the cluster")?;
    let reached = remote::connect(shared, (target.host, address), Purpose::Memory, target.process).await;
    reached
        .map_err(|e| e.to_string())?
        .ok_or_else(|| format!("{} did not accept the migration", shared.map().host_name(target.host)))
}

/// Receives the memory of a guest that migrates to this host.
pub(crate) async fn receive(vms: &LocalVms, mut stream: HostStream) {
    let Ok(number) = stream.read_u64().await else { return };
    let Ok(process) = timeout(TARGET_START_TIMEOUT, wait_for_incoming_process(vms, ProcessId(number))).await
    else {
        return;
    };
    match process.receive_memory().await {
        Ok(memory) => remote::proxy(stream, memory).await,
        Err(error) => tracing::warn!(process = number, %error, "QEMU cannot receive a migrating VM"),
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
