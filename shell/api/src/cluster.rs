//! Cluster-wide status.

use crate::endpoint::{Empty, Endpoint};
use crate::hosts::Host;
use crate::pools::Pool;
use crate::volumes::Volume;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use holdfast_alarm::{Code, ObjectType, Problem, Severity, Subject};

/// The state of the cluster as seen by the responding host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Cluster {
    /// Cluster ID.
    pub cluster: String,
    /// Cluster name.
    pub name: String,
    /// ID of the responding host.
    pub answered_by: u16,
    /// Software version of the responding host.
    pub version: String,
    /// ID of the control plane's leader; null if there is none.
    pub leader: Option<u16>,
    /// True if the control plane has a quorum, as far as this host knows. I/O continues without a quorum.
    pub control_quorum: bool,
    /// Version of the cluster map: the number of commands applied to it.
    pub map_version: u64,
    /// Milliseconds since the responding host last had contact with a control plane quorum. The rest of this
    /// status, except `unreachable_hosts`, is at least this old. Null while there is a quorum, or if there has been none
    /// since the host's daemon started.
    pub map_age_ms: Option<u64>,
    /// IDs of the hosts from which the responding host currently receives no messages. Empty while the
    /// control plane has a quorum.
    pub unreachable_hosts: Vec<u16>,
    /// Overall health.
    pub health: Health,
    /// Current problems, most severe first.
    pub problems: Vec<Problem>,
    /// The problems that follow from another one, as missing copies follow from a dead host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<ProblemEffect>,
    /// Number of segments in each state.
    pub segments: SegmentCounts,
    /// The copies that have yet to be built; null if there are none.
    pub rebuild: Option<Rebuild>,
    /// The answer to the question whether any one failure domain may fail; omitted if no host has a domain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domains: Option<crate::domains::DomainPromise>,
}

/// A problem and its cause, as positions in `problems`, counted from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProblemEffect {
    pub problem: usize,
    /// The start of the chain of causes.
    pub cause: usize,
}

/// The copies that are missing or must leave an evacuating disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Rebuild {
    /// Number of copies.
    pub copies: u64,
    /// Upper bound of their size in bytes.
    pub bytes: u64,
    /// True if the end depends on a host that is away, or on a disk with space.
    pub waiting: bool,
    /// Estimated seconds until the end; null before the first copy is finished, and while waiting or stalled.
    pub remaining_seconds: Option<u64>,
    /// Seconds in which no copy was finished, if that is unusually long.
    pub stalled_seconds: Option<u64>,
}

/// Number of segments in each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SegmentCounts {
    /// Total number of segments.
    pub total: u64,
    /// Segments with all copies in sync and an active owner.
    pub healthy: u64,
    /// Segments that still serve I/O, but have fewer available in-sync copies than configured.
    pub degraded: u64,
    /// Segments with copies that are being resynchronised.
    pub resyncing: u64,
    /// Segments whose writes are blocked.
    pub stalled: u64,
}

/// The state of the cluster, including its hosts, pools and volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Status {
    /// Cluster-wide state.
    #[serde(flatten)]
    pub whole: Cluster,
    /// All hosts.
    pub hosts: Vec<Host>,
    /// All pools.
    pub pools: Vec<Pool>,
    /// All volumes.
    pub volumes: Vec<Volume>,
}

pub const STATUS: Endpoint<(), Empty, Empty, Status> =
    Endpoint::get("/v1/status", "Get the state of the cluster");

/// Overall storage health of a cluster or volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Health {
    /// Everything works, with full redundancy.
    #[default]
    Healthy,
    /// All data is available, but redundancy or performance is reduced, or another problem is critical.
    Degraded,
    /// Some I/O is blocked, or a guest stands still.
    Stalled,
}
