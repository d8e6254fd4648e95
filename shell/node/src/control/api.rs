//! What the API can be asked, answered: from the map, by proposals, and by asking the nodes concerned. Any node
//! answers; proposals go to the leader by themselves. Each noun has a file.

mod access;
mod cluster;
mod disks;
mod events;
mod joining;
mod login;
pub(super) mod named;
mod nodes;
pub(super) mod stats;
mod volumes;

use super::events::EventAttributes;
use super::{Shared, group};
use holdfast_api::endpoint::Caller;
use holdfast_api::server::{self, Access};
use holdfast_api::{ApiError, Backend, ErrorKind};
use holdfast_cluster::{
    ClusterMap, Command, CommandError, CommandResult, ResultOf, SingleCommand, SingleResult, apply,
};
use holdfast_consensus::ProposeError;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};

/// So often a change of what was seen is proposed anew when something else changed meanwhile.
const MAX_ATTEMPTS: usize = 50;

/// The API's answers on this node, to one who asks.
#[derive(Clone)]
pub struct NodeBackend(pub(super) Arc<Shared>, Arc<RequestContext>);

/// Who asks, and the cluster as it would be by now if only that is asked for.
#[derive(Default)]
struct RequestContext {
    caller: Caller,
    dry_run_map: Mutex<Option<Arc<ClusterMap>>>,
}

/// Serves the API on its socket and over TLS, and the metrics page.
pub async fn serve(shared: Arc<Shared>) -> anyhow::Result<()> {
    let backend: Arc<dyn Backend> = Arc::new(NodeBackend::new(&shared));
    let unix = server::bind_unix(&shared.dir.api_socket()).await?;
    let tls = tokio::net::TcpListener::bind(shared.config.api_address()).await?;
    let page = tokio::net::TcpListener::bind(shared.config.metrics_address()).await?;
    let metrics = super::metrics::make(&shared);
    tokio::join!(
        server::serve_unix(unix, server::router(backend.clone(), Access::Socket)),
        server::serve_tls(
            tls,
            shared.identity.api_acceptor()?,
            server::router(backend, Access::Token(shared.accepted.clone()))
        ),
        server::serve_plain(page, server::metrics_router(metrics)),
    );
    Ok(())
}

pub(super) static NEXT_REQUEST_ID: AtomicU64 = AtomicU64::new(1);

impl NodeBackend {
    /// As the node itself asks others.
    pub(super) fn new(shared: &Arc<Shared>) -> Self {
        Self(shared.clone(), Arc::default())
    }

    /// Who asks.
    pub(super) fn caller(&self) -> &Caller {
        &self.1.caller
    }

    /// The newest map there is, or, in a dry run, the one that there would be.
    pub(super) async fn newest_map(&self) -> Arc<ClusterMap> {
        let tried = self.1.dry_run_map.lock().unwrap_or_else(|e| e.into_inner()).clone();
        match tried {
            Some(tried) => tried,
            None => self.0.newest_map().await,
        }
    }

    /// Returns the newest map, or an error without a majority. Checks before a destructive step use it.
    async fn confirmed_map(&self) -> Result<Arc<ClusterMap>, ApiError> {
        self.check_membership()?;
        self.0.control.linearizable_map().await.ok_or_else(|| api_error(ProposeError::Unavailable))
    }

    /// Logs what whoever asks has done.
    pub(super) fn audit(&self, kind: &'static str, what: String) {
        self.audit_with(kind, what, []);
    }

    /// The same, with what it is about, for programs.
    pub(super) fn audit_with<const N: usize>(
        &self,
        kind: &'static str,
        what: String,
        about: EventAttributes<N>,
    ) {
        if !self.caller().dry_run {
            self.0.events.audit(self.caller(), kind, what, about);
        }
    }

    pub(super) async fn propose(&self, command: Command) -> Result<CommandResult, ApiError> {
        self.may_propose(&command)?;
        match self.caller().dry_run {
            true => self.simulate(command).await,
            false => self.0.control.propose(command).await.map_err(api_error),
        }
    }

    /// Does it to a copy of the map.
    pub(super) async fn simulate(&self, command: Command) -> Result<CommandResult, ApiError> {
        let mut map = ClusterMap::clone(&*self.newest_map().await);
        let result = apply(&mut map, command)?;
        *self.1.dry_run_map.lock().unwrap_or_else(|e| e.into_inner()) = Some(Arc::new(map));
        Ok(result)
    }

    /// Proposes a change of something that has a revision: only if it has the one that whoever asks has seen, if that was said.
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
                    let what = "it has changed since it was seen; nothing was done";
                    return Err(ApiError::new(ErrorKind::Changed, what).hint("look at it again, then decide"));
                }
            };
            self.may_propose(&command)?;
            let result = match self.caller().dry_run {
                true => self.simulate(command).await?,
                false => match self.0.control.propose(command).await {
                    // Something in the cluster has; perhaps not this.
                    Err(ProposeError::Rejected(CommandError::MapChanged)) => continue,
                    result => result.map_err(api_error)?,
                },
            };
            let ResultOf::Batch(results) = result else { return Err(unexpected_result()) };
            return Ok(results.into_iter().next().ok_or_else(unexpected_result)??);
        }
        Err(ApiError::new(ErrorKind::Unavailable, "the cluster changes all the time")
            .hint("try again in a moment"))
    }

    /// A node that has no place in the cluster any more changes nothing, and says why; and what an earlier build cannot read is
    /// proposed only once no node runs one any more.
    pub(super) fn may_propose(&self, command: &Command) -> Result<(), ApiError> {
        self.check_membership()?;
        if command.format() <= self.0.map().format {
            return Ok(());
        }
        let what = "not every node of the cluster has said yet that it runs a version which knows this";
        Err(ApiError::new(ErrorKind::Unavailable, what)
            .hint("try again in a moment; if hosts still run an earlier version, upgrade them, and remove those that are gone"))
    }

    /// A node that has no place in the cluster any more changes nothing, and says why.
    fn check_membership(&self) -> Result<(), ApiError> {
        match group::exclusion(*self.0.control.membership_status().borrow()) {
            Some(cast_out) => Err(ApiError::new(ErrorKind::Refused, cast_out.why)),
            None => Ok(()),
        }
    }
}

impl Backend for NodeBackend {
    fn with_caller(&self, caller: Caller) -> Arc<dyn Backend> {
        Arc::new(Self(self.0.clone(), Arc::new(RequestContext { caller, dry_run_map: Mutex::default() })))
    }
}

/// For the event log: whether it was accepted that acknowledged writes are lost.
fn accept_loss_suffix(request: &holdfast_api::nodes::Lose) -> &'static str {
    if request.accept_loss { ", acknowledged writes or not" } else { "" }
}

/// How many copies a volume has when nobody says: 3, or as many as there are nodes.
pub(super) fn default_copies(map: &ClusterMap) -> u8 {
    map.nodes.len().clamp(1, 3) as u8
}

pub(super) fn unexpected_result() -> ApiError {
    ApiError::new(ErrorKind::Internal, "control answered something else than was asked")
}

pub(super) fn api_error(error: ProposeError) -> ApiError {
    let (kind, next) = match &error {
        ProposeError::Rejected(refused) => return refused.clone().into(),
        ProposeError::Unavailable => {
            (ErrorKind::Unavailable, "`holdfast status` says which nodes are missing")
        }
        ProposeError::Unknown => (ErrorKind::Unknown, "look whether it was made before you repeat it"),
        ProposeError::TooLong { .. } => (ErrorKind::Invalid, "make it shorter"),
    };
    ApiError::new(kind, error.to_string()).hint(next)
}
