//! The unit attentions and aborts that a change causes for other nexuses. Their sessions may be on any host, and
//! may miss versions of the state. The state therefore records the last version that caused each notice.
//!
//! To bound memory, the nexus with the oldest notices is forgotten. If that nexus had an abort, the abort then applies to
//! every nexus, so that no session misses it.

use super::{MAX_REGISTRATIONS, Reservations};
use crate::{Attentions, SenseCode};
use alloc::{collections::BTreeMap, string::String};
use serde::{Deserialize, Serialize};

/// Maximum number of nexuses with notices. It is large enough for all notices of one change.
const MAX_NOTIFIED: usize = MAX_REGISTRATIONS;

#[derive(Clone, Copy, Debug)]
pub(super) enum Notice {
    Released,
    Cleared,
    Preempted,
    Aborted,
}

const ATTENTIONS: [(Notice, SenseCode); 3] = [
    (Notice::Released, SenseCode::RESERVATIONS_RELEASED),
    (Notice::Cleared, SenseCode::RESERVATIONS_PREEMPTED),
    (Notice::Preempted, SenseCode::REGISTRATIONS_PREEMPTED),
];

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Notices {
    /// The version of the latest change.
    pub(super) version: u64,
    /// The last version of each [`Notice`], by nexus.
    last: BTreeMap<String, [u64; 4]>,
    forgotten_abort: u64,
}

impl Notices {
    pub(super) fn post(&mut self, nexus: &str, notice: Notice) {
        self.last.entry(nexus.into()).or_default()[notice as usize] = self.version;
        if self.last.len() > MAX_NOTIFIED
            && let Some((oldest, versions)) =
                self.last.iter().min_by_key(|(_, versions)| versions.iter().max())
        {
            self.forgotten_abort = self.forgotten_abort.max(versions[Notice::Aborted as usize]);
            let oldest = oldest.clone();
            self.last.remove(&oldest);
        }
    }

    fn last(&self, nexus: &str, notice: Notice) -> u64 {
        self.last.get(nexus).map_or(0, |versions| versions[notice as usize])
    }
}

impl Reservations {
    /// Returns the version of the latest change.
    pub fn version(&self) -> u64 {
        self.notices.version
    }

    /// Returns true if a change after `version` has aborted the commands of `nexus`. No later change undoes that.
    pub fn aborted_since(&self, nexus: &str, version: u64) -> bool {
        self.notices.last(nexus, Notice::Aborted).max(self.notices.forgotten_abort) > version
    }

    /// Returns true if a change after `version` has aborted the commands of one of an initiator's ports, and none of the
    /// initiator's ports has a key.
    pub fn fenced_since(&self, is_own_port: impl Fn(&str) -> bool, version: u64) -> bool {
        self.notices.last.keys().any(|nexus| is_own_port(nexus) && self.aborted_since(nexus, version))
            && !self.registrations.keys().any(|nexus| is_own_port(nexus))
    }

    /// Raises the unit attentions that the changes after `version` have caused for `nexus`.
    pub fn raise_since(&self, nexus: &str, version: u64, attentions: &mut Attentions) {
        for (notice, code) in ATTENTIONS {
            if self.notices.last(nexus, notice) > version {
                attentions.raise(code);
            }
        }
    }
}
