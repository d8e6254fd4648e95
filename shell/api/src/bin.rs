//! API types and endpoints for the bin, which keeps deleted volumes and VMs for a while.

use crate::backend::Answer;
use crate::client::Client;
use crate::endpoint::{Empty, Endpoint, Role, done};
use crate::error::ApiError;
use crate::list::{List, ListQuery};
use crate::routes::Routes;
use crate::snapshots::SubjectType;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A deleted volume or virtual machine that can be restored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BinEntry {
    /// Entry ID.
    pub id: u64,
    /// The kind of object.
    #[serde(rename = "type")]
    pub subject_type: SubjectType,
    /// The object's name.
    pub name: String,
    /// Sum of the sizes of its volumes, in bytes.
    pub size: u64,
    /// Deletion time.
    pub deleted_ms: u64,
    /// Estimated time of the permanent deletion. A pool that allows early deletion may cause it sooner.
    pub expires_ms: u64,
}

/// The result of deleting a volume or a virtual machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Deleted {
    /// ID of the entry in the bin; null if the deletion is permanent.
    pub bin_entry: Option<u64>,
}

/// A request to take an entry out of the bin.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreFromBin {
    /// The object's new name. Defaults to its old one.
    #[serde(default)]
    pub name: Option<String>,
}

const BIN: Endpoint<(), ListQuery, Empty, List<BinEntry>> =
    Endpoint::get("/v1/bin", "List deleted volumes and virtual machines, oldest first");
const RESTORE: Endpoint<String, Empty, RestoreFromBin, BinEntry> = Endpoint::post(
    "/v1/bin/{entry}/restore",
    Role::Admin,
    "Restore an entry of the bin, by ID or name; a virtual machine is stopped",
);
const DELETE: Endpoint<String, Empty, Empty, Empty> =
    Endpoint::delete("/v1/bin/{entry}", Role::Admin, "Delete an entry of the bin permanently, by ID or name");

/// Operations on the bin. `entry` is an ID, or a name that only one entry has.
pub trait Bin {
    fn bin(&self, query: ListQuery) -> Answer<'_, List<BinEntry>>;
    /// Returns the former entry, with the object's new name.
    fn restore_from_bin(&self, entry: String, request: RestoreFromBin) -> Answer<'_, BinEntry>;
    fn delete_from_bin(&self, entry: String) -> Answer<'_, ()>;
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&BIN, |ask| async move { ask.node.bin(ask.query).await })
        .on(&RESTORE, |ask| async move { ask.node.restore_from_bin(ask.path, ask.body).await })
        .on(&DELETE, |ask| async move { ask.node.delete_from_bin(ask.path).await.map(done) })
}

impl Client {
    /// Fetches all pages of [`Bin::bin`].
    pub async fn bin(&self) -> Result<Vec<BinEntry>, ApiError> {
        self.all_pages(&BIN).await
    }
    /// See [`Bin::restore_from_bin`].
    pub async fn restore_from_bin(&self, entry: &str, name: Option<String>) -> Result<BinEntry, ApiError> {
        self.send(&RESTORE, entry.into(), &RestoreFromBin { name }).await
    }
    /// See [`Bin::delete_from_bin`].
    pub async fn delete_from_bin(&self, entry: &str) -> Result<Empty, ApiError> {
        self.ask(&DELETE, entry.into()).await
    }
}
