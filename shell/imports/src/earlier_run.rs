//! Finds the data of an earlier run that an import can keep (docs/design/vms.md#runs).

use holdfast_api::imports::ImportVms;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{Checkpoint, ClusterMap, ImportRun, Vm, Volume};

/// The run that is being prepared, and the unfinished VM that it continues.
pub(super) struct Continuation<'a> {
    map: &'a ClusterMap,
    earlier: Option<&'a Vm>,
    run: ImportRun,
}

impl<'a> Continuation<'a> {
    pub(super) fn new(map: &'a ClusterMap, earlier: Option<&'a Vm>, is_warm: bool) -> Self {
        let continues = earlier.and_then(|vm| Some((vm.id, vm.creation_task?)));
        Self { map, earlier, run: ImportRun { is_warm, continues, ..ImportRun::default() } }
    }

    /// Returns the checkpoints that no disk has taken.
    fn unused(&self) -> impl Iterator<Item = (&'a Volume, &'a Checkpoint)> {
        let all = self.earlier.and_then(Vm::paused_import).into_iter().flat_map(|import| &import.checkpoints);
        let unused = all.filter(|(volume, _)| !self.run.kept.values().any(|kept| kept == *volume));
        unused.filter_map(|(volume, checkpoint)| Some((self.map.volumes.get(volume)?, checkpoint)))
    }

    fn volume_for(&self, size: u64, layers: &[u64]) -> Option<(&'a Volume, &'a Checkpoint)> {
        self.unused().find(|(volume, copied)| volume.size == size && copied.continues_in(layers))
    }

    /// Returns the part of a disk with these `layers` that an earlier run has copied.
    pub(super) fn find(&self, size: u64, layers: &[u64]) -> Checkpoint {
        self.volume_for(size, layers).map(|(_, copied)| copied.clone()).unwrap_or_default()
    }

    /// Gives the disk in `slot` the volume of [`Self::find`], if there is one.
    pub(super) fn keep(&mut self, slot: u8, size: u64, layers: &[u64]) {
        if let Some((volume, _)) = self.volume_for(size, layers) {
            self.run.kept.insert(slot, volume.id);
        }
    }

    pub(super) fn keeps_data(&self) -> bool {
        !self.run.kept.is_empty()
    }

    /// Returns a sentence for each volume whose data is no longer of use.
    pub(super) fn warnings(&self) -> Vec<String> {
        let warning = |(volume, _): (&Volume, _)| {
            format!(
                "The data that an earlier run has copied to {} is discarded, because that disk has changed or is gone. \
                 Deleting a VMware snapshot has this effect. The disk is copied again from its start.",
                volume.name
            )
        };
        self.unused().map(warning).collect()
    }

    /// Fails if the request wants the kept volumes elsewhere than they are.
    pub(super) fn check_placement(&self, request: &ImportVms) -> Result<(), ApiError> {
        for volume in self.run.kept.values().filter_map(|volume| self.map.volumes.get(volume)) {
            let field = if request.pool.as_ref().is_some_and(|pool| *pool != volume.pool) {
                "pool"
            } else if request.copies.is_some_and(|copies| copies != volume.copies) {
                "copies"
            } else {
                continue;
            };
            let what = format!(
                "an earlier run has given {} the pool {} and {} copies",
                volume.name, volume.pool, volume.copies
            );
            let name = self.earlier.map_or("", |vm| &vm.name);
            let hint =
                format!("omit `{field}` to continue that run, or discard it with `holdfast vm rm {name}`");
            return Err(ApiError::new(ErrorKind::Conflict, what).hint(hint).field(field));
        }
        Ok(())
    }

    pub(crate) fn into_run(self) -> Option<ImportRun> {
        Some(self.run)
    }
}
