//! The engine's clock. Leases require CLOCK_BOOTTIME, which keeps running while the host is suspended
//! (replication.md H10).

use holdfast_types::Time;
use rustix::time::{ClockId, clock_gettime};
use std::pin::Pin;
use tokio::time::{Instant, Sleep};

/// Returns the current value of CLOCK_BOOTTIME.
pub fn boot_time() -> Time {
    let now = clock_gettime(ClockId::Boottime);
    // `unsigned_abs` only converts the type, because the boot clock is never negative.
    Time(now.tv_sec.unsigned_abs() * 1_000_000_000 + now.tv_nsec.unsigned_abs())
}

/// The main loop's timer. It stays set between sleeps, because each new timer would wake the runtime.
pub(crate) struct Timer(Pin<Box<Sleep>>);

impl Timer {
    pub(crate) fn new() -> Self {
        Self(Box::pin(tokio::time::sleep_until(Instant::now())))
    }

    /// Waits for `wait`, or until the deadline of a former call if that is earlier. `None` waits for ever.
    pub(crate) async fn at_most(&mut self, wait: Option<std::time::Duration>) {
        let Some(wait) = wait else { return std::future::pending().await };
        let deadline = Instant::now() + wait;
        if self.0.is_elapsed() || deadline < self.0.deadline() {
            self.0.as_mut().reset(deadline);
        }
        self.0.as_mut().await
    }
}
