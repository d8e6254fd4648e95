//! Recognises the format of a descriptor, and applies the rules that all formats share.

use crate::{Description, Refusal, libvirt, ovf, printable, text, vmx, xml};
use alloc::{collections::BTreeMap, string::String, vec, vec::Vec};

/// A VM in a descriptor. If this VM is refused, the other VMs of a collection can still be imported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The name in the source, which may be empty.
    pub name: String,
    pub description: Result<Description, Refusal>,
}

impl Found {
    pub(crate) fn new(name: &str, description: Result<Description, Refusal>) -> Self {
        Self { name: printable(name), description: description.and_then(|vm| vm.checked(name)) }
    }
}

/// Returns the VMs of a descriptor: at least one. `folder` is the real path of its folder, or empty.
pub fn parse(bytes: &[u8], folder: &str) -> Result<Vec<Found>, Refusal> {
    let text = text::decode(bytes)?;
    // An exporter that writes an OVA as a stream pads the descriptor.
    let text = text.trim_end_matches('\0');
    let mut found = if text.trim_start().starts_with('<') {
        let document = xml::parse(text.trim_start())?;
        let root = document.root_element();
        match root.tag_name().name() {
            "Envelope" => ovf::read(root)?,
            "domain" => vec![libvirt::read(root)],
            _ => return Err(Refusal::no_descriptor("the file is neither OVF nor a libvirt domain")),
        }
    } else {
        vec![vmx::read(text, text::declared_encoding(bytes)?, folder)?]
    };
    refuse_shared_files(&mut found);
    Ok(found)
}

/// Refuses each VM with a file that is attached twice, because the copies would diverge.
fn refuse_shared_files(found: &mut [Found]) {
    let mut uses = BTreeMap::<String, usize>::new();
    let disks = found.iter().flat_map(|vm| &vm.description).flat_map(|vm| &vm.disks);
    disks.filter_map(|disk| disk.source.file()).for_each(|file| *uses.entry(file.into()).or_default() += 1);
    for vm in found {
        let mut disks = vm.description.iter().flat_map(|vm| &vm.disks);
        if let Some(disk) = disks.find(|disk| disk.source.file().is_some_and(|file| uses[file] > 1)) {
            vm.description = Err(Refusal::shared(&disk.label));
        }
    }
}
