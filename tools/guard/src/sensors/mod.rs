//! The kernel's reports about files, processes and network interfaces (docs/design/guard.md#authors). No sensor can delay
//! the process that it observes.

pub mod files;
pub mod links;
pub mod processes;
pub mod sys;
pub mod writers;

use holdfast_types::Time;
use rustix::time::{ClockId, clock_gettime};

/// Returns the time by the clock of the perf records.
pub fn clock() -> Time {
    let now = clock_gettime(ClockId::Monotonic);
    Time(now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64)
}

/// Returns the `N` bytes at an offset, for a field in the host's byte order.
fn field<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

/// Returns the text before the first NUL.
fn until_nul(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| *byte == 0).next().unwrap_or_default()
}
