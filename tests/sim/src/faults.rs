//! Injects and heals random faults. The faults stay within these limits:
//!
//! - Any number of hosts may lose power, pause or be isolated, simultaneously and in any order. No
//!   acknowledged write may be lost. A disk that loses power keeps all data that it reported as durable.
//! - Only one host per run has its disks corrupted, and no other host has faults in that run. Otherwise the
//!   only good copy could leave the in-sync set S, and data loss would be legitimate.
//! - Requests in flight on an abandoned session may take effect until a request completes on the port's next
//!   session.
//! - A VM may get a new process at any time while the old one keeps running. The old process's requests may
//!   take effect until a request of the new process completes.
//! - An operator may declare one disk or host lost per run. The control plane refuses if that could lose
//!   data.
//! - At most one disk fails for the rest of a run, and only while every copy is in S. Errors that pass may hit any
//!   disks at any time.
//! - At most one host or disk is permanently lost per run, and only while every copy is in S. Otherwise it
//!   could hold the only in-sync copy, and data loss would be legitimate.
//! - A room is lost instead only while the other room has a copy in every S.

use crate::disk::{Disk, disk_id, host_of};
use crate::event::Event;
use crate::failure::Failure;
use crate::options::FaultKind;
use crate::rooms::Room;
use crate::shards::ShardRef;
use crate::world::World;
use holdfast_cluster::DiskState;
use holdfast_store::testing::{Cut, Rng};
use holdfast_types::{DiskId, Duration, HostId, ReplicaRef};
use std::collections::BTreeSet;

/// Factor by which a slow-disk fault lasts longer than other faults, because detecting a slow disk takes many
/// seconds.
const SLOW_DURATION_FACTOR: u64 = 5;

/// An action that ends a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Healing {
    /// The host starts.
    Start(HostId),
    /// The paused daemon resumes.
    Resume(HostId),
    /// The paused shard resumes.
    ResumeShard(ShardRef),
    /// The hanging disk responds again.
    ResumeDisk(DiskId),
    /// The disk serves its pages and extents again.
    ResumeWriteback(DiskId),
    /// The slow disk returns to normal speed.
    RestoreDiskSpeed(DiskId),
    /// The disk executes its requests again.
    EndErrors(DiskId),
    /// The file system under the disk has free space again.
    FreeSpace(DiskId),
    /// The path between two hosts is restored.
    RestorePath(HostId, HostId),
    /// The control plane regains its majority and replies reliably.
    Control,
}

/// State of the fault injection.
#[derive(Clone, Debug, Default)]
pub struct Faults {
    /// True while random faults are being injected.
    pub active: bool,
    /// The host whose disks are corrupted. If set, no other host has faults.
    pub victim: Option<HostId>,
    /// Number of blocks damaged so far.
    pub damaged: u64,
    /// Blocks that were destroyed on the only in-sync copy, by their index within the extent. Only requests
    /// for these blocks may fail.
    pub destroyed: BTreeSet<u32>,
    /// Number of bursts during which a host was down.
    pub bursts: u64,
    /// True once a disk has hung or been slow, or a daemon has been paused. Reports of silent or slow disks
    /// are then no longer errors. Pauses count because, to a resumed daemon, its disk appears to have hung.
    pub delayed_io: bool,
    /// The permanently lost host or disk, if any.
    pub gone: Option<PermanentLoss>,
    /// Number of times that temporary disk errors were injected.
    pub errors: u64,
    /// The disks that had errors, or that an operator declared lost.
    pub declared_lost: BTreeSet<DiskId>,
    /// The maximum number of segments that an owner fences for one request. A low value makes fencing a large volume slow.
    pub fences_per_request: Option<usize>,
}

/// A permanently lost room, host or disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PermanentLoss {
    /// A host with all its disks.
    Host(HostId),
    /// A single disk. The host's daemon runs without it.
    Disk(DiskId),
    /// All hosts of a room.
    Room(Room),
}

impl Faults {
    /// Returns true if a host or disk is already lost or declared lost. A run allows only one loss.
    pub fn has_lost_one(&self) -> bool {
        self.gone.is_some() || !self.declared_lost.is_empty()
    }
}

impl World {
    /// Returns true if the copies on this disk are lost, either permanently or until the disk is reformatted.
    pub fn lost_copies(&self, disk: DiskId) -> bool {
        let is_failed = self.control.map.disks.get(&disk).is_some_and(|d| d.state == DiskState::Failed);
        let is_gone = self.is_gone(host_of(disk)) || self.faults.gone == Some(PermanentLoss::Disk(disk));
        is_gone || self.faults.declared_lost.contains(&disk) && is_failed
    }

    /// Returns true if the host is permanently lost.
    pub(crate) fn is_gone(&self, host: HostId) -> bool {
        match self.faults.gone {
            Some(PermanentLoss::Host(gone)) => gone == host,
            Some(PermanentLoss::Room(room)) => host.0 <= self.options.data_hosts() && Room::of(host) == room,
            Some(PermanentLoss::Disk(_)) | None => false,
        }
    }

    /// Starts injecting random faults.
    pub fn inject_faults(&mut self) {
        if self.options.has_any(&[FaultKind::BitFlip, FaultKind::Unreadable, FaultKind::DroppedWrite]) {
            self.faults.victim = Some(HostId(1 + self.rng.below(self.hosts.len() as u64) as u16));
        }
        self.faults.active = !self.options.faults.is_empty();
        let pause = Duration::from_millis(self.rng.below(self.options.fault_interval_ms));
        self.queue.after(pause, Event::Fault);
    }

    pub(crate) fn any_host(&mut self) -> HostId {
        let any = HostId(1 + self.rng.below(self.hosts.len() as u64) as u16);
        self.faults.victim.unwrap_or(any)
    }

    pub(crate) fn any_disk(&mut self) -> DiskId {
        let host = self.any_host();
        self.any_disk_of(host)
    }

    fn any_disk_of(&mut self, host: HostId) -> DiskId {
        let host = host.min(HostId(self.options.data_hosts()));
        let count = self.hosts[&host].disks.len() as u64;
        disk_id(host, if count > 1 { self.rng.below(count) as u16 } else { 0 })
    }

    /// Injects one fault and schedules the next.
    pub(crate) fn inject(&mut self) -> Result<(), Failure> {
        if !self.faults.active {
            return Ok(());
        }

        let pause = Duration::from_millis(self.rng.below(self.options.fault_interval_ms));
        self.queue.after(pause, Event::Fault);
        let kinds: Vec<FaultKind> = self.options.faults.iter().copied().collect();
        let lasts = Duration::from_millis(self.rng.below(self.options.fault_duration_ms));
        let kind = kinds[self.rng.below(kinds.len() as u64) as usize];

        if kind != FaultKind::Vms && kinds.contains(&FaultKind::Vms) && self.rng.one_in(2) {
            // Also give the VM a new process, because in practice VM takeovers coincide with host faults.
            self.reassign_vm();
        }
        if self.options.shards > 1
            && kind != FaultKind::Evacuate
            && kinds.contains(&FaultKind::Evacuate)
            && self.rng.one_in(2)
        {
            // Few evacuations move an owner to another shard, so they must be frequent.
            self.evacuate();
        }

        match kind {
            FaultKind::Crash => {
                let all = self.faults.victim.is_none() && self.rng.one_in(8);
                let hosts = if all { self.hosts.keys().copied().collect() } else { vec![self.any_host()] };
                for host in hosts {
                    let cut = [Cut::LoseAll, Cut::Torn, Cut::KeepAll][self.rng.below(3) as usize];
                    self.crash(host, cut);
                    let quick = if self.rng.one_in(3) { Duration::from_millis(5) } else { lasts };
                    self.queue.after(quick, Event::Heal(Healing::Start(host)));
                }
            }
            FaultKind::Pause => {
                let host = self.any_host();
                self.pause(host);
                self.queue.after(lasts, Event::Heal(Healing::Resume(host)));
            }
            FaultKind::ShardPause => self.pause_some_shard(lasts),
            FaultKind::Link => self.break_some_link(),
            FaultKind::Hang => {
                let disk = self.any_disk();
                self.hang(disk);
                self.queue.after(lasts, Event::Heal(Healing::ResumeDisk(disk)));
            }
            FaultKind::Slow => {
                let disk = self.any_disk();
                self.slow_down(disk);
                let lasts = Duration(lasts.0 * SLOW_DURATION_FACTOR);
                self.queue.after(lasts, Event::Heal(Healing::RestoreDiskSpeed(disk)));
            }
            FaultKind::Partition => self.partition(lasts),
            FaultKind::BitFlip => self.damage(Disk::flip_bit, "has a bit that flips"),
            FaultKind::Unreadable => self.damage(Disk::lose_block, "cannot be read"),
            FaultKind::DroppedWrite => self.damage(Disk::drop_page_write, "or a later page drops a write"),
            FaultKind::Flood => self.begin_flood(),
            FaultKind::Control => {
                let away = self.rng.one_in(2);
                self.note(|| format!("fault: control is {}", if away { "away" } else { "unsure" }));
                self.control.unavailable |= away;
                self.control.flaky |= !away;
                self.queue.after(lasts, Event::Heal(Healing::Control));
            }
            FaultKind::Disconnect => {
                let client = self.rng.below(self.clients.len() as u64) as usize;
                self.client_leaves(client);
            }
            FaultKind::Gone => self.lose_something(),
            FaultKind::Rooms => self.disturb_rooms(),
            FaultKind::Volumes => self.operate(),
            FaultKind::Lost => self.declare_lost(),
            FaultKind::Fail => self.fail_some_disk(),
            FaultKind::Errors => self.inject_disk_errors(lasts),
            FaultKind::Add => self.add_disk()?,
            FaultKind::Evacuate => self.evacuate(),
            FaultKind::Copies => self.set_copies(),
            FaultKind::Balance => {
                let paused = self.rng.one_in(4);
                self.pause_balancing(paused);
            }
            FaultKind::Snapshots => self.clone_some_snapshot(),
            FaultKind::Rollbacks => self.begin_rollback(),
            FaultKind::Reservations => self.disturb_members(lasts),
            FaultKind::Vms => self.reassign_vm(),
            FaultKind::Away => self.leave_during_burst(lasts),
            FaultKind::NoSpace => self.fill_file_systems(lasts),
            FaultKind::Blackout => self.black_out(),
            FaultKind::LastCopy => self.damage_last_copy(lasts),
            // There is nothing to inject here: with this fault enabled, `step_client` aborts requests at
            // random.
            FaultKind::Abort => {}
            FaultKind::Stop => {
                let host = self.any_host();
                self.stop(host, lasts);
            }
            FaultKind::Move => {
                let client = self.rng.below(self.clients.len() as u64) as usize;
                self.client_moves(client);
            }
        }
        Ok(())
    }

    /// Sometimes makes a client switch sessions just after it has sent a request. A switch at a random time rarely happens
    /// while a request is in flight.
    pub(crate) fn may_move_during_request(&mut self, client: usize) {
        if self.injects(FaultKind::Move) && self.clients[client].outstanding() > 0 && self.rng.one_in(50) {
            self.client_moves(client);
        }
    }

    /// Isolates a random host from all other hosts or from just one.
    fn partition(&mut self, lasts: Duration) {
        let host = self.any_host();
        let one = self.rng.one_in(2).then(|| HostId(1 + self.rng.below(self.hosts.len() as u64) as u16));
        let others: Vec<HostId> = self.hosts.keys().copied().collect();
        for other in others.into_iter().filter(|o| *o != host && one.is_none_or(|one| one == *o)) {
            self.cut(host, other);
            self.queue.after(lasts, Event::Heal(Healing::RestorePath(host, other)));
        }
    }

    /// Blocks the path between two hosts.
    pub fn cut(&mut self, a: HostId, b: HostId) {
        self.note(|| format!("fault: hosts {a} and {b} are cut off from each other"));
        self.net.cut(&mut self.queue, &mut self.rng, a, b);
    }

    /// Restores the path between two hosts.
    pub fn restore_path(&mut self, a: HostId, b: HostId) {
        self.note(|| format!("hosts {a} and {b} reach each other"));
        self.net.restore_path(&mut self.queue, a, b);
    }

    /// Permanently loses a random host or disk, at most once per run.
    fn lose_something(&mut self) {
        let copies = self.map().volumes.values().map(|v| usize::from(v.copies)).max().unwrap_or_default();
        let spare_host = self.hosts.len() > copies;
        let spare = copies > 1 && (spare_host || self.options.disks > 1);
        let free = !self.faults.has_lost_one() && self.faults.victim.is_none();
        if !spare || !free || !self.all_copies_in_set() {
            return;
        }
        // Choose a host or disk that holds a copy.
        let carries: Vec<ReplicaRef> = self.map().segments.values().flat_map(|s| s.members.clone()).collect();
        let copy = carries[self.rng.below(carries.len() as u64) as usize];
        let gone = if spare_host && self.rng.one_in(2) {
            PermanentLoss::Host(copy.host)
        } else {
            PermanentLoss::Disk(copy.disk)
        };
        self.lose(gone);
    }

    /// Makes a random disk fail, at most once per run.
    fn fail_some_disk(&mut self) {
        let free = !self.faults.has_lost_one() && self.faults.victim.is_none();
        if !free || self.hosts.len() == 1 || !self.all_copies_in_set() {
            return;
        }
        let disk = self.any_disk();
        let writes = self.rng.one_in(2);
        self.note(|| format!("fault: disk {disk} fails {}", if writes { "writes" } else { "flushes" }));
        self.faults.declared_lost.insert(disk);
        self.disk(disk).fail(writes, true);
    }

    /// Permanently loses the given room, host or disk.
    pub fn lose(&mut self, gone: PermanentLoss) {
        self.note(|| format!("fault: {gone:?} is lost for ever"));
        self.faults.gone = Some(gone);
        let hosts = match gone {
            PermanentLoss::Disk(disk) => vec![host_of(disk)],
            _ => self.hosts.keys().copied().filter(|host| self.is_gone(*host)).collect(),
        };
        for host in hosts {
            self.crash(host, Cut::LoseAll);
            // Restart the daemon without its lost disk. If the whole host is lost, `start` does nothing.
            self.start(host);
        }
    }

    fn damage(&mut self, how: fn(&mut Disk, &mut Rng) -> Option<u64>, what: &str) {
        // Damage a copy only if other copies can replace it.
        let Some(victim) = self.faults.victim.filter(|_| self.hosts.len() > 1 && self.all_copies_in_set())
        else {
            return;
        };
        let disk = self.any_disk_of(victim);
        let mut rng = Rng(self.rng.draw());
        let block = how(self.disk(disk), &mut rng);
        self.faults.damaged += u64::from(block.is_some());
        self.note(|| format!("fault: block {block:?} of disk {disk} {what}"));

        if self.disk(disk).has_lost_superblocks() {
            self.faults.declared_lost.insert(disk);
        }
    }

    /// Ends one fault.
    pub fn heal(&mut self, healing: Healing) {
        match healing {
            Healing::Start(host) => self.start(host),
            Healing::Resume(host) => self.resume(host),
            Healing::ResumeShard(at) => self.resume_shard(at),
            Healing::ResumeDisk(disk) => self.resume_disk(disk),
            Healing::ResumeWriteback(disk) => self.resume_writeback(disk),
            Healing::RestoreDiskSpeed(disk) => self.disk(disk).slow = false,
            Healing::EndErrors(disk) => self.disk(disk).fail(false, false),
            Healing::FreeSpace(disk) => self.disk(disk).refuse_writes(0..0),
            Healing::RestorePath(a, b) => self.restore_path(a, b),
            Healing::Control => {
                self.control.unavailable = false;
                self.control.flaky = false;
            }
        }
    }

    /// Ends all faults and stops injecting new ones.
    pub fn heal_all(&mut self) {
        self.note(|| "everything heals".to_owned());
        self.faults.active = false;
        self.heal(Healing::Control);
        self.net.restore_all_paths(&mut self.queue);

        if self.options.faults.contains(&FaultKind::Balance) {
            // The final checks need copies that stay where they are.
            self.pause_balancing(true);
        }

        let hosts: Vec<HostId> = self.hosts.keys().copied().collect();
        for host in hosts {
            self.resume(host);
            self.shards_of(host).into_iter().for_each(|at| self.resume_shard(at));

            let disks: Vec<DiskId> = self.hosts[&host].disks.keys().copied().collect();
            for disk in disks {
                self.resume_disk(disk);
                self.resume_writeback(disk);
                self.disk(disk).drops_page_write = false;
                self.disk(disk).slow = false;
                self.disk(disk).fail(false, false);
                self.heal(Healing::FreeSpace(disk));
            }

            if self.hosts[&host].stopping {
                // Finish the planned stop immediately. Otherwise the daemon would exit during the final
                // checks.
                self.crash(host, Cut::KeepAll);
            }
            self.start(host);
        }
    }
}
