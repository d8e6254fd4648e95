//! Tests what another account on a host gets. Changing to that account needs root.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::command::{run, succeed};
use holdfast_tests::namespaces::isolated;
use holdfast_tests::nbd::Client;
use holdfast_tests::process::{Signal, binary};
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;

/// Sends a whole NBD session with a write, and closes the socket without reading.
const WRITE_AND_CLOSE: &str = r"
import socket, struct, sys
for host in sys.argv[1:]:
    client = socket.create_connection((host, 10809))
    client.sendall(struct.pack('>I8sII4s', 3, b'IHAVEOPT', 1, 4, b'demo'))
    client.sendall(struct.pack('>IHHQQI', 0x25609513, 0, 1, 0, 0, 4096) + b'x' * 4096)
    client.close()
";
/// Prints the answer to NBD_OPT_LIST for a socket that is bound to a device, which hides it from the lookup.
const LIST_THROUGH_DEVICE: &str = r"
import socket, struct
client = socket.socket()
client.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b'net')
client.connect(('192.0.2.1', 10809))
client.recv(18)
client.sendall(struct.pack('>I8sII', 3, b'IHAVEOPT', 3, 0))
print(client.recv(999))
";

fn as_nobody(command: &[&str]) -> Result<String, String> {
    run("setpriv", &[&["--reuid=65534", "--regid=65534", "--clear-groups"], command].concat())
}

fn assert_refused(command: &[&str], words: &str) {
    let said = as_nobody(command).expect_err("the account is refused");
    assert!(said.contains(words), "{said}");
}

/// Restarts the host with more lines in its configuration.
fn configure(cluster: &mut Cluster, lines: &str) {
    cluster.kill(1);
    cluster.readdress(1, cluster.address(1).to_owned(), lines);
    cluster.start_host(1);
}

#[test]
fn a_local_account_gets_volumes_and_metrics_only_if_it_is_listed() {
    let mut cluster = Cluster::start(1);
    let nbd = cluster.nbd(1);
    let iscsi = cluster.iscsi(1);
    let page = format!("http://{}:7403/metrics", cluster.address(1));
    let metrics = ["curl", "--silent", "--noproxy", "*", "--fail-with-body", &page];
    assert_refused(&["qemu-img", "info", &nbd], "[listen] local_users");
    assert_refused(&["qemu-img", "info", &iscsi], "Authorization failure");
    assert_refused(&metrics, "[listen] metrics_users");
    until("an event names the setting", LIMIT, || {
        cluster.events("connection-refused").iter().any(|event| event.to_string().contains("local_users"))
    });

    configure(&mut cluster, "[listen]\nmetrics_users = ['65534']\n");
    as_nobody(&metrics).expect("the account is listed");
    assert_refused(&["qemu-img", "info", &nbd], "[listen] local_users");

    configure(&mut cluster, "local_users = ['no-such-account', 'nobody']\n");
    cluster.cli(1, &["volume", "set", VOLUME, "--clients", "local:nobody"]);
    for url in [&nbd, &iscsi] {
        as_nobody(&["qemu-img", "info", url]).expect("the account is listed");
    }
    assert!(cluster.try_cli(1, &["config", "check"]).is_err_and(|said| said.contains("no-such-account")));
}

/// The host admits local NBD clients by the account that owns their socket. The account `nobody` must be refused on each
/// of the host's addresses.
#[test]
fn a_local_account_cannot_hide_behind_another_address_or_a_closed_socket() {
    isolated(|| {
        succeed("ip", &["link", "add", "net", "up", "type", "veth", "peer", "name", "other"]);
        succeed("ip", &["link", "set", "other", "up"]);
        for address in ["192.0.2.1/24", "fd00::1/64", "fe80::1/64"] {
            succeed("ip", &["address", "add", address, "dev", "net", "nodad"]);
        }

        let mut cluster = Cluster::start(1);
        configure(&mut cluster, "[listen]\nnbd = '::'\n");

        let hosts = [
            cluster.address(1).to_owned(),
            "::1".into(),
            "192.0.2.1".into(),
            "fd00::1".into(),
            "fe80::1%net".into(),
        ];
        let hosts = hosts.each_ref().map(String::as_str);
        for host in hosts {
            let options = format!("driver=nbd,host={host},export={VOLUME}");
            succeed("qemu-img", &["info", "--image-opts", &options]);
            assert_refused(&["qemu-img", "info", "--image-opts", &options], "[listen] local_users");
        }

        let answer = as_nobody(&["/usr/bin/python3", "-c", LIST_THROUGH_DEVICE]).expect("the host answers");
        assert!(answer.contains("no known owner"), "{answer}");

        // While the daemon is paused, `nobody` sends a write and closes its socket, whose owner is then unknown.
        let refused = "holdfast_connections_refused_total";
        let expected = cluster.metric(1, refused) + hosts.len() as f64;
        cluster.signal(1, Signal::Stop);
        as_nobody(&[&["/usr/bin/python3", "-c", WRITE_AND_CLOSE], &hosts[..]].concat())
            .expect("the kernel accepts");
        cluster.signal(1, Signal::Cont);
        until("the closed sockets are refused", LIMIT, || cluster.metric(1, refused) >= expected);

        let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("root is admitted");
        assert_eq!(client.read(0, 4096).expect("a read"), [0; 4096]);
    });
}

#[test]
fn a_host_keeps_its_files_private_under_any_umask() {
    let folder = tempfile::tempdir().expect("there is a temporary folder");
    let program = folder.path().join("holdfast");
    std::fs::write(&program, format!("#!/bin/sh\numask 0; exec '{}' \"$@\"\n", binary().display()))
        .expect("there is room");
    succeed("chmod", &["+x", &program.to_string_lossy()]);
    let cluster = Cluster::with(Options { program, ..Options::new(1) });
    let existing = format!("{}/existing.img", cluster.dir(1).display());
    succeed("sh", &["-c", "umask 0; truncate --size 1G \"$0\"", &existing]);
    cluster.cli(1, &["disk", "add", &existing]);
    let open = succeed("find", &[&cluster.dir(1).to_string_lossy(), "-ignore_readdir_race", "-perm", "/077"]);
    assert_eq!(open, "");
}

#[test]
fn a_host_serves_volumes_while_its_api_and_metrics_ports_are_taken() {
    let mut cluster = Cluster::start(1);
    cluster.kill(1);
    let ports = [7402, 7403];
    let taken = ports.map(|port| std::net::TcpListener::bind((cluster.address(1), port)).unwrap());
    cluster.start_host(1);
    succeed("qemu-img", &["info", &cluster.nbd(1)]);
    drop(taken);
    for port in ports {
        until("the host listens", LIMIT, || std::net::TcpStream::connect((cluster.address(1), port)).is_ok());
        assert!(std::fs::read_to_string(cluster.log(1)).unwrap().contains(&format!("sport = :{port}")));
    }
}
