//! VMs of the fake cluster: one running and one pending. An action such as stop returns the VM in its new
//! state, but the change is not stored.

use super::{CHECK, FIXED_TIME_MS, Fake, answer};
use crate::backend::Answer;
use crate::bin::Deleted;
use crate::console::Console;
use crate::diagnosis::{Diagnoses, Diagnosis, IncidentQuery, LogBundle};
use crate::error::ApiError;
use crate::ha::{Disarm, HaStatus, HighAvailability, HostLoss};
use crate::images::{AddImage, Image, Images};
use crate::list::{List, ListQuery};
use crate::maintenance::{Maintenance, Maintenances, SetMaintenance, VmRelocation};
use crate::stats::{Chart, Line, Statistics, Stats, StatsQuery, Unit};
use crate::tasks::{Progress, Task, TaskState, Tasks, Wait};
use crate::vm_devices::{
    AddVmDisk, ChangeInterface, ChangeVm, ChangeVmDisk, RemoveVmDisk, VmAfterDetach, VmDevices,
};
use crate::vms::{
    CreateInterface, CreateVm, DeleteVm, FreezeVm, Frozen, MigrateVm, Vm, VmAction, VmDisk, VmSettings,
    VmState, Vms,
};
use crate::watch::{ObjectType, Watch, WatchEvent, WatchEventStream};
use crate::why::{Claim, Evidence, Explanation, MissingEvidence, Source, Verdict, Why, WhyQuery};
use futures::stream::{self, StreamExt};

fn some_vms() -> Vec<Vm> {
    let vm = |name: &str, state, reason: Option<&str>, node| Vm {
        name: name.into(),
        id: 1,
        uuid: "7".repeat(32),
        state,
        reason: reason.map(String::from),
        node,
        generation: 40,
        settings: VmSettings { memory: 256 << 20, boot: Vec::new(), ..VmSettings::default() },
        image: Some("tiny".into()),
        disks: vec![VmDisk { volume: name.into(), size: 64 << 20, ..VmDisk::default() }],
        created_ms: FIXED_TIME_MS,
        ..Vm::default()
    };
    let waits = Some("no host has 256 MiB of memory free for it");
    vec![vm("mail", VmState::Pending, waits, None), vm("web", VmState::Running, None, Some(2))]
}

pub(super) fn a_task(what: String) -> Task {
    let progress = Some(Progress { done_bytes: 64 << 20, total_bytes: 64 << 20 });
    let (state, ended_ms) = (TaskState::Done, Some(FIXED_TIME_MS + 900));
    Task {
        id: 7,
        description: what,
        node: 1,
        state,
        progress,
        started_ms: FIXED_TIME_MS,
        ended_ms,
        error: None,
        actor: Some("operator".into()),
        result: None,
    }
}

fn find(name: &str) -> Result<Vm, ApiError> {
    let found = some_vms().into_iter().find(|vm| vm.name == name);
    found.ok_or_else(|| ApiError::not_found("virtual machine", name))
}

impl Vms for Fake {
    fn vms(&self, query: ListQuery) -> Answer<'_, List<Vm>> {
        answer(query.page(some_vms(), 12, |vm| vm.name.clone()))
    }
    fn vm(&self, name: String) -> Answer<'_, Vm> {
        answer(find(&name))
    }
    fn create_vm(&self, request: CreateVm) -> Answer<'_, Task> {
        answer(Ok(a_task(format!(
            "copy image {} to the disk of {}",
            request.image.unwrap_or_default(),
            request.name
        ))))
    }
    fn delete_vm(&self, name: String, request: DeleteVm) -> Answer<'_, Deleted> {
        answer(find(&name).map(|_| Deleted { bin_entry: (!request.now).then_some(41), held_by: Vec::new() }))
    }
    fn act_on_vm(&self, name: String, action: VmAction) -> Answer<'_, Vm> {
        let state = match action {
            VmAction::Start | VmAction::Reset => VmState::Running,
            VmAction::Shutdown => VmState::ShuttingDown,
            VmAction::Stop => VmState::Stopped,
        };
        answer(find(&name).map(|vm| Vm { state, ..vm }))
    }
    fn migrate_vm(&self, name: String, _request: MigrateVm) -> Answer<'_, Task> {
        answer(
            find(&name)
                .map(|vm| a_task(format!("migrate virtual machine {} from node 2 to node 3", vm.name))),
        )
    }
    /// Returns a console that echoes its input.
    fn vm_console(&self, name: String) -> Answer<'_, Console> {
        answer(find(&name).map(|_| {
            let (near, far) = tokio::io::duplex(1024);
            tokio::spawn(async move {
                let (mut typed, mut shown) = tokio::io::split(far);
                tokio::io::copy(&mut typed, &mut shown).await
            });
            Box::new(near) as Console
        }))
    }
    fn freeze_vm(&self, name: String, _request: FreezeVm) -> Answer<'_, Frozen> {
        answer(find(&name).map(|_| Frozen { file_systems: 1 }))
    }
    fn thaw_vm(&self, name: String) -> Answer<'_, Frozen> {
        answer(find(&name).map(|_| Frozen { file_systems: 1 }))
    }
    fn vm_screen(&self, name: String) -> Answer<'_, Console> {
        self.vm_console(name)
    }
}

/// Stub implementation that checks only that the VM exists. Changes are neither validated nor stored.
impl VmDevices for Fake {
    fn change_vm(&self, name: String, request: ChangeVm) -> Answer<'_, Vm> {
        answer(find(&name).map(|vm| Vm { settings: vm.settings.patched(&request.settings), ..vm }))
    }
    fn add_vm_disk(&self, name: String, _request: AddVmDisk) -> Answer<'_, Vm> {
        answer(find(&name))
    }
    fn change_vm_disk(&self, name: String, _volume: String, _request: ChangeVmDisk) -> Answer<'_, Vm> {
        answer(find(&name))
    }
    fn remove_vm_disk(
        &self,
        name: String,
        _volume: String,
        _request: RemoveVmDisk,
    ) -> Answer<'_, VmAfterDetach> {
        answer(find(&name).map(|vm| VmAfterDetach { vm, deleted: None }))
    }
    fn add_vm_interface(&self, name: String, _request: CreateInterface) -> Answer<'_, Vm> {
        answer(find(&name))
    }
    fn change_vm_interface(&self, name: String, _mac: String, _request: ChangeInterface) -> Answer<'_, Vm> {
        answer(find(&name))
    }
    fn remove_vm_interface(&self, name: String, _mac: String) -> Answer<'_, Vm> {
        answer(find(&name))
    }
}

impl Images for Fake {
    fn images(&self, query: ListQuery) -> Answer<'_, List<Image>> {
        let (name, volume, source) = ("tiny".to_owned(), "image-tiny".into(), "/srv/tiny.img".into());
        let image = Image {
            name,
            size: 32 << 20,
            volume,
            source,
            checksum: None,
            task: None,
            created_ms: FIXED_TIME_MS,
        };
        answer(query.page(vec![image], 12, |image| image.name.clone()))
    }
    fn add_image(&self, request: AddImage) -> Answer<'_, Task> {
        answer(Ok(a_task(format!("make image {}", request.name))))
    }
    fn delete_image(&self, _name: String) -> Answer<'_, Deleted> {
        answer(Ok(Deleted::default()))
    }
}

impl Tasks for Fake {
    fn tasks(&self, query: ListQuery) -> Answer<'_, List<Task>> {
        answer(query.page(vec![a_task("make image tiny".into())], 12, |task| format!("{:020}", task.id)))
    }
    fn task(&self, id: u64, _wait: Wait) -> Answer<'_, Task> {
        if id == CHECK {
            return answer(Ok(self.state().checked.clone()));
        }
        answer(Ok(a_task("make image tiny".into())))
    }
    fn cancel_task(&self, _id: u64) -> Answer<'_, Task> {
        let error = Some("cancelled".to_owned());
        answer(Ok(Task { state: TaskState::Failed, error, ..a_task("make image tiny".into()) }))
    }
}

impl Maintenances for Fake {
    fn maintenance(&self, _node: String) -> Answer<'_, Maintenance> {
        answer(Ok(Maintenance { node: 2, since_ms: Some(FIXED_TIME_MS), ..Maintenance::default() }))
    }
    fn maintain(&self, _node: String, request: SetMaintenance) -> Answer<'_, Maintenance> {
        let is_done = request.on && !self.caller.dry_run;
        let leaving = |vm: &str, to, why: Option<&str>| VmRelocation {
            vm: vm.into(),
            to,
            task: None,
            reason: why.map(String::from),
        };
        let why = "node 3: it has 100 MiB of memory free, not 256";
        let vms = vec![leaving("mail", None, Some(why)), leaving("web", Some(3), None)];
        let since_ms = is_done.then_some(FIXED_TIME_MS);
        answer(Ok(Maintenance { node: 2, since_ms, vms, ..Maintenance::default() }))
    }
}

impl HighAvailability for Fake {
    fn ha(&self) -> Answer<'_, HaStatus> {
        let why = Some("no host has 256 MiB of memory free for it".to_owned());
        let vms = vec![VmRelocation { vm: "web".into(), reason: why, ..VmRelocation::default() }];
        answer(Ok(HaStatus { unprotected_vms: vec![HostLoss { node: 2, vms }], ..HaStatus::default() }))
    }
    fn what_if(&self, _node: String) -> Answer<'_, HostLoss> {
        let vms = vec![VmRelocation { vm: "web".into(), to: Some(3), ..VmRelocation::default() }];
        answer(Ok(HostLoss { node: 2, vms }))
    }
    fn disarm(&self, request: Disarm) -> Answer<'_, HaStatus> {
        let disarmed_until_ms = (request.seconds > 0).then_some(FIXED_TIME_MS + request.seconds * 1000);
        answer(Ok(HaStatus { disarmed_until_ms, ..HaStatus::default() }))
    }
}

impl Diagnoses for Fake {
    fn logs(&self, node: String, _: IncidentQuery) -> Answer<'_, LogBundle> {
        answer(Err(ApiError::new(crate::ErrorKind::Unreachable, format!("node {node} is down"))))
    }
    fn diagnosis(&self, _: IncidentQuery) -> Answer<'_, Diagnosis> {
        answer(Ok(Diagnosis::default()))
    }
}

impl Why for Fake {
    fn why(&self, object: String, query: WhyQuery) -> Answer<'_, Explanation> {
        let at_ms = query.at_ms.unwrap_or(FIXED_TIME_MS);
        let text = "the last second on record".into();
        let evidence =
            vec![Evidence { node: 1, node_name: "node 1".into(), at_ms, source: Source::Recorder, text }];
        let claim = Claim { at_ms, text: "Node 1 was reset or lost its power.".into(), evidence };
        let what = "the log of node 1's hardware".into();
        answer(Ok(Explanation {
            verdict: Verdict::CauseFound,
            headline: format!(
                "{object} was started anew on node 2, because its host, node 1, was reset or lost its power."
            ),
            at_ms: Some(at_ms),
            timeline: vec![claim.clone()],
            causes: vec![claim],
            contradictions: Vec::new(),
            missing_evidence: vec![MissingEvidence { description: what, would_show: "which of both".into() }],
        }))
    }
}

impl Statistics for Fake {
    fn stats(&self, _object: Option<String>, query: StatsQuery) -> Answer<'_, Stats> {
        let line = |name: &str, points: &[Option<f64>]| Line { name: name.into(), points: points.to_vec() };
        let lines =
            vec![line("reads", &[None, Some(0.0), Some(120.5)]), line("writes", &[None, Some(1.0), None])];
        let charts = vec![Chart { title: "Reads and writes".into(), unit: Unit::PerSecond, lines }];
        let step_ms = u64::from(query.hours.unwrap_or(1)) * 60_000;
        answer(Ok(Stats { from_ms: FIXED_TIME_MS, step_ms, charts, unreachable_nodes: vec![2] }))
    }
}

impl Watch for Fake {
    fn watch(&self) -> Answer<'_, WatchEventStream> {
        let set = |vm: Vm| WatchEvent::Set {
            object_type: ObjectType::Vm,
            id: vm.name.clone(),
            object: serde_json::to_value(vm).unwrap_or_default(),
        };
        let current = WatchEvent::Current { revision: 12 };
        answer(Ok(stream::iter(some_vms().into_iter().map(set).chain([current])).boxed()))
    }
}
