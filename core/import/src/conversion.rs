//! Describes a VM to `virt-v2v-in-place`, and judges what that tool reports (docs/design/vms.md#guest-preparation).
//!
//! Version 2.2 names the prepared hardware only in its messages. A guest can influence them, and then harms only itself.

use crate::{Refusal, printable};
use alloc::{format, string::String, vec::Vec};
use holdfast_settings::{DiskBus, InterfaceModel};

pub const TOOL: &str = "virt-v2v-in-place";
/// The change that the report of an import lists for a preparation.
pub const CHANGE: &str = "After a snapshot, virt-v2v-in-place adds virtio drivers to the guest and removes VMware Tools. The disks and interfaces then move to virtio.";
const MAX_WARNINGS: usize = 8;
const MAX_MESSAGE_CHARS: usize = 200;

/// A line of the tool's machine-readable output.
pub struct Message {
    /// The type: `message`, `info`, `warning` or `error`.
    pub kind: String,
    pub text: String,
}

/// The result for a guest that now boots from virtio.
#[derive(Debug, PartialEq, Eq)]
pub struct Converted {
    pub model: InterfaceModel,
    pub warnings: Vec<String>,
}

/// Returns the definition of a VM whose disks are on the NBD sockets `/disks/0`, `/disks/1`, and so on.
pub fn domain_xml(buses: &[DiskBus]) -> String {
    // The stated format keeps QEMU from probing the guest's data. The bus tells the old names in the guest's fstab.
    let disks = buses.iter().enumerate().map(|(number, bus)| {
        let bus = if *bus == DiskBus::Virtio { "virtio" } else { "scsi" };
        format!(
            "<disk type='file' device='disk'><driver type='nbd'/><source file='nbd:unix:/disks/{number}'/><target bus='{bus}'/></disk>"
        )
    });
    format!("<domain type='kvm'><name>guest</name><devices>{}</devices></domain>", String::from_iter(disks))
}

/// Judges a run of the tool. `failure` is its last line of plain text, unless it has exited with success.
pub fn judge(messages: &[Message], failure: Option<&str>) -> Result<Converted, Refusal> {
    let of_kind = |kind| messages.iter().filter(move |it| it.kind == kind).map(|it| &*it.text);
    if let Some(cause) = of_kind("error").next().or(failure) {
        return Err(Refusal::new(
            format!("{TOOL} has failed: {}", shortened(cause)),
            "remove the cause and repeat the import, or start the guest unprepared",
        ));
    }

    // Without drivers, the tool prepares for IDE, which Holdfast lacks. It still removes VMware's drivers.
    if !of_kind("info").any(|text| text == "This guest has virtio drivers installed.") {
        return Err(Refusal::new(
            format!("{TOOL} has found no virtio drivers for this guest"),
            "for Windows, put its drivers into /usr/share/virtio-win and repeat the import; or start the guest unprepared",
        ));
    }

    // The tool's own substitute is RTL8139, for which recent versions of Windows have no driver.
    let lacks_network = of_kind("warning").any(|text| text.starts_with("there is no virtio network driver"));
    Ok(Converted {
        model: if lacks_network { InterfaceModel::E1000e } else { InterfaceModel::Virtio },
        warnings: of_kind("warning").take(MAX_WARNINGS).map(shortened).collect(),
    })
}

fn shortened(message: &str) -> String {
    let first_line = message.lines().next().unwrap_or_default().trim_end_matches('.');
    printable(first_line).chars().take(MAX_MESSAGE_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Choices, parse, plan};

    const HAS_DRIVERS: (&str, &str) = ("info", "This guest has virtio drivers installed.");

    fn verdict(lines: &[(&str, &str)], failure: Option<&str>) -> Result<InterfaceModel, String> {
        let message = |(kind, text): &(&str, &str)| Message { kind: (*kind).into(), text: (*text).into() };
        let judged = judge(&Vec::from_iter(lines.iter().map(message)), failure);
        judged.map(|converted| converted.model).map_err(|refusal| refusal.what)
    }

    #[test]
    fn only_a_finished_guest_with_drivers_moves_to_virtio() {
        let no_network = ("warning", "there is no virtio network driver for this version of Windows (6.1)");
        assert_eq!(verdict(&[HAS_DRIVERS], None), Ok(InterfaceModel::Virtio));
        assert_eq!(verdict(&[no_network, HAS_DRIVERS], None), Ok(InterfaceModel::E1000e));

        for (lines, failure, end) in [
            (&[("info", "This guest does not have virtio drivers installed.")][..], None, "for this guest"),
            (&[("message", HAS_DRIVERS.1)], None, "for this guest"),
            (&[HAS_DRIVERS], Some("Killed"), "failed: Killed"),
            (&[HAS_DRIVERS, ("error", "no\x1b root.\n\nMore.")], Some("usage"), "failed: no  root"),
        ] {
            let refusal = verdict(lines, failure).unwrap_err();
            assert!(refusal.ends_with(end), "{refusal}");
        }
    }

    #[test]
    fn the_report_of_a_prepared_guest_names_none_of_its_interim_hardware() {
        let vm = parse(include_bytes!("../testdata/esxi.vmx"), "/vmfs/volumes/ds1/dc").unwrap().remove(0);
        let vm = vm.description.unwrap();
        let networks_in_order = alloc::vec![String::new(); vm.interfaces.len()];
        let found = plan(&vm, &Choices { networks_in_order, ..Choices::default() }, &[]).differences;

        let all = found.changed.into_iter().chain(found.preparations);
        let (gone, kept): (Vec<_>, Vec<_>) = all.partition(|it| found.about_models.contains(it));
        assert!(gone.concat().contains("sata") && kept.concat().contains("BitLocker"));
        assert!(!["sata", "vmxnet3"].iter().any(|word| kept.concat().contains(word)), "{kept:#?}");
    }
}
