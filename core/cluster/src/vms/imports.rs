//! Imports that take several runs (docs/design/vms.md#runs).
//!
//! A VM that is being imported records how much of its source each volume holds. It outlasts a run that is warm or
//! interrupted. Its creation then stays open although the task has ended, so nobody can start, write, snapshot or back
//! up the VM. The next run creates the VM again from its newest description, and takes the volumes over.

use super::{change, find, reserve_for_task};
use crate::apply::{Changed, Outcome, check_limit};
use crate::{
    ClusterMap, CommandError, NewVm, SingleResult, Task, TaskId, TaskWork, Vm, VmSettings, VmSpec, tasks,
    volumes,
};
use alloc::{collections::BTreeMap, vec::Vec};
use holdfast_types::{Growing, VmId, VolumeId};
use serde::{Deserialize, Serialize};

/// Maximum number of layers of a disk. VMware allows 255 snapshots.
pub const MAX_DISK_LAYERS: usize = 256;

/// The part of a VMware disk that a volume holds. A layer is the disk's base, or the changes after one snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The digests of the layers, from the base upwards. All but the last are copied.
    pub layers: Vec<u64>,
    /// The byte of the disk below which the last layer is copied. The volume may have some of its later data too.
    pub position: u64,
}

impl Checkpoint {
    /// Returns true if a disk with these layers still has all that was copied.
    pub fn continues_in(&self, layers: &[u64]) -> bool {
        layers.starts_with(&self.layers)
    }

    /// Returns the byte from which the layer with this index has yet to be copied, or `None` if it is complete.
    pub fn start_of(&self, layer: usize, disk_bytes: u64) -> Option<u64> {
        match (layer + 1).cmp(&self.layers.len()) {
            core::cmp::Ordering::Less => None,
            core::cmp::Ordering::Equal => Some(self.position).filter(|position| *position < disk_bytes),
            core::cmp::Ordering::Greater => Some(0),
        }
    }
}

/// The state of a VM whose import has not had its last run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnfinishedImport {
    /// True if the latest run leaves out the newest layer of each disk, because the original may still write it.
    pub is_warm: bool,
    /// True if the latest run has taken over from an earlier one.
    pub is_continued: bool,
    /// True while no run copies.
    pub is_paused: bool,
    /// The progress of each volume. The content of a volume without an entry is unknown.
    pub checkpoints: BTreeMap<VolumeId, Checkpoint>,
}

/// The run of an import that creates a VM.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportRun {
    /// See [`UnfinishedImport::is_warm`].
    pub is_warm: bool,
    /// The unfinished VM to replace, and the task of its latest run.
    pub continues: Option<(VmId, TaskId)>,
    /// The volumes of that VM which are still valid, by the slots of the new disks. Its other volumes are deleted.
    pub kept: BTreeMap<u8, VolumeId>,
}

impl Vm {
    /// Returns the state of the VM's import, if the VM waits for another run of it.
    pub fn paused_import(&self) -> Option<&UnfinishedImport> {
        self.unfinished_import.as_deref().filter(|import| import.is_paused)
    }

    /// Returns true if the VM will still be unfinished when its creation task has ended.
    pub fn awaits_last_run(&self) -> bool {
        self.unfinished_import.as_ref().is_some_and(|import| import.is_paused || import.is_warm)
    }

    /// Returns the refusal of a request that needs the VM's creation to be over.
    pub fn unfinished_error(&self) -> CommandError {
        let name = self.name.clone();
        if self.awaits_last_run() {
            return CommandError::ImportUnfinished { name };
        }
        CommandError::VmUnfinished { name }
    }
}

impl VmSpec {
    /// Names the parts in which another run of the import has built the VM differently.
    pub fn differences_from(&self, other: &Self) -> Vec<&'static str> {
        let buses = |spec: &Self| Vec::from_iter(spec.disks.iter().map(|disk| disk.bus));
        let adapters =
            |spec: &Self| Vec::from_iter(spec.interfaces.iter().map(|it| (it.network.clone(), it.model)));
        let but_memory = |spec: &Self| VmSettings { memory: 0, ..VmSettings::clone(&spec.settings) };
        let parts = [
            ("the disks or their buses", buses(self) != buses(other)),
            ("the interfaces or their networks", adapters(self) != adapters(other)),
            ("the memory", self.settings.memory != other.settings.memory),
            ("other settings", but_memory(self) != but_memory(other)),
        ];
        parts.into_iter().filter(|(_, differs)| *differs).map(|(part, _)| part).collect()
    }
}

impl ClusterMap {
    /// Fails while an import works on the VM, or has yet to finish it. A start that waited would surprise the operator,
    /// and come before the guest's preparation.
    pub fn check_import_is_over(&self, vm: &Vm) -> Result<(), CommandError> {
        let is_busy = vm.unfinished_import.is_some() || self.preparation_of(vm).is_some();
        if is_busy { Err(vm.unfinished_error()) } else { Ok(()) }
    }

    /// Returns the progress of the import that fills a volume. It is empty for any other volume.
    pub fn checkpoint(&self, volume: VolumeId) -> Checkpoint {
        let mut imports = self.vms.values().filter_map(|vm| vm.unfinished_import.as_ref());
        imports.find_map(|import| import.checkpoints.get(&volume).cloned()).unwrap_or_default()
    }

    /// Returns the bytes of the VM's disks whose base is copied, or `None` unless its import is unfinished.
    pub fn imported_bytes(&self, vm: &Vm) -> Option<u64> {
        let base_bytes = |(volume, copied): (&VolumeId, &Checkpoint)| {
            let size = self.volumes.get(volume).map_or(0, |volume| volume.size);
            copied.start_of(0, size).unwrap_or(size)
        };
        Some(vm.unfinished_import.as_ref()?.checkpoints.iter().map(base_bytes).sum())
    }
}

/// Returns the unfinished VM that `new` replaces, if there is one. Fails if that VM has changed since the planning.
pub(super) fn predecessor(map: &ClusterMap, new: &NewVm) -> Result<Option<Growing<Vm>>, CommandError> {
    let Some(run) = &new.import_run else { return Ok(None) };
    let Some((id, task)) = run.continues else { return Ok(None) };

    let old = find(map, id)?;
    let import = old.paused_import().filter(|_| old.creation_task == Some(task));
    let import = import.ok_or(CommandError::MapChanged)?;
    let fits = |slot: u8, volume: &VolumeId| {
        let wanted = new.disks.iter().find(|disk| disk.slot == Some(slot)).map(|disk| disk.size);
        import.checkpoints.contains_key(volume) && map.volumes.get(volume).map(|it| it.size) == wanted
    };
    if !run.kept.iter().all(|(slot, volume)| fits(*slot, volume)) {
        return Err(CommandError::MapChanged);
    }
    Ok(Some(old.clone()))
}

/// Takes `old` out of the map, and deletes the volumes that `new` does not keep.
pub(super) fn make_way(map: &mut ClusterMap, old: &Vm, new: &NewVm) {
    map.vms.remove(&old.id);
    let kept = Vec::from_iter(new.import_run.iter().flat_map(|run| run.kept.values().copied()));
    for volume in old.spec.own_volumes().filter(|volume| !kept.contains(volume)) {
        // Ignore the error: the volume may already be deleted.
        let _ = volumes::delete_unused(map, volume);
    }
}

/// Marks the new record `vm` as unfinished. It inherits from `old` what other objects and the operator rely on.
pub(super) fn begin_run(vm: &mut Vm, run: &ImportRun, old: Option<&Vm>) {
    let mut import = UnfinishedImport { is_warm: run.is_warm, ..UnfinishedImport::default() };
    if let Some(old) = old {
        import.is_continued = true;
        import.checkpoints.extend(old.unfinished_import.iter().flat_map(|it| it.checkpoints.clone()));
        import.checkpoints.retain(|volume, _| run.kept.values().any(|kept| kept == volume));

        vm.history = old.history;
        vm.created = old.created;
        vm.start_order = old.start_order.clone();
        vm.labels.make_mut().note.clone_from(&old.labels.note);
        vm.labels.make_mut().tags.extend(old.labels.tags.iter().cloned());
    }
    vm.unfinished_import = Some(import.into());
}

/// Records the progress of a running copy.
pub(crate) fn record(
    map: &mut ClusterMap,
    task: TaskId,
    volume: VolumeId,
    checkpoint: Checkpoint,
) -> Outcome {
    check_limit("layers of a disk", checkpoint.layers.len().saturating_sub(1), MAX_DISK_LAYERS)?;
    let running = map.tasks.get(&task).filter(|task| task.ended.is_none());
    let Some(&TaskWork::CreateVm(id)) = running.map(|task| &task.work) else {
        return Err(CommandError::NoSuchTask(task));
    };

    let vm = find(map, id)?;
    let import = vm.unfinished_import.as_ref().filter(|_| vm.spec.own_volumes().any(|it| it == volume));
    let import = import.ok_or(CommandError::NoSuchVolume(volume))?;

    // A retry may arrive after a later report.
    let order = |it: &Checkpoint| (it.layers.len(), it.position);
    if import.checkpoints.get(&volume).is_some_and(|recorded| order(recorded) >= order(&checkpoint)) {
        return Ok((SingleResult::Done, Changed::No));
    }
    change_import(map, id, |import| _ = import.checkpoints.insert(volume, checkpoint));
    Ok((SingleResult::Done, Changed::Yes))
}

/// Ends the copies of the import `task`, which has just ended.
pub(crate) fn end_copies(map: &mut ClusterMap, task: &Task) -> Result<(), CommandError> {
    let now = task.ended.unwrap_or(task.started);
    let is_its = |vm: &&Growing<Vm>| vm.imported_from.is_some_and(|origin| origin.task == Some(task.id));
    for vm in Vec::from_iter(map.vms.values().filter(is_its).cloned()) {
        let Some(copy) = vm.creation_task.filter(|_| vm.paused_import().is_none()) else { continue };
        match &task.error {
            Some(error) if vm.unfinished_import.is_some() && !task.is_cancelled => {
                tasks::end(map, copy, Some(error.clone()), now)?
            }
            _ => tasks::cancel(map, copy, now)?,
        };
    }
    Ok(())
}

/// Keeps the VM for another run if `task`, which has just ended, leaves it worth that. Returns true if it did.
///
/// Only a cancellation undoes a run, and only a first one. Any failure may pass, and the next run judges the data.
pub(crate) fn pause(map: &mut ClusterMap, id: VmId, task: &Task) -> bool {
    let Some(vm) = map.vms.get(&id).cloned() else { return false };
    let Some(import) = &vm.unfinished_import else { return false };

    let stays = match task.error {
        None => import.is_warm,
        Some(_) => import.is_continued || (!task.is_cancelled && !import.checkpoints.is_empty()),
    };
    if stays {
        change_import(map, id, |import| import.is_paused = true);
        // The new generation shuts out a copy that has not noticed the end of its task.
        vm.spec.volumes().for_each(|volume| reserve_for_task(map, volume));
    }
    stays
}

/// Makes the next run copy a volume again, because it may have lost writes.
pub(crate) fn forget_progress(map: &mut ClusterMap, volume: VolumeId) {
    if let Some(id) = map.vm_with_disk(volume).filter(|vm| vm.unfinished_import.is_some()).map(|vm| vm.id) {
        change_import(map, id, |import| _ = import.checkpoints.remove(&volume));
    }
}

fn change_import(map: &mut ClusterMap, id: VmId, how: impl FnOnce(&mut UnfinishedImport)) {
    change(map, id, |vm| {
        if let Some(import) = &mut vm.unfinished_import {
            how(import.make_mut());
        }
    });
}
