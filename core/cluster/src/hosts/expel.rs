//! Expels a host that may be in an intruder's hands (docs/design/security.md#expulsion).

use crate::apply::{Changed, Outcome};
use crate::segments::apply::lost::declare_lost;
use crate::{
    ApiToken, ClusterMap, CommandError, HostService, Role, SingleResult, TokenHash, UnixSeconds, hosts,
};
use alloc::{format, string::String};
use holdfast_types::HostId;

impl TokenHash {
    /// The hash of a revoked token. No known secret has it.
    pub const REVOKED: Self = Self([0; 32]);
}

impl ApiToken {
    /// Returns true if an expulsion revokes this token. Viewers keep theirs, so that monitoring goes on.
    pub fn ends_with_expulsion(&self) -> bool {
        self.role != Role::Viewer && self.hash != TokenHash::REVOKED
    }
}

pub(crate) fn expel(map: &mut ClusterMap, host: HostId, accept_loss: bool, now: UnixSeconds) -> Outcome {
    if map.is_former_member(host) {
        return Ok((SingleResult::Done, Changed::No));
    }
    let incarnation = hosts::find(map, host)?.incarnation;
    let disks = map.disks_of(host).map(|disk| disk.id).collect();
    declare_lost(map, &disks, accept_loss)?;
    hosts::down(map, host, incarnation)?;
    let entry = hosts::find(map, host)?;
    entry.is_expelled = true;
    entry.maintenance_since = None;
    entry.service = HostService::default();
    // The expelled host may still receive this command, so a later command must set the new admin token.
    map.admin_token = Some(TokenHash::REVOKED);
    map.end_join_tokens(|_, _, _| true);
    map.people.make_mut().revoke_secrets();
    crate::access::providers::forget_secrets(map);
    // The entries stay, because they may show what the intruder did.
    for token in map.api_tokens.values_mut().filter(|token| token.ends_with_expulsion()) {
        let token = token.make_mut();
        token.hash = TokenHash::REVOKED;
        token.expires = Some(token.expires.map_or(now, |at| at.min(now)));
    }
    Ok((SingleResult::Done, Changed::Yes))
}

/// Refuses a command of an expelled host. The command may have been in flight during the expulsion.
pub(crate) fn check_not_expelled(map: &ClusterMap, host: HostId) -> Result<(), CommandError> {
    if map.is_expelled(host) { Err(CommandError::HostExpelled(map.host_name(host))) } else { Ok(()) }
}

/// Returns the expelled host that has `name`, and the name that it takes when a new host joins under the old one.
pub(crate) fn yielding_name(map: &ClusterMap, name: &str) -> Option<(HostId, String)> {
    let host = map.host_named(name).filter(|host| host.is_expelled)?.id;
    let other = format!("expelled-{host}");
    map.host_named(&other).is_none().then_some((host, other))
}
