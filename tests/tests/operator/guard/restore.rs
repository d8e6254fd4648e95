//! Tests of `guard restore` and `guard repair`.

use super::{CRONTAB, FOREIGN_LINE};
use holdfast_powercut::PowerCut;
use holdfast_tests::guard::{GuardedTree, STOCK_CRONTAB};
use holdfast_tests::namespaces::{isolated, simulate_reboot};
use holdfast_tests::small_fs::SmallFs;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{succeed, until};
use rustix::fs::{XattrFlags, getxattr, setxattr};
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::process::Stdio;

/// Records an accepted job, then the intruder's line, and leaves the file damaged. Returns the good content.
fn infect(tree: &GuardedTree) -> String {
    let good = format!("{STOCK_CRONTAB}@daily root /opt/report\n");
    tree.write(CRONTAB, &good);
    tree.baseline();
    tree.json(&["accept", tree.findings()[0]["id"].as_str().expect("an ID"), "--reason", "ours"]);
    tree.write(CRONTAB, [&good, FOREIGN_LINE].concat());
    tree.baseline();
    tree.write(CRONTAB, [&good, FOREIGN_LINE, "\0\0\0\n"].concat());
    good
}

#[test]
fn a_restore_is_exact_lacks_the_foreign_line_and_keeps_the_bad_copy() {
    let tree = GuardedTree::new();
    tree.shell("chown 0:34 etc/crontab; chmod 2654 etc/crontab");
    setxattr(tree.path(CRONTAB), "trusted.label", b"cron", XattrFlags::empty()).expect("root may set it");
    let good = infect(&tree);
    let bad = tree.read(CRONTAB);
    tree.shell("cp etc/crontab new; mv new etc/crontab");

    assert!(tree.refused(&["restore", CRONTAB]).contains("add --yes"));
    assert_eq!(tree.read(CRONTAB), bad);
    let restored = tree.json(&["restore", CRONTAB, "--yes"]);
    assert!(restored["diff"].to_string().contains(&format!("-{}", FOREIGN_LINE.trim())), "{restored}");
    assert_eq!(tree.read(CRONTAB), good.as_bytes());
    assert_eq!(tree.shell("stat -c '%a %u:%g' etc/crontab; ls -A etc"), "2654 0:34\ncrontab\npasswd\n");
    assert_eq!(getxattr(tree.path(CRONTAB), "trusted.label", &mut [0; 9]), Ok(4));
    assert_eq!(tree.run(&["check"]).status.code(), Some(0));
    assert!(tree.refused(&["restore", CRONTAB, "--yes"]).contains("has no finding"));

    tree.json(&["restore", CRONTAB, "--version", &restored["replaced"].to_string(), "--yes"]);
    assert_eq!(tree.read(CRONTAB), bad);
}

#[test]
fn a_restore_stops_if_the_file_has_changed_since_the_difference_was_shown() {
    let tree = GuardedTree::new();
    infect(&tree);
    let lock = File::open(tree.state.join("files"))
        .and_then(|folder| folder.lock().map(|()| folder))
        .expect("a lock");
    let mut restore = tree.command(&["restore", CRONTAB, "--yes"]);
    let mut restore = restore.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it runs");
    BufReader::new(restore.stdout.take().expect("it is piped"))
        .read_line(&mut String::new())
        .expect("a difference");
    tree.write(CRONTAB, "# an administrator's own repair\n");
    drop(lock);
    let output = restore.wait_with_output().expect("it ends");
    assert!(String::from_utf8_lossy(&output.stderr).contains("has changed since"), "{output:?}");
    assert_eq!(tree.read(CRONTAB), b"# an administrator's own repair\n");
}

#[test]
fn a_restore_replaces_a_planted_link_and_skips_a_rotten_copy() {
    let tree = GuardedTree::new();
    tree.baseline();
    tree.write(CRONTAB, format!("{STOCK_CRONTAB}# newer\n"));
    tree.baseline();
    tree.shell("sed -i s/newer/rotten/ $(grep -rl '# newer' ../state); ln -sf /etc/passwd etc/crontab");
    let passwd = tree.read("/etc/passwd");
    assert_eq!(tree.json(&["restore", CRONTAB, "--yes"])["restored"], 1);
    assert_eq!((tree.read(CRONTAB), tree.read("/etc/passwd")), (STOCK_CRONTAB.into(), passwd));
}

/// A real ext4 lies on a device that loses its cache, so the test also notices if the folder is not flushed.
#[test]
fn a_restore_survives_a_power_cut() {
    isolated(|| {
        for seed in 0..3 {
            let mut tree = GuardedTree::new();
            let [device, backing, disk] = ["device", "backing", "disk"].map(|name| tree.folder().join(name));
            [&device, &backing, &disk].iter().for_each(|folder| fs::create_dir(folder).expect("a folder"));
            let power = PowerCut::mount(&device, &backing).expect("FUSE mounts");

            let image = format!("{}/image", device.display());
            let at = disk.to_string_lossy();
            succeed("truncate", &["-s", "8M", &image]);
            succeed("mkfs.ext4", &["-q", "-E", "nodiscard", &image]);
            // ext4 would otherwise flush by itself before a rename, and every few seconds.
            let mount = || succeed("mount", &["-o", "loop,noauto_da_alloc,commit=600", &image, &at]);
            mount();

            tree.root = disk.join("root");
            tree.state = disk.join("state");
            tree.populate();
            let good = infect(&tree);
            succeed("sync", &["-f", &at]);

            let replaced = tree.json(&["restore", CRONTAB, "--yes"])["replaced"].to_string();
            tree.write("/unflushed", "lost");
            power.cut(seed).expect("the power can be cut");
            succeed("umount", &[&at]);
            until("the loop device is gone", LIMIT, || {
                succeed("losetup", &["--list"]).lines().all(|line| !line.contains(&image))
            });

            power.power_on();
            mount();
            assert_ne!(
                fs::read(tree.path("/unflushed")).unwrap_or_default(),
                b"lost",
                "the cut took nothing"
            );
            assert_eq!(tree.read(CRONTAB), good.as_bytes());

            tree.json(&["restore", CRONTAB, "--version", &replaced, "--yes"]);
            assert!(tree.read(CRONTAB).contains(&0), "the bad copy has survived too");
            succeed("umount", &[&at]);
        }
    });
}

/// `infect` damages the crontab, which is the only file that the repair may restore. The other files were emptied on
/// purpose, have a mere typo, or hold credentials. The repair leaves out line 4, which has an unexplained job.
#[test]
fn a_repair_takes_only_what_a_crash_has_damaged_and_never_credentials() {
    isolated(|| {
        let mut tree = GuardedTree::new();
        let files = ["/etc/hosts", "/etc/fstab", "/etc/hostname", "/etc/cron.d/typo", "/etc/cron.d/off"];
        files.iter().for_each(|path| tree.write(path, "# good\n"));
        let good = infect(&tree);

        tree.watch();
        tree.write("/etc/hostname", "");
        tree.wait_finding("file-damaged", "/etc/hostname");
        tree.signal("KILL");

        // A rescue system empties two files, in a later second than any that the guard has recorded.
        tree.shell("now=$(date +%s); until : >etc/hosts >etc/cron.d/off; [ $(stat -c %Z etc/hosts) -gt $now ]; do sleep 0.1; done");
        tree.write("/etc/passwd", [0; 30]);
        tree.write("/etc/cron.d/typo", "61 * * * * root true\n");
        let repair = || tree.json(&["repair"])["repaired"].to_string();

        // Only a reboot makes the guard's death a crash of the host.
        assert_eq!(repair(), r#"[{"left_out":[4],"path":"/etc/crontab","restored":2}]"#);
        simulate_reboot(tree.folder());
        assert_eq!(repair(), "[]");

        assert!(
            tree.wait_finding("file-damaged", "/etc/cron.d/off")["text"]
                .to_string()
                .contains("has left it so")
        );
        assert!(tree.json(&["repair"])["not_repaired"][0].to_string().contains("/etc/passwd"));
        assert_eq!((tree.read(CRONTAB), tree.read("/etc/hosts")), (good.into(), Vec::new()));

        tree.shell("chmod 600 etc/crontab");
        tree.baseline();
        let told = tree.wait_finding("file-damaged", CRONTAB);
        assert!(told["level"] == "warning" && told["text"].to_string().contains("at boot"), "{told}");
    });
}

#[test]
fn a_restore_never_picks_a_dormant_a_loosened_or_a_switched_off_version() {
    let tree = GuardedTree::new();
    let step = |script: &str| {
        tree.shell(script);
        tree.baseline();
    };
    step(
        "mkdir etc/cron.d etc/cron.daily; echo ours >etc/cron.daily/a; chmod +x etc/cron.daily/a; echo '@daily root /opt/purge' >etc/cron.d/b",
    );
    tree.findings().iter().for_each(|found| {
        _ = tree.json(&["accept", found["id"].as_str().expect("an ID"), "--reason", "ours"])
    });
    step("chmod -x etc/cron.daily/a; echo foreign >etc/cron.daily/a; chmod 666 etc/crontab; : >etc/cron.d/b");
    step("chmod +x etc/cron.daily/a; chmod 644 etc/crontab; printf '\\0' | tee -a etc/crontab etc/cron.d/b");
    ["/etc/cron.daily/a", CRONTAB]
        .iter()
        .for_each(|path| assert_eq!(tree.json(&["restore", path, "--yes"])["restored"], 1));
    assert!(tree.refused(&["restore", "/etc/cron.d/b", "--yes"]).contains("no earlier version"));
}

#[test]
fn a_required_file_that_is_gone_is_a_finding_each_time() {
    let tree = GuardedTree::new();
    tree.baseline();
    for script in ["rm etc/crontab", "rm etc/crontab; mkfifo etc/crontab"] {
        tree.shell(script);
        let gone = tree.findings().remove(0);
        assert_eq!(gone["text"], "the file is gone");
        let id = gone["id"].as_str().expect("an ID");
        tree.json(&["accept", id, "--reason", "for now"]);
        tree.json(&["accept", id, "--undo"]);
        tree.json(&["accept", id, "--reason", "for now"]);
        assert!(tree.findings().is_empty());
        tree.json(&["restore", CRONTAB, "--yes"]);
        assert_eq!(tree.read(CRONTAB), STOCK_CRONTAB.as_bytes());
    }
}

#[test]
fn the_history_of_another_disk_is_not_restored_onto_this_one() {
    let mut tree = GuardedTree::new();
    infect(&tree);
    tree.shell("mkdir ../mounted; cp -a ../root ../mounted/disk; cp -a ../state ../mounted");
    tree.state = tree.folder().join("mounted/state");
    assert!(tree.refused(&["restore", CRONTAB, "--yes"]).contains("may be another host's"));
    tree.json(&[
        "restore",
        CRONTAB,
        "--yes",
        "--root",
        &tree.folder().join("mounted/disk").to_string_lossy(),
    ]);
    assert!(tree.read(CRONTAB).contains(&0) && !tree.read("/../mounted/disk/etc/crontab").contains(&0));
}

#[test]
fn a_full_state_disk_does_not_keep_a_file_damaged() {
    isolated(|| {
        let mut tree = GuardedTree::new();
        let disk = SmallFs::mount(&tree.folder().join("small"), 1);
        tree.state = disk.path().join("state");
        let good = infect(&tree);
        let bad = tree.read(CRONTAB);
        assert!(fs::write(disk.path().join("filler"), vec![1; 2 << 20]).is_err());
        let copy = tree.json(&["restore", CRONTAB, "--yes"])["replaced"].clone();
        assert_eq!((tree.read(CRONTAB), tree.read(copy.as_str().expect("a path"))), (good.into(), bad));
    });
}

#[test]
fn a_repair_waits_for_a_busy_disk() {
    isolated(|| {
        let tree = GuardedTree::new();
        let job = "/etc/cron.d/job";
        let good = "# good\n";
        tree.write(job, good);
        tree.baseline();
        tree.write(job, [0; 7]);
        tree.shell("mkdir ../backing");
        let busy = tree.path("/etc/cron.d");
        let power = PowerCut::mount(&busy, &tree.folder().join("backing")).expect("FUSE mounts");
        tree.write(job, [0; 7]);
        let hung = power.hang();
        let mut repair = tree.command(&["repair"]).stderr(Stdio::piped()).spawn().expect("the guard starts");
        let mut log = BufReader::new(repair.stderr.take().expect("a pipe")).lines().map_while(Result::ok);
        assert!(log.any(|line| line.contains("tries again")));
        succeed("umount", &["--lazy", "--no-canonicalize", &busy.to_string_lossy()]);
        drop(hung);
        assert!(repair.wait().expect("the repair ends").success());
        assert_eq!(tree.read(job), good.as_bytes());
    });
}

/// A real ext4 loses the data of files that were rewritten just before the power failed.
#[test]
fn a_repair_after_a_power_cut_brings_back_neither_an_open_finding_nor_an_old_version() {
    isolated(|| {
        let mut tree = GuardedTree::new();
        let [image, cut, disk] =
            ["image", "cut", "disk"].map(|name| tree.folder().join(name).display().to_string());
        tree.shell(&format!("truncate -s 16M {image}; mkfs.ext4 -q {image}; mkdir {disk}; mount -o loop,noauto_da_alloc {image} {disk}"));
        tree.root = disk.clone().into();
        tree.populate();

        let stanza = |last: u8, hook| format!("iface bond0 inet static\n address 192.0.2.{last}/24\n{hook}");
        let ours = "@daily root rm -rf $CACHE/\n";
        let infected = [STOCK_CRONTAB, FOREIGN_LINE].concat();
        // Each file has its first content, its last one, and the one after the repair.
        let files: [(&str, &str, &str, &str); 5] = [
            ("/etc/cron.d/clean", ours, &format!("CACHE=/var/cache/a\n{ours}"), ""),
            ("/etc/hosts", "# old\n", "# new\n", "# new\n"),
            (CRONTAB, &infected, &format!("{infected}# new\n"), &format!("{STOCK_CRONTAB}# new\n")),
            ("/etc/ld.so.preload", "/opt/a.so\n", "/opt/a.so\n/opt/b.so\n", ""),
            ("/etc/network/interfaces", &stanza(10, ""), &stanza(20, " post-up /opt/tune\n"), ""),
        ];

        for (path, first, ..) in files {
            tree.write(path, first);
        }
        tree.watch();
        assert_eq!(tree.accept_all(&["warning"]), 1);
        succeed("sync", &["-f", &disk]);

        for (path, _, last, _) in files {
            tree.write(path, last);
        }
        // The flush of another file commits the truncations. The copy is the disk at the moment of the cut.
        tree.shell(&format!("echo >other; sync other; cp {image} {cut}"));
        for (path, ..) in files {
            until("the write is recorded", LIMIT, || {
                tree.changes(path).iter().any(|change| !change["version"].is_null())
            });
        }

        tree.signal("KILL");
        succeed("mount", &["-o", "loop", &cut, &disk]);
        simulate_reboot(tree.folder());
        holdfast_tests::wait::assert_in_time(
            files.iter().all(|(path, ..)| tree.read(path).is_empty()),
            "another test has flushed the files",
        );

        tree.json(&["repair"]);
        let findings = tree.findings();
        for (path, .., repaired) in files {
            assert_eq!(String::from_utf8_lossy(&tree.read(path)), repaired, "{path}");
            assert!(findings.iter().any(|it| it["path"] == path && it["code"] == "file-damaged"), "{path}");
        }
        // Two file systems are mounted on this folder: the image and its copy.
        succeed("umount", &[&disk, &disk]);
    });
}
