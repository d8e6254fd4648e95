//! Divides time into intervals, days, weeks, months and years of a time zone.
//!
//! The map holds the zone's offsets, so that all hosts decide alike, whichever zone database they have.

use crate::UnixSeconds;
use alloc::{string::String, vec::Vec};
use serde::{Deserialize, Serialize};

pub(super) const DAY_SECONDS: u64 = 24 * 3600;

/// A time zone. The default is UTC.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Zone {
    /// The name in the IANA database. `None` for UTC.
    pub name: Option<String>,
    /// Seconds east of UTC, before the first change.
    pub offset: i32,
    /// The times when the offset changes, in ascending order, each with the new offset.
    pub changes: Vec<(UnixSeconds, i32)>,
}

impl Zone {
    fn changes_until(&self, date: UnixSeconds) -> usize {
        self.changes.partition_point(|(at, _)| *at <= date)
    }

    fn offset_after(&self, changes: usize) -> i64 {
        self.changes[..changes].last().map_or(self.offset, |(_, offset)| *offset).into()
    }

    /// Returns the local time. It stands still while an hour is repeated, so that no period begins twice.
    pub(super) fn local(&self, date: UnixSeconds) -> u64 {
        let count = self.changes_until(date);
        let last = self.changes[..count].last();
        let reached = last.map_or(0, |(at, _)| at.0.saturating_add_signed(self.offset_after(count - 1) - 1));
        date.0.saturating_add_signed(self.offset_after(count)).max(reached)
    }

    /// Returns the seconds from `date` until the local time reaches or skips `local`.
    pub(super) fn seconds_until(&self, date: UnixSeconds, local: u64) -> u64 {
        let mut count = self.changes_until(date);
        let mut start = date.0;
        loop {
            let reached = local.saturating_add_signed(-self.offset_after(count)).max(start);
            match self.changes.get(count) {
                Some((at, _)) if at.0 <= reached => (count, start) = (count + 1, at.0),
                _ => return reached.saturating_sub(date.0),
            }
        }
    }
}

/// Returns the number of months from January of the year 0 to a local time. The source is Howard Hinnant's
/// `civil_from_days`, whose eras have 400 years and whose years begin in March.
pub(super) fn month_number(local: u64) -> u64 {
    let days = local / DAY_SECONDS + 719_468;
    let era = days / 146_097;
    let day = days % 146_097;
    let year = (day - day / 1460 + day / 36_524 - day / 146_096) / 365;
    let day_of_year = day - (365 * year + year / 4 - year / 100);
    (era * 400 + year) * 12 + (5 * day_of_year + 2) / 153 + 2
}
