//! The disks and interfaces of a source by their names, and the operator's choice to leave some out.
//!
//! A name never applies to more than one VM, because `scsi0:1` of another VM may hold data (docs/design/vms.md#sources).

use crate::{Choice, Description, DiskSource, Refusal, printable};
use alloc::{format, string::String, vec, vec::Vec};
use holdfast_settings::mac_text;

/// Maximum length of the text that helps to recognise a device.
const MAX_DETAIL_CHARS: usize = 80;

/// A disk or an interface that can be left out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Device {
    /// The name, which is unique in its VM.
    pub label: String,
    /// The file of a disk, or the network of an interface.
    pub detail: String,
    pub mac: Option<[u8; 6]>,
}

/// A VM of a source, as far as the choice of devices concerns it.
#[derive(Clone, Debug)]
pub struct DeviceOwner<'a> {
    /// The names by which the operator may call the VM.
    pub names: Vec<&'a str>,
    pub is_selected: bool,
    /// The devices, or `None` if the description is refused.
    pub devices: Option<&'a [Device]>,
}

impl Device {
    fn is_named(&self, name: &str) -> bool {
        self.label.eq_ignore_ascii_case(name)
            || self.mac.is_some_and(|it| mac_text(it).eq_ignore_ascii_case(name))
    }
}

impl Description {
    /// Returns the disks, the interfaces, and then the devices that cannot move.
    pub fn devices(&self) -> Vec<Device> {
        let device = |label: &String, detail: &str, mac| {
            let detail = printable(&String::from_iter(detail.chars().take(MAX_DETAIL_CHARS)));
            Device { label: label.clone(), detail, mac }
        };
        let disks = self.disks.iter().map(|it| device(&it.label, it.source.detail(), None));
        let interfaces = self.interfaces.iter().map(|it| device(&it.label, &it.network, it.mac));
        let immovable = self.immovable.iter().map(|it| device(&it.label, "cannot move", None));
        disks.chain(interfaces).chain(immovable).collect()
    }

    /// Removes the devices with these labels, and notes them for the report.
    pub fn leave_out(&mut self, labels: &[String]) {
        let boot_disk = self.boot_disk().map(|disk| disk.label.clone());
        let chosen = self.devices().into_iter().filter(|device| labels.contains(&device.label));
        let notes = chosen.map(|Device { label, detail, .. }| format!("{label} ({detail}), as requested"));
        self.left_out.splice(..0, notes);

        self.disks.retain(|disk| !labels.contains(&disk.label));
        self.interfaces.retain(|interface| !labels.contains(&interface.label));
        self.immovable.retain(|device| !labels.contains(&device.label));

        if let Some(old) = boot_disk.filter(|label| labels.contains(label))
            && let Some(new) = self.boot_disk()
        {
            let note = format!("It boots from {}, because its boot disk {old} is left out.", new.label);
            self.changed.push(note);
        }
    }
}

impl DiskSource {
    fn detail(&self) -> &str {
        self.file().unwrap_or("empty")
    }
}

/// Returns the labels of the devices to leave out, for each of `vms`.
///
/// Each of `entries` is `VM/DEVICE`, or `DEVICE` if one VM is selected. An entry may name a VM that is not selected, so
/// that one list serves several waves. Any other entry that matches nothing is refused.
pub fn devices_to_leave_out(
    entries: &[String],
    vms: &[DeviceOwner<'_>],
) -> Result<Vec<Vec<String>>, Refusal> {
    let refusal = |what: String, hint: &str| Refusal::new(what, hint).needing(Choice::Without);
    let mut labels = vec![Vec::new(); vms.len()];
    for entry in entries {
        let (owner, name) = entry.rsplit_once('/').map_or((None, &**entry), |(vm, name)| (Some(vm), name));
        let is_meant = |vm: &DeviceOwner<'_>| owner.is_none_or(|it| !it.is_empty() && vm.names.contains(&it));
        let selected =
            Vec::from_iter((0..vms.len()).filter(|at| vms[*at].is_selected && is_meant(&vms[*at])));

        let at = match selected[..] {
            [only] => only,
            [] if vms.iter().any(is_meant) => continue,
            [] => {
                let what = format!("the source has no virtual machine {:?}", owner.unwrap_or_default());
                return Err(refusal(what, "write VM/DEVICE, with a name or a path that a dry run shows"));
            }
            _ => {
                let what = format!("{entry:?} could mean a device of {} virtual machines", selected.len());
                let hint = format!("write VM/{name}, with the new name or the path of one of them");
                return Err(refusal(what, &hint));
            }
        };

        let Some(devices) = vms[at].devices else { continue };
        let named = Vec::from_iter(devices.iter().filter(|device| device.is_named(name)));
        let [device] = named[..] else {
            let count = if named.is_empty() { "no" } else { "more than one" };
            let all = Vec::from_iter(devices.iter().map(|device| &*device.label)).join(", ");
            let hint = format!("other devices are always left out; its disks and interfaces are: {all}");
            return Err(refusal(format!("{entry:?} names {count} disk or interface"), &hint));
        };
        labels[at].push(device.label.clone());
    }
    Ok(labels)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_applies_to_one_device_of_one_vm_or_is_refused() {
        let device = |label: &str, mac| Device { label: label.into(), detail: String::new(), mac };
        let devices = [device("scsi0:1", None), device("ethernet0", Some([0, 0x50, 0x56, 0, 0, 0xab]))];
        let vm = |names: [&'static str; 2], is_selected, is_readable: bool| DeviceOwner {
            names: names.into(),
            is_selected,
            devices: is_readable.then_some(&devices[..]),
        };
        let one = [vm(["a/a.vmx", "erp"], true, true), vm(["b/b.vmx", "web"], false, true)];
        let many = [one[0].clone(), vm(["b/b.vmx", "erp"], true, true), vm(["c.ova", ""], true, false)];

        // The result has the labels of each VM between bars, or words of the refusal.
        for (vms, entries, expected) in [
            (&one[..], "SCSI0:1,00:50:56:00:00:AB", Ok("scsi0:1,ethernet0|")),
            (&one, "erp/scsi0:1,web/ethernet0", Ok("scsi0:1|")),
            (&one, "scsi0:2", Err("are: scsi0:1, ethernet0")),
            (&one, "", Err("names no disk")),
            (&one, "typo/scsi0:1", Err("no virtual machine \"typo\"")),
            (&many, "b/b.vmx/scsi0:1,c.ova/any", Ok("|scsi0:1|")),
            (&many, "scsi0:1", Err("3 virtual machines; write VM/scsi0:1")),
            (&many, "erp/scsi0:1", Err("2 virtual machines")),
            (&many, "/scsi0:1", Err("no virtual machine")),
        ] {
            let list = Vec::from_iter(entries.split(',').map(String::from));
            match (devices_to_leave_out(&list, vms), expected) {
                (Ok(labels), Ok(text)) => {
                    assert_eq!(Vec::from_iter(labels.iter().map(|it| it.join(","))).join("|"), text)
                }
                (Err(Refusal { what, hint, .. }), Err(words))
                    if format!("{what}; {hint}").contains(words) => {}
                (other, _) => panic!("{entries}: {other:?}"),
            }
        }
    }
}
