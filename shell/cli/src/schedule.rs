//! The options and the text form of a schedule of snapshots or backups.

use crate::value;
use clap::Args;
use holdfast_api::snapshots::Schedule;

/// The time of day and the retention of a schedule.
#[derive(Args, Clone)]
pub struct Rules {
    /// Time of day of one of the runs [default: 00:00]
    #[arg(long, value_name = "HH:MM", value_parser = time_of_day)]
    at: Option<u64>,
    /// Time zone of --at and of the retention, such as Europe/Berlin [default: UTC]
    #[arg(long)]
    zone: Option<String>,
    /// Keep this many of the latest results
    #[arg(long, value_name = "N")]
    keep: Option<u16>,
    /// Keep the last result of this many days
    #[arg(long, value_name = "N")]
    keep_daily: Option<u16>,
    /// Keep the last result of this many weeks
    #[arg(long, value_name = "N")]
    keep_weekly: Option<u16>,
    /// Keep the last result of this many months
    #[arg(long, value_name = "N")]
    keep_monthly: Option<u16>,
    /// Keep the last result of this many years
    #[arg(long, value_name = "N")]
    keep_yearly: Option<u16>,
}

/// Parses `HH:MM` into seconds since midnight.
fn time_of_day(text: &str) -> Result<u64, String> {
    let parts = text
        .split_once(':')
        .and_then(|(hour, minute)| hour.parse::<u64>().ok().zip(minute.parse::<u64>().ok()));
    let (hour, minute) = parts.filter(|(h, m)| *h < 24 && *m < 60).ok_or("use a time like 02:30")?;
    Ok(hour * 3600 + minute * 60)
}

impl Rules {
    /// Returns `old` with the options that were given.
    pub fn applied_to(&self, old: Schedule) -> Schedule {
        Schedule {
            every_seconds: old.every_seconds,
            offset_seconds: self.at.unwrap_or(old.offset_seconds),
            keep: self.keep.unwrap_or(old.keep),
            keep_daily: self.keep_daily.unwrap_or(old.keep_daily),
            keep_weekly: self.keep_weekly.unwrap_or(old.keep_weekly),
            keep_monthly: self.keep_monthly.unwrap_or(old.keep_monthly),
            keep_yearly: self.keep_yearly.unwrap_or(old.keep_yearly),
            zone: self.zone.clone().or(old.zone),
        }
    }
}

/// Describes a schedule, such as `every 1d at 02:00 UTC, keeping 7 daily`.
pub fn text(schedule: Schedule) -> String {
    let Schedule {
        every_seconds: every,
        offset_seconds: offset,
        keep,
        keep_daily,
        keep_weekly,
        keep_monthly,
        keep_yearly,
        zone,
    } = schedule;

    let zone = zone.as_deref().unwrap_or("UTC");
    let interval = value::duration_text(every);
    let at = (offset > 0 || interval.ends_with('d'))
        .then(|| format!(" at {:02}:{:02} {zone}", offset / 3600, offset / 60 % 60));

    let rules = [
        (keep, "latest"),
        (keep_daily, "daily"),
        (keep_weekly, "weekly"),
        (keep_monthly, "monthly"),
        (keep_yearly, "yearly"),
    ]
    .into_iter();
    let rules: Vec<String> =
        rules.filter(|(count, _)| *count > 0).map(|(count, rule)| format!("{count} {rule}")).collect();

    format!("every {interval}{}, keeping {}", at.unwrap_or_default(), rules.join(" and "))
}
