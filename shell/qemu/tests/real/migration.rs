//! Tests of live migration between two real QEMU processes.

use super::*;
use holdfast_vm::MemoryTransfer;
use std::io;
use std::os::fd::AsRawFd;
use tokio::task::JoinHandle;

/// Migrates a running guest up to the switchover point. Returns the source, the target and the task that
/// forwards the stream.
async fn migrate_until_switchover(processes: &Processes) -> (Arc<Process>, Arc<Process>, JoinHandle<()>) {
    let source = match processes.get(1) {
        Some(adopted) => adopted,
        None => boot(processes, launch(1)).await,
    };
    reach(&source, Lifecycle::Running).await;
    let target = processes.start(Launch { incoming: true, process: 2, ..launch(1) }).await.unwrap();
    reach(&target, Lifecycle::Paused(PauseReason::Incoming)).await;
    let into = target.receive_memory().await.unwrap();
    let from = source.send_memory().await.unwrap();
    let carry = |mut from: UnixStream, mut into: UnixStream| async move {
        // No answer of the target arrives, as if a daemon had died.
        let _ = tokio::io::copy(&mut from, &mut into).await;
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
async fn a_guest_continues_in_the_target_process_only_on_command() {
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
async fn the_source_stays_paused_if_the_connection_breaks_once_the_target_has_the_guest() {
    let stage = Fixture::new();
    let (source, target, carried) = migrate_until_switchover(&stage.processes()).await;
    source.switch_over().await.unwrap();
    reach(&target, Lifecycle::Paused(PauseReason::ByUs)).await;
    carried.abort();

    until("the source is done", async || source.migration_progress().await.unwrap() == MemoryTransfer::Done)
        .await;
    reach(&source, Lifecycle::Paused(PauseReason::Outgoing)).await;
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
async fn a_guest_resumes_on_the_source_however_late_its_target_dies() {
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

/// Forwards a monitor connection until it carries `migrate-continue`. Then breaks it, either before QEMU has
/// received the command or after it has begun to answer.
async fn forward_until_switchover(mut daemon: UnixStream, qemu: &str, is_delivered: bool) -> io::Result<()> {
    let mut monitor = UnixStream::connect(qemu).await?;
    let mut command = [0; 4096];
    let mut answer = [0; 4096];
    let not_closed = |count| if count == 0 { Err(io::ErrorKind::UnexpectedEof) } else { Ok(count) };
    loop {
        tokio::select! {
            read = monitor.read(&mut answer) => daemon.write_all(&answer[..not_closed(read?)?]).await?,
            read = daemon.read(&mut command) => {
                let command = &command[..not_closed(read?)?];
                let is_last = String::from_utf8_lossy(command).contains("migrate-continue");
                if is_last && !is_delivered {
                    return Ok(());
                }
                monitor.write_all(command).await?;
                if is_last {
                    return monitor.read_u8().await.map(drop);
                }
            }
        }
    }
}

/// Forwards the daemon's monitor connections to `qemu`, and breaks one of them at the switchover.
async fn break_monitor_once(listener: UnixListener, qemu: String, is_delivered: bool) {
    let accept = async || listener.accept().await.unwrap().0;
    while forward_until_switchover(accept().await, &qemu, is_delivered).await.is_err() {}
    loop {
        let mut daemon = accept().await;
        let mut monitor = UnixStream::connect(&qemu).await.unwrap();
        let _ = tokio::io::copy_bidirectional(&mut daemon, &mut monitor).await;
    }
}

/// An error would make the caller resume the guest on the source, although it may run on the target.
#[tokio::test]
async fn a_switchover_whose_answer_is_lost_completes_whether_or_not_qemu_received_it() {
    for is_delivered in [true, false] {
        let stage = Fixture::new();
        boot(&stage.processes(), launch(1)).await;
        // The full paths exceed the length limit for sockets.
        let folder = std::fs::File::open(stage.path().join("1")).unwrap();
        let [own, moved] =
            ["qmp.sock", "moved.sock"].map(|name| format!("/proc/self/fd/{}/{name}", folder.as_raw_fd()));
        until("QEMU listens", async || Path::new(&own).exists()).await;
        std::fs::rename(&own, &moved).unwrap();
        tokio::spawn(break_monitor_once(UnixListener::bind(&own).unwrap(), moved, is_delivered));
        let processes = stage.processes();
        processes.adopt().await.unwrap();
        let (source, target, _) = migrate_until_switchover(&processes).await;
        source.switch_over().await.unwrap();
        reach(&target, Lifecycle::Paused(PauseReason::ByUs)).await;
        reach(&source, Lifecycle::Paused(PauseReason::Outgoing)).await;
    }
}

/// QEMU would abort if it saved the state of a controller with a failed request.
#[tokio::test]
async fn a_failed_pvscsi_request_ends_the_migration_and_not_the_guest() {
    let stage = Fixture::new();
    let processes = stage.processes();
    let mut storage = Storage::new(&stage);
    storage.start();
    let disks = vec![LaunchDisk {
        settings: holdfast_vm::DiskSettings { bus: holdfast_vm::DiskBus::Pvscsi, ..Default::default() },
        ..storage.disk()
    }];
    let source = boot(&processes, Launch { disks, ..launch(1) }).await;
    let mut console = source.console().await.unwrap();
    echo(&mut console, b'a').await;

    // Only reads fail, because QEMU itself ends a migration whose flush fails.
    let errors = json!([{ "event": "read_aio", "iotype": "read" }]);
    let file = json!({ "driver": "blkdebug", "inject-error": errors, "image": { "driver": "null-co" } });
    source
        .execute("blockdev-add", json!({ "driver": "raw", "node-name": "bad", "file": file }))
        .await
        .unwrap();
    let path = holdfast_vm::disk_id(&storage.disk());
    source.execute("qom-set", json!({ "path": path, "property": "drive", "value": "bad" })).await.unwrap();

    // The next letter makes the guest use its disk, and the failed request pauses it.
    console.write_all(b"b").await.unwrap();
    reach(&source, Lifecycle::Paused(PauseReason::IoError)).await;

    // Migrate the guest into a sink. The transfer must fail, and name the controller.
    let mut memory = source.send_memory().await.unwrap();
    tokio::spawn(async move { tokio::io::copy(&mut memory, &mut tokio::io::sink()).await });
    let progress = async || source.migration_progress().await.unwrap();
    until("the memory is sent", async || !matches!(progress().await, MemoryTransfer::Copying { .. })).await;
    assert_eq!(progress().await, MemoryTransfer::PvscsiRequestFailed);

    // QEMU has survived. The resumed guest meets the same error again.
    source.cancel_migration().await.unwrap();
    until("the guest retries its request", async || {
        source.execute("query-status", json!({})).await.unwrap()["status"] == "io-error"
    })
    .await;
}
