//! Detects this host's ability to run VMs by inspecting the host, without any configuration.

use crate::cpu::{self, CpuSupport};
use crate::memory::memory_mib;
use crate::unit;
use holdfast_vm::Version;
use std::path::Path;
use std::process::Command;
use std::time::SystemTime;

/// The QEMU executable.
pub const PROGRAM: &str = "qemu-system-x86_64";
/// The UEFI firmware for guests, from the `ovmf` package of Debian and Ubuntu.
pub const UEFI_CODE: &str = "/usr/share/OVMF/OVMF_CODE_4M.fd";
/// The initial UEFI variables of a new VM.
pub const UEFI_VARIABLES: &str = "/usr/share/OVMF/OVMF_VARS_4M.fd";
/// The build of the firmware that keeps the guest's kernel from changing the keys of Secure Boot.
pub const SECURE_BOOT_CODE: &str = "/usr/share/OVMF/OVMF_CODE_4M.secboot.fd";
/// The oldest supported QEMU. Earlier versions cannot take PNG screenshots or wait for disks at startup.
const MIN_VERSION: Version = Version { major: 7, minor: 1, micro: 0 };

/// The virtualisation features and resources of this host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hypervisor {
    /// QEMU's version, or `None` if QEMU is not installed.
    pub qemu: Option<Version>,
    /// True if hardware virtualisation is available. Otherwise QEMU emulates the CPU, which is many times
    /// slower.
    pub kvm: bool,
    /// True if the kernel can move the packets of KVM guests itself (vhost-net).
    pub vhost: bool,
    /// The CPU model name.
    pub processor: String,
    pub cpu: CpuSupport,
    /// QEMU's error, if it could not tell which CPUs it offers.
    pub probe_error: Option<String>,
    /// The modification time of QEMU's program.
    pub installed: Option<SystemTime>,
    /// True if each QEMU process runs in its own systemd unit.
    pub systemd: bool,
    /// True if systemd can block a process's access to the host's loopback, where services trust every
    /// client.
    pub guards_loopback: bool,
    pub cpus: u32,
    /// The memory that the host and its VMs share.
    pub memory_mib: u64,
    /// True if UEFI firmware for guests is installed, with and without Secure Boot.
    pub uefi: bool,
    /// True if the TPM emulator is installed.
    pub tpm: bool,
}

impl Hypervisor {
    /// Inspects this host. Blocks while it runs QEMU.
    pub fn detect() -> Self {
        // Use systemd if the daemon is root and systemd is running. sd_booted(3) detects it by the same
        // directory.
        let systemd = rustix::process::geteuid().is_root() && Path::new("/run/systemd/system").is_dir();
        let processor = model(&std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default());
        Self { processor, systemd, guards_loopback: systemd && unit::guards_loopback(), ..Self::default() }
            .refreshed()
    }

    /// Detects again the features that an operator can change while the daemon runs. Runs QEMU only if QEMU or KVM has
    /// changed.
    #[must_use]
    pub fn refreshed(&self) -> Self {
        let kvm = has_kvm();
        let mut host = Self {
            kvm,
            vhost: kvm && opens("/dev/vhost-net"),
            installed: installed_at(PROGRAM),
            tpm: installed_at(crate::tpm::EMULATOR).is_some(),
            cpus: std::thread::available_parallelism()
                .map_or(1, |n| u32::try_from(n.get()).unwrap_or(u32::MAX)),
            memory_mib: memory_mib(self.systemd.then_some(unit::SLICE)),
            uefi: [UEFI_CODE, UEFI_VARIABLES, SECURE_BOOT_CODE].iter().all(|file| Path::new(file).exists()),
            ..self.clone()
        };
        if host.installed.is_none() {
            (host.qemu, host.cpu, host.probe_error) = Default::default();
        } else if (host.kvm, host.installed) != (self.kvm, self.installed) || self.probe_error.is_some() {
            host.probe_error = host.ask_qemu().err().map(|error| error.to_string());
        }
        host
    }

    /// Asks QEMU for its version and its CPU support. Keeps the earlier answers if QEMU fails, so that the host still
    /// counts for the CPU baseline.
    fn ask_qemu(&mut self) -> std::io::Result<()> {
        match cpu::probe(self.kvm) {
            Ok(probe) => {
                self.qemu = probe.version.or(self.qemu);
                self.cpu = probe.cpu;
                Ok(())
            }
            Err(error) => {
                // A QEMU that is too old for the probe still prints its version.
                let output = limited_qemu().arg("--version").output()?;
                self.qemu = version(&String::from_utf8_lossy(&output.stdout)).or(self.qemu);
                Err(error)
            }
        }
    }

    /// Returns a one-line, human-readable reason if this host cannot run VMs.
    pub fn unavailable_reason(&self) -> Option<String> {
        match self.qemu {
            None if self.probe_error.is_none() => {
                Some(format!("{PROGRAM} is not installed: apt-get install qemu-system-x86"))
            }
            Some(version) if version < MIN_VERSION => Some(format!(
                "QEMU {version} is too old: {}.{} or later is required",
                MIN_VERSION.major, MIN_VERSION.minor
            )),
            _ => self.probe_error.as_ref().map(|why| format!("QEMU does not start: {why}")),
        }
    }
}

/// Returns the modification time of a program on the `PATH`.
fn installed_at(program: &str) -> Option<SystemTime> {
    std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())
        .find_map(|folder| folder.join(program).metadata().ok()?.modified().ok())
}

/// Returns a command for a QEMU that is killed if it hangs.
pub(crate) fn limited_qemu() -> Command {
    let mut command = Command::new("timeout");
    command.args(["--signal=KILL", "60", PROGRAM]);
    command
}

/// Returns true if this process can run ordinary guests with KVM.
pub fn has_kvm() -> bool {
    opens("/dev/kvm")
        && std::fs::read_to_string("/proc/cpuinfo").is_ok_and(|cpuinfo| has_hardware_virtualisation(&cpuinfo))
}

fn opens(device: &str) -> bool {
    std::fs::OpenOptions::new().read(true).write(true).open(device).is_ok()
}

/// Parses the output of `--version`, such as `QEMU emulator version 7.2.22 (Debian …)`.
fn version(text: &str) -> Option<Version> {
    let (_, rest) = text.split_once("version ")?;
    let mut numbers = rest.split(|c: char| !c.is_ascii_digit()).map(|n| n.parse().ok());
    Some(Version {
        major: numbers.next()??,
        minor: numbers.next()??,
        micro: numbers.next().flatten().unwrap_or(0),
    })
}

/// Returns true if the CPU has Intel VMX or AMD SVM. The presence of `/dev/kvm` is not enough, because some
/// clouds offer KVM with neither extension. There, only specially built kernels run, and other guests crash
/// in the BIOS.
fn has_hardware_virtualisation(cpuinfo: &str) -> bool {
    has_flag(cpuinfo, "vmx") || has_flag(cpuinfo, "svm")
}

/// Returns true if this host itself runs under a hypervisor.
pub fn is_virtual_machine() -> bool {
    std::fs::read_to_string("/proc/cpuinfo").is_ok_and(|cpuinfo| has_flag(&cpuinfo, "hypervisor"))
}

fn has_flag(cpuinfo: &str, wanted: &str) -> bool {
    let flags = cpuinfo.lines().find_map(|l| l.strip_prefix("flags"));
    flags.is_some_and(|flags| flags.split_whitespace().any(|flag| flag == wanted))
}

/// Returns the model of the first CPU, from a line such as `model name : AMD EPYC 9354 32-Core Processor`.
fn model(cpuinfo: &str) -> String {
    let line = cpuinfo.lines().find(|l| l.starts_with("model name"));
    line.and_then(|l| l.split_once(':')).map(|(_, model)| model.trim().to_owned()).unwrap_or_default()
}

/// Returns the kernel's unique ID for the current boot.
pub fn boot_id() -> String {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_that_cannot_run_vms_says_what_to_do() {
        let host = |qemu| Hypervisor { qemu, ..Hypervisor::default() };
        let old = version("QEMU emulator version 6.2.0 (Debian 1:6.2+dfsg-2ubuntu6)\nCopyright");
        assert!(host(None).unavailable_reason().unwrap().ends_with("apt-get install qemu-system-x86"));
        assert_eq!(
            host(old).unavailable_reason().unwrap(),
            "QEMU 6.2.0 is too old: 7.1 or later is required"
        );
        assert_eq!(host(version("QEMU emulator version 10.0")).unavailable_reason(), None);
        assert_eq!(version("command not found"), None);
    }

    #[test]
    fn qemu_is_asked_again_only_after_a_change_or_a_failure() {
        let known = Hypervisor { cpu: CpuSupport::default(), ..Hypervisor::default().refreshed() };
        let replaced = Hypervisor { installed: Some(SystemTime::UNIX_EPOCH), ..known.clone() };
        let failed = Hypervisor { probe_error: Some("a library is missing".into()), ..known.clone() };
        let is_asked = |host: Hypervisor| !host.refreshed().cpu.models.is_empty();
        assert_eq!([known, replaced, failed].map(is_asked), [false, true, true]);
    }

    #[test]
    fn virtualization_support_is_read_from_the_cpu_flags() {
        assert!(has_hardware_virtualisation("processor\t: 0\nflags\t\t: fpu vme svm lahf_lm\nflags\t: fpu"));
        assert!(!has_hardware_virtualisation("processor\t: 0\nflags\t\t: fpu vme hypervisor"));
        assert!(!has_hardware_virtualisation(""));
    }
}
