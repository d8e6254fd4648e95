//! Tests of live migration between two real QEMU processes.

use super::*;
use holdfast_vm::MemoryTransfer;
use tokio::net::UnixStream;
use tokio::task::JoinHandle;

/// Migrates a running guest up to the switchover point. Returns the source, the target and the task that
/// forwards the stream.
async fn migrate_until_switchover(processes: &Processes) -> (Arc<Process>, Arc<Process>, JoinHandle<()>) {
    let source = processes.start(launch(1)).await.unwrap();
    reach(&source, Lifecycle::Running).await;
    let target = processes.start(Launch { incoming: true, process: 2, ..launch(1) }).await.unwrap();
    reach(&target, Lifecycle::Paused(PauseReason::Incoming)).await;
    let into = target.receive_memory().await.unwrap();
    let from = source.send_memory().await.unwrap();
    let carry = |mut from: UnixStream, mut into: UnixStream| async move {
        // The copy ends when either side closes.
        let _ = tokio::io::copy_bidirectional(&mut from, &mut into).await;
    };
    let carried = tokio::spawn(carry(from, into));
    until("the guest stands still", async || {
        source.migration_progress().await.unwrap() == MemoryTransfer::PreSwitchover
    })
    .await;
    assert_eq!(*target.state().borrow(), Lifecycle::Paused(PauseReason::Incoming));
    (source, target, carried)
}

#[tokio::test]
async fn a_guest_goes_on_in_another_process_once_it_is_told_to() {
    let stage = Fixture::new();
    let (source, target, _) = migrate_until_switchover(&stage.processes()).await;
    source.switch_over().await.unwrap();
    reach(&target, Lifecycle::Paused(PauseReason::ByUs)).await;
    until("the source knows", async || source.migration_progress().await.unwrap() == MemoryTransfer::Done)
        .await;
    reach(&source, Lifecycle::Paused(PauseReason::Outgoing)).await;
    target.resume().await.unwrap();
    reach(&target, Lifecycle::Running).await;
    assert_eq!(source.stop().await, ExitReason::Stopped);
}

#[tokio::test]
async fn a_cancelled_migration_resumes_on_the_source() {
    let stage = Fixture::new();
    let (source, target, _) = migrate_until_switchover(&stage.processes()).await;
    source.cancel_migration().await.unwrap();
    reach(&source, Lifecycle::Running).await;
    assert!(matches!(ended(&target).await, ExitReason::Crashed { .. }), "it has no guest");
}

#[tokio::test]
async fn a_guest_whose_target_dies_goes_on_where_it_was_however_late_that_is() {
    let stage = Fixture::new();
    let (source, target, carried) = migrate_until_switchover(&stage.processes()).await;
    carried.abort();
    source.switch_over().await.unwrap();
    until("the source knows", async || {
        matches!(source.migration_progress().await.unwrap(), MemoryTransfer::Failed(_))
    })
    .await;
    assert!(matches!(ended(&target).await, ExitReason::Crashed { .. }));
    source.cancel_migration().await.unwrap();
    reach(&source, Lifecycle::Running).await;
}

#[tokio::test]
async fn the_source_can_resume_after_the_transfer_if_the_target_never_ran() {
    let stage = Fixture::new();
    let (source, target, _) = migrate_until_switchover(&stage.processes()).await;
    source.switch_over().await.unwrap();
    reach(&target, Lifecycle::Paused(PauseReason::ByUs)).await;
    reach(&source, Lifecycle::Paused(PauseReason::Outgoing)).await;
    kill(target.pid().unwrap(), Signal::KILL);
    source.cancel_migration().await.unwrap();
    reach(&source, Lifecycle::Running).await;
}
