//! The task that restores a site. It starts an ordinary restore for each object, and spreads these over the hosts.
//!
//! The task keeps no state of its own. After a move to another daemon, it plans again and finds its restores in the map.

use super::adoption::Successors;
use super::description::Object;
use super::origins;
use super::parts::Part;
use super::plan::{HALF_WRITTEN, filling_task, is_half_written};
use super::trial::begin_restore;
use crate::targets::open_elsewhere;
use crate::{Repository, losses};
use holdfast_api::backups::RestoreReport;
use holdfast_api::site_restore::{RestoreSite, SiteReport};
use holdfast_api::size::show;
use holdfast_api::tasks::Progress;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    BackupCommand, ClusterMap, Command, CommandResult, DesiredState, HostState, NewTask, SiteCommand,
    StartGraph, Subject, TaskCommand, TaskId, UnixSeconds, VmCommand,
};
use holdfast_host::rejection::TypedResult;
use holdfast_host::tasks::local_task;
use holdfast_host::tasks::worker::deleted;
use holdfast_host::unix_seconds;
use holdfast_types::SnapshotKind;
use holdfast_types::{HostId, VmId};
use holdfast_vms::snapshots::{take, take_image_snapshot};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// Limits for the restores that run at once. More would only delay the VMs with the highest priority.
const MAX_PARTS_PER_HOST: usize = 2;
const MAX_PARTS: usize = 8;
/// Time for the other hosts to show that they reach the target.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(30);
/// Limits that keep the report within the result of a task.
const MAX_REPORTED: usize = 20;
const MAX_REPORTED_CHARS: usize = 400;

struct Run<'a> {
    repository: &'a Repository<'a>,
    task: TaskId,
    request: RestoreSite,
    /// See [`super::plan::Plan::held`].
    held: BTreeSet<String>,
    running: BTreeMap<TaskId, Part>,
    /// The objects whose restores have failed, and that waiting parts may still name as their origins.
    failed: Vec<Object>,
    /// The restored VMs that are yet to be switched on.
    unstarted: Vec<(VmId, Object)>,
    report: SiteReport,
    /// The number of data bytes of the objects whose restores have ended.
    ended_bytes: u64,
}

impl Repository<'_> {
    /// Executes the `task` that restores a whole site: first its settings, then its objects. `request` is the
    /// operator's request as JSON. A failure of one of them does not stop the others, but fails the task at the end.
    pub(crate) async fn restore_site(&self, task: TaskId, request: &str) -> Result<SiteReport, ApiError> {
        let request: RestoreSite = serde_json::from_str(request).map_err(|error| {
            ApiError::new(ErrorKind::Refused, format!("this host cannot read the request: {error}"))
        })?;

        let inventory =
            self.persist(task, |map, _| Ok(self.inventory_operation(map, request.before_ms))).await?;
        let plan = self.plan(inventory, &request).await?;

        let report = SiteReport { total: plan.parts.len() as u64, ..SiteReport::default() };
        let mut run = Run {
            repository: self,
            task,
            request,
            held: plan.held,
            running: BTreeMap::new(),
            failed: Vec::new(),
            unstarted: Vec::new(),
            report,
            ended_bytes: 0,
        };

        for (what, command) in plan.shown.settings.iter().zip(plan.settings) {
            if let Err(error) = run.propose(command).await {
                note(&mut run.report.failures, format!("{what}: {error}"));
                continue;
            }

            let record = SiteCommand::SettingRestored {
                cluster: plan.shown.cluster_id.clone(),
                setting: what.clone(),
            };
            run.propose(Command::Backup(BackupCommand::Site(record))).await?;
        }

        run.restore_all(plan.parts).await?;
        let SiteReport { restored, total, .. } = run.report;
        match run.report.failures.first() {
            None => Ok(run.report),
            Some(first) => Err(ApiError::new(
                ErrorKind::Refused,
                format!("{restored} of {total} objects are restored, and the first failure is {first}"),
            )),
        }
    }
}

fn note(list: &mut Vec<String>, text: String) {
    list.push(text.chars().take(MAX_REPORTED_CHARS).collect());
    list.truncate(MAX_REPORTED);
}

/// Estimates the data that a running restore has written, from the point that it has recorded.
fn written_bytes(map: &ClusterMap, task: TaskId, part: &Part) -> Option<u64> {
    let point = &map.restore_state(task)?.point;
    let latest = part.latest.as_ref()?;
    let earlier: u64 =
        latest.manifest.as_ref().ok()?.disks.iter().take(point.disk).map(|disk| disk.size).sum();
    let share = (earlier + point.offset) as f64 / latest.backup.size.max(1) as f64;
    Some((part.data_bytes() as f64 * share.min(1.0)) as u64)
}

impl Run<'_> {
    async fn propose(&self, command: Command) -> Result<CommandResult, ApiError> {
        let result = self.repository.shared.propose_until_done(command).await;
        result.map_err(|error| ApiError::new(ErrorKind::Refused, error.to_string()))
    }

    /// Restores the site's objects, each in a task of its own on a free host, and starts the VMs. Returns when all
    /// of these tasks have ended.
    async fn restore_all(&mut self, parts: Vec<Part>) -> Result<(), ApiError> {
        let Repository { shared, name, .. } = self.repository;
        let total_bytes = parts.iter().map(Part::data_bytes).fold(0, u64::saturating_add);

        // Sort the parts: one that is not here must wait, one whose restore runs already is followed, and the rest are
        // done.
        let mut waiting = VecDeque::new();
        for part in parts {
            let Some(subject) = part.here else {
                waiting.push_back(part);
                continue;
            };
            let running_restore = filling_task(&shared.map(), subject);
            match running_restore {
                Some(task) => _ = self.running.insert(task, part),
                None => self.end(part, Ok(())).await,
            }
        }

        // Find the hosts that cannot open the backup target, and so cannot restore anything.
        let unable = if waiting.is_empty() {
            BTreeMap::new()
        } else {
            open_elsewhere(shared, name, SURVEY_TIMEOUT).await
        };

        let mut maps = shared.control.map();
        let mut reported = SiteReport::default();
        loop {
            maps.mark_unchanged();
            let (map, _) = self.repository.own_restore(self.task).await?;
            self.collect(&map).await;
            self.failed.drain(..).for_each(|failed| origins::replace(waiting.make_contiguous(), &failed));
            self.start_vms(&mut waiting).await;

            if reported != self.report {
                reported = self.report.clone();
                let result = json!(reported).to_string();
                self.propose(Command::Task(TaskCommand::Report { task: self.task, result })).await?;
            }

            let written = self.running.iter().filter_map(|(task, part)| written_bytes(&map, *task, part));
            let done_bytes = written.fold(self.ended_bytes, u64::saturating_add);
            shared.tasks.set_progress(self.task, Progress::new(done_bytes, total_bytes));

            if waiting.is_empty() && self.running.is_empty() {
                return Ok(());
            }

            // Begin the next restore if a host is free. Otherwise wait for the map to change.
            if let Some(host) = self.free_host(&map, &unable)
                && let Some(part) = self.take_next(&mut waiting)
            {
                match self.begin(&map, host, &part).await {
                    Ok(Some(task)) => _ = self.running.insert(task, part),
                    // An operator has restored it meanwhile.
                    Ok(None) => self.end(part, Ok(())).await,
                    Err(error) => self.end(part, Err(error)).await,
                }
            } else {
                maps.changed().await.map_err(|_| deleted())?;
            }
        }
    }

    /// Takes the first part that waits for no other. A VM would otherwise lose its CD-ROM, or share no blocks.
    fn take_next(&self, waiting: &mut VecDeque<Part>) -> Option<Part> {
        let is_ready = |part: &Part| !self.running.values().chain(&*waiting).any(|other| part.needs(other));
        let at = waiting.iter().position(is_ready)?;
        waiting.remove(at)
    }

    /// Switches on the restored VMs whose predecessors are switched on, or will not be. The leader then orders their
    /// starts. A predecessor that is still missing is restored next.
    async fn start_vms(&mut self, waiting: &mut VecDeque<Part>) {
        let mut unstarted = std::mem::take(&mut self.unstarted);
        let map = self.repository.shared.map();
        let stages = StartGraph::new(&map).stages();
        unstarted.sort_by_key(|(vm, _)| stages.get(vm));

        for (vm, object) in unstarted {
            // Hold the VM back if it starts after one that is still being restored, or that is held back itself.
            let waits_for_restore = self.running.values().any(|part| object.waits_for(&part.object));
            let waits_for_held_vm = self.unstarted.iter().any(|(_, held)| object.waits_for(held));
            if waits_for_restore || waits_for_held_vm {
                self.unstarted.push((vm, object));
                continue;
            }

            // Also hold it back for a predecessor whose restore has not begun, and move that to the front of the queue.
            if let Some(at) = waiting.iter().position(|part| object.waits_for(&part.object)) {
                waiting.make_contiguous()[..=at].rotate_right(1);
                self.unstarted.push((vm, object));
                continue;
            }

            // A VM that has run here and is off now was stopped on purpose.
            if map.vms.get(&vm).is_some_and(|vm| vm.run.is_none() && vm.ended.is_none()) {
                let start =
                    VmCommand::SetDesiredState { vm, wanted: DesiredState::Running, now: unix_seconds() };
                match self.propose(Command::Vm(start)).await {
                    Ok(_) => self.report.started += 1,
                    Err(error) => note(&mut self.report.failures, format!("{}: {error}", object.name)),
                }
            }
        }
    }

    /// Returns the host with the fewest restores, if it may take another. `unable` has the hosts that cannot open the
    /// target.
    fn free_host(&self, map: &ClusterMap, unable: &BTreeMap<String, String>) -> Option<HostId> {
        let load = |host| {
            self.running.keys().filter(|id| map.tasks.get(id).is_some_and(|it| it.host == host)).count()
        };
        let able = map.working_hosts().filter(|host| {
            host.id == self.repository.shared.host
                || host.state == HostState::Up && !unable.contains_key(&host.name)
        });
        let (load, host) = able.map(|host| (load(host.id), host.id)).min()?;
        (load < MAX_PARTS_PER_HOST && self.running.len() < MAX_PARTS).then_some(host)
    }

    /// Starts the restore of an object. Returns its task, or `None` if an operator has restored it meanwhile.
    async fn begin(&self, map: &ClusterMap, host: HostId, part: &Part) -> Result<Option<TaskId>, ApiError> {
        let Repository { shared, name: target, .. } = self.repository;
        let owners = part.object.owners.clone();
        if let Some(subject) = Successors::new(map).in_place_of(&part.object) {
            return Ok(filling_task(map, subject));
        }

        let (backup, mut new) = part.restored(map, &self.request)?;
        for disk in part.shareable_disks(map, &new) {
            let snapshot = match disk.snapshot {
                Some(snapshot) => snapshot,
                None if disk.is_of_image => take_image_snapshot(shared, disk.volume).await?,
                None => {
                    let taken =
                        take(shared, Subject::Volume(disk.volume), String::new(), SnapshotKind::Origin)
                            .await?;
                    taken.first().copied().ok_or_else(deleted)?
                }
            };
            disk.clone_from_snapshot(&mut new, snapshot);
        }

        let map = &*shared.newest_map().await;
        let sequence = backup.sequence;
        let content = UnixSeconds(backup.created);
        let backup = backup.id.clone();
        if !self.request.force {
            let mut after = map.clone();
            begin_restore(&mut after, target, new.clone())?;
            losses::check_restore(shared, map, &after, target).await?;
        }

        let task = NewTask {
            actor: map.tasks.get(&self.task).and_then(|site| site.actor.clone()),
            is_by_admin: true,
            ..local_task(host, None, map, format!("restore backup {backup:.8} as {}", part.object.name))
        };

        let site = self.task;
        let accept_loss = self.request.accept_loss;
        let now = unix_seconds();
        let command = SiteCommand::Restore {
            site,
            owners,
            backup,
            sequence,
            content,
            new,
            accept_loss,
            task: task.into(),
            now,
        };

        self.propose(Command::Backup(BackupCommand::Site(command))).await?.into_task().map(Some)
    }

    /// Accounts for the restores that have ended.
    async fn collect(&mut self, map: &ClusterMap) {
        let has_ended = |id: &TaskId, _: &mut Part| map.tasks.get(id).is_none_or(|task| task.ended.is_some());
        for (id, part) in Vec::from_iter(self.running.extract_if(.., has_ended)) {
            let task = map.tasks.get(&id);
            let report =
                task.and_then(|task| serde_json::from_str::<RestoreReport>(task.result.as_ref()?).ok());
            if let Some(bytes) = report.map(|report| report.lost_bytes).filter(|bytes| *bytes > 0) {
                let name = &part.object.name;
                let bytes = show(bytes);
                note(
                    &mut self.report.losses,
                    format!("{name} got {bytes} of zeros; task {} lists the ranges", id.0),
                );
            }
            let error = task.and_then(|task| task.error.clone());
            self.end(part, error.map_or(Ok(()), |error| Err(ApiError::new(ErrorKind::Refused, error)))).await;
        }
    }

    async fn end(&mut self, part: Part, outcome: Result<(), ApiError>) {
        self.ended_bytes = self.ended_bytes.saturating_add(part.data_bytes());
        let outcome = match outcome {
            Ok(()) => self.put_into_service(&part).await,
            failed => failed,
        };
        match outcome {
            Ok(()) => self.report.restored += 1,
            Err(error) => {
                note(&mut self.report.failures, format!("{}: {error}", part.object.name));
                self.failed.push(part.object);
            }
        }
    }

    /// Makes sure that the object is whole. Gives it its schedules and clients, and queues its start if that is wanted.
    async fn put_into_service(&mut self, part: &Part) -> Result<(), ApiError> {
        let Part { object, here, .. } = part;
        let map = self.repository.shared.map();
        let new = object.owners.first().and_then(|it| map.heirs.get(it)).filter(|heir| heir.task > self.task);
        let known = here.or(new.map(|heir| heir.subject).filter(|it| map.has_data_to_back_up(*it)));
        let subject = known.or_else(|| Successors::new(&map).in_place_of(object));
        let subject = subject.filter(|it| map.name_of(*it).is_some()).ok_or_else(|| {
            ApiError::new(ErrorKind::NotFound, "it was deleted, or its restore failed; see `holdfast events`")
        })?;
        if is_half_written(&map, subject) {
            return Err(ApiError::new(ErrorKind::Refused, HALF_WRITTEN));
        }

        if new.is_some() {
            for command in part.protections(&map, subject)? {
                self.propose(command).await?;
            }
        }
        if let Subject::Vm(vm) = subject
            && self.request.start
            && object.ran
            && !self.held.contains(&object.name)
        {
            self.unstarted.push((vm, object.clone()));
        }
        Ok(())
    }
}
