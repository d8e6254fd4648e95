//! The commands for images.

use crate::apply::Outcome;
use crate::format::{Format, Handling};
use crate::{ClusterMap, ImageKind, NewImage, Template, images};
use alloc::string::String;
use holdfast_types::Growing;
use serde::{Deserialize, Serialize};

/// A change to images. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImageCommand {
    /// Creates an image, its volume, and the task that fills the volume. Returns `Task`.
    Create(Growing<NewImage>),
    /// Deletes an image permanently, unless it is a CD-ROM of a VM.
    Delete { name: String },
    /// Overrules the detected kind. Existing VMs do not change.
    SetKind { name: String, kind: ImageKind },
}

impl ImageCommand {
    pub(crate) fn handling(&self) -> Handling {
        let has_serial = |it: &Growing<Template>| it.parts.iter().any(|part| part.serial_number != 0);
        match self {
            Self::Create(new) if new.template.as_ref().is_some_and(has_serial) => {
                Handling::once(Format::V0_3)
            }
            Self::Create(new) if new.template.is_some() || !new.further_disks.is_empty() => {
                Handling::once(Format::V0_2)
            }
            Self::Create(..) | Self::Delete { .. } | Self::SetKind { .. } => Handling::once(Format::FIRST),
        }
    }

    pub(crate) fn apply(self, map: &mut ClusterMap) -> Outcome {
        match self {
            Self::Create(new) => images::create_image(map, &new),
            Self::Delete { name } => images::delete_image(map, &name),
            Self::SetKind { name, kind } => images::set_kind(map, name, kind),
        }
    }
}
