//! Tests unauthenticated peers on every port: random bytes, idle connections, incomplete logins and invalid
//! certificates.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::nbd::Client;
use holdfast_tests::pattern::{BLOCK, assert_version, content, next};
use holdfast_tests::wait::{LIMIT, assert_in_time};
use holdfast_tests::{output_of, succeed, until};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const PORTS: [u16; 6] = [3260, 10809, 7400, 7401, 7402, 7403];
/// The ports for initiators.
const INITIATOR_PORTS: [u16; 2] = [3260, 10809];
/// Number of idle connections to the initiator ports. The daemon holds all of them until the login timeout.
const IDLE_CONNECTIONS: usize = 1000;
/// Number of idle connections to each port that is not in `INITIATOR_PORTS`. It exceeds the daemon's
/// connection limit, so the daemon drops the oldest ones.
const SURPLUS: usize = 200;
/// Maximum memory growth caused by unauthenticated connections.
const GROWTH_MAX: u64 = 64 << 20;

fn assert_serves(cluster: &Cluster, version: u64) {
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    client.write(0, &content(0, version)).expect("a write");
    assert_version(0, &client.read(0, BLOCK).expect("a read"), version);
    succeed("iscsi-inq", &[&cluster.iscsi(1)]);
}

/// Sends 20 kB of pseudo-random bytes to each port, 40 times. The valid prefixes are an iSCSI login (port 3260), an NBD
/// option (10809), a TLS handshake (7400 to 7402) and an HTTP request.
#[test]
fn garbage_on_every_port_ends_that_connection_and_nothing_else() {
    let mut cluster = Cluster::start(3);
    let mut random = 88_172_645_463_325_252;
    for round in 0..40 {
        for port in PORTS {
            let Ok(mut stream) = TcpStream::connect((cluster.address(1), port)) else {
                panic!("port {port} refuses")
            };
            let _ = stream.set_write_timeout(Some(Duration::from_secs(2)));

            let mut bytes = Vec::new();
            // Every second round starts with a valid protocol prefix, so that the garbage reaches deeper
            // code.
            match (round % 2, port) {
                (1, 3260) => bytes.extend([0x43, 0x87, 0, 0]),
                (1, 10809) => bytes.extend([0, 0, 0, 3, b'I', b'H', b'A', b'V', b'E', b'O', b'P', b'T']),
                (1, 7400..=7402) => bytes.extend([0x16, 3, 1, 2, 0]),
                (1, _) => bytes.extend(b"GET / HTTP/1.1\r\n"),
                _ => {}
            }
            while bytes.len() < 20_000 {
                random = next(random);
                bytes.extend(random.to_le_bytes());
            }

            let _ = stream.write_all(&bytes);
            let _ = stream.shutdown(std::net::Shutdown::Write);
            let _ = stream.set_read_timeout(Some(Duration::from_millis(50)));
            let _ = stream.read(&mut [0; 1024]);
        }
    }

    (1..=3).for_each(|n| assert!(cluster.is_running(n), "garbage ended host {n}"));
    assert_serves(&cluster, 1);
}

/// Returns the number of initiator connections that the daemon has accepted and not closed.
fn open_connections(cluster: &Cluster) -> usize {
    let own = format!("pid={},", cluster.pid(1));
    let at = INITIATOR_PORTS.map(|port| format!("{}:{port} ", cluster.address(1)));
    let all = succeed("ss", &["-Htnp", "state", "established"]);
    all.lines().filter(|l| l.contains(&own) && at.iter().any(|at| l.contains(at))).count()
}

#[test]
fn a_thousand_silent_connections_and_half_logins_stop_nobody_and_cost_little() {
    let cluster = Cluster::with(Options::new(1).without_huge_pages());
    assert_serves(&cluster, 1);
    let before = cluster.usage().1;

    let connect = |port: u16| TcpStream::connect((cluster.address(1), port)).expect("the port takes it");
    let others = PORTS.iter().filter(|port| !INITIATOR_PORTS.contains(port));
    let mut strangers: Vec<_> = others.flat_map(|port| (0..SURPLUS).map(|_| connect(*port))).collect();
    for i in 0..IDLE_CONNECTIONS {
        let mut stream = connect(INITIATOR_PORTS[i % 2]);
        if i % 3 == 0 {
            // Send only the first bytes of an iSCSI login request or of the NBD client flags.
            let start = [&[0x43, 0x87, 0, 0, 0, 0, 1][..], &[0, 0]][i % 2];
            stream.write_all(start).expect("it is not closed");
        }
        strangers.push(stream);
    }
    until("the daemon holds them all at once", LIMIT, || open_connections(&cluster) == IDLE_CONNECTIONS);

    assert_serves(&cluster, 2);
    // On a busy host, the login timeout may have closed the first ones by now.
    assert_in_time(open_connections(&cluster) >= IDLE_CONNECTIONS, "some were dropped for one that spoke");
    let after = cluster.usage().1;
    println!("{IDLE_CONNECTIONS} connections held: resident {} -> {} KiB", before >> 10, after >> 10);
    assert!(after < before + GROWTH_MAX, "memory grew from {before} to {after}");

    drop(strangers);
    assert_serves(&cluster, 3);
}

#[test]
fn a_host_without_a_certificate_cannot_speak_to_the_others() {
    let cluster = Cluster::start(1);
    // A TLS handshake without a client certificate must fail with the matching alert.
    for port in [7400, 7401] {
        let address = format!("{}:{port}", cluster.address(1));
        let script =
            format!("printf 'hello\\n' | timeout 60 openssl s_client -quiet -connect {address} 2>&1");
        let said = String::from_utf8_lossy(&output_of("sh", &["-c", &script]).stdout).into_owned();
        assert!(said.contains("alert certificate required"), "a stranger was let in on {port}: {said}");
    }
    assert_serves(&cluster, 1);
}

#[test]
fn a_host_with_the_certificate_of_another_cluster_cannot_join_read_or_write() {
    let foreign = {
        // Copy the identity (key and certificate) of host 3 of a second cluster. It will replace that of our
        // host 3, whose daemon starts only if the host ID matches.
        let other = Cluster::start(3);
        let kept = tempfile::tempdir().expect("a folder");
        let to = kept.path().join("identity");
        succeed("cp", &["-r", &other.dir(3).join("identity").to_string_lossy(), &to.to_string_lossy()]);
        kept
    };

    let mut cluster = Cluster::start(3);
    assert_serves(&cluster, 1);

    cluster.kill(3);
    let identity = cluster.dir(3).join("identity");
    succeed("rm", &["-r", &identity.to_string_lossy()]);
    succeed("cp", &["-r", &foreign.path().join("identity").to_string_lossy(), &identity.to_string_lossy()]);
    cluster.spawn(3);

    // With the foreign identity, host 3 cannot rejoin. The other hosts keep serving.
    assert_serves(&cluster, 2);
    until("host 3 is down for the others", LIMIT, || {
        let status = cluster.json(1, &["status"]);
        status["hosts"]
            .as_array()
            .is_some_and(|hosts| hosts.iter().any(|host| host["id"] == 3 && host["state"] == "down"))
    });

    // Check that host 3 is down because its certificate is rejected, and not because its daemon has exited.
    cluster.wait_event("no-connection", "host-3", "does not belong to this cluster");
    assert!(!cluster.is_healthy());
    assert_serves(&cluster, 3);
}
