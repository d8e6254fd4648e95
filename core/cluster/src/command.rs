//! The commands that can be proposed to the control plane, and their results.
//!
//! Most commands are safe to propose twice; see [`Command::is_idempotent`]. A retry either finds its effect
//! in the map and returns the same result, or fails as a stale compare-and-set.
//!
//! The order of variants is part of the log format: append, never insert.

use crate::format::Handling;
use crate::{
    AccessCommand, BackupCommand, BinCommand, CopyCommand, DiskCommand, FenceTarget, Format, HostCommand,
    ImageCommand, NetworkCommand, NewHost, PoolCommand, SessionCommand, SnapshotCommand, TaskCommand, TaskId,
    VmCommand, VolumeCommand,
};
use alloc::{string::String, vec::Vec};
use holdfast_alarm::AlarmChange;
use holdfast_types::{
    ClusterId, DiskIncarnation, Growing, HostId, ProcessIncarnation, SegmentCommand, SegmentCommandResult,
    SnapshotId, Uptime, VmId, VolumeId,
};
use serde::{Deserialize, Serialize};

/// A change to the cluster map, or a batch of changes.
pub type Command = CommandOf<Vec<SingleCommand>>;
/// A command that is not a batch. Batches contain only this type, which bounds the recursion depth of
/// decoding.
pub type SingleCommand = CommandOf<NoBatch>;
/// The result of a command or a batch.
pub type CommandResult = ResultOf<Vec<Result<SingleResult, crate::CommandError>>>;
/// The result of a command that is not a batch.
pub type SingleResult = ResultOf<NoBatch>;

/// An uninhabited type that prevents nested batches from being constructed or decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoBatch {}

impl AsRef<[SingleCommand]> for NoBatch {
    fn as_ref(&self) -> &[SingleCommand] {
        match *self {}
    }
}

impl From<NoBatch> for Vec<SingleCommand> {
    fn from(never: NoBatch) -> Self {
        match never {}
    }
}

/// The control plane's commands, nested by object. `B` is the payload type of a batch.
///
/// In the docs of a variant, "Returns" names the [`ResultOf`] variant that it produces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommandOf<B> {
    /// Names the cluster, admits its first host and creates the pool `default`. Returns `Host`.
    Bootstrap {
        cluster: ClusterId,
        name: String,
        first: NewHost,
    },
    /// Records that an operator has confirmed the format version `to`, which every host supports.
    /// The commands that this version adds may then be proposed.
    RaiseFormat {
        to: Format,
    },
    /// Raises the cluster's uptime. A lower value is ignored.
    CountUptime {
        to: Uptime,
    },
    /// Applies several commands. Each succeeds or fails independently. Returns `Batch`.
    Batch(B),
    /// Applies a batch only if the map is still at `version`. Returns `Batch`.
    AtVersion {
        version: u64,
        commands: B,
    },
    Host(HostCommand),
    Disk(DiskCommand),
    Pool(PoolCommand),
    Volume(VolumeCommand),
    Copy(CopyCommand),
    Session(SessionCommand),
    Vm(VmCommand),
    Image(ImageCommand),
    Network(NetworkCommand),
    Task(TaskCommand),
    Bin(BinCommand),
    Access(AccessCommand),
    Snapshot(SnapshotCommand),
    Backup(BackupCommand),
    /// Changes a segment's ownership or membership. Returns `Segment`.
    Segment(SegmentCommand),
    /// Changes the alarm registry.
    Alarm(Growing<AlarmChange>),
    Placement(crate::PlacementCommand),
    Shutdown(crate::ShutdownCommand),
    Reservation(crate::ReservationCommand),
    Update(crate::UpdateCommand),
}

impl<B: AsRef<[SingleCommand]>> CommandOf<B> {
    /// Returns the first format of the map that has this command, and whether the command may safely be repeated.
    fn handling(&self) -> Handling {
        match self {
            Self::Bootstrap { .. }
            | Self::CountUptime { .. }
            | Self::Segment(SegmentCommand::Grant { .. } | SegmentCommand::Activated { .. }) => {
                Handling::idempotent(Format::FIRST)
            }
            // An older build could decode this command, but would then apply later commands by its own rules.
            // A faulty host may ask for a format before the first, which no build would read.
            Self::RaiseFormat { to } => Handling::idempotent(Format::FIRST.max(*to)),
            Self::Batch(commands) => batch_handling(commands.as_ref()),
            Self::AtVersion { commands, .. } => Handling::once(batch_handling(commands.as_ref()).format),
            Self::Alarm(change) => alarm_handling(change),
            Self::Host(command) => command.handling(),
            Self::Disk(command) => command.handling(),
            Self::Pool(command) => command.handling(),
            Self::Volume(command) => command.handling(),
            Self::Copy(command) => command.handling(),
            Self::Session(command) => command.handling(),
            Self::Vm(command) => command.handling(),
            Self::Image(command) => command.handling(),
            Self::Network(command) => command.handling(),
            Self::Task(command) => command.handling(),
            Self::Bin(command) => command.handling(),
            Self::Access(command) => command.handling(),
            Self::Snapshot(command) => command.handling(),
            Self::Backup(command) => command.handling(),
            Self::Placement(command) => command.handling(),
            Self::Shutdown(command) => command.handling(),
            Self::Reservation(command) => command.handling(),
            Self::Update(command) => command.handling(),
        }
    }

    /// Returns true if the command can be retried after a lost response: the retry gets the same result or is
    /// harmless. For other commands, the retry of a successful attempt would report an error.
    pub fn is_idempotent(&self) -> bool {
        self.handling().is_idempotent
    }

    /// Returns the first format that supports this command. Builds with an older format must not read it.
    pub fn format(&self) -> Format {
        self.handling().format
    }

    /// Returns true if a cluster that has agreed on this format may get the command.
    pub fn is_allowed_in(&self, agreed: Format) -> bool {
        match self {
            CommandOf::RaiseFormat { .. } => true,
            CommandOf::Batch(commands) | CommandOf::AtVersion { commands, .. } => {
                // A batch that raises the format may carry the commands that convert the map.
                let raised = commands.as_ref().iter().fold(agreed, |format, command| match command {
                    CommandOf::RaiseFormat { to } => format.max(*to),
                    _ => format,
                });
                commands.as_ref().iter().all(|command| command.is_allowed_in(raised))
            }
            _ => self.format() <= agreed,
        }
    }
}

impl Command {
    /// Returns the commands of a batch, or this command alone.
    pub fn into_singles(self) -> Vec<SingleCommand> {
        alloc::vec![match self {
            Self::Batch(commands) | Self::AtVersion { commands, .. } => return commands,
            Self::Bootstrap { cluster, name, first } => CommandOf::Bootstrap { cluster, name, first },
            Self::RaiseFormat { to } => CommandOf::RaiseFormat { to },
            Self::CountUptime { to } => CommandOf::CountUptime { to },
            Self::Host(command) => CommandOf::Host(command),
            Self::Disk(command) => CommandOf::Disk(command),
            Self::Pool(command) => CommandOf::Pool(command),
            Self::Volume(command) => CommandOf::Volume(command),
            Self::Copy(command) => CommandOf::Copy(command),
            Self::Session(command) => CommandOf::Session(command),
            Self::Vm(command) => CommandOf::Vm(command),
            Self::Image(command) => CommandOf::Image(command),
            Self::Network(command) => CommandOf::Network(command),
            Self::Task(command) => CommandOf::Task(command),
            Self::Bin(command) => CommandOf::Bin(command),
            Self::Access(command) => CommandOf::Access(command),
            Self::Snapshot(command) => CommandOf::Snapshot(command),
            Self::Backup(command) => CommandOf::Backup(command),
            Self::Segment(command) => CommandOf::Segment(command),
            Self::Alarm(command) => CommandOf::Alarm(command),
            Self::Placement(command) => CommandOf::Placement(command),
            Self::Shutdown(command) => CommandOf::Shutdown(command),
            Self::Reservation(command) => CommandOf::Reservation(command),
            Self::Update(command) => CommandOf::Update(command),
        }]
    }
}

fn batch_handling(commands: &[SingleCommand]) -> Handling {
    Handling {
        format: commands.iter().map(SingleCommand::format).max().unwrap_or_default(),
        is_idempotent: commands.iter().all(SingleCommand::is_idempotent),
    }
}

fn alarm_handling(change: &AlarmChange) -> Handling {
    match change {
        AlarmChange::Evaluated { .. }
        | AlarmChange::Notified { .. }
        | AlarmChange::Acknowledge { .. }
        | AlarmChange::Mute(..)
        | AlarmChange::Unmute { .. }
        | AlarmChange::SetTarget(..)
        | AlarmChange::DeleteTarget { .. } => Handling::idempotent(Format::FIRST),
        AlarmChange::AddTarget(..) => Handling::once(Format::FIRST),
    }
}

/// The result of a successful command. `B` is the result type of a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResultOf<B> {
    /// The change was applied, or was already in effect.
    Done,
    /// ID of the admitted host.
    Host(HostId),
    /// The incarnation assigned to the daemon or gateway.
    Incarnation(ProcessIncarnation),
    /// The disk's current incarnation.
    DiskIncarnation(DiskIncarnation),
    /// ID of the created or attached volume.
    Volume(VolumeId),
    Segment(SegmentCommandResult),
    /// Earlier sessions that must be fenced before this session writes.
    Fence(Vec<FenceTarget>),
    /// The result of each command in a batch.
    Batch(B),
    /// ID of the created VM.
    Vm(VmId),
    /// ID of the started task.
    Task(TaskId),
    /// The snapshots that were begun, one for each volume.
    Snapshots(Vec<SnapshotId>),
}

impl From<SingleResult> for CommandResult {
    fn from(result: SingleResult) -> Self {
        match result {
            SingleResult::Done => Self::Done,
            SingleResult::Host(host) => Self::Host(host),
            SingleResult::Incarnation(run) => Self::Incarnation(run),
            SingleResult::DiskIncarnation(incarnation) => Self::DiskIncarnation(incarnation),
            SingleResult::Volume(volume) => Self::Volume(volume),
            SingleResult::Segment(result) => Self::Segment(result),
            SingleResult::Fence(targets) => Self::Fence(targets),
            SingleResult::Vm(vm) => Self::Vm(vm),
            SingleResult::Task(task) => Self::Task(task),
            SingleResult::Snapshots(snapshots) => Self::Snapshots(snapshots),
            SingleResult::Batch(never) => match never {},
        }
    }
}
