//! Tests relayed connections with real TCP endpoints in one process.

use holdfast_net::connect::{ConnectError, PeerMismatch};
use holdfast_net::{
    Authority, Dialled, FrameReader, FrameWriter, Identity, Listener, Purpose, Refusals, Roster, Route, dial,
    dial_relayed, outdated,
};
use holdfast_types::{ClusterId, HostId, PeerPath};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

pub struct Host {
    pub identity: Identity,
    pub listener: Listener,
    _folder: TempDir,
}

/// Starts `count` listening hosts of one cluster, each with a complete roster.
pub async fn cluster(count: u16) -> Vec<Host> {
    let authority = Authority::create(ClusterId(5)).unwrap();
    let mut hosts = Vec::new();
    for n in 1..=count {
        let folder = tempfile::tempdir().unwrap();
        let identity = Identity::create(folder.path(), &authority, HostId(n)).unwrap();
        let address = "127.0.0.1:0".parse().unwrap();
        let listener = Listener::bind(address, &identity, &Refusals::default()).unwrap();
        hosts.push(Host { identity, listener, _folder: folder });
    }
    let addresses = hosts.iter().map(|n| (n.identity.host(), n.listener.address())).collect();
    for host in &hosts {
        set_roster(host, &hosts, &addresses);
    }
    hosts
}

/// Sets the roster of `host` to the members listed in `addresses`.
fn set_roster(host: &Host, hosts: &[Host], addresses: &BTreeMap<HostId, SocketAddr>) {
    let member = |n: &Host| {
        let address = addresses.get(&n.identity.host())?.to_string();
        Some((n.identity.host(), holdfast_net::Member { address, key: n.identity.key(), next_key: None }))
    };
    let members = hosts.iter().filter_map(member).collect();
    host.identity.members().set(Roster { version: 1, next_host: 9, members });
}

/// Host 1 connects to host 2, and host 3 is the relay. `relays()` counts the connections that a host forwards.
#[tokio::test]
async fn a_relay_forwards_frames_in_both_directions() {
    let hosts = cluster(3).await;
    let [one, two, three] = &hosts[..] else { unreachable!() };

    let dialled = dial_relayed(&one.identity, HostId(2), two.listener.address(), Purpose::Control);
    let (dialled, accepted) = tokio::join!(dialled, two.listener.accept());
    assert_eq!((accepted.host, accepted.purpose), (HostId(1), Purpose::Control));
    assert_eq!(accepted.path, PeerPath::Relayed);
    assert_eq!((one.identity.paths().relays(), three.identity.paths().relays()), (0, 1));

    // In both directions, send more than any buffer on the path holds.
    let payload = bytes::Bytes::from((0..3 << 20).map(|i| ((i * 7) >> 3) as u8).collect::<Vec<u8>>());
    let dialled = dialled.unwrap();
    assert_eq!(dialled.route.relay, Some(HostId(3)));
    let (read_one, write_one) = dialled.stream.into_split();
    let (read_two, write_two) = accepted.stream.into_split();

    let say = async |write| {
        let mut writer = FrameWriter::new(write);
        writer.queue(bytes::Bytes::from_static(b"head"), vec![payload.clone()]).unwrap();
        writer.flush().await.unwrap();
        writer
    };
    let hear = async |read| FrameReader::new(read).read().await.unwrap().unwrap();

    let (w1, w2, at_one, at_two) =
        tokio::join!(say(write_one), say(write_two), hear(read_one), hear(read_two));
    assert_eq!((at_one.payload, at_two.payload), (payload.clone(), payload.clone()));

    // Once both ends have closed, the relay must drop the connection.
    drop((w1, w2));
    let ended = async {
        while three.identity.paths().relays() > 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(5), ended)
        .await
        .expect("the relay must drop a closed connection");
}

/// Taps the relay's connection to the target. The relay copies these bytes unchanged, so they are what it sees.
#[tokio::test]
async fn a_relay_sees_only_encrypted_bytes() {
    const SECRET: &[u8] = b"a block of a guest's disk";
    let hosts = cluster(3).await;
    let [one, two, three] = &hosts[..] else { unreachable!() };

    // Only host 3, the relay, is told that host 2 is at the tap's address.
    let tap = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut addresses: BTreeMap<HostId, SocketAddr> =
        hosts.iter().map(|n| (n.identity.host(), n.listener.address())).collect();
    let target = addresses.insert(HostId(2), tap.local_addr().unwrap()).unwrap();
    set_roster(three, &hosts, &addresses);

    // The tap forwards both directions, and records what the relay sends to host 2.
    let mut seen: Vec<u8> = Vec::new();
    let forward = async {
        let (mut from_relay, mut to_relay) = tap.accept().await.unwrap().0.into_split();
        let (mut from_target, mut to_target) = TcpStream::connect(target).await.unwrap().into_split();
        tokio::spawn(async move { tokio::io::copy(&mut from_target, &mut to_relay).await });
        let mut piece = [0; 4096];
        while let Ok(count @ 1..) = from_relay.read(&mut piece).await {
            seen.extend(&piece[..count]);
            to_target.write_all(&piece[..count]).await.unwrap();
        }
        std::future::pending().await
    };

    let payload = bytes::Bytes::from(SECRET.repeat(1000));
    let send = async {
        let dialled = dial_relayed(&one.identity, HostId(2), target, Purpose::Control).await.unwrap();
        let (_read, write) = dialled.stream.into_split();
        let mut writer = FrameWriter::new(write);
        writer.queue(bytes::Bytes::from_static(b"head"), vec![payload.clone()]).unwrap();
        writer.flush().await.unwrap();
        std::future::pending().await
    };

    let receive = async {
        let accepted = two.listener.accept().await;
        // The target has authenticated host 1, so the encryption does not end at the relay.
        assert_eq!(accepted.host, HostId(1));
        let (read, _write) = accepted.stream.into_split();
        FrameReader::new(read).read().await.unwrap().unwrap().payload
    };

    let received = tokio::select! {
        received = receive => received,
        never = send => never,
        never = forward => never,
    };

    assert_eq!(received, payload);
    assert!(seen.len() > payload.len(), "the frame did not pass through the tap");
    assert!(!seen.windows(SECRET.len()).any(|bytes| bytes == SECRET), "the relay can read the frame");
}

#[tokio::test]
async fn a_relay_goes_to_members_only() {
    let hosts = cluster(3).await;
    let [one, two, three] = &hosts[..] else { unreachable!() };
    // Remove host 2 from the member list of host 3, the only relay. Host 3 must then refuse to relay to it.
    let addresses = [one, three].map(|n| (n.identity.host(), n.listener.address())).into();
    set_roster(three, &hosts, &addresses);
    let refused = dial_relayed(&one.identity, HostId(2), two.listener.address(), Purpose::Control).await;
    assert!(matches!(refused.err().unwrap(), ConnectError::NoRelay { host: HostId(2), .. }));
    assert_eq!(three.identity.paths().relays(), 0);
}

#[tokio::test]
async fn a_relayed_peer_must_prove_its_identity() {
    let hosts = cluster(4).await;
    let [one, two, three, four] = &hosts[..] else { unreachable!() };
    // Make the relays connect to host 4 instead of host 2, as if host 2's address had been hijacked. Host 1
    // must notice that it reached the wrong host.
    let mut addresses: BTreeMap<HostId, SocketAddr> =
        hosts.iter().map(|n| (n.identity.host(), n.listener.address())).collect();
    addresses.insert(HostId(2), four.listener.address());
    set_roster(three, &hosts, &addresses);
    set_roster(four, &hosts, &addresses);
    let result = dial_relayed(&one.identity, HostId(2), two.listener.address(), Purpose::Control).await;
    let error = result.err().unwrap();
    let reason = PeerMismatch::OtherHost;
    assert!(matches!(&error, ConnectError::NotThePeer { reason: r, .. } if *r == reason), "{error:?}");
}

async fn still_waits(future: &mut (impl Future<Output = ()> + Unpin)) -> bool {
    tokio::time::timeout(Duration::from_millis(50), future).await.is_err()
}

/// Host 1 dials host 2, and host 3 is the relay. `paths.set` simulates what host 1 learns from heartbeats, where `None`
/// means that none arrive. A detour is a connection that falls back to another path.
#[tokio::test]
async fn dial_uses_the_known_path_and_falls_back_to_a_detour() {
    let hosts = cluster(3).await;
    let [one, two, _] = &hosts[..] else { unreachable!() };
    let paths = one.identity.paths();
    let address_of_two = two.listener.address();
    let path_taken = async |address: SocketAddr| {
        let Dialled { route, .. } = dial(&one.identity, HostId(2), address, Purpose::Control).await.unwrap();
        route.path()
    };

    // Accept and drop incoming connections.
    let accept = async {
        loop {
            drop(two.listener.accept().await);
        }
    };

    let test = async {
        assert_eq!(path_taken(address_of_two).await, PeerPath::Direct);
        paths.set(HostId(2), Some(PeerPath::Relayed));
        assert_eq!(path_taken(address_of_two).await, PeerPath::Relayed);
        assert_eq!(paths.relayed(), [HostId(2)]);

        // A direct connection is reported as outdated after the path changes.
        let is_outdated = |route| outdated(&one.identity, route, HostId(2), address_of_two, Purpose::Control);
        is_outdated(Route::default()).await;

        // A relayed connection is outdated once its relay becomes unreachable.
        let mut relayed = std::pin::pin!(is_outdated(Route { relay: Some(HostId(3)), is_detour: false }));
        assert!(still_waits(&mut relayed).await);
        paths.set(HostId(3), Some(PeerPath::Direct));
        assert!(still_waits(&mut relayed).await);
        paths.set(HostId(3), None);
        relayed.await;

        // This socket accepts connections but never responds.
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let silent_address = silent.local_addr().unwrap();
        paths.set(HostId(2), Some(PeerPath::Direct));
        // If heartbeats reach the host, a late handshake means that the host is busy. A relay would not help.
        let late = dial(&one.identity, HostId(2), silent_address, Purpose::Control).await.err().unwrap();
        assert!(matches!(late, ConnectError::TimedOut { .. }), "{late:?}");

        // A blocked port makes `dial` fall back to a relay (a detour). Host 2 is listed in `relayed()` only
        // while `outdated` is polled for that connection.
        let blocked = "127.0.0.1:1".parse().unwrap();
        let dialled = dial(&one.identity, HostId(2), blocked, Purpose::Control).await.unwrap();
        assert!(dialled.route.is_detour && dialled.route.path() == PeerPath::Relayed);
        assert!(paths.relayed().is_empty());
        {
            let mut detour = std::pin::pin!(is_outdated(dialled.route));
            assert!(still_waits(&mut detour).await);
            assert_eq!(paths.relayed(), [HostId(2)]);
        }
        assert!(paths.relayed().is_empty());

        // The direct path to host 2 works, so a connection that fell back to a relay must become outdated within a second.
        // This case occurs shortly after a daemon starts.
        let detour = is_outdated(Route { relay: Some(HostId(3)), is_detour: true });
        tokio::time::timeout(Duration::from_secs(1), detour)
            .await
            .expect("the direct path must be probed within a second");

        // If heartbeats do not reach the host, the first `dial` still falls back to a relay. The second must
        // fail, because these fallbacks are rate-limited.
        paths.set(HostId(2), None);
        assert_eq!(path_taken(silent_address).await, PeerPath::Relayed);
        let again = dial(&one.identity, HostId(2), silent_address, Purpose::Control).await.err().unwrap();
        assert!(matches!(again, ConnectError::TimedOut { .. }), "{again:?}");
    };

    tokio::select! {
        () = test => {}
        () = accept => {}
    }
}

#[tokio::test]
async fn hosts_that_judge_all_paths_as_broken_connect_directly_until_a_relay_works() {
    let hosts = cluster(3).await;
    let [one, two, three] = &hosts[..] else { unreachable!() };
    [one, three].iter().for_each(|host| host.identity.paths().set(HostId(2), Some(PeerPath::Relayed)));
    let address = two.listener.address();
    let Dialled { route, .. } = dial(&one.identity, HostId(2), address, Purpose::Control).await.unwrap();
    assert_eq!(route.path(), PeerPath::Direct);
    let mut replaced = std::pin::pin!(outdated(&one.identity, route, HostId(2), address, Purpose::Control));
    assert!(tokio::time::timeout(Duration::from_millis(500), &mut replaced).await.is_err());
    three.identity.paths().set(HostId(2), Some(PeerPath::Direct));
    tokio::time::timeout(Duration::from_secs(60), replaced)
        .await
        .expect("[timeout] the relay is tried again");
}

/// The pause is longer than the limit of the storage's links, and the data more than all buffers on the path hold.
#[tokio::test]
async fn a_migration_outlasts_a_reader_that_pauses() {
    let hosts = cluster(3).await;
    let [one, two, _] = &hosts[..] else { unreachable!() };
    let dialled = dial_relayed(&one.identity, HostId(2), two.listener.address(), Purpose::Memory);
    let (dialled, mut accepted) = tokio::join!(dialled, two.listener.accept());
    let mut sender = dialled.unwrap().stream;

    let sent = vec![7; 48 << 20];
    let mut received = vec![0; sent.len()];
    let send = async { sender.write_all(&sent).await.and(sender.flush().await) };
    let receive = async {
        tokio::time::sleep(std::time::Duration::from_secs(5)).await;
        accepted.stream.read_exact(&mut received).await
    };
    tokio::try_join!(send, receive).unwrap();
    assert!(sent == received);
}
