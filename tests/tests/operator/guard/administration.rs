//! Tests that ordinary administration pages nobody, with the real sshd, sudo, su and apt, and that a stranger's code does.

use super::approvals::{SSH, serve};
use super::exposure::ssh_host;
use holdfast_tests::guard::{GuardedTree, lineage};
use holdfast_tests::namespaces::isolated;
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;
use rustix::fs::{XattrFlags, setxattr};

const PACKAGING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging");

/// The changes that a known administrator makes without an approval, each with the file that gets a warning.
const ROUTINE: [(&str, &str); 5] = [
    ("/etc/cron.d/report", "echo @daily root /var/local/report >/etc/cron.d/report"),
    ("/etc/profile", "echo '. /var/local/settings' >/etc/profile"),
    ("/etc/rc.local", "setsid -f sh -c 'sleep 2; install /var/local/report /etc/rc.local'"),
    ("/etc/sudoers.d/bob", "echo bob ALL=ALL >/etc/sudoers.d/bob"),
    ("/var/local/report", "echo uptime >>/var/local/report"),
];

/// Runs a script in an ssh login. `shell` is the command that reads it.
fn log_in(desk: &GuardedTree, key: &str, account: &str, shell: &str, script: &str) {
    desk.write("/script", script);
    desk.shell(&format!("ssh {SSH} -i {key} {account}@127.0.0.1 {shell} <script"));
}

/// Installs a version of a package with Holdfast's units and scripts. Its own script generates a job. `run` runs apt.
fn update_with_apt(tree: &GuardedTree, version: u32, run: impl Fn(&str)) {
    let root = tree.root.display();
    tree.write(
        "/../apt.conf",
        format!(
            "Dir \"{root}\"; APT::Sandbox::User root; DPkg::Use-Pty false;\n\
             DPkg::Options {{ \"--root={root}\"; \"--log={root}/../dpkg.log\"; \"--force-script-chrootless\"; }};\n"
        ),
    );
    tree.write(
        "/../package/DEBIAN/control",
        format!("Package: holdfast\nVersion: {version}\nArchitecture: all\nMaintainer: a\nDescription: a\n"),
    );
    tree.write(
        "/../package/DEBIAN/postinst",
        format!("#!/bin/sh\necho @daily root /usr/bin/holdfast {version} >$DPKG_ROOT/etc/cron.d/generated\n"),
    );
    tree.write("/../package/usr/bin/holdfast", format!("#!/bin/sh\nexit {version}\n"));
    tree.shell(&format!(
        "install -D -t ../package/usr/lib/systemd/system {PACKAGING}/*.service
        install -D -t ../package/usr/lib/holdfast {PACKAGING}/update
        chmod -R 755 ../package; dpkg-deb -b ../package ../holdfast.deb
        mkdir -p var/lib/dpkg/updates var/lib/dpkg/info var/cache/apt/archives/partial var/log/apt etc/apt/apt.conf.d etc/cron.d"
    ));
    run("APT_CONFIG=$PWD/../apt.conf apt-get install -y $PWD/../holdfast.deb 2>&1");
}

/// `desk` is the computer of the administrator, who logs in as `deploy` with the key `admin`. The user alice and a
/// stranger have the key `other`.
#[test]
fn ordinary_administration_pages_nobody_and_a_strangers_code_does() {
    isolated(|| {
        let desk = GuardedTree::new();
        let keys =
            desk.shell("for key in admin other; do ssh-keygen -q -t ed25519 -N '' -f $key; done; cat *.pub");
        let mut tree = ssh_host();
        tree.shell(
            "install -d -o 1002 var/local/alice; echo alice:x:1002:1002::/var/local/alice:/bin/sh >>etc/passwd
            mkdir -p etc/systemd/system etc/python3",
        );
        update_with_apt(&tree, 1, |apt| _ = tree.shell(apt));
        let _sshd = serve(&tree, 1, &keys);
        tree.watch();

        // Approved work makes the login known. The approval is given below sudo, and used below su.
        let as_admin = |shell: &str, script: &str| log_in(&desk, "admin", "deploy", shell, script);
        as_admin("sudo sh -e", "sleep 2; holdfast guard expect --reason 'ticket 1'");
        as_admin(
            "su root",
            "sleep 2; echo true >/var/local/report; chmod +x /var/local/report
            echo @weekly root /var/local/report >/etc/cron.d/first",
        );
        as_admin("sudo sh -e", "holdfast guard expect --end");
        assert_eq!(tree.levels(), [""; 0]);

        for (_, command) in ROUTINE {
            as_admin("sudo sh -e", command);
        }
        log_in(&desk, "other", "alice", "sh -e", "echo tmux attach >>.bashrc");
        let mut warnings = Vec::from(ROUTINE.map(|(path, _)| path));
        warnings.insert(4, "/var/local/alice/.bashrc");
        until("all changes are reported", LIMIT, || {
            warnings.iter().all(|path| {
                tree.log().lines().any(|it| it.contains(&format!(" {path}:")) && it.starts_with("warning"))
            })
        });

        // An update of Holdfast also restarts the guard.
        update_with_apt(&tree, 2, |apt| tree.approved_shell(apt));
        until("the update is recorded", LIMIT, || {
            tree.changes("/var/lib/dpkg/status").iter().any(|change| change["text"] == "upgraded holdfast 2")
        });
        assert!(tree.read("/etc/cron.d/generated").ends_with(b"holdfast 2\n"));
        tree.signal("TERM");
        tree.watch();
        assert_eq!(tree.levels(), Vec::from_iter(warnings.iter().map(|path| format!("warning {path}"))));
        assert!(!tree.log().contains("critical"));

        // No line of these looks suspicious, and the stranger adds no way in.
        for (path, line) in [
            ("/etc/python3/sitecustomize.py", "import helper"),
            ("/etc/systemd/system/helper.service", "ExecStart=/var/local/.helper/run"),
            ("/var/local/report", "df"),
        ] {
            log_in(&desk, "other", "deploy", "sudo sh -e", &format!("echo {line} >>{path}"));
            until(&format!("{path} pages"), LIMIT, || {
                tree.log().lines().any(|it| it.starts_with("critical") && it.contains(path))
            });
        }
    });
}

/// An unprivileged user runs copies of the shell that gain rights in each way that the kernel has. Each waits for longer
/// than the guard remembers a process that has exited, and then adds a job. `direct` replaces itself, as pkexec does.
#[test]
fn an_approval_and_a_lineage_outlast_every_kind_of_set_id_program() {
    isolated(|| {
        let mut tree = GuardedTree::new();
        let kinds = ["user", "group", "capable", "unreadable", "direct"];
        kinds.iter().for_each(|kind| tree.write(&format!("/var/lib/{kind}"), "true\n"));
        let jobs = kinds.map(|kind| format!("@daily root sh /var/lib/{kind}\n"));
        tree.write("/etc/cron.d/jobs", jobs.concat());

        // Only this test can reach its /run, so no other user can use these shells.
        tree.shell(
            "chmod 666 var/lib/unreadable; chmod 664 var/lib/group; cd /run
            install -m 4755 /bin/sh user; install -m 2755 /bin/sh group; install /bin/sh capable
            install -m 711 /bin/sh unreadable; install -m 4755 /usr/bin/env direct",
        );
        // This is CAP_DAC_OVERRIDE in a vfs_cap_data of revision 2.
        let capabilities = [0x0200_0001_u32, 1 << 1, 0, 0, 0].map(u32::to_le_bytes).concat();
        setxattr("/run/capable", "security.capability", &capabilities, XattrFlags::empty())
            .expect("root may set it");
        tree.baseline();
        tree.accept_all(&["warning"]);
        tree.watch();

        // setpriv keeps its capabilities until it executes env, so only the next program can gain any.
        let work = kinds.map(|kind| {
            let shell = if kind == "direct" { "direct sh" } else { kind };
            format!("setpriv --reuid=65534 --regid=65534 --clear-groups env /run/{shell} -p -c 'sleep 12; echo df >>var/lib/{kind}' &\n")
        });
        tree.approved_shell(&(work.concat() + "wait"));

        assert_eq!(tree.levels(), [""; 0]);
        for kind in kinds {
            let changes = tree.changes(&format!("/var/lib/{kind}"));
            let mut lineages = changes.iter().map(|change| lineage(&change["authors"][0]));
            let expected = format!("{kind} < env < setpriv < sh < holdfast-guard");
            assert!(lineages.any(|it| it.contains(&expected)), "{changes:#?}");
        }
    });
}
