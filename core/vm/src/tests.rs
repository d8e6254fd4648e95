//! Tests of golden command lines, every state transition, and invalid monitor input.

use crate::*;
use alloc::{format, string::String, vec, vec::Vec};
use proptest::prelude::*;
use serde_json::{Value, json};

fn small() -> Launch {
    Launch {
        name: "web".into(),
        uuid: 0x0011_2233_4455_6677_8899_aabb_ccdd_eeff,
        generation_id: 0xabc,
        process: 7,
        generation: 3,
        cpus: 1,
        memory_mib: 64,
        ..Launch::default()
    }
}

fn disk(slot: u8, export: &str) -> LaunchDisk {
    let serial = format!("serial-{slot}");
    LaunchDisk {
        slot,
        export: export.into(),
        serial,
        settings: DiskSettings::default(),
        physical_block_size: Some(4096),
        reports_errors: false,
        has_pending_limits: false,
    }
}

/// Returns a VM with every kind of device, and with names that need escaping for QEMU.
fn large() -> Launch {
    let uefi = Firmware::Uefi {
        code: "/usr/share/OVMF/CODE,4M.fd".into(),
        variables: "web-uefi@web.7".into(),
        secure_boot: false,
    };
    let tap = LaunchNetwork::Tap { name: tap_name(7, 3), bridge: "br0".into(), vlans: Default::default() };
    let mac = [0x52, 0x54, 0, 0xab, 0xcd, 0xef];

    Launch {
        name: "a,b=c".into(),
        cpus: 4,
        memory_mib: 4096,
        firmware: uefi,
        machine: Some("pc-q35-7.2".into()),
        cdroms: [Medium::Image { export: "image-tools".into(), insertion: 0 }, Medium::Empty],
        disks: vec![
            disk(0, "root@web.7"),
            LaunchDisk {
                settings: DiskSettings { read_only: true, ..Default::default() },
                ..disk(9, "data,old@web.7")
            },
            LaunchDisk {
                settings: DiskSettings { bus: DiskBus::Sata, ..Default::default() },
                ..disk(15, "last@web.7")
            },
            LaunchDisk {
                settings: DiskSettings { bus: DiskBus::Sata, ..Default::default() },
                ..disk(1, "old@web.7")
            },
        ],
        interfaces: vec![
            LaunchInterface {
                slot: 0,
                mac,
                network: LaunchNetwork::User { is_open: true },
                settings: InterfaceSettings { model: InterfaceModel::E1000e, ..Default::default() },
                ..Default::default()
            },
            LaunchInterface { slot: 3, mac, network: tap, ..Default::default() }.with_queues_for(4),
        ],
        boot: vec![Boot::Cdrom(0), Boot::Interface(1), Boot::Disk(0)],
        incoming: true,
        kvm: true,
        cpu: Some(("EPYC-v2".into(), ["ssbd".into()].into())),
        vhost: true,
        ..small()
    }
}

/// Formats the command line with one option per line.
fn lines(launch: &Launch) -> String {
    command_line(launch).join(" ").replace(" -", "\n-")
}

#[test]
fn the_command_line_of_a_small_vm_matches_its_snapshot() {
    insta::assert_snapshot!(lines(&small()));
}

#[test]
fn the_command_line_with_every_device_matches_its_snapshot() {
    insta::assert_snapshot!(lines(&large()));
}

/// Without these options, Secure Boot seems to work, but the guest's kernel can replace the keys.
#[test]
fn only_the_firmware_can_write_the_variables_of_secure_boot() {
    let firmware = Firmware::Uefi { code: "code".into(), variables: "variables".into(), secure_boot: true };
    let line = lines(&Launch { firmware, ..Launch::default() });
    assert!(
        line.contains("-global driver=cfi.pflash01,property=secure,value=on") && line.contains(",smm=on")
    );
}

#[test]
fn the_windows_arguments_match_their_snapshot() {
    let others = |base: Launch| {
        let usual = lines(&base);
        let windows = lines(&Launch { windows: true, ..base });
        windows.lines().filter(|line| !usual.lines().any(|same| same == *line)).collect::<Vec<_>>().join("\n")
    };
    insta::assert_snapshot!(format!("with KVM:\n{}\nemulated:\n{}", others(large()), others(small())));
}

#[test]
fn a_migration_that_does_not_converge_gets_longer_pauses_and_then_ends() {
    let limits = [0, 59, 60, 120, 240, 300, 419, 420, u64::MAX].map(downtime_limit_ms);
    let [first @ .., None, None] = limits else { panic!("{limits:?}") };
    assert_eq!(first, [100, 100, 200, 400, 1600, 2000, 2000].map(Some));
    let answer = |passes: u64| json!({ "status": "active", "ram": { "total": 9, "remaining": 4, "dirty-sync-count": passes } });
    for (passes, is_repeating) in [(1, false), (2, true)] {
        let expected = MemoryTransfer::Copying { done: 5, total: 9, is_repeating };
        assert_eq!(MemoryTransfer::from_response(&answer(passes)), expected);
    }
}

#[test]
fn removing_a_disk_moves_no_other() {
    let mut launch = Launch { boot: vec![Boot::Disk(0)], ..large() };
    let before = lines(&launch);
    launch.disks.remove(1);
    let after = lines(&launch);
    let gone: Vec<&str> = before.lines().filter(|l| !after.contains(l)).collect();
    assert_eq!(gone.len(), 3, "{gone:?}");
    assert!(gone.iter().all(|l| l.contains("disk9")), "{gone:?}");
}

#[test]
fn device_changes_converge_one_step_at_a_time() {
    let mut has = large();
    let mut wanted = large();
    // Replace a disk with another in the same slot.
    wanted.disks[1] = LaunchDisk { serial: "another".into(), ..disk(9, "another@web.7") };
    wanted.disks.remove(3);
    wanted.interfaces[1].mac = [2; 6];
    let mut steps = Vec::new();
    while let Some(step) = DeviceChange::next(&has, &wanted) {
        step.apply(&mut has);
        steps.push(match step {
            DeviceChange::AddDisk(disk) => format!("disk {} comes", disk.serial),
            DeviceChange::RemoveDisk(disk) => format!("disk {} goes", disk.serial),
            DeviceChange::SetLimits(_) => "limits change".into(),
            DeviceChange::AddInterface(_) => "interface comes".into(),
            DeviceChange::RemoveInterface(_) => "interface goes".into(),
            DeviceChange::SetInterface(_) => "interface changes".into(),
            DeviceChange::SetMedium(..) | DeviceChange::CloseTray(..) => "medium changes".into(),
        });
    }
    assert_eq!(steps, ["disk serial-9 goes", "interface goes", "disk another comes", "interface comes"]);
    assert!(has.disks.iter().any(|disk| disk.slot == 1), "a SATA disk stays");
}

#[test]
fn limits_are_set_if_they_differ_or_an_earlier_change_was_interrupted() {
    let mut has = large();
    let mut wanted = large();
    wanted.disks[0].settings.limits.iops = 50;
    has.disks[2].has_pending_limits = true;
    // This disk is replaced, and the new one gets its limits when it is plugged in.
    wanted.disks[1].serial = "another".into();
    wanted.disks[1].settings.limits.iops = 70;

    let changes = Vec::from_iter(DeviceChange::for_limits(&has, &wanted));
    assert_eq!(changes, [0, 2].map(|position| DeviceChange::SetLimits(wanted.disks[position].clone())));
    changes.iter().for_each(|change| change.apply(&mut has));
    assert_eq!(DeviceChange::for_limits(&has, &wanted).next(), None);
}

#[test]
fn an_interface_changes_in_place_unless_it_needs_another_backend() {
    let has = large();
    let mut wanted = large();
    let change =
        |wanted: &Launch| DeviceChange::for_interface(&has.interfaces[1], Some(&wanted.interfaces[1]));
    assert_eq!(change(&wanted), None);
    wanted.interfaces[1].settings.port.is_down = true;
    let down = Some(DeviceChange::SetInterface(wanted.interfaces[1].clone()));
    assert_eq!((change(&wanted), DeviceChange::next(&has, &wanted)), (down.clone(), None));
    wanted.interfaces[1] = LaunchInterface { network: LaunchNetwork::default(), ..has.interfaces[1].clone() };
    assert_eq!(change(&wanted), down);
    assert!(matches!(DeviceChange::next(&has, &wanted), Some(DeviceChange::RemoveInterface(_))));
}

#[test]
fn an_adapter_without_a_backend_is_unplugged_and_then_returns() {
    let mut has = large();
    let wanted = large();
    has.interfaces[1].is_unplugging = true;
    for step in [
        DeviceChange::RemoveInterface(has.interfaces[1].clone()),
        DeviceChange::AddInterface(wanted.interfaces[1].clone()),
    ] {
        assert_eq!(DeviceChange::next(&has, &wanted).as_ref(), Some(&step));
        step.apply(&mut has);
    }
    assert_eq!(has, wanted);
}

#[test]
fn a_launch_round_trips() {
    let text = serde_json::to_string(&large()).unwrap();
    assert!(text.contains("00112233-4455-6677-8899-aabbccddeeff"));
    assert_eq!(serde_json::from_str::<Launch>(&text).unwrap(), large());
}

fn lives() -> Vec<Lifecycle> {
    vec![
        Lifecycle::Starting,
        Lifecycle::Running,
        Lifecycle::Paused(PauseReason::ByUs),
        Lifecycle::Paused(PauseReason::IoError),
        Lifecycle::Paused(PauseReason::Outgoing),
        Lifecycle::Stopping(ExitReason::ShutDownByGuest),
        Lifecycle::Exiting,
        Lifecycle::Ended(ExitReason::Stopped),
    ]
}

/// Applies the inputs below to every state of a VM process from `lives()`. The table shows the next state, or `-` if it is
/// unchanged.
#[test]
fn every_state_transition_matches_the_snapshot() {
    use RunState::*;
    let shutdown = |guest, reason: &str| Event::Shutdown { guest, reason: reason.into() };
    let error = |stops| Event::BlockIoError { node: "disk0".into(), reason: "EIO".into(), stops };
    let events = [
        shutdown(true, "guest-shutdown"),
        shutdown(false, "host-qmp-quit"),
        shutdown(false, "host-signal"),
        Event::Stop,
        Event::Resume,
        Event::Reset { guest: true },
        Event::PowerDown,
        Event::GuestPanicked,
        error(true),
        error(false),
        Event::Migration { status: "completed".into() },
    ];

    let states =
        [Prelaunch, Running, Paused, IoError, Incoming, Outgoing, Asleep, Shutdown, Panicked, Broken, Other];
    let mut facts: Vec<ProcessInput<'_>> = states.into_iter().map(ProcessInput::Status).collect();
    facts.extend(events.iter().map(ProcessInput::Event));
    facts.extend([
        ProcessInput::StopAsked { is_unresponsive: false },
        ProcessInput::StopAsked { is_unresponsive: true },
        ProcessInput::TpmEnded,
        ProcessInput::SilentWithTpm,
        ProcessInput::Gone { how: "signal 9" },
        ProcessInput::GoneWithHost,
    ]);

    let mut table = String::new();
    for life in lives() {
        table += &format!("{life:?}\n");
        for fact in &facts {
            let after = life.clone().after(fact);
            let after = if after == life { "-".into() } else { format!("{after:?}") };
            table += &format!("    {:<74} {after}\n", format!("{fact:?}"));
        }
    }

    insta::assert_snapshot!(table);
}

/// A VM whose guest powered off stays off, whereas one that crashed starts again and is reported.
#[test]
fn a_status_during_an_exit_on_a_signal_is_no_power_off() {
    let signal = Event::Shutdown { guest: false, reason: "host-signal".into() };
    let inputs = [
        ProcessInput::Event(&signal),
        ProcessInput::Status(RunState::Shutdown),
        ProcessInput::Gone { how: "terminating on signal 15" },
    ];

    let life = inputs.iter().fold(Lifecycle::Running, Lifecycle::after);

    assert_eq!(life, Lifecycle::Ended(ExitReason::Crashed { how: "terminating on signal 15".into() }));
}

const GREETING: &[u8] = br#"{"QMP": {"version": {"qemu": {"micro": 22, "minor": 2, "major": 7}, "package": "Debian"}, "capabilities": ["oob"]}}"#;

/// Returns a connection that is ready for commands.
fn ready() -> Qmp {
    let mut qmp = Qmp::new();
    let mut out = Vec::new();
    qmp.received(&[GREETING, b"\r\n"].concat(), &mut out).unwrap();
    let hello = b"{\"arguments\":{\"enable\":[\"oob\"]},\"execute\":\"qmp_capabilities\",\"id\":1}\n";
    assert_eq!(out, [QmpOutput::Send(hello.to_vec())]);
    out.clear();
    qmp.received(b"{\"return\": {}, \"id\": 1}\r\n", &mut out).unwrap();
    assert_eq!(out, [QmpOutput::Ready(Version { major: 7, minor: 2, micro: 22 })]);
    assert!(qmp.has_out_of_band());
    qmp
}

#[test]
fn qmp_replies_match_their_commands_in_any_order_and_fragmentation() {
    let mut qmp = ready();
    let (first, bytes) = qmp.command("query-status", Value::Null);
    assert_eq!(bytes, b"{\"execute\":\"query-status\",\"id\":2}\n");
    let (second, _) = qmp.out_of_band_command("yank", json!({ "instances": [] }));
    let mut out = Vec::new();
    let answers = b"{\"error\": {\"class\": \"GenericError\", \"desc\": \"no\"}, \"id\": 3}\r\n\
        {\"timestamp\": {}, \"event\": \"SHUTDOWN\", \"data\": {\"guest\": true, \"reason\": \"guest-shutdown\"}}\r\n\
        {\"return\": {\"status\": \"running\"}, \"id\": 2}\r\n";
    for byte in answers {
        qmp.received(&[*byte], &mut out).unwrap();
    }
    let refused = QmpRefusal { class: "GenericError".into(), description: "no".into() };
    let shutdown = Event::Shutdown { guest: true, reason: "guest-shutdown".into() };
    let expected = [
        QmpOutput::Answer { id: second, result: Err(refused) },
        QmpOutput::Event(shutdown),
        QmpOutput::Answer { id: first, result: Ok(json!({ "status": "running" })) },
    ];
    assert_eq!(out, expected);
}

#[test]
fn invalid_qmp_input_is_an_error() {
    let lines: [&[u8]; 6] =
        [b"hello", b"[]", b"{\"return\": {}}", b"{\"return\": {}, \"id\": 99}", b"{\"id\": 1}", b"\xff\xfe"];
    for line in lines {
        let error = ready().received(&[line, b"\n"].concat(), &mut Vec::new()).unwrap_err();
        assert!(matches!(error, QmpProtocolError::NotJson(_) | QmpProtocolError::Unexpected(_)), "{error}");
    }
    let mut qmp = Qmp::new();
    let mut out = Vec::new();
    let endless = (0..=MAX_LINE_BYTES >> 16).find_map(|_| qmp.received(&[b' '; 1 << 16], &mut out).err());
    assert_eq!(endless, Some(QmpProtocolError::TooLong));
    let deep = [vec![b'['; 100_000], vec![b'\n']].concat();
    assert!(Qmp::new().received(&deep, &mut out).is_err());
}

proptest! {
    #[test]
    fn arbitrary_bytes_cause_no_panic(pieces in proptest::collection::vec("[{}\\[\\]\",:a-z0-9\n]{0,20}", 0..20)) {
        let mut fresh = Qmp::new();
        let mut used = ready();
        let mut out = Vec::new();
        for piece in &pieces {
            let _ = fresh.received(piece.as_bytes(), &mut out);
            let _ = used.received(piece.as_bytes(), &mut out);
        }
    }

    #[test]
    fn a_malformed_greeting_causes_no_panic(at in 0..GREETING.len(), byte: u8) {
        let mut greeting = [GREETING, b"\n"].concat();
        greeting[at] = byte;
        let _ = Qmp::new().received(&greeting, &mut Vec::new());
    }
}

#[test]
fn an_interrupted_cdrom_change_is_repeated_even_for_the_old_medium() {
    let mut has = large();
    let wanted = large();
    assert_eq!(DeviceChange::for_cdroms(&has, &wanted).count(), 0);
    DeviceChange::SetMedium(0, Medium::Changing).apply(&mut has);
    let changes: Vec<_> = DeviceChange::for_cdroms(&has, &wanted).collect();
    assert_eq!(changes, [DeviceChange::SetMedium(0, wanted.cdroms[0].clone())]);
}

#[test]
fn only_virtio_on_a_tap_gets_a_queue_for_each_of_several_cpus() {
    let tap = || large().interfaces.remove(1);
    assert_eq!([1, 2, 64].map(|cpus| tap().with_queues_for(cpus).queues), [None, Some(2), Some(8)]);
    for other in [
        LaunchInterface {
            settings: InterfaceSettings { model: InterfaceModel::E1000e, ..Default::default() },
            ..tap()
        },
        LaunchInterface::default(),
    ] {
        assert_eq!(other.with_queues_for(4).queues, None);
    }
}

#[test]
fn a_process_is_watchable_once_qemu_has_answered_and_before_its_guest_runs() {
    assert!(!Lifecycle::Starting.is_watchable());
    assert!(Lifecycle::Starting.after(&ProcessInput::Status(RunState::Prelaunch)).is_watchable());
}
