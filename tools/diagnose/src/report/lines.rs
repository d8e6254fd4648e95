//! Lays out the quoted lines of a report under their headings.

use std::collections::{BTreeMap, BTreeSet};

use super::Lang;
use super::wrap::{COLUMNS, columns, paragraph, rows, truncate, truncate_start};
use crate::model::{Quote, Report};
use crate::resolve::UNKNOWN_HOST;

/// Maximum length of a message. The most important line may have twice as much.
const MESSAGE_COLUMNS: usize = 300;
/// Maximum number of error codes that are explained.
const MAX_REASONS: usize = 2;
/// A quote beside a title is left out if it would be shorter than this.
const MIN_QUOTE_COLUMNS: usize = 20;
/// Width of the time before a line, with its margins.
const TIME_COLUMNS: usize = 12;

/// Maximum number of rows of the first lead, and of each other one.
const FIRST_LEAD_ROWS: usize = 3;
const LEAD_ROWS: usize = 2;

/// The lines to show, by rank, each with a flag that is false if the line is cut to one row.
type Shown = BTreeMap<usize, bool>;

/// The leads at the top of the screen.
#[derive(Default)]
pub struct Leads {
    pub text: String,
    /// The ranks of the lines that `text` quotes whole.
    whole: BTreeSet<usize>,
}

/// Returns the leads that fit into `room` rows, each marked with `>`.
pub fn leads(report: &Report, room: usize) -> Leads {
    let mut leads = Leads::default();
    let Some(first) = report.leads.first() else { return leads };
    for line in &report.leads {
        let limit = if leads.text.is_empty() { FIRST_LEAD_ROWS } else { LEAD_ROWS };
        let limit = limit.min(room.saturating_sub(rows(&leads.text)));
        if limit == 0 {
            break;
        }

        // The headline has named the day and the host of the first lead.
        let mut parts = Vec::from_iter(line.at.as_deref().map(|at| {
            let is_same_day = first.at.as_deref().and_then(|at| at.get(..10)) == at.get(..10);
            if is_same_day { time_of_day(at) } else { at.get(..19).unwrap_or(at) }.to_owned()
        }));
        let is_elsewhere = line.at.is_some() && line.host != first.host && line.host != UNKNOWN_HOST;
        parts.extend(is_elsewhere.then(|| line.host.clone()));
        parts.extend((!line.speaker.is_empty()).then(|| format!("{}:", line.speaker)));
        parts.extend(line.message.split_whitespace().map(str::to_owned));

        let whole = parts.join(" ");
        let wrap = |columns| {
            let mut text = String::new();
            paragraph(&mut text, "> ", 4, &truncate(&whole, columns));
            text
        };
        let fitting =
            (MIN_QUOTE_COLUMNS..=limit * COLUMNS).rev().find(|columns| rows(&wrap(*columns)) <= limit);
        let width = fitting.unwrap_or(MIN_QUOTE_COLUMNS);
        leads.text += &wrap(width);
        leads.whole.extend((columns(&whole) <= width).then_some(line.rank));

        // A citation does not get a row of its own, because the lines below cite it too.
        let cited = citation(line);
        if columns(leads.text.lines().next_back().unwrap_or_default()) + 2 + columns(&cited) <= COLUMNS {
            cite(&mut leads.text, &cited);
        }
    }
    leads
}

/// Returns the most important lines that fit into `room` rows.
///
/// Each step of a causal chain first gets one row. The mechanisms of the steps are added if all lines fit. If the moment
/// has new lines, its usual complaints share one row.
pub fn fitting(report: &Report, lang: Lang, room: usize, leads: &Leads) -> String {
    let mut ranked = Vec::from_iter(&report.lines);
    ranked.sort_by_key(|line| line.rank);
    let has_new = report.leads.iter().any(|lead| lead.rank > 0 && !lead.is_usual());
    let is_lead = |line: &Quote| report.leads.iter().any(|lead| lead.rank == line.rank);
    let usual = Vec::from_iter(ranked.extract_if(.., |line| has_new && line.is_usual() && !is_lead(line)));
    let folded = folded(&usual, lang);
    let room = room.saturating_sub(rows(&folded));

    // A lead is repeated only if rows remain, unless it gains a title or an explanation here.
    let steps = ranked.iter().filter(|line| line.title.is_some() && line.rank <= room);
    let (repeated, fresh): (Vec<&Quote>, Vec<&Quote>) = ranked.iter().partition(|line| {
        leads.whole.contains(&line.rank) && (line.title.is_some() || line.annotation.reason.is_none())
    });
    let whole = fresh.into_iter().chain(repeated).map(|line| (line.rank, true));

    let mut shown = Shown::new();
    for (rank, is_whole) in steps.map(|line| (line.rank, false)).chain(whole) {
        // The leads must not cost the chain a step.
        let room = if is_whole { room } else { room + rows(&leads.text) };
        let mut more = shown.clone();
        more.insert(rank, is_whole);
        if shown.is_empty() || rows(&layout(report, lang, &more, false)) <= room {
            shown = more;
        }
    }
    let text = Some(layout(report, lang, &shown, true)).filter(|text| rows(text) <= room);
    text.unwrap_or_else(|| layout(report, lang, &shown, false)) + &folded
}

/// Returns one row for the complaints that also came on other days. It quotes the first of them.
fn folded(usual: &[&Quote], lang: Lang) -> String {
    let Some(first) = usual.first() else { return String::new() };
    let label = match lang {
        Lang::En => format!("Also on other days ({} folded)", usual.len()),
        Lang::Zh => format!("其他日期也出现（已折叠 {} 行）", usual.len()),
    };
    let speaker = if first.speaker.is_empty() { String::new() } else { format!("{}: ", first.speaker) };
    truncate(&format!("  {label}: {speaker}{}", first.message.trim()), COLUMNS) + "\n"
}

/// Returns all lines.
pub fn all(report: &Report, lang: Lang) -> String {
    layout(report, lang, &report.lines.iter().map(|line| (line.rank, true)).collect(), true)
}

/// Returns the file's name and the line's number, such as `syslog:120`.
pub fn citation(line: &Quote) -> String {
    match &line.evidence {
        // The names of the event log's files have twenty digits, which are too long to cite.
        proof if proof.file.contains("events/00") => {
            format!("events/*{}:{}", proof.file_name().trim_start_matches('0'), proof.line)
        }
        proof if proof.line > 0 => format!("{}:{}", proof.file_name(), proof.line),
        proof => format!("{} @{}", proof.file_name(), proof.offset),
    }
}

/// Returns `18:14:49` for `2016-01-07T18:14:49+08:00`.
pub fn time_of_day(at: &str) -> &str {
    at.get(11..19).unwrap_or(at)
}

/// Formats the quoted log lines in sections with headings. `ranks` holds the ranks of the lines to show, each with whether
/// its text may take more than one row. With `has_mechanisms`, a line also says why it follows from its cause.
fn layout(report: &Report, lang: Lang, ranks: &Shown, has_mechanisms: bool) -> String {
    let shown = Vec::from_iter(report.lines.iter().filter(|line| ranks.contains_key(&line.rank)));

    // Choose the lines whose error code gets an explanation. Each code is explained once.
    let mut explained =
        Vec::from_iter(shown.iter().filter(|line| line.title.is_none() && line.annotation.reason.is_some()));
    explained.sort_by_key(|line| line.rank);
    let mut names = BTreeSet::new();
    explained.retain(|line| names.insert(line.annotation.reason.as_ref().map(|reason| &reason.name)));
    // An error that also occurs on other days is explained only if it is the most important one.
    let first = explained.first().map(|line| line.rank);
    explained.retain(|line| line.history.is_none() || Some(line.rank) == first);
    explained.truncate(MAX_REASONS);

    let mut out = String::new();
    let mut awaits_first_dated = true;
    for section in shown.chunk_by(|a, b| section(a) == section(b)) {
        let has_hosts = section.iter().any(|line| line.host != section[0].host);
        let is_dated = section[0].at.is_some();
        out += if out.is_empty() { "" } else { "\n" };
        paragraph(
            &mut out,
            "",
            2,
            &heading(report, section[0], has_hosts, is_dated && awaits_first_dated, lang),
        );
        awaits_first_dated &= !is_dated;

        let runs = section.chunk_by(|line, next| continues(line, next));
        for (run, line) in runs.flat_map(|run| run.iter().map(move |line| (run, line))) {
            // Lines that may be one wrapped line are cited once, at their end.
            let cited = match run {
                [only] => citation(only),
                [first, .., last] if last.rank == line.rank => {
                    format!("{}-{}", citation(first), last.evidence.line)
                }
                _ => String::new(),
            };

            let margin = margin(line, line.rank != run[0].rank);
            let may_wrap = ranks[&line.rank];
            let one_row = (!may_wrap).then(|| COLUMNS.saturating_sub(margin.len() + 2 + columns(&cited)));
            row(&mut out, &margin, &text(line, has_hosts, one_row, lang), &cited);

            // Below the line, explain its error code and how to check it.
            let indent = " ".repeat(margin.len() + 2);
            let is_explained = explained.iter().any(|it| it.rank == line.rank);
            if is_explained && let Some(reason) = &line.annotation.reason {
                let other =
                    String::from_iter(reason.other_meaning.iter().map(|other| format!(", or {other}")));
                let meaning = format!("= {}: {}{other}.", reason.name, reason.meaning);
                let check = format!("Check: {}", reason.check);
                paragraph(&mut out, &indent, indent.len() + 2, &meaning);
                // A command stays in one row, so that it can be copied.
                let last_row = out.lines().next_back().unwrap_or_default();
                let fits_in_last_row = columns(last_row) + 1 + check.len() <= COLUMNS;
                if fits_in_last_row {
                    out.insert_str(out.len() - 1, &format!(" {check}"));
                } else {
                    out += &format!("{indent}  {check}\n");
                }
            }

            if let Some(because) = line.because.as_ref().filter(|_| has_mechanisms) {
                paragraph(
                    &mut out,
                    &indent,
                    indent.len() + 2,
                    &format!("{} {because}", lang.pick("because", "因为")),
                );
            }
        }
    }
    out
}

/// Returns a value that is equal for lines under one heading: their day and zone, or else their file.
fn section(line: &Quote) -> (Option<&str>, Option<&str>) {
    match &line.at {
        Some(at) => (at.get(..10), at.get(19..)),
        None => (None, Some(&line.evidence.file)),
    }
}

/// Returns true if `next` is the rest of `line`. In a file without timestamps, any line may continue the one before.
fn continues(line: &Quote, next: &Quote) -> bool {
    let is_next = line.evidence.file == next.evidence.file && line.evidence.line + 1 == next.evidence.line;
    is_next
        && line.title.is_none()
        && next.title.is_none()
        && (next.is_continuation || next.at.is_none() && next.uptime_seconds.is_none())
}

fn heading(report: &Report, line: &Quote, has_hosts: bool, names_moment: bool, lang: Lang) -> String {
    let (Some(day), Some(zone)) = section(line) else {
        return format!("{} ({})", line.evidence.file, lang.pick("no clock", "无时间"));
    };
    let host = report.hosts.iter().find(|host| host.name == line.host && !has_hosts);
    let mut text =
        format!("{}{day} (UTC{zone}", String::from_iter(host.map(|host| format!("{}, ", host.name))));
    if let Some(since) = host.and_then(|host| host.up_since.as_ref()).filter(|_| names_moment) {
        text += &format!("; {} {}", lang.pick("up since", "启动于"), since.get(..10).unwrap_or(since));
    }
    text += ")";
    if let Some(moment) = report.summary.moment.as_ref().filter(|_| names_moment) {
        let why = if report.summary.is_moment_given {
            ""
        } else {
            lang.pick(", the worst moment in the logs", "，日志中最严重的时刻")
        };
        let time =
            if moment.starts_with(day) && moment.ends_with(zone) { time_of_day(moment) } else { moment };
        text += &format!("{}{time}{why}", lang.pick(": around ", "：时刻 "));
    }
    text
}

fn margin(line: &Quote, is_continuation: bool) -> String {
    let time = line
        .at
        .as_deref()
        .map(|at| time_of_day(at).to_owned())
        .or(line.uptime_seconds.map(|up| format!("[{up}]")));
    match time {
        Some(_) if is_continuation => " ".repeat(TIME_COLUMNS),
        Some(time) => format!("  {time:<width$} ", width = TIME_COLUMNS - 3),
        None => "  ".to_owned(),
    }
}

/// Returns a line's title, speaker and message, with its count, its history, its other hosts and the names of its addresses.
/// With `one_row`, the message is cut so that the text has at most that many columns.
fn text(line: &Quote, has_hosts: bool, one_row: Option<usize>, lang: Lang) -> String {
    let mut notes = Vec::from_iter(line.names.values().map(|name| format!("= {name}")));
    notes.extend(
        line.logged_at.iter().map(|at| format!("{} {}", lang.pick("logged at", "记录于"), time_of_day(at))),
    );
    notes.extend((line.count > 1).then(|| format!("x{}", line.count)));
    notes.extend(line.history.iter().map(ToString::to_string));
    if !line.also_on.is_empty() {
        let more =
            if line.also_on.len() > 3 { format!(" +{}", line.also_on.len() - 3) } else { String::new() };
        notes.push(format!(
            "{} {}{more}",
            lang.pick("also", "另有"),
            line.also_on[..line.also_on.len().min(3)].join(", ")
        ));
    }
    let notes = if notes.is_empty() { String::new() } else { format!(" ({})", notes.join("; ")) };

    let host = if has_hosts { format!("{} ", line.host) } else { String::new() };
    let message = |limit| truncate(line.message.trim(), limit);
    let limit = MESSAGE_COLUMNS * if line.rank == 1 { 2 } else { 1 };

    let Some(title) = &line.title else {
        let speaker = if line.speaker.is_empty() { String::new() } else { format!("{}: ", line.speaker) };
        return format!("{host}{speaker}{}{notes}", message(limit));
    };

    // A line with a title quotes its message only if enough columns remain.
    let title = title.to_string();
    let title = format!("{}{title}{notes}", if title.starts_with(&host) { "" } else { &host });
    let room = one_row.map_or(limit, |row| row.saturating_sub(columns(&title) + ": \"\"".len()));
    if room < MIN_QUOTE_COLUMNS || !line.has_text() {
        return title;
    }

    // In a single row, keep the end of the message. It usually has the point, and the title covers the start.
    let quote = if one_row.is_some() { truncate_start(line.message.trim(), room) } else { message(room) };
    format!("{title}: \"{quote}\"")
}

/// Writes a text after its margin, with the citation at the right edge of its last row. A text that fits one row keeps
/// its spaces, because it may be a row of a table.
fn row(out: &mut String, margin: &str, text: &str, citation: &str) {
    if margin.len() + columns(text) + 2 + columns(citation) <= COLUMNS {
        *out += &format!("{margin}{text}\n");
    } else {
        paragraph(out, margin, margin.len() + 2, text);
    }
    if !citation.is_empty() {
        cite(out, citation);
    }
}

/// Writes a citation at the right edge of the last row, or else of a new row.
fn cite(out: &mut String, citation: &str) {
    let used = columns(out.lines().next_back().unwrap_or_default());
    let used = if used + 2 + columns(citation) <= COLUMNS { out.pop().map_or(0, |_| used) } else { 0 };
    *out += &format!("{}{citation}\n", " ".repeat(COLUMNS.saturating_sub(used + columns(citation))));
}
