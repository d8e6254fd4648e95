//! Reports the settings of VMware's devices that the imported VM lacks.
//!
//! A setting is reported unless it is known to be covered, or is switched off. VMware publishes no list of these keys.

use crate::vmware::CONTROLLERS;
use alloc::{format, string::String};

/// The kinds of devices that the imported VM has too. Any other device is reported as a whole.
const KEPT_DEVICES: [&str; 7] = ["ethernet", "usb", "usb_xhci", "ehci", "svga", "vtpm", "vmci"];

/// The keys that are imported, or that only concern VMware. A key with a final dot stands for all that begin with it.
const COVERED_KEYS: &str = "\
    present pcislotnumber virtualdev filename devicetype mode redo sharing sharedbus saswwid ctkenabled writethrough \
    startconnected clientdevice autodetect exclusive allowguestconnectioncontrol units \
    networkname addresstype address generatedaddress generatedaddressoffset connectiontype vnet dvs. opaquenetwork. \
    externalid uptcompatibility wakeonpcktrcv checkmacaddress linkstatepropagation. displayname bsdname features \
    port parent speed vbluetooth. vramsize guestbackedprimaryaware graphicsmemorykb maxwidth maxheight id csr crt ekcsr ekcrt \
    slotinfo. connectable. backing.writethrough backing.exclusive backing.diskmode backing.sharing backing.uuid \
    wakeonlanenabled uptcompatibilityenabled ehcienabled autoconnectdevices useautodetect videoramsizeinkb \
    graphicsmemorysizeinkb use3drenderer";

/// The values with which a setting has no effect.
const NEUTRAL_VALUES: [&str; 8] = ["", "false", "off", "0", "-1", "normal", "all", "unlimited"];

/// The keys that forbid what a port of Holdfast forbids by default.
const PROHIBITIONS: [&str; 3] = ["nopromisc", "noforgedsrcaddr", "downwhenaddrmismatch"];

/// The beginnings of the keys that change what the guest sees, and belong to no device that can be present.
const MACHINE_KEYS: &str = "\
    mks.enable3d disk.enableuuid serialnumber board-id hw.model smbios. cpuid. numa.nodeaffinity sev sgx vpmc.enable \
    rtc.difffromutc guestinfo.userdata guestinfo.metadata remotedisplay.vnc.enabled";

/// Returns true if the imported VM lacks a setting of a device. `key` is without the device's name.
pub(crate) fn is_lost(key: &str, value: &str) -> bool {
    let key = key.to_ascii_lowercase();
    let covers = |known: &str| known == key || known.ends_with('.') && key.starts_with(known);
    let is_neutral = match PROHIBITIONS.contains(&key.as_str()) {
        true => value.eq_ignore_ascii_case("true"),
        false => NEUTRAL_VALUES.iter().any(|neutral| value.eq_ignore_ascii_case(neutral)),
    };
    let is_single_display = key == "numdisplays" && value == "1";
    !COVERED_KEYS.split(' ').any(covers) && !is_neutral && !is_single_display
}

/// Describes a line of a VMX file if the imported VM lacks it. `is_present` gets the name of a device, such as `scsi0:1`.
pub(crate) fn describe_lost(key: &str, value: &str, is_present: impl Fn(&str) -> bool) -> Option<String> {
    let key = key.to_ascii_lowercase();
    if MACHINE_KEYS.split(' ').any(|start| key.starts_with(start)) && !key.starts_with("cpuid.corespersocket")
    {
        return is_lost(&key, value).then(|| format!("the setting {key}"));
    }

    // The keys with `sched.` are the limits, reservations and shares of a device, or of the CPUs or the memory.
    let scheduled = key.strip_prefix("sched.");
    let (device, setting) = scheduled.unwrap_or(&key).split_once('.')?;

    let kind = device.trim_end_matches(|c: char| c.is_ascii_digit() || c == ':');
    // The USB devices of all controllers have their keys under `usb`. Every VM has a display.
    let is_present = device == "svga"
        || is_present(device)
        || device == "usb" && ["usb_xhci", "ehci"].into_iter().any(&is_present);
    let is_kept = (CONTROLLERS.contains(&kind) || KEPT_DEVICES.contains(&kind)) && is_present;
    let is_resource = scheduled.is_some() && matches!(device, "cpu" | "mem");
    if !(is_kept || is_resource) || !is_lost(setting, value) {
        return None;
    }

    // An unknown key may hold a secret, so only these values are quoted.
    Some(match setting {
        "throughputcap" => {
            let unit = if value.ends_with(|c: char| c.is_ascii_digit()) { " IOPS" } else { "" };
            format!("the limit of {value}{unit} on {device}; set it with `holdfast vm disk set`")
        }
        _ if setting.starts_with("autoconnect.") => format!("the USB device {value}"),
        _ => format!("the setting {key}"),
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_line_is_reported_if_it_has_an_effect_that_the_vm_loses() {
        for (key, value, expected) in [
            ("usb.autoConnect.device0", "vid:0529", Some("the USB device vid:0529")),
            ("ethernet0.noPromisc", "FALSE", Some("the setting ethernet0.nopromisc")),
            ("ethernet0.noPromisc", "TRUE", None),
            ("disk.EnableUUID", "TRUE", Some("the setting disk.enableuuid")),
            ("mks.enable3d", "FALSE", None),
            ("cpuid.1.ecx", "0000", Some("the setting cpuid.1.ecx")),
            ("cpuid.coresPerSocket", "2", None),
            (
                "sched.scsi0:0.throughputCap",
                "500IOPS",
                Some("the limit of 500IOPS on scsi0:0; set it with `holdfast vm disk set`"),
            ),
        ] {
            assert_eq!(
                super::describe_lost(key, value, |device| device != "usb").as_deref(),
                expected,
                "{key}"
            );
        }
    }
}
