//! What a host can run, found out and not configured.

use crate::unit;
use holdfast_vm::Version;
use std::path::Path;
use std::process::Command;

/// QEMU's program for our guests.
pub const PROGRAM: &str = "qemu-system-x86_64";
/// A UEFI for guests, as Debian's and Ubuntu's package `ovmf` has it.
pub const UEFI_CODE: &str = "/usr/share/OVMF/OVMF_CODE_4M.fd";
/// Its variables before the first boot.
pub const UEFI_VARIABLES: &str = "/usr/share/OVMF/OVMF_VARS_4M.fd";
/// Before it, a screen could not be had as a picture, nor did QEMU wait for its disks at its start.
const MIN_VERSION: Version = Version { major: 7, minor: 1, micro: 0 };

/// What a host has for virtual machines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hypervisor {
    /// Its QEMU.
    pub qemu: Option<Version>,
    /// Whether its processor runs guests. Without that QEMU emulates one, many times slower.
    pub kvm: bool,
    /// Its processor's model.
    pub processor: String,
    /// Whether systemd keeps the processes, each in a unit of its own.
    pub systemd: bool,
    /// Whether systemd keeps a process from the host's loopback, where services trust whoever comes.
    pub guards_loopback: bool,
    /// Processors.
    pub cpus: u32,
    /// Memory, in all.
    pub memory_mib: u64,
    /// Whether it has a UEFI for guests.
    pub uefi: bool,
}

impl Hypervisor {
    /// Looks at this host. Takes as long as QEMU needs to say its version.
    pub fn detect() -> Self {
        let output = Command::new(PROGRAM).arg("--version").output();
        let device = std::fs::OpenOptions::new().read(true).write(true).open("/dev/kvm");
        let memory = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
        let processor = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
        // What sd_booted(3) looks at.
        let systemd = rustix::process::geteuid().is_root() && Path::new("/run/systemd/system").is_dir();
        Self {
            qemu: output.ok().and_then(|o| version(&String::from_utf8_lossy(&o.stdout))),
            kvm: device.is_ok() && has_hardware_virtualisation(&processor),
            processor: model(&processor),
            systemd,
            guards_loopback: systemd && unit::guards_loopback(),
            cpus: std::thread::available_parallelism()
                .map_or(1, |n| u32::try_from(n.get()).unwrap_or(u32::MAX)),
            memory_mib: total_kib(&memory) >> 10,
            uefi: [UEFI_CODE, UEFI_VARIABLES].iter().all(|file| Path::new(file).exists()),
        }
    }

    /// Why no machine can run here, in one line for people.
    pub fn unavailable_reason(&self) -> Option<String> {
        match self.qemu {
            None => Some(format!("{PROGRAM} is not installed: apt-get install qemu-system-x86")),
            Some(version) if version < MIN_VERSION => Some(format!(
                "QEMU {version} is too old: {}.{} is the oldest that will do",
                MIN_VERSION.major, MIN_VERSION.minor
            )),
            Some(_) => None,
        }
    }
}

/// The version in what `--version` prints: `QEMU emulator version 7.2.22 (Debian …)`.
fn version(text: &str) -> Option<Version> {
    let (_, rest) = text.split_once("version ")?;
    let mut numbers = rest.split(|c: char| !c.is_ascii_digit()).map(|n| n.parse().ok());
    Some(Version {
        major: numbers.next()??,
        minor: numbers.next()??,
        micro: numbers.next().flatten().unwrap_or(0),
    })
}

/// Whether the processor runs guests itself, with Intel's VMX or AMD's SVM. Clouds also offer a KVM without either, which runs kernels
/// made for it and ends any other guest in the midst of its BIOS.
fn has_hardware_virtualisation(cpuinfo: &str) -> bool {
    let flags = cpuinfo.lines().find_map(|l| l.strip_prefix("flags"));
    flags.is_some_and(|flags| flags.split_whitespace().any(|flag| matches!(flag, "vmx" | "svm")))
}

/// The model of the first processor: `model name : AMD EPYC 9354 32-Core Processor`.
fn model(cpuinfo: &str) -> String {
    let line = cpuinfo.lines().find(|l| l.starts_with("model name"));
    line.and_then(|l| l.split_once(':')).map(|(_, model)| model.trim().to_owned()).unwrap_or_default()
}

fn total_kib(meminfo: &str) -> u64 {
    let line = meminfo.lines().find_map(|l| l.strip_prefix("MemTotal:"));
    line.and_then(|l| l.split_whitespace().next()).and_then(|n| n.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_that_cannot_run_machines_says_what_to_do() {
        let host = |qemu| Hypervisor {
            qemu,
            kvm: false,
            processor: String::new(),
            systemd: false,
            guards_loopback: false,
            cpus: 1,
            memory_mib: 1,
            uefi: false,
        };
        let old = version("QEMU emulator version 6.2.0 (Debian 1:6.2+dfsg-2ubuntu6)\nCopyright");
        assert!(host(None).unavailable_reason().unwrap().ends_with("apt-get install qemu-system-x86"));
        assert_eq!(
            host(old).unavailable_reason().unwrap(),
            "QEMU 6.2.0 is too old: 7.1 is the oldest that will do"
        );
        assert_eq!(host(version("QEMU emulator version 10.0")).unavailable_reason(), None);
        assert_eq!(version("command not found"), None);
    }

    #[test]
    fn a_processor_runs_guests_if_it_says_so() {
        assert!(has_hardware_virtualisation("processor\t: 0\nflags\t\t: fpu vme svm lahf_lm\nflags\t: fpu"));
        assert!(!has_hardware_virtualisation("processor\t: 0\nflags\t\t: fpu vme hypervisor"));
        assert!(!has_hardware_virtualisation(""));
    }
}
