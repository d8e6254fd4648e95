//! The bin, which keeps deleted volumes and VMs for a while. Their volumes stay in the map under hidden names.

use crate::{UnixSeconds, Vm};
use alloc::{string::String, vec::Vec};
use holdfast_types::{Growing, VolumeId};
use serde::{Deserialize, Serialize};

/// Time for which the bin keeps an entry while there is space.
pub const BIN_SECONDS: u64 = 7 * 24 * 3600;

/// A deleted volume or VM.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BinEntry {
    pub name: String,
    pub deleted: UnixSeconds,
    pub volumes: Vec<VolumeId>,
    /// The VM, without the volumes that outlive it. `None` for a single volume.
    pub vm: Option<Growing<Vm>>,
}
