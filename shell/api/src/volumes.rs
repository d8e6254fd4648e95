//! API types and endpoints for volumes and their sessions.

use crate::backups::LostRange;
use crate::bin::Deleted;
use crate::cluster::Health;
use crate::danger::Danger;
use crate::endpoint::{Empty, Endpoint, Role, Scope};
use crate::list::{List, ListQuery};
use crate::reservations::Reservations;
use crate::tasks::Task;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Volume {
    /// Volume ID.
    pub id: u64,
    /// Volume name.
    pub name: String,
    /// Size in bytes.
    pub size: u64,
    /// The pool that stores the volume.
    pub pool: String,
    /// Configured number of copies.
    pub copies: u8,
    /// Overall health of the volume.
    pub health: Health,
    /// Creation time.
    pub created_ms: u64,
    /// iSCSI qualified name.
    pub iqn: String,
    /// Revision for use with `If-Match`. Changes whenever the volume's settings, such as its size, change.
    pub revision: String,
    /// Number of snapshots.
    pub snapshots: u32,
    /// For a clone, its origin as `VOLUME@SNAPSHOT`, or as `VOLUME` if the snapshot has no name. Null once the
    /// clone is flattened.
    pub origin: Option<String>,
    /// A number that changes with the volume's SCSI reservation and keys. Null if it has neither.
    pub reservations_version: Option<u64>,
    /// Number of segments that a salvage has given up, here or in an origin. Their blocks cannot be read until they are
    /// written again.
    #[serde(default)]
    pub lost_segments: u32,
    /// The state of an unfinished rollback or restore in place. Null if there is none.
    pub rollback: Option<RollbackState>,
    /// The clients that may open the volume and its snapshots, besides root on a host. See `ChangeClients`.
    #[serde(default)]
    pub clients: Vec<String>,
}

/// The state of a rollback or a restore in place. After an interruption, the volume is read-only until it is repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RollbackState {
    Running,
    Interrupted,
}

/// A volume with details of its segments and sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VolumeDetail {
    /// Summary of the volume.
    #[serde(flatten)]
    pub volume: Volume,
    /// The volume's `iscsi://…` and `nbd://…` URLs for each host. They use loopback addresses, so each works
    /// only on that host.
    pub urls: Vec<VolumeUrls>,
    /// The volume's segments, in order.
    pub segments: Vec<Segment>,
    /// Sessions of the connected initiators.
    pub sessions: Vec<Session>,
    /// The SCSI reservation and the registered keys. Null if the volume has neither.
    pub reservations: Option<Reservations>,
    /// True if every client that a host admits may open the volume. This ends when the upgrade to version 0.3 is confirmed.
    #[serde(default)]
    pub is_open_to_all: bool,
}

/// The URLs at which a host serves a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VolumeUrls {
    /// Host ID.
    pub host: u16,
    /// iSCSI URL.
    pub iscsi: String,
    /// NBD URL.
    pub nbd: String,
}

/// An initiator's session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Session {
    /// `iscsi` or `nbd`.
    pub protocol: String,
    /// The initiator's name or address.
    pub initiator: String,
    /// True if the client is one of the cluster's virtual machines.
    #[serde(default)]
    pub of_vm: bool,
    /// The volume's name.
    pub volume: Option<String>,
    /// ID of the host that the initiator is connected to.
    pub host: u16,
}

/// A segment: a 1 GiB part of a volume, replicated as a unit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Segment {
    /// Index of the segment within the volume.
    pub index: u32,
    /// ID of the host that the control plane last chose as the segment's owner. The owner orders the
    /// segment's writes.
    pub owner: u16,
    /// The latest epoch that the control plane has granted. An epoch is a period with a fixed owner and a
    /// fixed set of in-sync copies.
    pub granted_epoch: u64,
    /// The latest epoch that an owner has activated. The segment serves I/O when this equals `granted_epoch`.
    pub active_epoch: u64,
    /// The segment's copies.
    pub copies: Vec<SegmentCopy>,
}

/// State of a segment's copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CopyState {
    /// The copy is in the in-sync set, and its host is up.
    #[default]
    InSync,
    /// The copy is in the in-sync set, but its host or disk is unavailable.
    Unavailable,
    /// The copy is being resynchronised.
    Resyncing,
    /// The copy is out of sync, and no resync is running.
    Behind,
}

/// A copy of a segment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SegmentCopy {
    /// The host that holds the copy.
    pub host: u16,
    /// The disk that holds the copy.
    pub disk: String,
    /// Current state.
    pub state: CopyState,
    /// Progress of the resync, if one is running.
    pub resync: Option<ResyncProgress>,
}

/// The progress of a resync.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ResyncProgress {
    /// Resync method: `journal` replays the missed writes, `changed-extents` copies the extents that changed,
    /// and `full` copies all data.
    pub kind: String,
    /// Size in bytes of the extents already copied or found to be identical.
    pub done_bytes: u64,
    /// Total bytes to resynchronise, as currently known: the size of all extents that may be out of date on
    /// this copy.
    pub total_bytes: u64,
}

/// A request to create a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateVolume {
    /// Volume name: 1 to 63 characters from a-z, 0-9 and inner hyphens.
    pub name: String,
    /// Size in bytes.
    pub size: u64,
    /// Pool for the volume. Defaults to `$pool`.
    #[serde(default)]
    pub pool: Option<String>,
    /// Number of copies. Defaults to $copies.
    #[serde(default)]
    pub copies: Option<u8>,
}

/// A request to resize a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResizeVolume {
    /// The new size in bytes. A volume can only grow.
    pub size: u64,
}

/// A request to change the number of copies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetCopies {
    /// Number of copies, from 1 to 5, each on another host.
    pub copies: u8,
    /// Confirms that a volume may get fewer copies than it has. Without it, such a request is refused. It is also
    /// refused unless the volume was checked in the last 24 hours, except in a dry run.
    #[serde(default)]
    pub lower: bool,
}

/// The result of [`SetCopies`]. Copies are built and freed in the background.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangedCopies {
    /// The names of the volumes whose number of copies has changed. They include the origins of clones.
    pub volumes: Vec<String>,
}

/// A request to change the clients that may open a volume and its snapshots. A client is `chap:USER` for iSCSI,
/// `nbd:ADDRESS` or `nbd:NETWORK/PREFIX` for NBD from another host, or `local:ACCOUNT` for an account in `local_users`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ChangeClients {
    /// Replaces all clients.
    pub clients: Option<Vec<String>>,
    /// Clients to add.
    pub add_clients: Vec<String>,
    /// Clients to remove. Their sessions end at once.
    pub remove_clients: Vec<String>,
}

/// A request to choose between copies that differ.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResolveVolume {
    /// ID or name of the host whose copies stay.
    pub keep: String,
}

/// Options for deleting a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteVolume {
    /// Delete the volume even if initiators are connected or a host does not respond. All its sessions are
    /// closed.
    #[serde(default)]
    pub force: bool,
    /// Delete permanently, without keeping anything in the bin.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub now: bool,
}

/// The result of a salvage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Salvaged {
    /// The volumes that continue with their remaining copies.
    pub volumes: Vec<String>,
    /// The volumes among them in which old and new blocks may be mixed.
    pub mixed: Vec<String>,
    /// Sentences on what is lost.
    pub losses: Vec<String>,
    /// The ranges of which no copy is left. Reads fail there until the blocks are written again.
    #[serde(default)]
    pub lost: Vec<LostRange>,
}

/// Options for listing the lost blocks of a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LossQuery {
    /// The snapshot to examine. Defaults to the current state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<String>,
    /// The index of the first segment to examine.
    #[serde(default)]
    pub from: u32,
}

/// The blocks that a salvage has given up, and that have not been written or discarded since.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Losses {
    /// Ascending ranges. None crosses the border of a segment.
    pub lost: Vec<LostRange>,
    /// The value of `from` for the next request. Null at the end of the list.
    pub next: Option<u32>,
}

pub const VOLUMES: Endpoint<(), ListQuery, Empty, List<Volume>> =
    Endpoint::get("/v1/volumes", "List volumes, sorted by name").scoped(Scope::Filtered);
pub const VOLUME: Endpoint<String, Empty, Empty, VolumeDetail> = Endpoint::get(
    "/v1/volumes/{volume}",
    "Get a volume with its segments, owners, epochs, copies, sessions and resync progress",
)
.scoped(Scope::Volume);
pub const CREATE_VOLUME: Endpoint<(), Empty, CreateVolume, Volume> =
    Endpoint::post("/v1/volumes", Role::Admin, "Create a volume").dry_run().harmless();
pub const RESIZE_VOLUME: Endpoint<String, Empty, ResizeVolume, Volume> =
    Endpoint::post("/v1/volumes/{volume}/resize", Role::Admin, "Change a volume's size")
        .dry_run()
        .harmless()
        .scoped_with(Scope::Volume, &["size"]);
pub const DELETE_VOLUME: Endpoint<String, DeleteVolume, Empty, Deleted> = Endpoint::delete(
    "/v1/volumes/{volume}",
    Role::Admin,
    "Move a volume to the bin, or delete it permanently",
)
.dry_run()
.dangerous(&[
    Danger::disruptive("The clients of volume {volume} are disconnected.").when("force"),
    Danger::irreversible("Volume {volume} is deleted permanently, with all its data.").when("now"),
]);
pub const SALVAGE_VOLUME: Endpoint<String, Empty, Empty, Salvaged> = Endpoint::post(
    "/v1/volumes/{volume}/salvage",
    Role::Admin,
    "Resume segments that have too few in-sync copies; acknowledged writes may be lost",
)
.dry_run()
.dangerous(&[
    Danger::irreversible("Salvaging volume {volume} may lose acknowledged writes."),
    Danger::LOSSES,
]);
pub const VOLUME_LOSSES: Endpoint<String, LossQuery, Empty, Losses> = Endpoint::get(
    "/v1/volumes/{volume}/losses",
    "List the byte ranges that a salvage has given up, and that cannot be read until they are written again",
)
.scoped(Scope::Volume);
pub const SALVAGE_ALL: Endpoint<(), Empty, Empty, Salvaged> = Endpoint::post(
    "/v1/salvage",
    Role::Admin,
    "Salvage all volumes that wait for it; acknowledged writes may be lost",
)
.dry_run()
.dangerous(&[Danger::irreversible("Salvaging volumes may lose acknowledged writes."), Danger::LOSSES]);
pub const SET_VOLUME_COPIES: Endpoint<String, Empty, SetCopies, ChangedCopies> =
    Endpoint::put("/v1/volumes/{volume}/copies", Role::Admin, "Change a volume's number of copies")
        .dry_run()
        .dangerous(&[
            Danger::irreversible("The surplus copies of volume {volume} are deleted.").when("lower")
        ]);
pub const CHANGE_CLIENTS: Endpoint<String, Empty, ChangeClients, Volume> =
    Endpoint::patch("/v1/volumes/{volume}/clients", Role::Admin, "Change the clients that may open a volume")
        .dry_run()
        .harmless();
pub(crate) const FEWER_VM_COPIES: Danger =
    Danger::irreversible("The surplus copies of the disks of {vm} are deleted.").when("lower");
pub const SET_VM_COPIES: Endpoint<String, Empty, SetCopies, ChangedCopies> = Endpoint::put(
    "/v1/vms/{vm}/copies",
    Role::Admin,
    "Change the number of copies of a virtual machine's disks",
)
.dry_run()
.dangerous(&[FEWER_VM_COPIES]);
pub const RESOLVE_VOLUME: Endpoint<String, Empty, ResolveVolume, Empty> = Endpoint::post(
    "/v1/volumes/{volume}/resolve",
    Role::Admin,
    "Keep one host's copy of each segment whose copies differ, and rebuild the others from it",
)
.dry_run()
.dangerous(&[Danger::irreversible(
    "Where the copies of volume {volume} differ, all but those on the chosen host are discarded.",
)]);
pub const CHECK_DIFFERENCES: Endpoint<String, Empty, Empty, Task> = Endpoint::post(
    "/v1/volumes/{volume}/check-differences",
    Role::Operator,
    "Compare the copies of at least those segments that are known to differ; the result of the task is a CheckReport",
)
.starts_task()
.harmless();
pub const CHECK_VOLUME: Endpoint<String, Empty, Empty, Task> = Endpoint::post(
    "/v1/volumes/{volume}/check",
    Role::Operator,
    "Compare all copies of a volume; the result of the task is a CheckReport",
)
.starts_task()
.harmless();
