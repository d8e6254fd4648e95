//! The target for traffic between hosts: hellos, frames, replication messages and the control plane's messages.
//!
//! Everything that is decoded must survive being encoded and decoded again. Commands are also applied to a
//! cluster map, which checks its invariants and must stay unchanged if it refuses a command.
//!
//! Replication and Raft messages are not delivered, because those protocols trust an authenticated peer.

use crate::script::{Script, steps, take};
use bytes::Bytes;
use futures::FutureExt;
use holdfast_checksum::crc32c;
use holdfast_cluster::{
    AccessCommand, AddedDisk, ApiToken, ClusterMap, Command, DesiredState, DiskCommand, HostCapabilities,
    HostCommand, ImageCommand, Interface, Network, NetworkCommand, NewDisk, NewHost, NewImage, NewTask,
    NewVm, Role, SingleCommand, TaskCommand, TaskId, TokenHash, VmCommand, VmSpec, VolumeCommand, apply,
};
use holdfast_consensus::testing::{self, Received};
use holdfast_net::frame::MAX_PAYLOAD_BYTES;
use holdfast_net::hello::{Hello, HelloResponse};
use holdfast_net::{FrameReader, FrameWriter, Purpose};
use holdfast_replication::wire::{self, WireError};
use holdfast_replication::{Body, Envelope, Message};
use holdfast_types::{
    BLOCK_BYTES, BlockIndex, BlockRange, ClusterId, DiskId, Epoch, HostId, KeyHash, LogPosition, Lsn,
    PeerPath, ProcessId, ProcessIncarnation, Record, RecordBody, SegmentCommand, UnixSeconds, VmId,
    WriteData, read_grown,
};
use std::io;
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, ReadBuf};

/// Reads frames: one byte with the size of each read, then the stream.
const STREAM: u8 = 0;
/// Decodes the argument as a hello and as the response to one.
const HELLO: u8 = 1;
/// Decodes the header of a replication message, with as much payload as it announces.
const MESSAGE: u8 = 2;
/// Applies a command to the cluster map.
const COMMAND: u8 = 3;
/// The first of the actions that decode a value in `RECEIVED`: its version byte, then its content.
const CONTROL: u8 = 4;
const RECEIVED: [Received; 4] =
    [Received::Request, Received::Response, Received::Heartbeat, Received::Snapshot];

/// Size of the largest disk with which commands are applied. Larger ones allow volumes that take too long.
const DISK_BYTES_MAX: u64 = 16 << 30;

/// Runs an input, and returns the number of values that were decoded.
pub fn run(input: &[u8]) -> usize {
    let mut map = None;
    let decodes = |(action, argument): &(u8, &[u8])| match action % (CONTROL + RECEIVED.len() as u8) {
        STREAM => stream(argument),
        HELLO => hello(argument),
        MESSAGE => message(argument),
        COMMAND => command(map.get_or_insert_with(|| MAP.clone()), argument),
        kind => control(RECEIVED[usize::from(kind - CONTROL)], argument),
    };
    let decoded = steps(input).filter(decodes).count();
    if let Some(map) = map {
        let snapshot = postcard::to_vec(&map).expect("a map can be encoded");
        assert_eq!(read_grown(&snapshot), Ok(map), "a snapshot changes the map");
    }
    decoded
}

/// A stream that returns small chunks, and is not ready before each of them.
struct Trickle<'a> {
    rest: &'a [u8],
    chunk_bytes: usize,
    ready: bool,
}

impl AsyncRead for Trickle<'_> {
    fn poll_read(mut self: Pin<&mut Self>, _: &mut Context, into: &mut ReadBuf) -> Poll<io::Result<()>> {
        self.ready = !self.ready;
        if !self.ready {
            return Poll::Pending;
        }
        let (chunk, rest) = self.rest.split_at(self.rest.len().min(self.chunk_bytes).min(into.remaining()));
        into.put_slice(chunk);
        self.rest = rest;
        Poll::Ready(Ok(()))
    }
}

fn stream(argument: &[u8]) -> bool {
    let ([chunk_bytes], bytes) = take(argument);
    let chunk_bytes = (usize::from(chunk_bytes) + 1).max(bytes.len() / 64);
    let mut reader = FrameReader::new(Trickle { rest: bytes, chunk_bytes, ready: false });
    let mut writer = FrameWriter::new(Vec::new());
    // The loop cancels each read that is not ready. Cancelling a read must not lose any bytes.
    let ended_between_frames = loop {
        match reader.read().now_or_never() {
            None => {}
            Some(Ok(Some(frame))) => {
                if let Ok(message) = wire::decode(&frame.header, frame.payload.clone()) {
                    check_round_trip(&message);
                }
                writer.queue(frame.header, vec![frame.payload]).expect("a received frame can be sent");
            }
            Some(end) => break end.is_ok(),
        }
    };
    assert!(matches!(writer.flush().now_or_never(), Some(Ok(()))));
    let written = writer.get_ref();
    assert!(bytes.starts_with(written), "the frames differ from the stream");
    assert_eq!(ended_between_frames, written.len() == bytes.len());
    !written.is_empty()
}

fn hello(argument: &[u8]) -> bool {
    let (bytes, _) = take(argument);
    // Compare from byte 6 onwards. The bytes before end with the version, which may be newer than this build's.
    let hello = Hello::decode(&bytes).inspect(|hello| assert_eq!(hello.encode()[6..], bytes[6..]));
    let response = HelloResponse::decode(&take(argument).0);
    assert!(response.is_none_or(|response| HelloResponse::decode(&response.encode()) == Some(response)));
    hello.is_ok() || response.is_some()
}

fn message(header: &[u8]) -> bool {
    static DATA: LazyLock<Bytes> = LazyLock::new(|| {
        let pattern: Vec<u8> = (0..251).collect();
        crate::script::repeat(&pattern, MAX_PAYLOAD_BYTES).into()
    });
    let mut len = 0;
    // Each attempt reveals the length of one more piece of the payload.
    for _ in 0..8 {
        match wire::decode(header, DATA.slice(..len)) {
            Ok(message) => {
                check_round_trip(&message);
                return true;
            }
            Err(WireError::Length { announced, .. }) => len = DATA.len().min(announced as usize),
            Err(_) => break,
        }
    }
    false
}

fn check_round_trip(message: &Message) {
    let frame = wire::encode(message);
    let payload = match &frame.payload[..] {
        [whole] => whole.clone(),
        pieces => pieces.concat().into(),
    };
    assert_eq!(wire::decode(&frame.header, payload).as_ref(), Ok(message));
}

fn control(kind: Received, argument: &[u8]) -> bool {
    let (version, content) = take::<1>(argument);
    let bytes = [&version[..], &crc32c(content).to_le_bytes(), content].concat();
    let Some(encoded) = testing::reencode(kind, &bytes) else { return false };
    assert_eq!(testing::reencode(kind, &encoded), Some(encoded));
    true
}

fn command(map: &mut ClusterMap, argument: &[u8]) -> bool {
    let Ok(command) = read_grown::<Command>(argument) else { return false };
    let is_batch = matches!(command, Command::Batch(_) | Command::AtVersion { .. });
    let has_large_disk = |map: &ClusterMap| map.disks.values().any(|disk| disk.size > DISK_BYTES_MAX);

    // A batch could add a large disk and fill it in one step.
    let sizes_a_disk = |single: &_| {
        matches!(
            single,
            SingleCommand::Disk(DiskCommand::Add { .. }) | SingleCommand::Disk(DiskCommand::Free { .. })
        )
    };
    if let Command::Batch(commands) | Command::AtVersion { commands, .. } = &command
        && commands.iter().any(sizes_a_disk)
    {
        return true;
    }

    let before = map.clone();
    let result = apply(map, command);
    assert!(result.is_ok() || *map == before, "the map changed despite {result:?}");
    assert!(is_batch || map.version <= before.version + 1);
    assert!(map.version > before.version || *map == before, "the map changed, but its version did not");

    if has_large_disk(map) {
        *map = before;
    }
    true
}

fn host(number: u8) -> NewHost {
    NewHost { name: format!("n{number}"), address: format!("n{number}"), key: KeyHash([number; 32]) }
}

fn disk(name: &str) -> NewDisk {
    NewDisk { name: name.into(), size: 1 << 20, copies: 2, pool: "default".into(), ..NewDisk::default() }
}

fn create_vm(name: &str, uuid: u8) -> Command {
    let interface = Interface { mac: [2, 0, 0, 0, 0, uuid], network: "user".into(), ..Interface::default() };
    let spec = VmSpec { interfaces: vec![interface.into()], ..VmSpec::sized(1, 256) };
    let spec = spec.into();
    let disks = vec![disk(name).into()];
    let wanted = DesiredState::Running;
    let new = NewVm { name: name.into(), uuid: uuid.into(), spec, disks, wanted, ..NewVm::default() };
    Command::Vm(VmCommand::Create(new.into()))
}

fn create_volume(name: &str) -> Command {
    let NewDisk { name, size, copies, pool, .. } = disk(name);
    Command::Volume(VolumeCommand::Create { name, size, copies, pool, created: UnixSeconds(1) })
}

/// A cluster with three hosts, a volume, a running VM and a join token. Most IDs are 1, so they are easy to hit.
static MAP: LazyLock<ClusterMap> = LazyLock::new(|| {
    let mut commands = vec![
        Command::Bootstrap { cluster: ClusterId(1), name: "c".into(), first: host(1) },
        Command::Host(HostCommand::Add(host(2))),
        Command::Host(HostCommand::Add(host(3))),
    ];
    for n in 1..=3 {
        let host = HostId(n);
        let address = format!("n{n}");
        let pool = "default".into();
        let facts = HostCapabilities { cpus: 4, memory_mib: 8192, ..HostCapabilities::default() }.into();
        let disk = DiskId(n.into());
        let size = DISK_BYTES_MAX / 8;
        commands.extend([
            Command::Host(HostCommand::Started { host, boot_nonce: 1, address }),
            Command::Disk(DiskCommand::Add { disk, host, size, path: "/d".into(), pool, boot_nonce: 1 }),
            Command::Host(HostCommand::SetCapabilities { host, facts }),
        ]);
    }
    commands.extend([
        create_volume("a"),
        create_vm("b", 1),
        Command::Vm(VmCommand::Start { vm: VmId(1), expect: None, host: HostId(1), now: UnixSeconds(1) }),
        Command::Access(AccessCommand::CreateJoinToken { hash: TokenHash([1; 32]), expires: UnixSeconds(9) }),
    ]);
    let mut map = ClusterMap::default();
    for command in commands {
        apply(&mut map, command).expect("the initial map can be built");
    }
    map
});

/// Returns valid messages of each kind, and rough outlines of all other variants.
pub fn seeds() -> Vec<Vec<u8>> {
    let hello = Hello {
        purpose: Purpose::Data,
        host: HostId(2),
        incarnation: ProcessIncarnation(1),
        path: PeerPath::Direct,
    };
    let mut seeds = vec![single(HELLO, &hello.encode()), single(HELLO, &HelloResponse::Welcome.encode())];

    seeds.extend(replication_seeds());

    for (kind, sample) in testing::samples(create_vm("c", 2), &MAP) {
        seeds.push(single(CONTROL + kind as u8, &[&sample[..1], &sample[5..]].concat()));
    }
    seeds.extend(command_seeds());

    // Drop the outlines that match no variant.
    seeds.into_iter().map(|script| script.0).filter(|seed| run(seed) > 0).collect()
}

/// Returns a script with one step.
fn single(action: u8, argument: &[u8]) -> Script {
    Script::default().step(action, argument)
}

/// Returns valid replication messages, and outlines of the other variants.
///
/// A seed is a starting input for the fuzzer. An outline has a valid beginning and a variant's number, and leaves it to
/// the fuzzer to find valid fields.
fn replication_seeds() -> Vec<Script> {
    let segment = MAP.segments.values().next().expect("the map has a volume");
    let replica = *segment.granted.set.first().expect("a segment has a copy");
    let header = |body| {
        wire::encode(&Message::Replication(Envelope { segment: segment.key, epoch: Epoch(1), replica, body }))
            .header
    };

    let range = BlockRange::new(BlockIndex(9), 1);
    let write = WriteData { range, data: vec![0; BLOCK_BYTES].into(), checksums: [1].into() };
    let bodies = [RecordBody::Start, RecordBody::Write(write), RecordBody::Zero(range)];
    let record = |(lsn, body)| Record { position: LogPosition::new(Epoch(1), Lsn(lsn)), body, request: None };
    let records = (1..).zip(bodies).map(record).collect();
    let append = header(Body::Append { prev: LogPosition::ZERO, records, commit: Lsn(0) });
    let mut seeds = vec![single(MESSAGE, &append)];

    // Feed the stream decoder two frames. Each has the length of its header, a payload length of zero, and the header.
    let probe = header(Body::Probe { number: 1 });
    let frame = [&(probe.len() as u32).to_le_bytes()[..], &[0; 4], &probe].concat();
    seeds.push(single(STREAM, &[&[3][..], &frame, &frame].concat()));

    // The header of a probe ends with the variant of the body and its number. Messages end without padding, so
    // the outlines have every length.
    let envelope = &probe[..probe.len() - 2];
    for (variant, len) in (0..32).flat_map(|variant| (0..8).map(move |len| (variant, len))) {
        seeds.push(single(MESSAGE, &[envelope, &[variant], &vec![0; len]].concat()));
    }

    // Outline the two other kinds of message, 1 and 2, with hand-encoded fields and each variant of their body.
    let id = [1, 1, 1];
    let key = [1, 0, 1];
    for variant in 0..15 {
        seeds.push(single(
            MESSAGE,
            &[&[wire::VERSION, 1][..], &id, &[1, 0, 1], &key, &[variant, 0, 0x80, 4]].concat(),
        ));
        seeds.push(single(MESSAGE, &[&[wire::VERSION, 2][..], &id, &key, &[1, variant]].concat()));
    }

    seeds
}

/// Returns valid commands, alone and in pairs, and outlines of the other variants.
fn command_seeds() -> Vec<Script> {
    let encode = |command: &Command| postcard::to_vec(command).expect("a command can be encoded");
    let mut seeds = Vec::from_iter(valid_commands().iter().map(|command| single(COMMAND, &encode(command))));
    let pairs = command_pairs();
    seeds.extend(pairs.iter().map(|[a, b]| single(COMMAND, &encode(a)).step(COMMAND, &encode(b))));

    let variants = (0..24).flat_map(|object| (0..20).map(move |change| [object, change]));
    seeds.extend(variants.map(|variant| single(COMMAND, &[&variant[..], &[1; 40]].concat())));
    seeds
}

/// Returns commands that are meant to succeed on [`MAP`].
///
/// The map has the volume `a`, the VM `b` with ID 1 on host 1, and a join token whose hash consists of ones. New objects
/// are named `c`.
fn valid_commands() -> [Command; 8] {
    let segment = MAP.segments.values().next().expect("the map has a volume");
    let vm = VmId(1);
    let now = UnixSeconds(2);
    let task = || NewTask { host: HostId(1), run: ProcessIncarnation(1), ..NewTask::default() }.into();
    let process = MAP.vms[&vm].run.map_or(ProcessId::NOBODY, |run| run.process);
    let image = NewImage { name: "c".into(), disk: disk("c").into(), task: task(), ..NewImage::default() };
    let uplink = Some("eth0".into());
    let vlans = holdfast_settings::Vlans::Access(7);
    let epoch = segment.granted.epoch;
    let tail = LogPosition::new(epoch, Lsn(1));

    [
        create_volume("c"),
        create_vm("c", 2),
        Command::Image(ImageCommand::Create(image.into())),
        Command::Network(NetworkCommand::Create(
            Network { name: "c".into(), uplink, vlans, ..Network::default() }.into(),
        )),
        Command::Vm(VmCommand::AddDisk {
            vm,
            disk: AddedDisk { new: disk("c"), ..AddedDisk::default() }.into(),
        }),
        Command::Vm(VmCommand::Migrate { vm, expect: process, host: HostId(2), task: task(), now }),
        Command::Host(HostCommand::Join {
            is_tie_breaker: false,
            hash: TokenHash([1; 32]),
            now,
            host: host(4),
        }),
        Command::Segment(SegmentCommand::Activated { segment: segment.key, epoch, tail }),
    ]
}

/// Returns pairs of commands in which the first prepares the map for the second.
fn command_pairs() -> [[Command; 2]; 5] {
    let vm = VmId(1);
    let now = UnixSeconds(2);
    let process = MAP.vms[&vm].run.map_or(ProcessId::NOBODY, |run| run.process);
    let host = HostId(1);
    let incarnation = ProcessIncarnation(1);
    let role = Role::Viewer;
    let hash = TokenHash([2; 32]);
    let token = ApiToken {
        name: "c".into(),
        hash,
        role,
        tag: None,
        created: now,
        expires: Some(now),
        used: Some(now),
    };

    // `last_task` is the ID of the task that the first command of a pair creates.
    let last_task = TaskId(MAP.tasks.len() as u64 + 1);
    let fail = || Command::Task(TaskCommand::End { task: last_task, error: Some("e".into()), now });
    let [_, _, create_image, _, _, migrate, ..] = valid_commands();

    [
        [
            Command::Host(HostCommand::Down { host, incarnation }),
            Command::Host(HostCommand::Lost { host, accept_loss: true }),
        ],
        [
            Command::Vm(VmCommand::Ended { vm, process, ended: Default::default() }),
            Command::Vm(VmCommand::Delete { vm }),
        ],
        [
            Command::Access(AccessCommand::CreateApiToken(token.into())),
            Command::Access(AccessCommand::DeleteApiToken { name: "c".into() }),
        ],
        [create_image, fail()],
        [migrate, fail()],
    ]
}
