//! The state of the cluster's trust, and of a reset in progress.

use crate::ClusterMap;
use alloc::collections::{BTreeMap, BTreeSet};
use holdfast_types::{HostId, KeyHash, UnixSeconds};
use serde::{Deserialize, Serialize};

/// The results of trust resets. The map holds only hashes of the secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trust {
    /// The start of the latest reset.
    pub began: Option<UnixSeconds>,
    /// SHA-256 of the authority's certificate. `None` before the first reset, and while a reset has not issued one.
    pub authority: Option<[u8; 32]>,
    /// The hosts whose keys a reset has revoked without replacing them.
    pub locked_out: BTreeSet<HostId>,
    #[serde(with = "holdfast_types::growing::optional")]
    pub reset: Option<TrustReset>,
}

/// A reset in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrustReset {
    pub stage: ResetStage,
    /// The new keys, which peers accept beside the old ones.
    pub keys: BTreeMap<HostId, KeyHash>,
    /// The hosts that have finished the current phase.
    pub finished: BTreeSet<HostId>,
}

/// A phase of one particular reset. Commands name it, so that a late command has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResetStage {
    /// The map version at which the reset began.
    pub reset: u64,
    pub phase: ResetPhase,
}

/// The phases of a reset, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResetPhase {
    /// Each host stores a new key, and announces its hash.
    CreateKeys,
    /// Each host stores the others' hashes, so that it recognises them after a power cut.
    LearnKeys,
    /// Each host presents its new key. The old keys are revoked when this phase ends.
    SwitchKeys,
    /// The leader creates an authority and an admin token, and the others fetch them.
    ReplaceAuthority,
}

impl ClusterMap {
    /// Returns the hosts that have a valid key.
    pub fn trusted_hosts(&self) -> impl Iterator<Item = HostId> {
        self.hosts.keys().copied().filter(|host| !self.is_expelled(*host) && !self.is_locked_out(*host))
    }

    /// Returns true if the host has missed a reset, and may rejoin.
    pub fn is_locked_out(&self, host: HostId) -> bool {
        self.trust.locked_out.contains(&host) && !self.is_expelled(host)
    }

    /// Returns the highest incarnation of each host. These numbers never fall.
    pub fn incarnations(&self) -> impl Iterator<Item = (HostId, u64)> {
        self.hosts.values().map(|host| (host.id, host.highest_incarnation))
    }

    /// Returns true if another map records a start or an outage that this map lacks. The other map then cannot be an
    /// earlier version of this one. `boot` is the incarnation and the boot nonce of `host` in the other map.
    pub fn is_forked_by(&self, host: HostId, boot: (u64, u64), incarnations: &BTreeMap<u16, u64>) -> bool {
        let has_other_boot = self
            .hosts
            .get(&host)
            .is_some_and(|it| boot.0 >= it.incarnation.0 && boot != (it.incarnation.0, it.boot_nonce));
        has_other_boot || self.incarnations().any(|(host, ours)| incarnations.get(&host.0) > Some(&ours))
    }

    /// Returns the key to which the host is changing.
    pub fn next_key(&self, host: HostId) -> Option<KeyHash> {
        self.trust.reset.as_ref()?.keys.get(&host).copied().filter(|_| !self.is_expelled(host))
    }

    /// Returns true if a reset has ended the admin token, and has not issued the next one yet.
    pub fn lacks_authority(&self) -> bool {
        self.trust.reset.is_some() && self.trust.authority.is_none()
    }

    /// Returns the hosts for which the current phase of a reset waits.
    pub fn awaited_by_reset(&self) -> BTreeSet<HostId> {
        let Some(reset) = &self.trust.reset else { return BTreeSet::new() };
        // A host that has its new key fetches the authority whenever it returns.
        let may_be_down = reset.stage.phase == ResetPhase::ReplaceAuthority;
        let is_needed = |host: &HostId| !may_be_down || self.hosts[host].state.is_responsive();
        self.trusted_hosts().filter(|host| !reset.finished.contains(host) && is_needed(host)).collect()
    }

    /// Returns true if a majority of `voters` keeps valid keys when the hosts in `without` lose theirs.
    pub fn trusts_majority(&self, voters: &[HostId], without: &BTreeSet<HostId>) -> bool {
        let left = self.trusted_hosts().filter(|host| voters.contains(host) && !without.contains(host));
        2 * left.count() > voters.len()
    }
}
