//! Tests hosts that run several data threads.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::nbd::{Client, Command};
use holdfast_tests::pattern::{self, BLOCK};
use holdfast_tests::process::StoppedThread;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::writer::Writer;
use holdfast_tests::{record_measurement, until};
use std::time::{Duration, Instant};

fn add_disk(cluster: &Cluster, host: usize, pool: &str) {
    let path = cluster.dir(host).join(format!("{pool}.img")).display().to_string();
    cluster.cli(host, &["disk", "add", &format!("{path}:1G"), "--pool", pool]);
    until("the disk is ready", LIMIT, || {
        let disks = cluster.json(host, &["disk", "ls"]);
        disks.as_array().into_iter().flatten().any(|disk| disk["path"] == path && disk["state"] == "ok")
    });
}

/// Hosts 1 and 3 send to the second shard of host 2, so their connections must leave it.
///
/// Host 2 has the volume `paused` on its second shard, whose thread `data-1` the test stops. The volume `running` is on
/// its first shard, and must stay usable.
#[test]
fn a_paused_shard_stops_only_its_own_volumes() {
    let cluster = Cluster::with(Options { shards: vec![1, 2, 1], ..Options::new(3) });
    let [old, new] = [1, 2].map(|version| pattern::run(0, 1, version));
    // Disks go to the shards in turn, and the first shard has one already.
    let [mut waiting, _] = ["paused", "running"].map(|name| {
        cluster.cli(2, &["pool", "create", name]);
        add_disk(&cluster, 2, name);
        cluster.cli(2, &["volume", "create", name, "--size", "64M", "--copies", "1", "--pool", name]);
        let mut client = cluster.open(1, name);
        client.write(0, &old).expect("a write");
        client
    });

    let paused = StoppedThread::named(cluster.pid(2), "data-1");
    let began = Instant::now();
    let cookie = waiting.send(Command::Write, 0, BLOCK as u32, &new).expect("the request is sent");

    let login =
        |host| Client::connect(cluster.address(host), "running", LIMIT).expect("the first login works");
    login(2).write(0, &new).expect("a write beside the paused shard");
    assert_eq!(login(3).read(0, BLOCK).expect("a read from another host"), new);
    record_measurement(
        "longest wait for a volume beside a paused shard",
        began.elapsed(),
        Duration::from_secs(3),
    );

    drop(paused);
    waiting.reply(cookie, 0).expect("the waiting write completes");
    assert_eq!(cluster.open(2, "paused").read(0, BLOCK).expect("a read"), new);
}

/// Each host has two disks, and the volume has four segments, with a pattern at the start of each. Host 3 is killed under
/// writes, and returns with four shards instead of two.
#[test]
fn a_volume_across_shards_and_its_clone_survive_a_kill_and_another_number_of_shards() {
    let mut cluster = Cluster::with(Options { shards: vec![2, 3, 2], ..Options::new(3) });
    (1..=3).for_each(|host| add_disk(&cluster, host, "default"));
    cluster.cli(1, &["volume", "resize", VOLUME, "--size", "4G"]);

    let content = |segment: u64| pattern::run(segment, 64, 1);
    let mut client = cluster.open(1, VOLUME);
    (0..4).for_each(|segment| client.write(segment << 30, &content(segment)).expect("a write"));
    cluster.cli(1, &["volume", "snapshot", "create", VOLUME, "first"]);
    cluster.cli(1, &["volume", "clone", &format!("{VOLUME}@first"), "clone"]);

    let [(_, nbd), (_, iscsi), (_, third)] = Writer::through_each(&cluster);
    third.wait_more(100, LIMIT);
    let before = third.stop();

    cluster.kill(3);
    iscsi.wait_more(100, LIMIT);
    cluster.set_shards(3, 4);
    cluster.start_host(3);
    cluster.wait_healthy();
    nbd.wait_more(100, LIMIT);

    [before, nbd.stop(), iscsi.stop()].iter().for_each(|report| report.assert_intact(&cluster, &[3]));
    for host in 1..=3 {
        let mut clone = cluster.open(host, "clone");
        for segment in 0..4 {
            assert!(
                clone.read(segment << 30, 64 * BLOCK).expect("a read") == content(segment),
                "segment {segment} through host {host}"
            );
        }
    }
    cluster.assert_copies_equal();
}

/// Starts a host whose volume belongs to the shard `data-0`.
fn host_with_two_shards() -> Cluster {
    Cluster::with(Options { shards: vec![2], volume: "64M".into(), ..Options::new(1) })
}

/// The snapshot of a VM relies on this behaviour if the VM's disks belong to different shards (replication.md N2).
#[test]
fn a_late_shard_handles_a_request_under_the_map_from_before_the_request() {
    let cluster = host_with_two_shards();
    let mut client = cluster.open(1, VOLUME);
    let paused = StoppedThread::named(cluster.pid(1), "data-0");
    cluster.cli(1, &["volume", "resize", VOLUME, "--size", "128M"]);
    let cookie = client.send(Command::Read, 64 << 20, BLOCK as u32, &[]).expect("the request is sent");
    drop(paused);
    client.reply(cookie, BLOCK).expect("the volume has its new size");
}

fn hang_first_shard(cluster: &Cluster) -> StoppedThread {
    let paused = StoppedThread::named(cluster.pid(1), "data-0");
    until("the shard counts as hung", LIMIT, || {
        cluster.log_tail(1).contains("a data thread does not answer")
    });
    paused
}

#[test]
fn a_volume_is_not_removed_while_the_shard_of_its_client_hangs() {
    let cluster = host_with_two_shards();
    let mut client = cluster.open(1, VOLUME);
    let paused = hang_first_shard(&cluster);
    let refusal = cluster.refused(1, &["volume", "rm", VOLUME, "--yes"]);
    assert!(refusal.contains("may be in use"), "{refusal}");
    drop(paused);
    client.read(0, BLOCK).expect("the volume still exists");
}

#[test]
fn logins_that_wait_for_a_hung_shard_do_not_pile_up() {
    let cluster = host_with_two_shards();
    let open_files =
        || std::fs::read_dir(format!("/proc/{}/fd", cluster.pid(1))).expect("the daemon runs").count();
    let _paused = hang_first_shard(&cluster);
    let before = open_files();
    let login = |_| Client::begin_login(cluster.address(1), VOLUME, LIMIT).expect("the other shard greets");
    let waiting: Vec<Client> = (0..200).map(login).collect();
    until("most logins are closed", LIMIT, || open_files() < before + 100);
    assert!(!waiting.into_iter().any(Client::is_accepted), "a hung shard accepts no login");
}
