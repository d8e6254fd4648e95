//! Tests `holdfast host rename`.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;

#[test]
fn a_host_is_renamed_by_command_and_a_name_in_its_configuration_is_refused() {
    let mut cluster = Cluster::start(2);
    cluster.run(2, "host rename 1 alpha");
    cluster.run(1, "host rename alpha first");
    assert_eq!(cluster.json(1, &["host", "show", "first"])["id"], 1);

    for (host, name, reason) in
        [("2", "first", "already"), ("2", "1", "an ID"), ("alpha", "x", "does not exist")]
    {
        let said = cluster.refused(1, &["host", "rename", host, name]);
        assert!(said.contains(reason), "{said}");
    }
    until("both changes are in the log", LIMIT, || cluster.events("host-renamed").len() >= 2);

    cluster.kill(1);
    let file = cluster.dir(1).join("holdfast.toml");
    let text = std::fs::read_to_string(&file).expect("the host is set up");
    std::fs::write(&file, format!("name = 'other'\n{text}")).expect("the file can be written");
    cluster.spawn(1);
    assert!(!cluster.wait_exit(1).success());
    assert!(cluster.log_tail(1).contains("holdfast host rename"), "{}", cluster.log_tail(1));

    std::fs::write(&file, text).expect("the file can be written");
    cluster.start_host(1);
    cluster.wait_healthy();
    for asked in [1, 2] {
        assert_eq!(cluster.json(asked, &["host", "ls"])[0]["name"], "first");
    }
}
