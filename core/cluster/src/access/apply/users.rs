//! The commands for users and grants, and their handlers.

use super::check_actor_name;
use crate::apply::{Changed, Outcome, check_limit, check_name, check_text};
use crate::format::{Format, Handling};
use crate::{
    ClusterMap, CommandError, Grant, GrantId, Grantee, MAX_GRANTS, MAX_PROVIDED_NAME_BYTES, MAX_USERS,
    ObjectType, OneTimeCode, PasswordHash, People, Person, Role, SingleResult, Totp, User, UserId,
};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use holdfast_types::UnixSeconds;
use serde::{Deserialize, Serialize};

/// Number of used TOTP time steps that a user's record keeps. Hosts whose clocks agree accept only three steps.
const USED_STEPS: usize = 16;
const CHANGED: Outcome = Ok((SingleResult::Done, Changed::Yes));

/// A change to users and grants. The order of variants is part of the log format.
///
/// A command with a `Person` fails if that login has ended, so it cannot undo an admin's reset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeopleCommand {
    /// Adds a user, with a grant for each role and its tag.
    AddUser {
        name: String,
        password: Option<PasswordHash>,
        roles: Vec<(Role, Option<String>)>,
        now: UnixSeconds,
    },
    /// Removes a user and their grants.
    RemoveUser {
        name: String,
    },
    /// Ends a user's sessions, and replaces the password if one is given.
    ResetUser {
        user: Person,
        password: Option<PasswordHash>,
        remove_totp: bool,
    },
    /// Sets or removes the second factor. A new second factor ends all of the user's sessions except `session`.
    SetTotp {
        user: Person,
        session: Option<u64>,
        totp: Option<Totp>,
    },
    /// Marks a one-time code as used. Fails if the code was used before.
    UseCode {
        user: Person,
        code: OneTimeCode,
    },
    /// Adds a grant, unless an equal one exists.
    AddGrant(Grant),
    RemoveGrant(GrantId),
    /// Sets whether all local users need a second factor.
    RequireTotp(bool),
}

impl PeopleCommand {
    pub(crate) fn handling(&self) -> Handling {
        match self {
            Self::AddUser { .. }
            | Self::RemoveUser { .. }
            | Self::ResetUser { .. }
            | Self::SetTotp { .. }
            | Self::UseCode { .. }
            | Self::AddGrant(..)
            | Self::RemoveGrant(..) => Handling::once(Format::FIRST),
            Self::RequireTotp(_) => Handling::idempotent(Format::V0_2),
        }
    }

    /// Applies a change to the users or their grants. Raising a user's `generation` ends that user's login sessions,
    /// except for the `spared_session`. TOTP is the second factor: time-based one-time passwords.
    pub(crate) fn apply(self, map: &mut ClusterMap) -> Outcome {
        if matches!(self, Self::AddUser { .. } | Self::ResetUser { .. }) {
            // A host with a stolen key could still read the new hash.
            crate::trust::apply::check_no_reset(map)?;
        }

        match self {
            Self::AddUser { name, password, roles, now } => {
                check_actor_name(map, ObjectType::User, &name)?;
                check_limit("users", map.people.users.len(), MAX_USERS)?;

                let id = UserId(map.people.last_user + 1);
                // Work on a copy, because a refused grant must leave the map unchanged.
                let mut people = People { last_user: id.0, ..People::clone(&map.people) };
                for (role, tag) in roles {
                    add_grant(&mut people, Grant { grantee: Grantee::User(id), role, tag, created: now })?;
                }

                let user = User {
                    id,
                    name,
                    created: now,
                    password,
                    totp: None,
                    generation: 0,
                    spared_session: None,
                };
                people.users.insert(id, user.into());
                map.people = people.into();
            }
            Self::RemoveUser { name } => {
                let id = map.people.user_named(&name).map(|user| user.id);
                let id = id.ok_or(CommandError::NoSuchName { what: ObjectType::User, name })?;
                let people = map.people.make_mut();
                people.users.remove(&id);
                people.grants.retain(|_, grant| grant.grantee != Grantee::User(id));
            }
            Self::ResetUser { user, password, remove_totp } => {
                let user = find(map, &user)?;
                user.generation += 1;
                if remove_totp {
                    user.totp = None;
                }
                if password.is_some() {
                    user.password = password;
                }
            }
            Self::SetTotp { user, session, totp } => {
                let user = find(map, &user)?;
                if totp.is_some() {
                    user.generation += 1;
                    user.spared_session = session.map(|id| (id, user.generation));
                }
                user.totp = totp;
            }
            Self::UseCode { user, code } => use_code(find(map, &user)?, code)?,
            Self::AddGrant(grant) => {
                check_grantee(map, &grant.grantee)?;
                return add_grant(map.people.make_mut(), grant);
            }
            Self::RemoveGrant(id) => {
                let missing = CommandError::NoSuchName { what: ObjectType::Grant, name: id.0.to_string() };
                map.people.make_mut().grants.remove(&id).ok_or(missing)?;
            }
            Self::RequireTotp(is_required) => {
                return crate::apply::set(&mut map.people.make_mut().requires_totp, is_required);
            }
        }

        CHANGED
    }
}

impl People {
    /// Returns the grant that gives the same role to the same grantee.
    pub fn grant_like(&self, new: &Grant) -> Option<GrantId> {
        let is_like = |it: &Grant| (&it.grantee, it.role, &it.tag) == (&new.grantee, new.role, &new.tag);
        self.grants.iter().find(|(_, grant)| is_like(grant)).map(|(id, _)| *id)
    }

    /// Removes all passwords and second factors, which an intruder may have read or set.
    pub(crate) fn revoke_secrets(&mut self) {
        for user in self.users.values_mut() {
            let user = user.make_mut();
            user.password = None;
            user.totp = None;
            user.generation += 1;
        }
    }
}

fn find<'a>(map: &'a mut ClusterMap, person: &Person) -> Result<&'a mut User, CommandError> {
    let id = map.people.user_of(person).map(|user| user.id);
    let user = id.and_then(|id| map.people.make_mut().users.get_mut(&id));
    user.map(|user| user.make_mut()).ok_or(CommandError::UserChanged)
}

fn use_code(user: &mut User, code: OneTimeCode) -> Result<(), CommandError> {
    let totp = user.totp.as_mut().filter(|totp| totp.is_unused(code)).ok_or(CommandError::CodeUsed)?;
    match code {
        OneTimeCode::Step(step) => totp.used_steps.push(step),
        OneTimeCode::Recovery(hash) => totp.recovery_codes.retain(|unused| *unused != hash),
    }
    totp.used_steps.drain(..totp.used_steps.len().saturating_sub(USED_STEPS));
    Ok(())
}

fn check_grantee(map: &ClusterMap, grantee: &Grantee) -> Result<(), CommandError> {
    match grantee {
        Grantee::User(id) => map.people.users.get(id).map(drop).ok_or(CommandError::UserChanged),
        Grantee::ProviderGroup { provider, group: name } | Grantee::ProviderUser { provider, user: name } => {
            if !map.login_providers.contains_key(provider) {
                return Err(CommandError::NoSuchName {
                    what: ObjectType::LoginProvider,
                    name: provider.clone(),
                });
            }
            check_text("name at the login provider", name, MAX_PROVIDED_NAME_BYTES)
        }
    }
}

fn add_grant(people: &mut People, grant: Grant) -> Outcome {
    grant.tag.iter().try_for_each(|tag| check_name("tag", tag))?;
    if people.grant_like(&grant).is_some() {
        return Ok((SingleResult::Done, Changed::No));
    }
    check_limit("grants", people.grants.len(), MAX_GRANTS)?;
    people.last_grant.0 += 1;
    people.grants.insert(people.last_grant, grant.into());
    CHANGED
}
