//! Scans a file in one pass for rule matches, boots, gaps, clock steps and the kinds of its lines.
//!
//! Memory per file is bounded regardless of its length, and the result depends on no other file. Times are
//! stored as logged ([`LogTime`]). Years and zones are resolved later, once all files are known.

mod journal;
mod kinds;
mod levels;
mod restarts;
mod results;
mod search_ahead;
mod shape;
mod walk;

use std::collections::{BTreeMap, HashMap};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use holdfast_evidence::civil::MICROS;
use holdfast_evidence::format::{
    JournalEntry, JournalExport, Record, parse_line, parse_tagged, repeat_count,
};
use holdfast_evidence::place::{FileKind, Place, kind_of, split_root};
use holdfast_evidence::read::{Block, NoticeKind, Source, for_each_block};
use holdfast_evidence::text::{Encoding, decode, printable};
use holdfast_evidence::{NulMap, crontab, wtmp};

pub use kinds::{EXCERPT_LINES, Kind, OCCASION_GAP, Sample, position};
pub use restarts::Restart;
pub use results::{ClockStep, Episode, FileReport, Gap, Line, LogTime};

use crate::collect;
use crate::literals::Candidate;
use crate::rules::{FactRole, RuleSet, Severity};
use kinds::{Kinds, Parsed};
use restarts::Restarts;
use search_ahead::SearchPool;

/// Maximum length of a line stored as evidence.
const MAX_TEXT: usize = 600;
/// Soft limit on the episodes (runs of matching lines) per rule and file. Once it is reached, a pause between
/// matching lines no longer starts a new episode. Boots are exempt, because the report counts them.
const MAX_EPISODES: usize = 400;
/// A long file with more lines than this for each timestamp counts as having no clock.
const MAX_LINES_PER_STAMP: u64 = 25;
/// Hard limit on the episodes per rule and file. Lines with ever new keys, such as addresses, reach it.
const MAX_KEYED_EPISODES: usize = 20_000;
/// Maximum number of gaps (periods without lines) recorded per file. The longest are kept.
const MAX_GAPS: usize = 48;
/// Minimum time between two lines that is recorded as a gap.
const MIN_GAP: i64 = 60 * MICROS;
/// Number of recent lines kept to find the last line before a boot. More than one is needed, because the
/// syslog daemon may log its own start before the kernel's first message.
const LINES_BEFORE: usize = 4;
/// Startup messages of sysklogd (syslogd.c, klogd.c) and rsyslog (imklog.c, rsyslogd.c).
const LOGGER_STARTS: [&str; 5] = [
    "log source = /proc/kmsg started",
    "syslogd startup succeeded",
    "klogd startup succeeded",
    ": restart.",
    "] start",
];
/// Maximum number of bytes stored for files whose content is needed, such as `/etc/hostname`.
const MAX_KEPT: usize = 64 * 1024;

/// Scans one file. If the file is long and `threads` is above 1, helper threads search upcoming blocks for
/// the rules' literals (fixed strings). A frequent complaint keeps its samples around the time `asked`.
pub fn scan(rules: &RuleSet, source: Source<'_>, threads: usize, asked: Option<i64>) -> FileReport {
    let kind = kind_of(&source.path);
    let mut scanner = Scanner::new(rules, &source, kind, asked);

    if let Some(target) = &source.link {
        if source.path.contains("log") {
            scanner.notice(
                NoticeKind::Link,
                &format!("a link to {}; not followed", printable(target.as_bytes(), 200)),
            );
        }
        return scanner.report;
    }

    match kind {
        FileKind::Wtmp => scanner.read_wtmp(source.body),
        FileKind::BinaryJournal => scanner.notice(
            NoticeKind::NeedsTool,
            "a binary journal: run `journalctl --file FILE -o export > FILE.export` and add that",
        ),
        FileKind::MemoryImage => scanner.notice(
            NoticeKind::NeedsTool,
            "a memory image: run `makedumpfile --dump-dmesg` or add vmcore-dmesg.txt",
        ),
        _ => scanner.read_text(source.body, threads),
    }
    scanner.finish()
}

/// The result of searching one line for the rules' literals (fixed strings) and for error keywords.
#[derive(Default)]
struct Hits {
    /// Rules that may match.
    rules: Vec<usize>,
    /// True if the line may be a "message repeated" line.
    repeat: bool,
    /// The highest severity among the line's keywords.
    severity: Option<Severity>,
}

impl Hits {
    fn clear(&mut self) {
        self.rules.clear();
        self.repeat = false;
        self.severity = None;
    }

    fn add(&mut self, rules: &RuleSet, candidate: &Candidate, text: &[u8]) {
        self.repeat |= RuleSet::is_repeat(candidate.literal);
        self.severity = self.severity.max(rules.keyword_severity(candidate, text));
        for owner in rules.owners(candidate.literal) {
            if !self.rules.contains(&usize::from(*owner)) {
                self.rules.push(usize::from(*owner));
            }
        }
    }
}

/// A recently scanned line: number, offset, time and truncated text.
type RecentLine = (u64, u64, LogTime, Vec<u8>);

struct Scanner<'r> {
    rules: &'r RuleSet,
    report: FileReport,
    /// Timestamp and host prefix of the previous line. A line with the same prefix needs no parsing.
    head: Vec<u8>,
    now: LogTime,
    host: String,
    /// Number of lines since `host` last changed.
    host_lines: u64,
    wraps: i64,
    last_yearless: Option<i64>,
    boot_number: u32,
    last_uptime: Option<i64>,
    clock_base: Option<(i64, i64)>,
    last_both: Option<(i64, i64)>,
    backlog: bool,
    /// Ring buffer of recent lines. The latest is at index `newest`.
    previous: [Option<RecentLine>; LINES_BEFORE],
    newest: usize,
    open: HashMap<(usize, String, String), usize>,
    per_rule: HashMap<usize, usize>,
    last_match: Option<usize>,
    kinds: Kinds,
    restarts: Restarts,
    /// True if the first lines have their times inside their text. The other lines are then read in the same way.
    has_inner_times: bool,
    /// Number of lines that have a timestamp of their own.
    stamped_lines: u64,
    /// True if the file is the output of a command, or comes from the kernel or a package.
    is_state_dump: bool,
    export: Option<journal::Export>,
    pretty: Option<journal::Pretty>,
    kept: Vec<u8>,
    binary: bool,
    /// Number of times that the timestamps went back by `MIN_GAP` or more, and the line number of the first
    /// time.
    went_back: Option<(u64, u64)>,
}

impl<'r> Scanner<'r> {
    /// Creates a scanner with an empty report for one file. `asked` is the time that the operator asked about, if any.
    fn new(rules: &'r RuleSet, source: &Source<'_>, kind: FileKind, asked: Option<i64>) -> Scanner<'r> {
        let (root, _) = split_root(&source.path);
        Scanner {
            rules,
            report: FileReport {
                path: Arc::clone(&source.path),
                root: root.to_owned(),
                kind,
                mtime: source.mtime,
                lines: 0,
                bytes: 0,
                hosts: BTreeMap::new(),
                span: None,
                zone_votes: BTreeMap::new(),
                episodes: Vec::new(),
                gaps: Vec::new(),
                steps: Vec::new(),
                uptimes: Vec::new(),
                nul: NulMap::default(),
                kinds: Vec::new(),
                restarts: Vec::new(),
                crontab: None,
                userspace: false,
                host: None,
                wtmp: Vec::new(),
                content: None,
                gbk: false,
                notices: Vec::new(),
                fingerprint: 0,
            },
            head: Vec::new(),
            now: LogTime::None,
            host: String::new(),
            host_lines: 0,
            wraps: 0,
            last_yearless: None,
            boot_number: 0,
            last_uptime: None,
            clock_base: None,
            last_both: None,
            backlog: false,
            previous: [const { None }; LINES_BEFORE],
            newest: 0,
            open: HashMap::new(),
            per_rule: HashMap::new(),
            last_match: None,
            kinds: Kinds::new(asked),
            restarts: Restarts::default(),
            has_inner_times: false,
            stamped_lines: 0,
            is_state_dump: is_state_dump(&source.path),
            export: None,
            pretty: None,
            kept: Vec::new(),
            binary: false,
            went_back: None,
        }
    }

    fn notice(&mut self, kind: NoticeKind, detail: &str) {
        self.report.notices.push((kind, detail.to_owned()));
    }

    fn file_rules(&mut self, content: &[u8]) {
        for found in self.rules.file_matches(&self.report.path, content) {
            let line = |at: &Range<usize>| Line {
                place: Place {
                    file: Arc::clone(&self.report.path),
                    line: 1 + memchr::memchr_iter(b'\n', &content[..at.start]).count() as u64,
                    offset: at.start as u64,
                },
                at: LogTime::None,
                text: printable(content[at.clone()].trim_ascii_end(), MAX_TEXT),
            };

            let (Some(first), Some(last)) = (found.lines.first(), found.lines.last()) else { continue };
            let first = line(first);
            let last = line(last);
            self.report.episodes.push(Episode {
                rule: found.rule,
                host: String::new(),
                fields: found.fields,
                first,
                last,
                count: 1,
                before: None,
            });
        }
    }

    /// Turns the omissions listed in `COLLECT.txt` into notices.
    fn report_collect_omissions(&mut self, note: &[u8]) {
        const MOST: usize = 200;
        let note = String::from_utf8_lossy(note);
        let mut lacks = collect::parse_omissions(&self.report.path, &note);
        for (refused, lack) in lacks.by_ref().take(MOST) {
            let kind = if refused { NoticeKind::Unreadable } else { NoticeKind::LeftOut };
            self.report
                .notices
                .push((kind, format!("not in the bundle: {}", printable(lack.as_bytes(), MAX_TEXT))));
        }
        let more = lacks.count();
        if more > 0 {
            self.notice(NoticeKind::LeftOut, &format!("{more} more things are not in the bundle"));
        }
    }

    fn read_wtmp(&mut self, body: &mut dyn std::io::Read) {
        const MAX_RECORDS: usize = 10_000;
        let mut carry = Vec::new();
        let mut raw = [0u8; 384 * 64];
        while let Ok(n) = body.read(&mut raw) {
            if n == 0 {
                break;
            }
            self.report.bytes += n as u64;
            carry.extend_from_slice(&raw[..n]);
            let whole = carry.len() / wtmp::RECORD_LEN * wtmp::RECORD_LEN;
            let (records, _) = carry.as_chunks::<{ wtmp::RECORD_LEN }>();
            for record in records.iter().filter_map(|record| wtmp::parse_record(record)) {
                if self.report.wtmp.len() < MAX_RECORDS {
                    self.report.wtmp.push(record);
                }
            }
            carry.drain(..whole);
        }
    }

    /// Scans a text file block by block, and notes what could not be read. In a long file, further threads search the
    /// coming blocks for the rules' literals. Of some files, such as configuration, the first `MAX_KEPT` bytes are also
    /// kept, so that their content can be judged.
    fn read_text(&mut self, body: &mut dyn std::io::Read, threads: usize) {
        let rules = self.rules;
        let path = &self.report.path;
        let keeps_content = self.report.kind != FileKind::Log || is_kept(path) || rules.needs_content(path);
        let mut is_elf = false;
        let mut found = Vec::new();

        let end = std::thread::scope(|scope| {
            let mut ahead: Option<SearchPool> = None;
            let end = for_each_block(body, |block| {
                if block.offset == 0 && self.is_binary(block.bytes, &mut is_elf) {
                    return ControlFlow::Break(());
                }
                self.has_inner_times |= block.offset == 0 && walk::has_inner_times(block.bytes);

                if self.export.is_some() {
                    // Pass a journal export to its own parser, which searches each entry for literals. Skip
                    // the NUL detection below, because the format's length prefixes contain NULs.
                    self.export_block(block);
                    return ControlFlow::Continue(());
                }

                self.report.nul.feed(block.offset, block.bytes);
                if keeps_content && self.kept.len() < MAX_KEPT {
                    let room = MAX_KEPT - self.kept.len();
                    self.kept.extend_from_slice(&block.bytes[..block.bytes.len().min(room)]);
                }

                if threads > 1 && block.offset >= search_ahead::FROM_BYTES {
                    let ahead = ahead.get_or_insert_with(|| SearchPool::start(scope, rules, threads - 1));
                    if let Some(searched) = ahead.push(block) {
                        self.block(searched.block(), searched.candidates());
                    }
                } else {
                    rules.candidates(block.bytes, &mut found);
                    self.block(block, &found);
                }
                ControlFlow::Continue(())
            });

            // Process the blocks that the other threads still hold.
            while let Some(searched) = ahead.as_mut().and_then(SearchPool::next) {
                self.block(searched.block(), searched.candidates());
            }
            end
        });

        self.export_end();
        self.report.bytes = end.bytes;
        self.report.nul.file_len = end.bytes;

        if self.binary && !is_elf {
            self.notice(NoticeKind::Binary, "not text; not read as a log");
        }
        if end.cut_lines > 0 {
            self.notice(
                NoticeKind::LongLine,
                &format!("{} lines were longer than 256 KiB and were cut", end.cut_lines),
            );
        }
        if let Some(e) = end.error {
            let kind = holdfast_evidence::read::error_kind(&e);
            self.notice(kind, &format!("{e}; what came before it was read"));
        }

        if keeps_content && !self.binary {
            let kept = std::mem::take(&mut self.kept);
            self.file_rules(&kept);
            self.report_collect_omissions(&kept);
            if matches!(self.report.kind, FileKind::SystemCrontab | FileKind::UserCrontab) {
                self.report.crontab =
                    Some(crontab::parse(&kept, self.report.kind == FileKind::SystemCrontab));
            }
            self.report.content = Some(kept);
        }
    }

    /// Returns true if the first block is not text. Also detects the journal formats `export` and
    /// `json-pretty`.
    fn is_binary(&mut self, first: &[u8], elf: &mut bool) -> bool {
        *elf = first.starts_with(b"\x7fELF");
        self.report.fingerprint = hash(&first[..first.len().min(4096)]);
        if *elf || looks_binary(first) {
            self.binary = true;
            return true;
        }
        if first.split(|b| *b == b'\n').take(64).any(JournalExport::is_start) {
            self.export = Some(journal::Export::default());
        } else if first.split(|b| *b == b'\n').take(64).any(JournalEntry::is_pretty) {
            self.pretty = Some(journal::Pretty::default());
        }
        false
    }

    /// Splits a block into lines and scans each. `candidates` are the places in the block where a rule's literal occurs,
    /// in ascending order. Each line gets those within it as its `hits`.
    fn block(&mut self, block: Block<'_>, candidates: &[Candidate]) {
        let rules = self.rules;
        let mut candidates = candidates.iter().peekable();
        let mut hits = Hits::default();
        let mut start = 0usize;
        let mut number = block.first_line;
        let any_nul = memchr::memchr(0, block.bytes).is_some();

        while start < block.bytes.len() {
            let newline =
                memchr::memchr(b'\n', &block.bytes[start..]).map_or(block.bytes.len(), |n| start + n);
            // Treat NULs as a line break. After a crash, only NULs separate the torn line from the first line
            // of the next boot.
            let nul = if any_nul { memchr::memchr(0, &block.bytes[start..newline]) } else { None };
            let end = nul.map_or(newline, |n| start + n);

            hits.clear();
            while let Some(candidate) = candidates.next_if(|candidate| candidate.at < end) {
                hits.add(rules, candidate, block.bytes);
            }

            let line = &block.bytes[start..end];
            let line = line.strip_suffix(b"\r").unwrap_or(line);
            let place = (number, block.offset + start as u64);
            if nul.is_none() || !line.is_empty() {
                self.line(line, place, &hits);
            }

            // Skip the NULs. Only a real newline advances the line number.
            let nuls = block.bytes[end..newline].iter().take_while(|b| **b == 0).count();
            start = end + nuls;
            if start == newline {
                start += 1;
                number += 1;
            }
        }
        self.report.lines = number - 1;
    }

    /// Scans one line. Journal entries in JSON, on one line or spread over several (`pretty`), have their own parsers. Any
    /// other line updates the current time and host, and is then matched against the rules in `hits`.
    fn line(&mut self, line: &[u8], (number, offset): (u64, u64), hits: &Hits) {
        if let Some(pretty) = self.pretty.take() {
            return self.pretty_line(pretty, line, (number, offset));
        }

        if line.first() == Some(&b'{')
            && let Some(entry) = JournalEntry::from_json(line)
        {
            self.head.clear();
            return self.journal_entry(&entry, (number, offset));
        }

        // A line that begins with the cached timestamp and host of the previous line needs only its tag parsed.
        let has_same_head =
            !self.head.is_empty() && line.len() > self.head.len() && line.starts_with(&self.head);
        let record = if has_same_head {
            self.host_lines += 1;
            Some(parse_tagged(&line[self.head.len()..]))
        } else {
            let record = parse_line(line).or_else(|| self.parse_unknown_format(line));
            match &record {
                Some(record) => self.take_record(record, line, number, offset),
                None => self.head.clear(),
            }
            record
        };

        if hits.repeat && self.expand_repeat(line, number, offset) {
            return;
        }
        self.match_line(line, record.as_ref(), (number, offset), hits);
    }

    /// Matches a line against the candidate rules in `hits`, and counts it towards its kind.
    ///
    /// A kind is a group of lines with the same shape, from which the report can quote even if no rule matches. The line's
    /// PID is followed too, to detect restarts of daemons.
    fn match_line(
        &mut self,
        line: &[u8],
        record: Option<&Record<'_>>,
        (number, offset): (u64, u64),
        hits: &Hits,
    ) {
        // Command output such as `RX errors 0 dropped 0` is not an error message.
        let is_message =
            self.now != LogTime::None || self.report.kind == FileKind::Log && !self.is_state_dump;
        let mut severity =
            if is_message { levels::severity(hits.severity, line, record) } else { Severity::Info };

        let mut rule_severity = None;
        if !hits.rules.is_empty() {
            // Convert a line in GBK (a Chinese encoding) to UTF-8 first. Otherwise `.` in a rule's pattern
            // would not match its characters.
            let (text, encoding) = decode(line);
            self.report.gbk |= encoding == Encoding::Gbk;
            // Anybody on the network chooses the name in such a line of sshd.
            let has_foreign_text = text.contains("nvalid user ") || text.contains("illegal user ");

            for index in &hits.rules {
                let rule = &self.rules.rules[*index];
                if has_foreign_text && !rule.id.starts_with("ssh.") {
                    continue;
                }
                if self.try_rule(*index, text.as_bytes(), number, offset) {
                    let is_context = rule.role == FactRole::Context;
                    rule_severity =
                        rule_severity.max(Some(if is_context { Severity::Info } else { rule.severity }));
                } else if severity > Severity::Info && self.rules.is_exception(*index, text.as_bytes()) {
                    severity = Severity::Info;
                }
            }
        }
        if rule_severity.is_none() {
            self.last_match = None;
        }

        let parsed = Parsed {
            text: line,
            program: record.map_or(&[], |record| record.program),
            message_from: record.map_or(0, |record| line.len().saturating_sub(record.message.len())),
            number,
            offset,
            is_stamped: record.is_some(),
        };
        self.stamped_lines += u64::from(parsed.is_stamped);

        let path = &self.report.path;
        // A long file of configuration or state has no history to compare with.
        if (is_message || number <= EXCERPT_LINES) && !line.trim_ascii().is_empty() {
            self.kinds.count(path, &self.host, self.now, &parsed, rule_severity.unwrap_or(severity));
        }

        if let Some(pid) = record.and_then(|record| record.pid)
            && !self.rules.vocabulary.is_forking(parsed.program)
        {
            self.restarts.follow(path, &self.host, self.now, &parsed, pid);
        }

        self.remember(line, number, offset);
    }

    fn remember(&mut self, line: &[u8], number: u64, offset: u64) {
        self.newest = (self.newest + 1) % LINES_BEFORE;
        let slot = &mut self.previous[self.newest];
        let mut text = slot.take().map_or_else(Vec::new, |(.., text)| text);
        text.clear();
        text.extend_from_slice(&line[..line.len().min(MAX_TEXT)]);
        *slot = Some((number, offset, self.now, text));
    }

    fn expand_repeat(&mut self, line: &[u8], number: u64, offset: u64) -> bool {
        let Some(count) = parse_line(line).and_then(|r| repeat_count(r.message)) else { return false };
        let Some(index) = self.last_match else { return true };
        let now = self.now;
        let text = printable(line, MAX_TEXT);
        let episode = &mut self.report.episodes[index];
        episode.count += u64::from(count);
        episode.last = Line {
            place: Place { file: Arc::clone(&self.report.path), line: number, offset },
            at: now,
            text,
        };
        true
    }

    /// Returns true if `line` matches the rule with the index `rule`, and records it in an episode. An episode is a run of
    /// close lines with the same rule, host and values of the rule's key fields.
    fn try_rule(&mut self, rule: usize, line: &[u8], number: u64, offset: u64) -> bool {
        let Some(captures) = self.rules.matches(rule, line) else { return false };
        let definition = &self.rules.rules[rule];
        let key: String = definition
            .key
            .iter()
            .filter_map(|k| captures.name(k))
            .map(|m| String::from_utf8_lossy(m.as_bytes()).into_owned() + "\u{1}")
            .collect();
        let id = (rule, self.host.clone(), key);
        let gap = definition.gap_seconds * MICROS;

        // Extend the open episode if this line follows closely, or if the rule has too many episodes already.
        if let Some(index) = self.open.get(&id).copied() {
            let crowded = !definition.boot && self.per_rule.get(&rule).copied().unwrap_or(0) >= MAX_EPISODES;
            let episode = &mut self.report.episodes[index];
            let since = self.now.micros() - episode.last.at.micros();
            let has_same_clock =
                std::mem::discriminant(&self.now) == std::mem::discriminant(&episode.last.at);
            let follows_closely = has_same_clock && since.abs() <= gap;
            if crowded || follows_closely {
                episode.count += 1;
                episode.last.at = self.now;
                episode.last.place = Place { file: Arc::clone(&self.report.path), line: number, offset };
                episode.last.text.clear();
                episode.last.text.push_str(&printable(line, MAX_TEXT));
                self.last_match = Some(index);
                return true;
            }
        }

        // Begin a new episode. Beyond the limit the line still matches but is not recorded, which is noted once.
        let episodes = self.per_rule.entry(rule).or_default();
        *episodes += 1;
        if *episodes > MAX_KEYED_EPISODES {
            if *episodes == MAX_KEYED_EPISODES + 1 {
                let detail = format!(
                    "{} matches too often; from line {number} on, its facts are incomplete",
                    definition.id
                );
                self.notice(NoticeKind::Limit, &detail);
            }
            self.last_match = None;
            return true;
        }

        let place = Place { file: Arc::clone(&self.report.path), line: number, offset };
        let first = Line { place, at: self.now, text: printable(line, MAX_TEXT) };
        let before = if definition.boot { self.line_before() } else { None };
        let episode = Episode {
            rule,
            host: self.host.clone(),
            fields: self.rules.fields(rule, &captures),
            last: first.clone(),
            first,
            count: 1,
            before,
        };

        let index = self.report.episodes.len();
        self.report.episodes.push(episode);
        self.open.insert(id, index);
        self.last_match = Some(index);
        true
    }

    /// Returns the most recent line, skipping the startup messages that a logger writes before the kernel's
    /// boot messages.
    fn line_before(&self) -> Option<Line> {
        let newest_first = (0..LINES_BEFORE).map(|back| (self.newest + LINES_BEFORE - back) % LINES_BEFORE);
        let mut lines = newest_first.filter_map(|slot| self.previous[slot].as_ref());
        let (number, offset, at, text) = lines.find(|(.., text)| {
            !LOGGER_STARTS.iter().any(|start| memchr::memmem::find(text, start.as_bytes()).is_some())
        })?;
        let place = Place { file: Arc::clone(&self.report.path), line: *number, offset: *offset };
        Some(Line { place, at: *at, text: printable(text, MAX_TEXT) })
    }

    /// Completes the report at the end of the file, and adds the notices about the file as a whole.
    fn finish(mut self) -> FileReport {
        self.count_host();
        self.trim_gaps();

        // In a log without timestamps, a few messages begin with a date. They must not date all the others.
        if self.pretty.is_none()
            && self.report.lines > EXCERPT_LINES.max(self.stamped_lines * MAX_LINES_PER_STAMP)
        {
            self.report.span = None;
        }

        let forgotten;
        (self.report.kinds, forgotten) = std::mem::take(&mut self.kinds).finish();
        self.report.restarts = std::mem::take(&mut self.restarts.found);
        if forgotten > 0 {
            let detail =
                format!("too many kinds of line; {forgotten} of the older and rarer ones cannot be quoted");
            self.notice(NoticeKind::LeftOut, &detail);
        }

        // Report backward time jumps, unless several hosts log to this file. Their lines arrive with
        // different delays, so such jumps are normal there.
        if let Some((times, line)) = self.went_back.filter(|_| self.report.hosts.len() < 2) {
            self.notice(
                NoticeKind::TimeGoesBack,
                &format!("the time goes back by a minute or more {times} times, first at line {line}"),
            );
        }

        self.report
    }
}

/// Returns true for small files whose content is needed even if they are located among logs.
fn is_kept(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    matches!(name, "hostname" | "timezone" | "machine-id" | "date" | "timedatectl" | "uptime" | "COLLECT.txt")
}

/// Returns true for command output and for files provided by the kernel or packages. Lines without a
/// timestamp in these files are not log messages.
pub fn is_state_dump(path: &str) -> bool {
    let below = |folder: &str| path.starts_with(folder) || path.contains(&format!("/{folder}"));
    ["commands/", "sos_commands/", "proc/", "sys/", "usr/"].into_iter().any(below) || is_kept(path)
}

fn hash(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |h, b| (h ^ u64::from(*b)).wrapping_mul(0x0100_0000_01b3))
}

/// Returns true if a file's first block has too many control bytes to be text. Long NUL runs are allowed,
/// because crashes leave them in logs.
fn looks_binary(block: &[u8]) -> bool {
    let head = &block[..block.len().min(4096)];
    let control = head.iter().filter(|b| matches!(**b, 1..=8 | 14..=26 | 28..=31 | 127)).count();
    let changes = head.windows(2).filter(|w| (w[0] == 0) != (w[1] == 0)).count();
    // A disk of Holdfast starts with this magic, a checksum and a small 16-bit version, and then has mostly zeros.
    let is_disk = head.starts_with(b"HOLDFAST") && head.get(13) == Some(&0);
    is_disk || control * 20 > head.len() || changes * 8 > head.len()
}

#[cfg(test)]
mod tests;
