//! Decides a host's next step in a trust reset.
//!
//! A step follows from the map and the host's files, so a host continues after a power cut. A host always stores the
//! result of a step before it reports that step.

use crate::{ClusterMap, ResetPhase, ResetStage, TrustCommand, TrustReset};
use alloc::vec::Vec;
use holdfast_types::{HostId, KeyHash};

/// Time for which a phase waits for a host. It covers a reboot, and limits the life of a stolen key.
pub const RESET_PATIENCE_SECONDS: u64 = 600;
/// Time for which a leader tries to fetch the new authority, before it creates another one.
const AUTHORITY_PATIENCE_SECONDS: u64 = 15;

/// A host's knowledge about itself.
#[derive(Clone, Debug)]
pub struct TrustFacts {
    pub host: HostId,
    /// The key that the host presents.
    pub key: KeyHash,
    /// The key that the host has stored for the reset in progress.
    pub next_key: Option<KeyHash>,
    /// True if the host's stored roster has all keys of the map.
    pub has_stored_roster: bool,
    /// SHA-256 of the certificate of the host's authority.
    pub authority: [u8; 32],
    /// True if the host has stored the admin token that the map names.
    pub has_admin_token: bool,
    /// The voters, if this host leads and they are not being changed.
    pub leads: Option<Vec<HostId>>,
    /// Time for which the host has seen the same stage and authority in the map.
    pub waited_seconds: u64,
}

/// A step that a host executes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrustStep {
    /// Destroys the stored admin token, and stores a new key for this reset.
    CreateKey {
        reset: u64,
    },
    StoreRoster,
    /// Presents the key of this reset from now on.
    SwitchKey {
        reset: u64,
    },
    /// Creates and stores an authority and an admin token, and then proposes [`TrustCommand::Issue`].
    CreateAuthority {
        stage: ResetStage,
    },
    /// Fetches the authority that the map names from another host, and stores it.
    FetchAuthority,
    Propose(TrustCommand),
}

impl TrustFacts {
    /// Returns the next step, or `None` if the host must wait or has nothing to do. `map` must be current.
    pub fn next_step(&self, map: &ClusterMap) -> Option<TrustStep> {
        map.trusted_hosts().find(|host| *host == self.host)?;
        match &map.trust.reset {
            Some(reset) => self.own_step(map, reset).or_else(|| self.leader_step(map, reset)),
            None => self.fetch_step(map),
        }
    }

    fn fetch_step(&self, map: &ClusterMap) -> Option<TrustStep> {
        (map.trust.authority? != self.authority).then_some(TrustStep::FetchAuthority)
    }

    fn own_step(&self, map: &ClusterMap, reset: &TrustReset) -> Option<TrustStep> {
        let stage = reset.stage;
        let host = self.host;
        let offered = map.next_key(self.host);

        match stage.phase {
            ResetPhase::CreateKeys => match self.next_key {
                None => Some(TrustStep::CreateKey { reset: stage.reset }),
                Some(key) if offered == Some(key) => None,
                Some(key) => Some(TrustStep::Propose(TrustCommand::Offer { stage, host, key })),
            },
            _ if !self.has_stored_roster => Some(TrustStep::StoreRoster),
            // A host never confirms a key that somebody else has announced in its name.
            ResetPhase::LearnKeys if offered != self.next_key => None,
            ResetPhase::SwitchKeys if offered != Some(self.key) => {
                (offered == self.next_key).then_some(TrustStep::SwitchKey { reset: stage.reset })
            }
            ResetPhase::ReplaceAuthority
                if map.trust.authority != Some(self.authority) || !self.has_admin_token =>
            {
                let is_missing = map.lacks_authority() || self.waited_seconds >= AUTHORITY_PATIENCE_SECONDS;
                match self.leads.is_some() && is_missing {
                    true => Some(TrustStep::CreateAuthority { stage }),
                    false => self.fetch_step(map),
                }
            }
            _ if reset.finished.contains(&host) => None,
            _ => Some(TrustStep::Propose(TrustCommand::Finish { stage, host })),
        }
    }

    fn leader_step(&self, map: &ClusterMap, reset: &TrustReset) -> Option<TrustStep> {
        let voters = self.leads.clone()?;
        let stage = reset.stage;
        let awaited = map.awaited_by_reset();
        if awaited.is_empty() {
            return reset
                .finished
                .contains(&self.host)
                .then_some(TrustStep::Propose(TrustCommand::Advance { stage }));
        }
        // The hosts that remain must form a majority now, not only once they have all returned.
        let mut absent = awaited;
        absent.extend(map.hosts.values().filter(|host| !host.state.is_responsive()).map(|host| host.id));
        (self.waited_seconds >= RESET_PATIENCE_SECONDS && map.trusts_majority(&voters, &absent))
            .then_some(TrustStep::Propose(TrustCommand::StopWaiting { stage, voters }))
    }
}
