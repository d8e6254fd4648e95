//! Tests the guard in a cluster: alarms, events, `why`, metrics, the console, and its units at boot.

use super::{CRONTAB, FOREIGN_LINE};
use holdfast_powercut::PowerCut;
use holdfast_tests::browser::Browser;
use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::guard::{GuardedTree, STOCK_CRONTAB, is_reported};
use holdfast_tests::namespaces::isolated;
use holdfast_tests::post::WebServer;
use holdfast_tests::process::ChildGuard;
use holdfast_tests::systemd::SystemdHost;
use holdfast_tests::wait::{LIMIT, assert_in_time};
use holdfast_tests::{record_measurement, until};
use std::time::{Duration, Instant};

pub fn guard_of(cluster: &Cluster, host: usize) -> GuardedTree {
    let mut tree = GuardedTree::of_host(cluster, host);
    tree.watch();
    tree
}

/// `tree` and `other` are the watched file systems of two hosts. The first gets two cron jobs, of which one has the
/// password `hunter2`. That job then appears on the other host too, which must not add a third alarm.
#[test]
fn each_finding_is_one_alarm_and_is_notified_without_its_secrets() {
    let cluster = Cluster::start(3);
    let web = WebServer::start(cluster.address(1));
    cluster.cli(1, &["alarm", "target", "add", "pager", "--webhook", &web.url()]);

    let leader = cluster.leader();
    let host = leader % 3 + 1;
    let mut tree = guard_of(&cluster, host);
    let other = guard_of(&cluster, leader);
    let is_told = |words: &str| web.posts().iter().any(|post| post.body.contains(words));

    tree.write("/job", "@daily backup /opt/dump --password=hunter2\n");
    let began = Instant::now();
    tree.shell("sed -i '$r job' etc/crontab");
    until("the job is notified", LIMIT, || is_told("cron runs /opt/dump as backup (@daily); by sed < sh"));
    record_measurement("a change on a host is notified after", began.elapsed(), Duration::from_secs(10));

    // An open alarm must not hide the next finding of its kind.
    tree.write("/etc/cron.d/second", FOREIGN_LINE);
    until("the second job is notified", LIMIT, || is_told("/etc/cron.d/second:1"));

    other.write(CRONTAB, tree.read(CRONTAB));
    until("the status names both hosts", LIMIT, || {
        cluster.cli(leader, &["status"]).contains("; also on host-")
    });
    let alarms = cluster.json(host, &["alarm", "ls"]);
    assert_eq!(
        alarms.as_array().expect("a list").iter().filter(|alarm| alarm["code"] == "host-changed").count(),
        2
    );

    let name = format!("host:{host}");
    for arguments in [&["why", &name][..], &["events"], &["host", "show"], &["status"]] {
        let text = cluster.cli(host, arguments);
        assert!(text.contains("/etc/crontab:3: cron runs /opt/dump") && !text.contains("hunter2"), "{text}");
    }
    assert!(!is_told("hunter2") && !tree.log().contains("hunter2"));
    assert!(cluster.metrics_page(host).contains("holdfast_guard_findings 2\n"));

    let guard = || cluster.json(leader, &["host", "show", &host.to_string()])["guard"].clone();
    tree.accept_all(&["warning"]);
    until("the accepted finding is closed", LIMIT, || guard()["total"] == 1);

    tree.signal("KILL");
    until("the cluster knows that the guard is gone", LIMIT, || guard()["running"] == false);
    assert_eq!(guard()["total"], 1, "silence closes no finding");
}

/// `guard check` and the watching guard's inventory hash every packaged program, which takes long on a busy host. Here
/// they never end, because one program lies on a file system that hangs.
#[test]
fn the_cluster_names_a_job_without_waiting_for_the_checksums_of_programs() {
    isolated(|| {
        let cluster = Cluster::start(1);
        let mut tree = GuardedTree::of_host(&cluster, 1);
        tree.write("/var/lib/dpkg/status", "Package: large\nStatus: install ok installed\nVersion: 1\n");
        tree.shell("mkdir -p opt/large var/lib/dpkg/info ../backing");
        let disk =
            PowerCut::mount(&tree.path("/opt/large"), &tree.folder().join("backing")).expect("FUSE mounts");
        tree.shell("echo a >opt/large/program; md5sum opt/large/program >var/lib/dpkg/info/large.md5sums");

        let hung = disk.hang();
        tree.watch();
        let mut check = ChildGuard::spawn_quiet(&mut tree.command(&["check"]));
        tree.write(CRONTAB, [STOCK_CRONTAB, FOREIGN_LINE].concat());
        until("the cluster names the job", LIMIT, || {
            is_reported(&cluster, 1, 1, "cron runs /etc/cron.hourly/cron.sh")
        });
        until("it is an alarm", LIMIT, || cluster.cli(1, &["alarm", "ls"]).contains("cron.sh"));
        let has_ended = check.0.try_wait().expect("it is our child").is_some();
        drop(hung);
        assert_in_time(!has_ended, "`check` still waits");
    });
}

#[test]
#[ignore = "needs a browser: HOLDFAST_BROWSER names it"]
fn the_page_of_a_host_shows_its_findings() {
    let cluster = Cluster::start(1);
    let mut browser = Browser::start();
    browser.open(cluster.json(1, &["web-console"])["url"].as_str().expect("a link has a URL"));
    crate::console::wait_for_calm(&mut browser);
    browser.evaluate("document.querySelector('a[href=\"/hosts/1\"]').click()");
    crate::console::open_tab(&mut browser, "guard");
    browser.wait_text(&["No guard has run on this host"]);
    let tree = guard_of(&cluster, 1);
    browser.wait_text(&["No open findings"]);
    tree.write(CRONTAB, [STOCK_CRONTAB, "\0\0"].concat());
    browser.wait_text(&["/etc/crontab:3: 2 NUL bytes", "holdfast guard restore /etc/crontab"]);
}

/// A host with a real systemd crashes twice. The first crash fills its crontab with zeros, which must be repaired before
/// cron starts. After the second, the repair hangs, which delays cron but not the storage.
#[test]
fn a_damaged_crontab_is_repaired_at_boot_before_cron_reads_it_and_storage_never_waits() {
    isolated(|| {
        let mut cluster = Cluster::with(Options { namespaces: true, ..Options::new(1) });
        let host = SystemdHost::join(&mut cluster);
        let shell = |host: &SystemdHost, script: &str| host.succeed(&["sh", "-ec", script]);

        until("the storage's unit has started the guard", LIMIT, || {
            host.run(&["systemctl", "is-active", "holdfast-guard"]).is_ok()
        });

        shell(
            &host,
            "mkdir -p /etc/pam.d; for step in auth account session; do echo $step required pam_permit.so; done >/etc/pam.d/cron
            echo root:x:0:0::/:/bin/sh >/etc/passwd; printf 'root:x:0:\\ncrontab:x:1:\\n' >/etc/group; mkdir -p /var/spool; ln -s /run /var/run
            printf '[Unit]\\nWants=cron.service holdfast.service\\n' >/etc/systemd/system/basic.target.d/boot.conf
            echo '@reboot root touch /run/cron-ran' >/etc/crontab; chmod 644 /etc/crontab",
        );
        until("the guard has the crontab", LIMIT, || {
            host.run(&["holdfast", "guard", "changes", CRONTAB]).is_ok()
        });
        assert!(
            host.succeed(&["holdfast", "guard", "changes", CRONTAB]).contains("by sh"),
            "the unit allows the sensors"
        );

        shell(
            &host,
            "holdfast guard accept $(holdfast guard check | grep -E '^(warning|critical) ' | cut -d' ' -f2) --reason test",
        );

        let host = host.crash(|root| {
            std::fs::write(root.join("etc/crontab"), [0; 33]).expect("the disk can be written")
        });
        // Cron looks for jobs with @reboot only when it starts.
        until("cron has run the job", LIMIT, || host.run(&["test", "-e", "/run/cron-ran"]).is_ok());

        let started = |unit| {
            host.succeed(&["systemctl", "show", "-P", "ActiveEnterTimestampMonotonic", unit])
                .trim()
                .parse::<u64>()
                .ok()
        };
        assert!(started("holdfast-guard") < started("cron") && started("holdfast-guard") > Some(0));
        until("the cluster tells of the repair", LIMIT, || {
            cluster.cli(1, &["status"]).contains("damaged at boot")
        });

        shell(
            &host,
            "cd /etc/systemd/system; mkdir holdfast-guard-repair.service.d
            printf '[Service]\\nExecStartPre=sleep infinity\\nTimeoutStartSec=infinity\\n' >holdfast-guard-repair.service.d/hang.conf",
        );

        let host = host.crash(|_| {});
        until("the storage runs", LIMIT, || host.run(&["holdfast", "status"]).is_ok());
        let state = |unit| host.succeed(&["systemctl", "show", "-P", "ActiveState", unit]);
        assert_eq!([state("holdfast-guard-repair"), state("cron")], ["activating\n", "inactive\n"]);
    });
}
