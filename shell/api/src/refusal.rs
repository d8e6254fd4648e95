//! Converts rejected control plane commands into API errors. The message comes from the control plane; this
//! module adds a kind and a hint for every rejection. The real node and the fake cluster both use this
//! mapping.

use crate::error::{ApiError, ErrorKind};
use crate::volumes::Session;
use holdfast_cluster::CommandError;

impl From<CommandError> for ApiError {
    fn from(error: CommandError) -> Self {
        let (kind, next) = kind_and_hint(&error);
        let said = ApiError::new(kind, error.to_string()).hint(next);
        match field(&error) {
            Some(field) => said.field(field),
            None => said,
        }
    }
}

/// Returns the request field that caused the error, if any.
fn field(error: &CommandError) -> Option<&'static str> {
    use CommandError as E;
    Some(match error {
        E::BadName { .. } | E::NameTaken { .. } => "name",
        E::BadSize { .. } | E::PoolTooSmall { .. } | E::CannotShrink { .. } => "size",
        E::BadCopies { .. } | E::NotEnoughDisks { .. } => "copies",
        E::BadChapSecret { .. } => "secret",
        E::BadDevice(_) | E::UplinkTaken { .. } => "uplink",
        E::BadVlan(_) => "vlan",
        E::BadVm { what, .. } if what == "processors" => "cpus",
        E::BadVm { what, .. } if what.contains("memory") => "memory",
        _ => return None,
    })
}

/// Maximum number of initiators listed in a "volume in use" error.
const MAX_LISTED_INITIATORS: usize = 5;

impl ApiError {
    /// Returns the error for deleting a volume that still has sessions.
    pub fn in_use(volume: &str, sessions: &[Session]) -> Self {
        let one = |s: &Session| match s.initiator.as_str() {
            "" => format!("a client over {} through node {}", s.protocol, s.node),
            name => format!("{name} through node {}", s.node),
        };
        let mut who: Vec<String> = sessions.iter().take(MAX_LISTED_INITIATORS).map(one).collect();
        if let more @ 1.. = sessions.len().saturating_sub(MAX_LISTED_INITIATORS) {
            who.push(format!("{more} more"));
        }
        Self::new(ErrorKind::Conflict, format!("volume {volume:?} is in use: {}", who.join(", ")))
            .hint("disconnect them first, or add --disconnect")
    }
}

fn kind_and_hint(error: &CommandError) -> (ErrorKind, String) {
    use CommandError as E;
    use ErrorKind::{Conflict, Invalid, NotFound, Refused, TokenExpired, TokenUsed, Unauthorized};
    let another_token = "make another one with `holdfast token create` on a node of the cluster";
    let (kind, next) = match error {
        E::BadName { .. } | E::BadSize { .. } | E::BadCopies { .. } | E::BadChapSecret { .. } => {
            (Invalid, "choose another one")
        }
        E::TooLong { .. } => (Invalid, "give a shorter one"),
        E::NameTaken { what, .. } if what == "node" => {
            (Conflict, "hosts made from one image have one name: give this one another with --node-name")
        }
        E::NameTaken { .. } => (Conflict, "choose another name"),
        E::DiskTaken { .. } => (Conflict, "use another disk"),
        E::NoSuchName { what, .. } => return (NotFound, list_hint(what)),
        E::NoSuchNode(_) => return (NotFound, list_hint("node")),
        E::NoSuchDisk(_) => return (NotFound, list_hint("disk")),
        E::NoSuchVolume(_) => return (NotFound, list_hint("volume")),
        E::NotEnoughDisks { have, need, .. } if have < need => {
            (Refused, "ask for fewer copies, or add a disk on another node (`holdfast disk add` there)")
        }
        E::NotEnoughDisks { .. } => (Refused, "start the others; `holdfast node ls` has them"),
        E::PoolTooSmall { .. } => (Refused, "make it smaller, or add disks with `holdfast disk add`"),
        E::CannotShrink { .. } => (Refused, "make a smaller volume and copy to it what is to stay"),
        E::LimitReached { .. } => (Refused, "remove what is not needed; unused join tokens end within a day"),
        E::NodeAnswers { node } => {
            return (Refused, format!("stop it first: `holdfast node stop {node}`"));
        }
        E::NodeInUse { .. } => (
            Refused,
            "they get another place once it has been away for a while; `holdfast status` says what that waits for",
        ),
        E::DiskInUse { .. } => {
            (Refused, "they are placed anew by themselves; `holdfast status` says what that waits for")
        }
        E::DiskServes { .. } => (
            Refused,
            "only a disk that is failed or missing, or whose node does not answer, is removed; given up also one that is slow",
        ),
        E::WouldLose { .. } => (
            Refused,
            "bring back its host, or put its disks and data folder into another one, if at all possible; else add --accept-loss",
        ),
        E::NothingToSalvage { name, .. } => {
            return (Refused, format!("`holdfast volume show {name}` has its copies"));
        }
        E::NoSuchToken => (Unauthorized, another_token),
        E::TokenUsed { .. } => (TokenUsed, another_token),
        E::TokenExpired => (TokenExpired, another_token),
        E::NotBootstrapped => (Refused, "its first node is about to do that: try again in a moment"),
        E::BadVm { .. } => (Invalid, "choose another number"),
        E::NoSuchVm(_) => return (NotFound, list_hint("virtual machine")),
        E::NoSuchTask(_) => return (NotFound, list_hint("task")),
        E::VmRuns { name } => {
            return (Conflict, format!("stop it first, with `holdfast vm stop {name}`, or add --force"));
        }
        E::VmMigrates { .. } => (Conflict, "`holdfast task ls` says how far it is"),
        E::VolumeUsed { .. } => (Conflict, "delete that instead: its volume goes with it"),
        E::BadDevice(_) => (Invalid, "`ip -brief link` lists a host's devices"),
        E::BadVlan(_) => (Invalid, "choose another number"),
        E::UplinkTaken { .. } => (Conflict, "use that network, or another device or VLAN"),
        E::NetworkUsed { vm, .. } => {
            return (Conflict, format!("delete that first: `holdfast vm rm {vm}`"));
        }
        E::NoSuchDevice { vm, .. } => {
            return (NotFound, format!("`holdfast vm show {vm}` lists what it has"));
        }
        E::ImageUsed { vm, .. } => {
            return (Conflict, format!("take it out first: `holdfast vm set {vm} --no-cdrom`"));
        }
        E::VmUnfinished { .. } | E::ImageUnfinished { .. } => {
            (Conflict, "`holdfast task ls` says how far it is")
        }
        E::RequestKnown => (Conflict, "the first attempt is under way: ask for its result in a moment"),
        E::MapChanged => (ErrorKind::Changed, "look at it again, then decide"),
        // Give only a generic hint. These errors normally go to daemons that acted on stale information, not
        // to operators.
        E::AlreadyBootstrapped { .. }
        | E::StaleNode { .. }
        | E::StaleDisk { .. }
        | E::NoSuchTombstone(_)
        | E::StaleVm { .. }
        | E::NoSuchSession { .. }
        | E::NestedBatch => (Refused, "try again; `holdfast events` may say more"),
    };
    (kind, next.to_owned())
}

/// Returns a hint with the command that lists objects of this kind.
pub(crate) fn list_hint(what: &str) -> String {
    match what {
        "mute" => "`holdfast alarm mutes` lists what there is".to_owned(),
        "target of alarms" => "`holdfast alarm target ls` lists what there is".to_owned(),
        _ => format!("`holdfast {} ls` lists what there is", noun(what)),
    }
}

/// Returns the API path that lists objects of this kind.
pub(crate) fn list_path(what: &str) -> String {
    format!("/v1/{}s", noun(what))
}

fn noun(what: &str) -> &str {
    match what {
        "virtual machine" => "vm",
        "API token" => "api-token",
        "target of alarms" => "alarm-target",
        other => other,
    }
}
