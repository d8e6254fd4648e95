//! The creators of credentials. A credential is any way into the cluster (docs/design/security.md#credentials).
//!
//! A single table serves all kinds, because the records of join tokens, grants and the CHAP account cannot grow. A
//! credential has no recorded creator if it was created before format 55.
//!
//! A join token ends when anybody in its [`Chain`] loses access. All other credentials stay, and count as orphaned until an
//! admin adopts them.

use crate::apply::{Changed, Outcome};
use crate::format::{Format, Handling};
use crate::{
    AccessCommand, ApiToken, Chain, Chap, ClusterMap, Command, CommandError, Grant, GrantId, LoginProvider,
    PasswordHash, PeopleCommand, Person, Role, SessionCommand, SingleResult, TokenHash, UserId,
};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use holdfast_types::{Growing, HostId, UnixSeconds};
use serde::{Deserialize, Serialize};

/// A way into the cluster. The order of variants is part of the map's format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Credential {
    JoinToken(TokenHash),
    ApiToken(String),
    User(UserId),
    /// A password that an admin has reset. A change by its user proves nothing, because the admin can make it too.
    Password(UserId),
    Grant(GrantId),
    LoginProvider(String),
    /// The only CHAP account before format 56.
    Chap,
    /// The key of a host.
    Host(HostId),
    ChapAccount(String),
}

/// The creator of a credential, and the time of the creation. An admin who adopts the credential takes this place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Creator {
    /// The creator's name in events.
    pub actor: String,
    pub at: UnixSeconds,
    /// The person who was logged in.
    pub person: Option<Person>,
    /// The named API token that the creator has used.
    pub token: Option<TokenHash>,
    /// The creator, and all who have given access to the creator. `apply` computes it, and ignores a proposer's value.
    pub chain: Chain,
    /// The first creator, if the credential was adopted.
    pub adopted_from: Option<Origin>,
}

/// The first creator of a credential, as far as it is known.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    pub actor: Option<String>,
    pub at: Option<UnixSeconds>,
}

/// A credential to be created. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewCredential {
    JoinToken {
        hash: TokenHash,
        expires: UnixSeconds,
    },
    ApiToken(Growing<ApiToken>),
    User {
        name: String,
        password: Option<PasswordHash>,
        roles: Vec<(Role, Option<String>)>,
    },
    Password {
        user: Person,
        password: PasswordHash,
        remove_totp: bool,
    },
    Grant(Grant),
    LoginProvider(Growing<LoginProvider>),
    Chap {
        chap: Chap,
        disconnect: bool,
    },
    /// New settings for a provider. They decide who can log in, so their author joins the provider's chain.
    ProviderSettings {
        old: Growing<LoginProvider>,
        new: Growing<LoginProvider>,
    },
}

impl Creator {
    /// Returns a creator who is neither a person nor a named token, such as root on a host.
    pub fn named(actor: &str, at: UnixSeconds) -> Self {
        Self {
            actor: actor.into(),
            at,
            person: None,
            token: None,
            chain: Chain::default(),
            adopted_from: None,
        }
    }

    /// Returns the first creator, whether or not the credential was adopted since.
    pub fn origin(&self) -> Origin {
        let own = || Origin { actor: Some(self.actor.clone()), at: Some(self.at) };
        self.adopted_from.clone().unwrap_or_else(own)
    }

    /// Returns the command with which this creator adopts a credential of `map`.
    pub fn adopt(self, map: &ClusterMap, credential: Credential) -> Command {
        let old = map.creator_of(&credential).cloned();
        let adopted_from = Some(old.as_ref().map(Self::origin).unwrap_or_default());
        let new = Self { adopted_from, ..self }.into();
        Command::Access(AccessCommand::SetCreator { credential, old: old.map(Into::into), new })
    }
}

impl NewCredential {
    /// Returns the command that creates the credential. It records the creator if the format has room for that.
    pub fn command(self, format: Format, creator: Creator) -> Command {
        match format >= Format::V0_2 {
            true => Command::Access(AccessCommand::Issue { new: self, creator: creator.into() }),
            false => self.without_creator(creator.at),
        }
    }

    pub(crate) fn handling(&self) -> Handling {
        match self {
            Self::JoinToken { .. }
            | Self::ApiToken(_)
            | Self::LoginProvider(_)
            | Self::ProviderSettings { .. }
            | Self::Chap { .. } => Handling::idempotent(Format::V0_2),
            Self::User { .. } | Self::Password { .. } | Self::Grant(_) => Handling::once(Format::V0_2),
        }
    }

    fn without_creator(self, now: UnixSeconds) -> Command {
        let people = |command| Command::Access(AccessCommand::People(command));
        match self {
            Self::JoinToken { hash, expires } => {
                Command::Access(AccessCommand::CreateJoinToken { hash, expires })
            }
            Self::ApiToken(token) => Command::Access(AccessCommand::CreateApiToken(token)),
            Self::User { name, password, roles } => {
                people(PeopleCommand::AddUser { name, password, roles, now })
            }
            Self::Password { user, password, remove_totp } => {
                people(PeopleCommand::ResetUser { user, password: Some(password), remove_totp })
            }
            Self::Grant(grant) => people(PeopleCommand::AddGrant(grant)),
            Self::LoginProvider(new) => Command::Access(AccessCommand::PutLoginProvider { old: None, new }),
            Self::ProviderSettings { old, new } => {
                Command::Access(AccessCommand::PutLoginProvider { old: Some(old), new })
            }
            Self::Chap { chap, disconnect } => {
                Command::Session(SessionCommand::SetChap { chap: Some(chap), disconnect })
            }
        }
    }

    /// Returns the credential once it exists in `map`. Grants yield `None`, because [`issue`] finds them by their new IDs.
    fn name_in(&self, map: &ClusterMap) -> Option<Credential> {
        Some(match self {
            Self::JoinToken { hash, .. } => Credential::JoinToken(*hash),
            Self::ApiToken(token) => Credential::ApiToken(token.name.clone()),
            Self::User { name, .. } => Credential::User(map.people.user_named(name)?.id),
            Self::Password { user: Person::Local { id, .. }, .. } => Credential::Password(*id),
            Self::LoginProvider(new) | Self::ProviderSettings { new, .. } => {
                Credential::LoginProvider(new.name.clone())
            }
            Self::Chap { .. } if map.format < Format::V0_3 => Credential::Chap,
            Self::Chap { chap, .. } => Credential::ChapAccount(chap.user.clone()),
            Self::Password { .. } | Self::Grant(_) => return None,
        })
    }
}

impl ClusterMap {
    /// Returns the creator of a credential, unless it is unknown or the credential is gone.
    pub fn creator_of(&self, credential: &Credential) -> Option<&Creator> {
        self.creators.get(credential).filter(|_| self.has_credential(credential)).map(|creator| &**creator)
    }

    /// Returns all credentials, in the order of their kinds.
    pub fn credentials(&self) -> impl Iterator<Item = Credential> {
        let recorded = self.creators.keys().filter(|it| self.has_credential(it)).cloned();
        let mut all = alloc::collections::BTreeSet::from_iter(recorded);
        all.extend(self.tokens.keys().copied().map(Credential::JoinToken));
        all.extend(self.api_tokens.keys().cloned().map(Credential::ApiToken));
        all.extend(self.people.users.keys().copied().map(Credential::User));
        all.extend(self.people.grants.keys().copied().map(Credential::Grant));
        all.extend(self.login_providers.keys().cloned().map(Credential::LoginProvider));
        all.extend(self.chap.as_ref().map(|_| Credential::Chap));
        all.extend(self.chap_accounts.keys().cloned().map(Credential::ChapAccount));
        all.extend(self.hosts.keys().copied().map(Credential::Host).filter(|it| self.has_credential(it)));
        all.into_iter()
    }

    /// Returns true unless everybody behind the credential is known and is still an admin.
    pub fn is_orphaned(&self, credential: &Credential) -> bool {
        !self.creator_of(credential).is_some_and(|creator| creator.chain.is_sound(self))
    }

    /// Returns true unless the creator relies on an orphaned credential. A former admin could otherwise clear her own traces.
    pub fn may_adopt(&self, creator: &Creator) -> bool {
        self.still_admits(creator) && Chain::behind(self, creator).is_sound(self)
    }

    /// Returns true if the token or login with which the creator has acted still gives full access.
    fn still_admits(&self, creator: &Creator) -> bool {
        match creator.token {
            Some(hash) => self.api_token_with(hash).is_some(),
            None => creator.person.as_ref().is_none_or(|person| self.people.is_admin(person)),
        }
    }

    pub(super) fn api_token_with(&self, hash: TokenHash) -> Option<&ApiToken> {
        self.api_tokens.values().map(|token| &**token).find(|token| token.hash == hash)
    }

    fn has_credential(&self, credential: &Credential) -> bool {
        match credential {
            Credential::JoinToken(hash) => self.tokens.contains_key(hash),
            Credential::ApiToken(name) => self.api_tokens.contains_key(name),
            Credential::User(id) => self.people.users.contains_key(id),
            Credential::Password(id) => self.people.users.get(id).is_some_and(|user| user.password.is_some()),
            Credential::Grant(id) => self.people.grants.contains_key(id),
            Credential::LoginProvider(name) => self.login_providers.contains_key(name),
            Credential::Chap => self.chap.is_some(),
            Credential::ChapAccount(user) => self.chap_accounts.contains_key(user),
            Credential::Host(id) => self.hosts.get(id).is_some_and(|host| !host.is_expelled),
        }
    }
}

/// Creates a credential, and records its creator. Fails if the creator has lost access since the request began.
pub(crate) fn issue(map: &mut ClusterMap, new: NewCredential, mut creator: Growing<Creator>) -> Outcome {
    if !map.still_admits(&creator) {
        return Err(CommandError::UserChanged);
    }
    // The chain comes first, because the command may replace one of the creator's own credentials.
    creator.make_mut().chain = Chain::behind(map, &creator);

    let last_grant = map.people.last_grant;
    let (result, changed) = crate::apply::route(map, new.clone().without_creator(creator.at))?;
    if changed == Changed::No {
        return Ok((result, changed));
    }

    let grants = (last_grant.0..map.people.last_grant.0).map(|id| Credential::Grant(GrantId(id + 1)));
    for credential in grants.chain(new.name_in(map)) {
        let entry = match new {
            NewCredential::ProviderSettings { .. } => {
                let Some(mut first) = map.creator_of(&credential).cloned() else { continue };
                first.chain.extend(map, &creator.chain);
                first.into()
            }
            _ => creator.clone(),
        };
        Arc::make_mut(&mut map.creators).insert(credential, entry);
    }
    Ok((result, changed))
}

/// Replaces the creator `old`. Fails if the credential has changed meanwhile, because nobody has reviewed that change.
pub(crate) fn set(
    map: &mut ClusterMap,
    credential: Credential,
    old: Option<Growing<Creator>>,
    mut new: Growing<Creator>,
) -> Outcome {
    if !map.may_adopt(&new) {
        return Err(CommandError::UserChanged);
    }
    new.make_mut().chain = Chain::behind(map, &new);

    let known = map.creator_of(&credential);
    if known == Some(&*new) {
        return Ok((SingleResult::Done, Changed::No));
    }
    if known != old.as_deref() || !map.has_credential(&credential) {
        return Err(CommandError::MapChanged);
    }
    Arc::make_mut(&mut map.creators).insert(credential, new);
    Ok((SingleResult::Done, Changed::Yes))
}

/// Records the creator of a join token as that of the host's key. If it is unknown, so is the creator of the key.
pub(crate) fn pass_to_host(map: &mut ClusterMap, token: TokenHash, host: HostId, now: UnixSeconds) {
    let Some(creator) = map.creator_of(&Credential::JoinToken(token)) else {
        return forget(map, &Credential::Host(host));
    };
    let creator = Creator { at: now, adopted_from: None, ..creator.clone() };
    Arc::make_mut(&mut map.creators).insert(Credential::Host(host), creator.into());
}

fn forget(map: &mut ClusterMap, credential: &Credential) {
    if map.creators.contains_key(credential) {
        Arc::make_mut(&mut map.creators).remove(credential);
    }
}

/// Revokes the join tokens that have lost a link of their chain, and drops the creators of all credentials that are gone.
///
/// It follows every change of access, so that no way of removing an admin can leave a join token behind.
pub(crate) fn sweep(map: &mut ClusterMap) {
    map.end_join_tokens(|map, hash, _| {
        let creator = map.creator_of(&Credential::JoinToken(hash));
        creator.is_some_and(|it| !map.still_admits(it) || it.chain.has_broken(map))
    });
    let gone = Vec::from_iter(map.creators.keys().filter(|it| !map.has_credential(it)).cloned());
    for credential in gone {
        forget(map, &credential);
    }
}
