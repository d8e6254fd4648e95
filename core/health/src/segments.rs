//! The health of all segments of one cluster map, counted once for problems, status and volume lists.

use crate::{Backlog, Health};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use holdfast_alarm::{Code, Problem, Subject};
use holdfast_cluster::{ClusterMap, Exposure, ShutdownPhase};
use holdfast_types::{SegmentInfo, VolumeId, write_quorum};

/// Maximum number of volumes named in one problem summary.
const MAX_LISTED_NAMES: usize = 5;

/// The segments that are not healthy, counted by volume.
#[derive(Clone, Debug, Default)]
pub struct SegmentHealth {
    by_volume: BTreeMap<VolumeId, UnhealthySegments>,
    pub backlog: Backlog,
    pub exposure: Exposure,
    is_halted: bool,
}

/// Numbers of segments that are not healthy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UnhealthySegments {
    pub degraded: u64,
    pub stalled: u64,
    /// Number of stalled segments that wait for a salvage.
    to_salvage: u64,
    /// Number of segments whose copies differ.
    differing: u64,
    /// Number of segments, healthy or not, with a reachable copy outside the in-sync set S, or just leaving it.
    pub resyncing: u64,
    /// Number of segments that are about to get a new owner, with the same copies.
    pub changing_owner: u64,
    /// True while the cluster awaits its hosts after a shutdown. No volume is served then, whatever its copies.
    is_halted: bool,
}

impl UnhealthySegments {
    /// Counts the segments of one volume. Use [`SegmentHealth`] for many volumes.
    pub fn of_volume(map: &ClusterMap, volume: VolumeId) -> Self {
        let mut counts = Self { is_halted: map.shutdown.phase == ShutdownPhase::Halted, ..Self::default() };
        let copies = map.volumes.get(&volume).map_or(0, |volume| volume.copies);
        map.segments_of(volume).for_each(|info| counts.add(map, info, copies));
        counts
    }

    /// Returns the health of the worst segment.
    pub fn health(&self) -> Health {
        match (self.stalled, self.degraded + self.differing) {
            _ if self.is_halted => Health::Stalled,
            (0, 0) => Health::Healthy,
            (0, _) => Health::Degraded,
            _ => Health::Stalled,
        }
    }

    /// Counts a segment that should have `copies` copies.
    pub(crate) fn add(&mut self, map: &ClusterMap, info: &SegmentInfo, copies: u8) {
        let set = &info.active.set;
        let reachable = set.iter().filter(|r| map.reachable(r)).count();
        let needs_salvage = map.needs_salvage(info);
        let is_changing = is_routine_change(map, info);
        let is_stalled = reachable < write_quorum(set.len())
            || set.len() < usize::from(info.min_copies)
            || info.active.epoch != info.granted.epoch && !is_changing
            || !map.owner_lives(info)
            || needs_salvage;
        self.stalled += u64::from(is_stalled);
        self.degraded += u64::from(!is_stalled && reachable < usize::from(copies));
        self.differing += u64::from(map.differences.contains_key(&info.key.segment));
        self.to_salvage += u64::from(needs_salvage);
        self.changing_owner += u64::from(is_changing && info.granted.set == *set);
        let has_learner = info.members.iter().any(|r| !set.contains(r) && map.reachable(r));
        self.resyncing += u64::from(has_learner || is_changing && info.granted.set != *set);
    }
}

/// Returns true during the first attempt to change the owner, or to add or drop a working copy. A large cluster nearly
/// always has such a step in progress. If it takes too long, the leader grants the next epoch, and the segment counts as
/// stalled. A segment with a single copy gets no second attempt, so it counts as stalled at once.
fn is_routine_change(map: &ClusterMap, info: &SegmentInfo) -> bool {
    let SegmentInfo { active, granted, .. } = info;
    granted.epoch.0 == active.epoch.0 + 1
        && active.set.len().max(granted.set.len()) > 1
        && active.set.iter().chain(&granted.set).all(|copy| map.reachable(copy))
}

impl SegmentHealth {
    pub fn new(map: &ClusterMap) -> Self {
        let mut by_volume = Vec::new();
        let mut copies = 0;
        let mut backlog = Backlog::default();
        for info in map.segments_to_check() {
            let volume = info.key.segment.volume;
            if by_volume.last().is_none_or(|(last, _)| *last != volume) {
                by_volume.push((volume, UnhealthySegments::default()));
                copies = map.volumes.get(&volume).map_or(0, |volume| volume.copies);
            }
            by_volume.last_mut().into_iter().for_each(|(_, counts)| counts.add(map, info, copies));
            backlog.add(map, info, copies);
        }
        Self {
            backlog,
            exposure: Exposure::of(map),
            by_volume: by_volume.into_iter().collect(),
            is_halted: map.shutdown.phase == ShutdownPhase::Halted,
        }
    }

    pub fn of_volume(&self, volume: VolumeId) -> Health {
        let counts = self.by_volume.get(&volume).copied().unwrap_or_default();
        UnhealthySegments { is_halted: self.is_halted, ..counts }.health()
    }

    /// Returns the counts for the whole cluster.
    pub fn total(&self) -> UnhealthySegments {
        self.by_volume.values().fold(UnhealthySegments::default(), |sum, counts| UnhealthySegments {
            degraded: sum.degraded + counts.degraded,
            stalled: sum.stalled + counts.stalled,
            to_salvage: sum.to_salvage + counts.to_salvage,
            differing: sum.differing + counts.differing,
            resyncing: sum.resyncing + counts.resyncing,
            changing_owner: sum.changing_owner + counts.changing_owner,
            ..sum
        })
    }

    pub(crate) fn blocked_problem(&self, map: &ClusterMap) -> Option<Problem> {
        // A segment that needs salvage has its own problem, with the command that helps.
        let (count, volumes) = self.describe(map, |counts| counts.stalled - counts.to_salvage)?;
        let is_anything_away = map.disks.values().any(|disk| !disk.serves() || !map.is_responsive(disk.host));
        let what = match count {
            1 => "segment is blocked: too few of its copies are",
            _ => "segments are blocked: too few of their copies are",
        };
        let state = if is_anything_away { "reachable" } else { "ready" };
        let what = format!("{count} {what} {state} ({volumes})");
        let affected = self.by_volume.values().filter(|counts| counts.stalled > counts.to_salvage).count();
        let problem = Problem::new(Code::WritesBlocked, Subject::cluster(), what).affecting(affected);
        let wait = "all hosts and disks answer, so wait for the copies to catch up; if this lasts, run `holdfast why`";
        Some(if is_anything_away { problem } else { problem.advice(wait) })
    }

    pub(crate) fn degraded_problem(&self, map: &ClusterMap) -> Option<Problem> {
        let (count, volumes) = self.describe(map, |counts| counts.degraded)?;
        let what = match count {
            1 => "segment has fewer copies than it should",
            _ => "segments have fewer copies than they should",
        };
        Some(Problem::new(Code::CopiesMissing, Subject::cluster(), format!("{count} {what} ({volumes})")))
    }

    /// Returns the sum of `count` and a list of the volumes that add to it, or `None` if the sum is zero.
    fn describe(&self, map: &ClusterMap, count: impl Fn(&UnhealthySegments) -> u64) -> Option<(u64, String)> {
        let affected = self.by_volume.iter().filter(|(_, counts)| count(counts) > 0);
        let names = affected.filter_map(|(id, _)| Some(map.volumes.get(id)?.name.as_str())).collect();
        Some(count(&self.total())).filter(|total| *total > 0).map(|total| (total, name_list("volume", names)))
    }
}

/// Formats names in alphabetical order after their noun, abbreviating a long list.
pub(crate) fn name_list(noun: &str, mut names: Vec<&str>) -> String {
    let plural = if names.len() == 1 { "" } else { "s" };
    names.sort_unstable();
    format!("{noun}{plural} {}", holdfast_types::text::name_some(names, MAX_LISTED_NAMES))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_names_some_of_the_volumes_and_counts_the_others() {
        let names = Vec::from(["v6", "v5", "v0", "v3", "v2", "v1", "v4"]);
        assert_eq!(name_list("volume", names), "volumes v0, v1, v2, v3, v4 and 2 more");
        assert_eq!(name_list("volume", Vec::from(["web"])), "volume web");
    }
}
