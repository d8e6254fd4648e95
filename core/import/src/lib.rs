//! Reads the VMs of other hypervisors, and decides what they become in Holdfast.
//!
//! [`parse`] turns OVF, VMX or libvirt's XML into one [`Description`] for each VM. [`plan`] turns a description and
//! the operator's [`Choices`] into the new VM and its [`Differences`]. A device that cannot move does not refuse
//! the description. It is an obstacle in the plan, until [`Description::leave_out`] removes it.
//!
//! Guarantees:
//! - No input causes a panic or unbounded memory use.
//! - Each disk of a descriptor is imported, or the operator is told.
//! - OVF names files only by [`FileName`], which cannot leave its folder. A [`Scope`] confines the paths in VMX and VMDK.
//! - No text in a result has control characters.
//!
//! This crate opens no file, and knows nothing of the cluster's capacity.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod chunks;
pub mod conversion;
mod description;
mod descriptor;
mod devices;
pub mod disk;
mod file_name;
mod libvirt;
mod manifest;
mod ovf;
mod plan;
mod reference;
mod refusal;
mod text;
mod vmware;
mod vmware_settings;
mod vmx;
mod xml;

pub use chunks::Chunks;
pub use description::{Description, Disk, DiskSource, Format, Interface, PackagedFile};
pub use descriptor::{Found, parse};
pub use devices::{Device, DeviceOwner, devices_to_leave_out};
pub use file_name::FileName;
pub use manifest::{Algorithm, Checksum, Manifest};
pub use plan::{
    Choices, Differences, MAX_DISKS, MAX_INTERFACES, MAX_NAME_CHARS, MAX_NOTE_BYTES, Network, Plan,
    PlannedDisk, PlannedInterface, grown_disk, plan, proposed_name,
};
pub use reference::{DATASTORES, Places, Reference, Scope};
pub use refusal::{Choice, Refusal};
pub use text::{MAX_DESCRIPTOR_BYTES, printable};

#[cfg(test)]
mod tests;
