//! Keeps the API tokens of this host in sync with the cluster map.
//!
//! After the admin token is rotated, the map holds the hash of the new token, and every host accepts it
//! immediately. Hosts fetch the token itself from each other to update the file that operators use. The token
//! never appears in a log.

use anyhow::Context;
use holdfast_api::token::{AdminToken, Secret};
use holdfast_cluster::{AccessCommand, ApiToken, Command, TokenHash, UnixSeconds};
use holdfast_host::Shared;
use holdfast_host::callers::{AcceptedTokens, NamedToken, api_role};
use holdfast_host::rpc::host_requests;
use holdfast_types::Growing;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Interval between checks for recently used tokens.
const USAGE_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Minimum interval between reports of a token's use to the control plane, in seconds.
const USAGE_REPORT_SECONDS: u64 = 3600;
/// Delay between attempts to fetch a new admin token from other hosts.
const FETCH_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Timeout for another host's answer with the admin token.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);

host_requests! {
    /// Requests the current admin token, which the host may lack.
    GetAdminToken {} -> Option<String>;
}

/// Returns the admin token stored on this host, unless it is outdated or unreadable.
pub async fn current(shared: &Shared) -> Option<AdminToken> {
    let token = shared.with_dir(|dir| dir.load_admin_token()).await.ok()?;
    let counts = shared.map().admin_token;
    counts.is_none_or(|hash| TokenHash(token.secret.hash()) == hash).then_some(token)
}

/// Makes the API accept the named tokens in the cluster map, and reports their use to the control plane. Runs
/// until the host stops.
pub async fn sync_named_tokens(shared: Arc<Shared>, accepted: AcceptedTokens) -> anyhow::Result<()> {
    let mut maps = holdfast_host::membership::members::recent_maps(&shared).await?;
    accepted.follow_people(maps.clone());

    let mut applied_tokens = None;
    let mut people = maps.borrow().people.clone();
    loop {
        let map = maps.borrow_and_update().clone();
        accepted.set_logouts(&map.logouts);
        if people != map.people {
            people = map.people.clone();
            accepted.announce_change();
        }

        if applied_tokens.as_ref() != Some(&map.api_tokens) {
            let token = |token: &Growing<ApiToken>| NamedToken {
                name: token.name.clone(),
                hash: token.hash.0,
                role: api_role(token.role),
                tag: token.tag.clone(),
                expires: token.expires.map(|at| at.0),
            };
            accepted.set_named_tokens(map.api_tokens.values().map(token).collect());
            applied_tokens = Some(map.api_tokens.clone());
        }

        // Record when each token was used, at most once in `USAGE_REPORT_SECONDS`.
        for (name, at) in accepted.take_used() {
            let is_news = map
                .api_tokens
                .get(&name)
                .is_some_and(|token| token.used.is_none_or(|used| at >= used.0 + USAGE_REPORT_SECONDS));
            let command = Command::Access(AccessCommand::ApiTokenUsed { name, at: UnixSeconds(at) });
            if is_news && let Err(error) = shared.control.propose(command).await {
                tracing::debug!(%error, "cannot record the use of a token in the control plane");
            }
        }

        // Wait for the next map, or until it is time to look for used tokens again.
        if let Ok(ended) = timeout(USAGE_POLL_INTERVAL, maps.changed()).await {
            ended.context("consensus has ended")?;
        }
    }
}

/// Keeps the accepted admin token and its file in sync with the cluster map. Runs until the host stops.
pub async fn sync_admin_token(shared: Arc<Shared>, accepted: AcceptedTokens) -> anyhow::Result<()> {
    let mut maps = holdfast_host::membership::members::recent_maps(&shared).await?;
    let mut settled = None;
    loop {
        let counts = maps.borrow_and_update().admin_token;
        if counts == Some(TokenHash::REVOKED) {
            // The hash also signs console sessions, so the expelled host must not know it.
            accepted.set_admin_hash(Secret::generate().hash());
            if let Err(error) = replace_revoked(&shared).await {
                tracing::warn!(%error, "cannot replace the revoked admin token yet");
            }
        } else if let Some(hash) = counts {
            accepted.set_admin_hash(hash.0);
        }
        if settled != counts && (current(&shared).await.is_some() || fetch(&shared).await) {
            settled = counts;
        }
        if settled == counts {
            maps.changed().await.context("consensus has ended")?;
        } else if let Ok(ended) = timeout(FETCH_RETRY_DELAY, maps.changed()).await {
            ended.context("consensus has ended")?;
        }
    }
}

/// Creates the admin token that follows an expulsion, if this host leads.
async fn replace_revoked(shared: &Shared) -> anyhow::Result<()> {
    if !shared.control.is_leader() {
        return Ok(());
    }
    let map = shared.control.linearizable_map().await.context("the control plane has no majority")?;
    // A trust reset creates its own token.
    if map.admin_token != Some(TokenHash::REVOKED)
        || map.trust.reset.is_some()
        || map.is_expelled(shared.host)
    {
        return Ok(());
    }
    let token = AdminToken { pin: crate::trust::pin(shared).await, secret: Secret::generate() };
    let hash = TokenHash(token.secret.hash());
    // Save the token first, so that a power cut cannot leave a valid token that nobody has.
    shared.with_dir(move |dir| dir.save_admin_token(&token)).await?;
    shared.control.propose(Command::Access(AccessCommand::RotateAdminToken { hash })).await?;
    Ok(())
}

/// Fetches the current admin token from other hosts. Returns true if the token was saved.
async fn fetch(shared: &Shared) -> bool {
    let map = shared.map();
    if map.lacks_authority() {
        return false;
    }
    let read = |text: Option<String>| text?.parse::<AdminToken>().ok();
    let others = map.hosts.keys().copied().filter(|host| *host != shared.host).collect();
    // The caller repeats the request until a host with the token answers.
    let tokens =
        shared.peers.ask_hosts(&map, others, FETCH_TIMEOUT, |_| GetAdminToken {}, read).await.answered;
    let is_current = |token: &AdminToken| Some(TokenHash(token.secret.hash())) == shared.map().admin_token;
    let Some(token) = tokens.into_values().find(is_current) else { return false };
    let saved = shared.with_dir(move |dir| dir.save_admin_token(&token)).await;
    saved.inspect_err(|error| tracing::error!(%error, "cannot save the new admin token")).is_ok()
}
