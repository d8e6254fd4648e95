//! The SCSI commands with which an initiator removes the keys of others. An administrator's removal is in `audit`.

use crate::Clue;
use crate::entry::{Entry, warning};
use alloc::{collections::BTreeSet, format, string::String, vec::Vec};
use holdfast_types::{ReservationChange, ReservationKey, VolumeId};

/// Maximum number of keys that an event names. It counts the others.
const NAMED_KEYS: usize = 8;

/// A preemption, or the removal of all keys, by an initiator.
#[derive(Clone, Debug)]
pub struct ReservationEvent {
    id: VolumeId,
    volume: String,
    sender: String,
    is_clear: bool,
    /// The removed keys by initiator name, so that the paths of a client count once.
    removed: BTreeSet<(String, ReservationKey)>,
}

impl ReservationEvent {
    /// Returns the event for a change from `nexus`, or `None` if the change is routine. An initiator that preempts
    /// only itself is routine, because `fence_scsi` removes its old sessions that way.
    pub fn of(
        id: VolumeId,
        volume: &str,
        nexus: &str,
        change: ReservationChange,
        removed: &[(String, ReservationKey)],
    ) -> Option<Self> {
        let name = |nexus: &str| String::from(nexus.rsplit_once(",i,").map_or(nexus, |(name, _)| name));
        let sender = name(nexus);
        let removed = BTreeSet::from_iter(removed.iter().map(|(nexus, key)| (name(nexus), *key)));
        let is_clear = match change {
            ReservationChange::Clear { .. } => true,
            ReservationChange::Preempt { .. } if removed.iter().any(|(victim, _)| *victim != sender) => false,
            _ => return None,
        };
        Some(Self { id, volume: volume.into(), sender, is_clear, removed })
    }

    pub(crate) fn describe(self) -> Entry {
        let Self { id, volume, sender, is_clear, removed } = self;
        let named = removed.iter().take(NAMED_KEYS).map(|(name, key)| format!("{name} (key {key})"));
        let mut victims = Vec::from_iter(named).join(", ");
        if removed.len() > NAMED_KEYS {
            victims += &format!(" and {} more", removed.len() - NAMED_KEYS);
        }
        let entry = if is_clear {
            warning("reservations-cleared", format!("{sender} cleared the reservations of volume {volume}"))
                .because(format!("this unregistered {victims}"))
        } else {
            warning("reservation-preempted", format!("{sender} preempted {victims} on volume {volume}"))
        };
        entry.by("iscsi").about("volume", volume).with_clue(Clue::KeysRemoved(id))
    }
}
