//! API types and endpoints for disks.

use crate::danger::Danger;
use crate::endpoint::{Empty, Endpoint, Role};
use crate::hosts::DeclareLost;
use crate::list::{List, ListQuery};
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
    /// The disk is absent, or its host is down.
    Missing,
    /// The disk is present but does not respond.
    Silent,
    /// In use, but responding too slowly.
    Slow,
    /// The host is initialising the disk before its first use. The disk has no ID or size yet.
    Preparing,
    /// In use, while its copies move to other disks. The disk receives no new copies.
    Evacuating,
    /// All copies have moved to other disks, so the disk can be removed.
    Evacuated,
    /// The disk is encrypted, and waits until it is unlocked. Its data is intact.
    Locked,
}

/// A disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Disk {
    /// Disk ID; empty while the disk is being prepared.
    pub id: String,
    /// ID of the host that has the disk.
    pub host: u16,
    /// Path of the disk on its host.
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
    /// The drive's last report on itself; null for a file, or if `smartctl` is missing or cannot read it.
    pub smart: Option<Smart>,
    /// The disk's journal; null until its host has reported it, which needs the cluster format of version 0.2.
    pub journal: Option<Journal>,
    /// True if dm-crypt encrypts the whole disk; null until its host has reported it, which needs the cluster format of
    /// version 0.2.
    pub encrypted: Option<bool>,
}

/// The journal of a disk. Each copy and each of its snapshots takes room there, even while it holds no data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Journal {
    /// Size in bytes. It is chosen when the disk is formatted.
    pub size: u64,
    /// The used share of the room for copies and snapshots. New copies are refused beyond 80, and snapshots beyond 100.
    pub fill_percent: u64,
}

/// A drive's report on itself (SMART).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Smart {
    /// The drive's model.
    pub model: String,
    /// The drive's serial number.
    pub serial: String,
    /// The used share of the rated endurance, which may exceed 100; null if the drive does not say.
    pub wear_percent: Option<u8>,
    /// The temperature in degrees Celsius, within 2 degrees; null if the drive does not say.
    pub celsius: Option<i16>,
    /// True if the last attempt to read the drive has failed.
    pub outdated: bool,
    /// The warnings by which the drive has announced its failure.
    pub warnings: Vec<String>,
}

/// The state of a disk's evacuation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Evacuation {
    /// Number of copies that no other disk can take. A copy needs enough space on a disk of the same pool, on
    /// the same host or on a running host without a copy of its segment.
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
    /// Path of a block device or file on the host that receives the request.
    pub path: String,
    /// Size in bytes of the file to create at `path`, if no file exists there yet.
    #[serde(default)]
    pub size: Option<u64>,
    /// The pool to add the disk to. Required if the cluster has several pools.
    #[serde(default)]
    pub pool: Option<String>,
    /// Overwrite any existing data on the disk. Allowed only on the Unix socket.
    #[serde(default)]
    pub wipe: bool,
}

pub const DISKS: Endpoint<(), ListQuery, Empty, List<Disk>> =
    Endpoint::get("/v1/disks", "List disks, sorted by host and path");
pub const DISK: Endpoint<String, Empty, Empty, Disk> =
    Endpoint::get("/v1/disks/{disk}", "Get a disk by ID, ID prefix or path");
pub const ADD_DISK: Endpoint<(), Empty, AddDisk, Disk> =
    Endpoint::post("/v1/disks", Role::Admin, "Add a disk to the host that receives the request")
        .dangerous(&[Danger::irreversible("All data on the disk is destroyed.").when("wipe")]);
pub const LOSE_DISK: Endpoint<String, Empty, DeclareLost, crate::hosts::DeclaredLost> = Endpoint::post(
    "/v1/disks/{disk}/lost",
    Role::Admin,
    "Declare a disk that is out of service permanently lost",
)
.dry_run()
.dangerous(&[
    Danger::irreversible("All copies on the disk are given up, and do not return by themselves."),
    Danger::irreversible("Acknowledged writes that have no other copy are lost.").when("accept_loss"),
    Danger::LOSSES,
]);
pub const EVACUATE_DISK: Endpoint<String, Empty, SetEvacuation, Disk> = Endpoint::put(
    "/v1/disks/{disk}/evacuation",
    Role::Admin,
    "Start or cancel moving all copies off a working disk",
)
.dry_run()
.harmless();
pub const REMOVE_DISK: Endpoint<String, Empty, Empty, Empty> = Endpoint::delete(
    "/v1/disks/{disk}",
    Role::Admin,
    "Permanently remove a disk that is evacuated or out of service, and holds no copies",
)
.dangerous(&[Danger::disruptive("The disk leaves the cluster. You can add it again as an empty disk.")]);
