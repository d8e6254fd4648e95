//! The events that a host logs, with their texts (docs/design/alarms.md#events).
//!
//! A new event is a variant and a match arm in the file of its family. A new `kind` word also needs a place in
//! `audience.rs`. Scripts and `tools/diagnose` read these words, so they never change. This crate does not store events
//! or draw conclusions (see core/why).
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod alarm;
mod audience;
mod audit;
mod control;
mod entry;
mod host;
mod network;
mod people;
mod request;
mod reservation;
mod storage;
mod update;
mod vm;

pub use alarm::AlarmEvent;
pub use audience::Audience;
pub use audit::{AccessAction, BackupAction, ClusterAction, JoinTokenName, SnapshotAction, VolumeAction};
pub use control::{DatabaseEvent, Exclusion, LeaderEvent, MemberEvent, RAFT_STATE_LOST};
pub use entry::{Entry, EventLevel, Hosts, Object};
pub use host::{HostEvent, Liveness};
pub use network::{ConnectionEvent, PathChange, RelayCause};
pub use people::{LoginFault, PeopleAction};
pub use request::{Channel, ChannelEvent, Outcome, RequestEvent};
pub use reservation::ReservationEvent;
pub use storage::{CopyEvent, DiskEvent, DiskRecovery, RebuildCause, StallEvent};
pub use update::UpdateEvent;
pub use vm::{Exit, PowerRequest, VmEvent};

use alloc::string::String;
use holdfast_alarm::{Code, Subject};
use serde::{Deserialize, Serialize};

/// An event of any family.
#[derive(Clone, Debug)]
pub enum Event {
    Vm { name: String, event: VmEvent },
    Host(HostEvent),
    Stall(StallEvent),
    Cluster(ClusterAction),
    Volume(VolumeAction),
    Snapshot(SnapshotAction),
    Backup(BackupAction),
    Access(AccessAction),
    People(PeopleAction),
    Alarm(AlarmEvent),
    Database(DatabaseEvent),
    Member(MemberEvent),
    Leader(LeaderEvent),
    Disk(DiskEvent),
    Copy(CopyEvent),
    Path(PathChange),
    Connection(ConnectionEvent),
    Reservation(ReservationEvent),
    Update(UpdateEvent),
    Request(RequestEvent),
    Channel(ChannelEvent),
}

/// An event that `holdfast why` reads. The log stores it as JSON beside its texts, so renaming a variant or a
/// field hides the earlier events from `holdfast why`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Clue {
    Vm {
        name: String,
        event: VmEvent,
    },
    Host(HostEvent),
    Stall(StallEvent),
    /// An initiator has removed the SCSI keys of others.
    KeysRemoved(holdfast_types::VolumeId),
    /// A fault that the event's texts describe. If it lasts or gets worse, it becomes the problem `code`.
    Fault {
        code: Code,
        subject: Subject,
    },
}

impl Event {
    /// Converts the event into an entry for the log.
    pub fn describe(self, hosts: &Hosts) -> Entry {
        let entry = match self {
            Self::Vm { name, event } => {
                event.clone().describe(&name, hosts).about("vm", &name).with_clue(Clue::Vm { name, event })
            }
            Self::Host(event) => event.clone().describe(hosts).with_clue(Clue::Host(event)),
            Self::Stall(event) => event.clone().describe().with_clue(Clue::Stall(event)),
            Self::Cluster(event) => event.describe(hosts),
            Self::Volume(event) => event.describe(hosts),
            Self::Snapshot(event) => event.describe(),
            Self::Backup(event) => event.describe(),
            Self::People(event) => event.describe(),
            Self::Access(event) => event.describe(),
            Self::Alarm(event) => event.describe(hosts),
            Self::Database(event) => event.describe(hosts).by("control"),
            Self::Member(event) => event.describe(hosts),
            Self::Leader(event) => event.describe(hosts).by("control"),
            Self::Disk(event) => event.describe(),
            Self::Copy(event) => event.describe(hosts),
            Self::Path(event) => event.describe(hosts).by("network"),
            Self::Connection(event) => event.describe(hosts),
            Self::Update(event) => event.describe(hosts),
            Self::Reservation(event) => event.describe(),
            Self::Request(event) => event.describe(),
            Self::Channel(event) => event.describe(),
        };

        Entry { host_name: hosts.own_name(), ..entry }
    }
}

macro_rules! event_from {
    ($($family:ty => $wrap:expr,)*) => {$(
        impl From<$family> for Event {
            fn from(event: $family) -> Self {
                $wrap(event)
            }
        }
    )*};
}

event_from! {
    HostEvent => Self::Host,
    StallEvent => Self::Stall,
    ClusterAction => Self::Cluster,
    VolumeAction => Self::Volume,
    SnapshotAction => Self::Snapshot,
    BackupAction => Self::Backup,
    AccessAction => Self::Access,
    PeopleAction => Self::People,
    AlarmEvent => Self::Alarm,
    DatabaseEvent => Self::Database,
    MemberEvent => Self::Member,
    LeaderEvent => Self::Leader,
    DiskEvent => Self::Disk,
    CopyEvent => Self::Copy,
    PathChange => Self::Path,
    ConnectionEvent => Self::Connection,
    ReservationEvent => Self::Reservation,
    UpdateEvent => Self::Update,
    RequestEvent => Self::Request,
    ChannelEvent => Self::Channel,
}
