//! Tests hosts whose Raft state is damaged or lost. The other hosts readmit such a host, and its disks remain
//! in use.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::nbd::Client;
use holdfast_tests::pattern;
use holdfast_tests::preload::build_library;
use holdfast_tests::process::clusters_dir;
use holdfast_tests::wait::{LIMIT, assert_in_time};
use holdfast_tests::writer::{WritePlan, Writer};
use holdfast_tests::{fail_run, until};
use std::path::{Path, PathBuf};

const FILES: [&str; 2] = ["control.redb", "control.copy.redb"];

/// Returns the paths of both files of a host's control database.
fn files(cluster: &Cluster, host: usize) -> [PathBuf; 2] {
    FILES.map(|file| cluster.dir(host).join("control").join(file))
}

fn copy(from: &[PathBuf; 2], to: &[PathBuf; 2]) {
    from.iter().zip(to).for_each(|(from, to)| _ = std::fs::copy(from, to).expect("a copy"));
}

fn damage_both(cluster: &Cluster, host: usize, n: usize) {
    files(cluster, host).iter().for_each(|file| damage(file, n).expect("it can be damaged"));
}

fn damage(path: &Path, n: usize) -> std::io::Result<()> {
    match n {
        // Fill with zeros, as a crash can do to a file that was not flushed.
        0 => std::fs::metadata(path).and_then(|m| std::fs::write(path, vec![0; m.len() as usize])),
        1 => std::fs::write(path, ""),
        _ => std::fs::remove_file(path),
    }
}

/// In each turn, both files of a host's control database are damaged in another way. The other two hosts have a majority,
/// and must readmit it while a writer goes on.
#[test]
fn a_host_whose_control_database_is_damaged_or_gone_is_readmitted_with_its_copies() {
    let mut cluster = Cluster::start(3);
    let writer = Writer::start(WritePlan::through(&cluster, 1));
    writer.wait_more(500, LIMIT);

    for (turn, host) in [2, 3, 2].into_iter().enumerate() {
        cluster.kill(host);
        damage_both(&cluster, host, turn);
        cluster.spawn(host);
        until("it was let in again", LIMIT, || cluster.events("host-readmitted").len() > turn);
        cluster.wait_healthy();
        writer.wait_more(500, LIMIT);
    }

    cluster.wait_event("control-state-lost", "its disks and their copies are untouched", "saved as");
    cluster.wait_event("control-state-lost", "is inactive until", "missing or empty");
    let kept = cluster.dir(2).join("control").join("control.redb.damaged-1");
    assert!(kept.exists(), "what was damaged is evidence");
    // The hosts kept their disks; none was reinitialised.
    assert!(cluster.events("disk-regressed").is_empty());

    // Both readmitted hosts are voters: either forms a majority with host 1.
    for away in [2, 3] {
        cluster.kill(away);
        cluster.cli(1, &["volume", "create", &format!("v{away}"), "--size", "64M", "--copies", "1"]);
        cluster.start_host(away);
        cluster.wait_healthy();
    }

    let report = writer.stop();
    println!("longest stall of a write meanwhile: {:.3?}", report.longest_wait());
    report.assert_intact(&cluster, &[1, 2, 3]);
    cluster.assert_copies_equal();
}

/// When one of two hosts loses its Raft state, the other has no majority with which to readmit it.
/// `holdfast recover` must restore the cluster without losing writes.
#[test]
fn a_two_host_cluster_recovers_manually_when_one_host_lost_its_raft_state() {
    let mut cluster = Cluster::start(2);
    let writer = Writer::start(WritePlan::through_any(&cluster, &[1]));
    writer.wait_more(500, LIMIT);

    cluster.kill(2);
    damage_both(&cluster, 2, 0);
    // For a moment after its partner's last answer, the leader could still readmit it.
    until("the majority is lost", LIMIT, || cluster.json(1, &["status"])["control_quorum"] == false);
    cluster.start_host(2);
    until("it says what it lacks", LIMIT, || {
        let status = cluster.try_json(2, &["status"]).unwrap_or_default();
        status["problems"].to_string().contains("holdfast recover")
    });

    // `recover` prints a survivor's log position as term.index. Host 2 has an empty log, which is 0.0.
    cluster.kill(2);
    assert!(cluster.cli(2, &["recover"]).contains("survivor is 0.0"));
    cluster.kill(1);
    assert!(cluster.refused(1, &["recover", "--survivor", "2=1.1"]).contains("a majority"));
    let dry = cluster.json(1, &["recover", "--survivor", "2=0.0", "--dry-run"]);
    assert_eq!(dry["losses"], serde_json::json!([]), "{dry}");

    let said = cluster.cli(1, &["recover", "--survivor", "2=0.0"]);
    let ticket = said.split_once("--follow ").expect("what the other one is told").1.lines().next();
    let ticket = ticket.expect("a ticket").to_owned();
    cluster.cli(2, &["recover", "--follow", &ticket]);

    cluster.start_host(1);
    cluster.start_host(2);
    cluster.wait_healthy();
    writer.wait_more(500, LIMIT);
    writer.stop().assert_intact(&cluster, &[1, 2]);
    assert!(cluster.events("disk-regressed").is_empty());
    cluster.assert_copies_equal();
}

/// A follower restarts with an older version of its control database. It must catch up, and the leader must
/// report this in an event. Real causes are a power cut on a disk that ignores flushes, or a host restored to
/// an earlier state.
#[test]
fn an_older_copy_of_a_control_database_catches_up_and_is_named_by_the_leader() {
    let mut cluster = Cluster::start(3);
    let host = cluster.leader() % 3 + 1;
    let older = FILES.map(|file| cluster.folder().join(file));

    cluster.kill(host);
    copy(&files(&cluster, host), &older);
    cluster.start_host(host);
    cluster.wait_healthy();

    let create = |cluster: &Cluster, name: &str| {
        cluster.cli(cluster.leader(), &["volume", "create", name, "--size", "64M", "--copies", "1"]);
    };
    (0..5).for_each(|n| create(&cluster, &format!("between-{n}")));
    cluster.wait_healthy();

    let leader = cluster.leader();
    cluster.kill(host);
    copy(&older, &files(&cluster, host));
    cluster.start_host(host);
    cluster.wait_healthy();

    // The host must learn of seven volumes: the initial one, the five that it has lost, and this one.
    create(&cluster, "after");
    until("it knows what there is", LIMIT, || {
        let volumes = cluster.try_json(host, &["volume", "ls"]).unwrap_or_default();
        volumes.as_array().is_some_and(|all| all.len() == 7)
    });
    assert_in_time(cluster.leader() == leader, "there was no election");
    let what = format!("host-{host} has lost control plane changes");
    cluster.wait_event("control-reverted", &what, "its disk lost");

    // The restored host still counts towards the majority.
    let third = (1..=3).find(|n| *n != host && *n != cluster.leader()).expect("three hosts");
    cluster.kill(third);
    create(&cluster, "without-the-third");
}

/// Saves the leader's control database, creates volumes in the same Raft term, and calls `stop`. Then
/// restarts that host from the saved database, and checks that every host ends up with all volumes.
fn restore_leader(stop: impl Fn(&mut Cluster, usize)) {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let older = FILES.map(|file| cluster.folder().join(file));
    let read = |paths: &[PathBuf; 2]| paths.each_ref().map(|path| std::fs::read(path).expect("a database"));

    until("a copy during which nothing was written", LIMIT, || {
        copy(&files(&cluster, leader), &older);
        read(&files(&cluster, leader)) == read(&older)
    });

    // With the cluster's initial volume, there are then six.
    for n in 0..5 {
        cluster.cli(leader, &["volume", "create", &format!("v{n}"), "--size", "64M"]);
    }
    let volumes = |c: &Cluster, host| c.json(host, &["volume", "ls"]).as_array().cloned().unwrap_or_default();
    until("every host has the volumes", LIMIT, || (1..=3).all(|host| volumes(&cluster, host).len() == 6));

    stop(&mut cluster, leader);
    copy(&older, &files(&cluster, leader));
    cluster.start_host(leader);
    for host in 1..=3 {
        if !cluster.is_running(host) {
            cluster.start_host(host);
        }
    }

    for host in 1..=3 {
        until("the host has caught up", LIMIT, || {
            // Ignore the result: the command fails while there is no leader, and also once the volume exists.
            let _ = cluster.try_cli(host, &["volume", "create", "last", "--size", "64M"]);
            volumes(&cluster, host).iter().any(|volume| volume["name"] == "last")
        });
        let count = volumes(&cluster, host).len();
        if count != 7 {
            fail_run(format!("host {host} has {count} of 7 volumes after host {leader} was restored"));
        }
    }
    cluster.wait_healthy();
}

#[test]
fn a_leader_that_is_restored_from_an_older_copy_gets_the_same_map_as_the_others() {
    restore_leader(|cluster, leader| {
        cluster.kill(leader);
        until("another host leads", LIMIT, || cluster.leader() != leader);
    });
}

#[test]
fn a_restored_leader_that_starts_first_after_all_hosts_died_gets_the_same_map_as_the_others() {
    restore_leader(|cluster, _| cluster.kill_all());
}

/// If a single-host cluster loses its control database, no other host can readmit the host. The daemon must
/// exit with an error instead of waiting silently.
#[test]
fn a_single_host_exits_with_a_message_if_its_raft_state_is_damaged_or_missing() {
    let mut cluster = Cluster::start(1);
    let good = cluster.folder().join("good");
    cluster.kill(1);
    std::fs::copy(&files(&cluster, 1)[0], &good).expect("a copy");
    for (turn, why) in ["is damaged", "is missing or empty", "is missing or empty"].into_iter().enumerate() {
        damage_both(&cluster, 1, turn);
        let log = cluster.folder().join("host1.log");
        let before = std::fs::read_to_string(&log).expect("its log").len();
        cluster.spawn(1);
        cluster.wait_exit(1);
        let said = std::fs::read_to_string(&log).expect("its log")[before..].to_owned();
        assert!(said.contains("control plane database") && said.contains(why), "{said}");
    }
    std::fs::copy(&good, &files(&cluster, 1)[0]).expect("it is put back");
    cluster.start_host(1);
    cluster.wait_healthy();
}

/// The control database is stored in two files. If either is damaged or missing, the host must continue from
/// the other, without help from other hosts.
#[test]
fn a_host_whose_control_database_is_damaged_in_one_file_continues_with_the_other() {
    let mut cluster = Cluster::start(1);
    let connect = |c: &Cluster| Client::connect(c.address(1), VOLUME, LIMIT).expect("the export opens");
    for (turn, (damaged, what)) in [(0, 0), (1, 0), (0, 2), (1, 2)].into_iter().enumerate() {
        let content = pattern::content(turn as u64, 1);
        connect(&cluster).write(turn as u64 * content.len() as u64, &content).expect("a write");
        cluster.cli(1, &["volume", "create", &format!("v{turn}"), "--size", "64M"]);
        cluster.kill(1);
        damage(&files(&cluster, 1)[damaged], what).expect("it can be damaged");
        cluster.start_host(1);
        cluster.wait_healthy();
        let volumes = cluster.json(1, &["volume", "ls"]);
        assert_eq!(volumes.as_array().map(Vec::len), Some(turn + 2), "{volumes}");
        for turn in 0..=turn as u64 {
            let content = pattern::content(turn, 1);
            let read = connect(&cluster).read(turn * content.len() as u64, content.len()).expect("a read");
            assert_eq!(read, content);
        }
    }
    assert_eq!(cluster.events("control-state-repaired").len(), 2);
    cluster.wait_event("control-state-repaired", "from its second file", "control.copy.redb.damaged-1");
    assert!(cluster.events("disk-regressed").is_empty() && cluster.events("control-state-lost").is_empty());
}

/// A cluster of one host has no peer that could hide the loss of its database.
#[test]
fn a_bad_sector_in_one_database_file_stops_the_host_neither_at_its_start_nor_later() {
    let folder = tempfile::tempdir_in(clusters_dir()).expect("a temporary directory");
    let link = folder.path().join("bad");
    let named = ("HOLDFAST_BAD_FILE".to_owned(), link.to_string_lossy().into_owned());
    let environment = vec![build_library("bad_sector", folder.path()), named];
    let mut cluster = Cluster::with(Options { environment, ..Options::new(1) });

    for (turn, (file, restarts)) in [(0, true), (1, true), (0, false), (1, false)].into_iter().enumerate() {
        if restarts {
            cluster.kill(1);
        }
        std::fs::hard_link(&files(&cluster, 1)[file], &link).expect("both are on one file system");
        if restarts {
            cluster.start_host(1);
        }
        until("a change is stored", LIMIT, || {
            let created = cluster.try_cli(1, &["volume", "create", &format!("v{turn}"), "--size", "64M"]);
            created.err().is_none_or(|said| said.contains("there is a volume named"))
        });
        std::fs::remove_file(&link).expect("the link exists");
    }

    cluster.kill(1);
    cluster.start_host(1);
    cluster.wait_healthy();
    assert_eq!(cluster.json(1, &["volume", "ls"]).as_array().map(Vec::len), Some(5));
    cluster.wait_event("control-state-repaired", "from its second file", "Input/output error");
}
