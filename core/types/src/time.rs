//! Time values, in nanoseconds of CLOCK_BOOTTIME, which keeps running while the host is suspended. The core
//! never reads the clock; it receives the current time with each input.

use core::ops::{Add, AddAssign, Sub};
use serde::{Deserialize, Serialize};

/// An instant on this host's boot clock, in nanoseconds. Never compared between hosts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Time(pub u64);

/// A length of time, in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Duration(pub u64);

/// Returns the earliest of some deadlines, or `None` if none of them will ever be due.
#[inline]
pub fn earliest<const N: usize>(times: [Option<Time>; N]) -> Option<Time> {
    let first = times.iter().fold(Time::NEVER.0, |first, at| first.min(at.unwrap_or(Time::NEVER).0));
    (first != Time::NEVER.0).then_some(Time(first))
}

impl Time {
    /// A deadline that never expires.
    pub const NEVER: Time = Time(u64::MAX);
    /// Returns the time elapsed since `earlier`, saturating at zero.
    pub const fn since(self, earlier: Time) -> Duration {
        Duration(self.0.saturating_sub(earlier.0))
    }
}

impl Duration {
    pub const ZERO: Duration = Duration(0);
    pub const fn from_secs(n: u64) -> Self {
        Self(n * 1_000_000_000)
    }
    pub const fn from_millis(n: u64) -> Self {
        Self(n * 1_000_000)
    }
    pub const fn from_micros(n: u64) -> Self {
        Self(n * 1_000)
    }
    /// Returns whole milliseconds, rounded down.
    pub const fn as_millis(self) -> u64 {
        self.0 / 1_000_000
    }
    /// Returns whole microseconds, rounded down.
    pub const fn as_micros(self) -> u64 {
        self.0 / 1_000
    }
    pub fn as_secs_f64(self) -> f64 {
        self.0 as f64 / 1e9
    }
}

impl Add<Duration> for Time {
    type Output = Time;
    fn add(self, d: Duration) -> Time {
        Time(self.0.saturating_add(d.0))
    }
}
impl AddAssign<Duration> for Time {
    fn add_assign(&mut self, d: Duration) {
        *self = *self + d;
    }
}
impl Add for Duration {
    type Output = Duration;
    fn add(self, d: Duration) -> Duration {
        Duration(self.0.saturating_add(d.0))
    }
}
impl Sub for Duration {
    type Output = Duration;
    fn sub(self, d: Duration) -> Duration {
        Duration(self.0.saturating_sub(d.0))
    }
}
/// Seconds since 1970, by the clock of the host that proposed the control plane command. That clock may
/// be wrong, so a date alone never orders or deletes data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UnixSeconds(pub u64);

impl UnixSeconds {
    pub const fn as_millis(self) -> u64 {
        self.0 * 1000
    }
}

/// Seconds that the control plane's leaders have counted with their monotonic clocks. No wall clock affects it.
/// It stands still while the cluster is off, and while nothing depends on it (docs/design/snapshots.md#clocks).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Uptime(pub u64);

impl Uptime {
    /// Returns the seconds since `earlier`, or zero if that is later.
    pub const fn since(self, earlier: Uptime) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}
