//! Command handlers for single-use join tokens and for rotating the admin token. The map stores only hashes
//! of the secrets.

use crate::access::creators;
use crate::apply::{Changed, Outcome, check_limit};
use crate::{
    ClusterMap, CommandError, Format, Host, MAX_TOKENS, NewHost, SingleResult, Token, TokenHash, UnixSeconds,
    hosts,
};
use holdfast_types::{KeyHash, ProcessIncarnation};

impl ClusterMap {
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
        let is_retry =
            |host: &Host| Some(host.key) == proven_key && host.incarnation == ProcessIncarnation(0);
        match self.hosts.get(&by).is_some_and(is_retry) {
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
            map.tokens.remove(&oldest);
        }
    }
    check_limit("unused join tokens", map.tokens.len(), MAX_TOKENS)?;
    map.tokens.insert(hash, Token { expires, used: None });
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn delete(map: &mut ClusterMap, hash: TokenHash) -> Outcome {
    let changed = if map.tokens.remove(&hash).is_some() { Changed::Yes } else { Changed::No };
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
    map.tokens.retain(|_, token| keeps_spent && token.used.is_some());
    map.admin_token = Some(hash);
    Ok((SingleResult::Done, Changed::Yes))
}
