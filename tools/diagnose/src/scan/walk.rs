//! Tracks timestamps, hosts, zones, gaps and clock steps while a file is scanned.
//!
//! A year rollover is distinguished from a backward clock step. Nothing here depends on other files.

use std::sync::Arc;

use holdfast_evidence::civil::{DAY_SECONDS, MICROS, days_from_civil};
use holdfast_evidence::format::{Record, parse_inner_time, parse_line, parse_prefixed};
use holdfast_evidence::place::{FileKind, Place};
use holdfast_evidence::stamp::Stamp;
use holdfast_evidence::text::printable;
use holdfast_evidence::zone::{Offset, from_pair};

use super::{ClockStep, Gap, Line, LogTime, MAX_GAPS, MAX_TEXT, MIN_GAP, Scanner};

/// Maximum gap between lines that a logger writes in one burst.
const BURST: i64 = 5 * MICROS;

/// Maximum number of hosts in one file, and the name that all further ones share.
const MAX_HOSTS: usize = 500;
const OTHER_HOSTS: &str = "other-hosts";

/// Number of lines at the start of a file that show how it is dated.
const FIRST_LINES: usize = 40;

/// Returns true if the first line, or most of the first lines, have a time only inside their text.
pub(super) fn has_inner_times(start: &[u8]) -> bool {
    let lines = start.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()).take(FIRST_LINES);
    let is_dated = |line| {
        parse_line(line).or_else(|| parse_prefixed(line)).is_none() && parse_inner_time(line).is_some()
    };
    let dated = Vec::from_iter(lines.map(is_dated));
    dated.first() == Some(&true) || 2 * dated.iter().filter(|it| **it).count() > dated.len()
}

/// Returns the host's time zone if a record shows it: by a local time beside a Unix time, or by a stated offset.
fn zone_of(record: &Record<'_>) -> Option<Offset> {
    let stamp = record.stamp?;
    match (stamp.epoch, stamp.offset) {
        (Some(epoch), None) => from_pair(stamp.civil.to_micros(), epoch),
        // Many programs log in UTC whatever the host's zone is.
        (None, Some(zone)) if zone.0 != 0 || record.program == b"corosync" => Some(zone),
        _ => None,
    }
}

impl Scanner<'_> {
    /// Looks for the time inside a line that fits no format. The dates in configuration and in a command's output say
    /// nothing about the time of their lines.
    pub(super) fn parse_unknown_format<'l>(&self, line: &'l [u8]) -> Option<Record<'l>> {
        if self.report.kind != FileKind::Log || self.is_state_dump {
            return None;
        }
        parse_prefixed(line).or_else(|| self.has_inner_times.then(|| parse_inner_time(line))?)
    }

    /// Updates the current time and host from a record.
    pub(super) fn take_record(&mut self, record: &Record<'_>, line: &[u8], number: u64, offset: u64) {
        let at = match record.stamp {
            Some(stamp) => self.log_time(stamp),
            None => match record.uptime {
                Some(uptime) => self.time_from_uptime(uptime),
                None => LogTime::None,
            },
        };

        // A line that shows its time zone votes for that zone. The first such line is kept as evidence.
        if let Some(zone) = zone_of(record) {
            let place = Place { file: Arc::clone(&self.report.path), line: number, offset };
            let first_vote = || (0, Line { place, at, text: printable(line, MAX_TEXT) });
            let (votes, _) = self.report.zone_votes.entry(zone.0).or_insert_with(first_vote);
            *votes += 1;
        }

        self.report.userspace |= !record.program.is_empty() && record.program != b"kernel";
        if record.program == b"holdfast" && self.report.host.is_none() {
            self.report.host = holdfast_evidence::format::event_host(record.message);
        }

        // Count the line for its host. The storage daemon lich names no host, so its lines reset the current one.
        if !record.host.is_empty() && record.host.len() < 64 {
            if record.host != self.host.as_bytes() {
                self.count_host();
                self.host = printable(record.host, 64);
                if self.report.hosts.len() >= MAX_HOSTS && !self.report.hosts.contains_key(&self.host) {
                    self.host = OTHER_HOSTS.to_owned();
                }
            }
            self.host_lines += 1;
        } else if record.host.is_empty() && record.program == b"lich" {
            self.count_host();
            self.host.clear();
        }

        self.watch_clock(at, record.uptime, line, number, offset);
        self.move_to(at, number, offset);

        self.head.clear();
        if !record.host.is_empty() && record.uptime.is_none() && matches!(at, LogTime::Yearless(_)) {
            // Cache the line's timestamp and host name in `head`, so that a following line with the same
            // prefix needs no parsing. Find the end of the host name by pointer arithmetic, because a text
            // search could match inside the timestamp.
            let end = (record.host.as_ptr_range().end as usize).wrapping_sub(line.as_ptr() as usize);
            if line.get(..end).is_some_and(|l| l.ends_with(record.host)) && line.get(end) == Some(&b' ') {
                self.head.extend_from_slice(&line[..=end]);
            }
        }
    }

    /// Adds `host_lines` to the current host's total in `report.hosts` and resets it.
    pub(super) fn count_host(&mut self) {
        let lines = std::mem::take(&mut self.host_lines);
        if lines > 0 && !self.host.is_empty() {
            *self.report.hosts.entry(self.host.clone()).or_default() += lines;
        }
    }

    pub(super) fn log_time(&mut self, stamp: Stamp) -> LogTime {
        if let Some(epoch) = stamp.epoch {
            return LogTime::Utc(epoch * MICROS + i64::from(stamp.civil.micro));
        }
        if let Some(offset) = stamp.offset {
            return LogTime::Utc(stamp.civil.to_micros() - offset.micros());
        }
        if stamp.has_year() {
            return LogTime::Local(stamp.civil.to_micros());
        }

        // Place a stamp without a year in a leap year, so that 29 February has a position too.
        let days = days_from_civil(2000, stamp.civil.month, stamp.civil.day) - days_from_civil(2000, 1, 1);
        let civil = stamp.civil;
        let of_day = i64::from(civil.hour) * 3600 + i64::from(civil.minute) * 60 + i64::from(civil.second);
        let in_year = (days * DAY_SECONDS + of_day) * MICROS + i64::from(civil.micro);

        const YEAR: i64 = 366 * DAY_SECONDS * MICROS;
        if let Some(last) = self.last_yearless {
            // Count the year changes in `wraps`. A jump from December to January starts a new year. A jump
            // from January to December means that the clock stepped back into the old year.
            if last - in_year > YEAR / 2 {
                self.wraps += 1;
            } else if in_year - last > YEAR / 2 && self.wraps > 0 {
                self.wraps -= 1;
            }
        }
        self.last_yearless = Some(in_year);
        LogTime::Yearless(in_year + self.wraps * YEAR)
    }

    pub(super) fn time_from_uptime(&mut self, uptime: i64) -> LogTime {
        if self.last_uptime.is_some_and(|last| uptime + MICROS < last) {
            self.boot_number += 1;
        }
        self.last_uptime = Some(uptime);
        LogTime::Uptime(uptime, self.boot_number)
    }

    /// Detects clock steps by comparing the wall clock with the kernel uptime, if the line has both.
    ///
    /// The difference of the two, `base`, is the time of the boot. It stays constant unless the clock is set. The function
    /// also keeps pairs of both times in `uptimes`, to date lines that have only an uptime.
    pub(super) fn watch_clock(
        &mut self,
        at: LogTime,
        uptime: Option<i64>,
        line: &[u8],
        number: u64,
        offset: u64,
    ) {
        const MAX_STEPS: usize = 64;
        let (Some(uptime), LogTime::Yearless(_) | LogTime::Local(_) | LogTime::Utc(_)) = (uptime, at) else {
            return;
        };
        let base = at.micros() - uptime;

        // Detect a backlog: the uptime advances a lot (`counted`) while the wall clock barely does
        // (`passed`). A syslog daemon that starts late causes this, and it must not be reported as a clock
        // step. The first line after the backlog (`waited`) is exempt too, because the logging delay drops
        // once more there.
        let waited = self.backlog;
        let (passed, counted) =
            self.last_both.map_or((-1, 0), |(wall, up)| (at.micros() - wall, uptime - up));
        self.backlog = (0..BURST).contains(&passed) && (waited || counted > 30 * MICROS);
        self.last_both = Some((at.micros(), uptime));

        // Report a step if the base moved by over 30 s within one boot, unless a backlog explains it.
        if let Some((last_base, last_uptime)) = self.clock_base {
            let moved = base - last_base;
            let same_boot = uptime >= last_uptime && uptime > 60 * MICROS;
            let late = moved < 0 && passed >= 0 && (waited || self.backlog);
            if same_boot && !late && moved.abs() > 30 * MICROS && self.report.steps.len() < MAX_STEPS {
                let place = Place { file: Arc::clone(&self.report.path), line: number, offset };
                let line = Line { place, at, text: printable(line, MAX_TEXT) };
                self.report.steps.push(ClockStep { seconds: moved as f64 / MICROS as f64, line });
            }
        }

        let base_of = |(wall, up): &(LogTime, i64)| wall.micros() - up;
        let mut known = self.clock_base.map(|(base, _)| base);
        if waited || self.backlog {
            // Drop the earlier entries of this boot that were logged with more delay than this line. The line
            // with the least delay gives the best estimate of the boot time.
            while self.report.uptimes.pop_if(|pair| pair.1 <= uptime && base_of(pair) > base).is_some() {}
            known = self.report.uptimes.last().map(base_of);
        }
        if self.report.uptimes.len() < 256 && known.is_none_or(|b| (b - base).abs() > 5 * MICROS) {
            self.report.uptimes.push((at, uptime));
        }

        // Update `clock_base`, the reference for detecting clock steps. Skip the first minute of uptime,
        // whose messages are logged late. The exception is a drop in uptime, which means a new boot.
        if uptime > 60 * MICROS || self.clock_base.is_some_and(|(_, u)| uptime < u) {
            self.clock_base = Some((base, uptime));
        }
    }

    pub(super) fn move_to(&mut self, at: LogTime, number: u64, offset: u64) {
        if at == LogTime::None {
            return;
        }
        let before = self.now;
        if before != LogTime::None && std::mem::discriminant(&before) == std::mem::discriminant(&at) {
            let silence = at.micros() - before.micros();
            if silence <= -MIN_GAP && !matches!(at, LogTime::Uptime(..)) {
                self.went_back = self.went_back.map_or(Some((1, number)), |(n, first)| Some((n + 1, first)));
            }
            if silence >= MIN_GAP {
                self.report.gaps.push(Gap { from: before, to: at, line: number, offset });
                if self.report.gaps.len() > 2 * MAX_GAPS {
                    self.trim_gaps();
                }
            }
        }
        self.now = at;
        self.report.span = match self.report.span {
            None => Some((at, at)),
            Some((first, _)) => Some((first, at)),
        };
    }

    pub(super) fn trim_gaps(&mut self) {
        self.report.gaps.sort_by_key(|g| std::cmp::Reverse(g.to.micros() - g.from.micros()));
        self.report.gaps.truncate(MAX_GAPS);
    }
}
