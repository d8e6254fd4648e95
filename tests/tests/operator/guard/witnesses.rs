//! Tests that other hosts keep a copy of a guard's journal, and send notices on their own when that guard is silenced.

use super::cluster::guard_of;
use super::{CRONTAB, FOREIGN_LINE};
use holdfast_powercut::PowerCut;
use holdfast_tests::cluster::Cluster;
use holdfast_tests::guard::GuardedTree;
use holdfast_tests::namespaces::isolated;
use holdfast_tests::post::WebServer;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{record_measurement, succeed, until, wait_for};
use serde_json::Value;
use std::time::{Duration, Instant};

pub fn start() -> (Cluster, WebServer) {
    let cluster = Cluster::start(3);
    let web = WebServer::start(cluster.address(1));
    cluster.cli(1, &["alarm", "target", "add", "pager", "--webhook", &web.url()]);
    (cluster, web)
}

/// Returns the hosts that have sent a notice with these words.
pub fn senders(web: &WebServer, words: &str) -> Vec<usize> {
    let posts = web.posts().into_iter().filter(|post| post.body.contains(words));
    let notices = posts
        .filter_map(|post| serde_json::from_str::<Value>(&post.body).ok())
        .filter(|it| it["kind"] == "notice");
    notices.filter_map(|notice| Some(notice["host"].as_u64()? as usize)).collect()
}

fn witnesses(host: usize) -> [usize; 2] {
    [[2, 3], [1, 3], [2, 1]][host - 1]
}

pub fn wait_copied(cluster: &Cluster, host: usize, words: &str) {
    for witness in witnesses(host) {
        until(&format!("host {witness} has {words}"), LIMIT, || {
            cluster
                .try_cli(witness, &["guard", "changes", "--host", &host.to_string()])
                .is_ok_and(|it| it.contains(words))
        });
    }
}

fn silent_alarm(cluster: &Cluster) -> Option<Value> {
    let alarms = cluster.query_any(&["alarm", "ls"]);
    alarms.as_array()?.iter().find(|alarm| alarm["code"] == "guard-silent").cloned()
}

/// A host's witnesses are two other hosts that keep a copy of its guard's journal. An intruder with root on the leader
/// tries to cover a cron job, and each attempt must be announced. `senders` lists the hosts that have notified a text.
#[test]
fn root_on_the_leader_can_neither_accept_nor_erase_nor_mute_unnoticed() {
    let (cluster, web) = start();
    let leader = cluster.leader();
    let mut tree = guard_of(&cluster, leader);
    let [first, second] = witnesses(leader);

    // A rewrite in place would give two versions if a scan saw the empty file.
    tree.write("job", "@daily root /opt/dump --password=hunter2\n");
    tree.shell("cat job >>etc/crontab");
    let id = tree.wait_finding("autostart-unexplained", CRONTAB)["id"].take();

    tree.json(&["accept", id.as_str().expect("an ID"), "--reason", "nothing to see"]);
    until("the acceptance is announced", LIMIT, || senders(&web, "nothing to see").contains(&first));
    wait_copied(&cluster, leader, "nothing to see");

    cluster
        .cli(1, &["alarm", "target", "add", "night", "--webhook", &web.url(), "--min-severity", "critical"]);
    cluster.cli(leader, &["alarm", "mute", "add", "--for", "1h", "--reason", "hush"]);
    until("two hosts announce the mute to both targets", LIMIT, || senders(&web, "hush").len() == 4);

    tree.signal("TERM");
    tree.shell("sed -i /crontab/d ../state/journal.jsonl");
    let began = Instant::now();
    tree.watch();
    until("the rewrite is announced", LIMIT, || senders(&web, "journal was rewritten").contains(&first));
    record_measurement("a rewritten journal is notified after", began.elapsed(), Duration::from_secs(10));

    wait_copied(&cluster, leader, "does not continue the entries above");
    let copy = cluster.cli(second, &["guard", "changes", CRONTAB, "--host", &leader.to_string()]);
    assert!(
        copy.contains("version 2 changed; by ")
            && copy.contains("cron runs /opt/dump")
            && !copy.contains("hunter2"),
        "{copy}"
    );
    assert!(
        cluster
            .refused(leader, &["guard", "changes", "--host", &leader.to_string()])
            .contains("names its witnesses")
    );

    let alarm = wait_for("it is an alarm", LIMIT, || silent_alarm(&cluster));
    assert!(cluster.cli(leader, &["host", "show"]).contains("journal was rewritten"));
    cluster.cli(leader, &["alarm", "ack", &alarm["id"].to_string()]);
    until("the acknowledgement is announced", LIMIT, || !senders(&web, "has acknowledged").is_empty());
    until("the witnesses end their finding", LIMIT, || {
        !cluster.cli(leader, &["host", "show"]).contains("rewritten")
    });

    cluster.cli(leader, &["alarm", "target", "rm", "pager"]);
    until("the removed target is told", LIMIT, || senders(&web, "pager was removed").len() == 2);
}

#[test]
fn the_second_witness_remembers_across_its_restart_and_notifies_while_the_first_is_down() {
    let (mut cluster, web) = start();
    let mut tree = guard_of(&cluster, 1);
    wait_copied(&cluster, 1, "the guard started");
    [2, 3].into_iter().for_each(|host| cluster.kill(host));
    tree.shell("rm ../state/journal.jsonl");
    tree.signal("KILL");
    tree.watch();
    cluster.spawn(3);
    until("the loss is announced", LIMIT, || senders(&web, "journal was rewritten") == [3]);
}

#[test]
fn a_new_history_beside_the_old_journal_is_announced() {
    let (cluster, web) = start();
    let mut tree = guard_of(&cluster, 1);
    wait_copied(&cluster, 1, "the guard started");
    tree.signal("TERM");
    tree.shell("rm -r ../state/files ../state/host.json*");
    tree.baseline();
    tree.watch();
    until("the loss is announced", LIMIT, || !senders(&web, "history of files was deleted").is_empty());

    let mut read = tree.command(&["changes", "--host", "1"]);
    let read = read.env("HOLDFAST_DIR", cluster.dir(2)).output().expect("holdfast runs");
    assert!(read.status.success() && String::from_utf8_lossy(&read.stderr).contains("this copy ends at 20"));
    // A guard that cannot open its journal must not serve the journal's former content.
    tree.shell("ln -s . ../state/folder; mv -T ../state/folder ../state/journal.jsonl");
    until("the guard serves nothing", LIMIT, || tree.ask(r#"{"journal":{"from":0}}"#).is_empty());
}

/// The journal lies on a real ext4, on a device that loses its cache.
#[test]
fn a_power_cut_is_no_rewrite() {
    isolated(|| {
        let (mut cluster, web) = start();
        let mut tree = GuardedTree::of_host(&cluster, 1);

        let [device, backing, disk] = ["device", "backing", "disk"].map(|name| tree.folder().join(name));
        [&device, &backing, &disk].iter().for_each(|folder| std::fs::create_dir(folder).expect("a folder"));
        let power = PowerCut::mount(&device, &backing).expect("FUSE mounts");

        let image = format!("{}/image", device.display());
        let at = disk.to_string_lossy();
        succeed("truncate", &["-s", "16M", &image]);
        succeed("mkfs.ext4", &["-q", "-E", "nodiscard", &image]);
        let mount = || succeed("mount", &["-o", "loop,noauto_da_alloc,commit=600", &image, &at]);
        mount();

        tree.state = disk.join("state");
        tree.watch();

        for seed in 0..2 {
            tree.write(&format!("/etc/cron.d/job{seed}"), FOREIGN_LINE);
            wait_copied(&cluster, 1, &format!("job{seed}"));
            std::fs::write(disk.join("unflushed"), format!("lost {seed}")).expect("the disk can be written");
            power.cut(seed).expect("the power can be cut");
            tree.signal("KILL");
            cluster.kill(1);

            succeed("umount", &[&at]);
            until("the loop device is gone", LIMIT, || !succeed("losetup", &["--list"]).contains(&image));
            power.power_on();
            mount();
            assert_ne!(std::fs::read_to_string(disk.join("unflushed")).ok(), Some(format!("lost {seed}")));

            cluster.start_host(1);
            tree.watch();
        }

        tree.write("/etc/cron.d/last", FOREIGN_LINE);
        wait_copied(&cluster, 1, "cron.d/last");
        let copy = cluster.cli(2, &["guard", "changes", "--host", "1"]);
        assert!(copy.matches("the host has crashed").count() == 2 && !copy.contains("rewritten"), "{copy}");
        assert!(senders(&web, "").is_empty(), "no host may send a notification");
        assert!(cluster.events("guard-witnessed").is_empty(), "no witness may report anything");

        tree.signal("KILL");
        succeed("umount", &[&at]);
    });
}

/// Three guards fall silent: the leader's is stopped, one hangs, and one dies together with its host. Only the first two
/// are suspicious. `first` is the witness that must report the leader's guard.
#[test]
fn a_stopped_guard_is_reported_also_on_the_leader_and_a_host_without_power_is_not() {
    let mut cluster = Cluster::start(5);
    let web = WebServer::start(cluster.address(1));
    cluster.cli(1, &["alarm", "target", "add", "pager", "--webhook", &web.url()]);

    let leader = cluster.leader();
    let first = if leader == 1 { 2 } else { leader - 1 };
    let others = Vec::from_iter((1..=5).filter(|host| ![leader, first].contains(host)));
    let hanging = others[0];
    let dead = others[1];

    let [mut leaders_guard, mut hanging_guard, mut dead_guard] =
        [leader, hanging, dead].map(|host| guard_of(&cluster, host));
    for host in [leader, hanging, dead] {
        until("the cluster knows the guard", LIMIT, || {
            cluster.json(1, &["host", "show", &host.to_string()])["guard"]["running"] == true
        });
    }

    dead_guard.signal("KILL");
    cluster.kill(dead);
    hanging_guard.signal("STOP");
    leaders_guard.signal("TERM");

    let began = Instant::now();
    let told = |host: usize| senders(&web, &format!("host-{host}: the guard has not answered"));
    until("the leader's guard is missed", Duration::from_secs(200), || !told(leader).is_empty());
    record_measurement("a stopped guard is notified after", began.elapsed(), Duration::from_secs(135));
    until("the hanging guard is missed", LIMIT, || !told(hanging).is_empty());
    wait_for("it is an alarm", LIMIT, || silent_alarm(&cluster));

    leaders_guard.watch();
    hanging_guard.signal("CONT");
    until("the alarms end", Duration::from_secs(200), || silent_alarm(&cluster).is_none());
    assert_eq!((told(leader), told(dead)), (vec![first], Vec::new()));
    assert!(
        cluster
            .cli(first, &["guard", "changes", "--host", &leader.to_string()])
            .contains("the guard was stopped by kill <")
    );
}
