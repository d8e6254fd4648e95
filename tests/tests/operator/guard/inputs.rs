//! Tests that no tree makes the guard hang, leave the root, or print control characters.

use super::CRONTAB;
use holdfast_powercut::PowerCut;
use holdfast_tests::guard::GuardedTree;
use holdfast_tests::namespaces::isolated;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

#[test]
fn hostile_files_give_findings_or_lines_under_not_checked() {
    let mut tree = GuardedTree::new();
    tree.write("/../outside", "@daily root /opt/outside\n");
    tree.shell(
        "mkdir -p etc/cron.d/folder etc/cron.daily var/spool/cron/crontabs; cd etc/cron.d
        mkfifo fifo; mknod zero c 1 5; ln -s loop loop; ln -s ../../../outside up; ln -s \"$0/../outside\" absolute
        truncate -s 4G huge ../cron.daily/huge; chmod +x ../cron.daily/huge; cp /bin/true ../cron.daily/binary",
    );
    let name = tree.path("/var/spool/cron/crontabs").join(OsStr::from_bytes(b"a\nb\xff\x1b[2J"));
    std::fs::write(name, b"@daily /opt/a \x1b[2J\xff\r\n").expect("any name is allowed");
    tree.watch();

    let report = tree.json(&["check"]);
    let paths =
        Vec::from_iter(report["findings"].as_array().expect("a list").iter().map(|found| &found["path"]));
    let odd = r"/var/spool/cron/crontabs/a\x0ab\xff\x1b[2J";
    assert_eq!(paths, ["/etc/cron.d/huge", "/etc/cron.daily/binary", "/etc/cron.daily/huge", odd]);
    for name in ["fifo", "zero", "loop", "huge"] {
        assert!(report["not_checked"].to_string().contains(&format!("/etc/cron.d/{name}: ")), "{report:#}");
    }

    for arguments in [&["check"][..], &["changes", odd, "--diff"]] {
        let output = tree.run(arguments);
        let text = String::from_utf8(output.stdout).expect("it is text") + &tree.log();
        assert!(text.contains("/opt/a") && text.chars().all(|c| c == '\n' || !c.is_control()), "{text}");
    }
}

#[test]
fn a_file_system_that_hangs_or_is_read_only_gives_a_message() {
    isolated(|| {
        let tree = GuardedTree::new();
        tree.shell("mkdir etc/cron.d ../backing");
        let power =
            PowerCut::mount(&tree.path("/etc/cron.d"), &tree.folder().join("backing")).expect("FUSE mounts");
        tree.write("/etc/cron.d/job", "# nothing\n");
        tree.baseline();
        let hung = power.hang();
        let mut check =
            tree.command(&["check"]).stdout(std::process::Stdio::piped()).spawn().expect("it runs");
        let lines =
            std::io::BufRead::lines(std::io::BufReader::new(check.stdout.take().expect("it is piped")));
        // A thread that waits for FUSE can outlast its process, so the test reads the output before the exit.
        assert!(lines.map_while(Result::ok).any(|line| line.contains("does not answer")));
        drop(hung);
        check.wait().expect("it ends");

        tree.write(CRONTAB, [0; 9]);
        tree.shell("mount --rbind etc etc; mount -o remount,bind,ro etc");
        assert!(tree.refused(&["restore", CRONTAB, "--yes"]).contains("mount its file system for writing"));
        tree.shell("umount --recursive etc");
    });
}

#[test]
fn a_folder_that_is_no_host_is_not_called_clean() {
    let tree = GuardedTree::new();
    assert!(tree.refused(&["check"]).contains("holds no history"));
    tree.baseline();
    assert!(tree.refused(&["check", &tree.path("/etc").to_string_lossy()]).contains("could be checked"));
    assert!(tree.refused(&["check", &tree.path("/none").to_string_lossy()]).contains("cannot open"));
    assert!(tree.refused(&["restore", "/etc/motd"]).contains("has no version"));
}

#[test]
fn credentials_are_never_printed() {
    let tree = GuardedTree::new();
    tree.write("/etc/shadow", "root:$y$secret:1::::::\n");
    tree.baseline();
    tree.write("/etc/shadow", "root:$y$secret2\0\0");
    for arguments in
        [&["check"][..], &["restore", "/etc/shadow", "--yes"], &["changes", "/etc/shadow", "--diff"]]
    {
        let text = String::from_utf8(tree.run(arguments).stdout).expect("it is text");
        assert!(text.contains("/etc/shadow") && !text.contains("$y$"), "{text}");
    }
    assert_eq!(tree.shell("find ../state -perm /077"), "");
}
