//! Recognises the format of a descriptor, and applies the rules that all formats share.

use crate::{Description, Refusal, libvirt, ovf, printable, text, vmx, xml};
use alloc::{string::String, vec, vec::Vec};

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
    Ok(if text.trim_start().starts_with('<') {
        let document = xml::parse(text.trim_start())?;
        let root = document.root_element();
        match root.tag_name().name() {
            "Envelope" => ovf::read(root)?,
            "domain" => vec![libvirt::read(root)],
            _ => return Err(Refusal::no_descriptor("the file is neither OVF nor a libvirt domain")),
        }
    } else {
        vec![vmx::read(text, text::declared_encoding(bytes)?, folder)?]
    })
}
