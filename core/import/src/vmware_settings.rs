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

/// Returns true if the imported VM lacks a setting of a device. `key` is without the device's name.
pub(crate) fn is_lost(key: &str, value: &str) -> bool {
    let key = key.to_ascii_lowercase();
    let covers = |known: &str| known == key || known.ends_with('.') && key.starts_with(known);
    let is_neutral = NEUTRAL_VALUES.iter().any(|neutral| value.eq_ignore_ascii_case(neutral));
    let is_single_display = key == "numdisplays" && value == "1";
    !COVERED_KEYS.split(' ').any(covers) && !is_neutral && !is_single_display
}

/// Describes a line of a VMX file if the imported VM lacks it. `is_present` gets the name of a device, such as `scsi0:1`.
pub(crate) fn describe_lost(key: &str, value: &str, is_present: impl Fn(&str) -> bool) -> Option<String> {
    let key = key.to_ascii_lowercase();
    // The keys with `sched.` are the limits, reservations and shares of a device, or of the CPUs or the memory.
    let scheduled = key.strip_prefix("sched.");
    let (device, setting) = scheduled.unwrap_or(&key).split_once('.')?;

    let kind = device.trim_end_matches(|c: char| c.is_ascii_digit() || c == ':');
    let is_kept = (CONTROLLERS.contains(&kind) || KEPT_DEVICES.contains(&kind)) && is_present(device);
    let is_resource = scheduled.is_some() && matches!(device, "cpu" | "mem");
    if !(is_kept || is_resource) || !is_lost(setting, value) {
        return None;
    }

    // An unknown key may hold a secret, so only these values are quoted.
    Some(match setting {
        "throughputcap" => {
            format!("the limit of {value} IOPS on {device}; set it with `holdfast vm disk set`")
        }
        _ if setting.starts_with("autoconnect.") => format!("the USB device {value}"),
        _ => format!("the setting {key}"),
    })
}
