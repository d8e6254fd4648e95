//! The settings of the built-in network `user`, and the VMs that they do not bind yet.
//!
//! Before format 56, every guest on that network reaches all routed private ranges, and all ports of the name servers.
//! A VM keeps this wide reach until an admin ends it, so that an upgrade cuts no guest off. No VM ever gets it back.

use crate::apply::{Changed, Outcome};
use crate::{ClusterMap, CommandError, Format, MAX_USER_RANGES, SingleResult, Vm};
use alloc::{collections::BTreeSet, string::String, vec::Vec};
use holdfast_settings::EditedList;
use holdfast_types::VmId;
use serde::{Deserialize, Serialize};

/// The settings of the built-in network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserNetwork {
    /// The private ranges that guests reach, such as `10.20.0.0/16`.
    pub ranges: Vec<String>,
}

/// A change of the built-in network. The proposer has checked the ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserNetworkChange {
    pub ranges: Option<Vec<String>>,
    pub add_ranges: Vec<String>,
    pub remove_ranges: Vec<String>,
    /// The VMs that lose the wide reach.
    pub narrowed: BTreeSet<VmId>,
    /// True if all VMs lose it, including those in the recycle bin.
    pub narrows_all: bool,
}

impl ClusterMap {
    /// Returns the VMs whose wide reach an admin must know of. The confirmation of format 56 takes it from the others.
    pub fn vms_with_wide_reach(&self) -> impl Iterator<Item = &Vm> {
        let keeps_it = |vm: &&Vm| self.format >= Format::V0_3 || vm.spec.uses_user_network();
        self.vms
            .values()
            .map(|vm| &**vm)
            .filter(|vm| !vm.has_narrow_reach && !vm.is_rehearsal)
            .filter(keeps_it)
    }
}

pub(crate) fn change(map: &mut ClusterMap, change: &UserNetworkChange) -> Outcome {
    let old = &map.user_network.ranges;
    let ranges =
        EditedList::new(old, change.ranges.clone(), &change.add_ranges, &change.remove_ranges).entries;
    if ranges.len() > MAX_USER_RANGES {
        return Err(CommandError::LimitReached { what: "private ranges".into(), limit: MAX_USER_RANGES });
    }

    let has_other_ranges = ranges != *old;
    map.user_network.ranges = ranges;
    let has_narrowed = narrow(map, |vm| change.narrows_all || change.narrowed.contains(&vm.id));
    Ok((SingleResult::Done, if has_other_ranges || has_narrowed { Changed::Yes } else { Changed::No }))
}

/// Ends the wide reach of the VMs that `is_meant` selects, also in the recycle bin. Returns true if any had it.
pub(crate) fn narrow(map: &mut ClusterMap, is_meant: impl Fn(&Vm) -> bool) -> bool {
    let in_bin = map.bin.values_mut().filter_map(|entry| entry.make_mut().vm.as_mut());
    let mut has_changed = false;
    for vm in map.vms.values_mut().chain(in_bin) {
        if !vm.has_narrow_reach && is_meant(vm) {
            vm.make_mut().has_narrow_reach = true;
            has_changed = true;
        }
    }
    has_changed
}
