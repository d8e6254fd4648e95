//! API types and endpoints for disks.

use crate::backend::Answer;
use crate::client::Client;
use crate::endpoint::{Empty, Endpoint, Role, done};
use crate::error::ApiError;
use crate::list::{List, ListQuery};
use crate::nodes::DeclareLost;
use crate::routes::Routes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// State of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DiskState {
    /// In use.
    #[default]
    Ok,
    /// In use, but without space for new data. Overwrites and discards are still accepted.
    Full,
    /// In use, with little free space. No new volumes are placed on the disk.
    NearlyFull,
    /// Not in use, because of a failed flush or a metadata error.
    Failed,
    /// The disk is absent, or its node is down.
    Missing,
    /// The disk is present but does not respond.
    Silent,
    /// In use, but responding too slowly.
    Slow,
    /// The node is initialising the disk before its first use. The disk has no ID or size yet.
    Preparing,
    /// In use, while its copies move to other disks. The disk receives no new copies.
    Evacuating,
    /// All copies have moved to other disks, so the disk can be removed.
    Evacuated,
}

/// A disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Disk {
    /// Disk ID; empty while the disk is being prepared.
    pub id: String,
    /// ID of the node that has the disk.
    pub node: u16,
    /// Path of the disk on its node.
    pub path: String,
    /// Current state.
    pub state: DiskState,
    /// Incarnation number of the disk's contents. It increases when the old contents can no longer be
    /// trusted, for example after a wipe or a failed flush.
    pub incarnation: u32,
    /// The pool that the disk belongs to.
    pub pool: String,
    /// Size in bytes.
    pub size: u64,
    /// Free space in bytes, as last reported.
    pub free: u64,
    /// Number of segment copies on the disk.
    pub copies: u64,
    /// The disk's evacuation; null if none was requested.
    pub evacuation: Option<Evacuation>,
}

/// The state of a disk's evacuation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Evacuation {
    /// Number of copies that no other disk can take. A copy needs enough space on a disk of the same pool, on
    /// the same node or on a running node without a copy of its segment.
    pub unmovable_copies: u64,
    /// Approximate size of these copies in bytes, with their snapshots.
    pub unmovable_bytes: u64,
    /// Bytes that the roomiest such disk has left for the largest of these copies.
    pub available_bytes: u64,
}

/// A request to start or cancel the evacuation of a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetEvacuation {
    /// True to start the evacuation, false to cancel it. After a cancellation, a failing disk is never
    /// evacuated automatically.
    pub on: bool,
}

/// A request to add a disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AddDisk {
    /// Path of a block device or file on the node that receives the request.
    pub path: String,
    /// Size in bytes of the file to create at `path`, if no file exists there yet.
    #[serde(default)]
    pub size: Option<u64>,
    /// The pool to add the disk to. Defaults to `default`.
    #[serde(default)]
    pub pool: Option<String>,
    /// Overwrite any existing data on the disk.
    #[serde(default)]
    pub wipe: bool,
}

const DISKS: Endpoint<(), ListQuery, Empty, List<Disk>> =
    Endpoint::get("/v1/disks", "List disks, sorted by node and path");
const DISK: Endpoint<String, Empty, Empty, Disk> =
    Endpoint::get("/v1/disks/{disk}", "Get a disk by ID, ID prefix or path");
const ADD: Endpoint<(), Empty, AddDisk, Disk> =
    Endpoint::post("/v1/disks", Role::Admin, "Add a disk to the node that receives the request");
const LOSE: Endpoint<String, Empty, DeclareLost, Empty> = Endpoint::post(
    "/v1/disks/{disk}/lost",
    Role::Admin,
    "Declare a disk that is out of service permanently lost",
)
.dry_run();
const EVACUATE: Endpoint<String, Empty, SetEvacuation, Disk> = Endpoint::put(
    "/v1/disks/{disk}/evacuation",
    Role::Admin,
    "Start or cancel moving all copies off a working disk",
)
.dry_run();
const REMOVE: Endpoint<String, Empty, Empty, Empty> = Endpoint::delete(
    "/v1/disks/{disk}",
    Role::Admin,
    "Permanently remove a disk that is evacuated or out of service, and holds no copies",
);

/// Operations on disks.
pub trait Disks {
    fn disks(&self, query: ListQuery) -> Answer<'_, List<Disk>>;
    /// Returns a disk by ID, unique ID prefix or path.
    fn disk(&self, disk: String) -> Answer<'_, Disk>;
    /// Adds a disk on the node that receives the request.
    fn add_disk(&self, request: AddDisk) -> Answer<'_, Disk>;
    /// Declares an out-of-service disk permanently lost. `disk` is resolved as in [`Disks::disk`].
    fn lose_disk(&self, disk: String, request: DeclareLost) -> Answer<'_, ()>;
    /// Starts or cancels an evacuation. `disk` is resolved as in [`Disks::disk`].
    fn evacuate_disk(&self, disk: String, request: SetEvacuation) -> Answer<'_, Disk>;
    /// Permanently removes an evacuated or out-of-service disk that holds no copies. `disk` is resolved as in
    /// [`Disks::disk`].
    fn remove_disk(&self, disk: String) -> Answer<'_, ()>;
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&DISKS, |ask| async move { ask.node.disks(ask.query).await })
        .on(&DISK, |ask| async move { ask.node.disk(ask.path).await })
        .on(&ADD, |ask| async move { ask.node.add_disk(ask.body).await })
        .on(&LOSE, |ask| async move { ask.node.lose_disk(ask.path, ask.body).await.map(done) })
        .on(&EVACUATE, |ask| async move { ask.node.evacuate_disk(ask.path, ask.body).await })
        .on(&REMOVE, |ask| async move { ask.node.remove_disk(ask.path).await.map(done) })
}

impl Client {
    /// Fetches all pages of [`Disks::disks`].
    pub async fn disks(&self) -> Result<Vec<Disk>, ApiError> {
        self.all_pages(&DISKS).await
    }
    /// See [`Disks::disk`].
    pub async fn disk(&self, disk: &str) -> Result<Disk, ApiError> {
        self.ask(&DISK, disk.into()).await
    }
    /// See [`Disks::add_disk`].
    pub async fn add_disk(&self, request: &AddDisk) -> Result<Disk, ApiError> {
        self.send(&ADD, (), request).await
    }
    /// See [`Disks::lose_disk`].
    pub async fn lose_disk(&self, disk: &str, accept_loss: bool) -> Result<Empty, ApiError> {
        self.send(&LOSE, disk.into(), &DeclareLost { accept_loss }).await
    }
    /// See [`Disks::evacuate_disk`].
    pub async fn evacuate_disk(&self, disk: &str, on: bool) -> Result<Disk, ApiError> {
        self.send(&EVACUATE, disk.into(), &SetEvacuation { on }).await
    }
    /// See [`Disks::remove_disk`].
    pub async fn remove_disk(&self, disk: &str) -> Result<Empty, ApiError> {
        self.ask(&REMOVE, disk.into()).await
    }
}
