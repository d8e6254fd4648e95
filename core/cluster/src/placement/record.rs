//! The records of placement rules, and of the migrations that the cluster starts to improve the placement.

use alloc::{collections::BTreeSet, string::String};
use holdfast_types::HostId;
use serde::{Deserialize, Serialize};

/// Number of failed migrations in a row after which only an operator moves a VM.
pub const MAX_FAILED_MIGRATIONS: u32 = 3;

/// A rule about the hosts on which some VMs run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    pub kind: RuleKind,
    /// The [`crate::Vm::history`] of each VM, so that a VM returns to its rules from the bin or from a backup.
    pub vms: BTreeSet<u128>,
    /// True if a VM stays off when it could only start in violation of the rule.
    pub is_strict: bool,
    /// The rule also selects VMs while they have one of these tags. [`crate::RuleBook`] knows which ones it binds.
    pub tags: BTreeSet<String>,
    /// True if a rule of the kind [`RuleKind::Apart`] keeps its VMs in different failure domains.
    pub by_domain: bool,
    /// The failure domains whose hosts a rule of the kind [`RuleKind::OnlyOn`] allows. Its own list is then empty.
    pub domains: BTreeSet<String>,
}

impl Rule {
    /// Returns true if the rule names the VM, or one of its tags.
    pub fn selects(&self, vm: &crate::Vm) -> bool {
        self.vms.contains(&vm.history) || !self.tags.is_disjoint(&vm.labels.tags)
    }

    /// Returns true if the rule's meaning changes with the hosts' failure domains (docs/design/failover.md#tags-and-domains).
    pub fn uses_domains(&self) -> bool {
        self.by_domain || !self.domains.is_empty()
    }

    /// Returns true if two hosts are the same place for this rule. A host without a domain may stand in any.
    pub fn is_same_place(&self, map: &crate::ClusterMap, one: HostId, other: HostId) -> bool {
        let differ = || map.domain_name(one).zip(map.domain_name(other)).is_some_and(|(a, b)| a != b);
        one == other || self.by_domain && !differ()
    }
}

/// The demand that a rule makes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RuleKind {
    /// No two of the VMs share a host.
    #[default]
    Apart,
    /// All the VMs share a host. They are called a group.
    Together,
    /// The VMs run on these hosts, some of which may have left the cluster.
    OnlyOn(BTreeSet<HostId>),
}

/// A change of a rule. Fields that are `None` stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleChange {
    pub vms: Option<BTreeSet<u128>>,
    pub add_vms: BTreeSet<u128>,
    pub remove_vms: BTreeSet<u128>,
    pub hosts: Option<BTreeSet<HostId>>,
    pub is_strict: Option<bool>,
    pub tags: Option<BTreeSet<String>>,
    pub add_tags: BTreeSet<String>,
    pub remove_tags: BTreeSet<String>,
    pub domains: Option<BTreeSet<String>>,
}

impl RuleChange {
    pub(super) fn has_tags(&self) -> bool {
        self.tags.is_some() || !self.add_tags.is_empty() || !self.remove_tags.is_empty()
    }
}

/// The host on which a VM ran when that host entered maintenance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Home {
    pub host: HostId,
    /// True if the maintenance has ended, and the operator wants the VM back.
    pub is_recalled: bool,
}

/// The operator's settings and requests for balancing the VMs' memory across hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VmBalancing {
    pub is_automatic: bool,
    /// True from a request to rebalance until no move is left.
    pub is_requested: bool,
    /// The number of requests to rebalance or to recall VMs so far.
    pub requests: u64,
}

impl crate::Vm {
    /// Returns the host to which the VM is to return now.
    pub fn recalled_to(&self) -> Option<HostId> {
        self.home.filter(|home| home.is_recalled).map(|home| home.host)
    }

    /// Returns the host that has recalled the VM, unless the VM is there.
    pub fn awaited_at(&self) -> Option<HostId> {
        self.recalled_to().filter(|home| !self.hosts().eq([*home]))
    }

    /// Returns true if so many migrations have failed that the cluster starts no further one. Each attempt slows the guest.
    pub fn has_exhausted_migrations(&self) -> bool {
        self.failed_migrations >= MAX_FAILED_MIGRATIONS
    }

    /// Ends the recall and the count of failures, because the VM has left its host or has stopped.
    pub(crate) fn forget_moves(&mut self) {
        // The recall may have come while the VM was still being evacuated.
        let source = self.migration.map(|other| other.host);
        self.home.take_if(|home| home.is_recalled && Some(home.host) != source);
        self.failed_migrations = 0;
    }
}

impl crate::ClusterMap {
    /// Returns the name of a host's failure domain, even if the cluster does not spread its copies over domains.
    pub(super) fn domain_name(&self, host: HostId) -> Option<&str> {
        self.hosts.get(&host)?.failure_domain.as_deref()
    }

    /// Returns the names of the failure domains that have a host for VMs.
    pub fn domains_for_vms(&self) -> BTreeSet<&str> {
        self.working_hosts().filter_map(|host| host.failure_domain.as_deref()).collect()
    }

    /// Returns true while a rebalancing or a recall has not ended.
    pub fn has_requested_moves(&self) -> bool {
        self.vm_balancing.is_requested || self.real_vms().any(|vm| vm.recalled_to().is_some())
    }
}
