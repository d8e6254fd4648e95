//! Finds the VMs that have stayed on their host for long enough that copies should follow them (docs/design/copies.md#locality).
//!
//! Every start and every migration makes a new process, so the age of the process is the length of the stay. Only the
//! leader measures it. A new leader therefore waits longer, and never less.

use alloc::{collections::BTreeMap, vec::Vec};
use holdfast_cluster::{ClusterMap, Vm};
use holdfast_types::{Duration, ProcessId, Time};

#[derive(Clone, Debug, Default)]
pub(crate) struct Stays {
    first_seen: BTreeMap<ProcessId, Time>,
}

impl Stays {
    /// Returns the VMs whose process was first seen at least `time` ago, and that are not about to leave.
    pub fn lasting<'a>(&mut self, now: Time, map: &'a ClusterMap, time: Duration) -> Vec<&'a Vm> {
        let mut seen = Vec::new();
        let mut lasting = Vec::new();
        for (vm, run) in map.real_vms().filter_map(|vm| Some((&**vm, vm.run?))) {
            let since = self.first_seen.get(&run.process).copied().unwrap_or(now);
            seen.push((run.process, since));
            let stays = vm.migration.is_none() && vm.recalled_to().is_none_or(|home| home == run.host);
            lasting.extend((stays && now.since(since) >= time).then_some(vm));
        }
        self.first_seen = seen.into_iter().collect();
        lasting
    }
}
