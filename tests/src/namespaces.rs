//! Simulated hosts for injecting switch, cable and firewall faults. Each host runs in its own network
//! namespace with one interface, and all interfaces share a bridge.
//!
//! A test that uses these hosts re-executes itself in new network and mount namespaces. The kernel removes
//! the namespaces when the process exits, so the real network is never modified. This requires root or
//! unprivileged user namespaces.
//!
//! A host-local address includes its namespace: `127.0.0.1%host2`. Connecting to it permanently moves the
//! calling thread into that namespace.

use crate::command::succeed;
use crate::process::test_name;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fs::File;
use std::os::fd::AsFd;
use std::path::Path;
use std::process::Command;

/// Environment variable that tells a test process that [`isolated`] has already re-executed it in private
/// namespaces.
pub(crate) const ISOLATED: &str = "HOLDFAST_TEST_ISOLATED";
const NETWORK: &str = "10.77.0";
const SWITCH: &str = "switch";

/// A network fault between two hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// All packets are dropped.
    All,
    /// Large packets are dropped, as with an MTU mismatch.
    Large,
    /// Packets for the data port are dropped.
    DataPort,
    /// Incoming packets for the control port are dropped. The host's own connections to others work.
    IncomingControl,
    /// 10% of incoming packets are dropped, as on a bad cable. Outgoing packets are not, because the sending
    /// kernel would notice the drop.
    Loss,
}

/// Runs `test` in a private network namespace with its own loopback interface. The calling test starts again
/// in a new process, so call this first, and on the test's own thread.
pub fn isolated(test: impl FnOnce()) {
    if std::env::var_os(ISOLATED).is_some() {
        prepare_namespaces();
        return test();
    }
    let name = &test_name();
    let mut command = Command::new("unshare");
    command.args(["--net", "--mount"]);
    if succeed("id", &["-u"]).trim() != "0" {
        command.args(["--user", "--map-root-user"]);
    }
    let me = std::env::current_exe().expect("a process knows its file");
    command.arg("--").arg(me).args(["--exact", name, "--nocapture", "--include-ignored"]).env(ISOLATED, "1");
    let status = command.status().expect("unshare(1) of util-linux runs");
    assert!(
        status.success(),
        "{name} failed in its own network; without root it needs namespaces of users (on Ubuntu 24.04 \
         kernel.apparmor_restrict_unprivileged_userns=0)"
    );
}

/// Prepares new network and mount namespaces for [`Namespaces`].
pub fn prepare_namespaces() {
    // Mount a private `/run`, because `ip netns` stores the names of namespaces there.
    succeed("mount", &["-t", "tmpfs", "tmpfs", "/run"]);
    // A killed program leaves the files of libfaketime behind, and a later one with its process ID fails on them.
    succeed("mount", &["-t", "tmpfs", "tmpfs", "/dev/shm"]);
    succeed("ip", &["link", "set", "lo", "up"]);
}

/// Simulates a host reboot by replacing the boot ID. Call this inside [`isolated`], so that other processes
/// are unaffected.
pub fn simulate_reboot(folder: &Path) {
    let id = folder.join("boot_id");
    let new = std::fs::read("/proc/sys/kernel/random/uuid").expect("the kernel makes UUIDs");
    std::fs::write(&id, new).expect("the folder can be written");
    succeed("mount", &["--bind", &id.to_string_lossy(), "/proc/sys/kernel/random/boot_id"]);
}

/// Hosts on one switch, numbered from 1.
#[derive(Default)]
pub struct Namespaces {
    count: usize,
}

impl Namespaces {
    /// Adds a host to the switch and returns its number.
    pub fn add(&mut self) -> usize {
        if self.count == 0 {
            succeed("ip", &["netns", "add", SWITCH]);
            succeed("ip", &["-n", SWITCH, "link", "add", "bridge", "type", "bridge"]);
            succeed("ip", &["-n", SWITCH, "link", "set", "bridge", "up"]);
        }
        self.count += 1;
        let host = name(self.count);
        let port = format!("port{}", self.count);
        succeed("ip", &["netns", "add", &host]);
        let peer = ["peer", "name", &port, "netns", SWITCH];
        succeed("ip", &[&["link", "add", "net", "netns", &host, "type", "veth"][..], &peer].concat());
        succeed("ip", &["-n", SWITCH, "link", "set", &port, "master", "bridge", "up"]);
        let address = format!("{}/24", address(self.count));
        succeed("ip", &["-n", &host, "address", "add", &address, "dev", "net"]);
        for link in ["lo", "net"] {
            succeed("ip", &["-n", &host, "link", "set", link, "up"]);
        }
        self.count
    }

    /// Adds an interface without an address to each of `hosts`, and connects these interfaces to a separate
    /// switch.
    pub fn plug(&self, hosts: &[usize], device: &str) {
        succeed("ip", &["-n", SWITCH, "link", "add", device, "type", "bridge"]);
        succeed("ip", &["-n", SWITCH, "link", "set", device, "up"]);
        for host in hosts {
            let port = format!("{device}-{host}");
            let peer = ["type", "veth", "peer", "name", &port, "netns", SWITCH];
            succeed("ip", &[&["link", "add", device, "netns", &name(*host)][..], &peer].concat());
            succeed("ip", &["-n", SWITCH, "link", "set", &port, "master", device, "up"]);
        }
    }

    /// Runs `ip` on a host.
    pub fn ip(&self, host: usize, arguments: &[&str]) -> String {
        succeed("ip", &[&["-n", &name(host)], arguments].concat())
    }

    /// Injects the fault `cut` between `host` and each host in `from`.
    pub fn cut(&self, host: usize, from: &[usize], cut: Cut) {
        let which = match cut {
            Cut::All => "",
            Cut::Large => "meta length > 1000",
            Cut::DataPort => "tcp dport 7401",
            Cut::IncomingControl => "tcp dport 7400",
            Cut::Loss => "numgen random mod 10 == 0",
        };
        let hooks = [("input", "saddr"), ("output", "daddr")];
        let hooks = if matches!(cut, Cut::Loss | Cut::IncomingControl) { &hooks[..1] } else { &hooks[..] };
        let mut rules = String::from("table inet cut {");
        for (hook, what) in hooks {
            rules += &format!("chain {hook} {{ type filter hook {hook} priority 0;");
            for other in from {
                rules += &format!(" ip {what} {} {which} drop;", address(*other));
            }
            rules += " };";
        }
        succeed("ip", &["netns", "exec", &name(host), "nft", &(rules + " }")]);
    }

    /// Removes all network faults injected at a host.
    pub fn heal(&self, host: usize) {
        succeed("ip", &["netns", "exec", &name(host), "nft", "add table inet cut; delete table inet cut"]);
    }
}

/// Returns the name of a host's network namespace.
pub fn name(host: usize) -> String {
    format!("host{host}")
}

/// Returns the address at which other hosts reach this host.
pub fn address(host: usize) -> String {
    format!("{NETWORK}.{host}")
}

/// Returns the host's loopback address, qualified with its namespace.
pub fn loopback(host: usize) -> String {
    format!("127.0.0.1%{}", name(host))
}

/// Moves the calling thread into the namespace named in `address`, if any, and returns the plain IP address.
pub fn enter(address: &str) -> &str {
    let Some((address, name)) = address.split_once('%') else { return address };
    let namespace = File::open(format!("/run/netns/{name}")).expect("the host was made");
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
        .expect("who made a namespace may enter it");
    address
}
