//! The options and the text form of a schedule of snapshots or backups.

use crate::value;
use clap::{ArgGroup, Args};
use holdfast_api::snapshots::Schedule;
use std::time::Duration;

/// Options that set or remove a schedule.
#[derive(Args)]
#[command(group = ArgGroup::new("action").required(true), group = ArgGroup::new("retention").multiple(true))]
pub struct ScheduleOptions {
    /// Interval, such as 4h or 1d; the first run is at once
    #[arg(long, group = "action", requires = "retention", value_name = "TIME", value_parser = value::duration)]
    every: Option<Duration>,
    /// Time of day of one of the runs, in UTC [default: 00:00]
    #[arg(long, conflicts_with = "off", value_name = "HH:MM", value_parser = time_of_day)]
    at: Option<u64>,
    /// Keep this many of the latest results
    #[arg(long, group = "retention", value_name = "N")]
    keep: Option<u16>,
    /// Keep the last result of this many days
    #[arg(long, group = "retention", value_name = "N")]
    keep_daily: Option<u16>,
    /// Keep the last result of this many weeks
    #[arg(long, group = "retention", value_name = "N")]
    keep_weekly: Option<u16>,
    /// Remove the schedule; its results stay
    #[arg(long, group = "action", conflicts_with = "retention")]
    off: bool,
}

/// Parses `HH:MM` into seconds since midnight.
fn time_of_day(text: &str) -> Result<u64, String> {
    let parts = text
        .split_once(':')
        .and_then(|(hour, minute)| hour.parse::<u64>().ok().zip(minute.parse::<u64>().ok()));
    let (hour, minute) = parts.filter(|(h, m)| *h < 24 && *m < 60).ok_or("use a time like 02:30, in UTC")?;
    Ok(hour * 3600 + minute * 60)
}

impl ScheduleOptions {
    /// Returns `None` for `--off`.
    pub fn schedule(&self) -> Option<Schedule> {
        Some(Schedule {
            every_seconds: self.every?.as_secs(),
            offset_seconds: self.at.unwrap_or(0),
            keep: self.keep.unwrap_or(0),
            keep_daily: self.keep_daily.unwrap_or(0),
            keep_weekly: self.keep_weekly.unwrap_or(0),
        })
    }
}

/// Describes a schedule, such as `every 1d at 02:00 UTC, keeping 7 daily`.
pub fn text(schedule: Schedule) -> String {
    let Schedule { every_seconds: every, offset_seconds: offset, keep, keep_daily, keep_weekly } = schedule;
    let interval = value::duration_text(every);
    let at = (offset > 0 || interval.ends_with('d'))
        .then(|| format!(" at {:02}:{:02} UTC", offset / 3600, offset / 60 % 60));
    let rules = [(keep, "latest"), (keep_daily, "daily"), (keep_weekly, "weekly")].into_iter();
    let rules: Vec<String> =
        rules.filter(|(count, _)| *count > 0).map(|(count, rule)| format!("{count} {rule}")).collect();
    format!("every {interval}{}, keeping {}", at.unwrap_or_default(), rules.join(" and "))
}

/// Confirms that the schedule of `what` was set or removed.
pub fn outcome(what: &str, schedule: Option<Schedule>) -> String {
    match schedule {
        Some(schedule) => format!("{what} are scheduled {}.", text(schedule)),
        None => format!("{what} are no longer scheduled. Existing ones stay."),
    }
}
