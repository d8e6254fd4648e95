//! The behaviour of VMware's virtual hardware, which both OVF and VMX describe.

use crate::description::Guest;
use crate::{Description, Disk, Refusal, text};
use alloc::{format, vec::Vec};
use core::fmt;

/// The kinds of controllers, in the order in which their disks are imported.
pub(crate) const CONTROLLERS: [&str; 4] = ["ide", "scsi", "sata", "nvme"];
/// The first hardware version that announces SMBIOS 2.7 instead of 2.4.
const SMBIOS_2_7_SINCE: u32 = 13;

/// The place of a drive, such as `scsi0:1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    pub kind: &'static str,
    pub controller: u32,
    pub unit: u32,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}:{}", self.kind, self.controller, self.unit)
    }
}

/// Gives `vm` its disks in the order of their addresses.
pub(crate) fn attach(vm: &mut Description, mut disks: Vec<(Address, Disk)>) {
    disks.sort_by_key(|(at, _)| {
        (CONTROLLERS.iter().position(|kind| *kind == at.kind), at.controller, at.unit)
    });
    vm.disks = disks.into_iter().map(|(_, disk)| disk).collect();
}

/// Returns the UUID that a guest displays for VMware's `uuid.bios`.
///
/// VMware copies the bytes into SMBIOS as they are. Windows always reads the first three fields as little-endian
/// (VMware KB 1880), and Linux does so from SMBIOS 2.6 on (KB 53609). Under QEMU, both display the UUID as it is
/// given. `smbios_2_7` is the setting `acpi.smbiosVersion2.7`.
pub(crate) fn guest_uuid(
    text: &str,
    guest: Guest,
    version: u32,
    smbios_2_7: Option<bool>,
) -> Result<u128, Refusal> {
    let mut bytes: [u8; 16] = text::identifier(text, "UUID")?;
    if guest != Guest::Other || smbios_2_7.unwrap_or(version >= SMBIOS_2_7_SINCE) {
        [0..4, 4..6, 6..8].into_iter().for_each(|field| bytes[field].reverse());
    }
    Ok(u128::from_be_bytes(bytes))
}

/// Returns what changes for a disk in a mode other than `persistent`.
pub(crate) fn change_of_mode(mode: &str) -> Option<&'static str> {
    let mode = mode.to_ascii_lowercase();
    if mode.contains("nonpersistent") {
        Some("now keeps its changes; VMware discarded them at each power-off")
    } else {
        mode.contains("independent").then_some("was independent; snapshots and backups now include it")
    }
}

/// Returns true if the sharing mode of a disk or a controller lets other VMs write.
pub(crate) fn is_sharing(mode: &str) -> bool {
    !["", "none", "nosharing", "sharingnone"].iter().any(|off| mode.eq_ignore_ascii_case(off))
}

pub(crate) fn is_true(value: &str) -> bool {
    ["true", "yes", "1"].iter().any(|on| value.eq_ignore_ascii_case(on))
}

/// Returns true for UEFI. Refuses an unknown firmware, because a wrong guess would leave a guest that does not boot.
pub(crate) fn is_uefi(firmware: Option<&str>) -> Result<bool, Refusal> {
    match &*firmware.unwrap_or("bios").to_ascii_lowercase() {
        "bios" => Ok(false),
        "efi" | "efi64" | "efidual" | "uefi" => Ok(true),
        other => Err(Refusal::new(format!("it has the firmware {other:?}"), "give it a BIOS or 64-bit UEFI")),
    }
}

/// Notes the features that are switched on and have no counterpart. `is_on` gets the keys of VMX and of OVF.
pub(crate) fn note_features(vm: &mut Description, is_on: impl Fn(&str) -> bool) {
    for (keys, what) in [
        (["vcpu.hotadd", "cpuHotAddEnabled"], "adding CPUs while it runs"),
        (["mem.hotadd", "memoryHotAddEnabled"], "adding memory while it runs"),
        (["vhv.enable", "nestedHVEnabled"], "nested virtualisation"),
        (["vvtd.enable", "flags.vvtdEnabled"], "its virtual IOMMU"),
        (["windows.vbs.enabled", "flags.vbsEnabled"], "virtualisation-based security"),
        (["tools.synctime", "tools.syncTimeWithHost"], "the time synchronisation by VMware Tools; use NTP"),
    ] {
        vm.left_out.extend(keys.into_iter().any(&is_on).then(|| what.into()));
    }
}
