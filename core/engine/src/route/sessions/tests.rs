//! Tests initiators that disconnect while the volume is stalled, clients of a VM's disk, and reports of keys.

use super::*;
use crate::EngineConfig;
use crate::io::Input;
use crate::shards::{Content, Dispatcher, ShardId, ShardMessage};
use alloc::sync::Arc;
use alloc::{format, vec};
use holdfast_cluster::{ClusterMap, Host, HostState, UnixSeconds, Vm, VmDisk, VmRun, Volume, VolumeWriter};
use holdfast_replication::{Message, SegmentReply, SegmentRequest, SegmentResult, wire};
use holdfast_types::{
    BlockReply, Epoch, Grant, HostId, KeyHash, ProcessIncarnation, ReservationChange, ReservationKey,
    ReservationType, SegmentId, SegmentIncarnation, SegmentInfo, StatusRange, VolumeId,
};

const HOST: HostId = HostId(1);

/// Returns an engine with a single-segment volume whose owner is unreachable.
fn engine() -> Engine {
    let mut map = ClusterMap { version: 1, ..ClusterMap::default() };
    let volume = Volume {
        id: VolumeId(1),
        name: "demo".into(),
        size: 1 << 20,
        pool: String::new(),
        copies: 1,
        unique_id: 1,
        created: UnixSeconds(0),
        former_name: None,
        space: Default::default(),
        departures: Default::default(),
        clients: Vec::new(),
        has_inherited_clients: false,
    };

    // List this host in the map; otherwise it serves no client.
    let host = Host {
        id: HOST,
        name: String::new(),
        address: String::new(),
        incarnation: ProcessIncarnation(1),
        state: HostState::Up,
        boot_nonce: 0,
        highest_incarnation: 1,
        service: Default::default(),
        outages: 0,
        recent_failures: 0,
        failed_arrivals: 0,
        is_declared_lost: false,
        failure_domain: Default::default(),
        key: KeyHash([0; 32]),
        maintenance_since: None,
        is_expelled: false,
        former_leases: None,
        is_confirmed_off: false,
        forgiven_resets: Vec::new(),
        is_tie_breaker: false,
        capabilities: None,
        guard: None,
        witness: Default::default(),
    };
    map.hosts.insert(host.id, host);

    let segment = SegmentId { volume: volume.id, index: 0 };
    let key = SegmentKey { segment, incarnation: SegmentIncarnation(1) };
    let granted = Grant { epoch: Epoch(1), owner: HostId(2), ..Grant::default() };
    map.volumes.insert(volume.id, volume);
    map.segments.insert(SegmentInfo { key, granted, ..SegmentInfo::default() });

    let mut engine = crate::route::early::tests::engine();
    handle(&mut engine, Input::Map(Arc::new(map)));
    handle(&mut engine, Input::Started(ProcessIncarnation(1)));
    engine
}

fn handle(engine: &mut Engine, input: Input) -> Outputs {
    let mut out = Outputs::new();
    engine.handle(Time(1), input, &mut out);
    out
}

fn pdu(begin: [u8; 2], cdb: [u8; 16], data: &[u8]) -> Bytes {
    let mut pdu = vec![0; 48 + data.len().next_multiple_of(4)];
    pdu[..2].copy_from_slice(&begin);
    pdu[5..8].copy_from_slice(&(data.len() as u32).to_be_bytes()[1..]);
    pdu[20..24].copy_from_slice(&(data.len() as u32).to_be_bytes());
    pdu[32..48].copy_from_slice(&cdb);
    pdu[48..48 + data.len()].copy_from_slice(data);
    pdu.into()
}

fn send_login(engine: &mut Engine, connection: ConnectionId, name: &str) -> Outputs {
    let opening = ConnectionInfo {
        kind: FrontEndKind::Iscsi,
        client: ClientKind::Initiator,
        origin: ClientOrigin::Privileged,
        portal: String::new(),
        entropy: [0; 32],
    };
    handle(engine, Input::SessionOpened { connection, opening });
    let text = format!("InitiatorName={name}\0TargetName=iqn.2026-11.io.holdfast:demo\0");
    // An immediate login request that moves from the operational stage to the full feature phase.
    let bytes = pdu([0x43, 0x87], [0; 16], text.as_bytes());
    handle(engine, Input::SessionBytes { connection, bytes })
}

/// Logs in over a new connection. Returns the registration, and whether the login response was sent.
fn log_in(engine: &mut Engine, connection: u64, name: &str) -> (Registration, bool) {
    let connection = ConnectionId(connection);
    let out = send_login(engine, connection, name);
    let registers = |o: &Output| match o {
        Output::RegisterSession { registration, .. } => Some(registration.clone()),
        _ => None,
    };
    let registration = out.iter().find_map(registers).expect("it is registered before it writes");
    assert!(!has_response(&out, connection), "the response waits for the registration");
    (registration, has_response(&handle(engine, Input::RegistrationDelayed(connection)), connection))
}

fn has_response(out: &Outputs, who: ConnectionId) -> bool {
    out.iter().any(|o| matches!(o, Output::SessionSend { connection, .. } if *connection == who))
}

fn registered(engine: &mut Engine, connection: u64, registration: Registration) -> Outputs {
    handle(engine, Input::SessionRegistered { connection: ConnectionId(connection), registration })
}

fn write(engine: &mut Engine, connection: ConnectionId) {
    let write = [0x2a, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0];
    // Send TEST UNIT READY and then the write, both as immediate commands. The first consumes the power-on
    // unit attention, which would otherwise fail the write.
    let commands = [pdu([0x41, 0x80], [0; 16], &[]), pdu([0x41, 0xa0], write, &[b'x'; 512])];
    for bytes in commands {
        handle(engine, Input::SessionBytes { connection, bytes });
    }
}

/// Writes a sector, and disconnects while the write waits for the owner.
fn write_and_hang_up(engine: &mut Engine, connection: u64) {
    let connection = ConnectionId(connection);
    write(engine, connection);
    assert_eq!(engine.gateway.in_flight(), 1, "the write waits for the owner");
    handle(engine, Input::SessionClosed(connection));
    assert_eq!(engine.gateway.in_flight(), 0);
}

#[test]
fn a_login_after_a_disconnect_with_a_pending_write_waits_for_the_fence() {
    let mut engine = engine();
    let (first, told) = log_in(&mut engine, 1, "a");
    assert!(told);
    registered(&mut engine, 1, first);
    write_and_hang_up(&mut engine, 1);

    assert!(!log_in(&mut engine, 2, "a").1, "the login has to wait");
    assert_eq!(engine.is_logged_in(ConnectionId(2)), Some(false));
    assert!(log_in(&mut engine, 3, "b").1, "another initiator's has not");
    handle(&mut engine, Input::SessionClosed(ConnectionId(2)));
    let (again, told) = log_in(&mut engine, 4, "a");
    assert!(!told, "nor does it help to hang up and to try again");
    assert!(has_response(&registered(&mut engine, 4, again), ConnectionId(4)));

    handle(&mut engine, Input::SessionClosed(ConnectionId(4)));
    assert!(log_in(&mut engine, 5, "a").1, "it hung up with nothing under way");
}

/// The `unanswered` set must stay bounded and still accept new entries. Most initiators that crash come back
/// under a different name, so no login ever removes their entries.
#[test]
fn initiators_that_never_return_do_not_fill_the_unanswered_set() {
    let mut engine = engine();
    for n in 0..=MAX_UNANSWERED as u64 {
        let (registration, _) = log_in(&mut engine, n, &format!("a{n}"));
        registered(&mut engine, n, registration);
        write_and_hang_up(&mut engine, n);
    }
    assert!(engine.sessions.unanswered.len() <= MAX_UNANSWERED);
    assert!(!log_in(&mut engine, u64::MAX, &format!("a{MAX_UNANSWERED}")).1);
}

/// Makes the volume a disk of a VM that runs as `process`, under the given generation.
fn set_writer(engine: &mut Engine, process: Option<ProcessId>, generation: u64) {
    let mut map = ClusterMap::clone(&engine.map);
    let run = process.map(|process| VmRun { process, ..VmRun::default() });
    let mut vm = Vm { run, ..Vm::default() };
    vm.spec.make_mut().disks.push(VmDisk { volume: VolumeId(1), ..VmDisk::default() }.into());
    map.vms.insert(vm.id, vm.into());
    map.writers.insert(
        VolumeId(1),
        VolumeWriter { generation: Generation(generation), process, ..VolumeWriter::default() }.into(),
    );
    map.version += 1;
    handle(engine, Input::LinkUp(HostId(2)));
    handle(engine, Input::Map(Arc::new(map)));
}

/// Opens an export over NBD. Returns true if the client is admitted.
fn open_export(engine: &mut Engine, connection: u64, client: ClientKind, export: &str) -> bool {
    let connection = ConnectionId(connection);
    let opening = ConnectionInfo {
        kind: FrontEndKind::Nbd,
        client,
        origin: ClientOrigin::Privileged,
        portal: String::new(),
        entropy: [0; 32],
    };
    handle(engine, Input::SessionOpened { connection, opening });
    // The client's flags, and `NBD_OPT_EXPORT_NAME`.
    let option =
        [b"\0\0\0\x03IHAVEOPT\0\0\0\x01\0\0\0", &[export.len() as u8][..], export.as_bytes()].concat();
    handle(engine, Input::SessionBytes { connection, bytes: option.into() });
    handle(engine, Input::MapRefreshDone { shard: ShardId(0), found: true });
    engine.sessions.open.contains_key(&connection)
}

/// Reads a sector over NBD. Returns the generation under which the owner is asked, or `None` if the read waits.
fn generation_of_read(engine: &mut Engine, connection: u64) -> Option<u64> {
    let read = [&[0x25, 0x60, 0x95, 0x13][..], &[0; 20], &512_u32.to_be_bytes()].concat();
    let out =
        handle(engine, Input::SessionBytes { connection: ConnectionId(connection), bytes: read.into() });
    sent_request(out).map(|request| request.generation.0)
}

fn sent_request(out: Outputs) -> Option<SegmentRequest> {
    out.into_iter().find_map(|output| {
        let Output::Send { frame, .. } = output else { return None };
        let Ok(Message::Request(request)) = wire::decode(&frame.header, Bytes::new()) else { return None };
        Some(request)
    })
}

/// Sends a command about reservations, and lets its procedure succeed. Returns the request that it then waits for.
fn confirmation_of(engine: &mut Engine, bytes: Bytes) -> SegmentRequest {
    let connection = ConnectionId(1);
    let (registration, _) = log_in(engine, 1, "a");
    registered(engine, 1, registration);
    handle(engine, Input::LinkUp(HostId(2)));
    handle(engine, Input::SessionBytes { connection, bytes: pdu([0x41, 0x80], [0; 16], &[]) });
    let request = handle(engine, Input::SessionBytes { connection, bytes }).into_iter().find_map(|output| {
        let Output::ServeReservations { request, .. } = output else { return None };
        Some(request)
    });
    let request = request.expect("the control plane is asked");
    let out = handle(engine, Input::ReservationsServed { connection, tag: 1, request, result: Ok(()) });
    assert!(!has_response(&out, connection));
    sent_request(out).expect("the first segment is asked")
}

/// Delivers an owner's reply. Returns the bytes that the initiator gets.
fn answer(engine: &mut Engine, request: &SegmentRequest, result: SegmentResult) -> Vec<u8> {
    let reply = SegmentReply { id: request.id, segment: request.segment, epoch: Epoch(1), result };
    let mut out = Outputs::new();
    engine.deliver(Time(1), HostId(2), Message::Reply(reply), &mut out);
    // Any input makes the engine finish its queued work.
    out.extend(handle(engine, Input::LinkUp(HostId(3))));
    let sent = |output| if let Output::SessionSend { bytes, .. } = output { bytes } else { Bytes::new() };
    out.into_iter().flat_map(sent).collect()
}

fn confirmed() -> SegmentResult {
    SegmentResult::Ok(BlockReply::Status(vec![StatusRange { len: 512, allocated: false }]))
}

#[test]
fn a_registration_returns_only_when_the_first_segment_has_answered() {
    let mut engine = engine();
    let mut keys = [0; 24];
    keys[15] = 1;
    let register = pdu([0x41, 0xa0], [0x5f, 0, 0, 0, 0, 0, 0, 0, 24, 0, 0, 0, 0, 0, 0, 0], &keys);
    let request = confirmation_of(&mut engine, register);
    assert_eq!(answer(&mut engine, &request, confirmed())[..4], [0x21, 0x80, 0, 0], "the status is GOOD");
}

#[test]
fn a_host_with_an_old_map_reports_the_keys_of_the_new_one_even_to_a_client_that_may_not_read() {
    for process in [None, Some(ProcessId(2))] {
        let mut engine = engine();
        set_writer(&mut engine, process, 2);
        let mut read_keys =
            pdu([0x41, 0xc0], [0x5e, 0, 0, 0, 0, 0, 0, 0, 16, 0, 0, 0, 0, 0, 0, 0], &[]).to_vec();
        read_keys[23] = 16;

        let request = confirmation_of(&mut engine, read_keys.into());
        let generation = Generation(9);
        assert_eq!(request.generation, Generation(2));
        assert!(answer(&mut engine, &request, SegmentResult::Superseded { by: generation }).is_empty());

        let mut map = ClusterMap::clone(&engine.map);
        let key = ReservationKey(3);
        let state = Arc::make_mut(&mut map.reservations.entry(VolumeId(1)).or_default().make_mut().state);
        let register =
            ReservationChange::Register { key: None, new_key: key, all_ports: false, persist: false };
        let reserve = ReservationChange::Reserve { key, kind: ReservationType::ExclusiveAccess };
        assert!(state.apply(8, "b", register).is_ok() && state.apply(9, "b", reserve).is_ok());
        map.writers.insert(VolumeId(1), VolumeWriter { generation, ..VolumeWriter::default() }.into());
        map.version = 9;

        let again = sent_request(handle(&mut engine, Input::Map(Arc::new(map)))).expect("it asks again");
        assert_eq!(again.generation, generation);
        assert_eq!(answer(&mut engine, &again, confirmed())[56..64], key.0.to_be_bytes());
    }
}

#[test]
fn a_read_of_a_stopped_vms_disk_fences_the_old_process() {
    let mut engine = engine();
    set_writer(&mut engine, Some(ProcessId(5)), 5);
    assert!(open_export(&mut engine, 1, ClientKind::Initiator, "demo"));
    assert_eq!(generation_of_read(&mut engine, 1), Some(0), "the VM runs, so the client only observes");
    set_writer(&mut engine, None, 8);
    assert_eq!(generation_of_read(&mut engine, 1), Some(8));
}

#[test]
fn a_vm_process_is_known_by_its_socket_whatever_export_name_it_sends() {
    let mut engine = engine();
    set_writer(&mut engine, Some(ProcessId(5)), 5);
    for (connection, export) in (1..).zip(["demo", "demo@web.5", "demo@web.6", ""]) {
        assert!(!open_export(&mut engine, connection, ClientKind::Vm(ProcessId(6)), export), "{export}");
    }
    assert!(open_export(&mut engine, 9, ClientKind::Vm(ProcessId(5)), "demo"));
    assert_eq!(generation_of_read(&mut engine, 9), Some(5));
    // A process that omits its name must not get the rights of an ordinary client once the VM has stopped.
    set_writer(&mut engine, None, 8);
    assert_eq!(generation_of_read(&mut engine, 9), None);
}

#[test]
fn an_initiator_that_writes_before_its_login_response_counts_as_logged_in() {
    let mut engine = engine();
    let (first, _) = log_in(&mut engine, 1, "a");
    registered(&mut engine, 1, first);
    write_and_hang_up(&mut engine, 1);
    assert!(!log_in(&mut engine, 2, "a").1);
    write(&mut engine, ConnectionId(2));
    assert_eq!(engine.is_logged_in(ConnectionId(2)), Some(true));
}

#[test]
fn a_login_moves_to_a_shard_without_a_map_and_a_delayed_one_does_not_replace_it() {
    let Engine { config, map, .. } = engine();
    let [mut serving, mut accepting] =
        [0, 1].map(|shard| Engine::new(EngineConfig { shards: 2, ..config.clone() }, ShardId(shard)));
    let (_, map) = Dispatcher::new(HOST, 2).dispatch(Input::Map(map)).remove(1);
    handle(&mut accepting, map);
    handle(&mut accepting, Input::Started(ProcessIncarnation(1)));
    let [delayed, retried] = [1, 2].map(|number| {
        let mut out = send_login(&mut accepting, ConnectionId(number), "iqn.a");
        accepting.pump(Time(1), &mut out);
        match <[Output; 1]>::try_from(out) {
            Ok([Output::TransferSession { to: ShardId(0), connection, session }]) => {
                Input::SessionTransferred { connection, session }
            }
            other => panic!("expected only a transfer: {other:?}"),
        }
    });
    assert!(matches!(handle(&mut serving, retried)[..], [Output::RegisterSession { .. }]));
    assert!(matches!(
        handle(&mut serving, delayed)[..],
        [Output::SessionClose { connection: ConnectionId(1), .. }]
    ));
}

#[test]
fn a_write_for_another_shard_counts_with_its_data() {
    let request = SegmentRequest {
        id: holdfast_types::RequestId { gateway: engine().gateway.id().0, seq: 1 },
        session: SessionId(1),
        generation: Generation::NONE,
        low: 1,
        segment: SegmentKey::default(),
        op: holdfast_replication::SegmentOp::Write { offset: 0, data: vec![vec![0; 1 << 20].into()] },
    };
    assert!(ShardMessage(Content::Own(Message::Request(request))).bytes() > 1 << 20);
}
