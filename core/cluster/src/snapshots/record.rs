//! Records and queries for snapshots, clones and rollbacks (docs/replication.md §5).

use crate::{ClusterMap, CommandError, Format, TaskId, Vm};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String, vec, vec::Vec};
use holdfast_types::{
    SEGMENT_BYTES, Snapshot, SnapshotId, SnapshotKind, SnapshotNumber, UnixSeconds, VmId, VolumeId,
};
use serde::{Deserialize, Serialize};

/// The object of a snapshot, a schedule or a backup: one volume, or all volumes of a VM or an image at the same instant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subject {
    Volume(VolumeId),
    Vm(VmId),
    /// An image or a template, by its first volume. Since format 56.
    Image(VolumeId),
}

impl Subject {
    /// Returns the first format whose commands may name the subject.
    pub(crate) fn format(self) -> Format {
        if matches!(self, Self::Image(_)) { Format::V0_3 } else { Format::FIRST }
    }
}

/// A snapshot to be taken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewSnapshot {
    pub subject: Subject,
    pub name: String,
    pub description: Option<String>,
    pub kind: SnapshotKind,
    pub now: UnixSeconds,
}

/// A clone to be created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewClone {
    pub origin: SnapshotId,
    pub name: String,
    pub now: UnixSeconds,
    /// The clone's number of copies. `None` takes the origin's number.
    pub copies: Option<u8>,
}

/// The return of a volume to a snapshot. A task copies the blocks that differ.
///
/// A restore in place has this record too, and so has a new volume whose task a recovery has ended. Both name no snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollback {
    /// The snapshot to return to.
    pub snapshot: SnapshotNumber,
    /// The task that does the work. `None` after it has failed.
    pub task: Option<TaskId>,
    /// True once the task may have changed the volume. An interruption then leaves the volume read-only.
    pub has_begun: bool,
    /// The snapshot that the task took of the current state, listed here until the task has claimed its space. If the task
    /// ends first, the snapshot is deleted. It covers all disks of a VM, even those that are not rolled back.
    pub unused_snapshot: Vec<SnapshotId>,
    /// A part of the snapshot from before the first attempt that may have changed the volume.
    pub former: Option<SnapshotId>,
    /// The task's snapshot of the state before its first write. A later attempt of the task compares with it again.
    pub kept: Option<SnapshotNumber>,
    /// Number of times that the task has moved to another daemon.
    pub moves: u8,
}

/// A disk of a VM's snapshot that a rollback or a clone cannot simply use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeftOut {
    /// The volume has its part of the snapshot, but no longer belongs to the VM.
    Detached(VolumeId),
    /// The volume, or its part of the snapshot, was deleted.
    Deleted(VolumeId),
}

impl ClusterMap {
    pub fn snapshot(&self, id: SnapshotId) -> Option<&Snapshot> {
        self.lineages.get(&id.volume)?.get(id.number)
    }

    /// Returns the snapshot from which a clone, or one of its snapshots, inherits the blocks of segment `index`. Returns
    /// `None` for a segment that was added after cloning. A lost segment has no origin either, because nobody knows which
    /// blocks it inherited.
    pub fn origin_of(&self, state: SnapshotId, index: u32) -> Option<SnapshotId> {
        let origin = self.origin_at(state).filter(|_| self.lost_blocks(state, index).is_none())?;
        (u64::from(index) * SEGMENT_BYTES < self.snapshot(origin)?.size).then_some(origin)
    }

    /// Returns true if the absent blocks of a state's segment are inherited or lost, unless they were discarded.
    pub fn has_base(&self, state: SnapshotId, index: u32) -> bool {
        self.origin_of(state, index).is_some() || self.lost_blocks(state, index).is_some()
    }

    /// Returns the origin of a snapshot, or of a volume's current content for [`SnapshotId::live`].
    pub fn origin_at(&self, state: SnapshotId) -> Option<SnapshotId> {
        self.lineages.get(&state.volume)?.origin_at(state.number)
    }

    /// Returns the size of a snapshot, or of the volume for [`SnapshotId::live`].
    pub fn size_of(&self, state: SnapshotId) -> Option<u64> {
        match state.number {
            SnapshotNumber::LIVE => Some(self.volumes.get(&state.volume)?.size),
            _ => Some(self.snapshot(state)?.size),
        }
    }

    /// Returns the clones that inherit from the volume's snapshots from `first` on, directly or through other clones.
    pub fn descendants(&self, volume: VolumeId, first: SnapshotNumber) -> BTreeSet<VolumeId> {
        let mut found = BTreeSet::new();
        // A clone has a higher ID than its origin, so one pass finds all.
        for (clone, origin) in self.clones() {
            if origin.volume == volume && origin.number >= first || found.contains(&origin.volume) {
                found.insert(clone);
            }
        }
        found
    }

    /// Returns the number of copies for a clone of `origin`. A clone is never safer than the blocks that it inherits.
    pub fn copies_of_clone(&self, origin: VolumeId, wanted: Option<u8>) -> Result<u8, CommandError> {
        let origin = self.volumes.get(&origin).ok_or(CommandError::NoSuchVolume(origin))?;
        let most =
            if self.has_two_rooms() { self.default_copies() } else { self.fitting_copies(origin.copies) };
        match wanted.unwrap_or(origin.copies.min(most)) {
            copies if copies <= origin.copies => Ok(copies),
            _ => Err(CommandError::OriginHasFewerCopies { name: origin.name.clone(), copies: origin.copies }),
        }
    }

    /// Returns the snapshot that was taken before the first unfinished rollback or restore of `volumes`.
    pub fn content_before_overwrite(&self, volumes: impl Iterator<Item = VolumeId>) -> Option<SnapshotId> {
        let all = volumes.filter_map(|volume| self.rollbacks.get(&volume)?.former);
        let dated = all.filter_map(|id| Some((self.snapshot(id)?.generation.version(), id)));
        dated.min().map(|(_, id)| id)
    }

    /// Returns the command line that returns to a snapshot. For a part of a VM's snapshot, it rolls the whole VM back.
    pub fn rollback_command(&self, id: SnapshotId) -> Option<String> {
        let snapshot = self.snapshot(id)?;
        let vm = snapshot.attachment.and_then(|attachment| self.vms.get(&attachment.vm));
        Some(match vm {
            Some(vm) => format!("holdfast vm rollback {} {}", vm.name, snapshot.name),
            None => {
                format!("holdfast volume rollback {} {}", self.volumes.get(&id.volume)?.name, snapshot.name)
            }
        })
    }

    /// Returns each clone with its origin, including flattened clones whose older snapshots still read it.
    pub fn clones(&self) -> impl Iterator<Item = (VolumeId, SnapshotId)> {
        self.lineages.iter().filter_map(|(volume, lineage)| Some((*volume, lineage.origin?)))
    }

    /// Returns the name of a volume, or `VOLUME@SNAPSHOT` for the export ID of a snapshot.
    pub fn export_name(&self, id: VolumeId) -> Option<String> {
        let Some(snapshot) = SnapshotId::from_export_id(id) else {
            return Some(self.volumes.get(&id)?.name.clone());
        };
        Some(format!("{}@{}", self.volumes.get(&snapshot.volume)?.name, self.snapshot(snapshot)?.name))
    }

    /// Returns the subject's volumes. The list is empty if the subject does not exist.
    pub fn volumes_of(&self, subject: Subject) -> Vec<VolumeId> {
        match subject {
            Subject::Volume(id) if self.volumes.get(&id).is_some_and(|volume| !volume.is_hidden()) => {
                vec![id]
            }
            Subject::Volume(_) => Vec::new(),
            Subject::Vm(id) => self.vms.get(&id).iter().flat_map(|vm| vm.spec.volumes()).collect(),
            Subject::Image(id) => self.image(id).into_iter().flat_map(|image| image.volumes()).collect(),
        }
    }

    /// Returns false for a subject that is deleted or in the bin.
    pub fn has_subject(&self, subject: Subject) -> bool {
        crate::snapshots::check_exists(self, subject).is_ok()
    }

    pub fn name_of(&self, subject: Subject) -> Option<&str> {
        match subject {
            Subject::Volume(id) => self.volumes.get(&id).map(|volume| volume.name.as_str()),
            Subject::Vm(id) => self.vms.get(&id).map(|vm| vm.name.as_str()),
            Subject::Image(id) => self.image(id).map(|image| image.name.as_str()),
        }
    }

    /// Describes the subject for messages, such as `virtual machine web`.
    pub fn describe(&self, subject: Subject) -> String {
        let kind = match subject {
            Subject::Volume(_) => "volume",
            Subject::Vm(_) => "virtual machine",
            Subject::Image(_) => "image",
        };
        format!("{kind} {}", self.name_of(subject).unwrap_or("(deleted)"))
    }

    /// Returns the subject's volumes, and the former disks of a VM that may have parts of its snapshots.
    pub fn volumes_with_snapshots_of(&self, subject: Subject) -> Vec<VolumeId> {
        let mut volumes = self.volumes_of(subject);
        if let Subject::Vm(id) = subject {
            let detached = self.vms.get(&id).into_iter().flat_map(|vm| &vm.detached);
            let is_other =
                |volume: &&VolumeId| self.volumes.contains_key(volume) && !volumes.contains(volume);
            volumes.extend(Vec::from_iter(detached.filter(is_other).copied()));
        }
        volumes
    }

    /// Returns the subject's listed snapshots, oldest first. Each has one ID for every volume that still has its
    /// part, in the order in which the VM had the disks.
    pub fn snapshots_of(&self, subject: Subject) -> Vec<(&Snapshot, Vec<SnapshotId>)> {
        // The parts of a snapshot have the same map version.
        let mut all: BTreeMap<(u64, SnapshotNumber), (&Snapshot, Vec<SnapshotId>)> = BTreeMap::new();
        for volume in self.volumes_with_snapshots_of(subject) {
            for snapshot in self.lineages.get(&volume).into_iter().flat_map(|lineage| lineage.listed()) {
                let number = match subject {
                    Subject::Volume(_) => snapshot.number,
                    Subject::Vm(vm) if snapshot.is_of_vm(vm) => SnapshotNumber::NONE,
                    Subject::Image(_) if !snapshot.group.is_empty() => SnapshotNumber::NONE,
                    Subject::Vm(_) | Subject::Image(_) => continue,
                };
                let (_, ids) =
                    all.entry((snapshot.generation.version(), number)).or_insert((snapshot, Vec::new()));
                ids.push(SnapshotId { volume, number: snapshot.number });
            }
        }
        for (snapshot, ids) in all.values_mut() {
            ids.sort_by_key(|id| snapshot.group.iter().position(|volume| *volume == id.volume));
        }
        all.into_values().collect()
    }

    /// Returns the disks that a VM had in one of its [`Self::snapshots_of`], and that are detached or deleted now.
    /// A disk that the guest has yet to release counts as detached, because stopping the VM detaches it.
    pub fn left_out(&self, subject: Subject, ids: &[SnapshotId]) -> Vec<LeftOut> {
        let Subject::Vm(vm) = subject else { return Vec::new() };
        let first = ids.first().and_then(|id| self.snapshot(*id));
        let mut attached = self.volumes_of(subject);
        let disks = || self.vms.get(&vm).into_iter().flat_map(|vm| &vm.spec.disks);
        attached.retain(|volume| !disks().any(|disk| disk.volume == *volume && disk.detaching));
        let judge = |&volume: &VolumeId| match ids.iter().any(|id| id.volume == volume) {
            true => (!attached.contains(&volume)).then_some(LeftOut::Detached(volume)),
            false => Some(LeftOut::Deleted(volume)),
        };
        first.into_iter().flat_map(|snapshot| &snapshot.group).filter_map(judge).collect()
    }

    /// Returns the new [`Vm::detached`] of a VM that loses the disks `volumes`.
    pub(crate) fn detached_after(&self, vm: &Vm, volumes: &[VolumeId]) -> Vec<VolumeId> {
        let has_part = |volume: &VolumeId| {
            self.lineages
                .get(volume)
                .is_some_and(|lineage| lineage.snapshots.iter().any(|s| s.is_of_vm(vm.id)))
        };
        let earlier = vm.detached.iter().filter(|volume| !volumes.contains(volume));
        earlier.chain(volumes).copied().filter(has_part).collect()
    }

    /// Removes the schedules of a subject that is being deleted, and the record of its backups.
    pub(crate) fn forget_schedules(&mut self, subject: Subject) {
        self.snapshot_schedules.remove(&subject);
        self.backups.retain(|(of, _), _| *of != subject);
    }

    /// Returns true if an unfinished rollback restores this snapshot, or compares the volume with it.
    pub fn rollback_needs(&self, id: SnapshotId) -> bool {
        let Some((rollback, lineage)) = self.rollbacks.get(&id.volume).zip(self.lineages.get(&id.volume))
        else {
            return false;
        };
        let is_compared = lineage.last == id.number || rollback.kept == Some(id.number);
        rollback.snapshot == id.number || rollback.task.is_some() && is_compared
    }

    /// Returns the volumes that a task rolls back, or restores in place.
    pub fn rollbacks_by(&self, task: TaskId) -> impl Iterator<Item = (VolumeId, &Rollback)> {
        let all = self.rollbacks.iter().map(|(volume, rollback)| (*volume, &**rollback));
        all.filter(move |(_, rollback)| rollback.task == Some(task))
    }

    /// Returns the snapshots that an interrupted attempt has begun. They would block the next attempt until they time out.
    pub fn unfinished_rollback_snapshots(&self, subject: Subject) -> Vec<SnapshotId> {
        let unfinished = |&volume: &VolumeId| {
            let pending = self.lineages.get(&volume)?.pending()?;
            (pending.kind == SnapshotKind::Rollback).then_some(SnapshotId { volume, number: pending.number })
        };
        self.volumes_of(subject).iter().filter_map(unfinished).collect()
    }

    /// Returns true if the task is a rollback that another daemon may continue.
    pub fn may_move_rollback(&self, task: &crate::Task) -> bool {
        self.format >= crate::Format::V0_2
            && matches!(task.work, crate::TaskWork::Rollback(_))
            && self.rollbacks_by(task.id).any(|(_, rollback)| rollback.moves < crate::MAX_TASK_MOVES)
    }

    /// Returns true if the volume belongs to a VM that has a process. A rollback must wait for the end of that process.
    pub fn is_held_by_guest(&self, volume: VolumeId) -> bool {
        self.vms.values().any(|vm| vm.run.is_some() && vm.spec.volumes().any(|id| id == volume))
    }

    /// Returns the rollback that keeps a VM from starting.
    pub fn rollback_of(&self, vm: &Vm) -> Option<&Rollback> {
        let volumes = vm.spec.volumes().take_while(|_| !self.rollbacks.is_empty());
        volumes.filter_map(|volume| self.rollbacks.get(&volume)).next().map(|rollback| &**rollback)
    }
}
