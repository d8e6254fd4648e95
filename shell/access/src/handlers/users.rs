//! API handlers with which admins manage local users, grants and the login policy.

use super::creators::{created_by, issue};
use holdfast_api::list::{List, ListQuery};
use holdfast_api::users::{
    ADD_GRANT, ADD_USER, AddGrant, AddUser, CHANGE_USER, ChangeUser, DELETE_GRANT, DELETE_USER, GRANT,
    GRANTS, Grant, LOGIN_POLICY, LoginPolicy, SET_LOGIN_POLICY, USER, USERS, User,
};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    AccessCommand, ClusterMap, Command, Credential, GrantId, Grantee, NewCredential, ObjectType,
    PasswordHash, People, PeopleCommand,
};
use holdfast_events::PeopleAction;
use holdfast_host::callers::{api_role, stored_role};
use holdfast_host::rejection::unexpected_result;
use holdfast_host::request::target::single;
use holdfast_host::request::{Context, Routes, passwords};
use holdfast_host::{unix_seconds, view};
use std::sync::Arc;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&USERS, |ask| users(ask.host, ask.query))
        .on(&USER, |ask| async move { show(&view::observed_map(&ask.host.shared), &ask.path) })
        .on(&ADD_USER, |ask| add_user(ask.host, ask.body))
        .on(&CHANGE_USER, |ask| change_user(ask.host, ask.path, ask.body))
        .on(&DELETE_USER, |ask| delete_user(ask.host, ask.path))
        .on(&GRANTS, |ask| grants(ask.host, ask.query))
        .on(&GRANT, |ask| {
            single(ObjectType::Grant, "id", ask.path.to_string(), |query| grants(ask.host, query))
        })
        .on(&ADD_GRANT, |ask| add_grant(ask.host, ask.body))
        .on(&DELETE_GRANT, |ask| delete_grant(ask.host, GrantId(ask.path)))
        .on(&LOGIN_POLICY, |ask| async move {
            Ok(LoginPolicy { require_totp: view::observed_map(&ask.host.shared).people.requires_totp })
        })
        .on(&SET_LOGIN_POLICY, |ask| set_login_policy(ask.host, ask.body))
}

/// Applies a command, and returns a map that includes it.
pub(super) async fn change_people(cx: &Context, command: PeopleCommand) -> Result<Arc<ClusterMap>, ApiError> {
    cx.propose(Command::Access(AccessCommand::People(command))).await?;
    Ok(cx.newest_map().await)
}

/// Returns the hash of a user's new password, unless it is weak.
pub(super) async fn new_password(
    cx: &Context,
    user: &str,
    password: String,
) -> Result<PasswordHash, ApiError> {
    let cluster = cx.shared.map().name.clone();
    passwords::accept(password, [user, &cluster]).await
}

async fn users(cx: Context, query: ListQuery) -> Result<List<User>, ApiError> {
    let map = view::observed_map(&cx.shared);
    let all = map.people.users.values().map(|user| api_user(&map, user)).collect();
    query.page(all, map.version, |user: &User| user.name.clone())
}

async fn add_user(cx: Context, AddUser { name, password, role, tag }: AddUser) -> Result<User, ApiError> {
    let password = Some(new_password(&cx, &name, password).await?);
    let roles = vec![(stored_role(role), tag)];
    let map = issue(&cx, NewCredential::User { name: name.clone(), password, roles }).await?;
    cx.audit(PeopleAction::UserAdded { user: name.clone() });
    for (_, grant) in map.people.grants_of(&find(&map.people, &name)?.person()) {
        cx.audit(PeopleAction::Granted { grant: map.people.describe(grant) });
    }
    show(&map, &name)
}

async fn change_user(cx: Context, name: String, request: ChangeUser) -> Result<User, ApiError> {
    let ChangeUser { password, remove_totp } = request;
    let password = match password {
        Some(password) => Some(new_password(&cx, &name, password).await?),
        None if remove_totp => None,
        None => {
            return Err(ApiError::new(ErrorKind::Invalid, "the request changes nothing")
                .hint("give `password` or `remove_totp`"));
        }
    };
    let user = find(&cx.newest_map().await.people, &name)?.person();
    let sets_password = password.is_some();
    let map = match password {
        Some(password) => issue(&cx, NewCredential::Password { user, password, remove_totp }).await?,
        None => change_people(&cx, PeopleCommand::ResetUser { user, password: None, remove_totp }).await?,
    };
    if sets_password {
        cx.audit(PeopleAction::PasswordSet { user: name.clone() });
    }
    if remove_totp {
        cx.audit(PeopleAction::TotpSet { user: name.clone(), is_on: false });
    }
    show(&map, &name)
}

async fn delete_user(cx: Context, name: String) -> Result<(), ApiError> {
    change_people(&cx, PeopleCommand::RemoveUser { name: name.clone() }).await?;
    cx.audit(PeopleAction::UserRemoved { user: name });
    Ok(())
}

async fn set_login_policy(cx: Context, policy: LoginPolicy) -> Result<LoginPolicy, ApiError> {
    change_people(&cx, PeopleCommand::RequireTotp(policy.require_totp)).await?;
    cx.audit(PeopleAction::TotpRequired { is_required: policy.require_totp });
    Ok(policy)
}

async fn grants(cx: Context, query: ListQuery) -> Result<List<Grant>, ApiError> {
    let map = view::observed_map(&cx.shared);
    let all = map.people.grants.iter().map(|(id, grant)| api_grant(&map, *id, grant)).collect();
    query.page(all, map.version, |grant: &Grant| format!("{:020}", grant.id))
}

async fn add_grant(cx: Context, request: AddGrant) -> Result<Grant, ApiError> {
    let AddGrant { provider, user, group, role, tag } = request;
    let before = cx.newest_map().await;

    let given = |name: Option<String>| name.filter(|name| !name.is_empty());
    let grantee = match (provider, given(user), given(group)) {
        (None, Some(user), None) => Grantee::User(find(&before.people, &user)?.id),
        (Some(provider), Some(user), None) => Grantee::ProviderUser { provider, user },
        (Some(provider), None, Some(group)) => Grantee::ProviderGroup { provider, group },
        _ => {
            return Err(ApiError::new(
                ErrorKind::Invalid,
                "a grant is for one user, or one group of a provider",
            )
            .hint("give either `user`, or `provider` with `user` or `group`"));
        }
    };

    let grant = holdfast_cluster::Grant { grantee, role: stored_role(role), tag, created: unix_seconds() };
    let map = issue(&cx, NewCredential::Grant(grant.clone())).await?;
    if before.people.grant_like(&grant).is_none() {
        cx.audit(PeopleAction::Granted { grant: before.people.describe(&grant) });
    }

    let id = map.people.grant_like(&grant).ok_or_else(unexpected_result)?;
    Ok(api_grant(&map, id, &map.people.grants[&id]))
}

async fn delete_grant(cx: Context, id: GrantId) -> Result<(), ApiError> {
    let people = cx.confirmed_map().await?.people.clone();
    let missing = || ApiError::not_found(ObjectType::Grant, &id.0.to_string());
    let grant = people.describe(people.grants.get(&id).ok_or_else(missing)?);
    change_people(&cx, PeopleCommand::RemoveGrant(id)).await?;
    cx.audit(PeopleAction::GrantRemoved { grant });
    Ok(())
}

fn find<'a>(people: &'a People, name: &str) -> Result<&'a holdfast_cluster::User, ApiError> {
    people.user_named(name).ok_or_else(|| ApiError::not_found(ObjectType::User, name))
}

fn show(map: &ClusterMap, name: &str) -> Result<User, ApiError> {
    Ok(api_user(map, find(&map.people, name)?))
}

pub(super) fn api_user(map: &ClusterMap, user: &holdfast_cluster::User) -> User {
    let people = &map.people;
    User {
        name: user.name.clone(),
        id: Some(user.id.0),
        revision: view::revision_of(map, ObjectType::User, &user.name),
        created_ms: user.created.as_millis(),
        created_by: created_by(map, Credential::User(user.id)),
        has_password: user.password.is_some(),
        has_totp: user.totp.is_some(),
        must_enrol: people.must_enrol(&user.person()),
        recovery_codes: user.totp.as_ref().map_or(0, |totp| totp.recovery_codes.len()),
        grants: people.grants_of(&user.person()).map(|(id, grant)| api_grant(map, id, grant)).collect(),
    }
}

fn api_grant(map: &ClusterMap, id: GrantId, grant: &holdfast_cluster::Grant) -> Grant {
    let (user, group) = match &grant.grantee {
        Grantee::User(id) => (map.people.users.get(id).map(|user| user.name.clone()), None),
        Grantee::ProviderUser { user, .. } => (Some(user.clone()), None),
        Grantee::ProviderGroup { group, .. } => (None, Some(group.clone())),
    };
    let is_admin =
        |it: &holdfast_cluster::Grant| it.role == holdfast_cluster::Role::Admin && it.tag.is_none();
    let has_other_admin = || map.people.grants.iter().any(|(other, it)| *other != id && is_admin(it));

    Grant {
        is_last_admin: is_admin(grant) && !has_other_admin(),
        id: id.0,
        revision: view::revision_of(map, ObjectType::Grant, &id.0.to_string()),
        provider: grant.grantee.provider().map(String::from),
        user,
        group,
        role: api_role(grant.role),
        tag: grant.tag.clone(),
        created_ms: grant.created.as_millis(),
        created_by: created_by(map, Credential::Grant(id)),
    }
}
