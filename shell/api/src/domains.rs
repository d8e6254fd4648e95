//! Failure domains: the racks or rooms whose hosts may fail together.

use crate::danger::Danger;
use crate::endpoint::{Empty, Endpoint, Role};
use crate::hosts::{DeclareLost, DeclaredLost};
use crate::maintenance::VmRelocation;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The answer to the question whether any one failure domain may fail.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DomainPromise {
    /// True if the cluster spreads over failure domains.
    pub spread: bool,
    /// True if the loss of any one domain would lose no write, and all VMs with high availability would return.
    pub any_may_fail: bool,
    /// The things that are missing, causes first. Empty if any one domain may fail.
    pub obstacles: Vec<DomainObstacle>,
    /// A text that names the volumes with one copy, to which the promise does not apply; omitted if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exempt: Option<String>,
}

/// A reason why some failure domain must not fail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DomainObstacle {
    /// The kind of obstacle.
    pub code: DomainObstacleCode,
    /// The description.
    pub text: String,
    /// The next step.
    pub advice: String,
}

/// The kind of a reason why some failure domain must not fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DomainObstacleCode {
    /// The cluster does not spread over domains.
    SpreadOff,
    /// The hosts are in fewer than two domains.
    TooFewDomains,
    /// Two domains have no tie-breaker outside them.
    NoTieBreaker,
    /// A host has no domain.
    HostWithoutDomain,
    /// The responding voters outside a domain are no majority.
    Votes,
    /// A pool has too few domains for the copies of a volume.
    VolumeUnspreadable,
    /// Copies have yet to move.
    CopiesMisplaced,
    /// Too few copies outside a domain are current.
    CopiesMissing,
    /// A VM with high availability needs a volume with one copy.
    VmOnOneCopy,
    /// The other domains lack the memory, a network or a CPU model for a VM.
    Capacity,
    /// Strict rules keep a VM off all hosts in the other domains.
    StrictRule,
    /// Two hosts reach each other only through a third.
    BrokenPath,
    /// A host is stopping, or an update may restart one.
    PlannedStop,
    /// A disk is nearly full, so its copies may refuse writes.
    DiskFull,
    /// A VM would wait for the confirmation that its host is off.
    NeedsConfirmation,
    /// High availability is disarmed.
    HaDisarmed,
    /// The cluster shuts down, or waits for its hosts.
    ClusterShutdown,
    /// The responding host cannot confirm that its knowledge is current.
    Unconfirmed,
    /// A kind that only a later release knows.
    #[serde(other)]
    Other,
}

/// All failure domains of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Domains {
    /// The promise; null if no host has a domain.
    pub promise: Option<DomainPromise>,
    /// The domains, sorted by name.
    pub domains: Vec<Domain>,
    /// The moves that remain; null unless the cluster spreads over domains.
    pub plan: Option<SpreadPlan>,
}

/// A rack or room.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Domain {
    /// The domain's name.
    pub name: String,
    /// The names of its hosts.
    pub hosts: Vec<String>,
    /// Number of its hosts that respond.
    pub hosts_up: usize,
    /// Number of its hosts that vote in the control plane.
    pub votes: usize,
    /// Bytes of memory that virtual machines may use on its hosts.
    pub memory: u64,
    /// The part of `memory` that no virtual machine takes.
    pub free_memory: u64,
    /// Its part of each pool in which it has disks.
    pub pools: Vec<DomainPool>,
}

/// The disks that one failure domain has in one pool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DomainPool {
    /// The pool's name.
    pub name: String,
    /// Size in bytes, without failed and missing disks.
    pub size: u64,
    /// Free space in bytes.
    pub free: u64,
    /// Number of segment copies.
    pub copies: u64,
}

/// The moves that spread the copies over the failure domains.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SpreadPlan {
    /// Number of copies that have to move.
    pub copies: u64,
    /// Their approximate size in bytes.
    pub bytes: u64,
    /// True if the domains have the space for the moves.
    pub has_space: bool,
    /// The volumes that stay unprotected, because they have one copy, or their pools have too few domains.
    pub unprotected_volumes: Vec<String>,
    /// The same facts in sentences, with the domains that lack space.
    pub sentences: Vec<String>,
}

/// A request to turn the spreading over failure domains on or off.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeDomains {
    /// True to place copies, votes and spare memory such that any one failure domain may fail.
    pub spread: bool,
}

/// The effects of a change of the failure domains.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DomainsChanged {
    /// The moves that follow; absent unless the cluster spreads over its domains afterwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<SpreadPlan>,
    /// Sentences on the cost of the change, for the question before it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<String>,
}

/// The predicted effect of the failure of a whole domain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DomainLoss {
    /// The names of the hosts that are assumed to fail. They include the hosts without a domain.
    pub hosts: Vec<String>,
    /// True if the control plane would keep its majority.
    pub keeps_majority: bool,
    /// The volumes whose I/O would wait.
    pub stopped_volumes: Vec<String>,
    /// The virtual machines of these hosts, and where each would restart.
    pub vms: Vec<VmRelocation>,
    /// The reasons why the loss may be worse than predicted; omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub caveats: Vec<DomainObstacle>,
}

pub const DOMAINS: Endpoint<(), Empty, Empty, Domains> =
    Endpoint::get("/v1/domains", "List the failure domains, and say whether any one of them may fail");
pub const DOMAIN: Endpoint<String, Empty, Empty, Domain> =
    Endpoint::get("/v1/domains/{domain}", "Get a failure domain by name");
pub const DOMAIN_WHAT_IF: Endpoint<String, Empty, Empty, DomainLoss> =
    Endpoint::get("/v1/domains/{domain}/what-if", "Show what would happen if a failure domain failed now");
pub const CHANGE_DOMAINS: Endpoint<(), Empty, ChangeDomains, DomainsChanged> = Endpoint::patch(
    "/v1/domains",
    Role::Admin,
    "Turn the spreading over failure domains on or off",
)
.dry_run()
.dangerous(&[
    Danger::disruptive(
        "New and rebuilt copies may share a failure domain, and no memory is kept free for the loss of one.",
    )
    .when_equal("spread", "false"),
    Danger::disruptive(
        "Copies move in the background, and new VMs must leave memory for the loss of a domain.",
    )
    .when("spread"),
    Danger::COSTS,
]);
pub const LOSE_DOMAIN: Endpoint<String, Empty, DeclareLost, DeclaredLost> = Endpoint::post(
    "/v1/domains/{domain}/lost",
    Role::Admin,
    "Declare all hosts of a failure domain permanently lost, with their disks",
)
.dry_run()
.dangerous(&[
    Danger::irreversible("All copies in domain {domain} are given up, and do not return by themselves."),
    Danger::irreversible("Acknowledged writes that have no other copy are lost.").when("accept_loss"),
    Danger::LOSSES,
]);
