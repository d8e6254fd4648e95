//! Builds the command and the answer of a deletion.

use super::Context;
use crate::unix_seconds;
use holdfast_api::bin::{self as api, Deleted, HolderType};
use holdfast_api::losses::{Loss, LossType};
use holdfast_cluster::{
    BinCommand, ClusterMap, Holder, Holders, Reach, Role, SingleCommand, Subject, VmCommand, VolumeCommand,
};
use holdfast_director::references::{self, Reference};
use holdfast_types::VolumeId;
use std::collections::BTreeSet;

impl Context {
    /// Returns the losses from the deletion of a VM or volume. `before` is a map that still has it.
    pub fn losses_of(&self, before: &ClusterMap, subject: Subject) -> Vec<Loss> {
        self.show_losses(before, references::to_subject(before, subject))
    }

    /// Converts references, except those of VMs that the caller may not see.
    pub fn show_losses(&self, before: &ClusterMap, references: Vec<Reference>) -> Vec<Loss> {
        let visible = self.visible(before);
        let show = |Reference { holder, name, text }| {
            let loss_type = match holder {
                references::Holder::BackupPolicy => LossType::BackupPolicy,
                references::Holder::SnapshotSchedule => LossType::SnapshotSchedule,
                references::Holder::Rule => LossType::Rule,
                references::Holder::StartOrder(vm) if !visible.has(Subject::Vm(vm)) => return None,
                references::Holder::StartOrder(_) => LossType::StartOrder,
                references::Holder::BinEntry => LossType::BinEntry,
                references::Holder::Template => LossType::Template,
            };
            Some(Loss { loss_type, name, text })
        };
        references.into_iter().filter_map(show).collect()
    }

    /// Returns the command that deletes a subject, or moves it to the bin.
    pub fn delete_command(subject: Subject, is_permanent: bool) -> SingleCommand {
        match subject {
            Subject::Volume(volume) if is_permanent => {
                SingleCommand::Volume(VolumeCommand::Delete { volume })
            }
            Subject::Vm(vm) if is_permanent => SingleCommand::Vm(VmCommand::Delete { vm }),
            _ => SingleCommand::Bin(BinCommand::Add { subject, now: unix_seconds() }),
        }
    }

    /// Reports where deleted volumes are, and what holds their space. Also updates the local map, so that the next
    /// request to this host no longer finds them.
    pub async fn show_deleted(&self, volumes: &[VolumeId]) -> Deleted {
        let map = self.newest_map().await;
        let found =
            map.bin.iter().find(|(_, entry)| volumes.iter().any(|volume| entry.volumes.contains(volume)));
        let held_by = api_holders(&map, &Holders::new(&map).of_volumes(volumes));
        let bin_entry = found.map(|(id, _)| *id);
        let may_restore = |id| Reach::new(&map, &self.caller().rights, Role::Admin).has_bin_entry(id);
        let restore_needs_admin = bin_entry.is_some_and(|id| !may_restore(id));
        Deleted { bin_entry, held_by, restore_needs_admin, losses: Vec::new() }
    }
}

pub fn api_holders(map: &ClusterMap, holders: &BTreeSet<Holder>) -> Vec<api::Holder> {
    let show = |holder: &Holder| {
        let (holder_type, name) = match *holder {
            Holder::Clone(volume) => (HolderType::Clone, map.export_name(volume)?),
            Holder::Snapshot(id) => (HolderType::Snapshot, map.export_name(id.export_id())?),
            Holder::BinEntry(id) => (HolderType::BinEntry, map.bin.get(&id)?.name.clone()),
        };
        Some(api::Holder { holder_type, name })
    };
    holders.iter().filter_map(show).collect()
}
