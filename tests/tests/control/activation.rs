//! Tests socket activation. systemd owns the listening sockets, so no connection is refused while the daemon
//! restarts.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::namespaces::{self, isolated};
use holdfast_tests::nbd::Client;
use holdfast_tests::pattern::{BLOCK, assert_version, content};
use holdfast_tests::process::{ChildGuard, Signal, binary};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{output_of, succeed, until};
use std::net::TcpStream;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

const IQN: &str = "iqn.2026-11.io.holdfast";
const UNITS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging");

/// Runs systemd-socket-activate(1), which listens and starts the daemon at the first connection.
fn activate(mut command: Command, cluster: &Cluster, address: &str) -> ChildGuard {
    for port in [3260, 10809] {
        command.arg("-l").arg(format!("{address}:{port}"));
    }
    ChildGuard::spawn_quiet(command.arg(binary()).args(["host", "run", "--dir"]).arg(cluster.dir(1)))
}

/// Returns whether clients on `host` are served over NBD and over iSCSI at the address `at`. `login` is empty,
/// or the CHAP part of an iSCSI URL.
fn served(host: usize, login: &str, at: &str) -> [bool; 2] {
    let nbd = format!("nbd://{at}:10809/{VOLUME}");
    let iscsi = format!("iscsi://{login}{at}:3260/{IQN}:{VOLUME}/0");
    let asked = [["nbdinfo", "--size", &nbd], ["iscsi-readcapacity16", "-s", &iscsi]];
    // A socket that nobody serves would let the client wait for ever.
    let on_host = ["netns", "exec", &namespaces::name(host), "timeout", "30"];
    asked.map(|ask| output_of("ip", &[&on_host[..], &ask].concat()).status.success())
}

#[test]
fn a_daemon_takes_the_sockets_that_systemd_listens_on() {
    let mut cluster = Cluster::start(1);
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    client.write(0, &content(0, 1)).expect("a write");
    drop(client);
    cluster.kill(1);
    let _activated = activate(Command::new("systemd-socket-activate"), &cluster, cluster.address(1));
    until("systemd listens", LIMIT, || {
        succeed("ss", &["-Hltn"]).contains(&format!("{}:10809", cluster.address(1)))
    });
    // This connection arrives before the daemon starts. It must wait and then be served.
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    assert_version(0, &client.read(0, BLOCK).expect("a read"), 1);
    succeed("iscsi-inq", &[&cluster.iscsi(1)]);
}

/// systemd listens on all addresses, as with `ListenStream=10809`, but the daemon's configuration allows no
/// other hosts. The daemon must serve its own host and refuse another one.
#[test]
fn a_public_activated_socket_serves_only_configured_clients() {
    isolated(|| {
        let mut cluster = Cluster::with(Options { namespaces: true, ..Options::new(2) });
        cluster.kill(1);
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &namespaces::name(1), "systemd-socket-activate"]);
        let _activated = activate(command, &cluster, "0.0.0.0");
        until("its own host is served", LIMIT, || served(1, "", "127.0.0.1") == [true, true]);
        assert_eq!(served(2, "", &namespaces::address(1)), [false, false], "another host is let in");
    });
}

/// systemd holds 127.0.0.1, as with the packaged unit. iSCSI is opened on all addresses and NBD on one.
#[test]
fn listen_addresses_are_served_beside_the_sockets_of_the_packaged_unit() {
    isolated(|| {
        let mut cluster = Cluster::with(Options { namespaces: true, ..Options::new(2) });
        let secret = cluster.folder().join("secret");
        let login = "user%0123456789abcdef@";
        std::fs::write(&secret, "0123456789abcdef").expect("the folder can be written");
        cluster.cli(1, &["chap", "set", "--user", "user", "--secret-file", &secret.to_string_lossy()]);
        cluster.cli(
            1,
            &["volume", "set", VOLUME, "--clients", &format!("chap:user,nbd:{}", namespaces::address(2))],
        );
        cluster.kill(1);
        let config = cluster.dir(1).join("holdfast.toml");
        let text = std::fs::read_to_string(&config).expect("the host has a configuration");
        let head = text.split("\n[listen]").next().unwrap_or_default();
        let text = format!("{head}\n[listen]\niscsi = \"0.0.0.0\"\nnbd = \"{}\"\n", namespaces::address(1));
        std::fs::write(&config, text).expect("the configuration can be written");
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &namespaces::name(1), "systemd-socket-activate"]);
        let _activated = activate(command, &cluster, "127.0.0.1");
        until("its own host is served", LIMIT, || served(1, login, "127.0.0.1") == [true, true]);
        until("another host is served", LIMIT, || served(2, login, &namespaces::address(1)) == [true, true]);
    });
}

#[test]
fn clients_wait_for_a_restarted_host_without_a_majority_and_are_told_nothing_untrue() {
    let mut cluster = Cluster::start(3);
    (1..=3).for_each(|n| cluster.kill(n));
    cluster.spawn(1);
    until("it listens", LIMIT, || TcpStream::connect((cluster.address(1), 10809)).is_ok());
    let address = cluster.address(1).to_owned();
    let asked = Instant::now();
    let client =
        std::thread::spawn(move || Client::connect(&address, VOLUME, LIMIT).map(|_| asked.elapsed()));
    // The client must still be waiting long after the host has loaded its persisted state, because the host
    // has no majority.
    std::thread::sleep(Duration::from_secs(3));
    assert!(!client.is_finished(), "a host that cannot know answered: {:?}", client.join());
    cluster.spawn(2);
    let waited = client.join().expect("no panic").expect("it is served once there is a majority");
    println!("a client waited {waited:?} for the majority");
}

/// Returns true if systemd restarts the service after this exit status. See the `Restart=` table in
/// systemd.service(5).
fn is_restarted(service: &str, ended: ExitStatus) -> bool {
    // systemd treats termination by SIGHUP, SIGINT, SIGPIPE or SIGTERM as a clean exit.
    let clean = ended.success() || matches!(ended.signal(), Some(1 | 2 | 13 | 15));
    match service.lines().find_map(|l| l.strip_prefix("Restart=")) {
        Some("always") => true,
        Some("on-failure") => !clean,
        other => panic!("the table here lacks {other:?}"),
    }
}

/// Compares the daemon's exit statuses with the unit's `Restart=`. systemd itself runs in `./x test package`.
#[test]
fn the_units_restart_rule_covers_a_killed_or_failed_daemon_but_not_a_stopped_one() {
    let service = std::fs::read_to_string(format!("{UNITS}/holdfast.service")).expect("the unit is there");
    let mut cluster = Cluster::start(1);
    cluster.cli(1, &["host", "stop"]);
    let stopped = cluster.wait_exit(1);
    assert!(!is_restarted(&service, stopped), "systemd starts it again after {stopped}");
    cluster.start_host(1);
    cluster.signal(1, Signal::Kill);
    let died = cluster.wait_exit(1);
    let nowhere = cluster.folder().join("nowhere").to_string_lossy().into_owned();
    let failed = output_of(&binary().to_string_lossy(), &["host", "run", "--dir", &nowhere]).status;
    for ended in [died, failed] {
        assert!(is_restarted(&service, ended), "systemd leaves it alone after {ended}");
    }
}

#[test]
fn the_socket_unit_listens_where_the_daemon_serves() {
    let unit = std::fs::read_to_string(format!("{UNITS}/holdfast.socket")).expect("the unit is there");
    for port in [3260, 10809] {
        assert!(unit.contains(&format!("ListenStream=127.0.0.1:{port}\n")), "port {port} is missing");
    }
    let service = std::fs::read_to_string(format!("{UNITS}/holdfast.service")).expect("the unit is there");
    assert!(service.contains("Sockets=holdfast.socket") && unit.contains("Service=holdfast.service"));
}

#[test]
fn systemd_finds_nothing_wrong_with_the_units() {
    let folder = tempfile::tempdir().expect("a folder");
    let copy = |name: &str| {
        let unit = std::fs::read_to_string(format!("{UNITS}/{name}")).expect("the unit is there");
        // Point the unit at the binary under test, because systemd checks that the executable exists.
        let unit = unit.replace("/usr/bin/holdfast", &binary().to_string_lossy());
        let path = folder.path().join(name);
        std::fs::write(&path, unit).expect("the folder can be written");
        path.to_string_lossy().into_owned()
    };
    let service = copy("holdfast.service");
    let socket = copy("holdfast.socket");
    let output = output_of("systemd-analyze", &["verify", &service, &socket]);
    let said = String::from_utf8_lossy(&output.stderr);
    let ours = said.lines().filter(|l| l.contains("holdfast")).collect::<Vec<_>>();
    assert!(output.status.success() && ours.is_empty(), "{ours:?}");
}
