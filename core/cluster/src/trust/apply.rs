//! Command handlers for the trust reset. A command for a stage that has ended changes nothing.

use crate::apply::{Changed, Outcome};
use crate::{
    ClusterMap, CommandError, ResetPhase, ResetStage, SingleResult, Token, TokenHash, TrustReset, hosts,
};
use alloc::collections::{BTreeMap, BTreeSet};
use holdfast_types::{HostId, KeyHash, UnixSeconds};

const CHANGED: Outcome = Ok((SingleResult::Done, Changed::Yes));
const UNCHANGED: Outcome = Ok((SingleResult::Done, Changed::No));

/// Refuses new tokens during a reset, because they could name the old authority.
pub(crate) fn check_no_reset(map: &ClusterMap) -> Result<(), CommandError> {
    if map.trust.reset.is_some() { Err(CommandError::TrustResetRuns) } else { Ok(()) }
}

pub(super) fn begin(
    map: &mut ClusterMap,
    now: UnixSeconds,
    no_token: TokenHash,
    without: &BTreeSet<HostId>,
    voters: &[HostId],
) -> Outcome {
    if map.admin_token == Some(no_token) {
        return UNCHANGED;
    }
    lock_out(map, without, voters)?;
    map.admin_token = Some(no_token);
    crate::access::providers::forget_secrets(map);
    map.end_join_tokens(|_, _, _| true);
    map.api_tokens.clear();
    map.people.make_mut().revoke_secrets();
    let trust = map.trust.make_mut();
    trust.authority = None;
    // Hosts may already present the keys of an unfinished reset, so those keys must stay valid.
    if trust.reset.as_ref().is_none_or(|reset| reset.stage.phase == ResetPhase::ReplaceAuthority) {
        let stage = ResetStage { reset: map.version, phase: ResetPhase::CreateKeys };
        trust.reset = Some(TrustReset { stage, keys: BTreeMap::new(), finished: BTreeSet::new() });
        trust.began = Some(now);
    }
    CHANGED
}

pub(super) fn finish(map: &mut ClusterMap, stage: ResetStage, host: HostId, key: Option<KeyHash>) -> Outcome {
    let fits = key.is_some() == (stage.phase == ResetPhase::CreateKeys)
        && map.trusted_hosts().any(|trusted| trusted == host);
    let Some(reset) = at(map, stage).filter(|_| fits) else { return UNCHANGED };
    let is_new_key = key.is_some_and(|key| reset.keys.insert(host, key) != Some(key));
    if reset.finished.insert(host) || is_new_key { CHANGED } else { UNCHANGED }
}

pub(super) fn stop_waiting(map: &mut ClusterMap, stage: ResetStage, voters: &[HostId]) -> Outcome {
    let awaited = map.awaited_by_reset();
    if at(map, stage).is_none() || awaited.is_empty() {
        return UNCHANGED;
    }
    lock_out(map, &awaited, voters)?;
    CHANGED
}

pub(super) fn advance(map: &mut ClusterMap, stage: ResetStage) -> Outcome {
    let is_ready = map.awaited_by_reset().is_empty();
    let Some(reset) = at(map, stage).filter(|reset| is_ready && !reset.finished.is_empty()) else {
        return UNCHANGED;
    };
    reset.finished.clear();
    match stage.phase {
        ResetPhase::CreateKeys => reset.stage.phase = ResetPhase::LearnKeys,
        ResetPhase::LearnKeys => reset.stage.phase = ResetPhase::SwitchKeys,
        ResetPhase::SwitchKeys => {
            reset.stage.phase = ResetPhase::ReplaceAuthority;
            for (host, key) in core::mem::take(&mut reset.keys) {
                if !map.is_expelled(host) {
                    map.hosts.entry(host).and_modify(|host| host.key = key);
                }
            }
        }
        ResetPhase::ReplaceAuthority => map.trust.make_mut().reset = None,
    }
    CHANGED
}

pub(super) fn issue(
    map: &mut ClusterMap,
    stage: ResetStage,
    replaces: Option<[u8; 32]>,
    authority: [u8; 32],
    token: TokenHash,
) -> Outcome {
    let fits = stage.phase == ResetPhase::ReplaceAuthority && map.trust.authority == replaces;
    let Some(reset) = at(map, stage).filter(|_| fits) else { return UNCHANGED };
    reset.finished.clear();
    map.trust.make_mut().authority = Some(authority);
    map.admin_token = Some(token);
    CHANGED
}

pub(super) fn rejoin(
    map: &mut ClusterMap,
    hash: TokenHash,
    now: UnixSeconds,
    host: HostId,
    key: KeyHash,
    voters: &[HostId],
) -> Outcome {
    let Token { expires, used } = *map.tokens.get(&hash).ok_or(CommandError::NoSuchToken)?;
    if map.is_former_member(host) {
        return Err(CommandError::CannotRejoin { host: map.host_name(host) });
    }
    let absent = map.hosts.values().filter(|it| it.id == host || !it.state.is_responsive());
    let is_needed = !map.trusts_majority(voters, &absent.map(|it| it.id).collect());
    let record = hosts::find(map, host)?;
    match used {
        Some(by) if by == host && record.key == key => return Ok((SingleResult::Host(host), Changed::No)),
        Some(by) => return Err(CommandError::TokenUsed { by: map.host_name(by) }),
        None if expires <= now => return Err(CommandError::TokenExpired),
        None if record.state.is_responsive() => {
            return Err(CommandError::HostAnswers { host: map.host_name(host) });
        }
        None if is_needed => return Err(CommandError::RejoinNeedsMajority { host: map.host_name(host) }),
        None => record.key = key,
    }
    map.tokens.insert(hash, Token { expires, used: Some(host) });
    crate::access::creators::pass_to_host(map, hash, host, now);
    map.trust.make_mut().locked_out.remove(&host);
    Ok((SingleResult::Host(host), Changed::Yes))
}

/// Returns the reset in progress, if it is at `stage`.
fn at(map: &mut ClusterMap, stage: ResetStage) -> Option<&mut TrustReset> {
    map.trust.make_mut().reset.as_mut().filter(|reset| reset.stage == stage)
}

fn lock_out(map: &mut ClusterMap, hosts: &BTreeSet<HostId>, voters: &[HostId]) -> Result<(), CommandError> {
    if !map.trusts_majority(voters, hosts) {
        return Err(CommandError::TrustNeedsMajority);
    }
    let trust = map.trust.make_mut();
    for host in map.hosts.values_mut().filter(|host| hosts.contains(&host.id)) {
        // Revoke the host's key: no real key has the default hash.
        host.key = KeyHash::default();
        trust.locked_out.insert(host.id);
        if let Some(reset) = &mut trust.reset {
            reset.keys.remove(&host.id);
        }
    }
    Ok(())
}
