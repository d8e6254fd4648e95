//! Decodes the stored bytes of messages between hosts. They cover what the type definitions do not show: the hello,
//! the framing, the order of a payload, and the types of openraft.

use super::{assert_same_meaning, read, releases, write};
use holdfast_cluster::{ClusterMap, Command, HostCommand};
use holdfast_consensus::testing::{self, Received};
use holdfast_net::hello::{Hello, HelloResponse};
use holdfast_net::{FrameReader, FrameWriter, Purpose};
use holdfast_replication::{Body, Envelope, Message, SegmentOp, SegmentRequest, wire};
use holdfast_types::*;

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().expect("a runtime").block_on(future)
}

fn framed(message: &Message) -> Vec<u8> {
    let frame = wire::encode(message);
    let mut writer = FrameWriter::new(Vec::new());
    writer.queue(frame.header, frame.payload).expect("the frame is small");
    block_on(writer.flush()).expect("memory can be written");
    writer.get_ref().clone()
}

fn data_messages() -> [Message; 2] {
    let segment = SegmentId { volume: VolumeId(1), index: 2 };
    let segment = SegmentKey { segment, incarnation: SegmentIncarnation(3) };
    let replica = ReplicaRef { host: HostId(4), disk: DiskId(5), incarnation: DiskIncarnation(6) };
    let gateway = GatewayId { host: HostId(7), incarnation: ProcessIncarnation(8) };
    let session = SessionId(9);

    let at = |lsn| LogPosition::new(Epoch(10), Lsn(lsn));
    let record = |lsn, letter| Record {
        position: at(lsn),
        body: RecordBody::Write(WriteData {
            range: BlockRange::new(BlockIndex(15), 1),
            data: vec![letter; BLOCK_BYTES].into(),
            checksums: [16].into(),
        }),
        request: Some(RequestTag { gateway, session, seq: 18, low: 17 }),
    };
    let body =
        Body::Append { prev: at(12), records: vec![record(13, b'a'), record(14, b'b')], commit: Lsn(11) };

    let compare = vec![b'c'; 512].into();
    let data = vec![b'd'; 512].into();
    let id = RequestId { gateway, seq: 20 };
    let op = SegmentOp::CompareAndWrite { offset: 4096, compare, data };

    [
        Message::Replication(Envelope { segment, epoch: Epoch(10), replica, body }),
        Message::Request(SegmentRequest { id, session, generation: Generation(21), low: 19, segment, op }),
    ]
}

/// Returns a line for each message, with its kind and its bytes in hexadecimal.
fn encoded() -> String {
    use HelloResponse::*;
    let mut text = String::new();
    let mut add = |kind: &str, bytes: &[u8]| {
        text += &format!("{kind} {}\n", String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))));
    };
    let host = HostId(258);
    let incarnation = ProcessIncarnation(772);
    let path = PeerPath::Relayed;
    for purpose in Purpose::ALL {
        add("Hello", &Hello { purpose, host, incarnation, path }.encode());
    }
    for answer in [Welcome, OtherVersion(7), OtherHost, Garbage, NotAMember, Unreachable, Removed] {
        add("Answer", &answer.encode());
    }
    data_messages().iter().for_each(|message| add("Data", &framed(message)));
    let own = testing::samples(Command::Host(HostCommand::Remove { host }), &ClusterMap::default());
    for (kind, bytes) in own.into_iter().chain(testing::raft_samples()) {
        add(&format!("{kind:?}"), &bytes);
    }
    text
}

fn describe(line: &str) -> Option<String> {
    let (kind, hex) = line.split_once(' ')?;
    let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).ok();
    let bytes: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect::<Option<_>>()?;
    match kind {
        "Hello" => Some(format!("{:#?}", Hello::decode(&bytes.try_into().ok()?).ok()?)),
        "Answer" => Some(format!("{:#?}", HelloResponse::decode(&bytes.try_into().ok()?)?)),
        "Data" => {
            let frame = block_on(FrameReader::new(&bytes[..]).read()).ok()??;
            let message = wire::decode(&frame.header, frame.payload).ok()?;
            assert!(
                framed(&message) == bytes,
                "an earlier release would not read this build's data messages"
            );
            Some(format!("{message:#?}"))
        }
        "Request" => testing::describe(Received::Request, &bytes),
        "Response" => testing::describe(Received::Response, &bytes),
        "Heartbeat" => testing::describe(Received::Heartbeat, &bytes),
        "Snapshot" => testing::describe(Received::Snapshot, &bytes),
        _ => None,
    }
}

#[test]
fn the_messages_of_each_release_keep_their_meaning() {
    let meaning = |release: &str| -> String {
        let one =
            |line: &str| describe(line).unwrap_or_else(|| panic!("{release}: refused: {line:.80}")) + "\n";
        String::from_iter(read(&format!("{release}/messages.hex")).lines().map(one))
    };
    let write_new = |release: &str| {
        write(&format!("{release}/messages.hex"), &encoded());
        write(&format!("{release}/messages.txt"), &meaning(release));
    };
    for release in releases(write_new) {
        assert_same_meaning(&format!("{release}/messages.txt"), &meaning(&release));
    }
}
