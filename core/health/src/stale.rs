//! The problem of volumes whose reachable copies are stale, and the losses of a salvage.

use crate::disk_problems::TAKE_BACK;
use crate::segments::name_list;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String, vec::Vec};
use holdfast_alarm::{Code, Problem, Subject};
use holdfast_cluster::{ClusterMap, Mixing, StaleVolume, Volume, losses, segments_to_salvage};
use holdfast_types::text::name_some;
use holdfast_types::{HostId, Size, SnapshotId, SnapshotNumber, VolumeId};

type StaleVolumes = BTreeMap<VolumeId, StaleVolume>;

/// Returns one problem for all volumes whose I/O waits, because the available copies lack the latest writes. The advice
/// depends on whether the current copies have been given up.
pub(crate) fn stale_problem(map: &ClusterMap, stale: &StaleVolumes) -> Option<Problem> {
    let volumes = names(map, stale, |_| true)?;
    let current = BTreeSet::from_iter(stale.values().flat_map(|it| it.current_hosts.iter().copied()));
    let has = map.host_names(current.iter().copied());
    let lacks = stale_hosts(map, stale);
    // A broken link between two rooms makes all copies of one room stale at once, also those that miss no write.
    let what = match map.has_two_rooms() {
        true => format!(
            "I/O to {volumes} waits: {lacks} fell out of sync, and any later writes are on {has} only"
        ),
        false => format!(
            "I/O to {volumes} waits: the latest writes are on {has} only, and {lacks} had not caught up"
        ),
    };

    let salvage = "`holdfast volume salvage --all`, which first says what is lost";
    let give_up = |host: &HostId| match (map.is_responsive(*host), map.host_name(*host)) {
        (true, _) => "`holdfast disk lost DISK --accept-loss`".into(),
        (false, name) => {
            format!("`holdfast host confirm-off {name}`, `holdfast host lost {name} --accept-loss`")
        }
    };
    let advice = if stale.values().all(|it| it.given_up == it.segments) {
        format!(
            "the copies on {has} are lost; {}; otherwise restore from a backup, or continue without those writes: run \
             {salvage}",
            TAKE_BACK
        )
    } else {
        let steps = Vec::from_iter(current.iter().map(give_up)).join(", ");
        format!(
            "bring back {has} with its disks, and I/O continues without a loss; only if that is impossible, run \
             {steps} and {salvage}"
        )
    };

    Some(Problem::new(Code::CopiesStale, Subject::cluster(), what).advice(advice).affecting(stale.len()))
}

/// Returns the next step for a volume that has lost in-sync copies, if a stale copy may still turn up.
pub fn awaited_copies_advice(map: &ClusterMap, volume: VolumeId) -> Option<String> {
    let awaited = map.awaited_stale_copies(volume);
    let first = awaited.first()?;
    let hosts = map.host_names(BTreeSet::from_iter(awaited.iter().map(|copy| copy.host)));

    let give_up = match map.is_responsive(first.host) {
        true => format!("holdfast disk lost {}", first.disk),
        false => format!("holdfast host lost {}", map.host_name(first.host)),
    };
    Some(format!(
        "older copies may be left on {hosts}, so bring back the absent hosts and disks, and wait for their reports; \
         only if that is impossible, give them up, beginning with `{give_up}`"
    ))
}

/// Returns sentences on what a salvage of these volumes loses.
pub fn stale_losses(map: &ClusterMap, stale: &StaleVolumes) -> Vec<String> {
    let Some(volumes) = names(map, stale, |_| true) else { return Vec::new() };
    let hosts = stale_hosts(map, stale);
    let mut losses = Vec::from([format!(
        "A salvage loses the writes to {volumes} that {hosts} has missed; `holdfast why` shows when it was away."
    )]);
    if map.has_two_rooms() {
        losses.push(
            "The cluster does not know which volumes were written meanwhile, so it names idle ones too."
                .into(),
        );
    }
    losses.extend(mixing_losses(map, stale, &hosts));
    losses.extend(unrecorded_losses(map, stale, &hosts));
    losses.extend(names(map, stale, |it| it.lacks_task).map(|volumes| {
        format!(
            "An import, a restore, a rollback or a flatten of {volumes} ended while {hosts} was away. \
             A salvage leaves old data or zeros in the blocks that it wrote, so repeat it or restore a backup. \
             A flatten cannot be repeated."
        )
    }));
    losses.extend(snapshot_losses(map, stale));

    let uses_one = |vm: &holdfast_cluster::Vm| vm.spec.volumes().any(|id| stale.contains_key(&id));
    let running = map.real_vms().filter(|vm| vm.run.is_some() && uses_one(vm));
    let vms = Vec::from_iter(running.map(|vm| vm.name.as_str()));
    if !vms.is_empty() {
        losses.push(format!("A salvage cuts the power of {}.", name_list("virtual machine", vms)));
    }
    losses
}

fn mixing_losses(map: &ClusterMap, stale: &StaleVolumes, hosts: &str) -> Vec<String> {
    let sentence = |mixing: Mixing| {
        let volumes = names(map, stale, |it| it.mixing == Some(mixing))?;
        let reason = match mixing {
            Mixing::Incomplete => {
                format!("{hosts} was in the middle of a resync, and may lack blocks of any age")
            }
            Mixing::CaughtUp => format!("{hosts} has received only some of the later writes"),
            Mixing::PartlyCurrent => "other segments keep their latest writes".into(),
            Mixing::Lagged => {
                format!("the copies on {hosts} lagged behind the others before they were dropped")
            }
            Mixing::LeftApart => format!("the copies on {hosts} fell behind at different times"),
            Mixing::Unknown => format!("the cluster has no record of when the copies on {hosts} fell behind"),
        };
        Some(format!("Old and new blocks may be mixed in {volumes}, because {reason}. Prefer a backup."))
    };

    BTreeSet::from_iter(stale.values().filter_map(|it| it.mixing)).into_iter().filter_map(sentence).collect()
}

/// Returns sentences on the harm that the records of departures can neither show nor exclude (docs/design/copies.md#salvage).
fn unrecorded_losses(map: &ClusterMap, stale: &StaleVolumes, hosts: &str) -> Vec<String> {
    let mut in_parts = Vec::new();
    let mut with_quorum = Vec::new();
    for (volume, facts) in stale.iter().filter_map(|(id, facts)| Some((map.volumes.get(id)?, facts))) {
        if facts.mixing.is_none() && map.segments_of(volume.id).nth(1).is_some() {
            in_parts.push(volume.name.as_str());
        }
        if facts.could_lag {
            with_quorum.push(volume.name.as_str());
        }
    }

    let mut losses = Vec::new();
    if !in_parts.is_empty() {
        losses.push(format!(
            "A mix of old and new blocks in {} cannot be excluded, because faults in quick succession look like one. \
             Check the file systems after a salvage.",
            name_list("volume", in_parts)
        ));
    }
    if !with_quorum.is_empty() {
        losses.push(format!(
            "The copies of {} on {hosts} may have lagged before they were dropped. A snapshot, an import, a restore \
             or a rollback from that time may be incomplete.",
            name_list("volume", with_quorum)
        ));
    }
    losses
}

/// Returns sentences on the snapshots that may change, and on the clones that inherit from them.
fn snapshot_losses(map: &ClusterMap, stale: &StaleVolumes) -> Vec<String> {
    let mut snapshots = Vec::new();
    let mut clones = BTreeSet::new();
    for (&volume, first) in stale.iter().filter_map(|(id, it)| Some((id, it.first_changed_snapshot?))) {
        let listed = map.lineages.get(&volume).into_iter().flat_map(|lineage| lineage.listed());
        let changed = listed.filter(|snapshot| snapshot.number >= first);
        snapshots.extend(
            changed.filter_map(|it| map.export_name(SnapshotId { volume, number: it.number }.export_id())),
        );
        clones.extend(map.descendants(volume, first));
    }

    let mut losses = Vec::new();
    if !snapshots.is_empty() {
        let snapshots = name_list("snapshot", snapshots.iter().map(String::as_str).collect());
        losses.push(format!("The content of {snapshots} may change."));
    }
    if !clones.is_empty() {
        let names = clones.iter().filter_map(|id| map.volumes.get(id)).map(|volume| volume.name.as_str());
        losses.push(format!("The inherited blocks of {} may change.", name_list("clone", names.collect())));
    }
    losses
}

/// The names of the volumes whose data an operator gives up by declaring disks lost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EndangeredVolumes {
    /// The volumes in which a segment loses its last current, undamaged copy.
    gone: BTreeSet<String>,
    /// The other volumes, whose remaining copies may lack the latest writes.
    in_doubt: BTreeSet<String>,
}

impl EndangeredVolumes {
    /// Compares the maps before and after the declaration. Earlier losses do not count.
    pub fn between(before: &ClusterMap, after: &ClusterMap) -> Self {
        let mut found = Self::default();
        let damaged_before = segments_to_salvage(before);
        let damaged =
            segments_to_salvage(after).into_iter().filter(|(id, count)| damaged_before.get(id) < Some(count));
        found.gone.extend(damaged.filter_map(|(id, _)| Some(after.volumes.get(&id)?.name.clone())));

        let earlier = BTreeMap::from_iter(losses(before).into_iter().map(|loss| (loss.volume.clone(), loss)));
        for loss in losses(after).into_iter().filter(|loss| earlier.get(&loss.volume) != Some(loss)) {
            if loss.gone > earlier.get(&loss.volume).map_or(0, |old| old.gone) {
                found.gone.insert(loss.volume);
            } else if !found.gone.contains(&loss.volume) {
                found.in_doubt.insert(loss.volume);
            }
        }
        found
    }

    pub fn names(&self) -> Vec<String> {
        self.gone.union(&self.in_doubt).cloned().collect()
    }

    /// Returns sentences that name every volume, because the operator must know what to restore.
    pub fn sentences(&self) -> Vec<String> {
        let kinds = [
            (&self.gone, "These volumes lose data that has no other current copy"),
            (&self.in_doubt, "These volumes may lose their latest writes"),
        ];
        let present = kinds.into_iter().filter(|(names, _)| !names.is_empty());
        present.map(|(names, what)| format!("{what}: {}.", name_some(names, names.len()))).collect()
    }
}

/// Returns sentences on the lost disks whose copies a salvage of these volumes gives up.
pub fn lost_disk_losses(map: &ClusterMap, volumes: &BTreeSet<VolumeId>) -> Vec<String> {
    let all: BTreeSet<&str> = volumes.iter().filter_map(|id| Some(&*map.volumes.get(id)?.name)).collect();
    let mut affected = losses(map);
    affected.retain(|loss| all.contains(&*loss.volume));

    let mut sentences = Vec::new();
    let in_doubt = Vec::from_iter(affected.iter().filter(|loss| loss.in_doubt > 0).map(|loss| &*loss.volume));
    if !in_doubt.is_empty() {
        let names = name_list("volume", in_doubt);
        sentences.push(format!(
            "The latest writes to {names} may be missing after a salvage. Old and new blocks may then be mixed, and the \
             latest snapshots may change."
        ));
    }
    if !affected.is_empty() {
        sentences.push(format!("A salvage gives up the copies on lost disks for good; {}.", TAKE_BACK));
    }
    sentences
}

/// Returns sentences on what a salvage loses in the volume's segments whose copies are all damaged or outdated.
pub fn damage_losses(map: &ClusterMap, volume: &Volume) -> Vec<String> {
    let name = &volume.name;
    let sentence = |is_outdated| match is_outdated {
        true => format!(
            "Volume {name} has copies that are older than the cluster map. Later writes are missing after a salvage, \
             and a copy that was freed reads as zeros. Prefer a backup."
        ),
        false => format!(
            "The damaged parts of volume {name} (1 MiB each) may read as zeros after a salvage; `holdfast events` \
             lists them."
        ),
    };

    let waiting = map
        .segments_of(volume.id)
        .filter(|info| map.needs_salvage(info) && map.best_stray_copy(info).is_none());
    let kinds = BTreeSet::from_iter(waiting.map(|info| map.best_outdated_copy(info).is_some()));
    kinds.into_iter().map(sentence).collect()
}

/// Returns sentences on what a salvage loses in the volume's segments that have no copy left.
pub fn gone_losses(map: &ClusterMap, volume: &Volume) -> Vec<String> {
    let ranges = map.ranges_without_copy(volume.id);
    if ranges.is_empty() {
        return Vec::new();
    }

    let name = &volume.name;
    let bytes = Size(ranges.iter().map(|range| range.end - range.start).sum());

    let mut losses = Vec::from([format!(
        "Volume {name} loses {bytes} for good, also in its snapshots. Reads of that part fail until it is written \
         again, and so do the requests that wait for it now."
    )]);

    let clones = map.descendants(volume.id, SnapshotNumber::NONE);
    let names =
        Vec::from_iter(clones.iter().filter_map(|id| map.volumes.get(id)).map(|clone| clone.name.as_str()));
    if !names.is_empty() {
        losses.push(format!(
            "The blocks that {} may inherit from that part are lost too.",
            name_list("clone", names)
        ));
    }
    losses
}

fn names(map: &ClusterMap, stale: &StaleVolumes, is_meant: impl Fn(&StaleVolume) -> bool) -> Option<String> {
    let meant = stale.iter().filter(|(_, it)| is_meant(it));
    let names = Vec::from_iter(meant.filter_map(|(id, _)| Some(map.volumes.get(id)?.name.as_str())));
    (!names.is_empty()).then(|| name_list("volume", names))
}

fn stale_hosts(map: &ClusterMap, stale: &StaleVolumes) -> String {
    map.host_names(BTreeSet::from_iter(stale.values().flat_map(|it| it.stale_hosts.iter().copied())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_cluster::Format;
    use holdfast_cluster::{
        Command, CopyCommand, CopyCondition, CopyReport, DiskCommand, HostCommand, NewHost, SingleCommand,
        UnixSeconds, VolumeCommand, apply,
    };
    use holdfast_types::{ClusterId, DiskId, DiskIncarnation, KeyHash, LogPosition, Lsn, SegmentCommand};

    fn must(map: &mut ClusterMap, command: Command) {
        apply(map, command).expect("the command is accepted");
    }

    /// Returns three hosts with one disk each. The volume `demo` has an in-sync copy on each of them.
    fn cluster(format: Format) -> ClusterMap {
        let new_host =
            |n: u8| NewHost { name: format!("n{n}"), address: format!("n{n}"), key: KeyHash([n; 32]) };
        let mut map = ClusterMap::default();
        must(&mut map, Command::Bootstrap { cluster: ClusterId(7), name: "c".into(), first: new_host(1) });
        map.format = format;
        (2..=3).for_each(|number| must(&mut map, Command::Host(HostCommand::Add(new_host(number)))));

        for host in [1, 2, 3].map(HostId) {
            let started = HostCommand::Started { host, boot_nonce: 5, address: format!("n{}", host.0) };
            must(&mut map, Command::Host(started));

            let disk = DiskId(host.0.into());
            let add = DiskCommand::Add {
                disk,
                host,
                size: 10 << 30,
                path: "/dev/sdb".into(),
                pool: "default".into(),
                boot_nonce: 1,
            };
            must(&mut map, Command::Disk(add));
        }

        let create = VolumeCommand::Create {
            name: "demo".into(),
            size: 1 << 30,
            copies: 3,
            pool: "default".into(),
            created: UnixSeconds(1),
        };
        must(&mut map, Command::Volume(create));

        let info = map.segments.values().next().cloned().expect("a segment");
        let epoch = info.granted.epoch;
        let activated =
            SegmentCommand::Activated { segment: info.key, epoch, tail: LogPosition::new(epoch, Lsn(1)) };
        apply(&mut map, SingleCommand::Segment(activated)).expect("the grant is pending");
        map
    }

    #[test]
    fn two_rooms_do_not_claim_that_a_stale_copy_has_missed_writes() {
        let mut map = cluster(Format::V0_2);
        for (host, room) in map.hosts.values_mut().zip(["a", "b", "b"]) {
            host.failure_domain = Some(room.into());
        }
        map.hosts.get_mut(&HostId(3)).expect("a third host").is_tie_breaker = true;
        let volume = StaleVolume {
            segments: 1,
            current_hosts: [HostId(1)].into(),
            stale_hosts: [HostId(2)].into(),
            ..StaleVolume::default()
        };
        let stale = StaleVolumes::from([(VolumeId(1), volume)]);

        for spreads in [false, true] {
            map.spreads_over_domains = spreads;
            let summary = stale_problem(&map, &stale).expect("a volume waits").summary;
            assert_eq!(summary.contains("any later writes are on n1 only"), spreads, "{summary}");
            assert_eq!(stale_losses(&map, &stale).concat().contains("idle ones too"), spreads);
        }
    }

    /// A case has the volume's GiB, whether its copy could lag, the known reason for mixing, and the expected warnings.
    #[test]
    fn a_salvage_from_stale_copies_warns_of_what_the_records_cannot_exclude() {
        let warnings = ["may be mixed", "cannot be excluded", "may have lagged"];
        let cases = [
            (1, false, None, [false, false, false]),
            (2, false, None, [false, true, false]),
            (2, false, Some(Mixing::LeftApart), [true, false, false]),
            (1, true, None, [false, false, true]),
        ];
        for (gib, could_lag, mixing, expected) in cases {
            let mut map = cluster(Format::V0_2);
            let create = VolumeCommand::Create {
                name: "second".into(),
                size: gib << 30,
                copies: 2,
                pool: "default".into(),
                created: UnixSeconds(1),
            };
            must(&mut map, Command::Volume(create));

            let volume =
                StaleVolume { mixing, could_lag, stale_hosts: [HostId(2)].into(), ..StaleVolume::default() };
            let losses = stale_losses(&map, &StaleVolumes::from([(VolumeId(2), volume)])).concat();
            assert_eq!(warnings.map(|warning| losses.contains(warning)), expected, "{losses}");
        }
    }

    #[test]
    fn a_salvage_names_the_writes_and_the_copies_that_lost_disks_take_with_them() {
        let in_doubt = "The latest writes to volume demo may be missing after a salvage. Old and new blocks may then be \
                        mixed, and the latest snapshots may change.";
        let given_up = "A salvage gives up the copies on lost disks for good; if a failed disk works again, take it back \
                        with `holdfast disk add PATH` on its host.";

        let cases = [
            ("a quorum is left", Format::V0_2, 1, VolumeId(1), Vec::new()),
            ("one copy is left", Format::V0_2, 2, VolumeId(1), Vec::from([in_doubt, given_up])),
            ("no copy is left", Format::V0_2, 3, VolumeId(1), Vec::from([given_up])),
            ("another volume is salvaged", Format::V0_2, 2, VolumeId(2), Vec::new()),
        ];
        for (name, format, lost_disks, salvaged, expected) in cases {
            let mut map = cluster(format);
            for disk in (1..=lost_disks).map(DiskId) {
                must(&mut map, Command::Disk(DiskCommand::Failed { disk, incarnation: DiskIncarnation(1) }));
                must(&mut map, Command::Disk(DiskCommand::Lost { disk, accept_loss: true }));
            }
            assert_eq!(lost_disk_losses(&map, &BTreeSet::from([salvaged])), expected, "{name}");
        }
    }

    #[test]
    fn a_salvage_of_damaged_copies_warns_of_zeros() {
        let mut map = cluster(Format::V0_2);
        let warns =
            |map: &ClusterMap| damage_losses(map, &map.volumes[&VolumeId(1)]).concat().contains("1 MiB each");

        let info = map.segments.values().next().cloned().expect("a segment");
        let last = info.active.tail;
        for &copy in &info.members {
            assert!(!warns(&map), "another copy may be good");
            let report =
                CopyReport { condition: CopyCondition::Damaged, trimmed: last, last, last_write: Lsn(0) };
            let epoch = info.active.epoch;
            must(
                &mut map,
                Command::Copy(CopyCommand::Report { segment: info.key, epoch, copy, report: report.into() }),
            );
        }
        assert!(warns(&map));
    }

    #[test]
    fn giving_up_a_disk_names_only_the_volumes_that_lose_something_by_it() {
        let in_doubt = "These volumes may lose their latest writes: demo.";
        let gone = "These volumes lose data that has no other current copy: demo.";
        let mut map = cluster(Format::V0_2);
        for (disk, expected) in [(1, ""), (2, in_doubt), (3, gone), (3, "")] {
            let disk = DiskId(disk);
            if !map.disks[&disk].is_lost() {
                must(&mut map, Command::Disk(DiskCommand::Failed { disk, incarnation: DiskIncarnation(1) }));
            }

            let before = map.clone();
            must(&mut map, Command::Disk(DiskCommand::Lost { disk, accept_loss: true }));
            assert_eq!(EndangeredVolumes::between(&before, &map).sentences().concat(), expected, "{disk}");
        }
    }
}
