//! Reads the VMs of other hypervisors, and decides what they become in Holdfast.
//!
//! [`parse`] turns OVF, VMX or libvirt's XML into one [`Description`] for each VM. [`plan`] turns a description and
//! the operator's [`Choices`] into the new VM and its [`Differences`].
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

mod description;
mod descriptor;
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
mod vmx;
mod xml;

pub use description::{Description, Disk, DiskSource, Format, Interface, PackagedFile};
pub use descriptor::{Found, parse};
pub use file_name::FileName;
pub use manifest::{Algorithm, Checksum, Manifest};
pub use plan::{
    Choices, Differences, MAX_NAME_CHARS, MAX_NOTE_BYTES, Network, Plan, PlannedDisk, PlannedInterface, plan,
    proposed_name,
};
pub use reference::{DATASTORES, Places, Reference, Scope};
pub use refusal::{Choice, Refusal};
pub use text::{MAX_DESCRIPTOR_BYTES, printable};

#[cfg(test)]
mod tests;
