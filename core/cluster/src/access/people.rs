//! Local users, and the grants that give roles to them and to the people of login providers (docs/design/security.md#sessions).
//!
//! A session stores who has logged in, but no role. [`People::rights_of`] yields the roles at each request.

use crate::{Role, TokenHash};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String, vec::Vec};
use core::fmt;
use holdfast_types::{Growing, UnixSeconds};
use serde::{Deserialize, Serialize};

/// The ID of a local user. It is never reused, so a new user inherits nothing from a former one of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UserId(pub u64);

/// The ID of a grant. IDs rise, and are never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GrantId(pub u64);

/// All users and grants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct People {
    pub users: BTreeMap<UserId, Growing<User>>,
    pub grants: BTreeMap<GrantId, Growing<Grant>>,
    pub last_user: u64,
    pub last_grant: GrantId,
    /// True if a local user without a second factor may do nothing but enrol one.
    pub requires_totp: bool,
}

/// A person who logs in with a password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    pub id: UserId,
    pub name: String,
    pub created: UnixSeconds,
    /// `None` after a trust reset, an expulsion or a site restore. The user then cannot log in.
    pub password: Option<PasswordHash>,
    pub totp: Option<Totp>,
    /// A number that rises whenever the user's sessions must end.
    pub generation: u64,
    /// The ID of the session that turned the second factor on, and the later `generation` in which that session stays
    /// valid.
    pub spared_session: Option<(u64, u64)>,
}

/// A salted hash in the PHC string format.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PasswordHash(pub String);

/// A user's second factor (RFC 6238).
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totp {
    pub secret: Vec<u8>,
    /// The latest time steps whose codes were used, oldest use first. A single highest step would lock the user out
    /// after a login on a host whose clock is ahead.
    pub used_steps: Vec<u64>,
    /// The hashes of the unused recovery codes.
    pub recovery_codes: BTreeSet<TokenHash>,
}

/// A code that works only once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OneTimeCode {
    /// The code of this time step, which the proposer has verified.
    Step(u64),
    Recovery(TokenHash),
}

/// A role for somebody, in the whole cluster or for the VMs with one tag.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub grantee: Grantee,
    pub role: Role,
    pub tag: Option<String>,
    pub created: UnixSeconds,
}

/// The receiver of a grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Grantee {
    User(UserId),
    ProviderGroup { provider: String, group: String },
    ProviderUser { provider: String, user: String },
}

/// Somebody who has logged in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Person {
    Local {
        id: UserId,
        name: String,
        generation: u64,
    },
    /// Grants match the provider's permanent `subject`. The name `user` is for messages, because people may choose it.
    Provided {
        provider: String,
        subject: String,
        user: String,
        groups: BTreeSet<String>,
    },
}

/// A summary of a person's grants at one moment, which shows later whether any of them was removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldGrants {
    newest: GrantId,
    count: usize,
}

impl People {
    pub fn user_named(&self, name: &str) -> Option<&User> {
        self.users.values().map(|user| &**user).find(|user| user.name == name)
    }

    /// Returns the local user, unless the user was removed or their sessions were ended since the login.
    pub fn user_of(&self, person: &Person) -> Option<&User> {
        let Person::Local { id, generation, .. } = person else { return None };
        self.users.get(id).map(|user| &**user).filter(|user| user.generation == *generation)
    }

    /// Returns the person for whom a session acts now. Only [`User::spared_session`] stays valid after the user's
    /// generation has risen.
    pub fn person_in_session(&self, person: &Person, session: u64) -> Person {
        let Person::Local { id, .. } = person else { return person.clone() };
        let spared =
            self.users.get(id).filter(|user| user.spared_session == Some((session, user.generation)));
        spared.map_or_else(|| person.clone(), |user| user.person())
    }

    /// Returns the grants that apply to `person` now, oldest first.
    pub fn grants_of<'a>(&'a self, person: &'a Person) -> impl Iterator<Item = (GrantId, &'a Grant)> {
        let is_valid = matches!(person, Person::Provided { .. }) || self.user_of(person).is_some();
        let all = self.grants.iter().map(|(id, grant)| (*id, &**grant));
        all.filter(move |(_, grant)| is_valid && grant.grantee.includes(person))
    }

    /// Returns a summary of the person's current grants, or `None` if the person has no grant.
    pub fn held_by(&self, person: &Person) -> Option<HeldGrants> {
        let (index, (newest, _)) = self.grants_of(person).enumerate().last()?;
        Some(HeldGrants { newest, count: index + 1 })
    }

    /// Returns true if the person has lost none of these grants. A later grant does not make up for a loss.
    pub fn still_holds(&self, person: &Person, held: HeldGrants) -> bool {
        self.grants_of(person).filter(|(id, _)| *id <= held.newest).count() == held.count
    }

    /// Returns the person without the groups that have no grant, because a cookie has little room.
    pub fn without_idle_groups(&self, mut person: Person) -> Person {
        let granted =
            BTreeSet::from_iter(self.grants_of(&person).filter_map(|(_, grant)| match &grant.grantee {
                Grantee::ProviderGroup { group, .. } => Some(group.clone()),
                _ => None,
            }));
        if let Person::Provided { groups, .. } = &mut person {
            *groups = granted;
        }
        person
    }

    /// Returns the sum of the person's roles, with none above `limit`.
    pub fn rights_of(&self, person: &Person, limit: Role) -> crate::Rights {
        self.grants_of(person).map(|(_, grant)| (grant.role.min(limit), grant.tag.clone())).collect()
    }

    /// Returns true if the person is an admin of the whole cluster.
    pub fn is_admin(&self, person: &Person) -> bool {
        self.grants_of(person).any(|(_, grant)| grant.role == Role::Admin && grant.tag.is_none())
    }

    /// Returns true if the person's roles are suspended until the person has enrolled a second factor.
    pub fn must_enrol(&self, person: &Person) -> bool {
        self.requires_totp && self.user_of(person).is_some_and(|user| user.totp.is_none())
    }

    /// Returns a description of the grant for messages.
    pub fn describe(&self, Grant { grantee, role, tag, .. }: &Grant) -> String {
        let holder = match grantee {
            Grantee::User(id) => format!("user {}", self.users.get(id).map_or("?", |user| &user.name)),
            Grantee::ProviderGroup { provider, group } => format!("group {group} of {provider}"),
            Grantee::ProviderUser { provider, user } => format!("user {user} of {provider}"),
        };
        let tag = tag.as_ref().map(|tag| format!(" on the tag {tag}")).unwrap_or_default();
        format!("the role {role}{tag} for {holder}")
    }
}

impl User {
    /// Returns the identity for a login that happens now.
    pub fn person(&self) -> Person {
        Person::Local { id: self.id, name: self.name.clone(), generation: self.generation }
    }
}

impl Totp {
    pub fn is_unused(&self, code: OneTimeCode) -> bool {
        match code {
            OneTimeCode::Step(step) => !self.used_steps.contains(&step),
            OneTimeCode::Recovery(hash) => self.recovery_codes.contains(&hash),
        }
    }
}

impl Grantee {
    pub fn provider(&self) -> Option<&str> {
        match self {
            Self::User(_) => None,
            Self::ProviderGroup { provider, .. } | Self::ProviderUser { provider, .. } => Some(provider),
        }
    }

    fn includes(&self, person: &Person) -> bool {
        match (self, person) {
            (Self::User(user), Person::Local { id, .. }) => user == id,
            (Self::ProviderGroup { provider, group }, Person::Provided { provider: at, groups, .. }) => {
                provider == at && groups.contains(group)
            }
            (Self::ProviderUser { provider, user }, Person::Provided { provider: at, subject, .. }) => {
                provider == at && user == subject
            }
            _ => false,
        }
    }
}

impl Person {
    /// Returns the name in events. No local user or token has a colon, so a provider cannot impersonate them.
    pub fn actor(&self) -> String {
        match self {
            Self::Local { name, .. } => name.clone(),
            Self::Provided { provider, user, .. } => format!("{provider}:{user}"),
        }
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordHash(..)")
    }
}

impl fmt::Debug for Totp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Totp(..)")
    }
}
