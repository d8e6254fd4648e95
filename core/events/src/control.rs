//! The control plane: its database, its members and its leader.

use crate::entry::{Entry, Hosts, error, info, warning};
use alloc::{format, string::String, vec::Vec};
use core::time::Duration;
use holdfast_alarm::{Code, ObjectType};
use holdfast_types::HostId;

/// Explanation and advice for a host that has lost its Raft state.
pub const RAFT_STATE_LOST: &str = "this host's control plane database is damaged or missing: the host is \
    inactive until other hosts that form a majority readmit it; its disks and their copies are untouched \
    (in a cluster of two hosts, see `holdfast recover --help` on the other host)";

/// The reason why a host is no longer a cluster member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exclusion {
    Removed,
    /// `holdfast recover` on another host has replaced the Raft group.
    Superseded,
}

impl Exclusion {
    /// Returns the explanation and advice for the operator.
    pub const fn advice(self) -> &'static str {
        match self {
            Self::Removed => {
                "this host was removed from the cluster and no longer serves requests: stop its \
                 daemon; to reuse the host, join it again with an empty data directory"
            }
            Self::Superseded => {
                "this host's control plane is obsolete, because it was recovered on another host: \
                 stop this daemon, then run on this host the `holdfast recover --follow` command that \
                 `holdfast events --last 10000` shows there"
            }
        }
    }
}

/// A fault of the control plane's database, or its end.
#[derive(Clone, Debug)]
pub enum DatabaseEvent {
    Missing,
    Damaged { damage: String, saved_as: String },
    Repaired { damage: String, saved_as: String },
    WriteFailed { reason: String },
    WriteRecovered { after: Duration },
    Reverted { host: HostId },
}

impl DatabaseEvent {
    pub(crate) fn describe(self, hosts: &Hosts) -> Entry {
        match self {
            Self::Missing => error("control-state-lost", RAFT_STATE_LOST)
                .because("the control plane database is missing or empty")
                .sign_of(Code::ControlStateLost, ObjectType::Host, hosts.own()),
            Self::Damaged { damage, saved_as } => error("control-state-lost", RAFT_STATE_LOST)
                .because(format!("the control plane database is damaged ({damage}), saved as {saved_as}"))
                .sign_of(Code::ControlStateLost, ObjectType::Host, hosts.own()),
            Self::Repaired { damage, saved_as } => warning(
                "control-state-repaired",
                "the control plane database was repaired from its second file; nothing was lost",
            )
            .because(format!("one file is damaged ({damage}), saved as {saved_as}"))
            .sign_of(Code::ControlStateLost, ObjectType::Host, hosts.own()),
            Self::WriteFailed { reason } => error(
                "control-write-failed",
                "cannot write the control plane database; this host continues with its last known state",
            )
            .because(reason)
            .sign_of(Code::ControlWriteFailed, ObjectType::Host, hosts.own()),
            Self::WriteRecovered { after } => info(
                "control-write-recovered",
                format!("the control plane database is writable again after {} ms", after.as_millis()),
            ),
            Self::Reverted { host } => error(
                "control-reverted",
                format!("{} has lost control plane changes that it had acknowledged", hosts.name(host)),
            )
            .because(
                "its disk lost flushed writes, or the host or the database was restored to an earlier \
                 state; the changes are sent again, but changes lost on two hosts at once may be \
                 unrecoverable",
            )
            .sign_of(Code::ControlStateLost, ObjectType::Host, host),
        }
    }
}

/// A change to the members of the control plane.
#[derive(Clone, Debug)]
pub enum MemberEvent {
    Excluded {
        exclusion: Exclusion,
    },
    Readmitted,
    VoterReplaced {
        from: HostId,
        to: HostId,
    },
    VoteChanged {
        host: HostId,
        has_vote: bool,
    },
    LostHostRunning {
        host: HostId,
    },
    /// A step of `holdfast recover`.
    Recovery {
        step: String,
    },
}

impl MemberEvent {
    pub(crate) fn describe(self, hosts: &Hosts) -> Entry {
        match self {
            Self::Excluded { exclusion } => {
                let kind = match exclusion {
                    Exclusion::Removed => "host-was-removed",
                    Exclusion::Superseded => "host-was-superseded",
                };
                error(kind, exclusion.advice()).because("reported by another host")
            }
            Self::Readmitted => info("host-readmitted", "this host has rejoined the control plane")
                .by("control")
                .because("a majority of the other hosts readmitted it"),
            Self::VoterReplaced { from, to } => {
                info("voter-replaced", format!("{} votes in place of {}", hosts.name(to), hosts.name(from)))
                    .by("control")
                    .because("voters must be up, and spread over the failure domains")
            }
            Self::VoteChanged { host, has_vote } => {
                let verb = if has_vote { "now votes" } else { "no longer votes" };
                info("vote-changed", format!("{} {verb}", hosts.name(host)))
                    .by("control")
                    .because("voters must be up, and no failure domain may have half of the votes")
            }
            Self::LostHostRunning { host } => error(
                "lost-host-running",
                format!("{} is running with an obsolete control plane", hosts.name(host)),
            )
            .by("control")
            .because(
                "it was declared lost in `holdfast recover`; stop its daemon, then run on that host \
                         the `holdfast recover --follow` command that `holdfast events --last 10000` \
                         shows; add --discard if it reports newer state",
            ),
            Self::Recovery { step } => warning("control-recovery", step)
                .by("local-admin")
                .because("the control plane lost its majority"),
        }
    }
}

/// A decision of the leader, or an obstacle to leading.
#[derive(Clone, Debug)]
pub enum LeaderEvent {
    Directed { down: Vec<HostId>, up: Vec<HostId>, grants: usize, took: Duration },
    ResignedStuck,
    ResignedDeaf,
    ResignedSlow,
    SpaceReclaimed { deletion: String },
    NoMajority { failure: String },
    DaemonPaused { silence: Duration },
}

impl LeaderEvent {
    pub(crate) fn describe(self, hosts: &Hosts) -> Entry {
        match self {
            Self::Directed { down, up, grants, took } => {
                let [down, up] =
                    [down, up].map(|ids| Vec::from_iter(ids.into_iter().map(|id| hosts.name(id))).join(", "));
                warning("directed", format!("down: [{down}], up: [{up}], {grants} grants"))
                    .because(format!("this host is the leader; took {} ms", took.as_millis()))
            }
            Self::ResignedStuck => warning("leadership-transferred", "this host transferred leadership")
                .because("one of its threads is stuck"),
            Self::ResignedDeaf => warning(
                "leadership-transferred",
                "this host transferred leadership: it receives no heartbeats from a majority",
            )
            .because(
                "the other hosts answer its requests; check that this host's firewall accepts their \
                 connections",
            ),
            Self::ResignedSlow => warning(
                "leadership-transferred",
                "this host transferred leadership: writes to its control plane database are slow",
            )
            .because("the disk that holds its data directory is slow"),
            Self::SpaceReclaimed { deletion } => warning("space-reclaimed", deletion),
            Self::NoMajority { failure } => warning("no-majority", failure),
            Self::DaemonPaused { silence } => warning(
                "daemon-paused",
                format!("this host sent no heartbeats for {:.1} s", silence.as_secs_f64()),
            )
            .because("its daemon got no processor time; other hosts may have declared it dead"),
        }
    }
}
