//! Tests that a headline is right, or says that no cause is established. Each case states its whole headline.

use crate::common::{at, screen, syslog, week, with_options};
use holdfast_diagnose::Options;
use holdfast_diagnose::model::{Quote, Report};
use holdfast_diagnose::report::pack;
use holdfast_diagnose::window::TimeArg;

const ASKED: &str = "2026-03-07T03:13";
const FAILED: &str = "Something failed. No cause is established; read the lines below";
const TROUBLE: &str = "There are signs of trouble. No cause is established; read the lines below";
const REBOOT: &str = "7 03:01:00 systemd-logind[6]: System is rebooting.";
const BOOT: &str = "7 03:03:00 kernel: [    0.000000] Linux version 6.8.12-4 (build@example.org) #1 SMP";
const STOP: &str = "7 03:12:01 systemd[1]: pump.service: Failed with result 'exit-code'.";
const PANIC: &str = "7 03:12:00 kernel: Kernel panic - not syncing: Fatal exception";
const HANG: &str = "kernel: mlx5_core ens1: transmit queue 4 timed out";

/// Buries lines in a week, asks about their time and checks the headline.
#[track_caller]
fn check(lines: &[impl AsRef<str>], headline: &str) -> Report {
    let report = at(ASKED, &week("n1", &Vec::from_iter(lines.iter().map(AsRef::as_ref))));
    assert_eq!(report.summary.headline, headline, "{}", screen(&report));
    report
}

fn heaviest(report: &Report) -> &Quote {
    report.lines.iter().find(|line| line.rank == 1).expect("a line is quoted")
}

fn repeats(history: &str) -> String {
    format!("No cause is established. The complaints here repeat: the heaviest came {history}")
}

fn nightly(line: &str) -> [String; 5] {
    ["1 02:37", "2 02:44", "4 02:58", "5 03:30", "7 03:12"].map(|at| format!("{at}:00 {line}"))
}

#[test]
fn a_reboot_is_only_context_for_a_later_failure() {
    check(&[REBOOT, BOOT], "an administrator rebooted the host");
    check(&[REBOOT, BOOT, "7 03:12:00 pumpd[4]: cannot find the uplink"], FAILED);
    check(&[REBOOT, BOOT, "7 03:03:20 systemd[1]: Failed to start the pump."], FAILED);
    let text = screen(&check(&[REBOOT, BOOT, STOP], FAILED));
    assert!(
        text.contains("Seen 11 minutes earlier, but not shown to be the cause: an administrator rebooted"),
        "{text}"
    );
    assert!(!text.contains("maintenance"), "{text}");
}

#[test]
fn a_kernel_crash_does_not_lead_after_another_fault() {
    let crashed = "the kernel of a host crashed; its own lines say in which code, or who asked for it";
    check(&["7 03:11:40 updater[4]: cannot refresh", PANIC], crashed);
    check(&["7 03:11:40 kernel: nvme nvme0: cannot map the queue", PANIC], FAILED);
    let full =
        "7 03:11:40 kernel: device-mapper: thin: 253:4: switching pool to out-of-data-space (queue IO) mode";
    check(&[full, PANIC], "a file system or thin pool ran full");
}

#[test]
fn a_lone_line_is_the_cause_only_for_its_own_program() {
    let expired =
        |program: &str| format!("7 03:12:00 {program}[3]: x509: certificate has expired or is not yet valid");
    check(&[&*expired("pumpd"), STOP], "a certificate has expired");
    check(&[&*expired("updater"), STOP], FAILED);
}

#[test]
fn a_reason_is_quoted_whole_from_the_program_that_failed() {
    check(
        &["7 03:12:00 pumpd[4]: cannot open /srv/a: Permission denied", STOP],
        "No cause is established. The reason that pumpd gives: “cannot open /srv/a: Permission denied”",
    );
    let (first, second) = ("[    1.000000] pump: cannot start\n", "[    2.000000] rbd: cannot map, e: -5\n");
    assert_eq!(
        syslog(second).summary.headline,
        "No cause is established. The reason that kernel gives: “rbd: cannot map, e: -5”"
    );
    assert_eq!(syslog([first, second].concat()).summary.headline, FAILED);
}

#[test]
fn a_bystander_a_consequence_and_a_usual_error_give_no_reason() {
    let short = "7 03:12:00 kernel: drbd r0/0 drbd0 n2: the offered volume is too short";
    let ignored = "7 03:12:00 pumpd[4]: Failed to read the tag, ignoring: Permission denied";
    for lines in [
        &[short, ignored][..],
        &[short, "7 03:12:01 kernel: drbd r0: error receiving the sizes, e: -5"],
        &["7 03:12:00 updater[4]: cannot refresh: Permission denied"],
        &["7 03:12:00 updater[4]: cannot refresh: Permission denied", STOP],
        &[
            "2 09:00:00 pumpd[4]: cannot log: Broken pipe",
            "7 03:12:00 pumpd[4]: cannot log: Broken pipe",
            STOP,
        ],
    ] {
        check(lines, FAILED);
    }
    assert!(!screen(&check(&[ignored, STOP], FAILED)).contains("namei"));
}

#[test]
fn a_nightly_fault_is_shown_with_its_history() {
    let history = "also on 4 other days, at about this hour";
    for line in
        [HANG, "pvestatd[5]: storage 'nas' is offline", "corosync[9]: [KNET  ] link: host: 2 link: 0 is down"]
    {
        let lines = nightly(line);
        let asked = check(&lines, &repeats(history));
        assert_eq!(heaviest(&asked).at.as_deref(), Some("2026-03-07T03:12:00+00:00"));
        let unasked = syslog(week("n1", &lines.each_ref().map(String::as_str)));
        assert_eq!(unasked.summary.headline, "Nothing is new, but complaints repeat throughout the logs");
        for text in [screen(&unasked), pack::render(&unasked).expect("a pack")] {
            assert!(text.contains(&line[line.len() - 7..]) && text.contains("on 4 other"), "{text}");
        }
    }
}

#[test]
fn every_complaint_of_the_asked_time_is_quoted() {
    let hourly = at("2026-03-03T12:41", &week("n1", &[]));
    assert_eq!(hourly.summary.headline, repeats("also on 6 other days"));
    assert_eq!(heaviest(&hourly).message, "error: cannot reach relay 12");

    let beside = check(
        &[&nightly("valved[3]: the valve is slow")[..], &[STOP.replace("12:01", "09:00")]].concat(),
        FAILED,
    );
    assert!(screen(&beside).contains("the valve is slow (also on 4 other days"), "{}", screen(&beside));

    let range = Options {
        since: TimeArg::parse("2026-03-07T03:00"),
        until: TimeArg::parse(ASKED),
        ..Options::default()
    };
    let ranged = with_options(&range, &week("n1", &nightly(HANG).each_ref().map(String::as_str)));
    assert_eq!(ranged.summary.headline, repeats("also on 4 other days, at about this hour"));
}

#[test]
fn the_time_and_level_are_read_wherever_a_line_states_them() {
    for (layout, headline) in [
        (r#"time="2026-03-0@T03:12:00Z" level=eror msg="TEXT""#, FAILED),
        (r#"msg="TEXT, level=eror" level=warn ts=2026-03-0@T03:12:00Z"#, TROUBLE),
        (r#"level=info time=2026-03-0@T03:12:00Z msg="TEXT and cannot go on""#, TROUBLE),
        (r#"{"level":"warn","peer":{"id":1,"ts":1000000000},"ts":UNIX.1234567,"msg":"TEXT"}"#, TROUBLE),
        (r#"{"msg": "TEXT", "severity": "ERR", "time": UNIX000}"#, FAILED),
        ("E030@ 03:12:00.000001     812 pump.go:12] TEXT", FAILED),
        ("2026-03-0@T03:12:00Z n1 kubelet[8]: W030@ 03:12:00.000001 8 pump.go:12] TEXT", TROUBLE),
        ("<27>Mar  @ 03:12:00 n1 pumpd: TEXT", FAILED),
        ("106: Mar  @ 03:12:00 n1 pumpd: error: TEXT", FAILED),
        ("    -4> 2026-03-0@T03:12:00.000+0000 7f0b4c7f8700 -1 error: TEXT", FAILED),
        ("pump_1 | 2026-03-0@ 03:12:00 error: TEXT", FAILED),
        ("__REALTIME_TIMESTAMP=UNIX000000\nPRIORITY=2\nMESSAGE=TEXT\n", FAILED),
        (r#"{"__REALTIME_TIMESTAMP":"UNIX000000","PRIORITY":"4","MESSAGE":"TEXT"}"#, TROUBLE),
    ] {
        let line = |day: u32, text: &str| {
            let unix = 1_772_248_320 + 86_400 * day;
            layout.replace('@', &day.to_string()).replace("UNIX", &unix.to_string()).replace("TEXT", text)
                + "\n"
        };
        let report = at(ASKED, &(line(4, "fatal: no plugin") + &line(7, "the pump is on battery")));
        assert_eq!(report.summary.headline, headline, "{layout}");
        assert_eq!(heaviest(&report).at.as_deref(), Some("2026-03-07T03:12:00+00:00"), "{layout}");
    }
}

#[test]
fn a_date_in_a_sentence_does_not_move_the_clock() {
    let report =
        check(&["7 03:12:00 pumpd[4]: error: the licence is void\n  since 2020-01-01 00:00:00"], FAILED);
    assert_eq!(report.lines.len(), 2);
}
