//! Tests that an inconclusive report names the missing evidence. Every rule for an impact or error is tested
//! in isolation.

use crate::common::{put, read, syslog};
use holdfast_diagnose::facts::id_matches;
use holdfast_diagnose::missing_evidence::needs_explanation;
use holdfast_diagnose::model::Report;
use holdfast_diagnose::rulebook::Rulebook;

fn report(files: &[(&str, &str)]) -> Report {
    let dir = tempfile::tempdir().expect("a folder");
    for (path, text) in files {
        put(dir.path(), &format!("n1/{path}"), text);
    }
    read(dir.path())
}

#[test]
fn every_failure_gets_a_cause_or_a_request_for_evidence() {
    let rules = &Rulebook::read(None).expect("the rules").rules;
    let mut alone = 0;
    for rule in rules.rules.iter().filter(|r| r.path.is_none() && needs_explanation(r.severity, r.role)) {
        // Repeat the rule's example line as often as the rule needs to produce a fact.
        let lines = format!("{}\n", rule.example).repeat(rule.at_least_lines as usize);
        let path = if rule.id.starts_with("guard.") { "journal.jsonl" } else { "var/log/syslog" };
        let report = report(&[(path, &lines)]);
        let found = report.facts.iter().find(|f| f.rule == rule.id);
        let fact = found.unwrap_or_else(|| panic!("{}: its example gives no fact", rule.id));
        let explained = !report.causes.is_empty();
        let named = report.missing_evidence.iter().any(|m| m.facts.contains(&fact.id));
        assert!(explained || named, "{}: {:?}", rule.id, report.missing_evidence);
        alone += usize::from(!explained);
        if !explained {
            assert!(
                report.missing_evidence.iter().all(|m| !m.how.is_empty() && !m.file.contains('{')),
                "{}",
                rule.id
            );
        }
    }
    assert!(alone > 20, "only {alone} rules carry no cause alone");
}

#[test]
fn no_failure_rule_uses_the_fallback_family() {
    let rules = &Rulebook::read(None).expect("the rules").rules;
    let knowledge = &Rulebook::read(None).expect("the rules").knowledge;
    let fallback = knowledge.families.len() - 1;
    for rule in rules.rules.iter().filter(|r| needs_explanation(r.severity, r.role)) {
        let family = knowledge.families.iter().position(|f| f.includes(&rule.id)).expect("the last fits all");
        assert_ne!(family, fallback, "{}", rule.id);
    }
    assert!(id_matches("*", "anything"));
}

#[test]
fn three_unclean_boots_ask_for_the_console_of_that_host() {
    let boot = |minute: u32| {
        format!(
            "Mar  3 10:{minute:02}:00 n1 systemd[1]: Started Session 4 of User root.\n\
             Mar  3 10:{minute:02}:30 n1 kernel: [    0.000000] Linux version 6.1.0-28-amd64 (x@y)\n\
             Mar  3 10:{minute:02}:32 n1 kernel: [    2.100000] a\n"
        )
    };
    let report = report(&[("var/log/syslog", &[boot(1), boot(6), boot(11)].concat())]);
    assert!(report.facts.iter().any(|f| f.rule == "host.boot-loop"), "{:?}", report.summary);
    assert!(report.causes.is_empty());
    let console = &report.missing_evidence[0];
    assert!(console.file.contains("console of n1") && console.how.contains("ipmitool"), "{console:?}");
    assert!(!console.facts.is_empty());
}

#[test]
fn evidence_is_requested_only_for_the_first_failure_of_a_chain() {
    let report = report(&[(
        "var/log/syslog",
        "Mar  3 10:00:01 n1 kernel: [9.1] Kernel panic - not syncing: x\n\
         Mar  3 10:00:20 n1 kernel: [    0.000000] Linux version 6.1.0-28-amd64 (x@y)\n\
         Mar  3 10:00:22 n1 kernel: [    2.100000] a\n",
    )]);
    assert!(report.facts.iter().any(|f| f.rule == "host.reset"));
    let files: Vec<&str> = report.missing_evidence.iter().map(|m| &*m.file).collect();
    assert!(files.iter().any(|f| f.contains("vmcore-dmesg")), "{files:?}");
    assert!(files.iter().all(|f| !f.contains("minute before")), "{files:?}");
}

#[test]
fn a_disk_path_is_not_mistaken_for_a_host() {
    let report = report(&[(
        "var/log/syslog",
        "Mar  3 10:00:01 n1 multipathd[400]: sdb: directio checker reports path is down\n\
         Mar  3 10:00:01 n1 multipathd[400]: checker failed path 8:16 in map mpatha\n\
         Mar  3 10:00:05 n1 pacemaker-controld[88]:  notice: Peer n2 was terminated (reboot) by n1 on behalf of x: OK\n",
    )]);
    let peers =
        report.missing_evidence.iter().filter(|m| &*m.would_show == "what that host saw at the same time");
    let logs: Vec<&str> = peers.filter_map(|m| m.file.strip_prefix("the logs of ")).collect();
    assert_eq!(logs, ["n2"]);
}

#[test]
fn a_cause_with_one_kind_of_evidence_is_only_rated_possible() {
    let expired = "Mar  3 10:00:00 n1 etcd: x509: certificate has expired or is not yet valid\n";
    let hang =
        "Mar  3 10:00:00 n1 kernel: [8.000001] e1000e 0000:00:1f.6 eno1: Detected Hardware Unit Hang:\n";
    let lost = "Mar  3 10:00:04 n1 corosync[900]:   [KNET  ] link: host: 2 link: 0 is down\n";
    for line in [expired, hang] {
        let alone = syslog(line);
        let cause = alone.causes.first().expect("a cause");
        assert!(cause.confidence == "possible" && cause.score < 0.5, "{} {}", cause.id, cause.score);
        let said = |r: &Report| r.contradictions.iter().any(|c| c.text.contains("of one kind alone"));
        assert!(said(&alone), "{:?}", alone.contradictions);
        let more = syslog(format!("{hang}{lost}"));
        let cause = more.causes.first().expect("a cause");
        assert!(cause.id == "nic-hang" && cause.confidence != "possible" && !said(&more), "{cause:?}");
    }
}

#[test]
fn evidence_is_requested_only_if_the_bundle_lacks_it() {
    let full = "2026-03-03T10:00:00Z n1 pumpd: write: No space left on device\n";
    let link = "2026-03-03T10:00:00Z n1 corosync[9]: [KNET  ] link: host: 2 link: 0 is down\n";
    let panic = "2026-03-03T10:00:00Z n1 kernel: Kernel panic - not syncing: x\n";
    let port = "2026-03-03T10:00:00Z n1 kernel: e1000e 0000:00:1f.6 eno2: NIC Link is Down\n";
    let df = "Filesystem Size Used Avail Use% Mounted on\n/dev/sdb1 9G 9G 0 100% /srv\n";
    let dead = r#"{"seq":1,"time_ms":1772532000000,"host":1,"level":"warning","subjects":{"host":"2","liveness":"dead","name":"n2"}}"#;
    let other = r#"{"seq":1,"time_ms":1772532000000,"host":2,"level":"info","message":"x"}"#;

    for (log, wish, added, suffices) in [
        (full, "df", ("commands/df", df), true),
        (link, "kern.log", ("var/log/all", "2026-03-03T09:00:00Z n1 kernel: x\n"), true),
        (link, "kern.log", ("var/log/all", "2026-03-03T09:00:00Z n2 kernel: x\n"), false),
        (link, "kern.log", ("var/log/kern.log.4", "2026-02-03T09:00:00Z n1 kernel: x\n"), false),
        (link, "other hosts", ("var/log/all", "2026-03-03T09:00:00Z n2 kernel: x\n"), true),
        (link, "switch", ("var/log/switch.log", "2026-03-03T09:00:00Z sw1 port: x\n"), true),
        (link, "switch", ("var/log/ovs-vswitchd.log", "2026-03-03T09:00:00Z n1 ovs: x\n"), false),
        (port, "counters", ("commands/ethtool_-S_eno2", "rx_packets: 4\n"), true),
        (panic, "vmcore", ("var/crash/vmcore-dmesg.txt", "[    1.000000] x\n"), true),
        (dead, "hosts that are away", ("var/log/other.jsonl", other), true),
    ] {
        let asks = |files: &[_]| report(files).missing_evidence.iter().any(|it| it.file.contains(wish));
        let files = [("var/log/syslog", log), added];
        assert_eq!((asks(&files[..1]), asks(&files)), (true, !suffices), "{wish}: {added:?}");
    }

    let seen = report(&[("var/log/syslog", full), ("commands/df", df)]);
    assert_eq!(seen.summary.headline, "a file system or thin pool ran full");
    assert!(seen.lines.iter().any(|line| line.message.ends_with("100% /srv")));
}
