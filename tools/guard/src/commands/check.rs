//! `holdfast guard check`, which writes nothing.

use super::Options;
use crate::error::Error;
use crate::host::Host;
use crate::path::{HostPath, escape};
use crate::state::State;
use crate::{output, socket};
use holdfast_alarm::GuardSummary;
use holdfast_guard_core::{Author, Finding, GuardRequest, Level, stories};
use serde_json::{Value, json};
use std::os::unix::ffi::OsStrExt;
use std::process::ExitCode;

const MAX_HOST_NAME_BYTES: usize = 64;

/// Runs `guard check`: examines the host once, and prints the findings and the `limits` that kept something from being
/// checked. The exit code is 1 if any finding is more than a note.
pub fn run(options: &Options<'_>) -> Result<ExitCode, Error> {
    let (state, limits) = match options.history() {
        Ok(state) => (Some(state.clone()), limits(&state)),
        // A tree without a history still has findings, unless the operator has asked for that history.
        Err(error) if options.chosen_state().is_some() => return Err(error),
        Err(Error::StateNeeded) => (None, Vec::new()),
        Err(error) => (None, vec![format!("authors and accepted findings: {error}")]),
    };

    let mut host = options.host(state.as_ref())?;
    super::examine(&mut host);
    require_files(&host)?;

    let name = host_name(&host);
    let findings = host.findings();
    let mut not_checked = host.not_checked();
    not_checked.extend(Vec::from_iter(limits.into_iter().filter(|limit| !not_checked.contains(limit))));

    if options.json {
        let findings = Vec::from_iter(findings.iter().map(|finding| to_json(finding, &name)));
        output::json(&json!({ "findings": findings, "not_checked": not_checked }));
    } else {
        output::line(format!("{name}: {}.", headline(&findings, host.files().count())));
        print_stories(&findings);
        if !findings.is_empty() && (options.path("root").is_some() || options.path("state").is_some()) {
            let [root, state] = [Some(host.root()), state.as_ref().map(State::folder)].map(|path| {
                path.map_or(String::from("DIR"), |path| {
                    holdfast_text::shell_word(&escape(path.as_os_str().as_bytes())).into_owned()
                })
            });
            output::line(format!(
                "\nFor this tree, `restore` and `accept` also need: --root {root} --state {state}"
            ));
        }
        print_not_checked(&not_checked);
    }

    // A clean result is not reliable while packages are being installed.
    let has_findings = findings.iter().any(|finding| finding.fact.level > Level::Note);
    if !has_findings && host.is_installing() {
        return Err(Error::Installing);
    }
    Ok(ExitCode::from(u8::from(has_findings)))
}

/// Fails if no file could be read, because "no findings" would then be a guess.
pub fn require_files(host: &Host) -> Result<(), Error> {
    if host.files().next().is_some() {
        return Ok(());
    }
    let mut reasons = vec!["it has no readable /etc/crontab, /etc/passwd or other watched file".to_owned()];
    reasons.extend(host.not_checked().into_iter().take(1));
    Err(Error::NothingChecked { root: host.root().into(), why: reasons.join("; ") })
}

/// Asks the watching guard which things it cannot check. Its state folder may be too full to store that list.
fn limits(state: &State) -> Vec<String> {
    if !state.is_watched() {
        return vec!["the authors of new changes, and interfaces: no guard is watching".into()];
    }
    let summary = socket::ask::<GuardSummary>(state, GuardRequest::Summary);
    let silent =
        || vec!["the authors of new changes, and interfaces: the watching guard does not answer".into()];
    summary.map_or_else(silent, |summary| summary.not_checked)
}

fn host_name(host: &Host) -> String {
    let content =
        host.tree().read(&HostPath::new("/etc/hostname")).ok().flatten().and_then(|file| file.content);
    let name = content.as_deref().map(<[u8]>::trim_ascii);
    let is_name = |name: &&[u8]| {
        (1..=MAX_HOST_NAME_BYTES).contains(&name.len()) && name.iter().all(u8::is_ascii_graphic)
    };
    escape(name.filter(is_name).unwrap_or(host.root().as_os_str().as_bytes()))
}

fn headline(findings: &[Finding], files: usize) -> String {
    let count = |level, noun| {
        let count = findings.iter().filter(|finding| finding.fact.level == level).count();
        (count > 0).then(|| output::count(count, noun))
    };
    let counts = [
        count(Level::Critical, "critical finding"),
        count(Level::Warning, "warning"),
        count(Level::Note, "note"),
    ];
    match Vec::from_iter(counts.into_iter().flatten()) {
        counts if counts.is_empty() => format!("no findings in {}", output::count(files, "watched file")),
        counts => counts.join(" and "),
    }
}

fn print_stories(findings: &[Finding]) {
    let stories = stories(findings);
    for (actor, story) in &stories {
        let count = output::count(story.len(), "finding");
        match actor {
            Some(actor) => output::line(format!("\n== {count} by {actor}")),
            None if stories.len() > 1 => output::line(format!("\n== {count} without one known author")),
            None => {}
        }
        story.iter().copied().for_each(print);
    }
    if findings.iter().any(|it| it.fact.level == Level::Critical && !it.fact.code.is_damage()) {
        output::line(
            "\nIf you cannot explain a critical finding, follow \"After a break-in\" in the manual (break-in.md).",
        );
    }
}

fn print(finding: &Finding) {
    let Finding { fact, since, authors, details, advice, .. } = finding;
    let level = fact.level;
    let code = output::name(fact.code);
    output::line(format!("\n{level} {} {code}  {}", finding.id(), finding.place()));
    let lines = fact.quote.iter().chain([&fact.text]).cloned();
    let lines = lines.chain(since.map(|since| format!("since {}", output::time(since))));
    let by = |author: &Author| {
        // The heading of a story names its login.
        let login = author.login.clone().filter(|_| finding.actor().is_none());
        let pid = String::from_iter(author.processes.first().map(|it| format!(" (process {})", it.pid)));
        format!("by {}{pid}", Author { login, ..author.clone() })
    };
    let lines = lines.chain(authors.iter().map(by)).chain(details.iter().cloned());
    lines.chain([format!("next: {advice}")]).for_each(|line| output::line(format!("    {line}")));
}

pub fn print_not_checked(lines: &[String]) {
    if !lines.is_empty() {
        output::line("\nNot checked:");
        lines.iter().for_each(|line| output::line(format!("    {line}")));
    }
}

fn to_json(finding: &Finding, host: &str) -> Value {
    let Finding { fact, path, since, authors, details, advice, .. } = finding;
    json!({
        "id": finding.id(),
        "code": fact.code,
        "level": fact.level,
        "path": path,
        "line": fact.line,
        "text": fact.text,
        "quote": fact.quote,
        "since": since.map(output::time),
        "author": authors.first(),
        "other_authors": authors.get(1..).unwrap_or_default(),
        "story": finding.actor().map(|actor| actor.to_string()),
        "details": details,
        "hosts": [host],
        "advice": advice,
    })
}
