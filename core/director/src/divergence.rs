//! The intended differences between a VM and its copies. A copy keeps everything else, except its generation ID.

use alloc::{format, string::String, vec::Vec};
use holdfast_cluster::{ClusterMap, StartOrder, Subject, Vm};

/// A way in which a VM is copied or brought back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Copying {
    Clone,
    Template,
    Bin,
    Backup,
    Site,
}

/// Something that a copy does not get from its VM.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Divergence {
    Identity,
    Labels,
    Predecessors,
    Readiness,
    Cdroms,
    Schedules,
    Clients,
    /// A volume that was attached becomes one of the copy's own.
    Ownership,
    /// A volume that was attached stays behind.
    AttachedVolumes,
}

impl Copying {
    pub fn divergences(self) -> &'static [Divergence] {
        use Divergence::*;
        match self {
            Self::Clone => &[Identity, Labels, Predecessors, Schedules, Clients, Ownership],
            Self::Template => {
                &[Identity, Labels, Predecessors, Readiness, Cdroms, Schedules, Clients, Ownership]
            }
            Self::Bin => &[AttachedVolumes],
            Self::Backup => &[Schedules, Clients],
            Self::Site => &[],
        }
    }

    /// Says what `copy` does not get from `vm`. A new identity alone is no news, because it is the purpose of the copy.
    pub fn warning(self, map: &ClusterMap, vm: &Vm, copy: &str) -> Option<String> {
        let found = Vec::from_iter(self.divergences().iter().copied().filter(|it| it.affects(map, vm)));
        let is_news = found.iter().any(|it| *it != Divergence::Identity);
        is_news.then(|| format!("{copy} will not get these from {}: {}.", vm.name, describe(&found)))
    }

    /// Says what `copy` does not get from an original whose settings are unknown.
    pub fn general_warning(self, copy: &str) -> String {
        format!("{copy} will not get these, if its original had any: {}.", describe(self.divergences()))
    }
}

impl Divergence {
    /// Returns true if `vm` has what its copy would not get.
    pub fn affects(self, map: &ClusterMap, vm: &Vm) -> bool {
        let volumes = || vm.spec.disks.iter().map(|disk| disk.volume);
        match self {
            Self::Identity => true,
            Self::Labels => *vm.labels != Default::default(),
            Self::Predecessors => !vm.start_order.after.is_empty(),
            Self::Readiness => {
                StartOrder { after: Default::default(), ..vm.start_order } != StartOrder::default()
            }
            Self::Cdroms => !vm.spec.settings.cdroms.is_empty(),
            Self::Schedules => {
                let mut subjects = volumes().map(Subject::Volume).chain([Subject::Vm(vm.id)]);
                subjects.any(|subject| map.snapshot_schedules.contains_key(&subject))
            }
            Self::Clients => volumes().filter_map(|id| map.volumes.get(&id)).any(|it| !it.clients.is_empty()),
            Self::Ownership | Self::AttachedVolumes => vm.spec.disks.iter().any(|disk| disk.outlives_vm),
        }
    }

    fn text(self) -> &'static str {
        match self {
            Self::Identity => "UUID, MAC addresses and cloud-init data",
            Self::Labels => "tags and note",
            Self::Predecessors => "predecessors in the start order",
            Self::Readiness => "waits in the start order",
            Self::Cdroms => "CD-ROMs",
            Self::Schedules => "snapshot schedules",
            Self::Clients => "clients of volumes",
            Self::Ownership => "the setting that keeps attached volumes when the VM is deleted",
            Self::AttachedVolumes => "attached volumes",
        }
    }
}

fn describe(divergences: &[Divergence]) -> String {
    Vec::from_iter(divergences.iter().map(|it| it.text())).join("; ")
}
