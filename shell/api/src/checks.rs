//! The report of `holdfast volume check`, which compares all copies of a volume.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The result of a volume check, which compares all copies of a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CheckReport {
    /// Volume name.
    pub volume: String,
    /// Number of segments compared.
    pub segments: u32,
    /// Number of bytes compared per copy.
    pub bytes: u64,
    /// Copies that could not be compared, and why.
    pub skipped: Vec<String>,
    /// The hosts of those copies.
    #[serde(default)]
    pub skipped_hosts: Vec<u16>,
    /// Number of blocks that could not be compared, because they changed during every attempt.
    pub busy_blocks: u64,
    /// The differences found.
    pub findings: Vec<CheckFinding>,
    /// Number of differing blocks omitted from `findings`, which lists only the first ones.
    pub omitted_blocks: u64,
}

/// A range of corrupt or inconsistent blocks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CheckFinding {
    /// Segment index.
    pub segment: u32,
    /// Offset in the volume, in bytes.
    pub offset: u64,
    /// Length in bytes.
    pub len: u64,
    /// The host that holds the differing copy.
    pub host: u16,
    /// The disk that holds the differing copy.
    pub disk: String,
    /// Description of the fault, such as `wrong checksum` or `differs from the other copies`.
    pub description: String,
    /// True if the blocks were repaired.
    pub repaired: bool,
}
