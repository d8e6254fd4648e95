//! A Linux kernel of its own on a host of the cluster, in an emulated machine: a kernel's initiator, its patience and its
//! file systems, as on a host whose storage is its own daemon. `tests/guest/make.sh` makes what it boots.
//!
//! The host's loopback is 10.0.2.2 to it. Two guests have a network of their own between them, 10.78.0.0/24.

use crate::hosts;
use crate::process::{ChildGuard, target_dir};
use crate::until;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

/// How long a guest may take for one thing. Its processor is emulated, and on a busy machine both guests share what is left of one.
const GUEST_TIMEOUT: Duration = Duration::from_secs(400);
const MARK: &str = "-- ended with ";

/// A machine, and the shell on its first serial port. What its kernel says goes to `kernelN.log`. Gone when dropped.
pub struct Guest {
    qemu: ChildGuard,
    input: ChildStdin,
    lines: Receiver<String>,
}

impl Guest {
    /// Starts a machine on a host, 1 or 2. In `folder` are its kernel's log, and the link between both, where the first listens.
    pub fn start(host: usize, folder: &Path) -> Guest {
        let made = target_dir().join("guest");
        assert!(made.join("initramfs").exists(), "run `tests/guest/make.sh {}` first", made.display());
        let link = format!(
            "stream,id=link,server={},addr.type=unix,addr.path={}",
            if host == 1 { "on" } else { "off" },
            folder.join("link").display()
        );
        let mac = format!("virtio-net-pci,netdev=link,mac=52:54:00:00:00:0{host}");
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &hosts::name(host), "qemu-system-x86_64"]);
        command.args([
            "-machine",
            "q35,accel=tcg",
            "-m",
            "256",
            "-nodefaults",
            "-display",
            "none",
            "-no-reboot",
        ]);
        command.arg("-kernel").arg(made.join("vmlinuz")).arg("-initrd").arg(made.join("initramfs"));
        command.args(["-append", "console=ttyS1 panic=-1", "-serial", "stdio", "-serial"]);
        command.arg(format!("file:{}", folder.join(format!("kernel{host}.log")).display()));
        command.args(["-netdev", "user,id=host", "-device", "virtio-net-pci,netdev=host"]);
        command.args(["-netdev", &link, "-device", &mac]);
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
            // Who connects too early is never connected. The flags are those of a socket that accepts.
            let sockets = format!("/proc/{}/net/unix", qemu.id());
            let accepts = |line: &str| line.contains(" 00010000 ") && line.ends_with("/link");
            until("the first guest listens for the second", GUEST_TIMEOUT, || {
                std::fs::read_to_string(&sockets).is_ok_and(|text| text.lines().any(accepts))
            });
        }
        Guest { qemu: ChildGuard(qemu), input, lines }
    }

    /// Waits until its shell answers, and gives it its addresses.
    pub fn wait_booted(&mut self, host: usize) {
        let ready = std::iter::from_fn(|| self.lines.recv_timeout(GUEST_TIMEOUT).ok())
            .any(|line| line.trim_end() == "ready");
        assert!(ready, "guest {host} does not boot");
        self.run(&format!(
            "ip link set eth0 up && ip addr add 10.0.2.15/24 dev eth0 && \
             ip link set eth1 up && ip addr add 10.78.0.{host}/24 dev eth1 && hostname host{host}"
        ));
    }

    /// Runs a script, which must succeed; what it said.
    pub fn run(&mut self, script: &str) -> String {
        let line = format!("({script}) 2>&1; echo \"{MARK}\"$?\n");
        self.input
            .write_all(line.as_bytes())
            .and_then(|()| self.input.flush())
            .expect("the guest still runs; else its kernel rebooted, and said why in kernelN.log");
        let (mut said, end) = (String::new(), Instant::now() + GUEST_TIMEOUT);
        loop {
            let limit = end.saturating_duration_since(Instant::now());
            let line = self.lines.recv_timeout(limit);
            let line = line.unwrap_or_else(|e| panic!("the guest does not end this ({e}): {script}\n{said}"));
            match line.trim_end().strip_prefix(MARK) {
                Some("0") => return said,
                Some(code) => panic!("the guest's {script} ended with {code}:\n{said}"),
                None => said += &(line + "\n"),
            }
        }
    }

    /// Whether it runs: a kernel that reboots ends it.
    pub fn is_running(&mut self) -> bool {
        self.qemu.0.try_wait().expect("it is our child").is_none()
    }
}
