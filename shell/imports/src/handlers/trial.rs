//! Tries the creation of an imported VM on a private copy of the map, and finds every obstacle that the cluster has.
//!
//! A creation stops at its first refusal. The trial therefore takes the refused wish out of the request, and tries again.

use crate::{Prepared, with_import_hint};
use holdfast_api::imports::ImportedVm;
use holdfast_api::vms::CreateVm;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, Command, TaskCommand, TaskId};
use holdfast_host::request::Context;
use holdfast_host::unix_seconds;
use holdfast_vms::blueprint::new_uuid;
use holdfast_vms::handlers::vm_creation::create_vm_with;
use std::sync::Arc;

const NO_SPACE: &str = "no-space";

/// The changes that each remove one kind of obstacle.
const CONCESSIONS: [fn(&mut CreateVm); 7] = [
    |vm| vm.name = format!("draft-{:x}", new_uuid()),
    |vm| {
        vm.uuid = None;
        vm.interfaces.iter_mut().flatten().for_each(|interface| interface.mac = None);
    },
    |vm| vm.overcommit = true,
    |vm| vm.settings.memory = None,
    |vm| {
        vm.settings.cpus = Some(1);
        vm.settings.cores_per_socket = None;
        vm.settings.cpu = None;
    },
    |vm| {
        vm.settings.uefi = Some(false);
        vm.settings.secure_boot = Some(false);
        vm.settings.tpm = Some(false);
    },
    |vm| {
        vm.pool = None;
        vm.copies = None;
    },
];

/// The result of a creation that has succeeded.
struct Created {
    map: Arc<ClusterMap>,
    warnings: Vec<String>,
}

/// The trial of one VM.
pub(super) struct Trial<'a> {
    pub(super) host: &'a Context,
    pub(super) map: &'a Arc<ClusterMap>,
    pub(super) vm: &'a Prepared,
    /// True if the map has earlier VMs of the same plan.
    pub(super) follows_planned_vms: bool,
}

impl Trial<'_> {
    /// Adds the obstacles and the warnings to `row`. Returns the map with the VM, if some form of it can be created.
    pub(super) async fn run(&self, row: &mut ImportedVm) -> Option<Arc<ClusterMap>> {
        let mut request = self.vm.request.clone();
        let mut concessions = Vec::from(CONCESSIONS);
        if request.name.is_empty() {
            concessions.remove(0)(&mut request);
        }

        let mut result = self.create(&request).await;
        loop {
            let error = match result {
                Ok(Created { map, warnings }) => {
                    row.warnings.extend(warnings);
                    row.warnings.extend(self.other_hardware(&map).filter(|_| row.obstacles.is_empty()));
                    return Some(map);
                }
                Err(error) => error,
            };
            let obstacle = self.with_hint(error.clone());
            if !row.obstacles.contains(&obstacle) {
                row.obstacles.push(obstacle);
            }
            // The space is checked last.
            if &*error.code == NO_SPACE {
                return None;
            }
            result = self.concede(&mut request, &mut concessions, &error).await?;
        }
    }

    /// Makes the first concession that removes `error`, and returns the result with it.
    async fn concede(
        &self,
        request: &mut CreateVm,
        concessions: &mut Vec<fn(&mut CreateVm)>,
        error: &ApiError,
    ) -> Option<Result<Created, ApiError>> {
        // A message may name the VM, so another name would seem to remove any obstacle.
        let essence = |error: &ApiError, name: &str| (error.code.clone(), error.message.replace(name, ""));
        for position in 0..concessions.len() {
            let mut changed = request.clone();
            concessions[position](&mut changed);
            let result = self.create(&changed).await;
            let remains = |other: &ApiError| {
                other == error || essence(other, &changed.name) == essence(error, &request.name)
            };
            if !result.as_ref().is_err_and(remains) {
                concessions.remove(position);
                *request = changed;
                return Some(result);
            }
        }
        None
    }

    async fn create(&self, request: &CreateVm) -> Result<Created, ApiError> {
        let trial = self.host.dry_run_on(self.map.clone());
        let task = create_vm_with(&trial, request.clone(), None, Some(self.vm.imported())).await?;
        let end = TaskCommand::End { task: TaskId(task.id), error: None, now: unix_seconds() };
        trial.propose(Command::Task(end)).await?;
        Ok(Created { map: trial.newest_map().await, warnings: task.warnings })
    }

    /// Returns a warning if the VM in `after` differs from the unfinished one that it replaces, as after a forgotten option.
    fn other_hardware(&self, after: &ClusterMap) -> Option<String> {
        let (id, _) = self.vm.run.as_ref()?.continues?;
        let differences = self.map.vms.get(&id)?.spec.differences_from(&after.vms.get(&id)?.spec);
        (!differences.is_empty()).then(|| {
            format!(
                "These differ from the earlier run: {}. Unless the original has changed, give the same options as then.",
                differences.join(", ")
            )
        })
    }

    fn with_hint(&self, error: ApiError) -> ApiError {
        if &*error.code == NO_SPACE && self.follows_planned_vms {
            return error.hint(
                "the earlier virtual machines count with the zeros in their disks; add space, or import those first",
            );
        }

        let request = &self.vm.request;
        let continued = self.vm.run.as_ref().and_then(|run| run.continues).map(|(vm, _)| vm);
        let has_uuid = |uuid| request.uuid == Some(holdfast_vm::uuid_text(uuid));
        let mut rivals = self.map.vms.values().filter(|vm| vm.name == request.name || has_uuid(vm.uuid));
        let rival = rivals.find(|vm| error.kind == ErrorKind::Conflict && Some(vm.id) != continued);
        match rival {
            Some(other) if other.paused_import().is_some() => error.hint(format!(
                "{0} is unfinished; to continue it, import from the same source and path as before, without another \
                 `name`; `holdfast vm rm {0}` discards it",
                other.name
            )),
            Some(other) if self.map.rollback_of(other).is_some_and(|it| it.task.is_none()) => error.hint(format!(
                "the disks of {0} are half written; if they are from an earlier import, run `holdfast vm rm {0}`",
                other.name
            )),
            _ => with_import_hint(error),
        }
    }
}
