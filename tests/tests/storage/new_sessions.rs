//! Tests initiators that connect to a newly created volume, connect in large numbers, or use a volume that is
//! being deleted.

use holdfast_tests::cluster::{Cluster, VOLUME};
use holdfast_tests::libiscsi::Session;
use holdfast_tests::nbd::Client;
use holdfast_tests::process::{ChildGuard, Signal, binary};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{fail_run, until};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

/// File descriptor limit for the daemon. The host itself needs a few dozen.
const FILES: &str = "256";

/// Encodes an immediate iSCSI login request that moves from the operational stage to the full feature phase.
fn login(target: &str) -> Vec<u8> {
    let text = format!("InitiatorName=iqn.2026-11.test:a\0TargetName=iqn.2026-11.io.holdfast:{target}\0");
    let mut pdu = vec![0; 48 + text.len().next_multiple_of(4)];
    pdu[..2].copy_from_slice(&[0x43, 0x87]);
    pdu[5..8].copy_from_slice(&(text.len() as u32).to_be_bytes()[1..]);
    pdu[48..48 + text.len()].copy_from_slice(text.as_bytes());
    pdu
}

#[test]
fn a_volume_can_be_used_over_a_host_that_has_not_heard_of_it() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let late = leader % 3 + 1;
    cluster.signal(late, Signal::Stop);
    until("the volume is made", LIMIT, || {
        let create = ["volume", "create", "new", "--size", "64M", "--copies", "2"];
        cluster
            .try_cli(leader, &create)
            .map_or_else(|said| said.contains("there is a volume named"), |_| true)
    });
    // Send the login while the host is still frozen, so that it arrives before the cluster map that contains
    // the new volume. The login must succeed anyway.
    let mut initiator = TcpStream::connect((cluster.address(late), 3260)).expect("the socket listens");
    initiator.write_all(&login("new")).expect("the kernel takes it");
    cluster.signal(late, Signal::Cont);
    initiator.set_read_timeout(Some(LIMIT)).expect("a timeout");
    let mut answer = [0; 48];
    initiator.read_exact(&mut answer).expect("the login is answered");
    assert_eq!((answer[0], answer[36], answer[37]), (0x23, 0, 0), "opcode and status of the login response");
}

#[test]
fn idle_initiators_do_not_exhaust_the_file_descriptors() {
    let mut cluster = Cluster::start(1);
    cluster.kill(1);

    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -n $0; exec \"$@\"", FILES]).arg(binary()).args(["host", "run", "--dir"]);
    limited.arg(cluster.dir(1));
    let daemon = ChildGuard::spawn_quiet(&mut limited);
    until("the host serves", LIMIT, || Client::connect(cluster.address(1), VOLUME, LIMIT).is_ok());

    let files: usize = FILES.parse().expect("a number");
    let crowd: Vec<Client> =
        (0..files).map_while(|_| Client::connect(cluster.address(1), VOLUME, LIMIT).ok()).collect();
    println!("{} initiators with {FILES} files", crowd.len());

    until("the host says that it does well", LIMIT, || cluster.json(1, &["status"])["health"] == "healthy");
    until("an event tells of it", LIMIT, || {
        let events = cluster.json(1, &["events", "--last", "1000"]).to_string();
        events.contains("connection-refused") && events.contains("too many initiators are connected")
    });
    assert!(crowd.len() > files / 8, "{} are served", crowd.len());

    // The sockets of VMs and helpers share the reserved connections.
    let reserved = format!("nbd+unix:///{VOLUME}?socket={}/vms/disks/nbd.sock", cluster.dir(1).display());
    holdfast_tests::command::succeed("qemu-img", &["info", &reserved]);

    drop(crowd);
    until("others are let in again", LIMIT, || Client::connect(cluster.address(1), VOLUME, LIMIT).is_ok());
    drop(daemon);
}

#[test]
fn deleting_a_volume_in_use_requires_force() {
    let cluster = Cluster::start(2);
    let mut client = Client::connect(cluster.address(2), VOLUME, LIMIT).expect("the export opens");
    client.write(0, &[1; 4096]).expect("a write");
    let said = cluster.refused(1, &["volume", "rm", VOLUME, "--yes"]);
    assert!(said.contains("through host-2") && said.contains("--force"), "{said}");
    client.write(0, &[2; 4096]).expect("it is served as before");
    cluster.cli(1, &["volume", "rm", VOLUME, "--yes", "--force"]);
    until("its session ends", LIMIT, || client.read(0, 4096).is_err());
}

#[test]
fn a_volume_is_not_deleted_while_a_host_that_may_have_clients_is_silent_or_down() {
    let mut cluster = Cluster::start(3);
    let asked = cluster.leader();
    let silent = asked % 3 + 1;

    let assert_refused = |cluster: &Cluster, why: &str| {
        let Err(said) = cluster.try_cli(asked, &["volume", "rm", VOLUME, "--yes"]) else {
            fail_run("a volume was deleted under its client");
        };
        assert!(said.contains(why) && said.contains("--force"), "{said}");
    };

    let mut client = Client::connect(cluster.address(silent), VOLUME, LIMIT).expect("the export opens");
    client.write(0, &[1; 4096]).expect("a write");

    cluster.signal(silent, Signal::Stop);
    let why = format!("host-{silent} does not answer");
    assert_refused(&cluster, &why);
    cluster.wait_down(asked, silent);
    assert_refused(&cluster, &why);

    cluster.signal(silent, Signal::Cont);
    client.write(0, &[2; 4096]).expect("the client continues");
    drop(client);

    // An iSCSI session must prevent the deletion even after its host's daemon has restarted. The session is
    // then recorded only in the cluster map.
    let portal = format!("{}:3260", cluster.address(silent));
    let target = format!("iqn.2026-11.io.holdfast:{VOLUME}");
    let mut session = Session::login_as(&portal, &target, 1).expect("the login succeeds");
    session.write(0, &[3; 4096], LIMIT).expect("a write");

    cluster.kill(silent);
    cluster.start_host(silent);
    cluster.wait_healthy();
    assert_refused(&cluster, &format!("holdfast.bench:1 through host-{silent}"));
    cluster.cli(asked, &["volume", "rm", VOLUME, "--yes", "--force"]);
}
