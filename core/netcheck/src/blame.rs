//! Decides which end of a failing path is at fault.
//!
//! The working paths join the hosts into groups. The hosts outside the largest group are at fault. Without a largest
//! group, as with two hosts, the evidence blames only the paths.

use crate::report::{Lost, Streak};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use holdfast_types::HostId;

/// A sender and a receiver.
pub(crate) type Direction = (HostId, HostId);
/// The confirmed failures, by the host that is at fault, if there is one.
pub(crate) type Blame = BTreeMap<(Option<HostId>, Lost), BTreeSet<Direction>>;

/// Assigns the `failing` directions to hosts. In a tie, the `suspects` are blamed, so that a fault keeps its subject when
/// a healthy host stops.
pub(crate) fn blame(
    tested: &[Direction],
    failing: &BTreeMap<Direction, Streak>,
    suspects: &BTreeSet<HostId>,
) -> Blame {
    // Join the hosts into groups along the working paths. Each group is named after one of its hosts.
    let ends = tested.iter().chain(failing.keys()).flat_map(|(a, b)| [*a, *b]);
    let mut groups = BTreeMap::from_iter(ends.map(|host| (host, host)));
    // A failure that is not confirmed yet already separates hosts, because a fault reaches its paths in different rounds.
    let is_failing = |a: HostId, b: HostId| failing.contains_key(&(a, b)) || failing.contains_key(&(b, a));
    for (a, b) in tested.iter().filter(|(a, b)| !is_failing(*a, *b)) {
        let kept = groups[a];
        let merged = groups[b];
        if kept != merged {
            groups.values_mut().filter(|group| **group == merged).for_each(|group| *group = kept);
        }
    }

    // Find the largest groups. Among groups of equal size, prefer those with more hosts that are no suspects.
    let mut weights: BTreeMap<HostId, (usize, usize)> = BTreeMap::new();
    for (host, group) in &groups {
        let (size, unsuspected) = weights.entry(*group).or_default();
        *size += 1;
        *unsuspected += usize::from(!suspects.contains(host));
    }
    let most = weights.values().max();
    let largest = Vec::from_iter(weights.keys().filter(|group| weights.get(group) == most));

    // Blame the ends of each confirmed failure that lie outside the largest group. If several groups are equally large,
    // blame the ends that are suspects. `None` stands for a failure without a culprit.
    let mut blame = Blame::new();
    for ((from, to), streak) in failing.iter().filter(|(_, streak)| streak.is_confirmed()) {
        let is_culprit = |host: &HostId| match largest[..] {
            [group] => groups[host] != *group,
            _ => suspects.contains(host),
        };
        let mut culprits = Vec::from_iter([*from, *to].into_iter().filter(is_culprit).map(Some));
        if culprits.is_empty() {
            culprits.push(None);
        }
        for culprit in culprits {
            blame.entry((culprit, streak.lost)).or_default().insert((*from, *to));
        }
    }
    blame
}

/// Returns the hosts at either end of these directions.
pub(crate) fn ends(directions: &BTreeSet<Direction>) -> BTreeSet<HostId> {
    directions.iter().flat_map(|(from, to)| [*from, *to]).collect()
}
