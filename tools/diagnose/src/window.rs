//! The window of an analysis: the time, the range of times and the host that the user requested.

use holdfast_evidence::Civil;
use holdfast_evidence::civil::{DAY_SECONDS, MICROS};
use holdfast_evidence::stamp;
use holdfast_evidence::zone::Offset;

use crate::analyse::{AnalyseError, Options};
use crate::facts::Fact;
use crate::resolve::Resolver;
use crate::scan::FileReport;
use crate::selection::{AFTER, BEFORE};
use crate::words::Localised;

/// The logs of a host that died may end this long before the time of day at which somebody noticed it.
const NOTICED_AFTER: i64 = 3600 * MICROS;

/// A time given by the user, with or without a zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeArg {
    /// A time with a zone, in UTC microseconds.
    Utc(i64),
    /// A local time without a zone, in microseconds. It is interpreted in the zone of [`Window::zone_host`].
    Local(i64),
    /// A local time of day, in microseconds after midnight. It stands for the last such time in the logs.
    OfDay(i64),
}

impl TimeArg {
    /// Parses `2016-01-07T18:14:49+08:00`, with or without zone, seconds and time, or `18:14`.
    pub fn parse(text: &str) -> Option<TimeArg> {
        let is_of_day = text.find(':').is_some_and(|at| at <= 2);
        let mut full = if is_of_day { format!("1970-01-01T{text:0>5}") } else { text.to_owned() };
        if full.len() == 10 {
            full += "T00:00";
        }
        if full.is_char_boundary(16) && !full[16..].starts_with(':') {
            full.insert_str(16, ":00");
        }
        let (stamp, _) = stamp::iso(full.as_bytes()).filter(|(_, length)| *length == full.len())?;
        match (stamp.civil.to_micros(), stamp.offset) {
            (micros, None) => Some(if is_of_day { TimeArg::OfDay(micros) } else { TimeArg::Local(micros) }),
            (micros, Some(offset)) => (!is_of_day).then(|| TimeArg::Utc(micros - offset.micros())),
        }
    }

    /// Returns the time to within a day, if it has a date.
    pub fn date(self) -> Option<i64> {
        match self {
            TimeArg::Utc(micros) | TimeArg::Local(micros) => Some(micros),
            TimeArg::OfDay(_) => None,
        }
    }
}

/// The requested host and time range, resolved to UTC.
pub struct Window {
    /// The time of the incident, in UTC microseconds.
    pub at: Option<i64>,
    /// Start of the range (inclusive), in UTC microseconds.
    pub since: Option<i64>,
    /// End of the range (exclusive), in UTC microseconds.
    pub until: Option<i64>,
    /// The host whose zone the report uses.
    pub zone_host: String,
    host: Option<String>,
    /// First and last instant in the logs of the selected host, or of all hosts if none is selected.
    logs: Option<(i64, i64)>,
}

impl Window {
    /// Builds the window from `options`, converting local times to UTC. Fails if the requested host is not in
    /// the bundle.
    pub fn new(
        options: &Options,
        files: &[FileReport],
        settled: &Resolver,
        facts: &[Fact],
    ) -> Result<Window, AnalyseError> {
        let host = options.host.clone();
        if let Some(name) = &host
            && !(settled.hosts.contains_key(name) && host_has_evidence(files, settled, facts, name))
        {
            let names = settled.hosts.keys().filter(|h| host_has_evidence(files, settled, facts, h));
            let names: Vec<&str> = names.map(String::as_str).collect();
            let hosts = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            return Err(AnalyseError::NoSuchHost { name: name.clone(), hosts });
        }

        // Local times in the options are in the zone of the requested host, or else of the first file's host.
        let zone_of = host.clone().or_else(|| settled.file_host.first().cloned()).unwrap_or_default();
        let zone = settled.hosts.get(&zone_of).map_or(Offset::UTC, |h| h.zone);

        // Find the first and the last time in the logs, of the requested host if there is one.
        let mut logs: Option<(i64, i64)> = None;
        for (index, file) in files.iter().enumerate() {
            let owner = &settled.file_host[index];
            let named = |h: &String| file.hosts.keys().any(|n| settled.unique_name(&file.root, n) == h);
            let is_wanted = host.as_ref().is_none_or(|h| h == owner || named(h));
            if !is_wanted {
                continue;
            }

            let Some((first, last)) = file.span else { continue };
            for at in [first, last] {
                if let Some(at) = settled.instant(index, owner, at) {
                    let (a, b) = logs.unwrap_or((at, at));
                    logs = Some((a.min(at), b.max(at)));
                }
            }
        }

        let instant = |when: Option<TimeArg>| match when? {
            TimeArg::Utc(micros) => Some(micros),
            TimeArg::Local(micros) => Some(micros - zone.micros()),
            TimeArg::OfDay(micros) => {
                // A time of day means its last occurrence until shortly after the end of the logs.
                let (_, end_of_logs) = logs?;
                let latest = end_of_logs + NOTICED_AFTER;
                let since_last_occurrence =
                    (latest + zone.micros() - micros).rem_euclid(DAY_SECONDS * MICROS);
                Some(latest - since_last_occurrence)
            }
        };

        Ok(Window {
            at: instant(options.at),
            since: instant(options.since),
            until: instant(options.until),
            zone_host: zone_of,
            host,
            logs,
        })
    }

    /// Returns true if a period overlaps the time that the operator asks about, with `--at` or else with `--since`.
    pub fn is_asked(&self, start: i64, end: i64) -> bool {
        let range = self.since.map(|since| (since, self.until.unwrap_or(i64::MAX)));
        self.at
            .map(|at| (at - BEFORE, at + AFTER))
            .or(range)
            .is_some_and(|(from, to)| start <= to && end >= from)
    }

    /// Returns true if the fact overlaps the window.
    pub fn includes(&self, fact: &Fact) -> bool {
        self.overlaps(&fact.host, fact.start, fact.end)
    }

    /// Returns true if the host is selected and the interval overlaps the time range.
    pub fn overlaps(&self, host: &str, start: Option<i64>, end: Option<i64>) -> bool {
        let after = self.since.is_none_or(|s| end.is_none_or(|e| e >= s));
        let before = self.until.is_none_or(|u| start.is_none_or(|s| s < u));
        after && before && self.host.as_ref().is_none_or(|h| host == h || host == "cluster")
    }

    /// Returns a warning if the logs do not reach into the requested time range. The report then rests only
    /// on facts without a time, such as those from configuration files.
    pub fn no_logs_warning(&self, shown: impl Fn(i64) -> String) -> Option<Localised> {
        let (first, last) = self.missed_logs()?;
        let a = shown(first);
        let b = shown(last);
        Some(Localised::new(
            "no log line lies in the time asked for (the logs reach from {a} to {b}): what is left rests on files without times",
            &[("a", &a), ("b", &b)],
        ))
    }

    /// Returns the first and last instant of the logs, if the request lies outside them.
    pub fn missed_logs(&self) -> Option<(i64, i64)> {
        self.logs.filter(|(first, last)| {
            let since = self.at.map(|at| at - BEFORE).max(self.since);
            let until = self.at.map(|at| at + AFTER).or(self.until);
            since.is_some_and(|since| since > *last) || until.is_some_and(|until| until <= *first)
        })
    }

    /// Returns the time of the last selected line.
    pub fn end_of_logs(&self) -> Option<i64> {
        self.logs.map(|(_, last)| last)
    }

    /// Returns true if any selected line has a time.
    pub fn has_clock(&self) -> bool {
        self.logs.is_some()
    }

    /// Formats an instant in the time zone of `host`. Uses the report's zone if the host is unknown.
    pub fn format(&self, settled: &Resolver, host: &str, micros: i64) -> String {
        let zone =
            settled.hosts.get(host).or(settled.hosts.get(&self.zone_host)).map_or(Offset::UTC, |h| h.zone);
        let local = Civil::from_micros(micros + zone.micros()).display(false);
        format!("{}{}", local.replace(' ', "T"), zone.display().trim_start_matches("UTC"))
    }
}

/// Returns true if the input shows that `host` is a real host, and not just a directory of configuration files.
/// Its `etc/hostname`, a timestamped log, a log line that names it, or a rule that matched for it is enough.
pub fn host_has_evidence(files: &[FileReport], settled: &Resolver, facts: &[Fact], host: &str) -> bool {
    let in_file = |(file, owner): (&FileReport, &String)| {
        owner == host && (file.span.is_some() || file.path.ends_with("etc/hostname"))
            || file.hosts.keys().any(|named| settled.unique_name(&file.root, named) == host)
    };
    facts.iter().any(|f| f.host == host) || files.iter().zip(&settled.file_host).any(in_file)
}
