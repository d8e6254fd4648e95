//! Tests rehearsals with a real guest and its agent.

use crate::histories::add_cheap_target;
use crate::status;
use holdfast_tests::cluster::Cluster;
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;
use serde_json::{Value, json};

fn rehearsals(cluster: &Cluster) -> Value {
    status(cluster, "web")["rehearsals"].take()
}

fn wait_until_the_copy_is_gone(cluster: &Cluster) {
    until("the copy is gone", LIMIT, || {
        !cluster.run(1, "vm ls").contains("rehearsal") && cluster.vm_pids(1).is_empty()
    });
    for list in ["volume ls", "bin ls", "backup ls"] {
        assert!(!cluster.run(1, list).contains("rehearsal"), "{list}");
    }
}

/// A rehearsal boots a temporary copy of a backed-up VM. The first one passes, the second fails, and the third is
/// interrupted, which counts as postponed. The copy must vanish each time.
#[test]
fn a_policy_boots_a_backup_a_broken_one_raises_an_alarm_and_no_copy_stays() {
    let mut cluster = Cluster::start(1);
    cluster.wait_for_snapshots();
    cluster.add_changed_image("agent", holdfast_tests::vms::WITH_AGENT);
    cluster.run(1, "vm create agent web --memory 192M");
    add_cheap_target(&cluster, "default", &cluster.folder().join("repo"));

    cluster.run(
        1,
        "backup policy add nightly --all --except-volumes demo --except-images agent --every 300d --keep 2",
    );
    assert!(cluster.run(1, "backup policy set nightly --rehearse weekly").contains("rehearses every 7d"));
    until("the backup is stored", LIMIT, || status(&cluster, "web")["last_ms"].is_u64());
    until("the backup is rehearsed", LIMIT, || rehearsals(&cluster)["last"].is_object());
    let passed = rehearsals(&cluster)["last"].take();
    assert_eq!(passed["confirmed"], true, "{passed}");
    wait_until_the_copy_is_gone(&cluster);

    // Overwrite the boot block, so that the next backup cannot boot.
    cluster.fill("web", 0..1, 0);
    cluster.run(1, "backup create web");
    let said = cluster.refused(1, &["backup", "rehearse", "web", "--wait", "1s"]);
    assert!(said.contains("loaded no system") && said.contains("the original has one"), "{said}");
    until("the alarm is raised", LIMIT, || cluster.run(1, "--json alarm ls").contains("rehearsal-failed"));
    wait_until_the_copy_is_gone(&cluster);

    // The guest of the rehearsal outlives its daemon, and the next daemon must end that guest.
    let task = cluster.post(1, "/v1/backups/web/rehearsals/default", &json!({})).expect("a task");
    let copy = format!("web-rehearsal-{}", task["id"]);
    until("the copy runs", LIMIT, || {
        cluster.request(1, "GET", &format!("/v1/vms/{copy}")).is_some_and(|vm| vm["state"] == "running")
    });
    assert!(cluster.vm(&copy)["temporary"] == true && cluster.vm("web")["temporary"] == false);
    for command in [vec!["backup", "create", &copy], vec!["vm", "snapshot", "create", &copy]] {
        assert!(cluster.refused(1, &command).contains("temporary copy"), "{command:?}");
    }

    cluster.kill(1);
    cluster.start_host(1);
    wait_until_the_copy_is_gone(&cluster);
    let after = rehearsals(&cluster);
    assert!(after["passed"] == passed && after["postponed"].is_string(), "{after}");

    cluster.run(1, &format!("backup screen web {}/web.png", cluster.folder().display()));
    assert!(std::fs::read(cluster.folder().join("web.png")).expect("a picture").starts_with(b"\x89PNG"));
}
