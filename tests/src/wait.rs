//! Polls for a condition with a timeout, so that tests need no fixed sleeps.
//!
//! A test is repeated only if the message of its first panic contains [`TIMEOUT_MARK`] (`tests/attempt.sh`). The
//! harness also puts the mark into the errors of its clients and commands, so `expect` passes it on.

use std::fmt::Display;
use std::time::{Duration, Instant};

/// Initial polling interval. The interval grows gradually, because most polls spawn a process.
const FIRST_POLL: Duration = Duration::from_millis(50);
const LAST_POLL: Duration = Duration::from_millis(500);
/// Timeout for conditions that normally hold within seconds. The value is generous, so that a busy host does
/// not fail tests.
pub const LIMIT: Duration = Duration::from_secs(180);
/// The text that marks a failure as a timeout, which a busy host can cause.
pub const TIMEOUT_MARK: &str = "[timeout]";

/// Fails the test as a timeout, which permits a retry.
#[track_caller]
pub fn timed_out(what: impl Display) -> ! {
    panic!("{TIMEOUT_MARK} {what}");
}

/// Asserts a condition that holds only if nothing ran late, such as that no daemon missed its heartbeats. A
/// failure counts as a timeout. Never use this to check data, quorums or fences.
#[track_caller]
pub fn assert_in_time(holds: bool, what: impl Display) {
    if !holds {
        timed_out(what);
    }
}

/// Polls the closure until it returns `Some`. Returns `None` on timeout.
fn poll<T>(limit: Duration, mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let start = Instant::now();
    let mut pause = FIRST_POLL;
    loop {
        if let Some(found) = look() {
            return Some(found);
        }
        if start.elapsed() >= limit {
            return None;
        }
        std::thread::sleep(pause);
        pause = (pause * 5 / 4).min(LAST_POLL);
    }
}

/// Polls the closure until it returns a value. On timeout, panics with the description `what`.
#[track_caller]
pub fn wait_for<T>(what: &str, limit: Duration, look: impl FnMut() -> Option<T>) -> T {
    let Some(found) = poll(limit, look) else { timed_out(format!("waited {limit:?} in vain for: {what}")) };
    found
}

/// Returns whether the condition becomes true within `limit`. Use this when the test can retry after a
/// timeout.
pub fn holds_within(limit: Duration, mut look: impl FnMut() -> bool) -> bool {
    poll(limit, || look().then_some(())).is_some()
}

/// Polls until the condition is true. On timeout, panics with the description `what`.
#[track_caller]
pub fn until(what: &str, limit: Duration, mut look: impl FnMut() -> bool) {
    wait_for(what, limit, || look().then_some(()));
}
