//! The backups that a target must have, because the cluster has not deleted them (docs/design/backups.md#damage).
//!
//! A backup enters the ledger after it was stored or listed, and is released before it is deleted. A crash between the two
//! steps thus never looks like a lost backup.

use crate::apply::{Changed, Outcome};
use crate::{BackupTarget, ClusterMap, SingleResult};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::fmt;
use serde::{Deserialize, Serialize};

/// Maximum number of backups in a ledger: 50 for each of 5,000 VMs.
const MAX_ENTRIES: usize = 250_000;
const KEY_DIGITS: usize = 12;

/// The first digits of a backup's ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BackupKey(u64);

impl BackupKey {
    /// Number of keys in one list of a command, which keeps it below the size limit.
    pub const PER_COMMAND: usize = 10_000;

    pub fn of(id: &str) -> Option<Self> {
        u64::from_str_radix(id.get(..KEY_DIGITS)?, 16).ok().map(Self)
    }
}

impl fmt::Display for BackupKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:0KEY_DIGITS$x}", self.0)
    }
}

/// The backups that a target must have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupLedger {
    kept: BTreeSet<BackupKey>,
    /// The backups that are being deleted. A listing must not enter them again.
    released: BTreeSet<BackupKey>,
    /// The map version at which backups were last removed from both sets. An older listing may still contain those
    /// backups.
    dropped_at: u64,
}

impl BackupLedger {
    pub fn kept(&self) -> &BTreeSet<BackupKey> {
        &self.kept
    }

    pub fn released(&self) -> &BTreeSet<BackupKey> {
        &self.released
    }

    pub(super) fn drop_all(&mut self, keys: impl IntoIterator<Item = BackupKey>, version: u64) {
        for key in keys {
            self.kept.remove(&key);
            self.released.remove(&key);
            self.dropped_at = version;
        }
    }
}

impl BackupTarget {
    /// Returns true if the backup should be added to the ledger. No backup is added while another computer may delete
    /// backups.
    pub fn ledger_lacks(&self, key: BackupKey) -> bool {
        let BackupLedger { kept, released, .. } = &*self.ledger;
        self.is_used
            && !self.is_append_only
            && kept.len() + released.len() < MAX_ENTRIES
            && !kept.contains(&key)
            && !released.contains(&key)
    }

    pub(super) fn enter(&mut self, keys: impl IntoIterator<Item = BackupKey>) {
        for key in keys {
            if self.ledger_lacks(key) {
                self.ledger.make_mut().kept.insert(key);
            }
        }
    }
}

pub(super) fn listed(
    map: &mut ClusterMap,
    name: &str,
    begun: u64,
    new: Vec<BackupKey>,
    gone: Vec<BackupKey>,
) -> Outcome {
    let Some(target) = map.backup_targets.get_mut(name).filter(|target| target.ledger.dropped_at <= begun)
    else {
        return Ok((SingleResult::Done, Changed::No));
    };
    let target = target.make_mut();
    target.enter(new);
    target.ledger.make_mut().drop_all(gone, map.version + 1);
    Ok((SingleResult::Done, Changed::Yes))
}

pub(super) fn release(map: &mut ClusterMap, name: &str, keys: &BTreeSet<BackupKey>) -> Outcome {
    let Some(target) = map.backup_targets.get_mut(name) else { return Ok((SingleResult::Done, Changed::No)) };
    let target = target.make_mut();
    let ledger = target.ledger.make_mut();
    keys.iter().for_each(|key| _ = ledger.kept.remove(key));
    ledger.released.extend(keys);
    // A vanished backup may have been put back.
    if let Some(damage) = &mut target.damage {
        damage.make_mut().vanished.retain(|id, _| BackupKey::of(id).is_none_or(|key| !keys.contains(&key)));
    }
    map.forget_backups_in_bin(|last| BackupKey::of(&last.id).is_some_and(|key| keys.contains(&key)));
    Ok((SingleResult::Done, Changed::Yes))
}
