//! Rehearsals, which prove a VM's last backup by booting a temporary copy of it (docs/design/backups.md#rehearsals).
//!
//! A rehearsal is a restore whose task owns the copy, so the copy is deleted however the task ends. A task that ends
//! without a verdict says nothing about the backup, and counts as postponed.

mod apply;

pub use apply::RehearsalCommand;
pub(crate) use apply::{note_plans, postpone, task_ended};

use crate::volumes::space::Room;
use crate::{
    ClusterMap, Disk, Moment, SHORTAGE_PERCENT, SpaceNeed, Subject, Task, TaskId, Uptime, Vm, volumes,
};
use alloc::{format, string::String};
use core::ops::RangeInclusive;
use holdfast_types::{Growing, HostId, VmId};
use serde::{Deserialize, Serialize};

/// Share of each disk, in percent, that a rehearsal leaves free. A rehearsal must never cause the deletion of recovery
/// points.
const HEADROOM_PERCENT: u64 = 2 * SHORTAGE_PERCENT;

/// The setting of a policy that rehearses its backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RehearsalPlan {
    pub every_seconds: u64,
    /// Time that a guest gets to boot.
    pub wait_seconds: u64,
}

impl RehearsalPlan {
    pub const DEFAULT_WAIT_SECONDS: u64 = holdfast_settings::REHEARSAL_WAIT_SECONDS;
    pub(crate) const WAIT_SECONDS: RangeInclusive<u64> = 1..=3600;
    pub(crate) const EVERY_SECONDS: RangeInclusive<u64> = 3600..=366 * 24 * 3600;
}

/// The parameters of a running rehearsal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rehearsing {
    pub original: VmId,
    /// The time of the backup's content.
    pub content: Moment,
    pub wait_seconds: u64,
    /// True if the map shows that the guest had an agent.
    pub had_agent: bool,
}

/// The finding of a rehearsal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BootVerdict {
    /// The guest agent answered.
    Booted,
    /// A guest without an agent loaded a system and kept running. Only its screen shows how far it got.
    Unconfirmed,
    Failed(String),
}

/// A rehearsal that has reached a verdict.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rehearsal {
    pub task: TaskId,
    pub ended: Moment,
    /// See [`Rehearsing::content`].
    pub content: Moment,
    pub verdict: BootVerdict,
    pub restore_seconds: u64,
    /// Time for which the guest ran.
    pub boot_seconds: u64,
    /// The host that has the picture of the screen, if there is one.
    pub picture_on: Option<HostId>,
}

impl Rehearsal {
    pub fn error(&self) -> Option<&String> {
        if let BootVerdict::Failed(error) = &self.verdict { Some(error) } else { None }
    }
}

/// The rehearsals of one VM's backups in one target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rehearsals {
    /// The time since which there is a backup, and a policy that rehearses it.
    pub planned_since: Option<Uptime>,
    pub last: Option<Growing<Rehearsal>>,
    /// The last rehearsal that did not fail.
    pub passed: Option<Growing<Rehearsal>>,
    /// The end and the error of the last task, if it reached no verdict.
    pub postponed: Option<(Uptime, String)>,
}

impl ClusterMap {
    /// Returns all VMs except a rehearsal's temporary copy, which is not entitled to a host and raises no alarms.
    pub fn real_vms(&self) -> impl Iterator<Item = &Growing<Vm>> {
        self.vms.values().filter(|vm| !vm.is_rehearsal)
    }

    /// Returns the task of the running rehearsal. A cluster has at most one.
    pub fn running_rehearsal(&self) -> Option<&Growing<Task>> {
        self.tasks.values().find(|task| task.ended.is_none() && task.work.rehearsal().is_some())
    }

    /// Returns the copy that a rehearsal has created.
    pub fn rehearsal_copy(&self, task: TaskId) -> Option<&Growing<Vm>> {
        let Subject::Vm(id) = self.tasks.get(&task)?.temporary.first()? else { return None };
        self.vms.get(id).filter(|vm| vm.is_rehearsal)
    }

    /// Returns the shortest interval and the longest wait of the policies that rehearse a subject in a target.
    pub fn rehearsal_plan(&self, subject: Subject, target: &str) -> Option<RehearsalPlan> {
        let Subject::Vm(_) = subject else { return None };
        let policies = self.backup_policies.values();
        let plans = policies
            .filter_map(|it| it.rehearsal.filter(|_| it.target == target && it.covers(self, subject)));
        plans.reduce(|a, b| RehearsalPlan {
            every_seconds: a.every_seconds.min(b.every_seconds),
            wait_seconds: a.wait_seconds.max(b.wait_seconds),
        })
    }

    /// Returns a message that names a disk which would have too little free space if the rehearsal `task` also wrote
    /// `need`.
    pub fn rehearsal_shortage(&self, task: TaskId, need: &SpaceNeed) -> Option<String> {
        let copy = self.rehearsal_copy(task)?;
        let mut room = Room::new(self);
        room.promise_all(need);
        let is_short = |disk: &&Disk| {
            disk.free.saturating_sub(room.promised(disk.id)) < disk.size / 100 * HEADROOM_PERCENT
        };
        let segments = copy.spec.volumes().flat_map(|volume| self.segments_of(volume));
        let disk =
            segments.flat_map(|it| &it.members).filter_map(|it| self.disks.get(&it.disk)).find(is_short)?;
        Some(format!(
            "the copy would leave less than {HEADROOM_PERCENT} % of disk {} on {} free",
            disk.path,
            self.host_name(disk.host)
        ))
    }
}

/// Returns the name of the copy that the rehearsal `task` makes of a VM.
pub fn rehearsal_name(original: &str, task: TaskId) -> String {
    volumes::names::fit(original, &format!("-rehearsal-{}", task.0))
}
