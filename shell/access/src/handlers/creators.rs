//! Records the caller as the creator of a new credential, lists all credentials with their creators, and adopts them.

use holdfast_api::credentials::{
    self as api, ADOPT_CREDENTIAL, AdoptCredential, CREDENTIALS, JOIN_TOKEN_KIND,
};
use holdfast_api::list::{List, ListQuery};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, Creator, Credential, NewCredential, UnixSeconds};
use holdfast_events::AccessAction;
use holdfast_host::callers::token_id;
use holdfast_host::request::routes::no_longer_valid;
use holdfast_host::request::{Context, Routes};
use holdfast_host::unix_seconds;
use std::sync::Arc;

const REPLACE_CHAP_SECRET: &str = "holdfast chap set --user USER --secret-file FILE --disconnect";

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&CREDENTIALS, |ask| credentials(ask.host, ask.query))
        .on(&ADOPT_CREDENTIAL, |ask| adopt_credential(ask.host, ask.body))
}

/// Creates a credential in the caller's name, and returns a map that includes it.
pub(super) async fn issue(cx: &Context, new: NewCredential) -> Result<Arc<ClusterMap>, ApiError> {
    cx.confirm_caller().await?;
    let map = cx.shared.map();
    cx.propose(new.command(map.format, as_creator(cx, &map)?)).await?;
    Ok(cx.newest_map().await)
}

fn as_creator(cx: &Context, map: &ClusterMap) -> Result<Creator, ApiError> {
    let caller = cx.caller();
    let hash_of = |id: &String| {
        let mut hashes = map.api_tokens.values().map(|token| token.hash);
        hashes.find(|hash| token_id(&hash.0) == *id).ok_or_else(no_longer_valid)
    };
    Ok(Creator {
        person: caller.login.as_ref().map(|login| login.person.clone()),
        token: caller.token.as_ref().map(hash_of).transpose()?,
        ..Creator::named(&caller.who, unix_seconds())
    })
}

async fn adopt_credential(
    cx: Context,
    AdoptCredential { kind, name }: AdoptCredential,
) -> Result<(), ApiError> {
    let map = cx.confirmed_map().await?;
    let is_meant = |(_, it): &(Credential, api::Credential)| it.kind == kind && it.name == name;
    let mut all = map.credentials().filter_map(|it| shown(&map, &it).map(|listed| (it, listed)));
    let (credential, listed) = all.find(is_meant).ok_or_else(|| {
        // The message omits the input, which may be a token itself.
        ApiError::new(ErrorKind::NotFound, "no credential has this kind and name")
            .hint("list them with `holdfast credential ls`")
    })?;

    let adopter = as_creator(&cx, &map)?;
    if !map.may_adopt(&adopter) {
        let what = format!("{} cannot adopt anything, because their own access is orphaned", adopter.actor);
        return Err(ApiError::new(ErrorKind::Refused, what)
            .hint("run this as root on a host, or ask an admin whose access is not orphaned"));
    }

    cx.propose(adopter.adopt(&map, credential)).await?;
    cx.audit(AccessAction::CredentialAdopted { kind, name, departed: listed.departed });
    cx.newest_map().await;
    Ok(())
}

async fn credentials(cx: Context, query: ListQuery) -> Result<List<api::Credential>, ApiError> {
    let map = cx.newest_map().await;
    let all = map.credentials().filter_map(|credential| shown(&map, &credential)).collect();
    let key = |it: &api::Credential| match it.name.parse::<u64>() {
        Ok(id) => format!("{} {id:020} {}", it.kind, it.name),
        Err(_) => format!("{} {}", it.kind, it.name),
    };
    query.page(all, map.version, key)
}

/// Returns the name of a credential's creator, if it is recorded.
pub(super) fn created_by(map: &ClusterMap, credential: Credential) -> Option<String> {
    map.creator_of(&credential)?.origin().actor
}

/// Returns the role that a token or grant gives.
fn access(map: &ClusterMap, credential: &Credential) -> Option<String> {
    match credential {
        Credential::Grant(id) => Some(map.people.describe(map.people.grants.get(id)?)),
        Credential::ApiToken(name) => {
            let token = map.api_tokens.get(name)?;
            let tag = token.tag.as_ref().map(|tag| format!(" on the tag {tag}")).unwrap_or_default();
            Some(format!("the role {}{tag}", token.role))
        }
        _ => None,
    }
}

/// Describes a credential. Returns `None` for a join token that admits no further key.
fn shown(map: &ClusterMap, credential: &Credential) -> Option<api::Credential> {
    let creator = map.creator_of(credential);
    let origin = creator.map(Creator::origin).unwrap_or_default();
    let entry = |kind: &str, name: &str, created: Option<UnixSeconds>, revoke: String| api::Credential {
        kind: kind.into(),
        name: name.into(),
        access: access(map, credential),
        created_by: origin.actor.clone(),
        created_ms: origin.at.or(created).map(UnixSeconds::as_millis),
        adopted_by: creator.filter(|it| it.adopted_from.is_some()).map(|it| it.actor.clone()),
        chain: creator.map(|it| it.chain.names()).unwrap_or_default(),
        departed: creator.map(|it| it.chain.departed(map)).unwrap_or_default(),
        is_orphaned: map.is_orphaned(credential),
        revoke_command: revoke,
    };
    // The kind of these credentials is also the noun of their command.
    let removable =
        |kind: &str, name: &str, created| entry(kind, name, created, format!("holdfast {kind} rm {name}"));

    Some(match credential {
        Credential::JoinToken(hash) => {
            map.check_join_token(*hash, unix_seconds(), None).ok()?;
            let id = token_id(&hash.0);
            removable(JOIN_TOKEN_KIND, &id, None)
        }
        Credential::ApiToken(name) => removable("api-token", name, Some(map.api_tokens.get(name)?.created)),
        Credential::User(id) => {
            let user = map.people.users.get(id)?;
            removable("user", &user.name, Some(user.created))
        }
        Credential::Password(id) => {
            let name = &map.people.users.get(id)?.name;
            entry("password", name, None, format!("holdfast user set {name} --ask-password"))
        }
        Credential::Grant(id) => {
            removable("grant", &id.0.to_string(), Some(map.people.grants.get(id)?.created))
        }
        Credential::LoginProvider(name) => {
            removable("login-provider", name, Some(map.login_providers.get(name)?.created))
        }
        // The user name stays out of the commands, because it may contain characters that a shell would run.
        Credential::Chap => entry("chap", &map.chap.as_ref()?.user, None, REPLACE_CHAP_SECRET.into()),
        Credential::ChapAccount(user) => entry("chap", user, None, REPLACE_CHAP_SECRET.into()),
        Credential::Host(id) => {
            let name = map.host_name(*id);
            entry("host", &name, None, format!("holdfast host expel {name}"))
        }
    })
}
