//! The commands for the placement of VMs.

use super::apply;
use crate::apply::{Outcome, set};
use crate::format::{Format, Handling};
use crate::{ClusterMap, Rule, RuleChange};
use alloc::string::String;
use holdfast_types::{Growing, HostId};
use serde::{Deserialize, Serialize};

/// A change to the placement of VMs. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlacementCommand {
    /// Adds a rule that contradicts no other. A retry succeeds.
    AddRule {
        name: String,
        rule: Growing<Rule>,
    },
    ChangeRule {
        name: String,
        change: Growing<RuleChange>,
    },
    RemoveRule {
        name: String,
    },
    SetAutomatic {
        on: bool,
    },
    /// Requests one rebalancing, and forgets all failed migrations.
    Rebalance,
    /// Ends the host's maintenance, and asks for the return of the VMs that it ran before.
    Recall {
        host: HostId,
    },
    /// Ends the requested rebalancing and all recalls. Fails if [`crate::VmBalancing::requests`] has changed.
    EndRequests {
        requests: u64,
    },
    /// Resets [`crate::Host::recent_failures`], unless the host has had another outage.
    ForgetFailures {
        host: HostId,
        outages: u64,
    },
    SetMigrationRate {
        rate: Option<holdfast_settings::Rate>,
    },
}

impl PlacementCommand {
    pub(crate) fn handling(&self) -> Handling {
        match self {
            Self::AddRule { rule, .. } if !rule.tags.is_empty() || rule.uses_domains() => {
                Handling::idempotent(Format::V0_2)
            }
            Self::ChangeRule { change, .. } if change.has_tags() || change.domains.is_some() => {
                Handling::idempotent(Format::V0_2)
            }
            Self::AddRule { .. }
            | Self::ChangeRule { .. }
            | Self::SetAutomatic { .. }
            | Self::Rebalance
            | Self::Recall { .. }
            | Self::EndRequests { .. }
            | Self::ForgetFailures { .. }
            | Self::SetMigrationRate { .. } => Handling::idempotent(Format::FIRST),
            Self::RemoveRule { .. } => Handling::once(Format::FIRST),
        }
    }

    pub(crate) fn apply(self, map: &mut ClusterMap) -> Outcome {
        match self {
            Self::AddRule { name, rule } => apply::add_rule(map, name, rule),
            Self::ChangeRule { name, change } => apply::change_rule(map, name, &change),
            Self::RemoveRule { name } => apply::remove_rule(map, name),
            Self::SetAutomatic { on } => set(&mut map.vm_balancing.make_mut().is_automatic, on),
            Self::SetMigrationRate { rate } => set(&mut map.migration_rate, rate),
            Self::Rebalance => apply::rebalance(map),
            Self::Recall { host } => apply::recall(map, host),
            Self::EndRequests { requests } => apply::end_requests(map, requests),
            Self::ForgetFailures { host, outages } => {
                let host = crate::hosts::find(map, host)?;
                let failures = if host.outages == outages { 0 } else { host.recent_failures };
                set(&mut host.recent_failures, failures)
            }
        }
    }
}
