//! An index of the hosts and their free memory, from which VMs are placed.
//!
//! Building the index reads every VM once. Build it once per map, never once per VM or host. A plan records
//! its own placements in the index, so that later VMs see the remaining memory, and keep the rules.

use crate::migration::{Obstacle, has_hardware};
use crate::network_faults::NetworkFaults;
use crate::refuges::Refuges;
use crate::restarts::{KeptRooms, yields_to};
use crate::rules::{Position, Wishes};
use crate::update::yielding_host;
use crate::vms::{PendingReason, restart_delay};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::cmp::Reverse;
use holdfast_cluster::{
    ClusterMap, HostCapabilities, HostState, RuleBook, UnixSeconds, Vm, VmExitKind, needed_mib, usable_mib,
};
use holdfast_types::{HostId, VmId};

/// The hosts of one cluster map.
#[derive(Clone, Debug)]
pub struct HostIndex<'a> {
    pub(crate) map: &'a ClusterMap,
    pub start_graph: alloc::sync::Arc<holdfast_cluster::StartGraph<'a>>,
    /// The hosts, ordered by host ID.
    hosts: Vec<HostLoad<'a>>,
    /// The hosts that count as down, whatever the map says.
    pub(crate) failed: Vec<HostId>,
    /// True if some host has KVM. Hosts without it then start no VMs.
    requires_kvm: bool,
    pub(crate) network_faults: NetworkFaults<'a>,
    pub rules: Arc<RuleBook<'a>>,
    /// The VMs that the current plan has placed.
    pub(crate) planned: BTreeMap<VmId, Position>,
    /// The results of [`Self::place_waiting`].
    pub(crate) waiting: Arc<BTreeMap<VmId, Result<HostId, PendingReason>>>,
    /// The room on each host for the restarts that wait for their guests.
    pub(crate) kept: Arc<BTreeMap<HostId, KeptRooms<'a>>>,
    pub(crate) refuges: Refuges,
}

/// A host and the memory that its VMs use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HostLoad<'a> {
    pub host: HostId,
    pub capabilities: &'a HostCapabilities,
    /// True if the host is up and not in maintenance.
    pub is_available: bool,
    is_quarantined: bool,
    meets_cpu_baseline: bool,
    /// Memory of the VMs that run on this host or are migrating to it.
    pub assigned_mib: u64,
}

impl HostLoad<'_> {
    pub fn free_mib(&self) -> u64 {
        usable_mib(self.capabilities).saturating_sub(self.assigned_mib)
    }
}

impl<'a> HostIndex<'a> {
    /// Returns the index of the VMs that have a process. [`Self::with_waiting_placed`] also counts the others.
    pub fn new(map: &'a ClusterMap) -> Self {
        let mut index = Self {
            map,
            start_graph: holdfast_cluster::StartGraph::new(map).into(),
            hosts: Vec::new(),
            failed: Vec::new(),
            requires_kvm: has_kvm(map),
            network_faults: NetworkFaults::new(map),
            rules: RuleBook::new(map).into(),
            planned: BTreeMap::new(),
            waiting: Arc::default(),
            kept: Arc::default(),
            refuges: Refuges::default(),
        };

        let hosts = map.all_capabilities().map(|(host, capabilities)| HostLoad {
            host: *host,
            capabilities,
            is_available: index.is_available(*host),
            is_quarantined: map.quarantine_reason(*host).is_some(),
            meets_cpu_baseline: map.meets_cpu_baseline(&capabilities.cpu).is_ok(),
            assigned_mib: 0,
        });
        index.hosts = hosts.collect();

        for vm in map.real_vms() {
            vm.hosts().for_each(|host| index.assign(host, vm.spec.settings.memory_mib()));
        }
        index.keep_rooms_of_restarts();
        index
    }

    /// Chooses a host for a VM that has no live process, or returns the reason why the VM is pending.
    pub fn place(&self, vm: &Vm, clock: UnixSeconds) -> Result<HostId, PendingReason> {
        if let Some(reason) = self.hindrance(vm).or_else(|| restart_delay(vm, clock)) {
            return Err(reason);
        }
        self.waiting.get(&vm.id).cloned().unwrap_or_else(|| self.choose_host(vm))
    }

    /// Returns the operation that keeps the VM from starting on any host.
    pub(crate) fn hindrance(&self, vm: &Vm) -> Option<PendingReason> {
        if let Some(task) = vm.creation_task {
            return Some(PendingReason::Task(task));
        }
        if let Some(rollback) = self.map.rollback_of(vm) {
            return Some(PendingReason::Rollback(rollback.task));
        }
        self.map.is_shut_down().then_some(PendingReason::ClusterShutdown)
    }

    /// Reserves room for a VM that is pending only for a rollback, or for its delay after a crash. Returns its host, or
    /// the reason why it gets none.
    pub(crate) fn keep_room(&mut self, vm: &Vm, reason: PendingReason) -> Result<HostId, PendingReason> {
        match reason {
            PendingReason::Backoff { .. } | PendingReason::Rollback(Some(_)) => self.take_room(vm),
            _ => Err(reason),
        }
    }

    pub(crate) fn take_room(&mut self, vm: &Vm) -> Result<HostId, PendingReason> {
        self.choose_host(vm).inspect(|host| self.start(vm, *host))
    }

    pub(crate) fn choose_host(&self, vm: &Vm) -> Result<HostId, PendingReason> {
        let best = self.choose_among(vm, &self.wishes(vm), &self.hosts)?;
        Ok(self.refuge_instead_of(vm, best).unwrap_or(best))
    }

    /// Chooses one of `hosts` for a start. The `wishes` are what the placement rules ask for this VM.
    pub(crate) fn choose_among(
        &self,
        vm: &Vm,
        wishes: &Wishes,
        hosts: &[HostLoad],
    ) -> Result<HostId, PendingReason> {
        // A pinned VM keeps running during maintenance, so it may also resume there after a cluster shutdown.
        let home = self.pinned_host(vm);
        let is_candidate =
            |host: &HostLoad| home.map_or(host.capabilities.lacks.is_empty(), |home| home == host.host);
        let resumes_at_home = home.is_some_and(|home| vm.resumes_on() == Some(home) && self.is_up(home));
        let is_open = |host: &HostLoad| host.is_available || resumes_at_home;

        let refused =
            vm.ended.as_ref().filter(|ended| ended.ending == VmExitKind::Refused).map(|ended| ended.host);
        let needed_mib = needed_mib(self.map.memory_at_start(vm));
        let is_eligible = |host: &HostLoad| self.obstacle_to_start(vm, host).is_none();
        let roomy = || hosts.iter().filter(|host| is_candidate(host) && host.free_mib() >= needed_mib);
        let allowed = || roomy().filter(|host| wishes.forbids_start(host.host).is_none());
        let suits_group = |host: &HostLoad| self.can_start_group(vm, wishes, host);

        let open = || allowed().filter(|host| is_open(host));
        let keeper_on = |host: &HostLoad| self.keeper_against(vm, host, needed_mib, |it| yields_to(vm, it));
        let unkept = open().filter(|host| keeper_on(host).is_none());
        if let Some(host) = self.best(vm, wishes, unkept, refused, is_eligible, suits_group) {
            return Ok(host);
        }

        if let Some(held) = yielding_host(self.map, vm).filter(|held| self.is_up(*held))
            && allowed().any(|host| host.host == held && is_eligible(host))
        {
            return Err(PendingReason::Update(held));
        }

        let kept =
            open().filter(|host| is_eligible(host)).find_map(|host| Some((host.host, keeper_on(host)?)));
        if let Some((host, keeper)) = kept {
            return Err(PendingReason::RoomKept { host, name: keeper.name.clone() });
        }

        // Blame the strict rules that forbid an otherwise able host, or else the hosts.
        let able = roomy().filter(|host| is_open(host) && is_eligible(host)).map(|host| host.host);
        let bans = wishes.bans(able);
        if !bans.is_empty() {
            let allowed =
                self.all().filter(|host| home.is_none() && wishes.forbids_start(host.host).is_none());
            let allowed = allowed.map(|host| (host.host, self.why_not_on(vm, host))).collect();
            return Err(PendingReason::Rule { bans, allowed, is_pinned: home.is_some() });
        }
        Err(match home {
            Some(home) => self.why_not_at_home(vm, home),
            None => self.why_no_host(vm),
        })
    }

    /// Explains why no other host takes a VM whose host is down. Returns `None` for a pinned VM, which waits by choice.
    pub fn obstacle_to_failover(&self, vm: &Vm, clock: UnixSeconds) -> Option<String> {
        let reason = self.place(vm, clock).err().filter(|_| self.pinned_host(vm).is_none())?;
        Some(reason.describe(self.map))
    }

    /// Returns the sort key of the order in which VMs get their hosts.
    pub(crate) fn start_rank(&self, vm: &Vm) -> impl Ord + use<'a> {
        // A VM that ended while it should run gets its place before one whose host stays away, or one that did not run.
        let claim = vm.interrupted_on().map(|host| self.map.is_responsive(host));
        // A pinned VM has no other host to go to.
        let is_pinned = self.pinned_host(vm).is_some();
        (Reverse((vm.spec.settings.priority, claim, is_pinned)), self.turn(vm), vm.id)
    }

    /// Returns the only host on which a VM without high availability starts: its previous one, unless that has left
    /// the cluster.
    pub(crate) fn pinned_host(&self, vm: &Vm) -> Option<HostId> {
        let last = vm.run.map(|run| run.host).or(vm.ended.as_ref().map(|ended| ended.host));
        last.filter(|host| !vm.spec.settings.high_availability && !self.map.is_former_member(*host))
    }

    /// Returns the best of the `candidates` that is eligible. Avoids the host on which the last start was
    /// `refused`. Then prefers a sound network, room that no restart keeps, the host from before a shutdown of the cluster,
    /// a host that is not quarantined, the rules' wishes, the host to which the
    /// VM is to return, one that runs the CPU baseline, the most copies of the VM's disks, and the most free memory.
    pub(crate) fn best<'b>(
        &self,
        vm: &Vm,
        wishes: &Wishes,
        candidates: impl Iterator<Item = &'b HostLoad<'b>>,
        refused: Option<HostId>,
        is_eligible: impl Fn(&HostLoad) -> bool,
        suits_group: impl Fn(&HostLoad) -> bool,
    ) -> Option<HostId> {
        let mut best = None;
        let network_rank_of = self.network_faults.ranking(self.map, vm);
        let has_strict_group = wishes.group.is_some_and(|(_, is_strict)| is_strict);
        let needed = needed_mib(self.map.memory_at_start(vm));

        let candidates = Vec::from_iter(candidates);
        let copies_by_host = (candidates.len() > 1).then(|| self.copies_by_host(vm));
        for host in candidates {
            let copies = copies_by_host.as_ref().map(|copies| copies[usize::from(host.host.0)]);
            let verdict = wishes.at(host.host);
            let network = network_rank_of(host.host);
            let spares_restarts = self.keeper_against(vm, host, needed, |_| true).is_none();

            // Tuples compare field by field, so the most important criterion comes first. The highest rank wins.
            let rank = |suits_group: bool| {
                Some((
                    Some(host.host) != refused,
                    network,
                    // The rest of a strict group would stay off, which is worse than any broken preference.
                    suits_group || !has_strict_group,
                    spares_restarts,
                    vm.resumes_on() == Some(host.host),
                    !host.is_quarantined,
                    (Reverse(verdict.breaches), verdict.company, suits_group, Reverse(verdict.claims)),
                    vm.recalled_to() == Some(host.host),
                    host.meets_cpu_baseline,
                    copies,
                    host.free_mib(),
                    host.host,
                ))
            };

            // The two checks are expensive, so only a host that would win if it suited the group gets them.
            let highest_possible = rank(true);
            if highest_possible > best && is_eligible(host) {
                best = best.max(rank(suits_group(host)));
            }
        }

        best.map(|(.., host_id)| host_id)
    }

    /// Explains why [`Self::place`] has passed over a host that the rules allow.
    fn why_not_on(&self, vm: &Vm, host: &HostLoad) -> Obstacle {
        if self.failed.contains(&host.host) && self.map.is_responsive(host.host) {
            return Obstacle::Unsupported("it is assumed to fail".into());
        }
        if !self.is_up(host.host) {
            let fault = self.map.hosts.get(&host.host).and_then(|it| it.service.fault);
            return fault.map_or(Obstacle::HostDown, |fault| Obstacle::Unsupported(format!("{fault}")));
        }
        if !host.is_available {
            return Obstacle::Maintenance;
        }
        if !host.capabilities.lacks.is_empty() {
            return Obstacle::Unsupported(host.capabilities.lacks.clone());
        }

        match self.obstacle_to_start(vm, host) {
            Some(missing) => {
                Obstacle::Unsupported(format!("it cannot give the VM {}", requirement_of(&missing)))
            }
            None => {
                Obstacle::Memory { free: host.free_mib(), needs: needed_mib(self.map.memory_at_start(vm)) }
            }
        }
    }

    fn why_not_at_home(&self, vm: &Vm, home: HostId) -> PendingReason {
        if self.map.is_in_maintenance(home) && vm.resumes_on() != Some(home) {
            return PendingReason::Maintenance(home);
        }
        let Some(load) = self.host(home).filter(|_| self.is_up(home)) else {
            return PendingReason::HostDown(home);
        };
        let memory_mib = needed_mib(self.map.memory_at_start(vm));
        self.obstacle_to_start(vm, load).unwrap_or(PendingReason::HostFull { host: home, memory_mib })
    }

    pub(crate) fn why_no_host(&self, vm: &Vm) -> PendingReason {
        let missing = || self.usable().map(|host| self.obstacle_to_start(vm, host));
        let first_missing = missing().flatten().next();
        let requirement = first_missing.as_ref().map(requirement_of);

        if let Some(requirement) = first_missing.filter(|_| missing().all(|missing| missing.is_some())) {
            return requirement;
        }

        let first =
            self.hosts.iter().find(|host| host.is_available).filter(|_| self.usable().next().is_none());
        let lacks = first.map(|host| host.capabilities.lacks.clone());

        let memory_mib = needed_mib(self.map.memory_at_start(vm));
        let fits =
            |host: &HostLoad| host.free_mib() >= memory_mib && self.obstacle_to_start(vm, host).is_none();
        let in_maintenance =
            self.map.in_maintenance().find(|id| self.is_up(*id) && self.host(*id).is_some_and(fits));
        let is_any_up = self.all().any(|host| self.is_up(host.host));
        PendingReason::NoHost { memory_mib, requirement, lacks, in_maintenance, is_any_up }
    }

    /// Returns the first reason, other than memory, why the VM cannot start on the host.
    pub(crate) fn obstacle_to_start(&self, vm: &Vm, host: &HostLoad) -> Option<PendingReason> {
        let host_id = host.host;
        if self.requires_kvm && !host.capabilities.kvm {
            return Some(PendingReason::NoKvm { host: host_id });
        }
        if let Some(needs) = vm.kept_hardware().filter(|kept| !has_hardware(host.capabilities, kept)) {
            return Some(PendingReason::OldQemu { host: host_id, needs: needs.into() });
        }
        let model = &vm.settings_at_start().cpu;
        if !host.capabilities.cpu.offers(model) {
            return Some(PendingReason::CpuModel { host: host_id, model: model.clone() });
        }
        self.missing_requirement(vm, host)
    }

    /// Checks the host for the UEFI firmware, TPM emulator and networks that the VM needs. Returns the first missing
    /// requirement.
    pub(crate) fn missing_requirement(&self, vm: &Vm, host: &HostLoad) -> Option<PendingReason> {
        let host_id = host.host;
        let high_availability = vm.spec.settings.high_availability;
        if (vm.spec.settings.uefi || vm.settings_at_start().uefi) && !host.capabilities.uefi {
            return Some(PendingReason::Uefi { high_availability, host: host_id });
        }
        if (vm.spec.settings.tpm || vm.settings_at_start().tpm) && !host.capabilities.tpm {
            return Some(PendingReason::Tpm { host: host_id });
        }
        let mut networks = vm.spec.interfaces.iter().filter_map(|i| self.map.networks.get(&i.network));
        networks.find_map(|network| {
            let why = host.capabilities.lacks_network(network)?;
            Some(PendingReason::Network { name: network.name.clone(), high_availability, host: host_id, why })
        })
    }

    /// Counts the segments of the VM's disks that have a copy on each host. The result is indexed by host ID.
    fn copies_by_host(&self, vm: &Vm) -> Vec<u32> {
        let mut copies = vec![0; self.hosts.last().map_or(0, |last| usize::from(last.host.0) + 1)];
        for disk in &vm.spec.disks {
            self.map.segments.hosts_of_volume(disk.volume).for_each(|host| {
                copies.get_mut(usize::from(host.0)).into_iter().for_each(|count| *count += 1);
            });
        }
        copies
    }

    /// Records that the VM starts on `host`, which frees the memory of its earlier processes.
    pub(crate) fn start(&mut self, vm: &Vm, host_id: HostId) {
        // A VM is placed a second time if a prediction lets its first host fail.
        if !self.planned.contains_key(&vm.id) {
            vm.hosts().for_each(|earlier| self.release(earlier, vm));
        }
        self.assign(host_id, self.map.memory_at_start(vm));
        self.planned.insert(vm.id, Position { host: host_id, leaves: None });
    }

    /// Records that the VM begins to migrate. It then takes memory on both hosts.
    pub(crate) fn begin_migration(&mut self, vm: &Vm, to: HostId) {
        let leaves = self.position_of(vm).map(|at| at.host);
        self.assign(to, vm.spec.settings.memory_mib());
        self.planned.insert(vm.id, Position { host: to, leaves });
    }

    pub(crate) fn release(&mut self, host_id: HostId, vm: &Vm) {
        if let Some(host) = self.host_mut(host_id) {
            host.assigned_mib -= needed_mib(vm.spec.settings.memory_mib());
        }
    }

    pub(crate) fn assign(&mut self, host_id: HostId, memory_mib: u32) {
        if let Some(host) = self.host_mut(host_id) {
            host.assigned_mib += needed_mib(memory_mib);
        }
    }

    /// Returns the index as it would be if these hosts were down.
    pub(crate) fn without(&self, failed: &[HostId]) -> Self {
        let mut index = Self { failed: failed.to_vec(), waiting: Arc::default(), ..self.clone() };
        failed.iter().for_each(|host| index.exclude(*host));
        index
    }

    /// Returns the memory that further VMs may use on a host.
    pub fn free_mib_on(&self, host: HostId) -> u64 {
        self.host(host).map_or(0, HostLoad::free_mib)
    }

    /// Excludes the host from all further placements.
    pub(crate) fn exclude(&mut self, host_id: HostId) {
        self.host_mut(host_id).into_iter().for_each(|host| host.is_available = false);
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &HostLoad<'a>> {
        self.hosts.iter()
    }

    /// Returns the hosts that can start VMs now.
    pub(crate) fn usable(&self) -> impl Iterator<Item = &HostLoad<'a>> {
        self.all().filter(|host| host.is_available && host.capabilities.lacks.is_empty())
    }

    pub(crate) fn host(&self, host: HostId) -> Option<&HostLoad<'a>> {
        self.hosts.get(self.position(host)?)
    }

    fn host_mut(&mut self, host: HostId) -> Option<&mut HostLoad<'a>> {
        self.position(host).map(|at| &mut self.hosts[at])
    }

    fn position(&self, host_id: HostId) -> Option<usize> {
        self.hosts.binary_search_by_key(&host_id, |host| host.host).ok()
    }

    fn is_available(&self, host: HostId) -> bool {
        self.is_up(host) && !self.map.is_in_maintenance(host)
    }

    fn is_up(&self, host: HostId) -> bool {
        let is_up =
            self.map.hosts.get(&host).is_some_and(|n| n.state == HostState::Up && n.service.fault.is_none());
        is_up && !self.failed.contains(&host)
    }
}

/// Names the requirement that [`HostIndex::obstacle_to_start`] has found missing.
fn requirement_of(missing: &PendingReason) -> &'static str {
    match missing {
        PendingReason::Uefi { .. } => "UEFI",
        PendingReason::Tpm { .. } => "swtpm",
        PendingReason::NoKvm { .. } => "KVM",
        PendingReason::OldQemu { .. } => "its virtual hardware",
        PendingReason::CpuModel { .. } => "its CPU model",
        _ => "its networks",
    }
}

/// Returns true if some host runs VMs with KVM.
pub fn has_kvm(map: &ClusterMap) -> bool {
    map.all_capabilities().any(|(_, host)| host.kvm && !host.qemu.is_empty())
}
