//! Moves ownership to the source of the I/O.
//!
//! If nearly all requests for a segment come from another host that holds a copy, that host becomes the
//! owner. Its reads are then local, and its writes save a round trip.
//!
//! Requests are counted per host in one-second windows. A move is proposed when the same host dominates two
//! consecutive windows. A cooldown follows, so that clients that share a volume do not make ownership bounce.
//!
//! The disk of a running VM has only one client, which spreads its requests over many segments. A window of such a
//! segment therefore lasts until it has enough requests (docs/design/copies.md#locality).

use crate::Engine;
use crate::io::Outputs;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use holdfast_cluster::ClusterMap;
use holdfast_store::HintedMap;
use holdfast_types::{Duration, GrantReason, HostId, ProcessId, SegmentKey, Time};

const WINDOW: Duration = Duration::from_secs(1);
/// Minimum number of requests that a segment must receive in a `WINDOW` for that window to count towards an
/// ownership move.
const MIN_REQUESTS: u64 = 16;
/// The share of a segment's requests, in percent, that must come from one host for ownership to move there.
const SHARE_PERCENT: u64 = 90;
/// Number of consecutive windows in which the same host must reach `SHARE_PERCENT` before ownership moves
/// there.
const WINDOWS_TO_MOVE: u32 = 2;
/// Minimum time between two proposals to move a segment's ownership.
const COOLDOWN: Duration = Duration::from_secs(10);
/// Maximum number of moves per window for the disks of VMs. All segments of a migrated VM would otherwise move at once.
const MAX_VM_MOVES: usize = 16;

/// Request counts by source host for each segment that this host owns.
#[derive(Debug, Default)]
pub struct IoSourceTracker {
    segments: HintedMap<SegmentKey, Counts>,
    /// The segments that had requests in this window, or got a candidate owner in the last window. A segment may be listed
    /// twice.
    active: Vec<SegmentKey>,
    window_ends: Option<Time>,
}

#[derive(Debug, Default)]
struct Counts {
    by_host: BTreeMap<HostId, u64>,
    candidate: Option<(HostId, u32)>,
    cooldown_until: Time,
    /// True if the segment has had a request since the last window ended.
    is_used: bool,
}

impl IoSourceTracker {
    /// Counts a request for `segment` from the host `from`.
    pub fn note(&mut self, now: Time, segment: SegmentKey, from: HostId) {
        let counts = self.segments.get_or_default(segment);
        self.active.extend((!core::mem::replace(&mut counts.is_used, true)).then_some(segment));
        *counts.by_host.entry(from).or_insert(0) += 1;
        self.window_ends.get_or_insert(now + WINDOW);
    }

    /// Drops the counts of a segment that this host no longer owns.
    pub fn forget(&mut self, segment: SegmentKey) {
        self.segments.remove(&segment);
    }

    /// Returns the end of the current window, or `None` while idle.
    pub fn next_timer(&self) -> Option<Time> {
        self.window_ends
    }

    /// Ends the current window and returns the segments that should move, with their target hosts.
    ///
    /// A window is a period in which requests are counted by the host that sent them. A segment should move to a host that
    /// has sent at least `SHARE_PERCENT` percent of its requests in several consecutive windows.
    pub fn end_window(
        &mut self,
        now: Time,
        has_one_client: impl Fn(SegmentKey) -> bool,
    ) -> Vec<(SegmentKey, HostId)> {
        let mut moves = Vec::new();
        let mut busy = false;
        self.active.sort_unstable();
        self.active.dedup();

        for segment in core::mem::take(&mut self.active) {
            let Some(counts) = self.segments.get_mut(&segment) else { continue };
            let total: u64 = counts.by_host.values().sum();
            busy |= core::mem::take(&mut counts.is_used);

            // A segment with one client keeps its counts until they suffice for a decision.
            if total < MIN_REQUESTS && has_one_client(segment) {
                continue;
            }

            // The candidate is the dominant host, with the number of consecutive windows that it has dominated.
            let busiest = counts.by_host.iter().max_by_key(|(_, n)| **n).map(|(host, n)| (*host, *n));
            counts.by_host.clear();
            let dominates = |requests: u64| total >= MIN_REQUESTS && requests * 100 >= total * SHARE_PERCENT;
            counts.candidate = match busiest {
                Some((host, requests)) if dominates(requests) => match counts.candidate {
                    Some((previous, windows)) if previous == host => Some((host, windows + 1)),
                    _ => Some((host, 1)),
                },
                _ => None,
            };

            // A segment with a candidate is examined again after the next window, even if it gets no requests.
            if counts.candidate.is_some() {
                self.active.push(segment);
            }

            if let Some((host, windows)) = counts.candidate
                && windows >= WINDOWS_TO_MOVE
                && now >= counts.cooldown_until
            {
                counts.cooldown_until = now + COOLDOWN;
                moves.push((segment, host));
            }
        }

        // Begin another window only if a segment was used in this one.
        self.window_ends = busy.then_some(now + WINDOW);
        moves
    }
}

/// Returns true if a VM, or a task that fills the volume, is the segment's only writer.
fn has_one_client(map: &ClusterMap, key: SegmentKey) -> bool {
    map.writers
        .get(&key.segment.volume)
        .and_then(|writer| writer.process)
        .is_some_and(|it| it != ProcessId::NOBODY)
}

impl Engine {
    pub(crate) fn follow_timer(&mut self, now: Time, out: &mut Outputs) {
        let mut vm_moves = 0..MAX_VM_MOVES;
        for (segment, host) in self.follow.end_window(now, |key| has_one_client(&self.map, key)) {
            let Some(info) = self.map.segments.get(&segment.segment) else { continue };
            if !self.owner_candidates(info).any(|n| n == host) || self.has_slow_disk(info, host) {
                continue;
            }
            if has_one_client(&self.map, segment) && vm_moves.next().is_none() {
                continue;
            }
            let Some(incarnation) = self.map.hosts.get(&host).map(|n| n.incarnation) else { continue };
            self.with_owner(now, segment, out, |owner, o| {
                owner.propose_owner(now, host, incarnation, GrantReason::FollowIo, o);
            });
        }
        self.leave_slow_disks(now, out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn window(follow: &mut IoSourceTracker, at: u64, counts: &[(u16, u64)]) -> Vec<HostId> {
        for (host, n) in counts {
            (0..*n).for_each(|_| follow.note(Time(at), SegmentKey::default(), HostId(*host)));
        }
        follow.end_window(Time(at), |_| false).into_iter().map(|(_, host)| host).collect()
    }

    #[test]
    fn ownership_moves_once_after_two_windows_with_a_dominant_gateway() {
        let mut follow = IoSourceTracker::default();
        assert!(window(&mut follow, 1, &[(2, 100)]).is_empty());
        assert_eq!(window(&mut follow, 2, &[(2, 100), (3, 5)]), [HostId(2)]);
        assert!(window(&mut follow, 3, &[(2, 100)]).is_empty());
    }

    #[test]
    fn an_idle_segment_loses_its_candidate_and_is_not_visited_again() {
        let mut follow = IoSourceTracker::default();
        window(&mut follow, 1, &[(2, 100)]);
        window(&mut follow, 2, &[]);
        assert!(follow.active.is_empty());
        assert!(window(&mut follow, 3, &[(2, 100)]).is_empty());
    }

    #[test]
    fn the_rare_requests_of_a_vm_add_up_and_its_idle_segment_needs_no_timer() {
        let mut follow = IoSourceTracker::default();
        for request in 1..=2 * MIN_REQUESTS {
            follow.note(Time(request), SegmentKey::default(), HostId(2));
            assert_eq!(
                follow.end_window(Time(request), |_| true).len(),
                usize::from(request == 2 * MIN_REQUESTS)
            );
            assert!(follow.end_window(Time(request), |_| true).is_empty());
            assert_eq!((follow.next_timer(), follow.active.len()), (None, 0));
        }
    }

    #[test]
    fn a_shared_or_quiet_segment_stays() {
        let mut follow = IoSourceTracker::default();
        for at in 1..5 {
            assert!(window(&mut follow, at, &[(2, 50), (3, 50)]).is_empty());
        }
        for at in 5..9 {
            assert!(window(&mut follow, at, &[(2, 3)]).is_empty());
        }
        assert_eq!(follow.next_timer(), Some(Time(8) + WINDOW));
        follow.end_window(Time(10), |_| false);
        assert_eq!(follow.next_timer(), None);
    }
}
