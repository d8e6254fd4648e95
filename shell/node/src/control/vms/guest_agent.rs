//! The file systems of guests stand still for a moment, so that a copy of their disks is whole. However that ends, they go on: after the time
//! that was said, with the next daemon, and before a machine moves.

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

/// The longest that file systems stand still: whatever runs in the guest waits for them.
const MAX_FREEZE: Duration = Duration::from_secs(60);
/// An agent that gives no answer is asked again after so long, and so often: it may be gone for good.
const THAW_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_THAW_ATTEMPTS: usize = 60;

/// Has the file systems of a guest of this host stand still for so long at most. How many, or why none.
pub(crate) async fn freeze(shared: &Shared, process: ProcessId, time: Pace) -> Result<u64, String> {
    let process = shared.vms.process(process).ok_or("the machine has no process yet")?;
    let frozen = process.freeze().await.map_err(|e| e.to_string())?;
    let time = Duration::from_nanos(time.0).min(MAX_FREEZE);
    let number = process.launch().process;
    let timer = tokio::spawn(async move {
        sleep(time).await;
        thaw_with_retries(process).await;
    });
    // The time that was said last counts.
    let mut timers = shared.vms.thaws.lock().unwrap_or_else(|e| e.into_inner());
    timers.retain(|_, timer| !timer.is_finished());
    if let Some(earlier) = timers.insert(number, timer.abort_handle()) {
        earlier.abort();
    }
    Ok(frozen)
}

/// Lets them go on. How many stood still, or why that is not known.
pub(crate) async fn thaw(shared: &Shared, process: ProcessId) -> Result<u64, String> {
    let process = shared.vms.process(process).ok_or("the machine has no process yet")?;
    process.thaw().await.map_err(|e| e.to_string())
}

/// Lets the file systems of a guest go on, however often its agent has to be asked. One without an agent never stood still.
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
                tracing::warn!(vm, %error, "the file systems of a guest may stand still");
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
                    format!("file systems stand still for 1 to {} s, not {seconds}", MAX_FREEZE.as_secs());
                return Err(ApiError::new(ErrorKind::Invalid, what).hint("choose another time"));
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
