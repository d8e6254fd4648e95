//! The settings of a VM on the command line: the flags of `vm run`, `vm install` and `vm set`, and their display.

use crate::{output, value};
use clap::{Args, ValueEnum};
use holdfast_api::size::show;
use holdfast_api::vms::{BootDevice, Vm, VmSettings, VmSettingsPatch};

/// A type of boot device.
#[derive(Clone, Copy, ValueEnum)]
enum Boot {
    /// The attached disks
    Disk,
    /// The attached CD-ROMs
    Cdrom,
    /// The network interfaces
    Network,
}

/// The flags for the fields of [`VmSettings`].
#[derive(Args)]
pub struct SettingFlags {
    /// Number of CPUs; initially $cpus
    #[arg(long)]
    cpus: Option<u16>,
    /// Number of CPUs in each socket, or 0 for a single socket, which a new virtual machine has
    #[arg(long, value_name = "CORES")]
    cores_per_socket: Option<u16>,
    /// CPU model, initially $cpu_model: cluster (all hosts run it), host (migrates only between equal CPUs), or one from `holdfast cpu show`
    #[arg(long, value_name = "MODEL")]
    cpu: Option<String>,
    /// Physical block size that the disks announce, initially $physical_block_size: 4096, or 512 for databases that were made on such disks
    #[arg(long, value_name = "BYTES")]
    physical_block_size: Option<u16>,
    /// Memory size; initially $memory
    #[arg(long, value_parser = value::memory)]
    memory: Option<u64>,
    /// CD-ROM from `holdfast image ls`, replacing the current ones; give it twice for both drives
    #[arg(long, value_name = "IMAGE", value_parser = value::name)]
    cdrom: Vec<String>,
    /// Eject all CD-ROMs
    #[arg(long, conflicts_with = "cdrom")]
    no_cdrom: bool,
    /// Boot order, such as cdrom,disk
    #[arg(long, value_delimiter = ',')]
    boot: Vec<Boot>,
    /// Start priority; if the cluster cannot run all virtual machines, those with higher values are started
    /// first
    #[arg(long)]
    priority: Option<u8>,
    /// High availability: restart the virtual machine on another host when its host fails; initially $ha
    #[arg(long)]
    ha: bool,
    /// Do not restart the virtual machine on another host when its host fails
    #[arg(long, conflicts_with = "ha")]
    no_ha: bool,
    /// The guest is Windows: give it a clock in local time and Hyper-V's interfaces, and keep its virtual hardware; a new one also gets what Windows 11 requires
    #[arg(long)]
    windows: bool,
    /// The guest is not Windows
    #[arg(long, conflicts_with = "windows")]
    no_windows: bool,
    /// Boot with UEFI instead of BIOS
    #[arg(long)]
    uefi: bool,
    /// Boot with BIOS
    #[arg(long, conflicts_with = "uefi")]
    no_uefi: bool,
    /// Start only signed boot loaders; needs UEFI
    #[arg(long)]
    secure_boot: bool,
    /// Start any boot loader
    #[arg(long, conflicts_with = "secure_boot")]
    no_secure_boot: bool,
    /// Give the guest a TPM 2.0; needs UEFI
    #[arg(long)]
    tpm: bool,
    /// Give the guest no TPM
    #[arg(long, conflicts_with = "tpm")]
    no_tpm: bool,
    /// Let the guest agent freeze the file systems for snapshots and backups; initially $freezes
    #[arg(long)]
    freeze: bool,
    /// Take snapshots and backups without a freeze, which would disturb SQL Server's own backups
    #[arg(long, conflicts_with = "freeze")]
    no_freeze: bool,
}

impl SettingFlags {
    pub(super) fn patch(&self) -> VmSettingsPatch {
        let switch = |on: bool, off: bool| (on || off).then_some(on);
        let device = |boot: &Boot| match boot {
            Boot::Disk => BootDevice::Disk,
            Boot::Cdrom => BootDevice::Cdrom,
            Boot::Network => BootDevice::Network,
        };

        VmSettingsPatch {
            cpus: self.cpus,
            cores_per_socket: self.cores_per_socket,
            memory: self.memory,
            uefi: switch(self.uefi, self.no_uefi),
            windows: switch(self.windows, self.no_windows),
            boot: (!self.boot.is_empty()).then(|| self.boot.iter().map(device).collect()),
            cdroms: (self.no_cdrom || !self.cdrom.is_empty()).then(|| self.cdrom.clone()),
            high_availability: switch(self.ha, self.no_ha),
            priority: self.priority,
            cpu: self.cpu.clone(),
            physical_block_size: self.physical_block_size,
            secure_boot: switch(self.secure_boot, self.no_secure_boot),
            tpm: switch(self.tpm, self.no_tpm),
            freeze: switch(self.freeze, self.no_freeze),
        }
    }
}

fn cpus_text(settings: &VmSettings) -> String {
    match (settings.cpus, settings.cores_per_socket) {
        (1, _) => "1 CPU".into(),
        (cpus, 0) => format!("{cpus} CPUs"),
        (cpus, cores) => format!("{cpus} CPUs ({cores} per socket)"),
    }
}

fn boot_order_text(settings: &VmSettings) -> String {
    settings.boot.iter().map(output::api_name).collect::<Vec<_>>().join(", ")
}

/// Returns the rows of `vm show`.
pub(super) fn rows(vm: &Vm) -> Vec<(&'static str, String)> {
    let settings = &vm.settings;
    let running =
        vm.running_cpu.as_ref().filter(|model| **model != settings.cpu).map(|model| format!(" ({model})"));
    let emulated = if vm.emulated { ", emulated without KVM" } else { "" };
    let firmware = match (settings.uefi, settings.secure_boot) {
        (true, true) => ", with UEFI and Secure Boot",
        (true, false) => ", with UEFI",
        (false, _) => "",
    };
    let ha = match settings.high_availability {
        true => "on (restarts on another host if its host fails)",
        false => "off (stays on its host)",
    };

    let mut rows = vec![
        ("size", format!("{}, {} of memory", cpus_text(settings), show(settings.memory))),
        ("cpu", format!("{}{}{emulated}", settings.cpu, running.unwrap_or_default())),
        ("blocks", format!("{} bytes", settings.physical_block_size)),
        ("boots", format!("from {}{firmware}", boot_order_text(settings))),
        ("ha", ha.into()),
    ];

    if settings.priority > 0 {
        rows.push(("priority", settings.priority.to_string()));
    }
    if settings.windows {
        rows.push(("guest", "Windows".into()));
    }
    if settings.tpm {
        rows.push(("tpm", "2.0".into()));
    }
    if !settings.freeze {
        rows.push(("freeze", "off (snapshots and backups are as after a power cut)".into()));
    }
    rows.extend(settings.cdroms.iter().map(|image| ("cdrom", image.clone())));
    rows
}

/// Describes the changes that take effect at the next start.
pub(super) fn pending_text(now: &VmSettings, next: &VmSettings) -> String {
    let all = [
        (next.cpus != now.cpus || next.cores_per_socket != now.cores_per_socket, cpus_text(next)),
        (next.cpu != now.cpu, format!("CPU model {}", next.cpu)),
        (
            next.physical_block_size != now.physical_block_size,
            format!("physical blocks of {} bytes", next.physical_block_size),
        ),
        (next.memory != now.memory, format!("{} of memory", show(next.memory))),
        (next.uefi != now.uefi, if next.uefi { "UEFI" } else { "BIOS" }.into()),
        (
            next.secure_boot != now.secure_boot,
            if next.secure_boot { "Secure Boot" } else { "no Secure Boot" }.into(),
        ),
        (next.tpm != now.tpm, if next.tpm { "a TPM" } else { "no TPM" }.into()),
        (next.boot != now.boot, format!("boots from {}", boot_order_text(next))),
        (
            next.windows != now.windows,
            format!("{}settings for Windows", if next.windows { "" } else { "no " }),
        ),
    ];

    let changes: Vec<String> =
        all.into_iter().filter_map(|(differs, text)| differs.then_some(text)).collect();
    format!("{} at the next start", changes.join(", "))
}
