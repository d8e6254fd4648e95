//! API handlers for joining the cluster.

use super::creators::issue;
use super::trust::settled_voters;
use crate::attempts::LoginAttempts;
use crate::token_sync;
use holdfast_api::joining::{
    CREATE_TOKEN, DELETE_JOIN_TOKEN, JOIN, JOIN_TOKENS, JoinAnswer, JoinRequest, ListedJoinToken, Peer,
    Rejoin, Token, join_command,
};
use holdfast_api::list::{List, ListQuery};
use holdfast_api::token::{self, JOIN_TOKEN_HOURS, JoinToken, Secret};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    AccessCommand, ClusterMap, Command, CommandError, Creator, Credential, Host, HostCommand, NewCredential,
    NewHost, TokenHash, TrustCommand, UnixSeconds,
};
use holdfast_events::{AccessAction, ClusterAction, JoinTokenName};
use holdfast_host::callers::{Caller, token_id};
use holdfast_host::rejection::{TypedResult, rejected};
use holdfast_host::request::{Context, Routes};
use holdfast_host::{RETRY_DELAY, unix_seconds, view};
use holdfast_net::roster::key_hash;
use holdfast_net::{Authority, join_key};
use holdfast_storage::handlers::disks::check_may_wipe;
use holdfast_types::{HostId, KeyHash};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Time for which a join request waits for the cluster's first start.
const START_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&CREATE_TOKEN, |ask| create_token(ask.host))
        .on(&JOIN_TOKENS, |ask| join_tokens(ask.host, ask.query))
        .on(&DELETE_JOIN_TOKEN, |ask| delete_join_token(ask.host, ask.path))
        .on(&JOIN, |ask| join(ask.host, ask.body))
}

/// Start time of the last successful query for the newest map on behalf of an unknown join token.
#[derive(Default)]
pub struct JoinLookup(tokio::sync::Mutex<Option<std::time::Instant>>);

/// Fails unless the join token can admit a host, and returns the map that shows this. Anyone can send a
/// join request, so a wrong token must not cause a write to the control plane.
async fn check_token(
    cx: &Context,
    hash: TokenHash,
    proven_key: Option<KeyHash>,
) -> Result<Arc<ClusterMap>, ApiError> {
    let arrived = Instant::now();
    if !cx.shared.map().tokens.contains_key(&hash) {
        // The token may be so new that this host does not know it. All requests that are waiting share one
        // query to the leader.
        let lookup = cx.state::<JoinLookup>();
        let mut last_lookup = lookup.0.lock().await;
        let began = Instant::now();
        if last_lookup.is_none_or(|last| last < arrived) {
            cx.confirmed_map().await?;
            *last_lookup = Some(began);
        }
    }
    let map = cx.shared.map();
    map.check_join_token(hash, unix_seconds(), proven_key).map_err(rejected)?;
    Ok(map)
}

/// Refuses a rejoin that endangers the majority or the data. Returns the voters.
async fn check_rejoin(cx: &Context, rejoin: &Rejoin) -> Result<Vec<HostId>, ApiError> {
    let host = HostId(rejoin.host);
    let voters = settled_voters(cx).await?;
    if !cx.shared.map().trusts_majority(&voters, &[host].into()) {
        return Err(rejected(CommandError::RejoinNeedsMajority { host: cx.shared.map().host_name(host) }));
    }

    // The host is stopped, so this proves a majority without it. Its own vote must not commit the command later.
    let map = cx.confirmed_map().await?;
    let finding = match &rejoin.past {
        _ if map.disks_of(host).all(|disk| disk.is_lost()) => return Ok(voters),
        Some(it) if !map.is_forked_by(host, (it.incarnation, it.boot_nonce), &it.incarnations) => {
            return Ok(voters);
        }
        Some(_) => "ran in a fork of the cluster",
        None => "has an unreadable control database, and may have run in a fork of the cluster",
    };

    let name = map.host_name(host);
    let what = format!("{name} {finding}, so its copies may hold an intruder's writes");
    Err(ApiError::new(ErrorKind::Refused, what).hint(format!(
        "give up its copies with `holdfast host lost {name}` on a running host, and repeat this command; \
         see \"After a break-in\" in the manual"
    )))
}

/// Answers a join request, and reports it if its token was spent or revoked.
async fn join(cx: Context, request: JoinRequest) -> Result<JoinAnswer, ApiError> {
    let secret = Secret::from_hex(&request.secret).ok_or_else(|| bad("secret"))?;
    let key = token::from_hex(&request.public_key).ok_or_else(|| bad("public key"))?;
    let hash = TokenHash(secret.hash());

    let answer = admit_host(&cx, &request, hash, &key).await;
    if let Err(error) = &answer
        && matches!(error.kind, ErrorKind::TokenUsed | ErrorKind::TokenExpired | ErrorKind::Unauthorized)
    {
        report_misuse(&cx, hash, request.proof.is_none().then(|| key_hash(&key)));
    }
    answer
}

fn report_misuse(cx: &Context, hash: TokenHash, unproven_key: Option<KeyHash>) {
    let map = cx.shared.map();
    let Some(misuse) = map.join_token_misuse(hash, unproven_key) else { return };
    let token = JoinTokenName { id: token_id(&hash.0), creator: misuse.creator };
    let from = cx.caller().from;
    cx.state::<LoginAttempts>().lock().note_misused_token(Instant::now(), &token.id, from);
    cx.own_event().join_token_misused(from, token, misuse.used_by.map(|host| map.host_name(host)));
}

/// Admits a host that presents a join token, and returns its certificate with the cluster's secrets and members. In a
/// rejoin, an existing member registers a new key instead.
async fn admit_host(
    cx: &Context,
    request: &JoinRequest,
    hash: TokenHash,
    key: &[u8],
) -> Result<JoinAnswer, ApiError> {
    let shared = &cx.shared;
    let ip: std::net::IpAddr = request.address.parse().map_err(|_| bad("address"))?;
    let address = std::net::SocketAddr::new(ip, request.host_port).to_string();

    wait_for_first_start(cx).await?;
    let proof = request.proof.as_deref().and_then(token::from_hex);
    let proven_key = proof.filter(|proof| join_key::is_proof(proof, key, &hash.0)).map(|_| key_hash(key));
    let before = check_token(cx, hash, proven_key).await?;
    check_format(&before, request)?;

    let admin = token_sync::current(shared).await.ok_or_else(|| {
        let what = "this host does not have the cluster's admin token yet, which was just replaced";
        ApiError::new(ErrorKind::Unavailable, what).hint("try again in a moment")
    })?;

    check_disks_to_wipe(cx, request).await?;

    let new = NewHost { name: request.name.clone(), address, key: key_hash(key) };
    let now = unix_seconds();
    let command = match &request.rejoin {
        None => {
            Command::Host(HostCommand::Join { hash, now, host: new, is_tie_breaker: request.tie_breaker })
        }
        Some(it) if it.cluster == before.cluster.to_string() => {
            Command::Access(AccessCommand::Trust(TrustCommand::Rejoin {
                token: hash,
                now,
                host: HostId(it.host),
                key: new.key,
                voters: check_rejoin(cx, it).await?,
            }))
        }
        Some(_) => {
            return Err(ApiError::new(ErrorKind::Refused, "the token belongs to another cluster")
                .hint("create one on another host of this cluster"));
        }
    };

    // This host may have missed that the token was spent. The command would then pass as a retry, without a proof.
    cx.confirmed_map().await?.check_join_token(hash, now, proven_key).map_err(rejected)?;
    let host = cx.propose(command).await?.into_host()?;

    let internal = |e: &dyn std::fmt::Display| ApiError::new(ErrorKind::Internal, e.to_string());
    let authority = Authority::load(&shared.dir.identity()).map_err(|e| internal(&e))?;
    let certificate = authority.issue(host, key).map_err(|e| internal(&e))?;

    // The request has no other credential than its token.
    let token = JoinTokenName { id: token_id(&hash.0), creator: before.join_token_creator(hash) };
    let caller = Caller { who: "a joining host".into(), ..cx.caller().clone() };
    let events = cx.own_event();
    match request.rejoin {
        None => {
            let name = request.name.clone();
            let is_tie_breaker = request.tie_breaker;
            events.audit(&caller, ClusterAction::HostJoined { host, name, is_tie_breaker, token });
        }
        Some(_) => events.audit(&caller, AccessAction::HostRejoined { name: before.host_name(host), token }),
    }

    // A new host may raise the default number of copies. Outgrown volumes are those of the default pool that now have
    // fewer. If the cluster spreads over domains, the default is open until the new host has one.
    let after = cx.newest_map().await;
    let outgrown = if after.spreads_over_domains { 0 } else { after.outgrown_volumes(&before).count() };
    if outgrown > 0 {
        events.audit(&caller, ClusterAction::DefaultCopiesRose { copies: after.default_copies(), outgrown });
    }

    Ok(JoinAnswer {
        outgrown_volumes: outgrown,
        needs_domain: after.spreads_over_domains
            && holdfast_director::promise::hosts_without_domain(&after).any(|it| it.id == host),
        cluster: before.cluster.to_string(),
        cluster_name: before.name.clone(),
        host: host.0,
        certificate,
        authority: authority.certificate_pem().into(),
        authority_key: authority.key_pem(),
        admin_token: admin.to_string(),
        peers: before.members().map(|n| (n.id.0, peer(n))).collect(),
        map_version: before.version,
    })
}

/// Waits briefly until a host of the cluster has started.
async fn wait_for_first_start(cx: &Context) -> Result<(), ApiError> {
    // The API opens before the first host has recorded the token that `holdfast init` printed. That has
    // happened once any host has started.
    let has_started = async {
        while cx.shared.map().hosts.values().all(|host| host.incarnation.0 == 0) {
            tokio::time::sleep(RETRY_DELAY).await;
        }
    };
    tokio::time::timeout(START_TIMEOUT, has_started).await.map_err(|_| {
        ApiError::new(ErrorKind::Unavailable, "the cluster is still starting").hint("try again in a moment")
    })
}

/// Refuses a join that would wipe a disk which this cluster still needs.
async fn check_disks_to_wipe(cx: &Context, request: &JoinRequest) -> Result<(), ApiError> {
    if request.disks_to_wipe.is_empty() {
        return Ok(());
    }

    let map = cx.confirmed_map().await?;
    let ids: BTreeSet<&String> = request.disks_to_wipe.iter().collect();
    let known = Vec::from_iter(map.disks.keys().copied().filter(|id| ids.contains(&id.to_string())));
    for id in known {
        check_may_wipe(&cx.shared, &map, id).await?;
    }
    Ok(())
}

/// Creates a join token.
async fn create_token(cx: Context) -> Result<Token, ApiError> {
    let secret = Secret::generate();
    let expires = UnixSeconds(unix_seconds().0 + JOIN_TOKEN_HOURS * 3600);
    let hash = TokenHash(secret.hash());
    issue(&cx, NewCredential::JoinToken { hash, expires }).await?;
    let id = token_id(&hash.0);
    cx.audit(AccessAction::JoinTokenCreated { id: id.clone() });

    let pin = crate::trust::pin(&cx.shared).await;
    let token = JoinToken { address: cx.shared.config.join_address(), pin, secret }.to_string();
    Ok(Token { id, command: join_command(&token), token, expires_ms: expires.as_millis() })
}

async fn join_tokens(cx: Context, query: ListQuery) -> Result<List<ListedJoinToken>, ApiError> {
    let map = view::observed_map(&cx.shared);
    let now = unix_seconds();
    let all = map.tokens.iter().map(|(hash, token)| {
        let origin = map.creator_of(&Credential::JoinToken(*hash)).map(Creator::origin).unwrap_or_default();
        ListedJoinToken {
            id: token_id(&hash.0),
            created_by: origin.actor,
            created_ms: origin.at.map(UnixSeconds::as_millis),
            expires_ms: token.expires.as_millis(),
            is_expired: token.expires <= now,
            used_by: token.used.map(|host| map.host_name(host)),
        }
    });
    query.page(all.collect(), map.version, |it: &ListedJoinToken| format!("{:020} {}", it.expires_ms, it.id))
}

async fn delete_join_token(cx: Context, id: String) -> Result<(), ApiError> {
    let map = cx.confirmed_map().await?;
    let hash = map.tokens.keys().copied().find(|hash| token_id(&hash.0) == id).ok_or_else(|| {
        // The message omits the input, which may be the token itself.
        ApiError::new(ErrorKind::NotFound, "no join token has this ID")
            .hint("list them with `holdfast join-token ls`")
    })?;
    cx.propose(Command::Access(AccessCommand::DeleteJoinToken { hash })).await?;
    cx.audit(AccessAction::JoinTokenDeleted { id });
    cx.newest_map().await;
    Ok(())
}

fn bad(what: &str) -> ApiError {
    ApiError::new(ErrorKind::Invalid, format!("the join request's {what} is invalid"))
}

/// Refuses a host that does not support the cluster's format.
fn check_format(map: &ClusterMap, request: &JoinRequest) -> Result<(), ApiError> {
    if !request.formats.contains(&map.format.0) {
        let what = format!("this cluster has format {}, which the joining host does not support", map.format);
        return Err(ApiError::new(ErrorKind::Refused, what).hint(format!(
            "install Holdfast {} on that host, and try again with the same token",
            env!("CARGO_PKG_VERSION")
        )));
    }
    Ok(())
}

/// Returns the details that a joining host needs about an existing host.
fn peer(host: &Host) -> Peer {
    Peer { address: host.address.clone(), key: host.key }
}
