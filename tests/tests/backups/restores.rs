//! Tests restores from a damaged target, in place, and across interruptions.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{succeed, until};
use serde_json::json;

#[test]
fn a_restore_in_place_survives_interruptions_and_lists_its_losses() {
    let mut cluster = Cluster::with(Options { volume: "64M".into(), ..Options::new(1) });
    cluster.wait_for_snapshots();
    let folder = cluster.folder().to_string_lossy().into_owned();
    let shell = |script: &str| succeed("bash", &["-ec", &format!("cd {folder}; {script}")]);
    cluster.run(1, &format!("backup target add {folder}/repo"));
    // The data must not compress, so that the largest pack is the one that has it.
    shell("head -c 2M /dev/urandom > data");
    let data = std::fs::read(cluster.folder().join("data")).expect("the data");
    cluster.open(1, VOLUME).write(32 << 20, &data).expect("a write");
    cluster.fill(VOLUME, 0..16, 1);
    let stored = cluster.json(1, &["backup", "now", VOLUME]);
    cluster.fill(VOLUME, 8..2000, 2);

    // The index is lost, and one chunk is wrong.
    shell(
        "rm repo/index/*; echo wrong | dd of=$(ls -S repo/data/*/* | head -1) bs=1 seek=500000 conv=notrunc",
    );
    assert!(cluster.refused(1, &["backup", "restore", VOLUME, "--in-place"]).contains("--accept-loss"));
    until("the volume is held", LIMIT, || cluster.run(1, "--json alarm ls").contains("rollback-unfinished"));
    assert!(cluster.run(1, "volume snapshots demo").contains("before-restore-"));

    let id = stored["backup"]["id"].as_str().expect("an ID");
    let request = json!({ "name": VOLUME, "disk": VOLUME, "in_place": true, "accept_loss": true });
    let task = cluster
        .post(1, &format!("/v1/backup-targets/default/backups/{id}/restore"), &request)
        .expect("a task");
    cluster.stop_worker(1, || true);
    cluster.cut_power(1);
    shell("mv repo away");
    cluster.start_node(1);
    until("the restore waits", LIMIT, || cluster.log_tail(1).contains("a restore is interrupted"));
    shell("mv away repo");
    let done = cluster.json(1, &["task", "wait", &task["id"].to_string()]);
    assert_eq!(done["result"]["lost"], json!([{ "volume": VOLUME, "offset": 32 << 20, "length": 1 << 20 }]));
    cluster.assert_content(1, VOLUME, &[(0..16, 1), (16..8448, 0)]);
    cluster.fill(VOLUME, 0..1, 3);
}
