//! Transfers a guest's memory between two QEMU processes.
//!
//! Each process uses a Unix socket in its own directory, and the caller forwards the bytes between the two.
//! QEMU therefore never connects to another host or accepts connections from one.

use crate::monitor::CommandError;
use crate::process::Process;
use holdfast_vm::{DiskBus, MemoryTransfer, MigrationSide, capabilities, parameters, without_description};
use serde_json::{Value, json};
use std::io;
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{Duration, Instant, sleep, timeout};

/// The socket for the migration stream.
const SOCKET: &str = "memory.sock";
/// Timeout for QEMU to connect to the local migration socket.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for QEMU to cancel a migration.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_EVERY: Duration = Duration::from_millis(10);

impl Process {
    /// Starts an outgoing migration and returns the stream that delivers the memory. The guest runs during
    /// the copy, and then QEMU pauses it and waits for [`Process::switch_over`].
    pub async fn send_memory(&self) -> Result<UnixStream, CommandError> {
        self.execute("qom-set", without_description()).await?;
        self.execute("migrate-set-capabilities", capabilities(MigrationSide::Source)).await?;
        self.execute("migrate-set-parameters", parameters(None)).await?;
        let listener = UnixListener::from_std(self.folder().listen(SOCKET)?)?;
        self.execute("migrate", json!({ "uri": format!("unix:{SOCKET}") })).await?;
        let accepted = timeout(CONNECT_TIMEOUT, listener.accept()).await;
        let (stream, _) = accepted.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        Ok(stream)
    }

    /// Starts an incoming migration and returns the stream to write the memory to. The process must have been
    /// started as a migration target.
    pub async fn receive_memory(&self) -> Result<UnixStream, CommandError> {
        self.execute("qom-set", without_description()).await?;
        self.execute("migrate-set-capabilities", capabilities(MigrationSide::Target)).await?;
        self.execute("migrate-incoming", json!({ "uri": format!("unix:{SOCKET}") })).await?;
        Ok(self.folder().connect(SOCKET).await?)
    }

    /// Changes the pause that the guest may get at the end of the outgoing migration.
    pub async fn allow_downtime(&self, milliseconds: u64) -> Result<(), CommandError> {
        self.execute("migrate-set-parameters", parameters(Some(milliseconds))).await.map(drop)
    }

    /// Returns the progress of the outgoing migration.
    pub async fn migration_progress(&self) -> Result<MemoryTransfer, CommandError> {
        let answer = self.execute("query-migrate", Value::Null).await?;
        Ok(match MemoryTransfer::from_response(&answer) {
            // QEMU has waited for the disks, but not for the TPM. Its last command may still need the volume.
            MemoryTransfer::PreSwitchover if self.is_tpm_busy().await? => MemoryTransfer::AwaitingTpm,
            MemoryTransfer::PreSwitchover if self.may_have_failed_pvscsi_request().await? => {
                MemoryTransfer::PvscsiRequestFailed
            }
            transfer => transfer,
        })
    }

    /// Returns true if the switchover could make QEMU abort (docs/design/vms.md#controllers). The guest must be paused for it, so
    /// that no further request can fail.
    async fn may_have_failed_pvscsi_request(&self) -> Result<bool, CommandError> {
        if self.launch().disks.iter().all(|disk| disk.settings.bus != DiskBus::Pvscsi) {
            return Ok(false);
        }
        let disks = self.execute("query-block", Value::Null).await?;
        let has_failed = |disk: &Value| disk["io-status"].as_str().is_some_and(|status| status != "ok");
        Ok(disks.as_array().is_some_and(|disks| disks.iter().any(has_failed)))
    }

    /// Sends the remaining state of a guest that is paused before switchover. An error means that nothing was
    /// sent, so the guest may resume here.
    pub async fn switch_over(&self) -> Result<(), CommandError> {
        let send = || self.execute("migrate-continue", json!({ "state": "pre-switchover" }));
        let is_lost =
            |result: &Result<Value, CommandError>| matches!(result, Err(CommandError::Unanswered { .. }));
        let first = send().await;
        if !is_lost(&first) {
            return first.map(drop);
        }
        // QEMU may have executed the command, and the guest may soon run on the target. Repeat the command
        // until QEMU answers. It refuses the repetition if it has executed the first one.
        while self.state().borrow().is_alive() && is_lost(&send().await) {
            sleep(POLL_EVERY).await;
        }
        Ok(())
    }

    /// Cancels the outgoing migration and resumes the guest here. A running guest keeps running.
    pub async fn cancel_migration(&self) -> Result<(), CommandError> {
        self.execute("migrate_cancel", Value::Null).await?;
        // Wait for the cancellation to finish. QEMU cancels in another thread, and refuses to resume the
        // guest until then.
        let deadline = Instant::now() + CANCEL_TIMEOUT;
        while self.execute("query-status", Value::Null).await?["status"] == "finish-migrate"
            && Instant::now() < deadline
        {
            sleep(POLL_EVERY).await;
        }
        self.resume().await
    }
}
