//! The parts that every feature of a host needs: its configuration, its peers, its events, and the way of an API request.
//!
//! A feature's service takes [`Shared`] and its own state, and its handlers take [`request::Context`]
//! (docs/design/build.md#services). shell/daemon starts the services, and joins the routes.
#![forbid(unsafe_code)]

pub mod callers;
pub mod config;
pub mod events;
pub mod listeners;
pub mod liveness;
pub mod membership;
pub mod procedures;
mod progress;
pub mod rejection;
pub mod reports;
pub mod request;
pub mod rpc;
pub mod states;
pub mod system;
pub mod tasks;
pub mod view;

use config::{Config, DataDir, RunOptions};
use events::Events;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, Command, CommandResult, UnixSeconds};
use holdfast_consensus::{Control, MembershipStatus, ProposeError, blocking};
use holdfast_data::DataHandle;
use holdfast_engine::EngineConfig;
use holdfast_events::Exclusion;
use holdfast_net::{Identity, pin};
use holdfast_types::HostId;
use rpc::peers::PeerClient;
use std::sync::Arc;
use std::time::Duration;

/// Delay between retries of operations that must eventually succeed.
pub const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The parts that every service needs: identity, configuration, consensus, peers, data thread and events.
pub struct Shared {
    /// The ID of this host.
    pub host: HostId,
    pub dir: DataDir,
    pub config: Config,
    pub options: RunOptions,
    pub engine: EngineConfig,
    /// This host's certificate and key.
    pub identity: Identity,
    /// This host's member of the Raft group.
    pub control: Control,
    pub peers: PeerClient,
    /// Handle to the data thread, which runs the engine.
    pub data: DataHandle,
    pub replies: rpc::engine_replies::EngineReplies,
    pub events: Events,
    pub tasks: progress::RunningTasks,
    pub backup_program: system::programs::BackupProgram,
    /// The incarnation of this daemon, once it has registered. Until then, the map has that of an earlier daemon.
    pub incarnation: tokio::sync::watch::Sender<Option<holdfast_types::ProcessIncarnation>>,
    /// True until the first start after `init` or `join` has opened all disks.
    pub is_new: std::sync::atomic::AtomicBool,
}

impl Shared {
    /// Returns this host's copy of the cluster map, which may be stale.
    pub fn map(&self) -> Arc<ClusterMap> {
        self.control.map().borrow().clone()
    }

    /// Returns true if the host serves no real work, and so needs neither KVM nor time synchronisation.
    pub fn is_demo(&self) -> bool {
        self.options.is_demo || self.config.address.is_loopback()
    }

    /// Reads or writes the data directory on a blocking thread, because its disk may hang.
    pub async fn with_dir<T: Send + 'static>(&self, work: impl FnOnce(&DataDir) -> T + Send + 'static) -> T {
        let dir = self.dir.clone();
        blocking(move || work(&dir)).await
    }

    /// Returns the latest cluster map, or the local copy if the control plane has no quorum.
    pub async fn newest_map(&self) -> Arc<ClusterMap> {
        match self.control.linearizable_map().await {
            Some(map) => map,
            None => self.map(),
        }
    }

    /// Returns the latest cluster map, waiting for a quorum if necessary.
    pub async fn wait_for_newest_map(&self) -> Arc<ClusterMap> {
        loop {
            match self.control.linearizable_map_within(Duration::MAX).await {
                Some(map) => return map,
                None => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Proposes `command`, retrying while the control plane has no quorum. Fails only if the command is
    /// rejected.
    pub async fn propose_until_done(&self, command: Command) -> anyhow::Result<CommandResult> {
        loop {
            match self.control.propose(command.clone()).await {
                Ok(result) => return Ok(result),
                Err(error @ (ProposeError::Rejected(_) | ProposeError::TooLong { .. })) => {
                    return Err(error.into());
                }
                Err(ProposeError::Unavailable | ProposeError::Unknown) => {
                    tokio::time::sleep(RETRY_DELAY).await
                }
            }
        }
    }

    /// Returns true if the task has not ended, and is assigned to this daemon.
    pub fn executes(&self, task: &holdfast_cluster::Task) -> bool {
        task.ended.is_none() && task.host == self.host && Some(task.run) == *self.incarnation.borrow()
    }

    /// Fails with an explanation if this host is no longer a cluster member.
    pub fn check_membership(&self) -> Result<(), ApiError> {
        match exclusion(*self.control.membership_status().borrow()) {
            Some(exclusion) => Err(ApiError::new(ErrorKind::Refused, exclusion.advice())),
            None => Ok(()),
        }
    }
}

pub fn unix_seconds() -> UnixSeconds {
    UnixSeconds(unix_ms() / 1000)
}

pub fn unix_ms() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.unwrap_or_default().as_millis() as u64
}

/// Returns the reason why the host is excluded, or `None` if it is a member.
pub fn exclusion(standing: MembershipStatus) -> Option<Exclusion> {
    match standing {
        MembershipStatus::Member => None,
        MembershipStatus::Removed => Some(Exclusion::Removed),
        MembershipStatus::Superseded => Some(Exclusion::Superseded),
    }
}

pub fn random_u128() -> u128 {
    let mut bytes = [0; 16];
    pin::random(&mut bytes);
    // Zero is reserved for an unset ID.
    u128::from_be_bytes(bytes).max(1)
}
