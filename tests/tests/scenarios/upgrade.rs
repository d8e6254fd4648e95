//! Tests a rolling upgrade with planned stops. A concurrent writer must see no errors.
//!
//! The earlier build must support [`Format::FIRST`]. It may have the same format as this build, or be this build.

use holdfast_cluster::Format;
use holdfast_consensus::StoppedControl;
use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::process::binary;
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::writer::{WritePlan, Writer};
use holdfast_types::HostId;
use std::path::PathBuf;

#[test]
#[ignore = "needs the program of an earlier version: ./x test upgrade --from PROGRAM"]
fn hosts_are_upgraded_one_by_one_under_a_writer_and_only_a_raised_format_prevents_a_downgrade() {
    let earlier = std::env::var_os("HOLDFAST_EARLIER").map(PathBuf::from);
    let earlier = earlier.expect("HOLDFAST_EARLIER names the program of an earlier version");
    let mut cluster = Cluster::with(Options { program: earlier.clone(), ..Options::new(3) });
    let writer = Writer::start(WritePlan::through_any(&cluster, &[1, 2, 3]));
    writer.wait_more(300, LIMIT);
    // The earlier version may have raised the format too, when it created the cluster.
    let (owner, raised) = (cluster.owner(0), cluster.events("format-raised").len());
    let mut earlier_format = None;
    // Upgrade the owner last, so that the test covers upgraded replicas under an owner that still runs the
    // earlier version.
    for n in (1..=3).filter(|n| *n != owner).chain([owner]) {
        cluster.cli(n, &["host", "stop"]);
        assert!(cluster.wait_exit(n).success());
        earlier_format.get_or_insert_with(|| {
            let stopped = StoppedControl::open(&cluster.dir(n).join("control"), HostId(n as u16));
            stopped.expect("this build reads the earlier version's database").map().format
        });
        cluster.install(n, binary());
        cluster.start_host(n);
        cluster.wait_healthy();
        // Commit a control plane change while the versions are mixed.
        let name = format!("made-{n}");
        cluster.cli(n, &["volume", "create", &name, "--size", "64M", "--copies", "3"]);
        println!("host {n} is upgraded");
        writer.wait_more(300, LIMIT);
    }
    let is_raised = earlier_format != Some(Format::KNOWN);
    until("the cluster goes on to the later format", LIMIT, || {
        !is_raised || cluster.events("format-raised").len() > raised
    });
    cluster.wait_healthy();
    writer.stop().assert_intact(&cluster, &[1, 2, 3]);
    cluster.assert_copies_equal();
    cluster.kill_all();
    cluster.install(1, &earlier);
    if is_raised {
        cluster.spawn(1);
        assert!(!cluster.wait_exit(1).success(), "the earlier version takes part again");
        println!("the earlier version says:\n{}", cluster.log_tail(1));
        cluster.install(1, binary());
    }
    (1..=3).for_each(|n| cluster.spawn(n));
    (1..=3).for_each(|n| cluster.wait_responsive(n));
    cluster.wait_healthy();
    cluster.assert_copies_equal();
}
