//! Tests of whether a host reset by OCFS2 is attributed to a lost disk or to lost quorum. The order of the
//! log lines and two timeouts decide. With the heartbeat threshold T, these are 2 x (T - 1) s for the disk
//! and 2 x (T + 2) s for quorum.

use holdfast_diagnose::model::{FactOut, Report};

fn report(lines: &str) -> Report {
    crate::common::report(&[("n1/var/log/syslog", lines)])
}

fn decided(report: &Report) -> Option<&FactOut> {
    let mut found = report.facts.iter().filter(|f| f.rule.ends_with("-decided"));
    let first = found.next();
    assert!(found.next().is_none(), "one reset has one reason");
    first
}

const ALIVE: &str = "Mar  3 09:59:00 n1 systemd[1]: Started Session 4 of User root.\n";
const DISK_LOST: &str = "Mar  3 10:00:00 n1 iscsid: connect to 10.0.0.9:3260 failed (Connection refused)\n";
const BOOT: &str = "Mar  3 10:05:00 n1 kernel: [    0.000000] Linux version 6.1.0-28-amd64 (x@y)\n\
                    Mar  3 10:05:02 n1 kernel: [    2.100000] a\n";

fn peers_lost(at: &str) -> String {
    format!(
        "Mar  3 {at} n1 kernel: [9.0] o2net: Connection to node n2 (num 2) at 10.0.0.2:7100 has been idle for 30.72 secs, shutting it down.\n"
    )
}

fn disk_line(at: &str, ms: u32) -> String {
    format!(
        "Mar  3 {at} n1 kernel: [9.1] (kworker/0:1,1,0):o2hb_write_timeout:166 ERROR: Heartbeat write timeout to device sdb after {ms} milliseconds\n"
    )
}

fn quorum_line(at: &str) -> String {
    format!(
        "Mar  3 {at} n1 kernel: [9.2] (kworker/0:1,1,0):o2quo_make_decision:143 ERROR: fencing this node because it is only connected to 1 nodes and 3 is needed to make a quorum out of 5 heartbeating nodes\n"
    )
}

fn sorry(at: &str) -> String {
    format!(
        "Mar  3 {at} n1 kernel: [9.3] *** ocfs2 is very sorry to be fencing this system by restarting ***\n"
    )
}

/// Analyses the log of a host that loses its disk at 10:00:00 and its peers at 10:00:30. The lines `first`
/// and `second` follow, and OCFS2 resets the host at `sorry_at`.
fn fenced(first: &str, second: &str, sorry_at: &str) -> Report {
    report(&[ALIVE, DISK_LOST, &peers_lost("10:00:30"), first, second, &sorry(sorry_at), BOOT].concat())
}

/// OCFS2 resets a host when its disk heartbeat times out or when it loses quorum. Here the log has both messages, and the
/// earlier one must be blamed. The limits of 60 s and 66 s follow from a heartbeat threshold of 31.
#[test]
fn the_earlier_fence_message_decides_and_matches_the_timeouts() {
    let disk = fenced(&disk_line("10:01:00", 60_000), &quorum_line("10:01:01"), "10:01:01");
    let fact = decided(&disk).expect("decided");
    assert_eq!((fact.rule.as_str(), fact.fields["timing"].as_str()), ("ocfs2.disk-decided", "agrees"));
    assert!(
        fact.title.contains("2 x (31 - 1) = 60 s") && fact.title.contains("2 x (31 + 2) = 66 s"),
        "{}",
        fact.title
    );

    let quorum = report(
        &[
            ALIVE,
            &peers_lost("09:59:54"),
            &DISK_LOST.replace("10:00:00", "10:00:40"),
            &quorum_line("10:01:00"),
            &disk_line("10:01:00", 60_000),
            &sorry("10:01:00"),
            BOOT,
        ]
        .concat(),
    );
    // The quorum line and the disk line have the same timestamp. Quorum must be blamed, because its line is
    // first in the file.
    assert_eq!(decided(&quorum).map(|f| f.rule.as_str()), Some("ocfs2.quorum-decided"));

    // In each report, the reason that was ruled out (`other`) must not act as a cause in any chain.
    for (report, other) in [(&disk, "ocfs2.quorum-fence"), (&quorum, "ocfs2.disk-timeout")] {
        let id = report.facts.iter().find(|f| f.rule == other).map(|f| f.id.clone()).expect("the fact");
        assert!(report.causes.iter().all(|c| c.chain.iter().all(|e| e.from != id)), "{other}");
        assert!(report.contradictions.iter().all(|c| !c.text.contains("do not agree")));
    }
}

#[test]
fn an_order_that_conflicts_with_the_timeouts_is_a_contradiction() {
    let report = fenced(&quorum_line("10:01:00"), &disk_line("10:01:01", 60_000), "10:01:01");
    assert_eq!(decided(&report).map(|f| f.rule.as_str()), Some("ocfs2.quorum-decided"));
    assert!(
        report.contradictions.iter().any(|c| c.text.contains("do not agree")),
        "{:?}",
        report.contradictions
    );
}

#[test]
fn the_threshold_is_read_from_the_disk_timeout_message() {
    let report = fenced(&disk_line("10:02:00", 120_000), &quorum_line("10:02:01"), "10:02:01");
    let fact = decided(&report).expect("decided");
    assert!(fact.title.contains("2 x (61 - 1) = 120 s") && !fact.title.contains("assumed"), "{}", fact.title);
}

#[test]
fn without_a_fence_message_the_matching_timer_decides_with_an_assumed_threshold() {
    let last = |at: &str| format!("Mar  3 {at} n1 app: the last line\n");
    // The host loses both its disk and its peers. The disk must be blamed: its timeout (60 s) expires at
    // 10:01:00, and the quorum timeout (66 s) only at 10:01:36.
    let both = report(&[ALIVE, DISK_LOST, &peers_lost("10:00:30"), &last("10:00:58"), BOOT].concat());
    let fact = decided(&both).expect("decided");
    assert_eq!(fact.rule, "ocfs2.disk-decided");
    assert!(fact.title.contains("a threshold of 31 is assumed"), "{}", fact.title);
    // The host still logs after the disk timeout (10:01:00), so the reset must be blamed on quorum.
    let lived = report(&[ALIVE, DISK_LOST, &peers_lost("10:00:30"), &last("10:01:30"), BOOT].concat());
    assert_eq!(decided(&lived).map(|f| f.rule.as_str()), Some("ocfs2.quorum-decided"));
    let caused = lived.causes.iter().any(|c| {
        let rule = |id: &String| lived.facts.iter().find(|f| f.id == *id).map(|f| f.rule.as_str());
        c.chain.iter().any(|e| rule(&e.from) == Some("ocfs2.idle") && rule(&e.to) == Some("host.reset"))
    });
    assert!(caused, "{:?}", lived.causes.iter().map(|c| &c.id).collect::<Vec<_>>());
    // The host still logs after both the disk timeout and the quorum timeout, so neither may be blamed.
    let past = report(&[ALIVE, DISK_LOST, &peers_lost("10:00:30"), &last("10:03:00"), BOOT].concat());
    assert!(decided(&past).is_none());
    // Only the disk is lost. There is no choice between disk and quorum, so no `*-decided` fact is expected.
    assert!(decided(&report(&[ALIVE, DISK_LOST, &last("10:00:58"), BOOT].concat())).is_none());
}
