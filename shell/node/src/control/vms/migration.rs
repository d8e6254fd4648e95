//! Machines that go on on another host while they run. The host that has the guest sends its memory, over a connection of the nodes' own;
//! the other one's process has been started by then, as the map says. Last the guest stands still, its disks change hands in the map,
//! every segment of them is fenced (docs/replication.md, W2), and the rest of its memory follows.
//!
//! Nothing here decides who goes on: the map does, and each host's agent brings its process in line with it. Until the rest of the
//! memory is sent the source may go on at any time, whatever became of a proposal: without that memory the target never will.

use super::{remote, unix_seconds};
use crate::control::{RETRY_DELAY, Shared, sessions};
use holdfast_api::tasks::Progress;
use holdfast_cluster::{ClusterMap, Command, FenceTarget, Migration, TaskId, Vm};
use holdfast_net::{NodeStream, Purpose};
use holdfast_qemu::Process;
use holdfast_types::{ProcessId, SegmentKey, SessionId, VmId};
use holdfast_vm::{Lifecycle, MemoryTransfer, PauseReason};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, copy_bidirectional};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// How long a guest's agent may take to let its file systems go on before the guest moves.
const THAW_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the process that takes a guest may need to begin: its disks may be slow to answer.
const TARGET_START_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a guest stands still for its disks to change hands. Then it goes on where it was.
const SWITCHOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the other host has to say why it does not take a guest.
const TARGET_ERROR_WAIT: Duration = Duration::from_secs(3);
/// Between looks at the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// A machine that leaves this host.
pub(super) struct OutgoingMigration {
    vm: VmId,
    name: String,
    source: ProcessId,
    target: Migration,
}

/// What a task moves. None: it is another kind of task, or its move was given up.
pub(super) fn find_by_task(map: &ClusterMap, task: TaskId) -> Option<OutgoingMigration> {
    let leaves = |vm: &Vm| {
        let target = vm.migration.filter(|moving| moving.task == task)?;
        let run = vm.run.filter(|run| !run.loading_memory)?;
        Some(OutgoingMigration { vm: vm.id, name: vm.name.clone(), source: run.process, target })
    };
    map.vms.values().find_map(|vm| leaves(vm))
}

/// Moves a machine away from this host. If that fails it goes on here.
pub(super) async fn send(shared: &Arc<Shared>, leaves: &OutgoingMigration) -> Result<(), String> {
    let process = shared.vms.process(leaves.source).ok_or("the machine has no process here yet")?;
    // From another host nobody would let its file systems go on.
    let _ = timeout(THAW_TIMEOUT, process.thaw()).await;
    // Whatever carries the memory ends with this function, and the target with it unless it has all.
    let mut carriers = JoinSet::new();
    let began = Instant::now();
    let sent = tokio::select! {
        sent = precopy(shared, leaves, &process, &mut carriers) => sent,
        () = wait_until_ended(shared, leaves) => Err("it was given up".to_owned()),
    };
    let still_since = Instant::now();
    let switched = match sent {
        Ok(()) => switch(shared, leaves, &process).await,
        Err(why) => Err(why),
    };
    if let Err(why) = switched {
        // One that has just ended does not go on.
        let _ = process.cancel_migration().await;
        return Err(why);
    }
    wait_until_ended(shared, leaves).await;
    let has_gone = |map: &ClusterMap| {
        map.vms.get(&leaves.vm).and_then(|vm| vm.run).is_some_and(|run| run.process == leaves.target.process)
    };
    if !has_gone(&shared.map()) {
        return Err(format!(
            "node {} had not the whole memory: the machine goes on here",
            leaves.target.node
        ));
    }
    shared.events.vm_migrated(&leaves.name, leaves.target.node, began.elapsed(), still_since.elapsed());
    Ok(())
}

/// Returns when the move is none any more: it is done, or given up.
async fn wait_until_ended(shared: &Shared, leaves: &OutgoingMigration) {
    let is_over = |map: &Arc<ClusterMap>| {
        map.vms
            .get(&leaves.vm)
            .and_then(|vm| vm.migration)
            .is_none_or(|moving| moving.task != leaves.target.task)
    };
    // Control ends with the daemon only.
    let _ = shared.control.map().wait_for(is_over).await;
}

/// Sends the memory while the guest runs. It stands still when this returns.
async fn precopy(
    shared: &Arc<Shared>,
    leaves: &OutgoingMigration,
    process: &Process,
    carriers: &mut JoinSet<()>,
) -> Result<(), String> {
    let mut stream = match connect_to_target(shared, leaves.target).await {
        Ok(stream) => stream,
        Err(why) => {
            // The other host's reason is the better one, and ends the move.
            sleep(TARGET_ERROR_WAIT).await;
            return Err(why);
        }
    };
    let mut memory = process.send_memory().await.map_err(|e| e.to_string())?;
    carriers.spawn(async move {
        // It ends with either side.
        let _ = copy_bidirectional(&mut memory, &mut stream).await;
    });
    let mut events = process.events();
    loop {
        match process.migration_progress().await.map_err(|e| e.to_string())? {
            MemoryTransfer::PreSwitchover => return Ok(()),
            MemoryTransfer::Failed(why) => return Err(why),
            MemoryTransfer::Done => return Err("QEMU did not wait for its disks to change hands".into()),
            MemoryTransfer::Copying { done, total } => {
                let progress = Progress { done_bytes: done, total_bytes: total };
                shared.vms.set_progress(leaves.target.task, progress);
            }
        }
        // Any event is a reason to look again.
        let _ = timeout(PROGRESS_INTERVAL, events.recv()).await;
    }
}

/// A connection with the process that takes the guest, which has begun.
async fn connect_to_target(shared: &Shared, target: Migration) -> Result<NodeStream, String> {
    let address = shared.map().nodes.get(&target.node).and_then(|n| n.address.parse().ok());
    let address = address.ok_or_else(|| format!("there is no node {} any more", target.node))?;
    let reached = remote::connect(shared, (target.node, address), Purpose::Memory, target.process).await;
    reached.map_err(|e| e.to_string())?.ok_or_else(|| format!("node {} does not take it", target.node))
}

/// Gives the disks of a guest that stands still to the other process, and sends that the rest of the memory.
async fn switch(shared: &Arc<Shared>, leaves: &OutgoingMigration, process: &Process) -> Result<(), String> {
    let late = |_| "its disks did not change hands in time".to_owned();
    timeout(SWITCHOVER_TIMEOUT, transfer_disks(shared, leaves)).await.map_err(late)??;
    process.switch_over().await.map_err(|e| e.to_string())
}

async fn transfer_disks(shared: &Arc<Shared>, leaves: &OutgoingMigration) -> Result<(), String> {
    let process = leaves.target.process;
    let command = Command::SwitchVm { vm: leaves.vm, process };
    shared.propose_until_done(command).await.map_err(|e| e.to_string())?;
    let map = shared.wait_for_newest_map().await;
    let vm = map.vms.get(&leaves.vm);
    let run = vm.and_then(|vm| vm.run).filter(|run| run.process == process).ok_or("it was given up")?;
    let disks = vm.into_iter().flat_map(|vm| vm.definition.volumes());
    let segments: Vec<SegmentKey> = disks.flat_map(|disk| map.segments_of(disk)).map(|s| s.key).collect();
    let fence = FenceTarget { gateway: run.generation.fence(), session: SessionId(0) };
    sessions::fence_everywhere(shared, segments.into_iter(), fence).await;
    Ok(())
}

/// Takes the memory of a guest that comes to this host.
pub(crate) async fn receive(shared: Arc<Shared>, mut stream: NodeStream) {
    let Ok(number) = stream.read_u64().await else { return };
    let Ok(process) =
        timeout(TARGET_START_TIMEOUT, wait_for_incoming_process(&shared, ProcessId(number))).await
    else {
        return;
    };
    match process.receive_memory().await {
        Ok(memory) => remote::proxy(stream, memory).await,
        Err(error) => tracing::warn!(process = number, %error, "QEMU does not take a guest"),
    }
}

/// The process once it waits for its guest. The agent starts it as soon as its map says so.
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

/// Notes that a process has the whole memory of its guest: from then on it is the machine's only one.
pub(super) async fn report_loaded(shared: &Shared, vm: VmId, process: ProcessId) {
    let command = Command::VmLoaded { vm, process, now: unix_seconds() };
    if let Err(error) = shared.propose_until_done(command).await {
        tracing::warn!(process = process.0, %error, "control does not take that a machine has come");
    }
    // By the map that this node has so far it would be told again.
    shared.wait_for_newest_map().await;
}
