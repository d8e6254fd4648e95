//! Plans the failover of a whole failure domain as soon as its first host is down (docs/design/control-plane.md#the-promise).
//!
//! The hosts of a domain seldom die at the same instant. Placed host by host, the small VMs of the first could take the
//! only room for a large VM of the second. Each VM therefore goes to its refuge: the host that it gets if all fail at once.

use crate::HostIndex;
use crate::ha::FailureUnit;
use crate::waiting::waits_for_host;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use holdfast_cluster::{ClusterMap, DesiredState, Vm};
use holdfast_types::{HostId, VmId};

/// The refuges of the VMs in each domain that has lost a host.
#[derive(Clone, Debug, Default)]
pub(crate) struct Refuges(Arc<BTreeMap<String, BTreeMap<VmId, HostId>>>);

impl Refuges {
    /// Plans for a domain in which a host has just gone down.
    ///
    /// A plan in which a VM finds no host is dropped. An earlier plan then stays, because it may be half carried out, and a
    /// new one need not find the same rooms.
    pub fn plan(&mut self, map: &ClusterMap, domain: &str) {
        if !map.spreads_over_domains {
            return;
        }

        let failed = FailureUnit::Domain(domain).hosts(map);
        let is_hit = |vm: &Vm| {
            vm.wanted == DesiredState::Running && vm.run.is_some_and(|run| failed.contains(&run.host))
        };

        let hosts = HostIndex::new(map).without(&failed);
        let hosts = hosts.place_waiting(|vm| is_hit(vm) || waits_for_host(map, vm));
        let movable = map.real_vms().filter(|vm| is_hit(vm) && vm.spec.settings.high_availability);
        let plan = movable.map(|vm| Some((vm.id, *hosts.waiting.get(&vm.id)?.as_ref().ok()?))).collect();
        if let Some(plan) = plan {
            Arc::make_mut(&mut self.0).insert(domain.into(), plan);
        }
    }

    /// Forgets the plans of the domains whose hosts are all up.
    pub fn forget_recovered(&mut self, map: &ClusterMap) {
        if self.0.is_empty() {
            return;
        }
        let is_failing = |domain: &str| {
            map.members().any(|host| !host.state.is_responsive() && map.domain_of(host.id) == Some(domain))
        };
        Arc::make_mut(&mut self.0).retain(|domain, _| map.spreads_over_domains && is_failing(domain));
    }
}

impl HostIndex<'_> {
    /// Returns the VM's refuge if it must go there instead of to the host `best`.
    ///
    /// A VM may stay in its domain, where it takes no room that the plan needs.
    pub(crate) fn refuge_instead_of(&self, vm: &Vm, best: HostId) -> Option<HostId> {
        let domain = self.map.domain_of(vm.run?.host)?;
        let refuge = self.refuges.0.get(domain)?.get(&vm.id)?;
        if self.map.domain_of(best) == Some(domain) {
            return None;
        }
        self.choose_among(vm, &self.wishes(vm), &[*self.host(*refuge)?]).ok()
    }
}
