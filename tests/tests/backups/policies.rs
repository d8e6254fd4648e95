//! Tests backup policies with a real daemon and two targets.

use holdfast_tests::cluster::{Cluster, VOLUME};
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;

#[test]
fn each_target_has_its_own_policy_and_its_own_base() {
    let cluster = Cluster::start(1);
    cluster.wait_for_snapshots();
    cluster.fill(VOLUME, 0..2048, 1);
    for name in ["nas", "far"] {
        cluster.run(1, &format!("backup target add {} --name {name}", cluster.folder().join(name).display()));
        cluster.run(
            1,
            &format!("backup policy add {name} --all --volumes demo --target {name} --every 300d --keep 2"),
        );
    }
    until("both targets have a backup", LIMIT, || {
        let all = cluster.json(1, &["backup", "status"]);
        (0..2).all(|row| all[row]["last_ms"].is_u64() && all[row]["attempt"].is_object())
    });
    cluster.fill(VOLUME, 0..1, 2);
    for name in ["nas", "far"] {
        assert_eq!(cluster.json(1, &["backup", "now", VOLUME, "--target", name])["read_bytes"], 4 << 20);
    }
    assert_eq!(cluster.snapshots(VOLUME).len(), 2);

    let changed = cluster.run(1, "backup policy set nas --at 02:30 --zone Europe/Berlin --keep-monthly 12");
    assert!(changed.contains("02:30 Europe/Berlin, keeping 2 latest and 12 monthly"), "{changed}");
    assert!(cluster.refused(1, &["backup", "policy", "set", "nas", "--zone", "Mars"]).contains("unknown"));
    assert!(cluster.refused(1, &["backup", "target", "rm", "far", "--yes"]).contains("policy far"));
    cluster.run(1, "backup policy rm far");
    cluster.run(1, "backup target rm far --yes");
    assert_eq!(cluster.snapshots(VOLUME).len(), 1);
}
