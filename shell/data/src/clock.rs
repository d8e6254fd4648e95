//! The engine's clock. Leases require CLOCK_BOOTTIME, which keeps running while the host is suspended
//! (replication.md H10).

use holdfast_types::Time;
use rustix::time::{ClockId, clock_gettime};

/// Returns the current value of CLOCK_BOOTTIME.
pub fn boot_time() -> Time {
    let now = clock_gettime(ClockId::Boottime);
    // `unsigned_abs` only converts the type, because the boot clock is never negative.
    Time(now.tv_sec.unsigned_abs() * 1_000_000_000 + now.tv_nsec.unsigned_abs())
}
