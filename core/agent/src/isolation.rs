//! Finds the guests that an isolated host must pause before other hosts can restart them.
//!
//! The storage already rejects the I/O of a VM's old process. Without the pause, however, the old and the restarted guest
//! would both be visible on the network. The watchdog would also freeze the old guest when its lease ends, but only QEMU's
//! own pause stops the guest's timers.

use crate::PLAN_INTERVAL;
use alloc::collections::BTreeMap;
use holdfast_types::{Duration, Time, VmId};

/// Time without a heartbeat after which a host counts as unreachable.
pub const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(2);
/// Time before the takeover at which a guest is paused. Shorter outages have no effect.
const PAUSE_AHEAD: Duration = Duration::from_secs(7);

/// The time since which each local VM is at risk of being restarted elsewhere.
#[derive(Debug, Default)]
pub(crate) struct Isolation(BTreeMap<VmId, Time>);

impl Isolation {
    pub fn update(&mut self, now: Time, at_risk: impl Iterator<Item = VmId>) {
        self.0 = at_risk.map(|vm| (vm, self.0.get(&vm).copied().unwrap_or(now))).collect();
    }

    pub fn is_cut_off(&self, now: Time, vm: VmId, takeover_time: Duration) -> bool {
        self.0.get(&vm).is_some_and(|since| now + PAUSE_AHEAD >= *since + takeover_time)
    }
}

const _: () = assert!(
    HEARTBEAT_TIMEOUT.0 + 2 * PLAN_INTERVAL.0 < PAUSE_AHEAD.0,
    "a guest is paused before another host starts it"
);
