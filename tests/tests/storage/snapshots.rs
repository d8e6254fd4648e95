//! Tests snapshots, clones, rollbacks and the bin with real daemons and initiators.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::nbd::{Client, NO_SPACE, is_refusal, refused_with};
use holdfast_tests::pattern::{self, BLOCK, content, version_of};
use holdfast_tests::record::record_measurement;
use holdfast_tests::snapshots::EXTENT_BLOCKS;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{fail_run, succeed, until};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const SEGMENT_BLOCKS: u64 = 1 << 18;
/// Number of blocks that the [`Chain`] writes in turn: one extent in each of two segments.
const CHAIN_BLOCKS: u64 = 2 * EXTENT_BLOCKS;

fn start(options: Options) -> Cluster {
    let cluster = Cluster::with(options);
    cluster.wait_for_snapshots();
    cluster
}

/// A writer that sends each write only after the previous one was acknowledged, and reads it back. The volume is
/// therefore always in the state after some number of writes, and so must every snapshot be.
struct Chain {
    acknowledged: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    /// Returns the longest write that needed no new connection.
    thread: JoinHandle<Duration>,
}

impl Chain {
    /// Returns the block of write `number`. Consecutive writes go to different segments.
    fn block(number: u64) -> u64 {
        number % 2 * SEGMENT_BLOCKS + number % CHAIN_BLOCKS / 2
    }

    /// Returns the version of each block after `count` writes. The index is the write's number modulo [`CHAIN_BLOCKS`].
    fn state(count: u64) -> Vec<u64> {
        let last = |rest: u64| count.checked_sub(rest).map_or(0, |ahead| count - ahead % CHAIN_BLOCKS);
        (0..CHAIN_BLOCKS).map(last).collect()
    }

    fn read(client: &mut Client) -> Vec<u64> {
        let extents = [0, SEGMENT_BLOCKS]
            .map(|first| client.read(first * BLOCK as u64, EXTENT_BLOCKS as usize * BLOCK));
        let extents = extents.map(|read| read.expect("a read"));
        let version = |number: u64| {
            let bytes = &extents[number as usize % 2][number as usize / 2 * BLOCK..][..BLOCK];
            version_of(Self::block(number), bytes).unwrap_or_else(|wrong| fail_run(wrong))
        };
        (0..CHAIN_BLOCKS).map(version).collect()
    }

    /// Starts a thread that sends numbered writes one at a time, and reads each one back. When its connection breaks, it
    /// repeats the write through the next host. The thread returns the duration of its longest write.
    fn start(cluster: &Cluster) -> Chain {
        let acknowledged = Arc::new(AtomicU64::new(0));
        let stop = Arc::new(AtomicBool::new(false));
        let addresses: Vec<String> = (1..=3).map(|host| cluster.address(host).to_owned()).collect();

        let count = acknowledged.clone();
        let should_stop = stop.clone();
        let thread = std::thread::spawn(move || {
            let mut longest = Duration::ZERO;
            for address in addresses.iter().cycle().take_while(|_| !should_stop.load(SeqCst)) {
                let Ok(mut client) = Client::connect(address, VOLUME, LIMIT) else { continue };
                while !should_stop.load(SeqCst) {
                    let number = count.load(SeqCst) + 1;
                    let began = Instant::now();
                    let block = Self::block(number);
                    let offset = block * BLOCK as u64;
                    let written = client.write(offset, &content(block, number));
                    longest = longest.max(began.elapsed());

                    match written.and_then(|()| client.read(offset, BLOCK)) {
                        Ok(found) => pattern::assert_version(block, &found, number),
                        Err(error) if is_refusal(&error) => fail_run(format!("write {number}: {error}")),
                        Err(_) => break,
                    }
                    count.store(number, SeqCst);
                    std::thread::sleep(Duration::from_millis(2));
                }
            }
            longest
        });

        Chain { acknowledged, stop, thread }
    }

    fn wait_more(&self, count: u64) {
        let goal = self.acknowledged.load(SeqCst) + count;
        until("the chain of writes goes on", LIMIT, || {
            self.acknowledged.load(SeqCst) >= goal || self.thread.is_finished()
        });
    }

    /// Takes a snapshot, checks that it shows an instant during the command, and returns its content.
    fn snapshot(&self, cluster: &Cluster, host: usize, name: &str) -> Vec<u64> {
        let earliest = self.acknowledged.load(SeqCst);
        cluster.run(host, &format!("volume snapshot create demo {name}"));
        let latest = self.acknowledged.load(SeqCst) + 1;
        let found = Self::read(&mut cluster.open(host, &format!("demo@{name}")));
        let count = found.iter().copied().max().unwrap_or(0);
        if found != Self::state(count) || !(earliest..=latest).contains(&count) {
            fail_run(format!(
                "snapshot {name} shows no instant from write {earliest} to {latest}: {found:?}"
            ));
        }
        found
    }

    fn stop(self) -> Duration {
        self.stop.store(true, SeqCst);
        self.thread.join().expect("the writer saw nothing wrong")
    }
}

/// A `Chain` keeps writing numbered versions to a few blocks, and a state lists the version of each such block. Each round
/// takes snapshots and clones, partly while the owner is dead. `expected` has the state that each of them must keep.
#[test]
fn snapshots_and_clones_stay_right_while_owners_die_and_all_space_comes_back() {
    let rounds: u64 =
        std::env::var("HOLDFAST_SNAPSHOT_ROUNDS").map_or(2, |text| text.parse().expect("a number"));
    let mut cluster = start(Options { volume: "2G".into(), ..Options::new(3) });
    let chain = Chain::start(&cluster);
    let mut expected = Vec::<(String, Vec<u64>)>::new();
    for round in 1..=rounds {
        chain.wait_more(200);
        let mut state = chain.snapshot(&cluster, 1, &format!("a{round}"));
        expected.push((format!("demo@a{round}"), state.clone()));

        // Write to a clone, clone that, and delete the parent. The version is far above any that the chain writes.
        cluster.run(2, &format!("volume clone demo@a{round} parent"));
        state[0] = 1 << 40 | round;
        cluster.fill("parent", 0..1, state[0]);
        cluster.run(3, &format!("volume clone parent child{round}"));
        cluster.run(1, "volume rm parent --now --yes --force");

        // Discard block 1 of the child. A state alternates between two segments, so that block has the index 2.
        state[2] = 0;
        cluster.open(2, &format!("child{round}")).trim(BLOCK as u64, BLOCK as u32).expect("a discard");
        expected.push((format!("child{round}"), state));

        let owner = cluster.owner(0);
        let other = owner % 3 + 1;
        cluster.kill(owner);
        chain.wait_more(100);
        cluster.wait_behind(owner);

        for name in [format!("b{round}"), format!("c{round}")] {
            expected.push((format!("demo@{name}"), chain.snapshot(&cluster, other, &name)));
            chain.wait_more(100);
        }

        cluster.run(other, &format!("volume snapshot rm demo b{round} --yes"));
        expected.retain(|(export, _)| *export != format!("demo@b{round}"));
        cluster.start_host(owner);
        cluster.wait_healthy();
    }

    let count = chain.acknowledged.clone();
    let longest = chain.stop();
    record_measurement("longest write with snapshots and killed owners", longest, Duration::from_secs(5));

    // Read everything from each copy in turn: a host reads its own copy of a snapshot.
    for host in 1..=3 {
        for (export, state) in &expected {
            if Chain::read(&mut cluster.open(host, export)) != *state {
                fail_run(format!("{export} has changed, as read through host {host}"));
            }
        }
    }
    cluster.assert_copies_equal();

    cluster
        .snapshots(VOLUME)
        .iter()
        .for_each(|name| drop(cluster.run(1, &format!("volume snapshot rm demo {name} --yes"))));

    let (clone, state) = expected.iter().rfind(|(export, _)| export.starts_with("child")).expect("a clone");
    assert_eq!(Chain::read(&mut cluster.open(3, clone)), *state, "a clone outlives its origin");

    (1..=rounds)
        .for_each(|round| drop(cluster.run(1, &format!("volume rm child{round} --now --yes --force"))));
    until("only the two written extents are allocated", LIMIT, || {
        (1..=3).all(|host| cluster.allocated(host) == 2)
    });

    let found = Chain::read(&mut cluster.open(1, VOLUME));
    let count = count.load(SeqCst);
    // The last write may have been applied without being acknowledged.
    assert!(found == Chain::state(count) || found == Chain::state(count + 1), "the volume itself is intact");
}

/// A snapshot of 512 blocks is followed by 104 written and 8 discarded blocks. The writes overwrite 12 of its blocks, so
/// 20 are exclusive to the snapshot, and 492 stay shared. A rollback saves the previous state as a snapshot, so a second
/// rollback can undo it.
#[test]
fn a_rollback_keeps_the_previous_state_and_sizes_add_up() {
    let cluster = start(Options { volume: "64M".into(), ..Options::new(3) });
    cluster.fill(VOLUME, 0..512, 1);

    let too_long =
        cluster.refused(1, &["volume", "snapshot", "create", VOLUME, "--description", &"x".repeat(257)]);
    assert!(too_long.contains("at most 256"), "{too_long}");
    let taken = cluster.json(1, &["volume", "snapshot", "create", VOLUME, "Before update"]);
    assert_eq!(taken["name"], "before-update");
    assert_eq!(taken["description"], "Before update");

    cluster.run(1, "volume resize demo --size 2G");
    let far = SEGMENT_BLOCKS..SEGMENT_BLOCKS + 4;
    cluster.fill(VOLUME, 500..600, 2);
    cluster.fill(VOLUME, far.clone(), 2);
    cluster.open(1, VOLUME).trim(0, 8 * BLOCK as u32).expect("a discard");

    let blocks = |usage: &serde_json::Value| {
        ["total", "exclusive", "shared"].map(|part| usage[part].as_u64().map(|b| b / 4096))
    };
    // A copy learns a moment after the client that the last write is committed.
    until("the sizes add up", LIMIT, || {
        let list = cluster.json(2, &["volume", "snapshot", "ls", VOLUME]);
        [blocks(&list["items"][0]["usage"]), blocks(&list["current"])]
            == [[512, 20, 492].map(Some), [596, 104, 492].map(Some)]
    });

    let before = [(0..512, 1), (512..700, 0)];
    cluster.assert_content(3, "demo@before-update", &before);
    let refused =
        cluster.open(1, "demo@before-update").write(0, &content(0, 9)).expect_err("a snapshot is read-only");
    assert!(is_refusal(&refused), "{refused}");

    let iscsi = cluster.iscsi(2).replace(":demo", ":demo.before-update");
    succeed(
        "qemu-img",
        &["compare", "-f", "raw", "-F", "raw", &iscsi, &format!("{}@before-update", cluster.nbd(3))],
    );

    let client = cluster.open(2, VOLUME);
    assert!(cluster.refused(1, &["volume", "rollback", VOLUME, "before-update"]).contains("is in use"));
    drop(client);
    until("the rollback runs", LIMIT, || {
        cluster.try_cli(1, &["volume", "rollback", VOLUME, "before-update"]).is_ok()
    });
    cluster.assert_content(2, VOLUME, &[before[0].clone(), before[1].clone(), (far.clone(), 0)]);

    let previous = cluster.snapshots(VOLUME).pop().expect("the previous state");
    cluster.run(3, &format!("volume rollback demo {previous} --force"));
    cluster.assert_content(1, VOLUME, &[(0..8, 0), (8..500, 1), (500..600, 2), (far, 2)]);
    cluster.fill(VOLUME, 0..1, 3);
    cluster.assert_copies_equal();
}

#[test]
fn a_cancelled_rollback_leaves_the_volume_read_only_and_an_interrupted_one_continues() {
    let mut cluster = start(Options { volume: "64M".into(), ..Options::new(3) });
    cluster.fill(VOLUME, 0..8192, 1);
    cluster.run(1, "volume snapshot create demo good");
    cluster.fill(VOLUME, 0..8192, 2);

    let begin_and_hold = |cluster: &Cluster, host| {
        let begun = cluster.post(
            host,
            "/v1/volumes/demo/snapshots/good/rollback",
            &serde_json::json!({ "force": true }),
        );
        cluster.stop_worker(host, || true);
        assert!(cluster.run(host, "volume ls").contains("rolling back"));
        begun.expect("the rollback starts")["id"].to_string()
    };

    let task = begin_and_hold(&cluster, 3);
    cluster.run(1, &format!("task cancel {task}"));
    until("the problem is shown", LIMIT, || {
        cluster.run(1, "status").contains("of volume demo was interrupted")
    });
    for command in ["volume ls", "volume show demo"] {
        assert!(cluster.run(1, command).contains("read-only (task interrupted)"), "{command}");
    }

    let refused = cluster.open(1, VOLUME).write(0, &content(0, 9)).expect_err("a mixed volume is read-only");
    assert!(is_refusal(&refused), "{refused}");
    assert!(
        cluster.refused(1, &["volume", "snapshot", "rm", VOLUME, "good", "--yes"]).contains("interrupted")
    );

    let task = begin_and_hold(&cluster, 2);
    cluster.cut_power(2);
    cluster.run(1, &format!("task wait {task}"));
    assert_eq!(cluster.snapshots(VOLUME).len(), 3, "each of the two tasks has kept one state");

    cluster.start_host(2);
    assert!(!cluster.run(1, "volume ls").contains("roll"));
    cluster.assert_content(3, VOLUME, &[(0..8192, 1)]);
    cluster.fill(VOLUME, 0..1, 3);
}

#[test]
fn the_bin_returns_a_volume_with_its_snapshots_and_a_schedule_keeps_the_latest() {
    let cluster = start(Options::new(1));
    cluster.fill(VOLUME, 0..16, 1);
    cluster.run(1, "volume snapshot create demo mine");
    cluster.fill(VOLUME, 0..8, 2);

    assert!(cluster.run(1, "volume rm demo --yes --force").contains("holdfast bin restore"));
    assert!(Client::connect(cluster.address(1), VOLUME, LIMIT).is_err());

    cluster.run(1, "volume create demo --size 64M");
    assert!(cluster.refused(1, &["bin", "restore", VOLUME]).contains("choose another name"));
    cluster.run(1, "bin restore demo --as old");
    cluster.assert_content(1, "old", &[(0..8, 2), (8..16, 1)]);
    cluster.assert_content(1, "old@mine", &[(0..16, 1)]);

    cluster.run(1, "volume snapshot-schedule set old --every 5s --keep 2");
    let mut seen = std::collections::BTreeSet::new();
    until("three scheduled snapshots were taken, and two are left", LIMIT, || {
        let kept = cluster.snapshots("old");
        assert_eq!(kept[0], "mine");
        seen.extend(kept.clone());
        seen.len() > 3 && kept.len() == 3
    });
    let shorter = cluster.refused(1, &["volume", "snapshot-schedule", "set", "old", "--keep", "1"]);
    assert!(shorter.contains("of the existing snapshots"), "{shorter}");

    cluster.run(1, "volume rm old --yes --force");
    cluster.run(1, "bin rm old --yes");
    until("the space is free", LIMIT, || cluster.allocated(1) == 0);
}

/// A filler leaves about 200 MiB free. The test then rewrites 48 MiB again and again, with a snapshot of each complete
/// version, until a write is refused. `version` and `first` are that write's version and first block.
#[test]
fn a_pool_that_fills_up_refuses_writes_and_harms_no_snapshot() {
    let cluster = start(Options { volume: "128M".into(), ..Options::new(3) });
    let free = cluster.metric(1, "holdfast_extents_for_new_data") as u64;
    cluster.run(1, &format!("volume create filler --size {}M", free - 200));
    let uri = format!("--uri={}", cluster.nbd(1).replace(VOLUME, "filler"));
    succeed("fio", &["--name=fill", "--ioengine=nbd", &uri, "--rw=write", "--bs=1M", "--iodepth=4"]);

    cluster.run(1, "volume create scratch --size 8M");
    // The volume gets one block in each extent, and each block takes a whole extent.
    (0..8).for_each(|extent| cluster.fill("scratch", extent * EXTENT_BLOCKS..extent * EXTENT_BLOCKS + 1, 1));
    cluster.run(1, "volume rm scratch --yes --force");

    let blocks = 48 * EXTENT_BLOCKS;
    let mut client = cluster.open(1, VOLUME);
    let mut writes = (1..)
        .flat_map(|version| (0..blocks).step_by(EXTENT_BLOCKS as usize).map(move |first| (version, first)));
    let (version, first) = loop {
        let (version, first) = writes.next().expect("there is no end");
        assert!(version < 10, "the disks are smaller than this");
        if first == 0 && version > 1 {
            cluster.run(1, &format!("volume snapshot create demo v{}", version - 1));
        }
        match client.write(first * BLOCK as u64, &pattern::run(first, EXTENT_BLOCKS, version)) {
            Ok(()) => {}
            Err(error) if refused_with(&error) == Some(NO_SPACE) => break (version, first),
            Err(error) => panic!("{error}"),
        }
    };

    let left = cluster.metric(1, "holdfast_extents_for_new_data");
    assert!(version > 2 && left < 50.0, "write {version} was refused with {left} MiB left");
    until("the alarm lists what could be deleted", LIMIT, || {
        let alarms = cluster.run(1, "alarm ls");
        alarms.contains("bin entry scratch (8 MiB)") && alarms.contains("snapshot demo@v1 (48 MiB)")
    });
    assert!(cluster.run(1, "bin ls").contains("scratch"), "nothing is deleted without consent");

    cluster.run(1, "pool set default --reclaim-after 5s");
    cluster.wait_event("space-reclaimed", "bin entry scratch was deleted", "");
    cluster.run(2, "volume snapshot create demo full");
    for host in 1..=3 {
        (1..version)
            .for_each(|taken| cluster.assert_content(host, &format!("demo@v{taken}"), &[(0..blocks, taken)]));
        cluster.assert_content(host, "demo@full", &[(0..first, version), (first..blocks, version - 1)]);
    }

    cluster.run(1, "volume snapshot rm demo v1 --yes");
    until("writes continue", LIMIT, || client.write(0, &content(0, 99)).is_ok());
    cluster.assert_copies_equal();
}

#[test]
fn a_hundred_clones_are_read_from_all_copies_of_their_origin() {
    let cluster = start(Options { volume: "4M".into(), ..Options::new(3) });
    cluster.fill(VOLUME, 0..256, 1);
    cluster.run(1, "volume snapshot create demo base");
    (0..100).for_each(|number| drop(cluster.run(1, &format!("volume clone demo@base c{number}"))));
    let served = || [1, 2, 3].map(|host| cluster.metric(host, "holdfast_snapshot_reads_total"));
    let before = served();
    std::thread::scope(|scope| {
        for number in 0..100 {
            let cluster = &cluster;
            scope.spawn(move || {
                cluster.assert_content(number % 3 + 1, &format!("c{number}"), &[(0..256, 1), (256..512, 0)])
            });
        }
    });
    let shares: Vec<f64> = served().iter().zip(before).map(|(after, before)| after - before).collect();
    let total: f64 = shares.iter().sum();
    assert!(total >= 100.0 && shares.iter().all(|share| *share > total / 10.0), "{shares:?}");
    assert!((1..=3).all(|host| cluster.allocated(host) <= 1), "reading a clone allocates nothing");
}
