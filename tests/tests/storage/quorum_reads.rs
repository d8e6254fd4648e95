//! Tests `reads = "quorum"`. The owner serves a read only after a write quorum of copies confirms its
//! ownership, so it does not rely on clocks.

use holdfast_tests::cluster::{Cluster, VOLUME};
use holdfast_tests::nbd::Client;
use holdfast_tests::pattern::{BLOCK, content};
use holdfast_tests::process::Signal;
use holdfast_tests::wait::LIMIT;
use std::sync::mpsc;
use std::time::Duration;

/// Time for which a read must block while both other hosts are frozen. If the owner relied on its lease, it
/// would answer much sooner.
const MIN_BLOCKED: Duration = Duration::from_millis(300);

/// With the setting `reads = "quorum"`, the owner may not answer a read on the strength of its lease alone. So a read must
/// block while the other two hosts are frozen, and complete when they resume. A virtual machine needs no setting for that.
#[test]
fn a_read_waits_for_a_write_quorum_although_the_lease_is_fresh() {
    let mut cluster = Cluster::start(3);
    cluster.kill_all();
    let cpuinfo = std::fs::read_to_string("/proc/cpuinfo").expect("there is a /proc");
    let is_virtual_machine = cpuinfo.split_whitespace().any(|flag| flag == "hypervisor");
    let setting = if is_virtual_machine { "" } else { "reads = \"quorum\"" };
    for n in 1..=3 {
        let config = cluster.dir(n).join("holdfast.toml");
        let text = std::fs::read_to_string(&config).expect("the configuration");
        std::fs::write(&config, text.replace("reads = \"lease\"", setting)).expect("written");
        cluster.spawn(n);
    }
    (1..=3).for_each(|n| cluster.wait_responsive(n));
    cluster.wait_healthy();
    assert!(cluster.run(1, "config explain").contains("This host uses reads = \"quorum\""));

    let owner = cluster.owner(0);
    let mut client = Client::connect(cluster.address(owner), VOLUME, LIMIT).expect("the export opens");
    client.write(0, &content(0, 1)).expect("a write");
    assert_eq!(client.read(0, BLOCK).expect("a read"), content(0, 1));

    let others: Vec<usize> = (1..=3).filter(|n| *n != owner).collect();
    others.iter().for_each(|n| cluster.signal(*n, Signal::Stop));
    let (answer, answered) = mpsc::channel();
    let reader = std::thread::spawn(move || answer.send(client.read(0, BLOCK)));
    assert!(
        answered.recv_timeout(MIN_BLOCKED).is_err(),
        "answered within {MIN_BLOCKED:?}, with both others frozen"
    );

    others.iter().for_each(|n| cluster.signal(*n, Signal::Cont));
    let read = answered.recv().expect("the reader gets an answer or times out");
    assert_eq!(read.expect("a read"), content(0, 1));
    reader.join().expect("the reader ends").expect("its answer was taken");
}
