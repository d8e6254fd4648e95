//! API types and endpoints for hosts, the members of the cluster.

use crate::danger::Danger;
use crate::disks::Disk;
use crate::endpoint::{Empty, Endpoint, Role, Scope};
use crate::list::{List, ListQuery};
use crate::volumes::Session;
use holdfast_alarm::Severity;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// State of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum HostState {
    /// The host responds.
    #[default]
    Up,
    /// The host does not respond.
    Down,
    /// The host is handing over its segments before it stops.
    Stopping,
    /// The host was stopped on request.
    Stopped,
    /// The host was expelled. It stays listed until it is removed.
    Expelled,
}

/// A member of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Host {
    /// Host ID.
    pub id: u16,
    /// Host name.
    pub name: String,
    /// Revision for use with `If-Match`. Changes whenever a setting changes that is no secret.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub revision: String,
    /// Network address.
    pub address: String,
    /// Current state.
    pub state: HostState,
    /// True if the host is the leader of the control plane.
    pub leader: bool,
    /// True if the host votes in the control plane. At most seven do.
    pub voter: bool,
    /// True if the host only votes, and has no disks or virtual machines.
    #[serde(default)]
    pub tie_breaker: bool,
    /// The rack or room with which the host may fail; absent if none is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure_domain: Option<String>,
    /// The reason why the host does not work although it answers; absent if it has no such fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
    /// Incarnation number of the host's daemon, which changes when the daemon restarts.
    pub incarnation: u64,
    /// Number of disks.
    pub disks: u32,
    /// Number of segments that the host owns.
    pub owned_segments: u64,
    /// Number of segment copies on the host.
    pub copies: u64,
    /// True if the host is in maintenance mode and should run no virtual machines.
    pub maintenance: bool,
    /// The reason why the host is temporarily the last choice for virtual machines; absent if it is not quarantined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quarantine_reason: Option<String>,
    /// The state of the host's guard; absent if it has never run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guard: Option<Guard>,
}

/// The state of a host's guard, which reports damaged files and unexplained changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Guard {
    /// False if the guard has stopped answering. The findings are then the last ones that it reported.
    pub running: bool,
    /// The most severe and the newest open findings. `holdfast guard check` on the host lists all.
    pub findings: Vec<HostFinding>,
    /// Number of all open findings.
    pub total: u32,
    /// The things that the guard cannot see, each with the reason.
    pub not_checked: Vec<String>,
    /// The IDs of the running hosts that keep a copy of the guard's journal.
    pub witnesses: Vec<u16>,
    /// The approvals of planned work that were given on this host, and have not ended.
    pub approvals: Vec<HostApproval>,
}

/// An approval of planned work, from `holdfast guard expect`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HostApproval {
    /// Approval ID.
    pub id: String,
    /// A description of the covered changes, with the reason.
    pub text: String,
    /// The time at which the approval ends at the latest.
    pub until_ms: u64,
}

/// An open finding of a host's guard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HostFinding {
    /// Finding ID. Equal findings have the same ID on every host.
    pub id: String,
    /// The severity of the finding.
    pub severity: Severity,
    /// A one-line description, with the place and the author.
    pub text: String,
    /// The recommended action on the host.
    pub advice: String,
    /// The time when the guard first saw the cause, in milliseconds since 1970.
    pub since_ms: Option<u64>,
}

/// A host with its disks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HostDetail {
    /// Summary of the host.
    #[serde(flatten)]
    pub host: Host,
    /// Listen address of the API.
    pub api: Option<SocketAddr>,
    /// Listen address for iSCSI.
    pub iscsi: Option<SocketAddr>,
    /// Listen address for NBD.
    pub nbd: Option<SocketAddr>,
    /// The host's hardware; null until the host has reported it.
    pub hardware: Option<crate::cpu::HostHardware>,
    /// The host's version and current load; null if the host does not answer.
    pub live: Option<crate::summary::LiveHost>,
    /// The encryption of the host's files; null if the host does not answer.
    pub encryption: Option<HostEncryption>,
    /// The host's disks.
    pub attached: Vec<Disk>,
    /// Sessions of the initiators logged in to this host.
    pub sessions: Vec<Session>,
}

/// The encryption of the places, besides the disks, in which a host keeps secrets or the memory of guests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HostEncryption {
    /// True if dm-crypt encrypts the data directory.
    pub data_directory: bool,
    /// True if dm-crypt encrypts all swap space; null if the host swaps to no drive.
    pub swap: Option<bool>,
}

/// A request to declare a host or disk permanently lost.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeclareLost {
    /// Proceed even if the host or disk may hold the only copy of acknowledged writes.
    #[serde(default)]
    pub accept_loss: bool,
}

/// The result of declaring a disk, a host or a failure domain lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeclaredLost {
    /// Sentences on the volumes that lose data, and on the copies that no other host can rebuild.
    pub losses: Vec<String>,
}

/// A change of a host's settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeHost {
    /// The rack or room with which the host may fail. Copies may move if the cluster spreads over these. An empty name
    /// sets none.
    pub failure_domain: String,
}

/// A request to rename a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RenameHost {
    /// The new name.
    pub name: String,
}

/// The effects of expelling a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Expulsion {
    /// Host ID.
    pub id: u16,
    /// Host name.
    pub name: String,
    /// The virtual machines that lose their host, and restart where there is capacity.
    pub vms: Vec<String>,
    /// The volumes whose latest writes may exist only on this host.
    pub lost_volumes: Vec<String>,
    /// The other volumes whose I/O waits until another copy is available.
    pub waiting_volumes: Vec<String>,
    /// True if some copies cannot be rebuilt until a host is added.
    pub needs_host: bool,
    /// The named tokens that are revoked, in addition to the admin token and the join tokens.
    pub revoked_tokens: Vec<String>,
    /// The hosts that have not confirmed the expulsion, and may accept the host until they catch up. Empty in a dry run.
    pub unconfirmed_hosts: Vec<String>,
}

pub const EXPEL_HOST: Endpoint<String, Empty, DeclareLost, Expulsion> = Endpoint::post(
    "/v1/hosts/{host}/expel",
    Role::Admin,
    "Expel a compromised host, and revoke all passwords, and all tokens but those of viewers",
)
.dry_run()
.dangerous(&[
    Danger::irreversible("Host {host} is expelled permanently, and its copies are given up."),
    Danger::irreversible("Acknowledged writes that have no other copy are lost.").when("accept_loss"),
]);
pub const RENAME_HOST: Endpoint<String, Empty, RenameHost, Empty> =
    Endpoint::put("/v1/hosts/{host}/name", Role::Admin, "Rename a host, which may be down").harmless();
pub const CHANGE_HOST: Endpoint<String, Empty, ChangeHost, crate::domains::DomainsChanged> =
    Endpoint::patch("/v1/hosts/{host}", Role::Admin, "Set a host's failure domain")
        .dry_run()
        .dangerous(&[Danger::COSTS]);
pub const HOSTS: Endpoint<(), ListQuery, Empty, List<Host>> =
    Endpoint::get("/v1/hosts", "List hosts, sorted by ID").scoped(Scope::Filtered);
pub const HOST: Endpoint<String, Empty, Empty, HostDetail> =
    Endpoint::get("/v1/hosts/{host}", "Get a host by ID or name, with its disks and sessions");
pub const STOP_HOST: Endpoint<String, Empty, Empty, Empty> =
    Endpoint::post("/v1/hosts/{host}/stop", Role::Admin, "Hand over a host's segments, then stop its daemon")
        .dangerous(&[Danger::disruptive(
            "The daemon of host {host} stops. You can start it again only on that host.",
        )]);
pub const CONFIRM_OFF: Endpoint<String, Empty, Empty, Empty> = Endpoint::post(
    "/v1/hosts/{host}/confirm-off",
    Role::Admin,
    "Confirm that a host is powered off, so that its virtual machines may start elsewhere",
)
.dangerous(&[Danger::irreversible("If host {host} still runs, its VMs may be on the network twice.")]);
pub const END_QUARANTINE: Endpoint<String, Empty, Empty, Empty> = Endpoint::post(
    "/v1/hosts/{host}/end-quarantine",
    Role::Operator,
    "End the quarantine of a host that was reset repeatedly",
)
.harmless();
pub const LOSE_HOST: Endpoint<String, Empty, DeclareLost, DeclaredLost> = Endpoint::post(
    "/v1/hosts/{host}/lost",
    Role::Admin,
    "Declare a host that is down permanently lost, with its disks",
)
.dry_run()
.dangerous(&[
    Danger::irreversible("All copies on host {host} are given up, and do not return by themselves."),
    Danger::irreversible("Acknowledged writes that have no other copy are lost.").when("accept_loss"),
    Danger::LOSSES,
]);
pub const REMOVE_HOST: Endpoint<String, Empty, Empty, crate::losses::Removed> = Endpoint::delete(
    "/v1/hosts/{host}",
    Role::Admin,
    "Permanently remove a host that is down and holds no copies",
)
.dangerous(&[Danger::disruptive("Host {host} leaves the cluster. It can join again as a new member.")]);
