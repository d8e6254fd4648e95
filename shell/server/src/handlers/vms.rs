//! API handlers for VMs.

use super::{vm_defaults, vm_devices};
use crate::context::Context;
use crate::routes::Routes;
use holdfast_api::bin::Deleted;
use holdfast_api::console::Console;
use holdfast_api::list::{List, ListQuery};
use holdfast_api::size::show;
use holdfast_api::tasks::{Progress, Task};
use holdfast_api::vms::{
    ACT_ON_VMS, ActOnVms, CREATE_VM, CloudInit, CreateDisk, CreateInterface, CreateVm, DELETE_VM, DeleteVm,
    FREEZE_VM, FreezeVm, Frozen, MIGRATE_VM, MigrateVm, PHYSICAL_BLOCK_SIZES, SelectedVms, THAW_VM, VM,
    VM_CONSOLE, VM_SCREEN, VMS, Vm, VmAction, action_endpoint,
};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    ClusterMap, Command, CommandError, CommandResult, DEFAULT_POOL, DesiredState, DiskContent, Interface,
    InterfaceModel, Labels, MAX_BATCH, NewDisk, NewVm, ObjectType, SingleCommand, Subject, TaskCommand,
    TaskId, USER_NETWORK, VmCommand, VmExit, VmExitKind, VmRun, VmSettingsPatch, VmSpec, VmStall,
};
use holdfast_control::defaults::NewHardware;
use holdfast_control::images::allocation;
use holdfast_control::images::sources::{RequestSources, disk_key};
use holdfast_control::imports::Prepared;
use holdfast_control::observe::report::ask_for_reports;
use holdfast_control::rejection::{rejected, unexpected_result};
use holdfast_control::tasks::local_task;
use holdfast_control::vms::ResetVm;
use holdfast_control::vms::blueprint::new_uuid;
use holdfast_control::vms::guest_agent::{Freeze, MAX_FREEZE, Thaw};
use holdfast_control::vms::view::{self, Reports};
use holdfast_control::{unix_seconds, view as cluster_view};
use holdfast_director::fit::{Demand, NoRoom, check_fit};
use holdfast_director::new_vm::{self, FirstBoot};
use holdfast_director::{HostIndex, migration};
use holdfast_events::{PowerRequest, VmEvent};
use holdfast_net::Purpose;
use holdfast_qemu::{UEFI_VARIABLES, UEFI_VOLUME_BYTES};
use holdfast_types::{BLOCK_BYTES, DiskRole, Growing, HostId, VmId, VolumeId};
use holdfast_vm::{SeedAddress, SeedUser, check_user_data};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Time that deletion waits for the VM's process to exit. After that, the VM is fenced and deleted anyway.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Number of times that a creation is checked again, because other hosts have created VMs in the meantime.
const CREATE_ATTEMPTS: usize = 100;

pub(super) fn routes(routes: Routes) -> Routes {
    let act = |routes: Routes, action| {
        routes.on(action_endpoint(action), move |ask| async move { ask.host.act(ask.path, action).await })
    };
    VmAction::ALL
        .into_iter()
        .fold(routes, act)
        .on(&ACT_ON_VMS, |ask| ask.host.act_on_vms(ask.body))
        .on(&VMS, |ask| ask.host.vms(ask.query))
        .on(&VM, |ask| ask.host.vm(ask.path))
        .on(&CREATE_VM, |ask| ask.host.create_vm(ask.body, None))
        .on(&DELETE_VM, |ask| async move { ask.host.remove_vm(&ask.path, ask.query).await })
        .on(&MIGRATE_VM, |ask| async move { ask.host.migrate(&ask.path, ask.body).await })
        .on(&FREEZE_VM, |ask| async move { ask.host.freeze_or_thaw(&ask.path, Some(ask.body)).await })
        .on(&THAW_VM, |ask| async move { ask.host.freeze_or_thaw(&ask.path, None).await })
        .socket(&VM_CONSOLE, |ask| ask.host.open(ask.path, Purpose::Console))
        .socket(&VM_SCREEN, |ask| ask.host.open(ask.path, Purpose::Screen))
}

/// Lock that serialises this host's proposals of new VMs.
#[derive(Default)]
pub struct Creations(tokio::sync::Mutex<()>);

impl Context {
    /// Asks the hosts that run VMs or tasks for their processes, and for the progress of each task.
    pub(super) async fn fetch_vm_reports(&self, map: &ClusterMap) -> (Reports, BTreeMap<u64, Progress>) {
        let with_vms = map.vms.values().filter_map(|vm| vm.run).map(|run| run.host);
        let with_tasks = map.tasks.values().filter(|task| task.ended.is_none()).map(|task| task.host);
        self.fetch_reports_of(map, with_vms.chain(with_tasks).collect()).await
    }

    async fn fetch_reports_of(
        &self,
        map: &ClusterMap,
        hosts: BTreeSet<HostId>,
    ) -> (Reports, BTreeMap<u64, Progress>) {
        let reports = ask_for_reports(&self.shared, map, hosts).await.answered;
        let progress = reports.values().flat_map(|report| report.tasks.iter().copied()).collect();
        (reports.into_iter().map(|(host, report)| (host, report.vms)).collect(), progress)
    }

    pub(crate) fn find_vm<'a>(
        &self,
        map: &'a ClusterMap,
        name: &str,
    ) -> Result<&'a Growing<holdfast_cluster::Vm>, ApiError> {
        let vm = map.vm_named(name).ok_or_else(|| ApiError::not_found(ObjectType::Vm, name))?;
        self.require_vm(vm).map(|()| vm)
    }

    pub(super) async fn show_vm(&self, map: &ClusterMap, name: &str) -> Result<Vm, ApiError> {
        let vm = self.find_vm(map, name)?;
        self.show_vms(map, vec![&**vm]).await.pop().ok_or_else(unexpected_result)
    }

    /// Creates a VM. With an `owner`, it lasts only as long as that task.
    pub(super) async fn create_vm(self, request: CreateVm, owner: Option<TaskId>) -> Result<Task, ApiError> {
        self.create_vm_with(request, owner, None).await
    }

    /// Works like [`Self::create_vm`]. An `import` has opened the sources of the disks already.
    ///
    /// With an `owner`, the VM lasts only as long as that task. Returns the task that fills the disks.
    pub(super) async fn create_vm_with(
        &self,
        request: CreateVm,
        owner: Option<TaskId>,
        import: Option<&Prepared>,
    ) -> Result<Task, ApiError> {
        let map = self.newest_map().await;
        let NewHardware { settings, bus, model } = vm_defaults::hardware(&request)?;
        fits_a_host(&map, settings.memory)?;
        check_hardware(&map, &request.settings)?;
        let uuid = free_uuid(&map, request.uuid.as_deref())?;

        let pool = request.pool.clone().unwrap_or_else(|| DEFAULT_POOL.into());
        let copies = request.copies.unwrap_or_else(|| map.default_copies());
        let template = NewDisk { copies, pool: pool.clone(), ..NewDisk::default() };

        let interfaces = interfaces(&request, model)?;
        let first_boot = request
            .cloud_init
            .clone()
            .map(|given| first_boot(given, interfaces.first().map(|first| first.network.as_str())))
            .transpose()?;

        // List the requested disks, and then the internal ones for cloud-init and UEFI. The second value is the boot rank,
        // which those lack.
        let mut sources = RequestSources::new(&self.shared, &self.services.offers, self.caller());
        sources.opened = import.map(|it| &it.images);
        let imported_from = import.map(|it| it.origin);
        let key = |slot| disk_key(uuid, imported_from, slot);
        let mut disks =
            self.new_disks(&map, &request, &mut sources, key, &NewDisk { bus, ..template.clone() }).await?;
        if first_boot.is_some() {
            disks.push((NewDisk { role: DiskRole::Seed, ..template }, None));
        }
        if settings.uefi {
            disks.push((uefi_variables(&request.name, &pool, copies).await?, None));
        }

        let is_clone = disks.iter().any(|(disk, _)| matches!(disk.content, Some(DiskContent::Clone(_))));
        // The image's snapshot may be new.
        let map = if is_clone { self.newest_map().await } else { map };
        let what = match &request.image {
            None => format!("create the disks of virtual machine {}", request.name),
            Some(image) if is_clone => format!("clone image {image} for virtual machine {}", request.name),
            Some(image) => format!("copy image {image} to the disk of virtual machine {}", request.name),
        };

        let new = NewVm {
            name: request.name.clone(),
            uuid,
            history: Some(new_uuid()),
            image: request.image.clone(),
            labels: Labels { tags: request.tags.into_iter().collect(), note: request.note }.into(),
            spec: VmSpec { settings: settings.into(), interfaces, ..VmSpec::default() }.into(),
            wanted: if request.stopped { DesiredState::Stopped } else { DesiredState::Running },
            task: Some(self.new_task(&map, what).into()),
            created: unix_seconds(),
            imported_from,
            ..NewVm::default()
        };
        let (new, _) = new_vm::build(&map, new, disks, first_boot.as_ref())
            .map_err(|error| ApiError::new(ErrorKind::Invalid, error.to_string()))?;

        let created = self.propose_vm(new, owner, request.overcommit, &pool).await?;

        // A dry run also checks that the data of the source files would fit.
        if self.caller().dry_run {
            let map = self.newest_map().await;
            let need =
                allocation::space_for_files(&self.shared, &map, self.find_vm(&map, &request.name)?, &sources)
                    .await?;
            // The plan of an import keeps the space, so that its later VMs cannot count on it.
            let task = imported_from.and_then(|it| it.task).unwrap_or(TaskId(map.last_task));
            self.propose(Command::Task(TaskCommand::ClaimSpace { task, need })).await?;
        }

        // The event takes the VM's ID from this host's map, which has it only afterwards.
        let task = self.show_creation_task(created).await;
        self.audit(VmEvent::Created { image: request.image }.of(&request.name));
        task
    }

    async fn propose_vm(
        &self,
        new: NewVm,
        owner: Option<TaskId>,
        overcommit: bool,
        pool: &str,
    ) -> Result<CommandResult, ApiError> {
        // Check here that the VM can boot. The map does not check that, because it must not refuse a restore.
        if let Some(first) = new.disks.first() {
            holdfast_cluster::check_boots(&new.name, &new.spec.settings, first.bus)
                .map_err(holdfast_control::rejection::rejected)?;
        }
        let command = match owner {
            Some(task) => Command::Task(TaskCommand::CreateVm { task, vm: new.into() }),
            None if overcommit => Command::Vm(VmCommand::Create(new.into())),
            None => return self.create_within_capacity(new, pool).await,
        };
        self.propose_volume(command, pool).await
    }

    /// Returns the disks that a request asks for, with their boot ranks. `template` has their pool, copies and default bus.
    ///
    /// A slot is a disk's position in the VM, and `key` returns the name by which `sources` knows the disk in a slot. The
    /// disk from `request.image` comes first.
    async fn new_disks(
        &self,
        map: &ClusterMap,
        request: &CreateVm,
        sources: &mut RequestSources<'_>,
        key: impl Fn(usize) -> String,
        template: &NewDisk,
    ) -> Result<Vec<(NewDisk, Option<u32>)>, ApiError> {
        let mut disks = Vec::new();
        if let Some(image) = &request.image {
            let (size, volume) = size_by_image(map, image, request.disk_size)?;
            let disk = NewDisk {
                size,
                bus: request.disk_bus.unwrap_or(template.bus),
                slot: Some(0),
                ..template.clone()
            };

            // The disk is a clone of the image if that is possible and allowed, and otherwise a full copy.
            let origin = if request.full_copy { None } else { self.image_origin(image, &disk).await? };
            let content = Some(origin.map_or(DiskContent::Image(volume), DiskContent::Clone));
            disks.push((NewDisk { content, ..disk }, None));
        }

        for disk in &request.disks {
            let (size, content) = size_by_source(disk, &key(disks.len()), sources).await?;
            let slot = u8::try_from(disks.len()).ok();
            let bus = disk.bus.unwrap_or(template.bus);
            let read_only = disk.read_only;
            disks
                .push((NewDisk { size, slot, bus, read_only, content, ..template.clone() }, disk.boot_order));
        }
        Ok(disks)
    }

    /// Creates the VM, unless the cluster could then no longer restart all VMs after a host failure.
    async fn create_within_capacity(&self, new: NewVm, pool: &str) -> Result<CommandResult, ApiError> {
        // Only one of several concurrent proposals could succeed, so take turns.
        let _turn = self.server.creations.0.lock().await;
        for _ in 0..CREATE_ATTEMPTS {
            let map = self.newest_map().await;
            let checked = new_vm::within_capacity(&map, &new).map_err(|reason| no_room(&map, reason))?;
            match self.propose_volume(Command::Vm(VmCommand::Create(checked.into())), pool).await {
                Err(error) if error.kind == ErrorKind::Changed => {}
                result => return result,
            }
        }
        Err(ApiError::new(ErrorKind::Unavailable, "too many VMs are being created at once")
            .hint("try again in a moment"))
    }

    /// Stops a VM and moves it to the recycle bin, or deletes it permanently with `now`. `force` allows this for a VM that
    /// runs or whose disks have clients.
    async fn remove_vm(&self, name: &str, DeleteVm { force, now }: DeleteVm) -> Result<Deleted, ApiError> {
        let map = self.newest_map().await;
        let vm = self.find_vm(&map, name)?;
        let id = vm.id;
        let delete = Self::delete_command(Subject::Vm(vm.id), now);

        if vm.run.is_some() && !force {
            return Err(rejected(CommandError::VmRuns { name: name.into() }));
        }
        // Clients ask no question before a deletion into the bin, so it must not become a permanent one.
        if !now && vm.spec.disks.iter().all(|disk| disk.outlives_vm) {
            let what = format!("the bin cannot keep virtual machine {name}, which has no disk of its own");
            return Err(ApiError::new(ErrorKind::Refused, what)
                .hint("use `now` to delete it; its volumes stay")
                .field("now"));
        }
        // The only client of unfinished disks is the task that fills them.
        if !force && vm.creation_task.is_none() {
            self.check_no_clients(&map, &vm.spec.own_volumes().collect::<Vec<_>>(), "force").await?;
        }

        // The VM's process must have ended before its disks are deleted.
        let stop = SingleCommand::Vm(VmCommand::SetDesiredState {
            vm: id,
            wanted: DesiredState::Stopped,
            now: unix_seconds(),
        });
        self.propose_if_match(|map| map.vms.get(&id).map(|vm| view::revision(vm)), stop).await?;
        self.wait_for_exit(id, "deleted by force").await?;

        self.propose_one(delete).await?;
        let deleted = self.show_deleted(&Vec::from_iter(vm.spec.own_volumes())).await;
        self.audit(VmEvent::Deleted { held_by: deleted.holders() }.of(name));
        Ok(deleted)
    }

    /// Returns the run of a VM that was told to stop, if its host does not report the exit within `limit`.
    async fn run_after(&self, id: VmId, limit: Duration) -> Option<VmRun> {
        let until = Instant::now() + limit;
        loop {
            let run = self.newest_map().await.vms.get(&id)?.run?;
            // A dry run has told no host to stop the VM.
            if self.caller().dry_run || Instant::now() >= until {
                return Some(run);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until a VM that was told to stop has no process. `why` is recorded if its host does not answer.
    pub(super) async fn wait_for_exit(&self, id: VmId, why: &str) -> Result<(), ApiError> {
        while let Some(VmRun { host, process, .. }) = self.run_after(id, EXIT_TIMEOUT).await {
            // The VM's host has not reported the exit in time, so record it on the host's behalf. This is
            // safe, because after `VmEnded` the disks reject all I/O from the process.
            let ending = VmExitKind::Stopped;
            let at = unix_seconds();
            let ended = VmExit { host, ending, reason: why.into(), at, ..VmExit::default() };
            self.propose(Command::Vm(VmCommand::Ended { vm: id, process, ended: ended.into() })).await?;
        }
        Ok(())
    }

    async fn open(self, name: String, which: Purpose) -> Result<Console, ApiError> {
        let map = cluster_view::observed_map(&self.shared);
        let run = self.find_vm(&map, &name)?.run.ok_or_else(|| does_not_run(&name))?;
        holdfast_control::vms::console::open(&self.shared, &self.services.vms, &map, run, which).await
    }

    pub(super) async fn act(&self, name: String, action: VmAction) -> Result<Vm, ApiError> {
        let map = self.newest_map().await;
        let vm = self.find_vm(&map, &name)?;
        match action {
            VmAction::Restart if !vm.can_restart() => return Err(does_not_run(&name)),
            VmAction::Reset => {
                let run = vm.run.ok_or_else(|| does_not_run(&name))?;
                let answer = self.shared.peers.call_host(run.host, &ResetVm { process: run.process }).await?;
                return match answer {
                    Ok(()) => {
                        self.audit(VmEvent::Reset.of(&name));
                        // A QEMU that did not answer was ended. Wait until its host has reported that.
                        let is_over = |map: &Arc<ClusterMap>| {
                            map.vms.get(&vm.id).is_none_or(|vm| vm.stall != Some(VmStall::Unresponsive))
                        };
                        let _ = timeout(EXIT_TIMEOUT, self.shared.control.map().wait_for(is_over)).await;
                        self.show_vm(&self.shared.map(), &name).await
                    }
                    Err(why) => Err(ApiError::new(ErrorKind::Refused, why)),
                };
            }
            _ => self.request_power(&[&**vm], action).await?,
        }
        self.show_vm(&*self.newest_map().await, &name).await
    }

    async fn act_on_vms(self, ActOnVms { action, names, tags }: ActOnVms) -> Result<SelectedVms, ApiError> {
        let map = self.newest_map().await;
        let mut selected = select(self.visible_vms(&map), &names, &tags)?;
        selected.iter().try_for_each(|vm| self.require_vm(vm))?;
        let ids = Vec::from_iter(selected.iter().map(|vm| vm.id));
        selected.retain(|vm| action != VmAction::Restart || vm.can_restart());
        // Predecessors go into the first batches, because nothing waits for a VM that is still switched off.
        let stages = holdfast_cluster::StartGraph::new(&map).stages();
        selected.sort_by_key(|vm| stages.get(&vm.id));
        self.request_power(&selected, action).await?;
        let map = self.newest_map().await;
        let vms = ids.iter().filter_map(|id| map.vms.get(id)).map(|vm| &**vm).collect();
        Ok(SelectedVms { items: self.show_vms(&map, vms).await })
    }

    /// Records an action in the map, from which the leader and the hosts carry it out.
    async fn request_power(&self, vms: &[&holdfast_cluster::Vm], action: VmAction) -> Result<(), ApiError> {
        let (request, wanted) = match action {
            VmAction::Start => (PowerRequest::Start, Some(DesiredState::Running)),
            VmAction::Shutdown => (PowerRequest::ShutDown, Some(DesiredState::ShutDown)),
            VmAction::Stop => (PowerRequest::Stop, Some(DesiredState::Stopped)),
            VmAction::Restart => (PowerRequest::Restart, None),
            VmAction::Reset => {
                let error = ApiError::new(ErrorKind::Invalid, "virtual machines cannot be reset together");
                return Err(error.field("action").hint("reset them one by one, or restart them"));
            }
        };
        if action == VmAction::Restart {
            require_fit(&*self.newest_map().await, Demand::Restart(vms))?;
        }

        let command = |vm| match wanted {
            Some(wanted) => VmCommand::SetDesiredState { vm, wanted, now: unix_seconds() },
            None => VmCommand::Restart { vm },
        };
        for part in vms.chunks(MAX_BATCH) {
            let commands = part.iter().map(|vm| SingleCommand::Vm(command(vm.id))).collect();
            // A single command fails only if its VM was deleted meanwhile.
            self.propose(Command::Batch(commands)).await?;
            part.iter().for_each(|vm| self.audit(VmEvent::PowerRequested { request }.of(&vm.name)));
        }
        Ok(())
    }

    /// Returns these VMs with the states that their hosts report, sorted by name.
    async fn show_vms(&self, map: &ClusterMap, mut vms: Vec<&holdfast_cluster::Vm>) -> Vec<Vm> {
        vms.sort_by(|a, b| a.name.cmp(&b.name));
        let asked = vms.iter().filter_map(|vm| vm.run).map(|run| run.host).collect();
        let (reports, _) = self.fetch_reports_of(map, asked).await;
        let clock = unix_seconds();
        let has_majority = cluster_view::Connectivity::now(&self.shared).hears_majority();
        let hosts = HostIndex::new(map);
        vms.into_iter().map(|vm| view::vm(map, &hosts, vm, &reports, clock, has_majority)).collect()
    }

    /// Starts the migration of a VM to the requested host, or to an automatically chosen one. Its followers, which rules
    /// keep together with it, migrate too. Returns the task of the named VM.
    pub(super) async fn migrate(&self, name: &str, request: MigrateVm) -> Result<Task, ApiError> {
        let map = self.newest_map().await;
        let vm = self.find_vm(&map, name)?;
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

        let to = match request.host {
            None => HostIndex::new(&map).migration_target(vm).map_err(|why| {
                let next = "see `holdfast vm show` and `holdfast host ls`";
                refused(format!("no other host can take virtual machine {name}: {why}"), next)
            })?,
            Some(host) => {
                let to = self.find_host(&host)?;
                HostIndex::new(&map).can_take(vm, to).map_err(|why| {
                    let next = match why {
                        migration::Obstacle::Rule(_) | migration::Obstacle::Group(_) => {
                            "choose another `host`, or change the rule with `holdfast rule set`"
                        }
                        _ => "omit `host` to choose a host automatically",
                    };
                    refused(format!("{} cannot take virtual machine {name}: {why}", map.host_name(to)), next)
                })?;
                to
            }
        };

        let mut group = vec![&**vm];
        for follower in HostIndex::new(&map).followers(vm, to) {
            // The caller needs the right to migrate each of them.
            group.push(self.find_vm(&map, &follower.name)?);
        }

        let mut tasks = Vec::new();
        for vm in group {
            let mut command =
                migration::command(&map, vm, to, unix_seconds()).ok_or_else(|| does_not_run(&vm.name))?;

            // Record the caller as the author of the task.
            if let Command::Vm(VmCommand::Migrate { task, .. }) = &mut command {
                *task = local_task(task.host, Some(self.caller()), &map, task.description.clone()).into();
            }
            tasks.push(self.propose(command).await?);
            self.audit(VmEvent::MigrationRequested { to }.of(&vm.name));
        }

        let Some(&CommandResult::Task(id)) = tasks.first() else { return Err(unexpected_result()) };
        self.show_new_task(id).await
    }

    /// Lists VMs, sorted by name.
    async fn vms(self, query: ListQuery) -> Result<List<Vm>, ApiError> {
        let map = cluster_view::observed_map(&self.shared);
        let vms = self.visible_vms(&map).collect();
        let all = self.show_vms(&map, vms).await;
        query.page(all, map.version, |vm| vm.name.clone())
    }

    async fn vm(self, name: String) -> Result<Vm, ApiError> {
        self.show_vm(&cluster_view::observed_map(&self.shared), &name).await
    }

    pub(super) async fn freeze_or_thaw(
        &self,
        name: &str,
        request: Option<FreezeVm>,
    ) -> Result<Frozen, ApiError> {
        let map = self.newest_map().await;
        let process = self.find_vm(&map, name)?.run.ok_or_else(|| does_not_run(name))?;
        let peers = &self.shared.peers;
        let host = process.host;
        let process = process.process;
        let count = match request {
            Some(FreezeVm { seconds }) if !(1..=MAX_FREEZE.as_secs()).contains(&seconds) => {
                let what =
                    format!("file systems can be frozen for 1 to {} s, not {seconds}", MAX_FREEZE.as_secs());
                return Err(ApiError::new(ErrorKind::Invalid, what).hint("specify a duration in that range"));
            }
            Some(FreezeVm { seconds }) => peers.call_host(host, &Freeze { process, seconds }).await?,
            None => peers.call_host(host, &Thaw { process }).await?,
        };
        Ok(Frozen { file_systems: count.map_err(|why| ApiError::new(ErrorKind::Refused, why))? })
    }
}

/// Returns the VMs that have one of the names or tags. Fails if one of these matches no VM, as after a typing error.
fn select<'a>(
    all: impl Iterator<Item = &'a holdfast_cluster::Vm>,
    names: &[String],
    tags: &[String],
) -> Result<Vec<&'a holdfast_cluster::Vm>, ApiError> {
    let mut names = BTreeSet::from_iter(names);
    let tags = BTreeSet::from_iter(tags.iter().cloned());
    let selected =
        Vec::from_iter(all.filter(|vm| names.remove(&vm.name) || !vm.labels.tags.is_disjoint(&tags)));
    if let Some(tag) = tags.iter().find(|tag| selected.iter().all(|vm| !vm.labels.tags.contains(*tag))) {
        let error = ApiError::new(ErrorKind::NotFound, format!("no virtual machine has the tag {tag:?}"));
        return Err(error.field("tags").hint("`holdfast vm ls` shows the tags"));
    }
    names.pop_first().map_or(Ok(selected), |name| Err(ApiError::not_found(ObjectType::Vm, name)))
}

fn does_not_run(name: &str) -> ApiError {
    ApiError::new(ErrorKind::Conflict, format!("virtual machine {name} is not running"))
        .hint(format!("`holdfast vm start {name}` starts it"))
}

/// Checks the cloud-init settings of a new VM, and converts them. `network` is that of the VM's first interface, and
/// `USER_NETWORK` is the NAT network.
fn first_boot(given: CloudInit, network: Option<&str>) -> Result<FirstBoot, ApiError> {
    check_cloud_init(&given)?;
    let CloudInit { user, ssh_keys, password_hash, user_data, ip, gateway, name_servers } = given;
    let invalid = |what: String, field: &str, hint: &str| {
        ApiError::new(ErrorKind::Invalid, what).field(format!("cloud_init.{field}")).hint(hint)
    };
    let parse = |text: &str, field: &str| {
        text.parse::<IpAddr>()
            .map_err(|_| invalid(format!("{text:?} is not an IP address"), field, "use the form 192.0.2.1"))
    };

    let address = match (ip, gateway.map(|text| parse(&text, "gateway")).transpose()?) {
        (None, None) => SeedAddress::Dhcp,
        (None, Some(_)) => {
            return Err(invalid("a gateway needs a static address".into(), "gateway", "add `ip`"));
        }
        (Some(_), _) if network.is_none_or(|name| name == USER_NETWORK) => {
            return Err(invalid(
                "a static address needs a first interface outside the NAT network".into(),
                "ip",
                "choose another network",
            ));
        }
        (Some(text), gateway) => {
            let parts = text.split_once('/').and_then(|(address, bits)| Some((address, bits.parse().ok()?)));
            let (address, prefix) = parts.ok_or_else(|| {
                invalid(
                    format!("the address {text:?} has no valid prefix length"),
                    "ip",
                    "use the form 192.0.2.10/24",
                )
            })?;
            SeedAddress::Static { address: parse(address, "ip")?, prefix, gateway }
        }
    };

    let name_servers =
        name_servers.iter().map(|text| parse(text, "name_servers")).collect::<Result<_, _>>()?;
    Ok(FirstBoot {
        user: user.map(|name| SeedUser { name, password_hash, ssh_keys }),
        user_data,
        address,
        name_servers,
    })
}

/// Rejects a configuration that would leave the guest without the login that was asked for.
fn check_cloud_init(given: &CloudInit) -> Result<(), ApiError> {
    let invalid = |what: String, field: &str| {
        ApiError::new(ErrorKind::Invalid, what).field(format!("cloud_init.{field}"))
    };
    let has_credentials = !given.ssh_keys.is_empty() || given.password_hash.is_some();
    match (&given.user_data, &given.user) {
        (Some(text), _) => check_user_data(text).map_err(|error| {
            invalid(error.to_string(), "user_data")
                .hint("cloud-init would ignore it; `cloud-init schema -c FILE` checks a file in full")
        }),
        (None, Some(user)) if !has_credentials => Err(invalid(
            format!("user {user} has neither an SSH key nor a password, and could not log in"),
            "ssh_keys",
        )
        .hint("use `ssh_keys`")
        .field("cloud_init.ssh_keys")),
        (None, None) if has_credentials => {
            Err(invalid("an SSH key or a password needs a user".into(), "user").hint("name the user"))
        }
        (None, _) => Ok(()),
    }
}

/// Rejects a CPU model or a block size with which no host could start the VM.
pub(super) fn check_hardware(map: &ClusterMap, given: &VmSettingsPatch) -> Result<(), ApiError> {
    if let Some(model) =
        given.cpu.as_ref().filter(|model| !map.all_capabilities().any(|(_, host)| host.cpu.offers(model)))
    {
        return Err(ApiError::new(ErrorKind::Invalid, format!("no host can run the CPU model {model:?}"))
            .field("cpu")
            .hint("use cluster, host, or a model that `holdfast cpu show` lists"));
    }
    match given.physical_block_size.filter(|bytes| !PHYSICAL_BLOCK_SIZES.contains(bytes)) {
        Some(bytes) => {
            Err(ApiError::new(ErrorKind::Invalid, format!("a physical block cannot have {bytes} bytes"))
                .field("physical_block_size")
                .hint("use 512 or 4096"))
        }
        None => Ok(()),
    }
}

pub(super) fn fits_a_host(map: &ClusterMap, memory: u64) -> Result<(), ApiError> {
    new_vm::check_memory(map, memory).map_err(|reason| no_room(map, reason))
}

pub(super) fn require_fit(map: &ClusterMap, demand: Demand) -> Result<(), ApiError> {
    check_fit(map, demand, unix_seconds()).map_err(|reason| no_room(map, reason))
}

fn no_room(map: &ClusterMap, reason: NoRoom) -> ApiError {
    let refused = |what: &str| ApiError::new(ErrorKind::Refused, what);
    match reason {
        NoRoom::NoReport => {
            let what = "no host has reported yet whether it can run virtual machines";
            ApiError::new(ErrorKind::Unavailable, what).hint("try again in a moment")
        }
        NoRoom::NoHypervisor(lacks) => refused(&format!("no host can run virtual machines: {lacks}"))
            .hint("if software is missing, install it on each host"),
        NoRoom::Memory { wanted, largest } => refused(&format!(
            "no host has {} of memory for a virtual machine; the largest has {} for guests and their QEMU",
            show(wanted),
            show(largest)
        ))
        .hint("specify a smaller `memory`").field("memory"),
        NoRoom::StaysOff { name, reason } => {
            refused(&format!("virtual machine {name} could not start again: {}", reason.describe(map)))
                .hint(format!("nothing was stopped; remove the cause, or accept the downtime with `holdfast vm shutdown {name}`"))
        }
        NoRoom::Failover => refused("with this VM, the cluster could not restart all VMs after a host failure").hint(
            "give the VM less memory, add a host, or accept the risk with `overcommit`; see `holdfast ha show`",
        ),
    }
}

/// Returns the size of a disk that starts as an image, and the image's volume. Fails if the image is missing,
/// unfinished or larger than the requested size.
pub(super) fn size_by_image(
    map: &ClusterMap,
    name: &str,
    size: Option<u64>,
) -> Result<(u64, VolumeId), ApiError> {
    let image = map.images.get(name).ok_or_else(|| ApiError::not_found(ObjectType::Image, name))?;
    if image.creation_task.is_some() {
        return Err(rejected(CommandError::ImageUnfinished { name: image.name.clone() }));
    }
    holdfast_cluster::check_hard_disk(name, image.kind).map_err(|error| rejected(error).field("image"))?;
    let source = map.volumes.get(&image.volume).ok_or_else(unexpected_result)?;
    let size = size.unwrap_or(source.size);
    if size < source.size {
        let given = show(size);
        let name = &image.name;
        let needs = show(source.size);
        let what = format!("a disk of {given} is too small for image {name}, which needs {needs}");
        return Err(ApiError::new(ErrorKind::Invalid, what)
            .hint("specify a larger `disk_size`, or omit it")
            .field("disk_size"));
    }
    Ok((size, image.volume))
}

/// Returns the size and the content of a new disk.
async fn size_by_source(
    disk: &CreateDisk,
    volume: &str,
    sources: &mut RequestSources<'_>,
) -> Result<(u64, Option<DiskContent>), ApiError> {
    let invalid = |what: String, next: &str| Err(ApiError::new(ErrorKind::Invalid, what).hint(next));
    let Some(source) = &disk.source else {
        return match disk.size {
            Some(size) => Ok((size, None)),
            None => invalid("a disk has neither a size nor a source".into(), "specify a size or a source"),
        };
    };
    let file = sources.add_file(volume, source, disk.format.as_deref()).await?;
    holdfast_cluster::check_hard_disk(source, file.kind).map_err(rejected)?;
    let needs = file.size.next_multiple_of(BLOCK_BYTES as u64);
    let size = disk.size.unwrap_or(needs);
    if size < needs {
        let what = format!("a disk of {} is too small for {source}, which needs {}", show(size), show(needs));
        return invalid(what, "specify a larger size, or omit it");
    }
    Ok((size, Some(DiskContent::File { path: source.clone(), format: file.format })))
}

/// Returns the volume to create for a VM's UEFI variables. Its size is the same on all hosts.
pub(super) async fn uefi_variables(vm: &str, pool: &str, copies: u8) -> Result<NewDisk, ApiError> {
    let name = new_vm::volume_name(vm, DiskRole::Uefi, 0);
    let pool = pool.into();
    let disk = NewDisk { name, pool, copies, role: DiskRole::Uefi, ..NewDisk::default() };
    let file = tokio::fs::metadata(UEFI_VARIABLES).await;
    file.map(|_| NewDisk { size: UEFI_VOLUME_BYTES, ..disk }).map_err(|_| {
        let what = "this host has no UEFI firmware for virtual machines";
        ApiError::new(ErrorKind::Refused, what).hint("apt-get install ovmf on each host")
    })
}

/// Returns the given UUID unless a VM has it, or a new one.
fn free_uuid(map: &ClusterMap, given: Option<&str>) -> Result<u128, ApiError> {
    let uuid = given.map(parse_uuid).transpose()?.unwrap_or_else(new_uuid);
    let Some(other) = map.vms.values().find(|vm| vm.uuid == uuid) else { return Ok(uuid) };
    let what = format!("virtual machine {} already has this UUID", other.name);
    Err(ApiError::new(ErrorKind::Conflict, what).hint("omit the UUID to generate a new one").field("uuid"))
}

/// Parses a hexadecimal UUID, with or without hyphens.
fn parse_uuid(text: &str) -> Result<u128, ApiError> {
    let digits = text.replace('-', "");
    let uuid = u128::from_str_radix(&digits, 16).ok().filter(|_| digits.len() == 32);
    uuid.ok_or_else(|| {
        ApiError::new(ErrorKind::Invalid, format!("invalid UUID {text:?}"))
            .hint("use the form 123e4567-e89b-42d3-a456-426614174000")
    })
}

/// Returns one interface per entry of `request.networks`, followed by `request.interfaces`. Defaults to one
/// interface on the user network.
fn interfaces(request: &CreateVm, model: InterfaceModel) -> Result<Vec<Growing<Interface>>, ApiError> {
    let on = |network: &str| CreateInterface { network: network.into(), ..CreateInterface::default() };
    let mut all: Vec<_> = request.networks.iter().map(|network| on(network)).collect();
    all.extend(request.interfaces.iter().flatten().cloned());
    if all.is_empty() && request.interfaces.is_none() {
        all.push(on(USER_NETWORK));
    }
    all.iter().map(|interface| Ok(vm_devices::interface(interface, model)?.into())).collect()
}
