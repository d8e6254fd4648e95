//! Tests the start order with real guests, one of which has an agent.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::until;
use holdfast_tests::vms::WITH_AGENT;
use holdfast_tests::wait::LIMIT;
use serde_json::json;

/// Waits for the application, checks that the database was ready first, and returns the database's host.
fn assert_starts_in_order(cluster: &Cluster) -> usize {
    until("the application gets a host", 2 * LIMIT, || cluster.vm("app")["host"].is_u64());
    assert_eq!(cluster.vm("db")["start_order"]["is_ready"], true);
    cluster.wait_vm_runs("app", None);
    cluster.wait_vm_runs("db", None)
}

/// `app` starts after `db`, despite its priority. `db` has no HA, so it waits for its own host (`last`), which returns
/// last after a power cut. Finally the order is reversed, with a limit of 3 seconds that must expire.
#[test]
fn an_application_waits_for_its_database_after_a_power_cut_but_not_beyond_its_limit() {
    let mut cluster = Cluster::start(3);
    cluster.add_changed_image("agent", WITH_AGENT);
    cluster.add_idle_image();
    cluster.run(1, "vm create agent db --memory 192M --no-ha");
    cluster.create_vm("app", &["--priority", "9"]);
    cluster.run(1, "vm set db --ready agent");
    cluster.run(1, "vm set app --after db --wait 1h");
    assert!(cluster.refused(1, &["vm", "set", "db", "--after", "app"]).contains("no cycle"));

    cluster.run(1, "vm start app db");
    let last = assert_starts_in_order(&cluster);
    if cluster.vm("app")["host"] == last {
        cluster.run(1, "vm migrate app");
    }

    // The daemons die first, so that the map keeps both VMs as running.
    cluster.kill_all();
    (1..=3).for_each(|host| cluster.cut_power(host));
    let early = [last % 3 + 1, (last + 1) % 3 + 1];
    early.into_iter().for_each(|host| cluster.spawn(host));
    early.into_iter().for_each(|host| cluster.wait_responsive(host));
    until("the application says what it waits for", LIMIT, || {
        assert!(early.iter().all(|host| cluster.vm_pids(*host).is_empty()), "it has started");
        let app = cluster.vm("app");
        app["start_order"]["waits_for"] == json!(["db"]) && app["reason"].to_string().contains("waits for db")
    });

    cluster.start_host(last);
    assert_starts_in_order(&cluster);
    assert!(cluster.events("vm-started-early").is_empty());

    // The application has no agent, and thus never gets ready.
    cluster.run(1, "vm set app --remove-after db --ready agent");
    cluster.run(1, "vm set db --after app --wait 3s");
    cluster.run(1, "vm stop db");
    cluster.run(1, "vm start db");
    cluster.wait_alarm(1, "vm-started-early", "db had to start without app");
    until("the wait is explained", LIMIT, || cluster.run(1, "why vm:db").contains("waited in vain for app"));
}
