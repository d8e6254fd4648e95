//! Tests the flattening of a clone that is in use, and the list of held space.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::nbd::{Client, is_refusal};
use holdfast_tests::pattern::{self, BLOCK, content};
use holdfast_tests::snapshots::EXTENT_BLOCKS;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{fail_run, until};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

const EXTENTS: u64 = 24;
const BLOCKS: u64 = EXTENTS * EXTENT_BLOCKS;
const SEGMENT_BLOCKS: u64 = 1 << 18;

/// Writes and discards scattered blocks through one host until `stop` is set, and reads each block before.
/// Returns the version of each changed block.
fn guest(address: &str, stop: &AtomicBool) -> BTreeMap<u64, u64> {
    let mut client = Client::connect(address, "child", LIMIT).expect("the clone opens");
    let mut versions = BTreeMap::new();
    for step in (0..).take_while(|_| !stop.load(SeqCst)) {
        // The first extent has the clone's earlier changes.
        let block = EXTENT_BLOCKS + step * 1237 % (BLOCKS - EXTENT_BLOCKS);
        let offset = block * BLOCK as u64;
        let version = if step % 3 == 0 { 0 } else { step + 10 };
        let expected = pattern::run(block, 1, versions.insert(block, version).unwrap_or(1));
        let done = client.read(offset, BLOCK).and_then(|found| match version {
            _ if found != expected => fail_run(format!("block {block} has changed by itself")),
            0 => client.trim(offset, BLOCK as u32),
            _ => client.write(offset, &content(block, version)),
        });
        match done {
            Err(error) if is_refusal(&error) => fail_run(format!("block {block}: {error}")),
            other => other.expect("the guest's host stays up"),
        }
        // This pause only slows the guest down. At full speed, it would soon leave no inherited block to flatten.
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
    versions
}

fn held_by(cluster: &Cluster) -> Value {
    let items = cluster.json(1, &["bin", "held"])["items"].take();
    let base = items.as_array().into_iter().flatten().find(|held| held["deleted"] == true);
    base.map_or(Value::Null, |held| json!([held["bytes"], held["held_by"][0]["name"]]))
}

/// Sets a flag when it is dropped, so that a failed assertion also ends the guest.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

/// `child` is a clone of `demo`, and `grandchild` a clone of the snapshot `child@early`. The deleted `demo` keeps its
/// space until both are flattened. `held_by` returns the held bytes and their holder. `far` is a range in the second
/// segment.
#[test]
fn a_clone_is_flattened_under_writes_and_kills_and_its_origin_is_freed() {
    let mut cluster = Cluster::with(Options { volume: "2G".into(), ..Options::new(3) });
    cluster.wait_for_snapshots();
    let far = SEGMENT_BLOCKS..SEGMENT_BLOCKS + 4;
    cluster.fill(VOLUME, 0..BLOCKS, 1);
    cluster.fill(VOLUME, far.clone(), 1);

    cluster.run(1, "volume clone demo child");
    cluster.fill("child", 0..8, 2);
    cluster.open(1, "child").trim(8 * BLOCK as u64, 8 * BLOCK as u32).expect("a discard");
    cluster.run(1, "volume snapshot create child early");
    cluster.run(1, "volume clone child@early grandchild");

    cluster.run(1, "volume rm demo --yes --force");
    assert!(cluster.run(1, "bin rm demo --yes").contains("not freed: it is held by clone child"));
    // The origin has `EXTENTS` extents of 1 MiB in its first segment, and one for `far`.
    let base_bytes = (EXTENTS + 1) << 20;
    assert_eq!(held_by(&cluster), json!([base_bytes, "child"]));

    let address = cluster.address(1).to_owned();
    let stop = AtomicBool::new(false);
    let versions = std::thread::scope(|scope| {
        let guest = scope.spawn(|| guest(&address, &stop));
        let stop_guest_on_drop = SetOnDrop(&stop);

        // The host of the task dies, after the first blocks were copied.
        let begun = cluster.post(2, "/v1/volumes/child/flatten", &json!({})).expect("the task starts");
        let task = begun["id"].to_string();
        until("blocks are copied", LIMIT, || {
            let tasks = cluster.json(2, &["task", "ls"]);
            let task = tasks.as_array().into_iter().flatten().find(|task| task["id"] == begun["id"]);
            task.is_some_and(|task| task["state"] != "running" || !task["progress"].is_null())
        });

        cluster.kill(2);
        cluster.start_host(2);
        // A fast host may have finished before the kill.
        if cluster.try_cli(1, &["task", "wait", &task]).is_err() {
            cluster.run(3, "volume flatten child");
        }

        drop(stop_guest_on_drop);
        guest.join().expect("the guest saw nothing wrong")
    });
    assert!(cluster.refused(1, &["volume", "flatten", "child"]).contains("flattened already"));
    until("all copies are in sync", LIMIT, || cluster.query_any(&["status"])["health"] == "healthy");

    let early = [(0..8, 2), (8..16, 0), (16..BLOCKS, 1), (far.clone(), 1)];
    cluster.assert_content(2, "child@early", &early);
    assert_eq!(held_by(&cluster), json!([base_bytes, "child@early"]));

    assert!(cluster.run(1, "volume snapshot rm child early --yes").contains("held by clone grandchild"));
    cluster.run(1, "volume flatten grandchild");
    assert_eq!(cluster.json(1, &["bin", "held"])["items"], json!([]));
    // Each clone has as much data as the origin had. The child also has its discard bits.
    until("the origin's space is free", LIMIT, || {
        (1..=3).all(|host| cluster.allocated(host) == 2 * (EXTENTS + 1) + 1)
    });

    cluster.assert_content(3, "grandchild", &early);
    cluster.assert_content(3, "child", &[(0..8, 2), (8..16, 0), (16..EXTENT_BLOCKS, 1), (far, 1)]);

    // The guest has returned the last version of each block that it wrote. Check them in ranges of equal versions.
    let blocks: Vec<_> =
        (EXTENT_BLOCKS..BLOCKS).map(|block| (block, *versions.get(&block).unwrap_or(&1))).collect();
    let mut runs = Vec::new();
    for run in blocks.chunk_by(|(_, version), (_, next_version)| version == next_version) {
        let (first, version) = run[0];
        runs.push((first..first + run.len() as u64, version));
    }
    cluster.assert_content(1, "child", &runs);
    cluster.run(1, "volume check child");

    // At least two of these hosts have no copy of the first segment, and must ask another host.
    for host in 1..=3 {
        cluster.run(1, "volume clone grandchild single --copies 1");
        cluster.run(host, "volume flatten single");
        cluster.assert_content(host, "single", &early);
        cluster.run(1, "volume rm single --yes --force --now");
    }
}

#[test]
fn a_flattening_that_lacks_space_is_refused_before_it_copies() {
    let cluster = Cluster::with(Options { volume: "2G".into(), ..Options::new(1) });
    cluster.wait_for_snapshots();
    // Each block takes a whole extent, so the origin fills more than half of the disk.
    let extents = cluster.metric(1, "holdfast_extents_for_new_data") as u64 * 6 / 10;
    let mut client = cluster.open(1, VOLUME);
    for block in (0..extents).map(|extent| extent * EXTENT_BLOCKS) {
        client.write(block * BLOCK as u64, &content(block, 1)).expect("a write");
    }
    cluster.run(1, "volume clone demo child");
    until("the map knows the free space", LIMIT, || {
        cluster.json(1, &["disk", "ls"])[0]["free"].as_u64().is_some_and(|free| free < extents << 20)
    });
    let refusal = cluster.refused(1, &["volume", "flatten", "child"]);
    assert!(refusal.contains(&format!("needs up to {extents} MiB")), "{refusal}");
    assert_eq!(cluster.json(1, &["volume", "snapshot", "ls", "child"])["current"]["total"], 0);
}
