//! Runs the `holdfast` binary against recorded responses or a real host. The tests check its output and its
//! messages for invalid input.

mod cluster;

use cluster::Cluster;
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

fn command(dir: &Path, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast"));
    command.args(line.split_whitespace()).env("HOLDFAST_DIR", dir).stdin(Stdio::null());
    command
}

fn run(dir: &Path, line: &str) -> Output {
    command(dir, line).output().unwrap()
}

impl Cluster {
    /// Runs a command that must succeed and returns its stdout.
    fn ok(&self, line: &str) -> String {
        let output = run(&self.dir(), line);
        let err = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!((output.status.code(), err.as_str()), (Some(0), ""), "{line}");
        String::from_utf8(output.stdout).unwrap()
    }
}

/// Runs a command that must fail and returns its exit code and error line.
fn fails(dir: &Path, line: &str) -> (i32, String) {
    let output = run(dir, line);
    let err = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.stdout, b"", "{line}");
    assert!(err.ends_with('\n') && err.matches('\n').count() == 1, "not one line: {line}: {err}");
    assert!(!err.contains("panicked"), "{line}: {err}");
    (output.status.code().unwrap(), err.trim_end().to_owned())
}

/// Runs commands against a fake daemon that replays the section "tables" of `responses.txt`. Their output must match the
/// stored snapshot.
#[test]
fn tables_match_their_snapshot() {
    let cluster = Cluster::recorded("tables");
    let mut text = String::new();
    for line in [
        "volume ls",
        "volume create demo --size 4G",
        "volume resize demo --size 8G",
        "volume show demo",
        "volume check demo",
        "status",
        "host ls",
        "host show",
        "disk ls",
        "disk show 3fa2",
        "disk add /srv/disk1:2G",
        "disk rm 3fa2",
        "host rm beta",
        "host lost beta --dry-run",
        "host lost beta --yes",
        "disk lost 3fa2 --yes",
        "volume salvage demo --yes",
        "pool ls",
        "pool show default",
        "volume rm demo --yes",
        "volume snapshot create demo before-update",
        "volume snapshot ls demo",
        "volume snapshot show demo before-update",
        "volume snapshot rm demo before-update --yes",
        "vm rollback web before-update --restart",
        "vm snapshot-schedule set web --every 4h --keep 12 --keep-daily 7",
        "vm snapshot-schedule rm web",
        "bin ls",
        "bin show scratch",
        "bin held",
        "volume flatten demo",
        "bin restore scratch --as found",
        "bin rm scratch --yes",
        "backup target add /mnt/backup",
        "backup target ls",
        "backup target show default",
        "backup policy add daily --vms web --at 02:30 --keep-daily 14",
        "backup status",
        "backup ls",
        "backup show web",
        "backup restore web --as web-restored",
        "backup rm 4f2a9c1e --yes",
        "vm ls",
        "vm show web",
        "vm disk list web",
        "vm interface ls web",
        "why web --at 2026-12-20T03:12:07Z",
        "stats web",
        "vm run tiny web --memory 256M",
        "vm start web",
        "vm shutdown web",
        "vm stop web",
        "vm reset web",
        "vm migrate web --to gamma",
        "vm rm web --yes",
        "image ls",
        "image rm tiny --yes",
        "network add lan --bridge br0",
        "network ls",
        "network show dmz",
        "network rm dmz --yes",
        "task ls",
        "task wait 7",
        "task cancel 7",
        "api-token ls",
        "api-token show graphs",
        "api-token rm graphs",
        "credential ls",
        "credential adopt user old",
        "ha show",
        "ha what-if beta",
        "ha disarm --for 2h",
        "host maintenance on beta --dry-run",
        "host maintenance on beta",
        "host maintenance off beta",
        "pool rebalance --dry-run",
        "pool rebalance --pause",
        "pool rebalance default --resume",
    ] {
        text.push_str(&format!("$ holdfast {line}\n{}\n", cluster.ok(line)));
    }
    insta::assert_snapshot!(text);

    // The commands must also have sent their arguments. Sizes are in bytes, so `4 << 30` is 4G, and 7200 seconds are 2h.
    for (request, field, value) in [
        ("POST /v1/volumes", "size", json!(4_u64 << 30)),
        ("POST /v1/volumes/demo/resize", "size", json!(8_u64 << 30)),
        ("POST /v1/disks", "size", json!(2_u64 << 30)),
        ("POST /v1/volumes/demo/snapshots", "name", json!("before-update")),
        ("POST /v1/bin/scratch/restore", "name", json!("found")),
        ("POST /v1/backup-targets", "location", json!("/mnt/backup")),
        ("POST /v1/networks", "bridge", json!("br0")),
        ("PUT /v1/ha/disarmed", "seconds", json!(7200)),
    ] {
        assert_eq!(cluster.sent(request, field), [value], "{request}");
    }

    // Maintenance was switched on and then off. Rebalancing was paused and then resumed.
    assert_eq!(cluster.sent("PUT /v1/hosts/beta/maintenance", "on"), [true, false]);
    assert_eq!(cluster.sent("PUT /v1/pools/default/rebalancing", "paused"), [true, false]);
}

#[test]
fn dry_runs_say_that_nothing_was_changed() {
    let cluster = Cluster::recorded("dry runs");
    for line in [
        "host maintenance on beta",
        "host maintenance off beta",
        "host lost beta --yes",
        "disk lost 3fa2 --yes",
        "disk evacuate 3fa2",
        "disk evacuate 3fa2 --cancel",
    ] {
        let dry = cluster.ok(&format!("{line} --dry-run"));
        assert!(dry.contains(" would ") && dry.ends_with("Nothing was changed.\n"), "{line}: {dry}");
        assert!(!cluster.ok(line).contains("Nothing was changed"), "{line}");
    }
}

#[test]
fn vm_run_reports_a_blocked_vm_before_the_start_timeout() {
    let cluster = Cluster::recorded("blocked VM");
    let started = Instant::now();
    let out = cluster.ok("vm run tiny mail");
    assert!(out.contains("mail is pending: ") && out.contains("256 MiB"), "{out}");
    assert!(started.elapsed() < Duration::from_secs(20), "[timeout] {:?}", started.elapsed());
    let (code, err) = fails(&cluster.dir(), "vm run tiny mail --console");
    assert!(code == 1 && err.contains("created but pending") && err.contains("256 MiB"), "{err}");
}

#[test]
fn json_output_equals_the_api_response() {
    let cluster = Cluster::recorded("JSON");
    let value = |line: &str| serde_json::from_str::<serde_json::Value>(&cluster.ok(line)).unwrap();
    assert_eq!(value("--json status")["leader"], 1);
    assert_eq!(value("host ls --json")[1]["state"], "down");
    assert_eq!(value("volume show demo --json")["segments"][0]["copies"][1]["state"], "resyncing");
    assert_eq!(value("volume check demo --json")["findings"], json!([]));
    assert_eq!(value("volume rm demo --yes --json"), json!({ "bin_entry": 41, "held_by": [], "losses": [] }));

    assert_eq!(
        value("volume rm busy --yes --force --json"),
        json!({ "bin_entry": 41, "held_by": [], "losses": [] })
    );
    let output = run(&cluster.dir(), "volume show demo --json");
    let error: serde_json::Value = serde_json::from_slice(&output.stderr).unwrap();
    assert_eq!((output.status.code(), &error["kind"]), (Some(1), &"not-found".into()));
    for line in ["volume create demo --size 5X --json", "--json nonsense", "volume --json"] {
        let output = run(&cluster.dir(), line);
        let error: serde_json::Value = serde_json::from_slice(&output.stderr).unwrap();
        assert_eq!((output.status.code(), &error["kind"]), (Some(2), &"invalid".into()), "{line}");
    }
}

#[test]
fn the_console_is_opened_by_a_link_of_this_host() {
    let cluster = Cluster::real();
    let said = cluster.ok("web-console --role viewer");
    assert!(said.starts_with(&format!("https://{}/login?code=", cluster.address())), "{said}");
    assert!(said.ends_with("once, within 5 minutes, with the role viewer.\n"), "{said}");
}

#[test]
fn an_alarm_target_is_never_replaced_and_a_change_names_the_removed_recipients() {
    let cluster = Cluster::real();
    let password = cluster.dir().join("password");
    std::fs::write(&password, "secret").unwrap();
    let login = format!("--user u --password-file {}", password.display());
    cluster.ok(&format!("alarm target create ops --mail smtp://127.0.0.1:9 --from h@x --to a@x,b@x {login}"));
    for (line, reason) in [
        ("add ops --chat http://127.0.0.1:9", "choose another name"),
        ("set other --min-severity info", "does not exist"),
        ("set ops --secret-file /dev/null", "has no setting"),
        ("set ops --url smtp://127.0.0.2:9", "belongs to the old mail server"),
    ] {
        let (_, said) = fails(&cluster.dir(), &format!("alarm target {line}"));
        assert!(said.contains(reason), "{line}: {said}");
    }
    assert!(
        cluster
            .ok("alarm target set ops --add-to c@x")
            .contains(" to a@x, b@x, c@x.\nIts test notification FAILED")
    );
    assert!(cluster.ok("alarm target set ops --to b@x").contains("Removed from the recipients: a@x, c@x.\n"));
    assert!(cluster.ok("alarm target show ops").contains(" b@x\n"));
}

/// Runs wrong commands against a fake daemon that replays the section "bad input" of `responses.txt`. Each must exit with
/// 1 (failure) or 2 (usage error), and the messages must match the stored snapshot.
#[test]
fn bad_input_is_answered_with_one_line_and_a_code() {
    let cluster = Cluster::recorded("bad input");
    let long = "x".repeat(300);
    let mut text = String::new();
    for line in [
        "volume show nosuch",
        "volume create demo --size 4G",
        "volume create big --size 1P",
        "volume create zero --size 0",
        "volume create odd --size 5000B",
        "volume create unit --size 4GB",
        "volume create half --size 1.5G",
        "volume create huge --size 99999999P",
        "volume create none",
        "volume create UPPER --size 1G",
        &format!("volume create {long} --size 1G"),
        "volume create many --size 1G --copies 9",
        "volume resize nosuch --size 1G",
        "volume rm nosuch --yes",
        "volume rm demo --now",
        "volume rm busy --yes",
        "volume check nosuch",
        "host show 77",
        "host rm 77",
        "host rm alpha",
        "host rm",
        "host lost",
        "volume salvage demo",
        "recover --lost",
        "recover --survivor 2",
        "recover --discard",
        "disk rm",
        "disk show ffff",
        "disk add /x:1Q",
        "join nonsense --addr 127.0.0.1",
        "join hf100 --addr 127.0.0.1",
        "init --addr localhost",
        "init --addr 127.0.0.1 --name Big!",
        "status --connect 127.0.0.1",
        "status --connect some/where --token-file x",
        "status --connect 127.0.0.1 --token-file /dev/null",
        "chap set --user u --secret-file /dev/null",
        "network add lan",
        "network add lan --bridge br0 --uplink eth0",
        "network add lan --bridge br0 --trunk 29-20",
        "network add lan --uplink eth0 --vlan 4095",
        "network show nosuch",
        "events --last many",
        "frobnicate",
        "volume frobnicate",
        "--colour status",
    ] {
        let (code, err) = fails(&cluster.dir(), line);
        assert!((1..=2).contains(&code), "{line}: {code}");
        text.push_str(&format!("$ holdfast {line}\n{err}\n[{code}]\n\n"));
    }
    insta::assert_snapshot!(text);
}

#[test]
fn without_a_daemon_every_command_says_so() {
    let folder = tempfile::tempdir().unwrap();
    for line in [
        "status",
        "volume ls",
        "volume rm x --yes",
        "host stop",
        "events --follow",
        "join-token create",
        "chap rm",
    ] {
        let (code, err) = fails(folder.path(), line);
        assert_eq!(code, 1, "{line}");
        assert!(err.contains("no daemon answers at") && err.contains("holdfast host run"), "{line}: {err}");
    }
}

#[test]
fn a_daemon_that_cannot_start_says_why_in_one_line() {
    let folder = tempfile::tempdir().unwrap();
    let (code, err) = fails(folder.path(), "host run");
    assert!(
        code == 1 && err.contains("set up this host with `holdfast init` or `holdfast join`"),
        "{code} {err}"
    );
    std::fs::write(folder.path().join("holdfast.toml"), "# A comment.\naddress = 'b'\n").unwrap();
    let (code, err) = fails(folder.path(), "host run --log-format json");
    assert!(
        code == 2 && err.contains("holdfast.toml, line 2: address \"b\" is not an IP address"),
        "{code} {err}"
    );
    let output = command(folder.path(), "host run").env("HOLDFAST_LOG", "=loud=").output().unwrap();
    let err = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.code() == Some(2) && err.starts_with("holdfast: HOLDFAST_LOG: "), "{err}");
}

#[test]
fn a_command_that_is_meant_for_another_host_does_not_act_on_this_one() {
    let dir = tempfile::tempdir().unwrap();
    for line in ["init --addr 127.0.0.1", "recover", "config check", "host run", "trust show --local"] {
        let (_, err) = fails(dir.path(), &format!("{line} --connect 192.0.2.1"));
        assert!(err.contains("without --connect"), "{line}: {err}");
        assert!(fails(dir.path(), &format!("{line} --token-file viewer")).1.contains("needs --connect"));
    }
    assert!(fails(dir.path(), "host ls --token-file viewer").1.contains("needs --connect"));
}

#[test]
fn another_host_is_asked_over_tls_with_the_token() {
    let cluster = Cluster::real();
    let token = cluster.dir().join("admin.token");
    let nowhere = tempfile::tempdir().unwrap();
    let options = format!("--connect {} --token-file {}", cluster.address(), token.display());
    let output = run(nowhere.path(), &format!("host ls {options}"));
    assert!(String::from_utf8_lossy(&output.stdout).contains("alpha"), "{output:?}");
    let other = holdfast_api::token::AdminToken {
        secret: holdfast_api::token::Secret::generate(),
        ..std::fs::read_to_string(&token).unwrap().parse().unwrap()
    };
    std::fs::write(&token, other.to_string()).unwrap();
    let (code, err) = fails(nowhere.path(), &format!("host ls {options}"));
    assert_eq!(code, 1);
    assert!(err.contains("the token is unknown or has been revoked; use admin.token"), "{err}");
    let (_, err) =
        fails(nowhere.path(), &format!("host ls --connect {} --token-file {other}", cluster.address()));
    assert!(!err.contains(&other.to_string()), "{err}");
}

#[test]
fn following_the_events_fails_when_the_token_ends() {
    let cluster = Cluster::real();
    let token = cluster.dir().join("admin.token");
    let line = format!("events --follow --connect {} --token-file {}", cluster.address(), token.display());
    let mut child =
        command(&cluster.dir(), &line).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
    cluster.ok("admin-token rotate --yes");
    let output = child.wait_with_output().unwrap();
    assert!(
        !output.status.success() && String::from_utf8_lossy(&output.stderr).contains("ended the stream"),
        "{output:?}"
    );
}

#[test]
fn a_check_with_findings_prints_them_and_fails() {
    let cluster = Cluster::recorded("check with findings");
    let output = run(&cluster.dir(), "volume check bad");
    assert_eq!(output.status.code(), Some(1));
    let out = String::from_utf8(output.stdout).unwrap();
    let err = String::from_utf8(output.stderr).unwrap();
    assert!(out.contains("wrong checksum"), "{out}");
    assert!(out.ends_with("3 more blocks differ and are not listed.\n"), "{out}");
    assert!(err.starts_with("holdfast: 4 findings in volume bad"), "{err}");
}

#[test]
fn a_check_reports_blocks_that_were_written_too_often_to_be_compared() {
    let cluster = Cluster::recorded("check of a busy volume");
    let said = cluster.ok("volume check busy");
    let wanted = "No differences; 12 blocks were written too often to be compared: run it again when the volume is quieter.\n";
    assert!(said.ends_with(wanted), "{said}");
    let report: serde_json::Value = serde_json::from_str(&cluster.ok("volume check busy --json")).unwrap();
    assert_eq!((&report["busy_blocks"], &report["omitted_blocks"]), (&12.into(), &0.into()));
}

#[test]
fn host_stop_without_a_name_stops_the_host_that_is_asked() {
    let cluster = Cluster::recorded("host stop");
    cluster.ok("host stop");
    cluster.ok("host stop beta");
    assert_eq!(
        cluster.requests(),
        ["GET /v1/status", "POST /v1/hosts/alpha/stop", "POST /v1/hosts/beta/stop"]
    );
}

#[test]
fn removal_commands_pass_their_arguments_to_the_api() {
    let cluster = Cluster::recorded("removals");
    cluster.ok("host rm beta");
    cluster.ok("disk rm /dev/disk/by-id/a:1");
    cluster.ok("host lost beta --yes");
    cluster.ok("host lost beta --accept-loss --yes");
    cluster.ok("disk lost 3fa2 --accept-loss --yes");
    cluster.ok("volume salvage demo --yes");
    let expected = [
        "DELETE /v1/hosts/beta",
        "DELETE /v1/disks/%2Fdev%2Fdisk%2Fby-id%2Fa%3A1",
        "POST /v1/hosts/beta/lost?dry_run=true",
        "POST /v1/hosts/beta/lost",
        "POST /v1/hosts/beta/lost?dry_run=true",
        "POST /v1/hosts/beta/lost",
        "POST /v1/disks/3fa2/lost?dry_run=true",
        "POST /v1/disks/3fa2/lost",
        "POST /v1/volumes/demo/salvage?dry_run=true",
        "POST /v1/volumes/demo/salvage",
    ];
    assert_eq!(cluster.requests(), expected);
    assert_eq!(cluster.sent("POST /v1/hosts/beta/lost", "accept_loss"), [false, true]);
    assert_eq!(cluster.sent("POST /v1/disks/3fa2/lost", "accept_loss"), [true]);
}

#[test]
fn a_chap_secret_comes_from_standard_input_and_is_never_printed() {
    let cluster = Cluster::recorded("CHAP");
    let mut child = command(&cluster.dir(), "chap set --user vmhost --secret-file -")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(b"correct-horse-battery\n").unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success());
    assert!(!String::from_utf8_lossy(&output.stdout).contains("horse"));
    assert!(String::from_utf8_lossy(&output.stdout).contains("User earlier can no longer log in."));
    assert_eq!(cluster.sent("PUT /v1/chap", "secret"), ["correct-horse-battery"]);
    cluster.ok("chap rm");
    assert_eq!(cluster.requests(), ["GET /v1/chap", "PUT /v1/chap", "GET /v1/chap", "DELETE /v1/chap"]);
}

/// Makes the host log an event that ends with `text`.
fn log(cluster: &Cluster, text: &str) {
    let output = command(&cluster.dir(), "alarm mute add --for 1h --reason").arg(text).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn events_are_followed_and_cannot_drive_the_terminal() {
    let cluster = Cluster::real();
    log(&cluster, "one \u{1b}[2J");

    let mut child = command(&cluster.dir(), "events --follow").stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap())
        .lines()
        .map(Result::unwrap)
        .filter(|line| line.contains("muted"));
    let first = lines.next().unwrap();
    assert!(first.contains(": one \u{fffd}[2J"), "{first:?}");

    log(&cluster, "two");
    assert!(lines.next().unwrap().ends_with(": two"));

    // Close the pipe. The command must exit silently with code 0 on its next write.
    drop(lines);
    // Keep logging events until the command exits. Its first write to the closed pipe may still succeed,
    // because a child forked by another test holds the pipe open until it calls exec.
    let deadline = Instant::now() + Duration::from_secs(60);
    let status = loop {
        log(&cluster, "more");
        if let Some(status) = child.try_wait().unwrap() {
            break status;
        }
        assert!(Instant::now() < deadline, "[timeout] it goes on without a reader");
        std::thread::sleep(Duration::from_millis(5));
    };
    assert!(status.success(), "{status}");
}

#[test]
fn a_second_host_joins_with_the_printed_token() {
    let cluster = Cluster::real();
    let token: serde_json::Value = serde_json::from_str(&cluster.ok("--json join-token create")).unwrap();
    let token = token["token"].as_str().unwrap();
    let two = cluster.dir().join("two");
    let output = run(&two, &format!("join {token} --addr 127.0.0.2"));
    let out = String::from_utf8(output.stdout).unwrap();
    assert!(out.starts_with("This host has joined cluster lab as host-2."), "{out}");
    let (code, err) = fails(&cluster.dir().join("three"), &format!("join {token} --addr 127.0.0.3"));
    assert_eq!(code, 1);
    assert!(
        err.contains("already used by host-2; create a new token with `holdfast join-token create`"),
        "{err}"
    );
    let (code, err) = fails(&two, &format!("join {token} --addr 127.0.0.2"));
    assert!(code == 1 && err.contains("is already the data directory of a host"), "{err}");
    let checked = run(&two, "config check");
    let checked = String::from_utf8(checked.stdout).unwrap();
    let [_, setting, reads] = checked.lines().collect::<Vec<_>>()[..] else { panic!("{checked}") };
    assert_eq!(setting, "address = \"127.0.0.2\"");
    assert!(reads.starts_with("# This host uses reads = ") && reads.contains("by default"), "{reads}");
}

#[test]
fn diagnose_and_collect_run_the_program_beside_the_command_or_on_the_path() {
    let [own, path] = ["own", "path"]
        .map(|name| tempfile::Builder::new().prefix(name).tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap());
    let holdfast = own.path().join("holdfast");
    std::fs::hard_link(env!("CARGO_BIN_EXE_holdfast"), &holdfast).unwrap();

    let run = |line: &str| {
        let mut command = Command::new(&holdfast);
        command.args(line.split(' ')).current_dir(own.path()).env("PATH", path.path()).output().unwrap()
    };

    for line in ["diagnose b", "collect -o b.tar.gz"] {
        let missing = run(line);
        let err = String::from_utf8(missing.stderr).unwrap();
        assert_eq!((missing.status.code(), err.lines().count()), (Some(2), 1), "{err}");
        assert!(err.contains("holdfast-diagnose") && err.contains("install it there"), "{err}");
    }

    // Use `/bin/sh` as a stand-in for `holdfast-diagnose`. The shell treats the argument `diagnose` as the
    // name of this script. The script's output and exit code must reach the caller.
    std::fs::write(own.path().join("diagnose"), "echo \"$@\"\nexit 7\n").unwrap();
    for folder in [&path, &own] {
        let program = folder.path().join("holdfast-diagnose");
        std::os::unix::fs::symlink("/bin/sh", &program).unwrap();
        let output = run("diagnose b --json -o r.json");
        assert_eq!((output.status.code(), output.stdout.as_slice()), (Some(7), &b"b --json -o r.json\n"[..]));
        std::fs::remove_file(&program).unwrap();
    }
}

#[test]
fn the_analysers_options_are_those_of_the_command() {
    let folder = tempfile::tempdir().unwrap();
    for (line, words) in [
        ("--help", &["diagnose", "collect"][..]),
        ("diagnose --help", &["Usage: holdfast diagnose [OPTIONS] [BUNDLE]...", "--since <TIME>"]),
        ("diagnose rule --help", &["Usage: holdfast diagnose rule [OPTIONS]", "--rules <DIR>"]),
        ("collect --help", &["Usage: holdfast collect [OPTIONS] --output <FILE>", "--root <DIR>"]),
    ] {
        let output = run(folder.path(), line);
        let help = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success() && words.iter().all(|w| help.contains(w)), "{line}: {help}");
    }
    let (code, err) = fails(folder.path(), "diagnose b --sinse 2030-01-01");
    assert!(code == 2 && err.contains("--sinse"), "{err}");
}

#[test]
fn completions_are_made_for_every_shell() {
    let folder = tempfile::tempdir().unwrap();
    for shell in ["bash", "zsh", "fish"] {
        let output = run(folder.path(), &format!("completions {shell}"));
        assert!(output.status.success() && output.stdout.len() > 1000, "{shell}");
        assert!(String::from_utf8(output.stdout).unwrap().contains("since"), "{shell}");
    }
    let (code, err) = fails(folder.path(), "completions tcsh");
    assert!(code == 2 && err.contains("possible values"), "{err}");
}

#[test]
fn each_command_has_a_manual_page_with_its_options() {
    let folder = tempfile::tempdir().unwrap();
    let output = run(folder.path(), &format!("manual {}", folder.path().display()));
    assert!(output.status.success(), "{output:?}");
    let page = |name: &str| std::fs::read_to_string(folder.path().join(name)).unwrap().replace('\\', "");
    for (name, word) in [
        ("holdfast.1", "holdfast-volume(1)"),
        ("holdfast-volume-create.1", "--copies"),
        ("holdfast-diagnose.1", "--since"),
        ("holdfast-collect.1", "--output"),
    ] {
        assert!(page(name).contains(word), "{name}: {}", page(name));
    }
    let (code, err) = fails(folder.path(), "manual /dev/null/nowhere");
    assert!(code == 1 && err.contains("/dev/null/nowhere"), "{err}");
}

#[test]
fn the_help_says_what_the_exit_codes_mean() {
    let folder = tempfile::tempdir().unwrap();
    let output = run(folder.path(), "--help");
    assert!(output.status.success());
    assert!(String::from_utf8(output.stdout).unwrap().contains("Exit codes:\n  0  done\n"));
    let output = run(folder.path(), "volume");
    assert_eq!(output.status.code(), Some(2));
}
