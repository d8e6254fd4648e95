//! Tests a rolling upgrade with planned stops. A concurrent writer must see no errors.
//!
//! The earlier build must support [`Format::OLDEST_SERVED`]. It may have the same format as this build, or be this build.

use holdfast_cluster::{ClusterMap, Format};
use holdfast_consensus::StoppedControl;
use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::namespaces::isolated;
use holdfast_tests::process::binary;
use holdfast_tests::systemd::SystemdHost;
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::writer::{WritePlan, Writer};
use holdfast_types::HostId;
use std::collections::BTreeSet;
use std::path::PathBuf;

pub const CONFIRM: &[&str] = &["cluster", "confirm-upgrade", "--yes"];
const CLONE: &[&str] = &["volume", "clone", "made-0-1", "last", "--copies", "1"];

pub fn earlier_program() -> PathBuf {
    std::env::var_os("HOLDFAST_EARLIER")
        .expect("HOLDFAST_EARLIER names the program of an earlier version")
        .into()
}

pub fn stored_map(cluster: &Cluster, n: usize) -> ClusterMap {
    let stopped = StoppedControl::open(&cluster.dir(n).join("control"), HostId(n as u16));
    stopped.expect("this build reads the database").map().clone()
}

/// Uses the requests whose messages differ between the formats, through each host.
fn use_through_every_host(cluster: &Cluster, round: usize) {
    for via in 1..=3 {
        let name = format!("made-{round}-{via}");
        cluster.cli(via, &["volume", "create", &name, "--size", "4M"]);
        cluster.wait_healthy();
        cluster.cli(via, &["volume", "check", &name]);

        cluster.cli(via, &["volume", "snapshot", "create", VOLUME, &name]);
        cluster.cli(via, &["volume", "snapshot", "rm", VOLUME, &name, "--yes"]);
    }
}

/// Each step restarts one host with the old or the new program. The cluster map keeps its earlier format until the
/// operator confirms the upgrade. If the format then changes, the old program must refuse to start.
#[test]
#[ignore = "needs the program of an earlier version: ./x test upgrade"]
fn hosts_are_upgraded_one_by_one_under_a_writer_and_only_the_confirmation_prevents_a_downgrade() {
    let earlier = earlier_program();
    let mut cluster = Cluster::with(Options { program: earlier.clone(), ..Options::new(3) });
    cluster.add_idle_image();
    cluster.run_vm("guest", &[]);
    let writer = Writer::start(WritePlan::through_any(&cluster, &[1, 2, 3]));
    writer.wait_more(300, LIMIT);

    // The owner is upgraded last, so that upgraded replicas serve an owner of the earlier version. After all hosts have
    // run the new version together, the first host is downgraded and upgraded again.
    let owner = cluster.owner(0);
    let first = owner % 3 + 1;
    let second = (owner + 1) % 3 + 1;
    let old = earlier.as_path();
    let new = binary();
    let steps = [(first, new), (second, new), (owner, new), (first, old), (first, new)];

    let mut earlier_format = None;
    let mut not_upgraded = BTreeSet::from([1, 2, 3]);
    for (step, (host, program)) in steps.into_iter().enumerate() {
        cluster.cli(host, &["host", "stop"]);
        assert!(cluster.wait_exit(host).success());
        let format = stored_map(&cluster, host).format;
        assert_eq!(*earlier_format.get_or_insert(format), format, "nobody has confirmed the upgrade");

        cluster.install(host, program);
        cluster.start_host(host);
        cluster.wait_healthy();
        if program == new {
            not_upgraded.remove(&host);
        } else {
            not_upgraded.insert(host);
        }

        // The guest migrates between the versions in both directions.
        for to in [host, owner] {
            if cluster.wait_vm_runs("guest", None) != to {
                cluster.cli(host, &["vm", "migrate", "guest", "--to", &to.to_string()]);
            }
        }
        use_through_every_host(&cluster, step);
        writer.wait_more(300, LIMIT);

        if format != Format::KNOWN {
            check_confirmation_is_pending(&cluster, &not_upgraded);
        }
    }

    let earlier_format = earlier_format.expect("a host was stopped");
    confirm_upgrade(&cluster, earlier_format);

    use_through_every_host(&cluster, steps.len());
    writer.wait_more(300, LIMIT);
    cluster.wait_healthy();
    cluster.cli(1, &["vm", "stop", "guest"]);
    let report = writer.stop();
    report.assert_intact(&cluster, &[1, 2, 3]);
    cluster.assert_copies_equal();

    // Each call of `use_through_every_host` has created one volume through each of the three hosts.
    cluster.kill_all();
    for map in (1..=3).map(|n| stored_map(&cluster, n)) {
        let made = map.volumes.values().filter(|volume| volume.name.starts_with("made-")).count();
        assert_eq!((map.format, made), (Format::KNOWN, 3 * (steps.len() + 1)));
    }

    cluster.install(1, old);
    if earlier_format != Format::KNOWN {
        assert_earlier_version_refuses_to_start(&mut cluster);
        cluster.install(1, new);
    }

    (1..=3).for_each(|n| cluster.spawn(n));
    (1..=3).for_each(|n| cluster.wait_responsive(n));
    cluster.wait_healthy();
    cluster.assert_copies_equal();
    report.verify(cluster.address(1));

    println!(
        "figure: rolling upgrade from format {earlier_format} to {}: {} requests, no write lost, longest wait {:.2?}",
        Format::KNOWN,
        report.answered(),
        report.longest_wait()
    );
}

/// Checks that the cluster asks for the confirmation once all hosts are upgraded, and refuses it before.
fn check_confirmation_is_pending(cluster: &Cluster, not_upgraded: &BTreeSet<usize>) {
    if not_upgraded.is_empty() {
        until("every host asks for the confirmation", LIMIT, || {
            cluster.all_report_problem("upgrade-unconfirmed")
        });
    } else {
        let upgraded = (1..=3).find(|host| !not_upgraded.contains(host)).expect("a host is upgraded");
        let said = cluster.refused(upgraded, CONFIRM);
        assert!(said.contains("an earlier version of Holdfast still runs on"), "{said}");
    }
}

/// Confirms the upgrade, and checks that a command of the new format works only afterwards.
fn confirm_upgrade(cluster: &Cluster, earlier_format: Format) {
    assert_eq!(cluster.json(1, CONFIRM)["state"], "confirmed");
    cluster.cli(1, CLONE);
    until("every host has the whole log", LIMIT, || {
        (1..=3).all(|n| cluster.try_json(n, &["volume", "show", "last"]).is_some())
    });
    if earlier_format != Format::KNOWN {
        cluster.wait_event("format-raised", "was confirmed", "");
    }
}

/// Starts host 1, on which the earlier version is installed. It must exit and name the new format.
fn assert_earlier_version_refuses_to_start(cluster: &mut Cluster) {
    cluster.spawn(1);
    assert!(!cluster.wait_exit(1).success(), "the earlier version takes part again");
    let said = cluster.log_tail(1);
    assert!(said.contains(&format!("has format version {}", Format::KNOWN)), "{said}");
}

/// Moves a VM to the host with systemd. Returns true if its filters there give it the wide reach.
fn has_wide_reach(cluster: &Cluster, host: &SystemdHost, vm: &str) -> bool {
    until("the VM runs under systemd", LIMIT, || {
        let migrate = ["vm", "migrate", vm, "--to", &host.host.to_string()];
        cluster.wait_vm_runs(vm, None) == host.host || cluster.try_cli(1, &migrate).is_ok()
    });
    let property = |name| host.succeed(&["systemctl", "show", "-P", name, &host.unit_of(vm)]);
    let rules = host.succeed(&["nft", "list ruleset"]);
    let is_exempt = rules.is_empty() || rules.contains(&format!("skgid {} accept", property("Group").trim()));
    is_exempt && !property("IPAddressDeny").contains("192.168.0.0/16")
}

#[test]
#[ignore = "needs the program of an earlier version: ./x test upgrade"]
fn a_guest_on_the_built_in_network_keeps_its_reach_until_an_admin_ends_it() {
    isolated(|| {
        let mut cluster =
            Cluster::with(Options { program: earlier_program(), namespaces: true, ..Options::new(2) });
        cluster.add_idle_image();
        cluster.run_vm("old", &["--overcommit"]);
        cluster.run(1, &format!("backup target add {}", cluster.folder().join("backups").display()));
        cluster.run(1, "backup create old");

        cluster.kill_all();
        let is_wide = stored_map(&cluster, 1).format < Format::V0_3;
        for host in 1..=2 {
            cluster.install(host, binary());
            cluster.spawn(host);
        }
        cluster.wait_healthy();
        let host = SystemdHost::join(&mut cluster);
        host.succeed(&["sh", "-c", "echo nameserver 192.168.0.53 >/etc/resolv.conf"]);
        assert_eq!(has_wide_reach(&cluster, &host, "old"), is_wide);

        until("the upgrade is confirmed", LIMIT, || cluster.try_cli(1, CONFIRM).is_ok());
        cluster.run(1, "vm clone old copy");
        cluster.run(1, "vm start copy");
        assert!(!has_wide_reach(&cluster, &host, "copy"));
        until("the name server is limited", LIMIT, || {
            host.succeed(&["nft", "list ruleset"]).contains("192.168.0.53")
        });
        assert_eq!(has_wide_reach(&cluster, &host, "old"), is_wide);

        cluster.run(1, "vm rm old --now --force --yes");
        cluster.run(1, "backup restore old");
        cluster.run(1, "vm start old");
        assert_eq!(has_wide_reach(&cluster, &host, "old"), is_wide);
        assert_eq!(cluster.run(1, "network show user").contains("wide reach  old"), is_wide);

        cluster.run(1, "network set user --narrow old");
        until("the running guest has lost the wide reach", LIMIT, || !has_wide_reach(&cluster, &host, "old"));
    });
}
