//! Follows docs/manual/placement.md with real QEMU processes. The guests boot nothing.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::process::StoppedThread;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{succeed, until, wait_for};
use serde_json::json;
use std::time::Duration;

const GROUP: [&str; 2] = ["app", "database"];

fn cli(cluster: &Cluster, line: &str) -> String {
    cluster.cli(1, &Vec::from_iter(line.split(' ')))
}

fn assert_has(text: String, words: &str) {
    assert!(text.contains(words), "{text}");
}

fn settled_hosts<const N: usize>(cluster: &Cluster, vms: [&str; N]) -> [usize; N] {
    until("no VM migrates", LIMIT, || vms.iter().all(|vm| cluster.vm(vm)["migration_target"].is_null()));
    vms.map(|vm| cluster.wait_vm_runs(vm, None))
}

/// The first rule keeps two VMs apart, and the second confines them to hosts 2 and 3. When the host `lost` fails, its VM
/// waits as long as the first rule is strict. Otherwise it joins the other VM on `kept`, and moves back when its host
/// returns.
#[test]
fn a_rule_yields_to_a_failure_and_is_mended_and_vms_return_after_maintenance() {
    let mut cluster = Cluster::start(3);
    for vm in ["dc1", "dc2"] {
        cli(&cluster, &format!("vm create {vm} --disk 1M --memory 64M"));
    }

    cli(&cluster, "rule add dcs --apart dc1,dc2");
    cli(&cluster, "rule add licence --vms dc1,dc2 --only-on 2,3 --strict");
    assert_has(cluster.refused(1, &["rule", "add", "both", "--together", "dc1,dc2"]), "rule dcs would keep");

    cli(&cluster, "vm start dc1 dc2");
    let hosts = |cluster: &Cluster| ["dc1", "dc2"].map(|vm| cluster.wait_vm_runs(vm, None));
    let [lost, kept] = hosts(&cluster);
    assert_eq!([lost.min(kept), lost.max(kept)], [2, 3]);
    assert_has(cluster.refused(1, &["vm", "migrate", "dc1", "--to", "1"]), "would break rule licence");
    assert_has(cli(&cluster, &format!("ha what-if {lost}")), "this breaks rule dcs");

    cli(&cluster, "rule set dcs --strict");
    cluster.cut_power(lost);
    cluster.wait_down(1, lost);
    until("the VM and its problem name a rule", LIMIT, || {
        [cluster.vm("dc1"), cluster.json(1, &["status"])]
            .iter()
            .all(|it| it.to_string().contains("the strict rule dcs"))
    });

    cli(&cluster, "rule set dcs --no-strict");
    assert_eq!(cluster.wait_vm_runs("dc1", Some(lost)), kept);
    assert_has(cluster.json(1, &["status"]).to_string(), "rule-broken");

    cluster.start_host(lost);
    until("the rule is mended", 2 * LIMIT, || cluster.json(1, &["rule", "show", "dcs"])["broken"].is_null());
    assert_eq!(hosts(&cluster), [lost, kept]);
    until("the migration is explained", LIMIT, || cli(&cluster, "why dc1").contains(", to keep rule dcs."));

    cli(&cluster, "rule rm licence --yes");
    cli(&cluster, &format!("host maintenance on {kept}"));
    assert_eq!(hosts(&cluster), [lost, 1]);
    assert_has(cli(&cluster, &format!("host maintenance off {kept} --return-vms")), "They have returned.");
    assert_eq!(hosts(&cluster), [lost, kept]);
    assert_has(cli(&cluster, "vm rebalance --dry-run"), "No further migration");

    for (host, room) in [(1, "room-a"), (2, "room-b"), (3, "room-b")] {
        cli(&cluster, &format!("host set {host} --failure-domain {room}"));
    }
    assert_has(cli(&cluster, "rule add home --vms dc2 --only-in room-b"), "only-in room-b");
    assert_has(cli(&cluster, "rule add rooms --apart dc1,dc2 --by-domain"), "apart by domain");
    until("the VMs are in different rooms", LIMIT, || hosts(&cluster) == [1, kept]);
    assert_has(cluster.refused(1, &["rule", "set", "home", "--add-domains", "attic"]), "domain attic");
}

/// Two operators request migrations to the same host, and a strict rule admits only one of them. The requests wait for the
/// paused leader, so both are planned on the same map. Either may win, so the race is repeated until the group has lost.
#[test]
fn a_group_that_loses_a_race_for_a_host_stays_together() {
    const VMS: [&str; 3] = ["app", "db", "rival"];
    let cluster = Cluster::start(3);
    for vm in VMS {
        cli(&cluster, &format!("vm create {vm} --disk 1M --memory 64M"));
    }

    cli(&cluster, "rule add pair --together app,db --strict");
    cli(&cluster, "rule add rivals --apart db,rival --strict");
    cli(&cluster, "vm start app db rival");

    until("the group loses the race", 3 * LIMIT, || {
        let [_, db, rival] = settled_hosts(&cluster, VMS);
        let free = (6 - db - rival).to_string();
        let leader = cluster.leader();
        let migrate = |vm| cluster.try_cli(leader, &["vm", "migrate", vm, "--to", &free]);

        let paused = StoppedThread::main_thread_of(cluster.pid(leader));
        let answer = std::thread::scope(|scope| {
            scope.spawn(|| migrate("rival"));
            let group = scope.spawn(|| migrate("db"));
            // The pause is the fault, and is shorter than an election's timeout.
            std::thread::sleep(Duration::from_millis(400));
            drop(paused);
            group.join().expect("the command ends")
        });

        let [app, db, _] = settled_hosts(&cluster, VMS);
        assert_eq!(app, db, "{answer:?}");
        answer.is_err_and(|said| said.contains("rule rivals"))
    });
}

/// Starts a cluster on which the group of `app` and `database` runs.
fn cluster_with_group() -> Cluster {
    let cluster = Cluster::start(3);
    for vm in GROUP {
        cli(&cluster, &format!("vm create {vm} --disk 1M --memory 64M"));
    }
    cli(&cluster, "rule add pair --together app,database --strict");
    cli(&cluster, "vm start app database");
    cluster
}

/// The gaps aim the migration at three moments: before the start, while the leader plans it, and before its QEMU runs.
#[test]
fn a_group_stays_together_if_one_member_starts_as_another_migrates() {
    let cluster = cluster_with_group();
    for gap_ms in [0, 5, 15, 40] {
        cli(&cluster, "vm stop app");
        std::thread::scope(|scope| {
            scope.spawn(|| cluster.post(1, "/v1/vms/app/start", &json!({})).expect("the start is accepted"));
            std::thread::sleep(Duration::from_millis(gap_ms));
            cluster.post(1, "/v1/vms/database/migrate", &json!({}));
        });

        let [app, database] = settled_hosts(&cluster, GROUP);
        assert_eq!(app, database);
    }
}

#[test]
fn the_migration_of_a_group_ends_with_its_last_member_and_names_a_failure() {
    let cluster = cluster_with_group();
    // Stops the QEMU of `database` and calls `begin`. Returns that QEMU's PID once `app` has arrived alone.
    let hold_follower = |begin: &mut dyn FnMut()| {
        let [host, _] = settled_hosts(&cluster, GROUP);
        let arguments =
            |pid: &String| std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let qemu = cluster.vm_pids(host).into_iter().find(|pid| arguments(pid).contains("database"));
        let qemu = qemu.expect("its QEMU runs");

        succeed("kill", &["-STOP", &qemu]);
        begin();
        until("app has arrived", LIMIT, || {
            let app = cluster.vm("app");
            app["host"] != host && app["migration_target"].is_null()
        });
        qemu
    };

    let batch = json!({"names": GROUP, "work": {"migrate": {}}});
    let qemu = hold_follower(&mut || _ = cluster.post(1, "/v1/vm-batch", &batch).expect("the batch begins"));
    succeed("kill", &["-CONT", &qemu]);
    let batch = wait_for("the batch has ended", LIMIT, || {
        let batch = cluster.request(1, "GET", "/v1/vm-batch")?["batch"].take();
        (batch["waiting"] == 0 && batch["active"] == json!([])).then_some(batch)
    });
    assert_eq!(batch["done"], 2, "{batch}");

    std::thread::scope(|scope| {
        let mut command = None;
        let qemu = hold_follower(&mut || {
            command = Some(scope.spawn(|| cluster.refused(1, &["vm", "migrate", "app"])));
        });

        let tasks = cluster.json(1, &["task", "ls"]);
        let task = tasks.as_array().into_iter().flatten().find(|task| task["vm"] == "database");
        cli(&cluster, &format!("task cancel {}", task.expect("the follower migrates")["id"]));
        succeed("kill", &["-CONT", &qemu]);

        let said = command.expect("it has begun").join().expect("the command fails");
        assert_has(said, "move virtual machine database");
    });
}
