//! Tests that a headline is right, or says that no cause is established. Each case states how its headline ends.

use crate::common::{at, screen, syslog, week, with_options};
use holdfast_diagnose::Options;
use holdfast_diagnose::model::{Quote, Report, Verdict};
use holdfast_diagnose::report::pack;
use holdfast_diagnose::rules::Severity;
use holdfast_diagnose::window::TimeArg;

const ASKED: &str = "2026-03-07T03:13";
const FAILED: &str = "; the cause is not established";
const REBOOT: &str = "7 03:01:00 systemd-logind[6]: System is rebooting.";
const BOOT: &str = "7 03:03:00 kernel: [    0.000000] Linux version 6.8.12-4 (build@example.org) #1 SMP";
const STOP: &str = "7 03:12:01 systemd[1]: pump.service: Failed with result 'exit-code'.";
const PANIC: &str = "7 03:12:00 kernel: Kernel panic - not syncing: Fatal exception";
const OOM: &str =
    "kernel: Out of memory: Killed process 44 (chrome) total-vm:100kB, anon-rss:100kB, file-rss:0kB";
const CORRUPT: &str = "7 03:12:50 mysqld[3]: [ERROR] InnoDB: Database page corruption on disk";
const HANG: &str = "kernel: mlx5_core ens1: transmit queue 4 timed out";

/// Inserts `lines` into a week of routine lines, asks about their time and checks the headline.
#[track_caller]
fn check(lines: &[impl AsRef<str>], headline: &str) -> Report {
    let report = at(ASKED, &week("n1", &Vec::from_iter(lines.iter().map(AsRef::as_ref))));
    assert_ends(&report, headline);
    report
}

#[track_caller]
fn assert_ends(report: &Report, headline: &str) {
    assert!(report.summary.headline.ends_with(headline), "not {headline:?}:\n{}", screen(report));
}

/// Returns the rows of the first screen that are not empty, with single spaces.
fn rows(report: &Report) -> Vec<String> {
    let text = screen(report);
    let rows = text.lines().map(|row| Vec::from_iter(row.split_whitespace()).join(" "));
    rows.filter(|row| !row.is_empty()).collect()
}

fn heaviest(report: &Report) -> &Quote {
    report.lines.iter().find(|line| line.rank == 1).expect("a line is quoted")
}

fn repeats(history: &str) -> String {
    format!(" came {history}")
}

fn nightly(line: &str) -> [String; 5] {
    ["1 02:37", "2 02:44", "4 02:58", "5 03:30", "7 03:12"].map(|at| format!("{at}:00 {line}"))
}

#[test]
fn a_reboot_is_only_context_for_a_later_failure() {
    check(&[REBOOT, BOOT], "somebody or something asked the host to reboot or power off");
    check(&[REBOOT, BOOT, "7 03:12:00 pumpd[4]: cannot find the uplink"], FAILED);
    check(&[REBOOT, BOOT, "7 03:03:20 systemd[1]: Failed to start the pump."], FAILED);
    let text = screen(&check(&[REBOOT, BOOT, STOP], FAILED));
    assert!(
        text.contains("Seen 11 minutes earlier, but not shown to be the cause: somebody or something asked"),
        "{text}"
    );
    assert!(!text.contains("maintenance"), "{text}");
}

#[test]
fn a_single_complaint_at_the_asked_time_may_be_unrelated() {
    let complaint = "7 03:12:00 updater[4]: error: cannot refresh";
    let has_doubt = |lines: &[&str]| screen(&check(lines, FAILED)).contains("may be unrelated");
    assert!(has_doubt(&[complaint]));
    for other in [STOP, CORRUPT] {
        assert!(!has_doubt(&[complaint, other]), "{other}");
    }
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
    check(
        &[&*expired("pumpd"), STOP],
        "a certificate has expired or is not yet valid, by the clock of the host that checked it",
    );
    check(&[&*expired("updater"), STOP], FAILED);
}

#[test]
fn a_reason_is_quoted_whole_from_the_program_that_failed() {
    let report = check(
        &["7 03:12:00 pumpd[4]: cannot open /srv/a: Permission denied", STOP],
        "pump.service failed; no cause is established, but pumpd says “Permission denied”",
    );
    assert!(
        rows(&report)[..3].iter().any(|row| row.contains("pumpd: cannot open /srv/a: Permission denied"))
    );
    let first = "[    1.000000] pump: cannot start\n";
    let second = "[    2.000000] rbd: cannot map, e: -5\n";
    assert_eq!(syslog(second).summary.verdict, Verdict::ReasonGiven);
    assert_eq!(syslog([first, second].concat()).summary.verdict, Verdict::SomethingFailed);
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
        assert_eq!(check(lines, FAILED).summary.verdict, Verdict::SomethingFailed, "{lines:?}");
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
        let asked = check(&lines, "");
        assert!(asked.summary.headline.contains(history), "{}", screen(&asked));
        assert_eq!(heaviest(&asked).at.as_deref(), Some("2026-03-07T03:12:00+00:00"));
        let unasked = syslog(week("n1", &lines.each_ref().map(String::as_str)));
        assert_eq!(unasked.summary.headline, "Nothing new failed, but complaints repeat throughout the logs");
        for text in [screen(&unasked), pack::render(&unasked).expect("a pack")] {
            assert!(text.contains(&line[line.len() - 7..]) && text.contains("on 4 other"), "{text}");
        }
    }
}

#[test]
fn every_complaint_of_the_asked_time_is_quoted() {
    let hourly = at("2026-03-03T12:41", &week("n1", &[]));
    assert_ends(&hourly, &repeats("also on 6 other days"));
    assert_eq!(heaviest(&hourly).message, "error: cannot reach relay 12");

    let beside = check(
        &[&nightly("valved[3]: the valve is slow")[..], &[STOP.replace("12:01", "09:00")]].concat(),
        FAILED,
    );
    let folded = "Also on other days (1 folded): valved: the valve is slow";
    assert!(screen(&beside).contains(folded), "{}", screen(&beside));

    let range = Options {
        since: TimeArg::parse("2026-03-07T03:00"),
        until: TimeArg::parse(ASKED),
        ..Options::default()
    };
    let ranged = with_options(&range, &week("n1", &nightly(HANG).each_ref().map(String::as_str)));
    assert_ends(&ranged, &repeats("also on 4 other days, at about this hour"));
}

#[test]
fn the_time_and_level_are_read_wherever_a_line_states_them() {
    for (layout, is_error) in [
        (r#"time="2026-03-0@T03:12:00Z" level=eror msg="TEXT""#, true),
        (r#"msg="TEXT, level=eror" level=warn ts=2026-03-0@T03:12:00Z"#, false),
        (r#"level=info time=2026-03-0@T03:12:00Z msg="TEXT and cannot go on""#, false),
        (r#"{"level":"warn","peer":{"id":1,"ts":1000000000},"ts":UNIX.1234567,"msg":"TEXT"}"#, false),
        (r#"{"msg": "TEXT", "severity": "ERR", "time": UNIX000}"#, true),
        ("E030@ 03:12:00.000001     812 pump.go:12] TEXT", true),
        ("2026-03-0@T03:12:00Z n1 kubelet[8]: W030@ 03:12:00.000001 8 pump.go:12] TEXT", false),
        ("2026-03-0@T03:12:00.000000000Z stderr F E030@ 03:12:00.000000 1 a.go:1] TEXT", true),
        (r#"{"level":50,"time":UNIX000,"msg":"TEXT"}"#, true),
        (r#"{"t":{"$date":"2026-03-0@T03:12:00.000+00:00"},"s":"F","msg":"TEXT"}"#, true),
        ("2026-03-0@T03:12:00.000Z\tWARN\tmain.go:3\tTEXT", false),
        ("<27>Mar  @ 03:12:00 n1 pumpd: TEXT", true),
        ("106: Mar  @ 03:12:00 n1 pumpd: error: TEXT", true),
        ("    -4> 2026-03-0@T03:12:00.000+0000 7f0b4c7f8700 -1 error: TEXT", true),
        ("pump_1 | 2026-03-0@ 03:12:00 error: TEXT", true),
        ("__REALTIME_TIMESTAMP=UNIX000000\nPRIORITY=2\nMESSAGE=TEXT\n", true),
        (r#"{"__REALTIME_TIMESTAMP":"UNIX000000","PRIORITY":"4","MESSAGE":"TEXT"}"#, false),
    ] {
        let line = |day: u32, text: &str| {
            let unix = 1_772_248_320 + 86_400 * day;
            layout.replace('@', &day.to_string()).replace("UNIX", &unix.to_string()).replace("TEXT", text)
                + "\n"
        };
        let report = at(ASKED, &(line(4, "fatal: no plugin") + &line(7, "the pump is on battery")));
        let is_failure = is_error || layout.contains("cannot");
        assert_ends(&report, if is_failure { FAILED } else { "2026-03-07 03:12:00)" });
        assert_eq!(heaviest(&report).severity >= Severity::Error, is_error, "{layout}");
        assert_eq!(heaviest(&report).at.as_deref(), Some("2026-03-07T03:12:00+00:00"), "{layout}");
    }
}

#[test]
fn a_date_in_a_sentence_does_not_move_the_clock() {
    let report =
        check(&["7 03:12:00 pumpd[4]: error: the licence is void\n  since 2020-01-01 00:00:00"], FAILED);
    assert_eq!(report.lines.len(), 2);
}

#[test]
fn a_fault_explains_nothing_before_it_or_on_another_host() {
    let killed = OOM.replace("chrome", "pumpd");
    check(
        &[&format!("7 03:12:00 {killed}"), STOP],
        "the kernel killed a process because it was out of memory",
    );
    check(&[&format!("7 03:13:40 {killed}"), STOP], FAILED);
    let elsewhere = week("n1", &[&format!("7 03:12:00 {killed}"), STOP]).replace("n1 kernel", "n2 kernel");
    assert_ends(&at(ASKED, &elsewhere), FAILED);
}

#[test]
fn a_lone_cause_yields_to_a_new_error_nearer_to_the_asked_time() {
    check(&[&format!("7 03:08:00 {OOM}"), CORRUPT], FAILED);
}

#[test]
fn a_fault_that_follows_each_boot_is_shown() {
    let today = [REBOOT, BOOT, &format!("7 03:04:50 {HANG}")];
    let earlier = today.map(|line| line.replacen('7', "3", 1));
    let report =
        at("2026-03-07T03:05", &week("n1", &[today, earlier.each_ref().map(String::as_str)].concat()));
    assert_ends(&report, &repeats("also on 1 other day"));
    assert!(screen(&report).contains("queue 4 timed out"));
}

#[test]
fn only_the_last_complaint_of_the_nearest_failure_is_a_reason() {
    let optional = "7 03:11:10 pumpd[4]: warning: optional map: No such file or directory";
    check(&[optional, "7 03:12:00 pumpd[4]: [emerg] unknown directive", STOP], FAILED);
    check(&["7 03:12:00 pumpd[4]: cannot fetch: Network is unreachable", STOP, CORRUPT], FAILED);
    check(&[r#"7 03:12:00 pumpd[4]: level=info msg="plugin failed to start: Permission denied""#], FAILED);
}

#[test]
fn a_reason_is_quoted_for_a_longer_unit_name_and_for_a_nightly_stop() {
    let denied = nightly("postgres[4]: cannot open a: Permission denied");
    let stops = nightly("systemd[1]: postgresql.service: Failed with result 'exit-code'.");
    let headline =
        "postgresql.service failed; no cause is established, but postgres says “Permission denied”";
    check(&[&denied[4], &stops[4]], headline);
    check(&[denied, stops].concat(), headline);
}

#[test]
fn a_zone_after_a_space_and_times_after_a_banner_are_read() {
    for log in [
        "time=\"2026-03-07 11:12:00 +0800\" level=error msg=gone\n",
        "Pump v1\n[main] 2026-03-07T03:11:00Z tick\n[main] 2026-03-07T03:12:00Z cannot write\n",
    ] {
        let report = at("2026-03-07T03:13Z", log);
        assert_ends(&report, FAILED);
        assert!(report.lines.iter().any(|line| line.micros == Some(1_772_853_120_000_000)), "{log}");
    }
}

/// Returns a week with a hang at each of these minutes since its start.
fn hangs(minutes: impl Iterator<Item = u32>) -> String {
    let lines = Vec::from_iter(
        minutes.map(|n| format!("{} {:02}:{:02}:00 {HANG}", 1 + n / 1440, n / 60 % 24, n % 60)),
    );
    week("n1", &Vec::from_iter(lines.iter().map(String::as_str)))
}

#[test]
fn a_frequent_fault_keeps_the_asked_occasion_and_all_its_days() {
    let dated = hangs((0..7 * 1440).step_by(20));
    let yearless = dated.replace("2026-03-0", "Mar  ").replace('T', " ").replace('Z', "");
    for log in [dated, yearless] {
        let report = at("2026-03-02T03:01", &log);
        assert_ends(&report, &repeats("also on 6 other days"));
        assert_eq!(heaviest(&report).at.as_deref(), Some("2026-03-02T03:00:00+00:00"));
    }
}

#[test]
fn one_incident_through_a_night_does_not_repeat() {
    let range = Options {
        since: TimeArg::parse("2026-03-07T03:00"),
        until: TimeArg::parse(ASKED),
        ..Options::default()
    };
    let report = with_options(&range, &hangs((8200..9000).step_by(2)));
    assert_ends(&report, FAILED);
    assert_eq!(report.summary.moment, report.summary.since);
}

#[test]
fn an_empty_error_field_is_no_complaint() {
    let line = |value: &str| [format!(r#"7 03:12:00 pumpd[4]: {{"msg": "done", "error": {value}}}"#)];
    for value in ["null", "\"\"", "false", "0"] {
        check(&line(value), "Most unusual: n1, 2026-03-07 03:12:00");
    }
    check(&line("\"null pointer\""), FAILED);
}

const NO_UPLINK: &str = "7 03:12:00 libvirtd[8]: cannot start guest db: bridge br1 has no uplink";

#[test]
fn the_first_row_says_what_failed_where_and_when() {
    for (lines, what) in [
        (&["7 03:12:01 pumpd[4]: error: dry", STOP][..], "pump.service failed"),
        (&["7 03:12:01 pumpd[4]: error: dry"], "pumpd reports “error: dry”"),
        (&["7 03:12:01 kernel: I/O error, dev sdb, sector 8"], "I/O errors on sdb"),
    ] {
        assert_eq!(rows(&check(lines, FAILED))[0], format!("n1, 2026-03-07 03:12:01: {what}{FAILED}."));
    }

    let expired = "7 03:12:00 pumpd[3]: x509: certificate has expired";
    assert_eq!(
        rows(&check(&[expired, STOP], "checked it"))[0],
        "n1, 2026-03-07 03:12:01: pump.service failed."
    );
    let undated = syslog("starting\nerror: dry\n");
    assert_eq!(rows(&undated)[0], format!("syslog:2: “error: dry”{FAILED}."));
}

#[test]
fn a_healthy_host_is_said_to_have_no_failure() {
    for line in [
        "fwupd[70]: failed to load the optional plugin for docks",
        "sshd[9]: error: maximum authentication attempts exceeded for pi from 203.0.113.9 [preauth]",
        "libvirtd[8]: Failed to open file '/sys/class/net/veth12ab/operstate': No such file or directory",
    ] {
        let log = week("n1", &[&format!("7 03:12:00 {line}")]);
        for report in [at(ASKED, &log), syslog(&log)] {
            assert!(report.summary.headline.starts_with("Nothing"), "{}", screen(&report));
            assert_eq!(report.summary.verdict, Verdict::NothingNew);
        }
    }
}

#[test]
fn the_likeliest_line_follows_the_headline_and_usual_lines_are_folded() {
    let usual = ["valve", "flange", "gasket", "piston"].map(|part| {
        ["2 09:00", "4 09:00", "7 03:10"].map(|at| format!("{at}:00 {part}d[3]: error: the {part} is worn"))
    });
    let chatter =
        ["loads", "checks", "opens"].map(|verb| format!("7 03:11:59 libvirtd[8]: it {verb} the guest"));
    let failure = [NO_UPLINK, STOP].map(str::to_owned);
    let rows = rows(&check(&[usual.as_flattened(), &chatter, &failure].concat(), FAILED));
    assert!(rows[1].starts_with("> 03:12:00 libvirtd: cannot start guest db"), "{rows:#?}");
    let worn =
        Vec::from_iter(rows.iter().filter(|row| row.contains("is worn") && !row.starts_with("Repeats")));
    assert!(matches!(worn[..], [row] if row.starts_with("Also on other days (4 folded)")), "{rows:#?}");
}

#[test]
fn only_a_write_to_a_file_shows_a_full_file_system() {
    for (action, is_full) in [
        ("cannot write /var/lib/guests/db.xml", true),
        ("mkdir failed", true),
        ("notes.txt", true),
        ("Failed to add an inotify watch descriptor", false),
        ("Failed to watch the directory /run/pump", false),
        ("vfio: failed to enable 64 interrupt vectors", false),
        ("mkdir /sys/fs/cgroup/memory/pump", false),
        ("semget failed", false),
        ("cannot add a filter to the card", false),
    ] {
        let line = format!("7 03:12:00 pumpd[4]: {action}: No space left on device");
        check(&[line], if is_full { "a file system or thin pool ran full" } else { FAILED });
    }
    check(&["7 03:12:00 kernel: device-mapper: thin: 253:4: switching pool to fail mode"], FAILED);
}

#[test]
fn symptoms_establish_no_cause_and_a_deliberate_act_before_them_is_mentioned() {
    let timeout = "7 03:12:00 kernel: connection1:0: ping timeout of 5 secs expired";
    let aborted = "7 03:12:30 kernel: EXT4-fs (sdb1): Remounting filesystem read-only";
    for (time, command, is_mentioned) in [
        ("03:11:50", "/usr/sbin/ip address flush dev stor0", true),
        ("03:11:50", "/usr/sbin/ip address show", false),
        ("03:01:50", "/usr/sbin/ip address flush dev stor0", false),
        ("03:12:10", "/usr/sbin/ip address flush dev stor0", false),
    ] {
        let sudo = format!("7 {time} sudo: anna : TTY=pts/0 ; PWD=/root ; USER=root ; COMMAND={command}");
        let report = check(&[&*sudo, timeout, aborted], "is not in the evidence");
        let text = screen(&report);
        assert!(report.summary.verdict == Verdict::SomethingFailed && !text.contains("Cause ("), "{text}");
        let mention = report.summary.context.iter().find(|it| it.contains("a deliberate act"));
        assert_eq!(mention.is_some(), is_mentioned, "{text}");
        assert!(
            mention.is_none_or(|it| it.starts_with("Seen 10 s earlier") && it.contains(command)),
            "{text}"
        );
    }
}

#[test]
fn a_lone_cause_leads_only_if_it_shares_a_subject_with_the_failure() {
    let unreadable = "7 03:11:40 kernel: sd 1:0:0:0: [sdb] Sense Key : Medium Error [current]";
    let failed_read = "7 03:11:40 kernel: I/O error, dev sdb, sector 8";
    let limit =
        |victim| format!("7 03:11:40 kernel: Memory cgroup out of memory: Killed process 44 ({victim})");
    for bystander in [
        vec!["7 03:11:40 kernel: sr 1:0:0:0: [sr0] Sense Key : Medium Error [current]"],
        vec![unreadable],
        vec![unreadable, failed_read],
        vec![&limit("helper")],
    ] {
        for failure in [&[NO_UPLINK][..], &[NO_UPLINK, STOP], &[STOP]] {
            let report = check(&[&bystander, failure].concat(), FAILED);
            assert!(report.recommendations.is_empty(), "{}", screen(&report));
            let headline = &report.summary.headline;
            assert!(
                headline.contains("pump.service") || headline.contains("libvirtd"),
                "{}",
                screen(&report)
            );
        }
    }

    let on_partition = "7 03:12:00 libvirtd[8]: cannot start guest db: cannot read /dev/sdb1";
    check(&[unreadable, on_partition, STOP], "reports that it is failing");
    check(&[&limit("pumpd"), STOP], "a process in it was killed");
}

#[test]
fn a_drivers_error_in_the_second_of_a_crash_comes_before_the_crash() {
    let corrupt = "7 03:12:00 kernel: wobble 0000:03:00.0: the firmware image is corrupt";
    let oops = "7 03:12:00 kernel: BUG: kernel NULL pointer dereference, address: 0000000000000008";
    let report = check(&[corrupt, oops], FAILED);
    assert!(rows(&report)[..4].iter().any(|row| row.contains("the firmware image is corrupt")));
    check(&[oops, corrupt], "or who asked for it");
}

#[test]
fn a_boot_in_a_log_without_times_lasts_through_a_long_list_of_devices() {
    let routine = "tick\n".repeat(400);
    let devices = String::from_iter((0..60).map(|n| format!("pci {n}: found\n")));
    let boot =
        format!("Linux version 6.8.12-4 (build@example.org) #1 SMP\n{devices}cannot load the old driver\n");
    let report = syslog(format!("{routine}{boot}{routine}the valve is slow\n{routine}"));
    assert_eq!(heaviest(&report).message, "the valve is slow");
}
