//! API types and endpoints for the bin, which keeps deleted volumes, VMs and images for a while.

use crate::danger::Danger;
use crate::endpoint::{Empty, Endpoint, Role, Scope};
use crate::list::{List, ListQuery};
use crate::snapshots::{SnapshotQuery, SubjectType};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Maximum number of holders that a message names.
const MAX_SHOWN_HOLDERS: usize = 8;

/// A deleted volume, virtual machine or image that can be restored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BinEntry {
    /// Entry ID.
    pub id: u64,
    /// The kind of object.
    #[serde(rename = "type")]
    pub subject_type: SubjectType,
    /// The object's name.
    pub name: String,
    /// The tags of a virtual machine.
    #[serde(default)]
    pub tags: Vec<String>,
    /// Sum of the sizes of its volumes, in bytes.
    pub size: u64,
    /// Deletion time.
    pub deleted_ms: u64,
    /// Estimated time of the permanent deletion. A pool that allows early deletion may cause it sooner.
    pub expires_ms: u64,
    /// The objects that would keep the entry's space in use after its permanent deletion.
    pub held_by: Vec<Holder>,
    /// The consequences of a restore for the guest. Only the answer to a restore has any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The kind of object that holds space. It tells how to release the space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum HolderType {
    /// A clone. Flatten it, or delete it permanently.
    Clone,
    /// A snapshot that a clone got before it was flattened. Delete it.
    Snapshot,
    /// A clone in the bin. Delete the entry, or let it expire.
    BinEntry,
}

/// An object that reads blocks of its origin, and so keeps them from being freed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Holder {
    /// The kind of object.
    #[serde(rename = "type")]
    pub holder_type: HolderType,
    /// The name of the volume or the bin entry, or `VOLUME@SNAPSHOT`.
    pub name: String,
}

impl Holder {
    /// Lists holders for a message, such as `clone test, snapshot web@monday`.
    pub fn list(holders: &[Holder]) -> String {
        let describe = |holder: &Holder| match holder.holder_type {
            HolderType::Clone => format!("clone {}", holder.name),
            HolderType::Snapshot => format!("snapshot {}", holder.name),
            HolderType::BinEntry => format!("bin entry {}", holder.name),
        };
        holdfast_types::text::name_some(holders.iter().map(describe), MAX_SHOWN_HOLDERS)
    }
}

/// Space that stays in use only because clones read it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HeldSpace {
    /// The volume that stores the blocks. A deleted volume or image is called `NAME~ID`.
    pub volume: String,
    /// True if the volume is deleted permanently. Otherwise the space is that of its snapshots without a name: deleted
    /// ones, and those that were taken for a clone.
    pub deleted: bool,
    /// The pool that stores the volume.
    pub pool: String,
    /// Number of copies.
    pub copies: u8,
    /// Bytes that each copy frees at least when no holder is left; null unless `sizes` was requested and every segment
    /// answered.
    pub bytes: Option<u64>,
    /// The objects that keep the space in use.
    pub held_by: Vec<Holder>,
}

/// The space that only clones keep in use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HeldSpaceList {
    /// An entry for each volume with such space.
    pub items: Vec<HeldSpace>,
}

/// The result of deleting a volume, a virtual machine, an image, a snapshot or an entry of the bin.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Deleted {
    /// ID of the entry in the bin; null if the deletion is permanent.
    pub bin_entry: Option<u64>,
    /// The objects that keep the space in use, even after a permanent deletion.
    pub held_by: Vec<Holder>,
    /// True if the caller cannot restore the entry, because that needs an admin of the whole cluster.
    #[serde(default, skip_serializing_if = "crate::defaults::is_unset")]
    pub restore_needs_admin: bool,
    /// The policies, schedules, rules and start orders that lose the object.
    #[serde(default)]
    pub losses: Vec<crate::losses::Loss>,
}

/// A request to take an entry out of the bin.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreFromBin {
    /// The object's new name. Defaults to its old one.
    #[serde(default)]
    pub name: Option<String>,
    /// Gives a virtual machine a new UUID and new MAC addresses. It keeps its backups, tags and policies.
    #[serde(default)]
    pub new_identity: bool,
    /// Restores the object even if its policies then delete some of its backups. No backup target is asked.
    #[serde(default)]
    pub force: bool,
}

pub const BIN: Endpoint<(), ListQuery, Empty, List<BinEntry>> =
    Endpoint::get("/v1/bin", "List deleted volumes, virtual machines and images, oldest first")
        .scoped(Scope::Filtered);
pub const RESTORE_FROM_BIN: Endpoint<String, Empty, RestoreFromBin, BinEntry> = Endpoint::post(
    "/v1/bin/{entry}/restore",
    Role::Admin,
    "Restore an entry of the bin, by ID or name; a virtual machine is stopped",
)
.harmless()
.scoped_with(Scope::Filtered, &[]);
pub const HELD_SPACE: Endpoint<(), SnapshotQuery, Empty, HeldSpaceList> = Endpoint::get(
    "/v1/held-space",
    "List the space of deleted volumes, images and snapshots that clones keep in use",
)
.scoped(Scope::Filtered);
pub const DELETE_FROM_BIN: Endpoint<String, Empty, Empty, Deleted> =
    Endpoint::delete("/v1/bin/{entry}", Role::Admin, "Delete an entry of the bin permanently, by ID or name")
        .dangerous(&[Danger::irreversible(
            "The entry of the bin is deleted permanently, with all its data.",
        )]);

impl Deleted {
    /// Lists the objects that hold the space, if there are any.
    pub fn holders(&self) -> Option<String> {
        (!self.held_by.is_empty()).then(|| Holder::list(&self.held_by))
    }
}
