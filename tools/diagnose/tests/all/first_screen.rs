//! Tests of the report's summary (its first screen) for generated incidents. The summary must fit a screen
//! and start with the essentials.

use crate::common::{story_report, syslog};
use crate::synth::STORIES;
use holdfast_diagnose::model::Report;
use holdfast_diagnose::report::chinese;
use holdfast_diagnose::report::{Lang, terminal};

/// Generates and analyses the incident scenario `name`. Returns the report and the text of its first screen.
fn screen(name: &str, seed: u64) -> (Report, String) {
    let report = story_report(name, seed);
    let text = terminal::render(&report, Lang::En, false);
    (report, text)
}

#[test]
fn the_first_screen_of_every_story_fits() {
    for story in &STORIES {
        let (_, text) = screen(story.name, 3);
        let lines = Vec::from_iter(text.lines().filter(|line| !line.is_empty()));
        // The lists at the foot may go beyond the 25 rows.
        assert!(lines.len() <= 32, "{}: {} lines\n{text}", story.name, lines.len());
        assert!(lines.iter().all(|line| line.chars().count() <= 120), "{}\n{text}", story.name);
    }
}

#[test]
fn the_advice_on_a_break_in_comes_before_a_repair() {
    let (_, text) = screen("incident", 1);
    let isolate = text.find("isolate the infected");
    let restore = text.find("restore the crontab");
    assert!(isolate < restore && isolate.is_some(), "{text}");
}

#[test]
fn a_split_brain_begins_with_the_loss_of_the_peer_and_not_with_a_condition_hours_before() {
    let (report, text) = screen("split-brain", 1);
    let rule = |id: &String| report.facts.iter().find(|f| f.id == *id).map(|f| f.rule.as_str());
    let into =
        report.causes[0].chain.iter().find(|e| rule(&e.to) == Some("drbd.split-brain")).expect("a step");
    assert_eq!(rule(&into.from), Some("drbd.conn-lost"));
    for words in ["DRBD lost its peer", "corosync lost its token", "members left the corosync cluster"] {
        assert!(text.contains(words), "{words}: {text}");
    }
}

#[test]
fn a_torn_crontab_is_on_the_first_screen_with_its_byte_and_its_nuls() {
    let (_, text) = screen("crontab-torn", 1);
    for words in ["NUL bytes at offset", "cron drops the whole table", "restore the crontab"] {
        assert!(text.contains(words), "{words}: {text}");
    }
}

#[test]
fn one_line_yields_one_cause_and_advice_fits_the_failure() {
    let (report, _) = screen("oom-storage", 1);
    let own = report.causes.iter().filter(|c| c.consequence_of.is_none()).map(|c| c.id.as_str());
    assert_eq!(own.collect::<Vec<_>>(), ["oom-storage-daemon"]);
    let report = syslog(
        "Mar  3 10:00:01 n1 kernel: [9.1] sd 4:0:0:0: [sdc] tag#0 Sense Key : Medium Error [current]\n",
    );
    let todo: Vec<&str> = report.recommendations.iter().map(|r| &*r.text).collect();
    assert_eq!(
        todo,
        ["save the SMART data (smartctl -x DEV), and replace the device if they confirm the errors"]
    );
    assert!(report.recommendations.iter().all(|r| !r.facts.is_empty()));
}

#[test]
fn details_have_what_supports_and_what_contradicts_each_cause() {
    let report = syslog(
        "Mar  3 09:59:01 n1 chronyd[4]: System clock was stepped by 31536000.120334 seconds\n\
         Mar  3 10:00:01 n1 containerd[7]: error=\"x509: certificate has expired or is not yet valid\"\n",
    );
    let text = terminal::render(&report, Lang::En, true);
    let details = text.split("== causes").nth(1).expect("details");
    let of = |id: &str| {
        details.split(&format!(". {id} [")).nth(1).and_then(|t| t.split("\n== ").next()).expect("a cause")
    };
    assert!(of("certificate-expired").contains("contradicted by: F1"), "{details}");
    assert!(of("clock-step").contains("begins with: F1"), "{details}");
}

#[test]
fn without_a_cause_the_screen_says_what_failed_and_where() {
    let (report, text) = screen("insufficient", 3);
    assert!(report.causes.is_empty());
    assert!(
        text.lines()
            .next()
            .is_some_and(|first| first.contains(": the host stopped without an orderly shutdown")),
        "{text}"
    );
    // An impact that the cause does not explain is described in words, not only by ID.
    let (_, text) = screen("fencing-stuck", 3);
    assert!(text.contains("no way leads from fencing-failed to these impacts: kvm01 "), "{text}");
}

#[test]
fn a_chinese_report_has_no_english_text_of_its_own() {
    let is_chinese = |text: &str| text.chars().any(|c| ('\u{4e00}'..='\u{9fff}').contains(&c));
    let mut seen = 0;
    for name in ["incident", "split-brain", "insufficient", "crontab-torn", "healthy"] {
        let mut report = story_report(name, 5);
        chinese::translate(&mut report);

        let missing = report.missing_evidence.iter().flat_map(|m| [&m.file, &m.would_show]);
        let causes = report.causes.iter();
        let said = causes.clone().flat_map(|c| c.single_points_of_failure.iter().chain([&c.prevented_by]));
        let steps = causes.flat_map(|c| &c.chain).map(|e| &e.mechanism);
        let todo = report.recommendations.iter().flat_map(|r| [&r.urgency, &r.owner, &r.text]);
        let open = report.contradictions.iter().map(|c| &c.text);
        let refuted = report.facts.iter().map(|f| &f.refuted_by);

        for text in missing.chain(said).chain(steps).chain(todo).chain(open).chain(refuted) {
            let text = text.to_string();
            assert!(is_chinese(&text), "{name}: {text}");
            seen += 1;
        }
        assert!(
            report.facts.iter().all(|f| is_chinese(&f.title_zh)) && is_chinese(&report.summary.headline_zh)
        );
    }

    assert!(seen > 100, "{seen}");
}
