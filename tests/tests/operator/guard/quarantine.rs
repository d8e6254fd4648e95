//! Tests of `guard quarantine`, with real processes and control groups.

use super::processes::{plant, start, tree_with_programs};
use super::{CRONTAB, FOREIGN_LINE};
use holdfast_powercut::PowerCut;
use holdfast_tests::guard::{GuardedTree, STOCK_CRONTAB};
use holdfast_tests::namespaces::isolated;
use holdfast_tests::process::ChildGuard;
use holdfast_tests::small_fs::SmallFs;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{succeed, until};
use rustix::fs::{XattrFlags, getxattr, setxattr};
use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

const SCRIPT: &str = "/etc/cron.hourly/cron.sh";

/// Lists every file with its content, mode, owner, time and link.
fn listing(tree: &GuardedTree) -> String {
    tree.shell(
        "find . ! -type d -printf '%p %m %U:%G %T@ %l\\n' | sort; find . -type f | sort | xargs md5sum",
    )
}

fn id_of(tree: &GuardedTree, code: &str, path: &str) -> String {
    tree.wait_finding(code, path)["id"].as_str().expect("an ID").to_owned()
}

fn cgroup(pid: impl std::fmt::Display) -> String {
    fs::read_to_string(format!("/proc/{pid}/cgroup")).expect("the process runs")
}

/// Plants a job whose script runs a set-id program.
fn infect(tree: &GuardedTree) {
    tree.write(CRONTAB, [STOCK_CRONTAB, FOREIGN_LINE, "# ours\n"].concat());
    tree.write(SCRIPT, "#!/bin/sh\n/opt/payload\n/opt/link\n");
    plant(tree, "/opt/payload");
    tree.shell("chown 0:8 opt/payload; chmod 4751 opt/payload; chmod 755 etc/cron.hourly/cron.sh; ln -s payload opt/link
        chown 0:34 etc/crontab; touch -d 2016-01-05 etc/crontab opt/payload");
    for path in [CRONTAB, "/opt/payload"] {
        setxattr(tree.path(path), "trusted.label", b"kept", XattrFlags::empty()).expect("root may set it");
    }
}

/// The infected crontab starts a job, which appends to the file `beats` as long as it runs. The quarantine freezes it in a
/// control group, where even SIGCONT cannot wake it. The undo must restore the files with their attributes.
#[test]
fn a_job_is_frozen_with_its_children_and_moved_aside_and_the_undo_is_exact() {
    let tree = tree_with_programs();
    infect(&tree);
    let beats = tree.folder().join("beats");
    let script =
        format!("exec 3<&0; /bin/cat <&3 & while :; do echo >>{}; /bin/sleep 0.05; done", beats.display());
    let job = start(&tree, &format!("exec -a sh opt/payload -c '{script}'"));
    let bystander = start(&tree, "exec usr/bin/sleep 600");

    let id = id_of(&tree, "autostart-unexplained", CRONTAB);
    let count = || fs::read(&beats).unwrap_or_default().len();
    until("the job runs", LIMIT, || count() > 0);
    let before = listing(&tree);
    let group = cgroup(job.0.id());

    assert!(tree.refused(&["quarantine", &id]).contains("add --yes"));
    assert_eq!((listing(&tree), cgroup(job.0.id())), (before.clone(), group.clone()));

    let done = tree.json(&["quarantine", &id, "--yes"]);
    let frozen_at = count();
    succeed("kill", &["-CONT", &job.0.id().to_string()]);

    assert!(done["processes"].as_array().is_some_and(|all| all.len() > 1), "{done}");
    assert!(cgroup(job.0.id()).contains(&id) && cgroup(bystander.0.id()) == group);
    assert_eq!(tree.read(CRONTAB), [STOCK_CRONTAB, "# ours\n"].concat().as_bytes());

    // The job's files are gone, and the crontab has kept its owner and group, 0:34.
    assert_eq!(tree.shell("find opt etc/cron.hourly ! -type d; stat -c %u:%g etc/crontab"), "0:34\n");
    assert_eq!(tree.run(&["check"]).status.code(), Some(0));
    assert_eq!(tree.json(&["quarantine"])["quarantines"][0]["id"], id.as_str());

    // The undo must not overwrite a file that has appeared since.
    tree.write(SCRIPT, "somebody's later work");
    assert!(tree.refused(&["quarantine", &id, "--undo"]).contains("nothing was undone"));
    assert_eq!(count(), frozen_at, "the job must still be frozen");
    assert!(!tree.path("/opt/payload").exists(), "the program must still be in quarantine");

    tree.shell("rm etc/cron.hourly/cron.sh");
    tree.json(&["quarantine", &id, "--undo"]);
    assert_eq!((listing(&tree), cgroup(job.0.id())), (before, group));
    assert_eq!(getxattr(tree.path(CRONTAB), "trusted.label", &mut [0; 9]), Ok(b"kept".len()));
    until("the job runs again", LIMIT, || count() > frozen_at);
    assert!(tree.refused(&["quarantine", &id, "--undo"]).contains("nothing is in quarantine"));
}

#[test]
fn an_undo_is_exact_after_a_quarantine_that_ran_out_of_space_on_another_file_system() {
    isolated(|| {
        let mut tree = GuardedTree::new();
        let disk = SmallFs::mount(&tree.folder().join("disk"), 1);
        tree.state = disk.path().join("state");
        infect(&tree);
        tree.baseline();
        let id = id_of(&tree, "autostart-unexplained", CRONTAB);
        let before = listing(&tree);

        assert!(tree.refused(&["quarantine", &id, "--yes"]).contains("is incomplete"));
        assert_ne!(listing(&tree), before);
        let listed = tree.json(&["quarantine"])["quarantines"][0].take();
        assert!(listed["remarks"].to_string().contains("/opt/payload is not in quarantine"), "{listed}");
        assert!(
            listed["files"][0]["path"] == CRONTAB && !listed["files"].to_string().contains("payload"),
            "{listed}"
        );

        tree.json(&["quarantine", &id, "--undo"]);
        assert_eq!(listing(&tree), before);

        disk.resize(16);
        tree.json(&["quarantine", &id, "--yes"]);
        assert_eq!(tree.shell("find opt ! -type d"), "");
        tree.json(&["quarantine", &id, "--undo"]);
        assert_eq!(listing(&tree), before);
        assert_eq!(getxattr(tree.path("/opt/payload"), "trusted.label", &mut [0; 9]), Ok(4));
    });
}

#[test]
fn an_undo_on_a_file_system_that_hangs_ends_and_can_be_repeated() {
    isolated(|| {
        let tree = GuardedTree::new();
        tree.shell("mkdir etc/cron.d ../backing");
        let power =
            PowerCut::mount(&tree.path("/etc/cron.d"), &tree.folder().join("backing")).expect("FUSE mounts");
        tree.write("/etc/cron.d/job", FOREIGN_LINE);
        tree.baseline();
        let id = id_of(&tree, "autostart-unexplained", "/etc/cron.d/job");
        tree.json(&["quarantine", &id, "--yes"]);

        let hung = power.hang();
        let mut undo =
            tree.command(&["quarantine", &id, "--undo"]).stderr(Stdio::piped()).spawn().expect("it runs");
        // A thread that waits for FUSE can outlast its process, so the test reads the output before the exit.
        let mut lines =
            BufReader::new(undo.stderr.take().expect("it is piped")).lines().map_while(Result::ok);
        assert!(lines.any(|line| line.contains("/etc/cron.d/job: its file system does not answer")));
        assert!(fs::File::open(tree.state.join("files")).expect("it exists").try_lock().is_ok());
        drop(hung);
        undo.wait().expect("it ends");
        tree.json(&["quarantine", &id, "--undo"]);
        assert_eq!(tree.read("/etc/cron.d/job"), FOREIGN_LINE.as_bytes());
    });
}

/// `/tmp/own` runs in the test's own session, so its quarantine is refused. `/tmp/gone` deletes its own file, so the
/// quarantine must save the program from the running process. It is quarantined twice, and each undo thaws one process.
#[test]
fn a_deleted_program_is_kept_and_the_callers_session_is_never_frozen() {
    let tree = tree_with_programs();
    ["/tmp/gone", "/tmp/own"].iter().for_each(|path| plant(&tree, path));
    let content = tree.read("/tmp/gone");
    let hidden = start(&tree, "exec -a sh tmp/gone -c '/bin/rm tmp/gone; read line'");

    let mut own = Command::new("bash");
    let _own = ChildGuard(
        own.args(["-c", "exec -a cat tmp/own"])
            .current_dir(&tree.root)
            .stdin(Stdio::piped())
            .spawn()
            .expect("bash runs"),
    );

    let id = id_of(&tree, "process-unexplained", "/tmp/own");
    assert!(
        tree.refused(&["quarantine", &id, "--yes"]).contains("your own session")
            && tree.path("/tmp/own").exists()
    );

    let id = id_of(&tree, "process-unexplained", "/tmp/gone");
    let done = tree.json(&["quarantine", &id, "--yes"]);
    let kept = fs::read_dir(done["folder"].as_str().expect("a folder")).expect("it exists").flatten();
    assert!(kept.filter_map(|file| fs::read(file.path()).ok()).any(|kept| kept == content));
    assert!(cgroup(hidden.0.id()).contains(&id));
    assert_eq!(tree.wait_finding("process-unexplained", "/tmp/gone")["level"], "note");

    plant(&tree, "/tmp/gone");
    let _again = start(&tree, "exec -a sh tmp/gone -c '/bin/rm tmp/gone; read line'");
    until("the program is back", LIMIT, || tree.findings().iter().any(|it| it["id"] == id.as_str()));
    tree.json(&["quarantine", &id, "--yes"]);
    (0..2).for_each(|_| assert_eq!(tree.json(&["quarantine", &id, "--undo"])["thawed"]["processes"], 1));
}

/// The user Eve's crontab and `.bashrc` refer to root's files in `/opt`. Their quarantine may move only her own files.
/// Each case of the loop is a change and the command that reverts it.
#[test]
fn a_users_job_or_link_takes_none_of_roots_files_with_it() {
    let tree = GuardedTree::new();
    let table = "/var/spool/cron/crontabs/eve";
    tree.write("/etc/passwd", "root:x:0:0::/:/bin/sh\neve:x:1000:1000::/srv/eve:/bin/sh\n");
    tree.write(table, "@daily /opt/database; /srv/eve/own\n");
    tree.write("/opt/start", "/opt/database\n");
    ["/opt/database", "/srv/eve/own"].iter().for_each(|path| tree.write(path, "#!/bin/sh\n"));
    tree.shell("chmod 755 opt/database srv/eve/own; ln -s /opt/start srv/eve/.bashrc; chown -hR 1000 srv/eve var/spool/cron/crontabs/eve");
    tree.baseline();

    let job = |path| id_of(&tree, "autostart-unexplained", path);
    assert!(tree.refused(&["quarantine", &job("/opt/database"), "--yes"]).contains("is not theirs"));
    let id = job(table);
    [&id, &job("/srv/eve/.bashrc")].iter().for_each(|id| _ = tree.json(&["quarantine", id, "--yes"]));
    assert_eq!(tree.shell("find opt srv ! -type d | sort"), "opt/database\nopt/start\n");

    // The undo must refuse if the state that the quarantine left has changed: by another owner's copy, a new mode, or a
    // removal.
    let kept = format!("{}/quarantine/1/file-2", tree.state.display());
    for (change, back) in [
        (format!("cp -p {kept} srv/eve/own; chown 1001 srv/eve/own"), "rm srv/eve/own".into()),
        (format!("chmod g+w .{table}"), format!("chmod g-w .{table}")),
        (format!("mv .{table} away"), format!("mv away .{table}")),
        ("mv srv/eve away".into(), "mv away srv/eve".into()),
    ] {
        tree.shell(&change);
        assert!(tree.refused(&["quarantine", &id, "--undo"]).contains("nothing was undone"), "{change}");
        tree.shell(&back);
    }

    tree.json(&["quarantine", &id, "--undo"]);
}

/// A listener, an ssh key and a cron job are accepted. Then each gets an unexplained sibling in the same file. The
/// quarantine must take only the sibling, or refuse. So only the second listener is frozen, and its program stays.
#[test]
fn accepted_files_are_never_quarantined() {
    isolated(|| {
        let tree = tree_with_programs();
        let keys = "/.ssh/authorized_keys";
        let ours = "@daily root /bin/ours\n";
        let add =
            |path: &str, content: &str| tree.write(path, [&tree.read(path), content.as_bytes()].concat());

        tree.write("/etc/cron.d/jobs", ours);
        tree.write("/srv/keys", "ssh-ed25519 AAAAours a@b\n");
        tree.shell("mkdir .ssh; ln -s /srv/keys .ssh/authorized_keys");
        plant(&tree, "/opt/server");
        let first = start(&tree, "exec -a nc opt/server -l -p 4444");

        for (code, path) in [
            ("listener-unexplained", "/opt/server"),
            ("access-unexplained", keys),
            ("autostart-unexplained", "/etc/cron.d/jobs"),
        ] {
            tree.json(&["accept", &id_of(&tree, code, path), "--reason", "ours"]);
        }

        let second = start(&tree, "exec -a nc opt/server -l -p 4445");
        add("/srv/keys", "ssh-ed25519 AAAAother c@d\n");
        tree.write("/etc/cron.d/jobs", ["@daily root /bin/other # \\\n", ours].concat());
        assert!(
            tree.refused(&["quarantine", &id_of(&tree, "access-unexplained", keys), "--yes"])
                .contains("edit that file")
        );

        tree.json(&["quarantine", &id_of(&tree, "autostart-unexplained", "/etc/cron.d/jobs"), "--yes"]);
        assert_eq!(tree.read("/etc/cron.d/jobs"), ours.as_bytes());

        let id = id_of(&tree, "listener-unexplained", "/opt/server");
        tree.json(&["quarantine", &id, "--yes"]);
        assert!(!cgroup(first.0.id()).contains(&id), "the accepted listener must not be frozen");
        assert!(cgroup(second.0.id()).contains(&id), "the new listener must be frozen");
        assert!(tree.path("/opt/server").exists(), "the accepted program must stay");
        tree.json(&["quarantine", &id, "--undo"]);
    });
}

#[test]
fn a_quarantine_leaves_no_file_that_means_something_else() {
    let tree = GuardedTree::new();
    let drop_in = "/etc/systemd/system/ssh.service.d/override.conf";
    let appended = "/etc/profile";
    let block = "/etc/bash.bashrc";
    [appended, block].iter().for_each(|path| tree.write(path, "umask 022\n"));
    tree.write(drop_in, "[Service]\nExecStart=\nExecStart=/usr/sbin/sshd -D -e\n");
    let hardened = "/etc/systemd/system/web.service.d/ours.conf";
    let ours = "[Service]\nUser=web\n";
    tree.write(hardened, ours);
    tree.baseline();
    tree.write(hardened, format!("{ours}ExecStartPre=/opt/a\n"));
    tree.write(appended, "umask 022\n/opt/a\n");
    tree.write(block, "umask 022\nif true; then\n/opt/a\nfi\n");
    tree.baseline();
    let id = |path| id_of(&tree, "autostart-unexplained", path);
    [drop_in, appended, hardened].iter().for_each(|path| _ = tree.json(&["quarantine", &id(path), "--yes"]));
    assert_eq!((tree.path(drop_in).exists(), tree.read(appended)), (false, b"umask 022\n".into()));
    assert_eq!(tree.read(hardened), ours.as_bytes());
    assert!(tree.refused(&["quarantine", &id(block), "--yes"]).contains("may mean something else"));
}
