//! The results of scanning one file, as plain data.
//!
//! The scanner bounds the size of every list. Times are stored as logged.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_evidence::place::{FileKind, Place};
use holdfast_evidence::read::NoticeKind;
use holdfast_evidence::{NulMap, crontab, wtmp};

use super::{Kind, Restart};

/// A time as logged, before its year and zone are resolved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogTime {
    /// An instant: microseconds since 1970 UTC.
    Utc(i64),
    /// Local time with a year, in microseconds since 1970 as if it were UTC.
    Local(i64),
    /// Local time without a year, in microseconds since 1 January. Every year is treated as a leap year, and
    /// each new year within the file adds 366 days.
    Yearless(i64),
    /// Kernel uptime in microseconds, and the index of the boot within the file.
    Uptime(i64, u32),
    /// No timestamp.
    None,
}

impl LogTime {
    /// Returns the raw microseconds, which are only comparable within one file.
    pub fn micros(self) -> i64 {
        match self {
            LogTime::Utc(m) | LogTime::Local(m) | LogTime::Yearless(m) | LogTime::Uptime(m, _) => m,
            LogTime::None => 0,
        }
    }
}

/// A line kept as evidence.
#[derive(Debug, Clone)]
pub struct Line {
    pub place: Place,
    /// The time as logged.
    pub at: LogTime,
    /// The text, sanitised for printing.
    pub text: String,
}

/// A run of lines from one host that match the same rule and are close in time. They also agree in the
/// capture groups listed in the rule's `key`.
#[derive(Debug, Clone)]
pub struct Episode {
    /// Index of the rule.
    pub rule: usize,
    /// The host name in the lines, or empty if they have none.
    pub host: String,
    /// Values that the rule's pattern captured from the first line.
    pub fields: BTreeMap<String, String>,
    pub first: Line,
    pub last: Line,
    /// Number of lines, including those summarised by "message repeated".
    pub count: u64,
    /// The last line before `first`, apart from the syslog daemon's startup messages. Only set if the rule
    /// marks a boot.
    pub before: Option<Line>,
}

/// A period without lines in one file.
#[derive(Debug, Clone, Copy)]
pub struct Gap {
    /// The last timestamp before the gap.
    pub from: LogTime,
    /// The first timestamp after the gap.
    pub to: LogTime,
    /// Number of the first line after the gap.
    pub line: u64,
    /// Byte offset of the first line after the gap.
    pub offset: u64,
}

/// A jump of the wall clock relative to the kernel uptime.
#[derive(Debug, Clone)]
pub struct ClockStep {
    /// Size of the jump. Positive means forward.
    pub seconds: f64,
    /// The first line after the jump.
    pub line: Line,
}

/// The result of scanning one file.
#[derive(Debug, Clone)]
pub struct FileReport {
    /// Path of the file within the bundle. Archives appear as directories.
    pub path: Arc<str>,
    /// The prefix of `path` under which all files of this host are stored.
    pub root: String,
    pub kind: FileKind,
    /// Modification time in epoch seconds.
    pub mtime: Option<i64>,
    /// Number of lines, or of entries for a journal export.
    pub lines: u64,
    /// Decompressed bytes.
    pub bytes: u64,
    /// Number of lines per host name.
    pub hosts: BTreeMap<String, u64>,
    /// The first and last timestamp. `None` if hardly any line has one.
    pub span: Option<(LogTime, LogTime)>,
    /// UTC offsets (in seconds) found in the file, each with its line count and first line.
    pub zone_votes: BTreeMap<i32, (u64, Line)>,
    /// Rule matches, grouped into episodes.
    pub episodes: Vec<Episode>,
    /// The longest periods without lines.
    pub gaps: Vec<Gap>,
    pub steps: Vec<ClockStep>,
    /// Pairs of wall-clock time and kernel uptime, from lines that have both. Used to date boots.
    pub uptimes: Vec<(LogTime, i64)>,
    pub nul: NulMap,
    /// The kinds of all lines, in the order of their first lines.
    pub kinds: Vec<Kind>,
    pub restarts: Vec<Restart>,
    /// The parsed content, if the file is a crontab.
    pub crontab: Option<crontab::Crontab>,
    /// True if any line comes from a program other than the kernel.
    pub userspace: bool,
    /// The host ID, if the file is a Holdfast event log.
    pub host: Option<u32>,
    /// Login records.
    pub wtmp: Vec<wtmp::WtmpRecord>,
    /// Content of a small configuration file.
    pub content: Option<Vec<u8>>,
    /// True if any line tested against a rule was encoded in GBK.
    pub gbk: bool,
    /// Problems found during the scan, as kind and detail.
    pub notices: Vec<(NoticeKind, String)>,
    /// Hash of the start of the file, used to detect duplicates.
    pub fingerprint: u64,
}
