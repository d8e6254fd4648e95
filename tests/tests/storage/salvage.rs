//! Tests damage that no copy can repair. It must raise an alarm whose advice works, and loses only what it says.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::disk_image::DiskImage;
use holdfast_tests::nbd::{Client, refused_with};
use holdfast_tests::pattern::{BLOCK, assert_version, content};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{succeed, until, wait_for};
use serde_json::{Value, json};

/// NBD error code for "Input/output error".
const EIO: u32 = 5;
/// A block in the first extent, and a block in the fourth.
const DAMAGED: u64 = 7;
const INTACT: u64 = 1000;
const SEGMENT_BLOCKS: u64 = 1 << 18;

/// Writes both blocks, and damages every copy while all daemons are stopped.
fn cluster_with_damage(hosts: usize, damage: impl Fn(&DiskImage)) -> Cluster {
    let mut cluster = Cluster::with(Options::new(hosts));
    let mut client = connect(&cluster);
    // The second write's round of writeback records that the first extent's page is durable.
    for (block, extent) in [(DAMAGED, 0), (INTACT, 3)] {
        client.write(block * BLOCK as u64, &content(block, 1)).expect("a write");
        until("every copy has written the block back", LIMIT, || {
            (1..=hosts).all(|n| !DiskImage::open(cluster.disk(n)).newest_page(extent).is_empty())
        });
    }
    // A third round records that the second write need not be replayed.
    client.write(2 * INTACT * BLOCK as u64, &content(2 * INTACT, 1)).expect("a write");
    until("every copy has finished another round", LIMIT, || {
        (1..=hosts).all(|n| !DiskImage::open(cluster.disk(n)).newest_page(7).is_empty())
    });
    drop(client);
    cluster.kill_all();
    for n in 1..=hosts {
        damage(&DiskImage::open(cluster.disk(n)));
        cluster.spawn(n);
    }
    (1..=hosts).for_each(|n| cluster.wait_responsive(n));
    cluster
}

fn connect(cluster: &Cluster) -> Client {
    Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens")
}

/// Waits for an alarm with this code, and returns its advice.
fn advice_of_alarm(cluster: &Cluster, code: &str) -> String {
    wait_for(&format!("the alarm {code} is raised"), LIMIT, || {
        let alarms = cluster.try_json(1, &["alarm", "ls"])?;
        let alarm: &Value = alarms.as_array()?.iter().find(|alarm| alarm["code"] == code)?;
        alarm["advice"].as_str().map(str::to_owned)
    })
}

#[test]
fn a_segment_whose_copies_all_lost_a_page_waits_until_it_is_salvaged() {
    let cluster = cluster_with_damage(3, |disk| disk.flip_bit_in_page(0));
    let advice = advice_of_alarm(&cluster, "copies-damaged");
    assert!(advice.contains(&format!("`holdfast volume salvage {VOLUME}`")), "{advice}");
    until("the cluster is stalled", LIMIT, || cluster.query_any(&["status"])["health"] == "stalled");
    cluster.wait_diagnosed(1, &["volume demo", "damaged metadata and no usable copy"]);
    cluster.cli(1, &["volume", "salvage", VOLUME, "--yes"]);
    cluster.wait_healthy();
    let mut client = connect(&cluster);
    assert_version(INTACT, &client.read(INTACT * BLOCK as u64, BLOCK).expect("a read"), 1);
    // The block survives if its record is still in the journal.
    let damaged = client.read(DAMAGED * BLOCK as u64, BLOCK).expect("a read");
    assert!(damaged == [0; BLOCK] || damaged == content(DAMAGED, 1));
    cluster.assert_copies_equal();
}

#[test]
fn a_block_that_no_copy_can_read_is_an_alarm_until_it_is_overwritten() {
    let cluster = cluster_with_damage(1, |disk| disk.flip_bit_of(&content(DAMAGED, 1)));
    let mut client = connect(&cluster);
    for _ in 0..20 {
        let error = client.read(DAMAGED * BLOCK as u64, BLOCK).expect_err("the block is damaged");
        assert_eq!(refused_with(&error), Some(EIO));
    }
    let advice = advice_of_alarm(&cluster, "blocks-unreadable");
    cluster.wait_diagnosed(1, &["volume demo has blocks that no copy can read"]);
    assert!(advice.contains(&format!("`holdfast volume check {VOLUME}`")), "{advice}");
    let logged = cluster.replication_events("is readable");
    assert!(logged.len() < 5, "repeats are only counted: {logged:?}");
    client.write(DAMAGED * BLOCK as u64, &content(DAMAGED, 2)).expect("a write");
    until("a check ends the problem", LIMIT, || {
        cluster.try_cli(1, &["volume", "check", VOLUME]).is_ok() && cluster.is_healthy()
    });
}

/// Host 2 is away while host 1 tries to flatten a clone. Then host 1 is lost, and the stale copies of host 2 are salvaged.
/// These still need the clone's origin, so the flattening must have kept it.
#[test]
fn a_clone_that_was_flattened_while_a_host_was_away_keeps_its_data_in_a_salvage() {
    let mut cluster = Cluster::with(Options { volume: "2G".into(), copies: Some(2), ..Options::new(2) });
    cluster.add_tie_breaker();
    let written = [(0..64, 1), (SEGMENT_BLOCKS..SEGMENT_BLOCKS + 4, 1)];
    written.iter().for_each(|(blocks, version)| cluster.fill(VOLUME, blocks.clone(), *version));
    cluster.run(1, "volume clone demo child");
    cluster.wait_healthy();

    cluster.stop_host(2);
    until("all volumes continue on one copy", LIMIT, || {
        [VOLUME, "child"]
            .iter()
            .all(|name| cluster.json(1, &["volume", "show", name])["health"] == "degraded")
    });
    cluster.run(1, "volume snapshot create demo meanwhile");
    let flattened = cluster.try_cli(1, &["volume", "flatten", "child"]);

    cluster.kill(1);
    cluster.start_host(2);
    cluster.wait_down(2, 1);
    cluster.run(2, "host lost host-1 --accept-loss --yes");
    let plan = wait_for("host 2 has reported its copies", LIMIT, || {
        let plan = cluster.try_json(2, &["volume", "salvage", "--all", "--dry-run"])?;
        (plan["volumes"] == json!([VOLUME, "child"])
            && !cluster.run(2, "--json status").contains("data-lost"))
        .then_some(plan)
    });
    cluster.run(2, "volume salvage --all --yes");

    for export in ["child", VOLUME, "demo@meanwhile"] {
        cluster.assert_content(2, export, &written);
    }
    assert!(flattened.is_err_and(|error| error.contains("keeps its origin until its copy on host-2")));
    assert_eq!(plan["mixed"], json!([]), "nothing was written after the clean stop");
    assert!(plan["losses"].to_string().contains("snapshot demo@meanwhile may change"), "{plan}");
}

/// Host 2 is declared lost, and then host 1 dies with the only current copies. When host 2 returns, it must not empty its
/// disk as a lost host normally does. The operator takes the disk back and salvages the data.
#[test]
fn a_lost_disk_keeps_its_data_if_the_other_host_has_died_without_a_quorum() {
    let mut cluster = Cluster::with(Options { copies: Some(2), ..Options::new(2) });
    cluster.add_tie_breaker();
    cluster.wait_healthy();
    cluster.fill(VOLUME, 0..64, 1);
    cluster.run(1, "volume clone demo child");
    cluster.wait_healthy();
    cluster.fill("child", 64..68, 2);

    cluster.stop_host(2);
    until("all volumes continue on one copy", LIMIT, || {
        [VOLUME, "child"]
            .iter()
            .all(|name| cluster.json(1, &["volume", "show", name])["health"] == "degraded")
    });
    cluster.run(1, "host lost host-2 --accept-loss --yes");
    let refusal = cluster.refused(1, &["volume", "flatten", "child"]);
    assert!(refusal.contains("of host-2 could still be taken back"), "{refusal}");

    // The quorum returns only with host 2, so the map still shows host 1 as up.
    cluster.kill(1);
    cluster.start_host(2);
    cluster.wait_event("disk-refused", "is not used", "it is left unchanged");

    cluster.wait_down(2, 1);
    cluster.run(2, "host lost host-1 --accept-loss --yes");
    cluster.cli(2, &["disk", "add", cluster.disk(2).to_str().expect("the path is text")]);
    until("host 2 has reported its copies", LIMIT, || {
        let plan = cluster.try_json(2, &["volume", "salvage", "--all", "--dry-run"]);
        plan.is_some_and(|plan| plan["volumes"] == json!([VOLUME, "child"]))
            && !cluster.run(2, "--json status").contains("data-lost")
    });
    cluster.run(2, "volume salvage --all --yes");

    cluster.assert_content(2, VOLUME, &[(0..64, 1)]);
    cluster.assert_content(2, "child", &[(0..64, 1), (64..68, 2)]);
}

fn assert_unreadable(cluster: &Cluster, export: &str, block: u64) {
    let result = cluster.open(1, export).read(block * BLOCK as u64, BLOCK);
    assert_eq!(result.err().as_ref().and_then(refused_with), Some(EIO), "block {block} of {export}");
}

/// A volume with one copy has three segments, and the host of the last one is lost. `kept` and `lost` are the first blocks
/// of the first and the last segment. After the salvage, the lost blocks must fail to read until they are written or
/// discarded. `lost_from` builds the report of a loss from a block to the volume's end.
#[test]
fn a_segment_without_a_copy_costs_only_its_own_blocks() {
    // The new host gets the last segment. That is short, because backups and rollbacks visit all its blocks.
    let mut cluster = Cluster::with(Options { volume: "2G".into(), copies: Some(1), ..Options::new(2) });
    cluster.add_host("1G", None);
    until("the new disk serves", LIMIT, || cluster.json(1, &["disk", "ls"])[2]["state"] == "ok");
    cluster.run(1, "volume resize demo --size 2056M");
    cluster.wait_healthy();
    assert_eq!(cluster.owner(2), 3);

    let kept = 0;
    let lost = 2 * SEGMENT_BLOCKS;
    let lost_from = |block: u64| {
        let length = (2056 << 20) - block * BLOCK as u64;
        json!([{ "volume": VOLUME, "offset": block * BLOCK as u64, "length": length }])
    };

    [lost, kept].into_iter().for_each(|first| cluster.fill(VOLUME, first..first + 8, 1));
    cluster.run(1, &format!("backup target add {}/repo", cluster.folder().display()));
    let whole = cluster.json(1, &["backup", "create", VOLUME])["backup"]["id"].take();
    cluster.run(1, "volume snapshot create demo before");

    cluster.kill(3);
    cluster.wait_down(1, 3);
    cluster.run(1, "host lost host-3 --accept-loss --yes");
    assert!(advice_of_alarm(&cluster, "data-lost").contains("holdfast volume salvage demo"));
    assert_eq!(cluster.json(1, &["volume", "salvage", VOLUME, "--yes"])["lost"], lost_from(lost));
    assert!(advice_of_alarm(&cluster, "blocks-unreadable").contains("holdfast volume losses demo"));

    // Only whole blocks become readable, and none counts as a hole.
    let mut client = cluster.open(1, VOLUME);
    let partial =
        client.write((lost + 3) * BLOCK as u64, &[1; 512]).expect_err("the rest of the block is lost");
    assert_eq!(refused_with(&partial), Some(EIO));
    cluster.fill(VOLUME, lost..lost + 2, 2);
    client.trim((lost + 2) * BLOCK as u64, BLOCK as u32).expect("a discard");

    let start = ((lost + 3) * BLOCK as u64).to_string();
    let map = succeed(
        "qemu-img",
        &["map", "--output=json", "--start-offset", &start, "--max-length", "4096", &cluster.nbd(1)],
    );
    assert!(map.contains(r#""zero": false"#), "{map}");

    // The loss survives a rebuild and a restart, and clones inherit it.
    cluster.run(1, "volume snapshot create demo after");
    cluster.run(1, "volume set demo --copies 2");
    until("the copies are built", LIMIT, || {
        cluster.json(1, &["volume", "show", VOLUME])["health"] == "healthy"
    });
    cluster.run(1, "volume clone demo@after child --copies 1");
    cluster.kill(1);
    cluster.start_host(1);

    let mended = [(kept..kept + 8, 1), (lost..lost + 2, 2), (lost + 2..lost + 3, 0)];
    for export in [VOLUME, "demo@after", "child"] {
        cluster.assert_content(1, export, &mended);
        assert_unreadable(&cluster, export, lost + 3);
    }
    assert_unreadable(&cluster, "demo@before", lost);

    assert_eq!(cluster.json(1, &["volume", "losses", VOLUME])["lost"], lost_from(lost + 3));
    assert!(cluster.run(1, "volume show demo").contains("some blocks are lost"));
    cluster.wait_alarm(1, "blocks-unreadable", "volume child has");
    for (volume, problem) in [(VOLUME, "lost on all copies"), ("child", "inherited from an origin")] {
        let said = cluster.refused(1, &["volume", "check", volume]);
        assert!(said.contains(problem) && said.contains(&((lost + 3) * BLOCK as u64).to_string()), "{said}");
    }
    cluster.wait_alarm(1, "blocks-unreadable", "volume demo has");
    assert!(cluster.refused(1, &["volume", "flatten", "child"]).contains("inherits lost blocks"));
    assert!(cluster.allocated(1) < 32);
    cluster.run(1, "volume snapshot create child own");
    let back = cluster
        .post(1, "/v1/volumes/child/snapshots/own/rollback", &json!({ "force": true }))
        .expect("a task");
    assert!(back["warnings"].to_string().contains("from volume child are lost"), "{back}");
    cluster.run(1, &format!("task wait {}", back["id"]));

    // A backup says what it lacks, and so does its restore.
    let report = cluster.json(1, &["backup", "create", VOLUME]);
    assert_eq!(report["missing"], lost_from(lost + 3));
    let lacking = report["backup"]["id"].as_str().expect("an ID");
    cluster.run(1, &format!("backup verify {lacking}"));
    let refusal = cluster.refused(1, &["backup", "restore", lacking, "--as", "copy", "--copies", "1"]);
    assert!(refusal.contains("were lost before"), "{refusal}");
    let restored = cluster.run(1, &format!("backup restore {lacking} --as rest --copies 1 --accept-loss"));
    assert!(restored.contains(&format!("at offset {start}")), "{restored}");
    cluster.assert_content(1, "rest", &mended);

    // A rollback loses the blocks again, or brings them back.
    cluster.run(1, "volume rollback demo before --force --yes");
    assert_eq!(cluster.json(1, &["volume", "losses", "demo@before"])["lost"], lost_from(lost));
    (lost..lost + 4).for_each(|block| assert_unreadable(&cluster, VOLUME, block));
    cluster.run(1, "volume rollback demo after --force --yes");
    cluster.assert_content(1, VOLUME, &mended);

    cluster.run(1, &format!("backup restore {} --in-place --force --yes", whole.as_str().expect("an ID")));
    cluster.assert_content(1, VOLUME, &[(kept..kept + 8, 1), (lost..lost + 8, 1), (lost + 8..lost + 300, 0)]);
    until("nothing is lost", LIMIT, || cluster.json(1, &["volume", "losses", VOLUME])["lost"] == json!([]));
    assert!(!cluster.run(1, "volume show demo").contains("holdfast volume losses"));
    cluster.run(1, "volume check demo");

    // The clone still lacks the blocks, until it follows its own alarm's advice.
    cluster.wait_alarm(1, "blocks-unreadable", "volume child has");
    cluster.open(1, "child").trim(lost * BLOCK as u64, 8 << 20).expect("a discard");
    cluster.run(1, "volume check child");
    until("the alarm ends", LIMIT, || {
        !cluster.json(1, &["status"]).to_string().contains("blocks-unreadable")
    });
}
