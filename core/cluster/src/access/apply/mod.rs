//! Command handlers for named API tokens, the console's certificate, idempotent requests, and the alarm registry.

pub(crate) mod tokens;
pub(crate) mod users;

use crate::apply::{Changed, Outcome, check_limit, check_name, check_text};
use crate::{
    ApiToken, ClusterMap, CommandError, ConsoleCertificate, IdempotentRequest, MAX_ANSWER_BYTES,
    MAX_API_TOKENS, MAX_MUTED_NAME_BYTES, MAX_REQUESTS, NameFault, ObjectType, REQUEST_RETENTION_SECONDS,
    RequestKey, SingleResult, UnixSeconds,
};
use alloc::string::ToString;
use alloc::vec::Vec;
use holdfast_alarm::{AlarmChange, EntryNotFound, MAX_ENTRIES, Mute};
use holdfast_types::Growing;

/// The names that events use for actors other than users and named tokens. No user or token may take one of them.
const RESERVED_NAMES: &[&str] = &[
    "admin",
    "local-admin",
    "agent",
    "alarms",
    "disk",
    "scrub",
    "witness",
    "console",
    "host",
    "control",
    "network",
    "guard",
];

pub(crate) fn set_certificate(
    map: &mut ClusterMap,
    certificate: Option<Growing<ConsoleCertificate>>,
) -> Outcome {
    let changed = if map.console_certificate == certificate { Changed::No } else { Changed::Yes };
    map.console_certificate = certificate;
    Ok((SingleResult::Done, changed))
}

/// Checks the name of a new user or token. Events show only the name, so both kinds share one set of names.
fn check_actor_name(map: &ClusterMap, what: ObjectType, name: &str) -> Result<(), CommandError> {
    let what = what.to_string();
    let name = name.to_string();
    check_name(&what, &name)?;
    if RESERVED_NAMES.contains(&name.as_str()) {
        Err(CommandError::BadName { what, name, fault: NameFault::Reserved })
    } else if map.api_tokens.contains_key(&name) {
        Err(CommandError::NameTaken { what: ObjectType::ApiToken, name })
    } else if map.people.user_named(&name).is_some() {
        Err(CommandError::NameTaken { what: ObjectType::User, name })
    } else {
        Ok(())
    }
}

pub(crate) fn create_token(map: &mut ClusterMap, token: Growing<ApiToken>) -> Outcome {
    if map.api_tokens.get(&token.name).is_some_and(|have| have.hash == token.hash) {
        return Ok((SingleResult::Done, Changed::No));
    }
    check_actor_name(map, ObjectType::ApiToken, &token.name)?;
    token.tag.iter().try_for_each(|tag| check_name("tag", tag))?;
    check_limit("API tokens", map.api_tokens.len(), MAX_API_TOKENS)?;
    map.api_tokens.insert(token.name.clone(), token);
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn delete_token(map: &mut ClusterMap, name: &str) -> Outcome {
    match map.api_tokens.remove(name) {
        Some(_) => Ok((SingleResult::Done, Changed::Yes)),
        None => Err(CommandError::NoSuchName { what: ObjectType::ApiToken, name: name.to_string() }),
    }
}

pub(crate) fn token_used(map: &mut ClusterMap, name: &str, at: UnixSeconds) -> Outcome {
    // Ignore an unknown token instead of failing, because the token may have been deleted since it was used.
    let token = map.api_tokens.get_mut(name).filter(|token| token.used < Some(at));
    let changed = if token.is_some() { Changed::Yes } else { Changed::No };
    token.into_iter().for_each(|token| token.make_mut().used = Some(at));
    Ok((SingleResult::Done, changed))
}

pub(crate) fn begin_request(
    map: &mut ClusterMap,
    key: RequestKey,
    new: Growing<IdempotentRequest>,
) -> Outcome {
    if let Some(known) = map.requests.get(&key) {
        return match known.attempt == new.attempt {
            true => Ok((SingleResult::Done, Changed::No)),
            false => Err(CommandError::RequestKnown),
        };
    }
    let now = new.began;
    map.requests.retain(|_, request| now.0 < request.began.0 + REQUEST_RETENTION_SECONDS);
    if map.requests.len() >= MAX_REQUESTS
        && let Some(oldest) = map.requests.iter().min_by_key(|(_, r)| r.began).map(|(key, _)| *key)
    {
        map.requests.remove(&oldest);
    }
    map.requests.insert(key, new);
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn end_request(
    map: &mut ClusterMap,
    key: RequestKey,
    attempt: u64,
    status: u16,
    body: Vec<u8>,
) -> Outcome {
    if body.len() > MAX_ANSWER_BYTES {
        let what = "answer".into();
        let bytes = body.len();
        return Err(CommandError::TooLong { what, bytes, max: MAX_ANSWER_BYTES });
    }
    let Some(request) = map.requests.get_mut(&key).filter(|r| r.attempt == attempt && r.response.is_none())
    else {
        return Ok((SingleResult::Done, Changed::No));
    };
    request.make_mut().response = Some((status, body));
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn forget_request(map: &mut ClusterMap, key: RequestKey, attempt: u64) -> Outcome {
    let is_it = map.requests.get(&key).is_some_and(|r| r.attempt == attempt);
    if is_it {
        map.requests.remove(&key);
    }
    Ok((SingleResult::Done, if is_it { Changed::Yes } else { Changed::No }))
}

/// Rejects commands that are based on an outdated map version.
pub(crate) fn check_version(map: &ClusterMap, version: u64) -> Result<(), CommandError> {
    if map.version == version { Ok(()) } else { Err(CommandError::MapChanged) }
}

/// Checks the length of the name of the user who started a task.
pub(crate) fn check_requester(who: &str) -> Result<(), CommandError> {
    check_text("actor name", who, crate::MAX_NAME_CHARS * 4)
}

/// Applies a change to the alarm registry.
pub(crate) fn alarm(map: &mut ClusterMap, change: &AlarmChange) -> Outcome {
    let mut book = map.alarms.clone().unwrap_or_default();
    match change {
        AlarmChange::Mute(Mute { subject: Some(subject), .. }) => {
            check_text("name of the muted object", &subject.id, MAX_MUTED_NAME_BYTES)?
        }
        AlarmChange::AddTarget(target) => {
            check_name("alarm target", &target.name)?;
            if book.targets.contains_key(&target.name) {
                return Err(CommandError::NameTaken {
                    what: ObjectType::AlarmTarget,
                    name: target.name.clone(),
                });
            }
            check_limit("alarm targets", book.targets.len(), MAX_ENTRIES)?
        }
        _ => {}
    }

    match book.make_mut().apply(change.clone()) {
        Ok(true) => map.alarms = Some(book),
        Ok(false) => return Ok((SingleResult::Done, Changed::No)),
        Err(EntryNotFound { what, name }) => {
            return Err(CommandError::NoSuchName { what, name });
        }
    }
    Ok((SingleResult::Done, Changed::Yes))
}
