//! Detects disk problems, and copies that need a new disk when none is available.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use holdfast_alarm::{Code, Noun, Problem, Subject};
use holdfast_cluster::{
    ClusterMap, Disk, DiskState, ExpiredOutages, NodeState, ReplacementReason, Unplaced, plan_replacements,
};

pub(crate) fn disks(map: &ClusterMap) -> impl Iterator<Item = Problem> + '_ {
    let state = map.disks.values().filter_map(|disk| {
        let (code, what) = match disk.state {
            DiskState::Ok => return None,
            DiskState::Full if disk.free == 0 => (Code::DiskFull, "is full".into()),
            DiskState::Full => {
                (Code::DiskNearlyFull, format!("is nearly full ({} MiB left)", disk.free >> 20))
            }
            DiskState::Failed => (Code::DiskFailed, "has failed".into()),
            DiskState::Missing => (Code::DiskMissing, "is not found or was refused".into()),
            DiskState::Silent => (Code::DiskSilent, "does not answer".into()),
        };
        Some(problem(code, disk, what))
    });
    let slow = map.disks.values().filter(|d| d.serves() && d.slow).map(|disk| match map.is_slow(disk.id) {
        true => problem(Code::DiskSlow, disk, "is slow, and others own what it holds where they can".into()),
        false => {
            let what = format!("is slow, as are most of pool '{}'", disk.pool);
            problem(Code::DiskSlow, disk, what)
                .advice("too much is asked of them, or they lie on one device that is")
        }
    });
    state.chain(slow)
}

/// Builds a problem whose summary is the disk's name followed by `what`.
pub(crate) fn problem(code: Code, disk: &Disk, what: String) -> Problem {
    let what = format!("disk {} of node {} {what}", disk.path, disk.node);
    Problem::new(code, Subject::new(Noun::Disk, disk.id), what)
}

/// Returns the problems for copies that need a new disk when none is available. This covers copies on lost
/// disks, on nodes that are down, and on full disks.
pub(crate) fn unplaceable_copies(map: &ClusterMap) -> Vec<Problem> {
    let down = map.nodes.values().filter(|n| n.state == NodeState::Down).map(|n| n.id).collect();
    unplaced_problems(&plan_replacements(map, &ExpiredOutages::without_grace_period(map, down)).unplaced)
}

/// Summarises the copies for which no new disk was found. Returns at most two problems: one for lost copies,
/// and one for copies on full disks.
pub fn unplaced_problems(unplaced: &[Unplaced]) -> Vec<Problem> {
    let (short, gone): (Vec<&Unplaced>, Vec<&Unplaced>) =
        unplaced.iter().partition(|u| u.reason == ReplacementReason::NoRoom);
    let pools = |of: &[&Unplaced]| {
        let pools: BTreeSet<&str> = of.iter().map(|u| u.pool.as_str()).collect();
        let add = |pool: &&str| {
            format!("add a disk to pool '{pool}' on their own node, or on one that has no other copy of them")
        };
        pools.iter().map(add).collect::<Vec<_>>().join("; ")
    };
    let mut found = Vec::new();
    let mut add = |what, advice: String| {
        found.push(Problem::new(Code::CopiesHomeless, Subject::cluster(), what).advice(advice));
    };
    match gone.len() {
        0 => {}
        1 => add("1 copy that is gone has no other place".into(), pools(&gone)),
        n => add(format!("{n} copies that are gone have no other place"), pools(&gone)),
    }
    let advice = || format!("discard data (fstrim) or {}", pools(&short));
    match short.len() {
        0 => {}
        1 => add("1 copy is not in sync, its disk is full, and no other has room for it".into(), advice()),
        n => add(
            format!("{n} copies are not in sync, their disks are full, and no others have room for them"),
            advice(),
        ),
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{DiskId, DiskIncarnation, NodeId, ReplicaRef, SegmentKey};
    use std::string::ToString;

    #[test]
    fn copies_without_a_place_are_told_apart_by_what_they_lack() {
        let copy = ReplicaRef { node: NodeId(1), disk: DiskId(1), incarnation: DiskIncarnation(1) };
        let lacks =
            |pool: &str, reason| Unplaced { segment: SegmentKey::default(), copy, pool: pool.into(), reason };
        assert_eq!(unplaced_problems(&[]), Vec::new());
        let found = unplaced_problems(&[
            lacks("a", ReplacementReason::NoRoom),
            lacks("b", ReplacementReason::Away),
            lacks("a", ReplacementReason::NoRoom),
        ]);
        let lines: Vec<String> = found.iter().map(ToString::to_string).collect();
        assert_eq!(lines.len(), 2, "{lines:?}");
        let gone = "1 copy that is gone has no other place: add a disk to pool 'b'";
        assert!(lines[0].starts_with(gone), "{lines:?}");
        let short =
            "2 copies are not in sync, their disks are full, and no others have room for them: discard data";
        assert!(lines[1].starts_with(short) && lines[1].contains("pool 'a'"), "{lines:?}");
        assert_eq!(lines[1].matches("pool 'a'").count(), 1, "each pool once: {lines:?}");
    }
}
