//! The reasons to refuse a disk, each with a hint on what the operator can do.

use alloc::string::String;

/// A reason to refuse a file. Its text follows the file's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiskError {
    #[error("is truncated to {length} of at least {needed} bytes")]
    Truncated { length: u64, needed: u64 },
    #[error("is truncated: its {0} is missing")]
    EndMissing(&'static str),
    #[error("is truncated to {length} bytes: its last partition ends at byte {needed}")]
    PartitionCut { length: u64, needed: u64 },
    #[error("is damaged: its {0} is invalid")]
    Damaged(&'static str),
    #[error("is damaged: line {0} of its descriptor is invalid")]
    Line(usize),
    #[error("is not a VMDK")]
    NotVmdk,
    #[error("is compressed with gzip")]
    Gzip,
    #[error("is {0}, which Holdfast cannot read")]
    Unsupported(&'static str),
    #[error("is in use, or was not closed properly: its journal has changes that only ESXi can apply")]
    OpenJournal,
    #[error("is encrypted")]
    Encrypted,
    #[error("is a differencing VHD, which depends on another file")]
    Differencing,
    #[error("is a Hyper-V checkpoint or another differencing VHDX, which depends on another file")]
    Checkpoint,
    #[error("is a VHDX with an open log: it is in use, or was not closed properly")]
    OpenLog,
    #[error("is in use, or was not closed properly")]
    InUse,
    #[error("refers to {name:?} by a path, which may lead outside its folder")]
    Outside { name: String },
    #[error("depends on another file, which is missing: {name:?}")]
    Missing { name: String },
    #[error("occurs twice in its chain of snapshots")]
    Cycle,
    #[error("has changed since its snapshot {child} was taken: its CID is {found:08x}, not {expected:08x}")]
    ParentChanged { child: String, expected: u32, found: u32 },
    #[error("holds {found} bytes, but {by} expects {expected}")]
    Size { by: String, expected: u64, found: u64 },
    #[error("lacks the newer data of the VMware snapshot {snapshot}")]
    HasSnapshot { snapshot: String },
    #[error("is only a part of a VMware disk")]
    Part,
    #[error("is only a part of the VMware disk {descriptor}")]
    PartOf { descriptor: String },
    #[error("has the name of a flat VMware disk, but begins like an image of another format")]
    Ambiguous,
    #[error("has changed since it was checked")]
    Changed,
}

impl DiskError {
    /// Tells the operator what to do.
    pub fn hint(&self) -> &'static str {
        match self {
            Self::Truncated { .. } | Self::EndMissing(_) | Self::Damaged(_) | Self::Line(_) => {
                "copy, download or export the file again"
            }
            Self::PartitionCut { .. } => {
                "copy the file again; if it was shortened on purpose, extend a copy with `truncate --size`"
            }
            Self::NotVmdk => "if it is a disk of another format, convert it with `qemu-img convert -O vmdk`",
            Self::Gzip => "unpack it with `gunzip`, or state its compression in the OVF file",
            Self::Outside { .. } => {
                "import its VMX file with `holdfast vm import`, or clone the disk with `vmkfstools -i OLD NEW -d thin`"
            }
            Self::Unsupported(_) => {
                "export the VM as OVF, or clone the disk into the VM's folder with `vmkfstools -i OLD NEW -d thin`"
            }
            Self::Encrypted => "decrypt the VM in VMware first",
            Self::Differencing => "merge it with its parent first",
            Self::InUse | Self::OpenJournal => {
                "shut the VM down; after a crash, start it in VMware and shut it down again"
            }
            Self::Checkpoint => {
                "delete the VM's checkpoints in Hyper-V, or merge the file with `Merge-VHD`; then use the parent .vhdx file"
            }
            Self::OpenLog => {
                "shut the VM down in Hyper-V and copy the file again, or replay the log in a copy with `qemu-img check -r all COPY`"
            }
            Self::Missing { .. } => "put all files of the disk into one folder on the host",
            Self::Cycle | Self::ParentChanged { .. } | Self::Size { .. } => {
                "check the disk with `vmkfstools -e`, and copy all of its files again while the VM is off"
            }
            Self::HasSnapshot { .. } => {
                "use the newest snapshot's descriptor, or consolidate the disks in VMware; \
                 if the snapshot is abandoned, move its files out of the folder"
            }
            Self::Part | Self::PartOf { .. } => "name the disk's descriptor, which is the small .vmdk file",
            Self::Ambiguous => "name the disk's descriptor, or rename the file if it is not a flat disk",
            Self::Changed => "make sure that the VM is off and that nothing writes its files, and try again",
        }
    }
}
