//! Recognises the kinds of VMware's disk files by their names. The content cannot be trusted for this, because a guest
//! controls every byte of a flat file.

use alloc::{collections::BTreeSet, string::String};

fn stem(name: &str) -> Option<String> {
    name.to_ascii_lowercase().strip_suffix(".vmdk").map(String::from)
}

fn is_number(text: &str, least_digits: usize) -> bool {
    text.len() >= least_digits && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns true for a name such as `erp.vmdk`.
pub fn is_vmdk(name: &str) -> bool {
    stem(name).is_some()
}

/// Returns true for a name such as `erp-flat.vmdk`.
pub fn is_flat(name: &str) -> bool {
    stem(name).is_some_and(|stem| stem.ends_with("-flat"))
}

/// Returns true for a name such as `erp-f001.vmdk` or `erp-s001.vmdk`, with this `letter` before the number.
pub fn is_slice(name: &str, letter: char) -> bool {
    let stem = stem(name).unwrap_or_default();
    stem.rsplit_once('-').and_then(|(_, last)| last.strip_prefix(letter)).is_some_and(|it| is_number(it, 3))
}

/// Returns true if `name` is like `erp-000001-delta.vmdk`, and `base` like `erp.vmdk` or `erp-flat.vmdk`.
pub fn is_snapshot_of(name: &str, base: &str) -> bool {
    let Some((name, base)) = stem(name).zip(stem(base)) else { return false };
    let rest = name.strip_prefix(base.strip_suffix("-flat").unwrap_or(&base));
    let number = rest.and_then(|rest| rest.strip_prefix('-')?.split('-').next());
    number.is_some_and(|number| number.starts_with("00") && is_number(number, 6))
}

/// Returns true if the file `name` shows that a VM may use one of the `disks` in the same folder.
///
/// Workstation names a lock after its file. ESXi's locks on NFS do not, and a running VM may use any disk beside it.
pub fn may_lock(name: &str, disks: &BTreeSet<String>) -> bool {
    let is_of_any = name.starts_with(".lck-") || name.ends_with(".vswp") || name.ends_with(".vmx.lck");
    is_of_any || name.strip_suffix(".lck").is_some_and(|file| disks.contains(file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lock_that_names_another_disk_is_harmless() {
        let disks = BTreeSet::from(["a.vmdk".into()]);
        for name in [".lck-0100", "b.vswp", "b.vmx.lck", "a.vmdk.lck"] {
            assert!(may_lock(name, &disks), "{name}");
        }
        assert!(!may_lock("b.vmdk.lck", &disks) && !may_lock("a.vmdk", &disks));
    }
}
