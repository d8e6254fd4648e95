//! The chain of people and API tokens behind a credential (docs/design/security.md#credentials).
//!
//! An admin who creates a user, a password, a grant or a token may later act through it. Everything that is created in this
//! way therefore names her too. The chain is copied at the creation, so removing a link in its middle hides nobody.

use crate::{ClusterMap, Creator, Credential, Person, Role, TokenHash};
use alloc::string::String;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Maximum number of links in a chain. A credential with more counts as orphaned.
const MAX_LINKS: usize = 16;

/// The people and API tokens who may have created a credential, the nearest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chain {
    links: Vec<Link>,
    /// True if further links had no room.
    is_cut: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Link {
    party: Party,
    /// True if the party had left before the credential was created.
    had_left: bool,
}

/// A person or an API token. The order of variants is part of the map's format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Party {
    Person(Person),
    Token { name: String, hash: TokenHash },
}

impl Chain {
    /// Returns the chain of a credential that `creator` creates now.
    pub(crate) fn behind(map: &ClusterMap, creator: &Creator) -> Self {
        let token = creator.token.and_then(|hash| map.api_token_with(hash));
        let token = token.map(|it| Party::Token { name: it.name.clone(), hash: it.hash });
        let mut chain = Self::default();
        let Some(party) = token.or_else(|| creator.person.clone().map(Party::Person)) else { return chain };

        let ways_in = party.ways_in(map);
        chain.add(map, party);
        for earlier in ways_in.iter().filter_map(|credential| map.creator_of(credential)) {
            chain.extend(map, &earlier.chain);
        }
        chain
    }

    pub(crate) fn extend(&mut self, map: &ClusterMap, other: &Self) {
        self.is_cut |= other.is_cut;
        for link in &other.links {
            self.add(map, link.party.clone());
        }
    }

    /// Returns the names of all links.
    pub fn names(&self) -> Vec<String> {
        self.parties().map(Party::name).collect()
    }

    /// Returns the names of the people who are no longer admins, and of the API tokens that are revoked.
    pub fn departed(&self, map: &ClusterMap) -> Vec<String> {
        self.parties().filter(|party| party.has_left(map)).map(Party::name).collect()
    }

    /// Returns true if a link has left since the credential was created.
    pub(crate) fn has_broken(&self, map: &ClusterMap) -> bool {
        self.links.iter().any(|link| !link.had_left && link.party.has_left(map))
    }

    /// Returns true if all links are known, and none has left.
    pub fn is_sound(&self, map: &ClusterMap) -> bool {
        let is_known = |party: &Party| party.ways_in(map).iter().all(|it| map.creator_of(it).is_some());
        !self.is_cut && self.parties().all(|party| !party.has_left(map) && is_known(party))
    }

    fn parties(&self) -> impl Iterator<Item = &Party> {
        self.links.iter().map(|link| &link.party)
    }

    fn add(&mut self, map: &ClusterMap, party: Party) {
        if self.parties().any(|known| known.is(&party)) {
            return;
        }
        match self.links.len() < MAX_LINKS {
            true => self.links.push(Link { had_left: party.has_left(map), party }),
            false => self.is_cut = true,
        }
    }
}

impl Party {
    fn name(&self) -> String {
        match self {
            Self::Person(person) => person.actor(),
            Self::Token { name, .. } => name.clone(),
        }
    }

    /// Compares two parties. All logins of a local user are the same party.
    fn is(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Person(Person::Local { id, .. }), Self::Person(Person::Local { id: other, .. })) => {
                id == other
            }
            _ => self == other,
        }
    }

    fn has_left(&self, map: &ClusterMap) -> bool {
        match self {
            Self::Person(person) => !current_login(map, person).is_some_and(|it| map.people.is_admin(&it)),
            Self::Token { hash, .. } => map.api_token_with(*hash).is_none(),
        }
    }

    /// Returns the credentials with which the party acts as an admin now.
    fn ways_in(&self, map: &ClusterMap) -> Vec<Credential> {
        let person = match self {
            Self::Person(person) => current_login(map, person),
            Self::Token { name, .. } => return [Credential::ApiToken(name.clone())].into(),
        };
        let Some(person) = person else { return Vec::new() };

        let mut all = Vec::new();
        match &person {
            Person::Local { id, .. } => {
                all.push(Credential::User(*id));
                all.extend(Some(Credential::Password(*id)).filter(|reset| map.creator_of(reset).is_some()));
            }
            Person::Provided { provider, .. } => all.push(Credential::LoginProvider(provider.clone())),
        }
        let grants =
            map.people.grants_of(&person).filter(|(_, it)| it.role == Role::Admin && it.tag.is_none());
        all.extend(grants.map(|(id, _)| Credential::Grant(id)));
        all
    }
}

/// Returns the person as a new login would. A new password ends a user's login, but the user has not left.
fn current_login(map: &ClusterMap, person: &Person) -> Option<Person> {
    match person {
        Person::Local { id, .. } => map.people.users.get(id).map(|user| user.person()),
        Person::Provided { .. } => Some(person.clone()),
    }
}
