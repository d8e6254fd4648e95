//! Detects a host that repeatedly reboots unexpectedly, whether due to its own fault or triggered by a guest.
//!
//! The host still serves storage, but is the last choice for VMs for a while. If a guest triggers the reboots, the
//! host then stays up long enough for diagnosis.

use holdfast_cluster::{QUARANTINE_RESETS, QUARANTINE_SECONDS, UnixSeconds};
use holdfast_host::config::{Boot, DataDir};
use holdfast_host::{Shared, unix_seconds};

/// Records the daemon's start. Returns the times of the last unexpected reboots, and whether the previous daemon
/// stopped on request.
pub(super) fn record_start(dir: &DataDir) -> (Vec<u64>, bool) {
    let before = load(dir);
    let has_ended_well = before.last().is_some_and(|boot| boot.ended_well);
    let boots = boots_with(before, &holdfast_qemu::boot_id(), unix_seconds().0);
    // Report a clean stop only if its record could be cleared. Otherwise the record would hide every later crash.
    (resets(&boots), save(dir, &boots) && has_ended_well)
}

/// Records a clean daemon shutdown, so that a following reboot does not count as unexpected.
pub async fn record_clean_stop(shared: &Shared) {
    let mark = |dir: &DataDir| {
        let mut boots = load(dir);
        boots.last_mut().into_iter().for_each(|boot| boot.ended_well = true);
        save(dir, &boots);
    };
    shared.with_dir(mark).await;
}

fn load(dir: &DataDir) -> Vec<Boot> {
    dir.load_boots()
        .inspect_err(|error| tracing::warn!(%error, "cannot load this host's boot history"))
        .unwrap_or_default()
}

fn save(dir: &DataDir, boots: &[Boot]) -> bool {
    dir.save_boots(boots)
        .inspect_err(|error| tracing::warn!(%error, "cannot save this host's boot history"))
        .is_ok()
}

fn boots_with(mut boots: Vec<Boot>, id: &str, now: u64) -> Vec<Boot> {
    match boots.last_mut().filter(|boot| boot.id == id) {
        Some(boot) => boot.ended_well = false,
        None => boots.push(Boot { id: id.to_owned(), began: now, ended_well: false }),
    }
    // Keep one boot more than `QUARANTINE_RESETS`, because a boot counts as a reset only if the previous boot did not
    // end cleanly.
    let old = boots.len().saturating_sub(QUARANTINE_RESETS + 1);
    boots.split_off(old)
}

/// Returns the times of the boots that did not follow a clean daemon shutdown.
fn resets(boots: &[Boot]) -> Vec<u64> {
    boots.windows(2).filter(|pair| !pair[0].ended_well).map(|pair| pair[1].began).collect()
}

/// Returns the resets that count towards a quarantine at `now`.
pub(super) fn recent(resets: &[u64], now: u64) -> Vec<UnixSeconds> {
    resets.iter().copied().filter(|at| now.abs_diff(*at) < QUARANTINE_SECONDS).map(UnixSeconds).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unexpected_reboots_count_and_only_for_a_while() {
        let mut boots = Vec::new();
        for (id, now) in [("a", 1000), ("b", 1300), ("c", 1600)] {
            boots = boots_with(boots, id, now);
        }
        // A daemon restart within the same boot must not count as a reset.
        boots = boots_with(boots, "c", 1700);
        assert_eq!(resets(&boots), [1300, 1600]);
        boots = boots_with(boots, "d", 1900);
        assert_eq!([1799, 1800].map(|later| recent(&resets(&boots), 1300 + later).len()), [3, 2]);
        boots.last_mut().unwrap().ended_well = true;
        boots = boots_with(boots, "e", 2000);
        assert_eq!(resets(&boots), [1600, 1900], "a reboot that somebody asked for does not count");
    }
}
