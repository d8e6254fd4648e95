//! Tests that large jobs are refused without space, with a real daemon. `core/cluster` tests the rules.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::pattern::{self, BLOCK};
use holdfast_tests::snapshots::EXTENT_BLOCKS;
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;

const MIB: u64 = 1 << 20;
/// Extents that each job would write if it were not refused.
const JOB_EXTENTS: u64 = 24;
/// Free extents that the test leaves on a disk of 1 GiB. Jobs can then use fewer than [`JOB_EXTENTS`], but small jobs
/// still fit.
const LEFT_EXTENTS: u64 = 52;

/// Writes the first block of each of some extents. A block allocates its whole extent.
fn touch(cluster: &Cluster, volume: &str, extents: u64, version: u64) {
    let mut client = cluster.open(1, volume);
    for block in (0..extents).map(|extent| extent * EXTENT_BLOCKS) {
        client.write(block * BLOCK as u64, &pattern::content(block, version)).expect("a write");
    }
}

fn reported_free(cluster: &Cluster) -> u64 {
    cluster.json(1, &["disk", "ls"])[0]["free"].as_u64().expect("a size")
}

/// A ballast volume leaves less free space than a job of `JOB_EXTENTS` needs. A rollback, a restore and an image of that
/// size must be refused without any change. Jobs of the same size run if their data is mostly zeros or unchanged. `touch`
/// writes a little to each of a number of extents.
#[test]
fn jobs_that_do_not_fit_are_refused_with_figures_and_those_that_only_seem_large_run() {
    let cluster = Cluster::with(Options { volume: "64M".into(), ..Options::new(1) });
    let path = |name: &str| cluster.folder().join(name).to_string_lossy().into_owned();
    let blocks = 0..JOB_EXTENTS * EXTENT_BLOCKS;
    cluster.fill(VOLUME, blocks.clone(), 1);
    cluster.run(1, "volume snapshot create demo old");
    cluster.fill(VOLUME, blocks.clone(), 2);
    cluster.run(1, "volume snapshot create demo recent");
    cluster.run(1, &format!("backup target add {}", path("repository")));
    cluster.run(1, "backup create demo");
    touch(&cluster, VOLUME, JOB_EXTENTS, 3);

    let write_back =
        || until("all is written back", LIMIT, || cluster.metric(1, "holdfast_dirty_bytes") == 0.0);
    write_back();
    cluster.run(1, "volume create wiped --size 64M");
    let mut wiped = cluster.open(1, "wiped");
    (0..JOB_EXTENTS).for_each(|extent| wiped.write(extent * MIB, &[0; BLOCK]).expect("a write"));
    write_back();
    assert!(
        cluster.allocated(1) > 3 * JOB_EXTENTS,
        "the data, its versions and the zeros have their extents"
    );

    cluster.run(1, "volume create ballast --size 1G");
    touch(&cluster, "ballast", cluster.metric(1, "holdfast_extents_for_new_data") as u64 - LEFT_EXTENTS, 1);
    until("the free space is reported", LIMIT, || reported_free(&cluster) < (LEFT_EXTENTS + 11) * MIB);

    let mut image = vec![1; (JOB_EXTENTS * MIB) as usize];
    std::fs::write(path("dense.raw"), &image).expect("a file");
    image[MIB as usize..].fill(0);
    std::fs::write(path("zeros.raw"), &image).expect("a file");

    let state = || (cluster.snapshots(VOLUME), cluster.run(1, "volume ls").lines().count());
    let before = state();
    let id = cluster.json(1, &["backup", "ls"])[0]["id"].as_str().expect("an ID").to_owned();
    for job in [
        "volume rollback demo old --force".to_owned(),
        format!("backup restore {id} --as restored"),
        format!("image add dense {}", path("dense.raw")),
    ] {
        // The backup worker has a low priority, so a busy machine can make it late.
        let said = holdfast_tests::wait::wait_for("the job is measured", LIMIT, || {
            Some(cluster.refused(1, &job.split(' ').collect::<Vec<_>>()))
                .filter(|said| !said.contains("did not answer within"))
        });
        assert!(
            said.contains("the job needs up to 24 MiB, but disk") && said.contains("MiB free"),
            "{job}: {said}"
        );
        assert_eq!(state(), before, "{job}");
    }

    cluster.assert_content(1, VOLUME, &[(0..1, 3), (1..EXTENT_BLOCKS, 2)]);
    cluster.fill(VOLUME, 0..1, 4);

    cluster.run(1, &format!("image add zeros {}", path("zeros.raw")));
    let mut convert = std::process::Command::new("qemu-img");
    convert.args(["convert", "-S", "0", "-O", "qcow2", &path("zeros.raw"), &path("zeros.qcow2")]);
    assert!(convert.status().expect("qemu-img runs").success());
    cluster.run(1, &format!("image add preallocated {}", path("zeros.qcow2")));

    cluster.run(1, "volume clone wiped flat");
    cluster.run(1, "volume flatten flat");
    let left = cluster.metric(1, "holdfast_extents_for_new_data") as u64;
    assert!(left > LEFT_EXTENTS - JOB_EXTENTS / 2, "the zeros have taken space: {left} extents are left");

    cluster.run(1, "volume rollback demo recent --force");
    cluster.assert_content(1, VOLUME, &[(blocks, 2)]);

    // A rollback that has its space is stopped when a client takes that space.
    cluster.open(1, "ballast").trim(0, 64 << 20).expect("a discard");
    until("the space is back", LIMIT, || reported_free(&cluster) > 100 * MIB);
    let request = serde_json::json!({ "force": true });
    let task = cluster.post(1, "/v1/volumes/demo/snapshots/old/rollback", &request).expect("it starts");
    cluster.stop_worker(1, || true);

    let mut client = cluster.open(1, "ballast");
    let block = pattern::content(0, 1);
    assert!((0..1024).any(|extent| client.write(extent * MIB, &block).is_err()), "the disk fills up");
    let said = cluster.refused(1, &["task", "wait", &task["id"].to_string()]);
    assert!(said.contains("other writes have taken its space"), "{said}");

    cluster.run(1, &format!("disk evacuate {}", cluster.disk(1).display()));
    let status = cluster.run(1, "status");
    assert!(status.contains("cannot be evacuated") && status.contains("MiB of data)"), "{status}");
}
