//! Tests two hosts with a tie-breaker, as docs/manual/two-hosts.md describes them.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::namespaces::{Cut, isolated};
use holdfast_tests::nbd::{Client, Command};
use holdfast_tests::pattern::{BLOCK, assert_version, content};
use holdfast_tests::until;
use holdfast_tests::vms::HeartbeatReader;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::writer::{WritePlan, Writer};
use serde_json::json;
use std::time::Instant;

const TIE_BREAKER: usize = 3;

fn pair(options: Options) -> Cluster {
    let mut cluster = Cluster::with(options);
    cluster.add_tie_breaker();
    cluster.ask_first(TIE_BREAKER);
    cluster
}

fn connect(cluster: &Cluster, host: usize) -> Client {
    Client::connect(cluster.address(host), VOLUME, LIMIT).expect("the export opens")
}

fn refusal(cluster: &Cluster, line: &str) -> String {
    cluster.refused(TIE_BREAKER, &Vec::from_iter(line.split(' ')))
}

fn wait_for_health(cluster: &Cluster) {
    until("the cluster is healthy", LIMIT, || cluster.has_health("healthy"));
}

/// Waits until a guest with a generation above `generation` writes and verifies its disk. Returns the new generation.
fn wait_for_guest(cluster: &Cluster, generation: u64) -> u64 {
    let mut beats = HeartbeatReader::connect(cluster, TIE_BREAKER, "web");
    let first = beats.wait_newer_than(generation);
    beats.wait_more(&first, 3).generation
}

/// Hosts 1 and 2 have the copies, and host 3 is a tie-breaker. Each round cuts the power of the VM's host. `3 - host` is
/// the other of the two, on which the writer and the VM must go on.
#[test]
fn a_guest_and_a_writer_survive_the_loss_of_either_host() {
    let mut cluster = pair(Options::new(2));
    cluster.add_image();
    cluster.run_vm("web", &[]);

    let volumes = cluster.json(1, &["volume", "ls"]);
    assert!(volumes.as_array().unwrap().iter().all(|volume| volume["copies"] == 2), "{volumes}");
    assert!(refusal(&cluster, "vm migrate web --to host-3").contains("tie-breaker"));

    let mut generation = wait_for_guest(&cluster, 0);
    for _ in 0..2 {
        wait_for_health(&cluster);
        let host = cluster.wait_vm_runs("web", None);
        let writer = Writer::start(WritePlan::through(&cluster, 3 - host));
        writer.wait_more(50, LIMIT);

        let moment = Instant::now();
        cluster.cut_power(host);
        cluster.wait_behind(host);
        writer.wait_more(50, LIMIT);
        let report = writer.stop();
        println!("longest wait of a write: {:?}", report.longest_wait_since(moment));

        assert!(refusal(&cluster, "volume create more --size 1M").contains("down"));
        assert_eq!(cluster.wait_vm_runs("web", Some(host)), 3 - host);
        generation = wait_for_guest(&cluster, generation);

        cluster.start_host(host);
        report.assert_intact(&cluster, &[host]);
    }

    wait_for_health(&cluster);
    cluster.assert_copies_equal();
}

/// Hosts 1 and 2 have the copies, and host 3 is a tie-breaker. One writer runs through a cut between the two, two
/// maintenances and the tie-breaker's death. A full host then replaces the tie-breaker.
#[test]
fn io_continues_through_a_cut_link_maintenance_and_the_growth_to_three_hosts() {
    isolated(|| {
        let mut cluster = pair(Options { namespaces: true, ..Options::new(2) });
        cluster.namespaces().plug(&[1, 2], "guests");
        cluster.run(1, "network add lan --uplink guests");
        until("the network needs no tie-breaker", LIMIT, || {
            cluster
                .try_cli(1, &["network", "check"])
                .is_ok_and(|said| said.contains("unused") && said.contains("No faults"))
        });

        let place = cluster.folder().join("more").display().to_string();
        for line in [format!("disk add {place}:1G"), format!("backup target add {place}")] {
            assert!(refusal(&cluster, &line).contains("host-3 is a tie-breaker"), "{line}");
        }
        until("there is no problem", LIMIT, || cluster.query_any(&["status"])["problems"] == json!([]));

        let writer = Writer::start(WritePlan::through(&cluster, 1));
        cluster.namespaces().cut(1, &[2], Cut::All);
        until("the tie-breaker relays", LIMIT, || cluster.metric(TIE_BREAKER, "holdfast_relays") > 0.0);
        writer.wait_more(50, LIMIT);
        until("both copies are in sync", LIMIT, || cluster.has_health("degraded"));
        cluster.namespaces().heal(1);

        for (host, name) in [(2, "host-2"), (TIE_BREAKER, "host-3")] {
            wait_for_health(&cluster);
            let plan = cluster.json(1, &["host", "maintenance", "on", name]);
            assert!(plan["stop_blocks_writes"] == false && plan["stop_loses_majority"] == false, "{plan}");
            cluster.stop_host(host);
            writer.wait_more(50, LIMIT);
            cluster.start_host(host);
            cluster.cli(1, &["host", "maintenance", "off", name]);
        }

        wait_for_health(&cluster);
        cluster.kill(TIE_BREAKER);
        cluster.wait_down(1, TIE_BREAKER);
        writer.wait_more(50, LIMIT);
        let report = writer.stop();

        let new = cluster.add_host("1G", None);
        assert_eq!(cluster.events("default-copies-rose").len(), 1);
        cluster.run(1, "host rm host-3");
        cluster.run(1, "volume set demo --copies 3");
        until("the third copy is built", LIMIT, || cluster.copies().0.len() == 3 && cluster.is_healthy());
        report.assert_intact(&cluster, &[new]);
    });
}

/// Writes `version` to the `survivor` alone. Then kills the survivor's daemon, and starts that of the other host.
fn leave_only_the_stale_copy(cluster: &mut Cluster, survivor: usize, version: u64) {
    let other = 3 - survivor;
    cluster.kill(other);
    connect(cluster, survivor).write(0, &content(0, version)).expect("a write");
    until("all volumes continue on one copy", LIMIT, || {
        let status = cluster.query_any(&["status"]);
        status["health"] == "degraded" && status.to_string().contains("copies-missing")
    });
    cluster.kill(survivor);
    cluster.start_host(other);
}

#[test]
fn a_read_waits_for_the_survivor_instead_of_getting_stale_data() {
    let mut cluster = pair(Options::new(2));
    leave_only_the_stale_copy(&mut cluster, 1, 2);
    let mut client = connect(&cluster, 2);
    let read = client.send(Command::Read, 0, BLOCK as u32, &[]).expect("a request");
    cluster.wait_alarm(2, "copies-stale", "bring back host-1");
    assert_eq!(cluster.query_any(&["status"])["health"], "stalled");
    assert!(refusal(&cluster, "volume salvage --all --yes").contains("no volume can be salvaged"));
    assert!(refusal(&cluster, "host lost host-1 --yes").contains("--accept-loss"));
    cluster.start_host(1);
    assert_version(0, &client.reply(read, BLOCK).expect("the read ends"), 2);
    wait_for_health(&cluster);
}

/// The `survivor` runs the VM, takes version 2 of a block alone, and then fails too. The operator salvages the stale copy
/// of `other`, which has version 1. When the survivor returns, its later write must not reappear.
///
/// The VM has three processes in turn. The first, `old_guest`, remains on the survivor, because only that host's daemon is
/// killed. The salvage is therefore refused until the operator confirms that the host is off. The second process then
/// starts on `other` with the generation `hanging`, and waits for its disk. The salvage ends it, and a third one boots
/// from the salvaged copy. The first process must end once the survivor's daemon is back.
#[test]
fn an_operator_accepts_the_loss_and_the_old_survivor_returns_without_its_writes() {
    let mut cluster = pair(Options::new(2));
    cluster.add_image();
    cluster.run_vm("web", &[]);
    let survivor = cluster.wait_vm_runs("web", None);
    let generation = wait_for_guest(&cluster, 0);
    let other = 3 - survivor;
    let old_guest = cluster.vm_pids(survivor);

    connect(&cluster, other).write(0, &content(0, 1)).expect("a write");
    wait_for_health(&cluster);
    leave_only_the_stale_copy(&mut cluster, survivor, 2);
    cluster.wait_alarm(other, "copies-stale", "holdfast volume salvage --all");

    let lost = format!("host lost host-{survivor} --accept-loss");
    assert!(refusal(&cluster, &lost).contains("loses the writes to volumes demo, "));
    cluster.run(other, &format!("{lost} --yes"));

    assert!(refusal(&cluster, "volume salvage --all --yes").contains("confirm-off"));
    cluster.run(other, &format!("host confirm-off host-{survivor} --yes"));
    // The VM now starts on `other`. Its process hangs on the stale disk, and must not outlive the salvage.
    until("the VM has a new process", LIMIT, || !cluster.vm_pids(other).is_empty());
    let hanging = cluster.vm("web")["generation"].as_u64().unwrap();
    assert!(hanging > generation);
    assert!(refusal(&cluster, "volume salvage --all").contains("cuts the power of virtual machine web"));

    cluster.run(other, "volume salvage --all --yes");
    let mut client = connect(&cluster, other);
    assert_version(0, &client.read(0, BLOCK).expect("a read"), 1);
    client.write(BLOCK as u64, &content(1, 3)).expect("a write");
    wait_for_guest(&cluster, hanging);

    cluster.start_host(survivor);
    wait_for_health(&cluster);
    until("the old guest has ended", LIMIT, || {
        cluster.vm_pids(survivor).iter().all(|pid| !old_guest.contains(pid))
    });
    cluster.assert_copies_equal();

    cluster.cut_power(other);
    let blocks = connect(&cluster, survivor).read(0, 2 * BLOCK).expect("a read");
    assert!(blocks == [content(0, 1), content(1, 3)].concat());
}
