//! A guest's memory on its way from one process to another: each end has a socket in its folder, and whoever holds the two
//! connections carries the bytes between them. So QEMU reaches no other host, and none reaches it.

use crate::monitor::CommandError;
use crate::process::Process;
use holdfast_vm::{MemoryTransfer, MigrationSide, capabilities, parameters};
use serde_json::{Value, json};
use std::io;
use tokio::net::UnixStream;
use tokio::time::{Duration, Instant, sleep, timeout};

/// The socket that the memory goes through.
const SOCKET: &str = "memory.sock";
/// How long QEMU may take to connect with a socket beside it.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long QEMU may take to cancel a migration.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_EVERY: Duration = Duration::from_millis(10);

impl Process {
    /// Has the guest's memory sent; it comes over this connection. The guest runs meanwhile, and stands still at the end until
    /// [`Process::switch_over`].
    pub async fn send_memory(&self) -> Result<UnixStream, CommandError> {
        self.execute("migrate-set-capabilities", capabilities(MigrationSide::Source)).await?;
        self.execute("migrate-set-parameters", parameters()).await?;
        let listener = self.folder().listen(SOCKET)?;
        self.execute("migrate", json!({ "uri": format!("unix:{SOCKET}") })).await?;
        let accepted = timeout(CONNECT_TIMEOUT, listener.accept()).await;
        let (stream, _) = accepted.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        Ok(stream)
    }

    /// Takes a guest's memory over this connection. For a process that was started as the target of a move.
    pub async fn receive_memory(&self) -> Result<UnixStream, CommandError> {
        self.execute("migrate-set-capabilities", capabilities(MigrationSide::Target)).await?;
        self.execute("migrate-incoming", json!({ "uri": format!("unix:{SOCKET}") })).await?;
        Ok(self.folder().connect(SOCKET).await?)
    }

    /// How far the memory that it sends is.
    pub async fn migration_progress(&self) -> Result<MemoryTransfer, CommandError> {
        Ok(MemoryTransfer::from_response(&self.execute("query-migrate", Value::Null).await?))
    }

    /// Sends the rest of a guest that stands still.
    pub async fn switch_over(&self) -> Result<(), CommandError> {
        self.execute("migrate-continue", json!({ "state": "pre-switchover" })).await.map(drop)
    }

    /// Has the guest go on here: a move of it came to nothing. One that runs is left alone.
    pub async fn cancel_migration(&self) -> Result<(), CommandError> {
        self.execute("migrate_cancel", Value::Null).await?;
        // QEMU cancels in another thread, and refuses to resume the guest until that thread has finished.
        let deadline = Instant::now() + CANCEL_TIMEOUT;
        while self.execute("query-status", Value::Null).await?["status"] == "finish-migrate"
            && Instant::now() < deadline
        {
            sleep(POLL_EVERY).await;
        }
        self.resume().await
    }
}
