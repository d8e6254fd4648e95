//! Detects a host that repeatedly reboots unexpectedly, whether due to its own fault or triggered by a guest.
//!
//! The host still serves storage, but receives no VMs for a while. If a guest triggers the reboots, the host
//! then stays up long enough for diagnosis.

use crate::config::Boot;
use crate::{Shared, unix_seconds};

/// Number of unexpected reboots within `RESET_WINDOW_SECONDS` at which a host stops receiving VMs.
const RESET_LIMIT: usize = 3;
const RESET_WINDOW_SECONDS: u64 = 30 * 60;
/// File that holds the kernel's unique ID for the current boot.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Records the daemon's start. Returns the times of recent unexpected reboots.
pub(super) fn record_start(shared: &Shared) -> Vec<u64> {
    let id = std::fs::read_to_string(BOOT_ID).unwrap_or_default();
    let boots = boots_with(load(shared), id.trim(), unix_seconds().0);
    save(shared, &boots);
    resets(&boots)
}

/// Records a clean daemon shutdown, so that a following reboot does not count as unexpected.
pub fn record_clean_stop(shared: &Shared) {
    let mut boots = load(shared);
    boots.last_mut().into_iter().for_each(|boot| boot.ended_well = true);
    save(shared, &boots);
}

fn load(shared: &Shared) -> Vec<Boot> {
    let boots = shared.dir.load_boots();
    boots.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot load this host's boot history");
        Vec::new()
    })
}

fn save(shared: &Shared, boots: &[Boot]) {
    if let Err(error) = shared.dir.save_boots(boots) {
        tracing::warn!(%error, "cannot save this host's boot history");
    }
}

fn boots_with(mut boots: Vec<Boot>, id: &str, now: u64) -> Vec<Boot> {
    match boots.last_mut().filter(|boot| boot.id == id) {
        Some(boot) => boot.ended_well = false,
        None => boots.push(Boot { id: id.to_owned(), began: now, ended_well: false }),
    }
    // Keep one boot more than `RESET_LIMIT`, because a boot counts as a reset only if the previous boot did not
    // end cleanly.
    let old = boots.len().saturating_sub(RESET_LIMIT + 1);
    boots.split_off(old)
}

/// Returns the times of the boots that did not follow a clean daemon shutdown.
fn resets(boots: &[Boot]) -> Vec<u64> {
    boots.windows(2).filter(|pair| !pair[0].ended_well).map(|pair| pair[1].began).collect()
}

/// Returns the reason why the host must not receive VMs, or `None` if it may.
pub(super) fn quarantine_reason(resets: &[u64], now: u64) -> Option<String> {
    let recent = resets.iter().filter(|at| now < **at + RESET_WINDOW_SECONDS).count();
    (recent >= RESET_LIMIT).then(|| {
        let minutes = RESET_WINDOW_SECONDS / 60;
        format!(
            "it was reset {recent} times within {minutes} minutes; it accepts VMs again {minutes} minutes after \
             the first reset"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_that_is_reset_repeatedly_gets_no_vms_for_a_while() {
        let mut boots = Vec::new();
        for (id, now) in [("a", 1000), ("b", 1300), ("c", 1600)] {
            boots = boots_with(boots, id, now);
        }
        // A daemon restart within the same boot must not count as a reset.
        boots = boots_with(boots, "c", 1700);
        assert_eq!((resets(&boots), quarantine_reason(&resets(&boots), 1700)), (vec![1300, 1600], None));
        boots = boots_with(boots, "d", 1900);
        let why = quarantine_reason(&resets(&boots), 1900).expect("the third");
        assert_eq!(
            why,
            "it was reset 3 times within 30 minutes; it accepts VMs again \
             30 minutes after the first reset"
        );
        assert_eq!(quarantine_reason(&resets(&boots), 1300 + 1799), Some(why));
        assert_eq!(quarantine_reason(&resets(&boots), 1300 + 1800), None, "the first reset has expired");
        boots.last_mut().unwrap().ended_well = true;
        boots = boots_with(boots, "e", 2000);
        assert_eq!(resets(&boots), [1600, 1900], "a reboot that somebody asked for does not count");
    }
}
