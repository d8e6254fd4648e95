//! Tests the shutdown of the whole cluster, and its next start.

use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::namespaces::isolated;
use holdfast_tests::systemd::SystemdHost;
use holdfast_tests::vms::POLITE;
use holdfast_tests::wait::{LIMIT, assert_in_time};
use holdfast_tests::{run, until};
use serde_json::Value;

/// A boot sector that only sleeps.
const DEAF: [u8; 4] = [0xfb, 0xf4, 0xeb, 0xfc];

fn add_images(cluster: &Cluster) {
    cluster.add_boot_sector("polite", &POLITE.concat());
    cluster.add_boot_sector("deaf", &DEAF);
}

fn list(cluster: &Cluster, host: usize, command: &[&str], pointer: &str, field: &str) -> Vec<Value> {
    let answer = cluster.json(host, command);
    answer
        .pointer(pointer)
        .and_then(Value::as_array)
        .expect("a list")
        .iter()
        .map(|it| it[field].clone())
        .collect()
}

fn problems(cluster: &Cluster, host: usize) -> Vec<Value> {
    list(cluster, host, &["status"], "/problems", "code")
}

/// The VMs `db` and `app` run on the host `last`, which boots last after a shutdown of the cluster. They must wait for it
/// instead of failing over. `app` depends on `db`, so it ends first and starts second.
#[test]
fn the_vms_that_ran_return_to_their_hosts_although_these_boot_one_by_one() {
    let mut cluster = Cluster::with(Options { copies: Some(2), ..Options::new(3) });
    add_images(&cluster);
    for line in ["run polite db --no-ha", "run polite app", "create polite spare"] {
        cluster.run(1, &format!("vm {line} --memory 128M"));
    }
    cluster.run(1, "vm set app --after db");

    let homes = |cluster: &Cluster| ["db", "app"].map(|name| cluster.wait_vm_runs(name, None));
    // The leader would not put both VMs on one host by itself.
    let [last, _] = homes(&cluster);
    until("the VMs share a host", LIMIT, || {
        homes(&cluster) == [last; 2]
            || cluster.try_cli(1, &["vm", "migrate", "app", "--to", &last.to_string()]).is_ok()
    });

    assert!(!list(&cluster, 1, &["task", "ls"], "", "actor").contains(&Value::Null));
    assert_eq!(list(&cluster, 1, &["cluster", "shutdown", "--dry-run"], "/vms", "name"), ["app", "db"]);

    // All three hosts get the command at the same time.
    std::thread::scope(|scope| {
        let cluster = &cluster;
        for host in 1..=3 {
            scope.spawn(move || cluster.run(host, "cluster shutdown"));
        }
    });
    for host in 1..=3 {
        assert!(cluster.wait_exit(host).success() && cluster.vm_pids(host).is_empty());
    }
    assert!(cluster.run(1, "cluster shutdown").contains("already stopped"));

    let [first, second] = [last % 3 + 1, (last + 1) % 3 + 1];
    cluster.start_host(first);
    assert_eq!(problems(&cluster, first), ["cluster-shutdown"]);

    cluster.start_host(second);
    cluster.wait_alarm(first, "cluster-shutdown", "");
    cluster.wait_down(first, last);
    assert_eq!(problems(&cluster, first), ["cluster-shutdown"]);

    cluster.start_host(last);
    assert_eq!(homes(&cluster), [last; 2]);
    assert_eq!(cluster.vm("spare")["state"], "stopped");

    let [db, app] = ["db", "app"].map(|name| cluster.vm(name));
    assert!(db["generation"].as_u64() < app["generation"].as_u64(), "{db} {app}");
    let ends = cluster.events("vm-ended");
    let end = |name| ends.iter().position(|event| event["message"].to_string().contains(name)).expect(name);
    assert!(end(" app ") < end(" db "), "{ends:?}");
    assert!(cluster.run(1, "why app").contains("with the whole cluster"));
    cluster.wait_healthy();
}

/// The guest `web` obeys the power button, and `old` ignores it. The first shutdown is cancelled. The second forces `old`
/// off, whose host `lost` then stays away. The third runs on the only remaining host.
#[test]
fn a_shutdown_can_be_cancelled_reports_what_went_wrong_and_needs_no_majority() {
    let mut cluster = Cluster::start(3);
    add_images(&cluster);
    cluster.run(1, "vm run polite web --memory 128M");
    cluster.run(1, "vm run deaf old --memory 128M");
    let limited = cluster.json(1, &["api-token", "create", "desk", "--tag", "office"]);
    let [_, lost] = ["web", "old"].map(|name| cluster.wait_vm_runs(name, None));

    std::thread::scope(|scope| {
        let command = scope.spawn(|| cluster.refused(1, &["cluster", "shutdown"]));
        until("a guest is off", LIMIT, || cluster.vm("web")["ended"]["cause"] == "cluster-shutdown");
        assert!(cluster.run(1, "status").contains("none; no VM restarts"));
        let bearer = format!("Authorization: Bearer {}", limited["token"].as_str().expect("a token"));
        let url = format!("https://{}:7402/v1/watch", cluster.address(1));
        until("a role on a tag sees the shutdown", LIMIT, || {
            let script = r#"curl -skN -m 2 -H "$0" "$1" | grep -q cluster-shutdown"#;
            run("sh", &["-c", script, &bearer, &url]).is_ok()
        });

        cluster.run(2, "cluster resume");
        assert!(command.join().unwrap().contains("was cancelled"));
    });
    cluster.wait_vm_runs("web", None);
    assert!(cluster.vm("old")["ended"].is_null());

    let shut_down = |cluster: &Cluster, host| {
        let said =
            cluster.try_cli(host, &["cluster", "shutdown", "--deadline", "24s", "--wait-for-hosts", "10s"]);
        assert_in_time(said.as_ref().is_ok_and(|said| said.contains("Forced off")), format!("{said:?}"));
    };

    shut_down(&cluster, lost);
    (1..=3).for_each(|host| _ = cluster.wait_exit(host));
    (1..=3).filter(|host| *host != lost).for_each(|host| cluster.start_host(host));
    let home = cluster.wait_vm_runs("old", Some(lost));
    assert!(problems(&cluster, home).contains(&"host-down".into()));
    cluster.wait_alarm(home, "vm-forced-off", "old");

    let other = (1 + 2 + 3) - home - lost;
    cluster.cut_power(other);
    shut_down(&cluster, home);
    assert!(cluster.wait_exit(home).success() && cluster.vm_pids(home).is_empty());
    [home, other].into_iter().for_each(|host| cluster.start_host(host));
    assert_eq!(cluster.wait_vm_runs("old", None), home);
    cluster.wait_vm_runs("web", None);
}

#[test]
fn systemd_revives_no_daemon_and_the_vm_returns_after_the_next_boot() {
    isolated(|| {
        let mut cluster = Cluster::with(Options { namespaces: true, ..Options::new(1) });
        let mut host = SystemdHost::join(&mut cluster);
        add_images(&cluster);
        cluster.run(1, "vm run polite web --memory 128M");
        until("the VM runs under systemd", LIMIT, || {
            cluster.wait_vm_runs("web", None) == 2
                || cluster.try_cli(1, &["vm", "migrate", "web", "--to", "2"]).is_ok()
        });

        // This client reconnects until it is refused.
        host.succeed(&[
            "systemd-run",
            "--unit=client",
            "bash",
            "-c",
            "while : </dev/tcp/127.0.0.1/10809; do sleep 0.05; done",
        ]);

        host.succeed(&["holdfast", "cluster", "shutdown"]);
        until("the units have stopped", LIMIT, || {
            let states = host.succeed(&[
                "systemctl",
                "show",
                "-P",
                "ActiveState",
                "holdfast.service",
                "holdfast.socket",
                "client",
            ]);
            states.split_whitespace().eq(["inactive"; 3])
        });

        host.power_off();
        cluster.wait_exit(1);
        cluster.start_host(1);
        let host = host.crash(|_| ());
        host.succeed(&["systemctl", "start", "holdfast"]);
        assert_eq!(cluster.wait_vm_runs("web", None), 2);
        assert_eq!(cluster.vm("web")["ended"]["cause"], "cluster-shutdown");
    });
}
