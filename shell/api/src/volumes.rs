//! Volumes, and who uses them.

use crate::backend::Answer;
use crate::client::Client;
use crate::cluster::Health;
use crate::endpoint::{Empty, Endpoint, Role, done};
use crate::error::ApiError;
use crate::list::{List, ListQuery};
use crate::routes::Routes;
use crate::tasks::Task;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Volume {
    /// Its number.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// Its size.
    pub size: u64,
    /// Its pool.
    pub pool: String,
    /// How many copies it keeps.
    pub copies: u8,
    /// How well it does.
    pub health: Health,
    /// When it was made.
    pub created_ms: u64,
    /// Its iSCSI name.
    pub iqn: String,
    /// Another one once it was changed: what `If-Match` takes.
    #[serde(default)]
    pub revision: String,
}

/// A volume with everything about its segments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VolumeDetail {
    /// The volume.
    #[serde(flatten)]
    pub volume: Volume,
    /// URLs by which the initiators of each node's host reach it: node, `iscsi://…`, `nbd://…`.
    pub urls: Vec<VolumeUrls>,
    /// Its segments in order.
    pub segments: Vec<Segment>,
    /// Who is logged in.
    pub sessions: Vec<Session>,
}

/// Where a node serves a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VolumeUrls {
    /// The node.
    pub node: u16,
    /// Over iSCSI.
    pub iscsi: String,
    /// Over NBD.
    pub nbd: String,
}

/// An initiator's session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Session {
    /// `iscsi` or `nbd`.
    pub protocol: String,
    /// The initiator's name or address.
    pub initiator: String,
    /// The volume's name.
    pub volume: Option<String>,
    /// The node whose gateway it is.
    pub node: u16,
}

/// A segment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Segment {
    /// Its place in the volume.
    pub index: u32,
    /// The node that owns it by the last grant.
    pub owner: u16,
    /// The epoch that was granted last.
    pub granted_epoch: u64,
    /// The epoch that is active; I/O is served when it is the granted one.
    pub active_epoch: u64,
    /// Its copies.
    pub copies: Vec<SegmentCopy>,
}

/// State of a segment's copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CopyState {
    /// In the write set, and its node is up.
    #[default]
    InSync,
    /// In the write set, and its node or disk is away.
    Away,
    /// Being brought up to date.
    Resyncing,
    /// Not in the write set, and nothing happens.
    Behind,
}

/// A segment's copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SegmentCopy {
    /// On this node.
    pub node: u16,
    /// On this disk.
    pub disk: String,
    /// Its state.
    pub state: CopyState,
    /// How far the resync is, while there is one.
    pub resync: Option<ResyncProgress>,
}

/// How far a resync is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ResyncProgress {
    /// `journal`, `changed-extents` or `full`.
    pub kind: String,
    /// Bytes of the extents that are done: copied, or found equal.
    pub done_bytes: u64,
    /// Bytes of all extents that it may lack, as known now.
    pub total_bytes: u64,
}

/// The order to make a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateVolume {
    /// Its name: 1 to 63 of a-z, 0-9 and inner hyphens.
    pub name: String,
    /// Its size in bytes.
    pub size: u64,
    /// Its pool; `default` when not given.
    #[serde(default)]
    pub pool: Option<String>,
    /// How many copies; min(3, nodes) when not given.
    #[serde(default)]
    pub copies: Option<u8>,
}

/// The order to resize a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResizeVolume {
    /// The new size in bytes.
    pub size: u64,
}

/// How a volume is to be deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteVolume {
    /// Deletes the volume even if initiators are connected or a node does not answer: all sessions end.
    #[serde(default)]
    pub disconnect: bool,
}

const VOLUMES: Endpoint<(), ListQuery, Empty, List<Volume>> =
    Endpoint::get("/v1/volumes", "Every volume, by name");
const VOLUME: Endpoint<String, Empty, Empty, VolumeDetail> = Endpoint::get(
    "/v1/volumes/{volume}",
    "One volume, with segments, owners, epochs, copies, sessions and the progress of resyncs",
);
const CREATE: Endpoint<(), Empty, CreateVolume, Volume> =
    Endpoint::post("/v1/volumes", Role::Admin, "Make a volume").dry_run();
const RESIZE: Endpoint<String, Empty, ResizeVolume, Volume> =
    Endpoint::post("/v1/volumes/{volume}/resize", Role::Admin, "Change a volume's size").dry_run().if_match();
const DELETE: Endpoint<String, DeleteVolume, Empty, Empty> =
    Endpoint::delete("/v1/volumes/{volume}", Role::Admin, "Delete a volume and what it holds")
        .dry_run()
        .if_match();
const SALVAGE: Endpoint<String, Empty, Empty, Empty> = Endpoint::post(
    "/v1/volumes/{volume}/salvage",
    Role::Admin,
    "Go on with what is left of segments of which too few in-sync copies are; acknowledged writes may be lost",
)
.dry_run();
const CHECK: Endpoint<String, Empty, Empty, Task> = Endpoint::post(
    "/v1/volumes/{volume}/check",
    Role::Operator,
    "Compare all copies of a volume; the result of the task is a CheckReport",
)
.starts_task();

/// What a node can be asked about volumes.
pub trait Volumes {
    /// Every volume.
    fn volumes(&self, query: ListQuery) -> Answer<'_, List<Volume>>;
    /// One volume, with segments, owners, epochs, copies and the progress of resyncs.
    fn volume(&self, name: String) -> Answer<'_, VolumeDetail>;
    /// Makes a volume.
    fn create_volume(&self, request: CreateVolume) -> Answer<'_, Volume>;
    /// Changes a volume's size.
    fn resize_volume(&self, name: String, request: ResizeVolume) -> Answer<'_, Volume>;
    /// Deletes a volume and what it holds.
    fn delete_volume(&self, name: String, request: DeleteVolume) -> Answer<'_, ()>;
    /// Goes on with what is left of segments of which too few in-sync copies are; acknowledged writes may be lost.
    fn salvage_volume(&self, name: String) -> Answer<'_, ()>;
    /// Compares all copies of a volume. The task's result is a [`crate::checks::CheckReport`].
    fn check_volume(&self, name: String) -> Answer<'_, Task>;
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&VOLUMES, |ask| async move { ask.node.volumes(ask.query).await })
        .on(&VOLUME, |ask| async move { ask.node.volume(ask.path).await })
        .on(&CREATE, |ask| async move { ask.node.create_volume(ask.body).await })
        .on(&RESIZE, |ask| async move { ask.node.resize_volume(ask.path, ask.body).await })
        .on(&DELETE, |ask| async move { ask.node.delete_volume(ask.path, ask.query).await.map(done) })
        .on(&SALVAGE, |ask| async move { ask.node.salvage_volume(ask.path).await.map(done) })
        .on(&CHECK, |ask| async move { ask.node.check_volume(ask.path).await })
}

impl Client {
    /// See [`Volumes::volumes`]; all pages.
    pub async fn volumes(&self) -> Result<Vec<Volume>, ApiError> {
        self.all_pages(&VOLUMES).await
    }
    /// See [`Volumes::volume`].
    pub async fn volume(&self, name: &str) -> Result<VolumeDetail, ApiError> {
        self.ask(&VOLUME, name.into()).await
    }
    /// See [`Volumes::create_volume`].
    pub async fn create_volume(&self, request: &CreateVolume) -> Result<Volume, ApiError> {
        self.send(&CREATE, (), request).await
    }
    /// See [`Volumes::resize_volume`].
    pub async fn resize_volume(&self, name: &str, size: u64) -> Result<Volume, ApiError> {
        self.send(&RESIZE, name.into(), &ResizeVolume { size }).await
    }
    /// See [`Volumes::delete_volume`]; `disconnect`: also while initiators are connected to it.
    pub async fn delete_volume(&self, name: &str, disconnect: bool) -> Result<Empty, ApiError> {
        self.query(&DELETE, name.into(), &DeleteVolume { disconnect }).await
    }
    /// See [`Volumes::salvage_volume`].
    pub async fn salvage_volume(&self, name: &str) -> Result<Empty, ApiError> {
        self.ask(&SALVAGE, name.into()).await
    }
    /// See [`Volumes::check_volume`].
    pub async fn check_volume(&self, name: &str) -> Result<Task, ApiError> {
        self.ask(&CHECK, name.into()).await
    }
}
