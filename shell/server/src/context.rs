//! Implements the API backend by reading the cluster map, proposing commands and querying other nodes.
//!
//! Any node can serve a request, because proposals are forwarded to the leader automatically. Each resource
//! type has its own file.

mod access;
mod certificate;
mod cluster;
mod disks;
mod events;
mod joining;
pub(super) mod listen;
mod login;
pub(super) mod named;
mod nodes;
pub(super) mod rebalancing;
pub(super) mod stats;
mod volumes;

use super::{Shared, group};
use holdfast_api::endpoint::Caller;
use holdfast_api::{ApiError, Backend, ErrorKind};
use holdfast_cluster::{
    ClusterMap, Command, CommandError, CommandResult, ResultOf, SingleCommand, SingleResult, apply,
};
use holdfast_consensus::ProposeError;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};

/// Maximum number of attempts for a request with `If-Match`. An attempt fails if anything in the cluster map
/// changes between the revision check and the proposal.
const MAX_ATTEMPTS: usize = 50;

/// This node's API backend, bound to one caller.
#[derive(Clone)]
pub struct NodeBackend(pub(super) Arc<Shared>, Arc<RequestContext>);

/// The caller of a request and, in a dry run, the simulated cluster map.
#[derive(Default)]
struct RequestContext {
    caller: Caller,
    dry_run_map: Mutex<Option<Arc<ClusterMap>>>,
}

pub(super) static NEXT_REQUEST_ID: AtomicU64 = AtomicU64::new(1);

impl NodeBackend {
    /// Creates a backend for requests that the node itself makes.
    pub(super) fn new(shared: &Arc<Shared>) -> Self {
        Self(shared.clone(), Arc::default())
    }

    pub(super) fn caller(&self) -> &Caller {
        &self.1.caller
    }

    /// Returns the latest cluster map. In a dry run, the map includes the simulated changes.
    pub(super) async fn newest_map(&self) -> Arc<ClusterMap> {
        let tried = self.1.dry_run_map.lock().unwrap_or_else(|e| e.into_inner()).clone();
        match tried {
            Some(tried) => tried,
            None => self.0.newest_map().await,
        }
    }

    /// Returns the latest cluster map. Without quorum, fails instead of returning a possibly stale map, so
    /// the result is safe for checks before a destructive step.
    pub(super) async fn confirmed_map(&self) -> Result<Arc<ClusterMap>, ApiError> {
        self.check_membership()?;
        self.0.control.linearizable_map().await.ok_or_else(|| api_error(ProposeError::Unavailable))
    }

    /// Records an action of the caller in the event log. Does nothing in a dry run.
    pub(super) fn audit(&self, event: impl Into<holdfast_events::Event>) {
        if !self.caller().dry_run {
            self.0.events.audit(self.caller(), event);
        }
    }

    pub(super) async fn propose(&self, command: Command) -> Result<CommandResult, ApiError> {
        self.check_membership()?;
        match self.caller().dry_run {
            true => self.simulate(command).await,
            false => self.0.control.propose(command).await.map_err(api_error),
        }
    }

    pub(super) async fn propose_one(&self, command: SingleCommand) -> Result<SingleResult, ApiError> {
        let ResultOf::Batch(results) = self.propose(Command::Batch(vec![command])).await? else {
            return Err(unexpected_result());
        };
        Ok(results.into_iter().next().ok_or_else(unexpected_result)??)
    }

    /// Simulates `command` for a dry run, by applying it to this request's private copy of the cluster map.
    pub(super) async fn simulate(&self, command: Command) -> Result<CommandResult, ApiError> {
        let mut map = ClusterMap::clone(&*self.newest_map().await);
        let result = apply(&mut map, command)?;
        *self.1.dry_run_map.lock().unwrap_or_else(|e| e.into_inner()) = Some(Arc::new(map));
        Ok(result)
    }

    /// Proposes a change to an object that has a revision. If the caller sent `If-Match`, the change is
    /// applied only if the revision matches.
    pub(super) async fn propose_if_match(
        &self,
        revision: impl Fn(&ClusterMap) -> Option<String>,
        command: SingleCommand,
    ) -> Result<SingleResult, ApiError> {
        for _ in 0..MAX_ATTEMPTS {
            let map = self.newest_map().await;
            let commands = vec![command.clone()];
            let command = match &self.caller().if_match {
                None => Command::Batch(commands),
                Some(seen) if revision(&map).as_ref() == Some(seen) => {
                    Command::AtVersion { version: map.version, commands }
                }
                Some(_) => {
                    let what = "the object has changed since you read it; the request was not applied";
                    return Err(
                        ApiError::new(ErrorKind::Changed, what).hint("review its current state, then retry")
                    );
                }
            };
            self.check_membership()?;
            let result = match self.caller().dry_run {
                true => self.simulate(command).await?,
                false => match self.0.control.propose(command).await {
                    // The map changed, but perhaps not this object. Check the revision again.
                    Err(ProposeError::Rejected(CommandError::MapChanged)) => continue,
                    result => result.map_err(api_error)?,
                },
            };
            let ResultOf::Batch(results) = result else { return Err(unexpected_result()) };
            return Ok(results.into_iter().next().ok_or_else(unexpected_result)??);
        }
        Err(ApiError::new(
            ErrorKind::Unavailable,
            "the request conflicted repeatedly with other changes to the cluster",
        )
        .hint("try again in a moment"))
    }

    /// Fails with an explanation if this node is no longer a cluster member.
    pub(super) fn check_membership(&self) -> Result<(), ApiError> {
        match group::exclusion(*self.0.control.membership_status().borrow()) {
            Some(exclusion) => Err(ApiError::new(ErrorKind::Refused, exclusion.advice())),
            None => Ok(()),
        }
    }
}

impl Backend for NodeBackend {
    fn with_caller(&self, caller: Caller) -> Arc<dyn Backend> {
        Arc::new(Self(self.0.clone(), Arc::new(RequestContext { caller, dry_run_map: Mutex::default() })))
    }
}

/// Returns the default number of copies for a volume: 3, or the number of nodes if that is lower.
pub(super) fn default_copies(map: &ClusterMap) -> u8 {
    map.nodes.len().clamp(1, 3) as u8
}

pub(super) fn unexpected_result() -> ApiError {
    ApiError::new(ErrorKind::Internal, "unexpected response from the control plane")
}

pub(super) fn api_error(error: ProposeError) -> ApiError {
    let (kind, next) = match &error {
        ProposeError::Rejected(refused) => return refused.clone().into(),
        ProposeError::Unavailable => {
            (ErrorKind::Unavailable, "`holdfast status` shows which nodes are unreachable")
        }
        ProposeError::Unknown => {
            (ErrorKind::Unknown, "check whether the change was applied before you retry")
        }
        ProposeError::TooLong { .. } => (ErrorKind::Invalid, "reduce the size of the request"),
    };
    ApiError::new(kind, error.to_string()).hint(next)
}
