//! Tests a new user's first steps with `./x`: up, every printed client command, kill, start, down, up again
//! and clean. Bad input must produce one line and exit code 2.

use holdfast_tests::command::{json, mark_if_late};
use holdfast_tests::namespaces::isolated;
use holdfast_tests::process::{StoppedThread, binary, clusters_dir, target_dir};
use holdfast_tests::record::record_if_corrupt;
use holdfast_tests::wait::{LIMIT, assert_in_time};
use holdfast_tests::{succeed, until, wait_for};
use serde_json::json;
use std::io::Write;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

const X: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../x");
/// Exit code of timeout(1) when it has ended its command.
const TIMED_OUT: i32 = 124;
/// The programs for which `./x up` prints example commands.
const CLIENTS: [&str; 6] = ["iscsi-ls ", "nbdinfo ", "qemu-io ", "qemu-img ", "nbdcopy ", "fio "];

/// Creates a command without cargo's package variables, as if run from a user's shell. If `./x` inherited
/// them, cargo would rebuild the crates that watch them (such as `ring`) and their dependents.
fn from_shell(program: &str) -> Command {
    let of_the_package = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    let mut command = Command::new(program);
    std::env::vars_os()
        .filter(|(name, _)| name.to_str().is_some_and(of_the_package))
        .for_each(|(name, _)| _ = command.env_remove(name));
    command
}

fn x(arguments: &[&str]) -> Output {
    from_shell(X).args(arguments).output().expect("./x runs (bash)")
}

fn works(arguments: &[&str]) -> String {
    let output = x(arguments);
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = mark_if_late(String::from_utf8_lossy(&output.stderr).into_owned());
    assert!(output.status.success(), "{arguments:?}: {said}{errors}");
    said
}

#[test]
fn bad_input_is_one_line_and_exit_code_2() {
    let folder = tempfile::tempdir().expect("a folder");
    let foreign = folder.path().join("foreign");
    std::fs::create_dir(&foreign)
        .and_then(|()| std::fs::write(foreign.join("file"), "mine"))
        .expect("a folder");
    let foreign = foreign.to_string_lossy();
    let empty = folder.path().join("empty");
    let empty = empty.to_string_lossy();

    let cases: &[&[&str]] = &[
        &["nonsense"],
        &["up", "--hosts", "0"],
        &["up", "--hosts", "8"],
        &["up", "--hosts", "three"],
        &["up", "--hosts"],
        &["up", "--size", "6X"],
        &["up", "--size", "0"],
        &["up", "--size", "1M"],
        &["up", "--size", "1023M"],
        &["up", "--size", "900T", "--dir", &empty],
        &["up", "--nonsense"],
        &["up", "surplus"],
        &["up", "--dir", &foreign],
        &["clean", "--dir", &foreign],
        &["down", "--dir", &empty],
        &["kill", "--dir", &empty],
        &["kill", "9", "--dir", &empty],
        &["kill", "two"],
        &["start"],
        &["status", "--hosts", "3"],
        &["lint", "surplus"],
        &["test", "--surplus"],
        &["sim", "surplus"],
        &["release", "surplus"],
        &["test", "--all", "surplus"],
        &["test", "upgrade", "--from", "nothing-there"],
        &["test", "soak", "--hosts", "2"],
        &["test", "soak", "--minutes", "many"],
        &["test", "soak", "--minutes"],
        &["test", "package", "surplus"],
        &["package", "surplus"],
        &["intrude", "--dir", &empty],
    ];

    for case in cases {
        let output = x(case);
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{case:?}: {said}");
        assert_eq!(said.trim_end().lines().count(), 1, "{case:?}: {said}");
        assert!(said.starts_with("x: "), "{case:?}: {said}");
    }

    let too_large = x(&["up", "--size", "900T", "--dir", &empty]);
    let said = String::from_utf8_lossy(&too_large.stderr);
    let wanted = format!("{:.1} GiB", 3.0 * 900.0 * 1024.0);
    assert!(
        said.contains(&wanted) && said.matches("GiB").count() >= 2,
        "what is needed and what is there: {said}"
    );

    assert!(std::path::Path::new(&*foreign).join("file").exists(), "./x clean removed what is not its own");
    assert!(!std::path::Path::new(&*empty).exists(), "a refused ./x up left a folder behind");
}

/// Guard that removes the cluster even if the test fails.
struct CleanupGuard(String);

impl Drop for CleanupGuard {
    fn drop(&mut self) {
        x(&["clean", "--dir", &self.0]);
    }
}

/// Runs `./x up` on a terminal. The command must show the status until Ctrl-C and leave the cluster running.
fn up_on_a_terminal(dir: &str, folder: &std::path::Path) {
    let screen = folder.join("screen");
    let shown = || std::fs::read_to_string(&screen).unwrap_or_default();
    // Run `./x up` under script(1), which provides a terminal, forwards stdin and records the output. `exec`
    // replaces the shell that script(1) starts. Otherwise Ctrl-C could kill that shell, even though `./x`
    // handles the signal.
    let mut terminal = from_shell("timeout");
    terminal.args(["180", "script", "-qefc", &format!("exec {X} up --dir {dir}")]).arg(&screen);
    terminal.stdin(Stdio::piped()).stdout(Stdio::null());
    let mut terminal = terminal.spawn().expect("timeout(1) runs");
    let mut keys = terminal.stdin.take().expect("it is piped");
    until("the state is shown, and shown anew", LIMIT, || {
        let ended = terminal.try_wait().expect("it is our child");
        assert_in_time(ended.is_none_or(|e| e.code() != Some(TIMED_OUT)), shown());
        assert!(ended.is_none(), "./x up left by itself: {}", shown());
        shown().matches("Ctrl-C to exit").count() > 1
    });
    keys.write_all(b"\x03").expect("the terminal reads");
    let left = terminal.wait().expect("it is our child");
    assert!(left.success() && shown().contains("The cluster keeps running"), "{left}: {}", shown());
    let status = works(&["status", "--dir", dir]);
    assert!(!status.contains("not running"), "{status}");
}

#[test]
fn the_demo_cluster_starts_survives_faults_restarts_and_is_cleaned_up() {
    isolated(first_minutes);
}

/// Follows a newcomer through the demo cluster of `./x`: start it, run the commands that it prints, kill hosts, and stop
/// and restart it. `home` is the host on which the demo's VM runs first, and `other` the one on which it restarts.
fn first_minutes() {
    let folder = tempfile::TempDir::with_prefix_in("x", clusters_dir()).expect("a folder");
    let dir = folder.path().join("cluster").to_string_lossy().into_owned();
    let cleaned = CleanupGuard(dir.clone());

    let said = works(&["up", "--detach", "--size", "1G", "--dir", &dir]);
    for host in 1..=3 {
        let iscsi = format!("iscsi://127.0.0.{host}:3260/iqn.2026-11.io.holdfast:demo/0");
        assert!(
            said.contains(&iscsi) && said.contains(&format!("nbd://127.0.0.{host}:10809/demo")),
            "{said}"
        );
    }

    run_printed_commands(&said, folder.path());
    let home = run_a_machine(&said, folder.path(), &dir);

    works(&["kill", &home, "--dir", &dir]);
    let other = wait_vm_running(&dir, Some(&home));
    let living = if home == "1" { "127.0.0.2" } else { "127.0.0.1" };
    run_printed_commands(&said.replace(&format!("127.0.0.{home}"), living), folder.path());
    works(&["start", &home, "--dir", &dir]);

    let generation = machine(&dir)["generation"].clone();
    works(&["kill", &other, "--daemon", "--dir", &dir]);
    assert_eq!(wait_vm_running(&dir, None), other);
    assert_eq!(machine(&dir)["generation"], generation, "the machine has gone on without its daemon");

    let status = works(&["status", "--dir", &dir]);
    assert!(!status.contains("not running"), "{status}");
    works(&["up", "--detach", "--dir", &dir]);
    works(&["down", "--dir", &dir]);
    assert!(!x(&["status", "--dir", &dir]).status.success(), "a stopped cluster has a status");

    up_on_a_terminal(&dir, folder.path());
    let kept = "qemu-io -f raw -c 'read -P 0x5a 1M 64k' nbd://127.0.0.3:10809/demo";
    shell(kept, folder.path());
    // The VM restarts automatically after the whole cluster was down.
    wait_vm_running(&dir, None);

    drop(cleaned);
    assert!(!std::path::Path::new(&dir).exists(), "./x clean left something in {dir}");
}

/// Returns the commands in a section of a document.
fn commands_in(document: &'static str, heading: &str) -> Vec<&'static str> {
    let mut sections = document.split("\n## ");
    let section =
        sections.find(|section| section.starts_with(heading)).expect("the document has the section");
    section.lines().filter_map(|line| line.strip_prefix("    ")).collect()
}

/// Runs the example commands of the README and of the manual's page on diagnosis, in their order. Some commands are
/// followed or preceded by extra checks, which need the demo in that state.
#[test]
fn the_commands_of_the_readme_work_as_printed() {
    isolated(|| {
        let folder = tempfile::TempDir::with_prefix_in("x", clusters_dir()).expect("a folder");
        let dir = folder.path().join("cluster").to_string_lossy().into_owned();
        let _cleaned = CleanupGuard(dir.clone());

        for name in ["x", "holdfast", "examples"] {
            let original = std::path::Path::new(X).with_file_name(name);
            std::os::unix::fs::symlink(original, folder.path().join(name)).expect("a link");
        }

        // The demo must not report the machine's own jobs.
        let crontab = folder.path().join("crontab");
        std::fs::write(&crontab, "* * * * * root /tmp/the-visitors-job\n").expect("a file");
        succeed("mount", &["--bind", &crontab.to_string_lossy(), "/etc/crontab"]);

        // The result must not depend on this host's logs.
        let logs = folder.path().join("logs");
        std::fs::create_dir(&logs).expect("a folder");
        std::fs::write(logs.join("syslog"), "Jan  2 03:04:05 kvm1 cron[7]: (CRON) INFO (pidfile fd = 3)\n")
            .expect("a log");
        succeed("mount", &["--bind", &logs.to_string_lossy(), "/var/log"]);

        let run = |line: &str| {
            // Send Ctrl-] to leave a VM's console. The other commands ignore this input.
            let script = format!("printf '\\035' | {}", line.replace("./x up", "./x up --size 1G"));
            let mut command = from_shell("sh");
            command.args(["-c", &script]).current_dir(folder.path()).env("HOLDFAST_DEMO_DIR", &dir);
            let output = command.output().expect("sh runs");
            let said =
                mark_if_late(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned());
            // `diagnose` exits with 1 if the logs show no cause.
            let diagnoses_quiet_logs = line.contains(" /var/log ");
            let expected_code = if diagnoses_quiet_logs { 1 } else { 0 };
            assert_eq!(output.status.code(), Some(expected_code), "{line}\n{said}");
            said
        };

        let mut commands = [
            commands_in(include_str!("../../../README.md"), "Try it"),
            commands_in(include_str!("../../../docs/manual/diagnose.md"), "See an example"),
        ]
        .concat();
        // The sample report has indented rows too.
        commands.retain(|line| !line.starts_with(' '));
        assert_eq!(commands.len(), 11, "{commands:?}");

        for line in commands {
            if line.starts_with("./x down") {
                run("./x kill 1");
                run("./holdfast host ls");
            }
            let said = run(line);
            if line.starts_with("./x up") {
                assert_eq!(
                    json(&["status", "--dir", &format!("{dir}/host1")])["problems"],
                    json!([]),
                    "{said}"
                );
                assert!(run("./holdfast guard check").starts_with("host-1: no findings"));
                assert!(run("./holdfast --json guard check").contains(r#""findings": []"#));
                run(&format!("./holdfast backup target add {}/backups", folder.path().display()));
                run("./holdfast backup target password default --stored");
                run("./holdfast backup create demo");
            }
            if line.starts_with("./x intrude") {
                assert!(said.contains("cron runs /tmp/.miner") && said.contains("by tee < "), "{said}");
            }
        }

        assert!(folder.path().join("host1.tar.gz").exists());
    });
}

#[test]
fn the_demo_needs_its_backup_worker_only_at_the_first_backup_and_guards_no_machine_unasked() {
    isolated(|| {
        let folder = tempfile::TempDir::with_prefix_in("x", clusters_dir()).expect("a folder");
        let dir = folder.path().join("cluster").to_string_lossy().into_owned();
        let _cleaned = CleanupGuard(dir.clone());

        // `./x` builds nothing for HOLDFAST_BIN, so this test takes the place of the worker's build.
        let programs = tempfile::tempdir_in(target_dir()).expect("a folder");
        let build = |name| {
            std::fs::hard_link(binary().with_file_name(name), programs.path().join(name)).expect("a link")
        };
        ["holdfast", "holdfast-guard"].into_iter().for_each(build);

        let run = |line: &str| {
            let mut command = from_shell(X);
            command.args(line.split(' ')).env("HOLDFAST_DEMO_DIR", &dir);
            let output =
                command.env("HOLDFAST_BIN", programs.path().join("holdfast")).output().expect("./x runs");
            (output.status.success(), mark_if_late(String::from_utf8_lossy(&output.stderr).into_owned()))
        };

        let (is_done, said) = run("holdfast --json guard check");
        assert!(!is_done && said.contains("the demo has no guard"), "{said}");

        let (is_done, said) = run("up --detach --hosts 1 --size 1G");
        assert!(is_done, "{said}");
        let add = format!("holdfast backup target add {}/backups", folder.path().display());
        let (is_done, said) = run(&add);
        assert!(!is_done && said.contains("the demo cannot build its backup worker"), "{said}");

        build("holdfast-backup-worker");
        let (is_done, said) = run(&add);
        assert!(is_done, "{said}");
    });
}

/// A VM on a bridged network makes the demo add a bridge and firewall tables, and `./x down` must remove them all. `./x
/// up` must refuse a demo whose marker file belongs to another user.
#[test]
fn the_demo_stays_with_its_owner_and_gives_the_machines_network_back() {
    isolated(|| {
        let folder = tempfile::TempDir::with_prefix_in("x", clusters_dir()).expect("a folder");
        let dir = folder.path().join("cluster").to_string_lossy().into_owned();
        let _cleaned = CleanupGuard(dir.clone());

        shell(
            "ip link add card type veth peer name switch && ip link set card up && ip link set switch up",
            folder.path(),
        );
        let network = || succeed("sh", &["-c", "ip -o link | cut -d: -f2; bridge link; nft list tables"]);
        let before = network();

        works(&["up", "--detach", "--hosts", "1", "--size", "1G", "--dir", &dir]);
        let host = format!("{dir}/host1");
        json(&["network", "add", "lan", "--uplink", "card", "--dir", &host]);
        json(&[
            "vm",
            "run",
            "tiny",
            "web",
            "--memory",
            "128M",
            "--network",
            "user",
            "--network",
            "lan",
            "--dir",
            &host,
        ]);
        wait_vm_running(&dir, None);
        assert!(network().contains("master hfb-") && network().contains("table netdev"), "{}", network());

        succeed("chown", &["nobody", &format!("{dir}/.holdfast-demo")]);
        let said = String::from_utf8_lossy(&x(&["up", "--dir", &dir]).stderr).into_owned();
        assert!(said.contains("belongs to nobody"), "{said}");

        works(&["down", "--dir", &dir]);
        assert_eq!(network(), before);
    });
}

#[test]
fn the_demo_waits_until_a_killed_daemon_has_released_its_ports() {
    /// Injected duration of the daemon's exit.
    const SLOW_EXIT: Duration = Duration::from_secs(1);

    isolated(|| {
        let folder = tempfile::TempDir::with_prefix_in("x", clusters_dir()).expect("a folder");
        let dir = folder.path().join("cluster").to_string_lossy().into_owned();
        let _cleaned = CleanupGuard(dir.clone());
        works(&["up", "--detach", "--hosts", "1", "--size", "1G", "--dir", &dir]);

        for line in ["kill 1 --daemon", "kill 1"] {
            works(&["start", "1", "--dir", &dir]);
            let pid = std::fs::read_to_string(format!("{dir}/host1/daemon.pid")).expect("the daemon runs");
            let pid = pid.trim().parse().expect("a PID");

            let run = || from_shell(X).args(line.split(' ')).args(["--dir", &dir]).spawn().expect("./x runs");
            let (last_thread, mut command) = StoppedThread::at_exit(pid, "data-0", run);
            std::thread::sleep(SLOW_EXIT);
            let ended = command.try_wait().expect("it is our child");
            drop(last_thread);

            assert_eq!(ended, None, "./x {line} ended before the daemon");
            assert!(command.wait().expect("it is our child").success(), "./x {line}");
        }
    });
}

#[test]
fn up_starts_one_or_seven_hosts_with_the_stated_copies() {
    isolated(one_host_and_seven);
}

fn one_host_and_seven() {
    for (hosts, copies, lost) in [(1, 1, None), (7, 3, Some("5"))] {
        let folder = tempfile::TempDir::with_prefix_in("x", clusters_dir()).expect("a folder");
        let dir = folder.path().join("cluster").to_string_lossy().into_owned();
        let _cleaned = CleanupGuard(dir.clone());
        let said = works(&["up", "--detach", "--hosts", &hosts.to_string(), "--size", "1G", "--dir", &dir]);
        assert!(said.contains(&format!("nbd://127.0.0.{hosts}:10809/demo")), "{said}");
        assert!(!said.contains(&format!("nbd://127.0.0.{}:10809/demo", hosts + 1)), "{said}");
        let volume = json(&["volume", "show", "demo", "--dir", &format!("{dir}/host1")]);
        assert_eq!(volume["copies"], copies, "{volume}");
        shell(
            &format!("qemu-io -f raw -c 'write -P 0x37 1M 64k' nbd://127.0.0.{hosts}:10809/demo"),
            folder.path(),
        );
        if let Some(lost) = lost {
            works(&["kill", lost, "--dir", &dir]);
        }
        shell("qemu-io -f raw -c 'read -P 0x37 1M 64k' nbd://127.0.0.1:10809/demo", folder.path());
    }
}

/// Runs the `vm run` command that `./x up` printed. Returns the host that runs the VM.
fn run_a_machine(said: &str, folder: &std::path::Path, dir: &str) -> String {
    let line = said.lines().find(|line| line.contains(" vm run tiny web ")).expect("it is printed");
    shell(&line.replace("--memory 256M --console", "--memory 128M"), folder);
    wait_vm_running(dir, None)
}

/// Returns the output of `vm show web` from the first running host.
fn machine(dir: &str) -> serde_json::Value {
    let answers = |n: &u16| x(&["status", "--dir", dir]).status.success() && is_running(dir, *n);
    let host = (1..=3).find(answers).expect("a host answers");
    json(&["vm", "show", "web", "--dir", &format!("{dir}/host{host}")])
}

fn is_running(dir: &str, host: u16) -> bool {
    std::os::unix::net::UnixStream::connect(format!("{dir}/host{host}/run/api.sock")).is_ok()
}

/// Waits until the VM is running on a host other than `not_on`, and returns that host.
fn wait_vm_running(dir: &str, not_on: Option<&str>) -> String {
    wait_for("the machine runs", LIMIT, || {
        let vm = machine(dir);
        let host = vm["host"].to_string();
        (vm["state"] == "running" && Some(host.as_str()) != not_on).then_some(host)
    })
}

/// Runs every client command that `./x up` printed. The command that writes the byte pattern 0x5a runs last,
/// so that the test can still read that pattern later.
fn run_printed_commands(said: &str, folder: &std::path::Path) {
    let image = std::fs::File::create(folder.join("DISK.img")).expect("a file");
    image.set_len(4 << 20).expect("a size");
    let lines: Vec<&str> =
        said.lines().map(str::trim).filter(|l| CLIENTS.iter().any(|c| l.starts_with(c))).collect();
    assert_eq!(lines.len(), 7, "{said}");
    let (patterns, others): (Vec<&str>, Vec<&str>) = lines.into_iter().partition(|l| l.contains("0x5a"));
    for line in others.into_iter().chain(patterns) {
        shell(&line.replace("--runtime=10", "--runtime=2").replace("--size=1G", "--size=64M"), folder);
    }
    std::fs::remove_file(folder.join("copy.img")).expect("nbdcopy made it");
}

fn shell(line: &str, folder: &std::path::Path) {
    let output = Command::new("timeout").args(["120", "sh", "-c", line]).current_dir(folder).output();
    let output = output.expect("timeout(1) and sh run");
    let said =
        format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    record_if_corrupt(&said);
    assert_in_time(output.status.code() != Some(TIMED_OUT), format!("{line}\n{said}"));
    assert!(output.status.success() && !said.contains("failed"), "{line}\n{}", mark_if_late(said));
}
