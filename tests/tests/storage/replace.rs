//! Tests the permanent loss of hosts and disks. Redundancy is restored automatically during writes, and
//! obsolete copies are freed.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::process::Signal;
use holdfast_tests::small_fs::SmallFs;
use holdfast_tests::until;
use holdfast_tests::wait::{LIMIT, assert_in_time};
use holdfast_tests::writer::{WritePlan, Writer};
use serde_json::Value;
use std::fs::File;
use std::time::{Duration, Instant};

const REPLACE_AFTER: Duration = Duration::from_secs(3);

fn cluster(hosts: usize) -> Cluster {
    let mut options = Options::new(hosts);
    options.environment = vec![("HOLDFAST_REPLACE_AFTER".to_owned(), REPLACE_AFTER.as_secs().to_string())];
    Cluster::with(options)
}

fn disks(cluster: &Cluster, host: usize) -> Vec<Value> {
    let all = cluster.query_any(&["disk", "ls"]).as_array().cloned().unwrap_or_default();
    all.into_iter().filter(|d| d["host"] == host).collect()
}

#[test]
fn a_lost_host_is_replaced_under_writes_and_frees_its_copy_if_it_returns() {
    let mut cluster = cluster(4);
    let (carriers, _) = cluster.copies();
    let spare = (1..=4).find(|n| !carriers.contains(n)).expect("four hosts, three copies");
    let free = |c: &Cluster, n: usize| disks(c, n)[0]["free"].as_u64().unwrap_or(0);

    // Compute `empty`, the free space above which a disk counts as empty. Even an empty disk reports less
    // than its size, so wait for the spare host's report. Allow a 2% margin, because free space is reported
    // in steps of 1%.
    let size = disks(&cluster, spare)[0]["size"].as_u64().unwrap_or(0);
    until("control knows how much room the spare host has", LIMIT, || free(&cluster, spare) < size);
    let empty = free(&cluster, spare) - free(&cluster, spare) / 50;

    // Choose the owner's host as the one to lose. This is harder than losing a replica, because ownership
    // must move too.
    let lost = cluster.owner(0);
    let mut plan = WritePlan::through(&cluster, spare);
    plan.stride = 32;
    let writer = Writer::start(plan);
    writer.wait_more(500, LIMIT);
    until("the copy that will be lost holds something", LIMIT, || free(&cluster, lost) < empty);

    let killed = Instant::now();
    cluster.kill(lost);
    until("three copies are in sync again, none of them on the lost host", LIMIT, || {
        let (hosts, in_sync) = cluster.copies();
        in_sync && hosts.len() == 3 && !hosts.contains(&lost)
    });

    let took = killed.elapsed();
    println!("a lost host's copy was placed anew and in sync {took:.1?} after the SIGKILL");
    assert!(took >= REPLACE_AFTER, "the copy was replaced before the timeout");
    let (holders, _) = cluster.copies();
    assert!(holders.contains(&spare), "the spare host has no copy");

    let events = cluster.events("copy-replaced");
    let why = format!("host-{lost} has been unavailable for too long");
    assert!(events.iter().any(|e| e["reason"] == why.as_str()), "no event says why: {events:?}");
    writer.wait_more(500, LIMIT);
    cluster.assert_copies_equal();

    // Restart the lost host. Its copy has been replaced, so the host must free that copy and not use it
    // again.
    cluster.start_host(lost);
    cluster.wait_healthy();
    until("its old copy is freed", LIMIT, || free(&cluster, lost) >= empty);
    assert_eq!(disks(&cluster, lost)[0]["copies"], 0);

    writer.wait_more(500, LIMIT);
    let report = writer.stop();
    println!("longest stall of a write meanwhile: {:.3?}", report.longest_wait());
    report.assert_intact(&cluster, &[1, 2, 3, 4]);
    cluster.assert_copies_equal();
}

/// The host `lost` loses its disk, and gets a new one at the same path. Both disks are then listed: the old one as missing
/// and without copies, and the new one with the rebuilt copy.
#[test]
fn a_disk_that_died_is_replaced_by_the_one_added_at_its_path_under_writes() {
    let mut cluster = cluster(3);
    let owner = cluster.owner(0);
    let path = |c: &Cluster, n| c.disk(n).display().to_string();
    let lost = owner % 3 + 1;
    let writer = Writer::start(WritePlan::through(&cluster, owner));
    writer.wait_more(500, LIMIT);

    cluster.kill(lost);
    std::fs::remove_file(cluster.disk(lost)).expect("the disk can be taken away");
    cluster.start_host(lost);
    let missing = |c: &Cluster| disks(c, lost)[0]["state"] == "missing";
    until("the disk is found to be missing", LIMIT, || missing(&cluster));

    let says = |c: &Cluster, words: &str| {
        let problems = c.query_any(&["status"])["problems"].to_string();
        problems.contains(words)
    };
    until("status says what to add", LIMIT, || says(&cluster, "1 lost copy has no disk to be rebuilt on"));
    let rebuild = &cluster.query_any(&["status"])["rebuild"];
    assert!(
        rebuild["copies"] == 1 && rebuild["waiting"] == true && rebuild["remaining_seconds"].is_null(),
        "{rebuild}"
    );

    let old = disks(&cluster, lost)[0]["id"].clone();
    cluster.cli(lost, &["disk", "add", &format!("{}:1G", path(&cluster, lost))]);
    let added = Instant::now();

    // `state` returns the state and the number of copies of one of the two disks.
    const OLD_DISK: bool = true;
    const NEW_DISK: bool = false;
    let state = |c: &Cluster, is_old: bool| {
        let all = disks(c, lost);
        let disk = all.into_iter().find(|d| (d["id"] == old) == is_old).expect("both are listed");
        (disk["state"].as_str().map(str::to_owned), disk["copies"].as_u64())
    };

    until("every copy is in sync again", LIMIT, || {
        let (_, in_sync) = cluster.copies();
        in_sync && matches!(state(&cluster, NEW_DISK), (_, Some(1)))
    });
    println!("a dead disk's copy was in sync on the new disk {:.1?} after `disk add`", added.elapsed());
    assert_eq!(
        state(&cluster, OLD_DISK),
        (Some("missing".to_owned()), Some(0)),
        "the lost disk is shown as lost"
    );
    let (new_state, _) = state(&cluster, NEW_DISK);
    assert_eq!(new_state.as_deref(), Some("ok"));
    writer.wait_more(500, LIMIT);
    cluster.assert_copies_equal();

    // The new disk has the same path as the dead one. After a restart, the host must not confuse the two.
    cluster.kill(lost);
    cluster.start_host(lost);
    cluster.wait_healthy();
    let (old_state, _) = state(&cluster, OLD_DISK);
    assert_eq!(old_state.as_deref(), Some("missing"));
    assert_eq!(cluster.events("disk-regressed"), Vec::<Value>::new(), "no disk was taken for another");

    writer.wait_more(500, LIMIT);
    writer.stop().assert_intact(&cluster, &[1, 2, 3]);
    cluster.assert_copies_equal();
}

#[test]
fn a_host_that_was_removed_has_no_vote_and_changes_nothing_when_it_is_back() {
    let mut cluster = cluster(4);
    let lost = cluster.owner(0);
    let others: Vec<usize> = (1..=4).filter(|n| *n != lost).collect();
    let name = lost.to_string();
    let writer = Writer::start(WritePlan::through(&cluster, others[0]));
    writer.wait_more(500, LIMIT);

    let said = cluster.refused(others[0], &["host", "rm", &name]);
    assert!(said.contains("is still running") && said.contains("holdfast host stop"), "{said}");

    cluster.kill(lost);
    until("the host is down", LIMIT, || host(&cluster, lost).is_some_and(|n| n["state"] == "down"));
    let said = cluster.refused(others[1], &["host", "rm", &name]);
    assert!(said.contains("still holds 1 copies of segments"), "{said}");
    until("its copy has another place", LIMIT, || {
        let (hosts, in_sync) = cluster.copies();
        in_sync && !hosts.contains(&lost)
    });

    // `host rm` now succeeds, because the host is down and holds no copies. Any host accepts the command.
    cluster.cli(others[2], &["host", "rm", &name]);
    assert!(host(&cluster, lost).is_none() && disks(&cluster, lost).is_empty());
    until("the others are healthy", LIMIT, || cluster.query_any(&["status"])["health"] == "healthy");
    assert_eq!(cluster.events("host-removed").len(), 1);

    // Check that the removed host has lost its vote: kill another host and commit a change. If there were
    // still four voters, the two running hosts would have no majority.
    cluster.kill(others[2]);
    cluster.cli(others[0], &["volume", "create", "other", "--size", "64M", "--copies", "1"]);
    writer.wait_more(500, LIMIT);

    // The removed host restarts. It learns of its removal and keeps running without disturbing the cluster.
    cluster.start_host(lost);
    until("the removed host says so itself", LIMIT, || {
        let status = cluster.json(lost, &["status"]);
        status["problems"][0]["summary"]
            .as_str()
            .is_some_and(|p| p.contains("this host was removed from the cluster"))
    });
    let order = ["volume", "resize", VOLUME, "--size", "2G"];
    assert!(cluster.refused(lost, &order).contains("this host was removed from the cluster"));
    cluster.wait_event("connection-refused", "not a member", "was removed, stop its daemon");

    cluster.start_host(others[2]);
    let said_by = |n: usize| cluster.try_json(n, &["status"]).unwrap_or_default();
    until("the others are healthy", LIMIT, || others.iter().all(|n| said_by(*n)["health"] == "healthy"));
    assert_eq!(said_by(others[0])["hosts"].as_array().map(Vec::len), Some(3));
    assert!(cluster.is_running(lost), "nothing ended the removed host's daemon");

    // The removed host must learn of its removal even if it restarts without its Raft state.
    cluster.kill(lost);
    std::fs::remove_dir_all(cluster.dir(lost).join("control")).expect("it can be removed");
    cluster.start_host(lost);
    until("it is told again", LIMIT, || {
        let status = cluster.try_json(lost, &["status"]).unwrap_or_default();
        status["problems"][0]["summary"]
            .as_str()
            .is_some_and(|p| p.contains("this host was removed from the cluster"))
    });

    // Stop the removed host and verify the written data. Then check that a host can still join as a new member.
    cluster.kill(lost);
    writer.wait_more(500, LIMIT);
    let report = writer.stop();
    println!("longest stall of a write meanwhile: {:.3?}", report.longest_wait());
    report.assert_intact(&cluster, &others);

    let again = cluster.add_host("1G", None);
    until("the host that joined anew is up", LIMIT, || {
        host(&cluster, again).is_some_and(|n| n["state"] == "up")
    });
    cluster.assert_copies_equal();
}

fn host(cluster: &Cluster, number: usize) -> Option<Value> {
    let all = cluster.query_any(&["host", "ls"]).as_array().cloned().unwrap_or_default();
    all.into_iter().find(|n| n["id"] == number)
}

#[test]
fn a_lost_disk_that_was_removed_is_not_opened_when_it_is_found_again() {
    let mut cluster = cluster(4);
    let (carriers, _) = cluster.copies();
    let lost = *carriers.iter().find(|n| **n != cluster.owner(0)).expect("three carriers, one owner");
    let file = cluster.disk(lost).to_owned();
    let away = cluster.folder().join("pulled-out");
    let id = disks(&cluster, lost)[0]["id"].as_str().unwrap_or_default().to_owned();

    let said = cluster.refused(lost, &["disk", "rm", &id]);
    assert!(said.contains("is still in service"), "{said}");

    cluster.kill(lost);
    std::fs::rename(&file, &away).expect("the disk can be taken away");
    cluster.start_host(lost);
    until("its copy has another place", LIMIT, || {
        let (hosts, in_sync) = cluster.copies();
        in_sync && !hosts.contains(&lost)
    });

    assert_eq!(cluster.json(lost, &["disk", "show", &id[..8]])["state"], "missing");
    cluster.cli(cluster.owner(0), &["disk", "rm", &id[..8]]);
    assert!(disks(&cluster, lost).is_empty());
    assert!(cluster.refused(lost, &["disk", "rm", &id]).contains("does not exist"));

    cluster.kill(lost);
    std::fs::rename(&away, &file).expect("the disk can be put back");
    cluster.start_host(lost);
    until("it is said that the disk is not opened", LIMIT, || !cluster.events("disk-skipped").is_empty());
    cluster.wait_healthy();
    assert!(disks(&cluster, lost).is_empty());

    // The disk still holds data, so reusing it requires `--wipe-disk`.
    let path = file.display().to_string();
    assert!(cluster.refused(lost, &["disk", "add", &path]).contains("holds data already"));
    cluster.cli(lost, &["disk", "add", &path, "--wipe-disk", "--yes"]);
    until("it is a disk again", LIMIT, || disks(&cluster, lost).iter().any(|d| d["state"] == "ok"));
    assert_ne!(disks(&cluster, lost)[0]["id"], id.as_str());
    cluster.assert_copies_equal();
}

/// A daemon must retry opening a disk, without needing a restart, in two cases. First, the disk appears late,
/// as with multipath or LUKS. Second, `openings.json` cannot be updated at first, as when the data directory
/// is full.
#[test]
fn opening_a_disk_is_retried_until_it_succeeds_and_is_recorded() {
    let mut cluster = cluster(3);
    let late = cluster.owner(0) % 3 + 1;
    let writer = Writer::start(WritePlan::through(&cluster, cluster.owner(0)));
    writer.wait_more(500, LIMIT);

    let has_state = |c: &Cluster, state: &str| disks(c, late)[0]["state"] == state;
    let refused = |c: &Cluster| c.events("disk-refused").len();
    let file = cluster.disk(late).to_owned();
    let away = cluster.folder().join("late");

    cluster.kill(late);
    std::fs::rename(&file, &away).expect("the disk can be taken away");
    cluster.start_host(late);
    until("the disk is found to be missing", LIMIT, || has_state(&cluster, "missing"));
    writer.wait_more(500, LIMIT);

    std::fs::rename(&away, &file).expect("the disk can be put back");
    until("the disk is in use", LIMIT, || has_state(&cluster, "ok"));
    cluster.wait_healthy();
    assert_eq!(refused(&cluster), 1, "the refusal must be reported once, despite the retries");

    // Second case: make updates of `openings.json` fail. A bind mount over the file prevents the daemon from
    // replacing it.
    cluster.kill(late);
    let openings = cluster.dir(late).join("openings.json").display().to_string();
    holdfast_tests::succeed("mount", &["--bind", &openings, &openings]);
    cluster.start_host(late);
    until("the disk is not used", LIMIT, || refused(&cluster) == 2);
    until("its copies are waited for", LIMIT, || has_state(&cluster, "silent"));

    holdfast_tests::succeed("umount", &[&openings]);
    until("the disk is in use", LIMIT, || has_state(&cluster, "ok"));
    cluster.wait_healthy();

    writer.wait_more(500, LIMIT);
    writer.stop().assert_intact(&cluster, &[1, 2, 3]);
    assert_eq!(disks(&cluster, late)[0]["incarnation"], 1, "the disk must not have been emptied");
    cluster.assert_copies_equal();
}

/// The control plane uses every registered disk for capacity and placement, so a failed `disk add` must not
/// leave one registered.
#[test]
fn a_disk_whose_addition_fails_is_not_used() {
    let cluster = cluster(3);
    let host = cluster.owner(0);
    let ids = |c: &Cluster| disks(c, host).iter().map(|d| d["id"].to_string()).collect::<Vec<_>>();
    let before = ids(&cluster);

    // `disk add` must refuse a sparse file whose file system lacks space even for the journal.
    let small = SmallFs::mount(&cluster.folder().join("small"), 64);
    let sparse = small.path().join("disk");
    File::create(&sparse).and_then(|f| f.set_len(4 << 30)).expect("the file can be made");
    let sparse = sparse.display().to_string();
    let why = cluster.refused(host, &["disk", "add", &sparse]);
    println!("{why}");
    assert!(why.contains(&sparse) && why.contains("has only"), "{why}");

    // Replace `openings.json` with a directory. `disk add` then fails to record the disk locally, after the
    // control plane has registered it.
    let openings = cluster.dir(host).join("openings.json");
    let aside = openings.with_extension("aside");
    std::fs::rename(&openings, &aside)
        .and_then(|()| std::fs::create_dir(&openings))
        .expect("it can be moved");

    let path = cluster.folder().join("second").display().to_string();
    let why = cluster.refused(host, &["disk", "add", &format!("{path}:1G")]);
    println!("{why}");
    assert_eq!(ids(&cluster), before);
    let refused = cluster.events("disk-refused");
    assert!(matches!(&refused[..], [e] if e["reason"].to_string().contains("openings.json")), "{refused:?}");

    std::fs::remove_dir(&openings)
        .and_then(|()| std::fs::rename(&aside, &openings))
        .expect("it can be put back");
    cluster.cli(host, &["disk", "add", &path]);
    let serves = |d: &Value| d["path"] == path.as_str() && d["state"] == "ok";
    until("the disk serves", LIMIT, || disks(&cluster, host).iter().any(serves));
    assert_eq!(disks(&cluster, host).len(), before.len() + 1);
}

/// Simulates a daemon that died after registering a disk with the control plane, but before recording it
/// locally. The disk must be reported as missing, and `disk rm` must remove it.
#[test]
fn a_disk_that_only_the_map_lists_is_reported_as_missing() {
    let mut cluster = cluster(3);
    let host = cluster.owner(0) % 3 + 1;
    let list = cluster.dir(host).join("disks.json");
    let before = std::fs::read(&list).expect("the host has its list");
    let path = cluster.folder().join("second").display().to_string();
    cluster.cli(host, &["disk", "add", &format!("{path}:1G")]);

    let state = |c: &Cluster| {
        disks(c, host).into_iter().find(|d| d["path"] == path.as_str()).map(|d| d["state"].clone())
    };
    until("the disk serves", LIMIT, || state(&cluster) == Some("ok".into()));

    cluster.kill(host);
    std::fs::write(&list, before).expect("the list can be what it was");
    cluster.start_host(host);
    until("the disk is found to be missing", LIMIT, || state(&cluster) == Some("missing".into()));

    let problems = cluster.query_any(&["status"])["problems"].to_string();
    assert!(problems.contains(&format!("{path} of host-{host} is missing or cannot be used")), "{problems}");
    let refused = cluster.events("disk-refused");
    assert!(
        refused.iter().any(|e| e["reason"].as_str().is_some_and(|w| w.contains("disk add` was interrupted"))),
        "{refused:?}"
    );

    let id =
        disks(&cluster, host).into_iter().find(|d| d["path"] == path.as_str()).expect("it is listed")["id"]
            .clone();
    cluster.cli(host, &["disk", "rm", id.as_str().expect("an id")]);
    cluster.wait_healthy();
    assert_eq!(state(&cluster), None);
}

/// Three of five hosts, the `carriers`, hold the volume's copies. Two of them die at once, so writes stall although the
/// control plane has its majority. They resume only when the operator has declared both lost and salvaged the volume.
#[test]
fn the_last_of_three_hosts_continues_after_the_operator_declares_two_lost() {
    let mut cluster = Cluster::start(5);
    let (carriers, _) = cluster.copies();
    let others: Vec<usize> = (1..=5).filter(|n| !carriers.contains(n)).collect();
    let writer = Writer::start(WritePlan::through(&cluster, others[0]));
    writer.wait_more(1000, LIMIT);
    let report = writer.stop();

    // Make sure that every copy has all writes, so that the test can expect them on the only surviving copy.
    // After a real failure of two hosts, that copy may lack the latest writes.
    cluster.assert_copies_equal();

    let first = carriers[0].to_string();
    let second = carriers[1].to_string();
    let [first_pid, second_pid] =
        [cluster.pid(carriers[0]), cluster.pid(carriers[1])].map(|pid| pid.to_string());
    holdfast_tests::succeed("kill", &["-s", "KILL", &first_pid, &second_pid]);
    let asked = others[0];
    for n in [carriers[0], carriers[1]] {
        cluster.kill(n);
        until("the host is down", LIMIT, || host(&cluster, n).is_some_and(|n| n["state"] == "down"));
    }

    // Start a second writer, which must stall until the volume is salvaged. It uses blocks that the first
    // writer did not touch.
    let stalled_writer =
        Writer::start(WritePlan { first: 1 << 16, ..WritePlan::through(&cluster, others[1]) });

    cluster.cli(asked, &["host", "lost", "--yes", &first]);
    let said = cluster.refused(asked, &["host", "lost", "--yes", &second]);
    assert!(said.contains("may have no other copy") && said.contains("--accept-loss"), "{said}");
    assert!(said.contains("(volume demo)"), "{said}");
    let said = cluster.run(asked, &format!("host lost {second} --accept-loss --dry-run"));
    assert!(said.contains("may lose their latest writes: demo."), "{said}");
    let said = cluster.refused(asked, &["volume", "salvage", VOLUME, "--yes"]);
    assert!(said.contains("volume 'demo' has nothing to salvage"), "{said}");
    cluster.cli(asked, &["host", "lost", "--yes", &second, "--accept-loss"]);

    until("status says what to do", LIMIT, || {
        cluster.query_any(&["status"])["problems"].to_string().contains("holdfast volume salvage demo")
    });
    assert!(cluster.refused(asked, &["volume", "salvage", VOLUME]).contains("--yes"));
    assert_eq!(stalled_writer.done(), 0, "nothing went on by itself");

    cluster.cli(asked, &["volume", "salvage", VOLUME, "--yes"]);
    let salvaged = Instant::now();
    stalled_writer.wait_more(500, LIMIT);
    println!("from `volume salvage` to 500 answers to a writer: {:.1?}", salvaged.elapsed());
    until("three copies are in sync, none of them on a lost host", LIMIT, || {
        let (hosts, in_sync) = cluster.copies();
        in_sync && hosts.len() == 3 && !hosts.contains(&carriers[0]) && !hosts.contains(&carriers[1])
    });

    // A lost host returns. Its disk starts empty, and it does not disturb the cluster.
    cluster.start_host(carriers[1]);
    until("its old copy is gone", LIMIT, || disks(&cluster, carriers[1])[0]["incarnation"] == 2);
    cluster.cli(asked, &["host", "rm", &first]);
    cluster.wait_healthy();

    let after = stalled_writer.stop();
    after.assert_intact(&cluster, &[others[0], others[1], carriers[2]]);
    report.assert_intact(&cluster, &[others[0], carriers[1], carriers[2]]);
    cluster.assert_copies_equal();
}

/// The disks of hosts 2 and 3 vanish together. A salvage is refused while they may still be found. After the operator has
/// declared both lost, the copy on host 1 must serve all earlier writes.
#[test]
fn two_of_three_disks_that_died_at_once_are_given_up_and_the_third_one_is_served() {
    let mut cluster = Cluster::with(Options { volume: "2G".into(), ..Options::new(3) });
    let writer = Writer::start(WritePlan::through(&cluster, 1));
    writer.wait_more(1000, LIMIT);
    let report = writer.stop();
    cluster.assert_copies_equal();

    cluster.kill_all();
    for n in [2, 3] {
        std::fs::remove_file(cluster.disk(n)).expect("the disk can be taken away");
    }
    (1..=3).for_each(|n| cluster.spawn(n));
    (1..=3).for_each(|n| cluster.wait_responsive(n));
    let missing = |c: &Cluster, n: usize| disks(c, n)[0]["state"] == "missing";
    until("both disks are found to be missing", LIMIT, || missing(&cluster, 2) && missing(&cluster, 3));

    let said = cluster.refused(1, &["volume", "salvage", VOLUME, "--yes"]);
    assert!(said.contains("volume 'demo' has nothing to salvage"), "they may be found: {said}");
    let id = |c: &Cluster, n: usize| disks(c, n)[0]["id"].as_str().expect("an id").to_owned();
    let said = cluster.refused(1, &["disk", "lost", "--yes", &id(&cluster, 1)]);
    assert!(said.contains("is still in service"), "{said}");

    cluster.cli(1, &["disk", "lost", "--yes", &id(&cluster, 2)]);
    let said = cluster.refused(1, &["disk", "lost", "--yes", &id(&cluster, 3)]);
    assert!(said.contains("may have no other copy") && said.contains("--accept-loss"), "{said}");
    assert!(said.contains("(volume demo)"), "{said}");
    let said = cluster.run(1, &format!("disk lost {} --accept-loss --dry-run", id(&cluster, 3)));
    assert!(said.contains("may lose their latest writes: demo."), "{said}");
    cluster.cli(1, &["disk", "lost", "--yes", &id(&cluster, 3), "--accept-loss"]);
    assert_eq!(
        cluster.json(1, &["pool", "ls"])[0]["size"],
        disks(&cluster, 1)[0]["size"],
        "lost disks have no space"
    );

    let said = cluster.cli(1, &["volume", "salvage", VOLUME, "--yes"]);
    assert!(said.contains("Old and new blocks may be mixed"), "{said}");
    // The only surviving copy must serve reads. Writes need two of three copies, so they wait until a disk is
    // added.
    report.verify(cluster.address(3));

    let writer = Writer::start(WritePlan { first: 1 << 16, ..WritePlan::through(&cluster, 1) });
    for n in [2, 3] {
        cluster.cli(n, &["disk", "add", &format!("{}:1G", cluster.disk(n).display())]);
    }
    until("three copies are in sync", LIMIT, || cluster.copies().1);

    writer.wait_more(500, LIMIT);
    writer.stop().assert_intact(&cluster, &[1, 2, 3]);
    report.assert_intact(&cluster, &[1, 2, 3]);
    cluster.assert_copies_equal();
}

/// The operator wrongly declares a frozen host lost, and the host resumes with its disk still open. The disk
/// counts as failed until the daemon restarts, and then starts a new incarnation.
#[test]
fn a_running_host_that_was_declared_lost_is_not_used() {
    let mut cluster = Cluster::start(3);
    let owner = cluster.owner(0);
    let lost = owner % 3 + 1;
    let asked = (owner + 1) % 3 + 1;
    let writer = Writer::start(WritePlan::through(&cluster, asked));
    writer.wait_more(1000, LIMIT);
    let first = writer.stop();

    cluster.signal(lost, Signal::Stop);
    let number = lost.to_string();
    until("it is taken for lost", LIMIT, || {
        cluster.try_cli(asked, &["host", "lost", "--yes", &number]).is_ok()
    });

    // The lost host's copy must leave the in-sync set, which starts a new epoch. No writes are running, so
    // this cannot depend on the owner noticing the missing copy.
    let segment = |c: &Cluster| c.json(asked, &["volume", "show", VOLUME])["segments"][0].clone();
    let epoch = |c: &Cluster| segment(c)["granted_epoch"].as_u64().expect("an epoch");
    until("its copy leaves the set", LIMIT, || epoch(&cluster) > 1);

    cluster.signal(lost, Signal::Cont);
    until("it is up", LIMIT, || host(&cluster, lost).is_some_and(|n| n["state"] == "up"));
    let before = epoch(&cluster);
    // Use blocks that the first writer did not touch.
    let writer = Writer::start(WritePlan { first: 1 << 16, ..WritePlan::through(&cluster, asked) });
    writer.wait_more(1000, LIMIT);
    let epochs = epoch(&cluster) - before;
    assert_in_time(epochs <= 2, format!("{epochs} epochs: its copy enters the set and leaves it again"));
    assert_eq!(disks(&cluster, lost)[0]["state"], "failed");
    let report = writer.stop();

    cluster.kill(lost);
    cluster.start_host(lost);
    cluster.wait_healthy();
    assert_eq!(disks(&cluster, lost)[0]["incarnation"], 2);
    for report in [first, report] {
        report.assert_intact(&cluster, &[1, 2, 3]);
    }
    cluster.assert_copies_equal();
}

#[test]
fn a_disk_restored_from_an_older_image_is_detected_and_rebuilt() {
    let mut cluster = cluster(3);
    let owner = cluster.owner(0);
    let host = owner % 3 + 1;
    let is_in_sync = |cluster: &Cluster| matches!(cluster.copies(), (_, true));
    let writer = Writer::start(WritePlan::through(&cluster, owner));
    writer.wait_more(1000, LIMIT);

    cluster.kill(host);
    let image = cluster.folder().join("older.img");
    std::fs::copy(cluster.disk(host), &image).expect("the image can be kept");
    cluster.start_host(host);
    until("all copies are in sync", LIMIT, || is_in_sync(&cluster));
    writer.wait_more(1000, LIMIT);

    cluster.kill(host);
    std::fs::copy(&image, cluster.disk(host)).expect("the image can be put back");
    cluster.start_host(host);
    until("the older state is detected", LIMIT, || cluster.events("disk-regressed").len() == 1);
    until("the disk is rebuilt", LIMIT, || is_in_sync(&cluster) && disks(&cluster, host)[0]["state"] == "ok");
    assert_eq!(disks(&cluster, host)[0]["incarnation"], 2);

    writer.wait_more(500, LIMIT);
    writer.stop().assert_intact(&cluster, &[1, 2, 3]);
    cluster.assert_copies_equal();

    // The rebuilt disk opens normally after another restart.
    cluster.kill(host);
    cluster.start_host(host);
    cluster.wait_healthy();
    assert_eq!(cluster.events("disk-regressed").len(), 1);
}
