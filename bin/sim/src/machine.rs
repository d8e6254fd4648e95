//! A virtual machine whose disk is a volume. Control gives it to one process after the other, and an earlier one lives on: it has reads
//! and writes under way, learns of nothing, and is ended later or never. A client without a name beside it reads the disk, and
//! writes to it while the machine does not run.
//!
//! Two copies of a guest must never write (docs/replication.md, V1 to V4). Once something was done for a later process on a segment, what the
//! earlier ones sent there has taken effect by then or never does, which the history judges, and nothing that they send after that is
//! answered. A process is QEMU's: what was under way when its connection broke is sent again over the next one, and no write
//! overlaps another one under way.

use crate::client::{Client, ClientRole};
use crate::event::Event;
use crate::failure::{Checker, Failure};
use crate::faults::{Healing, PermanentLoss};
use crate::history::Ticket;
use crate::nbd;
use crate::options::FaultKind;
use crate::world::{POOL, VOLUME_BYTES, World};
use holdfast_cluster::{
    Command, CommandResult, Definition, DesiredState, NewDisk, NewVm, UnixSeconds, VmExit, VmRun,
};
use holdfast_engine::FrontEndKind;
use holdfast_types::{
    Duration, Generation, Growing, NodeId, ProcessId, SEGMENT_BYTES, SegmentKey, Time, VmId, VolumeId,
};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The disk's name.
const DISK: &str = "root";
/// The disk's number among the volumes of the history: an operator makes fewer.
const DISK_NUMBER: u64 = 1 << 20;
/// Clients without a name.
const BYSTANDERS: usize = 2;
/// When a machine that runs is given away, its process has ended, and control knows it, one time in so many.
const ENDS_ONE_IN: u64 = 4;
/// How long, at most, a host that loses the machine stands still, or does not hear of it.
const MAX_LAG_MS: u64 = 600;

/// See the module's text.
#[derive(Debug, Default)]
pub(crate) struct SimVm {
    vm: Option<(VmId, VolumeId)>,
    /// Every generation of the disk's writers, the latest last.
    generations: Vec<Generation>,
    /// The latest one for which something was done, by segment.
    served: BTreeMap<u64, Generation>,
    /// A node that has heard nothing of control until then.
    lagging: Option<(NodeId, Time)>,
}

/// On which segments something is asked for, and as whom.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VmAccess {
    /// None: its gateway will know.
    pub(crate) generation: Option<Generation>,
    segments: RangeInclusive<u64>,
    /// Something was done for a later process before it was sent.
    is_late: bool,
}

impl SimVm {
    /// The generation that somebody knows whose map is of that version.
    fn generation_at(&self, version: u64) -> Generation {
        self.generations.iter().copied().rfind(|g| g.0 <= version).unwrap_or_default()
    }

    /// Whether a node that lost the machine does not hear of that yet.
    pub(crate) fn is_lagging(&self, now: Time, node: NodeId) -> bool {
        self.lagging.is_some_and(|(late, until)| late == node && now < until)
    }

    /// It is sent once more.
    pub(crate) fn on_retransmit(&self, stake: &mut VmAccess) {
        stake.is_late = stake.generation.is_some_and(|generation| self.is_late(generation, &stake.segments));
    }

    /// Whether something was done for a later process.
    fn is_late(&self, generation: Generation, segments: &RangeInclusive<u64>) -> bool {
        self.served.range(segments.clone()).any(|(_, served)| *served > generation)
    }
}

impl World {
    /// The machine, which runs, and the clients beside it. Full disks have no room for it.
    pub(crate) fn create_vm(&mut self) {
        if !self.options.faults.contains(&FaultKind::Vms) {
            return;
        }
        let copies = self.options.nodes.min(3) as u8;
        let disk = NewDisk {
            name: DISK.into(),
            size: VOLUME_BYTES,
            copies,
            pool: POOL.into(),
            ..NewDisk::default()
        };
        let definition = Definition { cpus: 1, memory_mib: 512, ..Definition::default() };
        let (name, disks, wanted) = ("guest".into(), vec![disk], DesiredState::Running);
        let (definition, disks) = (definition.into(), disks.into_iter().map(Growing::from).collect());
        let new = NewVm { name, uuid: 1, definition, disks, wanted, ..NewVm::default() };
        let result = self.control.apply(Command::CreateVm(new.into()));
        self.note(|| format!("control: a virtual machine is made -> {result:?}"));
        let Ok(CommandResult::Vm(vm)) = result else { return };
        let volume = self.map().vms[&vm].definition.disks[0].volume;
        self.machine.vm = Some((vm, volume));
        for n in 0..BYSTANDERS {
            let home = NodeId((n % self.nodes.len()) as u16 + 1);
            self.add_client_of_machine(home, ClientRole::Bystander);
        }
        self.start_machine();
    }

    fn add_client_of_machine(&mut self, home: NodeId, role: ClientRole) {
        let client = self.clients.len();
        self.clients.push(Client::new(home, FrontEndKind::Nbd, None));
        self.clients[client].assign(role, DISK_NUMBER);
        self.note(|| format!("client {client} of node {home} is {role:?}"));
        self.queue.after(Duration::ZERO, Event::ClientTurn { client });
    }

    /// The export that a client of the machine's disk asks for.
    pub(crate) fn export_of_machine(&self, role: ClientRole) -> String {
        match (role, self.machine.vm) {
            (ClientRole::Process(process), Some((vm, _))) => format!("{DISK}@{vm}.{process}"),
            _ => DISK.to_owned(),
        }
    }

    /// Whether control names that process as the machine's.
    pub(crate) fn is_current_process(&self, process: ProcessId) -> bool {
        self.run().is_some_and(|run| run.process == process)
    }

    fn run(&self) -> Option<VmRun> {
        self.control.map.vms.get(&self.machine.vm?.0)?.run
    }

    /// The machine gets a new process, whatever became of the one that it has; or that has ended, and nobody may have the machine for
    /// a while.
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
                self.pause(run.node);
                self.queue.after(lasts, Event::Heal(Healing::Resume(run.node)));
            } else {
                self.delay_map_updates(run.node, lasts);
            }
        }
        self.start_machine();
    }

    /// A node hears nothing of control for so long, but goes on otherwise.
    pub fn delay_map_updates(&mut self, node: NodeId, lasts: Duration) {
        self.machine.lagging = Some((node, self.queue.now() + lasts));
    }

    /// The first segment of the machine's disk.
    pub fn disk_of_machine(&self) -> Option<SegmentKey> {
        let map = self.map();
        map.segments_of(self.machine.vm?.1).next().map(|segment| segment.key)
    }

    fn end_machine(&mut self, run: VmRun) {
        let Some((vm, _)) = self.machine.vm else { return };
        let this = self.clients.iter().position(|c| c.role() == ClientRole::Process(run.process));
        this.into_iter().for_each(|client| self.end_process(client));
        let ended = VmExit { node: run.node, ..VmExit::default() };
        let result = self.control.apply(Command::VmEnded { vm, process: run.process, ended: ended.into() });
        self.note(|| format!("control: process {} has ended -> {result:?}", run.process));
        self.watch.vms_ended += 1;
        self.writer_changed();
    }

    /// A process ends, and its connection with it.
    pub(crate) fn end_process(&mut self, client: usize) {
        self.client_leaves(client);
        self.clients[client].assign(ClientRole::Ended, DISK_NUMBER);
    }

    /// Control does not leave a machine on a host that is lost for ever.
    pub(crate) fn recover_vm(&mut self) {
        if self.run().is_some_and(|run| self.faults.gone == Some(PermanentLoss::Node(run.node))) {
            self.start_machine();
        }
    }

    /// Starts it on another node than the one that it was on.
    fn start_machine(&mut self) {
        let before = self.run().map(|run| run.node);
        let may = |n: &NodeId| Some(*n) != before && self.faults.gone != Some(PermanentLoss::Node(*n));
        let others: Vec<NodeId> = self.nodes.keys().copied().filter(may).collect();
        let which = self.rng.below(others.len().max(1) as u64) as usize;
        self.start_machine_on(others.get(which).copied().unwrap_or(NodeId(1)));
    }

    /// The machine has a new process on that node from now on, whatever becomes of the one that it had.
    pub fn start_machine_on(&mut self, node: NodeId) {
        let Some((vm, _)) = self.machine.vm else { return };
        let (before, now) = (self.run(), UnixSeconds(self.queue.now().0 / 1_000_000_000));
        let expect = before.map(|run| run.process);
        let result = self.control.apply(Command::StartVm { vm, expect, node, now });
        let Some(run) = self.run().filter(|_| result.is_ok()) else {
            return self.note(|| format!("control: the machine does not start: {result:?}"));
        };
        self.note(|| {
            format!("control: process {} on node {node} has the machine, {before:?} had it", run.process)
        });
        self.watch.vms_taken_over += u64::from(before.is_some());
        self.writer_changed();
        self.add_client_of_machine(node, ClientRole::Process(run.process));
    }

    fn writer_changed(&mut self) {
        let writer = self
            .machine
            .vm
            .and_then(|(_, volume)| self.control.map.writers.get(&volume).map(|writer| **writer));
        self.machine.generations.extend(writer.map(|writer| writer.generation));
    }

    /// What a client is about to ask for. None: it has nothing to do with the machine, or only looks at its disk.
    pub(crate) fn vm_access(&self, client: usize, writes: bool, offset: u64, len: u32) -> Option<VmAccess> {
        let generation = match self.clients[client].role() {
            // A process is the version of the map that gave it the machine, and so is its generation.
            ClientRole::Process(process) => Some(Generation(process.0)),
            ClientRole::Bystander if writes => None,
            _ => return None,
        };
        let segments = offset / SEGMENT_BYTES..=(offset + u64::from(len).max(1) - 1) / SEGMENT_BYTES;
        let is_late = generation.is_some_and(|generation| self.machine.is_late(generation, &segments));
        Some(VmAccess { generation, segments, is_late })
    }

    /// A bystander's request reaches its gateway, which passes it on as one of the generation that it knows.
    pub(crate) fn reaches_gateway(&mut self, client: usize, node: NodeId, bytes: &[u8]) {
        if let (ClientRole::Bystander, Some(cookie)) = (self.clients[client].role(), nbd::cookie(bytes)) {
            let version = self.nodes[&node].process.as_ref().map_or(0, |process| process.map);
            self.clients[client].reached_gateway(cookie, self.machine.generation_at(version));
        }
    }

    /// A request is answered. What was sent there for earlier generations happens no more.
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
