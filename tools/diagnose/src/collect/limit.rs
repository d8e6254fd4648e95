//! Limits the compressed size of a bundle and the time for collecting it.
//!
//! Small files are included whole, and the others share the remaining space. A log is cut to the part before the incident.

use std::cmp::Reverse;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use holdfast_evidence::civil::{DAY_SECONDS, MICROS};
use holdfast_evidence::parse_line;

use super::{GUARD_JOURNAL, Item, LOGS};

/// Maximum number of bytes that are read of a file.
pub(super) const MAX_FILE: u64 = 16 << 20;
/// Maximum number and length of the entries in each list of `COLLECT.txt`, and the room that is set aside for it.
pub(super) const MAX_OMISSIONS: usize = 40;
pub(super) const MAX_OMISSION_CHARS: usize = 250;
const NOTE_BYTES: u64 = 20 << 10;
/// Generous estimate of the compressed size of a file's header in the archive, without the name.
const HEADER_BYTES: u64 = 100;
/// A log is omitted if it was last written this long before the incident.
const HISTORY_SECONDS: i64 = 8 * DAY_SECONDS;
/// A long log is cut this long after the incident. Otherwise a flood of later errors would displace the first error.
const AFTERMATH_SECONDS: i64 = 15 * 60;
/// Time after which no further file is read. The daemon waits 45 s for a bundle.
const MAX_TIME: Duration = Duration::from_secs(35);
/// The fields of a journal entry that the analysis reads. The others would take most of the room.
const JOURNAL_FIELDS: &str = "MESSAGE,SYSLOG_IDENTIFIER,_COMM,_PID,_HOSTNAME,_SOURCE_MONOTONIC_TIMESTAMP";
/// The logs of the system. They and all files outside `var/log` get `MAIN_WEIGHT` times the room of another log.
const SYSTEM_LOGS: [&str; 5] = ["/syslog", "/messages", "/kern.log", "/auth.log", "/secure"];
const MAIN_WEIGHT: u64 = 16;
/// The bundle may hold one minor log for each this many bytes of its size limit. The newest logs are kept.
const BYTES_PER_LOG: u64 = 8 << 10;
/// Number of bytes in which a timestamp is searched.
const PROBE_BYTES: u64 = 8 << 10;

/// The room that is left in a bundle, and the time of the incident.
#[derive(Debug, Clone)]
pub struct Limit {
    room: u64,
    /// The part of the room that the current item may take.
    share: u64,
    /// The sum of the weights of the items that are still to come.
    weights: u64,
    /// The time of the incident in seconds since 1970. `None` means now.
    incident: Option<i64>,
    began: Instant,
}

impl Limit {
    /// Creates a limit of `bytes` after compression. `incident` is in microseconds since 1970.
    pub fn new(bytes: u64, incident: Option<i64>) -> Limit {
        let room = bytes.saturating_sub(NOTE_BYTES);
        let incident = incident.map(|micros| micros / MICROS);
        Limit { room, share: 0, weights: 0, incident, began: Instant::now() }
    }

    pub(super) fn journal_options(&self) -> Vec<String> {
        let until = self.incident.map(|incident| format!("--until=@{}", incident + AFTERMATH_SECONDS));
        until.into_iter().chain([format!("--output-fields={JOURNAL_FIELDS}")]).collect()
    }

    /// Removes old and surplus logs. Sorts the items with the small ones first, so that later items get the space that
    /// these leave unused. Returns a note if surplus logs were removed.
    pub(super) fn plan(&mut self, items: &mut Vec<Item>) -> Option<String> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() as i64;
        let oldest = self.incident.unwrap_or(now).min(now) - HISTORY_SECONDS;
        items.retain(|item| !item.name.starts_with(LOGS) || item.modified as i64 >= oldest);
        items.sort_by_key(|item| Reverse((weight(item), item.modified)));
        let most = items.partition_point(|item| weight(item) > 1) + (self.room / BYTES_PER_LOG) as usize;
        let surplus = items.drain(most.min(items.len())..).count();
        items.sort_by_key(|item| item.bytes.min(MAX_FILE) / weight(item));
        self.weights = items.iter().map(weight).sum();
        (surplus > 0).then(|| format!("{LOGS}: the {surplus} oldest files"))
    }

    /// Gives the next item of the plan its share of the room, unless the time for collecting is over.
    pub(super) fn begin(&mut self, item: &Item) -> Result<(), &'static str> {
        self.share = self.room * weight(item) / self.weights;
        self.weights -= weight(item);
        if self.began.elapsed() < MAX_TIME { Ok(()) } else { Err("the collection took too long") }
    }

    pub(super) fn has_room_for(&self, compressed: u64) -> bool {
        compressed + HEADER_BYTES <= self.share
    }

    /// Returns the offset after which the lines of a long log are too late to matter. The last line is assumed to have the
    /// file's modification time, so the log's time zone is not needed.
    pub(super) fn end_of(&self, file: &File, item: &Item) -> u64 {
        let search = || {
            let excess =
                Some(item.modified as i64 - self.incident? - AFTERMATH_SECONDS).filter(|it| *it > 0)?;
            let mut low = 0;
            let mut high = item.bytes;
            let (_, last) = last_stamp_before(file, high)?;
            while high - low > PROBE_BYTES {
                let middle = low.midpoint(high);
                // A time after that of the last line belongs to the year before.
                match (0..excess).contains(&((last - last_stamp_before(file, middle)?.1) / MICROS)) {
                    true => high = middle,
                    false => low = middle,
                }
            }
            Some(last_stamp_before(file, high)?.0)
        };
        // Keep the end of the guard's journal, because a later acceptance changes the meaning of its findings.
        let is_cut = !self.has_room_for(item.bytes) && !item.name.ends_with(GUARD_JOURNAL);
        is_cut.then(search).flatten().unwrap_or(item.bytes)
    }

    /// Returns as much of the end of `content` as fits, and deducts its size from the remaining space. Only text can be
    /// cut.
    pub(super) fn take<'a>(&mut self, name: &str, mut content: &'a [u8]) -> Option<&'a [u8]> {
        let is_gzip = content.starts_with(b"\x1f\x8b");
        let start: &[u8] = if content.starts_with(b"__CURSOR=") { b"\n__CURSOR=" } else { b"\n" };
        loop {
            let mut packer = flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::fast());
            let packed = packer.write_all(content).and_then(|()| packer.finish()).ok()?.len() as u64;
            // Add a margin, because the archive's compressor starts in another state and may compress less well.
            let size = packed + packed / 16 + name.len() as u64 + HEADER_BYTES;
            if size <= self.share {
                self.room -= size;
                self.share -= size;
                return Some(content);
            }
            let keep = content.len() as u64 * self.share / size * 9 / 10;
            let rest = &content[content.len() - keep as usize..];
            content = rest
                .get(memchr::memmem::find(rest, start)? + 1..)
                .filter(|rest| !rest.is_empty() && !is_gzip)?;
        }
    }
}

fn weight(item: &Item) -> u64 {
    let is_main =
        item.name.strip_prefix(LOGS).is_none_or(|log| SYSTEM_LOGS.iter().any(|name| log.starts_with(name)));
    if is_main { MAIN_WEIGHT } else { 1 }
}

/// Returns the end of the last whole line before `offset`, and the last timestamp before it, in microseconds as logged.
fn last_stamp_before(file: &File, offset: u64) -> Option<(u64, i64)> {
    let from = offset.saturating_sub(PROBE_BYTES);
    let mut text = vec![0; (offset - from) as usize];
    file.read_exact_at(&mut text, from).ok()?;
    let end = memchr::memrchr(b'\n', &text)?;
    let stamp = text[..end].rsplit(|byte| *byte == b'\n').find_map(|line| parse_line(line)?.stamp)?;
    Some((from + end as u64 + 1, stamp.civil.to_micros()))
}
