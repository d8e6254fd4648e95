//! Command-line tests of `diagnose`: exit codes, output formats and inconclusive results.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

struct Bundle {
    dir: tempfile::TempDir,
}

impl Bundle {
    fn new() -> Bundle {
        Bundle { dir: tempfile::tempdir().expect("a folder") }
    }

    /// Generates the logs of the incident scenario `name` in the subdirectory `b`.
    fn story(name: &str) -> Bundle {
        let bundle = Bundle::new();
        crate::synth::write(name, 1, &bundle.path("b"));
        bundle
    }

    fn with(path: &str, text: &str) -> Bundle {
        let bundle = Bundle::new();
        bundle.put(path, text);
        bundle
    }

    fn put(&self, path: &str, text: &str) {
        crate::common::put(self.dir.path(), path, text);
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn run(&self, args: &[&str]) -> Output {
        run(self.dir.path(), args)
    }
}

fn run(dir: &Path, args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast-diagnose"));
    command.current_dir(dir).args(args).output().expect("it runs")
}

fn out(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).expect("utf-8")
}

fn err(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

const LOCKUP: &str =
    "Mar  3 10:00:01 n1 kernel: [9.1] watchdog: BUG: soft lockup - CPU#3 stuck for 22s! [x:1]\n";

#[test]
fn the_exit_code_says_whether_a_cause_was_found() {
    assert_eq!(Bundle::story("switch-dies").run(&["b"]).status.code(), Some(0));
    let open = Bundle::with("b/syslog", LOCKUP).run(&["b"]);
    assert_eq!(open.status.code(), Some(1));
    assert!(out(&open).contains("the cause is not established") && out(&open).contains("would decide more"));
    let empty = Bundle::new();
    std::fs::create_dir(empty.path("b")).expect("made");
    for (args, said) in [
        (&["b"][..], "holds no file"),
        (&["absent"], "absent"),
        (&[], "give a bundle"),
        (&["b", "--since", "yesterday"], "not a time"),
        (&["b", "--connect", "192.0.2.1"], "asks none"),
    ] {
        let refused = empty.run(args);
        assert_eq!(refused.status.code(), Some(2), "{args:?}");
        assert!(err(&refused).contains(said) && err(&refused).lines().count() == 1, "{}", err(&refused));
    }
}

#[test]
fn the_command_line_forwarded_by_holdfast_is_accepted() {
    use std::os::unix::process::CommandExt;
    let bundle = Bundle::story("switch-dies");
    let started = |args: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast-diagnose"));
        command.arg0("holdfast").current_dir(bundle.dir.path()).args(args).output().expect("it runs")
    };
    let json = out(&bundle.run(&["b", "--json"]));
    for args in [["diagnose", "b", "--json"], ["--json", "diagnose", "b"]] {
        let output = started(&args);
        assert_eq!((output.status.code(), out(&output) == json), (Some(0), true), "{args:?}");
    }
    assert_eq!(started(&["diagnose", "rule", "show", "iscsi.refused"]).status.code(), Some(0));
    for args in [["--connect", "192.0.2.1", "diagnose", "b"], ["collect", "--dir", "absent", "-ob.tar.gz"]] {
        assert_eq!(started(&args).status.code(), Some(2), "{args:?}");
    }
    let help = out(&started(&["collect", "--help"]));
    assert!(help.contains("Usage: holdfast collect [OPTIONS] --output <FILE>"), "{help}");
}

#[test]
fn json_has_the_fields_that_were_promised() {
    let output = Bundle::story("incident").run(&["b", "--json"]);
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("json");

    for field in [
        "summary",
        "hosts",
        "timeline",
        "facts",
        "causes",
        "contradictions",
        "missing_evidence",
        "recommendations",
        "lines",
        "other_moments",
    ] {
        assert!(report.get(field).is_some(), "{field}");
    }

    for fact in report["facts"].as_array().expect("facts") {
        for line in fact["evidence"].as_array().expect("lines") {
            for field in ["file", "line", "offset", "text"] {
                assert!(!line[field].is_null(), "{field} of {}", fact["id"]);
            }
        }
    }

    assert_eq!(report["causes"][0]["id"], "malware-xorddos");
}

#[test]
fn every_output_format_is_reproducible() {
    let bundle = Bundle::story("split-brain");
    assert!(err(&bundle.run(&["b", "-o", "r.pdf"])).contains("write an .html file"));
    for (name, starts) in [("r.html", "<!doctype html>"), ("r.json", "{"), ("r.txt", "kvm")] {
        let again = format!("again-{name}");
        for file in [name, &again] {
            let output = bundle.run(&["b", "-o", file]);
            // The logs do not show what parted the hosts.
            assert_eq!(output.status.code(), Some(1), "{}", err(&output));
            assert!(out(&output).ends_with(&format!("report: {file}\n")));
            // Standard output gets the summary, and only the file gets the details.
            assert!(!out(&output).contains("== facts"));
        }
        let bytes = std::fs::read(bundle.path(name)).expect("written");
        assert!(bytes.starts_with(starts.as_bytes()), "{name}");
        assert_eq!(bytes, std::fs::read(bundle.path(&again)).expect("written"), "{name}");
    }
    let refused = bundle.run(&["b", "-o", "absent/r.html"]);
    assert_eq!(refused.status.code(), Some(2));
    assert!(err(&refused).contains("cannot write absent/r.html"), "{}", err(&refused));
}

#[test]
fn a_pipe_gets_the_full_report_and_brief_gets_the_first_screen() {
    let bundle = Bundle::story("split-brain");
    let all = out(&bundle.run(&["b"]));
    let brief = out(&bundle.run(&["b", "--brief"]));
    assert!(all.starts_with(&brief) && all.contains("\n== facts\n") && !brief.contains("\n== "));
    assert_eq!(all, out(&bundle.run(&["b", "--details"])));
    assert_eq!(bundle.run(&["b", "--brief", "--details"]).status.code(), Some(2));
}

#[test]
fn an_unknown_host_is_rejected_with_a_list_of_known_hosts() {
    let bundle = Bundle::story("switch-dies");
    let refused = bundle.run(&["b", "--host", "nosuch"]);
    assert_eq!(refused.status.code(), Some(2));
    assert!(err(&refused).contains("no host nosuch in this input; it has "), "{}", err(&refused));
    let name = err(&refused).trim_end().rsplit([' ', ',']).next().expect("a name").to_owned();
    let report: serde_json::Value =
        serde_json::from_slice(&bundle.run(&["b", "--json", "--host", &name]).stdout).expect("json");
    let hosts =
        report["facts"].as_array().expect("facts").iter().map(|f| f["host"].as_str().expect("a name"));
    assert!(hosts.clone().count() > 0 && hosts.into_iter().all(|h| h == name || h == "cluster"));
}

/// Returns a log that is long enough to show that its one kind of line is routine.
fn routine_log() -> String {
    (0..300).map(|n| format!("2026-03-03T{:02}:{:02}:00+08:00 n1 app: x\n", 10 + n / 60, n % 60)).collect()
}

#[test]
fn a_healthy_verdict_requires_evidence() {
    let healthy = "No sign of an incident";
    let bundle = Bundle::with("b/syslog", &routine_log());
    assert!(out(&bundle.run(&["b"])).starts_with(healthy));
    let later = out(&bundle.run(&["b", "--since", "2030-01-01"]));
    assert!(
        later.starts_with("No log line lies in that time: the logs reach from 2026-03-03T10:00:00+08:00"),
        "{later}"
    );
    for (name, text) in [("one", "one line"), ("csv", "a,b\n1,2\n"), ("year", "Feb 30 99:99:99 h a: x\n")] {
        let output = Bundle::with(name, text).run(&[name]);
        assert!(
            out(&output).contains(&format!("{name} (no clock)")) && !out(&output).contains(healthy),
            "{}",
            out(&output)
        );
        assert_eq!(output.status.code(), Some(1));
    }
    let bundle = Bundle::with("b/syslog", &format!("{LOCKUP}Mar  3 12:00:00 n1 app: x\n"));
    assert!(!out(&bundle.run(&["b", "--since", "2026-03-03T11:00:00"])).contains(healthy));
}

#[test]
fn a_line_with_an_error_keyword_is_quoted_and_counts_as_trouble() {
    for (message, is_bad) in [
        ("nf_conntrack: table full, dropping packet", true),
        ("fatal: cannot open /srv/state; giving up", true),
        ("ERROR 17: the flange refused", true),
        ("worker pool exhausted", true),
        ("12 flanges turned, 0 errors", false),
    ] {
        let bundle = Bundle::with("b/app.log", &format!("Mar  3 10:00:01 n1 widgetd: {message}\n"));
        let text = out(&bundle.run(&["b", "--brief"]));
        assert!(text.contains(message) && text.contains(" app.log:1\n"), "{text}");
        let report: serde_json::Value =
            serde_json::from_slice(&bundle.run(&["b", "--json"]).stdout).expect("json");
        assert_eq!(report["summary"]["verdict"] == "something-failed", is_bad, "{report}");
    }
    // The words `errors` and `dropped` in the table header of `ip link` must not be reported as trouble.
    let bundle = Bundle::with("b/syslog", &routine_log());
    bundle.put("b/commands/ip_link", "    RX:  bytes packets errors dropped  missed   mcast\n");
    let text = out(&bundle.run(&["b", "--brief"]));
    assert!(text.starts_with("No sign of an incident"), "{text}");
}

#[test]
fn unread_files_are_listed_at_the_top() {
    let bundle = Bundle::with("b/syslog", &routine_log());
    // `/proc/self/mem` serves as the unreadable file. Reading it from the start fails even for root.
    let output = bundle.run(&["b", "/proc/self/mem", "--brief"]);
    let text = out(&output);
    let head = "No sign of an incident in what could be read; 1 files could not, or not whole.\n";
    assert!(text.starts_with(head), "{text}");
    assert!(text.contains("\nNot read whole: mem: "), "{text}");
}

#[test]
fn a_time_without_a_zone_uses_the_zone_of_the_report() {
    let logged = format!(
        "2026-03-03T09:59:00+08:00 n1 app: x\n{}2026-03-03T10:30:00+08:00 n1 app: x\n",
        "2026-03-03T10:00:01+08:00 n1 kernel: [9.1] watchdog: BUG: soft lockup - CPU#3 stuck for 22s! [x:1]\n"
    );
    let bundle = Bundle::with("b/syslog", &logged);
    let facts = |since: &str, until: &str| {
        let output = bundle.run(&["b", "--json", "--since", since, "--until", until]);
        let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("json");
        assert_eq!(report["summary"]["since"], "2026-03-03T10:00:00+08:00");
        report["facts"].as_array().expect("facts").len()
    };
    assert_eq!(facts("2026-03-03T10:00:00", "2026-03-03 10:10"), 1);
    assert_eq!(facts("2026-03-03T10:00:00+08:00", "2026-03-03T02:10:00Z"), 1);
}

#[test]
fn chinese_has_chinese_titles_and_headings() {
    let text = out(&Bundle::story("switch-dies").run(&["b", "--lang", "zh", "--brief"]));
    for word in ["共用的交换机。", "建议", "读取", "检查这些端口共用的交换机"] {
        assert!(text.contains(word), "{word}: {text}");
    }
    let data = out(&Bundle::story("switch-dies").run(&["b", "--lang", "zh", "--json"]));
    assert!(data.contains("look at the switch that these ports share"), "{data}");
    assert_eq!(Bundle::new().run(&["b", "--lang", "xx"]).status.code(), Some(2));
}

#[test]
fn every_id_that_the_rules_list_can_be_explained() {
    let bundle = Bundle::new();
    let listed = out(&bundle.run(&["rule", "ls"]));
    let ids: Vec<&str> = listed.lines().filter_map(|l| l.split_whitespace().next()).collect();
    for kind in ["critical", "computed", "cause"] {
        assert!(listed.lines().any(|l| l.split_whitespace().nth(1) == Some(kind)), "{kind}");
    }
    for id in ["malware-xorddos", "host.reset", "iscsi.refused", "disk-failure"] {
        assert!(ids.contains(&id), "{id}");
        let told = bundle.run(&["rule", "show", id]);
        assert_eq!(told.status.code(), Some(0), "{id}");
        assert!(out(&told).starts_with(id) && out(&told).lines().count() > 3, "{}", out(&told));
    }
    assert!(out(&bundle.run(&["rule", "show", "malware-xorddos"])).contains("malware.cron-run"));
    assert!(out(&bundle.run(&["rule", "show", "host.reset"])).contains("refuted by a shutdown line"));
    let absent = bundle.run(&["rule", "show", "nosuch"]);
    assert_eq!((absent.status.code(), err(&absent).contains("no rule and no cause nosuch")), (Some(2), true));
    assert_eq!(bundle.run(&["rule", "lint"]).status.code(), Some(0));
}

#[test]
fn help_states_the_exit_codes_and_what_is_translated() {
    let help = out(&Bundle::new().run(&["--help"]));
    for words in [
        "Exit: 0 a cause was found, 1 nothing conclusive, 2 the input is unusable",
        "stay English",
        "--details",
    ] {
        assert!(help.contains(words), "{words}: {help}");
    }
    assert!(!help.contains("--token-file") && !help.contains("--connect"), "{help}");
}

#[test]
fn a_reader_that_closes_its_pipe_is_no_error() {
    use std::process::Stdio;
    let bundle = Bundle::story("switch-dies");
    let mut child = Command::new(env!("CARGO_BIN_EXE_holdfast-diagnose"))
        .current_dir(bundle.dir.path())
        .arg("b")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it runs");
    drop(child.stdout.take());
    let output = child.wait_with_output().expect("it ends");
    assert_eq!((output.status.code(), err(&output)), (Some(0), String::new()));
}

#[test]
fn a_terminal_sees_how_much_was_read_and_a_pipe_does_not() {
    let bundle = Bundle::new();
    let line = "2026-03-03T10:00:00+08:00 n1 app: nothing to see here, as in every line of this log\n";
    bundle.put("b/syslog", &line.repeat(300_000));
    // `script` (bsdutils) runs the program on a pseudo-terminal and copies its output. The progress bar only
    // appears if `TERM` is set.
    let told = Command::new("script")
        .current_dir(bundle.dir.path())
        .env("TERM", "xterm")
        .args(["-qec", concat!(env!("CARGO_BIN_EXE_holdfast-diagnose"), " b"), "/dev/null"])
        .output()
        .expect("script runs");
    let screen = out(&told);
    assert!(screen.contains(" MiB of 24.03 MiB, "), "{screen}");
    assert!(screen.contains("No sign of an incident"), "{screen}");
    assert_eq!(err(&bundle.run(&["b"])), "");
}
