//! Commands that format a disk leave it untouched while a daemon or the cluster still uses it.

use holdfast_tests::cluster::{Cluster, VOLUME};
use holdfast_tests::nbd::Client;
use holdfast_tests::pattern::{BLOCK, content};
use holdfast_tests::process::binary;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{fail_run, run, succeed, until};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

fn is_formatted(disk: &Path) -> bool {
    let mut magic = [0; 8];
    File::open(disk).and_then(|file| file.read_exact_at(&mut magic, 0)).expect("the disk can be read");
    &magic == b"HOLDFAST"
}

/// Runs `init` or `join` with `--wipe-disk` in a new data directory.
fn set_up(cluster: &Cluster, command: &[&str], disk: &Path) -> Result<String, String> {
    let dir = cluster.folder().join("new");
    let dir = dir.to_string_lossy();
    let disk = disk.to_string_lossy();
    let address = format!("{}9", cluster.address(1));
    let options = ["--dir", &dir, "--addr", &address, "--disk", &disk, "--wipe-disk"];
    run(&binary().to_string_lossy(), &[command, &options].concat())
}

fn add(cluster: &Cluster, disk: &Path) -> Result<String, String> {
    cluster.try_cli(1, &["disk", "add", &disk.to_string_lossy(), "--wipe-disk", "--yes"])
}

fn join(cluster: &Cluster, disk: &Path) -> Result<String, String> {
    let token = cluster.json(1, &["join-token", "create"]);
    set_up(cluster, &["join", token["token"].as_str().expect("a token is text")], disk)
}

fn assert_refused(result: Result<String, String>, disk: &Path, why: &str) {
    if result.is_ok() || !is_formatted(disk) {
        fail_run(format!("{} was wiped: {result:?}", disk.display()));
    }
    assert!(result.as_ref().is_err_and(|said| said.contains(why)), "{result:?}");
}

#[test]
fn a_disk_that_a_daemon_uses_is_not_wiped() {
    let mut cluster = Cluster::start(1);
    let connect = |c: &Cluster| Client::connect(c.address(1), VOLUME, LIMIT).expect("the export opens");
    connect(&cluster).write(0, &content(0, 1)).expect("a write");
    let disk = cluster.disk(1);
    assert_refused(add(&cluster, disk), disk, "is in use");
    assert_refused(set_up(&cluster, &["init"], disk), disk, "is in use");
    assert_refused(join(&cluster, disk), disk, "is in use");
    cluster.kill(1);
    cluster.start_host(1);
    if connect(&cluster).read(0, BLOCK).expect("a read") != content(0, 1) {
        fail_run("the only copy of a block is lost");
    }
}

#[test]
fn the_disk_of_a_stopped_host_is_wiped_only_after_it_was_given_up_and_no_volume_needs_it() {
    let mut cluster = Cluster::start(3);
    // Create a single-copy volume of three segments, so that each of the three disks holds the only copy of a
    // segment.
    cluster.cli(1, &["volume", "create", "single", "--size", "3G", "--copies", "1"]);
    cluster.wait_healthy();
    cluster.kill(3);
    cluster.wait_down(1, 3);
    let disk = cluster.disk(3);
    assert_refused(add(&cluster, disk), disk, "holdfast disk lost");
    assert_refused(join(&cluster, disk), disk, "holdfast disk lost");
    cluster.cli(1, &["disk", "lost", "--yes", &disk.to_string_lossy(), "--accept-loss"]);
    assert_refused(add(&cluster, disk), disk, "only copy");
    cluster.cli(1, &["volume", "rm", "single", "--yes", "--now", "--force"]);
    join(&cluster, disk).expect("the disk is free");
    assert!(!is_formatted(disk));
}

#[test]
fn the_first_run_does_not_format_a_disk_that_received_data_after_init() {
    let mut cluster = Cluster::start(1);
    let disk = cluster.folder().join("spare.img");
    File::create(&disk).and_then(|file| file.set_len(1 << 30)).expect("the folder can be written");
    set_up(&cluster, &["init"], &disk).expect("the disk is blank");
    add(&cluster, &disk).expect("the disk is still blank");
    until("the disk is formatted", LIMIT, || is_formatted(&disk));
    cluster.kill(1);
    until("the killed daemon's lock is gone", LIMIT, || {
        File::open(&disk).is_ok_and(|file| file.try_lock().is_ok())
    });
    let dir = cluster.folder().join("new");
    let daemon = ["60", &binary().to_string_lossy(), "host", "run", "--dir", &dir.to_string_lossy()];
    assert_refused(run("timeout", &daemon), &disk, "holds data now");
}

#[test]
fn a_disk_of_an_obsolete_format_is_refused_with_its_version() {
    let cluster = Cluster::start(1);
    let mut superblock = [0; BLOCK];
    superblock[..8].copy_from_slice(b"HOLDFAST");
    superblock[12] = 5;
    let checksum = holdfast_checksum::crc32c(&superblock[12..]);
    superblock[8..12].copy_from_slice(&checksum.to_le_bytes());
    let disk = cluster.folder().join("obsolete.img");
    let file = File::create(&disk).expect("the folder is writable");
    file.set_len(1 << 30).and_then(|()| file.write_all_at(&superblock, 0)).expect("the file is writable");
    assert_refused(cluster.try_cli(1, &["disk", "add", &disk.to_string_lossy()]), &disk, "format version 5");
}

#[test]
fn a_luks_device_is_not_wiped_in_a_partition_or_without_its_first_header() {
    let cluster = Cluster::start(1);
    let format =
        "cryptsetup luksFormat -q --key-file=/proc/version --pbkdf=pbkdf2 --pbkdf-force-iterations=1000 luks";
    let in_partition =
        "echo 2048 | sfdisk -q --label gpt disk; dd if=luks of=disk bs=1M seek=1 count=1 conv=notrunc";
    let second_header = "dd if=luks of=disk bs=4K skip=1 seek=1 count=255 conv=notrunc";
    let disk = cluster.folder().join("disk");

    for layout in [in_partition, second_header] {
        let script = format!("cd $0; rm -f disk; truncate -s 1G disk luks; {format}; {layout}");
        succeed("sh", &["-ec", &script, &cluster.folder().to_string_lossy()]);
        let said = add(&cluster, &disk);
        assert!(
            said.as_ref().is_err_and(|said| said.contains("LUKS device that is locked")),
            "{layout}: {said:?}"
        );
    }
}
