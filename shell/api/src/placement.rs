//! Placement rules, and the migrations that keep them and balance the hosts' memory.

use crate::danger::Danger;
use crate::endpoint::{Empty, Endpoint, Role};
use crate::list::{List, ListQuery};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The demand that a placement rule makes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RuleKind {
    /// No two of the virtual machines share a host.
    #[default]
    Apart,
    /// All the virtual machines share a host.
    Together,
    /// The virtual machines run on the rule's hosts.
    OnlyOn,
}

/// A rule about the hosts on which some virtual machines run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PlacementRule {
    /// Rule name.
    pub name: String,
    /// ID, which is never reused. A path takes it as `id:ID`. It is absent until the upgrade to version 0.2 is confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// Revision for use with `If-Match`. Changes whenever a setting changes that is no secret.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub revision: String,
    /// The rule's demand.
    pub kind: RuleKind,
    /// The virtual machines that the rule names.
    pub vms: Vec<String>,
    /// Tags. The rule also selects each virtual machine while it has one of them.
    #[serde(default)]
    pub tags: Vec<String>,
    /// All virtual machines that the rule selects now, by name or by tag.
    #[serde(default)]
    pub members: Vec<String>,
    /// Sentences that say why the rule cannot be kept for the virtual machines that have its tags, or leaves some out.
    #[serde(default)]
    pub conflicts: Vec<String>,
    /// Names of its hosts. Only the kind `only-on` has any. If the rule has `domains`, these are their present hosts.
    pub hosts: Vec<String>,
    /// The failure domains to which a rule of the kind `only-on` limits its virtual machines.
    #[serde(default)]
    pub domains: Vec<String>,
    /// True if a rule of the kind `apart` keeps its virtual machines in different failure domains.
    #[serde(default)]
    pub by_domain: bool,
    /// True if a virtual machine stays off rather than start against the rule.
    pub strict: bool,
    /// The virtual machines that break the rule, and what happens next; null if the rule is kept.
    pub broken: Option<String>,
    /// Sentences that name the restarts which will find no host. Only the answer to a change of the rule has any.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// A request to add a placement rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AddRule {
    /// Rule name: 1 to 63 characters from a-z, 0-9 and inner hyphens.
    pub name: String,
    /// The rule's demand.
    pub kind: RuleKind,
    /// Names of the virtual machines.
    #[serde(default)]
    pub vms: Vec<String>,
    /// Tags. The rule also selects each virtual machine while it has one of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    /// Names or IDs of the hosts, for the kind `only-on`.
    #[serde(default)]
    pub hosts: Vec<String>,
    /// Failure domains instead of `hosts`. The rule allows each host while it is in one of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub domains: Vec<String>,
    /// True to keep the virtual machines in different failure domains, for the kind `apart`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub by_domain: bool,
    /// True to keep a virtual machine off rather than start it against the rule.
    #[serde(default)]
    pub strict: bool,
}

/// A change of a placement rule. Omitted fields stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ChangeRule {
    /// Virtual machines that replace the present ones.
    pub vms: Option<Vec<String>>,
    /// Virtual machines to add.
    pub add_vms: Vec<String>,
    /// Virtual machines to remove.
    pub remove_vms: Vec<String>,
    /// Tags that replace the present ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tags: Option<Vec<String>>,
    /// Tags to add.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub add_tags: Vec<String>,
    /// Tags to remove.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remove_tags: Vec<String>,
    /// Hosts that replace the present ones.
    pub hosts: Option<Vec<String>>,
    /// Failure domains that replace the present ones. A rule has either hosts or domains.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub domains: Option<Vec<String>>,
    /// True to keep a virtual machine off rather than start it against the rule.
    pub strict: Option<bool>,
}

/// The balance of the hosts' memory, and the migrations that would improve the placement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VmBalance {
    /// True if the cluster balances by itself.
    pub automatic: bool,
    /// True while a requested rebalancing, or a return after maintenance, has not ended.
    pub requested: bool,
    /// The reason why no migration starts at present; null if there is none.
    pub waiting_reason: Option<String>,
    /// The hosts that can run virtual machines now.
    pub hosts: Vec<HostMemory>,
    /// Names of the virtual machines that are migrating.
    pub migrating: Vec<String>,
    /// The next migrations of a rebalancing. The cluster plans again after each one.
    pub moves: Vec<VmMove>,
    /// True if further migrations would follow those in `moves`.
    pub has_more: bool,
    /// Sentences about the hosts and virtual machines that are left out after failures.
    pub left_out: Vec<String>,
}

/// The memory of a host that is assigned to virtual machines.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HostMemory {
    /// Host ID.
    pub host: u16,
    /// Bytes that virtual machines may use.
    pub usable: u64,
    /// Bytes that are assigned once the migrations in progress have ended.
    pub assigned: u64,
    /// Bytes that would be assigned after the listed moves.
    pub planned: u64,
}

/// A planned migration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VmMove {
    /// Name of the virtual machine.
    pub vm: String,
    /// ID of the host that it leaves.
    pub from: u16,
    /// ID of its destination.
    pub to: u16,
    /// The purpose, such as "to balance the memory".
    pub reason: String,
}

/// A request to switch the automatic balancing of virtual machines on or off.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeVmBalance {
    /// True to balance whenever the hosts' memory is used unevenly.
    pub automatic: bool,
}

pub const RULES: Endpoint<(), ListQuery, Empty, List<PlacementRule>> =
    Endpoint::get("/v1/rules", "List placement rules, sorted by name");
pub const RULE: Endpoint<String, Empty, Empty, PlacementRule> =
    Endpoint::get("/v1/rules/{rule}", "Get a placement rule");
pub const ADD_RULE: Endpoint<(), Empty, AddRule, PlacementRule> =
    Endpoint::post("/v1/rules", Role::Admin, "Add a placement rule").dry_run().harmless();
pub const CHANGE_RULE: Endpoint<String, Empty, ChangeRule, PlacementRule> =
    Endpoint::patch("/v1/rules/{rule}", Role::Admin, "Change a placement rule").dry_run().harmless();
pub const DELETE_RULE: Endpoint<String, Empty, Empty, Empty> =
    Endpoint::delete("/v1/rules/{rule}", Role::Admin, "Delete a placement rule")
        .dry_run()
        .dangerous(&[Danger::disruptive("Rule {rule} is deleted, and no longer limits where its VMs run.")]);
pub const VM_BALANCE: Endpoint<(), Empty, Empty, VmBalance> =
    Endpoint::get("/v1/vm-balance", "Show the hosts' assigned memory, and which virtual machines would move");
pub const CHANGE_VM_BALANCE: Endpoint<(), Empty, ChangeVmBalance, VmBalance> = Endpoint::patch(
    "/v1/vm-balance",
    Role::Admin,
    "Switch the automatic balancing of virtual machines on or off",
)
.dry_run()
.harmless();
pub const REBALANCE_VMS: Endpoint<(), Empty, Empty, VmBalance> =
    Endpoint::put("/v1/vm-balance/request", Role::Operator, "Rebalance the virtual machines once")
        .dry_run()
        .harmless();
pub const CANCEL_REBALANCE: Endpoint<(), Empty, Empty, VmBalance> = Endpoint::post(
    "/v1/vm-balance/cancel",
    Role::Operator,
    "Cancel the requested rebalancing, and the return of virtual machines after maintenance",
)
.dry_run()
.harmless();
