//! Runs a Linux kernel in an emulated VM on a cluster host. This exercises the kernel's initiator, timeouts
//! and file systems, as on a host that uses its local daemon for storage. `tests/fixtures/guest/make.sh` builds the
//! boot image.
//!
//! The guest reaches the host's loopback at 10.0.2.2. The two guests share a private network, 10.78.0.0/24.

use crate::namespaces;
use crate::process::{ChildGuard, clusters_dir, target_dir, test_name};
use crate::until;
use crate::wait::{TIMEOUT_MARK, assert_in_time};
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

/// Time for which a guest may print nothing. The CPU is emulated, and on a busy host both guests share a fraction of
/// one core.
const GUEST_TIMEOUT: Duration = Duration::from_secs(400);
const MARK: &str = "-- ended with ";

/// Runs `test` as [`namespaces::isolated`] does, but under Debian's kernel, which has VLANs, bonds and Open vSwitch. The
/// guest sees this machine's files read-only, and has its own temporary directories.
pub fn in_debian_kernel(test: impl FnOnce()) {
    if std::env::var_os(namespaces::ISOLATED).is_some() {
        return namespaces::isolated(test);
    }

    let folder = tempfile::tempdir().expect("a temporary directory");
    let record = std::env::var("HOLDFAST_RECORD").unwrap_or_else(|_| folder.path().display().to_string());
    let mut command = Command::new("qemu-system-x86_64");
    command.args(["-m", "4096"]);
    for share in ["path=/,mount_tag=root,readonly=on".into(), format!("path={record},mount_tag=record")] {
        command.args(["-virtfs", &format!("local,security_model=none,multidevs=remap,{share}")]);
    }
    let mut guest = Guest::start_with(command, 1, folder.path());
    guest.wait_booted(1);

    let me = std::env::current_exe().expect("a process knows its file");
    let program =
        std::env::var("HOLDFAST_BIN").map(|path| format!("HOLDFAST_BIN='{path}'")).unwrap_or_default();
    let said = guest.run(&format!(
        "{program} {}=1 /on-host-files '{}' '{}' --exact {} --nocapture --include-ignored",
        namespaces::ISOLATED,
        clusters_dir().display(),
        me.display(),
        test_name()
    ));
    assert!(said.contains(" 1 passed"), "{said}");
}

/// Returns the kernel options that make an emulated guest faster.
pub fn kernel_options() -> String {
    let lines = include_str!("../../images/tiny/kernel-options").lines();
    Vec::from_iter(lines.filter(|line| !line.starts_with('#'))).join(" ")
}

/// A VM with a shell on its first serial port. Kernel messages go to `kernelN.log`. The VM is killed on drop.
pub struct Guest {
    qemu: ChildGuard,
    input: ChildStdin,
    lines: Receiver<String>,
}

impl Guest {
    /// Starts a VM on host 1 or 2. `folder` holds the kernel log and the socket that links both guests. The
    /// first guest listens on that socket.
    pub fn start(host: usize, folder: &Path) -> Guest {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &namespaces::name(host), "qemu-system-x86_64", "-m", "256"]);
        Guest::start_with(command, host, folder)
    }

    /// Boots the test guest with `command`, a QEMU command line. Its first serial port carries the test's input and
    /// output, and its second one the kernel's log. One network card leads to the test machine. The other leads to a
    /// second guest through a socket in `folder`, on which the guest of host 1 listens.
    fn start_with(mut command: Command, host: usize, folder: &Path) -> Guest {
        let guest_files = target_dir().join("guest");
        assert!(
            guest_files.join("initramfs").exists(),
            "run `tests/fixtures/guest/make.sh {}` first",
            guest_files.display()
        );
        let link = format!(
            "stream,id=link,server={},addr.type=unix,addr.path={}",
            if host == 1 { "on" } else { "off" },
            folder.join("link").display()
        );
        let link_card = format!("virtio-net-pci,netdev=link,mac=52:54:00:00:00:0{host}");

        command.args(["-machine", "q35,accel=tcg", "-nodefaults", "-display", "none", "-no-reboot"]);
        command
            .arg("-kernel")
            .arg(guest_files.join("vmlinuz"))
            .arg("-initrd")
            .arg(guest_files.join("initramfs"));
        let options = format!("console=ttyS1 panic=-1 {}", kernel_options());
        command.args(["-append", &options, "-serial", "stdio", "-serial"]);
        command.arg(format!("file:{}", folder.join(format!("kernel{host}.log")).display()));
        command.args(["-netdev", "user,id=host", "-device", "virtio-net-pci,netdev=host"]);
        command.args(["-netdev", &link, "-device", &link_card]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());

        let mut qemu = command.spawn().expect("qemu-system-x86_64 runs (package qemu-system-x86)");
        let (input, output) = match (qemu.stdin.take(), qemu.stdout.take()) {
            (Some(input), Some(output)) => (input, output),
            _ => unreachable!("both are piped"),
        };

        let (sender, lines) = channel();
        std::thread::spawn(move || {
            BufReader::new(output).lines().map_while(Result::ok).for_each(|line| drop(sender.send(line)))
        });

        if host == 1 {
            // Wait until this QEMU listens on the socket that links the two guests, because the second guest
            // tries to connect only once. In `/proc/PID/net/unix`, the flags `00010000` mark a listening
            // socket.
            let sockets = format!("/proc/{}/net/unix", qemu.id());
            let accepts = |line: &str| line.contains(" 00010000 ") && line.ends_with("/link");
            until("the first guest listens for the second", GUEST_TIMEOUT, || {
                std::fs::read_to_string(&sockets).is_ok_and(|text| text.lines().any(accepts))
            });
        }
        Guest { qemu: ChildGuard(qemu), input, lines }
    }

    /// Waits until the guest's shell is ready, then configures its IP addresses.
    pub fn wait_booted(&mut self, host: usize) {
        let ready = std::iter::from_fn(|| self.lines.recv_timeout(GUEST_TIMEOUT).ok())
            .any(|line| line.trim_end() == "ready");
        assert!(self.is_running(), "guest {host} ended while it booted");
        assert_in_time(ready, format!("guest {host} does not boot"));
        self.run(&format!(
            "ip link set eth0 up && ip addr add 10.0.2.15/24 dev eth0 && \
             ip link set eth1 up && ip addr add 10.78.0.{host}/24 dev eth1 && hostname host{host}"
        ));
    }

    /// Runs a script in the guest and returns its output. Panics on failure.
    pub fn run(&mut self, script: &str) -> String {
        let line = format!("({script}) 2>&1; echo \"{MARK}\"$?\n");
        self.input
            .write_all(line.as_bytes())
            .and_then(|()| self.input.flush())
            .expect("the guest still runs; else its kernel rebooted, and said why in kernelN.log");
        let mut said = String::new();
        loop {
            let line = self.lines.recv_timeout(GUEST_TIMEOUT);
            assert_in_time(line != Err(RecvTimeoutError::Timeout), format!("the guest's {script}\n{said}"));
            let line = line.unwrap_or_else(|_| panic!("the guest ended during {script}\n{said}"));
            match line.trim_end().strip_prefix(MARK) {
                Some("0") => return said,
                Some(code) => {
                    let failure = format!("the guest's {script} ended with {code}:\n{said}");
                    assert_in_time(!said.contains(TIMEOUT_MARK), &failure);
                    panic!("{failure}");
                }
                None => said += &(line + "\n"),
            }
        }
    }

    /// Returns true if QEMU is running. QEMU exits when the guest kernel reboots.
    pub fn is_running(&mut self) -> bool {
        self.qemu.0.try_wait().expect("it is our child").is_none()
    }
}
