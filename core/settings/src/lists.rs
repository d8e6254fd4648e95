//! The rule by which a change replaces, extends or shortens a list of names (docs/design/api.md#grammar).

use alloc::{string::String, vec::Vec};

/// A list after a change.
pub struct EditedList {
    pub entries: Vec<String>,
    /// The first entry that should be removed, but was not there.
    pub absent: Option<String>,
}

impl EditedList {
    /// Returns `new`, or else `old`, with `add` and without `remove`. Empty and repeated entries are dropped.
    pub fn new(old: &[String], new: Option<Vec<String>>, add: &[String], remove: &[String]) -> Self {
        let mut seen = alloc::collections::BTreeSet::new();
        let all = new.as_deref().unwrap_or(old).iter().chain(add);
        let kept = all.filter(|entry| !entry.is_empty() && seen.insert(*entry) && !remove.contains(entry));
        let entries = kept.cloned().collect();
        Self { entries, absent: remove.iter().find(|entry| !seen.contains(entry)).cloned() }
    }
}
