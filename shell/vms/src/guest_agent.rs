//! Freezes a guest's file systems through the QEMU guest agent, so that a copy of its disks is consistent.
//!
//! Each freeze is first recorded with this host's VM agent, which thaws the guest whatever becomes of the caller
//! (docs/design/failover.md#thaws).

use super::LocalVms;
use holdfast_agent::{Freeze as Record, FreezeId, FreezeRefusal};
use holdfast_host::rpc::host_requests;
use holdfast_types::{Duration as Pace, ProcessId, Time};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// Maximum duration of a freeze, because programs in the guest block until the thaw.
pub const MAX_FREEZE: Duration = Duration::from_secs(60);
/// Time after which Windows ends a freeze by itself (`qga/vss-win32/requester.cpp` of QEMU).
pub const MAX_WINDOWS_FREEZE: Duration = Duration::from_secs(10);
const MAX_SNAPSHOT_FREEZE: Pace = Pace::from_secs(2);
/// Time for a guest to flush its file systems, after which a snapshot is taken without a freeze.
const SNAPSHOT_FLUSH_TIMEOUT: Pace = Pace::from_secs(10);
/// Time for a guest to flush its file systems for an operator.
const FLUSH_TIMEOUT: Pace = Pace::from_secs(20);
/// Interval between checks whether the thaw of an earlier freeze has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const NO_PROCESS: &str = "the VM has no process yet";
const TOO_SLOW: &str = "the guest did not freeze its file systems in time";

host_requests! {
    /// Freezes a guest's file systems. The reply is their number, as for `Thaw`.
    Freeze { process: ProcessId, seconds: u64 } -> Result<u64, String>;
    Thaw { process: ProcessId } -> Result<u64, String>;
}

/// Freezes a local guest's file systems for at most `time`. Returns the number of frozen file systems.
pub async fn freeze(vms: &LocalVms, process: ProcessId, time: Pace) -> Result<u64, String> {
    let time = time.min(Pace::from_secs(MAX_FREEZE.as_secs()));
    Ok(Frozen::begin(vms, process, FLUSH_TIMEOUT, time).await?.file_systems)
}

/// Thaws a local guest's file systems. Returns the number of thawed file systems. Fails if a freeze has not held.
pub async fn thaw(vms: &LocalVms, process: ProcessId) -> Result<u64, String> {
    let qemu = vms.process(process).ok_or(NO_PROCESS)?;
    let held = record(vms, process, |freeze, _| freeze.held()).flatten();
    let thawed = qemu.thaw().await;
    if let Some(id) = held {
        record(vms, process, |freeze, now| match thawed {
            Ok(_) => freeze.confirm_thaw(id),
            Err(_) => _ = freeze.release(now, id),
        });
    }
    match thawed.map_err(|e| e.to_string())? {
        Err(why) if held.is_some() => {
            Err(format!("the guest has ended the freeze early, so a copy may be inconsistent: {why}"))
        }
        thawed => Ok(thawed.unwrap_or(0)),
    }
}

/// A freeze that the guest has confirmed. It ends by itself when its time is up.
pub(crate) struct Frozen {
    process: ProcessId,
    id: FreezeId,
    file_systems: u64,
}

impl Frozen {
    /// Tries to freeze a guest. Returns `None` if it runs elsewhere, migrates, has no agent, is slow, or is frozen already.
    pub async fn for_snapshot(vms: &LocalVms, process: ProcessId) -> Option<Self> {
        Self::begin(vms, process, SNAPSHOT_FLUSH_TIMEOUT, MAX_SNAPSHOT_FREEZE).await.ok()
    }

    /// Gives the guest `limit` to freeze, and then keeps it frozen for `time`.
    async fn begin(vms: &LocalVms, process: ProcessId, limit: Pace, time: Pace) -> Result<Self, String> {
        let qemu = vms.process(process).ok_or(NO_PROCESS)?;
        let deadline = Instant::now() + Duration::from_nanos(limit.0);

        // A guest without an agent could never confirm a thaw, so it must not owe one.
        let found = timeout_at(deadline, qemu.find_agent()).await.map_err(|_| "its QEMU does not answer")?;
        found.map_err(|e| e.to_string())?;

        let id = loop {
            match record(vms, process, |freeze, now| freeze.begin(now, limit)).ok_or(NO_PROCESS)? {
                Err(FreezeRefusal::Thawing) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                begun => break begun.map_err(|refusal| refusal.to_string())?,
            }
        };

        let hold = || record(vms, process, |freeze, now| freeze.hold(now, id, time)) == Some(true);
        let error = match timeout_at(deadline, qemu.freeze()).await {
            Ok(Ok(file_systems)) if hold() => return Ok(Self { process, id, file_systems }),
            Ok(Err(error)) => error.to_string(),
            Ok(Ok(_)) | Err(_) => TOO_SLOW.into(),
        };
        record(vms, process, |freeze, now| freeze.release(now, id));
        Err(error)
    }

    /// Makes the thaw due. Returns true if the guest was frozen until now.
    ///
    /// Only the answer to the thaw tells whether Windows has held its writes, so this waits for that.
    pub async fn end(self, vms: &LocalVms) -> bool {
        let is_held = record(vms, self.process, |freeze, _| freeze.held()).flatten() == Some(self.id);
        if is_held && vms.process(self.process).is_some_and(|qemu| qemu.launch().windows) {
            return thaw(vms, self.process).await.is_ok_and(|file_systems| file_systems > 0);
        }
        record(vms, self.process, |freeze, now| freeze.release(now, self.id)) == Some(true)
    }
}

/// Changes the agent's record of a guest, and wakes the agent. Returns `None` if it does not know the process.
fn record<T>(vms: &LocalVms, process: ProcessId, change: impl FnOnce(&mut Record, Time) -> T) -> Option<T> {
    let driver = vms.driver.get()?;
    let result = change(driver.agent().freeze(process)?, driver.now());
    vms.changed.notify_one();
    Some(result)
}
