//! Live migration of VMs.
//!
//! The target host starts a process when the cluster map assigns it one. The source host sends the guest's memory to that
//! process over a connection between the nodes, in the steps that [`OutgoingMigration`] describes.

use super::remote;
use crate::control::{RETRY_DELAY, Shared, sessions};
use holdfast_agent::{MigrationState, OutgoingMigration};
use holdfast_api::tasks::Progress;
use holdfast_cluster::Migration;
use holdfast_events::VmEvent;
use holdfast_net::{NodeStream, Purpose};
use holdfast_qemu::Process;
use holdfast_types::ProcessId;
use holdfast_vm::{CONVERGE_MINUTES, Lifecycle, MemoryTransfer, PauseReason, downtime_limit_ms};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, copy_bidirectional};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Timeout for thawing the guest's file systems before a migration.
const THAW_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for the QEMU process on the migration target to start. It is long because the VM's disks may
/// respond slowly.
const TARGET_START_TIMEOUT: Duration = Duration::from_secs(60);
/// Time to wait for the target host to report why it rejected the guest.
const TARGET_ERROR_WAIT: Duration = Duration::from_secs(3);
/// Interval between polls of the migration progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Migrates a VM away from this host. On failure, the VM continues to run here.
pub(super) async fn send(shared: &Arc<Shared>, leaves: &OutgoingMigration) -> Result<(), String> {
    let process = shared.vms.process(leaves.source).ok_or("the VM has no process on this node yet")?;
    // Thaw any frozen guest file systems before migrating, because the timer that ends a freeze exists only
    // on this host.
    let _ = timeout(THAW_TIMEOUT, process.thaw()).await;
    // `carriers` holds the task that sends the guest's memory. Dropping the `JoinSet` on return aborts that
    // task. The target process then exits unless it has received all memory.
    let mut carriers = JoinSet::new();
    let began = Instant::now();
    let sent = tokio::select! {
        sent = precopy(shared, leaves, &process, &mut carriers) => sent,
        () = wait_until_ended(shared, leaves) => Err("the migration was aborted".to_owned()),
        () = process.until_unresponsive() => Err("its QEMU does not answer".to_owned()),
    };
    let still_since = Instant::now();
    let switched = match sent {
        Ok(()) => switch(shared, leaves, &process).await,
        Err(why) => Err(why),
    };
    if let Err(why) = switched {
        // Resume the guest on this host. If this host is cut off or its QEMU hangs, the agent does that later.
        if shared.vms.holds_paused(leaves.source) {
            return Err(why);
        }
        tokio::select! {
            biased;
            _ = process.cancel_migration() => {}
            () = process.until_unresponsive() => {}
        }
        return Err(why);
    }
    wait_until_ended(shared, leaves).await;
    if leaves.state(&shared.map()) != MigrationState::Arrived {
        return Err(format!(
            "node {} did not receive all memory: the VM stays on the source node",
            leaves.target.node
        ));
    }
    shared.events.record(
        VmEvent::Migrated { to: leaves.target.node, took: began.elapsed(), downtime: still_since.elapsed() }
            .of(&leaves.name),
    );
    Ok(())
}

/// Waits until the map shows that the migration has completed or was aborted.
async fn wait_until_ended(shared: &Shared, leaves: &OutgoingMigration) {
    // Ignore the error, because the channel of map updates closes only when the daemon exits.
    let _ = shared.control.map().wait_for(|map| leaves.state(map) != MigrationState::UnderWay).await;
}

/// Sends memory while the guest runs. On success, the guest is paused for the switchover.
async fn precopy(
    shared: &Arc<Shared>,
    leaves: &OutgoingMigration,
    process: &Process,
    carriers: &mut JoinSet<()>,
) -> Result<(), String> {
    let mut stream = match connect_to_target(shared, leaves.target).await {
        Ok(stream) => stream,
        Err(why) => {
            // Give the target host time to abort the migration with its own, more specific error.
            sleep(TARGET_ERROR_WAIT).await;
            return Err(why);
        }
    };
    let mut memory = process.send_memory().await.map_err(|e| e.to_string())?;
    carriers.spawn(async move {
        // Forward the guest's memory from QEMU to the target node until either side closes the connection.
        let _ = copy_bidirectional(&mut memory, &mut stream).await;
    });
    let (mut events, mut repeats_since, mut downtime) = (process.events(), None, downtime_limit_ms(0));
    loop {
        match process.migration_progress().await.map_err(|e| e.to_string())? {
            MemoryTransfer::PreSwitchover => return Ok(()),
            MemoryTransfer::Failed(why) => return Err(why),
            MemoryTransfer::Done => return Err("QEMU did not wait for the disk handover".into()),
            MemoryTransfer::Copying { done, total, is_repeating } => {
                repeats_since = repeats_since.or(is_repeating.then(Instant::now));
                let limit =
                    downtime_limit_ms(repeats_since.map_or(0, |since: Instant| since.elapsed().as_secs()));
                let limit = limit.ok_or_else(|| {
                    format!("for {CONVERGE_MINUTES} minutes the guest changed its memory faster than it could be sent: try again when it is less busy")
                })?;
                if downtime.replace(limit) != Some(limit) {
                    process.allow_downtime(limit).await.map_err(|e| e.to_string())?;
                }
                let progress = Progress { done_bytes: done, total_bytes: total };
                shared.vms.set_progress(leaves.target.task, progress);
            }
        }
        // Poll again early on any QEMU event.
        let _ = timeout(PROGRESS_INTERVAL, events.recv()).await;
    }
}

/// Connects to the target process, waiting until it has started.
async fn connect_to_target(shared: &Shared, target: Migration) -> Result<NodeStream, String> {
    let address = shared.map().nodes.get(&target.node).and_then(|n| n.address.parse().ok());
    let address = address.ok_or_else(|| format!("node {} no longer exists", target.node))?;
    let reached = remote::connect(shared, (target.node, address), Purpose::Memory, target.process).await;
    reached
        .map_err(|e| e.to_string())?
        .ok_or_else(|| format!("node {} did not accept the migration", target.node))
}

/// Passes the ownership of the paused guest's disks to the target process, then sends the remaining memory.
async fn switch(shared: &Arc<Shared>, leaves: &OutgoingMigration, process: &Process) -> Result<(), String> {
    let late = |_| "the disk handover timed out".to_owned();
    let limit = Duration::from_nanos(leaves.handover_limit(&shared.map()).0);
    timeout(limit, transfer_disks(shared, leaves)).await.map_err(late)??;
    process.switch_over().await.map_err(|e| e.to_string())
}

async fn transfer_disks(shared: &Arc<Shared>, leaves: &OutgoingMigration) -> Result<(), String> {
    shared.propose_until_done(leaves.handover()).await.map_err(|e| e.to_string())?;
    let fences = leaves.fences(&*shared.wait_for_newest_map().await).ok_or("the migration was aborted")?;
    let fence =
        |(segments, target): (Vec<_>, _)| sessions::fence_everywhere(shared, segments.into_iter(), target);
    futures::future::join_all(fences.into_iter().map(fence)).await;
    Ok(())
}

/// Receives the memory of a guest that migrates to this host.
pub(crate) async fn receive(shared: Arc<Shared>, mut stream: NodeStream) {
    let Ok(number) = stream.read_u64().await else { return };
    let Ok(process) =
        timeout(TARGET_START_TIMEOUT, wait_for_incoming_process(&shared, ProcessId(number))).await
    else {
        return;
    };
    match process.receive_memory().await {
        Ok(memory) => remote::proxy(stream, memory).await,
        Err(error) => tracing::warn!(process = number, %error, "QEMU cannot receive a migrating VM"),
    }
}

/// Waits until the migration's target process is ready to receive the guest. The VM agent starts that process
/// once it appears in this node's cluster map.
async fn wait_for_incoming_process(shared: &Shared, process: ProcessId) -> Arc<Process> {
    loop {
        let process = shared.vms.process(process);
        let waits = |p: &Arc<Process>| *p.state().borrow() == Lifecycle::Paused(PauseReason::Incoming);
        if let Some(process) = process.filter(waits) {
            return process;
        }
        sleep(RETRY_DELAY).await;
    }
}
