//! The report as plain text: the first screen, then the details.
//!
//! The output contains no control codes, and every claim cites a file and line.

use std::fmt::Write as _;

use super::{Lang, first_screen, lines};
use crate::model::{CauseOut, FactOut, Quote, Report};
use crate::rules::Severity;

/// Renders the report; `details` adds everything after the first screen.
pub fn render(report: &Report, lang: Lang, details: bool) -> String {
    let mut out = first_screen::render(report, lang);
    if details {
        render_details(&mut out, report, lang);
    }
    out
}

// Writing to a `String` cannot fail, so the functions below ignore the result of `writeln!`.

fn section(out: &mut String, title: &str, lines: impl Iterator<Item = String>) {
    let lines: Vec<String> = lines.collect();
    if !lines.is_empty() {
        let _ = writeln!(out, "\n== {title}");
        for line in lines {
            let _ = writeln!(out, "- {line}");
        }
    }
}

/// Appends up to eight fact IDs to a text.
fn with_ids(text: &str, ids: &[String]) -> String {
    if ids.is_empty() {
        return text.to_owned();
    }
    let more = if ids.len() > 8 { " ..." } else { "" };
    format!("{text} [{}{more}]", ids[..ids.len().min(8)].join(" "))
}

/// Returns true if a fact is listed. Informational facts with many lines are omitted.
fn worth_details(fact: &FactOut) -> bool {
    fact.severity > Severity::Info || fact.count < 50
}

/// Formats a line with its whole path and header.
fn cited(line: &Quote) -> String {
    let history = String::from_iter(line.history.iter().map(|history| format!("; {history}")));
    format!(
        "{}:{} (x{}{history}): {}",
        line.evidence.file, line.evidence.line, line.count, line.evidence.text
    )
}

/// Appends the sections that follow the first screen, from the selected lines to the first 50 notices. Writing to a
/// `String` cannot fail, so the results are ignored.
fn render_details(out: &mut String, report: &Report, lang: Lang) {
    if !report.lines.is_empty() {
        let _ =
            write!(out, "\n== {}\n{}", lang.pick("selected lines", "所选日志行"), lines::all(report, lang));
    }

    if !report.causes.is_empty() {
        let _ = writeln!(out, "\n== {}", lang.pick("causes", "原因"));
    }
    for cause in &report.causes {
        render_cause(out, cause, lang);
    }

    section(
        out,
        lang.pick("does not fit", "矛盾"),
        report.contradictions.iter().map(|c| with_ids(&c.text.to_string(), &c.facts)),
    );
    section(
        out,
        lang.pick("would decide more", "缺少的证据"),
        report
            .missing_evidence
            .iter()
            .map(|m| with_ids(&format!("{}: {} ({})", m.file, m.would_show, m.how), &m.facts)),
    );
    section(
        out,
        lang.pick("to do", "建议"),
        report
            .recommendations
            .iter()
            .map(|r| with_ids(&format!("[{}] {}: {} ({})", r.urgency, r.owner, r.text, r.cause), &r.facts)),
    );

    render_hosts(out, report, lang);
    render_facts(out, report, lang);

    section(
        out,
        lang.pick("other moments", "其他时刻"),
        report.other_moments.iter().flat_map(|it| &it.lines).map(cited),
    );
    section(out, lang.pick("repeated or at boot", "重复或启动时出现"), report.recurring.iter().map(cited));
    section(
        out,
        lang.pick("read with a remark", "读取说明"),
        report.notices.iter().take(50).map(|n| format!("{} [{}] {}", n.path, n.kind, n.detail)),
    );
}

fn render_hosts(out: &mut String, report: &Report, lang: Lang) {
    let _ = writeln!(out, "\n== {}", lang.pick("hosts", "主机"));
    for host in &report.hosts {
        let _ = writeln!(out, "{}: {} ({}); clock {}", host.name, host.zone, host.zone_evidence, host.clock);
        for evidence in &host.year_evidence {
            let _ = writeln!(out, "  year {evidence}");
        }
        for boot in &host.boots {
            let word = match boot.clean {
                Some(true) => lang.pick("after an orderly shutdown", "正常关机之后"),
                Some(false) => lang.pick("unclean", "非正常"),
                None => lang.pick("after what, no log is left that would tell", "没有日志可说明此前情况"),
            };
            let _ = writeln!(out, "  {} {} {word}", lang.pick("boot", "启动"), boot.at);
        }
    }
}

fn render_facts(out: &mut String, report: &Report, lang: Lang) {
    let _ = writeln!(out, "\n== {}", lang.pick("facts", "事实"));
    for fact in report.facts.iter().filter(|fact| worth_details(fact)) {
        let at = fact.start.as_deref().unwrap_or("-");
        let until = if fact.end != fact.start {
            format!("..{}", fact.end.as_deref().unwrap_or(""))
        } else {
            String::new()
        };
        let _ = writeln!(
            out,
            "{} {at}{until} {} [{:?}] {} (x{}) {}",
            fact.id,
            fact.host,
            fact.severity,
            fact.rule,
            fact.count,
            lang.pick(&fact.title, &fact.title_zh)
        );
        for proof in &fact.evidence {
            let _ = writeln!(out, "    {}:{} @{}: {}", proof.file, proof.line, proof.offset, proof.text);
        }
        let _ = writeln!(out, "    {} {}", lang.pick("refuted by:", "可被推翻："), fact.refuted_by);
    }
}

/// Renders all evidence for and against a cause, and its consequences.
fn render_cause(out: &mut String, cause: &CauseOut, lang: Lang) {
    let title = lang.pick(&cause.title, &cause.title_zh);
    let _ = writeln!(out, "{}. {} [{}, {:.2}] {title}", cause.rank, cause.id, cause.confidence, cause.score);
    if let Some(of) = &cause.consequence_of {
        let _ = writeln!(out, "   {} {of}", lang.pick("follows from", "源自"));
    }

    for (word, ids) in [
        (lang.pick("begins with", "始于"), &cause.roots),
        (lang.pick("explains", "解释"), &cause.explains),
        (lang.pick("supported by", "支持"), &cause.supports),
        (lang.pick("contradicted by", "反对"), &cause.contradicts),
        (lang.pick("leaves open", "未解释"), &cause.unexplained),
    ] {
        if !ids.is_empty() {
            let more = if ids.len() > 40 { format!(" (+{})", ids.len() - 40) } else { String::new() };
            let ids = ids.iter().take(40).map(String::as_str).collect::<Vec<_>>().join(" ");
            let _ = writeln!(out, "   {word}: {ids}{more}");
        }
    }

    for edge in &cause.chain {
        let delay = edge.delay_seconds.map_or(String::new(), |d| format!(" {d:+.0} s"));
        let other = if edge.alternative.is_empty() {
            String::new()
        } else {
            format!("; {} {}", lang.pick("or:", "或："), edge.alternative)
        };
        let _ = writeln!(out, "   {} -> {}{delay}: {}{other}", edge.from, edge.to, edge.mechanism);
    }

    for point in &cause.single_points_of_failure {
        let _ = writeln!(out, "   {}: {point}", lang.pick("weak point", "薄弱环节"));
    }
    let _ = writeln!(out, "   {}: {}", lang.pick("prevented by", "本可由此避免"), cause.prevented_by);
}
