//! Executes this host's steps of a trust reset. [`TrustFacts::next_step`] decides them.

use crate::token_sync;
use anyhow::Context;
use holdfast_api::token::{AdminToken, Secret};
use holdfast_cluster::{AccessCommand, ClusterMap, Command, TokenHash, TrustCommand, TrustFacts, TrustStep};
use holdfast_consensus::blocking;
use holdfast_host::Shared;
use holdfast_host::callers::AcceptedTokens;
use holdfast_host::membership::members;
use holdfast_host::rpc::host_requests;
use holdfast_host::rpc::peers::REPORT_TIMEOUT;
use holdfast_net::{Authority, CaPin, replacement};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Delay before a host that waits, or whose step has failed, looks again.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

host_requests! {
    /// Requests the authority that a trust reset has created, which the host may lack.
    GetAuthority {} -> Option<AuthorityPem>;
}

/// An authority on its way to another host. `Debug` hides it.
#[derive(Serialize, Deserialize)]
pub struct AuthorityPem {
    certificate: String,
    key: String,
}

impl fmt::Debug for AuthorityPem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AuthorityPem(..)")
    }
}

/// Returns the hash of the authority for a new token. This host may not have fetched that authority yet.
pub async fn pin(shared: &Shared) -> CaPin {
    shared.newest_map().await.trust.authority.map_or_else(|| shared.identity.pin(), CaPin)
}

/// Returns the secret with which all hosts sign the sessions of the web console.
pub fn session_secret(authority: &Authority) -> String {
    authority.secret_for("sessions of the web console")
}

/// Returns the authority for a peer, if it is the current one and this host accepts no outdated key.
pub async fn share_authority(shared: &Shared) -> Option<AuthorityPem> {
    let authority = shared.with_dir(|dir| Authority::load(&dir.identity())).await.ok()?;
    (shared.map().trust.authority == Some(authority.pin().0) && members::has_current_keys(shared))
        .then(|| AuthorityPem { certificate: authority.certificate_pem().into(), key: authority.key_pem() })
}

/// Takes part in trust resets until the host stops.
///
/// A trust reset replaces the hosts' keys and the cluster's certificate authority in stages. This host has work while a
/// reset runs, or while its own authority differs from the one in the map.
pub async fn run(shared: Arc<Shared>, accepted: AcceptedTokens) -> anyhow::Result<()> {
    let mut maps = shared.control.map();
    let has_work = |map: &Arc<ClusterMap>| {
        map.trust.reset.is_some() || map.trust.authority.is_some_and(|it| it != shared.identity.pin().0)
    };
    let mut seen = None;
    let mut since = Instant::now();
    let mut has_failed = false;

    loop {
        drop(maps.wait_for(has_work).await.context("consensus has ended")?);
        let Some(map) = shared.control.linearizable_map().await else {
            // Time without a majority counts against no host.
            seen = None;
            sleep(POLL_INTERVAL).await;
            continue;
        };

        // Measure how long the reset has been in its current state.
        let state = Some((map.trust.reset.as_ref().map(|reset| reset.stage), map.trust.authority));
        if seen != state {
            seen = state;
            since = Instant::now();
        }

        // Log only the first of consecutive failures. Pause unless a step was executed.
        let stepped = step(&shared, &accepted, map, since.elapsed()).await;
        if let Err(error) = &stepped
            && !has_failed
        {
            tracing::warn!(
                error = format!("{error:#}"),
                "a step of the trust reset has failed, and is retried"
            );
        }
        has_failed = stepped.is_err();

        let has_advanced = stepped.unwrap_or(false);
        if !has_advanced {
            sleep(POLL_INTERVAL).await;
        }
    }
}

async fn read_facts(shared: &Shared, map: &ClusterMap, waited: Duration) -> anyhow::Result<TrustFacts> {
    let next_key = match &map.trust.reset {
        Some(reset) => {
            let reset = reset.stage.reset;
            shared.with_dir(move |dir| replacement::next_key(&dir.identity(), reset)).await?
        }
        None => None,
    };
    let stored = shared.with_dir(|dir| dir.load_members()).await.ok().flatten();
    let group = shared.control.metrics();
    Ok(TrustFacts {
        host: shared.host,
        key: shared.identity.key(),
        next_key: next_key.map(|key| key.hash()),
        has_stored_roster: stored.is_some_and(|stored| stored.members == members::roster(map).members),
        authority: shared.identity.pin().0,
        has_admin_token: token_sync::current(shared).await.is_some(),
        leads: (group.is_leader && !group.joint).then_some(group.voters),
        waited_seconds: waited.as_secs(),
    })
}

/// Executes the next step. Returns false if the host has to wait.
///
/// `waited` is the time for which the trust reset has been in its current state.
async fn step(
    shared: &Shared,
    accepted: &AcceptedTokens,
    map: Arc<ClusterMap>,
    waited: Duration,
) -> anyhow::Result<bool> {
    let Some(step) = read_facts(shared, &map, waited).await?.next_step(&map) else {
        return Ok(false);
    };

    tracing::debug!(?step, "trust reset");
    let identity = shared.identity.clone();
    match step {
        TrustStep::CreateKey { reset } => {
            // A starting daemon accepts the stored token until it has read the map.
            store_new_token(shared).await?;
            shared.with_dir(move |dir| replacement::create_next_key(&dir.identity(), reset)).await?;
        }
        // While the daemon runs, only `members::follow_map` writes `members.json`, and it retries by itself.
        TrustStep::StoreRoster => return Ok(false),
        TrustStep::SwitchKey { reset } => {
            let key = shared.with_dir(move |dir| replacement::next_key(&dir.identity(), reset)).await?;
            let key = key.context("the new key has vanished")?;
            blocking(move || identity.replace_key(&key)).await?;
        }
        TrustStep::CreateAuthority { stage } => {
            install(shared, accepted, Authority::create(identity.cluster())?).await?;
            let token = store_new_token(shared).await?;
            let replaces = map.trust.authority;
            propose(shared, TrustCommand::Issue { stage, replaces, authority: identity.pin().0, token })
                .await?;
        }
        TrustStep::FetchAuthority => install(shared, accepted, fetch_authority(shared, &map).await?).await?,
        TrustStep::Propose(command) => propose(shared, command).await?,
    }
    Ok(true)
}

async fn propose(shared: &Shared, command: TrustCommand) -> anyhow::Result<()> {
    shared.control.propose(Command::Access(AccessCommand::Trust(command))).await?;
    Ok(())
}

async fn store_new_token(shared: &Shared) -> anyhow::Result<TokenHash> {
    let token = AdminToken { pin: shared.identity.pin(), secret: Secret::generate() };
    shared.with_dir(move |dir| dir.save_admin_token(&token)).await?;
    Ok(TokenHash(token.secret.hash()))
}

async fn install(shared: &Shared, accepted: &AcceptedTokens, authority: Authority) -> anyhow::Result<()> {
    let identity = shared.identity.clone();
    let secret = session_secret(&authority);
    blocking(move || identity.replace_authority(&authority)).await?;
    accepted.set_session_secret(secret);
    tracing::info!(authority = %shared.identity.pin(), key = %shared.identity.key(), "this host has a new authority");
    Ok(())
}

async fn fetch_authority(shared: &Shared, map: &ClusterMap) -> anyhow::Result<Authority> {
    let others = map.trusted_hosts().filter(|host| *host != shared.host).collect();
    let answers = shared.peers.ask_hosts(map, others, REPORT_TIMEOUT, |_| GetAuthority {}, |pem| pem).await;
    let mut parsed =
        answers.answered.into_values().filter_map(|pem| Authority::from_pem(&pem.certificate, &pem.key).ok());
    parsed.find(|it| Some(it.pin().0) == map.trust.authority).context("no host has sent the new authority")
}
