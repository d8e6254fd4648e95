//! The CPUs of hosts, and the CPU models that guests get (docs/design/vms.md#cpu-models).

use crate::{ClusterMap, Format};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String, vec::Vec};
use holdfast_settings::{CLUSTER_CPU, HOST_CPU};
use holdfast_types::HostId;
use serde::{Deserialize, Serialize};

/// The flags that many models lack, but that guests need against speculative attacks, or for speed.
///
/// Source: "Important CPU features" in docs/system/cpu-models-x86.rst.inc of QEMU.
const IMPORTANT_FLAGS: [&str; 10] = [
    "amd-no-ssb",
    "amd-ssbd",
    "ibpb",
    "md-clear",
    "pcid",
    "pdpe1gb",
    "spec-ctrl",
    "ssbd",
    "stibp",
    "virt-ssbd",
];
/// The flags that tell a guest of Intel's CPUs to which attacks it is immune, and of the cheaper defences. Since format 56.
///
/// KVM offers `arch-capabilities` on AMD's CPUs too, but Windows 11 does not expect it there.
const INTEL_IMMUNITIES: &str = "\
    arch-capabilities rdctl-no ibrs-all skip-l1dfl-vmentry ssb-no mds-no pschange-mc-no taa-no sbdr-ssdp-no fbsdp-no psdp-no \
    fb-clear pbrsb-no gds-no rfds-no rfds-clear bhi-no bhi-ctrl its-no flush-l1d";
/// The same for AMD's CPUs.
const AMD_IMMUNITIES: &str = "\
    ibrs amd-stibp amd-psfd stibp-always-on auto-ibrs lfence-always-serializing null-sel-clr-base sbpb ibpb-brtype srso-no \
    srso-user-kernel-no tsa-sq-no tsa-l1-no verw-clear";
/// Number of flags that a message names.
const MAX_NAMED_FLAGS: usize = 6;

/// A host's CPU, as far as its kernel and its QEMU can offer it to guests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostCpu {
    /// The product's name. No decision depends on it.
    pub name: String,
    /// `Intel`, `AMD`, another vendor's ID, or `emulated`. No guest migrates between vendors.
    pub vendor: String,
    /// QEMU's versioned CPU models for which the host has every flag, best first.
    pub models: Vec<String>,
    pub flags: BTreeSet<String>,
}

/// The CPU that a guest sees.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestCpu {
    pub vendor: String,
    /// `None` if the guest has all features of its host.
    pub model: Option<String>,
    /// The flags beyond those of the model.
    pub flags: BTreeSet<String>,
}

impl GuestCpu {
    pub fn name(&self) -> &str {
        self.model.as_deref().unwrap_or(HOST_CPU)
    }
}

impl HostCpu {
    /// Returns true if a VM with this CPU setting can start here.
    pub fn offers(&self, setting: &str) -> bool {
        [CLUSTER_CPU, HOST_CPU].contains(&setting) || self.models.iter().any(|model| model == setting)
    }

    /// Checks that a guest would see no difference on this CPU. The error completes "the host …".
    pub fn can_run(&self, guest: &GuestCpu) -> Result<(), String> {
        if self.vendor != guest.vendor {
            return Err(format!("has another kind of CPU ({} instead of {})", self.vendor, guest.vendor));
        }
        if let Some(model) = guest.model.as_ref().filter(|model| !self.models.contains(model)) {
            return Err(format!("cannot run the CPU model {model}"));
        }
        if let Some(flags) = flag_list(guest.flags.difference(&self.flags)) {
            return Err(format!("lacks the CPU flags {flags}"));
        }
        match guest.model.is_none().then(|| flag_list(self.flags.difference(&guest.flags))).flatten() {
            Some(flags) => {
                Err(format!("would add the CPU flags {flags} to a guest with the CPU model `host`"))
            }
            None => Ok(()),
        }
    }
}

fn flag_list<'a>(flags: impl Iterator<Item = &'a String>) -> Option<String> {
    Some(holdfast_types::text::name_some(flags, MAX_NAMED_FLAGS)).filter(|named| !named.is_empty())
}

/// Returns a model with the important flags that all of `cpus` have.
fn with_flags(format: Format, vendor: &str, model: &str, cpus: &[&HostCpu]) -> GuestCpu {
    let immunities = match vendor {
        _ if format < Format::V0_3 => "",
        "AMD" => AMD_IMMUNITIES,
        _ => INTEL_IMMUNITIES,
    };
    let wanted = IMPORTANT_FLAGS.into_iter().chain(immunities.split_whitespace());
    let flags = wanted.filter(|flag| cpus.iter().all(|cpu| cpu.flags.contains(*flag)));
    GuestCpu { vendor: vendor.into(), model: Some(model.into()), flags: flags.map(String::from).collect() }
}

/// Returns the best CPU that all of `cpus` can run.
fn common(format: Format, cpus: &[&HostCpu]) -> Option<GuestCpu> {
    let first = cpus.first()?;
    let model = first.models.iter().find(|model| cpus.iter().all(|cpu| cpu.models.contains(model)))?;
    Some(with_flags(format, &first.vendor, model, cpus))
}

impl ClusterMap {
    /// Returns the names and CPUs of the hosts that count for a baseline: the members that can run some model.
    pub fn host_cpus(&self) -> impl Iterator<Item = (&str, &HostCpu)> {
        self.working_hosts()
            .filter(|host| !self.is_lost(host.id))
            .filter_map(|host| Some((host.name.as_str(), &host.capabilities.as_ref()?.cpu)))
            .filter(|(_, cpu)| !cpu.models.is_empty())
    }

    fn cpus_of(&self, vendor: &str) -> Vec<&HostCpu> {
        self.host_cpus().map(|(_, cpu)| cpu).filter(|cpu| cpu.vendor == vendor).collect()
    }

    /// Returns for each vendor the best CPU that all its hosts can run now.
    pub fn common_cpus(&self) -> BTreeMap<String, GuestCpu> {
        let vendors = BTreeSet::from_iter(self.host_cpus().map(|(_, cpu)| &cpu.vendor));
        vendors
            .into_iter()
            .filter_map(|vendor| Some((vendor.clone(), common(self.format, &self.cpus_of(vendor))?)))
            .collect()
    }

    /// Returns a vendor's baseline, if it is fixed. In a cluster without VMs, it follows the hosts.
    pub fn cpu_baseline(&self, vendor: &str) -> Option<&GuestCpu> {
        self.cpu_baselines.get(vendor).filter(|_| !self.vms.is_empty())
    }

    /// Checks that a host can run the baseline. See [`HostCpu::can_run`].
    pub fn meets_cpu_baseline(&self, cpu: &HostCpu) -> Result<(), String> {
        self.cpu_baseline(&cpu.vendor).map_or(Ok(()), |baseline| cpu.can_run(baseline))
    }

    /// Returns the CPU of a guest with this setting that starts on `host`, and fixes the baseline at its first use.
    ///
    /// If the host's CPU is below the baseline, the guest gets fewer flags. An update that removes a flag from all hosts
    /// must not keep a VM from starting.
    pub(crate) fn assign_cpu(&mut self, host_id: HostId, setting: &str) -> GuestCpu {
        let host = self.capabilities(host_id).cloned().unwrap_or_default();
        let cpu = &host.cpu;

        let named = match setting {
            HOST_CPU => None,
            CLUSTER_CPU => {
                let runs = |guest: &GuestCpu| cpu.can_run(guest).is_ok();
                self.cpu_baseline(&cpu.vendor)
                    .cloned()
                    .filter(runs)
                    .or_else(|| common(self.format, &self.cpus_of(&cpu.vendor)).filter(runs))
            }
            model => {
                let mut peers = self.cpus_of(&cpu.vendor);
                peers.retain(|peer| peer.offers(model));
                Some(with_flags(self.format, &cpu.vendor, model, &peers))
            }
        };

        if let Some(guest) = named.as_ref().filter(|_| setting == CLUSTER_CPU) {
            self.cpu_baselines.entry(cpu.vendor.clone()).or_insert_with(|| guest.clone());
        }

        named.unwrap_or_else(|| GuestCpu {
            vendor: cpu.vendor.clone(),
            model: None,
            flags: cpu.flags.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guest_gets_the_immunities_that_all_hosts_share_once_the_upgrade_is_confirmed() {
        let flags = |format, vendor: &str, hosts: [&str; 2]| {
            let cpus = hosts.map(|flags| HostCpu {
                vendor: vendor.into(),
                models: ["model".into()].into(),
                flags: flags.split(' ').map(String::from).collect(),
                ..HostCpu::default()
            });
            Vec::from_iter(common(format, &cpus.each_ref()).unwrap().flags).join(" ")
        };

        let intel =
            ["pcid arch-capabilities rdctl-no mds-no gds-no", "pcid arch-capabilities rdctl-no mds-no"];
        assert_eq!(flags(Format::V0_3, "Intel", intel), "arch-capabilities mds-no pcid rdctl-no");
        assert_eq!(flags(Format::V0_2, "Intel", intel), "pcid");
        assert_eq!(
            flags(Format::V0_3, "AMD", ["ibpb arch-capabilities rdctl-no auto-ibrs"; 2]),
            "auto-ibrs ibpb"
        );
    }
}
