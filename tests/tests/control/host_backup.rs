//! Tests the host backup of docs/manual/disaster-recovery.md, by running the manual's own commands.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::nbd::Client;
use holdfast_tests::pattern::{BLOCK, assert_version, content};
use holdfast_tests::process::clusters_dir;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{fail_run, succeed, until};

const MANUAL: &str =
    include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/manual/disaster-recovery.md"));
const DATA_DIR: &str = "/var/lib/holdfast";

/// Runs the commands of a section that name the data directory, with the host's directory in its place.
fn follow(section: &str, cluster: &Cluster, host: usize) {
    let text = MANUAL.split("\n## ").find(|text| text.starts_with(section)).expect("the section exists");
    let lines: Vec<&str> = text.lines().filter(|l| l.starts_with("    ") && l.contains(DATA_DIR)).collect();
    assert!(!lines.is_empty(), "{section} has no commands");
    let script = lines.join("\n").replace(DATA_DIR, &cluster.dir(host).to_string_lossy());
    succeed("sh", &["-ec", &format!("cd {}\n{script}", cluster.folder().display())]);
}

/// Host 2 loses its data directory, but not its data disk. `follow` runs the commands of a section of the manual. The disk
/// must keep its identity, and the writes that came after the host's backup.
#[test]
fn a_host_restored_as_the_manual_says_returns_with_its_disk() {
    let disks = tempfile::TempDir::new_in(clusters_dir()).expect("a folder");
    let mut cluster = Cluster::with(Options { disk_dirs: vec![disks.path().into(); 3], ..Options::new(3) });

    // The volume has three segments, so each disk holds the only copy of one. `blocks` has the first block of each.
    cluster.cli(1, &["volume", "create", "single", "--size", "3G", "--copies", "1"]);
    let blocks = [0, 1 << 18, 2 << 18];
    let host = 2;
    until("the first start is complete", LIMIT, || !cluster.dir(host).join("bootstrap.json").exists());
    follow("Back up a host", &cluster, host);

    let connect = |c: &Cluster, volume| Client::connect(c.address(host), volume, LIMIT).expect("it opens");
    let mut client = connect(&cluster, "single");
    blocks.iter().for_each(|b| client.write(b * BLOCK as u64, &content(*b, 1)).expect("a write"));
    connect(&cluster, VOLUME).write(0, &content(0, 1)).expect("a write");

    let disk = |c: &Cluster| c.json(1, &["disk", "show", &c.disk(host).to_string_lossy()]);
    let before = disk(&cluster);
    assert_eq!(before["copies"], 2);

    cluster.kill(host);
    std::fs::remove_dir_all(cluster.dir(host)).expect("the data directory can be deleted");
    follow("Recover from a lost OS disk", &cluster, host);
    cluster.start_host(host);
    until("the host has opened its disk", LIMIT, || {
        cluster.events("disk-opened").iter().any(|event| event["host"] == host)
    });

    let after = disk(&cluster);
    if (&after["id"], &after["incarnation"]) != (&before["id"], &before["incarnation"]) {
        fail_run(format!("the restored host's disk was emptied: {before} became {after}"));
    }

    cluster.wait_healthy();
    let mut client = connect(&cluster, "single");
    for block in blocks {
        assert_version(block, &client.read(block * BLOCK as u64, BLOCK).expect("a read"), 1);
    }
    cluster.assert_copies_equal();
}
