//! Tests disks that are files: sparse files, and a file system that runs full under a disk.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::nbd::{Client, refused_with};
use holdfast_tests::pattern::{self, BLOCK, assert_version, content};
use holdfast_tests::process::{binary, clusters_dir};
use holdfast_tests::small_fs::SmallFs;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{run, succeed, until};
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use tempfile::TempDir;

const GIB: u64 = 1 << 30;
const BLOCKS_PER_EXTENT: u64 = 256;
/// Number of extents for each size of write. It exceeds the extents that are left before the hole.
const EXTENTS: u64 = 100;
/// Size of a write that bypasses the journal.
const BLOCKS_PER_WRITE: u64 = 32;
/// The NBD error for a write that lacks space.
const ENOSPC: u32 = 28;

fn sparse(path: &Path) -> String {
    File::create(path).and_then(|file| file.set_len(GIB)).expect("the file can be made");
    path.display().to_string()
}

/// Each command that takes a disk gets a sparse file of 1 GiB. It must refuse the file on a file system of 512 MiB. Where
/// there is room, `init` and `disk add` must allocate all of it.
#[test]
fn a_sparse_file_is_filled_or_refused_with_the_reason() {
    let cluster = Cluster::start(1);
    // The journal would fit into this file system, but not the whole disk.
    let small = SmallFs::mount(&cluster.folder().join("small"), 512);
    let too_large = sparse(&small.path().join("disk"));
    let token = cluster.json(1, &["join-token", "create"]);
    let join = ["join", token["token"].as_str().expect("a token is text")];

    for command in [&["init"][..], &join, &["disk", "add"]] {
        let dir = cluster.folder().join(command[0]);
        let address = format!("{}9", cluster.address(1));
        let attempt = |disk: &str| match command[0] {
            "disk" => cluster.try_cli(1, &[command, &[disk]].concat()),
            _ => {
                let options = ["--dir", &dir.to_string_lossy(), "--addr", &address, "--disk", disk];
                run(&binary().to_string_lossy(), &[command, &options].concat())
            }
        };

        let said = attempt(&too_large).expect_err("the file does not fit");
        assert!(said.contains("sparse file with 1 GiB of holes") && said.contains("512 MiB free"), "{said}");
        if command[0] == "join" {
            // A host that joins and never starts could cost the cluster its majority.
            continue;
        }

        let fits = sparse(&cluster.folder().join("sparse.img"));
        attempt(&fits).expect("the file fits");
        let allocated = fs::metadata(&fits).expect("the file exists").blocks() * 512;
        assert!(allocated >= GIB, "{command:?} allocated {allocated} bytes");
        fs::remove_file(&fits).expect("the file exists");
    }
}

/// The cluster has one host, so no other copy can hide a loss.
#[test]
fn a_full_file_system_under_a_disk_keeps_acknowledged_data_and_work_resumes_when_there_is_space() {
    let folder = TempDir::new_in(clusters_dir()).expect("the target folder can be written");
    let small = SmallFs::mount(folder.path(), 1100);
    let mut cluster = Cluster::with(Options { disk_dirs: vec![small.path().into()], ..Options::new(1) });
    // Make the file sparse behind the daemon's back, as on a thin pool. The journal and the metadata end
    // before the hole, and the extents are still unused.
    let disk = cluster.disk(1).to_string_lossy().into_owned();
    succeed("fallocate", &["--punch-hole", "--offset", "128MiB", "--length", "896MiB", &disk]);
    small.resize(128);

    // Small writes are acknowledged from the journal. These have no space in their extents until the end.
    let connect =
        |cluster: &Cluster| Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    let mut client = connect(&cluster);
    let small_writes = (EXTENTS..2 * EXTENTS).map(|extent| extent * BLOCKS_PER_EXTENT);
    for block in small_writes.clone() {
        client.write(block * BLOCK as u64, &content(block, 1)).expect("the journal has space");
    }

    let verify = |client: &mut Client, extents: u64| {
        let large = (0..extents).map(|extent| (extent * BLOCKS_PER_EXTENT, BLOCKS_PER_WRITE));
        for (first, count) in large.chain(small_writes.clone().map(|block| (block, 1))) {
            let data = client.read(first * BLOCK as u64, count as usize * BLOCK).expect("a read");
            (first..).zip(data.chunks(BLOCK)).for_each(|(block, bytes)| assert_version(block, bytes, 1));
        }
    };

    let written = AtomicU64::new(0);
    std::thread::scope(|scope| {
        // Large writes need their extents at once. Without space, each one either waits or is refused.
        scope.spawn(|| {
            let mut client = connect(&cluster);
            for first in (0..EXTENTS).map(|extent| extent * BLOCKS_PER_EXTENT) {
                let data = pattern::run(first, BLOCKS_PER_WRITE, 1);
                until("new data is accepted", LIMIT, || match client.write(first * BLOCK as u64, &data) {
                    Ok(()) => true,
                    Err(error) if refused_with(&error) == Some(ENOSPC) => false,
                    Err(error) => panic!("block {first}: {error}"),
                });
                written.fetch_add(1, Ordering::SeqCst);
            }
        });
        cluster.wait_event("backing-full", "", "no data is lost");
        verify(&mut client, written.load(Ordering::SeqCst));
        assert!(written.load(Ordering::SeqCst) < EXTENTS, "all new data was accepted without space");
        small.resize(1100);
    });

    until("the recovery is reported", LIMIT, || !cluster.events("backing-space-recovered").is_empty());
    verify(&mut client, EXTENTS);

    cluster.kill(1);
    cluster.start_host(1);
    verify(&mut connect(&cluster), EXTENTS);
    assert_eq!(cluster.json(1, &["disk", "ls"])[0]["incarnation"], 1, "the disk has never failed");
}

#[test]
fn an_enlarged_disk_has_its_new_size_after_a_restart_and_one_that_is_cut_leaves_service() {
    let mut cluster = Cluster::start(1);
    cluster.kill(1);
    let file = File::options().write(true).open(cluster.disk(1)).expect("the disk");
    let size = file.metadata().expect("a size").len() + GIB;
    file.set_len(size).expect("it grows");
    cluster.start_host(1);
    until("the map has the size", LIMIT, || cluster.json(1, &["disk", "ls"])[0]["size"] == size);
    cluster.wait_healthy();
    file.set_len(0).expect("it shrinks");
    cluster.wait_event("disk-refused", "is not used", "bytes off its file");
    until("status names the disk", LIMIT, || cluster.all_report_problem("is missing or cannot be used"));
}

#[test]
fn a_disk_that_has_grown_gets_a_larger_journal_when_it_is_emptied() {
    let mut cluster = Cluster::with(Options { disk: "1G".into(), ..Options::new(3) });
    let path = cluster.disk(3).display().to_string();
    let disk = |cluster: &Cluster| {
        let disks = cluster.json(1, &["disk", "ls"]);
        disks
            .as_array()
            .into_iter()
            .flatten()
            .find(|disk| disk["path"] == path)
            .cloned()
            .expect("it is listed")
    };

    cluster.fill(VOLUME, 0..100, 1);
    until("the journal is reported", LIMIT, || disk(&cluster)["journal"]["size"] == GIB / 16);
    let id = disk(&cluster)["id"].as_str().expect("an ID").to_owned();

    cluster.stop_host(3);
    File::options().write(true).open(&path).expect("the disk").set_len(2 * GIB).expect("it grows");
    until("the disk is given up", LIMIT, || cluster.try_cli(1, &["disk", "lost", &id, "--yes"]).is_ok());
    cluster.start_host(3);

    until("the journal is larger", LIMIT, || disk(&cluster)["journal"]["size"] == GIB / 8);
    cluster.wait_healthy();
    cluster.assert_copies_equal();
}
