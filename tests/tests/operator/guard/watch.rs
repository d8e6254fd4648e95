//! Tests that the watching guard sees every way to change a file, and stays silent about ordinary ones.

use super::{CRONTAB, FOREIGN_LINE};
use holdfast_tests::guard::{GuardedTree, STOCK_CRONTAB, lineage};
use holdfast_tests::namespaces::isolated;
use holdfast_tests::process::ChildGuard;
use holdfast_tests::small_fs::SmallFs;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{succeed, until};
use std::process::{Command, Stdio};

const JOB: &str = "autostart-unexplained";

#[test]
fn the_author_is_named_however_a_file_is_written() {
    let mut tree = GuardedTree::new();
    ["hard", "mapped", "renamed"]
        .iter()
        .for_each(|name| tree.write(&format!("/etc/cron.d/{name}"), format!("{:23}\n", "#")));
    tree.write("/job", "@daily root /opt/a.sh  \n");
    tree.shell("ln etc/cron.d/hard hard; : >target; ln -s /target etc/cron.d/soft");
    tree.watch();
    let map = "import mmap; f = open('etc/cron.d/mapped', 'r+b'); mmap.mmap(f.fileno(), 0)[:] = open('job', 'rb').read()";
    for (path, command, program) in [
        ("/etc/cron.d/hard", "dd if=job of=hard", "dd"),
        ("/etc/cron.d/soft", "dd if=job of=target", "dd"),
        ("/etc/cron.d/mapped", &format!("/usr/bin/python3 -c \"{map}\""), "python3"),
        ("/etc/cron.d/renamed", "sed -i '1r job' etc/cron.d/renamed", "sed"),
        ("/etc/cron.daily/new", "mkdir d; cp job d/new; chmod +x d/new; mv d etc/cron.daily", "mv"),
        ("/etc/cron.daily/later", "install job etc/cron.daily/later", "install"),
    ] {
        tree.shell(command);
        let author = lineage(&tree.wait_finding(JOB, path)["author"]);
        assert!(author.starts_with(&format!("{program} < sh < ")), "{path}: {author}");
    }
}

#[test]
fn a_guard_in_a_container_takes_no_outside_process_for_a_parent() {
    let mut tree = GuardedTree::new();
    tree.write("/job", FOREIGN_LINE);
    tree.watch_under(&["unshare", "--pid", "--mount-proc", "--kill-child"]);
    tree.shell(&format!("nsenter --pid=/proc/{}/ns/pid_for_children cp job etc/crontab", tree.pid()));
    assert_eq!(lineage(&tree.wait_finding(JOB, CRONTAB)["author"]), "cp");
}

#[test]
fn changes_that_cause_no_event_are_found() {
    isolated(|| {
        let mut tree = GuardedTree::new();
        tree.watch();
        assert!(tree.refused(&["watch"]).contains("another guard is watching"));

        tree.write("/other", FOREIGN_LINE);
        tree.shell("mount --bind other etc/crontab");
        assert!(tree.wait_finding(JOB, CRONTAB)["author"].is_null());

        tree.shell("mkdir etc/cron.d; ln -s /opt/later etc/cron.d/link");
        // The guard has seen the link dangle once it has recorded a later change.
        tree.write("/etc/hosts", "# later\n");
        until("the later change is recorded", LIMIT, || !tree.changes("/etc/hosts").is_empty());
        tree.write("/opt/later", FOREIGN_LINE);
        tree.wait_finding(JOB, "/etc/cron.d/link");

        tree.signal("TERM");
        tree.shell("rm etc/cron.d/link; umount etc/crontab");
        tree.write("/var/spool/cron/crontabs/alice", "@daily /opt/a\n");
        assert!(tree.json(&["check"])["not_checked"].to_string().contains("no guard is watching"));

        tree.watch();
        assert!(
            tree.wait_finding(JOB, "/var/spool/cron/crontabs/alice")["text"].to_string().contains("as alice")
        );
        assert_eq!(tree.findings().len(), 1);
    });
}

#[test]
fn two_writers_at_once_are_reported_although_the_file_is_valid() {
    let mut tree = GuardedTree::new();
    tree.watch();
    let mut first = Command::new("sh");
    first.args(["-c", "exec 3>>\"$0\"; echo '# first' >&3; read line"]).arg(tree.path(CRONTAB));
    let mut first = ChildGuard(first.stdin(Stdio::piped()).spawn().expect("sh runs"));
    until("the guard has seen the first writer", LIMIT, || !tree.changes(CRONTAB).is_empty());
    tree.shell("echo '# second' >>etc/crontab");
    until("the guard has seen the second writer", LIMIT, || tree.changes(CRONTAB).len() > 1);
    drop(first.0.stdin.take());
    tree.wait_finding("writers-collide", CRONTAB);
}

#[test]
fn packages_and_ordinary_administration_cause_no_finding() {
    isolated(|| {
        let mut tree = GuardedTree::new();
        tree.shell("mkdir -p ../package/DEBIAN ../package/etc/cron.d var/lib/dpkg/updates var/lib/dpkg/info");
        tree.watch();

        // dpkg's status lags behind the files while the maintainer script runs. It waits until the guard has looked.
        let install = |version: u32| {
            let wait = format!(
                "until grep -q '\"number\":{version}' $(grep -rl cron.d/report {}/files --include=history.json) /dev/null; do sleep 0.1; done",
                tree.state.display()
            );
            tree.write("/../package/DEBIAN/postinst", format!("#!/bin/sh\n{wait}\n"));
            let control = format!(
                "Package: report\nVersion: {version}\nArchitecture: all\nMaintainer: a\nDescription: a\n"
            );
            tree.write("/../package/DEBIAN/control", control);
            tree.write("/../package/DEBIAN/conffiles", "/etc/cron.d/report\n");
            tree.write(
                "/../package/etc/cron.d/report",
                format!("@daily root /usr/lib/report --format {version}\n"),
            );

            tree.shell("chmod 755 ../package/DEBIAN ../package/DEBIAN/postinst; dpkg-deb -b ../package ../report.deb");
            tree.approved_shell(
                "timeout 180 dpkg --root=. --log=../dpkg.log --force-script-chrootless -i ../report.deb",
            );
        };

        (1..=2).for_each(install);
        tree.shell(
            "sed -i 's/@daily/@weekly/; 1i # less often' etc/cron.d/report; sed -i 's/^17/18/' etc/crontab",
        );
        tree.shell("echo MAILTO=ops >>etc/crontab; echo '@daily root /opt/a' >etc/cron.d/off.disabled");
        succeed("ip", &["link", "set", "lo", "down"]);
        until("all changes are recorded", LIMIT, || {
            ["/etc/cron.d/off.disabled", "/sys/class/net/lo"]
                .iter()
                .all(|path| !tree.changes(path).is_empty())
        });

        tree.signal("TERM");
        assert_eq!(tree.findings(), Vec::<serde_json::Value>::new());
        assert!(!tree.log().contains("warning") && !tree.log().contains("accepted"), "{}", tree.log());
    });
}

#[test]
fn the_guard_continues_without_rights_and_on_a_full_disk() {
    isolated(|| {
        let mut tree = GuardedTree::new();
        let disk = SmallFs::mount(&tree.folder().join("small"), 1);
        tree.state = disk.path().join("state");
        tree.watch_under(&["setpriv", "--bounding-set=-all", "--inh-caps=-all"]);
        until("the guard tells its limits", LIMIT, || {
            tree.json(&["check"])["not_checked"].to_string().contains("fanotify")
        });
        assert!(std::fs::write(disk.path().join("filler"), vec![1; 2 << 20]).is_err());
        tree.write(CRONTAB, [STOCK_CRONTAB, FOREIGN_LINE].concat());
        until("the guard reports the job", LIMIT, || {
            tree.log().contains("cron runs /etc/cron.hourly/cron.sh")
        });

        until("`check` says so too", LIMIT, || {
            tree.json(&["check"])["not_checked"].to_string().contains("No space left")
        });
        disk.resize(4);
        tree.wait_finding(JOB, CRONTAB);
    });
}

#[test]
fn a_frozen_state_disk_delays_no_finding_and_shows_as_silence() {
    isolated(|| {
        let mut tree = GuardedTree::new();
        tree.shell("truncate -s 8M ../image; mkfs.ext4 -q ../image; mkdir ../disk; mount -o loop,noatime ../image ../disk");
        tree.state = tree.folder().join("disk/state");
        tree.watch();
        // The thaw must come even if the test fails, because a process that waits for it cannot be killed.
        let mut freeze = Command::new("sh");
        freeze
            .args(["-c", "fsfreeze -f \"$0\"; touch \"$0.frozen\"; read line; fsfreeze -u \"$0\""])
            .arg(tree.folder().join("disk"));
        let mut freeze = freeze.stdin(Stdio::piped()).spawn().expect("sh runs");
        until("the disk is frozen", LIMIT, || tree.folder().join("disk.frozen").exists());
        tree.write(CRONTAB, FOREIGN_LINE);
        let summary = || tree.ask("\"summary\"");
        until("the finding is published", LIMIT, || summary().contains("cron.sh"));
        until("the guard stops answering", LIMIT, || summary().is_empty());
        drop(freeze.stdin.take());
        freeze.wait().expect("it thaws");
        tree.wait_finding(JOB, CRONTAB);
        tree.signal("TERM");
        tree.shell("umount ../disk");
    });
}

#[test]
fn a_guard_that_has_lost_its_marks_says_so_and_renews_them() {
    let mut tree = GuardedTree::new();
    tree.watch();
    until("the first test has begun", LIMIT, || tree.state.join("canary").exists());
    // This borrows the guard's descriptor (pidfd_getfd(2)), and calls fanotify_mark(2) with FAN_MARK_FLUSH.
    let flush = "import ctypes, os, sys
pid, libc = int(sys.argv[1]), ctypes.CDLL(None)
number = next(n for n in os.listdir(f'/proc/{pid}/fd') if 'fanotify' in os.path.realpath(f'/proc/{pid}/fd/{n}'))
assert libc.fanotify_mark(libc.syscall(438, os.pidfd_open(pid), int(number), 0), 0x80, ctypes.c_uint64(0), -100, None) == 0";
    holdfast_tests::succeed("python3", &["-c", flush, &tree.pid().to_string()]);
    tree.write(CRONTAB, FOREIGN_LINE);
    until("the loss is noticed", LIMIT, || tree.log().contains("not checked: the events of files"));
    assert!(tree.wait_finding(JOB, CRONTAB)["author"].is_null());
    tree.shell("echo '@daily root /opt/later' >>etc/crontab");
    until("authors are seen again", LIMIT, || tree.log().contains("/opt/later as root (@daily); by sh"));
}
