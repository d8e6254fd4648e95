//! Plays the restores and the starts of a site on the plan's copy of the map, with the commands and checks of the real ones.
//!
//! A backup states how much data each disk has, but not where. The trial spreads that data evenly over the disk.

use super::origins::Shareable;
use super::parts::Part;
use super::plan::Planner;
use super::some_names;
use crate::losses::check_retention;
use crate::restore::check_nothing_missing;
use holdfast_api::ApiError;
use holdfast_api::size::show;
use holdfast_backup_core::site::LatestBackup;
use holdfast_cluster::{
    BackupCommand, BackupWork, ClusterMap, Command, CommandResult, DesiredState, NewSnapshot, Restored,
    SnapshotCommand, SpaceNeed, Subject, TaskCommand, TaskId, UnixSeconds, Vm, apply,
};
use holdfast_director::fit::{Starts, play_starts};
use holdfast_director::vms::PendingReason;
use holdfast_host::rejection::{TypedResult, rejected, unexpected_result};
use holdfast_types::{SnapshotId, SnapshotKind, VmId, VolumeId};
use holdfast_vms::snapshots::IMAGE_SNAPSHOT;
use std::collections::BTreeMap;

/// The reason why the restore of an object would fail.
pub(super) enum Failure {
    /// A disk cannot take the data.
    NoSpace,
    /// The backup lacks blocks. The text names it, and the way out.
    LacksBlocks(String),
    Refused(ApiError),
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        Self::Refused(error)
    }
}

/// Begins a restore in `map`, and returns its task.
pub(super) fn begin_restore(map: &mut ClusterMap, target: &str, new: Restored) -> Result<TaskId, ApiError> {
    let (backup, task, now) = Default::default();
    let command =
        BackupCommand::Restore { target: target.into(), backup, new, accept_loss: false, task, now };
    apply(map, Command::Backup(command)).map_err(rejected)?.into_task()
}

/// Ends a task in `map`. After a failure, the object that it has created is gone.
pub(super) fn end_task(map: &mut ClusterMap, task: TaskId, has_failed: bool) {
    let end = TaskCommand::End { task, error: has_failed.then(String::new), now: UnixSeconds::default() };
    // This fails only for a task that is gone.
    let _ = apply(map, Command::Task(end));
}

/// Turns the disks of `new` into clones where that is possible, and takes the snapshots for them in `map`.
pub(super) fn share_origins(map: &mut ClusterMap, part: &Part, new: &mut Restored) -> Result<(), ApiError> {
    for disk in part.shareable_disks(map, new) {
        let snapshot = disk.snapshot.map_or_else(|| take_snapshot(map, &disk), Ok)?;
        disk.clone_from_snapshot(new, snapshot);
    }
    Ok(())
}

fn take_snapshot(map: &mut ClusterMap, disk: &Shareable) -> Result<SnapshotId, ApiError> {
    let subject = Subject::Volume(disk.volume);
    let (name, kind) =
        if disk.is_of_image { (IMAGE_SNAPSHOT, SnapshotKind::Manual) } else { ("", SnapshotKind::Origin) };
    let new =
        NewSnapshot { subject, name: name.into(), description: None, kind, now: UnixSeconds::default() };
    let begun = apply(map, Command::Snapshot(SnapshotCommand::Begin(new.into()))).map_err(rejected)?;
    let CommandResult::Snapshots(snapshots) = begun else { return Err(unexpected_result()) };

    let taken = snapshots.first().copied().ok_or_else(unexpected_result)?;
    let finish = SnapshotCommand::Finish { subject, snapshots, was_frozen: false };
    apply(map, Command::Snapshot(finish)).map(|_| taken).map_err(rejected)
}

fn lacking_backup(name: &str, latest: &LatestBackup) -> String {
    let backup = &latest.backup;
    let way_out = match &latest.last_whole {
        Some(whole) => format!(
            "Backup {0:.8} of {1} is whole: leave {name} out with `except`, and then run `holdfast backup restore {0:.8}`",
            whole.id,
            jiff::Timestamp::from_second(whole.created.cast_signed()).unwrap_or_default()
        ),
        None => "No earlier backup is whole: leave it out with `except`".into(),
    };
    format!(
        "Backup {:.8} of {name} lacks {}, which the site had lost. {way_out}, or get zeros in their place with \
         `accept_loss`.",
        backup.id,
        show(backup.missing_bytes)
    )
}

impl Planner<'_> {
    /// Plays a whole restore. Returns the VM, if it has created one.
    pub fn play_restore(&mut self, part: &Part, new: Restored) -> Result<Option<VmId>, Failure> {
        if let Restored::Image(image) = &new {
            // The stand-in of an image makes way for it.
            self.map.images.remove(&image.name);
        }

        let before = self.map.clone();
        let task = begin_restore(&mut self.map, self.target, new)?;
        let vm = self.map.vms.values().rfind(|vm| vm.creation_task == Some(task)).map(|vm| vm.id);
        let kept = check_retention(&before, &self.map, self.target, &self.histories);
        let filled = kept.map_err(Failure::from).and_then(|()| self.play_filling(part, task));
        end_task(&mut self.map, task, filled.is_err());
        filled?;

        if let Some(vm) = vm {
            for command in part.protections(&self.map, Subject::Vm(vm))? {
                apply(&mut self.map, command).map_err(rejected)?;
            }
        }
        Ok(vm)
    }

    /// Plays the checks that a restore makes before its first write, and then takes its space.
    fn play_filling(&mut self, part: &Part, task: TaskId) -> Result<(), Failure> {
        let volumes: Vec<(VolumeId, u16)> = match self.map.backup_job(task).map(|job| &job.work) {
            Some(BackupWork::Restore { volumes, .. }) => volumes.clone(),
            _ => Vec::new(),
        };
        let Some(latest @ LatestBackup { manifest: Ok(manifest), .. }) = &part.latest else { return Ok(()) };

        if check_nothing_missing(manifest, &volumes).is_err() {
            if !self.request.accept_loss {
                return Err(Failure::LacksBlocks(lacking_backup(&part.object.name, latest)));
            }
            self.warn_of(&part.object.name, "These get zeros in place of the blocks that the site had lost");
        }

        let mut need = SpaceNeed::default();
        for (id, position) in volumes {
            let volume = &self.map.volumes[&id];
            need.add_evenly(volume, part.bytes_needed(position, volume.size, self.map.is_clone(id)));
        }
        self.map.check_space(&need).map_err(|_| Failure::NoSpace)?;
        self.map.assume_written(&need);
        Ok(())
    }

    /// Plays the start of the VMs that ran at the site. Leaves out each new rule that would allow one of them no host, and warns
    /// of those that find no host all the same.
    pub fn play_starts(&mut self, ran: &[VmId], now: UnixSeconds) {
        let Starts { pending, exposed } = loop {
            // A VM that has run here and is off now was stopped on purpose.
            let may_start = |vm: &&Vm| vm.wanted == DesiredState::Running || vm.ended.is_none();
            let vms = ran.iter().filter_map(|id| self.map.vms.get(id)).map(|vm| &**vm);
            let starts = play_starts(&self.map, &Vec::from_iter(vms.filter(may_start)), now);

            let bans = starts.pending.values().filter_map(|reason| match reason {
                // A host that the rules allow may return, or get room.
                PendingReason::Rule { bans, allowed, .. } if allowed.is_empty() => Some(bans.keys()),
                _ => None,
            });
            let banning = bans.flatten().find(|rule| self.new_rules.contains_key(*rule)).cloned();
            match banning {
                Some(rule) => self.leave_out_rule(&rule),
                None => break starts,
            }
        };

        let mut names_by_reason = BTreeMap::<String, Vec<String>>::new();
        for (vm, reason) in pending {
            names_by_reason
                .entry(reason.describe(&self.map))
                .or_default()
                .push(self.map.vms[&vm].name.clone());
        }
        for (reason, names) in names_by_reason {
            self.warn(format!(
                "These VMs ran, but would stay off here: {}. For each, {reason}.",
                some_names(&names)
            ));
        }

        if let Some(unit) = exposed {
            self.warn(format!(
                "With the VMs that ran, the cluster could not restart all VMs if {unit} failed."
            ));
        }
    }
}
