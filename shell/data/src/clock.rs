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
pub(crate) struct Timer {
    sleep: Pin<Box<Sleep>>,
    deadline: Time,
}

impl Timer {
    pub(crate) fn new() -> Self {
        Self { sleep: Box::pin(tokio::time::sleep_until(Instant::now())), deadline: Time(0) }
    }

    /// Waits until `deadline`, or until the deadline of a previous call if that is earlier. `None` waits for ever.
    pub(crate) async fn until(&mut self, deadline: Option<Time>) {
        let Some(deadline) = deadline else { return std::future::pending().await };
        if self.sleep.is_elapsed() || deadline < self.deadline {
            self.deadline = deadline;
            let wait = std::time::Duration::from_nanos(deadline.0.saturating_sub(boot_time().0));
            self.sleep.as_mut().reset(Instant::now() + wait);
        }
        self.sleep.as_mut().await
    }
}
