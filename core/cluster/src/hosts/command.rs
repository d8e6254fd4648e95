//! The commands for hosts.

use super::leases;
use crate::access::apply::tokens;
use crate::apply::{Outcome, set};
use crate::format::{Format, Handling};
use crate::segments::apply::lost;
use crate::{ClusterMap, HostCapabilities, HostService, TokenHash, hosts};
use alloc::string::String;
use holdfast_alarm::{GuardSummary, WitnessReport};
use holdfast_types::{Growing, HostId, KeyHash, ProcessIncarnation, UnixSeconds};
use serde::{Deserialize, Serialize};

/// A host to be admitted to the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewHost {
    pub name: String,
    pub address: String,
    pub key: KeyHash,
}

/// A change to hosts. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HostCommand {
    /// Admits a host without a token. A retry with the same name, address and key gets the same host. Returns
    /// `Host`.
    Add(NewHost),
    /// Admits a host with a join token. Until the host first starts, a retry with the same name, address
    /// and key gets the same host. In format 54, a retry may present a new key. Returns `Host`.
    Join { hash: TokenHash, now: UnixSeconds, host: NewHost, is_tie_breaker: bool },
    /// Registers a new daemon incarnation. A retry with the same nonce gets the same incarnation. Returns
    /// `Incarnation`.
    Started { host: HostId, boot_nonce: u64, address: String },
    /// Assigns a new incarnation to a host's gateway after the previous one was fenced. Returns
    /// `Incarnation`.
    GatewayRenewed { host: HostId, incarnation: ProcessIncarnation },
    /// Reports that this daemon incarnation is unresponsive or is about to exit.
    Down { host: HostId, incarnation: ProcessIncarnation },
    /// Reports that this daemon incarnation responds again.
    Up { host: HostId, incarnation: ProcessIncarnation },
    /// Reports that this daemon incarnation is shutting down.
    Stopping { host: HostId, incarnation: ProcessIncarnation },
    /// Records the leader's verdict on this daemon incarnation.
    SetService { host: HostId, incarnation: ProcessIncarnation, service: HostService },
    /// Reports a host's capabilities for running VMs.
    SetCapabilities { host: HostId, facts: Growing<HostCapabilities> },
    /// Changes a host's name. Everything else refers to a host by its ID.
    Rename { host: HostId, name: String },
    /// Puts a host into a failure domain. `None` takes it out.
    SetFailureDomain { host: HostId, name: Option<String> },
    /// Turns maintenance mode on or off. A host in maintenance should run no VMs.
    SetMaintenance { host: HostId, on: bool, now: UnixSeconds },
    /// Replaces the summary of a host's guard.
    ReportGuard { host: HostId, summary: Growing<GuardSummary> },
    /// Replaces a host's report as a witness of other hosts.
    ReportWitness { host: HostId, report: Growing<WitnessReport> },
    /// Declares a host permanently lost and marks its disks as failed. Fails while the host responds. Without
    /// `accept_loss`, also fails if a segment would keep too few in-sync copies. A retry succeeds.
    Lost { host: HostId, accept_loss: bool },
    /// Removes a host permanently. Fails while the host responds or its disks hold copies. A retry succeeds.
    Remove { host: HostId },
    /// Revokes a host's key, whether it responds or not, and fails its disks as `Lost` does. Also revokes every token
    /// that can change the cluster. A retry succeeds.
    Expel { host: HostId, accept_loss: bool, now: UnixSeconds },
    /// Reports that no lease in the host's watchdog is longer than this version of the map allows.
    ConfirmLeases { host: HostId, map_version: u64 },
    /// Records an operator's confirmation that the host is off, so that its VMs need not wait. Fails while the host
    /// responds.
    ConfirmOff { host: HostId },
    /// Ends the host's quarantine: its past resets no longer count.
    EndQuarantine { host: HostId },
    /// Sets the CPU baselines to the best that all hosts can run now.
    UpdateCpuBaselines,
    /// Sets [`ClusterMap::spreads_over_domains`].
    SpreadOverDomains { on: bool },
}

impl HostCommand {
    pub(crate) fn handling(&self) -> Handling {
        match self {
            Self::SetCapabilities { facts, .. } if facts.last_network_change != 0 => {
                Handling::idempotent(Format::V0_2)
            }
            Self::Add(..)
            | Self::Join { .. }
            | Self::Started { .. }
            | Self::GatewayRenewed { .. }
            | Self::Down { .. }
            | Self::Up { .. }
            | Self::Stopping { .. }
            | Self::SetService { .. }
            | Self::SetCapabilities { .. }
            | Self::Rename { .. }
            | Self::SetFailureDomain { .. }
            | Self::SetMaintenance { .. }
            | Self::ReportGuard { .. }
            | Self::ReportWitness { .. }
            | Self::Lost { .. }
            | Self::Remove { .. }
            | Self::Expel { .. }
            | Self::ConfirmLeases { .. }
            | Self::ConfirmOff { .. }
            | Self::EndQuarantine { .. }
            | Self::UpdateCpuBaselines => Handling::idempotent(Format::FIRST),
            Self::SpreadOverDomains { .. } => Handling::idempotent(Format::V0_2),
        }
    }

    /// Applies the command. Some changes can end a guest's endless lease, which lets it run without contact to the
    /// cluster. `leases::shortening` wraps them, and records those guests among all VMs (`..`).
    pub(crate) fn apply(self, map: &mut ClusterMap) -> Outcome {
        match self {
            Self::Add(host) => hosts::add(map, host),
            Self::Join { hash, now, host, is_tie_breaker } => {
                tokens::spend(map, hash, now, host, is_tie_breaker)
            }
            Self::Started { host, boot_nonce, address } => {
                leases::shortening(map, .., ClusterMap::allows_endless_lease, |map| {
                    hosts::started(map, host, boot_nonce, address)
                })
            }
            Self::GatewayRenewed { host, incarnation } => hosts::gateway_renewed(map, host, incarnation),
            Self::Down { host, incarnation } => hosts::down(map, host, incarnation),
            Self::Up { host, incarnation } => hosts::up(map, host, incarnation),
            Self::Stopping { host, incarnation } => hosts::stopping(map, host, incarnation),
            Self::SetService { host, incarnation, service } => {
                hosts::set_service(map, host, incarnation, service)
            }
            Self::SetCapabilities { host, facts } => {
                set(&mut hosts::find(map, host)?.capabilities, Some(facts))
            }
            Self::Rename { host, name } => hosts::rename(map, host, name),
            Self::SetFailureDomain { host, name } => hosts::set_failure_domain(map, host, name),
            Self::SpreadOverDomains { on } => set(&mut map.spreads_over_domains, on),
            Self::SetMaintenance { host, on, now } => hosts::maintain(map, host, on, now),
            Self::ReportGuard { host, summary } => set(&mut hosts::find(map, host)?.guard, Some(summary)),
            Self::ReportWitness { host, report } => set(&mut hosts::find(map, host)?.witness, report),
            Self::Lost { host, accept_loss } => {
                leases::shortening(map, .., leases::may_run_on, |map| lost::host(map, host, accept_loss))
            }
            Self::Expel { host, accept_loss, now } => {
                leases::shortening(map, .., leases::may_run_on, |map| {
                    hosts::expel::expel(map, host, accept_loss, now)
                })
            }
            Self::ConfirmLeases { host, map_version } => leases::confirm(map, host, map_version),
            Self::ConfirmOff { host } => leases::confirm_off(map, host),
            Self::EndQuarantine { host } => {
                let resets = map.capabilities(host).map(|it| it.resets.clone()).unwrap_or_default();
                set(&mut hosts::find(map, host)?.forgiven_resets, resets)
            }
            Self::UpdateCpuBaselines => {
                let common = map.common_cpus();
                set(&mut map.cpu_baselines, common)
            }
            Self::Remove { host } => hosts::remove(map, host),
        }
    }
}
