//! Converts schedules of snapshots and backups between the API and the map.

use crate::unix_seconds;
use holdfast_api::snapshots::SubjectType;
use holdfast_api::{ApiError, ErrorKind, snapshots as api};
use holdfast_cluster::{Moment, Retention, Schedule, Subject, UnixSeconds, Zone};
use holdfast_types::Growing;
use jiff::{Timestamp, tz::TimeZone};

/// The start of 2025, from which the map holds a zone's changes.
const ZONE_START: Timestamp = Timestamp::constant(1_735_689_600, 0);
/// Number of changes that the map holds. Daylight saving time takes two a year.
const ZONE_CHANGES: usize = 100;

pub fn api_schedule(schedule: &Schedule) -> api::Schedule {
    let Schedule { every_seconds, offset_seconds, retention, ref zone, since: _, last_run: _ } = *schedule;
    api::Schedule {
        every_seconds,
        offset_seconds,
        keep: retention.last,
        keep_daily: retention.daily,
        keep_weekly: retention.weekly,
        keep_monthly: retention.monthly,
        keep_yearly: retention.yearly,
        zone: zone.name.clone(),
    }
}

pub fn cluster_schedule(given: api::Schedule) -> Result<Growing<Schedule>, ApiError> {
    let api::Schedule { every_seconds, offset_seconds, .. } = given;
    let retention = Retention {
        last: given.keep,
        daily: given.keep_daily,
        weekly: given.keep_weekly,
        monthly: given.keep_monthly,
        yearly: given.keep_yearly,
    };
    let zone = given.zone.as_deref().map(find_zone).transpose()?.unwrap_or_default();
    // The control plane adds its uptime.
    let since = Moment { date: unix_seconds(), ..Moment::default() };
    Ok(Schedule { every_seconds, offset_seconds, retention, since, last_run: None, zone }.into())
}

fn find_zone(name: &str) -> Result<Zone, ApiError> {
    let zone = TimeZone::get(name).map_err(|_| {
        ApiError::new(ErrorKind::Invalid, format!("the time zone {name:?} is unknown"))
            .hint("use a name like Europe/Berlin; `timedatectl list-timezones` lists them")
    })?;
    let changes = zone.following(ZONE_START).take(ZONE_CHANGES);
    let changes =
        changes.map(|it| (UnixSeconds(it.timestamp().as_second().unsigned_abs()), it.offset().seconds()));
    Ok(Zone {
        name: zone.iana_name().map(String::from),
        offset: zone.to_offset(ZONE_START).seconds(),
        changes: changes.collect(),
    })
}

pub fn subject_type(subject: Subject) -> SubjectType {
    match subject {
        Subject::Volume(_) => SubjectType::Volume,
        Subject::Vm(_) => SubjectType::Vm,
        Subject::Image(_) => SubjectType::Image,
    }
}
