//! Command handlers for snapshots, clones and schedules (docs/replication.md §5).
//!
//! A snapshot is a new writer generation. A VM's process gets that generation at once, because all its writes
//! pass through one gateway. Other clients get it only when every segment is fenced.

pub(crate) mod rollback;

use crate::apply::{Changed, Outcome, check_limit, check_name, check_text};
use crate::segments::departures;
use crate::volumes::{self, NewVolume};
use crate::{
    ClusterMap, CommandError, MAX_CLONE_DEPTH, MAX_SNAPSHOTS, MIN_SCHEDULE_SECONDS, Moment, NewClone,
    NewSnapshot, ObjectType, Schedule, SingleResult, SnapshotCommand, Subject, Volume, vms,
};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String, vec::Vec};
use holdfast_types::{Generation, Growing, Snapshot, SnapshotId, SnapshotKind, SnapshotNumber, VolumeId};

/// Maximum interval of a schedule: one year.
const MAX_SCHEDULE_SECONDS: u64 = 366 * 24 * 3600;
/// Maximum length of a snapshot's description. The map stores it for each of the snapshot's volumes.
const MAX_DESCRIPTION_BYTES: usize = 256;

pub(crate) fn apply(map: &mut ClusterMap, command: SnapshotCommand) -> Outcome {
    match command {
        SnapshotCommand::Begin(new) => begin(map, &new),
        SnapshotCommand::Finish { subject, snapshots, was_frozen } => {
            finish(map, subject, &snapshots, was_frozen)
        }
        SnapshotCommand::Delete { snapshots } => {
            snapshots.iter().try_for_each(|id| rollback::check_unused(map, *id))?;
            Ok(delete(map, &snapshots))
        }
        SnapshotCommand::Abort { mut snapshots } => {
            snapshots.retain(|id| map.snapshot(*id).is_some_and(|snapshot| snapshot.is_pending));
            Ok(delete(map, &snapshots))
        }
        SnapshotCommand::Clone { origin, name, now } => {
            clone(map, &NewClone { origin, name, now, copies: None })
        }
        SnapshotCommand::CreateClone(new) => clone(map, &new),
        SnapshotCommand::Rollback { subject, snapshots, task, now } => {
            rollback::begin(map, subject, &snapshots, None, &task, now)
        }
        SnapshotCommand::StopAndRollBack { vm, snapshots, task, now } => {
            rollback::stop_and_begin(map, vm, &snapshots, &task, now)
        }
        SnapshotCommand::MoveRollback { task, host } => rollback::move_task(map, task, host),
        SnapshotCommand::SetSchedule { subject, schedule } => set_schedule(map, subject, schedule),
        SnapshotCommand::Flattened { volume, salvages } => flattened(map, volume, salvages),
        SnapshotCommand::Progress { snapshots, report } => note_progress(map, snapshots, report),
    }
}

pub(crate) fn check_exists(map: &ClusterMap, subject: Subject) -> Result<(), CommandError> {
    match subject {
        Subject::Vm(id) => vms::find(map, id).map(drop),
        Subject::Volume(id) | Subject::Image(id) if map.volumes_of(subject).is_empty() => {
            Err(CommandError::NoSuchVolume(id))
        }
        Subject::Volume(_) | Subject::Image(_) => Ok(()),
    }
}

/// Refuses a missing subject. Also refuses a rehearsal's temporary VM and its disks, because nothing of them may outlive
/// the rehearsal.
pub(crate) fn check_lasts(map: &ClusterMap, subject: Subject) -> Result<(), CommandError> {
    let copy = map.running_rehearsal().and_then(|task| map.rehearsal_copy(task.id));
    match copy.filter(|vm| {
        subject == Subject::Vm(vm.id) || vm.spec.volumes().any(|id| subject == Subject::Volume(id))
    }) {
        Some(copy) => Err(CommandError::VmIsRehearsal { name: copy.name.clone() }),
        None => check_exists(map, subject),
    }
}

/// Records a pending snapshot of each volume of the subject. A lineage is the record of a
/// volume's snapshots, and a generation is the number by which fences tell old writes from new ones.
fn begin(map: &mut ClusterMap, new: &NewSnapshot) -> Outcome {
    check_lasts(map, new.subject)?;
    if new.kind != SnapshotKind::Origin {
        check_name("snapshot", &new.name)?;
    }
    check_text("description", new.description.as_deref().unwrap_or_default(), MAX_DESCRIPTION_BYTES)?;

    let volumes = map.volumes_of(new.subject);
    volumes.iter().try_for_each(|volume| check_can_snapshot(map, &map.volumes[volume], new))?;
    map.check_journals_take_snapshot(&volumes)?;

    let vm = if let Subject::Vm(id) = new.subject { map.vms.get(&id) } else { None };
    // The volumes were checked above. Only a disk that has been detached from the VM can still have this snapshot name.
    if let Some(vm) = vm.filter(|vm| !vm.detached.is_empty())
        && map.snapshots_of(new.subject).iter().any(|(snapshot, _)| snapshot.name == new.name)
    {
        return Err(CommandError::NameTaken {
            what: ObjectType::Snapshot,
            name: format!("{}@{}", vm.name, new.name),
        });
    }

    let attachments: BTreeMap<_, _> = vm.into_iter().flat_map(|vm| vm.attachments()).collect();
    let group = if matches!(new.subject, Subject::Volume(_)) { Vec::new() } else { volumes.clone() };
    let mut ids = Vec::new();
    for volume in volumes {
        let lineage = map.lineages.entry(volume).or_default().make_mut();
        lineage.last = lineage.last.next();
        let number = lineage.last;
        let generation = Generation::new(map.version + 1, lineage.last);

        let snapshot = Snapshot {
            number,
            name: new.name.clone(),
            description: new.description.clone(),
            kind: new.kind,
            generation,
            created: new.now,
            uptime: map.uptime,
            size: map.volumes[&volume].size,
            is_pending: true,
            group: group.clone(),
            attachment: attachments.get(&volume).copied(),
            ..Snapshot::default()
        };
        lineage.snapshots.push(snapshot.into());

        // If a VM process or a task holds the volume, it continues to write in the new generation.
        let writer = map.writers.entry(volume).or_default().make_mut();
        if writer.process.is_some() {
            writer.generation = generation;
        }

        ids.push(SnapshotId { volume, number });
    }

    Ok((SingleResult::Snapshots(ids), Changed::Yes))
}

/// Checks that `volume` can take the snapshot `new`: nothing is creating, migrating, restoring or rolling it back, no
/// other snapshot is pending, the name is free, and the limits allow one more. A rollback may take its own snapshot.
fn check_can_snapshot(map: &ClusterMap, volume: &Volume, new: &NewSnapshot) -> Result<(), CommandError> {
    let name = volume.name.clone();
    let is_busy = |vm: &crate::Vm| vm.creation_task.is_some() || vm.migration.is_some();
    let has_volume = |vm: &crate::Vm| vm.spec.volumes().any(|id| id == volume.id);
    if let Some(vm) = map.vms.values().find(|vm| is_busy(vm) && has_volume(vm)) {
        if vm.migration.is_some() {
            return Err(CommandError::VmMigrates { name: vm.name.clone() });
        }
        return Err(vm.unfinished_error());
    }

    let mut unfinished = map.images.values().filter(|image| image.creation_task.is_some());
    if let Some(image) = unfinished.find(|image| image.volumes().any(|id| id == volume.id)) {
        return Err(CommandError::ImageUnfinished { name: image.name.clone() });
    }

    // A restore in place counts as a rollback, and takes a snapshot first.
    if let Some(task) = map.restoring(volume.id)
        && !map.rollbacks.contains_key(&volume.id)
    {
        return Err(CommandError::VolumeUsed { name, used_by: format!("being restored by task {}", task.0) });
    }
    if new.kind != SnapshotKind::Rollback {
        rollback::check_none(map, volume.id)?;
    }

    let Some(lineage) = map.lineages.get(&volume.id) else { return Ok(()) };
    if lineage.pending().is_some() {
        return Err(CommandError::SnapshotPending { name });
    }
    if new.kind != SnapshotKind::Origin && lineage.named(&new.name).is_some() {
        return Err(CommandError::NameTaken {
            what: ObjectType::Snapshot,
            name: format!("{name}@{}", new.name),
        });
    }

    // The first limit is on the numbers, which are never reused. The second is on the snapshots that exist.
    check_limit("snapshots", lineage.last.next().0 as usize, SnapshotNumber::LIVE.0 as usize)?;
    check_limit("snapshots", lineage.snapshots.len(), MAX_SNAPSHOTS)
}

fn finish(map: &mut ClusterMap, subject: Subject, ids: &[SnapshotId], was_frozen: bool) -> Outcome {
    let all: Option<Vec<&Snapshot>> = ids.iter().map(|id| map.snapshot(*id)).collect();
    let Some(kind) = all.ok_or(CommandError::SnapshotGone)?.iter().find(|s| s.is_pending).map(|s| s.kind)
    else {
        return Ok((SingleResult::Done, Changed::No));
    };
    let finished = if map.format >= crate::Format::V0_2 { map.version + 1 } else { 0 };
    for id in ids {
        release_writers(map, *id);
        change(map, *id, |snapshot| {
            snapshot.is_pending = false;
            snapshot.was_frozen = was_frozen;
            snapshot.finished = finished;
        });
    }
    match kind {
        SnapshotKind::Scheduled => apply_retention(map, subject),
        SnapshotKind::Rollback => rollback::snapshot_taken(map, ids),
        _ => {}
    }
    Ok((SingleResult::Done, Changed::Yes))
}

fn note_progress(map: &mut ClusterMap, mut ids: Vec<SnapshotId>, report: u32) -> Outcome {
    ids.retain(|id| {
        map.snapshot(*id).is_some_and(|snapshot| snapshot.is_pending && snapshot.progress < report)
    });
    for id in &ids {
        change(map, *id, |snapshot| snapshot.progress = report);
    }

    Ok((SingleResult::Done, if ids.is_empty() { Changed::No } else { Changed::Yes }))
}

/// Gives the generation of a pending snapshot to the volume's clients, whose writes may be waiting for it.
fn release_writers(map: &mut ClusterMap, id: SnapshotId) {
    let generation = map.snapshot(id).map(|snapshot| snapshot.generation).unwrap_or_default();
    if let Some(writer) = map.writers.get_mut(&id.volume).filter(|writer| writer.generation < generation) {
        writer.make_mut().generation = generation;
    }
}

fn change(map: &mut ClusterMap, id: SnapshotId, how: impl FnOnce(&mut Snapshot)) {
    let all = map.lineages.get_mut(&id.volume).map(|lineage| &mut lineage.make_mut().snapshots);
    if let Some(snapshot) = all.and_then(|all| all.iter_mut().find(|snapshot| snapshot.number == id.number)) {
        how(snapshot.make_mut());
    }
}

/// Turns a nameless snapshot into an ordinary one. A task can then read it, and the leader no longer deletes it.
pub(crate) fn name_origin(map: &mut ClusterMap, id: SnapshotId, name: String) -> Result<(), CommandError> {
    let is_origin = |snapshot: &&Snapshot| snapshot.kind == SnapshotKind::Origin && !snapshot.is_pending;
    map.snapshot(id).filter(is_origin).ok_or(CommandError::SnapshotGone)?;
    change(map, id, |snapshot| {
        snapshot.kind = SnapshotKind::Manual;
        snapshot.name = name;
    });
    Ok(())
}

/// Returns the times and the parts of the snapshots that a subject's schedule has taken, oldest first.
fn scheduled(map: &ClusterMap, subject: Subject) -> (Vec<Moment>, Vec<Vec<SnapshotId>>) {
    let mut all = map.snapshots_of(subject);
    all.retain(|(s, _)| {
        s.kind == SnapshotKind::Scheduled && s.group.is_empty() == matches!(subject, Subject::Volume(_))
    });
    all.into_iter().map(|(snapshot, ids)| (Moment::of(snapshot), ids)).unzip()
}

impl ClusterMap {
    /// Returns the number of a subject's existing snapshots that `schedule` would not keep.
    pub fn snapshots_beyond(&self, subject: Subject, schedule: &crate::Schedule) -> usize {
        schedule.keeps(&scheduled(self, subject).0).into_iter().filter(|keeps| !keeps).count()
    }
}

/// Records the latest run of a subject's schedule, and deletes the snapshots that the schedule no longer keeps.
fn apply_retention(map: &mut ClusterMap, subject: Subject) {
    let (times, all) = scheduled(map, subject);
    let Some(schedule) = map.snapshot_schedules.get_mut(&subject) else { return };
    schedule.make_mut().last_run = times.last().copied();
    let expired = all.into_iter().zip(schedule.keeps(&times)).filter(|(_, keeps)| !keeps);
    let expired = expired.map(|(ids, _)| ids).filter(|ids| !ids.iter().any(|id| map.rollback_needs(*id)));
    let expired: Vec<SnapshotId> = expired.flatten().collect();
    delete(map, &expired);
}

/// Deletes snapshots, and hidden volumes that then have none left. A snapshot with clones becomes their
/// nameless origin instead.
pub(crate) fn delete(map: &mut ClusterMap, ids: &[SnapshotId]) -> (SingleResult, Changed) {
    let changes = |id: &SnapshotId| {
        let has_clones = || map.clones().any(|(_, origin)| origin == *id);
        map.snapshot(*id).is_some_and(|snapshot| snapshot.kind != SnapshotKind::Origin || !has_clones())
    };
    let changed = if ids.iter().any(changes) { Changed::Yes } else { Changed::No };
    remove(map, ids);
    let volumes: BTreeSet<VolumeId> = ids.iter().map(|id| id.volume).collect();
    volumes.into_iter().for_each(|volume| volumes::drop_if_unneeded(map, volume));
    (SingleResult::Done, changed)
}

/// Ends a clone's dependence on its origin. Its existing snapshots may lack copied blocks, so they keep the origin.
fn flattened(map: &mut ClusterMap, volume: VolumeId, salvages: u32) -> Outcome {
    let name = map.volumes.get(&volume).ok_or(CommandError::NoSuchVolume(volume))?.name.clone();
    let lineage = map.lineages.get_mut(&volume).filter(|l| l.origin_at(SnapshotNumber::LIVE).is_some());
    let Some(lineage) = lineage else { return Ok((SingleResult::Done, Changed::No)) };
    if lineage.salvages != salvages {
        return Err(CommandError::SalvagedMeanwhile { name });
    }
    lineage.make_mut().flattened_after = Some(lineage.last);
    // An operator may have taken a lost disk back during the task's last wait.
    departures::filled(map, volume);
    release_unread_origin(map, volume);
    Ok((SingleResult::Done, Changed::Yes))
}

/// Removes the origin of a flattened clone, once none of the clone's snapshots reads it.
pub(crate) fn release_unread_origin(map: &mut ClusterMap, volume: VolumeId) {
    let Some(lineage) = map.lineages.get_mut(&volume).filter(|l| l.flattened_after.is_some()) else { return };
    if lineage.snapshots.first().is_none_or(|oldest| lineage.origin_at(oldest.number).is_none()) {
        let lineage = lineage.make_mut();
        lineage.flattened_after = None;
        let origin = lineage.origin.take();
        delete_if_nameless(map, origin);
    }
}

/// Deletes the former origin of a clone, unless that snapshot has a name or other clones.
pub(crate) fn delete_if_nameless(map: &mut ClusterMap, origin: Option<SnapshotId>) {
    if let Some(origin) =
        origin.filter(|id| map.snapshot(*id).is_some_and(|s| s.kind == SnapshotKind::Origin))
    {
        delete(map, &[origin]);
    }
}

fn remove(map: &mut ClusterMap, ids: &[SnapshotId]) {
    let origins: BTreeSet<SnapshotId> = map.clones().map(|(_, origin)| origin).collect();
    for id in ids {
        release_writers(map, *id);
        if origins.contains(id) {
            change(map, *id, |snapshot| {
                snapshot.kind = SnapshotKind::Origin;
                snapshot.name = String::new();
            });
        } else if map.snapshot(*id).is_some()
            && let Some(lineage) = map.lineages.get_mut(&id.volume)
        {
            lineage.make_mut().snapshots.retain(|snapshot| snapshot.number != id.number);
        }
    }
}

/// Deletes all snapshots of a volume that is being deleted, except the origins of clones.
pub(crate) fn remove_all(map: &mut ClusterMap, volume: VolumeId) {
    let all = map.lineages.get(&volume).into_iter().flat_map(|lineage| &lineage.snapshots);
    let ids: Vec<SnapshotId> = all.map(|snapshot| SnapshotId { volume, number: snapshot.number }).collect();
    if !ids.is_empty() {
        remove(map, &ids);
    }
}

/// Marks a volume's snapshots after acknowledged writes may have been lost.
pub(crate) fn mark_doubtful(map: &mut ClusterMap, volume: VolumeId) {
    let Some(lineage) = map.lineages.get_mut(&volume).map(Growing::make_mut) else { return };
    lineage.salvages = lineage.salvages.wrapping_add(1);
    lineage.snapshots.iter_mut().for_each(|snapshot| snapshot.make_mut().is_doubtful = true);
}

fn clone(map: &mut ClusterMap, new: &NewClone) -> Outcome {
    let NewClone { origin, name, now: created, copies } = new.clone();
    let size = check_origin(map, origin)?;
    let copies = map.copies_of_clone(origin.volume, copies)?;
    let pool = map.volumes[&origin.volume].pool.clone();

    volumes::create(
        map,
        NewVolume { name, size, copies, pool, created, origin: Some(origin), near: None, restored: None },
    )
}

/// Checks that a snapshot can get another clone, and returns its size.
pub(crate) fn check_origin(map: &ClusterMap, origin: SnapshotId) -> Result<u64, CommandError> {
    let snapshot = map.snapshot(origin).filter(|s| !s.is_pending).ok_or(CommandError::SnapshotGone)?;
    let chain = core::iter::successors(Some(origin), |link| map.origin_at(*link));
    match chain.count() <= MAX_CLONE_DEPTH {
        true => Ok(snapshot.size),
        false => Err(CommandError::ChainTooLong { max: MAX_CLONE_DEPTH }),
    }
}

fn set_schedule(map: &mut ClusterMap, subject: Subject, schedule: Option<Growing<Schedule>>) -> Outcome {
    check_lasts(map, subject)?;
    schedule.iter().try_for_each(|schedule| check_schedule(schedule))?;
    let last_run = map.snapshot_schedules.remove(&subject).and_then(|old| old.last_run);
    let schedule = schedule.map(|new| (subject, new.starting(map.uptime, last_run).into()));
    map.snapshot_schedules.extend(schedule);
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn check_schedule(schedule: &Schedule) -> Result<(), CommandError> {
    // Leave room for snapshots that are taken by hand.
    let most = MAX_SNAPSHOTS - 24;
    let fault = match (schedule.every_seconds, schedule.retention.most()) {
        (every, _) if !(MIN_SCHEDULE_SECONDS..=MAX_SCHEDULE_SECONDS).contains(&every) => {
            format!("has an interval from {MIN_SCHEDULE_SECONDS} s to one year, not {every} s")
        }
        (_, kept) if !(1..=most).contains(&kept) => format!("keeps 1 to {most} results, not {kept}"),
        _ => return Ok(()),
    };
    Err(CommandError::BadSchedule(fault))
}
