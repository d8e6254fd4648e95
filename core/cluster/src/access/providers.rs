//! The OpenID Connect providers at which people log in (docs/design/security.md#login-providers).

use crate::apply::{Changed, Outcome, check_limit, check_name};
use crate::{ClusterMap, CommandError, MAX_LOGIN_PROVIDERS, ObjectType, SingleResult};
use alloc::string::String;
use core::fmt;
use holdfast_types::{Growing, UnixSeconds};
use serde::{Deserialize, Serialize};

/// A provider, and the cluster's client account there.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginProvider {
    pub name: String,
    /// A random number that tells this provider from an earlier one of the same name.
    pub id: u64,
    pub issuer: String,
    pub client_id: String,
    /// `None` after a trust reset or a site restore. Nobody logs in until an admin sets a secret.
    pub client_secret: Option<String>,
    /// The certificates in PEM that replace the system's authorities.
    pub ca: Option<String>,
    pub groups_claim: String,
    pub name_claim: String,
    /// The scopes besides `openid`, separated by spaces.
    pub scopes: String,
    pub created: UnixSeconds,
}

impl fmt::Debug for LoginProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LoginProvider({})", self.name)
    }
}

/// Adds a provider, or replaces the record `old`. The proposing host takes seconds to check `new`, so `old` guards against
/// undoing a change made meanwhile.
pub(crate) fn put(
    map: &mut ClusterMap,
    old: Option<Growing<LoginProvider>>,
    new: Growing<LoginProvider>,
) -> Outcome {
    check_name("login provider", &new.name)?;
    crate::trust::apply::check_no_reset(map)?;
    let what = ObjectType::LoginProvider;
    let name = new.name.clone();
    match (map.login_providers.get(&name), old) {
        (Some(have), _) if *have == new => return Ok((SingleResult::Done, Changed::No)),
        (Some(have), Some(old)) if *have == old => {}
        (Some(_), Some(_)) => return Err(CommandError::MapChanged),
        (Some(_), None) => return Err(CommandError::NameTaken { what, name }),
        (None, Some(_)) => return Err(CommandError::NoSuchName { what, name }),
        (None, None) => check_limit("login providers", map.login_providers.len(), MAX_LOGIN_PROVIDERS)?,
    }
    map.login_providers.insert(name, new);
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn remove(map: &mut ClusterMap, name: String) -> Outcome {
    if map.login_providers.remove(&name).is_none() {
        return Err(CommandError::NoSuchName { what: ObjectType::LoginProvider, name });
    }
    // Sessions end with their grants.
    map.people.make_mut().grants.retain(|_, grant| grant.grantee.provider() != Some(name.as_str()));
    Ok((SingleResult::Done, Changed::Yes))
}

/// Turns all providers off, because an intruder may have added or changed one.
pub(crate) fn forget_secrets(map: &mut ClusterMap) {
    map.login_providers.values_mut().for_each(|provider| provider.make_mut().client_secret = None);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_change_brings_back_neither_a_secret_nor_a_provider() {
        let old =
            LoginProvider { name: "corp".into(), client_secret: Some("known".into()), ..Default::default() };
        let new = LoginProvider { scopes: "roles".into(), ..old.clone() };
        let change = |map: &mut ClusterMap| put(map, Some(old.clone().into()), new.clone().into()).err();
        let map = &mut ClusterMap::default();
        assert!(put(map, None, old.clone().into()).is_ok());
        assert!(matches!(put(map, None, new.clone().into()), Err(CommandError::NameTaken { .. })));
        assert_eq!(change(&mut map.clone()), None);
        forget_secrets(map);
        assert_eq!(change(map), Some(CommandError::MapChanged));
        assert!(remove(map, "corp".into()).is_ok());
        assert!(matches!(change(map), Some(CommandError::NoSuchName { .. })));
    }
}
