//! The references to an object that end with its deletion.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The kind of object that has referred to a deleted one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LossType {
    /// A backup policy.
    BackupPolicy,
    /// The snapshot schedule of the named virtual machine or volume.
    SnapshotSchedule,
    /// A placement rule.
    Rule,
    /// The start order of the named virtual machine.
    StartOrder,
    /// A virtual machine in the bin.
    BinEntry,
    /// A template.
    Template,
    /// A kind that only a later release knows.
    #[serde(other)]
    Other,
}

/// An object that loses the deleted one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Loss {
    /// The kind of object.
    #[serde(rename = "type")]
    pub loss_type: LossType,
    /// The object's name.
    pub name: String,
    /// Sentences that say what it loses, and whether a new object of the same name would take the place.
    pub text: String,
}

/// The result of deleting a network, or of removing a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Removed {
    /// The objects that lose it; omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<Loss>,
}
