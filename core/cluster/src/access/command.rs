//! The commands for tokens, the certificate and retried requests.

use crate::access::apply::tokens;
use crate::access::creators;
use crate::apply::{Changed, Outcome};
use crate::format::{Format, Handling};
use crate::{ApiToken, ClusterMap, ConsoleCertificate, IdempotentRequest, RequestKey, TokenHash, access};
use alloc::string::String;
use alloc::vec::Vec;
use holdfast_types::{Growing, UnixSeconds};
use serde::{Deserialize, Serialize};

/// A change to tokens, the certificate and retried requests. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessCommand {
    /// Registers a join token.
    CreateJoinToken { hash: TokenHash, expires: UnixSeconds },
    /// Replaces the hash of the API's admin token and revokes join tokens.
    RotateAdminToken { hash: TokenHash },
    /// Registers a named API token.
    CreateApiToken(Growing<ApiToken>),
    /// Records the time of an API token's last use.
    ApiTokenUsed { name: String, at: UnixSeconds },
    /// Revokes a named API token.
    DeleteApiToken { name: String },
    /// Installs or removes the certificate of the console and the API.
    SetConsoleCertificate { certificate: Option<Growing<ConsoleCertificate>> },
    /// Claims an idempotency key before the request is executed. Fails if another attempt has claimed the
    /// key.
    BeginRequest { key: RequestKey, request: Growing<IdempotentRequest> },
    /// Stores the response to a request under its idempotency key.
    EndRequest { key: RequestKey, attempt: u64, status: u16, body: Vec<u8> },
    /// Releases the idempotency key of a request that was not executed, so that it can be retried.
    ForgetRequest { key: RequestKey, attempt: u64 },
    /// Revokes all named API tokens and all logins, because a thief may have added a user or a provider.
    DeleteAllApiTokens,
    /// Ends a session of the web console.
    LogOut { session: crate::ConsoleSession, now: UnixSeconds },
    /// Takes a step of a trust reset.
    Trust(crate::TrustCommand),
    /// Changes users or grants.
    People(crate::PeopleCommand),
    /// Adds a login provider, or replaces the record `old`.
    PutLoginProvider { old: Option<Growing<crate::LoginProvider>>, new: Growing<crate::LoginProvider> },
    /// Removes a login provider, and the grants of its users and groups.
    RemoveLoginProvider { name: String },
    /// Creates a credential, and records its creator. See [`crate::NewCredential::command`].
    Issue { new: crate::NewCredential, creator: Growing<crate::Creator> },
    /// Revokes a join token, whether it is spent or not. A retry succeeds.
    DeleteJoinToken { hash: TokenHash },
    /// Replaces the creator `old` of an existing credential. See [`crate::Creator::adopt`].
    SetCreator {
        credential: crate::Credential,
        old: Option<Growing<crate::Creator>>,
        new: Growing<crate::Creator>,
    },
}

impl AccessCommand {
    pub(crate) fn handling(&self) -> Handling {
        match self {
            Self::CreateJoinToken { .. }
            | Self::RotateAdminToken { .. }
            | Self::CreateApiToken(..)
            | Self::ApiTokenUsed { .. }
            | Self::SetConsoleCertificate { .. }
            | Self::BeginRequest { .. }
            | Self::EndRequest { .. }
            | Self::ForgetRequest { .. }
            | Self::LogOut { .. }
            | Self::PutLoginProvider { .. } => Handling::idempotent(Format::FIRST),
            Self::DeleteApiToken { .. } | Self::DeleteAllApiTokens | Self::RemoveLoginProvider { .. } => {
                Handling::once(Format::FIRST)
            }
            Self::SetCreator { credential: crate::Credential::ChapAccount(_), .. } => {
                Handling::idempotent(Format::V0_3)
            }
            Self::DeleteJoinToken { .. } | Self::SetCreator { .. } => Handling::idempotent(Format::V0_2),
            Self::Issue { new, .. } => new.handling(),
            Self::Trust(command) => command.handling(),
            Self::People(command) => command.handling(),
        }
    }

    pub(crate) fn apply(self, map: &mut ClusterMap) -> Outcome {
        let (result, changed) = self.change(map)?;
        if changed == Changed::Yes {
            creators::sweep(map);
        }
        Ok((result, changed))
    }

    /// Makes the command's own change. New tokens are refused while the cluster is resetting its keys.
    fn change(self, map: &mut ClusterMap) -> Outcome {
        if matches!(
            self,
            Self::CreateJoinToken { .. } | Self::RotateAdminToken { .. } | Self::CreateApiToken(_)
        ) {
            crate::trust::apply::check_no_reset(map)?;
        }

        match self {
            Self::People(command) => command.apply(map),
            Self::Trust(command) => command.apply(map),
            Self::CreateJoinToken { hash, expires } => tokens::create(map, hash, expires),
            Self::Issue { new, creator } => creators::issue(map, new, creator),
            Self::SetCreator { credential, old, new } => creators::set(map, credential, old, new),
            Self::DeleteJoinToken { hash } => tokens::delete(map, hash),
            Self::RotateAdminToken { hash } => tokens::rotate_admin(map, hash),
            Self::CreateApiToken(token) => access::create_token(map, token),
            Self::ApiTokenUsed { name, at } => access::token_used(map, &name, at),
            Self::DeleteApiToken { name } => access::delete_token(map, &name),
            Self::DeleteAllApiTokens => {
                map.api_tokens.clear();
                map.people.make_mut().revoke_secrets();
                access::providers::forget_secrets(map);
                Ok((crate::SingleResult::Done, Changed::Yes))
            }
            Self::LogOut { session, now } => map.logouts.add(session, now),
            Self::SetConsoleCertificate { certificate } => access::set_certificate(map, certificate),
            Self::BeginRequest { key, request } => access::begin_request(map, key, request),
            Self::EndRequest { key, attempt, status, body } => {
                access::end_request(map, key, attempt, status, body)
            }
            Self::PutLoginProvider { old, new } => access::providers::put(map, old, new),
            Self::RemoveLoginProvider { name } => access::providers::remove(map, name),
            Self::ForgetRequest { key, attempt } => access::forget_request(map, key, attempt),
        }
    }
}
