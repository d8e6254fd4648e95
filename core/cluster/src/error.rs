//! Errors for rejected commands. Each points to a problem that the command's proposer must correct. The
//! messages are written for users and state the problem and the allowed values.

use crate::{ObjectType, Shortage, TaskId};
use alloc::{boxed::Box, format, string::String};
use holdfast_types::text::copies_text;
use holdfast_types::{ClusterId, DiskId, HostId, SegmentKey, Size, VmId, VolumeId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The reason why a proposal failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ProposeError {
    /// The cluster rejected the command.
    #[error(transparent)]
    Rejected(#[from] CommandError),
    /// No leader with a majority is available. The command was not applied.
    #[error("the control plane has no majority at present; nothing was changed")]
    Unavailable,
    /// The command may or may not have been applied.
    #[error("the control plane did not answer in time; the change may or may not have been made")]
    Unknown,
    /// The encoded command exceeds the size limit.
    #[error("the command is {bytes} bytes long; the maximum is {max}")]
    TooLong {
        /// Encoded size of the command.
        bytes: usize,
        /// The size limit, in bytes.
        max: usize,
    },
}

/// The reason why a command was rejected. The map is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum CommandError {
    #[error("cluster {have} is already set up")]
    AlreadyBootstrapped { have: ClusterId },
    #[error("the cluster is not set up yet")]
    NotBootstrapped,
    #[error("the {what} name '{name}' is not allowed: {fault}")]
    BadName { what: String, name: String, fault: NameFault },
    #[error("there is {} {what} named '{name}' already", .what.article())]
    NameTaken { what: ObjectType, name: String },
    #[error("there is no {what} named '{name}'")]
    NoSuchName { what: ObjectType, name: String },
    #[error("there is no host {0}")]
    NoSuchHost(HostId),
    #[error("there is no disk {0}")]
    NoSuchDisk(DiskId),
    #[error("there is no volume {0}")]
    NoSuchVolume(VolumeId),
    #[error("segment {}, incarnation {}, is not being deleted", .0.segment, .0.incarnation.0)]
    NoSuchTombstone(SegmentKey),
    #[error("the daemon of {host} is in incarnation {current}, not {given}")]
    StaleHost { host: String, given: u64, current: u64 },
    #[error("disk {disk} is in incarnation {current}, not {given}")]
    StaleDisk { disk: DiskId, given: u32, current: u32 },
    #[error("disk {disk} already belongs to {host}")]
    DiskTaken { disk: DiskId, host: String },
    #[error("{host} still holds {copies} copies of segments on its disks")]
    HostInUse { host: String, copies: usize },
    #[error("{host} is still running")]
    HostAnswers { host: String },
    #[error("{host} answers, so it is not off")]
    HostIsOn { host: String },
    #[error("{host} is a tie-breaker, which only votes")]
    TieBreaker { host: String },
    #[error("virtual machine {name} may still run on {host}")]
    GuestMayRun { name: String, host: String },
    #[error("a takeover time of {seconds} s is not possible: {} to {} s are allowed", crate::TAKEOVER_SECONDS.start(), crate::TAKEOVER_SECONDS.end())]
    BadTakeoverTime { seconds: u64 },
    #[error("disk {disk} still holds {copies} copies of segments")]
    DiskInUse { disk: DiskId, copies: usize },
    #[error("disk {disk} is still in service")]
    DiskServes { disk: DiskId },
    #[error("a volume of {}", size_fault(*.size, *.block, *.max))]
    BadSize { size: u64, block: u64, max: u64 },
    #[error("a volume has 1 to {max} copies, not {copies}")]
    BadCopies { copies: u8, max: u8 },
    #[error(
        "too few hosts have a disk with free space in pool '{pool}': found {have} ({up} up), but a volume \
         with {} needs {need} ({need_up} up)",
        copies_text(*.copies)
    )]
    NotEnoughDisks { pool: String, copies: u8, need: usize, have: usize, up: usize, need_up: usize },
    #[error(
        "a volume of {} is too large for pool '{pool}': with {} the limit is {}, and {} is already \
         provisioned (the limit is {overcommit} times the {} of its disks, divided by the copies)",
        Size(*.asked), copies_text(*.copies), Size(*.limit), Size(*.used), Size(*.raw)
    )]
    PoolTooSmall { pool: String, asked: u64, used: u64, limit: u64, raw: u64, copies: u8, overcommit: u64 },
    #[error("volume '{name}' is {} and cannot shrink to {}; volumes can only grow", Size(*.current), Size(*.asked))]
    CannotShrink { name: String, current: u64, asked: u64 },
    #[error("this join token is not known to the cluster")]
    NoSuchToken,
    #[error("this join token was already used by {by}")]
    TokenUsed { by: String },
    #[error("this join token has expired")]
    TokenExpired,
    #[error("the session {session} on {host} is not the one registered")]
    NoSuchSession { host: String, session: u64 },
    #[error("the CHAP secret has {bytes} bytes; {min} to {max} are allowed")]
    BadChapSecret { bytes: usize, min: usize, max: usize },
    #[error("the {what} is {bytes} bytes long, at most {max} are allowed")]
    TooLong { what: String, bytes: usize, max: usize },
    #[error("no more {what} can be added: {limit} is the limit")]
    LimitReached { what: String, limit: usize },
    #[error("a batch may not hold another batch")]
    NestedBatch,
    #[error("acknowledged writes in {segments} segments may have no other copy")]
    WouldLose { segments: usize },
    #[error(
        "volume '{name}' has nothing to salvage: {gone} of its segments have no in-sync copy left, and the \
         others have enough copies that were not declared lost"
    )]
    NothingToSalvage { name: String, gone: usize },
    #[error("the virtual machine no longer exists")]
    NoSuchVm(VmId),
    #[error("virtual machine {name} is running")]
    VmRuns { name: String },
    #[error("disk {name} is read-only, which a SATA disk cannot be")]
    ReadOnlySata { name: String },
    #[error("virtual machine {name} could not boot, because UEFI has no driver for the bus {} of its first disk", bus.name())]
    Unbootable { name: String, bus: crate::DiskBus },
    #[error("a device of the type {model} cannot be plugged in while virtual machine {name} runs")]
    NotHotPluggable { name: String, model: String },
    #[error("{cpus} CPUs cannot be divided into sockets of {cores} cores")]
    UnevenSockets { cpus: u16, cores: u16 },
    #[error("virtual machine {name} was stopped, restarted or migrated in the meantime")]
    StaleVm { name: String },
    #[error("volume '{name}' is {used_by}")]
    VolumeUsed { name: String, used_by: String },
    #[error("volume '{name}' has a SCSI reservation or registered keys")]
    VolumeReserved { name: String },
    #[error("a virtual machine has {min} to {max} {what}, not {given}")]
    BadVm { what: VmResource, given: u64, min: u64, max: u64 },
    #[error("there is no task {}", .0.0)]
    NoSuchTask(TaskId),
    #[error("image {name} is still being created")]
    ImageUnfinished { name: String },
    #[error("{name} is an ISO, which belongs in a CD-ROM drive and cannot be a hard disk")]
    IsoAsHardDisk { name: String },
    #[error("virtual machine {name} is already migrating")]
    VmMigrates { name: String },
    #[error("'{0}' is not a valid network device name: use 1 to 15 characters, without '/', ':' or spaces")]
    BadDevice(String),
    #[error("there is no VLAN {0}: they are numbered from 1 to 4094")]
    BadVlan(u16),
    #[error("{uplink} already belongs to network {network}")]
    UplinkTaken { uplink: String, network: String },
    #[error("bridge {bridge} has a name that Holdfast keeps for the bridges that it creates")]
    ReservedBridge { bridge: String },
    #[error("an interface on the built-in network cannot have a rate limit")]
    RateOnUserNetwork,
    #[error("network {name} is used by virtual machine {vm}")]
    NetworkUsed { name: String, vm: String },
    #[error("virtual machine {name} is still being created")]
    VmUnfinished { name: String },
    #[error("virtual machine {vm} has no {what}")]
    NoSuchDevice { vm: String, what: String },
    #[error("image {name} is a CD-ROM of virtual machine {vm}")]
    ImageUsed { name: String, vm: String },
    #[error("a request with the same idempotency key was already made")]
    RequestKnown,
    #[error("the cluster has changed meanwhile")]
    MapChanged,
    #[error("a snapshot of volume {name} is being taken")]
    SnapshotPending { name: String },
    #[error("the snapshot was deleted, or took too long")]
    SnapshotGone,
    #[error("volume {name} is being rolled back")]
    RollbackRuns { name: String },
    #[error("the rollback, restore or creation of volume {name} was interrupted")]
    RollbackUnfinished { name: String },
    #[error("a chain of clones can have at most {max} links")]
    ChainTooLong { max: usize },
    #[error("volume {name} is not a clone, or is flattened already")]
    NotAClone { name: String },
    #[error("volume {name} was salvaged while it was flattened, and may have lost copied blocks")]
    SalvagedMeanwhile { name: String },
    #[error("a schedule {0}")]
    BadSchedule(String),
    #[error("backup target {name} is used by {used_by}")]
    BackupTargetUsed { name: String, used_by: String },
    #[error("task {} is running, and must end first", .0.0)]
    TaskRuns(crate::TaskId),
    #[error("backup target {name} is not pruned while it has damage")]
    BackupTargetDamaged { name: String },
    #[error("backup target {target} already has this location or this repository")]
    RepositoryTaken { target: String },
    #[error("virtual machine {vm} already has the MAC address {mac} on network {network}")]
    MacTaken { mac: String, network: String, vm: String },
    #[error("too little space: the job {0}")]
    NoSpace(Box<Shortage>),
    #[error("the pool 'default' cannot be deleted, because the first disks of new hosts join it")]
    DefaultPool,
    #[error("pool '{name}' still holds volume '{volume}'")]
    PoolHasVolume { name: String, volume: String },
    #[error("pool '{name}' still has disk {disk} of {host}")]
    PoolHasDisk { name: String, disk: DiskId, host: String },
    #[error("virtual machine {name} has the same UUID or continues the same backups")]
    UuidTaken { name: String },
    #[error("{0} was expelled")]
    HostExpelled(String),
    #[error("a trust reset is in progress")]
    TrustResetRuns,
    #[error("the user was removed or reset in the meantime")]
    UserChanged,
    #[error("this code was already used")]
    CodeUsed,
    #[error("a trust reset locks out the hosts that are down, and the others are no majority of the voters")]
    TrustNeedsMajority,
    #[error("{host} was expelled or removed, and cannot rejoin")]
    CannotRejoin { host: String },
    #[error("{host} keeps its key, because the other running hosts are no majority of the voters")]
    RejoinNeedsMajority { host: String },
    #[error("task {} is restoring this backup", .0.0)]
    BackupIsRead(crate::TaskId),
    #[error("task {} is rehearsing a backup, and only one rehearsal runs at a time", .0.0)]
    RehearsalRuns(crate::TaskId),
    #[error("the interval or the wait of the rehearsal is out of range")]
    BadRehearsal,
    #[error("this cluster knows no last backup of virtual machine {name} in target {target}")]
    NothingToRehearse { name: String, target: String },
    #[error("virtual machine {name} is the temporary copy of a rehearsal, and cannot be changed")]
    VmIsRehearsal { name: String },
    #[error("virtual machine {name} cannot start after itself")]
    StartsAfterItself { name: String },
    #[error(
        "virtual machine {name} cannot start after {other}, because {other} already starts later than {name}"
    )]
    StartCycle { name: String, other: String },
    #[error("volume '{name}' has {}, and would be less safe with fewer", copies_text(*.copies))]
    WouldLower { name: String, copies: u8 },
    #[error("volume '{name}' is the origin of clone '{clone}', which has {}", copies_text(*.copies))]
    CloneHasMoreCopies { name: String, clone: String, copies: u8 },
    #[error("in {segments} of the segments of volume '{name}', too few copies are in sync and undamaged")]
    TooFewInSync { name: String, segments: usize },
    #[error("earlier copies of volume '{name}' are still being freed")]
    CopiesAreFreed { name: String },
    #[error("the copies of volume '{name}' differ")]
    CopiesDiffer { name: String },
    #[error("{host} is down, or has no in-sync copy of a segment of volume '{name}' whose copies differ")]
    NothingToResolve { name: String, host: String },
    #[error("the copies of volume '{name}' are not known to differ")]
    CopiesAreEqual { name: String },
    #[error("rule {name} is not possible: {fault}")]
    BadRule { name: String, fault: crate::RuleFault },
    #[error("the cluster shuts down, or waits for its hosts after a shutdown")]
    ClusterIsShutDown,
    #[error("the shutdown can no longer be cancelled")]
    ShutdownGoesOn,
    #[error("virtual machine {name} would now break the strict rule {rule} on {host}")]
    BreaksRule { name: String, rule: String, host: String },
    #[error("this change needs the new version's format, and the upgrade is not confirmed yet")]
    FormatNotAgreed,
    #[error("another update is running, or has stopped")]
    UpdateIsOpen,
    #[error("disk {disk} of {host} may hold a newer copy, which the recovery has forgotten")]
    MayHoldNewerCopy { disk: DiskId, host: String },
    #[error(
        "the journal of {name} has no room for {what}; each GiB of a volume takes room there, even while empty"
    )]
    JournalFull { disk: DiskId, name: String, what: String },
    #[error(
        "{host} has too little memory for these copies; each GiB of a volume takes memory, even while empty"
    )]
    MemoryFull { host: String },
    #[error("pool {pool} has no working disk with space on which the lost segments can be created again")]
    NoDiskForLostSegments { pool: String },
    #[error("a clone cannot have more copies than its origin {name}, which has {copies}")]
    OriginHasFewerCopies { name: String, copies: u8 },
    #[error("virtual machine {vm} runs on network {name}, and the change would interrupt its connections")]
    NetworkHasGuests { name: String, vm: String },
    #[error("template {name} and its volumes cannot be changed")]
    TemplateIsFixed { name: String },
    #[error(
        "pool '{pool}' has space for only {have} of {} ({up} on hosts that are up), because a failure domain may hold \
         only {limit}, and a host without a domain holds none",
        copies_text(*.copies)
    )]
    NotEnoughDomains { pool: String, copies: u8, limit: usize, have: usize, up: usize },
    #[error(
        "a volume of {} is too large for pool '{pool}': with {} its smaller failure domains set a limit of {}, and {} \
         is already provisioned",
        Size(*.asked), copies_text(*.copies), Size(*.limit), Size(*.used)
    )]
    DomainTooSmall { pool: String, asked: u64, used: u64, limit: u64, copies: u8 },
    #[error(
        "a volume in two rooms cannot have {copies} copies: one room could then acknowledge writes alone, and they \
         would be lost with it"
    )]
    TooManyCopiesForTwoRooms { copies: u8 },
    #[error("the import of virtual machine {name} is unfinished, so its disks lack data")]
    ImportUnfinished { name: String },
    #[error("{host} no longer has enough free memory for virtual machine {name}")]
    MemoryTaken { name: String, host: String },
}

/// A part of a VM whose amount is limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VmResource {
    Processors,
    Memory,
    Cdroms,
    Disks,
    Interfaces,
    Predecessors,
    Wait,
    ReadyDelay,
}

impl core::fmt::Display for VmResource {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(match self {
            Self::Processors => "processors",
            Self::Memory => "MiB of memory",
            Self::Cdroms => "CD-ROMs",
            Self::Disks => "disks",
            Self::Interfaces => "network interfaces",
            Self::Predecessors => "predecessors in the start order",
            Self::Wait => "seconds to wait for its predecessors",
            Self::ReadyDelay => "seconds of delay before it is ready",
        })
    }
}

fn size_fault(size: u64, block: u64, max: u64) -> String {
    match size > max {
        true => format!("{} is too large: the maximum is {}", Size(size), Size(max)),
        // Print the exact size, because a rounded size would look valid.
        false => format!("{size} bytes is not possible: sizes are positive multiples of {}", Size(block)),
    }
}

/// The reason why a name is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum NameFault {
    #[error("it is empty; 1 to 63 characters are allowed")]
    Empty,
    #[error("it has {chars} characters; 1 to 63 are allowed")]
    TooLong {
        /// Length of the name, in characters.
        chars: usize,
    },
    #[error("it contains '{bad}'; a to z, 0 to 9 and '-' are allowed")]
    BadCharacter {
        /// The first invalid character.
        bad: char,
    },
    #[error("it would be taken for an ID")]
    Number,
    #[error("events use it for the cluster itself or a built-in user")]
    Reserved,
}

const _: () = assert!(crate::MAX_NAME_CHARS == 63, "the messages above name this number");
const _: () =
    assert!(crate::MAX_DEVICE_BYTES == 15 && *holdfast_settings::VLAN_IDS.end() == 4094, "these, too");
