//! The scrub schedule. Each segment is due at a fixed offset in the scrub period, derived from its ID. This
//! needs no stored state, spreads the work over the period, and is unaffected by a change of owner.

use crate::{ClusterMap, UnixSeconds};
use alloc::vec::Vec;
use holdfast_placement::mix;
use holdfast_types::{HostId, SegmentId, SegmentKey};

/// Returns the segments owned by `host` that became due in `(after, until]`, ordered by due time. Each
/// segment is due once per `every` seconds.
pub fn due_for_scrub(
    map: &ClusterMap,
    host: HostId,
    after: UnixSeconds,
    until: UnixSeconds,
    every: u64,
) -> Vec<(UnixSeconds, SegmentKey)> {
    if every == 0 {
        return Vec::new();
    }
    let owned = map
        .segments
        .on_host(host)
        .filter(|info| info.granted.owner == host && info.active.epoch == info.granted.epoch);
    // Hashing spreads consecutive segments over the period.
    let slot = |id: SegmentId| mix(u64::from(id.index), id.volume.0) % every;
    let at = |id: SegmentId| {
        let first = after.0.saturating_add(1);
        UnixSeconds(first + (slot(id) + every - first % every) % every)
    };
    let mut due: Vec<_> = owned.map(|info| (at(info.key.segment), info.key)).collect();
    due.retain(|(at, _)| *at <= until);
    due.sort_unstable();
    due
}
