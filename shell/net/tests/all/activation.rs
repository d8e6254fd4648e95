//! Tests socket activation. The test re-executes itself under `systemd-socket-activate`, which listens first
//! and starts the process on the first connection.

use holdfast_net::activation::ActivatedSockets;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const INSIDE: &str = "HOLDFAST_TEST_ACTIVATION";

struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        // Ignore errors: the process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs in the activated process. Serves one connection on the second socket, picked by name.
fn inside(address: SocketAddr) {
    let mut sockets = ActivatedSockets::take();
    let by_name = sockets.listen("second", &[]).unwrap().pop().expect("found by name");
    let by_address = sockets.listen("none of this name", &[address]).unwrap();
    assert_eq!(by_address.iter().map(|l| l.local_addr().unwrap()).collect::<Vec<_>>(), [address]);
    assert!(sockets.left_over().is_empty());
    by_name.set_nonblocking(false).unwrap();
    by_name.accept().unwrap().0.write_all(b"taken over").unwrap();
}

fn free_address() -> SocketAddr {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap()
}

/// Runs this test a second time under `systemd-socket-activate`, which passes it two listening sockets. That child finds
/// one by name and the other by address, and then answers "taken over".
#[test]
fn sockets_of_systemd_are_taken_over_by_name_and_by_address() {
    // Only the child has this variable.
    if let Ok(address) = std::env::var(INSIDE) {
        return inside(address.parse().unwrap());
    }

    let first = free_address();
    let second = free_address();
    let me = std::env::current_exe().unwrap();
    let child = Command::new("systemd-socket-activate")
        .args(["-l", &first.to_string(), "-l", &second.to_string(), "--fdname=first:second"])
        .args(["-E", &format!("{INSIDE}={first}")])
        .arg(me)
        .args([
            "--exact",
            "activation::sockets_of_systemd_are_taken_over_by_name_and_by_address",
            "--test-threads=1",
        ])
        .stdout(Stdio::null())
        .spawn()
        .expect("systemd-socket-activate is part of the package systemd");
    let _child = Killed(child);

    // The first connection makes systemd start the child.
    let deadline = Instant::now() + Duration::from_secs(60);
    let mut stream = loop {
        match TcpStream::connect(second) {
            Ok(stream) => break stream,
            Err(e) => assert!(Instant::now() < deadline, "[timeout] nothing listens: {e}"),
        }
        std::thread::sleep(Duration::from_millis(10));
    };

    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert_eq!(answer, "taken over");
}

#[tokio::test]
async fn without_systemd_a_socket_is_made() {
    let address = free_address();
    let listeners = ActivatedSockets::default().listen("iscsi", &[address]).unwrap();
    assert_eq!(listeners[0].local_addr().unwrap(), address);
}
