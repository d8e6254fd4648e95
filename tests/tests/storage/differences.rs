//! Tests copies that pass their checksums, but hold different data.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::disk_image::DiskImage;
use holdfast_tests::pattern::content;
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;

/// The position at which a segment's pages list its first version (docs/formats.md).
const FIRST_VERSION: u64 = 1025 * 256;

/// Writes some blocks, changes one of them in the owner's copy, and returns that host.
fn falsify_owner(cluster: &mut Cluster, is_older: bool) -> usize {
    cluster.fill(VOLUME, 0..8, 1);
    let host = cluster.owner(0);
    until("the block is written back", LIMIT, || DiskImage::open(cluster.disk(host)).holds(&content(5, 1)));
    cluster.stop_host(host);
    DiskImage::open(cluster.disk(host)).falsify(5, &content(5, 1), is_older);
    cluster.start_host(host);
    cluster.wait_healthy();
    cluster.make_owner(host);
    host
}

fn assert_rebuilt(cluster: &Cluster, host: usize) {
    until("the wrong copy is rebuilt", LIMIT, || {
        cluster.is_healthy() && cluster.full_check()["findings"].as_array().is_some_and(Vec::is_empty)
    });
    cluster.make_owner(host);
    cluster.assert_content(host, VOLUME, &[(0..8, 1)]);
}

#[test]
fn a_copy_with_an_older_write_is_rebuilt() {
    let mut cluster = Cluster::start(3);
    let host = falsify_owner(&mut cluster, true);
    let report = cluster.full_check();
    let findings = report["findings"].as_array().expect("findings are a list");
    assert!(
        matches!(&findings[..], [only] if only["host"] == host && only["offset"] == 5 * 4096),
        "{report}"
    );
    assert_rebuilt(&cluster, host);
}

#[test]
fn a_majority_that_was_built_from_a_wrong_copy_decides_nothing_and_an_operator_chooses() {
    let mut cluster = Cluster::with(Options { copies: Some(2), ..Options::new(3) });
    let wrong = falsify_owner(&mut cluster, false);
    let right = cluster.copies().0.into_iter().find(|host| *host != wrong).expect("there are two copies");
    cluster.run(right, "volume set demo --copies 3");
    cluster.wait_healthy();
    assert_eq!(cluster.full_check()["findings"].as_array().map(Vec::len), Some(1));
    cluster.wait_alarm(right, "copies-differ", "holdfast volume resolve demo --keep");
    cluster.wait_diagnosed(right, &["volume demo has copies that hold different data"]);
    let refusal = cluster.refused(right, &["volume", "set", VOLUME, "--copies", "1", "--yes"]);
    assert!(refusal.contains("the copies of volume 'demo' differ"), "{refusal}");
    cluster.run(right, &format!("volume resolve {VOLUME} --keep host-{right} --yes"));
    let tasks = cluster.run(right, "task ls");
    assert!(tasks.contains("check the differing segments of volume demo"), "{tasks}");
    assert_rebuilt(&cluster, wrong);
}

#[test]
fn a_check_goes_on_without_an_owner_and_fails() {
    let mut cluster = Cluster::with(Options { copies: Some(1), volume: "6G".into(), ..Options::new(3) });
    let lost = cluster.owner(0);
    let others = (0..6).filter(|segment| cluster.owner(*segment) != lost).count();
    cluster.kill(lost);
    cluster.wait_down(lost % 3 + 1, lost);

    let report = cluster.check();
    assert!(others > 0 && report["segments"] == others, "{report}");
    assert_eq!(report["findings"][0]["segment"], 0, "{report}");
    assert_eq!(report["skipped_hosts"], serde_json::json!([lost]), "{report}");
}

#[test]
fn lowering_repairs_the_remaining_copy_before_it_drops_the_good_one() {
    let cluster = Cluster::with(Options { copies: Some(2), ..Options::new(3) });
    cluster.fill(VOLUME, 0..8, 1);
    let host = cluster.copies().0[0];
    until("the block is written back", LIMIT, || DiskImage::open(cluster.disk(host)).holds(&content(5, 1)));
    DiskImage::open(cluster.disk(host)).flip_bit_of(&content(5, 1));
    cluster.run(host, "volume set demo --copies 1 --yes");
    until("one copy is left", LIMIT, || cluster.copies() == (vec![host], true));
    cluster.assert_content(host, VOLUME, &[(0..8, 1)]);
}

#[test]
fn a_wrong_version_on_the_owner_replaces_no_right_one_and_the_chosen_copy_is_repaired_first() {
    let mut cluster = Cluster::start(3);
    cluster.fill(VOLUME, 5..6, 1);
    cluster.run(1, "volume snapshot create demo before");
    cluster.fill(VOLUME, 5..6, 2);
    let wrong = cluster.owner(0);
    let right = cluster.owner(0) % 3 + 1;
    until("the block is written back", LIMIT, || {
        [wrong, right].iter().all(|host| DiskImage::open(cluster.disk(*host)).holds(&content(5, 2)))
    });

    cluster.stop_host(wrong);
    DiskImage::open(cluster.disk(wrong)).falsify(FIRST_VERSION, &content(5, 1), false);
    cluster.start_host(wrong);
    cluster.wait_healthy();
    cluster.make_owner(wrong);

    let report = cluster.full_check();
    let findings = report["findings"].as_array().expect("findings are a list");
    assert!(
        matches!(&findings[..], [only] if only["host"] == wrong && only["repaired"] == false),
        "{report}"
    );
    assert!(report.to_string().contains("(in snapshot before)"), "{report}");

    DiskImage::open(cluster.disk(right)).flip_bit_of(&content(5, 1));
    cluster.run(right, &format!("volume resolve {VOLUME} --keep host-{right} --yes"));
    cluster.wait_healthy();
    cluster.assert_content(right, "demo@before", &[(5..6, 1)]);
}

#[test]
fn a_difference_that_a_resync_finds_is_an_alarm() {
    let mut cluster = Cluster::with(Options { copies: Some(2), ..Options::new(3) });
    let wrong = falsify_owner(&mut cluster, false);
    let right = cluster.copies().0.into_iter().find(|host| *host != wrong).expect("there are two copies");
    cluster.stop_host(wrong);
    cluster.open(right, VOLUME).write(6 * 4096, &content(6, 1)).expect("one copy takes writes");
    cluster.start_host(wrong);
    cluster.wait_alarm(right, "copies-differ", "holdfast volume resolve demo --keep");
    cluster.run(right, &format!("volume resolve {VOLUME} --keep host-{right} --yes"));
    assert_rebuilt(&cluster, wrong);
}

#[test]
fn a_check_that_left_out_a_copy_does_not_allow_lowering_to_it() {
    let mut cluster = Cluster::start(3);
    cluster.stop_host(3);
    assert_eq!(cluster.check()["skipped_hosts"], serde_json::json!([3]));
    cluster.start_host(3);
    cluster.wait_healthy();
    let lower = || {
        holdfast_tests::socket::request(
            cluster.dir(1),
            "PUT",
            "/v1/volumes/demo/copies",
            r#"{"copies":1,"lower":true}"#,
        );
        cluster.json(1, &["volume", "show", VOLUME])["copies"].clone()
    };
    assert_eq!(lower(), 3);
    cluster.full_check();
    assert_eq!(lower(), 1);
}
