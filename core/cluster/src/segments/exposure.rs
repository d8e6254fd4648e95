//! Finds the segments that would not continue after the loss of a failure domain (docs/design/control-plane.md#the-promise).
//!
//! A segment continues if the current copies outside the domain reach its seal quorum and its minimum for writes. Both
//! the active and the granted set must pass, because a pending grant may be activated at any moment.

use crate::segments::record::Summary;
use crate::volumes::apply::copies::min_copies;
use crate::{ClusterMap, CopyCondition, Volume};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{vec, vec::Vec};
use holdfast_placement::Spread;
use holdfast_types::{HostId, ReplicaRef, SegmentInfo, VolumeId, seal_quorum};

/// The volumes that some failure domain could take with it. Volumes with one copy are exempt.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exposure {
    /// The volumes whose pools have too few domains for their number of copies.
    pub unspreadable: Vec<VolumeId>,
    /// The number of each volume's exposed segments that need a move.
    pub misplaced: BTreeMap<VolumeId, u64>,
    /// The number of each volume's other exposed segments. They lack a current copy.
    pub incomplete: BTreeMap<VolumeId, u64>,
    /// True if an exposed segment is getting a further copy.
    pub is_mending: bool,
}

impl Exposure {
    /// Reads the summary of each segment, and only the segments that are changing or have a fault of their own. Does
    /// nothing unless the cluster spreads over domains.
    pub fn of(map: &ClusterMap) -> Self {
        let mut exposure = Self::default();
        if !map.spreads_over_domains {
            return exposure;
        }

        let places = Places::of(map);
        let mut spreads = BTreeMap::new();
        for (id, segments) in map.segments.volumes() {
            let Some(volume) = map.volumes.get(&id).filter(|volume| volume.copies > 1) else { continue };
            let spread = spreads.entry(&volume.pool).or_insert_with(|| map.spread(&volume.pool));
            if !spread.is_safe(volume.copies.into()) {
                exposure.unspreadable.push(id);
                continue;
            }

            let limit = spread.limit(volume.copies.into());
            let has_reports = map.has_copy_reports(id);
            let mut misplaced = 0;
            let mut incomplete = 0;
            for (summary, info) in segments.summaries() {
                let quick = places.judge_summary(summary, volume, limit).filter(|_| !has_reports);
                match quick.unwrap_or_else(|| places.judge(map, info, volume, spread)) {
                    Verdict::Safe => continue,
                    Verdict::Misplaced => misplaced += 1,
                    Verdict::Incomplete => incomplete += 1,
                }
                exposure.is_mending |= summary.settled_copies != volume.copies && has_learner(map, info);
            }
            exposure.misplaced.extend((misplaced > 0).then_some((id, misplaced)));
            exposure.incomplete.extend((incomplete > 0).then_some((id, incomplete)));
        }
        exposure
    }
}

fn has_learner(map: &ClusterMap, info: &SegmentInfo) -> bool {
    info.members.iter().any(|copy| !info.active.set.contains(copy) && map.reachable(copy))
}

#[derive(Clone, Copy)]
enum Verdict {
    Safe,
    Misplaced,
    Incomplete,
}

/// The facts about a host that its copies share.
#[derive(Clone, Copy, Default)]
struct Place {
    /// The position of the host's domain. A host without one may fail with any domain.
    domain: Option<u16>,
    is_responsive: bool,
    /// True if the host responds, but some of its copies cannot be reached.
    has_faulty_disk: bool,
}

/// The place of each host, indexed by host ID.
struct Places(Vec<Place>);

impl Places {
    fn of(map: &ClusterMap) -> Self {
        let count = map.hosts.keys().next_back().map_or(0, |last| usize::from(last.0) + 1);
        let mut places = vec![Place::default(); count];
        for (domain, hosts) in (0..).zip(map.domains().into_values()) {
            hosts.iter().for_each(|host| places[usize::from(host.id.0)].domain = Some(domain));
        }
        for host in map.hosts.values() {
            places[usize::from(host.id.0)].is_responsive = host.state.is_responsive();
        }

        let copies = map.segments.count_by_member().keys();
        for copy in copies.filter(|copy| map.is_responsive(copy.host) && !map.reachable(copy)) {
            places[usize::from(copy.host.0)].has_faulty_disk = true;
        }
        Self(places)
    }

    fn at(&self, host: HostId) -> Place {
        self.0.get(usize::from(host.0)).copied().unwrap_or_default()
    }

    /// Returns the number of `hosts` that have a domain, and the most of them that share one.
    fn count(&self, hosts: impl Iterator<Item = HostId>) -> (usize, usize) {
        let mut domains = [0; super::record::MAX_MEMBERS];
        let mut placed = 0;
        let mut most = 0;
        for domain in hosts.filter_map(|host| self.at(host).domain).take(domains.len()) {
            most = most.max(1 + domains[..placed].iter().filter(|other| **other == domain).count());
            domains[placed] = domain;
            placed += 1;
        }
        (placed, most)
    }

    /// Returns the number of `hosts` that remain after the loss of the worst domain.
    fn survivors(&self, hosts: impl Iterator<Item = HostId>) -> usize {
        let (placed, most) = self.count(hosts);
        placed - most
    }

    /// Returns `None` if the summary does not tell which copies are current.
    fn judge_summary(&self, summary: &Summary, volume: &Volume, limit: usize) -> Option<Verdict> {
        if summary.settled_copies != volume.copies
            || summary.hosts().any(|host| self.at(host).has_faulty_disk)
        {
            return None;
        }

        let copies = usize::from(volume.copies);
        let needed = seal_quorum(copies).max(min_copies(volume.copies).into());
        if self.survivors(summary.hosts().filter(|host| self.at(*host).is_responsive)) >= needed {
            return Some(Verdict::Safe);
        }

        let (placed, most) = self.count(summary.hosts());
        Some(if placed < copies || most > limit { Verdict::Misplaced } else { Verdict::Incomplete })
    }

    fn judge(&self, map: &ClusterMap, info: &SegmentInfo, volume: &Volume, spread: &Spread) -> Verdict {
        if map.continues(info, |current| self.survivors(current)) {
            Verdict::Safe
        } else if misplaced_copies(info, volume, spread) > 0 {
            Verdict::Misplaced
        } else {
            Verdict::Incomplete
        }
    }
}

/// Returns the number of a segment's copies that have yet to move. A copy counts until its successor is in sync.
pub fn misplaced_copies(info: &SegmentInfo, volume: &Volume, spread: &Spread) -> usize {
    let copies = usize::from(volume.copies);
    let held = if info.members.len() > copies { &info.active.set } else { &info.members };
    let surplus = held.len().saturating_sub(copies);
    spread.misplaced(copies, held.iter().map(|copy| copy.host)).saturating_sub(surplus)
}

impl ClusterMap {
    /// Returns the volumes with a copy on `failed` whose I/O would wait for as long as these hosts are away.
    ///
    /// Two copies continue on one, although they lose their write quorum.
    pub fn volumes_stopped_by(&self, failed: &[HostId]) -> BTreeSet<VolumeId> {
        let all = self.segments.volumes().flat_map(|(_, segments)| segments.summaries());
        let hit = all.filter(|(summary, _)| summary.hosts().any(|host| failed.contains(&host)));
        hit.filter(|(_, info)| self.stops_without(info, failed))
            .map(|(_, info)| info.key.segment.volume)
            .collect()
    }

    /// Returns true if the volume is among [`Self::volumes_stopped_by`].
    pub fn is_stopped_by(&self, volume: VolumeId, failed: &[HostId]) -> bool {
        let mut hit =
            self.segments.with_hosts(volume, 0, |hosts| hosts.iter().any(|host| failed.contains(host)));
        hit.any(|info| self.stops_without(info, failed))
    }

    fn stops_without(&self, info: &SegmentInfo, failed: &[HostId]) -> bool {
        !self.continues(info, |hosts| hosts.filter(|it| !failed.contains(it)).count())
    }

    /// Returns true if a segment outlasts a loss. `survivors` gets the hosts of a set's current copies, and counts
    /// those that remain.
    fn continues(
        &self,
        info: &SegmentInfo,
        survivors: impl Fn(&mut dyn Iterator<Item = HostId>) -> usize,
    ) -> bool {
        let is_current = |copy: &&ReplicaRef| {
            self.reachable(copy) && !self.has_condition(info.key.segment, copy.disk, CopyCondition::Damaged)
        };
        [&info.active.set, &info.granted.set].into_iter().all(|set| {
            let needed = seal_quorum(set.len()).max(info.min_copies.into());
            survivors(&mut set.iter().filter(is_current).map(|copy| copy.host)) >= needed
        })
    }
}
