//! Tests copies that pass their checksums, but hold different data.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::disk_image::DiskImage;
use holdfast_tests::pattern::content;
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;

/// Writes some blocks, changes one of them in the owner's copy, and returns that node.
fn falsify_owner(cluster: &mut Cluster, is_older: bool) -> usize {
    cluster.fill(VOLUME, 0..8, 1);
    let node = cluster.owner(0);
    until("the block is written back", LIMIT, || DiskImage::open(cluster.disk(node)).holds(&content(5, 1)));
    cluster.stop_node(node);
    DiskImage::open(cluster.disk(node)).falsify(5, &content(5, 1), is_older);
    cluster.start_node(node);
    cluster.wait_healthy();
    cluster.make_owner(node);
    node
}

fn assert_rebuilt(cluster: &Cluster, node: usize) {
    until("the wrong copy is rebuilt", LIMIT, || {
        cluster.is_healthy() && cluster.full_check()["findings"].as_array().is_some_and(Vec::is_empty)
    });
    cluster.make_owner(node);
    cluster.assert_content(node, VOLUME, &[(0..8, 1)]);
}

#[test]
fn a_copy_with_an_older_write_is_rebuilt() {
    let mut cluster = Cluster::start(3);
    let node = falsify_owner(&mut cluster, true);
    let report = cluster.full_check();
    let findings = report["findings"].as_array().expect("findings are a list");
    assert!(
        matches!(&findings[..], [only] if only["node"] == node && only["offset"] == 5 * 4096),
        "{report}"
    );
    assert_rebuilt(&cluster, node);
}

#[test]
fn a_majority_that_was_built_from_a_wrong_copy_decides_nothing_and_an_operator_chooses() {
    let mut cluster = Cluster::with(Options { copies: Some(2), ..Options::new(3) });
    let wrong = falsify_owner(&mut cluster, false);
    let right = cluster.copies().0.into_iter().find(|node| *node != wrong).expect("there are two copies");
    cluster.run(right, "volume set demo --copies 3");
    cluster.wait_healthy();
    assert_eq!(cluster.full_check()["findings"].as_array().map(Vec::len), Some(1));
    cluster.wait_alarm(right, "copies-differ", "holdfast volume resolve demo --keep");
    let refusal = cluster.refused(right, &["volume", "set", VOLUME, "--copies", "1", "--yes"]);
    assert!(refusal.contains("the copies of volume 'demo' differ"), "{refusal}");
    cluster.run(right, &format!("volume resolve {VOLUME} --keep node-{right} --yes"));
    assert_rebuilt(&cluster, wrong);
}

#[test]
fn lowering_repairs_the_remaining_copy_before_it_drops_the_good_one() {
    let cluster = Cluster::with(Options { copies: Some(2), ..Options::new(3) });
    cluster.fill(VOLUME, 0..8, 1);
    let node = cluster.copies().0[0];
    until("the block is written back", LIMIT, || DiskImage::open(cluster.disk(node)).holds(&content(5, 1)));
    DiskImage::open(cluster.disk(node)).flip_bit_of(&content(5, 1));
    cluster.run(node, "volume set demo --copies 1 --yes");
    until("one copy is left", LIMIT, || cluster.copies() == (vec![node], true));
    cluster.assert_content(node, VOLUME, &[(0..8, 1)]);
}
