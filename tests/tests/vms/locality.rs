//! Checks that a VM's host gets a copy of its disk and serves its reads. The guest is only a boot sector.

use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;

/// Reads a sector nine times a second. That is too rare to move the ownership of a volume without a VM.
const READER: [&[u8]; 4] = [
    &[0x31, 0xc0, 0x8e, 0xc0],                                                 // ES = 0
    &[0xb8, 0x01, 0x02, 0xbb, 0x00, 0x80, 0xb9, 0x01, 0x00, 0xba, 0x80, 0x00], // the first sector to 0x8000
    &[0xcd, 0x13],                                                             // call the BIOS
    &[0xfb, 0xf4, 0xf4, 0xeb, 0xe9], // sleep for two ticks, and repeat
];

#[test]
fn a_new_vm_owns_a_local_copy_and_both_copy_and_ownership_follow_its_migration() {
    let environment = vec![("HOLDFAST_LOCALIZE_AFTER".into(), "1".into())];
    let cluster = Cluster::with(Options { environment, ..Options::new(3) });
    let cli = |line: &str| cluster.cli(1, &Vec::from_iter(line.split(' ')));
    let segment = || cluster.json(1, &["volume", "show", "web"])["segments"][0].clone();
    let copies = || segment()["copies"].as_array().cloned().expect("a list");
    cluster.add_boot_sector("reader", &READER.concat());
    cli("pool rebalance --pause");
    cli("vm run reader web --memory 64M --copies 2");
    assert_eq!(cluster.wait_vm_runs("web", None), segment()["owner"]);
    assert!(cli("vm show web").contains("100 % has a copy on this host"));

    let other =
        (1..=3).find(|host: &usize| copies().iter().all(|copy| copy["host"] != *host)).expect("a third host");
    cli(&format!("vm migrate web --to {other}"));
    assert_eq!(cluster.vm("web")["local_data_percent"], 50, "only the image has a copy there");
    cli("pool rebalance --resume");
    until("the new host serves the reads", LIMIT, || segment()["owner"] == other && copies().len() == 2);
    assert_eq!(cluster.vm("web")["local_data_percent"], 100);
}
