//! Tests that the data directory of a development build is refused and left alone (docs/design/control-plane.md#formats).

use holdfast_tests::cluster::Cluster;
use holdfast_tests::succeed;

#[test]
fn a_data_directory_in_an_old_format_is_refused_with_advice_and_not_changed() {
    let mut cluster = Cluster::start(1);
    cluster.kill(1);
    let dir = cluster.dir(1).to_string_lossy().into_owned();
    let shell = |script: &str| succeed("sh", &["-ec", &format!("cd {dir}; {script}")]);
    let set_format = |format: u32| shell(&format!("sed -i '1s/:[0-9]*,/:{format},/' *.json*"));
    // Skip the disk, because it is large. The daemon opens it last.
    let contents = || shell("find . -type f -size -32M | sort | xargs cksum");
    set_format(1);
    let before = contents();
    cluster.spawn(1);
    assert!(!cluster.wait_exit(1).success());
    for said in [cluster.log_tail(1), cluster.try_cli(1, &["recover"]).expect_err("it is refused")] {
        assert!(said.contains("has format 1") && said.contains("run the version that wrote it"), "{said}");
    }
    assert_eq!(contents(), before);
    set_format(2);
    cluster.start_host(1);
    cluster.wait_healthy();
}
