//! Detects disk problems, damage that cannot be repaired, and copies that need a new disk when none is available.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use holdfast_alarm::{Code, ObjectType, Problem, Subject};
use holdfast_cluster::{
    COPY_MEMORY_BYTES, ClusterMap, DAMAGE_MEMORY_DAYS, Disk, DiskState, ExpiredOutages, FAILING_EXTENTS,
    HostState, JOURNAL_WARNING_PERCENT, Reclaimable, ReplacementReason, Smart, Symptom, Unplaced, Volume,
    Waiting, segments_needing_disk, segments_to_salvage, unmovable_copies, unplaced_copies,
};
use holdfast_types::{HostId, Size, SnapshotId};

/// Number of recovery points that a problem names.
const MAX_NAMED: usize = 5;
/// The usage from which a journal counts as full. Usage may never reach 100 %, because the snapshot that would fill the
/// journal is refused.
const JOURNAL_FULL_PERCENT: u64 = 95;
/// The share of a host's memory that its VMs leave to the daemon.
const MEMORY_WARNING_PERCENT: u64 = 10;

/// Returns the problems of all disks: a bad state, slowness, lack of space, heat, unreadable SMART data, a full journal,
/// too many copies on a host, and signs of a coming failure.
pub(crate) fn disks(map: &ClusterMap) -> impl Iterator<Item = Problem> + '_ {
    let bad_state = map.disks.values().filter_map(|disk| {
        let (code, what) = match disk.state {
            DiskState::Ok => return None,
            _ if map.is_expelled(disk.host) => return None,
            DiskState::Full if disk.free == 0 => (Code::DiskFull, "is full".into()),
            DiskState::Full => (Code::DiskNearlyFull, format!("is nearly full ({} left)", Size(disk.free))),
            DiskState::Failed if disk.is_lost() => {
                (Code::DiskFailed, "has failed or was declared lost".into())
            }
            DiskState::Failed => (Code::DiskFailed, "has failed".into()),
            DiskState::Missing => (Code::DiskMissing, "is missing or cannot be used".into()),
            DiskState::Silent if disk.is_locked() => (Code::DiskLocked, "is locked".into()),
            DiskState::Silent => (Code::DiskSilent, "does not answer".into()),
        };

        let found = problem(map, code, disk, what);
        Some(match way_back(map, disk) {
            _ if map.is_lost(disk.host) => {
                found.advice("see the advice for its host; removing a host also removes its disks")
            }
            Some(advice) => found.advice(advice),
            None => found,
        })
    });

    let slow = map.disks.values().filter(|d| d.serves() && d.slow).map(|disk| match map.is_slow(disk.id) {
        true => problem(
            map,
            Code::DiskSlow,
            disk,
            "is slow, so its segments move to other owners where possible".into(),
        ),
        false => {
            let what = format!("is slow, like most disks in pool '{}'", disk.pool);
            problem(map, Code::DiskSlow, disk, what)
                .advice("check whether the disks are overloaded or share an overloaded device")
        }
    });

    let low_on_space = map
        .disks
        .values()
        .filter(|disk| !disk.reclaimable.is_empty())
        .filter_map(|disk| short_of_space(map, disk));

    let hot = map.disks.values().filter_map(|disk| {
        let smart = disk.wear.smart.as_ref().filter(|smart| smart.is_hot && disk.serves())?;
        let degrees = smart.celsius.map(|celsius| format!(" ({celsius} °C)")).unwrap_or_default();
        Some(problem(map, Code::DiskHot, disk, format!("warns of its temperature{degrees}")))
    });

    let worn = map.disks.values().filter_map(|disk| {
        let smart = disk.wear.smart.as_ref().filter(|smart| smart.is_worn() && disk.serves())?;
        Some(problem(
            map,
            Code::DiskWorn,
            disk,
            format!("has used {} % of its endurance", smart.wear_percent?),
        ))
    });

    let unread = map
        .disks
        .values()
        .filter(|disk| disk.serves() && disk.wear.smart.as_ref().is_some_and(|it| it.is_outdated));
    let unread =
        unread.map(|disk| problem(map, Code::SmartUnreadable, disk, "no longer answers smartctl".into()));

    bad_state
        .chain(slow)
        .chain(low_on_space)
        .chain(hot)
        .chain(worn)
        .chain(unread)
        .chain(map.disks.values().filter_map(|disk| full_journal(map, disk)))
        .chain(map.hosts.keys().filter_map(|host| many_copies(map, *host)))
        .chain(map.disks.values().filter_map(|disk| failing(map, disk)))
}

fn full_journal(map: &ClusterMap, disk: &Disk) -> Option<Problem> {
    let percent = map.journal_percent(disk).filter(|_| disk.serves())?;
    let code = match percent {
        ..JOURNAL_WARNING_PERCENT => return None,
        JOURNAL_WARNING_PERCENT..JOURNAL_FULL_PERCENT => Code::JournalNearlyFull,
        JOURNAL_FULL_PERCENT.. => Code::JournalFull,
    };
    let copies = map.copies_on_disk(disk);
    Some(problem(
        map,
        code,
        disk,
        format!(
            "has {copies} copies, which fill {percent} % of its journal with their snapshots and last writes"
        ),
    ))
}

fn many_copies(map: &ClusterMap, host: HostId) -> Option<Problem> {
    let copies = map.copies_on_host(host);
    if copies <= map.copies_in_memory(host, MEMORY_WARNING_PERCENT)? {
        return None;
    }

    let memory = Size(copies * COPY_MEMORY_BYTES);
    let what =
        format!("{} has {copies} copies, which take up to {memory} of its memory", map.host_name(host));
    Some(Problem::new(Code::HostManyCopies, Subject::new(ObjectType::Host, host), what))
}

/// Returns the advice for a failed disk whose data may be needed.
fn way_back(map: &ClusterMap, disk: &Disk) -> Option<String> {
    let id = &disk.id;
    let path = holdfast_text::shell_word(&disk.path);
    let host = map.host_name(disk.host);

    if map.waits_for_disk(disk) {
        return Some(format!(
            "keep this disk, because volumes need it; unless `holdfast events` blames an internal check, \
             check its cable and controller: it returns with its data within \
             {} s once it works, or at once with `holdfast disk add {path}` on {host}; only if it is beyond repair, run \
             `holdfast disk lost {id}`",
            disk.return_delay().0 / 1_000_000_000
        ));
    }
    let is_needed = disk.is_lost() && segments_needing_disk(map, *id) > 0;
    is_needed
        .then(|| format!("keep this disk, because it may hold the best copy of some data; {}", TAKE_BACK))
}

/// The advice that precedes any other for data on lost disks.
pub(crate) const TAKE_BACK: &str =
    "if a failed disk works again, take it back with `holdfast disk add PATH` on its host";

/// Returns the problem of a disk on which deleting snapshots or entries of the bin would free needed space.
fn short_of_space(map: &ClusterMap, disk: &Disk) -> Option<Problem> {
    let items = map.reclaimable_on(disk);
    let describe =
        |item: &&Reclaimable| Some(format!("{} ({})", map.describe_point(&item.point)?, Size(item.bytes)));
    let list = holdfast_types::text::name_some(items.iter().filter_map(describe), MAX_NAMED);
    let what = format!("has {} left; deleting these would free space there: {list}", Size(disk.free));
    (!list.is_empty()).then(|| problem(map, Code::SpaceReclaimable, disk, what))
}

/// Returns the problem of a disk that still serves, but seems about to fail.
fn failing(map: &ClusterMap, disk: &Disk) -> Option<Problem> {
    let why = match map.symptom(disk.id).filter(|_| disk.serves())? {
        Symptom::Damage => format!("had damage in {FAILING_EXTENTS} places within {DAMAGE_MEMORY_DAYS} days"),
        Symptom::Warning => {
            let Smart { model, serial, warnings, .. } = disk.wear.smart.clone()?;
            format!("({model}, serial number {serial}) reports \"{}\"", Vec::from_iter(warnings).join(", "))
        }
        Symptom::Errors => {
            let check = if disk.errors.is_unchecked { ", is being checked" } else { "" };
            match disk.errors.returns {
                1 => format!("has failed and returned{check}"),
                returns => format!("has failed and returned {returns} times{check}"),
            }
        }
        Symptom::Slowness => "was slow for a long time".into(),
    };

    let id = disk.id;
    let (state, next) = match (map.is_evacuating(id), map.copies_on_disk(disk)) {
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
    Some(problem(map, Code::DiskFailing, disk, format!("{why}, and {state}")).advice(advice))
}

/// Returns the problems for damage that no copy can repair. They need operator action.
pub(crate) fn damaged_volumes(map: &ClusterMap) -> Vec<Problem> {
    let mut found = Vec::new();

    // Report the segments without a usable copy. A stray copy is one that a recovery of the control plane has forgotten.
    for (volume, count) in segments_to_salvage(map) {
        let Some(name) = map.volumes.get(&volume).map(|v| &v.name) else { continue };
        let segments = if count == 1 { "segment has" } else { "segments have" };

        let mut without_stray = map
            .segments_of(volume)
            .filter(|info| map.needs_salvage(info) && map.best_stray_copy(info).is_none())
            .peekable();
        let all_have_stray_copy = without_stray.peek().is_none();
        let has_outdated_copy = without_stray.any(|info| map.best_outdated_copy(info).is_some());
        let (why, loss) = if all_have_stray_copy {
            (
                "no usable copy, except for copies that a recovery had forgotten",
                "it takes the newest of those copies, which may lack the latest writes, so start all hosts first",
            )
        } else if has_outdated_copy {
            (
                "no usable copy; some copies are older than the cluster map",
                "later writes are then missing, and a copy that was freed reads as zeros, so prefer a backup",
            )
        } else {
            (
                "damaged metadata and no usable copy",
                "the damaged parts (1 MiB each) may then read as zeros, and `holdfast events` lists them",
            )
        };

        let what = format!("volume {name}: {count} {segments} {why}");
        let next = format!("`holdfast volume salvage {name}` resumes I/O; {loss}");
        found.push(
            Problem::new(Code::CopiesDamaged, Subject::new(ObjectType::Volume, name), what).advice(next),
        );
    }

    // Report the volumes with unreadable blocks.
    let volumes: BTreeSet<_> = map.unreadable_segments.iter().map(|segment| segment.volume).collect();
    found.extend(volumes.iter().filter_map(|volume| unreadable_blocks(map, map.volumes.get(volume)?)));

    // Report the volumes whose copies disagree.
    let volumes: BTreeSet<_> = map.differences.keys().map(|segment| segment.volume).collect();
    for name in volumes.iter().filter_map(|volume| map.volumes.get(volume)).map(|v| &v.name) {
        let what = format!(
            "volume {name} has copies that hold different data, and these are neither rebuilt nor evacuated"
        );
        let next = format!(
            "`holdfast volume check {name}` lists the blocks; choose the copy to keep with `holdfast volume resolve \
             {name} --keep HOST`"
        );
        found.push(
            Problem::new(Code::CopiesDiffer, Subject::new(ObjectType::Volume, name), what).advice(next),
        );
    }

    found
}

/// Returns the problem of a volume with blocks that no copy can read. The clones of a deleted volume have their own problems
/// for the blocks that a salvage gave up.
fn unreadable_blocks(map: &ClusterMap, volume: &Volume) -> Option<Problem> {
    let has_losses = !map.segments_with_losses(SnapshotId::live(volume.id)).is_empty();
    if volume.is_hidden() && has_losses {
        return None;
    }

    let name = &volume.name;
    let user = map.used_by(volume.id).map(|user| format!(", which is {user},")).unwrap_or_default();
    let what = format!("volume {name}{user} has blocks that no copy can read");

    let image = map.images.values().find(|image| image.volumes().any(|its| its == volume.id));
    let next = match image {
        Some(image) => format!(
            "an image cannot be changed, so delete it with `holdfast image rm {}`; then restore it from a backup, or add \
             it again",
            image.name
        ),
        None if has_losses => format!(
            "`holdfast volume losses {name}` lists those that a salvage gave up; restore or discard them, then run \
             `holdfast volume check {name}`, which lists any others"
        ),
        None => format!(
            "`holdfast volume check {name}` lists them; restore the affected files from a backup, then run the check again"
        ),
    };
    Some(Problem::new(Code::BlocksUnreadable, Subject::new(ObjectType::Volume, name), what).advice(next))
}

/// Builds a problem whose summary is the disk's name followed by `what`.
pub(crate) fn problem(map: &ClusterMap, code: Code, disk: &Disk, what: String) -> Problem {
    let what = format!("disk {} of {} {what}", disk.path, map.host_name(disk.host));
    Problem::new(code, Subject::new(ObjectType::Disk, disk.id), what)
}

/// Returns the problems for copies that need a new disk when none is available. This covers copies on lost
/// disks, on hosts that are down, and on full disks.
pub(crate) fn unplaceable_copies(map: &ClusterMap) -> Vec<Problem> {
    let down = map.hosts.values().filter(|n| n.state == HostState::Down).map(|n| n.id).collect();
    unplaced_problems(map, &unplaced_copies(map, &ExpiredOutages::without_grace_period(map, down)))
}

/// Returns a problem for each evacuating disk with copies that no other disk can take.
pub(crate) fn blocked_evacuations(map: &ClusterMap) -> impl Iterator<Item = Problem> + '_ {
    unmovable_copies(map).into_iter().filter_map(|(disk, waiting)| {
        let disk = map.disks.get(&disk)?;
        let what = format!(
            "cannot be evacuated: no other disk can take {} of its copies{}",
            waiting.copies,
            figures(&waiting)
        );
        let place = place_in_domains(map, &disk.pool, &waiting).unwrap_or_else(|| {
            format!("on {} or on a running host without a copy of its segment", map.host_name(disk.host))
        });
        Some(problem(map, Code::CopiesUnplaceable, disk, what).advice(format!(
            "a copy needs a disk with enough space in pool '{}', {place}; free space on such a disk, or add one with \
             `holdfast disk add`",
            disk.pool
        )))
    })
}

/// Returns the words that say where waiting copies need a disk, or `None` if failure domains do not restrict that.
fn place_in_domains(map: &ClusterMap, pool: &str, waiting: &Waiting) -> Option<String> {
    let spread = map.spread(pool);
    let hosts = map.disks_to_balance(pool).map(|disk| disk.host);
    let unnamed = BTreeSet::from_iter(hosts.filter(|host| !spread.admits(1, &[], *host)));

    let mut place = String::from("on a running host without another copy of the segment");
    let domains = Vec::from_iter(waiting.domains.iter().map(|domain| format!("in failure domain {domain}")));
    if !domains.is_empty() {
        place = format!("{}, {place}", domains.join(" and "));
    }
    if !unnamed.is_empty() {
        place +=
            &format!(" (hosts get no copies until they have a failure domain: {})", map.host_names(unnamed));
    }
    spread.has_domains().then_some(place)
}

/// Returns the end of a summary that says how much space the copies need, and how much there is.
fn figures(waiting: &Waiting) -> String {
    let data =
        if waiting.bytes == 0 { String::new() } else { format!(" (about {} of data)", Size(waiting.bytes)) };
    if let Some(disk) = &waiting.full_journal {
        return format!("{data}; {disk} has the space, but its journal is too full");
    }

    match &waiting.shortage {
        Some(shortage) if waiting.copies == 1 => format!("{data}; it {shortage}"),
        Some(shortage) => format!("{data}; the largest {shortage}"),
        None => data,
    }
}

/// Summarises the copies for which no new disk was found. Returns at most two problems: one for lost copies,
/// and one for copies on full disks.
pub fn unplaced_problems(map: &ClusterMap, unplaced: &[Unplaced]) -> Vec<Problem> {
    let (on_full_disks, gone): (Vec<&Unplaced>, Vec<&Unplaced>) =
        unplaced.iter().partition(|u| u.reason == ReplacementReason::NoRoom);
    let pools = |copies: &[&Unplaced]| {
        let pools: BTreeSet<&str> = copies.iter().map(|u| u.pool.as_str()).collect();
        let add = |pool: &&str| {
            let of_pool = || Vec::from_iter(copies.iter().copied().filter(|u| u.pool == *pool));
            let waiting = map.spreads_over_domains.then(|| Waiting::of_unplaced(map, &of_pool()));
            let place = waiting.and_then(|waiting| place_in_domains(map, pool, &waiting));
            let anywhere = "on the same host or on a host that has no copy of these segments, or add a host";
            format!("add a disk to pool '{pool}', {}", place.as_deref().unwrap_or(anywhere))
        };
        pools.iter().map(add).collect::<Vec<_>>().join("; ")
    };

    let mut found = Vec::new();
    let mut add = |what: String, copies: &[&Unplaced], first_advice: &str| {
        let what = what + &figures(&Waiting::of_unplaced(map, copies));
        let advice = format!("{first_advice}{}", pools(copies));
        found.push(Problem::new(Code::CopiesUnplaceable, Subject::cluster(), what).advice(advice));
    };

    // A copy whose host or disk only does not answer may return with its data.
    let may_return =
        |copy: &&Unplaced| matches!(copy.reason, ReplacementReason::Away | ReplacementReason::Silent);
    let state = if gone.iter().any(may_return) { "unavailable" } else { "lost" };
    // The caller adds the advice about a host that is absent.
    let is_host_absent =
        |it: &&Unplaced| map.hosts.get(&it.copy.host).is_some_and(|host| !host.state.is_responsive());
    let names_return = gone.iter().all(may_return) && !gone.iter().any(is_host_absent);
    let bring_back = if names_return { "bring back the host or the disk, or " } else { "" };
    match gone.len() {
        0 => {}
        1 => add(format!("1 {state} copy has no disk to be rebuilt on"), &gone, bring_back),
        count => add(format!("{count} {state} copies have no disk to be rebuilt on"), &gone, bring_back),
    }

    let delete = "delete snapshots, volumes or entries of the bin, or ";
    match on_full_disks.len() {
        0 => {}
        1 => add(
            "1 copy is not in sync, its disk is full, and no other disk has space".into(),
            &on_full_disks,
            delete,
        ),
        count => add(
            format!("{count} copies are not in sync, their disks are full, and no other disk has space"),
            &on_full_disks,
            delete,
        ),
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{DiskId, DiskIncarnation, ReplicaRef, SegmentKey};
    use std::string::ToString;

    #[test]
    fn a_drive_is_reported_from_four_fifths_of_its_endurance() {
        let is_reported = |percent| {
            let mut map = crate::maintenance::tests::cluster();
            let smart = Smart { wear_percent: Some(percent), ..Smart::default() };
            map.disks.get_mut(&DiskId(2)).unwrap().wear.make_mut().smart = Some(smart);
            disks(&map).any(|problem| problem.code == Code::DiskWorn)
        };
        assert_eq!([79, 80, 200].map(is_reported), [false, true, true]);
    }

    #[test]
    fn copies_without_room_are_reported_with_the_bytes_needed_and_free() {
        let disk = "disk /dev/sdb of n2".into();
        let needed = 9 << 30;
        let free = 5 << 30;
        let shortage =
            Some(holdfast_cluster::Shortage { disk, needed, free, reserve: 1 << 30, promised: 2 << 30 });
        assert_eq!(
            figures(&Waiting { copies: 2, bytes: 10 << 30, shortage, ..Waiting::default() }),
            " (about 10 GiB of data); the largest needs up to 9 GiB, but disk /dev/sdb of n2 has 5 GiB free and \
             keeps 1 GiB for other writes and 2 GiB for other jobs"
        );
    }

    #[test]
    fn copies_without_a_place_are_told_apart_by_what_they_lack() {
        let copy = ReplicaRef { host: HostId(1), disk: DiskId(1), incarnation: DiskIncarnation(1) };
        let lacks =
            |pool: &str, reason| Unplaced { segment: SegmentKey::default(), copy, pool: pool.into(), reason };
        let map = ClusterMap::default();
        assert_eq!(unplaced_problems(&map, &[]), Vec::new());
        let found = unplaced_problems(
            &map,
            &[
                lacks("a", ReplacementReason::NoRoom),
                lacks("b", ReplacementReason::Away),
                lacks("a", ReplacementReason::NoRoom),
            ],
        );
        let lines: Vec<String> = found.iter().map(ToString::to_string).collect();
        assert_eq!(lines.len(), 2, "{lines:?}");
        let gone = "1 unavailable copy has no disk to be rebuilt on: bring back the host or the disk, or add a disk to pool 'b'";
        assert!(lines[0].starts_with(gone), "{lines:?}");
        let short =
            "2 copies are not in sync, their disks are full, and no other disk has space: delete snapshots";
        assert!(lines[1].starts_with(short) && lines[1].contains("pool 'a'"), "{lines:?}");
        assert_eq!(lines[1].matches("pool 'a'").count(), 1, "each pool once: {lines:?}");
    }
}
