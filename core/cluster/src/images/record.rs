//! The record of an image.

use crate::{CommandError, ImageKind, NewDisk, NewTask, TaskId};
use alloc::string::String;
use holdfast_types::{Growing, UnixSeconds, VolumeId};
use serde::{Deserialize, Serialize};

/// A read-only volume that is a CD-ROM, or from which the disks of new VMs are cloned.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    /// The image's name, unique in the cluster.
    pub name: String,
    /// The volume that holds the image's content.
    pub volume: VolumeId,
    /// The task that is still filling the volume. `None` once the image is complete.
    pub creation_task: Option<TaskId>,
    /// The import source: a URL, a file on the host that runs the creation task, or the name of an uploaded file.
    pub source: String,
    /// The `qemu-img` format name of `source`.
    pub format: String,
    /// Expected checksum of `source`: `sha256:` or `sha512:` followed by hexadecimal digits. `None` if none
    /// was given.
    pub checksum: Option<String>,
    pub created: UnixSeconds,
    pub kind: ImageKind,
}

/// Fails unless the image or file `name` may become the hard disk of a VM.
pub fn check_hard_disk(name: &str, kind: ImageKind) -> Result<(), CommandError> {
    match kind {
        ImageKind::Disk => Ok(()),
        ImageKind::Iso => Err(CommandError::IsoAsHardDisk { name: name.into() }),
    }
}

/// An image to be created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewImage {
    pub name: String,
    /// The volume to create for the image's content.
    pub disk: Growing<NewDisk>,
    /// See [`Image::source`].
    pub source: String,
    /// See [`Image::format`].
    pub format: String,
    /// See [`Image::checksum`].
    pub checksum: Option<String>,
    /// The task that fills the volume.
    pub task: Growing<NewTask>,
    pub created: UnixSeconds,
    pub kind: ImageKind,
}
