//! The record of a task.

use crate::{BackupJob, SpaceNeed};
use crate::{BackupWork, Subject};
use alloc::{string::String, vec::Vec};
use holdfast_types::{Growing, HostId, ProcessIncarnation, UnixSeconds, VmId, VolumeId};
use serde::{Deserialize, Serialize};

/// The ID of a task. The control plane assigns IDs from 1 and never reuses them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TaskId(pub u64);

/// A long-running operation that executes on one host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    pub id: TaskId,
    /// Human-readable description, such as "copy image tiny to the disk of virtual machine web".
    pub description: String,
    /// The host that executes the task.
    pub host: HostId,
    /// The daemon incarnation that executes the task. The task ends when this incarnation does.
    pub run: ProcessIncarnation,
    pub started: UnixSeconds,
    /// The time when the task ended. `None` while it is in progress.
    pub ended: Option<UnixSeconds>,
    /// The error message. `None` unless the task failed.
    pub error: Option<String>,
    /// Name of the requester. `None` if the cluster started the task itself.
    pub actor: Option<String>,
    /// The operation that the host must execute.
    pub work: TaskWork,
    /// The result as JSON. `None` if there is none.
    pub result: Option<String>,
    /// The sizes to which the task will make the copies of segments grow. The claim ends with the task.
    pub claim: Option<Growing<SpaceNeed>>,
    /// True if an admin started the task. Only an admin may then cancel it.
    pub is_by_admin: bool,
    /// The VMs and volumes that are deleted when the task ends, however it ends.
    pub temporary: Vec<Subject>,
    /// True if the task was cancelled. It then has an error too, because its work is not done.
    pub is_cancelled: bool,
    /// The cause of the failure, if it has a code of its own.
    pub error_code: Option<String>,
    /// The object that the task has made or worked on, as it was when the task succeeded.
    pub object: Option<TaskObject>,
}

/// A VM, a volume or an image. The ID of an image is that of its volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskObject {
    pub kind: TaskObjectKind,
    pub id: u64,
    pub name: String,
}

/// The kind of a [`TaskObject`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskObjectKind {
    Vm,
    Volume,
    Image,
}

/// The operation that a task performs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskWork {
    /// The task fills the disks of a new VM.
    CreateVm(VmId),
    /// The task fills the image whose `creation_task` it is.
    CreateImage,
    /// The task sends the memory of a VM.
    Migrate(VmId),
    /// The task compares the copies of a volume.
    Check(VolumeId),
    /// The task returns volumes to a snapshot. The details are in [`crate::ClusterMap::rollbacks`].
    Rollback(Subject),
    /// The task uses a backup target.
    Backup(BackupJob),
    /// The task copies the blocks that a clone inherits.
    Flatten(VolumeId),
    /// The task tests the hosts, disks and links, and boots this guest.
    TestCluster(TestGuest),
    /// The task imports VMs, or plans an import. Only the daemon that got the request knows the source.
    Import {
        /// The random ID of the request.
        request: u128,
        /// The digest of the request without its secrets, by which a repetition finds the task.
        digest: u64,
    },
    /// The task compares the copies of the segments with these ascending indexes. Since format 55.
    CheckSegments(VolumeId, Vec<u32>),
    /// The task prepares the guest of a VM for the task `import`. It holds the volumes as a rollback does. Since format 55.
    PrepareGuest { vm: VmId, import: TaskId },
}

/// The temporary VM of a cluster's test.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestGuest {
    /// The name of the image from which it boots.
    pub image: String,
    /// Its memory in bytes. `None` selects the default of a new VM.
    pub memory: Option<u64>,
    pub uefi: bool,
}

impl TaskWork {
    /// Returns the object that the task works on. For a restore, this is the first volume, and for a
    /// rehearsal the original.
    pub fn subject(&self) -> Option<Subject> {
        if let Some(order) = self.rehearsal() {
            return Some(Subject::Vm(order.original));
        }
        match *self {
            Self::CreateVm(vm) | Self::Migrate(vm) | Self::PrepareGuest { vm, .. } => Some(Subject::Vm(vm)),
            Self::Check(volume) | Self::CheckSegments(volume, _) | Self::Flatten(volume) => {
                Some(Subject::Volume(volume))
            }
            Self::Rollback(subject)
            | Self::Backup(BackupJob { work: BackupWork::Store { subject, .. }, .. }) => Some(subject),
            Self::Backup(BackupJob { work: BackupWork::Restore { ref volumes, .. }, .. }) => {
                volumes.first().map(|(volume, _)| Subject::Volume(*volume))
            }
            Self::CreateImage | Self::Backup(_) | Self::TestCluster(_) | Self::Import { .. } => None,
        }
    }

    /// Returns the parameters of the rehearsal, if the task rehearses a backup.
    pub fn rehearsal(&self) -> Option<crate::Rehearsing> {
        let Self::Backup(BackupJob { work: BackupWork::Restore { state, .. }, .. }) = self else {
            return None;
        };
        state.rehearsal
    }

    /// Returns the guest, if the task tests the cluster.
    pub fn test_guest(&self) -> Option<&TestGuest> {
        if let Self::TestCluster(guest) = self { Some(guest) } else { None }
    }
}

/// Time in seconds for which the result of a volume's check counts as recent.
const CHECK_VALID_SECONDS: u64 = 24 * 3600;

impl crate::ClusterMap {
    /// Returns the test of the cluster that is running, if any.
    pub fn cluster_test(&self) -> Option<&Growing<Task>> {
        self.tasks.values().find(|task| task.ended.is_none() && task.work.test_guest().is_some())
    }

    /// Returns the object that a task makes or works on. A task that has ended in format 54 has no record of it, and
    /// finds only a VM or volume that still exists.
    pub fn object_of_task(&self, task: &Task) -> Option<TaskObject> {
        if task.object.is_some() {
            return task.object.clone();
        }
        let is_restore =
            matches!(task.work, TaskWork::Backup(BackupJob { work: BackupWork::Restore { .. }, .. }));
        if is_restore && task.ended.is_some() {
            // Nothing tells any more whether the task has made a VM or a volume.
            return None;
        }
        if let Some(image) = self.images.values().find(|image| image.creation_task == Some(task.id)) {
            return Some(TaskObject {
                kind: TaskObjectKind::Image,
                id: image.volume.0,
                name: image.name.clone(),
            });
        }

        // The work of a restore lists only volumes, also if they are those of a new VM.
        let new_vm =
            self.vms.values().find(|vm| vm.creation_task == Some(task.id)).map(|vm| Subject::Vm(vm.id));
        let in_place = match &task.work {
            TaskWork::Backup(BackupJob { work: BackupWork::Restore { state, .. }, .. }) => state.in_place,
            _ => None,
        };
        let subject = new_vm.or(in_place).or(task.work.subject())?;
        let name = self.name_of(subject)?.into();
        Some(match subject {
            Subject::Vm(id) => TaskObject { kind: TaskObjectKind::Vm, id: id.0, name },
            Subject::Volume(id) => TaskObject { kind: TaskObjectKind::Volume, id: id.0, name },
            Subject::Image(id) => TaskObject { kind: TaskObjectKind::Image, id: id.0, name },
        })
    }

    /// Returns the volumes that a running task fills or overwrites.
    pub(crate) fn volumes_written_by(&self, task: &Task) -> Vec<VolumeId> {
        match &task.work {
            TaskWork::CreateVm(vm) => self.volumes_of(Subject::Vm(*vm)),
            TaskWork::CreateImage => {
                let images = self.images.values().filter(|image| image.creation_task == Some(task.id));
                images.flat_map(|image| image.volumes()).collect()
            }
            TaskWork::Rollback(_) | TaskWork::PrepareGuest { .. } => {
                self.rollbacks_by(task.id).map(|(volume, _)| volume).collect()
            }
            TaskWork::Backup(BackupJob { work: BackupWork::Restore { volumes, .. }, .. }) => {
                volumes.iter().map(|(volume, _)| *volume).collect()
            }
            TaskWork::Backup(_)
            | TaskWork::Migrate(_)
            | TaskWork::Check(_)
            | TaskWork::CheckSegments(..)
            | TaskWork::Flatten(_)
            | TaskWork::TestCluster(_)
            | TaskWork::Import { .. } => Vec::new(),
        }
    }

    /// Returns the result of the volume's last check, if that is recent. With `needed`, a check of only these segments
    /// counts too.
    pub fn recent_check(&self, volume: VolumeId, needed: Option<&[u32]>, now: UnixSeconds) -> Option<&str> {
        let suffices = |work: &TaskWork| match (work, needed) {
            (TaskWork::Check(of), _) => *of == volume,
            (TaskWork::CheckSegments(of, checked), Some(needed)) => {
                *of == volume && needed.iter().all(|index| checked.binary_search(index).is_ok())
            }
            _ => false,
        };

        let last = self.tasks.values().rfind(|task| suffices(&task.work) && task.result.is_some())?;
        last.result
            .as_deref()
            .filter(|_| last.ended.is_some_and(|ended| now.0.saturating_sub(ended.0) < CHECK_VALID_SECONDS))
    }
}

/// A task to be started. The command that starts it determines its work.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTask {
    /// Human-readable description of the task.
    pub description: String,
    /// The host that executes the task.
    pub host: HostId,
    /// The daemon incarnation that executes the task.
    pub run: ProcessIncarnation,
    /// See [`Task::actor`].
    pub actor: Option<String>,
    /// See [`Task::is_by_admin`].
    pub is_by_admin: bool,
}
