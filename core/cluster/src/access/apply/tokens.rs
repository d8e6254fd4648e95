//! Command handlers for single-use join tokens and for rotating the admin token. The map stores only hashes
//! of the secrets.

use crate::access::creators;
use crate::apply::{Changed, Outcome, check_limit};
use crate::{
    ClusterMap, CommandError, Credential, Format, Host, MAX_TOKENS, NewHost, SingleResult, Token, TokenHash,
    UnixSeconds, hosts,
};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use holdfast_types::{Growing, HostId, KeyHash, ProcessIncarnation};
use serde::{Deserialize, Serialize};

/// A join token that was revoked, or was dropped after its use. It tells a leaked token from an invented one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedJoinToken {
    hash: TokenHash,
    creator: Option<String>,
    used: Option<HostId>,
}

/// The use of a join token that was spent or revoked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Misuse {
    /// The name of the token's creator, if it is known.
    pub creator: Option<String>,
    /// The host that the token has admitted; `None` if it was revoked before any use.
    pub used_by: Option<HostId>,
}

impl ClusterMap {
    /// Returns the name of a join token's creator, if it is known.
    pub fn join_token_creator(&self, hash: TokenHash) -> Option<String> {
        self.creator_of(&Credential::JoinToken(hash))?.origin().actor
    }

    /// Returns the misuse that a refused join shows. An invented token is none, and neither is one that expired unused.
    ///
    /// `unproven_key` is the key of a request without a proof. An interrupted join sends such a request before its proof.
    pub fn join_token_misuse(&self, hash: TokenHash, unproven_key: Option<KeyHash>) -> Option<Misuse> {
        let Some(token) = self.tokens.get(&hash) else {
            let ended = self.ended_join_tokens.iter().find(|it| it.hash == hash)?;
            return Some(Misuse { creator: ended.creator.clone(), used_by: ended.used });
        };
        let is_retry = self.awaits_first_start(token.used?, unproven_key);
        (!is_retry).then(|| Misuse { creator: self.join_token_creator(hash), used_by: token.used })
    }

    /// Drops the chosen join tokens, and remembers the last [`MAX_TOKENS`] of them.
    pub(crate) fn end_join_tokens(&mut self, is_chosen: impl Fn(&Self, TokenHash, &Token) -> bool) {
        let chosen = self.tokens.iter().filter(|(hash, token)| is_chosen(self, **hash, token));
        let record = |(&hash, token): (&TokenHash, &Token)| {
            Growing::from(EndedJoinToken { hash, creator: self.join_token_creator(hash), used: token.used })
        };
        let ended = Vec::from_iter(chosen.map(record));
        for token in &ended {
            self.tokens.remove(&token.hash);
        }

        if self.format >= Format::V0_2 && !ended.is_empty() {
            let all = Arc::make_mut(&mut self.ended_join_tokens);
            all.extend(ended);
            all.drain(..all.len().saturating_sub(MAX_TOKENS));
        }
    }

    /// Returns true if the host has this key, and has never started.
    fn awaits_first_start(&self, host: HostId, key: Option<KeyHash>) -> bool {
        self.hosts.get(&host).is_some_and(|it| Some(it.key) == key && it.incarnation == ProcessIncarnation(0))
    }

    /// Fails unless a request with this join token may get the cluster's secrets.
    ///
    /// `proven_key` is the key whose private half the requester has proved to hold. A spent token serves only that key's
    /// host, and only until the host first starts. Everything else in a join request is public once the host is a member.
    pub fn check_join_token(
        &self,
        hash: TokenHash,
        now: UnixSeconds,
        proven_key: Option<KeyHash>,
    ) -> Result<(), CommandError> {
        let token = self.tokens.get(&hash).ok_or(CommandError::NoSuchToken)?;
        if token.expires <= now {
            return Err(CommandError::TokenExpired);
        }
        let Some(by) = token.used else { return Ok(()) };
        match self.awaits_first_start(by, proven_key) {
            true => Ok(()),
            false => Err(CommandError::TokenUsed { by: self.host_name(by) }),
        }
    }
}

pub(crate) fn create(map: &mut ClusterMap, hash: TokenHash, expires: UnixSeconds) -> Outcome {
    if map.tokens.contains_key(&hash) {
        return Ok((SingleResult::Done, Changed::No));
    }
    if map.tokens.len() >= MAX_TOKENS {
        // Make room by evicting the spent token that expires first. Spent tokens are kept only to answer
        // retried joins.
        let spent = map.tokens.iter().filter(|(_, t)| t.used.is_some());
        if let Some(oldest) = spent.min_by_key(|(_, t)| t.expires).map(|(h, _)| *h) {
            map.end_join_tokens(|_, hash, _| hash == oldest);
        }
    }
    check_limit("unused join tokens", map.tokens.len(), MAX_TOKENS)?;
    map.tokens.insert(hash, Token { expires, used: None });
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn delete(map: &mut ClusterMap, hash: TokenHash) -> Outcome {
    let changed = if map.tokens.contains_key(&hash) { Changed::Yes } else { Changed::No };
    map.end_join_tokens(|_, other, _| other == hash);
    Ok((SingleResult::Done, changed))
}

/// Admits the host `new` with the join token whose hash is `hash`, and marks the token as used by that host.
pub(crate) fn spend(
    map: &mut ClusterMap,
    hash: TokenHash,
    now: UnixSeconds,
    new: NewHost,
    is_tie_breaker: bool,
) -> Outcome {
    let token = map.tokens.get(&hash).ok_or(CommandError::NoSuchToken)?;
    if let Some(by) = token.used {
        // Accept a spent token again only for the same host, and only until that host first starts. Otherwise
        // anyone who finds the token could gain access to the cluster, because the other fields of the
        // request are public.
        let is_repeat = |host: &&mut Host| {
            (&host.name, &host.address, host.incarnation) == (&new.name, &new.address, ProcessIncarnation(0))
                && host.is_tie_breaker == is_tie_breaker
        };
        let may_replace_key = map.format < Format::V0_2;
        return match map.hosts.get_mut(&by).filter(is_repeat) {
            Some(host) if host.key == new.key => Ok((SingleResult::Host(by), Changed::No)),
            Some(host) if may_replace_key => {
                host.key = new.key;
                Ok((SingleResult::Host(by), Changed::Yes))
            }
            _ => Err(CommandError::TokenUsed { by: map.host_name(by) }),
        };
    }

    if token.expires <= now {
        return Err(CommandError::TokenExpired);
    }

    hosts::check_new(map, &new)?;
    let host = hosts::admit(map, new);
    hosts::find(map, host)?.is_tie_breaker = is_tie_breaker;

    // Prune expired tokens.
    map.end_join_tokens(|_, _, token| token.used.is_some() && token.expires <= now);
    map.tokens.retain(|h, t| *h == hash || t.expires > now);
    if let Some(token) = map.tokens.get_mut(&hash) {
        token.used = Some(host);
    }
    creators::pass_to_host(map, hash, host, now);

    Ok((SingleResult::Host(host), Changed::Yes))
}

/// Replaces the admin token. Also revokes the join tokens, because any holder of the old admin token may have
/// created them, and the retry of a join would return the new one. Format 54 keeps the spent ones.
pub(crate) fn rotate_admin(map: &mut ClusterMap, hash: TokenHash) -> Outcome {
    if map.admin_token == Some(hash) {
        return Ok((SingleResult::Done, Changed::No));
    }
    let keeps_spent = map.format < Format::V0_2;
    map.end_join_tokens(|_, _, token| !keeps_spent || token.used.is_none());
    map.admin_token = Some(hash);
    Ok((SingleResult::Done, Changed::Yes))
}
