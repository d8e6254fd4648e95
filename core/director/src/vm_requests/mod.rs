//! Turns the requests that create, change, start or stop VMs into commands (docs/design/vms.md#requests).
//!
//! Each function takes the map and a request, and returns commands or a [`Refusal`]. The caller parses text, checks the
//! user's rights, and supplies everything that is random or comes from a file. The map can still refuse a command.

mod change;
mod create;
mod hardware;
mod power;
mod seed;
mod template;

pub use change::{
    Change, Copies, DiskAddition, add_disk, change, disk_to_keep, interface_to_keep, map_after,
};
pub use create::{Creation, ExtraDisk, ImageDisk, SourceFile, create, size_by_image, volumes_to_clone};
pub use hardware::{NewHardware, UEFI_MEMORY_MIB, asks_for_uefi};
pub use power::{Power, power};
pub use seed::{SeedChange, SeedRenewal, change_seed};
pub use template::{TemplateRequest, extra_slots, make_template, template_named};

use crate::fit::NoRoom;
use alloc::string::String;
use holdfast_cluster::CommandError;
use holdfast_vm::SeedError;

/// The reason why a request yields no command. Sizes are in bytes.
#[derive(Debug)]
pub enum Refusal {
    NoRoom(NoRoom),
    /// The request breaks a rule of the map.
    Command(CommandError),
    Seed(SeedError),
    /// The settings imply UEFI, but the request does not say how the system on its disks was installed.
    FirmwareUnstated,
    TooLittleMemoryForUefi {
        mib: u64,
    },
    SecureBootNeedsUefi,
    TpmNeedsUefi,
    /// A change to BIOS would turn these features off unasked.
    BiosWouldDrop {
        secure_boot: bool,
        tpm: bool,
    },
    NoUefiFirmware,
    UnknownCpu {
        model: String,
    },
    UuidTaken {
        by: String,
    },
    NoSuchImage {
        name: String,
    },
    ImageWithLostBlocks {
        name: String,
    },
    /// The image cannot serve as a hard disk.
    WrongImage(CommandError),
    SmallerThanImage {
        image: String,
        size: u64,
        needs: u64,
    },
    SmallerThanFile {
        path: String,
        size: u64,
        needs: u64,
    },
    DiskWithoutSize,
    TemplateNetworkMissing {
        template: String,
        network: String,
    },
    TemplateWithoutDisk {
        vm: String,
    },
    /// A disk that is being detached can be kept only with this bus.
    KeptDiskDiffers {
        volume: String,
        bus: holdfast_cluster::DiskBus,
    },
    /// An interface that is being detached can be kept only as it is, on this network.
    KeptInterfaceDiffers {
        mac: [u8; 6],
        network: String,
    },
    SizeForExistingVolume {
        volume: String,
    },
    NoSizeForNewVolume {
        volume: String,
    },
    /// The map has no volume for an image or a VM.
    VolumeMissing,
}

impl From<NoRoom> for Refusal {
    fn from(reason: NoRoom) -> Self {
        Self::NoRoom(reason)
    }
}

impl From<CommandError> for Refusal {
    fn from(error: CommandError) -> Self {
        Self::Command(error)
    }
}
