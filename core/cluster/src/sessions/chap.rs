//! The CHAP accounts with which iSCSI initiators log in. Before format 56, a cluster has at most one.

use crate::apply::{Changed, Outcome, check_limit, check_text};
use crate::{
    CHAP_SECRET_BYTES, Chap, ClusterMap, CommandError, Credential, Format, MAX_CHAP_ACCOUNTS,
    MAX_NEXUS_BYTES, SingleResult,
};
use alloc::{string::String, sync::Arc, vec::Vec};
use holdfast_types::VolumeClient;

impl ClusterMap {
    /// Returns the CHAP accounts in the order of their user names.
    pub fn all_chap_accounts(&self) -> impl Iterator<Item = &Chap> {
        self.chap.iter().chain(self.chap_accounts.values().map(|account| &**account))
    }

    pub fn has_chap_account(&self, user: &str) -> bool {
        self.all_chap_accounts().any(|account| account.user == user)
    }
}

/// Adds an account or replaces its secret. `None` removes all accounts.
pub(crate) fn set(map: &mut ClusterMap, chap: Option<Chap>, disconnect: bool) -> Outcome {
    if let Some(chap) = &chap {
        check_text("CHAP user name", &chap.user, MAX_NEXUS_BYTES)?;
        let min = *CHAP_SECRET_BYTES.start();
        let max = *CHAP_SECRET_BYTES.end();
        let bytes = chap.secret.len();
        if !CHAP_SECRET_BYTES.contains(&bytes) {
            return Err(CommandError::BadChapSecret { bytes, min, max });
        }
    }

    let is_changed = match chap {
        _ if map.format < Format::V0_3 => core::mem::replace(&mut map.chap, chap.clone()) != chap,
        Some(chap) => {
            if !map.has_chap_account(&chap.user) {
                check_limit("CHAP accounts", map.chap_accounts.len(), MAX_CHAP_ACCOUNTS)?;
            }
            map.chap_accounts.insert(chap.user.clone(), chap.clone().into()).as_deref() != Some(&chap)
        }
        None => {
            let users: Vec<String> = map.chap_accounts.keys().cloned().collect();
            for user in &users {
                remove(map, user)?;
            }
            !users.is_empty()
        }
    };

    map.iscsi_disconnects += u64::from(disconnect);
    Ok((SingleResult::Done, if is_changed || disconnect { Changed::Yes } else { Changed::No }))
}

/// Removes an account. It also leaves the clients of all volumes, so that a later account of that name gets none of them.
pub(crate) fn remove(map: &mut ClusterMap, user: &str) -> Outcome {
    if map.chap_accounts.remove(user).is_none() {
        return Ok((SingleResult::Done, Changed::No));
    }

    let gone = VolumeClient::Chap(user.into());
    for volume in map.volumes.values_mut() {
        volume.clients.retain(|client| *client != gone);
    }
    Ok((SingleResult::Done, Changed::Yes))
}

/// Moves the single account of the earlier formats into the table, with its creator.
pub(crate) fn move_into_table(map: &mut ClusterMap) {
    let Some(account) = map.chap.take() else { return };
    let creators = Arc::make_mut(&mut map.creators);
    if let Some(creator) = creators.remove(&Credential::Chap) {
        creators.insert(Credential::ChapAccount(account.user.clone()), creator);
    }
    map.chap_accounts.insert(account.user.clone(), account.into());
}
