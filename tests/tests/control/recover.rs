//! Tests recovery after a majority of the control plane is permanently lost. A surviving host continues from
//! its own log. Recovery keeps all acknowledged writes, or warns first if it cannot guarantee this. Other
//! hosts then follow the survivor, and redundancy is restored.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::nbd::Client;
use holdfast_tests::pattern::{BLOCK, assert_version, content};
use holdfast_tests::process::Signal;
use holdfast_tests::until;
use holdfast_tests::wait::{LIMIT, wait_for};
use holdfast_tests::writer::{WritePlan, Writer};
use serde_json::Value;
use std::time::Instant;

/// Kills a host and deletes all its data.
fn destroy(cluster: &mut Cluster, host: usize) {
    cluster.kill(host);
    std::fs::remove_dir_all(cluster.dir(host)).expect("the data folder can be removed");
}

fn position(cluster: &Cluster, host: usize) -> (u64, u64) {
    let report = cluster.json(host, &["recover"]);
    assert_eq!(report["ticket"], Value::Null, "it only says: {report}");
    let text = report["position"].as_str().expect("a position").to_owned();
    let (term, index) = text.split_once('.').expect("term and index");
    (term.parse().expect("a number"), index.parse().expect("a number"))
}

fn problems(cluster: &Cluster, host: usize) -> String {
    cluster.try_json(host, &["status"]).unwrap_or_default()["problems"].to_string()
}

/// The second of two hosts is destroyed, so the other has no majority. `holdfast recover` works only while the daemon is
/// stopped, and refuses wrong arguments. It needs no ticket here, because a ticket is for further survivors.
#[test]
fn the_survivor_of_two_hosts_recovers_and_gets_a_new_partner() {
    let mut cluster = Cluster::start(2);
    let writer = Writer::start(WritePlan::through_any(&cluster, &[1]));
    writer.wait_more(1000, LIMIT);

    destroy(&mut cluster, 2);
    until("it has no majority", LIMIT, || problems(&cluster, 1).contains("no majority"));
    let said = cluster.refused(1, &["recover", "--lost", "host-2"]);
    assert!(said.contains("daemon") && !said.contains("whole control plane"), "{said}");

    cluster.kill(1);
    let said = cluster.cli(1, &["recover"]);
    assert!(said.contains("Nothing was changed") && said.contains("--lost host-2"), "{said}");

    for (wrong, why) in [
        (&["recover", "--lost", "nobody"][..], "no host named \"nobody\""),
        (&["recover", "--lost", "1"], "this host"),
        (&["recover", "--lost", "2", "--survivor", "2=1.1"], "named twice"),
        (&["recover", "--survivor", "2=1.1"], "a majority"),
        (&["recover", "--survivor", "2=x"], "HOST=POSITION"),
        (&["recover", "--follow", "2-1.1"], "--follow"),
        (&["recover", "--dry-run", "--follow", "2-1.1-0000000100000001"], "cannot be used with"),
        (&["recover", "--lost", "2", "--follow", "2-1.1-0000000100000001"], "cannot be used with"),
    ] {
        let said = cluster.refused(1, wrong);
        assert!(said.contains(why) && said.matches("holdfast: ").count() == 1, "{wrong:?}: {said}");
    }

    let dry = cluster.json(1, &["recover", "--lost", "2", "--dry-run"]);
    assert_eq!((&dry["losses"], &dry["ticket"]), (&serde_json::json!([]), &Value::Null), "{dry}");

    let began = Instant::now();
    let done = cluster.json(1, &["recover", "--lost", "host-2"]);
    assert_eq!(done["lost"], serde_json::json!([2]));
    assert!(std::path::Path::new(done["backup_path"].as_str().expect("a path")).exists());
    cluster.start_host(1);
    writer.wait_more(1000, LIMIT);
    println!("from `recover` to 1,000 more answers to the writer: {:.1?}", began.elapsed());
    cluster.cli(1, &["volume", "create", "other", "--size", "64M", "--copies", "1"]);

    // A new host immediately receives the copies of the destroyed one.
    cluster.add_host("1G", None);
    until("both copies are in sync, none of them on the burnt host", LIMIT, || {
        let (hosts, in_sync) = cluster.copies();
        in_sync && hosts.len() == 2 && !hosts.contains(&2)
    });
    cluster.cli(1, &["host", "rm", "host-2"]);
    cluster.wait_healthy();

    writer.wait_more(500, LIMIT);
    let report = writer.stop();
    report.assert_intact(&cluster, &[1, 3]);
    cluster.assert_copies_equal();

    let events = cluster.events("control-recovery");
    assert!(
        events.iter().any(|event| event["message"].as_str().is_some_and(|w| w.contains("without host-2"))),
        "{events:?}"
    );

    // Restart both remaining hosts, to check that the result of `recover` is persistent.
    cluster.kill_all();
    cluster.spawn(1);
    cluster.spawn(3);
    cluster.wait_responsive(1);
    cluster.wait_healthy();
    report.assert_intact(&cluster, &[1, 3]);
}

/// Three of five hosts are declared lost. One survivor runs `recover`, which prints a ticket with which the other follows
/// it. A position is the term and the index at which a host's Raft log ends.
#[test]
fn two_of_five_hosts_recover_and_a_lost_one_reappears() {
    let mut options = Options::new(5);
    options.copies = Some(3);
    let mut cluster = Cluster::with(options);
    let (carriers, _) = cluster.copies();

    // Choose two hosts with a copy as the survivors (`left`). Any two of three copies together hold every
    // acknowledged write. The host with the third copy (`found`) is declared lost but returns later.
    let left = [carriers[0], carriers[1]];
    let found = carriers[2];
    let lost: Vec<String> = (1..=5).filter(|n| !left.contains(n)).map(|n| n.to_string()).collect();

    let writer = Writer::start(WritePlan::through_any(&cluster, &left));
    writer.wait_more(1000, LIMIT);

    cluster.kill_all();

    // The recovery must run on the survivor with the newest log.
    let positions = left.map(|n| position(&cluster, n));
    let (newer, older) = if positions[0] >= positions[1] { (0, 1) } else { (1, 0) };
    let host = left[newer];
    let follower = left[older];
    let (host_term, host_index) = positions[newer];
    let (follower_term, follower_index) = positions[older];
    let lost = lost.join(",");

    let said = cluster.refused(host, &["recover", "--lost", &lost]);
    assert!(said.contains(&format!("host-{follower} must be named too")), "{said}");

    // The recovery is also refused if the follower is said to have one log entry more than this host.
    let follower_ahead = format!("{follower}={host_term}.{}", host_index + 1);
    let said = cluster.refused(host, &["recover", "--lost", &lost, "--survivor", &follower_ahead]);
    assert!(said.contains(&format!("host-{follower} has a newer log")), "{said}");

    let survivor = format!("{follower}={follower_term}.{follower_index}");
    let done = cluster.json(host, &["recover", "--lost", &lost, "--survivor", &survivor]);
    let ticket = done["ticket"].as_str().expect("a ticket").to_owned();
    assert!(cluster.refused(host, &["recover", "--follow", &ticket]).contains("use it on the other hosts"));

    // A ticket is refused without its checksum, cut short, altered, or with the checksum of another cluster.
    let (body, _) = ticket.rsplit_once('-').expect("a ticket ends with its checksum");
    let ticket_of = |cluster: &str, body: &str| {
        format!("{body}-{:08x}", holdfast_checksum::crc32c(format!("{cluster} {body}").as_bytes()))
    };
    for wrong in [body, &ticket[..ticket.len() - 1], &ticket.replace('.', ".9"), &ticket_of("other", body)] {
        let said = cluster.refused(follower, &["recover", "--follow", wrong]);
        assert!(said.contains("no ticket of this cluster"), "{wrong}: {said}");
    }

    cluster.cli(follower, &["recover", "--follow", &ticket]);
    assert!(cluster.refused(follower, &["recover", "--follow", &ticket]).contains("already follows"));
    cluster.spawn(host);
    cluster.spawn(follower);
    left.iter().for_each(|n| cluster.wait_responsive(*n));
    writer.wait_more(1000, LIMIT);

    // A host that was declared lost starts with its old state. It learns of the recovery and does not disturb
    // the cluster.
    cluster.start_host(found);
    until("it says so itself", LIMIT, || problems(&cluster, found).contains("recover --follow"));
    cluster.wait_event("lost-host-running", &format!("host-{found} is running"), "");
    let order = ["volume", "resize", VOLUME, "--size", "2G"];
    assert!(cluster.refused(found, &order).contains("recover --follow"));
    writer.wait_more(500, LIMIT);
    cluster.kill(found);

    // A ticket with an older position is refused. The advice must not lead to a second control plane.
    let (_, generation) = body.rsplit_once('-').expect("a ticket has a generation");
    let older = ticket_of(done["cluster"].as_str().expect("an ID"), &format!("{host}-1.1-{generation}"));
    let said = cluster.refused(found, &["recover", "--follow", &older]);
    assert!(said.contains("add --discard") && said.contains("do not start another recovery"), "{said}");

    // Let the host that was declared lost rejoin. `--discard` drops any state that only this host has.
    cluster.cli(found, &["recover", "--follow", &ticket, "--discard"]);
    cluster.start_host(found);
    until("three copies are in sync again", LIMIT, || {
        let (hosts, in_sync) = cluster.copies();
        in_sync && hosts.len() == 3
    });

    for gone in lost.split(',').filter(|n| *n != found.to_string()) {
        cluster.cli(host, &["host", "rm", gone]);
    }
    cluster.wait_healthy();
    writer.wait_more(500, LIMIT);
    writer.stop().assert_intact(&cluster, &[host, follower, found]);
    cluster.assert_copies_equal();

    // Check that all three remaining hosts are voters: with one killed, the other two must still commit a
    // change.
    cluster.kill(host);
    cluster.cli(found, &["volume", "create", "other", "--size", "64M", "--copies", "1"]);
}

#[test]
fn recovery_warns_of_lost_writes_and_then_serves_the_remaining_data() {
    let mut cluster = Cluster::start(3);
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    for block in 0..64 {
        client.write(block * BLOCK as u64, &content(block, 7)).expect("a write");
    }
    drop(client);

    // Make sure that every copy has these writes, so that the test can expect them on the only survivor.
    // After a real crash, a single copy may lack the latest writes.
    cluster.assert_copies_equal();
    cluster.kill_all();

    let dry = cluster.json(1, &["recover", "--lost", "2,3", "--dry-run"]);
    let loss = serde_json::json!([{ "volume": VOLUME, "segments": 1, "in_doubt": 1, "lost": 0 }]);
    assert_eq!(dry["losses"], loss);
    let said = cluster.refused(1, &["recover", "--lost", "2,3"]);
    assert!(
        said.contains("volume demo (1 of 1 segments in doubt") && said.contains("--accept-loss"),
        "{said}"
    );
    assert_eq!(cluster.json(1, &["recover"])["ticket"], Value::Null, "nothing was changed");

    cluster.cli(1, &["recover", "--lost", "2,3", "--accept-loss"]);
    destroy(&mut cluster, 2);
    destroy(&mut cluster, 3);
    cluster.start_host(1);

    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    for block in 0..64 {
        let read = client.read(block * BLOCK as u64, BLOCK).expect("what is left is read");
        assert_version(block, &read, 7);
    }

    // A write needs two of three copies, so it waits until a host is added.
    let cookie = client.send(holdfast_tests::nbd::Command::Write, 0, BLOCK as u32, &content(0, 8));
    let cookie = cookie.expect("the socket takes the write");
    cluster.add_host("1G", None);
    client.reply(cookie, 0).expect("the write ends well");

    cluster.add_host("1G", None);
    until("three copies are in sync", LIMIT, || {
        let (hosts, in_sync) = cluster.copies();
        in_sync && hosts.len() == 3
    });
    cluster.cli(1, &["host", "rm", "2"]);
    cluster.cli(1, &["host", "rm", "3"]);
    cluster.wait_healthy();
    cluster.assert_copies_equal();
    assert_version(0, &client.read(0, BLOCK).expect("a read"), 8);
}

/// A volume is deleted and its space is freed. Then the cluster is recovered from an older control database, in which the
/// volume still exists. It must not silently serve zeros: only a salvage by the operator accepts the loss.
#[test]
fn copies_that_were_freed_after_the_recovered_map_fail_the_check_and_wait_for_a_salvage() {
    let mut cluster = Cluster::start(2);
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    let free = |cluster: &Cluster| cluster.metric(1, "holdfast_extents_for_new_data");
    let empty = wait_for("the disk is reported", LIMIT, || Some(free(&cluster)).filter(|free| *free > 0.0));

    (0..8).for_each(|mib| client.write(mib << 20, &[7; 1 << 20]).expect("a write"));
    drop(client);
    until("the data takes space", LIMIT, || free(&cluster) < empty - 4.0);

    // Save the control database while the daemon is paused, so that the copy is consistent.
    cluster.signal(1, Signal::Stop);
    let files = ["control.redb", "control.copy.redb"].map(|file| cluster.dir(1).join("control").join(file));
    let older = files.each_ref().map(|file| std::fs::read(file).expect("the database is readable"));
    cluster.signal(1, Signal::Cont);

    cluster.wait_healthy();
    cluster.cli(1, &["volume", "rm", VOLUME, "--yes", "--now", "--force"]);
    until("the copy is freed", LIMIT, || free(&cluster) >= empty);

    cluster.kill_all();
    files.iter().zip(older).for_each(|(file, bytes)| std::fs::write(file, bytes).expect("it is writable"));
    cluster.cli(1, &["recover", "--lost", "2", "--accept-loss"]);
    cluster.start_host(1);
    cluster.wait_event("replication", "older than the cluster map", "");

    let report = cluster.check();
    assert!(report["findings"].to_string().contains("may be outdated"), "{report}");
    until("the status names the way out", LIMIT, || problems(&cluster, 1).contains("volume salvage"));
    let plan = cluster.run(1, "volume salvage demo --dry-run");
    assert!(plan.contains("reads as zeros"), "{plan}");

    cluster.cli(1, &["volume", "salvage", VOLUME, "--yes"]);
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    assert!(client.read(0, BLOCK).expect("a read") == [0; BLOCK]);
}

/// The only copy of a volume moves from the host `from` to the host `to`, and is written there. Then `to` recovers alone
/// from an older control database, which places the copy on `from`. A salvage must find the moved copy with its later
/// writes.
#[test]
fn a_copy_that_moved_after_the_recovered_map_returns_with_a_salvage() {
    let mut cluster = Cluster::with(Options { volume: "8M".into(), ..Options::new(2) });
    cluster.cli(1, &["volume", "create", "single", "--size", "8M", "--copies", "1"]);
    cluster.fill("single", 0..100, 1);

    let copies =
        |cluster: &Cluster| cluster.query_any(&["volume", "show", "single"])["segments"][0]["copies"].clone();
    let from = copies(&cluster)[0]["host"].as_u64().expect("the copy has a host") as usize;
    let to = 3 - from;

    // Save the control database while the daemon is paused, so that the copy is consistent.
    cluster.signal(to, Signal::Stop);
    let files = ["control.redb", "control.copy.redb"].map(|file| cluster.dir(to).join("control").join(file));
    let older = files.each_ref().map(|file| std::fs::read(file).expect("the database is readable"));
    cluster.signal(to, Signal::Cont);
    cluster.wait_healthy();

    cluster.cli(from, &["disk", "evacuate", &cluster.disk(from).to_string_lossy()]);
    until("the copy has moved", LIMIT, || {
        let copies = copies(&cluster);
        copies[0]["host"] == to && copies[1].is_null()
    });
    cluster.fill("single", 50..100, 2);

    cluster.kill_all();
    files.iter().zip(older).for_each(|(file, bytes)| std::fs::write(file, bytes).expect("it is writable"));
    cluster.cli(to, &["recover", "--lost", &from.to_string(), "--accept-loss"]);
    cluster.start_host(to);

    until("the status names the copy", LIMIT, || problems(&cluster, to).contains("a recovery had forgotten"));
    cluster.cli(to, &["volume", "salvage", "single", "--yes"]);
    cluster.assert_content(to, "single", &[(0..50, 1), (50..100, 2)]);
}
