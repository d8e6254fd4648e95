//! Resolves the host of each file and the meaning of its timestamps: year, zone, kernel uptime and clock
//! offset.
//!
//! Every inference has a human-readable explanation, and assumptions are labelled as such.
//! [`BundleHost::uncertainty`] limits how precisely times from different hosts can be compared.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_evidence::Civil;
use holdfast_evidence::civil::{DAY_SECONDS, MICROS, days_from_civil};
use holdfast_evidence::place::{host_from_path, rotation};
use holdfast_evidence::zone::{Offset, from_name};

use crate::scan::{FileReport, Line, LogTime};

/// A host found in the bundle.
#[derive(Debug, Clone)]
pub struct BundleHost {
    /// Host name, made unique within the bundle.
    pub name: String,
    /// UTC offset of the host's local time.
    pub zone: Offset,
    /// Explanation of how the zone was determined.
    pub zone_evidence: String,
    /// The line from which the zone was determined, if any.
    pub zone_line: Option<Line>,
    /// Explanation of how the year was determined. Empty if the logs include the year.
    pub year_evidence: BTreeSet<String>,
    /// Microseconds by which this host's clock is ahead of the reference host, which `clocks::fit` chooses.
    pub clock_offset: i64,
    /// Uncertainty of `clock_offset`, in microseconds.
    pub uncertainty: i64,
    /// Explanation of how the clock offset was estimated.
    pub clock_evidence: String,
}

/// The mapping from files to hosts and from logged times to UTC instants.
#[derive(Debug, Default)]
pub struct Resolver {
    /// Hosts by name.
    pub hosts: BTreeMap<String, BundleHost>,
    /// Default host of each file, used for lines without a host name.
    pub file_host: Vec<String>,
    /// True for each file that has timestamps.
    is_dated: Vec<bool>,
    /// The year in which each file starts, for timestamps without a year.
    year: Vec<i32>,
    /// Boot times in UTC microseconds, per file and boot index. Used to convert kernel uptimes.
    kernel_base: Vec<BTreeMap<u32, i64>>,
    /// Boot times of each host in UTC microseconds, from lines that have both a time and an uptime.
    boots: BTreeMap<String, BTreeSet<i64>>,
    /// Host names that are used by more than one host.
    pub duplicate_names: Vec<String>,
    /// Map from `(root directory of a host's files, logged host name)` to a unique host name. Only has
    /// entries for `duplicate_names`.
    alias: BTreeMap<(String, String), String>,
}

/// Path of the host's data directory in a `holdfast collect` bundle, regardless of its location on the host.
const HOST_DATA: &str = "var/lib/holdfast/";
const HALF_YEAR: i64 = 182 * DAY_SECONDS * MICROS;
/// Tolerance when a log with uptimes is fitted into a boot.
const BOOT_SLACK: i64 = 3600 * MICROS;
pub(crate) const UNKNOWN_HOST: &str = "unknown-host";

impl Resolver {
    /// Resolves the hosts, years, zones and boot times of all files. `date` is the time of the incident, in
    /// microseconds. It gives the year if no log does.
    pub fn new(files: &[FileReport], date: Option<i64>) -> Resolver {
        let is_dated = files.iter().map(|file| file.span.is_some() || !file.wtmp.is_empty()).collect();
        let mut out = Resolver { is_dated, ..Resolver::default() };
        out.find_hosts(files);
        out.find_zones(files);
        out.find_years(files, date);
        out.find_kernel_bases(files);
        out
    }

    /// Returns the unique name for a host name logged in a file. An empty name yields the file's default
    /// host.
    pub fn host_of(&self, files: &[FileReport], file: usize, named: &str) -> String {
        if named.is_empty() {
            return self.file_host[file].clone();
        }
        self.unique_name(&files[file].root, named).to_owned()
    }

    /// Returns the unique name for a host name logged in the files under `root`.
    pub fn unique_name<'a>(&'a self, root: &str, named: &'a str) -> &'a str {
        self.alias.get(&(root.to_owned(), named.to_owned())).map_or(named, String::as_str)
    }

    /// Converts a logged time to UTC microseconds, corrected by the host's clock offset. Returns `None` if
    /// the time cannot be dated.
    pub fn instant(&self, file: usize, host: &str, at: LogTime) -> Option<i64> {
        let zone = self.hosts.get(host).map_or(Offset::UTC, |h| h.zone);
        let raw = match at {
            _ if !self.is_dated[file] => return None,
            LogTime::Utc(m) => m,
            LogTime::Local(m) => m - zone.micros(),
            LogTime::Yearless(m) => nominal_to_micros(m, self.year[file])? - zone.micros(),
            LogTime::Uptime(m, boot) => self.kernel_base[file].get(&boot)? + m,
            LogTime::None => return None,
        };
        Some(raw - self.hosts.get(host).map_or(0, |h| h.clock_offset))
    }

    /// Returns the time of a host's last boot before `instant`, or of its latest boot if `instant` is `None`. The time is
    /// derived from the kernel's uptime.
    pub fn boot_before(&self, host: &str, instant: Option<i64>) -> Option<i64> {
        self.boots.get(host)?.range(..instant.unwrap_or(i64::MAX)).next_back().copied()
    }

    /// Decides which host each file belongs to, and fills `file_host` and `hosts`. A root is the directory in a bundle
    /// that corresponds to a machine's `/`.
    fn find_hosts(&mut self, files: &[FileReport]) {
        // Find the host name for each root directory. Prefer its `etc/hostname`, then the most frequent host
        // name in its log lines (`votes`), then a guess from its path.
        let mut votes: BTreeMap<&str, BTreeMap<&str, u64>> = BTreeMap::new();
        for file in files {
            for (host, count) in &file.hosts {
                *votes.entry(&file.root).or_default().entry(host).or_default() += count;
            }
        }

        let mut by_name: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        let mut root_name: BTreeMap<&str, String> = BTreeMap::new();
        for file in files {
            let named = votes
                .get(file.root.as_str())
                .and_then(|v| v.iter().max_by_key(|(_, n)| **n))
                .map(|(h, _)| (*h).to_owned());
            let content = file.content.as_deref().filter(|_| file.path.ends_with("etc/hostname"));
            let configured_name = content
                .map(|c| holdfast_evidence::text::printable(c.trim_ascii(), 64))
                .filter(|n| !n.is_empty() && n.len() < 64);

            let name = configured_name
                .or(named)
                .or_else(|| host_from_path(&file.path))
                .unwrap_or_else(|| UNKNOWN_HOST.to_owned());
            let entry = root_name.entry(&file.root).or_insert_with(|| name.clone());
            if content.is_some() {
                *entry = name;
            }
        }

        for (root, name) in &root_name {
            by_name.entry(name.clone()).or_default().insert((*root).to_owned());
        }

        // Several roots may have the same name. If they are one machine, each Holdfast host on it becomes `NAME/hostN`. If
        // they are different machines, each becomes `NAME@ROOT`.
        let mut host_of_data_folder: BTreeMap<&str, String> = BTreeMap::new();
        for (name, roots) in by_name.iter().filter(|(_, roots)| roots.len() > 1) {
            if are_same_host(files, roots) {
                let of = files.iter().filter(|f| roots.contains(&f.root));
                host_of_data_folder
                    .extend(of.filter_map(|f| Some((f.root.as_str(), format!("{name}/host{}", f.host?)))));
            } else if are_distinct_hosts(files, roots) {
                self.duplicate_names.push(name.clone());
                for root in roots {
                    let label = format!("{name}@{}", root.trim_end_matches('/'));
                    self.alias.insert((root.clone(), name.clone()), label);
                }
            }
        }

        // Register each file's host, and every other host that its lines name.
        for file in files {
            let name = &root_name[file.root.as_str()];
            let below = &file.path[file.root.len().min(file.path.len())..];
            let host_id =
                host_of_data_folder.get(file.root.as_str()).filter(|_| below.starts_with(HOST_DATA));
            let unique = host_id
                .or_else(|| self.alias.get(&(file.root.clone(), name.clone())))
                .cloned()
                .unwrap_or_else(|| name.clone());

            self.file_host.push(unique.clone());
            self.hosts.entry(unique).or_insert_with_key(|n| new_host(n));
            for named in file.hosts.keys() {
                let key = (file.root.clone(), named.clone());
                let unique = self.alias.get(&key).cloned().unwrap_or_else(|| named.clone());
                self.hosts.entry(unique).or_insert_with_key(|n| new_host(n));
            }
        }

        // Drop the placeholder for an unknown host if no file needs it.
        let is_named_in_lines =
            files.iter().any(|f| root_name[f.root.as_str()] == UNKNOWN_HOST && !f.hosts.is_empty());
        let owns_a_file = self.file_host.iter().any(|host| host == UNKNOWN_HOST);
        if self.hosts.len() > 1 && !is_named_in_lines && !owns_a_file {
            self.hosts.remove(UNKNOWN_HOST);
        }
    }

    /// Sets each host's time zone and the evidence for it. Log lines that show the zone win over `etc/timezone`. A host
    /// with neither gets the zone of the other hosts, if they all agree.
    fn find_zones(&mut self, files: &[FileReport]) {
        let mut found: BTreeMap<String, (Offset, String, Option<Line>)> = BTreeMap::new();
        for (index, file) in files.iter().enumerate() {
            let host = self.file_host[index].clone();
            if let Some((zone, (count, line))) = file.zone_votes.iter().max_by_key(|(_, (n, _))| *n) {
                let words = format!("{count} lines of {} write it or both times", file.path);
                found.insert(host.clone(), (Offset(*zone), words, Some(line.clone())));
            } else if file.path.ends_with("etc/timezone")
                && let Some(content) = &file.content
            {
                let name = String::from_utf8_lossy(content).trim().to_owned();
                let when = file.mtime.unwrap_or(0);
                if let Some(zone) = from_name(&name, when) {
                    found.entry(host).or_insert((zone, format!("{} says {name}", file.path), None));
                }
            }
        }

        let common: BTreeSet<Offset> = found.values().map(|(z, _, _)| *z).collect();
        for (name, host) in &mut self.hosts {
            if let Some((zone, words, line)) = found.get(name) {
                host.zone = *zone;
                host.zone_evidence = words.clone();
                host.zone_line = line.clone();
            } else if common.len() == 1
                && let Some(zone) = common.first()
            {
                host.zone = *zone;
                host.zone_evidence = "assumed: the same as the other hosts of the bundle".to_owned();
            } else {
                host.zone_evidence = "assumed: nothing in the bundle fixes it".to_owned();
            }
        }
    }

    /// Finds the year of each log whose timestamps omit it, as those of syslog do. It is the latest year that lets the log
    /// end before a limit. The limit comes from the log's next rotation, a log with years, the requested `date` or the
    /// file's modification time, in this order.
    fn find_years(&mut self, files: &[FileReport], date: Option<i64>) {
        self.year = vec![2000; files.len()];

        // Find the latest timestamp that includes a year, per root directory and for the whole bundle. It is
        // used below to date the logs that omit the year.
        let mut explicit: BTreeMap<&str, (i64, &str)> = BTreeMap::new();
        for (index, file) in files.iter().enumerate() {
            let zone = self.hosts.get(&self.file_host[index]).map_or(Offset::UTC, |h| h.zone);
            let last = match file.span {
                Some((_, LogTime::Utc(m))) => m + zone.micros(),
                Some((_, LogTime::Local(m))) => m,
                _ => continue,
            };

            // The key "\0", which no root can have, stands for the whole bundle.
            for key in [file.root.as_str(), "\u{0}"] {
                let entry = explicit.entry(key).or_insert((last, &file.path));
                if last > entry.0 {
                    *entry = (last, &file.path);
                }
            }
        }

        // Group the rotations of each log that lacks years.
        let mut series: BTreeMap<String, Vec<(u64, usize)>> = BTreeMap::new();
        for (index, file) in files.iter().enumerate() {
            if matches!(file.span, Some((LogTime::Yearless(_), _))) {
                let (name, age) = rotation(&file.path);
                series.entry(name).or_default().push((age, index));
            }
        }

        for members in series.values_mut() {
            members.sort();

            // Go from the newest file of a log to the oldest. A file cannot end much later than its successor begins.
            let mut ceiling: Option<i64> = None;
            for (_, index) in members.iter() {
                let file = &files[*index];
                let Some((LogTime::Yearless(first), last)) = file.span else { continue };
                let last = last.micros().max(first);
                let explicit_end = explicit.get(file.root.as_str()).or_else(|| explicit.get("\u{0}"));
                let (limit, words) = match (ceiling, explicit_end, date, file.mtime) {
                    (Some(limit), ..) => (limit, String::new()),
                    (None, Some((end, path)), ..) => {
                        (end + 45 * DAY_SECONDS * MICROS, format!("from {path}, which writes the year"))
                    }
                    (None, None, Some(date), _) => {
                        (date + (last - first).max(HALF_YEAR), "assumed from --at".to_owned())
                    }
                    (None, None, None, Some(mtime)) => (
                        mtime * MICROS + 2 * DAY_SECONDS * MICROS,
                        format!("assumed from the modification time of {}", file.path),
                    ),
                    (None, None, None, None) => (i64::MAX, "assumed: nothing fixes it".to_owned()),
                };

                let year = latest_year(last, limit);
                self.year[*index] = year;
                if !words.is_empty()
                    && let Some(host) = self.hosts.get_mut(&self.file_host[*index])
                {
                    let shown = nominal_to_micros(last, year).map_or(year, |m| Civil::from_micros(m).year);
                    host.year_evidence.insert(format!("{shown} {words}"));
                }

                ceiling = nominal_to_micros(first, year).map(|m| m + 2 * DAY_SECONDS * MICROS);
            }
        }
    }

    /// Dates the logs that have only kernel uptimes, such as the output of dmesg. A base is the wall-clock time at which a
    /// boot began. It is learnt from lines that have both times, or from the name of a crash dump's directory.
    fn find_kernel_bases(&mut self, files: &[FileReport]) {
        let mut bases: BTreeMap<String, BTreeSet<i64>> = BTreeMap::new();
        self.kernel_base = vec![BTreeMap::new(); files.len()];
        for (index, file) in files.iter().enumerate() {
            let host = self.file_host[index].clone();
            for (at, uptime) in &file.uptimes {
                if let Some(wall) = self.instant(index, &host, *at) {
                    bases.entry(host.clone()).or_default().insert(wall - uptime);
                }
            }
        }

        for (index, file) in files.iter().enumerate() {
            let Some((_, LogTime::Uptime(end, last_boot))) = file.span else { continue };
            let host = &self.file_host[index];
            let zone = self.hosts.get(host).map_or(Offset::UTC, |h| h.zone);
            if let Some(crash) = crash_dir_time(&file.path) {
                self.kernel_base[index].insert(last_boot, crash - zone.micros() - end);
            } else if let Some(known) = bases.get(host) {
                // Take the newest boot that began early enough for the log to end by the file's modification time. If
                // there is none, that time is wrong and is ignored.
                let written = file.mtime.map_or(i64::MAX, |mtime| mtime.saturating_mul(MICROS));
                let fits = |base: &&i64| **base + end - BOOT_SLACK <= written;
                let latest_base = known.iter().rfind(fits).copied().unwrap_or(i64::MAX);

                // Pair the log's boots with the known bases, both from the newest backwards.
                for (boot, base) in (0..=last_boot).rev().zip(known.range(..=latest_base).rev()) {
                    self.kernel_base[index].insert(boot, *base);
                }
            }
        }

        self.boots = bases;
    }
}

pub(crate) fn new_host(name: &str) -> BundleHost {
    BundleHost {
        name: name.to_owned(),
        zone: Offset::UTC,
        zone_evidence: String::new(),
        zone_line: None,
        year_evidence: BTreeSet::new(),
        clock_offset: 0,
        uncertainty: 2 * MICROS,
        clock_evidence: "not fitted: no event that two hosts saw".to_owned(),
    }
}

/// Returns true if all directories in `roots` have the same `etc/machine-id`, which means that they come from
/// one host.
fn are_same_host(files: &[FileReport], roots: &BTreeSet<String>) -> bool {
    let id = |root: &String| {
        let file = files.iter().find(|f| f.root == *root && f.path.ends_with("etc/machine-id"))?;
        file.content.as_deref().map(<[u8]>::trim_ascii).filter(|id| !id.is_empty())
    };
    let mut ids = roots.iter().map(id);
    let first = ids.next().flatten();
    first.is_some() && ids.all(|id| id == first)
}

/// Returns true if the directories in `roots`, which share a host name, come from different hosts. This is
/// assumed if two of them have the same log file with overlapping times but different content.
fn are_distinct_hosts(files: &[FileReport], roots: &BTreeSet<String>) -> bool {
    let mut seen: BTreeMap<&str, Vec<&FileReport>> = BTreeMap::new();
    for file in files.iter().filter(|f| roots.contains(&f.root) && f.span.is_some()) {
        seen.entry(&file.path[file.root.len().min(file.path.len())..]).or_default().push(file);
    }
    seen.values().any(|same| {
        same.iter().enumerate().any(|(i, a)| {
            same[i + 1..].iter().any(|b| {
                let (Some((a0, a1)), Some((b0, b1))) = (a.span, b.span) else { return false };
                a.root != b.root && a.fingerprint != b.fingerprint && a0 <= b1 && b0 <= a1
            })
        })
    })
}

/// Converts a time without a year to local microseconds, given the year in which the file starts.
fn nominal_to_micros(nominal: i64, first_year: i32) -> Option<i64> {
    let year_len = 366 * DAY_SECONDS * MICROS;
    let wraps = nominal.div_euclid(year_len) as i32;
    let base =
        Civil::from_micros(nominal.rem_euclid(year_len) + days_from_civil(2000, 1, 1) * DAY_SECONDS * MICROS);
    let civil = Civil { year: first_year + wraps, ..base };
    // 29 February in a non-leap year means that the guessed year is wrong. Use 1 March as the closest date.
    let civil = if civil.is_valid() { civil } else { Civil { month: 3, day: 1, ..civil } };
    civil.is_valid().then(|| civil.to_micros())
}

/// Guesses the year in which a log without years starts. Returns the latest year that puts the log's final
/// timestamp, `last`, at or before `limit`.
fn latest_year(last: i64, limit: i64) -> i32 {
    let top = if limit == i64::MAX { 2000 } else { Civil::from_micros(limit).year.clamp(1971, 9998) };
    for year in (top - 3..=top).rev() {
        if nominal_to_micros(last, year).is_some_and(|m| m <= limit) {
            return year;
        }
    }
    top
}

/// Parses the time in a crash directory name such as `/var/crash/201601071820/` or
/// `127.0.0.1-2016-01-07-18:20:11/`.
fn crash_dir_time(path: &str) -> Option<i64> {
    for part in path.split('/') {
        let digits: String =
            part.strip_prefix("127.0.0.1-").unwrap_or(part).chars().filter(char::is_ascii_digit).collect();
        if !(digits.len() == 12 || digits.len() == 14) || !path.contains("crash") {
            continue;
        }
        let get = |from: usize, to: usize| digits.get(from..to).and_then(|t| t.parse::<u32>().ok());
        let civil = Civil {
            year: get(0, 4)? as i32,
            month: get(4, 6)? as u8,
            day: get(6, 8)? as u8,
            hour: get(8, 10)? as u8,
            minute: get(10, 12)? as u8,
            second: get(12, 14).unwrap_or(0) as u8,
            micro: 0,
        };
        return civil.is_valid().then(|| civil.to_micros());
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_year_is_the_latest_that_is_not_in_the_future() {
        let december = (360 * DAY_SECONDS) * MICROS;
        let limit =
            Civil { year: 2016, month: 1, day: 7, hour: 0, minute: 0, second: 0, micro: 0 }.to_micros();
        assert_eq!(latest_year(december, limit), 2015);
        assert_eq!(latest_year(DAY_SECONDS * MICROS, limit), 2016);
    }

    #[test]
    fn a_crash_folder_names_the_end_of_its_boot() {
        assert!(crash_dir_time("h/var/crash/201601071820/vmcore-dmesg.txt").is_some());
        assert!(crash_dir_time("h/var/crash/127.0.0.1-2016-01-07-18:20:11/vmcore-dmesg.txt").is_some());
        assert!(crash_dir_time("h/var/log/201601071820").is_none());
    }
}
