//! Tests `holdfast why` after real failures. It must name the host and the cause once evidence exists, and
//! must not guess before that.

use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::namespaces::{Cut, isolated, simulate_reboot};
use holdfast_tests::process::Signal;
use holdfast_tests::record::record_skipped;
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;
use serde_json::Value;

/// Waits until the headline of `holdfast why` contains all of `words`, and returns the full output.
fn wait_headline(cluster: &Cluster, object: &str, words: &[&str]) -> Value {
    let mut account = Value::Null;
    until(&format!("{object}: {words:?}"), LIMIT, || {
        account = cluster.query_any(&["why", object]);
        let headline = account["headline"].as_str().unwrap_or_default();
        println!("{headline}");
        words.iter().all(|word| headline.contains(word))
    });
    account
}

/// The host `home` loses its power, and its VM restarts on `other`. `holdfast why` can name the cause only when `home` is
/// back, because the evidence is in its flight recorder.
#[test]
fn the_host_that_lost_its_power_is_named_and_the_cause_once_it_is_back() {
    isolated(|| {
        let mut cluster = Cluster::start(3);
        cluster.add_idle_image();
        cluster.run_vm("web", &[]);
        let home = cluster.wait_vm_runs("web", None);

        cluster.cut_power(home);
        let other = cluster.wait_vm_runs("web", Some(home));
        let on = format!("restarted on host-{other}");
        let host = format!("its host, host-{home}, ");
        let account = wait_headline(&cluster, "web", &[&on, &host, "became unreachable"]);
        assert_eq!(account["verdict"], "nothing-conclusive", "{account:#}");
        let missing = format!("the flight recorder of host-{home}");
        assert!(account["missing_evidence"].to_string().contains(&missing), "{account:#}");
        cluster.wait_diagnosed(other, &[&format!("Host host-{home} became unreachable"), "still silent"]);

        simulate_reboot(cluster.folder());
        cluster.start_host(home);
        let cause = "was reset or lost power at";
        let account = wait_headline(&cluster, "web", &[&on, &host, cause]);
        assert_eq!(account["verdict"], "cause-found", "{account:#}");
        println!("{}", cluster.cli(other, &["why", "web"]));

        cluster.cli(other, &["vm", "stop", "web"]);
        let history = cluster.cli(other, &["events", "--vm", "web"]);
        for line in [format!("starts on host-{other} (it ran on host-{home},"), "requested to stop".into()] {
            assert!(history.contains(&line), "{history}");
        }
        for noise in ["session", "this host", "host 1", "host 2", "host 3"] {
            assert!(!history.contains(noise), "{history}");
        }

        wait_headline(
            &cluster,
            &format!("host:{home}"),
            &[&format!("Host host-{home} {cause}"), "its daemon has been running since"],
        );
        cluster.wait_diagnosed(other, &[&format!("Host host-{home} {cause}")]);
    });
}

#[test]
fn a_partition_is_distinguished_from_a_power_loss() {
    isolated(|| {
        let cluster = Cluster::with(Options { namespaces: true, ..Options::new(3) });
        cluster.add_idle_image();
        cluster.run_vm("web", &[]);
        let home = cluster.wait_vm_runs("web", None);
        let others: Vec<usize> = (1..=3).filter(|host| *host != home).collect();
        cluster.namespaces().cut(home, &others, Cut::All);
        // Query another host, because the isolated host does not see the restart.
        until("the machine runs elsewhere", LIMIT, || {
            let vm = cluster.json(others[0], &["vm", "show", "web"]);
            vm["state"] == "running" && vm["host"] != home
        });
        cluster.namespaces().heal(home);
        wait_headline(&cluster, "web", &[&format!("its host, host-{home}, was cut off from the others at")]);
        cluster.wait_diagnosed(home, &[&format!("Host host-{home} was cut off from the others")]);
    });
}

#[test]
fn a_qemu_that_was_killed_is_named_with_its_host_and_so_is_a_host_without_memory() {
    let cluster = Cluster::start(3);
    cluster.add_idle_image();
    cluster.run_vm("web", &[]);
    let home = cluster.wait_vm_runs("web", None);

    cluster.signal_vms(home, Signal::Kill);
    let killed = format!("its QEMU on host-{home} was killed or crashed");
    wait_headline(&cluster, "web", &[&killed, "started again"]);
    cluster.wait_diagnosed(1, &["Virtual machine web", &killed]);

    let home = cluster.wait_vm_runs("web", None);
    let pids = cluster.vm_pids(home);
    let said = format!("<3>Out of memory: Killed process {} (qemu-system-x86) total-vm:1kB\n", pids[0]);
    if std::fs::write("/dev/kmsg", said).is_ok() {
        cluster.signal_vms(home, Signal::Kill);
        wait_headline(&cluster, "web", &[&format!("the kernel of host-{home} killed its QEMU")]);
    } else {
        record_skipped(
            "why.rs, a QEMU that the kernel killed",
            "./x test as root, where /dev/kmsg can be written",
        );
    }

    cluster.wait_vm_runs("web", None);
    cluster.cli(1, &["vm", "stop", "web"]);
    wait_headline(&cluster, "web", &["it was stopped by command"]);
    assert!(cluster.refused(1, &["why", "nothing"]).contains("no virtual machine, host or volume is named"));
}
