//! Tests with logs and events recorded from real Holdfast daemons.
//!
//! In the first scenario, two of three hosts are killed while a client writes; the logs exist as text and as
//! JSON. In the second, a host starts with a disk whose superblocks were overwritten. The events were given the
//! subjects and clues that the rules read after they were recorded.

use std::path::Path;

use crate::common::{read, report};
use holdfast_diagnose::conclusion::lead_with;
use holdfast_diagnose::model::{Report, Verdict};
use holdfast_why::Explanation;

fn real(name: &str) -> Report {
    read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/holdfast").join(name))
}

fn rules_of(report: &Report, host: &str) -> Vec<String> {
    report.facts.iter().filter(|f| f.host == host).map(|f| f.rule.clone()).collect()
}

/// Returns the value of `field` for every fact of a rule on a host.
fn values<'a>(report: &'a Report, host: &str, rule: &str, field: &str) -> Vec<&'a str> {
    let found = report.facts.iter().filter(|f| f.host == host && f.rule == rule);
    found.map(|f| f.fields[field].as_str()).collect()
}

#[test]
fn two_hosts_away_explain_why_writes_and_control_wait() {
    let report = real("two-hosts-away");
    let seen = rules_of(&report, "host1");
    for rule in ["holdfast.host-dead", "holdfast.quorum-wait", "holdfast.no-majority", "holdfast.resumed"] {
        assert!(seen.iter().any(|r| r == rule), "{rule}: {seen:?}");
    }
    assert_eq!(report.causes.first().map(|c| c.id.as_str()), Some("holdfast-hosts-away"));
    let wait = report.facts.iter().find(|f| f.rule == "holdfast.quorum-wait").expect("a wait");
    // The fact must start exactly at the `time_ms` of the recorded event.
    assert_eq!(wait.start_micros, Some(1_795_559_990_043_000));
}

#[test]
fn a_refused_disk_explains_the_copy_that_left() {
    let report = real("disk-refused");
    assert_eq!(report.causes.first().map(|c| c.id.as_str()), Some("holdfast-disk-refused"));
    let refused = report.facts.iter().find(|f| f.rule == "holdfast.disk-refused").expect("a refusal");
    assert_eq!(refused.host, "host3");
    assert!(refused.title.contains("both superblocks are damaged"), "{}", refused.title);
    let dropped = report.facts.iter().find(|f| f.rule == "holdfast.copy-dropped").expect("a drop");
    assert_eq!((dropped.host.as_str(), dropped.fields["host"].as_str()), ("host1", "3"));
    assert!(rules_of(&report, "host1").iter().any(|r| r == "holdfast.epoch-over"));
}

#[test]
fn json_and_text_logs_give_the_same_result() {
    // This bundle has no event log, so all facts must come from the daemons' JSON logs.
    let report = real("two-hosts-away-json");
    assert_eq!(values(&report, "host1", "holdfast.host-dead", "n3"), ["2", "3"]);
    let wait = report.facts.iter().find(|f| f.rule == "holdfast.no-majority").expect("no majority");
    // The three log lines about the missing majority must merge into one fact, which starts at
    // 20:06:11.059317.
    assert_eq!((wait.count, wait.start_micros), (3, Some(1_795_637_171_059_317)));
    let runs = values(&report, "host2", "holdfast.started", "r3");
    assert_eq!(runs, ["1", "3"], "the run that was killed and the one after it");
}

#[test]
fn a_refused_disk_is_read_from_a_log_as_text_and_as_json() {
    for line in [
        r#"2026-11-24T23:01:41.314Z ERROR holdfast_daemon::control: a disk is not used disk=ed4f0a2b why="both superblocks are damaged""#,
        r#"{"timestamp":"2026-11-24T23:01:41.314Z","level":"ERROR","fields":{"message":"a disk is not used","disk":"ed4f0a2b","why":"both superblocks are damaged"},"target":"holdfast_daemon::control"}"#,
    ] {
        let dir = tempfile::tempdir().expect("a folder");
        std::fs::create_dir(dir.path().join("host3")).expect("made");
        std::fs::write(dir.path().join("host3/holdfast.log"), format!("{line}\n")).expect("written");
        let report = read(dir.path());
        assert_eq!(report.causes.first().map(|c| c.id.as_str()), Some("holdfast-disk-refused"), "{line}");
        let title = &report.facts.iter().find(|f| f.rule == "holdfast.disk-refused").expect("a fact").title;
        assert!(title.ends_with("both superblocks are damaged"), "{title}");
    }
}

/// Two hosts that declare each other dead within 100 ms were both running, so the network was partitioned. If 30 s lie
/// between, or both declare a third host dead, a host was away instead.
#[test]
fn hosts_that_declare_each_other_dead_at_once_have_lost_their_network() {
    // Returns the event log in which `host` declares the host `dead` dead and then reports a wait.
    let events = |host: u32, dead: u32, after_ms: u64| {
        let at = 1_795_559_990_000 + after_ms;
        let subjects = [
            format!(r#""host":"{dead}","liveness":"dead","name":"host{dead}""#),
            r#""waited_ms":"1000""#.into(),
        ];
        String::from_iter(subjects.map(|subjects| {
            format!("0dfa63dc {{\"seq\":1,\"time_ms\":{at},\"host\":{host},\"level\":\"warning\",\"message\":\"any words\",\"subjects\":{{{subjects}}}}}\n")
        }))
    };

    for (first, second, cause) in [
        (events(1, 2, 0), events(2, 1, 100), "holdfast-partition"),
        (events(1, 2, 0), events(2, 1, 30_000), "holdfast-hosts-away"),
        (events(1, 3, 0), events(2, 3, 100), "holdfast-hosts-away"),
    ] {
        let seen = report(&[
            ("n1/var/lib/holdfast/daemon.log", "2026-11-24T22:39:49.999000Z  INFO holdfast_consensus::director: failure detector host=2 liveness=Dead\n".into()),
("n1/var/lib/holdfast/events/1.jsonl", first),
            ("n2/var/lib/holdfast/events/1.jsonl", second),
        ]);

        assert_eq!(seen.causes[0].id, cause);
        assert!(
            seen.recommendations.iter().all(|advice| advice.cause == cause),
            "{:?}",
            seen.recommendations
        );
    }
}

#[test]
fn a_power_off_explains_a_dead_host() {
    let seen = report(&[
        (
            "n2/var/log/syslog",
            "2026-11-24T22:39:45.000000+00:00 n2 systemd-logind[512]: System is powering down.\n",
        ),
        (
            "n1/var/lib/holdfast/daemon.log",
            "2026-11-24T22:39:49.999000Z  INFO holdfast_consensus::director: failure detector host=2 liveness=Dead\n",
        ),
    ]);
    let cause = &seen.causes[0];
    let death = seen.facts.iter().find(|f| f.rule == "holdfast.host-dead");
    assert_eq!(cause.id, "admin-reboot");
    assert!(cause.explains.contains(&death.expect("a dead host").id), "{cause:?}");
}

#[test]
fn a_line_of_holdfast_has_the_level_that_it_states_whatever_its_words() {
    for line in [
        "2026-11-24T23:01:41.314Z  LEVEL holdfast_daemon::control: TEXT",
        "2026-11-24T23:01:41.314Z n1 holdfast[7]: 2026-11-24T23:01:41.314Z  LEVEL holdfast_daemon::control: TEXT",
        r#"{"seq":1,"time_ms":1795561301314,"host":1,"level":"LEVEL","message":"TEXT"}"#,
    ] {
        for (level, text, verdict) in [
            ("INFO", "cannot use the failed thing", Verdict::NothingNew),
            ("ERROR", "all is well", Verdict::SomethingFailed),
        ] {
            let line = line.replace("LEVEL", level).replace("TEXT", text) + "\n";
            assert_eq!(report(&[("n1/var/log/holdfast.log", &line)]).summary.verdict, verdict, "{line}");
        }
    }
}

#[test]
fn the_conclusion_replaces_what_the_rules_make_of_holdfasts_lines() {
    let mut seen = real("two-hosts-away");
    lead_with(
        &mut seen,
        Explanation { headline: "Host b is away.".into(), at_ms: Some(1), ..Default::default() },
    );
    assert_eq!((&*seen.summary.headline, seen.summary.verdict), ("Host b is away", Verdict::SomethingFailed));
    assert!(seen.causes.is_empty() && seen.recommendations.is_empty(), "{:?}", seen.causes);

    let dead =
        "2026-11-24T22:39:49Z  INFO holdfast_consensus::director: failure detector host=2 liveness=Dead\n";
    for (more, is_excused) in [("", true), ("2026-11-24T22:39:50Z ERROR holdfast_daemon::run: odd\n", false)]
    {
        let mut seen = report(&[("n1/var/lib/holdfast/daemon.log", format!("{dead}{more}"))]);
        lead_with(&mut seen, Explanation::default());
        assert_eq!(seen.summary.headline.starts_with("The cluster knows no fault"), is_excused);
    }
}

#[test]
fn a_cause_in_other_logs_leads_before_an_old_conclusion_and_does_not_settle_an_open_one() {
    let panic = "2026-11-24T22:39:49+00:00 n1 kernel: [128.000001] Kernel panic - not syncing: x\n";
    for (age_ms, verdict) in [(3_600_000, Verdict::CauseFound), (0, Verdict::SomethingFailed)] {
        let mut seen = report(&[("n1/var/log/syslog", panic)]);
        lead_with(&mut seen, Explanation { at_ms: Some(1_795_559_989_000 - age_ms), ..Default::default() });
        assert_eq!((seen.summary.verdict, seen.summary.main_cause.is_some()), (verdict, age_ms > 0));
        assert!(!seen.causes.is_empty());
    }
}
