//! Tests changes of a volume's number of copies.

use holdfast_tests::cluster::{Cluster, VOLUME};
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::writer::{WritePlan, Writer};

/// A single host has the volume `demo`, and the volume `base` with a snapshot and a clone. Two hosts join, and the volumes
/// get three copies, so they survive the death of the first host. Then `demo` returns to one copy, which must be on a
/// living host.
#[test]
fn a_volume_that_began_on_one_host_becomes_safe_under_writes_and_can_give_its_copies_up_again() {
    let mut cluster = Cluster::start(1);
    cluster.run(1, "volume create base --size 64M");
    cluster.fill("base", 0..300, 1);
    cluster.run(1, "volume snapshot create base old");
    cluster.run(1, "volume clone base@old clone");
    cluster.fill("base", 100..200, 2);
    cluster.fill("clone", 0..10, 3);

    let refusal = cluster.refused(1, &["volume", "set", VOLUME, "--copies", "3"]);
    assert!(refusal.contains("too few hosts"), "{refusal}");
    (0..2).for_each(|_| _ = cluster.add_host("1G", None));
    until("all disks serve", LIMIT, || cluster.run(1, "disk ls").matches(" ok ").count() == 3);

    let writer = Writer::start(WritePlan::through(&cluster, 2));
    writer.wait_more(200, LIMIT);
    cluster.run(1, "volume set demo --copies 3");
    assert!(cluster.run(1, "volume set clone --copies 3").contains("for base, clone"));
    cluster.wait_healthy();
    cluster.assert_copies_equal();

    cluster.kill(1);
    cluster.wait_down(2, 1);
    cluster.assert_content(2, "clone", &[(0..10, 3), (10..300, 1)]);
    cluster.assert_content(3, "base@old", &[(0..300, 1)]);
    writer.wait_more(200, LIMIT);

    let refusal = |line: &str| cluster.refused(2, &line.split(' ').collect::<Vec<_>>());
    let tasks = || cluster.run(2, "task ls").lines().count();
    let before = tasks();
    until("lowering needs consent", LIMIT, || refusal("volume set demo --copies 1").contains("--yes"));
    assert_eq!(tasks(), before, "no check reads the volume before the question");

    // Each change now needs both remaining hosts, so a busy one can leave the outcome of a request unknown.
    until("the clone is in the bin", LIMIT, || {
        cluster.try_cli(2, &["volume", "rm", "clone", "--yes", "--force"]).is_ok()
            || cluster.run(2, "bin ls").contains("clone")
    });
    let said = refusal("volume set base --copies 2 --yes");
    assert!(said.contains("is the origin of clone 'clone~") && said.contains("bin restore"), "{said}");

    until("the copies are lowered", LIMIT, || {
        cluster.try_cli(2, &["volume", "set", VOLUME, "--copies", "1", "--yes"]).is_ok()
    });
    until(
        "one copy is left",
        LIMIT,
        || matches!(cluster.copies(), (hosts, true) if hosts == [2] || hosts == [3]),
    );

    writer.wait_more(200, LIMIT);
    writer.stop().assert_intact(&cluster, &[2, 3]);
}
