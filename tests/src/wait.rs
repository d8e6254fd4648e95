//! Waiting for an observed state with a deadline; never for a length of time.

use std::time::{Duration, Instant};

/// A state is looked at so soon again at first, and later by and by less often: most looks start a program.
const FIRST_POLL: Duration = Duration::from_millis(50);
const LAST_POLL: Duration = Duration::from_millis(500);
/// A deadline for what comes within seconds. It is for what never comes: a busy machine may take long, and fails nothing.
pub const LIMIT: Duration = Duration::from_secs(180);

/// Looks until `look` finds something, or `limit` has passed.
fn poll<T>(limit: Duration, mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let (start, mut pause) = (Instant::now(), FIRST_POLL);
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

/// Looks until `look` finds something, and returns it. Panics with `what` when `limit` has passed.
pub fn wait_for<T>(what: &str, limit: Duration, look: impl FnMut() -> Option<T>) -> T {
    poll(limit, look).unwrap_or_else(|| panic!("waited {limit:?} in vain for: {what}"))
}

/// Whether `look` says so before `limit` has passed: for what may have missed its chance and can be tried again.
pub fn holds_within(limit: Duration, mut look: impl FnMut() -> bool) -> bool {
    poll(limit, || look().then_some(())).is_some()
}

/// Looks until `look` says so. Panics with `what` when `limit` has passed.
pub fn until(what: &str, limit: Duration, mut look: impl FnMut() -> bool) {
    wait_for(what, limit, || look().then_some(()));
}
