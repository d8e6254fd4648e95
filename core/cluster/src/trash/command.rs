//! The commands for the bin.

use crate::apply::Outcome;
use crate::format::{Format, Handling};
use crate::{ClusterMap, Subject, trash};
use alloc::{string::String, vec::Vec};
use holdfast_types::UnixSeconds;
use serde::{Deserialize, Serialize};

/// A change to the bin. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BinCommand {
    /// Moves a volume, an image, or a stopped VM with its own volumes, to the bin.
    Add { subject: Subject, now: UnixSeconds },
    /// Takes an entry out of the bin, under this name.
    Restore {
        entry: u64,
        name: String,
        /// A new UUID for a VM, and a new MAC address for each of its interfaces.
        identity: Option<(u128, Vec<[u8; 6]>)>,
    },
    /// Deletes an entry of the bin permanently.
    Delete { entry: u64 },
}

impl BinCommand {
    pub(crate) fn handling(&self) -> Handling {
        match self {
            Self::Delete { .. } => Handling::idempotent(Format::FIRST),
            Self::Add { subject, .. } => Handling::once(subject.format()),
            Self::Restore { .. } => Handling::once(Format::FIRST),
        }
    }

    pub(crate) fn apply(self, map: &mut ClusterMap) -> Outcome {
        match self {
            Self::Add { subject, now } => trash::add(map, subject, now),
            Self::Restore { entry, name, identity } => trash::restore(map, entry, &name, identity),
            Self::Delete { entry } => Ok(trash::delete(map, entry)),
        }
    }
}
