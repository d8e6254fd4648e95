//! Tests the ways from a cluster of the first release to this build, with the real programs of each release.

use crate::upgrade::{CONFIRM, earlier_program, stored_map};
use holdfast_cluster::Format;
use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::process::binary;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::writer::{WritePlan, Writer};
use holdfast_tests::{run, until};
use std::path::{Path, PathBuf};

fn first_program() -> PathBuf {
    std::env::var_os("HOLDFAST_FIRST").expect("HOLDFAST_FIRST names the first release's program").into()
}

/// Starts three hosts of the first release, with a running guest, a snapshot and a writer.
fn first_cluster() -> (Cluster, Writer) {
    let cluster = Cluster::with(Options { program: first_program(), ..Options::new(3) });
    cluster.add_idle_image();
    cluster.run_vm("guest", &[]);

    let writer = Writer::start(WritePlan::through_any(&cluster, &[1, 2, 3]));
    writer.wait_more(300, LIMIT);
    cluster.cli(1, &["volume", "snapshot", "create", VOLUME, "first"]);
    (cluster, writer)
}

fn stop_and_install(cluster: &mut Cluster, host: usize, program: &Path) {
    cluster.cli(host, &["host", "stop"]);
    assert!(cluster.wait_exit(host).success());
    cluster.install(host, program);
}

fn roll(cluster: &mut Cluster, writer: &Writer, program: &Path) {
    for host in 1..=3 {
        stop_and_install(cluster, host, program);
        cluster.start_host(host);
        cluster.wait_healthy();
        writer.wait_more(300, LIMIT);
    }
}

fn confirm(cluster: &Cluster) {
    until("the upgrade is confirmed", LIMIT, || cluster.try_cli(1, CONFIRM).is_ok());
}

/// Runs the package's check before an upgrade from `version`, on host 1. `program` stands for the installed command.
fn package_installs(cluster: &Cluster, version: &str, program: &Path) -> bool {
    let script = r#"cd "$1"; printf '#!/bin/sh\nexec "%s" "$@" --dir host1\n' "$2" >holdfast; chmod +x holdfast
        PATH=$PWD:$PATH sh "$0" upgrade "$3""#;
    let preinst = concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/debian/preinst");
    let folder = cluster.folder().to_string_lossy();
    let program = program.to_string_lossy();
    let refusal = run("sh", &["-ec", script, preinst, &folder, &program, version]).err();
    assert!(refusal.iter().all(|said| said.contains("nothing was installed")), "{refusal:?}");
    refusal.is_none()
}

/// Checks that nothing of the first release is lost, and that every host has stored `format`.
fn assert_whole(mut cluster: Cluster, writer: Writer, format: Format) {
    cluster.wait_healthy();
    let to = cluster.wait_vm_runs("guest", None) % 3 + 1;
    cluster.run(1, &format!("vm migrate guest --to {to}"));
    cluster.run(1, &format!("volume clone {VOLUME}@first copy"));
    cluster.run(1, "vm stop guest");

    writer.wait_more(300, LIMIT);
    writer.stop().assert_intact(&cluster, &[1, 2, 3]);
    cluster.assert_copies_equal();

    cluster.kill_all();
    assert_eq!([1, 2, 3].map(|host| stored_map(&cluster, host).format), [format; 3]);
}

#[test]
#[ignore = "needs the programs of earlier versions: ./x test first-format"]
fn a_cluster_of_the_first_release_arrives_through_the_last_one() {
    let (mut cluster, writer) = first_cluster();
    let last = earlier_program();
    assert!(!package_installs(&cluster, "0.1.0", &first_program()));

    roll(&mut cluster, &writer, &last);
    assert!(!package_installs(&cluster, "0.2.0", &last));
    cluster.kill(3);
    until("host 3 is silent", LIMIT, || {
        cluster
            .try_cli(1, &["cluster", "confirm-upgrade", "--dry-run"])
            .is_err_and(|said| said.contains("no heartbeat"))
    });
    assert!(!package_installs(&cluster, "0.2.0", &last));
    cluster.start_host(3);
    confirm(&cluster);
    assert!(package_installs(&cluster, "0.2.0", &last));

    roll(&mut cluster, &writer, binary());
    confirm(&cluster);
    assert_whole(cluster, writer, Format::KNOWN);
}

/// The last release must still be able to return, because nobody has confirmed this one.
#[test]
#[ignore = "needs the programs of earlier versions: ./x test first-format"]
fn a_cluster_that_never_confirmed_the_last_release_gets_only_its_format() {
    let (mut cluster, writer) = first_cluster();
    for program in [&earlier_program(), binary(), &earlier_program()] {
        roll(&mut cluster, &writer, program);
    }
    assert_whole(cluster, writer, Format::OLDEST_SERVED);
}

#[test]
#[ignore = "needs the programs of earlier versions: ./x test first-format"]
fn this_build_waits_beside_the_first_release_and_locks_none_of_its_hosts_out() {
    let (mut cluster, writer) = first_cluster();
    stop_and_install(&mut cluster, 1, binary());
    cluster.spawn(1);
    until("it names the cause", LIMIT, || cluster.log_tail(1).contains("serves nothing beside Holdfast 0.1"));
    writer.wait_more(300, LIMIT);
    cluster.run(2, "volume create meanwhile --size 4M --copies 2");

    for host in [2, 3] {
        cluster.kill(host);
        cluster.install(host, binary());
        cluster.spawn(host);
    }
    (1..=3).for_each(|host| cluster.wait_responsive(host));
    assert_whole(cluster, writer, Format::OLDEST_SERVED);
}
