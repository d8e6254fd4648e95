//! Freezes a guest's file systems through the QEMU guest agent, so that a copy of its disks is consistent.
//!
//! The file systems are always thawed again: after the requested time, after a daemon restart, and before a
//! migration.

use super::backend::does_not_run;
use crate::control::Shared;
use crate::control::api::{NodeBackend, unexpected_result};
use crate::control::node_requests::{NodeAnswer, NodeRequest};
use holdfast_api::vms::{FreezeVm, Frozen};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_qemu::Process;
use holdfast_types::{Duration as Pace, ProcessId};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Maximum duration of a freeze, because programs in the guest block until the thaw.
const MAX_FREEZE: Duration = Duration::from_secs(60);
/// Delay between attempts to thaw a guest's file systems. The number of attempts is limited, because the
/// guest agent may never reply again.
const THAW_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_THAW_ATTEMPTS: usize = 60;

/// Freezes a local guest's file systems for at most `time`. Returns the number of frozen file systems.
pub(crate) async fn freeze(shared: &Shared, process: ProcessId, time: Pace) -> Result<u64, String> {
    let process = shared.vms.process(process).ok_or("the VM has no process yet")?;
    let frozen = process.freeze().await.map_err(|e| e.to_string())?;
    let time = Duration::from_nanos(time.0).min(MAX_FREEZE);
    let number = process.launch().process;
    let timer = tokio::spawn(async move {
        sleep(time).await;
        thaw_with_retries(process).await;
    });
    // Cancel the timer of any earlier freeze, so that it cannot end this freeze early.
    let mut timers = shared.vms.thaws.lock().unwrap_or_else(|e| e.into_inner());
    timers.retain(|_, timer| !timer.is_finished());
    if let Some(earlier) = timers.insert(number, timer.abort_handle()) {
        earlier.abort();
    }
    Ok(frozen)
}

/// Thaws a local guest's file systems. Returns the number of thawed file systems.
pub(crate) async fn thaw(shared: &Shared, process: ProcessId) -> Result<u64, String> {
    let process = shared.vms.process(process).ok_or("the VM has no process yet")?;
    process.thaw().await.map_err(|e| e.to_string())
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

impl NodeBackend {
    pub(super) async fn freeze_or_thaw(
        &self,
        name: &str,
        request: Option<FreezeVm>,
    ) -> Result<Frozen, ApiError> {
        let map = self.newest_map().await;
        let process = self.find_vm(&map, name)?.run.ok_or_else(|| does_not_run(name))?;
        let asked = match request {
            Some(FreezeVm { seconds }) if !(1..=MAX_FREEZE.as_secs()).contains(&seconds) => {
                let what =
                    format!("file systems can be frozen for 1 to {} s, not {seconds}", MAX_FREEZE.as_secs());
                return Err(ApiError::new(ErrorKind::Invalid, what).hint("specify a duration in that range"));
            }
            Some(FreezeVm { seconds }) => NodeRequest::FreezeVm { process: process.process, seconds },
            None => NodeRequest::ThawVm { process: process.process },
        };
        match self.call_node(process.node, &asked).await? {
            NodeAnswer::VmFrozen(Ok(file_systems)) => Ok(Frozen { file_systems }),
            NodeAnswer::VmFrozen(Err(why)) => Err(ApiError::new(ErrorKind::Refused, why)),
            _ => Err(unexpected_result()),
        }
    }
}
