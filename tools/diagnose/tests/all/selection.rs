//! Tests of the selection: which moment a report is about, and which lines it quotes. No rule knows most lines here.

use crate::common::{at, report, screen, syslog, week};
use holdfast_diagnose::model::{Report, Verdict};

const FAILURE: [&str; 3] = [
    "4 10:00:01 flanged[9]: switching to the spare flange",
    "4 10:00:03 flanged[9]: cannot open /srv/flange/spare: No space left in flange",
    "4 10:00:04 systemd[1]: flanged.service: Main process exited, code=exited, status=203/EXEC",
];
const REBOOT: [&str; 4] = [
    "6 08:00:00 systemd-logind[7]: System is rebooting.",
    "6 08:00:09 lvm[8]: error: cannot deactivate root",
    "6 08:02:00 kernel: [    0.000000] Linux version 6.1.0-28-amd64 (debian-kernel@lists.debian.org)",
    "6 08:02:01 kernel: [    1.000000] ACPI Error: no handler for region",
];

fn messages(report: &Report) -> Vec<&str> {
    report.lines.iter().map(|line| line.message.as_str()).collect()
}

#[test]
fn the_new_lines_of_the_worst_moment_are_quoted_and_a_later_reboot_is_no_cause() {
    let seen = syslog(week("n1", &[&FAILURE[..], &REBOOT].concat()));
    assert_eq!(messages(&seen), FAILURE.map(|line| line.split_once(": ").expect("a tag").1));
    assert_eq!((seen.summary.verdict, seen.causes.len()), (Verdict::ReasonGiven, 0));
    let text = screen(&seen);
    for words in [
        "10:00:04, the worst moment",
        "the program is missing or not executable",
        "--at 2026-03-06T08:0",
        "x168 mailer: error",
    ] {
        assert!(text.contains(words), "{words}: {text}");
    }
}

#[test]
fn a_given_time_selects_its_own_lines_and_causes() {
    let log = week("n1", &[&FAILURE[..], &REBOOT, &["7 23:50:00 valved[3]: the valve is now open"]].concat());
    assert_eq!(
        at("2026-03-06 08:04", &log).causes.first().map(|cause| cause.id.as_str()),
        Some("admin-reboot")
    );
    let plain = at("23:56", &log);
    assert_eq!(
        (messages(&plain), plain.summary.verdict),
        (vec!["the valve is now open"], Verdict::NothingNew)
    );
    assert!(screen(&plain).contains("--at 2026-03-04T10:00:04Z"), "{}", screen(&plain));
    assert!(at("2031-01-01", &log).summary.headline.starts_with("no log line lies in that time"));
}

#[test]
fn a_given_date_supplies_the_year_that_a_log_lacks() {
    let seen = at("2019-03-03T10:02", "Mar  3 10:00:00 n1 valved[3]: the valve is stuck\n");
    assert_eq!(seen.lines[0].at.as_deref(), Some("2019-03-03T10:00:00+00:00"));
}

#[test]
fn errors_throughout_a_log_are_not_new_and_are_not_called_healthy() {
    let seen = syslog(week("n1", &[]));
    assert_eq!((seen.summary.verdict, seen.lines.len()), (Verdict::NothingNew, 0));
    assert_eq!(seen.summary.headline, "Nothing new failed, but complaints repeat throughout the logs");
}

#[test]
fn a_fault_that_continues_is_new_at_its_start() {
    let hours =
        Vec::from_iter((3..24).map(|hour| format!("7 {hour:02}:30:00 valved[3]: valve {hour} is stuck")));
    let seen = syslog(week("n1", &Vec::from_iter(hours.iter().map(String::as_str))));
    assert_eq!(messages(&seen), ["valve 3 is stuck"]);
}

#[test]
fn a_line_that_is_usual_on_a_sibling_host_is_not_new() {
    let own =
        week("n1", &["4 10:00:00 valved[3]: error: valve 1 is stuck", "4 10:00:01 pumpd[4]: error: dry"]);
    let daily =
        Vec::from_iter((1..8).map(|day| format!("{day} 02:00:00 valved[3]: error: valve 2 is stuck")));
    let sibling = week("n2", &Vec::from_iter(daily.iter().map(String::as_str)));
    assert_eq!(messages(&report(&[("n1/syslog", &own)])).len(), 2);
    assert_eq!(messages(&report(&[("n1/syslog", &own), ("n2/syslog", &sibling)])), ["error: dry"]);
}

#[test]
fn a_wrapped_line_is_quoted_with_its_rest() {
    let seen = syslog(week("n1", &["4 10:00:00 pumpd[4]: fatal: the pump ran\n dry at its second stage"]));
    assert!(
        screen(&seen).contains("the pump ran\n            dry at its second stage "),
        "{}",
        screen(&seen)
    );
}

#[test]
fn a_log_without_timestamps_is_compared_with_itself() {
    let log = week("n1", &FAILURE);
    let bare =
        String::from_iter(log.lines().map(|line| format!("{}\n", line.split_once(": ").expect("a tag").1)));
    assert_eq!(messages(&syslog(bare)), messages(&syslog(log)));
}

#[test]
fn a_commands_output_is_quoted_if_a_person_has_added_it() {
    let log = week("n1", &[]);
    let table = "NAME  STATE\npump1 idle\npump2 idle\n".to_owned();
    assert_eq!(messages(&report(&[("syslog", &log), ("pumps.txt", &table)])).len(), 3);
    assert_eq!(messages(&report(&[("var/log/syslog", &log), ("commands/pumps", &table)])).len(), 0);
}

#[test]
fn df_shows_a_full_file_system_unless_it_is_an_image() {
    let df = "Filesystem Inodes IUsed IFree IUse% Mounted on\n/dev/loop0 9 9 0 100% /snap/a\n/dev/sdb1 9 9 0 100% /srv\n";
    let titles =
        Vec::from_iter(report(&[("commands/df_inodes", df)]).facts.into_iter().map(|fact| fact.title));
    assert_eq!(titles, ["the file system /srv (/dev/sdb1) has used up its inodes"]);
}

#[test]
fn a_changed_pid_is_a_restart_unless_the_old_process_continues() {
    let restarts = |pids: &[u32]| {
        let lines =
            pids.iter().zip(0..).map(|(pid, n)| format!("Mar  3 10:00:{:02} n1 pumpd[{pid}]: turn\n", 4 * n));
        syslog(String::from_iter(lines)).facts.iter().filter(|fact| fact.rule == "process.restarted").count()
    };
    assert_eq!(restarts(&[1, 1, 1, 1, 1, 2, 2, 2]), 1);
    assert_eq!(restarts(&[1, 1, 1, 1, 1, 2, 2, 2, 1]), 0);
    assert_eq!(restarts(&[1, 2, 3, 4, 5, 6, 7, 8]), 0);
}

#[test]
fn an_error_survives_a_flood_of_unique_lines() {
    let word =
        |n: u32| String::from_iter((0..4).map(|place| char::from(b'g' + (n / 20u32.pow(place) % 20) as u8)));
    let flood = Vec::from_iter((0..12_000).map(|n| format!("5 12:00:00 web[5]: served {}", word(n))));
    let seen = syslog(week("n1", &Vec::from_iter(flood.iter().map(String::as_str).chain(FAILURE))));
    assert!(messages(&seen).iter().any(|message| message.contains("cannot open")));
    assert!(seen.notices.iter().any(|notice| notice.detail.starts_with("too many kinds")));
}

/// Returns a week that has `line` at 02:00 on each day, and the `others`.
fn week_with_daily(line: &str, others: &[&str]) -> String {
    let daily = Vec::from_iter((1..8).map(|day| format!("{day} 02:00:00 {line}")));
    week("n1", &Vec::from_iter(daily.iter().map(String::as_str).chain(others.iter().copied())))
}

#[test]
fn a_daily_error_is_quoted_at_the_time_that_the_operator_asks_about() {
    let seen = at("2026-03-06 02:03", &week_with_daily("pumpd[4]: error: dry", &[]));
    assert_eq!((messages(&seen), seen.summary.verdict), (vec!["error: dry"], Verdict::NothingNew));
}

#[test]
fn a_usual_error_is_new_with_another_unit_another_reason_or_as_a_burst() {
    let long = format!("pumpd: error{}", " in the pump".repeat(9));
    for (usual, new, times) in [
        (
            "systemd[1]: pump@3.service: Failed with result 'x'.",
            "systemd[1]: pump@7.service: Failed with result 'x'.",
            1,
        ),
        (&*format!("{long}: Broken pipe"), &*format!("{long}: Permission denied"), 1),
        ("pumpd: error: dry", "pumpd: error: dry", 99),
    ] {
        let seen = syslog(week_with_daily(usual, &vec![&*format!("4 10:00:00 {new}"); times]));
        assert_eq!(seen.summary.moment.as_deref(), Some("2026-03-04T10:00:00+00:00"), "{new}");
    }
}

#[test]
fn a_service_that_fails_during_a_boot_is_not_folded_into_it() {
    let tries = ["02:30", "12:30"].map(|at| {
        [
            format!("6 08:{at} pumpd[4]: fatal: dry"),
            format!("6 08:{at} systemd[1]: Failed to start the pump."),
        ]
    });
    let log = week("n1", &Vec::from_iter(tries.iter().flatten().map(String::as_str).chain(REBOOT)));
    assert!(messages(&at("2026-03-06 08:03", &log)).contains(&"fatal: dry"));
}

#[test]
fn an_old_file_does_not_make_the_routine_of_another_log_new() {
    let old = "2025-01-01T10:00:00Z n1 installer: done\n".to_owned();
    assert_eq!(messages(&report(&[("syslog", week("n1", &[])), ("install.log", old)])), [""; 0]);
}

#[test]
fn an_undated_log_in_a_bundle_is_skipped_but_an_added_file_is_quoted() {
    let seen = report(&[
        ("n1/COLLECT.txt", "files 2\n".to_owned()),
        ("n1/var/log/apt/term.log", "Unpacking\n".repeat(300) + "Failed to start qemu\n"),
        ("n1/var/log/syslog", week("n1", &FAILURE)),
        ("pumps.txt", "pump1 idle\n".to_owned()),
    ]);
    let files =
        std::collections::BTreeSet::from_iter(seen.lines.iter().map(|line| line.evidence.file_name()));
    assert_eq!(files, ["pumps.txt", "syslog"].into());
}

#[test]
fn the_line_that_ends_a_silence_is_quoted() {
    let ticks = (0..3000).map(|n| format!("2026-03-01T10:{:02}:{:02}Z n1 clock: tick\n", n / 60, n % 60));
    let seen =
        at("2026-03-01 10:55", &(String::from_iter(ticks) + "2026-03-01T10:54:00Z n1 pumpd: fatal: dry\n"));
    assert!(seen.facts.iter().any(|fact| fact.rule == "host.silent"));
    assert!(messages(&seen).contains(&"fatal: dry"), "{}", screen(&seen));
}

#[test]
fn neither_a_bystander_nor_a_user_name_becomes_the_cause() {
    for line in [
        "4 09:52:00 fwupd[3]: x509: certificate has expired or is not yet valid",
        "4 10:00:00 sshd[3]: Invalid user Out of memory: Killed process 1 (mysqld) from 203.0.113.9",
    ] {
        assert_eq!(
            at("2026-03-04 10:01", &week("n1", &[&FAILURE[..], &[line]].concat())).causes.len(),
            0,
            "{line}"
        );
    }
}

#[test]
fn the_number_of_hosts_in_a_file_is_limited() {
    let seen = syslog(String::from_iter((0..2000).map(|n| format!("Mar  3 10:00:00 n{n} pumpd: dry\n"))));
    assert_eq!(seen.hosts.len(), 501);
}
