//! API handlers for VMs.

use super::vm_creation::create_vm;
use super::vm_refusals::explain;
use crate::guest_agent::{Freeze, MAX_FREEZE, MAX_WINDOWS_FREEZE, Thaw};
use crate::thumbnail::GetThumbnail;
use crate::{LocalVms, ResetVm, view};
use holdfast_api::bin::Deleted;
use holdfast_api::console::Console;
use holdfast_api::list::{List, ListQuery};
use holdfast_api::paths::ID_PREFIX;
use holdfast_api::tasks::Task;
use holdfast_api::vms::{
    ACT_ON_VMS, ActOnVms, CREATE_VM, DELETE_VM, DeleteVm, FREEZE_VM, FreezeVm, Frozen, MIGRATE_VM, MigrateVm,
    SelectedVms, THAW_VM, Thumbnail, VM, VM_CONSOLE, VM_SCREEN, VM_THUMBNAIL, VMS, Vm, VmAction,
    VmAfterAction, action_endpoint,
};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    ClusterMap, Command, CommandError, Deletion, DesiredState, MAX_BATCH, ObjectType, RuleKind,
    SingleCommand, SingleResult, Subject, VmCommand, VmExit, VmExitKind, VmRun, VmStall,
};
use holdfast_director::vm_requests::{self, Power};
use holdfast_director::{HostIndex, migration, obstacles, outlook, waits_for_host};
use holdfast_events::{Channel, PowerRequest, VmEvent};
use holdfast_host::rejection::{TypedResult, rejected, unexpected_result};
use holdfast_host::request::context::Basis;
use holdfast_host::request::{Context, Routes};
use holdfast_host::tasks::local_task;
use holdfast_host::{unix_seconds, view as cluster_view};
use holdfast_net::Purpose;
use holdfast_storage::handlers::volumes::check_no_clients;
use holdfast_types::{HostId, VmId};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Time that deletion waits for the VM's process to exit. After that, the VM is fenced and deleted anyway.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) fn routes(routes: Routes) -> Routes {
    let act = |routes: Routes, action| {
        routes.on(action_endpoint(action), move |ask| async move { act(&ask.host, ask.path, action).await })
    };
    VmAction::ALL
        .into_iter()
        .fold(routes, act)
        .on(&ACT_ON_VMS, |ask| act_on_vms(ask.host, ask.body))
        .on(&VMS, |ask| vms(ask.host, ask.query))
        .on(&VM, |ask| vm(ask.host, ask.path))
        .on(&CREATE_VM, |ask| create_vm(ask.host, ask.body, None))
        .on(&DELETE_VM, |ask| async move { remove_vm(&ask.host, &ask.path, ask.query).await })
        .on(&MIGRATE_VM, |ask| async move { migrate(&ask.host, &ask.path, ask.body).await })
        .on(&FREEZE_VM, |ask| async move { freeze_or_thaw(&ask.host, &ask.path, Some(ask.body)).await })
        .on(&THAW_VM, |ask| async move { freeze_or_thaw(&ask.host, &ask.path, None).await })
        .on(&VM_THUMBNAIL, |ask| thumbnail(ask.host, ask.path))
        .socket(&VM_CONSOLE, |ask| async move {
            Ok((
                Channel::SerialConsole { vm: ask.path.clone() },
                open(ask.host, ask.path, Purpose::Console).await?,
            ))
        })
        .socket(&VM_SCREEN, |ask| async move {
            Ok((Channel::Screen { vm: ask.path.clone() }, open(ask.host, ask.path, Purpose::Screen).await?))
        })
}

pub async fn show_vm(cx: &Context, map: &ClusterMap, name: &str) -> Result<Vm, ApiError> {
    let vm = cx.find_vm(map, name)?;
    show_vms(cx, map, vec![&**vm]).await.pop().ok_or_else(unexpected_result)
}

/// Stops a VM and moves it to the recycle bin, or deletes it permanently with `now`. `force` allows this for a VM that
/// runs or whose disks have clients.
async fn remove_vm(cx: &Context, name: &str, DeleteVm { force, now }: DeleteVm) -> Result<Deleted, ApiError> {
    let map = cx.newest_map().await;
    let vm = cx.find_vm(&map, name)?;
    let id = vm.id;

    // An earlier format needs two commands. Judge the whole deletion now, so that a refused one stops no VM.
    let requested = unix_seconds();
    let deletion = VmCommand::StopAndDelete { vm: id, deletion: Deletion { requested, is_permanent: now } };
    cx.check_effect(&map, &Command::Vm(deletion.clone()))?;

    if vm.run.is_some() && !force {
        return Err(rejected(CommandError::VmRuns { name: name.into() }));
    }
    // Clients ask no question before a deletion into the bin, so it must not become a permanent one.
    if !now && !vm.keeps_own_disk() {
        let is_detaching = vm.spec.disks.iter().any(|disk| !disk.outlives_vm);
        let detail = if is_detaching { " that stays attached" } else { "" };
        let what =
            format!("the bin cannot keep virtual machine {name}, which has no disk of its own{detail}");
        return Err(ApiError::new(ErrorKind::Refused, what)
            .hint(cx.admins_step("use `now` to delete it; its volumes stay"))
            .field("now"));
    }
    // The only client of unfinished disks is the task that fills them.
    if !force && vm.creation_task.is_none() {
        check_no_clients(cx, &map, &vm.spec.own_volumes().collect::<Vec<_>>(), "force").await?;
    }

    // The map deletes the VM when its process has ended.
    cx.propose_atomically(vec![SingleCommand::Vm(deletion)]).await?;
    if vm.run.is_some() {
        cx.audit(VmEvent::DeletionRequested { is_permanent: now }.of(name));
    }
    wait_for_exit(cx, id, "deleted by force").await?;

    if cx.newest_map().await.vms.contains_key(&id) {
        let what = format!(
            "the deletion of virtual machine {name} was withdrawn by another request, or still waits"
        );
        return Err(ApiError::new(ErrorKind::Unknown, what).hint(format!("see `holdfast vm show {name}`")));
    }

    let deleted = cx.show_deleted(&outlook::deleted_with(vm)).await;
    // The leader logs a deletion that has waited.
    if !map.defers_deletion(vm) {
        cx.audit(VmEvent::Deleted { held_by: deleted.holders() }.of(name));
    }
    Ok(Deleted { losses: cx.losses_of(&map, Subject::Vm(id)), ..deleted })
}

/// Returns the run of a VM that was told to stop, if its host does not report the exit within `limit`.
async fn run_after(cx: &Context, id: VmId, limit: Duration) -> Option<VmRun> {
    let until = Instant::now() + limit;
    loop {
        let map = cx.newest_map().await;
        // A later process of a VM that was started again is not meant.
        let run = map.vms.get(&id).filter(|vm| !vm.should_run())?.run?;
        // A dry run has told no host to stop the VM.
        if cx.caller().dry_run || Instant::now() >= until {
            return Some(run);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until a VM that was told to stop has no process. `why` is recorded if its host does not answer.
pub async fn wait_for_exit(cx: &Context, id: VmId, why: &str) -> Result<(), ApiError> {
    while let Some(VmRun { host, process, .. }) = run_after(cx, id, EXIT_TIMEOUT).await {
        // The VM's host has not reported the exit in time, so record it on the host's behalf. This is
        // safe, because after `VmEnded` the disks reject all I/O from the process.
        let ending = VmExitKind::Stopped;
        let at = unix_seconds();
        let ended = VmExit { host, ending, reason: why.into(), at, ..VmExit::default() };
        cx.propose(Command::Vm(VmCommand::Ended { vm: id, process, ended: ended.into() })).await?;
    }
    Ok(())
}

async fn open(cx: Context, name: String, which: Purpose) -> Result<Console, ApiError> {
    let map = cluster_view::observed_map(&cx.shared);
    let run = cx.find_vm(&map, &name)?.run.ok_or_else(|| does_not_run(&name))?;
    crate::console::open(&cx.shared, &cx.state::<LocalVms>(), &map, run, which).await
}

pub async fn act(cx: &Context, name: String, action: VmAction) -> Result<VmAfterAction, ApiError> {
    let map = cx.newest_map().await;
    let vm = cx.find_vm(&map, &name)?;
    if action == VmAction::Restart
        && let Some(why) = obstacles::no_restart(vm)
    {
        return Err(ApiError::new(ErrorKind::Conflict, why.state).hint(why.advice));
    }
    match action {
        VmAction::Reset => {
            let run = vm.run.ok_or_else(|| does_not_run(&name))?;
            // The arriving state would undo the reset, or a part of it.
            if run.loading_memory {
                let state = format!("virtual machine {name} is in the last step of a migration");
                return Err(ApiError::new(ErrorKind::Conflict, state).hint("try again in a few seconds"));
            }
            let answer = cx.shared.peers.call_host(run.host, &ResetVm { process: run.process }).await?;
            return match answer {
                Ok(()) => {
                    cx.audit(VmEvent::Reset.of(&name));
                    // A QEMU that did not answer was ended. Wait until its host has reported that.
                    let is_over = |map: &Arc<ClusterMap>| {
                        map.vms.get(&vm.id).is_none_or(|vm| vm.stall != Some(VmStall::Unresponsive))
                    };
                    let _ = timeout(EXIT_TIMEOUT, cx.shared.control.map().wait_for(is_over)).await;
                    let vm = show_vm(cx, &cx.shared.map(), &name).await?;
                    Ok(VmAfterAction { vm, warnings: Vec::new() })
                }
                Err(why) => Err(ApiError::new(ErrorKind::Refused, why)),
            };
        }
        _ => request_power(cx, &map, vec![&**vm], action).await?,
    }
    let after = cx.newest_map().await;
    let shown = show_vm(cx, &after, &name).await?;
    let warnings = restarts_blocked_by(cx, &map, &after, None);
    Ok(VmAfterAction { vm: with_remark(&map, action, shown), warnings })
}

async fn act_on_vms(
    cx: Context,
    ActOnVms { action, names, tags }: ActOnVms,
) -> Result<SelectedVms, ApiError> {
    let map = cx.newest_map().await;
    let selected = select(cx.visible_vms(&map), &names, &tags)?;
    selected.iter().try_for_each(|vm| cx.require_vm(vm))?;
    let ids = Vec::from_iter(selected.iter().map(|vm| vm.id));
    request_power(&cx, &map, selected, action).await?;

    let after = cx.newest_map().await;
    let vms = ids.iter().filter_map(|id| after.vms.get(id)).map(|vm| &**vm).collect();
    let shown = show_vms(&cx, &after, vms).await;
    let items = shown.into_iter().map(|vm| with_remark(&map, action, vm)).collect();
    Ok(SelectedVms { items, warnings: restarts_blocked_by(&cx, &map, &after, None) })
}

/// Returns the warnings of [`outlook::restarts_blocked_by`] for the VMs that the caller may see.
pub(super) fn restarts_blocked_by(
    cx: &Context,
    before: &ClusterMap,
    after: &ClusterMap,
    changed: Option<VmId>,
) -> Vec<String> {
    let mut blocked = outlook::restarts_blocked_by(before, after, changed);
    if blocked.is_empty() {
        return Vec::new();
    }
    let visible = cx.visible_vms(after).filter_map(|vm| blocked.remove(&vm.id));
    visible.map(|warning| format!("Virtual machine {warning}.")).collect()
}

/// Records an action in the map, from which the leader and the hosts carry it out.
async fn request_power(
    cx: &Context,
    map: &ClusterMap,
    vms: Vec<&holdfast_cluster::Vm>,
    action: VmAction,
) -> Result<(), ApiError> {
    let (request, power) = match action {
        VmAction::Start => (PowerRequest::Start, Power::Want(DesiredState::Running)),
        VmAction::Shutdown => (PowerRequest::ShutDown, Power::Want(DesiredState::ShutDown)),
        VmAction::Stop => (PowerRequest::Stop, Power::Want(DesiredState::Stopped)),
        VmAction::Restart => (PowerRequest::Restart, Power::Restart),
        VmAction::Reset => {
            let error = ApiError::new(ErrorKind::Invalid, "virtual machines cannot be reset together");
            return Err(error.field("action").hint("reset them one by one, or restart them"));
        }
    };

    let planned = vm_requests::power(map, vms, power, unix_seconds()).map_err(|why| explain(map, why))?;
    for part in planned.chunks(MAX_BATCH) {
        let commands = part.iter().map(|(_, command)| command.clone()).collect();
        // A single command fails only if its VM was deleted meanwhile.
        cx.propose(Command::Batch(commands)).await?;
        part.iter().for_each(|(vm, _)| cx.audit(VmEvent::PowerRequested { request }.of(&vm.name)));
    }
    Ok(())
}

/// Returns these VMs with the states that their hosts report, sorted by name.
async fn show_vms(cx: &Context, map: &ClusterMap, mut vms: Vec<&holdfast_cluster::Vm>) -> Vec<Vm> {
    vms.sort_by(|a, b| a.name.cmp(&b.name));
    let asked = vms.iter().filter_map(|vm| vm.run).map(|run| run.host).collect();
    let (reports, _) = cx.fetch_reports_of(map, asked).await;
    let clock = unix_seconds();
    let has_majority = cluster_view::Connectivity::now(&cx.shared).hears_majority();

    // After a power cut, thousands of VMs wait. Placing them tells nothing about a VM that runs.
    let has_waiting = vms.iter().any(|vm| waits_for_host(map, vm));
    let hosts = if has_waiting { HostIndex::with_waiting_placed(map) } else { HostIndex::new(map) };
    vms.into_iter().map(|vm| view::vm(map, &hosts, vm, &reports, clock, has_majority)).collect()
}

/// Starts the migration of a VM to the requested host, or to an automatically chosen one. Its followers, which rules
/// keep together with it, migrate too. Returns the task of the named VM.
pub async fn migrate(cx: &Context, name: &str, request: MigrateVm) -> Result<Task, ApiError> {
    let map = cx.newest_map().await;
    let vm = cx.find_vm(&map, name)?;
    // The commands do not check whether another member of the group has started, or has lost its room.
    let is_in_group = map.rules.values().any(|rule| rule.kind == RuleKind::Together && rule.selects(vm));
    let basis = if is_in_group { Basis::SameMap } else { Basis::AnyMap };

    let events = Mutex::new(Vec::new());
    let plan = |map: &ClusterMap| {
        let (to, group) = plan_migration(cx, map, name, &request)?;
        *events.lock() = group.iter().map(|vm| VmEvent::MigrationRequested { to }.of(&vm.name)).collect();
        group.into_iter().map(|vm| migration_command(cx, map, vm, to)).collect()
    };
    let results = cx.propose_planned_batch(basis, plan).await?.into_batch()?;

    let mut tasks = Vec::new();
    for (result, event) in results.into_iter().zip(events.into_inner()) {
        let SingleResult::Task(id) = result.map_err(rejected)? else { return Err(unexpected_result()) };
        cx.audit(event);
        tasks.push(id);
    }

    let (own, followers) = tasks.split_first().ok_or_else(unexpected_result)?;
    let follower_tasks = followers.iter().map(|id| id.0).collect();
    Ok(Task { follower_tasks, ..cx.show_new_task(*own).await? })
}

/// Returns the target of a requested migration, and the VMs that must move. The named VM comes first.
fn plan_migration<'a>(
    cx: &Context,
    map: &'a ClusterMap,
    name: &str,
    request: &MigrateVm,
) -> Result<(HostId, Vec<&'a holdfast_cluster::Vm>), ApiError> {
    let vm = cx.find_vm(map, name)?;
    let refused = |why: String, next: &str| ApiError::new(ErrorKind::Refused, why).hint(next);
    let source = vm.run.ok_or_else(|| does_not_run(name))?.host;

    if !map.is_responsive(source) {
        let why = format!(
            "virtual machine {name} cannot migrate: {}, where it ran, does not answer",
            map.host_name(source)
        );
        return Err(refused(why, &format!("`holdfast vm show {name}` tells how it can start elsewhere")));
    }
    migration::check_can_leave(vm).map_err(|why| {
        ApiError::new(ErrorKind::Refused, format!("virtual machine {name} cannot migrate: {why}"))
    })?;

    let hosts = HostIndex::with_waiting_placed(map);
    if let Some(other) = hosts.starting_companion(vm, unix_seconds()) {
        let other = &other.name;
        let why = format!(
            "virtual machine {name} cannot migrate: {other}, which a rule keeps with it, is starting"
        );
        return Err(refused(why, "try again in a moment"));
    }

    let to = match &request.host {
        None => hosts.migration_target(vm).map_err(|why| {
            let next = "see `holdfast vm show` and `holdfast host ls`";
            refused(format!("no other host can take virtual machine {name}: {why}"), next)
        })?,
        Some(host) => {
            let to = cx.find_host(host)?;
            hosts.can_take(vm, to).map_err(|why| {
                let next = match why {
                    migration::Obstacle::Rule(_) | migration::Obstacle::Group(_) => &format!(
                        "choose another `host`, or {}",
                        cx.admins_step("change the rule with `holdfast rule set`")
                    ),
                    migration::Obstacle::Companion { .. } => "try again when that VM can migrate, or is off",
                    _ => "omit `host` to choose a host automatically",
                };
                refused(format!("{} cannot take virtual machine {name}: {why}", map.host_name(to)), next)
            })?;
            to
        }
    };

    let mut group = vec![&**vm];
    for follower in hosts.followers(vm, to) {
        cx.require_vm(follower).map_err(|_| {
            let other = &follower.name;
            let why = format!("you may not migrate {other}, which a rule keeps with virtual machine {name}");
            ApiError::new(ErrorKind::Forbidden, why).hint("ask an operator who has both of them")
        })?;
        group.push(follower);
    }
    Ok((to, group))
}

/// Builds the command of a migration, with the caller as the author of its task.
fn migration_command(
    cx: &Context,
    map: &ClusterMap,
    vm: &holdfast_cluster::Vm,
    to: HostId,
) -> Result<SingleCommand, ApiError> {
    let mut command =
        migration::command(map, vm, to, unix_seconds()).ok_or_else(|| does_not_run(&vm.name))?;
    if let SingleCommand::Vm(VmCommand::Migrate { task, .. }) = &mut command {
        *task = local_task(task.host, Some(cx.caller()), map, task.description.clone()).into();
    }
    Ok(command)
}

/// Lists VMs, sorted by name.
async fn vms(cx: Context, query: ListQuery) -> Result<List<Vm>, ApiError> {
    let map = cluster_view::observed_map(&cx.shared);
    let vms = cx.visible_vms(&map).collect();
    let all = show_vms(&cx, &map, vms).await;
    query.page(all, map.version, |vm| vm.name.clone())
}

async fn vm(cx: Context, name: String) -> Result<Vm, ApiError> {
    show_vm(&cx, &cluster_view::observed_map(&cx.shared), &name).await
}

pub(super) async fn freeze_or_thaw(
    cx: &Context,
    name: &str,
    request: Option<FreezeVm>,
) -> Result<Frozen, ApiError> {
    let map = cx.newest_map().await;
    let vm = cx.find_vm(&map, name)?;
    let limit = if vm.spec.settings.windows { MAX_WINDOWS_FREEZE } else { MAX_FREEZE }.as_secs();
    let process = vm.run.ok_or_else(|| does_not_run(name))?;
    let peers = &cx.shared.peers;
    let host = process.host;
    let process = process.process;
    let count = match request {
        Some(FreezeVm { seconds }) if !(1..=limit).contains(&seconds) => {
            let what = format!("the file systems of {name} can be frozen for 1 to {limit} s, not {seconds}");
            return Err(ApiError::new(ErrorKind::Invalid, what).hint("specify a duration in that range"));
        }
        Some(FreezeVm { seconds }) => peers.call_host(host, &Freeze { process, seconds }).await?,
        None => peers.call_host(host, &Thaw { process }).await?,
    };
    Ok(Frozen { file_systems: count.map_err(|why| ApiError::new(ErrorKind::Refused, why))? })
}

async fn thumbnail(cx: Context, name: String) -> Result<Thumbnail, ApiError> {
    let map = cx.newest_map().await;
    let run = cx.find_vm(&map, &name)?.run.ok_or_else(|| does_not_run(&name))?;
    let taken = cx.shared.peers.call_host(run.host, &GetThumbnail { process: run.process }).await?;
    taken.map_err(|why| ApiError::new(ErrorKind::Refused, why).hint("try again in a moment"))
}

/// Returns the VMs that have one of the names or tags. Fails if one of these matches no VM, as after a typing error.
pub fn select<'a>(
    all: impl Iterator<Item = &'a holdfast_cluster::Vm>,
    names: &[String],
    tags: &[String],
) -> Result<Vec<&'a holdfast_cluster::Vm>, ApiError> {
    let mut names = BTreeSet::from_iter(names);
    let tags = BTreeSet::from_iter(tags.iter().cloned());
    let mut is_named = |vm: &holdfast_cluster::Vm| {
        let has_id = names.remove(&format!("{ID_PREFIX}{}", vm.id.0));
        names.remove(&vm.name) || has_id
    };
    let selected = Vec::from_iter(all.filter(|vm| is_named(vm) || !vm.labels.tags.is_disjoint(&tags)));
    if let Some(tag) = tags.iter().find(|tag| selected.iter().all(|vm| !vm.labels.tags.contains(*tag))) {
        let error = ApiError::new(ErrorKind::NotFound, format!("no virtual machine has the tag {tag:?}"));
        return Err(error.field("tags").hint("`holdfast vm ls` shows the tags"));
    }
    names.pop_first().map_or(Ok(selected), |name| Err(ApiError::not_found(ObjectType::Vm, name)))
}

/// Adds to the reason in an action's answer that it has cancelled a request, or has skipped the VM.
fn with_remark(before: &ClusterMap, action: VmAction, mut shown: Vm) -> Vm {
    let remark = before.vms.get(&VmId(shown.id)).and_then(|vm| match action {
        VmAction::Start => outlook::cancelled_by_start(vm),
        VmAction::Restart => {
            obstacles::no_restart(vm).map(|why| format!("its restart is skipped; {}", why.advice))
        }
        VmAction::Shutdown | VmAction::Stop | VmAction::Reset => None,
    });
    shown.reason =
        shown.reason.into_iter().chain(remark).reduce(|reason, remark| format!("{reason}; {remark}"));
    shown
}

fn does_not_run(name: &str) -> ApiError {
    ApiError::new(ErrorKind::Conflict, format!("virtual machine {name} is not running"))
        .hint(format!("`holdfast vm start {name}` starts it"))
}
