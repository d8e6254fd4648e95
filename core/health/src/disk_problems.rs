//! Detects disk problems, damage that cannot be repaired, and copies that need a new disk when none is available.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use holdfast_alarm::{Code, ObjectType, Problem, Subject};
use holdfast_cluster::{
    ClusterMap, DAMAGE_MEMORY_DAYS, Disk, DiskState, ExpiredOutages, FAILING_EXTENTS, NodeState, Reclaimable,
    ReplacementReason, Symptom, Unplaced, plan_replacements, segments_to_salvage, unmovable_copies,
};

/// Number of recovery points that a problem names.
const MAX_NAMED: usize = 5;

pub(crate) fn disks(map: &ClusterMap) -> impl Iterator<Item = Problem> + '_ {
    let state = map.disks.values().filter_map(|disk| {
        let (code, what) = match disk.state {
            DiskState::Ok => return None,
            DiskState::Full if disk.free == 0 => (Code::DiskFull, "is full".into()),
            DiskState::Full => {
                (Code::DiskNearlyFull, format!("is nearly full ({} MiB left)", disk.free >> 20))
            }
            DiskState::Failed => (Code::DiskFailed, "has failed".into()),
            DiskState::Missing => (Code::DiskMissing, "is missing or cannot be used".into()),
            DiskState::Silent => (Code::DiskSilent, "does not answer".into()),
        };
        let found = problem(code, disk, what);
        Some(match map.is_lost(disk.node) {
            true => found.advice("see the advice for its node; removing a node also removes its disks"),
            false => found,
        })
    });
    let slow = map.disks.values().filter(|d| d.serves() && d.slow).map(|disk| match map.is_slow(disk.id) {
        true => problem(
            Code::DiskSlow,
            disk,
            "is slow, so its segments move to other owners where possible".into(),
        ),
        false => {
            let what = format!("is slow, like most disks in pool '{}'", disk.pool);
            problem(Code::DiskSlow, disk, what)
                .advice("check whether the disks are overloaded or share an overloaded device")
        }
    });
    let short = map.reclaimable.keys().filter_map(|disk| short_of_space(map, map.disks.get(disk)?));
    state
        .chain(slow)
        .chain(short)
        .chain(map.wear.keys().filter_map(|disk| failing(map, map.disks.get(disk)?)))
}

/// Returns the problem of a disk on which deleting snapshots or entries of the bin would free needed space.
fn short_of_space(map: &ClusterMap, disk: &Disk) -> Option<Problem> {
    let items = map.reclaimable_on(disk);
    let describe =
        |item: &&Reclaimable| Some(format!("{} ({})", map.describe_point(&item.point)?, size(item.bytes)));
    let mut list: Vec<String> = items.iter().take(MAX_NAMED).filter_map(describe).collect();
    if let Some(others) = items.get(MAX_NAMED..).filter(|others| !others.is_empty()) {
        list.push(format!("and {} more", others.len()));
    }
    let what =
        format!("has {} left; deleting these would free space there: {}", size(disk.free), list.join(", "));
    (!list.is_empty()).then(|| problem(Code::SpaceReclaimable, disk, what))
}

fn size(bytes: u64) -> String {
    match bytes {
        ..0x10_0000 => format!("{} KiB", bytes >> 10),
        0x10_0000..0x4000_0000 => format!("{} MiB", bytes >> 20),
        _ => format!("{:.1} GiB", bytes as f64 / f64::from(1 << 30)),
    }
}

/// Returns the problem of a disk that still serves, but seems about to fail.
fn failing(map: &ClusterMap, disk: &Disk) -> Option<Problem> {
    let why = match map.symptom(disk.id).filter(|_| disk.serves())? {
        Symptom::Damage => format!("had damage in {FAILING_EXTENTS} places within {DAMAGE_MEMORY_DAYS} days"),
        Symptom::Slowness => "was slow for a long time".into(),
    };
    let id = disk.id;
    let (state, next) = match (map.evacuating.contains(&id), map.copies_on_disk(disk)) {
        (true, 0) => ("is evacuated", format!("remove it with `holdfast disk rm {id}` and replace it")),
        (true, _) => {
            ("is being evacuated", "replace it when `holdfast disk ls` shows it as evacuated".into())
        }
        (false, _) => (
            "is not being evacuated yet",
            format!("`holdfast disk evacuate {id} --dry-run` shows whether other disks can take its copies"),
        ),
    };
    let advice = format!("{next}; to keep using it, run `holdfast disk evacuate {id} --cancel`");
    Some(problem(Code::DiskFailing, disk, format!("{why}, and {state}")).advice(advice))
}

/// Returns the problems for damage that no copy can repair. They need operator action.
pub(crate) fn damaged_volumes(map: &ClusterMap) -> Vec<Problem> {
    let mut found = Vec::new();
    for (volume, count) in segments_to_salvage(map) {
        let Some(name) = map.volumes.get(&volume).map(|v| &v.name) else { continue };
        let segments = if count == 1 { "segment has" } else { "segments have" };
        let what = format!("volume {name}: {count} {segments} damaged metadata and no usable copy");
        let next = format!(
            "`holdfast volume salvage {name}` resumes I/O; the damaged parts (1 MiB each) may then read as zeros, \
             and `holdfast events` lists them"
        );
        found.push(
            Problem::new(Code::CopiesDamaged, Subject::new(ObjectType::Volume, name), what).advice(next),
        );
    }
    let volumes: BTreeSet<_> = map.unreadable_segments.iter().map(|segment| segment.volume).collect();
    for name in volumes.iter().filter_map(|volume| map.volumes.get(volume)).map(|v| &v.name) {
        let what = format!("volume {name} has blocks that no copy can read");
        let next = format!(
            "`holdfast volume check {name}` lists them; restore the affected files from a backup, then run the \
             check again"
        );
        found.push(
            Problem::new(Code::BlocksUnreadable, Subject::new(ObjectType::Volume, name), what).advice(next),
        );
    }
    found
}

/// Builds a problem whose summary is the disk's name followed by `what`.
pub(crate) fn problem(code: Code, disk: &Disk, what: String) -> Problem {
    let what = format!("disk {} of node {} {what}", disk.path, disk.node);
    Problem::new(code, Subject::new(ObjectType::Disk, disk.id), what)
}

/// Returns the problems for copies that need a new disk when none is available. This covers copies on lost
/// disks, on nodes that are down, and on full disks.
pub(crate) fn unplaceable_copies(map: &ClusterMap) -> Vec<Problem> {
    let down = map.nodes.values().filter(|n| n.state == NodeState::Down).map(|n| n.id).collect();
    unplaced_problems(&plan_replacements(map, &ExpiredOutages::without_grace_period(map, down)).unplaced)
}

/// Returns a problem for each evacuating disk with copies that no other disk can take.
pub(crate) fn blocked_evacuations(map: &ClusterMap) -> impl Iterator<Item = Problem> + '_ {
    unmovable_copies(map).into_iter().filter_map(|(disk, copies)| {
        let disk = map.disks.get(&disk)?;
        let what = format!("cannot be evacuated: no other disk can take {copies} of its copies");
        Some(problem(Code::CopiesUnplaceable, disk, what).advice(format!(
            "a copy needs 1 GiB free on a disk in pool '{}', on node {} or on a running node without a copy \
             of its segment; add such a disk with `holdfast disk add`",
            disk.pool, disk.node
        )))
    })
}

/// Summarises the copies for which no new disk was found. Returns at most two problems: one for lost copies,
/// and one for copies on full disks.
pub fn unplaced_problems(unplaced: &[Unplaced]) -> Vec<Problem> {
    let (short, gone): (Vec<&Unplaced>, Vec<&Unplaced>) =
        unplaced.iter().partition(|u| u.reason == ReplacementReason::NoRoom);
    let pools = |of: &[&Unplaced]| {
        let pools: BTreeSet<&str> = of.iter().map(|u| u.pool.as_str()).collect();
        let add = |pool: &&str| {
            format!(
                "add a disk to pool '{pool}', on the same node or on a node that has no copy of these \
                 segments, or add a host"
            )
        };
        pools.iter().map(add).collect::<Vec<_>>().join("; ")
    };
    let mut found = Vec::new();
    let mut add = |what, advice: String| {
        found.push(Problem::new(Code::CopiesUnplaceable, Subject::cluster(), what).advice(advice));
    };
    match gone.len() {
        0 => {}
        1 => add("1 lost copy has no disk to be rebuilt on".into(), pools(&gone)),
        n => add(format!("{n} lost copies have no disk to be rebuilt on"), pools(&gone)),
    }
    let advice = || format!("discard data (fstrim) or {}", pools(&short));
    match short.len() {
        0 => {}
        1 => add("1 copy is not in sync, its disk is full, and no other disk has space".into(), advice()),
        n => add(
            format!("{n} copies are not in sync, their disks are full, and no other disk has space"),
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
        let gone = "1 lost copy has no disk to be rebuilt on: add a disk to pool 'b'";
        assert!(lines[0].starts_with(gone), "{lines:?}");
        let short =
            "2 copies are not in sync, their disks are full, and no other disk has space: discard data";
        assert!(lines[1].starts_with(short) && lines[1].contains("pool 'a'"), "{lines:?}");
        assert_eq!(lines[1].matches("pool 'a'").count(), 1, "each pool once: {lines:?}");
    }
}
