//! A simulated VM whose disk is a volume. The control plane assigns the VM to one process after another. A
//! superseded process is not notified: it keeps reading and writing, and exits later or never. Anonymous
//! clients (bystanders) also read the disk, and may write to it while the VM is not running.
//!
//! Two instances of a guest must never both write (docs/replication.md, W1 to W5). Once a segment has served
//! a newer process, pending requests of older processes there have taken effect or never will.
//! [`crate::history`] checks this. Requests that older processes send afterwards must not be served.
//!
//! A process behaves like QEMU. It retransmits requests after reconnecting, and never has overlapping writes
//! in flight.

use crate::client::{Client, ClientRole};
use crate::event::Event;
use crate::failure::{Checker, Failure};
use crate::faults::Healing;
use crate::history::Ticket;
use crate::nbd;
use crate::options::FaultKind;
use crate::world::{POOL, VOLUME_BYTES, World};
use holdfast_cluster::{
    Command, CommandResult, DesiredState, NewDisk, NewVm, UnixSeconds, VmCommand, VmExit, VmRun, VmSpec,
};
use holdfast_engine::FrontEndKind;
use holdfast_types::{
    Duration, Generation, Growing, HostId, ProcessId, SEGMENT_BYTES, SegmentKey, Time, VmId, VolumeId,
};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// Volume name of the VM's disk.
const DISK: &str = "root";
/// The simulator's volume ID for the VM's disk. It is higher than the ID of any volume that the simulated
/// operator creates.
pub(crate) const DISK_NUMBER: u64 = 1 << 20;
/// Number of anonymous clients of the VM's disk.
const BYSTANDERS: usize = 2;
/// Odds that the VM's old process exits, and is reported to the control plane, before a new one starts: one
/// in this many.
const ENDS_ONE_IN: u64 = 4;
/// Maximum time for which the VM's previous host is paused or receives no map updates.
const MAX_LAG_MS: u64 = 600;

/// State of the simulated VM.
#[derive(Debug, Default)]
pub(crate) struct SimVm {
    pub(crate) vm: Option<(VmId, VolumeId)>,
    /// All writer generations of the VM's disk, oldest first. A generation begins whenever a VM process
    /// starts or is reported to have ended.
    generations: Vec<Generation>,
    /// The latest generation that each segment has served.
    served: BTreeMap<u64, Generation>,
    /// A host that receives no map updates until the given time.
    lagging: Option<(HostId, Time)>,
}

/// The writer generation and the segments of a request to the VM's disk, used to check that replaced VM
/// processes are fenced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VmAccess {
    /// The writer generation under which the request is made. For an anonymous client's write, it is `None`
    /// until the request reaches the gateway.
    pub(crate) generation: Option<Generation>,
    segments: RangeInclusive<u64>,
    /// True if a newer process had already been served when the request was sent.
    is_late: bool,
}

impl SimVm {
    /// Returns the writer generation that the VM's disk had in the given version of the cluster map.
    fn generation_at(&self, version: u64) -> Generation {
        self.generations.iter().copied().rfind(|g| g.0 <= version).unwrap_or_default()
    }

    /// Returns true if map updates to this host are currently withheld.
    pub(crate) fn is_lagging(&self, now: Time, host: HostId) -> bool {
        self.lagging.is_some_and(|(late, until)| late == host && now < until)
    }

    /// Recomputes `is_late` for a request that is being retransmitted.
    pub(crate) fn on_retransmit(&self, stake: &mut VmAccess) {
        stake.is_late = stake.generation.is_some_and(|generation| self.is_late(generation, &stake.segments));
    }

    /// Returns true if any of these segments has served a newer generation.
    fn is_late(&self, generation: Generation, segments: &RangeInclusive<u64>) -> bool {
        self.served.range(segments.clone()).any(|(_, served)| *served > generation)
    }
}

impl World {
    /// Creates and starts the VM, and adds anonymous clients of its disk, if the `vms` fault is enabled.
    /// Creates nothing if the disks lack space.
    pub(crate) fn create_vm(&mut self) {
        if !self.options.faults.contains(&FaultKind::Vms) {
            return;
        }

        let copies = self.usual_copies();
        let disk = NewDisk {
            name: DISK.into(),
            size: VOLUME_BYTES,
            copies,
            pool: POOL.into(),
            ..NewDisk::default()
        };
        let spec = VmSpec::sized(1, 512);
        let name = "guest".into();
        let disks = vec![disk];
        let wanted = DesiredState::Running;
        let spec = spec.into();
        let disks = disks.into_iter().map(Growing::from).collect();
        let new = NewVm { name, uuid: 1, spec, disks, wanted, ..NewVm::default() };

        let result = self.control.apply(Command::Vm(VmCommand::Create(new.into())));
        self.note(|| format!("control: a virtual machine is made -> {result:?}"));
        let Ok(CommandResult::Vm(vm)) = result else { return };

        let volume = self.map().vms[&vm].spec.disks[0].volume;
        self.machine.vm = Some((vm, volume));
        for n in 0..BYSTANDERS {
            let home = HostId((n % self.hosts.len()) as u16 + 1);
            self.add_client_of_machine(home, ClientRole::Bystander);
        }
        self.start_machine();
    }

    fn add_client_of_machine(&mut self, home: HostId, role: ClientRole) {
        let client = self.clients.len();
        self.clients.push(Client::new(home, FrontEndKind::Nbd, None));
        self.clients[client].assign(role, DISK_NUMBER);
        self.note(|| format!("client {client} of host {home} is {role:?}"));
        self.queue.after(Duration::ZERO, Event::ClientTurn { client });
    }

    /// Returns the NBD export name that a client of the VM's disk requests.
    pub(crate) fn export_of_machine(&self, role: ClientRole) -> String {
        match (role, self.machine.vm) {
            (ClientRole::Process(process), Some((vm, _))) => format!("{DISK}@{vm}.{process}"),
            _ => DISK.to_owned(),
        }
    }

    /// Returns true if the cluster map lists this process as the VM's current one.
    pub(crate) fn is_current_process(&self, process: ProcessId) -> bool {
        self.run().is_some_and(|run| run.process == process)
    }

    fn run(&self) -> Option<VmRun> {
        self.control.map.vms.get(&self.machine.vm?.0)?.run
    }

    /// Assigns the VM to a new process, even if the old one is still running. Sometimes the old process exits
    /// first, and the VM may then stay stopped for a while.
    pub(crate) fn reassign_vm(&mut self) {
        if self.control.unavailable {
            return;
        }
        if let Some(run) = self.run().filter(|_| self.rng.one_in(ENDS_ONE_IN)) {
            self.end_machine(run);
            if self.rng.one_in(2) {
                return;
            }
        }
        if let Some(run) = self.run() {
            let lasts = Duration::from_millis(self.rng.below(MAX_LAG_MS));
            if self.options.faults.contains(&FaultKind::Pause) && self.rng.one_in(2) {
                self.pause(run.host);
                self.queue.after(lasts, Event::Heal(Healing::Resume(run.host)));
            } else {
                self.delay_map_updates(run.host, lasts);
            }
        }
        self.start_machine();
    }

    /// Withholds map updates from a host for the given time, while the host keeps running.
    pub fn delay_map_updates(&mut self, host: HostId, lasts: Duration) {
        self.machine.lagging = Some((host, self.queue.now() + lasts));
    }

    /// Returns the first segment of the VM's disk.
    pub fn disk_of_machine(&self) -> Option<SegmentKey> {
        let map = self.map();
        map.segments_of(self.machine.vm?.1).next().map(|segment| segment.key)
    }

    fn end_machine(&mut self, run: VmRun) {
        let Some((vm, _)) = self.machine.vm else { return };
        let this = self.clients.iter().position(|c| c.role() == ClientRole::Process(run.process));
        this.into_iter().for_each(|client| self.end_process(client));
        let ended = VmExit { host: run.host, ..VmExit::default() };
        let result = self.control.apply(Command::Vm(VmCommand::Ended {
            vm,
            process: run.process,
            ended: ended.into(),
        }));
        self.note(|| format!("control: process {} has ended -> {result:?}", run.process));
        self.watch.vms_ended += 1;
        self.writer_changed();
    }

    /// Terminates a VM process and closes its connection.
    pub(crate) fn end_process(&mut self, client: usize) {
        self.client_leaves(client);
        self.clients[client].assign(ClientRole::Ended, DISK_NUMBER);
    }

    /// Restarts the VM elsewhere if its host is permanently lost, as the control plane would.
    pub(crate) fn recover_vm(&mut self) {
        if self.run().is_some_and(|run| self.is_gone(run.host)) {
            self.start_machine();
        }
    }

    /// Starts the VM on a random host other than its current one, if possible.
    fn start_machine(&mut self) {
        let before = self.run().map(|run| run.host);
        let may = |n: &HostId| n.0 <= self.options.data_hosts() && Some(*n) != before && !self.is_gone(*n);
        let others: Vec<HostId> = self.hosts.keys().copied().filter(may).collect();
        let which = self.rng.below(others.len().max(1) as u64) as usize;
        self.start_machine_on(others.get(which).copied().unwrap_or(HostId(1)));
    }

    /// Starts a new VM process on `host` without stopping the old one.
    pub fn start_machine_on(&mut self, host: HostId) {
        let Some((vm, _)) = self.machine.vm else { return };
        let before = self.run();
        let now = UnixSeconds(self.queue.now().0 / 1_000_000_000);
        let expect = before.map(|run| run.process);
        let result = self.control.apply(Command::Vm(VmCommand::Start { vm, expect, host, now }));
        let Some(run) = self.run().filter(|_| result.is_ok()) else {
            return self.note(|| format!("control: the machine does not start: {result:?}"));
        };
        self.note(|| {
            format!("control: process {} on host {host} has the machine, {before:?} had it", run.process)
        });
        self.watch.vms_taken_over += u64::from(before.is_some());
        self.writer_changed();
        self.add_client_of_machine(host, ClientRole::Process(run.process));
    }

    fn writer_changed(&mut self) {
        let writer = self
            .machine
            .vm
            .and_then(|(_, volume)| self.control.map.writers.get(&volume).map(|writer| **writer));
        self.machine.generations.extend(writer.map(|writer| Generation(writer.generation.version())));
    }

    /// Describes a client's next request, so that `served` can check whether it should have been fenced.
    /// Returns `None` for volumes other than the VM's disk, and for reads by anonymous clients.
    pub(crate) fn vm_access(&self, client: usize, writes: bool, offset: u64, len: u32) -> Option<VmAccess> {
        let generation = match self.clients[client].role() {
            // Use the process ID as the generation. Both equal the version of the cluster map in which the
            // process was started.
            ClientRole::Process(process) => Some(Generation(process.0)),
            ClientRole::Bystander if writes => None,
            _ => return None,
        };
        let segments = offset / SEGMENT_BYTES..=(offset + u64::from(len).max(1) - 1) / SEGMENT_BYTES;
        let is_late = generation.is_some_and(|generation| self.machine.is_late(generation, &segments));
        Some(VmAccess { generation, segments, is_late })
    }

    /// Tags an anonymous client's request to the VM's disk with the writer generation that its gateway knows
    /// on arrival.
    pub(crate) fn reaches_gateway(&mut self, client: usize, map_version: u64, bytes: &[u8]) {
        if let (ClientRole::Bystander, Some(cookie)) = (self.clients[client].role(), nbd::cookie(bytes)) {
            self.clients[client].reached_gateway(cookie, self.machine.generation_at(map_version));
        }
    }

    /// Records a completed request to the VM's disk. Pending requests of older generations on the same
    /// segments may no longer take effect. Fails if one of these segments had already served a newer
    /// generation when the request was sent.
    pub(crate) fn served(&mut self, client: usize, stake: &VmAccess) -> Result<(), Failure> {
        let Some(generation) = stake.generation else { return Ok(()) };
        if stake.is_late {
            let detail = format!("client {client} is served, and was superseded before it asked");
            return Err(Failure::new(Checker::OneProcess, detail));
        }
        for segment in stake.segments.clone() {
            let served = self.machine.served.entry(segment).or_default();
            if generation <= *served {
                continue;
            }
            *served = generation;
            let is_here = |ticket: &Ticket| {
                self.layout.cell(ticket.cell() % self.layout.len()).0 / SEGMENT_BYTES == segment
            };
            let left = self.clients.iter().flat_map(|c| c.pending_before(generation));
            let left: Vec<Ticket> = left.filter(is_here).collect();
            let news = left.into_iter().filter(|ticket| self.history.superseded(*ticket)).count();
            self.watch.superseded += news as u64;
        }
        Ok(())
    }
}
