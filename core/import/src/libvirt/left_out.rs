//! Lists what a libvirt definition states and the imported VM lacks.
//!
//! An element is reported unless it is known to be covered, so that nothing unknown is dropped silently.

use crate::xml::{Node, attribute, child};
use alloc::{format, string::String, vec::Vec};

/// Returns the children of an element that are imported, that every VM has, or that only concern libvirt. Returns
/// `None` for an element that is covered as a whole.
fn covered_children(element: &str) -> Option<&'static str> {
    Some(match element {
        "domain" => {
            "name description uuid genid metadata memory currentMemory vcpu resource os features cpu clock devices \
             on_poweroff on_reboot on_crash pm seclabel iothreads"
        }
        "os" => "type boot loader nvram firmware",
        "features" => "acpi apic pae hyperv vmport smm",
        "cpu" => "topology",
        "devices" => {
            "emulator disk interface controller serial console channel input graphics video audio \
             memballoon rng watchdog panic tpm"
        }
        "disk" => "driver source target backingStore boot readonly alias address",
        "interface" => "mac source model link vlan virtualport boot target driver alias address",
        _ => return None,
    })
}

/// Returns the attributes of an element that are imported, or that only concern libvirt and the old host. Returns `None`
/// for an element whose attributes are all covered.
fn covered_attributes(element: &str) -> Option<&'static str> {
    Some(match element {
        "vcpu" => "placement current",
        "disk" => "type device snapshot model",
        "interface" => "type managed",
        "driver" => "name type cache io discard detect_zeroes queues iothread",
        "target" => "dev bus tray managed",
        _ => return None,
    })
}

fn lost_attributes(parent: Node<'_>, node: Node<'_>) -> Vec<String> {
    let element = node.tag_name().name();
    let is_lost = move |name: &&str| {
        covered_attributes(element).is_some_and(|all| all.split(' ').all(|known| known != *name))
    };
    let owner = if matches!(element, "driver" | "target") { parent } else { node };
    node.attributes()
        .map(|it| it.name())
        .filter(is_lost)
        .map(move |name| format!("the attribute {name} of {}", label(owner)))
        .collect()
}

/// Describes everything in a domain that is not imported, except for removable media, the clock and UEFI variables.
pub(super) fn list(domain: Node<'_>) -> Vec<String> {
    let mut found = Vec::new();
    visit(domain, &mut found);
    found.dedup();
    found
}

fn visit(parent: Node<'_>, found: &mut Vec<String>) {
    let Some(covered) = covered_children(parent.tag_name().name()) else { return };
    for node in parent.children().filter(Node::is_element) {
        match node.tag_name().name() {
            name if covered.split(' ').any(|known| known == name) => {
                found.extend(lost_detail(parent, node));
                found.extend(lost_attributes(parent, node));
                visit(node, found);
            }
            "hostdev" => found.push("a host device".into()),
            "filesystem" => found.push("a shared directory".into()),
            name => found.push(format!("<{name}> of {}", label(parent))),
        }
    }
}

/// Returns true if a `<loader>` names a build of the UEFI firmware.
pub(super) fn is_ovmf(loader: Node<'_>) -> bool {
    let path = loader.text().unwrap_or_default().to_ascii_lowercase();
    path.contains("ovmf") || path.contains("edk2")
}

/// Returns true if the boot order has a device of another type between this disk and an earlier one.
fn boots_apart(devices: Node<'_>, disk: Node<'_>) -> bool {
    let order = |node: Node<'_>| attribute(node, "boot", "order")?.parse::<u32>().ok();
    let is_alike =
        |node: Node<'_>| node.has_tag_name("disk") && node.attribute("device") == disk.attribute("device");
    let first = devices.children().filter(|node| is_alike(*node)).filter_map(order).min();
    devices.children().any(|node| !is_alike(node) && first < order(node) && order(node) < order(disk))
}

/// Names an element as the operator finds it in the file.
fn label(node: Node<'_>) -> String {
    let device = attribute(node, "mac", "address").or(attribute(node, "target", "dev"));
    device.map_or_else(|| format!("<{}>", node.tag_name().name()), crate::printable)
}

/// Describes what is lost of an element that is otherwise covered.
fn lost_detail(parent: Node<'_>, node: Node<'_>) -> Option<String> {
    match node.tag_name().name() {
        "loader" if node.attribute("secure") == Some("yes") && super::secure_boot(parent).is_none() => {
            Some("Secure Boot, because the XML does not show whether it was enforced".into())
        }
        "loader" if node.attribute("type") != Some("pflash") && !is_ovmf(node) => {
            node.text().map(|path| format!("the firmware {path}"))
        }
        name @ ("on_poweroff" | "on_reboot" | "on_crash") => {
            let action = node.text()?.trim();
            let is_usual = matches!(
                (name, action),
                ("on_poweroff" | "on_crash", "destroy") | ("on_reboot" | "on_crash", "restart")
            );
            (!is_usual).then(|| format!("the action {action} of <{name}>"))
        }
        "watchdog" => node
            .attribute("action")
            .filter(|action| *action != "reset")
            .map(|action| format!("the watchdog's action {action}")),
        name @ ("serial" | "video") if child(parent, name) != Some(node) => {
            Some(format!("every <{name}> but the first"))
        }
        "console" => attribute(node, "target", "type")
            .filter(|kind| *kind != "serial")
            .map(|kind| format!("the console of type {kind}")),
        "input" => node
            .attribute("type")
            .filter(|kind| !matches!(*kind, "tablet" | "mouse" | "keyboard"))
            .map(|kind| format!("the input device of type {kind}")),
        "graphics" if node.has_attribute("passwd") => Some("the display's password".into()),
        "graphics" => node
            .attribute("type")
            .filter(|kind| *kind != "vnc")
            .map(|kind| format!("the display of type {kind}; it becomes VNC")),
        "video"
            if child(node, "model").and_then(|it| attribute(it, "acceleration", "accel3d"))
                == Some("yes") =>
        {
            Some("3D acceleration".into())
        }
        "video" => attribute(node, "model", "heads")
            .filter(|heads| *heads != "1")
            .map(|heads| format!("{heads} screens; it gets one")),
        "vlan" if parent.attribute("type") != Some("bridge") => {
            Some(format!("<vlan> of {}; its network decides", label(parent)))
        }
        "boot" if parent.has_tag_name("disk") && boots_apart(parent.parent()?, parent) => {
            Some(format!("the boot order of {}; devices of one type are tried in turn", label(parent)))
        }
        "genid" => Some("its generation ID; it gets a new one, as after a restore".into()),
        "type" => node
            .attribute("machine")
            .filter(|name| !name.contains("q35"))
            .map(|name| format!("the machine type {name}; it becomes q35")),
        "currentMemory" if node.text() != child(parent, "memory")?.text() => {
            Some("<currentMemory>; the guest gets all of <memory>".into())
        }
        "disk" if node.attribute("device") == Some("lun") => {
            Some(format!("SCSI passthrough for {}; its data is copied", label(node)))
        }
        "interface" if child(node, "boot").is_some() && child(parent, "interface") != Some(node) => {
            Some(format!("the boot order of {}; all interfaces are tried in turn", label(node)))
        }
        "serial" => node
            .attribute("type")
            .filter(|kind| *kind != "pty")
            .map(|kind| format!("the serial port of type {kind}")),
        "channel" => attribute(node, "target", "name")
            .filter(|name| *name != "org.qemu.guest_agent.0")
            .map(|name| format!("the channel {name}")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_known_element_is_listed_if_its_value_is_lost() {
        for (devices, lost) in [
            ("<watchdog action='reset'/><serial/><input type='tablet'/><graphics type='vnc'/>", 0),
            ("<watchdog action='none'/><serial/><serial/><input type='evdev'/><graphics type='spice'/>", 4),
            ("<disk><driver cache='none' error_policy='stop'/><target rotation_rate='1'/></disk>", 2),
            (
                "<interface trustGuestRxFilters='yes'/><video><model><acceleration accel3d='yes'/></model></video>",
                2,
            ),
            (
                "<disk><boot order='1'/></disk><disk><boot order='3'/></disk><interface><boot order='2'/></interface>",
                1,
            ),
        ] {
            let text = alloc::format!("<domain><devices>{devices}</devices></domain>");
            let document = roxmltree::Document::parse(&text).unwrap();
            assert_eq!(super::list(document.root_element()).len(), lost, "{devices}");
        }
    }
}
