//! The window of an analysis, which is the time range and host that the user requested. Also chooses the
//! report's headline if the window contains no failure.
//!
//! The headline "no sign of an incident" requires timestamped log lines in the window, none of which
//! indicates trouble. With weaker evidence, the headline says what is lacking.

use holdfast_evidence::zone::Offset;

use crate::analyse::{AnalyseError, Options};
use crate::facts::Fact;
use crate::resolve::Resolver;
use crate::scan::FileReport;
use crate::words::Localised;

/// A time given by the user, with or without a zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeArg {
    /// A time with a zone, in UTC microseconds.
    Utc(i64),
    /// A local time without a zone, in microseconds. It is interpreted in the zone of [`Window::zone_host`].
    Local(i64),
}

/// The requested host and time range, resolved to UTC.
pub struct Window {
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
        let zone_of = host.clone().or_else(|| settled.file_host.first().cloned()).unwrap_or_default();
        let zone = settled.hosts.get(&zone_of).map_or(Offset::UTC, |h| h.zone);
        let instant = |when: Option<TimeArg>| {
            when.map(|w| match w {
                TimeArg::Utc(m) => m,
                TimeArg::Local(m) => m - zone.micros(),
            })
        };
        let mut logs: Option<(i64, i64)> = None;
        for (index, file) in files.iter().enumerate() {
            let owner = &settled.file_host[index];
            let named = |h: &String| file.hosts.keys().any(|n| settled.unique_name(&file.root, n) == h);
            let Some((first, last)) =
                file.span.filter(|_| host.as_ref().is_none_or(|h| h == owner || named(h)))
            else {
                continue;
            };
            for at in [first, last] {
                if let Some(at) = settled.instant(index, owner, at) {
                    let (a, b) = logs.unwrap_or((at, at));
                    logs = Some((a.min(at), b.max(at)));
                }
            }
        }
        Ok(Window {
            since: instant(options.since),
            until: instant(options.until),
            zone_host: zone_of,
            host,
            logs,
        })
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

    /// Returns true if the requested time range is entirely outside the logs.
    fn misses_logs(&self) -> bool {
        self.logs.is_some_and(|(first, last)| {
            self.since.is_some_and(|s| s > last) || self.until.is_some_and(|u| u <= first)
        })
    }

    /// Returns a warning if the logs do not reach into the requested time range. The report then rests only
    /// on facts without a time, such as those from configuration files.
    pub fn no_logs_warning(&self, shown: impl Fn(i64) -> String) -> Option<Localised> {
        let (first, last) = self.logs.filter(|_| self.misses_logs())?;
        let (a, b) = (shown(first), shown(last));
        Some(Localised::new(
            "no log line lies in the time asked for (the logs reach from {a} to {b}): what is left rests on files without times",
            &[("a", &a), ("b", &b)],
        ))
    }

    /// Returns the headline for a window without failures.
    ///
    /// - `facts` counts the facts in the window, and `signs` the warning signs among them.
    /// - `outside` counts the facts outside the window.
    /// - `unread` counts the files that were not read completely.
    /// - `alarmed` is true if unmatched lines contain error keywords.
    pub fn no_failure_headline(
        &self,
        (facts, signs): (usize, usize),
        outside: usize,
        unread: u64,
        alarmed: bool,
        shown: impl Fn(i64) -> String,
    ) -> Localised {
        let unknown = || Localised::new("lines tell of trouble that no rule knows", &[]);
        let Some((first, last)) = self.logs else {
            if alarmed {
                return unknown();
            }
            return Localised::new(
                "no line of this input has a time that can be read: nothing can be said about an incident",
                &[],
            );
        };
        if self.misses_logs() {
            let (a, b) = (shown(first), shown(last));
            return Localised::new(
                "no log line lies in that time: the logs reach from {a} to {b}",
                &[("a", &a), ("b", &b)],
            );
        }
        if alarmed {
            return unknown();
        }
        if facts == 0 && outside > 0 {
            return Localised::new("no fact in what was asked for; {n} lie outside it", &[("n", &outside)]);
        }
        if signs > 0 {
            return Localised::new("signs of trouble, but no failure that this evidence shows", &[]);
        }
        if unread > 0 {
            return Localised::new(
                "no sign of an incident in what could be read; {n} files could not, or not whole",
                &[("n", &unread)],
            );
        }
        Localised::new("no sign of an incident in this evidence", &[])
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
