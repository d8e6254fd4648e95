//! Scanner tests with the file quirks that commonly break log readers.

use super::*;

fn scan_text(path: &str, text: &[u8]) -> FileReport {
    let rules = &RuleSet::read(Vec::new()).unwrap();
    let mut body = text;
    scan(rules, Source { path: path.into(), mtime: None, link: None, body: &mut body }, 1, None)
}

fn ids(report: &FileReport) -> Vec<(String, u64)> {
    let rules = &RuleSet::read(Vec::new()).unwrap();
    report.episodes.iter().map(|e| (rules.rules[e.rule].id.clone(), e.count)).collect()
}

#[test]
fn repeats_count_as_lines_of_the_rule_before_them() {
    let report = scan_text(
        "cvk1/var/log/syslog",
        b"Jan  7 18:14:27 cvk1 iscsid: connect to 127.0.0.1:3260 failed (Connection refused)\nJan  7 18:14:30  iscsid: last message repeated 3 times\n",
    );
    assert_eq!(ids(&report), [("iscsi.refused".to_owned(), 4)]);
    let episode = &report.episodes[0];
    assert_eq!((episode.last.at.micros() - episode.first.at.micros()) / MICROS, 3);
    assert_eq!(episode.first.place.line, 1);
    assert_eq!(episode.last.place.offset, 83);
}

#[test]
fn every_boot_of_a_host_that_keeps_rebooting_counts() {
    let boot = |n| {
        format!("Jan  7 {:02}:{:02}:00 cvk1 kernel: [    0.000000] Linux version 3.13.6\n", n / 60, n % 60)
    };
    let report = scan_text("cvk1/var/log/syslog", (0..600).map(boot).collect::<String>().as_bytes());
    assert_eq!(ids(&report).iter().filter(|(id, _)| id == "boot.start").count(), 600);
}

#[test]
fn a_new_year_in_a_log_without_years_is_a_step_forward() {
    let report = scan_text(
        "h/var/log/syslog",
        b"Dec 31 23:59:59 h a: x\nJan  1 00:00:01 h a: y\nJan  1 00:10:01 h a: z\n",
    );
    let (first, last) = report.span.unwrap();
    assert_eq!((last.micros() - first.micros()) / MICROS, 602);
    assert_eq!(report.gaps.len(), 1);
}

#[test]
fn a_clock_step_is_detected_from_the_kernel_uptime() {
    let report = scan_text(
        "h/var/log/kern.log",
        b"Mar  3 10:00:00 h kernel: [  100.000000] a\nMar  3 11:00:01 h kernel: [  101.000000] b\nMar  3 11:00:02 h kernel: [  102.000000] c\n",
    );
    assert_eq!(report.steps.len(), 1);
    assert_eq!(report.steps[0].seconds.round() as i64, 3600);
}

#[test]
fn a_logger_that_starts_late_moves_no_clock() {
    // The syslog daemon writes a 75-minute backlog of kernel messages at once, then continues in real time.
    // This must not be reported as a clock step.
    let mut text = String::new();
    for (second, uptime) in
        [(0, 0), (0, 100), (0, 2000), (0, 2010), (1, 4537), (1, 4538), (40, 5040), (50, 5050)]
    {
        text += &format!("Mar  3 10:00:{second:02} h kernel: [{uptime}.000000] a\n");
    }
    let report = scan_text("h/var/log/kern.log", text.as_bytes());
    assert_eq!(report.steps.len(), 0);
    // `uptimes` must keep only the line that was logged with the least delay: 10:00:40, at an uptime of 5040
    // s.
    let bases = report.uptimes.iter().map(|(at, up)| (at.micros() - up) / MICROS % 86_400);
    assert_eq!(bases.collect::<Vec<_>>(), [10 * 3600 + 40 - 5040]);
    // Further kernel messages that imply the same boot time must not add entries to `uptimes`.
    for n in 1..=40 {
        text += &format!("Mar  3 10:01:{:02} h kernel: [{}.000000] a\n", 10 + n, 5070 + n);
    }
    assert_eq!(scan_text("h/var/log/kern.log", text.as_bytes()).uptimes.len(), 1);
    // A later backward clock step is still detected.
    text += "Mar  3 09:59:21 h kernel: [5111.000000] a\n";
    let report = scan_text("h/var/log/kern.log", text.as_bytes());
    assert_eq!(report.steps.iter().map(|s| s.seconds).collect::<Vec<_>>(), [-150.0]);
}

#[test]
fn the_line_before_a_boot_skips_logger_startup_messages() {
    let report = scan_text(
        "combo/var/log/messages",
        b"Jul 27 10:59:53 combo ftpd[31985]: connection from 218.38.58.3\n\
          Jul 27 14:41:57 combo syslogd 1.4.1: restart.\n\
          Jul 27 14:41:57 combo syslog: syslogd startup succeeded\n\
          Jul 27 14:41:57 combo kernel: klogd 1.4.1, log source = /proc/kmsg started.\n\
          Jul 27 14:41:57 combo kernel: Linux version 2.6.5-1.358 (x@y) #1\n",
    );
    let before = report.episodes[0].before.as_ref().map(|l| (l.place.line, l.text.as_str()));
    assert_eq!(before, Some((1, "Jul 27 10:59:53 combo ftpd[31985]: connection from 218.38.58.3")));
}

#[test]
fn lines_that_start_alike_keep_their_host_and_time() {
    let report =
        scan_text("syslog", b"Mar  3 10:00:00 h a: x\nMar  3 10:00:00 h b: y\nMar  3 10:00:00 g b: y\n");
    assert_eq!(report.hosts, BTreeMap::from([("h".to_owned(), 2), ("g".to_owned(), 1)]));
    assert_eq!(report.lines, 3);
}

#[test]
fn bad_inputs_give_a_notice_and_no_panic() {
    let binary: Vec<u8> = (0..9000u32).map(|i| (i * 37 % 251) as u8).collect();
    for (text, kind) in
        [(&binary[..], Some(NoticeKind::Binary)), (&[0u8; 9000][..], None), (b"", None), (b"one line", None)]
    {
        let report = scan_text("x.log", text);
        assert_eq!(report.notices.first().map(|n| n.0), kind);
    }
    assert_eq!(scan_text("etc/crontab", &[0u8; 512]).nul.total, 512);
}

/// The XorDDoS malware installs an init script with a random name of ten letters. The rule must find it by its content,
/// with any line ending, and cite its `chkconfig` line and its command.
#[test]
fn a_random_init_script_is_found_by_what_it_holds_and_never_by_its_name() {
    let scan_script = |name: &str, chkconfig: &str, described: &str, run: &str, line_ending: &str| {
        let lines =
            ["#!/bin/sh", chkconfig, &format!("# description: {described}"), "### BEGIN INIT INFO", run];
        scan_text(&format!("h/{name}"), lines.join(line_ending).as_bytes())
    };
    let malware_chkconfig = "# chkconfig: 12345 90 90";
    let binary = "\t/usr/bin/qwhzxkvbnm";

    for (name, line_ending) in [
        ("etc/init.d/qwhzxkvbnm", "\n"),
        ("etc/rc.d/init.d/qwhzxkvbnm", "\n\n"),
        ("logdir/etc/init.d/qwhzxkvbnm", "\r\n"),
    ] {
        let report = scan_script(name, malware_chkconfig, "qwhzxkvbnm", binary, line_ending);
        assert_eq!(ids(&report), [("malware.init-script".to_owned(), 1)], "{name}");
        let first = &report.episodes[0].first;
        let last = &report.episodes[0].last;
        assert_eq!((first.text.as_str(), last.text.as_str()), (malware_chkconfig, " /usr/bin/qwhzxkvbnm"));
        assert_eq!((first.place.line, last.place.line), if line_ending == "\n\n" { (3, 9) } else { (2, 5) });
    }

    // Each of these scripts differs from the malware's in its content or its path, and must not match.
    for (name, chkconfig, described, run) in [
        ("etc/init.d/qwhzxkvbnm", "# chkconfig: 2345 64 36", "qwhzxkvbnm", binary),
        ("etc/init.d/qwhzxkvbnm", malware_chkconfig, "the queue of work", binary),
        ("etc/init.d/qwhzxkvbnm", malware_chkconfig, "qwhzxkvbnm", "\tdaemon /usr/bin/qwhzxkvbnm"),
        ("etc/init.d/qwhzxkvbnm", malware_chkconfig, "postgresql", "\t/usr/bin/postgresql"),
        ("etc/init.d/postgres-x", malware_chkconfig, "qwhzxkvbnm", binary),
        ("etc/default/qwhzxkvbnm", malware_chkconfig, "qwhzxkvbnm", binary),
    ] {
        assert_eq!(
            ids(&scan_script(name, chkconfig, described, run, "\n")),
            [],
            "{name} {chkconfig} {described} {run}"
        );
    }

    assert_eq!(ids(&scan_text("h/etc/init.d/qwhzxkvbnm", b"")), []);
}

#[test]
fn a_journal_export_is_read_entry_by_entry() {
    let report = scan_text(
        "h/journal.export",
        b"__CURSOR=s\n__REALTIME_TIMESTAMP=1452161591000000\n_HOSTNAME=n1\nSYSLOG_IDENTIFIER=chronyd\nMESSAGE=System clock was stepped by 60.0 seconds\n\n",
    );
    assert_eq!(ids(&report), [("clock.step".to_owned(), 1)]);
    assert_eq!(report.episodes[0].first.at, LogTime::Utc(1_452_161_591_000_000));
    assert_eq!(report.episodes[0].host, "n1");
}

/// A reader that generates a 4 GiB line on the fly, followed by a normal line.
struct EndlessLine {
    left: u64,
    tail: &'static [u8],
}

impl std::io::Read for EndlessLine {
    fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
        if self.left > 0 {
            let n = out.len().min(self.left as usize);
            out[..n].fill(b'x');
            self.left -= n as u64;
            return Ok(n);
        }
        let n = out.len().min(self.tail.len());
        out[..n].copy_from_slice(&self.tail[..n]);
        self.tail = &self.tail[n..];
        Ok(n)
    }
}

#[test]
fn a_line_of_four_gigabytes_is_cut_and_the_line_after_it_is_read() {
    let rules = &RuleSet::read(Vec::new()).unwrap();
    let mut body = EndlessLine {
        left: 4 << 30,
        tail: b"\nMar  3 10:00:00 h kernel: [8.000001] Kernel panic - not syncing: x\n",
    };
    let report =
        scan(rules, Source { path: "h/syslog".into(), mtime: None, link: None, body: &mut body }, 2, None);
    assert_eq!(ids(&report), [("kernel.panic".to_owned(), 1)]);
    assert_eq!(
        (report.episodes[0].first.place.line, report.episodes[0].first.place.offset),
        (2, (4 << 30) + 1)
    );
    assert_eq!(report.notices.iter().map(|n| n.0).collect::<Vec<_>>(), [NoticeKind::LongLine]);
}

/// A long file is searched by several threads, which must not change the report. The log has some lines that match rules
/// among many that do not, and is scanned with 1, 2 and 9 threads.
#[test]
fn a_long_file_gives_the_same_on_one_core_and_on_several() {
    let rules = &RuleSet::read(Vec::new()).unwrap();
    let mut text = Vec::new();
    for i in 0..120_000u32 {
        let minute = i / 60 % 60;
        let second = i % 60;
        let body = match i % 977 {
            0 => "kernel: [8.000001] nvme nvme0: controller is down; will reset: CSTS=0xffffffff".to_owned(),
            1 => "iscsid: connect to 127.0.0.1:3260 failed (Connection refused)".to_owned(),
            2 => "last message repeated 3 times".to_owned(),
            // This frequent line contains only one rule literal. If the parallel search misses an occurrence,
            // the match count changes and the test fails.
            n if n % 5 == 3 => "kernel: INFO: task jbd2:7 blocked for more than 120 seconds.".to_owned(),
            n => format!("app[{i}]: request {n} took {} ms", i.wrapping_mul(2_654_435_761) % 1000),
        };
        text.extend_from_slice(
            format!("Mar  3 {:02}:{minute:02}:{second:02} h {body}\n", 10 + i / 36_000).as_bytes(),
        );
    }

    let run = |threads| {
        let mut body = &text[..];
        let source = Source { path: "h/syslog".into(), mtime: None, link: None, body: &mut body };
        format!("{:?}", scan(rules, source, threads, None))
    };

    let one = run(1);
    assert!(one.len() > 10_000);
    assert_eq!(one, run(2));
    assert_eq!(one, run(9));
}

/// Generates a long log with many difficult cases:
///
/// - bursts, isolated lines, alternating hosts and "message repeated" lines
/// - a year rollover, and kernel uptimes with a reboot
/// - NUL runs inside and between lines, CRLF and GBK
/// - a line that spans two blocks, and a line longer than a block
fn long_log() -> Vec<u8> {
    let mut text = Vec::new();

    // `below` draws a number below `n` from a linear congruential generator, so the log is the same in every run.
    let mut seed = 7u64;
    let mut below = |n: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) % n
    };

    let mut at = 0u64;
    let mut line = 0u64;
    while text.len() < 6 << 20 {
        let day = 1 + at / 86_400 % 28;
        let month = ["Nov", "Dec", "Jan"][(at / 86_400 / 28 % 3) as usize];
        let host = if below(400) == 0 { "n2" } else { "n1" };
        let mut head =
            format!("{month} {day:2} {:02}:{:02}:{:02} {host} ", at / 3600 % 24, at / 60 % 60, at % 60);

        let kind = below(3000);
        let body: Vec<u8> = match kind {
            0 => b"iscsid: connect to 127.0.0.1:3260 failed (Connection refused)".to_vec(),
            1 => b"last message repeated 3 times".to_vec(),
            2 => {
                text.extend_from_slice(&[0; 300]);
                b"kernel: [    0.000000] Linux version 5.10.0 (x@y) #1".to_vec()
            }
            3 => [&b"sshd[9]: torn"[..], &[0; 70], b" away\r"].concat(),
            4 => b"cups[4]: \xd6\xd0\xce\xc4\xb4\xed\xce\xf3".to_vec(),
            5 => {
                head.clear();
                b"    a continuation without a stamp".to_vec()
            }
            6 => vec![b'x'; 9000],
            7 => b"IPv4: duplicate address 10.0.0.2".to_vec(),
            8..=30 => format!(
                "kernel: [{:5}.000001] device vnet{} entered promiscuous mode",
                at % 70_000,
                line % 40
            )
            .into_bytes(),
            31..=500 => b"CRON[77]: (root) CMD (true)\r".to_vec(),
            _ => format!("snmpd[650]: Connection from UDP: [10.0.9.5]:{}", below(60_000)).into_bytes(),
        };

        text.extend_from_slice(head.as_bytes());
        text.extend_from_slice(&body);
        text.push(b'\n');
        if line == 20_000 {
            text.extend(vec![b'y'; 700_000]);
            text.push(b'\n');
        }
        line += 1;

        // Advance the log's clock. Most lines keep the previous timestamp, and a few jump backwards or hours
        // ahead.
        at = match below(40) {
            0..=3 => at + below(30),
            4 if below(200) == 0 => at + 40_000,
            5 if below(400) == 0 => at.saturating_sub(500),
            _ => at,
        };
    }
    text
}

#[test]
fn parallel_search_gives_identical_results() {
    let text = long_log();
    let rules = &RuleSet::read(Vec::new()).unwrap();
    let of = |threads| {
        let mut body = &text[..];
        let source = Source { path: "n1/var/log/syslog".into(), mtime: Some(1), link: None, body: &mut body };
        format!("{:#?}", scan(rules, source, threads, None))
    };
    let one = of(1);
    for what in ["Connection refused", "duplicate address", "were longer than 256 KiB", "len: 300"] {
        assert!(one.contains(what), "{what}");
    }
    for threads in [2, 3, 5] {
        let several = of(threads);
        let differs = one.lines().zip(several.lines()).find(|(a, b)| a != b);
        assert_eq!(differs, None, "with {threads} threads");
        assert!(one == several, "with {threads} threads");
    }
}

#[test]
fn a_disk_file_is_not_read_as_a_log() {
    assert!(looks_binary(&[&b"HOLDFASTcrc!\x06"[..], &[0; 4083]].concat()));
    assert!(!looks_binary(b"HOLDFAST_DIR=/srv/holdfast\n"));
}
