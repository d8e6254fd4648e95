//! Runs a real Open vSwitch. Use it inside [`crate::namespaces::isolated`], which provides a private `/run`.

use crate::process::{ChildGuard, Signal};
use crate::wait::LIMIT;
use crate::{namespaces, run, succeed, until};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the directory with the sockets of a host's Open vSwitch.
pub fn run_dir(host: usize) -> String {
    format!("/run/openvswitch{host}")
}

fn uptime_seconds() -> u64 {
    let uptime = std::fs::read_to_string("/proc/uptime").expect("/proc is mounted");
    uptime.split('.').next().and_then(|seconds| seconds.parse().ok()).expect("the file begins with a number")
}

/// The database server and the switch of one host. Both are killed on drop.
pub struct OpenVswitch {
    /// The command prefix that runs a program on the host, with this Open vSwitch.
    prefix: Vec<String>,
    folder: PathBuf,
    /// The database server, then the switch.
    daemons: Vec<ChildGuard>,
}

impl OpenVswitch {
    /// Starts Open vSwitch on one of the simulated hosts. Its database and logs are kept below `folder`.
    pub fn start(host: usize, folder: &Path) -> Self {
        Self::new(
            &["ip", "netns", "exec", &namespaces::name(host)],
            &run_dir(host),
            folder.join(format!("ovs{host}")),
        )
    }

    /// Starts Open vSwitch in the test's own namespace, with the default sockets.
    pub fn start_here(folder: &Path) -> Self {
        Self::new(&[], "/run/openvswitch", folder.join("ovs"))
    }

    fn new(enter: &[&str], run_dir: &str, folder: PathBuf) -> Self {
        succeed("mkdir", &["-p", run_dir, &folder.to_string_lossy()]);
        let mut prefix = vec![format!("OVS_RUNDIR={run_dir}")];
        prefix.extend(["OVS_DBDIR", "OVS_LOGDIR"].map(|name| format!("{name}={}", folder.display())));
        prefix.extend(enter.iter().map(|word| word.to_string()));

        // Open vSwitch 3.1.0 counts no processor in the first ten seconds after a boot. If it starts then, it passes no frames.
        until("the machine has been up for ten seconds", LIMIT, || uptime_seconds() > 10);
        let mut ovs = Self { prefix, folder, daemons: Vec::new() };
        ovs.restart();
        ovs
    }

    fn line<'a>(&'a self, command: &[&'a str]) -> Vec<&'a str> {
        self.prefix.iter().map(String::as_str).chain(command.iter().copied()).collect()
    }

    fn spawn(&mut self, command: &[&str]) {
        let mut daemon = Command::new("env");
        daemon.args(self.line(command)).args(["--pidfile", "--log-file"]);
        self.daemons.push(ChildGuard::spawn_quiet(&mut daemon));
    }

    /// Kills both daemons and starts them again.
    pub fn restart(&mut self) {
        self.daemons.clear();
        if !self.folder.join("conf.db").exists() {
            succeed("env", &self.line(&["ovsdb-tool", "create"]));
        }
        self.spawn(&["ovsdb-server", "--remote=punix:db.sock"]);
        until("ovsdb-server answers", LIMIT, || {
            run("env", &self.line(&["ovs-vsctl", "--no-wait", "init"])).is_ok()
        });
        self.spawn(&["ovs-vswitchd"]);
    }

    /// Restarts Open vSwitch with an empty database, like a host that creates its bridges at each start.
    pub fn restart_empty(&mut self) {
        std::fs::remove_file(self.folder.join("conf.db")).expect("the database exists");
        self.restart();
    }

    /// Runs `ovs-vsctl` and returns its output. Panics on failure.
    pub fn vsctl(&self, arguments: &[&str]) -> String {
        succeed("env", &self.line(&[&["ovs-vsctl"], arguments].concat()))
    }

    /// Adds a bridge with the user-space datapath. `uplink` carries all VLANs.
    pub fn add_bridge(&self, name: &str, uplink: &str) {
        succeed("env", &self.line(&["ip", "link", "set", uplink, "up"]));
        self.vsctl(&[
            "add-br",
            name,
            "--",
            "set",
            "Bridge",
            name,
            "datapath_type=netdev",
            "--",
            "add-port",
            name,
            uplink,
        ]);
    }

    /// Sends a signal to `ovsdb-server`.
    pub fn signal_database(&self, signal: Signal) {
        crate::vms::send(&[self.daemons[0].0.id().to_string()], signal);
    }

    /// Sends a signal to `ovs-vswitchd`.
    pub fn signal_switch(&self, signal: Signal) {
        crate::vms::send(&[self.daemons[1].0.id().to_string()], signal);
    }
}
