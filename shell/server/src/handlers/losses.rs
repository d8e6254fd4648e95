//! Converts the references that end with a deletion for its answer.

use crate::context::Context;
use holdfast_api::losses::{Loss, LossType};
use holdfast_cluster::{ClusterMap, Subject};
use holdfast_director::references::{self, Holder, Reference};

impl Context {
    /// Returns the losses from the deletion of a VM or volume. `before` is a map that still has it.
    pub(super) fn losses_of(&self, before: &ClusterMap, subject: Subject) -> Vec<Loss> {
        self.show_losses(before, references::to_subject(before, subject))
    }

    /// Converts references, except those of VMs that the caller may not see.
    pub(super) fn show_losses(&self, before: &ClusterMap, references: Vec<Reference>) -> Vec<Loss> {
        let visible = self.visible(before);
        let show = |Reference { holder, name, text }| {
            let loss_type = match holder {
                Holder::BackupPolicy => LossType::BackupPolicy,
                Holder::SnapshotSchedule => LossType::SnapshotSchedule,
                Holder::Rule => LossType::Rule,
                Holder::StartOrder(vm) if !visible.has(Subject::Vm(vm)) => return None,
                Holder::StartOrder(_) => LossType::StartOrder,
                Holder::BinEntry => LossType::BinEntry,
                Holder::Template => LossType::Template,
            };
            Some(Loss { loss_type, name, text })
        };
        references.into_iter().filter_map(show).collect()
    }
}
