//! Tests of the data directory and the configuration.

use super::*;
use holdfast_cluster::DEFAULT_POOL;
use holdfast_net::Member;
use holdfast_types::KeyHash;

fn folder_with(text: &str) -> (tempfile::TempDir, DataDir) {
    let folder = tempfile::tempdir().unwrap();
    let dir = DataDir::new(folder.path());
    fs::write(dir.config_file(), text).unwrap();
    (folder, dir)
}

fn mistake(text: &str) -> String {
    let (folder, dir) = folder_with(text);
    let error = dir.load_config().unwrap_err().to_string();
    error.replace(&folder.path().display().to_string(), "DIR")
}

#[test]
fn rendered_config_round_trips() {
    for (address, ports) in
        [("127.0.0.2", Ports::default()), ("192.0.2.9", Ports { api: 9, ..Ports::default() })]
    {
        let mut config = Config::new(address.parse().unwrap());
        config.ports = ports;
        config.reads = Some(if address == "127.0.0.2" { ReadCheck::Quorum } else { ReadCheck::Lease });
        config.busy_poll = Duration::ZERO;
        config.metadata_cache_percent = 5;
        config.shards = Some(8);
        assert_eq!(file::parse(&render(&config)), Ok(config.clone()));
        config.iscsi = "192.0.2.9".parse().unwrap();
        config.local_users = vec!["libvirt-qemu".into(), "1000".into()];
        config.metrics_users = vec!["prometheus".into()];
        assert_eq!(file::parse(&render(&config)), Ok(config));
    }
}

#[test]
fn the_explanation_is_itself_a_valid_configuration_of_defaults() {
    let config = file::parse(EXPLANATION).unwrap();
    assert_eq!(config, Config::new("192.0.2.1".parse().unwrap()));
}

#[test]
fn initiators_are_served_on_this_host_unless_told_otherwise() {
    let remote = Config::new("192.0.2.1".parse().unwrap());
    assert_eq!(remote.iscsi_address().to_string(), "127.0.0.1:3260");
    assert!(!remote.iscsi_needs_chap());
    let local = Config::new("127.0.0.3".parse().unwrap());
    assert_eq!(local.nbd_address().to_string(), "127.0.0.3:10809");
    let open = file::parse("address='192.0.2.1'\n[listen]\niscsi='0.0.0.0'").unwrap();
    assert!(open.iscsi_needs_chap());
}

#[test]
fn every_mistake_is_named_with_its_line_and_what_is_allowed() {
    let head = "# A comment.\naddress = \"127.0.0.1\"\n";
    let mistakes: Vec<String> = [
        "reads = \"lease\"\n".to_owned(),
        "name = \"beta\"\naddress = \"127.0.0.1\"\n".to_owned(),
        "# A comment.\naddress = \"localhost\"\n".to_owned(),
        "# A comment.\naddress = \"0.0.0.0\"\n".to_owned(),
        format!("{head}reads = \"any\"\n"),
        format!("{head}[moved]\nbeta = \"192.0.2.2\"\n"),
        format!("{head}[moved]\n2 = \"beta\"\n"),
        format!("{head}shards = 0\n"),
        format!("{head}busy_poll_us = 1001\n"),
        format!("{head}busy_poll_us = -1\n"),
        format!("{head}metadata_cache_percent = 6\n"),
        format!("{head}colour = \"red\"\n"),
        format!("{head}[ports]\nhost = 70000\n"),
        format!("{head}[ports]\nhost = 7402\n"),
        format!("{head}[ports]\nhost = 65535\n"),
        format!("{head}[ports]\nnbd = 7401\n"),
        format!("{head}[ports]\nssh = 22\n"),
        format!("{head}[listen]\nnbd = 7\n"),
        format!("{head}[ports\n"),
    ]
    .iter()
    .map(|text| mistake(text))
    .collect();

    insta::assert_snapshot!(mistakes.join("\n"));
}

#[test]
fn a_folder_without_configuration_says_how_to_make_one() {
    let folder = tempfile::tempdir().unwrap();
    let error = DataDir::new(folder.path()).load_config().unwrap_err();
    assert!(matches!(error, ConfigError::NotSetUp { .. }));
    assert!(error.to_string().contains("holdfast init"));
}

#[test]
fn a_damaged_disks_file_falls_back_to_its_previous_version() {
    let folder = tempfile::tempdir().unwrap();
    let dir = DataDir::new(folder.path());
    assert_eq!(dir.load_disks().unwrap(), []);
    let one = LocalDisk::new("/dev/one".into(), DiskId(1));
    let two = LocalDisk::new("/dev/two".into(), DiskId(u128::MAX));
    dir.save_disks(std::slice::from_ref(&one)).unwrap();
    dir.save_disks(&[one.clone(), two.clone()]).unwrap();
    assert_eq!(dir.load_disks().unwrap(), [one.clone(), two]);
    let text = fs::read_to_string(dir.disks_file()).unwrap();
    fs::write(dir.disks_file(), text.replace("/dev/two", "/dev/tvo")).unwrap();
    assert_eq!(dir.load_disks().unwrap(), [one]);
    fs::write(holdfast_atomic::previous_path(&dir.disks_file()), "").unwrap();
    assert!(matches!(dir.load_disks(), Err(ConfigError::Checked(CheckedError::Corrupt { .. }))));
}

#[test]
fn bootstrap_reads_back_and_is_gone_once_done() {
    let folder = tempfile::tempdir().unwrap();
    let dir = DataDir::new(folder.path());
    let bootstrap = Bootstrap {
        cluster: ClusterId(77),
        cluster_name: "c".into(),
        host: HostId(2),
        disks: vec![LocalDisk::new("/d".into(), DiskId(3))],
        pool: DEFAULT_POOL.into(),
        start: BootstrapMode::Join,
    };
    dir.save_bootstrap(&bootstrap).unwrap();
    dir.save_bootstrap(&bootstrap).unwrap();
    assert_eq!(dir.load_bootstrap().unwrap(), Some(bootstrap));
    dir.remove_bootstrap().unwrap();
    assert_eq!(dir.load_bootstrap().unwrap(), None);
}

#[test]
fn members_round_trip_and_a_malformed_key_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let dir = DataDir::new(folder.path());
    assert_eq!(dir.load_members().unwrap(), None);
    let member = Member { address: "10.0.0.1:7400".into(), key: KeyHash([0xab; 32]), next_key: None };
    let members = Roster { version: 3, next_host: 2, members: [(HostId(1), member)].into() };
    dir.save_members(&members).unwrap();
    assert_eq!(dir.load_members().unwrap(), Some(members));
    let text = holdfast_atomic::read_checked(&dir.members_file()).unwrap().content;
    let key = "ab".repeat(32);
    assert!(text.contains(&key), "{text}");
    for bad in ["", &key[1..], &key.replace("ab", "+b"), &key.replace("ab", "ä")] {
        let changed = text.replace(&key, bad);
        assert!(serde_json::from_str::<Roster>(&changed).is_err(), "{bad}");
    }
}

#[test]
fn a_second_daemon_on_the_same_folder_is_refused_until_the_first_ends() {
    let folder = tempfile::tempdir().unwrap();
    let dir = DataDir::new(folder.path());
    let lock = dir.lock().unwrap();
    assert!(matches!(dir.lock(), Err(ConfigError::InUse { .. })));
    drop(lock);
    dir.lock().unwrap();
}

#[test]
fn an_address_that_cannot_be_bound_is_a_mistake() {
    for line in ["nbd='fe80::3'", "iscsi='ff02::1'", "api='fe80::3'"] {
        assert!(
            mistake(&format!("address='192.0.2.1'\n[listen]\n{line}")).contains("link-local or multicast")
        );
    }
}
