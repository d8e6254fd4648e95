//! The first screen of the report: the verdict, the likeliest lines, the lines of the moment in the order of time, and
//! what to do.
//!
//! The lines are quoted, never paraphrased, and each cites its file and line. The most important ones that fit are shown.

use holdfast_why::format_utc;

use super::Lang;
use super::lines::{self, Leads, citation, time_of_day};
use super::wrap::{COLUMNS, paragraph, rows, truncate};
use crate::model::{CauseOut, Quote, Report, Verdict};
use crate::rules::Severity;

/// Number of rows, not counting empty ones, that the screen aims at.
const ROWS: usize = 25;
/// Minimum number of rows for the quoted lines, however long the rest of the screen is.
const MIN_LINE_ROWS: usize = 17;
/// Number of rows that the opening sentences and the leads share, and the minimum for the leads.
const TOP_ROWS: usize = 6;
const MIN_LEAD_ROWS: usize = 3;
/// Maximum number of entries in each list at the foot of the screen.
const MAX_LISTED: usize = 3;

pub fn render(report: &Report, lang: Lang) -> String {
    let (head, leads) = head(report, lang);
    let foot = foot(report, lang);
    let others = |lines| other_moments(report, lang, lines) + &repeated(report, lang, 0..1);
    let room = ROWS.saturating_sub(rows(&head) + rows(&others(0)));
    let room = room.saturating_sub(rows(&foot)).max(MIN_LINE_ROWS.min(room)).max(MIN_LINE_ROWS / 2);
    let lines = lines::fitting(report, lang, room, &leads);
    // The other moments get the rows that are left.
    let left = room.saturating_sub(rows(&lines)) + rows(&others(0));
    let others =
        (1..=MAX_LISTED).rev().map(others).find(|text| rows(text) <= left).unwrap_or_else(|| others(0));
    let spare = ROWS.saturating_sub(rows(&head) + rows(&lines) + rows(&others) + rows(&foot));
    let others = others + &repeated(report, lang, 1..1 + spare.min(MAX_LISTED));
    Vec::from_iter([head, lines, others, foot].into_iter().filter(|part| !part.is_empty())).join("\n")
}

/// Returns all sentences at the top of a report.
pub fn sentences(report: &Report, lang: Lang) -> Vec<String> {
    [opening(report, lang), remarks(report, lang)].concat()
}

/// Returns the sentences that open a report: the failure, the cause or verdict, and the break-ins.
fn opening(report: &Report, lang: Lang) -> Vec<String> {
    let summary = &report.summary;
    let headline = lang.pick(&summary.headline, &summary.headline_zh);
    let (main, others): (Vec<&CauseOut>, Vec<&CauseOut>) =
        report.causes.iter().partition(|it| Some(it.rank) == summary.main_cause);
    let act_first =
        |cause| format!("{}{}", lang.pick("Act first: ", "首先处理："), break_in(report, cause, lang));

    let mut out = Vec::from_iter(summary.outcome.iter().map(ToString::to_string));
    out.push(match main.first() {
        Some(cause) if cause.is_break_in => act_first(cause),
        Some(cause) if summary.verdict == Verdict::CauseFound => {
            format!("{} ({}): {headline}", lang.pick("Cause", "原因"), cause.confidence)
        }
        Some(_) => format!("{}{headline}", lang.pick("No cause yet: ", "尚无原因：")),
        // The name of a host or file keeps its spelling.
        None if summary.verdict != Verdict::NothingNew && report.conclusion.is_none() => headline.to_owned(),
        None => capitalise(headline),
    });
    out.extend(others.into_iter().filter(|cause| cause.is_break_in).map(act_first));
    out.into_iter().map(|sentence| sentence + lang.pick(".", "。")).collect()
}

/// Returns the sentences about further faults and causes, and about what came before the failure.
fn remarks(report: &Report, lang: Lang) -> Vec<String> {
    let further = report.conclusion.iter().flat_map(|conclusion| &conclusion.other_faults);
    let mut out = Vec::from_iter(
        further.map(|fault| format!("{}{}", lang.pick("Also: ", "另外："), fault.trim_end_matches('.'))),
    );

    let others = report.causes.iter().filter(|cause| Some(cause.rank) != report.summary.main_cause);
    let also = others.filter(|cause| !cause.is_break_in && cause.consequence_of.is_none());
    out.extend(also.take(2).map(|cause| {
        format!(
            "{} ({}): {}",
            lang.pick("Also", "另外"),
            cause.confidence,
            lang.pick(&cause.title, &cause.title_zh)
        )
    }));

    out.extend(report.summary.context.iter().take(MAX_LISTED).map(ToString::to_string));
    out.into_iter().map(|sentence| sentence + lang.pick(".", "。")).collect()
}

/// Names a break-in with its hosts.
fn break_in(report: &Report, cause: &CauseOut, lang: Lang) -> String {
    let roots = report.facts.iter().filter(|fact| cause.roots.contains(&fact.id));
    let hosts = std::collections::BTreeSet::from_iter(roots.map(|fact| fact.host.as_str()));
    format!(
        "{} ({})",
        lang.pick(&cause.title, &cause.title_zh),
        listed(hosts.into_iter().map(str::to_owned), ", ")
    )
}

/// Returns the top of the first screen, and the leads that it quotes. It has the opening sentences, the evidence for them,
/// the remarks, and the hosts and files that could not be read.
fn head(report: &Report, lang: Lang) -> (String, Leads) {
    let mut out = String::new();
    let mut sentences = opening(report, lang);
    if let Some(conclusion) = &report.conclusion {
        // The conclusion is not wrapped, so the first line is the same as that of `holdfast why`.
        out += &(sentences.remove(0) + "\n");
        for evidence in conclusion.causes.iter().rev().flat_map(|claim| &claim.evidence).take(MAX_LISTED) {
            paragraph(
                &mut out,
                "  ",
                4,
                &format!("[{}, {}] {}", evidence.host_name, format_utc(evidence.at_ms), evidence.text),
            );
        }
    }

    sentences.iter().for_each(|sentence| paragraph(&mut out, "", 2, sentence));

    // The cluster's conclusion has its own evidence, and a few lines need no leads to be seen. A headline that names
    // no failure needs the new complaint directly below it.
    let room = TOP_ROWS.saturating_sub(rows(&out)).max(MIN_LEAD_ROWS);
    let remarks = remarks(report, lang);
    let is_open = report.summary.verdict == Verdict::NothingNew
        && report.leads.iter().any(|lead| lead.severity > Severity::Info && lead.history.is_none());
    let are_few = remarks.is_empty()
        && !is_open
        && report.leads.iter().all(|lead| lead.rank > 0)
        && rows(&lines::all(report, lang)) <= room;
    let leads =
        if report.conclusion.is_some() || are_few { Leads::default() } else { lines::leads(report, room) };
    out += &leads.text;
    remarks.iter().for_each(|sentence| paragraph(&mut out, "", 2, sentence));

    let silent = report.notices.iter().filter(|notice| notice.is_silent_host());
    list(
        &mut out,
        lang.pick("No logs came from: ", "未收到日志："),
        silent.map(|notice| notice.path.clone()),
    );

    // List each gap once, because the hosts of a cluster tend to lack the same things.
    let mut seen = std::collections::BTreeSet::new();
    let unread = report.notices.iter().filter(|it| it.is_unread() && !it.is_silent_host());
    let unread = unread.filter(|it| !it.path.ends_with("COLLECT.txt") || seen.insert(&it.detail));
    list(
        &mut out,
        lang.pick("Not read whole: ", "未完整读取："),
        unread.map(|it| format!("{}: {}", it.path, it.detail)),
    );
    (out, leads)
}

/// Lists each other moment with the `--at` option that selects it, and quotes `count` of its lines. If `count` is 0,
/// quotes as much of the first line as fits into one row.
fn other_moments(report: &Report, lang: Lang, count: usize) -> String {
    let mut out = String::new();
    for moment in &report.other_moments {
        let first = &moment.lines[0];
        let place = match first.logged_at.as_ref().or(first.at.as_ref()) {
            Some(at) => {
                format!("  --at {}  ", at.strip_suffix("+00:00").map_or(at.clone(), |at| format!("{at}Z")))
            }
            None => format!("  {}  ", citation(first)),
        };
        if count == 0 {
            out += &(truncate(&(place.clone() + &quote(first)), COLUMNS) + "\n");
        }
        for (line, index) in moment.lines.iter().zip(0..count) {
            let margin = if index == 0 { place.clone() } else { " ".repeat(place.len()) };
            paragraph(&mut out, &margin, margin.len() + 2, &truncate(&quote(line), COLUMNS + COLUMNS / 3));
        }
    }
    if !out.is_empty() {
        out.insert_str(0, lang.pick("Other moments\n", "其他时刻\n"));
    }
    out
}

/// Gives one row to each of the recurring complaints in `range`.
fn repeated(report: &Report, lang: Lang, range: std::ops::Range<usize>) -> String {
    let row = |line: &Quote| {
        let label = match &line.history {
            Some(history) => format!("{}{history}", lang.pick("Repeats, ", "重复出现，")),
            None => lang.pick("Repeated or at boot", "重复或启动时出现").to_owned(),
        };
        truncate(&format!("{label}: x{} {}", line.count, quote(line)), COLUMNS) + "\n"
    };
    let is_heaviest =
        |it: &Quote| report.lines.iter().any(|line| line.rank == 1 && line.message == it.message);
    report.recurring.iter().filter(|it| !is_heaviest(it)).take(range.end).skip(range.start).map(row).collect()
}

fn quote(line: &Quote) -> String {
    match (&line.title, line.message.trim()) {
        (Some(title), _) if !line.has_text() => title.to_string(),
        (_, message) if line.speaker.is_empty() => message.to_owned(),
        (_, message) => format!("{}: {message}", line.speaker),
    }
}

/// Returns the end of the first screen: weak points, contradictions, missing evidence, the next steps and the scope.
/// Without any advice, it tells how to get the first missing evidence.
fn foot(report: &Report, lang: Lang) -> String {
    let mut out = String::new();
    let weak =
        report.causes.iter().flat_map(|cause| &cause.single_points_of_failure).map(ToString::to_string);
    let mut seen = std::collections::BTreeSet::new();
    list(&mut out, lang.pick("Weak points: ", "薄弱环节："), weak.filter(|text| seen.insert(text.clone())));

    // The cause's confidence already says that it rests on its roots alone.
    let doubts = report
        .contradictions
        .iter()
        .filter(|doubt| report.causes.iter().all(|cause| cause.roots != doubt.facts));
    let doubts =
        doubts.map(|doubt| match report.facts.iter().find(|it| doubt.facts.first() == Some(&it.id)) {
            Some(fact) => format!("{}: {} {}", doubt.text, fact.host, lang.pick(&fact.title, &fact.title_zh)),
            None => doubt.text.to_string(),
        });
    list(&mut out, lang.pick("Does not fit: ", "矛盾："), doubts);

    let missing = report.missing_evidence.iter().enumerate().map(|(index, it)| match index {
        0 => format!("{} ({})", it.file, it.would_show),
        _ => it.file.to_string(),
    });
    list(&mut out, lang.pick("Missing: ", "缺少的证据："), missing);

    // Advice for later appears only if nothing is urgent. The details list all of it.
    let (urgent, later): (Vec<_>, Vec<_>) =
        report.recommendations.iter().partition(|it| &*it.urgency != "later");
    let advice = if urgent.is_empty() { later } else { urgent };
    let steps = Vec::from_iter(
        advice.iter().zip(1..=MAX_LISTED).map(|(it, number)| format!("{number}. {}", it.text)),
    );
    match report.missing_evidence.first() {
        _ if !steps.is_empty() => paragraph(&mut out, lang.pick("Do: ", "建议："), 2, &steps.join("; ")),
        Some(first) => paragraph(&mut out, lang.pick("Get it: ", "获取方法："), 2, &first.how.to_string()),
        None => {}
    }

    out + &scope(report, lang)
}

/// Describes the input that the analysis has read.
fn scope(report: &Report, lang: Lang) -> String {
    let summary = &report.summary;
    let hosts = listed(report.hosts.iter().map(|host| host.name.clone()), ", ");
    let mut text = match lang {
        Lang::En => format!("Read: {} lines in {} files", summary.lines, summary.files),
        Lang::Zh => format!("读取：{} 个文件，{} 行", summary.files, summary.lines),
    };
    if !hosts.is_empty() {
        text += &format!("{}{hosts}", lang.pick(" of ", "，"));
    }
    for (option, time) in [("--since", &summary.since), ("--until", &summary.until)] {
        text.extend(time.iter().map(|time| format!(" {option} {time}")));
    }
    if let Some(at) = summary.moment.as_ref().filter(|_| report.lines.iter().all(|line| line.at.is_none())) {
        text += &format!("; {} {}", lang.pick("no new line around", "没有新的日志行："), time_of_day(at));
    }
    let mut out = String::new();
    paragraph(&mut out, "", 2, &text);
    out
}

/// Joins the first entries, and counts the rest.
fn listed(entries: impl Iterator<Item = String>, separator: &str) -> String {
    let all = Vec::from_iter(entries);
    let shown = all[..all.len().min(MAX_LISTED + 2)].join(separator);
    all.len()
        .checked_sub(MAX_LISTED + 2)
        .filter(|more| *more > 0)
        .map_or(shown.clone(), |more| format!("{shown} (+{more})"))
}

fn list(out: &mut String, label: &str, entries: impl Iterator<Item = String>) {
    let text = listed(entries, "; ");
    if !text.is_empty() {
        paragraph(out, label, 2, &text);
    }
}

/// Converts the first letter to upper case.
fn capitalise(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map_or_else(String::new, |c| c.to_uppercase().chain(chars).collect())
}
