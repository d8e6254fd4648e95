//! The default hardware of each guest system, and the checks that new and changed settings share.

use super::Refusal;
use holdfast_cluster::{ClusterMap, DiskBus, InterfaceModel, NewDisk, Template, VmSettings, VmSettingsPatch};
use holdfast_types::DiskRole;

/// The least memory with which the UEFI firmware boots a guest.
pub const UEFI_MEMORY_MIB: u64 = 256;

/// The hardware of a new VM, as far as its request states none.
#[derive(Default)]
pub struct NewHardware {
    pub settings: VmSettings,
    pub bus: DiskBus,
    pub model: InterfaceModel,
}

impl NewHardware {
    /// Gives Windows what the installer of Windows 11 demands, and devices for which it has drivers.
    pub fn of_guest(windows: bool) -> Self {
        if !windows {
            return Self::default();
        }
        let settings = VmSettings {
            windows,
            cpus: 2,
            memory: 4 << 30,
            uefi: true,
            secure_boot: true,
            tpm: true,
            ..VmSettings::default()
        };
        Self { settings, bus: DiskBus::Sata, model: InterfaceModel::E1000e }
    }
}

fn defaults_for(given: &VmSettingsPatch) -> NewHardware {
    let mut hardware = NewHardware::of_guest(given.windows == Some(true));
    hardware.settings.uefi |= given.secure_boot == Some(true) || given.tpm == Some(true);
    hardware
}

/// Returns true if the settings state or imply UEFI. Only then does a plan need to know whether the firmware is installed.
pub fn asks_for_uefi(given: &VmSettingsPatch) -> bool {
    given.uefi.unwrap_or_else(|| defaults_for(given).settings.uefi)
}

/// Returns the hardware of a new VM. `has_system` is true if one of its disks may hold an installed system.
pub(super) fn complete(given: &VmSettingsPatch, has_system: bool) -> Result<NewHardware, Refusal> {
    let hardware = defaults_for(given);
    if has_system && hardware.settings.uefi && given.uefi.is_none() {
        return Err(Refusal::FirmwareUnstated);
    }

    check_firmware(&hardware.settings, given)?;
    Ok(NewHardware { settings: hardware.settings.patched(given), ..hardware })
}

/// Returns the hardware of a new VM from a template. Further devices resemble its first ones.
pub(super) fn of_template(template: &Template, given: &VmSettingsPatch) -> Result<NewHardware, Refusal> {
    check_firmware(&template.settings, given)?;
    Ok(NewHardware {
        settings: template.settings.patched(given),
        bus: template.parts.first().map(|part| part.bus).unwrap_or_default(),
        model: template.interfaces.first().map(|interface| interface.model).unwrap_or_default(),
    })
}

/// Refuses a change that asks for a feature of UEFI, but leaves the VM with BIOS, or UEFI with too little memory.
pub(super) fn check_firmware(now: &VmSettings, given: &VmSettingsPatch) -> Result<(), Refusal> {
    let next = now.patched(given);
    let mib = next.memory >> 20;
    let states_uefi_or_memory = given.uefi.is_some() || given.memory.is_some();
    match next.uefi {
        true if states_uefi_or_memory && mib < UEFI_MEMORY_MIB => {
            Err(Refusal::TooLittleMemoryForUefi { mib })
        }
        false if given.secure_boot == Some(true) => Err(Refusal::SecureBootNeedsUefi),
        false if given.tpm == Some(true) => Err(Refusal::TpmNeedsUefi),
        _ => Ok(()),
    }
}

/// Refuses a change to BIOS that would turn a feature of UEFI off unasked. A return to UEFI would leave it off.
pub(super) fn check_nothing_is_dropped(now: &VmSettings, given: &VmSettingsPatch) -> Result<(), Refusal> {
    let secure_boot = given.secure_boot.unwrap_or(now.secure_boot);
    let tpm = given.tpm.unwrap_or(now.tpm);
    match given.uefi {
        Some(false) if secure_boot || tpm => Err(Refusal::BiosWouldDrop { secure_boot, tpm }),
        _ => Ok(()),
    }
}

/// Refuses a CPU model with which no host could start the VM.
pub(super) fn check_cpu(map: &ClusterMap, given: &VmSettingsPatch) -> Result<(), Refusal> {
    match &given.cpu {
        Some(model) if !map.all_capabilities().any(|(_, host)| host.cpu.offers(model)) => {
            Err(Refusal::UnknownCpu { model: model.clone() })
        }
        _ => Ok(()),
    }
}

/// Turns `template` into the volume for a VM's UEFI variables.
pub(super) fn uefi_variables(template: NewDisk, bytes: Option<u64>) -> Result<NewDisk, Refusal> {
    Ok(NewDisk { size: bytes.ok_or(Refusal::NoUefiFirmware)?, role: DiskRole::Uefi, ..template })
}
