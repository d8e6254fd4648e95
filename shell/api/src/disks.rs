//! Disks.

use crate::backend::Answer;
use crate::client::Client;
use crate::endpoint::{Empty, Endpoint, Role, done};
use crate::error::ApiError;
use crate::list::{List, ListQuery};
use crate::nodes::Lose;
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
    /// In use, and without room for new data: it takes overwrites and discards.
    Full,
    /// In use, with little room left: it takes no new volumes.
    NearlyFull,
    /// A flush or its metadata failed; not in use.
    Failed,
    /// Not there, or its node is down.
    Missing,
    /// There, and it does not answer its node.
    Silent,
    /// In use, and it takes too long to answer.
    Slow,
    /// Its node writes it once before anything counts on it. It has neither id nor size yet.
    Preparing,
}

/// A disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Disk {
    /// Its id; empty while it is being prepared.
    pub id: String,
    /// The node that carries it.
    pub node: u16,
    /// Where, on that node.
    pub path: String,
    /// Its state.
    pub state: DiskState,
    /// The generation of its content.
    pub incarnation: u32,
    /// The pool that it belongs to.
    pub pool: String,
    /// Its size.
    pub size: u64,
    /// What is free, as last reported.
    pub free: u64,
    /// How many segments' copies it holds.
    pub copies: u64,
}

/// The order to take a disk into use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AddDisk {
    /// A block device or a file on the node that is asked.
    pub path: String,
    /// For a file that does not exist yet: how large to make it.
    #[serde(default)]
    pub size: Option<u64>,
    /// The pool; `default` when not given.
    #[serde(default)]
    pub pool: Option<String>,
    /// Overwrite what is on it.
    #[serde(default)]
    pub wipe: bool,
}

const DISKS: Endpoint<(), ListQuery, Empty, List<Disk>> =
    Endpoint::get("/v1/disks", "Every disk, by node and path");
const DISK: Endpoint<String, Empty, Empty, Disk> =
    Endpoint::get("/v1/disks/{disk}", "One disk, by its id, the start of it, or its path");
const ADD: Endpoint<(), Empty, AddDisk, Disk> =
    Endpoint::post("/v1/disks", Role::Admin, "Take a disk of the node that is asked into use");
const LOSE: Endpoint<String, Empty, Lose, Empty> = Endpoint::post(
    "/v1/disks/{disk}/lost",
    Role::Admin,
    "Say of a disk that does not serve that it is gone for good",
)
.dry_run();
const REMOVE: Endpoint<String, Empty, Empty, Empty> = Endpoint::delete(
    "/v1/disks/{disk}",
    Role::Admin,
    "Remove a disk for good that does not serve and carries no copies",
);

/// What a node can be asked about disks.
pub trait Disks {
    /// Every disk.
    fn disks(&self, query: ListQuery) -> Answer<'_, List<Disk>>;
    /// One disk, by id, the start of one that is no other's, or path.
    fn disk(&self, disk: String) -> Answer<'_, Disk>;
    /// Takes a disk of the node that is asked into use.
    fn add_disk(&self, request: AddDisk) -> Answer<'_, Disk>;
    /// Says of a disk that does not serve that it is gone for good. Named as for [`Disks::disk`].
    fn lose_disk(&self, disk: String, request: Lose) -> Answer<'_, ()>;
    /// Removes a disk for good that does not serve and carries no copies. Named as for [`Disks::disk`].
    fn remove_disk(&self, disk: String) -> Answer<'_, ()>;
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&DISKS, |ask| async move { ask.node.disks(ask.query).await })
        .on(&DISK, |ask| async move { ask.node.disk(ask.path).await })
        .on(&ADD, |ask| async move { ask.node.add_disk(ask.body).await })
        .on(&LOSE, |ask| async move { ask.node.lose_disk(ask.path, ask.body).await.map(done) })
        .on(&REMOVE, |ask| async move { ask.node.remove_disk(ask.path).await.map(done) })
}

impl Client {
    /// See [`Disks::disks`]; all pages.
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
        self.send(&LOSE, disk.into(), &Lose { accept_loss }).await
    }
    /// See [`Disks::remove_disk`].
    pub async fn remove_disk(&self, disk: &str) -> Result<Empty, ApiError> {
        self.ask(&REMOVE, disk.into()).await
    }
}
