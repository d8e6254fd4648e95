//! Freezes a guest's file systems through the QEMU guest agent, so that a copy of its disks is consistent.
//!
//! The file systems are always thawed again: after the requested time, after a daemon restart, and before a
//! migration.

use super::LocalVms;
use crate::rpc::host_requests;
use holdfast_qemu::Process;
use holdfast_types::{Duration as Pace, ProcessId};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

/// Maximum duration of a freeze, because programs in the guest block until the thaw.
pub const MAX_FREEZE: Duration = Duration::from_secs(60);
const MAX_SNAPSHOT_FREEZE: Duration = Duration::from_secs(2);
/// Time for a guest to flush its file systems, after which a snapshot is taken without a freeze.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay between attempts to thaw a guest's file systems. The number of attempts is limited, because the
/// guest agent may never reply again.
const THAW_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_THAW_ATTEMPTS: usize = 60;

host_requests! {
    /// Freezes a guest's file systems. The reply is their number, as for `Thaw`.
    Freeze { process: ProcessId, seconds: u64 } -> Result<u64, String>;
    Thaw { process: ProcessId } -> Result<u64, String>;
}

/// Freezes a local guest's file systems for at most `time`. Returns the number of frozen file systems.
pub(crate) async fn freeze(vms: &LocalVms, process: ProcessId, time: Pace) -> Result<u64, String> {
    let process = vms.process(process).ok_or("the VM has no process yet")?;
    let frozen = process.freeze().await.map_err(|e| e.to_string())?;
    let time = Duration::from_nanos(time.0).min(MAX_FREEZE);
    let number = process.launch().process;
    let timer = tokio::spawn(async move {
        sleep(time).await;
        thaw_with_retries(process).await;
    });
    // Cancel the timer of any earlier freeze, so that it cannot end this freeze early.
    let mut timers = vms.thaws.lock();
    timers.retain(|_, timer| !timer.is_finished());
    if let Some(earlier) = timers.insert(number, timer.abort_handle()) {
        earlier.abort();
    }
    Ok(frozen)
}

/// Thaws a local guest's file systems. Returns the number of thawed file systems.
pub(crate) async fn thaw(vms: &LocalVms, process: ProcessId) -> Result<u64, String> {
    let process = vms.process(process).ok_or("the VM has no process yet")?;
    let thawed = process.thaw().await.map_err(|e| e.to_string())?;
    let timer = vms.thaws.lock().remove(&process.launch().process);
    timer.inspect(AbortHandle::abort);
    Ok(thawed)
}

/// A freeze for a snapshot. The guest is thawed when this is dropped, and after [`MAX_SNAPSHOT_FREEZE`] at the latest.
pub(crate) struct SnapshotFreeze {
    /// The sender whose drop thaws the guest. `None` if the guest was not frozen in time.
    hold: Option<oneshot::Sender<()>>,
}

impl SnapshotFreeze {
    /// Tries to freeze a guest. Does nothing if it runs elsewhere, has no agent, or was frozen by `vm freeze`.
    pub async fn begin(vms: &LocalVms, process: Option<ProcessId>) -> Self {
        let is_frozen = |id: &ProcessId| vms.thaws.lock().get(&id.0).is_some_and(|t| !t.is_finished());
        let Some(process) = process.filter(|id| !is_frozen(id)).and_then(|id| vms.process(id)) else {
            return Self { hold: None };
        };
        let (hold, released) = oneshot::channel();
        let (tell, frozen) = oneshot::channel();
        tokio::spawn(async move {
            // A freeze that fails has thawed the guest already.
            if process.freeze().await.is_ok() {
                let _ = tell.send(());
                let _ = timeout(MAX_SNAPSHOT_FREEZE, released).await;
                thaw_with_retries(process).await;
            }
        });
        Self { hold: matches!(timeout(FLUSH_TIMEOUT, frozen).await, Ok(Ok(()))).then_some(hold) }
    }

    /// Thaws the guest. Returns true if it was frozen until now.
    pub fn end(self) -> bool {
        self.hold.is_some_and(|hold| !hold.is_closed())
    }
}

/// Thaws a guest's file systems, retrying if the guest agent fails. A guest without an agent cannot be frozen
/// and is skipped.
pub(super) async fn thaw_with_retries(process: Arc<Process>) {
    use holdfast_qemu::AgentError::{None, Qemu};
    for _ in 0..MAX_THAW_ATTEMPTS {
        if !process.state().borrow().is_alive() {
            return;
        }
        match process.thaw().await {
            Ok(_) | Err(None | Qemu(_)) => return,
            Err(error) => {
                let vm = &process.launch().name;
                tracing::warn!(vm, %error, "cannot thaw a guest's file systems; they may still be frozen");
                sleep(THAW_RETRY_DELAY).await;
            }
        }
    }
}
