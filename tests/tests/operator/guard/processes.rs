//! Tests of the findings about processes, listeners and floods. The programs are copies of busybox that only wait.

use holdfast_tests::guard::{GuardedTree, lineage};
use holdfast_tests::namespaces::isolated;
use holdfast_tests::process::ChildGuard;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{succeed, until, wait_for};
use serde_json::Value;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Makes a watched tree with a package that has `sleep`, `sh`, `nc` and the script `serve`.
pub fn tree_with_programs() -> GuardedTree {
    let mut tree = GuardedTree::new();
    tree.write("/var/lib/dpkg/status", "Package: box\nStatus: install ok installed\nVersion: 1\n");
    tree.write("/usr/bin/serve", "read line\n");
    tree.shell(
        "mkdir -p tmp opt var/lib/dpkg/info; for name in sleep sh nc; do cp /bin/busybox usr/bin/$name; done
        md5sum usr/bin/* >var/lib/dpkg/info/box.md5sums",
    );
    tree.watch();
    tree
}

/// Puts a copy of busybox at `path`, with a mark that makes it differ from the programs of all other tests.
pub fn plant(tree: &GuardedTree, path: &str) {
    let mark = format!("{}{path}", tree.root.display());
    tree.write(path, [std::fs::read("/bin/busybox").expect("busybox is installed"), mark.into()].concat());
    tree.shell(&format!("chmod 755 .{path}"));
}

/// Runs a shell command in the tree and in a session of its own. Its standard input stays open.
pub fn start(tree: &GuardedTree, script: &str) -> ChildGuard {
    let mut command = Command::new("setsid");
    command.args(["bash", "-c", script]).current_dir(&tree.root).stdin(Stdio::piped()).stdout(Stdio::null());
    ChildGuard(command.spawn().expect("setsid(1) runs"))
}

fn brief(finding: &Value) -> String {
    ["level", "code", "path", "text"].map(|key| finding[key].as_str().unwrap_or_default()).join(" ")
}

/// Starts nine processes, of which three are harmless: a packaged program that is then upgraded, an accepted cron job, and
/// a listener on the loopback address. Each of the other six must be one finding.
#[test]
fn hidden_programs_and_listeners_are_found_and_packaged_or_upgraded_ones_are_not() {
    isolated(|| {
        let tree = tree_with_programs();
        ["/tmp/x", "/opt/gone", "/opt/server", "/opt/local", "/opt/job"]
            .iter()
            .for_each(|path| plant(&tree, path));

        tree.write("/etc/cron.d/job", "@reboot root /opt/job\n");
        tree.wait_finding("autostart-unexplained", "/opt/job");
        let ids =
            Vec::from_iter(tree.findings().iter().map(|it| it["id"].as_str().expect("an ID").to_owned()));
        tree.json(&["accept", &ids[0], &ids[1], "--reason", "ours"]);

        let from_memory = "import os; file = os.memfd_create('kworker'); os.write(file, open('tmp/x', 'rb').read()); \
                           os.chroot('.'); os.execve(file, ['sleep', '600'], {})";
        let running = [
            // Harmless: a packaged program, an accepted job, and a listener on the loopback address.
            "exec usr/bin/sleep 600",
            "exec -a nc opt/job -l -p 4000",
            "exec -a nc opt/local -l -p 4001 127.0.0.1:4001",
            // A program in a temporary folder, and one whose file will be deleted.
            "exec -a sleep tmp/x 600",
            "exec -a sleep opt/gone 600",
            // Two listeners: a program of no package, and a packaged tool.
            "exec -a nc opt/server -ll -p 4444 -e /bin/cat",
            "exec usr/bin/nc -l -p 4445",
            // A shell that reads from the network, and a program that exists only in memory.
            "until exec 3<>/dev/tcp/127.0.0.1/4444; do sleep 0.1; done 2>/dev/null; exec usr/bin/sh <&3",
            &format!("exec python3 -c \"{from_memory}\""),
        ]
        .map(|script| start(&tree, script));

        // Wait for `usr/bin/sleep` and `opt/gone`, then replace the file of the first and delete that of the second.
        let upgraded_pid = running[0].0.id();
        let deleted_pid = running[4].0.id();
        let runs_from_tree = |pid: u32| {
            std::fs::read_link(format!("/proc/{pid}/exe"))
                .is_ok_and(|program| program.starts_with(&tree.root))
        };
        until("both programs run", LIMIT, || runs_from_tree(upgraded_pid) && runs_from_tree(deleted_pid));
        tree.shell("rm opt/gone; cp usr/bin/sleep new; mv new usr/bin/sleep");

        let mut expected = [
            "critical process-unexplained /memfd:kworker a program runs that has no file, as root",
            "critical process-unexplained /opt/gone a program runs whose file was deleted, as root",
            "critical process-unexplained /tmp/x a program runs from a temporary folder, as root",
            "critical process-unexplained /usr/bin/sh a shell or interpreter runs, as root; it takes its input from a network connection",
            "warning listener-unexplained /opt/server a program runs that no package has shipped, as root; it listens on port 4444",
            "warning listener-unexplained /usr/bin/nc a program that runs no packaged script is active, as root; it listens on port 4445",
        ]
        .map(String::from);
        for line in &expected {
            // The text follows the level, the code and the path.
            let text = line.splitn(4, ' ').last().unwrap_or_default();
            until(line, LIMIT, || tree.log().contains(text));
        }

        let findings = tree.findings();
        // If this test runs in a login, that login is a stranger to the tree.
        if [" < sshd", " < login"].iter().any(|server| lineage(&findings[0]["author"]).contains(server)) {
            expected = expected.map(|line| line.replace("warning", "critical"));
            expected.sort();
        }
        let mut found = Vec::from_iter(findings.iter().map(brief));
        found.sort();
        assert_eq!(found, expected);
        let hidden = findings.iter().find(|it| it["path"] == "/tmp/x").expect("it was found");
        assert!(
            lineage(&hidden["author"]).starts_with("x < bash < setsid"),
            "the parents have exited: {hidden}"
        );

        tree.json(&["accept", hidden["id"].as_str().expect("an ID"), "--reason", "ours"]);
        assert_eq!(tree.findings().len(), expected.len() - 1);
        drop(running);
        until("the findings end with their processes", LIMIT, || tree.findings().is_empty());
    });
}

/// Each of six processes tries a way to evade the guard, or resembles one that does. They must cause exactly the four
/// expected findings. `service` is a control group that makes a process look like a systemd service.
#[test]
fn neither_a_long_path_nor_many_files_nor_a_forged_command_line_hides_a_process() {
    isolated(|| {
        let tree = tree_with_programs();
        ["/tmp/x", "/opt/many"].iter().for_each(|path| plant(&tree, path));

        let python = |code: &str| {
            format!(
                "exec python3 -c \"import os, resource, socket; code = open('tmp/x', 'rb').read()\n{code}\""
            )
        };
        let serve = format!(
            "s = socket.create_server(('', 0)); s.set_inheritable(True); script = '{}/usr/bin/serve'",
            tree.root.display()
        );

        let service = ["/sys/fs/cgroup/unified", "/sys/fs/cgroup"]
            .into_iter()
            .find(|it| std::path::Path::new(it).join("cgroup.procs").exists());
        let service = format!(
            "{}/system.slice/holdfast-test-{}.service",
            service.expect("cgroup v2"),
            std::process::id()
        );
        std::fs::create_dir_all(&service).expect("root may make a control group");

        let running = [
            // The program's path has over 5,000 bytes.
            python("os.chroot('.')\nfor _ in range(20): os.mkdir('d' * 250); os.chdir('d' * 250)
open('x', 'wb').write(code); os.chmod('x', 0o755); os.execv('x', ['sleep', '600'])"),
            // The process has over 4,000 open files.
            python("resource.setrlimit(resource.RLIMIT_NOFILE, (4200, 4200))\nfor n in range(3, 4150): os.dup2(0, n)
os.execv('opt/many', ['sleep', '600'])"),
            // The shell names a script, but its input is a network connection.
            python(&format!("{serve}; c = socket.create_connection(('127.0.0.1', s.getsockname()[1])); os.dup2(c.fileno(), 0)
os.execv('usr/bin/sh', ['sh', script])")),
            // These two listeners cause no finding: a shell that runs the script, and a service.
            python(&format!("{serve}; os.execv('usr/bin/sh', ['sh', '-o', 'noglob', script])")),
            format!("echo $$ >{service}/cgroup.procs; exec usr/bin/nc -l -p 4001"),
            // No process of this program gets older than a second.
            "while :; do touch tmp/x; (exec -a sleep tmp/x 1); done".into(),
        ]
        .map(|script| start(&tree, &script));

        let expected = [
            "/... a program runs whose path is too long to read",
            "/opt/many a program runs that no package has shipped, as root; it has too many open files",
            "/tmp/x a program runs from a temporary folder",
            "/usr/bin/sh a shell or interpreter runs",
        ];
        let is_whole =
            |found: &Vec<String>| expected.iter().all(|line| found.iter().any(|it| it.contains(line)));
        let found = wait_for("all are found", LIMIT, || {
            Some(tree.findings().iter().map(brief).collect()).filter(is_whole)
        });

        drop(running);
        std::fs::remove_dir(&service).expect("the group is empty");
        assert_eq!(found.len(), expected.len(), "{found:#?}");
    });
}

/// Two Python processes flood the network, one with UDP and one with raw IP packets. The guard must report each flood with
/// the process that sends it. `header` is a bare IPv4 header from 10.9.0.1 to 10.9.0.2.
#[test]
fn a_flood_is_reported_with_its_sender() {
    isolated(|| {
        // The packets end at an interface that has no peer's address.
        succeed(
            "sh",
            &[
                "-ec",
                "ip link add out type veth peer name end; ip link set end up; ip link set out up
            ip address add 10.9.0.1/24 dev out; ip neighbour add 10.9.0.2 lladdr 02:00:00:00:00:02 dev out",
            ],
        );

        let tree = tree_with_programs();
        let send = |kind: &str, packet: &str| {
            // The guard reports a flood from 10,000 packets a second, and looks for a sender that uses a twentieth of a
            // core. The sender sleeps while it is far above both thresholds.
            let program = format!(
                "from socket import *; from time import *; from itertools import count
s = socket(AF_INET, {kind}); packet = {packet}; began = monotonic()
for sent in count(0, 500):
    sleep(max(0, began + min(sent / 25000, process_time() * 8) - monotonic()))
    for _ in range(500): s.sendto(packet, ('10.9.0.2', 9))"
            );
            start(&tree, &format!("exec python3 -c \"{program}\""))
        };

        let header = "bytes.fromhex('45000014 00000000 40fd0000 0a090001 0a090002')";
        let senders = [("UDP", send("SOCK_DGRAM", "b'x'")), ("raw", send("SOCK_RAW, IPPROTO_RAW", header))];
        for (kind, sender) in &senders {
            let is_this_flood = |finding: &Value| {
                brief(finding).contains(&format!(
                    "outbound-flood /proc/net/snmp the host has sent more than 10000 {kind}"
                ))
            };
            until("the guard reports it", Duration::from_secs(180), || {
                tree.log().contains(&format!("{kind} packets"))
            });
            let finding =
                wait_for("check lists it", LIMIT, || tree.findings().into_iter().find(is_this_flood));
            assert_eq!(finding["author"]["processes"][0]["pid"], sender.0.id(), "{finding}");
        }

        drop(senders);
        assert_eq!(tree.findings().len(), 2, "a flood stays a finding after its end");
    });
}

/// The guard pauses its package checks while dpkg works, but must still find processes. First apt only holds its lock,
/// which causes no pause. Then dpkg waits in a package's script, which does.
#[test]
fn a_waiting_package_manager_hides_no_process_and_its_pause_is_listed() {
    let tree = tree_with_programs();
    let is_paused = || tree.json(&["check"])["not_checked"].to_string().contains("dpkg is at work");
    let find = |path: &str| {
        plant(&tree, path);
        let process = start(&tree, &format!("exec -a cat .{path}"));
        until("the watching guard reports the process", LIMIT, || tree.log().contains(path));
        process
    };

    // apt holds this lock while it waits at its question.
    let lock =
        std::fs::File::create(tree.path("/var/lib/dpkg/lock-frontend")).expect("the tree can be written");
    rustix::fs::fcntl_lock(&lock, rustix::fs::FlockOperation::LockExclusive).expect("it is free");
    let _first = find("/tmp/first");
    assert!(!is_paused());
    drop(lock);

    tree.write(
        "/../asks/DEBIAN/control",
        "Package: asks\nVersion: 1\nArchitecture: all\nMaintainer: a\nDescription: a\n",
    );
    tree.write("/../asks/DEBIAN/postinst", "#!/bin/sh\nread answer\n");
    tree.shell("mkdir var/lib/dpkg/updates; chmod -R 755 ../asks; dpkg-deb -b ../asks ../asks.deb");

    let _dpkg = start(&tree, "exec dpkg --root=. --log=../dpkg.log --force-script-chrootless -i ../asks.deb");
    until("the cluster would learn of the pause", LIMIT, || {
        tree.ask(r#""summary""#).contains("dpkg is at work")
    });
    let _second = find("/tmp/second");
    assert!(is_paused());
}
