//! Recovers the control plane after a majority of voters is permanently lost.
//!
//! With the daemons stopped, one survivor forms a new single-host Raft group from its log. The other
//! survivors then follow that host. These checks protect the operator from avoidable data loss:
//!
//! - A majority is really lost.
//! - Every other host is declared either lost or surviving.
//! - No survivor has a longer log.
//! - Volumes that may lose writes are listed, and the operator accepts the loss.

use holdfast_cluster::{ClusterMap, losses_without};
use holdfast_consensus::{RecoveryTicket, StoppedControl, StoreError};
use holdfast_events::MemberEvent;
use holdfast_host::config::{ConfigError, DataDir};
use holdfast_host::events::Events;
use holdfast_host::events::log::{EventLog, EventLogError};
use holdfast_net::{Identity, IdentityError, pin};
use holdfast_types::{ClusterId, HostId};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use thiserror::Error;

pub use holdfast_cluster::Loss;
pub use holdfast_consensus::{ParseRecoveryError, RaftPosition};

/// The reason why a step of `holdfast recover` failed or was refused.
#[derive(Debug, Error)]
pub enum RecoverError {
    /// The data directory is unusable, or a daemon is running on it.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// This host's identity cannot be loaded.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The control plane's database cannot be accessed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The event log cannot be opened.
    #[error(transparent)]
    Events(#[from] EventLogError),
    /// This host has no Raft log to recover from.
    #[error("this host has no control plane log: run the recovery on another host")]
    NeverJoined,
    /// No host has the given name or ID.
    #[error("there is no host named {0:?} in this cluster; `holdfast recover` lists them")]
    NoSuchHost(String),
    /// The operator named a host twice, or named this host.
    #[error("{0} is named twice, or is this host; name each of the other hosts once")]
    NamedTwice(String),
    /// Some hosts were declared neither lost nor surviving.
    #[error(
        "{hosts} must be named too: use --lost, or --survivor HOST=POSITION with the position that \
         `holdfast recover` prints on that host"
    )]
    Unaccounted {
        /// Comma-separated host IDs.
        hosts: String,
    },
    /// A majority of voters survives, so no recovery is needed.
    #[error("{left} of {of} voters survive, which is a majority: start their daemons; no recovery is needed")]
    MajorityLives {
        /// Number of surviving voters.
        left: usize,
        /// Total number of voters.
        of: usize,
    },
    /// Another surviving host has a longer Raft log, so the recovery must run on that host.
    #[error(
        "{host} has a newer log (position {theirs}; this host has {ours}): run the recovery there, then \
         `holdfast recover --follow TICKET` here"
    )]
    KnowsMore {
        host: String,
        /// Position of the last Raft log entry on `host`, the survivor with the longer log.
        theirs: RaftPosition,
        /// Position of the last Raft log entry on this host.
        ours: RaftPosition,
    },
    /// Acknowledged writes may exist only on the lost hosts, and the operator has not accepted their loss.
    #[error(
        "acknowledged writes may exist only on the lost hosts: {}; if possible, move a lost host's disks and \
         data directory to another host and start it there; to continue with the remaining data, add \
         --accept-loss",
        describe_losses(losses)
    )]
    WouldLose {
        /// The volumes that may lose acknowledged writes.
        losses: Vec<Loss>,
    },
    /// The checksum of the ticket is wrong for this cluster.
    #[error("--follow got no ticket of this cluster: {ParseRecoveryError}")]
    InvalidTicket,
    /// The ticket given to `holdfast recover --follow` was issued by this host itself.
    #[error("this ticket was issued by this host: use it on the other hosts")]
    OwnTicket,
    /// This host already belongs to the new Raft group that the recovery ticket names.
    #[error("this host already follows the recovered control plane: start its daemon")]
    FollowsAlready,
    /// This host's Raft log is longer than the log from which the control plane was recovered. Joining the
    /// new group would discard the extra entries.
    #[error(
        "this host has a newer log (position {ours}) than {host} had when it was recovered ({theirs}): \
         add --discard to drop the newer control plane changes and rejoin; do not start another recovery \
         here, because that would create a second control plane"
    )]
    WouldForget {
        /// The host on which `holdfast recover` formed the new Raft group.
        host: String,
        /// Position of the last Raft log entry on `host` when it formed the new Raft group.
        theirs: RaftPosition,
        /// Position of the last Raft log entry on this host.
        ours: RaftPosition,
    },
}

impl RecoverError {
    /// Returns the process exit code for this error: 2 for invalid input, otherwise 1.
    pub fn exit_code(&self) -> u8 {
        match self {
            RecoverError::NoSuchHost(_)
            | RecoverError::NamedTwice(_)
            | RecoverError::Unaccounted { .. }
            | RecoverError::InvalidTicket
            | RecoverError::OwnTicket => 2,
            RecoverError::Config(ConfigError::Invalid { .. }) => 2,
            _ => 1,
        }
    }
}

/// Fails if the voters that are not `gone` can still elect a leader, which needs a majority of every set.
fn check_majority_is_lost(sets: &[BTreeSet<HostId>], gone: &BTreeSet<HostId>) -> Result<(), RecoverError> {
    let mut counts = sets.iter().map(|voters| (voters.difference(gone).count(), voters.len()));
    match counts.clone().next_back() {
        Some((left, of)) if counts.all(|(left, of)| 2 * left > of) => {
            Err(RecoverError::MajorityLives { left, of })
        }
        _ => Ok(()),
    }
}

fn describe_losses(losses: &[Loss]) -> String {
    let one = |l: &Loss| match (l.in_doubt, l.gone) {
        (doubt, 0) => format!("volume {} ({doubt} of {} segments in doubt)", l.volume, l.segments),
        (0, gone) => {
            format!("volume {} ({gone} of {} segments without an in-sync copy)", l.volume, l.segments)
        }
        (doubt, gone) => format!(
            "volume {} ({doubt} of {} segments in doubt, {gone} without an in-sync copy)",
            l.volume, l.segments
        ),
    };
    losses.iter().map(one).collect::<Vec<_>>().join(", ")
}

/// The operator's declaration of lost and surviving hosts, by name or ID.
#[derive(Clone, Debug, Default)]
pub struct RecoveryPlan {
    /// Hosts that are permanently lost.
    pub lost: Vec<String>,
    /// The other surviving hosts, each with the position of its last Raft log entry.
    pub survivors: Vec<(String, RaftPosition)>,
    /// True if the operator accepts that volumes may lose acknowledged writes.
    pub accept_loss: bool,
}

/// The control plane state of a host whose daemon is stopped.
pub struct StoppedHost {
    dir: DataDir,
    cluster: ClusterId,
    host: HostId,
    control: StoppedControl,
    // Prevents a daemon from starting until the recovery is complete.
    _lock: holdfast_host::config::DirLock,
}

/// The result of [`StoppedHost::recover`].
#[derive(Clone, Debug)]
pub struct Recovered {
    /// The ticket that the other surviving hosts pass to `holdfast recover --follow` to join the new Raft
    /// group.
    pub ticket: String,
    /// Path of a backup of the control plane's database as it was before the recovery.
    pub kept: PathBuf,
}

impl StoppedHost {
    /// Opens the control plane state in the data directory `dir`. Fails if the daemon is running.
    pub fn open(dir: &Path) -> Result<Self, RecoverError> {
        let dir = DataDir::new(dir);
        dir.load_config()?;
        dir.check_format()?;
        let lock = dir.lock()?;
        let identity = Identity::load(&dir.identity())?;
        let cluster = identity.cluster();
        let host = identity.host();
        let control = StoppedControl::open(&dir.control(), host)?;
        Ok(Self { dir, cluster, host, control, _lock: lock })
    }

    pub fn host(&self) -> HostId {
        self.host
    }
    /// Returns the cluster map that results from applying this host's entire Raft log.
    pub fn map(&self) -> &ClusterMap {
        self.control.map()
    }
    /// Returns the position of this host's last Raft log entry, or `None` if there is no log.
    pub fn position(&self) -> Option<RaftPosition> {
        self.control.position()
    }
    pub fn voters(&self) -> BTreeSet<HostId> {
        self.control.voters()
    }

    /// Validates a recovery plan. Returns the lost hosts and the volumes that may lose data.
    ///
    /// The plan declares some hosts lost, and gives the Raft log position of each survivor. It is valid only if the
    /// majority is really gone, and no survivor has a longer log than this host.
    pub fn validate(&self, choice: &RecoveryPlan) -> Result<(BTreeSet<HostId>, Vec<Loss>), RecoverError> {
        let ours = self.position().ok_or(RecoverError::NeverJoined)?;
        let lost: Vec<HostId> = choice.lost.iter().map(|n| self.find(n)).collect::<Result<_, _>>()?;
        let find = |(name, position): &(String, RaftPosition)| Ok((self.find(name)?, *position));
        let survivors: Vec<(HostId, RaftPosition)> =
            choice.survivors.iter().map(find).collect::<Result<_, RecoverError>>()?;

        // The plan must name no host twice, and must name each host that `others` returns.
        let mut named = BTreeSet::from([self.host]);
        for host in lost.iter().chain(survivors.iter().map(|(host, _)| host)) {
            if !named.insert(*host) {
                return Err(RecoverError::NamedTwice(self.map().host_name(*host)));
            }
        }
        let unnamed: Vec<String> =
            self.others().filter(|n| !named.contains(n)).map(|n| self.map().host_name(n)).collect();
        if !unnamed.is_empty() {
            return Err(RecoverError::Unaccounted { hosts: unnamed.join(", ") });
        }

        let lost: BTreeSet<HostId> = lost.into_iter().collect();
        // Do not count survivors that lost their Raft state towards the majority. They cannot vote until a
        // majority of the other hosts readmits them.
        let forgot: BTreeSet<HostId> = survivors
            .iter()
            .filter(|(_, position)| *position == RaftPosition::NONE)
            .map(|(host, _)| *host)
            .collect();
        check_majority_is_lost(&self.control.voter_sets(), &(&lost | &forgot))?;
        if let Some((host, theirs)) = survivors.into_iter().find(|(_, position)| *position > ours) {
            return Err(RecoverError::KnowsMore { host: self.map().host_name(host), theirs, ours });
        }

        let losses = losses_without(self.map(), &lost);
        Ok((lost, losses))
    }

    /// Returns the other hosts that must be declared lost or surviving: all voters, and all hosts that have
    /// ever run.
    pub fn others(&self) -> impl Iterator<Item = HostId> {
        let ran = self.map().members().filter(|n| n.incarnation.0 > 0).map(|n| n.id);
        let mut all: BTreeSet<HostId> = ran.chain(self.voters()).collect();
        all.remove(&self.host);
        all.into_iter()
    }

    fn find(&self, text: &str) -> Result<HostId, RecoverError> {
        let by_number = text.parse().ok().map(HostId).filter(|n| self.others().any(|o| o == *n));
        let by_name = || self.map().host_named(text).map(|n| n.id);
        let found = by_number.or_else(by_name).or((text == self.host.to_string()).then_some(self.host));
        found.ok_or_else(|| {
            RecoverError::NoSuchHost(text.chars().take(holdfast_api::local::MAX_NAME).collect())
        })
    }

    /// Makes this host the only voter of a new control plane that excludes the lost hosts.
    pub fn recover(self, choice: &RecoveryPlan) -> Result<Recovered, RecoverError> {
        let (lost, losses) = self.validate(choice)?;
        if !losses.is_empty() && !choice.accept_loss {
            return Err(RecoverError::WouldLose { losses });
        }

        let events = Events::new(EventLog::open(&self.dir.events(), self.host.0)?);
        let names = self.map().host_names(lost.iter().copied());
        let without = if lost.is_empty() { String::new() } else { format!(" without {names}") };
        let accepted = match losses.as_slice() {
            [] => String::new(),
            losses => format!("; accepted that acknowledged writes may be lost: {}", describe_losses(losses)),
        };
        events.record(MemberEvent::Recovery {
            step: format!("recovering the control plane from this host{without}{accepted}"),
        });

        let mut drawn = [0; 4];
        pin::random(&mut drawn);
        let recovered = self.control.recover(&lost, u32::from_le_bytes(drawn))?;
        let (ticket, kept) = recovered.ok_or(RecoverError::NeverJoined)?;
        let ticket = ticket.text(self.cluster);

        events.record(MemberEvent::Recovery { step: format!(
            "this host is now the only voter; other hosts rejoin with `holdfast recover --follow {ticket}`"
        ) });
        Ok(Recovered { ticket, kept })
    }

    /// Reads a ticket that a recovery of this cluster has printed.
    pub fn parse_ticket(&self, text: &str) -> Result<RecoveryTicket, RecoverError> {
        RecoveryTicket::parse(text, self.cluster).map_err(|_| RecoverError::InvalidTicket)
    }

    /// Discards this host's Raft state, so that it can join the new Raft group of the host that issued
    /// `ticket`. Keeps a backup of the old Raft database and returns its path.
    pub fn follow(self, ticket: &RecoveryTicket, discard: bool) -> Result<PathBuf, RecoverError> {
        if ticket.host == self.host {
            return Err(RecoverError::OwnTicket);
        }
        if self.control.generation() == ticket.generation {
            return Err(RecoverError::FollowsAlready);
        }
        if let Some(ours) = self.position().filter(|ours| *ours > ticket.position && !discard) {
            return Err(RecoverError::WouldForget {
                host: self.map().host_name(ticket.host),
                theirs: ticket.position,
                ours,
            });
        }

        let events = Events::new(EventLog::open(&self.dir.events(), self.host.0)?);
        events.record(MemberEvent::Recovery {
            step: format!(
                "rejoining the control plane recovered on {}, ticket {}",
                self.map().host_name(ticket.host),
                ticket.text(self.cluster)
            ),
        });

        Ok(self.control.follow(ticket)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn during_a_change_of_voters_the_old_set_needs_its_majority_too() {
        let set = |ids: &[u16]| ids.iter().copied().map(HostId).collect::<BTreeSet<_>>();
        let old = set(&[1, 2]);
        let new = set(&[1, 2, 3]);
        assert!(check_majority_is_lost(&[old.clone(), new.clone()], &set(&[2])).is_ok());
        assert!(check_majority_is_lost(&[old, new.clone()], &set(&[3])).is_err());
        assert!(check_majority_is_lost(&[new], &set(&[2])).is_err());
    }
}
