//! Tests of the first rows of a report: which line is named as the failure, in which words, and which lead follows.

use crate::common::{at, screen, syslog, week};
use holdfast_diagnose::model::{Report, Verdict};

const STOP: &str = "7 03:12:06 systemd[1]: pump.service: Failed with result 'exit-code'.";

/// Returns the reports on a week with these lines: with their time, and without it.
fn reports(lines: &[&str]) -> [Report; 2] {
    let log = week("n1", lines);
    [at("2026-03-07T03:14", &log), syslog(&log)]
}

fn row(report: &Report, index: usize) -> String {
    screen(report).lines().nth(index).unwrap_or_default().to_owned()
}

#[test]
fn an_orderly_reboot_is_named_and_no_line_of_its_boot() {
    for report in reports(&[
        "7 03:11:00 sudo: anna : TTY=pts/0 ; PWD=/root ; USER=root ; COMMAND=/usr/sbin/reboot",
        "7 03:11:01 systemd-logind[6]: System is rebooting.",
        "7 03:12:10 kernel: [    0.000000] Linux version 6.8.12-4 (build@example.org) #1 SMP",
        "7 03:12:10 kernel: [    0.300000] ACPI Error: AE_NOT_FOUND, While resolving a reference",
        "7 03:12:15 kernel: [    6.000000] bond0: (slave eno1): link status definitely up, 10000 Mbps full duplex",
    ]) {
        let first =
            "n1, 2026-03-07 03:11:00: a reboot or power-off was requested by anna, with “/usr/sbin/reboot”.";
        assert_eq!(row(&report, 0), first);
        assert!(report.summary.context.is_empty(), "{}", screen(&report));
    }
}

#[test]
fn only_a_line_that_reports_a_failure_is_named_as_the_failure() {
    for (line, is_failure) in [
        ("kernel: bond0: (slave eno1): link status definitely up, 10000 Mbps full duplex", false),
        ("kernel: EDAC: Error Record Table support is initialized.", false),
        ("multipathd[4]: mpatha: the failed path has recovered", false),
        ("pumpd[4]: warning: the option speed is deprecated", false),
        ("pumpd[4]: setting the timeout to 30 s", false),
        ("systemd-networkd[4]: tap3: Lost carrier", false),
        ("systemd-networkd[4]: eno1: Lost carrier", true),
        ("pumpd[4]: backups: 2 failed, 3 succeeded", true),
        ("pumpd[4]: the request to the valve timed out", true),
        ("multipathd[4]: mpatha: the failed path was not recovered", true),
    ] {
        let [asked, unasked] = reports(&[&format!("7 03:12:00 {line}")]);
        assert_eq!(asked.summary.verdict != Verdict::NothingNew, is_failure, "{}", screen(&asked));
        assert!(is_failure || unasked.summary.verdict == Verdict::NothingNew, "{}", screen(&unasked));
    }
}

#[test]
fn a_long_line_is_cut_to_the_words_that_say_what_failed() {
    for (message, gist) in [
        (
            "2026-03-07 03:12:00 0 [ERROR] Error in accept: Too many open files",
            "“...Error in accept: Too many open files",
        ),
        ("zone a: loading from the master file /srv/zones/a failed: not a zone", "failed: not a zone"),
        (
            "cannot open the valve of the second pump - supercalifragilistic",
            "cannot open the valve of the second pump...",
        ),
    ] {
        let [asked, _] = reports(&[&format!("7 03:12:00 pumpd[4]: {message}")]);
        assert!(row(&asked, 0).contains(&format!("{gist}”")), "{}", screen(&asked));
    }
}

#[test]
fn a_fault_that_hit_another_program_first_is_the_cause_for_the_unit_that_it_stopped() {
    let first = "7 03:12:00 rsyslogd[5]: file '/var/log/kern.log' write error: No space left on device";
    let own = "7 03:12:05 pumpd[4]: PANIC: could not write to file \"wal/1\": No space left on device";
    let later = first.replace("12:00", "12:30");
    for lines in [&[first, own, STOP][..], &[first, own, STOP, &later]] {
        for report in reports(lines) {
            assert_eq!(report.summary.headline, "a file system or thin pool ran full", "{}", screen(&report));
            assert!(row(&report, 2).starts_with("> 03:12:05 pumpd: PANIC"), "{}", screen(&report));
        }
    }
    assert!(reports(&[first, STOP]).iter().all(|report| report.summary.main_cause.is_none()));
}

#[test]
fn the_failed_unit_is_named_and_its_last_words_are_the_first_lead() {
    let louder = "7 03:11:50 libvirtd[8]: fatal: the cache is corrupt";
    let dependent = "7 03:12:06 systemd[1]: Dependency failed for holdfast.service - Holdfast.";
    for (lines, lead) in [
        (&["7 03:11:55 pumpd[4]: cannot log", "7 03:12:00 pumpd[4]: cannot unseal"][..], "cannot unseal"),
        (&["7 03:12:06 python3[4]: Traceback", "7 03:12:06 python3[4]: ImportError: yaml"], "ImportError"),
        (
            &["7 03:12:05 ctl[4]: cannot bind: Permission denied", "7 03:12:06 ctl[4]: cannot go on"],
            "cannot bind",
        ),
    ] {
        for report in reports(&[&[louder], lines, &[STOP, dependent]].concat()) {
            assert!(row(&report, 0).contains(": pump.service failed"), "{}", screen(&report));
            assert!(report.leads[0].message.starts_with(lead), "{}", screen(&report));
        }
    }
}

#[test]
fn a_new_complaint_that_proves_no_failure_is_no_all_clear() {
    for (message, level) in
        [("cannot accept: Too many open files", "error"), ("the valve is slow", "warning")]
    {
        let [_, report] = reports(&[&format!("7 03:12:00 pumpd[4]: {message}")]);
        let end = format!("but pumpd has a new {level} (n1, 2026-03-07 03:12:00).");
        assert!(row(&report, 0).starts_with("No failure is proven") && row(&report, 0).ends_with(&end));
        assert!(row(&report, 1).starts_with(&format!("> 03:12:00 pumpd: {message}")), "{}", screen(&report));
    }
}
