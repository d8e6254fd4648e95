//! Tests the client against a server that each test plays by hand.

use super::*;
use futures::future::join_all;

struct Server(UnixStream);

/// A request for data.
struct Asked {
    id: u32,
    offset: u64,
    length: usize,
}

impl Server {
    /// Returns a session in which the file `a` is open.
    async fn start() -> (Session, Self) {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        theirs.write_all(&string(&[VERSION, 0, 0, 0, 3])).await.unwrap();
        let session = Session::begin(ours).await.unwrap();
        session.files.lock().insert("a".into(), Arc::new(Ok(Bytes::new()).into()));
        theirs.read_exact(&mut [0; 9]).await.unwrap();
        (session, Self(theirs))
    }

    async fn next(&mut self) -> Asked {
        let mut packet = vec![0; self.0.read_u32().await.unwrap() as usize];
        self.0.read_exact(&mut packet).await.unwrap();
        let mut packet = Bytes::from(packet);
        assert_eq!(packet.get_u8(), READ);
        let id = packet.get_u32();
        take_string(&mut packet).unwrap();
        Asked { id, offset: packet.get_u64(), length: packet.get_u32() as usize }
    }

    async fn send(&mut self, id: u32, data: &[u8]) {
        self.0.write_all(&request(DATA, id, data, &[])).await.unwrap();
    }
}

fn content(offset: u64, length: usize) -> Vec<u8> {
    (offset..).take(length).map(|at| (at % 251) as u8).collect()
}

#[tokio::test]
async fn all_reads_are_in_flight_at_once_and_answers_may_be_short_or_out_of_order() {
    for (count, length) in [(256, 4096), (8, 1 << 20)] {
        let (session, mut server) = Server::start().await;
        let offsets = (0..count).map(|index| index as u64 * 7_000_003);
        let reads = join_all(offsets.clone().map(|offset| session.read("a", offset, length)));
        let serve = async {
            // The first answer follows the last request.
            let mut all = Vec::new();
            while all.len() < count * length.div_ceil(PIECE_BYTES) {
                all.push(server.next().await);
            }
            for Asked { id, offset, length } in all.iter().rev() {
                server.send(*id, &content(*offset, length - 5)).await;
            }
            for _ in all {
                let rest = server.next().await;
                server.send(rest.id, &content(rest.offset, rest.length)).await;
            }
        };

        let both = timeout(Duration::from_secs(60), async { tokio::join!(reads, serve).0 });
        for (data, offset) in
            both.await.expect("[timeout] reads wait for each other").into_iter().zip(offsets)
        {
            assert!(data.unwrap() == content(offset, length));
        }
    }
}

#[tokio::test]
async fn a_wrong_answer_never_passes_as_data() {
    let too_large = (MAX_PACKET_BYTES as u32 + 1).to_be_bytes();
    for (why, answer, expected) in [
        ("too long", request(DATA, 1, b"abc", &[]), Fault::Protocol),
        ("empty", request(DATA, 1, b"", &[]), Fault::Protocol),
        ("not asked for", request(DATA, 9, b"ab", &[]), Fault::Protocol),
        ("of another kind", request(HANDLE, 1, b"ab", &[]), Fault::Protocol),
        ("too large", too_large.into(), Fault::Protocol),
        ("without the rest", request(DATA, 1, b"a", &[]), Fault::Connection),
    ] {
        let (session, mut server) = Server::start().await;
        let serve = async {
            server.next().await;
            server.0.write_all(&answer).await.unwrap();
            server.0.shutdown().await.unwrap();
        };
        let fault = tokio::join!(session.read("a", 0, 2), serve).0.unwrap_err();
        assert_eq!(fault.to_string(), expected.to_string(), "{why}");
    }
}

#[tokio::test]
async fn a_silent_server_ends_the_session_only_if_it_owes_an_answer() {
    let (session, _server) = Server::start().await;
    tokio::time::pause();
    tokio::time::sleep(STALL_TIMEOUT * 2).await;
    assert!(session.end().is_none());

    let start = Instant::now();
    assert!(matches!(session.read("a", 0, 1).await, Err(Fault::Connection)));
    assert!(start.elapsed() >= STALL_TIMEOUT && session.end().is_some());
}
