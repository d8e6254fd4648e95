//! The guard's record of who raised a network interface. The network checks name that author in their alarms.

use crate::UnixSeconds;
use alloc::string::String;
use serde::{Deserialize, Serialize};

/// An interface that was raised, and has not been lowered since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaisedLink {
    pub link: String,
    pub at: UnixSeconds,
    /// The author's lineage as text.
    pub author: String,
    /// True if the author is a scheduled job.
    pub is_by_job: bool,
}
