//! Tests the authentication of remote peers and the reporting of rejections: certificates for hosts, CHAP for
//! initiators. `shell/net/tests/all/strangers.rs` tests each listener with each kind of certificate.

use holdfast_net::ca::Validity;
use holdfast_net::hello::{ANSWER_BYTES, Hello, HelloResponse};
use holdfast_net::{Authority, HostKey, Identity, Purpose};
use holdfast_tests::cluster::{Cluster, VOLUME};
use holdfast_tests::command::output_of;
use holdfast_tests::metrics::metric_in;
use holdfast_tests::namespaces::isolated;
use holdfast_tests::nbd::Client;
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;
use holdfast_types::{HostId, PeerPath, ProcessIncarnation};
use serde_json::Value;
use std::path::Path;
use time::OffsetDateTime;

const IQN: &str = "iqn.2026-11.io.holdfast";
/// The control port and the data port.
const PORTS: [u16; 2] = [7400, 7401];

/// Issues a certificate for host 3 that expired yesterday.
fn expired(authority: &Authority, key: &HostKey) -> String {
    let now = OffsetDateTime::now_utc();
    let validity = Validity { from: now - time::Duration::days(9), until: now - time::Duration::days(1) };
    authority.issue_for(HostId(3), key.public(), validity).expect("a certificate")
}

fn authority(cluster: &Cluster) -> Authority {
    Authority::load(&cluster.dir(1).join("identity")).expect("every host holds the authority")
}

/// Connects with openssl using the given certificate, sends `say`, and returns openssl's output.
fn dial(
    cluster: &Cluster,
    port: u16,
    folder: &Path,
    (key, certificate): (&HostKey, &str),
    say: &[u8],
) -> Vec<u8> {
    let [cert, private, words] = ["cert.pem", "key.pem", "words"].map(|name| folder.join(name));
    std::fs::write(&cert, certificate)
        .and_then(|()| std::fs::write(&private, key.to_pem()))
        .and_then(|()| std::fs::write(&words, say))
        .expect("written");
    // With `-ign_eof`, openssl reads until the host closes the connection. If the host accepts the connection
    // and keeps it open, `timeout` ends openssl.
    let script = format!(
        "timeout 20 openssl s_client -ign_eof -connect {}:{port} -cert {} -key {} <{} 2>&1",
        cluster.address(1),
        cert.display(),
        private.display(),
        words.display()
    );
    output_of("sh", &["-c", &script]).stdout
}

/// Connects with a certificate that fails the TLS handshake, and returns openssl's output in lower case.
fn alert(cluster: &Cluster, port: u16, folder: &Path, who: (&HostKey, &str)) -> String {
    String::from_utf8_lossy(&dial(cluster, port, folder, who, b"hello")).to_lowercase()
}

fn refused(cluster: &Cluster, reason: &str) -> f64 {
    let page = cluster.metrics_page(1);
    let lines: Vec<&str> = page.lines().filter(|l| l.contains(&format!("reason=\"{reason}\""))).collect();
    assert_eq!(lines.len(), 1, "{page}");
    metric_in(lines[0], "holdfast_connections_refused_total")
}

#[test]
fn a_stranger_with_an_expired_or_foreign_certificate_is_refused_counted_and_reported() {
    let cluster = Cluster::start(1);
    let folder = tempfile::tempdir().expect("a folder");
    let key = HostKey::generate().expect("a key");
    let pem = expired(&authority(&cluster), &key);
    for port in PORTS {
        let said = alert(&cluster, port, folder.path(), (&key, &pem));
        assert!(said.contains("alert certificate expired"), "port {port}: {said}");
    }
    assert_eq!(refused(&cluster, "expired"), 2.0);
    cluster.wait_event("connection-refused", "its certificate has expired", "clocks");
    let foreign = Authority::create(holdfast_types::ClusterId(7)).expect("another cluster");
    let key = HostKey::generate().expect("a key");
    let pem = foreign.issue(HostId(1), key.public()).expect("a certificate");
    for port in PORTS {
        let said = alert(&cluster, port, folder.path(), (&key, &pem));
        assert!(said.contains("alert unknown ca"), "port {port}: {said}");
    }
    assert_eq!(refused(&cluster, "other-cluster"), 2.0);
    cluster.wait_event("connection-refused", "its certificate belongs to another cluster", "another cluster");
    // Expect two events, one per reason for refusal (expired and foreign certificate), however many
    // connections were refused.
    assert_eq!(cluster.events("connection-refused").len(), 2);
}

/// A former member keeps the CA key, so it can always issue certificates for itself. A valid certificate must
/// therefore be refused unless it is for a current member's key.
#[test]
fn a_peer_with_the_ca_key_but_no_member_key_is_refused_and_reported() {
    let cluster = Cluster::start(3);
    let folder = tempfile::tempdir().expect("a folder");
    let authority = authority(&cluster);

    // Connects with a fresh certificate for `key` in the name of `host`, and returns the response to the hello.
    let as_host = |host, purpose, key: &HostKey| {
        let pem = authority.issue(HostId(host), key.public()).expect("a certificate");
        let path = PeerPath::Direct;
        let hello = Hello { purpose, host: HostId(host), incarnation: ProcessIncarnation(1), path }.encode();
        let [control_port, data_port] = PORTS;
        let port = match purpose {
            Purpose::Data | Purpose::Bulk => data_port,
            _ => control_port,
        };
        let said = dial(&cluster, port, folder.path(), (key, &pem), &hello);

        // The response can begin at any offset of the output.
        let candidates = said.windows(ANSWER_BYTES).filter_map(|bytes| bytes.try_into().ok());
        candidates.filter_map(HelloResponse::decode).next().expect("an answer")
    };

    // Control case: the connection succeeds with a member's real key, which normally never leaves its host.
    let member_key = HostKey::load(&cluster.dir(2).join("identity").join("host.key")).expect("its key");
    assert_eq!(as_host(2, Purpose::Control, &member_key), HelloResponse::Welcome);

    // Host 2 is a member, but has another key. Host 9 does not exist.
    let foreign_key = HostKey::generate().expect("a key");
    for purpose in Purpose::ALL {
        assert_eq!(as_host(2, purpose, &foreign_key), HelloResponse::NotAMember, "{purpose}");
        assert_eq!(as_host(9, purpose, &foreign_key), HelloResponse::NotAMember, "{purpose}");
    }

    let each = Purpose::ALL.len() as f64;
    assert_eq!((refused(&cluster, "other-key"), refused(&cluster, "not-a-member")), (each, each));
    cluster.wait_event(
        "connection-refused",
        "its key does not match the host",
        "issued with the cluster's CA key",
    );
    cluster.wait_event("connection-refused", "it is not a member", "holdfast host ls");
    cluster.wait_healthy();
}

/// Host 3 is down while host 4 joins, and host 1 then dies. After its restart, host 3 must learn about host
/// 4, although it can reach only one member that it knows.
#[test]
fn a_host_that_was_away_while_another_joined_lets_it_in_when_it_is_back() {
    let mut cluster = Cluster::start(3);
    cluster.kill(3);
    let joined = cluster.add_host("1G", None);
    let list = cluster.dir(3).join("members.json");
    let known = || std::fs::read_to_string(&list).expect("whom it knows");
    assert!(!known().contains("\"4\""), "{}", known());
    cluster.kill(1);
    cluster.start_host(3);
    let up = |n: &Value| n["state"].as_str().is_some_and(|s| s == "up");
    until("those that run know each other", LIMIT, || {
        let hosts = cluster.try_json(3, &["host", "ls"]).unwrap_or_default();
        hosts.as_array().is_some_and(|all| all.len() == 4 && all.iter().filter(|n| up(n)).count() == 3)
    });
    until("it has noted it down", LIMIT, || known().contains("\"4\""));
    let mut client = Client::connect(cluster.address(joined), VOLUME, LIMIT).expect("the export opens");
    client.write(0, &[7; 4096]).expect("a write through the one that joined");
}

#[test]
fn a_host_whose_certificate_ended_while_it_was_off_renews_it_and_takes_part_again() {
    let mut cluster = Cluster::start(3);
    cluster.kill(3);
    let identity = cluster.dir(3).join("identity");
    let key = HostKey::load(&identity.join("host.key")).expect("its key");
    let pem = expired(&authority(&cluster), &key);
    Identity::store(&identity, &key, &pem).expect("stored");
    cluster.start_host(3);
    cluster.wait_healthy();
    let mut client = Client::connect(cluster.address(3), VOLUME, LIMIT).expect("the export opens");
    client.write(0, &[7; 4096]).expect("a write through it");
}

/// When the daemon listens on a non-loopback address, it must require CHAP and report refused logins as
/// events.
#[test]
fn a_remote_login_without_the_chap_secret_is_refused_and_reported() {
    isolated(listens_everywhere);
}

/// Checks that an iSCSI port that listens on all addresses admits nobody without the right CHAP secret. `size` asks for
/// the volume's capacity with an account in the form `user%secret@`, and returns whether that worked and the output.
fn listens_everywhere() {
    let mut cluster = Cluster::start(1);
    cluster.kill(1);
    let config = cluster.dir(1).join("holdfast.toml");
    let text = std::fs::read_to_string(&config).expect("the configuration");
    let listen = text.find("\n[listen]").unwrap_or(text.len());
    let everywhere =
        format!("{}\n[listen]\niscsi = \"0.0.0.0\"\nnbd = \"{}\"\n", &text[..listen], cluster.address(1));
    std::fs::write(&config, everywhere).expect("written");
    cluster.start_host(1);

    let size = |account: &str| {
        let url = format!("iscsi://{account}{}:3260/{IQN}:{VOLUME}/0", cluster.address(1));
        let output = output_of("iscsi-readcapacity16", &[&url]);
        let said = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8_lossy(&said).into_owned())
    };

    let (passed, said) = size("");
    assert!(!passed && said.to_lowercase().contains("authorization failure"), "{said}");
    cluster.wait_event("connection-refused", "no secret is set", "holdfast chap set");

    let secret = cluster.folder().join("secret");
    std::fs::write(&secret, "correct-horse-1").expect("written");
    cluster.cli(1, &["chap", "set", "--user", "vmhost", "--secret-file", &secret.to_string_lossy()]);
    for wrong in ["", "vmhost%incorrect-horse@", "somebody%correct-horse-1@"] {
        let (passed, said) = size(wrong);
        assert!(!passed, "{wrong} was let in: {said}");
    }
    cluster.wait_event("connection-refused", "did not prove", "secret");

    let (passed, said) = size("vmhost%correct-horse-1@");
    assert!(passed, "{said}");

    let all = cluster.json(1, &["events", "--last", "1000"]).to_string();
    assert!(!all.contains("horse"), "a secret stands in the event log");
}
