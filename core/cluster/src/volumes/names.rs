//! Names for the volumes that Holdfast creates for VMs and images.
//!
//! The user has chosen only the name of the VM or image. A name that is derived from it must therefore never be
//! the reason for a refusal.

use crate::{ClusterMap, MAX_NAME_CHARS};
use alloc::{format, string::String};

/// Joins `stem` and `suffix`, and shortens `stem` as far as the result requires.
pub(crate) fn fit(stem: &str, suffix: &str) -> String {
    let room = MAX_NAME_CHARS.saturating_sub(suffix.chars().count());
    match stem.char_indices().nth(room) {
        Some((end, _)) => format!("{}{suffix}", stem[..end].trim_end_matches('-')),
        None => format!("{stem}{suffix}"),
    }
}

/// Returns the name that a volume should get when its VM `old` becomes `new`, if the volume is named after that VM.
pub fn follow_owner(volume: &str, old: &str, new: &str) -> Option<String> {
    let suffix = volume.strip_prefix(old).filter(|suffix| suffix.is_empty() || suffix.starts_with('-'))?;
    Some(format!("{new}{suffix}"))
}

impl ClusterMap {
    /// Returns `wanted` if a new volume can have that name. Otherwise shortens it, and adds `-alt`, `-alt2` and so
    /// on while it is taken. If `wanted` begins with `owner`, the rest is kept whole, such as `-uefi`.
    pub fn free_volume_name(&self, owner: &str, wanted: &str) -> String {
        // Keep a suffix only if it leaves room for the other parts.
        let suffix = wanted.strip_prefix(owner).filter(|suffix| suffix.len() <= MAX_NAME_CHARS / 2);
        let (stem, suffix) = suffix.map_or((wanted, ""), |suffix| (owner, suffix));
        let fallbacks = (2..).map(|number: u64| format!("{suffix}-alt{number}"));
        self.first_free(stem, [suffix.into(), format!("{suffix}-alt")].into_iter().chain(fallbacks))
    }

    /// Returns a name for another disk of the VM `vm`: the first free one of `web-2`, `web-3` and so on.
    pub fn next_disk_name(&self, vm: &str) -> String {
        self.first_free(vm, (2..).map(|number: u64| format!("-{number}")))
    }

    fn first_free(&self, stem: &str, suffixes: impl Iterator<Item = String>) -> String {
        let mut names = suffixes.map(|suffix| fit(stem, &suffix));
        names.find(|name| self.volume_named(name).is_none()).unwrap_or_default()
    }
}
