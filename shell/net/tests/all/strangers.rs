//! Tests peer authentication over real TCP connections, with every kind of invalid certificate.

use holdfast_net::ca::Validity;
use holdfast_net::connect::{ConnectStage, PeerMismatch, Rejection};
use holdfast_net::listen::MAX_HANDSHAKES;
use holdfast_net::{
    Authority, ConnectError, FrameReader, FrameWriter, HostKey, Identity, Listener, Purpose, RefusalReason,
    Refusals, Roster, connect,
};
use holdfast_types::{ClusterId, HostId, ProcessIncarnation};
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};
use tempfile::TempDir;
use time::OffsetDateTime;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const RUN: ProcessIncarnation = ProcessIncarnation(7);

/// A host's directory and identity.
struct Member {
    folder: TempDir,
    identity: Identity,
}

fn member(authority: &Authority, host: u16) -> Member {
    let folder = tempfile::tempdir().unwrap();
    let identity = Identity::create(folder.path(), authority, HostId(host)).unwrap();
    Member { folder, identity }
}

fn member_valid(authority: &Authority, host: u16, validity: Validity) -> Member {
    let member = member(authority, host);
    let key = HostKey::generate().unwrap();
    let pem = authority.issue_for(HostId(host), key.public(), validity).unwrap();
    Identity::store(member.folder.path(), &key, &pem).unwrap();
    let identity = Identity::load(member.folder.path()).unwrap();
    Member { identity, ..member }
}

/// Builds a roster of `members`, in which every ID below `next_host` has been assigned.
fn roster(next_host: u16, members: &[&Member]) -> Roster {
    let entry =
        |m: &Member| holdfast_net::Member { address: String::new(), key: m.identity.key(), next_key: None };
    let members = members.iter().map(|m| (m.identity.host(), entry(m))).collect();
    Roster { version: 1, next_host, members }
}

/// Gives each of `members` a roster that lists them all.
fn share_roster(members: &[&Member]) {
    let next = members.iter().map(|m| m.identity.host().0 + 1).max().unwrap_or(1);
    members.iter().for_each(|m| m.identity.members().set(roster(next, members)));
}

fn yesterday() -> Validity {
    let now = OffsetDateTime::now_utc();
    Validity { from: now - time::Duration::days(9), until: now - time::Duration::days(1) }
}

/// Starts a listener and returns it with its table of refusals.
async fn listen(identity: &Identity) -> (Listener, Refusals) {
    let refusals = Refusals::default();
    let listener = Listener::bind("127.0.0.1:0".parse().unwrap(), identity, &refusals).unwrap();
    (listener, refusals)
}

async fn dial(from: &Member, to: u16, address: SocketAddr) -> Result<holdfast_net::HostStream, ConnectError> {
    connect(&from.identity, HostId(to), address, Purpose::Data, RUN).await
}

/// Waits until a refusal of that kind was counted.
async fn refused(refusals: &Refusals, refusal: RefusalReason) {
    let counted = async {
        while !refusals.snapshot().contains_key(&refusal) {
            refusals.changed().await;
        }
    };
    let in_time = tokio::time::timeout(Duration::from_secs(60), counted).await;
    assert!(in_time.is_ok(), "[timeout] no {refusal:?} in {:?}", refusals.snapshot());
}

#[tokio::test]
async fn two_hosts_of_a_cluster_know_each_other_and_carry_frames() {
    let authority = Authority::create(ClusterId(5)).unwrap();
    let one = member(&authority, 1);
    let two = member(&authority, 2);
    share_roster(&[&one, &two]);
    let (listener, _) = listen(&two.identity).await;
    // Skip `Purpose::Relay`: the listener serves those connections itself and never returns them from
    // `accept` (see `relayed.rs`).
    for purpose in Purpose::ALL.into_iter().filter(|p| *p != Purpose::Relay) {
        let dialled = connect(&one.identity, HostId(2), listener.address(), purpose, RUN);
        let (dialled, accepted) = tokio::join!(dialled, listener.accept());
        assert_eq!((accepted.host, accepted.purpose, accepted.incarnation), (HostId(1), purpose, RUN));
        let mut writer = FrameWriter::new(dialled.unwrap());
        let payload = bytes::Bytes::from(vec![7; 3 << 20]);
        let mut reader = FrameReader::new(accepted.stream);
        writer.queue(bytes::Bytes::from_static(b"head"), vec![payload.clone(), payload.clone()]).unwrap();
        writer.queue(bytes::Bytes::new(), vec![]).unwrap();
        let (flushed, first) = tokio::join!(writer.flush(), reader.read());
        flushed.unwrap();
        let first = first.unwrap().unwrap();
        assert_eq!((first.header.as_ref(), first.payload.len()), (&b"head"[..], 6 << 20));
        assert_eq!(reader.read().await.unwrap().unwrap(), holdfast_net::Frame::default());
    }
}

#[tokio::test]
async fn a_host_of_another_cluster_is_refused_on_both_sides() {
    // A host with another CA must be refused even if it uses the same cluster ID, 5.
    for other in [ClusterId(6), ClusterId(5)] {
        let two = member(&Authority::create(ClusterId(5)).unwrap(), 2);
        let stranger = member(&Authority::create(other).unwrap(), 1);
        let (listener, refusals) = listen(&two.identity).await;
        let error = dial(&stranger, 2, listener.address()).await.err().unwrap();
        let reason = PeerMismatch::OtherCluster;
        assert!(matches!(&error, ConnectError::NotThePeer { reason: r, .. } if *r == reason), "{error:?}");
        // A foreign host is rejected even if it trusts the server's CA.
        let trusting = trusting_stranger(&two, &stranger);
        share_roster(&[&two, &trusting]);
        let error = dial(&trusting, 2, listener.address()).await.err().unwrap();
        let refused_here = matches!(error, ConnectError::PeerRefuses { reason: Rejection::OtherCluster, .. });
        assert!(refused_here, "{error:?}");
        refused(&refusals, RefusalReason::OtherCluster).await;
    }
}

/// Builds an identity with the certificate of `stranger` that trusts the CA of `of`.
fn trusting_stranger(of: &Member, stranger: &Member) -> Member {
    let folder = tempfile::tempdir().unwrap();
    for (from, file) in [(of, "ca.pem"), (stranger, "host.pem"), (stranger, "host.key")] {
        std::fs::copy(from.folder.path().join(file), folder.path().join(file)).unwrap();
    }
    // Loading fails if the CA and the certificate have different cluster IDs. In that case, retry with a
    // certificate from a foreign CA that uses the same ID.
    match Identity::load(folder.path()) {
        Ok(identity) => Member { folder, identity },
        Err(holdfast_net::IdentityError::OtherCluster { .. }) => {
            let same = Authority::create(ClusterId(5)).unwrap();
            trusting_stranger(of, &member(&same, 1))
        }
        Err(e) => panic!("{e}"),
    }
}

#[tokio::test]
async fn an_expired_certificate_is_refused_on_both_sides() {
    let authority = Authority::create(ClusterId(5)).unwrap();
    let good = member(&authority, 1);
    let old = member_valid(&authority, 2, yesterday());
    share_roster(&[&good, &old]);
    let (listener, _) = listen(&old.identity).await;
    let error = dial(&good, 2, listener.address()).await.err().unwrap();
    assert!(matches!(error, ConnectError::NotThePeer { reason: PeerMismatch::Expired, .. }), "{error:?}");
    let (listener, refusals) = listen(&good.identity).await;
    let error = dial(&old, 1, listener.address()).await.err().unwrap();
    assert!(matches!(error, ConnectError::PeerRefuses { reason: Rejection::Expired, .. }), "{error:?}");
    refused(&refusals, RefusalReason::Expired).await;
}

#[tokio::test]
async fn a_certificate_of_another_host_is_not_the_peer() {
    let authority = Authority::create(ClusterId(5)).unwrap();
    let one = member(&authority, 1);
    let three = member(&authority, 3);
    let (listener, _) = listen(&three.identity).await;
    let error = dial(&one, 2, listener.address()).await.err().unwrap();
    assert!(matches!(error, ConnectError::NotThePeer { reason: PeerMismatch::OtherHost, .. }), "{error:?}");
}

#[tokio::test]
async fn a_hello_with_another_hosts_name_is_refused() {
    let authority = Authority::create(ClusterId(5)).unwrap();
    let one = member(&authority, 1);
    let two = member(&authority, 2);
    let (listener, refusals) = listen(&two.identity).await;
    // Connect manually to claim a false host ID. `connect` always sends the ID from the host's certificate.
    let connector = tokio_rustls::TlsConnector::from(one.identity.connector());
    let socket = TcpStream::connect(listener.address()).await.unwrap();
    let name = holdfast_net::name::host_name(ClusterId(5), HostId(2)).try_into().unwrap();
    let mut stream = connector.connect(name, socket).await.unwrap();
    let hello = holdfast_net::hello::Hello {
        purpose: Purpose::Data,
        host: HostId(3),
        incarnation: RUN,
        path: holdfast_types::PeerPath::Direct,
    };
    stream.write_all(&hello.encode()).await.unwrap();
    let mut answer = [0; holdfast_net::hello::ANSWER_BYTES];
    stream.read_exact(&mut answer).await.unwrap();
    let answer = holdfast_net::hello::HelloResponse::decode(&answer);
    assert_eq!(answer, Some(holdfast_net::hello::HelloResponse::OtherHost));
    refused(&refusals, RefusalReason::OtherHost).await;
}

#[tokio::test]
async fn the_ca_key_alone_does_not_grant_membership() {
    let authority = Authority::create(ClusterId(5)).unwrap();
    let one = member(&authority, 1);
    let two = member(&authority, 2);
    share_roster(&[&one, &two]);
    let (listener, refusals) = listen(&two.identity).await;

    // An impostor with a valid certificate from the cluster's CA claims first a member's ID and then an
    // unassigned ID. Both must be refused.
    for (host, refusal) in [(1, RefusalReason::OtherKey), (9, RefusalReason::NotAMember)] {
        let impostor = member(&authority, host);
        impostor.identity.members().set(roster(3, &[&one, &two]));
        for purpose in Purpose::ALL {
            let error = connect(&impostor.identity, HostId(2), listener.address(), purpose, RUN).await;
            let error = error.err().unwrap();
            let is_told = matches!(error, ConnectError::PeerRefuses { reason: Rejection::NotAMember, .. });
            assert!(is_told, "{error:?}");
        }
        refused(&refusals, refusal).await;
        assert_eq!(refusals.snapshot()[&refusal].count, Purpose::ALL.len() as u64);
    }

    // An impostor is also rejected when it is the listening side.
    let false_two = member(&authority, 2);
    false_two.identity.members().set(roster(3, &[&one, &false_two]));
    let (listener, _) = listen(&false_two.identity).await;
    let error = dial(&one, 2, listener.address()).await.err().unwrap();
    assert!(matches!(error, ConnectError::NotThePeer { reason: PeerMismatch::OtherKey, .. }), "{error:?}");
    dial(&two, 7, listener.address()).await.err().expect("its certificate names another");
}

#[tokio::test]
async fn open_connections_end_when_the_roster_drops_the_peer_or_its_key() {
    let authority = Authority::create(ClusterId(5)).unwrap();
    let [one, rekeyed, two] = [1, 1, 2].map(|host| member(&authority, host));
    let (at_one, _) = listen(&one.identity).await;
    let (at_two, _) = listen(&two.identity).await;
    for later in [roster(3, &[&two]), roster(3, &[&rekeyed, &two])] {
        share_roster(&[&one, &two]);
        let _theirs = dial(&one, 2, at_two.address()).await.unwrap();
        let mut incoming = at_two.accept().await.stream;
        let mut outgoing = dial(&two, 1, at_one.address()).await.unwrap();
        let reading = tokio::spawn(async move { incoming.read_u8().await });
        tokio::task::yield_now().await;
        two.identity.members().set(later);
        let errors = [reading.await.unwrap().unwrap_err(), outgoing.write_u8(1).await.unwrap_err()];
        assert_eq!(errors.map(|error| error.kind()), [std::io::ErrorKind::ConnectionAborted; 2]);
    }
}

#[tokio::test]
async fn a_removed_host_learns_only_of_its_removal() {
    let authority = Authority::create(ClusterId(5)).unwrap();
    let removed = member(&authority, 1);
    let two = member(&authority, 2);
    removed.identity.members().set(roster(3, &[&removed, &two]));
    two.identity.members().set(roster(3, &[&two]));
    let (listener, refusals) = listen(&two.identity).await;
    for purpose in Purpose::ALL {
        let dialled = connect(&removed.identity, HostId(2), listener.address(), purpose, RUN).await;
        assert!(
            matches!(dialled, Err(ConnectError::PeerRefuses { reason: Rejection::Removed, .. })),
            "{purpose}"
        );
    }
    refused(&refusals, RefusalReason::NotAMember).await;
}

#[tokio::test]
async fn a_new_member_is_admitted_after_a_roster_refresh() {
    let authority = Authority::create(ClusterId(5)).unwrap();
    let two = member(&authority, 2);
    let joined = member(&authority, 3);
    two.identity.members().set(roster(3, &[&two]));
    joined.identity.members().set(roster(4, &[&two, &joined]));
    let (listener, refusals) = listen(&two.identity).await;
    let keeper = async {
        two.identity.members().unknown_peer_seen().await;
        two.identity.members().set(roster(4, &[&two, &joined]));
    };
    let (dialled, accepted, ()) =
        tokio::join!(dial(&joined, 2, listener.address()), listener.accept(), keeper);
    dialled.unwrap();
    assert_eq!((accepted.host, refusals.snapshot().len()), (HostId(3), 0));
}

#[tokio::test]
async fn a_client_without_a_certificate_is_refused() {
    let authority = Authority::create(ClusterId(5)).unwrap();
    let two = member(&authority, 2);
    let (listener, refusals) = listen(&two.identity).await;
    let config = holdfast_net::CaPin::from_certificate(authority.certificate()).client().unwrap();
    let socket = TcpStream::connect(listener.address()).await.unwrap();
    let name = "anything.example".try_into().unwrap();
    let mut stream = tokio_rustls::TlsConnector::from(config).connect(name, socket).await.unwrap();
    assert!(stream.read_u8().await.is_err(), "the server ends it");
    refused(&refusals, RefusalReason::NoCertificate).await;
}

#[tokio::test]
async fn garbage_and_silence_block_no_client() {
    let authority = Authority::create(ClusterId(5)).unwrap();
    let one = member(&authority, 1);
    let two = member(&authority, 2);
    share_roster(&[&one, &two]);
    let (listener, refusals) = listen(&two.identity).await;
    let mut silent = Vec::new();
    for i in 0..MAX_HANDSHAKES * 2 {
        let mut socket = TcpStream::connect(listener.address()).await.unwrap();
        if i % 2 == 0 {
            socket.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        }
        silent.push(socket);
    }
    let (dialled, accepted) = tokio::join!(dial(&one, 2, listener.address()), listener.accept());
    dialled.unwrap();
    assert_eq!(accepted.host, HostId(1));
    refused(&refusals, RefusalReason::NotHoldfast).await;
}

#[tokio::test]
async fn a_refused_connection_differs_from_a_timeout() {
    let authority = Authority::create(ClusterId(5)).unwrap();
    let one = member(&authority, 1);
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    let error = dial(&one, 2, address).await.err().unwrap();
    assert!(matches!(error, ConnectError::TimedOut { stage: ConnectStage::Handshake, .. }), "{error:?}");
    drop(socket);
    let error = dial(&one, 2, address).await.err().unwrap();
    assert!(matches!(error, ConnectError::Refused { .. }), "{error:?}");
}

#[tokio::test]
async fn a_certificate_is_renewed_in_its_last_third_without_a_restart() {
    let authority = Authority::create(ClusterId(5)).unwrap();
    let one = member(&authority, 1);
    let now = SystemTime::now();
    let day = Duration::from_secs(24 * 3600);
    assert!(!one.identity.renew_if_due(now).unwrap());
    assert!(!one.identity.renew_if_due(now + day * 200).unwrap());
    let before = std::fs::read(one.folder.path().join("host.pem")).unwrap();
    assert!(one.identity.renew_if_due(now + day * 300).unwrap());
    assert_ne!(std::fs::read(one.folder.path().join("host.pem")).unwrap(), before);
    // Peers accept a host as soon as it has renewed its expired certificate.
    let old = member_valid(&authority, 2, yesterday());
    share_roster(&[&one, &old]);
    let (listener, _) = listen(&one.identity).await;
    assert!(dial(&old, 1, listener.address()).await.is_err());
    assert!(old.identity.renew_if_due(now).unwrap());
    dial(&old, 1, listener.address()).await.unwrap();
}

#[test]
fn an_identity_with_a_foreign_key_or_authority_is_refused_by_name() {
    let authority = Authority::create(ClusterId(5)).unwrap();
    let one = member(&authority, 1);
    let two = member(&authority, 2);
    std::fs::copy(two.folder.path().join("host.key"), one.folder.path().join("host.key")).unwrap();
    let error = Identity::load(one.folder.path()).err().unwrap().to_string();
    assert!(error.contains("host.key: this key belongs to another certificate"), "{error}");
    let other = Authority::create(ClusterId(6)).unwrap();
    other.save(two.folder.path()).unwrap();
    let error = Identity::load(two.folder.path()).err().unwrap();
    assert!(matches!(error, holdfast_net::IdentityError::OtherCluster { .. }), "{error}");
    std::fs::write(two.folder.path().join("ca.pem"), "hello").unwrap();
    assert!(Authority::load(two.folder.path()).is_err());
    assert!(Identity::load(two.folder.path()).is_err());
}

#[test]
fn key_files_are_readable_only_by_their_owner() {
    use std::os::unix::fs::PermissionsExt;
    let one = member(&Authority::create(ClusterId(5)).unwrap(), 1);
    for file in ["ca.key", "host.key"] {
        let mode = std::fs::metadata(one.folder.path().join(file)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{file}");
    }
}

#[test]
fn an_invalid_public_key_gets_no_certificate() {
    let authority = Authority::create(ClusterId(5)).unwrap();
    for bad in [&[][..], &[4; 64], &[2; 65]] {
        assert!(authority.issue(HostId(2), bad).is_err());
    }
}
