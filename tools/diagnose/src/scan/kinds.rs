//! Counts every line of a file towards its kind: the lines of one host and program that have the same shape.
//!
//! A kind keeps a few lines as samples. Memory is bounded by the number of kinds, not by the number of lines.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_evidence::civil::{Civil, DAY_SECONDS, MICROS, days_from_civil};
use holdfast_evidence::place::Place;
use holdfast_evidence::text::printable;

use super::shape::{error_hash, shape_hash};
use super::{Line, LogTime, MAX_TEXT, hash};
use crate::rules::Severity;

/// A file with at most this many lines is an excerpt. All its lines are kept.
pub const EXCERPT_LINES: u64 = 200;
/// A pause of this length separates two occasions on which a kind occurs.
pub const OCCASION_GAP: i64 = 300 * MICROS;
/// The time that is assumed to pass per line in a file without timestamps.
const LINE_TIME: i64 = 10 * MICROS;
/// Maximum number of kinds per file. A boot alone has about 1,000.
const MAX_KINDS: usize = 8192;
/// Maximum number of samples of a kind, outside an excerpt.
const MAX_SAMPLES: usize = 6;
/// Maximum number of samples of a warning or error. An operator may ask about any of its occasions.
const MAX_COMPLAINT_SAMPLES: usize = 256;
/// Number of samples that each kind of warning or error is guaranteed, and the number of further samples that the kinds of
/// a file share.
const OWN_COMPLAINT_SAMPLES: usize = 16;
const SHARED_SAMPLES: usize = 8192;
/// Maximum number of days on which a kind remembers the times of its dropped samples.
const MAX_DROPPED_DAYS: usize = 64;
const DAY: i64 = DAY_SECONDS * MICROS;
/// Maximum number of samples from a kind's first occasion. They differ in their numbers.
const MAX_VARIANTS: usize = 3;

/// A line as the scanner has parsed it.
pub(super) struct Parsed<'a> {
    pub text: &'a [u8],
    pub program: &'a [u8],
    /// Offset of the message in `text`.
    pub message_from: usize,
    pub number: u64,
    pub offset: u64,
    /// False if the line has no timestamp of its own.
    pub is_stamped: bool,
}

/// The lines of one host and program that have the same shape and severity.
#[derive(Debug, Clone)]
pub struct Kind {
    /// Hash of program, shape and severity. It is the same in all files and on all hosts.
    pub shape: u64,
    /// The host name in the lines, or empty if they have none.
    pub host: String,
    /// The program's name, or empty if the lines have none.
    pub program: String,
    /// The severity of its rule, or else that of its stated level and its worst keyword.
    pub severity: Severity,
    pub count: u64,
    /// Number of runs of lines that [`OCCASION_GAP`] separates.
    pub occasions: u64,
    /// The time and number of the last line.
    pub last: (LogTime, u64),
    /// Lines in file order, beginning with the first. Never empty.
    pub samples: Vec<Sample>,
    /// The first and last time of the samples that were dropped, by day.
    dropped: BTreeMap<i64, (LogTime, LogTime)>,
    /// True if the last line counts towards the last sample.
    is_sampled: bool,
}

/// A line that stands for itself and for the lines of its kind that follow it on the same occasion.
#[derive(Debug, Clone)]
pub struct Sample {
    pub line: Line,
    message_from: usize,
    /// True if the line has no timestamp, but follows a line with a timestamp.
    pub is_continuation: bool,
    pub count: u64,
    /// The time and number of the last line that this sample stands for.
    pub last: (LogTime, u64),
}

impl Sample {
    /// Returns the line without its timestamp, host and program.
    pub fn message(&self) -> &str {
        self.line.text.get(self.message_from..).unwrap_or(&self.line.text)
    }
}

/// Returns a position in microseconds that orders and spaces the lines of one file, also if it has no timestamps.
pub fn position((at, number): (LogTime, u64)) -> i64 {
    if at == LogTime::None { number as i64 * LINE_TIME } else { at.micros() }
}

/// The kinds of the file that is being scanned.
#[derive(Default)]
pub(super) struct Kinds {
    by_key: BTreeMap<u64, Kind>,
    /// Number of kinds that were dropped to make room.
    forgotten: u64,
    /// Number of the [`SHARED_SAMPLES`] that kinds have taken.
    shared: usize,
    /// The time that the operator asks about, in any zone.
    asked: Option<i64>,
}

impl Kinds {
    pub fn new(asked: Option<i64>) -> Kinds {
        Kinds { asked, ..Kinds::default() }
    }

    /// Counts a line towards its kind, and creates the kind if it is new. Lines are of one kind if they have the same
    /// host, program, severity and hash of the message's shape. A sample is a line that is kept for quoting, and is built
    /// only when needed.
    pub fn count(
        &mut self,
        path: &Arc<str>,
        host: &str,
        now: LogTime,
        line: &Parsed<'_>,
        severity: Severity,
    ) {
        let message = &line.text[line.message_from.min(line.text.len())..];
        let words = if severity >= Severity::Error { error_hash(message) } else { shape_hash(message) };
        let shape = words ^ hash(line.program).rotate_left(17) ^ severity as u64;
        let key = shape ^ hash(host.as_bytes());

        let here = (now, line.number);
        let sample = || {
            let place = Place { file: Arc::clone(path), line: line.number, offset: line.offset };
            Sample {
                line: Line { place, at: now, text: printable(line.text, MAX_TEXT) },
                message_from: printable(&line.text[..line.text.len() - message.len()], MAX_TEXT).len(),
                is_continuation: !line.is_stamped && now != LogTime::None,
                count: 1,
                last: here,
            }
        };

        if let Some(kind) = self.by_key.get_mut(&key) {
            return kind.add(here, line.is_stamped, &mut self.shared, self.asked, sample);
        }

        if self.by_key.len() >= MAX_KINDS {
            self.forget();
        }

        let host = host.to_owned();
        let program = printable(line.program, 64);
        let samples = vec![sample()];
        let kind = Kind {
            shape,
            host,
            program,
            severity,
            count: 1,
            occasions: 1,
            last: here,
            samples,
            dropped: BTreeMap::new(),
            is_sampled: true,
        };
        self.by_key.insert(key, kind);
    }

    /// Drops a quarter of the kinds, beginning with the oldest of those that are rare and harmless.
    fn forget(&mut self) {
        let worth = |kind: &Kind| (kind.occasions > 1, kind.severity, kind.last.1);
        let mut order = Vec::from_iter(self.by_key.iter().map(|(key, kind)| (worth(kind), *key)));
        order.sort_unstable();
        for (_, key) in &order[..MAX_KINDS / 4] {
            self.by_key.remove(key);
            self.forgotten += 1;
        }
    }

    /// Returns the kinds in the order of their first lines, and the number of those that were dropped.
    pub fn finish(self) -> (Vec<Kind>, u64) {
        let mut kinds = Vec::from_iter(self.by_key.into_values());
        kinds.sort_by_key(|kind| (kind.samples[0].line.place.offset, kind.shape));
        (kinds, self.forgotten)
    }
}

/// Returns the distance between a logged time and the asked time. The result may be off by the difference of their time
/// zones.
fn distance(at: LogTime, asked: i64) -> Option<i64> {
    const YEAR: i64 = 366 * DAY;
    match at {
        LogTime::Utc(at) | LogTime::Local(at) => Some((at - asked).abs()),
        LogTime::Yearless(at) => {
            let in_year = Civil { year: 2000, ..Civil::from_micros(asked) }.to_micros()
                - days_from_civil(2000, 1, 1) * DAY;
            Some((at - in_year).rem_euclid(YEAR).min((in_year - at).rem_euclid(YEAR)))
        }
        LogTime::Uptime(..) | LogTime::None => None,
    }
}

impl Kind {
    /// Returns the first and last time of each sample, and of the dropped samples of each day.
    pub fn periods(&self) -> impl Iterator<Item = (LogTime, LogTime)> {
        self.samples
            .iter()
            .map(|sample| (sample.line.at, sample.last.0))
            .chain(self.dropped.values().copied())
    }

    /// Drops a sample to make room. A warning or error keeps its first occasion, its largest occasion, and the occasions
    /// nearest to the asked time. Without an asked time, it keeps the latest occasions.
    fn drop_sample(&mut self, asked: Option<i64>) {
        let is_largest = self.samples[2..].iter().all(|later| later.count < self.samples[1].count);
        let oldest = 1 + usize::from(is_largest);
        let latest = self.samples.len() - 1;
        let away = |index: usize| distance(self.samples[index].line.at, asked?);
        let index = if away(latest) > away(oldest) { latest } else { oldest };
        let Sample { line, last: (end, _), .. } = self.samples.remove(index);
        self.dropped.entry(line.at.micros().div_euclid(DAY)).or_insert((line.at, end)).1 = end;
        if self.dropped.len() > MAX_DROPPED_DAYS {
            self.dropped.pop_first();
        }
    }

    /// Warnings and errors may exceed their own allowance by drawing on a pool for the whole file, whose use `shared`
    /// counts. `asked` is the time that the operator asked about.
    fn add(
        &mut self,
        here: (LogTime, u64),
        is_stamped: bool,
        shared: &mut usize,
        asked: Option<i64>,
        sample: impl FnOnce() -> Sample,
    ) {
        let (_, line_number) = here;
        let (_, last_line_number) = self.last;
        let is_far_in_time = (position(here) - position(self.last)).abs() > OCCASION_GAP;
        // A line without a timestamp inherits an earlier time, so its distance in lines counts too.
        let is_far_in_lines = || (line_number - last_line_number) as i64 * LINE_TIME > OCCASION_GAP;
        let is_new_occasion = is_far_in_time || !is_stamped && is_far_in_lines();

        self.count += 1;
        self.occasions += u64::from(is_new_occasion);
        self.last = here;

        let in_excerpt = line_number <= EXCERPT_LINES;
        if is_new_occasion {
            let held = self.samples.len();
            let most = if self.severity == Severity::Info {
                MAX_SAMPLES
            } else if is_stamped
                && *shared < SHARED_SAMPLES
                && (OWN_COMPLAINT_SAMPLES..MAX_COMPLAINT_SAMPLES).contains(&held)
            {
                *shared += 1;
                held + 1
            } else {
                held.max(OWN_COMPLAINT_SAMPLES)
            };

            if !in_excerpt && self.severity > Severity::Info && held == most {
                self.drop_sample(asked);
            }
            self.is_sampled = in_excerpt || self.samples.len() < most;
            if self.is_sampled {
                self.samples.push(sample());
            }
            return;
        }

        // At the start of a file or of a kind, each distinct message gets a sample of its own.
        if in_excerpt || self.count <= MAX_VARIANTS as u64 {
            let sample = sample();
            let mut recent = self.samples.iter_mut().rev().take(MAX_SAMPLES);
            let is_near = |known: &Sample| (position(here) - position(known.last)).abs() <= OCCASION_GAP;
            match recent.find(|known| known.message() == sample.message() && is_near(known)) {
                Some(known) => {
                    known.count += 1;
                    known.last = here;
                }
                None => self.samples.push(sample),
            }
            return;
        }

        if let Some(last) = self.samples.last_mut().filter(|_| self.is_sampled) {
            last.count += 1;
            last.last = here;
        }
    }
}
