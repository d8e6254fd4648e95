//! The context of an API request: its caller, its dry run, and the services of the host.
//!
//! Any host can serve a request, because proposals are forwarded to the leader.

use super::audit::Progress;
use super::lifetime::Lifetime;
use super::quotas::Quotas;
use super::routes::no_longer_valid;
use super::target::Target;
use crate::Shared;
use crate::callers::{AcceptedTokens, Caller};
use crate::rejection::{TypedResult, api_error, rejected};
use crate::states::States;
use futures::future::BoxFuture;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    ClusterMap, Command, CommandError, CommandResult, MAX_BATCH, Role, SingleCommand, SingleResult, apply,
};
use holdfast_consensus::ProposeError;
use holdfast_director::vm_requests::map_after;
use holdfast_types::VmId;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

/// Maximum number of attempts for a proposal that is tied to one version of the map. An attempt fails if anything in the
/// cluster map changes between the check and the proposal.
const MAX_ATTEMPTS: usize = 50;

/// The map to which planned commands may be applied.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Basis {
    AnyMap,
    /// The plan has copied or checked something that the commands do not check again. It is repeated if the map changes.
    SameMap,
}

/// The caller of a request and, in a dry run, the simulated cluster map.
#[derive(Default)]
struct RequestState {
    caller: Caller,
    limit: Option<Role>,
    /// The caller's access, as long as only this host's map has confirmed it, and not yet the majority's.
    unconfirmed: Mutex<Option<Lifetime>>,
    /// The caller's access, for the steps that follow the request.
    lifetime: OnceLock<Option<Lifetime>>,
    dry_run_map: Mutex<Option<Arc<ClusterMap>>>,
    progress: Arc<Progress>,
    target: OnceLock<Target>,
    /// True once a proposal of the request has taken effect. Later ones continue that work, and do not check the target.
    has_changed: AtomicBool,
}

/// The questions that lower features have for the backups.
pub trait BackupQueries: Sync {
    /// Returns the VM of this cluster to which a backup belongs.
    fn vm_of<'a>(
        &self,
        shared: &'a Arc<Shared>,
        map: &'a ClusterMap,
        target: &'a str,
        id: &'a str,
    ) -> BoxFuture<'a, Result<Option<VmId>, ApiError>>;

    /// Returns a sentence for everything that a change of the map deletes or leaves out.
    fn losses<'a>(
        &self,
        shared: &'a Arc<Shared>,
        before: &'a ClusterMap,
        after: &'a ClusterMap,
    ) -> BoxFuture<'a, Vec<String>>;

    /// Refuses a restore from the bin after which retention would delete backups.
    fn check_bin_restore<'a>(
        &self,
        shared: &'a Arc<Shared>,
        before: &'a ClusterMap,
        after: &'a ClusterMap,
    ) -> BoxFuture<'a, Result<(), ApiError>>;
}

/// The host as one request sees it. Each handler takes it.
#[derive(Clone)]
pub struct Context {
    pub shared: Arc<Shared>,
    pub accepted: AcceptedTokens,
    pub backups: &'static dyn BackupQueries,
    states: Arc<States>,
    pub server: Arc<ServerState>,
    request: Arc<RequestState>,
}

/// The state that all requests share.
#[derive(Default)]
pub struct ServerState {
    pub quotas: Quotas,
    /// The lock of [`Context::admit_effect`].
    pub(crate) delegates_turn: tokio::sync::Mutex<()>,
    /// The lock with which proposals take turns after a conflict. Otherwise all but one would conflict again.
    retry_turn: tokio::sync::Mutex<()>,
}

impl Context {
    pub fn new(
        shared: Arc<Shared>,
        accepted: AcceptedTokens,
        states: Arc<States>,
        backups: &'static dyn BackupQueries,
    ) -> Self {
        Self { shared, accepted, backups, states, server: Arc::default(), request: Arc::default() }
    }

    /// Returns the state of a feature.
    pub fn state<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        self.states.get()
    }

    /// Returns the context for a new request of `caller`.
    pub fn with_caller(&self, caller: Caller) -> Self {
        self.with_request(caller, None, Arc::default())
    }

    /// Returns the context for a new request of `caller` that needs a role. Its audit trail reads `progress`.
    pub(crate) fn with_request(&self, caller: Caller, needed: Option<Role>, progress: Arc<Progress>) -> Self {
        let limit = needed.filter(|_| caller.rights.cluster_role() < needed);
        Self {
            request: Arc::new(RequestState { caller, limit, progress, ..RequestState::default() }),
            ..self.clone()
        }
    }

    /// Returns the context for a dry run of the same caller, which begins with `map`.
    pub fn dry_run_on(&self, map: Arc<ClusterMap>) -> Self {
        let caller = Caller { dry_run: true, ..self.caller().clone() };
        let trial = self.with_request(caller, self.limit(), Arc::default());
        *trial.request.dry_run_map.lock() = Some(map);
        trial
    }

    /// Returns the context for a later step of this request. The step confirms the caller's access again.
    pub fn follow_up(&self) -> Self {
        let step = self.with_request(self.caller().clone(), self.limit(), Arc::default());
        step.require_confirmation(self.request.lifetime.get().cloned().flatten());
        step
    }

    /// Returns the role that the request needs, if the caller has it only on some tags.
    pub fn limit(&self) -> Option<Role> {
        self.request.limit
    }

    pub fn caller(&self) -> &Caller {
        &self.request.caller
    }

    pub fn set_target(&self, target: Target) {
        self.request.target.get_or_init(|| target);
    }

    /// Returns the objects that the request's path names.
    pub fn target(&self) -> &Target {
        self.request.target.get_or_init(Target::default)
    }

    pub(crate) fn has_changed(&self) -> bool {
        self.request.has_changed.load(Relaxed)
    }

    /// Returns the latest cluster map. In a dry run, the map includes the simulated changes.
    pub async fn newest_map(&self) -> Arc<ClusterMap> {
        let tried = self.request.dry_run_map.lock().clone();
        match tried {
            Some(tried) => tried,
            None => self.shared.newest_map().await,
        }
    }

    /// Returns the latest cluster map. Without quorum, fails instead of returning a possibly stale map, so
    /// the result is safe for checks before a destructive step.
    pub async fn confirmed_map(&self) -> Result<Arc<ClusterMap>, ApiError> {
        self.shared.check_membership()?;
        self.shared.control.linearizable_map().await.ok_or_else(|| api_error(ProposeError::Unavailable))
    }

    /// Records an action of the caller in the event log. Does nothing in a dry run.
    pub fn audit(&self, event: impl Into<holdfast_events::Event>) {
        if !self.caller().dry_run {
            self.own_event().audit(self.caller(), event);
        }
    }

    /// Returns the event log, for an event that describes this request. The audit trail then adds no general one.
    pub fn own_event(&self) -> &crate::events::Events {
        self.request.progress.log();
        &self.shared.events
    }

    /// Makes the request's first change depend on [`Self::confirm_caller`].
    pub(crate) fn require_confirmation(&self, lifetime: Option<Lifetime>) {
        self.request.lifetime.get_or_init(|| lifetime.clone());
        *self.request.unconfirmed.lock() = lifetime.filter(|_| !self.caller().dry_run);
    }

    pub fn is_caller_unconfirmed(&self) -> bool {
        self.request.unconfirmed.lock().is_some()
    }

    /// Fails unless the majority's map still admits the caller. This host may have missed a revocation, or the request
    /// may have waited since before it. Work that has begun is not checked again, so that it can finish.
    pub async fn confirm_caller(&self) -> Result<(), ApiError> {
        let Some(lifetime) = self.request.unconfirmed.lock().clone() else { return Ok(()) };
        if !lifetime.is_valid_in(&*self.confirmed_map().await?) {
            return Err(no_longer_valid());
        }
        *self.request.unconfirmed.lock() = None;
        Ok(())
    }

    pub async fn propose(&self, command: Command) -> Result<CommandResult, ApiError> {
        self.shared.check_membership()?;
        self.confirm_caller().await?;
        let _turn = self.admit_effect(&command).await?;
        match self.caller().dry_run {
            true => self.simulate(command).await,
            false => self.submit(command).await?.map_err(api_error),
        }
    }

    /// Sends a command to the control plane, and returns its answer. Fails if the request's target has changed.
    pub async fn submit(&self, command: Command) -> Result<Result<CommandResult, ProposeError>, ApiError> {
        let target = self.target();
        let answer = if self.has_changed() {
            self.shared.control.propose(command).await
        } else if !target.needs_same_map() {
            target.check(&self.shared.map())?;
            self.shared.control.propose(command).await
        } else {
            self.submit_on_checked_map(command).await?
        };

        let has_effect = match &answer {
            Ok(CommandResult::Batch(results)) => results.iter().any(Result::is_ok),
            other => other.is_ok(),
        };
        self.request.has_changed.fetch_or(has_effect, Relaxed);
        Ok(answer)
    }

    /// Works like [`Self::submit`], and lets nothing come between the check of the target and the command.
    async fn submit_on_checked_map(
        &self,
        command: Command,
    ) -> Result<Result<CommandResult, ProposeError>, ApiError> {
        let is_batch = matches!(command, Command::Batch(_));
        let mut attempts = Attempts::new(self);
        loop {
            attempts.next().await?;
            let map = self.confirmed_map().await?;
            self.target().check(&map)?;
            // The caller has tied this command to a map that is no newer.
            if matches!(command, Command::AtVersion { .. }) {
                return Ok(self.shared.control.propose(command).await);
            }

            let tied = Command::AtVersion { version: map.version, commands: command.clone().into_singles() };
            return Ok(match self.shared.control.propose(tied).await {
                // The map has changed, but perhaps not the target.
                Err(ProposeError::Rejected(CommandError::MapChanged)) => continue,
                Ok(CommandResult::Batch(mut results)) if !is_batch && results.len() == 1 => {
                    results.remove(0).map(CommandResult::from).map_err(ProposeError::Rejected)
                }
                answer => answer,
            });
        }
    }

    pub async fn propose_one(&self, command: SingleCommand) -> Result<SingleResult, ApiError> {
        self.propose(Command::Batch(vec![command])).await?.into_first_of_batch()
    }

    /// Proposes the commands of one operation in one log entry, so that no interruption separates them. Only more than
    /// [`MAX_BATCH`] commands need further entries.
    ///
    /// Nothing is proposed if the latest map refuses a command. A concurrent change may still make some of them fail, so
    /// `on_applied` gets the position of each command that took effect.
    pub async fn propose_together(
        &self,
        commands: Vec<SingleCommand>,
        mut on_applied: impl FnMut(usize),
    ) -> Result<Vec<SingleResult>, ApiError> {
        map_after(&*self.newest_map().await, &commands).map_err(rejected)?;

        let mut results = Vec::new();
        for batch in commands.chunks(MAX_BATCH) {
            for result in self.propose(Command::Batch(batch.to_vec())).await?.into_batch()? {
                if result.is_ok() {
                    on_applied(results.len());
                }
                results.push(result.map_err(rejected));
            }
        }
        results.into_iter().collect()
    }

    /// Simulates `command` for a dry run, by applying it to this request's private copy of the cluster map.
    pub async fn simulate(&self, command: Command) -> Result<CommandResult, ApiError> {
        let mut map = ClusterMap::clone(&*self.newest_map().await);
        if self.request.dry_run_map.lock().is_none() {
            self.target().check(&map)?;
        }
        if !command.is_allowed_in(map.format) {
            return Err(rejected(CommandError::FormatNotAgreed));
        }

        let result = apply(&mut map, command).map_err(rejected)?;
        *self.request.dry_run_map.lock() = Some(Arc::new(map));
        Ok(result)
    }

    /// Applies all commands or none. Returns the result of the first.
    pub async fn propose_atomically(&self, commands: Vec<SingleCommand>) -> Result<SingleResult, ApiError> {
        self.propose_planned(Basis::AnyMap, |_| Ok(commands.clone())).await
    }

    /// Works like [`Self::propose_atomically`] for commands that `plan` derives from the latest map.
    pub async fn propose_planned(
        &self,
        basis: Basis,
        plan: impl Fn(&ClusterMap) -> Result<Vec<SingleCommand>, ApiError>,
    ) -> Result<SingleResult, ApiError> {
        self.propose_planned_batch(basis, plan).await?.into_first_of_batch()
    }

    /// Works like [`Self::propose_planned`], but returns the results of all commands.
    pub async fn propose_planned_batch(
        &self,
        basis: Basis,
        plan: impl Fn(&ClusterMap) -> Result<Vec<SingleCommand>, ApiError>,
    ) -> Result<CommandResult, ApiError> {
        self.confirm_caller().await?;
        let needs_same_map = basis == Basis::SameMap || self.target().needs_same_map();
        let mut attempts = Attempts::new(self);
        loop {
            attempts.next().await?;
            let map = self.newest_map().await;
            let commands = plan(&map)?;
            let are_several = commands.len() > 1;
            if are_several {
                map_after(&map, &commands).map_err(rejected)?;
            }
            // The check of a delegate's share holds only for the map that it has seen.
            let is_tied = needs_same_map || are_several || self.is_delegate();
            // A dry run changes nothing, so another change of the map must not make it fail.
            let command = match is_tied && !self.caller().dry_run {
                true => Command::AtVersion { version: map.version, commands },
                false => Command::Batch(commands),
            };
            self.check_effect(&map, &command)?;

            self.shared.check_membership()?;
            return match self.caller().dry_run {
                true => self.simulate(command).await,
                false => match self.submit(command).await? {
                    // The map has changed, so check the commands again.
                    Err(ProposeError::Rejected(CommandError::MapChanged)) => continue,
                    result => result.map_err(api_error),
                },
            };
        }
    }
}

/// The attempts at a proposal that is tied to one version of the map.
struct Attempts<'a> {
    count: usize,
    turns: &'a tokio::sync::Mutex<()>,
    _turn: Option<tokio::sync::MutexGuard<'a, ()>>,
}

impl<'a> Attempts<'a> {
    fn new(context: &'a Context) -> Self {
        Self { count: 0, turns: &context.server.retry_turn, _turn: None }
    }

    /// Waits until the next attempt may begin. Fails if there have been too many.
    async fn next(&mut self) -> Result<(), ApiError> {
        self.count += 1;
        if self.count > MAX_ATTEMPTS {
            let what = "the request conflicted repeatedly with other changes to the cluster";
            return Err(ApiError::new(ErrorKind::Unavailable, what).hint("try again in a moment"));
        }
        if self.count == 2 {
            self._turn = Some(self.turns.lock().await);
        }
        Ok(())
    }
}
