//! The commands of a trust reset.

use super::apply;
use crate::apply::Outcome;
use crate::format::{Format, Handling};
use crate::{ClusterMap, ResetStage, TokenHash};
use alloc::{collections::BTreeSet, vec::Vec};
use holdfast_types::{HostId, KeyHash, UnixSeconds};
use serde::{Deserialize, Serialize};

/// A change to the cluster's trust. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrustCommand {
    /// Ends all tokens, locks out the hosts in `without`, and starts a reset. A reset that is still replacing keys
    /// continues instead. `no_token` is a random value that takes the place of the admin token's hash.
    Begin { now: UnixSeconds, no_token: TokenHash, without: BTreeSet<HostId>, voters: Vec<HostId> },
    /// Announces a host's new key.
    Offer { stage: ResetStage, host: HostId, key: KeyHash },
    /// Reports that a host has finished one of the phases after `CreateKeys`.
    Finish { stage: ResetStage, host: HostId },
    /// Locks out the hosts for which the phase still waits.
    StopWaiting { stage: ResetStage, voters: Vec<HostId> },
    /// Ends a phase, if it waits for no host.
    Advance { stage: ResetStage },
    /// Records a new authority and admin token, which the proposer has stored.
    Issue { stage: ResetStage, replaces: Option<[u8; 32]>, authority: [u8; 32], token: TokenHash },
    /// Gives a stopped host a new key, in exchange for a join token. Returns `Host`.
    Rejoin { token: TokenHash, now: UnixSeconds, host: HostId, key: KeyHash, voters: Vec<HostId> },
}

impl TrustCommand {
    pub(crate) fn handling(&self) -> Handling {
        match self {
            Self::Begin { .. }
            | Self::Offer { .. }
            | Self::Finish { .. }
            | Self::StopWaiting { .. }
            | Self::Advance { .. }
            | Self::Issue { .. }
            | Self::Rejoin { .. } => Handling::idempotent(Format::FIRST),
        }
    }

    pub(crate) fn apply(self, map: &mut ClusterMap) -> Outcome {
        match self {
            Self::Begin { now, no_token, without, voters } => {
                apply::begin(map, now, no_token, &without, &voters)
            }
            Self::Offer { stage, host, key } => apply::finish(map, stage, host, Some(key)),
            Self::Finish { stage, host } => apply::finish(map, stage, host, None),
            Self::StopWaiting { stage, voters } => apply::stop_waiting(map, stage, &voters),
            Self::Advance { stage } => apply::advance(map, stage),
            Self::Issue { stage, replaces, authority, token } => {
                apply::issue(map, stage, replaces, authority, token)
            }
            Self::Rejoin { token, now, host, key, voters } => {
                apply::rejoin(map, token, now, host, key, &voters)
            }
        }
    }
}
